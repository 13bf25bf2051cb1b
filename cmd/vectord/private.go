package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// ownerOnly is the umask while vectord writes a data directory.
const ownerOnly = 0o077

// dataFolders are the folders of a data directory that contain data of clients. The directory may
// also have folders that are not vectord's.
var dataFolders = []string{"pebble", "index", "snapshots", "backups", "raft", "shards", "ledger"}

// keepPrivate makes all files that this process writes readable only by their owner, whatever the
// permissions of the data directory. If other users can read existing data, for example because
// they were copied or a Go program wrote them, keepPrivate takes this permission away.
func keepPrivate(dataDir string) error {
	syscall.Umask(ownerOnly)
	for _, name := range dataFolders {
		folder := filepath.Join(dataDir, name)
		info, err := os.Stat(folder)
		if err == nil && info.Mode().Perm()&ownerOnly != 0 {
			err = os.Chmod(folder, info.Mode().Perm()&^ownerOnly)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("keep other users from reading %s: %w", folder, err)
		}
	}
	return nil
}
