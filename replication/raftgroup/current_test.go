package raftgroup

import (
	"slices"
	"testing"
)

// claimOf waits until a node has applied its whole log and has met the two other voters.
func (c *cluster) claimOf(n *testNode) (claim Claim) {
	c.eventually("the node makes a claim", func() (ok bool) {
		claim, ok = n.get().Claim()
		return ok && len(claim.Peers) == 2
	})
	return claim
}

// TestClaim cuts a follower off from the leader. The other follower confirms its claim until the
// leader acknowledges another write.
func TestClaim(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		leader := c.leader()
		n, peer := c.followers()[0], c.followers()[1]
		c.put(0, 10)
		c.same()
		c.claimOf(peer)
		claim := c.claimOf(n)
		if !slices.Equal(claim.Peers, []string{leader.id, peer.id}) || claim.Needed != 1 {
			t.Errorf("claim %+v, with leader %s", claim, leader.id)
		}
		c.net.hold(leader.id, n.id)
		if end := peer.get().LogEnd(n.id); end != claim.Index {
			t.Errorf("the peer's log ends at %d, want %d", end, claim.Index)
		}
		leader.must(kvCommand{Op: "put", Key: "late", New: "v"})
		if end := peer.get().LogEnd(n.id); end <= claim.Index {
			t.Errorf("after a write, the peer's log ends at %d and confirms %+v", end, claim)
		}
		// The peer's log has the write, so it may make a claim only if it has applied the write.
		if claim, ok := peer.get().Claim(); ok && peer.kv().get("late") == "" {
			t.Errorf("a node claims %+v without the last entry of its log", claim)
		}
		c.net.heal()
	})
}

// TestOldCopyConfirmsNoClaim starts a node from an old copy of its data. The other follower has
// missed the same writes, so their logs end at the same entry. Neither may rely on the other.
func TestOldCopyConfirmsNoClaim(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		leader := c.leader()
		old, away := c.followers()[0], c.followers()[1]
		c.put(0, 10)
		c.same()
		old.shut()
		restore := copyOf(old)
		old.start()
		c.claimOf(old)
		c.claimOf(away)
		c.net.isolate(away.id, []*testNode{leader, old})
		leader.must(kvCommand{Op: "put", Key: "late", New: "v"})
		old.shut()
		restore()
		c.net.isolate(old.id, []*testNode{leader, away})
		old.start()
		if end := old.get().LogEnd(away.id); end != 0 {
			t.Errorf("before it has met anybody, the old copy says that its log ends at %d", end)
		}
		away.get().met.Delete(old.id) // as if this node were the old copy
		if claim, ok := away.get().Claim(); !ok || slices.Contains(claim.Peers, old.id) {
			t.Errorf("claim %+v, %t: want one without a peer that the node has not met", claim, ok)
		}
		c.net.heal()
	})
}
