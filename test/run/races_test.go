package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// TestChosenRacesExist fails if a test has lost the race detector by a new name or a move.
func TestChosenRacesExist(t *testing.T) {
	f := func(tests []string, packages ...string) {
		t.Helper()
		declared := regexp.MustCompile(`(?m)^func (Test\w+)\(`)
		var names strings.Builder
		for _, dir := range packages {
			files, err := filepath.Glob(filepath.Join("../..", dir, "*_test.go"))
			testutil.Must(t, err)
			for _, file := range files {
				source, err := os.ReadFile(file)
				testutil.Must(t, err)
				for _, match := range declared.FindAllSubmatch(source, -1) {
					names.WriteString(string(match[1]) + "\n")
				}
			}
		}

		for _, test := range tests {
			if !regexp.MustCompile("(?m)^" + test).MatchString(names.String()) {
				t.Errorf("races.go names %s, but there is no such test in %s", test, packages)
			}
		}
	}
	f(nodeRaces, nodePackage)
	f(slowRaces, corePackages...)
}

func TestOtherRacePackages(t *testing.T) {
	got := otherRacePackages([]goPackage{
		{dir: "client", hasTests: true, locks: true},
		{dir: "internal/rest", hasTests: true},
		{dir: "untested", locks: true},
		{dir: "engine", hasTests: true, locks: true},
		{dir: "node", hasTests: true, locks: true},
		{dir: "node/internal/replica", hasTests: true, locks: true},
		{dir: "bench/nodes", hasTests: true, locks: true},
	})
	compare(t, strings.Join(got, "\n"), "client", "node/internal/replica")
}
