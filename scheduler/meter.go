package scheduler

import (
	"cmp"
	"math"
	"sync/atomic"

	"github.com/vectord/vectord/api"
)

// meter has the outcomes and the run times of an agent's attempts. Any goroutine may read it, but
// only one at a time may change it.
type meter struct {
	completed, failed atomic.Uint64
	latency           atomic.Uint64 // bits of a float64, in milliseconds
}

// latencyWeight is the weight of the latest run time in the moving average.
const latencyWeight = 0.2

// count records the end of an attempt that took millis milliseconds.
func (m *meter) count(status api.TaskStatus, millis int64) {
	switch status {
	case api.TaskCompleted:
		m.completed.Add(1)
	case api.TaskFailed:
		m.failed.Add(1)
		return // a quick failure says nothing about the agent's speed
	default:
		return
	}
	m.observe(float64(millis))
}

// observe adds a run time to the moving average.
func (m *meter) observe(millis float64) {
	if mean := math.Float64frombits(m.latency.Load()); mean > 0 {
		millis = (1-latencyWeight)*mean + latencyWeight*millis
	}
	m.latency.Store(math.Float64bits(max(millis, 0.001))) // 0 means that nothing was observed
}

// load returns how busy the agent is with so many tasks. Its average run time is compared with
// reference, in milliseconds; 0: it is ignored.
func (m *meter) load(tasks, capacity int, reference float64) api.AgentLoad {
	l := api.AgentLoad{LatencyMS: math.Float64frombits(m.latency.Load()), TaskRatio: float64(tasks) / float64(capacity)}
	if reference > 0 {
		l.LatencyRatio = min(l.LatencyMS/reference, 1)
	}
	l.Score = 0.7*l.TaskRatio + 0.3*l.LatencyRatio
	return l
}

// contender is an agent that may get a task.
type contender struct {
	similarity float64
	score      float64 // of its load
	turn       uint64  // higher if it was given a task more recently
}

// compareByPolicy returns a negative number if the policy prefers a, and a positive one if it
// prefers b.
func compareByPolicy(r *api.Routing, a, b contender) int {
	switch r.Policy {
	case api.RoundRobin:
		return cmp.Compare(a.turn, b.turn)
	case api.Nearest:
		return cmp.Or(cmp.Compare(b.similarity, a.similarity), cmp.Compare(a.score, b.score))
	case api.Weighted:
		score := func(c contender) float64 { return r.Weight*c.similarity + (1-r.Weight)*(1-c.score) }
		return cmp.Compare(score(b), score(a))
	case api.LeastLoaded:
		return cmp.Compare(a.score, b.score)
	}
	return cmp.Or(cmp.Compare(a.score, b.score), cmp.Compare(b.similarity, a.similarity))
}
