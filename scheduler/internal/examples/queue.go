package examples

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
)

// componentsMax bounds the vectors of a Queue together, to 64 MiB. It lowers the number of examples
// only for vectors with more than 1,600 components.
const componentsMax = 16 << 20

// Scope stands for the tasks with the same tags. These can reach the same agents, so they learn
// from each other, and from no other tasks. Tenants with agents of their own have different tags.
type Scope string

// scopeSeparator is a control character, so no tag has it.
const scopeSeparator = "\x00"

// ScopeOf returns the Scope of tags in any order.
func ScopeOf(tags []string) Scope {
	if len(tags) > 1 {
		tags = slices.Compact(slices.Sorted(slices.Values(tags)))
	}
	return Scope(strings.Join(tags, scopeSeparator))
}

// Tags returns the tags of a Scope, ascending.
func (s Scope) Tags() []string {
	if s == "" {
		return nil
	}
	return strings.Split(string(s), scopeSeparator)
}

// Queue has the examples of one queue. The zero value is empty. It is not safe for concurrent use.
type Queue struct {
	byScope    map[Scope]*Set // none is empty
	byTask     map[api.TaskID]*affinity.Learned
	components int
	size       int // the most components of a vector
	changes    uint64
}

// Len returns the number of examples.
func (q *Queue) Len() int { return len(q.byTask) }

// Has reports whether there is an example of a task.
func (q *Queue) Has(task api.TaskID) bool { return q.byTask[task] != nil }

// Of returns the examples of a Scope.
func (q *Queue) Of(scope Scope) *Set { return q.byScope[scope] }

// All returns the examples, the oldest first.
func (q *Queue) All() []*affinity.Learned { return slices.SortedFunc(maps.Values(q.byTask), byAge) }

// Scopes returns the scopes that have examples, in any order.
func (q *Queue) Scopes() iter.Seq[Scope] { return maps.Keys(q.byScope) }

// HasRoomFor reports whether an example can be added without replacing another one.
func (q *Queue) HasRoomFor(e *affinity.Learned) bool {
	if q.Has(e.TaskID) || q.lacksRoom(len(e.Vector)) {
		return false
	}
	s := q.Of(ScopeOf(e.Tags))
	return s == nil || s.byText[e.Text] == nil && s.counts[e.TradeID] < api.MaxTradeExamples && s.Len() < api.MaxExamplesPerTags
}

// Wants reports whether an example teaches something new.
func (q *Queue) Wants(e *affinity.Learned) bool {
	s := q.Of(ScopeOf(e.Tags))
	crowded := s.Len() >= api.MaxExamplesPerTags || q.lacksRoom(len(e.Vector)) && q.largest().Len() <= s.Len()+1
	return s.wants(e, crowded)
}

// Learn adds an example if the Queue wants it. The example must not change afterwards. Learn
// returns the tasks whose examples it has removed to make room, or because the new one replaces
// them. The largest Scope makes room, so one tenant cannot take the share of another.
func (q *Queue) Learn(e *affinity.Learned) (added bool, removed []api.TaskID) {
	if !q.Wants(e) {
		return false, nil
	}

	remove := func(old *affinity.Learned) {
		if old != nil && q.Remove(old.TaskID) {
			removed = append(removed, old.TaskID)
		}
	}
	remove(q.byTask[e.TaskID])
	if s := q.Of(ScopeOf(e.Tags)); s != nil {
		remove(s.byText[e.Text])
		if s.counts[e.TradeID] >= api.MaxTradeExamples {
			remove(s.weakest(e.TradeID))
		}
		if s.Len() >= api.MaxExamplesPerTags {
			remove(s.weakest(s.largest()))
		}
	}
	for q.lacksRoom(len(e.Vector)) && q.Len() > 0 {
		s := q.largest()
		remove(s.weakest(s.largest()))
	}

	q.Restore(e)
	return true, removed
}

func (q *Queue) lacksRoom(components int) bool {
	return q.Len() >= api.MaxQueueExamples || q.components+components > componentsMax
}

// largest returns the Set with the most examples, or nil.
func (q *Queue) largest() *Set {
	var largest Scope
	most := 0
	for scope, s := range q.byScope {
		if n := s.Len(); n > most || n == most && scope < largest {
			largest, most = scope, n
		}
	}
	return q.byScope[largest]
}

// Restore adds an example that Learn has added before a restart.
func (q *Queue) Restore(e *affinity.Learned) {
	if q.byTask == nil {
		q.byTask, q.byScope = map[api.TaskID]*affinity.Learned{}, map[Scope]*Set{}
	}
	scope := ScopeOf(e.Tags)
	if q.byScope[scope] == nil {
		q.byScope[scope] = newSet()
	}

	q.byTask[e.TaskID] = e
	q.components += len(e.Vector)
	q.size = max(q.size, len(e.Vector))

	q.changes++
	q.byScope[scope].add(e)
	q.byScope[scope].version = q.changes
}

// Remove removes the example of a task, and reports whether there was one.
func (q *Queue) Remove(task api.TaskID) bool {
	e := q.byTask[task]
	if e == nil {
		return false
	}
	delete(q.byTask, task)
	q.components -= len(e.Vector)

	scope := ScopeOf(e.Tags)
	s := q.byScope[scope]
	q.changes++
	s.remove(e)
	s.version = q.changes
	if s.Len() == 0 {
		delete(q.byScope, scope)
	}
	return true
}

// Limit says which limit the examples have reached, or returns "".
func (q *Queue) Limit() string {
	const effect = ", so each new correction replaces an older example"
	if q.lacksRoom(q.size) {
		return fmt.Sprintf("the queue has room for only %d examples", q.Len()) + effect
	}
	if q.largest().Len() >= api.MaxExamplesPerTags {
		return fmt.Sprintf("tasks with the same tags have reached %d examples", api.MaxExamplesPerTags) + effect
	}

	for _, s := range q.byScope {
		for trade, n := range s.counts {
			if trade != 0 && n >= api.MaxTradeExamples {
				return fmt.Sprintf("a trade has reached %d examples", api.MaxTradeExamples) + effect + " of that trade"
			}
		}
	}
	return ""
}
