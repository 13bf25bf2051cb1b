package api

// Point is what a client stores: an id, named vectors and a payload.
type Point struct {
	ID      PointID
	Vectors Vectors
	// Payload is a JSON object, kept byte for byte as the client sent it; nil: none.
	Payload []byte
	// Expires is when the point expires, in milliseconds since the Unix epoch; 0: never.
	Expires int64
}

// Record is a stored point as a request returns it. Parts that were not selected are nil.
type Record struct {
	ID PointID
	// Version is the log index of the operation that last wrote the point.
	Version uint64
	// Vectors are sorted by name.
	Vectors Vectors
	Payload []byte
	Expires int64       // as in Point
	Order   *OrderValue // the value that it is ordered by, if the request orders by a payload value
	// ShardKey is nil unless the collection has shard keys. It must not be changed.
	ShardKey *ShardKey
}

// Hit is a record found by a query, with its score. The query decides what a score means.
type Hit struct {
	Record
	Score float32
	// Prefetch has an element for each prefetch of a query that sets PrefetchScores. The element is
	// nil if that prefetch has not found the point.
	Prefetch []*PrefetchScore
}

// PrefetchScore says how a prefetch has found a point.
type PrefetchScore struct {
	Score    *float32         `json:"score"`              // nil if the prefetch computes no scores
	Prefetch []*PrefetchScore `json:"prefetch,omitempty"` // as in Hit, for its own prefetches
}

// Selection says which parts of a point a response contains.
type Selection struct {
	Vectors bool
	// VectorNames lists the vectors to return; empty means all.
	VectorNames []string
	Payload     bool
	// If Include is set, only these payload paths are returned. Exclude lists payload paths that
	// are left out. At most one is set. Each implies Payload, as VectorNames implies Vectors.
	Include []string
	Exclude []string
}

// SearchParams tune a single query.
type SearchParams struct {
	HNSWEf      int  // candidates that the graph search keeps; 0: as the collection says
	Exact       bool // compare all points, at full precision
	IndexedOnly bool // skip points that are not in the graph yet, if there is a graph

	Quantization QuantizationParams

	// IDF says among which points the rarity of terms is measured; nil: among all. It is only valid
	// for sparse vectors with ModifierIDF, and for text queries.
	IDF *IDFParams
	// MaxSparseDims makes the search for a sparse vector faster and approximate. The search keeps only
	// so many components of the vector, those with the largest absolute weights; 0: all.
	MaxSparseDims int

	// Flag names a feature flag that chooses settings for the search; see SearchTuning. "": none.
	Flag string
}

// IDFParams choose the points from which inverse document frequencies are computed. The query's
// filter has no effect on them.
type IDFParams struct {
	Corpus *Filter // nil: all points
}

// Corpus returns the filter in p.IDF, or nil.
func (p *SearchParams) Corpus() *Filter {
	if p.IDF == nil {
		return nil
	}
	return p.IDF.Corpus
}

// QuantizationParams say how a query uses the codes of the graph.
type QuantizationParams struct {
	// Ignore compares every candidate of the graph search again at full precision, not only those that
	// the codes rank best.
	Ignore bool
	// ByCodes takes the scores from the codes and compares nothing again, so the scores are estimates.
	// Points that are not in the graph yet still get exact scores.
	ByCodes bool
	// Oversampling is the number of candidates per requested hit that are compared again at full
	// precision, 1 or more. 0 means that the index chooses the number.
	Oversampling float64
}

// RetrieveRequest asks for points by their ids.
type RetrieveRequest struct {
	IDs       []PointID
	Select    Selection
	ShardKeys *ShardSelector // nil: all
}

// CountRequest asks for the number of points. The zero value counts all.
type CountRequest struct {
	Filter    *Filter
	ShardKeys *ShardSelector // nil: all
}

// ScrollRequest asks for a page of points in ascending order of their ids, starting at Offset if it
// is set.
//
// With OrderBy, the page is in that order instead. It then has no Next, and Offset must not be set.
type ScrollRequest struct {
	Offset    *PointID
	Limit     int // 0: DefaultLimit
	Filter    *Filter
	OrderBy   *OrderBy
	Select    Selection
	ShardKeys *ShardSelector // nil: all
	// MaxBytes ends a page early when its records take this much memory. The page then has a Next. The
	// bound applies to each shard. It has no effect with OrderBy. 0: no bound.
	MaxBytes int
}

// ScrollPage is one page of a scroll. Next is the id at which the next page starts, or nil if there
// is none. Points with the same id and different shard keys are on the same page, even if the page
// then exceeds its limit.
type ScrollPage struct {
	Points []Record
	Next   *PointID
}

// Bytes returns the approximate memory that the record takes.
func (r *Record) Bytes() int {
	n := RecordBytes + len(r.Payload)
	for i := range r.Vectors {
		const componentBytes = 4
		n += componentBytes * (len(r.Vectors[i].Values) + len(r.Vectors[i].Indices))
	}
	return n
}

// RecordBytes is the approximate memory that a record takes without its payload and vectors.
const RecordBytes = 128
