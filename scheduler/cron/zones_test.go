package cron

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

func TestZoneData(t *testing.T) {
	f := func(file, content, want string) {
		t.Helper()
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, file), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := zoneData("", dir); got != want {
			t.Errorf("%s: got %q, want %q", file, got, want)
		}
	}
	f("tzdata.zi", "# version 2026b\n# more\n", "2026b")
	f("+VERSION", "2026c\n", "2026c")
	if got := zoneData(""); got != "built into "+runtime.Version() {
		t.Errorf("without files: %q", got)
	}
}
