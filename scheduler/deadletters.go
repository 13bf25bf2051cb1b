package scheduler

import (
	"context"
	"fmt"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/letters"
	"github.com/vectord/vectord/storage"
)

// This file bounds the dead letters of a queue.
//
// The sweeper stores a warning when they are near a limit. Once that has stood for the queue's
// result_ttl_seconds, the oldest letters beyond the limit are dropped: they expire like other
// tasks. So no burst of failures removes a letter before somebody could react.

const (
	// warningShare is the share of a limit from which on a queue has a warning.
	warningShare = 0.8
	// dropsLoggedEvery is the least time between two lines of the log about a queue's drops.
	dropsLoggedEvery = time.Hour
)

// letterUsage says how near the dead letters of a queue are to their limits.
type letterUsage struct {
	letters.Usage
	limits  letters.Limits
	fullest int64 // the bytes of the fullest tenant, if tenants have a limit
	graceMS int64 // from the warning to the first drop
}

func (q *queue) letterLimits() letters.Limits {
	return letters.Limits{Queue: q.config.DeadLetterLimit(), Tenant: q.config.Fairness.MaxDeadLetterBytesPerKey}
}

// letterUsage reads the usage of a queue.
func (q *queue) letterUsage(rows storage.Reader) (u letterUsage, err error) {
	u.limits, u.graceMS = q.letterLimits(), int64(q.config.ResultTTLSeconds)*1000
	if q.counts[api.TaskFailed]+q.counts[api.TaskCancelled] == 0 {
		return u, nil
	}

	u.Usage, err = letters.UsageOf(rows, q.id)
	if err == nil && u.limits.Tenant > 0 {
		u.fullest, err = letters.FullestTenant(rows, q.id)
	}
	return u, err
}

// share returns the used share of the limit that is nearest, and the name of its setting.
func (u *letterUsage) share() (share float64, setting string) {
	share = float64(u.Bytes) / float64(u.limits.Queue)
	if ofTenant := float64(u.fullest) / float64(max(u.limits.Tenant, 1)); ofTenant > share {
		return ofTenant, "fairness.max_dead_letter_bytes_per_key"
	}
	return share, "max_dead_letter_bytes"
}

// warning returns api.QueueInfo.DeadLetterWarning.
func (u *letterUsage) warning(now int64) string {
	share, setting := u.share()
	if share < warningShare {
		return ""
	}

	from := now
	if u.WarnedAt != 0 {
		from = u.WarnedAt
	}
	return fmt.Sprintf("dead letters take %.0f %% of %s, and from %s on the oldest ones beyond it are dropped: "+
		"redrive or delete them, or raise the limit", 100*share, setting, time.UnixMilli(from+u.graceMS).UTC().Format(time.RFC3339))
}

// boundLetters raises and ends the warnings of all queues, and drops letters beyond their limits.
func (s *sweeper) boundLetters(ctx context.Context) error {
	var queues []*queue
	s.state.locked(func() {
		for _, q := range s.state.queues {
			if q.durable() && s.state.keepsUnsettled() {
				queues = append(queues, q)
			}
		}
	})

	for _, q := range queues {
		if err := s.boundLettersOf(ctx, q); err != nil {
			return fmt.Errorf("dead letters of queue %q: %w", q.name, err)
		}
	}
	return nil
}

func (s *sweeper) boundLettersOf(ctx context.Context, q *queue) (err error) {
	var u letterUsage
	s.state.locked(func() { u, err = q.letterUsage(s.state.store.Reader) })
	if err != nil {
		return err
	}

	now := s.now()
	warning := u.warning(now)
	warns := warning != ""
	if warns != (u.WarnedAt != 0) || u.WarnedAt > now { // the time may have gone back
		if warns {
			s.logger.Warn("the dead letters of a queue are near their limit", "queue", q.name, "warning", warning)
		}
		_, err := s.propose(ctx, commands.EncodeJSON(commands.CommandBoundLetters, commands.BoundLetters{Queue: q.id, Warn: warns}))
		return err
	}

	if share, _ := u.share(); share <= 1 || now < u.WarnedAt+u.graceMS {
		return nil
	}
	return s.dropExcess(ctx, q, u.limits, now-u.graceMS)
}

// dropExcess drops the letters beyond the limits, as far as they have ended by a time.
func (s *sweeper) dropExcess(ctx context.Context, q *queue, limits letters.Limits, endedBy int64) error {
	for {
		ids, err := limits.Excess(s.state.store.Reader, q.id, endedBy, sweepBatch)
		if len(ids) == 0 || err != nil {
			return err
		}

		c := commands.BoundLetters{Queue: q.id, Warn: true, Drop: ids}
		value, err := s.propose(ctx, commands.EncodeJSON(commands.CommandBoundLetters, c))
		dropped, _ := value.(int)
		if dropped == 0 || err != nil {
			return err
		}

		if time.Since(s.dropsLogged[q.id]) >= dropsLoggedEvery {
			s.dropsLogged[q.id] = time.Now()
			s.logger.Warn("dropping the oldest dead letters of a queue, because they exceed their limit", "queue", q.name)
		}
	}
}

// boundLetters stores or ends the warning of a queue, and drops letters until the budget is used
// up. It returns their number. It skips letters that fit again, or have failed again since.
func (x *tx) boundLetters(c commands.BoundLetters) (value any, refusal, err error) {
	q := x.s.queueByID[c.Queue]
	if q == nil || x.s.timers.jump.Holds(x.now) {
		return 0, nil, nil
	}

	u, err := letters.UsageOf(x.batch.Reader, q.id)
	if err != nil {
		return nil, nil, err
	}
	if !c.Warn {
		u.WarnedAt = 0
	} else if u.WarnedAt == 0 || u.WarnedAt > x.now {
		u.WarnedAt = x.now
	}
	u.Put(x.batch, q.id)

	dropped := 0
	for _, id := range c.Drop {
		if dropped > 0 && x.exhausted() {
			break
		}
		ok, err := x.dropLetter(q, id, u.WarnedAt)
		if err != nil {
			return nil, nil, err
		}
		if ok {
			dropped++
		}
	}
	x.s.metrics.lettersDropped.Add(float64(dropped))
	return dropped, nil, nil
}

func (x *tx) dropLetter(q *queue, id api.TaskID, warnedAt int64) (dropped bool, err error) {
	l, err := letters.Get(x.batch.Reader, id)
	if l == nil || max(l.Ended, warnedAt) > q.expiredBy(x.now) {
		return false, err
	}

	exceeded, err := q.letterLimits().Exceeded(x.batch.Reader, l.Account)
	if !exceeded || err != nil {
		return false, err
	}
	return true, x.settle(l)
}
