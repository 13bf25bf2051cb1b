package lint

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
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

// TestSecurityNamesTests checks that the tests exist on which SECURITY.md relies.
func TestSecurityNamesTests(t *testing.T) {
	root := os.DirFS("../..")
	page, err := fs.ReadFile(root, "SECURITY.md")
	if err != nil {
		t.Fatal(err)
	}

	var tests strings.Builder
	err = fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (d.Name() == "node_modules" || name != "." && d.Name()[0] == '.') {
			return fs.SkipDir
		}
		if !strings.HasSuffix(name, "_test.go") {
			return nil
		}

		code, err := fs.ReadFile(root, name)
		tests.Write(code)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	for _, found := range regexp.MustCompile("`(Test\\w+)`").FindAllSubmatch(page, -1) {
		if !strings.Contains(tests.String(), "func "+string(found[1])+"(") {
			t.Errorf("there is no %s", found[1])
		}
	}
}
