package scheduler

import (
	"context"
	"fmt"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/storage"
)

// This file has what differs with a manual clock (Options.Manual). outlook.go tells the owner of
// that clock when to move it.
//
// Agents live in real time. So their leases and signs of life move with the clock, and a service
// finds dead agents by the real one.

// watchAgentsEvery is how often the leader looks for dead agents.
const watchAgentsEvery = 250 * time.Millisecond

// Skip lets the time of a manual clock go forward from the time from to the entry's. No time passes
// for agents and their attempts. It calls moveClock under the state's lock, so that no request sees
// only a part of the change. Only the log may call it, in place of Apply.
func (s *Scheduler) Skip(b *storage.Batch, e logentry.Entry, from int64, moveClock func() error) error {
	s.state.Lock()
	defer s.state.Unlock()

	skipped := e.Time - from
	s.state.lastTime, s.state.volatile.time = e.Time, e.Time
	x := &tx{s: s.state, batch: b, index: e.Index, now: e.Time}
	for _, t := range s.state.ordered(func(t *task) bool { return t.Status == api.TaskRunning }) {
		t.LeaseExpires += skipped
		if t.CancelBy != 0 {
			t.CancelBy += skipped
		}
		if t.new.TimeoutSeconds > 0 {
			t.RunAt = x.now
		}
		x.save(t)
	}

	for _, a := range s.state.agents {
		a.lastSeen.Store(x.now)
		a.askedAt = x.now
	}
	return moveClock()
}

// inOrder returns a new id as it is, unless the clock is manual. Lists are sorted by the time in
// the ids, so then a counter replaces the 26 random bits that follow this time.
func (s *Scheduler) inOrder(id api.TaskID) api.TaskID {
	if !s.o.Manual {
		return id
	}

	n := s.manualIDs.Add(1)
	id[6], id[7] = id[6]&0xf0|byte(n>>22)&0x0f, byte(n>>14) // after the version of the UUID
	id[8], id[9] = id[8]&0xc0|byte(n>>8)&0x3f, byte(n)      // after its variant
	return id
}

// watchAgents ends the leases of dead agents and makes them offline, until ctx ends.
func (s *Scheduler) watchAgents(ctx context.Context) {
	heard := map[*agent]signOfLife{}
	for now := range service.Ticks(ctx, watchAgentsEvery) {
		for _, id := range s.markDead(heard, now) {
			// After an error the agent still has its tasks, so the next round tries again.
			_ = s.EndLeases(ctx, id, fmt.Sprintf("agent %s did not extend its lease", id))
		}
	}
}

// signOfLife says when watchAgents has first seen a value of agent.signs.
type signOfLife struct {
	signs uint64
	at    time.Time
}

// markDead makes the agents offline that have been silent for too long in real time. It returns
// the agents whose silence has outlasted their leases. It takes the state's lock.
func (s *Scheduler) markDead(heard map[*agent]signOfLife, realNow time.Time) (withLeases []string) {
	s.state.Lock()
	defer s.unlockAndWake()
	d, err := s.dispatcher()
	if err != nil {
		return nil
	}
	now := s.now()
	d.flagsDue = 0 // flags change while the clock stands still

	for a := range heard {
		if a.removed.Load() {
			delete(heard, a)
		}
	}
	for _, a := range s.state.agents {
		last, known := heard[a]
		if signs := a.signs.Load(); !known || signs != last.signs || len(a.polls) > 0 {
			heard[a] = signOfLife{signs, realNow}
			continue
		}

		silence, leaseLeft := realNow.Sub(last.at).Milliseconds(), int64(0)
		for _, t := range a.held {
			leaseLeft = max(leaseLeft, t.LeaseExpires-now)
		}
		if silence <= leaseLeft {
			continue
		}
		if len(a.held) > 0 {
			withLeases = append(withLeases, a.id)
		}
		if silence > a.traits.Load().leaseTTL && !a.silent(now) {
			d.markSilent(a)
		}
	}
	return withLeases
}

// Interceptor handles a call of an agent in place of the Scheduler, which it reaches through apply.
type Interceptor func(call api.TaskCall, apply func(api.TaskCall) api.CallOutcome) api.CallOutcome

// Intercept passes all calls about tasks to i, until it is called with nil. Meanwhile, agents must
// announce each try of a step before it begins. It has an effect only with a manual clock.
func (s *Scheduler) Intercept(i Interceptor) {
	if i == nil {
		s.interceptor.Store(nil)
		return
	}
	s.interceptor.Store(&i)
}

// callManually is callAll for a manual clock.
func (s *Scheduler) callManually(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	out, err := s.callIntercepted(ctx, calls)
	for _, o := range out {
		// An agent would sleep through a short backoff in real time. After a long one it suspends the
		// task, which resumes when the backoff has really ended.
		for step, millis := range o.RetryInMS {
			o.RetryInMS[step] = max(millis, sentBackMillis)
		}
	}
	return out, err
}

func (s *Scheduler) callIntercepted(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	intercept := s.interceptor.Load()
	if intercept == nil || len(calls) == 0 || len(calls) > api.MaxTaskBatch {
		return s.callAll(ctx, calls)
	}

	apply := func(call api.TaskCall) api.CallOutcome {
		out, err := s.callAll(ctx, []api.TaskCall{call})
		if err != nil {
			return api.CallOutcome{Err: err}
		}
		return out[0]
	}
	out := make([]api.CallOutcome, len(calls))
	for i, call := range calls {
		out[i] = (*intercept)(call, apply)
	}
	return out, nil
}
