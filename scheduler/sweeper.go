package scheduler

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
)

const (
	// sweepEvery is how often the sweeper looks for expired rows. One command deletes at most
	// sweepBatch of them.
	sweepEvery = 10 * time.Second
	sweepBatch = 1_000
	// sweepKeysEvery is how often the sweeper reads all idempotency keys. Expired keys have no effect,
	// and only take space.
	sweepKeysEvery = 10 * time.Minute
	// agentKept is how long an agent may be offline and without tasks before it is removed.
	agentKept = 24 * time.Hour
)

// sweeper is the leader's service that deletes expired tasks, idempotency keys, shared states and
// agents. It also completes the indexes of queues, bounds their dead letters, and fails delegated
// tasks without a taker. Its methods take the state's lock.
type sweeper struct {
	state      *state
	dispatcher *dispatcher
	propose    func(ctx context.Context, command []byte) (any, error)
	now        func() int64
	logger     *slog.Logger
	busyAt     map[*agent]int64 // when sweepAgents last saw each agent with a task

	dropsLogged map[uint32]time.Time // by queue; see dropsLoggedEvery
}

// Run sweeps until ctx ends.
func (s *sweeper) Run(ctx context.Context) {
	var keysSwept time.Time
	for range service.Ticks(ctx, sweepEvery) {
		now, err := s.now(), s.completeIndexes(ctx)
		if !s.holds() {
			err = errors.Join(err, s.completeAdoption(ctx), s.boundLetters(ctx), s.sweepStates(ctx, now), s.sweepTasks(ctx),
				s.sweepAgents(ctx, now), s.dispatcher.failUntaken(ctx, s.propose))
			if err == nil && time.Since(keysSwept) >= sweepKeysEvery {
				if err = s.sweepKeys(ctx, now); err == nil {
					keysSwept = time.Now()
				}
			}
		}
		if err != nil && ctx.Err() == nil {
			s.logger.Warn("cannot delete expired tasks, states or agents yet", "error", err)
		}
	}
}

// holds reports whether the hold after a jump lasts.
func (s *sweeper) holds() bool {
	s.state.Lock()
	defer s.state.Unlock()
	return s.state.timers.jump.Holds(s.now())
}

func (s *sweeper) sweepStates(ctx context.Context, now int64) error {
	return s.purge(ctx, &commands.Purge{States: s.state.shared.Expired(now, sweepBatch)}, 1)
}

// purge proposes p and empties it, if it has at least the given number of items.
func (s *sweeper) purge(ctx context.Context, p *commands.Purge, atLeast int) error {
	for ; len(p.Tasks)+len(p.Keys)+len(p.States)+len(p.Agents) >= atLeast; atLeast = 1 {
		rest, err := s.propose(ctx, commands.EncodeJSON(commands.CommandPurge, p))
		*p, _ = rest.(commands.Purge)
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *sweeper) sweepTasks(ctx context.Context) error {
	var lists []stored
	now := s.now()
	s.state.locked(func() {
		f, _ := s.state.search(&api.TaskScroll{}, now) // cannot fail without a queue
		lists = f.lists()
		if since := f.now - s.state.restoredAt; s.state.restoredAt != 0 && since >= 0 && since < restoreHoldMillis {
			lists = nil
		}
		for _, t := range s.state.volatile.done {
			if s.state.overdue(t, now) {
				s.state.volatile.forget(t)
			}
		}
		s.state.publishFootprint()
	})
	var p commands.Purge
	for _, l := range lists {
		err := l.Scan(s.state.store.Reader, taskindex.SubmittedBy(l.ExpiredBy), func(e taskindex.Entry) (bool, error) {
			if s.state.sweepable(&l, e, now) {
				p.Tasks = append(p.Tasks, e.ID)
			}
			if err := ctx.Err(); err != nil {
				return false, err
			}
			return true, s.purge(ctx, &p, sweepBatch)
		})
		if err != nil {
			return err
		}
	}
	return s.purge(ctx, &p, 1)
}

func (s *sweeper) sweepKeys(ctx context.Context, now int64) error {
	var p commands.Purge
	err := s.state.store.ScanRows(commands.TableKey, nil, func(key, row []byte) (bool, error) {
		e, err := commands.DecodeSubmitted(row)
		if err != nil {
			return false, err
		}
		old := false
		s.state.locked(func() { old = s.state.keyIsOld(key, e, now) })
		if !old {
			return true, nil
		}

		_, hasTask, err := s.state.store.Row(commands.TableHeader, e.ID[:])
		if err != nil {
			return false, err
		}
		if !hasTask {
			p.Keys = append(p.Keys, append([]byte(nil), key...))
		}
		return true, s.purge(ctx, &p, sweepBatch)
	})
	if err != nil {
		return err
	}
	return s.purge(ctx, &p, 1)
}

// sweepAgents removes agents that have been offline and without tasks for agentKept. An agent that
// works on a long task may send only the heartbeats of this task, and so count as offline.
func (s *sweeper) sweepAgents(ctx context.Context, now int64) error {
	var p commands.Purge
	busyAt := map[*agent]int64{}
	s.state.locked(func() {
		for _, a := range s.state.agents {
			if len(a.held) > 0 {
				busyAt[a] = now
			} else if at, ok := s.busyAt[a]; ok {
				busyAt[a] = min(at, now) // the time may have gone back
			}
			since := now - agentKept.Milliseconds()
			if busyAt[a] < since && a.status(since) == api.AgentOffline && len(p.Agents) < sweepBatch {
				p.Agents = append(p.Agents, a.id)
			}
		}
	})
	s.busyAt = busyAt
	return s.purge(ctx, &p, 1)
}

// completeIndexes indexes the tasks that a queue had before it got its index_fields.
func (s *sweeper) completeIndexes(ctx context.Context) error {
	var names []string
	s.state.locked(func() {
		for _, q := range s.state.queues {
			if q.indexing() {
				names = append(names, q.name)
			}
		}
	})
	for len(names) > 0 {
		more, err := s.propose(ctx, commands.EncodeJSON(commands.CommandIndex, commands.Index{Queue: names[0]}))
		if err != nil {
			return err
		}
		if more != true {
			names = names[1:]
		}
	}
	return nil
}
