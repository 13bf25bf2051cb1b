package importer

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/importer/folder"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

func TestWorkLeft(t *testing.T) {
	files := []folder.File{{Bytes: 100}, {Bytes: 300}}
	w := newWorkLeft(files)
	if got := w.String(); !strings.HasSuffix(got, " 0% 0 of 2 files") {
		t.Errorf("at the start: %s", got)
	}
	w.begin = w.begin.Add(-time.Hour)
	w.finish(files[:1])
	if got := w.String(); !strings.HasSuffix(got, " 25% 1 of 2 files, about 3h left") {
		t.Errorf("after a quarter: %s", got)
	}
}

// TestUnreadableFolderIsNotGone prunes while a folder cannot be read. Its documents must stay.
func TestUnreadableFolderIsNotGone(t *testing.T) {
	ctx, server := t.Context(), testserver.Client(t, testserver.Start(t, daemon.Config{}).URL())
	testutil.Must(t, server.Collections().Create(ctx, "c", api.DefaultCollectionConfig(256, api.Cosine)))
	for _, name := range []string{"book/bikes.txt", "book/lunch.html", "book/shop/rules.md", "book2/bikes.txt"} {
		_, err := server.Documents().Store(ctx, "c", []api.NewDocument{{Name: name, Text: "Bikes stand in the yard.",
			Metadata: []byte(`{"vectord_source":"00"}`)}}, api.DocumentOptions{})
		testutil.Must(t, err)
	}
	im := documentImport{session: &session{Ctx: ctx, Stdout: io.Discard}, server: server, collection: "c",
		listed: map[string][]api.DocumentInfo{}}
	files := []folder.File{{Name: "book/bikes.txt"}, {Name: "book/shop", Err: errors.New("denied")}}
	testutil.Must(t, im.pruneFiles(&namer{Options: &Options{Prune: true}}, files, []string{"book/"}, true))
	stored, err := ListDocuments(ctx, server, "c", "")
	var names []string
	for _, d := range stored {
		names = append(names, d.Name)
	}
	if got, want := strings.Join(names, " "), "book/bikes.txt book/shop/rules.md book2/bikes.txt"; got != want {
		t.Errorf("documents: %s (%v), want %s", got, err, want)
	}
}

func TestMovesFirst(t *testing.T) {
	f := func(before, now, want string) { // each letter is a file, and its position the file's name
		t.Helper()
		stamps, got := map[string]stamp{}, ""
		for i, size := range before {
			stamps[fmt.Sprint(i)] = stampOf(folder.File{Bytes: int64(size)})
		}
		var files []folder.File
		for i, size := range now {
			files = append(files, folder.File{Name: fmt.Sprint(i), Bytes: int64(size)})
		}
		for _, f := range movesFirst(files, stamps) {
			got += f.Name
		}
		if got != want {
			t.Errorf("from %s to %s: got %s, want %s", before, now, got, want)
		}
	}
	f("abc", "abc", "012")
	f("abc", "xabc", "3210")
	f("abc", "bc", "01")
	f("abc", "cba", "201")
}

func TestCommandLine(t *testing.T) {
	f := func(server, name, want string) {
		t.Helper()
		if got := commandLine(server, "read", "c", name); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	f("local:my data", "a b", "vectord read --url 'local:my data' c 'a b'")
	f("local", "-a", "vectord read --url local -- c -a")
	f("http://ada:secret@db", "a", "vectord read --url http://ada:xxxxx@db c a")
}
