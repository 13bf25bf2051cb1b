package main

import (
	"os"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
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

	u.run(exitOK, "deleted", "documents", "delete", "c", "--prefix", "h")
	named("h/a.md", "a.md")
	u.run(exitOK, "deleted", "collections", "delete", "c", "--yes")
	named("h/new/c.md", "c.md")
}

func TestFileHasOneDocument(t *testing.T) {
	u := newFolderUser(t)
	u.write("h/sub/my notes.md", "Text.")
	u.load(exitOK, "1 new", "h/sub/my notes.md")
	u.load(exitOK, "because 1 had a vector already\n.*run: vectord documents delete --url "+u.url+" c 'my notes.md'\n", "h")
	u.run(exitOK, "deleted", "documents", "delete", "c", "my notes.md")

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
