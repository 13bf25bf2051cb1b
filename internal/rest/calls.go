package rest

import (
	"encoding/json"

	"github.com/vectord/vectord"
)

// This file has the calls of agents about the tasks that they hold. Each kind of call has a body of
// its own.

// Complete is the body of POST /tasks/{task}/complete.
type Complete struct {
	LeaseID  vectord.LeaseID              `json:"lease_id"`
	Result   json.RawMessage              `json:"result,omitempty"`
	Points   map[string][]vectord.Point   `json:"points,omitempty"`
	Tasks    map[string][]vectord.NewTask `json:"tasks,omitempty"`
	Memories *memoryEffectsJSON           `json:"memories,omitempty"`
}

// Named is a call in the body of a request about several tasks.
type Named[B any] struct {
	TaskID vectord.TaskID `json:"task_id"`
	Call   B              `json:",embed"`
}

// Several is the body of a request about several tasks, such as POST /tasks/complete.
type Several[B any] struct {
	Tasks *[]Named[B] `json:"tasks"`
}

// CompletionsOf returns the body of POST /tasks/complete.
func CompletionsOf(calls []vectord.TaskCall) Several[Complete] {
	tasks := make([]Named[Complete], len(calls))
	for i := range calls {
		tasks[i] = Named[Complete]{calls[i].ID, completeOf(&calls[i])}
	}
	return Several[Complete]{&tasks}
}

// ReleasesOf returns the body of POST /tasks/release.
func ReleasesOf(calls []vectord.TaskCall) Several[Release] {
	tasks := make([]Named[Release], len(calls))
	for i := range calls {
		tasks[i] = Named[Release]{calls[i].ID, Release{calls[i].LeaseID}}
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
	LeaseID      vectord.LeaseID    `json:"lease_id"`
	Error        *vectord.TaskError `json:"error"`
	Retryable    *bool              `json:"retryable,omitempty"`
	RetryAfterMS int64              `json:"retry_after_ms,omitempty"`
}

// Release is the body of POST /tasks/{task}/release.
type Release struct {
	LeaseID vectord.LeaseID `json:"lease_id"`
}

// Heartbeat is the body of POST /tasks/{task}/heartbeat. It reports that an agent is still working
// on a task.
type Heartbeat struct {
	TaskID   vectord.TaskID  `json:"task_id"` // only in POST /tasks/heartbeat; otherwise the path has it
	LeaseID  vectord.LeaseID `json:"lease_id"`
	Extend   int             `json:"extend_seconds,omitempty"`
	Progress json.RawMessage `json:"progress,omitempty"`
}

// Heartbeats is the body of POST /tasks/heartbeat.
type Heartbeats struct {
	Tasks *[]vectord.TaskCall `json:"tasks"`
}

// Input is the body of POST /tasks/{task}/input: an agent's question, or the response to such a
// question.
type Input struct {
	LeaseID  vectord.LeaseID `json:"lease_id,omitempty"`
	Request  json.RawMessage `json:"request,omitempty"`
	Response json.RawMessage `json:"response,omitempty"`
	Attempt  int             `json:"attempt,omitempty"` // whose question Response answers; 0: any
}

// callOf returns the body of a call.
func callOf(c vectord.TaskCall) any {
	switch c.Kind {
	case vectord.CallComplete:
		return completeOf(&c)
	case vectord.CallFail:
		retryable := !c.Final
		return Fail{c.LeaseID, &c.Error, &retryable, c.RetryAfterMS}
	case vectord.CallHeartbeat:
		return Heartbeat{c.ID, c.LeaseID, c.Extend, c.Progress}
	case vectord.CallRequestInput:
		return Input{LeaseID: c.LeaseID, Request: c.Request}
	}
	return Release{c.LeaseID}
}

func completeOf(c *vectord.TaskCall) Complete {
	b := Complete{c.LeaseID, c.Result, c.Effects.Points, c.Effects.Tasks, nil}
	if m := c.Effects.Memories; m != nil {
		b.Memories = &memoryEffectsJSON{m.Collection, MemoryWriteOf(m.Memories, m.Dedup)}
	}
	return b
}

// ReadCall reads the body B of a call about a task.
func ReadCall[B any, P interface {
	*B
	call() (vectord.TaskCall, error)
}](id vectord.TaskID, body []byte) (c vectord.TaskCall, err error) {
	var b B
	if err := decodeOwn(body, &b); err != nil {
		return c, err
	}
	if c, err = P(&b).call(); err != nil {
		return c, err
	}
	return checkCall(id, c)
}

func checkCall(id vectord.TaskID, c vectord.TaskCall) (vectord.TaskCall, error) {
	if c.LeaseID == 0 {
		return c, missing("lease_id")
	}
	c.ID = id
	return c, c.Check()
}

func (b *Complete) call() (c vectord.TaskCall, err error) {
	c = vectord.TaskCall{Kind: vectord.CallComplete, LeaseID: b.LeaseID, Result: b.Result,
		Effects: vectord.Effects{Points: b.Points, Tasks: b.Tasks}}
	if m := b.Memories; m != nil {
		if err := vectord.CheckCollectionName(m.Collection); err != nil {
			return c, vectord.Errorf(vectord.KindOf(err), "memories.collection: %v", err)
		}
		c.Effects.Memories = &vectord.MemoryEffects{Collection: m.Collection}
		c.Effects.Memories.Memories, c.Effects.Memories.Dedup, err = m.Write()
	}
	return c, err
}

func (b *Fail) call() (c vectord.TaskCall, err error) {
	if b.Error == nil {
		return c, missing("error")
	}
	return vectord.TaskCall{Kind: vectord.CallFail, LeaseID: b.LeaseID, Error: *b.Error,
		Final: b.Retryable != nil && !*b.Retryable, RetryAfterMS: b.RetryAfterMS}, nil
}

func (b *Release) call() (vectord.TaskCall, error) {
	return vectord.TaskCall{Kind: vectord.CallRelease, LeaseID: b.LeaseID}, nil
}

func (b *Heartbeat) call() (vectord.TaskCall, error) {
	return vectord.TaskCall{Kind: vectord.CallHeartbeat, ID: b.TaskID, LeaseID: b.LeaseID, Extend: b.Extend,
		Progress: b.Progress}, nil
}

// ReadHeartbeats reads the body of POST /tasks/heartbeat.
func ReadHeartbeats(body []byte) ([]vectord.TaskCall, error) {
	var b Heartbeats
	if err := decodeOwn(body, &b); err != nil {
		return nil, err
	}
	if b.Tasks == nil {
		return nil, missing("tasks")
	}
	return *b.Tasks, checkCalls(*b.Tasks)
}

// ReadCalls reads the body of a request about several tasks, with a B for each.
func ReadCalls[B any, P interface {
	*B
	call() (vectord.TaskCall, error)
}](body []byte) ([]vectord.TaskCall, error) {
	var b Several[B]
	if err := decodeOwn(body, &b); err != nil {
		return nil, err
	}
	if b.Tasks == nil {
		return nil, missing("tasks")
	}
	calls := make([]vectord.TaskCall, len(*b.Tasks))
	for i := range calls {
		named := &(*b.Tasks)[i]
		c, err := P(&named.Call).call()
		if err != nil {
			return nil, InBody(vectord.Errorf(vectord.KindOf(err), "tasks[%d]: %v", i, err))
		}
		c.ID = named.TaskID
		calls[i] = c
	}
	return calls, checkCalls(calls)
}

// checkCalls checks the calls of one request. All of them together may add as many tasks, points
// and memories as a single one.
func checkCalls(calls []vectord.TaskCall) error {
	if len(calls) > vectord.MaxTaskBatch {
		return vectord.Errorf(vectord.KindUnprocessable, "tasks: %d of them, at most %d are accepted",
			len(calls), vectord.MaxTaskBatch)
	}
	var tasks, points, memories int
	for i := range calls {
		if err := calls[i].Check(); err != nil {
			return InBody(vectord.Errorf(vectord.KindOf(err), "tasks[%d].%v", i, err))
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
		if tasks > vectord.MaxTaskBatch || points > vectord.MaxBatchPoints || memories > vectord.MaxMemories {
			return vectord.Errorf(vectord.KindUnprocessable,
				"tasks: together they add more than %d tasks, %d points or %d memories",
				vectord.MaxTaskBatch, vectord.MaxBatchPoints, vectord.MaxMemories)
		}
	}
	return nil
}

// Check returns an error unless there is either a question or a response.
func (b *Input) Check() error {
	if (b.Request == nil) == (b.Response == nil) {
		return InBody(vectord.Errorf(vectord.KindInvalid, "exactly one of request, with lease_id, and response must be given"))
	}
	if b.Attempt != 0 && b.Response == nil {
		return InBody(vectord.Errorf(vectord.KindInvalid, "attempt: belongs to a response, not to a request"))
	}
	if len(b.Response) > vectord.MaxMetadataBytes {
		return vectord.Errorf(vectord.KindUnprocessable, "response: %d bytes, at most %d are accepted",
			len(b.Response), vectord.MaxMetadataBytes)
	}
	return nil
}

// Call returns the question as a call.
func (b *Input) Call(id vectord.TaskID) (vectord.TaskCall, error) {
	return checkCall(id, vectord.TaskCall{Kind: vectord.CallRequestInput, LeaseID: b.LeaseID, Request: b.Request})
}

// Outcome is the answer to a call.
type Outcome struct {
	TaskID          vectord.TaskID         `json:"task_id"`
	Status          vectord.TaskStatus     `json:"status,omitempty"`
	LeaseExpiresAt  vectord.Timestamp      `json:"lease_expires_at,omitempty"`
	CancelRequested *bool                  `json:"cancel_requested,omitempty"` // only for heartbeats
	Tasks           []vectord.TaskID       `json:"tasks,omitempty"`
	Memories        []vectord.MemoryResult `json:"memories,omitempty"`
	PointsPending   bool                   `json:"points_pending,omitempty"`
	Repeated        bool                   `json:"repeated,omitempty"`
	*Refusal
}

// Outcomes is the answer to several calls.
type Outcomes struct {
	Tasks []Outcome `json:"tasks"`
}

// OutcomeOf returns the answer to a call that was not refused.
func OutcomeOf(c *vectord.TaskCall, o *vectord.CallOutcome) Outcome {
	answer := Outcome{TaskID: c.ID, Status: o.Status, LeaseExpiresAt: o.LeaseExpiresAt, Tasks: o.Tasks,
		Memories: o.Memories, PointsPending: o.PointsPending, Repeated: o.Repeated}
	if c.Kind == vectord.CallHeartbeat {
		answer.CancelRequested = &o.CancelRequested
	}
	return answer
}

// Outcome is the reverse of OutcomeOf.
func (o *Outcome) Outcome() vectord.CallOutcome {
	return vectord.CallOutcome{Status: o.Status, LeaseExpiresAt: o.LeaseExpiresAt,
		CancelRequested: o.CancelRequested != nil && *o.CancelRequested, Tasks: o.Tasks, Memories: o.Memories,
		PointsPending: o.PointsPending, Repeated: o.Repeated}
}
