package scheduler

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/scheduler/internal/affinity"
)

func anySimilarity(c *api.QueueConfig) { c.Routing.MinSimilarity = 0 }

func TestFunctionKeepsItsExamples(t *testing.T) {
	const request = "falcon pays invoices twice"
	f := func(agent, description, want string) {
		t.Helper()
		h := newOffice(t, anySimilarity)
		h.worker("w", "billing", "pays invoices", "run", "fixes bugs crashes and errors")
		h.teach("w", request, "run")

		h.reopen()
		h.embedWith(embedWords)
		h.worker(agent, "billing", "pays invoices", "run", description)
		if agent != "w" {
			h.must(h.s.Agents().Drain(background, "w", true))
		}
		h.wantFunction(request, want)
	}
	f("w", "fixes bugs crashes and errors today", "run")
	f("w", "repairs crashes and errors", "run")
	f("beside the old version", "fixes bugs crashes and errors today", "run")
	f("w", "waters plants", "billing")
}

func TestInheritedExamplesAreSelected(t *testing.T) {
	h := newOffice(t, anySimilarity)
	h.worker("w", "billing", "pays invoices", "run", "fixes bugs crashes and errors")
	h.teach("w", "falcon pays invoices twice", "run")
	h.worker("w", "billing", "pays invoices", "run", "fixes bugs crashes and errors today")

	trades, err := h.s.Router().Trades(background, "desk")
	h.must(err)
	heir := trades[slices.IndexFunc(trades, func(t api.Trade) bool { return t.Function == "run" })].ID
	if listed, err := h.s.Router().Examples(background, "desk", heir); len(listed) != 1 || err != nil {
		t.Errorf("got %d examples of the edited function and the error %v, want 1", len(listed), err)
	}
	if n, err := h.s.Router().ForgetExamples(background, "desk", api.ExampleSelector{TradeID: heir}); n != 1 || err != nil {
		t.Errorf("forgot %d examples with the error %v, want 1", n, err)
	}
}

func TestLeadEndsWhileHeirsAreAwaited(t *testing.T) {
	h := newOffice(t, anySimilarity)
	h.worker("w", "billing", "pays invoices", "run", "fixes bugs crashes and errors")
	h.teach("w", "falcon pays invoices twice", "run")
	h.finishTraining()

	s, d := h.s, h.s.leads.Load().dispatcher
	await := func(what string, holds func() bool) {
		testutil.Eventually(t, what, func() bool {
			s.state.Lock()
			defer s.state.Unlock()
			return holds()
		})
	}
	d.trainer <- struct{}{} // no training ends
	h.worker("w", "billing", "pays invoices", "run", "fixes bugs crashes and errors today")

	var calls sync.WaitGroup
	defer calls.Wait()
	calls.Go(func() { _, _ = s.Router().Examples(background, "desk", 1) }) // it must not panic
	await("the training", func() bool { return s.state.queues["desk"].trainings.byScope[""].running != nil })
	calls.Go(h.reopen)
	await("the end of the lead", func() bool { return d.closed })
	<-d.trainer
}

func TestNamesakeInheritsNoExamples(t *testing.T) {
	h := newOffice(t, anySimilarity)
	h.worker("billing", "run", "pays invoices")
	h.worker("developer", "run", "fixes bugs crashes and errors")
	_, err := h.s.Router().Reassign(background, h.accepted("desk", api.NewTask{Text: "falcon pays invoices twice"}), "developer")
	h.must(err)
	h.worker("developer", "run", "fixes bugs crashes and errors today")

	trades, err := h.s.Router().Trades(background, "desk")
	h.must(err)
	billing := trades[slices.IndexFunc(trades, func(t api.Trade) bool { return t.Description == "pays invoices" })]
	n, err := h.s.Router().ForgetExamples(background, "desk", api.ExampleSelector{TradeID: billing.ID})
	if billing.Examples != 0 || n != 0 || err != nil {
		t.Errorf("billing has %d examples, and %d were forgotten with the error %v, want none", billing.Examples, n, err)
	}
}

func TestAlikeTradesAreToldApart(t *testing.T) {
	const text = "translates letters mails contracts books notes from English to German"
	const reverse = "translates letters mails contracts books notes from German to English"

	h := newOffice(t, anySimilarity)
	h.worker("w", "a", text, "b", reverse)
	for range 2 {
		h.teach("w", "good morning", "a")
		h.teach("w", "guten Morgen", "b")
	}
	h.wantFunction("good morning all", "a")
	h.wantFunction("guten Morgen allen", "b")

	// Agents without functions share their tasks, until one hands back a task of the other.
	h = newOffice(t, anySimilarity)
	for id, text := range map[string]string{"a": text, "b": reverse} {
		h.must(h.s.Agents().Register(background, id, api.AgentConfig{Queues: []string{"desk"}, Texts: []string{text}}))
	}
	h.accepted("desk", api.NewTask{Text: "guten Morgen"})
	h.must(h.under(h.lease("a", 1)[0], api.TaskCall{Kind: api.CallRelease, NotForMe: true}).Err)
	h.complete(h.lease("b", 1)[0])

	h.finishTraining()
	h.accepted("desk", api.NewTask{Text: "guten Morgen allen"})
	h.expectTexts("a")
	h.expectTexts("b", "guten Morgen allen")
}

func TestSpecialistGetsItsWork(t *testing.T) {
	h := newOffice(t, anySimilarity)
	h.worker("w", officeFunctions...)
	h.teach("w", "falcon pays invoices twice", "repair")
	for _, thing := range []string{"lamp", "chair", "kettle", "tent"} {
		h.teach("w", "my refunds for the "+thing, "billing")
	}

	h.worker("w", append(slices.Clone(officeFunctions), "money", "handles refunds")...)
	h.wantFunction("my refunds for the rug", "money")
	h.wantFunction("falcon pays invoices twice", "repair")

	// On another server, it joins after the examples.
	other := newOffice(t, anySimilarity)
	_, err := other.s.Router().RestoreExamples(background, "desk", h.examples())
	h.must(err)
	other.worker("w", append(slices.Clone(officeFunctions), "money", "handles refunds")...)
	other.wantFunction("my refunds for the rug", "money")

	// A correction after its arrival counts.
	h.teach("w", "my refunds for the flight", "travel")
	h.reopen()
	h.embedWith(embedWords)
	h.wantFunction("my refunds for the flight", "travel")
	h.wantFunction("my refunds for the rug", "money")
}

// TestNewcomerBringsNoMistakeBack has a newcomer that wins a corrected text by the descriptions,
// but would lose it to the examples of the trade that was wrong.
func TestNewcomerBringsNoMistakeBack(t *testing.T) {
	const request = "falcon pays invoices twice"
	h := newOffice(t, anySimilarity)
	h.worker("w", officeFunctions...)
	h.teach("w", request, "repair")

	h.worker("w", append(slices.Clone(officeFunctions), "settle", "falcon pays invoices")...)
	for _, other := range []string{"this week", "last year"} {
		h.teach("w", request+" "+other, "billing")
	}
	if got := h.route(request).Candidates[0].Function; got != "repair" {
		t.Errorf("the corrected request goes to %s, want repair", got)
	}
}

// newTenants registers the same two agents for each tenant, with its name as their tag.
func newTenants(t *testing.T, tenants ...string) *harness {
	h := newOffice(t, nil)
	for _, tenant := range tenants {
		for _, work := range []string{"invoices", "refunds"} {
			config := api.AgentConfig{Queues: []string{"desk"}, Texts: []string{"handles " + work}, Capabilities: []string{tenant}}
			h.must(h.s.Agents().Register(background, tenant+"-"+work, config))
		}
	}
	return h
}

func (h *harness) routeOf(tenant, text string) api.Decision {
	h.t.Helper()
	d, err := h.s.Router().Route(background, api.RouteRequest{Queue: "desk", Text: text, Tags: []string{tenant}})
	h.must(err)
	return d
}

func (h *harness) correct(tenant, text, agent string) {
	h.t.Helper()
	id := h.accepted("desk", api.NewTask{Text: text, Tags: []string{tenant}, FairnessKey: tenant})
	_, err := h.s.Router().Reassign(background, id, agent)
	h.must(err)
	_, err = h.s.Tasks().Cancel(background, id)
	h.must(err)
}

func TestTenantsLearnApart(t *testing.T) {
	const request = "refunds for lamps"
	h := newTenants(t, "a", "b")
	h.correct("b", "invoices for chairs", "b-refunds")
	before := h.routeOf("b", request).Candidates

	for i := range api.MaxTradeExamples + 1 {
		h.correct("a", fmt.Sprint("refunds for thing", i), "a-invoices")
	}
	h.correct("a", "invoices for chairs", "a-invoices")
	untagged := h.accepted("desk", api.NewTask{Text: "refunds for desks"})
	_, err := h.s.Router().Reassign(background, untagged, "a-invoices")
	h.must(err)
	_, err = h.s.Tasks().Cancel(background, untagged)
	h.must(err)
	if got := h.routeOf("b", request).Candidates; !slices.Equal(got, before) {
		t.Errorf("the candidates of b are %v, want %v", got, before)
	}
	if got := h.routeOf("a", request).AgentID; got != "a-invoices" {
		t.Errorf("the request of a goes to %q, want a-invoices", got)
	}

	info, err := h.s.Queues().Get(background, "desk")
	h.must(err)
	if info.LearningLimit == "" {
		t.Error("the queue does not say that a trade has reached its limit")
	}

	// A new leader needs the classifier of each tenant before the first lease.
	h.accepted("desk", api.NewTask{Text: request, Tags: []string{"a"}})
	h.accepted("desk", api.NewTask{Text: request, Tags: []string{"b"}})
	h.reopen()
	h.embedWith(embedWords)
	h.expectTexts("a-refunds")
	h.expectTexts("a-invoices", request)
	h.expectTexts("b-refunds", request)
}

func TestExamplesMoveToAnotherServer(t *testing.T) {
	from, to := newTenants(t, "a"), newTenants(t, "a")
	from.correct("a", "refunds for lamps", "a-invoices")

	for _, want := range []int{1, 0} {
		got, err := to.s.Router().RestoreExamples(background, "desk", from.examples())
		if got != want || err != nil {
			t.Errorf("restored %d examples (%v), want %d", got, err, want)
		}
	}
	if got := to.routeOf("a", "refunds for lamps").AgentID; got != "a-invoices" {
		t.Errorf("the request goes to %q, want a-invoices", got)
	}

	other := to.replay()
	defer other.close()
	sameRows(t, other.rows(), to.rows())
}

func TestCorrectionAmongVeryManyTrades(t *testing.T) {
	h := newOffice(t, nil)
	for w := range affinity.TradesMax/api.MaxAgentFunctions + 1 {
		var functions []string
		for i := range api.MaxAgentFunctions {
			functions = append(functions, fmt.Sprintf("f%dx%d", w, i), fmt.Sprintf("work%dx%d", w, i))
		}
		h.worker(fmt.Sprint("w", w), functions...)
	}
	h.worker("right", "repair", "fixes crashes")
	h.wantFunction("work1x1 falcon down", "f1x1")

	id := h.accepted("desk", api.NewTask{Text: "work1x1 falcon down"})
	_, err := h.s.Router().Reassign(background, id, "right")
	h.must(err)
	h.wantFunction("work1x1 falcon down again", "repair")
	h.wantFunction("work1x1", "f1x1")
}
