package mcpserver

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
)

// taskArguments describes the fields of api.NewTask that models need most often.
var taskArguments = map[string]string{
	"payload":         "what to do: any JSON",
	"type":            "kind of task, a name that you choose",
	"text":            "routes the task to the agent whose texts are most similar",
	"tags":            "capabilities that the agent must have",
	"agent_id":        "the only agent that may get it",
	"priority":        "0 to 9; default 4",
	"run_at":          "earliest start",
	"depends_on":      "ids of tasks that must end first",
	"idempotency_key": "a repeated call with this key returns the first task",
}

func (s *Server) addTaskTools() {
	addTool(s, toolSpec{name: "submit_task", needs: auth.Write, scope: auth.ScopeQueues, effect: additive, required: []string{"queue"}, arguments: taskArguments,
		description: "Submit a task to a queue. An agent that serves the queue does it."}, s.submitTask)
	addTool(s, toolSpec{name: "get_task", needs: auth.Read, scope: auth.ScopeQueues, effect: readOnly, required: []string{"task_id"},
		description: "Get a task with its status and result."}, s.getTask)
	addTool(s, toolSpec{name: "list_tasks", needs: auth.Read, scope: auth.ScopeQueues, effect: readOnly,
		arguments: map[string]string{"queue": "default: all", "type": "default: any", "after": "next_after of the page before", "limit": "default 100",
			"status": "such as [\"failed\"] for dead letters, or queued, running, input_required, completed"},
		description: "List tasks, the newest first."}, s.listTasks)
	addTool(s, toolSpec{name: "cancel_task", needs: auth.Write, scope: auth.ScopeQueues, effect: mutatingIdempotent, required: []string{"task_id"},
		description: "Cancel a waiting task, or ask its agent to stop."}, s.cancelTask)
	addTool(s, toolSpec{name: "answer_task", needs: auth.Write, scope: auth.ScopeQueues, effect: mutating, required: []string{"task_id", "response"},
		description: "Answer a question of a task. Pass its name if it has one."}, s.answerTask)
	addTool(s, toolSpec{name: "explain_route", needs: auth.Read, scope: auth.ScopeTeam, effect: readOnly,
		arguments:   map[string]string{"queue": "instead of task_id: where a task would go", "text": "of that task"},
		description: "Explain why a task went to its agent, or which agent would get it."}, s.explainRoute)
	addTool(s, toolSpec{name: "reassign_task", needs: auth.Write, scope: auth.ScopeTeam, effect: mutatingIdempotent, required: []string{"task_id", "agent_id"},
		description: "Give a task that went to the wrong agent to the right one. The queue learns from it."}, s.reassignTask)
	s.addWorkTools()
}

// addWorkTools adds the tools for agents.
func (s *Server) addWorkTools() {
	addTool(s, toolSpec{name: "lease_tasks", needs: auth.Write, scope: auth.ScopeQueues, effect: mutating, required: []string{"agent_id"}, arguments: leaseArguments,
		description: "As an agent, get tasks to work on, each with a lease_id. Finish them or call heartbeat_task before lease_expires_at."}, s.leaseTasks)
	held := []string{"task_id", "lease_id"}
	addTool(s, toolSpec{name: "heartbeat_task", needs: auth.Write, scope: auth.ScopeQueues, effect: mutatingIdempotent, required: held,
		description: "Keep a leased task for longer. If the answer has cancel_requested, release it."}, s.heartbeatTask)
	addTool(s, toolSpec{name: "complete_task", needs: auth.Write, scope: auth.ScopeQueues, effect: mutatingIdempotent, required: held,
		description: "Report the result of a leased task, with follow-up tasks and memories. All take effect together."}, s.completeTask)
	addTool(s, toolSpec{name: "fail_task", needs: auth.Write, scope: auth.ScopeQueues, effect: mutatingIdempotent, required: append(held[:2:2], "message"),
		description: "Report that a leased task failed. It is tried again if attempts are left."}, s.failTask)
	addTool(s, toolSpec{name: "release_task", needs: auth.Write, scope: auth.ScopeQueues, effect: mutatingIdempotent, required: held,
		description: "Give a leased task back. If it is not your kind of work, set not_for_me."}, s.releaseTask)
	addTool(s, toolSpec{name: "ask_question", needs: auth.Write, scope: auth.ScopeQueues, effect: mutatingIdempotent, required: append(held[:2:2], "question"),
		description: "Ask the submitter of a leased task, and give the task back. With the answer in input_response, it is queued again."}, s.askQuestion)
}

// newTask is a task in the arguments of a tool.
type newTask struct {
	api.NewTask
	OnDependencyFailure string `json:"on_dependency_failure,omitempty"`
}

// task returns the task to submit.
func (t *newTask) task() (api.NewTask, error) {
	switch t.OnDependencyFailure {
	case "run":
		t.RunOnDependencyFailure = true
	case "", "fail":
	default:
		return t.NewTask, api.Errorf(api.KindInvalid, "on_dependency_failure: expected fail or run, got %.80q",
			t.OnDependencyFailure)
	}
	return t.NewTask, t.Check()
}

// taskOut is a task in a response, in the form of the HTTP API.
type taskOut struct {
	api.Task
	AgentID       string `json:"agent_id,omitempty"`        // the agent that holds the task or held it last
	PinnedAgentID string `json:"pinned_agent_id,omitempty"` // the only agent that may get the task
}

// outOf returns a task without its vector, which is of no use to MCP clients.
func outOf(t api.Task) *taskOut {
	t.Vector = nil
	return &taskOut{t, t.Agent, t.NewTask.AgentID}
}

type submitTaskIn struct {
	Queue string `json:"queue" jsonschema:"created if it does not exist"`
	newTask
	Wait   bool  `json:"wait,omitempty" jsonschema:"return when the task has ended, or after 30 s"`
	WaitMS int64 `json:"wait_ms,omitempty"`
}

type submitTaskOut struct {
	TaskID       api.TaskID     `json:"task_id"`
	Status       api.TaskStatus `json:"status"`
	Admission    api.Admission  `json:"admission,omitempty"` // ok, or backpressure: accepted, but submit more slowly
	RetryAfterMS int64          `json:"retry_after_ms,omitempty"`
	Deduplicated bool           `json:"deduplicated,omitempty"` // the task was already submitted with this idempotency_key
	Position     int            `json:"position,omitempty"`     // position in the queue, counted from 1
	Durable      bool           `json:"durable"`
	Truncated    bool           `json:"truncated,omitempty"` // the model reads only the beginning of the text
	Task         *taskOut       `json:"task,omitempty"`      // with wait: the current state of the task

	awaited *taskHandle // replaces the whole response if set
}

func (o submitTaskOut) handle() *taskHandle { return o.awaited }

func (s *Server) submitTask(ctx context.Context, in submitTaskIn) (out submitTaskOut, err error) {
	task, err := in.task()
	if err != nil {
		return out, err
	}
	if err := checkWait(in.WaitMS); err != nil {
		return out, err
	}
	if err := api.CheckName("queue", in.Queue); err != nil {
		return out, err
	}
	responses, err := s.schedulerOf(ctx).Tasks().Submit(ctx, in.Queue, []api.NewTask{task})
	if err != nil {
		return out, err
	}
	a := responses[0]
	if a.Err != nil {
		return out, a.Err
	}
	out = submitTaskOut{TaskID: a.TaskID, Status: a.Status, Admission: a.Admission, RetryAfterMS: a.RetryAfterMS,
		Deduplicated: a.Deduplicated, Position: a.Position, Durable: a.Durable, Truncated: a.Truncated}
	if in.Wait {
		out.awaited = &taskHandle{a.TaskID, in.WaitMS}
	}
	return out, nil
}

// waitForTask waits until the task ends or the time is over, and returns its current state. If
// waitMillis is 0, it waits as long as allowed.
func (s *Server) waitForTask(ctx context.Context, id api.TaskID, waitMillis int64) (api.Task, error) {
	if err := checkWait(waitMillis); err != nil {
		return api.Task{}, err
	}
	wait := time.Duration(cmp.Or(waitMillis, api.MaxLeaseWaitMillis)) * time.Millisecond

	tasks := s.schedulerOf(ctx).Tasks()
	_, err := tasks.Result(ctx, id, wait)
	if err := backend.IgnoreInterruption(ctx, err); err != nil {
		return api.Task{}, err
	}
	return tasks.Get(ctx, id) // with the fields that a result lacks
}

func checkWait(millis int64) error {
	if millis < 0 || millis > api.MaxLeaseWaitMillis {
		return api.Errorf(api.KindUnprocessable, "wait_ms: value %d invalid, must be from 0 to %d",
			millis, api.MaxLeaseWaitMillis)
	}
	return nil
}

// leaseArguments describes the fields of api.LeaseRequest.
var leaseArguments = map[string]string{
	"agent_id":      "as registered",
	"queue":         "default: all that the agent serves",
	"max_tasks":     "default 1",
	"wait_ms":       "wait for the first task, up to 30000",
	"lease_seconds": "how long you may keep them",
}

type leaseTasksOut struct {
	Tasks []*taskOut `json:"tasks"`
}

func (s *Server) leaseTasks(ctx context.Context, r api.LeaseRequest) (out leaseTasksOut, err error) {
	if err := r.Check(); err != nil {
		return out, err
	}
	leased, err := s.schedulerOf(ctx).Tasks().Lease(ctx, r)
	out.Tasks = outsOf(leased)
	return out, backend.IgnoreInterruption(ctx, err)
}

func outsOf(tasks []api.Task) []*taskOut {
	outs := make([]*taskOut, len(tasks))
	for i, t := range tasks {
		outs[i] = outOf(t)
	}
	return outs
}

// heldTask names a task that the agent holds.
type heldTask struct {
	TaskID  api.TaskID  `json:"task_id" jsonschema:"as leased"`
	LeaseID api.LeaseID `json:"lease_id" jsonschema:"as leased"`
}

type completeTaskIn struct {
	heldTask
	Result   json.RawMessage      `json:"result,omitempty" jsonschema:"any JSON"`
	Tasks    map[string][]newTask `json:"tasks,omitempty" jsonschema:"{QUEUE: [task, ...]}, each with the arguments of submit_task except queue"`
	Memories *newMemories         `json:"memories,omitempty" jsonschema:"{collection, memories: [{text, scope?, kind?, ...}, ...]}"`
	Points   map[string][]pointIn `json:"points,omitempty" jsonschema:"{COLLECTION: [point, ...]}"`
	Model    string               `json:"model,omitempty"`
}

// newMemories are the memories that a completion stores.
type newMemories struct {
	collectionArgument
	Memories []memoryIn `json:"memories"`
}

type callOut struct {
	TaskID          api.TaskID         `json:"task_id"`
	Status          api.TaskStatus     `json:"status"`
	LeaseExpiresAt  api.Timestamp      `json:"lease_expires_at,omitempty"`
	CancelRequested bool               `json:"cancel_requested,omitempty"`
	Tasks           []api.TaskID       `json:"tasks,omitempty"` // submitted with the result, sorted by queue name, then in the order of the call
	Memories        []api.MemoryResult `json:"memories,omitempty"`
	PointsPending   bool               `json:"points_pending,omitempty"` // the points are durable but not yet in their collections
	Repeated        bool               `json:"repeated,omitempty"`       // an earlier call has completed the task, and this one has stored nothing
}

func (s *Server) completeTask(ctx context.Context, in completeTaskIn) (callOut, error) {
	effects, err := s.effectsOf(ctx, &in)
	if err != nil {
		return callOut{}, err
	}
	return s.call(ctx,
		api.TaskCall{Kind: api.CallComplete, ID: in.TaskID, LeaseID: in.LeaseID, Result: in.Result, Effects: effects})
}

// effectsOf returns the effects of a completion, after checking that the caller may write them.
func (s *Server) effectsOf(ctx context.Context, in *completeTaskIn) (e api.Effects, err error) {
	for collection, points := range in.Points {
		name, err := s.authorizeCollection(ctx, collection, auth.Write)
		if err != nil {
			return e, err
		}
		if e.Points == nil {
			e.Points = map[string][]api.Point{}
		}
		for i := range points {
			p, err := points[i].point("", in.Model)
			if err != nil {
				return e, api.Errorf(api.KindOf(err), "points.%s[%d].%v", collection, i, err)
			}
			e.Points[name] = append(e.Points[name], p)
		}
	}
	if in.Memories != nil {
		if e.Memories, err = s.memoryEffects(ctx, in.Memories); err != nil {
			return e, err
		}
	}
	for queue, tasks := range in.Tasks {
		if e.Tasks == nil {
			e.Tasks = map[string][]api.NewTask{}
		}
		for i := range tasks {
			t, err := tasks[i].task()
			if err != nil {
				return e, err
			}
			e.Tasks[queue] = append(e.Tasks[queue], t)
		}
	}
	return e, nil
}

func (s *Server) memoryEffects(ctx context.Context, in *newMemories) (*api.MemoryEffects, error) {
	name, err := s.authorizeIn(ctx, auth.ScopeMemories, in.Collection, auth.Write)
	if err != nil {
		return nil, err
	}
	e := &api.MemoryEffects{Collection: name, Memories: make([]api.Memory, len(in.Memories))}
	for i := range in.Memories {
		if e.Memories[i], err = in.Memories[i].memory(); err != nil {
			return nil, api.Errorf(api.KindOf(err), "memories[%d].%v", i, err)
		}
	}
	e.Memories, err = visitOf(ctx).caller.NewMemories(ctx, s.engine, name, e.Memories)
	return e, err
}

func (s *Server) call(ctx context.Context, c api.TaskCall) (callOut, error) {
	if err := c.Check(); err != nil {
		return callOut{}, err
	}
	responses, err := s.schedulerOf(ctx).Tasks().Call(ctx, []api.TaskCall{c})
	if err != nil {
		return callOut{}, err
	}
	a := &responses[0]
	return callOut{TaskID: c.ID, Status: a.Status, LeaseExpiresAt: a.LeaseExpiresAt, CancelRequested: a.CancelRequested,
		Tasks: a.Tasks, Memories: a.Memories, PointsPending: a.PointsPending, Repeated: a.Repeated}, a.Err
}

type heartbeatTaskIn struct {
	heldTask
	ExtendSeconds int             `json:"extend_seconds,omitempty" jsonschema:"new time, from now"`
	Progress      json.RawMessage `json:"progress,omitempty" jsonschema:"any JSON, for those who watch the task"`
}

func (s *Server) heartbeatTask(ctx context.Context, in heartbeatTaskIn) (callOut, error) {
	return s.call(ctx, api.TaskCall{Kind: api.CallHeartbeat, ID: in.TaskID, LeaseID: in.LeaseID,
		Extend: in.ExtendSeconds, Progress: in.Progress})
}

type releaseTaskIn struct {
	heldTask
	NotForMe bool `json:"not_for_me,omitempty" jsonschema:"it goes to the next best agent, and the queue learns"`
}

func (s *Server) releaseTask(ctx context.Context, in releaseTaskIn) (callOut, error) {
	return s.call(ctx, api.TaskCall{Kind: api.CallRelease, ID: in.TaskID, LeaseID: in.LeaseID, NotForMe: in.NotForMe})
}

type reassignTaskIn struct {
	TaskID  api.TaskID `json:"task_id" jsonschema:"of the task"`
	AgentID string     `json:"agent_id" jsonschema:"who gets it"`
}

func (s *Server) reassignTask(ctx context.Context, in reassignTaskIn) (getTaskOut, error) {
	t, err := s.schedulerOf(ctx).Router().Reassign(ctx, in.TaskID, in.AgentID)
	return getTaskOut{outOf(t)}, err
}

type askQuestionIn struct {
	heldTask
	Question json.RawMessage `json:"question" jsonschema:"a text or any JSON"`
}

func (s *Server) askQuestion(ctx context.Context, in askQuestionIn) (callOut, error) {
	return s.call(ctx, api.TaskCall{Kind: api.CallRequestInput, ID: in.TaskID, LeaseID: in.LeaseID,
		Request: in.Question})
}

type failTaskIn struct {
	heldTask
	Code         string `json:"code,omitempty" jsonschema:"for programs"`
	Message      string `json:"message" jsonschema:"what went wrong"`
	Retryable    *bool  `json:"retryable,omitempty" jsonschema:"false: do not try again"`
	RetryAfterMS int64  `json:"retry_after_ms,omitempty"`
}

func (s *Server) failTask(ctx context.Context, in failTaskIn) (callOut, error) {
	if in.Code == "" {
		in.Code = "failed"
	}
	return s.call(ctx,
		api.TaskCall{Kind: api.CallFail, ID: in.TaskID, LeaseID: in.LeaseID,
			Error: api.TaskError{Code: in.Code, Message: in.Message}, Final: in.Retryable != nil && !*in.Retryable,
			RetryAfterMS: in.RetryAfterMS})
}

type getTaskIn struct {
	TaskID api.TaskID `json:"task_id" jsonschema:"of the task"`
	WaitMS int64      `json:"wait_ms,omitempty" jsonschema:"wait for its end, up to 30000"`
}

type getTaskOut struct {
	Task *taskOut `json:"task"`
}

func (s *Server) getTask(ctx context.Context, in getTaskIn) (out getTaskOut, err error) {
	var t api.Task
	if in.WaitMS == 0 {
		t, err = s.schedulerOf(ctx).Tasks().Get(ctx, in.TaskID)
	} else {
		t, err = s.waitForTask(ctx, in.TaskID, in.WaitMS)
	}
	return getTaskOut{outOf(t)}, err
}

// taskPageBytes is the size at which a page of tasks ends.
const taskPageBytes = 1 << 20

type listTasksOut struct {
	Tasks     []*taskOut  `json:"tasks"`
	NextAfter *api.TaskID `json:"next_after,omitempty"`
}

func (s *Server) listTasks(ctx context.Context, in api.TaskScroll) (out listTasksOut, err error) {
	if err := in.Check(); err != nil {
		return out, err
	}
	in.MaxBytes = taskPageBytes
	tasks, next, err := s.schedulerOf(ctx).Tasks().Scroll(ctx, in)
	return listTasksOut{outsOf(tasks), next}, err
}

type answerTaskIn struct {
	TaskID   api.TaskID      `json:"task_id" jsonschema:"of the task"`
	Response json.RawMessage `json:"response" jsonschema:"a text or any JSON"`
	Name     string          `json:"name,omitempty" jsonschema:"of one of its questions"`
	Attempt  int             `json:"attempt,omitempty" jsonschema:"of the task when it asked"`
}

// answerTask answers a whole question. Clients that support the tasks extension can answer a
// question in parts.
func (s *Server) answerTask(ctx context.Context, in answerTaskIn) (getTaskOut, error) {
	t, err := s.schedulerOf(ctx).Tasks().GiveInput(ctx, in.TaskID, api.Answer{Response: in.Response, Name: in.Name, Attempt: in.Attempt,
		Sender: visitOf(ctx).caller.Sender()})
	return getTaskOut{outOf(t)}, err
}

type cancelTaskIn struct {
	TaskID api.TaskID `json:"task_id" jsonschema:"of the task"`
}

func (s *Server) cancelTask(ctx context.Context, in cancelTaskIn) (getTaskOut, error) {
	t, err := s.schedulerOf(ctx).Tasks().Cancel(ctx, in.TaskID)
	return getTaskOut{outOf(t)}, err
}

type explainRouteIn struct {
	TaskID *api.TaskID `json:"task_id,omitempty" jsonschema:"of the task"`
	api.RouteRequest
}

type explainRouteOut struct {
	Decisions []api.Decision `json:"decisions"` // oldest first; only one if task_id is absent
}

func (s *Server) explainRoute(ctx context.Context, in explainRouteIn) (out explainRouteOut, err error) {
	switch {
	case (in.TaskID == nil) == (in.Queue == ""):
		return out, api.Errorf(api.KindInvalid, "task_id: exactly one of task_id and queue must be given")
	case in.TaskID != nil:
		out.Decisions, err = s.schedulerOf(ctx).Tasks().Decisions(ctx, *in.TaskID)
	default:
		if err := in.Check(); err != nil {
			return out, err
		}
		var d api.Decision
		d, err = s.schedulerOf(ctx).Router().Route(ctx, in.RouteRequest)
		out.Decisions = []api.Decision{d}
	}
	return out, err
}
