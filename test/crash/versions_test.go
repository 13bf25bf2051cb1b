package crash

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

// twoReleases returns the binaries of a release and of the next one; "" is this tree's server.
// CRASH_PREVIOUS can name the earlier one. Otherwise the later one is built from this tree, and
// knows one more version. That tests whether nodes agree on a version, and not whether new code can
// read old data.
func twoReleases(t *testing.T) (previous, next string) {
	t.Helper()
	if path := os.Getenv("CRASH_PREVIOUS"); path != "" {
		return path, ""
	}
	path, err := testserver.Build(filepath.Join(buildDir, "vectord-next"), "vectord_next")
	if err != nil {
		t.Fatal(err)
	}
	return "", path
}

// TestLongClusterFault47MixedVersions upgrades a cluster node by node under load, downgrades it in
// the middle, and upgrades it again. No acknowledged write may be lost. Once all nodes have the new
// version, the old one must refuse to use the data, until all nodes are rolled back.
func TestLongClusterFault47MixedVersions(t *testing.T) {
	testutil.Long(t)
	c := emptyCluster(t)
	previous, next := twoReleases(t)
	if _, err := buildServer(); err != nil { // build it before any node waits for it
		t.Fatal(err)
	}
	for range clusterNodes {
		c.add(&member{http: testutil.Address(t), listen: testutil.Address(t), binary: previous})
	}
	c.begin()
	before := c.members[0].commandVersion()
	l, p := c.load(), c.writeDistributed()
	change := func(m *member, binary string, flags ...string) {
		l.rest(restWrites)
		m.terminate()
		m.binary, m.flags = binary, flags
		m.start(true)
		c.whole()
	}
	raise := []string{"--cluster-upgrade-wait", "1s"}
	for _, m := range c.members[:2] {
		change(m, next, raise...)
	}
	for _, m := range c.members[:2] {
		change(m, previous)
	}
	for _, m := range c.members {
		change(m, next, raise...)
	}
	for _, m := range c.members {
		testutil.Eventually(t, fmt.Sprintf("node %d to hear that all nodes have the new version", m.number),
			func() bool { return m.commandVersion() != before })
	}
	p.finish()
	l.finish()

	m := c.members[0]
	m.terminate()
	m.binary, m.flags = previous, nil
	m.launch(true)
	m.process.waitExit(t)
	if said := m.process.output.String(); !strings.Contains(said, "newer vectord") {
		t.Errorf("the old version does not say why it ends:\n%s", said)
	}

	c.rollBack(next, previous)
	if got := m.commandVersion(); got != before {
		t.Errorf("version %d is active after the rollback, want %d", got, before)
	}
	p.writeAfterRollback()
}

// rollBack returns all nodes to their checkpoints, and starts the previous program.
func (c *cluster) rollBack(next, previous string) {
	c.t.Helper()
	own, err := buildServer()
	testutil.Must(c.t, err)

	for _, m := range c.members {
		if m.running() {
			m.terminate()
		}
	}
	for _, m := range c.members {
		rollback := exec.CommandContext(c.t.Context(), cmp.Or(next, own), "rollback", "--data-dir", m.dir, "--accept-loss")
		if said, err := rollback.CombinedOutput(); err != nil {
			c.t.Fatalf("roll back node %d: %v\n%s", m.number, err, said)
		}
		m.binary, m.flags = previous, nil
		m.launch(true)
	}
	for _, m := range c.members {
		m.process.waitReady(c.t)
	}
	c.whole()
}

const placedCollection = "placed"

// placedWriter writes points to a collection whose shards have their own logs. Nodes reach these
// shards through calls that both versions must understand.
type placedWriter struct {
	c       *cluster
	cancel  context.CancelFunc
	ended   sync.WaitGroup
	written int // number of written points; read it after ended
}

// writeDistributed creates the collection and writes one point after the other, with a client that
// knows all nodes.
func (c *cluster) writeDistributed() *placedWriter {
	c.t.Helper()
	urls := c.urls(0)
	cl, err := client.New(urls[0], client.Options{Servers: urls[1:]})
	if err != nil {
		c.t.Fatal(err)
	}
	c.members[0].insist(http.MethodPut, "/collections/"+placedCollection, object{
		"vectors": object{"size": dimension, "distance": "Euclid"}, "shard_number": 2,
		"replication_factor": clusterNodes}, nil, http.StatusConflict)
	ctx, cancel := context.WithCancel(c.t.Context())
	p := &placedWriter{c: c, cancel: cancel}
	c.t.Cleanup(p.stop)
	p.ended.Go(func() {
		for id := uint64(1); ctx.Err() == nil; id++ {
			writing, done := context.WithTimeout(context.Background(), testutil.Timeout)
			point := api.Point{ID: api.NumberID(id), Vectors: api.Unnamed(vectorOf(id, 1))}
			_, err := cl.Points().Write(writing, placedCollection, api.Upsert(point), api.WriteOptions{})
			done()
			if err != nil {
				c.t.Errorf("write point %d of a distributed collection: %v", id, err)
				return
			}
			p.written++
			time.Sleep(clientPause)
		}
	})
	return p
}

func (p *placedWriter) stop() {
	p.cancel()
	p.ended.Wait()
}

// finish stops the writes and checks the number of points through each node.
func (p *placedWriter) finish() {
	t := p.c.t
	t.Helper()
	p.stop()
	p.expectPoints(p.written)
	t.Logf("%d points written to a distributed collection without an error", p.written)
}

// writeAfterRollback checks that the earlier points are there, and that all nodes get a new one.
func (p *placedWriter) writeAfterRollback() {
	first := p.c.members[0]
	kept := first.countPlaced()
	if kept == 0 || kept >= p.written {
		p.c.t.Errorf("%d of %d points are left, want those from before the upgrade", kept, p.written)
	}

	point := object{"id": 0, "vector": vectorOf(0, 1)}
	first.insist(http.MethodPut, "/collections/"+placedCollection+"/points?wait=true", object{"points": []object{point}}, nil)
	p.expectPoints(kept + 1)
}

func (p *placedWriter) expectPoints(want int) {
	p.c.t.Helper()
	for _, m := range p.c.members {
		if got := m.countPlaced(); got != want {
			p.c.t.Errorf("node %d counts %d points in a distributed collection, want %d", m.number, got, want)
		}
	}
}

func (m *member) countPlaced() int {
	var found struct {
		Count int `json:"count"`
	}
	m.insist(http.MethodPost, "/collections/"+placedCollection+"/points/count"+linearizableRead, object{"exact": true}, &found)
	return found.Count
}

// commandVersion returns the node's active version of commands.
func (m *member) commandVersion() int {
	text, err := m.api.metrics()
	if err != nil {
		m.cluster.t.Fatal(err)
	}
	var version int
	_, after, _ := strings.Cut(text, "\nvectord_command_version ")
	if _, err := fmt.Sscan(after, &version); err != nil {
		m.cluster.t.Fatal(err)
	}
	return version
}
