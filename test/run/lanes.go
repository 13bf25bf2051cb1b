package main

import (
	"slices"
	"strings"
)

// This file says which tests each command runs. Lanes run in parallel, and the parts of a lane run
// one after the other.

const (
	// slowest is the package with the slowest tests.
	slowest = "node"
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

// quickLanes returns the lanes for some of the quick tests. The tests of the clients wait for
// servers about half of the time, so they leave enough processor time for the Go tests. The browser
// follows these, so that both lanes take about as long.
func quickLanes(s selection) [][]part {
	var goLane, clientLane []part
	if len(s.packages) > 0 {
		goLane = []part{goTests("go", s.packages, "-skip", slowTests)}
	}
	for _, kind := range s.clients {
		if kind == "web" {
			goLane = append(goLane, clients(kind))
		} else {
			clientLane = append(clientLane, clients(kind))
		}
	}
	return [][]part{goLane, clientLane}
}

// raceLanes returns the lane for the packages whose goroutines share the data of a server. The
// tests of whole nodes take too long with the race detector, so only fullLanes has them.
func raceLanes() [][]part {
	packages := []string{
		"replication", "replication/raftgroup", "replication/logstore", "replication/transport",
		"engine", "engine/internal/vectorindex", "storage", "memory",
		"scheduler", "scheduler/internal/outbox", "scheduler/cron", "scheduler/webhook",
		"internal/auth", "internal/admission", "internal/quota", "internal/service",
		"node/internal/cluster", "server", "server/tcp", "worker", "test/system",
	}
	return [][]part{{races(packages, slices.Concat(sequentialTests, slowRaces))}}
}

// fullLanes returns the lanes for the slow tests. packages lists the packages with quick tests.
//
// The first lane computes all the time, and the second waits for servers more and more. Together
// they take about three hours on two cores. More rounds of the same test belong in `make chaos`,
// `make soak` or `make fuzz`.
func fullLanes(packages []string) [][]part {
	// The race detector sees nothing of the servers that these tests start as processes.
	inProcess := slices.DeleteFunc(slices.Clone(packages), func(dir string) bool { return dir == "test/crash" })

	kernels := []string{"index", "index/quant", "internal/simd", "models/embedding/bert"}
	arm64 := part{name: "arm64", command: append([]string{"tools/test-arm64", "-json"}, patterns(kernels)...), read: readGo}

	return [][]part{
		{
			// Some clusters of "slowest" run in real time. With the race detector, they lose their leaders
			// if they share a process and a busy machine with another test.
			races(append(inProcess, benchFolder+"/..."), sequentialTests, "-parallel=1"),
			goTests("bench", []string{benchFolder + "/..."}).with(long),
			arm64,
		},
		{
			goTests("long", packages, "-run", longTests).with(long, "CRASH_ROUNDS=10"),
			clients("python").with(long),
			clients("js").with(long),
			clients("mcp").with(long),
			clients("web").with(long),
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

// sequentialTests are patterns for the tests that the part "race" skips. The race detector would
// make them ten times as slow, and find little. They mostly compute in a single goroutine. Two of
// them measure allocations, which the detector makes larger. With the detector, Pebble records a
// stack for each read from a table, so measuring a recall takes minutes.
var sequentialTests = []string{
	"TestRecall", "TestGroupsAreFull", "TestDerivedFiles", "TestStartLoadsTheGraph", "TestPowerCuts",
	"TestTasksSurvivePowerCuts", "TestFilteredRecall", "TestEqualSets", "TestSampleIsFair", "TestProductCodes",
	"TestLargeLimits", "TestChurn", "TestProductRanking", "TestBenchFiles", "TestBenchScale$", "TestZoo",
	"TestTextsAndPDFs$", "TestStaleEfAfterAStart$", "TestYellowUntilMeasured$", "TestPagingChangesNoGraph$",
	"TestTokensOpenNothingElse$", "TestFailedCheckpointGivesItsSpaceBack$", "TestAPIPage$", "TestGreenAtStart$",
	"TestSearchSwitches$", "TestProgramOfAnotherModule$", "TestDirectReads$", "TestJSONCoversTheHeap",
	"TestDecodedBytesCoverTheHeap", "TestSchedules$", "TestMistakes$", "TestSilentReplica$", "TestRules$",
	"TestAgainstServers$", "TestCluster$", "TestTenantsAreSeparate$", "TestCheckFindsDamage$",
	"TestImportWaitsForTheIndex$", "TestUsage$", "TestFilterRefuses$", "TestANN", "TestPlot",
	"TestRequestsDoNotGrow$",
}

// slowRaces are patterns for the tests that compute for a quarter of a minute or more with the race
// detector. Only fullLanes runs them with it.
var slowRaces = []string{
	"TestPowerCut$", "TestSalvageDamagedTables$", "TestReclaimInSteps$", "TestReclaimOnlyAfterShrinking$",
	"TestMeasurementIsOvertaken$", "TestLoadOvertakesRoutine$", "TestGreenWithoutIndexing$", "TestMergedPayloads$",
	"TestMemoriesLikeModel$", "TestMemoryRankingIsExact$", "TestIndexKeepsEveryVector$",
	"TestCodesSuitAllWaitingVectors$",
}

// goTests returns a part that runs the Go tests of packages. It does not vet them, because `make
// check` does. On a slow machine with all lanes busy, the package "slowest" needs most of an hour.
// The compiler and the linker save a fifth of their time by collecting garbage less often.
func goTests(name string, packages []string, flags ...string) part {
	command := []string{"go", "test", "-json", "-vet=off", "-timeout=2h", "-toolexec=env GOGC=400"}
	return part{name: name, command: slices.Concat(command, flags, patterns(packages)), read: readGo}
}

// races returns the part that runs the quick tests of packages with the race detector, except for
// the tests whose names begin with one of the patterns in skipped.
func races(packages, skipped []string, flags ...string) part {
	skip := slowTests + "|^(" + strings.Join(skipped, "|") + ")"
	p := goTests("race", packages, append([]string{"-race", "-skip", skip}, flags...)...)
	p.needs = "gcc"
	return p.with("CGO_ENABLED=1")
}

// patterns returns packages as `go test` takes them. The slowest one comes first, so that the
// others run at the same time.
func patterns(packages []string) (args []string) {
	for _, dir := range packages {
		if dir == slowest {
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
