package shards

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/vectord/vectord"
)

// looksBefore is how many times the cluster's leader checks for absent nodes in a period of
// Options.ReplaceAfter.
const looksBefore = 20

// heal moves shards away from nodes that have not answered for too long or are not members of the
// cluster any more. The leader of the cluster does this, one shard at a time. A shard that has lost
// its majority stays where it is, because its group cannot add members any more.
func (s *Set) heal() {
	tick := time.NewTicker(s.o.ReplaceAfter / looksBefore)
	defer tick.Stop()
	away := map[uint64]time.Time{} // node -> since when it has not answered
	var before []uint64            // nodes that answered at the last check
	for {
		select {
		case <-tick.C:
		case <-s.stop.Done():
			return
		}
		if !s.cluster.Leading() {
			clear(away)
			continue
		}
		up, _, err := s.answering(s.stop)
		if err != nil {
			continue
		}
		for _, p := range *s.placed.Load() {
			if err := s.replace(p, up, away); err != nil {
				s.logger(p.Shard).Warn("a shard lacks a copy, and none is made elsewhere", "err", err)
			}
		}
		if slices.Equal(up, before) { // otherwise more nodes may be about to join
			if err := s.spread(up); err != nil {
				s.o.Logger.Warn("restored data are not yet on as many nodes as they should be", "err", err)
			}
		}
		before = up
	}
}

// spread makes the missing copies of teams and shards after a backup was restored. At first, a
// single node keeps each team or shard. As soon as enough nodes answer, this method places the team
// or shard on as many nodes as it should have copies.
func (s *Set) spread(up []uint64) error {
	alone := func(p vectord.ShardPlacement) bool {
		if p.Wanted == 0 || len(up) < max(p.Wanted, 2) {
			return false
		}
		_, begun := reach{s, p}.leader(s.stop) // until the group has started, other nodes could not join it
		return begun
	}
	collections, _, err := s.catalog.PlacedCollections()
	if err != nil {
		return err
	}
	for _, c := range collections {
		for i, p := range c.Shards {
			if alone(p) {
				err = errors.Join(err, s.catalog.PlaceShard(s.stop, c.Name, p.Shard, p.Version,
					place(c.Name, len(c.Shards), p.Wanted, up, nil)[i]))
			}
		}
	}
	for _, t := range s.catalog.Teams() {
		if alone(t.ShardPlacement) {
			err = errors.Join(err, s.catalog.PlaceTeam(s.stop, t.Name, t.Version, s.placeTeam(t.Name, t.Wanted, up)))
		}
	}
	return err
}

// replace moves a shard from a node that has been away for too long to a node that answers.
func (s *Set) replace(p placed, up []uint64, away map[uint64]time.Time) error {
	for i, node := range p.Nodes {
		if slices.Contains(up, node) {
			delete(away, node)
			continue
		}
		since, ok := away[node]
		if !ok {
			since = time.Now()
			away[node] = since
		}
		if _, err := s.address(node); err == nil && time.Since(since) < s.o.ReplaceAfter {
			continue // a member that may come back
		}
		other, ok := spare(p, up)
		if !ok {
			return vectord.Errorf(vectord.KindConflict,
				"node %d is away, and all others that answer keep the shard", node)
		}
		nodes := slices.Clone(p.Nodes)
		nodes[i] = other
		s.logger(p.Shard).Info("a node is away: another one takes over its shard", "away", node, "instead", other)
		return s.assign(s.stop, p, nodes)
	}
	return nil
}

// spare returns a node that answers and does not keep the shard yet. If there are several, it
// returns the one with the highest rank for the shard.
func spare(p placed, up []uint64) (uint64, bool) {
	others := slices.DeleteFunc(slices.Clone(up), func(node uint64) bool { return slices.Contains(p.Nodes, node) })
	if len(others) == 0 {
		return 0, false
	}
	return slices.MaxFunc(others, func(a, b uint64) int {
		return cmp.Compare(rank(p.collection, int(p.Shard), a), rank(p.collection, int(p.Shard), b))
	}), true
}

// answering returns the voters of the cluster that answer and keep up with the log, and the total
// number of voters.
func (s *Set) answering(ctx context.Context) (nodes []uint64, voters int, err error) {
	members, err := s.cluster.Members()
	if err != nil {
		return nil, 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, placePatience)
	defer cancel()
	up := make(chan uint64, len(members))
	for _, m := range members {
		if m.Voter {
			voters++
		}
		go func() {
			node, err := strconv.ParseUint(m.ID, 10, 64)
			if err != nil || !m.Voter || node != s.o.Node && !s.cluster.KeepsUp(ctx, m.ID, m.Address) {
				node = 0 // not a node's number
			}
			up <- node
		}()
	}
	for range members {
		if node := <-up; node != 0 {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes, voters, nil
}
