// Package events keeps the latest changes of tasks for clients that follow them.
package events

import (
	"context"
	"sort"
	"sync"

	"github.com/vectord/vectord"
)

const (
	// kept is how many of the latest events can be read. They are only in memory, so a restart
	// loses them.
	kept = 65_536
	// atOnce is how many events are examined before the lock is released.
	atOnce = 256
	// The ring grows by pages of pageSize events. Copying one growing slice would make a task wait
	// for milliseconds.
	pageSize = 64
)

// Log is a ring of the latest events.
type Log struct {
	mu      sync.Locker // guards the fields below
	ring    [kept / pageSize]*[pageSize]vectord.TaskEvent
	count   int           // events in the ring
	at      int           // place of the oldest event
	last    uint64        // id of the latest event
	dropped uint64        // id of the latest event that is not in the ring
	told    uint64        // id of the latest event at the last Announce
	more    chan struct{} // closed by Announce; nil: nobody waits
}

// New returns an empty Log that its owner's lock guards. A lock of its own would be taken four
// times for each task.
func New(mu sync.Locker) *Log { return &Log{mu: mu} }

// Add adds an event. Its id becomes the last id plus 1, but at least e.ID. The lock must be held.
func (l *Log) Add(e vectord.TaskEvent) {
	e.ID = max(l.last+1, e.ID)
	if l.last == 0 {
		l.dropped = e.ID - 1
	}
	l.last = e.ID
	if l.count == kept {
		l.dropped, l.at, l.count = l.event(0).ID, (l.at+1)%kept, kept-1
	} else if l.count%pageSize == 0 {
		l.ring[l.count/pageSize] = new([pageSize]vectord.TaskEvent)
	}
	*l.event(l.count) = e
	l.count++
}

// event returns the event at an index that counts from the oldest one.
func (l *Log) event(i int) *vectord.TaskEvent {
	place := (l.at + i) % kept
	return &l.ring[place/pageSize][place%pageSize]
}

// Erase erases the events of the tasks for which the function gone returns true. Only their ids
// remain, and Follow skips them. Erase takes the lock, and holds it while it calls gone.
func (l *Log) Erase(gone func(vectord.TaskID) (bool, error)) (err error) {
	l.mu.Lock()
	last := l.last
	l.mu.Unlock()
	for after := uint64(0); after < last && err == nil; {
		after, err = l.eraseSome(after, gone)
	}
	return err
}

// eraseSome does the work of Erase for at most atOnce events whose ids are greater than the
// parameter after. It returns the id of the last of them.
func (l *Log) eraseSome(after uint64, gone func(vectord.TaskID) (bool, error)) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := sort.Search(l.count, func(i int) bool { return l.event(i).ID > after })
	for end := min(i+atOnce, l.count); i < end; i++ {
		event := l.event(i)
		after = event.ID
		if erase, err := gone(event.TaskID); err != nil {
			return after, err
		} else if erase {
			*event = vectord.TaskEvent{ID: event.ID}
		}
	}
	return after, nil
}

// Announce wakes the callers of Follow that wait for new events. The lock must be held.
func (l *Log) Announce() {
	if l.more != nil && l.told != l.last {
		close(l.more)
		l.more = nil
	}
	l.told = l.last
}

// since appends the events of one queue or task whose ids are greater than the parameter after. It
// examines at most atOnce events. An empty queue stands for all queues, and a zero task for all
// tasks. The result through is the id of the last event that was examined.
func (l *Log) since(found []vectord.TaskEvent, after uint64, queue string, task vectord.TaskID) (_ []vectord.TaskEvent, through uint64) {
	i := sort.Search(l.count, func(i int) bool { return l.event(i).ID > after })
	through = after
	for end := min(i+atOnce, l.count); i < end; i++ {
		event := l.event(i)
		through = event.ID
		if event.Type != "" && (queue == "" || event.Queue == queue) && (task == vectord.TaskID{} || event.TaskID == task) {
			found = append(found, *event)
		}
	}
	return found, through
}

// Follow calls fn for the events of one queue or task whose ids are greater than the parameter
// after. It returns when ctx ends or fn returns an error. An empty queue stands for all queues, and
// a zero task for all tasks. If the parameter after is 0, Follow begins with the next event.
// It takes the lock, but does not hold it while it calls fn.
func (l *Log) Follow(ctx context.Context, queue string, task vectord.TaskID, after uint64,
	fn func(vectord.TaskEvent) error) error {

	l.mu.Lock()
	if after == 0 {
		after = l.last
	}
	first := after == 0 // there was no event yet, so fn gets all that follow
	l.mu.Unlock()
	var found []vectord.TaskEvent
	for {
		l.mu.Lock()
		if first && l.last > 0 {
			first, after = false, l.dropped
		}
		if after < l.dropped || after > l.last {
			oldest := l.dropped
			l.mu.Unlock()
			return vectord.Refuse(vectord.KindConflict, vectord.CodeEventsCompacted,
				"events after %d are no longer kept, only those after %d", after, oldest)
		}
		found, after = l.since(found[:0], after, queue, task)
		var more chan struct{}
		if after == l.last {
			if l.more == nil {
				l.more = make(chan struct{})
			}
			more = l.more
		}
		l.mu.Unlock()
		for _, event := range found {
			if err := fn(event); err != nil {
				return err
			}
		}
		if more == nil {
			continue
		}
		select {
		case <-more:
		case <-ctx.Done():
			return nil
		}
	}
}
