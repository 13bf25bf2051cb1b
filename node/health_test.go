package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/testutil"
)

func healthAt(t testing.TB, at *clusterNode) *health.Cluster {
	t.Helper()
	h, err := at.get().Membership().Health(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func awaitHealthy(t testing.TB, at *clusterNode) (h *health.Cluster) {
	t.Helper()
	testutil.Eventually(t, "a healthy cluster", func() bool { h = healthAt(t, at); return h.Healthy })
	return h
}

func awaitReady(t testing.TB, c *clusterNode) {
	t.Helper()
	testutil.Eventually(t, "the node is ready", func() bool { n := c.get(); return n != nil && n.Membership().Ready() == nil })
}

// filled creates the collection c, puts ten points into each shard, and returns its placement.
func filled(t *testing.T, at *clusterNode, shards, copies int) []api.ShardPlacement {
	t.Helper()
	placement := createDistributed(t, at, shards, copies)
	for _, p := range placement {
		fill(t, at, p, 10)
	}
	return placement
}

// intact checks that the shards of filled have their points, and accept writes.
func intact(t *testing.T, at *clusterNode) {
	t.Helper()
	for _, p := range placementOf(t, at) {
		has(t, at, p, 10)
		fill(t, at, p, 1)
	}
}

func refused(t *testing.T, err error, kind api.Kind, text string) {
	t.Helper()
	if err == nil || api.KindOf(err) != kind || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want a refusal with %q", err, text)
	}
}

// TestReplaceNodesOneByOne gives each node an empty disk, and goes on as soon as the node is ready.
func TestReplaceNodesOneByOne(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		filled(t, nodes[0], 2, 3)
		if err := nodes[0].get().Engine().CreateTeam(t.Context(), "red", 3); err != nil {
			t.Fatal(err)
		}
		awaitHealthy(t, nodes[0])
		for i, c := range nodes {
			c.shut()
			c.dir, c.cluster.Join = tempDir(t), []string{nodes[(i+1)%3].address(), nodes[(i+2)%3].address()}
			c.start()
			awaitReady(t, c)
			h := c.get().Membership().LastHealth()
			for _, g := range h.Groups {
				if len(h.Groups) != 4 || len(g.Copies) != 3 || g.Copy(c.get().cluster.Self()) == nil || g.Voters() != 3 {
					t.Fatalf("node %d is ready without its copies: %+v", i, h.Groups)
				}
			}
		}
		intact(t, nodes[0])
	})
}

// TestRemoveMovesCopies removes the leader. Groups of one copy or two would not survive its loss.
func TestRemoveMovesCopies(t *testing.T) {
	for copies := 1; copies <= 2; copies++ {
		t.Run(fmt.Sprint(copies, " copies"), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				nodes := newTestCluster(t, 3)
				filled(t, nodes[0], 3, copies)
				if err := nodes[0].get().Engine().CreateTeam(t.Context(), "red", copies); err != nil {
					t.Fatal(err)
				}
				leaving := leaderOf(t, nodes)
				if err := leaving.get().Membership().RemovePeer(t.Context(), leaving.get().cluster.Self(), false); err != nil {
					t.Fatal(err)
				}
				leaving.shut()
				stays := nodes[(slices.Index(nodes, leaving)+1)%3]
				for _, g := range healthAt(t, stays).Distributed() {
					if len(g.Copies) != copies || g.Voters() != copies || g.Stuck() {
						t.Errorf("after the removal: %+v", g)
					}
				}
				intact(t, stays)
			})
		})
	}
}

// TestRemoveWithTooFewNodes: a running node has a copy that no other node can take.
func TestRemoveWithTooFewNodes(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 2)
		filled(t, nodes[0], 1, 2)
		m, id := nodes[0].get().Membership(), nodes[1].get().cluster.Self()
		refused(t, m.RemovePeer(t.Context(), id, false), api.KindConflict,
			`shard 0 of collection "c" would have fewer than its 2 copies`)
		awaitHealthy(t, nodes[0])
		if err := m.RemovePeer(t.Context(), id, true); err != nil {
			t.Fatal(err)
		}
		nodes[1].shut()
		intact(t, nodes[0])
		refused(t, m.RemovePeer(t.Context(), m.Self(), true), api.KindConflict, "no majority")
		if h := healthAt(t, nodes[0]); h.Healthy || h.Distributed()[0].Wanted != 2 {
			t.Errorf("with one of two copies: %+v", h.Groups)
		}
		describeNode(t, nodes[0].address()).run()
		awaitHealthy(t, nodes[0])
		if g := healthAt(t, nodes[0]).Distributed()[0]; g.Current != 2 {
			t.Errorf("after a node has joined: %+v", g)
		}
	})
}

// TestMissingCopiesStayWanted shrinks a cluster with a loss of two copies. The shard must want them
// until it has them, also if it moves or gets only one of them.
func TestMissingCopiesStayWanted(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		filled(t, nodes[0], 1, 3)
		remove := func(at, c *clusterNode, acceptLoss bool) {
			testutil.Must(t, at.get().Membership().RemovePeer(t.Context(), c.get().cluster.Self(), acceptLoss))
			c.shut()
		}
		has := func(at *clusterNode, current int) {
			t.Helper()
			testutil.Eventually(t, fmt.Sprint(current, " current copies"), func() bool { return healthAt(t, at).Distributed()[0].Current == current })
			if g := healthAt(t, at).Distributed()[0]; g.Wanted != 3 {
				t.Fatalf("with %d copies: %+v", current, g)
			}
		}
		remove(nodes[0], nodes[2], true)
		remove(nodes[0], nodes[1], true)
		last := describeNode(t, nodes[0].address()).run()
		votes(t, last, 2)
		refused(t, last.get().Membership().RemovePeer(t.Context(), last.get().cluster.Self(), false), api.KindConflict,
			"fewer than its 3 copies")
		remove(last, nodes[0], true)
		has(last, 1)
		for current := 2; current <= 3; current++ {
			describeNode(t, last.address()).run()
			has(last, current)
		}
		intact(t, last)
	})
}

// TestAbsentNodeWithTheOnlyCopy: neither a request nor a long absence removes the node, unless the
// operator accepts the loss.
func TestAbsentNodeWithTheOnlyCopy(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var nodes []*clusterNode
		var join []string
		for range 4 {
			c := describeNode(t, join...)
			c.cluster.RemoveAfter, c.cluster.ReplaceAfter = 3*time.Second, time.Second
			nodes, join = append(nodes, c.run()), []string{c.address()}
			votes(t, nodes[0], len(nodes))
		}
		p := filled(t, nodes[0], 1, 1)[0]
		id, away, rest := p.Nodes[0], numbered(t, nodes, p.Nodes[0]), without(nodes, p)
		away.shut()
		testutil.Eventually(t, "it is overdue", func() bool { return leaderOf(t, rest).get().cluster.Overdue() == 1 })
		m := rest[0].get().Membership()
		refused(t, m.RemovePeer(t.Context(), id, false), api.KindConflict,
			`shard 0 of collection "c" would lose its only copy`)
		if info, err := rest[0].get().Engine().ReachableInfo("c"); err != nil || info.Status != api.StatusRed {
			t.Errorf("the collection is %s: %v", info.Status, err)
		}
		if err := m.RemovePeer(t.Context(), id, true); err != nil {
			t.Fatal(err)
		}
		if g := healthAt(t, rest[0]).Group(p.Shard); g.Status != health.Lost {
			t.Errorf("after the removal: %+v", g)
		}
		away.start() // it was not lost after all
		awaitHealthy(t, rest[0])
		intact(t, rest[0])
	})
}

// TestLeavingNodeGetsNoCopies holds up a removal, and then aborts it.
func TestLeavingNodeGetsNoCopies(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		db, m, id := nodes[0].get().Engine(), nodes[0].get().Membership(), nodes[2].get().cluster.Self()
		if err := db.CreateTeam(t.Context(), "all", 3); err != nil { // this copy cannot move
			t.Fatal(err)
		}
		if err := nodes[0].get().replica.DB.MarkLeaving(t.Context(), id, nil); err != nil {
			t.Fatal(err)
		}
		for _, p := range createDistributed(t, nodes[0], 3, 1) {
			if p.Nodes[0] == id {
				t.Errorf("shard %d is on the leaving node", p.Shard)
			}
			p.Nodes = []uint64{id}
			refused(t, m.MoveShard(t.Context(), "c", p), api.KindConflict, "is leaving")
		}
		refused(t, nodes[0].get().replica.DB.PlaceTeam(t.Context(), "late", 0, []uint64{id}), api.KindConflict, "is leaving")
		nodes[2].shut()
		nodes[2].start()
		awaitReady(t, nodes[2])
		if h := healthAt(t, nodes[2]); h.Healthy || !h.Node(id).Leaving {
			t.Errorf("after a restart: %+v", h.Nodes)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second) // in virtual time
		defer cancel()
		refused(t, nodes[0].get().cluster.AwaitRemoval(ctx, id), api.KindTimeout, "still a member, with 1 copies")
		if err := m.AbortRemoval(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		awaitHealthy(t, nodes[0])
		refused(t, m.AbortRemoval(t.Context(), id), api.KindNotFound, "leaving")
	})
}

// TestProbes cuts a node off, and then restarts it alone.
func TestProbes(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		filled(t, nodes[0], 1, 3)
		cut := nodes[2]
		awaitReady(t, cut)
		m := cut.get().Membership()
		testutil.Eventually(t, "it is connected", func() bool { return m.Connected().Err() == nil })
		cut.now.station.cut()
		testutil.Eventually(t, "it notices that it is cut off", func() bool { return m.Connected().Err() != nil })
		testutil.Eventually(t, "the collection is yellow", func() bool {
			info, err := nodes[0].get().Engine().CollectionInfo("c")
			return err == nil && info.Status == api.StatusYellow
		})
		if h := healthAt(t, nodes[0]); h.Healthy || h.Node(nodes[0].get().cluster.Self()).MayStop || nodes[0].get().Membership().Connected().Err() != nil {
			t.Errorf("the others see %+v", h)
		}
		cut.now.station.mend()
		testutil.Eventually(t, "it is connected again", func() bool { return m.Connected().Err() == nil })

		for _, c := range nodes {
			c.shut()
		}
		cut.start()
		awaitReady(t, cut) // otherwise a script that starts one node after the other would hang
		if cut.get().Membership().Connected().Err() == nil {
			t.Error("a node without a majority would get requests")
		}
	})
}

// TestTwoCopiesLoseOne: the health tells of a shard that has lost its majority, and the new node
// does not wait for it.
func TestTwoCopiesLoseOne(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var nodes []*clusterNode
		var join []string
		for range 3 {
			c := describeNode(t, join...)
			c.cluster.RecoverAfter = time.Hour // the shard stays lost
			nodes = append(nodes, c.run())
			join = []string{nodes[0].address()}
		}
		for _, c := range nodes {
			votes(t, c, 3)
		}
		p := filled(t, nodes[0], 1, 2)[0]
		lost, other := numbered(t, nodes, p.Nodes[1]), without(nodes, p)[0]
		lost.shut()
		lost.dir, lost.cluster.Join = tempDir(t), []string{other.address()}
		lost.start()
		awaitReady(t, lost)
		g := healthAt(t, other).Group(p.Shard)
		if g.Status != health.Lost || g.Current != 0 {
			t.Errorf("the shard: %+v", g)
		}
	})
}
