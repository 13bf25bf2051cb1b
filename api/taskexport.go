package api

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"
)

// Limits of a restore of tasks.
const (
	MaxRestoredTasks = 20_000    // in one request
	MaxAttemptNumber = 1_000_000 // of a restored task
)

// ExportedTask is all that a server needs to continue the task of another server. It lacks the
// task's stream and its routing decisions.
type ExportedTask struct {
	Task       Task     `json:"task"`                 // without a vector if it has a text
	Position   uint64   `json:"position"`             // in the order of submission; ids of one millisecond may have another order
	ParentStep int      `json:"parent_step,omitzero"` // number of the step that has called it; 0: none has
	Children   []TaskID `json:"children,omitempty"`   // called and follow-up tasks, the oldest first
	// Stop is ErrorCancelled or ErrorDeadline, once that has happened. Undone says that the task has
	// stored a step since then.
	Stop   string `json:"stop,omitempty"`
	Undone bool   `json:"undone,omitzero"`

	// Fingerprint tells a repeated submission with the task's idempotency key from another task.
	Fingerprint uint64 `json:"fingerprint,omitzero,string"`

	Steps       []Step        `json:"steps,omitempty"`        // with inputs and results; forgotten ones leave gaps
	Messages    []TaskMessage `json:"messages,omitempty"`     // that no step has received
	MessageKeys []string      `json:"message_keys,omitempty"` // the idempotency keys of all its messages
	ErasedSteps []int         `json:"erased_steps,omitempty"` // numbers of the steps whose children were deleted, with their outcomes
	Logs        Logs          `json:"logs,omitzero"`
}

// RestoredTasks is the result of a restore.
type RestoredTasks struct {
	Restored int `json:"restored"`
	Existing int `json:"existing"` // the server had tasks with their ids, which stay as they are
	Expired  int `json:"expired"`  // restored ones that are only kept while unfinished tasks need them
}

// CheckExportedTasks returns an error unless the tasks can be restored together. The error names
// the field and the value.
func CheckExportedTasks(tasks []ExportedTask) error {
	if err := CheckRange("number of tasks", len(tasks), 1, MaxRestoredTasks); err != nil {
		return err
	}
	seen := map[TaskID]bool{{}: true}
	for i := range tasks {
		id := tasks[i].Task.ID
		if seen[id] {
			return Errorf(KindUnprocessable, "%s.task.task_id: %s is no task id, or a duplicate", TaskPath(i), id)
		}
		seen[id] = true
		if err := tasks[i].check(); err != nil {
			return Errorf(KindOf(err), "%s.%v", TaskPath(i), err)
		}
	}
	return nil
}

func (e *ExportedTask) check() error {
	if err := e.Task.checkExported(); err != nil {
		return Errorf(KindOf(err), "task.%v", err)
	}
	if err := cmp.Or(CheckRange("parent_step", e.ParentStep, 0, MaxSteps), checkChoice("stop", e.Stop, "", ErrorCancelled, ErrorDeadline),
		CheckRange("number of messages", len(e.Messages), 0, MaxSteps),
		CheckRange("number of message_keys", len(e.MessageKeys), 0, MaxSteps), CheckRange("number of erased_steps", len(e.ErasedSteps), 0, MaxSteps)); err != nil {
		return err
	}
	last, names := 0, map[string]bool{}
	for i := range e.Steps {
		s := &e.Steps[i]
		err := cmp.Or(CheckRange("number", s.Number, last+1, e.Task.Steps), s.checkExported())
		if err == nil && names[s.Name] {
			err = Errorf(KindUnprocessable, "name: %q appears twice", s.Name)
		}
		if err != nil {
			return Errorf(KindOf(err), "steps[%d].%v", i, err)
		}
		last, names[s.Name] = s.Number, true
	}
	for i := range e.Messages {
		if err := e.Messages[i].Check(); err != nil {
			return Errorf(KindOf(err), "messages[%d].%v", i, err)
		}
	}
	for _, key := range e.MessageKeys {
		if err := CheckText("message_keys", key, MaxTaskKeyBytes); err != nil {
			return err
		}
	}
	for i, line := range e.Logs.Lines {
		output := Output{Log: line.Log, Level: line.Level, Step: line.Step}
		if err := cmp.Or(output.Check(), checkAttempt(line.Attempt), checkTime("time", line.Time)); err != nil {
			return Errorf(KindOf(err), "logs.logs[%d].%v", i, err)
		}
	}
	return nil
}

func (t *Task) checkExported() error {
	switch {
	case t.Status < TaskScheduled || t.Status > TaskCancelled:
		return Errorf(KindUnprocessable, "status: is missing")
	case t.Status == TaskFailed && t.Error == nil:
		return Errorf(KindUnprocessable, "error: is needed for a failed task")
	case (t.ParentID == TaskID{}) != (t.RunID == TaskID{}):
		return Errorf(KindUnprocessable, "parent_id: and run_id must be given together")
	case t.ParentID == t.ID || t.RunID == t.ID || slices.Contains(t.DependsOn, t.ID):
		return Errorf(KindUnprocessable, "task_id: task %s is its own parent or dependency", t.ID)
	}
	submitted := t.NewTask
	submitted.RunAt = 0 // it may be the end of a backoff, which can come after the deadline
	err := cmp.Or(submitted.Check(), CheckName("queue", t.Queue), CheckText("agent_id", t.Agent, MaxNameBytes),
		checkDelegators(t.Delegators),
		CheckText("function", t.Function, MaxNameBytes), CheckText("version", t.Version, MaxNameBytes),
		checkTime("created_at", t.CreatedAt), checkTime("updated_at", t.UpdatedAt), checkOptionalTime("run_at", t.RunAt),
		checkAttempt(t.Attempt), checkFailure(t.Error),
		CheckRange("steps", t.Steps, 0, MaxSteps), CheckRange("steps_epoch", t.StepsEpoch, 0, MaxAttemptNumber*MaxAttempts),
		CheckRange("number of attempts", len(t.Attempts), 0, MaxAttemptsShown),
		checkValue("payload", t.Payload, MaxTaskBytes), checkValue("metadata", t.Metadata, MaxMetadataBytes),
		checkValue("progress", t.Progress, MaxMetadataBytes), checkValue("result", t.Result, MaxResultBytes),
		checkValue("input_request", t.InputRequest, MaxMetadataBytes), checkValue("input_response", t.InputResponse, MaxTaskBytes))
	for i := 0; i < len(t.Attempts) && err == nil; i++ {
		a := &t.Attempts[i]
		err = cmp.Or(CheckRange("attempts.attempt", a.Number, 1, t.Attempt), CheckText("attempts.agent_id", a.AgentID, MaxNameBytes),
			CheckLabel("attempts.outcome", string(a.Outcome)), checkTime("attempts.started_at", a.StartedAt),
			checkOptionalTime("attempts.ended_at", a.EndedAt), checkFailure(a.Error))
	}
	return err
}

func (s *Step) checkExported() error {
	return cmp.Or(CheckLabel("name", s.Name),
		checkChoice("kind", s.Kind, StepFunction, StepSleep, StepTask, StepQuestion, StepMessage, StepRace),
		checkChoice("status", s.Status, StepRunning, StepWaiting, StepCompleted, StepFailed, StepCancelled),
		checkAttempt(s.Attempt), checkFailure(s.Error), checkTime("started_at", s.StartedAt),
		checkOptionalTime("ended_at", s.EndedAt), checkOptionalTime("until", s.Until),
		CheckRange("failures", s.Failures, 0, MaxAttemptNumber), CheckRange("handled_by", s.HandledBy, 0, MaxSteps),
		checkValue("input", s.Input, MaxStepInputBytes), checkValue("question", s.Question, MaxTaskBytes),
		checkValue("result", s.Result, MaxResultBytes), CheckText("type", s.Type, MaxStepTypeBytes),
		CheckText("queue", s.Queue, MaxNameBytes), CheckText("topic", s.Topic, MaxNameBytes), checkAudience(s.Audience),
		CheckText("answered_by", s.AnsweredBy, MaxSenderBytes), CheckText("claimed_by", s.ClaimedBy, MaxSenderBytes),
		CheckText("within", s.Within, MaxNameBytes), s.Details.check(s.Choices),
		s.StepPlace.check(), CheckText("version", s.Version, MaxNameBytes), CheckRange("order", s.Order, 0, math.MaxInt64),
		CheckText("fairness_key", s.FairnessKey, MaxNameBytes), checkLabels("choices", s.Choices, MaxChoices), checkLabels("race", s.Race, MaxRaceSteps))
}

func checkDelegators(delegators []Delegator) error {
	if err := CheckRange("number of delegators", len(delegators), 0, MaxDelegators); err != nil {
		return err
	}

	for _, by := range delegators {
		err := cmp.Or(CheckText("delegators.queue", by.Queue, MaxNameBytes), CheckText("delegators.function", by.Function, MaxNameBytes))
		if err != nil {
			return err
		}
	}
	return nil
}

func checkAttempt(number int) error { return CheckRange("attempt", number, 0, MaxAttemptNumber) }

// checkFailure checks a stored error, which may be nil. The server's own messages may exceed
// the limit for agents.
func checkFailure(e *TaskError) error {
	if e == nil {
		return nil
	}
	return cmp.Or(CheckLabel("error.code", e.Code), checkSize("error", fmt.Append(nil, *e), 2*(MaxErrorBytes+MaxTracebackBytes)))
}

func checkTime(field string, t Timestamp) error {
	if t == 0 {
		return Errorf(KindUnprocessable, "%s: is missing", field)
	}
	return checkOptionalTime(field, t)
}

func checkOptionalTime(field string, t Timestamp) error {
	return CheckRange(field, int64(t), 0, int64(MaxTimestamp))
}

// checkValue checks JSON that may be absent.
func checkValue(field string, value []byte, bytesMax int) error {
	if len(value) > 0 && len(value) <= bytesMax && !json.Valid(value) {
		return Errorf(KindInvalid, "%s: is not valid JSON", field)
	}
	return checkSize(field, value, bytesMax)
}
