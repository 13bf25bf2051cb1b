package scheduler

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
)

// confirming is a scheduler with a running dispatcher, the queue q, and the agents a and b.
type confirming struct{ *harness }

func withConfirming(t *testing.T, test func(h confirming)) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		defer h.close()
		h.queue("q", nil)
		h.agent("a", 10, "q")
		h.agent("b", 10, "q")
		h.services.Go(h.dispatcher.Run)
		test(confirming{h})
	})
}

// poll begins a poll that confirms, and returns the channel for its tasks.
func (h confirming) poll(ctx context.Context, agent string) <-chan []api.Task {
	leased := make(chan []api.Task, 1)
	go func() {
		r := api.LeaseRequest{AgentID: agent, MaxTasks: 10, WaitMS: 20_000, Confirm: true}
		tasks, _ := h.s.Tasks().Lease(ctx, r)
		leased <- tasks
	}()
	synctest.Wait()
	return leased
}

// offer submits n tasks while agent a waits, which must then get none.
func (h confirming) offer(n int) []api.Submitted {
	h.t.Helper()
	leased := h.poll(background, "a")
	time.Sleep(confirmAfter)

	submitted, err := h.s.Tasks().SubmitEach(background, "q", make([]api.NewTask, n))
	h.must(err)
	h.want("the poll that has waited", <-leased, 0)
	return submitted
}

func (h confirming) want(who string, tasks []api.Task, n int) {
	h.t.Helper()
	if len(tasks) != n {
		h.t.Errorf("%s got %d tasks, want %d", who, len(tasks), n)
	}
	for _, task := range tasks {
		if task.Attempt != 1 {
			h.t.Errorf("%s got attempt %d, want 1", who, task.Attempt)
		}
	}
}

func TestNextPollConfirms(t *testing.T) {
	withConfirming(t, func(h confirming) {
		h.offer(3)
		h.want("another agent", h.lease("b", 10), 0)
		h.want("the next poll", h.lease("a", 2), 2)
		h.want("another agent, afterwards", h.lease("b", 10), 1)
	})
}

func TestShortWaitNeedsNoConfirmation(t *testing.T) {
	withConfirming(t, func(h confirming) {
		leased := h.poll(background, "a")
		time.Sleep(confirmAfter - 1)
		h.accepted("q", api.NewTask{})
		h.want("the poll", <-leased, 1)
	})
}

func TestTaskOfVanishedAgentGoesToAnother(t *testing.T) {
	withConfirming(t, func(h confirming) {
		wantStatus := func(want api.AgentStatus) {
			t.Helper()
			if a, err := h.s.Agents().Get(background, "a"); err != nil || a.Status != want {
				t.Errorf("the agent is %s with the error %v, want %s", a.Status, err, want)
			}
		}

		h.offer(1)
		began := time.Now()
		<-h.poll(background, "b")
		h.want("the other agent", h.lease("b", 10), 1)
		if waited := time.Since(began); waited != confirmWithin {
			t.Errorf("the other agent has waited for %v, want %v", waited, confirmWithin)
		}

		wantStatus(api.AgentOffline)
		h.lease("a", 1)
		wantStatus(api.AgentActive)
	})
}

func TestChangesBeforeTheConfirmation(t *testing.T) {
	f := func(name string, change func(h confirming, id api.TaskID), wantB int) {
		t.Helper()
		withConfirming(t, func(h confirming) {
			change(h, h.offer(1)[0].TaskID)

			tasks, _ := h.s.Tasks().Lease(background, api.LeaseRequest{AgentID: "a"}) // it may be gone
			h.want(name+": the agent", tasks, 0)
			h.want(name+": another agent", h.lease("b", 1), wantB)
		})
	}

	f("removed", func(h confirming, _ api.TaskID) { h.must(h.s.Agents().Remove(background, "a")) }, 1)
	f("drained", func(h confirming, _ api.TaskID) { h.must(h.s.Agents().Drain(background, "a", true)) }, 1)
	f("other queues", func(h confirming, _ api.TaskID) { h.agent("a", 10, "other") }, 1)
	f("cancelled", func(h confirming, id api.TaskID) {
		_, err := h.s.Tasks().Cancel(background, id)
		h.must(err)
	}, 0)
}

func TestElectionBeforeTheConfirmation(t *testing.T) {
	withConfirming(t, func(h confirming) {
		h.offer(1)
		h.lead()
		h.want("another agent", h.lease("b", 1), 1)
		time.Sleep(confirmWithin) // the timer of the old leadership must do no harm
	})
}
