package node

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node/internal/cluster"
)

// placedOn creates a shard and returns it with the nodes that keep it, the leader first. The other
// nodes follow them.
func placedOn(t *testing.T, nodes []*clusterNode, copies int) (api.ShardPlacement, []*clusterNode) {
	t.Helper()
	p := createDistributed(t, nodes[0], 1, copies)[0]
	var keepers []*clusterNode
	for _, id := range p.Nodes {
		keepers = append(keepers, numbered(t, nodes, id))
	}
	fill(t, keepers[0], p, 1)
	testutil.Eventually(t, "the first node leads the shard", leadsShard(p, keepers[0]))
	everyCopy(t, keepers, p, 1)
	return p, append(keepers, without(nodes, p)...)
}

// killAfterWrite fills a shard and kills its leader, before the other copies learn that the points
// are committed.
func killAfterWrite(t *testing.T, leader *clusterNode, p api.ShardPlacement, points int) {
	t.Helper()
	fill(t, leader, p, points)
	leader.mayEnd = true
	leader.kill()
}

// TestTwoCopiesHeal: the leader of two copies fails right after a write. The other copy must answer
// reads and backups with that write, and take writes again once the first is lost for good.
func TestTwoCopiesHeal(t *testing.T) {
	f := func(name string, lose func(t *testing.T, lost, other *clusterNode)) {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				p, nodes := placedOn(t, newTestCluster(t, 3), 2)
				lost, other := nodes[0], nodes[2]
				killAfterWrite(t, lost, p, 10)
				has(t, other, p, 10)
				backup, _, err := backUp(t.Context(), t, other)
				if err != nil {
					t.Fatal(err)
				}
				lose(t, lost, other)
				fill(t, other, p, 20)
				testutil.Eventually(t, "two copies", func() bool { return len(nodesOf(t, other, p)) == 2 })
				has(t, other, p, 20)
				has(t, restored(t, backup), p, 10)
			})
		})
	}
	f("lost disk", func(t *testing.T, lost, other *clusterNode) {
		lost.dir, lost.cluster.Join = describeNode(t).dir, []string{other.address()}
		lost.start()
	})
	f("removed", func(t *testing.T, lost, other *clusterNode) {
		gone, err := cluster.OpenIdentity(lost.dir)
		if err == nil {
			err = other.get().Membership().RemovePeer(t.Context(), gone.ID, false)
		}
		if err != nil {
			t.Fatal(err)
		}
	})
	f("lost folder", func(t *testing.T, lost, _ *clusterNode) {
		if err := os.RemoveAll(filepath.Join(lost.dir, shardsDir)); err != nil {
			t.Fatal(err)
		}
		lost.start()
	})
}

// TestTwoCopiesHealDuringChange: one of a team's two copies is lost, and the other begins a change
// of members that it cannot commit. A node that had a copy long ago must not prevent the recovery.
func TestTwoCopiesHealDuringChange(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 4)
		n := nodes[0].get() // it leads the cluster, so it moves the team before it misses a copy
		if err := (Teams{n}).Create(t.Context(), "team", 2); err != nil {
			t.Fatal(err)
		}
		move := func(to *clusterNode) {
			t.Helper()
			team := n.replica.DB.Teams()[0]
			team.Nodes = []uint64{n.cluster.Self(), to.get().cluster.Self()}
			if err := (Teams{n}).Move(t.Context(), team); err != nil {
				t.Fatal(err)
			}
		}
		// A node that had a copy before would rightly count as one that may have lost writes.
		fresh := without(nodes[1:], n.replica.DB.Teams()[0].ShardPlacement)[0]
		others := slices.DeleteFunc(slices.Clone(nodes[1:]), func(c *clusterNode) bool { return c == fresh })
		lost := others[1]
		for _, to := range others { // the first move finds no leader yet
			move(to)
			testutil.Eventually(t, "the end of the move", func() bool {
				h := healthAt(t, nodes[0])
				return h.Healthy && h.Distributed()[0].Leader == n.cluster.Self()
			})
		}
		lost.mayEnd = true
		lost.kill()
		move(fresh)
		lost.dir, lost.cluster.Join = describeNode(t).dir, []string{nodes[0].address()}
		lost.start()
		testutil.Eventually(t, "a write to the team", func() bool { return taskOfTeam(briefly(t), n, 1) == nil })
	})
}

// TestRecoverShard: two of three copies fail. Reads and backups must not pretend to be complete,
// and recovery needs the operator's consent. The old copies later come back together, and must not
// continue their group. Neither may an old disk of the survivor begin the new group again.
func TestRecoverShard(t *testing.T) {
	virtual(t, func(t *testing.T) {
		p, nodes := placedOn(t, newTestCluster(t, 5), 3)
		lost, survivor, other := nodes[:2], nodes[2], nodes[3]
		recoverShard := func(acceptLoss bool, refusal string) {
			t.Helper()
			err := other.get().Membership().RecoverShard(t.Context(), p, acceptLoss)
			if (err != nil) != (refusal != "") || err != nil && !strings.Contains(err.Error(), refusal) {
				t.Fatalf("got %v, want %q", err, refusal)
			}
		}
		recoverShard(true, "needs no recovery")
		oldDisk := survivor.copy()
		lost[1].shut()
		killAfterWrite(t, lost[0], p, 10)

		if n, err := shardAt(other, p).Count(briefly(t), "c", nil); api.CodeOf(err) != api.CodeShardUnavailable {
			t.Errorf("a read without a majority counts %d points: %v", n, err)
		}
		if _, _, err := backUp(briefly(t), t, other); api.CodeOf(err) != api.CodeShardUnavailable {
			t.Errorf("a backup without a majority: %v", err)
		}
		recoverShard(false, "may lack the last writes")
		recoverShard(true, "")
		has(t, other, p, 10)
		fill(t, other, p, 20)
		began := time.Now()
		everyCopy(t, nodes[2:], p, 20)
		if took := time.Since(began); took > time.Minute { // in virtual time
			t.Errorf("the missing copies took %v", took)
		}

		for _, c := range nodes[2:] {
			c.shut()
		}
		for _, c := range lost {
			c.start()
		}
		testutil.Eventually(t, "the old copies have a leader", leadsShard(p, lost...))
		if pointIn("c")(briefly(t), lost[0].get(), 100) == nil {
			t.Error("the old copies have acknowledged a write")
		}
		for _, c := range nodes[2:] {
			c.start()
		}
		for _, c := range nodes {
			testutil.Eventually(t, "the news of the recovery", func() bool { return placementOf(t, c)[0].Group != 0 })
		}
		testutil.Eventually(t, "three copies", func() bool { return len(nodesOf(t, other, p)) == 3 })
		everyCopy(t, nodes[2:], p, 20)

		survivor.shut()
		survivor.dir = oldDisk
		survivor.start()
		fill(t, other, p, 30)
		everyCopy(t, nodes[2:], p, 30)
	})
}

// briefly returns the context of a request that is expected to wait in vain, in virtual time.
func briefly(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
	t.Cleanup(cancel)
	return ctx
}
