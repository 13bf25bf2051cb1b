package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"
)

// Limits of a manual clock.
const (
	DefaultSettleMillis = 60_000    // how long a client waits for the workers, in real time
	MaxSettleMillis     = 3_600_000 // and how long it may ask to
)

// ManualClock is the clock of a database for tests. It stands still until a caller advances it.
type ManualClock interface {
	// Now returns the time of the database.
	Now() time.Time
	// Advance moves the clock forward, and returns the new time. It stops at each moment at which
	// something is due, and waits there until nothing more happens. So it does at the beginning and at
	// the end, and a duration of 0 only waits. If ctx passes its deadline first, the error has
	// CodeNotSettled and says what still happens.
	Advance(ctx context.Context, d time.Duration) (time.Time, error)
	// ContinueCrashTest makes the next run of a test, or returns its report if no run is left.
	ContinueCrashTest(ctx context.Context, t CrashTest) (CrashTestProgress, error)
}

// CrashTest describes a task that runs once without a crash, and then with a crash after each of
// its steps in turn. The caller keeps the state of the test, because only it can see the effects.
type CrashTest struct {
	Queue string  `json:"queue"`
	Task  NewTask `json:"task"`
	// Answers has the answers to the questions of the task and its children, by their names. Other
	// questions time out.
	Answers map[string]json.RawMessage `json:"answers,omitempty"`
	// Messages has the messages that the task gets when it begins, by their topics.
	Messages map[string][]json.RawMessage `json:"messages,omitempty"`
	MayFail  bool                         `json:"may_fail,omitzero"` // it is no problem if the run fails without a crash
	Runs     []CrashRun                   `json:"runs,omitempty"`    // so far, each with its effects
}

// Check returns an error unless the test is valid. The error names the field and the value.
func (t *CrashTest) Check() error {
	if err := CheckName("queue", t.Queue); err != nil {
		return err
	}
	if t.Task.IdempotencyKey != "" {
		return Errorf(KindUnprocessable, "task.idempotency_key: a crash test submits its task many times, so it cannot have one")
	}
	if err := t.Task.Check(); err != nil {
		return Errorf(KindOf(err), "task.%v", err)
	}

	var errs []error
	for name, answer := range t.Answers {
		errs = append(errs, checkJSON(fmt.Sprintf("answers[%.200q]", name), answer))
	}
	for topic, messages := range t.Messages {
		for _, message := range messages {
			errs = append(errs, (&TaskMessage{Topic: topic, Message: message}).Check())
		}
	}
	return cmp.Or(errs...)
}

// CrashRun is one run of a CrashTest.
type CrashRun struct {
	TaskID TaskID `json:"task_id"`
	// Crash describes the moment of the crash; empty: there was none.
	Crash string `json:"crash,omitempty"`
	// Points are the moments at which a crash is possible. A run without a crash lists all that it has
	// passed. Any other run lists the points that its crash has covered.
	Points []string `json:"points,omitempty"`

	Status TaskStatus      `json:"status"` // of the whole run
	Result json.RawMessage `json:"result,omitempty"`
	Error  *TaskError      `json:"error,omitempty"`
	// Problems need no comparison with another run.
	Problems []CrashProblem `json:"problems,omitempty"`
	// Effects are the calls that the run has made to the world outside. The caller sets them.
	Effects []string `json:"effects,omitempty"`
}

// CrashTestProgress has exactly one of its fields.
type CrashTestProgress struct {
	Run    *CrashRun    `json:"run,omitempty"` // add its effects, append it to CrashTest.Runs, and continue
	Report *CrashReport `json:"report,omitempty"`
}

// CrashReport is the outcome of a CrashTest.
type CrashReport struct {
	Crashes  []string        `json:"crashes"`          // the moments at which runs have crashed
	Result   json.RawMessage `json:"result,omitempty"` // of the run without a crash
	Problems []CrashProblem  `json:"problems"`
}

// CrashProblem is a fault that a CrashTest has found.
type CrashProblem struct {
	Kind    CrashProblemKind `json:"kind"`
	Message string           `json:"message"`
}

// CrashProblemKind classifies a CrashProblem.
type CrashProblemKind string

// The kinds of problems.
const (
	CrashEffectRepeats CrashProblemKind = "effect_repeats"
	CrashEffectMissing CrashProblemKind = "effect_missing"
	CrashResultDiffers CrashProblemKind = "result_differs"
	CrashParked        CrashProblemKind = "parked"
	CrashStuck         CrashProblemKind = "stuck"  // the run waits for something that does not come
	CrashFailed        CrashProblemKind = "failed" // without a crash
)
