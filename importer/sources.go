package importer

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/folder"
	"github.com/vectord/vectord/internal/terminal"
)

// sourceKey is the key of a document's metadata with a hash of the place that it was imported from.
// Readers of the collection need not learn the path itself.
const sourceKey = "vectord_source"

func hashOfPath(path string) string {
	hash := sha256.Sum256([]byte(path))
	return hex.EncodeToString(hash[:8])
}

// sourceIn returns the value of sourceKey, or "".
func sourceIn(metadata json.RawMessage) string {
	var fields map[string]any
	_ = json.Unmarshal(metadata, &fields) // a document may have none
	id, _ := fields[sourceKey].(string)
	return id
}

// source maps the names of documents to files: Dir replaces Prefix. The user's cache has a file for
// each source, with this struct as JSON.
type source struct {
	Dir    string `json:"dir"`
	Prefix string `json:"prefix"` // "", or with a final slash
}

// sourceOfFile returns the source of a file with a name. It drops their common end, so that all
// ways to give a file that name have the same source.
func sourceOfFile(f folder.File) (source, error) {
	dir, err := filepath.Abs(f.Path)
	prefix := f.Name
	for prefix != "" && path.Base(prefix) == filepath.Base(dir) {
		dir = filepath.Dir(dir)
		prefix, _ = path.Split(strings.TrimSuffix(prefix, "/"))
	}
	return source{dir, prefix}, err
}

func (s source) id() string { return hashOfPath(s.Dir + "\x00" + s.Prefix) }

func sourceCacheFile(id string) (string, error) {
	if _, err := hex.DecodeString(id); err != nil { // any writer of the collection may have chosen it
		return "", err
	}
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "vectord", "sources", id), err
}

// remember lets LocalFile find the files of the source. If that fails, hits only show their names.
func (s source) remember() {
	file, err := sourceCacheFile(s.id())
	content, _ := json.Marshal(s) // it has only strings
	if err == nil && os.MkdirAll(filepath.Dir(file), 0o700) == nil {
		_ = os.WriteFile(file, content, 0o600)
	}
}

// LocalFile returns the absolute path of the file that has become a document. It returns "" unless
// this user has imported that file on this machine, and it still exists.
func LocalFile(name string, metadata json.RawMessage) string {
	var s source
	cached, err := sourceCacheFile(sourceIn(metadata))
	if err != nil {
		return ""
	}
	if content, err := os.ReadFile(cached); err != nil || json.Unmarshal(content, &s) != nil {
		return ""
	}
	below, ok := strings.CutPrefix(name, s.Prefix)
	file := filepath.Join(s.Dir, filepath.FromSlash(below))
	if _, err := os.Stat(file); err != nil || !ok || !filepath.IsLocal(below) {
		return ""
	}
	return file
}

// NameOfFile returns the name of the document that a local file has become, or "" if it finds none.
func NameOfFile(ctx context.Context, server *client.Client, collection, file string) string {
	if _, err := os.Stat(file); err != nil {
		return ""
	}
	stored, _ := listDocuments(ctx, server, collection, "")
	for _, d := range stored {
		if path.Base(d.Name) == filepath.Base(file) && SameFile(LocalFile(d.Name, d.Metadata), file) {
			return d.Name
		}
	}
	return ""
}

// checkSources keeps files from replacing the documents of another folder with the same name. The
// same folder may have moved, or be a clone on another machine. Then most of the documents have a
// file in it, and their former files do not exist here. With chosen, the user has given the prefix.
func (im *documentImport) checkSources(files []folder.File, prefixes []string, chosen bool) error {
	named, below := make(map[string]folder.File, len(files)), slices.Clone(prefixes)
	for _, f := range files {
		named[f.Name] = f
		if !slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(f.Name, p) }) {
			below = append(below, f.Name)
		}
	}
	for _, prefix := range below {
		stored, err := listDocuments(im.Ctx, im.server, im.collection, prefix)
		if err != nil {
			return err
		}
		stored = slices.DeleteFunc(stored, func(d api.DocumentInfo) bool { return !strings.HasSuffix(prefix, "/") && d.Name != prefix })
		foreign, replaced, other := foreignAmong(stored, named)
		switch what := terminal.Printable(strings.TrimSuffix(prefix, "/")); {
		case foreign == 0:
		case !chosen && other != "":
			return errOtherSource(im.collection, what, ", such as "+terminal.Printable(other))
		case !chosen && 2*replaced < foreign:
			return errOtherSource(im.collection, what, "")
		case replaced > 0:
			fmt.Fprintf(im.Stderr, "replacing %s of a %q from another place\n", terminal.Counted(replaced, "document"), what)
		}
	}
	return nil
}

// foreignAmong counts the stored documents that come from another source than the named files, and
// those of them that these files would replace. other is a file of them that still exists.
func foreignAmong(stored []api.DocumentInfo, named map[string]folder.File) (foreign, replaced int, other string) {
	own := map[string]bool{"": true} // a document without a source comes from a program
	for _, f := range named {
		if s, err := sourceOfFile(f); err == nil {
			own[s.id()] = true
		}
	}
	for _, d := range stored {
		if own[sourceIn(d.Metadata)] {
			continue
		}
		f, taken := named[d.Name]
		foreign++
		if taken {
			replaced++
		}
		if other == "" {
			if other = LocalFile(d.Name, d.Metadata); taken && SameFile(other, f.Path) { // through a link
				other = ""
			}
		}
	}
	return foreign, replaced, other
}

// SameFile reports whether two paths lead to one existing file.
func SameFile(a, b string) bool {
	first, _ := os.Stat(a)
	second, _ := os.Stat(b)
	return os.SameFile(first, second) // false after an error
}

func errOtherSource(collection, name, example string) error {
	return fmt.Errorf("collection %q has the documents of a %q from another place%s: --prefix NAME keeps both, "+
		"and a --prefix that gives the same names replaces them", collection, name, example)
}
