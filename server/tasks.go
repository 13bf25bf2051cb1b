package server

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/access"
	"github.com/vectord/vectord/internal/requests"
	"github.com/vectord/vectord/internal/rest"
)

// This file contains the handlers of queues, tasks and agents.

const (
	defaultCandidateLimit = 10

	// taskPageBytes is the size at which a page of tasks ends.
	taskPageBytes = 4 << 20
)

// scheduled returns the handler of a task route. The handler forwards the request to the leader of
// the team in the path, or to the leader of the cluster if the path names no team.
func scheduled(h handler) handler { return ofTasks(byLeader(h), h, (*Server).passRequest) }

// streamed does the same as scheduled. It is for event streams. It does not forward requests for
// the events of the cluster's own tasks, because every node has these events.
func streamed(h handler) handler { return ofTasks(h, h, (*Server).passEvents) }

func ofTasks(own, ofTeam handler, passOn func(*Server, *request, vectord.Team) error) handler {
	permitted := func(h handler) handler {
		return func(s *Server, r *request) error {
			r.tasks = r.caller.Tasks(r.tasks)
			return h(s, r)
		}
	}
	own, ofTeam = permitted(own), permitted(ofTeam)
	return func(s *Server, r *request) error {
		if r.ofTeam() {
			return s.byTeam(r, ofTeam, passOn)
		}
		if s.options.Scheduler == nil {
			return vectord.Errorf(vectord.KindUnsupported, "queues, tasks, agents and states are not offered by this server")
		}
		r.tasks = s.options.Scheduler
		return own(s, r)
	}
}

// named is like pathName, but errors use the parameter's own name.
func (r *request) named(parameter string, check func(what, name string) error) (string, error) {
	return r.pathName(parameter, parameter, func(name string) error { return check(parameter, name) })
}

func (r *request) queueName() (string, error) { return r.named("queue", vectord.CheckName) }

func (r *request) agentID() (string, error) { return r.named("agent", vectord.CheckName) }

func (r *request) taskID() (vectord.TaskID, error) {
	text, err := r.segment("task")
	if err != nil {
		return vectord.TaskID{}, rest.InPath(err)
	}
	id, err := vectord.ParseTaskID(text)
	if err != nil {
		return id, rest.InPath(err)
	}
	return id, nil
}

// intParameter reads an integer query parameter and checks that it is between low and high. If the
// parameter is absent, it returns the default value, which is the parameter "otherwise".
func (r *request) intParameter(name string, low, high, otherwise int64) (int64, error) {
	v := r.http.QueryArgs().Peek(name)
	if v == nil {
		return otherwise, nil
	}
	n, err := strconv.ParseInt(string(v), 10, 64)
	if err != nil {
		return 0, badParameter(name, v, "an integer")
	}
	if n < low || n > high {
		return 0, rest.InQuery(rest.OutOfRange(name, n, fmt.Sprintf("from %d to %d", low, high)))
	}
	return n, nil
}

func (s *Server) listQueues(r *request) error {
	return r.json(rest.Queues{Queues: r.tasks.Queues()})
}

func (s *Server) getQueue(r *request, name string) error {
	return r.reply(r.tasks.Queue(name))
}

// putQueue creates or reconfigures a queue. Settings that the body does not contain get their
// defaults. But a paused queue stays paused, because many programs declare their queues at each
// start.
func (s *Server) putQueue(r *request, name string) error {
	base := vectord.DefaultQueueConfig()
	if info, err := r.tasks.Queue(name); err == nil { // otherwise the queue is new, or PutQueue fails too
		base.Paused = info.Config.Paused
	}
	return s.configureQueue(r, name, base)
}

// patchQueue changes the settings that the body contains. If two patches run at the same time, one
// may undo the other.
func (s *Server) patchQueue(r *request, name string) error {
	info, err := r.tasks.Queue(name)
	if err != nil {
		return err
	}
	return s.configureQueue(r, name, info.Config)
}

func (s *Server) configureQueue(r *request, name string, base vectord.QueueConfig) error {
	config, err := call(r, optional(func(body []byte) (vectord.QueueConfig, error) { return rest.ReadQueueConfig(base, body) }))
	if err != nil {
		return err
	}
	return r.done(r.tasks.PutQueue(r.ctx, name, config))
}

func (s *Server) deleteQueue(r *request, name string) error {
	force, err := r.boolParameter("force")
	if err != nil {
		return err
	}
	return r.done(r.tasks.DeleteQueue(r.ctx, name, force))
}

// errorAnswer describes an error in an answer, or returns nil for nil. The text of an internal
// error appears only in the log.
func (s *Server) errorAnswer(err error) *rest.Refusal {
	if err == nil {
		return nil
	}
	if denied := (*access.Denial)(nil); errors.As(err, &denied) {
		return &rest.Refusal{Error: refusalOf(denied).text}
	}
	status, text := statusOf(err)
	if status == fasthttp.StatusInternalServerError {
		s.log.Error("part of a request failed", "error", err)
	}
	return &rest.Refusal{Error: text, Code: vectord.CodeOf(err), RetryAfterMS: retryAfterMillis(err)}
}

// submit submits one task or a list of tasks. If the body is one task and this task is refused, the
// request fails. In a list, each task has its own answer. But if the queue is so full that it
// accepts none of the tasks, the request fails.
//
// A task without its own idempotency key gets the request's key. In a list, this key is extended by
// the task's index.
func (s *Server) submit(r *request, queue string, b rest.Submission) error {
	header := vectord.NewTask{IdempotencyKey: r.idempotencyKey,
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
	answers, err := r.tasks.Submit(r.ctx, queue, b.Tasks)
	if err != nil {
		return err
	}
	if len(answers) != len(b.Tasks) {
		return fmt.Errorf("the scheduler answered %d tasks with %d answers", len(b.Tasks), len(answers))
	}
	if !b.Many {
		if err := answers[0].Err; err != nil {
			return err
		}
		return r.json(answers[0])
	}
	full := 0
	items := make([]rest.SubmittedTask, len(answers))
	for i := range answers {
		if vectord.CodeOf(answers[i].Err) == vectord.CodeQueueFull {
			full++
		}
		items[i].Submitted = answers[i]
		if e := s.errorAnswer(answers[i].Err); e != nil {
			items[i].Error, items[i].Code, items[i].RetryAfterMS = e.Error, e.Code, e.RetryAfterMS
		}
	}
	if full > 0 && full == len(answers) {
		return answers[0].Err
	}
	return r.json(rest.SubmittedTasks{Tasks: items})
}

// lease leases tasks from the queue in the path, or from all queues of the agent.
func (s *Server) lease(r *request) error {
	queue := ""
	if _, ok := r.http.UserValue("queue").(string); ok {
		var err error
		if queue, err = r.queueName(); err != nil {
			return err
		}
	}
	l, err := call(r, rest.ReadLease)
	if err != nil {
		return err
	}
	if queue != "" {
		l.Queue = queue
	}
	withVector, err := r.boolParameter("with_vector")
	if err != nil {
		return err
	}
	ctx, done, err := r.waitFor(time.Duration(l.WaitMS)*time.Millisecond + s.options.RequestTimeout)
	if err != nil {
		return err
	}
	defer done()
	tasks, err := r.tasks.Lease(ctx, l)
	return r.reply(rest.Tasks{Tasks: shown(tasks, withVector)}, err)
}

func (s *Server) callAnswer(c *vectord.TaskCall, o *vectord.CallOutcome) rest.Outcome {
	if e := s.errorAnswer(o.Err); e != nil {
		return rest.Outcome{TaskID: c.ID, Refusal: e}
	}
	return rest.OutcomeOf(c, o)
}

// callScheduler executes the calls and returns one outcome for each.
func (s *Server) callScheduler(r *request, calls []vectord.TaskCall) ([]vectord.CallOutcome, error) {
	outcomes, err := r.tasks.Call(r.ctx, calls)
	if err != nil {
		return nil, err
	}
	if len(outcomes) != len(calls) {
		return nil, fmt.Errorf("the scheduler answered %d calls with %d outcomes", len(calls), len(outcomes))
	}
	return outcomes, nil
}

// taskCall returns the handler of a route that makes one call about the task in the path.
func taskCall(read func(vectord.TaskID, []byte) (vectord.TaskCall, error)) func(*Server, *request, vectord.TaskID) error {
	return func(s *Server, r *request, id vectord.TaskID) error {
		c, err := call(r, func(body []byte) (vectord.TaskCall, error) { return read(id, body) })
		if err != nil {
			return err
		}
		if err := r.authorizePoints(&c.Effects); err != nil {
			return err
		}
		return s.answerCall(r, c)
	}
}

// authorizePoints checks that the caller may write to the collections that a completion changes.
func (r *request) authorizePoints(e *vectord.Effects) error {
	points := make(map[string][]vectord.Point, len(e.Points))
	for name, list := range e.Points {
		own, err := r.authorize(name, permissionWrite)
		if err != nil {
			return err
		}
		points[own] = append(points[own], list...)
	}
	if len(points) > 0 {
		e.Points = points
	}
	if m := e.Memories; m != nil {
		own, err := r.server.authorizer.Authorize(&r.caller, permissionWrite, scopeMemories, m.Collection)
		if err != nil {
			return err
		}
		m.Collection = own
		if m.Memories, err = r.caller.NewMemories(r.ctx, r.server.engine, own, m.Memories); err != nil {
			return err
		}
	}
	return nil
}

func (s *Server) answerCall(r *request, c vectord.TaskCall) error {
	outcomes, err := s.callScheduler(r, []vectord.TaskCall{c})
	if err != nil {
		return err
	}
	if err := outcomes[0].Err; err != nil {
		return err
	}
	return r.json(s.callAnswer(&c, &outcomes[0]))
}

// completeTasks completes several tasks, each of which has its own answer. But it refuses the whole
// request if the caller may not write to a collection that one of the completions changes.
func (s *Server) completeTasks(r *request, calls []vectord.TaskCall) error {
	for i := range calls {
		if err := r.authorizePoints(&calls[i].Effects); err != nil {
			return err
		}
	}
	return s.callTasks(r, calls)
}

// callTasks answers each of the calls.
func (s *Server) callTasks(r *request, calls []vectord.TaskCall) error {
	outcomes, err := s.callScheduler(r, calls)
	if err != nil {
		return err
	}
	items := make([]rest.Outcome, len(calls))
	for i := range calls {
		items[i] = s.callAnswer(&calls[i], &outcomes[i])
	}
	return r.json(rest.Outcomes{Tasks: items})
}

// giveInput accepts either a question from the agent that holds the task, or the response to such a
// question. Any client may respond.
func (s *Server) giveInput(r *request, id vectord.TaskID, in rest.Input) error {
	if in.Response == nil {
		question, err := in.Call(id)
		if err != nil {
			return err
		}
		return s.answerCall(r, question)
	}
	task, err := r.tasks.GiveInput(r.ctx, id, in.Attempt, in.Response)
	return r.task(task, err, false)
}

func (s *Server) cancelTask(r *request, id vectord.TaskID) error {
	task, err := r.tasks.Cancel(r.ctx, id)
	return r.task(task, err, false)
}

// task answers with a task, unless err is set.
func (r *request) task(t vectord.Task, err error, withVector bool) error {
	return r.reply(shown([]vectord.Task{t}, withVector)[0], err)
}

// shown removes the tasks' vectors unless the client asks for them.
func shown(tasks []vectord.Task, withVector bool) []vectord.Task {
	for i := range tasks {
		if !withVector {
			tasks[i].Vector = nil
		}
	}
	return tasks
}

func (s *Server) getTask(r *request, id vectord.TaskID) error {
	withVector, err := r.boolParameter("with_vector")
	if err != nil {
		return err
	}
	task, err := r.tasks.Task(id)
	return r.task(task, err, withVector)
}

// waitMillis reads the query parameter wait_ms.
func (r *request) waitMillis() (time.Duration, error) {
	ms, err := r.intParameter("wait_ms", 0, vectord.MaxLeaseWaitMillis, 0)
	return time.Duration(ms) * time.Millisecond, err
}

func (s *Server) getTaskResult(r *request, id vectord.TaskID) error {
	wait, err := r.waitMillis()
	if err != nil {
		return err
	}
	ctx, done, err := r.waitFor(wait)
	if err != nil {
		return err
	}
	defer done()
	task, err := r.tasks.TaskResult(ctx, id)
	return r.reply(rest.TaskResultOf(&task), err)
}

// getTaskResults waits for several tasks. The answer may lack the last ones.
func (s *Server) getTaskResults(r *request, a rest.AwaitTasks) error {
	ctx, done, err := r.waitFor(time.Duration(a.WaitMS) * time.Millisecond)
	if err != nil {
		return err
	}
	defer done()
	tasks, err := r.tasks.TaskResults(ctx, a.TaskIDs, a.Until == rest.UntilAny)
	if err != nil {
		return err
	}
	results := make([]rest.TaskResult, len(tasks))
	for i := range tasks {
		results[i] = rest.TaskResultOf(&tasks[i])
	}
	return r.json(rest.TaskResults{Tasks: results})
}

func (s *Server) getDecisions(r *request, id vectord.TaskID) error {
	decisions, err := r.tasks.Decisions(id)
	return r.reply(rest.Decisions{Decisions: decisions}, err)
}

// scrollTasks answers with a page of tasks and the id after which the next page begins.
func (s *Server) scrollTasks(r *request, scroll vectord.TaskScroll) error {
	withVector, err := r.boolParameter("with_vector")
	if err != nil {
		return err
	}
	scroll.MaxBytes = taskPageBytes
	tasks, next, err := r.tasks.ScrollTasks(r.ctx, scroll)
	if err != nil {
		return err
	}
	return r.json(rest.TaskPage{NextAfter: next, Tasks: rest.Tasks{Tasks: shown(tasks, withVector)}})
}

func (s *Server) countTasks(r *request, scroll vectord.TaskScroll) error {
	n, err := r.tasks.CountTasks(scroll)
	return r.reply(map[string]int{"count": n}, err)
}

func (s *Server) changeTasks(r *request, c vectord.TaskChange) error {
	changed, next, err := r.tasks.ChangeTasks(r.ctx, c)
	return r.reply(rest.ChangedTasks{Changed: changed, NextAfter: next}, err)
}

// listDeadLetters lists the failed tasks of a queue.
func (s *Server) listDeadLetters(r *request, queue string) error {
	limit, err := r.intParameter("limit", 1, vectord.MaxTaskBatch, vectord.DefaultTaskLimit)
	if err != nil {
		return err
	}
	scroll := vectord.TaskScroll{Queue: queue, Status: []vectord.TaskStatus{vectord.TaskFailed}, Limit: int(limit)}
	if after := r.http.QueryArgs().Peek("after"); after != nil {
		if scroll.After, err = vectord.ParseTaskID(string(after)); err != nil {
			return badParameter("after", after, "the id of a task")
		}
	}
	if _, err := r.tasks.Queue(queue); err != nil {
		return err
	}
	return s.scrollTasks(r, scroll)
}

func (s *Server) redrive(r *request, queue string, which rest.Redrive) error {
	n, err := r.tasks.Redrive(r.ctx, queue, which.TaskIDs)
	return r.reply(map[string]int{"redriven": n}, err)
}

func (s *Server) putAgent(r *request, id string, config vectord.AgentConfig) error {
	if err := r.tasks.RegisterAgent(r.ctx, id, config); err != nil {
		return err
	}
	// A restarted agent may still hold tasks. It must learn of all of them, however large they are.
	held, _, err := r.tasks.ScrollTasks(requests.WithoutAnswerBudget(r.ctx), vectord.HeldBy(id))
	return r.reply(rest.Tasks{Tasks: shown(held, false)}, err)
}

func (s *Server) getAgent(r *request, id string) error {
	withVector, err := r.boolParameter("with_vector")
	if err != nil {
		return err
	}
	agent, err := r.tasks.Agent(id)
	if !withVector {
		agent.Vectors = nil
	}
	return r.reply(agent, err)
}

func (s *Server) listAgents(r *request) error {
	withVector, err := r.boolParameter("with_vector")
	if err != nil {
		return err
	}
	agents := r.tasks.Agents()
	for i := range agents {
		if !withVector {
			agents[i].Vectors = nil
		}
	}
	return r.json(rest.Agents{Agents: agents})
}

func removeAgent(_ *Server, r *request, id string) error {
	return r.done(r.tasks.RemoveAgent(r.ctx, id))
}

func drainAgent(_ *Server, r *request, id string) error {
	return r.done(r.tasks.DrainAgent(r.ctx, id, true))
}

func resumeAgent(_ *Server, r *request, id string) error {
	return r.done(r.tasks.DrainAgent(r.ctx, id, false))
}

func (s *Server) heartbeatAgent(r *request, id string, h vectord.AgentHeartbeat) error {
	return r.reply(r.tasks.HeartbeatAgent(id, h))
}

func (s *Server) routeTask(r *request, q vectord.RouteRequest) error {
	if q.Limit == 0 {
		q.Limit = defaultCandidateLimit
	}
	return r.reply(r.tasks.Route(r.ctx, q))
}

// retryAfterMillis returns how many milliseconds to wait before a retry, or 0 if the error does not
// say.
func retryAfterMillis(err error) int64 {
	return int64(math.Ceil(float64(retryAfterOf(err)) / float64(time.Millisecond)))
}
