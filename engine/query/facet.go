package query

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/fields"
	"github.com/vectord/vectord/internal/admission"
)

// Facet counts the matching points by their values at a payload path. The values with the most
// points come first, and values with equal counts are in ascending order. Counts are exact. A point
// with several values counts once for each value.
func (db *Reader) Facet(ctx context.Context, name string, f vectord.Facet) ([]vectord.FacetHit, error) {
	col, err := db.Readable(ctx, name, 1)
	if err != nil {
		return nil, err
	}
	if f.Limit < 1 || f.Limit > vectord.MaxLimit {
		return nil, vectord.Errorf(vectord.KindUnprocessable,
			"limit: value %d invalid, must be from 1 to %d", f.Limit, vectord.MaxLimit)
	}
	if err := cmp.Or(col.Strict().Limit(f.Limit), col.Strict().ReadFilter(f.Filter)); err != nil {
		return nil, err
	}
	filter, err := col.CompileFilter(f.Filter)
	if err != nil {
		return nil, err
	}
	def, err := col.Fields.On(f.Key, vectord.FieldKeyword, vectord.FieldUUID, vectord.FieldInteger, vectord.FieldBool)
	if err != nil {
		return nil, err
	}
	if def == nil {
		return nil, vectord.Errorf(vectord.KindInvalid,
			"No appropriate index for faceting: `%s`. Create one of type keyword, uuid, integer or bool on this field", f.Key)
	}
	if err := db.awaitIndex(ctx, col, def); err != nil {
		return nil, err
	}
	ctx, leave, err := db.enter(ctx, col, admission.Light)
	if err != nil {
		return nil, err
	}
	defer leave()
	of := db.Of(col)
	r := of.Request(filter)
	most := f.Limit
	if col.Width() > 1 { // a value may be rare in each shard, and frequent in all
		most = vectord.MaxLimit
	}
	found, err := Ask(of, func(_ int, s Shard) ([]vectord.FacetHit, error) { return s.Facet(ctx, r, def, most) })
	if vectord.KindOf(err) == vectord.KindOverloaded && most > f.Limit {
		err = fmt.Errorf("count each value of `%s` in several shards (a filter leaves fewer values): %w", f.Key, err)
	}
	if err != nil {
		return nil, err
	}
	counts := found[0]
	if len(found) > 1 {
		counts = summed(slices.Concat(found...))
		slices.SortFunc(counts, fields.MostFirst)
	}
	hits := make([]vectord.FacetHit, min(len(counts), f.Limit))
	copy(hits, counts)
	return hits, nil
}

// summed adds up the counts of equal values.
func summed(counts []vectord.FacetHit) []vectord.FacetHit {
	slices.SortFunc(counts, func(a, b vectord.FacetHit) int { return fields.CompareValues(a.Value, b.Value) })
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
