package replica

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/engine/enginetest"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// TestLargeEntriesShareNoCommit applies small entries that each change a large point, and then an
// entry that cannot be applied. Only the entries in the same commit as this one may be lost.
func TestLargeEntriesShareNoCommit(t *testing.T) {
	w := &workplace{&Replica{}, t}
	logger, process := slog.New(slog.DiscardHandler), engine.NewProcess(0, nil)
	process.CommandBytes = 10_000
	var err error
	w.Store, err = storage.Open(storage.Options{Dir: "data", FS: storagetest.NewCrashFS(nil), Logger: logger})
	w.must(err)
	w.DB, err = engine.Open(w.Store, engine.Options{Process: process, Logger: logger})
	w.must(err)
	w.must(errors.Join(w.openClock(&Options{}), w.DB.RaiseVersionAlone(logversion.Newest))) // entry 1
	defer func() { w.must(errors.Join(w.DB.Close(), w.Store.Close())) }()

	create := enginetest.CreateCollection(t, "c", api.DefaultCollectionConfig(2, api.Dot))
	entries := []logentry.Entry{{Index: 2, Command: create}}
	write := func(op api.Operation) {
		command := enginetest.Write(t, 1, op)
		entries = append(entries, logentry.Entry{Group: 1, Index: uint64(len(entries) + 2), Command: command})
	}
	id := api.NumberID(1)
	write(api.Operation{Kind: api.OpUpsert,
		Points: []api.Point{{ID: id, Payload: fmt.Appendf(nil, `{"page":%q}`, strings.Repeat("x", 6000))}}})
	for range 5 {
		write(api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{id}, Payload: []byte(`{"a":1}`)})
	}
	want := entries[len(entries)-1].Index
	if _, _, err := w.Apply(append(entries, logentry.Entry{Index: want + 1})); err == nil {
		t.Fatal("an empty command was applied")
	}
	if got, _, err := w.LastApplied(); got != want || err != nil {
		t.Errorf("the entries up to %d were committed, expected %d: %v", got, want, err)
	}
}
