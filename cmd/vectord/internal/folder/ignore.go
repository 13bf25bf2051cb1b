package folder

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
)

const ignoreFile = ".gitignore"

// ignoreRules are the lines of the .gitignore files of a folder and of those above it, the
// outermost first.
type ignoreRules []ignoreRule

type ignoreRule struct {
	below       string // name of the folder with the file, and a slash
	pattern     string // in doublestar's syntax, relative to that folder
	negated     bool
	foldersOnly bool
}

// literalBraces escapes the braces, which mean alternatives to doublestar but not to Git.
var literalBraces = strings.NewReplacer(`\{`, `\{`, `\}`, `\}`, "{", `\{`, "}", `\}`)

// extended returns r followed by the rules of dir.
func (r ignoreRules) extended(dir File) (ignoreRules, error) {
	text, err := os.ReadFile(filepath.Join(dir.Path, ignoreFile))
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return nil, err
	}
	r = slices.Clone(r)
	for line := range strings.Lines(strings.TrimPrefix(string(text), "\ufeff")) {
		if line = strings.TrimRight(line, " \r\n"); line == "" || line[0] == '#' {
			continue
		}
		rule := ignoreRule{below: dir.Name + "/"}
		line, rule.negated = strings.CutPrefix(line, "!")
		line, rule.foldersOnly = strings.CutSuffix(line, "/")
		if !strings.Contains(line, "/") {
			line = "**/" + line
		}
		if strings.HasSuffix(line, "/**") {
			line += "/*" // Git means the contents, but doublestar would also match the folder
		}
		rule.pattern = literalBraces.Replace(strings.TrimPrefix(line, "/"))
		r = append(r, rule)
	}
	return r, nil
}

// ignore reports whether Git would ignore a file or folder. The last matching rule decides, and a
// malformed pattern matches nothing.
func (r ignoreRules) ignore(name string, isFolder bool) bool {
	for _, rule := range slices.Backward(r) {
		matches, _ := doublestar.Match(rule.pattern, strings.TrimPrefix(name, rule.below))
		if matches && (isFolder || !rule.foldersOnly) {
			return !rule.negated
		}
	}
	return false
}
