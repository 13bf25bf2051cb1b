package api

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/google/uuid"
)

// Limits of tasks, queues, agents and routing decisions.
const (
	MaxTaskBytes         = 1 << 20      // of a task's payload, and of a result in a queue that is only in memory
	MaxResultBytes       = 16 << 20     // of the result of a task or a step
	MaxTaskBatch         = 1_000        // tasks or calls per request
	MaxTaskDependencies  = MaxTaskBatch // so that one task can wait for all others of a request
	MaxTaskStateRefs     = 64
	MaxParentBytes       = 1 << 20 // of the parents' results that come with a leased task
	MaxTaskTags          = 32
	MaxNameBytes         = 128 // of the name of a queue, agent, tag, type or fairness key
	MaxTaskKeyBytes      = 255 // of an idempotency key
	MaxMetadataBytes     = 16 << 10
	MaxErrorBytes        = 4 << 10 // of the message of a task's error
	MaxTracebackBytes    = 16 << 10
	MaxPriority          = 9
	DefaultPriority      = 4  // of tasks that do not set one
	MaxAgentVectors      = 16 // that an agent registers, including its texts
	MaxAgentFunctions    = 256
	MaxFunctionTexts     = 512 // of all functions of an agent
	MaxAgentCapacity     = 10_000
	MaxAgents            = 100_000
	MaxQueues            = 10_000
	MaxLeaseWaitMillis   = 30_000
	MaxLeaseSeconds      = 24 * 60 * 60
	MaxAttempts          = 1_000
	MaxReleases          = 20                   // of one task since its last step, without hand-backs; each further one is a failed attempt
	MaxQuestions         = 2_000                // that one task asks with CallRequestInput; it fails if it asks another
	MaxQueueTasks        = 10_000_000           // waiting tasks in one queue, and its leases at a time
	MaxKeepSeconds       = 365 * 24 * 60 * 60   // how long a terminal task or an idempotency key may be kept
	MaxBackoffMillis     = 7 * 24 * 3600 * 1000 // of the backoff before a retry, and of the wait for an agent
	MaxDelayMillis       = 10 * 365 * 24 * 3600 * 1000
	MaxRatePerSecond     = 1_000_000
	MaxTaskTextBytes     = 64 << 10 // of a text that the server embeds
	MaxTraceParentBytes  = 512
	MaxAgentQueues       = 256
	MaxAgentCapabilities = 256
	MaxCandidates        = 1_000 // in a routing decision
	MaxAgentLabels       = 64
	MinFairnessWeight    = 0.001
	MaxFairnessWeight    = 1_000
)

// CheckName returns an error unless name is valid for a queue or an agent: 1 to MaxNameBytes bytes
// of UTF-8 without control characters and slashes. The error begins with field.
func CheckName(field, name string) error {
	if strings.ContainsRune(name, '/') {
		return Errorf(KindUnprocessable, "%s: %.80q contains a slash", field, name)
	}
	return CheckLabel(field, name)
}

// CheckLabel is like CheckName, but allows slashes. It is for tags, types and keys, which never
// occur in a URL path.
func CheckLabel(field, text string) error {
	if text == "" {
		return Errorf(KindUnprocessable, "%s: is empty", field)
	}
	return CheckText(field, text, MaxNameBytes)
}

// CheckText returns an error unless text has at most bytesMax bytes of UTF-8 without control
// characters. The error begins with field.
func CheckText(field, text string, bytesMax int) error {
	switch {
	case len(text) > bytesMax:
		return Errorf(KindUnprocessable, "%s: %d bytes, at most %d are accepted", field, len(text), bytesMax)
	case !utf8.ValidString(text):
		return Errorf(KindUnprocessable, "%s: %.80q is not valid UTF-8", field, text)
	case strings.ContainsFunc(text, unicode.IsControl):
		return Errorf(KindUnprocessable, "%s: %.80q contains a control character", field, text)
	}
	return nil
}

func checkLabels(what string, texts []string, countMax int) error {
	if len(texts) > countMax {
		return Errorf(KindUnprocessable, "%s: %d of them, at most %d are accepted", what, len(texts), countMax)
	}
	for i, text := range texts {
		if err := CheckLabel(fmt.Sprintf("%s[%d]", what, i), text); err != nil {
			return err
		}
	}
	return nil
}

// CheckRange returns an error unless value is from low to high. It also refuses NaN.
func CheckRange[T int | int64 | float64](field string, value, low, high T) error {
	if value >= low && value <= high {
		return nil
	}
	return Errorf(KindUnprocessable, "%s: value %v invalid, must be from %v to %v", field, value, low, high)
}

// checkRoutingVector checks a vector for routing. Only its direction matters, so it must not be
// zero.
func checkRoutingVector(field string, v []float32) error {
	if len(v) > MaxDimension {
		return Errorf(KindUnprocessable, "%s: %d components, at most %d are accepted", field, len(v), MaxDimension)
	}
	direction := false
	for i, x := range v {
		if math.IsNaN(float64(x)) || math.IsInf(float64(x), 0) {
			return Errorf(KindInvalid, "%s: component %d is %v, expected a finite number", field, i, x)
		}
		direction = direction || x != 0
	}
	if !direction {
		return Errorf(KindUnprocessable, "%s: no component differs from 0, so it has no direction", field)
	}
	return nil
}

// TaskID identifies a task. It is a UUID of version 7, which the server makes. The zero value
// stands for no task.
type TaskID [16]byte

// ParseTaskID parses the form that String returns.
func ParseTaskID(s string) (TaskID, error) {
	u, err := uuid.Parse(s)
	if err != nil || len(s) != hyphenatedBytes {
		return TaskID{}, Errorf(KindInvalid, "%.80q is not the id of a task, which is a UUID", s)
	}
	return TaskID(u), nil
}

// String returns the lower-case hyphenated UUID.
func (id TaskID) String() string { return uuid.UUID(id).String() }

// MarshalText implements encoding.TextMarshaler.
func (id TaskID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *TaskID) UnmarshalText(text []byte) (err error) {
	*id, err = ParseTaskID(string(text))
	return err
}

// LeaseID identifies a lease, the right of one agent to work on a task for a limited time. Later
// leases have greater ids, both as numbers and as text. So it can serve as a fencing token, which
// tells a later holder from an earlier one. 0 stands for no lease.
type LeaseID uint64

// String returns the id as 16 hexadecimal digits.
func (id LeaseID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// MarshalText implements encoding.TextMarshaler.
func (id LeaseID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *LeaseID) UnmarshalText(text []byte) error {
	var b [8]byte
	if len(text) == 16 {
		if _, err := hex.Decode(b[:], text); err == nil {
			*id = 0
			for _, x := range b {
				*id = *id<<8 | LeaseID(x)
			}
			return nil
		}
	}
	return Errorf(KindInvalid, "%.80q is not the id of a lease, which is 16 hexadecimal digits", text)
}

// TaskStatus is the state of a task.
type TaskStatus uint8

// The statuses of tasks. Only a redrive or a rerun takes a task out of a terminal status.
const (
	TaskScheduled     TaskStatus = iota + 1 // waits until run_at, or for the end of a backoff, a delay or a sleep
	TaskBlocked                             // waits for the tasks on which it depends, for its children or for a message
	TaskQueued                              // waits for an agent
	TaskRunning                             // leased by an agent
	TaskInputRequired                       // waits for input that its agent has requested
	TaskCompleted                           // terminal
	TaskFailed                              // terminal; can be redriven
	TaskCancelled                           // terminal
)

var taskStatuses = [...]string{"",
	"scheduled", "blocked", "queued", "running", "input_required", "completed", "failed", "cancelled"}

// String returns the name of the status in the API, such as "queued".
func (s TaskStatus) String() string { return taskStatuses[s] }

// Terminal reports whether the task has ended.
func (s TaskStatus) Terminal() bool { return s >= TaskCompleted }

// MarshalText implements encoding.TextMarshaler.
func (s TaskStatus) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *TaskStatus) UnmarshalText(text []byte) error {
	for i, name := range taskStatuses {
		if i > 0 && name == string(text) {
			*s = TaskStatus(i)
			return nil
		}
	}
	return Errorf(KindInvalid, "%.80q is not a status, expected one of %s", text, strings.Join(taskStatuses[1:], ", "))
}

// NewTask is a task that a client submits. A zero field stands for the default.
type NewTask struct {
	Payload     json.RawMessage `json:"payload,omitempty"` // opaque to the server; none means null
	Type        string          `json:"type,omitempty"`
	Vector      []float32       `json:"vector,omitempty"`   // decides which agents suit the task
	Text        string          `json:"text,omitempty"`     // instead of Vector: the server embeds the text
	Tags        []string        `json:"tags,omitempty"`     // capabilities that the agent must have
	AgentID     string          `json:"agent_id,omitempty"` // the only agent that may get the task; empty: any
	Priority    *int            `json:"priority,omitempty"` // 0 to 9, with 9 first; nil: 4
	FairnessKey string          `json:"fairness_key,omitempty"`
	// FairnessWeight says how often FairnessKey gets a turn, compared with the other keys that have
	// tasks of the same priority in the queue: with weight 2, twice as often as with 1. From 0.001
	// to 1000; 0: 1.
	FairnessWeight float64   `json:"fairness_weight,omitempty"`
	RunAt          Timestamp `json:"run_at,omitempty"`          // earliest start; 0: at once
	DelayMS        int64     `json:"delay_ms,omitempty"`        // relative to the submission, instead of RunAt
	Deadline       Timestamp `json:"deadline,omitempty"`        // the task fails if it is not completed by then
	TimeoutSeconds int       `json:"timeout_seconds,omitempty"` // limit of one attempt, even if its lease is extended
	MaxAttempts    int       `json:"max_attempts,omitempty"`    // 0: as the queue says
	// IdempotencyKey makes retries safe: a submission with the same key returns the first task.
	IdempotencyKey string   `json:"idempotency_key,omitempty"`
	DependsOn      []TaskID `json:"depends_on,omitempty"`
	// OtherQueue sends a task of a submission to another queue than the submission names, so that a
	// graph of tasks can span queues. It is empty for follow-up tasks, which are listed by queue.
	OtherQueue string `json:"-"`
	// Parts is for the server itself, and must be empty. It has the vectors of the parts of a long
	// Text.
	Parts string `json:"-"`
	// Ref names the task within its request, so that other tasks of the request can depend on the
	// task before it has an id. The server does not keep the Ref.
	Ref           string   `json:"-"`
	DependsOnRefs []string `json:"-"` // like DependsOn, for tasks of the same request
	// RunOnDependencyFailure lets the task run even if one of DependsOn fails or is cancelled.
	// Otherwise the task fails too.
	RunOnDependencyFailure bool `json:"-"`
	// Delegated is for the server itself, which does not keep it. See NewStep.Delegate.
	Delegated   bool            `json:"-"`
	StateRefs   []string        `json:"state_refs,omitempty"` // keys of states that the task keeps from expiring
	Metadata    json.RawMessage `json:"metadata,omitempty"`   // an object for the agent
	TraceParent string          `json:"traceparent,omitempty"`
}

// Check returns an error unless the task is valid. The error names the field and the value.
func (t *NewTask) Check() error {
	if err := t.checkRouting(); err != nil {
		return err
	}
	if err := t.checkTimes(); err != nil {
		return err
	}
	switch {
	case t.Priority != nil && (*t.Priority < 0 || *t.Priority > MaxPriority):
		return Errorf(KindUnprocessable, "priority: value %d invalid, must be from 0 to %d", *t.Priority, MaxPriority)
	case t.MaxAttempts < 0 || t.MaxAttempts > MaxAttempts:
		return Errorf(KindUnprocessable, "max_attempts: value %d invalid, must be from 1 to %d", t.MaxAttempts, MaxAttempts)
	case len(t.Payload) > MaxTaskBytes:
		return Errorf(KindTooLarge, "payload: %d bytes, at most %d are accepted", len(t.Payload), MaxTaskBytes)
	case len(t.Metadata) > MaxMetadataBytes:
		return Errorf(KindUnprocessable, "metadata: %d bytes, at most %d are accepted", len(t.Metadata), MaxMetadataBytes)
	case len(t.DependsOn)+len(t.DependsOnRefs) > MaxTaskDependencies:
		return Errorf(KindUnprocessable, "depends_on: %d tasks, at most %d are accepted",
			len(t.DependsOn)+len(t.DependsOnRefs), MaxTaskDependencies)
	case len(t.StateRefs) > MaxTaskStateRefs:
		return Errorf(KindUnprocessable,
			"state_refs: %d keys, at most %d are accepted", len(t.StateRefs), MaxTaskStateRefs)
	}
	if len(t.DependsOn) > 0 {
		seen := map[TaskID]bool{{}: true}
		for i, id := range t.DependsOn {
			if seen[id] {
				return Errorf(KindUnprocessable, "depends_on[%d]: %s is no task id, or a duplicate", i, id)
			}
			seen[id] = true
		}
	}
	if t.OtherQueue != "" {
		if err := CheckName("queue", t.OtherQueue); err != nil {
			return err
		}
	}
	if t.Ref != "" {
		if err := CheckLabel("ref", t.Ref); err != nil {
			return err
		}
		if _, err := ParseTaskID(t.Ref); err == nil {
			return Errorf(KindUnprocessable, "ref: %q is the id of a task, and must be a name", t.Ref)
		}
	}
	for i, key := range t.StateRefs {
		if err := CheckStateKey(fmt.Sprintf("state_refs[%d]", i), key); err != nil {
			return err
		}
	}
	if err := CheckText("idempotency_key", t.IdempotencyKey, MaxTaskKeyBytes); err != nil {
		return err
	}
	return CheckText("traceparent", t.TraceParent, MaxTraceParentBytes)
}

// checkRouting checks the fields that decide which agent gets the task, and when.
func (t *NewTask) checkRouting() error {
	if t.Type != "" {
		if err := CheckLabel("type", t.Type); err != nil {
			return err
		}
	}
	if t.FairnessKey != "" {
		if err := CheckLabel("fairness_key", t.FairnessKey); err != nil {
			return err
		}
	}
	if t.FairnessWeight != 0 {
		if err := CheckRange("fairness_weight", t.FairnessWeight, MinFairnessWeight, MaxFairnessWeight); err != nil {
			return err
		}
	}
	return checkTarget(t.Vector, t.Text, t.Tags, t.AgentID)
}

// checkTarget checks the fields that decide which agents suit a task.
func checkTarget(vector []float32, text string, tags []string, agentID string) error {
	switch {
	case len(vector) > 0 && text != "":
		return Errorf(KindUnprocessable, "text: cannot be given together with vector")
	case len(text) > MaxTaskTextBytes:
		return Errorf(KindUnprocessable, "text: %d bytes, at most %d are accepted", len(text), MaxTaskTextBytes)
	}
	if vector != nil {
		if err := checkRoutingVector("vector", vector); err != nil {
			return err
		}
	}
	if agentID != "" {
		if err := CheckName("agent_id", agentID); err != nil {
			return err
		}
	}
	return checkLabels("tags", tags, MaxTaskTags)
}

func (t *NewTask) checkTimes() error {
	switch {
	case t.RunAt != 0 && t.DelayMS != 0:
		return Errorf(KindUnprocessable, "delay_ms: cannot be given together with run_at")
	case t.DelayMS < 0 || t.DelayMS > MaxDelayMillis:
		return Errorf(KindUnprocessable, "delay_ms: value %d invalid, must be from 0 to %d", t.DelayMS, int64(MaxDelayMillis))
	case t.RunAt < 0 || t.RunAt > MaxTimestamp:
		return Errorf(KindUnprocessable,
			"run_at: value %d invalid, must be from 0 to %d milliseconds since 1970", t.RunAt, MaxTimestamp)
	case t.Deadline < 0 || t.Deadline > MaxTimestamp:
		return Errorf(KindUnprocessable,
			"deadline: value %d invalid, must be from 0 to %d milliseconds since 1970", t.Deadline, MaxTimestamp)
	case t.Deadline != 0 && t.RunAt != 0 && t.Deadline <= t.RunAt:
		return Errorf(KindUnprocessable, "deadline: %s is not after run_at, %s", t.Deadline, t.RunAt)
	case t.TimeoutSeconds < 0 || t.TimeoutSeconds > MaxLeaseSeconds:
		return Errorf(KindUnprocessable,
			"timeout_seconds: value %d invalid, must be from 1 to %d", t.TimeoutSeconds, MaxLeaseSeconds)
	}
	return nil
}

// TaskPath returns the path of the i-th task of a submission, such as "tasks[3]", for errors.
func TaskPath(i int) string { return fmt.Sprintf("tasks[%d]", i) }

// ParentsFirst returns the indexes of the tasks of a submission. They are sorted so that each task
// comes after the tasks to which its DependsOnRefs refer. It returns an error if there is no such
// order. The error begins with the result of path for the task, and names the field and the value.
func ParentsFirst(tasks []NewTask, path func(int) string) ([]int, error) {
	byRef := map[string]int{}
	for i := range tasks {
		ref := tasks[i].Ref
		if _, ok := byRef[ref]; ok {
			return nil, Errorf(KindUnprocessable, "%s.ref: %q is the name of another task already", path(i), ref)
		}
		if ref != "" {
			byRef[ref] = i
		}
	}
	parents := make([][]int, len(tasks))
	for i := range tasks {
		for _, ref := range tasks[i].DependsOnRefs {
			parent, ok := byRef[ref]
			if !ok {
				return nil, Errorf(KindUnprocessable,
					"%s.depends_on: %.80q is neither the id of a task nor the ref of one in this request", path(i), ref)
			}
			parents[i] = append(parents[i], parent)
		}
	}
	order, cycle := sortTopologically(parents)
	if cycle != nil {
		return nil, Errorf(KindUnprocessable, "%s.depends_on: %q depends on this task, so neither could start",
			path(cycle.child), tasks[cycle.parent].Ref)
	}
	return order, nil
}

// Admission says how a queue has accepted a task.
type Admission uint8

// The admissions.
const (
	AdmissionOK           Admission = iota + 1
	AdmissionBackpressure           // accepted, but more than max_depth tasks wait
)

// String returns "ok" or "backpressure".
func (a Admission) String() string { return [...]string{"", "ok", "backpressure"}[a] }

// MarshalText implements encoding.TextMarshaler.
func (a Admission) MarshalText() ([]byte, error) { return []byte(a.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (a *Admission) UnmarshalText(text []byte) error {
	for *a = AdmissionOK; *a <= AdmissionBackpressure; *a++ {
		if a.String() == string(text) {
			return nil
		}
	}
	return Errorf(KindInvalid, "admission: %.80q is unknown", text)
}

// Submitted is the result of submitting one task. If Err is set, the task was refused and the other
// fields are zero.
type Submitted struct {
	TaskID       TaskID     `json:"task_id"`
	Status       TaskStatus `json:"status,omitempty"`
	Admission    Admission  `json:"admission,omitempty"`
	RetryAfterMS int64      `json:"retry_after_ms,omitempty"` // with backpressure: how long to wait before the next submission
	Deduplicated bool       `json:"deduplicated"`             // a task with this idempotency key existed already
	Position     int        `json:"position"`                 // waiting tasks in the queue, including this one; 0 with Deduplicated
	Durable      bool       `json:"durable"`
	Truncated    bool       `json:"truncated,omitempty"` // the model reads only the beginning of the task's text
	Err          error      `json:"-"`
}

// TaskError says why an attempt or a task failed.
type TaskError struct {
	Code      string `json:"code"`
	Message   string `json:"message,omitempty"`
	Step      string `json:"step,omitempty"`      // name of the step that has failed
	Traceback string `json:"traceback,omitempty"` // kept only for the last error of a task
}

// Brief returns the error without its traceback, or nil for nil.
func (e *TaskError) Brief() *TaskError {
	if e == nil || e.Traceback == "" {
		return e
	}
	return &TaskError{Code: e.Code, Message: e.Message, Step: e.Step}
}

func (e *TaskError) check() error {
	switch {
	case len(e.Message) > MaxErrorBytes:
		return Errorf(KindUnprocessable, "error.message: %d bytes, at most %d are accepted", len(e.Message), MaxErrorBytes)
	case len(e.Traceback) > MaxTracebackBytes:
		return Errorf(KindUnprocessable, "error.traceback: %d bytes, at most %d are accepted", len(e.Traceback), MaxTracebackBytes)
	case !utf8.ValidString(e.Message):
		return Errorf(KindUnprocessable, "error.message: is not valid UTF-8")
	case !utf8.ValidString(e.Traceback):
		return Errorf(KindUnprocessable, "error.traceback: is not valid UTF-8")
	}
	return cmp.Or(CheckLabel("error.code", e.Code), CheckText("error.step", e.Step, MaxNameBytes))
}

// Error codes that the server itself gives to failed attempts and tasks.
const (
	ErrorLeaseExpired      = "lease_expired"
	ErrorTimeout           = "attempt_timeout"
	ErrorDeadline          = "deadline_exceeded"
	ErrorAgentDied         = "agent_died"
	ErrorEvicted           = "evicted"
	ErrorNoEligibleAgent   = string(CodeNoEligibleAgent) // a delegated task fits nobody
	ErrorDelegatedTooOften = "delegated_too_often"
	ErrorDependencyFailed  = "dependency_failed"
	ErrorQueueDeleted      = "queue_deleted"
	ErrorTooManyReleases   = "too_many_releases"
	ErrorTooManyQuestions  = "too_many_questions"
	ErrorDelayed           = "delayed"    // of a delay for which the agent has given no reason
	ErrorCancelled         = "cancelled"  // of a step whose child was cancelled
	ErrorAbandoned         = "abandoned"  // see AbandonTasks
	ErrorChildLost         = "child_lost" // of a step whose child a repair of the store has removed
	ErrorNotUndone         = "not_undone" // a stopped task has not had its whole last run
	ErrorStepTimeout       = "timeout"    // of a step that got no answer or message in time
	// ErrorUnstableQuestion fails a task that asks something else after each answer.
	ErrorUnstableQuestion = "unstable_question"
)

// Error codes that workers give.
const (
	// ErrorChildFailed fails a task because of its child.
	ErrorChildFailed = "child_failed"
	// ErrorWorkerCrashed ends an attempt during which the worker's process has died. Tasks that were
	// present at repeated crashes are tried apart from each other.
	ErrorWorkerCrashed = "worker_crashed"
)

// Task is the current state of a task.
type Task struct {
	ID     TaskID     `json:"task_id"`
	Queue  string     `json:"queue"`
	Status TaskStatus `json:"status"`
	NewTask
	CreatedAt       Timestamp       `json:"created_at"`
	UpdatedAt       Timestamp       `json:"updated_at"`
	Attempt         int             `json:"attempt"` // number of the current or last attempt; 0: there was none
	Agent           string          `json:"-"`       // agent that holds the task, or held it last
	LeaseID         LeaseID         `json:"lease_id,omitempty"`
	LeaseExpiresAt  Timestamp       `json:"lease_expires_at,omitempty"`
	Progress        json.RawMessage `json:"progress,omitempty"`
	CancelRequested bool            `json:"cancel_requested,omitempty"`
	WaitingReason   string          `json:"waiting_reason,omitempty"`
	InputRequest    json.RawMessage `json:"input_request,omitempty"` // as an agent has sent it, or else the first of Questions
	InputResponse   json.RawMessage `json:"input_response,omitempty"`
	Result          json.RawMessage `json:"result,omitempty"`
	Error           *TaskError      `json:"error,omitempty"` // reason for the last failed attempt
	Durable         bool            `json:"durable"`
	Function        string          `json:"function,omitempty"` // that the server has chosen for a task without a type
	ParentID        TaskID          `json:"parent_id,omitzero"` // the task that has called this one, or submitted it with its completion
	Called          bool            `json:"called,omitzero"`    // it is a step of its parent
	RunID           TaskID          `json:"run_id,omitzero"`    // the first task of its run; zero: this is the first task
	Steps           int             `json:"steps,omitzero"`     // number of stored steps
	Parents         []Parent        `json:"parents,omitempty"`  // the tasks on which it depends; only when it is leased
	Attempts        []Attempt       `json:"attempts,omitempty"` // the oldest first; in a lease, only one that it resumes

	// Delegators are the functions that have delegated this task and its ancestors, its parent last.
	// It is empty unless the task was delegated; see NewStep.Delegate.
	Delegators []Delegator `json:"delegators,omitempty"`
	// StepsEpoch changes when steps that have ended are changed or forgotten; see StepList.Known. In
	// leases, it also changes after a restart and with the leader.
	StepsEpoch     int        `json:"steps_epoch,omitzero"`
	Questions      []Question `json:"questions,omitempty"`      // the open ones, the oldest first; not when the task is leased
	UnreadMessages int        `json:"unread_messages,omitzero"` // that no step has received
	// Version comes from the last agent that has stored a step, or else from the task's parent.
	// Only agents of this version get the task, as long as one of them is there.
	Version string `json:"version,omitempty"`
	Parked  bool   `json:"parked,omitzero"` // its steps do not fit the code of its last agent; Error says why
	// Undoing says that the task was cancelled or has passed its deadline. Its agent may only run
	// steps that undo its work.
	Undoing bool `json:"undoing,omitzero"`
	// LimitedSteps are the RateLimit.Steps of its queue; only when the task is leased.
	LimitedSteps []string `json:"limited_steps,omitempty"`
}

// Delegator is a function that has delegated work.
type Delegator struct {
	Queue    string `json:"queue"`
	Function string `json:"function,omitempty"` // empty: its agent lists no functions
}

// Parent is the outcome of a task on which a leased task depends.
type Parent struct {
	TaskID        TaskID          `json:"task_id"`
	Type          string          `json:"type,omitempty"`
	Status        TaskStatus      `json:"status"`
	Result        json.RawMessage `json:"result,omitempty"`
	ResultOmitted bool            `json:"result_omitted,omitempty"` // it was too large: read the task
	Error         *TaskError      `json:"error,omitempty"`
}

// LeaseRequest asks for tasks on behalf of an agent.
type LeaseRequest struct {
	Queue        string `json:"queue,omitempty"` // empty: all queues that the agent serves
	AgentID      string `json:"agent_id"`
	MaxTasks     int    `json:"max_tasks,omitempty"`     // 1 to MaxTaskBatch; 0: 1
	WaitMS       int64  `json:"wait_ms,omitempty"`       // how long to wait for the first task, up to MaxLeaseWaitMillis
	LeaseSeconds int    `json:"lease_seconds,omitempty"` // 0: as the queue says

	// Confirm promises that the caller asks again at once if it gets no tasks. A request that has
	// waited then ends without the tasks that have come, and the next request gets them. So no task
	// goes to a caller that has vanished meanwhile. The methods of package client do all this
	// themselves.
	Confirm bool `json:"-"`
}

// Check returns an error unless the request is valid. The error names the field and the value.
func (r *LeaseRequest) Check() error {
	if r.Queue != "" {
		if err := CheckName("queue", r.Queue); err != nil {
			return err
		}
	}
	if err := CheckName("agent_id", r.AgentID); err != nil {
		return err
	}
	if r.WaitMS < 0 || r.WaitMS > MaxLeaseWaitMillis {
		return Errorf(KindUnprocessable, "wait_ms: value %d invalid, must be from 0 to %d", r.WaitMS, MaxLeaseWaitMillis)
	}
	return checkRanges("",
		rangeCheck{"max_tasks", r.MaxTasks, 0, MaxTaskBatch},
		rangeCheck{"lease_seconds", r.LeaseSeconds, 0, MaxLeaseSeconds})
}

// TaskCall is a call of the agent that holds a task. Each kind uses only some of the fields.
type TaskCall struct {
	Kind    TaskCallKind
	ID      TaskID
	LeaseID LeaseID

	Result       json.RawMessage // CallComplete
	Effects      Effects         // CallComplete
	Error        TaskError       // CallFail; CallRelease: the reason for DelayMS or Park
	Final        bool            // CallFail: do not retry
	RetryAfterMS int64           // CallFail: delay before a retry; 0: the queue's backoff
	NotForMe     bool            // CallRelease: the task belongs to another trade, and the queue learns that
	Extend       int             // CallHeartbeat: new lease time in seconds, from now; 0: the original lease time
	Progress     json.RawMessage // CallHeartbeat
	Request      json.RawMessage // CallRequestInput
	Step         string          // CallRequestInput: name of the step that gets the answer; empty: the server names it

	// CallHeartbeat stores the output and then the steps, all of them or none. OutputOffset is how
	// many items earlier calls under this lease have sent, so that a repeated call adds nothing.
	Steps        []NewStep
	Output       []Output
	OutputOffset int

	// CallRelease can make the task wait, without using an attempt. WaitFor names steps: the task
	// waits until all children among them have ended, or any of the others. Forget names answered
	// questions that the function no longer asks, so that their answers do not count later.
	WaitFor []string
	Forget  []string
	// DelayMS is for a provider that is busy. With WholeQueue, no task of the queue is leased
	// meanwhile.
	DelayMS    int64
	WholeQueue bool
	// Park says that the stored steps do not fit the agent's code. The task waits for another version.
	Park bool
}

// Check returns an error unless the call is valid for its kind. The error names the field and the
// value.
func (c *TaskCall) Check() error {
	switch {
	case c.ID == (TaskID{}):
		return Errorf(KindInvalid, "task_id: is missing")
	case c.LeaseID == 0:
		return Errorf(KindInvalid, "lease_id: is missing")
	}
	switch c.Kind {
	case CallComplete:
		if len(c.Result) > MaxResultBytes {
			return Errorf(KindTooLarge, "result: %d bytes, at most %d are accepted", len(c.Result), MaxResultBytes)
		}
		return c.Effects.Check()
	case CallFail:
		return cmp.Or(c.Error.check(), checkMillis("retry_after_ms", c.RetryAfterMS))
	case CallRelease:
		return c.checkWait()
	case CallHeartbeat:
		if len(c.Progress) > MaxMetadataBytes {
			return Errorf(KindUnprocessable, "progress: %d bytes, at most %d are accepted", len(c.Progress), MaxMetadataBytes)
		}
		return cmp.Or(checkRanges("", rangeCheck{"extend_seconds", c.Extend, 0, MaxLeaseSeconds}), c.checkReport())
	case CallRequestInput:
		if len(c.Request) > MaxMetadataBytes {
			return Errorf(KindUnprocessable, "request: %d bytes, at most %d are accepted", len(c.Request), MaxMetadataBytes)
		}
		return CheckText("step", c.Step, MaxNameBytes)
	}
	return nil
}

// Check returns an error unless a completion may have these effects. The error names the field and
// the value. It does not check whether the points fit their collections.
func (e *Effects) Check() error {
	if e.Empty() {
		return nil // sorting the names would allocate
	}
	points := 0
	for _, name := range slices.Sorted(maps.Keys(e.Points)) {
		if err := CheckCollectionOrPart(name); err != nil {
			return Errorf(KindOf(err), "points: %v", err)
		}
		if points += len(e.Points[name]); points > MaxBatchPoints {
			return Errorf(KindUnprocessable, "points: more than %d of them", MaxBatchPoints)
		}
	}
	count := 0
	for _, queue := range slices.Sorted(maps.Keys(e.Tasks)) {
		if err := CheckName("tasks", queue); err != nil {
			return err
		}
		if count += len(e.Tasks[queue]); count > MaxTaskBatch {
			return Errorf(KindUnprocessable, "tasks: more than %d of them", MaxTaskBatch)
		}
		for i := range e.Tasks[queue] {
			t := &e.Tasks[queue][i]
			if t.OtherQueue != "" {
				return Errorf(KindUnprocessable, "tasks.%.80s[%d].queue: list the task under its queue instead", queue, i)
			}
			if err := t.Check(); err != nil {
				return Errorf(KindOf(err), "tasks.%.80s[%d].%v", queue, i, err)
			}
		}
	}
	if count == 0 {
		return nil
	}
	_, err := ParentsFirst(e.FollowUps())
	return err
}

// FollowUps returns the tasks in one list, sorted by queue, with their queues in OtherQueue. For
// errors, path returns where a task of this list is in the request.
func (e *Effects) FollowUps() (tasks []NewTask, path func(int) string) {
	var within []int
	for _, queue := range slices.Sorted(maps.Keys(e.Tasks)) {
		for i, t := range e.Tasks[queue] {
			t.OtherQueue = queue
			tasks, within = append(tasks, t), append(within, i)
		}
	}
	return tasks, func(i int) string { return fmt.Sprintf("tasks.%.80s[%d]", tasks[i].OtherQueue, within[i]) }
}

// TaskCallKind is the kind of a TaskCall.
type TaskCallKind uint8

// The kinds of calls.
const (
	CallComplete TaskCallKind = iota + 1
	CallFail
	CallRelease
	CallHeartbeat
	CallRequestInput
)

// Effects are writes and tasks that a completion adds. They are applied together with the task's
// result: all or nothing.
type Effects struct {
	Points map[string][]Point   // points to upsert, by collection
	Tasks  map[string][]NewTask // tasks to submit, by queue
	// Memories are stored in one collection. A memory without a source task gets the completed task as
	// its source.
	Memories *MemoryEffects
}

// MemoryEffects are the memories that a completion stores.
type MemoryEffects struct {
	Collection string
	Memories   []Memory
	Dedup      *MemoryDedup
}

// From returns a copy of effects with memories. Memories that lack a source or an author get the
// given ones.
func (e *Effects) From(id TaskID, agent string) *Effects {
	own, memories := *e, *e.Memories
	memories.Memories = slices.Clone(memories.Memories)
	for i := range memories.Memories {
		m := &memories.Memories[i]
		m.SourceTask, m.Author = cmp.Or(m.SourceTask, id.String()), cmp.Or(m.Author, agent)
	}
	own.Memories = &memories
	return &own
}

// Empty reports whether there are no effects.
func (e *Effects) Empty() bool { return len(e.Points)+len(e.Tasks) == 0 && e.Memories == nil }

// CallOutcome is the result of one TaskCall.
type CallOutcome struct {
	Status          TaskStatus
	LeaseExpiresAt  Timestamp // CallHeartbeat
	CancelRequested bool      // CallHeartbeat
	// Tasks are the tasks that CallComplete has submitted, sorted by queue name, and for each queue in
	// the order of the request. For CallHeartbeat, they are the children of its steps.
	Tasks    []TaskID
	Memories []MemoryResult // CallComplete
	// RetryInMS has the function steps of a CallHeartbeat that wait for their next try, and how long.
	// A step with an error that is not in it has failed for good.
	RetryInMS map[string]int64
	// PointsPending says that the completion took effect, but some of its points or memories could not
	// be delivered to their collections yet. They are durable and will be delivered without any
	// further call.
	PointsPending bool
	// Repeated says that an earlier call has completed the task with the same lease and result. This
	// call has stored nothing. Tasks and Memories are empty.
	Repeated bool
	Err      error
}

// TaskScroll selects tasks. A task must match all fields that are set.
type TaskScroll struct {
	Queue  string       `json:"queue,omitempty"`    // empty: any
	Agent  string       `json:"agent_id,omitempty"` // that holds the task or held it last; empty: any
	Status []TaskStatus `json:"status,omitzero"`    // nil: any; empty: none
	Type   string       `json:"type,omitempty"`     // empty: any
	Tags   []string     `json:"tags,omitzero"`      // that the task must have
	Filter *Filter      `json:"filter,omitempty"`   // tested on the task as JSON, so payload.user is a field of its payload; nil: any
	After  TaskID       `json:"after,omitzero"`     // only tasks with lower ids, which are older; zero: all
	Limit  int          `json:"limit,omitempty"`    // 1 to MaxTaskBatch; 0: DefaultTaskLimit

	// MaxBytes ends the page early, after the task with which it reaches this size; 0: no limit.
	MaxBytes int `json:"-"`
}

// SelectsStatus reports whether tasks with a status may be selected.
func (s *TaskScroll) SelectsStatus(status TaskStatus) bool {
	return s.Status == nil || slices.Contains(s.Status, status)
}

// DefaultTaskLimit is the size of a page of tasks for which no limit is given.
const DefaultTaskLimit = 100

// HeldBy selects the tasks that an agent holds.
func HeldBy(agent string) TaskScroll {
	return TaskScroll{Agent: agent, Status: []TaskStatus{TaskRunning}, Limit: MaxTaskBatch}
}

// Check returns an error unless the selection is valid. The error names the field and the value.
func (s *TaskScroll) Check() error {
	for _, name := range []struct{ field, value string }{{"queue", s.Queue}, {"agent_id", s.Agent}} {
		if name.value != "" {
			if err := CheckName(name.field, name.value); err != nil {
				return err
			}
		}
	}
	if s.Type != "" {
		if err := CheckLabel("type", s.Type); err != nil {
			return err
		}
	}
	if err := checkLabels("tags", s.Tags, MaxTaskTags); err != nil {
		return err
	}
	return checkRanges("",
		rangeCheck{"status", len(s.Status), 0, int(TaskCancelled)},
		rangeCheck{"limit", s.Limit, 0, MaxTaskBatch})
}

// TaskEvent is a change of a task.
type TaskEvent struct {
	ID       uint64          `json:"id"` // ascending over all tasks
	Type     string          `json:"type"`
	Time     Timestamp       `json:"time"`
	TaskID   TaskID          `json:"task_id"`
	Queue    string          `json:"queue"`
	Status   TaskStatus      `json:"status"`
	Attempt  int             `json:"attempt"`
	AgentID  string          `json:"agent_id,omitempty"`
	Progress json.RawMessage `json:"progress,omitempty"`
	Error    *TaskError      `json:"error,omitempty"`

	FairnessKey string `json:"-"` // of the task; clients do not get it
}
