package api

// MapRequest asks for a map of the points of a collection: a place in a plane for each, so that
// points with near vectors are near each other.
type MapRequest struct {
	Using  string // name of the vectors, which must be dense
	Filter *Filter
	// GroupBy is a payload path. Points with the same value there are in the same group. "": no
	// groups.
	GroupBy string
	Limit   int // number of points, from 2 to MaxMapPoints
}

// MaxMapPoints is the maximum number of points in a map, and the default.
const MaxMapPoints = 20_000

// MaxMapGroups is the maximum number of groups in a map. The groups with the most points are kept.
const MaxMapGroups = 30

// PointMap is a map of points. Its columns have the same length, and are sorted by id.
type PointMap struct {
	Total int // number of matching points; the map may have fewer
	IDs   []PointID
	X, Y  []float32 // from 0 to 1, with the same scale
	// Groups has for each point the index of its value in Values, or -1. It is nil without GroupBy.
	Groups []int
	Values []FacetHit // the values of the groups, those with the most points in the map first
}

// Check returns an error unless the request is valid. The error names the field and the value.
func (m *MapRequest) Check() error {
	if m.Limit < 2 || m.Limit > MaxMapPoints {
		return Errorf(KindUnprocessable, "limit: value %d invalid, must be from 2 to %d", m.Limit, MaxMapPoints)
	}
	return m.Filter.Check()
}
