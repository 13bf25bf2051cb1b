package vectorindex

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
)

// This file decides whether the codes of a graph are in memory or paged out to their files (see
// hnsw.Graph.PageOut). The graph and its recall are the same either way. Codes are paged out
//
//   - while memory is short,
//   - if the collection asks for it with on_disk,
//   - if the index is idle, as each one is after a start.
//
// Under pressure, all indexes page out. Those that are in use page in again as far as there is
// room, so a small, busy collection stays in memory beside a large one.
//
// An index without a graph pages its write buffer out, by moving the slots to the cold tier. That
// slows its searches down much more, so on_disk does not do it, and low pressure only does it to
// indexes that were not used lately.

// Pressure says how short memory is.
type Pressure uint8

// The degrees of pressure.
const (
	PressureNone     Pressure = iota
	PressureLow               // memory will run short if the indexes continue to grow
	PressureHigh              // graph building will pause soon
	PressureCritical          // graph building pauses
)

// pagedShares has, for each Pressure, the share of a code file that must be in memory before it is
// worth writing the file again. A lower share frees more memory, and writes more for each byte.
var pagedShares = [...]float64{PressureNone: 0.5, PressureLow: 0.5, PressureHigh: 1.0 / 16, PressureCritical: 0}

const (
	// IdleAfter is how long an index keeps its codes in memory without searches and writes.
	IdleAfter = 10 * time.Minute
	// quietAfter is how long an index without a graph keeps its write buffer under low pressure.
	quietAfter = time.Minute
	// pagingBackoff is the time between a failure to page and the next attempt.
	pagingBackoff = 10 * time.Second
	// scrubBytes of paged codes are verified in each second in which an index is used. A walk passes
	// damaged codes without noticing, and misses their points.
	scrubBytes = 2 << 20
)

// paging is the state of this decision. Balance makes it, and the builder carries it out.
type paging struct {
	used   atomic.Bool // there was a search or a write since the last call of Balance
	usedAt time.Time   // only for Balance

	scrubDue atomic.Bool
	scrubAt  uint32 // the next slot to verify; only for the builder

	step   atomic.Pointer[pagingStep] // for the builder; nil: nothing to do
	reason atomic.Pointer[string]     // see Status.CodesOnDisk
	// No step begins before this time, in nanoseconds since the Unix epoch.
	retryAt     atomic.Int64
	unsupported atomic.Bool // the files cannot be mapped
}

// pagingStep pages the codes in, or pages out the files of which at least a share is in memory.
type pagingStep struct {
	in    bool
	share float64
}

// use notes a search or a write.
func (p *paging) use() {
	if !p.used.Load() { // searches on other cores should not write to the same cache line
		p.used.Store(true)
	}
}

// Claim reports whether there is room for so many more bytes, and briefly for further ones. If so,
// it counts the former as used.
type Claim func(bytes, briefly int64) bool

// Balance decides where the codes belong, and lets the background work move them. One goroutine
// calls it about once a second.
func (x *Index) Balance(now time.Time, pressure Pressure, claim Claim) {
	b := x.builder
	p := &b.paging
	if p.used.Swap(false) || b.busy() {
		p.usedAt = now
		p.scrubDue.Store(x.PagedBytes() > 0)
	}
	if p.step.Load() != nil || now.UnixNano() < p.retryAt.Load() {
		return
	}
	if g := x.graph.Load(); g == nil {
		b.balanceBuffer(now.Sub(p.usedAt), pressure, claim)
	} else if !p.unsupported.Load() {
		b.balanceCodes(g, now.Sub(p.usedAt), pressure, claim)
	}
}

func (b *builder) balanceCodes(g *hnsw.Graph, unused time.Duration, pressure Pressure, claim Claim) {
	step, reason, next := &pagingStep{share: pagedShares[pressure]}, api.OnDiskForMemory, b.next.Load()
	switch {
	case b.spec.Load().CodesOnDisk:
		reason = api.OnDiskBySetting
	case unused >= IdleAfter:
		reason = api.OnDiskWhileIdle
	case pressure != PressureNone:
	case g.PagedBytes() == 0:
		return
	case next == nil && claim(g.PagedBytes(), g.MemoryBytes()):
		step, reason = &pagingStep{in: true}, api.OnDiskWhileIdle
	}
	b.paging.reason.Store(&reason)
	if step.in || g.CanPageOut(step.share) || next != nil && next.CanPageOut(step.share) {
		b.paging.step.Store(step)
	}
}

func (b *builder) balanceBuffer(unused time.Duration, pressure Pressure, claim Claim) {
	reason, wanted := api.OnDiskWhileIdle, b.coldThatFit()
	switch {
	case unused >= IdleAfter || pressure >= PressureHigh || pressure == PressureLow && unused >= quietAfter:
		if b.buffer.Len() > 0 {
			b.paging.step.Store(&pagingStep{})
		}
		if unused < IdleAfter {
			reason = api.OnDiskForMemory
		}
	case wanted == 0 || b.buildDue():
	case claim(int64(wanted)*int64(4*b.dim), 0):
		b.paging.step.Store(&pagingStep{in: true})
	default:
		reason = api.OnDiskForMemory
	}
	if old := b.paging.reason.Load(); old == nil || *old != reason {
		b.paging.reason.Store(new(reason))
	}
}

// codesOnDisk returns why codes are paged out, or "" if they are not. Without a graph, it only
// tells whether lack of memory keeps vectors out of the write buffer.
func (b *builder) codesOnDisk() string {
	reason := api.OnDiskWhileIdle
	if known := b.paging.reason.Load(); known != nil {
		reason = *known
	}
	if g := b.graph.Load(); g != nil && g.PagedBytes() > 0 || g == nil && reason == api.OnDiskForMemory && b.coldThatFit() > 0 {
		return reason
	}
	return ""
}

// scrub verifies some paged codes if that is due. If they are damaged, the graph becomes unwanted.
func (b *builder) scrub() {
	if g := b.graph.Load(); g != nil && b.paging.scrubDue.Swap(false) {
		b.paging.scrubAt, _ = g.Verify(b.paging.scrubAt, scrubBytes)
	}
}

// Verify reads all paged codes of the graph. It returns an error if they are damaged or ctx ends.
func (x *Index) Verify(ctx context.Context) (err error) {
	g := x.graph.Load()
	for slot, more := uint32(0), g != nil; more && ctx.Err() == nil; more = slot > 0 && err == nil {
		slot, err = g.Verify(slot, scrubBytes)
	}
	if err != nil {
		return err
	}
	return ctx.Err()
}

// page carries out the step that Balance has chosen. A failure does not stop the other work.
func (b *builder) page() {
	step := b.paging.step.Load()
	if step == nil {
		return
	}
	defer b.paging.step.Store(nil)
	before := b.codesOnDisk()
	switch err := b.take(step); {
	case errors.Is(err, errors.ErrUnsupported):
		b.paging.unsupported.Store(true)
	case b.stop.Err() != nil:
	case err != nil:
		b.paging.retryAt.Store(time.Now().Add(pagingBackoff).UnixNano())
		b.shared.Log.Warn("could not move an index between memory and disk, will try again", "of", b.set, "error", err)
	case before == "" && b.codesOnDisk() == api.OnDiskForMemory:
		b.shared.Log.Warn("memory is short: an index has moved to disk, so searches may be slower", "of", b.set)
	}
}

func (b *builder) take(step *pagingStep) (err error) {
	if b.graph.Load() == nil {
		if step.in {
			return b.fillBuffer()
		}
		b.emptyBuffer()
		return nil
	}
	for _, g := range b.graphs() {
		if step.in {
			err = errors.Join(err, g.PageIn())
		} else {
			err = errors.Join(err, g.PageOut(sparingStore{b.codes, b.shared.Budget}, step.share))
		}
	}
	return errors.Join(err, b.removeUnusedCodes())
}

// sparingStore begins no code file on a full disk, because deletes need the reserve.
type sparingStore struct {
	*codeStore
	budget Budget
}

// WriteCodes implements hnsw.CodeStore.
func (s sparingStore) WriteCodes(id uint64, write func(io.Writer) error) error {
	if err := s.budget.NoDisk(); err != nil {
		return err
	}
	return s.codeStore.WriteCodes(id, write)
}

// coldThatFit returns how many vectors of t.cold would fit into t.buffer.
func (t *tiers) coldThatFit() int {
	if t.coldLen.Load() == 0 || !t.fitsBuffer(t.buffer.Len()) {
		return 0
	}
	room := (t.bufferBytesMax-1)/int64(4*t.dim) + 1 - int64(t.buffer.Len())
	return int(max(min(t.coldLen.Load(), room), 0))
}

// emptyBuffer moves all slots of t.buffer to t.cold. There must be no graph. A slow search could
// miss a slot that also returns meanwhile, so it must start again, as after takeBack.
func (t *tiers) emptyBuffer() {
	t.shard.Applying.Lock()
	defer t.shard.Applying.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	var removals []index.Change
	for _, slot := range t.buffer.AppendSlots(nil, t.buffer.Len()) {
		t.cold.Add(slot)
		removals = append(removals, index.Change{Slot: slot})
	}
	t.coldLen.Store(int64(t.cold.GetCardinality()))
	t.removals.Add(1)
	t.buffer.Apply(removals) // after the slots are in t.cold, see Index.outside
}

// fillBuffer moves as many vectors from b.cold to b.buffer as fit there. There must be no graph.
func (b *builder) fillBuffer() error {
	defer b.clearMoving()
	for slots := range slices.Chunk(b.coldSlots(b.coldThatFit()), moveBatch) {
		b.mu.Lock()
		for _, slot := range slots {
			if b.cold.Contains(slot) {
				b.markMoving(slot)
			}
		}
		b.mu.Unlock()
		err := b.vectors.Vectors(b.set, slots, func(slot uint32, v []float32) error {
			b.mu.Lock()
			defer b.mu.Unlock()
			if b.moving[slot] { // otherwise Apply has changed the slot
				b.buffer.Add(slot, v) // before the slot leaves b.cold, see Index.outside
				b.cold.Remove(slot)
				b.coldLen.Add(-1)
			}
			return b.stop.Err()
		})
		if err != nil {
			return fmt.Errorf("read vectors: %w", err)
		}
	}
	return nil
}

// graphs returns the graph and the one that will replace it, as far as they exist.
func (t *tiers) graphs() (all []*hnsw.Graph) {
	for _, g := range []*hnsw.Graph{t.graph.Load(), t.next.Load()} {
		if g != nil {
			all = append(all, g)
		}
	}
	return all
}

// PagedBytes returns the size of the codes that are paged out.
func (x *Index) PagedBytes() (bytes int64) {
	for _, g := range x.graphs() {
		bytes += g.PagedBytes()
	}
	return bytes
}
