package states

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// TestChunks replaces a large value by a smaller one, and reads both after opening the store again.
func TestChunks(t *testing.T) {
	store, err := storage.Open(storage.Options{Dir: "data", FS: storagetest.NewCrashFS(nil), Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	now := func() int64 { return 1 }
	for i, size := range []int{2*chunkBytes + 1, chunkBytes, 0} {
		version := uint64(i + 1)
		x, err := Open(t.Context(), store, now, 0)
		if err != nil {
			t.Fatal(err)
		}
		value := bytes.Repeat([]byte{byte(version)}, size)
		b := store.NewBatch()
		if _, refusal := x.Put(b, &commands.PutState{Key: "k", Value: value}, version, now()); refusal != nil {
			t.Fatal(refusal)
		}
		if err := b.CommitUnsynced(); err != nil {
			t.Fatal(err)
		}
		if x, err = Open(t.Context(), store, now, 0); err != nil {
			t.Fatal(err)
		}
		if st, err := x.Get(t.Context(), "k"); err != nil || !bytes.Equal(st.Value, value) || st.Version != version {
			t.Errorf("version %d has %d bytes, want %d (%v)", st.Version, len(st.Value), size, err)
		}
		rows := 0
		if err := store.ScanRows(commands.TableValue, nil, func(_, _ []byte) (bool, error) {
			rows++
			return true, nil
		}); err != nil || rows != (size+chunkBytes-1)/chunkBytes {
			t.Errorf("version %d has %d rows (%v)", version, rows, err)
		}
	}
}

// TestFullMemory checks that a full memory is emptied at once, except for values of tasks.
func TestFullMemory(t *testing.T) {
	x := &States{room: 800, refs: map[string]references{}}
	value := make([]byte, x.room/8)
	for _, key := range []string{"a", "b", "c", "d", "e", "f", "g", "h", "i"} {
		st := &state{State: api.State{Key: key}}
		x.byKey.Set(key, st)
		if key == "b" {
			x.Refer([]string{key}, true)
		}
		x.keep(st, value)
	}
	if _, cached := x.Size(); cached != 2*len(value) {
		t.Errorf("%d bytes are in memory, want %d: those of b and i", cached, 2*len(value))
	}
}

// TestExpiry checks which references keep a state from expiring.
func TestExpiry(t *testing.T) {
	const expired = 2
	x := &States{refs: map[string]references{}}
	x.byKey.Set("k", &state{State: api.State{Key: "k", ExpiresAt: expired}})
	f := func(durable, want bool) {
		t.Helper()
		x.Refer([]string{"k"}, durable)
		if got := x.Check([]string{"k"}, expired) == nil; got != want {
			t.Errorf("durable %t: the state is there: %t", durable, got)
		}
		x.Release([]string{"k"}, durable)
	}
	f(true, true)
	f(false, false)
	if err := x.Check([]string{"k"}, expired); api.CodeOf(err) != api.CodeStateNotFound {
		t.Errorf("without references: %v", err)
	}
}

// TestList reads all states page by page, in both orders.
func TestList(t *testing.T) {
	x := &States{now: func() int64 { return 1 }, refs: map[string]references{}}
	keys := []string{"a", "a/", "a/1", "a/1/x", "a/2", "a/\u00ff", "a/\U0010ffff", "b"}
	for _, key := range append(keys, "\x00reserved") {
		x.byKey.Set(key, &state{State: api.State{Key: key}})
	}
	for _, descending := range []bool{false, true} {
		for _, prefix := range []string{"", "a", "a/", "a/1", "b", "c"} {
			for _, limit := range []int{1, 3, 100} {
				var got, want []string
				for page := (api.StateList{Prefix: prefix, Limit: limit, Descending: descending}); ; page.After = got[len(got)-1] {
					states, err := x.List(page)
					if err != nil {
						t.Fatal(err)
					}
					if len(states) == 0 {
						break
					}
					for _, st := range states {
						got = append(got, st.Key)
					}
				}
				for _, key := range keys {
					if strings.HasPrefix(key, prefix) {
						want = append(want, key)
					}
				}
				if descending {
					slices.Reverse(want)
				}
				if !slices.Equal(got, want) {
					t.Errorf("prefix %q, limit %d, descending %t: %q, want %q", prefix, limit, descending, got, want)
				}
			}
		}
	}
}
