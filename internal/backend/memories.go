package backend

import (
	"encoding/json"

	"github.com/vectord/vectord/api"
)

// MemoryHit is an api.MemoryHit whose payload is not decoded yet.
type MemoryHit struct {
	api.Record
	Score   float64
	Parts   api.MemoryParts
	Passage *api.Passage
}

// MemoryPage is an api.MemoryPage whose payloads are not decoded yet.
type MemoryPage struct {
	Memories []api.Record
	Next     string
}

// DecodeHits returns the hits of a search in the vectors with the name using.
func DecodeHits(hits []MemoryHit, using string) (decoded []api.MemoryHit) {
	for i := range hits {
		h := &hits[i]
		decoded = append(decoded, api.MemoryHit{Memory: decodeMemory(&h.Record, using), Score: h.Score, Parts: h.Parts, Passage: h.Passage})
	}
	return decoded
}

// DecodeMemories returns the memories of some records.
func DecodeMemories(records []api.Record) (decoded []api.Memory) {
	for i := range records {
		decoded = append(decoded, decodeMemory(&records[i], ""))
	}
	return decoded
}

// decodeMemory returns the memory of a record. A client may have changed the payload through the
// points API. One such memory must not fail a whole search, so a field of the wrong type stays
// zero.
func decodeMemory(r *api.Record, using string) api.Memory {
	m, err := api.ParseMemory(r.Payload)
	if err != nil {
		var members map[string]json.RawMessage
		m, _ = api.Memory{}, json.Unmarshal(r.Payload, &members) // there may be no payload
		for name, value := range members {
			member, _ := json.Marshal(map[string]json.RawMessage{name: value}) // it was valid JSON
			if json.Unmarshal(member, new(api.Memory)) == nil {
				_ = json.Unmarshal(member, &m)
			}
		}
	}
	m.ID, m.Expires, m.Payload = new(r.ID), r.Expires, r.Payload
	if len(r.Vectors) == 1 {
		using = r.Vectors[0].Name
	}
	if v, ok := r.Vectors.Get(using); ok {
		m.Vector, m.Using = &v, using
	}
	return m
}
