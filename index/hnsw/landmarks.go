package hnsw

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/yield"
)

// landmarks are a few nodes such that every other node is near one of them. A walk on layer 0
// starts from the landmark nearest to the query, in addition to its usual start.
//
// Suppose that thousands of points of one topic are inserted after a few hundred of another topic
// that is far away. Each node prefers links to near nodes, so few links between the topics remain.
// A walk that arrives on the wrong side may end where no link leads nearer to the query. Then
// searches cannot find most of a topic.
//
// Landmarks are chosen during inserts. A node that is far from all landmarks becomes one. If there
// are too many landmarks, the quarter of them that is nearest to others is dropped, and the
// distance that counts as far is raised accordingly. Doubling this distance instead, as Charikar et
// al. do in "Incremental Clustering and Dynamic Information Retrieval" (1997), left a single
// landmark if many clusters were about equally far apart, as is usual with many dimensions.
type landmarks struct {
	chosen atomic.Pointer[[]landmark] // replaced as a whole, never modified
	self   atomic.Uint64              // for Dot: the result of commonSelf, as bits of a float64

	mu    sync.Mutex // held while replacing chosen; guards the field apart
	apart float64    // minimum length between any two landmarks
}

// landmark is a node and the distance that the codec computes between the node and itself. For Dot
// and Cosine, this is not 0 but the negative square of the vector's length. See lengthTo.
type landmark struct {
	slot uint32
	self float64
}

// landmarksMax limits the number of landmarks. Their codes stay in the processor's cache, so that
// comparing all of them takes some microseconds.
const landmarksMax = 256

// landmarksDropped is the share of the landmarks that is dropped if there are too many: 1 of 4.
const landmarksDropped = 4

func (l *landmarks) all() []landmark {
	if chosen := l.chosen.Load(); chosen != nil {
		return *chosen
	}
	return nil
}

// Vectors count as equally long if their squared lengths differ by at most selfSpread. Rounding to
// codes changes these by about a hundredth. But clipping shortens some codes more, so the shortest
// 1/clippedShare of them do not count.
const selfSpread, clippedShare = 0.05, 10

// setLandmarks replaces the landmarks. The caller holds their mu.
func (s *searcher) setLandmarks(chosen []landmark) {
	l := &s.graph.landmarks
	if s.graph.codec.Distance() == api.Dot {
		l.self.Store(math.Float64bits(commonSelf(chosen)))
	}
	l.chosen.Store(&chosen)
}

// commonSelf returns the landmarks' distance from themselves by Dot, or 0 if their lengths differ.
func commonSelf(chosen []landmark) float64 {
	selves := make([]float64, len(chosen))
	for i, c := range chosen {
		selves[i] = c.self
	}
	slices.Sort(selves) // the longest comes first
	if n := len(selves); n > 0 && selves[0] >= (1+selfSpread)*selves[n-1-n/clippedShare] {
		return selves[n/2]
	}
	return 0
}

// survey makes a node a landmark if it is far from all existing ones.
func (s *searcher) survey(slot uint32) {
	l := &s.graph.landmarks
	l.mu.Lock()
	defer l.mu.Unlock()
	chosen := l.all()
	self, length := s.lengthTo(slot, chosen)
	if length <= l.apart || s.arena.isDuplicate(slot) {
		return
	}
	chosen = append(slices.Clone(chosen), landmark{slot, self})
	if len(chosen) > landmarksMax {
		chosen = s.thin(chosen)
	}
	s.setLandmarks(chosen)
}

// thin drops the landmarks that are nearest to earlier ones, and raises the length that counts as
// far to that of the nearest remaining one. The caller holds the landmarks' mu.
func (s *searcher) thin(chosen []landmark) []landmark {
	lengths := make([]float64, len(chosen))
	for i, c := range chosen {
		_, lengths[i] = s.lengthTo(c.slot, chosen[:i])
	}
	least := slices.Sorted(slices.Values(lengths))[len(chosen)/landmarksDropped]
	s.graph.landmarks.apart = least
	kept := chosen[:0]
	for i, c := range chosen {
		if lengths[i] >= least && len(kept) < landmarksMax { // all may be equally far apart
			kept = append(kept, c)
		}
	}
	return kept
}

// lengthTo returns a node's distance from itself, and a measure of the length to the nearest of the
// given landmarks. For Cosine and Dot the measure is the squared length, for Euclid twice that, and
// for Manhattan twice the distance. The measure is infinite if there are no landmarks.
func (s *searcher) lengthTo(slot uint32, chosen []landmark) (self, least float64) {
	codec := s.graph.codec
	codec.QueryFromRow(&s.pivot, s.arena.code(slot))
	s.slots = append(s.slots[:0], slot)
	for _, c := range chosen {
		s.slots = append(s.slots, c.slot)
	}
	s.batch = s.slots
	s.scoreBy(&s.pivot)
	self, least = float64(codec.Float(&s.pivot, s.scores[0])), math.Inf(1)
	for i, c := range chosen {
		least = min(least, 2*float64(codec.Float(&s.pivot, s.scores[i+1]))-self-c.self)
	}
	return self, least
}

// startAtLandmark adds the landmark nearest to the query to the starting points of a walk on layer
// 0.
func (s *searcher) startAtLandmark() {
	s.slots = s.slots[:0]
	for _, c := range s.graph.landmarks.all() {
		if c.slot < s.limit {
			s.slots = append(s.slots, c.slot)
		}
	}
	s.batch = s.slots
	if nearest := s.scoreNearest(); len(s.batch) > 0 && s.visited.add(keySlot(nearest)) {
		s.candidates.insert(nearest)
	}
}

// replaceLandmarks replaces each landmark among the victims by a neighbor that is not a victim.
func (s *searcher) replaceLandmarks(victims index.Bitset) {
	l := &s.graph.landmarks
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.ContainsFunc(l.all(), func(c landmark) bool { return victims.Contains(c.slot) }) {
		return
	}
	var chosen []landmark
	pace := yield.Pace{Priority: yield.Urgent}
	for _, c := range l.all() {
		pace.Next()
		if victims.Contains(c.slot) {
			s.links = appendLinks(s.links[:0], s.arena.links(c.slot, 0))
			i := slices.IndexFunc(s.links, func(n uint32) bool { return !victims.Contains(n) })
			if i < 0 {
				continue
			}
			c.slot = s.links[i]
		}
		// Several landmarks may have the same neighbor.
		if self, length := s.lengthTo(c.slot, chosen); length > 0 {
			chosen = append(chosen, landmark{c.slot, self})
		}
	}
	s.setLandmarks(chosen)
}
