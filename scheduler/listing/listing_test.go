package listing

import (
	"encoding/binary"
	"log/slog"
	"slices"
	"testing"

	"github.com/vectord/vectord"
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
	id := func(n int) (id vectord.TaskID) {
		binary.BigEndian.PutUint16(id[:], uint16(n))
		return id
	}
	lists := []List{{Queue: 2}, {Queue: 3}, {Queue: 1_000}}
	b := store.NewBatch()
	var want []vectord.TaskID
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
	var got []vectord.TaskID
	for found, err := range Merge(store.Reader, []vectord.TaskID{id(12), id(7)}, lists, id(250)) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, found)
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
