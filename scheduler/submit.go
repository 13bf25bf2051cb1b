package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file checks submitted tasks, embeds their texts, and proposes them.

var submissions commands.Pool[commands.Submission]

// Submit implements api.Tasks.
func (s tasksAPI) Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	results, err := s.SubmitEach(ctx, queue, tasks)
	if err != nil {
		return nil, err
	}

	// If the queue had room for no task, the submission fails as a whole, so that its sender backs
	// off.
	hadRoom := func(r api.Submitted) bool { return api.CodeOf(r.Err) != api.CodeQueueFull }
	if !slices.ContainsFunc(results, hadRoom) {
		return nil, results[0].Err
	}
	return results, nil
}

// SubmitEach implements backend.Tasks.
func (s tasksAPI) SubmitEach(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	if err := api.CheckName("queue", queue); err != nil {
		return nil, err
	}
	if len(tasks) < 1 || len(tasks) > api.MaxTaskBatch {
		return nil, api.Errorf(api.KindUnprocessable,
			"tasks: %d of them, must be from 1 to %d", len(tasks), api.MaxTaskBatch)
	}
	if _, err := s.lead(); err != nil {
		return nil, err
	}

	results, err := s.submitWithinQuotas(ctx, queue, tasks)
	if err != nil {
		if first := s.firstResults(ctx, queue, tasks); first != nil {
			return first, nil
		}
	}
	return results, err
}

// submitNew is SubmitEach for a checked request.
func (s *Scheduler) submitNew(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	if err := s.admitNew(queue, tasks...); err != nil {
		return nil, err
	}

	if commands.Related(tasks) {
		return s.submitRelated(ctx, queue, tasks)
	}
	if refusals := s.refuseIfFull(queue, tasks); refusals != nil {
		return refusals, nil
	}

	c, refused, err := s.prepare(ctx, queue, tasks)
	if err != nil {
		return nil, err
	}
	defer submissions.Put(c.Tasks)

	var results []api.Submitted
	if len(c.Tasks) > 0 {
		if results, err = s.submit(ctx, commands.CommandSubmit, commands.Graph{*c}); err != nil {
			return nil, err
		}
	}

	return s.noteTruncated(queue, tasks, withRefusals(results, refused)), nil
}

// withRefusals adds the refused tasks to the results of the others. refused has an element for each
// task, which is nil if the task has a result.
func withRefusals(results []api.Submitted, refused []error) []api.Submitted {
	for i, err := range refused {
		if err != nil {
			results = slices.Insert(results, i, api.Submitted{Err: err})
		}
	}
	return results
}

// noteTruncated sets Truncated in the results for accepted tasks, and returns the results.
func (s *Scheduler) noteTruncated(queue string, tasks []api.NewTask, results []api.Submitted) []api.Submitted {
	if s.o.Embedder == nil {
		return results
	}

	for i := range results {
		t := &tasks[i]
		if t.Text != "" && results[i].Err == nil {
			results[i].Truncated = s.truncates(cmp.Or(t.OtherQueue, queue), t.Text)
		}
	}
	return results
}

// refuseIfFull is called before any work is done for the tasks. It returns a refusal for each task
// if the queue certainly has no room for any. Otherwise it returns nil, and Apply decides.
func (s *Scheduler) refuseIfFull(queue string, tasks []api.NewTask) []api.Submitted {
	s.state.Lock()
	defer s.state.Unlock()

	q := s.state.queues[queue]
	if q == nil || q.config.DropPolicy != api.RejectNew {
		return nil
	}

	for i := range tasks {
		n := &tasks[i]
		needsRoom := n.IdempotencyKey == "" && n.RunAt == 0 && n.DelayMS == 0 // it is no repetition, and is due
		if !needsRoom || q.takes(n.FairnessKey, 1, false) {
			return nil
		}
	}

	refusals := make([]api.Submitted, len(tasks))
	for i := range tasks {
		refusals[i].Err = q.errFull(tasks[i].FairnessKey, 0, false)
	}
	return refusals
}

// submit applies a command that submits tasks.
func (s *Scheduler) submit(ctx context.Context, kind commands.Kind, g commands.Graph) ([]api.Submitted, error) {
	first := &g[0]
	if first.InMemory {
		return s.submitInMemory(ctx, kind, g)
	}

	// Unrelated tasks may take several commands.
	if kind == commands.CommandSubmit {
		encode := func(tasks []commands.Submission) []byte {
			c := commands.Submit{Queue: first.Queue, Config: first.Config, Tasks: tasks}
			return c.Append([]byte{byte(kind)})
		}
		failed := func(err error) api.Submitted { return api.Submitted{Err: err} }
		return proposeEach(ctx, s, first.Tasks, encode, failed)
	}

	command := []byte{byte(kind)}
	if kind == commands.CommandSubmitGraph {
		command = g.Append(command)
	} else {
		command = first.Append(command)
	}
	value, err := s.propose(ctx, command)
	if err != nil {
		return nil, err
	}
	return value.([]api.Submitted), nil
}

// submitInMemory is submit for queues that keep their tasks without the log.
func (s *Scheduler) submitInMemory(ctx context.Context, kind commands.Kind, g commands.Graph) ([]api.Submitted, error) {
	blank := blankTasks(len(g[0].Tasks))

	var value any
	var refusal, err error
	s.inMemory(func(x *tx) {
		x.blank = blank
		if kind == commands.CommandSubmit {
			value, refusal, err = x.submit(&g[0])
		} else {
			value, refusal, err = x.submitAll(g)
		}
	})
	if err := cmp.Or(err, refusal); err != nil {
		return nil, err
	}

	noteResult(ctx, value)
	return value.([]api.Submitted), nil
}

// prepare checks tasks, embeds their texts and gives them ids. The returned list has an error at
// the index of each invalid task. The returned command leaves out these tasks.
func (s *Scheduler) prepare(ctx context.Context, queue string, tasks []api.NewTask) (*commands.Submit, []error, error) {
	c := &commands.Submit{Queue: queue, Tasks: submissions.Get(len(tasks))}
	refused := make([]error, len(tasks))
	now := s.now()
	for i := range tasks {
		refused[i] = s.checkNew(&tasks[i])
		if refused[i] == nil {
			c.Tasks = append(c.Tasks, newSubmission(&tasks[i], now))
		}
	}

	var withText []*api.NewTask
	for i := range c.Tasks {
		if n := &c.Tasks[i].New; n.Text != "" {
			withText = append(withText, n)
		} else if len(n.Vector) > 0 {
			n.Vector, _ = affinity.Normalize(n.Vector) // cannot fail: Check has refused a vector of length 0
		}
	}
	if len(withText) > 0 {
		if err := s.read(reqctx.WithTenant(ctx, withText[0].FairnessKey), queue, withText); err != nil {
			return nil, nil, err
		}
		now = s.now() // the time in an id tells which model has made the vector
	}

	for i, id := range commands.NewTaskIDs(now, len(c.Tasks)) {
		c.Tasks[i].ID = s.inOrder(id)
	}

	if err := s.prepareQueue(ctx, c, refused); err != nil {
		return nil, nil, err
	}
	return c, refused, nil
}

// checkNew refuses a task that no queue of this scheduler could take.
func (s *Scheduler) checkNew(n *api.NewTask) error {
	if err := n.Check(); err != nil {
		return err
	}
	if n.Text != "" && s.o.Embedder == nil {
		return api.Errorf(api.KindInvalid, "text: there is no model that makes a vector of it")
	}
	return nil
}

// newSubmission returns the submission of a valid task, still without its id and its vector.
func newSubmission(n *api.NewTask, now int64) commands.Submission {
	c := commands.Submission{New: *n}
	if n.IdempotencyKey != "" {
		c.Key = commands.HashKey(n.IdempotencyKey)
		c.Fingerprint = commands.Fingerprint(*n)
	}

	if n.DelayMS > 0 {
		c.New.RunAt = api.Timestamp(now + n.DelayMS)
		c.New.DelayMS = 0
	}
	return c
}

// prepareQueue sets c.InMemory. It adds the default configuration if the queue does not exist yet.
// If the queue's fallback is "reject", it refuses the tasks that no agent suits.
func (s *Scheduler) prepareQueue(ctx context.Context, c *commands.Submit, refused []error) (err error) {
	s.state.Lock()
	defer s.state.Unlock()

	q := s.state.queues[c.Queue]
	if q == nil {
		if len(s.state.queues) >= api.MaxQueues {
			return api.Errorf(api.KindInvalid, "there are %d queues, which is the maximum", len(s.state.queues))
		}
		c.Config, err = json.Marshal(api.DefaultQueueConfig())
		return err
	}

	c.InMemory = !q.durable()
	d, err := s.dispatcher()
	if err != nil {
		return err
	}
	return d.screen(ctx, q, c, refused)
}
