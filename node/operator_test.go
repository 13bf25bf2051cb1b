package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/testutil"
)

// An operator is one run of TestOperator. It follows random procedures of docs/operations
// while clients write. It knows only what vectord tells an operator, and goes on as soon as vectord
// says that this is safe.
type operator struct {
	amnesia
	shardCopies, teamCopies int
	stopClients             func()
	writers                 uint64 // number of writers started so far
}

// procedures are the steps of a run. The function of a procedure returns false if the cluster is
// not fit for it.
var procedures = []struct {
	name   string
	follow func(*operator) bool
	repeat int // it follows up to so many times in a row, as when all nodes get new disks
}{
	{"add a node", (*operator).add, 2},
	{"remove a node", (*operator).remove, 2},
	{"replace a disk", (*operator).replace, 4},
	{"restart a node", (*operator).restart, 3},
	{"move a node", (*operator).moveNode, 2},
	{"move a copy", (*operator).moveCopy, 2},
	{"restore a backup", (*operator).restore, 1},
	{"recover from one node", (*operator).recoverAlone, 1},
}

const (
	operatorSteps    = 6
	operatorNodesMax = 5
)

func (o *operator) run() {
	t := o.t
	o.base = tempDir(t)
	o.addUpTo(3 + o.rng.IntN(2))
	o.awaitHealthy()
	o.shardCopies, o.teamCopies = 1+o.rng.IntN(3), 1+o.rng.IntN(3)
	o.copies = o.shardCopies
	o.tally.add(fmt.Sprint("runs with copies of each shard: ", o.shardCopies), 1)
	o.tally.add(fmt.Sprint("runs with copies of the team: ", o.teamCopies), 1)
	n := o.nodes[0].get()
	if err := errors.Join(
		n.Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)),
		n.Engine().CreateCollection(t.Context(), "placed", placedConfig(1+o.rng.IntN(2), o.shardCopies)),
		Teams{n}.Create(t.Context(), "team", o.teamCopies)); err != nil {
		t.Fatal(err)
	}
	o.startClients()
	defer func() { o.stopClients() }()
	o.pause(3 * time.Second)
	for done := 0; done < operatorSteps; {
		p := procedures[o.rng.IntN(len(procedures))]
		for range 1 + o.rng.IntN(p.repeat) {
			o.did = append(o.did, time.Now().Format("04:05.000 ")+p.name)
			if p.follow(o) {
				o.tally.add("procedures: "+p.name, 1)
				done++
			}
		}
	}
	o.awaitHealthy()
	o.stopClients()
	o.checkUsable()
	o.whole()
	o.check()
}

// clientRequests are the writes of the clients, by their names in the tally.
var clientRequests = map[string]request{"points": pointIn("c"), "points of the distributed collection": pointIn("placed"),
	"tasks of the team": taskOfTeam}

func (o *operator) startClients() {
	ctx, cancel := context.WithCancel(o.t.Context())
	var clients sync.WaitGroup
	o.stopClients = func() {
		cancel()
		clients.Wait()
	}
	for _, what := range slices.Sorted(maps.Keys(clientRequests)) {
		o.writers++
		writer, rng, send := o.writers, rand.New(rand.NewPCG(o.rng.Uint64(), 0)), clientRequests[what]
		if strings.Contains(what, "placed") {
			send = o.readingBack(send, rng)
		}
		clients.Go(func() { o.write(ctx, rng, writer, what, send) })
	}
}

// readingBack returns a request that first reads the last acknowledged point of the placed
// collection. That read may fail, but it must not miss the point.
func (o *operator) readingBack(send request, rng *rand.Rand) request {
	var last []api.PointID
	return func(ctx context.Context, n *Node, i uint64) error {
		if reader := o.any(rng); reader != nil && last != nil && reader.Membership().CaughtUp() == nil {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			if records, err := reader.Engine().Retrieve(ctx, "placed", api.RetrieveRequest{IDs: last}); err == nil && len(records) == 0 {
				o.tally.add("reads that missed an acknowledged write", 1)
				o.t.Errorf("node %d does not find the acknowledged point %v", reader.cluster.Self(), last)
			}
		}
		err := send(ctx, n, i)
		if err == nil {
			last = []api.PointID{api.NumberID(i)}
		}
		return err
	}
}

// until repeats an attempt until it succeeds.
func (o *operator) until(what string, attempt func() error) {
	o.t.Helper()
	for begun := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		err := attempt()
		if err == nil {
			return
		}
		if time.Since(begun) > 2*healTimeout {
			o.t.Fatalf("waited %v for %s: %v", 2*healTimeout, what, err)
		}
	}
}

// ask calls fn with a random node that accepts requests, until fn succeeds.
func (o *operator) ask(what string, fn func(*Node) error) {
	o.t.Helper()
	o.until(what, func() error {
		n := o.any(o.rng)
		if n == nil {
			return errors.New("the node is down")
		}
		if err := n.Membership().CaughtUp(); err != nil {
			return err
		}
		return fn(n)
	})
}

// await waits until some node reports a health that is good enough.
func (o *operator) await(what string, enough func(*health.Cluster) bool) (h *health.Cluster) {
	o.t.Helper()
	o.ask(what, func(n *Node) (err error) {
		if h, err = n.Membership().Health(o.t.Context()); err == nil && !enough(h) {
			err = fmt.Errorf("the health is %+v", *h)
		}
		return err
	})
	return h
}

func (o *operator) healthy(h *health.Cluster) bool { return h.Healthy && len(h.Nodes) == len(o.nodes) }

func (o *operator) awaitHealthy() *health.Cluster {
	o.t.Helper()
	return o.await("a healthy cluster", o.healthy)
}

// next returns a random node as soon as vectord says that the node may stop, or that all is well.
func (o *operator) next() (c *clusterNode, id uint64, h *health.Cluster) {
	o.t.Helper()
	c = o.nodes[o.rng.IntN(len(o.nodes))]
	o.until("a node to run", func() error {
		n := c.get()
		if n == nil {
			return errors.New("the node is down")
		}
		id = n.cluster.Self()
		return nil
	})
	return c, id, o.await(c.address()+" to be dispensable", func(h *health.Cluster) bool {
		n := h.Node(id)
		return o.healthy(h) || n != nil && n.MayStop && len(h.Nodes) == len(o.nodes)
	})
}

// awaitReady waits until /readyz of a node would succeed.
func (o *operator) awaitReady(c *clusterNode) {
	o.t.Helper()
	o.until(c.address()+" to be ready", func() error {
		if n := c.get(); n != nil {
			return n.Membership().Ready()
		}
		return errors.New("the node is down")
	})
}

func (o *operator) add() bool {
	if len(o.nodes) == operatorNodesMax {
		return false
	}
	o.awaitReady(o.join(o.newNode()))
	return true
}

func (o *operator) addUpTo(size int) {
	for len(o.nodes) < size {
		o.add()
	}
}

// remove stops a node as soon as cluster remove has succeeded.
func (o *operator) remove() bool {
	if len(o.nodes) <= 2 {
		return false
	}
	c, id, _ := o.next()
	refused := false
	o.ask("the removal of "+c.address(), func(n *Node) error {
		ctx, cancel := context.WithTimeout(o.t.Context(), healTimeout)
		defer cancel()
		err := n.Membership().RemovePeer(ctx, id, false)
		if refused = err != nil && strings.Contains(err.Error(), "without a loss"); refused ||
			api.KindOf(err) == api.KindNotFound { // an earlier attempt has succeeded
			return nil
		}
		return err
	})
	if refused {
		o.tally.add("removals that vectord refused", 1)
		return false
	}
	o.note(c, "has left and", o.end(c))
	o.setNodes(slices.DeleteFunc(slices.Clone(o.nodes), func(other *clusterNode) bool { return other == c }))
	return true
}

// replace starts an empty node at the address of another one, unless that one has the only copy of
// something.
func (o *operator) replace() bool {
	c, id, h := o.next()
	if len(o.nodes) < 3 || slices.ContainsFunc(h.Groups, func(g health.Group) bool { return g.Copy(id) != nil && g.Current < 2 }) {
		return false
	}
	o.note(c, o.end(c), "and loses its disk")
	if err := os.RemoveAll(c.dir); err != nil {
		o.t.Fatal(err)
	}
	o.pause(3 * time.Second)
	c.start()
	o.awaitReady(c)
	return true
}

func (o *operator) restart() bool {
	c, _, _ := o.next()
	o.note(c, o.end(c))
	o.pause(8 * time.Second)
	c.start()
	o.awaitReady(c)
	return true
}

// moveNode starts a copy of a node's directory at another address.
func (o *operator) moveNode() bool {
	c, _, _ := o.next()
	c.shut()
	c.dir, c.cluster.Listen = c.copy(), o.newNode().address()
	o.note(c, "is the new address")
	o.setNodes(o.nodes)
	c.start()
	o.awaitReady(c)
	return true
}

// moveCopy begins to move a copy of a shard or of the team, and does not wait for it.
func (o *operator) moveCopy() (moved bool) {
	ofTeam := o.rng.IntN(2) == 0
	h := o.awaitHealthy()
	o.ask("a move", func(n *Node) error {
		collections, _, err := n.replica.DB.DistributedCollections()
		if err != nil {
			return err
		}
		p := collections[0].Shards[0]
		if ofTeam {
			p = n.replica.DB.Teams()[0].ShardPlacement
		}
		spare := slices.DeleteFunc(h.Eligible(), func(id uint64) bool { return slices.Contains(p.Nodes, id) })
		if moved = len(spare) > 0; !moved {
			return nil
		}
		p.Nodes = slices.Clone(p.Nodes)
		p.Nodes[o.rng.IntN(len(p.Nodes))] = spare[o.rng.IntN(len(spare))]
		if ofTeam {
			return Teams{n}.Move(o.t.Context(), api.Team{Name: "team", ShardPlacement: p})
		}
		return n.Membership().MoveShard(o.t.Context(), "placed", p)
	})
	return moved
}

// restore replaces the cluster by a backup, which must have all writes that were acknowledged
// before it began.
func (o *operator) restore() bool {
	var backup bytes.Buffer
	var saved map[uint64]bool
	o.ask("a backup", func(n *Node) error {
		o.mu.Lock()
		saved = maps.Clone(o.acknowledged)
		o.mu.Unlock()
		b, err := n.Backup(o.t.Context())
		if err != nil {
			return err
		}
		backup.Reset()
		_, err = backup.ReadFrom(b)
		return errors.Join(err, b.Close())
	})
	o.stopClients()
	o.acknowledged = saved
	first := o.newNode()
	if err := Restore(first.dir, &backup); err != nil {
		o.t.Fatal(err)
	}
	o.beginAgain(func() { o.join(first) })
	return true
}

// recoverAlone continues with one node that has a copy of everything. Only the last writes may be
// lost then, so the clients pause before.
func (o *operator) recoverAlone() bool {
	h := o.awaitHealthy()
	i := slices.IndexFunc(h.Nodes, func(n health.Node) bool { return n.Copies == len(h.Distributed()) })
	if i < 0 {
		return false
	}
	o.stopClients()
	if now := o.awaitHealthy(); now.Node(h.Nodes[i].ID).Copies < len(now.Distributed()) { // a new node has taken a copy
		o.startClients()
		return false
	}
	left := numbered(o.t, o.nodes, h.Nodes[i].ID)
	o.beginAgain(func() {
		o.setNodes([]*clusterNode{left})
		recoverNode(o.t, left)
		left.start()
	})
	return true
}

// beginAgain ends all nodes, and builds a cluster around the node that the function first starts.
// That node must be usable alone.
func (o *operator) beginAgain(first func()) {
	size := len(o.nodes)
	for _, c := range o.nodes {
		o.note(c, o.end(c))
	}
	o.setNodes(nil)
	first()
	o.awaitReady(o.nodes[0])
	o.checkUsable()
	o.startClients()
	o.addUpTo(size)
}

// checkUsable checks that each kind of write succeeds.
func (o *operator) checkUsable() {
	o.t.Helper()
	for _, what := range slices.Sorted(maps.Keys(clientRequests)) {
		o.ask("a write of "+what, func(n *Node) error {
			ctx, cancel := context.WithTimeout(o.t.Context(), 5*time.Second)
			defer cancel()
			return clientRequests[what](ctx, n, 0)
		})
	}
}

// TestOperator: no sequence of documented procedures loses an acknowledged write.
func TestOperator(t *testing.T) { testOperator(t, 1) }

// TestLongOperator is like TestOperator, but has more runs. CHAOS_RUNS sets their number.
func TestLongOperator(t *testing.T) {
	testutil.Long(t)
	testOperator(t, chaosRuns(t))
}

func testOperator(t *testing.T, runs int) {
	tallied(t, runs, func(t *testing.T, rng *rand.Rand, y *tally) (*amnesia, func()) {
		o := &operator{amnesia: amnesia{t: t, rng: rng, tally: y, acknowledged: map[uint64]bool{}}}
		return &o.amnesia, o.run
	})
}
