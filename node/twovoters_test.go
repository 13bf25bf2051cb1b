package node

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// TestTwoVoters restores shards on one node and adds a second one. At first the network is so slow
// that elections and transfers of leadership fail. In the end, each shard must have a leader and
// two copies.
func TestTwoVoters(t *testing.T) { testTwoVoters(t, 1) }

// TestLongTwoVoters tries many seeds, to find rare sequences of events.
func TestLongTwoVoters(t *testing.T) {
	testutil.Long(t)
	testTwoVoters(t, 30)
}

func testTwoVoters(t *testing.T, runs int) {
	seeded(t, runs, func(t *testing.T, rng *rand.Rand) {
		before := newTestCluster(t, 2)[0]
		const shards, points = 6, 10
		for _, p := range createDistributed(t, before, shards, 2) {
			fill(t, before, p, points)
		}
		backup, _, err := backUp(t.Context(), t, before)
		if err != nil {
			t.Fatal(err)
		}
		upTo := func(most time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(most))) }
		one := restored(t, backup)
		two := newClusterNode(t, one.address())
		for range 10 {
			networkOf(t).setLatency(upTo(2 * time.Second))
			time.Sleep(upTo(5 * time.Second))
			if rng.IntN(4) == 0 {
				n := []*clusterNode{one, two}[rng.IntN(2)]
				n.shut()
				time.Sleep(upTo(5 * time.Second))
				n.start()
			}
		}
		networkOf(t).setLatency(latencyMax)
		testutil.Eventually(t, "each shard has its copies and a leader", func() bool {
			return !slices.ContainsFunc(placementOf(t, one), func(p api.ShardPlacement) bool {
				return len(p.Nodes) != 2 || len(nodesOf(t, one, p)) != 2
			})
		})
		for _, p := range placementOf(t, one) {
			has(t, two, p, points)
		}
	})
}
