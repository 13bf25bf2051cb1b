package storage_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/vectord/vectord/storage"
)

// TestStoreOutlivesItsDisk breaks the files whose errors make Pebble panic. The store must report
// the error, close, and leave a directory with everything that it has acknowledged.
func TestStoreOutlivesItsDisk(t *testing.T) {
	commit := func(s *storage.Store, index uint64) error {
		b := s.NewBatch()
		b.SetApplied(0, storage.Applied{Index: index})
		durable, err := b.Commit()
		if err != nil {
			return err
		}
		return durable()
	}
	f := func(name string, kind errorfs.OpKind, file string) {
		t.Run(name, func(t *testing.T) {
			var broken atomic.Bool
			var failures atomic.Int32
			disk := vfs.NewMem()
			s := open(t, storage.Options{Fatal: func(error) { failures.Add(1) },
				FS: errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
					if broken.Load() && op.Kind == kind && strings.Contains(op.Path, file) {
						return errorfs.ErrInjected
					}
					return nil
				}))})
			if err := commit(s, 1); err != nil {
				t.Fatal(err)
			}
			broken.Store(true)
			_ = s.Compact(context.Background()) // it ends the log, begins another, and writes the manifest
			if err := commit(s, 2); !errors.Is(err, errorfs.ErrInjected) || failures.Load() != 1 {
				t.Errorf("commit after %d calls of Fatal: %v", failures.Load(), err)
			}
			closeStore(t, s)

			s = open(t, storage.Options{FS: disk})
			if last, err := s.LastApplied(); err != nil || last.Index != 1 {
				t.Errorf("after a restart, the last entry is %d: %v", last.Index, err)
			}
			closeStore(t, s)
		})
	}
	f("write to the log", errorfs.OpFileWrite, ".log")
	f("fsync of the log", errorfs.OpFileSyncData, ".log")
	f("creation of a log", errorfs.OpCreate, ".log")
	f("write to the manifest", errorfs.OpFileWrite, "MANIFEST")
	f("fsync of the manifest", errorfs.OpFileSync, "MANIFEST")
}

// TestCheckpointReportsAFailedLog checks that a checkpoint fails if the log cannot take the commits
// that the checkpoint should contain.
func TestCheckpointReportsAFailedLog(t *testing.T) {
	var broken atomic.Bool
	s := open(t, storage.Options{Fatal: func(error) {},
		FS: errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if broken.Load() && op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".log") &&
				!strings.Contains(op.Path, "copy") {
				return errorfs.ErrInjected
			}
			return nil
		}))})
	b := s.NewBatch()
	b.SetApplied(0, storage.Applied{Index: 1})
	if err := b.CommitUnsynced(); err != nil {
		t.Fatal(err)
	}
	broken.Store(true)
	if err := s.Checkpoint("copy"); !errors.Is(err, errorfs.ErrInjected) {
		t.Errorf("Checkpoint returned %v, want the error of the log", err)
	}
	closeStore(t, s)
}
