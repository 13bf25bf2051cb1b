package node

import (
	"slices"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/engine/enginetest"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/node/internal/replica"
)

// nextVersion stands for the version of the next release.
const nextVersion = logversion.Newest + 1

// upgrade restarts a node as a program that knows nextVersion.
func (c *clusterNode) upgrade() {
	c.t.Helper()
	c.shut()
	c.cluster.UpgradeWait = 200 * time.Millisecond
	c.configure = func(config *Config) { config.newestVersion = nextVersion }
	c.start()
}

// eachLog calls fn with the DB of each of the node's logs, and returns their number.
func (c *clusterNode) eachLog(fn func(*engine.DB)) (logs int) {
	n := c.get()
	fn(n.replica.DB)
	n.cluster.Shards().EachOpen(func(r *replica.Replica) {
		fn(r.DB)
		logs++
	})
	return logs + 1
}

// TestRollingUpgrade checks that the logs of the cluster, of a shard and of a team accept newer
// commands as soon as all members know them, and not before.
func TestRollingUpgrade(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const logs = 3
		nodes := newTestCluster(t, 3)
		filled(t, nodes[0], 1, 3)
		teams, _ := nodes[0].get().Teams()
		if err := teams.Create(t.Context(), "team", 3); err != nil {
			t.Fatal(err)
		}
		command := enginetest.NeedingVersion(nextVersion)
		for _, c := range nodes[:2] {
			c.upgrade()
			awaitReady(t, c)
		}
		awaitHealthy(t, nodes[0])
		if known := leaderOf(t, nodes).get().cluster.CommonVersion(); known > logversion.Newest {
			t.Errorf("all are said to know version %d, and one is not upgraded", known)
		}
		asked := nodes[0].eachLog(func(db *engine.DB) {
			if _, err := db.Propose(t.Context(), 0, command); api.CodeOf(err) != api.CodeUpgrade {
				t.Errorf("a command that one node does not know: %v", err)
			}
		})
		if asked != logs {
			t.Fatalf("the node has %d logs, want %d", asked, logs)
		}

		nodes[2].upgrade()
		for _, c := range nodes {
			testutil.Eventually(t, "all logs raise their version", func() bool {
				raised := true
				return c.eachLog(func(db *engine.DB) { raised = raised && db.Version() == nextVersion }) == logs && raised
			})
		}
		awaitHealthy(t, nodes[0])
		nodes[0].eachLog(func(db *engine.DB) {
			if _, err := db.Propose(t.Context(), 0, command); err != nil {
				t.Errorf("a command that all nodes know: %v", err)
			}
		})
		intact(t, nodes[0])
		older := cluster.JoinRequest{ID: "1", Address: "127.0.0.1:1", Commands: logversion.Newest}
		if err := nodes[0].get().cluster.Admit(t.Context(), older); api.CodeOf(err) != api.CodeUpgrade {
			t.Errorf("a node that does not know what is in the log may join: %v", err)
		}
	})
}

// TestDeadNodeDoesNotBlockAnUpgrade checks that the version does not rise while a member is away,
// and that it does after the member's removal.
func TestDeadNodeDoesNotBlockAnUpgrade(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		dead := nodes[2].get().cluster.Self()
		for _, c := range nodes[:2] {
			c.upgrade()
			awaitReady(t, c)
		}
		nodes[2].shut()
		leader := leaderOf(t, nodes[:2]).get()
		testutil.Eventually(t, "the leader misses a member", func() bool { return leader.cluster.CommonVersion() == 0 })
		if err := leader.Membership().RemovePeer(t.Context(), dead, false); err != nil {
			t.Fatal(err)
		}
		testutil.Eventually(t, "the version is raised", func() bool { return leader.replica.DB.Version() == nextVersion })
	})
}

// TestUpgradeWithoutJoin restarts all nodes without addresses to join. They must find each other by
// the list of members.
func TestUpgradeWithoutJoin(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		for _, c := range nodes {
			c.shut()
			c.cluster.Join = nil
		}
		for _, c := range nodes {
			c.upgrade()
		}
		awaitNextVersion(t, nodes)
	})
}

func awaitNextVersion(t *testing.T, nodes []*clusterNode) {
	t.Helper()
	for _, c := range nodes {
		testutil.Eventually(t, "the version is raised", func() bool { return c.get().replica.DB.Version() == nextVersion })
	}
}

// rollBackAll stops the nodes and rolls them back. Each must refuse with the text, unless it is
// empty.
func rollBackAll(t *testing.T, nodes []*clusterNode, refusal string) {
	t.Helper()
	for _, c := range nodes {
		c.shut()
	}
	for _, c := range nodes {
		err := Rollback(t.Context(), c.dir, func(Checkpoint) error {
			if refusal != "" {
				t.Error("the rollback is about to begin")
			}
			return nil
		})
		if refusal == "" {
			testutil.Must(t, err)
		} else {
			refused(t, err, api.KindConflict, refusal)
		}
	}
}

func TestRollbackOfCluster(t *testing.T) {
	f := func(name string, test func(t *testing.T, nodes []*clusterNode)) {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) { test(t, newTestCluster(t, 3)) })
		})
	}
	upgrade := func(t *testing.T, nodes ...*clusterNode) {
		for _, c := range nodes {
			c.upgrade()
			awaitReady(t, c)
		}
	}
	// place begins to move the only shard to some nodes.
	place := func(t *testing.T, at *clusterNode, to ...uint64) {
		p := placementOf(t, at)[0]
		testutil.Must(t, at.get().replica.DB.PlaceShard(t.Context(), "c", p.Shard, p.Version, to))
	}
	goBack := func(t *testing.T, nodes []*clusterNode) {
		rollBackAll(t, nodes, "")
		for _, c := range nodes {
			c.configure = nil
			c.start()
		}
		awaitHealthy(t, nodes[0])
		intact(t, nodes[0])
	}

	f("changes before and after the upgrade", func(t *testing.T, nodes []*clusterNode) {
		filled(t, nodes[0], 1, 1)
		for _, c := range nodes[:2] {
			place(t, nodes[0], c.get().cluster.Self())
			awaitMoved(t, nodes, c)
		}
		upgrade(t, nodes...)
		testutil.Must(t, nodes[0].get().Engine().CreateTeam(t.Context(), "late", 3))
		awaitNextVersion(t, nodes)
		goBack(t, nodes)
	})
	f("a team is created between two nodes", func(t *testing.T, nodes []*clusterNode) {
		upgrade(t, nodes[0])
		testutil.Must(t, nodes[0].get().Engine().CreateTeam(t.Context(), "red", 3))
		awaitHealthy(t, nodes[0])
		upgrade(t, nodes[1:]...)
		awaitNextVersion(t, nodes)
		rollBackAll(t, nodes, `team "red" was created`)
	})
	f("a move has begun before the first node", func(t *testing.T, nodes []*clusterNode) {
		filled(t, nodes[0], 1, 1)
		place(t, nodes[0], nodes[1].get().cluster.Self())
		awaitMoved(t, nodes, nodes[1])

		nodes[1].shut() // so the move cannot end
		place(t, nodes[0], nodes[0].get().cluster.Self())
		upgrade(t, nodes[0])
		nodes[1].start()
		awaitMoved(t, nodes, nodes[0])
		upgrade(t, nodes[1:]...)
		awaitNextVersion(t, nodes)
		rollBackAll(t, nodes, `collection "c" was being moved`)
	})
	// The first node's checkpoint has it as the shard's only voter. After a rollback it would elect
	// itself, although the second node has later entries.
	sourceFirst := func(t *testing.T, nodes []*clusterNode, to ...uint64) {
		filled(t, nodes[0], 1, 1)
		place(t, nodes[0], nodes[0].get().cluster.Self())
		awaitMoved(t, nodes, nodes[0])

		nodes[1].shut() // so it cannot get its copy
		place(t, nodes[0], to...)
		upgrade(t, nodes[0])
		nodes[1].start()
		awaitHealthy(t, nodes[0])
		upgrade(t, nodes[1:]...)
		awaitNextVersion(t, nodes)
		rollBackAll(t, nodes, `collection "c" was being moved`)
	}
	f("a shard is leaving the first node", func(t *testing.T, nodes []*clusterNode) {
		sourceFirst(t, nodes, nodes[1].get().cluster.Self())
	})
	f("a shard of the first node is getting another copy", func(t *testing.T, nodes []*clusterNode) {
		sourceFirst(t, nodes, nodes[0].get().cluster.Self(), nodes[1].get().cluster.Self())
	})
	f("a shard has got another copy before the upgrade", func(t *testing.T, nodes []*clusterNode) {
		filled(t, nodes[0], 1, 2)
		place(t, nodes[0], nodes[0].get().cluster.Self(), nodes[1].get().cluster.Self(), nodes[2].get().cluster.Self())
		awaitHealthy(t, nodes[0])
		upgrade(t, nodes...)
		awaitNextVersion(t, nodes)
		goBack(t, nodes)
	})
	f("a node crashes before its store has a new team", func(t *testing.T, nodes []*clusterNode) {
		upgrade(t, nodes[:2]...)
		testutil.Must(t, nodes[0].get().Engine().CreateTeam(t.Context(), "red", 3))
		awaitHealthy(t, nodes[0])
		nodes[2].kill()
		upgrade(t, nodes[2])
		awaitNextVersion(t, nodes)
		rollBackAll(t, nodes, "stopped before it had applied")
	})
	f("a node keeps no checkpoint", func(t *testing.T, nodes []*clusterNode) {
		upgrade(t, nodes[:2]...)
		nodes[2].shut()
		nodes[2].cluster.UpgradeWait = nodes[0].cluster.UpgradeWait
		nodes[2].configure = func(c *Config) { c.newestVersion, c.SkipCheckpoint = nextVersion, true }
		nodes[2].start()
		awaitNextVersion(t, nodes)
		rollBackAll(t, nodes[:2], "kept no checkpoint")
	})
	f("a collection is resharded between two nodes", func(t *testing.T, nodes []*clusterNode) {
		createDistributed(t, nodes[0], 1, 1)
		upgrade(t, nodes[0])
		reshardToTwo(t, nodes[0])
		upgrade(t, nodes[1:]...)
		awaitNextVersion(t, nodes)
		rollBackAll(t, nodes, `collection "c" was created, deleted, moved, resharded`)
	})
	f("a collection is resharded after the last node", func(t *testing.T, nodes []*clusterNode) {
		filled(t, nodes[0], 1, 1)
		upgrade(t, nodes...)
		reshardToTwo(t, nodes[0])
		awaitNextVersion(t, nodes)
		goBack(t, nodes)
	})
	f("a node is removed between two nodes", func(t *testing.T, nodes []*clusterNode) {
		upgrade(t, nodes[0])
		removed := nodes[2].get().cluster.Self()
		nodes[2].shut()
		testutil.Must(t, leaderOf(t, nodes[:2]).get().Membership().RemovePeer(t.Context(), removed, false))
		upgrade(t, nodes[1])
		awaitNextVersion(t, nodes[:2])
		rollBackAll(t, nodes[:2], "joined, left or kept no checkpoint")
	})
	f("a node joins and restarts before the migration", func(t *testing.T, nodes []*clusterNode) {
		filled(t, nodes[0], 1, 3)
		late := describeNode(t, nodes[0].address())
		all := append(slices.Clone(nodes), late)
		for _, c := range all {
			c.cluster.UpgradeWait = time.Hour
			c.configure = func(config *Config) { config.newestVersion = nextVersion }
		}
		for _, c := range nodes {
			c.shut()
			c.start()
			awaitReady(t, c)
		}
		votes(t, late.run(), len(all))

		upgrade(t, late) // makes a checkpoint
		upgrade(t, nodes...)
		awaitNextVersion(t, all)
		rollBackAll(t, []*clusterNode{late}, "leave it out")
		goBack(t, nodes)
	})
	f("the cluster has not migrated", func(t *testing.T, nodes []*clusterNode) {
		upgrade(t, nodes[0])
		rollBackAll(t, nodes[:1], "has not migrated")
	})
}

// reshardToTwo gives the collection c two shards, and waits for the end.
func reshardToTwo(t *testing.T, at *clusterNode) {
	t.Helper()
	testutil.Must(t, at.get().Engine().Reshard(t.Context(), "c", api.Reshard{Shards: 2}))
	testutil.Eventually(t, "there are two shards", func() bool { return len(placementOf(t, at)) == 2 })
	awaitHealthy(t, at)
}

// awaitMoved waits until only one node has the first shard of the collection c.
func awaitMoved(t *testing.T, nodes []*clusterNode, to *clusterNode) {
	t.Helper()
	shard := placementOf(t, to)[0].Shard
	for _, c := range nodes {
		testutil.Eventually(t, "the shard has moved", func() bool { return c.get().cluster.Shards().Has(shard) == (c == to) })
	}
}

// TestRollbackAfterChangeOfModel switches the model between two checkpoints. After a rollback, the
// shards of the earlier one would switch without having the new vectors.
func TestRollbackAfterChangeOfModel(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := changeCluster(t, seededModel{name: "new", weights: 2, dim: oldModel.dim})
		changeBenchAt(t, nodes[0]).fillCopies(3, 1, 10)

		for i, c := range nodes {
			withModels := c.configure
			c.shut()
			c.cluster.UpgradeWait = 200 * time.Millisecond
			c.configure = func(config *Config) {
				withModels(config)
				config.newestVersion = nextVersion
			}
			c.start()
			awaitReady(t, c)

			if i == 0 {
				b := changeBenchAt(t, c)
				must(b.ChangeModel(background, "c", api.ModelChange{Model: "old", Using: "v"}))
				b.await(changeEnded)
			}
		}
		awaitNextVersion(t, nodes)
		rollBackAll(t, nodes, `collection "c" was`)
	})
}
