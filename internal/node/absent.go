package node

import (
	"strconv"
	"time"

	"github.com/vectord/vectord/replication/gossip"
	"github.com/vectord/vectord/replication/group"
)

const (
	// absentLook is the time between two checks for absent members.
	absentLook = 10 * time.Second
	// votersLeftMin is how many voters must be left after one is removed. With three voters, the
	// cluster survives the failure of one; with two, it does not.
	votersLeftMin = 3
)

// removeAbsent is the goroutine in which the leader removes members that have been absent for
// Cluster.RemoveAfter. Otherwise the cluster would count them forever whenever it needs a majority.
// The leader removes one member at a time, and removes a voter only if at least votersLeftMin
// voters are left. A member stays until other nodes have taken over all its copies of shards and
// teams, because it may come back with the only data. A new leader measures the absences from zero.
func (k *cluster) removeAbsent() {
	tick := time.NewTicker(min(absentLook, k.c.RemoveAfter))
	defer tick.Stop()
	since := map[string]time.Time{} // member ID -> when it was first seen to be absent
	for {
		select {
		case <-tick.C:
		case <-k.stop.Done():
			return
		}
		members, err := k.group.Members()
		if err != nil || k.mustLead() != nil {
			clear(since)
			k.overdue.Store(0)
			continue
		}
		k.overdue.Store(int64(k.removeOne(members, since)))
	}
}

// removeOne removes one member that has been absent for too long, if enough voters would be left.
// It returns how many members remain that have been absent for too long.
func (k *cluster) removeOne(members []group.Member, since map[string]time.Time) (left int) {
	voters := 0
	var due []group.Member
	for _, m := range members {
		if m.Voter {
			voters++
		}
		if !k.absent(m) {
			delete(since, m.ID)
			continue
		}
		if since[m.ID].IsZero() {
			since[m.ID] = time.Now()
		}
		if time.Since(since[m.ID]) >= k.c.RemoveAfter {
			due = append(due, m)
		}
	}
	for _, m := range due {
		if m.Voter && voters-1 < votersLeftMin {
			continue
		}
		id, _ := strconv.ParseUint(m.ID, 10, 64) // every node's id is a number
		if h := k.shards.LastHealth(); h == nil || keeps(h, id, nil) != nil {
			continue
		}
		if err := k.removeUnused(id, false); err != nil {
			k.logger.Warn("a member that has been absent for long could not be removed",
				"member", m.ID, "address", m.Address, "err", err)
			continue
		}
		k.logger.Warn("removed a member that has been absent for long",
			"member", m.ID, "address", m.Address, "since", since[m.ID])
		return len(due) - 1
	}
	return len(due)
}

// absent reports whether a member is absent: it does not answer, and gossip reports it neither as
// alive nor as suspect.
func (k *cluster) absent(m group.Member) bool {
	if m.ID == strconv.FormatUint(k.id, 10) {
		return false
	}
	if heard, ok := k.gossip.Member(m.ID); ok &&
		(heard.State == gossip.StateAlive || heard.State == gossip.StateSuspect) {
		return false
	}
	_, err := k.ask(k.stop, m)
	return err != nil
}
