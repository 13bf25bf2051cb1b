package durable

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestReplacedFileIsOldOrNewAfterPowerCut(t *testing.T) {
	fsys := vfs.NewCrashableMem()
	afterPowerCut := func(want string) {
		t.Helper()
		f, err := fsys.CrashClone(vfs.CrashCloneCfg{}).Open("/a/b/file")
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(f)
		if err = errors.Join(err, f.Close()); err != nil || string(got) != want {
			t.Errorf("the file has %q, want %q: %v", got, want, err)
		}
	}
	if err := WriteFile(fsys, "/a/b/file", []byte("old")); err != nil {
		t.Fatal(err)
	}
	afterPowerCut("old")

	replace := func(result error) error {
		return ReplaceFile(fsys, "/a/b/file", "/a/b/temp", func(f File) error {
			_, err := f.Write([]byte("new"))
			afterPowerCut("old")
			return errors.Join(err, result)
		})
	}
	if err := replace(io.ErrShortWrite); !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("a failed write returns %v", err)
	}
	if names, err := fsys.List("/a/b"); err != nil || !slices.Equal(names, []string{"file"}) {
		t.Errorf("a failed write leaves %q: %v", names, err)
	}
	afterPowerCut("old")

	if err := replace(nil); err != nil {
		t.Fatal(err)
	}
	afterPowerCut("new")
}

func TestOnlyOwnerMayReadWrittenFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := WriteFile(OS, path, []byte("content")); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if mode := info.Mode().Perm(); mode != fileMode {
		t.Errorf("the file has mode %o, want %o", mode, fileMode)
	}
}
