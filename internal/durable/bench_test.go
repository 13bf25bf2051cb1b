package durable

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// BenchmarkCommit measures a synced commit of 1 KiB to the temporary folder, with and without this
// package.
func BenchmarkCommit(b *testing.B) {
	run := func(b *testing.B, db *pebble.DB) {
		value := make([]byte, 1<<10)
		for b.Loop() {
			if err := db.Set([]byte("key"), value, pebble.Sync); err != nil {
				b.Fatal(err)
			}
		}
	}
	o := func() *pebble.Options {
		return &pebble.Options{FS: vfs.Default, FormatMajorVersion: pebble.FormatValueSeparation, Logger: silent{}}
	}
	b.Run("noted", func(b *testing.B) {
		db, err := Open(b.TempDir(), o())
		if err != nil {
			b.Fatal(err)
		}
		defer db.Close()
		run(b, db.DB)
	})
	b.Run("plain", func(b *testing.B) {
		db, err := pebble.Open(b.TempDir(), o())
		if err != nil {
			b.Fatal(err)
		}
		defer db.Close()
		run(b, db)
	})
}

// BenchmarkNote measures what this package adds to a sync.
func BenchmarkNote(b *testing.B) {
	m, err := openMarker(vfs.Default, b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	defer m.close()
	for position := int64(1); b.Loop(); position++ {
		if err := m.note(1, position); err != nil {
			b.Fatal(err)
		}
	}
}
