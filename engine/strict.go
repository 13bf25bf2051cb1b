package engine

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/reqctx"
)

// checkStrictWrite checks the operations of a write against the collection's strict limits, if it
// has any.
func (co *Coordinator) checkStrictWrite(ctx context.Context, c *catalog.Collection, ops []api.Operation) error {
	limits := c.Strict()
	m := limits.Mode()
	if m == nil {
		return nil
	}
	if err := limits.Timeout(ctx); err != nil {
		return err
	}
	grows, written := false, 0
	for i := range ops {
		op := &ops[i]
		err := limits.Operation(op)
		if err == nil && op.Kind == api.OpUpsert && m.MaxPointsCount != nil {
			err = co.checkPointsCount(ctx, c, op.Points, *m.MaxPointsCount)
		}
		if err != nil {
			return err
		}
		written += max(len(op.Points), len(op.IDs), 1)
		switch op.Kind {
		case api.OpUpsert, api.OpUpdateVectors, api.OpSetPayload, api.OpOverwritePayload:
			grows = true
		}
	}
	if grows {
		if err := co.checkSizes(ctx, c, m); err != nil {
			return err
		}
	}
	return co.catalog.Rates.Write(c.ID, limits, written)
}

// checkPointsCount checks the limit on the number of points. At first it assumes that all given
// points are new. If that exceeds the limit, it looks up which of them already exist.
func (co *Coordinator) checkPointsCount(ctx context.Context, c *catalog.Collection, points []api.Point, limit int64) error {
	ctx = reqctx.RequireShards(ctx)
	of := co.fanout.reader.Of(c)
	count, err := co.fanout.reader.Of(c.Whole()).Count(ctx, of.Request(nil))
	if count += len(points); err != nil || int64(count) <= limit {
		return err
	}
	ids := make([]api.PointID, len(points))
	for i := range points {
		ids[i] = points[i].ID
	}
	err = of.Each(ctx, of.Request(nil), ids, api.Selection{}, func(shard.Point) error {
		count--
		return nil
	})
	return cmp.Or(err, catalog.Exceeded(int64(count), &limit, "points", "max_points_count"))
}

// checkSizes returns an error if the collection has reached one of its size limits.
func (co *Coordinator) checkSizes(ctx context.Context, c *catalog.Collection, m *api.StrictMode) error {
	if m.MaxVectorSizeBytes == nil && m.MaxPayloadSizeBytes == nil {
		return nil
	}
	reached := func(size int64, limit *int64, what, setting string) error {
		if limit == nil || size < *limit {
			return nil
		}
		return api.Errorf(api.KindLimited,
			"Max %s storage size limit of %d bytes reached, there are %d: the collection's %s forbids more",
			what, *limit, size, setting)
	}
	var info api.CollectionInfo
	if err := co.fanout.reader.Of(c.Whole()).AddInfo(reqctx.RequireShards(ctx), &info); err != nil {
		return err
	}
	return cmp.Or(reached(info.VectorBytes, m.MaxVectorSizeBytes, "vector", "max_collection_vector_size_bytes"),
		reached(info.PayloadBytes, m.MaxPayloadSizeBytes, "payload", "max_collection_payload_size_bytes"))
}
