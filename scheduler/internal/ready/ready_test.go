package ready

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/vectord/vectord/api"
)

// task is a task that tells whether an agent accepts it.
type task struct {
	Item[*task]
	class Class
	on    []Bucket
	suits bool
}

// model compares a Queue with a plain list of its tasks.
type model struct {
	queue *Queue[*task]
	tasks []*task
	now   int64
	seq   uint64

	// These say when each key and each level has last given away a task.
	turn       int
	keyTurns   map[string]int
	levelTurns [api.MaxPriority + 1]int
}

var agent = Agent{ID: "a", Queues: []string{"q"}, Tags: []string{"t"}, Serves: true}

func (m *model) push(t *rapid.T) {
	m.seq++
	c := &task{suits: rapid.Bool().Draw(t, "suits"), class: Class{
		Priority:    rapid.IntRange(3, 5).Draw(t, "priority"),
		Key:         rapid.SampledFrom([]string{"", "k", "l"}).Draw(t, "key"),
		Weight:      rapid.SampledFrom([]float64{0, 2}).Draw(t, "weight"),
		Constrained: rapid.Bool().Draw(t, "constrained")}}
	c.Seq, c.Since = m.seq, m.now
	m.add(t, c)
}

func (m *model) add(t *rapid.T, c *task) {
	m.tasks = append(m.tasks, c)
	m.queue.Push(c, &c.Item, c.class)
	m.settle(t, c)
}

func (m *model) settle(t *rapid.T, c *task) {
	if !c.class.Constrained {
		return
	}
	c.on = rapid.SampledFrom([][]Bucket{nil, {{ByAgent, "a"}}, {{ByAgent, "a"}, {ByAgent, "b"}}, {{ByAgent, "b"}}, {{ByQueue, "q"}},
		{{ByQueue, "other"}}, {ForTags(ByTags, []string{"t"})}, {ForTags(Uncompared, []string{"t"})}}).Draw(t, "buckets")
	m.queue.Settle(&c.Item, c.on, []string{"t"}, rapid.SampledFrom([]int64{0, 5, 9}).Draw(t, "look at"))
}

func (m *model) remove(c *task) {
	m.tasks = slices.DeleteFunc(m.tasks, func(o *task) bool { return o == c })
	m.queue.Remove(&c.Item)
}

func (m *model) any(t *rapid.T) *task {
	if len(m.tasks) == 0 {
		t.Skip("there is no task")
	}
	return rapid.SampledFrom(m.tasks).Draw(t, "task")
}

// shown returns the tasks that the agent is offered.
func (m *model) shown() []*task {
	return slices.DeleteFunc(slices.Clone(m.tasks), func(c *task) bool {
		return c.class.Constrained && (len(c.on) == 0 || c.on[0] == Bucket{ByAgent, "b"} || c.on[0] == Bucket{ByQueue, "other"})
	})
}

// order returns the tasks that an agent should get. It follows the description of the order
// directly, without an index, and looks at all tasks for each choice.
func (m *model) order(view []*task, aging int64, n int) (got []*task) {
	passes := map[*lane[*task]]float64{}
	for _, c := range view {
		passes[c.lane] = c.lane.pass
	}
	for len(got) < n && len(view) > 0 {
		first := map[*lane[*task]]*task{}
		for _, c := range view {
			if f := first[c.lane]; f == nil || c.Seq < f.Seq {
				first[c.lane] = c
			}
		}

		var levels []offer
		for p := range api.MaxPriority + 1 {
			if o := m.offerOf(p, first, passes, aging); o.lanes > 0 {
				levels = append(levels, o)
			}
		}
		next := m.winner(levels)

		view = slices.DeleteFunc(view, func(c *task) bool { return c == next })
		if next.suits {
			got = append(got, next)
			passes[next.lane] += 1 / cmp.Or(next.class.Weight, 1)
			m.turn++
			m.keyTurns[next.class.Key], m.levelTurns[next.class.Priority] = m.turn, m.turn
		}
	}
	return got
}

// offer is the task that is next in a level.
type offer struct {
	*task
	lanes             int
	oldest, effective int64
}

func (m *model) offerOf(priority int, first map[*lane[*task]]*task, passes map[*lane[*task]]float64, aging int64) offer {
	o := offer{oldest: math.MaxInt64, effective: int64(priority)}
	for ln, c := range first {
		if c.class.Priority != priority {
			continue
		}
		o.lanes++
		o.oldest = min(o.oldest, c.Since)
		if o.task == nil || cmp.Or(cmp.Compare(passes[ln], passes[o.lane]), cmp.Compare(c.Seq, o.Seq)) < 0 {
			o.task = c
		}
	}

	if aging > 0 && o.lanes > 0 {
		o.effective += (m.now - o.oldest) / aging
	}
	return o
}

// winner returns the task that goes first among the offers of levels, which ascend by priority.
func (m *model) winner(levels []offer) *task {
	top := levels[len(levels)-1]
	best := top
	for _, o := range levels[:len(levels)-1] {
		order := cmp.Compare(m.keyTurns[o.class.Key], m.keyTurns[best.class.Key])
		if order == 0 && o.lanes+best.lanes > 2 {
			order = cmp.Compare(m.levelTurns[o.class.Priority], m.levelTurns[best.class.Priority])
		}
		order = cmp.Or(order, cmp.Compare(best.effective, o.effective), cmp.Compare(o.oldest, best.oldest),
			cmp.Compare(o.class.Priority, best.class.Priority))

		if o.effective >= int64(top.class.Priority) && order < 0 {
			best = o
		}
	}
	return best.task
}

// take lets an agent take some tasks, and compares them with the expected ones.
func (m *model) take(t *rapid.T) {
	aging, n := rapid.SampledFrom([]int64{0, 1, 5}).Draw(t, "aging"), rapid.IntRange(1, 4).Draw(t, "tasks")
	want := m.order(m.shown(), aging, n)
	var got []*task
	m.queue.Walk(Order{Now: m.now, AgingMillis: aging, Limit: math.MaxInt, Open: true}, m.queue.Suiting(agent), func(c *task) Verdict {
		if len(got) == n {
			return Stop
		}
		if !c.suits {
			return Skip
		}
		m.remove(c)
		got = append(got, c)
		return Take
	})
	if !slices.Equal(got, want) {
		t.Fatalf("the agent got %v, want %v", numbers(got), numbers(want))
	}
	if len(got) > 0 && rapid.Bool().Draw(t, "return") {
		m.add(t, got[0])
	}
}

func numbers(tasks []*task) (numbers []uint64) {
	for _, c := range tasks {
		numbers = append(numbers, c.Seq)
	}
	return numbers
}

// check checks that the heaps of each level hold exactly the lanes with open tasks, in the right
// order, and that no bucket is empty or has tasks that should not be there.
func (m *model) check(t *rapid.T) {
	q := m.queue
	bucketed, looks, since := 0, 0, int64(math.MaxInt64)
	for _, c := range m.tasks {
		bucketed += len(c.on)
		if c.lookAt != 0 {
			looks++
		}
		since = min(since, c.Since)
	}
	if q.Len() != len(m.tasks) || q.looks.Len() != looks {
		t.Fatalf("%d tasks and %d to look at, want %d and %d", q.Len(), q.looks.Len(), len(m.tasks), looks)
	}
	if got, ok := q.Oldest(); ok != (len(m.tasks) > 0) || got < since && ok {
		t.Fatalf("the oldest task has waited since %d (%t), want %d", got, ok, since)
	}
	for _, of := range q.buckets {
		for key, b := range of {
			for _, r := range b.rows {
				bucketed -= r.Len()
			}
			if len(b.rows) == 0 {
				t.Fatalf("bucket %q is empty", key)
			}
		}
	}
	if bucketed != 0 {
		t.Fatalf("the buckets lack %d tasks", bucketed)
	}
	for p := range q.levels {
		l := &q.levels[p]
		n := 0
		for key, ln := range l.lanes {
			if first, _ := ln.open.First(); ln.front != first || ln.opened {
				t.Fatalf("lane %q of priority %d: the first open task is said to be %p, and is %p; opened: %t", key, p,
					ln.front, first, ln.opened)
			}
			if ln.front != nil {
				n++
			}
		}
		for _, h := range []*laneHeap[*task]{&l.turns, &l.ages} {
			for i, ln := range h.lanes {
				if ln.at[h.which] != i || i > 0 && h.before(ln, h.lanes[(i-1)/2]) {
					t.Fatalf("lane %q of priority %d is out of place", ln.key, p)
				}
			}
			if len(h.lanes) != n {
				t.Fatalf("%d lanes of priority %d are in order, %d have open tasks", len(h.lanes), p, n)
			}
		}
	}
}

// TestOrder lets an agent take tasks of several priorities and fairness keys. It must get the same
// tasks, in the same order, as if all tasks were compared for each choice.
func TestOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &model{queue: New[*task](), now: 1, keyTurns: map[string]int{}}
		t.Repeat(map[string]func(*rapid.T){
			"":          m.check,
			"push":      m.push,
			"push more": m.push,
			"push most": m.push,
			"take":      m.take,
			"remove":    func(t *rapid.T) { m.remove(m.any(t)) },
			"settle":    func(t *rapid.T) { m.settle(t, m.any(t)) },
			"time passes": func(t *rapid.T) {
				m.now += rapid.Int64Range(1, 6).Draw(t, "time")
			},
		})
	})
}

// TestSkippedTasksLeaveTurns gives two keys more unsuitable tasks than a walk may visit.
func TestSkippedTasksLeaveTurns(t *testing.T) {
	const limit = 4 * skipsPerRound
	for _, priority := range []int{3, 4} {
		q, tasks := New[*task](), make([]task, 2*limit+1)
		for i := range tasks {
			c := &tasks[i]
			c.Seq, c.class = uint64(i+1), Class{Key: fmt.Sprint(i / limit), Priority: 4}
			if c.suits = i == 2*limit; c.suits {
				c.class.Priority = priority
			}
			q.Push(c, &c.Item, c.class)
		}

		found := false
		q.Walk(Order{Limit: limit, Open: true}, q.Suiting(agent), func(c *task) Verdict {
			found = found || c.suits
			return Skip
		})
		if !found {
			t.Errorf("the walk has missed the task with priority %d", priority)
		}
	}
}

// TestHold checks that Fresh offers a lane again after a limit has held it back.
func TestHold(t *testing.T) {
	q := New[*task]()
	tasks := make([]task, 4)
	for i := range tasks {
		tasks[i].Seq = uint64(i + 1)
		q.Push(&tasks[i], &tasks[i].Item, Class{Key: fmt.Sprint(i % 2)})
	}
	fresh := func(verdict Verdict) (got []uint64) {
		q.Walk(Order{Limit: 10}, q.Fresh(func(yield func(*Item[*task]) bool) { yield(&tasks[3].Item) }), func(c *task) Verdict {
			got = append(got, c.Seq)
			return verdict
		})
		return got
	}
	if got := fresh(Skip); !slices.Equal(got, []uint64{4}) {
		t.Errorf("fresh: %v", got)
	}
	q.Hold(&tasks[0].Item)
	if got := fresh(Skip); !slices.Equal(got, []uint64{1, 3, 4}) || !q.Held(&tasks[2].Item) || q.Held(&tasks[1].Item) {
		t.Errorf("fresh and held back: %v", got)
	}
	if got := fresh(Leave); !slices.Equal(got, []uint64{1, 4}) {
		t.Errorf("the first of each lane: %v", got)
	}
	q.Release(&tasks[2].Item)
	if got := fresh(Skip); !slices.Equal(got, []uint64{4}) {
		t.Errorf("fresh after Release: %v", got)
	}
}

// TestOfManyKeys checks that a Queue forgets fairness keys that are no longer used.
func TestOfManyKeys(t *testing.T) {
	q := New[*task]()
	const priority = api.MaxPriority
	for round := range 8 {
		tasks := make([]task, 1_000)
		for i := range tasks {
			tasks[i].Seq = uint64(round*len(tasks) + i + 1)
			q.Push(&tasks[i], &tasks[i].Item, Class{Priority: priority, Key: fmt.Sprint(round, " ", i)})
		}
		taken := 0
		q.Walk(Order{Limit: len(tasks), Open: true}, q.Suiting(agent), func(c *task) Verdict {
			q.Remove(&c.Item)
			taken++
			return Take
		})
		if taken != len(tasks) {
			t.Fatalf("took %d", taken)
		}
	}
	if n := len(q.levels[priority].lanes); n > 2*idleLanesMax {
		t.Errorf("%d lanes are kept", n)
	}
}
