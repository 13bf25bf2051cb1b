package importer

import (
	"fmt"
	"net/http"
	"runtime/debug"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/folder"
)

// An import gives each document a source version, and does not read a file whose version the server
// lists. The server omits a version if the document needs a write for reasons of its own, such as
// another model.

// sourceVersionOf returns the source version for the document of a file.
func sourceVersionOf(f folder.File, from source) string {
	return hashOfPath(fmt.Sprintf("%s\x00%d\x00%s\x00%s", programVersion(), metadataVersion, from.id(), f.Version()))
}

// metadataVersion grows when setMetadata changes. Builds without a commit have one programVersion.
const metadataVersion = 2

// programVersion is in each source version, because another program may extract another text.
var programVersion = sync.OnceValue(func() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		return api.Version + " " + info.Main.Version
	}
	return api.Version
})

// hasVersion reports whether a file has a source version, which may be "".
func hasVersion(f folder.File, version string) bool {
	from, err := sourceOfFile(f)
	return err == nil && version == sourceVersionOf(f, from)
}

// storedFiles tells a listing which files are stored as they are, so that it need not open them.
// It asks the server at the first file of each folder.
type storedFiles struct {
	im       *documentImport
	connect  func() (*client.Client, error)
	versions map[string]map[string]string // by the prefix of a folder, and the name of a document
	err      error                        // the first one
}

// has reports whether a file is stored as it is. It gets the prefix of the file's folder.
func (s *storedFiles) has(prefix string, f folder.File) bool {
	if s.err != nil {
		return false
	}
	if s.versions[prefix] == nil {
		s.versions[prefix], s.err = s.versionsBelow(prefix)
	}
	return hasVersion(f, s.versions[prefix][f.Name])
}

func (s *storedFiles) versionsBelow(prefix string) (versions map[string]string, err error) {
	s.im.server, err = s.connect()
	if err != nil {
		return nil, err
	}
	stored, err := s.im.list(prefix)
	if err != nil && client.StatusOf(err) != http.StatusNotFound { // the import creates the collection
		return nil, err
	}

	versions = make(map[string]string, len(stored))
	for _, d := range stored {
		versions[d.Name] = d.SourceVersion
	}
	return versions, nil
}

// skipUnchanged counts the files that are stored as they are, and returns the others. It needs the
// results of checkSources.
func (im *documentImport) skipUnchanged(files []folder.File) (changed []folder.File) {
	for _, f := range files {
		d := im.existing[f.Name]
		from, err := sourceOfFile(f)
		if err != nil || d.SourceVersion != sourceVersionOf(f, from) {
			changed = append(changed, f)
			continue
		}

		im.remember(from)
		im.stored[api.DocumentUnchanged]++
		im.passages += d.Passages
	}
	return changed
}
