// Package hnsw is an approximate vector index: a hierarchical navigable small world graph over
// quantized vectors. Any number of goroutines may change and search it at the same time.
//
// This package is stable: later releases do not break programs that use it.
//
// The algorithm is described by Malkov and Yashunin, "Efficient and robust approximate nearest
// neighbor search using Hierarchical Navigable Small World graphs" (2016). We keep the paper's
// letters M and ef. Deleted nodes are removed as in FreshDiskANN (Singh et al., 2021). Filtered
// searches look two links ahead, as ACORN-1 does (Patel et al., 2024).
//
// # Concurrency
//
// A search takes no lock and never waits. Four rules make it safe while writers change the graph.
//
// Publication. Insert writes a node's code while no reader can reach the slot. Then it writes the
// node's own links on all layers, and last the links of other nodes to it. It writes each link with
// an atomic store. So a reader that loads a slot atomically, from a row of links or from the entry
// point, also sees the slot's code and links. InsertBatch empties the rows of all new nodes first,
// and then adds links in any order.
//
// Links are words. Writers change a row of links under the node's lock, by atomic stores of single
// words. The lock keeps out other writers, but not readers. A reader may see a mixture of old and
// new links. All of them lead to nodes of that layer, so the walk is as valid as one that ran
// slightly earlier or later. A sequence lock would give readers consistent rows, but would cost a
// shared write or a retry for each row.
//
// Epochs. A reader registers before it loads anything (see epochs). Unlink removes every link to
// the nodes that it takes out. It frees their slots only when all readers that began before the
// links were removed have ended. No new link to such a node can appear meanwhile, for two reasons:
// Insert never links to a node that it sees deleted, and before Unlink removes links, it waits for
// the inserts that began before it listed the deleted nodes. No batch runs during Unlink.
//
// One pointer. All data is in one arena. It either has room for all slots from the start, or is
// replaced as a whole when it is full, while no writer runs (see arenaSlots). A reader loads the
// entry point first, then the arena, then the number of slots. So the entry point always exists in
// the arena and is below the number of slots.
//
// Locks are taken in this order: g.unlinking, g.writers, g.growing, g.entering, one node's lock. No
// goroutine holds the locks of two nodes.
//
// Under the race detector, all memory is on the Go heap and Go code computes the distances, so that
// the detector checks these rules.
package hnsw

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index/quant"
)

// Defaults for the zero fields of Config.
const (
	DefaultM              = 16
	DefaultEfConstruction = 200
	DefaultMaxLayers      = 5
	DefaultMaxSlots       = 1 << 27
)

// Upper limits of the fields of Config.
const (
	mMax              = 128
	efConstructionMax = 1 << 14
	layersMax         = 16
	slotsMax          = 1 << 30
)

// Config configures a Graph. The zero value selects the defaults.
type Config struct {
	// M is the number of links that a new node gets on each layer. A node keeps up to M links on
	// the upper layers and up to 2M on layer 0. 2 to 128; 0 means 16.
	M int

	// EfConstruction is the number of candidates from which Insert chooses a node's links. Up to
	// 16,384; 0 means 200.
	EfConstruction int

	// MaxLayers limits the number of layers. Up to 16; 0 means 5.
	MaxLayers int

	// MaxSlots limits the slots: the largest slot is MaxSlots-1. Up to 2^30; 0 means 2^27. On
	// 64-bit Linux and macOS, memory is reserved without being used. Elsewhere, and under the race
	// detector, the graph is also limited to 1 GiB.
	MaxSlots uint32
}

// withDefaults returns the configuration with its zero fields filled in, or an error that names the
// field which is out of range.
func (c Config) withDefaults() (Config, error) {
	check := func(name string, value *int, standard, least, most int) error {
		if *value == 0 {
			*value = standard
		}
		if *value < least || *value > most {
			return api.Errorf(api.KindInvalid, "hnsw: %s is %d, must be %d to %d", name, *value, least, most)
		}
		return nil
	}
	if err := check("M", &c.M, DefaultM, 2, mMax); err != nil {
		return c, err
	}
	if err := check("EfConstruction", &c.EfConstruction, DefaultEfConstruction, 1, efConstructionMax); err != nil {
		return c, err
	}
	if err := check("MaxLayers", &c.MaxLayers, DefaultMaxLayers, 1, layersMax); err != nil {
		return c, err
	}
	if c.MaxSlots == 0 {
		c.MaxSlots = DefaultMaxSlots
	}
	if c.MaxSlots > slotsMax {
		return c, api.Errorf(api.KindInvalid, "hnsw: MaxSlots is %d, must be 1 to %d", c.MaxSlots, slotsMax)
	}
	return c, nil
}

// Graph is the index. The caller names each node by its slot, a small number. Slots should be
// dense, because memory is laid out by slot. All methods are safe for concurrent use.
//
// The garbage collector does not free a Graph's memory, so the caller must call Close.
type Graph struct {
	codec    quant.Codec
	sketcher *quant.Sketcher // nil if the graph has no sketches
	cfg      Config

	// levels[l] is a threshold: a node reaches layer l+1 if the hash of its slot is below
	// levels[l]. Thresholds decrease with l.
	levels []uint64

	efConstruction atomic.Int64
	arena          atomic.Pointer[arena] // nil before the first insert and after Close
	entry          atomic.Uint64         // the entry point's layer<<32 | slot, or noEntry
	high           atomic.Uint32         // 1 + the largest slot ever inserted
	live           atomic.Int64          // linked nodes that are not deleted
	deleted        atomic.Int64          // deleted nodes whose slots are not yet free
	duplicates     atomic.Int64          // nodes that are duplicates, see duplicates.go
	lossMax        atomic.Uint32         // largest value ever written to arena.losses
	closed         atomic.Bool
	growth         growth
	epochs         *epochs

	costs     costs
	landmarks landmarks
	codes     codeTable
	ranges    codeRanges
	store     atomic.Pointer[CodeStore] // of the mapped files; nil before the first one
	damage    atomic.Pointer[error]     // see Err

	// arenaSlots is the function arenaSlots, unless a test replaces it.
	arenaSlots func(least, most uint64, slotBytes int) uint64

	cells cells // guarded by unlinking

	unlinking sync.Mutex   // held by Unlink and InsertBatch
	writers   sync.RWMutex // read-held while changing links; write-held to keep all such writers out
	growing   sync.RWMutex // read-held by Delete; write-held while the arena is replaced
	entering  sync.Mutex   // held from reading g.entry until it has been changed

	towersMu sync.Mutex // guards towers; held briefly, and no other lock is taken under it
	towers   uint64     // rows of upper links in use
}

// noEntry is the entry point of a graph without nodes.
const noEntry = math.MaxUint64

// New returns an empty graph for vectors that codec quantizes. It allocates no arena before the
// first insert.
func New(codec quant.Codec, cfg Config) (*Graph, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	g := &Graph{codec: codec, cfg: cfg, epochs: newEpochs(), arenaSlots: arenaSlots}
	if scalar, ok := codec.(*quant.Scalar); ok {
		g.sketcher = scalar.Sketcher()
	}
	g.ranges.slots = rangeSlots(int(g.codeBytes()))
	threshold := float64(1 << 64)
	for range cfg.MaxLayers - 1 {
		threshold /= float64(cfg.M)
		g.levels = append(g.levels, uint64(threshold))
	}
	g.efConstruction.Store(int64(cfg.EfConstruction))
	g.entry.Store(noEntry)
	return g, nil
}

// Codec returns the codec that the graph was made with.
func (g *Graph) Codec() quant.Codec { return g.codec }

// Config returns the configuration, with defaults in place of zero fields.
func (g *Graph) Config() Config {
	c := g.cfg
	c.EfConstruction = int(g.efConstruction.Load())
	return c
}

// SetEfConstruction changes EfConstruction for future inserts. It clamps n to the range that Config
// allows.
func (g *Graph) SetEfConstruction(n int) {
	g.efConstruction.Store(int64(min(max(n, 1), efConstructionMax)))
}

// Len returns the number of live nodes.
func (g *Graph) Len() int { return int(g.live.Load()) }

// Deleted returns the number of deleted nodes that Unlink has not yet removed.
func (g *Graph) Deleted() int { return int(g.deleted.Load()) }

// Live reports whether the slot's node has been inserted and not deleted.
func (g *Graph) Live(slot uint32) bool { return g.state(slot)&(linked|dead) == linked }

// Occupied reports whether Insert would refuse the slot: its node is live, is being inserted, or is
// deleted but not yet unlinked.
func (g *Graph) Occupied(slot uint32) bool { return g.state(slot)&occupied != 0 }

func (g *Graph) state(slot uint32) uint32 {
	defer g.epochs.enter(slot).exit()
	a := g.arena.Load()
	if a == nil || slot >= a.slots {
		return 0
	}
	return atomic.LoadUint32(&a.states[slot])
}

// AppendLive appends the slots of the live nodes to dst in ascending order.
func (g *Graph) AppendLive(dst []uint32) []uint32 {
	defer g.epochs.enter(0).exit()
	a := g.arena.Load()
	if a == nil {
		return dst
	}
	for slot := range min(g.high.Load(), a.slots) {
		if a.isLive(slot) {
			dst = append(dst, slot)
		}
	}
	return dst
}

// MemoryBytes returns the memory of the nodes. It counts all slots up to the largest one ever
// inserted, whether or not they are in use. It does not count PagedBytes.
func (g *Graph) MemoryBytes() int64 {
	if g.arena.Load() == nil {
		return 0
	}
	g.towersMu.Lock()
	towers := g.towers
	g.towersMu.Unlock()
	bytes := int64(towers) * int64(g.cfg.M) * 4
	bytes -= g.PagedBytes()
	high := int64(g.high.Load())
	bytes += 8 * int64(len(g.codes.all()))
	return bytes + high*int64(g.SlotBytes()) + 2*(high+7)/8
}

// SlotBytes returns the memory that each slot takes: its code, its sketch, its links on layer 0 and
// its state.
func (g *Graph) SlotBytes() int { return int(g.codeBytes()) + g.LinkBytes() }

// LinkBytes returns the part of SlotBytes that PageOut cannot free.
func (g *Graph) LinkBytes() int { return 2*g.cfg.M*4 + slotWords*4 }

// Delete hides the slot's node from every search that begins after Delete returns. It reports
// whether there was a node to hide: a live one, or one that is being inserted. Until Unlink, the
// slot stays occupied and searches still follow the node's links. Delete takes constant time, but
// waits while the arena grows.
func (g *Graph) Delete(slot uint32) bool {
	g.growing.RLock()
	defer g.growing.RUnlock()
	defer g.epochs.enter(slot).exit() // so that Unlink frees no node before g.deleted counts it
	a := g.arena.Load()
	if a == nil || slot >= a.slots {
		return false
	}
	state := &a.states[slot]
	old := atomic.LoadUint32(state)
	for {
		if old&(occupied|dead) != occupied {
			return false
		}
		if atomic.CompareAndSwapUint32(state, old, old|dead) {
			break
		}
		old = atomic.LoadUint32(state)
	}
	atomic.OrUint64(&a.dead[slot/64], 1<<(slot%64))
	g.deleted.Add(1) // after the bit is set, because searches read the bits only if g.deleted is not 0
	if old&linked != 0 {
		g.live.Add(-1)
	}
	return true
}

// Close frees the memory when the running calls have ended. Later searches find nothing, and later
// inserts fail.
func (g *Graph) Close() {
	g.writers.Lock()
	defer g.writers.Unlock()
	g.growing.Lock()
	defer g.growing.Unlock()
	g.closed.Store(true)
	g.entry.Store(noEntry)
	g.live.Store(0)
	g.deleted.Store(0)
	g.replaceArena(nil)
	g.ranges.keepMapped(nil)
}

// replaceArena installs next as the arena, and frees the old one when no reader uses it any more.
// The caller must hold g.writers and g.growing. So replaceArena only waits for readers, which need
// no lock.
func (g *Graph) replaceArena(next *arena) {
	old := g.arena.Swap(next)
	if old == nil {
		return
	}
	_ = g.epochs.synchronize(context.Background()) // can only fail if the context ends
	release(old.memory)
}

// grow replaces the arena by one that has room for slot.
func (g *Graph) grow(slot uint32) error {
	g.writers.Lock()
	defer g.writers.Unlock()
	old := g.arena.Load()
	if g.closed.Load() || old != nil && slot < old.slots {
		return nil // the caller checks again
	}
	if err := g.moveArena(old, uint64(slot)+1, old != nil && old.paged.Load()); err != nil {
		return fmt.Errorf("hnsw: make room for slot %d: %w", slot, err)
	}
	return nil
}

// moveArena copies the present arena, which may be nil, to a new one with at least the given number
// of slots. If paged is true, mapped code files stay mapped. The caller must hold g.writers.
func (g *Graph) moveArena(old *arena, least uint64, paged bool) error {
	a, err := g.newArena(least)
	if err != nil {
		return err
	}
	high := g.high.Load()
	if high >= a.hugeSlots() {
		a.adviseHuge(0, !paged)
	}
	if old != nil {
		if err := g.guard(func() error { return g.moveCodes(a, old, paged) }); err != nil {
			release(a.memory)
			return err
		}
		a.copyNodes(old, high, g.towers)
	}
	g.growing.Lock()
	defer g.growing.Unlock()
	if old != nil {
		a.copyStates(old, high)
	}
	g.replaceArena(a)
	return nil
}

// newArena reserves an arena with at least the given number of slots, and with more if possible.
func (g *Graph) newArena(least uint64) (*arena, error) {
	slots := g.arenaSlots(least, uint64(g.cfg.MaxSlots), g.SlotBytes())
	for {
		a, err := newArena(uint32(slots), g.codec.RowSize(), g.sketchSize(), g.cfg.M, g.towersFor(slots))
		if err == nil || slots == least {
			return a, err
		}
		slots = max(slots/2, least) // the system may limit address space too
	}
}

// level returns the highest layer of a slot's node. It depends only on a hash of the slot. So it
// need not be stored, the same inserts give the same graph, and a reused slot needs as many rows of
// upper links as before.
func (g *Graph) level(slot uint32) int {
	h := splitmix64(uint64(slot))
	level := 0
	for level < len(g.levels) && h < g.levels[level] {
		level++
	}
	return level
}

// splitmix64 is the output function of Vigna's SplitMix64 generator. It maps consecutive numbers to
// numbers that look random.
func splitmix64(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// towersFor returns how many rows of upper links to reserve for a number of slots. It is twice the
// expected number. Levels come from a hash of the slot, so in practice no set of slots needs that
// many rows.
func (g *Graph) towersFor(slots uint64) uint64 {
	const slack = 1024 // because the number of rows varies more if there are few slots
	expected := 0.0
	for _, threshold := range g.levels {
		expected += float64(slots) * float64(threshold) / (1 << 64)
	}
	return 2*uint64(expected) + slack
}

// takeTower gives a slot its rows of upper links. The slot keeps them even after its node is freed.
func (g *Graph) takeTower(a *arena, slot uint32, level int) error {
	if level == 0 {
		return nil
	}
	g.towersMu.Lock()
	defer g.towersMu.Unlock()
	if atomic.LoadUint32(&a.towers[slot]) != 0 {
		return nil
	}
	first := g.towers
	if (first+uint64(level))*uint64(a.m) > uint64(len(a.upper)) {
		return fmt.Errorf("hnsw: insert slot %d: no room for %d more rows of upper links after %d", slot, level, first)
	}
	g.towers += uint64(level)
	atomic.StoreUint32(&a.towers[slot], uint32(first)+1)
	return nil
}
