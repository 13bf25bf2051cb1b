package raftgroup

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
	// Earlier has the IDs of the members before that change, if Changing is set. Raft begins a
	// change only when the one before it is committed, so no older members matter.
	Earlier []string
}

// LogStateOf returns the state of the log of a group that need not be open. It changes nothing. If
// the metadata of a snapshot is damaged, it describes the log alone and sets Forgotten. That is no
// error, because Open removes such a snapshot and repairs the node.
func LogStateOf(o Options) (s LogState, err error) {
	o = o.withDefaults()
	newest, _, err := (&snapshotStore{fs: o.FS, root: o.SnapshotDir}).newest()
	damaged := errors.Is(err, errDamagedMeta)
	if err != nil && !damaged && !errors.Is(err, fs.ErrNotExist) {
		return s, err
	}
	if s.LastTerm, s.LastIndex, err = lastEntry(o.Logs, newest); err != nil {
		return s, err
	}
	forgotten, err := o.Logs.GetUint64(keyForgotten)
	s.Forgotten = forgotten != 0 || damaged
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
	if s.Changing {
		s.Earlier, err = earlierMembers(g.o.Logs, s.LastIndex, newest)
	}
	return s, err
}

// earlierMembers returns the IDs of the members before the last change among the entries that
// follow a snapshot. It returns none if that change began the group.
func earlierMembers(logs LogStore, last uint64, newest snapshotMeta) (ids []string, err error) {
	members, err := loggedMembers(logs, last, newest, 1)
	for _, m := range members {
		ids = append(ids, m.ID)
	}
	return ids, err
}

// ClosedLog is the log of a group that is not open. Its methods change nothing.
type ClosedLog struct {
	logs   LogStore
	newest snapshotMeta // zero: there is no snapshot
	last   uint64       // the index of the last entry in logs
}

// ClosedLogOf finds the newest snapshot and the last entry of a group that is not open.
func ClosedLogOf(o Options) (ClosedLog, error) {
	o = o.withDefaults()
	newest, _, err := (&snapshotStore{fs: o.FS, root: o.SnapshotDir}).newest()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return ClosedLog{}, err
	}

	last, err := o.Logs.LastIndex()
	if err != nil {
		return ClosedLog{}, err
	}
	return ClosedLog{logs: o.Logs, newest: newest, last: last}, nil
}

// Members returns the latest members in the log.
func (c ClosedLog) Members() ([]Member, error) { return loggedMembers(c.logs, c.last, c.newest, 0) }

// MayApply reports whether the group may still apply a command that is wanted. applied is the index
// of the last logentry.Entry in its state.
func (c ClosedLog) MayApply(applied uint64, wanted func(group uint32, command []byte) bool) (bool, error) {
	if c.newest.Applied > applied { // a snapshot may have the effect of any command
		return true, nil
	}

	for at := max(applied>>operationBits, c.newest.Index+1); at <= c.last; at++ {
		var l raft.Log
		if err := c.logs.GetLog(at, &l); err != nil {
			return false, fmt.Errorf("entry %d of the log: %w", at, err)
		}
		if l.Type != raft.LogCommand {
			continue
		}
		e, err := decodeEntry(l.Data)
		if err != nil {
			return false, fmt.Errorf("entry %d of the log: %w", at, err)
		}
		for i, op := range e.ops {
			if at<<operationBits|uint64(i) > applied && wanted(op.group, op.command) {
				return true, nil
			}
		}
	}
	return false, nil
}

// loggedMembers returns the members that a snapshot and the entries after it name, without the last
// few changes.
func loggedMembers(logs LogStore, last uint64, newest snapshotMeta, skippedChanges int) (members []Member, err error) {
	encoded, changes := newest.Configuration, 0
	for at := last; at > newest.Index && changes <= skippedChanges; at-- {
		var l raft.Log
		if err := logs.GetLog(at, &l); err != nil {
			return nil, fmt.Errorf("entry %d of the log: %w", at, err)
		}
		if l.Type != raft.LogConfiguration {
			continue
		}
		if changes++; changes > skippedChanges {
			encoded = l.Data
		}
	}
	if len(encoded) == 0 {
		return nil, nil
	}
	for _, s := range raft.DecodeConfiguration(encoded).Servers {
		members = append(members, Member{ID: string(s.ID), Address: string(s.Address), Voter: s.Suffrage == raft.Voter})
	}
	return members, nil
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
