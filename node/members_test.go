package node

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/replication/raftgroup"
)

// TestNodeWithoutItsData: a node loses its data and returns at the same address. It must become a
// new member that replaces the old one, and must not get messages for the old one.
func TestNodeWithoutItsData(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		vectors := clustered(rand.New(rand.NewPCG(1, 2)), 300)
		if err := nodes[0].get().Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(len(vectors[0]), api.Euclid)); err != nil {
			t.Fatal(err)
		}
		lost := nodes[2]
		was := lost.get().Membership().Self()
		lost.shut()
		lost.dir, lost.cluster.Join = tempDir(t), []string{nodes[0].address(), nodes[1].address()}
		lost.start()
		upsert(t, nodes[0].get().Engine(), 1, vectors)

		leader := leaderOf(t, nodes[:2]).get()
		old := raftgroup.Member{ID: strconv.FormatUint(was, 10), Address: lost.address()}
		testutil.Eventually(t, "the new node refuses calls for the old one", func() bool {
			_, err := leader.cluster.Ask(t.Context(), old) // cannot reach a node that opens its new data
			if err == nil {
				t.Fatal("the new node answers for the old one")
			}
			return api.KindOf(err) == api.KindConflict
		})
		votes(t, nodes[0], 3)
		members, err := nodes[0].get().cluster.Group().Members()
		if err != nil || len(members) != 3 ||
			slices.ContainsFunc(members, func(m raftgroup.Member) bool { return m.ID == old.ID }) {
			t.Errorf("the members are %v: %v", members, err)
		}
		hasAll(t, nodes, len(vectors))
	})
}

// TestAbsentMembersAreRemoved checks that an absent member is removed only if three other voters
// are left, and that it becomes a member again when it returns.
func TestAbsentMembersAreRemoved(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		for _, c := range nodes {
			c.shut()
			c.cluster.RemoveAfter = 100 * time.Millisecond
			c.cluster.Join = []string{nodes[0].address(), nodes[1].address()}
		}
		nodes[0].start()
		nodes[1].start()
		leader := func() *cluster.Member { return leaderOf(t, nodes[:2]).get().cluster }
		testutil.Eventually(t, "the leader says that one should go", func() bool { return leader().Overdue() == 1 })
		if members, err := leader().Group().Members(); err != nil || len(members) != 3 {
			t.Fatalf("of three members %v are left: %v", members, err)
		}
		nodes = append(nodes, newClusterNode(t, nodes[0].address()))
		testutil.Eventually(t, "the absent member is removed", func() bool {
			members, err := leader().Group().Members()
			return err == nil && len(members) == 3 && leader().Overdue() == 0
		})
		nodes[2].start()
		votes(t, nodes[0], 4)
	})
}

// TestIsolatedMemberReturns lets the cluster remove a member that runs without a network. When the
// network is back, the node must notice that. Otherwise it would answer with old data forever.
func TestIsolatedMemberReturns(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 4)
		for _, c := range nodes {
			c.shut()
			c.cluster.RemoveAfter = 10 * time.Second
		}
		for _, c := range nodes {
			c.start()
		}
		votes(t, nodes[0], 4)
		if leaderOf(t, nodes) == nodes[3] { // any node can win the election after the restart
			slices.Reverse(nodes)
		}
		isolated := nodes[3]
		testutil.Eventually(t, "it has a leader", func() bool { return isolated.get().cluster.Group().HadLeader() })
		isolated.now.station.cut()
		testutil.Eventually(t, "it is removed", func() bool {
			members, err := leaderOf(t, nodes[:3]).get().cluster.Group().Members()
			return err == nil && len(members) == 3
		})
		create(t, nodes[0].get().Engine(), "c", 2)
		time.Sleep(time.Minute) // in virtual time; until then, the leader tries to tell the node that it was removed
		isolated.now.station.mend()
		votes(t, nodes[0], 4)
		testutil.Eventually(t, "it has the new data", func() bool {
			return isolated.get().Membership().CaughtUp() == nil && slices.Contains(isolated.get().Engine().Collections(), "c")
		})
	})
}

// TestIsolatedMemberStaysAway: an operator removes a member that has no leader, and so asks to join
// all the time. It must not get in. If an earlier request lets it in after all, it must work.
func TestIsolatedMemberStaysAway(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 4)
		isolated := nodes[3]
		isolated.now.station.cut()
		m := isolated.get().Membership()
		testutil.Eventually(t, "it is removed", func() bool {
			return leaderOf(t, nodes[:3]).get().Membership().RemovePeer(t.Context(), m.Self(), false) == nil
		})
		time.Sleep(time.Minute) // in virtual time; now it will not get the entry that removes it
		isolated.now.station.mend()
		time.Sleep(time.Minute) // in virtual time
		votes(t, nodes[0], 3)
		refused(t, m.CaughtUp(), api.KindClosed, "was removed")

		must(nodes[0].get().cluster.Admit(t.Context(), cluster.JoinRequest{ID: strconv.FormatUint(m.Self(), 10),
			Address: isolated.address(), Commands: logversion.Newest}))
		votes(t, nodes[0], 4)
		testutil.Eventually(t, "it answers again", func() bool { return m.CaughtUp() == nil })
	})
}

// TestRemovedMemberStaysAway: a node that knows that it was removed refuses requests, and does not
// return by itself.
func TestRemovedMemberStaysAway(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		removed := nodes[2]
		if err := nodes[0].get().Membership().RemovePeer(t.Context(), removed.get().Membership().Self(), false); err != nil {
			t.Fatal(err)
		}
		testutil.Eventually(t, "it says that it was removed", func() bool {
			err := removed.get().Membership().CaughtUp()
			return err != nil && strings.Contains(err.Error(), "was removed")
		})
		time.Sleep(time.Minute) // in virtual time
		votes(t, nodes[0], 2)
		removed.shut()
		removed.start()
		votes(t, nodes[0], 3)
	})
}

// TestMemberRemovedAtOnceStaysAway removes a node right after it has got its lost log back. So its
// log lists it as a member only for a moment.
func TestMemberRemovedAtOnceStaysAway(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		removed := nodes[2]
		id := removed.get().Membership().Self()
		removed.shut()
		leader := leaderOf(t, nodes[:2]).get()
		must(os.RemoveAll(filepath.Join(removed.dir, raftDir)))
		removed.start()
		testutil.Eventually(t, "it has its log", func() bool {
			members, err := removed.get().cluster.Group().Members()
			return err == nil && len(members) == 3
		})
		must(leader.replica.DB.MarkLeaving(t.Context(), id, nil))
		_, err := leader.cluster.Health(t.Context()) // otherwise the removal waits for the next survey
		must(err)
		time.Sleep(time.Minute) // in virtual time
		if members, err := leader.cluster.Group().Members(); err != nil || len(members) != 2 {
			t.Errorf("the members are %v: %v", members, err)
		}
		refused(t, removed.get().Membership().CaughtUp(), api.KindClosed, "was removed")
	})
}

// TestNobodyStartsTheCluster starts nodes that all wait for each other. Each of them must say so.
func TestNobodyStartsTheCluster(t *testing.T) {
	virtual(t, func(t *testing.T) {
		a, b := describeNode(t, "127.0.0.1:20002"), describeNode(t, "127.0.0.1:20001")
		a.cluster.Listen, b.cluster.Listen = b.cluster.Join[0], a.cluster.Join[0]
		for _, c := range []*clusterNode{a, b} {
			c.run()
		}
		time.Sleep(time.Minute) // in virtual time
		for _, c := range []*clusterNode{a, b} {
			if log := c.output.String(); !strings.Contains(log, "start one server without --cluster-join") {
				t.Errorf("the log does not say what is wrong:\n%s", log)
			}
		}
	})
}
