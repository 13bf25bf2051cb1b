package node

import (
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/storage"
)

// forgetVersion removes the command version from the data of a stopped node, so that they look like
// data of a release without versions.
func (c *clusterNode) forgetVersion() {
	c.t.Helper()
	store, err := storage.Open(storage.Options{Dir: c.dir})
	if err != nil {
		c.t.Fatal(err)
	}
	defer store.Close()
	b := store.NewBatch()
	b.DeleteMeta("version")
	durable, err := b.Commit()
	if err == nil {
		err = durable()
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// TestVersionIsRaisedWhenAllKnowIt checks that a cluster starts to use newer commands as soon
// as all members know them, and not before.
func TestVersionIsRaisedWhenAllKnowIt(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		for _, c := range nodes {
			if v := c.get().replica.DB.Version(); v != engine.CommandVersion {
				t.Errorf("version %d is active in a new cluster, want %d", v, engine.CommandVersion)
			}
			c.shut()
		}
		for _, c := range nodes {
			c.forgetVersion()
			c.cluster.UpgradeWait = 200 * time.Millisecond
		}
		nodes[0].start()
		nodes[1].start()
		leader := leaderOf(t, nodes[:2])
		testutil.Eventually(t, "the leader hears of the other one", func() bool {
			return len(leader.get().cluster.Gossip().Members()) >= 2
		})
		if known := leader.get().cluster.CommonVersion(); known != 0 {
			t.Errorf("all are said to know version %d, and one is away", known)
		}
		nodes[2].start()
		for _, c := range nodes {
			testutil.Eventually(t, "the version is raised",
				func() bool { return c.get().replica.DB.Version() == engine.CommandVersion })
		}
		older := cluster.JoinRequest{ID: "1", Address: "127.0.0.1:1", Commands: engine.CommandVersion - 1}
		if err := leader.get().cluster.Admit(t.Context(), older); api.CodeOf(err) != api.CodeUpgrade {
			t.Errorf("a node that does not know what is in the log may join: %v", err)
		}
	})
}

// TestFirstUpgradedNodeGetsReady checks that a node sees the leaders on nodes of the oldest
// supported version. A rolling upgrade waits for that before it restarts the next node.
func TestFirstUpgradedNodeGetsReady(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		filled(t, nodes[0], 1, 3)
		for _, c := range nodes {
			c.shut()
		}
		older, upgraded := nodes[:2], nodes[2]
		for _, c := range older {
			c.cluster.WithoutReports = true
			c.start()
		}
		intact(t, leaderOf(t, older))
		upgraded.start()
		awaitReady(t, upgraded)
		awaitHealthy(t, upgraded)
	})
}

// TestDeadNodeDoesNotBlockAnUpgrade checks that a node can be removed before the command that marks
// leaving nodes is active. The version cannot rise while that node is a member.
func TestDeadNodeDoesNotBlockAnUpgrade(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		dead := nodes[2].get().cluster.Self()
		for _, c := range nodes {
			c.shut()
		}
		for _, c := range nodes[:2] {
			c.forgetVersion()
			c.cluster.UpgradeWait = 200 * time.Millisecond
			c.start()
		}
		leader := leaderOf(t, nodes[:2]).get()
		if err := leader.Membership().RemovePeer(t.Context(), dead, false); err != nil {
			t.Fatal(err)
		}
		testutil.Eventually(t, "the version is raised",
			func() bool { return leader.replica.DB.Version() == engine.CommandVersion })
	})
}
