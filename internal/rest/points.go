package rest

import (
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/yield"
)

// recordJSON is a point in a response. It is only used for reading; appendParts writes the same
// JSON.
type recordJSON struct {
	ID       api.PointID     `json:"id"`
	Version  uint64          `json:"version"`
	Vector   vectorsJSON     `json:"vector"`
	Payload  payloadJSON     `json:"payload"`
	Expires  timeJSON        `json:"expires_at"`
	Order    *orderValueJSON `json:"order_value"`
	ShardKey *api.ShardKey   `json:"shard_key"`
}

func (r *recordJSON) record() (api.Record, error) {
	out := api.Record{ID: r.ID, Version: r.Version, Vectors: r.Vector.vectors, Payload: r.Payload,
		Expires: int64(r.Expires), ShardKey: r.ShardKey}
	for i := range out.Vectors {
		if v := &out.Vectors[i]; v.Kind == api.MultiVector {
			v.Indices = nil // responses have no sparse vectors as pairs of lists
		}
	}
	if r.Order != nil {
		out.Order = &r.Order.OrderValue
	}
	return out, nil
}

// hitJSON is a point in the response to a query.
type hitJSON struct {
	recordJSON
	Score    float32              `json:"score"`
	Prefetch []*api.PrefetchScore `json:"prefetch"`
}

func (h *hitJSON) hit() (api.Hit, error) {
	r, err := h.record()
	return api.Hit{Record: r, Score: h.Score, Prefetch: h.Prefetch}, err
}

// appendParts appends the payload and the vectors of a point, if they are requested. Then it closes
// the JSON object of the point.
func appendParts(dst []byte, r *api.Record, s *Selection) []byte {
	if s.payload {
		dst = append(dst, `,"payload":`...)
		if len(r.Payload) > 0 {
			dst = append(dst, r.Payload...)
		} else {
			dst = append(dst, "{}"...)
		}
	}
	if s.Vectors {
		dst = appendVectors(append(dst, `,"vector":`...), r.Vectors, AppendFloats)
	}
	if r.Expires != 0 {
		dst = append(dst, `,"expires_at":"`...)
		dst = time.UnixMilli(r.Expires).UTC().AppendFormat(dst, time.RFC3339Nano)
		dst = append(dst, '"')
	}
	if r.ShardKey != nil {
		dst = appendShardKey(append(dst, `,"shard_key":`...), *r.ShardKey)
	}
	if r.Order != nil {
		dst = appendOrderValue(append(dst, `,"order_value":`...), r.Order)
	}
	return append(dst, '}')
}

// AppendRecord appends the requested parts of a point.
func AppendRecord(dst []byte, r *api.Record, s *Selection) []byte {
	return appendParts(r.ID.AppendJSON(append(dst, `{"id":`...)), r, s)
}

// AppendRecords appends records to an open array. first must be true if the array is
// still empty.
func AppendRecords(dst []byte, records []api.Record, s *Selection, first bool) []byte {
	var pace yield.Pace
	for i := range records {
		pace.Next()
		if i > 0 || !first {
			dst = append(dst, ',')
		}
		before := len(dst)
		dst = AppendRecord(dst, &records[i], s)
		if i == 0 { // growing step by step would leave four times as much garbage
			dst = slices.Grow(dst, min(len(dst)-before, growBytesMax/len(records))*(len(records)-1))
		}
	}
	return dst
}

// growBytesMax limits the room that AppendRecords makes in advance, because the first record may be
// much larger than the others.
const growBytesMax = 1 << 20

// AppendArray appends an array of n elements, which appendElement writes.
func AppendArray(dst []byte, n int, appendElement func(dst []byte, i int) []byte) []byte {
	dst = append(dst, '[')
	for i := range n {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = appendElement(dst, i)
	}
	return append(dst, ']')
}
