package scheduler

import (
	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/metrics"
)

// TeamLabel is the label that tells apart the metrics of several Schedulers in one registry. Each
// Scheduler registers with its own value.
const TeamLabel = "team"

// Activity returns how busy the Scheduler is.
func (s *Scheduler) Activity() metrics.Activity {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.metrics.Activity()
	for _, q := range s.queues {
		a.Waiting += q.waiting
		a.Running += q.counts[vectord.TaskRunning]
	}
	return a
}

func (s *Scheduler) gauges() metrics.Gauges {
	s.mu.Lock()
	defer s.mu.Unlock()
	g, now := metrics.Gauges{Agents: map[vectord.AgentStatus]int{}}, s.now()
	for _, q := range s.queues {
		if len(g.Queues) < metrics.QueuesMax {
			g.Queues = append(g.Queues, metrics.Queue{Name: q.name, Counts: q.counts, OldestMillis: q.oldestMillis(now)})
		}
	}
	for _, a := range s.agents {
		g.Agents[a.status(now)]++
		if len(a.held) > a.config.Capacity {
			g.Overbooked++
		}
	}
	g.States, g.StateBytes = s.states.Size()
	g.Intents, g.IntentBytes, g.IntentAgeMillis = s.outbox.Size(now)
	return g
}
