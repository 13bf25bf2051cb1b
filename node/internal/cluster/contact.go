package cluster

import (
	"context"
	"sync"
	"time"
)

// cutOffAfter is how long a node may be out of touch with a leader before it counts as cut off. An
// election may take that long.
const cutOffAfter = 3 * time.Second

// contact knows whether this node is in touch with a leader of the cluster.
type contact struct {
	mu      sync.Mutex // guards the fields below
	last    time.Time  // when it was in touch last
	applied uint64     // see raftgroup.Group.Index; as of the last look

	connected renewableContext // ends when the node is cut off

	looked time.Time // when Steady was called last
	via    string    // the result of wayToLeader then
	steady renewableContext
}

// pauseMax is how long Steady may not be called before the process counts as having been frozen.
const pauseMax = time.Second

// Steady returns a context that ends as soon as this node's way to a leader changes, or the node
// has been frozen. It has ended if there is no such way now. Each call checks that again.
func (m *Member) Steady() context.Context {
	via := m.wayToLeader()

	c := &m.contact
	c.mu.Lock()
	defer c.mu.Unlock()

	if via != c.via || time.Since(c.looked) > pauseMax {
		c.steady.update(false)
	}
	c.looked, c.via = time.Now(), via
	return c.steady.update(via != "")
}

// anyDetour is the way to the leader through other nodes. Reads keep changing which node that is.
const anyDetour = "detour"

// wayToLeader returns the id of the leader, anyDetour, or "" if this node has no way to a leader.
func (m *Member) wayToLeader() string {
	if leader, _ := m.group.Leader(); leader != "" {
		if m.transport.Reaches(leader).Err() != nil {
			return ""
		}
		return leader
	}

	relay, _, ok := m.group.Detour()
	if !ok || m.transport.Reaches(relay).Err() != nil {
		return ""
	}
	return anyDetour
}

// Connected returns a context that ends when this node is cut off, and has ended if it is. That is
// so if it has had no leader for some seconds, cannot call it, or does not get its entries.
func (m *Member) Connected() context.Context {
	c := &m.contact
	c.mu.Lock()
	defer c.mu.Unlock()

	applied := m.group.Index()
	if m.inTouch(applied, applied > c.applied) {
		c.last = time.Now()
	}
	c.applied = applied

	return c.connected.update(time.Since(c.last) < cutOffAfter)
}

// inTouch reports whether this node hears a leader, can call it, and follows its log.
func (m *Member) inTouch(applied uint64, advances bool) bool {
	leader, _ := m.group.Leader()
	reachable := m.transport.Reaches(leader).Err() == nil
	follows := advances || applied >= noteOf(m.transport.Links()[leader]).applied
	return leader != "" && reachable && follows
}

// renewableContext has one context for each period in which a condition holds. The zero value is
// ready to use.
type renewableContext struct {
	ctx    context.Context // nil before the first update
	cancel context.CancelFunc
}

// update returns the context of the current period. It has ended if the condition does not hold.
func (r *renewableContext) update(holds bool) context.Context {
	if r.ctx == nil || holds && r.ctx.Err() != nil {
		r.ctx, r.cancel = context.WithCancel(context.Background())
	}
	if !holds {
		r.cancel()
	}
	return r.ctx
}
