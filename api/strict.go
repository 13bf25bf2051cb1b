package api

import (
	"maps"
	"slices"
)

// StrictMode has limits for the requests to one collection. They apply only if Enabled is true. nil
// means no limit.
type StrictMode struct {
	Enabled                    *bool    `json:"enabled,omitempty"`
	MaxQueryLimit              *int     `json:"max_query_limit,omitempty"`
	MaxTimeout                 *int     `json:"max_timeout,omitempty"` // seconds
	UnindexedFilteringRetrieve *bool    `json:"unindexed_filtering_retrieve,omitempty"`
	UnindexedFilteringUpdate   *bool    `json:"unindexed_filtering_update,omitempty"`
	SearchMaxHNSWEf            *int     `json:"search_max_hnsw_ef,omitempty"`
	SearchAllowExact           *bool    `json:"search_allow_exact,omitempty"`
	SearchMaxOversampling      *float64 `json:"search_max_oversampling,omitempty"`
	UpsertMaxBatchSize         *int     `json:"upsert_max_batchsize,omitempty"`
	SearchMaxBatchSize         *int     `json:"search_max_batchsize,omitempty"`
	MaxVectorSizeBytes         *int64   `json:"max_collection_vector_size_bytes,omitempty"`
	MaxPayloadSizeBytes        *int64   `json:"max_collection_payload_size_bytes,omitempty"`
	MaxPointsCount             *int64   `json:"max_points_count,omitempty"`
	ReadRateLimit              *int     `json:"read_rate_limit,omitempty"`  // per minute
	WriteRateLimit             *int     `json:"write_rate_limit,omitempty"` // per minute
	FilterMaxConditions        *int     `json:"filter_max_conditions,omitempty"`
	ConditionMaxSize           *int     `json:"condition_max_size,omitempty"`
	MaxPayloadIndexCount       *int     `json:"max_payload_index_count,omitempty"`

	// RequireTenantFilter makes reads by filter name their tenants, if a payload index has is_tenant.
	RequireTenantFilter *bool `json:"require_tenant_filter,omitempty"`
	// MaxResidentMemoryPercent refuses writes that add data while the process uses this share of the
	// memory of its machine or container.
	MaxResidentMemoryPercent *int `json:"max_resident_memory_percent,omitempty"`

	Multivector map[string]StrictMultivector `json:"multivector_config,omitempty"` // by name of the vectors
	Sparse      map[string]StrictSparse      `json:"sparse_config,omitempty"`      // by name of the vectors
}

// StrictMultivector has the limits for the multivectors of one name.
type StrictMultivector struct {
	MaxVectors *int `json:"max_vectors,omitempty"` // vectors in one multivector
}

// StrictSparse has the limits for the sparse vectors of one name.
type StrictSparse struct {
	MaxLength *int `json:"max_length,omitempty"` // components of one vector
}

// check returns an error unless every limit has a valid value.
func (m *StrictMode) check() error {
	if m == nil {
		return nil
	}
	const field = "strict_mode_config."
	least := func(name string, value *int64, least int64) error {
		if value != nil && *value < least {
			return Errorf(KindUnprocessable, "%s%s: value %d invalid, must be %d or larger", field, name, *value, least)
		}
		return nil
	}
	wide := func(n *int) *int64 {
		if n == nil {
			return nil
		}
		w := int64(*n)
		return &w
	}
	for _, l := range []struct {
		name  string
		value *int64
		least int64
	}{
		{"max_query_limit", wide(m.MaxQueryLimit), 1}, {"max_timeout", wide(m.MaxTimeout), 1},
		{"search_max_hnsw_ef", wide(m.SearchMaxHNSWEf), 0},
		{"upsert_max_batchsize", wide(m.UpsertMaxBatchSize), 0}, {"search_max_batchsize", wide(m.SearchMaxBatchSize), 0},
		{"max_collection_vector_size_bytes", m.MaxVectorSizeBytes, 0},
		{"max_collection_payload_size_bytes", m.MaxPayloadSizeBytes, 0},
		{"max_points_count", m.MaxPointsCount, 1}, {"read_rate_limit", wide(m.ReadRateLimit), 1},
		{"write_rate_limit", wide(m.WriteRateLimit), 1},
		{"filter_max_conditions", wide(m.FilterMaxConditions), 0}, {"condition_max_size", wide(m.ConditionMaxSize), 0},
		{"max_payload_index_count", wide(m.MaxPayloadIndexCount), 0},
	} {
		if err := least(l.name, l.value, l.least); err != nil {
			return err
		}
	}
	if p := m.MaxResidentMemoryPercent; p != nil {
		if err := checkRanges(field, rangeCheck{"max_resident_memory_percent", *p, 1, 100}); err != nil {
			return err
		}
	}
	if o := m.SearchMaxOversampling; o != nil && !(*o >= 0) {
		return Errorf(KindUnprocessable, "%ssearch_max_oversampling: value %v invalid, must be 0 or larger", field, *o)
	}
	for _, name := range slices.Sorted(maps.Keys(m.Multivector)) {
		if err := least("multivector_config."+name+".max_vectors", wide(m.Multivector[name].MaxVectors), 1); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(m.Sparse)) {
		if err := least("sparse_config."+name+".max_length", wide(m.Sparse[name].MaxLength), 1); err != nil {
			return err
		}
	}
	return nil
}
