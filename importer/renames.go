package importer

import (
	"fmt"
	"iter"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/folder"
	"github.com/vectord/vectord/internal/terminal"
)

// formerScopesMax is how many lists an import requests to find former names. Above that, one list
// of the whole collection is usually faster.
const formerScopesMax = 32

// formerNames has the names that files get if they are imported alone, or with an inner folder. For
// the file "a/b/c.md", these are "b/c.md" and "c.md".
type formerNames map[string][]folder.File

// formerNamesOf returns the former names of some files. givenPrefix is the user's --prefix.
func formerNamesOf(files []folder.File, givenPrefix string) formerNames {
	former := formerNames{}
	for _, f := range files {
		_, name, inFolder := strings.Cut(f.Name, "/")
		if givenPrefix != "" {
			name, inFolder = strings.CutPrefix(f.Name, path.Clean(givenPrefix)+"/")
		}
		for inFolder && f.Skip == "" && f.Err == nil {
			former[name] = append(former[name], f)
			_, name, inFolder = strings.Cut(name, "/")
		}
	}
	return former
}

// fileOf returns the file that has become a document under a former name. Equal names and contents
// are not enough: the document's source must lead to this very file.
func (n formerNames) fileOf(d api.DocumentInfo) (_ folder.File, ok bool) {
	if len(n[d.Name]) == 0 {
		return folder.File{}, false
	}
	id := sourceIn(d.Metadata)
	linked := LocalFile(d.Name, d.Metadata) // the earlier import may have come through a link

	for _, f := range n[d.Name] {
		from, err := sourceOfFile(folder.File{Path: f.Path, Name: d.Name})
		samePath := err == nil && from.id() == id
		if samePath || linked != "" && SameFile(linked, f.Path) {
			return f, true
		}
	}
	return folder.File{}, false
}

// scopes returns a few prefixes that cover all the names.
func (n formerNames) scopes() []string {
	scopes := map[string]bool{}
	for name := range n {
		if top, _, inFolder := strings.Cut(name, "/"); inFolder {
			name = top + "/"
		}
		if (&api.DocumentList{Prefix: name}).Check() == nil { // otherwise no document has it
			scopes[name] = true
		}
	}

	if len(scopes) > formerScopesMax {
		return []string{""}
	}
	return slices.Sorted(maps.Keys(scopes))
}

// withoutInnerNames drops the files that an outer folder among the arguments has too.
func withoutInnerNames(files []folder.File, givenPrefix string) []folder.File {
	former := formerNamesOf(files, givenPrefix)
	return slices.DeleteFunc(files, func(inner folder.File) bool {
		return slices.ContainsFunc(former[inner.Name], func(outer folder.File) bool { return SameFile(outer.Path, inner.Path) })
	})
}

// dropFormerNames deletes the documents that the imported files had under their former names. It
// comes after storing, so that no document is ever missing, and the new ones find their vectors.
func (im *documentImport) dropFormerNames(files, changed []folder.File, givenPrefix string) error {
	suspects := changed
	if hasImportedInnerFolder(files) { // an earlier import may have ended before this step
		suspects = files
	}
	return im.finishRenames(suspects, documentsByName(files), givenPrefix)
}

// finishRenames deletes the former documents of some stored files. current has all files of the
// import by their names.
func (im *documentImport) finishRenames(files []folder.File, current map[string]folder.File, givenPrefix string) error {
	renamed, err := im.formerDocuments(files, current, givenPrefix)
	if err != nil || len(renamed) == 0 {
		return err
	}

	clear(im.listed)
	names := slices.Sorted(maps.Keys(renamed))
	for some := range slices.Chunk(names, api.MaxDocuments) {
		if _, err := im.server.Documents().Delete(im.Ctx, im.collection, some); err != nil {
			return err
		}
	}

	for _, name := range slices.Compact(slices.Sorted(maps.Values(renamed))) {
		if _, existed := im.existing[name]; !existed {
			im.renamed++
		}
	}
	fmt.Fprintf(im.Stdout, "renamed %s of an earlier import, such as %s to %s\n", terminal.Counted(len(names), "document"),
		terminal.Printable(names[0]), terminal.Printable(renamed[names[0]]))
	return nil
}

// formerDocuments returns the new names of some files, by the former names that still have a
// document. It skips the names in current, and the files that have failed.
func (im *documentImport) formerDocuments(files []folder.File, current map[string]folder.File,
	givenPrefix string) (map[string]string, error) {
	former := formerNamesOf(files, givenPrefix)
	renamed := map[string]string{}
	for _, scope := range former.scopes() {
		stored, err := im.list(scope)
		if err != nil {
			return nil, err
		}
		for _, d := range stored {
			_, inUse := current[d.Name]
			if f, ok := former.fileOf(d); ok && !inUse && !slices.Contains(im.failed, f.Path) {
				renamed[d.Name] = f.Name
			}
		}
	}
	return renamed, nil
}

// noteUploadedCopies mentions the uploads that probably are copies of files with a new document.
// An upload has no source, so only its name and the size of its text hint at that.
func (im *documentImport) noteUploadedCopies(changed []folder.File, givenPrefix string) {
	added := slices.DeleteFunc(slices.Clone(changed), func(f folder.File) bool {
		_, existed := im.existing[f.Name]
		return existed || slices.Contains(im.failed, f.Path)
	})
	former := formerNamesOf(added, givenPrefix)

	var pairs []string
	for _, scope := range former.scopes() {
		stored, _ := im.list(scope) // this is only advice
		for _, d := range stored {
			at := slices.IndexFunc(former[d.Name], func(f folder.File) bool { return im.textBytes[f.Name] == d.Bytes })
			if at >= 0 && sourceIn(d.Metadata) == "" {
				pairs = append(pairs, d.Name+" and "+former[d.Name][at].Name)
			}
		}
	}

	if len(pairs) > 0 {
		fmt.Fprintf(im.Stderr, "%s may also have been uploaded: %s have the same size; \"vectord documents delete\" removes one\n",
			terminal.Counted(len(pairs), "imported file"), terminal.Printable(pairs[0]))
	}
}

// hasImportedInnerFolder reports whether this user has ever imported something from one of the
// folders in the files' names, without that folder's own name. It reads only the user's cache.
func hasImportedInnerFolder(files []folder.File) bool {
	for dir := range foldersInNames(files) {
		if _, known := sourceNamed(source{Dir: dir}.id()); known {
			return true
		}
	}
	return false
}

// foldersInNames yields the absolute path of each folder in the files' names.
func foldersInNames(files []folder.File) iter.Seq[string] {
	return func(yield func(string) bool) {
		seen := map[string]bool{}
		for _, f := range files {
			dir := filepath.Dir(f.Path)
			for name := parentPrefix(f.Name); name != "" && !seen[name]; name = parentPrefix(name) {
				seen[name] = true
				absolute, _ := filepath.Abs(dir) // listFiles has reported an error
				if !yield(absolute) {
					return
				}
				dir = filepath.Dir(absolute)
			}
		}
	}
}
