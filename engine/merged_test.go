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
	n, err := b.engine.Count(b.t.Context(), "c", filter)
	if err != nil {
		b.t.Fatal(err)
	}
	return n
}

// TestControlCharacters checks texts that fastjson writes as invalid JSON when payloads are merged.
func TestControlCharacters(t *testing.T) {
	t.Parallel()
	ledger := &fieldBench{replica: newBlankReplica(t, true)}
	if err := ledger.db.BeginUntrusted(); err != nil {
		t.Fatal(err)
	}
	ledger.start()
	defer ledger.stop()
	if err := ledger.engine.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Euclid)); err != nil {
		t.Fatal(err)
	}
	b := ledger
	one := []api.PointID{api.NumberID(1)}
	stored := func() []byte {
		row, _, err := b.store.AsStored().Point(b.collection().Shards[0].ID, one[0])
		if err != nil {
			t.Fatal(err)
		}
		return row.Payload
	}
	merge := func(object string) {
		b.write(api.Operation{Kind: api.OpSetPayload, IDs: one, Payload: json.RawMessage(object)})
	}
	reads := func(what string) {
		t.Helper()
		records, err := b.engine.Retrieve(t.Context(), "c", one, api.Selection{Payload: true})
		if err != nil || len(records) != 1 || !json.Valid(records[0].Payload) {
			t.Errorf("%s: read %+v (%v)", what, records, err)
		}
		if n := b.found("\x1b[31mred"); n != 1 {
			t.Errorf("%s: %d points have the text", what, n)
		}
	}
	b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{pointAt(1, 1, 0, `{"x":1}`)}})
	merge(`{"log":"\u001b[31mred"}`)
	if json.Valid(stored()) {
		t.Error("the payload differs from that of other members of the ledger")
	}
	reads("in a ledger")
	b = newFieldBench(t, 1)
	b.recover(ledger.archive())
	reads("after a recovery")
	merge(`{"y":2,"more":"\u001b\n"}`)
	if !json.Valid(stored()) {
		t.Errorf("stored %s", stored())
	}
	b.index("log", api.FieldSchema{Type: api.FieldKeyword}, true)
	reads("after a merge")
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
	records, err := b.engine.Retrieve(t.Context(), "c", []api.PointID{api.NumberID(2)}, api.Selection{Payload: true})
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
