package scheduler

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/scheduler/listing"
)

const (
	// driveAtLeast is the longest time between two checks of the timers.
	driveAtLeast = time.Second
	// retryProposal is how long the driver waits after the log has refused a command.
	retryProposal = 100 * time.Millisecond
	// sweepEvery is how often sweep looks for expired rows. One command deletes at most sweepBatch
	// of them.
	sweepEvery = 10 * time.Second
	sweepBatch = 1_000
	// sweepKeysEvery is how often sweep reads all idempotency keys. Expired keys have no effect, and
	// only take space.
	sweepKeysEvery = 10 * time.Minute
	// agentKept is how long an agent may be offline and without tasks before it is removed.
	agentKept = 24 * time.Hour
)

// drive triggers due events, such as expired leases. For durable tasks, it proposes a tick command.
// Tasks that are kept in memory alone are changed without the log. Before all this, drive proposes
// CommandElected until the log accepts it.
func (s *Scheduler) drive(l *leadership) {
	for l.stop.Err() == nil {
		if r, err := s.log.Propose(l.stop, []byte{byte(format.CommandElected)}); err == nil && r.Err == nil {
			s.renewRules(l)
			close(l.elected)
			break
		}
		s.pause(l, retryProposal)
	}
	for l.stop.Err() == nil {
		s.renewRules(l)
		s.mu.Lock()
		now := s.now()
		_, due := s.timers.next()
		_, volatile := s.volatile.timers.next()
		s.driven, s.volatile.driven = due, volatile
		s.mu.Unlock()
		if volatile != 0 && volatile <= now {
			s.inMemory(func(x *tx) {
				if err := x.advance(&s.volatile.timers); err != nil {
					s.o.Logger.Error("cannot handle the timers of tasks in memory", "error", err)
				}
			})
			continue
		}
		if due != 0 && due <= now || s.behind.Load() {
			if _, err := s.propose(l.stop, []byte{byte(format.CommandTick)}); err != nil {
				s.pause(l, retryProposal)
			}
			continue
		}
		wait := driveAtLeast
		for _, at := range [...]int64{due, volatile} {
			if at != 0 {
				wait = min(wait, millis(at-now))
			}
		}
		s.pause(l, wait)
	}
}

// wakeDriver makes the driver look at the timers.
func (s *Scheduler) wakeDriver() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// pause waits until the duration wait has passed, the timers have changed, or the leadership ends.
func (s *Scheduler) pause(l *leadership, wait time.Duration) {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-s.wake:
	case <-l.stop.Done():
	}
}

// sweep deletes terminal tasks, idempotency keys, shared states and agents that have expired. It
// also completes the indexes of queues.
func (s *Scheduler) sweep(l *leadership) {
	tick := time.NewTicker(sweepEvery)
	defer tick.Stop()
	for keysSwept := (time.Time{}); ; {
		select {
		case <-tick.C:
		case <-l.stop.Done():
			return
		}
		now, err := s.now(), s.completeIndexes(l.stop)
		if !s.holds() {
			err = errors.Join(err, s.sweepStates(l.stop, now), s.sweepTasks(l.stop), s.sweepAgents(l.stop, now))
			if err == nil && time.Since(keysSwept) >= sweepKeysEvery {
				if err = s.sweepKeys(l.stop, now); err == nil {
					keysSwept = time.Now()
				}
			}
		}
		if err != nil && l.stop.Err() == nil {
			s.o.Logger.Warn("cannot delete expired tasks, states or agents yet", "error", err)
		}
	}
}

func (s *Scheduler) sweepStates(ctx context.Context, now int64) error {
	return s.purge(ctx, &format.Purge{States: s.states.Expired(now, sweepBatch)}, 1)
}

// purge proposes p and empties it, if it has at least the given number of items.
func (s *Scheduler) purge(ctx context.Context, p *format.Purge, atLeast int) error {
	for ; len(p.Tasks)+len(p.Keys)+len(p.States)+len(p.Agents) >= atLeast; atLeast = 1 {
		rest, err := s.propose(ctx, format.EncodeJSON(format.CommandPurge, p))
		if *p, _ = rest.(format.Purge); err != nil {
			return err
		}
	}
	return nil
}

func (s *Scheduler) sweepTasks(ctx context.Context) error {
	s.mu.Lock()
	f, _ := s.search(&vectord.TaskScroll{}) // cannot fail without a queue
	lists := f.lists()
	for _, t := range s.volatile.done {
		if s.expired(t, f.now) {
			s.volatile.forget(t)
		}
	}
	s.mu.Unlock()
	var p format.Purge
	for _, l := range lists {
		err := l.Scan(s.store.Reader, listing.SubmittedBy(l.ExpiredBy), func(e listing.Entry) (bool, error) {
			if s.gone(&l, e) {
				p.Tasks = append(p.Tasks, e.ID)
			}
			return true, cmp.Or(ctx.Err(), s.purge(ctx, &p, sweepBatch))
		})
		if err != nil {
			return err
		}
	}
	return s.purge(ctx, &p, 1)
}

func (s *Scheduler) sweepKeys(ctx context.Context, now int64) error {
	var p format.Purge
	err := s.store.ScanRows(format.TableKey, nil, func(key, row []byte) (bool, error) {
		e, err := format.DecodeSubmitted(row)
		if err != nil {
			return false, err
		}
		s.mu.Lock()
		expired := s.keyExpired(key, e, now)
		s.mu.Unlock()
		if expired {
			p.Keys = append(p.Keys, append([]byte(nil), key...))
		}
		return true, s.purge(ctx, &p, sweepBatch)
	})
	return cmp.Or(err, s.purge(ctx, &p, 1))
}

// sweepAgents removes agents that have been offline and without tasks for agentKept. An agent that
// works on a long task may send only the heartbeats of this task, and so count as offline.
func (s *Scheduler) sweepAgents(ctx context.Context, now int64) error {
	var p format.Purge
	s.mu.Lock()
	for _, a := range s.agents {
		if len(a.held) > 0 {
			a.busyAt = now
		}
		since := now - agentKept.Milliseconds()
		if s.rules >= absenceRules && a.busyAt < since && a.status(since) == vectord.AgentOffline && len(p.Agents) < sweepBatch {
			p.Agents = append(p.Agents, a.id)
		}
	}
	s.mu.Unlock()
	return s.purge(ctx, &p, 1)
}

// completeIndexes indexes the tasks that a queue had before it got its index_fields, or before
// termRules.
func (s *Scheduler) completeIndexes(ctx context.Context) error {
	var names []string
	s.mu.Lock()
	for _, q := range s.queues {
		if q.indexing() && s.rules >= termRules {
			names = append(names, q.name)
		}
	}
	s.mu.Unlock()
	for len(names) > 0 {
		more, err := s.propose(ctx, format.EncodeJSON(format.CommandIndex, format.Index{Queue: names[0]}))
		if err != nil {
			return err
		}
		if more != true {
			names = names[1:]
		}
	}
	return nil
}
