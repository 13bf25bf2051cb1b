package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"unicode/utf8"
)

// Limits of the steps and the output of a task.
const (
	MaxSteps          = 10_000    // of one task, and its messages
	MaxStepsBytes     = 256 << 20 // of the steps and messages of a task, without the results of its children
	MaxStepInputBytes = 8 << 10
	MaxStepTypeBytes  = 64 << 10
	MaxKnownRanges    = 100 // in a StepList
	MaxChunkBytes     = 64 << 10
	MaxLogLineBytes   = 4 << 10

	MaxDelegators    = 8   // of a task
	MaxChoices       = 100 // of a question
	MaxChoiceDetails = 8   // of one choice
	MaxOpenQuestions = 100 // that a task shows; further ones follow when these are answered
	MaxOpenReceives  = 100 // steps of a task that wait for messages at the same time
	MaxRaceSteps     = 1_000
	// MaxChangedQuestions is how often a task may forget answers without completing a function step.
	MaxChangedQuestions = 5

	// A task keeps only the newest chunks of its stream, and the newest lines of its log.
	MaxStreamBytes  = 8 << 20
	MaxStreamChunks = 100_000
	MaxLogBytes     = 256 << 10

	// MaxDelayedMillis is how long a step or a task without a deadline may be delayed again and
	// again. Each further delay is a failure.
	MaxDelayedMillis = 24 * 60 * 60 * 1000
	// MaxUndoMillis is how long a task that undoes its work may go without storing a step.
	MaxUndoMillis = 10 * 60 * 1000
	// MaxRunTasks is how many tasks a Run lists.
	MaxRunTasks = 10_000
)

// StepKind says what a step does.
type StepKind string

// The kinds of steps.
const (
	StepFunction StepKind = "function" // the agent computes its result
	StepSleep    StepKind = "sleep"
	StepTask     StepKind = "task"     // a child task
	StepQuestion StepKind = "question" // its result is the answer
	StepMessage  StepKind = "message"  // its result is the next message of a topic
	StepRace     StepKind = "race"     // its result is the name of the first of its members that has ended
)

// StepStatus is the state of a step.
type StepStatus string

// The statuses of steps.
const (
	StepRunning   StepStatus = "running" // a function
	StepWaiting   StepStatus = "waiting" // a function waits for its next try
	StepCompleted StepStatus = "completed"
	StepFailed    StepStatus = "failed"
	StepCancelled StepStatus = "cancelled" // it has lost a race
)

// Ended reports whether the step has its outcome. Only a redrive or a rerun changes that.
func (s StepStatus) Ended() bool { return s != StepRunning && s != StepWaiting }

// Audience says who sees a question and may answer it. The staff may answer all questions.
type Audience string

// The audiences.
const (
	ForStaff    Audience = "staff"    // all who may use the queue, except customers
	ForCustomer Audience = "customer" // also the tokens of the task's tenant
)

func checkAudience(a Audience) error {
	if a == "" {
		return nil
	}
	return checkChoice("audience", a, ForStaff, ForCustomer)
}

// NewStep is a step that an agent stores with a heartbeat. SleepMS, Task, Question, Topic and Race
// each make a kind of step. Without any of them, it reports a try of a function.
//
// If the task has a step with this name, that step stays as it is, unless it is a function that has
// not ended.
type NewStep struct {
	Name string `json:"name"`
	// Handles names the failed steps whose errors the function had seen when this step began. A
	// redrive does not retry them, because the function has acted on their errors.
	Handles []string `json:"handles,omitempty"`
	// Within names the function step whose function has begun this step; empty: none. That step must
	// be stored first. A rerun of this step repeats it, too.
	Within string `json:"within,omitempty"`

	StepPlace
	StepTry

	SleepMS int64    `json:"sleep_ms,omitzero"`
	Task    *NewTask `json:"task,omitempty"`  // a child to submit, by default to the same queue
	Topic   string   `json:"topic,omitempty"` // whose next message the step receives
	Race    []string `json:"race,omitempty"`  // names of sleeps, children, questions and receiving steps

	// Delegate says that Task must find its function by its text or vector, and must not go to one of
	// its delegators. If nobody fits, it fails at once with ErrorNoEligibleAgent instead of waiting.
	Delegate bool `json:"delegate,omitzero"`
	// Delegators is for the server itself, which overwrites it. See Task.Delegators.
	Delegators []Delegator `json:"-"`

	Question  json.RawMessage `json:"question,omitempty"`
	Choices   []string        `json:"choices,omitempty"`   // the only answers to Question; empty: any JSON
	Details   Details         `json:"details,omitempty"`   // that an answer may add to its choice
	Audience  Audience        `json:"audience,omitempty"`  // of Question; empty: as the queue says
	TimeoutMS int64           `json:"timeout_ms,omitzero"` // after which a Question or a Topic fails; 0: never

	// Type is a note for the worker's library, which the server only stores: how to decode Result,
	// or which Question was asked.
	Type string `json:"type,omitempty"`
}

// StepPlace says where the function was when it reached a step. The server only stores it. A
// worker's library reads it to replay the steps in their first order, and to notice changed code.
type StepPlace struct {
	// After names the latest outcome that the function had got; empty: none.
	After string `json:"after,omitempty"`
	// Beside names the first step of the parallel group that this step has joined. It is empty if the
	// function was waiting for no other step.
	Beside string `json:"beside,omitempty"`
	// Signature has digests of the step's function and of its input.
	Signature string `json:"signature,omitempty"`
}

func (p *StepPlace) check() error {
	return cmp.Or(CheckText("after", p.After, MaxNameBytes), CheckText("beside", p.Beside, MaxNameBytes),
		CheckText("signature", p.Signature, MaxNameBytes))
}

// StepTry reports one try of a function step. The zero value says that it has returned null.
type StepTry struct {
	Running bool            `json:"running,omitzero"` // the try has not ended, or asks the rate limit to begin
	Input   json.RawMessage `json:"input,omitempty"`  // for people who look at the step
	// Result is what the function has returned. With Error, it is what the library needs to raise the
	// same error again.
	Result     json.RawMessage `json:"result,omitempty"`
	Error      *TaskError      `json:"error,omitempty"`
	DurationMS int64           `json:"duration_ms,omitzero"`
	// Failures is how many tries had failed before this one. So a repeated report changes nothing.
	Failures int `json:"failures,omitzero"`

	// These decide whether the step is tried again after Error, and when.
	MaxRetries   *int  `json:"max_retries,omitzero"`    // nil: one less than the task's attempts
	BackoffMS    int64 `json:"backoff_ms,omitzero"`     // before the first retry; 0: as the queue says
	MaxBackoffMS int64 `json:"max_backoff_ms,omitzero"` // 0: as the queue says
	DelayMS      int64 `json:"delay_ms,omitzero"`       // a provider is busy for so long, which uses no retry
	WholeQueue   bool  `json:"whole_queue,omitzero"`    // no task of the queue is leased during DelayMS
}

// Kind returns the kind of the step.
func (s *NewStep) Kind() StepKind {
	switch {
	case s.Task != nil:
		return StepTask
	case s.SleepMS != 0:
		return StepSleep
	case len(s.Question) > 0:
		return StepQuestion
	case s.Topic != "":
		return StepMessage
	case len(s.Race) > 0:
		return StepRace
	}
	return StepFunction
}

// Check returns an error unless the step is valid. The error names the field and the value.
func (s *NewStep) Check() error {
	if err := CheckLabel("name", s.Name); err != nil {
		return err
	}
	kinds := 0
	for _, set := range [...]bool{s.StepTry.given(), s.SleepMS != 0, s.Task != nil, len(s.Question) > 0, s.Topic != "", len(s.Race) > 0} {
		if set {
			kinds++
		}
	}
	switch kind := s.Kind(); {
	case kinds > 1:
		return Errorf(KindUnprocessable,
			"name: step %q is more than one of a function, sleep_ms, task, question, topic and race", s.Name)
	case len(s.Choices) > 0 && kind != StepQuestion:
		return Errorf(KindUnprocessable, "choices: belong to a question")
	case s.Delegate && (kind != StepTask || s.Task.Type != "" || s.Task.Text == "" && len(s.Task.Vector) == 0):
		return Errorf(KindUnprocessable, "delegate: needs a task with a text or a vector, and without a type")
	case s.Within == s.Name:
		return Errorf(KindUnprocessable, "within: step %q cannot be within itself", s.Name)
	case s.Audience != "" && kind != StepQuestion:
		return Errorf(KindUnprocessable, "audience: belongs to a question")
	case s.TimeoutMS != 0 && kind != StepQuestion && kind != StepMessage:
		return Errorf(KindUnprocessable, "timeout_ms: belongs to a question or a topic")
	case s.Task != nil:
		if err := s.checkChild(); err != nil {
			return err
		}
	}
	return cmp.Or(s.StepTry.check(), s.StepPlace.check(),
		checkLabels("handles", s.Handles, MaxSteps),
		checkLabels("race", s.Race, MaxRaceSteps),
		checkLabels("choices", s.Choices, MaxChoices),
		s.Details.check(s.Choices),
		checkAudience(s.Audience),
		CheckText("within", s.Within, MaxNameBytes),
		CheckText("topic", s.Topic, MaxNameBytes),
		CheckText("type", s.Type, MaxStepTypeBytes),
		checkSize("question", s.Question, MaxTaskBytes),
		CheckRange("sleep_ms", s.SleepMS, 0, MaxDelayMillis),
		CheckRange("timeout_ms", s.TimeoutMS, 0, MaxDelayMillis))
}

func (s *StepTry) given() bool {
	return s.Running || len(s.Input)+len(s.Result) > 0 || s.Error != nil || s.Failures != 0 || s.steersRetry()
}

func (s *StepTry) steersRetry() bool {
	return s.MaxRetries != nil || s.BackoffMS != 0 || s.MaxBackoffMS != 0 || s.DelayMS != 0 || s.WholeQueue
}

func (s *StepTry) check() error {
	switch {
	case s.Running && (len(s.Result) > 0 || s.Error != nil):
		return Errorf(KindUnprocessable, "running: cannot be given together with result or error")
	case s.Error == nil && s.steersRetry():
		return Errorf(KindUnprocessable, "error: is needed for max_retries, backoff_ms, max_backoff_ms and delay_ms")
	case s.WholeQueue && s.DelayMS == 0:
		return Errorf(KindUnprocessable, "delay_ms: is needed for whole_queue")
	case s.Failures < 0:
		return Errorf(KindUnprocessable, "failures: %d is negative", s.Failures)
	case s.MaxRetries != nil && (*s.MaxRetries < 0 || *s.MaxRetries > MaxAttempts):
		return CheckRange("max_retries", *s.MaxRetries, 0, MaxAttempts)
	case s.Error != nil:
		if err := s.Error.check(); err != nil {
			return err
		}
	}
	return cmp.Or(checkSize("result", s.Result, MaxResultBytes), checkSize("input", s.Input, MaxStepInputBytes),
		CheckRange("duration_ms", s.DurationMS, 0, MaxDelayMillis), checkMillis("delay_ms", s.DelayMS),
		checkMillis("backoff_ms", s.BackoffMS), checkMillis("max_backoff_ms", s.MaxBackoffMS))
}

func checkSize(field string, value []byte, bytesMax int) error {
	if len(value) > bytesMax {
		return Errorf(KindTooLarge, "%s: %d bytes, at most %d are accepted", field, len(value), bytesMax)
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

// Step is a stored step of a task. NewStep describes the fields that both have.
type Step struct {
	Number      int             `json:"number"` // 1 for the step that was stored first
	Name        string          `json:"name"`
	Within      string          `json:"within,omitempty"`
	Kind        StepKind        `json:"kind"`
	Status      StepStatus      `json:"status"`
	Attempt     int             `json:"attempt"`    // of the task, which has last stored the step
	StartedAt   Timestamp       `json:"started_at"` // of a function: its first try
	EndedAt     Timestamp       `json:"ended_at,omitzero"`
	Until       Timestamp       `json:"until,omitzero"` // the end of a sleep, a backoff or a timeout
	Input       json.RawMessage `json:"input,omitempty"`
	InputBytes  int             `json:"input_bytes,omitzero"` // of Input or Question
	Result      json.RawMessage `json:"result,omitempty"`
	ResultBytes int             `json:"result_bytes,omitzero"`
	Type        string          `json:"type,omitempty"`
	Error       *TaskError      `json:"error,omitempty"`   // of a function that has not ended: that of its last try
	Failures    int             `json:"failures,omitzero"` // StepFunction: tries that have failed
	// HandledBy is the number of the first step that has had it in Handles; 0: none has.
	HandledBy int `json:"handled_by,omitzero"`

	StepPlace
	Version string `json:"version,omitempty"` // of the agent that has last stored the step
	// Order sorts the ended steps as the function gets their outcomes. EndedAt and then Number decide
	// between equal ones. A wait that ends during an attempt follows that attempt's function steps.
	// It is 0 for the steps that the first release has ended.
	Order int64 `json:"order,omitzero"`

	TaskID      TaskID          `json:"task_id,omitzero"`       // StepTask
	Queue       string          `json:"queue,omitempty"`        // StepTask: of the child
	FairnessKey string          `json:"fairness_key,omitempty"` // StepTask: of the child, if it is not the parent's
	Question    json.RawMessage `json:"question,omitempty"`
	Choices     []string        `json:"choices,omitempty"`
	Details     Details         `json:"details,omitempty"`
	Audience    Audience        `json:"audience,omitempty"`    // empty: ForStaff
	AnsweredBy  string          `json:"answered_by,omitempty"` // the Sender of the answer or the message
	ClaimedBy   string          `json:"claimed_by,omitempty"`  // its By
	Topic       string          `json:"topic,omitempty"`
	Race        []string        `json:"race,omitempty"`
}

// StepList selects a page of steps.
type StepList struct {
	After int // number of the last step of the previous page; 0: the first page
	// Known are steps to leave out, in ascending order. A step that has ended stays the same while
	// its task has the same StepsEpoch, except that it may get a HandledBy.
	Known []StepRange
	// WithoutResults leaves out results, inputs, and questions of more than MaxStepInputBytes.
	WithoutResults bool
	// Attempt numbers the attempt that replays the steps; 0: the reader does not. A wait that has
	// ended during this attempt is then listed as waiting, because its turn is in the next one.
	Attempt int
}

// StepRange stands for the steps with the numbers From to To, including both.
type StepRange struct{ From, To int }

// Check returns an error unless the selection is valid. The error names the field and the value.
func (l *StepList) Check() error {
	err := cmp.Or(CheckRange("after", l.After, 0, MaxSteps), checkAttempt(l.Attempt),
		CheckRange("number of ranges in known", len(l.Known), 0, MaxKnownRanges))
	for i, last := 0, 0; i < len(l.Known) && err == nil; i++ {
		r := l.Known[i]
		if r.From <= last || r.To < r.From || r.To > MaxSteps {
			err = Errorf(KindUnprocessable, "known: %d-%d invalid, the ranges must ascend from 1 to %d", r.From, r.To, MaxSteps)
		}
		last = r.To
	}
	return err
}

// Question is an open question of a task.
type Question struct {
	Name     string          `json:"name"` // of its step
	Question json.RawMessage `json:"question"`
	Choices  []string        `json:"choices,omitempty"` // the only answers; empty: any JSON
	Details  Details         `json:"details,omitempty"`
	Until    Timestamp       `json:"until,omitzero"`     // when it times out; 0: never
	Audience Audience        `json:"audience,omitempty"` // empty: ForStaff
}

// AsRequest returns the question in the form of Task.InputRequest.
func (q *Question) AsRequest() json.RawMessage {
	var request bytes.Buffer
	encoder := json.NewEncoder(&request)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(q) // cannot fail: stored questions are valid JSON
	return bytes.TrimSpace(request.Bytes())
}

// Answer answers a question of a task.
type Answer struct {
	Response json.RawMessage `json:"response"`       // any JSON up to MaxTaskBytes
	Name     string          `json:"name,omitempty"` // of the question; empty: the first open one
	// Attempt is the attempt that the task had when its question was read. If another question has
	// replaced that one, the error has CodeQuestionReplaced. 0: it does not matter.
	Attempt int    `json:"attempt,omitempty"`
	By      string `json:"by,omitempty"` // who answers, as the caller claims

	// A server sets these from the caller's credential. Sender names it. Customer says that the caller
	// may answer only questions with the audience ForCustomer.
	Sender   string `json:"sender,omitempty"`
	Customer bool   `json:"customer,omitempty"`
}

// Check returns an error unless the answer is valid. The error names the field and the value.
func (a *Answer) Check() error {
	if a.Attempt < 0 {
		return Errorf(KindUnprocessable, "attempt: %d is negative", a.Attempt)
	}
	return cmp.Or(checkJSON("response", a.Response), CheckText("name", a.Name, MaxNameBytes),
		CheckText("by", a.By, MaxSenderBytes), CheckText("sender", a.Sender, MaxSenderBytes))
}

// Rerun says from where a task runs again.
type Rerun struct {
	// Step is the first step to forget. Empty: none, which lets a parked task try again.
	Step string `json:"step,omitempty"`
	// KeepLater forgets only the outcome of Step, which must be a function or a child that has
	// ended. The caller vouches that no later step rests on that outcome.
	KeepLater bool `json:"keep_later,omitzero"`
}

// Check returns an error unless the rerun is valid. The error names the field and the value.
func (r *Rerun) Check() error {
	if r.KeepLater && r.Step == "" {
		return Errorf(KindUnprocessable, "step: is needed for keep_later")
	}
	return CheckText("step", r.Step, MaxNameBytes)
}

// MaxSenderBytes limits By and Sender of answers and messages.
const MaxSenderBytes = 512

// DefaultTopic is the topic of a TaskMessage that names none.
const DefaultTopic = "default"

// TaskMessage is a message to a task. The task keeps it until one of its steps receives it.
type TaskMessage struct {
	Message json.RawMessage `json:"message"`          // any JSON up to MaxTaskBytes, over HTTP except null
	Topic   string          `json:"topic,omitempty"`  // its messages are received in order; empty: DefaultTopic
	By      string          `json:"by,omitempty"`     // as in an Answer
	Sender  string          `json:"sender,omitempty"` // as in an Answer
	// IdempotencyKey makes retries safe: the task ignores a second message with the same key.
	IdempotencyKey string `json:"idempotency_key,omitempty"`
}

// Check returns an error unless the message is valid. The error names the field and the value.
func (m *TaskMessage) Check() error {
	return cmp.Or(checkJSON("message", m.Message), CheckText("topic", m.Topic, MaxNameBytes),
		CheckText("by", m.By, MaxSenderBytes), CheckText("sender", m.Sender, MaxSenderBytes),
		CheckText("idempotency_key", m.IdempotencyKey, MaxTaskKeyBytes))
}

func checkJSON(field string, value []byte) error {
	if len(value) <= MaxTaskBytes && !json.Valid(value) {
		return Errorf(KindInvalid, "%s: is not valid JSON", field)
	}
	return checkSize(field, value, MaxTaskBytes)
}

// Output is an item of a task's stream, or a line of its log. It has either Chunk or Log, unless it
// takes chunks back.
type Output struct {
	// Type is StreamChunk, StreamToolCall or StreamToolResult; empty: StreamChunk. StreamAttempt takes
	// back all that Step has streamed: readers drop it, and later readers never get it.
	Type   StreamEventType `json:"type,omitempty"`
	Chunk  json.RawMessage `json:"chunk,omitempty"`
	Source string          `json:"source,omitempty"` // of Chunk: an agent, a node or a tool; empty: unknown
	Log    string          `json:"log,omitempty"`
	Level  string          `json:"level,omitempty"` // of Log: debug, info, warning or error; empty: info
	Step   string          `json:"step,omitempty"`  // whose function has written it; empty: none
}

// Check returns an error unless the output is valid. The error names the field and the value.
func (o *Output) Check() error {
	switch {
	case len(o.Chunk) > 0 && o.Log+o.Level != "":
		return Errorf(KindUnprocessable, "chunk: cannot be given together with log or level")
	case o.Type == StreamAttempt && len(o.Chunk)+len(o.Source+o.Log+o.Level) > 0:
		return Errorf(KindUnprocessable, "type: %s has no other field than step", o.Type)
	case o.Type != StreamAttempt && len(o.Chunk) == 0 && string(o.Type)+o.Source != "":
		return Errorf(KindUnprocessable, "chunk: is needed for type and source")
	case len(o.Chunk) > MaxChunkBytes:
		return Errorf(KindTooLarge, "chunk: %d bytes, at most %d are accepted", len(o.Chunk), MaxChunkBytes)
	case len(o.Log) > MaxLogLineBytes:
		return Errorf(KindTooLarge, "log: %d bytes, at most %d are accepted", len(o.Log), MaxLogLineBytes)
	case !utf8.ValidString(o.Log):
		return Errorf(KindUnprocessable, "log: is not valid UTF-8")
	}
	return cmp.Or(checkChoice("level", o.Level, "", "debug", "info", "warning", "error"),
		checkChoice("type", o.Type, "", StreamChunk, StreamToolCall, StreamToolResult, StreamAttempt),
		CheckText("source", o.Source, MaxNameBytes),
		CheckText("step", o.Step, MaxNameBytes))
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
		names[c.Steps[i].Name] = !c.Steps[i].Running // the end of a try may follow its beginning
	}
	if c.OutputOffset < 0 {
		return Errorf(KindUnprocessable, "output_offset: %d is negative", c.OutputOffset)
	}
	return checkEach("output", c.Output)
}

// checkWait checks what a released task waits for.
func (c *TaskCall) checkWait() error {
	reasons := 0
	for _, set := range [...]bool{len(c.WaitFor) > 0, c.DelayMS != 0, c.NotForMe, c.Park} {
		if set {
			reasons++
		}
	}
	switch hasError := c.Error != (TaskError{}); {
	case reasons > 1:
		return Errorf(KindUnprocessable, "wait_for: only one of wait_for, delay_ms, not_for_me and park can be given")
	case c.DelayMS == 0 && (c.WholeQueue || hasError && !c.Park):
		return Errorf(KindUnprocessable, "delay_ms: is needed for whole_queue and error")
	case len(c.Forget) > 0 && len(c.WaitFor) == 0:
		return Errorf(KindUnprocessable, "wait_for: is needed for forget")
	case hasError || c.Park:
		if err := c.Error.check(); err != nil {
			return err
		}
	}
	if err := cmp.Or(checkLabels("wait_for", c.WaitFor, MaxSteps), checkLabels("forget", c.Forget, MaxSteps)); err != nil {
		return err
	}
	return checkMillis("delay_ms", c.DelayMS)
}

// StreamEventType is the type of a StreamEvent.
type StreamEventType string

// The types of the events of a stream.
const (
	StreamChunk StreamEventType = "chunk"
	// StreamToolCall and StreamToolResult are chunks that describe the call of an agent's tool, and
	// its outcome.
	StreamToolCall   StreamEventType = "tool_call"
	StreamToolResult StreamEventType = "tool_result"
	// StreamAttempt says that a try of a step has failed or begins again, or without a step, the
	// output outside of steps. Readers drop the earlier chunks that have the same Step and TaskID.
	StreamAttempt StreamEventType = "attempt"
	// StreamQuestion says that the task has asked the question whose name is in Step.
	StreamQuestion StreamEventType = "question"
	// StreamTruncated comes first if the oldest chunks are no longer kept. In the stream of a run, it
	// also stands for later chunks that their task no longer keeps.
	StreamTruncated StreamEventType = "truncated"
	// StreamEnd comes last, when the task has ended.
	StreamEnd StreamEventType = "end"
)

// StreamEvent is an event of a task's stream.
type StreamEvent struct {
	ID      uint64          `json:"id"` // a reader that has got this event continues after ID
	Type    StreamEventType `json:"type"`
	TaskID  TaskID          `json:"task_id,omitzero"` // only in the stream of a run
	Attempt int             `json:"attempt"`
	Step    string          `json:"step,omitempty"`
	Source  string          `json:"source,omitempty"` // see Output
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
	// Parameters has the description of each field of the payload, by its name. A description may be
	// empty. Their words help a text to find the function.
	Parameters map[string]string `json:"parameters,omitempty"`
}

// Limits of Function.Parameters.
const (
	MaxFunctionParameters = 64
	MaxParameterBytes     = 1 << 10 // of a description
)

func (f *Function) checkParameters(field string) error {
	if err := checkRanges("", rangeCheck{field, len(f.Parameters), 0, MaxFunctionParameters}); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(f.Parameters)) {
		if err := CheckLabel(field, name); err != nil {
			return err
		}
		if n := len(f.Parameters[name]); n > MaxParameterBytes {
			return Errorf(KindUnprocessable, "%s.%s: %d bytes, at most %d are accepted", field, name, n, MaxParameterBytes)
		}
	}
	return nil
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
		if err := f.checkParameters(field + ".parameters"); err != nil {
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
