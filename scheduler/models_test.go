package scheduler

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

// embedOtherwise has the size of embedWords. To it, "bill" means what "bug" means to embedWords.
func embedOtherwise(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error) {
	swap := strings.NewReplacer("bill", "bug", "bug", "bill", "fingerprint", "other", "falcon", "eagle")
	swapped := make([]string, len(texts))
	for i, text := range texts {
		swapped[i] = swap.Replace(text)
	}
	return embedWords(ctx, swapped, size, queries)
}

// restartWith restarts the scheduler a second later, with a model.
func (h *harness) restartWith(embed fakeEmbedder) {
	h.now += 1000
	h.reopen()
	h.embedWith(embed)
}

func (h *harness) refreshAll() {
	for progress := true; progress; {
		progress, _ = h.dispatcher.refreshSome(background)
	}
}

// expectTexts leases and completes the tasks that an agent may get.
func (h *harness) expectTexts(agent string, want ...string) {
	h.t.Helper()
	var got []string
	for _, task := range h.lease(agent, 10) {
		got = append(got, task.Text)
		h.complete(task)
	}
	if !slices.Equal(got, want) {
		h.t.Errorf("agent %s gets %q, want %q", agent, got, want)
	}
}

// newTrades returns a harness with the agents bill and bug. The second describes only its function.
func newTrades(t *testing.T) *harness {
	h := newHarness(t)
	h.embedWith(embedWords)
	h.queue("desk", nil)
	h.must(h.s.Agents().Register(background, "bill", api.AgentConfig{Queues: []string{"desk"}, Capacity: 10, Texts: []string{"bill"}}))
	h.must(h.s.Agents().Register(background, "bug", api.AgentConfig{Queues: []string{"desk"}, Capacity: 10,
		Functions: []api.Function{{Name: "fix", Description: "bug"}}}))
	return h
}

func TestModelChanges(t *testing.T) {
	f := func(registerAgain bool) {
		t.Helper()
		h := newTrades(t)
		defer h.close()
		waiting := h.accepted("desk", api.NewTask{Text: "old bill"})
		h.accepted("desk", api.NewTask{Text: "old bug"})
		h.accepted("desk", api.NewTask{Text: "late bill", DelayMS: 5000})
		h.restartWith(embedOtherwise)
		if registerAgain {
			h.must(h.s.Agents().Register(background, "bill", api.AgentConfig{Queues: []string{"desk"}, Capacity: 10, Texts: []string{"bill"}}))
		}
		h.accepted("desk", api.NewTask{Text: "new bug"})
		for range 2 { // the next leader finds the same
			h.expectTexts("bill")
			h.expectTexts("bug")
			if task, err := h.s.Tasks().Get(background, waiting); err != nil || !strings.Contains(task.WaitingReason, "embedding the texts again") {
				t.Errorf("the task waits because %q: %v", task.WaitingReason, err)
			}
			h.restartWith(embedOtherwise)
		}
		h.refreshAll()
		h.expectTexts("bill", "old bill")
		h.expectTexts("bug", "old bug", "new bug")
		h.pass(5000)
		h.expectTexts("bug")
		h.refreshAll()
		h.expectTexts("bill", "late bill")
	}
	f(false)
	f(true)
}

func TestSameModelEmbedsNothingAgain(t *testing.T) {
	h := newTrades(t)
	defer h.close()
	h.accepted("desk", api.NewTask{Text: "old bill"})
	h.restartWith(func(context.Context, []string, int, bool) ([][]float32, error) { return nil, errors.New("down") })
	h.expectTexts("bill", "old bill")
	h.accepted("desk", api.NewTask{Vector: slices.Repeat([]float32{1}, 128), AgentID: "bug"})
	h.restartWith(embedWords)
	h.accepted("desk", api.NewTask{Text: "new bill"})
	h.expectTexts("bill", "new bill")
}

// TestNewModelPanics lets the model panic while the dispatcher has released the state's lock.
func TestNewModelPanics(t *testing.T) {
	for _, broken := range []string{"bug", "old bill"} { // the text of an agent, and of a task
		h := newTrades(t)
		h.accepted("desk", api.NewTask{Text: "old bill"})
		h.restartWith(func(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error) {
			if broken != "" && strings.Contains(strings.Join(texts, "\n"), broken) {
				broken = ""
				panic("in the model")
			}
			return embedOtherwise(ctx, texts, size, queries)
		})
		h.accepted("desk", api.NewTask{Text: "new bill"}) // shows the new model
		if service.Do(h.s.o.Logger, h.refreshAll) {
			t.Errorf("the model did not get %q", broken)
		}
		h.refreshAll()
		h.expectTexts("bill", "old bill", "new bill")
		h.close()
	}
}

func TestNewModelFails(t *testing.T) {
	h := newTrades(t)
	defer h.close()
	refused := h.accepted("desk", api.NewTask{Text: "bill in runes"})
	h.accepted("desk", api.NewTask{Text: "old bill"})
	down := false
	h.restartWith(func(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error) {
		switch {
		case down:
			return nil, errors.New("the endpoint is down")
		case slices.Contains(texts, "bill in runes"), slices.ContainsFunc(texts, func(s string) bool { return strings.HasSuffix(s, "bug") }):
			return nil, api.Errorf(api.KindUnprocessable, "unreadable")
		}
		return embedOtherwise(ctx, texts, size, queries)
	})
	h.accepted("desk", api.NewTask{Text: "new bill"})
	h.pass(10_000)
	stalled := func(want string) {
		t.Helper()
		h.refreshAll()
		if q, err := h.s.Queues().Get(background, "desk"); err != nil || !strings.Contains(q.Stalled, want) {
			t.Errorf("the queue is stalled by %q, want %q: %v", q.Stalled, want, err)
		}
	}
	down = true
	stalled("the endpoint is down")
	down = false
	stalled("refuses its text")
	h.expectTexts("bug")
	h.expectTexts("bill", "old bill", "new bill")
	_, err := h.s.Router().Reassign(background, refused, "bill")
	h.must(err)
	h.expectTexts("bill", "bill in runes")
}

func TestExamplesOutliveTheirModel(t *testing.T) {
	h := newDesk(t, func(c *api.QueueConfig) { c.Routing.MinSimilarity = 0.7 })
	defer h.close()
	_, err := h.s.Router().Reassign(background, h.accepted("desk", api.NewTask{Text: "falcon"}), "printer")
	h.must(err)
	h.expectTexts("printer", "falcon")
	h.restartWith(embedOtherwise)
	h.accepted("desk", api.NewTask{Text: "a trip"})
	h.refreshAll()
	for text, want := range map[string]string{"falcon": "printer", "please bug": "bug"} {
		if d := h.route(text); d.AgentID != want {
			t.Errorf("%q goes to %q, want %q", text, d.AgentID, want)
		}
	}
}

func TestQueueGetsAnotherSize(t *testing.T) {
	f := func(resize func(h *harness)) {
		t.Helper()
		h := newTrades(t)
		defer h.close()
		h.restartWith(embedHalves)
		resize(h)
		for range 2 { // the next leader finds the same
			h.accepted("desk", api.NewTask{Text: "new bill"})
			h.accepted("desk", api.NewTask{Text: "new bug"})
			h.refreshAll()
			h.expectTexts("bug", "new bug")
			h.expectTexts("bill", "new bill")
			h.restartWith(embedHalves)
		}
	}
	f(func(h *harness) {
		h.queue("desk", func(c *api.QueueConfig) { c.Routing.VectorSize = 64 })
	})
	f(func(h *harness) {
		h.must(h.s.Queues().Delete(background, "desk", true))
		h.must(h.s.Agents().Register(background, "bill", api.AgentConfig{Queues: []string{"desk"}, Capacity: 10, Texts: []string{"bill"}}))
	})
	withTwoQueues := func(resolve func(h *harness)) func(*harness) {
		return func(h *harness) {
			h.restartWith(embedWords)
			h.must(h.s.Agents().Register(background, "bill", api.AgentConfig{Queues: []string{"desk", "other"}, Capacity: 10, Texts: []string{"bill"}}))
			h.restartWith(embedHalves)
			h.queue("desk", func(c *api.QueueConfig) { c.Routing.VectorSize = 64 })
			id := h.accepted("desk", api.NewTask{Text: "first bill"})
			h.refreshAll()
			h.expectTexts("bug")
			if task, err := h.s.Tasks().Get(background, id); err != nil || !strings.Contains(task.WaitingReason, "different sizes") {
				t.Errorf("the task waits because %q: %v", task.WaitingReason, err)
			}
			if _, err := h.s.Router().Route(background, api.RouteRequest{Queue: "desk", Text: "bill"}); api.KindOf(err) != api.KindConflict {
				t.Errorf("a dry run without one of the agents: %v", err)
			}
			resolve(h)
			h.refreshAll()
			h.expectTexts("bill", "first bill")
		}
	}
	f(withTwoQueues(func(h *harness) { h.queue("other", func(c *api.QueueConfig) { c.Routing.VectorSize = 64 }) }))
	f(withTwoQueues(func(h *harness) { h.must(h.s.Queues().Delete(background, "other", true)) }))
	f(func(h *harness) { // a dead letter keeps its vector of the former size
		h.restartWith(embedWords)
		h.accepted("desk", api.NewTask{Text: "old bug"})
		h.failWith(h.lease("bug", 1)[0], "x", true)
		h.restartWith(embedHalves)
		h.queue("desk", func(c *api.QueueConfig) { c.Routing.VectorSize = 64 })
		_, err := h.s.Tasks().RedriveAll(background, "desk")
		h.must(err)
		h.refreshAll()
		h.expectTexts("bill")
		h.expectTexts("bug", "old bug")
	})
}

// embedHalves is a model with vectors of 64 components.
func embedHalves(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error) {
	vectors, err := embedOtherwise(ctx, texts, size, queries)
	for i := range vectors {
		vectors[i] = vectors[i][:64]
	}
	return vectors, err
}

func TestQueueGetsItsSizeBack(t *testing.T) {
	h := newTrades(t)
	defer h.close()
	resize := func(size int) { h.queue("desk", func(c *api.QueueConfig) { c.Routing.VectorSize = size }) }
	back := func() {}
	h.restartWith(func(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error) {
		if size == 128 {
			return embedWords(ctx, texts, size, queries)
		}
		back()
		return embedHalves(ctx, texts, size, queries)
	})
	h.queue("other", func(c *api.QueueConfig) { c.Routing.VectorSize = 64 })
	h.accepted("other", api.NewTask{Text: "makes the model known"})
	back = sync.OnceFunc(func() { resize(128) }) // while the agents are embedded
	resize(64)
	h.refreshAll()
	h.accepted("desk", api.NewTask{Text: "a bill"})
	h.expectTexts("bill", "a bill")
}
