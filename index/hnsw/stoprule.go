package hnsw

import (
	"fmt"
	"math"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index/quant"
)

// stopRule decides how far a walk on layer 0 goes.
//
// The original HNSW expands nodes until the nearest unexpanded node is further away than the ef-th
// best node. So a query with ten neighbors that are much nearer than everything else costs as much
// as a query that has many nodes at similar distances. Here the walk ends at a certain distance
// instead: the distance of the k-th best node, multiplied by a factor. This makes the walk short
// where that is safe, and long where it is needed. On real vectors it needs a third fewer
// comparisons for the same recall. The rule, and why it works, are described by Al-Jazzazi et al.,
// "Distance Adaptive Beam Search for Provably Accurate Graph-Based Nearest Neighbor Search" (2025).
//
// The factor is the typical ratio between the distances of a point's ef-th and k-th nearest
// neighbors. It follows from ef and from how fast distances grow with rank among these vectors,
// which the graph learns from its inserts (see growth). So the mean number of expanded nodes is
// still about ef.
type stopRule struct {
	goal       goal
	capacity   int     // maximum number of keys in the candidate list
	limit      uint64  // the walk does not expand keys beyond it
	factor     float64 // multiplies the length to the k-th best; infinite if lengths are unknown
	origin     float64 // see searcher
	doubtShare float64 // include nodes that codes cannot distinguish from the k-th best, unless it is 0
	codec      quant.Codec
	query      *quant.Query
}

// A walk keeps at most candidatesPerEf*ef nodes, so it also expands at most that many.
const candidatesPerEf = 4

// aim prepares the stop rule of a walk with the given goal.
func (s *searcher) aim(to goal) {
	r := &s.stop
	*r = stopRule{goal: to, capacity: max(to.ef, to.depth), limit: math.MaxUint64, factor: math.Inf(1),
		origin: s.origin, doubtShare: s.doubtShare, codec: s.graph.codec, query: &s.query}
	if exponent, ok := s.exponent(); ok {
		r.capacity = max(candidatesPerEf*to.ef, to.depth)
		r.factor = math.Pow(float64(to.ef)/float64(to.k), exponent)
	}
}

// follow updates the limit after keys were inserted into the candidate list. The first of these
// keys is at position lowest. The method drops keys that are beyond the limit, but always keeps
// goal.depth keys.
func (r *stopRule) follow(c *candidateList, lowest int) {
	n := len(c.keys)
	if math.IsInf(r.factor, 1) || n < r.goal.k {
		return
	}
	if lowest < r.goal.k {
		d := float64(r.codec.Float(r.query, keyDistance(c.keys[r.goal.k-1])))
		far := float32(d + math.Abs(d-r.origin)*(r.factor-1)) // by Dot, a few long vectors may lie beyond the origin
		// Rounding must not exclude nodes that are exactly as far away as the k-th best.
		least := keyDistance(c.keys[r.goal.k-1])
		if r.doubtShare > 0 {
			least = indistinct(r.codec, r.query, least, r.doubtShare)
		}
		r.limit = key(max(r.codec.Quantum(r.query, far), least), keySlots-1) | expandedBit
	}
	if n < r.goal.depth {
		return
	}
	bound := max(r.limit, c.keys[r.goal.depth-1])
	for n > r.goal.depth && c.keys[n-1] > bound {
		n--
	}
	c.cut(n)
	c.bound = min(c.bound, bound)
}

// Doubt covers six standard deviations of the error of a distance between codes. If two distances
// differ by less than doubtShare of it, they do not show which vector is nearer. Where very many
// nodes are that near to each other, the best distances belong to the largest errors. So more nodes
// are in doubt there.
const doubtShare, wideDoubtShare = 1. / 3, 2. / 3

// indistinct returns the largest distance that differs from d by at most a share of the codec's
// Doubt.
func indistinct(codec quant.Codec, q *quant.Query, d int32, share float64) int32 {
	doubt := codec.Doubt(q, d)
	if doubt == math.MaxInt32 { // unknown
		return d
	}
	return int32(min(int64(d)+int64(share*float64(doubt)), math.MaxInt32))
}

// origin returns the distance (see index.DistanceFunc) between a node and itself. Distances minus
// this value are lengths, or squares of lengths. By Dot, that holds only if all vectors are about
// equally long, as most embeddings are. Otherwise the result is NaN.
func (g *Graph) origin() float64 {
	switch g.codec.Distance() {
	case api.Cosine:
		return -1
	case api.Dot:
		if self := math.Float64frombits(g.landmarks.self.Load()); self < 0 {
			return self
		}
		return math.NaN()
	}
	return 0
}

// length returns the length between the query and the node of a key, or NaN if there is no origin.
func (s *searcher) length(k uint64) float64 {
	return float64(s.graph.codec.Float(&s.query, keyDistance(k))) - s.origin
}

// growth learns how fast distances grow with rank. Lengths from a node to its neighbors are roughly
// proportional to a power of the neighbor's rank, and growth keeps the mean exponent. For vectors
// of the intrinsic dimension d, the exponent is 1/d, or 2/d if the lengths are squares.
type growth struct {
	bits  atomic.Uint64 // mean exponent, as bits of a float64
	count atomic.Int64  // number of samples of the exponent
	told  atomic.Int64  // number of samples in the mean g.near
	near  atomic.Uint64 // mean length to the neighbor of rank growthFirst, as bits of a float64
}

// spacing returns the typical length between a node and its neighbors, or 0 if it is unknown.
func (g *growth) spacing() float64 { return math.Float64frombits(g.near.Load()) }

const (
	// growthFirst is the first rank that learn uses. Distances at lower ranks depend too much on
	// chance.
	growthFirst = 10

	// growthRatioMin is the minimum ratio between the last and the first rank that learn uses.
	growthRatioMin = 4

	// growthMax limits a single sample. At this limit, lengths grow with the fourth power of the
	// rank.
	growthMax = 4

	// The exponent is unknown until growthNodesMin nodes have contributed. After growthNodesMax
	// nodes, older samples fade out.
	growthNodesMin = 1000
	growthNodesMax = 10_000
)

// exponent returns the graph's mean exponent, or false if it is unknown or there are no lengths.
func (s *searcher) exponent() (float64, bool) {
	g := &s.graph.growth
	return math.Float64frombits(g.bits.Load()), g.count.Load() >= growthNodesMin && !math.IsNaN(s.origin)
}

// restore sets the values that a checkpoint has saved. It returns an error if they are impossible.
func (g *growth) restore(exponent float64, count uint64) error {
	if !(exponent >= 0 && exponent <= growthMax) || count > math.MaxInt64 {
		return fmt.Errorf("growth with exponent %v of %d nodes", exponent, count)
	}
	g.bits.Store(math.Float64bits(exponent))
	g.count.Store(int64(count))
	return nil
}

// learnGrowth adds a sample from one node, which is the query. keys are its neighbors, nearest
// first.
func (s *searcher) learnGrowth(keys []uint64) {
	if len(keys) < growthRatioMin*growthFirst {
		return
	}
	g, near, far := &s.graph.growth, s.length(keys[growthFirst-1]), s.length(keys[len(keys)-1])
	if !(near >= 0) {
		return
	}
	updateMean(&g.near, near, g.told.Add(1))
	if near == 0 || far < near {
		return // copies of the node
	}
	sample := min(math.Log(far/near)/math.Log(float64(len(keys))/growthFirst), growthMax)
	updateMean(&g.bits, sample, g.count.Add(1))
}

// spacingSamples nodes are enough to estimate the spacing. Many slots may be free, so finding these
// nodes may take up to spacingTries tries.
const spacingSamples, spacingTries = 64, 1 << 14

// sampleSpacing estimates the spacing of a graph that was loaded. Checkpoints do not contain it.
func (s *searcher) sampleSpacing() {
	if math.IsNaN(s.origin) {
		return
	}
	const k = growthFirst + 1 // the node itself comes first
	g := &s.graph.growth
	for i, walks := uint64(0), 0; i < spacingTries && walks < spacingSamples; i++ {
		slot := uint32(splitmix64(i) % uint64(s.limit))
		if !s.arena.isLive(slot) || s.arena.isDuplicate(slot) {
			continue
		}
		walks++
		s.graph.codec.QueryFromRow(&s.query, s.arena.code(slot))
		s.startEmpty(goal{k: k, depth: k, ef: k})
		s.visited.add(slot)
		s.candidates.insert(key(math.MinInt32, slot))
		s.walk(0)
		if len(s.candidates.keys) >= k {
			updateMean(&g.near, max(s.length(s.candidates.keys[k-1]), 0), g.told.Add(1))
		}
	}
}

// updateMean adds the n-th sample to a mean, which is stored as bits of a float64.
func updateMean(mean *atomic.Uint64, sample float64, n int64) {
	weight := 1 / float64(min(n, growthNodesMax))
	for {
		bits := mean.Load()
		old := math.Float64frombits(bits)
		if mean.CompareAndSwap(bits, math.Float64bits(old+weight*(sample-old))) {
			return
		}
	}
}
