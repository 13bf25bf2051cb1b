package scheduler

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/journal"
)

// RunStream implements api.Runs.
func (s tasksAPI) RunStream(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	j, err := s.recorded(id)
	if err != nil {
		return err
	}
	r := runReader{s: s.Scheduler, run: cmp.Or(j.Run, id), after: after, fn: fn}
	for {
		changed := r.nextChange(ctx) // first, so that no item is missed
		if err := r.send(ctx); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}

		if changed == nil {
			break
		}
		if !s.awaitChange(ctx, changed) {
			return ctx.Err()
		}
	}

	run, err := s.readRun(ctx, r.run, []api.TaskID{id})
	if err != nil {
		return err
	}
	if !run.Status.Terminal() { // it was redriven just now
		return s.Tasks().RunStream(ctx, id, r.after, fn)
	}
	return fn(api.StreamEvent{ID: r.after, Type: api.StreamEnd, Time: s.Now(), Status: run.Status})
}

// runReader reads the stream of a run.
type runReader struct {
	s   *Scheduler
	run api.TaskID
	fn  func(api.StreamEvent) error

	after   uint64 // the last item that it has passed
	missing bool   // the last event was api.StreamTruncated
}

// nextChange returns a channel that is closed when there may be more to read, or nil if the run has
// ended.
func (r *runReader) nextChange(ctx context.Context) chan struct{} {
	state := r.s.state
	state.Lock()
	defer state.Unlock()
	open := func(t *task) bool { return t != nil && t.run() == r.run && t.shownTo(ctx) }
	if open(state.tasks[r.run]) {
		return state.streamChange(r.run)
	}
	for t := range state.runs[r.run] {
		if open(t) {
			return state.streamChange(r.run)
		}
	}
	for _, t := range state.ending {
		if open(t) {
			return state.streamChange(r.run)
		}
	}
	return nil
}

// send passes on the items that readers may see now.
func (r *runReader) send(ctx context.Context) error {
	first, err := r.s.viewStream(r.run)
	if err != nil {
		return err
	}
	stream, ok, err := first.RunStream()
	if err != nil {
		return err
	}
	if !ok {
		stream = journal.RunStream{Own: first.Stream.Last, Last: first.Stream.Last}
	}
	if r.after != 0 && r.after < stream.Dropped() {
		return api.Refuse(api.KindConflict, api.CodeEventsCompacted,
			"the stream of run %s no longer has the events after %d: read it from its beginning", r.run, r.after)
	}
	views := map[api.TaskID]*streamView{r.run: &first}
	forgotten := map[api.TaskID]bool{}
	for n := max(r.after+1, stream.Dropped()); n != 0 && n <= stream.Last && ctx.Err() == nil; n++ {
		id, number, err := first.RunItem(stream, n)
		if err != nil {
			return err
		}
		if views[id] == nil {
			v, err := r.s.viewStream(id)
			if err != nil && api.CodeOf(err) != api.CodeTaskNotFound {
				return err
			}
			views[id] = &v
			if forgotten[id], err = r.s.forgotten(v.recorded); err != nil {
				return err
			}
		}
		v := views[id]
		if v.changed != nil && number > v.Stream.Last { // it is not durable yet
			return nil
		}
		if !forgotten[id] {
			if err := r.sendItem(ctx, v, n, number); err != nil {
				return err
			}
		}
		r.after = n
	}
	return nil
}

// forgotten reports whether a rerun has forgotten the step that called a task or an ancestor.
func (s *Scheduler) forgotten(child recorded) (bool, error) {
	for seen := map[api.TaskID]bool{}; child.ParentStep != 0 && !seen[child.Task]; { // restored tasks may form a cycle
		seen[child.Task] = true
		parent, err := s.recorded(child.Parent)
		if api.CodeOf(err) == api.CodeTaskNotFound {
			break
		} else if err != nil {
			return false, err
		}
		if step, err := parent.Step(child.ParentStep); !exists(step) || step.TaskID != child.Task {
			return true, err
		}
		child = parent
	}
	return false, nil
}

// sendItem passes on the item of a task's stream that is the item n of the run's stream. v is zero
// if the task is no longer kept.
func (r *runReader) sendItem(ctx context.Context, v *streamView, n, number uint64) (err error) {
	var it *journal.Item
	if v.Rows != nil {
		if !shows(ctx, v.queue, v.fairnessKey) {
			return nil
		}
		if it, err = v.Chunk(number); err != nil {
			return err
		}
	}
	if it == nil {
		if !r.missing {
			err = r.fn(api.StreamEvent{ID: n, Type: api.StreamTruncated, Time: r.s.Now()})
		}
		r.missing = true
		return err
	}

	if retracted, err := v.isRetracted(number, it); retracted || err != nil {
		return err
	}
	event := eventOf(n, it)
	event.TaskID, r.missing = v.Task, false
	return r.fn(event)
}
