package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/rest"
)

// This file has the calls about queues, tasks, agents and shared states.

func queuePath(name, rest string) string { return "/queues/" + url.PathEscape(name) + rest }

func taskPath(id api.TaskID, rest string) string { return "/tasks/" + id.String() + rest }

func agentPath(id, rest string) string { return "/agents/" + url.PathEscape(id) + rest }

// change sends v to a route that tolerates repetition, and decodes the result.
func (c *Client) change(ctx context.Context, method, path string, v, result any) error {
	return c.tell(ctx, request{method: method, path: path, mutating: true}, v, result)
}

// changeOnce sends v to a route that does not tolerate repetition, and decodes the result.
func (c *Client) changeOnce(ctx context.Context, method, path string, v, result any) error {
	return c.tell(ctx, request{method: method, path: path, mutating: true, once: true}, v, result)
}

// ask sends v to a route that changes nothing, and decodes the result.
func (c *Client) ask(ctx context.Context, path string, v, result any) error {
	return c.tell(ctx, request{method: http.MethodPost, path: path}, v, result)
}

func (c *Client) tell(ctx context.Context, r request, v, result any) (err error) {
	if v != nil {
		if r.body, err = rest.Marshal(v); err != nil {
			return fmt.Errorf("%s %s: %w", r.method, r.path, err)
		}
	}
	return c.call(ctx, r, result)
}

func (c *Client) get(ctx context.Context, path string, result any) error {
	return c.call(ctx, request{method: http.MethodGet, path: path}, result)
}

// PutQueue creates a queue or replaces its configuration.
func (c *Client) PutQueue(ctx context.Context, name string, config api.QueueConfig) error {
	return c.change(ctx, http.MethodPut, queuePath(name, ""), config, nil)
}

// PauseQueue stops the leases of a queue, or allows them again. Its limits stay as they are.
func (c *Client) PauseQueue(ctx context.Context, name string, paused bool) error {
	return c.change(ctx, http.MethodPatch, queuePath(name, ""), map[string]bool{"paused": paused}, nil)
}

// Queue returns the current state of a queue.
func (c *Client) Queue(ctx context.Context, name string) (queue api.QueueInfo, err error) {
	err = c.get(ctx, queuePath(name, ""), &queue)
	return queue, err
}

// Queues returns all queues, sorted by name.
func (c *Client) Queues(ctx context.Context) ([]api.QueueInfo, error) {
	var result rest.Queues
	err := c.get(ctx, "/queues", &result)
	return result.Queues, err
}

// DeleteQueue deletes a queue. If it has tasks that are not terminal, force must be set.
func (c *Client) DeleteQueue(ctx context.Context, name string, force bool) error {
	return c.changeOnce(ctx, http.MethodDelete, queuePath(name, "?force="+strconv.FormatBool(force)), nil, nil)
}

// Submit submits up to api.MaxTaskBatch tasks and returns the result of each. It returns an
// error if the whole request failed, for example because the queue was full. If one of the tasks
// has a Ref or an OtherQueue, the server accepts either all tasks or none.
//
// If the connection breaks, it is unknown which tasks were accepted. Submit then sends all tasks
// again under the same idempotency keys. Submit gives a new key to each task that has none.
func (c *Client) Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	tasks = slices.Clone(tasks)
	for i := range tasks {
		if tasks[i].IdempotencyKey == "" {
			tasks[i].IdempotencyKey = newIdempotencyKey()
		}
	}
	var result rest.SubmittedTasks
	if err := c.change(ctx, http.MethodPost, queuePath(queue, "/tasks"), rest.NewTasks{Tasks: &tasks}, &result); err != nil {
		return nil, err
	}
	if len(result.Tasks) != len(tasks) {
		return nil, fmt.Errorf("%w: %d tasks have %d results", errResponse, len(tasks), len(result.Tasks))
	}
	out := make([]api.Submitted, len(tasks))
	for i, t := range result.Tasks {
		if t.Error == "" {
			out[i] = t.Submitted
		} else {
			out[i].Err = errorOf(rest.Refusal{Error: t.Error, Code: t.Code, RetryAfterMS: t.RetryAfterMS})
		}
	}
	return out, nil
}

// Lease leases tasks for an agent. It waits up to r.WaitMS for the first task. If none arrives in
// time, the result is empty.
func (c *Client) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	path := "/tasks/lease"
	if r.Queue != "" {
		path = queuePath(r.Queue, "/tasks/lease")
	}
	var result rest.Tasks
	err := c.change(ctx, http.MethodPost, path, r, &result)
	return result.Tasks, err
}

func outcomeOf(o *rest.Outcome) api.CallOutcome {
	out := o.Outcome()
	if o.Refusal != nil {
		out.Err = errorOf(*o.Refusal)
	}
	return out
}

// callPaths maps each kind of call to the last part of its URL path.
var callPaths = map[api.TaskCallKind]string{
	api.CallComplete:     "/complete",
	api.CallFail:         "/fail",
	api.CallRelease:      "/release",
	api.CallHeartbeat:    "/heartbeat",
	api.CallRequestInput: "/input"}

// CallTask makes a call about a leased task.
func (c *Client) CallTask(ctx context.Context, t api.TaskCall) (api.CallOutcome, error) {
	path, ok := callPaths[t.Kind]
	if !ok {
		return api.CallOutcome{}, fmt.Errorf("call of task %s: unknown kind %d", t.ID, t.Kind)
	}
	var result rest.Outcome
	err := c.change(ctx, http.MethodPost, taskPath(t.ID, path), t, &result)
	return outcomeOf(&result), err
}

// CallTasks does the same as api.TaskCaller.Call. It sends up to api.MaxTaskBatch heartbeats,
// completions or releases in one request, and calls of other or mixed kinds one after the other.
func (c *Client) CallTasks(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	if len(calls) > 0 && !slices.ContainsFunc(calls, func(t api.TaskCall) bool { return t.Kind != calls[0].Kind }) {
		switch calls[0].Kind {
		case api.CallHeartbeat:
			return c.HeartbeatTasks(ctx, calls)
		case api.CallComplete:
			return c.CompleteTasks(ctx, calls)
		case api.CallRelease:
			return c.ReleaseTasks(ctx, calls)
		}
	}
	outcomes := make([]api.CallOutcome, len(calls))
	for i := range calls {
		var err error
		outcomes[i], err = c.CallTask(ctx, calls[i])
		if status := StatusOf(err); err != nil && (status < http.StatusBadRequest || status >= http.StatusTooManyRequests) {
			return nil, err
		}
		outcomes[i].Err = err
	}
	return outcomes, nil
}

// HeartbeatTasks extends the leases of up to api.MaxTaskBatch tasks and returns the outcome of
// each call. It ignores the Kind of the calls.
func (c *Client) HeartbeatTasks(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	calls = slices.Clone(calls)
	for i := range calls {
		calls[i].Kind = api.CallHeartbeat
	}
	return c.callTasks(ctx, "/tasks/heartbeat", rest.Heartbeats{Tasks: &calls}, len(calls))
}

// CompleteTasks completes up to api.MaxTaskBatch tasks and returns the outcome of each call. It
// ignores the Kind of the calls.
func (c *Client) CompleteTasks(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	return c.callTasks(ctx, "/tasks/complete", rest.CompletionsOf(calls), len(calls))
}

// ReleaseTasks returns up to api.MaxTaskBatch tasks to their queues without counting the
// attempts, and returns the outcome of each call. It ignores the Kind of the calls.
func (c *Client) ReleaseTasks(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	return c.callTasks(ctx, "/tasks/release", rest.ReleasesOf(calls), len(calls))
}

// callTasks sends a body with n calls, and returns the outcome of each.
func (c *Client) callTasks(ctx context.Context, path string, body any, n int) ([]api.CallOutcome, error) {
	var result rest.Outcomes
	if err := c.change(ctx, http.MethodPost, path, body, &result); err != nil {
		return nil, err
	}
	if len(result.Tasks) != n {
		return nil, fmt.Errorf("%w: %d calls have %d results", errResponse, n, len(result.Tasks))
	}
	outcomes := make([]api.CallOutcome, n)
	for i := range result.Tasks {
		outcomes[i] = outcomeOf(&result.Tasks[i])
	}
	return outcomes, nil
}

// GiveInput answers an agent's request for input. The response can be any JSON. Pass the Attempt
// that the task had when its question was read: if another question has replaced that one, the
// error has api.CodeQuestionReplaced. Attempt 0 answers whichever question is open.
func (c *Client) GiveInput(ctx context.Context, id api.TaskID, attempt int, response json.RawMessage) (task api.Task, err error) {
	err = c.changeOnce(ctx, http.MethodPost, taskPath(id, "/input"), rest.Input{Response: response, Attempt: attempt}, &task)
	return task, err
}

// CancelTask cancels a waiting task. If the task is running, the server asks the agent to stop.
func (c *Client) CancelTask(ctx context.Context, id api.TaskID) (task api.Task, err error) {
	err = c.change(ctx, http.MethodPost, taskPath(id, "/cancel"), nil, &task)
	return task, err
}

// Task returns the current state of a task, without its vector.
func (c *Client) Task(ctx context.Context, id api.TaskID) (task api.Task, err error) {
	err = c.get(ctx, taskPath(id, ""), &task)
	return task, err
}

// TaskResult waits until the task is terminal, for up to api.MaxLeaseWaitMillis. The returned
// task has only its id, status, attempt, progress, input request, result and error.
func (c *Client) TaskResult(ctx context.Context, id api.TaskID, wait time.Duration) (task api.Task, err error) {
	wait, refused := reqctx.Wait(ctx, wait)
	err = c.get(ctx, taskPath(id, "/result?wait_ms="+millis(wait)), &task)
	if err == nil && !task.Status.Terminal() {
		err = refused
	}
	return task, err
}

// TaskResults returns the same as TaskResult for up to api.MaxTaskBatch tasks. If one is true, it
// waits until at least one of the tasks is terminal. Otherwise it waits until all tasks are
// terminal.
func (c *Client) TaskResults(ctx context.Context, ids []api.TaskID, one bool, wait time.Duration) ([]api.Task, error) {
	wait, refused := reqctx.Wait(ctx, wait)
	a := rest.AwaitTasks{TaskIDs: ids, WaitMS: wait.Milliseconds()}
	if one {
		a.Until = rest.UntilAny
	}
	var tasks []api.Task
	for {
		var result rest.Tasks
		if err := c.ask(ctx, "/tasks/results", a, &result); err != nil {
			return nil, err
		}
		tasks = append(tasks, result.Tasks...)
		if len(tasks) >= len(ids) || len(result.Tasks) == 0 {
			if reqctx.Ended(tasks, one) {
				return tasks, nil
			}
			return tasks, refused
		}
		a.TaskIDs, a.WaitMS = ids[len(tasks):], 0 // the remaining tasks did not fit into the response
	}
}

func millis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

// ScrollTasks returns a page of tasks without their vectors. The second result is the value of
// s.After for the next page, or nil on the last page.
func (c *Client) ScrollTasks(ctx context.Context, s api.TaskScroll) (tasks []api.Task, next *api.TaskID, err error) {
	var result rest.TaskPage
	err = c.ask(ctx, "/tasks/scroll", s, &result)
	return result.Tasks.Tasks, result.NextAfter, err
}

// CountTasks returns the number of tasks that s selects.
func (c *Client) CountTasks(ctx context.Context, s api.TaskScroll) (int, error) {
	var result struct {
		Count int `json:"count"`
	}
	err := c.ask(ctx, "/tasks/count", s, &result)
	return result.Count, err
}

// Redrive queues failed tasks again, with new attempts, and returns their number. It refuses ids
// that are nil, because a program may have found none.
func (c *Client) Redrive(ctx context.Context, queue string, ids []api.TaskID) (int, error) {
	if ids == nil {
		return 0, api.Errorf(api.KindUnprocessable, "ids: is nil; RedriveAll redrives all failed tasks")
	}
	return c.redrive(ctx, queue, rest.Redrive{TaskIDs: ids})
}

// RedriveAll is like Redrive for all failed tasks of a queue.
func (c *Client) RedriveAll(ctx context.Context, queue string) (int, error) {
	return c.redrive(ctx, queue, rest.Redrive{})
}

func (c *Client) redrive(ctx context.Context, queue string, body rest.Redrive) (int, error) {
	var result struct {
		Redriven int `json:"redriven"`
	}
	err := c.changeOnce(ctx, http.MethodPost, queuePath(queue, "/dead_letters/redrive"), body, &result)
	return result.Redriven, err
}

// ChangeTasks cancels, redrives, updates or deletes all selected tasks and returns their number. If
// one request cannot change all of them, it sends more requests. After an error, some of the tasks
// may already be changed.
//
// The selection must name a queue, unless t.AllQueues is true.
func (c *Client) ChangeTasks(ctx context.Context, t api.TaskChange) (changed int, err error) {
	if (t.Select.Queue == "") != t.AllQueues {
		return 0, api.Errorf(api.KindUnprocessable, "select.queue: either a queue or AllQueues must be given")
	}
	for {
		var result rest.ChangedTasks
		if err := c.changeOnce(ctx, http.MethodPost, "/tasks/change", t, &result); err != nil {
			return changed, err
		}
		changed += result.Changed
		if result.NextAfter == nil {
			return changed, nil
		}
		t.Select.After = *result.NextAfter
	}
}

// Decisions returns to which agents a task went and why, the oldest decision first.
func (c *Client) Decisions(ctx context.Context, id api.TaskID) ([]api.Decision, error) {
	var result rest.Decisions
	err := c.get(ctx, taskPath(id, "/route"), &result)
	return result.Decisions, err
}

// Route returns which agent would get a task.
func (c *Client) Route(ctx context.Context, r api.RouteRequest) (api.Decision, error) {
	var decision api.Decision
	err := c.ask(ctx, "/route", r, &decision)
	return decision, err
}

// RegisterAgent registers an agent or changes its configuration. After a restart, the agent may
// still hold tasks: ScrollTasks finds them with api.HeldBy.
func (c *Client) RegisterAgent(ctx context.Context, id string, config api.AgentConfig) error {
	if config.Transport == "" {
		config.Transport = "pull"
	}
	return c.change(ctx, http.MethodPut, agentPath(id, ""), config, nil)
}

// Agent returns the current state of an agent, without its vectors.
func (c *Client) Agent(ctx context.Context, id string) (agent api.Agent, err error) {
	err = c.get(ctx, agentPath(id, ""), &agent)
	return agent, err
}

// Agents returns all agents without their vectors, sorted by id.
func (c *Client) Agents(ctx context.Context) ([]api.Agent, error) {
	var result rest.Agents
	err := c.get(ctx, "/agents", &result)
	return result.Agents, err
}

// RemoveAgent removes an agent and ends its leases.
func (c *Client) RemoveAgent(ctx context.Context, id string) error {
	return c.changeOnce(ctx, http.MethodDelete, agentPath(id, ""), nil, nil)
}

// HeartbeatAgent tells the server that an agent is alive.
func (c *Client) HeartbeatAgent(ctx context.Context, id string, h api.AgentHeartbeat) (news api.AgentNews, err error) {
	err = c.change(ctx, http.MethodPost, agentPath(id, "/heartbeat"), h, &news)
	return news, err
}

// DrainAgent stops an agent from getting new tasks, or lets it get new tasks again if drain is
// false.
func (c *Client) DrainAgent(ctx context.Context, id string, drain bool) error {
	rest := "/resume"
	if drain {
		rest = "/drain"
	}
	return c.change(ctx, http.MethodPost, agentPath(id, rest), nil, nil)
}

func statePath(key, rest string) string { return "/states/" + url.PathEscape(key) + rest }

func etag(version uint64) string { return `"` + strconv.FormatUint(version, 10) + `"` }

// require makes the request fail unless its object has the given version. 0 means that the object
// must not exist. nil allows every version.
func (r *request) require(version *uint64) {
	r.header, r.once = http.Header{}, version != nil
	switch {
	case version == nil:
	case *version == 0:
		r.header.Set("If-None-Match", "*")
	default:
		r.header.Set("If-Match", etag(*version))
	}
}

// deletion returns a request that deletes an object if it has the given version. nil matches every
// version.
func deletion(path string, ifVersion *uint64) request {
	r := request{method: http.MethodDelete, path: path, mutating: true}
	if ifVersion != nil {
		r.header, r.once = http.Header{"If-Match": {etag(*ifVersion)}}, true
	}
	return r
}

// PutState writes a state and returns it. If w.IfVersion is set and the connection fails, PutState
// does not retry the write, because the first attempt may have changed the version. The error is
// then ErrOutcomeUnknown.
func (c *Client) PutState(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	r := request{method: http.MethodPut, path: statePath(key, "?ttl_seconds="+strconv.Itoa(w.TTLSeconds)), body: value,
		mutating: true}
	r.require(w.IfVersion)
	if w.ContentType != "" {
		r.header.Set("Content-Type", w.ContentType)
	}
	state := api.State{Value: value}
	err := c.call(ctx, r, &state)
	return state, err
}

// State returns a state with its value, content type, version and time. If since is not 0, State
// waits for a later version, for up to api.MaxLeaseWaitMillis. The second result is false if no
// later version appears in that time.
func (c *Client) State(ctx context.Context, key string, since uint64, wait time.Duration) (state api.State, changed bool, err error) {
	path := statePath(key, "?since="+strconv.FormatUint(since, 10)+"&wait_ms="+millis(wait))
	value, header, err := c.exchange(ctx, request{method: http.MethodGet, path: path})
	if StatusOf(err) == http.StatusNotModified {
		return api.State{Key: key, Version: since}, false, nil
	}
	if err != nil {
		return state, false, err
	}
	state = api.State{Key: key, Value: value, ContentType: header.Get("Content-Type")}
	if state.Version, err = strconv.ParseUint(strings.Trim(header.Get("ETag"), `W/"`), 10, 64); err != nil {
		return state, false, fmt.Errorf("%w: ETag %q", errResponse, header.Get("ETag"))
	}
	if at, err := http.ParseTime(header.Get("Last-Modified")); err == nil {
		state.UpdatedAt = api.Timestamp(at.UnixMilli())
	}
	return state, true, nil
}

// DeleteState deletes a state and reports whether it existed. If ifVersion is not nil, the state
// must have this version.
func (c *Client) DeleteState(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error) {
	err = c.call(ctx, deletion(statePath(key, ""), ifVersion), &existed)
	return existed, err
}

// ReadStates returns several states with their values, in the order of the keys, which must differ.
// It leaves out states that do not exist.
func (c *Client) ReadStates(ctx context.Context, keys []string) (states []api.State, err error) {
	for left := keys; ; {
		var page rest.StateValues
		if err := c.ask(ctx, "/states/read", rest.StateKeys{Keys: &left}, &page); err != nil {
			return nil, err
		}
		for _, s := range page.States {
			s.State.Value = s.Value
			states = append(states, s.State)
		}
		if page.NextAfter == nil {
			return states, nil
		}
		left = left[slices.Index(left, *page.NextAfter)+1:] // the others did not fit into the response
	}
}

// WriteStates makes up to api.MaxTaskBatch changes of states, either all or none, and returns
// the written states without their values. If a change names a version and the connection fails,
// the error is ErrOutcomeUnknown, as with PutState.
func (c *Client) WriteStates(ctx context.Context, changes []api.StateChange) ([]api.State, error) {
	send := c.change
	if slices.ContainsFunc(changes, func(s api.StateChange) bool { return s.IfVersion != nil }) {
		send = c.changeOnce
	}
	var result rest.WrittenStates
	err := send(ctx, http.MethodPost, "/states/write", rest.StateWritesOf(changes), &result)
	return result.States, err
}

// States returns a page of states, without their values.
func (c *Client) States(ctx context.Context, l api.StateList) (states []api.State, err error) {
	query := url.Values{"prefix": {l.Prefix}, "after": {l.After}, "limit": {strconv.Itoa(l.Limit)}}
	if l.Descending {
		query.Set("order", "desc")
	}
	var result rest.States
	err = c.get(ctx, "/states?"+query.Encode(), &result)
	return result.States, err
}
