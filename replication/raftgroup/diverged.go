package raftgroup

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

// In Raft, a leader never replaces an entry that was applied. This rule can only break if a
// majority has lost part of its log, for example because nodes were started from old copies of
// their directories. Such nodes may elect a leader that lacks acknowledged entries. That leader
// overwrites these entries in the log of a node that still has them. The log of this node then
// agrees with the leader, but its state still contains the overwritten entries.
//
// So when Raft wants to remove an applied entry, DeleteRange refuses and stores the entry's index
// under keyDiverged. The group then stops applying entries and calls Options.Reopen, so that the
// node opens the group again. Pending returns the newest snapshot from before that index. From
// there, the node applies the leader's entries and reaches the same state as the other nodes. A
// node whose state contains entries after the end of its log recovers in the same way. forgotten.go
// explains when such a node may vote.

// keyDiverged is the key under which the LogStore keeps the index of the first applied entry that a
// leader replaces. 0 means that there is none. The replaced entries stay in the log until Open
// removes them. If they were removed at once, the last index that Raft keeps in memory would be
// wrong until the group is closed.
var keyDiverged = []byte("vectord-diverged")

var errDiverged = errors.New("the leader replaces entries that this node has applied")

// DeleteRange implements raft.LogStore.
func (w *watchedLogs) DeleteRange(first, last uint64) error {
	end, err := w.LastIndex()
	if err != nil {
		return err
	}
	// After a snapshot, Raft removes entries at the beginning of the log. If the leader has
	// different entries, Raft removes the conflicting entries at the end.
	if last < end {
		return w.catchUps.dropPrefix(w.LogStore, first, last)
	}
	if w.applied()>>operationBits >= first {
		if err := w.SetUint64(keyDiverged, first); err != nil {
			w.failed(fmt.Errorf("write to it: %w", err))
			return err
		}
		w.diverged(first)
		return errDiverged
	}
	return w.LogStore.DeleteRange(first, last)
}

// diverge stops applying entries and asks the node to open the group again.
func (g *Group) diverge(first uint64) {
	if g.diverged.Swap(true) {
		return
	}
	index, _, _ := g.machine.positions()
	g.o.Logger.Error("the leader replaces applied entries: nodes with old or damaged data lost acknowledged writes; "+
		"this node rebuilds its state from a snapshot and the leader's log",
		"first", first, "applied", index>>operationBits)
	go g.o.Reopen()
}

// divergence compares the log with a state whose last entry has the given index. It returns the
// index of the first applied entry that the log lacks or that a leader replaces, or 0 if there is
// none.
func divergence(logs LogStore, newest snapshotMeta, index uint64) (uint64, error) {
	applied := index >> operationBits
	first, err := logs.GetUint64(keyDiverged)
	if err != nil || first != 0 && first <= applied {
		return first, err
	}
	last, err := logs.LastIndex()
	// Data that have never been part of a group have neither log nor snapshot.
	if end := max(last, newest.Index); err == nil && end != 0 && end < applied {
		return end + 1, nil
	}
	return 0, err
}

// pendingDivergence checks whether the state matches the log. If not, it returns the snapshot that
// must replace the state. If the state matches, ok is false.
func pendingDivergence(o Options, s *snapshotStore, index uint64) (newest snapshotMeta, ok bool, err error) {
	if newest, _, err = s.newest(); err != nil {
		return newest, false, err
	}
	first, err := divergence(o.Logs, newest, index)
	if err != nil || first == 0 {
		return newest, false, err
	}
	noted, err := o.Logs.GetUint64(keyDiverged)
	if err == nil && noted == 0 {
		// No leader has replaced entries, so the end of the log was lost.
		o.Logger.Error(
			"the end of the replicated log is lost: this node gets it from the others, and has no vote until then",
			"log", first-1, "applied", index>>operationBits)
		if err = mayForget(o, s); err == nil {
			err = Forget(o.Logs)
		}
		if err == nil {
			err = o.Logs.SetUint64(keyDiverged, first)
		}
	}
	if err != nil {
		return newest, false, err
	}
	newest, err = s.beforeDivergence(first)
	return newest, err == nil, err
}

// If a leader has replaced entries, settleLog removes the old ones from the log. If the state has
// applied replaced entries, or entries that the log lacks, settleLog returns an error.
func settleLog(logs LogStore, newest snapshotMeta, index uint64) error {
	first, err := divergence(logs, newest, index)
	if err != nil {
		return err
	}
	if first != 0 {
		return fmt.Errorf("%w: the state has applied entry %d, but from %d on the log has other entries or none",
			ErrForgotten, index>>operationBits, first)
	}
	if first, err = logs.GetUint64(keyDiverged); err != nil || first == 0 {
		return err
	}
	last, err := logs.LastIndex()
	if err == nil && last >= first {
		err = logs.DeleteRange(first, last)
	}
	if err == nil {
		err = logs.SetUint64(keyDiverged, 0)
	}
	return err
}

// beforeDivergence removes the snapshots that contain entries which a leader has replaced, and
// returns the newest remaining one.
func (s *snapshotStore) beforeDivergence(first uint64) (newest snapshotMeta, err error) {
	metas, err := s.metas()
	if err != nil {
		return snapshotMeta{}, err
	}
	at := slices.IndexFunc(metas, func(m snapshotMeta) bool { return m.Index < first })
	if at < 0 {
		return snapshotMeta{}, fmt.Errorf(
			"%w: the leader replaces entries from %d on, and all snapshots of this node contain them",
			ErrForgotten, first)
	}
	for _, m := range metas[:at] {
		if err := s.remove(m.ID); err != nil {
			return snapshotMeta{}, err
		}
	}
	return metas[at], nil
}

// checkMembers calls StartOver in two cases, so that the node gets all data from other nodes. In
// the first, entries are missing between the newest snapshot and the log. In the second, the node
// has lost entries, and the remaining data list it as the only voter, although the group has other
// voters. The node would then elect itself.
func checkMembers(o Options, s *snapshotStore) error {
	newest, ok, err := s.newest()
	if err != nil {
		return err
	}
	forgotten, err := o.Logs.GetUint64(keyForgotten)
	if err != nil {
		return err
	}
	last, err := o.Logs.LastIndex()
	if err != nil {
		return err
	}
	_, err = logFits(o.Logs, newest)
	switch alone := ok && last <= newest.Index && isAlone(o.ID, newest.Configuration); {
	case err != nil && !errors.Is(err, ErrForgotten):
		return err
	case err != nil:
		if mayErr := mayForget(o, s); mayErr != nil {
			return errors.Join(err, mayErr)
		}
	case !alone || forgotten == 0 || !o.Others:
		return nil
	}
	o.Logger.Error(
		"this node has lost too much of its log and snapshots: it gets its data from the others, and has no vote until then",
		"err", err)
	return StartOver(o.Logs)
}

// isAlone reports whether a member is the only voter in an encoded configuration.
func isAlone(id string, configuration []byte) bool {
	v := voters(raft.DecodeConfiguration(configuration).Servers)
	return len(v) == 1 && v[0].ID == raft.ServerID(id)
}

// voters returns the members that have a vote.
func voters(members []raft.Server) []raft.Server {
	return slices.DeleteFunc(slices.Clone(members), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// mayForget returns an error unless other nodes have the entries that this node has lost. It
// assumes that other nodes have them if the options or the newest snapshot say that there are other
// voters.
func mayForget(o Options, s *snapshotStore) error {
	if o.Others {
		return nil
	}
	newest, ok, err := s.newest()
	if err != nil {
		return err
	}
	if ok && !isAlone(o.ID, newest.Configuration) {
		return nil
	}
	return fmt.Errorf("%w, and does not know another member that has it", ErrForgotten)
}
