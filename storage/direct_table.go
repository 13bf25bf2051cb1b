package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/internal/durable"
)

// directTable is one of Pebble's tables, as a directReader knows it. Pebble's own packages decode
// its bytes.
type directTable struct {
	number            pebble.TableNum
	smallest, largest []byte // the bounds of its keys
	largestExcluded   bool
	// last says that the table was in the last level. Nearly all keys that reach it exist, so it needs
	// no Bloom filter.
	last  bool
	asked atomic.Int32 // reads so far, up to about tableReadsMin

	mu         sync.RWMutex // guards the fields below; read-locked during a read
	closed     bool         // the table is gone, or direct reads cannot use it
	index      *tableIndex  // nil until the table is opened
	indexBytes int64        // at the last attempt to open it; 0: unknown
}

// tableIndex finds the block of a key with eight bytes for each block. Pebble's index takes four
// times as many.
type tableIndex struct {
	file    vfs.File
	release func()      // gives the room of the index back
	filter  []byte      // nil: any key may be in the table
	deleted [][2][]byte // the start and end of each deleted range
	// All keys of the table begin with prefix. ends has the next four bytes of the separator of each
	// block, which is at least the block's last key and at most the first key of the next block.
	prefix []byte
	ends   []uint32
	// offsets has the position of each block, and the end of the last one. It is nil if some values
	// are outside the blocks.
	offsets []uint32
}

// lookup is the result of looking for a key in one table.
type lookup int

const (
	rowAbsent  lookup = iota // an older table may have the row
	rowFound                 // the table has a value
	rowUnknown               // the row may be deleted, or the table cannot be read
)

const (
	// A table is opened at the tableReadsMin-th read, because that reads its whole index. Many tables
	// are compacted before. If that fails, the next attempt follows about retryReads reads later.
	tableReadsMin = 8
	retryReads    = 2000
	// If more than tiedBlocksMax blocks may have a key, Pebble's index is better. That happens in
	// tables with several kinds of rows.
	tiedBlocksMax = 2
	// blockBufferBytesMax limits the memory that is reused.
	blockBufferBytesMax = 1 << 20
)

func newDirectTable(info *pebble.SSTableInfo, last bool) *directTable {
	return &directTable{number: info.FileNum, smallest: info.Smallest.UserKey, largest: info.Largest.UserKey,
		largestExcluded: info.Largest.IsExclusiveSentinel(), last: last,
		closed: info.Virtual || info.Size > math.MaxUint32}
}

func (t *directTable) endsBefore(key []byte) bool {
	order := bytes.Compare(t.largest, key)
	return order < 0 || order == 0 && t.largestExcluded
}

// get looks for a key within the table's bounds. The value is in buffer.
func (t *directTable) get(d *directReader, key []byte, buffer *blockBuffer) ([]byte, lookup) {
	if t.asked.Load() < tableReadsMin && t.asked.Add(1) == tableReadsMin && t.open(d, buffer) != nil {
		t.asked.Store(-retryReads)
	}
	if !t.mu.TryRLock() { // the table is being opened or closed
		return nil, rowUnknown
	}
	defer t.mu.RUnlock()
	if t.index == nil {
		return nil, rowUnknown
	}
	return t.index.get(d.options, key, buffer)
}

func (x *tableIndex) get(o *pebble.Options, key []byte, buffer *blockBuffer) ([]byte, lookup) {
	for _, span := range x.deleted {
		if bytes.Compare(span[0], key) <= 0 && bytes.Compare(key, span[1]) < 0 {
			return nil, rowUnknown
		}
	}
	if x.filter != nil && !bloom.FilterPolicy(bloomBits).MayContain(pebble.TableFilter, x.filter, key) {
		return nil, rowAbsent
	}
	short := x.shorten(key)
	first, _ := slices.BinarySearch(x.ends, short)
	if end := first + tiedBlocksMax; x.offsets == nil || end < len(x.ends) && x.ends[end] == short {
		return nil, rowUnknown
	}
	for i := first; i < len(x.ends) && (i == first || x.ends[i-1] == short); i++ {
		data, err := buffer.read(x.file,
			block.Handle{Offset: uint64(x.offsets[i]), Length: uint64(x.offsets[i+1]-x.offsets[i]) - block.TrailerLen})
		if err != nil {
			return nil, rowUnknown
		}
		if value, result, ok := buffer.seek(o, data, key); ok {
			return value, result
		}
	}
	return nil, rowAbsent
}

// shorten returns the four bytes of a key after the table's prefix. Larger keys never get smaller
// numbers. The key must not be below the table's bounds.
func (x *tableIndex) shorten(key []byte) uint32 {
	rest, ok := bytes.CutPrefix(key, x.prefix)
	if !ok {
		return math.MaxUint32
	}
	var short [4]byte
	copy(short[:], rest)
	return binary.BigEndian.Uint32(short[:])
}

// open reads the index of the table, unless the table is closed.
func (t *directTable) open(d *directReader, buffer *blockBuffer) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || t.index != nil {
		return nil
	}
	if !d.fits(d.openTables.Load()+1, d.indexBytes.Load()+t.indexBytes, t.last) {
		return errNoRoomForTable // without reading the index in vain
	}
	file, err := d.fs.Open(d.fs.PathJoin(d.dir, t.number.String()+durable.TableSuffix), vfs.RandomReadsOption)
	if err != nil {
		return err
	}
	shared := 0
	for shared < min(len(t.smallest), len(t.largest)) && t.smallest[shared] == t.largest[shared] {
		shared++
	}
	x := &tableIndex{file: file, prefix: t.smallest[:shared]}
	if err = x.read(d.options, !t.last, buffer); err == nil {
		t.indexBytes = x.bytes()
		x.release, err = d.reserve(t.indexBytes, t.last)
	}
	if err != nil {
		return errors.Join(err, file.Close())
	}
	t.index = x
	return nil
}

func (t *directTable) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.index != nil {
		_ = t.index.file.Close() // it was only read
		t.index.release()
	}
	t.closed, t.index = true, nil
}

// read fills the index from its file.
func (x *tableIndex) read(o *pebble.Options, withFilter bool, buffer *blockBuffer) (err error) {
	readable, err := sstable.NewSimpleReadable(keptOpen{x.file})
	if err != nil {
		return err
	}
	table, err := sstable.NewReader(context.Background(), readable, o.MakeReaderOptions())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, table.Close()) }()
	layout, err := table.Layout()
	if err != nil {
		return err
	}
	if !layout.Format.BlockColumnar() {
		return fmt.Errorf("table of format %v", layout.Format)
	}
	if withFilter && len(layout.Filter) == 1 {
		filter, err := buffer.read(x.file, layout.Filter[0].Handle)
		if err != nil {
			return err
		}
		x.filter = bytes.Clone(filter)
	}
	if err := x.readDeleted(table); err != nil {
		return err
	}
	if table.Attributes.Intersects(sstable.AttributeValueBlocks | sstable.AttributeBlobValues) {
		return nil
	}
	return x.readBlocks(o, layout, buffer)
}

// keptOpen is a file that outlives the sstable.Reader that reads it.
type keptOpen struct{ vfs.File }

func (keptOpen) Close() error { return nil }

func (x *tableIndex) readDeleted(table *sstable.Reader) error {
	spans, err := table.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if spans == nil {
		return err
	}
	defer spans.Close()
	span, err := spans.First()
	for ; span != nil; span, err = spans.Next() {
		if span.Start[0] <= kindShard {
			x.deleted = append(x.deleted, [2][]byte{bytes.Clone(span.Start), bytes.Clone(span.End)})
		}
	}
	return err
}

func (x *tableIndex) readBlocks(o *pebble.Options, layout *sstable.Layout, buffer *blockBuffer) error {
	x.ends, x.offsets = make([]uint32, 0, len(layout.Data)), make([]uint32, 1, len(layout.Data)+1)
	for _, h := range layout.Data {
		if h.Offset != uint64(x.offsets[len(x.offsets)-1]) {
			return errors.New("table with gaps between its blocks")
		}
		x.offsets = append(x.offsets, uint32(h.Offset+h.Length+block.TrailerLen))
	}
	for _, h := range layout.Index {
		data, err := buffer.read(x.file, h)
		if err != nil {
			return err
		}
		var entries colblk.IndexIter
		if err := entries.Init(o.Comparer, data, block.NoTransforms); err != nil {
			return err
		}
		for valid := entries.First(); valid; valid = entries.Next() {
			x.ends = append(x.ends, x.shorten(entries.Separator()))
		}
	}
	return nil
}

// bytes returns the approximate size of the index.
func (x *tableIndex) bytes() int64 {
	const fixedBytes, spanBytes = 512, 96
	return int64(fixedBytes + cap(x.filter) + spanBytes*len(x.deleted) + 4*(cap(x.ends)+cap(x.offsets)))
}

// blockBuffer is the memory in which one read decodes a block.
type blockBuffer struct {
	stored, plain []byte
	decoder       colblk.DataBlockDecoder
	rows          colblk.DataBlockIter
}

var blockBuffers = sync.Pool{New: func() any { return new(blockBuffer) }}

func (b *blockBuffer) release() {
	if cap(b.stored)+cap(b.plain) <= blockBufferBytesMax {
		blockBuffers.Put(b)
	}
}

// read returns a block after it has verified and decompressed it. The block is valid until the next
// call.
func (b *blockBuffer) read(file vfs.File, h block.Handle) ([]byte, error) {
	size := int(h.Length) + block.TrailerLen
	b.stored = slices.Grow(b.stored[:0], size)[:size]
	if _, err := file.ReadAt(b.stored, int64(h.Offset)); err != nil {
		return nil, err
	}
	if err := block.ValidateChecksum(block.ChecksumTypeCRC32c, b.stored, h); err != nil {
		return nil, err
	}
	data, compression := b.stored[:h.Length], block.CompressionIndicator(b.stored[h.Length])
	if compression == block.NoCompressionIndicator {
		return data, nil
	}
	size, err := block.DecompressedLen(compression, data)
	if err != nil {
		return nil, err
	}
	b.plain = slices.Grow(b.plain[:0], size)[:size]
	return b.plain, block.DecompressInto(compression, data, b.plain)
}

// seek looks for the newest version of a key in a block of rows. ok is false if all keys of the
// block are smaller.
func (b *blockBuffer) seek(o *pebble.Options, data, key []byte) (value []byte, result lookup, ok bool) {
	schema := o.KeySchemas[o.KeySchema]
	b.decoder.Init(schema, data)
	b.rows.InitOnce(schema, o.Comparer, nil)
	if b.rows.Init(&b.decoder, block.NoTransforms) != nil {
		return nil, rowUnknown, true
	}
	switch row := b.rows.SeekGE(key, 0); {
	case row == nil:
		return nil, rowAbsent, false
	case !bytes.Equal(row.K.UserKey, key):
		return nil, rowAbsent, true
	case row.Kind() == pebble.InternalKeyKindSet || row.Kind() == pebble.InternalKeyKindSetWithDelete:
		return row.InPlaceValue(), rowFound, true
	}
	return nil, rowUnknown, true
}
