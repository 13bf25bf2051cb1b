package main

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

func TestFileOfImportedFolder(t *testing.T) {
	u := newFolderUser(t)
	named := func(file, want string, args ...string) {
		t.Helper()
		u.write(file, "Text.")
		u.load(exitOK, "^"+want+"\n$", append(args, file, "--dry-run")...)
	}
	named("h/a.md", "a.md")
	u.load(exitOK, "1 document in .*1 new", "h/a.md", "h")
	u.load(exitOK, "1 unchanged", "h/a.md")
	named("h/new/b.md", "h/new/b.md")
	named("h/a.md", "p/a.md", "--prefix", "p")
	named("h/a.md", "a.md", "--collection", "other")
	named("beside.md", "beside.md")
	u.write("h/config.json", `{"port": 80}`)
	u.load(exitError, "--all reads", "h/config.json")
	u.load(exitOK, "1 new", "h/config.json", "--all")
	u.write("h/package-lock.json", `{"version": 3}`)
	u.load(exitError, "--text COLUMN\n$", "h/package-lock.json") // --all would not help
	for file, rows := range map[string]string{"ports.csv": "port,tries\n80,3", "ports.jsonl": `{"port": 80}`} {
		u.write(file, rows)
		u.load(exitError, "--text COLUMN\n$", file)
	}
	u.load(exitOK, "h/config.json\nh/new/b.md\n$", "h", "--all", "--prune", "--dry-run")

	u.load(exitOK, "1 new", "h/new", "--prefix", "mine")
	named("h/new/c.md", "mine/c.md")

	u.load(exitOK, "1 new", "beside.md", "--prefix", "single") // this does not import its folder
	named("next.md", "next.md")

	u.run(exitOK, "deleted", "documents", "delete", "-c", "c", "--prefix", "h")
	named("h/a.md", "a.md")
	u.run(exitOK, "deleted", "collections", "delete", "c", "--yes")
	named("h/new/c.md", "c.md")
}

func TestFileHasOneDocument(t *testing.T) {
	u := newFolderUser(t)
	u.write("h/sub/my notes.md", "Text.")
	u.load(exitOK, "1 new", "h/sub/my notes.md")
	u.load(exitOK, "renamed 1 document .* my notes.md to h/sub/my notes.md\n.*0 new.*1 renamed;.*because 1 had a vector already", "h")

	u.load(exitOK, "1 new", "h", "--collection", "other", "--prefix", "elsewhere")
	ask(t, "POST", u.url+"/collections/aliases", `{"actions":[{"create_alias":{"collection_name":"c","alias_name":"alias"}}]}`)
	for link, target := range map[string]string{"top": "h", "inner": "h/sub", "page.html": "h/sub/my notes.md"} {
		testutil.Must(t, os.Symlink(target, link))
	}
	for _, path := range []string{"h/sub/my notes.md", "top/sub/my notes.md", "inner/my notes.md"} {
		u.write("h/sub/my notes.md", "Read at "+path)
		u.load(exitOK, "^1 document in .*1 changed", path, "--collection", "alias")
		u.load(exitOK, "^1 document in .*1 changed", path, "--collection", "other")
	}
	u.load(exitOK, "^page.html\n$", "page.html", "--dry-run")

	u.load(exitOK, "1 new", "top")
	u.load(exitOK, "^top/sub/my notes.md\n$", "top/sub/my notes.md", "--dry-run")
	u.load(exitOK, "1 new", "h", "--prefix", "v2")
	u.load(exitError, `twice: .*--prefix "v2/sub"`, "h/sub/my notes.md")
	u.load(exitOK, "^1 document .*1 unchanged", "h/sub/my notes.md", "--prefix", "v2/sub")
}

// holds checks the names of all documents of the collection c.
func (u folderUser) holds(want ...string) {
	u.t.Helper()
	stored, err := importer.ListDocuments(u.t.Context(), testserver.Client(u.t, u.url), "c", "")
	var names []string
	for _, d := range stored {
		names = append(names, d.Name)
	}
	if err != nil || !slices.Equal(names, want) {
		u.t.Errorf("got the documents %q (%v), want %q", names, err, want)
	}
}

func TestNamesDoNotDependOnTheOrderOfImports(t *testing.T) {
	u := newFolderUser(t)
	u.write("shop/a.md", "The outer file.")
	u.write("shop/shop/a.md", "The inner file has the same name.")
	u.write("shop/shop/deep/b.md", "A deep file.")
	f := func(imports ...string) {
		t.Helper()
		u.run(exitOK, "", "collections", "create", "c", "--dim=256")
		for _, args := range imports {
			t.Setenv("XDG_CACHE_HOME", t.TempDir()) // the collection alone must tell
			u.load(exitOK, "", strings.Fields(args)...)
		}
		u.holds("shop/a.md", "shop/shop/a.md", "shop/shop/deep/b.md")
		u.run(exitOK, "^The outer file", "read", "-c", "c", "shop/a.md")
		u.run(exitOK, "deleted", "collections", "delete", "c", "--yes")
	}
	f("shop/shop/deep/b.md", "shop/a.md", "shop")
	f("shop/shop/deep/b.md", "shop/shop/deep", "shop/shop", "shop")
	f("shop", "shop/shop --prune", "shop/shop/deep", "shop/shop/deep/b.md", "shop/a.md")
	f("shop/shop/deep shop/shop shop")
}

func TestRenamingLosesNoDocument(t *testing.T) {
	u := newFolderUser(t)
	u.run(exitOK, "", "collections", "create", "c", "--dim=256")
	u.write("other/a.md", "Equal.")
	for _, name := range []string{"a.md", "b.md", "c.md", ".private/d.md", "sub/e.md", "sub/gone.md"} {
		u.write("h/"+name, "Equal.")
	}
	u.load(exitOK, "", "other/a.md", "h/b.md", "h/sub", "--wait")
	_, err := testserver.Client(t, u.url).Documents().Store(t.Context(), "c",
		[]api.NewDocument{{Name: "c.md", Text: "Equal."}, {Name: "h/c.md", Text: "Uploaded."}}, api.DocumentOptions{})
	testutil.Must(t, err)

	// Another file, a file that fails, a program's text and a deleted file keep their documents.
	u.write("h/b.md", "v\xe9lo")
	testutil.Must(t, os.Remove("h/sub/gone.md"))
	u.load(exitError, "replacing 1 document that an upload .*h/c.md", "h")
	u.holds("a.md", "b.md", "c.md", "h/a.md", "h/c.md", "h/sub/e.md", "sub/gone.md")

	// A folder that the outer import skips keeps its own name, so that --prune spares it.
	u.write("h/b.md", "Mended.")
	u.load(exitOK, "1 unchanged", "h/sub/e.md")
	u.load(exitOK, "1 new", "h/.private")
	u.load(exitOK, "", "h", "--prune")
	u.holds(".private/d.md", "a.md", "c.md", "h/a.md", "h/b.md", "h/c.md", "h/sub/e.md")

	// An earlier version, or an interrupted import, has left both names of an unchanged file.
	u.load(exitOK, "1 new", "h/sub/e.md", "--prefix", ".")
	u.load(exitOK, "renamed 1 document .*4 unchanged", "h")
}

func TestPruneReachesFormerNames(t *testing.T) {
	u := newFolderUser(t)
	f := func(first, removed, second string, want ...string) {
		t.Helper()
		u.run(exitOK, "", "collections", "create", "c", "--dim=256")
		for _, name := range []string{"q/a.md", "q/docs/b.md", "q/docs/secret.md", "other/docs/c.md"} {
			u.write(name, "Text.")
		}
		u.load(exitOK, "", strings.Fields(first)...)
		testutil.Must(t, os.RemoveAll(removed))
		for args := range strings.SplitSeq(second, ";") {
			u.load(exitOK, "", strings.Fields(args)...)
		}
		u.holds(want...)
		u.run(exitOK, "deleted", "collections", "delete", "c", "--yes")
	}
	f("q/docs", "q/docs/secret.md", "q --prune", "q/a.md", "q/docs/b.md")
	f("q/docs", "q/docs/secret.md", "q; q/docs --prune", "q/a.md", "q/docs/b.md")
	f("q/docs", "q/docs/secret.md", "q --prune --prefix p", "p/a.md", "p/docs/b.md")
	f("q/docs", "q/docs", "q --prune", "q/a.md")
	f("q/docs", "", "q --prune --exclude secret.md", "q/a.md", "q/docs/b.md")
	f("q/docs/secret.md", "q/docs/secret.md", "q --prune", "q/a.md", "q/docs/b.md")

	// The documents of other sources stay, even without their files.
	f("other/docs", "other", "q --prune --exclude secret.md", "docs/c.md", "q/a.md", "q/docs/b.md")
	f("q/docs --prefix mine", "q/docs", "q --prune", "mine/b.md", "mine/secret.md", "q/a.md")
	f("q/docs", "q/docs/secret.md", "q --prune --exclude docs/", "docs/b.md", "docs/secret.md", "q/a.md")
	f("q/docs", "", "q --prune --exclude docs/*", "docs/b.md", "docs/secret.md", "q/a.md")
	f("q/a.md q/docs", "q/a.md", "q; q/docs --prune", "a.md", "q/docs/b.md", "q/docs/secret.md")

	u.load(exitOK, "", "q/docs")
	testutil.Must(t, os.Remove("q/docs/secret.md"))
	u.load(exitOK, "kept 1 document .* docs/secret.md", "q")
	u.load(exitOK, "kept 1 document .* docs/secret.md", "q/docs")
	t.Setenv("XDG_CACHE_HOME", t.TempDir()) // the collection alone must tell
	u.load(exitOK, "would delete docs/secret.md", "q", "--prune", "--dry-run")
	u.holds("docs/secret.md", "q/docs/b.md")
}

func TestWatchReachesFormerNames(t *testing.T) {
	u := newFolderUser(t)
	for _, name := range []string{"gone.md", "mended.md", "removed.md", "stays.md"} {
		u.write("q/docs/"+name, "Text.")
	}
	u.load(exitOK, "4 new", "q/docs")
	testutil.Must(t, os.Remove("q/docs/gone.md"))
	u.write("q/docs/mended.md", "v\xe9lo")
	u.write("q/docs/removed.md", "v\xe9lo")

	watcher := start(t, "import", u.at("q"), "--collection", "c", "--watch", "--prune", "--url", u.url)
	says := func(want string) {
		t.Helper()
		testutil.Eventually(t, want, func() bool { return strings.Contains(watcher.output(), want) })
	}
	says("watching")
	u.write("q/docs/mended.md", "Mended.")
	testutil.Must(t, os.Remove("q/docs/removed.md"))
	says("stored q/docs/mended.md")
	says("deleted docs/removed.md")
	u.holds("q/docs/mended.md", "q/docs/stays.md")
}

func TestImportMentionsUploadedCopies(t *testing.T) {
	u := newFolderUser(t)
	u.run(exitOK, "", "collections", "create", "c", "--dim=256")
	u.write("h/a.md", "Equal.")
	u.write("h/b.md", "Another text.")
	_, err := testserver.Client(t, u.url).Documents().Store(t.Context(), "c",
		[]api.NewDocument{{Name: "a.md", Text: "Equal."}, {Name: "b.md", Text: "Equal."}}, api.DocumentOptions{})
	testutil.Must(t, err)

	u.load(exitOK, "^1 imported file may also have been uploaded: a.md and h/a.md ", "h", "--prune")
	u.load(exitOK, "^2 documents [^\n]*\n$", "h")
	u.holds("a.md", "b.md", "h/a.md", "h/b.md")
}

func TestDefaultCollections(t *testing.T) {
	u := newFolderUser(t)
	u.write("README.md", "Refunds take a week.")
	u.run(exitOK, "^no documents\n$", "documents", "list")
	u.run(exitOK, "^no memories\n$", "memories", "list")
	u.run(exitError, "no collections yet", "search", "refunds")
	u.run(exitUsage, "no such file", "import", "READM.md")

	u.run(exitOK, `collection "documents": 1 new`, "import", "README.md")
	u.run(exitOK, `^\S+  README.md:1\n`, "search", "how long do refunds take?")
	u.run(exitOK, `"source":"README.md"`, "search", "refunds", "--json")
	u.run(exitOK, "^Refunds", "read", "README.md")
	u.run(exitOK, "", "memories", "add", "Ada is vegan", "--user", "ada")
	u.run(exitOK, "Ada is vegan", "memories", "search", "what does she eat?")

	chat := api.Conversation{Scope: api.MemoryScope{UserID: "ada"}, Messages: []api.Message{{Role: api.RoleUser, Content: "I love Thai food."}}}
	_, err := testserver.Client(t, u.url).Memories().Remember(t.Context(), api.DefaultMemoryCollection, chat)
	testutil.Must(t, err)
	u.run(exitOK, "user: I love Thai food.*Ada is vegan", "memories", "list")
	u.run(exitOK, "^MEMORY[^\n]*\n[^\n]*Ada is vegan[^\n]*\n$", "memories", "list", "--no-messages")
	u.run(exitOK, "^forgotten 2", "memories", "forget", "--user", "ada")
	u.run(exitOK, "^deleted 1", "documents", "delete", "README.md")
}

func TestMissingDocumentSuggestsAnother(t *testing.T) {
	u := newFolderUser(t)
	for _, name := range []string{"guides/a/schedules.md", "guides/schedules.md"} {
		u.write(name, "Text.")
	}
	u.run(exitOK, "", "collections", "create", "documents", "--dim=256")
	u.run(exitOK, "2 new", "import", "guides")

	for _, name := range []string{"schedules.md", "schedules.md:3", "guides/shedules.md"} {
		u.run(exitError, `did you mean guides/schedules.md\?\n--collection`, "read", name)
	}
	u.run(exitError, `"other.txt"\n--collection`, "read", "other.txt")
}

func TestMisspeltCollectionListsTheOthers(t *testing.T) {
	const key = "a key that is long enough to sign tokens"
	d := testserver.Start(t, daemon.Config{ServerOptions: daemon.ServerOptions{APIKey: key, JWTRBAC: true}})
	t.Chdir(t.TempDir())
	testutil.Must(t, os.WriteFile("points.jsonl", []byte(`{"id": 1, "vector": [1, 2]}`), 0o600))
	as := func(key, line string) string {
		_, stdout, stderr := invoke(t, []string{"VECTORD_URL=" + d.URL(), "VECTORD_API_KEY=" + key}, strings.Fields(line)...)
		return strings.TrimSpace(stdout + stderr)
	}
	as(key, "collections create archive --dim 256")
	as(key, "collections create notes --dim 256")

	for _, line := range []string{"search tea -c ntes", "search tea -c ntes:acme", "read a.md -c ntes", "documents list -c ntes",
		"documents delete a.md -c ntes", "memories list -c ntes", "memories search tea -c ntes", "memories show 1 -c ntes",
		"memories forget 1 -c ntes", "memories forget --user ada -c ntes", "collections show ntes", "collections delete ntes --yes",
		"export out.jsonl --collection ntes", "import points.jsonl -c ntes", "change-model ntes"} {
		if got := as(key, line); !strings.HasSuffix(got, "exist: notes, archive.") {
			t.Errorf("%s: got %q, want the list of collections", line, got)
		}
	}
	if got := as(key, "read a.md -c notes"); strings.Contains(got, "archive") {
		t.Errorf("a missing document: got %q, want no list", got)
	}

	_, token, _ := invoke(t, []string{"VECTORD_API_KEY=" + key}, "token", "--collection", "notes=r")
	if got := as(strings.TrimSpace(token), "search tea -c ntes"); !strings.HasSuffix(got, "may use the collections notes.") {
		t.Errorf("with a token: got %q, want only its collection", got)
	}
}
