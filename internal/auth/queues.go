package auth

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// Tasks returns access to a scheduler, limited to what the caller may use. all is the
// scheduler of the request's team (see the method In), or the cluster's scheduler if the request is
// for no team. If the caller may use only single queues, the tasks and agents of all other queues
// seem not to exist. So do all agents, and the runs of others, if the caller is a tenant.
func (c *Caller) Tasks(all backend.Scheduler) backend.Scheduler {
	if c.everywhere >= Read || c.team >= Read { // a token never lists both a team and its queues
		return all
	}
	return &ownQueues{all, c.queues, c.tenant}
}

// CheckSubmit returns an error unless the caller may submit tasks to a queue. This
// permission includes answers to questions about its tasks.
func (c *Caller) CheckSubmit(queue string) error {
	if own, limited := c.Tasks(nil).(*ownQueues); limited {
		return own.check(token.QueueSubmit, queue)
	}
	return nil
}

// SubmitEach submits tasks within the caller's permissions. Unlike the Submit of Tasks, it refuses
// each task by itself, because a connection joins the tasks of several requests.
func (c *Caller) SubmitEach(ctx context.Context, to backend.TaskBroker, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	own, limited := c.Tasks(nil).(*ownQueues)
	if !limited {
		return to.Submit(ctx, queue, tasks)
	}
	if err := own.check(token.QueueSubmit, queue); err != nil {
		return nil, err
	}
	results := make([]api.Submitted, len(tasks))
	return results, to.Use(ctx, func(all backend.Scheduler) error {
		own.all = all
		var permitted []api.NewTask
		var positions []int
		for i := range tasks {
			var admitted []api.NewTask
			if admitted, results[i].Err = own.admit(queue, tasks[i:i+1]); results[i].Err == nil {
				permitted, positions = append(permitted, admitted...), append(positions, i)
			}
		}
		if len(permitted) == 0 {
			return nil
		}
		submitted, err := own.submitAdmitted(ctx, queue, permitted)
		for i := range submitted {
			results[positions[i]] = submitted[i]
		}
		return err
	})
}

// ownQueues gives access to the queues that a token permits, to their tasks, and to the agents that
// serve only these queues. It embeds no interface, so each new method of backend.Scheduler must be
// written here, with its own check.
type ownQueues struct {
	all    backend.Scheduler
	queues []token.Queue
	tenant string // see tenants.go; "": the caller may use all tasks of the queues
}

var _ backend.Scheduler = (*ownQueues)(nil)

// may reports whether the token permits the needed access to a queue.
func (o *ownQueues) may(needed token.QueueAccess, queue string) bool {
	return slices.ContainsFunc(o.queues, func(q token.Queue) bool { return q.Name == queue && q.Access&needed == needed })
}

// check is like may, but returns an error.
func (o *ownQueues) check(needed token.QueueAccess, queue string) error {
	if o.may(needed, queue) {
		return nil
	}
	what := map[token.QueueAccess]string{token.QueueRead: "read", token.QueueSubmit: "submit tasks to",
		token.QueueWork: "work on"}[needed]
	return forbidden(fmt.Sprintf("%s queue `%s`", what, queue))
}

// within limits a call to the token's tenant, and to the queues for which it permits the needed
// access. The caller has checked that there is such a queue.
func (o *ownQueues) within(ctx context.Context, needed token.QueueAccess) context.Context {
	var names []string
	for _, q := range o.queues {
		if q.Access&needed == needed {
			names = append(names, q.Name)
		}
	}
	return reqctx.WithTenant(reqctx.WithQueues(ctx, names), o.tenant)
}

// task returns a task if the token permits the needed access to its queue. If the token does not
// even permit to read the queue, the task seems not to exist.
func (o *ownQueues) task(needed token.QueueAccess, id api.TaskID) (api.Task, error) {
	t, err := o.all.Task(id)
	if api.CodeOf(err) == api.CodeTaskNotFound || err == nil && !o.shows(t.Queue, t.FairnessKey) {
		return api.Task{}, api.Refuse(api.KindNotFound, api.CodeTaskNotFound, "there is no task %s", id)
	}
	if err == nil {
		err = o.check(needed, t.Queue)
	}
	return t, err
}

// mayAll reports whether the token permits the needed access to all queues of an agent.
func (o *ownQueues) mayAll(needed token.QueueAccess, a *api.AgentConfig) bool {
	return o.tenant == "" && !slices.ContainsFunc(a.Queues, func(queue string) bool { return !o.may(needed, queue) })
}

// agent returns an agent if the token permits the needed access to all of its queues. Otherwise the
// agent seems not to exist.
func (o *ownQueues) agent(needed token.QueueAccess, id string) (api.Agent, error) {
	a, err := o.all.Agent(id)
	if api.CodeOf(err) == api.CodeAgentNotFound || err == nil && !o.mayAll(needed, &a.AgentConfig) {
		return api.Agent{}, api.Refuse(api.KindNotFound, api.CodeAgentNotFound, "there is no agent %.200q", id)
	}
	return a, err
}

// checkNew checks whether the token permits to submit tasks to a queue. The new tasks must not
// depend on tasks that the token does not permit to read, because an agent also gets the results of
// the tasks that its task depends on.
func (o *ownQueues) checkNew(queue string, tasks []api.NewTask) error {
	if err := o.check(token.QueueSubmit, queue); err != nil {
		return err
	}
	for i := range tasks {
		if err := o.check(token.QueueSubmit, cmp.Or(tasks[i].OtherQueue, queue)); err != nil {
			return err
		}
		for _, id := range tasks[i].DependsOn {
			if _, err := o.task(token.QueueRead, id); err != nil {
				return fmt.Errorf("depends_on: %w", err)
			}
		}
		if len(tasks[i].StateRefs) > 0 {
			return forbidden("use states, leave state_refs out")
		}
	}
	return nil
}

// admit checks new tasks, and returns them as they are submitted.
func (o *ownQueues) admit(queue string, tasks []api.NewTask) ([]api.NewTask, error) {
	if err := o.checkNew(queue, tasks); err != nil {
		return nil, err
	}
	return o.stamped(queue, tasks)
}

func (o *ownQueues) Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	tasks, err := o.admit(queue, tasks)
	if err != nil {
		return nil, err
	}
	return o.submitAdmitted(ctx, queue, tasks)
}

func (o *ownQueues) submitAdmitted(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	results, err := o.all.Submit(ctx, queue, tasks)
	if o.tenant != "" {
		return hideOthers(queue, results, err)
	}
	return results, err
}

func (o *ownQueues) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	if r.Queue != "" {
		if err := o.check(token.QueueWork, r.Queue); err != nil {
			return nil, err
		}
	}
	if _, err := o.agent(token.QueueWork, r.AgentID); err != nil {
		return nil, err
	}
	leased, err := o.all.Lease(ctx, r)
	if err != nil {
		return nil, err
	}
	own := make([]api.Task, 0, len(leased))
	var others []api.TaskCall
	for _, t := range leased {
		if !o.may(token.QueueWork, t.Queue) { // the agent got other queues while the request waited
			others = append(others, api.TaskCall{Kind: api.CallRelease, ID: t.ID, LeaseID: t.LeaseID})
			continue
		}
		t.Parents = slices.DeleteFunc(t.Parents, func(p api.Parent) bool {
			_, err := o.task(token.QueueRead, p.TaskID)
			return err != nil
		})
		own = append(own, t)
	}
	if len(others) > 0 {
		_, err = o.all.Call(ctx, others)
	}
	return own, err
}

// Call refuses only those calls that the token does not permit. It does not check whether the
// caller may write to the collections that a completion changes. The packages that decode
// completions, such as package server, check this.
func (o *ownQueues) Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	out := make([]api.CallOutcome, len(calls))
	var permitted []api.TaskCall
	var positions []int
	for i := range calls {
		if out[i].Err = o.checkCall(&calls[i]); out[i].Err == nil {
			permitted, positions = append(permitted, calls[i]), append(positions, i)
		}
	}
	if len(permitted) == 0 && len(calls) > 0 {
		return out, nil
	}
	outcomes, err := o.all.Call(o.within(ctx, token.QueueRead), permitted)
	if err != nil {
		return nil, err
	}
	for i, at := range positions {
		out[at] = outcomes[i]
	}
	return out, nil
}

func (o *ownQueues) checkCall(c *api.TaskCall) error {
	t, err := o.task(token.QueueWork, c.ID)
	if err != nil {
		return err
	}
	for i := range c.Steps {
		if child := c.Steps[i].Task; child != nil {
			if err := o.checkNew(cmp.Or(child.OtherQueue, t.Queue), []api.NewTask{*child}); err != nil {
				return err
			}
		}
	}
	for queue, tasks := range c.Effects.Tasks {
		if err := o.checkNew(queue, tasks); err != nil {
			return err
		}
	}
	return nil
}

func (o *ownQueues) Cancel(ctx context.Context, id api.TaskID) (api.Task, error) {
	if t, err := o.task(token.QueueSubmit, id); err != nil {
		return t, err
	}
	return o.all.Cancel(o.within(ctx, token.QueueSubmit), id)
}

func (o *ownQueues) GiveInput(ctx context.Context, id api.TaskID, a api.Answer) (api.Task, error) {
	if t, err := o.task(token.QueueSubmit, id); err != nil {
		return t, err
	}
	return o.all.GiveInput(ctx, id, a)
}

func (o *ownQueues) Send(ctx context.Context, id api.TaskID, m api.TaskMessage) (api.Task, error) {
	if t, err := o.task(token.QueueSubmit, id); err != nil {
		return t, err
	}
	return o.all.Send(ctx, id, m)
}

func (o *ownQueues) Rerun(ctx context.Context, id api.TaskID, r api.Rerun) (api.Task, error) {
	if t, err := o.task(token.QueueSubmit, id); err != nil {
		return t, err
	}
	return o.all.Rerun(o.within(ctx, token.QueueSubmit), id, r)
}

func (o *ownQueues) Task(id api.TaskID) (api.Task, error) { return o.task(token.QueueRead, id) }

func (o *ownQueues) TaskResult(ctx context.Context, id api.TaskID) (api.Task, error) {
	if t, err := o.task(token.QueueRead, id); err != nil {
		return t, err
	}
	return o.all.TaskResult(ctx, id)
}

func (o *ownQueues) TaskResults(ctx context.Context, ids []api.TaskID, one bool) ([]api.Task, error) {
	for _, id := range ids {
		if _, err := o.task(token.QueueRead, id); err != nil {
			return nil, err
		}
	}
	return o.all.TaskResults(ctx, ids, one)
}

func (o *ownQueues) Steps(ctx context.Context, id api.TaskID, l api.StepList) ([]api.Step, int, error) {
	if _, err := o.task(token.QueueRead, id); err != nil {
		return nil, 0, err
	}
	return o.all.Steps(o.within(ctx, token.QueueRead), id, l)
}

func (o *ownQueues) Stream(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	if _, err := o.task(token.QueueRead, id); err != nil {
		return err
	}
	return o.all.Stream(ctx, id, after, fn)
}

func (o *ownQueues) RunStream(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	if err := o.checkRun(id); err != nil {
		return err
	}
	return o.all.RunStream(o.within(ctx, token.QueueRead), id, after, fn)
}

func (o *ownQueues) Logs(ctx context.Context, id api.TaskID) (api.Logs, error) {
	if _, err := o.task(token.QueueRead, id); err != nil {
		return api.Logs{}, err
	}
	return o.all.Logs(ctx, id)
}

func (o *ownQueues) Run(ctx context.Context, id api.TaskID, wait time.Duration) (api.Run, error) {
	if err := o.checkRun(id); err != nil {
		return api.Run{}, err
	}
	return o.all.Run(o.within(ctx, token.QueueRead), id, wait)
}

// CancelRun needs the permission to cancel the first task of the run, too.
func (o *ownQueues) CancelRun(ctx context.Context, id api.TaskID) (api.Run, error) {
	t, err := o.task(token.QueueSubmit, id)
	if err == nil && t.RunID != (api.TaskID{}) {
		_, err = o.task(token.QueueSubmit, t.RunID)
	}
	if err != nil {
		return api.Run{}, err
	}
	run, err := o.all.CancelRun(o.within(ctx, token.QueueSubmit), id)
	if err != nil {
		return run, err
	}
	// The token may read more queues than it may change. But the task may have expired with the end
	// of its run.
	if readable, err := o.Run(ctx, id, 0); err == nil {
		run = readable
	}
	return run, nil
}

// each calls f for the queue that a request selects. If the request selects no queue, f is called
// for each existing queue that the token lists.
func (o *ownQueues) each(s api.TaskScroll, f func(api.TaskScroll) error) error {
	s.Filter = o.narrowed(s.Filter)
	if s.Queue != "" {
		if err := o.check(token.QueueRead, s.Queue); err != nil {
			return err
		}
		return f(s)
	}
	for _, q := range o.queues {
		s.Queue = q.Name
		if err := f(s); err != nil && api.CodeOf(err) != api.CodeQueueNotFound {
			return err
		}
	}
	return nil
}

// ScrollTasks merges one page of each queue, with the newest tasks first. If a queue has more tasks
// than fit in its page, the merged page ends at the last task of that queue's page. Otherwise older
// tasks of this queue would be missing between the tasks of other queues.
func (o *ownQueues) ScrollTasks(ctx context.Context, s api.TaskScroll) (tasks []api.Task, next *api.TaskID, err error) {
	if err := s.Check(); err != nil {
		return nil, nil, err
	}
	newest := func(a, b api.TaskID) int { return bytes.Compare(b[:], a[:]) }
	tasks = []api.Task{}
	// The page of each queue reuses the memory of the tasks that earlier merges have dropped.
	used, reserved := 0, 0
	reusing := reqctx.WithResponseBudget(ctx, func(bytes int) error {
		used += bytes
		more := max(0, used-reserved)
		reserved += more
		return reqctx.ReserveResponse(ctx, more)
	})
	err = o.each(s, func(s api.TaskScroll) error {
		more, end, err := o.all.ScrollTasks(reusing, s)
		if err != nil {
			return err
		}
		tasks = append(tasks, more...)
		slices.SortFunc(tasks, func(a, b api.Task) int { return newest(a.ID, b.ID) })
		if end != nil && (next == nil || newest(*end, *next) < 0) {
			next = end
		}
		if next != nil {
			tasks = slices.DeleteFunc(tasks, func(t api.Task) bool { return newest(t.ID, *next) > 0 })
		}
		used = 0
		for i := range tasks {
			if reqctx.PageFull(&s, i, used) {
				tasks, next = slices.Delete(tasks, i, len(tasks)), new(tasks[i-1].ID)
				break
			}
			used += reqctx.TaskBytes(&tasks[i])
		}
		return nil
	})
	if next = o.cursor(next); next != nil {
		tasks = slices.DeleteFunc(tasks, func(t api.Task) bool { return newest(t.ID, *next) > 0 })
	}
	return tasks, next, err
}

func (o *ownQueues) CountTasks(s api.TaskScroll) (n int, err error) {
	err = o.each(s, func(s api.TaskScroll) error {
		more, err := o.all.CountTasks(s)
		n += more
		return err
	})
	return n, err
}

func (o *ownQueues) Redrive(ctx context.Context, queue string, ids []api.TaskID) (int, error) {
	if err := o.check(token.QueueSubmit, queue); err != nil {
		return 0, err
	}
	ctx = o.within(ctx, token.QueueSubmit)
	if o.tenant != "" {
		return o.redriveOwn(ctx, queue, ids)
	}
	return o.all.Redrive(ctx, queue, ids)
}

func (o *ownQueues) ChangeTasks(ctx context.Context, c api.TaskChange) (int, *api.TaskID, error) {
	if c.Select.Queue == "" {
		return 0, nil, forbidden("change tasks of all queues, name one in select.queue")
	}
	if c.Action == api.EraseResults {
		return 0, nil, forbidden("erase the results of children")
	}
	if c.Action == api.AbandonTasks {
		return 0, nil, forbidden("keep tasks from undoing their work")
	}
	if err := cmp.Or(o.check(token.QueueSubmit, c.Select.Queue), o.checkPriority(c.Priority)); err != nil {
		return 0, nil, err
	}
	c.Select.Filter = o.narrowed(c.Select.Filter)
	if c.WithRun && o.tenant != "" {
		c.Select.Filter.Must = append(c.Select.Filter.Must, api.Condition{IsEmpty: "run_id"}) // see checkRun
	}
	changed, next, err := o.all.ChangeTasks(o.within(ctx, token.QueueSubmit), c)
	return changed, o.cursor(next), err
}

// Events leaves out the events of other queues. So the numbers of the remaining events have gaps.
func (o *ownQueues) Events(ctx context.Context, queue string, task api.TaskID, after uint64,
	fn func(api.TaskEvent) error) error {
	if queue != "" {
		if err := o.check(token.QueueRead, queue); err != nil {
			return err
		}
	}
	if task != (api.TaskID{}) {
		if _, err := o.task(token.QueueRead, task); err != nil {
			return err
		}
	}
	return o.all.Events(ctx, queue, task, after, func(e api.TaskEvent) error {
		if !o.shows(e.Queue, e.FairnessKey) {
			return nil
		}
		return fn(e)
	})
}

func (o *ownQueues) Queue(name string) (api.QueueInfo, error) {
	if err := o.check(token.QueueRead, name); err != nil {
		return api.QueueInfo{}, err
	}
	q, err := o.all.Queue(name)
	if err != nil {
		return q, err
	}
	return o.share(q)
}

func (o *ownQueues) Queues() []api.QueueInfo {
	queues := slices.DeleteFunc(o.all.Queues(), func(q api.QueueInfo) bool { return !o.may(token.QueueRead, q.Name) })
	for i := range queues {
		queues[i], _ = o.share(queues[i]) // Queue reports the error
	}
	return queues
}

// registering contains the registrations in progress by callers with tokens for single queues. It
// prevents two callers from registering the same agent id at the same time.
var registering sync.Map

type registration struct {
	tasks backend.Scheduler
	agent string
}

// RegisterAgent refuses the id of an existing agent that also serves queues outside the token,
// because the new registration would replace the registration of that agent.
func (o *ownQueues) RegisterAgent(ctx context.Context, id string, config api.AgentConfig) error {
	if o.tenant != "" {
		return forbidden("register agents")
	}
	for _, queue := range config.Queues {
		if err := o.check(token.QueueWork, queue); err != nil {
			return err
		}
	}
	if _, busy := registering.LoadOrStore(registration{o.all, id}, true); busy {
		return api.Errorf(api.KindConflict, "agent %.200q is being registered, try again", id)
	}
	defer registering.Delete(registration{o.all, id})
	a, err := o.all.Agent(id)
	if err == nil && !o.mayAll(token.QueueWork, &a.AgentConfig) {
		return api.Errorf(api.KindConflict, "agent %.200q serves queues of others, choose another id", id)
	}
	if err != nil && api.CodeOf(err) != api.CodeAgentNotFound {
		return err
	}
	return o.all.RegisterAgent(ctx, id, config)
}

func (o *ownQueues) Agent(id string) (api.Agent, error) { return o.agent(token.QueueRead, id) }

func (o *ownQueues) Agents() []api.Agent {
	return slices.DeleteFunc(o.all.Agents(), func(a api.Agent) bool { return !o.mayAll(token.QueueRead, &a.AgentConfig) })
}

func (o *ownQueues) RemoveAgent(ctx context.Context, id string) error {
	if _, err := o.agent(token.QueueWork, id); err != nil {
		return err
	}
	return o.all.RemoveAgent(o.within(ctx, token.QueueWork), id)
}

func (o *ownQueues) HeartbeatAgent(id string, h api.AgentHeartbeat) (api.AgentNews, error) {
	if _, err := o.agent(token.QueueWork, id); err != nil {
		return api.AgentNews{}, err
	}
	news, err := o.all.HeartbeatAgent(id, h)
	// The agent may still hold tasks of queues that it has served before.
	news.CancelRequested = slices.DeleteFunc(news.CancelRequested, func(task api.TaskID) bool {
		_, err := o.task(token.QueueRead, task)
		return err != nil
	})
	return news, err
}

func (o *ownQueues) DrainAgent(ctx context.Context, id string, drain bool) error {
	if _, err := o.agent(token.QueueWork, id); err != nil {
		return err
	}
	return o.all.DrainAgent(ctx, id, drain)
}

// The methods below refuse all calls. Only the operator may change settings of queues. Responses
// about routing would show agents that serve other queues. States belong to no queue.

func (o *ownQueues) PutQueue(context.Context, string, api.QueueConfig) error {
	return forbidden("change queues")
}

func (o *ownQueues) DeleteQueue(context.Context, string, bool) error {
	return forbidden("delete queues")
}

func (o *ownQueues) ExportTask(context.Context, api.TaskID) (api.ExportedTask, error) {
	return api.ExportedTask{}, forbidden("export tasks")
}

func (o *ownQueues) RestoreTasks(context.Context, []api.ExportedTask) (api.RestoredTasks, error) {
	return api.RestoredTasks{}, forbidden("restore tasks")
}

func (o *ownQueues) Decisions(api.TaskID) ([]api.Decision, error) {
	return nil, forbidden("see how tasks are routed")
}

func (o *ownQueues) Route(context.Context, api.RouteRequest) (api.Decision, error) {
	return api.Decision{}, forbidden("see how tasks are routed")
}

// Reassign is refused like the next three, because they name agents that may serve other queues.
func (o *ownQueues) Reassign(context.Context, api.TaskID, string) (api.Task, error) {
	return api.Task{}, forbidden("change how tasks are routed")
}

func (o *ownQueues) Trades(context.Context, string) ([]api.Trade, error) {
	return nil, forbidden("see how tasks are routed")
}

func (o *ownQueues) Examples(string, api.ExampleSelector) ([]api.RoutingExample, error) {
	return nil, forbidden("see how tasks are routed")
}

func (o *ownQueues) ForgetExamples(context.Context, string, api.ExampleSelector) (int, error) {
	return 0, forbidden("change how tasks are routed")
}

func (o *ownQueues) PutState(context.Context, string, []byte, api.StateWrite) (api.State, error) {
	return api.State{}, forbidden("use states")
}

func (o *ownQueues) State(context.Context, string, uint64) (api.State, error) {
	return api.State{}, forbidden("use states")
}

func (o *ownQueues) DeleteState(context.Context, string, *uint64) (bool, error) {
	return false, forbidden("use states")
}

func (o *ownQueues) WriteStates(context.Context, []api.StateChange) ([]api.State, error) {
	return nil, forbidden("use states")
}

func (o *ownQueues) States(api.StateList) ([]api.State, error) {
	return nil, forbidden("use states")
}
