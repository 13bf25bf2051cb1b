package rest

import (
	"strconv"

	"github.com/vectord/vectord/api"
)

// mapJSON is the body of POST map.
type mapJSON struct {
	Using   string      `json:"using,omitempty"`
	Filter  *filterJSON `json:"filter,omitempty"`
	ColorBy string      `json:"color_by,omitempty"`
	Limit   *int        `json:"limit,omitempty"`
}

// ReadMap reads the body of POST map.
func ReadMap(body []byte) (api.MapRequest, error) {
	var b mapJSON
	if err := decodeOwn(body, &b); err != nil {
		return api.MapRequest{}, err
	}
	m := api.MapRequest{Using: b.Using, Filter: b.Filter.filter(), GroupBy: b.ColorBy, Limit: api.MaxMapPoints}
	if b.Limit != nil {
		m.Limit = *b.Limit
	}
	return m, m.Check()
}

// MarshalMap is the reverse of ReadMap.
func MarshalMap(m *api.MapRequest) ([]byte, error) {
	return Marshal(&mapJSON{m.Using, filterOf(m.Filter), m.GroupBy, &m.Limit})
}

// MapResponse is the response that AppendMap writes.
type MapResponse struct {
	Total  int           `json:"total"`
	IDs    []api.PointID `json:"ids"`
	X      []float32     `json:"x"`
	Y      []float32     `json:"y"`
	Groups []int         `json:"groups"`
	Values countsJSON    `json:"values"`
}

// Map returns the map in the response.
func (r *MapResponse) Map() api.PointMap {
	return api.PointMap{Total: r.Total, IDs: r.IDs, X: r.X, Y: r.Y, Groups: r.Groups, Values: r.Values.hits()}
}

// AppendMap appends the response to POST map.
func AppendMap(dst []byte, m *api.PointMap) []byte {
	coordinates := func(dst []byte, of []float32) []byte {
		return AppendArray(dst, len(of), func(dst []byte, i int) []byte {
			const digits = 100_000 // enough to tell apart 20,000 points, also where they are dense
			return strconv.AppendFloat(dst, float64(int(of[i]*digits+0.5))/digits, 'f', -1, 64)
		})
	}
	dst = strconv.AppendInt(append(dst, `{"total":`...), int64(m.Total), 10)
	dst = AppendArray(append(dst, `,"ids":`...), len(m.IDs), func(dst []byte, i int) []byte { return m.IDs[i].AppendJSON(dst) })
	dst = coordinates(append(dst, `,"x":`...), m.X)
	dst = coordinates(append(dst, `,"y":`...), m.Y)
	if m.Groups != nil {
		dst = AppendArray(append(dst, `,"groups":`...), len(m.Groups),
			func(dst []byte, i int) []byte { return strconv.AppendInt(dst, int64(m.Groups[i]), 10) })
		dst = appendCounts(append(dst, `,"values":`...), m.Values)
	}
	return append(dst, '}')
}
