package cluster

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/replication/logstore"
)

const (
	// surveyInterval is the time between two surveys. A starting node uses the shorter interval, so
	// that it is ready soon.
	surveyInterval         = time.Second
	surveyIntervalStarting = 100 * time.Millisecond
)

// monitor keeps the results of the last surveys, so that probes and metrics need not wait for other
// nodes.
type monitor struct {
	mu           sync.Mutex      // guards the fields below
	last, before *health.Cluster // nil: there was no such survey yet
	begun        time.Time       // of the last survey
	complete     bool            // this node has had all its copies since it started
	awaited      error           // what it waits for until then; nil: nothing at present
}

func (m *monitor) note(h *health.Cluster, begun time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !begun.Before(m.begun) {
		m.last, m.before, m.begun = h, m.last, begun
	}
}

// watch surveys the cluster until the manager closes.
func (m *Manager) watch() {
	for m.stop.Err() == nil {
		interval := surveyInterval
		if h, err := m.Health(m.stop); err == nil {
			m.monitor.mu.Lock()
			complete := m.monitor.complete
			m.monitor.mu.Unlock()
			if !complete && !m.checkComplete(h) && time.Since(m.since) < cutOffAfter {
				interval = surveyIntervalStarting
			}
		}
		m.sleep(interval)
	}
}

// keyNew is set, among the values of the cluster's group, from a node's start with an empty disk
// until it has its copies. The node may restart in between.
var keyNew = []byte("vectord-new-node")

// markNew notes that the node joins a cluster with an empty disk. logs is the log of the
// cluster's group.
func markNew(logs *logstore.Group) error { return logs.SetUint64(keyNew, 1) }

// checkComplete finds out whether this starting node has its copies.
func (m *Manager) checkComplete(h *health.Cluster) bool {
	var isNew uint64
	logs, err := m.o.Logs.Group(groupOf(0))
	if err == nil {
		isNew, err = logs.GetUint64(keyNew)
	}
	if g := h.Awaited(m.o.Node, isNew != 0); g != nil {
		err = fmt.Errorf("this node waits for its copies: %s %s", g.Name, g.Problem)
	}
	// Without a leader, the node cannot know which copies it should have.
	own := h.Node(m.o.Node)
	complete := err == nil && own != nil && own.State == health.Current
	if complete && isNew != 0 {
		err = logs.SetUint64(keyNew, 0)
		complete = err == nil
	}
	m.monitor.mu.Lock()
	defer m.monitor.mu.Unlock()
	m.monitor.complete, m.monitor.awaited = complete, err
	return complete
}

// Complete returns nil once this node has had its copies since it started; see
// health.Cluster.Awaited. It also returns nil while the cluster has no leader and no copy is
// loading, because the other nodes may then be waiting for this one.
func (m *Manager) Complete() error {
	leader, _ := m.cluster.Leader()
	surveys := &m.monitor
	surveys.mu.Lock()
	defer surveys.mu.Unlock()
	if !surveys.complete && surveys.awaited == nil && (leader != "" || surveys.last == nil) {
		return errors.New("this node has not compared its copies with the others yet")
	}
	return surveys.awaited
}

// LastHealth returns the result of the last survey, which is a few seconds old at most. It returns
// nil before the first one has ended.
func (m *Manager) LastHealth() *health.Cluster {
	m.monitor.mu.Lock()
	defer m.monitor.mu.Unlock()
	return m.monitor.last
}

// Condition implements engine.Shards. It ignores a problem that only the last survey has seen, such
// as a change of the leader.
func (m *Manager) Condition(shards []api.ShardPlacement) (status api.CollectionStatus, problem string) {
	m.monitor.mu.Lock()
	last, before := m.monitor.last, m.monitor.before
	m.monitor.mu.Unlock()
	status = api.StatusGreen
	if before == nil {
		return status, ""
	}
	if shards == nil {
		shards = []api.ShardPlacement{{}} // the cluster's own group has the collection
	}
	fine := []health.Status{health.Healthy, health.Moving}
	for _, p := range shards {
		switch now, then := last.Group(p.Shard), before.Group(p.Shard); {
		case now == nil || then == nil || slices.Contains(fine, now.Status) || slices.Contains(fine, then.Status):
		case now.Stuck() && then.Stuck():
			return api.StatusRed, now.Name + " " + now.Problem
		default:
			status = api.StatusYellow
		}
	}
	return status, ""
}

var (
	currentCopies = prometheus.NewDesc("vectord_group_current_copies",
		"Current copies of a Raft group, as this node sees them. 0 if it has no leader.", []string{"group"}, nil)
	wantedCopies = prometheus.NewDesc("vectord_group_wanted_copies",
		"Copies that a Raft group should have.", []string{"group"}, nil)
	brokenLinks = prometheus.NewDesc("vectord_cluster_broken_links",
		"Running nodes that this node reaches only by a detour.", nil, nil)
	mayStop = prometheus.NewDesc("vectord_cluster_may_stop",
		"1 if every group keeps a majority of current copies without this node.", nil, nil)
)

// healthMetrics exports the result of the last survey.
type healthMetrics struct{ s *Manager }

// Describe implements prometheus.Collector.
func (healthMetrics) Describe(to chan<- *prometheus.Desc) {
	to <- currentCopies
	to <- wantedCopies
	to <- mayStop
	to <- brokenLinks
}

// Collect implements prometheus.Collector.
func (m healthMetrics) Collect(to chan<- prometheus.Metric) {
	h := m.s.LastHealth()
	if h == nil {
		return
	}
	for _, g := range h.Groups {
		to <- prometheus.MustNewConstMetric(currentCopies, prometheus.GaugeValue, float64(g.Current), g.Name)
		to <- prometheus.MustNewConstMetric(wantedCopies, prometheus.GaugeValue, float64(g.Wanted), g.Name)
	}
	may := 0.0
	if own := h.Node(m.s.o.Node); own == nil || own.MayStop {
		may = 1
	}
	to <- prometheus.MustNewConstMetric(mayStop, prometheus.GaugeValue, may)
	to <- prometheus.MustNewConstMetric(brokenLinks, prometheus.GaugeValue, float64(h.BrokenLinksOf(m.s.o.Node)))
}
