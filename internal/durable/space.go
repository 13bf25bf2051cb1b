package durable

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble frees the space of deleted rows when it compacts their tables, and it compacts only when
// new writes push it. It also keeps several old logs to write them again. This file frees that
// space on request, and with little room to work in.

const (
	// startReserve is how much free disk space a start needs, in addition to the size of its logs.
	startReserve = 4 << 20

	// A failed write to a log ends the process, and a failed flush or compaction is only tried
	// again. So a flush leaves flushFloor bytes free for the logs. A compaction leaves
	// compactionFloor, so that flushes can continue. Both measure the disk after every
	// floorInterval bytes.
	flushFloor      = 2 << 20
	compactionFloor = 16 << 20
	floorInterval   = 512 << 10
	// floorBackoff is how long a write waits before it fails for lack of space. Pebble tries again at
	// once.
	floorBackoff = 200 * time.Millisecond

	// A step of Reclaim rewrites tables whose size is a quarter of the free space, within these
	// limits.
	stepBytesMin = 4 << 20
	stepBytesMax = 256 << 20
)

// NoRoom is the error of Open if the disk is too full to start. Pebble first writes the contents of
// its logs to tables. On a full disk it would retry that forever.
type NoRoom struct{ Free, Needed uint64 }

// Error implements error.
func (e *NoRoom) Error() string {
	return fmt.Sprintf("the disk has %d MiB left, and a start needs %d MiB: make room there first",
		e.Free>>20, (e.Needed+1<<20-1)>>20)
}

// makeRoom returns a *NoRoom unless the disk has room for a start. If necessary, it removes the
// logs that the start will not replay.
func (db *DB) makeRoom(found *checker) error {
	needed := startReserve + found.replayBytes
	if db.free() >= needed {
		return nil
	}
	if err := db.removeLogs(func(log uint64) bool { return log < found.oldest }); err != nil {
		return err
	}
	if free := db.free(); free < needed {
		return &NoRoom{Free: free, Needed: needed}
	}
	return nil
}

// free returns how many bytes are left on the disk, or a very large number if that is unknown.
func (db *DB) free() uint64 { return freeBytes(db.fs, db.dir) }

func freeBytes(fsys vfs.FS, dir string) uint64 {
	usage, err := fsys.GetDiskUsage(dir)
	if err != nil {
		return 1 << 62
	}
	return usage.AvailBytes
}

// Checkpoint does the same as Pebble's method. No log is removed while it copies the logs.
func (db *DB) Checkpoint(dir string, options ...pebble.CheckpointOption) error {
	db.copying.RLock()
	defer db.copying.RUnlock()
	return db.DB.Checkpoint(dir, options...)
}

// DropLogs writes all commits to tables, and removes the logs that contain them. It also removes
// the logs that Pebble has kept to write them again.
func (db *DB) DropLogs(ctx context.Context) error {
	return db.alone(ctx, func() error { return db.dropLogs(ctx) })
}

func (db *DB) dropLogs(ctx context.Context) error {
	levels, err := db.SSTables(pebble.WithKeyRangeFilter(AllKeys.Start, AllKeys.End))
	if err != nil {
		return err
	}
	// The new tables will be merged into the first sorted level that has tables.
	first := slices.IndexFunc(levels[1:], func(level []pebble.SSTableInfo) bool { return len(level) > 0 })
	db.planSteps(levels[1+max(first, 0)])
	defer db.stepEnds.Store(nil)
	defer db.marker.stopRecycling()()
	names, err := db.fs.List(db.dir)
	if err != nil {
		return err
	}
	var newest uint64
	for _, name := range names {
		if log, ok := logOf(name); ok && log&manifestBit == 0 {
			newest = max(newest, log)
		}
	}
	if err := db.flush(ctx); err != nil {
		return err
	}
	return db.removeLogs(func(log uint64) bool { return log <= newest })
}

// flush does the same as Pebble's Flush, which would wait forever on a full disk.
func (db *DB) flush(ctx context.Context) error {
	flushed, err := db.AsyncFlush()
	if err != nil {
		return err
	}
	select {
	case <-flushed:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// removeLogs removes the logs and manifests for whose number the function obsolete returns true.
// Pebble does not mind if an obsolete file is missing.
func (db *DB) removeLogs(obsolete func(log uint64) bool) error {
	db.copying.Lock()
	defer db.copying.Unlock()
	names, err := db.fs.List(db.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if log, ok := logOf(name); ok && obsolete(log) {
			if err := db.marker.Remove(db.fs.PathJoin(db.dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return SyncDir(db.fs, db.dir)
}

// AllKeys contains every key that a caller may write.
var AllKeys = pebble.KeyRange{Start: []byte{0}, End: []byte{0xff, 0xff, 0xff, 0xff, 0xff}}

// Reclaim frees the space of the deleted and overwritten rows in the ranges of keys, and of old
// logs. Reads and commits continue meanwhile.
//
// A compaction needs room for its output before it frees its input. So Reclaim works in steps that
// fit the free space. Checkpoints keep the input on the disk, because they have links to it. If the
// disk has no room for both, Reclaim calls the function release after each step, unless it is nil.
// That function should replace the checkpoints.
func (db *DB) Reclaim(ctx context.Context, ranges []pebble.KeyRange, release func(context.Context) error) error {
	return db.alone(ctx, func() error { return db.reclaim(ctx, ranges, release) })
}

// alone calls the function do while no other call of DropLogs, Reclaim or Purge runs.
func (db *DB) alone(ctx context.Context, do func() error) error {
	select {
	case db.turn <- struct{}{}:
		defer func() { <-db.turn }()
		return do()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (db *DB) reclaim(ctx context.Context, ranges []pebble.KeyRange, release func(context.Context) error) error {
	if err := db.dropLogs(ctx); err != nil {
		return err
	}
	upper, lowest, err := db.tables(AllKeys)
	if err != nil {
		return err
	}
	ends := db.planSteps(slices.Concat(upper, lowest))
	defer db.stepEnds.Store(nil)
	var failed error
	start := AllKeys.Start
	for _, end := range ends {
		step, ok := hullWithin(ranges, start, end)
		start = end
		if !ok {
			continue
		}
		// Continue after an error: a later step may free the room that this one lacked.
		changed, err := db.sink(ctx, step)
		failed = cmp.Or(failed, err)
		if changed && release != nil && db.free() < db.Metrics().DiskSpaceUsage()+stepBytesMax {
			if err := release(ctx); err != nil {
				return err
			}
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	return failed
}

// tables returns the tables that overlap a range: those above the lowest level, and those in it.
func (db *DB) tables(r pebble.KeyRange, o ...pebble.SSTablesOption) (upper, lowest []pebble.SSTableInfo, err error) {
	levels, err := db.SSTables(append(o, pebble.WithKeyRangeFilter(r.Start, r.End))...)
	if err != nil {
		return nil, nil, err
	}
	return slices.Concat(levels[:len(levels)-1]...), levels[len(levels)-1], nil
}

// planSteps divides all keys into ranges, so that the disk has room to rewrite the given tables of
// each range at once. It returns the ends of the ranges, and makes tableEnd use them.
func (db *DB) planSteps(tables []pebble.SSTableInfo) (ends [][]byte) {
	slices.SortFunc(tables, func(a, b pebble.SSTableInfo) int { return bytes.Compare(a.Largest.UserKey, b.Largest.UserKey) })
	stepBytes, size := min(max(db.free()/4, stepBytesMin), stepBytesMax), uint64(0)
	for _, t := range tables {
		if size += t.Size; size >= stepBytes && bytes.Compare(t.Largest.UserKey, AllKeys.End) < 0 {
			ends, size = append(ends, keyAfter(t.Largest.UserKey)), 0
		}
	}
	ends = append(ends, AllKeys.End)
	db.stepEnds.Store(&ends)
	return ends
}

func keyAfter(key []byte) []byte { return append(slices.Clip(key), 0) }

// hullWithin returns the smallest range that covers what the ranges have between start and end.
func hullWithin(ranges []pebble.KeyRange, start, end []byte) (hull pebble.KeyRange, ok bool) {
	hull = pebble.KeyRange{Start: end, End: start}
	for _, r := range ranges {
		if bytes.Compare(r.Start, end) < 0 && bytes.Compare(start, r.End) < 0 {
			hull.Start = slices.MinFunc([][]byte{hull.Start, r.Start}, bytes.Compare)
			hull.End = slices.MaxFunc([][]byte{hull.End, r.End}, bytes.Compare)
		}
	}
	hull.Start = slices.MaxFunc([][]byte{hull.Start, start}, bytes.Compare)
	hull.End = slices.MinFunc([][]byte{hull.End, end}, bytes.Compare)
	return hull, bytes.Compare(hull.Start, hull.End) < 0
}

// sink compacts a range, unless all its tables are in the lowest level. It reports whether it has
// tried.
func (db *DB) sink(ctx context.Context, r pebble.KeyRange) (changed bool, err error) {
	upper, _, err := db.tables(r)
	if len(upper) == 0 {
		return false, err
	}
	return true, db.Compact(ctx, r.Start, r.End, false)
}

// withSteps returns a policy that ends tables where the given one does, and also at tableEnd. The
// given policy may be nil.
func (db *DB) withSteps(given pebble.SpanPolicyFunc) pebble.SpanPolicyFunc {
	return func(first []byte) (policy pebble.SpanPolicy, end []byte, err error) {
		if given != nil {
			policy, end, err = given(first)
		}
		if step := db.tableEnd(first); len(end) == 0 || bytes.Compare(step, end) < 0 {
			end = step
		}
		return policy, end, err
	}
}

// tableEnd returns the key before which a table with the given first key must end. While there are
// steps, no new table reaches from one into the next. A table of tombstones is small, and could
// otherwise span so many tables below it that the disk has no room to compact them at once.
func (db *DB) tableEnd(first []byte) []byte {
	if bytes.HasPrefix(first, AllKeys.End) {
		return keyAfter(first) // see renewManifest
	}
	if ends := db.stepEnds.Load(); ends != nil {
		at, _ := slices.BinarySearchFunc(*ends, keyAfter(first), bytes.Compare)
		return (*ends)[at]
	}
	return AllKeys.End
}

// Sparing returns a file whose writes fail before they fill the disk, like a compaction's.
func (db *DB) Sparing(f vfs.File) vfs.File { return &sparingFile{f, db.marker, compactionFloor} }

// sparingFile is a file whose writes fail if less than floor bytes are free.
type sparingFile struct {
	vfs.File
	marker *marker
	floor  uint64
}

// Write implements vfs.File.
func (f *sparingFile) Write(b []byte) (int, error) {
	m := f.marker
	if m.unmeasured.Add(int64(len(b))) >= floorInterval {
		if freeBytes(m.FS, m.dir) < f.floor {
			time.Sleep(floorBackoff)
			return 0, fmt.Errorf("the last %d MiB of the disk are for the logs: %w", f.floor>>20, syscall.ENOSPC)
		}
		m.unmeasured.Store(0)
	}
	return f.File.Write(b)
}
