package hnsw

import (
	"math"
	"math/bits"
	"sync/atomic"
	"unsafe"
)

// Limits of searches among visible nodes: those that match the filter and are not deleted. Most of
// these limits compare one kind of work with another, so they hold for any dimension. The time of a
// scan relative to a walk is measured (see costs).
const (
	// efMax limits the candidates of a walk, because keeping them in order takes time that grows
	// with their square. A search that needs more candidates scans instead.
	efMax = 1 << 16

	// If at least plainShareMin of the nodes are visible, a walk treats hidden nodes like visible
	// ones and drops them at the end. That is cheaper than a filtered walk, whose steps take
	// filteredStep times as long.
	plainShareMin = 0.35
	filteredStep  = 4

	// A search prefers a scan to a walk if the scan takes at most scanWorth times as long, because
	// a scan misses nothing.
	scanWorth = 2

	// If less than 1/(sparseShare*M) of the nodes is visible, the visible ones are not connected
	// well enough to walk along them. A node has about 2M links and (2M)² links of links, of which
	// about half are distinct. If about M of the distinct ones are visible, a walk along visible
	// nodes is as good as a walk in the whole graph.
	sparseShare = 2

	// A filtered walk looks through at most bridgeShare*M/sqrt(s) hidden neighbors of a node, where
	// s is the share of visible nodes. More neighbors would take time, but lead to few new visible
	// nodes. If many nodes are visible, the first hidden neighbors lead to enough visible nodes. If
	// few are visible around the query, the walk has already met nearly everything that the
	// remaining neighbors lead to.
	bridgeShare = 0.33

	// A walk begins with probeSteps steps along all nodes, visible or not. The nearest probeNodes
	// nodes that it meets show how many nodes are visible around the query. If that share is less
	// than 1/holeRatio of the overall share, the filter has made a hole there. If it is less than
	// 1/thinRatio of the overall share, a walk along all nodes would stop before it has found
	// enough visible ones.
	probeSteps = 32
	probeNodes = 128
	holeRatio  = 2
	thinRatio  = 1.5

	// If the query is in a hole and at most holeScanRows nodes are visible, the search compares
	// them all, in some hundred microseconds. With more visible nodes it walks, with holeWidth
	// times as many candidates as elsewhere. If a scan would be no slower than this walk, the
	// search scans instead. For this estimate, each candidate takes as long as holeStep steps of a
	// walk among all nodes.
	holeScanRows = 70_000
	holeWidth    = 1.3
	holeStep     = 4 * filteredStep

	// turnNodes is the number of nodes that a filtered walk expands before it compares their
	// neighbors. This gives memory time to deliver the neighbors' codes. Waiting for these codes is
	// the slowest part of a walk. The walk must choose the later nodes before it has seen the
	// neighbors of the first ones. That costs next to nothing, because a walk expands hundreds of
	// nodes.
	turnNodes = 8

	// seedsMax is the number of visible nodes, spread over all slots, from which a filtered walk
	// starts. It also starts from the visible nodes that the search has already met, but there may
	// be none.
	seedsMax = 64

	// cacheLine is the size of a cache line in bytes.
	cacheLine = 64

	// scanBatch is the number of slots that a scan collects before it compares them.
	scanBatch = 256
)

// cheapest chooses between a scan and a walk by their cost. It also chooses a scan if a walk would
// need too many candidates, or if the visible nodes are too sparse to walk along.
func (s *searcher) cheapest() Plan {
	if s.scan {
		return PlanScan
	}
	steps, walk := float64(s.goal.ef)/s.share, PlanWalk
	if s.share < plainShareMin {
		steps, walk = probeSteps+filteredStep*float64(s.goal.ef), PlanFiltered
	}
	sparse := s.matches*sparseShare*s.arena.m < s.graph.Len()
	if sparse || s.goal.ef > efMax || s.graph.costs.scanPays(s, scanWorth*steps) {
		return PlanScan
	}
	return walk
}

// startPlain begins the search for q. If it returns true, the caller must run a plain walk, which
// treats hidden nodes like visible ones, and then call finish. Otherwise the caller must call
// finish at once.
func (s *searcher) startPlain(q []float32) bool {
	s.work.Plan = s.cheapest()
	if s.work.Plan != PlanScan && !s.unaided {
		s.encodeOwn(q)
	}
	switch s.work.Plan {
	case PlanWalk:
		g := s.goal.scale(s.share)
		if !s.see.filtered {
			g = s.compareSketches(g)
		}
		s.start(g, s.descend(0), 0)
	case PlanFiltered:
		s.start(goal{k: probeSteps, depth: probeNodes, ef: probeSteps}, s.descend(0), 0)
	default:
		return false
	}
	if s.work.Plan == PlanFiltered || s.see.filtered {
		s.probe()
	}
	return s.work.Plan == PlanWalk
}

// probe takes the first steps of a walk, and changes the plan if too few nodes are visible around
// the query. In a hole that a filter has made, the nearest visible nodes lie on all sides and far
// from each other, so a walk easily misses some. probe ignores holes that deletes have made. Such
// holes matter less, because deletes usually leave many more nodes than a filter does. If the walk
// finds too few visible nodes there, the method finish changes the plan.
func (s *searcher) probe() {
	for range probeSteps {
		if !s.expand(0) {
			break
		}
		s.admit(0)
	}
	if !s.see.filtered {
		return
	}
	around := s.visibleShare(s.candidates.keys[:min(probeNodes, len(s.candidates.keys))])
	hole := around*holeRatio < s.share
	wide := holeWidth * float64(s.goal.ef)
	switch {
	case hole && (s.matches <= holeScanRows || s.graph.costs.scanPays(s, holeStep*wide)):
		s.work.Plan = PlanScan
	case hole:
		s.work.Plan = PlanFiltered
		s.goal.ef = int(wide)
	case around*thinRatio < s.share:
		s.work.Plan = PlanFiltered
	}
}

// visibleShare returns the share of visible nodes among keys.
func (s *searcher) visibleShare(keys []uint64) float64 {
	visible := 0
	for _, k := range keys {
		if !s.see.hides(keySlot(k)) {
			visible++
		}
	}
	return float64(visible) / float64(max(len(keys), 1))
}

// finish ends the search that startPlain began. Afterwards, the candidate list has only visible
// nodes.
func (s *searcher) finish() {
	s.endSketches(s.goal.scale(s.share))
	if s.work.Plan == PlanWalk && s.amongNearDuplicates() {
		s.work.Plan = PlanScan
	}
	if s.work.Plan == PlanWalk {
		s.reviewWalk()
		if !s.settlePlain() {
			s.work.Plan = PlanFiltered
		}
	}
	if s.work.Plan == PlanFiltered && !s.searchVisible() {
		s.work.Plan = PlanScan
	}
	if s.work.Plan == PlanScan {
		depth := s.goal.depth
		if s.certain > 0 {
			depth *= plausibleMax
		}
		s.scanVisible(depth, &s.see)
		s.full, s.far = false, false
	}
}

// amongNearDuplicates reports whether half of the nearest nodes that a walk has found have nearly
// the same vector, at some distance from the query. If such near-duplicates lie near the middle of
// the data, most other nodes are even further from the query. The near-duplicates then fill the
// candidate list, so that the walk misses the few nodes that are nearer to the query than they are.
func (s *searcher) amongNearDuplicates() bool {
	codec, spacing := s.graph.codec, s.graph.growth.spacing()
	keys := s.candidates.keys[:min(len(s.candidates.keys), s.goal.ef)]
	if len(keys) < nearDuplicatesMin || spacing == 0 || math.IsNaN(s.origin) {
		return false
	}
	middle := s.length(keys[len(keys)/2])
	if middle-s.length(keys[len(keys)/4]) > nearDuplicateSpread*spacing || middle < nearDuplicateDistance*spacing {
		return false
	}
	codec.QueryFromRow(&s.pivot, s.arena.code(keySlot(keys[len(keys)/2])))
	s.scoreKeys(&s.pivot, keys)
	near, origin := 0, s.graph.origin()
	for _, d := range s.scores {
		if float64(codec.Float(&s.pivot, d))-origin < nearDuplicateWidth*spacing {
			near++
		}
	}
	return near >= len(keys)/2
}

// Near-duplicates lie within nearDuplicateWidth of one node, and at least nearDuplicateDistance
// from the query. The unit of these lengths is the typical length between a node and its neighbors.
// amongNearDuplicates returns false if the walk has found fewer than nearDuplicatesMin nodes. It
// also returns false if the node in the middle of the sorted list is more than nearDuplicateSpread
// further from the query than the node after the first quarter.
const (
	nearDuplicatesMin     = 8
	nearDuplicateWidth    = 0.01
	nearDuplicateDistance = 0.25
	nearDuplicateSpread   = 0.02
)

// settlePlain adds duplicates to the candidate list and removes hidden nodes from it. It reports
// false if too few nodes remain.
func (s *searcher) settlePlain() bool {
	if s.graph.duplicates.Load() != 0 {
		s.unfold()
	}
	s.dropHidden(&s.see)
	return len(s.candidates.keys) >= min(s.goal.depth, s.matches)
}

// searchVisible walks along the visible nodes, starting from those in the candidate list and from
// seeds. Afterwards, the candidate list contains the nearest nodes that it has found. It reports
// false if these are too few.
func (s *searcher) searchVisible() bool {
	s.keys = append(s.keys[:0], s.candidates.keys...)
	s.startEmpty(s.goal)
	shown, limit := s.shownWords()
	for _, k := range s.keys {
		if slot := keySlot(k); slot < limit && shown[slot/64]>>(slot%64)&1 != 0 && s.visited.add(slot) {
			s.candidates.insert(k &^ expandedBit)
		}
	}
	s.seed(shown, limit)
	s.walkVisible(shown, limit)
	s.reviewWalk()
	if s.graph.duplicates.Load() == 0 {
		return len(s.candidates.keys) >= min(s.goal.depth, s.matches)
	}
	return s.settlePlain()
}

// dropHidden removes the hidden nodes from the candidate list.
func (s *searcher) dropHidden(see *visibility) {
	if see.dead == nil && !see.filtered {
		return
	}
	visible := s.candidates.keys[:0]
	for _, k := range s.candidates.keys {
		if !see.hides(keySlot(k)) {
			visible = append(visible, k)
		}
	}
	s.candidates.keys = visible
}

// shownWords returns one bit for every slot below a limit, and that limit. A bit tells whether a
// walk along visible nodes may go to the slot, because the node or one of its duplicates is
// visible. The limit is lower than s.limit if it is clear that no higher slot is visible.
func (s *searcher) shownWords() (shown []uint64, limit uint32) {
	limit = s.limit
	duplicates := s.graph.duplicates.Load() != 0
	if s.see.filtered && !duplicates {
		limit = min(limit, uint32(min(64*len(s.see.allow), math.MaxUint32)))
		if s.see.dead == nil {
			return s.see.allow, limit
		}
	}
	s.shown = s.shown[:0]
	for i := range (int(limit) + 63) / 64 {
		s.shown = append(s.shown, s.see.word(i))
	}
	if duplicates {
		s.showOriginals(s.shown)
	}
	return s.shown, limit
}

// walkVisible replaces walk on layer 0 when few nodes are visible. It scores the visible neighbors
// of a node. In place of each hidden neighbor, it scores the visible nodes that this neighbor links
// to. So it reads the links of hidden nodes, but computes no distances to them.
func (s *searcher) walkVisible(shown []uint64, limit uint32) {
	if limit == 0 {
		return
	}
	a := s.arena
	scoreMax := a.width(0) // for one expanded node
	bridgesMax := int(math.Ceil(bridgeShare * float64(a.m) / math.Sqrt(s.share)))
	bridges := fetcher{codes: a.baseBytes(), size: 4 * scoreMax, lines: (4*scoreMax + cacheLine - 1) / cacheLine}
	if s.fetch.lines == 0 {
		bridges = fetcher{}
	}
	for {
		s.slots = s.slots[:0]
		for turn := range turnNodes {
			k, ok := s.candidates.peek()
			if !ok || k > s.stop.limit {
				if turn == 0 {
					return
				}
				break
			}
			s.candidates.expand()
			row, before := a.links(keySlot(k), 0), len(s.slots)
			s.slots = s.visited.addVisible(s.slots, row, shown, limit, s.fetch)
			// addVisible has marked the visible neighbors as visited, so addLinks returns only the
			// hidden ones.
			for i, hidden := range s.visited.addLinks(row, s.limit, bridges) {
				if i == bridgesMax || len(s.slots)-before >= scoreMax {
					break
				}
				s.slots = s.visited.addVisible(s.slots, a.links(hidden, 0), shown, limit, s.fetch)
			}
		}
		s.batch = s.slots
		s.admit(0)
	}
}

// seed adds about seedsMax of the shown nodes to the candidate list, evenly spaced in the order of
// their slots.
//
// The search does not reach these nodes by a link, so seed must check that each is live: Unlink may
// be freeing the slot of a deleted node at this moment, without waiting for this search.
func (s *searcher) seed(shown []uint64, limit uint32) {
	words := (int(limit) + 63) / 64
	count := 0
	for _, w := range shown[:words] {
		count += bits.OnesCount64(w)
	}
	s.slots = s.slots[:0]
	step := max(count/seedsMax, 1)
	rank, wanted := 0, step/2 // rank of the next visible node; rank of the next seed
	for i := 0; i < words && len(s.slots) < seedsMax; i++ {
		w := shown[i]
		if n := bits.OnesCount64(w); rank+n <= wanted {
			rank += n
			continue
		}
		for ; w != 0; w &= w - 1 {
			slot := uint32(64*i + bits.TrailingZeros64(w))
			if rank >= wanted && slot < limit && s.arena.isLive(slot) && s.visited.add(slot) {
				s.slots = append(s.slots, slot)
				wanted += step
			}
			rank++
		}
	}
	s.batch = s.slots
	s.admit(0)
}

// scanVisible fills the candidate list with the k nearest of all visible live nodes.
func (s *searcher) scanVisible(k int, see *visibility) {
	s.candidates.reset(k)
	s.slots = s.slots[:0]
	s.eachBatch(see, s.scanFlush)
	s.scanEnd()
}

// eachBatch appends the visible slots to s.slots. Whenever s.slots has enough for a batch, it calls
// flush, which must empty s.slots. The last slots, which do not fill a batch, stay in s.slots for
// the caller.
func (s *searcher) eachBatch(see *visibility, flush func()) {
	if see.list != nil {
		for _, slot := range see.list {
			if slot < s.limit && !see.hides(slot) {
				s.slots = append(s.slots, slot)
			}
			if len(s.slots) >= scanBatch {
				flush()
			}
		}
		return
	}
	words := (int(s.limit) + 63) / 64
	if see.filtered {
		words = min(words, len(see.allow))
	}
	ahead := s.readAhead()
	for i := range words {
		ahead.reach(64 * i)
		w := see.word(i)
		for base := uint32(64 * i); w != 0; w &= w - 1 {
			s.slots = append(s.slots, base+uint32(bits.TrailingZeros64(w)))
		}
		if len(s.slots) >= scanBatch {
			flush()
		}
	}
}

// scanFlush puts the live nodes among s.slots into the candidate list.
func (s *searcher) scanFlush() {
	s.scoreLive()
	for i, d := range s.scores {
		if d <= keyDistance(s.candidates.bound) {
			s.candidates.collect(key(d, s.batch[i]))
		}
	}
	s.slots = s.slots[:0]
}

// scoreLive calls keepLive, and scores the batch.
func (s *searcher) scoreLive() {
	s.keepLive()
	s.score()
}

// keepLive makes the live nodes in s.slots the batch, and verifies their codes.
//
// The loop has no branch on whether a slot is live. It always writes the slot and adds 0 or 1 to n.
// So the processor can load the state of the next slot before it has the state of this one.
func (s *searcher) keepLive() {
	n := 0
	for _, slot := range s.slots {
		if slot < s.limit {
			s.slots[n] = slot
			n += int(liveBit(s.arena, slot))
		}
	}
	s.batch = s.slots[:n]
	if s.arena.paged.Load() {
		for _, slot := range s.batch {
			s.verifyCode(slot)
		}
	}
}

// baseBytes returns the links of layer 0 as bytes, for prefetching.
func (a *arena) baseBytes() []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(a.base))), 4*len(a.base))
}

// liveBit is 1 if a node is linked and not deleted, and 0 otherwise.
func liveBit(a *arena, slot uint32) uint32 {
	state := atomic.LoadUint32(&a.states[slot])
	return state / linked &^ (state / dead) & 1
}

// scanEnd scores the remaining slots and sorts the candidate list.
func (s *searcher) scanEnd() {
	s.scanFlush()
	s.candidates.settle()
}
