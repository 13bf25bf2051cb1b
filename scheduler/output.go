package scheduler

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
)

// This file has the output of tasks: the chunks of their streams, and their log lines. Unlike
// events, output is in rows, so a reader can continue on any node and after any restart.

// addOutput stores the output of a heartbeat, except for the items that have arrived before.
func (x *tx) addOutput(t *task, j journal.Writer, c *commands.Call) error {
	repeated := t.Worked().Sent - c.OutputOffset
	if len(c.Output) == 0 || repeated >= len(c.Output) {
		return nil
	}
	w := t.NeedWork()
	w.Sent = c.OutputOffset + len(c.Output)
	return x.toStream(t, func() error { return j.Append(w, c.Output[repeated:], t.Attempt, x.now, t.queue.expiredBy(x.now)) })
}

// toStream calls write, and tells readers if it has added to the stream of a task.
func (x *tx) toStream(t *task, write func() error) error {
	w := t.Work
	before := w.Stream.Last
	if err := write(); err != nil || w.Stream.Last == before {
		return err
	}
	if j, ok := x.relativeJournal(t, t.run()); ok && (t.run() != t.id || w.Children > 0) {
		if err := j.AddToRun(t.id, before, w.Stream.Last); err != nil {
			return err
		}
	}
	end := streamEnd{t, w.Stream.Last}
	if t.queue.durable() {
		x.s.streamed = append(x.s.streamed, end)
	} else {
		x.s.showStreams(end)
	}
	return nil
}

// streamEnd is the last item that a command has added to the stream of a task.
type streamEnd struct {
	task *task
	last uint64
}

// showStreams lets readers see items that are durable. If they saw them earlier, a crash could give
// the same numbers to other items.
func (s *state) showStreams(ends ...streamEnd) {
	for _, end := range ends {
		end.task.shown = max(end.task.shown, end.last)
		s.wakeReaders(end.task)
		if end.task.Status != api.TaskRunning {
			s.spillSoon(end.task) // its history has waited for this
		}
	}
}

// wakeReaders wakes the readers of the streams of a task and of its run.
func (s *state) wakeReaders(t *task) {
	for _, id := range [...]api.TaskID{t.id, t.run()} {
		if changed, ok := s.readers[id]; ok {
			close(changed)
			delete(s.readers, id)
		}
	}
}

// streamChange returns a channel that wakeReaders closes.
func (s *state) streamChange(id api.TaskID) chan struct{} {
	if s.readers[id] == nil {
		s.readers[id] = make(chan struct{})
	}
	return s.readers[id]
}

// streamView is the part of a stream that a reader may see now.
type streamView struct {
	recorded
	queue, fairnessKey string
	end                api.StreamEvent
	changed            chan struct{}     // closed when there is more; nil: the task has ended
	retracted          map[string]uint64 // results of Reader.Retracted
}

func (s *Scheduler) viewStream(id api.TaskID) (v streamView, err error) {
	s.state.Lock()
	defer s.state.Unlock()
	t, err := s.state.findWhole(id, s.now())
	if t == nil {
		return v, cmp.Or(err, errNoTask(id))
	}
	v.recorded, v.queue, v.fairnessKey = s.state.recorded(t), t.queue.name, t.new.FairnessKey
	v.end = api.StreamEvent{ID: v.Stream.Last, Type: api.StreamEnd, Attempt: t.Attempt, Time: api.Timestamp(t.Updated), Status: t.Status}
	if s.state.present(id) != nil {
		v.Stream.Last, v.changed = t.shown, s.state.streamChange(id)
	}
	return v, nil
}

// Stream implements api.Runs.
func (s tasksAPI) Stream(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	for {
		v, err := s.viewStream(id)
		if err != nil {
			return err
		}

		if after, err = v.send(ctx, after, fn); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}

		if v.changed == nil {
			return fn(v.end)
		}
		if !s.awaitChange(ctx, v.changed) {
			return ctx.Err()
		}
	}
}

// awaitChange waits until a channel is closed. It returns false if the reader must stop first.
func (s *Scheduler) awaitChange(ctx context.Context, changed chan struct{}) bool {
	select {
	case <-changed:
		return true
	case <-ctx.Done():
	case <-s.stop.Done():
	}
	return false
}

func eventOf(id uint64, it *journal.Item) api.StreamEvent {
	return api.StreamEvent{ID: id, Type: cmp.Or(api.StreamEventType(it.Level), api.StreamChunk), Attempt: it.Attempt, Step: it.Step,
		Source: it.Source, Time: api.Timestamp(it.Time), Chunk: it.Data}
}

// isRetracted reports whether an item is a chunk that its step has taken back.
func (v *streamView) isRetracted(number uint64, it *journal.Item) (bool, error) {
	if len(it.Data) == 0 {
		return false, nil
	}

	last, ok := v.retracted[it.Step]
	if !ok {
		var err error
		if last, err = v.Retracted(it.Step); err != nil {
			return false, err
		}
		if v.retracted == nil {
			v.retracted = map[string]uint64{}
		}
		v.retracted[it.Step] = last
	}
	return number <= last, nil
}

// send passes the items that follow after to fn, and returns the number of the last one.
func (v *streamView) send(ctx context.Context, after uint64, fn func(api.StreamEvent) error) (uint64, error) {
	next := after + 1
	if after == 0 {
		next = v.Stream.Dropped + 1
	}
	for ; next != 0 && next <= v.Stream.Last && ctx.Err() == nil; next++ {
		it, err := v.Chunk(next)
		switch {
		case err != nil:
			return after, err
		case it == nil && after == 0: // dropped just now
			continue
		case it == nil:
			return after, api.Refuse(api.KindConflict, api.CodeEventsCompacted,
				"the stream of task %s no longer has the events after %d: read it from its beginning", v.Task, after)
		}
		retracted, err := v.isRetracted(next, it)
		if err != nil {
			return after, err
		}

		event := eventOf(next, it)
		if after == 0 && next > 1 {
			err = fn(api.StreamEvent{ID: next - 1, Type: api.StreamTruncated, Attempt: event.Attempt, Time: event.Time})
		}
		if err == nil && !retracted {
			err = fn(event)
		}
		after = next
		if err != nil {
			return after, err
		}
	}
	if after == 0 && v.Stream.Last > 0 && ctx.Err() == nil { // all items have expired
		return v.Stream.Last, fn(api.StreamEvent{ID: v.Stream.Last, Type: api.StreamTruncated, Attempt: v.end.Attempt, Time: v.end.Time})
	}
	return after, nil
}

// Logs implements api.Runs.
func (s tasksAPI) Logs(_ context.Context, id api.TaskID) (api.Logs, error) {
	j, err := s.recorded(id)
	if err != nil {
		return api.Logs{}, err
	}
	return j.logs()
}

func (r *recorded) logs() (logs api.Logs, err error) {
	logs = api.Logs{Lines: []api.LogLine{}, Truncated: r.Log.Dropped > 0}
	for n := r.Log.Dropped + 1; n <= r.Log.Last && err == nil; n++ {
		var it *journal.Item
		if it, err = r.Line(n); it != nil {
			logs.Lines = append(logs.Lines,
				api.LogLine{Time: api.Timestamp(it.Time), Attempt: it.Attempt, Level: it.Level, Step: it.Step, Log: string(it.Data)})
		}
	}
	return logs, err
}
