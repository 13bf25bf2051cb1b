package raftgroup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/api"
)

// longHeartbeat is for tests whose delays must not cause an election.
const longHeartbeat = time.Second

// longest runs f several times and returns the longest duration.
func longest(tries int, f func()) (most time.Duration) {
	for range tries {
		start := time.Now()
		f()
		most = max(most, time.Since(start))
	}
	return most
}

func TestSingleOperationDoesNotWaitForBatch(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		leader, follower := c.leader(), c.followers()[0]
		for _, n := range []struct {
			node *testNode
			most time.Duration
		}{
			{leader, 12 * time.Millisecond},                           // does not wait until the entry is full
			{follower, 12*time.Millisecond + 2*DefaultCommitInterval}, // learns of the commit from the next message
		} {
			i := 0
			if took := longest(20, func() { i++; n.node.must(kvCommand{Op: "put", Key: "k", New: fmt.Sprint(i)}) }); took > n.most {
				t.Errorf("one operation at %s takes %v, want at most %v", n.node.id, took, n.most)
			}
		}
	})
}

func TestRefusalReachesOnlyItsClient(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		l := c.load(16, c.nodes...)
		for i := range 50 {
			r := c.nodes[i%3].must(kvCommand{Op: "refuse", Key: "k"})
			if api.KindOf(r.Err) != api.KindInvalid {
				t.Errorf("the state's refusal became %v", r.Err)
			}
		}
		l.unaware()
		l.check(c.same())
	})
}

func TestOperationsOfClientKeepOrder(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		var want strings.Builder
		for i := range 60 {
			if i%20 == 10 {
				go func() { _ = c.leader().get().Transfer("") }()
			}
			c.nodes[i%3].must(kvCommand{Op: "append", Key: "k", New: fmt.Sprint(i, " ")})
			fmt.Fprint(&want, i, " ")
		}
		if got := c.same().Values["k"]; got != want.String() {
			t.Errorf("the order is %s", got)
		}
	})
}

// TestBusyGroupCloses closes a busy node that is alone, so it has no successor to hand over to.
func TestBusyGroupCloses(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 1, Options{InFlight: 64, BatchOperations: 1})
		n := c.nodes[0]
		rng := c.random()
		l := c.load(64, n)
		for range 15 {
			l.goesOn(c)
			time.Sleep(time.Duration(rng.IntN(3000)) * time.Microsecond)
			closed := make(chan struct{})
			go func() { n.shut(); close(closed) }()
			select {
			case <-closed:
			case <-time.After(testTimeout):
				t.Fatal("a group under load does not close")
			}
			n.start()
		}
		l.goesOn(c)
		for _, err := range l.stop() {
			if api.KindOf(err) != api.KindClosed {
				t.Errorf("a client saw %v", err)
			}
		}
		l.check(c.same())
	})
}

func TestCancelledProposalSparesItsBatch(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{InFlight: 1})
		leader := c.leader()
		end := leader.logs.hang()
		defer end()
		ctx, cancel := context.WithCancel(t.Context())
		var work sync.WaitGroup
		var cancelled atomic.Int32
		for i := range 30 {
			work.Go(func() {
				ctx := ctx
				if i%3 > 0 {
					ctx = t.Context()
				}
				_, err := leader.do(ctx, kvCommand{Op: "add", Key: fmt.Sprint(i)})
				switch {
				case i%3 > 0 && err != nil:
					t.Errorf("one of a batch in which another was cancelled: %v", err)
				case i%3 == 0 && err != nil:
					cancelled.Add(1)
					if api.KindOf(err) != api.KindTimeout || api.EffectOf(err) != api.EffectUnknown {
						t.Errorf("a cancelled one: %v", err)
					}
				}
			})
		}
		c.eventually("all wait", func() bool { return leader.get().proposals.waiting() == 30 })
		cancel()
		c.eventually("some are cancelled", func() bool { return cancelled.Load() == 10 })
		end()
		work.Wait()
		added := c.same().Added
		for i := range 30 {
			// A cancelled operation is not sent again if the leader fails.
			if times := added[fmt.Sprint(i)]; times > 1 || times == 0 && i%3 > 0 {
				t.Errorf("%d was applied %d times", i, times)
			}
		}
	})
}

// waiting returns the number of open proposals.
func (p *proposals) waiting() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.open)
}

// TestWritesApplyOnceWhenLeaderIsLost: the leader crashes or is cut off while entries are in
// flight. Clients of the other nodes must not notice, and every operation must be applied exactly
// once.
func TestWritesApplyOnceWhenLeaderIsLost(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{BatchOperations: 4})
		for round := range 4 {
			leader := c.leader()
			l := c.load(32, c.followers()...)
			l.goesOn(c)
			if round%2 == 0 {
				c.net.isolate(leader.id, c.nodes)
			} else {
				leader.crash()
			}
			l.goesOn(c)
			c.net.heal()
			if leader.get() == nil {
				leader.start()
			}
			l.goesOn(c)
			l.unaware()
			l.check(c.same())
			for _, n := range c.nodes {
				n.kv().set(func(i *kvImage) { clear(i.Added) })
			}
		}
	})
}

// set changes the state directly, bypassing the log.
func (s *kvState) set(f func(i *kvImage)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(s.live)
	s.disk = s.live.clone()
}

func TestOverloadedLeaderRefusesWrites(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const queue = 20_000
		c := newCluster(t, 3, Options{QueueBytes: queue, InFlight: 1})
		leader := c.leader()
		end := leader.logs.hang()
		defer end()
		var work sync.WaitGroup
		var refused, done atomic.Int32
		for i := range 200 {
			work.Go(func() {
				_, err := c.nodes[i%3].do(t.Context(),
					kvCommand{Op: "add", Key: fmt.Sprint(i), Fill: strings.Repeat("x", 1000)})
				switch {
				case err == nil:
					done.Add(1)
				case api.KindOf(err) == api.KindOverloaded:
					refused.Add(1)
					if e := new(api.Error); !errors.As(err, &e) || e.RetryAfter <= 0 {
						t.Errorf("it does not say when to come again: %v", err)
					}
				default:
					t.Error(err)
				}
			})
		}
		c.eventually("most are refused", func() bool {
			if bytes := leader.get().leader.waitingBytes(); bytes > queue {
				t.Errorf("%d bytes wait", bytes)
			}
			return refused.Load() > 100
		})
		end()
		work.Wait()
		if added := c.same().Added; len(added) != int(done.Load()) || len(added) == 0 {
			t.Errorf("%d were applied, %d acknowledged, %d refused", len(added), done.Load(), refused.Load())
		}
	})
}

func TestMinorityAcknowledgesNothing(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		old := c.leader()
		old.must(kvCommand{Op: "put", Key: "k", New: "before"})
		c.net.isolate(old.id, c.nodes)
		cut := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		var work sync.WaitGroup
		for range 5 {
			work.Go(func() {
				if _, err := old.do(ctx, kvCommand{Op: "put", Key: "k", New: "minority"}); api.KindOf(err) != api.KindTimeout {
					t.Errorf("a write of a minority: %v", err)
				}
			})
		}
		c.eventually("it leads no more", func() bool { return !old.get().Status().Leading })
		if took := time.Since(cut); took > 20*testHeartbeat {
			t.Errorf("it led for %v without a majority", took)
		}
		c.leader().must(kvCommand{Op: "put", Key: "k", New: "after"})
		work.Wait()
		if got := old.kv().get("k"); got != "before" {
			t.Errorf("the minority has %q", got)
		}
		if err := old.get().Synced(ctx); err == nil {
			t.Error("a minority confirmed a read")
		}
		c.net.heal()
		if got := c.same().Values["k"]; got != "after" {
			t.Errorf("%q is left", got)
		}
	})
}

// TestWritesSucceedWhileMajorityIsUp also checks that writes fail as soon as no majority is up.
func TestWritesSucceedWhileMajorityIsUp(t *testing.T) {
	bubble(t, func(t *testing.T) {
		for _, nodes := range []int{3, 5} {
			c := newCluster(t, nodes, Options{})
			for down := 1; ; down++ {
				c.nodes[down].crash()
				if down > nodes/2 {
					break
				}
				c.nodes[0].must(kvCommand{Op: "put", Key: "k", New: fmt.Sprint(down)})
			}
			ctx, cancel := context.WithTimeout(t.Context(), 5*testHeartbeat)
			if _, err := c.nodes[0].do(ctx, kvCommand{Op: "put", Key: "k", New: "too few"}); api.KindOf(err) != api.KindTimeout {
				t.Errorf("a write without a majority: %v", err)
			}
			if got := c.nodes[0].kv().get("k"); got == "too few" {
				t.Error("a write was applied without a majority")
			}
			cancel()
			for _, n := range c.nodes {
				if n.get() == nil {
					n.start()
				}
			}
			c.nodes[1].must(kvCommand{Op: "put", Key: "k", New: "all"})
			c.same()
		}
	})
}

func TestLostQuorumLosesNoWrite(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		leader, followers := c.leader(), c.followers()
		l := c.load(16, leader)
		for range 3 {
			l.goesOn(c)
			for _, n := range followers {
				n.crash()
			}
			time.Sleep(3 * testHeartbeat)
			for _, n := range followers {
				n.start()
			}
		}
		l.goesOn(c)
		l.unaware()
		l.check(c.same())
	})
}

// TestTimedOutWriteMayStillCommit: when a write reaches its deadline, its outcome is unknown, and
// it may still be committed.
func TestTimedOutWriteMayStillCommit(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		for who := range 2 {
			try := 0
			c.eventually("one is committed after its deadline", func() bool {
				leader := c.leader()
				n := []*testNode{leader, c.followers()[0]}[who]
				end := leader.logs.hang()
				defer end()
				try++
				key := fmt.Sprint(who, "-", try)
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				defer cancel()
				_, err := n.do(ctx, kvCommand{Op: "add", Key: key})
				if err == nil {
					return false // another node leads
				}
				if api.KindOf(err) != api.KindTimeout || !open(err) {
					t.Errorf("at the deadline: %v", err)
				}
				end()
				return c.same().Added[key] == 1
			})
		}
	})
}

// TestSlowFollowerDelaysNoWrite: first the messages to one follower take half a second, then its
// responses do.
func TestSlowFollowerDelaysNoWrite(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const slow = 500 * time.Millisecond
		c := newCluster(t, 3, Options{})
		leader, followers := c.leader(), c.followers()
		for _, link := range [][2]string{{leader.id, followers[1].id}, {followers[1].id, leader.id}} {
			c.net.set(func(n *network) { n.slow[link] = slow })
			i := 0
			if took := longest(20, func() { i++; leader.must(kvCommand{Op: "put", Key: "k", New: fmt.Sprint(i)}) }); took > slow/2 {
				t.Errorf("with %v slow a write takes %v", link, took)
			}
			c.net.heal()
			c.same()
		}
	})
}

func TestStalledPipelineRecovers(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := tunedCluster(t, 3, Options{}, func(n *testNode) { n.c.pipelined = true })
		leader, followers := c.leader(), c.followers()
		l := c.load(8, leader)
		for range 3 {
			l.goesOn(c)
			c.net.hold(leader.id, followers[0].id)
			l.goesOn(c)
			c.net.release(leader.id, followers[0].id)
		}
		l.unaware()
		l.check(c.same())
	})
}

// TestPipelineSendsWhileNobodyReads: hashicorp/raft stops reading a pipeline's responses before it
// stops sending.
func TestPipelineSendsWhileNobodyReads(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := tunedCluster(t, 1, Options{}, func(n *testNode) { n.c.pipelined = true })
		r := &receiver{Transport: c.nodes[0].wire, commits: &commits{}}
		p, err := r.AppendEntriesPipeline("n0", "n0")
		if err != nil {
			t.Fatal(err)
		}
		sent := make(chan struct{})
		go func() {
			defer close(sent)
			for range unreadMax {
				if _, err := p.AppendEntries(&raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{}); err != nil {
					t.Error(err)
				}
			}
		}()
		select {
		case <-sent:
		case <-time.After(testTimeout):
			t.Error("the sender waits for a reader")
		}
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
}

// brokenPipeline cannot send anything.
type brokenPipeline struct{ raft.AppendPipeline }

func (brokenPipeline) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	return nil, io.ErrClosedPipe
}

// TestBrokenPipelineRefusesMessage checks that Raft gets a refusal for a message that could not be
// sent, also when it has stopped reading responses.
func TestBrokenPipelineRefusesMessage(t *testing.T) {
	p := newPipeline(brokenPipeline{})
	request := &raft.AppendEntriesRequest{Term: 3}
	for range 2 {
		if _, err := p.AppendEntries(request, &raft.AppendEntriesResponse{}); err != nil {
			t.Fatal(err)
		}
	}
	f := <-p.Consumer()
	if f.Request() != request || f.Response().Success || !errors.Is(f.Error(), io.ErrClosedPipe) {
		t.Errorf("the answer to %+v is %+v: %v", f.Request(), f.Response(), f.Error())
	}
}

func TestDuplicatedMessagesHaveNoEffect(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		c.net.set(func(n *network) { n.twice, n.late, n.delay = 0.5, 0.5, 20*time.Millisecond })
		l := c.load(32, c.nodes...)
		for range 5 {
			l.goesOn(c)
		}
		l.unaware()
		c.net.heal()
		l.check(c.same())
	})
}

// TestLeaderWithHangingDiskEnds: a leader whose disk hangs still sends heartbeats, so the others
// would never elect a new one. Its process must end.
func TestLeaderWithHangingDiskEnds(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		leader, others := c.leader(), c.followers()
		l := c.load(8, others...)
		l.goesOn(c)
		end := leader.logs.hang()
		defer end()
		g := leader.get()
		c.eventually("a write hangs", func() bool { return g.logs.waited() > 0 })
		time.Sleep(3 * testHeartbeat)
		if g.raft.State() != raft.Leader {
			t.Error("the leader lost leadership, which this test is not about")
		}
		// Pretend that the write has hung for longer than diskTimeout.
		g.logs.busy.Store(int64(diskTimeout + time.Second))
		time.Sleep(2 * watchInterval)
		g.logs.busy.Store(int64(2*diskTimeout + time.Second))
		c.eventually("the process ends", func() bool { return leader.fatal.Load() != nil })
		leader.fatal.Store(nil)
		leader.crash()
		end()
		l.goesOn(c)
		leader.start()
		l.unaware()
		l.check(c.same())
	})
}

func TestOnlyMajorityOfPartitionServes(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 5, Options{})
		leader := c.leader()
		minority := []*testNode{leader, c.followers()[0]}
		majority := c.followers()[1:]
		l := c.load(8, majority...)
		l.goesOn(c)
		c.net.set(func(n *network) {
			for _, a := range minority {
				for _, b := range majority {
					n.cut[[2]string{a.id, b.id}], n.cut[[2]string{b.id, a.id}] = true, true
				}
			}
		})
		l.goesOn(c)
		ctx, cancel := context.WithTimeout(t.Context(), 5*testHeartbeat)
		defer cancel()
		for _, n := range minority {
			if err := n.get().Synced(ctx); api.KindOf(err) != api.KindTimeout {
				t.Errorf("a minority of two confirmed a read: %v", err)
			}
		}
		c.net.heal()
		l.goesOn(c)
		l.unaware()
		l.check(c.same())
	})
}

// TestGroupSurvivesOneWayLinks: first all messages from the leader are lost, then all messages to
// it.
func TestGroupSurvivesOneWayLinks(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		for way := range 2 {
			leader, others := c.leader(), c.followers()
			l := c.load(8, others...)
			l.goesOn(c)
			c.net.set(func(n *network) {
				for _, other := range others {
					link := [2]string{leader.id, other.id}
					if way == 1 {
						slices.Reverse(link[:])
					}
					n.cut[link] = true
				}
			})
			l.goesOn(c)
			c.net.heal()
			l.unaware()
			l.check(c.same())
			for _, n := range c.nodes {
				n.kv().set(func(i *kvImage) { clear(i.Added) })
			}
		}
	})
}

// TestGroupSurvivesBridgedPartition: two pairs of nodes can reach each other only through a fifth
// node.
func TestGroupSurvivesBridgedPartition(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 5, Options{})
		bridge := c.nodes[2]
		l := c.load(8, bridge)
		l.goesOn(c)
		c.net.set(func(n *network) {
			for _, a := range c.nodes[:2] {
				for _, b := range c.nodes[3:] {
					n.cut[[2]string{a.id, b.id}], n.cut[[2]string{b.id, a.id}] = true, true
				}
			}
		})
		l.goesOn(c)
		l.goesOn(c)
		c.net.heal()
		l.unaware()
		l.check(c.same())
	})
}

func TestGroupSurvivesFlappingLink(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		leader, others := c.leader(), c.followers()
		l := c.load(8, c.nodes...)
		for range 8 {
			c.net.set(func(n *network) {
				n.cut[[2]string{leader.id, others[0].id}], n.cut[[2]string{others[0].id, leader.id}] = true, true
			})
			time.Sleep(2 * testHeartbeat)
			c.net.heal()
			time.Sleep(testHeartbeat)
		}
		l.goesOn(c)
		l.unaware()
		l.check(c.same())
	})
}

// TestReturningNodeCausesNoElection: a node that returns after a partition does not cause an
// election.
func TestReturningNodeCausesNoElection(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{Heartbeat: longHeartbeat})
		leader := c.leader()
		away := c.followers()[0]
		term := leader.get().Status().Term
		c.net.isolate(away.id, c.nodes)
		time.Sleep(2 * longHeartbeat)
		c.net.heal()
		c.same()
		if s := leader.get().Status(); !s.Leading || s.Term != term {
			t.Errorf("after a follower's absence the leader is %+v, it was in term %d", s, term)
		}
	})
}

func TestLeadershipTransferLosesNoWrite(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		l := c.load(16, c.nodes...)
		for i := range 6 {
			l.goesOn(c)
			leader := c.leader()
			id := ""
			if i%2 == 1 {
				id = c.followers()[0].id
			}
			if err := leader.get().Transfer(id); err != nil {
				t.Logf("transfer to %q: %v", id, err)
			}
			l.goesOn(c)
		}
		l.unaware()
		l.check(c.same())
	})
}

// TestPausedLeaderServesNoStaleRead: a leader is paused, and others elect a new one. Its long
// timers simulate the pause: it does not notice that time has passed. Then it is asked for a read
// while a late response to one of its old heartbeats arrives. It must not answer with old data.
func TestPausedLeaderServesNoStaleRead(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := tunedCluster(t, 3, Options{}, func(n *testNode) {
			if n.id == "n1" {
				n.o.Heartbeat = 100 * testHeartbeat
			}
		})
		paused := c.nodes[1]
		c.eventually("n1 leads", func() bool {
			if leader := c.leader(); leader != paused {
				_ = leader.get().Transfer(paused.id)
			}
			return c.leader() == paused
		})
		others := c.followers()
		paused.must(kvCommand{Op: "put", Key: "k", New: "old"})
		c.same()
		// It is cut off, except for responses to its earlier messages, which are held back.
		c.net.hold(others[0].id, paused.id)
		time.Sleep(2 * testHeartbeat)
		c.net.isolate(paused.id, others)
		c.eventually("others lead", func() bool { return c.leader() != paused })
		c.leader().must(kvCommand{Op: "put", Key: "k", New: "new"})
		if !paused.get().Status().Leading {
			t.Fatal("the paused leader has noticed")
		}
		for range 20 {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			go c.net.release(others[0].id, paused.id)
			if value, err := paused.read(ctx, "k"); err == nil && value != "new" {
				t.Errorf("a read that was confirmed gives %q", value)
			}
			cancel()
		}
		c.net.heal()
		if value, err := paused.read(t.Context(), "k"); err != nil || value != "new" {
			t.Errorf("read %q: %v", value, err)
		}
		c.same()
	})
}

func TestCrashOfAllNodesLosesNoWrite(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{SnapshotLogBytes: 10_000, TrailingLogs: 10})
		l := c.load(16, c.nodes...)
		for range 4 {
			l.goesOn(c)
			for _, n := range c.nodes {
				n.crash()
			}
			for _, n := range c.nodes {
				n.start()
			}
		}
		l.goesOn(c)
		l.stop()
		l.check(c.same())
	})
}

// TestFailedLogWriteEndsProcess: after the first failed write to the log, the process ends.
// Operations that it had accepted are not acknowledged.
func TestFailedLogWriteEndsProcess(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		for _, n := range []*testNode{c.leader(), c.followers()[0]} {
			n.logs.set(func(m *memLogs) { m.fault = errors.New("no space left on device") })
			ctx, cancel := context.WithTimeout(t.Context(), 10*testHeartbeat)
			_, err := n.do(ctx, kvCommand{Op: "put", Key: n.id, New: "v"})
			cancel()
			if err == nil && n.kv().get(n.id) == "" {
				t.Error("acknowledged, and not applied")
			}
			c.eventually("the process ends", func() bool { return n.fatal.Load() != nil })
			n.fatal.Store(nil)
			n.crash()
			c.leader().must(kvCommand{Op: "put", Key: "k", New: n.id})
			n.start()
			c.same()
		}
	})
}

func TestFullDiskLeavesNoPartialSnapshot(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		n := c.leader()
		c.eventually("a snapshot with all members", func() bool { return !n.get().outdatedMembers() })
		s := n.kv()
		full := errors.New("no space left on device")
		s.mu.Lock()
		s.full = full
		s.mu.Unlock()
		before, _, err := n.get().snapshots.newest()
		if err != nil {
			t.Fatal(err)
		}
		n.must(kvCommand{Op: "put", Key: "k", New: "v"})
		if err := n.get().Snapshot(); err == nil || !strings.Contains(err.Error(), full.Error()) {
			t.Errorf("a snapshot on a full disk: %v", err)
		}
		n.must(kvCommand{Op: "put", Key: "k", New: "w"})
		names, err := n.fs.List(n.o.SnapshotDir)
		if err != nil || slices.ContainsFunc(names, func(name string) bool { return strings.HasSuffix(name, unfinished) }) {
			t.Errorf("%v are left: %v", names, err)
		}
		s.mu.Lock()
		s.full = nil
		s.mu.Unlock()
		if err := n.get().Snapshot(); err != nil {
			t.Error(err)
		}
		if newest, _, err := n.get().snapshots.newest(); err != nil || newest.Index <= before.Index {
			t.Errorf("the newest is at %d: %v", newest.Index, err)
		}
		c.same()
	})
}

// lagging returns a follower that is down and needs a snapshot to catch up. The cluster must have
// TrailingLogs 1.
func (c *cluster) lagging() *testNode {
	c.t.Helper()
	n := c.followers()[0]
	n.crash()
	c.advance(10)
	return n
}

// advance writes some entries and then truncates the log by a snapshot.
func (c *cluster) advance(writes int) {
	c.t.Helper()
	leader := c.leader()
	for range writes {
		leader.must(kvCommand{Op: "append", Key: "k", New: "."})
	}
	c.snapshot()
}

// snapshot takes a snapshot on each node that is up. Raft refuses while a node is reopening, or
// does not know yet that a change of members is committed, so this tries again.
func (c *cluster) snapshot() {
	c.t.Helper()
	for _, n := range c.nodes {
		c.eventually("a snapshot", func() bool {
			g := n.get()
			return g == nil || g.Snapshot() == nil
		})
	}
}

// TestFlippedBitsAreDetected: flipped bits are detected in snapshots during transfer and in entries
// on disk.
func TestFlippedBitsAreDetected(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{TrailingLogs: 1})
		n := c.lagging()
		var sent atomic.Int32
		c.net.set(func(net *network) {
			net.stream = func(_ string, r io.Reader) io.Reader {
				if sent.Add(1) > 2 {
					return r
				}
				return &flipper{r: r, at: 60}
			}
		})
		n.start()
		c.same()
		if sent.Load() < 3 {
			t.Errorf("%d snapshots were sent, of which two were damaged", sent.Load())
		}
		c.net.heal()
		// Damage an entry that the state still lacks because the process ended before it was
		// applied.
		before := n.kv().image()
		c.leader().must(kvCommand{Op: "append", Key: "k", New: "."})
		c.same()
		n.crash()
		n.state = newKVState(n.fs, c.random(), before)
		n.logs.set(func(m *memLogs) {
			for i, e := range m.entries {
				if e.Type == raft.LogCommand && i > uint64(before.Index)>>operationBits {
					damaged := *e
					damaged.Data = bytes.Clone(e.Data)
					damaged.Data[len(e.Data)/2] ^= 4
					m.entries[i] = &damaged
				}
			}
		})
		n.start()
		c.eventually("the process ends", func() bool { return n.fatal.Load() != nil })
		if err := *n.fatal.Load(); !errors.Is(err, errDamaged) {
			t.Error(err)
		}
		n.fatal.Store(nil)
		n.crash()
		// The node cannot start from its log alone. With an empty log it gets everything from the
		// others.
		n.fs = vfs.NewCrashableMem()
		n.o.FS = n.fs
		n.state = newKVState(n.fs, c.random(), nil)
		o := n.o
		w := c.net.connect("nobody", false)
		o.Logs, o.Transport, o.Peers = n.logs, w, w
		if g, err := Open(n.state, o); err == nil {
			t.Error("opened without what is before the log")
			_ = g.Close()
		}
		n.logs = newMemLogs()
		n.start()
		c.same()
	})
}

// flipper flips one bit of the data that it reads.
type flipper struct {
	r  io.Reader
	at int
}

func (f *flipper) Read(b []byte) (int, error) {
	n, err := f.r.Read(b)
	if f.at >= 0 && f.at < n {
		b[f.at] ^= 4
	}
	f.at -= n
	return n, err
}

// TestFollowerWithOldDiskCatchesUp: a follower returns with an old copy of its disk.
func TestFollowerWithOldDiskCatchesUp(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{TrailingLogs: 1})
		n := c.followers()[0]
		c.advance(5)
		c.same()
		n.crash()
		fs, logs, disk := n.fs, n.logs, n.state.disk.clone()
		n.fs = fs.CrashClone(vfs.CrashCloneCfg{})
		n.o.FS, n.logs = n.fs, logs.copy()
		n.state = newKVState(n.fs, c.random(), disk.clone())
		n.start()
		c.advance(5)
		c.same()
		n.crash()
		n.fs, n.o.FS, n.logs, n.state = fs, fs, logs, newKVState(fs, c.random(), disk)
		n.start()
		c.advance(5)
		c.same()
	})
}

// TestSlowDiskCausesNoElection: operations share the writes of a slow disk, and the slowness causes
// no election.
func TestSlowDiskCausesNoElection(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{Heartbeat: longHeartbeat})
		leader := c.leader()
		term := leader.get().Status().Term
		for _, n := range c.nodes {
			n.logs.set(func(m *memLogs) { m.slow = testHeartbeat / 4 })
		}
		start := time.Now()
		var work sync.WaitGroup
		for i := range 400 {
			work.Go(func() { leader.must(kvCommand{Op: "add", Key: fmt.Sprint(i)}) })
		}
		work.Wait()
		if took := time.Since(start); took > 30*testHeartbeat {
			t.Errorf("400 writes took %v with a disk that takes %v for each", took, testHeartbeat/4)
		}
		if now := leader.get().Status().Term; now != term {
			t.Errorf("the term became %d, it was %d", now, term)
		}
		c.same()
	})
}

func TestSnapshotInstallsDuringWrites(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{TrailingLogs: 5, SnapshotLogBytes: 5_000})
		for range 3 {
			n := c.lagging()
			l := c.load(8, slices.DeleteFunc(slices.Clone(c.nodes), func(other *testNode) bool { return other == n })...)
			l.goesOn(c)
			n.start()
			l.goesOn(c)
			l.unaware()
			l.check(c.same())
			for _, n := range c.nodes {
				n.kv().set(func(i *kvImage) { clear(i.Added) })
			}
		}
	})
}

// transferLogBytes is the SnapshotLogBytes of newTransfer.
const transferLogBytes = 2_000

// transfer is a cluster in which a follower is receiving a snapshot of 20 times transferLogBytes.
type transfer struct {
	*cluster
	follower *testNode
	sent     atomic.Int32 // snapshots
	deliver  func()       // lets the snapshots arrive
}

func newTransfer(t *testing.T) *transfer {
	c := &transfer{cluster: newCluster(t, 3, Options{TrailingLogs: 1, SnapshotLogBytes: transferLogBytes})}
	c.leader().must(kvCommand{Op: "put", Key: "large", New: strings.Repeat(".", 20*transferLogBytes)})
	time.Sleep(2 * watchInterval)
	c.follower = c.lagging()
	time.Sleep(2 * watchInterval)
	gate, opener := io.Pipe()
	c.deliver = func() { _ = opener.Close() }
	t.Cleanup(c.deliver)
	c.net.set(func(net *network) {
		net.stream = func(_ string, r io.Reader) io.Reader {
			c.sent.Add(1)
			return io.MultiReader(gate, r)
		}
	})
	c.follower.start()
	c.eventually("a transfer", func() bool { return c.sent.Load() > 0 })
	return c
}

// write adds some times transferLogBytes to the log, and returns the largest size that the log had.
func (c *transfer) write(times int) (largest uint64) {
	leader := c.leader()
	for range times {
		leader.must(kvCommand{Op: "put", Key: "k", New: strings.Repeat(".", transferLogBytes)})
		time.Sleep(2 * watchInterval)
		largest = max(largest, leader.logs.Bytes())
	}
	return largest
}

// TestOneSnapshotIsEnough: clients write much while a follower receives a snapshot, and it is slow
// to start again from it. If it needed another snapshot then, that could go on forever.
func TestOneSnapshotIsEnough(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newTransfer(t)
		c.write(5)
		c.follower.mu.Lock() // keeps Reopen waiting
		c.deliver()
		time.Sleep(10 * testHeartbeat)
		c.follower.mu.Unlock()
		c.same()
		if sent := c.sent.Load(); sent != 1 {
			t.Errorf("the leader has sent %d snapshots", sent)
		}
		if size := c.write(3); size > 3*transferLogBytes {
			t.Errorf("the leader still keeps %d bytes of its log", size)
		}
	})
}

func TestStuckFollowerHoldsLimitedLog(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newTransfer(t)
		if size := c.write(60); size > 30*transferLogBytes {
			t.Errorf("the leader has kept %d bytes of its log", size)
		}
		c.deliver()
		c.same()
	})
}

func TestFormerFollowerHoldsNoLog(t *testing.T) {
	f := func(name string, end func(c *transfer, leader *Group) error) {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				c := newTransfer(t)
				sender := c.leader()
				c.write(5)
				if err := end(c, sender.get()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * watchInterval)
				if size := sender.logs.Bytes(); size > 3*transferLogBytes {
					t.Errorf("the sender still keeps %d bytes of its log", size)
				}
			})
		})
	}
	f("removed", func(c *transfer, g *Group) error { return g.Remove(context.Background(), c.follower.id) })
	f("another leader", func(_ *transfer, g *Group) error { return g.raft.LeadershipTransfer().Error() })
}

func TestReceiverMovesDuringTransfer(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newTransfer(t)
		n, id := c.follower, c.follower.id
		n.crash()
		c.deliver()
		time.Sleep(10 * testHeartbeat)
		n.id, n.o.Address = "moved", "moved"
		n.start()
		if err := c.change(func(g *Group) error { return g.Add(id, "moved") }); err != nil {
			t.Fatal(err)
		}
		c.same()
	})
}

// TestFailingReceiverStarvesNoOther: all transfers to one follower fail, so the leader keeps
// replacing its snapshot. Another follower, whose transfers are slow, must still catch up.
func TestFailingReceiverStarvesNoOther(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 5, Options{TrailingLogs: 1})
		leader, slow, failing := c.leader(), c.followers()[0], c.followers()[1]
		slow.crash()
		failing.crash()
		c.advance(10)
		c.net.set(func(net *network) {
			net.stream = func(to string, r io.Reader) io.Reader {
				if to == failing.id {
					return iotest.ErrReader(errCut)
				}
				time.Sleep(30 * time.Second)
				return r
			}
		})
		slow.start()
		failing.start()
		c.eventually("the slow follower keeps up", func() bool {
			written := leader.must(kvCommand{Op: "put", Key: "k", New: "v"})
			time.Sleep(testHeartbeat)
			return uint64(slow.kv().image().Index) >= written.Index
		})
	})
}

// TestTwoSlowReceiversCatchUp: two nodes take long to start again from a snapshot, while clients
// write. Both must catch up and get a vote.
func TestTwoSlowReceiversCatchUp(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 1, Options{TrailingLogs: 1})
		leader := c.leader()
		write := func() {
			leader.must(kvCommand{Op: "put", Key: "k", New: "v"})
			time.Sleep(testHeartbeat)
		}
		for range 5 {
			write()
		}
		if err := leader.get().Snapshot(); err != nil {
			t.Fatal(err)
		}
		slow := []*testNode{c.add("a", false), c.add("b", false)}
		for _, n := range slow {
			n.mu.Lock() // keeps Reopen waiting
			if err := leader.get().Add(n.id, n.id); err != nil {
				t.Error(err)
			}
		}
		for end := time.Now().Add(30 * time.Second); time.Now().Before(end); {
			write()
		}
		for _, n := range slow {
			n.mu.Unlock()
		}
		c.eventually("three voters", func() bool {
			write()
			servers, err := leader.get().servers()
			return err == nil && len(voters(servers)) == 3
		})
		c.same()
	})
}

// TestEntriesWaitForInstalledSnapshot: a node has stored a snapshot, but has not opened its group
// again yet. A new leader sends it the entries after that snapshot.
func TestEntriesWaitForInstalledSnapshot(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 1, Options{})
		leader := c.leader()
		leader.must(kvCommand{Op: "put", Key: "k", New: "v"})
		if err := leader.get().Snapshot(); err != nil {
			t.Fatal(err)
		}
		n := c.add("new", false)
		n.mu.Lock() // keeps Reopen waiting
		if err := leader.get().Add(n.id, n.id); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * testHeartbeat)
		stored, ok, err := n.group.snapshots.newest()
		if !ok {
			t.Fatalf("the node has no snapshot: %v", err)
		}
		response, err := n.wire.deliver(&raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.id), Addr: []byte(leader.id)},
			Term:      stored.Term, PrevLogEntry: stored.Index, PrevLogTerm: stored.Term, LeaderCommitIndex: stored.Index + 1,
			Entries: []*raft.Log{{Index: stored.Index + 1, Term: stored.Term, Type: raft.LogNoop}},
		}, nil)
		if r, ok := response.(*raft.AppendEntriesResponse); !ok || r.Success {
			t.Errorf("the node responds %+v: %v", response, err)
		}
		n.mu.Unlock()
		c.same()
	})
}

// TestSnapshotInstallSurvivesPowerCut cuts the power before each disk operation while a snapshot is
// being installed.
func TestSnapshotInstallSurvivesPowerCut(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{TrailingLogs: 1})
		for step := int32(0); ; step++ {
			n := c.lagging()
			disk := n.fs
			var count, down atomic.Int32
			n.o.FS = errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
				// Removing the remains of a partial snapshot at the next start does not count.
				switch {
				case down.Load() > 0:
				case op.Kind.ReadOrWrite() != errorfs.OpIsWrite ||
					op.Kind == errorfs.OpRemoveAll || count.Add(1)-1 < step:
					return nil
				}
				down.Store(1)
				return errPowerCut // for this and all later operations
			}))
			n.start()
			c.eventually("a crash, or the end", func() bool {
				g := n.get()
				return down.Load() > 0 || g != nil && g.Index() >= c.leader().get().Index()
			})
			n.crash()
			if down.Load() == 0 {
				t.Logf("%d steps", step)
				n.start()
				break
			}
			if n.fs == disk { // it was about to open again
				n.fs = disk.CrashClone(vfs.CrashCloneCfg{})
				n.o.FS = n.fs
			}
			n.start()
			c.same()
		}
	})
}

// diverge stops the leader and adds entries to its log that no other node has. The others elect a
// leader, and goOn writes through it.
func (c *cluster) diverge(entries int, goOn func(leader *testNode)) (diverged *testNode) {
	c.t.Helper()
	n := c.leader()
	n.crash()
	n.logs.set(func(m *memLogs) {
		at := *m.entries[m.last]
		for range entries {
			e := at
			e.Index, e.Type = m.last+1, raft.LogCommand
			e.Data = (&entry{term: at.Term, ops: opsOf(kvCommand{Op: "add", Key: "never"})}).encode()
			m.entries[e.Index] = &e
			m.last++
		}
	})
	goOn(c.leader())
	c.snapshot()
	return n
}

// TestDivergedFollowerKeepsUpAfterSnapshot: a follower has entries that no other node has. It gets
// a snapshot of the entries that replaced them (hashicorp/raft issue 697) and drops its log. It
// must then keep up, also after a restart, and its log must not grow without limit.
func TestDivergedFollowerKeepsUpAfterSnapshot(t *testing.T) {
	t.Parallel()
	writes := func(leader *testNode) {
		for range 10 {
			leader.must(kvCommand{Op: "append", Key: "k", New: "."})
		}
	}
	barriers := func(leader *testNode) {
		for range 10 {
			if _, err := leader.get().Barrier(leader.c.t.Context()); err != nil {
				leader.c.t.Error(err)
			}
		}
	}
	for _, test := range []struct {
		name    string
		entries int
		goOn    func(leader *testNode)
	}{
		{"the state is behind, the log contradicts the snapshot", 30, writes},
		{"the state is behind, the log ends before the snapshot", 2, writes},
		{"the state is not behind, the log contradicts the snapshot", 30, barriers},
		{"the state is not behind, the log ends before the snapshot", 2, barriers},
		{"the log is only too short", 0, barriers},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				c := newCluster(t, 3, Options{TrailingLogs: 1})
				c.leader().must(kvCommand{Op: "put", Key: "k", New: "before"})
				c.same()
				n := c.diverge(test.entries, test.goOn)
				n.start()
				if got := c.same(); got.Added["never"] > 0 {
					t.Error("what was never committed was applied")
				}
				leader := c.leader()
				for range 20 {
					leader.must(kvCommand{Op: "append", Key: "k", New: "."})
				}
				c.same()
				n.crash()
				n.start()
				c.same()
				// The leader renews a snapshot that it has sent twice. If the follower is an entry behind
				// at that time, it gets the new snapshot, and its log is empty until the next write.
				c.eventually("an entry in the log", func() bool {
					leader.must(kvCommand{Op: "append", Key: "k", New: "."})
					c.same()
					last, _ := n.logs.LastIndex()
					return last > 0
				})
				n.logs.set(func(m *memLogs) {
					if m.entries[m.first] == nil || len(m.entries) > 100 {
						t.Errorf("the log has %d entries from %d on", len(m.entries), m.first)
					}
				})
			})
		})
	}
}

// TestLateSnapshotKeepsNewerState: a snapshot that is older than a follower's state arrives again.
// The follower must keep its newer state.
func TestLateSnapshotKeepsNewerState(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{TrailingLogs: 1})
		n := c.lagging()
		c.net.set(func(net *network) { net.keep = true })
		n.start()
		c.same()
		var late []message
		c.net.set(func(net *network) { late, net.kept, net.keep = net.kept, nil, false })
		if len(late) == 0 {
			t.Fatal("no snapshot was sent")
		}
		for _, drop := range []bool{false, true} { // whether the log after the snapshot is still there
			if drop {
				c.advance(10)
				c.advance(10)
			} else {
				c.leader().must(kvCommand{Op: "append", Key: "k", New: "."})
			}
			c.same()
			last, _ := n.logs.LastIndex()
			n.mu.Lock()
			w := n.wire
			n.mu.Unlock()
			for _, m := range late {
				_, err := w.deliver(m.command, strings.NewReader(string(m.content)))
				t.Logf("the late snapshot: %v", err)
			}
			if now, _ := n.logs.LastIndex(); now < last {
				t.Errorf("the log ends at %d, it did at %d", now, last)
			}
			c.leader().must(kvCommand{Op: "append", Key: "k", New: "."})
			c.same()
		}
	})
}

// TestOldSnapshotKeepsNewerMembers: the group's first snapshot names one node as the only member.
// It arrives again at nodes that know of more members, and they must not forget those. Otherwise
// the first node would elect itself and continue alone.
func TestOldSnapshotKeepsNewerMembers(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := tunedCluster(t, 3, Options{}, func(n *testNode) { n.c.net.set(func(net *network) { net.keep = true }) })
		var first message
		c.net.set(func(net *network) { first, net.keep = net.kept[0], false })
		for c.leader() == c.nodes[0] {
			_ = c.nodes[0].get().Transfer("")
		}
		c.same()
		leader := c.leader()
		for _, n := range c.followers() {
			request := *first.command.(*raft.InstallSnapshotRequest)
			request.Term = leader.get().Status().Term
			request.RPCHeader.ID, request.RPCHeader.Addr = []byte(leader.id), []byte(leader.id)
			n.mu.Lock()
			w := n.wire
			n.mu.Unlock()
			response, err := w.deliver(&request, bytes.NewReader(first.content))
			if r, ok := response.(*raft.InstallSnapshotResponse); !ok || !r.Success || err != nil {
				t.Errorf("%s answers %+v: %v", n.id, response, err)
			}
			if members, err := n.get().Members(); err != nil || len(members) != 3 {
				t.Errorf("%s knows of the members %v: %v", n.id, members, err)
			}
		}
		c.net.isolate("n0", c.nodes)
		time.Sleep(10 * testHeartbeat)
		if c.nodes[0].get().Status().Leading {
			t.Error("n0 leads alone")
		}
		c.net.heal()
		c.leader().must(kvCommand{Op: "put", Key: "k", New: "v"})
		c.same()
	})
}

// TestFollowerCatchesUpWithOlderSnapshotAtLeader: a follower's log begins right after its snapshot,
// with entries that no other node has, and the leader has only an older snapshot. The follower has
// dropped its log before the snapshot, but the snapshot still tells the term of its last entry.
func TestFollowerCatchesUpWithOlderSnapshotAtLeader(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		c.same()
		n := c.leader()
		if err := n.get().Snapshot(); err != nil {
			t.Fatal(err)
		}
		newest, _, err := n.get().snapshots.newest()
		if err != nil {
			t.Fatal(err)
		}
		n = c.diverge(3, func(leader *testNode) { leader.must(kvCommand{Op: "append", Key: "k", New: "."}) })
		if last, _ := n.logs.LastIndex(); last != newest.Index+3 {
			t.Fatalf("the log ends at %d, the snapshot at %d", last, newest.Index)
		}
		if err := n.logs.DeleteRange(0, newest.Index); err != nil {
			t.Fatal(err)
		}
		n.start()
		c.same()
	})
}

// gate holds readers back until it is opened. It signals when the first reader waits.
type gate struct {
	reached, open chan struct{}
	once          sync.Once
}

func newGate() *gate { return &gate{reached: make(chan struct{}), open: make(chan struct{})} }

type gatedReader struct {
	io.Reader
	g     *gate
	begun bool
}

// Read returns a few bytes first, and then waits for the gate.
func (r *gatedReader) Read(b []byte) (int, error) {
	if !r.begun {
		r.begun = true
		return r.Reader.Read(b[:min(len(b), 30)])
	}
	r.g.once.Do(func() { close(r.g.reached) })
	<-r.g.open
	return r.Reader.Read(b)
}

// TestSlowSnapshotDelaysOnlyItsReceiver: while a snapshot is being sent, so many writes arrive that
// its receiver needs another one at once. The receiver must catch up when the writes end, and must
// not slow down the other nodes.
func TestSlowSnapshotDelaysOnlyItsReceiver(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{TrailingLogs: 2})
		n := c.lagging()
		c.net.set(func(net *network) {
			net.stream = func(_ string, r io.Reader) io.Reader { time.Sleep(3 * testHeartbeat); return r }
		})
		n.start()
		l := c.load(8, slices.DeleteFunc(slices.Clone(c.nodes), func(other *testNode) bool { return other == n })...)
		for range 6 {
			l.goesOn(c)
			for _, other := range c.nodes {
				if other != n {
					_ = other.get().Snapshot()
				}
			}
		}
		if entries := len(c.leader().logs.copyEntries()); entries > 2000 {
			t.Errorf("the leader's log has %d entries", entries)
		}
		l.unaware()
		c.net.heal()
		l.check(c.same())
	})
}

// copyEntries returns the indexes of all stored entries.
func (m *memLogs) copyEntries() (indexes []uint64) {
	m.set(func(m *memLogs) {
		for i := range m.entries {
			indexes = append(indexes, i)
		}
	})
	return indexes
}

// TestSnapshotIsSentAlthoughReplaced: newer snapshots replace a snapshot while it is being sent.
func TestSnapshotIsSentAlthoughReplaced(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{TrailingLogs: 1})
		n := c.lagging()
		g := newGate()
		c.net.set(func(net *network) {
			net.stream = func(_ string, r io.Reader) io.Reader { return &gatedReader{Reader: r, g: g} }
		})
		n.start()
		<-g.reached
		leader := c.leader()
		for range snapshotsKept + 1 {
			leader.must(kvCommand{Op: "append", Key: "k", New: "."})
			if err := leader.get().Snapshot(); err != nil {
				t.Error(err)
			}
		}
		close(g.open)
		c.same()
	})
}

// TestIdleGroupSnapshotsNewMembers takes snapshots after a change of members that no write has
// followed.
func TestIdleGroupSnapshotsNewMembers(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 1, Options{TrailingLogs: 1})
		n := c.add("n1", false)
		if err := c.nodes[0].get().Add(n.id, n.id); err != nil {
			t.Fatal(err)
		}
		c.voters(2)
		for _, n := range c.nodes {
			if err := n.get().Snapshot(); err != nil {
				t.Errorf("%s: %v", n.id, err)
			}
		}
		third := c.add("n2", false)
		if err := c.change(func(g *Group) error { return g.Add(third.id, third.id) }); err != nil {
			t.Fatal(err)
		}
		c.voters(3)
		c.same()
	})
}

// TestSingleNodeBecomesGroupUnderLoad: a single node, with a state from before it had a group, gets
// two more members under load.
func TestSingleNodeBecomesGroupUnderLoad(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := tunedCluster(t, 1, Options{}, func(n *testNode) {
			if n.id == "n0" {
				n.state.set(func(i *kvImage) { i.Index, i.Time, i.Values["from"] = 123_456, time.Now().UnixMilli()+60_000, "before" })
			}
		})
		l := c.load(8, c.nodes[0])
		l.goesOn(c)
		for _, id := range []string{"n1", "n2"} {
			c.add(id, false)
			if err := c.change(func(g *Group) error { return g.Add(id, id) }); err != nil {
				t.Fatal(err)
			}
		}
		c.voters(3)
		l.goesOn(c)
		l.unaware()
		final := c.same()
		l.check(final)
		if final.Values["from"] != "before" {
			t.Errorf("the state from before became %v", final.Values)
		}
	})
}

// TestMembersChangeUnderLoad removes and adds members under load while another member is cut off.
func TestMembersChangeUnderLoad(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 5, Options{})
		leader, others := c.leader(), c.followers()
		l := c.load(8, leader, others[0])
		l.goesOn(c)
		c.net.isolate(others[3].id, c.nodes)
		if err := c.change(func(g *Group) error { return g.Remove(t.Context(), others[2].id) }); err != nil {
			t.Error(err)
		}
		l.goesOn(c)
		// Three of four members answer. After this removal two of three will.
		if err := c.change(func(g *Group) error { return g.Remove(t.Context(), others[1].id) }); err != nil {
			t.Error(err)
		}
		l.goesOn(c)
		// After another removal only one of two would answer, so it is refused.
		if err := c.change(func(g *Group) error { return g.Remove(t.Context(), others[0].id) }); api.KindOf(err) != api.KindConflict {
			t.Errorf("a member was removed without which no majority answers: %v", err)
		}
		c.net.heal()
		for _, n := range others {
			if err := c.change(func(g *Group) error { return g.Add(n.id, n.id) }); err != nil {
				t.Error(err)
			}
		}
		c.voters(5)
		l.unaware()
		l.check(c.same())
	})
}

// TestSuccessorRemovesLeader: a leader does not remove itself. It hands over leadership, and its
// successor removes it.
func TestSuccessorRemovesLeader(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		leader, others := c.leader(), c.followers()
		l := c.load(8, others...)
		l.goesOn(c)
		if err := others[0].get().Remove(t.Context(), leader.id); api.CodeOf(err) != api.CodeNotLeader {
			t.Errorf("a follower removed the leader: %v", err)
		}
		if err := leader.get().Remove(t.Context(), leader.id); api.CodeOf(err) != api.CodeNotLeader {
			t.Errorf("the leader removed itself: %v", err)
		}
		if err := c.change(func(g *Group) error { return g.Remove(t.Context(), leader.id) }); err != nil {
			t.Error(err)
		}
		l.goesOn(c)
		ctx, cancel := context.WithTimeout(t.Context(), 3*testHeartbeat)
		defer cancel()
		if _, err := leader.do(ctx, kvCommand{Op: "add", Key: "removed"}); err != nil &&
			api.KindOf(err) != api.KindTimeout {
			t.Errorf("a node that was removed: %v", err)
		}
		if err := c.change(func(g *Group) error { return g.Add(leader.id, leader.id) }); err != nil {
			t.Error(err)
		}
		c.voters(3)
		l.goesOn(c)
		l.unaware()
		l.sent["removed"] = errors.New("unknown")
		l.check(c.same())
	})
}

// TestGroupOfTwoSurvivesCrashOfLeavingLeader: the leader of two nodes crashes while it is being
// removed. If the removal were in its log only, neither node could ever lead again: by its own log
// the old leader has no vote, and it gives no vote to the other node, whose log is shorter.
func TestGroupOfTwoSurvivesCrashOfLeavingLeader(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 2, Options{})
		leader, other := c.leader(), c.followers()[0]
		end := other.logs.hang()
		defer end()
		removed := make(chan error, 1)
		go func() { removed <- leader.get().Remove(t.Context(), leader.id) }()
		select {
		case err := <-removed:
			t.Logf("to be removed: %v", err)
		case <-time.After(10 * testHeartbeat):
		}
		leader.crash()
		end()
		leader.start()
		c.leader().must(kvCommand{Op: "put", Key: "k", New: "v"})
		c.same()
	})
}

// TestEmptyMemberHasNoVote: a new node gets no vote while it has no data, even if there are only a
// few entries.
func TestEmptyMemberHasNoVote(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 1, Options{})
		g := newGate()
		c.net.set(func(net *network) {
			net.stream = func(_ string, r io.Reader) io.Reader { return &gatedReader{Reader: r, g: g} }
		})
		n := c.add("n1", false)
		leader := c.nodes[0]
		if err := leader.get().Add(n.id, n.id); err != nil {
			t.Fatal(err)
		}
		<-g.reached
		for range 5 { // checks by the leader
			time.Sleep(watchInterval)
			members, err := leader.get().Members()
			if err != nil || len(members) != 2 || members[1].Voter {
				t.Fatalf("members are %+v: %v", members, err)
			}
		}
		leader.must(kvCommand{Op: "put", Key: "k", New: "alone"})
		close(g.open)
		c.voters(2)
		c.same()
	})
}

// TestTimeOfEntriesNeverGoesBack: the nodes' clocks differ by hours and jump, but the time of
// entries never goes back.
func TestTimeOfEntriesNeverGoesBack(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := tunedCluster(t, 3, Options{}, func(n *testNode) {
			rng := n.c.random()
			var mu sync.Mutex
			n.o.Now = func() time.Time {
				mu.Lock()
				defer mu.Unlock()
				return time.Now().Add(time.Duration(rng.IntN(7200)-3600) * time.Second)
			}
		})
		l := c.load(8, c.nodes...)
		for range 4 {
			l.goesOn(c)
			_ = c.leader().get().Transfer("")
		}
		l.unaware()
		l.check(c.same()) // kvState refuses an entry with an earlier time than its predecessor
	})
}

// TestBusyProcessorsCauseNoElection: busy processors delay every message and every write to the
// log, but not long enough for an election.
func TestBusyProcessorsCauseNoElection(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{Heartbeat: DefaultHeartbeat})
		leader := c.leader()
		term := leader.get().Status().Term
		c.net.set(func(n *network) { n.delay = DefaultHeartbeat / 8 })
		for _, n := range c.nodes {
			n.logs.set(func(m *memLogs) { m.slow = DefaultHeartbeat / 8 })
		}
		for range 30 {
			leader.must(kvCommand{Op: "put", Key: "k", New: "v"})
			time.Sleep(DefaultHeartbeat / 3)
		}
		if s := leader.get().Status(); s.Term != term || !s.Leading {
			t.Errorf("the leader of term %d became %+v", term, s)
		}
		c.same()
	})
}
