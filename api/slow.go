package api

// SlowSearch describes a search that took long. It contains no vectors and no values from payloads.
type SlowSearch struct {
	At         Timestamp  `json:"at"` // when it ended
	Collection string     `json:"collection"`
	Kind       SearchKind `json:"kind"`
	TookMS     float64    `json:"took_ms"`
	TimedOut   bool       `json:"timed_out,omitempty"`
	Queries    int        `json:"queries,omitempty"` // only SearchedBatch; the next fields describe the first query
	Limit      int        `json:"limit"`
	Using      string     `json:"using"` // name of the vectors
	Prefetches int        `json:"prefetches"`
	Fields     []string   `json:"fields"` // payload paths in the filter, sorted
	Hits       int        `json:"hits"`   // of all queries; groups for SearchedGroups
	Explanation
}

// SearchKind says which method ran a SlowSearch.
type SearchKind string

// The kinds of searches.
const (
	SearchedPoints    SearchKind = "query"
	SearchedBatch     SearchKind = "batch"
	SearchedGroups    SearchKind = "groups"
	SearchedMemories  SearchKind = "memories"
	SearchedDocuments SearchKind = "documents"
)
