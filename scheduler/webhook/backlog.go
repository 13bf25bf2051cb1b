package webhook

import (
	"cmp"
	"container/heap"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
)

const (
	// waitingMax is the maximum number of waiting messages of a queue in memory. The backlog reads
	// further ones from the store when there is room again.
	waitingMax = 10_000
	// savedMax is the maximum number of waiting messages in the stored progress. If more are
	// waiting, a restart repeats some messages that were already delivered.
	savedMax = 1_000
)

// backlog holds the tasks of a queue that have ended and still need a message. Any goroutine may
// call its methods.
//
// For each task that ended before b.complete, the message is settled (delivered or given up) or in
// b.waiting. add adds tasks that end later. If too many messages wait, add ignores
// tasks, and read finds them in the store afterwards.
type backlog struct {
	mu       sync.Mutex // guards the fields below
	waiting  map[api.TaskID]*message
	due      queue         // messages that are not being sent; some may no longer be in b.waiting
	complete api.Timestamp // all tasks that ended before this time are settled or in waiting
	settled  map[api.EndedTask]struct{}
	unread   bool // tasks whose end is >= complete may be missing
	reading  bool // the store is being read
	missed   bool // a task was ignored since reading began
	changed  bool // a message was settled since the last call of progress
}

// message is a message about a task that has ended.
type message struct {
	api.EndedTask
	failures int
	next     time.Time // when to send it
}

// progress is what the store keeps of a backlog, so that another leader can go on. It belongs to
// the webhook that was created at Created.
type progress struct {
	Created  api.Timestamp                `json:"created"`
	Complete api.Timestamp                `json:"complete"`
	Waiting  map[api.TaskID]api.Timestamp `json:"waiting,omitempty"` // at least all tasks that ended before Complete
	Settled  map[api.TaskID]api.Timestamp `json:"settled,omitempty"` // tasks that ended at Complete or later
}

func newBacklog(p progress) *backlog {
	b := &backlog{waiting: map[api.TaskID]*message{}, settled: map[api.EndedTask]struct{}{}, complete: p.Complete,
		unread: true}
	for id, at := range p.Waiting {
		b.put(api.EndedTask{ID: id, At: at})
	}
	for id, at := range p.Settled {
		b.settled[api.EndedTask{ID: id, At: at}] = struct{}{}
	}
	return b
}

// put adds a task unless it is settled or already waiting. If a task was queued again and has ended
// again, its new end replaces the earlier one.
func (b *backlog) put(t api.EndedTask) {
	_, settled := b.settled[t]
	if known := b.waiting[t.ID]; settled || known != nil && known.At >= t.At {
		return
	}
	m := &message{EndedTask: t}
	b.waiting[t.ID] = m
	heap.Push(&b.due, m)
}

// completeTo raises b.complete to a time. All tasks that ended before that time must be settled or
// in b.waiting.
func (b *backlog) completeTo(at api.Timestamp) {
	if at <= b.complete {
		return
	}
	b.complete = at
	maps.DeleteFunc(b.settled, func(t api.EndedTask, _ struct{}) bool { return t.At < at })
}

// inFuture reports whether a time is from before a repair of the log's time. Tasks also end while
// the store is read, so a small lead means nothing.
func inFuture(at, now api.Timestamp) bool { return at.Time().Sub(now.Time()) > time.Hour }

// rewind lowers b.complete if the log's time has gone back. Otherwise the next leader would miss
// the tasks that end from now on.
func (b *backlog) rewind(now api.Timestamp) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.complete > now {
		b.complete, b.changed = now, true
	}
}

// add adds a task that has just ended. Tasks must be added in the order in which they ended.
func (b *backlog) add(t api.EndedTask) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) >= waitingMax || b.unread && !b.reading {
		b.unread, b.missed = true, true
		return
	}
	b.put(t)
	if !b.unread {
		b.completeTo(t.At)
	}
}

// read adds tasks from the store that are missing in the backlog, if there is room for them. It
// reports whether it has found any tasks.
//
// find returns up to limit tasks that ended at the given time or later, the earliest
// first. It also reports whether there are more.
func (b *backlog) read(find func(since api.Timestamp, limit int, skip func(api.EndedTask) bool) (
	found []api.EndedTask, more bool, err error)) (added bool, err error) {

	b.mu.Lock()
	if !b.unread || len(b.waiting) > waitingMax/2 {
		b.mu.Unlock()
		return false, nil
	}
	b.reading, b.missed = true, false
	since := b.complete
	b.mu.Unlock()
	found, more, err := find(since, waitingMax/2, b.knows)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reading = false
	if err != nil {
		return false, err
	}
	for _, t := range found {
		b.put(t)
	}
	if len(found) > 0 {
		b.completeTo(found[len(found)-1].At)
	}
	b.changed = b.changed || len(found) > 0
	if b.unread = more || b.missed; b.unread {
		return len(found) > 0, nil
	}
	for _, m := range b.waiting { // some were added while the store was read
		b.completeTo(m.At)
	}
	return len(found) > 0, nil
}

func (b *backlog) knows(t api.EndedTask) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, settled := b.settled[t]
	m := b.waiting[t.ID]
	return settled || m != nil && m.At >= t.At
}

// take returns the message that is due first. If this message is not due yet at the given time,
// take returns nil and the time when the message is due. If no message waits, take returns nil and
// the zero time.
func (b *backlog) take(by time.Time) (m *message, next time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.due) > 0 {
		first := b.due[0]
		if b.waiting[first.ID] == first && first.next.After(by) {
			return nil, first.next
		}
		heap.Pop(&b.due)
		if b.waiting[first.ID] == first {
			return first, time.Time{}
		}
	}
	return nil, time.Time{}
}

// settle removes a message that take has returned, because it needs no further attempt.
func (b *backlog) settle(m *message) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.waiting[m.ID] == m {
		delete(b.waiting, m.ID)
	}
	if m.At >= b.complete {
		b.settled[m.EndedTask] = struct{}{}
	}
	b.changed = true
}

// expire removes the messages about tasks that ended before a time, and returns their number.
func (b *backlog) expire(before api.Timestamp) (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, m := range b.waiting {
		if m.At < before {
			delete(b.waiting, id)
			n++
			if m.At >= b.complete {
				b.settled[m.EndedTask] = struct{}{}
			}
		}
	}
	b.changed = b.changed || n > 0
	return n
}

// postpone puts back a message that take has returned. The message is due again at the given time.
func (b *backlog) postpone(m *message, next time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	m.next = next
	heap.Push(&b.due, m)
}

// expedite sets the due time of all messages, except messages that are being sent.
func (b *backlog) expedite(at time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range b.due {
		m.next = at
	}
}

// size returns how many messages wait, and whether there may be further ones that are only in the
// store.
func (b *backlog) size() (waiting int, more bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.waiting), b.unread
}

// oldest returns when the first of the tasks whose messages wait has ended, or now if none waits.
func (b *backlog) oldest(now api.Timestamp) api.Timestamp {
	b.mu.Lock()
	defer b.mu.Unlock()
	first := now
	for _, m := range b.waiting {
		first = min(first, m.At)
	}
	return first
}

// behind reports whether read would read the store, and whether the progress has changed
// since it was last saved.
func (b *backlog) behind() (unread, unsaved bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.unread && len(b.waiting) <= waitingMax/2, b.changed
}

// progress returns the progress to store, with up to most waiting messages. It reports false if
// nothing must be stored, because a new leader can find the latest tasks by itself.
func (b *backlog) progress(most int) (p progress, changed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	changed, b.changed = b.changed, false
	if !changed {
		return p, false
	}
	p = progress{Complete: b.complete, Waiting: map[api.TaskID]api.Timestamp{},
		Settled: map[api.TaskID]api.Timestamp{}}
	all := slices.SortedFunc(maps.Values(b.waiting), func(x, y *message) int { return cmp.Compare(x.At, y.At) })
	if len(all) > most { // the next leader finds the others in the store
		p.Complete = min(p.Complete, all[most].At)
		all = all[:most]
	}
	for _, m := range all {
		p.Waiting[m.ID] = m.At
	}
	for t := range b.settled {
		if len(p.Settled) == savedMax {
			break
		}
		p.Settled[t.ID] = t.At
	}
	return p, true
}

// unsaved makes the next call of progress return everything, because the last result was
// not stored.
func (b *backlog) unsaved() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.changed = true
}

// queue is a heap of messages, by the time when they are due. It implements heap.Interface.
type queue []*message

func (q queue) Len() int           { return len(q) }
func (q queue) Less(i, j int) bool { return q[i].next.Before(q[j].next) }
func (q queue) Swap(i, j int)      { q[i], q[j] = q[j], q[i] }

// Push implements heap.Interface.
func (q *queue) Push(m any) { *q = append(*q, m.(*message)) }

// Pop implements heap.Interface.
func (q *queue) Pop() any {
	old := *q
	last := old[len(old)-1]
	old[len(old)-1] = nil
	*q = old[:len(old)-1]
	return last
}
