package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
)

const (
	workQueue      = "work"
	waitingQueue   = "waiting" // no agent serves it
	scheduledQueue = "scheduled"
	taskBatch      = 10
	capacity       = 5
	leasesPerLife  = 50 // average number of polls of an agent until it crashes

	leaseSeconds  = 5
	resultSeconds = 300 // how long the server keeps a completed task
	// unsureAfter is how long a task may be open until the server is asked about it. This happens
	// when the answer to a completion was lost.
	unsureAfter = 30 * time.Second
	openMax     = 20 // seconds of submissions that may be open; then submissions pause
)

// ledger knows all tasks that the server has acknowledged.
type ledger struct {
	deaths atomic.Int64 // of agents

	mu    sync.Mutex // guards the fields below
	open  map[api.TaskID]time.Time
	ended map[api.TaskID]completion // the latest ones
}

type completion struct {
	at    time.Time
	lease api.LeaseID // 0: unknown, because the answer was lost
}

func newLedger() *ledger {
	return &ledger{open: map[api.TaskID]time.Time{}, ended: map[api.TaskID]completion{}}
}

func (l *ledger) size() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.open)
}

// submitted adds a task. Its completion may have been acknowledged before its submission.
func (l *ledger) submitted(id api.TaskID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ended := l.ended[id]; !ended {
		l.open[id] = time.Now()
	}
}

// completed notes that the server has acknowledged a completion.
func (l *ledger) completed(id api.TaskID, lease api.LeaseID) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	before, again := l.ended[id]
	if again && before.lease != 0 && lease != 0 && before.lease != lease {
		return fmt.Errorf("task %s was completed twice", id)
	}
	delete(l.open, id)
	l.ended[id] = completion{time.Now(), lease}
	return nil
}

// settle asks the server about tasks that are open for a long time, and forgets old completions.
func (l *ledger) settle(ctx context.Context, c *client.Client) error {
	l.mu.Lock()
	for id, end := range l.ended {
		if time.Since(end.at) > resultSeconds*time.Second {
			delete(l.ended, id)
		}
	}
	var unsure []api.TaskID
	for id, since := range l.open {
		if time.Since(since) > unsureAfter && len(unsure) < api.MaxTaskBatch {
			l.open[id] = time.Now()
			unsure = append(unsure, id)
		}
	}
	l.mu.Unlock()
	for _, id := range unsure {
		task, err := c.Tasks().Get(ctx, id)
		switch {
		case client.StatusOf(err) == http.StatusNotFound:
			return fmt.Errorf("task %s is lost", id)
		case err != nil:
			return err
		case task.Status == api.TaskCompleted:
			if err := l.completed(id, 0); err != nil {
				return err
			}
		case task.Status.Terminal():
			return fmt.Errorf("task %s is %s: %s", id, task.Status, task.Error.Code)
		}
	}
	return nil
}

// doubt makes the next call of settle ask about a task, because an agent does not know whether its
// completion has taken effect.
func (l *ledger) doubt(id api.TaskID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, open := l.open[id]; open {
		l.open[id] = time.Time{}
	}
}

// audit settles doubts until the load is over and all tasks are done.
func (r *run) audit(ctx context.Context) {
	var since time.Time // when the load was over
	for ctx.Err() == nil && !r.idle() {
		err := r.tasks.settle(ctx, r.client)
		select {
		case <-r.over:
			if since.IsZero() {
				since = time.Now()
			}
			if time.Since(since) > stuckAfter {
				err = fmt.Errorf("%d tasks were never completed", r.tasks.size())
			}
		default:
		}
		if err != nil {
			r.fail(err)
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
}

// idle reports whether the load is over and all tasks are done.
func (r *run) idle() bool {
	select {
	case <-r.over:
		return r.tasks.size() == 0
	default:
		return false
	}
}

// submit submits some tasks, unless the agents are far behind.
func (r *run) submit(ctx context.Context) error {
	if r.tasks.size() > r.scaled(openMax*tasks, 10*taskBatch) {
		return nil
	}
	batch := make([]api.NewTask, taskBatch)
	for i := range batch {
		batch[i].Payload = []byte(`{"text":"what the agent has to do"}`)
	}
	submitted, err := r.client.Tasks().Submit(ctx, workQueue, batch)
	if err != nil {
		return err
	}
	for _, s := range submitted {
		if s.Err != nil {
			return s.Err
		}
		r.tasks.submitted(s.TaskID)
	}
	return nil
}

// fillWaiting submits the tasks that no agent takes.
func (r *run) fillWaiting(ctx context.Context) error {
	for left := r.scaled(waiting, 100); left > 0; {
		batch := make([]api.NewTask, min(left, api.MaxTaskBatch))
		left -= len(batch)
		submitted, err := r.client.Tasks().Submit(ctx, waitingQueue, batch)
		for i := 0; err == nil && i < len(submitted); i++ {
			err = submitted[i].Err
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *run) checkWaiting(ctx context.Context) error {
	queue, err := r.client.Queues().Get(ctx, waitingQueue)
	if err != nil {
		return err
	}
	if got, want := queue.Counts[api.TaskQueued], r.scaled(waiting, 100); got != want {
		return fmt.Errorf("%d tasks wait in queue %s, and should be %d", got, waitingQueue, want)
	}
	return nil
}

// agent works on tasks. Now and then it crashes with tasks in its hands, and comes back.
type agent struct {
	*run
	id     string
	random *rand.Rand
	tcp    bool // it uses the TCP protocol instead of HTTP
}

// connection has the calls that an agent makes over HTTP or TCP.
type connection struct {
	lease func(context.Context, api.LeaseRequest) ([]api.Task, error)
	call  func(context.Context, api.TaskCall) error
	close func()
}

func (a *agent) connect(ctx context.Context) (connection, error) {
	if !a.tcp {
		return connection{a.client.Tasks().Lease, func(ctx context.Context, call api.TaskCall) error {
			_, err := a.client.Tasks().CallOne(ctx, call)
			return err
		}, func() {}}, nil
	}
	c, err := client.DialTCP(ctx, a.server.tcp, client.TCPOptions{Attempts: attempts})
	if err != nil {
		return connection{}, err
	}
	return connection{c.Lease, func(ctx context.Context, call api.TaskCall) error {
		outcomes, err := c.Call(ctx, call)
		if err == nil {
			err = outcomes[0].Err
		}
		return err
	}, func() { _ = c.Close() }}, nil
}

// live is one life of the agent.
func (a *agent) live(ctx context.Context) error {
	config := api.AgentConfig{Queues: []string{workQueue, scheduledQueue}, Capacity: capacity}
	if err := a.client.Agents().Register(ctx, a.id, config); err != nil {
		return err
	}
	c, err := a.connect(ctx)
	if err != nil {
		return a.restarting(err)
	}
	defer c.close()
	for range 1 + a.random.IntN(2*leasesPerLife) {
		held, err := c.lease(ctx, api.LeaseRequest{AgentID: a.id, MaxTasks: capacity, WaitMS: 1_000})
		if err != nil {
			return a.restarting(err)
		}
		for i := range held {
			if err := a.do(ctx, c, &held[i]); err != nil {
				return err
			}
		}
		if a.idle() {
			return nil
		}
	}
	_, err = c.lease(ctx, api.LeaseRequest{AgentID: a.id, MaxTasks: capacity})
	a.tasks.deaths.Add(1)
	return a.restarting(err)
}

// restarting returns nil for errors that an agent gets while the server restarts. The agent then
// begins a new life.
func (a *agent) restarting(err error) error {
	if client.StatusOf(err) == 0 {
		return nil
	}
	return err
}

// do completes a task, or fails once in a while so that the server tries it again.
func (a *agent) do(ctx context.Context, c connection, task *api.Task) error {
	call := api.TaskCall{ID: task.ID, LeaseID: task.LeaseID, Kind: api.CallComplete, Result: []byte(`"done"`)}
	if a.random.IntN(50) == 0 {
		call = api.TaskCall{ID: task.ID, LeaseID: task.LeaseID, Kind: api.CallFail, Error: api.TaskError{Code: "unlucky"}}
	}
	err := c.call(ctx, call)
	if err == nil && call.Kind == api.CallComplete {
		return a.tasks.completed(task.ID, task.LeaseID)
	}
	if err != nil {
		a.tasks.doubt(task.ID)
	}
	if status := client.StatusOf(err); status == http.StatusConflict || status == http.StatusNotFound {
		return nil // the lease has ended
	}
	return a.restarting(err)
}

// employ runs the agent until the load is over and all tasks are done.
func (a *agent) employ(ctx context.Context) {
	a.all.Go(func() {
		for ctx.Err() == nil && !a.idle() {
			if err := a.live(ctx); err != nil {
				a.fail(fmt.Errorf("agent %s: %w", a.id, err))
				return
			}
			select {
			case <-ctx.Done():
			case <-time.After(time.Duration(a.random.Int64N(int64(2 * time.Second)))):
			}
		}
	})
}
