package scheduler

import (
	"context"
	"sort"
	"sync"

	"github.com/vectord/vectord/api"
)

const (
	// eventsKept is how many of the latest events can be read. They are only in memory, so a restart
	// loses them.
	eventsKept = 65_536
	// eventsAtOnce is how many events are examined before the lock is released.
	eventsAtOnce = 256
	// The ring grows by pages of eventPageSize events. Copying one growing slice would make a task
	// wait for milliseconds.
	eventPageSize = 64
)

// eventLog is a ring of the latest events.
type eventLog struct {
	mu      sync.Locker // guards the fields below
	ring    [eventsKept / eventPageSize]*[eventPageSize]api.TaskEvent
	count   int           // events in the ring
	at      int           // index of the oldest event
	last    uint64        // id of the latest event
	dropped uint64        // id of the latest event that is not in the ring
	told    uint64        // id of the latest event at the last announce
	more    chan struct{} // closed by announce; nil: nobody waits
}

// newEventLog returns an empty eventLog that its owner's lock guards. A lock of its own would be
// taken four times for each task.
func newEventLog(mu sync.Locker) *eventLog { return &eventLog{mu: mu} }

// add adds an event. Its id becomes the last id plus 1, but at least e.ID. The lock must be held.
func (l *eventLog) add(e api.TaskEvent) {
	e.ID = max(l.last+1, e.ID)
	if l.last == 0 {
		l.dropped = e.ID - 1
	}
	l.last = e.ID
	if l.count == eventsKept {
		l.dropped, l.at, l.count = l.event(0).ID, (l.at+1)%eventsKept, eventsKept-1
	} else if l.count%eventPageSize == 0 {
		l.ring[l.count/eventPageSize] = new([eventPageSize]api.TaskEvent)
	}
	*l.event(l.count) = e
	l.count++
}

// event returns the event at an index that counts from the oldest one.
func (l *eventLog) event(i int) *api.TaskEvent {
	at := (l.at + i) % eventsKept
	return &l.ring[at/eventPageSize][at%eventPageSize]
}

// erase erases the events of the tasks for which gone returns true. Only their ids
// remain, and follow skips them. erase takes the lock, and holds it while it calls gone.
func (l *eventLog) erase(gone func(api.TaskID) (bool, error)) (err error) {
	l.mu.Lock()
	last := l.last
	l.mu.Unlock()
	for after := uint64(0); after < last && err == nil; {
		after, err = l.eraseSome(after, gone)
	}
	return err
}

// eraseSome does the work of erase for at most eventsAtOnce events whose ids are greater than the
// parameter after. It returns the id of the last of them.
func (l *eventLog) eraseSome(after uint64, gone func(api.TaskID) (bool, error)) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := sort.Search(l.count, func(i int) bool { return l.event(i).ID > after })
	for end := min(i+eventsAtOnce, l.count); i < end; i++ {
		event := l.event(i)
		after = event.ID
		if erase, err := gone(event.TaskID); err != nil {
			return after, err
		} else if erase {
			*event = api.TaskEvent{ID: event.ID}
		}
	}
	return after, nil
}

// announce wakes the callers of follow that wait for new events. The lock must be held.
func (l *eventLog) announce() {
	if l.more != nil && l.told != l.last {
		close(l.more)
		l.more = nil
	}
	l.told = l.last
}

// since appends the events of one queue or task whose ids are greater than after. It
// examines at most eventsAtOnce events. An empty queue stands for all queues, and a zero task for
// all tasks. through is the id of the last event that was examined.
func (l *eventLog) since(found []api.TaskEvent, after uint64, queue string, task api.TaskID) (_ []api.TaskEvent, through uint64) {
	i := sort.Search(l.count, func(i int) bool { return l.event(i).ID > after })
	through = after
	for end := min(i+eventsAtOnce, l.count); i < end; i++ {
		event := l.event(i)
		through = event.ID
		if event.Type != "" && (queue == "" || event.Queue == queue) && (task == api.TaskID{} || event.TaskID == task) {
			found = append(found, *event)
		}
	}
	return found, through
}

// follow calls fn for the events of a source. It returns nil when ctx ends, and otherwise the first
// error of fn or of caughtUp. It takes the lock, but does not hold it while it calls fn.
//
// Unless caughtUp is nil, follow calls it under the lock whenever it has read the latest event. Its
// error is returned after the events that were read.
func (l *eventLog) follow(ctx context.Context, source api.EventSource, caughtUp func() error, fn func(api.TaskEvent) error) error {
	after := source.After
	l.mu.Lock()
	if after == 0 {
		after = l.last
	}
	first := after == 0 // there was no event yet, so fn gets all that follow
	l.mu.Unlock()

	var found []api.TaskEvent
	for {
		l.mu.Lock()
		if first && l.last > 0 {
			first = false
			after = l.dropped
		}
		if after < l.dropped || after > l.last {
			oldest := l.dropped
			l.mu.Unlock()
			return api.Refuse(api.KindConflict, api.CodeEventsCompacted,
				"events after %d are no longer kept, only those after %d", after, oldest)
		}
		found, after = l.since(found[:0], after, source.Queue, source.Task)

		var more chan struct{} // nil: there are more events already
		var end error
		if after == l.last {
			more = l.nextChange()
			if caughtUp != nil {
				end = caughtUp()
			}
		}
		l.mu.Unlock()

		for _, event := range found {
			if err := fn(event); err != nil {
				return err
			}
		}
		if end != nil {
			return end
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

// nextChange returns the channel that announce closes after the next event. The lock must be held.
func (l *eventLog) nextChange() chan struct{} {
	if l.more == nil {
		l.more = make(chan struct{})
	}
	return l.more
}
