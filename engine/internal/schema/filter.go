package schema

import (
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/storage"
)

// Filter is a compiled filter, with the data that a search needs to choose its plan. A nil Filter
// matches everything. Any number of goroutines may use it at the same time.
type Filter struct {
	filter *payload.Filter
	source *api.Filter
	// IDs, if not nil, contains every id that can match, taken from a has_id condition.
	IDs []api.PointID
	// Fields are the payload indexes that existed when the filter was compiled. Schema identifies
	// the set of indexes and vector names at that time.
	Fields payloadindex.Specs
	Schema string

	vectors map[string]uint16 // numbers of the vector names
}

// CompileFilter compiles a filter with the payload indexes and vector names of the collection.
func (sc *Schema) CompileFilter(f *api.Filter) (*Filter, error) {
	filter, err := payload.NewFilter(f, sc.Fields.Rules, sc.Numbers)
	if filter == nil || err != nil {
		return nil, err
	}
	m := &Filter{filter: filter, source: f, Fields: sc.Fields, vectors: sc.Numbers}
	// Creating or dropping an index or a vector name changes one of these counts, so they identify
	// the schema.
	m.Schema = fmt.Sprintf("%d of %d, %d of %d", len(sc.Fields), sc.NextField, len(sc.Numbers), sc.NextNumber)
	for _, c := range f.Must {
		if c.HasID != nil && (m.IDs == nil || len(*c.HasID) < len(m.IDs)) {
			m.IDs = append([]api.PointID{}, *c.HasID...)
		}
	}
	return m, nil
}

// Matches reports whether a stored point passes the filter.
func (f *Filter) Matches(id api.PointID, row storage.PointRow) (bool, error) {
	if f == nil {
		return true, nil
	}
	return f.filter.Matches(ViewOf(id, row))
}

// Measure is like Matches, and also returns the work; see payload.Filter.Measure.
func (f *Filter) Measure(id api.PointID, row storage.PointRow) (holds bool, work int, err error) {
	if f == nil {
		return true, 0, nil
	}
	return f.filter.Measure(ViewOf(id, row))
}

// ViewOf converts a stored point to a payload.View, which filters can test.
func ViewOf(id api.PointID, row storage.PointRow) payload.View {
	return payload.View{ID: id, Payload: row.Payload, Vectors: row.Vectors}
}

// Among returns a filter for the points with these ids that also pass m. Shards check the ids, but
// the method Matches does not.
func (f *Filter) Among(ids []api.PointID) *Filter {
	among := &Filter{source: Both(WithIDs(ids), f.Source()), IDs: ids}
	if f != nil {
		among.filter, among.Fields, among.vectors = f.filter, f.Fields, f.vectors
	}
	return among
}

// Question returns the filter in the form in which payload indexes evaluate it.
func (f *Filter) Question() payloadindex.Question {
	return payloadindex.Question{Filter: f.source, Known: f.Fields, Vectors: f.vectors}
}

// Source returns the filter from which m was compiled.
func (f *Filter) Source() *api.Filter {
	if f == nil {
		return nil
	}
	return f.source
}

// Both returns a filter that matches if both filters match. The result is nil only if both are nil,
// because a write with an empty filter changes all points, and one without a filter only its ids.
func Both(a, b *api.Filter) *api.Filter {
	switch {
	case b == nil:
		return a
	case a.Empty():
		return b
	case b.Empty():
		return a
	}
	// Keep Must at the top level, where a list of ids allows a faster search.
	both := &api.Filter{Must: slices.Concat(a.Must, b.Must), MustNot: slices.Concat(a.MustNot, b.MustNot)}
	for _, f := range []*api.Filter{a, b} {
		if len(f.Should) > 0 || f.MinShould != nil {
			rest := &api.Filter{Should: f.Should, MinShould: f.MinShould}
			both.Must = append(both.Must, api.Condition{Filter: rest})
		}
	}
	return both
}

// WithIDs returns a filter that matches points by their ids.
func WithIDs(ids []api.PointID) *api.Filter {
	return &api.Filter{Must: []api.Condition{{HasID: &ids}}}
}

// TenantAt returns the first tenant that a payload names in a tenant field. It returns "" if there
// is none, or if field is nil.
func TenantAt(object []byte, field payload.Path) (tenant string) {
	if field == nil {
		return ""
	}
	parsed, err := payload.Parse(object)
	if err != nil {
		return ""
	}
	defer parsed.Close()

	field.Each(parsed.Root, func(v payload.Value, _ bool) {
		if tenant == "" {
			name, _ := v.Text()
			tenant = string(name)
		}
	})
	return tenant
}
