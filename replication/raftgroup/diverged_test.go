package raftgroup

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/replication/logstore"
)

// copyOf copies what the node has on its disk now. The returned function restores the copy; the
// node must be down then.
func copyOf(n *testNode) (restore func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	fs := n.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(0, 0))})
	image := n.state.image()
	n.logs.mu.Lock()
	logs := n.logs.copy()
	n.logs.mu.Unlock()
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.logs, n.fs = logs, fs
		n.o.FS = fs
		n.state = newKVState(fs, n.c.random(), image)
	}
}

// put writes the given range of keys. If the leader finds out that it must start again with
// another node's state, put repeats the write.
func (c *cluster) put(from, to int) {
	c.t.Helper()
	for i := from; i < to; i++ {
		c.eventually(fmt.Sprintf("key %d is written", i), func() bool {
			leader := c.leader()
			_, err := leader.do(c.t.Context(), kvCommand{Op: "put", Key: fmt.Sprint(i), New: "v"})
			if err != nil && api.KindOf(err) != api.KindClosed {
				c.t.Fatalf("%s: %v", leader.id, err)
			}
			return err == nil
		})
	}
}

// TestOldCopyForksNothing starts a node from an old copy of its directory, which no node can
// detect. That node helps to elect a leader that lacks the last entries. The node that has applied
// these entries follows the new leader and must not keep them in its state. It may do so for a
// moment: the copy has forgotten its vote, so two leaders may have had the same term. Then only the
// log hashes show the difference.
func TestOldCopyForksNothing(t *testing.T) {
	t.Parallel()
	t.Run("later term", func(t *testing.T) { forkByOldCopy(t, false) })
	t.Run("same term", func(t *testing.T) { forkByOldCopy(t, true) })
}

// forkByOldCopy is TestOldCopyForksNothing. With reelect, the lost entries have a term that the
// copy does not know, and which the next leader usually gets again.
func forkByOldCopy(t *testing.T, reelect bool) {
	t.Parallel()
	c := newCluster(t, 3, Options{})
	leader := c.leader()
	old, away := c.followers()[0], c.followers()[1]
	c.put(0, 10)
	c.same()
	restore := copyOf(old)
	away.shut()
	if reelect {
		leader.shut()
		leader.start()
	}
	c.put(10, 40)
	leader.shut()
	old.shut()
	restore()
	old.start()
	away.start()
	c.put(40, 50)
	leader.start()
	c.put(50, 60)
	c.voters(3)
	c.eventually("all nodes have the same data", func() bool {
		_, difference := c.difference()
		return difference == ""
	})
}

// TestOldCopyHasNoVote is like TestOldCopyForksNothing, but the node was started once after the
// copy was made, and the others know of that start. They can tell that the copy is old, so no
// acknowledged write is lost.
func TestOldCopyHasNoVote(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, Options{})
	leader := c.leader()
	old, away := c.followers()[0], c.followers()[1]
	c.put(0, 10)
	c.same()
	old.shut()
	restore := copyOf(old)
	old.start()
	c.eventually("the others know of the start", func() bool {
		met := 0
		old.get().met.Range(func(any, any) bool { met++; return true })
		return met == 2
	})
	away.shut()
	c.put(10, 40)
	leader.shut()
	old.shut()
	restore()
	old.start()
	away.start()
	c.eventually("the old copy learns what it is", func() bool { return old.get().forgotten.Load() })
	leader.start()
	c.put(40, 50)
	if values := c.same().Values; len(values) != 50 {
		t.Errorf("%d of 50 acknowledged values are left", len(values))
	}
	c.eventually("its vote counts again", func() bool { return old.get().Votes() })
}

// TestForgottenTail: a node whose log ends before the last entry that its state has applied has
// lost entries that it had acknowledged. It must get them from the others.
func TestForgottenTail(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, Options{})
	n := c.followers()[0]
	c.put(0, 10)
	c.same()
	n.shut()

	// Elections may have added entries that the state does not apply.
	applied, _, _ := n.state.LastApplied()
	last, err := n.logs.LastIndex()
	if err == nil {
		err = n.logs.DeleteRange(min(last-3, applied>>operationBits), last)
	}
	if err != nil {
		t.Fatal(err)
	}

	o := n.o
	o.Logs = n.logs
	if _, err := Open(n.state, o); !errors.Is(err, ErrForgotten) {
		t.Errorf("Open returned %v, want %v", err, ErrForgotten)
	}
	n.start()
	c.put(10, 20)
	c.same()
	c.eventually("its vote counts again", func() bool { return n.get().Votes() })
}

// TestDifferentDataAreReplaced: a replica whose data differ from the majority's notices this and
// gets a snapshot.
func TestDifferentDataAreReplaced(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, Options{})
	c.put(0, 10)
	c.same()
	n := c.followers()[0]
	wrong := n.get()
	state := n.kv()
	state.mu.Lock()
	state.live.Values["0"] = "something else"
	state.mu.Unlock()
	forgeLogHash(wrong, 1)
	c.eventually("the replica is replaced and votes", func() bool {
		g := n.get()
		return g != nil && g != wrong && g.Votes()
	})
	c.put(10, 20)
	if values := c.same().Values; len(values) != 20 || values["0"] != "v" {
		t.Errorf("values are %v", values)
	}
}

// forgeLogHash adds a number to the log hash up to the last entry.
func forgeLogHash(g *Group, add uint64) {
	last := g.Index() >> operationBits
	g.machine.mu.Lock()
	defer g.machine.mu.Unlock()
	g.machine.recent[last%logHashesKept].logHash.Hash += add
}

// TestNoMajorityForAnyData: if all replicas have different data, nobody can tell which of them is
// right. So all of them keep their data, and report the difference.
func TestNoMajorityForAnyData(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		c.put(0, 10)
		c.same()
		before := map[*testNode]*Group{}
		for i, n := range c.nodes {
			before[n] = n.get()
			forgeLogHash(n.get(), uint64(i))
		}
		for n, g := range before {
			c.eventually("the difference is noticed", func() bool { return g.differed.Load() > 0 })
			if n.get() != g {
				t.Errorf("%s has dropped its data", n.id)
			}
		}
		time.Sleep(100 * testHeartbeat)
		c.put(10, 20)
		if values := c.same().Values; len(values) != 20 {
			t.Errorf("%d of 20 values are left", len(values))
		}
		for n, g := range before {
			if n.get() != g {
				t.Errorf("%s has dropped its data", n.id)
			}
		}
	})
}

// TestRecoverWhileReplaced: a node has removed its log and its snapshots, because it was about to
// get a snapshot from the leader. Then all other nodes were lost. Recover must keep its state.
func TestRecoverWhileReplaced(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		c.put(0, 10)
		c.same()
		n := c.followers()[0]
		for _, n := range c.nodes {
			n.shut()
		}
		if err := StartOver(n.logs); err != nil {
			t.Fatal(err)
		}
		n.start() // removes log and snapshots
		n.shut()
		o := n.o
		o.Logs = n.logs
		if err := Recover(n.state, o); err != nil {
			t.Fatal(err)
		}
		c.nodes = []*testNode{n}
		n.start()
		c.put(10, 20)
		if values := n.kv().image().Values; len(values) != 20 {
			t.Errorf("%d of 20 values are left", len(values))
		}
	})
}

// TestAllHaveForgotten: if every node has lost part of its log, they elect a leader only when all
// of them are up. An entry that only one node still has is not lost.
func TestAllHaveForgotten(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		c.put(0, 10)
		c.same()
		behind := c.followers()[0]
		behind.shut()
		c.put(10, 20)
		ahead := c.leader()
		for _, n := range c.nodes {
			n.shut()
			if err := Forget(n.logs); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range c.nodes {
			if n != ahead {
				n.start()
			}
		}
		time.Sleep(50 * testHeartbeat)
		for _, n := range c.nodes {
			if g := n.get(); g != nil && g.Status().Leading {
				t.Errorf("%s was elected without %s", n.id, ahead.id)
			}
		}
		ahead.start()
		if values := c.same().Values; len(values) != 20 {
			t.Errorf("%d of 20 acknowledged values are left", len(values))
		}
		c.eventually("all votes count again", func() bool {
			return !slices.ContainsFunc(c.nodes, func(n *testNode) bool { return !n.get().Votes() })
		})
	})
}

// TestAloneBySnapshot: the first node of a group has lost its log. Its first snapshot names it as
// the only member, but it must not elect itself.
func TestAloneBySnapshot(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		n := c.nodes[0]
		c.put(0, 10)
		c.same()
		n.shut()
		s, err := openSnapshots(n.fs, n.o.SnapshotDir)
		if err != nil {
			t.Fatal(err)
		}
		metas, err := s.metas()
		if err != nil || !isAlone(n.id, metas[len(metas)-1].Configuration) {
			t.Fatalf("the first snapshot of %+v has more members: %v", metas, err)
		}
		for _, m := range metas[:len(metas)-1] {
			if err := s.remove(m.ID); err != nil {
				t.Fatal(err)
			}
		}
		n.logs = newMemLogs()
		n.state = newKVState(n.fs, c.random(), nil)
		n.o.Others = true
		if err := Forget(n.logs); err != nil {
			t.Fatal(err)
		}
		for _, other := range c.nodes[1:] {
			other.shut()
		}
		n.start()
		time.Sleep(50 * testHeartbeat)
		if n.get().Status().Leading {
			t.Error("the node leads alone")
		}
		for _, other := range c.nodes[1:] {
			other.start()
		}
		c.put(10, 20)
		if values := c.same().Values; len(values) != 20 {
			t.Errorf("%d of 20 acknowledged values are left", len(values))
		}
	})
}

// TestAppliedEntriesAreNotReplaced tests the log's guard alone. In a cluster, the comparison of log
// hashes would repair the state a little later, and so hide a missing guard.
func TestAppliedEntriesAreNotReplaced(t *testing.T) {
	const entries, applied = 9, 5
	f := func(first, last, wantDiverged uint64) {
		t.Helper()
		store, err := logstore.Open(logstore.Pebble, t.TempDir(), logstore.Options{Logger: slog.New(slog.DiscardHandler)})
		testutil.Must(t, err)
		defer store.Close()
		logs, err := store.Group(0)
		testutil.Must(t, err)
		var reported uint64
		w := &watchedLogs{catchUps: newCatchUps(0), LogStore: logs, applied: func() uint64 { return applied << operationBits },
			diverged: func(first uint64) { reported = first }}
		for index := range uint64(entries) {
			testutil.Must(t, logs.StoreLog(&raft.Log{Index: index + 1}))
		}
		refused := errors.Is(w.DeleteRange(first, last), errDiverged)
		stored, err := w.GetUint64(keyDiverged)
		testutil.Must(t, err)
		kept := logs.GetLog(first, &raft.Log{}) == nil
		if want := wantDiverged != 0; refused != want || kept != want || reported != wantDiverged || stored != wantDiverged {
			t.Errorf("deleting %d to %d: refused %v, kept %v, reported %d, stored %d", first, last, refused, kept, reported, stored)
		}
	}
	f(1, applied, 0) // after a snapshot
	f(applied+1, entries, 0)
	f(applied, entries, applied)
}
