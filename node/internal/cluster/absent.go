package cluster

import (
	"context"
	"strconv"
	"time"

	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/replication/gossip"
	"github.com/vectord/vectord/replication/raftgroup"
)

const (
	// absentInterval is the time between two checks for absent members.
	absentInterval = 10 * time.Second
	// votersLeftMin is how many voters must be left after one is removed. With three voters, the
	// cluster survives the failure of one; with two, it does not.
	votersLeftMin = 3
)

// removeAbsent is the leader's service that removes members which have been absent for
// Config.RemoveAfter. Otherwise the cluster would count them forever whenever it needs a majority.
// The leader removes one member at a time, and removes a voter only if at least votersLeftMin
// voters are left. A member stays until other nodes have taken over all its copies of shards and
// teams, because it may come back with the only data. A new leader measures the absences from zero.
func (m *Member) removeAbsent(term context.Context) {
	if m.config.RemoveAfter <= 0 {
		return
	}
	defer m.overdue.Store(0)
	since := map[string]time.Time{} // member ID -> when it was first seen to be absent
	for range service.Ticks(term, min(absentInterval, m.config.RemoveAfter)) {
		if members, err := m.group.Members(); err == nil {
			m.overdue.Store(int64(m.removeOne(members, since)))
		}
	}
}

// removeOne removes one member that has been absent for too long, if enough voters would be left.
// It returns how many members remain that have been absent for too long.
func (m *Member) removeOne(members []raftgroup.Member, since map[string]time.Time) (left int) {
	voters := 0
	var due []raftgroup.Member
	for _, peer := range members {
		if peer.Voter {
			voters++
		}
		if !m.absent(peer) {
			delete(since, peer.ID)
			continue
		}
		if since[peer.ID].IsZero() {
			since[peer.ID] = time.Now()
		}
		if time.Since(since[peer.ID]) >= m.config.RemoveAfter {
			due = append(due, peer)
		}
	}
	for _, peer := range due {
		if peer.Voter && voters-1 < votersLeftMin {
			continue
		}
		id, _ := strconv.ParseUint(peer.ID, 10, 64) // every node's id is a number
		if h := m.shards.LastHealth(); h == nil || keeps(h, id, nil) != nil {
			continue
		}
		if err := m.removeUnused(id, false); err != nil {
			m.logger.Warn("a member that has been absent for long could not be removed",
				"member", peer.ID, "address", peer.Address, "err", err)
			continue
		}
		m.logger.Warn("removed a member that has been absent for long",
			"member", peer.ID, "address", peer.Address, "since", since[peer.ID])
		return len(due) - 1
	}
	return len(due)
}

// absent reports whether a member is absent: it does not answer, and gossip reports it neither as
// alive nor as suspect.
func (m *Member) absent(peer raftgroup.Member) bool {
	if peer.ID == m.raftID {
		return false
	}
	if heard, ok := m.gossip.Member(peer.ID); ok &&
		(heard.State == gossip.StateAlive || heard.State == gossip.StateSuspect) {
		return false
	}
	_, err := m.Ask(m.stop, peer)
	return err != nil
}

// Overdue returns how many members have been absent for too long, but cannot be removed. Only the
// leader knows.
func (m *Member) Overdue() int { return int(m.overdue.Load()) }
