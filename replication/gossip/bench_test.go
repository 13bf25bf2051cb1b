package gossip

import (
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/internal/testutil"
)

// BenchmarkConvergence publishes events of about 80 bytes, one after the other, at random nodes of
// clusters in this process. It measures in real time, with encryption, how long each event takes to
// reach the last node. "memberlist" relies on memberlist's own gossip alone, with its defaults: 3
// nodes every 200 ms. It reports
//
//   - p50-ms, p99-ms, max-ms: time until the last node sees an event; the benchmark fails if an
//     event does not arrive,
//   - rounds: average number of hops of the copy that reached the last node; max-rounds is the
//     maximum,
//   - msgs: items sent per node and event, including repairs after the event has arrived; measured
//     with three events.
func BenchmarkConvergence(b *testing.B) {
	for _, way := range []string{"eager", "memberlist"} {
		for _, n := range []int{3, 10, 30, 100} {
			for _, loss := range []float64{0, 0.05, 0.2} {
				for _, delay := range []time.Duration{0, 5 * time.Millisecond} {
					b.Run(fmt.Sprintf("way=%s/n=%d/loss=%v/delay=%v", way, n, loss, delay), func(b *testing.B) {
						benchmarkConvergence(b, way, n, loss, delay)
					})
				}
			}
		}
	}
}

func benchmarkConvergence(b *testing.B, way string, n int, loss float64, delay time.Duration) {
	const seed = 1
	c := newCluster(b, seed, n, func(g *Gossip, _ *memberlist.Config) {
		if way == "memberlist" {
			g.fanout = func(int) int { return 0 }
		}
	})
	c.net.set(func() { c.net.loss, c.net.delay = loss, delay })
	time.Sleep(settle)
	random := rand.New(rand.NewPCG(seed, seed))
	event := func(i int) sighting {
		return c.publish(random.IntN(n), Record{Build: "1.0.0", MemoryBytes: uint64(i + 1)})
	}
	var m measured
	for i := 0; b.Loop(); i++ {
		time.Sleep(4 * bundleDelay) // so that each event travels in its own packet
		m.add(c, event(i))
	}
	time.Sleep(settle)
	before := c.sent()
	const counted = 3 // events after which the benchmark waits for repairs to end
	for i := range counted {
		event(len(m.took) + i)
		time.Sleep(settle)
	}
	b.ReportMetric(m.at(0.5), "p50-ms")
	b.ReportMetric(m.at(0.99), "p99-ms")
	b.ReportMetric(m.at(1), "max-ms")
	b.ReportMetric(float64(m.hops)/float64(len(m.took)), "rounds")
	b.ReportMetric(float64(m.hopsMax), "max-rounds")
	b.ReportMetric((c.sent()-before)/counted/float64(n), "msgs")
	b.ReportMetric(0, "ns/op")
	for _, g := range c.nodes {
		if err := g.Close(); err != nil {
			b.Error(err)
		}
	}
}

// measured holds how long events took to reach the last node, and over how many hops.
type measured struct {
	took          []time.Duration
	hops, hopsMax int
}

// add waits until all nodes have seen an event.
func (m *measured) add(c *cluster, e sighting) {
	start := time.Now()
	for !c.everywhere(e) {
		if time.Since(start) > 2*reconcileInterval {
			c.t.Fatalf("%v is not everywhere after %v", e, time.Since(start))
		}
		time.Sleep(time.Millisecond)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	var last sight
	for _, s := range c.seen[e] {
		if s.at.After(last.at) {
			last = s
		}
	}
	delete(c.seen, e)
	m.took = append(m.took, last.at.Sub(start))
	m.hops += int(last.hops)
	m.hopsMax = max(m.hopsMax, int(last.hops))
}

// at returns a quantile in milliseconds.
func (m *measured) at(q float64) float64 {
	sorted := slices.Sorted(slices.Values(m.took))
	return float64(sorted[int(math.Ceil(q*float64(len(sorted))))-1]) / float64(time.Millisecond)
}

// conditions describe one network for TestLongHundredNodes.
type conditions struct {
	way   string // as in BenchmarkConvergence
	nodes int
	delay time.Duration
	loss  float64
}

// TestLongHundredNodes checks that an event reaches 100 nodes within 200 ms. It runs in virtual
// time, so only the network's delay and the pauses of the nodes count. If GOSSIP_EVENTS is set, the
// test measures that many events under all conditions of the table.
func TestLongHundredNodes(t *testing.T) {
	testutil.Long(t)
	events, all := 20, []conditions{{"eager", 100, 5 * time.Millisecond, 0}}
	if s := os.Getenv("GOSSIP_EVENTS"); s != "" {
		var err error
		if events, err = strconv.Atoi(s); err != nil {
			t.Fatal(err)
		}
		all = nil
		for _, way := range []string{"eager", "memberlist"} {
			for _, nodes := range []int{3, 10, 30, 100} {
				for _, loss := range []float64{0, 0.05, 0.2} {
					all = append(all, conditions{way, nodes, 5 * time.Millisecond, loss})
				}
			}
		}
	}
	for _, under := range all {
		bubble(t, func(t *testing.T, seed uint64) { under.measure(t, seed, events) })
	}
}

func (n conditions) measure(t *testing.T, seed uint64, events int) {
	c := newCluster(t, seed, n.nodes, func(g *Gossip, _ *memberlist.Config) {
		if n.way == "memberlist" {
			g.fanout = func(int) int { return 0 }
		}
	})
	defer c.close()
	c.net.set(func() { c.net.delay, c.net.loss = n.delay, n.loss })
	time.Sleep(settle)
	random := rand.New(rand.NewPCG(seed, seed))
	before := c.sent()
	var m measured
	for i := range events {
		m.add(c, c.publish(random.IntN(n.nodes), load(i+1)))
		time.Sleep(settle)
	}
	t.Logf("%+v: p50 %.1f ms, p99 %.1f ms, max %.1f ms, %.2f rounds, at most %d, %.1f messages a node", n, m.at(0.5), m.at(0.99), m.at(1),
		float64(m.hops)/float64(events), m.hopsMax, (c.sent()-before)/float64(events*n.nodes))
	if n.way == "eager" && n.loss == 0 && m.at(1) > 200 {
		t.Errorf("an event took %.0f ms", m.at(1))
	}
}

// settle is how long repairs of earlier events may still take.
const settle = 3 * time.Second

// sent returns how much all nodes have sent.
func (c *cluster) sent() (sum float64) {
	for _, g := range c.nodes {
		sum += g.sent(c.t, wayPush) + g.sent(c.t, wayRepair)
	}
	return sum
}

// sent returns how much this node has sent in one way: by pushes or by repairs.
func (g *Gossip) sent(t testing.TB, way string) float64 {
	r := prometheus.NewRegistry()
	r.MustRegister(g.metrics.sent)
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if m.GetLabel()[0].GetValue() == way {
				return m.GetCounter().GetValue()
			}
		}
	}
	return 0
}
