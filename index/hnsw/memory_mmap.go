//go:build (linux || darwin) && (amd64 || arm64) && !race

package hnsw

import (
	"errors"
	"fmt"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Reserved memory costs nothing until it is touched. So an arena usually starts with room for all
// slots that its graph may ever have, and never moves. But address space is limited too, so one
// arena takes at most a fixed share of what remains. Only on a server with thousands of graphs can
// an arena fill up. Then its graph copies it to a larger one.
const (
	addressMax   = 1 << 46 // half of the address space of a Linux process on amd64
	addressShare = 64      // an arena takes at most 1/addressShare of the remaining address space
	slotsMin     = 1 << 14 // … but always has room for this many slots
)

// addressTaken is the address space that all arenas use, in bytes.
var addressTaken atomic.Int64

// arenaSlots returns the capacity of a new arena, between least and most slots of slotBytes each.
func arenaSlots(least, most uint64, slotBytes int) uint64 {
	share := uint64(max(addressMax-addressTaken.Load(), 0)) / addressShare / uint64(slotBytes)
	return min(max(share, 2*least, slotsMin), most)
}

// reserve returns zeroed memory outside the Go heap. It reserves the address space at once. The
// system provides the memory page by page when it is touched.
func reserve(bytes int) ([]byte, error) {
	b, err := unix.Mmap(-1, 0, bytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_NORESERVE)
	if err != nil {
		return nil, fmt.Errorf("reserve %d bytes of address space: %w", bytes, err)
	}
	addressTaken.Add(int64(bytes))
	return b, nil
}

// release unmaps memory that reserve returned. Nothing may access it afterwards.
func release(b []byte) {
	if err := unix.Munmap(b); err != nil {
		// The mapping was not ours, so memory is corrupt and the process cannot go on.
		panic(fmt.Sprintf("hnsw: unmap %d bytes: %v", len(b), err))
	}
	addressTaken.Add(-int64(len(b)))
}

// canMap says whether files can be mapped over an arena.
const canMap = true

// mapOver replaces whole pages of an arena by a private mapping of a file, from the given offset.
// Goroutines may read the pages meanwhile.
func mapOver(memory []byte, file any, offset int64) error {
	f, ok := file.(interface{ Fd() uintptr })
	if !ok || int(f.Fd()) < 0 {
		return errors.ErrUnsupported
	}
	const protection, flags = unix.PROT_READ | unix.PROT_WRITE, unix.MAP_PRIVATE | unix.MAP_NORESERVE
	// If a file system refuses a mapping, the system may already have removed the old pages. So try
	// at another address first.
	trial, err := unix.Mmap(int(f.Fd()), offset, len(memory), protection, flags)
	if err != nil {
		return err
	}
	if err := unix.Munmap(trial); err != nil {
		return err
	}
	_, err = unix.MmapPtr(int(f.Fd()), offset, unsafe.Pointer(unsafe.SliceData(memory)), uintptr(len(memory)),
		protection, flags|unix.MAP_FIXED)
	if err == nil {
		_ = unix.Madvise(memory, unix.MADV_RANDOM) // without it, each page fault also reads the pages around it
	}
	return err
}

// adviseNeeded begins to read the pages of b from their file. A refusal only costs time.
func adviseNeeded(b []byte) { _ = unix.Madvise(b, unix.MADV_WILLNEED) }
