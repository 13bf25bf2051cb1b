package main

import "testing"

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

	u.load(exitOK, "1 new", "h/new", "--prefix", "mine")
	named("h/new/c.md", "mine/c.md")

	u.load(exitOK, "1 new", "beside.md", "--prefix", "single") // this does not import its folder
	named("next.md", "next.md")

	u.run(exitOK, "deleted", "documents", "delete", "c", "--prefix", "h")
	named("h/a.md", "a.md")
	u.run(exitOK, "deleted", "collections", "delete", "c", "--yes")
	named("h/new/c.md", "c.md")
}
