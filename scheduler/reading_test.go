package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
)

// pasted returns a text with an ask amid so many sentences about nothing.
func pasted(ask string, sentences int) string {
	lines := make([]string, sentences)
	for i := range lines {
		word := fmt.Sprintf("%c%c", 'a'+i%26, 'a'+i/26)
		lines[i] = fmt.Sprintf("Note%[1]s about%[1]s nothing%[1]s", word)
	}
	return strings.Join(slices.Insert(lines, sentences/2, ask), "\n")
}

// newOffice returns a harness with the queue "desk", which has no agents yet.
func newOffice(t *testing.T, edit func(*api.QueueConfig)) *harness {
	h := newHarness(t)
	t.Cleanup(h.close)
	h.embedWith(embedWords)
	h.queue("desk", edit)
	return h
}

// worker registers an agent of "desk". functions alternates between names and descriptions.
func (h *harness) worker(id string, functions ...string) {
	h.t.Helper()
	config := api.AgentConfig{Queues: []string{"desk"}, Capacity: 10}
	for pair := range slices.Chunk(functions, 2) {
		config.Functions = append(config.Functions, api.Function{Name: pair[0], Description: pair[1]})
	}
	h.must(h.s.Agents().Register(background, id, config))
}

func (h *harness) wantFunction(text, want string) {
	h.t.Helper()
	if d := h.route(text); d.AgentID == "" || d.Candidates[0].Function != want {
		h.t.Errorf("%.60q goes to %q with the candidates %v, want %s", text, d.AgentID, functionsOf(d), want)
	}
}

func functionsOf(d api.Decision) (names []string) {
	for _, c := range d.Candidates {
		names = append(names, c.Function)
	}
	return names
}

// teach lets the functions of an agent hand a task back until the right one completes it.
func (h *harness) teach(agent, text, right string) {
	h.t.Helper()
	h.accepted("desk", api.NewTask{Text: text})
	for {
		h.finishTraining()
		tasks := h.lease(agent, 1)
		if len(tasks) == 0 {
			h.t.Fatalf("%.60q does not reach %s", text, right)
		}
		if tasks[0].Function == right {
			h.complete(tasks[0])
			return
		}
		h.must(h.under(tasks[0], api.TaskCall{Kind: api.CallRelease, NotForMe: true}).Err)
	}
}

func (h *harness) examples() []api.RoutingExample {
	h.t.Helper()
	all, err := h.s.Router().Examples(background, "desk", 0)
	h.must(err)
	return all
}

var officeFunctions = []string{"billing", "pays invoices", "repair", "fixes crashes", "travel", "books flights"}

func TestLongRequestIsRoutedByItsAsk(t *testing.T) {
	const ask = "Who books flights"
	h := newOffice(t, nil)

	// The task comes before its agent, and the model is gone when that asks.
	id := h.accepted("desk", api.NewTask{Text: pasted(ask, 30)})
	h.worker("w", officeFunctions...)
	h.reopen()
	if task := h.lease("w", 1)[0]; task.Function != "travel" || task.Parts != "" {
		t.Errorf("the task goes to %q and shows %d bytes of parts, want travel and none", task.Function, len(task.Parts))
	}
	decisions, err := h.s.Tasks().Decisions(background, id)
	h.must(err)
	if got := decisions[0].Part; got != ask {
		t.Errorf("the decision shows the part %q, want %q", got, ask)
	}

	h.embedWith(embedWords)
	for sentences, truncated := range map[int]bool{30: false, 600: true} {
		if d := h.route(pasted(ask, sentences)); d.Part != ask || d.Truncated != truncated {
			t.Errorf("among %d sentences, got the part %q and truncated %t", sentences, d.Part, d.Truncated)
		}
	}
}

func TestLongRequestAfterAChangeOfModel(t *testing.T) {
	h := newTrades(t)
	defer h.close()
	text := pasted("My old bill", 30)
	h.accepted("desk", api.NewTask{Text: text})

	h.restartWith(embedOtherwise)
	h.accepted("desk", api.NewTask{Text: "new bug"})
	h.refreshAll()
	h.expectTexts("bug", "new bug")
	h.expectTexts("bill", text)
}

func TestQueueLearnsTheAsk(t *testing.T) {
	for _, durability := range []api.Durability{api.Replicated, api.InMemory} {
		h := newOffice(t, func(c *api.QueueConfig) { c.Durability, c.Routing.MinSimilarity = durability, 0 })
		h.worker("w", officeFunctions...)
		h.worker("person", "lawyer", "reads contracts")

		// The first function is the best for one sentence, and the second one for another.
		h.teach("w", pasted("Accounting pays invoices\nWho fixes falcon crashes today", 30), "repair")
		id := h.accepted("desk", api.NewTask{Text: pasted("Our eagle contracts", 30)})
		_, err := h.s.Router().Reassign(background, id, "person")
		h.must(err)

		var got []string
		for _, e := range h.examples() {
			got = append(got, e.Function+": "+e.Text)
		}
		slices.Sort(got)
		if want := []string{"lawyer: Our eagle contracts", "repair: Who fixes falcon crashes today"}; !slices.Equal(got, want) {
			t.Errorf("%s: the queue has learned %q, want %q", durability, got, want)
		}
		h.wantFunction(pasted("Who falcon today", 30), "repair")

		other := h.replay()
		sameRows(t, other.rows(), h.rows())
		other.close()
	}
}

func TestNamesParametersAndExclusions(t *testing.T) {
	h := newOffice(t, func(c *api.QueueConfig) { c.Routing.MinSimilarity = 0 })
	h.must(h.s.Agents().Register(background, "w", api.AgentConfig{Queues: []string{"desk"}, Functions: []api.Function{
		{Name: "create_invoice", Description: "adds a record. Do not use for refunds or returns"},
		{Name: "createCustomer", Description: "adds a record"},
		{Name: "ship", Description: "adds a record", Parameters: map[string]string{"carrier": "such as DHL"}},
		{Name: "pay_back", Description: "handles all kinds of refunds quickly"},
	}}))

	f := func() {
		t.Helper()
		h.wantFunction("create customer", "createCustomer")
		h.wantFunction("create_invoice", "create_invoice")
		h.wantFunction("adds a record with DHL as carrier", "ship")
		h.wantFunction("use for refunds or returns", "pay_back")
	}
	f()
	h.teach("w", "create invoice backwards", "pay_back") // now there is a classifier
	f()
}

// TestRouteListsTheNextFunctions has more copies of one worker than a comparison keeps.
func TestRouteListsTheNextFunctions(t *testing.T) {
	h := newOffice(t, nil)
	for i := range affinity.SimilarsKept + 1 {
		h.worker(fmt.Sprint("w", i), officeFunctions...)
	}

	d, err := h.s.Router().Route(background, api.RouteRequest{Queue: "desk", Text: "books flights pays", Limit: 4})
	h.must(err)
	if got, want := functionsOf(d), []string{"travel", "billing", "repair", "travel"}; !slices.Equal(got, want) {
		t.Errorf("the candidates are %q, want %q", got, want)
	}
}
