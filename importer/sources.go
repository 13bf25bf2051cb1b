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

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/folder"
	"github.com/vectord/vectord/internal/terminal"
)

// sourceKey is the key of a document's metadata with a hash of the place that it was imported from.
// Readers of the collection need not learn the path itself.
const sourceKey = api.FileSourceKey

// source maps the names of documents to files: Dir replaces Prefix. The user's cache has a file for
// each source, with this struct as JSON.
type source struct {
	Dir    string `json:"dir"`
	Prefix string `json:"prefix"` // "", or with a final slash
}

// sourceOfFile returns the source of a file with a name. It drops the common end of the file's path
// and name, so that all ways to give a file that name have the same source.
func sourceOfFile(f folder.File) (source, error) {
	dir, err := filepath.Abs(f.Path)
	if err != nil {
		return source{}, err
	}

	prefix := f.Name
	for prefix != "" && path.Base(prefix) == filepath.Base(dir) {
		dir = filepath.Dir(dir)
		prefix = parentPrefix(prefix)
	}
	return source{Dir: dir, Prefix: prefix}, nil
}

// parentPrefix drops the last element of a name or prefix: "a/b/c" and "a/b/c/" become "a/b/".
func parentPrefix(name string) string {
	parent, _ := path.Split(strings.TrimSuffix(name, "/"))
	return parent
}

// id returns the value of sourceKey in the documents of the source.
func (s source) id() string { return hashOfPath(s.Dir + "\x00" + s.Prefix) }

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

// sourceCacheFile returns the path for an id. All ids before the last one are directories.
func sourceCacheFile(ids ...string) (string, error) {
	// Any writer of the collection may have chosen the ids, so they must not lead out of the cache.
	if _, err := hex.DecodeString(strings.Join(ids, "")); err != nil {
		return "", err
	}

	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(cache, "vectord", "sources", filepath.Join(ids...)), nil
}

// remember lets sourceNamed find the source. If that fails, hits only show their names, and single
// files are named without their folder.
func (s source) remember(ids ...string) {
	file, err := sourceCacheFile(ids...)
	if err != nil {
		return
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return
	}

	content, _ := json.Marshal(s) // it has only strings
	_ = os.WriteFile(file, content, 0o600)
}

// sourceNamed returns the remembered source with an id.
func sourceNamed(ids ...string) (s source, ok bool) {
	file, err := sourceCacheFile(ids...)
	if err != nil {
		return source{}, false
	}
	content, err := os.ReadFile(file)
	if err != nil {
		return source{}, false
	}

	err = json.Unmarshal(content, &s)
	return s, err == nil
}

// LocalFile returns the absolute path of the file that has become a document. It returns "" unless
// this user has imported that file on this machine, and it still exists.
func LocalFile(name string, metadata json.RawMessage) string {
	s, known := sourceNamed(sourceIn(metadata))
	if !known {
		return ""
	}
	relative, hasPrefix := strings.CutPrefix(name, s.Prefix)
	if !hasPrefix || !filepath.IsLocal(relative) {
		return ""
	}

	file := filepath.Join(s.Dir, filepath.FromSlash(relative))
	if _, err := os.Stat(file); err != nil {
		return ""
	}
	return file
}

// NameOfPath returns the name of the document that a local file has become. For a folder, it
// returns the beginning of its documents' names. If there are no such documents, it returns the
// path itself.
func NameOfPath(ctx context.Context, server *client.Client, collection, local string) string {
	absolute, err := filepath.Abs(local)
	if err != nil {
		return local
	}
	if _, err := os.Stat(local); err != nil {
		return local
	}

	// The path is often the name, and then the list of all documents is not needed.
	for _, prefix := range []string{local, ""} {
		stored, _ := ListDocuments(ctx, server, collection, prefix) // the next request reports the error
		for _, d := range stored {
			if name, ok := nameUpTo(d, absolute); ok {
				return name
			}
		}
	}
	return local
}

// nameUpTo returns the beginning of a document's name that stands for a local path. ok is false
// unless the path is the document's file, or one of the folders in its name.
func nameUpTo(d api.DocumentInfo, local string) (name string, ok bool) {
	file := LocalFile(d.Name, d.Metadata)
	if file == "" {
		return "", false
	}

	for name := d.Name; name != ""; name = parentPrefix(name) {
		if SameFile(file, local) {
			return name, true
		}
		file = filepath.Dir(file)
	}
	return "", false
}

// checkSources keeps files from replacing the documents of another folder with the same name (see
// takeOver). givenPrefix is the user's --prefix. checkSources sets im.owned, im.before and
// im.existing.
func (im *documentImport) checkSources(files []folder.File, prefixes []string, givenPrefix string) error {
	byName := make(map[string]folder.File, len(files))
	own := map[string]bool{}         // the ids of the files' sources
	scopes := slices.Clone(prefixes) // the prefixes of folders, and the names of single files
	for _, f := range files {
		byName[f.Name] = f
		if s, err := sourceOfFile(f); err == nil {
			own[s.id()] = true
		}
		if !hasAnyPrefix(f.Name, prefixes) {
			scopes = append(scopes, f.Name)
		}
	}

	im.owned = maps.Clone(own)
	im.before = map[string]stamp{}
	im.existing = map[string]api.DocumentInfo{}
	former := formerNamesOf(files, givenPrefix)
	for _, scope := range scopes {
		stored, err := im.list(scope)
		if err != nil {
			return err
		}
		for _, d := range stored {
			im.before[d.Name] = stampIn(d)
			im.existing[d.Name] = d
		}

		// The documents of an inner folder with the same name, as in shop/shop, only get new names.
		others := slices.DeleteFunc(slices.Clone(stored), func(d api.DocumentInfo) bool {
			_, renamed := former.fileOf(d)
			return renamed
		})
		if err := im.takeOver(overlapIn(scope, others, own), byName, givenPrefix != ""); err != nil {
			return err
		}
	}

	im.noteUploads(files)
	return nil
}

// noteUploads mentions the documents that the files replace although no import has stored them.
func (im *documentImport) noteUploads(files []folder.File) {
	var names []string
	for _, f := range files {
		if d, exists := im.existing[f.Name]; exists && sourceIn(d.Metadata) == "" {
			names = append(names, f.Name)
		}
	}

	if len(names) > 0 {
		fmt.Fprintf(im.Stderr, "replacing %s that an upload or a program has stored, such as %s\n",
			terminal.Counted(len(names), "document"), terminal.Printable(names[0]))
	}
}

// overlap describes the documents that other sources have stored where the import will store its
// own.
type overlap struct {
	scope    string // the prefix of a folder, with a final slash, or the name of a single file
	isFolder bool
	foreign  []api.DocumentInfo
	// established says that the folder has documents of its own there. So an earlier import has
	// decided, and has perhaps left some foreign documents behind.
	established bool
}

// overlapIn examines the stored documents whose names begin with scope. own has the ids of the
// import's sources.
func overlapIn(scope string, stored []api.DocumentInfo, own map[string]bool) overlap {
	o := overlap{scope: scope, isFolder: strings.HasSuffix(scope, "/")}
	for _, d := range stored {
		id := sourceIn(d.Metadata)
		switch {
		case id == "": // a program has stored it
		case own[id]:
			o.established = o.isFolder
		case o.isFolder || d.Name == scope:
			o.foreign = append(o.foreign, d)
		}
	}
	return o
}

// takeOver returns an error unless the imported files may replace the documents of other sources.
//
// They may if the folder has only moved, or is a clone on another machine. Then at least half of
// the documents have an unchanged file in it, and their former files do not exist here.
func (im *documentImport) takeOver(o overlap, byName map[string]folder.File, prefixGiven bool) error {
	replaced := 0   // foreign documents with the name of an imported file
	unchanged := 0  // those of them that have the content of this file
	otherFile := "" // the file of a foreign document, if one still exists
	for _, d := range o.foreign {
		f, imported := byName[d.Name]
		if imported {
			replaced++
			im.owned[sourceIn(d.Metadata)] = true
			if isUnchanged(d, f) {
				unchanged++
			}
		}

		if otherFile == "" {
			// The former path may lead to the imported file through a link.
			if file := LocalFile(d.Name, d.Metadata); file != "" && !SameFile(file, f.Path) {
				otherFile = file
			}
		}
	}

	conflict := otherFile != "" || 2*unchanged < len(o.foreign)
	if o.established {
		conflict = otherFile != "" && replaced > 0
	}
	if conflict && !prefixGiven {
		return o.refusal(im.collection, otherFile)
	}

	if replaced > 0 {
		fmt.Fprintf(im.Stderr, "replacing %s of a %q from another place\n", terminal.Counted(replaced, "document"), o.name())
	}
	return nil
}

// name returns the name of the folder or file, for messages.
func (o *overlap) name() string { return terminal.Printable(strings.TrimSuffix(o.scope, "/")) }

// refusal returns the error that lets the user choose between keeping and replacing the foreign
// documents. otherFile is the file of one of them, or "".
func (o *overlap) refusal(collection, otherFile string) error {
	example := ""
	if otherFile != "" {
		example = ", such as " + terminal.Printable(otherFile)
	}
	samePrefix := "."
	if o.isFolder {
		samePrefix = o.name()
	}

	return fmt.Errorf(`collection %q has the documents of a %q from another place%s: --prefix NAME keeps both, `+
		`and "--prefix %s" replaces them`, collection, o.name(), example, samePrefix)
}

// isUnchanged reports whether a file probably has the content of a document. A move keeps the time
// of a file, and a clone its size. The text of a PDF or an office file has another size.
func isUnchanged(d api.DocumentInfo, f folder.File) bool {
	return int64(d.Bytes) == f.Bytes || stampIn(d) == stampOf(f)
}

// mayPrune reports whether a document may have come from the imported folders.
func (im *documentImport) mayPrune(d api.DocumentInfo) bool {
	id := sourceIn(d.Metadata)
	if im.owned[id] {
		return true
	}
	if id == "" { // a program has stored it
		return false
	}

	hasFileElsewhere := LocalFile(d.Name, d.Metadata) != ""
	return !hasFileElsewhere
}

// noteRenamed mentions the documents of a folder that has probably become one of the imported ones.
func (im *documentImport) noteRenamed(prefixes []string) {
	// After a folder was renamed, all its documents are new, but the server has vectors for them.
	created := im.stored[api.DocumentCreated]
	allNew := created > 0 && created == im.total()
	reusedVectors := im.embedded != im.passages
	if !allNew || !reusedVectors {
		return
	}

	stored, _ := im.list("") // this is only advice
	for _, d := range stored {
		top, _, inFolder := strings.Cut(d.Name, "/")
		if !inFolder || slices.Contains(prefixes, top+"/") {
			continue
		}
		s, known := sourceNamed(sourceIn(d.Metadata))
		if !known || s.Prefix != "" {
			continue
		}
		if _, err := os.Stat(filepath.Join(s.Dir, top)); !errors.Is(err, fs.ErrNotExist) {
			continue
		}

		prefix := terminal.ShellWord(terminal.Printable(top + "/"))
		command := "documents delete --prefix=" + prefix + " --collection=" + terminal.ShellWord(terminal.Printable(im.collection))
		fmt.Fprintf(im.Stdout, "the collection still has the documents of %s, a folder that is gone; if you have renamed it, run: %s\n",
			prefix, commandLine(im.url, command))
		return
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
	s.modified = string(fields[api.FileModifiedKey])
	return s
}

// movesFirst orders files so that a renamed one comes before the file that has taken its former
// name. Otherwise its vectors would be gone, for example when chapters get new numbers.
func movesFirst(files []folder.File, before map[string]stamp) (ordered []folder.File) {
	changed := map[stamp][]folder.File{} // the files that had another stamp, or no document
	for _, f := range files {
		if s := stampOf(f); s != before[f.Name] {
			changed[s] = append(changed[s], f)
		}
	}

	added := map[string]bool{}
	var add func(folder.File)
	add = func(f folder.File) {
		if added[f.Name] {
			return
		}
		added[f.Name] = true

		// The files that have the former content of this name go first.
		former := before[f.Name]
		moved := changed[former]
		delete(changed, former)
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
