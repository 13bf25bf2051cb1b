package memory

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/models/llm"
)

// This file works on the tasks of api.LearningQueue, as an agent in the leader's process.

const (
	learnerID = "vectord.learner"
	// learnersMax is how many tasks run at once. The queue's max_in_flight lowers it.
	learnersMax       = llm.CallsMax
	leaseSeconds      = 60
	heartbeatInterval = 10 * time.Second
	pollMillis        = 10_000
	// attemptsMax covers about an hour without the model. Then the task is a dead letter.
	attemptsMax = 20
	waitingMax  = 1_000_000 // tasks
)

// job is the payload of a task.
type job struct {
	Collection   string          `json:"collection"`
	Scope        api.MemoryScope `json:"scope"`                // of the messages
	Owner        api.MemoryScope `json:"owner"`                // of the facts
	AgentOnly    bool            `json:"agent_only,omitempty"` // the caller may not use the user's other memories
	Author       string          `json:"author,omitempty"`
	TimeZone     string          `json:"time_zone,omitempty"`
	Instructions string          `json:"instructions,omitempty"`
	Messages     []api.PointID   `json:"messages"`
}

// tenant returns the tenant of the messages, or "".
func (j *job) tenant() string {
	_, tenant, _ := api.SplitTenant(j.Collection)
	return tenant
}

// key is the same for the jobs that must run in order, because each may change what the next knows.
// As a fairness key, it lets the tenants take turns, and within each of them the users.
func (j *job) key() string {
	who := j.Owner
	if who.UserID != "" {
		who = api.MemoryScope{UserID: who.UserID}
	}

	user := fmt.Appendf(nil, "%q %q", j.Collection, who)
	return fmt.Sprintf("%.6x/%.12x", sha256.Sum256([]byte(j.tenant())), sha256.Sum256(user))
}

// ensureQueue creates the queue, and restores its order if somebody has replaced its settings.
func (m *Manager) ensureQueue(ctx context.Context) error {
	queues := m.o.Scheduler.Queues()
	if q, err := queues.Get(ctx, api.LearningQueue); err == nil && q.Config.Fairness.MaxRunsPerKey == 1 {
		return nil
	}

	initial := api.DefaultQueueConfig()
	initial.MaxAttempts = attemptsMax
	initial.MaxDepth = waitingMax
	initial.IndexFields = []string{userPath}
	oneRunPerUser := []byte(`{"fairness": {"max_runs_per_key": 1}}`)
	return queues.Patch(effect.Aside(ctx), api.LearningQueue, api.QueuePatch{Initial: &initial, Settings: oneRunPerUser})
}

// Learn works on tasks until ctx ends. Without a Finder, it returns at once.
func (m *Manager) Learn(ctx context.Context) {
	for failures := 1; m.o.Finder != nil && ctx.Err() == nil; failures++ {
		began := time.Now()
		err := m.serve(ctx)
		if ctx.Err() != nil {
			return
		}
		if time.Since(began) > time.Minute {
			failures = 1
		}
		m.o.Logger.Warn("finding facts in conversations is interrupted", "error", err)
		_ = service.Sleep(ctx, service.Backoff{First: 100 * time.Millisecond, Max: 10 * time.Second}.After(failures))
	}
}

// serve registers the agent, and works until the scheduler refuses a lease.
func (m *Manager) serve(ctx context.Context) error {
	if err := m.ensureQueue(ctx); err != nil {
		return err
	}
	learner := api.AgentConfig{Queues: []string{api.LearningQueue}, Capacity: learnersMax}
	if err := m.o.Scheduler.Agents().Register(ctx, learnerID, learner); err != nil {
		return err
	}
	if err := m.o.Scheduler.EndLeases(ctx, learnerID, api.ErrorAgentDied); err != nil { // of an earlier leader
		return err
	}

	poll := api.LeaseRequest{AgentID: learnerID, MaxTasks: learnersMax, WaitMS: pollMillis, LeaseSeconds: leaseSeconds}
	var working sync.WaitGroup
	defer working.Wait()
	for {
		// A poll waits while the agent is at its capacity.
		leased, err := m.o.Scheduler.Tasks().Lease(ctx, poll)
		if err != nil || ctx.Err() != nil {
			return err
		}
		for i := range leased {
			working.Go(func() { service.Do(m.o.Logger, func() { m.work(ctx, &leased[i]) }) })
		}
	}
}

// work makes one attempt at a task.
func (m *Manager) work(term context.Context, task *api.Task) {
	ctx, done := m.running.add(term, task.ID)
	defer done()
	err := service.Try(m.o.Logger, func() error {
		return m.keepingLease(ctx, task, func(ctx context.Context) error { return m.learn(ctx, task) })
	})
	if err == nil || term.Err() != nil { // the next leader ends the lease
		return
	}
	call := api.TaskCall{Kind: api.CallFail, ID: task.ID, LeaseID: task.LeaseID, Final: isFinal(err),
		Error: api.TaskError{Code: "not_learned", Message: fmt.Sprintf("%.1000s", err)}}
	if errors.Is(err, errCancelled) {
		call.Error = api.TaskError{Code: api.ErrorCancelled}
	} else if refusal, ok := errors.AsType[*api.Error](err); ok && refusal.RetryAfter > time.Second {
		call.RetryAfterMS = refusal.RetryAfter.Milliseconds()
	}
	if call.Final {
		m.o.Logger.Warn("no facts were found in a conversation, and its task is a dead letter", "task", task.ID, "error", err)
	}
	if _, err := m.call(term, call); err != nil && api.CodeOf(err) != api.CodeLeaseLost {
		m.o.Logger.Warn("the failure of a task was not stored, so its lease will expire", "task", task.ID, "error", err)
	}
}

// isFinal reports whether another attempt would fail in the same way. An operator can mend a wrong
// key or a missing model meanwhile, so these are not final.
func isFinal(err error) bool {
	kind := api.KindOf(err)
	return kind == api.KindUnprocessable || kind == api.KindInvalid || kind == api.KindTooLarge
}

var errCancelled = errors.New("the task was cancelled")

// keepingLease calls f, and sends heartbeats meanwhile. It ends f's context if the task is
// cancelled or its lease is lost.
func (m *Manager) keepingLease(ctx context.Context, task *api.Task, f func(context.Context) error) error {
	ctx, stop := context.WithCancelCause(ctx)
	var beating service.WaitGroup
	defer beating.Wait()
	defer stop(nil)
	beating.Go(func() {
		for range service.Ticks(ctx, heartbeatInterval) {
			out, err := m.call(ctx, api.TaskCall{Kind: api.CallHeartbeat, ID: task.ID, LeaseID: task.LeaseID})
			if out.CancelRequested {
				stop(errCancelled)
			} else if out.Err != nil {
				stop(err)
			}
		}
	})
	err := f(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (m *Manager) call(ctx context.Context, c api.TaskCall) (api.CallOutcome, error) {
	out, err := m.o.Scheduler.Tasks().Call(ctx, []api.TaskCall{c})
	if err != nil {
		return api.CallOutcome{}, err
	}
	return out[0], out[0].Err
}

// learn finds the facts in the messages of a task, and completes it.
func (m *Manager) learn(ctx context.Context, task *api.Task) error {
	var j job
	if err := json.Unmarshal(task.Payload, &j); err != nil {
		return api.Errorf(api.KindInvalid, "the payload is no part of a conversation: %v", err)
	}
	ctx = context.WithValue(reqctx.WithTenant(ctx, j.tenant()), learningKey{}, true)

	if !m.o.Scheduler.AwaitWrites(ctx, task.ID) {
		return api.Errorf(api.KindOverloaded, "the messages have not reached all shards of %q yet", j.Collection)
	}
	messages, err := m.messagesOf(ctx, &j)
	if err != nil {
		return err
	}
	facts, err := m.findFacts(reqctx.Composing(ctx), &j, messages)
	if err != nil {
		return err
	}

	if err := m.forgetting.Acquire(ctx, forgettingPermits); err != nil {
		return err
	}
	defer m.forgetting.Release(forgettingPermits)
	if left, err := m.messagesOf(ctx, &j); err != nil {
		return err
	} else if len(left) < len(messages) { // any of the facts may rest on them
		return api.Errorf(api.KindConflict, "some of the messages were deleted while the model read them")
	}
	call := api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID,
		Result: fmt.Appendf(nil, `{"messages":%d,"facts":%d}`, len(messages), len(facts))}
	if len(facts) > 0 {
		call.Effects.Memories = &api.MemoryEffects{Collection: j.Collection, Memories: facts, Dedup: &api.MemoryDedup{}}
	}
	// The permits must be held until the outcome is known.
	if _, err := m.call(context.WithoutCancel(ctx), call); err != nil {
		if api.CodeOf(err) == api.CodeQuotaExceeded { // each further attempt would pay for the model
			return api.Errorf(api.KindUnprocessable, "store the facts: %v", err)
		}
		// A memory that a fact replaces may just have changed, so the next attempt may succeed.
		return api.Errorf(api.KindConflict, "store the facts: %v", err)
	}
	return nil
}

// messagesOf returns the messages of a job that were neither deleted nor corrected, in order.
func (m *Manager) messagesOf(ctx context.Context, j *job) (messages []api.Memory, err error) {
	if !m.CollectionExists(j.Collection) {
		return nil, nil
	}
	messages, err = m.retrieve(ctx, j.Collection, j.Messages, api.Selection{Payload: true})
	return slices.DeleteFunc(messages, func(m api.Memory) bool { return m.SupersededBy != nil }), err
}
