package raftgroup

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/internal/binary"
)

// A state need not be durable, because the log is. If the process is killed, the state may lose
// everything that it got since it last wrote to the disk, perhaps hours ago. After a restart, Raft
// passes the entries to the state again, but only when there is a leader, who knows which of them
// are committed. Without a majority, the node would answer with the old state, and a backup of the
// last remaining node would lack data that the node has.
//
// So the node regularly notes the last entry that it has applied. When the group is opened, replay
// applies the log up to that entry. If the log still has an entry with the same index and term, all
// entries before it are the same as before, too.

// keyApplied is the key of the index and the term of the noted entry.
var keyApplied = []byte("vectord-applied")

// replayBatch is how many entries are applied in one commit.
const replayBatch = 64

// noteApplied is the goroutine that notes the last applied entry.
func (g *Group) noteApplied() {
	defer g.work.Done()
	// After replay, the machine's position is behind the noted entry until there is a leader.
	noted, _ := notedApplied(g.o.Logs) // replay has reported an error already
	for g.sleep(context.Background(), watchInterval) == nil {
		_, last, _ := g.machine.positions()
		var l raft.Log
		if last <= noted || g.o.Logs.GetLog(last, &l) != nil { // a snapshot may have replaced the entry
			continue
		}
		if err := setApplied(g.o.Logs, last, l.Term); err != nil {
			g.fail(fmt.Errorf("write to it: %w", err))
			return
		}
		noted = last
	}
}

func setApplied(logs LogStore, index, term uint64) error {
	return logs.Set(keyApplied, binary.AppendFixed64(binary.AppendFixed64(nil, index), term))
}

// notedApplied returns the index of the noted entry, or 0 if the log does not have that entry.
func notedApplied(logs LogStore) (uint64, error) {
	noted, err := logs.Get(keyApplied)
	if err != nil {
		return 0, nil // there is none yet, or Raft will report the error
	}
	r := binary.Reader{Rest: noted}
	last, term := r.Fixed64(), r.Fixed64()
	var l raft.Log
	if err = logs.GetLog(last, &l); errors.Is(err, raft.ErrLogNotFound) || err == nil && l.Term != term {
		return 0, nil // the newest snapshot contains the entry, or a leader has replaced the log
	}
	return last, err
}

// replay applies the entries of the log that the state had before the process ended. The caller has
// not started Raft yet.
func (g *Group) replay(newest snapshotMeta) error {
	last, err := notedApplied(g.o.Logs)
	if err != nil || last == 0 {
		return err
	}
	m := g.machine
	var batch []*raft.Log
	// The state may have only a part of its last entry.
	for at := max(m.index>>operationBits, newest.Index+1); at <= last; at++ {
		l := &raft.Log{}
		if err := g.o.Logs.GetLog(at, l); err != nil {
			return fmt.Errorf("entry %d of the log: %w", at, err)
		}
		if batch = append(batch, l); len(batch) == replayBatch || at == last {
			if err := m.apply(batch); err != nil {
				return err
			}
			batch = nil
		}
	}
	m.last = newest.Index // reads that need a leader wait until Raft has passed all entries again
	return nil
}
