package api

import (
	"cmp"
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
	err := cmp.Or(
		checkLeast("max_query_limit", m.MaxQueryLimit, 1),
		checkLeast("max_timeout", m.MaxTimeout, 1),
		checkLeast("search_max_hnsw_ef", m.SearchMaxHNSWEf, 0),
		checkLeast("upsert_max_batchsize", m.UpsertMaxBatchSize, 0),
		checkLeast("search_max_batchsize", m.SearchMaxBatchSize, 0),
		checkLeast("max_collection_vector_size_bytes", m.MaxVectorSizeBytes, 0),
		checkLeast("max_collection_payload_size_bytes", m.MaxPayloadSizeBytes, 0),
		checkLeast("max_points_count", m.MaxPointsCount, 1),
		checkLeast("read_rate_limit", m.ReadRateLimit, 1),
		checkLeast("write_rate_limit", m.WriteRateLimit, 1),
		checkLeast("filter_max_conditions", m.FilterMaxConditions, 0),
		checkLeast("condition_max_size", m.ConditionMaxSize, 0),
		checkLeast("max_payload_index_count", m.MaxPayloadIndexCount, 0),
		checkLeast("search_max_oversampling", m.SearchMaxOversampling, 0),
	)
	if err != nil {
		return err
	}

	if p := m.MaxResidentMemoryPercent; p != nil {
		if err := checkRanges(strictField, rangeCheck{"max_resident_memory_percent", *p, 1, 100}); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(m.Multivector)) {
		if err := checkLeast("multivector_config."+name+".max_vectors", m.Multivector[name].MaxVectors, 1); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(m.Sparse)) {
		if err := checkLeast("sparse_config."+name+".max_length", m.Sparse[name].MaxLength, 1); err != nil {
			return err
		}
	}
	return nil
}

const strictField = "strict_mode_config."

// checkLeast returns an error if a limit is set, and is NaN or below least.
func checkLeast[T int | int64 | float64](name string, limit *T, least T) error {
	if limit == nil || *limit >= least {
		return nil
	}
	return Errorf(KindUnprocessable, "%s%s: value %v invalid, must be %v or larger", strictField, name, *limit, least)
}
