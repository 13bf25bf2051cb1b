package scheduler

import (
	"errors"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
	"github.com/vectord/vectord/storage"
)

// This file selects and counts tasks by the counters and indexes, without reading the tasks.

// search is a selection of tasks, with the plans for finding them.
type search struct {
	*api.TaskScroll
	s      *state
	now    int64
	queues []*queue // the selected ones, including stand-ins
	plans  map[*queue]taskindex.Plan
}

// search begins a search. The state's lock must be held for it, and for the methods of the
// result.
func (s *state) search(c *api.TaskScroll, now int64) (*search, error) {
	f := &search{TaskScroll: c, s: s, now: now, plans: map[*queue]taskindex.Plan{}}
	if c.Queue != "" {
		if f.queues = []*queue{s.queues[c.Queue]}; f.queues[0] == nil {
			return nil, errNoQueue(c.Queue)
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

func (s *search) plan(q *queue) taskindex.Plan {
	p, ok := s.plans[q]
	if !ok {
		p = taskindex.NewPlan(s.TaskScroll, q.config.IndexFields, !q.indexing() && q.indexedAt <= s.s.commits)
		s.plans[q] = p
	}
	return p
}

// admits reports whether a task in memory may be selected. It does not test the filter.
func (s *search) admits(t *task) bool {
	return t.selectedBy(s.TaskScroll) && (s.Filter.Empty() || s.plan(t.queue).Admits(t.terms))
}

// collectUnfinished offers at least the selected tasks that have not ended.
func (s *search) collectUnfinished(r *taskindex.Round) {
	tenant, _ := taskindex.TenantOf(s.Filter)
	ofAnyAgent := taskindex.Labels{Type: s.Type, Tenant: tenant, Tags: s.Tags}
	wanted := ofAnyAgent
	wanted.Agent = s.Agent

	// The lists of a queue do not know which agent runs a task.
	holder := s.s.agents[s.Agent]
	if holder != nil && s.SelectsStatus(api.TaskRunning) {
		for _, t := range holder.held {
			r.Offer(t.id)
		}
	}

	for _, q := range s.queues {
		for status := api.TaskScheduled; !status.Terminal(); status++ {
			switch {
			case q.counts[status] == 0 || !s.SelectsStatus(status):
			case status != api.TaskRunning:
				q.listed.Collect(r, status, wanted, s.plan(q))
			case holder == nil:
				q.listed.Collect(r, status, ofAnyAgent, s.plan(q))
			}
		}
	}
}

// collectEnded offers the selected tasks that have ended and may be missing in the rows.
func (s *search) collectEnded(r *taskindex.Round) {
	if s.Status != nil && !slices.ContainsFunc(s.Status, api.TaskStatus.Terminal) {
		return
	}

	for _, tasks := range s.endedInMemory(true) {
		for _, t := range tasks {
			if s.admits(t) {
				r.Offer(t.id)
			}
		}
	}
}

// endedInMemory returns the maps that may have ended tasks of the selected queues. Unless durable
// is true, it leaves out the tasks that wait for their commit.
func (s *search) endedInMemory(durable bool) (inMemory []map[api.TaskID]*task) {
	if s.Queue == "" || !s.queues[0].durable() {
		inMemory = append(inMemory, s.s.volatile.done)
	}
	if durable {
		inMemory = append(inMemory, s.s.ending)
	}
	return inMemory
}

// stored is a list of ended tasks that a search reads.
type stored struct {
	taskindex.Part
	queue *queue
	learn func(rows int) // see taskindex.Counts.Follow
}

// lists returns lists that together contain all selected tasks that are durable and have ended.
func (s *search) lists() (lists []stored) {
	for _, q := range s.queues {
		for status := api.TaskCompleted; status <= api.TaskCancelled; status++ {
			if !q.durable() || q.counts[status] == 0 || !s.SelectsStatus(status) {
				continue
			}
			for _, l := range s.plan(q).Lists(taskindex.List{Queue: q.id, Status: status}) {
				part := taskindex.Part{List: l, Plan: s.plan(q), ExpiredBy: q.expiredBy(s.now), Counted: l.Term == taskindex.Term{}}
				lists = append(lists, stored{Part: part, queue: q})
				if l.Term != (taskindex.Term{}) {
					continue
				}

				part.Kept = true
				if s.s.mayKeep(q) {
					part.ExpiredBy = 0
				}
				lists = append(lists, stored{Part: part, queue: q})
			}
		}
	}
	return lists
}

// tally is a count in progress.
type tally struct {
	byQueue map[*queue]*counts
	lists   []stored
	rows    *storage.Snapshot
	skip    map[api.TaskID]bool // tasks for which memory is ahead of the rows
}

// count counts the selected tasks from counters and indexes, or returns taskindex.ErrInexact.
func (s *Scheduler) count(c *api.TaskScroll) (_ map[*queue]*counts, err error) {
	now := s.now()
	n, err := s.state.countInMemory(c, now)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, n.rows.Close()) }()
	for _, l := range n.lists {
		change, rows, err := l.Count(n.rows.Reader, n.skip, func(e taskindex.Entry) (bool, error) { return s.state.gone(&l, e, now) })
		if err != nil {
			return nil, err
		}
		n.byQueue[l.queue][l.Status] += change
		if l.learn != nil {
			s.state.Lock()
			l.learn(rows)
			s.state.Unlock()
		}
	}
	return n.byQueue, nil
}

// countInMemory begins a count. It takes the state's lock.
func (s *state) countInMemory(c *api.TaskScroll, now int64) (*tally, error) {
	s.Lock()
	defer s.Unlock()
	f, err := s.search(c, now)
	if err != nil {
		return nil, err
	}
	n := &tally{byQueue: map[*queue]*counts{}, lists: f.lists(), skip: maps.Clone(s.unlisted)}
	byTerm := c.Type != "" || !c.Filter.Empty()
	for _, q := range f.queues {
		known, exact := q.counts, true
		if byTerm {
			known, exact = q.listed.Count(f.plan(q), c.SelectsStatus)
		}
		n.byQueue[q] = &known
		if !exact || !f.plan(q).Exact && q.counts != (counts{}) {
			return nil, taskindex.ErrInexact
		}
		if !q.durable() {
			clear(n.byQueue[q][api.TaskCompleted:])
		}
	}
	for _, tasks := range f.endedInMemory(byTerm) {
		for _, t := range tasks {
			if !f.admits(t) || s.tasks[t.id] != nil { // redriven
				continue
			}
			if expired, err := s.expired(t, f.now); err != nil {
				return nil, err
			} else if expired {
				continue
			}
			if p := f.plan(t.queue); !p.Exact || slices.Contains(t.terms, p.Many) {
				return nil, taskindex.ErrInexact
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
