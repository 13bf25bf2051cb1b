package cluster

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/service"
)

// A node leaves in three steps. RemovePeer checks that its copies can move, and marks it in the
// catalog. The leader of the cluster moves the copies (see heal.go). When no group
// counts on the node any more, the leader ends its membership. Only the first step needs the
// caller.

const (
	// leaveInterval is the time between two checks whether a leaving node has gone, or may go.
	leaveInterval = 250 * time.Millisecond
	// obstacleSurveys is how many surveys, obstacleInterval apart, must find an obstacle before
	// RemovePeer believes it. A group that was just created has no majority for a moment.
	obstacleSurveys  = 3
	obstacleInterval = 500 * time.Millisecond
)

// RemovePeer moves a node's copies of shards and teams to other nodes, and then ends its
// membership. If some copies cannot move, it changes nothing and returns an error of KindConflict
// that names them, unless acceptLoss is true. A majority of the remaining voters must answer in any
// case. If ctx ends while copies move, the error has KindTimeout, and the cluster continues.
func (m *Member) RemovePeer(ctx context.Context, id uint64, acceptLoss bool) error {
	m.recoverWithout(ctx, id)
	obstacles, err := m.obstacles(ctx, id)
	if err != nil {
		return err
	}
	var numbers []uint32
	var losses []string
	for _, o := range obstacles {
		if !slices.Contains(m.db.Leaving()[id], o.Group.Number) { // an earlier request has accepted these
			losses = append(losses, o.Loss)
		}
		numbers = append(numbers, o.Group.Number)
	}
	if len(losses) > 0 && !acceptLoss {
		return api.Errorf(api.KindConflict,
			"node %d cannot leave without a loss: %s. Start or add nodes, or accept the loss (--accept-loss, force=true)",
			id, health.List(losses, "; "))
	}
	if _, marked := m.db.Leaving()[id]; !marked || len(losses) > 0 {
		if err := m.db.MarkLeaving(ctx, id, numbers); err != nil {
			return err
		}
	}
	for _, loss := range losses {
		m.logger.Warn("a node is removed with a loss that the operator has accepted", "member", id, "loss", loss)
	}
	return m.AwaitRemoval(ctx, id)
}

// recoverWithout recovers the groups that have no majority because a node does not answer, as far
// as that loses nothing. Their copies on this node can then be replaced like any others.
func (m *Member) recoverWithout(ctx context.Context, id uint64) {
	h, err := m.shards.Health(ctx)
	if err != nil || h.Node(id) == nil || h.Node(id).State.Answers() || mayLeave(h, id) != nil {
		return
	}
	var all service.WaitGroup
	for _, g := range h.Distributed() {
		if g.Stuck() && g.Copy(id) != nil {
			all.Go(func() { _ = m.shards.Recover(ctx, g.Number, false) }) // otherwise it stays an obstacle
		}
	}
	all.Wait()
}

// obstacles returns the groups whose copy on a node cannot move. It returns an error if
// the cluster itself cannot do without the node.
func (m *Member) obstacles(ctx context.Context, id uint64) ([]health.Obstacle, error) {
	for looks := 1; ; looks++ {
		h, err := m.shards.Health(ctx)
		if err != nil {
			return nil, err
		}
		if h.Node(id) == nil {
			return nil, api.Errorf(api.KindNotFound, "no member %d", id)
		}
		obstacles, err := h.Obstacles(id), mayLeave(h, id)
		if len(obstacles) == 0 && err == nil || looks == obstacleSurveys {
			return obstacles, err
		}
		_ = service.Sleep(ctx, obstacleInterval)
	}
}

// mayLeave returns an error unless a majority of the voters that stay answers.
func mayLeave(h *health.Cluster, id uint64) error {
	voters, alive := 0, 0
	for _, c := range h.Own().Copies {
		if c.Voter && c.Node != id && !h.Node(c.Node).Leaving {
			voters++
			if c.State.Answers() {
				alive++
			}
		}
	}
	if alive < health.Majority(voters) {
		return api.Errorf(api.KindConflict,
			"only %d of the %d remaining voters answer, which is no majority", alive, voters)
	}
	return nil
}

// AwaitRemoval waits until a marked node is no longer a member.
func (m *Member) AwaitRemoval(ctx context.Context, id uint64) error {
	for {
		// A removed node may not get the last entry of its log, but the leader reports the members.
		h := m.shards.LastHealth()
		if h.Node(id) == nil {
			return nil
		}
		if _, ok := m.db.Leaving()[id]; !ok {
			return api.Errorf(api.KindConflict, "node %d stays: its removal was aborted, or it has joined again", id)
		}
		select {
		case <-time.After(leaveInterval):
		case <-m.stop.Done():
			return effect.Unfinished(api.KindClosed, "the server is shutting down, and the removal continues")
		case <-ctx.Done():
			return effect.Unfinished(api.KindTimeout,
				"node %d is still a member, with %d copies: the removal continues, so do not stop the node yet",
				id, h.Node(id).Copies)
		}
	}
}

// AbortRemoval lets a leaving node stay. Copies that have begun to move do not return.
func (m *Member) AbortRemoval(ctx context.Context, id uint64) error {
	if err := m.group.Synced(ctx); err != nil {
		return err
	}
	h, err := m.shards.Health(ctx)
	if err != nil {
		return err
	}
	if n := h.Node(id); n == nil || !n.Leaving {
		return api.Errorf(api.KindNotFound, "no member %d that is leaving", id)
	}
	return m.db.UnmarkLeaving(ctx, id)
}

// removeLeaving is the leader's service that removes leaving nodes as soon as they may go.
func (m *Member) removeLeaving(term context.Context) {
	var seen *health.Cluster
	for range service.Ticks(term, leaveInterval) {
		h := m.shards.LastHealth()
		if h == seen {
			continue
		}
		seen = h
		for _, n := range h.Nodes {
			if !n.Leaving || keeps(h, n.ID, m.db.Leaving()[n.ID]) != nil {
				continue
			}
			switch err := m.removeUnused(n.ID, true); {
			case err == nil:
				m.logger.Info("a node has left the cluster", "member", n.ID, "address", n.Address)
			case api.CodeOf(err) != api.CodeNotLeader && m.stop.Err() == nil:
				m.logger.Warn("a leaving node could not be removed yet", "member", n.ID, "err", err)
			}
		}
	}
}

// removeUnused ends the membership of a node, unless a new survey finds a group that counts on it.
// If leaving is true, the node must still have its mark. The call outlasts the term, which ends if
// the leader removes itself.
func (m *Member) removeUnused(id uint64, leaving bool) error {
	ctx, cancel := context.WithTimeout(m.stop, 2*callTimeout)
	defer cancel()
	h, err := m.shards.Health(ctx)
	if err != nil {
		return err
	}
	losses, marked := m.db.Leaving()[id]
	if leaving && !marked {
		return fmt.Errorf("the removal of node %d was aborted", id)
	}
	if g := keeps(h, id, losses); g != nil {
		return fmt.Errorf("it has a copy of %s", g.Name)
	}
	if err := m.group.Remove(ctx, strconv.FormatUint(id, 10)); err != nil {
		return err
	}
	_, _ = m.shards.Health(ctx) // lets AwaitRemoval return at once; otherwise the next survey does
	return nil
}

// keeps returns a group that must drop its copy on a node before the node goes, or nil. An accepted
// loss only counts if the group really cannot do that.
func keeps(h *health.Cluster, id uint64, losses []uint32) *health.Group {
	lost := map[uint32]bool{}
	for _, o := range h.Obstacles(id) {
		lost[o.Group.Number] = slices.Contains(losses, o.Group.Number) &&
			(o.Group.Stuck() || !o.Group.Copy(id).State.Answers())
	}
	for i, g := range h.Distributed() {
		if g.Copy(id) != nil && !lost[g.Number] {
			return &h.Distributed()[i]
		}
	}
	return nil
}
