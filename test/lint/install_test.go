package lint

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// fromRegistry finds commands that fetch a package named vectord from PyPI or npm.
var fromRegistry = regexp.MustCompile(`(pip|npm) install ['"]?vectord\b`)

// TestNoPageInstallsFromARegistry guards readers against a stranger's package: vectord is on no
// registry, so its pages and examples must install from a clone.
func TestNoPageInstallsFromARegistry(t *testing.T) {
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		switch name := d.Name(); {
		case d.IsDir() && (name == "node_modules" || name == "data" || len(name) > 2 && name[0] == '.'):
			return fs.SkipDir
		case d.IsDir() || filepath.Ext(name) != ".md" && filepath.Ext(name) != ".py":
			return nil
		}
		text, err := os.ReadFile(path)
		if command := fromRegistry.Find(text); command != nil {
			t.Errorf("%s: %q would install a package that is not ours", path, command)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
