package journal

import (
	"cmp"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// Restore fills an empty journal with what an exported task has recorded. Steps that have not ended
// get all of their tries again.
func (w Writer) Restore(work *commands.Work, e *api.ExportedTask) error {
	if len(e.Children) > 0 && work.Run == (api.TaskID{}) {
		w.BeginRun(work)
	}
	for _, child := range e.Children {
		w.AddChild(work, child)
	}
	for i := range e.Steps {
		if err := w.restoreStep(work, &Step{Step: e.Steps[i], Erased: slices.Contains(e.ErasedSteps, e.Steps[i].Number)}); err != nil {
			return err
		}
	}
	work.Steps = e.Task.Steps
	for _, m := range e.Messages {
		m.Topic = cmp.Or(m.Topic, api.DefaultTopic)
		if err := w.Send(work, &m); err != nil {
			return err
		}
	}
	for _, key := range e.MessageKeys {
		w.put(w.named(kindKey, key), nil)
	}
	if e.Logs.Truncated {
		work.Log.Dropped, work.Log.Last = 1, 1
	}
	for _, line := range e.Logs.Lines {
		output := []api.Output{{Log: line.Log, Level: line.Level, Step: line.Step}}
		if err := w.Append(work, output, line.Attempt, int64(line.Time), 0); err != nil {
			return err
		}
	}
	return nil
}

func (w Writer) restoreStep(work *commands.Work, s *Step) error {
	work.Steps = s.Number - 1
	if s.isPlaced() {
		work.LastOrder = 1 // the next attempt begins with higher orders than all earlier ones
	}
	work.Undoable = work.Undoable || s.Kind == api.StepFunction || s.Kind == api.StepTask
	if s.Kind == api.StepQuestion {
		s.Input = s.Question
	}
	w.Add(work, s, s.Input)
	s.ResultBytes, s.Delays = len(s.Result), s.Failures
	if s.ResultBytes > 0 {
		w.put(w.numbered(kindResult, uint64(s.Number)), s.Result)
	}
	switch {
	case s.Status == api.StepRunning:
		s.Status = api.StepWaiting
	case s.Kind == api.StepFunction || s.Kind == api.StepQuestion:
		work.StepBytes += s.ResultBytes
	case s.Kind == api.StepMessage && s.Status == api.StepCompleted: // a rerun receives it again
		err := w.Send(work, &api.TaskMessage{Topic: s.Topic, Sender: s.AnsweredBy, By: s.ClaimedBy, Message: s.Result})
		if err == nil {
			_, _, err = w.Receive(work, s)
		}
		if err != nil {
			return err
		}
	}
	w.Put(s)
	return nil
}
