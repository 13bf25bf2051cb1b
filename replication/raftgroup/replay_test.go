package raftgroup

import (
	"fmt"
	"sync"
	"testing"
	"time"
)

// TestLastNodeHasItsData cuts the power of all nodes. Without a majority, nobody can say which
// entries are committed. Still, each node must have what it had applied before.
func TestLastNodeHasItsData(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		c.leader().must(kvCommand{Op: "put", Key: "k", New: "v"})
		time.Sleep(2 * watchInterval)
		for _, n := range c.nodes {
			n.crash()
		}
		for _, n := range c.nodes {
			n.start()
			if got := n.state.get("k"); got != "v" {
				t.Errorf("node %s has %q", n.id, got)
			}
			if entry, s := n.get().Index()>>operationBits, n.get().Status(); s.Applied < entry {
				t.Errorf("node %s has applied entry %d, but says %d", n.id, entry, s.Applied)
			}
			n.crash()
		}
	})
}

// TestHalfAnEntry cuts the power when the disk has only the first operations of a Raft entry. The
// node must apply the others when it starts, and none of them twice.
func TestHalfAnEntry(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 1, Options{})
		n := c.leader()
		n.state.mu.Lock()
		n.state.halves = true
		before := n.state.disk
		n.state.mu.Unlock()
		for round, halved := 0, false; !halved; round++ {
			var wg sync.WaitGroup
			for i := range 50 {
				wg.Go(func() { n.must(kvCommand{Op: "add", Key: fmt.Sprint(round, " ", i)}) })
			}
			wg.Wait()
			n.state.mu.Lock()
			halved = n.state.disk != before
			n.state.mu.Unlock()
		}
		time.Sleep(2 * watchInterval)
		want := n.state.image()
		n.crash()
		n.start()
		if got := n.state.image(); got.Hash != want.Hash {
			t.Errorf("the state has %d additions up to %d, expected %d up to %d", len(got.Added), got.Index, len(want.Added), want.Index)
		}
	})
}
