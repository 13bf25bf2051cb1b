package query

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/reqctx"
)

// Facet counts the matching points by their values at a payload path. The values with the most
// points come first, and values with equal counts are in ascending order. Counts are exact. A point
// with several values counts once for each value.
func (rd *Reader) Facet(ctx context.Context, name string, f api.Facet) ([]api.FacetHit, error) {
	col, err := rd.Readable(ctx, name, f.ShardKeys, filterCost(f.Filter))
	if err != nil {
		return nil, err
	}
	if f.Limit < 1 || f.Limit > api.MaxLimit {
		return nil, api.Errorf(api.KindUnprocessable,
			"limit: value %d invalid, must be from 1 to %d", f.Limit, api.MaxLimit)
	}
	if err := cmp.Or(col.Strict().Limit(f.Limit), col.Strict().ReadFilter(f.Filter)); err != nil && !reqctx.Composed(ctx) {
		return nil, err
	}
	return rd.FacetIn(ctx, col, f)
}

// FacetIn is like Facet, but does not apply the limits of the collection.
func (rd *Reader) FacetIn(ctx context.Context, col *catalog.Collection, f api.Facet) ([]api.FacetHit, error) {
	filter, err := col.CompileFilter(f.Filter)
	if err != nil {
		return nil, err
	}
	def, err := col.Fields.On(f.Key, api.FieldKeyword, api.FieldUUID, api.FieldInteger, api.FieldBool)
	if err != nil {
		return nil, err
	}
	if def == nil {
		return nil, api.Errorf(api.KindInvalid,
			"No appropriate index for faceting: `%s`. Create one of type keyword, uuid, integer or bool on this field", f.Key)
	}
	if err := rd.awaitIndex(ctx, col, def); err != nil {
		return nil, err
	}
	ctx, leave, err := rd.enter(ctx, col, admission.Light)
	if err != nil {
		return nil, err
	}
	defer leave()
	of := rd.Of(col)
	r := of.Request(filter)
	most := f.Limit
	if col.Width() > 1 && f.Keywords == nil { // a value may be rare in each shard, and frequent in all
		most = api.MaxLimit
	}
	found, err := Ask(of, func(_ int, s Shard) ([]api.FacetHit, error) { return s.Facet(ctx, r, def, f.Keywords, most) })
	if kind := api.KindOf(err); (kind == api.KindOverloaded || kind == api.KindTooLarge) && most > f.Limit {
		err = fmt.Errorf("count each value of `%s` in several shards (a filter leaves fewer values): %w", f.Key, err)
	}
	if err != nil {
		return nil, err
	}
	counts := slices.Concat(found...)
	if len(found) > 1 {
		counts = summed(counts)
	}
	if len(found) > 1 && f.Keywords == nil {
		slices.SortFunc(counts, payloadindex.MostFirst)
	}
	hits := make([]api.FacetHit, min(len(counts), f.Limit))
	copy(hits, counts)
	return hits, nil
}

// summed adds up the counts of equal values, and returns the values in ascending order.
func summed(counts []api.FacetHit) []api.FacetHit {
	slices.SortFunc(counts, func(a, b api.FacetHit) int { return payloadindex.CompareValues(a.Value, b.Value) })
	kept := counts[:0]
	for _, c := range counts {
		if n := len(kept); n > 0 && kept[n-1].Value == c.Value {
			kept[n-1].Count += c.Count
		} else {
			kept = append(kept, c)
		}
	}
	return kept
}
