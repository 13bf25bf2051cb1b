package lint

import (
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// TestLinksLeadSomewhere checks every relative link in the repository's Markdown files: its file
// must exist, and so must its anchor.
func TestLinksLeadSomewhere(t *testing.T) {
	for _, link := range brokenLinks(t, os.DirFS("../..")) {
		t.Error(link)
	}
}

func TestBrokenLinksAreFound(t *testing.T) {
	f := func(page string, want ...string) {
		t.Helper()
		got := brokenLinks(t, fstest.MapFS{
			"a.md":     {Data: []byte(page)},
			"sub/b.md": {Data: []byte("# The `--x` flag, [too](../a.md)\n## Same\n## Same\n```\n# Code\n```\n")},
		})
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", page, got, want)
		}
	}
	f("# Top\n[a](#top) [b](sub) [c](sub/b.md#the---x-flag-too) [d](sub/b.md#same-1) [e](https://x.test/y)")
	f("`[a](code.md)`\n```go\nm[k](arg)\n```")
	f("[two\nlines](c.md)", "a.md:2: c.md: no such file")
	f("[a](sub/b.md#code)", "a.md:1: sub/b.md#code: no such heading")
	f("[a]: #gone", "a.md:1: #gone: no such heading")
	f(`<img src="c.png">`, "a.md:1: c.png: no such file")
}

var (
	// linkTargets matches inline links, definitions of links, and attributes of HTML.
	linkTargets = regexp.MustCompile(`(?m)\]\(([^)\s]+)|^\[[^]^]+\]: +(\S+)|\b(?:href|src|srcset)="([^"]+)"`)
	codeSpans   = regexp.MustCompile("``.*?``|`[^`]*`")
	headings    = regexp.MustCompile(`(?m)^#{1,6} +(.*)$`)
	// notInAnchors matches the parts of a heading that GitHub leaves out of its anchor.
	notInAnchors = regexp.MustCompile(`\]\([^)]*\)|[^\pL\pN_ -]`)
)

// brokenLinks describes each relative link in the Markdown files of root that leads nowhere.
func brokenLinks(t *testing.T, root fs.FS) (broken []string) {
	t.Helper()
	err := fs.WalkDir(root, ".", func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := d.Name()
		hidden := name != "." && name != ".github" && name[0] == '.'
		if d.IsDir() && (hidden || name == "node_modules" || name == "data") {
			return fs.SkipDir
		}
		if d.IsDir() || path.Ext(name) != ".md" {
			return nil
		}
		page, err := fs.ReadFile(root, file)
		text := codeSpans.ReplaceAllStringFunc(withoutCodeBlocks(string(page)), func(span string) string {
			return strings.Repeat("\n", strings.Count(span, "\n"))
		})
		for i, line := range strings.Split(text, "\n") {
			for _, m := range linkTargets.FindAllStringSubmatch(line, -1) {
				target := m[1] + m[2] + m[3]
				if problem := linkProblem(root, file, target); problem != "" {
					broken = append(broken, fmt.Sprintf("%s:%d: %s: %s", file, i+1, target, problem))
				}
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return broken
}

// linkProblem says why a link in the file from is broken, or returns "".
func linkProblem(root fs.FS, from, target string) string {
	u, err := url.Parse(target)
	if err != nil {
		return err.Error()
	}
	if u.IsAbs() {
		return ""
	}
	file := from
	if u.Path != "" {
		file = path.Join(path.Dir(from), u.Path)
	}
	if _, err := fs.Stat(root, file); err != nil {
		return "no such file"
	}
	if u.Fragment == "" || path.Ext(file) != ".md" {
		return ""
	}
	page, err := fs.ReadFile(root, file)
	if err != nil {
		return err.Error()
	}
	if !slices.Contains(anchors(string(page)), u.Fragment) {
		return "no such heading"
	}
	return ""
}

// anchors returns the anchors that GitHub gives to the headings of a page.
func anchors(page string) (all []string) {
	seen := map[string]int{}
	for _, m := range headings.FindAllStringSubmatch(withoutCodeBlocks(page), -1) {
		anchor := strings.ReplaceAll(notInAnchors.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
		if n := seen[anchor]; n > 0 {
			all = append(all, fmt.Sprintf("%s-%d", anchor, n))
		} else {
			all = append(all, anchor)
		}
		seen[anchor]++
	}
	return all
}

// withoutCodeBlocks empties the lines of fenced code, so that the other lines keep their numbers.
func withoutCodeBlocks(page string) string {
	lines := strings.Split(page, "\n")
	code := false
	for i, line := range lines {
		fence := strings.HasPrefix(strings.TrimSpace(line), "```")
		if code || fence {
			lines[i] = ""
		}
		code = code != fence
	}
	return strings.Join(lines, "\n")
}
