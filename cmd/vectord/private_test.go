package main

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// TestDataAreReadableByTheirOwnerOnly opens nodes in directories that everybody can read: a new
// one, and one with files that all users can read. Afterwards only the owner may read the data.
func TestDataAreReadableByTheirOwnerOnly(t *testing.T) {
	for _, points := range []bool{false, true} {
		dir := filepath.Join(t.TempDir(), "data")
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(dir, 0o755); err != nil { // independent of the umask
			t.Fatal(err)
		}
		open := func() {
			t.Helper()
			stopped, stop := context.WithCancel(t.Context())
			stop()
			serve := serveCmd{DataDir: dir, HTTP: "127.0.0.1:0", LogLevel: "error", MemoryLimit: 64 << 20}
			defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
			testutil.Must(t, serve.Run(&session{Ctx: stopped, Stdout: io.Discard, Stderr: io.Discard}))
		}
		open()
		if points {
			for _, name := range []string{"pebble", "index", "snapshots", "backups"} {
				folder := filepath.Join(dir, name)
				if err := errors.Join(os.MkdirAll(folder, 0o755), os.Chmod(folder, 0o755)); err != nil {
					t.Fatal(err)
				}
			}
			open()
		}
		err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || path == dir {
				return err
			}
			info, err := entry.Info()
			if err == nil && info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s has mode %v", path, info.Mode())
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestHosts(t *testing.T) {
	got, err := hosts(" DB.example.com,,nas.example.org. ")
	if err != nil || len(got) != 2 || got[0] != "db.example.com" || got[1] != "nas.example.org" {
		t.Errorf("hosts %q, %v", got, err)
	}
	for _, wrong := range []string{"https://db.example.com", "db.example.com:6333", "db.example.com/", "*"} {
		if got, err := hosts(wrong); err == nil {
			t.Errorf("%s: %q", wrong, got)
		}
	}
}
