package mcpserver

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/modelcontextprotocol/go-sdk/jsonrpc"
	sdk "github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file implements the MCP tasks extension in its revision of 2026-07-28, which the SDK leaves
// to servers. If a client calls submit_task with the argument "wait" and the task has not ended
// yet, the client gets a handle and polls.
const (
	tasksExtension = "io.modelcontextprotocol/tasks"
	firstWithTasks = "2026-07-28" // first protocol revision with the extension
	pollMillis     = 1_000        // how often clients should poll
)

// declaresTasks reports whether the client declares support for task handles in this request.
func declaresTasks(p sdk.Params) bool {
	var meta map[string]any
	switch p := p.(type) { // absent params are a typed nil
	case *sdk.CallToolParamsRaw:
		if p != nil {
			meta = p.Meta
		}
	case *taskParams:
		if p != nil {
			meta = p.Meta
		}
	}
	if version, _ := meta[sdk.MetaKeyProtocolVersion].(string); version < firstWithTasks {
		return false
	}
	capabilities, _ := meta[sdk.MetaKeyClientCapabilities].(map[string]any)
	extensions, _ := capabilities["extensions"].(map[string]any)
	_, ok := extensions[tasksExtension]
	return ok
}

// taskHandle is a placeholder in a tool's response. resolveHandle replaces it by a task's handle or
// result.
type taskHandle struct {
	id         api.TaskID
	waitMillis int64 // for clients that do not support handles; 0: as long as possible
}

// WaitFor returns a response that stands for the result of a task. A client that supports handles
// gets a handle. Other clients wait for the task. If it has not ended when the request must end,
// they get its current state.
func WaitFor(id api.TaskID) *sdk.CallToolResult {
	return &sdk.CallToolResult{StructuredContent: &taskHandle{id: id}}
}

// resolveHandle replaces a taskHandle in res. It returns other results unchanged.
func (s *Server) resolveHandle(ctx context.Context, res sdk.Result) (sdk.Result, error) {
	call, ok := res.(*sdk.CallToolResult)
	if !ok {
		return res, nil
	}
	h, ok := call.StructuredContent.(*taskHandle)
	if !ok {
		return res, nil
	}
	if !visitOf(ctx).declaresTasks {
		end := s.endOf(ctx, h)
		// The SDK has set the other fields.
		call.Content, call.StructuredContent, call.IsError = end.Content, end.StructuredContent, end.IsError
		return call, nil
	}
	t, err := s.schedulerOf(ctx).Tasks().Get(ctx, h.id)
	if err != nil {
		return nil, s.protocolError("tools/call", err)
	}
	state := s.stateOf(ctx, t)
	state.ResultType, state.Result, state.Error = "task", nil, nil // the client gets the result from tasks/get
	return state, nil
}

// endOf waits for a task and returns its result as the tool's response.
func (s *Server) endOf(ctx context.Context, h *taskHandle) *sdk.CallToolResult {
	t, err := s.waitForTask(ctx, h.id, h.waitMillis)
	if err != nil {
		return s.toolResult("submit_task", nil, err)
	}
	return s.resultOf(t)
}

// taskState describes a task in the form of the extension.
type taskState struct {
	sdk.ResultBase
	ResultType     string                     `json:"resultType"`
	TaskID         api.TaskID                 `json:"taskId"`
	Status         string                     `json:"status"`
	StatusMessage  string                     `json:"statusMessage,omitempty"`
	CreatedAt      api.Timestamp              `json:"createdAt"`
	LastUpdatedAt  api.Timestamp              `json:"lastUpdatedAt"`
	TTLMs          *int64                     `json:"ttlMs"` // since creation; nil: unlimited, until the task ends
	PollIntervalMs int64                      `json:"pollIntervalMs"`
	InputRequests  map[string]json.RawMessage `json:"inputRequests,omitempty"`
	Result         *sdk.CallToolResult        `json:"result,omitempty"`
	Error          *jsonrpc.Error             `json:"error,omitempty"`
}

// acknowledgement is the response to tasks/update and tasks/cancel.
type acknowledgement struct {
	sdk.ResultBase
	ResultType string `json:"resultType"`
}

// acknowledge returns a new acknowledgement for each response, because the SDK writes its own name
// into it.
func acknowledge() *acknowledgement { return &acknowledgement{ResultType: "complete"} }

// taskParams holds the parameters of all methods of the extension.
type taskParams struct {
	sdk.ParamsBase
	TaskID         string                     `json:"taskId"`
	InputResponses map[string]json.RawMessage `json:"inputResponses"` // for tasks/update
}

func (s *Server) addTasksExtension() {
	add := func(err error) {
		if err != nil {
			panic(err) // the SDK has registered this name itself
		}
	}
	add(sdk.AddReceivingCustomMethod(s.sdk, "tasks/get", s.tasksGet))
	add(sdk.AddReceivingCustomMethod(s.sdk, "tasks/update", s.tasksUpdate))
	add(sdk.AddReceivingCustomMethod(s.sdk, "tasks/cancel", s.tasksCancel))
}

// taskPermissions contains the permission that each method of the extension needs.
var taskPermissions = map[string]auth.Permission{"tasks/get": auth.Read, "tasks/update": auth.Write,
	"tasks/cancel": auth.Write}

// checkTaskRequest refuses a request of the extension if the client did not declare the extension,
// if header and body name different tasks, or if the caller lacks the permission.
func (s *Server) checkTaskRequest(ctx context.Context, method string, req sdk.Request) error {
	needs, ok := taskPermissions[method]
	if !ok {
		return nil
	}
	v := visitOf(ctx)
	if !v.declaresTasks {
		data := fmt.Sprintf(`{"requiredCapabilities":{"extensions":{%q:{}}}}`, tasksExtension)
		return &jsonrpc.Error{Code: sdk.CodeMissingRequiredClientCapabilities,
			Message: "the client must declare " + tasksExtension, Data: json.RawMessage(data)}
	}
	named := req.GetParams().(*taskParams).TaskID
	if extra := req.GetExtra(); extra != nil {
		if header := extra.Header.Get("Mcp-Name"); header != "" && header != named {
			return &jsonrpc.Error{Code: sdk.CodeHeaderMismatch, Message: "the header Mcp-Name is not the taskId of the body"}
		}
	}
	if err := s.authorizeTasks(ctx, needs); err != nil {
		return s.protocolError(method, err)
	}
	return nil
}

// task returns the task with this id, or a protocol error.
func (s *Server) task(ctx context.Context, method, id string) (api.Task, error) {
	var t api.Task
	parsed, err := api.ParseTaskID(id)
	if err == nil {
		t, err = s.schedulerOf(ctx).Tasks().Get(ctx, parsed)
	}
	if err != nil {
		return t, s.protocolError(method, err)
	}
	return t, nil
}

func (s *Server) tasksGet(ctx context.Context, _ *sdk.ServerSession, p *taskParams) (*taskState, error) {
	t, err := s.task(ctx, "tasks/get", p.TaskID)
	if err != nil {
		return nil, err
	}
	if err := reqctx.ReserveResponse(ctx, reqctx.TaskBytes(&t)); err != nil {
		return nil, s.protocolError("tasks/get", err)
	}
	state := s.stateOf(ctx, t)
	if t.Status == api.TaskInputRequired && t.InputRequest != nil { // a customer does not see all questions
		pending, err := s.inputsOfTask(ctx, t)
		if err != nil {
			return nil, s.protocolError("tasks/get", err)
		}
		state.InputRequests = pending.open(t.Attempt)
	}
	return state, nil
}

func (s *Server) tasksCancel(ctx context.Context, _ *sdk.ServerSession, p *taskParams) (*acknowledgement, error) {
	t, err := s.task(ctx, "tasks/cancel", p.TaskID)
	if err != nil {
		return nil, err
	}
	if _, err := s.schedulerOf(ctx).Tasks().Cancel(ctx, t.ID); err != nil && api.CodeOf(err) != api.CodeTaskTerminal {
		return nil, s.protocolError("tasks/cancel", err)
	}
	return acknowledge(), nil
}

func (s *Server) tasksUpdate(ctx context.Context, _ *sdk.ServerSession, p *taskParams) (*acknowledgement, error) {
	t, err := s.task(ctx, "tasks/update", p.TaskID)
	if err != nil {
		return nil, err
	}
	if t.Status != api.TaskInputRequired { // the task has no open question, so ignore the answers
		return acknowledge(), nil
	}
	if err := s.giveInputs(ctx, t, p.InputResponses); err != nil {
		return nil, s.protocolError("tasks/update", err)
	}
	return acknowledge(), nil
}

// stateOf describes a task in the form of the extension. A failed task has the error of its last
// attempt.
func (s *Server) stateOf(ctx context.Context, t api.Task) *taskState {
	state := &taskState{ResultType: "complete", TaskID: t.ID, Status: statusOf(t.Status), CreatedAt: t.CreatedAt,
		LastUpdatedAt: t.UpdatedAt, PollIntervalMs: pollMillis}
	switch t.Status {
	case api.TaskCompleted:
		state.Result = s.resultOf(t)
	case api.TaskFailed:
		e := t.Error
		if e == nil {
			e = &api.TaskError{Code: "failed"}
		}
		data, err := json.Marshal(e)
		if err != nil {
			panic(fmt.Sprintf("an error without a JSON form: %v", err)) // it consists of two strings
		}
		state.Error = &jsonrpc.Error{Code: codeServerError, Message: cmp.Or(e.Message, e.Code), Data: data}
	default:
		state.StatusMessage = t.WaitingReason
	}
	if t.Status.Terminal() {
		if q, err := s.schedulerOf(ctx).Queues().Get(ctx, t.Queue); err == nil {
			ttl := int64(t.UpdatedAt-t.CreatedAt) + int64(q.Config.ResultTTLSeconds)*1000
			state.TTLMs = &ttl
		}
	}
	return state
}

func statusOf(s api.TaskStatus) string {
	switch s {
	case api.TaskInputRequired, api.TaskCompleted, api.TaskFailed, api.TaskCancelled:
		return s.String()
	default:
		return "working"
	}
}

// resultOf returns the response to a call of submit_task with the argument "wait". If the agent is
// an MCP server, the task's result may itself be the result of an MCP tool. Then the client gets
// the content of that tool result unchanged.
func (s *Server) resultOf(t api.Task) *sdk.CallToolResult {
	res := s.toolResult("submit_task", submitTaskOut{TaskID: t.ID, Status: t.Status, Durable: t.Durable, Task: outOf(t)},
		nil)
	var own struct {
		Content json.RawMessage `json:"content"`
		IsError bool            `json:"isError"`
	}
	if json.Unmarshal(t.Result, &own) == nil && len(own.Content) > 0 {
		var of sdk.CallToolResult
		if text, err := json.Marshal(own); err == nil && json.Unmarshal(text, &of) == nil && len(of.Content) > 0 {
			res.Content, res.IsError = of.Content, own.IsError
		}
	}
	return res
}
