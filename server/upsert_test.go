package server

import (
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/wire"
	"github.com/vectord/vectord/test/oracle"
)

// TestUpsertMessage checks that points are accepted as an upsert message of the TCP protocol.
func TestUpsertMessage(t *testing.T) {
	h := start(t, oracle.New(), Options{})
	if err := h.engine.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	point := func(payload string) wire.Point {
		return wire.PointOf(&api.Point{ID: api.NumberID(7), Vectors: api.Unnamed([]float32{0.1, -2}),
			Payload: []byte(payload)})
	}
	f := func(m wire.Upsert, behind string, want int, text string) {
		t.Helper()
		body, err := m.MarshalMsg(nil)
		if err != nil {
			t.Fatal(err)
		}
		status, response, _ := h.send("PUT", "/collections/c/points?wait=true", strings.NewReader(string(body)+behind),
			"Content-Type", wire.UpsertType)
		if status != want || !strings.Contains(response, text) {
			t.Errorf("%d %s, want %d with %s", status, response, want, text)
		}
	}
	f(wire.Upsert{Points: []wire.Point{point(`{"a":1}`)}}, "", 200, `"completed"`)
	f(wire.Upsert{Points: []wire.Point{point(`{"a":`)}}, "", 400, "points[0]: payload: not valid JSON")
	f(wire.Upsert{Points: []wire.Point{point(`{"a":2}`)}, Collection: "d"}, "", 400, "the collection is in the path")
	f(wire.Upsert{Points: []wire.Point{point(`{"a":2}`)}}, "\x00", 400, "1 bytes follow")
	status, response, _ := h.send("POST", "/collections/c/points", strings.NewReader(`{"ids":[7],"with_vector":true}`))
	if status != 200 || !strings.Contains(response, `"payload":{"a":1},"vector":[0.1,-2]`) {
		t.Errorf("%d %s", status, response)
	}
}
