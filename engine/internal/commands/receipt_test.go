package commands

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
)

func deletionOf(ids ...uint64) api.Operation {
	op := api.Operation{Kind: api.OpDelete}
	for _, id := range ids {
		op.IDs = append(op.IDs, api.NumberID(id))
	}
	return op
}

// TestReceiptOfNewShard checks that a new shard learns all that concerns its points.
func TestReceiptOfNewShard(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var all Receipt
		for range 3 {
			shards := 1 + rng.IntN(8)
			all.Add(Progress{SliceOf(rng.IntN(shards), shards), Number(rng.IntN(10))})
		}

		shards := 1 + rng.IntN(8)
		for n := range uint64(100) {
			id, number := api.NumberID(n), Number(rng.IntN(10))
			own := all.Within(SliceOf(int(id.Hash()%uint64(shards)), shards))
			if got, want := own.Has(id, number), all.Has(id, number); got != want {
				t.Fatalf("item %d of point %s: %v says %t, and %v says %t", number, id, own, got, all, want)
			}
		}
	}

	half := Receipt{Done: []Progress{{SliceOf(1, 2), 5}}}
	if within := half.Within(SliceOf(2, 4)); len(within.Done) != 0 {
		t.Errorf("shard 2 of 4 gets %v, want nothing of shard 1 of 2", within.Done)
	}
}

func TestStepHasEnded(t *testing.T) {
	f := func(want bool, done ...Progress) {
		t.Helper()
		if got := (&Receipt{Done: done}).Ended(1); got != want {
			t.Errorf("%v: got %t, want %t", done, got, want)
		}
	}
	end := StartOf(2)
	f(false)
	f(true, Progress{AllPoints, end})
	f(false, Progress{AllPoints, end - 1})
	f(false, Progress{SliceOf(0, 2), end}, Progress{SliceOf(1, 3), end})
	f(true, Progress{SliceOf(0, 2), end}, Progress{SliceOf(1, 2), end})
	f(true, Progress{SliceOf(0, 2), end + 1})
}

// TestNumbersByID checks that a point has its number whatever other items an attempt has.
func TestNumbersByID(t *testing.T) {
	pin := api.Operation{Kind: api.OpSetExpiry, IDs: deletionOf(2).IDs}
	first := ByID(3, []api.Operation{deletionOf(1, 2, 3, 4), pin})
	second := ByID(3, []api.Operation{deletionOf(2)})

	var kinds []api.OperationKind
	for _, op := range first.Split(1, func(_ api.PointID, n Number) int {
		if n == second.Numbers[0] {
			return 0
		}
		return -1
	})[0].Operations {
		kinds = append(kinds, op.Kind)
	}
	if want := []api.OperationKind{api.OpDelete, api.OpSetExpiry}; !slices.Equal(kinds, want) {
		t.Errorf("the number of point 2 has the operations %v, want %v", kinds, want)
	}
	if !slices.IsSorted(first.Numbers) || first.Numbers[0].Step() != 3 || first.Numbers[4].Step() != 3 {
		t.Errorf("got the numbers %x, want ascending ones of step 3", first.Numbers)
	}
}

func numberedWrite() *Write {
	w := someWrite()
	w.Request = &Request{Key: ReceiptKeyOf("key"), Fingerprint: 5, Progress: Progress{SliceOf(1, 3), StartOf(3)},
		KeyKind: KeyUnused}
	w.Numbers = InOrder(2, w.Operations).Numbers
	return w
}

func TestNumberedWriteRoundTrip(t *testing.T) {
	want := numberedWrite()
	b, err := want.Append(nil)
	if err != nil {
		t.Fatal(err)
	}

	got, err := DecodeWrite(Kind(b[1]), b[2:])
	if err != nil || !reflect.DeepEqual(got.Request, want.Request) || !slices.Equal(got.Numbers, want.Numbers) {
		t.Errorf("got %+v, want %+v: %v", got, want, err)
	}
}

func FuzzDecodeNumberedWrite(f *testing.F) {
	b, err := numberedWrite().Append(nil)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b[2:])

	f.Fuzz(func(t *testing.T, body []byte) {
		w, err := DecodeWrite(KindNumberedWrite, body)
		if err != nil {
			return
		}
		receipt := Receipt{Done: []Progress{w.Request.Progress}}
		if left, positions := receipt.Left(Numbered{w.Operations, w.Numbers}); Items(left.Operations...) != len(positions) {
			t.Fatalf("%x has %d items left, at %d positions", body, Items(left.Operations...), len(positions))
		}
	})
}

func FuzzDecodeReceipt(f *testing.F) {
	f.Add((&Receipt{Done: []Progress{{SliceOf(1, 3), 9}}, Index: 7, Outcome: []byte("\xffdone")}).Encode())

	f.Fuzz(func(t *testing.T, content []byte) {
		receipt, err := DecodeReceipt(content)
		if err != nil {
			return
		}
		receipt.Has(api.NumberID(1), 0) // must not divide by zero

		encoded := receipt.Encode()
		if again, err := DecodeReceipt(encoded); err != nil || !bytes.Equal(again.Encode(), encoded) {
			t.Fatalf("%x was decoded, its encoding was not: %v", content, err)
		}
	})
}
