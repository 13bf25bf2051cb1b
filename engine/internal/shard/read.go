package shard

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/yield"
	"github.com/vectord/vectord/storage"
)

// This file and point.go answer reads from a shard in this DB. They contain the methods with which
// *Shard implements query.Shard.

// Scroll returns the first matching points ordered by id.
func (s *Shard) Scroll(ctx context.Context, r *Request, p api.ScrollRequest) (page api.ScrollPage, err error) {
	var pace yield.Pace
	bytes := 0
	err = s.EachMatching(ctx, r.Now, p.Offset, p.Limit+1, r.Filter,
		func(snapshot *storage.Snapshot, id api.PointID, row storage.PointRow) (bool, error) {
			pace.Next()
			if len(page.Points) == p.Limit {
				page.Next = new(id)
				return false, nil
			}
			record, err := s.record(ctx, r, snapshot.Reader, id, row)
			if err != nil {
				return false, err
			}
			if bytes += record.Bytes(); p.MaxBytes > 0 && bytes >= p.MaxBytes && len(page.Points) > 0 {
				page.Next = new(id)
				return false, nil
			}
			page.Points = append(page.Points, record)
			return true, nil
		})
	return page, err
}

// ScrollOrdered returns up to limit matching points, ordered by their values of o.Field and then by
// id.
func (s *Shard) ScrollOrdered(ctx context.Context, r *Request, o *schema.Order, limit int) ([]api.Record, error) {
	var found []schema.OrderedPoint
	var snapshot *storage.Snapshot
	err := s.settled(ctx, r.Filter, r.Now, func(m *payloadindex.Matches) error {
		snapshot = s.Store.NewSnapshot()
		slots, err := s.Fields.InOrder(o.Field, m.AsFilter(), o.By.Descending, o.From, limit)
		for _, slot := range slots {
			if p, ok := s.slots.get(slot.Slot); ok {
				found = append(found, schema.OrderedPoint{Value: slot.Value, ID: p.id})
			}
		}
		return err
	})
	if snapshot != nil {
		defer snapshot.Close()
	}
	if err != nil {
		return nil, err
	}
	slices.SortFunc(found, o.Compare)
	found = found[:min(len(found), limit)]
	records := make([]api.Record, len(found))
	var read admission.Steps
	for i, p := range found {
		if err := read.Next(ctx); err != nil {
			return nil, err
		}
		row, ok, err := snapshot.Point(s.ID, p.ID)
		if err == nil && !ok {
			err = fmt.Errorf("point %s has a slot and no row", p.ID)
		}
		if err != nil {
			return nil, err
		}
		if records[i], err = s.record(ctx, r, snapshot.Reader, p.ID, row); err != nil {
			return nil, err
		}
		records[i].Order = o.ValueOf(p.Value)
	}
	return records, nil
}

// live returns the number of points that have not expired yet, and the slots of the expired ones.
func (s *Shard) live(now int64) (points int, expired []uint32) {
	s.applying.RLock() // so that both numbers are of the same moment
	defer s.applying.RUnlock()
	expired = s.expiry.expired(now, math.MaxInt)
	return int(s.Points.Load()) - len(expired), expired
}

// Count returns the number of matching points.
func (s *Shard) Count(ctx context.Context, r *Request) (int, error) {
	points, expired := s.live(r.Now)
	if r.Filter == nil {
		return points, nil
	}
	found, err := s.matches(ctx, r.Filter, false)
	if err != nil {
		return 0, err
	}
	if len(expired) > 0 {
		found = s.without(found, expired)
	}
	return found.Count, nil
}

// Facet counts the matching points by the values of a field. The values are in the order of
// payloadindex.MostFirst, and most limits their number. chosen is as in api.Facet, and may be nil.
func (s *Shard) Facet(ctx context.Context, r *Request, d *payloadindex.Spec, chosen *api.Keywords,
	most int) (counts []api.FacetHit, err error) {
	reserve := func(bytes int) error { return reqctx.ReserveWork(ctx, bytes) }
	err = s.settled(ctx, r.Filter, r.Now, func(found *payloadindex.Matches) error {
		if chosen == nil {
			counts, err = s.Fields.Counts(d, found.AsFilter(), most, reserve, s.payloadIn)
		} else {
			counts, err = s.Fields.CountKeywords(d, found.AsFilter(), chosen, most, reserve, s.payloadIn)
		}
		return err
	})
	return counts, err
}

// Frequencies tells how rare some terms are.
type Frequencies = payloadindex.Frequencies

// Terms are components of the sparse vectors of one name, or tokens of one text index with scoring.
type Terms struct {
	Vectors    *vectorindex.Spec // nil for tokens
	Components []uint32
	Field      *payloadindex.Spec // nil for components
	Tokens     []string
}

// Len returns the number of terms.
func (t *Terms) Len() int { return len(t.Components) + len(t.Tokens) }

// Frequencies counts the matching points that have a sparse vector or a text, and how many of them
// have each term. Without a filter, it also counts the vectors of expired points.
func (s *Shard) Frequencies(ctx context.Context, r *Request, t *Terms) (f Frequencies, err error) {
	if t.Field != nil {
		err = s.settled(ctx, r.Filter, r.Now, func(found *payloadindex.Matches) error {
			f, err = s.Fields.Frequencies(t.Field, t.Tokens, found.AsFilter())
			return err
		})
		return f, err
	}
	switch v := s.VectorsOf(t.Vectors.Number); {
	case v == nil || v.sparse == nil:
		f.Having = make([]int, len(t.Components))
	case r.Filter == nil:
		f.Documents, f.Having = v.sparse.Len(), make([]int, len(t.Components))
		for i, component := range t.Components {
			f.Having[i] = v.sparse.DF(component)
		}
	default:
		err = s.settled(ctx, r.Filter, r.Now, func(found *payloadindex.Matches) error {
			f.Documents, f.Having = v.sparse.CountIn(found.AsFilter(), t.Components)
			return nil
		})
	}
	return f, err
}

// Slice returns the ids of the matching points in a slice of the shard, in any order.
func (s *Shard) Slice(ctx context.Context, r *Request, part api.Slice) (ids []api.PointID, err error) {
	err = s.eachID(ctx, r, func(id api.PointID) {
		if id.Hash()%uint64(part.Total) == uint64(part.Index) {
			ids = append(ids, id)
		}
	})
	return ids, err
}

// Sample returns up to n random matching points.
func (s *Shard) Sample(ctx context.Context, r *Request, n int) (Sample, error) {
	sample := Sample{most: n}
	err := s.eachID(ctx, r, sample.offer)
	return sample, err
}

// eachID calls fn for the id of each matching point.
func (s *Shard) eachID(ctx context.Context, r *Request, fn func(api.PointID)) error {
	return s.settled(ctx, r.Filter, r.Now, func(found *payloadindex.Matches) error {
		allow := found.AsFilter().Allow()
		for slot := range s.slots.limit() {
			if allow != nil && !allow(slot) {
				continue
			}
			if p, ok := s.slots.get(slot); ok {
				fn(p.id)
			}
		}
		return nil
	})
}

// Info returns the numbers and the status of the shard.
func (s *Shard) Info(ctx context.Context, r *Request) (api.CollectionInfo, error) {
	points, expired := s.live(r.Now)
	info := api.CollectionInfo{Status: api.StatusGreen, Points: points,
		PayloadBytes: max(s.payload.Load(), 0), Fields: map[string]api.FieldInfo{},
		Recall: map[string]api.RecallState{}, IndexBytes: map[string]int64{}}
	for _, d := range r.Schema.Fields {
		info.Fields[d.Name] = api.FieldInfo{Points: s.Fields.Points(d.Number, expired)}
	}
	for _, spec := range r.Schema.Specs {
		if bytes, ok := s.indexBytes(spec.Number); ok {
			info.IndexBytes[spec.Name] = bytes
		}
		if spec.Kind != api.DenseVector {
			continue
		}
		if Backfills(spec) {
			info.Embedding = new(api.EmbeddingProgress)
			_, info.Embedding.Embedded = s.Fields.Without(spec.Number)
			if waiting, err := s.waitingSlots(ctx, spec, false); err != nil {
				return info, err
			} else if waiting != nil {
				info.Embedding.Waiting = int(waiting.GetCardinality())
				info.VectorBytes += 4 * int64(spec.Dim) * int64(info.Embedding.Waiting) // limits must see them coming
			}
		}
		if v := s.VectorsOf(spec.Number); v != nil && v.Recall.Unknown(v.Dense, &spec.HNSW) {
			info.Status = api.StatusYellow
		}
		info.Recall[spec.Name] = s.RecallState(spec) // after the status, so that green has no older recall
	}
	for _, v := range *s.vectors.Load() {
		info.VectorBytes += v.bytes(r.Schema)
		if v.sparse != nil {
			info.IndexedVectors += v.sparse.Len()
			continue
		}
		info.IndexedVectors += v.Dense.Indexed()
		work := v.Dense.Status()
		switch err := cmp.Or(work.Err, v.Recall.Err(v.Dense)); {
		case err != nil:
			info.Status, info.Problem = api.StatusRed, err.Error()
		case !work.Busy || info.Status == api.StatusRed:
		case s.Indexing.Budget.IndexingPaused():
			info.Status = api.StatusGrey
		default:
			info.Status = api.StatusYellow
		}
	}
	return info, nil
}

// Memories returns the memories that the given function finds in this shard.
func (s *Shard) Memories(_ context.Context, _ *api.MemoryQuery,
	rank func(*Shard) ([]backend.MemoryHit, error)) ([]backend.MemoryHit, error) {
	return rank(s)
}
