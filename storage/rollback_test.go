package storage_test

import (
	"errors"
	"log/slog"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// withoutLinks is a file system that has no hard links.
type withoutLinks struct{ storage.FS }

func (withoutLinks) Link(string, string) error { return syscall.EPERM }

var otherNames = []string{"other"}

// writeGeneration changes the store and another file of the folder data. The file is changed in
// place.
func writeGeneration(t *testing.T, fsys storage.FS, generation uint64) {
	s, err := storage.Open(storage.Options{Dir: "data", FS: fsys, Logger: slog.New(slog.DiscardHandler)})
	testutil.Must(t, err)
	b := s.NewBatch()
	b.SetApplied(1, storage.Applied{Index: generation, Time: 1})
	testutil.Must(t, errors.Join(b.CommitUnsynced(), s.Compact(t.Context()), s.Close()))

	f, err := fsys.OpenReadWrite("data/other", vfs.WriteCategoryUnspecified)
	testutil.Must(t, err)
	_, err = f.WriteAt([]byte{byte(generation)}, 0)
	testutil.Must(t, errors.Join(err, f.Sync(), f.Close(), durable.SyncDir(fsys, "data")))
}

// readGeneration returns the generation of the folder data, which all its files must have.
func readGeneration(t *testing.T, fsys storage.FS) (uint64, error) {
	s, err := storage.Open(storage.Options{Dir: "data", FS: fsys, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return 0, err
	}
	last, err := s.LastApplied()
	testutil.Must(t, errors.Join(err, s.Close()))

	other, err := durable.ReadFile(fsys, "data/other")
	if err != nil || uint64(other[0]) != last.Index {
		t.Fatalf("the store has generation %d, and the other file %v: %v", last.Index, other, err)
	}
	return last.Index, nil
}

// TestRollbackWithPowerCuts cuts the power after each operation. The directory then has one of the
// two states, or it does not open until the rollback is repeated.
func TestRollbackWithPowerCuts(t *testing.T) {
	var disk *storagetest.CrashFS
	var cuts []*storagetest.CrashFS
	cutting := false
	disk = storagetest.NewCrashFS(func(string) {
		if cutting {
			cuts = append(cuts, disk.Crash(len(cuts)%3*50, uint64(len(cuts))))
		}
	})
	writeGeneration(t, disk, 1)
	testutil.Must(t, storage.Preserve(disk, "data", "data/kept", otherNames))
	writeGeneration(t, disk, 2)

	cutting = true
	testutil.Must(t, storage.Rollback(disk, "data", "data/kept", otherNames))
	for _, cut := range append(cuts, disk.Crash(0, 0)) {
		if _, err := readGeneration(t, cut); err != nil && !strings.Contains(err.Error(), "run vectord rollback again") {
			t.Fatal(err)
		}

		testutil.Must(t, storage.Rollback(cut, "data", "data/kept", otherNames))
		if got, err := readGeneration(t, cut); got != 1 {
			t.Fatalf("got generation %d, want 1: %v", got, err)
		}
	}
}

func TestRollbackWithoutLinks(t *testing.T) {
	disk := withoutLinks{vfs.NewMem()}
	writeGeneration(t, disk, 1)
	testutil.Must(t, storage.Preserve(disk, "data", "data/kept", otherNames))
	writeGeneration(t, disk, 2)

	testutil.Must(t, storage.Rollback(disk, "data", "data/kept", otherNames))
	if got, err := readGeneration(t, disk); got != 1 {
		t.Errorf("got generation %d, want 1: %v", got, err)
	}
}
