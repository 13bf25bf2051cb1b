package node

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/storage"
)

// A backup contains the whole state of a node: points, tasks, queues, agents and states. It has the
// format in which the nodes of a cluster send their data to each other. It also contains the shards
// of distributed collections, but the copies of the shards may be from slightly different moments.
// The files have the same names as in a data directory. A backup has no secrets other than those in
// the data.

const (
	// backupDir is the folder in the data directory that holds the files of backups in progress, and
	// the checkpoint from before an upgrade.
	backupDir = "backups"
	// syncTimeout is how long a backup waits for a majority to confirm which entries are
	// committed, if the request allows an incomplete backup.
	syncTimeout = 3 * time.Second
	// wholeCluster is the name in api.Backup.LeftOut of the data that all nodes keep.
	wholeCluster = "/"
)

// Backup returns a backup with everything that was acknowledged before the call. Reads and writes
// continue meanwhile. Files that the database removes keep their disk space until the backup is
// closed. If the cluster or a shard has no majority, so that the backup may lack such writes, the
// result is an error, unless ctx allows missing shards.
func (n *Node) Backup(ctx context.Context) (b api.Backup, err error) {
	if n.dir == "" {
		return b, api.Errorf(api.KindUnsupported, "the data is not in files of the operating system")
	}
	current := true
	if n.cluster != nil {
		if current, err = syncBeforeBackup(ctx, n.cluster); err != nil {
			return b, err
		}
	}
	base := func() (raftgroup.Part, error) { return n.replica.Copy(filepath.Join(n.dir, backupDir), "") }
	var parts []raftgroup.Part
	if n.cluster != nil {
		parts, b.LeftOut, err = n.cluster.Shards().Copies(ctx, base)
	} else {
		var whole raftgroup.Part
		whole, err = base()
		parts = []raftgroup.Part{whole}
	}
	if err != nil {
		return b, fmt.Errorf("back up: %w", err)
	}
	if !current {
		b.LeftOut = slices.Insert(b.LeftOut, 0, wholeCluster)
	}
	b.ReadCloser, b.Size = raftgroup.JoinState(parts)
	return b, nil
}

// syncBeforeBackup waits until this node has everything that the cluster has acknowledged. Without
// a majority, it returns false if the request allows an incomplete backup, and an error otherwise.
func syncBeforeBackup(ctx context.Context, m *cluster.Member) (current bool, err error) {
	if reqctx.AllowsMissingShards(ctx) {
		ctx, cancel := context.WithTimeout(ctx, syncTimeout)
		defer cancel()
		return m.Synced(ctx) == nil, nil
	}
	if err := m.Synced(ctx); err != nil {
		return false, api.Refuse(api.KindClosed, api.CodeShardUnavailable,
			"no majority of the nodes answers, so a backup may lack the last writes: "+
				"to back up what is left, allow missing shards (--allow-missing-shards): %v", err)
	}
	return true, nil
}

// IsBackup reports whether a file is a backup, and not a snapshot of collections.
func IsBackup(path string) (bool, error) {
	f, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	return backups{}.Is(f)
}

// backups implements engine.Backups.
type backups struct{}

// Unpack implements engine.Backups.
func (backups) Unpack(backup io.Reader, dir string) error {
	if _, err := raftgroup.ReadState(bufio.NewReaderSize(backup, 1<<20), nil, dir); err != nil {
		return err
	}
	if err := checkState(dir); err != nil {
		return err
	}
	return CheckAge(dir)
}

// ShardDir implements engine.Backups.
func (backups) ShardDir(dir string, shard uint32) string {
	return cluster.DataDir(filepath.Join(dir, shardsDir), shard)
}

// Is implements engine.Backups.
func (backups) Is(f io.Reader) (bool, error) {
	head := make([]byte, len(raftgroup.StateMagic))
	if _, err := io.ReadFull(f, head); err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return false, err
	}
	return bytes.Equal(head, []byte(raftgroup.StateMagic)), nil
}

// Restore writes the data of a backup into a data directory. The directory must have no data yet,
// and no server may have it open. The function checks the backup before it changes anything.
func Restore(dir string, backup io.Reader) error {
	for _, name := range []string{formatFile, cluster.IdentityFile, raftDir} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return api.Errorf(api.KindConflict,
				"data directory %q has data, a backup is restored into an empty one", dir)
		} else if !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	parent := filepath.Join(dir, backupDir)
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	temp, err := os.MkdirTemp(parent, "")
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	state := filepath.Join(temp, "state")
	if err = (backups{}).Unpack(backup, state); err == nil {
		err = storage.Adopt(nil, dir, state)
	}
	if err = errors.Join(err, os.RemoveAll(parent)); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	return nil
}

// checkState returns an error if a folder contains anything that does not belong in a backup.
func checkState(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if !slices.Contains(append(storage.StateNames(), shardsDir), e.Name()) {
			return api.Errorf(api.KindInvalid, "the backup has %q, which is not part of a state", e.Name())
		}
	}
	return nil
}
