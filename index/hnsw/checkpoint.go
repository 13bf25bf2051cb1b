package hnsw

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"sync/atomic"

	"github.com/vectord/vectord/index/quant"
	"github.com/vectord/vectord/internal/yield"
)

// A checkpoint is the magic number followed by frames. Each frame has a length, a checksum, and a
// payload of that length, which the checksum covers. Numbers are little-endian.
//
//	magic    8 bytes "vdhnsw03"
//	frame    u32 length, u32 CRC32C of the payload, payload
//	header   u32 M, u32 efConstruction, u32 maximum number of layers, u32 slots, u64 entry point,
//	         f64 growth exponent, u64 number of its samples, the codec's binary form
//	nodes    u32 first slot, u32 count, u8 state of each slot, then for each slot that is not free:
//	         its code, its sketch if the codec has a Sketcher, f32 quantization error of the code,
//	         2M u32 links on layer 0, and M u32 links on each higher layer that it reaches
//	trailer  u64 live nodes, u64 deleted nodes, u32 slot of each landmark
//
// Frames of nodes follow the header, in the order of their slots, until all slots are covered. The
// states are 0 for a free slot, 1 for a live node, 2 for a deleted node, 3 for a live duplicate and
// 4 for a deleted duplicate. A duplicate's only link leads to its original; a deleted duplicate may
// have none. Rows of links are padded with 0xFFFFFFFF. The entry point is layer<<32 | slot, or all
// ones if there is no node. The number of layers that a node reaches follows from its slot, M and
// the maximum number of layers.
//
// A checkpoint with code files (see codefiles.go) begins with "vdhnsw04". Its nodes have neither
// code nor sketch, and one more frame follows its header:
//
//	files    u32 slots of a range, then for each range u64 id and u32 CRC32C of its file
const (
	checkpointMagic = "vdhnsw03"
	filedMagic      = "vdhnsw04"
)

const (
	frameHeaderBytes = 8
	headerBytesMin   = 4*4 + 3*8
	lossBytes        = 4
	codeFileBytes    = 8 + 4
	trailerBytesMin  = 2 * 8
	trailerBytesMax  = trailerBytesMin + 4*landmarksMax

	// A frame of nodes is full when it has frameBytes bytes or frameSlotsMax slots.
	frameBytes    = 1 << 20
	frameSlotsMax = 1 << 16

	// frameBytesMax is the largest frame of nodes that a reader accepts: a full one plus the
	// largest node. headerBytesMax is the largest header that it accepts, including the codec.
	frameBytesMax  = 2 << 20
	headerBytesMax = headerBytesMin + quant.FormBytesMax
)

const (
	savedFree = iota
	savedLive
	savedDeleted
	savedDuplicate
	savedDeletedDuplicate
	savedStates
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrCorrupt is wrapped by the errors that Load returns if the input is damaged, truncated, or not
// a checkpoint.
var ErrCorrupt = errors.New("corrupt checkpoint")

// Save writes the graph in the format that Load reads. Insert and Unlink wait until Save returns.
// Searches and deletes continue, and the checkpoint may or may not contain a concurrent delete.
// Save returns the first error of w, or an error if the graph is closed.
func (g *Graph) Save(w io.Writer) error { return g.SaveWith(w, nil) }

// SaveWith does the same as Save, but keeps the codes of a large graph in the store. It writes only
// those code files that have changed. LoadWith reads the result. The store may be nil.
func (g *Graph) SaveWith(w io.Writer, store CodeStore) error {
	return g.alone(func(a *arena) (err error) {
		filed := store != nil && g.filed(g.high.Load())
		if filed {
			err = g.saveRanges(store, a)
		} else {
			err = g.verifyNodes(a, 0, g.high.Load())
		}
		if err == nil {
			err = g.save(&frameWriter{w: w, filed: filed})
		}
		if err != nil {
			return fmt.Errorf("hnsw: save: %w", err)
		}
		return nil
	})
}

// save writes all frames.
func (g *Graph) save(out *frameWriter) error {
	magic := checkpointMagic
	if out.filed {
		magic = filedMagic
	}
	out.write([]byte(magic))
	high := g.high.Load()
	out.begin()
	out.u32(uint32(g.cfg.M))
	out.u32(uint32(g.efConstruction.Load()))
	out.u32(uint32(g.cfg.MaxLayers))
	out.u32(high)
	out.u64(g.entry.Load())
	out.u64(g.growth.bits.Load())
	out.u64(uint64(g.growth.count.Load()))
	out.buf = g.codec.AppendBinary(out.buf)
	out.end()
	if out.filed {
		out.begin()
		out.u32(g.ranges.slots)
		for i := range g.rangeCount(high) {
			file := g.ranges.get(i).file
			out.u64(file.id)
			out.u32(file.sum)
		}
		out.end()
	}
	var counts [savedStates]uint64
	for first := uint32(0); first < high && out.err == nil; {
		first = g.saveNodes(out, first, high, &counts)
	}
	out.begin()
	out.u64(counts[savedLive] + counts[savedDuplicate])
	out.u64(counts[savedDeleted] + counts[savedDeletedDuplicate])
	for _, l := range g.landmarks.all() {
		out.u32(l.slot)
	}
	out.end()
	return out.err
}

// saveChunk is how many slots saveNodes copies without considering to yield.
const saveChunk = 128

// saveNodes writes one frame of nodes, starting at slot first. It returns the slot after the last
// one written.
func (g *Graph) saveNodes(out *frameWriter, first, high uint32, counts *[savedStates]uint64) uint32 {
	a := g.arena.Load()
	states := make([]byte, 0, frameSlotsMax)
	size := 0
	for slot := first; slot < high && size < frameBytes && len(states) < frameSlotsMax; slot++ {
		saved := savedFree
		switch atomic.LoadUint32(&a.states[slot]) & (linked | dead | duplicate) {
		case linked:
			saved = savedLive
		case linked | dead:
			saved = savedDeleted
		case linked | duplicate:
			saved = savedDuplicate
		case linked | dead | duplicate:
			saved = savedDeletedDuplicate
		}
		if saved != savedFree {
			size += g.nodeBytes(slot, out.filed)
		}
		states = append(states, byte(saved))
		counts[saved]++
	}
	out.begin()
	out.u32(first)
	out.u32(uint32(len(states)))
	out.buf = append(out.buf, states...)
	var pace yield.Pace
	for i, saved := range states {
		pace.NextEvery(saveChunk)
		if saved == savedFree {
			continue
		}
		slot := first + uint32(i)
		if !out.filed {
			out.buf = append(append(out.buf, a.code(slot)...), a.sketch(slot)...)
		}
		out.u32(a.losses[slot])
		for l := range g.level(slot) + 1 {
			for _, link := range a.links(slot, l) {
				out.u32(link)
			}
		}
	}
	out.end()
	return first + uint32(len(states))
}

// nodeBytes returns the size of a node in a checkpoint, without its state byte.
func (g *Graph) nodeBytes(slot uint32, filed bool) int {
	bytes := lossBytes + (2+g.level(slot))*g.cfg.M*4
	if !filed {
		bytes += int(g.codeBytes())
	}
	return bytes
}

// frameWriter writes frames until the first error, and keeps that error.
type frameWriter struct {
	w     io.Writer
	filed bool   // the codes are in code files
	buf   []byte // the current frame
	err   error
}

func (f *frameWriter) begin()       { f.buf = append(f.buf[:0], make([]byte, frameHeaderBytes)...) }
func (f *frameWriter) u32(v uint32) { f.buf = binary.LittleEndian.AppendUint32(f.buf, v) }
func (f *frameWriter) u64(v uint64) { f.buf = binary.LittleEndian.AppendUint64(f.buf, v) }

func (f *frameWriter) end() {
	payload := f.buf[frameHeaderBytes:]
	binary.LittleEndian.PutUint32(f.buf, uint32(len(payload)))
	binary.LittleEndian.PutUint32(f.buf[4:], crc32.Checksum(payload, castagnoli))
	f.write(f.buf)
}

func (f *frameWriter) write(b []byte) {
	if f.err == nil {
		_, f.err = f.w.Write(b)
	}
}

// Limits restricts what Load accepts.
type Limits struct {
	// MaxSlots becomes the graph's Config.MaxSlots. Load refuses a checkpoint with more slots. 0
	// means 2^27.
	MaxSlots uint32
}

// Load reads a graph that Save has written, and no bytes after it. It verifies every checksum,
// length and link, so that even a malicious file cannot break the graph later. It allocates memory
// as it reads nodes, not by the sizes in the header. The error wraps ErrCorrupt and names the
// position, unless r failed or memory ran out.
func Load(r io.Reader, limits Limits) (*Graph, error) { return LoadWith(r, nil, limits) }

// LoadWith does the same as Load, for a graph that SaveWith or Save has written. The codes of a
// large graph are paged out from the beginning, so they never take memory; PageIn changes that. If
// Save has written such a graph, LoadWith adds its code files to the store. The store may be nil.
func LoadWith(r io.Reader, store CodeStore, limits Limits) (*Graph, error) {
	if _, err := (Config{MaxSlots: limits.MaxSlots}).withDefaults(); err != nil {
		return nil, err
	}
	in := frameReader{r: r, store: store}
	g, err := in.graph(limits)
	if err != nil {
		return nil, fmt.Errorf("hnsw: load: %w", err)
	}
	return g, nil
}

// frameReader reads one frame at a time.
type frameReader struct {
	r      io.Reader
	offset int64 // bytes read
	buf    []byte

	store CodeStore
	filed bool       // the codes are in code files
	files []codeFile // by range
	done  int        // number of ranges that were loaded or paged out
}

func (f *frameReader) graph(limits Limits) (*Graph, error) {
	magic, err := f.bytes(len(checkpointMagic))
	if err != nil {
		return nil, err
	}
	if f.filed = f.store != nil && string(magic) == filedMagic; !f.filed && string(magic) != checkpointMagic {
		return nil, corrupt("begins with %q, expected %q", magic, checkpointMagic)
	}
	g, high, entry, err := f.header(limits)
	if err != nil {
		return nil, err
	}
	if err := g.guard(func() error { return f.body(g, high, entry) }); err != nil {
		g.Close()
		return nil, err
	}
	return g, nil
}

// header reads the header. It returns an empty graph, the number of slots that follow, and the
// entry point.
func (f *frameReader) header(limits Limits) (g *Graph, high uint32, entry uint64, err error) {
	header, err := f.frame(headerBytesMax)
	if err != nil {
		return nil, 0, 0, err
	}
	if len(header) < headerBytesMin {
		return nil, 0, 0, corrupt("header of %d bytes, expected at least %d", len(header), headerBytesMin)
	}
	word := func(i int) uint32 { return binary.LittleEndian.Uint32(header[4*i:]) }
	for i, name := range [...]string{"M", "ef of construction", "number of layers"} {
		if word(i) == 0 || word(i) > math.MaxInt32 {
			return nil, 0, 0, corrupt("%s is %d", name, word(i))
		}
	}
	codec, err := quant.Decode(header[headerBytesMin:])
	if err != nil {
		return nil, 0, 0, corrupt("codec: %v", err)
	}
	g, err = New(codec,
		Config{M: int(word(0)), EfConstruction: int(word(1)), MaxLayers: int(word(2)), MaxSlots: limits.MaxSlots})
	if err != nil {
		return nil, 0, 0, corrupt("header: %v", err)
	}
	high = word(3)
	if high > g.cfg.MaxSlots {
		return nil, 0, 0, corrupt("%d slots, at most %d allowed", high, g.cfg.MaxSlots)
	}
	long := func(i int) uint64 { return binary.LittleEndian.Uint64(header[4*4+8*i:]) }
	if err := g.growth.restore(math.Float64frombits(long(1)), long(2)); err != nil {
		return nil, 0, 0, corrupt("header: %v", err)
	}
	return g, high, long(0), nil
}

// body reads everything after the header into the graph.
func (f *frameReader) body(g *Graph, high uint32, entry uint64) error {
	if f.filed {
		if err := f.codeFiles(g, high); err != nil {
			return err
		}
	}
	for next := uint32(0); next < high; {
		at := f.offset
		frame, err := f.frame(frameBytesMax)
		if err != nil {
			return err
		}
		if next, err = f.nodes(g, frame, next, high); err != nil {
			return fmt.Errorf("frame at byte %d: %w", at, err)
		}
		f.pageOutBelow(g, next, high)
	}
	trailer, err := f.frame(trailerBytesMax)
	if err != nil {
		return err
	}
	if len(trailer) < trailerBytesMin || len(trailer)%4 != 0 {
		return corrupt("trailer of %d bytes, expected %d and 4 for each landmark", len(trailer), trailerBytesMin)
	}
	live, deleted := binary.LittleEndian.Uint64(trailer), binary.LittleEndian.Uint64(trailer[8:])
	if live != uint64(g.live.Load()) || deleted != uint64(g.deleted.Load()) {
		return corrupt("trailer counts %d live and %d deleted nodes, found %d and %d",
			live, deleted, g.live.Load(), g.deleted.Load())
	}
	g.entry.Store(entry)
	if err := g.validate(); err != nil || entry == noEntry {
		return err
	}
	s := acquire()
	defer s.release()
	if err := g.loadLandmarks(s, trailer[trailerBytesMin:]); err != nil {
		return err
	}
	return g.write(s, s.sampleSpacing)
}

// codeFiles reads the frame that lists the code files.
func (f *frameReader) codeFiles(g *Graph, high uint32) error {
	frame, err := f.frame(4 + codeFileBytes*(high/rangeSlotsMin+1))
	if err != nil {
		return err
	}
	if len(frame) < 4 {
		return corrupt("list of code files with %d bytes", len(frame))
	}
	slots, list := binary.LittleEndian.Uint32(frame), frame[4:]
	if slots < rangeSlotsMin || slots > rangeSlotsMax || slots%rangeSlotsMin != 0 {
		return corrupt("ranges of %d slots", slots)
	}
	g.ranges.slots = slots
	if len(list) != codeFileBytes*g.rangeCount(high) {
		return corrupt("list of %d bytes for %d code files", len(list), g.rangeCount(high))
	}
	for i := range g.rangeCount(high) {
		entry := list[codeFileBytes*i:]
		file := codeFile{id: binary.LittleEndian.Uint64(entry), sum: binary.LittleEndian.Uint32(entry[8:])}
		_, file.slots = g.rangeExtent(i, high)
		f.files = append(f.files, file)
	}
	return nil
}

// makeRoom prepares the arena for the nodes up to the given slot, and loads their code files. So
// the codes are still in the page cache when their nodes need them.
func (f *frameReader) makeRoom(g *Graph, last, high uint32) error {
	ranges := g.rangeCount(last + 1)
	if f.filed {
		last = high - 1 // a larger arena would not get the codes of nodes that are still to come
	}
	if a := g.arena.Load(); a == nil || last >= a.slots {
		if err := g.grow(last); err != nil {
			return err
		}
	}
	for ; f.filed && f.done < ranges; f.done++ {
		if err := g.loadRange(f.store, g.arena.Load(), f.done, f.files[f.done]); err != nil {
			return err
		}
	}
	return nil
}

// pageOutBelow pages out the ranges that are complete below a slot, if their codes came with their
// nodes. After an error, all further codes stay in memory.
func (f *frameReader) pageOutBelow(g *Graph, slot, high uint32) {
	if f.filed || f.store == nil || !canMap {
		return
	}
	for ; f.done < int(slot/g.ranges.slots); f.done++ {
		if !g.filed(high) || g.pageOut(f.store, g.arena.Load(), f.done) != nil {
			f.store = nil
			return
		}
	}
}

// loadLandmarks restores the landmarks from the trailer.
func (g *Graph) loadLandmarks(s *searcher, saved []byte) error {
	var err error
	writeErr := g.write(s, func() {
		for ; len(saved) > 0; saved = saved[4:] {
			slot := binary.LittleEndian.Uint32(saved)
			if slot >= s.limit || s.arena.states[slot]&(linked|duplicate) != linked {
				err = corrupt("landmark %d is no node", slot)
				return
			}
			s.survey(slot)
		}
	})
	return errors.Join(writeErr, err)
}

// nodes reads a frame of nodes into the graph and returns the slot after the last one.
func (f *frameReader) nodes(g *Graph, frame []byte, first, high uint32) (uint32, error) {
	if len(frame) < 8 {
		return 0, corrupt("%d bytes, expected at least 8", len(frame))
	}
	begin, count := binary.LittleEndian.Uint32(frame), binary.LittleEndian.Uint32(frame[4:])
	frame = frame[8:]
	if begin != first || count == 0 || count > frameSlotsMax || count > high-first || int(count) > len(frame) {
		return 0, corrupt("%d nodes from slot %d in %d bytes, expected 1 to %d from slot %d",
			count, begin, len(frame), min(frameSlotsMax, high-first), first)
	}
	states, rows := frame[:count], frame[count:]
	last := first + count - 1
	if err := f.makeRoom(g, last, high); err != nil {
		return 0, err
	}
	a := g.arena.Load()
	for i, saved := range states {
		slot := first + uint32(i)
		switch saved {
		case savedFree:
			continue
		case savedLive, savedDuplicate:
			a.states[slot] = occupied | linked
			g.live.Add(1)
		case savedDeleted, savedDeletedDuplicate:
			a.states[slot] = occupied | linked | dead
			a.dead[slot/64] |= 1 << (slot % 64)
			g.deleted.Add(1)
		default:
			return 0, corrupt("slot %d: unknown state %d", slot, saved)
		}
		if saved == savedDuplicate || saved == savedDeletedDuplicate {
			a.setDuplicate(slot)
			g.duplicates.Add(1)
		}
		size := g.nodeBytes(slot, f.filed)
		if size > len(rows) {
			return 0, corrupt("slot %d: %d bytes left of %d", slot, len(rows), size)
		}
		if err := g.takeTower(a, slot, g.level(slot)); err != nil {
			return 0, err
		}
		links := rows[:size]
		if !f.filed {
			links = links[copy(a.code(slot), links):]
			links = links[copy(a.sketch(slot), links):]
		}
		a.sums[slot] = a.sum(slot)
		a.losses[slot] = binary.LittleEndian.Uint32(links)
		links = links[lossBytes:]
		if loss := math.Float32frombits(a.losses[slot]); !(loss >= 0) {
			return 0, corrupt("slot %d: its code loses %v", slot, loss)
		}
		g.raiseLoss(a.losses[slot])
		for l := range g.level(slot) + 1 {
			row := a.links(slot, l)
			for j := range row {
				row[j] = binary.LittleEndian.Uint32(links[4*j:])
			}
			links = links[4*len(row):]
		}
		if a.states[slot]&duplicate == 0 {
			g.codes.add(a, slot)
		}
		rows = rows[size:]
	}
	if len(rows) != 0 {
		return 0, corrupt("%d bytes after slot %d", len(rows), last)
	}
	g.raiseHigh(a, last+1)
	return last + 1, nil
}

// validate returns an error if a link or the entry point does not lead to a node of its layer, or
// if there are nodes but no entry point. No other goroutine may use the graph yet.
func (g *Graph) validate() error {
	a := g.arena.Load()
	high := g.high.Load()
	isOn := func(slot uint32, layer int) bool {
		return slot < high && a.states[slot]&(linked|duplicate) == linked && g.level(slot) >= layer
	}
	for slot := range high {
		if a.states[slot]&duplicate != 0 {
			if err := g.validateDuplicate(slot, isOn); err != nil {
				return err
			}
			continue
		}
		if !isOn(slot, 0) {
			continue
		}
		for l := range g.level(slot) + 1 {
			ended := false
			for _, link := range a.links(slot, l) {
				switch {
				case link == none:
					ended = true
				case ended:
					return corrupt("slot %d layer %d: link to %d after the end", slot, l, link)
				case link == slot || !isOn(link, l):
					return corrupt("slot %d layer %d: link to %d, which is no other node of that layer", slot, l, link)
				}
			}
		}
	}
	entry := g.entry.Load()
	switch nodes := g.live.Load() + g.deleted.Load(); {
	case entry == noEntry && nodes == 0:
		return nil
	case entry == noEntry:
		return corrupt("no entry point to %d nodes", nodes)
	case entry>>32 >= layersMax || !isOn(uint32(entry), 0) || g.level(uint32(entry)) != int(entry>>32):
		return corrupt("entry point %d on layer %d, which is not the top layer of a node", uint32(entry), entry>>32)
	}
	return nil
}

// validateDuplicate validates a duplicate and adds it to the list of its original.
func (g *Graph) validateDuplicate(slot uint32, isOn func(slot uint32, layer int) bool) error {
	a := g.arena.Load()
	links := appendLinks(nil, a.links(slot, 0))
	switch {
	case len(links) == 0 && a.isDead(slot):
		return nil
	case len(links) != 1 || !isOn(links[0], 0):
		return corrupt("slot %d: a duplicate of %d, where there is to be one other node", slot, links)
	}
	for l := 1; l <= g.level(slot); l++ {
		if a.links(slot, l)[0] != none {
			return corrupt("slot %d layer %d: a duplicate with links", slot, l)
		}
	}
	a.nextDuplicate[slot], a.nextDuplicate[links[0]] = a.nextDuplicate[links[0]], slot+1
	return nil
}

func corrupt(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{ErrCorrupt}, args...)...)
}

// frame returns the payload of the next frame. most is the maximum size of the payload in bytes.
// The payload is valid until the next call.
func (f *frameReader) frame(most uint32) ([]byte, error) {
	at := f.offset
	header, err := f.bytes(frameHeaderBytes)
	if err != nil {
		return nil, err
	}
	size, sum := binary.LittleEndian.Uint32(header), binary.LittleEndian.Uint32(header[4:])
	if size > most {
		return nil, corrupt("frame at byte %d: length %d, at most %d allowed", at, size, most)
	}
	payload, err := f.bytes(int(size))
	if err != nil {
		return nil, err
	}
	if got := crc32.Checksum(payload, castagnoli); got != sum {
		return nil, corrupt("frame at byte %d: checksum %#08x, expected %#08x", at, got, sum)
	}
	return payload, nil
}

// bytes reads n bytes. They are valid until the next call.
func (f *frameReader) bytes(n int) ([]byte, error) {
	if n > cap(f.buf) {
		f.buf = make([]byte, n)
	}
	f.buf = f.buf[:n]
	read, err := io.ReadFull(f.r, f.buf)
	f.offset += int64(read)
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return nil, corrupt("ends at byte %d, in the middle", f.offset)
	}
	if err != nil {
		return nil, fmt.Errorf("read at byte %d: %w", f.offset, err)
	}
	return f.buf, nil
}
