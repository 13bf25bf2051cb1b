package node

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/health"
)

// A node leaves in three steps. RemovePeer checks that its copies can move, and marks it in the
// catalog. The leader of the cluster moves the copies (see internal/shards). When no group counts
// on the node any more, the leader ends its membership. Only the first step needs the caller.

const (
	// leaveLook is the time between two checks whether a leaving node has gone, or may go.
	leaveLook = 250 * time.Millisecond
	// obstacleLooks is how many surveys, obstaclePause apart, must find an obstacle before RemovePeer
	// believes it. A group that was just created has no majority for a moment.
	obstacleLooks = 3
	obstaclePause = 500 * time.Millisecond
)

// RemovePeer moves a node's copies of shards and teams to other nodes, and then ends its
// membership. If some copies cannot move, it changes nothing and returns an error of KindConflict
// that names them, unless acceptLoss is true. A majority of the remaining voters must answer in any
// case. If ctx ends while copies move, the error has KindTimeout, and the cluster continues.
func (m *Membership) RemovePeer(ctx context.Context, id uint64, acceptLoss bool) error {
	k := m.k
	k.recoverWithout(ctx, id)
	h, obstacles, err := k.obstacles(ctx, id)
	if err != nil {
		return err
	}
	var numbers []uint32
	var losses []string
	for _, o := range obstacles {
		if !slices.Contains(k.db.Leaving()[id], o.Group.Number) { // an earlier request has accepted these
			losses = append(losses, o.Loss)
		}
		numbers = append(numbers, o.Group.Number)
	}
	if len(losses) > 0 && !acceptLoss {
		return vectord.Errorf(vectord.KindConflict,
			"node %d cannot leave without a loss: %s. Start or add nodes, or accept the loss (--accept-loss, force=true)",
			id, health.List(losses, "; "))
	}
	if _, marked := k.db.Leaving()[id]; !marked || len(losses) > 0 {
		err = k.db.MarkLeaving(ctx, id, numbers)
	}
	// Until all members run this version, nobody can set the mark. A node that is gone for good must
	// not block the upgrade, and its groups replace it afterwards.
	n := h.Node(id)
	unmarked := vectord.CodeOf(err) == vectord.CodeUpgrade && (n.Copies == 0 || !n.State.Answers())
	if err != nil && !unmarked {
		return err
	}
	for _, loss := range losses {
		k.logger.Warn("a node is removed with a loss that the operator has accepted", "member", id, "loss", loss)
	}
	if unmarked {
		return k.remove(ctx, memberRequest{ID: strconv.FormatUint(id, 10)})
	}
	return k.awaitRemoval(ctx, id)
}

// recoverWithout recovers the groups that have no majority because a node does not answer, as far
// as that loses nothing. Their copies on this node can then be replaced like any others.
func (k *cluster) recoverWithout(ctx context.Context, id uint64) {
	h, err := k.shards.Health(ctx)
	if err != nil || h.Node(id) == nil || h.Node(id).State.Answers() || mayLeave(h, id) != nil {
		return
	}
	var all sync.WaitGroup
	for _, g := range h.Placed() {
		if g.Stuck() && g.Copy(id) != nil {
			all.Go(func() { _ = k.shards.Recover(ctx, g.Number, false) }) // otherwise it stays an obstacle
		}
	}
	all.Wait()
}

// obstacles returns the groups whose copy on a node cannot move. It returns an error if the cluster
// itself cannot do without the node.
func (k *cluster) obstacles(ctx context.Context, id uint64) (*health.Cluster, []health.Obstacle, error) {
	for looks := 1; ; looks++ {
		h, err := k.shards.Health(ctx)
		if err != nil {
			return nil, nil, err
		}
		if h.Node(id) == nil {
			return nil, nil, vectord.Errorf(vectord.KindNotFound, "no member %d", id)
		}
		obstacles, err := h.Obstacles(id), mayLeave(h, id)
		if len(obstacles) == 0 && err == nil || looks == obstacleLooks {
			return h, obstacles, err
		}
		select {
		case <-time.After(obstaclePause):
		case <-ctx.Done():
		}
	}
}

// mayLeave returns an error unless a majority of the voters that stay answers.
func mayLeave(h *health.Cluster, id uint64) error {
	voters, alive := 0, 0
	for _, c := range h.Own().Copies {
		if c.Voter && c.Node != id && !h.Node(c.Node).Leaving {
			if voters++; c.State.Answers() {
				alive++
			}
		}
	}
	if alive < health.Majority(voters) {
		return vectord.Errorf(vectord.KindConflict,
			"only %d of the %d remaining voters answer, which is no majority", alive, voters)
	}
	return nil
}

// awaitRemoval waits until a marked node is no longer a member.
func (k *cluster) awaitRemoval(ctx context.Context, id uint64) error {
	for {
		// A removed node may not get the last entry of its log, but the leader reports the members.
		h := k.shards.LastHealth()
		if h.Node(id) == nil {
			return nil
		}
		if _, ok := k.db.Leaving()[id]; !ok {
			return vectord.Errorf(vectord.KindConflict, "node %d stays: its removal was aborted, or it has joined again", id)
		}
		select {
		case <-time.After(leaveLook):
		case <-k.stop.Done():
			return vectord.Errorf(vectord.KindClosed, "the server is shutting down, and the removal continues")
		case <-ctx.Done():
			return vectord.Errorf(vectord.KindTimeout,
				"node %d is still a member, with %d copies: the removal continues, so do not stop the node yet",
				id, h.Node(id).Copies)
		}
	}
}

// AbortRemoval lets a leaving node stay. Copies that have begun to move do not return.
func (m *Membership) AbortRemoval(ctx context.Context, id uint64) error {
	if err := m.k.group.Synced(ctx); err != nil {
		return err
	}
	h, err := m.k.shards.Health(ctx)
	if err != nil {
		return err
	}
	if n := h.Node(id); n == nil || !n.Leaving {
		return vectord.Errorf(vectord.KindNotFound, "no member %d that is leaving", id)
	}
	return m.k.db.UnmarkLeaving(ctx, id)
}

// removeLeaving is the goroutine in which the leader removes leaving nodes as soon as they may go.
func (k *cluster) removeLeaving() {
	tick := time.NewTicker(leaveLook)
	defer tick.Stop()
	var seen *health.Cluster
	for {
		select {
		case <-tick.C:
		case <-k.stop.Done():
			return
		}
		h := k.shards.LastHealth()
		if h == seen || !k.group.Leading() {
			continue
		}
		seen = h
		for _, n := range h.Nodes {
			if !n.Leaving || keeps(h, n.ID, k.db.Leaving()[n.ID]) != nil {
				continue
			}
			switch err := k.removeUnused(n.ID, true); {
			case err == nil:
				k.logger.Info("a node has left the cluster", "member", n.ID, "address", n.Address)
			case vectord.CodeOf(err) != vectord.CodeNotLeader && k.stop.Err() == nil:
				k.logger.Warn("a leaving node could not be removed yet", "member", n.ID, "err", err)
			}
		}
	}
}

// removeUnused ends the membership of a node, unless a new survey finds a group that counts on it.
// If leaving is true, the node must still have its mark.
func (k *cluster) removeUnused(id uint64, leaving bool) error {
	ctx, cancel := context.WithTimeout(k.stop, 2*callPatience)
	defer cancel()
	h, err := k.shards.Health(ctx)
	if err != nil {
		return err
	}
	losses, marked := k.db.Leaving()[id]
	if leaving && !marked {
		return fmt.Errorf("the removal of node %d was aborted", id)
	}
	if g := keeps(h, id, losses); g != nil {
		return fmt.Errorf("it has a copy of %s", g.Name)
	}
	if err := k.group.Remove(ctx, strconv.FormatUint(id, 10)); err != nil {
		return err
	}
	_, _ = k.shards.Health(ctx) // lets awaitRemoval return at once; otherwise the next survey does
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
	for i, g := range h.Placed() {
		if g.Copy(id) != nil && !lost[g.Number] {
			return &h.Placed()[i]
		}
	}
	return nil
}
