package scheduler

import (
	"cmp"
	"context"
	"errors"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// Export implements backend.Tasks. It reads a durable task from a snapshot, so that its status,
// its steps and its children show the same moment.
func (s tasksAPI) Export(ctx context.Context, id api.TaskID) (e api.ExportedTask, err error) {
	s.state.Lock()
	rows := s.state.store.NewSnapshot()
	defer func() { err = errors.Join(err, rows.Close()) }()
	t, err := s.state.find(id, s.now())
	if t != nil && t.queue.durable() {
		t, err = s.state.storedTask(rows.Reader, id)
	}
	if t == nil {
		s.state.Unlock()
		return e, cmp.Or(err, errNoTask(id))
	}
	j := s.state.recorded(t)
	if t.queue.durable() {
		j.Rows = rows.Reader
	}
	e = api.ExportedTask{Task: t.withAttempts(), Position: t.Seq, ParentStep: j.ParentStep, Stop: t.stopCode(), Undone: j.Undone}
	e.Fingerprint, err = s.state.fingerprint(t)
	s.state.Unlock()
	if err != nil {
		return e, err
	}

	if e.Task.Text != "" { // the other server may have another model
		e.Task.Vector = nil
	}
	if err := reqctx.ReserveResponse(ctx, reqctx.TaskBytes(&e.Task)); err != nil {
		return e, err
	}
	return e, j.export(ctx, &e, s.Now())
}

// fingerprint returns the fingerprint of a task's submission, or 0 if the task holds no idempotency
// key. It cannot be computed from the task, whose vector and time have changed since.
func (s *state) fingerprint(t *task) (uint64, error) {
	if t.new.IdempotencyKey == "" {
		return 0, nil
	}
	earlier, ok, err := (&tx{s: s}).lookUpKey(t.queue, commands.HashKey(t.new.IdempotencyKey))
	if !ok || earlier.ID != t.id {
		return 0, err
	}
	return earlier.Fingerprint, nil
}

// export adds the content of the journal to e.
func (r *recorded) export(ctx context.Context, e *api.ExportedTask, now api.Timestamp) (err error) {
	for n := 1; n <= r.Children; n++ {
		child, err := r.Child(n)
		if err != nil {
			return err
		}
		e.Children = append(e.Children, child)
	}
	for n := 1; n <= r.Steps; n++ {
		step, err := r.Step(n)
		switch {
		case !exists(step):
		case step.Erased:
			e.Steps, e.ErasedSteps = append(e.Steps, step.Step), append(e.ErasedSteps, n)
		default:
			_, err = r.fill(ctx, step, true, now)
			e.Steps = append(e.Steps, step.Step)
		}
		if err != nil {
			return err
		}
	}
	if r.Messages > 0 {
		if e.MessageKeys, err = r.MessageKeys(); err != nil {
			return err
		}
		e.Messages, err = r.UnreadMessages(func(bytes int) error { return reqctx.ReserveResponse(ctx, bytes) })
	}
	if err == nil && r.Log.Last > 0 {
		e.Logs, err = r.logs()
	}
	return err
}
