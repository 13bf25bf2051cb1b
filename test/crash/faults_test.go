package crash

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
)

// clusterRounds returns the number of faults in a long test.
func clusterRounds(t *testing.T, otherwise int) int {
	return int(number(t, "CLUSTER_ROUNDS", uint64(otherwise)))
}

// TestCluster injects three kinds of faults into a cluster under load. No acknowledged write may be
// lost, and none may take effect twice.
func TestCluster(t *testing.T) {
	l := newCluster(t).load()
	l.killLeader()
	l.killAll()
	l.wipe()
	l.finish()
}

func TestLongClusterLeaderKilled(t *testing.T) {
	testutil.Long(t)
	repeat(t, 2, (*clusterLoad).killLeader)
}

func TestLongClusterKilledWhole(t *testing.T) {
	testutil.Long(t)
	repeat(t, 2, (*clusterLoad).killAll)
}

func repeat(t *testing.T, rounds int, fault func(*clusterLoad)) {
	l := newCluster(t).load()
	for range clusterRounds(t, rounds) {
		fault(l)
	}
	l.finish()
}

// killLeader kills the leader and restarts it after another node has taken over.
func (l *clusterLoad) killLeader() {
	l.c.t.Helper()
	l.rest(restWrites)
	l.mark()
	leader := l.c.leader(anyone)
	leader.kill()
	l.c.leader(func(m *member) bool { return m != leader })
	l.markFault()
	l.rest(restWrites)
	leader.start(true)
	l.c.whole()
}

// killAll kills all nodes at once and restarts them.
func (l *clusterLoad) killAll() {
	t := l.c.t
	t.Helper()
	l.rest(restWrites)
	l.mark()
	var all sync.WaitGroup
	for _, m := range l.c.members {
		all.Go(m.kill)
	}
	all.Wait()
	for _, m := range l.c.members {
		m.launch(true)
	}
	for _, m := range l.c.members {
		m.process.waitReady(t)
		m.identify()
	}
	l.markFault()
	l.c.whole()
}

// wipe deletes the data of a follower and lets an empty node join in its place.
func (l *clusterLoad) wipe() {
	t := l.c.t
	t.Helper()
	l.rest(restWrites)
	leader := l.c.leader(anyone)
	wiped := l.c.members[(leader.number+1+l.c.random.IntN(clusterNodes-1))%clusterNodes]
	wiped.kill()
	if err := os.RemoveAll(wiped.dir); err != nil {
		t.Fatal(err)
	}
	l.c.remove(wiped.id, leader)
	old := wiped.id
	began := time.Now()
	wiped.start(true)
	if wiped.id == old {
		t.Errorf("an empty node has the number %d of the one before", old)
	}
	l.c.whole()
	l.mu.Lock()
	defer l.mu.Unlock()
	t.Logf("an empty node had all of about %d points, and a vote, after %v, under load",
		len(l.set)+int(l.others.Load()), time.Since(began).Round(time.Millisecond))
}

// TestLongClusterLeaderStopped stops the leader's process for some seconds and continues it. The
// process must then not act as the leader: linearizable reads must include all writes acknowledged
// in the meantime.
func TestLongClusterLeaderStopped(t *testing.T) {
	testutil.Long(t)
	c := newCluster(t)
	l := c.load()
	p := newProbe(l)
	for range clusterRounds(t, 2) {
		l.rest(restWrites)
		l.mark()
		leader := c.leader(anyone)
		ended := l.waitFor(c.members[(leader.number+1)%clusterNodes])
		leader.signal(syscall.SIGSTOP)
		c.leader(func(m *member) bool { return m != leader })
		began := time.Now()
		testutil.Receive(t, "an answer to a request that a node had sent on to the stopped leader", ended)
		t.Logf("a request that had been sent on to the stopped leader was answered %v after another one led",
			time.Since(began).Round(time.Millisecond))
		l.markFault()
		l.rest(hungWrites)
		p.readAround(leader, func() { leader.signal(syscall.SIGCONT) })
		c.whole()
	}
	p.stop()
	l.finish()
	t.Logf("%d reads at a leader of old, none stale", p.reads)
}

const (
	waitForTask = 60_000 // milliseconds
	waitQueue   = "wait"
)

// waitFor lets a node wait for the result of a task, which the node has to request from the leader.
// The task never ends. The returned channel is closed when the node gets an answer.
func (l *clusterLoad) waitFor(m *member) (ended <-chan struct{}) {
	l.c.t.Helper()
	var task struct {
		ID string `json:"task_id"`
	}
	m.insist(http.MethodPost, "/queues/"+waitQueue+"/tasks", object{}, &task)
	c := make(chan struct{})
	l.ended.Go(func() {
		defer close(c)
		path := fmt.Sprintf("/tasks/%s/result?wait_ms=%d", task.ID, waitForTask)
		if err := m.api.call(context.Background(), http.MethodGet, path, nil, nil); err == nil {
			l.c.t.Error("a task has a result that nobody worked on")
		}
	})
	return c
}

// probe writes one point after the other. A read is stale if it lacks a point that was acknowledged
// before the read began. Points without an acknowledgement do not matter.
type probe struct {
	l      *clusterLoad
	acked  atomic.Uint64 // the last acknowledged point
	cancel context.CancelFunc
	ended  sync.WaitGroup
	reads  int
}

const (
	probeBase  = 1 << 42
	probeReads = 8
)

func newProbe(l *clusterLoad) *probe {
	p := &probe{l: l}
	ctx, cancel := context.WithCancel(l.c.t.Context())
	p.cancel = cancel
	l.c.t.Cleanup(p.stop)
	random := rand.New(rand.NewPCG(l.c.seed, 300))
	p.ended.Go(func() {
		for id := uint64(probeBase); ctx.Err() == nil; id++ {
			m := l.pick(random)
			l.others.Add(1)
			err := l.attempt(m, "", http.MethodPut, "/collections/"+collection+"/points?wait=true",
				object{"points": []object{point(id, 1, nobody, 0)}}, nil)
			if err == nil {
				p.acked.Store(id)
			} else {
				l.failed("write of the probe", m, err)
				time.Sleep(refusedPause)
			}
		}
	})
	return p
}

func (p *probe) stop() {
	p.cancel()
	p.ended.Wait()
}

// readAround sends reads to a stopped node, calls goOn to continue it, and immediately sends more
// reads.
func (p *probe) readAround(m *member, goOn func()) {
	t := p.l.c.t
	t.Helper()
	var all, sent sync.WaitGroup
	var answered atomic.Int64
	read := func(ctx context.Context) {
		id := p.acked.Load()
		ctx, cancel := context.WithTimeout(ctx, attemptLimit)
		defer cancel()
		err := m.api.call(ctx, http.MethodGet,
			fmt.Sprintf("/collections/%s/points/%d%s", collection, id, linearizableRead), nil, nil)
		switch {
		case isRefusal(err, http.StatusNotFound):
			t.Errorf("node %d does not have point %d, which was acknowledged before it was asked", m.number, id)
		case err != nil:
			p.l.failed("read of the probe", m, err)
		default:
			answered.Add(1)
		}
	}
	for range probeReads {
		sent.Add(1)
		all.Go(func() {
			done := sync.OnceFunc(sent.Done)
			defer done() // also if the request cannot be sent
			read(httptrace.WithClientTrace(t.Context(),
				&httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) { done() }}))
		})
	}
	sent.Wait()
	goOn()
	for range probeReads {
		read(t.Context())
	}
	all.Wait()
	p.reads += int(answered.Load())
}

// TestLongClusterNodeWiped writes CLUSTER_FILL MiB and then deletes the data of one node.
func TestLongClusterNodeWiped(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	// An empty node has to apply what clients wrote since the leader's last snapshot. So each round
	// takes about a tenth longer than the one before, and the 25th on one cluster takes minutes.
	const roundsPerCluster = 5
	for left := clusterRounds(t, 1); left > 0; left -= roundsPerCluster {
		t.Run("cluster", func(t *testing.T) {
			l := newCluster(t).load()
			l.fill(int(number(t, "CLUSTER_FILL", 0)))
			for range min(left, roundsPerCluster) {
				l.wipe()
			}
			l.finish()
		})
	}
}

const (
	fillBase    = 1 << 43
	fillPayload = 32 << 10
	fillBatch   = 32
)

// fill writes points with the given total size in MiB. Nothing changes these points afterwards. If
// their size is more than the log keeps, a node without data needs a snapshot.
func (l *clusterLoad) fill(megabytes int) {
	l.c.t.Helper()
	random := rand.New(rand.NewPCG(l.c.seed, 400))
	for points := 0; points < megabytes<<20/fillPayload; {
		var batch []object
		for range fillBatch {
			text := make([]byte, fillPayload)
			for i := range text {
				text[i] = 'a' + byte(random.IntN(26))
			}
			id := uint64(fillBase + points)
			batch = append(batch, object{"id": id, "vector": vectorOf(id, 1), "payload": object{"text": string(text)}})
			points++
		}
		l.others.Add(fillBatch)
		l.pick(random).insist(http.MethodPut, "/collections/"+collection+"/points?wait=true",
			object{"points": batch}, nil)
	}
}

// TestLongClusterRollingRestart restarts one node after the other, like an upgrade does. Go clients
// that know all nodes must not see any error.
func TestLongClusterRollingRestart(t *testing.T) {
	testutil.Long(t)
	c := newCluster(t)
	c.prepare()
	const callers = 4
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var all sync.WaitGroup
	var done, slowest atomic.Int64
	for i := range callers {
		cl, err := client.New(c.urls(i)[0], client.Options{Servers: c.urls(i)[1:]})
		if err != nil {
			t.Fatal(err)
		}
		all.Go(func() {
			for n := 1; ctx.Err() == nil && !t.Failed(); n++ {
				begin := time.Now()
				if err := c.useClient(cl, uint64(setBase+i<<32+n)); err != nil {
					t.Errorf("client %d: %v", i, err)
				}
				slowest.Store(max(slowest.Load(), int64(time.Since(begin))))
				done.Add(1)
				time.Sleep(clientPause)
			}
		})
	}
	rest := func() {
		enough := done.Load() + int64(restWrites+c.random.IntN(restWrites))
		testutil.Eventually(t, "calls of clients", func() bool { return done.Load() >= enough || t.Failed() })
	}
	var stops []time.Duration
	for range clusterRounds(t, 1) {
		for _, m := range c.members {
			rest()
			began := time.Now()
			m.terminate()
			stops = append(stops, time.Since(began))
			m.start(true)
			c.whole()
			if t.Failed() {
				break
			}
		}
	}
	cancel()
	all.Wait()
	if t.Failed() {
		t.Fatal("a client noticed")
	}
	t.Logf("%d restarts, stopping took at most %v; %d rounds of calls without an error, the slowest took %v", len(stops),
		slices.Max(stops).Round(time.Millisecond), done.Load(), time.Duration(slowest.Load()).Round(time.Millisecond))
}

// useClient writes, reads and searches for a point, and submits and reads a task.
func (c *cluster) useClient(cl *client.Client, id uint64) error {
	ctx, cancel := context.WithTimeout(context.Background(), testutil.Timeout)
	defer cancel()
	p := api.Point{ID: api.NumberID(id), Vectors: api.Unnamed(vectorOf(id, 1))}
	u, err := cl.Points().Write(ctx, collection, api.Upsert(p), api.WriteOptions{})
	if err != nil {
		return err
	}
	records, err := cl.Points().Retrieve(ctx, collection, api.RetrieveRequest{IDs: []api.PointID{p.ID}})
	if err != nil {
		return err
	}
	if len(records) != 1 {
		return fmt.Errorf("point %d was written by operation %d and is not there", id, u[0].OperationID)
	}
	hits, err := cl.Points().Search(ctx, collection, api.Query{Nearest: api.Near(vectorOf(id, 1)), Limit: 1,
		Params: api.SearchParams{Exact: true}})
	if err != nil {
		return err
	}
	if len(hits) != 1 || hits[0].ID != p.ID || hits[0].Version != u[0].OperationID {
		return fmt.Errorf("the nearest to point %d of operation %d is %+v", id, u[0].OperationID, hits)
	}
	out, err := cl.Tasks().Submit(ctx, countQueue, []api.NewTask{{Payload: json.RawMessage(fmt.Sprint(id))}})
	if err != nil {
		return err
	}
	if out[0].Err != nil {
		return out[0].Err
	}
	if _, err := cl.Tasks().Get(ctx, out[0].TaskID); err != nil {
		return err
	}
	_, err = cl.Tasks().Cancel(ctx, out[0].TaskID)
	return err
}
