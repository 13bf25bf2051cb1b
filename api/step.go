package api

import (
	"encoding/json"
	"fmt"
	"unicode/utf8"
)

// Limits of the steps and the output of a task.
const (
	MaxSteps        = 10_000    // of one task
	MaxStepsBytes   = 256 << 20 // of the results of all steps of a task, without those of its children
	MaxChunkBytes   = 64 << 10
	MaxLogLineBytes = 4 << 10

	// A task keeps only the newest chunks of its stream, and the newest lines of its log.
	MaxStreamBytes  = 8 << 20
	MaxStreamChunks = 100_000
	MaxLogBytes     = 256 << 10

	// MaxDelayedMillis is how long a task without a deadline may be delayed again and again without
	// storing a step. Each further delay is a failed attempt.
	MaxDelayedMillis = 24 * 60 * 60 * 1000
	// MaxRunTasks is how many tasks a Run lists.
	MaxRunTasks = 10_000
)

// StepKind says what a step does.
type StepKind string

// The kinds of steps.
const (
	StepFunction StepKind = "function" // the agent has computed a result
	StepSleep    StepKind = "sleep"
	StepTask     StepKind = "task"     // a child task
	StepQuestion StepKind = "question" // its result is the answer
)

// StepStatus is the state of a step.
type StepStatus string

// The statuses of steps.
const (
	StepWaiting   StepStatus = "waiting"
	StepCompleted StepStatus = "completed"
	StepFailed    StepStatus = "failed"
)

// NewStep is a step that an agent stores with a heartbeat. At most one of Result, Error, SleepMS
// and Task is set. With none of them, the step is a function that has returned null.
//
// If the task has a step with this name, that step stays as it is, unless it is a failed function.
type NewStep struct {
	Name       string          `json:"name"`
	Result     json.RawMessage `json:"result,omitempty"`
	Error      *TaskError      `json:"error,omitempty"`
	DurationMS int64           `json:"duration_ms,omitzero"` // how long the function ran
	SleepMS    int64           `json:"sleep_ms,omitzero"`
	Task       *NewTask        `json:"task,omitempty"` // a child to submit, by default to the same queue
}

// Kind returns the kind of the step.
func (s *NewStep) Kind() StepKind {
	switch {
	case s.Task != nil:
		return StepTask
	case s.SleepMS != 0:
		return StepSleep
	}
	return StepFunction
}

// Check returns an error unless the step is valid. The error names the field and the value.
func (s *NewStep) Check() error {
	if err := CheckLabel("name", s.Name); err != nil {
		return err
	}
	given := 0
	for _, set := range [...]bool{len(s.Result) > 0, s.Error != nil, s.SleepMS != 0, s.Task != nil} {
		if set {
			given++
		}
	}
	switch {
	case given > 1:
		return Errorf(KindUnprocessable, "name: step %q has more than one of result, error, sleep_ms and task", s.Name)
	case len(s.Result) > MaxResultBytes:
		return Errorf(KindTooLarge, "result: %d bytes, at most %d are accepted", len(s.Result), MaxResultBytes)
	case s.SleepMS < 0 || s.SleepMS > MaxDelayMillis:
		return Errorf(KindUnprocessable, "sleep_ms: value %d invalid, must be from 1 to %d", s.SleepMS, int64(MaxDelayMillis))
	case s.DurationMS < 0 || s.DurationMS > MaxDelayMillis:
		return Errorf(KindUnprocessable, "duration_ms: value %d invalid, must be from 0 to %d", s.DurationMS, int64(MaxDelayMillis))
	case s.Error != nil:
		return s.Error.check()
	case s.Task != nil:
		return s.checkChild()
	}
	return nil
}

func (s *NewStep) checkChild() error {
	t := s.Task
	if t.IdempotencyKey != "" || t.Ref != "" || len(t.DependsOn)+len(t.DependsOnRefs) > 0 {
		return Errorf(KindUnprocessable,
			"task: a child has no idempotency_key, ref or depends_on; its step identifies it, and its parent orders it")
	}
	if err := t.Check(); err != nil {
		return Errorf(KindOf(err), "task.%v", err)
	}
	return nil
}

// Step is a stored step of a task.
type Step struct {
	Number      int             `json:"number"` // 1 for the step that was stored first
	Name        string          `json:"name"`
	Kind        StepKind        `json:"kind"`
	Status      StepStatus      `json:"status"`
	Attempt     int             `json:"attempt"` // that has stored the step
	StartedAt   Timestamp       `json:"started_at"`
	EndedAt     Timestamp       `json:"ended_at,omitzero"`
	Result      json.RawMessage `json:"result,omitempty"`
	ResultBytes int             `json:"result_bytes,omitzero"`
	Error       *TaskError      `json:"error,omitempty"`
	// Handled says that the function has caught the step's Error and gone on. Workers raise the error
	// again instead of repeating the step, so that the function takes the same branch.
	Handled  bool            `json:"handled,omitzero"`
	TaskID   TaskID          `json:"task_id,omitzero"`   // StepTask
	Queue    string          `json:"queue,omitempty"`    // StepTask: of the child
	Until    Timestamp       `json:"until,omitzero"`     // StepSleep
	Question json.RawMessage `json:"question,omitempty"` // StepQuestion
}

// StepList selects a page of steps.
type StepList struct {
	After          int // number of the last step of the previous page; 0: the first page
	WithoutResults bool
}

// Output is a chunk of a task's stream, or a line of its log. It has either Chunk or Log.
type Output struct {
	Chunk json.RawMessage `json:"chunk,omitempty"`
	Log   string          `json:"log,omitempty"`
	Level string          `json:"level,omitempty"` // of Log: debug, info, warning or error; empty: info
	Step  string          `json:"step,omitempty"`  // whose function has written it; empty: none
}

// Check returns an error unless the output is valid. The error names the field and the value.
func (o *Output) Check() error {
	switch {
	case len(o.Chunk) > 0 && o.Log+o.Level != "":
		return Errorf(KindUnprocessable, "chunk: cannot be given together with log or level")
	case len(o.Chunk) > MaxChunkBytes:
		return Errorf(KindTooLarge, "chunk: %d bytes, at most %d are accepted", len(o.Chunk), MaxChunkBytes)
	case len(o.Log) > MaxLogLineBytes:
		return Errorf(KindTooLarge, "log: %d bytes, at most %d are accepted", len(o.Log), MaxLogLineBytes)
	case !utf8.ValidString(o.Log):
		return Errorf(KindUnprocessable, "log: is not valid UTF-8")
	}
	if err := checkChoice("level", o.Level, "", "debug", "info", "warning", "error"); err != nil {
		return err
	}
	return CheckText("step", o.Step, MaxNameBytes)
}

// checkEach checks a list of at most MaxTaskBatch items.
func checkEach[T any, P interface {
	*T
	Check() error
}](field string, items []T) error {
	if len(items) > MaxTaskBatch {
		return Errorf(KindUnprocessable, "%s: %d of them, at most %d are accepted", field, len(items), MaxTaskBatch)
	}
	for i := range items {
		if err := P(&items[i]).Check(); err != nil {
			return Errorf(KindOf(err), "%s[%d].%v", field, i, err)
		}
	}
	return nil
}

// checkReport checks what a heartbeat stores.
func (c *TaskCall) checkReport() error {
	if err := checkEach("steps", c.Steps); err != nil {
		return err
	}
	names := make(map[string]bool, len(c.Steps))
	for i := range c.Steps {
		if names[c.Steps[i].Name] {
			return Errorf(KindUnprocessable, "steps[%d].name: %q appears twice", i, c.Steps[i].Name)
		}
		names[c.Steps[i].Name] = true
	}
	if c.OutputOffset < 0 {
		return Errorf(KindUnprocessable, "output_offset: %d is negative", c.OutputOffset)
	}
	return checkEach("output", c.Output)
}

// checkWait checks what a released task waits for.
func (c *TaskCall) checkWait() error {
	switch delayed := c.DelayMS != 0; {
	case delayed && len(c.WaitFor) > 0 || c.NotForMe && (delayed || len(c.WaitFor) > 0):
		return Errorf(KindUnprocessable, "wait_for: only one of wait_for, delay_ms and not_for_me can be given")
	case !delayed && (c.WholeQueue || c.Error != TaskError{}):
		return Errorf(KindUnprocessable, "delay_ms: is needed for whole_queue and error")
	case c.Error != TaskError{}:
		if err := c.Error.check(); err != nil {
			return err
		}
	}
	if err := checkLabels("wait_for", c.WaitFor, MaxSteps); err != nil {
		return err
	}
	return checkMillis("delay_ms", c.DelayMS)
}

// StreamEventType is the type of a StreamEvent.
type StreamEventType string

// The types of the events of a stream.
const (
	StreamChunk StreamEventType = "chunk"
	// StreamAttempt says that the output of a step begins again, or without a step, the output
	// outside of steps. Readers drop the earlier chunks that have the same Step.
	StreamAttempt StreamEventType = "attempt"
	// StreamTruncated comes first if the oldest chunks are no longer kept.
	StreamTruncated StreamEventType = "truncated"
	// StreamEnd comes last, when the task has ended.
	StreamEnd StreamEventType = "end"
)

// StreamEvent is an event of a task's stream.
type StreamEvent struct {
	ID      uint64          `json:"id"` // a reader that has got this event continues after ID
	Type    StreamEventType `json:"type"`
	Attempt int             `json:"attempt"`
	Step    string          `json:"step,omitempty"`
	Time    Timestamp       `json:"time"`
	Chunk   json.RawMessage `json:"chunk,omitempty"`
	Status  TaskStatus      `json:"status,omitzero"` // StreamEnd
}

// Logs are the newest log lines of a task, the oldest first.
type Logs struct {
	Lines     []LogLine `json:"logs"`
	Truncated bool      `json:"truncated"` // there were earlier lines
}

// LogLine is a line of a task's log.
type LogLine struct {
	Time    Timestamp `json:"time"`
	Attempt int       `json:"attempt"`
	Level   string    `json:"level"`
	Step    string    `json:"step,omitempty"`
	Log     string    `json:"log"`
}

// Run is a task that a client has submitted, with its children, their children, and so on.
// Children are the tasks of its steps, and the follow-up tasks of its completion.
type Run struct {
	ID TaskID `json:"run_id"` // of its first task
	// Status is TaskRunning while any task is unfinished. Then it is TaskFailed or TaskCancelled if
	// the first task or a follow-up task has ended like this. A child that was called does not count,
	// because its parent has seen how it ended.
	Status     TaskStatus `json:"status"`
	Unfinished int        `json:"unfinished"`
	// Tasks lack their payloads, metadata and results. Parents come before their children.
	Tasks     []Task `json:"tasks"`
	Truncated bool   `json:"truncated,omitzero"` // there are more than MaxRunTasks
}

// Function is a function that an agent offers. It does the tasks whose type is its name.
type Function struct {
	Name string `json:"name"`
	// Description and Examples let the function get tasks that have a text but no type.
	Description string   `json:"description,omitempty"`
	Examples    []string `json:"examples,omitempty"`
}

// Texts returns the description and the examples.
func (f *Function) Texts() []string {
	if f.Description == "" {
		return f.Examples
	}
	return append([]string{f.Description}, f.Examples...)
}

func (c *AgentConfig) checkFunctions() error {
	if len(c.Functions) > MaxAgentFunctions {
		return Errorf(KindUnprocessable, "functions: %d of them, at most %d are accepted", len(c.Functions), MaxAgentFunctions)
	}
	names, all := map[string]bool{}, 0
	for i := range c.Functions {
		f, field := &c.Functions[i], fmt.Sprintf("functions[%d]", i)
		if err := CheckLabel(field+".name", f.Name); err != nil {
			return err
		}
		texts := f.Texts()
		switch {
		case names[f.Name]:
			return Errorf(KindUnprocessable, "%s.name: %q appears twice", field, f.Name)
		case len(texts) > MaxAgentVectors:
			return Errorf(KindUnprocessable, "%s: %q has %d texts in its description and examples, at most %d are accepted",
				field, f.Name, len(texts), MaxAgentVectors)
		case len(texts) > 0:
			all += len(c.Vectors) + len(c.Texts) + len(texts)
		}
		if err := checkTexts(field+".examples", texts); err != nil {
			return err
		}
		names[f.Name] = true
	}
	if all > MaxFunctionTexts {
		return Errorf(KindUnprocessable,
			"functions: %d texts, at most %d are accepted; those of the agent count once for each function", all, MaxFunctionTexts)
	}
	return nil
}
