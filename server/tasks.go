package server

import (
	"cmp"
	"log/slog"
	"strconv"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/wire"
)

// taskPageBytes is the size at which a page of tasks ends.
const taskPageBytes = 4 << 20

// tasksAPI serves the routes that submit, lease, change and read tasks.
type tasksAPI struct {
	schedulers *schedulers
	// A completion may write points and memories. These two check that the caller may do so.
	authorizer *auth.Authorizer
	memories   auth.MemoryStore
	log        *slog.Logger
}

func (a *tasksAPI) routes() []route {
	scheduled := a.schedulers.scheduled
	return []route{
		{"POST", "/queues/{queue}/tasks", permissionWrite, scopeQueues, scheduled(ofQueue(alsoTakes(rest.ReadSubmission, a.submit)))},
		{"POST", "/queues/{queue}/tasks/lease", permissionWrite, scopeQueues, scheduled(a.lease)},
		{"GET", "/queues/{queue}/dead_letters", permissionRead, scopeQueues, scheduled(ofQueue(a.listDeadLetters))},
		{"POST", "/queues/{queue}/dead_letters/redrive", permissionMaintain, scopeQueues, scheduled(ofQueue(alsoTakes(optional(rest.ReadRedrive), a.redrive)))},
		{"POST", "/tasks/lease", permissionWrite, scopeQueues, scheduled(a.lease)},
		{"POST", "/tasks/heartbeat", permissionWrite, scopeQueues, scheduled(takes(rest.ReadHeartbeats, a.callTasks))},
		{"POST", "/tasks/complete", permissionWrite, scopeQueues, scheduled(takes(rest.ReadCalls[rest.Complete], a.completeTasks))},
		{"POST", "/tasks/release", permissionWrite, scopeQueues, scheduled(takes(rest.ReadCalls[rest.Release], a.callTasks))},
		{"POST", "/tasks/scroll", permissionRead, scopeQueues, scheduled(takes(optional(rest.ReadTaskScroll), a.scrollTasks))},
		{"POST", "/tasks/count", permissionRead, scopeQueues, scheduled(takes(optional(rest.ReadTaskScroll), a.countTasks))},
		{"POST", "/tasks/change", permissionMaintain, scopeQueues, scheduled(takes(rest.ReadTaskChange, a.changeTasks))},
		{"POST", "/tasks/results", permissionRead, scopeQueues, scheduled(takes(rest.ReadOwn[rest.AwaitTasks], a.getTaskResults))},
		{"POST", "/tasks/restore", permissionManage, scopeTeam, scheduled(takes(rest.ReadOwn[rest.ExportedTasks], a.restoreTasks))},
		{"GET", "/tasks/{task}/export", permissionManage, scopeTeam, scheduled(ofTask(a.exportTask))},
		{"GET", "/tasks/{task}", permissionRead, scopeQueues, scheduled(ofTask(a.getTask))},
		{"POST", "/tasks/{task}/heartbeat", permissionWrite, scopeQueues, scheduled(ofTask(a.taskCall(rest.ReadCall[rest.Heartbeat])))},
		{"POST", "/tasks/{task}/complete", permissionWrite, scopeQueues, scheduled(ofTask(a.taskCall(rest.ReadCall[rest.Complete])))},
		{"POST", "/tasks/{task}/fail", permissionWrite, scopeQueues, scheduled(ofTask(a.taskCall(rest.ReadCall[rest.Fail])))},
		{"POST", "/tasks/{task}/release", permissionWrite, scopeQueues, scheduled(ofTask(a.taskCall(rest.ReadCall[rest.Release])))},
		{"POST", "/tasks/{task}/input", permissionWrite, scopeRun, scheduled(ofTask(alsoTakes(rest.ReadOwn[rest.Input], a.giveInput)))},
		{"POST", "/tasks/{task}/messages", permissionWrite, scopeQueues, scheduled(ofTask(alsoTakes(rest.ReadOwn[rest.TaskMessage], a.send)))},
		{"POST", "/tasks/{task}/rerun", permissionMaintain, scopeQueues, scheduled(ofTask(alsoTakes(optional(rest.ReadOwn[api.Rerun]), a.rerun)))},
		{"POST", "/tasks/{task}/cancel", permissionWrite, scopeQueues, scheduled(ofTask(a.cancelTask))},
		{"GET", "/tasks/{task}/steps", permissionRead, scopeQueues, scheduled(ofTask(a.getSteps))},
		{"GET", "/tasks/{task}/logs", permissionRead, scopeQueues, scheduled(ofTask(a.getLogs))},
		{"GET", "/tasks/{task}/run", permissionRead, scopeRun, scheduled(ofTask(a.getRun))},
		{"POST", "/tasks/{task}/run/cancel", permissionWrite, scopeRun, scheduled(ofTask(a.cancelRun))},
		{"POST", "/tasks/{task}/run/ticket", permissionWrite, scopeQueues, scheduled(ofTask(alsoTakes(optional(rest.ReadOwn[api.NewTicket]), a.makeTicket)))},
		{"GET", "/tasks/{task}/result", permissionRead, scopeQueues, scheduled(ofTask(a.getTaskResult))},
	}
}

// of returns the part of the request's scheduler that these routes use.
func (*tasksAPI) of(r *request) backend.Tasks { return r.scheduler.Tasks() }

// submit submits one task or a list of tasks. If the body is one task and this task is refused, the
// request fails. In a list, each task has its own response.
//
// A task without its own idempotency key gets the request's key. In a list, this key is extended by
// the task's index.
func (a *tasksAPI) submit(r *request, queue string, b rest.Submission) error {
	header := api.NewTask{IdempotencyKey: r.params.idempotencyKey,
		TraceParent: string(r.http.Request.Header.Peek("Traceparent"))}
	if err := header.Check(); err != nil {
		return err
	}
	for i := range b.Tasks {
		key := header.IdempotencyKey
		if key != "" && b.Many {
			key += "/" + strconv.Itoa(i)
		}
		b.Tasks[i].IdempotencyKey = cmp.Or(b.Tasks[i].IdempotencyKey, key)
		b.Tasks[i].TraceParent = cmp.Or(b.Tasks[i].TraceParent, header.TraceParent)
	}

	results, err := a.of(r).Submit(r.ctx, queue, b.Tasks)
	if err != nil {
		return err
	}

	if !b.Many {
		if err := results[0].Err; err != nil {
			return err
		}
		return r.json(results[0])
	}

	items := make([]rest.SubmittedTask, len(results))
	for i := range results {
		items[i].Submitted = results[i]
		if e := describeError(a.log, results[i].Err); e != nil {
			items[i].Error, items[i].Code, items[i].Effect = e.Error, e.Code, e.Effect
			items[i].RetryAfterMS, items[i].HTTPStatus = e.RetryAfterMS, e.HTTPStatus
		}
	}
	return r.json(rest.SubmittedTasks{Tasks: items})
}

// lease leases tasks from the queue in the path, or from all queues of the agent.
func (a *tasksAPI) lease(r *request) error {
	queue := ""
	if _, ok := r.http.UserValue("queue").(string); ok {
		var err error
		if queue, err = r.params.name("queue", api.CheckName); err != nil {
			return err
		}
	}

	l, err := decodeBody(r, rest.ReadLease)
	if err != nil {
		return err
	}
	if queue != "" {
		l.Queue = queue
	}
	l.Confirm = string(r.http.Request.Header.Peek(wire.ConfirmHeader)) == "true"
	withVector, err := r.params.boolean("with_vector")
	if err != nil {
		return err
	}

	ctx, done, err := r.waitFor(time.Duration(l.WaitMS)*time.Millisecond + r.timeout)
	if err != nil {
		return err
	}
	defer done()
	tasks, err := a.of(r).Lease(ctx, l)
	return r.reply(rest.Tasks{Tasks: shown(tasks, withVector)}, backend.IgnoreInterruption(ctx, err))
}

func (a *tasksAPI) outcomeOf(c *api.TaskCall, o *api.CallOutcome) rest.Outcome {
	if e := describeError(a.log, o.Err); e != nil {
		return rest.Outcome{TaskID: c.ID, Refusal: e}
	}
	return rest.OutcomeOf(c, o)
}

// taskCall returns the handler of a route that makes one call about the task in the path.
func (a *tasksAPI) taskCall(read func(api.TaskID, []byte) (api.TaskCall, error)) func(*request, api.TaskID) error {
	return func(r *request, id api.TaskID) error {
		c, err := decodeBody(r, func(body []byte) (api.TaskCall, error) { return read(id, body) })
		if err != nil {
			return err
		}
		if err := a.authorizePoints(r, &c.Effects); err != nil {
			return err
		}
		return a.callOne(r, c)
	}
}

// authorizePoints checks that the caller may write to the collections that a completion changes.
func (a *tasksAPI) authorizePoints(r *request, e *api.Effects) error {
	points := make(map[string][]api.Point, len(e.Points))
	for name, list := range e.Points {
		own, err := a.authorizer.Authorize(&r.caller, permissionWrite, scopeTenant, name)
		if err != nil {
			return err
		}
		points[own] = append(points[own], list...)
	}
	if len(points) > 0 {
		e.Points = points
	}
	if m := e.Memories; m != nil {
		own, err := a.authorizer.Authorize(&r.caller, permissionWrite, scopeMemories, m.Collection)
		if err != nil {
			return err
		}
		m.Collection = own
		if m.Memories, err = r.caller.NewMemories(r.ctx, a.memories, own, m.Memories); err != nil {
			return err
		}
	}
	return nil
}

func (a *tasksAPI) callOne(r *request, c api.TaskCall) error {
	outcome, err := a.of(r).CallOne(r.ctx, c)
	if err != nil {
		return err
	}
	return r.json(rest.OutcomeOf(&c, &outcome))
}

// completeTasks completes several tasks, each of which has its own response. But it refuses the
// whole request if the caller may not write to a collection that one of the completions changes.
func (a *tasksAPI) completeTasks(r *request, calls []api.TaskCall) error {
	for i := range calls {
		if err := a.authorizePoints(r, &calls[i].Effects); err != nil {
			return err
		}
	}
	return a.callTasks(r, calls)
}

// callTasks answers each of the calls.
func (a *tasksAPI) callTasks(r *request, calls []api.TaskCall) error {
	outcomes, err := a.of(r).Call(r.ctx, calls)
	if err != nil {
		return err
	}
	items := make([]rest.Outcome, len(calls))
	for i := range calls {
		items[i] = a.outcomeOf(&calls[i], &outcomes[i])
	}
	return r.json(rest.Outcomes{Tasks: items})
}

// giveInput accepts either a question from the agent that holds the task, or the response to such a
// question. Any client may respond.
func (a *tasksAPI) giveInput(r *request, id api.TaskID, in rest.Input) error {
	if in.Response == nil {
		question, err := in.Call(id)
		if err != nil {
			return err
		}
		return a.callOne(r, question)
	}
	task, err := a.of(r).GiveInput(r.ctx, id, api.Answer{Response: in.Response, Name: in.Name, Attempt: in.Attempt, By: in.By,
		Sender: r.caller.Sender()})
	return replyTask(r, task, err, false)
}

func (a *tasksAPI) send(r *request, id api.TaskID, b rest.TaskMessage) error {
	m := b.TaskMessage
	m.Sender, m.IdempotencyKey = r.caller.Sender(), cmp.Or(m.IdempotencyKey, r.params.idempotencyKey)
	task, err := a.of(r).Send(r.ctx, id, m)
	return replyTask(r, task, err, false)
}

func (a *tasksAPI) rerun(r *request, id api.TaskID, b api.Rerun) error {
	task, err := a.of(r).Rerun(r.ctx, id, b)
	return replyTask(r, task, err, false)
}

func (a *tasksAPI) exportTask(r *request, id api.TaskID) error {
	return r.reply(a.of(r).Export(r.ctx, id))
}

func (a *tasksAPI) restoreTasks(r *request, b rest.ExportedTasks) error {
	return r.reply(a.of(r).Restore(r.ctx, b.Tasks))
}

func (a *tasksAPI) cancelTask(r *request, id api.TaskID) error {
	task, err := a.of(r).Cancel(r.ctx, id)
	return replyTask(r, task, err, false)
}

// replyTask answers with a task, unless err is set.
func replyTask(r *request, t api.Task, err error, withVector bool) error {
	return r.reply(shown([]api.Task{t}, withVector)[0], err)
}

// shown removes the tasks' vectors unless the client asks for them.
func shown(tasks []api.Task, withVector bool) []api.Task {
	for i := range tasks {
		if !withVector {
			tasks[i].Vector = nil
		}
	}
	return tasks
}

func (a *tasksAPI) getTask(r *request, id api.TaskID) error {
	withVector, err := r.params.boolean("with_vector")
	if err != nil {
		return err
	}

	task, err := a.of(r).Get(r.ctx, id)
	if err != nil {
		return err
	}

	return replyTask(r, task, coverTask(r, &task), withVector)
}

// coverTask reserves memory for a task and its encoding. Without that, any number of requests could
// encode a large result at the same time.
func coverTask(r *request, t *api.Task) error { return r.reserved.cover(2 * reqctx.TaskBytes(t)) }

func (a *tasksAPI) getTaskResult(r *request, id api.TaskID) error {
	wait, err := r.params.waitMillis()
	if err != nil {
		return err
	}
	ctx, done, err := r.waitFor(wait)
	if err != nil {
		return err
	}
	defer done()

	task, err := a.of(r).Result(ctx, id, wait)
	if err := backend.IgnoreInterruption(ctx, err); err != nil {
		return err
	}
	return r.reply(rest.TaskResultOf(&task), coverTask(r, &task))
}

func (a *tasksAPI) getSteps(r *request, id api.TaskID) error {
	after, err := r.params.integer("after", 0, api.MaxSteps, 0)
	if err != nil {
		return err
	}
	withResult, err := r.params.boolean("with_result")
	if err != nil {
		return err
	}
	attempt, err := r.params.integer("attempt", 0, api.MaxAttemptNumber, 0)
	if err != nil {
		return err
	}
	l := api.StepList{After: int(after), Attempt: int(attempt), WithoutResults: !withResult && r.http.QueryArgs().Has("with_result")}
	if known := r.http.QueryArgs().Peek("known"); len(known) > 0 {
		var ok bool
		if l.Known, ok = rest.ParseStepRanges(string(known)); !ok {
			return badParameter("known", known, "ranges of numbers such as 1-57,59-400")
		}
	}
	steps, next, err := a.of(r).Steps(r.ctx, id, l)
	page := rest.Steps{Steps: steps}
	if next != 0 {
		page.NextAfter = &next
	}
	return r.reply(page, err)
}

func (a *tasksAPI) getLogs(r *request, id api.TaskID) error { return r.reply(a.of(r).Logs(r.ctx, id)) }

func (a *tasksAPI) getRun(r *request, id api.TaskID) error {
	wait, err := r.params.waitMillis()
	if err != nil {
		return err
	}
	ctx, done, err := r.waitFor(wait)
	if err != nil {
		return err
	}
	defer done()

	run, err := a.of(r).Run(ctx, id, wait)
	return r.reply(run, backend.IgnoreInterruption(ctx, err))
}

func (a *tasksAPI) cancelRun(r *request, id api.TaskID) error {
	return r.reply(a.of(r).CancelRun(r.ctx, id))
}

func (a *tasksAPI) makeTicket(r *request, id api.TaskID, n api.NewTicket) error {
	first, err := a.of(r).Get(r.ctx, id)
	if err != nil {
		return err
	}
	return r.reply(a.authorizer.RunTicket(&r.caller, &first, n.Lifetime()))
}

// getTaskResults waits for several tasks. The response may lack the last ones.
func (a *tasksAPI) getTaskResults(r *request, awaited rest.AwaitTasks) error {
	wait := time.Duration(awaited.WaitMS) * time.Millisecond
	ctx, done, err := r.waitFor(wait)
	if err != nil {
		return err
	}
	defer done()

	tasks, err := a.of(r).ResultsPage(ctx, awaited.TaskIDs, awaited.Until == rest.UntilAny, wait)
	if err := backend.IgnoreInterruption(ctx, err); err != nil {
		return err
	}

	results := make([]rest.TaskResult, len(tasks))
	for i := range tasks {
		results[i] = rest.TaskResultOf(&tasks[i])
	}
	return r.json(rest.TaskResults{Tasks: results})
}

// scrollTasks answers with a page of tasks and the id after which the next page begins.
func (a *tasksAPI) scrollTasks(r *request, scroll api.TaskScroll) error {
	withVector, err := r.params.boolean("with_vector")
	if err != nil {
		return err
	}
	scroll.MaxBytes = taskPageBytes
	tasks, next, err := a.of(r).Scroll(r.ctx, scroll)
	if err != nil {
		return err
	}
	return r.json(rest.TaskPage{NextAfter: next, Tasks: rest.Tasks{Tasks: shown(tasks, withVector)}})
}

func (a *tasksAPI) countTasks(r *request, scroll api.TaskScroll) error {
	n, err := a.of(r).Count(r.ctx, scroll)
	return r.reply(map[string]int{"count": n}, err)
}

func (a *tasksAPI) changeTasks(r *request, c api.TaskChange) error {
	changed, next, err := a.of(r).ChangePage(r.ctx, c)
	return r.reply(rest.ChangedTasks{Changed: changed, NextAfter: next}, err)
}

// listDeadLetters lists the failed tasks of a queue.
func (a *tasksAPI) listDeadLetters(r *request, queue string) error {
	limit, err := r.params.integer("limit", 1, api.MaxTaskBatch, api.DefaultTaskLimit)
	if err != nil {
		return err
	}
	scroll := api.TaskScroll{Queue: queue, Status: []api.TaskStatus{api.TaskFailed}, Limit: int(limit)}
	if after := r.http.QueryArgs().Peek("after"); after != nil {
		if scroll.After, err = api.ParseTaskID(string(after)); err != nil {
			return badParameter("after", after, "the id of a task")
		}
	}
	if _, err := r.scheduler.Queues().Get(r.ctx, queue); err != nil {
		return err
	}
	return a.scrollTasks(r, scroll)
}

func (a *tasksAPI) redrive(r *request, queue string, which rest.Redrive) error {
	if which.TaskIDs == nil {
		n, err := a.of(r).RedriveAll(r.ctx, queue)
		return r.reply(map[string]int{"redriven": n}, err)
	}

	n, err := a.of(r).Redrive(r.ctx, queue, which.TaskIDs)
	return r.reply(map[string]int{"redriven": n}, err)
}
