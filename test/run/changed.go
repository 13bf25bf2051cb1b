package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path"
	"slices"
	"strings"
)

// This file chooses the quick tests that a change can reach.

// clientFiles lists, for each kind of client, the files and folders whose change makes it run.
var clientFiles = []struct {
	kind  string
	paths []string
}{
	{"js", []string{"clients/typescript", "test/clients", "docs/guides", "examples"}},
	{"python", []string{"clients/python", "test/clients/python", "docs", "examples", "README.md"}},
	{"mcp", []string{"test/mcp"}},
	{"web", []string{"web", "test/web", "tools/web", "clients"}}, // the console prints code for the clients
}

// protocolFiles decide what all clients see of the server. Clients depend on the rest of it too,
// but the Go tests check that more closely.
var protocolFiles = []string{"api", "server", "internal/rest", "internal/wire", "test/apicheck", "test/checked",
	"tools/test-clients", "go.mod"}

const (
	// serverPackage is the program that the tests of serverTests run without importing it.
	serverPackage = "cmd/vectord"
	// lintPackage reads all files of the tree.
	lintPackage = "test/lint"
)

var serverTests = []string{"test/crash", "test/soak", "test/workers"}

// goPackage is a package of this module. Packages are named by their folders, and the root is ".".
type goPackage struct {
	dir         string
	imports     []string
	testImports []string
	hasTests    bool
	locks       bool // it imports sync or sync/atomic
}

// testsUse reports whether the package, or one that its tests import, is in a set.
func (p goPackage) testsUse(set map[string]bool) bool {
	return set[p.dir] || slices.ContainsFunc(p.testImports, func(dir string) bool { return set[dir] })
}

// selection is the quick tests that run.
type selection struct {
	packages []string
	clients  []string // kinds
}

// everything returns what `make test` runs.
func everything(packages []goPackage) selection {
	var s selection
	for _, p := range packages {
		if p.hasTests && !within(p.dir, benchFolder) {
			s.packages = append(s.packages, p.dir)
		}
	}
	for _, c := range clientFiles {
		s.clients = append(s.clients, c.kind)
	}
	return s
}

// reachedBy returns the tests that a change of some files can reach.
func reachedBy(files []string, packages []goPackage) selection {
	if len(files) == 0 {
		return selection{}
	}
	return selection{packages: reachedPackages(files, packages), clients: reachedClients(files)}
}

func reachedPackages(files []string, packages []goPackage) (reached []string) {
	changed := map[string]bool{}    // packages whose code has changed, or that of one of their imports
	edited := map[string]bool{}     // packages with a changed file, test or not
	benchmarks := map[string]bool{} // like changed, but only for changes within benchFolder
	anyInput := false               // a file has changed that any test may read, or any package embed
	for _, file := range files {
		folder, _, isTestData := strings.Cut(file, "/testdata/")
		switch {
		case isTestData:
			edited[folder] = true
		case strings.HasSuffix(file, "_test.go"):
			edited[path.Dir(file)] = true
		case strings.HasSuffix(file, ".go") || strings.HasSuffix(file, ".s"):
			edited[path.Dir(file)] = true
			changed[path.Dir(file)] = true
			benchmarks[path.Dir(file)] = within(file, benchFolder)
		case !onlyForClients(file):
			anyInput = true // Go's test cache then skips the tests that have not read it
		}
	}
	addImporters(changed, packages)
	addImporters(benchmarks, packages)

	for _, p := range packages {
		runsServer := slices.Contains(serverTests, p.dir) && changed[serverPackage]
		affected := anyInput || runsServer || p.testsUse(changed) || p.dir == lintPackage

		if within(p.dir, benchFolder) { // like `make test`, leave these out unless one has changed
			affected = p.testsUse(benchmarks)
		}
		if p.hasTests && (affected || edited[p.dir]) {
			reached = append(reached, p.dir)
		}
	}
	return reached
}

// onlyForClients reports whether lintPackage is the only Go package whose quick tests read a file.
func onlyForClients(file string) bool {
	return withinAny(file, []string{"clients", "test/clients", "test/mcp", "test/web", "web/src"})
}

// addImporters adds the packages that import one of a set, directly or not.
func addImporters(set map[string]bool, packages []goPackage) {
	for grown := true; grown; {
		grown = false
		for _, p := range packages {
			if !set[p.dir] && slices.ContainsFunc(p.imports, func(dir string) bool { return set[dir] }) {
				set[p.dir] = true
				grown = true
			}
		}
	}
}

func reachedClients(files []string) (kinds []string) {
	for _, c := range clientFiles {
		reaches := func(file string) bool {
			isGoTest := strings.HasSuffix(file, "_test.go")
			return !isGoTest && (withinAny(file, c.paths) || withinAny(file, protocolFiles))
		}
		if slices.ContainsFunc(files, reaches) {
			kinds = append(kinds, c.kind)
		}
	}
	return kinds
}

// leftOut describes the tests of all that s does not run, one line for each kind.
func (s selection) leftOut(all selection) (lines []string) {
	packages := slices.DeleteFunc(slices.Clone(all.packages), func(dir string) bool { return slices.Contains(s.packages, dir) })
	if len(packages) > 0 {
		lines = append(lines, fmt.Sprintf("left out %d of %d Go packages, which do not depend on the change: %s",
			len(packages), len(all.packages), strings.Join(packages, " ")))
	}

	for _, kind := range all.clients {
		if !slices.Contains(s.clients, kind) {
			lines = append(lines, fmt.Sprintf("left out %s, because neither its files nor the protocols have changed", clientsPrefix+kind))
		}
	}
	return lines
}

// changedFiles returns the files that differ from the last commit that the work tree shares with a
// revision, new and deleted files included.
func changedFiles(ctx context.Context, revision string) ([]string, error) {
	tracked, err := output(ctx, "git", "diff", "-z", "--name-only", "--no-renames", "--merge-base", revision, "--")
	if err != nil {
		return nil, err
	}
	untracked, err := output(ctx, "git", "ls-files", "-z", "--others", "--exclude-standard")
	if err != nil {
		return nil, err
	}

	return strings.FieldsFunc(string(tracked)+string(untracked), func(r rune) bool { return r == 0 }), nil
}

// listPackages returns the packages of the module, with their imports within the module.
func listPackages(ctx context.Context) (packages []goPackage, err error) {
	// With -e, a package with an error is listed too, and its test reports the error.
	listing, err := output(ctx, "go", "list", "-e", "-json=ImportPath,Imports,TestImports,XTestImports,TestGoFiles,XTestGoFiles", "./...")
	if err != nil {
		return nil, err
	}

	decoder := json.NewDecoder(bytes.NewReader(listing))
	for {
		var p struct {
			ImportPath                         string
			Imports, TestImports, XTestImports []string
			TestGoFiles, XTestGoFiles          []string
		}
		err := decoder.Decode(&p)
		if errors.Is(err, io.EOF) {
			return packages, nil
		}
		if err != nil {
			return nil, fmt.Errorf("read the list of packages: %w", err)
		}

		packages = append(packages, goPackage{
			dir:         folderOf(p.ImportPath),
			imports:     foldersOf(p.Imports),
			testImports: foldersOf(slices.Concat(p.TestImports, p.XTestImports)),
			locks:       slices.Contains(p.Imports, "sync") || slices.Contains(p.Imports, "sync/atomic"),
			hasTests:    len(p.TestGoFiles)+len(p.XTestGoFiles) > 0,
		})
	}
}

// foldersOf returns the folders of those import paths that belong to this module.
func foldersOf(importPaths []string) (folders []string) {
	for _, importPath := range importPaths {
		if within(importPath, module) {
			folders = append(folders, folderOf(importPath))
		}
	}
	return folders
}

func folderOf(importPath string) string {
	return path.Join(".", strings.TrimPrefix(importPath, module))
}

// within reports whether a file or folder is dir, or below it.
func within(name, dir string) bool { return name == dir || strings.HasPrefix(name, dir+"/") }

func withinAny(name string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return within(name, dir) })
}

// output runs a command and returns what it prints.
func output(ctx context.Context, command ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stderr = &stderr

	stdout, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", strings.Join(command, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return stdout, nil
}
