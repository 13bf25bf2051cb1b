package importer

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/folder"
)

// An outer folder renames only the documents of the files that it stores. The documents of deleted
// and skipped files keep their former names, which are outside of the folder's prefix. These are
// leftovers. Later imports of their inner folder use the new names too, so pruning by prefix alone
// would never reach them.

// leftovers recognizes the leftovers of some imported folders.
type leftovers struct {
	folders     []source // with real paths
	givenPrefix string
	present     func(name string) bool
	stored      map[string]bool // the prefixes of the folders in which the import has documents
	skipped     map[string]bool // the names of the skipped files and folders, with a final slash
	// dirs has the real folders of sources without a prefix, by their ids. Other ids have "".
	dirs map[string]string
}

// findLeftovers returns the names of the leftovers of the imported folders. They may have any name,
// so it lists the whole collection, but only with --prune or if there are signs of earlier names.
func (im *documentImport) findLeftovers(n *namer, files []folder.File, prefixes []string) (names []string, _ error) {
	if len(prefixes) == 0 {
		return nil, nil
	}
	if !n.Prune && im.renamed == 0 && !hasImportedInnerFolder(files) {
		return nil, nil
	}

	stored, err := im.list("")
	if err != nil {
		return nil, err
	}
	l := newLeftovers(n, files)
	for _, d := range stored {
		if !hasAnyPrefix(d.Name, prefixes) && !l.present(d.Name) && l.has(d) {
			names = append(names, d.Name)
		}
	}
	return names, nil
}

func newLeftovers(n *namer, files []folder.File) *leftovers {
	l := &leftovers{givenPrefix: n.Prefix, present: presentAmong(files),
		stored: map[string]bool{}, skipped: map[string]bool{}, dirs: map[string]string{}}
	for _, s := range n.folders {
		l.folders = append(l.folders, source{folder.WithoutLinks(s.Dir), s.Prefix})
	}

	for _, f := range files {
		if f.Skip != "" {
			l.skipped[f.Name+"/"] = true
			continue
		}
		for prefix := parentPrefix(f.Name); prefix != "" && !l.stored[prefix]; prefix = parentPrefix(prefix) {
			l.stored[prefix] = true
		}
	}

	// The ids of the folders that still exist are known also if the cache is gone.
	for dir := range foldersInNames(files) {
		l.dirs[source{Dir: dir}.id()] = folder.WithoutLinks(dir)
	}
	return l
}

// has reports whether a document is a leftover. Its source must lead into an imported folder.
func (l *leftovers) has(d api.DocumentInfo) bool {
	dir := l.dirOf(sourceIn(d.Metadata))
	if dir == "" || !filepath.IsLocal(d.Name) {
		return false
	}
	file := filepath.Join(dir, filepath.FromSlash(d.Name))

	for _, s := range l.folders {
		below, err := filepath.Rel(s.Dir, file)
		if err != nil || !filepath.IsLocal(below) {
			continue
		}

		f := folder.File{Path: file, Name: s.Prefix + filepath.ToSlash(below)}
		isFormerName := len(formerNamesOf([]folder.File{f}, l.givenPrefix)[d.Name]) > 0
		if isFormerName && !l.present(f.Name) && !l.isSeparate(f, d.Name) {
			return true
		}
	}
	return false
}

// dirOf returns the real folder of a source, or "" if the source is unknown or has a prefix.
func (l *leftovers) dirOf(id string) string {
	if _, seen := l.dirs[id]; !seen && id != "" {
		l.dirs[id] = ""
		if s, known := sourceNamed(id); known && s.Prefix == "" {
			l.dirs[id] = folder.WithoutLinks(s.Dir)
		}
	}
	return l.dirs[id]
}

// isSeparate reports whether the document of a file belongs to an earlier import that keeps its own
// names, because this import stores nothing of its folder. See inOuterFolder.
func (l *leftovers) isSeparate(f folder.File, formerName string) bool {
	earlier := parentPrefix(f.Name) // the new prefix of that folder
	if _, below, inFolder := strings.Cut(formerName, "/"); inFolder {
		earlier = strings.TrimSuffix(f.Name, below)
		if l.stored[earlier] {
			return false
		}
		if _, err := os.Lstat(f.Path); !errors.Is(err, fs.ErrNotExist) {
			return true
		}
	}

	// A skipped folder may be a drive that is not mounted.
	for ; earlier != ""; earlier = parentPrefix(earlier) {
		if l.skipped[earlier] {
			return true
		}
	}
	return false
}
