package importer

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/folder"
	"github.com/vectord/vectord/internal/terminal"
)

// prefixOf returns the beginning of the names in a folder, without a final slash. dir is absolute.
func (o *Options) prefixOf(dir string) string {
	return path.Clean(cmp.Or(o.Prefix, filepath.Base(dir)))
}

// folders returns the folders among the arguments, by their real paths.
func (o *Options) folders() map[string][]source {
	all := map[string][]source{}
	for _, arg := range o.Files {
		if dir, err := filepath.Abs(arg); err == nil && isFolder(arg) { // listFiles reports the error
			resolved, s := folder.WithoutLinks(dir), source{dir, o.prefixOf(dir) + "/"}
			all[resolved] = append(all[resolved], s)
		}
	}
	return all
}

// rememberFolders notes the imported folders in the user's cache. The sources of their documents
// are not enough, because a single file with a --prefix has the same source as its whole folder.
// A folder has a note for each prefix. Notes name no collection, because that may have aliases.
func (o *Options) rememberFolders() {
	for dir, sources := range o.folders() {
		for _, s := range sources {
			s.remember(hashOfPath(dir), s.id())
		}
	}
}

// placeInFolder gives a single file the name and the source that it has in the nearest imported
// folder, if there is one. known caches the results of importedAs.
func (o *Options) placeInFolder(ctx context.Context, f *folder.File, absolute string, known map[string][]source) (err error) {
	// A link to the file itself keeps its own name, because that decides the format.
	parent := filepath.Dir(absolute)
	for _, dir := range slices.Compact([]string{parent, folder.WithoutLinks(parent)}) {
		for below := filepath.Base(absolute); dir != filepath.Dir(dir); {
			resolved := folder.WithoutLinks(dir)
			if _, ok := known[resolved]; !ok {
				if known[resolved], err = o.importedAs(ctx, resolved); err != nil {
					return err
				}
			}
			if len(known[resolved]) > 0 {
				s, err := onlyName(known[resolved], dir, below)
				if there := filepath.Join(s.Dir, below); there != absolute { // one of them has a link
					f.Path = there
				}
				f.Name = s.Prefix + below
				return err
			}
			dir, below = filepath.Dir(dir), path.Join(filepath.Base(dir), below)
		}
	}
	return nil
}

// onlyName chooses among the imports of a folder, and prefers those by the same path. It returns an
// error if they give the file below dir several names.
func onlyName(imports []source, dir, below string) (source, error) {
	if same := slices.DeleteFunc(slices.Clone(imports), func(s source) bool { return s.Dir != dir }); len(same) > 0 {
		imports = same
	}
	for _, s := range imports {
		if s.Prefix != imports[0].Prefix {
			return source{}, fmt.Errorf("the collection has the folder of %s twice: choose --prefix %q or --prefix %q",
				terminal.Printable(below), path.Dir(imports[0].Prefix+below), path.Dir(s.Prefix+below))
		}
	}
	return imports[0], nil
}

// importedAs returns the notes of a folder whose documents the collection has. dir is a real path.
func (o *Options) importedAs(ctx context.Context, dir string) (imports []source, _ error) {
	cached, _ := sourceCacheFile(hashOfPath(dir))
	notes, _ := os.ReadDir(cached) // most folders have none
	for _, note := range notes {
		s, ok := sourceNamed(hashOfPath(dir), note.Name())
		if !ok || !SameFile(s.Dir, dir) {
			continue
		}
		switch has, err := o.hasDocumentsOf(ctx, s); {
		case err != nil && o.DryRun: // which needs no server
			return []source{s}, nil
		case err != nil:
			return nil, err
		case has:
			imports = append(imports, s)
		}
	}
	return imports, nil
}

func (o *Options) hasDocumentsOf(ctx context.Context, s source) (bool, error) {
	server, err := o.connect()
	if err != nil {
		return false, err
	}
	stored, err := ListDocuments(ctx, server, o.Collection, s.Prefix)
	if err != nil && client.StatusOf(err) != http.StatusNotFound {
		return false, err
	}
	from, err := sourceOfFile(folder.File{Path: filepath.Join(s.Dir, "any"), Name: s.Prefix + "any"})
	return slices.ContainsFunc(stored, func(d api.DocumentInfo) bool { return sourceIn(d.Metadata) == from.id() }), err
}

// noteSingles mentions the files that were imported alone before their folder. No later import
// updates their first documents.
func (im *documentImport) noteSingles(files []folder.File, stored func() []api.DocumentInfo) {
	added := map[string][]folder.File{} // by their names without a folder
	for _, f := range files {
		if _, old := im.before[f.Name]; !old && path.Base(f.Name) != f.Name && !slices.Contains(im.failed, f.Path) {
			added[path.Base(f.Name)] = append(added[path.Base(f.Name)], f)
		}
	}
	if len(added) == 0 {
		return
	}
	for _, d := range stored() {
		for _, f := range added[d.Name] {
			if SameFile(f.Path, LocalFile(d.Name, d.Metadata)) {
				fmt.Fprintf(im.Stdout, "an earlier import has stored %s without its folder; to drop that copy, run: %s\n",
					terminal.Printable(f.Name), commandLine(im.url, "documents delete", im.collection, d.Name))
			}
		}
	}
}
