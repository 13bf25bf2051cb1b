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

	connected context.Context // ends when the node is cut off; nil before the first look
	cutOff    context.CancelFunc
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

	recent := time.Since(c.last) < cutOffAfter
	if c.connected == nil || recent && c.connected.Err() != nil {
		c.connected, c.cutOff = context.WithCancel(context.Background())
	}
	if !recent {
		c.cutOff()
	}
	return c.connected
}

// inTouch reports whether this node hears a leader, can call it, and follows its log.
func (m *Member) inTouch(applied uint64, advances bool) bool {
	leader, _ := m.group.Leader()
	reachable := m.transport.Reaches(leader).Err() == nil
	follows := advances || applied >= noteOf(m.transport.Links()[leader]).applied
	return leader != "" && reachable && follows
}
