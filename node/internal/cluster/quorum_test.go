package cluster

import (
	"bytes"
	"context"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// testQuorumPeer returns a connected quorum-read peer that answers with the function logEnd.
func testQuorumPeer(t *testing.T, logEnd func(asker uint64, shard uint32) uint64) *quorumPeer {
	t.Helper()
	w := newQuorumPeer(7, func() (net.Conn, error) {
		near, far := net.Pipe()
		context.AfterFunc(t.Context(), func() { far.Close() })
		go func() { _ = answerQuestions(far, logEnd) }()
		return near, nil
	})
	if w.connected() {
		t.Fatal("a new witness is connected")
	}
	synctest.Wait()
	if !w.connected() {
		t.Fatal("the witness does not connect")
	}
	return w
}

// TestQuestionsAreShared checks that reads share a question only if it is sent after they began.
func TestQuestionsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var end atomic.Uint64
		w := testQuorumPeer(t, func(asker uint64, shard uint32) uint64 { return 1000*asker + 100*uint64(shard) + end.Load() })
		first := w.ask([]uint32{1, 2})
		synctest.Wait()
		end.Store(1) // a write, after the quorum-read peer has looked at its logs
		second, third := w.ask([]uint32{2}), w.ask([]uint32{3, 2})
		if second != third {
			t.Error("two reads that wait for the next question do not share it")
		}
		f := func(q *question, shard uint32, want uint64) {
			t.Helper()
			if got := q.logEnd(t.Context(), shard); got != want {
				t.Errorf("shard %d: got %d, want %d", shard, got, want)
			}
		}
		f(third, 3, 7301) // although the first read has not taken its answer
		f(second, 2, 7201)
		f(first, 1, 7100)
		f(first, 2, 7200)
	})
}

// TestSilentQuorumPeer checks that reads wait only once for a node that hangs, and that its late
// answer counts for no other question.
func TestSilentQuorumPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wake := make(chan struct{})
		w := testQuorumPeer(t, func(_ uint64, shard uint32) uint64 {
			<-wake
			return uint64(shard)
		})
		began := time.Now()
		first, second := w.ask([]uint32{1}), w.ask([]uint32{2})
		if a, b := second.logEnd(t.Context(), 2), first.logEnd(t.Context(), 1); a != 0 || b != 0 {
			t.Errorf("got %d and %d from a node that hangs", a, b)
		}
		if w.connected() || w.ask([]uint32{3}).logEnd(t.Context(), 3) != 0 || time.Since(began) != quorumReadTimeout {
			t.Errorf("reads still use a node that hangs, after %s", time.Since(began))
		}
		close(wake)
		time.Sleep(quorumDialBackoff) // in virtual time
		w.connected()
		synctest.Wait()
		if got := w.ask([]uint32{4}).logEnd(t.Context(), 4); got != 4 {
			t.Errorf("got %d after the node has come back, want 4", got)
		}
	})
}

// TestChoose checks that a read asks no second node if the first can speak for another shard too.
func TestChoose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := testQuorumPeer(t, nil), testQuorumPeer(t, nil)
		var s Manager
		s.quorumPeers.Store("a", a)
		s.quorumPeers.Store("b", b)
		s.quorumPeers.Store("down", newQuorumPeer(7, func() (net.Conn, error) { return nil, io.EOF }))
		f := func(asked []*quorumPeer, want ...*quorumPeer) {
			t.Helper()
			if got := s.choose([]string{"down", "a", "b"}, asked); !slices.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		}
		f(nil, a, b)
		f([]*quorumPeer{b}, b, a)
	})
}

// FuzzQuestions checks that damaged questions cause no panic.
func FuzzQuestions(f *testing.F) {
	f.Add([]byte{7: 1, 11: 2, 15: 3, 19: 4})
	f.Add(bytes.Repeat([]byte{255}, questionHeadBytes))
	f.Fuzz(func(_ *testing.T, b []byte) {
		_ = answerQuestions(struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(b), io.Discard}, func(uint64, uint32) uint64 { return 1 })
	})
}
