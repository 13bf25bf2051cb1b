package scheduler

import (
	"bytes"
	"context"
	"encoding/json"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// withTwoQueues is like withEachDurability, but a also serves the queue pay. The context limits
// calls to q.
func withTwoQueues(t *testing.T, test func(t *testing.T, h *harness, onlyQ context.Context)) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		h.queue("pay", func(c *api.QueueConfig) {
			c.ResultTTLSeconds = 60
			if !durable {
				c.Durability = api.InMemory
			}
		})
		h.agent("a", 10, "q", "pay")
		test(t, h, reqctx.WithQueues(background, []string{"q"}))
	})
}

func childIn(queue, name string) api.NewStep {
	return api.NewStep{Name: name, Task: &api.NewTask{OtherQueue: queue}}
}

func (h *harness) returns(task api.Task, result string) {
	h.t.Helper()
	h.must(h.under(task, api.TaskCall{Kind: api.CallComplete, Result: []byte(result)}).Err)
}

// TestStepsOfOtherQueues checks the steps of children that have expired, and so cannot be asked for
// their queues.
func TestStepsOfOtherQueues(t *testing.T) {
	withTwoQueues(t, func(t *testing.T, h *harness, onlyQ context.Context) {
		root := h.start(api.NewTask{})
		h.record(root, childIn("pay", "charge"), api.NewStep{Name: "nap", SleepMS: 60_000})
		h.returns(h.next(), "1")
		h.waitFor(root, "nap")
		h.pass(60_001)
		h.must(h.sweeper.sweepTasks(background))
		if steps, _, err := h.s.Tasks().Steps(onlyQ, root.ID, api.StepList{}); err != nil || len(steps) != 1 || steps[0].Name != "nap" {
			t.Fatalf("got %+v, %v", steps, err)
		}
		if steps, _, err := h.s.Tasks().Steps(reqctx.WithQueues(background, []string{"q", "pay"}), root.ID, api.StepList{}); len(steps) != 2 {
			t.Fatalf("with both queues: got %+v, %v", steps, err)
		}
		root = h.next()
		out, err := h.s.Tasks().Call(onlyQ, []api.TaskCall{{Kind: api.CallHeartbeat, ID: root.ID, LeaseID: root.LeaseID,
			Steps: []api.NewStep{childIn("q", "charge")}}})
		h.must(err)
		if api.CodeOf(out[0].Err) != api.CodeStepConflict {
			t.Fatalf("calling the hidden child again: %+v", out)
		}
	})
}

// TestRunHidesOtherTenants reads a run whose worker has given one child to another tenant.
func TestRunHidesOtherTenants(t *testing.T) {
	withTwoQueues(t, func(t *testing.T, h *harness, onlyQ context.Context) {
		of := func(tenant string) api.NewStep {
			return api.NewStep{Name: tenant, Task: &api.NewTask{FairnessKey: tenant}}
		}
		root, acme := h.start(api.NewTask{FairnessKey: "acme"}), reqctx.ShowingOnly(onlyQ, "acme")
		h.record(root, of("acme"), of("globex"))
		h.complete(root)
		for range 2 {
			child := h.next()
			h.must(h.under(child, api.TaskCall{Kind: api.CallHeartbeat, Output: []api.Output{{Chunk: []byte(`"from ` + child.FairnessKey + `"`)}}}).Err)
			if child.FairnessKey == "acme" {
				h.complete(child)
			}
		}
		run, err := h.s.Tasks().Run(acme, root.ID, 0)
		if err != nil || len(run.Tasks) != 2 || run.Unfinished != 0 {
			t.Fatalf("the run is %+v, %v", run, err)
		}
		steps, _, err := h.s.Tasks().Steps(acme, root.ID, api.StepList{})
		h.must(err)
		seen := []any{run, steps}
		h.must(h.s.Tasks().RunStream(acme, root.ID, 0, func(e api.StreamEvent) error {
			seen = append(seen, e)
			return nil
		}))
		if text, _ := json.Marshal(seen); len(steps) != 1 || bytes.Contains(text, []byte("globex")) || !bytes.Contains(text, []byte("from acme")) {
			t.Errorf("the tenant sees %s", text)
		}
		if steps, _, err := h.s.Tasks().Steps(onlyQ, root.ID, api.StepList{}); len(steps) != 2 || steps[1].FairnessKey != "globex" {
			t.Errorf("a worker sees %+v, %v", steps, err)
		}
	})
}

func TestCancelWithinQueues(t *testing.T) {
	withTwoQueues(t, func(t *testing.T, h *harness, onlyQ context.Context) {
		root := h.start(api.NewTask{})
		h.record(root, childIn("pay", "charge"))
		charge := h.next()
		receipt := h.record(charge, childIn("q", "receipt"))[0]
		h.waitFor(charge, "receipt")
		h.waitFor(root, "charge")
		h.queue("q", func(c *api.QueueConfig) { // no last runs
			c.CancelGraceSeconds, c.Durability = 0, h.s.state.queues["q"].config.Durability
		})
		_, err := h.s.Tasks().Cancel(onlyQ, root.ID)
		h.must(err)
		h.wantStatus(charge.ID, api.TaskBlocked)
		h.wantStatus(receipt, api.TaskQueued)
		run, err := h.s.Tasks().CancelRun(onlyQ, root.ID)
		h.must(err)
		if run.Status != api.TaskCancelled || len(run.Tasks) != 2 {
			t.Fatalf("got %+v", run)
		}
		h.wantStatus(receipt, api.TaskCancelled)
		h.wantStatus(charge.ID, api.TaskQueued)

		h.next()
		h.agent("a", 10, "q")
		if err := h.s.Agents().Remove(onlyQ, "a"); api.KindOf(err) != api.KindConflict {
			t.Fatalf("removing an agent with a task of another queue: %v", err)
		}
	})
}

// TestRedriveWithinQueues: the parent must not call the child anew, which would repeat its steps.
func TestRedriveWithinQueues(t *testing.T) {
	withTwoQueues(t, func(t *testing.T, h *harness, onlyQ context.Context) {
		root := h.start(api.NewTask{})
		charge := h.record(root, childIn("pay", "charge"), childIn("q", "ship"))[0]
		h.waitFor(root, "charge", "ship")
		h.failWith(h.next(), "x", true)
		h.failWith(h.next(), "x", true)
		h.failWith(h.next(), api.ErrorChildFailed, true)
		_, err := h.s.Tasks().Redrive(onlyQ, "q", []api.TaskID{root.ID})
		h.must(err)
		h.wantStatus(charge, api.TaskFailed)
		h.wantSteps(root.ID, "charge failed, ship waiting")
	})
}

// deleteType deletes the tasks of a type, and returns their number.
func (h *harness) deleteType(ctx context.Context, kind string, withRun bool) (int, error) {
	n, _, err := h.s.Tasks().ChangePage(ctx, api.TaskChange{Select: api.TaskScroll{Type: kind}, Action: api.DeleteTasks, WithRun: withRun})
	return n, err
}

func (h *harness) wantDeleted(ctx context.Context, kind string, withRun bool, want int) {
	h.t.Helper()
	if n, err := h.deleteType(ctx, kind, withRun); n != want || err != nil {
		h.t.Fatalf("deleted %d tasks, want %d: %v", n, want, err)
	}
}

func TestDeleteWithRun(t *testing.T) {
	withTwoQueues(t, func(t *testing.T, h *harness, onlyQ context.Context) {
		bystander := h.start(api.NewTask{})
		h.complete(bystander)
		root := h.start(api.NewTask{Type: "root"})
		h.record(root, childIn("pay", "charge"), child("link"))
		h.complete(root)
		charge, link := h.next(), h.next()
		if charge.Queue != "pay" {
			charge, link = link, charge
		}
		h.complete(charge)
		h.must(h.under(link, api.TaskCall{Kind: api.CallComplete, Effects: api.Effects{Tasks: map[string][]api.NewTask{"q": {{}}}}}).Err)
		if n, err := h.deleteType(background, "root", true); n != 0 || api.KindOf(err) != api.KindConflict {
			t.Fatalf("deleted %d tasks of an unfinished run: %v", n, err)
		}
		h.complete(h.next())
		h.wantDeleted(background, "link", false, 1) // no list of children has the follow-up task now
		h.wantDeleted(onlyQ, "root", true, 2)
		h.wantStatus(charge.ID, api.TaskCompleted)
		h.wantStatus(bystander.ID, api.TaskCompleted)
	})
}

func TestDeleteChild(t *testing.T) {
	withTwoQueues(t, func(t *testing.T, h *harness, _ context.Context) {
		root := h.start(api.NewTask{})
		h.record(root, child("x"), api.NewStep{Name: "y", Task: &api.NewTask{Type: "y", OtherQueue: "pay"}})
		h.returns(h.next(), "1")
		h.returns(h.next(), "1")
		h.wantDeleted(background, "x", false, 0)
		h.failWith(root, "x", true)
		h.wantDeleted(reqctx.WithQueues(background, []string{"pay"}), "y", false, 1)
		h.wantSteps(root.ID, "x completed 1")
		h.wantDeleted(background, "x", false, 1)
		h.wantSteps(root.ID, "")
		_, err := h.s.Tasks().RedriveAll(background, "q")
		h.must(err)
		if steps, _, err := h.s.Tasks().Steps(background, root.ID, api.StepList{}); api.CodeOf(err) != api.CodeStepConflict {
			t.Fatalf("a replay without the child's result got %+v, %v", steps, err)
		}
	})
}
