package main

import (
	"os"
	"strings"
	"testing"
	"time"
)

// table runs a part in a new folder with the given files. It returns the resulting table without
// times.
func table(t *testing.T, p part, files map[string]string) string {
	t.Helper()
	t.Chdir(t.TempDir())
	if err := os.MkdirAll(logDir, 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	var out strings.Builder
	r := &report{out: &out, begin: time.Now()}
	p.run(t.Context(), r)
	r.finish()
	_, text, _ := strings.Cut(out.String(), "seconds\n")
	var lines []string
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) == 5 && !strings.HasPrefix(line, " ") {
			fields = fields[:4]
		}
		if len(fields) > 0 {
			lines = append(lines, strings.Join(fields, " "))
		}
	}
	return strings.Join(lines, "\n")
}

func compare(t *testing.T, got string, want ...string) {
	t.Helper()
	if got != strings.Join(want, "\n") {
		t.Errorf("got\n%s\nwant\n%s", got, strings.Join(want, "\n"))
	}
}

// TestGoResults runs real Go tests that pass, fail, are skipped or end in other ways.
func TestGoResults(t *testing.T) {
	f := func(source string, want ...string) {
		t.Helper()
		got := table(t, goTests("go", []string{"..."}).with("GOWORK=off"), map[string]string{
			"go.mod":    "module " + module + "\n",
			"x_test.go": "package x\n\nimport \"testing\"\n\n" + source,
		})
		compare(t, got, want...)
	}
	f(`
func TestGood(t *testing.T) { t.Run("sub", func(t *testing.T) {}) }
func TestBad(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Error("no") }) }
func TestNone(t *testing.T) { t.Skip("qemu is not installed") }
`,
		"go 0 0 0", "go/vectord 1 1 1",
		"failed TestBad; repeat it: GOWORK=off go test -count=1 -run '^TestBad$' .",
		"skipped TestNone: qemu is not installed",
		"1 passed, 1 failed, 1 skipped")
	f(`
func TestPanic(t *testing.T) { var m map[int]int; m[0]++ }
`,
		"go 0 0 0", "go/vectord 0 1 0",
		"failed TestPanic; repeat it: GOWORK=off go test -count=1 -run '^TestPanic$' .",
		"0 passed, 1 failed, 0 skipped")
	f(`
func TestTypo(t *testing.T) { t.Eror("no") }
`,
		"go 0 0 0", "go/vectord 0 1 0",
		"failed "+module+"; repeat it: GOWORK=off go test -json -vet=off -timeout=2h '-toolexec=env GOGC=400' ./...",
		"0 passed, 1 failed, 0 skipped")
}

// TestScripts checks how reports of scripts are read, and what happens if a script ends without a
// report.
func TestScripts(t *testing.T) {
	f := func(script string, want ...string) {
		t.Helper()
		got := table(t, part{name: "clients", command: []string{"sh", "script"}, read: readJUnit},
			map[string]string{"script": script})
		compare(t, got, want...)
	}
	f(`cat >"$TEST_REPORT" <<END
<testsuites><testsuite>
<testcase file="a.test.js" name="search"/>
<testcase file="a.test.js" name="it's wrong"><failure>at line 3</failure></testcase>
<testsuite><testcase file="b.test.js" name="late"><skipped message="no server"/></testcase></testsuite>
</testsuite></testsuites>
END
exit 1`,
		"clients 1 1 1",
		`failed it's wrong; repeat it: sh script a.test.js 'it'\''s wrong'`,
		"skipped late: no server",
		"1 passed, 1 failed, 1 skipped")
	f("echo 'skipped: npm is not installed; Debian: apt-get install npm'",
		"clients 0 0 1",
		"skipped all: npm is not installed; Debian: apt-get install npm",
		"0 passed, 0 failed, 1 skipped")
	f("echo broken; exit 3",
		"clients 0 1 0",
		"failed sh script; repeat it: sh script",
		"0 passed, 1 failed, 0 skipped")
}

func TestFuzzResults(t *testing.T) {
	got := table(t, part{name: "fuzz", command: []string{"echo",
		"2 fuzz targets\nok    " + module + "/index FuzzCode\nFAIL  " + module + "/storage FuzzRow\n--- FAIL: it fell\nok    " + module + "/storage FuzzKey"}, read: readFuzz}, nil)
	compare(t, got, "fuzz 2 1 0", "failed FuzzRow; repeat it: go test -run '^FuzzRow$' ./storage",
		"2 passed, 1 failed, 0 skipped")
}
