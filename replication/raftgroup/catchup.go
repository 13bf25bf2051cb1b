package raftgroup

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// catchUpBytesMax limits what a catch-up adds to SnapshotLogBytes, so that a follower cannot fill
// its leader's disk.
const catchUpBytesMax = 3 << 30

// catchUps keeps the entries that followers need after a snapshot, until they have caught up.
// hashicorp/raft would drop them at its next snapshot, so the follower of a busy leader could need
// one snapshot after the other. The methods may be called from any goroutine.
type catchUps struct {
	snapshotLogBytes uint64

	mu        sync.Mutex
	followers map[raft.ServerID]catchUp
}

type catchUp struct {
	from     uint64 // the follower's last entry; Raft needs its term to send the next one
	bytesMax uint64 // of the log from there on
}

func newCatchUps(snapshotLogBytes uint64) *catchUps {
	return &catchUps{snapshotLogBytes: snapshotLogBytes, followers: map[raft.ServerID]catchUp{}}
}

// begin keeps the entries after a snapshot that is about to be sent. The log may grow by the size
// of the snapshot. Beyond that, a new snapshot is cheaper to send.
func (c *catchUps) begin(id raft.ServerID, snapshot *raft.InstallSnapshotRequest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.followers[id] = catchUp{from: snapshot.LastLogIndex, bytesMax: c.snapshotLogBytes + min(uint64(snapshot.Size), catchUpBytesMax)}
}

// advance releases the entries that a follower has accepted. Its catch-up ends when it has all
// committed entries.
func (c *catchUps) advance(id raft.ServerID, accepted *raft.AppendEntriesRequest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := accepted.PrevLogEntry + uint64(len(accepted.Entries))
	switch f, ok := c.followers[id]; {
	case !ok || last < f.from: // no catch-up, or an answer from before it
	case last >= accepted.LeaderCommitIndex:
		delete(c.followers, id)
	default:
		c.followers[id] = catchUp{from: last, bytesMax: f.bytesMax}
	}
}

// prune ends the catch-ups of nodes that are no longer followers, and reports whether there were
// any.
func (c *catchUps) prune(isFollower func(raft.ServerID) bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := len(c.followers)
	maps.DeleteFunc(c.followers, func(id raft.ServerID, _ catchUp) bool { return !isFollower(id) })
	return len(c.followers) < before
}

// dropPrefix removes the entries from first to last at the beginning of a log. It keeps the
// entries that a follower needs, unless they exceed its bytesMax.
func (c *catchUps) dropPrefix(logs LogStore, first, last uint64) error {
	c.mu.Lock()
	maps.DeleteFunc(c.followers, func(_ raft.ServerID, f catchUp) bool { return f.from < first })
	followers := slices.SortedFunc(maps.Values(c.followers), func(a, b catchUp) int { return cmp.Compare(a.from, b.from) })
	c.mu.Unlock()
	for _, f := range followers {
		if f.from > last {
			break
		}
		if f.from > first {
			if err := logs.DeleteRange(first, f.from-1); err != nil {
				return err
			}
			first = f.from
		}
		if logs.Bytes() <= f.bytesMax {
			return nil
		}
	}
	return logs.DeleteRange(first, last)
}
