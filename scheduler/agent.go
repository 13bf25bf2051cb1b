package scheduler

import (
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/affinity"
	"github.com/vectord/vectord/scheduler/load"
	"github.com/vectord/vectord/scheduler/ready"
)

// agent is a registered agent. The scheduler's mu guards it, except for the atomic fields.
type agent struct {
	id      string
	number  uint64 // agents are sorted by it
	config  vectord.AgentConfig
	vectors affinity.Vectors // of config
	held    map[uint64]*task // tasks that it has leased, by Seq
	// heldDurable is how many of the held tasks are durable. It is the same on every replica.
	heldDurable int

	// The dispatcher's fields.
	reserved int     // tasks chosen for it that are not granted yet
	polls    []*poll // polls that wait, the longest-waiting first
	idleAt   int64   // when it was last given a task
	busyAt   int64   // when the sweep last saw it with a task
	turn     uint64  // Scheduler.turns when it was last given a task
	// firstQueue is the index of the queue that the previous poll started with. Each poll starts
	// with the next queue. firstQueue cannot be derived from turn, which counts tasks: an agent
	// with two queues that takes two tasks at a time would always start with the same queue.
	firstQueue int

	// routeFresh reads these without the lock, by the method Suits. traits has its own copy of what it
	// needs from config.
	traits   atomic.Pointer[traits]
	draining atomic.Bool
	waiting  atomic.Int64 // len(polls)

	inFlight atomic.Int64 // len(held)
	lastSeen atomic.Int64
	meter    load.Meter
}

// traits are the settings of an agent that decide whether it suits a task.
type traits struct {
	capabilities []string
	leaseTTL     int64 // milliseconds
}

const defaultLeaseTTL = 30 // seconds

func (s *Scheduler) newAgent(id string) *agent {
	s.nextAgent++
	a := &agent{id: id, number: s.nextAgent, held: map[uint64]*task{}}
	s.agents[id] = a
	return a
}

func (s *Scheduler) configure(a *agent, c vectord.AgentConfig) {
	a.config, a.vectors = c, affinity.Encode(c.Vectors)
	a.traits.Store(&traits{c.Capabilities, int64(c.LeaseTTLSeconds) * 1000})
	s.registry.Store(nil)
	if len(a.polls) > 0 {
		s.relatePolls()
		s.freed(a) // its polls may also get tasks of queues whose fallback is one of its queues
	}
	for q := range s.queuesOf(a) {
		s.rethink(q)
	}
}

// rethink makes the dispatcher match all tasks of a queue again. Tasks with vectors are compared
// with the agents anew.
func (s *Scheduler) rethink(q *queue) {
	now := s.now()
	for p := range q.queued {
		for t := range q.queued[p].Values() {
			if t.routed || t.prefers() {
				t.routed = false // even if it is reserved: it may become ready again
				t.settle(now)
			}
		}
	}
	s.offerAll(q)
}

// offerAll makes the dispatcher offer all ready tasks of a queue to the waiting polls again.
func (s *Scheduler) offerAll(q *queue) {
	q.anew = true
	q.rethought++
	s.fresh[q] = struct{}{}
}

func (s *Scheduler) dropAgent(a *agent) {
	for _, q := range s.queues {
		delete(q.pollers, a)
	}
	for _, p := range a.polls {
		p.end()
	}
	a.polls = nil
	a.waiting.Store(0)
	delete(s.agents, a.id)
	s.registry.Store(nil)
}

// queuesOf yields the existing queues that an agent serves.
func (s *Scheduler) queuesOf(a *agent) func(yield func(*queue) bool) {
	return func(yield func(*queue) bool) {
		for _, name := range a.config.Queues {
			if q := s.queues[name]; q != nil && !yield(q) {
				return
			}
		}
	}
}

// at returns the properties of the agent that decide which tasks of a queue it may get.
func (a *agent) at(q *queue) ready.Agent {
	return ready.Agent{ID: a.id, Queues: a.config.Queues, Tags: a.config.Capabilities,
		Serves: slices.Contains(a.config.Queues, q.name)}
}

func (a *agent) seen(now int64) { a.lastSeen.Store(now) }

func (a *agent) hold(t *task) {
	if t.queue.durable() && a.held[t.Seq] == nil {
		a.heldDurable++
	}
	a.held[t.Seq] = t
	a.inFlight.Store(int64(len(a.held)))
}

func (a *agent) letGo(t *task) {
	if t.queue.durable() && a.held[t.Seq] != nil {
		a.heldDurable--
	}
	delete(a.held, t.Seq)
	a.inFlight.Store(int64(len(a.held)))
}

// free returns how many more tasks the agent can take.
func (a *agent) free() int { return a.config.Capacity - len(a.held) - a.reserved }

func (a *agent) status(now int64) vectord.AgentStatus {
	switch {
	case now-a.lastSeen.Load() > a.traits.Load().leaseTTL && a.waiting.Load() == 0:
		return vectord.AgentOffline
	case a.draining.Load():
		return vectord.AgentDraining
	}
	return vectord.AgentActive
}

// load returns how busy the agent is. reference is the run time, in milliseconds, with which the
// agent's average run time is compared (see queue.reference).
func (a *agent) load(reference float64) vectord.AgentLoad {
	return a.meter.Load(int(a.inFlight.Load())+a.reserved, a.config.Capacity, reference)
}

// unsuited returns why the agent cannot get a task now, or "" if it can. It ignores the similarity
// of task and agent.
func (a *agent) unsuited(tags []string, pin string, now int64) string {
	if pin != "" && pin != a.id {
		return "the task is for agent " + pin
	}
	if tag := a.missing(tags); tag != "" {
		return "missing tag " + tag
	}
	if status := a.status(now); status != vectord.AgentActive {
		return string(status)
	}
	return ""
}

// Suits implements affinity.Agent. It needs no lock.
func (a *agent) Suits(tags []string, pin string, now int64) (suits, active bool) {
	if pin != "" && pin != a.id || a.missing(tags) != "" {
		return false, false
	}
	return true, a.status(now) == vectord.AgentActive
}

// missing returns one of the tags that the agent lacks, or "" if it has them all.
func (a *agent) missing(tags []string) string {
	for _, tag := range tags {
		if !slices.Contains(a.traits.Load().capabilities, tag) {
			return tag
		}
	}
	return ""
}

func (a *agent) busy() string {
	return fmt.Sprintf("at capacity %d/%d", a.config.Capacity-a.free(), a.config.Capacity)
}
