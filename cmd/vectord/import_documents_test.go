package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/test/testserver"
)

// TestImportDocuments imports a folder, searches it, and follows its changes.
func TestImportDocuments(t *testing.T) {
	minilmtest.Need(t)
	url := start(t, "serve", "--data-dir", t.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "").url()
	f := func(wantCode int, want string, args ...string) {
		t.Helper()
		code, stdout, stderr := invoke(t, []string{"VECTORD_URL=" + url}, args...)
		if code != wantCode || !regexp.MustCompile("(?s)"+want).MatchString(stderr+stdout) {
			t.Errorf("vectord %q: exit code %d, want %d; output does not match %q:\n%s%s", args, code, wantCode, want, stderr, stdout)
		}
	}
	root := t.TempDir()
	at := func(name string) string { return filepath.Join(root, name) }
	write := func(name, text string) {
		t.Helper()
		testutil.Must(t, os.MkdirAll(filepath.Dir(at(name)), 0o700))
		testutil.Must(t, os.WriteFile(at(name), []byte(text), 0o600))
	}
	load := func(wantCode int, want string, args ...string) {
		t.Helper()
		f(wantCode, want, append([]string{"import", "--collection", "c"}, args...)...)
	}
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
		"search", "c", "how do I get my money?", "--limit", "1")
	f(exitOK, "yard.\ufffd", "search", "c", "where", "to", "park")
	f(exitOK, `^{"document":"book/lunch.html",[^\n]*"heading":"Canteen"[^\n]*\n$`, "search", "c", "money", "--prefix", "book/l", "--json")
	f(exitOK, "^no passages\n$", "search", "c", "money", "--min-score", "9")
	f(exitOK, `begins with "shop/"; the first one is "book`, "search", "c", "money", "--prefix", "shop/")

	// A file that fails neither stops the import nor loses its document.
	write("book/shop/rules.md", refunds+"Fridays.\n")
	write("book/bikes.txt", "v\xe9lo")
	write("book/long.md", strings.Repeat("\n", 500_000)+"The server refuses so many lines.")
	testutil.Must(t, os.Remove(at("book/lunch.html")))
	load(exitError, "bikes.txt: is not in UTF-8.*long.md: .*2 files could not be imported.*1 changed, 0 unchanged; embedded 1 of 2.*"+
		"kept 1 document of deleted or skipped files, such as book/lunch.html", at("book"))
	load(exitOK, "rules.md\nwould delete book/lunch.html\n$", at("book"), "--prune", "--dry-run")
	load(exitOK, "rules.md\n$", at("book"), "--prune", "--dry-run", "--collection", "absent")
	load(exitError, " 1 unchanged; embedded 0 [^\n]*\ndeleted book/lunch.html\n$", at("book"), "--prune")
	load(exitOK, "1 new", at("other/book/bikes.txt"), "--prefix", "more")

	// Git's rules also hold for named files and folders, and for documents of an earlier import.
	write("repo/app/main.txt", "Hello.")
	write("repo/app/secret.txt", "The password is swordfish.")
	load(exitOK, "2 new", at("repo/app"))
	write("repo/.git/HEAD", "ref: refs/heads/main\n")
	write("repo/.gitignore", "secret.txt")
	load(exitOK, `^skipped 1 ignored: \S+secret.txt\nmain.txt\n$`, at("repo/app/main.txt"), at("repo/app/secret.txt"), "--dry-run")
	load(exitOK, "kept 1 document of deleted or skipped files, such as app/secret.txt; --prune", at("repo/app"))
	load(exitOK, "deleted app/secret.txt", at("repo/app"), "--prune")
	write("repo/.gitignore", "app/")
	load(exitError, "skipped 1 ignored: .*--all also reads", at("repo/app"))
	load(exitOK, "^secret.txt\n$", at("repo/app/secret.txt"), "--all", "--dry-run")
	_, err := testserver.Client(t, url).Documents().Delete(t.Context(), "c", []string{"app/main.txt"})
	testutil.Must(t, err)

	f(exitOK, "\n[0-9a-f-]+\n$", "memories", "add", "notes", "likes trains", "--user", "ada", "--pinned")
	f(exitOK, "has no documents.*memories search", "search", "notes", "trains")
	f(exitOK, "likes trains.*ada +pinned", "memories", "list", "notes", "--user", "ada")
	f(exitOK, "\nc +[a-z]+ +9 +384 Cosine .*\nnotes +[a-z]+ +1 ", "collections", "list")
	f(exitOK, "points +9\n.*indexes +document", "collections", "show", "c")
	f(exitOK, `"hnsw_config"`, "collections", "show", "c", "--json")
	f(exitError, "has 9 points; add --yes", "collections", "delete", "c")
	f(exitOK, "^deleted\n$", "collections", "delete", "c", "--yes")
	f(exitError, `no collection "c"`, "collections", "delete", "c", "--yes")
}
