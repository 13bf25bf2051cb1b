package raftgroup

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// Reclaiming is a LogStore that frees the disk space of removed entries on request.
type Reclaiming interface {
	Reclaim(ctx context.Context) error
}

// Trim replaces this node's snapshots by a new one, and drops the entries from before the call from
// its log. Afterwards, only the state has what these entries wrote. The group must have a leader. A
// member that is away meanwhile will need a snapshot.
func (g *Group) Trim(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, g.o.LeaderWait)
	defer cancel()
	// Raft takes no snapshot without a new entry. That entry also stays, so the log is never empty.
	barrier, err := g.Barrier(limited)
	if err != nil {
		return err
	}
	kept := barrier >> operationBits
	if err := g.Snapshot(); err != nil {
		return err
	}
	if err := g.snapshots.keepNewest(kept); err != nil {
		return err
	}
	for _, s := range g.others() {
		g.awaitMember(limited, s, kept)
	}
	if err := g.o.Logs.DeleteRange(0, kept-1); err != nil {
		return err
	}
	if logs, ok := g.o.Logs.(Reclaiming); ok {
		return logs.Reclaim(ctx)
	}
	return nil
}

// awaitMember waits until a member has applied an entry, so that it needs no snapshot when earlier
// entries are dropped. It does not wait for a member that does not answer or has nothing yet.
func (g *Group) awaitMember(ctx context.Context, s raft.Server, index uint64) {
	for {
		call, cancel := context.WithTimeout(ctx, g.o.Heartbeat)
		b, err := g.o.Peers.Call(call, string(s.ID), string(s.Address), MethodApplied, nil)
		cancel()
		last, badErr := decodeNumber(b)
		if err != nil || badErr != nil || last == 0 || last >= index || g.sleep(ctx, trimPollInterval) != nil {
			return
		}
	}
}

// trimPollInterval is the time between two questions of awaitMember.
const trimPollInterval = 20 * time.Millisecond

// keepNewest removes all snapshots but the newest, which must contain the entry with the given
// index.
func (s *snapshotStore) keepNewest(index uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	metas, err := s.list()
	if err != nil {
		return err
	}
	if len(metas) == 0 || metas[0].Index < index {
		return fmt.Errorf("no snapshot contains entry %d", index)
	}
	for _, m := range metas[1:] {
		if err := s.remove(m.ID); err != nil {
			return err
		}
	}
	return nil
}
