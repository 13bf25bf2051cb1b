package scheduler

import (
	"cmp"
	"context"
	"errors"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// ExportTask implements backend.Tasks. It reads a durable task from a snapshot, so that its status,
// its steps and its children show the same moment.
func (s *Scheduler) ExportTask(ctx context.Context, id api.TaskID) (e api.ExportedTask, err error) {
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
	s.state.Unlock()

	if e.Task.Text != "" { // the other server may have another model
		e.Task.Vector = nil
	}
	if err := reqctx.ReserveResponse(ctx, reqctx.TaskBytes(&e.Task)); err != nil {
		return e, err
	}
	return e, j.export(ctx, &e, s.Now())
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
		if exists(step) && !step.Erased {
			_, err = r.fill(ctx, step, true, now)
			e.Steps = append(e.Steps, step.Step)
		}
		if err != nil {
			return err
		}
	}
	if r.Unread > 0 {
		e.Messages, err = r.UnreadMessages(func(bytes int) error { return reqctx.ReserveResponse(ctx, bytes) })
	}
	if err == nil && r.Log.Last > 0 {
		e.Logs, err = r.logs()
	}
	return err
}
