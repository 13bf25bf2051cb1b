package durable

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/vectord/vectord/internal/service"
)

const (
	// purgePollInterval is the time between two checks whether readers have let go of old data.
	purgePollInterval = 50 * time.Millisecond

	// manifestBytes is the size from which Pebble may begin a new manifest. One round of
	// renewManifest writes more than that: fillerKeys tables, each named by two keys.
	manifestBytes  = 256 << 10
	fillerKeys     = 16
	fillerKeyBytes = 8 << 10
)

// Purge makes sure that no file of the database contains a key or a value that was deleted or
// overwritten before the call. It waits for older snapshots and iterators. Reads and commits
// continue meanwhile. The function release is the same as for Reclaim.
//
// A compaction of all keys is not enough, for four reasons:
//
//   - A compaction keeps what an open snapshot can read, and nothing rewrites that table later.
//   - A table that overlaps no other one moves down unchanged, with the keys of its tombstones.
//   - A recycled log keeps its old contents behind the new ones.
//   - The manifest has the first and the last key of every table that has existed.
func (db *DB) Purge(ctx context.Context, release func(context.Context) error) error {
	return db.alone(ctx, func() error {
		if err := db.flush(ctx); err != nil {
			return err
		}
		upper, lowest, err := db.tables(AllKeys)
		if err != nil {
			return err
		}
		var next pebble.SeqNum // higher than that of any row from before the call
		for _, t := range slices.Concat(upper, lowest) {
			next = max(next, t.LargestSeqNum+1)
		}
		err = await(ctx, func() (bool, error) {
			open := db.Metrics().Snapshots
			return open.Count == 0 || open.EarliestSeqNum >= next, nil
		})
		if err == nil {
			err = db.rewriteTables(ctx, next, release)
		}
		if err == nil {
			err = db.renewManifest(ctx)
		}
		if err == nil {
			err = db.dropLogs(ctx)
		}
		if err == nil {
			err = db.awaitRemovals(ctx)
		}
		return err
	})
}

// await calls the function holds until it returns true or an error.
func await(ctx context.Context, holds func() (bool, error)) error {
	for {
		if ok, err := holds(); ok || err != nil {
			return err
		}
		if service.Sleep(ctx, purgePollInterval) != nil {
			return context.Cause(ctx)
		}
	}
}

// rewriteTables makes sure that every row with a lower sequence number than next has passed through
// a compaction into the lowest level. No snapshot is older than next, so such a compaction drops
// all tombstones and old versions among these rows.
func (db *DB) rewriteTables(ctx context.Context, next pebble.SeqNum, release func(context.Context) error) error {
	// First, move these rows to the lowest level. That also waits for compactions that began
	// earlier.
	var upper, lowest []pebble.SSTableInfo
	err := await(ctx, func() (_ bool, err error) {
		if err := db.reclaim(ctx, []pebble.KeyRange{AllKeys}, release); err != nil {
			return false, err
		}
		upper, lowest, err = db.tables(AllKeys)
		return !slices.ContainsFunc(upper, func(t pebble.SSTableInfo) bool { return t.SmallestSeqNum < next }), err
	})
	if err != nil {
		return err
	}
	// A compaction into the lowest level sets the sequence number of a row to 0 if it has dropped
	// all other versions. Tables with other numbers may have moved there, or have kept rows for a
	// snapshot.
	doubtful := map[pebble.TableNum]bool{}
	for _, t := range lowest {
		doubtful[t.FileNum] = t.SmallestSeqNum < next && t.LargestSeqNum != 0
	}
	return await(ctx, func() (bool, error) {
		ranges, err := db.touch(doubtful)
		if err != nil || len(ranges) == 0 {
			return true, err
		}
		return false, db.reclaim(ctx, ranges, release)
	})
}

// touch returns the ranges of the doubtful tables that still exist, and gives a compaction
// something to merge into each of them. It deletes range keys, because that changes nothing: no
// caller writes such keys. The tombstone contains a key of the table, so a table with such a
// tombstone is doubtful too.
func (db *DB) touch(doubtful map[pebble.TableNum]bool) (ranges []pebble.KeyRange, err error) {
	upper, lowest, err := db.tables(AllKeys, pebble.WithProperties())
	if err != nil {
		return nil, err
	}
	for _, t := range slices.Concat(upper, lowest) {
		if !doubtful[t.FileNum] && t.Properties.NumRangeKeyDels == 0 {
			continue
		}
		r := pebble.KeyRange{Start: t.Smallest.UserKey, End: keyAfter(t.Largest.UserKey)}
		if err := db.RangeKeyDelete(r.Start, keyAfter(r.Start), pebble.NoSync); err != nil {
			return nil, err
		}
		ranges = append(ranges, r)
	}
	return ranges, nil
}

// renewManifest makes Pebble begin a new manifest, and removes the old ones. Pebble has no method
// for that. It begins a manifest when the present one has manifestBytes and has recorded more
// changes than there are tables. So renewManifest writes tombstones of keys after AllKeys, which
// tableEnd puts into a table each, and compacts them away.
func (db *DB) renewManifest(ctx context.Context) error {
	old, err := db.manifest()
	for now := old; err == nil && now == old; {
		b := db.NewBatch()
		for i := range uint16(fillerKeys) {
			key := append(binary.BigEndian.AppendUint16(slices.Clip(AllKeys.End), i), make([]byte, fillerKeyBytes)...)
			err = errors.Join(err, b.Delete(key, nil))
		}
		if err = errors.Join(err, b.Commit(pebble.NoSync), b.Close()); err != nil {
			return err
		}
		if err = db.Compact(ctx, AllKeys.End, append(slices.Clip(AllKeys.End), 0xff), false); err == nil {
			now, err = db.manifest()
		}
	}
	if err == nil {
		err = SyncDir(db.fs, db.dir) // the marker that names the new manifest
	}
	if err != nil {
		return err
	}
	return db.removeLogs(func(log uint64) bool { return log&manifestBit != 0 && log <= old })
}

// manifest returns the number of the current manifest, with manifestBit.
func (db *DB) manifest() (uint64, error) {
	found, err := pebble.Peek(db.dir, db.fs)
	if err != nil {
		return 0, err
	}
	number, ok := logOf(db.fs.PathBase(found.ManifestFilename))
	if !ok {
		return 0, errors.New("the database has no manifest")
	}
	return number, nil
}

// awaitRemovals waits until Pebble has removed the tables that it has replaced. It does so in the
// background, when the last iterator that reads them is closed.
func (db *DB) awaitRemovals(ctx context.Context) error {
	left, err := db.fs.List(db.dir)
	if err != nil {
		return err
	}
	err = await(ctx, func() (bool, error) {
		levels, err := db.SSTables()
		names, listErr := db.fs.List(db.dir)
		unused := map[string]bool{}
		for _, name := range names {
			unused[name] = strings.HasSuffix(name, TableSuffix)
		}
		for _, t := range slices.Concat(levels...) {
			unused[t.BackingSSTNum.String()+TableSuffix] = false
		}
		left = slices.DeleteFunc(left, func(name string) bool { return !unused[name] })
		return len(left) == 0, errors.Join(err, listErr)
	})
	if err != nil {
		return err
	}
	return SyncDir(db.fs, db.dir)
}
