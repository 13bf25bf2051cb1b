package catalog

import (
	"cmp"
	"context"
	"fmt"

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
	config *api.CollectionConfig
	fields payloadindex.Specs

	ofTenant bool // requests use a tenant's view, so their filters need not name the tenant
}

// limitsOf returns the limits of a collection with these payload indexes.
func limitsOf(config *api.CollectionConfig, indexes payloadindex.Specs, ofTenant bool) Limits {
	if config.StrictMode == nil || !enabled(config.StrictMode.Enabled) {
		return Limits{}
	}
	return Limits{config.StrictMode, config, indexes, ofTenant}
}

func enabled(setting *bool) bool  { return setting != nil && *setting }
func disabled(setting *bool) bool { return setting != nil && !*setting }

// Mode returns the settings, or nil if strict mode is off.
func (l Limits) Mode() *api.StrictMode { return l.mode }

// exceeded returns an error if a value is above a limit. name describes the value, and setting is
// the client's name for the limit. The error message contains both.
func exceeded[T int | float64](value T, limit *T, name, setting string) error {
	if limit == nil || value <= *limit {
		return nil
	}
	return forbidden(setting, "Limit exceeded %v > %v for %q", value, *limit, name)
}

// above reports whether there is a limit and the value exceeds it.
func above(value int, limit *int) bool { return limit != nil && value > *limit }

// forbidden returns the error for a request that a setting forbids. The format begins with the
// phrase by which programs for Qdrant recognize the error.
func forbidden(setting, format string, args ...any) error {
	return api.Errorf(api.KindLimited, "%s: the collection's %s forbids it", fmt.Sprintf(format, args...), setting)
}

// Timeout checks the timeout that a request sets.
func (l Limits) Timeout(ctx context.Context) error {
	if l.mode == nil {
		return nil
	}
	if seconds, ok := reqctx.Timeout(ctx); ok {
		return exceeded(seconds, l.mode.MaxTimeout, "timeout", "max_timeout")
	}
	return nil
}

// Limit checks the limit of a request for hits or points.
func (l Limits) Limit(limit int) error {
	if l.mode == nil {
		return nil
	}
	return exceeded(limit, l.mode.MaxQueryLimit, "limit", "max_query_limit")
}

// Batch checks the number of queries in one request.
func (l Limits) Batch(queries int) error {
	if l.mode == nil {
		return nil
	}
	return exceeded(queries, l.mode.SearchMaxBatchSize, "search batch size", "search_max_batchsize")
}

// Query checks a query and its prefetches.
func (l Limits) Query(q *api.Query) error {
	if l.mode == nil {
		return nil
	}
	return cmp.Or(l.checkTenant(q.Filter), l.checkQuery(q, l.ofTenant))
}

// checkQuery checks one query of a tree. ofTenant says that the filter of a query above it tests a
// tenant.
func (l Limits) checkQuery(q *api.Query, ofTenant bool) error {
	m, p := l.mode, &q.Params
	if p.Exact && disabled(m.SearchAllowExact) {
		return forbidden("search_allow_exact", "Exact search disabled")
	}
	ofTenant = ofTenant || l.testsTenant(q.Filter)
	err := cmp.Or(l.Limit(q.Limit),
		exceeded(p.HNSWEf, m.SearchMaxHNSWEf, "hnsw_ef", "search_max_hnsw_ef"),
		exceeded(p.Quantization.Oversampling, m.SearchMaxOversampling, "oversampling", "search_max_oversampling"),
		l.checkScan(q, ofTenant), l.checkFilter(q.Filter, l.reading()), l.checkFilter(p.Corpus(), l.reading()))
	if err != nil {
		return err
	}

	if q.Formula != nil {
		if err := l.checkExpression(&q.Formula.Expression); err != nil {
			return err
		}
	}
	for i := range q.Prefetch {
		if err := l.checkQuery(&q.Prefetch[i], ofTenant); err != nil {
			return err
		}
	}
	return nil
}

// checkScan refuses a search that is exact in effect, because the settings ask for no graph. With
// payload_m, they ask for one only for the searches of tenants.
func (l Limits) checkScan(q *api.Query, ofTenant bool) error {
	_, dense := l.config.Params.Vectors[q.Using]
	if !disabled(l.mode.SearchAllowExact) || !dense || len(q.Prefetch) > 0 || !q.Compares() {
		return nil
	}
	graph, err := l.config.HNSWOf(q.Using)
	if err != nil || graph.M > 0 || ofTenant && graph.PayloadM > 0 {
		return err
	}
	on := ""
	if q.Using != "" {
		on = " on '" + q.Using + "'"
	}
	return forbidden("search_allow_exact",
		"Request is forbidden%s because hnsw_config.m is 0, so a search needs payload_m and a filter on a tenant", on)
}

// Operation checks one operation of a write. It does not check how large the collection becomes. An
// UpdateFilter needs no index, because it only tests the points of the operation.
func (l Limits) Operation(op *api.Operation) error {
	m := l.mode
	if m == nil {
		return nil
	}
	name := "upsert limit"
	if op.Kind == api.OpUpdateVectors {
		name = "update limit"
	}
	return cmp.Or(l.checkFilter(op.Filter, l.writing()), l.checkFilter(op.UpdateFilter, indexRule{}),
		exceeded(len(op.Points), m.UpsertMaxBatchSize, name, "upsert_max_batchsize"), l.checkVectors(op.Points))
}

func (l Limits) checkVectors(points []api.Point) error {
	for i := range points {
		for j := range points[i].Vectors {
			if err := l.checkVector(&points[i].Vectors[j]); err != nil {
				return fmt.Errorf("%w (points[%d], id %s)", err, i, points[i].ID)
			}
		}
	}
	return nil
}

func (l Limits) checkVector(v *api.NamedVector) error {
	const format = "%s '%s' has a limit of %d %s, but %d were provided! The collection's %s sets it"
	if limit := l.mode.Multivector[v.Name].MaxVectors; above(v.Rows, limit) {
		return api.Errorf(api.KindLimited, format, "Multivector", v.Name, *limit, "vectors", v.Rows,
			"multivector_config.max_vectors")
	}
	if limit := l.mode.Sparse[v.Name].MaxLength; above(len(v.Indices), limit) {
		return api.Errorf(api.KindLimited, format, "Sparse vector", v.Name, *limit, "indices", len(v.Indices),
			"sparse_config.max_length")
	}
	return nil
}

// NewIndex checks whether the collection may get another payload index.
func (l Limits) NewIndex(name string) error {
	if l.mode == nil || l.fields.ByName(name) != nil || !above(len(l.fields)+1, l.mode.MaxPayloadIndexCount) {
		return nil
	}
	return forbidden("max_payload_index_count", "%q would exceed the maximum number of payload indices (%d)",
		name, *l.mode.MaxPayloadIndexCount)
}
