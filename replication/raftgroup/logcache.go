package raftgroup

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// A logCache has at most cachedEntries entries with cachedBytes together. But it always has the
// newest entry, because the followers need that one next.
const (
	cachedEntries = 2 * inFlightMax
	cachedBytes   = 16 << 20
)

// logCache keeps the newest entries of a log in memory, for followers that keep up. Unlike
// raft.LogCache, it also limits their size: a single entry may have many megabytes.
type logCache struct {
	raft.LogStore
	storing func([]*raft.Log) // is called before entries are stored; nil: no call

	mu      sync.RWMutex // guards the fields below
	entries []*raft.Log  // Invariant: their indexes are consecutive
	bytes   int
}

// GetLog implements raft.LogStore.
func (c *logCache) GetLog(index uint64, entry *raft.Log) error {
	if cached := c.find(index); cached != nil {
		*entry = *cached
		return nil
	}
	return c.LogStore.GetLog(index, entry)
}

func (c *logCache) find(index uint64) *raft.Log {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if len(c.entries) == 0 || index < c.entries[0].Index || index > c.entries[len(c.entries)-1].Index {
		return nil
	}
	return c.entries[index-c.entries[0].Index]
}

// StoreLog implements raft.LogStore.
func (c *logCache) StoreLog(entry *raft.Log) error { return c.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (c *logCache) StoreLogs(entries []*raft.Log) error {
	if c.storing != nil {
		c.storing(entries)
	}
	if err := c.LogStore.StoreLogs(entries); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, entry := range entries {
		if n := len(c.entries); n > 0 && entry.Index != c.entries[n-1].Index+1 {
			c.entries, c.bytes = nil, 0
		}
		c.entries, c.bytes = append(c.entries, entry), c.bytes+len(entry.Data)
		for len(c.entries) > cachedEntries || len(c.entries) > 1 && c.bytes > cachedBytes {
			c.bytes -= len(c.entries[0].Data)
			c.entries = slices.Delete(c.entries, 0, 1)
		}
	}
	return nil
}

// DeleteRange implements raft.LogStore.
func (c *logCache) DeleteRange(first, last uint64) error {
	c.mu.Lock()
	c.entries, c.bytes = nil, 0
	c.mu.Unlock()
	return c.LogStore.DeleteRange(first, last)
}
