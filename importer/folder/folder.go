// Package folder finds the documents in a folder and reads their texts.
package folder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/git-pkgs/gitignore"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/convert"
	"github.com/vectord/vectord/models/passages"
)

// File is a file or folder that List has met.
type File struct {
	Path     string // for opening it
	Name     string // of its document, with slashes
	Bytes    int64
	Modified time.Time
	Skip     Reason // why it is no document; "" if it is one
	Err      error  // why it could not be examined

	// For Version, see statusOf.
	changed time.Time
	inode   uint64
}

// IsConverted reports whether the text of the file is extracted from another format.
func (f File) IsConverted() bool { return isPDF(f.Path) || convert.Supports(f.Path) }

// Reason says why a file or folder is no document.
type Reason string

// The reasons fit after a number, as in "3 hidden".
const (
	Hidden    Reason = "hidden"
	Ignored   Reason = "ignored"
	Excluded  Reason = "excluded"
	Site      Reason = "that support a website"
	Binary    Reason = "binary"
	Unknown   Reason = "in other formats"
	Data      Reason = "with data"
	Generated Reason = "generated"
	Key       Reason = "with keys"
	Empty     Reason = "empty"
	Special   Reason = "linked or special"
)

// endings lists the files that are skipped because of their names.
var endings = map[Reason][]string{
	Data: {".csv", ".tsv", ".json", ".jsonl", ".ndjson", ".parquet", ".arrow", ".feather", ".npy", ".npz",
		".fvecs", ".ivecs", ".bvecs", ".fbin", ".u8bin", ".h5", ".hdf5", ".vectord-import"},
	Generated: {".lock", "-lock.yaml", "go.sum", ".min.js", ".min.css", ".js.map", ".css.map", ".svg"},
	Unknown:   {".rtf", ".doc", ".ppt", ".xls", ".odp", ".ods"},
	Key:       {".pem", ".key", "id_rsa", "id_ecdsa", "id_ed25519"},
}

// toolFolders are ignored even if no .gitignore names them.
var toolFolders = []string{"node_modules", "__pycache__", "site-packages"}

// Selection chooses the files to read. Its zero value is the default.
type Selection struct {
	// All also selects hidden and ignored files, JSON and a website's scripts, but never .git.
	All bool
	// IsText reports whether a file is known to have text, so that a listing need not open it. It may
	// be nil.
	IsText func(File) bool

	excluded *gitignore.Matcher
}

// Exclude leaves out files by patterns as in a .gitignore at the top of a folder. A pattern may
// also begin with the path of that folder, as a shell completes it.
func (s *Selection) Exclude(root string, patterns []string) error {
	s.excluded = gitignore.New("")
	for _, pattern := range patterns {
		if strings.TrimSpace(pattern) == "" || strings.Contains(pattern, "\n") {
			return fmt.Errorf("%q is no pattern", pattern)
		}
		line := strings.TrimPrefix(pattern, ".") // ./drafts means /drafts
		if !strings.HasPrefix(line, "/") {
			line = strings.ReplaceAll(pattern, "#", "[#]") // otherwise it may begin a comment
		}
		if below, ok := strings.CutPrefix(strings.TrimPrefix(pattern, "./"), filepath.ToSlash(filepath.Clean(root))+"/"); ok && below != "" {
			line += "\n/" + below
		}
		s.excluded.AddPatterns([]byte(line), "")
		if bad := s.excluded.Errors(); len(bad) > 0 {
			return fmt.Errorf("%q is no pattern: %s", pattern, bad[0].Message)
		}
	}
	return nil
}

func (s Selection) excludes(below string, isFolder bool) bool {
	return s.excluded != nil && s.excluded.MatchPath(below, isFolder)
}

// List returns the files below root in a fixed order. Their names begin with prefix and a slash. A
// folder appears only if it is skipped or cannot be read. List follows no links except root,
// because a link can lead to files that the user did not mean to share.
func (s Selection) List(root, prefix string) []File {
	w, dir := walker{Selection: s, prefix: prefix + "/"}, File{Path: root, Name: prefix}
	var rules ignoreRules
	if !s.All {
		if rules, dir.Err = rulesIn(root); rules.ignoreFolder() {
			dir.Skip = Ignored
		}
	}
	w.walk(dir, rules)
	return w.files
}

// Single is like Examine, but also skips a file that is excluded or ignored. A user who writes
// docs/* has not chosen each file.
func (s Selection) Single(file, name string) File {
	f := s.examine(file, name)
	if f.Err == nil && s.excludes(filepath.Base(file), false) {
		f.Skip = Excluded
	}
	if s.All || f.Skip != "" || f.Err != nil {
		return f
	}
	var rules ignoreRules
	if file, f.Err = realPath(file); f.Err == nil {
		rules, f.Err = rulesIn(filepath.Dir(file))
	}
	if rules.ignore(filepath.Base(file), false) {
		f.Skip = Ignored
	}
	return f
}

type walker struct {
	Selection
	prefix string
	files  []File
}

// walk adds the files below dir, or dir itself if it is skipped or has an error.
func (w *walker) walk(dir File, rules ignoreRules) {
	var entries []fs.DirEntry
	if dir.Err == nil && dir.Skip == "" {
		entries, dir.Err = os.ReadDir(dir.Path)
	}
	if dir.Err != nil || dir.Skip != "" {
		w.files = append(w.files, dir)
		return
	}
	first := len(w.files)
	for _, entry := range entries {
		name := entry.Name()
		f := File{Path: filepath.Join(dir.Path, name), Name: path.Join(dir.Name, name)}
		switch {
		case name == ".git" || !w.All && strings.HasPrefix(name, "."):
			f.Skip = Hidden
		case !w.All && (slices.Contains(toolFolders, name) || rules.ignore(name, entry.IsDir())):
			f.Skip = Ignored
		case w.excludes(strings.TrimPrefix(f.Name, w.prefix), entry.IsDir()):
			f.Skip = Excluded
		case entry.IsDir():
			inner := rules
			if !w.All {
				inner, f.Err = rules.enter(name)
			}
			w.walk(f, inner)
			continue
		case !entry.Type().IsRegular():
			f.Skip = Special
		default:
			f = w.examine(f.Path, f.Name)
		}
		w.files = append(w.files, f)
	}
	if !w.All && slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "index.html" }) {
		skipSiteSupport(dir, w.files[first:])
	}
}

// A website has at least sitePagesMin pages, at most siteScriptsMax scripts and styles for each,
// and no other source code. Otherwise the folder is more likely a program with a user interface.
const sitePagesMin, siteScriptsMax = 3, 3

// skipSiteSupport skips the scripts and styles among the files of a folder that is a website, and
// the copies of its pages that Sphinx keeps.
func skipSiteSupport(dir File, files []File) {
	var pages int
	var scripts, copies []*File
	for i := range files {
		switch f, extension := &files[i], strings.ToLower(path.Ext(files[i].Name)); {
		case path.Base(f.Name) == "package.json":
			return
		case f.Skip != "" || f.Err != nil:
		case strings.HasPrefix(f.Name, dir.Name+"/_sources/"):
			copies = append(copies, f)
		case extension == ".html":
			pages++
		case extension == ".js" || extension == ".css":
			scripts = append(scripts, f)
		case extension == ".xml" || strings.HasPrefix(f.Name, dir.Name+"/_"): // a sitemap, or a download
		case passages.FormatOf(&api.NewDocument{Name: f.Name}) == api.FormatCode:
			return
		}
	}
	if pages >= sitePagesMin && len(scripts) <= siteScriptsMax*pages {
		for _, f := range append(scripts, copies...) {
			f.Skip = Site
		}
	}
}

// MayHoldSettings reports whether a file of data is a document for Selection.All.
func MayHoldSettings(file string) bool {
	return strings.EqualFold(filepath.Ext(file), ".json") && !strings.HasSuffix(file, "-lock.json")
}

// Examine decides by its name and its first bytes whether a file is a document.
func Examine(file, name string) File { return Selection{}.examine(file, name) }

func (s Selection) examine(file, name string) File {
	f := File{Path: file, Name: name}
	info, err := os.Stat(file)
	if err != nil {
		f.Err = err
		return f
	}
	f.Bytes, f.Modified, f.Skip = info.Size(), info.ModTime(), reasonInName(file)
	if f.changed, f.inode, f.Err = statusOf(&f); f.Err != nil {
		return f
	}
	if s.All && f.Skip == Data && MayHoldSettings(file) {
		f.Skip = ""
	}
	switch {
	case f.Skip != "":
	case !info.Mode().IsRegular():
		f.Skip = Special
	case f.Bytes == 0:
		f.Skip = Empty
	case f.IsConverted(), s.IsText != nil && s.IsText(f):
	default:
		var binary bool
		if binary, f.Err = isBinary(file); binary {
			f.Skip = Binary
		}
	}
	return f
}

func reasonInName(file string) Reason {
	// These are the lock of Office on an open file, and the copies of editors.
	base := filepath.Base(file)
	if strings.HasPrefix(base, "~$") || strings.HasSuffix(base, "~") || strings.HasPrefix(base, "#") && strings.HasSuffix(base, "#") {
		return Generated
	}
	name := strings.TrimSuffix(strings.ToLower(file), ".gz")
	for reason, list := range endings {
		if slices.ContainsFunc(list, func(ending string) bool { return strings.HasSuffix(name, ending) }) {
			return reason
		}
	}
	return ""
}

func isPDF(file string) bool { return strings.EqualFold(filepath.Ext(file), ".pdf") }

// Cause returns err without the path of a file, for messages that begin with that path.
func Cause(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return e.Err
	}
	return err
}
