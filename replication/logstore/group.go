package logstore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"github.com/vectord/vectord/api"
)

// StoreBytesMax bounds the size of the entries in one StoreLogs.
const StoreBytesMax = 1 << 30

// ErrNotFound is Get's error for a missing value. hashicorp/raft compares its text.
var ErrNotFound = errors.New("not found")

// Group keeps the log, term and vote of one Raft group, as a raft.LogStore and a raft.StableStore.
// Its methods may be called from any goroutine. Reads do not wait for writes, and see only what is
// durable.
type Group struct {
	store *Store
	id    uint32
	table table

	span atomic.Pointer[span] // extent of the durable log; changed under mu

	mu     sync.Mutex // held during each write, including the fsync
	closed bool       // guarded by mu
}

// span is the extent of a log. The zero value is an empty log.
type span struct {
	first, last uint64 // indexes
	start, end  uint64 // positions in bytes at which the rows begin and end; see headerSize
}

// FirstIndex returns the index of the first entry, or 0 if there is none.
func (g *Group) FirstIndex() (uint64, error) { return g.span.Load().first, g.store.failure() }

// LastIndex returns the index of the last entry, or 0 if there is none.
func (g *Group) LastIndex() (uint64, error) { return g.span.Load().last, g.store.failure() }

// Bytes returns the size of the log's entries: their data and extensions, and some 38 bytes each.
// It reads nothing from the disk.
func (g *Group) Bytes() uint64 {
	s := g.span.Load()
	return s.end - s.start
}

// GetLog reads the entry at index into *log. The caller owns the memory of the entry. If there is
// no such entry, the error is exactly raft.ErrLogNotFound. If the entry is damaged, the error is an
// ErrDamaged.
func (g *Group) GetLog(index uint64, log *raft.Log) error {
	if err := g.store.failure(); err != nil {
		return err
	}
	if s := g.span.Load(); index < s.first || index > s.last || index == 0 {
		return raft.ErrLogNotFound
	}
	_, err := g.entry(index, log)
	return err
}

// entry reads the row at index into log and returns its span.
func (g *Group) entry(index uint64, log *raft.Log) (span, error) {
	row, err := g.table.entry(index)
	if err == nil && row == nil {
		return span{}, raft.ErrLogNotFound
	}
	var end uint64
	if err == nil {
		end, err = decodeEntry(entryKey(g.id, index), index, row, log)
	}
	if err != nil {
		return span{}, fmt.Errorf("entry %d of Raft group %d: %w", index, g.id, err)
	}
	return span{first: index, last: index, start: end - uint64(len(row)), end: end}, nil
}

// load determines the extent of the log.
func (g *Group) load() error {
	var s span
	first, last, err := g.table.bounds()
	if err == nil && first != 0 {
		var log raft.Log
		var end span
		if s, err = g.entry(first, &log); err == nil {
			end, err = g.entry(last, &log)
		}
		if err == nil && end.end < s.end {
			err = fmt.Errorf("%w: entry %d ends at %d bytes, and entry %d at %d",
				ErrDamaged, first, s.end, last, end.end)
		}
		s.last, s.end = end.last, end.end
	}
	if err != nil {
		return err
	}
	g.span.Store(&s)
	return nil
}

// StoreLog does the same as StoreLogs, for one entry.
func (g *Group) StoreLog(log *raft.Log) error { return g.StoreLogs([]*raft.Log{log}) }

// StoreLogs appends entries, all or none, and returns when they are durable. Their indexes must
// ascend, and be higher than the last index in the log. Otherwise, the error is of
// api.KindConflict. If the entries are larger than StoreBytesMax, the error is of
// api.KindTooLarge. In both cases, nothing is stored.
func (g *Group) StoreLogs(logs []*raft.Log) error {
	return g.write(func() error {
		s := *g.span.Load()
		size := uint64(0)
		for _, log := range logs {
			if log.Index <= s.last {
				return api.Errorf(api.KindConflict, "Raft group %d: entry %d comes after entry %d",
					g.id, log.Index, s.last)
			}
			if s.first == 0 {
				s.first = log.Index
			}
			s.last = log.Index
			size += uint64(entrySize(log))
		}
		if size > StoreBytesMax {
			return api.Errorf(api.KindTooLarge, "Raft group %d: entries of %d bytes at once, the limit is %d",
				g.id, size, StoreBytesMax)
		}
		if len(logs) == 0 {
			return nil
		}
		rows := make([]row, len(logs))
		for i, log := range logs {
			s.end += uint64(entrySize(log))
			rows[i] = row{log.Index, encodeEntry(entryKey(g.id, log.Index), log, s.end)}
		}
		if err := g.store.settle(g.table.putEntries(rows)); err != nil {
			return err
		}
		g.span.Store(&s)
		return nil
	})
}

// DeleteRange removes the entries from first to last, both included. Some of them may not exist.
// They must be the beginning of the log, its end, or all of it: a hole is an error of
// api.KindInvalid.
func (g *Group) DeleteRange(first, last uint64) error {
	return g.write(func() error {
		s := *g.span.Load()
		switch {
		case s.first == 0 || first > last || last < s.first || first > s.last:
			return nil
		case first <= s.first && last >= s.last:
			s = span{}
		case first <= s.first:
			s.first = last + 1
		case last >= s.last:
			s.last = first - 1
		default:
			return api.Errorf(api.KindInvalid,
				"Raft group %d: removing entries %d to %d of %d to %d leaves a hole",
				g.id, first, last, s.first, s.last)
		}
		// Hide the entries from readers before removing them. Then the method load computes the
		// size of the log again. It also corrects the first and the last index, which are wrong if
		// there is a gap next to the removed entries.
		g.span.Store(&s)
		if err := g.store.settle(g.table.deleteEntries(first, last)); err != nil {
			return err
		}
		return g.load()
	})
}

// ResetLog removes all entries, readable or not, and keeps the term and the vote.
func (g *Group) ResetLog() error {
	return g.write(func() error {
		g.span.Store(&span{})
		return g.store.settle(g.table.deleteEntries(0, lastIndex))
	})
}

// Reclaim frees the disk space of removed entries.
func (g *Group) Reclaim(ctx context.Context) error { return g.store.Reclaim(ctx, g.id) }

// Set stores a value and returns when it is durable.
func (g *Group) Set(key, value []byte) error {
	return g.write(func() error {
		return g.store.settle(g.table.putValue(key, encodeValue(valueKey(g.id, key), value)))
	})
}

// Get returns a value. If there is none, the error is ErrNotFound.
func (g *Group) Get(key []byte) ([]byte, error) {
	err := g.store.failure()
	var row []byte
	if err == nil {
		row, err = g.table.value(key)
	}
	if err == nil && row == nil {
		return nil, ErrNotFound
	}
	var value []byte
	if err == nil {
		value, err = unseal(valueKey(g.id, key), row)
	}
	if err != nil {
		return nil, fmt.Errorf("value %q of Raft group %d: %w", key, g.id, err)
	}
	return value, nil
}

// SetUint64 stores a number and returns when it is durable.
func (g *Group) SetUint64(key []byte, value uint64) error {
	return g.Set(key, binary.LittleEndian.AppendUint64(nil, value))
}

// GetUint64 returns a number, or 0 if there is none.
func (g *Group) GetUint64(key []byte) (uint64, error) {
	value, err := g.Get(key)
	switch {
	case errors.Is(err, ErrNotFound):
		return 0, nil
	case err != nil:
		return 0, err
	case len(value) != 8:
		return 0, fmt.Errorf("value %q of Raft group %d: %d bytes are not a number", key, g.id, len(value))
	}
	return binary.LittleEndian.Uint64(value), nil
}

// write runs a change of the group. Changes run one at a time, and only while the group is open and
// the store has not failed.
func (g *Group) write(change func() error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.store.failure(); err != nil {
		return err
	}
	if g.closed {
		return api.Errorf(api.KindClosed, "Raft group %d was removed", g.id)
	}
	return change()
}

// close waits for a running write and refuses all later ones.
func (g *Group) close() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
	g.span.Store(&span{})
	return g.table.close()
}
