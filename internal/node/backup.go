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

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/requests"
	"github.com/vectord/vectord/internal/shards"
	"github.com/vectord/vectord/replication/group"
	"github.com/vectord/vectord/storage"
)

// A backup contains the whole state of a node: points, tasks, queues, agents and states. It has the
// format in which the nodes of a cluster send their data to each other. It also contains the shards
// of placed collections, but the copies of the shards may be from slightly different moments. The
// files have the same names as in a data directory. A backup has no secrets other than those in the
// data.

const (
	// backupDir is the folder in the data directory that holds the files of backups in progress.
	backupDir = "backups"
	// syncPatience is how long a backup waits for a majority to confirm which entries are
	// committed, if the request allows an incomplete backup.
	syncPatience = 3 * time.Second
	// wholeCluster is the name in vectord.Backup.LeftOut of the data that all nodes keep.
	wholeCluster = "/"
)

// Backup returns a backup with everything that was acknowledged before the call. Reads and writes
// continue meanwhile. Files that the database removes keep their disk space until the backup is
// closed. If the cluster or a shard has no majority, so that the backup may lack such writes, the
// result is an error, unless ctx allows missing shards.
func (n *Node) Backup(ctx context.Context) (b vectord.Backup, err error) {
	if n.dir == "" {
		return b, vectord.Errorf(vectord.KindUnsupported, "the data is not in files of the operating system")
	}
	current := true
	if n.cluster != nil {
		if current, err = n.cluster.beforeBackup(ctx); err != nil {
			return b, err
		}
	}
	base := func() (group.Part, error) { return n.replica.Copy(filepath.Join(n.dir, backupDir), "") }
	var parts []group.Part
	if n.cluster != nil {
		parts, b.LeftOut, err = n.cluster.shards.Copies(ctx, base)
	} else {
		var whole group.Part
		whole, err = base()
		parts = []group.Part{whole}
	}
	if err != nil {
		return b, fmt.Errorf("back up: %w", err)
	}
	if !current {
		b.LeftOut = slices.Insert(b.LeftOut, 0, wholeCluster)
	}
	b.ReadCloser, b.Size = group.JoinState(parts)
	return b, nil
}

// beforeBackup waits until this node has everything that the cluster has acknowledged. Without a
// majority, it returns false if the request allows an incomplete backup, and an error otherwise.
func (k *cluster) beforeBackup(ctx context.Context) (current bool, err error) {
	if requests.AllowsMissingShards(ctx) {
		ctx, cancel := context.WithTimeout(ctx, syncPatience)
		defer cancel()
		return k.group.Synced(ctx) == nil, nil
	}
	if err := k.group.Synced(ctx); err != nil {
		return false, vectord.Refuse(vectord.KindClosed, vectord.CodeShardUnavailable,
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
	if _, err := group.ReadState(bufio.NewReaderSize(backup, 1<<20), nil, dir); err != nil {
		return err
	}
	return checkState(dir)
}

// ShardDir implements engine.Backups.
func (backups) ShardDir(dir string, shard uint32) string {
	return shards.DataDir(filepath.Join(dir, shardsDir), shard)
}

// Is implements engine.Backups.
func (backups) Is(f io.Reader) (bool, error) {
	head := make([]byte, len(group.StateMagic))
	if _, err := io.ReadFull(f, head); err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return false, err
	}
	return bytes.Equal(head, []byte(group.StateMagic)), nil
}

// Restore writes the data of a backup into a data directory. The directory must have no data yet,
// and no server may have it open. The function checks the backup before it changes anything.
func Restore(dir string, backup io.Reader) error {
	for _, name := range []string{formatFile, nodeFile, raftDir} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return vectord.Errorf(vectord.KindConflict,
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
			return vectord.Errorf(vectord.KindInvalid, "the backup has %q, which is not part of a state", e.Name())
		}
	}
	return nil
}
