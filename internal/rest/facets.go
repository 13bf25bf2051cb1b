package rest

import (
	"fmt"
	"strconv"

	"github.com/vectord/vectord/api"
)

// ReadFacet reads the body of POST facet. It ignores "exact": counts are always exact.
func ReadFacet(body []byte) (out api.Facet, err error) {
	var f struct {
		Key      *string            `json:"key"`
		Limit    *uint64            `json:"limit"`
		Filter   *filterJSON        `json:"filter"`
		Exact    *bool              `json:"exact"`
		ShardKey *api.ShardSelector `json:"shard_key"`
	}
	if err := decode(body, &f); err != nil {
		return out, err
	}
	if f.Key == nil {
		return out, missing("key")
	}
	out.Key, out.Filter, out.ShardKeys = *f.Key, f.Filter.filter(), f.ShardKey
	out.Limit, err = limitOf(f.Limit, defaultLimit, "limit")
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

// ReadMatrix reads the body of POST points/search/matrix/pairs and offsets.
func ReadMatrix(body []byte) (out api.Matrix, err error) {
	var m struct {
		Sample   *uint64            `json:"sample"`
		Limit    *uint64            `json:"limit"`
		Filter   *filterJSON        `json:"filter"`
		Using    string             `json:"using"`
		ShardKey *api.ShardSelector `json:"shard_key"`
	}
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
