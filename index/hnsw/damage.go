package hnsw

import (
	"errors"
	"fmt"
	"hash/crc32"
	"runtime/debug"
)

// A code file is verified when it is loaded, but the system reads its pages again whenever it has
// evicted them. By then the disk may return other bytes, or none.
//
// Against other bytes, each node keeps a checksum in memory. Verifying every comparison would
// slow down a walk, which may miss a node anyway. So the graph verifies a code where a
// wrong one would do lasting harm or break a promise: before a search returns its distance, before
// a scan rules it out, and before it is copied to a new file or back into memory. The owner of the
// graph finds other damage by calling Verify now and then.
//
// An unreadable page is a memory fault. Every method that reads codes recovers from it.

// ErrDamaged is wrapped by the error of Graph.Err.
var ErrDamaged = errors.New("damaged code file")

// Err returns an error once the graph has found that a mapped code file is damaged or unreadable.
// The results of searches are then incomplete, and methods that write or page return this error.
// The caller should build a new graph; Delete, Live and AppendLive still work. A graph without a
// CodeStore never has an error.
func (g *Graph) Err() error {
	if err := g.damage.Load(); err != nil {
		return *err
	}
	return nil
}

// Verify checks about the given number of bytes of paged codes and sketches, from the slot first
// on. It returns the slot with which to continue, which is 0 after the last one, and the result of
// Err. It holds up neither searches nor inserts.
func (g *Graph) Verify(first uint32, bytes int) (next uint32, err error) {
	defer g.epochs.enter(first).exit()
	a := g.arena.Load()
	if a == nil || !a.paged.Load() {
		return 0, g.Err()
	}
	high := min(g.high.Load(), a.slots)
	first = min(first, high)
	slots := uint32(min(max(int64(bytes)/g.codeBytes(), 1), int64(high-first)))
	if first+slots < high {
		next = first + slots
	}
	return next, g.guard(func() error { return g.verifyNodes(a, first, slots) })
}

// damaged records damage, and returns the result of Err.
func (g *Graph) damaged(format string, args ...any) error {
	g.damage.CompareAndSwap(nil, new(fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))))
	return g.Err()
}

// guard calls f unless the graph is damaged. If f touches an unreadable page of a code file, it
// ends there and guard returns an error. So f must defer all its unlocks.
func (g *Graph) guard(f func() error) (err error) {
	if err := g.Err(); err != nil {
		return err
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		p := recover()
		if _, fault := p.(interface{ Addr() uintptr }); fault && g.store.Load() != nil {
			err = g.damaged("a page cannot be read")
		} else if p != nil {
			panic(p)
		}
	}()
	if err := f(); err != nil {
		return err
	}
	return g.Err()
}

// guardChange is guard for an f that changes links. If f panics, the graph counts as damaged.
func (g *Graph) guardChange(f func() error) error {
	ended := false
	defer func() {
		if !ended {
			_ = g.damaged("a panic has interrupted a change") // later calls return it
		}
	}()
	err := g.guard(f)
	ended = true
	return err
}

// A node's checksum has sketchSumMask for its sketch, and the other bits for its code. So a search
// can verify a code without reading the sketch from the disk.
const sketchSumMask = 0xff

func (a *arena) codeSum(slot uint32) uint32 {
	return crc32.Checksum(a.code(slot), castagnoli) &^ sketchSumMask
}

func (a *arena) sum(slot uint32) uint32 {
	return a.codeSum(slot) | crc32.Checksum(a.sketch(slot), castagnoli)&sketchSumMask
}

// verifyCode records damage if a node's code may come from a file and has changed.
func (s *searcher) verifyCode(slot uint32) {
	if a := s.arena; a.paged.Load() && a.codeSum(slot) != a.sums[slot]&^sketchSumMask {
		_ = s.graph.damaged("the code of slot %d has changed", slot) // guard returns it
	}
}

// verifyNodes returns an error if the code or the sketch of a live node in some consecutive slots
// may come from a file and has changed.
func (g *Graph) verifyNodes(a *arena, first, slots uint32) error {
	if slots == 0 || !a.paged.Load() {
		return nil
	}
	codes := newReadAhead(a.codes, a.rowSize, first, first+slots)
	sketches := newReadAhead(a.sketches, a.sketchSize, first, first+slots)
	for row := range pacedSlots(slots) {
		slot := first + row
		codes.reach(int(slot))
		sketches.reach(int(slot))
		if a.isLive(slot) && a.sum(slot) != a.sums[slot] {
			return g.damaged("the code or the sketch of slot %d has changed", slot)
		}
	}
	return nil
}
