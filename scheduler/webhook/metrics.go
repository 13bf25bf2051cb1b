package webhook

import (
	"maps"

	"github.com/prometheus/client_golang/prometheus"
)

// Outcomes of attempts to deliver a message.
const (
	delivered = "delivered"
	failed    = "failed"  // the server tries again
	expired   = "expired" // the server has given up
	skipped   = "skipped" // the task was deleted or queued again before the attempt
)

type metrics struct{ messages *prometheus.CounterVec }

var (
	waitingMessages = prometheus.NewDesc("vectord_webhook_waiting",
		"Messages about ended tasks that are not delivered yet.", []string{"queue"}, nil)
	oldestMessage = prometheus.NewDesc("vectord_webhook_oldest_seconds",
		"How long the oldest of these messages has waited.", []string{"queue"}, nil)
)

func newMetrics(manager *Manager, r prometheus.Registerer) *metrics {
	m := &metrics{prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_webhook_messages_total",
		Help: "Attempts to deliver messages about ended tasks, by outcome."}, []string{"outcome"})}
	if r != nil {
		r.MustRegister(m.messages, collector{manager})
	}
	return m
}

func (m *metrics) count(outcome string) { m.messages.WithLabelValues(outcome).Inc() }

// collector exports how many messages wait, and how long.
type collector struct{ manager *Manager }

// Describe implements prometheus.Collector.
func (collector) Describe(descs chan<- *prometheus.Desc) {
	descs <- waitingMessages
	descs <- oldestMessage
}

// Collect implements prometheus.Collector.
func (c collector) Collect(values chan<- prometheus.Metric) {
	c.manager.mu.Lock()
	workers := maps.Clone(c.manager.workers)
	c.manager.mu.Unlock()
	for queue, w := range workers {
		gauge := func(desc *prometheus.Desc, value float64) {
			values <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, queue)
		}
		n, _ := w.backlog.size()
		gauge(waitingMessages, float64(n))
		now := c.manager.store.Now()
		gauge(oldestMessage, float64(now-w.backlog.oldest(now))/1000)
	}
}
