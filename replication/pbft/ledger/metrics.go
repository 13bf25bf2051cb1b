package ledger

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// newCommitSeconds returns the histogram of commits. Other logs export it under the same name, so
// that alerts and dashboards work for all of them.
func newCommitSeconds() prometheus.Histogram {
	return prometheus.NewHistogram(prometheus.HistogramOpts{
		Name:    "vectord_log_commit_seconds",
		Help:    "Time from sending writes to the members until they are agreed and applied.",
		Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16), // 0.1 ms to 3.3 s
	})
}

// register registers the metrics of a running member.
func (l *Log) register(r prometheus.Registerer) {
	gauge := func(name, help string, labels prometheus.Labels, value func() float64) {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}, value))
	}
	r.MustRegister(l.commitSeconds)
	gauge("vectord_log_queue_bytes", "Bytes of writes waiting for the log.", nil, func() float64 {
		l.mu.Lock()
		defer l.mu.Unlock()
		return float64(l.bytes)
	})
	gauge("vectord_ledger_waiting_seconds", "How long this member has waited for the agreement on its current writes.", nil,
		func() float64 {
			l.mu.Lock()
			defer l.mu.Unlock()
			if l.open == nil {
				return 0
			}
			return time.Since(l.open.sent).Seconds()
		})
	gauge("vectord_ledger_quorum", "Members that must take part in a write.", nil, func() float64 { return float64(l.quorum()) })
	gauge("vectord_ledger_view", "Number of the current view; it rises when the primary is replaced.", nil,
		func() float64 { return float64(l.view.Load()) })
	for i := range l.o.Members {
		member := prometheus.Labels{"member": strconv.Itoa(i)}
		gauge("vectord_ledger_member_alive", "1 if this member has heard from that one lately, otherwise 0.", member,
			func() float64 { return oneIf(l.alive(i)) })
		gauge("vectord_ledger_member_evidence", "1 if that member has signed contradictory statements, otherwise 0.", member,
			func() float64 { return oneIf(l.evidence[i].Load() != nil) })
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
