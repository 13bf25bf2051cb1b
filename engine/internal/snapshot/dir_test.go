package snapshot

import (
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// FuzzSnapshotLocation opens files at locations inside, next to and around the snapshot directory.
// Only the files inside may be opened. DIR in a location stands for the snapshot directory.
func FuzzSnapshotLocation(f *testing.F) {
	outside := f.TempDir()
	dir := filepath.Join(outside, "snapshots")
	if err := os.MkdirAll(filepath.Join(dir, "c"), dirMode); err != nil {
		f.Fatal(err)
	}
	const inside = "may be read"
	for path, text := range map[string]string{"secret": "secret", "snapshots/a.snapshot": inside, "snapshots/c/b.snapshot": inside} {
		if err := os.WriteFile(filepath.Join(outside, path), []byte(text), fileMode); err != nil {
			f.Fatal(err)
		}
	}
	for link, target := range map[string]string{"up": "..", "c/secret.snapshot": "../../secret", "abs.snapshot": filepath.Join(outside, "secret")} {
		if err := os.Symlink(target, filepath.Join(dir, link)); err != nil {
			f.Fatal(err)
		}
	}
	for _, location := range []string{"file://DIR/a.snapshot", "file://localhostDIR/c/b.snapshot", "file://DIR/../secret", "file://DIR/%2e%2e/secret",
		"file://DIR/up/secret", "file://DIR/c/secret.snapshot", "file://DIR/abs.snapshot", "file://DIR//a.snapshot", "file:DIR/c/../../secret", "file:///etc/passwd"} {
		f.Add(location)
	}
	d := Dir(dir)
	f.Fuzz(func(t *testing.T, location string) {
		u, err := url.Parse(strings.ReplaceAll(location, "DIR", dir))
		if err != nil {
			return
		}
		file, size, err := d.OpenLocation(u)
		if err != nil {
			return
		}
		defer file.Close()
		if text, err := io.ReadAll(file); err != nil || string(text) != inside || size != int64(len(inside)) {
			t.Errorf("%s was opened: %.80q, %v", u, text, err)
		}
	})
}

// TestDamaged changes the files of a snapshot, and checks which changes count as damage.
func TestDamaged(t *testing.T) {
	f := func(want string, change func(path string) error) {
		t.Helper()
		d := Dir(t.TempDir())
		s, err := d.Create("c", time.Now(), func(w io.Writer) error {
			_, err := io.WriteString(w, "content")
			return err
		})
		if err == nil {
			err = change(filepath.Join(string(d), "c", s.Name))
		}
		if err != nil {
			t.Fatal(err)
		}
		problems, err := d.Damaged(t.Context())
		if got := strings.Join(problems, "\n"); err != nil || (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}
	f("", func(string) error { return nil })
	f("does not fit", func(path string) error { return os.Truncate(path, 1) })
	f("is missing", os.Remove)
	f("file is damaged", func(path string) error { return os.Truncate(path+checksumSuffix, 70) })
	// An operator has copied the snapshot here, or Remove was interrupted.
	f("", func(path string) error { return os.Remove(path + checksumSuffix) })
	// Create was interrupted.
	f("", func(path string) error { return os.Rename(path, filepath.Join(filepath.Dir(path), temporary+"1")) })
}
