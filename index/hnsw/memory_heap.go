//go:build !(linux || darwin) || !(amd64 || arm64) || race

package hnsw

import (
	"errors"
	"fmt"
	"unsafe"
)

// slotsMin is the minimum capacity of an arena.
const slotsMin = 1 << 10

// arenaSlots returns the capacity of a new arena, between least and most slots. On the Go heap, the
// whole arena takes memory from the start. So it begins small and grows by doubling.
func arenaSlots(least, most uint64, _ int) uint64 {
	slots := uint64(slotsMin)
	for slots < least {
		slots *= 2
	}
	return min(slots, most)
}

// heapBytesMax limits one arena on platforms where we cannot reserve address space without using
// memory.
const heapBytesMax = 1 << 30

// reserve returns zeroed memory on the Go heap, where the race detector sees every access to it.
func reserve(bytes int) ([]byte, error) {
	if bytes > heapBytesMax {
		return nil, fmt.Errorf("reserve %d bytes on the heap: at most %d", bytes, heapBytesMax)
	}
	words := make([]uint64, (bytes+7)/8) // aligned for atomic access
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(words))), bytes), nil
}

// release leaves the memory to the garbage collector.
func release([]byte) {}

// adviseHuge does nothing: the Go runtime decides about the pages of its heap.
func adviseHuge([]byte, int) {}

// canMap is false, because files cannot be mapped over the Go heap.
const canMap = false

func mapOver([]byte, any, int64) error { return errors.ErrUnsupported }

func adviseNeeded([]byte) {}
