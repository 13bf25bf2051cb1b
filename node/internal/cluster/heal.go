package cluster

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/service"
)

const (
	// movesMax is how many copies the cluster makes at the same time by itself. Each of them takes
	// a share of the disks and the network.
	movesMax = 16
	// steadyShare is the part of Config.ReplaceAfter for which no node must have come or gone
	// before restored data spread, or new nodes get their share. More nodes may be about to join.
	steadyShare = 20
)

// healer moves copies away from nodes that leave, that have been away for too long, or that are not
// members of the cluster any more. It also moves copies to new nodes. The leader of the cluster
// runs it.
type healer struct {
	*Manager
	away     map[uint64]time.Time // node -> since when it has not been current
	eligible []uint64             // at the last survey
	steady   time.Time            // since when the same nodes have been eligible
	warned   map[uint32]bool      // shards of which the log has said that they lack a copy
}

// heal is the leader's service that acts on the result of each survey.
func (m *Manager) heal(term context.Context) {
	l := &healer{Manager: m, away: map[uint64]time.Time{}, warned: map[uint32]bool{}}
	var seen *health.Cluster
	for range service.Ticks(term, surveyInterval) {
		h := m.LastHealth()
		if h == nil || h == seen || h.Own().Leader != m.o.Node {
			continue
		}
		seen = h
		l.observe(h)
		l.replaceAll(term, h)
		if time.Since(l.steady) >= m.o.ReplaceAfter/steadyShare {
			if err := m.spread(term, h); err != nil && term.Err() == nil {
				m.o.Logger.Warn("some shards or teams are not yet on as many nodes as they should be", "err", err)
			}
			if err := l.share(term, h); err != nil && term.Err() == nil {
				m.o.Logger.Warn("a new node does not have its share of the shards yet", "err", err)
			}
		}
	}
}

// observe notes which nodes are away, and since when.
func (hl *healer) observe(h *health.Cluster) {
	maps.DeleteFunc(hl.away, func(node uint64, _ time.Time) bool {
		n := h.Node(node)
		return n == nil || n.State == health.Current
	})
	for _, n := range h.Nodes {
		if n.State != health.Current && hl.away[n.ID].IsZero() {
			hl.away[n.ID] = time.Now()
		}
	}
	if now := h.Eligible(); !slices.Equal(now, hl.eligible) {
		hl.eligible, hl.steady = now, time.Now()
	}
}

// spread makes the missing copies of teams and shards after a backup was restored, or a node was
// removed with a loss. Each gets as many of them as there are nodes.
func (m *Manager) spread(ctx context.Context, h *health.Cluster) (err error) {
	up := h.Eligible()
	for _, p := range *m.entries.Load() {
		copies := min(p.Wanted, len(up))
		all := copies == p.Wanted && len(up) > 1
		// Until the group has started, other nodes could not join it.
		if g := h.Group(p.Shard); p.Wanted == 0 || !all && copies <= len(p.Nodes) || g == nil || g.Leader == 0 {
			continue
		}
		if p.team != "" {
			err = errors.Join(err, m.assign(ctx, p, m.placeTeam(p.team, copies, up)))
		} else {
			err = errors.Join(err, m.assign(ctx, p, place(p.collection, p.shards, copies, up, nil)[p.number]))
		}
	}
	return err
}

// replaceAll begins the next moves. A group without a leader stays where it is, because it cannot
// add members.
func (hl *healer) replaceAll(ctx context.Context, h *health.Cluster) {
	placements, _, err := hl.placements()
	if err != nil {
		return // the method readCatalog logs it
	}
	leaving := hl.catalog.Leaving()
	load, moves := map[uint64]int{}, 0
	for _, p := range placements {
		for _, node := range p.Nodes {
			load[node]++
		}
		if g := h.Group(p.Shard); g != nil && g.Leader != 0 && slices.ContainsFunc(g.Copies, func(c health.Copy) bool {
			return c.Planned && !c.Voter && (c.State == health.Joining || c.State == health.Opening)
		}) {
			moves++
		}
	}
	for _, g := range h.Distributed() {
		p, ok := placements[g.Number]
		if !ok || g.Leader == 0 || moves >= movesMax {
			continue
		}
		nodes := hl.replace(h, p, leaving, load)
		if len(nodes) == 0 || slices.Equal(nodes, p.Nodes) {
			continue
		}
		moves++
		hl.logger(p.Shard).Info("a node leaves or is away, and gives up its copy", "before", p.Nodes, "now", nodes)
		if err := hl.assign(ctx, p, nodes); err != nil && ctx.Err() == nil {
			hl.logger(p.Shard).Warn("a copy could not be moved yet", "err", err)
		}
	}
}

// replace returns the nodes that should keep a shard. load counts the copies of each
// node, and the method adds the planned copies.
func (hl *healer) replace(h *health.Cluster, p catalogEntry, leaving map[uint64][]uint32, load map[uint64]int) []uint64 {
	nodes := slices.Clone(p.Nodes)
	lacking := false
	for i, node := range nodes {
		_, leaves := leaving[node]
		since, away := hl.away[node]
		if !leaves && hl.isMember(node) && (!away || time.Since(since) < hl.o.ReplaceAfter && !abandoned(h, p, node)) {
			continue
		}
		others := slices.DeleteFunc(slices.Clone(hl.eligible), func(other uint64) bool { return slices.Contains(nodes, other) })
		if len(others) == 0 {
			lacking = true
			continue
		}
		nodes[i] = slices.MinFunc(others, func(a, b uint64) int {
			return cmp.Or(cmp.Compare(load[a], load[b]),
				cmp.Compare(rank(p.collection, int(p.Shard), b), rank(p.collection, int(p.Shard), a)))
		})
		load[nodes[i]]++
	}
	if lacking && !hl.warned[p.Shard] {
		hl.logger(p.Shard).Warn("a node leaves or is away, and no other node can take its copy")
	}
	hl.warned[p.Shard] = true
	if !lacking {
		delete(hl.warned, p.Shard)
	}
	// If the operator has accepted one copy less, the group must drop a running node before that
	// node leaves, or it could lose its majority. The place of a node that does not answer stays
	// open for the next node that joins.
	dropped := func(node uint64) bool {
		n := h.Node(node)
		return n != nil && n.State.Answers() && slices.Contains(leaving[node], p.Shard)
	}
	if slices.ContainsFunc(nodes, dropped) {
		return slices.DeleteFunc(nodes, func(node uint64) bool { return dropped(node) || !hl.isMember(node) })
	}
	return nodes
}

// abandoned reports whether a recovery has left behind the copy of a node that does not answer.
// That node would need a whole new copy, so the shard does not wait for it.
func abandoned(h *health.Cluster, p catalogEntry, node uint64) bool {
	n, c := h.Node(node), h.Group(p.Shard).Copy(node)
	return p.Group != 0 && n != nil && !n.State.Answers() && (c == nil || !c.Voter)
}

// isMember reports whether a node is a member of the cluster.
func (m *Manager) isMember(node uint64) bool {
	_, err := m.address(node)
	return err == nil
}
