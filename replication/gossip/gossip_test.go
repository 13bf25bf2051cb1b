package gossip

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

var secret = bytes.Repeat([]byte{7}, SecretBytes)

// lingering is how long goroutines of memberlist that still exchange state may outlive Close. Tests
// wait for them in a synctest bubble, which fails if a goroutine is left. The wait takes no real
// time.
const lingering = 30 * time.Second

// cluster is some nodes on one network.
type cluster struct {
	t     testing.TB
	net   *network
	seed  uint64
	nodes []*Gossip

	mu   sync.Mutex // guards the fields below
	seen map[sighting]map[string]sight
}

// sighting identifies an event: one version of one node's record.
type sighting struct {
	origin  string
	version Version
}

type sight struct {
	at   time.Time
	hops uint8
}

func id(i int) string { return fmt.Sprintf("node-%03d", i) }

// bubble runs a test in virtual time and prints the seed for its network. The race detector of Go
// 1.26 crashes when goroutines of a bubble find expired timers that nobody waited for (golang/go
// issue 78156); this package has no such timers.
func bubble(t *testing.T, f func(t *testing.T, seed uint64)) {
	t.Helper()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	testutil.Bubble(t, func(t *testing.T) { f(t, seed) })
}

func newCluster(t testing.TB, seed uint64, n int, adjust func(*Gossip, *memberlist.Config)) *cluster {
	c := &cluster{t: t, net: newNetwork(t, seed), seed: seed, seen: map[sighting]map[string]sight{}}
	c.net.delay = time.Millisecond
	for i := range n {
		c.nodes = append(c.nodes, c.start(i, 1, adjust))
	}
	c.eventually(time.Minute, "all know all", func() bool { return c.all(StateAlive, c.ids()...) })
	return c
}

func (c *cluster) ids() []string {
	var ids []string
	for _, g := range c.nodes {
		ids = append(ids, g.id)
	}
	return ids
}

// start starts the i-th node. The first node is the seed of all others.
func (c *cluster) start(i int, incarnation uint64, adjust func(*Gossip, *memberlist.Config)) *Gossip {
	c.t.Helper()
	return c.startAt(i, incarnation, address(i), adjust)
}

func (c *cluster) startAt(i int, incarnation uint64, address string, adjust func(*Gossip, *memberlist.Config)) *Gossip {
	c.t.Helper()
	g, err := open(options(c.net, i, incarnation, address), func(g *Gossip, config *memberlist.Config) {
		g.observe = func(origin string, v Version, hops uint8) {
			c.mu.Lock()
			defer c.mu.Unlock()
			if s := c.seen[sighting{origin, v}]; s != nil {
				s[g.id] = sight{time.Now(), hops}
			}
		}
		if adjust != nil {
			adjust(g, config)
		}
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return g
}

func options(n *network, i int, incarnation uint64, at string) Options {
	return Options{ID: id(i), Incarnation: incarnation, Cluster: "test", Secret: secret, Seeds: []string{address(0)},
		Transport: n.endpoint(at)}
}

// close stops the nodes, and waits for memberlist's goroutines to end.
func (c *cluster) close() {
	for _, g := range c.nodes {
		if err := g.Close(); err != nil {
			c.t.Error(err)
		}
	}
	time.Sleep(lingering)
}

// eventually waits until a condition holds. It fails the test if that takes longer than limit.
func (c *cluster) eventually(limit time.Duration, what string, condition func() bool) time.Duration {
	c.t.Helper()
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		if condition() {
			return time.Since(start)
		}
		if time.Since(start) > limit {
			for _, g := range c.nodes {
				for _, m := range g.Members() {
					c.t.Logf("%s sees %s %s %v", g.id, m.ID, m.State, m.Version)
				}
			}
			c.t.Fatalf("not after %v: %s", limit, what)
		}
	}
}

// all reports whether every node sees the nodes with these ids in state s.
func (c *cluster) all(s State, ids ...string) bool {
	for _, g := range c.nodes {
		for _, id := range ids {
			if m, ok := g.Member(id); !ok || m.State != s || m.Version == (Version{}) {
				return false
			}
		}
	}
	return true
}

// publish publishes a new record at the i-th node and returns its sighting, for everywhere.
func (c *cluster) publish(i int, r Record) sighting {
	c.t.Helper()
	g := c.nodes[i]
	g.mu.Lock()
	e := sighting{g.id, Version{g.version.Incarnation, g.version.Sequence + 1}}
	g.mu.Unlock()
	c.mu.Lock()
	c.seen[e] = map[string]sight{}
	c.mu.Unlock()
	if err := g.Publish(r); err != nil {
		c.t.Fatal(err)
	}
	return e
}

// incarnation returns the node's present incarnation.
func (g *Gossip) incarnation() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.version.Incarnation
}

// everywhere reports whether all other nodes have seen an event.
func (c *cluster) everywhere(e sighting) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.seen[e]) >= len(c.nodes)-1
}

func load(i int) Record { return Record{Build: "1.0.0", MemoryBytes: uint64(i)} }

// TestEveryEventReachesEveryNode checks that every event reaches every node, however many packets
// are lost.
func TestEveryEventReachesEveryNode(t *testing.T) {
	testConvergence(t, 3, 0, 0.2)
	testConvergence(t, 10, 0, 0.05, 0.2)
	testConvergence(t, 20, 0)
}

// TestLongConvergence is TestEveryEventReachesEveryNode with more nodes.
func TestLongConvergence(t *testing.T) {
	testutil.Long(t)
	testConvergence(t, 30, 0, 0.05, 0.2)
}

func testConvergence(t *testing.T, n int, losses ...float64) {
	for _, loss := range losses {
		t.Run(fmt.Sprintf("n=%d,loss=%v", n, loss), func(t *testing.T) {
			bubble(t, func(t *testing.T, seed uint64) {
				c := newCluster(t, seed, n, nil)
				defer c.close()
				time.Sleep(2 * time.Second) // joining has used up some of the send budget
				c.net.set(func() { c.net.loss = loss })
				// Without loss, pushing is enough: a few hops of 1 ms each, with up to 5 ms of
				// bundling before each hop. memberlist's own gossip would take 200 ms or more.
				limit := 60 * time.Millisecond
				if loss > 0 {
					limit = 3 * reconcileInterval
				}
				random := rand.New(rand.NewPCG(seed, 1))
				var slowest time.Duration
				for i := range 20 {
					time.Sleep(100 * time.Millisecond)
					at := random.IntN(n)
					e := c.publish(at, load(i+1))
					slowest = max(slowest, c.eventually(limit, fmt.Sprintf("event %d is everywhere", i), func() bool {
						return c.everywhere(e)
					}))
				}
				t.Logf("the slowest event took %v", slowest)
			})
		})
	}
}

// TestRepair checks that each way of spreading events works without the others.
func TestRepair(t *testing.T) {
	f := func(name string, limit time.Duration, loss float64, adjust func(*Gossip, *memberlist.Config)) {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, seed uint64) {
				c := newCluster(t, seed, 5, adjust)
				defer c.close()
				c.net.set(func() { c.net.loss = loss })
				for i := range 5 {
					e := c.publish(i, load(i+1))
					c.eventually(limit, "the event is everywhere", func() bool { return c.everywhere(e) })
				}
			})
		})
	}
	f("along with memberlist's gossip", 3*time.Second, 0, func(g *Gossip, _ *memberlist.Config) {
		g.fanout = func(int) int { return 0 }
		g.repairs.mult *= 4 // more copies, so that random choice leaves no node out
	})
	f("by reconciliation, all packets lost", 60*time.Second, 1, func(_ *Gossip, config *memberlist.Config) {
		config.PushPullInterval = 0
	})
}

// TestLargeRecords checks that a record too large for a packet is sent over streams at once. Only a
// later version of the program publishes so much.
func TestLargeRecords(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 10, nil)
		defer c.close()
		c.net.set(func() { c.net.loss = 1 })
		it := recordItem{hops: 1, origin: "later", version: Version{1, 1}, raw: appendField(nil, 99, make([]byte, recordBytesMax-10))}
		c.nodes[3].receive(appendRecordItem(appendHeader(nil, it.origin, 0), it))
		c.eventually(time.Second, "the record is everywhere", func() bool {
			return !slices.ContainsFunc(c.nodes, func(g *Gossip) bool {
				g.mu.Lock()
				defer g.mu.Unlock()
				has := g.store[it.origin]
				return has == nil || !bytes.Equal(has.raw, it.raw)
			})
		})
	})
}

// TestPartitionHeals checks that after a partition, however long, both sides find each other again
// within one reconciliation.
func TestPartitionHeals(t *testing.T) {
	f := func(apart time.Duration) {
		t.Run(apart.String(), func(t *testing.T) {
			bubble(t, func(t *testing.T, seed uint64) {
				c := newCluster(t, seed, 10, nil)
				defer c.close()
				c.net.set(func() {
					for i := range 5 {
						c.net.side[address(i)] = 1
					}
				})
				time.Sleep(apart)
				for i := range c.nodes {
					c.publish(i, load(1000+i))
				}
				time.Sleep(time.Second)
				if m, _ := c.nodes[0].Member(id(9)); m.MemoryBytes == 1009 {
					t.Fatal("the network is not split")
				}
				if m, _ := c.nodes[0].Member(id(9)); m.State != StateDead && apart >= 40*time.Second {
					t.Errorf("the other side is %s after %v", m.State, apart)
				}
				c.net.set(func() { clear(c.net.side) })
				took := c.eventually(reconcileInterval+2*time.Second, "all know all", func() bool {
					for _, g := range c.nodes {
						for i := range c.nodes {
							if m, ok := g.Member(id(i)); !ok || m.State != StateAlive ||
								m.MemoryBytes != uint64(1000+i) {
								return false
							}
						}
					}
					return true
				})
				t.Logf("healed after %v", took)
			})
		})
	}
	f(3 * time.Second) // suspected, but not yet declared dead
	f(40 * time.Second)
	f(2 * time.Minute) // memberlist has forgotten the other side
}

// TestStates follows a node through suspicion, death and return, until it is forgotten.
func TestStates(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 5, nil)
		// Only the traffic of the last node is lost. It denies the suspicion as soon as it hears of
		// it.
		isolate := func(side int) { c.net.set(func() { c.net.side[address(4)] = side }) }
		others := c.nodes[:4]
		some := func(s State) func() bool {
			return func() bool {
				return slices.ContainsFunc(others,
					func(g *Gossip) bool { m, _ := g.Member(id(4)); return m.State == s })
			}
		}
		every := func(s State) func() bool {
			return func() bool {
				return !slices.ContainsFunc(others,
					func(g *Gossip) bool { m, _ := g.Member(id(4)); return m.State != s })
			}
		}
		before := c.nodes[4].version
		isolate(1)
		c.eventually(20*time.Second, "it is suspect", some(StateSuspect))
		c.eventually(100*time.Millisecond, "all suspect it", every(StateSuspect))
		if some(StateDead)() {
			t.Error("it is dead at once")
		}
		isolate(0)
		c.eventually(10*time.Second, "it is alive", every(StateAlive))
		m, _ := c.nodes[0].Member(id(4))
		if m.Version.Compare(before) <= 0 {
			t.Errorf("it denied without a newer version: %v", m.Version)
		}
		// Wait until the node has also denied memberlist's own suspicion. Otherwise that would go on.
		time.Sleep(10 * time.Second)
		isolate(1)
		c.eventually(time.Minute, "it is dead", every(StateDead))
		isolate(0)
		c.eventually(reconcileInterval+2*time.Second, "it is back", every(StateAlive))

		if err := c.nodes[4].Close(); err != nil {
			t.Fatal(err)
		}
		c.eventually(time.Minute, "it is dead again", every(StateDead))
		for _, g := range others { // one day later
			g.forgetOld(time.Now().Add(forgetAfter))
			if m, ok := g.Member(id(4)); ok || g.store[id(4)] != nil || len(g.Members()) != 4 {
				t.Errorf("%s has not forgotten: %+v", g.id, m)
			}
		}
		c.nodes = others
		c.close()
	})
}

// TestDenial checks that a node that is wrongly suspected denies it at once.
func TestDenial(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 5, nil)
		defer c.close()
		before, _ := c.nodes[0].Member(id(2))
		c.nodes[0].suspect(id(2))
		if m, _ := c.nodes[0].Member(id(2)); m.State != StateSuspect {
			t.Errorf("it is %s", m.State)
		}
		c.eventually(100*time.Millisecond, "all hear the denial", func() bool {
			return !slices.ContainsFunc(c.nodes, func(g *Gossip) bool {
				m, _ := g.Member(id(2))
				return m.State != StateAlive || m.Version.Compare(before.Version) <= 0
			})
		})
	})
}

// TestRestartOutdatesRecords checks that records that a node published before a restart have no
// effect after it.
func TestRestartOutdatesRecords(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 5, nil)
		defer c.close()
		for i := range 10 {
			c.publish(2, load(i))
		}
		e := c.publish(2, load(99))
		c.eventually(time.Second, "the event is everywhere", func() bool { return c.everywhere(e) })
		see := func(memory uint64, incarnation uint64) func() bool {
			return func() bool {
				return !slices.ContainsFunc(c.nodes, func(g *Gossip) bool {
					m, _ := g.Member(id(2))
					return m.State != StateAlive || m.MemoryBytes != memory || m.Version.Incarnation != incarnation
				})
			}
		}
		old := func() []byte { g := c.nodes[1]; return delegate{g}.LocalState(false) }()

		restart := func(incarnation uint64, queue int) {
			if err := c.nodes[2].Close(); err != nil {
				t.Fatal(err)
			}
			c.nodes[2] = c.start(2, incarnation, nil)
			if err := c.nodes[2].Publish(load(queue)); err != nil {
				t.Fatal(err)
			}
		}
		restart(2, 1)
		c.eventually(reconcileInterval, "what it says now is everywhere", see(1, 2))
		for _, g := range c.nodes {
			if g.id != id(2) {
				g.receive(old)
			}
		}
		if !see(1, 2)() {
			t.Error("stale state was believed")
		}
		c.nodes[2].receive(old)
		if got := c.nodes[2].incarnation(); got != 2 {
			t.Errorf("incarnation %d after hearing of its own past", got)
		}
		// A node that has lost its incarnation number learns it from the others.
		restart(1, 2)
		c.eventually(2*reconcileInterval, "what it says with a stale incarnation is everywhere", see(2, 3))
		for i := range 10 {
			c.publish(2, load(i))
		}
		c.eventually(time.Second, "more is everywhere", see(9, 3))
		restart(3, 3)
		c.eventually(2*reconcileInterval, "what it says with the same incarnation is everywhere", see(3, 4))
	})
}

// TestTwoOfOneID checks that two nodes with the same id do not outbid each other with ever higher
// incarnations.
func TestTwoOfOneID(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 1, nil)
		defer c.close()
		g := c.nodes[0]
		for range 1000 { // 10 s
			g.receive(appendRecordItem(appendHeader(nil, id(1), 0),
				recordItem{origin: g.id, version: Version{g.incarnation(), versionMax}}))
			time.Sleep(10 * time.Millisecond)
		}
		if got := g.incarnation(); got < 10 || got > 12 {
			t.Errorf("incarnation %d after 10 s", got)
		}
	})
}

// TestNewAddress restarts a dead node at another address.
func TestNewAddress(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 3, nil)
		defer c.close()
		c.nodes[2].Close()
		c.eventually(time.Minute, "it is dead", func() bool {
			m, _ := c.nodes[0].Member(id(2))
			return m.State == StateDead
		})
		time.Sleep(reclaimAfter)
		c.nodes[2] = c.startAt(2, 2, address(50), nil)
		c.eventually(reconcileInterval, "it is there under its new address", func() bool {
			return !slices.ContainsFunc(c.nodes, func(g *Gossip) bool {
				m, _ := g.Member(id(2))
				return m.State != StateAlive || m.Addresses.Gossip != address(50) || m.Version.Incarnation != 2
			})
		})
	})
}

// TestForgedMessagesAreIgnored checks that nodes ignore senders without the cluster's secret or
// name.
func TestForgedMessagesAreIgnored(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 3, nil)
		defer c.close()
		e := c.publish(1, load(1))
		c.eventually(time.Second, "the event is everywhere", func() bool { return c.everywhere(e) })

		forged := appendRecordItem(appendHeader(nil, id(1), 0), recordItem{hops: 1, origin: id(1), version: Version{9, 9},
			raw: appendRecord(nil, published{Record: load(666)})})
		forger := c.net.endpoint(address(99))
		plain := append([]byte{8}, forged...) // 8 is memberlist's type for user messages
		label, err := memberlist.AddLabelHeaderToPacket(plain, "test")
		if err != nil {
			t.Fatal(err)
		}
		for _, b := range [][]byte{forged, plain, label} {
			forger.WriteTo(b, address(0))
			conn, err := forger.DialTimeout(address(0), time.Second)
			if err != nil {
				t.Fatal(err)
			}
			conn.SetDeadline(time.Now().Add(time.Second))
			conn.Write(b)
			conn.Close()
		}
		forger.Shutdown()
		for i, o := range []Options{
			{Cluster: "test", Secret: bytes.Repeat([]byte{8}, SecretBytes)},
			{Cluster: "other", Secret: secret},
			{Cluster: "", Secret: secret},
		} {
			o.ID, o.Incarnation, o.Seeds = id(1), 9, []string{address(0)}
			o.Transport = c.net.endpoint(address(100 + i))
			g, err := Open(o)
			if err != nil {
				t.Fatal(err)
			}
			defer g.Close()
			if err := g.list.SendBestEffort(c.nodes[0].members[id(0)].node, forged); err != nil {
				t.Fatal(err)
			}
			g.list.SendReliable(c.nodes[0].members[id(0)].node, forged)
		}
		time.Sleep(30 * time.Second)
		for _, g := range c.nodes {
			if m, _ := g.Member(id(1)); m.MemoryBytes != 1 || m.Version != e.version || len(g.Members()) != 3 ||
				g.store["x"] != nil {
				t.Errorf("%s believes %+v", g.id, m)
			}
		}
		// The same message is accepted when it is sent with the secret. So the forged ones were not
		// refused for their form.
		if err := c.nodes[2].list.SendBestEffort(c.nodes[0].members[id(0)].node, forged); err != nil {
			t.Fatal(err)
		}
		c.eventually(time.Second, "what comes with the secret is believed", func() bool {
			m, _ := c.nodes[0].Member(id(1))
			return m.MemoryBytes == 666
		})
	})
}

// TestBudget publishes far more than the budget allows. Traffic must stay bounded, and the last
// events must still arrive.
func TestBudget(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 10, nil)
		defer c.close()
		time.Sleep(30 * time.Second)
		c.net.set(func() { c.net.bytes = 0 })
		const rounds = 300
		start := time.Now()
		var last [10]sighting
		for round := range rounds {
			for i := range c.nodes {
				last[i] = c.publish(i, load(round+1))
			}
			time.Sleep(10 * time.Millisecond)
		}
		took := time.Since(start)
		c.net.mu.Lock()
		perNode := float64(c.net.bytes) / 10
		c.net.mu.Unlock()
		// Repair adds 3 packets every 200 ms. Pushes of 80 bytes and more carry up to 37 bytes that
		// the budget does not count.
		limit := (budgetBytesPerSecond*took.Seconds()+budgetBytesBurst)*1.5 + 15*packetBytesMax*took.Seconds()
		t.Logf("%.0f bytes/s and node", perNode/took.Seconds())
		if perNode > limit {
			t.Errorf("%.0f bytes from each node in %v, at most %.0f are allowed", perNode, took, limit)
		}
		for _, e := range last {
			c.eventually(reconcileInterval, "the last record is everywhere", func() bool { return c.everywhere(e) })
		}
	})
}

// TestManyAtOnce calls everything from many goroutines on 10 nodes, for the race detector.
func TestManyAtOnce(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 10, nil)
		defer c.close()
		c.net.set(func() { c.net.loss = 0.05 })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var wg sync.WaitGroup
		for i, g := range c.nodes {
			wg.Go(func() {
				for k := 0; ctx.Err() == nil; k++ {
					g.Publish(load(k))
					time.Sleep(time.Duration(20+i) * time.Millisecond)
				}
			})
			wg.Go(func() {
				for ctx.Err() == nil {
					g.Members()
					g.missing(SeedsMax)
					time.Sleep(50 * time.Millisecond)
				}
			})
		}
		wg.Wait()
		c.net.set(func() { c.net.loss = 0 })
		c.eventually(3*reconcileInterval, "all have the same", func() bool {
			want := c.nodes[0].store.textLocked(c.nodes[0])
			return !slices.ContainsFunc(c.nodes, func(g *Gossip) bool { return g.store.textLocked(g) != want })
		})
	})
}

// textLocked returns s.text() while it holds the lock of the store's Gossip.
func (s store) textLocked(g *Gossip) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return s.text()
}

// TestJoinLater checks that a node keeps trying a seed that is not up yet, and that a seed that
// never comes up does no harm.
func TestJoinLater(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := &cluster{t: t, net: newNetwork(t, seed), seen: map[sighting]map[string]sight{}}
		defer c.close()
		c.nodes = append(c.nodes, c.start(2, 1, nil))
		time.Sleep(joinDelayMin)
		c.nodes = append(c.nodes, c.start(0, 1, nil))
		c.eventually(time.Second, "they found each other soon", func() bool { return c.all(StateAlive, id(0), id(2)) })
		for _, g := range c.nodes {
			g.Close()
		}
		c.nodes = nil

		o := options(c.net, 1, 1, address(1))
		o.Seeds = append(o.Seeds, address(1), address(77)) // its own address and an unused one
		g, err := Open(o)
		if err != nil {
			t.Fatal(err)
		}
		c.nodes = append(c.nodes, g)
		time.Sleep(time.Hour)
		c.nodes = append(c.nodes, c.start(0, 1, nil))
		c.eventually(joinDelayMax+time.Second, "they found each other",
			func() bool { return c.all(StateAlive, id(0), id(1)) })
	})
}

// TestClose checks how a closed Gossip behaves, and that Close does not wait for a peer that reads
// nothing.
func TestClose(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 2, nil)
		g := c.nodes[0]
		stuck := c.net.endpoint(address(60)) // accepts connections but reads nothing
		done := make(chan struct{})
		go func() {
			defer close(done)
			node := &memberlist.Node{Name: "stuck", Addr: stuck.address.Addr().AsSlice(), Port: stuck.address.Port()}
			g.streams <- streamJob{to: node, message: make([]byte, 1<<20)}
		}()
		<-done
		synctest.Wait()
		start := time.Now()
		if err := g.Close(); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took > streamTimeout {
			t.Errorf("Close took %v", took)
		}
		if err := g.Close(); err != nil {
			t.Errorf("closed twice: %v", err)
		}
		if err := g.Publish(load(1)); api.KindOf(err) != api.KindClosed {
			t.Errorf("Publish after Close: %v", err)
		}
		stuck.Shutdown()
		c.close()
	})
}

// TestStreamDeadline checks that sending to a peer that accepts connections but reads nothing times
// out.
func TestStreamDeadline(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 1, nil)
		defer c.close()
		stuck := c.net.endpoint(address(60))
		defer stuck.Shutdown()
		node := &memberlist.Node{Name: "stuck", Addr: stuck.address.Addr().AsSlice(), Port: stuck.address.Port()}
		start := time.Now()
		err := c.nodes[0].list.SendReliable(node, make([]byte, 1<<20))
		if took := time.Since(start); err == nil || took > streamTimeout+time.Second {
			t.Errorf("%v after %v", err, took)
		}
	})
}

// TestRoom checks that members that are gone make room for new ones.
func TestRoom(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 2, nil)
		defer c.close()
		g := c.nodes[0]
		for i := range 2 * originsMax {
			g.receive(appendRecordItem(appendHeader(nil, id(1), 0), recordItem{origin: fmt.Sprintf("non-member-%d", i), version: Version{1, 1},
				raw: appendRecord(nil, published{Record: load(i)})}))
			time.Sleep(time.Millisecond)
		}
		g.mu.Lock()
		if len(g.store) != 2+nonMembersMax || len(g.nonMembers) != nonMembersMax {
			t.Errorf("%d nodes are known, %d non-members", len(g.store), len(g.nonMembers))
		}
		for i := range originsMax { // all of them are gone, in this order
			gone := fmt.Sprintf("gone-%d", i)
			g.mu.Unlock()
			g.setLive(&memberlist.Node{Name: gone}, false)
			time.Sleep(time.Millisecond)
			g.mu.Lock()
			g.acceptRecord(recordItem{origin: gone, version: Version{1, 1}})
		}
		if len(g.store) != originsMax || g.store[id(0)] == nil || g.store[id(1)] == nil ||
			g.store[fmt.Sprintf("gone-%d", originsMax-1)] == nil ||
			g.store["gone-0"] != nil || len(g.nonMembers) != 0 {
			t.Errorf("%d nodes are known, %d non-members", len(g.store), len(g.nonMembers))
		}
		g.mu.Unlock()
		other := c.nodes[1]
		other.forgetOld(time.Now().Add(nonMemberLifetime))
		other.mu.Lock()
		if n := len(other.nonMembers); n != 0 {
			t.Errorf("the other still knows %d non-members", n)
		}
		other.mu.Unlock()
		g.forgetOld(time.Now().Add(forgetAfter))
		if n := len(g.Members()); n != 2 {
			t.Errorf("%d members after a day", n)
		}
	})
}

// TestNonMembersDieOut checks that responses do not pass on records of nodes that are not members.
// Otherwise the records would come back to nodes that have already forgotten them.
func TestNonMembersDieOut(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 1, nil)
		defer c.close()
		g := c.nodes[0]
		from := &memberlist.Node{Name: id(1), Addr: net.IPv4(10, 0, 0, 2), Port: 7946}
		g.setLive(from, true)
		g.receive(appendRecordItem(appendHeader(nil, id(1), 0), recordItem{origin: "non-member", version: Version{1, 1}}))
		ask := message{from: id(1), asks: true, digest: []digestEntry{{origin: "non-member"}}, wants: []string{"non-member"}}
		g.mu.Lock()
		response := g.respond(ask)
		g.mu.Unlock()
		for what, b := range map[string][]byte{"state": delegate{g}.LocalState(false), "digest": g.digest(), "answer": response} {
			m, err := decodeMessage(b)
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range m.records {
				if r.origin == "non-member" {
					t.Errorf("its record is in the %s", what)
				}
			}
			if slices.ContainsFunc(m.digest, func(e digestEntry) bool { return e.origin == "non-member" }) {
				t.Errorf("it is in the %s: %+v", what, m)
			}
		}
		if g.store["non-member"] == nil {
			t.Error("its record was not kept")
		}
		g.setLive(from, false)
	})
}

// TestNonMemberJoins checks that a node whose join message was missed becomes a member when its
// record arrives.
func TestNonMemberJoins(t *testing.T) {
	bubble(t, func(t *testing.T, seed uint64) {
		c := newCluster(t, seed, 2, nil)
		defer c.close()
		o := options(c.net, 2, 1, address(2))
		o.Seeds = nil
		g, err := Open(o)
		if err != nil {
			t.Fatal(err)
		}
		c.nodes = append(c.nodes, g)
		c.nodes[0].receive(delegate{g}.LocalState(false))
		if _, ok := c.nodes[0].Member(g.id); ok {
			t.Error("it is a member by its record")
		}
		c.eventually(reconcileInterval+2*time.Second, "it is a member",
			func() bool { return c.all(StateAlive, c.ids()...) })
	})
}

func TestOptions(t *testing.T) {
	n := newNetwork(t, 1)
	f := func(change func(*Options), want string) {
		t.Helper()
		o := options(n, 1, 1, address(1))
		change(&o)
		g, err := Open(o)
		if err == nil {
			g.Close()
		}
		if want == "" && err != nil || want != "" && (err == nil || api.KindOf(err) != api.KindInvalid ||
			!strings.Contains(err.Error(), want)) {
			t.Errorf("%+v: %v, want %q", o, err, want)
		}
	}
	f(func(*Options) {}, "")
	f(func(o *Options) { o.Registerer = prometheus.NewRegistry() }, "")
	f(func(o *Options) { o.ID = "" }, "the id")
	f(func(o *Options) { o.ID = strings.Repeat("x", IDBytesMax+1) }, "the id")
	f(func(o *Options) { o.Incarnation = 0 }, "incarnation")
	f(func(o *Options) { o.Incarnation = incarnationMax + 1 }, "incarnation")
	f(func(o *Options) { o.Cluster = strings.Repeat("x", clusterBytesMax+1) }, "name")
	f(func(o *Options) { o.Secret = nil }, "a secret of 0 bytes")
	f(func(o *Options) { o.Secret = secret[1:] }, "a secret of 31 bytes")
	f(func(o *Options) { o.Seeds = []string{"10.0.0.1"} }, "seed")
	f(func(o *Options) { o.Seeds = []string{":7946"} }, "seed")
	f(func(o *Options) { o.Seeds = []string{"host:port"} }, "seed")
	f(func(o *Options) { o.Seeds = []string{strings.Repeat("x", addressBytesMax) + ":1"} }, "seed")
	f(func(o *Options) { o.Seeds = slices.Repeat([]string{"10.0.0.1:1"}, SeedsMax+1) }, "65 seeds")
}

func TestFanout(t *testing.T) {
	for n, want := range map[int]int{0: 1, 1: 1, 2: 2, 3: 3, 4: 3, 5: 4, 10: 5, 30: 6, 32: 6, 33: 7, 100: 8, 1000: 11, 1 << 20: fanoutMax} {
		if got := fanout(n); got != want {
			t.Errorf("fanout(%d) is %d, want %d", n, got, want)
		}
	}
}

// TestRepairs checks that each item is sent as often as it should be, whatever fits into a packet,
// and that a newer item replaces an older one.
func TestRepairs(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, seed))
	q := repairs{mult: 4}
	went := map[byte]int{}
	take := func(limit int) {
		t.Helper()
		size := 0
		for _, m := range q.take(3, limit, 30) {
			went[m[0]]++
			size += 3 + len(m)
		}
		if size > limit {
			t.Fatalf("%d of %d bytes", size, limit)
		}
	}
	for i := range 200 {
		q.add(fmt.Sprint(i), append([]byte{byte(i)}, make([]byte, 59)...))
		take([]int{50, 100, 200, 1400}[random.IntN(4)])
	}
	for range 1000 {
		take(200)
	}
	for i := range 200 {
		if got := went[byte(i)]; got != 8 {
			t.Errorf("item %d went %d times", i, got)
		}
	}
	if len(q.items) != 0 || len(q.byOrigin) != 0 {
		t.Errorf("%d items are left", len(q.items))
	}

	clear(went)
	q.add(fmt.Sprint(1), []byte{1})
	take(100)
	q.add(fmt.Sprint(1), []byte{2})
	for range 20 {
		take(100)
	}
	if went[1] != 1 || went[2] != 8 {
		t.Errorf("they went %v times", went)
	}
	for i := range 2 * repairMax {
		q.add(fmt.Sprint(i), []byte{3})
	}
	if len(q.items) != repairMax || len(q.byOrigin) != repairMax || q.byOrigin[fmt.Sprint(2*repairMax-1)] == nil {
		t.Errorf("%d items", len(q.items))
	}
	for range 10 {
		q.add(fmt.Sprint(0), []byte{4})
	}
	if len(q.items) != repairMax || len(q.byOrigin) != repairMax {
		t.Errorf("%d items after one was replaced", len(q.items))
	}
}

// TestTargets checks that a node always pushes to the next node by id, and to different others
// chosen at random.
func TestTargets(t *testing.T) {
	for self := range 10 {
		g := &Gossip{id: id(self), store: store{}, members: map[string]*member{}, metrics: newMetrics(nil),
			logger: slog.New(slog.DiscardHandler)}
		for _, i := range rand.Perm(10) {
			g.setLive(&memberlist.Node{Name: id(i)}, true)
		}
		g.setLive(&memberlist.Node{Name: id((self + 1) % 10)}, false)
		seen := map[string]bool{}
		for range 100 {
			targets := g.targets(4)
			if len(targets) != 4 || targets[0].Name != id((self+2)%10) {
				t.Fatalf("%s pushes to %v", g.id, targets)
			}
			names := map[string]bool{}
			for _, to := range targets {
				names[to.Name], seen[to.Name] = true, true
			}
			if len(names) != 4 || names[g.id] {
				t.Fatalf("%s pushes to %v", g.id, targets)
			}
		}
		if len(seen) != 8 {
			t.Errorf("%s pushed to %d of 8", g.id, len(seen))
		}
		if n := len(g.targets(100)); n != 8 {
			t.Errorf("%d of 8 targets", n)
		}
	}
}

// TestLog checks how lines of memberlist's log are passed on. Their number must be limited, because
// non-members can cause many.
func TestLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		w := newLogWriter(slog.New(slog.NewTextHandler(&out, nil)),
			func(id string) { fmt.Fprintf(&out, "suspect %s\n", id) })
		fmt.Fprintln(w, "[DEBUG] memberlist: quiet")
		fmt.Fprintln(w, "[INFO] memberlist: Suspect n 1 has failed, no acks received")
		fmt.Fprintln(w, "nothing known")
		for range 1000 {
			fmt.Fprintln(w, "[ERR] memberlist: Decrypt packet failed")
		}
		if got := out.String(); strings.Count(got, "Decrypt") != logLinesBurst ||
			!strings.Contains(got, "suspect n 1\n") || strings.Contains(got, "quiet") {
			t.Errorf("log:\n%s", got)
		}
	})
}

// TestSecretIsStretched checks that the encryption key is derived from the secret and is not the
// secret itself.
func TestSecretIsStretched(t *testing.T) {
	config, err := Options{ID: "a", Incarnation: 1, Secret: secret}.config()
	if err != nil {
		t.Fatal(err)
	}
	if key := config.Keyring.GetPrimaryKey(); len(key) != 32 || bytes.Equal(key, secret) {
		t.Errorf("key %x", key)
	}
}
