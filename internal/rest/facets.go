package rest

import (
	"fmt"
	"strconv"

	"github.com/vectord/vectord/api"
)

// facetJSON is the body of POST facet.
type facetJSON struct {
	Key      *string            `json:"key"`
	Limit    *uint64            `json:"limit"`
	Filter   *filterJSON        `json:"filter,omitzero"`
	Exact    *bool              `json:"exact,omitzero"` // no difference: counts are always exact
	ShardKey *api.ShardSelector `json:"shard_key,omitzero"`
}

// MarshalFacet is the reverse of ReadFacet.
func MarshalFacet(f *api.Facet) ([]byte, error) {
	return Marshal(&facetJSON{Key: &f.Key, Limit: countOf(f.Limit), Filter: filterOf(f.Filter), ShardKey: f.ShardKeys})
}

// ReadFacet reads the body of POST facet.
func ReadFacet(body []byte) (out api.Facet, err error) {
	var f facetJSON
	if err := decode(body, &f); err != nil {
		return out, err
	}
	if f.Key == nil {
		return out, missing("key")
	}
	out.Key, out.Filter, out.ShardKeys = *f.Key, f.Filter.filter(), f.ShardKey
	out.Limit, err = limitOf(f.Limit, api.DefaultLimit, "limit")
	return out, err
}

// AppendFacet appends the response to POST facet.
func AppendFacet(dst []byte, hits []api.FacetHit) []byte {
	return append(appendCounts(append(dst, `{"hits":`...), hits), '}')
}

func appendCounts(dst []byte, hits []api.FacetHit) []byte {
	return AppendArray(dst, len(hits), func(dst []byte, i int) []byte {
		dst = appendScalar(append(dst, `{"value":`...), hits[i].Value)
		return append(strconv.AppendInt(append(dst, `,"count":`...), int64(hits[i].Count), 10), '}')
	})
}

// countsJSON is the list that appendCounts writes.
type countsJSON []struct {
	Value api.Scalar `json:"value"`
	Count int        `json:"count"`
}

func (c countsJSON) hits() (hits []api.FacetHit) {
	for _, hit := range c {
		hits = append(hits, api.FacetHit(hit))
	}
	return hits
}

// FacetResponse is the response that AppendFacet writes.
type FacetResponse struct {
	Counts countsJSON `json:"hits"`
}

// Hits returns the counts in the response.
func (r *FacetResponse) Hits() []api.FacetHit { return r.Counts.hits() }

// matrixJSON is the body of POST points/search/matrix/pairs and offsets.
type matrixJSON struct {
	Sample   *uint64            `json:"sample"`
	Limit    *uint64            `json:"limit"`
	Filter   *filterJSON        `json:"filter,omitzero"`
	Using    string             `json:"using,omitzero"`
	ShardKey *api.ShardSelector `json:"shard_key,omitzero"`
}

// MarshalMatrix is the reverse of ReadMatrix.
func MarshalMatrix(m *api.Matrix) ([]byte, error) {
	return Marshal(&matrixJSON{countOf(m.Sample), countOf(m.Limit), filterOf(m.Filter), m.Using, m.ShardKeys})
}

// ReadMatrix reads the body of POST points/search/matrix/pairs and offsets.
func ReadMatrix(body []byte) (out api.Matrix, err error) {
	var m matrixJSON
	if err := decode(body, &m); err != nil {
		return out, err
	}
	out = api.Matrix{Sample: api.DefaultMatrixSample, Filter: m.Filter.filter(), Using: m.Using, ShardKeys: m.ShardKey}
	if s := m.Sample; s != nil {
		if *s < 2 || *s > api.MaxMatrixSample {
			return out, OutOfRange("sample", *s, fmt.Sprintf("from 2 to %d", api.MaxMatrixSample))
		}
		out.Sample = int(*s)
	}
	out.Limit, err = limitOf(m.Limit, api.DefaultMatrixLimit, "limit")
	return out, err
}

// AppendMatrixPairs appends the response to POST points/search/matrix/pairs.
func AppendMatrixPairs(dst []byte, rows []api.MatrixRow) []byte {
	dst = appendEntries(append(dst, `{"pairs":[`...), rows, func(dst []byte, row int, n *api.Hit) []byte {
		dst = rows[row].ID.AppendJSON(append(dst, `{"a":`...))
		dst = n.ID.AppendJSON(append(dst, `,"b":`...))
		return append(AppendFloat(append(dst, `,"score":`...), n.Score), '}')
	})
	return append(dst, "]}"...)
}

// AppendMatrixOffsets appends the response to POST points/search/matrix/offsets. This response
// lists each id once, and refers to a point by its position in this list.
func AppendMatrixOffsets(dst []byte, rows []api.MatrixRow) []byte {
	positions := make(map[api.PointID]int, len(rows))
	for i := range rows {
		positions[rows[i].ID] = i
	}
	dst = appendEntries(append(dst, `{"offsets_row":[`...), rows,
		func(dst []byte, row int, _ *api.Hit) []byte { return strconv.AppendInt(dst, int64(row), 10) })
	dst = appendEntries(append(dst, `],"offsets_col":[`...), rows,
		func(dst []byte, _ int, n *api.Hit) []byte { return strconv.AppendInt(dst, int64(positions[n.ID]), 10) })
	dst = appendEntries(append(dst, `],"scores":[`...), rows,
		func(dst []byte, _ int, n *api.Hit) []byte { return AppendFloat(dst, n.Score) })
	dst = AppendArray(append(dst, `],"ids":`...), len(rows),
		func(dst []byte, i int) []byte { return rows[i].ID.AppendJSON(dst) })
	return append(dst, '}')
}

// MatrixResponse is the response that AppendMatrixOffsets writes.
type MatrixResponse struct {
	Row    []uint        `json:"offsets_row"`
	Column []uint        `json:"offsets_col"`
	Scores []float32     `json:"scores"`
	IDs    []api.PointID `json:"ids"`
}

// Rows returns the matrix in the response.
func (r *MatrixResponse) Rows() ([]api.MatrixRow, error) {
	rows := make([]api.MatrixRow, len(r.IDs))
	for i, id := range r.IDs {
		rows[i].ID = id
	}
	for i, score := range r.Scores {
		if i >= min(len(r.Row), len(r.Column)) || max(r.Row[i], r.Column[i]) >= uint(len(rows)) {
			return nil, fmt.Errorf("score %d of the matrix has no valid offsets", i)
		}
		row := &rows[r.Row[i]]
		row.Neighbors = append(row.Neighbors, api.Hit{Record: api.Record{ID: r.IDs[r.Column[i]]}, Score: score})
	}
	return rows, nil
}

// appendEntries appends one element per entry of the matrix, written by appendEntry.
func appendEntries(dst []byte, rows []api.MatrixRow, appendEntry func(dst []byte, row int, n *api.Hit) []byte) []byte {
	first := true
	for i := range rows {
		for j := range rows[i].Neighbors {
			if !first {
				dst = append(dst, ',')
			}
			first = false
			dst = appendEntry(dst, i, &rows[i].Neighbors[j])
		}
	}
	return dst
}
