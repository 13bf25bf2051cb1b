package auth

import (
	"context"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/backend"
)

// TestSubmitToOtherQueue names a forbidden queue in a task for a permitted queue.
func TestSubmitToOtherQueue(t *testing.T) {
	o := ownTasks{&ownScheduler{queues: []token.Queue{{Name: "a", Access: token.QueueAll}, {Name: "b", Access: token.QueueAll}}}}
	for queue, permitted := range map[string]bool{"": true, "b": true, "c": false} {
		if err := o.checkNew(t.Context(), "a", []api.NewTask{{OtherQueue: queue}}); (err == nil) != permitted {
			t.Errorf("queue %q: %v", queue, err)
		}
	}
}

// stoppingTasks ends each listing at its only task.
type stoppingTasks struct {
	backend.Tasks
	task api.Task
}

func (s *stoppingTasks) Get(context.Context, api.TaskID) (api.Task, error) { return s.task, nil }

func (s *stoppingTasks) Scroll(context.Context, api.TaskScroll) ([]api.Task, *api.TaskID, error) {
	return nil, &s.task.ID, nil
}

func (s *stoppingTasks) ChangePage(context.Context, api.TaskChange) (int, *api.TaskID, error) {
	return 0, &s.task.ID, nil
}

type onlyTasks struct {
	backend.Scheduler
	tasks backend.Tasks
}

func (s onlyTasks) Tasks() backend.Tasks { return s.tasks }

func TestCursorIsNoTaskOfOthers(t *testing.T) {
	all := &stoppingTasks{task: api.Task{ID: api.TaskID{0: 1, 15: 1}, Queue: "q", NewTask: api.NewTask{FairnessKey: "acme"}}}
	for _, tenant := range []string{"acme", "globex"} {
		o := ownTasks{&ownScheduler{all: onlyTasks{tasks: all}, queues: []token.Queue{{Name: "q", Access: token.QueueAll}}, tenant: tenant}}
		_, listed, _ := o.Scroll(t.Context(), api.TaskScroll{Queue: "q"})
		_, changed, _ := o.ChangePage(t.Context(), api.TaskChange{Select: api.TaskScroll{Queue: "q"}})
		if *listed != *changed || (*listed == all.task.ID) != (tenant == "acme") || listed.String() < all.task.ID.String() {
			t.Errorf("%s gets the cursors %s and %s", tenant, listed, changed)
		}
	}
}
