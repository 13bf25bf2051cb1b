package scheduler

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logversion"
)

func (h *harness) stepsOf(id api.TaskID, attempt int) []api.Step {
	h.t.Helper()
	steps, _, err := h.s.Tasks().Steps(background, id, api.StepList{Attempt: attempt})
	h.must(err)
	return steps
}

// wantOrder compares the ended steps that the agent of a task finds.
func (h *harness) wantOrder(task api.Task, want string) {
	h.t.Helper()
	steps := slices.DeleteFunc(h.stepsOf(task.ID, task.Attempt), func(s api.Step) bool { return !s.Status.Ended() })
	slices.SortStableFunc(steps, func(a, b api.Step) int { return cmp.Compare(a.Order, b.Order) })

	var names []string
	for _, s := range steps {
		names = append(names, s.Name)
	}
	if got := strings.Join(names, " "); got != want {
		h.t.Fatalf("got the order %q, want %q", got, want)
	}
}

func beside(step api.NewStep, first string) api.NewStep {
	step.StepPlace = api.StepPlace{After: "earlier", Beside: first, Signature: "f.i"}
	return step
}

// TestOrderOfOutcomes ends all steps in the same millisecond, and in another order than they began.
func TestOrderOfOutcomes(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		parent := h.start(api.NewTask{})
		h.record(parent, api.NewStep{Name: "slow", StepTry: api.StepTry{Running: true}}, child("child"), returned("quick", "1"))
		h.complete(h.next())
		if durable {
			h.reopen()
		}
		h.record(parent, returned("slow", "2"))
		h.wantOrder(parent, "quick slow")

		h.waitFor(parent, "child")
		parent = h.next()
		h.record(parent, returned("last", "3"))
		h.wantOrder(parent, "quick slow child last")
	})
}

func TestChildOfAFailedParentHasItsOrder(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		parent := h.start(api.NewTask{})
		h.record(parent, child("child"), returned("a", "1"))
		h.failWith(parent, "x", true)
		h.complete(h.next())
		h.wantOrder(api.Task{ID: parent.ID}, "a child")
	})
}

func TestRerunDissolvesGroups(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		wantGroups := func(id api.TaskID, want string) {
			t.Helper()
			if durable {
				h.reopen()
			}
			var got string
			for _, s := range h.stepsOf(id, 0) {
				got += cmp.Or(s.Beside, "-")
			}
			if got != want {
				t.Fatalf("got the groups %q, want %q", got, want)
			}
		}

		task := h.start(api.NewTask{})
		h.record(task, returned("a", "1"), beside(returned("b", "2"), "a"))
		wantGroups(task.ID, "-a")
		h.complete(task)

		_, err := h.s.Tasks().Rerun(background, task.ID, api.Rerun{Step: "a", KeepLater: true})
		h.must(err)
		task = h.next()
		h.record(task, returned("a", "3"), beside(returned("c", "4"), "a"))
		wantGroups(task.ID, "--a")
		h.wantOrder(task, "b a c")
	})
}

// TestPlacesWaitForTheVersion checks that a cluster writes nothing new while it has old nodes.
func TestPlacesWaitForTheVersion(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(*api.QueueConfig) {})
	h.agent("a", 1, "q")
	version := uint32(logversion.First)
	h.s.o.Version = func() uint32 { return version }

	task := h.start(api.NewTask{})
	h.record(task, beside(returned("old", "1"), "x"))
	version = logversion.Second
	h.record(task, beside(returned("new", "2"), "x"))

	steps := h.stepsOf(task.ID, 0)
	if old := steps[0]; old.StepPlace != (api.StepPlace{}) || old.Order != 0 {
		t.Errorf("the step of version 13 has the place %v and the order %d, want none", old.StepPlace, old.Order)
	}
	if want := beside(api.NewStep{}, "x").StepPlace; steps[1].StepPlace != want || steps[1].Order == 0 {
		t.Errorf("the step of version 14 has the place %v and the order %d, want %v and an order", steps[1].StepPlace, steps[1].Order, want)
	}

	other := h.replay()
	defer other.close()
	sameRows(t, other.rows(), h.rows())
}
