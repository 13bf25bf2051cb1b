package engine

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// found returns how many points have the text in the field "log".
func (b *fieldBench) found(text string) int {
	b.t.Helper()
	value, err := json.Marshal(text)
	if err != nil {
		b.t.Fatal(err)
	}
	filter, err := api.ParseFilter([]byte(`{"must":{"key":"log","match":{"value":` + string(value) + `}}}`))
	if err != nil {
		b.t.Fatal(err)
	}
	n, err := b.engine.Count(b.t.Context(), "c", api.CountRequest{Filter: filter})
	if err != nil {
		b.t.Fatal(err)
	}
	return n
}

// TestControlCharacters checks texts that fastjson writes as invalid JSON when payloads are merged.
func TestControlCharacters(t *testing.T) {
	t.Parallel()
	b := newFieldBench(t, 1)
	one := []api.PointID{api.NumberID(1)}
	b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{pointAt(1, 1, 0, `{"log":"\u001b[31mred"}`)}})
	b.write(api.Operation{Kind: api.OpSetPayload, IDs: one, Payload: json.RawMessage(`{"more":"\u001b\n"}`)})
	b.index("log", api.FieldSchema{Type: api.FieldKeyword}, true)

	records, err := b.engine.Retrieve(t.Context(), "c", api.RetrieveRequest{IDs: one, Select: api.Selection{Payload: true}})
	if err != nil || len(records) != 1 || !json.Valid(records[0].Payload) {
		t.Errorf("read %+v (%v)", records, err)
	}
	if n := b.found("\x1b[31mred"); n != 1 {
		t.Errorf("%d points have the text, want 1", n)
	}
	b.recover(b.archive())
}

// TestPayloadGrownByDeletion recovers a snapshot with a payload that no client could write.
func TestPayloadGrownByDeletion(t *testing.T) {
	t.Parallel()
	b := newLimitedBench(t, 1, 4*api.MaxPayloadBytes)
	one := []api.PointID{api.NumberID(1)}
	key := `\n` + strings.Repeat("\u2028", 100)
	text := strings.Repeat("x", api.MaxPayloadBytes-400)
	b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{pointAt(1, 1, 0, `{"`+key+`":"`+text+`"}`)}})
	b.write(api.Operation{Kind: api.OpDeletePayload, IDs: one, Keys: []string{"missing"}})

	row, _, err := b.store.Point(b.collection().Shards[0].ID, one[0])
	b.must(err)
	if len(row.Payload) <= api.MaxPayloadBytes {
		t.Fatalf("the payload has only %d bytes, so this tests nothing", len(row.Payload))
	}
	b.recover(b.archive())
}

// TestMergedPayloads checks the limits of payloads that grow by several requests.
func TestMergedPayloads(t *testing.T) {
	t.Parallel()
	b := newLimitedBench(t, 1, 4*api.MaxPayloadBytes) // an operation is atomic only within one command
	one := []api.PointID{api.NumberID(1)}
	b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{pointAt(1, 1, 0, `{}`), pointAt(2, 1, 0, `{}`)}})
	set := func(key, value string, at string, ids ...api.PointID) error {
		_, err := b.engine.Write(t.Context(), "c", []api.Operation{{Kind: api.OpSetPayload, IDs: ids, Key: at,
			Payload: json.RawMessage(`{"` + key + `":` + value + `}`)}}, api.WriteOptions{})
		return err
	}
	text := `"` + strings.Repeat("x", api.MaxPayloadBytes/5*3) + `"`
	if err := set("a", text, "", one...); err != nil {
		t.Fatal(err)
	}
	if err := set("b", text, "", api.NumberID(2), one[0]); api.KindOf(err) != api.KindTooLarge {
		t.Errorf("a payload that is too large: %v", err)
	}
	records, err := b.engine.Retrieve(t.Context(), "c", api.RetrieveRequest{IDs: []api.PointID{api.NumberID(2)}, Select: api.Selection{Payload: true}})
	if err != nil || string(records[0].Payload) != "{}" {
		t.Errorf("the refused operation has changed another point: %s (%v)", records[0].Payload, err)
	}

	nested := strings.Repeat(`{"a":`, api.MaxPayloadDepth-2) + "1" + strings.Repeat("}", api.MaxPayloadDepth-2)
	if err := set("d", nested, "x", api.NumberID(2)); err != nil {
		t.Error(err)
	}
	if err := set("d", nested, "x.y", api.NumberID(2)); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("a payload that is nested too deep: %v", err)
	}
	b.recover(b.archive())
}
