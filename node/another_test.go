package node

import (
	"log/slog"
	"slices"
	"testing"
	"time"
)

// TestAnotherClusterAtTheAddress starts a node that joins at an address which now belongs to
// another cluster with the same name and secret. Containers often get an address that another one
// had. Each cluster must keep its own data.
func TestAnotherClusterAtTheAddress(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		create(t, nodes[0].get().Engine(), "c", 2)
		for _, c := range nodes {
			c.shut()
		}
		other := describeNode(t)
		other.cluster.Listen = nodes[0].address()
		other.run()
		create(t, other.get().Engine(), "other", 2)

		left := nodes[2]
		recoverNode(t, left)
		left.start()
		leaderOf(t, []*clusterNode{left})
		apart(t, left, "c")
		apart(t, other, "other")
	})
}

// TestLostNodesComeBack starts two nodes with their old data after the third has recovered without
// them. They are a majority of the old cluster. The recovered node must keep its newer data.
func TestLostNodesComeBack(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		create(t, nodes[0].get().Engine(), "c", 2)
		for _, c := range nodes {
			c.shut()
		}
		left := nodes[2]
		recoverNode(t, left)
		left.start()
		leaderOf(t, []*clusterNode{left})
		create(t, left.get().Engine(), "newer", 2)
		for _, c := range nodes[:2] {
			c.start()
		}
		leaderOf(t, nodes[:2])
		create(t, nodes[0].get().Engine(), "older", 2)
		apart(t, left, "c", "newer")
	})
}

// recoverNode makes a node that is not running the only member of its cluster.
func recoverNode(t testing.TB, c *clusterNode) {
	t.Helper()
	own, station := c.cluster, c.net.station()
	own.Dial, own.NewListener = station.dial, station.listen
	if err := Recover(Config{DataDir: c.dir, Cluster: &own, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
}

// apart checks that a node is still the only member of its cluster after a minute, and has exactly
// the given collections.
func apart(t testing.TB, c *clusterNode, collections ...string) {
	t.Helper()
	time.Sleep(time.Minute) // in virtual time
	got := c.get().Engine().Collections()
	slices.Sort(got)
	peers, err := c.get().Membership().Peers(t.Context())
	if err != nil || len(peers) != 1 || !peers[0].Leader || !slices.Equal(got, collections) {
		t.Errorf("the node has the collections %q instead of %q, and the members %+v: %v", got, collections, peers, err)
	}
}

// TestRecoverDistributed: a node that recovers alone continues with its copies of distributed
// shards.
func TestRecoverDistributed(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		placement := createDistributed(t, nodes[0], 2, 3)
		for i, p := range placement {
			fill(t, nodes[0], p, 50+i)
		}
		for _, c := range nodes {
			c.shut()
		}
		left := nodes[2]
		recoverNode(t, left)
		left.start()
		for i, p := range placement {
			has(t, left, p, 50+i)
			fill(t, left, p, 60+i)
		}
		other := newClusterNode(t, left.address())
		votes(t, left, 2)
		for i, p := range placement {
			has(t, other, p, 60+i)
		}
	})
}
