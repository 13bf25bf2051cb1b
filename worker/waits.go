package worker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
)

// askPrefix begins the names of questions that the function has not named.
const askPrefix = "ask "

// open returns a step that is no function. It stores the step unless an earlier run has done so.
func (op *operation) open(ctx context.Context, n api.NewStep, c *claim, bytes int) (*api.Step, error) {
	t := op.t
	step, err := op.begin(ctx, c)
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
	stored, err := op.storeStep(n, c, bytes)
	step.TaskID = stored.child
	return step, err
}

// openWait is open for a step that is no child.
func (op *operation) openWait(ctx context.Context, n api.NewStep) (*api.Step, error) {
	return op.open(ctx, n, &claim{name: n.Name, kind: n.Kind()}, len(n.Question))
}

// await returns the outcome of a step that is no function, or makes the task wait for it.
func await[T any](ctx context.Context, n api.NewStep) (value T, err error) {
	t, err := outsideSteps(ctx)
	if err != nil {
		return value, err
	}
	for name, number := n.Name, 2; ; number++ {
		again := laterName(name, number)
		value, refused, err := awaitOnce[T](ctx, t, n, again)
		if !refused {
			return value, err
		}
		n.Name = again
	}
}

// awaitOnce is await for one message or answer. It may refuse one of another type.
func awaitOnce[T any](ctx context.Context, t *task, n api.NewStep, again string) (value T, refused bool, err error) {
	op := t.enter(n.Name)
	defer op.leave()
	step, err := op.openWait(ctx, n)
	if err != nil {
		return value, false, err
	}
	if passesOver[T](t, step, again) {
		return value, true, nil
	}
	value, err = outcomeOf[T](ctx, op, step)
	return value, false, err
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

// outcomeOf returns the outcome of a step when it has its turn, or makes the task wait for the
// step.
func outcomeOf[T any](ctx context.Context, op *operation, step *api.Step) (value T, err error) {
	switch {
	case step.Status.Ended():
		if err := op.awaitStored(ctx, step); err != nil {
			return value, err
		}
		return storedOutcome[T](op.t, step)
	case op.t.info.Undoing:
		return value, op.t.stopLastRun()
	}
	return value, op.suspend(ctx, step.Name)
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
		again := laterName(name, number)
		key, value, refused, err := firstOnce[T](ctx, t, race, again, waits)
		if !refused {
			return key, value, err
		}
		race = again
	}
}

// firstOnce is First for one race. It may refuse a message or an answer of another type.
func firstOnce[T any](ctx context.Context, t *task, name, again string, waits []Wait) (key string, value T, refused bool, err error) {
	op := t.enter(name)
	defer op.leave()
	w, step, err := op.race(ctx, waits)
	if err != nil {
		return "", value, false, err
	}

	switch {
	case w.Child.Name != "":
		value, err = single(gather[T](ctx, op, w.Child))
	case passesOver[T](t, step, again):
		refused = true
	default:
		value, err = outcomeOf[T](ctx, op, step)
	}
	return w.Key, value, refused, err
}

// race returns the wait that has ended first, and its step.
func (op *operation) race(ctx context.Context, waits []Wait) (_ *Wait, _ *api.Step, err error) {
	t, name := op.t, op.name
	race := api.NewStep{Name: name}
	members := make([]*api.Step, len(waits))
	for i := range waits {
		if members[i], err = op.openMember(ctx, &waits[i]); err != nil {
			return nil, nil, err
		}
		race.Race = append(race.Race, members[i].Name)
	}
	step, err := op.openWait(ctx, race)
	if err != nil {
		return nil, nil, err
	}
	winner, err := outcomeOf[string](ctx, op, step)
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

func (op *operation) openMember(ctx context.Context, w *Wait) (*api.Step, error) {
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

	n.Name = op.name + "/" + w.Key
	n.Topic = w.Topic
	n.SleepMS = millis(w.Sleep)
	if n.Kind() == api.StepFunction { // a time that is over already
		n.SleepMS = 1
	}
	if err := n.Check(); err != nil {
		return nil, &Fail{Code: codeInvalidStep, Err: err}
	}
	return op.openWait(ctx, n)
}
