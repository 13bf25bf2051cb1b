package commands

import (
	"bytes"
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
)

func someWrite() *Write {
	filter, err := api.ParseFilter([]byte(`{"must":[{"key":"a","match":{"value":1}}]}`))
	if err != nil {
		panic(err)
	}
	uuid := api.UUIDID([16]byte{1, 2, 3, 15: 255})
	return &Write{Collection: 3, Shard: 9, RecordKey: [16]byte{7}, Fingerprint: 11, Operations: []api.Operation{
		{Kind: api.OpUpsert, Points: []api.Point{
			{ID: api.NumberID(math.MaxUint64), Vectors: api.Unnamed([]float32{1, -0, math.MaxFloat32}),
				Payload: []byte(`{"a":1}`)},
			{ID: uuid, Vectors: api.Unnamed([]float32{0.5})},
		}},
		{Kind: api.OpUpdateVectors, Points: []api.Point{{ID: uuid, Vectors: api.Unnamed([]float32{2})}}},
		{Kind: api.OpDelete, IDs: []api.PointID{uuid, api.NumberID(0)}, Filter: filter},
		{Kind: api.OpSetPayload, IDs: []api.PointID{uuid}, Payload: []byte(`{"b":2}`), Key: "a.b"},
		{Kind: api.OpOverwritePayload, IDs: []api.PointID{uuid}, Payload: []byte(`{}`)},
		{Kind: api.OpDeletePayload, IDs: []api.PointID{uuid}, Keys: []string{"a", "b[]"}},
		{Kind: api.OpClearPayload, IDs: []api.PointID{uuid}},
		{Kind: api.OpSetExpiry, IDs: []api.PointID{uuid}, Expires: math.MaxInt64},
	}}
}

func TestWriteRoundTrip(t *testing.T) {
	w := someWrite()
	b, err := w.Append(nil)
	if err != nil {
		t.Fatal(err)
	}
	kind, body, err := Split(b)
	if err != nil || kind != KindWrite {
		t.Fatalf("kind %d, error %v", kind, err)
	}
	got, err := DecodeWrite(KindWrite, body)
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got, w) {
		t.Errorf("got  %+v\nwant %+v", got, w)
	}
	for i := range body {
		if _, err := DecodeWrite(KindWrite, body[:i]); err == nil {
			t.Fatalf("the first %d of %d bytes were accepted", i, len(body))
		}
	}
}

// FuzzDecodeWriteWithResult checks that no input causes a panic or unbounded allocation, and that
// an accepted command is the same after it is encoded again.
func FuzzDecodeWriteWithResult(f *testing.F) {
	w := someWrite()
	w.Result = []byte(`[{"id":1}]`)
	b, err := w.Append(nil)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b[2:])
	f.Fuzz(func(t *testing.T, body []byte) {
		w, err := DecodeWrite(KindWriteWithResult, body)
		if err != nil {
			return
		}
		again, err := w.Append(nil)
		if err != nil {
			t.Fatalf("%x was decoded and cannot be encoded: %v", body, err)
		}
		kind, rest, err := Split(again)
		if err != nil || kind != KindWriteWithResult {
			t.Fatalf("%x became a command of kind %d (%v)", body, kind, err)
		}
		if w2, err := DecodeWrite(KindWriteWithResult, rest); err != nil || !bytes.Equal(w2.Result, w.Result) {
			t.Fatalf("%x was decoded, its encoding was not: %v", body, err)
		}
	})
}

// FuzzDecodeWrite checks that no input causes a panic or unbounded allocation, and that an accepted
// command is the same after it is encoded again.
func FuzzDecodeWrite(f *testing.F) {
	b, err := someWrite().Append(nil)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b[2:])
	f.Fuzz(func(t *testing.T, body []byte) {
		w, err := DecodeWrite(KindWrite, body)
		if err != nil {
			return
		}
		again, err := w.Append(nil)
		if err != nil {
			t.Fatalf("%x was decoded and cannot be encoded: %v", body, err)
		}
		w2, err := DecodeWrite(KindWrite, again[2:])
		if err != nil {
			t.Fatalf("%x was decoded, its encoding was not: %v", body, err)
		}
		if third, err := w2.Append(nil); err != nil || !bytes.Equal(again, third) {
			t.Fatalf("encodings differ: %x and %x (%v)", again, third, err)
		}
	})
}

func FuzzDecodeExpire(f *testing.F) {
	x := Expire{Collection: 1, Shard: 2, IDs: []api.PointID{api.NumberID(3), api.UUIDID([16]byte{4})}}
	f.Add(x.Append(nil)[2:])
	f.Fuzz(func(t *testing.T, b []byte) {
		x, err := DecodeExpire(b)
		if err != nil {
			return
		}
		again, err := DecodeExpire(x.Append(nil)[2:])
		if err != nil || !slices.Equal(again.IDs, x.IDs) || again.Shard != x.Shard || again.Collection != x.Collection {
			t.Errorf("%+v became %+v (%v)", x, again, err)
		}
	})
}

func FuzzDecodeDelivery(f *testing.F) {
	for _, from := range []uint64{1, math.MaxUint64} {
		d := logentry.Delivery{From: from, After: logentry.MessageID{2},
			Messages: []logentry.OutboxMessage{{ID: logentry.MessageID{3}, Writes: []byte("w")}, {}}}
		f.Add(AppendDelivery(nil, &d)[2:], from > math.MaxUint32)
	}
	f.Fuzz(func(t *testing.T, body []byte, forward bool) {
		kind := KindDeliver
		if forward {
			kind = KindForward
		}
		d, err := DecodeDelivery(kind, body)
		if err != nil {
			return
		}
		again := AppendDelivery(nil, d)
		if d2, err := DecodeDelivery(Kind(again[1]), again[2:]); err != nil || !bytes.Equal(AppendDelivery(nil, d2), again) {
			t.Fatalf("%x was decoded, its encoding was not: %v", body, err)
		}
	})
}

func FuzzDecodeSwitchedWrite(f *testing.F) {
	for _, result := range []string{"", "r"} {
		b, err := (&Write{Collection: 1, Shard: 2, Switches: 3, Result: []byte(result)}).Append(nil)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b[2:])
		f.Add(append(binary.AppendUvarint(nil, -1), b[3:]...))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		w, err := DecodeWrite(KindSwitchedWrite, body)
		if err != nil || w.Switches == 0 {
			return
		}
		again, err := w.Append(nil)
		if err != nil {
			return
		}
		if w2, err := DecodeWrite(KindSwitchedWrite, again[2:]); err != nil || w2.Switches != w.Switches || !bytes.Equal(w2.Result, w.Result) {
			t.Fatalf("%x was decoded, its encoding was not: %v", body, err)
		}
	})
}

func FuzzDecodeMigrationBatch(f *testing.F) {
	b, err := AppendMigrationBatch(nil, &logentry.MigrationBatch{From: 1, After: logentry.BatchID{2},
		Copied:     logentry.Copied{Last: logentry.BatchID{3}, Step: 4, Complete: true, Rows: []byte("r"), Changes: []byte("c")},
		Records:    []logentry.IdempotencyRecord{{Key: [16]byte{5}, Time: 6, Fingerprint: 7, Result: []byte("a")}},
		Sources:    []logentry.MigrationSource{{Log: 8, Last: logentry.MessageID{9}}},
		Operations: someWrite().Operations})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b[2:])
	f.Fuzz(func(t *testing.T, body []byte) {
		p, err := DecodeMigrationBatch(body)
		if err != nil {
			return
		}
		again, err := AppendMigrationBatch(nil, p)
		if err != nil {
			t.Fatalf("%x was decoded and cannot be encoded: %v", body, err)
		}
		p2, err := DecodeMigrationBatch(again[2:])
		if err != nil {
			t.Fatalf("%x was decoded, its encoding was not: %v", body, err)
		}
		if third, err := AppendMigrationBatch(nil, p2); err != nil || !bytes.Equal(again, third) {
			t.Fatalf("encodings differ: %x and %x (%v)", again, third, err)
		}
	})
}

// FuzzDecodeWriteWithProgress is like FuzzDecodeWrite.
func FuzzDecodeWriteWithProgress(f *testing.F) {
	w := someWrite()
	w.ProgressKey, w.Following = RecordKey(1, "progress"), 7
	b, err := w.Append(nil)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b[2:])

	f.Fuzz(func(t *testing.T, body []byte) {
		w, err := DecodeWrite(KindWriteWithProgress, body)
		if err != nil {
			return
		}
		again, err := w.Append(nil)
		if err != nil {
			t.Fatalf("%x was decoded and cannot be encoded: %v", body, err)
		}

		w2, err := DecodeWrite(Kind(again[1]), again[2:])
		if err != nil || w2.ProgressKey != w.ProgressKey || w2.Following != w.Following {
			t.Fatalf("%x was decoded, its encoding was not: %v", body, err)
		}
	})
}
