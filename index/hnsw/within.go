package hnsw

import (
	"context"
	"math"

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
