package hnsw

import "math"

// An ef that is enough for nearly all queries can be far too small for a few. Their walks fill the
// candidate list with nodes at nearly the same distance, end for lack of room, and may miss the
// nearest nodes. That happens in two cases:
//
//   - The query is far from all nodes, for example about a topic that was deleted or that a filter
//     excludes. Then the nodes of several topics are about equally far away.
//   - The nodes are so dense that their codes hardly differ.
//
// Search notices both cases after the walk, and repeats it with wideFactor times the ef, but at
// least with wideEfMin.
const wideEfMin, wideFactor = 256, 2

// To decide whether a query is far, the search compares two lengths in a full candidate list: the
// inner one at 1/outerRank of the candidate list, and the outer one at its end. The inner length
// must be at least farSpacings times the usual length between neighbors. And lengths must grow
// flatRatio times more slowly than usual from there to the outer one. The query then has flatRatio
// times the usual local intrinsic dimension (Amsaleg et al., "Estimating Local Intrinsic
// Dimensionality", 2015). At most 3 of 1,000 real queries about sentences, words and images are
// far.
const outerRank, farSpacings, flatRatio = 4, 2, 3

// reviewWalk looks at the candidate list of a walk that has just ended. It notes whether the
// candidate list is full, and whether the query is far.
func (s *searcher) reviewWalk() {
	keys := s.candidates.keys
	s.full, s.far = len(keys) >= s.candidates.capacity, false
	exponent, known := s.exponent()
	if !s.full || !known {
		return
	}
	inner, outer := s.length(keys[len(keys)/outerRank]), s.length(keys[len(keys)-1])
	// Among equal distances, any node is as good as another.
	s.far = inner > farSpacings*s.graph.growth.spacing() && outer > inner &&
		outer < inner*math.Pow(outerRank, exponent/flatRatio)
}

// dense reports whether many nodes in the candidate list seem as near as the k-th best, within the
// error of the codes. Many means twice goal.depth, or the whole of a full candidate list. If the
// codes cannot even tell the k-th best from the query, goal.depth nodes are enough. Nodes at
// exactly the same distance do not count, because they are mostly copies.
func (s *searcher) dense() bool {
	keys, codec, k := s.candidates.keys, s.graph.codec, s.certain
	if k == 0 || len(keys) <= k {
		return false
	}
	kth := keyDistance(keys[k-1])
	n, share := 2*s.goal.depth, doubtShare
	if s.length(keys[k-1]) <= float64(codec.Float(&s.query, codec.Doubt(&s.query, kth))) {
		n, share = s.goal.depth, wideDoubtShare
	}
	if s.full {
		n = min(n, len(keys))
	}
	if n > len(keys) {
		return false
	}
	same := indistinct(codec, &s.query, kth, share)
	if keyDistance(keys[n-1]) > same {
		return false
	}
	for _, other := range keys[k:] {
		if d := keyDistance(other); d > kth {
			return d <= same
		}
	}
	return false
}
