package ledger

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"
)

// BenchmarkConsensus writes through the primary for two seconds, with 1 or 64 commands in flight.
// Messages take as long as loopback needs, or 10 ms longer. Then the number of message delays
// decides. All four members share one machine. The benchmark of this name in bench/nodes measures
// the same with Raft.
func BenchmarkConsensus(b *testing.B) {
	const duration = 2 * time.Second
	f := func(name string, delay time.Duration, fast, silent bool, clients int) {
		b.Run(fmt.Sprintf("delay=%v,clients=%d,%s", delay, clients, name), func(b *testing.B) {
			p := start(b, func(o *Options) {
				o.delay, o.FastPath = delay, func(uint64) bool { return fast }
				o.RequestTimeout = time.Minute // with another primary, each write would take one more delay
			})
			if silent {
				p.kill(3)
			}
			write := func() time.Duration {
				began := time.Now()
				if _, err := p.logs[0].Propose(b.Context(), 0, make([]byte, 200)); err != nil {
					b.Error(err)
				}
				return time.Since(began)
			}
			for range 20 {
				write() // connects the members, and teaches them who is silent
			}
			byClient, began := make([][]time.Duration, clients), time.Now()
			var all sync.WaitGroup
			for i := range clients {
				all.Go(func() {
					for time.Since(began) < duration && !b.Failed() {
						byClient[i] = append(byClient[i], write())
					}
				})
			}
			all.Wait()
			took := slices.Concat(byClient...)
			b.ReportMetric(float64(len(took))/time.Since(began).Seconds(), "writes/s")
			slices.Sort(took)
			b.ReportMetric(took[len(took)/2].Seconds()*1e3, "p50-ms")
		})
	}
	for _, delay := range []time.Duration{0, 10 * time.Millisecond} {
		for _, clients := range []int{1, 64} {
			f("fast", delay, true, false, clients)
			f("slow", delay, false, false, clients)
			f("fast,silent", delay, true, true, clients)
			f("slow,silent", delay, false, true, clients)
		}
	}
}
