package tenant

import (
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/terminal"
)

// This file has the examples that queues have learned from a tenant's tasks. They outlive these
// tasks, and keep their texts.

// ownExamples returns the tenant's examples in a queue, the oldest first.
func (s *session) ownExamples(server *client.Client, queue string) ([]api.RoutingExample, error) {
	all, err := server.Router().Examples(s.Ctx, queue, 0)
	if err != nil && api.CodeOf(err) != api.CodeQueueNotFound { // it may just have been deleted
		return nil, fmt.Errorf("queue %q: %w", queue, err)
	}

	slices.Reverse(all)
	return slices.DeleteFunc(all, func(e api.RoutingExample) bool { return e.FairnessKey != s.Name }), nil
}

// countExamples returns the number of the tenant's examples in all queues of a team.
func (s *session) countExamples(server *client.Client) (n int, err error) {
	queues, err := server.Queues().List(s.Ctx)
	if err != nil {
		return 0, err
	}

	for i := range queues {
		own, err := s.ownExamples(server, queues[i].Name)
		if err != nil {
			return 0, err
		}
		n += len(own)
	}
	return n, nil
}

// eraseExamples removes the tenant's examples from all queues of a team.
func (s *session) eraseExamples(server *client.Client) error {
	queues, err := server.Queues().List(s.Ctx)
	if err != nil {
		return err
	}

	for i := range queues {
		name := queues[i].Name
		n, err := server.Router().ForgetExamples(s.Ctx, name, api.ExampleSelector{FairnessKey: s.Name})
		if err != nil && api.CodeOf(err) != api.CodeQueueNotFound {
			return fmt.Errorf("queue %q: %w", name, err)
		}
		if n > 0 {
			s.deleted(fmt.Sprintf("%s of queue %q", countedExamples(n), name))
		}
	}
	return nil
}

func countedExamples(n int) string { return terminal.Counted(n, "routing example") }

// examples returns the number of examples in an export.
func (m *manifest) examples() (n int) {
	for i := range m.Queues {
		n += len(m.Queues[i].Examples)
	}
	return n
}

// restorableExamples returns the examples that a server can take. An export has no vectors, so
// these need a text.
func (q *exportedQueue) restorableExamples() []api.RoutingExample {
	if q.Config.Durability == api.InMemory {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(q.Examples), func(e api.RoutingExample) bool { return e.Text == "" })
}

// checkExamples returns an error if a server would refuse the examples of a queue, or if one of
// them belongs to another tenant.
func (s *session) checkExamples(q *exportedQueue) error {
	for some := range slices.Chunk(q.restorableExamples(), api.MaxTaskBatch) {
		if err := api.CheckRestoredExamples(some); err != nil {
			return err
		}
	}

	for i := range q.Examples {
		if e := &q.Examples[i]; e.FairnessKey != s.Name {
			return fmt.Errorf("the example of task %s has the fairness key %q", e.TaskID, e.FairnessKey)
		}
	}
	return nil
}

// restoreExamples lets the queues learn the examples again.
func (r *taskRestore) restoreExamples() error {
	var restored, known, left int
	for i := range r.queues {
		q := &r.queues[i]
		examples := q.restorableExamples()
		left += len(q.Examples) - len(examples)

		for some := range slices.Chunk(examples, api.MaxTaskBatch) {
			n, err := r.schedulers[q.Team].Router().RestoreExamples(r.Ctx, q.Name, some)
			if err != nil {
				return fmt.Errorf("the examples of queue %q: %w", q.Name, err)
			}
			restored += n
			known += len(some) - n
		}
	}

	if restored > 0 {
		fmt.Fprintf(r.Stdout, "%s restored\n", countedExamples(restored))
	}
	if known > 0 {
		fmt.Fprintf(r.Stderr, "note: %s not restored: the server has the same or better ones\n", countedExamples(known))
	}
	if left > 0 {
		fmt.Fprintf(r.Stderr, "note: %s not restored: without a text, or of a queue that was only in memory\n", countedExamples(left))
	}
	return nil
}
