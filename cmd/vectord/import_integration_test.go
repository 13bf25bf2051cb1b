package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// TestIntegrationFormats imports files of pyarrow, polars, DuckDB, pandas, datasets and NumPy, and
// lets the first three read exports.
func TestIntegrationFormats(t *testing.T) {
	testutil.Long(t)
	runPythonTests(t, "test_formats")
}

// TestIntegrationRecipes runs the recipes of docs/guides/migrate.md. PGVECTOR_BIN may name the
// directory with the programs of a PostgreSQL that has pgvector. Otherwise micromamba installs one.
func TestIntegrationRecipes(t *testing.T) {
	testutil.Long(t)
	if os.Getenv("PGVECTOR_BIN") == "" {
		dir := cached(t, "pgvector")
		if _, err := os.Stat(filepath.Join(dir, "bin/initdb")); err != nil {
			// The package pgvector does not depend on the server.
			install := exec.CommandContext(t.Context(), "micromamba", "create", "-yq", "-p", dir, "-c", "conda-forge",
				"pgvector", "postgresql")
			if output, err := install.CombinedOutput(); err != nil {
				t.Logf("the recipe for pgvector is skipped: micromamba: %v\n%s", err, output)
				dir = ""
			}
		}
		if dir != "" {
			t.Setenv("PGVECTOR_BIN", filepath.Join(dir, "bin"))
		}
	}
	runPythonTests(t, "test_recipes")
}

// cached returns a directory that is kept from one run of the tests to the next.
func cached(t *testing.T, name string) string {
	dir, err := filepath.Abs(filepath.Join("../../.cache", name))
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// runPythonTests runs a module of testdata/formats against a new server. FORMATS_VENV may name
// another place for its virtual environment.
func runPythonTests(t *testing.T, module string) {
	const dir = "testdata/formats"
	venv := os.Getenv("FORMATS_VENV")
	if venv == "" {
		venv = cached(t, "formats-python")
	}
	python := filepath.Join(venv, "bin/python")
	install := `{ test -x "$1" || python3 -m venv "$0"; } && "$1" -m pip install -q -r requirements.txt`
	pip := exec.CommandContext(t.Context(), "sh", "-c", install, venv, python)
	pip.Dir = dir
	if output, err := pip.CombinedOutput(); err != nil {
		t.Skipf("Python's packages could not be installed: %v\n%s", err, output)
	}

	server := newImportTest(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	program := server.file("vectord", fmt.Sprintf("#!/bin/sh\n%s=1 exec '%s' \"$@\"\n", runAsProgram, self))
	if err := os.Chmod(program, 0o700); err != nil {
		t.Fatal(err)
	}
	tests := exec.CommandContext(t.Context(), python, "-B", "-m", "unittest", "-v", module)
	tests.Dir = dir
	path := strings.Join([]string{server.dir, filepath.Dir(python), os.Getenv("PATH")}, string(os.PathListSeparator))
	tests.Env = append(os.Environ(), "PATH="+path, "VECTORD_URL="+server.url, "ANONYMIZED_TELEMETRY=False")
	output, err := tests.CombinedOutput()
	t.Logf("%s", output)
	if err != nil {
		t.Fatal(err)
	}
}
