package wire

import (
	"bytes"
	"fmt"
	"unicode/utf8"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/tinylib/msgp/msgp"

	"github.com/vectord/vectord/api"
)

// The functions in this file convert messages to the types of package api and back. A converted
// value shares no memory with the frame of its message, because the frame's buffer is reused.

// text checks JSON text and returns a copy of it, or nil if r is nil.
func (r Raw) text(field string, limit int) ([]byte, error) {
	switch {
	case r == nil:
		return nil, nil
	case len(r) > limit:
		return nil, api.Errorf(api.KindTooLarge, "%s: %d bytes, at most %d are accepted", field, len(r), limit)
	case !validJSON(r):
		return nil, api.Errorf(api.KindInvalid, "%s: not valid JSON", field)
	}
	return bytes.Clone(r), nil
}

// validJSON reports whether b is a single JSON value in valid UTF-8, without duplicate names in an
// object, and nested at most as deeply as payloads may be.
func validJSON(b []byte) bool {
	brackets := bytes.Count(b, []byte{'{'}) + bytes.Count(b, []byte{'['}) // counting is faster than checking the nesting
	return (brackets <= api.MaxPayloadDepth || api.JSONDepth(b) <= api.MaxPayloadDepth) &&
		jsontext.Value(b).IsValid()
}

// NewTask converts the message to a task.
func (t *NewTask) NewTask() (out api.NewTask, err error) {
	if !utf8.ValidString(t.IdempotencyKey) || !utf8.ValidString(t.Text) {
		return out, api.Errorf(api.KindInvalid, "idempotency_key or text is not valid UTF-8")
	}
	out = api.NewTask{
		Type:           t.Type,
		Vector:         t.Vector,
		Text:           t.Text,
		Tags:           t.Tags,
		AgentID:        t.AgentID,
		Priority:       t.Priority,
		FairnessKey:    t.FairnessKey,
		FairnessWeight: t.FairnessWeight,
		RunAt:          api.Timestamp(t.RunAt),
		DelayMS:        t.DelayMS,
		Deadline:       api.Timestamp(t.Deadline),
		TimeoutSeconds: t.TimeoutSeconds,
		MaxAttempts:    t.MaxAttempts,
		IdempotencyKey: t.IdempotencyKey,
		StateRefs:      t.StateRefs,
		TraceParent:    t.TraceParent}
	for _, id := range t.DependsOn {
		out.DependsOn = append(out.DependsOn, api.TaskID(id))
	}
	switch t.OnDependencyFailure {
	case "", "fail":
	case onFailureRun:
		out.RunOnDependencyFailure = true
	default:
		return out, api.Errorf(api.KindInvalid,
			"on_dependency_failure: %.80q, expected fail or run", t.OnDependencyFailure)
	}
	if out.Payload, err = t.Payload.text("payload", api.MaxTaskBytes); err != nil {
		return out, err
	}
	out.Metadata, err = t.Metadata.text("metadata", api.MaxMetadataBytes)
	return out, err
}

const onFailureRun = "run"

// NewTaskOf returns the message for a task. It shares memory with t.
func NewTaskOf(t *api.NewTask) NewTask {
	out := NewTask{
		Payload:        Raw(t.Payload),
		Text:           t.Text,
		Type:           t.Type,
		Vector:         t.Vector,
		Tags:           t.Tags,
		AgentID:        t.AgentID,
		Priority:       t.Priority,
		FairnessKey:    t.FairnessKey,
		FairnessWeight: t.FairnessWeight,
		RunAt:          Time(t.RunAt),
		DelayMS:        t.DelayMS,
		Deadline:       Time(t.Deadline),
		TimeoutSeconds: t.TimeoutSeconds,
		MaxAttempts:    t.MaxAttempts,
		IdempotencyKey: t.IdempotencyKey,
		StateRefs:      t.StateRefs,
		Metadata:       Raw(t.Metadata),
		TraceParent:    t.TraceParent}
	for _, id := range t.DependsOn {
		out.DependsOn = append(out.DependsOn, TaskID(id))
	}
	if t.RunOnDependencyFailure {
		out.OnDependencyFailure = onFailureRun
	}
	return out
}

// SubmittedOf returns the message for the result of submitting a task.
func SubmittedOf(s *api.Submitted) Submitted {
	if s.Err != nil {
		e := ErrorOf(s.Err)
		return Submitted{Code: e.Code, Error: e.Text, Effect: e.Effect, HTTPStatus: e.Status, RetryAfterMS: e.RetryAfterMS}
	}
	return Submitted{Code: CodeOK, TaskID: TaskID(s.TaskID), Status: s.Status.String(), Admission: s.Admission.String(),
		RetryAfterMS: s.RetryAfterMS, Deduplicated: s.Deduplicated, Position: s.Position, Durable: s.Durable,
		Truncated: s.Truncated}
}

// Refusal returns why the task was refused, or nil if it was accepted.
func (s *Submitted) Refusal() *Error {
	return refusal(s.Code, s.Error, s.Effect, s.HTTPStatus, s.RetryAfterMS)
}

func refusal(code, text, effect string, status int, retryAfterMS int64) *Error {
	if code == CodeOK {
		return nil
	}
	return &Error{Status: status, Code: code, Text: text, Effect: effect, RetryAfterMS: retryAfterMS}
}

// Submitted converts the message to a result. If the task was refused, the result is zero; see
// Refusal.
func (s *Submitted) Submitted() (out api.Submitted, err error) {
	out = api.Submitted{TaskID: api.TaskID(s.TaskID), RetryAfterMS: s.RetryAfterMS, Deduplicated: s.Deduplicated,
		Position: s.Position, Durable: s.Durable, Truncated: s.Truncated}
	if s.Refusal() != nil {
		return api.Submitted{}, nil
	}
	if err := out.Admission.UnmarshalText([]byte(s.Admission)); err != nil {
		return out, err
	}
	return out, out.Status.UnmarshalText([]byte(s.Status))
}

// LeasedOf returns the message for a leased task. It shares memory with t.
func LeasedOf(t *api.Task) Leased {
	out := Leased{
		TaskID:         TaskID(t.ID),
		Queue:          t.Queue,
		LeaseID:        LeaseID(t.LeaseID),
		LeaseExpiresAt: Time(t.LeaseExpiresAt),
		Attempt:        t.Attempt,
		Payload:        Raw(t.Payload),
		Text:           t.Text,
		Type:           t.Type,
		Tags:           t.Tags,
		Priority:       t.Priority,
		FairnessKey:    t.FairnessKey,
		CreatedAt:      Time(t.CreatedAt),
		Deadline:       Time(t.Deadline),
		TimeoutSeconds: t.TimeoutSeconds,
		MaxAttempts:    t.MaxAttempts,
		StateRefs:      t.StateRefs,
		Metadata:       Raw(t.Metadata),
		TraceParent:    t.TraceParent,
		InputRequest:   Raw(t.InputRequest),
		InputResponse:  Raw(t.InputResponse),
		Error:          errorOf(t.Error)}
	for i := range t.Parents {
		p := &t.Parents[i]
		out.Parents = append(out.Parents, Parent{TaskID(p.TaskID), p.Type, p.Status.String(), Raw(p.Result),
			p.ResultOmitted, errorOf(p.Error)})
	}
	return out
}

// Task converts the message to the leased task.
func (l *Leased) Task() api.Task {
	t := api.Task{
		ID:             api.TaskID(l.TaskID),
		Queue:          l.Queue,
		Status:         api.TaskRunning,
		Attempt:        l.Attempt,
		LeaseID:        api.LeaseID(l.LeaseID),
		LeaseExpiresAt: api.Timestamp(l.LeaseExpiresAt),
		CreatedAt:      api.Timestamp(l.CreatedAt),
		InputRequest:   bytes.Clone(l.InputRequest),
		InputResponse:  bytes.Clone(l.InputResponse)}
	t.NewTask = api.NewTask{
		Payload:        bytes.Clone(l.Payload),
		Text:           l.Text,
		Type:           l.Type,
		Tags:           l.Tags,
		Priority:       l.Priority,
		FairnessKey:    l.FairnessKey,
		Deadline:       api.Timestamp(l.Deadline),
		TimeoutSeconds: l.TimeoutSeconds,
		MaxAttempts:    l.MaxAttempts,
		StateRefs:      l.StateRefs,
		Metadata:       bytes.Clone(l.Metadata),
		TraceParent:    l.TraceParent}
	t.Error = l.Error.public()
	for i := range l.Parents {
		p := &l.Parents[i]
		parent := api.Parent{TaskID: api.TaskID(p.TaskID), Type: p.Type, Result: bytes.Clone(p.Result),
			ResultOmitted: p.ResultOmitted, Error: p.Error.public()}
		_ = parent.Status.UnmarshalText([]byte(p.Status)) // stays 0 if a newer server sends an unknown status
		t.Parents = append(t.Parents, parent)
	}
	return t
}

// callNames are the names of the calls by kind.
var callNames = [...]string{api.CallComplete: "complete", api.CallFail: "fail", api.CallRelease: "release",
	api.CallHeartbeat: "heartbeat", api.CallRequestInput: "request_input"}

// Limits of the effects of all completions in one frame.
const (
	maxEffectTasks  = api.MaxTaskBatch
	maxEffectPoints = api.MaxBatchPoints
)

// Budget is the number of tasks and points that the completions of a frame may still add.
type Budget struct{ Tasks, Points int }

// FullBudget returns the budget of a frame.
func FullBudget() Budget { return Budget{maxEffectTasks, maxEffectPoints} }

// TaskCall converts the message to a call. If the call adds tasks or points, TaskCall subtracts
// their numbers from *left.
func (c *Call) TaskCall(left *Budget) (out api.TaskCall, err error) {
	for kind, name := range callNames {
		if name == c.Call && name != "" {
			out.Kind = api.TaskCallKind(kind)
		}
	}
	if out.Kind == 0 {
		return out, api.Errorf(api.KindInvalid,
			"call: %.80q, expected complete, fail, release, heartbeat or request_input", c.Call)
	}
	out.ID, out.LeaseID = api.TaskID(c.TaskID), api.LeaseID(c.LeaseID)
	out.RetryAfterMS, out.Extend, out.Final = c.RetryAfterMS, c.ExtendSeconds, c.Retryable != nil && !*c.Retryable
	out.NotForMe = c.NotForMe && out.Kind == api.CallRelease
	if c.Error != nil {
		if len(c.Error.Code) > api.MaxNameBytes || len(c.Error.Message) > api.MaxErrorBytes {
			return out, api.Errorf(api.KindTooLarge,
				"error: the code has at most %d bytes and the message %d", api.MaxNameBytes, api.MaxErrorBytes)
		}
		out.Error = api.TaskError{Code: c.Error.Code, Message: c.Error.Message}
	}
	var result, progress, request []byte
	if result, err = c.Result.text("result", api.MaxResultBytes); err != nil {
		return out, err
	}
	if progress, err = c.Progress.text("progress", api.MaxMetadataBytes); err != nil {
		return out, err
	}
	if request, err = c.Request.text("request", api.MaxTaskBytes); err != nil {
		return out, err
	}
	out.Result, out.Progress, out.Request = result, progress, request
	if out.Effects.Points, err = readEffects(c.Points, "points", &left.Points,
		func(p *Point) (api.Point, error) { return p.Point() }); err != nil {
		return out, err
	}
	out.Effects.Tasks, err = readEffects(c.Tasks, "tasks", &left.Tasks,
		func(t *NewTask) (api.NewTask, error) { return t.NewTask() })
	return out, err
}

// message is a pointer to an M that can be decoded.
type message[M any] interface {
	*M
	UnmarshalMsg([]byte) ([]byte, error)
}

// readEffects decodes a map of arrays and converts their elements. It subtracts the number of
// elements from *left.
func readEffects[M, T any, P message[M]](b Nested, field string, left *int, convert func(*M) (T, error)) (out map[string][]T, err error) {
	if len(b) == 0 || msgp.IsNil(b) {
		return nil, nil
	}
	names, rest, err := msgp.ReadMapHeaderBytes(b)
	if err != nil {
		return nil, api.Errorf(api.KindInvalid, "%s: expected a map", field)
	}
	out = map[string][]T{}
	for range names {
		var name string
		var n uint32
		if name, rest, err = msgp.ReadStringBytes(rest); err == nil {
			n, rest, err = msgp.ReadArrayHeaderBytes(rest)
		}
		switch _, twice := out[name]; {
		case err != nil || twice:
			return nil, api.Errorf(api.KindInvalid, "%s: expected a map of arrays, each name once", field)
		case int64(n) > int64(*left):
			return nil, api.Errorf(api.KindTooLarge, "%s: too many in one frame", field)
		}
		*left -= int(n)
		list := make([]T, n)
		for i := range list {
			var m M
			if rest, err = P(&m).UnmarshalMsg(rest); err == nil {
				list[i], err = convert(&m)
			}
			if err != nil {
				return nil, api.Errorf(kindOf(err), "%s: %.80q, item %d: %v", field, name, i, err)
			}
		}
		out[name] = list
	}
	return out, nil
}

// kindOf returns the kind of an error from a decoder or a check.
func kindOf(err error) api.Kind {
	if k := api.KindOf(err); k != api.KindInternal {
		return k
	}
	return api.KindInvalid
}

// CallOf returns the message for a call. It shares memory with c.
func CallOf(c *api.TaskCall) (out Call, err error) {
	out = Call{Call: callNames[c.Kind], TaskID: TaskID(c.ID), LeaseID: LeaseID(c.LeaseID), Result: Raw(c.Result),
		RetryAfterMS: c.RetryAfterMS, NotForMe: c.NotForMe, ExtendSeconds: c.Extend, Progress: Raw(c.Progress),
		Request: Raw(c.Request)}
	if c.Kind == api.CallFail {
		retryable := !c.Final
		out.Retryable = &retryable
		out.Error = &TaskError{Code: c.Error.Code, Message: c.Error.Message}
	}
	if len(c.Effects.Points) > 0 {
		out.Points = msgp.AppendMapHeader(nil, uint32(len(c.Effects.Points)))
		for name, points := range c.Effects.Points {
			out.Points = msgp.AppendArrayHeader(msgp.AppendString(out.Points, name), uint32(len(points)))
			for i := range points {
				p := PointOf(&points[i])
				if out.Points, err = p.MarshalMsg(out.Points); err != nil {
					return out, err
				}
			}
		}
	}
	if len(c.Effects.Tasks) > 0 {
		out.Tasks = msgp.AppendMapHeader(nil, uint32(len(c.Effects.Tasks)))
		for name, tasks := range c.Effects.Tasks {
			out.Tasks = msgp.AppendArrayHeader(msgp.AppendString(out.Tasks, name), uint32(len(tasks)))
			for i := range tasks {
				if tasks[i].Ref+tasks[i].OtherQueue != "" || len(tasks[i].DependsOnRefs) > 0 {
					return out, api.Errorf(api.KindUnsupported, "tasks.%s[%d]: tasks with a ref must be submitted over HTTP", name, i)
				}
				t := NewTaskOf(&tasks[i])
				if out.Tasks, err = t.MarshalMsg(out.Tasks); err != nil {
					return out, err
				}
			}
		}
	}
	return out, nil
}

// OutcomeOf returns the message for the outcome of a call.
func OutcomeOf(o *api.CallOutcome) Outcome {
	if o.Err != nil {
		e := ErrorOf(o.Err)
		return Outcome{Code: e.Code, Error: e.Text, Effect: e.Effect, HTTPStatus: e.Status, RetryAfterMS: e.RetryAfterMS}
	}
	out := Outcome{Code: CodeOK, Status: o.Status.String(), LeaseExpiresAt: Time(o.LeaseExpiresAt),
		CancelRequested: o.CancelRequested, PointsPending: o.PointsPending, Repeated: o.Repeated}
	for _, id := range o.Tasks {
		out.Tasks = append(out.Tasks, TaskID(id))
	}
	return out
}

// Refusal returns why the call was refused, or nil if it was not.
func (o *Outcome) Refusal() *Error {
	return refusal(o.Code, o.Error, o.Effect, o.HTTPStatus, o.RetryAfterMS)
}

// Outcome converts the message to an outcome. If the call was refused, the outcome is zero; see
// Refusal.
func (o *Outcome) Outcome() (out api.CallOutcome, err error) {
	out = api.CallOutcome{LeaseExpiresAt: api.Timestamp(o.LeaseExpiresAt), CancelRequested: o.CancelRequested,
		PointsPending: o.PointsPending, Repeated: o.Repeated}
	for _, id := range o.Tasks {
		out.Tasks = append(out.Tasks, api.TaskID(id))
	}
	if o.Refusal() != nil {
		return api.CallOutcome{}, nil
	}
	return out, out.Status.UnmarshalText([]byte(o.Status))
}

// Point converts the message to a point.
func (p *Point) Point() (out api.Point, err error) {
	out = api.Point{ID: p.ID.PointID, Vectors: api.Vectors(p.Vector), Expires: int64(p.ExpiresAt)}
	out.Payload, err = p.Payload.text("payload", api.MaxPayloadBytes)
	return out, err
}

// Operation converts the message to an operation that writes the points.
func (u *Upsert) Operation() (op api.Operation, err error) {
	op = api.Operation{Kind: api.OpUpsert, Points: make([]api.Point, len(u.Points))}
	for i := range u.Points {
		if op.Points[i], err = u.Points[i].Point(); err != nil {
			return op, fmt.Errorf("points[%d]: %w", i, err)
		}
	}
	return op, nil
}

// PointOf returns the message for a point. It shares memory with p.
func PointOf(p *api.Point) Point {
	return Point{ID: PointID{p.ID}, Vector: Vectors(p.Vectors), Payload: Raw(p.Payload), ExpiresAt: Time(p.Expires)}
}

// Query converts the message to a query.
func (s *Search) Query() (q api.Query, err error) {
	if len(s.Vector) != 1 || s.Vector[0].Name != "" {
		return q, api.Errorf(api.KindInvalid, "vector: expected one vector, without a name")
	}
	if s.Limit < 1 || min(s.Offset, s.HNSWEf) < 0 {
		return q, api.Errorf(api.KindUnprocessable,
			"limit %d, offset %d, hnsw_ef %d: must be from 1 (offset, hnsw_ef: 0)", s.Limit, s.Offset, s.HNSWEf)
	}
	q = api.Query{
		Nearest:        &api.Example{Vector: s.Vector[0].Vector},
		Using:          s.Using,
		Limit:          min(s.Limit, api.MaxLimit),
		Offset:         min(s.Offset, api.MaxLimit),
		ScoreThreshold: s.ScoreThreshold,
		Params:         api.SearchParams{HNSWEf: s.HNSWEf, Exact: s.Exact},
		Select:         api.Selection{Payload: s.WithPayload, Vectors: s.WithVector}}
	if s.Filter != nil {
		q.Filter, err = api.ParseFilter(bytes.Clone(s.Filter))
	}
	return q, err
}

// HitsOf returns the message for the hits of a search. It shares memory with hits.
func HitsOf(hits []api.Hit) *Hits {
	out := &Hits{Points: make([]Hit, len(hits))}
	for i := range hits {
		h := &hits[i]
		out.Points[i] = Hit{
			ID:        PointID{h.ID},
			Version:   h.Version,
			Score:     h.Score,
			Vector:    Vectors(h.Vectors),
			Payload:   Raw(h.Payload),
			ExpiresAt: Time(h.Expires)}
	}
	return out
}

// Hits converts the message to hits.
func (h *Hits) Hits() []api.Hit {
	out := make([]api.Hit, len(h.Points))
	for i := range h.Points {
		p := &h.Points[i]
		out[i] = api.Hit{Score: p.Score, Record: api.Record{
			ID:      p.ID.PointID,
			Version: p.Version,
			Vectors: api.Vectors(p.Vector),
			Payload: bytes.Clone(p.Payload),
			Expires: int64(p.ExpiresAt)}}
	}
	return out
}

func errorOf(e *api.TaskError) *TaskError {
	if e == nil {
		return nil
	}
	return &TaskError{Code: e.Code, Message: e.Message}
}

func (e *TaskError) public() *api.TaskError {
	if e == nil {
		return nil
	}
	return &api.TaskError{Code: e.Code, Message: e.Message}
}
