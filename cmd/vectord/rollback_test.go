package main

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/test/testserver"
)

// storeEarlierVersion gives a directory data that a start migrates.
func storeEarlierVersion(t *testing.T, dir string) {
	store, err := storage.Open(storage.Options{Dir: dir, Logger: slog.New(slog.DiscardHandler)})
	testutil.Must(t, err)
	b := store.NewBatch()
	b.PutMeta("version", []byte("13"))
	testutil.Must(t, errors.Join(b.CommitUnsynced(), store.Close()))
}

func TestRollback(t *testing.T) {
	dir, logger := t.TempDir(), slog.New(slog.DiscardHandler)
	f := func(wantCode int, want string, flags ...string) {
		t.Helper()
		code, stdout, stderr := invoke(t, nil, append([]string{"rollback", "--data-dir", dir}, flags...)...)
		if code != wantCode || !strings.Contains(stdout+stderr, want) {
			t.Errorf("got %d and %q, want %d and %q", code, stdout+stderr, wantCode, want)
		}
	}
	f(exitError, "has no checkpoint", "--accept-loss")

	storeEarlierVersion(t, dir)
	n, err := node.Open(node.Config{DataDir: dir, Logger: logger})
	testutil.Must(t, err)
	f(exitError, "stop its server first", "--accept-loss")
	testutil.Must(t, n.Close())

	f(exitError, "loses all writes since")
	f(exitOK, "all later writes are lost", "--accept-loss")
}

func TestStatusShowsCheckpoint(t *testing.T) {
	dir := t.TempDir()
	storeEarlierVersion(t, dir)
	f := commandsAt(t, testserver.Start(t, daemon.Config{Node: node.Config{DataDir: dir}}).URL())

	f("", exitOK, `checkpoint +from before the upgrade.* until 2\d{3}-`, "status")
	f("", exitOK, "erased", "purge")
	if status := f("", exitOK, "healthy", "status"); strings.Contains(status, "checkpoint") {
		t.Errorf("got a checkpoint after a purge:\n%s", status)
	}
}
