package raftgroup

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestSplit checks that the parts of a message continue each other, and keep to the limit.
func TestSplit(t *testing.T) {
	const mb = 1 << 20
	data := make([]byte, 2*messageBytes)

	f := func(sizes []int, want ...int) {
		t.Helper()
		whole := &raft.AppendEntriesRequest{PrevLogEntry: 10, PrevLogTerm: 10, LeaderCommitIndex: 1000}
		for i, size := range sizes {
			whole.Entries = append(whole.Entries, &raft.Log{Index: uint64(11 + i), Term: uint64(11 + i), Data: data[:size]})
		}

		var counts []int
		last, parts := uint64(10), split(whole)
		for i, part := range parts {
			if part.PrevLogEntry != last || part.PrevLogTerm != last {
				t.Errorf("%v: part %d follows entry %d of term %d, want %d", sizes, i, part.PrevLogEntry, part.PrevLogTerm, last)
			}
			counts, last = append(counts, len(part.Entries)), last+uint64(len(part.Entries))

			// The follower may have entries of another leader after this part.
			if i < len(parts)-1 && part.LeaderCommitIndex > last {
				t.Errorf("%v: part %d commits entry %d, and ends with %d", sizes, i, part.LeaderCommitIndex, last)
			}
		}
		if !slices.Equal(counts, want) {
			t.Errorf("%v: parts with %v entries, want %v", sizes, counts, want)
		}
	}
	f(nil, 0)
	f([]int{mb, mb, 2 * mb}, 3)
	f([]int{mb, mb, 2 * mb, 1}, 3, 1)
	f([]int{1, 8 * mb, 8 * mb, 1, 1}, 1, 1, 1, 2)
}

// recordedPipeline remembers the commit indexes of its messages.
type recordedPipeline struct {
	raft.AppendPipeline
	commits []uint64
}

func (p *recordedPipeline) AppendEntries(r *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.commits = append(p.commits, r.LeaderCommitIndex)
	return nil, nil
}

// TestAnnounce checks that a follower hears of each commit once, and only for entries that it got
// from this leader.
func TestAnnounce(t *testing.T) {
	sent := &recordedPipeline{}
	p := newPipeline(sent)
	entries := []*raft.Log{{Index: 5, Term: 2}, {Index: 6, Term: 2}, {Index: 7, Term: 2}}
	_, _ = p.AppendEntries(&raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 4, Entries: entries, LeaderCommitIndex: 4}, nil)

	p.announce(4, 2)
	p.announce(5, 2)
	p.announce(5, 2)
	p.announce(6, 3)
	p.announce(9, 2)
	if want := []uint64{4, 5, 7}; !slices.Equal(sent.commits, want) {
		t.Errorf("messages commit %v, want %v", sent.commits, want)
	}
}

// TestInFlightLimits counts the entries that a busy leader sends before the first one lands.
func TestInFlightLimits(t *testing.T) {
	f := func(roundTrip time.Duration, entryBytes, want int) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			flight := inFlight{roundTrip: roundTrip}
			for {
				now, pause := flight.admits(entryBytes, DefaultInFlight)
				if now {
					flight.add(entryBytes)
				} else if pause == 0 {
					break
				}
				time.Sleep(pause)
			}
			if flight.entries != want {
				t.Errorf("%v apart: %d entries of %d bytes, want %d", roundTrip, flight.entries, entryBytes, want)
			}
		})
	}
	f(0, 100, DefaultInFlight)
	f(10*time.Millisecond, 100, DefaultInFlight+5)
	f(time.Second, 100, DefaultInFlight+pacedMax)
	f(0, largeEntryBytes, inFlightMax)
	f(time.Second, 1<<20, inFlightBytesMax>>20)
}
