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

func TestSaveFile(t *testing.T) {
	f := func(o SaveOptions, wantMode os.FileMode) {
		t.Helper()
		dir := t.TempDir()
		path := filepath.Join(dir, "file")
		check := func(want string) {
			t.Helper()
			if got, err := os.ReadFile(path); err != nil || string(got) != want {
				t.Errorf("%+v: got %q and %v, want %q", o, got, err, want)
			}
		}
		if o.Temp != "" {
			o.Temp = filepath.Join(dir, o.Temp)
			if err := os.WriteFile(o.Temp, []byte("left by a crash"), fileMode); err != nil {
				t.Fatal(err)
			}
		}
		if err := SaveBytes(path, o, []byte("old")); err != nil {
			t.Fatal(err)
		}

		failure := errors.New("the source broke")
		for _, want := range []error{failure, nil} {
			err := SaveFile(path, o, func(w io.Writer) error {
				_, _ = io.WriteString(w, "new")
				check("old")
				if info, err := w.(*os.File).Stat(); err != nil || info.Mode() != fileMode {
					t.Errorf("%+v: others may read the unfinished file", o)
				}
				return want
			})
			if !errors.Is(err, want) {
				t.Errorf("%+v: got %v, want %v", o, err, want)
			}
			if names, _ := OS.List(dir); !slices.Equal(names, []string{"file"}) {
				t.Errorf("%+v: after the error %v, got the files %q, want only one", o, want, names)
			}
		}

		check("new")
		if info, err := os.Stat(path); err != nil || info.Mode() != wantMode {
			t.Errorf("%+v: the file does not have the mode %v", o, wantMode)
		}
	}
	f(SaveOptions{}, 0o600)
	f(SaveOptions{Mode: 0o664}, 0o664)
	f(SaveOptions{Sync: true, Temp: "file.tmp"}, 0o600)
}

func TestFileIsSavedTwiceAtOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	err := SaveFile(path, SaveOptions{}, func(w io.Writer) error {
		_, err := io.WriteString(w, "outer")
		return errors.Join(err, SaveBytes(path, SaveOptions{}, []byte("the inner one")))
	})
	if got, _ := os.ReadFile(path); err != nil || string(got) != "outer" {
		t.Errorf("got %q and %v, want the content of the call that ended last", got, err)
	}
}
