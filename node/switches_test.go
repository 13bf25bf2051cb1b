package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
	tcpserver "github.com/vectord/vectord/server/tcp"
)

// TestSearchSwitches switches off what makes searches fast. Metrics show that the server really
// does without it, and all answers stay the same.
func TestSearchSwitches(t *testing.T) {
	disk, vectors := indexed(t, seedOf(t), 3000)
	n, metrics := openMeasured(t, disk)
	defer n.Close()
	waitGreen(t, n.Engine())

	// ask makes some searches. It returns their hits, and how much a counter has increased.
	ask := func(exact bool, name string) (all [][]api.PointID, increase float64) {
		before := counter(t, metrics, name)
		for _, v := range vectors[:50] {
			all = append(all, exactIDs(t, n.Engine(), v, exact))
		}
		return all, counter(t, metrics, name) - before
	}
	f := func(flag string, exact bool, name string, differs func(on, off float64) bool) {
		t.Helper()
		ask(exact, name) // fills the hot set
		want, on := ask(exact, name)
		putFlag(t, n, flag, `{"variants": {"on": true, "off": false}, "default_variant": "on",
			"rules": [{"filter": {"must": [{"key": "collection", "match": {"value": "c"}}]}, "variant": "off"}]}`)
		got, off := ask(exact, name)
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s changes answers", flag)
		}
		if !differs(on, off) {
			t.Errorf("%s: %s rises by %g with the optimization, and by %g without it", flag, name, on, off)
		}
		putFlag(t, n, flag, `{"variants": {"off": false}, "default_variant": "off", "disabled": true}`)
		if _, again := ask(exact, name); again != on {
			t.Errorf("%s: %s rises by %g if the flag is disabled, expected %g", flag, name, again, on)
		}
	}
	f(api.FlagHotSet, false, "vectord_hot_set_hits_total", func(on, off float64) bool { return on > 0 && off == 0 })
	f(api.FlagExactByCodes, true, "vectord_search_candidates_total", func(on, off float64) bool { return on != off })
}

// TestBatchingSwitch checks that each write has a batch of its own if the flag says so, on a single
// server and in a cluster.
func TestBatchingSwitch(t *testing.T) {
	const writes = 50
	f := func(n *Node, metrics *prometheus.Registry) {
		t.Helper()
		// write makes writes at the same time, and returns how many share a batch on average.
		write := func() float64 {
			before, batchesBefore := batched(t, metrics)
			var writing sync.WaitGroup
			for range writes {
				writing.Go(func() {
					if _, err := n.Scheduler().States().Put(t.Context(), "key", []byte("value"), api.StateWrite{}); err != nil {
						t.Error(err)
					}
				})
			}
			writing.Wait()
			var after, batches float64
			testutil.Eventually(t, "the metrics of all writes", func() bool {
				after, batches = batched(t, metrics)
				return after >= before+writes
			})
			return (after - before) / (batches - batchesBefore)
		}
		testutil.Eventually(t, "writes that share a batch", func() bool { return write() > 1 })
		putFlag(t, n, api.FlagBatching, `{"variants": {"off": false}, "default_variant": "off"}`)
		if size := write(); size != 1 {
			t.Errorf("%g writes share a batch", size)
		}
	}
	metrics := prometheus.NewRegistry()
	n, err := Open(Config{DataDir: t.TempDir(), Logger: quiet, Metrics: metrics})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	f(n, metrics)
	virtual(t, func(t *testing.T) {
		leader := leaderOf(t, newTestCluster(t, 1))
		f(leader.get(), leader.now.metrics)
	})
}

// TestBinaryProtocolSwitch switches the binary protocol off and on again while a client submits,
// leases and completes tasks. The client has to change to HTTP and back, without losing a task or a
// lease, and without doing a task twice.
func TestBinaryProtocolSwitch(t *testing.T) {
	t.Parallel()
	n, err := Open(Config{DataDir: t.TempDir(), Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	metrics := prometheus.NewRegistry()
	c, byHTTP := binaryClient(t, n, metrics)
	if err := byHTTP.Agents().Register(t.Context(), "worker", api.AgentConfig{Queues: []string{"q", "long", "late"}, Capacity: 1000}); err != nil {
		t.Fatal(err)
	}
	late := make(chan error, 1)
	go func() { // an agent that waits for a task all the time
		for {
			tasks, err := c.Lease(t.Context(), api.LeaseRequest{Queue: "late", AgentID: "worker", WaitMS: api.MaxLeaseWaitMillis})
			if err != nil || len(tasks) > 0 {
				late <- err
				return
			}
		}
	}()

	stop, stopped, rounds := make(chan struct{}), make(chan struct{}), atomic.Int64{}
	go func() {
		defer close(stopped)
		for done := map[api.TaskID]bool{}; ; rounds.Add(1) {
			select {
			case <-stop:
				return
			default:
			}
			if err := workOnce(t.Context(), c, 20, done); err != nil {
				t.Error(err)
				return
			}
		}
	}()
	f := func(value string, connections float64) {
		t.Helper()
		putFlag(t, n, api.FlagBinaryProtocol, `{"variants": {"a": `+value+`}, "default_variant": "a"}`)
		testutil.Eventually(t, "the client obeys", func() bool { return gauge(t, metrics, "vectord_tcp_connections") == connections })
		before := rounds.Load()
		testutil.Eventually(t, "the work goes on", func() bool { return rounds.Load() > before+2 || t.Failed() })
	}
	if _, err := c.Submit(t.Context(), "long", api.NewTask{}); err != nil {
		t.Fatal(err)
	}
	long, err := c.Lease(t.Context(), api.LeaseRequest{Queue: "long", AgentID: "worker", WaitMS: api.MaxLeaseWaitMillis})
	if err != nil || len(long) != 1 {
		t.Fatalf("%d tasks, %v", len(long), err)
	}
	f("false", 0)
	call := api.TaskCall{Kind: api.CallHeartbeat, ID: long[0].ID, LeaseID: long[0].LeaseID}
	if outcomes, err := c.Call(t.Context(), call); err != nil || outcomes[0].Err != nil {
		t.Errorf("the lease from before: %+v, %v", outcomes, err)
	}
	results, err := c.Submit(t.Context(), "long", api.NewTask{}, api.NewTask{DelayMS: -1}, api.NewTask{})
	if err != nil || results[0].Err != nil || client.StatusOf(results[1].Err) != 422 || results[2].Err != nil {
		t.Errorf("an invalid task among others: %+v, %v", results, err)
	}
	f("true", 1)
	f("false", 0)
	close(stop)
	<-stopped
	if _, err := c.Submit(t.Context(), "late", api.NewTask{}); err != nil {
		t.Fatal(err)
	}
	if err := <-late; err != nil {
		t.Errorf("the agent that waited: %v", err)
	}
}

// TestOtherPorts switches the TCP protocol off for a client that reaches the HTTP API at another
// port than the server names, as in front of a container.
func TestOtherPorts(t *testing.T) {
	n, err := Open(Config{DataDir: t.TempDir(), Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	putFlag(t, n, api.FlagBinaryProtocol, `{"variants": {"a": false}, "default_variant": "a"}`)
	web, address := serveHTTP(t, n), serveTCP(t, n, 1)
	c, err := client.DialTCP(t.Context(), address, client.TCPOptions{HTTP: []string{web}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if results, err := c.Submit(t.Context(), "q", api.NewTask{}); err != nil || results[0].Err != nil {
		t.Errorf("%+v, %v", results, err)
	}
	if _, err := client.DialTCP(t.Context(), address, client.TCPOptions{HTTP: []string{"http://a", "http://b"}}); err == nil {
		t.Error("two URLs for one server are accepted")
	}
}

// binaryClient returns a client of the TCP protocol for a node, and one of the HTTP API.
func binaryClient(t testing.TB, n *Node, metrics *prometheus.Registry) (*client.TCP, *client.Client) {
	t.Helper()
	web := strings.TrimPrefix(serveHTTP(t, n), "http://")
	byHTTP, err := client.New("http://"+web, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.DialTCP(t.Context(), listen(t, tcpserver.New(n.Scheduler(), n.Engine(), tcpserver.Options{Flags: n.Flags(),
		HTTPPort: int(netip.MustParseAddrPort(web).Port()), ReconnectGrace: time.Millisecond, Logger: quiet, Metrics: metrics})),
		client.TCPOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c, byHTTP
}

// workOnce submits some tasks, leases them and completes them. It returns an error if a task is
// leased a second time. The parameter done has the tasks of earlier calls.
func workOnce(ctx context.Context, c *client.TCP, tasks int, done map[api.TaskID]bool) error {
	submitted, err := c.Submit(ctx, "q", make([]api.NewTask, tasks)...)
	if err != nil {
		return err
	}
	for i := range submitted {
		if submitted[i].Err != nil {
			return submitted[i].Err
		}
	}
	for left := tasks; left > 0; {
		held, err := c.Lease(ctx, api.LeaseRequest{Queue: "q", AgentID: "worker", MaxTasks: 7 + tasks/10, WaitMS: 10_000})
		if err != nil || len(held) == 0 {
			return fmt.Errorf("%d tasks are lost: %w", left, err)
		}
		calls := make([]api.TaskCall, len(held))
		for i := range held {
			if done[held[i].ID] || held[i].Attempt != 1 {
				return fmt.Errorf("task %s is repeated, attempt %d", held[i].ID, held[i].Attempt)
			}
			done[held[i].ID] = true
			calls[i] = api.TaskCall{Kind: api.CallComplete, ID: held[i].ID, LeaseID: held[i].LeaseID}
		}
		outcomes, err := c.Call(ctx, calls...)
		if err != nil {
			return err
		}
		for i := range outcomes {
			if outcomes[i].Err != nil {
				return outcomes[i].Err
			}
		}
		left -= len(held)
	}
	return nil
}

// batched returns how many writes were committed so far, and in how many batches.
func batched(t *testing.T, r *prometheus.Registry) (writes, batches float64) {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "vectord_log_batch_entries" {
			h := f.GetMetric()[0].GetHistogram()
			return h.GetSampleSum(), float64(h.GetSampleCount())
		}
	}
	t.Fatal("no metric of batches")
	return 0, 0
}

// BenchmarkSwitches measures what each optimization gains, with 20,000 points in clusters.
func BenchmarkSwitches(b *testing.B) {
	const (
		dim, points, topics = 384, 20_000, 100
		writers             = 64
	)
	n, err := Open(Config{DataDir: b.TempDir(), Logger: quiet})
	if err != nil {
		b.Fatal(err)
	}
	defer n.Close()
	if err := n.Engine().CreateCollection(b.Context(), "c", api.DefaultCollectionConfig(dim, api.Cosine)); err != nil {
		b.Fatal(err)
	}
	vector := func(id, seed uint64) []float32 {
		topic, own := rand.New(rand.NewPCG(id%topics, 0)), rand.New(rand.NewPCG(id, seed))
		v := make([]float32, dim)
		for i := range v {
			v[i] = float32(topic.NormFloat64() + own.NormFloat64()/2)
		}
		return v
	}
	for first := uint64(0); first < points; first += 1000 {
		op := api.Operation{Kind: api.OpUpsert}
		for id := first; id < first+1000; id++ {
			op.Points = append(op.Points, api.Point{ID: api.NumberID(id), Vectors: api.Unnamed(vector(id, 1))})
		}
		if _, err := n.Engine().Write(b.Context(), "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
			b.Fatal(err)
		}
	}
	waitGreen(b, n.Engine())
	search := func(exact bool) func(b *testing.B) {
		return func(b *testing.B) {
			for i := uint64(0); b.Loop(); i++ {
				q := api.Query{Nearest: api.Near(vector(i%1000, 2)), Limit: 10, Params: api.SearchParams{Exact: exact}}
				if _, err := n.Engine().Search(b.Context(), "c", q); err != nil {
					b.Fatal(err)
				}
			}
		}
	}
	for _, o := range []struct {
		flag string
		work func(b *testing.B)
	}{
		{api.FlagBatching, func(b *testing.B) {
			b.SetParallelism(writers / runtime.GOMAXPROCS(0))
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					if _, err := n.Scheduler().States().Put(b.Context(), "key", []byte("value"), api.StateWrite{}); err != nil {
						b.Error(err)
					}
				}
			})
		}},
		{api.FlagExactByCodes, search(true)},
		{api.FlagHotSet, search(false)},
	} {
		for _, value := range []string{"true", "false"} {
			putFlag(b, n, o.flag, `{"variants": {"a": `+value+`}, "default_variant": "a"}`)
			b.Run(o.flag+"="+value, o.work)
		}
	}
}

// BenchmarkProtocolSwitches submits, leases and completes 1,000 tasks with the TCP client.
func BenchmarkProtocolSwitches(b *testing.B) {
	n, err := Open(Config{DataDir: b.TempDir(), Logger: quiet})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { n.Close() })
	c, byHTTP := binaryClient(b, n, prometheus.NewRegistry())
	if err := byHTTP.Agents().Register(b.Context(), "worker", api.AgentConfig{Queues: []string{"q"}, Capacity: 1000}); err != nil {
		b.Fatal(err)
	}
	for _, value := range []string{"true", "false"} {
		putFlag(b, n, api.FlagBinaryProtocol, `{"variants": {"a": `+value+`}, "default_variant": "a"}`)
		b.Run(api.FlagBinaryProtocol+"="+value, func(b *testing.B) {
			for b.Loop() {
				if err := workOnce(b.Context(), c, 1000, map[api.TaskID]bool{}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
