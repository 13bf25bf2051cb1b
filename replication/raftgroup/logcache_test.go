package raftgroup

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
)

func TestLogCache(t *testing.T) {
	c, data := &logCache{LogStore: raft.NewInmemStore()}, make([]byte, cachedBytes+1)
	store := func(index uint64, bytes, wantCached int) {
		t.Helper()
		err := c.StoreLog(&raft.Log{Index: index, Data: data[:bytes]})
		if err != nil || len(c.entries) != wantCached || c.find(index).Index != index {
			t.Fatalf("after entry %d: %d are cached, want %d: %v", index, len(c.entries), wantCached, err)
		}
	}
	for i := 1; i <= 100; i++ {
		store(uint64(i), 0, min(i, cachedEntries))
	}
	store(101, cachedBytes+1, 1)
	store(102, cachedBytes/2, 1)
	store(103, cachedBytes/2, 2)
	store(104, 1, 2)
	store(200, 1, 1) // after a snapshot
	var entry raft.Log
	if err := c.GetLog(101, &entry); err != nil || entry.Index != 101 {
		t.Errorf("an evicted entry: index %d, %v", entry.Index, err)
	}
	if err := errors.Join(c.DeleteRange(200, 200), c.GetLog(200, &entry)); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("a deleted entry: %v", err)
	}
}
