// Package ready keeps the queued tasks of a queue in the order in which agents should get them.
package ready

import (
	"cmp"
	"iter"
	"maps"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/sorted"
)

// Queue holds the queued tasks of a queue that are not reserved for an agent yet. An open task may
// go to every agent of the queue, a constrained task only to certain agents.
//
// A level holds the tasks of one priority. Its effective priority is that priority plus one for
// every aging interval that the level has waited. A level has waited as long as the oldest of the
// tasks that are next in its lanes (see below). Tasks that were offered to agents and skipped do
// not count.
//
// The highest level competes with those whose effective priority has reached its priority. Among
// them, the fairness keys take turns, so that an old backlog of one key does not hold up the
// others. The levels of a single key go by their effective priorities.
//
// Within a level, the fairness keys share the leases by their weights (start-time fair queueing:
// Goyal, Vin and Cheng, 1996). Each key has a lane with a number called its pass. The lane with the
// lowest pass goes next, and each task that it gives away raises its pass by 1/weight. An empty
// lane does not save up turns: when it gets a task, its pass is raised to the pass of the lane that
// was served last. Within a lane, tasks go in the order in which they were submitted.
//
// The lanes of a group get as many turns together as one other lane. They draw their passes from a
// counter of the group, one for each turn.
//
// Walk offers tasks in this order. It can leave out tasks, which then do not influence
// the order. An agent is offered all open tasks, but only those constrained tasks that it may get.
// Buckets (bucket.go) hold the constrained tasks.
//
// A Queue is not safe for concurrent use.
type Queue[T any] struct {
	levels  [api.MaxPriority + 1]level[T]
	count   int
	buckets buckets[T]
	looks   sorted.List[*Item[T]] // tasks that more agents may get as time passes, by lookAt
	held    map[*lane[T]]struct{} // see Hold
	turn    uint64                // number of tasks that walks have given away
}

// Item is the place of a task in a Queue. A task embeds it, so it should stay small.
type Item[T any] struct {
	Seq   uint64 // tasks are sorted by it: the order of submission
	Since int64  // since when the task has waited for an agent, in milliseconds

	task        T
	lane        *lane[T] // nil: the task is not in a Queue
	constrained bool
	weight      float32
	lookAt      int64     // its key in Queue.looks; 0: it is not there
	buckets     *[]Bucket // nil: none; items share the list if it has one bucket
}

// Class says which tasks compete with each other.
type Class struct {
	Priority    int
	Key         string  // fairness key
	Group       string  // the same for all tasks with this Key; empty: none
	Weight      float64 // how many turns Key gets, compared with others; 0: 1
	Constrained bool    // whether only certain agents may get the task
}

type level[T any] struct {
	priority int
	lanes    map[string]*lane[T] // by fairness key
	groups   map[string]*group
	forgetAt int     // number of lanes at which forgetIdle is due again
	pass     float64 // pass of the lane that was served last
	served   uint64  // Queue.turn of its last task that was given away
	// Two heaps of the lanes with open tasks. A running walk takes the lanes that it visits out of
	// both until it ends. The heap turns is ordered by whose turn is next, and the heap ages by how
	// long the first open task has waited.
	turns, ages laneHeap[T]
}

// lane holds the tasks of one fairness key and priority.
type lane[T any] struct {
	key    string
	level  *level[T]
	group  *group // nil: it has none, or no tasks
	pass   float64
	served uint64   // Queue.turn of its last task that was given away
	open   row[T]   // tasks that every agent of the queue may get
	front  *Item[T] // the first open task, nil if there is none
	rest   row[T]   // constrained tasks, which are also in buckets

	at     [2]int // index in the level's turns and ages; -1: in neither
	opened bool   // a running walk has taken it out of the heaps
	head   int    // index in levelWalk.heads while Walk collects the heads
}

// group has the lanes of a level that share their turns.
type group struct {
	lanes int     // that have tasks
	next  float64 // the pass that the next lane draws
}

// draw returns the pass for a turn, which is at least the given one.
func (g *group) draw(least, weight float64) (pass float64) {
	pass = max(g.next, least)
	g.next = pass + turnLength(weight)
	return pass
}

// turnLength returns how much a task with a weight raises a pass.
func turnLength(weight float64) float64 { return 1 / cmp.Or(weight, 1) }

// row holds tasks by Seq.
type row[T any] = sorted.List[*Item[T]]

// idleLanesMax is how many lanes a level has before it forgets empty ones. Until then a key keeps
// its pass, so that a pause does not give it an advantage.
const idleLanesMax = 1_024

// New returns an empty Queue.
func New[T any]() *Queue[T] {
	q := &Queue[T]{held: map[*lane[T]]struct{}{}}
	q.buckets.init()
	for i := range q.levels {
		l := &q.levels[i]
		l.priority, l.groups = i, map[string]*group{}
		l.turns.before = func(a, b *lane[T]) bool { return before(a, a.front, b, b.front) }
		l.ages.before = func(a, b *lane[T]) bool { return a.front.Since < b.front.Since }
		l.ages.which = 1
	}
	return q
}

// Len returns the number of tasks.
func (q *Queue[T]) Len() int { return q.count }

// Queued reports whether the task is in a Queue.
func (it *Item[T]) Queued() bool { return it.lane != nil }

// Key sorts tasks in the order of submission.
func (it *Item[T]) Key() sorted.Key { return sorted.Key{Seq: it.Seq} }

// Push adds a task. it is the Item that the task embeds. A task that was removed
// earlier gets its old position again. Agents are offered a constrained task only after a call of
// Settle.
func (q *Queue[T]) Push(task T, it *Item[T], c Class) {
	l := &q.levels[c.Priority]
	ln := l.lanes[c.Key]
	if ln == nil {
		if l.lanes == nil {
			l.lanes = map[string]*lane[T]{}
		}
		if len(l.lanes) >= max(idleLanesMax, l.forgetAt) {
			l.forgetIdle()
		}
		ln = &lane[T]{key: c.Key, level: l, at: [2]int{-1, -1}}
		l.lanes[c.Key] = ln
	}
	if ln.empty() {
		ln.pass = max(ln.pass, l.pass)
		ln.join(c)
	}
	it.task, it.lane, it.constrained, it.weight = task, ln, c.Constrained, float32(c.Weight)
	q.count++
	ln.rowOf(it).Set(it.Key(), it)
	if !it.constrained && (ln.front == nil || it.Seq < ln.front.Seq) {
		ln.front = it
		ln.moved()
	}
}

// join adds a lane that gets its first task to its group, if it has one.
func (ln *lane[T]) join(c Class) {
	if c.Group == "" {
		return
	}

	l := ln.level
	g := l.groups[c.Group]
	if g == nil {
		g = &group{}
		l.groups[c.Group] = g
	}
	if g.lanes == 0 { // turns that it has drawn for removed tasks do not count
		g.next = min(g.next, l.pass+turnLength(c.Weight))
	}

	g.lanes++
	ln.group, ln.pass = g, g.draw(l.pass, c.Weight)
}

// leave removes a lane that has lost its last task from its group, if it has one.
func (ln *lane[T]) leave() {
	if ln.group != nil {
		ln.group.lanes--
		ln.group = nil
	}
}

// moved must be called when the lane's front or pass has changed.
func (ln *lane[T]) moved() {
	if !ln.opened {
		ln.level.turns.set(ln)
		ln.level.ages.set(ln)
	}
}

func (ln *lane[T]) rowOf(it *Item[T]) *row[T] {
	if it.constrained {
		return &ln.rest
	}
	return &ln.open
}

func (ln *lane[T]) empty() bool { return ln.open.Len() == 0 && ln.rest.Len() == 0 }

// Settle puts a constrained task in the buckets of the agents that may get it now.
// tags has the tags that an agent must have. lookAt is the time from which other
// agents may get the task just because time has passed; 0: never.
func (q *Queue[T]) Settle(it *Item[T], on []Bucket, tags []string, lookAt int64) {
	q.buckets.place(it, on, tags)
	q.lookAt(it, lookAt)
}

func (q *Queue[T]) lookAt(it *Item[T], at int64) {
	q.looks.Move(it, it.Seq, it.lookAt, at)
	it.lookAt = at
}

// NextLook returns the task with the earliest lookAt of Settle, and that time. The time is 0 if
// there is no such task.
func (q *Queue[T]) NextLook() (task T, at int64) {
	if it, _ := q.looks.First(); it != nil {
		return it.task, it.lookAt
	}
	return task, 0
}

// Hold notes that the limit of a task's fairness key holds back the task and those behind it. The
// method Fresh returns these tasks again each time, because the Queue does not know when the limit
// allows them.
func (q *Queue[T]) Hold(it *Item[T]) { q.held[it.lane] = struct{}{} }

// Release undoes Hold.
func (q *Queue[T]) Release(it *Item[T]) { delete(q.held, it.lane) }

// Held reports whether Hold was called for the task or for another one with its fairness key and
// priority.
func (q *Queue[T]) Held(it *Item[T]) bool {
	_, held := q.held[it.lane]
	return held
}

// forgetIdle drops the empty lanes whose pass does not matter any more: a new lane of the same key
// would start with the same pass. It also drops the groups without tasks.
func (l *level[T]) forgetIdle() {
	for key, ln := range l.lanes {
		if ln.empty() && ln.pass <= l.pass {
			delete(l.lanes, key)
		}
	}
	maps.DeleteFunc(l.groups, func(_ string, g *group) bool { return g.lanes == 0 })
	l.forgetAt = 2 * len(l.lanes)
}

// Remove removes a task, if it is in the Queue.
func (q *Queue[T]) Remove(it *Item[T]) {
	ln := it.lane
	if ln == nil {
		return
	}
	q.buckets.remove(it)
	q.lookAt(it, 0)
	ln.rowOf(it).Delete(it.Key())
	it.lane = nil
	q.count--
	if ln.front == it {
		ln.front, _ = ln.open.First()
		ln.moved()
	}
	if !ln.empty() {
		return
	}
	delete(q.held, ln)
	ln.leave()
	if len(ln.level.lanes) > idleLanesMax && ln.pass <= ln.level.pass {
		delete(ln.level.lanes, ln.key)
	}
}

// Oldest compares the first tasks of all lanes. It returns the time since which the oldest of them
// has waited, or false if there is no task.
func (q *Queue[T]) Oldest() (since int64, ok bool) {
	for i := range q.levels {
		for _, ln := range q.levels[i].lanes {
			first := ln.front
			if it := after(&ln.rest, 0); first == nil || it != nil && it.Seq < first.Seq {
				first = it
			}
			if first != nil && (!ok || first.Since < since) {
				since, ok = first.Since, true
			}
		}
	}
	return since, ok
}

// after looks in a row for tasks with a Seq above the given one. It returns the first of
// them, or nil if there is none.
func after[T any](r *row[T], seq uint64) *Item[T] { return r.From(sorted.Key{Seq: seq + 1}) }

// Rows are some of the tasks of a Queue, for Walk. They are valid until the Queue changes.
type Rows[T any] iter.Seq2[*lane[T], *row[T]]

// All returns all tasks.
func (q *Queue[T]) All() Rows[T] {
	return func(yield func(*lane[T], *row[T]) bool) {
		for i := range q.levels {
			for _, ln := range q.levels[i].lanes {
				if !yield(ln, &ln.open) || !yield(ln, &ln.rest) {
					return
				}
			}
		}
	}
}

// Suiting returns the constrained tasks that an agent may get, and some others that it may not get,
// or not yet. So the caller must check each task.
func (q *Queue[T]) Suiting(a Agent) Rows[T] {
	return func(yield func(*lane[T], *row[T]) bool) {
		for b := range q.buckets.suiting(&a) {
			for ln, tasks := range b.rows {
				if !yield(ln, tasks) {
					return
				}
			}
		}
	}
}

// Fresh returns the given tasks that are in the Queue, and all tasks of lanes for which Hold was
// called.
func (q *Queue[T]) Fresh(tasks iter.Seq[*Item[T]]) Rows[T] {
	b := bucket[T]{rows: map[*lane[T]]*row[T]{}}
	for it := range tasks {
		if it.lane != nil {
			b.put(it)
		}
	}
	return func(yield func(*lane[T], *row[T]) bool) {
		for ln := range q.held {
			if !yield(ln, &ln.open) || !yield(ln, &ln.rest) {
				return
			}
		}
		for ln, tasks := range b.rows {
			if !yield(ln, tasks) {
				return
			}
		}
	}
}
