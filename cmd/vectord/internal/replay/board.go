package replay

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/replaying"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
)

const (
	// The board takes no further task while it has so many, or so large ones.
	boardTasksMax = 128
	boardBytesMax = 64 << 20

	// nextWorkerWithin is how long a program may take between the starts of two workers.
	nextWorkerWithin = 2 * time.Second
	// leaseTime only keeps workers from extending their leases, which never expire.
	leaseTime = time.Hour
	// never is the wait of each try. It is too long for a worker to keep the task.
	never = 24 * time.Hour

	writesMax = 10 // that are remembered
)

// trial is a task, and what a worker has done with it.
type trial struct {
	listed
	task  api.Task
	steps []api.Step
	bytes int

	agent   string           // that holds the task
	running bool             // the worker has read the steps, and has sent no trace yet
	begun   []api.NewStep    // the tries that the worker has asked for, and its new waits and children
	trace   *replaying.Trace // nil: the worker has sent none
	refused string           // a write that was refused while the function was running
	end     api.TaskCall
}

// board stands in for the scheduler. It is safe for concurrent use.
type board struct {
	queue   string // see queuePath
	timeout time.Duration
	allowed []Verdict // see judge

	mu      sync.Mutex    // guards the fields below, and the trials that they have
	changed chan struct{} // is closed and replaced at each change

	workers      map[string]api.AgentConfig // of the queue
	lastWorkerAt time.Time
	agents       map[string]bool // the names of all workers
	otherQueues  map[string]bool
	hasOldWorker bool

	ready      []*trial
	leased     map[api.LeaseID]*trial
	bytes      int // of ready and leased
	lastLease  api.LeaseID
	progressAt time.Time // of the last finding, or when a task came to the empty board

	findings []Finding
	writes   []string
}

func newBoard(queue string, timeout time.Duration, allowed []Verdict) *board {
	return &board{queue: queue, timeout: timeout, allowed: allowed, changed: make(chan struct{}),
		workers: map[string]api.AgentConfig{}, agents: map[string]bool{}, otherQueues: map[string]bool{},
		leased: map[api.LeaseID]*trial{}}
}

// queuePath names a queue together with its team, which is empty or "/teams/NAME".
func queuePath(team, queue string) string { return strings.TrimPrefix(team+"/"+queue, "/") }

// await waits until holds returns true. It calls holds with b.mu locked.
func (b *board) await(ctx context.Context, holds func() bool) error {
	for {
		b.mu.Lock()
		done, changed := holds(), b.changed
		b.mu.Unlock()
		if done {
			return nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// notify wakes the callers of await. The caller holds b.mu.
func (b *board) notify() {
	close(b.changed)
	b.changed = make(chan struct{})
}

func (b *board) size() int { return len(b.ready) + len(b.leased) }

// register adds a worker, and returns the tasks that it holds.
func (b *board) register(team, agent string, config api.AgentConfig) []api.Task {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer b.notify()

	if !b.agents[agent] {
		b.agents[agent], b.lastWorkerAt = true, time.Now()
	}
	for _, name := range config.Queues {
		if queue := queuePath(team, name); queue == b.queue {
			b.workers[team+"/"+agent] = config
		} else {
			b.otherQueues[queue] = true
		}
	}

	held := []api.Task{}
	for id, t := range b.leased {
		if t.agent == team+"/"+agent {
			held = append(held, b.asLeased(t, id, agent))
		}
	}
	return held
}

// noteOldWorker notes a worker whose library does not know replaying.Variable.
func (b *board) noteOldWorker() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.hasOldWorker = true
}

func (b *board) hasAgent(agent string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.agents[agent]
}

func (b *board) awaitWorker(ctx context.Context) error {
	return b.await(ctx, func() bool { return len(b.workers) > 0 })
}

// awaitAllWorkers waits until the program has started no worker for a while.
func (b *board) awaitAllWorkers(ctx context.Context) error {
	for {
		b.mu.Lock()
		left := nextWorkerWithin - time.Since(b.lastWorkerAt)
		b.mu.Unlock()
		if left <= 0 {
			return nil
		}
		if err := service.Sleep(ctx, left); err != nil {
			return err
		}
	}
}

func (b *board) hasWorkerFor(task listed) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, config := range b.workers {
		if canDo(&config, task) {
			return true
		}
	}
	return false
}

func canDo(worker *api.AgentConfig, task listed) bool {
	for _, tag := range task.tags {
		if !slices.Contains(worker.Capabilities, tag) {
			return false
		}
	}
	if task.function == "" {
		return len(worker.Functions) == 1
	}
	return slices.ContainsFunc(worker.Functions, func(f api.Function) bool { return f.Name == task.function })
}

// put waits for room, and offers a task to the workers.
func (b *board) put(ctx context.Context, t *trial) error {
	t.bytes = reqctx.TaskBytes(&t.task)
	for i := range t.steps {
		t.bytes += stepBytes(&t.steps[i])
	}

	return b.await(ctx, func() bool {
		if b.size() >= boardTasksMax || b.bytes >= boardBytesMax {
			return false
		}
		if b.size() == 0 {
			b.progressAt = time.Now()
		}
		b.ready, b.bytes = append(b.ready, t), b.bytes+t.bytes
		b.notify()
		return true
	})
}

// stepBytes returns the approximate size of a step.
func stepBytes(s *api.Step) int {
	const fixedBytes = 512
	return fixedBytes + len(s.Input) + len(s.Result) + len(s.Question) + len(s.Type)
}

func (b *board) awaitEmpty(ctx context.Context) error {
	return b.await(ctx, func() bool { return b.size() == 0 })
}

// lease waits for tasks that a worker can do.
func (b *board) lease(ctx context.Context, team string, r api.LeaseRequest) []api.Task {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(r.WaitMS)*time.Millisecond)
	defer cancel()

	tasks, agent := []api.Task{}, team+"/"+r.AgentID
	_ = b.await(ctx, func() bool { // after the timeout, the lease is empty
		worker, ok := b.workers[agent]
		b.ready = slices.DeleteFunc(b.ready, func(t *trial) bool {
			if !ok || len(tasks) >= max(r.MaxTasks, 1) || !canDo(&worker, t.listed) {
				return false
			}
			b.lastLease++
			t.agent, b.leased[b.lastLease] = agent, t
			tasks = append(tasks, b.asLeased(t, b.lastLease, r.AgentID))
			return true
		})
		return len(tasks) > 0
	})
	return tasks
}

// asLeased returns a task as the server would lease it now, but with a rate limit for every step.
func (b *board) asLeased(t *trial, id api.LeaseID, agent string) api.Task {
	now := time.Now()
	task := t.task
	task.Status, task.Agent, task.Attempt = api.TaskRunning, agent, task.Attempt+1
	task.LeaseID, task.UpdatedAt = id, api.Timestamp(now.UnixMilli())
	task.LeaseExpiresAt = api.Timestamp(now.Add(leaseTime).UnixMilli())
	task.Attempts, task.Questions, task.InputRequest = nil, nil, nil
	task.CancelRequested, task.Parked = false, false

	task.Steps = len(t.steps)
	task.StepsEpoch = int(id) // a new epoch keeps a worker from using its cache
	task.LimitedSteps = []string{"*"}
	task.TimeoutSeconds = int(math.Ceil(b.timeout.Seconds()))
	return task
}

// stepsOf returns the steps of a leased task, or nil. A worker reads them just before the function.
func (b *board) stepsOf(id api.TaskID) []api.Step {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, t := range b.leased {
		if t.id == id {
			t.running = t.trace == nil
			return t.steps
		}
	}
	return nil
}

var errLeaseLost = api.Refuse(api.KindConflict, api.CodeLeaseLost, "vectord replay has not leased this task")

// noteTrace notes what a run has done with the stored steps.
func (b *board) noteTrace(trace *replaying.Trace) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	t := b.leased[trace.LeaseID]
	if t == nil {
		return errLeaseLost
	}
	t.trace, t.running = trace, false
	return nil
}

// call notes a call of a worker, and returns the server's answer to it.
func (b *board) call(c *api.TaskCall) api.CallOutcome {
	b.mu.Lock()
	defer b.mu.Unlock()
	t := b.leased[c.LeaseID]
	if t == nil || t.id != c.ID {
		return api.CallOutcome{Err: errLeaseLost}
	}
	if c.Kind == api.CallHeartbeat {
		return t.heartbeat(c.Steps)
	}

	defer b.notify()
	delete(b.leased, c.LeaseID)
	if c.Kind == api.CallRelease && t.trace == nil && len(t.begun) == 0 && !hasReason(c) { // it was taken ahead
		t.running, t.refused = false, ""
		b.ready = append(b.ready, t)
		return api.CallOutcome{Status: api.TaskQueued}
	}

	t.end = *c
	b.findings = append(b.findings, judge(t, b.allowed...))
	b.bytes, b.progressAt = b.bytes-t.bytes, time.Now()
	return api.CallOutcome{Status: t.task.Status}
}

// hasReason reports whether a release comes from a function.
func hasReason(release *api.TaskCall) bool {
	return len(release.WaitFor) > 0 || release.DelayMS > 0 || release.Park || release.NotForMe
}

// heartbeat notes steps. It lets no try begin, and submits no child.
func (t *trial) heartbeat(steps []api.NewStep) api.CallOutcome {
	outcome := api.CallOutcome{Status: api.TaskRunning, LeaseExpiresAt: api.Timestamp(time.Now().Add(leaseTime).UnixMilli()),
		RetryInMS: map[string]int64{}}
	for i := range steps {
		n := &steps[i]
		switch {
		case n.Running:
			outcome.RetryInMS[n.Name] = never.Milliseconds()
		case n.Kind() == api.StepFunction:
			continue // a note of the library, for which no function has run
		case n.Kind() == api.StepTask:
			var child api.TaskID
			rand.Read(child[:]) // never fails
			outcome.Tasks = append(outcome.Tasks, child)
		}
		t.begun = append(t.begun, *n)
	}
	return outcome
}

// noteWrite notes a write that the server has not got. If it was refused, that may make any of the
// running functions fail.
func (b *board) noteWrite(write string, refused bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.writes) < writesMax && !slices.Contains(b.writes, write) {
		b.writes = append(b.writes, write)
	}
	for _, t := range b.leased {
		if refused && t.running {
			t.refused = cmp.Or(t.refused, write)
		}
	}
}

func (b *board) triedWrites() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.writes)
}

// add adds the finding of a task that no worker gets.
func (b *board) add(f Finding) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.findings = append(b.findings, f)
}

func (b *board) hasVerdict(matches func(Verdict) bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(b.findings, func(f Finding) bool { return matches(f.Verdict) })
}

type boardStatus struct {
	hasWorker, hasOldWorker bool
	otherQueues             []string
	replayed                int
	stalled                 time.Duration // for how long no task has left the board
}

func (b *board) status() boardStatus {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := boardStatus{hasWorker: len(b.workers) > 0, hasOldWorker: b.hasOldWorker, replayed: len(b.findings),
		otherQueues: slices.Sorted(maps.Keys(b.otherQueues))}
	if b.size() > 0 {
		s.stalled = time.Since(b.progressAt)
	}
	return s
}

// close takes all tasks away, and returns the findings. After a ProgramError, the tasks that were
// leased are among them, because one may be the cause.
func (b *board) close(err error) []Finding {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, ok := errors.AsType[*ProgramError](err); ok {
		for _, t := range b.leased {
			b.findings = append(b.findings, newFinding(t.listed, Unchecked, "", "the worker had this task: %v", err))
		}
	}
	b.ready = nil
	clear(b.leased)
	return b.findings
}
