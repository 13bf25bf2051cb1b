package worker

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// Errors that callers can test for with errors.Is.
var (
	// ErrSuspended says that the task must wait. The function should return it. The task also waits if
	// the function returns anything else, and no further step, child or sleep starts in this run.
	ErrSuspended = errors.New("the task must wait, and its function will run again")
	// ErrCancelled says that the task was cancelled or has passed its deadline. The function may run
	// steps with StepOptions.Undo, and should then return it.
	ErrCancelled = errors.New("the task was cancelled, or has passed its deadline")
	// ErrTimeout matches the [*StepFailed] of a step, a question or a message that has timed out.
	ErrTimeout = errors.New("the step has timed out")
	// ErrNotForMe is for functions to return. It hands a task back that belongs to another kind of
	// agent. The task goes to the next best agent without losing an attempt, and the queue learns.
	ErrNotForMe = errors.New("the task belongs to another kind of agent")
	// ErrNoTask is returned for a context that is not from a worker's function.
	ErrNoTask = errors.New("the context belongs to no task")
	// ErrTooManyAbandoned ends Run if more than 100 abandoned functions still run. Only a restart of
	// the process frees what they hold.
	ErrTooManyAbandoned = errors.New("too many functions ignore the end of their context")
)

// Why a function is interrupted. context.Cause returns these.
var (
	errTimeout  = errors.New("the attempt has taken longer than the task's timeout")
	errShutdown = errors.New("the worker shuts down")
	errEnded    = errors.New("the attempt has ended")
)

// The codes of failures that this package chooses.
const (
	codeError           = "error"
	codePanic           = "panic"
	codeRetry           = "retry"
	codeFailed          = "failed"
	codeRefused         = "refused"
	codeUnknownType     = "unknown_type"
	codeInvalidPayload  = "invalid_payload"
	codeInvalidResult   = "invalid_result"
	codeInvalidQuestion = "invalid_question"
	codeInvalidStep     = "invalid_step"
	codeDuplicateStep   = "duplicate_step"
	codeMisfit          = "misfit"
	codeNestedStep      = "nested_step"
)

// Retry is an error that makes its step or task run again later. With a delay, as after a
// provider's 429, that uses no retry and no attempt. Without one, Retry is like any other error.
type Retry struct {
	Err   error
	Code  string        // for programs that read the task's error; empty: "retry"
	After time.Duration // the shortest delay; the server waits longer if the delays go on
	// AfterHeader is used if After is 0. It is the value of a Retry-After header: seconds or a date.
	AfterHeader string
	WholeQueue  bool // no task of the queue starts during the delay
}

// Error returns the text of e.Err.
func (e *Retry) Error() string { return textOf(e.Err, "the task must be tried again") }

// Unwrap returns e.Err.
func (e *Retry) Unwrap() error { return e.Err }

// delay returns how long the task must wait, or 0 for an ordinary failed attempt.
func (e *Retry) delay() (time.Duration, error) {
	d, header := e.After, strings.TrimSpace(e.AfterHeader)
	switch {
	case d < 0:
		return 0, fmt.Errorf("Retry.After %v is negative", d)
	case d > 0:
	case header != "":
		if seconds, err := strconv.ParseFloat(header, 64); err == nil && seconds >= 0 {
			d = time.Duration(min(seconds*1000, api.MaxBackoffMillis)) * time.Millisecond
		} else if at, err := http.ParseTime(header); err == nil {
			d = time.Until(at)
		} else {
			return 0, fmt.Errorf("Retry-After %.80q is neither seconds nor a date", header)
		}
	case e.WholeQueue:
		return 0, errors.New("Retry.WholeQueue needs a delay")
	default:
		return 0, nil
	}
	return min(max(d, time.Millisecond), api.MaxBackoffMillis*time.Millisecond), nil
}

// Fail is an error that fails its step or task for good, without further tries.
type Fail struct {
	Err  error
	Code string // for programs that read the task's error; empty: "failed"
}

// Error returns the text of e.Err.
func (e *Fail) Error() string { return textOf(e.Err, "the task has failed") }

// Unwrap returns e.Err.
func (e *Fail) Unwrap() error { return e.Err }

func failf(code, format string, args ...any) error {
	return &Fail{Code: code, Err: fmt.Errorf(format, args...)}
}

func textOf(err error, otherwise string) string {
	if err == nil {
		return otherwise
	}
	return err.Error()
}

// ChildFailed is the error of a child that has failed or was cancelled. If the parent returns it,
// the parent fails for good. A redrive of the parent then also retries the child.
type ChildFailed struct {
	Child  Child
	Reason api.TaskError

	elsewhere bool // the child is in another queue than its parent
}

// Error names the child. It quotes the reason only if the child is in its parent's queue, because
// the text becomes the parent's error, and the readers of one queue may have no access to another.
func (e *ChildFailed) Error() string {
	if e.elsewhere {
		return fmt.Sprintf("child %q has failed in another queue", e.Child.Name)
	}
	return fmt.Sprintf("child %q has failed with %s: %s", e.Child.Name, e.Reason.Code, e.Reason.Message)
}

// StepFailed is the stored error of a step that has failed for good. All runs of the function get
// the same one, so they take the same branch. If the function returns it, the task fails for good.
//
// errors.Is finds the errors that the step's own error has matched, by their types and texts.
// errors.As does not, so look into other errors inside the step, and return a [*Fail] with a code.
type StepFailed struct {
	Step    string
	Code    string // of the original error
	Message string

	traceback string
	chain     []string // see describeChain
}

// Error names the step, and has the text of the original error.
func (e *StepFailed) Error() string { return fmt.Sprintf("step %q: %s", e.Step, e.Message) }

// Is reports whether the original error was target, or has wrapped it.
func (e *StepFailed) Is(target error) bool {
	return target == ErrTimeout && e.Code == api.ErrorStepTimeout || slices.Contains(e.chain, describeOne(target))
}

// stepOutcome is an error that a step or a child has stored.
type stepOutcome interface {
	error
	stored()
}

func (*StepFailed) stored()  {}
func (*ChildFailed) stored() {}

// chainMax is how many of the errors that an error wraps are stored with it.
const chainMax = 16

// describeChain returns the JSON that lets StepFailed.Is recognize an error and its wrapped
// errors.
func describeChain(err error) json.RawMessage {
	var chain []string
	_ = protect(func() error { // the methods of an error are user code, too
		for next := []error{err}; len(next) > 0 && len(chain) < chainMax; next = next[1:] {
			switch wrapper := next[0].(type) { //nolint:errorlint // this is what unwraps them
			case nil:
				continue
			case interface{ Unwrap() error }:
				next = append(next, wrapper.Unwrap())
			case interface{ Unwrap() []error }:
				next = append(next, wrapper.Unwrap()...)
			}
			chain = append(chain, describeOne(next[0]))
		}
		return nil
	})
	data, _ := encode(chain) // cannot fail: these are digests
	return data
}

func describeOne(err error) string { return digest(fmt.Sprintf("%T %v", err, err)) }

// stepError says in which step an error has happened.
type stepError struct {
	step string
	err  error
}

func (e *stepError) Error() string { return fmt.Sprintf("step %q: %s", e.step, messageOf(e.err)) }
func (e *stepError) Unwrap() error { return e.err }

// panicError is a recovered panic.
type panicError struct {
	text  string
	stack []byte
}

func (e *panicError) Error() string { return e.text }

// protect calls fn, and turns a panic into an error.
func protect(fn func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = &panicError{"panic: " + panicText(value), debug.Stack()}
		}
	}()
	return fn()
}

// panicText returns the value of a panic if that is an error, a text or a number. Otherwise it
// returns only the type, because a request or its options would show the worker's keys to all who
// may read the task.
func panicText(value any) string {
	if err, ok := value.(error); ok {
		return messageOf(err)
	}

	switch reflect.ValueOf(value).Kind() {
	case reflect.Struct, reflect.Map, reflect.Slice, reflect.Array, reflect.Pointer:
		return fmt.Sprintf("a value of the type %T", value)
	default:
		return fmt.Sprint(value)
	}
}

// messageOf returns err.Error(), even if that panics. Unlike fmt, it calls no Format method, which
// may print the fields of the error.
func messageOf(err error) (message string) {
	defer func() {
		if recover() != nil {
			message = fmt.Sprintf("an error of the type %T cannot be read", err)
		}
	}()
	return err.Error()
}

// stackFrame matches a line with a file and a line number, and the name of a function above it.
var stackFrame = regexp.MustCompile(`(?m)^(?:[\w./*()\[\]%~-]+\n)?[ \t]+\S+\.(?:go|s):\d+`)

// recordedStack returns the stack that some libraries record in an error and print for %+v. It
// leaves out the rest of that text, which may have the error's request with its headers.
func recordedStack(err error) string {
	details := fmt.Sprintf("%+v", err)
	if details == err.Error() {
		return ""
	}
	return strings.Join(stackFrame.FindAllString(details, -1), "\n")
}

// callFor returns the call that reports an error of a function. It lacks the ids.
func callFor(err error) (call api.TaskCall) {
	// The methods of an error are user code, too.
	if broken := protect(func() error { call = interpret(err); return nil }); broken != nil {
		call = interpret(fmt.Errorf("an error of the type %T cannot be read: %w", err, broken))
	}
	return call
}

func interpret(err error) api.TaskCall {
	if errors.Is(err, ErrNotForMe) {
		return api.TaskCall{Kind: api.CallRelease, NotForMe: true}
	}
	call := api.TaskCall{Kind: api.CallFail, Error: api.TaskError{Code: codeError, Message: err.Error()}}
	e := &call.Error
	if step, ok := errors.AsType[*stepError](err); ok {
		e.Step = step.step
	}
	if p, ok := errors.AsType[*panicError](err); ok {
		e.Code, e.Traceback = codePanic, string(p.stack)
	} else {
		e.Traceback = recordedStack(err)
	}
	step, ofStep := errors.AsType[*StepFailed](err)
	if ofStep { // another attempt would get the same error
		e.Code, e.Step, e.Traceback, call.Final = step.Code, step.Step, step.traceback, true
	}
	if fail, ok := errors.AsType[*Fail](err); ok {
		e.Code, call.Final = cmp.Or(fail.Code, codeFailed), true
	} else if ofStep {
		if err == error(step) { //nolint:errorlint // the text of a wrapper must stay
			e.Message = step.Message // e.Step names the step
		}
	} else if errors.Is(err, ErrCancelled) {
		e.Code, call.Final = api.ErrorCancelled, true
	} else if retry, ok := errors.AsType[*Retry](err); ok {
		e.Code = cmp.Or(retry.Code, codeRetry)
		if delay, err := retry.delay(); err != nil {
			e.Message = fmt.Sprintf("%v, so the attempt counts: %s", err, e.Message)
		} else if delay > 0 {
			call.Kind, call.DelayMS, call.WholeQueue = api.CallRelease, millis(delay), retry.WholeQueue
		}
	} else if child, ok := errors.AsType[*ChildFailed](err); ok {
		e.Code, e.Step, call.Final = api.ErrorChildFailed, child.Child.Name, true
	} else if errors.Is(err, reqctx.ErrWaitInFunction) {
		e.Code, call.Final = string(api.CodeOf(reqctx.ErrWaitInFunction)), true
	}
	if api.CheckLabel("code", e.Code) != nil {
		e.Code, e.Message = codeError, fmt.Sprintf("invalid code %.200q: %s", e.Code, e.Message)
	}
	// A Go stack has its useful end first.
	e.Message, e.Traceback = clip(e.Message, api.MaxErrorBytes), clip(e.Traceback, api.MaxTracebackBytes)
	return call
}

// refusal returns the final error for a call that the server has refused, and would refuse again.
func refusal(err error) error {
	return &Fail{Code: cmp.Or(string(api.CodeOf(err)), codeRefused), Err: err}
}

// clip returns the beginning of text as valid UTF-8 of at most bytesMax bytes.
func clip(text string, bytesMax int) string {
	text = strings.ToValidUTF8(text, "\uFFFD")
	return strings.ToValidUTF8(text[:min(len(text), bytesMax)], "")
}

// millis rounds up, so that no wait is shorter than requested.
func millis(d time.Duration) int64 {
	ms := d.Milliseconds()
	if d%time.Millisecond > 0 {
		ms++
	}
	return ms
}
