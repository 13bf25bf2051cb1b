package commands

import (
	"strings"
	"testing"
	"unicode"

	"github.com/vectord/vectord/api"
)

func TestDescribeOperations(t *testing.T) {
	f := func(op api.Operation, want ...string) {
		t.Helper()
		w := Write{Collection: 3, Shard: 5, Operations: []api.Operation{op}}
		command, err := w.Append(nil)
		if err != nil {
			t.Fatal(err)
		}
		text := "write to shard 5 of collection 3\n" + strings.Join(want, "\n")
		if got, err := Describe(command); err != nil || got != text {
			t.Errorf("got\n%s\n(%v), want\n%s", got, err, text)
		}
	}
	const filterText = `{"must":[{"key":"a","match":{"value":1}}]}`
	filter, err := api.ParseFilter([]byte(filterText))
	if err != nil {
		t.Fatal(err)
	}
	type op = api.Operation
	ids, object := []api.PointID{api.NumberID(1), api.NumberID(2)}, []byte(`{"a": 1}`)
	with := func(payload string) []api.Point { return []api.Point{{ID: ids[0], Payload: []byte(payload)}} }
	whole := []api.Point{{ID: ids[0], Payload: object, Expires: 1500, Vectors: api.Vectors{
		{Vector: api.Dense([]float32{1, 0.5})},
		{Name: "s", Vector: api.Sparse([]uint32{7}, []float32{2})},
		{Name: "m\r", Vector: api.Vector{Kind: api.MultiVector, Rows: 2, Values: []float32{3, 4}}}}}}
	const vectors = `    vector "" [1 0.5]
    vector "s" [2] at the indices [7]
    vector "m\r" [3 4] in 2 rows`

	f(op{Kind: api.OpUpsert, Points: whole}, "upsert", `  point 1 {"a":1}`, "    expires 1970-01-01T00:00:01.5Z", vectors)
	f(op{Kind: api.OpUpsert, Points: with(""), UpdateMode: api.WriteNew}, "upsert", "  only points that do not exist", "  point 1 {}")
	f(op{Kind: api.OpUpsert, Points: with(""), UpdateMode: api.WriteExists, UpdateFilter: filter},
		"upsert", "  only points that exist", "  only points that are new or match "+filterText, "  point 1 {}")
	f(op{Kind: api.OpUpdateVectors, Points: whole, UpdateFilter: filter}, "update vectors", "  only points that match "+filterText, "  point 1", vectors)
	f(op{Kind: api.OpDelete, Filter: filter}, "delete", "  only points that match "+filterText, "  no points")
	f(op{Kind: api.OpSetPayload, IDs: ids, Payload: object}, `set payload {"a":1}`, "  points [1 2]")
	f(op{Kind: api.OpSetPayload, IDs: ids, Payload: object, Key: "b"}, `set payload below the key "b": {"a":1}`, "  points [1 2]")
	f(op{Kind: api.OpDeletePayload, IDs: ids, Keys: []string{"a\n"}}, `delete payload keys ["a\n"]`, "  points [1 2]")
	f(op{Kind: api.OpDeleteVectors, IDs: ids, Keys: []string{"s"}}, `delete vectors ["s"]`, "  points [1 2]")
	f(op{Kind: api.OpSetExpiry, IDs: ids, Expires: 1000}, "set expiry to 1970-01-01T00:00:01Z", "  points [1 2]")
	f(op{Kind: api.OpSetExpiry, IDs: ids}, "set expiry to never", "  points [1 2]")

	// Apply ignores fields that do not belong to the kind.
	f(op{Kind: api.OpOverwritePayload, IDs: ids, Payload: object, Key: "b"}, `overwrite payload with {"a":1}`, "  points [1 2]")
	f(op{Kind: api.OpClearPayload, IDs: ids, Payload: object, Keys: []string{"a"}}, "clear payload", "  points [1 2]")

	// A payload cannot hide text or forge lines.
	f(op{Kind: api.OpUpsert, Points: with("{\"a\":\r\n\"é\u202e\u009b\U000e0041\"}")}, "upsert", `  point 1 {"a":"é\u202e\u009b\udb40\udc41"}`)
	f(op{Kind: api.OpUpsert, Points: with("{}\ndelete\x1b[2K")}, "upsert", `  point 1 (invalid JSON) "{}\ndelete\x1b[2K"`)
}

func TestDescribe(t *testing.T) {
	f := func(command []byte, want string) {
		t.Helper()
		got, err := Describe(command)
		if err != nil {
			got = "error: " + err.Error()
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	write := func(w Write) []byte {
		command, err := w.Append(nil)
		if err != nil {
			t.Fatal(err)
		}
		return command
	}
	f(write(Write{Collection: 3, Shard: 5, RecordKey: [16]byte{1}, Result: []byte("a")}), "write to shard 5 of collection 3\n"+
		"  only if no earlier write has used its idempotency key (hash 01000000000000000000000000000000)")
	f(write(Write{Operations: []api.Operation{{Kind: api.OpUpsert, UpdateMode: 3}}}), "error: unknown update mode 3")
	f((&Expire{Collection: 3, Shard: 5, IDs: []api.PointID{api.NumberID(1)}}).Append(nil),
		"remove from shard 5 of collection 3\n  only points that have expired\n  points [1]")
	f([]byte("\x01\x03"+`{"name": "a", "NAME": "b", "dry_run": true}`), `delete collection {"name":"b"}`)
	f([]byte("\x01\x08"+`{"collection": "a", "name": "b"}`), `delete payload index {"collection":"a","name":"b"}`)
	f([]byte("\x01\x0a{}"), "error: a ledger has no commands of kind 10")
	f([]byte{1}, "error: command of 1 bytes")
}

// FuzzDescribe checks that no command puts control characters into its description.
func FuzzDescribe(f *testing.F) {
	command, err := someWrite().Append(nil)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(command)
	f.Add([]byte("\x01\x02{\"name\":\"\u202e\",\r\"update\":{\"metadata\":{\r}}}"))
	f.Fuzz(func(t *testing.T, command []byte) {
		text, _ := Describe(command) // most commands are malformed
		if strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }) {
			t.Errorf("%q", text)
		}
	})
}
