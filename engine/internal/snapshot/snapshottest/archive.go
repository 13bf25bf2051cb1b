// Package snapshottest makes the rows of snapshots for tests.
package snapshottest

import (
	"bytes"
	"encoding/json"
	"errors"
	"log/slog"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// Row is a row of an archive. Shard is the position of its shard in the collection's list.
type Row struct {
	Shard      uint32
	Key, Value []byte
}

// Rows calls the given function to fill a shard, and returns the rows that the store exports for
// this shard. Each row gets the given position of its shard.
func Rows(t testing.TB, place uint32, write func(b *storage.Batch, shard uint32)) (rows []Row) {
	t.Helper()
	s, err := storage.Open(storage.Options{Dir: "data", FS: storagetest.NewCrashFS(nil), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	b := s.NewBatch()
	write(b, 1)
	if err := b.CommitUnsynced(); err != nil {
		t.Fatal(err)
	}
	err = s.ExportShard(t.Context(), 1, func(key, value []byte) error {
		rows = append(rows, Row{place, bytes.Clone(key), bytes.Clone(value)})
		return nil
	})
	if err = errors.Join(err, s.Close()); err != nil {
		t.Fatal(err)
	}
	return rows
}

// PutPoint writes a point in the same way as the engine.
func PutPoint(b *storage.Batch, shard, slot uint32, id uint64, payload string, vector ...float32) {
	b.PutPoint(shard, api.NumberID(id), storage.PointRow{Slot: slot, Vectors: []uint16{0},
		Payload: []byte(payload)})
	b.PutSlot(shard, slot, storage.SlotRow{ID: api.NumberID(id), Version: 1, Vectors: []uint16{0}})
	b.PutVector(storage.VectorSet{Shard: shard}, slot, vector)
}

// Writer is a snapshot.Writer.
type Writer interface {
	Collection(meta []byte) error
	Row(shard uint32, key, value []byte) error
	End() error
}

// Write writes the rest of an archive after its head: a collection with its rows. meta becomes the
// catalog entry, as JSON.
func Write(a Writer, meta any, rows []Row) error {
	m, err := json.Marshal(meta)
	if err == nil {
		err = a.Collection(m)
	}
	for _, r := range rows {
		err = errors.Join(err, a.Row(r.Shard, r.Key, r.Value))
	}
	return errors.Join(err, a.End())
}
