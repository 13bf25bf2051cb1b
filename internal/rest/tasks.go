package rest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// newTaskJSON is a task in a request.
type newTaskJSON struct {
	api.NewTask
	Priority            *priorityJSON `json:"priority,omitempty"`
	Metadata            payloadJSON   `json:"metadata,omitempty"`
	Queue               narrowingName `json:"queue,omitempty"`
	AgentID             narrowingName `json:"agent_id,omitempty"`
	Ref                 string        `json:"ref,omitempty"`
	DependsOn           []string      `json:"depends_on,omitempty"` // ids, and refs of tasks in the same body
	OnDependencyFailure failureJSON   `json:"on_dependency_failure,omitempty"`
}

func (t *newTaskJSON) task() (api.NewTask, error) {
	out := t.NewTask
	out.Ref, out.OtherQueue, out.AgentID = t.Ref, string(t.Queue), string(t.AgentID)
	for _, parent := range t.DependsOn {
		if id, err := api.ParseTaskID(parent); err == nil {
			out.DependsOn = append(out.DependsOn, id)
		} else {
			out.DependsOnRefs = append(out.DependsOnRefs, parent)
		}
	}
	out.Priority, out.Metadata = (*int)(t.Priority), json.RawMessage(t.Metadata)
	out.RunOnDependencyFailure = t.OnDependencyFailure == runOnFailure
	return out, nil
}

func newTaskOf(t api.NewTask) newTaskJSON {
	out := newTaskJSON{NewTask: t, Priority: (*priorityJSON)(t.Priority), Metadata: payloadJSON(t.Metadata)}
	out.Ref, out.Queue, out.AgentID = t.Ref, narrowingName(t.OtherQueue), narrowingName(t.AgentID)
	for _, id := range t.DependsOn {
		out.DependsOn = append(out.DependsOn, id.String())
	}
	out.DependsOn = append(out.DependsOn, t.DependsOnRefs...)
	if t.RunOnDependencyFailure {
		out.OnDependencyFailure = runOnFailure
	}
	return out
}

// priorityJSON is a number, or one of the words low, normal and high.
type priorityJSON int

var priorityWords = map[string]priorityJSON{"low": 2, "normal": 4, "high": 7}

func (p *priorityJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	if raw.Kind() == '"' {
		var word string
		if err := decodeInner(raw, &word); err != nil {
			return err
		}
		if n, ok := priorityWords[word]; ok {
			*p = n
			return nil
		}
	} else if jsonv2.Unmarshal(raw, (*int)(p)) == nil {
		return nil
	}
	return api.Errorf(api.KindInvalid, "expected an integer from 0 to %d, low, normal or high, got %s",
		api.MaxPriority, api.Excerpt(raw))
}

// failureJSON says what happens to a task after a task on which it depends has failed: the
// dependent task also fails, or it runs anyway.
type failureJSON string

const (
	failOnFailure failureJSON = "fail"
	runOnFailure  failureJSON = "run"
)

func (f *failureJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if err := jsonv2.UnmarshalDecode(d, (*string)(f)); err != nil {
		return err
	}
	switch *f {
	case "", failOnFailure, runOnFailure:
		return nil
	}
	return api.Errorf(api.KindInvalid, "expected fail or run, got %s", api.Excerpt(*f))
}

// Submission is the body of a submission: one task, or a list. The two have different responses.
type Submission struct {
	Tasks []api.NewTask
	Many  bool
}

// NewTasks is the body of a submission of several tasks.
type NewTasks struct {
	Tasks *[]api.NewTask `json:"tasks"`
}

// ReadSubmission reads the body of POST /queues/{queue}/tasks.
func ReadSubmission(body []byte) (s Submission, err error) {
	var b struct {
		newTaskJSON
		NewTasks
	}
	if err := decodeOwn(body, &b); err != nil {
		return s, err
	}
	if b.Tasks == nil {
		one, _ := b.task()
		if len(one.DependsOnRefs) > 0 { // there is no other task
			_, err := api.ParseTaskID(one.DependsOnRefs[0])
			return s, InBody(fmt.Errorf("depends_on[%d]: %w", slices.Index(b.DependsOn, one.DependsOnRefs[0]), err))
		}
		return Submission{Tasks: []api.NewTask{one}}, one.Check()
	}
	if err := checkAlone("tasks", "task", b.newTaskJSON); err != nil {
		return s, err
	}
	return Submission{*b.Tasks, true}, CheckTasks(*b.Tasks)
}

// CheckTasks checks the tasks of one request.
func CheckTasks(tasks []api.NewTask) error {
	if len(tasks) > api.MaxTaskBatch {
		return api.Errorf(api.KindUnprocessable, "tasks: %d of them, at most %d are accepted",
			len(tasks), api.MaxTaskBatch)
	}
	for i := range tasks {
		if err := tasks[i].Check(); err != nil {
			return api.Errorf(api.KindOf(err), "tasks[%d].%v", i, err)
		}
	}
	_, err := api.ParentsFirst(tasks, api.TaskPath)
	return err
}

// Refusal says in a response why something was refused.
type Refusal struct {
	Error        string   `json:"error,omitempty"`
	Code         api.Code `json:"code,omitempty"`
	Effect       string   `json:"effect,omitempty"` // api.Effect.String
	RetryAfterMS int64    `json:"retry_after_ms,omitempty"`
	HTTPStatus   int      `json:"http_status,omitempty"` // of one item, or in a stream: what it would get alone
}

// SubmittedTasks is the response to a submission of several tasks.
type SubmittedTasks struct {
	Tasks []SubmittedTask `json:"tasks"`
}

// SubmittedTask is the response for one of several tasks.
type SubmittedTask struct {
	api.Submitted
	Error      string   `json:"error"` // not empty: the task was refused
	Code       api.Code `json:"code"`
	Effect     string   `json:"effect"`
	HTTPStatus int      `json:"http_status"`
}

// Refusal returns why the task was refused.
func (t SubmittedTask) Refusal() Refusal {
	return Refusal{Error: t.Error, Code: t.Code, Effect: t.Effect, RetryAfterMS: t.RetryAfterMS, HTTPStatus: t.HTTPStatus}
}

// MarshalJSON implements json.Marshaler.
func (t SubmittedTask) MarshalJSON() ([]byte, error) {
	if t.Error == "" {
		return Marshal(t.Submitted)
	}
	return Marshal(t.Refusal())
}

// taskJSON is a task in a response.
type taskJSON struct {
	api.Task
	AgentID             string      `json:"agent_id,omitempty"`        // the agent that holds the task
	PinnedAgentID       string      `json:"pinned_agent_id,omitempty"` // the only agent that may get the task
	OnDependencyFailure failureJSON `json:"on_dependency_failure,omitempty"`
}

func taskOf(t api.Task) taskJSON {
	out := taskJSON{Task: t, AgentID: t.Agent, PinnedAgentID: t.NewTask.AgentID}
	if len(t.DependsOn) > 0 {
		out.OnDependencyFailure = failOnFailure
		if t.RunOnDependencyFailure {
			out.OnDependencyFailure = runOnFailure
		}
	}
	return out
}

func (t *taskJSON) task() (api.Task, error) {
	out := t.Task
	out.Agent, out.NewTask.AgentID = t.AgentID, t.PinnedAgentID
	out.RunOnDependencyFailure = t.OnDependencyFailure == runOnFailure
	return out, nil
}

// Tasks is a list of tasks in a response.
type Tasks struct {
	Tasks []api.Task `json:"tasks"`
}

// ExportedTasks is the body of POST /tasks/restore.
type ExportedTasks struct {
	Tasks []api.ExportedTask `json:"tasks"`
}

// TaskPage is a page of tasks in a response.
type TaskPage struct {
	NextAfter *api.TaskID `json:"next_after"` // nil on the last page
	Tasks
}

// TaskResult is the current state of a task, with its result if there is one.
type TaskResult struct {
	TaskID       api.TaskID      `json:"task_id"`
	Status       api.TaskStatus  `json:"status"`
	Attempt      int             `json:"attempt"`
	Progress     json.RawMessage `json:"progress,omitempty"`
	InputRequest json.RawMessage `json:"input_request,omitempty"`
	Result       json.RawMessage `json:"result,omitempty"`
	Error        *api.TaskError  `json:"error,omitempty"`
}

// TaskResultOf returns the result of a task.
func TaskResultOf(t *api.Task) TaskResult {
	return TaskResult{TaskID: t.ID, Status: t.Status, Attempt: t.Attempt, Progress: t.Progress,
		InputRequest: t.InputRequest, Result: t.Result, Error: t.Error}
}

// TaskResults is the response with the results of several tasks.
type TaskResults struct {
	Tasks []TaskResult `json:"tasks"`
}

// AwaitTasks is the body of POST /tasks/results.
type AwaitTasks struct {
	TaskIDs []api.TaskID `json:"task_ids"`
	WaitMS  int64        `json:"wait_ms,omitempty"`
	Until   string       `json:"until,omitempty"` // which of the tasks must have ended: UntilAll or UntilAny
}

// These are the values of AwaitTasks.Until.
const (
	UntilAll = "all" // the default
	UntilAny = "any"
)

// Check returns an error unless the request is valid.
func (a *AwaitTasks) Check() error {
	switch {
	case len(a.TaskIDs) < 1 || len(a.TaskIDs) > api.MaxTaskBatch:
		return OutOfRange("task_ids", len(a.TaskIDs), fmt.Sprintf("from 1 to %d tasks", api.MaxTaskBatch))
	case a.WaitMS < 0 || a.WaitMS > api.MaxLeaseWaitMillis:
		return OutOfRange("wait_ms", a.WaitMS, fmt.Sprintf("from 0 to %d", api.MaxLeaseWaitMillis))
	case a.Until != "" && a.Until != UntilAll && a.Until != UntilAny:
		return OutOfRange("until", a.Until, "all or any")
	}
	return nil
}

// taskSelectionJSON selects tasks.
type taskSelectionJSON struct {
	api.TaskScroll
	Queue  *selectingName `json:"queue"`
	Agent  *selectingName `json:"agent_id"`
	Type   *selectingName `json:"type"`
	Filter *filterJSON    `json:"filter"`
}

func (s *taskSelectionJSON) selection() api.TaskScroll {
	out := s.TaskScroll
	out.Queue, out.Agent, out.Type = s.Queue.name(), s.Agent.name(), s.Type.name()
	out.Filter = s.Filter.filter()
	return out
}

// selectingName is the name by which a request selects. The usual cause of an empty name is a
// variable in the client that was not set, and that must not select the tasks of all queues.
type selectingName string

func (s *selectingName) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if err := jsonv2.UnmarshalDecode(d, (*string)(s)); err != nil {
		return err
	}
	if *s == "" {
		return api.Errorf(api.KindUnprocessable, "is empty, which selects nothing; leave this out to select all")
	}
	return nil
}

// narrowingName is an optional name that narrows what a request does. It must not be empty, for the
// same reason as a selectingName.
type narrowingName string

func (n *narrowingName) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	null := d.PeekKind() == 'n'
	if err := jsonv2.UnmarshalDecode(d, (*string)(n)); err != nil || null || *n != "" {
		return err
	}
	return api.Errorf(api.KindUnprocessable, "is empty; give a name, or leave this out")
}

// ReadRoute reads the body of POST /route.
func ReadRoute(body []byte) (api.RouteRequest, error) {
	var b struct {
		api.RouteRequest
		AgentID narrowingName `json:"agent_id"`
	}
	if err := decodeOwn(body, &b); err != nil {
		return api.RouteRequest{}, err
	}

	b.RouteRequest.AgentID = string(b.AgentID)
	return b.RouteRequest, b.Check()
}

// ReadAgent reads the body of PUT /agents/{agent}.
func ReadAgent(body []byte) (api.AgentConfig, error) {
	var b struct {
		api.AgentConfig
		Capacity *int `json:"capacity"`
	}
	if err := decodeOwn(body, &b); err != nil {
		return api.AgentConfig{}, err
	}
	capacity, err := notZero("capacity", b.Capacity)
	if err != nil {
		return api.AgentConfig{}, err
	}

	b.AgentConfig.Capacity = capacity
	return b.AgentConfig, b.Check()
}

// notZero returns an optional limit, or 0 if it is absent. It refuses a limit of 0, which must not
// allow more than a limit of 1.
func notZero[T int | float64](field string, limit *T) (T, error) {
	if limit == nil {
		return 0, nil
	}
	if *limit == 0 {
		return 0, OutOfRange(field, 0, "greater than 0, or left out")
	}
	return *limit, nil
}

// ReadLease reads the body of POST /tasks/lease.
func ReadLease(body []byte) (api.LeaseRequest, error) {
	var b struct {
		api.LeaseRequest
		Queue    selectingName `json:"queue"`
		MaxTasks *int          `json:"max_tasks"`
	}
	if err := decodeOwn(body, &b); err != nil {
		return api.LeaseRequest{}, err
	}
	maxTasks, err := notZero("max_tasks", b.MaxTasks)
	if err != nil {
		return api.LeaseRequest{}, err
	}

	b.LeaseRequest.MaxTasks = maxTasks
	b.LeaseRequest.Queue = string(b.Queue)
	return b.LeaseRequest, b.Check()
}

// name returns the name, or "" if the field is absent.
func (s *selectingName) name() string {
	if s == nil {
		return ""
	}
	return string(*s)
}

// taskScrollJSON selects a page of tasks.
type taskScrollJSON struct {
	taskSelectionJSON
	Limit *int `json:"limit"`
}

// ReadTaskScroll reads the body of POST /tasks/scroll and /tasks/count.
func ReadTaskScroll(body []byte) (api.TaskScroll, error) {
	var b taskScrollJSON
	if err := decodeSelecting(body, &b, 1); err != nil {
		return b.TaskScroll, err
	}
	s := b.selection()
	s.Limit = api.DefaultTaskLimit
	if b.Limit != nil {
		if s.Limit = *b.Limit; s.Limit == 0 {
			return s, OutOfRange("limit", 0, "1 or larger")
		}
	}
	return s, s.Check()
}

// ReadTaskChange reads the body of POST /tasks/change.
func ReadTaskChange(body []byte) (api.TaskChange, error) {
	var b struct {
		api.TaskChange
		Select   taskSelectionJSON `json:"select"`
		Priority *priorityJSON     `json:"priority"`
		Metadata payloadJSON       `json:"metadata"`
	}
	if err := decodeSelecting(body, &b, 2); err != nil {
		return b.TaskChange, err
	}
	c := b.TaskChange
	c.Select, c.Priority, c.Metadata = b.Select.selection(), (*int)(b.Priority), json.RawMessage(b.Metadata)
	if f := b.Select.Filter; f != nil {
		c.Select.Filter = &f.Filter // even an empty one, so that Check refuses it
	}
	return c, c.Check()
}

// ChangedTasks is the response to a change of several tasks.
type ChangedTasks struct {
	Changed   int         `json:"changed"`
	NextAfter *api.TaskID `json:"next_after"` // nil: all selected tasks were changed
}

// statusesJSON is a status or an array of statuses.
type statusesJSON []api.TaskStatus

func (s *statusesJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if d.PeekKind() == '"' {
		*s = make(statusesJSON, 1)
		return jsonv2.UnmarshalDecode(d, &(*s)[0])
	}
	return (*list[api.TaskStatus])(s).UnmarshalJSONFrom(d)
}

// Redrive is the body of POST /queues/{queue}/dead_letters/redrive.
type Redrive struct {
	TaskIDs []api.TaskID `json:"task_ids,omitzero"` // nil: all; empty: none
}

// ReadRedrive reads the body of POST /queues/{queue}/dead_letters/redrive.
func ReadRedrive(body []byte) (r Redrive, err error) {
	if err = decodeSelecting(body, &r, 1); err == nil && len(r.TaskIDs) > api.MaxTaskBatch {
		err = api.Errorf(api.KindUnprocessable, "task_ids: %d of them, at most %d are accepted",
			len(r.TaskIDs), api.MaxTaskBatch)
	}
	return r, err
}

// ReadQueueSettings checks the form of the body of PUT or PATCH /queues/{queue}, and returns it for
// api.QueuePatch. Whether the settings are valid together depends on those that the queue has.
func ReadQueueSettings(body []byte) ([]byte, error) {
	if err := new(api.QueueConfig).Merge(body); err != nil {
		return nil, bodyError(err)
	}

	// These limits are off when they are 0, which a client could mistake for "nothing is allowed".
	type rate struct {
		PerSecond *float64 `json:"per_second"`
	}
	var given struct {
		Rate     rate `json:"rate_limit"`
		Fairness struct {
			MaxInFlight *int `json:"max_in_flight_per_key"`
			MaxRuns     *int `json:"max_runs_per_key"`
			Rate        rate `json:"rate_limit_per_key"`
		} `json:"fairness"`
	}
	if err := decode(body, &given); err != nil {
		return nil, err
	}
	_, rateErr := notZero("rate_limit.per_second", given.Rate.PerSecond)
	_, keyErr := notZero("fairness.max_in_flight_per_key", given.Fairness.MaxInFlight)
	_, keyRateErr := notZero("fairness.rate_limit_per_key.per_second", given.Fairness.Rate.PerSecond)
	_, runsErr := notZero("fairness.max_runs_per_key", given.Fairness.MaxRuns)
	if err := cmp.Or(rateErr, keyErr, runsErr, keyRateErr); err != nil {
		return nil, err
	}

	return slices.Clone(body), nil
}

// These types are lists in responses.
type (
	// Queues has all queues.
	Queues struct {
		Queues []api.QueueInfo `json:"queues"`
	}
	// Agents has all agents.
	Agents struct {
		Agents []api.Agent `json:"agents"`
	}
	// Decisions has the routing decisions about a task.
	Decisions struct {
		Decisions []api.Decision `json:"decisions"`
	}
	// Steps is a page of the steps of a task.
	Steps struct {
		NextAfter *int       `json:"next_after"` // nil on the last page
		Steps     []api.Step `json:"steps"`
	}
	// States is a page of states.
	States struct {
		NextAfter *string     `json:"next_after"` // nil on the last page
		States    []api.State `json:"states"`
	}
)
