// Package folder finds the documents in a folder and reads their texts.
package folder

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vectord/vectord/importer/convert"
)

// File is a file or folder that List has met.
type File struct {
	Path  string // for opening it
	Name  string // of its document, with slashes
	Bytes int64
	Skip  Reason // why it is no document; "" if it is one
	Err   error  // why it could not be examined
}

// Reason says why a file or folder is no document.
type Reason string

// The reasons fit after a number, as in "3 hidden".
const (
	Hidden    Reason = "hidden"
	Ignored   Reason = "ignored"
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

// List returns the files below root in a fixed order. Their names begin with prefix and a slash. A
// folder appears only if it is skipped or cannot be read. With all, List also looks at hidden and
// ignored files, but never into .git. It follows no links except root, because a link can lead to
// files that the user did not mean to share.
func List(root, prefix string, all bool) []File {
	w, dir := walker{all: all}, File{Path: root, Name: prefix}
	var rules ignoreRules
	if !all {
		if rules, dir.Err = rulesIn(root); rules.ignoreFolder() {
			dir.Skip = Ignored
		}
	}
	w.walk(dir, rules)
	return w.files
}

// Single is like Examine, but also skips a file that Git ignores, unless all is set. A user who
// writes docs/* has not chosen each file.
func Single(file, name string, all bool) File {
	f := Examine(file, name)
	if all || f.Skip != "" || f.Err != nil {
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
	all   bool
	files []File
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
	for _, entry := range entries {
		name := entry.Name()
		f := File{Path: filepath.Join(dir.Path, name), Name: path.Join(dir.Name, name)}
		switch {
		case name == ".git" || !w.all && strings.HasPrefix(name, "."):
			f.Skip = Hidden
		case !w.all && (slices.Contains(toolFolders, name) || rules.ignore(name, entry.IsDir())):
			f.Skip = Ignored
		case entry.IsDir():
			inner := rules
			if !w.all {
				inner, f.Err = rules.enter(name)
			}
			w.walk(f, inner)
			continue
		case !entry.Type().IsRegular():
			f.Skip = Special
		default:
			f = Examine(f.Path, f.Name)
		}
		w.files = append(w.files, f)
	}
}

// Examine decides by its name and its first bytes whether a file is a document.
func Examine(file, name string) File {
	f := File{Path: file, Name: name}
	info, err := os.Stat(file)
	if err != nil {
		f.Err = err
		return f
	}
	f.Bytes, f.Skip = info.Size(), reasonInName(file)
	switch {
	case f.Skip != "":
	case !info.Mode().IsRegular():
		f.Skip = Special
	case f.Bytes == 0:
		f.Skip = Empty
	case !isPDF(file) && !convert.Supports(file):
		var binary bool
		if binary, f.Err = isBinary(file); binary {
			f.Skip = Binary
		}
	}
	return f
}

func reasonInName(file string) Reason {
	if strings.HasPrefix(filepath.Base(file), "~$") { // Office's lock on an open file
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
