package logstore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/vectord/vectord/internal/durable"
)

// pebbleEngine keeps the rows of all groups in one database. In Pebble, concurrent commits share
// one fsync.
type pebbleEngine struct{ db *durable.DB }

// pebbleName is the message of what Pebble logs.
const pebbleName = "pebble of Raft logs"

func (s *Store) openPebble(path string, o Options) (engine, error) {
	if o.MemTableBytes <= 0 {
		o.MemTableBytes = DefaultMemTableBytes
	}
	po := &pebble.Options{
		FS:                 o.FS,
		FormatMajorVersion: pebble.FormatValueSeparation,
		CacheSize:          cacheBytes,
		MemTableSize:       uint64(o.MemTableBytes),

		MemTableStopWritesThreshold: memTables,
		L0CompactionThreshold:       l0Compaction,
		L0StopWritesThreshold:       l0Stop,
		LBaseMaxBytes:               baseBytes,

		Logger: durable.Logger{Log: s.logger, Name: pebbleName, Fatal: s.fail},
		EventListener: &pebble.EventListener{
			// A failed flush or compaction is tried again, and loses nothing.
			BackgroundError: func(err error) {
				s.logger.Error("background work of the store of Raft logs failed and will be tried again", "err", err)
			},
			DiskSlow: func(info pebble.DiskSlowInfo) {
				s.logger.Warn("the disk of the Raft logs is slow", "path", info.Path, "operation", info.OpType.String(),
					"duration", info.Duration)
			},
			WriteStallBegin: func(info pebble.WriteStallBeginInfo) {
				s.logger.Warn("Raft logs wait for the disk", "reason", info.Reason)
			},
		},
	}
	durable.WatchTables(po.EventListener, func(err error) {
		err = fmt.Errorf("a table of Raft logs is %w: %w", ErrDamaged, err)
		// Condemn leaves a note. The next start finds the note, and makes the node get its logs
		// from other nodes.
		err = errors.Join(err, durable.Condemn(o.FS, path, err.Error()))
		go s.fail(err) // Pebble may hold a lock here
	})
	for i := range po.Levels {
		po.Levels[i].Compression = func() *sstable.CompressionProfile { return sstable.NoCompression }
	}
	db, err := durable.Open(path, po)
	if damage := (*durable.Damage)(nil); errors.As(err, &damage) {
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if err != nil {
		return nil, err
	}
	return pebbleEngine{db}, nil
}

// Settings of the database. docs/internals/decisions/replication.md has the measurements.
const (
	cacheBytes   = 8 << 20   // small, because old entries are read once, by a follower that is behind
	memTables    = 4         // full memtables that may wait for the disk before writes stall
	l0Compaction = 16        // sublevels before tables are merged; most entries are removed earlier
	l0Stop       = 64        // sublevels before writes stall
	baseBytes    = 512 << 20 // size of the first sorted level before tables move on; most logs are smaller
)

// batchOverhead is an upper bound for the bytes that a row takes in a batch, without the row's
// value.
const batchOverhead = 32

func (e pebbleEngine) open(group uint32) (table, error) { return pebbleTable{e.db, group}, nil }

func (e pebbleEngine) drop(group uint32) error {
	return e.db.DeleteRange(appendKey(nil, group, 0), appendKey(nil, group, math.MaxUint8), pebble.Sync)
}

func (e pebbleEngine) reclaim(ctx context.Context, group uint32) error {
	rows := pebble.KeyRange{Start: appendKey(nil, group, 0), End: appendKey(nil, group, math.MaxUint8)}
	return e.db.Reclaim(ctx, []pebble.KeyRange{rows}, nil)
}

func (e pebbleEngine) purge(ctx context.Context) error { return e.db.Purge(ctx, nil) }

func (e pebbleEngine) close() error { return e.db.Close() }

type pebbleTable struct {
	db    *durable.DB
	group uint32
}

func (t pebbleTable) bounds() (first, last uint64, err error) {
	it, err := t.db.NewIter(&pebble.IterOptions{
		LowerBound: appendKey(nil, t.group, kindEntry),
		UpperBound: appendKey(nil, t.group, kindEntry+1),
	})
	if err != nil {
		return 0, 0, err
	}
	if it.First() {
		first, err = keyIndex(it.Key())
	}
	if err == nil && it.Last() {
		last, err = keyIndex(it.Key())
	}
	return first, last, errors.Join(err, it.Error(), it.Close())
}

func (t pebbleTable) entry(index uint64) ([]byte, error) { return t.get(entryKey(t.group, index)) }

func (t pebbleTable) putEntries(rows []row) error {
	size := 0
	for _, r := range rows {
		size += len(r.value) + batchOverhead
	}
	b := t.db.NewBatchWithSize(size)
	for _, r := range rows {
		if err := b.Set(entryKey(t.group, r.index), r.value, nil); err != nil {
			return errors.Join(err, b.Close())
		}
	}
	return errors.Join(b.Commit(pebble.Sync), b.Close())
}

func (t pebbleTable) deleteEntries(first, last uint64) error {
	after := append(entryKey(t.group, last), 0) // a range does not include its end
	return t.db.DeleteRange(entryKey(t.group, first), after, pebble.Sync)
}

func (t pebbleTable) value(key []byte) ([]byte, error) { return t.get(valueKey(t.group, key)) }

func (t pebbleTable) putValue(key, value []byte) error {
	return t.db.Set(valueKey(t.group, key), value, pebble.Sync)
}

func (pebbleTable) close() error { return nil }

// get returns a copy of a row, or nil if there is none.
func (t pebbleTable) get(key []byte) ([]byte, error) {
	row, done, err := t.db.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return slices.Clone(row), done.Close()
}
