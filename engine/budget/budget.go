// Package budget divides the memory limit of a process, and refuses writes when memory or disk
// space runs short.
package budget

import (
	"cmp"
	"math"
	"sort"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/vectors"
)

// Budget divides the memory limit. Storage gets a fixed share. The indexes and slot tables use as
// much as they need. The hot set gets the rest, up to its own limit. When memory runs short, the
// hot set shrinks first. Then graph building pauses, and at last writes that add data are refused.
// Reads and deletes always continue.
type Budget struct {
	o Options
	// fixed is the share of storage and of the program itself, in bytes.
	fixed int64

	paused atomic.Bool // graph building pauses
	full   atomic.Bool // writes that add data are refused

	diskFree atomic.Uint64 // as last measured; 0 before the first time
}

// Options are the resources that a Budget watches.
type Options struct {
	Limit int64 // of the memory, in bytes; 0: none
	// Memory returns how many bytes all DBs of the process use on the Go heap and outside of it, and
	// the number of DBs. They share the limit.
	Memory func() (heap, outside int64, dbs int)
	Hot    *vectors.HotSet
	// SetHeapLimit, if not nil, receives the part of the limit that the Go heap may use.
	SetHeapLimit func(bytes int64)
	// Disk returns the free bytes on the data disk. ok is false if they are unknown.
	Disk func() (free uint64, ok bool)
	// RefusedForMemory and RefusedForDisk count refused writes.
	RefusedForMemory, RefusedForDisk prometheus.Counter
}

const (
	// RuntimeBytes is for the program itself, goroutine stacks and request buffers of a quiet
	// server.
	RuntimeBytes = 48 << 20
	// ProgramBytes is resident memory that neither the Go runtime nor the indexes count: most of
	// the program's file, thread stacks, and pages of arenas that are hardly used yet.
	ProgramBytes = 56 << 20

	defaultLimit  = 4 << 30 // the base for shares when no limit is set
	cacheBytesMin = 8 << 20
	cacheBytesMax = 512 << 20
	tableBytesMin = 4 << 20
	tableBytesMax = 64 << 20
	hotBytesMax   = 1 << 30
	freshBytesMin = 16 << 20
)

// Shares returns how many bytes a store may use for its block cache and for one memtable. Both are
// derived from 1/parts of the memory limit.
func Shares(limit, parts int64) (cacheBytes, memTableBytes int64) {
	if limit <= 0 {
		limit = defaultLimit
	}
	limit /= parts
	return min(max(limit/8, cacheBytesMin), cacheBytesMax), min(max(limit/32, tableBytesMin), tableBytesMax)
}

// StorageBytes returns how much of the memory limit the node's own store gets.
func StorageBytes(limit int64) int64 {
	cache, table := Shares(limit, 1)
	return cache + 2*table
}

// LimitFor returns the smallest memory limit with which a node can keep indexes of the given size
// while clients write to them as fast as they can. Both sizes are in bytes.
func LimitFor(indexes int64) int64 {
	const mibMax = 1 << 40
	mib := sort.Search(mibMax, func(mib int) bool {
		limit := int64(mib) << 20
		// Vectors that wait for the graph may take twice FreshBytesMax, because their memory grows in
		// steps. Graph building pauses when less than a sixteenth of the limit is left.
		return limit-StorageBytes(limit)-RuntimeBytes-indexes >= 2*max(limit/16, freshBytesMin)+limit/16
	})
	return int64(mib) << 20
}

// New returns a budget. Call Refresh regularly.
func New(o Options) *Budget {
	return &Budget{o: o, fixed: StorageBytes(o.Limit) + RuntimeBytes}
}

// FreshBytesMax returns how many bytes of vectors each index may keep in memory until they are in
// the graph.
func (b *Budget) FreshBytesMax() int64 { return max(cmp.Or(b.o.Limit, defaultLimit)/16, freshBytesMin) }

// Refresh measures disk and memory, resizes the hot set, and decides whether to pause graph
// building or refuse writes.
func (b *Budget) Refresh() {
	b.measureDisk()
	if b.o.Limit <= 0 {
		b.o.Hot.SetCapacity(hotBytesMax)
		return
	}
	heap, outside, dbs := b.o.Memory()
	if b.o.SetHeapLimit != nil {
		b.o.SetHeapLimit(max(b.o.Limit-outside-ProgramBytes, b.fixed))
	}
	left := b.o.Limit - b.fixed - heap - outside
	reserve := b.o.Limit / 16
	b.o.Hot.SetCapacity(min(max(left-reserve, 0)/2/int64(dbs), hotBytesMax))
	b.paused.Store(left < reserve)
	b.full.Store(left < reserve/2)
}

// diskNear is the free space below which each write measures the disk. Between two calls of
// Refresh, clients can write much more than the reserve.
const diskNear = 4 << 30

func (b *Budget) measureDisk() {
	free, ok := b.o.Disk()
	if !ok {
		free = math.MaxUint64
	}
	b.diskFree.Store(free)
}

// IndexingPaused implements vectors.Budget.
func (b *Budget) IndexingPaused() bool { return b.paused.Load() }

// HasRoom implements vectors.Budget. The hot set does not count as used memory, because it shrinks
// when needed.
func (b *Budget) HasRoom(bytes int64) bool {
	if b.o.Limit <= 0 {
		return true
	}
	heap, outside, _ := b.o.Memory()
	return b.o.Limit-b.fixed-heap-outside-bytes > 2*b.o.Limit/16
}

// NoDisk returns an error if writes that need disk space are refused.
func (b *Budget) NoDisk() error { return b.noDisk(vectord.DiskReserve) }

// NoSpareDisk returns an error if not even the writes that may use the reserve can continue. A
// write may use it once it is admitted, or if it frees space later. Such writes get as much as one
// command needs. The rest is for flushes, compactions and deletes.
func (b *Budget) NoSpareDisk() error { return b.noDisk(vectord.DiskReserve - vectord.MaxCommandBytes) }

func (b *Budget) noDisk(needed uint64) error {
	if b.diskFree.Load() < diskNear {
		b.measureDisk()
	}
	free := b.diskFree.Load()
	if free >= needed {
		return nil
	}
	return vectord.Errorf(vectord.KindNoSpace,
		"the disk has %d MiB left, and %d MiB are kept free: make room there, or delete points or collections; reads and deletes go on",
		free>>20, vectord.DiskReserve>>20)
}

// NoMemory returns an error if writes that add data are refused for lack of memory.
func (b *Budget) NoMemory() error {
	if !b.full.Load() {
		return nil
	}
	return vectord.Errorf(vectord.KindNoMemory,
		"the memory limit of %d MiB is reached: delete points or collections, or start with a larger limit; reads and deletes go on",
		b.o.Limit>>20)
}

// AdmitDisk returns the error of NoDisk for a write, and counts it.
func (b *Budget) AdmitDisk() error {
	err := b.NoDisk()
	if err != nil {
		b.o.RefusedForDisk.Inc()
	}
	return err
}

// Admit returns an error if writes that add data are refused, for lack of memory or disk space. It
// counts the refusal.
func (b *Budget) Admit() error {
	if err := b.AdmitDisk(); err != nil {
		return err
	}
	err := b.NoMemory()
	if err != nil {
		b.o.RefusedForMemory.Inc()
	}
	return err
}
