package transfer

import (
	"path/filepath"
	"testing"
)

func TestRemoveFile(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "progress")
	if err := SaveJSON(file, 1); err != nil {
		t.Fatal(err)
	}
	f := func(path string, wantGone bool) {
		t.Helper()
		if err := RemoveFile(path); (err == nil) != wantGone {
			t.Errorf("%s: got %v", path, err)
		}
	}
	f(filepath.Join(file, "absent"), true) // as on a read-only mount, the error is not os.ErrNotExist
	f(dir, false)
	f(file, true)
	f(file, true)
	f(dir, true)
}
