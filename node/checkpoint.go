package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/storage"
)

// Before a node opens data that it will migrate, it keeps a checkpoint of them, to which Rollback
// returns. The node of a cluster does so at its first start with the new program, although the
// migration comes later. Any later copy of its Raft log might have the entry that activates the new
// version, which the previous program cannot apply.
//
// A node that goes back without Rollback loses its checkpoint, so the next upgrade makes a new one.
// That is why the checkpoint is in backupDir: programs that know nothing of it, and would not purge
// it, empty this folder when they have opened the data.
//
// A ledger has no checkpoint. It never migrates, and a member that forgets may contradict itself.

const (
	checkpointName = "before-upgrade"
	// A checkpoint has the name incompleteName while it is written or removed.
	incompleteName = "incomplete"
	checkpointFile = "checkpoint.json" // has the checkpointRecord

	checkpointLifetime = 7 * 24 * time.Hour

	// versionFile is a derived file with a version of commands that the data have reached. It saves a
	// start from opening the database twice.
	versionFile = "version"
)

// clusterState names the files of a checkpoint that are no part of the main store.
var clusterState = []string{cluster.IdentityFile, raftDir, shardsDir}

// Checkpoint describes the data that a node has kept from before an upgrade.
type Checkpoint struct {
	Time    time.Time `json:"time"`
	Version uint32    `json:"version"` // of the log's commands
}

// expiryMillis returns when the checkpoint's lifetime ends. An unreadable one has the time zero,
// and has long expired.
func (c Checkpoint) expiryMillis() int64 { return max(c.Time.Add(checkpointLifetime).UnixMilli(), 1) }

// checkpointRecord is the content of the checkpointFile.
type checkpointRecord struct {
	Checkpoint
	Layout cluster.Layout `json:"layout,omitzero"`
}

// checkpointer keeps and removes the checkpoint of a data directory.
type checkpointer struct {
	fs     storage.FS
	dir    string // the data directory
	logger *slog.Logger

	untilMillis atomic.Int64 // when the checkpoint of an open node expires; 0: there is none

	changing sync.Mutex // held during remove and UpdateLayout
}

func newCheckpointer(fsys storage.FS, dir string, logger *slog.Logger) *checkpointer {
	if fsys == nil {
		fsys = durable.OS
	}
	return &checkpointer{fs: fsys, dir: dir, logger: logger}
}

func (k *checkpointer) path(names ...string) string {
	return filepath.Join(append([]string{k.dir, backupDir}, names...)...)
}

// read returns an error that wraps fs.ErrNotExist if there is no checkpoint.
func (k *checkpointer) read() (c checkpointRecord, err error) {
	text, err := durable.ReadFile(k.fs, k.path(checkpointName, checkpointFile))
	if err == nil {
		err = json.Unmarshal(text, &c)
	}
	return c, err
}

// UpdateLayout implements cluster.Checkpointer.
func (k *checkpointer) UpdateLayout(version uint32, change func(*cluster.Layout)) error {
	k.changing.Lock()
	defer k.changing.Unlock()

	c, err := k.read()
	if err != nil || c.Version != version {
		return nil // Rollback refuses an unreadable checkpoint, and expireCheckpoint removes it
	}

	before := c.Layout
	change(&c.Layout)
	if reflect.DeepEqual(c.Layout, before) {
		return nil
	}
	return k.writeRecord(checkpointName, c)
}

func (k *checkpointer) writeRecord(folder string, c checkpointRecord) error {
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	return durable.WriteFile(k.fs, k.path(folder, checkpointFile), text)
}

// keep makes a checkpoint if the data have a version below newest. The directory must not be open.
func (k *checkpointer) keep(newest uint32, now time.Time) error {
	if _, err := k.fs.Stat(filepath.Join(k.dir, formatFile)); err != nil || k.hasReached(newest) {
		return nil // the directory is new, or the store reports the error
	}
	if _, err := k.fs.Stat(filepath.Join(k.dir, ledgerDir)); err == nil {
		return nil
	}

	lock, err := storage.Lock(k.fs, k.dir)
	if err != nil {
		return err
	}
	return errors.Join(k.keepLocked(newest, now), lock.Close())
}

func (k *checkpointer) keepLocked(newest uint32, now time.Time) error {
	c := Checkpoint{Time: now.UTC().Truncate(time.Second)}
	err := storage.Peek(k.fs, k.dir, func(rows storage.Reader) (err error) {
		c.Version, err = engine.StoredVersion(rows)
		return err
	})
	if err != nil || c.Version == 0 || c.Version >= newest {
		return err
	}
	if kept, err := k.read(); err == nil && kept.Version == c.Version {
		return nil
	}

	if err := k.write(c); err != nil {
		err = fmt.Errorf("keep a checkpoint of data directory %q before its upgrade: %w. "+
			"The data are unchanged. Free disk space, or upgrade without a way back: --skip-checkpoint", k.dir, err)
		return errors.Join(err, k.fs.RemoveAll(k.path(incompleteName)))
	}
	k.logger.Info("this version migrates the data, and keeps a checkpoint of them for a week: vectord rollback goes back to it",
		"checkpoint", k.path(checkpointName), "from_version", c.Version, "to_version", newest)
	return nil
}

// write replaces the checkpoint.
func (k *checkpointer) write(c Checkpoint) error {
	if err := k.remove("the next upgrade begins"); err != nil {
		return err
	}
	if err := storage.Preserve(k.fs, k.dir, k.path(incompleteName), clusterState); err != nil {
		return err
	}

	if err := k.writeRecord(incompleteName, checkpointRecord{Checkpoint: c}); err != nil {
		return err
	}

	if err := k.fs.Rename(k.path(incompleteName), k.path(checkpointName)); err != nil {
		return err
	}
	return durable.SyncDir(k.fs, k.path())
}

// remove removes the checkpoint, if there is one. A crash leaves all of it, or no checkpoint.
func (k *checkpointer) remove(reason string) error {
	k.changing.Lock()
	defer k.changing.Unlock()

	if _, err := k.fs.Stat(k.path()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := k.fs.RemoveAll(k.path(incompleteName)); err != nil {
		return err
	}

	if _, err := k.fs.Stat(k.path(checkpointName)); !errors.Is(err, fs.ErrNotExist) {
		if err := k.fs.Rename(k.path(checkpointName), k.path(incompleteName)); err != nil {
			return err
		}
		k.untilMillis.Store(0)
		if err := durable.SyncDir(k.fs, k.path()); err != nil {
			return err
		}
		if err := k.fs.RemoveAll(k.path(incompleteName)); err != nil {
			return err
		}
		k.logger.Info("removed the checkpoint from before the upgrade", "reason", reason)
	}
	return durable.SyncDir(k.fs, k.path())
}

// removeLeftovers removes the files of interrupted backups and checkpoints.
func (k *checkpointer) removeLeftovers() error {
	if _, err := k.fs.Stat(k.path(checkpointName)); errors.Is(err, fs.ErrNotExist) {
		return k.fs.RemoveAll(k.path())
	}

	names, err := k.fs.List(k.path())
	for _, name := range names {
		if name != checkpointName {
			err = errors.Join(err, k.fs.RemoveAll(k.path(name)))
		}
	}
	return err
}

// noteExpiry sets k.untilMillis.
func (k *checkpointer) noteExpiry() {
	if c, err := k.read(); err == nil {
		k.untilMillis.Store(c.expiryMillis())
	}
}

// hasReached reports whether the versionFile has this version.
func (k *checkpointer) hasReached(version uint32) bool {
	text, err := storage.PeekFile(k.fs, k.dir, versionFile)
	return err == nil && string(text) == versionText(version)
}

// versionText has the version twice, so that a flipped bit does not make another one.
func versionText(version uint32) string { return fmt.Sprintln(version, version) }

// noteVersion writes the versionFile, once the data have the newest version.
func (n *Node) noteVersion() {
	version := n.replica.DB.Version()
	if version < n.process.NewestVersion || n.checkpointer.hasReached(version) {
		return
	}

	err := n.replica.Store.WriteFile(versionFile, func(w io.Writer) error {
		_, err := io.WriteString(w, versionText(version))
		return err
	})
	if err != nil {
		n.checkpointer.logger.Warn("the version of the data is not noted, so the next start is slower", "err", err)
	}
}

// expireCheckpoint is the goroutine that removes the checkpoint after its lifetime. A full disk
// ends it earlier, because the checkpoint keeps the space of all data that were deleted since.
func (n *Node) expireCheckpoint(ctx context.Context) {
	k := n.checkpointer
	c, err := k.read()
	if errors.Is(err, fs.ErrNotExist) {
		return
	}

	ctx, done := context.WithCancel(ctx)
	defer done()
	repeat(ctx, nil, func() { // an unreadable checkpoint has the time zero
		var reason string
		switch free, known := n.replica.Store.DiskAvailable(); {
		case c.Version >= n.process.NewestVersion:
			reason = "the node has gone back to this version"
		case n.replica.Clock.ExpiredBy() >= c.expiryMillis():
			reason = "it is a week old"
		case known && free < api.DiskReserve:
			reason = "the disk is full"
		default:
			return
		}

		if err := k.remove(reason); err != nil {
			k.logger.Warn("the checkpoint from before the upgrade is not removed before the next start", "err", err)
		}
		done()
	})
}

// Rollback returns a data directory to its checkpoint, so that the program from before the upgrade
// opens it again. All later writes are lost, so Rollback passes the checkpoint to the function
// confirm after all checks, and changes nothing if that returns an error. No node may have the
// directory open. If Rollback is interrupted, it must be called again. The node of a cluster
// refuses unless the checkpoints of all nodes fit together.
func Rollback(ctx context.Context, dir string, confirm func(Checkpoint) error) (err error) {
	k := newCheckpointer(nil, dir, slog.New(slog.DiscardHandler))
	c, err := k.read()
	if errors.Is(err, fs.ErrNotExist) {
		return api.Errorf(api.KindNotFound, "data directory %q has no checkpoint from before an upgrade. "+
			"A completed rollback removes it. So does the server after a week, in a purge, or when the disk is full", dir)
	}
	if err != nil {
		return fmt.Errorf("read the checkpoint of data directory %q: %w", dir, err)
	}

	lock, err := storage.Lock(nil, dir)
	if err != nil {
		return fmt.Errorf("%w: stop its server first", err)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()

	if err := c.Layout.CheckRollback(k.path(checkpointName)); err != nil {
		return err
	}
	report, err := Check(ctx, k.path(checkpointName), k.logger, nil)
	if err == nil && report.ProblemCount > 0 {
		err = fmt.Errorf("it is %w: %s", storage.ErrDamaged, report.Problems[0])
	}
	if err != nil {
		return fmt.Errorf("check the checkpoint, before any change: %w", err)
	}
	if err := confirm(c.Checkpoint); err != nil {
		return err
	}

	if err := storage.Rollback(k.fs, dir, k.path(checkpointName), clusterState); err != nil {
		return fmt.Errorf("roll back data directory %q, which must be repeated: %w", dir, err)
	}
	return k.remove("the data are back")
}
