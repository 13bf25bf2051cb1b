package ready

import (
	"cmp"
	"container/heap"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
)

// Verdict tells Walk how to continue after a task.
type Verdict uint8

// The verdicts.
const (
	Skip  Verdict = iota
	Take          // the function has removed the task
	Leave         // skip the task and all tasks behind it in its lane
	Stop
)

// Order says how Walk orders tasks, and which it visits.
type Order struct {
	Now, AgingMillis int64 // AgingMillis 0: tasks do not age
	Limit            int   // maximum number of tasks to visit
	Open             bool  // visit also all open tasks
}

// Walk calls fn for tasks in the order in which they should be leased, until fn returns Stop. It
// visits each task of the given rows once. fn may remove or settle the task that it gets, but no
// other.
//
// There may be many lanes with only open tasks. Walk touches such a lane only when it visits one of
// its tasks.
func (q *Queue[T]) Walk(o Order, of Rows[T], fn func(T) Verdict) {
	var walks [api.MaxPriority + 1]levelWalk[T]
	for i := range walks {
		walks[i] = levelWalk[T]{level: &q.levels[i], open: o.Open, oldest: math.MaxInt64}
	}
	for ln, tasks := range of {
		if first := after(tasks, 0); first != nil {
			walks[ln.level.priority].add(ln, part[T]{tasks, first})
		}
	}
	var levels []*levelWalk[T]
	for i := range walks {
		w := &walks[i]
		heap.Init(&w.heads)
		w.findOldest()
		if w.more() {
			levels = append(levels, w)
		}
	}
	for left := o.Limit; len(levels) > 0 && left > 0; left-- {
		at := q.nextLevel(levels, &o)
		if !levels[at].show(fn, &q.turn) {
			break
		}
		if !levels[at].more() {
			levels = slices.Delete(levels, at, at+1)
		}
	}
	for i := range walks {
		for _, ln := range walks[i].opened {
			ln.opened = false
			ln.moved()
		}
	}
}

// nextLevel returns the index of the level whose task a walk visits next. The levels ascend by
// priority, and each has a task to visit.
func (q *Queue[T]) nextLevel(levels []*levelWalk[T], o *Order) (best int) {
	if len(levels) == 1 {
		return 0
	}

	for i, w := range levels {
		if w.heads[0].round() <= levels[best].heads[0].round() {
			best = i
		}
	}

	top := levels[best]
	for i, w := range levels[:best] {
		competes := w.effective(o) >= int64(top.level.priority) && w.heads[0].round() == top.heads[0].round()
		if competes && q.compareLevels(w, levels[best], o) < 0 {
			best = i
		}
	}
	return best
}

// compareLevels orders two levels that compete. The one whose task goes first is the smaller.
func (q *Queue[T]) compareLevels(a, b *levelWalk[T], o *Order) int {
	byKey := cmp.Compare(q.served(a.heads[0].lane.key), q.served(b.heads[0].lane.key))

	// If the same key is next in both, others may wait behind it.
	byLevel := 0
	if a.hasSeveralLanes() || b.hasSeveralLanes() {
		byLevel = cmp.Compare(a.level.served, b.level.served)
	}

	return cmp.Or(byKey, byLevel, cmp.Compare(b.effective(o), a.effective(o)), cmp.Compare(a.age(), b.age()),
		cmp.Compare(a.level.priority, b.level.priority))
}

// served returns the turn in which a key has last given away a task, or 0 if that is forgotten.
func (q *Queue[T]) served(key string) (turn uint64) {
	for i := range q.levels {
		if ln := q.levels[i].lanes[key]; ln != nil {
			turn = max(turn, ln.served)
		}
	}
	return turn
}

// skipsPerRound is how many tasks of a lane a walk skips before it turns to the other lanes. So the
// tasks of one key cannot use up Order.Limit.
const skipsPerRound = 1024

// cursor is the position of a walk in a lane.
type cursor[T any] struct {
	lane    *lane[T]
	next    *Item[T] // the earliest of the parts' first tasks
	part[T]          // the only part of most lanes
	more    []part[T]
	skipped int
}

// round says when the walk goes on with the lane: after all lanes with a lower round.
func (c *cursor[T]) round() int { return c.skipped / skipsPerRound }

// part is the position of a walk in a row. A task may be in several parts of a lane.
type part[T any] struct {
	tasks *row[T]
	first *Item[T] // first task that the walk has not visited; nil: none is left
}

// advance moves past the task that fn got last.
func (c *cursor[T]) advance() {
	shown := c.next
	c.next = c.part.advance(shown, nil)
	for i := range c.more {
		c.next = c.more[i].advance(shown, c.next)
	}
}

// advance moves past the task that fn got last. It returns the part's first remaining task or the
// task other, whichever was submitted earlier.
func (p *part[T]) advance(shown, other *Item[T]) *Item[T] {
	if p.first == shown {
		p.first = after(p.tasks, shown.Seq)
	}
	if p.first == nil || other != nil && other.Seq < p.first.Seq {
		return other
	}
	return p.first
}

type cursors[T any] []cursor[T]

// Len implements heap.Interface, as do the methods below.
func (c cursors[T]) Len() int { return len(c) }

// Less implements heap.Interface.
func (c cursors[T]) Less(i, j int) bool {
	a, b := &c[i], &c[j]
	if a.round() != b.round() {
		return a.round() < b.round()
	}
	return before(a.lane, a.next, b.lane, b.next)
}

// before reports whether lane a goes before lane b. first is the first task of a, and
// second is the first task of b.
func before[T any](a *lane[T], first *Item[T], b *lane[T], second *Item[T]) bool {
	return a.pass < b.pass || a.pass == b.pass && first.Seq < second.Seq
}

// Swap implements heap.Interface.
func (c cursors[T]) Swap(i, j int) { c[i], c[j] = c[j], c[i] }

// Push implements heap.Interface.
func (c *cursors[T]) Push(x any) { *c = append(*c, x.(cursor[T])) }

// Pop implements heap.Interface.
func (c *cursors[T]) Pop() any {
	*c = (*c)[:len(*c)-1]
	return nil // the caller does not need it
}

// levelWalk is the position of a walk in a level.
type levelWalk[T any] struct {
	level  *level[T]
	open   bool
	opened []*lane[T]
	heads  cursors[T] // positions in the lanes that the walk visits, as a heap
	// oldest is the earliest Since of the tasks that are next in heads. Tasks that fn has skipped do
	// not count, because their age must not raise the priority of the tasks behind them.
	oldest int64
}

// add adds a part of a lane to the walk.
func (w *levelWalk[T]) add(ln *lane[T], p part[T]) {
	if !ln.opened {
		w.openLane(ln)
		ln.head = len(w.heads)
		w.heads = append(w.heads, cursor[T]{lane: ln, next: p.first, part: p})
		if w.open && ln.front != nil {
			w.add(ln, part[T]{&ln.open, ln.front})
		}
		return
	}
	c := &w.heads[ln.head]
	c.more = append(c.more, p)
	if p.first.Seq < c.next.Seq {
		c.next = p.first
	}
}

// openLane takes a lane out of its level's heaps. Until the walk ends, the lane has a cursor in
// w.heads instead.
func (w *levelWalk[T]) openLane(ln *lane[T]) {
	ln.opened = true
	w.opened = append(w.opened, ln)
	w.level.turns.remove(ln)
	w.level.ages.remove(ln)
}

// more reports whether there is another task to visit. If so, that task is heads[0].next.
func (w *levelWalk[T]) more() bool {
	for w.open && len(w.level.turns.lanes) > 0 {
		ln := w.level.turns.lanes[0]
		if len(w.heads) > 0 && w.heads[0].round() == 0 && before(w.heads[0].lane, w.heads[0].next, ln, ln.front) {
			break
		}
		w.openLane(ln)
		w.oldest = min(w.oldest, ln.front.Since)
		heap.Push(&w.heads, cursor[T]{lane: ln, next: ln.front, part: part[T]{&ln.open, ln.front}})
	}
	return len(w.heads) > 0
}

// age returns the earliest Since of the tasks that are next in their lanes.
func (w *levelWalk[T]) age() int64 {
	if w.open && len(w.level.ages.lanes) > 0 {
		return min(w.oldest, w.level.ages.lanes[0].front.Since)
	}
	return w.oldest
}

// effective returns the level's effective priority.
func (w *levelWalk[T]) effective(o *Order) int64 {
	if o.AgingMillis <= 0 {
		return int64(w.level.priority)
	}
	return int64(w.level.priority) + max(o.Now-w.age(), 0)/o.AgingMillis
}

// hasSeveralLanes reports whether the walk has tasks of more than one lane left to visit.
func (w *levelWalk[T]) hasSeveralLanes() bool {
	return len(w.heads) > 1 || w.open && len(w.level.turns.lanes) > 0
}

// show calls fn for the next task of the level, and reports whether the walk continues. It counts a
// task that fn takes in turn.
func (w *levelWalk[T]) show(fn func(T) Verdict, turn *uint64) bool {
	l, head := w.level, &w.heads[0]
	it := head.next
	since := it.Since
	ln, pass := head.lane, head.lane.pass
	done := false
	switch fn(it.task) {
	case Take:
		*turn++
		ln.served, l.served = *turn, *turn
		l.pass = max(l.pass, pass)
		ln.pass = pass + turnLength(float64(it.weight))
		if ln.group != nil {
			ln.pass = ln.group.draw(ln.pass, float64(it.weight))
		}
	case Skip:
		head.skipped++
	case Leave:
		done = true
	case Stop:
		return false
	}
	if !done {
		head.advance()
	}
	if done || head.next == nil {
		heap.Pop(&w.heads)
	} else {
		w.oldest = min(w.oldest, head.next.Since)
		heap.Fix(&w.heads, 0)
	}
	if since == w.oldest {
		w.findOldest()
	}
	return true
}

// findOldest updates w.oldest, which can only rise. So findOldest can stop as soon as it finds a
// head with the previous value.
func (w *levelWalk[T]) findOldest() {
	was := w.oldest
	w.oldest = math.MaxInt64
	for i := range w.heads {
		if w.oldest = min(w.oldest, w.heads[i].next.Since); w.oldest == was {
			return
		}
	}
}

// laneHeap is a heap of lanes. Each lane stores its index in the heap.
type laneHeap[T any] struct {
	lanes  []*lane[T]
	which  int // index into lane.at
	before func(a, b *lane[T]) bool
}

// set adds a lane with open tasks or moves it, and removes a lane without open tasks.
func (h *laneHeap[T]) set(ln *lane[T]) {
	switch {
	case ln.front == nil:
		h.remove(ln)
	case ln.at[h.which] < 0:
		heap.Push(h, ln)
	default:
		heap.Fix(h, ln.at[h.which])
	}
}

func (h *laneHeap[T]) remove(ln *lane[T]) {
	if ln.at[h.which] >= 0 {
		heap.Remove(h, ln.at[h.which])
	}
}

// Len implements heap.Interface, as do the methods below.
func (h *laneHeap[T]) Len() int { return len(h.lanes) }

// Less implements heap.Interface.
func (h *laneHeap[T]) Less(i, j int) bool { return h.before(h.lanes[i], h.lanes[j]) }

// Swap implements heap.Interface.
func (h *laneHeap[T]) Swap(i, j int) {
	h.lanes[i], h.lanes[j] = h.lanes[j], h.lanes[i]
	h.lanes[i].at[h.which], h.lanes[j].at[h.which] = i, j
}

// Push implements heap.Interface.
func (h *laneHeap[T]) Push(x any) {
	ln := x.(*lane[T])
	ln.at[h.which] = len(h.lanes)
	h.lanes = append(h.lanes, ln)
}

// Pop implements heap.Interface.
func (h *laneHeap[T]) Pop() any {
	last := len(h.lanes) - 1
	h.lanes[last].at[h.which] = -1
	h.lanes[last] = nil
	h.lanes = h.lanes[:last]
	return nil // the caller does not need it
}
