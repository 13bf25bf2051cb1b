package node

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/replication/logstore"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/server"
)

// countState is a raftgroup.State that only counts entries, so that benchmarks measure the log
// alone.
type countState struct{ n atomic.Int64 }

func (s *countState) LastApplied() (uint64, int64, error) { return 0, 0, nil }
func (s *countState) Checkpoint(dir string) error         { return os.MkdirAll(dir, 0o700) }
func (s *countState) Apply(entries []logentry.Entry) ([]logentry.Result, func() error, error) {
	s.n.Add(int64(len(entries)))
	results := make([]logentry.Result, len(entries))
	for i := range entries {
		results[i].Index = entries[i].Index
	}
	return results, func() error { return nil }, nil
}

// logGroup starts n replicas in this process, with TLS over loopback and logs on disk, and returns
// the leader's group.
func logGroup(b *testing.B, n int, kind logstore.Kind, operations int) *raftgroup.Group {
	b.Helper()
	quiet := slog.New(slog.DiscardHandler)
	fatal := func(err error) { b.Errorf("fatal: %v", err) }
	groups := make([]*raftgroup.Group, n)
	addresses := make([]string, n)
	for i := range groups {
		t, err := transport.Listen("127.0.0.1:0", transport.Options{Cluster: "bench",
			Security: transport.Security{Secret: testSecret}, Logger: quiet})
		if err != nil {
			b.Fatal(err)
		}
		dir := b.TempDir()
		store, err := logstore.Open(kind, filepath.Join(dir, "log"), logstore.Options{Logger: quiet, Fatal: fatal})
		if err != nil {
			b.Fatal(err)
		}
		logs, err := store.Group(cluster.MainGroup)
		if err != nil {
			b.Fatal(err)
		}
		stream, err := t.Group(cluster.MainGroup)
		if err != nil {
			b.Fatal(err)
		}
		addresses[i] = t.Addr().String()
		net := transport.NewRaftTransport(stream, raftgroup.RaftLogger(quiet))
		state := &countState{}
		o := raftgroup.Options{ID: fmt.Sprint(i), Address: addresses[i], Logs: logs, Transport: net, Peers: replica.Peers{Transport: t}, SnapshotDir: filepath.Join(dir, "snapshots"),
			SnapshotLogBytes: 1 << 40, BatchOperations: operations, Logger: quiet, Fatal: fatal}
		if i == 0 {
			if err := raftgroup.Bootstrap(state, o); err != nil {
				b.Fatal(err)
			}
		}
		g, err := raftgroup.Open(state, o)
		if err != nil {
			b.Fatal(err)
		}
		for _, m := range []byte{raftgroup.MethodPropose, raftgroup.MethodTerm, raftgroup.MethodReadIndex, raftgroup.MethodApplied,
			raftgroup.MethodMeet, raftgroup.MethodLogHash, raftgroup.MethodRoll} {
			t.Handle(m, func(ctx context.Context, _ string, body []byte) ([]byte, error) { return g.HandleCall(ctx, m, body) })
		}
		t.Start()
		groups[i] = g
		b.Cleanup(func() {
			if err := g.Close(); err != nil {
				b.Error(err)
			}
			_, _, _ = net.Close(), t.Close(), store.Close()
		})
	}
	testutil.Eventually(b, "a leader", func() bool { return groups[0].Status().Leading })
	for i := 1; i < n; i++ {
		if err := groups[0].Add(fmt.Sprint(i), addresses[i]); err != nil {
			b.Fatal(err)
		}
	}
	testutil.Eventually(b, "all voters", func() bool {
		members, err := groups[0].Members()
		return err == nil && len(members) == n && !slices.ContainsFunc(members,
			func(m raftgroup.Member) bool { return !m.Voter })
	})
	return groups[0]
}

func cpuSeconds(b *testing.B) float64 {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return float64(u.Utime.Sec+u.Stime.Sec) + float64(u.Utime.Usec+u.Stime.Usec)/1e6
}

// BenchmarkReplicatedLog measures the log alone with commands of 200 bytes. It varies the number of
// replicas, the store, the number of operations per entry and the number of clients.
func BenchmarkReplicatedLog(b *testing.B) {
	for _, run := range []struct {
		replicas, operations, clients int
		store                         logstore.Kind
	}{
		{3, 0, 1, logstore.Pebble}, {3, 0, 100, logstore.Pebble}, {3, 1, 100, logstore.Pebble},
		{3, 0, 2000, logstore.Pebble},
		{3, 1, 2000, logstore.Pebble}, {5, 0, 2000, logstore.Pebble},
		{3, 0, 1, logstore.Bolt}, {3, 0, 100, logstore.Bolt}, {3, 1, 100, logstore.Bolt}, {3, 0, 2000, logstore.Bolt},
	} {
		entries := "coalesced"
		if run.operations == 1 {
			entries = "single"
		}
		b.Run(fmt.Sprintf("replicas=%d/%s/%s/clients=%d", run.replicas, run.store, entries, run.clients), func(b *testing.B) {
			g := logGroup(b, run.replicas, run.store, run.operations)
			command := make([]byte, 200)
			var left atomic.Int64
			left.Store(int64(b.N))
			took := make([][]time.Duration, run.clients)
			cpu := cpuSeconds(b)
			b.ResetTimer()
			var clients sync.WaitGroup
			for c := range run.clients {
				clients.Go(func() {
					for left.Add(-1) >= 0 {
						begin := time.Now()
						if _, err := g.Propose(context.Background(), 1, command); err != nil {
							b.Error(err)
							return
						}
						took[c] = append(took[c], time.Since(begin))
					}
				})
			}
			clients.Wait()
			b.StopTimer()
			all := slices.Concat(took...)
			slices.Sort(all)
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
			b.ReportMetric(float64(all[len(all)/2].Microseconds())/1000, "p50-ms")
			b.ReportMetric(float64(all[len(all)*99/100].Microseconds())/1000, "p99-ms")
			b.ReportMetric((cpuSeconds(b)-cpu)*1e6/float64(b.N), "cpu-us/op")
		})
	}
}

// BenchmarkReplicatedPoints writes points with four dimensions through the whole write path:
// validation, replication, and the database and index of every node. One operation of the benchmark
// is one point.
func BenchmarkReplicatedPoints(b *testing.B) {
	for _, nodes := range []int{1, 3} {
		for _, load := range []struct{ clients, points int }{{2000, 1}, {32, 100}, {8, 1000}} {
			b.Run(fmt.Sprintf("nodes=%d/clients=%d/points=%d", nodes, load.clients, load.points), func(b *testing.B) {
				cluster := newTestCluster(b, nodes)
				db := leaderOf(b, cluster).get().Engine()
				if err := db.CreateCollection(b.Context(), "c", api.DefaultCollectionConfig(4, api.Dot)); err != nil {
					b.Fatal(err)
				}
				var written atomic.Int64
				cpu := cpuSeconds(b)
				b.ResetTimer()
				var clients sync.WaitGroup
				for range load.clients {
					clients.Go(func() {
						for {
							first := written.Add(int64(load.points)) - int64(load.points)
							if first >= int64(b.N) {
								return
							}
							op := api.Operation{Kind: api.OpUpsert, Points: make([]api.Point, load.points)}
							for i := range op.Points {
								id := uint64(first) + uint64(i)
								op.Points[i] = api.Point{ID: api.NumberID(id),
									Vectors: api.Unnamed([]float32{1, float32(id % 1000), float32(id % 77), 3})}
							}
							if _, err := db.Write(context.Background(), "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
								b.Error(err)
								return
							}
						}
					})
				}
				clients.Wait()
				b.StopTimer()
				b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "points/s")
				b.ReportMetric((cpuSeconds(b)-cpu)*1e6/float64(b.N), "cpu-us/point")
			})
		}
	}
}

// BenchmarkTeams submits, leases and completes tasks one by one, on three nodes. The workers are
// spread over the teams; without teams they use the cluster's own tasks. One operation of the
// benchmark is one task.
func BenchmarkTeams(b *testing.B) {
	nodes := newTestCluster(b, 3)
	var led []server.Scheduler
	for i := range nodes {
		teams, _ := nodes[0].get().Teams()
		name := fmt.Sprint("team", i)
		if err := teams.Create(b.Context(), name, len(nodes)); err != nil {
			b.Fatal(err)
		}
		team, err := teams.Get(b.Context(), name)
		if err != nil {
			b.Fatal(err)
		}
		tasks, done := ledTasks(b, name, numbered(b, nodes, team.Nodes[0]).get())
		defer done()
		led = append(led, tasks)
	}
	for _, workers := range []int{12, 240} {
		for teams := range len(led) + 1 {
			of := led[:teams]
			if teams == 0 {
				of = []server.Scheduler{leaderOf(b, nodes).get().Scheduler()}
			}
			b.Run(fmt.Sprintf("workers=%d/teams=%d", workers, teams), func(b *testing.B) {
				var left atomic.Int64
				left.Store(int64(b.N))
				cpu := cpuSeconds(b)
				b.ResetTimer()
				var all sync.WaitGroup
				for _, tasks := range of {
					for w := range workers / len(of) {
						all.Go(func() {
							if err := workAlone(b.Context(), tasks, fmt.Sprint("worker", w), &left); err != nil {
								b.Error(err)
							}
						})
					}
				}
				all.Wait()
				b.StopTimer()
				b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "tasks/s")
				b.ReportMetric((cpuSeconds(b)-cpu)*1e6/float64(b.N), "cpu-us/task")
			})
		}
	}
}

// workAlone submits, leases and completes tasks in its own queue until the counter left reaches 0.
func workAlone(ctx context.Context, tasks server.Scheduler, name string, left *atomic.Int64) error {
	if err := tasks.Agents().Register(ctx, name, api.AgentConfig{Queues: []string{name}}); err != nil {
		return err
	}
	for left.Add(-1) >= 0 {
		if _, err := tasks.Tasks().Submit(ctx, name, []api.NewTask{{Payload: []byte(`{"n":1}`)}}); err != nil {
			return err
		}
		held, err := tasks.Tasks().Lease(ctx, api.LeaseRequest{AgentID: name, WaitMS: 10_000})
		if err != nil || len(held) != 1 {
			return fmt.Errorf("leased %d tasks: %w", len(held), err)
		}
		outcomes, err := tasks.Tasks().Call(ctx, []api.TaskCall{{Kind: api.CallComplete, ID: held[0].ID,
			LeaseID: held[0].LeaseID}})
		if err == nil {
			err = outcomes[0].Err
		}
		if err != nil {
			return err
		}
	}
	return nil
}
