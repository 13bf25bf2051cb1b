package raftgroup

import (
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/api"
)

// TestRoundsAreShared checks that waiting reads share a round, which begins after they
// have arrived.
func TestRoundsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &Group{closing: make(chan struct{})}
		defer close(g.closing)
		g.reads.init()
		var begun atomic.Uint64
		end := make(chan struct{})
		go g.runRounds(&g.reads.questions, func() (uint64, error) {
			number := begun.Add(1)
			<-end
			return number, nil
		})
		var reads sync.WaitGroup
		read := func(want uint64) {
			reads.Go(func() {
				if got, err := g.join(t.Context(), &g.reads.questions); got != want || err != nil {
					t.Errorf("a read has used round %d, want %d: %v", got, want, err)
				}
			})
			synctest.Wait()
		}
		read(1)
		for range 10 {
			read(2)
		}
		close(end)
		reads.Wait()
	})
}

// TestCurrentAroundBrokenLink cuts only the link between a follower and the leader.
func TestCurrentAroundBrokenLink(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		leader, n, other := c.leader(), c.followers()[0], c.followers()[1]
		c.put(0, 10)
		c.same()
		c.net.hold(leader.id, n.id)
		c.net.hold(n.id, leader.id)
		if err := n.get().Current(t.Context()); err != nil {
			t.Errorf("the node has everything: %v", err)
		}
		leader.must(kvCommand{Op: "put", Key: "late", New: "v"})
		if err := n.get().Current(t.Context()); api.CodeOf(err) != api.CodeNotLeader {
			t.Errorf("the node lacks a write: %v", err)
		}
		if via, _, _ := n.get().Detour(); via != other.id {
			t.Errorf("the detour is %q, want %s", via, other.id)
		}
		c.net.heal()
	})
}

// TestCurrentWithoutMajority checks that the first read waits for an election, and later ones do
// not.
func TestCurrentWithoutMajority(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		n := c.leader()
		c.net.isolate(n.id, c.nodes)
		g := n.get()
		for _, most := range []time.Duration{g.o.LeaderWait, g.o.LeaderWait, g.o.Heartbeat} {
			begun := time.Now()
			if err := g.Current(t.Context()); api.CodeOf(err) != api.CodeNotLeader || time.Since(begun) > most {
				t.Errorf("after %v of virtual time, want at most %v: %v", time.Since(begun), most, err)
			}
		}
		c.net.heal()
	})
}

// TestLeadsWith checks when the term of a caller saves the leader its own round.
func TestLeadsWith(t *testing.T) {
	for voters, want := range map[int]bool{3: true, 4: false} {
		t.Run(strconv.Itoa(voters), func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				c := newCluster(t, voters, Options{})
				g, follower := c.leader().get(), raft.ServerID(c.followers()[0].id)
				term := g.raft.CurrentTerm()
				if g.leadsWith(follower, term) != want || g.leadsWith(follower, term+1) || g.leadsWith("unknown", term) {
					t.Errorf("wrong result with %d voters", voters)
				}
			})
		})
	}
}
