package scheduler

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
)

// This file has what clients tell a task: the answers to its questions, and messages.

// ask stores a question and waits for it in one call. It is for agents that do not read steps, so
// the header also keeps the question and its answer.
func (x *tx) ask(t *task, question []byte, name string) (refusal, err error) {
	switch {
	case t.CancelBy != 0:
		return nil, x.giveBack(t, false)
	case t.Questions >= api.MaxQuestions:
		return nil, x.end(t, api.TaskFailed, &api.TaskError{Code: api.ErrorTooManyQuestions,
			Message: fmt.Sprintf("the task asked more than %d questions", api.MaxQuestions)})
	}
	n := api.NewStep{Name: cmp.Or(name, fmt.Sprintf("question of attempt %d", t.Attempt)), Question: question}
	if len(question) == 0 {
		n.Question = []byte("null")
	}
	w, work := x.waitOf(t), t.Worked()
	old, err := w.j.Named(n.Name)
	refusal = cmp.Or(checkKind(old, api.StepQuestion), t.checkSteps(work.Steps+1, work.StepBytes+len(question)))
	if refusal != nil || err != nil {
		return refusal, err
	}
	if exists(old) {
		w.j.Void(t.Work, old)
	}
	step := x.newStep(t, w.j, &n)
	w.j.Put(step)
	t.Questions++
	t.InputRequest, t.InputAnswer = bytes.Clone(question), nil
	w.named, w.byName[step.Name] = []*journal.Step{step}, step

	if err := x.showQuestion(t, w.j, step); err != nil {
		return nil, err
	}
	return nil, w.begin()
}

// showQuestion opens a new question for answers, and tells the readers of the stream.
func (x *tx) showQuestion(t *task, j journal.Writer, step *journal.Step) error {
	w := t.Work
	if len(w.Asking) < api.MaxOpenQuestions {
		w.Asking = append(slices.Clip(w.Asking), step.Number)
	}
	return x.toStream(t, func() error {
		j.Announce(w, api.StreamQuestion, step.Name, t.Attempt, x.now)
		return nil
	})
}

// addQuestions adds the open questions of a task to its public form. If they are large, it leaves
// out the last ones.
func (s *state) addQuestions(t *task, p *api.Task) error {
	if t.Work == nil || len(t.Work.Asking) == 0 {
		return nil
	}
	j, size := s.recorded(t), 0
	for _, number := range j.Asking {
		step, err := j.Step(number)
		if err != nil {
			return err
		}
		if step == nil { // not committed yet
			continue
		}
		if size += step.InputBytes; size > reqctx.ResultsBytes {
			break
		}
		question, err := j.Input(step)
		if err != nil {
			return err
		}
		p.Questions = append(p.Questions, api.Question{Name: step.Name, Question: question, Choices: step.Choices, Until: step.Until,
			Details: step.Details, Audience: step.Audience})
	}
	if len(p.Questions) > 0 && p.InputRequest == nil && t.Status == api.TaskInputRequired {
		p.InputRequest = p.Questions[0].AsRequest()
	}
	return nil
}

// forgetAnswers voids answered questions that the function no longer asks. It fails a task that
// does so again and again, because people would never be done with it.
func (x *tx) forgetAnswers(t *task, j journal.Writer, names []string) error {
	forgotten := false
	for _, name := range names {
		step, err := j.Named(name)
		if err != nil {
			return err
		}
		if exists(step) && step.Kind == api.StepQuestion && step.Status.Ended() {
			j.Void(t.Work, step)
			t.reorder()
			forgotten = true
		}
	}
	if !forgotten {
		return nil
	}
	if t.Work.Forgotten++; t.Work.Forgotten <= api.MaxChangedQuestions {
		return nil
	}
	return x.end(t, api.TaskFailed, &api.TaskError{Code: api.ErrorUnstableQuestion,
		Message: fmt.Sprintf("the question has changed %d times: compute what it asks about in a step", t.Work.Forgotten)})
}

// GiveInput implements api.Tasks.
func (s tasksAPI) GiveInput(ctx context.Context, id api.TaskID, a api.Answer) (api.Task, error) {
	if err := a.Check(); err != nil {
		return api.Task{}, err
	}
	return s.change(ctx, id, commands.EncodeJSON(commands.CommandGiveInput, commands.GiveInput{ID: id, Answer: a}))
}

func (x *tx) giveInput(c commands.GiveInput) (value any, refusal, err error) {
	t := x.s.tasks[c.ID]
	if t == nil {
		return nil, x.absent(c.ID), nil
	}
	w := x.waitOf(t)
	step, refusal, err := w.question(&c.Answer)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}
	if step != nil { // a salvaged store may lack it
		c.Response, refusal = chosen(step, c.Response)
		if refusal := cmp.Or(refusal, t.checkSteps(0, t.Work.StepBytes+len(c.Response))); refusal != nil {
			return nil, refusal, nil
		}
		step.AnsweredBy, step.ClaimedBy = c.Sender, c.By
		t.Work.StepBytes += len(c.Response)
		if err := w.end(step, c.Response, nil); err != nil {
			return nil, nil, err
		}
	}
	if t.InputRequest != nil {
		t.InputAnswer = c.Response
	}
	x.event(t, "input_given")
	if t.Status == api.TaskInputRequired {
		x.queue(t)
	} else {
		x.resume(t)
	}
	return nil, nil, nil
}

// question returns the step of the open question that an answer is for. An answer with a name may
// also come while the task is busy with other branches.
func (w *wait) question(a *api.Answer) (step *journal.Step, refusal, err error) {
	t, asking := w.t, w.t.Worked().Asking
	if a.Name == "" {
		switch {
		case t.Status == api.TaskBlocked && t.Worked().Wait.Children > 0:
			return nil, api.Errorf(api.KindConflict, "task %s waits for its children: answer the task of its run that has asked", t.id), nil
		case t.Status != api.TaskInputRequired && len(asking) > 0: // a repeated answer must not reach the next question
			return nil, api.Errorf(api.KindConflict, "task %s is %s: to answer one of its open questions now, give that question's name",
				t.id, t.Status), nil
		case t.Status != api.TaskInputRequired:
			return nil, api.Errorf(api.KindConflict, "task %s is %s and waits for no input", t.id, t.Status), nil
		case a.Attempt != 0 && a.Attempt != t.Attempt:
			return nil, errQuestionReplaced(t.id, a.Attempt, t.Attempt), nil
		case a.Customer:
			return w.firstForCustomer()
		case len(asking) > 0:
			step, err = w.j.Step(asking[0])
		}
		return step, nil, err
	}
	switch step, err = w.j.Named(a.Name); {
	case err != nil:
		return nil, nil, err
	case !exists(step) || step.Kind != api.StepQuestion || a.Customer && step.Audience != api.ForCustomer:
		return nil, api.Errorf(api.KindNotFound, "task %s has no question %q", t.id, a.Name), nil
	case step.Status == api.StepCompleted:
		return nil, api.Errorf(api.KindConflict, "question %q of task %s has an answer already", a.Name, t.id), nil
	case !slices.Contains(asking, step.Number) || step.Until != 0 && int64(step.Until) <= w.x.now:
		return nil, api.Errorf(api.KindConflict, "question %q of task %s is not open", a.Name, t.id), nil
	case a.Attempt != 0 && a.Attempt < step.Attempt:
		return nil, errQuestionReplaced(t.id, a.Attempt, step.Attempt), nil
	}
	return step, nil, nil
}

// firstForCustomer returns the oldest open question that a customer may answer.
func (w *wait) firstForCustomer() (step *journal.Step, refusal, err error) {
	for _, number := range w.t.Worked().Asking {
		step, err := w.j.Step(number)
		if err != nil || step != nil && step.Audience == api.ForCustomer {
			return step, nil, err
		}
	}
	return nil, api.Errorf(api.KindDenied, "task %s waits for an answer of the staff: a customer answers only questions with the audience %q",
		w.t.id, api.ForCustomer), nil
}

// chosen returns the response as it is stored. If the question has choices, the response must be
// one of them, perhaps with details.
func chosen(question *journal.Step, response []byte) ([]byte, error) {
	if len(question.Choices) == 0 {
		return response, nil
	}

	var object map[string]json.RawMessage
	if len(question.Details) > 0 && json.Unmarshal(response, &object) == nil && object != nil {
		return response, question.Details.CheckAnswer(object, question.Choices)
	}

	choice := string(response) // forms and the command line send the choice "1" as a number
	_ = json.Unmarshal(response, &choice)
	if slices.Contains(question.Choices, choice) {
		return json.Marshal(choice)
	}
	return nil, api.Errorf(api.KindUnprocessable, "response: %s is none of the choices %q", api.Excerpt(json.RawMessage(response)), question.Choices)
}

// Send implements api.Runs.
func (s tasksAPI) Send(ctx context.Context, id api.TaskID, m api.TaskMessage) (api.Task, error) {
	if err := m.Check(); err != nil {
		return api.Task{}, err
	}
	m.Topic = cmp.Or(m.Topic, api.DefaultTopic)
	return s.change(ctx, id, commands.EncodeJSON(commands.CommandSend, commands.Send{ID: id, TaskMessage: m}))
}

// send stores a message. Only a suspended task receives it at once. Any other task does so with its
// next wait, so a step that it has given up takes no message away.
func (x *tx) send(c commands.Send) (value any, refusal, err error) {
	t, err := x.anyTask(c.ID)
	if t == nil {
		return nil, errNoTask(c.ID), err
	}
	w, work := x.waitOf(t), t.Worked()
	switch repeated, err := w.j.HasMessage(c.IdempotencyKey); {
	case repeated || err != nil:
		return nil, nil, err
	case t.Status.Terminal():
		return nil, x.absent(c.ID), nil
	case t.stopCode() != "":
		return nil, api.Errorf(api.KindConflict, "task %s is being stopped", t.id), nil
	case work.Messages == api.MaxSteps:
		return nil, api.Refuse(api.KindUnprocessable, api.CodeTooManySteps, "task %s has %d messages, which is the maximum", t.id, work.Messages), nil
	}
	if refusal := t.checkSteps(0, work.StepBytes+len(c.Message)); refusal != nil {
		return nil, refusal, nil
	}
	if err := w.j.Send(t.NeedWork(), &c.TaskMessage); err != nil {
		return nil, nil, err
	}
	for _, number := range work.Wait.Receiving {
		step, err := w.j.Step(number)
		received := false
		if step != nil && step.Topic == c.Topic && !step.Status.Ended() {
			received, err = w.receive(step)
		}
		if received || err != nil {
			x.queue(t)
			return nil, nil, err
		}
	}
	x.save(t)
	return nil, nil, nil
}

// receive ends a step with the next message of its topic, if there is one.
func (w *wait) receive(step *journal.Step) (bool, error) {
	message, ok, err := w.j.Receive(w.t.Work, step)
	if !ok || err != nil {
		return false, err
	}
	return true, w.end(step, message, nil)
}
