package shard

import (
	"context"
	"errors"
	"time"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/recall"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
)

// MostUrgent returns the vector name of the shard whose recall should be measured next. If several
// are due, it returns the first in the order of recall.Subject.Before.
func (s *Shard) MostUrgent(collection string, c *schema.Schema, now time.Time) (found recall.Subject, ok bool) {
	for _, v := range *s.vectors.Load() {
		spec := c.SpecOf(v.number)
		if spec == nil || v.Dense == nil || v.Dense.Stopped() || !v.Recall.Due(v.Dense, spec, now) {
			continue
		}
		due := recall.Subject{Collection: collection, Spec: spec, Index: v.Dense, Estimate: &v.Recall, Shard: &measuredShard{s, c}}
		if !ok || due.Before(&found) {
			found, ok = due, true
		}
	}
	return found, ok
}

// measuredShard implements recall.Shard.
type measuredShard struct {
	shard  *Shard
	schema *schema.Schema
}

func (m *measuredShard) ID() uint32       { return m.shard.ID }
func (m *measuredShard) Through() uint64  { return m.shard.through.Load() }
func (m *measuredShard) SlotsEnd() uint32 { return m.shard.slots.limit() }

func (m *measuredShard) Point(slot uint32) (recall.Point, bool) {
	p, ok := m.shard.slots.get(slot)
	return recall.Point{ID: p.id, Version: p.version}, ok
}

// Search implements recall.Shard. It leaves Request.Now at 0, so that it also finds points that
// have expired and are not removed yet. The measurement expects them among the hits.
func (m *measuredShard) Search(ctx context.Context, spec *vectorindex.Spec, query []float32,
	avoid *uint32, wanted, ef int) (hits []api.Hit, ok bool, err error) {
	s := Search{Request: Request{Schema: m.schema}, Query: &api.Query{Params: api.SearchParams{HNSWEf: ef}},
		Spec: spec, Distance: spec.Compare(), Order: spec.Distance, Vector: api.Dense(query),
		Wanted: wanted, probe: true, avoid: avoid, scan: ef == recall.EfOfScan}
	hits, err = s.attempt(ctx, m.shard, false)
	if errors.Is(err, errChanged) {
		return nil, false, nil
	}
	return hits, true, err
}

// restoreRecall takes over the measurement from before the start. live has the slots with a vector
// of the spec.
func (s *Shard) restoreRecall(spec *vectorindex.Spec, live *roaring.Bitmap) {
	v := s.VectorsOf(spec.Number)
	if v == nil || v.Dense == nil {
		return
	}
	v.Recall.Restore(v.Dense, &spec.HNSW, func(through uint64) (kept int) {
		for slot := range roaring.Values(live) {
			if p, _ := s.slots.get(slot); p.version <= through {
				kept++
			}
		}
		return kept
	})
}

// RecallState returns the last measured recall of a vector name.
func (s *Shard) RecallState(spec *vectorindex.Spec) (r api.RecallState) {
	if v := s.VectorsOf(spec.Number); v != nil && v.Dense != nil {
		r = v.Recall.RecallState(v.Dense, &spec.HNSW)
	}
	return r
}
