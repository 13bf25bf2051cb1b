package durable

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestReassemble writes random data, damages or removes the manifest, and compares the restored
// data with the original.
func TestReassemble(t *testing.T) {
	for range 12 {
		seed := rand.Uint64()
		rng := rand.New(rand.NewPCG(seed, 0))
		fsys := vfs.NewMem()
		db, err := Open(testDir, options(fsys))
		if err != nil {
			t.Fatal(err)
		}
		for range 3000 {
			key := fmt.Appendf(nil, "%03d", rng.IntN(1000))
			switch rng.IntN(100) {
			default:
				err = db.Set(key, fmt.Appendf(nil, "%0*d", rng.IntN(300), rng.Int()), pebble.NoSync)
			case 0, 1, 2, 3, 4, 5, 6, 7, 8, 9:
				err = db.Delete(key, pebble.NoSync)
			case 10:
				err = db.DeleteRange(key, fmt.Appendf(nil, "%03d", rng.IntN(1000)), pebble.NoSync)
			case 11:
				err = db.Flush()
			case 12:
				err = db.Compact(t.Context(), []byte("0"), []byte("9"), false)
			}
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		want := rows(t, db)
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
		database, err := pebble.Peek(testDir, fsys)
		if err != nil {
			t.Fatal(err)
		}
		manifest := database.ManifestFilename
		if rng.IntN(2) == 0 {
			err = fsys.Remove(manifest)
		} else {
			b := read(t, fsys, manifest)
			b[rng.IntN(len(b))] ^= 4
			write(t, fsys, manifest, b)
		}
		if err != nil {
			t.Fatal(err)
		}
		again, damages, err := OpenDamaged(testDir, "scratch", options(fsys))
		if err != nil || len(damages) != 1 {
			t.Fatalf("seed %d: %v, %v", seed, damages, err)
		}
		if got := rows(t, again); !maps.Equal(got, want) {
			t.Errorf("seed %d: %d rows, expected %d", seed, len(got), len(want))
		}
		if err := again.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func rows(t *testing.T, db *DB) map[string]string {
	t.Helper()
	it, err := db.NewIter(nil)
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]string{}
	for it.First(); it.Valid(); it.Next() {
		all[string(it.Key())] = string(it.Value())
	}
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
	return all
}
