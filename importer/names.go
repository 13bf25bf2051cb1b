package importer

import (
	"cmp"
	"context"
	"net/http"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/folder"
	"github.com/vectord/vectord/importer/internal/transfer"
)

// prefixOf returns the beginning of the names in a folder, without a final slash. dir is absolute.
func (o *Options) prefixOf(dir string) string {
	return path.Clean(cmp.Or(o.Prefix, filepath.Base(dir)))
}

// folders returns the prefix of each folder among the arguments, by its absolute path.
func (o *Options) folders() map[string]string {
	prefixes := map[string]string{}
	for _, arg := range o.Files {
		if dir, err := filepath.Abs(arg); err == nil && isFolder(arg) { // listFiles reports the error
			prefixes[dir] = o.prefixOf(dir)
		}
	}
	return prefixes
}

// rememberFolders notes the imported folders in the user's cache. The sources of their documents
// are not enough, because a single file with a --prefix has the same source as its whole folder.
func (o *Options) rememberFolders() {
	for dir, prefix := range o.folders() {
		source{dir, prefix + "/"}.remember(o.folderID(dir))
	}
}

func (o *Options) folderID(dir string) string { return hashOfPath(o.Collection + "\x00" + dir) }

// nameInFolder returns the name that the nearest imported folder gives a file, or else the file's
// own name. file is absolute. known caches the results of importedAs.
func (o *Options) nameInFolder(ctx context.Context, file string, known map[string]string) (_ string, err error) {
	for dir, below := file, ""; dir != filepath.Dir(dir); {
		dir, below = filepath.Dir(dir), path.Join(filepath.Base(dir), below)
		if _, ok := known[dir]; !ok {
			if known[dir], err = o.importedAs(ctx, dir); err != nil {
				return "", err
			}
		}
		if known[dir] != "" {
			return path.Join(known[dir], below), nil
		}
	}
	return filepath.Base(file), nil
}

// importedAs returns the prefix under which the collection has documents of a folder, or "".
func (o *Options) importedAs(ctx context.Context, dir string) (string, error) {
	noted, ok := sourceNamed(o.folderID(dir))
	if !ok {
		return "", nil
	}
	prefix, attempts := strings.TrimSuffix(noted.Prefix, "/"), transfer.Attempts
	if o.DryRun {
		attempts = 1
	}
	server, err := o.Client(attempts)
	if err != nil {
		return "", err
	}
	stored, err := ListDocuments(ctx, server, o.Collection, noted.Prefix)
	if err != nil && client.StatusOf(err) != http.StatusNotFound {
		if o.DryRun { // which needs no server
			return prefix, nil
		}
		return "", err
	}
	from, err := sourceOfFile(folder.File{Path: filepath.Join(dir, "any"), Name: noted.Prefix + "any"})
	if !slices.ContainsFunc(stored, func(d api.DocumentInfo) bool { return sourceIn(d.Metadata) == from.id() }) {
		return "", err
	}
	return prefix, err
}
