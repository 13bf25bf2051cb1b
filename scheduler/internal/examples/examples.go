// Package examples keeps the tasks from which a queue has learned where such tasks belong.
//
// A Set is part of the replicated state. All its decisions follow from its examples alone, so they
// are the same on every replica, and after a restart.
package examples

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
)

// componentsMax bounds the vectors of a Set together, to 16 MiB. It lowers the number of examples
// only for vectors with more than 2,000 components.
const componentsMax = 4 << 20

// Set has the examples of one queue. The zero value is empty. It is not safe for concurrent use,
// but an example never changes once it was added.
type Set struct {
	byTask     map[api.TaskID]*affinity.Learned
	byText     map[string]*affinity.Learned
	counts     map[api.TradeID]int // examples of each trade; 0 for those whose trade is not known
	handedBack map[api.TradeID]int // examples that have the trade in NotFor
	components int
	version    uint64
}

// Len returns the number of examples.
func (s *Set) Len() int { return len(s.byTask) }

// Version changes whenever the examples do.
func (s *Set) Version() uint64 { return s.version }

// All returns the examples, the oldest first.
func (s *Set) All() []*affinity.Learned { return slices.SortedFunc(maps.Values(s.byTask), byAge) }

func byAge(a, b *affinity.Learned) int {
	return cmp.Or(cmp.Compare(a.LearnedAt, b.LearnedAt), bytes.Compare(a.TaskID[:], b.TaskID[:]))
}

// HandsBack reports whether an example shows that the agents of a trade hand back tasks. Only then
// does it mean something that they complete a task.
func (s *Set) HandsBack(trade api.TradeID) bool { return s.handedBack[trade] > 0 }

// Learn adds an example unless it teaches nothing new. It returns the tasks whose examples it has
// removed to make room, or because the new one replaces them.
//
// A correction is always worth adding. A plain completion is added only while its trade has less
// than its share, so that a queue stops changing its examples once it routes well.
func (s *Set) Learn(e *affinity.Learned) (added bool, removed []api.TaskID) {
	same := s.byText[e.Text]
	if affinity.Worth(&e.RoutingExample) == 0 {
		if same != nil || s.byTask[e.TaskID] != nil || s.counts[e.TradeID] >= api.MaxTradeExamples ||
			s.lacksRoom(e) && s.counts[s.largest()] <= s.counts[e.TradeID]+1 {
			return false, nil
		}
	} else if same != nil && e.TradeID == 0 && same.TradeID != 0 && !slices.Contains(e.NotFor, same.TradeID) {
		return false, nil // the queue knows already where the text belongs
	}
	remove := func(old *affinity.Learned) {
		if old != nil && s.Remove(old.TaskID) {
			removed = append(removed, old.TaskID)
		}
	}
	remove(same)
	remove(s.byTask[e.TaskID])
	if s.counts[e.TradeID] >= api.MaxTradeExamples {
		remove(s.weakest(e.TradeID))
	}
	for s.lacksRoom(e) && s.Len() > 0 {
		remove(s.weakest(s.largest()))
	}
	s.Restore(e)
	return true, removed
}

func (s *Set) lacksRoom(e *affinity.Learned) bool {
	return s.Len() >= api.MaxQueueExamples || s.components+len(e.Vector) > componentsMax
}

// largest returns the trade with the most examples.
func (s *Set) largest() (largest api.TradeID) {
	most := 0
	for trade, n := range s.counts {
		if n > most || n == most && trade < largest {
			largest, most = trade, n
		}
	}
	return largest
}

// weakest returns the oldest plain completion of a trade, or else its oldest correction.
func (s *Set) weakest(trade api.TradeID) (weakest *affinity.Learned) {
	for _, e := range s.byTask {
		if e.TradeID == trade && (weakest == nil ||
			cmp.Or(cmp.Compare(affinity.Worth(&e.RoutingExample), affinity.Worth(&weakest.RoutingExample)), byAge(e, weakest)) < 0) {
			weakest = e
		}
	}
	return weakest
}

// Restore adds an example that Learn has added before a restart.
func (s *Set) Restore(e *affinity.Learned) {
	if s.byTask == nil {
		s.byTask, s.byText = map[api.TaskID]*affinity.Learned{}, map[string]*affinity.Learned{}
		s.counts, s.handedBack = map[api.TradeID]int{}, map[api.TradeID]int{}
	}
	s.byTask[e.TaskID] = e
	if e.Text != "" && len(e.Text) <= api.MaxExampleTextBytes-utf8.UTFMax { // cut texts may differ later
		s.byText[e.Text] = e
	}
	s.count(e, 1)
}

// Remove removes the example of a task, and reports whether there was one.
func (s *Set) Remove(task api.TaskID) bool {
	e := s.byTask[task]
	if e == nil {
		return false
	}
	delete(s.byTask, task)
	delete(s.byText, e.Text)
	s.count(e, -1)
	return true
}

func (s *Set) count(e *affinity.Learned, sign int) {
	add := func(counts map[api.TradeID]int, trade api.TradeID) {
		if counts[trade] += sign; counts[trade] == 0 {
			delete(counts, trade)
		}
	}
	add(s.counts, e.TradeID)
	for _, trade := range e.NotFor {
		add(s.handedBack, trade)
	}
	s.components += sign * len(e.Vector)
	s.version++
}
