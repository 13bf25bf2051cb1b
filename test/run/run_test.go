package main

import (
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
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

// goEvents prints the output of `go test -json` for some tests of the package index.
func goEvents(events ...string) part {
	text := ""
	for _, e := range events {
		text += `{"Package":"` + module + `/index",` + e + "}\n"
	}
	return part{name: "go", command: []string{"printf", "%s", text}, read: readGo}
}

func junit(cases string) part {
	script := "echo '<testsuite>" + cases + `</testsuite>' >"$TEST_REPORT"`
	return part{name: "clients", command: []string{"sh", "-c", script}, read: readJUnit}
}

func TestSkipsFailInCI(t *testing.T) {
	f := func(p part, wantPassed bool) {
		t.Helper()
		if r := runParts(t, &report{out: io.Discard}, p); !r.finish() {
			t.Errorf("%q fails outside CI", p.command)
		}
		if got := runParts(t, &report{out: io.Discard, strict: true}, p).finish(); got != wantPassed {
			t.Errorf("%q in CI: got passed = %t, want %t", p.command, got, wantPassed)
		}
	}
	const marked = `"Action":"attr","Key":"` + testutil.InapplicableAttr + `"`
	f(goEvents(`"Action":"pass","Test":"TestA"`), true)
	f(goEvents(`"Action":"skip","Test":"TestA"`), false)
	f(goEvents(`"Action":"skip","Test":"TestA/node"`, `"Action":"pass","Test":"TestA"`), false)
	f(goEvents(marked+`,"Test":"TestA"`, `"Action":"skip","Test":"TestA"`), true)
	f(goEvents(marked+`,"Test":"TestA/a"`, `"Action":"skip","Test":"TestA/b"`), false)
	f(junit(`<testcase name="a"><skipped message="no model"/></testcase>`), false)
	f(part{name: "clients", command: []string{"echo", "skipped: no npm"}, read: readJUnit}, false)
	f(part{name: "race", needs: "no-such-compiler"}, false)
}

func TestExpensiveTests(t *testing.T) {
	var out strings.Builder
	r := runParts(t, &report{out: &out},
		junit(strings.Repeat(`<testcase file="a.py" name="cheap" time="0.1"/>`, 30)+
			`<testcase file="a.py" name="dear" time="4"/>`),
		goEvents(
			`"Action":"pass","Test":"TestSerial/a","Elapsed":2`, `"Action":"pass","Test":"TestSerial","Elapsed":3`,
			`"Action":"pass","Test":"TestParallel/a","Elapsed":2`, `"Action":"pass","Test":"TestParallel/b","Elapsed":3`,
			`"Action":"pass","Test":"TestParallel","Elapsed":0`))

	out.Reset()
	r.printExpensive()
	_, list, _ := strings.Cut(out.String(), ":\n")
	compare(t, strings.Join(strings.Fields(list), " "),
		"5.0 go index TestParallel 4.0 clients a.py dear 3.0 go index TestSerial"+
			strings.Repeat(" 0.1 clients a.py cheap", 17))
}

// runParts runs parts in a new folder, and returns r.
func runParts(t *testing.T, r *report, parts ...part) *report {
	t.Helper()
	t.Chdir(t.TempDir())
	testutil.Must(t, os.MkdirAll(logDir, 0o755))
	for _, p := range parts {
		p.run(t.Context(), r)
	}
	return r
}
