package query

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/storage"
)

// partitioned is a shard in a read of several shard keys. It puts the ids that it returns into the
// partition of its key, so that equal ids of different keys stay different points. The hits of
// searches get their partitions when they are merged.
type partitioned struct {
	Shard
	partition uint32
}

func (s partitioned) Lookup(ctx context.Context, r *shard.Request, rows storage.Reader, ids []api.PointID,
	needed api.Selection) (shard.Lookup, error) {
	lookup, err := s.Shard.Lookup(ctx, r, rows, ids, needed)
	return func(id api.PointID) (shard.Point, bool, error) {
		p, ok, err := lookup(id.InPartition(0))
		p.ID = id
		if p.Record != nil {
			p.Record.ID = id
		}
		return p, ok, err
	}, err
}

func (s partitioned) Scroll(ctx context.Context, r *shard.Request, p api.ScrollRequest) (api.ScrollPage, error) {
	page, err := s.Shard.Scroll(ctx, r, p)
	s.markRecords(page.Points)
	return page, err
}

func (s partitioned) ScrollOrdered(ctx context.Context, r *shard.Request, o *schema.Order, limit int) ([]api.Record, error) {
	records, err := s.Shard.ScrollOrdered(ctx, r, o, limit)
	s.markRecords(records)
	return records, err
}

func (s partitioned) Slice(ctx context.Context, r *shard.Request, part api.Slice) ([]api.PointID, error) {
	ids, err := s.Shard.Slice(ctx, r, part)
	s.markIDs(ids)
	return ids, err
}

func (s partitioned) Sample(ctx context.Context, r *shard.Request, n int) (shard.Sample, error) {
	sample, err := s.Shard.Sample(ctx, r, n)
	s.markIDs(sample.IDs)
	return sample, err
}

func (s partitioned) markRecords(records []api.Record) {
	for i := range records {
		records[i].ID = records[i].ID.InPartition(s.partition)
	}
}

func (s partitioned) markIDs(ids []api.PointID) {
	for i := range ids {
		ids[i] = ids[i].InPartition(s.partition)
	}
}

func markHits(hits []api.Hit, partition uint32) {
	for i := range hits {
		hits[i].ID = hits[i].ID.InPartition(partition)
	}
}
