package main

import (
	"slices"
	"strings"
)

// This file says which tests run with the race detector. It makes them ten times as slow, and finds
// something only where goroutines share memory.

// corePackages are the packages whose goroutines share the data of a server. Every change runs
// their quick tests with the detector.
var corePackages = []string{
	"replication", "replication/raftgroup", "replication/logstore", "replication/transport",
	"engine", "engine/internal/vectorindex", "storage", "memory",
	"scheduler", "scheduler/internal/outbox", "scheduler/cron", "scheduler/webhook",
	"internal/auth", "internal/admission", "internal/quota", "internal/service",
	"node/internal/cluster", "server", "server/tcp", "worker", "test/system",
}

// otherRacePackages returns the other packages of the product that use locks or atomic values.
func otherRacePackages(packages []goPackage) (dirs []string) {
	tools := []string{benchFolder, "cmd", "test"}
	// These use sync only for pools of buffers and for values that they compute once.
	unshared := []string{"internal/payload", "models/embedding/bert", "scheduler/internal/affinity", "scheduler/internal/classify"}

	for _, p := range packages {
		shares := p.locks && !slices.Contains(unshared, p.dir) && !withinAny(p.dir, tools)
		runsElsewhere := p.dir == nodePackage || slices.Contains(corePackages, p.dir)
		if p.hasTests && shares && !runsElsewhere {
			dirs = append(dirs, p.dir)
		}
	}
	return dirs
}

// nodeRaces are the tests of whole nodes that run with the detector. Each lets several parts of a
// node work at once. Like the next lists, it has patterns for the beginnings of names.
var nodeRaces = []string{
	// Searches and writes, beside work in the background.
	"TestChangeOfCodesBesideSearchesAndWrites$", "TestStopWhileCodesChange$", "TestUpdatesUnderSearches$",
	"TestNoSearchMeetsHalfAnUpdate$", "TestQueriesWhilePointsMove$", "TestVectorNamesComeAndGo$",
	"TestModelChangeWithWritersAndCrash$", "TestSnapshotsUnderWrites$", "TestReadsWhileReplaced$",
	// Shards.
	"TestConcurrentAttempts$", "TestCopiesWhileResharding$", "TestCopiesWhileSpreading$", "TestMoveShard$",
	"TestShardKeysInCluster$", "TestDistributedDocuments$", "TestSlowReadsRunTogether$", "TestPurgeOfCluster$",
	// Members and leaders.
	"TestGrowFromOneServer$", "TestReplaceNodesOneByOne$", "TestAllAddressesChange$", "TestRollingUpgrade$",
	"TestRelayTakesTheDetour$", "TestCutOffNodeEndsStreams$", "TestPendingWriteOutlivesItsNode$",
	"TestNextLeaderFindsFacts$", "TestGuardAfterLeaderChange$", "TestWebhooksAfterLeaderChange$", "TestLedger$",
	// Tasks and protocols.
	"TestTasksConcurrently$", "TestTeamOverTCP$", "TestTeamLeaderLost$", "TestBackupUnderCompletions$",
	"TestTokenEndsStreamsAndWaits$", "TestOtherPorts$",
}

// slowRaces are the tests of corePackages that compute for a quarter of a minute or more with the
// detector. Only fullLanes runs them with it.
var slowRaces = []string{
	"TestPowerCut$", "TestReclaimInSteps$", "TestReclaimOnlyAfterShrinking$", "TestMeasurementIsOvertaken$",
	"TestLoadOvertakesRoutine$", "TestGreenWithoutIndexing$", "TestIndexKeepsEveryVector$",
	"TestCodesSuitAllWaitingVectors$",
}

// sequentialTests never run with the detector. They mostly compute in a single goroutine. Two of
// them measure allocations, which the detector makes larger. With the detector, Pebble records a
// stack for each read from a table, so measuring a recall takes minutes.
var sequentialTests = []string{
	"TestRecall", "TestGroupsAreFull", "TestPowerCuts", "TestFilteredRecall", "TestProductCodes",
	"TestLargeLimits", "TestChurn", "TestProductRanking", "TestZoo", "TestStaleEfAfterAStart$",
	"TestYellowUntilMeasured$", "TestPagingChangesNoGraph$", "TestFailedCheckpointGivesItsSpaceBack$",
	"TestDirectReads$", "TestJSONCoversTheHeap", "TestDecodedBytesCoverTheHeap", "TestSchedules$",
	"TestMistakes$", "TestSilentReplica$", "TestCluster$", "TestUsage$", "TestFilterRefuses$",
	"TestSalvageDamagedTables$", "TestMergedPayloads$", "TestMemoriesLikeModel$",
	"TestMemoryRankingIsExact$",
}

// anyOf returns the pattern for the tests whose names begin with one of the given patterns.
func anyOf(tests []string) string { return "^(" + strings.Join(tests, "|") + ")" }

// skipping returns the pattern for the slow tests, and for those in the lists.
func skipping(lists ...[]string) string { return slowTests + "|" + anyOf(slices.Concat(lists...)) }
