package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"image/png"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/vectord/vectord/bench/scale"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/internal/testutil"
)

// TestBenchFiles uses the same steps as bench/peers/run: it writes a truth file, measures with it,
// and compares the reports.
func TestBenchFiles(t *testing.T) {
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	var base, query []byte
	for i := range 40 {
		base = table.AppendFVec(base, []float32{float32(i), 20})
	}
	for _, x := range []float32{7.2, 30.8} {
		query = table.AppendFVec(query, []float32{x, 20})
	}
	for name, b := range map[string][]byte{"base.fvecs": base, "query.fvecs": query} {
		if err := os.WriteFile(path(name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	vectors := func(command string, more ...string) (code int, stdout, stderr string) {
		args := []string{"bench", command, "--base", path("base.fvecs"), "--query", path("query.fvecs")}
		return invoke(t, nil, append(args, more...)...)
	}

	truth := func(metric string, want [][]int32) {
		t.Helper()
		out := path(metric + ".ivecs")
		if code, _, stderr := vectors("truth", "--metric", metric, "--k", "3", "--out", out); code != exitOK {
			t.Fatal(stderr)
		}
		got, err := table.LoadIVecs(out, 10)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %v, %v, want %v", metric, got, err, want)
		}
	}
	truth("euclid", [][]int32{{7, 8, 6}, {31, 30, 32}})
	truth("dot", [][]int32{{39, 38, 37}, {39, 38, 37}})
	truth("cosine", [][]int32{{7, 8, 6}, {31, 30, 32}})
	if code, _, stderr := vectors("truth", "--k", "41", "--out", path("x")); code != exitError ||
		!strings.Contains(stderr, "--k: 41 invalid, must be from 1 to 40") {
		t.Errorf("exit code %d, %s", code, stderr)
	}

	code, stdout, stderr := vectors("ann", "--metric", "euclid", "--truth", path("euclid.ivecs"), "--k", "3",
		"--ef", "10,20", "--json")
	if code != exitOK || !json.Valid([]byte(stdout)) || strings.Count(stdout, "\n") != 1 {
		t.Fatalf("exit code %d, %s%s", code, stdout, stderr)
	}
	if err := os.WriteFile(path("clothes.jsonl"), []byte(stdout+stdout), 0o600); err != nil { // two reports
		t.Fatal(err)
	}
	code, stdout, stderr = invoke(t, nil, "bench", "compare", "--plot", dir,
		path("clothes.jsonl"), path("clothes.jsonl"))
	if code != exitOK || strings.Count(stdout, "clothes: 40 × 2 Euclid") != 2 ||
		strings.Count(stdout, "vectord int8     2") != 2 {
		t.Errorf("exit code %d, %s%s", code, stdout, stderr)
	}
	f, err := os.Open(path("clothes.png"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := png.Decode(f); err != nil {
		t.Error(err)
	}
	if code, _, stderr := invoke(t, nil, "bench", "compare", path("base.fvecs")); code != exitError ||
		!strings.Contains(stderr, "base.fvecs: line 1") {
		t.Errorf("a file of something else: exit code %d, %s", code, stderr)
	}
}

// TestLongBenchAll runs the suite briefly, and one part again to compare it.
func TestLongBenchAll(t *testing.T) {
	testutil.Long(t)
	t.Setenv(runAsProgram, "1") // for the server that the suite starts
	dir := t.TempDir()
	args := []string{"bench", "all", "--parts", "tasks,kills,consensus,replication,gossip,texts,search", "--rounds", "1",
		"--duration", "20ms", "--data-dir", dir, "--out", dir}
	code, stdout, stderr := invoke(t, nil, args...)
	if code != exitOK || !strings.Contains(stdout, "| kills: lost tasks | ≤ 0 | 0 of 100 acknowledged | pass |") ||
		strings.Contains(stdout, "|  |  | fail |") {
		t.Fatalf("exit code %d\n%s%s", code, stdout, stderr)
	}
	if info, err := os.Stat(filepath.Join(dir, "report.html")); err != nil || info.Size() == 0 {
		t.Errorf("report.html: %v", err)
	}
	code, stdout, stderr = invoke(t, nil, "bench", "all", "--parts", "texts", "--rounds", "1", "--out", t.TempDir(),
		"--baseline", filepath.Join(dir, "report.json"))
	if code != exitOK || !strings.Contains(stdout, "Before") {
		t.Errorf("exit code %d\n%s%s", code, stdout, stderr)
	}
	for want, args := range map[string][]string{
		`--parts: "nothing" is unknown`: {"--parts", "nothing"}, "--duration": {"--duration", "0s"},
		"0 rounds": {"--rounds", "0", "--parts", "texts"}, "--baseline": {"--baseline", filepath.Join(dir, "no.json")},
	} {
		code, _, stderr := invoke(t, nil, append([]string{"bench", "all", "--out", dir}, args...)...)
		if code != exitError || !strings.Contains(stderr, want) {
			t.Errorf("%q: exit code %d, %s", args, code, stderr)
		}
	}
}

// TestBenchScale runs all steps with a small collection, with and without a memory limit.
func TestBenchScale(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the benchmark needs Linux")
	}
	t.Setenv(runAsProgram, "1") // for the servers that the benchmark starts
	t.Setenv("VECTORD_API_KEY", "of-another-server")
	out, data := t.TempDir(), t.TempDir()
	code, stdout, stderr := invoke(t, nil, "bench", "scale", "--points", "300,1001", "--dim", "16", "--searches", "20",
		"--trickle", "200ms", "--memory-limit", "0,1GiB", "--out", out, "--data-dir", data)
	if code != exitOK || !strings.Contains(stdout, "| start within 1 GiB |") || !strings.Contains(stderr, "300 points, one tenant") {
		t.Fatalf("exit code %d\n%s%s", code, stdout, stderr)
	}
	// A run without results leaves the report alone.
	code, stdout, _ = invoke(t, nil, "bench", "scale", "--dim", "16", "--collection", `{"shard_number":0}`, "--memory-limit", "0", "--out", out)
	if code != exitError || stdout != "" {
		t.Errorf("with a refused collection: exit code %d\n%s", code, stdout)
	}
	text, err := os.ReadFile(filepath.Join(out, "scale.json"))
	var report scale.Report
	if err := errors.Join(err, json.Unmarshal(text, &report)); err != nil || len(report.Runs) != 2 {
		t.Fatalf("%v in %s", err, text)
	}
	for _, run := range report.Runs {
		for _, step := range run.Steps {
			if s := step.Searches; step.Anonymous == 0 || step.Disk == 0 || s != nil && (s.Recall < 0.9 || s.CPU == 0) {
				t.Errorf("%s: %s", run.Name(), &step)
			}
		}
	}
	if _, err := os.Stat(filepath.Join(out, "scale-search.svg")); err != nil {
		t.Error(err)
	}
	if left, _ := os.ReadDir(data); len(left) != 0 {
		t.Errorf("data are left: %v", left)
	}
}

// TestLongBenchGrowth runs all parts with few texts.
func TestLongBenchGrowth(t *testing.T) {
	testutil.Long(t)
	if runtime.GOOS != "linux" {
		t.Skip("the benchmark needs Linux")
	}
	t.Setenv(runAsProgram, "1") // for the servers that the benchmark starts
	out, data := t.TempDir(), t.TempDir()

	code, stdout, stderr := invoke(t, nil, "bench", "growth", writeLetters(t, 4), "--memories", "10,30", "--documents", "4",
		"--files", "2,4", "--tasks", "10,30", "--idle", "100ms", "--requests", "2", "--export", "--out", out, "--data-dir", data)
	if code != exitOK {
		t.Fatalf("exit code %d\n%s%s", code, stdout, stderr)
	}

	for _, want := range []string{"| 10 memories | 30 memories |", "| start after a kill |", "| passages | 4 |",
		"| import without a change |", "| page of the list |", "| wakeups in a second |"} {
		if !strings.Contains(stdout, want) {
			t.Errorf("no %q in\n%s", want, stdout)
		}
	}
	for _, name := range []string{"growth.json", "growth-recall.svg", "documents-4.parquet", "questions.txt"} {
		if _, err := os.Stat(filepath.Join(out, name)); err != nil {
			t.Error(err)
		}
	}
	if left, _ := os.ReadDir(data); len(left) != 0 {
		t.Errorf("data are left: %v", left)
	}
}

func TestBenchGrowthChecksItsFlagsFirst(t *testing.T) {
	letters := writeLetters(t, 2)
	f := func(want string, args ...string) {
		t.Helper()
		code, _, stderr := invoke(t, nil, append([]string{"bench", "growth", "--out", t.TempDir()}, args...)...)
		if code != exitError || !strings.Contains(stderr, want) {
			t.Errorf("%q: got exit code %d and %q, want an error with %q", args, code, stderr, want)
		}
	}

	f("has no documents", t.TempDir())
	f("the folder has only 2 documents", letters)
	f("nothing to measure", letters, "--memories=0", "--documents=0", "--files=0", "--tasks=0", "--idle=0s")
	f("memories: [20 10] invalid", letters, "--memories", "20,10")
	f("requests: 0 invalid", letters, "--requests", "0")
	f("--server", letters, "--server", filepath.Join(t.TempDir(), "missing"))
}

// writeLetters returns a new folder with n short documents.
func writeLetters(t *testing.T, n int) string {
	dir := t.TempDir()
	for i := range n {
		text := fmt.Sprintf("Letter %d. The parcel with the %sgreen lamp has left our warehouse today.", i, strings.Repeat("very ", i))
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".md")), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestBenchScaleChecksItsFlagsFirst(t *testing.T) {
	f := func(want string, args ...string) {
		t.Helper()
		code, _, stderr := invoke(t, nil, append([]string{"bench", "scale", "--out", t.TempDir()}, args...)...)
		if code != exitError || !strings.Contains(stderr, want) {
			t.Errorf("%q: exit code %d, %s", args, code, stderr)
		}
	}
	f("must ascend", "--points", "20,10")
	f("not a JSON object", "--collection", "null")
	f("--memory-limit", "--memory-limit", "0,1MiB")
	f("--server", "--server", filepath.Join(t.TempDir(), "missing"))
}
