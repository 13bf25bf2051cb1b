package storage

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/durable"
)

// Garbage is the disk space of rows that were deleted or overwritten. Pebble frees it as a side
// effect of further writes, which suffices for data that grow or keep their size. So the store
// counts by how much each region has shrunk, and Reclaim compacts the regions that have shrunk a
// lot. A region is a shard, a table, or a range of keys that was dropped.

const (
	// garbageInterval is the time between two checks of the regions. Only the shrinkage that has
	// lasted for the whole interval counts, so tasks that come and go cause no compaction.
	garbageInterval = 10 * time.Second
	// A region is compacted if it has shrunk by 1/regionShare. That costs no more for each deleted
	// byte than a level of Pebble costs for a written one.
	regionShare = 10
	// A compaction also rewrites tables at the borders of a region. So all these regions together
	// must have shrunk by garbageBytesMin, and by 1/storeShare of the store.
	garbageBytesMin = 4 << 20
	storeShare      = 200
	// On a full disk, fullGarbageBytesMin are worth a compaction.
	fullGarbageBytesMin = 64 << 10

	// With less than tightBytes of free space, the store drops its logs whenever they have grown by
	// tightLogBytes. Then flushes and the next start need little room.
	tightBytes    = 3 * api.DiskReserve
	tightLogBytes = 8 << 20

	// Pebble keeps up to five old logs to write them again, which makes syncs faster. The store drops
	// them when writes pause, and when it closes, if they have got spareLogBytes. Writes pause if
	// pauseCalls calls of Reclaim in a row each find less than trickleBytes of new commits.
	spareLogBytes = 16 << 20
	pauseCalls    = 3
	trickleBytes  = 32 << 10
	// closeFlushTimeout is how long Close waits for the flush that lets it drop the logs.
	closeFlushTimeout = 5 * time.Second

	// rowOverhead is about what a row and its tombstone take besides key and value.
	rowOverhead = 8
)

// tally counts the garbage of a region, in bytes before compression.
type tally struct {
	removed int64 // by deletes and overwrites
	shrunk  int64 // removed minus written, since the region was largest
	lasting int64 // the lowest value of shrunk since the last check
}

// garbage counts the garbage of a store.
type garbage struct {
	mu      sync.Mutex        // guards the next three fields
	regions map[string]*tally // by the prefix of their keys; only regions with garbage
	logged  int               // bytes committed or compacted since the logs were dropped on a tight disk
	inLogs  int               // bytes committed since the logs were last dropped

	// Only Reclaim uses these fields.
	checked time.Time // of the last check; zero: there was none
	opened  time.Time
	lasting int64 // sum over all regions at the last check
	tight   bool  // the disk was tight at the last call

	inLogsBefore int // inLogs at the last call
	quietCalls   int // calls in a row that have found hardly any new commits
}

// open begins to count. The parameters are the results of DiskAvailable.
func (g *garbage) open(free uint64, known bool) {
	g.regions, g.opened = map[string]*tally{}, time.Now()
	if known && free < tightBytes { // nobody has counted the rows that were overwritten before the start
		g.region("").removed = fullGarbageBytesMin
	}
}

// regionChange is what a batch does to a region, in bytes.
type regionChange struct {
	prefix           string
	removed, written int64
}

// change returns the change of the region whose keys begin with prefix.
func (b *Batch) change(prefix []byte) *regionChange {
	if b.last == nil || b.last.prefix != string(prefix) {
		if b.last = b.changes[string(prefix)]; b.last == nil {
			if b.changes == nil {
				b.changes = map[string]*regionChange{}
			}
			b.last = &regionChange{prefix: string(prefix)}
			b.changes[b.last.prefix] = b.last
		}
	}
	return b.last
}

// count counts bytes for the region of a key. Rows outside of shards and tables are few and small.
func (b *Batch) count(key []byte, removed, written int) {
	var c *regionChange
	switch key[0] {
	case kindShard:
		c = b.change(key[:1+4])
	case kindTable:
		c = b.change(key[:1+1])
	default:
		return
	}
	c.removed += int64(removed)
	c.written += int64(written)
}

// Discard tells the store that the batch deletes or overwrites payloads or vectors of a shard that
// have about this size. The store would have to read them to find that out.
func (b *Batch) Discard(shard uint32, bytes int64) {
	var prefix [1 + 4]byte
	b.change(appendKindPrefix(prefix[:0], kindShard, shard)).removed += bytes
}

// countValue counts the value of a row that is about to be deleted.
func (b *Batch) countValue(key []byte) {
	if b.batch == nil || b.users.enter() != nil {
		return
	}
	defer b.users.leave()
	if value, done, err := b.r.Get(key); err == nil { // after an error, the count is only too low
		b.count(key, len(value), 0)
		b.fail(done.Close())
	}
}

// drop removes all rows whose keys begin with prefix, and counts them.
func (b *Batch) drop(prefix []byte) {
	if size, err := b.store.diskBytes(prefix); err == nil {
		b.change(prefix).removed += size
	}
	b.deleteRange(prefix, prefixEnd(prefix))
}

// add counts the changes of a batch of the given size.
func (g *garbage) add(changes map[string]*regionChange, batchBytes int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.logged += batchBytes
	g.inLogs += batchBytes
	for prefix, c := range changes {
		if t := g.regions[prefix]; t != nil || c.removed > 0 {
			t = g.region(prefix)
			t.removed += c.removed
			t.shrunk = max(t.shrunk+c.removed-c.written, 0)
			t.lasting = min(t.lasting, t.shrunk)
		}
	}
}

// compacted counts the tables that a compaction has replaced, because checkpoints may still keep
// them.
func (g *garbage) compacted(c pebble.CompactionInfo) {
	if c.Err != nil {
		return
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	for _, level := range c.Input {
		for i := range level.Tables {
			g.logged += int(level.Tables[i].Size)
		}
	}
}

// region returns the tally of a region. The caller holds mu.
func (g *garbage) region(prefix string) *tally {
	if g.regions[prefix] == nil {
		g.regions[prefix] = &tally{}
	}
	return g.regions[prefix]
}

// Reclaim frees the disk space of deleted rows, if there is enough of it or the disk is full. It
// drops large logs if writes pause. Otherwise it returns at once. One goroutine should call it
// about once a second.
//
// Checkpoints keep old tables on the disk. Reclaim calls the function release, unless it is nil,
// whenever the caller should replace its checkpoints.
func (s *Store) Reclaim(ctx context.Context, release func(context.Context) error) error {
	if err := s.users.enter(); err != nil {
		return err
	}
	defer s.users.leave()
	if err := s.failure(); err != nil {
		return err
	}
	free, ok := s.DiskAvailable()
	err := s.reclaimLogs(ctx, ok && free < tightBytes, release)
	if err != nil {
		return fmt.Errorf("drop the logs: %w", err)
	}
	due := s.dueRegions(ok && free < api.DiskReserve)
	if len(due) == 0 {
		return nil
	}
	var ranges []pebble.KeyRange
	for prefix := range due {
		ranges = append(ranges, regionKeys(prefix))
	}
	if err = s.db.Reclaim(ctx, ranges, release); err == nil && release != nil {
		err = release(ctx)
	}
	if err != nil {
		return fmt.Errorf("compact: %w", err)
	}
	s.garbage.subtract(due)
	return nil
}

// reclaimLogs drops the logs if the disk has just become tight, or is tight and the files have
// changed. It also drops large logs when writes pause. That releases no checkpoints, which other
// nodes may still need.
func (s *Store) reclaimLogs(ctx context.Context, tight bool, release func(context.Context) error) error {
	g := &s.garbage
	g.mu.Lock()
	urgent := tight && (!g.tight || g.logged >= tightLogBytes)
	spare := g.notePause() && g.inLogs >= spareLogBytes
	if urgent || spare {
		g.inLogs, g.inLogsBefore = 0, 0
	}
	if urgent {
		g.logged = 0
	}
	g.mu.Unlock()

	var err error
	if urgent || spare {
		err = s.db.DropLogs(ctx)
	}
	if urgent && err == nil && release != nil {
		err = release(ctx)
	}
	g.tight = tight && err == nil
	return err
}

// notePause counts a call of Reclaim, and reports whether writes pause. The caller holds mu.
func (g *garbage) notePause() bool {
	if g.inLogs-g.inLogsBefore < trickleBytes {
		g.quietCalls++
	} else {
		g.quietCalls = 0
	}

	g.inLogsBefore = g.inLogs
	return g.quietCalls >= pauseCalls
}

// dropLogsAtClose drops large logs, which also spares the next start from reading them. If that
// fails, the logs still have all commits.
func (s *Store) dropLogsAtClose() {
	s.garbage.mu.Lock()
	large := s.garbage.inLogs >= spareLogBytes
	s.garbage.mu.Unlock()

	free, known := s.DiskAvailable()
	tight := known && free < tightBytes // Close would wait for a flush that finds no room
	if !large || tight || s.failure() != nil {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), closeFlushTimeout)
	defer cancel()
	s.db.DeferCompactions() // Close would wait for them
	if err := s.db.DropLogs(ctx); err != nil {
		s.logger.Warn("the logs stay on the disk until the next start", "err", err)
	}
}

func regionKeys(prefix string) pebble.KeyRange {
	if prefix == "" {
		return durable.AllKeys
	}
	return pebble.KeyRange{Start: []byte(prefix), End: prefixEnd([]byte(prefix))}
}

// dueRegions returns the regions that should be compacted now, with their tallies.
func (s *Store) dueRegions(full bool) map[string]tally {
	g := &s.garbage
	if full {
		if all, sum := g.copy(false); sum.removed >= fullGarbageBytesMin {
			return all
		}
	}
	if time.Since(g.opened) < garbageInterval || time.Since(g.checked) < garbageInterval {
		return nil
	}
	if g.checked.IsZero() {
		s.countEarlierDeletes()
	}
	g.checked = time.Now()
	due, sum := g.copy(true)
	growing := sum.lasting > g.lasting+g.lasting/8 // a long delete should cause few compactions
	g.lasting = sum.lasting
	if growing || sum.lasting < garbageBytesMin {
		return nil
	}
	for prefix, t := range due {
		if t.lasting == 0 || t.lasting < s.regionBytes(prefix)/regionShare {
			sum.lasting -= t.lasting
			delete(due, prefix)
		}
	}
	if sum.lasting < max(garbageBytesMin, s.regionBytes("")/storeShare) {
		return nil
	}
	return due
}

// regionBytes returns the size of a region's tables, or 0 if they cannot be read.
func (s *Store) regionBytes(prefix string) int64 {
	keys := regionKeys(prefix)
	size, _ := s.db.EstimateDiskUsage(keys.Start, keys.End) // the compaction will report the error
	return int64(size)
}

// countEarlierDeletes counts the garbage from before the start, as Pebble estimates it from the
// tombstones in its tables. The region has all keys.
func (s *Store) countEarlierDeletes() {
	levels, err := s.db.SSTables()
	if err != nil {
		return
	}
	c := &regionChange{}
	for _, level := range levels[:len(levels)-1] {
		for _, t := range level {
			c.removed += int64(t.TableStats.PointDeletionsBytesEstimate + t.TableStats.RangeDeletionsBytesEstimate)
		}
	}
	s.garbage.add(map[string]*regionChange{"": c}, 0)
}

// copy returns the tallies of all regions, and their sum. If check is set, a new interval begins.
func (g *garbage) copy(check bool) (all map[string]tally, sum tally) {
	g.mu.Lock()
	defer g.mu.Unlock()
	all = make(map[string]tally, len(g.regions))
	for prefix, t := range g.regions {
		all[prefix] = *t
		sum.removed += t.removed
		sum.lasting += t.lasting
		if check {
			t.lasting = t.shrunk
		}
	}
	return all, sum
}

// subtract forgets garbage that was freed.
func (g *garbage) subtract(freed map[string]tally) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for prefix, f := range freed {
		t := g.region(prefix)
		*t = tally{removed: t.removed - f.removed, shrunk: max(t.shrunk-f.shrunk, 0)}
		if t.removed <= 0 { // Compact and Reclaim may have freed the same bytes
			delete(g.regions, prefix)
		}
	}
}

// Purge makes sure that no file of the database contains a row that was deleted or overwritten
// before the call. It does not change derived files. The function release is the same as for
// Reclaim.
func (s *Store) Purge(ctx context.Context, release func(context.Context) error) error {
	if err := s.users.enter(); err != nil {
		return err
	}
	defer s.users.leave()
	err := s.failure()
	if err == nil {
		err = s.db.Purge(ctx, release)
	}
	if err == nil && release != nil {
		err = release(ctx)
	}
	if err == nil {
		err = s.fs.RemoveAll(s.path(replacementDir + ".tmp")) // left by an interrupted Replace
	}
	if err != nil {
		return fmt.Errorf("purge data directory %q: %w", s.dir, err)
	}
	return nil
}
