package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/test/testserver"
)

// folderUser has a server, and stands in an empty folder.
type folderUser struct {
	t         *testing.T
	url, root string
}

func newFolderUser(t *testing.T) folderUser {
	minilmtest.Need(t)
	u := folderUser{t, start(t, "serve", "--data-dir", t.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "").url(), t.TempDir()}
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	t.Chdir(u.root)
	return u
}

// run checks the exit code of a command, and that a pattern matches its notes and its output.
func (u folderUser) run(wantCode int, want string, args ...string) {
	u.t.Helper()
	code, stdout, stderr := invoke(u.t, []string{"VECTORD_URL=" + u.url}, args...)
	if code != wantCode || !regexp.MustCompile("(?s)"+want).MatchString(stderr+stdout) {
		u.t.Errorf("vectord %q: exit code %d, want %d; output does not match %q:\n%s%s", args, code, wantCode, want, stderr, stdout)
	}
}

func (u folderUser) load(wantCode int, want string, args ...string) {
	u.t.Helper()
	u.run(wantCode, want, append([]string{"import", "--collection", "c"}, args...)...)
}

func (u folderUser) at(name string) string { return filepath.Join(u.root, name) }

func (u folderUser) write(name, text string) {
	u.t.Helper()
	testutil.Must(u.t, os.MkdirAll(filepath.Dir(u.at(name)), 0o700))
	testutil.Must(u.t, os.WriteFile(u.at(name), []byte(text), 0o600))
}

// TestImportDocuments imports a folder, searches it, and follows its changes.
func TestImportDocuments(t *testing.T) {
	u := newFolderUser(t)
	url, f, load, at, write := u.url, u.run, u.load, u.at, u.write
	const refunds = "# Refunds\n\nReturn the parcel, and we pay you back.\n\n# Shipping\n\nParcels leave on "
	write("book/shop/rules.md", refunds+"Mondays.\n")
	write("book/lunch.html", "<h1>Canteen</h1><p>We serve soup at noon.</p>")
	write("book/bikes.txt", "Bicycles stand in the yard.\x1b[2J")
	write("book/logo.png", "\x89PNG\x00")
	write("book/.env", "KEY=secret")
	write("book2/bikes.txt", "Helmets hang by the door.")
	write("other/book/bikes.txt", "Locks are free.")
	write("tables/a.csv", "a,b")

	f(exitOK, "^no collections\n$", "collections", "list")
	load(exitError, "found no documents", at("tables"))
	load(exitError, "has a table or vectors", at("book"), at("tables/a.csv"))
	load(exitError, "no such file", at("book"), at("absent.md"))
	load(exitError, `would both be named "book/bikes.txt"`, at("book"), at("other/book"))
	load(exitUsage, "--batch does not fit", at("book"), "--batch", "1")
	load(exitError, "--prune needs a folder", at("book/bikes.txt"), "--prune")
	load(exitOK, "env\nbook/bikes.txt\nbook/lunch.html\nbook/shop/rules.md\n$", at("book"), "--dry-run")
	load(exitOK, `skipped 1 binary: \S+logo.png\nskipped 1 hidden: \S+\.env\ncreated collection "c" for the model \S+MiniLM.*`+
		"3 new, 0 changed, 0 unchanged; embedded 4 of 4", at("book"))
	load(exitOK, "1 new", at("book2"))
	f(exitOK, `^0\.\d\d  book/shop/rules.md:1  Refunds\n      # Refunds\n      Return the parcel, and we pay you back.\n$`,
		"search", "-c", "c", "how do I get my money?", "--limit", "1")
	f(exitOK, "yard.\ufffd", "search", "-c", "c", "where", "to", "park")
	f(exitOK, `^{"document":"book/lunch.html",[^\n]*"heading":"Canteen"[^\n]*\n$`, "search", "-c", "c", "money", "--prefix", "book/l", "--json")
	f(exitOK, "^no passages\n$", "search", "-c", "c", "money", "--min-score", "9")
	f(exitOK, `begins with "shop/"; the first one is "book`, "search", "-c", "c", "money", "--prefix", "shop/")

	// A file that fails neither stops the import nor loses its document.
	write("book/shop/rules.md", refunds+"Fridays.\n")
	write("book/bikes.txt", "v\xe9lo")
	write("book/long.md", strings.Repeat("\n", 500_000)+"The server refuses so many lines.")
	testutil.Must(t, os.Remove(at("book/lunch.html")))
	load(exitError, "bikes.txt: is not in UTF-8.*long.md: .*2 files could not be imported.*"+
		"kept 1 document of deleted or skipped files, such as book/lunch.html.*1 changed, 0 unchanged; embedded 1 of 2", at("book"))
	load(exitOK, "rules.md\nwould delete book/lunch.html\n$", at("book"), "--prune", "--dry-run")
	load(exitOK, "rules.md\n$", at("book"), "--prune", "--dry-run", "--collection", "absent")
	load(exitError, "deleted book/lunch.html\n.* 1 unchanged; embedded 0 ", at("book"), "--prune")
	load(exitOK, "1 new", at("other/book/bikes.txt"), "--prefix", "more")

	// Git's rules also hold for named files and folders, and for documents of an earlier import.
	write("repo/app/main.txt", "Hello.")
	write("repo/app/secret.txt", "The password is swordfish.")
	load(exitOK, "2 new", at("repo/app"))
	write("repo/.git/HEAD", "ref: refs/heads/main\n")
	write("repo/.gitignore", "secret.txt")
	load(exitOK, `^skipped 1 ignored: \S+secret.txt\napp/main.txt\n$`, at("repo/app/main.txt"), at("repo/app/secret.txt"), "--dry-run")
	load(exitOK, "kept 1 document of deleted or skipped files, such as app/secret.txt; --prune", at("repo/app"))
	load(exitOK, "deleted app/secret.txt", at("repo/app"), "--prune")
	write("repo/.gitignore", "app/")
	load(exitError, "skipped 1 ignored: .*--all also reads", at("repo/app"))
	load(exitOK, "^app/secret.txt\n$", at("repo/app/secret.txt"), "--all", "--dry-run")
	_, err := testserver.Client(t, url).Documents().Delete(t.Context(), "c", []string{"app/main.txt"})
	testutil.Must(t, err)

	f(exitOK, "\n[0-9a-f-]+\n$", "memories", "add", "-c", "notes", "likes trains", "--user", "ada", "--pinned")
	f(exitOK, "has 1 point but no documents.*memories search", "search", "-c", "notes", "trains")
	f(exitOK, "likes trains.*ada +pinned", "memories", "list", "-c", "notes", "--user", "ada")
	f(exitOK, "\nc +[a-z]+ +9 +384 Cosine .*\nnotes +[a-z]+ +1 ", "collections", "list")
	f(exitOK, "points +9\n.*indexes +document", "collections", "show", "c")
	f(exitOK, `"hnsw_config"`, "collections", "show", "c", "--json")
	f(exitError, "has 9 points; add --yes", "collections", "delete", "c")
	f(exitOK, "^deleted\n$", "collections", "delete", "c", "--yes")
	f(exitError, `no collection "c"`, "collections", "delete", "c", "--yes")
}

func TestFoldersWithOneName(t *testing.T) {
	u := newFolderUser(t)
	u.write("work/notes/todo.md", "Call the supplier.")
	u.write("home/notes/todo.md", "Buy milk.")
	u.write("club/todo.md", "Book the hall.")
	u.write("club/notes/dates.md", "We meet on Fridays.")
	u.load(exitOK, "1 new", "work/notes")
	u.load(exitError, `a "notes" from another place, such as \S+work/notes/todo.md`, "home/notes")
	u.load(exitOK, "1 new", "home/notes/todo.md")
	u.load(exitError, `a "todo.md" from another place`, "club/todo.md")
	u.load(exitOK, "1 unchanged", "work/notes/todo.md", "--prefix", "notes")
	testutil.Must(t, os.Rename("work", "job"))
	u.load(exitError, `a "notes" from another place: --prefix`, "club/notes", "--prune")
	u.load(exitError, `"--prefix notes" replaces them`, "home/notes", "--prune", "--dry-run")
	u.load(exitOK, "replacing 1 document.*embedded 0 of 1", "job/notes")
	u.load(exitOK, "replacing 1 document", "home/notes", "--prefix", "notes")

	// Pruning spares a folder below the prefix, and a renamed folder is pointed out.
	u.load(exitOK, "1 new", "club/notes", "--prefix", "notes/club")
	u.load(exitOK, "^1 document in", "home/notes", "--prune")
	testutil.Must(t, os.Rename("home/notes", "home/lists"))
	u.load(exitOK, "run: vectord documents delete --prefix=notes/ --collection=c --url "+u.url+"\n", "home/lists")
	u.run(exitOK, "^deleted 2 documents\n$", "documents", "delete", "-c", "c", "--prefix", "notes")
	u.run(exitError, "no such documents", "documents", "delete", "-c", "c", "--prefix", "list")
	u.run(exitOK, "^DOCUMENT[^\n]*\nlists/todo.md +1 +9\n$", "documents", "list", "-c", "c")
}

func TestHitsOpenAndAreRead(t *testing.T) {
	u := newFolderUser(t)
	const text = "# One\n\tfirst\n\n# Two\nA kettle.\n\n# Three\nthird\n\n# Four\nfourth\n"
	u.write("deep/notes/a.md", text)
	u.write("deep/notes/b.md", "# Two\nA kettle.")
	u.load(exitOK, "2 new", "deep/notes", "--prefix", "mine")
	u.run(exitOK, `  mine/[ab].md:\d .*\(also in mine/[ab].md:\d\)\n +\(opens as deep/notes/[ab].md:\d\)\n$`, "search", "-c", "c", "kettle", "--limit", "1")
	t.Chdir("deep/notes")
	u.run(exitOK, `^\S+  mine/a.md:4  Two\n +# One.*first\n +> # Two\n +> A kettle.\n +# Three\n +third\n +\(opens as a.md:4\)\n$`,
		"search", "-c", "c", "kettle", "--limit", "1", "--prefix", "a.md", "--around", "1")
	u.run(exitOK, "kettle", "search", "-c", "c", "kettle", "--prefix", ".")
	u.run(exitOK, "^# Three.*fourth\n$", "read", "-c", "c", "a.md:11")
	_, err := testserver.Client(t, u.url).Documents().Store(t.Context(), "c",
		[]api.NewDocument{{Name: "a.md", Text: "another"}, {Name: "book", Pages: []string{"one", "", "three"}}}, api.DocumentOptions{})
	testutil.Must(t, err)
	u.run(exitOK, "^three\n+$", "read", "-c", "c", "book", "--page", "3")
	u.run(exitError, "no text on page 2", "read", "-c", "c", "book", "--page", "2")
	u.run(exitOK, "^"+text+"$", "read", "-c", "c", "a.md")
	u.run(exitOK, "^# Four\nfourth\n$", "read", "-c", "c", "mine/a.md", "--from", "4")
	u.run(exitError, `no document "c.md"`, "read", "-c", "c", "c.md")
	testutil.Must(t, os.Remove("a.md"))
	u.run(exitOK, "  mine/a.md:", "search", "-c", "c", "fourth")
}

func TestSearchFilters(t *testing.T) {
	u := newFolderUser(t)
	u.write("n/a.md", "---\ntags: [work, urgent]\nyear: 2020\ndue date: 2024-05-01\ndraft: true\n---\nBudget A")
	u.write("n/b.md", "---\ntags:\n  - home\nyear: '2021'\nzip: '0123'\nat: 2025-03-01T23:30\n---\nBudget B")
	u.write("n/c.md", "---\ntags: [open\n---\nBudget C")
	u.write("n/old/d.md", "Budget D")
	testutil.Must(t, os.Chtimes("n/b.md", time.Time{}, time.Date(2001, 2, 3, 23, 0, 0, 0, time.Local)))
	u.load(exitOK, "skipped 1 excluded.*c.md: filters do not see its front matter.*3 new", "n", "--exclude", "old")
	f := func(want string, flags ...string) {
		t.Helper()
		_, stdout, stderr := invoke(t, []string{"VECTORD_URL=" + u.url}, append([]string{"search", "-c", "c", "budget"}, flags...)...)
		got := regexp.MustCompile(`Budget \w`).FindAllString(stdout, -1)
		slices.Sort(got)
		if strings.ReplaceAll(strings.Join(got, ""), "Budget ", "") != want {
			t.Errorf("%q: got %s %s, want %s", flags, got, stderr, want)
		}
	}
	f("A", "--where", "tags=urgent")
	f("BC", "--where", "tags!=work")
	f("A", "--where", "year=2020", "--where", "draft=true")
	f("B", "--where", "year==2021", "--where", "zip=0123", "--where", `zip="0123"`, "--where", "at=2025-03-01")
	u.run(exitOK, "the keys at, draft, ", "search", "-c", "c", "budget", "--where", "tag=work")
	f("A", "--where", "year<2020.5")
	f("A", "--where", "due date <= 2024-05-01")
	f("", "--where", "due date>2024-05-01")
	f("B", "--until", "2001-02-03")
	f("AC", "--since", "2001-02-04")
	u.run(exitUsage, "needs a number or a date", "search", "-c", "c", "x", "--where", "year<soon")
	u.run(exitUsage, "is no date", "search", "-c", "c", "x", "--since", "today")
}

func TestWatch(t *testing.T) {
	u := newFolderUser(t)
	u.write("n/a.md", "Apples.")
	u.write("n/b.md", "Pears.")
	watcher := start(t, "import", u.at("n"), "--collection", "c", "--watch", "--url", u.url)
	says := func(want string) {
		t.Helper()
		testutil.Eventually(t, want, func() bool { return strings.Contains(watcher.output(), want) })
	}
	says("watching")
	u.write("n/a.md", "Apples and plums.")
	says("stored n/a.md")
	u.run(exitOK, "^Apples and plums.\n$", "read", "-c", "c", "n/a.md")
	testutil.Must(t, os.Rename("n", "away"))
	says("trying again")
	testutil.Must(t, os.Rename("away/b.md", "away/c.md"))
	testutil.Must(t, os.Rename("away", "n"))
	says("stored n/c.md\ndeleted n/b.md\n")
	u.run(exitOK, "deleted", "collections", "delete", "c", "--yes")
	u.write("n/d.md", "Figs.")
	if code := watcher.wait(); code != exitError {
		t.Errorf("exit code %d", code)
	}
}

func TestImportAdvises(t *testing.T) {
	u := newFolderUser(t)
	u.write("shop/a.txt", "ลูกค้าขอคืนเงินได้ภายใน 30 วัน")
	u.write("shop/b.txt", "ห้ามสูบบุหรี่")
	u.write("shop/c.txt", "No smoking.")
	u.load(exitOK, "cannot read the Thai script of 2 documents", "shop", "--wait")
	u.run(exitOK, `^\S+  shop/a.txt`, "search", "-c", "c", "ขอคืนเงินได้ภายในกี่วัน")
}
