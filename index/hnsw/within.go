package hnsw

import (
	"context"
	"math"
	"slices"

	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/quant"
	"github.com/vectord/vectord/internal/yield"
)

// noteLoss stores the quantization error of a slot's code for vector v. No reader may be able to
// reach the slot yet.
func (g *Graph) noteLoss(a *arena, slot uint32, v []float32) {
	if codec, ok := g.codec.(quant.Bounded); ok {
		a.losses[slot] = math.Float32bits(codec.Loss(a.code(slot), v))
		g.raiseLoss(a.losses[slot])
	}
}

// raiseLoss raises lossMax to at least loss. Positive floats sort like their bits.
func (g *Graph) raiseLoss(loss uint32) {
	for old := g.lossMax.Load(); old < loss && !g.lossMax.CompareAndSwap(old, loss); old = g.lossMax.Load() {
	}
}

// Within finds all live nodes that match the filter and whose vectors are at most the given
// distance from q, as index.DistanceFunc measures it. It appends their slots to dst. A nil filter
// matches all nodes. The result may also contain some nodes that are further away. But it misses
// none that are near enough, because the codec's error bound is proven (see quant.Bounded). Within
// compares all matching codes.
//
// It returns false if the codec has no proven bound, if ctx ends, if the graph is damaged, or if it
// finds more than `most` nodes. The appended slots are then useless. It panics unless q has the
// codec's dimension.
func (g *Graph) Within(ctx context.Context, dst []uint32, q []float32, distance float32, filter *index.Filter, most int) ([]uint32, bool) {
	codec, ok := g.codec.(quant.Bounded)
	if !ok {
		return dst, false
	}
	s := acquire()
	defer s.release()
	if !s.prepare(g, q, Params{K: 1, Filter: filter}) {
		return dst, true
	}
	reach := codec.Reach(&s.query, q, distance)
	most += len(dst)
	furthest, losses := reach.Most(math.Float32frombits(g.lossMax.Load())), s.arena.losses
	var pace yield.Pace
	collect := func() {
		pace.Next()
		if len(dst) > most || ctx.Err() != nil || g.Err() != nil {
			s.slots = s.slots[:0]
			return
		}
		s.scoreLive()
		for i, d := range s.scores {
			if d > furthest {
				continue
			}
			if slot := s.batch[i]; reach.Covers(d, math.Float32frombits(losses[slot])) {
				dst = append(dst, slot)
			}
		}
		s.slots = s.slots[:0]
	}
	s.slots = s.slots[:0]
	err := g.guard(func() error {
		s.eachBatch(&s.see, collect)
		collect()
		return nil
	})
	return dst, err == nil && len(dst) <= most && ctx.Err() == nil
}

// Sieve rules out nodes for many queries at once, by the same proof as Within. It reads each code
// from memory only once. It is for one goroutine.
type Sieve struct {
	graph   *Graph
	codec   quant.Bounded
	queries []quant.Query
	reaches []quant.Reach
}

// NewSieve returns a Sieve without queries, or nil if the codec has no proven bound.
func (g *Graph) NewSieve() *Sieve {
	if codec, ok := g.codec.(quant.Bounded); ok {
		return &Sieve{graph: g, codec: codec}
	}
	return nil
}

// Add adds a query with a finite distance. It panics unless q has the codec's dimension.
func (v *Sieve) Add(q []float32, distance float32) {
	var query quant.Query
	v.codec.EncodeQuery(&query, q)
	v.queries, v.reaches = append(v.queries, query), append(v.reaches, v.codec.Reach(&query, q, distance))
}

// sieveBytes of codes stay in the processor's first cache while all queries are compared with them.
const sieveBytes = 16 << 10

// Keep removes the slots of the live nodes whose vectors are further from each query than its
// distance, as far as their codes prove it. It returns the others, in the memory of slots. If the
// graph is damaged or closed, it removes none.
func (v *Sieve) Keep(slots []uint32) []uint32 {
	s := acquire()
	defer s.release()
	if !s.begin(v.graph) {
		return slots
	}
	s.visited.reset(s.limit) // the slots to remove
	err := v.graph.guard(func() error {
		for some := range slices.Chunk(slots, max(sieveBytes/s.arena.rowSize, 4)) {
			s.slots = append(s.slots[:0], some...)
			s.keepLive()
			for i := range v.queries {
				s.dropReached(&v.queries[i], &v.reaches[i])
			}
			for _, slot := range s.batch {
				s.visited.add(slot)
			}
		}
		return nil
	})
	if err != nil {
		return slots
	}
	return slices.DeleteFunc(slots, index.Bitset(s.visited.words).Contains)
}

// dropReached removes the nodes from the batch that may be within reach of a query.
func (s *searcher) dropReached(q *quant.Query, reach *quant.Reach) {
	s.scoreBy(q)
	furthest := reach.Most(math.Float32frombits(s.graph.lossMax.Load()))
	for i, d := range slices.Backward(s.scores) {
		if d <= furthest && reach.Covers(d, math.Float32frombits(s.arena.losses[s.batch[i]])) {
			s.batch = slices.Delete(s.batch, i, i+1)
		}
	}
}
