package group

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/hashicorp/raft"
)

// LogState describes one node's log. If a group has no leader, the states of its members tell which
// of them has the most, and whether anything is lost.
type LogState struct {
	LastTerm, LastIndex uint64 // of the last entry in the log or the newest snapshot; 0: there is none
	Forgotten           bool   // the node may have lost entries that it has acknowledged

	// Only an open group sets the fields below.
	Members   []Member
	Unapplied bool // the log has commands that the state lacks
	Changing  bool // the last change of members may not be committed
}

// LogStateOf returns the state of the log of a group that need not be open. It changes nothing.
func LogStateOf(o Options) (s LogState, err error) {
	o = o.withDefaults()
	newest, _, err := (&snapshotStore{fs: o.FS, root: o.SnapshotDir}).newest()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return s, err
	}
	if s.LastTerm, s.LastIndex, err = lastEntry(o.Logs, newest); err != nil {
		return s, err
	}
	forgotten, err := o.Logs.GetUint64(keyForgotten)
	s.Forgotten = forgotten != 0
	return s, err
}

// lastEntry returns the term and the index of the last entry in a log or in its newest snapshot.
func lastEntry(logs LogStore, newest snapshotMeta) (term, index uint64, err error) {
	last, err := logs.LastIndex()
	if err != nil || last <= newest.Index {
		return newest.Term, newest.Index, err
	}
	var l raft.Log
	err = logs.GetLog(last, &l)
	return l.Term, last, err
}

// LogState returns the state of this node's log.
func (g *Group) LogState() (s LogState, err error) {
	newest, _, err := g.snapshots.newest()
	if err == nil {
		s.Members, err = g.Members()
	}
	if err == nil {
		s.LastTerm, s.LastIndex, err = lastEntry(g.o.Logs, newest)
	}
	if err != nil {
		return s, err
	}
	s.Forgotten = g.forgotten.Load() || g.diverged.Load()
	noted, err := notedApplied(g.o.Logs)
	if err != nil {
		return s, err
	}
	_, applied, _ := g.machine.positions()
	for at := max(applied, noted, newest.Index) + 1; at <= s.LastIndex; at++ {
		var l raft.Log
		if err := g.o.Logs.GetLog(at, &l); err != nil {
			return s, fmt.Errorf("entry %d of the log: %w", at, err)
		}
		s.Changing = s.Changing || l.Type == raft.LogConfiguration
		s.Unapplied = s.Unapplied || hasCommands(&l)
	}
	return s, nil
}

// hasCommands reports whether applying an entry may change the state.
func hasCommands(l *raft.Log) bool {
	if l.Type != raft.LogCommand {
		return false
	}
	e, err := decodeEntry(l.Data)
	return err != nil || slices.ContainsFunc(e.ops, func(op operation) bool { return len(op.command) > 0 })
}

// Voters returns the IDs of the voters, in ascending order.
func (s *LogState) Voters() (ids []string) {
	for _, m := range s.Members {
		if m.Voter {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// Pair reports whether the group consists of two voters, and this node remembers everything. Each
// commit and each election then needs this node. So its log has every acknowledged entry, and no
// leader will replace any of its entries.
//
// The exception is a leader that removes the other voter, because it commits that change alone. The
// caller must know that this has not happened.
func (s *LogState) Pair() bool {
	return len(s.Members) == 2 && len(s.Voters()) == 2 && !s.Forgotten && !s.Changing
}

// ApplyAll makes the next call of Open apply the log up to the last entry that s describes, without
// waiting for a leader. Call it only for a Pair, after the group was closed.
func (s *LogState) ApplyAll(logs LogStore) error { return setApplied(logs, s.LastIndex, s.LastTerm) }
