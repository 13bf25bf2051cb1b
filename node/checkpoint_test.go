package node_test

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

const checkpointDir = "backups/before-upgrade"

func acceptLoss(node.Checkpoint) error { return nil }

// stateOf returns the hashes of the files that make up the state of a data directory, by path.
func stateOf(t *testing.T, fsys storage.FS, dir string) map[string][sha256.Size]byte {
	files := map[string][sha256.Size]byte{}
	var add func(names ...string)
	add = func(names ...string) {
		for _, name := range names {
			path := filepath.Join(dir, name)
			info, err := fsys.Stat(path)
			if errors.Is(err, fs.ErrNotExist) || filepath.Base(name) == "LOCK" {
				continue
			}
			testutil.Must(t, err)

			if !info.IsDir() {
				content, err := durable.ReadFile(fsys, path)
				testutil.Must(t, err)
				files[name] = sha256.Sum256(content)
				continue
			}
			children, err := fsys.List(path)
			testutil.Must(t, err)
			for _, child := range children {
				add(filepath.Join(name, child))
			}
		}
	}
	add("FORMAT", "pebble", "index", "node.json", "raft", "shards")
	return files
}

func hasCheckpoint(fsys storage.FS, dir string) bool {
	_, err := fsys.Stat(filepath.Join(dir, checkpointDir))
	return err == nil
}

// upgradeAndRollBack works with the data of an archive. A rollback must then bring back the very
// files that the earlier program has left.
func (a *archive) upgradeAndRollBack() {
	t, dirs := a.t, a.dataDirs()
	var before []map[string][sha256.Size]byte
	for _, dir := range dirs {
		before = append(before, stateOf(t, durable.OS, dir))
	}

	a.readAndContinue(dirs...)

	for i, dir := range dirs {
		err := node.Rollback(t.Context(), dir, acceptLoss)
		if a.Members > 0 {
			if api.KindOf(err) != api.KindNotFound {
				t.Errorf("the rollback of a ledger's member returns %v, want no checkpoint", err)
			}
			continue
		}

		testutil.Must(t, err)
		if after := stateOf(t, durable.OS, dir); !maps.Equal(after, before[i]) || hasCheckpoint(durable.OS, dir) {
			t.Errorf("the rollback leaves a checkpoint, or other files than the archive has: %v", after)
		}
	}
}

// inMemory returns a file system with the data directory of an archive, in the folder "data".
func (a *archive) inMemory(after func(operation string)) *storagetest.CrashFS {
	disk, data := storagetest.NewCrashFS(after), os.DirFS(a.dir)
	testutil.Must(a.t, fs.WalkDir(data, archivedData, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(data, path)
		return errors.Join(err, durable.WriteFile(disk, path, content))
	}))
	return disk
}

// open opens the result of inMemory.
func (a *archive) open(disk storage.FS) *node.Node {
	c := a.config(archivedData)
	c.FS = disk
	n, err := node.Open(c)
	testutil.Must(a.t, err)
	return n
}

// TestMigrationWithPowerCuts cuts the power after each operation of the first start. The next start
// must end with the same examples, and with a checkpoint of the files from before the first.
func TestMigrationWithPowerCuts(t *testing.T) {
	t.Parallel()
	a := extractArchive(t, candidateExamples)
	migrate := func(disk storage.FS) []api.RoutingExample {
		n := a.open(disk)
		examples, err := n.Scheduler().Router().Examples(t.Context(), "desk", 0)
		testutil.Must(t, errors.Join(err, n.Close()))
		return examples
	}

	var (
		cutting atomic.Bool
		mu      sync.Mutex // guards cuts
		cuts    []*storagetest.CrashFS
		disk    *storagetest.CrashFS
	)
	disk = a.inMemory(func(string) {
		mu.Lock()
		defer mu.Unlock()
		if cutting.Load() {
			cuts = append(cuts, disk.Crash(len(cuts)%3*50, uint64(len(cuts))))
		}
	})
	before := stateOf(t, disk, archivedData)

	cutting.Store(true)
	want := migrate(disk)
	if len(want) != 2 || len(want[0].Tags) == 0 || len(want[1].Tags) == 0 {
		t.Fatalf("got %+v, want two examples with tags", want)
	}

	for i, cut := range cuts {
		if got := migrate(cut); !reflect.DeepEqual(got, want) {
			t.Fatalf("cut %d: got %+v, want %+v", i, got, want)
		}
		if !maps.Equal(stateOf(t, cut, filepath.Join(archivedData, checkpointDir)), before) {
			t.Fatalf("cut %d: the checkpoint has other files than the archive", i)
		}
	}
}

func TestEarlierExamples(t *testing.T) {
	t.Parallel()
	a := extractArchive(t, candidateExamples)
	sessions, _ := a.start(a.dataDirs()...)
	sessions[0].run(readScripts(t, "read", "examples"))
	sessions[0].run(readScripts(t, "continue", "examples"))
}

func TestRollbackIsRefused(t *testing.T) {
	t.Parallel()
	a := extractArchive(t, candidateExamples)
	dir := a.path(archivedData)
	var log strings.Builder
	c := a.config(dir)
	c.Logger = slog.New(slog.NewTextHandler(&log, nil))
	n, err := node.Open(c)
	testutil.Must(t, err)

	if err := node.Rollback(t.Context(), dir, acceptLoss); !errors.Is(err, storage.ErrLocked) {
		t.Errorf("while the node runs: got %v, want %v", err, storage.ErrLocked)
	}
	testutil.Must(t, n.Close())
	if !strings.Contains(log.String(), "vectord rollback") {
		t.Errorf("the log does not name the way back:\n%s", &log)
	}

	migrated := stateOf(t, durable.OS, dir)
	declined := errors.New("declined")
	decline := func(node.Checkpoint) error { return declined }
	if err := node.Rollback(t.Context(), dir, decline); !errors.Is(err, declined) {
		t.Errorf("without a confirmation: got %v, want %v", err, declined)
	}

	testutil.Must(t, os.RemoveAll(filepath.Join(dir, checkpointDir, "pebble")))
	if err := node.Rollback(t.Context(), dir, decline); err == nil || errors.Is(err, declined) {
		t.Errorf("got %v, want the refusal of a damaged checkpoint before the confirmation", err)
	}
	if !maps.Equal(stateOf(t, durable.OS, dir), migrated) {
		t.Error("a refused rollback has changed the data")
	}
}

func TestPurgeRemovesCheckpoint(t *testing.T) {
	t.Parallel()
	const secret = "Refunds take a week."
	a := extractArchive(t, releaseCandidate)
	dir := a.path(archivedData)
	testutil.Must(t, os.RemoveAll(filepath.Join(dir, "snapshots")))
	sessions, _ := a.start(dir)
	if found, err := storagetest.Search(nil, filepath.Join(dir, checkpointDir), secret); len(found) == 0 {
		t.Fatalf("the checkpoint lacks the text: %v", err)
	}

	sessions[0].run(parseScript(t, "DELETE /collections/documents\nPOST /purge\nGET /purge\n  until completed"))
	if found, err := storagetest.Search(nil, dir, secret); len(found) > 0 || err != nil {
		t.Errorf("the text is still in %v: %v", found, err)
	}
}

func TestCheckpointExpires(t *testing.T) {
	t.Parallel()
	a := extractArchive(t, candidateExamples)
	dir := a.path(archivedData)

	for _, days := range []time.Duration{0, 6} {
		a.Time = a.Time.Add(days * 24 * time.Hour)
		sessions, stop := a.start(dir)
		sessions[0].run(parseScript(t, "POST /clock/confirm"))
		stop()
		if !hasCheckpoint(durable.OS, dir) {
			t.Fatalf("there is no checkpoint after %d days", days)
		}
	}

	a.Time = a.Time.Add(25 * time.Hour)
	sessions, _ := a.start(dir)
	sessions[0].run(parseScript(t, "POST /clock/confirm"))
	testutil.Eventually(t, "the checkpoint is removed", func() bool { return !hasCheckpoint(durable.OS, dir) })
}

func TestFullDiskRemovesCheckpoint(t *testing.T) {
	t.Parallel()
	a := extractArchive(t, candidateExamples)
	disk := a.inMemory(nil)
	n := a.open(disk)
	if !hasCheckpoint(disk, archivedData) {
		t.Error("there is no checkpoint")
	}

	disk.SetAvailable(api.DiskReserve - 1)
	testutil.Eventually(t, "the checkpoint is removed", func() bool { return !hasCheckpoint(disk, archivedData) })
	testutil.Must(t, n.Close())
}

func TestNoMigrationWithoutCheckpoint(t *testing.T) {
	t.Parallel()
	a := extractArchive(t, candidateExamples)
	c := a.config(a.path(archivedData))
	obstacle := filepath.Join(c.DataDir, "backups") // a file, where the node needs a folder
	testutil.Must(t, errors.Join(os.RemoveAll(obstacle), os.WriteFile(obstacle, nil, 0o600)))
	before := stateOf(t, durable.OS, c.DataDir)

	if _, err := node.Open(c); err == nil || !strings.Contains(err.Error(), "--skip-checkpoint") {
		t.Fatalf("got %v, want an error that names the setting", err)
	}
	if !maps.Equal(stateOf(t, durable.OS, c.DataDir), before) {
		t.Error("the refused start has changed the data")
	}

	c.SkipCheckpoint = true
	testutil.Must(t, os.Remove(obstacle))
	n, err := node.Open(c)
	testutil.Must(t, err)
	testutil.Must(t, n.Close())
	if hasCheckpoint(durable.OS, c.DataDir) {
		t.Error("the node has kept a checkpoint")
	}
}

// TestCheckpointOfLaterVersionIsRemoved has a node that went back without a rollback. Its next
// upgrade must not find the checkpoint of the first.
func TestCheckpointOfLaterVersionIsRemoved(t *testing.T) {
	t.Parallel()
	a := extractArchive(t, candidateExamples)
	disk := a.inMemory(nil)
	testutil.Must(t, a.open(disk).Close())

	later, err := json.Marshal(node.Checkpoint{Time: a.Time, Version: logversion.Newest})
	testutil.Must(t, err)
	testutil.Must(t, durable.WriteFile(disk, filepath.Join(archivedData, checkpointDir, "checkpoint.json"), later))
	n := a.open(disk)
	testutil.Eventually(t, "the checkpoint is removed", func() bool { return !hasCheckpoint(disk, archivedData) })
	testutil.Must(t, n.Close())
}
