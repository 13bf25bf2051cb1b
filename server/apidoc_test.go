package server

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestPermissionsInTheDocs compares the permissions in docs/reference with those of the
// routes. It only checks table rows with complete routes and a single permission.
func TestPermissionsInTheDocs(t *testing.T) {
	pages, err := filepath.Glob("../docs/reference/*.md")
	if err != nil {
		t.Fatal(err)
	}
	var text []byte
	for _, name := range pages {
		page, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		text = append(text, page...)
	}
	call := regexp.MustCompile("`([A-Z]+) (/[^`]*)`")
	compared := 0
	for line := range strings.Lines(string(text)) {
		cells := strings.Split(line, " | ")
		if len(cells) < 3 || strings.ContainsAny(cells[1], ",; ") {
			continue
		}
		for _, m := range call.FindAllStringSubmatch(cells[0], -1) {
			method, path := m[1], strings.ReplaceAll(m[2], "{c}", "{name}")
			i := slices.IndexFunc(routes, func(r route) bool { return r.method == method && r.path == path })
			if i < 0 {
				t.Errorf("there is no route %s %s", method, path)
			} else if needs := routes[i].needs.String(); needs != cells[1] {
				t.Errorf("%s %s: the docs say %s, the route %s", method, path, cells[1], needs)
			}
			compared++
		}
	}
	if compared < len(routes)/2 {
		t.Errorf("only %d of %d routes were compared", compared, len(routes))
	}
}
