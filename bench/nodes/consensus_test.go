package nodes

import (
	"fmt"
	"testing"
	"time"
)

// BenchmarkConsensus measures writes that a majority of three nodes agree on by Raft. The benchmark
// of replication/pbft/ledger measures the same among members that may lie.
func BenchmarkConsensus(b *testing.B) {
	for _, delay := range []time.Duration{0, 10 * time.Millisecond} {
		for _, load := range []struct{ clients, batch int }{{1, 1}, {64, 1}, {16, 100}} {
			b.Run(fmt.Sprintf("delay=%v,clients=%d,batch=%d", delay, load.clients, load.batch), func(b *testing.B) {
				c := Consensus{Dir: b.TempDir(), Nodes: 3, Clients: load.clients, Batch: load.batch,
					Duration: 2 * time.Second, Delay: delay}
				report, err := c.Run(b.Context())
				if err != nil {
					b.Fatal(err)
				}
				b.ReportMetric(report.Latency.P50/1e3, "p50-ms")
				b.ReportMetric(report.Rate, "writes/s")
				b.ReportMetric(report.CPU, "cpu-µs/write")
			})
		}
	}
}
