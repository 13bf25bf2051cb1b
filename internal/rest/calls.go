package rest

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/vectord/vectord/api"
)

// This file has the calls of agents about the tasks that they hold. Each kind of call has a body of
// its own.

// Complete is the body of POST /tasks/{task}/complete.
type Complete struct {
	LeaseID  api.LeaseID              `json:"lease_id"`
	Result   json.RawMessage          `json:"result,omitempty"`
	Points   map[string][]api.Point   `json:"points,omitempty"`
	Tasks    map[string][]api.NewTask `json:"tasks,omitempty"`
	Memories *memoryEffectsJSON       `json:"memories,omitempty"`
}

// Named is a call in the body of a request about several tasks.
type Named[B any] struct {
	TaskID api.TaskID `json:"task_id"`
	Call   B          `json:",embed"`
}

// Several is the body of a request about several tasks, such as POST /tasks/complete.
type Several[B any] struct {
	Tasks *[]Named[B] `json:"tasks"`
}

// CompletionsOf returns the body of POST /tasks/complete.
func CompletionsOf(calls []api.TaskCall) Several[Complete] {
	tasks := make([]Named[Complete], len(calls))
	for i := range calls {
		tasks[i] = Named[Complete]{calls[i].ID, completeOf(&calls[i])}
	}
	return Several[Complete]{&tasks}
}

// ReleasesOf returns the body of POST /tasks/release.
func ReleasesOf(calls []api.TaskCall) Several[Release] {
	tasks := make([]Named[Release], len(calls))
	for i := range calls {
		tasks[i] = Named[Release]{calls[i].ID, releaseOf(&calls[i])}
	}
	return Several[Release]{&tasks}
}

// memoryEffectsJSON are the memories that a completion stores: the body of PUT memories plus the
// name of the collection.
type memoryEffectsJSON struct {
	Collection string `json:"collection"`
	MemoryWrite
}

// Fail is the body of POST /tasks/{task}/fail.
type Fail struct {
	LeaseID      api.LeaseID    `json:"lease_id"`
	Error        *api.TaskError `json:"error"`
	Retryable    *bool          `json:"retryable,omitempty"`
	RetryAfterMS int64          `json:"retry_after_ms,omitempty"`
}

// Release is the body of POST /tasks/{task}/release.
type Release struct {
	LeaseID    api.LeaseID   `json:"lease_id"`
	NotForMe   bool          `json:"not_for_me,omitzero"`
	WaitFor    []string      `json:"wait_for,omitempty"`
	Forget     []string      `json:"forget,omitempty"`
	Park       bool          `json:"park,omitzero"`
	DelayMS    int64         `json:"delay_ms,omitzero"`
	WholeQueue bool          `json:"whole_queue,omitzero"`
	Error      api.TaskError `json:"error,omitzero"`
}

// Heartbeat is the body of POST /tasks/{task}/heartbeat. It reports that an agent is still working
// on a task.
type Heartbeat struct {
	TaskID       api.TaskID      `json:"task_id"` // only in POST /tasks/heartbeat; otherwise the path has it
	LeaseID      api.LeaseID     `json:"lease_id"`
	Extend       int             `json:"extend_seconds,omitempty"`
	Progress     json.RawMessage `json:"progress,omitempty"`
	Steps        []api.NewStep   `json:"steps,omitempty"`
	Output       []api.Output    `json:"output,omitempty"`
	OutputOffset int             `json:"output_offset,omitzero"`
}

// Heartbeats is the body of POST /tasks/heartbeat.
type Heartbeats struct {
	Tasks *[]api.TaskCall `json:"tasks"`
}

// Input is the body of POST /tasks/{task}/input: an agent's question, or the response to such a
// question.
type Input struct {
	LeaseID api.LeaseID     `json:"lease_id,omitempty"`
	Request json.RawMessage `json:"request,omitempty"`
	Step    string          `json:"step,omitempty"` // that gets the response to Request

	// These are the fields of api.Answer.
	Response json.RawMessage `json:"response,omitempty"`
	Name     string          `json:"name,omitempty"`
	Attempt  int             `json:"attempt,omitempty"`
	By       string          `json:"by,omitempty"`
}

// TaskMessage is the body of POST /tasks/{task}/messages.
type TaskMessage struct{ api.TaskMessage }

// Check returns an error unless the body is valid.
func (b *TaskMessage) Check() error {
	if b.Message == nil {
		return missing("message")
	}
	if b.Sender != "" {
		return InBody(api.Errorf(api.KindUnprocessable, "sender: comes from the credential, so give a name as by"))
	}
	return b.TaskMessage.Check()
}

// FormatStepRanges returns ranges in the form of the parameter known, such as "1-57,59-400".
func FormatStepRanges(ranges []api.StepRange) string {
	texts := make([]string, len(ranges))
	for i, r := range ranges {
		texts[i] = fmt.Sprintf("%d-%d", r.From, r.To)
	}
	return strings.Join(texts, ",")
}

// ParseStepRanges is the reverse of FormatStepRanges. api.StepList checks the numbers.
func ParseStepRanges(text string) (ranges []api.StepRange, ok bool) {
	for part := range strings.SplitSeq(text, ",") {
		first, last, _ := strings.Cut(part, "-")
		from, fromErr := strconv.Atoi(first)
		to, toErr := strconv.Atoi(last)
		if fromErr != nil || toErr != nil {
			return nil, false
		}
		ranges = append(ranges, api.StepRange{From: from, To: to})
	}
	return ranges, true
}

// callOf returns the body of a call.
func callOf(c api.TaskCall) any {
	switch c.Kind {
	case api.CallComplete:
		return completeOf(&c)
	case api.CallFail:
		retryable := !c.Final
		return Fail{c.LeaseID, &c.Error, &retryable, c.RetryAfterMS}
	case api.CallHeartbeat:
		return Heartbeat{c.ID, c.LeaseID, c.Extend, c.Progress, c.Steps, c.Output, c.OutputOffset}
	case api.CallRequestInput:
		return Input{LeaseID: c.LeaseID, Request: c.Request, Step: c.Step}
	}
	return releaseOf(&c)
}

func releaseOf(c *api.TaskCall) Release {
	return Release{c.LeaseID, c.NotForMe, c.WaitFor, c.Forget, c.Park, c.DelayMS, c.WholeQueue, c.Error}
}

func completeOf(c *api.TaskCall) Complete {
	b := Complete{c.LeaseID, c.Result, c.Effects.Points, c.Effects.Tasks, nil}
	if m := c.Effects.Memories; m != nil {
		b.Memories = &memoryEffectsJSON{m.Collection, MemoryWriteOf(m.Memories, m.Dedup)}
	}
	return b
}

// ReadCall reads the body B of a call about a task.
func ReadCall[B any, P interface {
	*B
	call() (api.TaskCall, error)
}](id api.TaskID, body []byte) (c api.TaskCall, err error) {
	var b B
	if err := decodeOwn(body, &b); err != nil {
		return c, err
	}
	if c, err = P(&b).call(); err != nil {
		return c, err
	}
	return checkCall(id, c)
}

func checkCall(id api.TaskID, c api.TaskCall) (api.TaskCall, error) {
	if c.LeaseID == 0 {
		return c, missing("lease_id")
	}
	c.ID = id
	return c, c.Check()
}

func (b *Complete) call() (c api.TaskCall, err error) {
	c = api.TaskCall{Kind: api.CallComplete, LeaseID: b.LeaseID, Result: b.Result,
		Effects: api.Effects{Points: b.Points, Tasks: b.Tasks}}
	if m := b.Memories; m != nil {
		if err := api.CheckCollectionOrPart(m.Collection); err != nil {
			return c, api.Errorf(api.KindOf(err), "memories.collection: %v", err)
		}
		c.Effects.Memories = &api.MemoryEffects{Collection: m.Collection}
		c.Effects.Memories.Memories, c.Effects.Memories.Dedup, err = m.Write()
	}
	return c, err
}

func (b *Fail) call() (c api.TaskCall, err error) {
	if b.Error == nil {
		return c, missing("error")
	}
	return api.TaskCall{Kind: api.CallFail, LeaseID: b.LeaseID, Error: *b.Error,
		Final: b.Retryable != nil && !*b.Retryable, RetryAfterMS: b.RetryAfterMS}, nil
}

func (b *Release) call() (api.TaskCall, error) {
	return api.TaskCall{Kind: api.CallRelease, LeaseID: b.LeaseID, NotForMe: b.NotForMe, WaitFor: b.WaitFor,
		Forget: b.Forget, Park: b.Park, DelayMS: b.DelayMS, WholeQueue: b.WholeQueue, Error: b.Error}, nil
}

func (b *Heartbeat) call() (api.TaskCall, error) {
	return api.TaskCall{Kind: api.CallHeartbeat, ID: b.TaskID, LeaseID: b.LeaseID, Extend: b.Extend,
		Progress: b.Progress, Steps: b.Steps, Output: b.Output, OutputOffset: b.OutputOffset}, nil
}

// ReadHeartbeats reads the body of POST /tasks/heartbeat.
func ReadHeartbeats(body []byte) ([]api.TaskCall, error) {
	var b Heartbeats
	if err := decodeOwn(body, &b); err != nil {
		return nil, err
	}
	if b.Tasks == nil {
		return nil, missing("tasks")
	}
	return *b.Tasks, CheckCalls(*b.Tasks)
}

// ReadCalls reads the body of a request about several tasks, with a B for each.
func ReadCalls[B any, P interface {
	*B
	call() (api.TaskCall, error)
}](body []byte) ([]api.TaskCall, error) {
	var b Several[B]
	if err := decodeOwn(body, &b); err != nil {
		return nil, err
	}
	if b.Tasks == nil {
		return nil, missing("tasks")
	}
	calls := make([]api.TaskCall, len(*b.Tasks))
	for i := range calls {
		named := &(*b.Tasks)[i]
		c, err := P(&named.Call).call()
		if err != nil {
			return nil, InBody(api.Errorf(api.KindOf(err), "tasks[%d]: %v", i, err))
		}
		c.ID = named.TaskID
		calls[i] = c
	}
	return calls, CheckCalls(calls)
}

// CheckCalls checks the calls of one request. All of them together may add as many tasks, points
// and memories as a single one.
func CheckCalls(calls []api.TaskCall) error {
	if len(calls) > api.MaxTaskBatch {
		return api.Errorf(api.KindUnprocessable, "tasks: %d of them, at most %d are accepted",
			len(calls), api.MaxTaskBatch)
	}
	var tasks, points, memories int
	for i := range calls {
		if err := calls[i].Check(); err != nil {
			return InBody(api.Errorf(api.KindOf(err), "tasks[%d].%v", i, err))
		}
		effects := &calls[i].Effects
		for _, list := range effects.Tasks {
			tasks += len(list)
		}
		for _, list := range effects.Points {
			points += len(list)
		}
		if effects.Memories != nil {
			memories += len(effects.Memories.Memories)
		}
		if tasks > api.MaxTaskBatch || points > api.MaxBatchPoints || memories > api.MaxMemories {
			return api.Errorf(api.KindUnprocessable,
				"tasks: together they add more than %d tasks, %d points or %d memories",
				api.MaxTaskBatch, api.MaxBatchPoints, api.MaxMemories)
		}
	}
	return nil
}

// Check returns an error unless there is either a question or a response.
func (b *Input) Check() error {
	if (b.Request == nil) == (b.Response == nil) {
		return InBody(api.Errorf(api.KindInvalid,
			"exactly one of request, with lease_id, and response must be given, and not null"))
	}
	if (b.Attempt != 0 || b.Name+b.By != "") && b.Response == nil {
		return InBody(api.Errorf(api.KindInvalid, "attempt: belongs to a response, not to a request, and so do name and by"))
	}
	if b.Step != "" && b.Request == nil {
		return InBody(api.Errorf(api.KindInvalid, "step: belongs to a request, not to a response"))
	}
	return nil
}

// Call returns the question as a call.
func (b *Input) Call(id api.TaskID) (api.TaskCall, error) {
	return checkCall(id, api.TaskCall{Kind: api.CallRequestInput, LeaseID: b.LeaseID, Request: b.Request, Step: b.Step})
}

// Outcome is the response to a call.
type Outcome struct {
	TaskID          api.TaskID         `json:"task_id"`
	Status          api.TaskStatus     `json:"status,omitempty"`
	LeaseExpiresAt  api.Timestamp      `json:"lease_expires_at,omitempty"`
	CancelRequested *bool              `json:"cancel_requested,omitempty"` // only for heartbeats
	Tasks           []api.TaskID       `json:"tasks,omitempty"`
	Memories        []api.MemoryResult `json:"memories,omitempty"`
	RetryInMS       map[string]int64   `json:"retry_in_ms,omitempty"`
	PointsPending   bool               `json:"points_pending,omitempty"`
	Repeated        bool               `json:"repeated,omitempty"`
	*Refusal
}

// Outcomes is the response to several calls.
type Outcomes struct {
	Tasks []Outcome `json:"tasks"`
}

// OutcomeOf returns the response to a call that was not refused.
func OutcomeOf(c *api.TaskCall, o *api.CallOutcome) Outcome {
	response := Outcome{TaskID: c.ID, Status: o.Status, LeaseExpiresAt: o.LeaseExpiresAt, Tasks: o.Tasks,
		Memories: o.Memories, RetryInMS: o.RetryInMS, PointsPending: o.PointsPending, Repeated: o.Repeated}
	if c.Kind == api.CallHeartbeat {
		response.CancelRequested = &o.CancelRequested
	}
	return response
}

// Outcome is the reverse of OutcomeOf.
func (o *Outcome) Outcome() api.CallOutcome {
	return api.CallOutcome{Status: o.Status, LeaseExpiresAt: o.LeaseExpiresAt,
		CancelRequested: o.CancelRequested != nil && *o.CancelRequested, Tasks: o.Tasks, Memories: o.Memories,
		RetryInMS: o.RetryInMS, PointsPending: o.PointsPending, Repeated: o.Repeated}
}
