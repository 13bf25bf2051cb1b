package durable

import (
	"errors"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestMarkersSettle checks that a marker file is only moved after all earlier changes in its
// directory are durable.
func TestMarkersSettle(t *testing.T) {
	l := &logged{FS: vfs.NewMem()}
	fsys := WatchSyncs(l, func(err error) { t.Errorf("fsync: %v", err) })
	for range 2 { // the second time, Pebble writes a new manifest
		db, err := pebble.Open("db", &pebble.Options{
			FS:     fsys,
			Logger: silent{},
		})
		if err == nil {
			err = errors.Join(db.Set([]byte("key"), nil, pebble.Sync), db.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	l.mu.Lock() // Pebble may still be deleting a file
	operations := slices.Clone(l.operations)
	l.mu.Unlock()
	creations, removals := 0, 0
	for i, operation := range operations {
		switch operation {
		case "create":
			creations++
		case "remove":
			removals++
		}
		if operation != "sync" && operation != "change" && (i == 0 || operations[i-1] != "sync") {
			t.Errorf("operation %d, %s, comes before the directory is synced", i, operation)
		}
	}
	if creations < 3 || removals < 1 {
		t.Errorf("operations are %q, want markers created and removed", operations)
	}
}

// logged records changes and syncs of directories. It distinguishes the creation and removal of
// marker files from other changes.
type logged struct {
	vfs.FS
	mu         sync.Mutex // guards operations
	operations []string
}

func (l *logged) note(operation, name string) {
	if operation != "sync" && !strings.Contains(name, markerPrefix) {
		operation = "change"
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.operations = append(l.operations, operation)
}

func (l *logged) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	l.note("create", name)
	return l.FS.Create(name, category)
}

func (l *logged) Remove(name string) error {
	l.note("remove", name)
	return l.FS.Remove(name)
}

func (l *logged) OpenDir(name string) (vfs.File, error) {
	f, err := l.FS.OpenDir(name)
	return loggedDir{f, l}, err
}

type loggedDir struct {
	vfs.File
	l *logged
}

func (d loggedDir) Sync() error {
	d.l.note("sync", "")
	return d.File.Sync()
}

func TestFailedSyncDataIsReported(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs a file that cannot be synced")
	}
	var reported atomic.Int64
	fsys := WatchSyncs(vfs.Default, func(error) { reported.Add(1) })
	null, err := fsys.OpenReadWrite(os.DevNull, vfs.WriteCategoryUnspecified) // Linux cannot sync it
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	if err := null.SyncData(); !errors.Is(err, syscall.EINVAL) || reported.Load() != 1 {
		t.Errorf("got %v and %d reports, want EINVAL and one", err, reported.Load())
	}
}
