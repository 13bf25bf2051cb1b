package scheduler

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
)

// TestQueueMetrics checks the metrics on which alerts about queues depend.
func TestQueueMetrics(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	registry := prometheus.NewRegistry()
	h.s.state.metrics.register(registry, h.s.gauges)
	want := func(name string, value float64) {
		t.Helper()
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			if f.GetName() == name {
				m := f.GetMetric()[0]
				if got := m.GetGauge().GetValue() + m.GetCounter().GetValue(); got != value {
					t.Errorf("%s is %v, want %v", name, got, value)
				}
				return
			}
		}
		t.Errorf("there is no %s", name)
	}

	h.queue("q", func(c *api.QueueConfig) { c.MaxAttempts, c.LeaseSeconds = 1, 10 })
	h.agent("a", 1, "q")
	want("vectord_queue_oldest_seconds", 0)
	h.accepted("q", api.NewTask{})
	h.pass(5_000)
	want("vectord_queue_oldest_seconds", 5)

	h.lease("a", 1)
	want("vectord_queue_oldest_seconds", 0)
	want("vectord_queue_dead_letters", 0)
	h.pass(11_000)
	want("vectord_leases_expired_total", 1)
	want("vectord_queue_dead_letters", 1)
}
