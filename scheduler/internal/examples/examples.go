// Package examples keeps the tasks from which a queue has learned where such tasks belong.
//
// A Queue is part of the replicated state. All its decisions follow from its examples alone, so
// they are the same on every replica, and after a restart.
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

// Set has the examples of one Scope. A nil Set is empty. An example never changes once it was
// added.
type Set struct {
	byTask     map[api.TaskID]*affinity.Learned
	byText     map[string]*affinity.Learned
	counts     map[api.TradeID]int // examples of each trade; 0 for those whose trade is not known
	handedBack map[api.TradeID]int // examples that have the trade in NotFor
	version    uint64
}

func newSet() *Set {
	return &Set{byTask: map[api.TaskID]*affinity.Learned{}, byText: map[string]*affinity.Learned{},
		counts: map[api.TradeID]int{}, handedBack: map[api.TradeID]int{}}
}

// Len returns the number of examples.
func (s *Set) Len() int {
	if s == nil {
		return 0
	}
	return len(s.byTask)
}

// Version changes whenever the examples do. It is 0 if there are none, and no other Set of the
// Queue has the same.
func (s *Set) Version() uint64 {
	if s == nil {
		return 0
	}
	return s.version
}

// All returns the examples, the oldest first.
func (s *Set) All() []*affinity.Learned {
	if s == nil {
		return nil
	}
	return slices.SortedFunc(maps.Values(s.byTask), byAge)
}

func byAge(a, b *affinity.Learned) int {
	return cmp.Or(cmp.Compare(a.LearnedAt, b.LearnedAt), bytes.Compare(a.TaskID[:], b.TaskID[:]))
}

// HandsBack reports whether an example shows that the agents of a trade hand back tasks. Only then
// does it mean something that they complete a task.
func (s *Set) HandsBack(trade api.TradeID) bool { return s != nil && s.handedBack[trade] > 0 }

// wants reports whether an example teaches something new. crowded says that another one would have
// to make room.
//
// A correction is always worth adding. A plain completion is added only while its trade has less
// than its share, so that a queue stops changing its examples once it routes well.
func (s *Set) wants(e *affinity.Learned, crowded bool) bool {
	if s == nil {
		return true
	}

	same := s.byText[e.Text]
	if affinity.Worth(&e.RoutingExample) > 0 {
		known := same != nil && e.TradeID == 0 && same.TradeID != 0 && !slices.Contains(e.NotFor, same.TradeID)
		return !known
	}

	count := s.counts[e.TradeID]
	hasShare := count >= api.MaxTradeExamples || crowded && s.counts[s.largest()] <= count+1
	return same == nil && s.byTask[e.TaskID] == nil && !hasShare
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

func (s *Set) add(e *affinity.Learned) {
	s.byTask[e.TaskID] = e
	if e.Text != "" && len(e.Text) <= api.MaxExampleTextBytes-utf8.UTFMax { // cut texts may differ later
		s.byText[e.Text] = e
	}
	s.count(e, 1)
}

func (s *Set) remove(e *affinity.Learned) {
	delete(s.byTask, e.TaskID)
	delete(s.byText, e.Text)
	s.count(e, -1)
}

func (s *Set) count(e *affinity.Learned, sign int) {
	addTo(s.counts, e.TradeID, sign)
	for _, trade := range e.NotFor {
		addTo(s.handedBack, trade, sign)
	}
}

// addTo changes a count, and removes it at 0.
func addTo[K comparable](counts map[K]int, key K, n int) {
	counts[key] += n
	if counts[key] == 0 {
		delete(counts, key)
	}
}
