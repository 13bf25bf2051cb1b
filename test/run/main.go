// Command run runs the tests of vectord in parallel and prints a table of the results.
//
//	go run ./test/run                # everything once, in a few minutes
//	go run ./test/run -race          # the race detector on the concurrent packages
//	go run ./test/run -full          # everything else: all races, long tests, arm64, fuzzing
//	go run ./test/run clients-python # one part
//
// For each failed test it prints the command that repeats it. The complete output of each part is
// in .cache/test.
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
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// logDir contains the output of the last run.
const logDir = ".cache/test"

func main() {
	full := flag.Bool("full", false, "run what the quick tests leave out")
	race := flag.Bool("race", false, "run the quick tests of the concurrent packages with the race detector")
	flag.Usage = func() {
		fmt.Fprintf(flag.CommandLine.Output(),
			"usage: go run ./test/run [-full | -race] [PART...]\n\nparts: %s\nparts with -full: %s\n",
			strings.Join(names(quickLanes), ", "), strings.Join(names(fullLanes), ", "))
	}
	flag.Parse()
	lanes := quickLanes
	switch {
	case *full && *race:
		flag.Usage()
		os.Exit(2)
	case *full:
		lanes = fullLanes
	case *race:
		lanes = raceLanes
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout, lanes, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

var errFailed = errors.New("some tests failed")

// run runs the chosen parts, or all of them. If a test fails, it returns errFailed.
func run(ctx context.Context, out io.Writer, lanes [][]part, chosen []string) error {
	for _, name := range chosen {
		if known := names(lanes); !slices.Contains(known, name) {
			return fmt.Errorf("there is no part %q, expected one of %s", name, strings.Join(known, ", "))
		}
	}
	if err := os.MkdirAll(logDir, 0o755); err != nil {
		return err
	}
	r := &report{out: out, begin: time.Now()}
	if err := prepare(ctx, r); err != nil {
		return err
	}
	var running sync.WaitGroup
	for _, lane := range lanes {
		running.Go(func() {
			for _, p := range lane {
				if len(chosen) == 0 || slices.Contains(chosen, p.name) {
					p.run(ctx, r)
				}
			}
		})
	}
	running.Wait()
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}
	if !r.finish() {
		return errFailed
	}
	return nil
}

// prepare builds the programs that several parts use. At the same time it installs the clients,
// which needs the network but little processor time.
func prepare(ctx context.Context, r *report) error {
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
	if script("tools/model") != nil {
		r.say("the embedding model could not be fetched, so the tests that need it will be skipped")
		if err := os.Setenv("HF_HUB_OFFLINE", "1"); err != nil { // no test waits for another attempt
			return err
		}
	}
	for _, command := range [][]string{
		{"tools/build"},
		{"go", "build", "-o", ".cache/checked", "./test/checked"},
		{"go", "build", "-o", ".cache/mcp-fixture", "./test/mcp/fixture"},
	} {
		if err := script(command...); err != nil {
			return fmt.Errorf("%s: %w", strings.Join(command, " "), err)
		}
	}
	return nil
}

// part is a command that runs tests.
type part struct {
	name    string
	command []string
	env     []string
	needs   string // program without which the part is skipped
	// read reads the results from the output of the command and adds them to the report.
	read func(p part, stdout io.Reader, r *report) error
}

// The lanes run in parallel, and the parts of a lane run one after the other. The tests of the
// clients wait for servers about half of the time, so they leave enough processor time for the Go
// tests.
var quickLanes = [][]part{
	{
		{name: "go", command: goTest("-skip", longTests, slowest, "./..."), read: readGo},
	},
	{
		clients("js"),
		clients("python"),
		clients("mcp"),
		clients("web"),
	},
}

// raceLanes has the packages whose goroutines share the data of a server. The tests of whole nodes
// take too long with the race detector, so only fullLanes has them.
var raceLanes = [][]part{{
	races(sequentialTests+"|"+slowRaces, "./replication", "./replication/raftgroup", "./replication/logstore", "./replication/transport",
		"./engine", "./engine/internal/vectorindex", "./storage", "./scheduler", "./scheduler/internal/outbox", "./scheduler/cron",
		"./scheduler/webhook", "./internal/auth", "./internal/admission", "./node/internal/cluster", "./internal/quota",
		"./internal/service", "./test/system",
		"./memory", "./server", "./server/tcp", "./worker"),
}}

var fullLanes = [][]part{
	{
		// Some clusters of "slowest" run in real time. With the race detector, they lose their leaders
		// if they share a process and a busy machine with another test.
		races(sequentialTests, "-parallel=1", slowest, "./..."),
	},
	{
		{name: "long", command: goTest("-run", longTests, slowest, "./..."), env: []string{"TEST_LONG=1", "CRASH_ROUNDS=10"},
			read: readGo},
		{name: "arm64",
			command: []string{"tools/test-arm64", "-json", "./index", "./index/quant", "./internal/simd", "./models/embedding/bert"}, read: readGo},
		{name: "fuzz", command: []string{"tools/fuzz", "3s", "2", "unguided"}, read: readFuzz},
		clients("js", "TEST_LONG=1"),
		clients("python", "TEST_LONG=1"),
		clients("java"),
		clients("mcp", "TEST_LONG=1"),
		clients("assistants", "TEST_LONG=1"),
		clients("web", "TEST_LONG=1"),
	},
}

// slowest is the package with the slowest tests. It starts first, so that the other packages run at
// the same time.
const slowest = "./node"

// longTests matches the tests that only run with -full.
const longTests = "^TestLong"

// sequentialTests matches tests that the part "race" skips. The race detector would make them ten
// times as slow, and find little. They mostly compute in a single goroutine, or test servers in
// other processes. Two of them measure allocations, which the detector makes larger. With the
// detector, Pebble records a stack for each read from a table, so measuring a recall takes minutes.
const sequentialTests = "^(TestRecall|TestGroupsAreFull|TestDerivedFiles|TestStartLoadsTheGraph|TestPowerCuts|" +
	"TestTasksSurvivePowerCuts|TestFilteredRecall|TestEqualSets|TestSampleIsFair|TestProductCodes|" +
	"TestANN|TestLargeLimits|TestPlot|TestChurn|TestProductRanking|TestBenchFiles|TestZoo|TestTextsAndPDFs$|" +
	"TestStaleEfAfterAStart$|TestYellowUntilMeasured$|TestPagingChangesNoGraph$|TestTokensOpenNothingElse$|" +
	"TestFailedCheckpointGivesItsSpaceBack$|TestAPIPage$|TestGreenAtStart$|TestSearchSwitches$|" +
	"TestProgramOfAnotherModule$|TestDirectReads$|TestJSONCoversTheHeap|TestDecodedBytesCoverTheHeap|" +
	"TestSchedules$|TestMistakes$|TestSilentReplica$|TestAlerts$|TestRules$|TestAgainstServers$|" +
	"TestCluster$|TestKill$|TestTerminate$|TestSecondProcess$|TestTasksSurviveChaos$|TestLeasesAreLinearizable$)"

// slowRaces matches tests that compute for a quarter of a minute or more with the race detector.
// Only fullLanes runs them with it.
const slowRaces = "^Test(PowerCut|SalvageDamagedTables|ReclaimInSteps|ReclaimOnlyAfterShrinking|" +
	"MeasurementIsOvertaken|LoadOvertakesRoutine|GreenWithoutIndexing|MergedPayloads|MemoriesLikeModel|" +
	"MemoryRankingIsExact|IndexKeepsEveryVector|CodesSuitAllWaitingVectors)$"

// goTest returns a command that runs Go tests. It does not vet them, because `make check` does. On
// a slow machine with all lanes busy, the package "slowest" needs most of an hour. The compiler
// and the linker save a fifth of their time by collecting garbage less often.
func goTest(args ...string) []string {
	return append([]string{"go", "test", "-json", "-vet=off", "-timeout=2h", "-toolexec=env GOGC=400"}, args...)
}

// races returns the part that runs the quick tests of packages with the race detector, except for
// the tests that match skip. args are further flags, and the packages.
func races(skip string, args ...string) part {
	command := append(goTest("-race", "-skip", longTests+"|"+skip), args...)
	return part{name: "race", command: command, env: []string{"CGO_ENABLED=1"}, needs: "gcc", read: readGo}
}

// clients returns the part that tests one kind of client.
func clients(kind string, env ...string) part {
	return part{name: "clients-" + kind, command: []string{"tools/test-clients", kind}, env: env, read: readJUnit}
}

func names(lanes [][]part) (names []string) {
	for _, p := range slices.Concat(lanes...) {
		names = append(names, p.name)
	}
	return names
}

// run runs the part and adds its results to the report.
func (p part) run(ctx context.Context, r *report) {
	if _, err := exec.LookPath(p.needs); p.needs != "" && err != nil {
		r.add(p.skippedAll(fmt.Sprintf("%s is not installed; Debian: apt-get install %[1]s", p.needs)))
		return
	}
	begin := time.Now()
	if err := p.try(ctx, r); err != nil && ctx.Err() == nil && !r.hasFailure(p.name) {
		r.add(result{part: p.name, test: strings.Join(p.command, " "), outcome: failed, output: err.Error(),
			repeat: p.repeat()})
	}
	r.took(p.name, time.Since(begin))
	r.say("%s ended", p.name)
}

// try returns an error if the command fails or if its results cannot be read.
func (p part) try(ctx context.Context, r *report) error {
	log, err := os.Create(p.file("log"))
	if err != nil {
		return err
	}
	defer log.Close()
	if err := os.Remove(p.file("xml")); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err // a file from an earlier run would be read as the result of this one
	}
	binary, err := filepath.Abs("bin/vectord")
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, p.command[0], p.command[1:]...)
	cmd.Env = slices.Concat(os.Environ(), []string{"TEST_SERVER=" + binary, "TEST_REPORT=" + p.file("xml")}, p.env)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Stderr = log
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	readErr := p.read(p, io.TeeReader(stdout, log), r)
	_, drainErr := io.Copy(log, stdout) // the rest, if read has failed
	err = cmd.Wait()
	if state := cmd.ProcessState; state != nil {
		r.used(p.name, state.UserTime()+state.SystemTime())
	}
	if err != nil {
		return fmt.Errorf("%w\n%s", err, tail(p.file("log")))
	}
	return errors.Join(readErr, drainErr)
}

// file returns the path of a file with the results of the last run of the part.
func (p part) file(kind string) string {
	path, err := filepath.Abs(filepath.Join(logDir, p.name+"."+kind))
	if err != nil {
		panic(err) // the working directory no longer exists
	}
	return path
}

// repeat returns the command that repeats the part. args choose single tests.
func (p part) repeat(args ...string) string {
	words := slices.Concat(p.env, p.command, args)
	for i, word := range words {
		if strings.Contains(word, " ") {
			words[i] = "'" + word + "'"
		}
	}
	return strings.Join(words, " ")
}

// tail returns the last lines of a file.
func tail(path string) string {
	data, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(data)), "\n")
	return strings.Join(lines[max(0, len(lines)-tailLines):], "\n")
}

const tailLines = 60
