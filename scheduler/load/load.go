// Package load measures how busy agents are, and ranks them by a routing policy.
package load

import (
	"cmp"
	"math"
	"sync/atomic"

	"github.com/vectord/vectord"
)

// Meter has the outcomes and the run times of an agent's attempts. Any goroutine may read it, but
// only one at a time may change it.
type Meter struct {
	Completed, Failed atomic.Uint64
	latency           atomic.Uint64 // bits of a float64, in milliseconds
}

// latencyWeight is the weight of the latest run time in the moving average.
const latencyWeight = 0.2

// Count records the end of an attempt that took millis milliseconds.
func (m *Meter) Count(status vectord.TaskStatus, millis int64) {
	switch status {
	case vectord.TaskCompleted:
		m.Completed.Add(1)
	case vectord.TaskFailed:
		m.Failed.Add(1)
		return // a quick failure says nothing about the agent's speed
	default:
		return
	}
	m.Observe(float64(millis))
}

// Observe adds a run time to the moving average.
func (m *Meter) Observe(millis float64) {
	if mean := math.Float64frombits(m.latency.Load()); mean > 0 {
		millis = (1-latencyWeight)*mean + latencyWeight*millis
	}
	m.latency.Store(math.Float64bits(max(millis, 0.001))) // 0 means that nothing was observed
}

// Load returns how busy the agent is with so many tasks. Its average run time is compared with
// reference, in milliseconds; 0: it is ignored.
func (m *Meter) Load(tasks, capacity int, reference float64) vectord.AgentLoad {
	l := vectord.AgentLoad{LatencyMS: math.Float64frombits(m.latency.Load()), TaskRatio: float64(tasks) / float64(capacity)}
	if reference > 0 {
		l.LatencyRatio = min(l.LatencyMS/reference, 1)
	}
	l.Score = 0.7*l.TaskRatio + 0.3*l.LatencyRatio
	return l
}

// Candidate is an agent that may get a task.
type Candidate struct {
	Similarity float64
	Score      float64 // of its load
	Turn       uint64  // higher if it was given a task more recently
}

// Compare returns a negative number if the policy prefers a, and a positive one if it prefers b.
func Compare(r *vectord.Routing, a, b Candidate) int {
	switch r.Policy {
	case vectord.RoundRobin:
		return cmp.Compare(a.Turn, b.Turn)
	case vectord.Nearest:
		return cmp.Or(cmp.Compare(b.Similarity, a.Similarity), cmp.Compare(a.Score, b.Score))
	case vectord.Weighted:
		score := func(c Candidate) float64 { return r.Weight*c.Similarity + (1-r.Weight)*(1-c.Score) }
		return cmp.Compare(score(b), score(a))
	case vectord.LeastLoaded:
		return cmp.Compare(a.Score, b.Score)
	}
	return cmp.Or(cmp.Compare(a.Score, b.Score), cmp.Compare(b.Similarity, a.Similarity))
}
