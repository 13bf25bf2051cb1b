package importer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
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

// A file has one document in a collection, and the outermost imported folder decides its name. An
// import of a file or an inner folder therefore looks for such a folder, which is the job of a
// namer. An import of an outer folder takes over the earlier documents; see renames.go.

// namer chooses the names for the arguments of one import. It asks the server once for each folder.
type namer struct {
	*Options
	client  func() (*client.Client, error)
	offline bool                // a dry run has not reached the server
	folders map[string]source   // the folders among the arguments, by their absolute paths
	imports map[string][]source // the imports of folders, by their real paths; this one among them
}

// newNamer names the folders among the arguments.
func (o *Options) newNamer(ctx context.Context, server func() (*client.Client, error)) (*namer, error) {
	n := &namer{Options: o, client: server, folders: map[string]source{}, imports: map[string][]source{}}
	given := map[string][]source{}
	for _, arg := range o.Files {
		if !isFolder(arg) {
			continue
		}
		dir, err := filepath.Abs(arg)
		if err != nil {
			return nil, err
		}

		s := source{dir, path.Clean(cmp.Or(o.Prefix, filepath.Base(dir))) + "/"}
		if s.Prefix == "./" || s.Prefix == "//" {
			return nil, fmt.Errorf("%s: give --prefix a name for its documents", arg)
		}
		if o.Prefix == "" {
			if s, err = n.inOuterFolder(ctx, s); err != nil {
				return nil, err
			}
		}

		resolved := folder.WithoutLinks(dir)
		n.folders[dir], given[resolved] = s, append(given[resolved], s)
	}

	maps.Copy(n.imports, given)
	return n, nil
}

// rememberFolders notes the imported folders in the user's cache. The sources of their documents
// are not enough, because a single file with a --prefix has the same source as its whole folder.
// A folder has a note for each prefix. Notes name no collection, because that may have aliases.
func (n *namer) rememberFolders() {
	for dir, s := range n.folders {
		s.remember(hashOfPath(folder.WithoutLinks(dir)), s.id())
	}
}

// inOuterFolder returns a folder as a part of an imported folder around it, if that import has
// stored some of its files. Otherwise the folder keeps its own name: the outer import may skip it,
// and would then prune its documents.
func (n *namer) inOuterFolder(ctx context.Context, own source) (source, error) {
	dir, below := filepath.Dir(own.Dir), filepath.Base(own.Dir)+"/"
	for dir != filepath.Dir(dir) {
		imports, err := n.importsOf(ctx, dir)
		if err != nil {
			return source{}, err
		}

		var covering []source
		for _, outer := range imports {
			covers, err := n.hasDocumentsOf(ctx, outer.inner(below))
			if err != nil {
				return source{}, err
			}
			if covers {
				covering = append(covering, outer)
			}
		}
		if len(covering) > 0 {
			outer, err := onlyName(covering, dir, below)
			return outer.inner(below), err
		}

		dir, below = filepath.Dir(dir), filepath.Base(dir)+"/"+below
	}
	return own, nil
}

// inner returns the source of a folder inside of s. below is its relative path, with a final slash.
func (s source) inner(below string) source {
	return source{filepath.Join(s.Dir, below), s.Prefix + below}
}

// placeInFolder gives a single file the name and the source that it has in the nearest imported
// folder, if there is one.
func (n *namer) placeInFolder(ctx context.Context, f *folder.File, absolute string) error {
	// A link to the file itself keeps its own name, because that decides the format.
	parent := filepath.Dir(absolute)
	for _, dir := range slices.Compact([]string{parent, folder.WithoutLinks(parent)}) {
		for below := filepath.Base(absolute); dir != filepath.Dir(dir); {
			imports, err := n.importsOf(ctx, dir)
			if err != nil {
				return err
			}
			if len(imports) > 0 {
				s, err := onlyName(imports, dir, below)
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

// importsOf returns the sources under which the collection has documents of a folder.
func (n *namer) importsOf(ctx context.Context, dir string) (imports []source, _ error) {
	resolved := folder.WithoutLinks(dir)
	if known, ok := n.imports[resolved]; ok {
		return known, nil
	}

	// An import without --prefix is found also if the cache is gone.
	notes := notesOf(resolved)
	candidates := notes
	if plain := (source{dir, filepath.Base(dir) + "/"}); !slices.Contains(notes, plain) {
		candidates = append(slices.Clone(notes), plain)
	}

	for _, s := range candidates {
		stored, err := n.hasDocumentsOf(ctx, s)
		if err != nil {
			return nil, err
		}
		presumed := n.offline && slices.Contains(notes, s)
		if !stored && !presumed {
			continue
		}

		// The documents of deleted files may have stayed behind when an outer folder took over.
		if s.Prefix == filepath.Base(s.Dir)+"/" {
			if s, err = n.inOuterFolder(ctx, s); err != nil {
				return nil, err
			}
		}
		imports = append(imports, s)
	}

	n.imports[resolved] = imports
	return imports, nil
}

// notesOf returns what rememberFolders has noted for a folder. dir is a real path.
func notesOf(dir string) (sources []source) {
	cached, _ := sourceCacheFile(hashOfPath(dir))
	notes, _ := os.ReadDir(cached) // most folders have none
	for _, note := range notes {
		if s, ok := sourceNamed(hashOfPath(dir), note.Name()); ok && SameFile(s.Dir, dir) {
			sources = append(sources, s)
		}
	}
	return sources
}

// hasDocumentsOf reports whether the collection has a document of a source. A dry run needs no
// server, so it sets n.offline instead of failing.
func (n *namer) hasDocumentsOf(ctx context.Context, s source) (bool, error) {
	request := api.DocumentList{Prefix: s.Prefix}
	if n.offline || request.Check() != nil { // no document can have such a name
		return false, nil
	}

	found, err := n.findDocumentOf(ctx, s, request)
	switch {
	case client.StatusOf(err) == http.StatusNotFound: // the import creates the collection
		return false, nil
	case err != nil && n.DryRun:
		n.offline = true
		return false, nil
	}
	return found, err
}

// findDocumentOf reads the pages of a list until it meets a document of the source.
func (n *namer) findDocumentOf(ctx context.Context, s source, request api.DocumentList) (found bool, err error) {
	from, err := sourceOfFile(folder.File{Path: filepath.Join(s.Dir, "any"), Name: s.Prefix + "any"})
	if err != nil {
		return false, err
	}
	server, err := n.client()
	if err != nil {
		return false, err
	}

	for {
		page, err := server.Documents().List(ctx, n.Collection, request)
		if err != nil {
			return false, err
		}
		found = slices.ContainsFunc(page.Documents, func(d api.DocumentInfo) bool { return sourceIn(d.Metadata) == from.id() })
		if found || page.Next == "" {
			return found, nil
		}
		request.After, request.Limit = page.Next, api.MaxDocumentList
	}
}
