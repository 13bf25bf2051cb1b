package main

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// TestReach asks which tests of this very module a change reaches. "+" marks one that must run, and
// "-" one that must not.
func TestReach(t *testing.T) {
	t.Chdir("../..")
	packages, err := listPackages(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	f := func(file, expectations string) {
		t.Helper()
		s := reachedBy([]string{file}, packages)
		for _, word := range strings.Fields(expectations) {
			name, want := word[1:], word[0] == '+'
			kind, isClient := strings.CutPrefix(name, "clients-")
			got := slices.Contains(s.packages, name)
			if isClient {
				got = slices.Contains(s.clients, kind)
			}
			if got != want {
				t.Errorf("after a change of %s, %s runs: %t, want %t", file, name, got, want)
			}
		}
	}

	f("scheduler/queue.go", "+scheduler +node +server +. +test/system +test/crash +test/lint -engine -storage -bench -clients-js")
	f("scheduler/queue_test.go", "+scheduler -node -test/crash")
	f("scheduler/testdata/basics.txt", "+scheduler -node")
	f("index/dot_amd64.s", "+index +index/hnsw +engine -scheduler/cron")
	f("storage/storagetest/crash.go", "+storage +scheduler -scheduler/cron")
	f("api/task.go", "+api +engine +clients-js +clients-python +clients-mcp +clients-web")
	f("server/tasks_test.go", "+server -clients-js")
	f("server/internal/apidoc/openapi.json", "+server +node +clients-python")
	f("clients/python/src/vectord/__init__.py", "+clients-python +clients-web +test/lint -clients-js -node")
	f("docs/guides/python.md", "+clients-python +clients-js +cmd/vectord -clients-mcp")
	f("bench/tasks.go", "+bench +cmd/vectord -bench/plot -engine")
	f("bench/plot/plot.go", "+bench/plot +bench -bench/zoo")
	f("go.mod", "+storage +clients-web")

	for _, path := range slices.Concat(protocolFiles, serverTests, slowest, []string{serverPackage, lintPackage}) {
		if _, err := os.Stat(path); err != nil {
			t.Error(err)
		}
	}
}

func TestLeftOut(t *testing.T) {
	all := selection{packages: []string{"a", "b", "c"}, clients: []string{"js", "web"}}
	some := selection{packages: []string{"b"}, clients: []string{"web"}}

	compare(t, strings.Join(some.leftOut(all), "\n"),
		"left out 2 of 3 Go packages, which do not depend on the change: a c",
		"left out clients-js, because neither its files nor the protocols have changed")
	compare(t, strings.Join(all.leftOut(all), "\n"))
}

func TestChangedFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	const script = `git init -q -b main . && git config user.name test && git config user.email test@example.com
		for name in same edited deleted moved; do echo $name >$name; done && echo ignored >.gitignore
		git add . && git commit -qm first
		git checkout -qb topic && git mv moved "moved here" && git commit -qm second
		git checkout -q main && touch later && git add . && git commit -qm third && git checkout -q topic
		echo more >>edited && rm deleted && touch new ignored`
	if _, err := output(t.Context(), "sh", "-ec", script); err != nil {
		t.Fatal(err)
	}

	files, err := changedFiles(t.Context(), "main")
	if err != nil {
		t.Fatal(err)
	}
	compare(t, strings.Join(files, "\n"), "deleted", "edited", "moved", "moved here", "new")

	if _, err := changedFiles(t.Context(), "absent"); err == nil {
		t.Error("an unknown revision is accepted")
	}
}
