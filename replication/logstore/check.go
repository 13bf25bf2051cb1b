package logstore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/internal/durable"
)

// Check reads the whole store in a directory without changing it, and returns the groups that have
// entries, in ascending order. If the store has lost something that was on disk, the error is an
// ErrDamaged. The store must not be open. Only stores of kind Pebble are checked: bbolt writes no
// log that could show a loss.
func Check(dir string, logger *slog.Logger) (groups []uint32, err error) {
	path := filepath.Join(dir, string(Pebble))
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	db, err := durable.Open(path, &pebble.Options{FS: vfs.Default, ReadOnly: true,
		// A read that finds damage also returns an error, so Pebble need not end the process.
		Logger: durable.Logger{Log: logger, Name: pebbleName, Fatal: func(error) {}}})
	if err == nil {
		if groups, err = readAll(db); err == nil {
			err = db.CheckTables(context.Background())
		}
		err = errors.Join(err, db.Close())
	}
	if damage := (*durable.Damage)(nil); errors.As(err, &damage) || pebble.IsCorruptionError(err) {
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return groups, err
}

// readAll verifies the checksums of all rows, and returns the groups that have entries.
func readAll(db *durable.DB) (groups []uint32, err error) {
	it, err := db.NewIter(nil)
	if err != nil {
		return nil, err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		key := it.Key()
		if _, err = unseal(key, it.Value()); err == nil && key[groupSize] == kindEntry {
			if group := binary.BigEndian.Uint32(key); len(groups) == 0 || groups[len(groups)-1] != group {
				groups = append(groups, group)
			}
		}
	}
	return groups, errors.Join(err, it.Close())
}
