package cluster

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

// The link between two nodes may break while both work. If it drops packets silently, a call over
// it looks like a slow search. So a read that waits probes the other node with a call that is
// always quick. If the probe gets no response, this and later reads go to another copy of the
// shard, which makes sure through its own link to the leader that it is current.

const (
	// probeInterval is how long a read waits before it probes the node, and how long the result of a
	// probe counts.
	probeInterval = 250 * time.Millisecond
	// probeTimeout is how long a node may take to answer a probe.
	probeTimeout = time.Second
	// detourTimeout is how long a copy that does not lead may take to become current.
	detourTimeout = time.Second
)

// link is what this node knows about its link to another one.
type link struct {
	mu      sync.Mutex // guards the fields below
	broken  bool       // the latest probe got no response
	probed  time.Time  // when that probe ended
	probing bool
}

// broken reports whether the link to a node is known to be broken. It starts a probe in the
// background if the link is broken or the caller suspects that, and no probe is recent.
func (m *Manager) broken(node uint64, suspect bool) bool {
	known, ok := m.links.Load(node)
	if !ok {
		known, _ = m.links.LoadOrStore(node, &link{})
	}
	l := known.(*link)
	l.mu.Lock()
	defer l.mu.Unlock()
	if (suspect || l.broken) && !l.probing && time.Since(l.probed) >= probeInterval {
		l.probing = true
		go func() {
			answered := m.probe(node)
			l.mu.Lock()
			defer l.mu.Unlock()
			l.broken, l.probed, l.probing = !answered, time.Now(), false
		}()
	}
	return l.broken
}

// probe reports whether a node answers. It calls the cluster's group, because calls of shards may
// wait behind searches.
func (m *Manager) probe(node uint64) bool {
	ctx, cancel := context.WithTimeout(m.stop, probeTimeout)
	defer cancel()
	address, err := m.address(node)
	if err == nil {
		_, err = m.o.Transport.Call(ctx, address, raftgroup.MethodTerm, nil)
	}
	return err == nil
}

// readFrom sends a read to a node, and gives up if the link to the node is broken.
func (m *Manager) readFrom(ctx context.Context, node uint64, body []byte) ([]byte, error) {
	if node == m.o.Node {
		return m.callNode(ctx, node, body)
	}
	if m.broken(node, false) {
		return nil, api.Refuse(api.KindClosed, api.CodeNotLeader, "node %d does not answer", node)
	}
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	watch := time.AfterFunc(probeInterval, func() {
		for ctx.Err() == nil && m.stop.Err() == nil && !m.broken(node, true) {
			m.sleep(askBackoff)
		}
		giveUp()
	})
	defer watch.Stop()
	reply, err := m.callNode(ctx, node, body)
	if errors.Is(err, transport.ErrUnreachable) {
		m.broken(node, true)
	}
	return reply, err
}

// makeCurrent returns nil once this node's copy of a shard has everything that was acknowledged
// before the call. Any other result tells the caller to ask elsewhere.
func (rr *replicaRunner) makeCurrent(ctx context.Context, g *raftgroup.Group) error {
	ctx, cancel := context.WithTimeout(ctx, detourTimeout)
	defer cancel()
	if rr.halfOfPair(ctx, g) {
		return nil
	}
	if err := g.Current(ctx); err != nil {
		return api.Refuse(api.KindClosed, api.CodeNotLeader, "its copy may be outdated: %v", err)
	}
	return nil
}
