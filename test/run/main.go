// Command run runs the tests of vectord in parallel and prints a table of the results.
//
//	go run ./test/run                # the quick tests of every kind
//	go run ./test/run -since main    # those of them that the changes since a revision can reach
//	go run ./test/run -race          # the race detector on the concurrent packages
//	go run ./test/run -full          # the slow tests: the other races, long tests, arm64
//	go run ./test/run -integrations  # the tests that run whole programs of other projects
//	go run ./test/run clients-python # one part
//
// For each failed test it prints the command that repeats it. The complete output of each part is
// in .cache/test. With CI=true, a skipped test or part fails; see testutil.Inapplicable.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// options choose the tests. At most one of the first four is set; none: the quick tests.
type options struct {
	since        string // a revision of git
	race         bool
	full         bool
	integrations bool
	parts        []string // empty: all
}

func main() {
	var o options
	flag.StringVar(&o.since, "since", "", "run the quick tests that the changes since a `revision` can reach")
	flag.BoolVar(&o.race, "race", false, "run the quick tests of the concurrent packages with the race detector")
	flag.BoolVar(&o.full, "full", false, "run the slow tests")
	flag.BoolVar(&o.integrations, "integrations", false, "run the tests with whole programs of other projects")
	flag.Parse()
	o.parts = flag.Args()
	if flag.NFlag() > 1 {
		fmt.Fprintln(os.Stderr, "usage: go run ./test/run [-since REVISION | -race | -full | -integrations] [PART...]")
		os.Exit(2)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout, o); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

var errFailed = errors.New("some tests failed")

// run runs the chosen tests. If one of them fails, it returns errFailed.
func run(ctx context.Context, out io.Writer, o options) error {
	lanes, leftOut, err := plan(ctx, o)
	if err != nil {
		return err
	}
	if lanes, err = onlyParts(lanes, o.parts); err != nil {
		return err
	}
	if len(names(lanes)) == 0 {
		fmt.Fprintf(out, "No test has run, because no file differs from %s. Name an earlier revision with SINCE.\n", o.since)
		return nil
	}

	if err := os.MkdirAll(logDir, 0o755); err != nil {
		return err
	}
	r := &report{out: out, begin: time.Now(), strict: os.Getenv("CI") == "true"}
	if err := prepare(ctx, r, names(lanes)); err != nil {
		return err
	}

	var running sync.WaitGroup
	for _, lane := range lanes {
		running.Go(func() {
			for _, p := range lane {
				p.run(ctx, r)
			}
		})
	}
	running.Wait()
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}

	r.printExpensive()
	var children syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_CHILDREN, &children); err != nil {
		return err
	}
	r.used("the whole run", time.Duration(children.Utime.Nano()+children.Stime.Nano()))

	for _, line := range leftOut {
		r.say("%s", line)
	}
	if !r.finish() {
		return errFailed
	}
	return nil
}

// plan returns the lanes to run, and describes the quick tests that a change does not reach.
func plan(ctx context.Context, o options) (lanes [][]part, leftOut []string, err error) {
	packages, err := listPackages(ctx)
	if err != nil {
		return nil, nil, err
	}
	all := everything(packages)

	switch {
	case o.race:
		return raceLanes(), nil, nil
	case o.full:
		return fullLanes(all.packages, otherRacePackages(packages)), nil, nil
	case o.integrations:
		return integrationLanes(all.packages), nil, nil
	case o.since == "":
		return quickLanes(all), nil, nil
	}

	files, err := changedFiles(ctx, o.since)
	if err != nil {
		return nil, nil, err
	}
	reached := reachedBy(files, packages)
	return quickLanes(reached), reached.leftOut(all), nil
}

// onlyParts returns the lanes with only the chosen parts, or with all if none is chosen.
func onlyParts(lanes [][]part, chosen []string) (only [][]part, err error) {
	if len(chosen) == 0 {
		return lanes, nil
	}

	known := names(lanes)
	for _, name := range chosen {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("there is no part %q, expected one of %s", name, strings.Join(known, ", "))
		}
	}

	for _, lane := range lanes {
		only = append(only, slices.DeleteFunc(slices.Clone(lane), func(p part) bool { return !slices.Contains(chosen, p.name) }))
	}
	return only, nil
}

// prepare builds the programs that the named parts use. At the same time it installs the clients,
// which needs the network but little processor time.
func prepare(ctx context.Context, r *report, parts []string) error {
	r.say("building the server, and installing the clients that test it")
	var installed sync.WaitGroup
	defer installed.Wait()
	installed.Go(func() {
		part{name: "install", command: []string{"tools/test-clients", "install"}, read: readSkipped}.run(ctx, r)
	})

	script := func(command ...string) error {
		cmd := exec.CommandContext(ctx, command[0], command[1:]...)
		cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
		return cmd.Run()
	}
	if err := script("tools/model"); err != nil {
		if r.strict {
			return fmt.Errorf("fetch the embedding model: %w", err)
		}
		r.say("the embedding model could not be fetched, so the tests that need it will be skipped")
		if err := os.Setenv("HF_HUB_OFFLINE", "1"); err != nil { // no test waits for another attempt
			return err
		}
	}

	builds := [][]string{{"tools/build"}}
	if slices.ContainsFunc(parts, func(name string) bool { return strings.HasPrefix(name, clientsPrefix) }) {
		builds = append(builds,
			[]string{"go", "build", "-o", ".cache/checked", "./test/checked"},
			[]string{"go", "build", "-o", ".cache/mcp-fixture", "./test/mcp/fixture"})
	}
	for _, command := range builds {
		if err := script(command...); err != nil {
			return fmt.Errorf("%s: %w", strings.Join(command, " "), err)
		}
	}
	return nil
}
