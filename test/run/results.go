package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/internal/testutil"
)

const module = "github.com/vectord/vectord"

// readGo reads the output of `go test -json`. Each top-level test is one result, and so is each
// skipped subtest.
func readGo(p part, stdout io.Reader, r *report) error {
	output := map[string]*strings.Builder{} // by package and test, or by package
	open := map[string][]string{}           // for each package, the tests that run: started, and not paused or ended
	inapplicable := map[string]bool{}       // by package and test or subtest
	subtests := map[string]time.Duration{}  // the time of the subtests of each
	return eachLine(stdout, func(line string) error {
		var e goEvent
		if why, found := strings.CutPrefix(line, skippedPrefix); found {
			r.add(p.skippedAll(why))
			return nil
		} else if err := json.Unmarshal([]byte(line), &e); err != nil {
			return fmt.Errorf("go test printed %q: %w", line, err)
		}
		test, _, sub := strings.Cut(e.Test, "/")
		key := e.Package + e.ImportPath + " " + test
		if output[key] == nil {
			output[key] = &strings.Builder{}
		}
		switch e.Action {
		case "output", "build-output":
			output[key].WriteString(e.Output)
		case "run", "cont":
			if !sub {
				open[e.Package] = append(open[e.Package], test)
			}
		case "pause": // if the process ends now, this test is not the cause
			if !sub {
				open[e.Package] = slices.DeleteFunc(open[e.Package], func(other string) bool { return other == test })
			}
		case "attr":
			if e.Key == testutil.InapplicableAttr {
				inapplicable[e.Package+" "+e.Test] = true
			}
		case "pass", "fail", "skip":
			if test == "" {
				p.packageEnded(e, open[e.Package], output, r)
				break
			}

			res := p.goResult(e.Package, e.Test, e.Action, output[key].String())
			res.inapplicable = inapplicable[e.Package+" "+e.Test]
			// The time of a test does not include its parallel subtests.
			took := max(seconds(e.Elapsed), subtests[e.Package+" "+e.Test])
			if sub {
				subtests[e.Package+" "+path.Dir(e.Test)] += took
				if res.outcome == skipped {
					r.add(res)
				}
				break
			}

			open[e.Package] = slices.DeleteFunc(open[e.Package], func(other string) bool { return other == test })
			res.took = took
			r.add(res)
			delete(output, key)
		}
		return nil
	})
}

// goEvent is one line of the output of `go test -json`.
type goEvent struct {
	Action, Package, ImportPath, Test, Output, FailedBuild, Key string
	Elapsed                                                     float64
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// packageEnded adds the failures that do not belong to a single test: failed builds, and tests that
// were running when the process ended.
func (p part) packageEnded(e goEvent, open []string, output map[string]*strings.Builder, r *report) {
	row := p.goRow(e.Package)
	if e.Action != "skip" { // skipped packages have no tests
		r.took(row, seconds(e.Elapsed))
		r.say("%s %s: %.0f s", p.name, strings.TrimPrefix(e.Package, module+"/"), e.Elapsed)
	}
	if e.Action != "fail" {
		return
	}
	text := ""
	for _, key := range []string{e.FailedBuild + " ", e.Package + " "} {
		if b := output[key]; b != nil {
			text += b.String()
		}
	}
	for _, test := range open {
		r.add(p.goResult(e.Package, test, "fail", output[e.Package+" "+test].String()+text))
	}
	if len(open) == 0 && !r.hasFailure(row) {
		r.add(result{part: row, test: e.Package, outcome: failed, output: text, repeat: p.repeat()})
	}
}

func (p part) goResult(pkg, test, action, output string) result {
	res := result{part: p.goRow(pkg), test: test, output: output, repeat: p.repeatGo(pkg, test)}
	res.place = folderOf(pkg)
	switch action {
	case "pass":
		res.outcome = passed
	case "skip":
		res.outcome, res.why = skipped, skipReason(output)
	default:
		res.outcome = failed
	}
	return res
}

// repeatGo returns the command that repeats one test.
func (p part) repeatGo(pkg, test string) string {
	command := slices.Concat(p.env, []string{"go", "test"})
	if p.command[0] != "go" {
		command = p.command[:1]
	} else if slices.Contains(p.command, "-race") {
		command = append(command, "-race")
	}
	return fmt.Sprintf("%s -count=1 -run '^%s$' .%s", strings.Join(command, " "), test, strings.TrimPrefix(pkg, module))
}

// goRow returns the row for a package: the name of its top-level folder.
func (p part) goRow(pkg string) string {
	folder, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(pkg, module), "/"), "/")
	if folder == "" {
		folder = "vectord"
	}
	return path.Join(p.name, folder)
}

// skipReason returns the last message of a skipped Go test.
func skipReason(output string) string {
	reason := "no reason given"
	for line := range strings.Lines(output) {
		line = strings.TrimSpace(line)
		if file, text, found := strings.Cut(line, ": "); found && strings.Contains(file, ".go:") {
			reason = text
		}
	}
	return reason
}

// readSkipped reads the lines in which scripts report that a tool is missing.
func readSkipped(p part, stdout io.Reader, r *report) error {
	return eachLine(stdout, func(line string) error {
		if why, found := strings.CutPrefix(line, skippedPrefix); found {
			r.add(p.skippedAll(why))
		}
		return nil
	})
}

const skippedPrefix = "skipped: "

// skippedAll returns the result of a part that cannot run on this machine.
func (p part) skippedAll(why string) result {
	return result{part: p.name, test: "all", outcome: skipped, why: why, repeat: p.repeat()}
}

// eachLine calls do for each line. It stops at the first error.
func eachLine(from io.Reader, do func(line string) error) error {
	lines := bufio.NewScanner(from)
	lines.Buffer(nil, lineBytesMax)
	for lines.Scan() {
		if err := do(lines.Text()); err != nil {
			return err
		}
	}
	return lines.Err()
}

const lineBytesMax = 16 << 20

// junitSuite is a test suite in a JUnit report. It can contain other suites.
type junitSuite struct {
	Suites []junitSuite `xml:"testsuite"`
	Cases  []struct {
		File    string  `xml:"file,attr"`
		Name    string  `xml:"name,attr"`
		Seconds float64 `xml:"time,attr"`
		Failure *string `xml:"failure"`
		Error   *string `xml:"error"`
		Skipped *struct {
			Message string `xml:"message,attr"`
		} `xml:"skipped"`
	} `xml:"testcase"`
}

// readJUnit reads the JUnit report that a script has written, after the script's output has ended.
func readJUnit(p part, stdout io.Reader, r *report) error {
	if err := readSkipped(p, stdout, r); err != nil {
		return err
	}
	data, err := os.ReadFile(p.file("xml"))
	if errors.Is(err, os.ErrNotExist) {
		return nil // everything was skipped, or the exit status contains the reason
	} else if err != nil {
		return err
	}
	var top junitSuite
	if err := xml.Unmarshal(data, &top); err != nil {
		return fmt.Errorf("%s: %w", p.file("xml"), err)
	}
	p.addSuite(top, r)
	return nil
}

func (p part) addSuite(s junitSuite, r *report) {
	for _, c := range s.Cases {
		res := result{part: p.name, place: c.File, test: c.Name, outcome: passed, took: seconds(c.Seconds)}
		res.repeat = p.repeat(c.File)
		if c.Name != "" { // otherwise the result belongs to the whole file
			res.repeat += " '" + strings.ReplaceAll(c.Name, "'", `'\''`) + "'"
		}

		if fault := cmp.Or(c.Failure, c.Error); fault != nil {
			res.outcome, res.output = failed, *fault
		} else if c.Skipped != nil {
			res.outcome, res.why = skipped, c.Skipped.Message
		}
		r.add(res)
	}
	for _, inner := range s.Suites {
		p.addSuite(inner, r)
	}
}
