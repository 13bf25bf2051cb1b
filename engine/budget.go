package engine

import (
	"cmp"
	"math"
	"sort"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/vectorindex"
)

// budget divides the memory limit. Storage gets a fixed share. The indexes, slot tables and
// unfinished tasks use as much as they need. The hot set gets the rest, up to its own limit. When
// memory runs short, the hot set shrinks first. Then new tasks are refused, and the codes of graphs
// move to disk. If that is not enough, graph building pauses, and at last writes that add data are
// refused. Reads and deletes always continue.
type budget struct {
	o budgetOptions
	// fixed is the share of storage and of the program itself, in bytes.
	fixed int64

	left atomic.Int64 // bytes of the limit that are not in use, if there is a limit
	// forTasks is left plus the bytes that tasks took then. Clients can submit more than the reserve
	// between two calls of Refresh, so FullOfTasks compares it with the present bytes.
	forTasks atomic.Int64

	// When the hot set was last seen in use, and its number of lookups then. Only Refresh uses them.
	hotUsedAt  time.Time
	hotLookups uint64

	diskFree atomic.Uint64 // as last measured; 0 before the first time
}

// budgetOptions are the resources that a budget watches.
type budgetOptions struct {
	Limit int64 // of the memory, in bytes; 0: none
	// Memory returns how many bytes all DBs of the process use on the Go heap and outside of it, and
	// the number of DBs. They share the limit.
	Memory func() (heap, outside int64, dbs int)
	// Tasks returns how many bytes of the heap the tasks of all DBs use. Memory leaves them out.
	Tasks func() int64
	Hot   *vectorindex.HotSet
	// SetHeapLimit, if not nil, receives the part of the limit that the Go heap may use.
	SetHeapLimit func(bytes int64)
	// Malloc returns how much of their share the stores keep outside the Go heap. It is only needed
	// with SetHeapLimit.
	Malloc func() int64
	// Disk returns the free bytes on the data disk. ok is false if they are unknown.
	Disk func() (free uint64, ok bool)
	// RefusedForMemory and RefusedForDisk count refused writes.
	RefusedForMemory, RefusedForDisk prometheus.Counter
}

const (
	// runtimeBytes is for the program itself, goroutine stacks and request buffers of a quiet
	// server.
	runtimeBytes = 48 << 20
	// programBytes is resident memory that neither the Go runtime nor the indexes count: most of
	// the program's file, thread stacks, and pages of arenas that are hardly used yet.
	programBytes = 56 << 20

	// The limit is divided into limitParts parts. With fewer parts left than these numbers, …
	limitParts    = 32
	partsToPageIn = 5 // … no codes return to memory
	partsLow      = 4 // … codes move to disk
	partsHigh     = 3 // … they move even if that takes much writing
	partsToIndex  = 2 // … graph building pauses
	partsToWrite  = 1 // … writes that add data are refused

	// Tasks may always take so many parts, so that large indexes do not stop all queues.
	partsOfTasks = 2

	defaultLimit   = 4 << 30 // the base for shares when no limit is set
	cacheBytesMin  = 8 << 20
	cacheBytesMax  = 128 << 20
	tableBytesMin  = 4 << 20
	tableBytesMax  = 64 << 20
	hotBytesMax    = 1 << 30
	bufferBytesMin = 16 << 20
)

// StoreShares returns how many bytes a store may use for its block cache and for one memtable. Both
// are derived from 1/parts of the memory limit. The cache is small, because it only needs to hold
// the indexes and filters of tables: the operating system caches the rows, and the hot set the
// vectors.
func StoreShares(limit, parts int64) (cacheBytes, memTableBytes int64) {
	if limit <= 0 {
		limit = defaultLimit
	}
	limit /= parts
	return min(max(limit/16, cacheBytesMin), cacheBytesMax), min(max(limit/32, tableBytesMin), tableBytesMax)
}

// storageBytes returns how much of the memory limit the node's own store gets.
func storageBytes(limit int64) int64 {
	cache, table := StoreShares(limit, 1)
	return cache + 2*table
}

// MemoryLimitFor returns the smallest memory limit with which a node can keep indexes of the given
// size while clients write to them as fast as they can. Both sizes are in bytes.
func MemoryLimitFor(indexes int64) int64 {
	const mibMax = 1 << 40
	mib := sort.Search(mibMax, func(mib int) bool {
		limit := int64(mib) << 20
		// Vectors that wait for the graph may take twice their size, because their memory grows in
		// steps.
		backlog := 2 * min(bufferBytes(limit), vectorindex.BacklogBytesMax)
		return limit-storageBytes(limit)-runtimeBytes-indexes-backlog >= partsToPageIn*limit/limitParts
	})
	return int64(mib) << 20
}

// newBudget returns a budget. Call Refresh regularly.
func newBudget(o budgetOptions) *budget {
	b := &budget{o: o, fixed: storageBytes(o.Limit) + runtimeBytes}
	b.left.Store(max(o.Limit, 0))
	b.forTasks.Store(max(o.Limit, 0))
	return b
}

// BufferBytesMax returns how many bytes of vectors each index may keep in memory until they are in
// the graph.
func (b *budget) BufferBytesMax() int64 { return bufferBytes(b.o.Limit) }

func bufferBytes(limit int64) int64 { return max(cmp.Or(limit, defaultLimit)/16, bufferBytesMin) }

// columnBytes returns how many bytes all columns may take. They do not grow while indexing is
// paused, so they never take the last parts, which writes need.
func columnBytes(limit int64) int64 {
	return cmp.Or(limit, defaultLimit) * (partsToIndex - partsToWrite) / limitParts
}

// Refresh measures disk and memory, and resizes the hot set. One goroutine calls it.
func (b *budget) Refresh(now time.Time) {
	b.measureDisk()
	hot := int64(hotBytesMax)
	if b.o.Limit > 0 {
		heap, outside, dbs := b.o.Memory()
		if b.o.SetHeapLimit != nil {
			b.o.SetHeapLimit(heapLimit(b.o.Limit, outside, b.o.Malloc()))
		}

		forTasks := b.o.Limit - b.fixed - heap - outside
		left := forTasks - b.o.Tasks()
		b.forTasks.Store(forTasks)
		b.left.Store(left)
		hot = min(max(left-b.parts(partsToIndex), 0)/2/int64(dbs), hot)
	}
	if lookups := b.o.Hot.Lookups(); lookups != b.hotLookups || b.hotUsedAt.IsZero() {
		b.hotLookups, b.hotUsedAt = lookups, now
	} else if now.Sub(b.hotUsedAt) >= vectorindex.IdleAfter {
		b.o.Hot.SetCapacity(0) // empties it
	}
	b.o.Hot.SetCapacity(hot)
}

// heapLimit returns the part of a memory limit that the Go heap may use, if indexes and stores have
// so many bytes outside of it.
func heapLimit(limit, indexes, stores int64) int64 {
	fixed := storageBytes(limit) + runtimeBytes
	return max(max(limit-indexes-programBytes, fixed)-stores, runtimeBytes)
}

// parts returns the size of so many parts of the limit.
func (b *budget) parts(n int64) int64 { return n * b.o.Limit / limitParts }

// lacks reports whether fewer than so many parts of the limit were left at the last Refresh.
func (b *budget) lacks(parts int64) bool { return b.left.Load() < b.parts(parts) }

// Pressure returns how short memory is.
func (b *budget) Pressure() vectorindex.Pressure {
	switch {
	case b.lacks(partsToIndex):
		return vectorindex.PressureCritical
	case b.lacks(partsHigh):
		return vectorindex.PressureHigh
	case b.lacks(partsLow):
		return vectorindex.PressureLow
	}
	return vectorindex.PressureNone
}

// Claim reports whether so many bytes of codes may return to memory, if that briefly takes further
// bytes. If so, they count as used until the next Refresh. Only the caller of Refresh may call it.
func (b *budget) Claim(bytes, briefly int64) bool {
	if b.o.Limit <= 0 {
		return true
	}
	if b.left.Load()-bytes < max(b.parts(partsToPageIn), briefly) {
		return false
	}
	b.left.Add(-bytes)
	return true
}

// diskNear is the free space below which each write measures the disk. Between two calls of
// Refresh, clients can write much more than the reserve.
const diskNear = 4 << 30

func (b *budget) measureDisk() {
	free, ok := b.o.Disk()
	if !ok {
		free = math.MaxUint64
	}
	b.diskFree.Store(free)
}

// IndexingPaused implements vectorindex.Budget.
func (b *budget) IndexingPaused() bool { return b.lacks(partsToIndex) }

// HasRoom implements vectorindex.Budget. The hot set does not count as used memory, because it
// shrinks when needed.
func (b *budget) HasRoom(bytes int64) bool {
	if b.o.Limit <= 0 {
		return true
	}
	heap, outside, _ := b.o.Memory()
	return b.o.Limit-b.fixed-heap-outside-b.o.Tasks()-bytes > b.parts(partsLow)
}

// NoDisk returns an error if writes that need disk space are refused.
func (b *budget) NoDisk() error { return b.noDisk(api.DiskReserve) }

// NoSpareDisk returns an error if not even the writes that may use the reserve can continue. A
// write may use it once it is admitted, or if it frees space later. Such writes get as much as one
// command needs. The rest is for flushes, compactions and deletes.
func (b *budget) NoSpareDisk() error { return b.noDisk(api.DiskReserve - api.MaxCommandBytes) }

func (b *budget) noDisk(needed uint64) error {
	if b.diskFree.Load() < diskNear {
		b.measureDisk()
	}
	free := b.diskFree.Load()
	if free >= needed {
		return nil
	}
	return api.Errorf(api.KindNoSpace,
		"the disk has %d MiB left, and %d MiB are kept free: delete files or stored data there, or enlarge it; reads and deletes go on",
		free>>20, api.DiskReserve>>20)
}

// NoMemory returns an error if writes that add data are refused for lack of memory.
func (b *budget) NoMemory() error {
	if !b.lacks(partsToWrite) {
		return nil
	}
	if b.o.Limit-b.fixed <= b.parts(partsToWrite) { // deleting everything would not help
		return api.Errorf(api.KindNoMemory,
			"the memory limit of %d MiB leaves no room for points: start with a limit of %d MiB or more; reads and deletes go on",
			b.o.Limit>>20, MemoryLimitFor(0)>>20)
	}
	return api.Errorf(api.KindNoMemory,
		"the memory limit of %d MiB is reached: delete points or collections, or start with a larger limit; reads and deletes go on",
		b.o.Limit>>20)
}

// Refusal returns why writes that add data are refused, or nil if they are accepted.
func (b *budget) Refusal() error {
	if err := b.NoDisk(); err != nil {
		return err
	}
	return b.NoMemory()
}

// AdmitDisk returns the error of NoDisk for a write, and counts it.
func (b *budget) AdmitDisk() error {
	err := b.NoDisk()
	if err != nil {
		b.o.RefusedForDisk.Inc()
	}
	return err
}

// Admit returns an error if writes that add data are refused, for lack of memory or disk space. It
// counts the refusal.
func (b *budget) Admit() error {
	if err := b.AdmitDisk(); err != nil {
		return err
	}
	err := b.NoMemory()
	if err != nil {
		b.o.RefusedForMemory.Inc()
	}
	return err
}

// FullOfTasks reports whether there is no memory for further tasks.
//
// Tasks leave a larger reserve than points do. They are small objects on the heap, so the garbage
// collector needs room, and agents must be able to finish them and to store their results. Running
// tasks also use the reserve for their children and follow-up tasks.
func (b *budget) FullOfTasks() bool {
	if b.o.Limit <= 0 {
		return false
	}

	reserve := max(b.parts(partsLow), programBytes+b.parts(partsToWrite))
	room := max(b.forTasks.Load()-reserve, b.parts(partsOfTasks))
	return b.o.Tasks() >= room
}

// AdmitTasks returns an error if there is no memory for further tasks, and counts the refusal.
func (b *budget) AdmitTasks() error {
	if !b.FullOfTasks() {
		return nil
	}

	b.o.RefusedForMemory.Inc()
	return api.Errorf(api.KindNoMemory,
		"the memory limit of %d MiB leaves no room for more tasks: let agents finish the waiting ones, cancel some, "+
			"or start with a larger limit; accepted tasks are kept and go on", b.o.Limit>>20)
}
