package hnsw

import (
	"slices"
)

// A walk spends most of its time waiting for codes to arrive from memory. So if the codec has a
// quant.Sketcher, each node also has a sketch, which is a fraction of the size of its code.
// Searches without a filter and most inserts walk by sketches. In the end, they compare the codes
// of the nodes in the candidate list.
//
// Sketches suit the data on which they were trained, but not every query. For example, they cannot
// tell nearly equal vectors apart, or vectors about a topic that was added later. So each walk
// checks its estimates in the end (checkEstimates). If they may have hidden a neighbor, the walk is
// repeated with codes. See docs/internals/decisions/index.md.

// The check looks at the k nearest nodes, but at least at checkedMin. It needs a candidate list
// with checkedDepth times as many. At most 1/lateShare of them may have had poor estimates.
const (
	checkedMin   = 10
	checkedDepth = 3
	lateShare    = 10
)

// sketchSize returns the size of a sketch in bytes, or 0 if the graph has none.
func (g *Graph) sketchSize() int {
	if g.sketcher == nil {
		return 0
	}
	return g.sketcher.Size()
}

// writeSketch writes the sketch of a slot's code. No reader may be able to reach the slot yet.
func (s *searcher) writeSketch(slot uint32) {
	if g := s.graph; g.sketcher != nil {
		g.codec.QueryFromRow(&s.query, s.arena.code(slot))
		g.sketcher.Encode(s.arena.sketch(slot), &s.query)
	}
}

// compareCodes makes the searcher compare and prefetch codes.
func (s *searcher) compareCodes() {
	a := s.arena
	s.sketching = false
	s.fetch = fetcher{codes: a.codes, size: a.rowSize, lines: min(a.rowSize/cacheLine, fetchLines)}
}

// compareSketches makes the searcher compare and prefetch sketches, if the graph has them and they
// may suit the query. It returns the goal for the walk, after which the caller must call
// endSketches.
func (s *searcher) compareSketches(g goal) goal {
	a := s.arena
	if a.sketchSize == 0 {
		return g
	}
	if s.ownEstimate, s.sketching = s.graph.sketcher.Prepare(&s.query); !s.sketching {
		return g
	}
	s.fetch = fetcher{codes: a.sketches, size: a.sketchSize, lines: a.sketchSize / cacheLine}
	g.depth = max(g.depth, checkedDepth*max(g.k, checkedMin))
	return g
}

// endSketches ends a walk on layer 0 that had the given goal, if it compared sketches. Afterwards,
// the candidate list holds distances of codes.
func (s *searcher) endSketches(g goal) {
	if !s.sketching {
		return
	}
	s.compareCodes()
	if !s.checkEstimates(g.k) {
		s.start(g, s.descend(0), 0)
		s.walk(0)
	}
}

// checkEstimates replaces the estimates in the candidate list by the distances of the codes. It
// reports false if the walk may have dropped some of the k nearest nodes. All dropped nodes have
// higher estimates than the nodes in the candidate list.
func (s *searcher) checkEstimates(k int) bool {
	keys := s.candidates.keys
	k, half := min(max(k, checkedMin), len(keys)), len(keys)/2
	// The estimates of dropped nodes may be too high by this margin without any harm.
	margin := float64(keyDistance(keys[len(keys)-1])) - float64(keyDistance(keys[k-1]))
	middle := keyDistance(keys[half])

	s.scoreKeys(&s.query, keys)
	for i, slot := range s.batch {
		keys[i] = key(s.scores[i], slot)
	}
	slices.Sort(keys)
	late := 0 // nodes that are among the k nearest, although their estimates were in the worse half
	for i := half; i < len(keys); i++ {
		if key(s.scores[i], s.batch[i]) <= keys[k-1] {
			late++
		}
	}
	switch {
	case late > k/lateShare:
		return false // the estimates hardly predict the order
	case s.ownEstimate >= middle:
		return false // even a node with the query's own vector might have been dropped
	}
	// The candidate list may look fine and yet consist of nodes about another topic than the query.
	return s.graph.sketcher.Novelty(&s.query, s.arena.sketches, s.batch) < margin
}
