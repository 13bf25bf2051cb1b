package pool

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

const (
	leaseWaitMillis = api.MaxLeaseWaitMillis

	// beatEvery is the time between an agent's heartbeats. Their responses also say which tasks are
	// cancelled.
	beatEvery = time.Second

	// pingEvery is the time between pings to an idle process. The process must answer within its start
	// timeout, and within pingWithin, because the agent sends no heartbeats while it waits for the
	// answer.
	pingEvery  = 15 * time.Second
	pingWithin = 10 * time.Second

	// A lease is extended when a third of it has passed, but after at least extendMin and at most
	// extendMax.
	extendMin, extendMax = 100 * time.Millisecond, 10 * time.Second

	// progressEvery is the shortest time between two reports of a task's progress to the scheduler.
	progressEvery = 500 * time.Millisecond

	// callTimeout is the timeout for one call to the scheduler about a task. Together with
	// callAttempts and callBackoff it determines how long an outage of the scheduler may last.
	callTimeout       = 5 * time.Second
	urgentCallTimeout = time.Second // once the process must be killed without delay
	callAttempts      = 8
)

// callBackoff is the time between failed calls to the scheduler. The waits of one call add up to
// more than five seconds.
var callBackoff = service.Backoff{First: 65 * time.Millisecond, Max: 2500 * time.Millisecond, Jitter: 0.2}

// agent is one process, from its start to its end. See live for the stages.
type agent struct {
	pool       *pool
	number     int
	id         string
	generation *generation
	protocol   protocol
	logger     *slog.Logger

	process *process
	conn    *conn
	config  api.AgentConfig

	retired chan struct{} // closed when the agent must take no more tasks
	stopped atomic.Bool   // the process was told to end, so its end is no death
	// released says that the process was killed because it did not stop a cancelled task. Its other
	// tasks are released, as they are not to blame.
	released atomic.Bool
	burdened atomic.Bool // the process had tasks when it ended, so its end does not use up the restart budget

	// The fields down to idleSince belong to the pool. Its mu guards them.
	phase     phase
	reason    string // why the agent retires
	capacity  int    // tasks at a time; constant once the agent is ready
	inFlight  int
	taken     int // tasks taken since the start
	idleSince time.Time

	mu   sync.Mutex
	runs map[api.TaskID]*run // guarded by mu
}

// run is a task that the process works on.
type run struct {
	task     api.Task
	cancel   chan struct{}        // closed when the task is no longer wanted
	once     sync.Once            // guards the closing of cancel
	progress chan json.RawMessage // holds the latest progress that was not reported yet
}

func (r *run) cancelOnce() { r.once.Do(func() { close(r.cancel) }) }

// newAgent returns an agent whose process is not started yet. The caller holds the pool's mu.
func newAgent(p *pool, number int) *agent {
	a := &agent{pool: p, number: number, id: fmt.Sprintf("%s:%d", p.name, number), generation: p.generation,
		capacity: p.definition.CapacityPerProcess, retired: make(chan struct{}), runs: map[api.TaskID]*run{}}
	a.logger = p.supervisor.options.Logger.With("pool", p.name, "agent", a.id)
	return a
}

// retireFor makes the agent take no more tasks, and end when its tasks are finished. The caller
// holds the pool's mu.
func (a *agent) retireFor(reason string) {
	if a.phase != stopping {
		a.phase, a.reason = stopping, reason
		a.pool.noteRoom()
		close(a.retired)
	}
}

// live starts the process, runs tasks on it until it ends, and removes the agent.
func (a *agent) live() {
	defer a.pool.leave(a)
	err := service.Try(a.logger, func() error { a.serve(); return nil })
	if err == nil {
		return
	}

	if a.process != nil {
		a.process.kill(deathPanic)
	}
	a.pool.died(a, deathPanic, err, true)
}

func (a *agent) serve() {
	if reason, err := a.start(); err != nil {
		if a.pool.ctx.Err() != nil {
			a.removed()
			return
		}
		a.pool.died(a, reason, err, true)
		return
	}
	a.pool.mu.Lock()
	a.phase, a.idleSince, a.capacity = ready, time.Now(), a.config.Capacity
	a.pool.noteWarm()
	a.pool.noteRoom()
	a.pool.changed()
	a.pool.mu.Unlock()
	a.logger.Debug("agent ready", "pid", a.process.cmd.Process.Pid)

	a.work()
	options := &a.pool.supervisor.options
	if !a.stopped.Load() {
		reason := a.process.fate()
		_ = a.persist(a.pool.urgent, "end the leases", func(ctx context.Context) error {
			return options.EndLeases(ctx, a.id, "the process ended by "+reason)
		})
		a.pool.died(a, reason, nil, !a.burdened.Load())
	} else {
		a.removed()
	}
	_ = a.persist(a.pool.urgent, "remove the agent",
		func(ctx context.Context) error { return options.Agents.Remove(ctx, a.id) })
}

// removed counts a process that was told to end.
func (a *agent) removed() {
	a.pool.mu.Lock()
	reason := a.reason
	a.pool.mu.Unlock()
	if reason == "" {
		reason = endRemoved
	}
	a.pool.supervisor.metrics.ends.WithLabelValues(a.pool.name, reason).Inc()
}

// start starts the process, waits for its response to the handshake, and registers the agent. If
// start fails, the process is gone.
func (a *agent) start() (reason string, err error) {
	s, d := a.pool.supervisor, &a.generation.definition
	a.protocol = workerProtocol{pool: d.Name}
	if d.Kind == MCP {
		a.protocol = mcpProtocol{stateless: a.stateless(), tools: d.ToolMap,
			texts: s.options.ToolText && len(d.Vectors)+len(d.Texts) == 0}
	}
	if a.pool.ctx.Err() != nil {
		return "", a.pool.ctx.Err()
	}
	s.metrics.starts.WithLabelValues(a.pool.name).Inc()
	began := time.Now()
	if a.process, err = s.startProcess(d, a.id); err != nil {
		return deathStart, err
	}
	a.conn = newConn(a.process, a.hear, a.logger)
	ctx, cancel := context.WithTimeout(a.pool.ctx, d.startTimeout())
	defer cancel()
	hello, err := a.protocol.greet(ctx, a.conn, a.id)
	switch {
	case errors.Is(err, errGone):
		<-a.conn.gone
		return a.process.fate(), errors.New("it ended before it was ready")
	case err != nil:
		reason = deathGreeting
		if errors.Is(err, context.DeadlineExceeded) {
			reason = deathTimeout
		}
	default:
		a.config = hello.config(d)
		reason = deathRegister
		err = a.persist(a.pool.ctx, "register the agent", a.register)
	}
	if err != nil {
		a.process.kill(reason)
		<-a.conn.gone
		return reason, err
	}
	s.metrics.start.WithLabelValues(a.pool.name).Observe(time.Since(began).Seconds())
	return "", nil
}

// stateless reports whether the generation's processes support mcpStateless, the revision of MCP
// without a handshake. The generation's first agent finds out by starting a separate process, which
// it then kills.
func (a *agent) stateless() bool {
	g, s := a.generation, a.pool.supervisor
	g.probe.Do(func() {
		p, err := s.startProcess(&g.definition, a.pool.name+":probe")
		if err != nil {
			return // starting the agent's own process will fail too, and report the error
		}
		c := newConn(p, func(string, json.RawMessage) {}, a.logger)
		ctx, cancel := context.WithTimeout(a.pool.ctx, g.definition.startTimeout())
		defer cancel()
		g.stateless = speaksStateless(ctx, c)
		p.kill("")
		<-c.gone
	})
	return g.stateless
}

func (a *agent) register(ctx context.Context) error {
	return a.pool.supervisor.options.Agents.Register(ctx, a.id, a.config)
}

// persist calls fn until it succeeds, fails for good, or has failed callAttempts times. Once the
// context calm is done, persist makes only one short attempt.
func (a *agent) persist(calm context.Context, what string, fn func(context.Context) error) (err error) {
	for attempt := 1; ; attempt++ {
		limit := callTimeout
		if calm.Err() != nil {
			limit = urgentCallTimeout
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(calm), limit)
		err = fn(ctx)
		cancel()
		if err == nil || attempt == callAttempts || !transient(err) || calm.Err() != nil {
			break
		}
		_ = service.Sleep(calm, callBackoff.After(attempt))
	}
	if err != nil && api.CodeOf(err) == "" {
		a.logger.Warn("could not "+what, "error", err)
	}
	return err
}

// transient reports whether the same call may succeed later.
func transient(err error) bool {
	switch api.KindOf(err) {
	case api.KindTimeout, api.KindOverloaded, api.KindInternal:
		return true
	}
	return false
}

// work leases tasks and runs them until the agent retires, the pool ends or the process ends. It
// returns when all tasks have ended, the process is gone, and the agent has stopped sending
// heartbeats.
func (a *agent) work() {
	polling, stop := context.WithCancel(a.pool.ctx)
	defer stop()
	go func() {
		select {
		case <-a.retired:
		case <-a.conn.gone:
		case <-polling.Done():
		}
		stop()
	}()
	beating, stopBeating := context.WithCancel(context.Background())
	defer stopBeating()
	var beats, runs sync.WaitGroup
	beats.Go(func() { service.Keep(beating, a.logger, func(ctx context.Context) { a.beat(ctx.Done()) }) })
	service.Keep(polling, a.logger, func(ctx context.Context) { a.lease(ctx, &runs) })

	finished := make(chan struct{})
	go func() { runs.Wait(); close(finished) }()
	select {
	case <-a.conn.gone:
	case <-finished:
	case <-a.pool.ctx.Done():
	}
	a.pool.mu.Lock()
	a.phase = stopping
	a.pool.noteRoom()
	a.pool.changed()
	a.pool.mu.Unlock()
	select {
	case <-a.conn.gone:
	default:
		a.stopped.Store(true)
		a.process.stop(a.generation.definition.stopGrace(), a.pool.urgent.Done())
	}
	<-a.conn.gone
	<-finished
	stopBeating()
	beats.Wait()
}

// lease leases tasks whenever there is room, until the context polling is done.
func (a *agent) lease(polling context.Context, runs *sync.WaitGroup) {
	permits := make(chan struct{}, a.capacity)
	failures := 0
	for {
		n := a.takePermits(polling, permits)
		if n == 0 {
			return
		}
		tasks, err := a.pool.supervisor.options.Tasks.Lease(polling,
			api.LeaseRequest{AgentID: a.id, MaxTasks: n, WaitMS: leaseWaitMillis})
		leased := time.Now()
		for range n - len(tasks) {
			<-permits
		}
		room := a.begun(len(tasks))
		for _, t := range tasks {
			a.count(&t, room)
			r := &run{task: t, cancel: make(chan struct{}), progress: make(chan json.RawMessage, 1)}
			a.mu.Lock()
			a.runs[t.ID] = r
			a.mu.Unlock()
			runs.Go(func() {
				service.Do(a.logger, func() { a.run(r, leased) }) // after a panic, the lease expires
				a.mu.Lock()
				if a.runs[r.task.ID] == r { // else this agent lost the lease and then leased the same task again
					delete(a.runs, r.task.ID)
				}
				a.mu.Unlock()
				a.finished()
				<-permits
			})
		}
		if err == nil {
			failures = 0
			continue
		}
		if polling.Err() != nil {
			return
		}
		if api.CodeOf(err) == api.CodeAgentNotFound {
			err = a.persist(a.pool.ctx, "register the agent again", a.register)
		}
		if err != nil {
			a.logger.Warn("could not lease tasks", "error", err)
		}
		failures++
		_ = service.Sleep(polling, callBackoff.After(failures))
	}
}

// takePermits waits until the agent has room for a task, and then reserves room for as many tasks
// as possible. It never exceeds the number of tasks that the process may still take before it is
// replaced. The result 0 means that the agent must take no more tasks.
func (a *agent) takePermits(polling context.Context, permits chan struct{}) (n int) {
	most := a.capacity
	if limit := a.generation.definition.MaxTasksPerProcess; limit > 0 {
		a.pool.mu.Lock()
		most = min(most, limit-a.taken)
		if most <= 0 {
			a.retireFor(endRecycled)
			a.pool.changed()
		}
		a.pool.mu.Unlock()
	}
	if most <= 0 {
		return 0
	}
	select {
	case permits <- struct{}{}:
		n = 1
	case <-polling.Done():
		return 0
	}
	select {
	// Polling is about to end. The permit may have become free only because the end of the process
	// released its task.
	case <-a.conn.gone:
		return 0
	default:
	}
	for n < most {
		select {
		case permits <- struct{}{}:
			n++
		default:
			most = n
		}
	}
	if polling.Err() != nil {
		return 0
	}
	return n
}

// begun counts newly leased tasks. It returns the value that pool.roomSince had before.
func (a *agent) begun(tasks int) (room time.Time) {
	a.pool.mu.Lock()
	defer a.pool.mu.Unlock()
	room = a.pool.roomSince
	a.inFlight += tasks
	a.taken += tasks
	a.pool.noteRoom()
	a.pool.changed()
	return room
}

func (a *agent) finished() {
	a.pool.mu.Lock()
	defer a.pool.mu.Unlock()
	a.inFlight--
	a.idleSince = time.Now()
	a.pool.noteRoom()
	a.pool.changed()
}

// count adds a task to one of two metrics: tasks that found a ready process with room when they
// arrived, and tasks that did not. The arrival time comes from the clock of the node that accepted
// the task. count skips retries and tasks that waited for other tasks, because their arrival time
// is not known.
func (a *agent) count(t *api.Task, room time.Time) {
	if t.Attempt > 1 || len(t.DependsOn) > 0 {
		return
	}
	warm := "false"
	if !room.IsZero() && max(t.CreatedAt, t.RunAt) >= api.Timestamp(room.UnixMilli()) {
		warm = "true"
	}
	a.pool.supervisor.metrics.tasks.WithLabelValues(a.pool.name, warm).Inc()
}

// beat sends heartbeats, cancels the tasks that the responses name, and pings the process when it
// is idle, until stop is closed.
func (a *agent) beat(stop <-chan struct{}) {
	ticker := time.NewTicker(beatEvery)
	defer ticker.Stop()
	pinged := time.Now()
	for {
		select {
		case <-stop:
			return
		case <-ticker.C:
		}
		news, err := a.pool.supervisor.options.Agents.Heartbeat(a.pool.urgent, a.id, api.AgentHeartbeat{})
		if api.CodeOf(err) == api.CodeAgentNotFound && !a.stopped.Load() {
			_ = a.persist(a.pool.ctx, "register the agent again", a.register)
		}
		a.mu.Lock()
		for _, id := range news.CancelRequested {
			if r := a.runs[id]; r != nil {
				r.cancelOnce()
			}
		}
		a.mu.Unlock()
		if !a.stopped.Load() && time.Since(pinged) >= pingEvery {
			pinged = time.Now()
			a.ping()
		}
	}
}

// ping kills the process if it has no task and does not answer. An error counts as a response. ping
// does not kill a process that got a task in the meantime, because the process may have read the
// task before the ping.
func (a *agent) ping() {
	before, idle := a.load()
	if !idle {
		return
	}
	ctx, cancel := context.WithTimeout(a.pool.ctx, min(a.generation.definition.startTimeout(), pingWithin))
	defer cancel()
	err := a.conn.call(ctx, "ping", struct{}{}, &struct{}{})
	if after, _ := a.load(); errors.Is(err, context.DeadlineExceeded) && after == before {
		a.process.kill(deathHung)
	}
}

// load returns how many tasks the agent has taken so far, and whether it is idle.
func (a *agent) load() (taken int, idle bool) {
	a.pool.mu.Lock()
	defer a.pool.mu.Unlock()
	return a.taken, a.inFlight == 0
}

// hear handles a notification from the process.
func (a *agent) hear(method string, params json.RawMessage) {
	id, progress, ok := a.protocol.progress(method, params)
	if !ok || len(progress) > api.MaxMetadataBytes {
		return
	}
	a.mu.Lock()
	r := a.runs[id]
	a.mu.Unlock()
	if r == nil {
		return
	}
	select { // room for one value: hear runs on one goroutine only
	case <-r.progress:
	default:
	}
	r.progress <- progress
}

// run sends a task to the process and reports the outcome to the scheduler. If the process dies,
// EndLeases reports the outcome instead.
func (a *agent) run(r *run, leased time.Time) {
	t := &r.task
	if a.pool.ctx.Err() != nil {
		a.settle(t, api.TaskCall{Kind: api.CallRelease})
		return
	}
	method, params, err := a.protocol.request(t)
	if err != nil {
		a.settle(t, failure(errorNoTool, err.Error(), true))
		return
	}
	id, response, err := a.conn.send(method, params)
	switch {
	case errors.Is(err, errGone):
		// The process has not read the task and will read no other. The task counts against the
		// agent's capacity until the process is gone.
		if !a.process.endsWithin(silentWithin, a.pool.urgent.Done()) {
			a.process.kill(deathStuck)
		}
		<-a.conn.gone
		a.settle(t, api.TaskCall{Kind: api.CallRelease})
		return
	case err != nil:
		a.settle(t, failure(errorTask, err.Error(), true))
		return
	}
	a.pool.supervisor.metrics.assign.WithLabelValues(a.pool.name).Observe(time.Since(leased).Seconds())

	// Both times come from the log, so the clock of this machine may be wrong.
	extend := min(max(t.LeaseExpiresAt.Time().Sub(t.UpdatedAt.Time())/3, extendMin), extendMax)
	ticker := time.NewTicker(min(extend, progressEvery))
	defer ticker.Stop()
	extended, mine, cancelled := leased, true, false
	cancel, grace := r.cancel, (<-chan time.Time)(nil)
	for {
		select {
		case reply := <-response:
			a.account(t, reply, mine, cancelled)
			return
		case <-ticker.C:
			progress := r.lastProgress()
			if !mine || progress == nil && time.Since(extended) < extend {
				continue
			}
			extended = time.Now()
			var wanted bool
			if mine, wanted = a.extend(t, progress); !mine || !wanted {
				r.cancelOnce()
			}
		case <-cancel:
			cancel, cancelled = nil, true
			_ = a.conn.tell(a.protocol.cancellation(t.ID, id)) // if this fails, the process is ending
			timer := time.NewTimer(a.generation.definition.stopGrace())
			defer timer.Stop()
			grace = timer.C
		case <-grace:
			a.released.Store(true)
			a.process.kill(deathCancel)
		}
	}
}

// account reports the outcome of a task to the scheduler. This report is the last call about the
// task. r is the response of the process.
func (a *agent) account(t *api.Task, r reply, mine, cancelled bool) {
	gone := errors.Is(r.err, errGone)
	if gone {
		a.burdened.Store(true)
	}
	switch {
	case !mine: // another agent may have the task now
	case cancelled && (gone || r.err != nil):
		a.settle(t, failure(errorCancelled, "the agent stopped when the task was cancelled", true))
	case gone && (a.stopped.Load() || a.released.Load()):
		a.settle(t, api.TaskCall{Kind: api.CallRelease})
	case gone: // EndLeases ends the attempt
	default:
		a.settle(t, a.protocol.verdict(r))
	}
}

// lastProgress returns the latest progress that was not reported yet, or nil.
func (r *run) lastProgress() json.RawMessage {
	select {
	case p := <-r.progress:
		return p
	default:
		return nil
	}
}

// extend extends a lease. mine is true if this agent still holds the lease. The result
// wanted is false if the task was cancelled.
func (a *agent) extend(t *api.Task, progress json.RawMessage) (mine, wanted bool) {
	ctx, cancel := context.WithTimeout(a.pool.urgent, callTimeout)
	defer cancel()
	outcomes, err := a.pool.supervisor.options.Tasks.Call(ctx,
		[]api.TaskCall{{Kind: api.CallHeartbeat, ID: t.ID, LeaseID: t.LeaseID, Progress: progress}})
	if err == nil && len(outcomes) == 1 {
		err = outcomes[0].Err
	}
	if err == nil && len(outcomes) == 1 {
		return true, !outcomes[0].CancelRequested
	}
	switch api.CodeOf(err) {
	case api.CodeLeaseLost, api.CodeTaskTerminal, api.CodeTaskNotFound:
		return false, false
	}
	a.logger.Warn("could not extend a lease", "task", t.ID, "error", err)
	return true, true
}

// settle makes the last call about a task.
func (a *agent) settle(t *api.Task, call api.TaskCall) {
	if len(call.Result) > api.MaxResultBytes {
		call = failure(errorResult,
			fmt.Sprintf("the result has %d bytes, at most %d are kept", len(call.Result), api.MaxResultBytes), true)
	}
	call.ID, call.LeaseID = t.ID, t.LeaseID
	err := a.persist(a.pool.urgent, "report the outcome of a task", func(ctx context.Context) error {
		outcomes, err := a.pool.supervisor.options.Tasks.Call(ctx, []api.TaskCall{call})
		if err == nil && len(outcomes) == 1 {
			err = outcomes[0].Err
		}
		return err
	})
	if err != nil && call.Kind == api.CallComplete && !transient(err) && api.CodeOf(err) == "" {
		a.settle(t, failure(errorResponse, "the result was refused: "+err.Error(), true))
	}
}
