package scheduler

import (
	"context"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/listing"
)

// purgePause is the time between two checks for expired rows.
const purgePause = 500 * time.Millisecond

// Purge waits until the leader has deleted the expired tasks and states, and the tasks of deleted
// queues. Then it erases the events of all tasks that no longer exist. Afterwards, only old rows in
// the store's files contain such tasks and states. Every replica can call Purge.
func (s *Scheduler) Purge(ctx context.Context) error {
	for now := s.now(); ; {
		left, err := s.unswept(now)
		if err != nil {
			return err
		}
		if !left {
			break
		}
		select {
		case <-time.After(purgePause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return s.events.Erase(func(id vectord.TaskID) (bool, error) {
		t, err := s.find(id)
		return t == nil, err
	})
}

// unswept reports whether there are rows of states or tasks that had expired at the given time. In
// a deleted queue, all tasks that had ended count as expired.
func (s *Scheduler) unswept(now int64) (left bool, err error) {
	s.mu.Lock()
	f, _ := s.search(&vectord.TaskScroll{}) // cannot fail without a queue
	f.now = now
	lists := f.lists()
	for i := range lists {
		if s.deleted[lists[i].queue.id] != nil {
			lists[i].ExpiredBy = now
		}
	}
	s.mu.Unlock()
	left = len(s.states.Expired(now, 1)) > 0
	for i := 0; i < len(lists) && !left && err == nil; i++ {
		l := &lists[i]
		err = l.Scan(s.store.Reader, listing.SubmittedBy(l.ExpiredBy), func(e listing.Entry) (bool, error) {
			left = s.gone(l, e)
			return !left, nil
		})
	}
	return left, err
}
