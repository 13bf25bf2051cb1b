package nodes

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
)

// Server is a server in a process of its own, which can be killed and started again with the same
// data and address.
type Server interface {
	Start() error // returns before the server is ready
	Kill() error
}

// Kills counts the tasks that a server loses when its process is killed again and again. Meanwhile,
// clients submit tasks and agents complete them.
type Kills struct {
	Server Server
	URL    string
	Tasks  int // acknowledged tasks, at least
	Kills  int
}

// KillsReport is the result of Kills.
type KillsReport struct {
	Acknowledged int // tasks whose submission was answered
	Lost         int // of these, tasks that were never completed
	// Ready holds, for each kill, the time from the new start until the server was ready.
	Ready []time.Duration
}

const (
	killsBatch   = 20
	killsClients = 4
	killsAgent   = "survivor"
	killsLimit   = 2 * time.Minute // for the agents to complete the last tasks
)

// killsRun is the state of a measurement.
type killsRun struct {
	*Kills
	client *client.Client

	mu           sync.Mutex // guards the fields below
	acknowledged map[api.TaskID]bool
	completed    map[api.TaskID]bool
}

// Run starts the server and runs the benchmark. It leaves the server running.
func (k *Kills) Run(ctx context.Context) (report KillsReport, err error) {
	if k.Tasks < 1 || k.Kills < 0 {
		return report, fmt.Errorf("%d tasks and %d kills: there must be 1 task or more, and no negative number of kills",
			k.Tasks, k.Kills)
	}
	c, err := client.New(k.URL, client.Options{Attempts: 1})
	if err != nil {
		return report, err
	}
	r := &killsRun{Kills: k, client: c, acknowledged: map[api.TaskID]bool{}, completed: map[api.TaskID]bool{}}
	if _, err := r.start(ctx); err != nil {
		return report, err
	}
	config := api.DefaultQueueConfig()
	config.LeaseSeconds = 1 // a task whose lease was not answered comes back soon
	if err := c.Queues().Put(ctx, killsAgent, config); err != nil {
		return report, err
	}
	if err := c.Agents().Register(ctx, killsAgent, api.AgentConfig{Queues: []string{killsAgent},
		Capacity: api.MaxAgentCapacity}); err != nil {
		return report, err
	}
	over, stop := context.WithCancel(ctx)
	defer stop()
	var clients, agents sync.WaitGroup
	for range killsClients {
		clients.Go(func() { r.submit(over) })
		agents.Go(func() { r.work(over) })
	}
	for i := range k.Kills {
		if err = r.await(ctx, func() bool { return len(r.acknowledged) >= (i+1)*k.Tasks/(k.Kills+1) }); err != nil {
			break
		}
		if err = k.Server.Kill(); err != nil {
			break
		}
		ready, failed := r.start(ctx)
		if err = failed; err != nil {
			break
		}
		report.Ready = append(report.Ready, ready)
	}
	if err != nil {
		stop()
	}
	clients.Wait()
	if err == nil {
		err = r.await(ctx, func() bool { return r.idle(ctx) })
	}
	stop()
	agents.Wait()
	if err != nil {
		return report, err
	}
	report.Acknowledged = len(r.acknowledged)
	report.Lost, err = r.lost(ctx)
	return report, err
}

// idle reports whether the queue has no unfinished task.
func (r *killsRun) idle(ctx context.Context) bool {
	q, err := r.client.Queues().Get(ctx, killsAgent)
	for status, n := range q.Counts {
		if n > 0 && !status.Terminal() {
			return false
		}
	}
	return err == nil
}

// start starts the server, and returns how long it took until it was ready.
func (r *killsRun) start(ctx context.Context) (time.Duration, error) {
	begin := time.Now()
	if err := r.Server.Start(); err != nil {
		return 0, err
	}
	for {
		err := r.client.Ready(ctx)
		if err == nil {
			return time.Since(begin), nil
		}
		if time.Since(begin) > killsLimit || ctx.Err() != nil {
			return 0, fmt.Errorf("the server is not ready: %w", err)
		}
		time.Sleep(time.Millisecond)
	}
}

// await waits until the function done returns true. It calls this function with r.mu locked.
func (r *killsRun) await(ctx context.Context, done func() bool) error {
	for limit := time.Now().Add(killsLimit); ; time.Sleep(5 * time.Millisecond) {
		r.mu.Lock()
		ok := done()
		r.mu.Unlock()
		switch {
		case ok:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case time.Now().After(limit):
			return fmt.Errorf("the tasks took longer than %v", killsLimit)
		}
	}
}

// submit submits tasks until enough are acknowledged. Requests may fail while the server is down.
func (r *killsRun) submit(ctx context.Context) {
	tasks := make([]api.NewTask, killsBatch)
	for i := range tasks {
		tasks[i].Payload = []byte(`"lorem ipsum"`)
	}
	for enough := false; !enough && ctx.Err() == nil; {
		out, err := r.client.Tasks().Submit(ctx, killsAgent, tasks)
		if err != nil {
			time.Sleep(time.Millisecond)
		}
		r.mu.Lock()
		for i := range out {
			if err == nil && out[i].Err == nil {
				r.acknowledged[out[i].TaskID] = true
			}
		}
		enough = len(r.acknowledged) >= r.Tasks
		r.mu.Unlock()
	}
}

// work leases and completes tasks.
func (r *killsRun) work(ctx context.Context) {
	for ctx.Err() == nil {
		held, err := r.client.Tasks().Lease(ctx, api.LeaseRequest{AgentID: killsAgent, Queue: killsAgent, MaxTasks: killsBatch, WaitMS: 100})
		if err != nil {
			time.Sleep(time.Millisecond)
			continue
		}
		for i := range held {
			out, err := r.client.Tasks().CallOne(ctx,
				api.TaskCall{Kind: api.CallComplete, ID: held[i].ID, LeaseID: held[i].LeaseID, Result: []byte("1")})
			if err == nil && out.Err == nil {
				r.mu.Lock()
				r.completed[held[i].ID] = true
				r.mu.Unlock()
			}
		}
	}
}

// lost counts the acknowledged tasks that were not completed. If the server was killed right after
// a completion, no agent has counted the completion. So lost reads the status of the remaining
// tasks from the server.
func (r *killsRun) lost(ctx context.Context) (n int, err error) {
	for id := range r.acknowledged {
		if r.completed[id] {
			continue
		}
		task, err := r.client.Tasks().Get(ctx, id)
		if err != nil && client.StatusOf(err) != http.StatusNotFound {
			return n, err
		}
		if err != nil || task.Status != api.TaskCompleted {
			n++
		}
	}
	return n, nil
}
