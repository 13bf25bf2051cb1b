package worker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
)

// askPrefix begins the names of questions that the function has not named.
const askPrefix = "ask "

// open returns a step that is no function. It stores the step unless an earlier run has done so.
func (t *task) open(ctx context.Context, n api.NewStep, bytes int) (*api.Step, error) {
	step, err := t.begin(ctx, n.Name, n.Kind(), false)
	if err != nil {
		return nil, err
	}
	if step.Number != 0 {
		t.mu.Lock()
		defer t.mu.Unlock()
		if step.Type != n.Type {
			return nil, t.park(n.Name, "the step %q has asked another question before", n.Name)
		}
		return step, nil
	}
	defer t.idle()
	n.Handles = t.unhandled()
	stored, err := t.storeStep(n, bytes)
	step.TaskID = stored.child
	return step, err
}

// await returns the outcome of a step that is no function, or makes the task wait for it.
func await[T any](ctx context.Context, n api.NewStep) (value T, err error) {
	t, err := outsideSteps(ctx)
	if err != nil {
		return value, err
	}
	for name, number := n.Name, 2; ; number++ {
		step, err := t.open(ctx, n, len(n.Question))
		if err != nil {
			return value, err
		}
		if n.Name = laterName(name, number); !passesOver[T](t, step, n.Name) {
			return outcomeOf[T](ctx, t, step)
		}
	}
}

// passesOver reports whether a message or an answer is refused, so that the step again waits anew.
// Once a later step has begun, earlier code has accepted it. Then it is the code that does not fit,
// and storedOutcome parks the task.
func passesOver[T any](t *task, step *api.Step, again string) bool {
	switch {
	case step.Kind != api.StepMessage && step.Kind != api.StepQuestion || step.Status != api.StepCompleted:
		return false
	case t.known.byName[again] != nil:
		return true
	case t.known.newest.Attempt > step.Attempt && t.known.newest.StartedAt >= step.EndedAt:
		return false
	}
	_, err := decode[T](step.Result)
	if err != nil {
		text := fmt.Sprintf("the step %q got a value of another type, so the task waits for the next one: %.1000v", step.Name, err)
		t.outbox.addLog(api.Output{Level: "warning", Log: text})
	}
	return err != nil
}

// laterName returns the name under which a wait is repeated after a value of another type.
func laterName(name string, number int) string {
	if later := fmt.Sprint(name, " again ", number); len(later) <= api.MaxNameBytes {
		return later
	}
	return fmt.Sprint(digest(name), " again ", number)
}

func outcomeOf[T any](ctx context.Context, t *task, step *api.Step) (value T, err error) {
	switch {
	case step.Status.Ended():
		return storedOutcome[T](t, step)
	case t.info.Undoing:
		return value, t.stopLastRun()
	}
	return value, t.suspend(ctx, step.Name)
}

// Sleep returns nil if d has passed since the first run that reached this step. Otherwise it
// returns [ErrSuspended].
func Sleep(ctx context.Context, name string, d time.Duration) error {
	_, err := await[any](ctx, api.NewStep{Name: name, SleepMS: max(millis(d), 1)})
	return err
}

// AskOptions configure a question.
type AskOptions struct {
	// Name identifies the question. If a later run asks something else under this name, the task is
	// parked. Empty: the question identifies itself, and people are asked again if it changes.
	Name     string
	Choices  []string      // the only answers; empty: any JSON
	Audience api.Audience  // empty: as the queue says
	Timeout  time.Duration // after which Ask returns an error that is [ErrTimeout]; 0: never
}

// Ask returns the answer to a question for the people who follow the task. Until GiveInput has
// brought the answer, it returns [ErrSuspended]. The question is any JSON up to 1 MiB. Compute it
// from the payload and the results of steps. After an answer that is no T, it asks again. Ask takes
// at most one AskOptions.
func Ask[T any](ctx context.Context, question any, options ...AskOptions) (answer T, err error) {
	t, err := outsideSteps(ctx)
	o, optionsErr := only(options)
	n, questionErr := newQuestion(question, o.Choices)
	if err := cmp.Or(err, optionsErr, questionErr); err != nil {
		return answer, err
	}
	n.Name, n.Audience, n.TimeoutMS = o.Name, o.Audience, millis(o.Timeout)
	if n.Name == "" {
		n.Name = t.nameQuestion(n.Type)
	}
	return await[T](ctx, n)
}

func newQuestion(question any, choices []string) (n api.NewStep, err error) {
	n.Choices = choices
	if n.Question, err = encodeAtMost("question", question, api.MaxTaskBytes); err != nil {
		return n, &Fail{Code: codeInvalidQuestion, Err: err}
	}
	decoder := json.NewDecoder(bytes.NewReader(n.Question))
	decoder.UseNumber()
	var plain any
	_ = decoder.Decode(&plain) // cannot fail: it was just encoded
	sorted, err := encode(plain)
	n.Type = digest(string(sorted))
	return n, err
}

// nameQuestion returns the name for the next question with a digest.
func (t *task) nameQuestion(digest string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	name := askPrefix + digest
	if t.asked[digest]++; t.asked[digest] > 1 {
		name = fmt.Sprint(name, " ", t.asked[digest])
	}
	t.askedAnew = t.askedAnew || t.known.byName[name] == nil
	return name
}

// Receive returns the next message that Send has given the task for a topic. Until there is one, it
// returns [ErrSuspended]. An empty topic is api.DefaultTopic. After the timeout, it returns an
// error that is [ErrTimeout]; 0: never. It logs and skips a message that is no T.
func Receive[T any](ctx context.Context, name, topic string, timeout time.Duration) (T, error) {
	return await[T](ctx, api.NewStep{Name: name, Topic: cmp.Or(topic, api.DefaultTopic), TimeoutMS: millis(timeout)})
}

// Wait is one of the things for which [First] waits. Set Key, and one of the kinds.
type Wait struct {
	Key string // tells the waits of one call apart

	Question any // for an answer, as in [Ask]
	Choices  []string
	Audience api.Audience
	Topic    string        // for a message, as in [Receive]
	Sleep    time.Duration // for a time
	Child    Child         // for the end of a child
}

// First waits for the first of several things. It returns the key of that one, and its answer,
// message or result. Later runs get the same one. The other questions close, and the other topics
// keep their messages. The other children go on.
func First[T any](ctx context.Context, name string, waits ...Wait) (key string, value T, err error) {
	t, err := outsideSteps(ctx)
	if err != nil {
		return "", value, err
	}
	if len(waits) == 0 {
		return "", value, failf(codeInvalidStep, "the step %q waits for nothing", name)
	}
	for race, number := name, 2; ; number++ {
		w, step, err := t.race(ctx, race, waits)
		if err != nil {
			return "", value, err
		}
		if w.Child.Name != "" {
			results, err := Gather[T](ctx, w.Child)
			if err != nil {
				return w.Key, value, err
			}
			return w.Key, results[0], nil
		}
		if race = laterName(name, number); !passesOver[T](t, step, race) {
			value, err = outcomeOf[T](ctx, t, step)
			return w.Key, value, err
		}
	}
}

// race returns the wait that has ended first, and its step.
func (t *task) race(ctx context.Context, name string, waits []Wait) (_ *Wait, _ *api.Step, err error) {
	race := api.NewStep{Name: name}
	members := make([]*api.Step, len(waits))
	for i := range waits {
		if members[i], err = t.openMember(ctx, name, &waits[i]); err != nil {
			return nil, nil, err
		}
		race.Race = append(race.Race, members[i].Name)
	}
	winner, err := await[string](ctx, race)
	if err != nil {
		return nil, nil, err
	}
	if i := slices.Index(race.Race, winner); i >= 0 {
		return &waits[i], members[i], nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return nil, nil, t.park(name, "the step %q no longer waits for %q, which came first", name, winner)
}

func (t *task) openMember(ctx context.Context, race string, w *Wait) (*api.Step, error) {
	if w.Child.Name != "" {
		return &api.Step{Name: w.Child.Name}, nil
	}
	var n api.NewStep
	if w.Question != nil {
		question, err := newQuestion(w.Question, w.Choices)
		if err != nil {
			return nil, &Fail{Code: codeInvalidStep, Err: err}
		}
		n = question
		n.Audience = w.Audience
	}

	n.Name = race + "/" + w.Key
	n.Topic = w.Topic
	n.SleepMS = millis(w.Sleep)
	if n.Kind() == api.StepFunction { // a time that is over already
		n.SleepMS = 1
	}
	if err := n.Check(); err != nil {
		return nil, &Fail{Code: codeInvalidStep, Err: err}
	}
	return t.open(ctx, n, len(n.Question))
}

// Child is a task that [Spawn] has submitted.
type Child struct {
	Name string // of its step
	ID   api.TaskID
}

// Spawn submits a child task for a function, unless an earlier run has done so under this name. It
// does not wait for the child; [Gather] does. o may be nil. It has further fields of the task, such
// as OtherQueue for another queue than the parent's, or a Text instead of the function's name. By
// default, the child has the fairness key, the priority, the deadline and the trace of its parent.
func Spawn(ctx context.Context, name, function string, payload any, o *api.NewTask) (Child, error) {
	t, err := outsideSteps(ctx)
	child, size, childErr := newChild(function, payload, o)
	if err := cmp.Or(err, childErr); err != nil {
		return Child{}, err
	}
	step, err := t.open(ctx, api.NewStep{Name: name, Task: &child}, size)
	if err != nil {
		return Child{}, err
	}
	return Child{name, step.TaskID}, nil
}

// newChild returns the task for the arguments of Spawn or Submit, and its size as JSON.
func newChild(function string, payload any, o *api.NewTask) (child api.NewTask, size int, err error) {
	if o != nil {
		child = *o
	}
	if child.Type != "" || child.Payload != nil {
		return child, 0, failf(codeInvalidPayload, "the type and the payload of a task are arguments, not options")
	}
	child.Type = function
	if child.Payload, err = encodeAtMost("payload", payload, api.MaxTaskBytes); err != nil {
		return child, 0, &Fail{Code: codeInvalidPayload, Err: err}
	}
	whole, err := encode(child)
	if err != nil {
		return child, 0, &Fail{Code: codeInvalidPayload, Err: err}
	}
	return child, len(whole), nil
}

// Gather returns the results of children in their order. Until all of them have ended, it returns
// [ErrSuspended]. If some have failed, the error joins a [*ChildFailed] for each of them, and the
// results of the others are valid.
func Gather[T any](ctx context.Context, children ...Child) ([]T, error) {
	t, err := outsideSteps(ctx)
	if err != nil {
		return nil, err
	}
	var open []string
	var failed []*api.Step
	for _, child := range children {
		if step := t.known.byName[child.Name]; step == nil || !step.Status.Ended() {
			open = append(open, child.Name)
		} else if step.Status != api.StepCompleted {
			failed = append(failed, step)
		}
	}
	if len(open) > 0 { // also in a last run, so that children have stopped before their work is undone
		return nil, t.suspend(ctx, open...)
	}
	slices.SortFunc(failed, compareErrors)
	for _, step := range failed {
		t.awaitEarlierErrors(step)
	}
	results, errs := make([]T, len(children)), make([]error, len(children))
	for i, child := range children {
		switch step := t.known.byName[child.Name]; {
		case step.Status == api.StepCompleted:
			results[i], errs[i] = storedOutcome[T](t, step)
		case t.info.Undoing && step.HandledBy == 0:
			return nil, t.stopLastRun()
		default:
			t.saw(step)
			errs[i] = &ChildFailed{child, *cmp.Or(step.Error, &api.TaskError{Code: codeFailed}), step.Queue != t.info.Queue}
		}
	}
	return results, errors.Join(errs...)
}

// Call is [Spawn] and [Gather] for one child. To run children side by side, spawn them first.
func Call[T any](ctx context.Context, name, function string, payload any, o *api.NewTask) (result T, err error) {
	child, err := Spawn(ctx, name, function, payload, o)
	if err != nil {
		return result, err
	}
	results, err := Gather[T](ctx, child)
	if err != nil {
		return result, err
	}
	return results[0], nil
}
