package main

import (
	"runtime"
	"slices"
	"strconv"
)

// This file says which tests each command runs. Lanes run in parallel, and the parts of a lane run
// one after the other.

const (
	// nodePackage has the tests of whole nodes.
	nodePackage = "node"
	// benchFolder has the benchmarks, whose tests only run with -full.
	benchFolder = "bench"

	// longTests matches the Go tests that only run with -full.
	longTests = "^TestLong"
	// integrationTests matches those that only run with -integrations.
	integrationTests = "^TestIntegration"
	slowTests        = longTests + "|" + integrationTests

	// long lets testutil.Long pass, and selects the long tests of clients.
	long = "TEST_LONG=1"
)

// quickLanes returns the lanes for some of the quick tests. Each part waits for servers about half
// of the time, so it takes three lanes to keep two cores busy.
func quickLanes(s selection) [][]part {
	var goLane, pythonLane, nodeLane []part
	if len(s.packages) > 0 {
		goLane = []part{goTests("go", s.packages, "-skip", slowTests, "-p="+strconv.Itoa(runtime.NumCPU()+1))}
	}
	for _, kind := range s.clients {
		if kind == "python" {
			pythonLane = append(pythonLane, clients(kind))
		} else {
			nodeLane = append(nodeLane, clients(kind))
		}
	}
	return [][]part{goLane, pythonLane, nodeLane}
}

// raceLanes returns the lane for corePackages with the race detector.
func raceLanes() [][]part {
	return [][]part{{races("race", corePackages, "-skip", skipping(sequentialTests, slowRaces))}}
}

// fullLanes returns the lanes for the slow tests. They repeat nothing of quickLanes or raceLanes.
// packages lists the packages with quick tests, and raced those for the part "race".
//
// Together they may use two hours of processor time. More rounds of the same test belong in `make
// chaos`, `make soak` or `make fuzz`.
func fullLanes(packages, raced []string) [][]part {
	kernels := []string{"index", "index/quant", "internal/simd", "models/embedding/bert"}
	arm64 := part{name: "arm64", command: append([]string{"tools/test-arm64", "-json"}, patterns(kernels)...), read: readGo}

	return [][]part{
		{
			// Some clusters run in real time. With the race detector, they lose their leaders if they share
			// a process and a busy machine with another test.
			races("race-node", []string{nodePackage}, "-run", anyOf(nodeRaces), "-parallel=1"),
			races("race-slow", corePackages, "-run", anyOf(slowRaces)),
			races("race", raced, "-skip", skipping(sequentialTests), "-parallel=1"),
			clients("python").with(long),
		},
		{
			goTests("long", packages, "-run", longTests).with(long, "CRASH_ROUNDS=10"),
			clients("js").with(long),
			clients("mcp").with(long),
			clients("web").with(long),
			goTests("bench", []string{benchFolder + "/..."}).with(long),
			arm64,
		},
	}
}

// integrationLanes returns the lanes for the tests that install and run whole programs of other
// projects.
func integrationLanes(packages []string) [][]part {
	return [][]part{
		{goTests("go", packages, "-run", integrationTests).with(long)},
		{clients("java"), clients("assistants").with(long), clients("applications")},
	}
}

// goTests returns a part that runs the Go tests of packages. It does not vet them, because `make
// check` does. The compiler and the linker save a fifth of their time by collecting garbage less
// often.
func goTests(name string, packages []string, flags ...string) part {
	command := []string{"go", "test", "-json", "-vet=off", "-timeout=2h", "-toolexec=env GOGC=400"}
	return part{name: name, command: slices.Concat(command, flags, patterns(packages)), read: readGo}
}

// races returns a part that runs Go tests with the race detector.
func races(name string, packages []string, flags ...string) part {
	p := goTests(name, packages, append([]string{"-race"}, flags...)...)
	p.needs = "gcc"
	return p.with("CGO_ENABLED=1")
}

// slowest has the packages whose tests take longest.
var slowest = []string{nodePackage, "cmd/vectord"}

// patterns returns packages as `go test` takes them. The slowest ones come first, so that the
// others run at the same time.
func patterns(packages []string) (args []string) {
	for _, dir := range packages {
		if slices.Contains(slowest, dir) {
			args = slices.Insert(args, 0, "./"+dir)
		} else {
			args = append(args, "./"+dir)
		}
	}
	return args
}

const clientsPrefix = "clients-"

// clients returns the part that tests one kind of client.
func clients(kind string) part {
	return part{name: clientsPrefix + kind, command: []string{"tools/test-clients", kind}, read: readJUnit}
}

// with returns the part with further environment variables, each as NAME=VALUE.
func (p part) with(env ...string) part {
	p.env = slices.Concat(p.env, env)
	return p
}

func names(lanes [][]part) (names []string) {
	for _, p := range slices.Concat(lanes...) {
		names = append(names, p.name)
	}
	return names
}
