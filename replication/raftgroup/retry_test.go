package raftgroup

import (
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// awayUntil is a transport to a follower that is unreachable until a given time.
type awayUntil struct {
	Transport
	back time.Time
}

func (a awayUntil) AppendEntries(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
	if time.Now().Before(a.back) {
		return errors.New("away")
	}
	return nil
}

// TestFollowerIsBack makes a follower unreachable for a while. Raft must be told when a heartbeat
// reaches it again, or when it is no longer a follower.
func TestFollowerIsBack(t *testing.T) {
	f := func(away, follows, want time.Duration) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			begun := time.Now()
			closing := make(chan struct{})
			p := &retryTransport{Transport: awayUntil{back: begun.Add(away)}, pollInterval: time.Second, closing: closing,
				follows: func(raft.ServerID, uint64) bool { return time.Since(begun) < follows }}
			go func() {
				for {
					_ = p.AppendEntries("a", "", &raft.AppendEntriesRequest{Term: 2}, nil) // a heartbeat
					select {
					case <-time.After(time.Second / 2):
					case <-closing:
						return
					}
				}
			}()
			err := p.AppendEntries("a", "", &raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 7,
				LeaderCommitIndex: 7}, nil)
			if took := time.Since(begun); err == nil || took != want {
				t.Errorf("away for %v, a follower for %v: told after %v, want %v: %v", away, follows, took, want, err)
			}
			close(closing)
		})
	}
	f(59*time.Second+time.Second/4, time.Hour, 60*time.Second)
	f(time.Hour, 10*time.Second, 10*time.Second)
}

// installing is a transport whose followers accept every snapshot.
type installing struct{ Transport }

func (installing) InstallSnapshot(raft.ServerID, raft.ServerAddress, *raft.InstallSnapshotRequest,
	*raft.InstallSnapshotResponse, io.Reader) error {
	return nil
}

func TestSnapshotIsDoubtedIfOneFollowerNeedsItTwice(t *testing.T) {
	p := &retryTransport{Transport: installing{}, catchUps: newCatchUps(0), doubted: new(atomic.Bool)}
	f := func(follower raft.ServerID, index uint64, want bool) {
		t.Helper()
		err := p.InstallSnapshot(follower, "", &raft.InstallSnapshotRequest{LastLogIndex: index}, nil, nil)
		if got := p.doubted.Load(); got != want || err != nil {
			t.Errorf("snapshot %d for %s: doubted is %t: %v", index, follower, got, err)
		}
	}
	f("a", 7, false)
	f("b", 7, false)
	f("a", 8, false)
	f("b", 7, true)
}
