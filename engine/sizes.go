package engine

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
)

// collectionSize is what strict mode can limit of a collection.
type collectionSize struct{ points, vectorBytes, payloadBytes int64 }

// sizeBounds spares writes to a collection with very many shards from asking all of them for their
// sizes. It adds the most that each write may add to the last measured size, and measures again
// only if this bound reaches a limit or has become old. So one client has the same writes
// refused as if the server always measured. Writes that overlap a measurement, and those of other
// nodes, count after at most sizeBoundAgeMax.
//
// The zero value is ready to use.
type sizeBounds struct {
	mu     sync.Mutex // guards bounds
	bounds map[uint32]sizeBound
}

type sizeBound struct {
	collectionSize
	measured time.Time
}

const sizeBoundAgeMax = time.Second

func (b sizeBound) old() bool { return time.Since(b.measured) >= sizeBoundAgeMax }

// before returns the size of a view's whole collection before a write. If fits accepts the result,
// it may be larger than the true size. Otherwise it comes from measure.
func (s *sizeBounds) before(c *catalog.Collection, ops []api.Operation, fits func(collectionSize) bool,
	measure func() (collectionSize, error)) (collectionSize, error) {
	if c.Whole().Width() <= api.MaxShards {
		return measure()
	}
	s.mu.Lock()
	bound := s.bounds[c.ID]
	if bound.old() || !fits(bound.collectionSize) {
		s.mu.Unlock() // remote shards take their time
		size, err := measure()
		if err != nil {
			return size, err
		}
		bound = sizeBound{size, time.Now()}
		s.mu.Lock()
		maps.DeleteFunc(s.bounds, func(_ uint32, b sizeBound) bool { return b.old() })
	}
	defer s.mu.Unlock()
	if s.bounds == nil {
		s.bounds = map[uint32]sizeBound{}
	}
	s.bounds[c.ID] = bound.after(c, ops)
	return bound.collectionSize, nil
}

// after returns a bound for the size after some operations. It is old if they have no bound.
func (b sizeBound) after(c *catalog.Collection, ops []api.Operation) sizeBound {
	if slices.ContainsFunc(ops, func(op api.Operation) bool { return op.Kind != api.OpUpsert && op.Kind.WritesPayload() }) {
		return sizeBound{}
	}
	const (
		componentBytes = 8                        // of a sparse vector; a dense one has half as many
		stampBytes     = 2 * api.MaxShardKeyBytes // for the tenant field
	)
	dense := 0 // a text or a passage gets its vectors later
	for _, spec := range c.Specs {
		dense += spec.Dim
	}
	for _, op := range ops {
		for _, p := range op.Points {
			components := dense
			for i := range p.Vectors {
				components += len(p.Vectors[i].Values)
			}
			b.points++
			b.vectorBytes += int64(componentBytes * components)
			b.payloadBytes += int64(len(p.Payload) + stampBytes)
		}
	}
	return b
}
