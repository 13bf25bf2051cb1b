package scheduler

import (
	"reflect"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
)

// exportIncomplete forgets all examples, and returns them as commit 7aebcdca has stored them. The
// function change may change each.
func (h *harness) exportIncomplete(change func(*api.RoutingExample)) []api.RoutingExample {
	all := h.examples()
	for i := range all {
		all[i].Tags, all[i].Function, all[i].Census = nil, "", nil
		change(&all[i])
	}
	_, err := h.s.Router().ForgetAllExamples(background, "desk")
	h.must(err)
	return all
}

// makeIncomplete replaces the stored examples by the result of exportIncomplete.
func (h *harness) makeIncomplete(change func(*api.RoutingExample)) {
	c := commands.RestoreExamples{Queue: "desk", Examples: h.exportIncomplete(change)}
	_, err := h.s.propose(background, commands.EncodeJSON(commands.CommandRestoreExamples, c))
	h.must(err)
}

// migrate commits a migration, and restarts the scheduler.
func (h *harness) migrate(run func(*Scheduler, *storage.Batch) error) {
	b := h.store.NewBatch()
	h.must(run(h.s, b))
	h.must(b.CommitUnsynced())
	h.reopen()
	h.embedWith(embedWords)
}

func (h *harness) wantRoute(tenant, text, want string) {
	h.t.Helper()
	if got := h.routeOf(tenant, text).AgentID; got != want {
		h.t.Errorf("the task of %s goes to %q, want %s", tenant, got, want)
	}
}

const falconRequest = "falcon handles invoices"

func keepTask(*api.RoutingExample) {}

func loseTask(e *api.RoutingExample) { e.TaskID[15]++ }

func TestCompleteExamples(t *testing.T) {
	f := func(change func(*api.RoutingExample), wantExamples int) {
		t.Helper()
		h := newTenants(t, "a", "b")
		h.correct("a", falconRequest, "a-refunds")
		h.makeIncomplete(change)

		h.migrate((*Scheduler).CompleteExamples)
		h.wantRoute("a", falconRequest, "a-refunds")
		h.wantRoute("b", falconRequest, "b-invoices")

		once := h.examples()
		h.migrate((*Scheduler).CompleteExamples)
		if twice := h.examples(); len(once) != wantExamples || !reflect.DeepEqual(once, twice) {
			t.Errorf("got %+v and then %+v, want the same %d examples", once, twice, wantExamples)
		}
	}
	f(keepTask, 1)
	f(loseTask, 2)
}

func TestCompletedExampleUndoesNoLaterCorrection(t *testing.T) {
	for _, change := range []func(*api.RoutingExample){keepTask, loseTask} {
		h := newTenants(t, "a")
		h.correct("a", falconRequest, "a-invoices")
		h.makeIncomplete(change)
		h.correct("a", falconRequest, "a-refunds")

		h.migrate((*Scheduler).CompleteExamples)
		h.wantRoute("a", falconRequest, "a-refunds")
	}
}

func TestCompleteExampleOfRemovedAgent(t *testing.T) {
	f := func(fairnessKey, want string) {
		t.Helper()
		h := newTenants(t, "a")
		h.correct("a", falconRequest, "a-refunds")
		h.makeIncomplete(func(e *api.RoutingExample) {
			loseTask(e)
			e.FairnessKey, e.AgentID = fairnessKey, "removed"
		})

		h.migrate((*Scheduler).CompleteExamples)
		h.wantRoute("a", falconRequest, want)
	}
	f("", "a-refunds")
	f("another tenant", "a-invoices")
}

func TestCompleteExampleOfFunction(t *testing.T) {
	const request, description = "falcon pays invoices twice", "fixes bugs crashes and errors"
	h := newOffice(t, anySimilarity)
	h.worker("w", "billing", "pays invoices", "run", description)
	h.teach("w", request, "run")
	learned := h.examples()[0]

	// Such a function had the trade of an agent with the same texts.
	same := affinity.DescribeAll("", &api.AgentConfig{Texts: []string{description}, Vectors: [][]float32{{1}}}, nil)[0]
	h.makeIncomplete(func(e *api.RoutingExample) { e.TradeID, e.Description = same.Trade, "" })

	h.migrate((*Scheduler).CompleteExamples)
	if got := h.examples()[0]; got.TradeID != learned.TradeID || got.Function != "run" {
		t.Errorf("got %+v, want the trade and function of %+v", got, learned)
	}
}

func TestCompleteExportedExamples(t *testing.T) {
	h := newTenants(t, "a", "b")
	h.correct("a", falconRequest, "a-refunds")
	exported := h.exportIncomplete(loseTask)

	for _, want := range []int{1, 0} {
		if n, err := h.s.Router().RestoreExamples(background, "desk", exported); n != want || err != nil {
			t.Errorf("restored %d examples, want %d: %v", n, want, err)
		}
	}
	h.wantRoute("a", falconRequest, "a-refunds")
	h.wantRoute("b", falconRequest, "b-invoices")
}

func TestCountMadeVectors(t *testing.T) {
	h := newTenants(t, "a")
	made := func() int { return h.s.state.agents["a-refunds"].traits.Load().made }
	want := made()

	c := commands.PutAgent{ID: "a-refunds", Config: h.s.state.agents["a-refunds"].config, Queue: api.DefaultQueueConfig()}
	_, err := h.s.propose(background, commands.EncodeJSON(commands.CommandPutAgent, c))
	h.must(err)
	before := made()

	h.migrate((*Scheduler).CountMadeVectors)
	if got := made(); before != 0 || got != want {
		t.Errorf("the count went from %d to %d, want from 0 to %d", before, got, want)
	}
}
