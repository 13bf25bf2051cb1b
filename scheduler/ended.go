package scheduler

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/scheduler/listing"
	"github.com/vectord/vectord/scheduler/refuse"
	"github.com/vectord/vectord/storage"
)

// This file is about ended tasks: how they are indexed, when they expire, and how they are counted.
// Readers hide a task as soon as it has expired. The sweep deletes it some seconds later.

// children counts the unfinished tasks that depend on a task. Only the durable ones are the same on
// every replica.
type children struct{ durable, all int32 }

// refer is called for a task that begins to wait and still has its payload. It keeps the states and
// the tasks that the task needs from expiring.
func (s *Scheduler) refer(t *task) {
	t.terms, t.stale = listing.FieldTerms(t.queue.config.IndexFields, &t.new), false
	t.count(1) // only a loaded task already has a status
	s.states.Refer(t.new.StateRefs, t.queue.durable())
	s.need(t, 1)
}

// release is the reverse of refer, for a task that has ended.
func (s *Scheduler) release(t *task) {
	s.states.Release(t.new.StateRefs, t.queue.durable())
	s.need(t, -1)
}

func (s *Scheduler) need(t *task, change int32) {
	for _, parent := range t.new.DependsOn {
		n := s.needed[parent]
		if n.all += change; t.queue.durable() {
			n.durable += change
		}
		if s.needed[parent] = n; n.all == 0 {
			delete(s.needed, parent)
		}
	}
}

// expiredBy returns the time up to which a task must have ended to have expired now.
func (q *queue) expiredBy(now int64) int64 { return now - int64(q.config.ResultTTLSeconds)*1000 }

// expired reports whether a task is no longer kept, although it may not be deleted yet.
func (s *Scheduler) expired(t *task, now int64) bool {
	return t.Status.Terminal() && t.Updated <= t.queue.expiredBy(now) && s.needed[t.id].all == 0
}

// deletedKeptSeconds is how long the tasks of a deleted queue are kept after their end. Clients
// that wait for a task need some time to learn why it has failed.
const deletedKeptSeconds = 60

// keeper returns the queue with a number, or its stand-in if the queue was deleted. The caller is
// about to count a task in it, or knows that it has tasks.
func (s *Scheduler) keeper(number uint32) *queue {
	q := cmp.Or(s.queueByID[number], s.deleted[number])
	if q == nil {
		q = &queue{id: number, config: vectord.DefaultQueueConfig(), unindexed: format.QueueKey(number)}
		q.config.ResultTTLSeconds = deletedKeptSeconds
		s.deleted[number] = q
	}
	return q
}

// list adds a durable task that has ended to the indexes. If one command ends very many tasks,
// their terms might not fit into a batch, so the sweep indexes the queue again.
func (x *tx) list(t *task) (err error) {
	q, l := t.queue, listing.List{Queue: t.queue.id, Status: t.Status}
	if err := x.renewTerms(t); err != nil {
		return err
	}
	if len(q.config.IndexFields) > 0 {
		x.free -= t.size // on some replicas, renewTerms has read the body
	}
	if x.s.rules >= termRules {
		terms := listing.WithType(t.terms, t.new.Type)
		if x.terms += len(terms); x.terms > listing.CommandTermsMax && len(terms) > 0 {
			if terms = nil; !slices.Equal(q.unindexed, format.QueueKey(q.id)) {
				q.unindexed = format.QueueKey(q.id)
				err = x.saveQueue(q)
			}
		}
		l.Put(x.batch, listing.Entry{ID: t.id, Ended: t.Updated}, terms)
	} else if x.s.rules >= indexRules {
		l.Put(x.batch, listing.Entry{ID: t.id}, nil)
	}
	return err
}

// unlist is the reverse of list.
func (x *tx) unlist(q *queue, id vectord.TaskID, status vectord.TaskStatus, n *vectord.NewTask) {
	terms := listing.FieldTerms(q.config.IndexFields, n)
	listing.List{Queue: q.id, Status: status}.Delete(x.batch, id, listing.WithType(terms, n.Type))
	q.byTerm.Add(-1, status, n.Type, terms)
	x.s.unlisted[id] = true
}

// reindex is called when the index_fields of a queue have changed. If the queue has many tasks, the
// sweep proposes further commands for them.
func (x *tx) reindex(q *queue) error {
	q.stale = nil
	q.byTerm.ForgetEnded()
	for _, tasks := range [...]map[vectord.TaskID]*task{x.s.tasks, x.s.ending, x.s.volatile.done} {
		for _, t := range tasks {
			if t.queue == q {
				t.stale, q.stale = true, append(q.stale, t)
			}
		}
	}
	if q.durable() {
		q.unindexed = listing.ForgetTerms(x.batch, q.id)
	}
	_, _, err := x.indexSome(format.Index{Queue: q.name})
	return err
}

// indexSome continues to index a queue, and returns whether there is more to do. Replicas may
// differ in their stale tasks. They still write the same rows, because list renews the terms.
func (x *tx) indexSome(c format.Index) (value any, refusal, err error) {
	q := x.s.queues[c.Queue]
	if q == nil || !q.indexing() {
		return false, nil, nil
	}
	for i, read := 0, 0; i < listing.IndexBatch && read < x.s.bounds.command && len(q.stale) > 0 && err == nil; i++ {
		read += q.stale[0].size
		err = x.renewTerms(q.stale[0])
		q.stale[0], q.stale = nil, q.stale[1:]
	}
	if q.unindexed != nil && err == nil {
		q.unindexed, err = listing.IndexSome(x.batch, q.unindexed, q.config.IndexFields, x.exhausted)
		q.indexedAt, err = x.s.commits+1, cmp.Or(err, x.saveQueue(q))
	}
	return q.indexing(), nil, err
}

func (q *queue) indexing() bool { return q.unindexed != nil || len(q.stale) > 0 }

// renewTerms computes the terms of a task again if they are stale.
func (x *tx) renewTerms(t *task) (err error) {
	if t.stale {
		n := t.new
		if len(t.queue.config.IndexFields) > 0 {
			n, err = x.body(t)
		}
		t.setTerms(&n)
	}
	return err
}

// setTerms computes the terms of a task from its whole body.
func (t *task) setTerms(n *vectord.NewTask) {
	t.count(-1)
	t.terms, t.stale = listing.FieldTerms(t.queue.config.IndexFields, n), false
	t.count(1)
}

// count adds n to the counters for a task's status and terms.
func (t *task) count(n int) { t.queue.byTerm.Add(n, t.Status, t.new.Type, t.terms) }

// search is a selection of tasks, with the plans for finding them.
type search struct {
	*vectord.TaskScroll
	s      *Scheduler
	now    int64
	queues []*queue // the selected ones, including stand-ins
	plans  map[*queue]listing.Plan
}

// search begins a search. The scheduler's mu must be held for it, and for the methods of the
// result.
func (s *Scheduler) search(c *vectord.TaskScroll) (*search, error) {
	f := &search{TaskScroll: c, s: s, now: s.now(), plans: map[*queue]listing.Plan{}}
	if c.Queue != "" {
		if f.queues = []*queue{s.queues[c.Queue]}; f.queues[0] == nil {
			return nil, refuse.NoQueue(c.Queue)
		}
		return f, nil
	}
	for _, queues := range [...]map[uint32]*queue{s.queueByID, s.deleted} {
		for _, q := range queues {
			f.queues = append(f.queues, q)
		}
	}
	return f, nil
}

func (f *search) plan(q *queue) listing.Plan {
	p, ok := f.plans[q]
	if !ok {
		p = listing.NewPlan(f.TaskScroll, q.config.IndexFields, f.s.rules >= termRules && !q.indexing() && q.indexedAt <= f.s.commits)
		f.plans[q] = p
	}
	return p
}

// admits reports whether a task in memory may be selected. It does not test the filter.
func (f *search) admits(t *task) bool {
	return t.selectedBy(f.TaskScroll) && (f.Filter.Empty() || f.plan(t.queue).Admits(t.terms))
}

// stored is a list of ended tasks that a search reads.
type stored struct {
	listing.Part
	queue *queue
	learn func(rows int) // see listing.Counts.Follow
}

// lists returns lists that together contain all selected tasks that are durable and have ended.
func (f *search) lists() (lists []stored) {
	for _, q := range f.queues {
		for status := vectord.TaskCompleted; status <= vectord.TaskCancelled; status++ {
			if !q.durable() || q.counts[status] == 0 || !f.SelectsStatus(status) {
				continue
			}
			for _, l := range f.plan(q).Lists(listing.List{Queue: q.id, Status: status, Headers: f.s.rules < indexRules}) {
				part := listing.Part{List: l, Plan: f.plan(q), ExpiredBy: q.expiredBy(f.now), Counted: l.Term == listing.Term{}}
				lists = append(lists, stored{Part: part, queue: q})
			}
		}
	}
	return lists
}

// gone reports whether a task of a list has expired. It takes the scheduler's mu.
func (s *Scheduler) gone(l *stored, e listing.Entry) bool {
	if e.Ended > l.ExpiredBy {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.needed[e.ID].all == 0
}

// tally is a count in progress.
type tally struct {
	byQueue map[*queue]*counts
	lists   []stored
	rows    *storage.Snapshot
	skip    map[vectord.TaskID]bool // tasks for which memory is ahead of the rows
}

// count counts the selected tasks from counters and indexes, or returns listing.ErrInexact.
func (s *Scheduler) count(c *vectord.TaskScroll) (_ map[*queue]*counts, err error) {
	n, err := s.countInMemory(c)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, n.rows.Close()) }()
	for _, l := range n.lists {
		change, rows, err := l.Count(n.rows.Reader, n.skip, func(e listing.Entry) bool { return s.gone(&l, e) })
		if err != nil {
			return nil, err
		}
		if n.byQueue[l.queue][l.Status] += change; l.learn != nil {
			s.mu.Lock()
			l.learn(rows)
			s.mu.Unlock()
		}
	}
	return n.byQueue, nil
}

func (s *Scheduler) countInMemory(c *vectord.TaskScroll) (*tally, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, err := s.search(c)
	if err != nil {
		return nil, err
	}
	n := &tally{byQueue: map[*queue]*counts{}, lists: f.lists(), skip: maps.Clone(s.unlisted)}
	byTerm := c.Type != "" || !c.Filter.Empty()
	for _, q := range f.queues {
		known, exact := q.counts, true
		if byTerm {
			known, exact = q.byTerm.Unfinished(f.plan(q), c.SelectsStatus)
		}
		if n.byQueue[q] = &known; !exact || !f.plan(q).Exact && q.counts != (counts{}) {
			return nil, listing.ErrInexact
		}
		if !q.durable() {
			clear(n.byQueue[q][vectord.TaskCompleted:])
		}
	}
	var inMemory []map[vectord.TaskID]*task
	if c.Queue == "" || !f.queues[0].durable() {
		inMemory = append(inMemory, s.volatile.done)
	}
	if byTerm {
		inMemory = append(inMemory, s.ending)
	}
	for _, tasks := range inMemory {
		for _, t := range tasks {
			if !f.admits(t) || s.expired(t, f.now) || s.tasks[t.id] != nil { // redriven
				continue
			}
			if p := f.plan(t.queue); !p.Exact || slices.Contains(t.terms, p.Many) {
				return nil, listing.ErrInexact
			}
			if n.byQueue[t.queue] == nil { // the queue was deleted
				n.byQueue[t.queue] = new(counts)
			}
			n.byQueue[t.queue][t.Status]++
		}
	}
	for i := range n.lists {
		if l := &n.lists[i]; byTerm && l.Term == l.Plan.Term {
			var tasks int
			if tasks, l.Counted = l.queue.byTerm.Ended(l.List); l.Counted {
				n.byQueue[l.queue][l.Status] = tasks
			} else if len(s.ended)+len(s.unlisted) == 0 { // the snapshot has all changes of the lists
				l.learn = l.queue.byTerm.Follow(l.List)
			}
		}
	}
	for id := range s.ending {
		n.skip[id] = true
	}
	n.rows = s.store.NewSnapshot()
	return n, nil
}
