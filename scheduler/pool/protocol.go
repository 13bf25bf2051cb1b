package pool

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// Error codes that this package gives to failed attempts.
const (
	errorTask      = "task_failed" // if the worker names no other code
	errorTool      = "tool_error"
	errorNoTool    = "no_tool"
	errorCancelled = "cancelled"
	errorResult    = "result_too_large"
	errorResponse  = "bad_answer"
)

// protocol defines how a process gets tasks and how it reports their results.
type protocol interface {
	// greet waits until the process is ready, and returns how it describes itself.
	greet(ctx context.Context, c *conn, agent string) (greeting, error)
	// request returns the request that gives a task to the process, or an error if the task cannot
	// be sent to the process.
	request(t *api.Task) (method string, params any, err error)
	// verdict turns the response to that request into the last call about the task.
	verdict(r reply) api.TaskCall
	// cancellation returns the notification that a task is no longer wanted. id is
	// the id of the request that gave the task to the process.
	cancellation(t api.TaskID, id int64) (method string, params any)
	// progress decodes a notification. ok is false if it does not report the progress of
	// a task.
	progress(method string, params json.RawMessage) (id api.TaskID, progress json.RawMessage, ok bool)
}

// greeting is how a process describes itself.
type greeting struct {
	Name         string      `json:"name"`
	Capacity     int         `json:"capacity"`
	Capabilities []string    `json:"capabilities"`
	Vectors      [][]float32 `json:"vectors"`
	texts        []string
}

// config returns the configuration with which the agent registers. The definition decides; the
// greeting can only lower the capacity, add capabilities, and give vectors and texts if the
// definition has none.
func (g *greeting) config(d *Definition) api.AgentConfig {
	c := api.AgentConfig{
		Queues:    d.Queues,
		Vectors:   d.Vectors,
		Texts:     d.Texts,
		Capacity:  d.CapacityPerProcess,
		Transport: "exec",
		Labels:    map[string]string{"pool": d.Name}}
	if d.Kind == MCP {
		c.Transport = "mcp_stdio"
	}
	if g.Capacity > 0 {
		c.Capacity = min(c.Capacity, g.Capacity)
	}
	if len(c.Vectors)+len(c.Texts) == 0 {
		c.Vectors, c.Texts = g.Vectors, g.texts
	}
	c.Capabilities = slices.Concat(d.Capabilities, g.Capabilities)
	slices.Sort(c.Capabilities)
	c.Capabilities = slices.Compact(c.Capabilities)
	return c
}

// workerProtocol is vectord's own protocol.
type workerProtocol struct{ pool string }

func (w workerProtocol) greet(ctx context.Context, c *conn, agent string) (g greeting, err error) {
	err = c.call(ctx, "initialize",
		map[string]any{"protocol_version": 1, "pool": w.pool, "agent_id": agent, "server_version": api.Version}, &g)
	return g, err
}

// workerTask is the part of a task that a worker gets.
type workerTask struct {
	ID             api.TaskID      `json:"task_id"`
	Queue          string          `json:"queue"`
	Type           string          `json:"type,omitempty"`
	Attempt        int             `json:"attempt"`
	Tags           []string        `json:"tags,omitempty"`
	Deadline       api.Timestamp   `json:"deadline,omitempty"`
	TimeoutSeconds int             `json:"timeout_seconds,omitempty"`
	StateRefs      []string        `json:"state_refs,omitempty"`
	TraceParent    string          `json:"traceparent,omitempty"`
	Metadata       json.RawMessage `json:"metadata,omitempty"`
	Parents        []api.Parent    `json:"parents,omitempty"`
	Text           string          `json:"text,omitempty"`
	Payload        json.RawMessage `json:"payload"`
}

func (workerProtocol) request(t *api.Task) (string, any, error) {
	payload := t.Payload
	if len(payload) == 0 {
		payload = json.RawMessage("null")
	}
	return "task/run", map[string]workerTask{"task": {
		ID:             t.ID,
		Queue:          t.Queue,
		Type:           t.Type,
		Attempt:        t.Attempt,
		Tags:           t.Tags,
		Deadline:       t.Deadline,
		TimeoutSeconds: t.TimeoutSeconds,
		StateRefs:      t.StateRefs,
		TraceParent:    t.TraceParent,
		Metadata:       t.Metadata,
		Parents:        t.Parents,
		Text:           t.Text,
		Payload:        payload}}, nil
}

func (workerProtocol) verdict(r reply) api.TaskCall {
	if r.err == nil {
		return api.TaskCall{Kind: api.CallComplete, Result: r.result}
	}
	call := failure(errorTask, r.err.Error(), false)
	var rpc *rpcError
	if errors.As(r.err, &rpc) {
		var data struct {
			Code         string `json:"code"`
			Final        bool   `json:"final"`
			RetryAfterMS int64  `json:"retry_after_ms"`
			NotForMe     bool   `json:"not_for_me"`
		}
		_ = json.Unmarshal(rpc.Data, &data) // data of another form is ignored
		if data.NotForMe {
			return api.TaskCall{Kind: api.CallRelease, NotForMe: true}
		}
		call.Error.Message = cut(rpc.Message, api.MaxErrorBytes)
		if data.Code != "" {
			call.Error.Code = cut(data.Code, api.MaxNameBytes)
		}
		call.Final, call.RetryAfterMS = data.Final, max(data.RetryAfterMS, 0)
	}
	return call
}

func (workerProtocol) cancellation(t api.TaskID, _ int64) (string, any) {
	return "task/cancel", map[string]any{"task_id": t}
}

func (workerProtocol) progress(method string, params json.RawMessage) (api.TaskID, json.RawMessage, bool) {
	var p struct {
		TaskID   api.TaskID      `json:"task_id"`
		Progress json.RawMessage `json:"progress"`
	}
	if method != "task/progress" || json.Unmarshal(params, &p) != nil {
		return api.TaskID{}, nil, false
	}
	return p.TaskID, p.Progress, len(p.Progress) > 0
}

// failure returns the call that reports a failed attempt.
func failure(code, message string, final bool) api.TaskCall {
	return api.TaskCall{Kind: api.CallFail,
		Error: api.TaskError{Code: code, Message: cut(message, api.MaxErrorBytes)}, Final: final}
}

// cut returns the beginning of s, at most the given number of bytes, without a partial character at
// its end.
func cut(s string, bytes int) string {
	return strings.ToValidUTF8(s[:min(len(s), bytes)], "")
}
