package cluster

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/replication/raftgroup"
)

// A node that has a copy of a shard need not let the shard's leader answer reads. If it has applied
// its whole log, it only asks other voters where their logs end (see raftgroup.Claim). If these
// logs are no longer, the copy has everything that was acknowledged, and neither the query nor the
// hits travel between nodes. Otherwise the leader answers. Waiting for the copy would take longer,
// because followers learn late which entries are committed (see commitInterval).
//
// Usually nobody writes, and the copy is complete. So the node reads it while the question is under
// way, and throws the result away if another log turns out to be longer.
//
// A question costs about as much as the search of a small shard. But any voter can be the
// quorum-read peer, so one question covers all shards that both nodes keep. Concurrent reads share
// questions too.

// useCopy calls fn with this node's copy of a shard. It reports whether the copy had everything
// that was acknowledged before the call. If not, fn may have run too, but its result is outdated.
func (m *Manager) useCopy(ctx context.Context, p api.ShardPlacement,
	fn func(engine.ShardClient) error) (complete bool, err error) {
	c := m.check(ctx, []api.ShardPlacement{p})[0]
	if c == nil {
		return false, nil
	}
	read, err := m.readCopy(ctx, c, fn)
	return read && m.confirmed(ctx, c), err
}

// readCopy calls fn with the copy that c checks. It returns false if that copy has been closed.
func (m *Manager) readCopy(ctx context.Context, c *check, fn func(engine.ShardClient) error) (read bool, err error) {
	held, done, err := m.hold(ctx, c.shard, stale)
	if held == nil {
		return false, err
	}
	defer done()
	if held.Group != c.group {
		return false, nil
	}
	err = fn(held.DB)
	return !retriable(err, readOnly), err
}

// check finds out whether this node's copy of a shard is complete.
type check struct {
	shard       uint32
	group       *raftgroup.Group // of the copy
	applied     uint64           // see raftgroup.Claim.Index
	quorumPeers []*quorumPeer    // all of them must confirm
	questions   []*question      // one for each quorum-read peer
}

// check starts to check the copies of shards, and asks as few nodes as it can. The check of a
// shard is nil if this node leads the shard, if the leader must answer anyway, or if the read
// accepts any copy.
func (m *Manager) check(ctx context.Context, shards []api.ShardPlacement) []*check {
	checks := make([]*check, len(shards))
	if reqctx.Stale(ctx) {
		return checks
	}
	var asked []*quorumPeer
	for i, p := range shards {
		g := m.group(p.Shard)
		if g == nil || g.Leading() || m.mayBeOutdated(p.Shard) {
			continue
		}
		claim, ok := g.Claim()
		if !ok {
			continue
		}
		chosen := m.choose(claim.Peers, asked)
		if len(chosen) < claim.Needed {
			continue
		}
		chosen = chosen[:claim.Needed]
		checks[i] = &check{shard: p.Shard, group: g, applied: claim.Index, quorumPeers: chosen}
		for _, w := range chosen {
			if !slices.Contains(asked, w) {
				asked = append(asked, w)
			}
		}
	}
	for _, w := range asked {
		askAbout(checks, w)
	}
	return checks
}

// askAbout sends a quorum-read peer one question for all checks that need it.
func askAbout(checks []*check, w *quorumPeer) {
	shards := make([]uint32, 0, len(checks))
	for _, c := range checks {
		if c.needs(w) {
			shards = append(shards, c.shard)
		}
	}
	q := w.ask(shards)
	for _, c := range checks {
		if c.needs(w) {
			c.questions = append(c.questions, q)
		}
	}
}

// choose returns the connected quorum-read peers among the given nodes. Nodes that are asked anyway
// come first.
func (m *Manager) choose(ids []string, asked []*quorumPeer) []*quorumPeer {
	chosen := make([]*quorumPeer, 0, len(ids))
	for _, id := range ids {
		switch w := m.quorumPeer(id); {
		case !w.connected():
		case slices.Contains(asked, w):
			chosen = slices.Insert(chosen, 0, w)
		default:
			chosen = append(chosen, w)
		}
	}
	return chosen
}

func (c *check) needs(w *quorumPeer) bool { return c != nil && slices.Contains(c.quorumPeers, w) }

// confirmed waits for the quorum-read peers. It reports whether the copy was complete when the
// check began.
func (m *Manager) confirmed(ctx context.Context, c *check) bool {
	for _, q := range c.questions {
		if end := q.logEnd(ctx, c.shard); end == 0 || end > c.applied {
			return false
		}
	}
	return true
}
