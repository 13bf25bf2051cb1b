package importer

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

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

// sourceCacheFile returns the path for an id. All ids before the last one are directories.
func sourceCacheFile(ids ...string) (string, error) {
	if _, err := hex.DecodeString(strings.Join(ids, "")); err != nil { // any writer of the collection may have chosen them
		return "", err
	}
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "vectord", "sources", filepath.Join(ids...)), err
}

// remember lets sourceNamed find the source. If that fails, hits only show their names, and single
// files are named without their folder.
func (s source) remember(ids ...string) {
	file, err := sourceCacheFile(ids...)
	content, _ := json.Marshal(s) // it has only strings
	if err == nil && os.MkdirAll(filepath.Dir(file), 0o700) == nil {
		_ = os.WriteFile(file, content, 0o600)
	}
}

// sourceNamed returns the remembered source with an id.
func sourceNamed(ids ...string) (s source, ok bool) {
	cached, err := sourceCacheFile(ids...)
	if err != nil {
		return s, false
	}
	content, err := os.ReadFile(cached)
	return s, err == nil && json.Unmarshal(content, &s) == nil
}

// LocalFile returns the absolute path of the file that has become a document. It returns "" unless
// this user has imported that file on this machine, and it still exists.
func LocalFile(name string, metadata json.RawMessage) string {
	s, known := sourceNamed(sourceIn(metadata))
	if !known {
		return ""
	}
	below, ok := strings.CutPrefix(name, s.Prefix)
	file := filepath.Join(s.Dir, filepath.FromSlash(below))
	if _, err := os.Stat(file); err != nil || !ok || !filepath.IsLocal(below) {
		return ""
	}
	return file
}

// NameOfPath returns the name of the document that a local file has become. For a folder, it
// returns the beginning of its documents' names. If there are no such documents, it returns the
// path itself.
func NameOfPath(ctx context.Context, server *client.Client, collection, local string) string {
	absolute, _ := filepath.Abs(local)
	if _, err := os.Stat(local); err != nil || absolute == "" {
		return local
	}
	for _, prefix := range []string{local, ""} { // the path is often the name, and then one page is enough
		stored, _ := ListDocuments(ctx, server, collection, prefix) // the next request reports the error
		for _, d := range stored {
			file, name := LocalFile(d.Name, d.Metadata), d.Name
			for file != "" && name != "" {
				if SameFile(file, absolute) {
					return name
				}
				file = filepath.Dir(file)
				name, _ = path.Split(strings.TrimSuffix(name, "/"))
			}
		}
	}
	return local
}

// checkSources keeps files from replacing the documents of another folder with the same name. The
// same folder may have moved, or be a clone on another machine. Then most of the documents have an
// unchanged file in it, and their former files do not exist here. With chosen, the user has given
// the prefix. checkSources sets im.owned and im.before.
func (im *documentImport) checkSources(files []folder.File, prefixes []string, chosen bool) error {
	named, below, own := make(map[string]folder.File, len(files)), slices.Clone(prefixes), map[string]bool{}
	for _, f := range files {
		named[f.Name] = f
		if s, err := sourceOfFile(f); err == nil {
			own[s.id()] = true
		}
		if !slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(f.Name, p) }) {
			below = append(below, f.Name)
		}
	}
	im.owned, im.before = maps.Clone(own), map[string]stamp{}
	for _, prefix := range below {
		stored, err := im.list(prefix)
		if err != nil {
			return err
		}
		established := false // an earlier import has decided, and perhaps left some documents behind
		for _, d := range stored {
			im.before[d.Name] = stampIn(d)
			established = established || own[sourceIn(d.Metadata)] && strings.HasSuffix(prefix, "/")
		}
		foreign := slices.DeleteFunc(stored, func(d api.DocumentInfo) bool {
			id := sourceIn(d.Metadata) // a document without one comes from a program
			return id == "" || own[id] || !strings.HasSuffix(prefix, "/") && d.Name != prefix
		})
		if err := im.takeOver(foreign, named, prefix, chosen, established); err != nil {
			return err
		}
	}
	return nil
}

// takeOver decides whether the named files may replace the documents that other sources have stored
// below a prefix.
func (im *documentImport) takeOver(foreign []api.DocumentInfo, named map[string]folder.File, prefix string,
	chosen, established bool) error {
	replaced, alike, example := 0, 0, ""
	for _, d := range foreign {
		f, taken := named[d.Name]
		if taken {
			replaced++
			im.owned[sourceIn(d.Metadata)] = true
		}
		if taken && isUnchanged(d, f) {
			alike++
		}
		if file := LocalFile(d.Name, d.Metadata); example == "" && file != "" && !SameFile(file, f.Path) { // through a link
			example = ", such as " + terminal.Printable(file)
		}
	}
	what, same := terminal.Printable(strings.TrimSuffix(prefix, "/")), "."
	if strings.HasSuffix(prefix, "/") {
		same = what
	}
	if !chosen && (!established || replaced > 0) && (example != "" || 2*alike < len(foreign) && !established) {
		return fmt.Errorf(`collection %q has the documents of a %q from another place%s: --prefix NAME keeps both, `+
			`and "--prefix %s" replaces them`, im.collection, what, example, same)
	}
	if replaced > 0 {
		fmt.Fprintf(im.Stderr, "replacing %s of a %q from another place\n", terminal.Counted(replaced, "document"), what)
	}
	return nil
}

// isUnchanged reports whether a file probably has the content of a document. A move keeps the time
// of a file, and a clone its size. The text of a PDF or an office file has another size.
func isUnchanged(d api.DocumentInfo, f folder.File) bool {
	return int64(d.Bytes) == f.Bytes || stampIn(d) == stampOf(f)
}

// mayPrune reports whether a document came from the imported folders. It did not if a program has
// stored it, or if it has a file in another folder.
func (im *documentImport) mayPrune(d api.DocumentInfo) bool {
	id := sourceIn(d.Metadata)
	return im.owned[id] || id != "" && LocalFile(d.Name, d.Metadata) == ""
}

// noteLeftovers mentions copies of the imported files that the collection has under other names.
func (im *documentImport) noteLeftovers(prefixes []string, files []folder.File) {
	stored := sync.OnceValue(func() []api.DocumentInfo {
		all, _ := im.list("") // this is only advice
		return all
	})
	im.noteRenamed(prefixes, stored)
	im.noteSingles(files, stored)
}

// noteRenamed mentions the documents of a folder that has probably become one of the imported ones.
func (im *documentImport) noteRenamed(prefixes []string, stored func() []api.DocumentInfo) {
	if im.stored[api.DocumentCreated] == 0 || im.stored[api.DocumentCreated] < im.total() || im.embedded == im.passages {
		return
	}
	for _, d := range stored() {
		top, _, inFolder := strings.Cut(d.Name, "/")
		s, known := sourceNamed(sourceIn(d.Metadata))
		if !inFolder || !known || s.Prefix != "" || slices.Contains(prefixes, top+"/") {
			continue
		}
		if _, err := os.Stat(filepath.Join(s.Dir, top)); errors.Is(err, fs.ErrNotExist) {
			prefix := terminal.ShellWord(terminal.Printable(top + "/"))
			fmt.Fprintf(im.Stdout, "the collection still has the documents of %s, a folder that is gone; if you have renamed it, run: %s\n",
				prefix, commandLine(im.url, "documents delete --prefix="+prefix, im.collection))
			return
		}
	}
}

// SameFile reports whether two paths lead to one existing file.
func SameFile(a, b string) bool {
	first, _ := os.Stat(a)
	second, _ := os.Stat(b)
	return os.SameFile(first, second) // false after an error
}

// A stamp identifies a file, also after it was renamed.
type stamp struct {
	bytes    int64 // 0 if its document has another size
	modified string
}

func stampOf(f folder.File) stamp {
	if f.IsConverted() {
		f.Bytes = 0
	}
	return stamp{f.Bytes, string(modifiedJSON(f.Modified))}
}

// stampIn returns the stamp that the file of a document had.
func stampIn(d api.DocumentInfo) stamp {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(d.Metadata, &fields) // a document may have none
	s := stampOf(folder.File{Path: d.Name, Bytes: int64(d.Bytes)})
	s.modified = string(fields[ModifiedKey])
	return s
}

// movesFirst orders files so that a renamed one comes before the file that has taken its former
// name. Otherwise its vectors would be gone, for example when chapters get new numbers.
func movesFirst(files []folder.File, before map[string]stamp) (ordered []folder.File) {
	having := map[stamp][]folder.File{}
	for _, f := range files {
		if s := stampOf(f); s != before[f.Name] {
			having[s] = append(having[s], f)
		}
	}
	added := map[string]bool{}
	var add func(folder.File)
	add = func(f folder.File) {
		if added[f.Name] {
			return
		}
		added[f.Name] = true
		moved := having[before[f.Name]]
		delete(having, before[f.Name])
		for _, other := range moved {
			add(other)
		}
		ordered = append(ordered, f)
	}
	for _, f := range files {
		add(f)
	}
	return ordered
}
