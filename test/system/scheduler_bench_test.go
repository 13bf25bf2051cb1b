package system

import (
	"encoding/json"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/scheduler/schedulertest"
)

// BenchmarkThrough submits, leases and completes tasks of 256 bytes in batches of 100. Producers
// and agents run at the same time.
func BenchmarkThrough(b *testing.B) {
	for _, durability := range []api.Durability{api.InMemory, api.Replicated} {
		b.Run(string(durability), func(b *testing.B) {
			n, s := openScheduler(b, b.TempDir())
			defer n.Close()

			config := api.DefaultQueueConfig()
			config.Durability = durability
			testutil.Must(b, s.Queues().Put(b.Context(), "q", config))
			const agents, batch = 8, 100
			for i := range agents {
				schedulertest.Register(b, s, string(rune('a'+i)), api.AgentConfig{Capacity: 1000})
			}
			payload := json.RawMessage(`"` + string(make([]byte, 254)) + `"`)
			for i := range payload[1:255] {
				payload[1+i] = 'x'
			}
			var done atomic.Int64
			underWay := make(chan struct{}, 8_000) // limits the open tasks, so that the queue never fills
			var all sync.WaitGroup
			b.ResetTimer()
			const producers = 8
			for range producers {
				all.Go(func() {
					tasks := make([]api.NewTask, batch)
					for i := range tasks {
						tasks[i].Payload = payload
					}
					for left := b.N/producers + 1; left > 0; {
						n := min(left, batch)
						for range n {
							underWay <- struct{}{}
						}
						out, err := s.Tasks().Submit(b.Context(), "q", tasks[:n])
						testutil.Must(b, err)
						for _, o := range out {
							testutil.Must(b, o.Err)
						}
						left -= n
					}
				})
			}
			total := int64(producers * (b.N/producers + 1))
			for i := range agents {
				all.Go(func() {
					for done.Load() < total {
						held := schedulertest.Lease(b, s, string(rune('a'+i)), batch, 20)
						if len(held) == 0 {
							continue
						}
						calls := make([]api.TaskCall, len(held))
						for i, task := range held {
							calls[i] = api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID,
								Result: json.RawMessage(`1`)}
						}
						out, err := s.Tasks().Call(b.Context(), calls)
						testutil.Must(b, err)
						for _, o := range out {
							testutil.Must(b, o.Err)
						}
						done.Add(int64(len(held)))
						for range held {
							<-underWay
						}
					}
				})
			}
			all.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "tasks/s")
		})
	}
}
