package raftgroup

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/internal/logentry"
)

// Replicas apply the same entries in the same order, so they are equal. The log hash checks that.
// It is a hash of all entries that a state has applied. Each logentry.Entry contains the log hash
// up to that entry, and the state stores it. Every few seconds, a node asks the other voters for
// their log hashes at the same entry. If a majority has a different log hash, the node's state is
// wrong, whatever the reason. The node then drops its state and its log, and gets a snapshot from
// the leader.

// Tracked is a State that stores the index and the Entry.LogHash of the last entry that it applied.
type Tracked interface {
	LogHash() (index uint64, t logentry.LogHash, err error)
}

const (
	// A log hash begins with an empty state, or at an entry whose index is a multiple of
	// logHashWindow. So a state that was filled outside of any group, and has no log hash, gets one
	// at the same entry on all nodes.
	logHashWindow = 1 << 16
	logHashesKept = 1024 // recent entries at which log hashes can be compared
	logHashLag    = 64   // entries that a replica may lag behind and still be compared
	// compareEvery is how many rounds of greetAll pass between two comparisons.
	compareEvery = 10
)

// position is an entry and the log hash up to it.
type position struct {
	index   uint64 // of Raft
	logHash logentry.LogHash
}

// loadLogHash reads the log hash from the state.
func (m *machine) loadLogHash() error {
	tracked, ok := m.state.(Tracked)
	if !ok {
		return nil
	}
	at, logHash, err := tracked.LogHash()
	if err == nil && at == m.index { // otherwise the last entries were applied outside of a group
		m.logHash = logHash
		m.advance(0, 0, position{m.index >> operationBits, logHash})
	}
	return err
}

// track returns the log hash after an entry with commands. Only the machine's goroutine calls it.
func (m *machine) track(l *raft.Log) logentry.LogHash {
	t := m.logHash
	switch at := l.Index / logHashWindow * logHashWindow; {
	case t.Since == 0 && m.index == 0:
		t.Since = 1
	case t.Since == 0 && at > m.index>>operationBits:
		t.Since = at
	}
	t.Term = l.Term
	if t.Since != 0 {
		b := binary.LittleEndian.AppendUint64(make([]byte, 0, 28), t.Hash)
		b = binary.LittleEndian.AppendUint64(b, l.Index)
		b = binary.LittleEndian.AppendUint64(b, l.Term)
		t.Hash = xxh3.Hash(append(b, l.Data[len(l.Data)-4:]...)) // the entry's checksum
	}
	m.logHash = t
	return t
}

// logHashAt returns the log hash up to an entry, or the zero value if the entry is too old or not
// applied yet.
func (m *machine) logHashAt(index uint64) logentry.LogHash {
	m.mu.Lock()
	defer m.mu.Unlock()
	// Entries without commands change no hash. A node that asks about one has commands there, and
	// may find nothing else to compare until the next write.
	if commands := m.index >> operationBits; commands < index && index <= m.last {
		index = commands
	}
	if p := m.recent[index%logHashesKept]; p.index == index {
		return p.logHash
	}
	return logentry.LogHash{}
}

// compare compares this node's state with those of the other voters.
func (g *Group) compare() {
	last := g.Index() >> operationBits
	for _, index := range []uint64{last, last - min(last, logHashLag)} {
		own := g.machine.logHashAt(index)
		if own.Since == 0 || g.diverged.Load() {
			continue
		}
		voters, responses := 1, 1
		equal := map[uint64]int{own.Hash: 1} // number of voters by their log hash
		for _, s := range g.others() {
			if s.Suffrage != raft.Voter {
				continue
			}
			voters++
			ctx, cancel := context.WithTimeout(context.Background(), g.o.Heartbeat)
			b, err := g.o.Peers.Call(ctx, string(s.ID), string(s.Address), MethodLogHash, appendNumber(nil, index))
			cancel()
			if err != nil || len(b) != 16 || binary.LittleEndian.Uint64(b) != own.Since {
				continue // it did not answer, or has no comparable log hash
			}
			responses++
			equal[binary.LittleEndian.Uint64(b[8:])]++
		}
		same := equal[own.Hash]
		if same == responses {
			continue
		}
		g.noteDifference()
		for hash, count := range equal {
			if hash != own.Hash && count > voters/2 {
				g.replaceState(index)
				return
			}
		}
		g.o.Logger.Error("another node has different data at the same entry of the log",
			"index", index, "same", same, "different", responses-same)
		return
	}
}

// noteDifference stores when nodes had different data. A node gets new data within seconds, before
// a monitor may have asked for its metrics, and opens its group again.
func (g *Group) noteDifference() {
	now := uint64(time.Now().Unix())
	g.differed.Store(now)
	if err := g.o.Logs.SetUint64(keyDiffered, now); err != nil {
		g.o.Logger.Error("store when nodes had different data", "error", err)
	}
}

// Differed returns when this node last found that another voter had different data. If that has
// never happened, it returns the Unix epoch. Any goroutine may call it.
func (g *Group) Differed() time.Time { return time.Unix(int64(g.differed.Load()), 0) }

// keyDiffered is the key of Group.differed.
var keyDiffered = []byte("vectord-differed")

func (g *Group) handleLogHash(index uint64) []byte {
	t := g.machine.logHashAt(index)
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, t.Since), t.Hash)
}

// keyReplace is the key of a number that says whether a snapshot from the leader must replace this
// node's state. 0: no. The other values are replaceAll and replaceBegun.
var keyReplace = []byte("vectord-replace")

const (
	replaceAll   = 1 // the state must be replaced
	replaceBegun = 2 // snapshots and log have been removed
)

// replaceState asks the node to open the group again without log and snapshots, so that the node
// gets a new state from the leader.
func (g *Group) replaceState(index uint64) {
	if g.diverged.Swap(true) {
		return
	}
	g.o.Logger.Error(
		"this node's data differ from the majority's: it gets new data from the leader, and has no vote until then",
		"index", index)
	if err := StartOver(g.o.Logs); err != nil {
		g.fail(err)
		return
	}
	go g.o.Reopen()
}

// pendingReplacement removes log and snapshots if the state must be replaced, and reports whether
// the state must be replaced.
func pendingReplacement(logs LogStore, s *snapshotStore) (bool, error) {
	step, err := logs.GetUint64(keyReplace)
	if err != nil || step != replaceAll {
		return step != 0, err
	}
	metas, err := s.metas()
	for _, m := range metas {
		if err == nil {
			err = s.remove(m.ID)
		}
	}
	if err == nil {
		err = logs.ResetLog()
	}
	if err == nil {
		err = logs.SetUint64(keyDiverged, 0) // the state that the log contradicts will be replaced
	}
	if err == nil {
		err = logs.SetUint64(keyReplace, replaceBegun)
	}
	return true, err
}

// CheckTerm compares the term of the last entry that a state has applied with the term of the same
// entry in the log. If the terms differ, it stores the entry's index under keyDiverged, so that
// Pending returns a snapshot to replace the state.
func CheckTerm(o Options, index uint64, t logentry.LogHash) error {
	var l raft.Log
	if err := o.Logs.GetLog(index>>operationBits, &l); err != nil || t.Term == 0 || l.Term == t.Term {
		return nil // Open handles entries that are missing or unreadable
	}
	return o.Logs.SetUint64(keyDiverged, index>>operationBits)
}
