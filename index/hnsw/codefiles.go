package hnsw

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"

	"github.com/vectord/vectord/index"
)

// Codes and sketches make up most of a graph, and each is written only once. So a large graph keeps
// them apart from its checkpoint, in code files. Each file covers a range of slots and never
// changes. A checkpoint writes new files only for the ranges that have changed.
//
// The files can also replace memory. PageOut maps a range's file over the arena's pages, which have
// the same content, so running searches notice nothing. The system's page cache then decides which
// pages stay in memory. The mapping is private: when Insert writes a code, the system copies that
// page back into the memory of the process. A shared mapping would need no new files, but the
// system would write each changed page again and again, and a backup could not link the file.
//
// A file has the codes of its slots and then their sketches, each padded with zeros to a multiple
// of fileAlign. Free slots are zeros, so a new file has nothing of unlinked nodes.

// CodeStore keeps code files. Each file has a random id. The owner of the store removes the files
// that neither a graph nor a checkpoint needs, see Graph.CodeFiles.
type CodeStore interface {
	// WriteCodes creates a file with the bytes that write produces, and makes it durable.
	WriteCodes(id uint64, write func(io.Writer) error) error
	// OpenCodes opens a file. It can be mapped only if it has the method Fd of os.File.
	OpenCodes(id uint64) (io.ReadCloser, error)
}

const (
	// A range has the largest power of two of slots whose codes and sketches fit into
	// rangeBytesMax, but at least rangeSlotsMin. So each range begins at a multiple of fileAlign.
	rangeBytesMax = 32 << 20
	rangeSlotsMin = fileAlign / cacheLine
	rangeSlotsMax = rangeBytesMax / cacheLine

	// fileAlign is the largest page size of the supported systems.
	fileAlign = 64 << 10

	// filedBytesMin is the size of codes and sketches from which a graph gets code files.
	filedBytesMin = 1 << 20
)

// codeFile describes a code file in a checkpoint.
type codeFile struct {
	id    uint64 // 0: there is no file
	slots uint32 // in the file; fewer than the range has if it is the last one
	sum   uint32 // CRC-32C of the file
}

// codeRange is the state of a range of slots.
type codeRange struct {
	file   codeFile
	stale  bool // nodes were inserted or unlinked since the file was written
	mapped bool // a file is mapped over the range
	// copied has the pages that inserts have written since the file was mapped: first the pages
	// of codes, and then the pages of sketches.
	copied      index.Bitset
	copiedBytes int64
}

// codeRanges is the state of all ranges of a graph.
type codeRanges struct {
	slots uint32 // of each range

	mu  sync.Mutex  // guards all; held briefly, and no other lock is taken under it
	all []codeRange // up to the last range that has had a node
}

// rangeSlots returns how many slots a range has if each takes the given number of bytes.
func rangeSlots(codeBytes int) uint32 {
	slots := rangeSlotsMin
	for 2*slots*codeBytes <= rangeBytesMax && slots < rangeSlotsMax {
		slots *= 2
	}
	return uint32(slots)
}

// update calls change with the range that has the given number.
func (c *codeRanges) update(i int, change func(r *codeRange)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.all) <= i {
		c.all = append(c.all, codeRange{})
	}
	change(&c.all[i])
}

// get returns a copy of a range. Its field copied is valid only while no Insert runs.
func (c *codeRanges) get(i int) (found codeRange) {
	c.update(i, func(r *codeRange) { found = *r })
	return found
}

// noteInsert records that Insert writes the code and the sketch of a slot.
func (c *codeRanges) noteInsert(a *arena, slot uint32) {
	c.update(int(slot/c.slots), func(r *codeRange) {
		r.stale = true
		if r.mapped {
			row := int(slot % c.slots)
			r.noteCopied(row*a.rowSize, a.rowSize)
			r.noteCopied(int(c.slots)*a.rowSize+row*a.sketchSize, a.sketchSize)
		}
	})
}

func (r *codeRange) noteCopied(offset, bytes int) {
	size := os.Getpagesize()
	for page := offset / size; bytes > 0 && page*size < offset+bytes; page++ {
		if !r.copied.Contains(uint32(page)) {
			r.copied = r.copied.Set(uint32(page))
			r.copiedBytes += int64(size)
		}
	}
}

// noteFree records that Unlink has freed a slot.
func (c *codeRanges) noteFree(slot uint32) {
	c.update(int(slot/c.slots), func(r *codeRange) { r.stale = true })
}

// keepMapped records that only the given ranges are still mapped.
func (c *codeRanges) keepMapped(mapped index.Bitset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, r := range c.all {
		if !mapped.Contains(uint32(i)) {
			c.all[i] = codeRange{file: r.file, stale: r.stale}
		}
	}
}

// resident returns how many of the range's bytes are memory of the process.
func (r *codeRange) resident(bytes int64) int64 {
	if r.mapped {
		return min(r.copiedBytes, bytes)
	}
	return bytes
}

// codeBytes returns the size of a slot's code and sketch.
func (g *Graph) codeBytes() int64 { return int64(g.codec.RowSize() + g.sketchSize()) }

// rangeCount returns how many ranges cover the slots below high.
func (g *Graph) rangeCount(high uint32) int { return int((high + g.ranges.slots - 1) / g.ranges.slots) }

// rangeExtent returns the first slot of a range, and how many of its slots are below high.
func (g *Graph) rangeExtent(i int, high uint32) (first, slots uint32) {
	first = uint32(i) * g.ranges.slots
	return first, min(g.ranges.slots, max(high, first)-first)
}

// filed reports whether a graph with the slots below high is large enough for code files.
func (g *Graph) filed(high uint32) bool { return int64(high)*g.codeBytes() >= filedBytesMin }

// PagedBytes returns the size of the codes and sketches that are in mapped files, and so do not
// count in MemoryBytes.
func (g *Graph) PagedBytes() (paged int64) {
	high := g.high.Load()
	g.ranges.mu.Lock()
	defer g.ranges.mu.Unlock()
	for i := range g.ranges.all {
		_, slots := g.rangeExtent(i, high)
		bytes := int64(slots) * g.codeBytes()
		paged += bytes - g.ranges.all[i].resident(bytes)
	}
	return paged
}

// CodeFiles returns the ids of the graph's newest code files. Directly after SaveWith or LoadWith,
// they include all that the checkpoint needs.
func (g *Graph) CodeFiles() (ids []uint64) {
	g.ranges.mu.Lock()
	defer g.ranges.mu.Unlock()
	for _, r := range g.ranges.all {
		if r.file.id != 0 {
			ids = append(ids, r.file.id)
		}
	}
	return ids
}

// CanPageOut reports whether PageOut has anything to do for the given share.
func (g *Graph) CanPageOut(share float64) bool { return len(g.rangesToPageOut(share)) > 0 }

func (g *Graph) rangesToPageOut(share float64) (found []int) {
	high := g.high.Load()
	if !canMap || !g.filed(high) {
		return nil
	}
	for i := range g.rangeCount(high) {
		_, slots := g.rangeExtent(i, high)
		r, bytes := g.ranges.get(i), int64(slots)*g.codeBytes()
		if resident := r.resident(bytes); resident > 0 && float64(resident) >= share*float64(bytes) {
			found = append(found, i)
		}
	}
	return found
}

// PageOut frees the memory of codes and sketches by mapping their files, which it writes if
// necessary. Searches find the same nodes as before, but may wait for the disk. Graphs with less
// than 1 MiB of codes stay in memory.
//
// To free even one page, PageOut may write the file of a whole range. So it skips ranges
// of which less than the given share, from 0 to 1, is in memory.
//
// Insert and Unlink wait until PageOut returns. The error wraps errors.ErrUnsupported if the
// store's files cannot be mapped. After an error the graph is as good as before, unless Err says
// otherwise.
func (g *Graph) PageOut(store CodeStore, share float64) error {
	return g.alone(func(a *arena) error {
		for _, i := range g.rangesToPageOut(share) {
			if err := g.pageOut(store, a, i); err != nil {
				return fmt.Errorf("hnsw: page out: %w", err)
			}
		}
		return nil
	})
}

func (g *Graph) pageOut(store CodeStore, a *arena, i int) error {
	g.checkRange(store, a, i, verifyCodeFile)
	if err := g.saveRange(store, a, i); err != nil {
		return err
	}
	return g.mapRange(store, a, i)
}

// PageIn copies all codes and sketches back into memory. For a moment, it needs memory for the
// whole graph in addition to MemoryBytes. Insert and Unlink wait until it returns.
func (g *Graph) PageIn() error {
	return g.alone(func(a *arena) error {
		if g.PagedBytes() == 0 {
			return nil
		}
		if err := g.moveArena(a, uint64(g.high.Load()), false); err != nil {
			return fmt.Errorf("hnsw: page in: %w", err)
		}
		return nil
	})
}

// moveCodes gives a new arena the codes and sketches of the old one. If paged is true, it maps the
// same files and copies only the pages that inserts have written, so the move takes little memory.
func (g *Graph) moveCodes(a, old *arena, paged bool) error {
	var mapped index.Bitset
	high := g.high.Load()
	for i := range g.rangeCount(high) {
		first, slots := g.rangeExtent(i, high)
		r, to, from := g.ranges.get(i), a.sections(first, slots), old.sections(first, slots)
		if paged && r.mapped && a.mapFile(*g.store.Load(), first, r.file) == nil {
			mapped = mapped.Set(uint32(i))
			r.copyWritten(to, from, g.ranges.slots)
			continue
		}
		if err := g.verifyNodes(old, first, slots); err != nil {
			return err
		}
		for j, s := range from {
			copyPaced(to[j].memory, s.memory[:int(slots)*s.rowSize])
		}
	}
	g.ranges.keepMapped(mapped)
	return nil
}

// copyWritten copies the pages in r.copied. A whole range has the given number of slots.
func (r *codeRange) copyWritten(to, from []section, slots uint32) {
	size, offset := os.Getpagesize(), 0
	for i, s := range from {
		for at := 0; at < len(s.memory); at += size {
			if r.copied.Contains(uint32((offset + at) / size)) {
				copy(to[i].memory[at:], s.memory[at:at+size])
			}
		}
		offset += int(slots) * s.rowSize
	}
}

// SaveCodes writes new code files for the ranges that have changed. Afterwards, no file in
// CodeFiles contains the code of an unlinked node.
func (g *Graph) SaveCodes(store CodeStore) error {
	return g.alone(func(a *arena) error { return g.saveRanges(store, a) })
}

// alone calls f while no node is inserted or unlinked. The arena is nil if the graph is empty.
func (g *Graph) alone(f func(a *arena) error) error {
	g.unlinking.Lock()
	defer g.unlinking.Unlock()
	g.writers.Lock()
	defer g.writers.Unlock()
	if g.closed.Load() {
		return errClosed
	}
	return g.guard(func() error { return f(g.arena.Load()) })
}

// saveRanges gives each range a current file, if the graph is large enough.
func (g *Graph) saveRanges(store CodeStore, a *arena) error {
	high := g.high.Load()
	if !g.filed(high) {
		return nil
	}
	for i := range g.rangeCount(high) {
		g.checkRange(store, a, i, findCodeFile)
		before := g.ranges.get(i)
		err := g.saveRange(store, a, i)
		// A mapping would keep the old file on the disk, even after it was removed.
		if err == nil && before.mapped && g.ranges.get(i).file != before.file {
			err = g.mapRange(store, a, i)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkRange makes a range stale if its file fails a check. The file may have been removed or
// damaged since it was written.
func (g *Graph) checkRange(store CodeStore, a *arena, i int, check func(CodeStore, codeFile, []section) error) {
	r := g.ranges.get(i)
	if r.file.id != 0 && !r.stale && check(store, r.file, a.sections(uint32(i)*g.ranges.slots, r.file.slots)) != nil {
		g.ranges.update(i, func(r *codeRange) { r.stale = true })
	}
}

// findCodeFile returns an error unless the file exists.
func findCodeFile(store CodeStore, file codeFile, _ []section) error {
	f, err := store.OpenCodes(file.id)
	if err != nil {
		return err
	}
	return f.Close()
}

// verifyCodeFile returns an error unless the file matches its checksum.
func verifyCodeFile(store CodeStore, file codeFile, sections []section) error {
	buffer := make([]byte, fileAlign)
	return readCodeFile(store, file, sections, func([]byte) []byte { return buffer })
}

// saveRange writes a new file for a range, unless its file is current.
func (g *Graph) saveRange(store CodeStore, a *arena, i int) error {
	first, slots := g.rangeExtent(i, g.high.Load())
	if r := g.ranges.get(i); r.file.slots == slots && !r.stale {
		return nil
	}
	if err := g.verifyNodes(a, first, slots); err != nil {
		return err
	}
	file := codeFile{id: rand.Uint64() | 1, slots: slots}
	err := store.WriteCodes(file.id, func(w io.Writer) error {
		sum := crc32.New(castagnoli)
		for _, s := range a.sections(first, slots) {
			if err := a.writeSection(io.MultiWriter(w, sum), s, first, slots); err != nil {
				return err
			}
		}
		file.sum = sum.Sum32()
		return nil
	})
	if err != nil {
		return fmt.Errorf("write the codes from slot %d: %w", first, err)
	}
	g.ranges.update(i, func(r *codeRange) { r.file, r.stale = file, false })
	return nil
}

// section is the memory that one part of a code file stands for: codes or sketches.
type section struct {
	memory  []byte // with the padding
	rowSize int
}

// sections returns the parts of the code file for some slots, in their order.
func (a *arena) sections(first, slots uint32) []section {
	all := []section{{a.codes, a.rowSize}}
	if a.sketchSize > 0 {
		all = append(all, section{a.sketches, a.sketchSize})
	}
	for i, s := range all {
		all[i].memory = s.memory[int(first)*s.rowSize:][:alignFile(uint64(slots)*uint64(s.rowSize))]
	}
	return all
}

func alignFile(bytes uint64) uint64 { return (bytes + fileAlign - 1) &^ (fileAlign - 1) }

// writeSection writes the rows of a section, with zeros for free slots and for the padding.
func (a *arena) writeSection(w io.Writer, s section, first, slots uint32) error {
	buffer := make([]byte, 0, fileAlign+s.rowSize)
	for row := range slots {
		if atomic.LoadUint32(&a.states[first+row]) != 0 {
			buffer = append(buffer, s.memory[int(row)*s.rowSize:][:s.rowSize]...)
		} else {
			buffer = append(buffer, make([]byte, s.rowSize)...)
		}
		if len(buffer) >= fileAlign {
			if _, err := w.Write(buffer); err != nil {
				return err
			}
			buffer = buffer[:0]
		}
	}
	_, err := w.Write(append(buffer, make([]byte, len(s.memory)-int(slots)*s.rowSize)...))
	return err
}

// mapRange maps the file of a range, which must be current.
func (g *Graph) mapRange(store CodeStore, a *arena, i int) error {
	file := g.ranges.get(i).file
	g.store.Store(&store)
	if err := a.mapFile(store, uint32(i)*g.ranges.slots, file); err != nil {
		return err
	}
	g.ranges.update(i, func(r *codeRange) { *r = codeRange{file: file, mapped: true} })
	return nil
}

// mapFile maps a code file over the slots from first on.
func (a *arena) mapFile(store CodeStore, first uint32, file codeFile) (err error) {
	f, err := store.OpenCodes(file.id)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	offset := int64(0)
	for _, s := range a.sections(first, file.slots) {
		if err := mapOver(s.memory, f, offset); err != nil {
			return fmt.Errorf("map code file %016x: %w", file.id, err)
		}
		a.paged.Store(true)
		offset += int64(len(s.memory))
	}
	return nil
}

// loadRange maps the file of a range and verifies it. If it cannot be mapped, loadRange reads it
// into the arena.
func (g *Graph) loadRange(store CodeStore, a *arena, i int, file codeFile) error {
	sections := a.sections(uint32(i)*g.ranges.slots, file.slots)
	g.ranges.update(i, func(r *codeRange) { r.file = file })
	if g.mapRange(store, a, i) == nil {
		return verifyCodeFile(store, file, sections)
	}
	return readCodeFile(store, file, sections, func(memory []byte) []byte { return memory })
}

// readCodeFile reads a file in pieces of fileAlign bytes, and verifies its checksum. The function
// into gets the arena's memory for each piece, and returns where to put the piece.
func readCodeFile(store CodeStore, file codeFile, sections []section, into func(memory []byte) []byte) (err error) {
	f, err := store.OpenCodes(file.id)
	if err != nil {
		return fmt.Errorf("code file %016x: %w", file.id, err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	sum := uint32(0)
	for _, s := range sections {
		for at := 0; at < len(s.memory); at += fileAlign {
			piece := into(s.memory[at : at+fileAlign])
			if _, err := io.ReadFull(f, piece); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
				return corrupt("code file %016x ends too early", file.id)
			} else if err != nil {
				return fmt.Errorf("read code file %016x: %w", file.id, err)
			}
			sum = crc32.Update(sum, castagnoli, piece)
		}
	}
	if sum != file.sum {
		return corrupt("code file %016x: checksum %#08x, expected %#08x", file.id, sum, file.sum)
	}
	return nil
}

// A scan reads ahead if it compares at least 1/readAheadShare of the nodes. It asks for
// readAheadStep bytes at a time, the most that Linux accepts by default, up to readAheadBytes
// ahead.
const (
	readAheadShare = 8
	readAheadStep  = 128 << 10
	readAheadBytes = 2 << 20
)

// readAhead asks the system for paged rows before a scan reaches them. Otherwise the scan would
// wait for the disk at every page. The zero value does nothing.
type readAhead struct {
	rows    []byte
	rowSize int
	asked   int // bytes; a multiple of fileAlign, because the system refuses to begin within a page
}

// newReadAhead returns a readAhead for a scan of the slots in [first, end).
func newReadAhead(rows []byte, rowSize int, first, end uint32) readAhead {
	return readAhead{rows: rows[:int(end)*rowSize], rowSize: rowSize, asked: int(first) * rowSize &^ (fileAlign - 1)}
}

func (s *searcher) readAhead() readAhead {
	if readAheadShare*s.matches < s.graph.Len() || !s.arena.paged.Load() {
		return readAhead{}
	}
	return newReadAhead(s.arena.codes, s.arena.rowSize, 0, s.limit)
}

// reach tells that the scan has reached a slot.
func (r *readAhead) reach(slot int) {
	for ; r.asked < min(slot*r.rowSize+readAheadBytes, len(r.rows)); r.asked += readAheadStep {
		adviseNeeded(r.rows[r.asked:min(r.asked+readAheadStep, len(r.rows))])
	}
}
