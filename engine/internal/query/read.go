package query

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/storage"
)

// Retrieve returns the points with the given ids, in that order. It skips ids without a point.
func (rd *Reader) Retrieve(ctx context.Context, name string, request api.RetrieveRequest) ([]api.Record, error) {
	ids, s := request.IDs, request.Select
	col, err := rd.Readable(ctx, name, request.ShardKeys, max(len(ids), 1))
	if err != nil {
		return nil, err
	}
	sel, err := col.CompileSelection(s)
	if err != nil {
		return nil, err
	}
	ctx, leave, err := rd.enter(ctx, col, classOf(rowsOf(col, len(ids), &sel)))
	if err != nil {
		return nil, err
	}
	defer leave()
	of := rd.Of(col)
	r := of.Request(nil)
	r.Selection = sel
	const roomMax = 1024 // most ids of a long list may not exist
	records := make([]api.Record, 0, min(len(ids), roomMax))
	err = of.Each(ctx, r, ids, s, func(p shard.Point) error {
		record, err := p.Selected(ctx, r)
		records = append(records, record)
		return err
	})
	if err != nil {
		return nil, err
	}
	col.LabelAll(records)
	return records, nil
}

// Scroll returns a page of the matching points, ordered by id or by a payload value.
func (rd *Reader) Scroll(ctx context.Context, name string, p api.ScrollRequest) (page api.ScrollPage, err error) {
	col, err := rd.Readable(ctx, name, p.ShardKeys, filterCost(p.Filter))
	if err != nil {
		return page, err
	}
	if p.Limit < 1 || p.Limit > api.MaxLimit {
		return page, api.Errorf(api.KindUnprocessable,
			"limit: value %d invalid, must be from 1 to %d", p.Limit, api.MaxLimit)
	}
	if err := cmp.Or(col.Strict().Limit(p.Limit), col.Strict().ReadFilter(p.Filter)); err != nil && !reqctx.Composed(ctx) {
		return page, err
	}
	of := rd.Of(col)
	r := of.Request(nil)
	if r.Filter, err = col.CompileFilter(p.Filter); err != nil {
		return page, err
	}
	if r.Selection, err = col.CompileSelection(p.Select); err != nil {
		return page, err
	}
	var o *schema.Order
	if p.OrderBy != nil {
		if p.Offset != nil {
			return page, api.Errorf(api.KindInvalid,
				"offset cannot be given together with order_by, go on with start_from")
		}
		if o, err = col.CompileOrder(p.OrderBy); err != nil {
			return page, err
		}
		if err := rd.awaitIndex(ctx, col, o.Field); err != nil {
			return page, err
		}
	}
	ctx, leave, err := rd.enter(ctx, col, classOf(rowsOf(col, p.Limit, &r.Selection)))
	if err != nil {
		return page, err
	}
	defer leave()
	r.Now = rd.Now()
	if o == nil {
		page, err = of.scroll(ctx, r, p)
	} else {
		page.Points, err = of.scrollOrdered(ctx, r, nil, o, p.Limit)
	}
	col.LabelAll(page.Points)
	return page, err
}

// MatchingIDs returns the ids of the points that a write by filter of this kind selects, and the
// bytes of their payloads. It stops as soon as there are more than idsMax ids or bytesMax bytes.
func (rd *Reader) MatchingIDs(ctx context.Context, col *catalog.Collection, kind api.OperationKind,
	filter *schema.Filter, idsMax, bytesMax int) (ids []api.PointID, bytes int, err error) {
	ctx, leave, err := rd.enter(ctx, col, admission.Light)
	if err != nil {
		return nil, 0, err
	}
	defer leave()
	more := true
	for _, s := range col.Shards {
		err = s.EachMatching(ctx, shard.LiveAt(kind, rd.Now()), nil, idsMax, filter,
			func(_ *storage.Snapshot, id api.PointID, row storage.PointRow) (bool, error) {
				ids, bytes = append(ids, id), bytes+len(row.Payload)
				more = len(ids) <= idsMax && bytes <= bytesMax
				return more, nil
			})
		if err != nil || !more {
			break
		}
	}
	return ids, bytes, err
}

// Selected returns the result of Shard.Selected for each shard of a collection.
func (rd *Reader) Selected(ctx context.Context, col *catalog.Collection, p *shard.Pending) (slots [][]uint32, err error) {
	ctx, leave, err := rd.enter(ctx, col, admission.Light)
	if err != nil {
		return nil, err
	}
	defer leave()
	slots = make([][]uint32, len(col.Shards))
	for i, s := range col.Shards {
		if slots[i], err = s.Selected(ctx, p); err != nil {
			return nil, err
		}
	}
	return slots, nil
}

// Count returns the exact number of matching points.
func (rd *Reader) Count(ctx context.Context, name string, r api.CountRequest) (int, error) {
	col, err := rd.Readable(ctx, name, r.ShardKeys, filterCost(r.Filter))
	if err != nil {
		return 0, err
	}
	if err := col.Strict().ReadFilter(r.Filter); err != nil && !reqctx.Composed(ctx) {
		return 0, err
	}
	return rd.CountIn(ctx, col, r.Filter)
}

// HasMatch reports whether any point matches. The server calls it for its own checks, so the limits
// that the collection sets for its clients do not apply.
func (rd *Reader) HasMatch(ctx context.Context, name string, f *api.Filter) (bool, error) {
	col, err := rd.Catalog.View(name)
	if err != nil {
		return false, err
	}
	n, err := rd.CountIn(ctx, col, f)
	return n > 0, err
}

// CountIn is like Count, but does not apply the limits of the collection.
func (rd *Reader) CountIn(ctx context.Context, col *catalog.Collection, f *api.Filter) (int, error) {
	filter, err := col.CompileFilter(f)
	if err != nil {
		return 0, err
	}
	ctx, leave, err := rd.enter(ctx, col, admission.Light)
	if err != nil {
		return 0, err
	}
	defer leave()
	of := rd.Of(col)
	return of.Count(ctx, of.Request(filter))
}

// UsageIn is like CountIn, and also returns the bytes of the points.
func (rd *Reader) UsageIn(ctx context.Context, col *catalog.Collection, f *api.Filter) (sum api.TenantUsage, err error) {
	filter, err := col.CompileFilter(f)
	if err != nil {
		return sum, err
	}
	ctx, leave, err := rd.enter(ctx, col, admission.Light)
	if err != nil {
		return sum, err
	}
	defer leave()

	of := rd.Of(col)
	r := of.Request(filter)
	usages, err := Ask(of, func(_ int, s Shard) (api.TenantUsage, error) { return s.Usage(ctx, r) })
	for _, u := range usages {
		sum = sum.Plus(u)
	}
	return sum, err
}

// Readable returns a collection for a request that reads it, or an error if the request exceeds the
// collection's limits. cost is the number of tokens that the request takes from the rate limit.
// If keys is not nil, the result is their view.
func (rd *Reader) Readable(ctx context.Context, name string, keys *api.ShardSelector, cost int) (*catalog.Collection, error) {
	col, err := rd.Catalog.View(name)
	if err != nil {
		return nil, err
	}
	if col, err = col.Select(keys); err != nil {
		return nil, err
	}
	col = col.For(ctx)
	if err := col.Strict().Timeout(ctx); err != nil {
		return nil, err
	}
	if err := catchUp(ctx, col); err != nil {
		return nil, err
	}
	return col, rd.Catalog.Rates.Read(col, cost, 0)
}

// catchUp lets a request with a deferred check read a collection. Distributed shards make their own
// checks, so the request's check runs at the same time.
func catchUp(ctx context.Context, col *catalog.Collection) error {
	if col.Distributed {
		reqctx.StartDeferredCheck(ctx)
		return nil
	}
	return reqctx.CatchUp(ctx)
}

// awaitIndex waits until a payload index is ready.
func (rd *Reader) awaitIndex(ctx context.Context, col *catalog.Collection, d *payloadindex.Spec) error {
	pending, err := rd.AwaitField(ctx, col.ID, d.Name, true)
	if err != nil || !pending {
		return err
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return api.Errorf(api.KindClosed, "shutting down")
}
