package scheduler

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// ask makes a task wait for the answer to a question, which becomes the result of the named step.
func (x *tx) ask(t *task, question []byte, step string) (refusal, err error) {
	switch {
	case t.CancelBy != 0:
		return nil, x.end(t, api.TaskCancelled, nil)
	case t.Questions >= api.MaxQuestions:
		return nil, x.end(t, api.TaskFailed, &api.TaskError{Code: api.ErrorTooManyQuestions,
			Message: fmt.Sprintf("the task asked more than %d questions", api.MaxQuestions)})
	}
	refusal, err = x.storeQuestion(t, question, cmp.Or(step, fmt.Sprintf("question of attempt %d", t.Attempt)))
	if refusal != nil || err != nil {
		return refusal, err
	}
	t.Questions++
	x.attemptEnded(t, api.AttemptInputRequired, nil)
	t.Series-- // the attempt will continue after the input
	t.InputRequest, t.InputAnswer = bytes.Clone(question), nil
	t.Preferred = t.Agent
	x.set(t, api.TaskInputRequired)
	x.save(t)
	x.event(t, "input_required")
	return nil, nil
}

// storeQuestion stores the step of a question. It replaces an earlier question with this name.
func (x *tx) storeQuestion(t *task, question []byte, name string) (refusal, err error) {
	j := x.journal(t)
	old, err := j.Named(name)
	refusal = checkKind(old, api.StepQuestion)
	if old == nil {
		refusal = t.checkSteps(t.Worked().Steps+1, 0)
	}
	if refusal != nil || err != nil {
		return refusal, err
	}
	step := x.newStep(t, j, name, api.StepQuestion, old)
	step.Question, t.Work.Asking = question, step.Number
	t.Work.BegunAt, t.Work.BegunBy = x.now, t.Attempt
	j.Put(step)
	return nil, nil
}

// GiveInput implements backend.Tasks.
func (s *Scheduler) GiveInput(ctx context.Context, id api.TaskID, attempt int, response []byte) (api.Task, error) {
	if len(response) > api.MaxMetadataBytes {
		return api.Task{}, api.Errorf(api.KindUnprocessable,
			"response: %d bytes, at most %d are accepted", len(response), api.MaxMetadataBytes)
	}
	if !json.Valid(response) {
		return api.Task{}, api.Errorf(api.KindInvalid, "response: is not valid JSON")
	}
	if attempt < 0 {
		return api.Task{}, api.Errorf(api.KindUnprocessable, "attempt: %d is negative", attempt)
	}
	c := commands.GiveInput{ID: id, Response: response, Attempt: attempt}
	return s.change(ctx, id, commands.EncodeJSON(commands.CommandGiveInput, c))
}

func (x *tx) giveInput(c commands.GiveInput) (value any, refusal, err error) {
	t := x.s.tasks[c.ID]
	switch {
	case t == nil:
		return nil, x.absent(c.ID), nil
	case t.Status != api.TaskInputRequired:
		return nil, api.Errorf(api.KindConflict, "task %s is %s and waits for no input", c.ID, t.Status), nil
	case t.asksAnother(c.Attempt):
		return nil, errQuestionReplaced(c.ID, c.Attempt, t.Attempt), nil
	}
	if number := t.Worked().Asking; number != 0 {
		j := x.journal(t)
		step, err := j.Step(number)
		if err != nil {
			return nil, nil, err
		}
		if step != nil { // a salvaged store may lack it
			j.End(step, x.now, c.Response, nil)
		}
	}
	t.InputAnswer = c.Response
	x.event(t, "input_given")
	x.queue(t)
	return nil, nil, nil
}

// asksAnother reports whether the task has an open question that the given attempt did not
// ask. Attempt 0 stands for any.
func (t *task) asksAnother(attempt int) bool {
	return t.Status == api.TaskInputRequired && attempt != 0 && attempt != t.Attempt
}
