package lint

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"testing"
)

// TestFilesInTheDocs checks that the files exist to which the pages for developers send their
// readers.
func TestFilesInTheDocs(t *testing.T) {
	const root = "../.."
	names := map[string]bool{}
	err := filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && (d.Name() == "node_modules" || d.Name() == ".git") {
			return fs.SkipDir
		}
		names[d.Name()] = true
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	file := regexp.MustCompile("`([\\w./-]+\\.(?:go|json))`")
	for _, page := range []string{"recipes.md", "architecture.md"} {
		text, err := os.ReadFile(path.Join(root, "docs/internals", page))
		if err != nil {
			t.Fatal(err)
		}
		for _, found := range file.FindAllStringSubmatch(string(text), -1) {
			name := found[1]
			if path.Base(name) == name { // the text names its directory
				if !names[name] {
					t.Errorf("%s: there is no %s", page, name)
				}
			} else if _, err := os.Stat(path.Join(root, name)); err != nil {
				t.Errorf("%s: %v", page, err)
			}
		}
	}
}
