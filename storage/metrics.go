package storage

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/internal/durable"
)

// Metrics contains statistics of the store. Counters start at 0 when the store is opened.
type Metrics struct {
	DiskBytes           uint64 // size of tables and logs, without derived files
	DiskFreeBytes       uint64 // what this process can still write to the disk; 0 if unknown
	DiskCapacityBytes   uint64 // size of the disk; 0 if unknown
	WALBytes            uint64 // size of the write-ahead log that is not yet in tables
	MemTableBytes       uint64
	L0Sublevels         int    // sublevels that a read may have to search before the sorted levels
	CompactionDebtBytes uint64 // estimated bytes to rewrite until all levels are in order
	CacheBytes          int64
	CacheHits           int64
	CacheMisses         int64
	RowsRead            uint64 // by lookups and scans
	DirectReads         uint64 // rows that were read without the cache
	WriteStalls         uint64 // how often writes had to wait for flushes or compactions
	WriteStallTime      time.Duration
	BackgroundErrors    uint64 // failed flushes and compactions; Pebble retries them
}

// Metrics returns the current numbers.
func (s *Store) Metrics() Metrics {
	if s.users.enter() != nil {
		return Metrics{}
	}
	defer s.users.leave()
	m := s.db.Metrics()
	stalls, stalled := s.stalls.read()
	free, capacity := s.Disk()
	metrics := Metrics{
		DiskBytes:           m.DiskSpaceUsage(),
		DiskFreeBytes:       free,
		DiskCapacityBytes:   capacity,
		WALBytes:            m.WAL.Size,
		MemTableBytes:       m.MemTable.Size,
		L0Sublevels:         int(m.Levels[0].Sublevels),
		CompactionDebtBytes: m.Compact.EstimatedDebt,
		CacheBytes:          m.BlockCache.Size,
		CacheHits:           m.BlockCache.Hits,
		CacheMisses:         m.BlockCache.Misses,
		RowsRead:            s.rowsRead.Load(),
		WriteStalls:         stalls,
		WriteStallTime:      stalled,
		BackgroundErrors:    s.backgroundErrors.Load(),
	}
	if d := s.direct; d != nil {
		metrics.CacheBytes += d.indexBytes.Load()
		metrics.DirectReads = d.reads.Load()
	}
	return metrics
}

// MallocBytes returns about how much memory the store uses outside the Go heap. In a program that
// was built with cgo, that is the cache and the memtables. Otherwise it is 0.
func (s *Store) MallocBytes() int64 {
	if !withCgo || s.users.enter() != nil {
		return 0
	}
	defer s.users.leave()
	m := s.db.Metrics()
	// The cache counts neither its own entries nor the gaps that malloc leaves between blocks.
	return m.BlockCache.Size*5/4 + int64(m.MemTable.Size+m.MemTable.ZombieSize)
}

// Disk returns how many bytes this process can still write to the disk, and the size of the disk.
// Both are 0 if they are unknown.
func (s *Store) Disk() (free, capacity uint64) {
	disk, err := s.fs.GetDiskUsage(s.dir)
	if err != nil {
		disk = vfs.DiskUsage{}
	}
	return disk.AvailBytes, disk.TotalBytes
}

// backgroundErrorSeconds is how long background work must succeed before the next failure is logged
// again.
const backgroundErrorSeconds = 5

// stallClock measures how long writes were stalled.
type stallClock struct {
	mu    sync.Mutex // guards the fields below
	count uint64
	total time.Duration
	since time.Time // when the current stall began; zero if there is none
}

func (c *stallClock) begin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count++
	c.since = time.Now()
}

func (c *stallClock) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.total += time.Since(c.since)
	c.since = time.Time{}
}

func (c *stallClock) read() (count uint64, total time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	total = c.total
	if !c.since.IsZero() {
		total += time.Since(c.since)
	}
	return c.count, total
}

// events returns the callbacks for the Pebble events that the store handles.
func (s *Store) events() *pebble.EventListener {
	l := &pebble.EventListener{
		// Pebble retries a failed flush or compaction. It loses no data, because the log is kept
		// until its data is in a table.
		BackgroundError: func(err error) {
			s.backgroundErrors.Add(1)
			// Pebble retries at once, thousands of times while the disk is full.
			if now := time.Now().Unix(); now-s.backgroundError.Swap(now) >= backgroundErrorSeconds {
				s.logger.Error("background work of the database failed and will be tried again", "err", err.Error())
			}
		},
		DiskSlow: func(info pebble.DiskSlowInfo) {
			s.logger.Warn("the disk is slow", "path", info.Path, "operation", info.OpType.String(),
				"duration", info.Duration)
		},
		WriteStallBegin: func(info pebble.WriteStallBeginInfo) {
			s.stalls.begin()
			s.logger.Warn("writes wait for the disk", "reason", info.Reason)
		},
		WriteStallEnd: s.stalls.end,
		CompactionEnd: s.garbage.compacted,
	}
	durable.WatchTables(l, s.tableDamaged)
	return l
}

// tableDamaged handles a damaged table. The read that found the damage returns an error. If
// Options.TableDamaged is set, the data can be restored from elsewhere, so tableDamaged also marks
// the database as unusable. Otherwise the store continues to serve the undamaged data.
func (s *Store) tableDamaged(err error) {
	s.logger.Error("a table is damaged", "err", err.Error()) // the text, without err's stack trace
	if s.damaged != nil {
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
		s.damaged(errors.Join(err, durable.Condemn(s.fs, s.path(pebbleDir), err.Error())))
	}
}
