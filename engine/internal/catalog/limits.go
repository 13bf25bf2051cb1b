package catalog

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/internal/reqctx"
)

// Limits are the limits that a collection sets for its clients. Without a strict mode, every check
// passes.
//
// The limits are checked when a request arrives, before anything is written to the log. Everything
// in the log is applied, even if the limits have changed since. So all replicas stay equal.
type Limits struct {
	mode   *api.StrictMode // nil: off
	fields payloadindex.Specs
}

// limitsOf returns the limits of a collection with these payload indexes.
func limitsOf(mode *api.StrictMode, indexes payloadindex.Specs) Limits {
	if mode == nil || mode.Enabled == nil || !*mode.Enabled {
		return Limits{}
	}
	return Limits{mode, indexes}
}

// Mode returns the settings, or nil if strict mode is off.
func (l Limits) Mode() *api.StrictMode { return l.mode }

// Exceeded returns an error if a value is above a limit. name describes the value, and setting is
// the client's name for the limit. The error message contains both.
func Exceeded[T int | int64 | float64](value T, limit *T, name, setting string) error {
	if limit == nil || value <= *limit {
		return nil
	}
	return api.Errorf(api.KindLimited, `Limit exceeded %v > %v for "%s": the collection's %s forbids it`,
		value, *limit, name, setting)
}

// Timeout checks the timeout that a request sets.
func (l Limits) Timeout(ctx context.Context) error {
	if l.mode == nil {
		return nil
	}
	if seconds, ok := reqctx.Timeout(ctx); ok {
		return Exceeded(seconds, l.mode.MaxTimeout, "timeout", "max_timeout")
	}
	return nil
}

// Limit checks the limit of a request for hits or points.
func (l Limits) Limit(limit int) error {
	if l.mode == nil {
		return nil
	}
	return Exceeded(limit, l.mode.MaxQueryLimit, "limit", "max_query_limit")
}

// Batch checks the number of queries in one request.
func (l Limits) Batch(queries int) error {
	if l.mode == nil {
		return nil
	}
	return Exceeded(queries, l.mode.SearchMaxBatchSize, "search batch", "search_max_batchsize")
}

// Query checks a query and its prefetches.
func (l Limits) Query(q *api.Query) error {
	m := l.mode
	if m == nil {
		return nil
	}
	p := &q.Params
	if p.Exact && m.SearchAllowExact != nil && !*m.SearchAllowExact {
		return api.Errorf(api.KindLimited, `"exact": true is forbidden by the collection's search_allow_exact, false`)
	}
	err := cmp.Or(Exceeded(q.Limit, m.MaxQueryLimit, "limit", "max_query_limit"),
		Exceeded(p.HNSWEf, m.SearchMaxHNSWEf, "hnsw_ef", "search_max_hnsw_ef"),
		Exceeded(p.Quantization.Oversampling, m.SearchMaxOversampling, "oversampling", "search_max_oversampling"),
		l.checkFilter(q.Filter, m.UnindexedFilteringRetrieve, "unindexed_filtering_retrieve"))
	err = cmp.Or(err, l.ReadFilter(p.Corpus()))
	if q.Formula != nil {
		err = cmp.Or(err, l.checkExpression(&q.Formula.Expression))
	}
	for i := range q.Prefetch {
		err = cmp.Or(err, l.Query(&q.Prefetch[i]))
	}
	return err
}

// checkExpression checks the payload paths that an expression reads.
func (l Limits) checkExpression(e *api.Expression) (err error) {
	if e.Key != "" {
		err = l.ReadPath(e.Key)
	}
	if e.Condition != nil {
		err = cmp.Or(err, l.ReadFilter(&api.Filter{Must: []api.Condition{*e.Condition}}))
	}
	for i := range e.Args {
		err = cmp.Or(err, l.checkExpression(&e.Args[i]))
	}
	return err
}

// ReadPath checks a payload path that a request reads outside of filters.
func (l Limits) ReadPath(path string) error {
	m := l.mode
	if m == nil || m.UnindexedFilteringRetrieve == nil || *m.UnindexedFilteringRetrieve {
		return nil
	}
	w := filterWalk{Limits: l, unindexed: "unindexed_filtering_retrieve"}
	return w.indexed(path)
}

// ReadFilter checks the filter of a request that reads.
func (l Limits) ReadFilter(f *api.Filter) error {
	m := l.mode
	if m == nil {
		return nil
	}
	return l.checkFilter(f, m.UnindexedFilteringRetrieve, "unindexed_filtering_retrieve")
}

// checkFilter checks a filter. If unindexed points to false, every path in the filter needs a
// payload index. setting is the name of the setting that has this value.
func (l Limits) checkFilter(f *api.Filter, unindexed *bool, setting string) error {
	if f.Empty() {
		return nil
	}
	m := l.mode
	w := filterWalk{Limits: l}
	if unindexed != nil && !*unindexed {
		w.unindexed = setting
	}
	if err := w.filter(f, ""); err != nil {
		return err
	}
	return Exceeded(w.conditions, m.FilterMaxConditions, "filter conditions", "filter_max_conditions")
}

// filterWalk visits all conditions of a filter.
type filterWalk struct {
	Limits
	unindexed  string // name of the setting that requires payload indexes; "" if none does
	conditions int    // counted so far
}

func (w *filterWalk) filter(f *api.Filter, scope string) error {
	lists := [][]api.Condition{f.Must, f.Should, f.MustNot}
	if f.MinShould != nil {
		lists = append(lists, f.MinShould.Conditions)
	}
	for _, list := range lists {
		for i := range list {
			if err := w.condition(&list[i], scope); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *filterWalk) condition(c *api.Condition, scope string) error {
	switch {
	case c.Filter != nil:
		return w.filter(c.Filter, scope)
	case c.Nested != nil:
		return w.filter(c.Nested.Filter, scope+strings.TrimSuffix(c.Nested.Key, "[]")+"[].")
	}
	w.conditions++
	switch {
	case c.HasID != nil:
		return w.size(len(*c.HasID))
	case c.IsEmpty != "":
		return w.indexed(scope + c.IsEmpty)
	case c.IsNull != "":
		return w.indexed(scope + c.IsNull)
	case c.Field == nil:
		return nil
	}
	return cmp.Or(w.size(sizeOf(c.Field)), w.indexed(scope+c.Field.Key, payloadindex.Suitable(c.Field)...))
}

func (w *filterWalk) size(n int) error {
	return Exceeded(n, w.mode.ConditionMaxSize, "condition size", "condition_max_size")
}

// sizeOf returns the number of elements in a condition: values of its lists and points of its
// polygon.
func sizeOf(f *api.FieldCondition) (n int) {
	if m := f.Match; m != nil {
		for _, list := range []*[]api.Scalar{m.Any, m.Except} {
			if list != nil {
				n += len(*list)
			}
		}
	}
	if p := f.GeoPolygon; p != nil {
		n += len(p.Exterior)
		for _, interior := range p.Interiors {
			n += len(interior)
		}
	}
	return n
}

// indexed returns an error if the path needs a payload index and has none. If types are given, the
// index must have one of these types.
func (w *filterWalk) indexed(name string, types ...api.FieldType) error {
	if w.unindexed == "" {
		return nil
	}
	found, err := w.fields.On(name, types...)
	if found != nil || err != nil {
		return err
	}
	of := ""
	if len(types) > 0 {
		of = fmt.Sprintf(" of one of the following types: %v", types)
	}
	return api.Errorf(api.KindLimited, "Index required but not found for %q%s: the collection's %s is false",
		name, of, w.unindexed)
}

// Operation checks one operation of a write. It does not check how large the collection becomes.
func (l Limits) Operation(op *api.Operation) error {
	m := l.mode
	if m == nil {
		return nil
	}
	return cmp.Or(l.checkFilter(op.Filter, m.UnindexedFilteringUpdate, "unindexed_filtering_update"),
		l.checkFilter(op.UpdateFilter, m.UnindexedFilteringUpdate, "unindexed_filtering_update"),
		Exceeded(len(op.Points), m.UpsertMaxBatchSize, "upsert limit", "upsert_max_batchsize"),
		l.checkVectors(op.Points))
}

func (l Limits) checkVectors(points []api.Point) error {
	m := l.mode
	for i := range points {
		for j := range points[i].Vectors {
			v := &points[i].Vectors[j]
			var err error
			switch v.Kind {
			case api.MultiVector:
				err = Exceeded(v.Rows, m.Multivector[v.Name].MaxVectors, "multivector", "multivector_config.max_vectors")
			case api.SparseVector:
				err = Exceeded(len(v.Indices), m.Sparse[v.Name].MaxLength, "sparse vector", "sparse_config.max_length")
			}
			if err != nil {
				return fmt.Errorf("%w (points[%d], id %s)", err, i, points[i].ID)
			}
		}
	}
	return nil
}

// NewIndex checks whether the collection may get another payload index.
func (l Limits) NewIndex(name string) error {
	if l.mode == nil || l.fields.ByName(name) != nil {
		return nil
	}
	return Exceeded(len(l.fields)+1, l.mode.MaxPayloadIndexCount, "payload indexes", "max_payload_index_count")
}
