package taskindex

import (
	"encoding/binary"
	"log/slog"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// TestMerge merges lists that have some tasks in common, and are longer than one piece.
func TestMerge(t *testing.T) {
	store, err := storage.Open(storage.Options{Dir: "data", FS: storagetest.NewCrashFS(nil), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	id := func(n int) (id api.TaskID) {
		binary.BigEndian.PutUint16(id[:], uint16(n))
		return id
	}
	lists := []List{{Queue: 2}, {Queue: 3}, {Queue: 1_000}}
	b := store.NewBatch()
	var want []api.TaskID
	for n := 300; n > 0; n-- {
		for _, l := range lists {
			if n%int(l.Queue) == 0 {
				l.Put(b, Entry{id(n), 1}, nil)
			}
		}
		if n < 250 && (n%2 == 0 || n%3 == 0 || n == 7) {
			want = append(want, id(n))
		}
	}
	if err := b.CommitUnsynced(); err != nil {
		t.Fatal(err)
	}
	var got []api.TaskID
	for found, err := range Merge(store.Reader, []api.TaskID{id(12), id(7)}, lists, id(250)) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, found)
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// TestCountersAreBounded follows more lists than may have a counter. The long list keeps its
// counter, which includes the changes since its snapshot.
func TestCountersAreBounded(t *testing.T) {
	var c Counts
	list := func(i int) List { return List{Status: api.TaskFailed, Term: Term{1, byte(i), byte(i >> 8)}} }
	learn := c.Follow(list(0))
	c.Add(1, api.TaskFailed, "", []Term{list(0).Term})
	learn(sumWorthKeeping)
	for i := range 2 * sumsMax {
		c.Follow(list(i + 1))(1)
	}
	if n, known := c.Ended(list(0)); n != sumWorthKeeping+1 || !known || len(c.ended) > sumsMax {
		t.Errorf("%d tasks (known: %t), %d counters", n, known, len(c.ended))
	}
}
