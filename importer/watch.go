package importer

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/folder"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/terminal"
)

// A watcher lists the folders again and again. Notifications of the operating system would miss
// changes on network drives and in containers, and their number is limited.
const (
	watchInterval = time.Second
	// In a large folder, it pauses watchPauseFactor times as long as a listing takes.
	watchPauseFactor = 10
)

// watcher keeps the documents of folders up to date.
type watcher struct {
	*namer
	*session
	server *client.Client
	known  map[string]folder.File // by name: the files as they were when they were last read
}

// watch follows the folders until the session ends. It gets the files that were just imported.
func (n *namer) watch(s *session, server *client.Client, imported []folder.File) error {
	w := &watcher{namer: n, session: s, server: server, known: documentsByName(imported)}
	fmt.Fprintln(s.Stderr, "watching for changes; Ctrl-C ends that")
	for pause, said := watchInterval, ""; service.Sleep(s.Ctx, pause) == nil; {
		begin := time.Now()
		files, prefixes, err := n.listFiles(s.Ctx, w.isStored)
		pause = max(watchInterval, watchPauseFactor*time.Since(begin))
		if err == nil {
			err = w.update(files, prefixes)
		}
		switch status := client.StatusOf(err); {
		case err == nil || s.Ctx.Err() != nil:
			said = ""
		case status == http.StatusNotFound || status == http.StatusUnauthorized || status == http.StatusForbidden:
			return err
		case err.Error() != said: // the server or the drive may come back
			said = err.Error()
			fmt.Fprintf(s.Stderr, "%s; trying again\n", terminal.Printable(said))
		}
	}
	return nil
}

// isStored reports whether a file is as it was when it was last read.
func (w *watcher) isStored(_ string, f folder.File) bool {
	old, known := w.known[f.Name]
	return known && old.Version() == f.Version()
}

func documentsByName(files []folder.File) map[string]folder.File {
	named := map[string]folder.File{}
	for _, f := range files {
		if f.Skip == "" && f.Err == nil {
			named[f.Name] = f
		}
	}
	return named
}

// update stores the files that have changed, and deletes the documents of missing files.
// After an error, the next call does the same work again.
func (w *watcher) update(files []folder.File, prefixes []string) error {
	now := documentsByName(files)
	var changed []folder.File
	for _, name := range slices.Sorted(maps.Keys(now)) {
		if f := now[name]; !w.isStored("", f) {
			changed = append(changed, f)
		}
	}
	im := w.newDocumentImport(w.session, w.server)
	if len(changed) > 0 {
		im.before = make(map[string]stamp, len(changed))
		for _, f := range changed {
			im.before[f.Name] = stampOf(w.known[f.Name])
		}
		if err := im.storeAll(changed); err != nil {
			return err
		}
		if err := im.finishRenames(changed, now, w.Prefix); err != nil {
			return err
		}
		maps.Copy(w.known, now)
		for _, f := range changed {
			if !slices.Contains(im.failed, f.Path) {
				fmt.Fprintln(w.Stdout, "stored", terminal.Printable(f.Name))
			}
		}
	}
	// A folder without any document may be a drive that is not mounted.
	mounted := slices.DeleteFunc(slices.Clone(prefixes), func(prefix string) bool {
		return !slices.ContainsFunc(files, func(f folder.File) bool { return f.Skip == "" && strings.HasPrefix(f.Name, prefix) })
	})
	present := presentAmong(files)
	gone := slices.DeleteFunc(slices.Sorted(maps.Keys(w.known)), func(name string) bool {
		return present(name) || !slices.ContainsFunc(mounted, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	})
	return w.delete(im, gone, now)
}

// delete deletes the documents of some known files. A file that could never be stored may still
// have its former name. current has the remaining files.
func (w *watcher) delete(im *documentImport, gone []string, current map[string]folder.File) error {
	var files []folder.File
	for _, name := range gone {
		files = append(files, w.known[name])
	}
	former, err := im.formerDocuments(files, current, w.Prefix)
	if err != nil {
		return err
	}

	if err := im.delete(slices.Concat(gone, slices.Sorted(maps.Keys(former)))); err != nil {
		return err
	}
	for _, name := range gone {
		delete(w.known, name)
	}
	return nil
}
