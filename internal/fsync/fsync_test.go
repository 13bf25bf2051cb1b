package fsync

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/internal/yield"
)

// TestMarkersSettle checks that a marker file is only moved after all earlier changes in its
// directory are durable.
func TestMarkersSettle(t *testing.T) {
	l := &logged{FS: vfs.NewMem()}
	fsys := Watch(l, func(err error) { t.Errorf("fsync: %v", err) })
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

type silent struct{}

func (silent) Infof(string, ...any)              {}
func (silent) Errorf(string, ...any)             {}
func (silent) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// TestSyncData syncs real files while the garbage collector needs the processors, and checks that
// errors are reported.
func TestSyncData(t *testing.T) {
	var reported atomic.Int64
	fsys := Watch(vfs.Default, func(error) { reported.Add(1) })
	dir := t.TempDir()
	var syncing sync.WaitGroup
	for i := range 4 {
		syncing.Go(func() {
			f, err := fsys.Create(filepath.Join(dir, fmt.Sprint(i)), vfs.WriteCategoryUnspecified)
			if err != nil {
				t.Error(err)
				return
			}
			for range 5 {
				yield.Hurry()
				_, written := f.Write([]byte("entry"))
				err = errors.Join(err, written, f.SyncData())
				runtime.GC()
			}
			if err := errors.Join(err, f.Close()); err != nil {
				t.Error(err)
			}
		})
	}
	syncing.Wait()
	if runtime.GOOS != "linux" {
		return
	}
	null, err := fsys.OpenReadWrite(os.DevNull, vfs.WriteCategoryUnspecified) // Linux cannot sync it
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	yield.Hurry()
	if err := null.SyncData(); !errors.Is(err, syscall.EINVAL) || reported.Load() != 1 {
		t.Errorf("got %v and %d reports, want EINVAL and one", err, reported.Load())
	}
}

// TestRemoveInHurry checks that files are removed and replaced as usual, and that none stays open.
func TestRemoveInHurry(t *testing.T) {
	fsys, dir := Watch(vfs.Default, func(err error) { t.Error(err) }), t.TempDir()
	a, b := filepath.Join(dir, "a"), filepath.Join(dir, "b")
	if err := errors.Join(os.WriteFile(a, []byte("a"), 0o600), os.WriteFile(b, []byte("b"), 0o600)); err != nil {
		t.Fatal(err)
	}
	yield.Hurry()
	renamed := fsys.Rename(a, b)
	if got, err := os.ReadFile(b); string(got) != "a" || renamed != nil {
		t.Errorf("after the rename: %q, %v, %v", got, renamed, err)
	}
	yield.Hurry()
	if err := fsys.Remove(b); err != nil {
		t.Error(err)
	}
	if err := fsys.Remove(b); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("removed twice: %v", err)
	}
	descriptors, _ := filepath.Glob("/proc/self/fd/*") // none on other systems than Linux
	for _, fd := range descriptors {
		if name, _ := os.Readlink(fd); strings.HasPrefix(name, dir) {
			t.Errorf("%s is still open", name)
		}
	}
}

// TestTablesYield checks that only writes of tables are paced. A log must not yield, because
// commits wait for it.
func TestTablesYield(t *testing.T) {
	f := func(name string, want bool) {
		t.Helper()
		file, err := Watch(vfs.NewMem(), func(err error) { t.Error(err) }).Create(name, vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		before := file.(*watchedFile).pace
		if _, err := file.Write([]byte("block")); err != nil {
			t.Fatal(err)
		}
		if paced := file.(*watchedFile).pace != before; paced != want {
			t.Errorf("%s: paced is %v", name, paced)
		}
	}
	f("000005.sst", true)
	f("000004.log", false)
}

// TestScansYield checks that only a file with a single reader is paced.
func TestScansYield(t *testing.T) {
	fsys := Watch(vfs.Default, func(err error) { t.Error(err) })
	name := fsys.PathJoin(t.TempDir(), "000005.sst")
	if err := os.WriteFile(name, []byte("block"), 0o600); err != nil {
		t.Fatal(err)
	}
	f := func(want bool, options ...vfs.OpenOption) {
		t.Helper()
		file, err := fsys.Open(name, options...)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		b := make([]byte, 4)
		if _, err := file.ReadAt(b, 1); err != nil || string(b) != "lock" {
			t.Fatalf("read %q, %v", b, err)
		}
		scanned, ok := file.(*scannedFile)
		if paced := ok && scanned.pace != (yield.Pace{Priority: yield.Essential}); paced != want {
			t.Errorf("with options %v: paced is %v", options, paced)
		}
	}
	f(true, vfs.SequentialReadsOption)
	f(false, vfs.RandomReadsOption)
	f(false)
}
