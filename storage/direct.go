package storage

import (
	"bytes"
	"errors"
	"hash/maphash"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// directReader looks up points and vectors in Pebble's tables without Pebble's block cache.
//
// A search reads scattered rows, which are hardly ever in that cache. For each of them, Pebble sets
// up an iterator in every level, allocates a block and evicts another one. That takes several times
// as long as the read itself, and leaves garbage. A direct read finds the block by a compact index
// (see directTable), and decodes it in a reused buffer.
//
// A direct read returns the same value as Pebble's Get, or gives up. Then the caller asks Pebble.
// So Pebble alone reports missing rows and damage. A read goes from the newest level to the oldest,
// so it meets the newest version of a row first, unless a memtable has the row. So it gives up
//
//   - during a commit,
//   - if its key was written since the last flush, or a range of shards' rows was deleted.
//
// An Import bypasses the memtables, but only adds rows that did not exist, so it hides no value.
type directReader struct {
	db       *pebble.DB
	options  *pebble.Options
	fs       vfs.FS
	dir      string // of the tables
	bytesMax int64  // for the indexes of all tables; they take their room from the block cache
	// Direct reads begin when the tables have more than tableBytesMin. Up to that size, most blocks
	// are in the cache.
	tableBytesMin uint64

	committing atomic.Int32 // number of running commits
	// These are sequence numbers of Pebble. Many keys share each element of written, which has the
	// last write to one of them.
	written      func() []atomic.Uint64 // allocates at the first call
	seed         maphash.Seed
	rangeDeleted atomic.Uint64
	flushed      atomic.Uint64 // the tables contain all writes up to this one

	changes atomic.Uint64 // how often Pebble has changed its set of tables
	view    atomic.Pointer[tableView]
	listing sync.Mutex // held while a view is replaced
	tables  sync.Map   // pebble.TableNum to *directTable; has all tables that may be open

	indexBytes, openTables atomic.Int64
	reads                  atomic.Uint64 // that did not give up
}

// tableView lists the tables at one moment.
type tableView struct {
	changes, flushed uint64 // at most the values of directReader at that moment
	// levels has the newest tables first. The tables of a level ascend and do not overlap. Each table
	// of Pebble's level 0 counts as a level.
	levels [][]*directTable
}

// memTableBytesPerMark determines the length of directReader.written. If the memtable is full of
// points with 768 components, one in sixteen reads gives up in vain.
const memTableBytesPerMark = 128

func markCount(po *pebble.Options) int64 { return int64(po.MemTableSize/memTableBytesPerMark + 1) }

// newDirectReader returns a reader for the database that will be opened with po, and adds itself to
// the listener of po. The caller must set the field db.
func newDirectReader(po *pebble.Options, fs vfs.FS, dir string, cacheBytes int64) *directReader {
	d := &directReader{options: po, fs: fs, dir: dir, bytesMax: cacheBytes / 8 * 7, tableBytesMin: uint64(cacheBytes),
		written: sync.OnceValue(func() []atomic.Uint64 { return make([]atomic.Uint64, markCount(po)) }),
		seed:    maphash.MakeSeed()}
	// Pebble calls these functions after its readers can see the change.
	listener := pebble.TeeEventListener(*po.EventListener, pebble.EventListener{
		FlushEnd: func(info pebble.FlushInfo) {
			if info.Err == nil && !info.Ingest {
				for _, table := range info.Output {
					raise(&d.flushed, uint64(table.LargestSeqNum))
				}
			}
			d.changes.Add(1)
		},
		TableIngested: func(pebble.TableIngestInfo) { d.changes.Add(1) },
		TableDeleted: func(info pebble.TableDeleteInfo) { // until then, the inputs of a compaction are right
			d.changes.Add(1)
			d.forget(pebble.TableNum(info.FileNum)) // an open file would keep its rows on the disk
		},
	})
	po.EventListener = &listener
	return d
}

// get calls decode with the value of a key, unless it gives up. The value is valid during decode.
// d may be nil.
func (d *directReader) get(key []byte, decode func(value []byte) error) (done bool, err error) {
	// Each commit that was visible before this check has left its marks.
	if d == nil || !isDirectKey(key) || d.committing.Load() > 0 {
		return false, nil
	}
	view := d.currentView()
	if view == nil || max(d.mark(key).Load(), d.rangeDeleted.Load()) > view.flushed {
		return false, nil
	}
	buffer := blockBuffers.Get().(*blockBuffer)
	defer buffer.release()
	for _, level := range view.levels {
		i := sort.Search(len(level), func(i int) bool { return !level[i].endsBefore(key) })
		if i == len(level) || bytes.Compare(level[i].smallest, key) > 0 {
			continue
		}
		switch value, result := level[i].get(d, key, buffer); result {
		case rowFound:
			d.reads.Add(1)
			return true, decode(value)
		case rowUnknown:
			return false, nil
		}
	}
	return false, nil
}

// isDirectKey reports whether the key belongs to a point or a vector.
func isDirectKey(key []byte) bool {
	sub := subOf(key)
	return sub == subPoint || sub == subVector
}

func (d *directReader) mark(key []byte) *atomic.Uint64 {
	written := d.written()
	return &written[maphash.Bytes(d.seed, key)%uint64(len(written))]
}

// commit calls apply, which must commit the batch, and marks the keys that the batch has written.
// All commits must use it.
func (d *directReader) commit(batch *pebble.Batch, apply func(*pebble.Batch, *pebble.WriteOptions) error,
	o *pebble.WriteOptions) error {
	d.committing.Add(1)
	defer d.committing.Add(-1)
	repr := batch.Repr() // Pebble writes the sequence number into it, but a large batch then forgets it
	if err := apply(batch, o); err != nil {
		return err
	}
	// A batch is flushed as a whole, so its first sequence number stands for all.
	number := uint64(batchrepr.ReadSeqNum(repr))
	for records := batchrepr.Read(repr); ; {
		switch kind, key, _, ok, err := records.Next(); {
		case !ok:
			return err
		case kind == pebble.InternalKeyKindRangeDelete && key[0] <= kindShard:
			raise(&d.rangeDeleted, number)
		case isDirectKey(key):
			raise(d.mark(key), number)
		}
	}
}

// raise sets n to the given value, unless it is larger already.
func raise(n *atomic.Uint64, to uint64) {
	for old := n.Load(); old < to && !n.CompareAndSwap(old, to); old = n.Load() {
	}
}

// currentView returns the present tables. It returns nil if direct reads are of no use, or if
// another goroutine is listing the tables.
func (d *directReader) currentView() *tableView {
	view := d.view.Load()
	if view == nil || view.changes != d.changes.Load() {
		if !d.listing.TryLock() {
			return nil
		}
		defer d.listing.Unlock()
		view = d.listTables()
		d.view.Store(view)
	}
	if len(view.levels) == 0 {
		return nil
	}
	return view
}

// listTables returns a new view, and forgets the tables that are not in it.
func (d *directReader) listTables() *tableView {
	view := &tableView{changes: d.changes.Load(), flushed: d.flushed.Load()}
	levels, err := d.db.SSTables()
	var size uint64
	for _, level := range levels {
		for i := range level {
			size += level[i].Size
		}
	}
	if err != nil || size <= d.tableBytesMin {
		levels = nil
	}
	live := map[pebble.TableNum]bool{}
	for depth, level := range levels {
		tables := make([]*directTable, len(level))
		for i := range level {
			tables[i], live[level[i].FileNum] = d.tableOf(&level[i], depth == len(levels)-1), true
		}
		if depth == 0 {
			slices.Reverse(tables)
			view.levels = slices.AppendSeq(view.levels, slices.Chunk(tables, 1))
		} else if len(tables) > 0 {
			view.levels = append(view.levels, tables)
		}
	}
	for number := range d.tables.Range {
		if !live[number.(pebble.TableNum)] {
			d.forget(number.(pebble.TableNum))
		}
	}
	return view
}

// tableOf returns the table that info describes. The caller holds d.listing.
func (d *directReader) tableOf(info *pebble.SSTableInfo, last bool) *directTable {
	if known, ok := d.tables.Load(info.FileNum); ok && known.(*directTable).last == last {
		return known.(*directTable)
	}
	d.forget(info.FileNum) // it may have moved to the last level
	table := newDirectTable(info, last)
	d.tables.Store(info.FileNum, table)
	return table
}

// forget closes a table. Reads that still need it give up.
func (d *directReader) forget(number pebble.TableNum) {
	if table, ok := d.tables.LoadAndDelete(number); ok {
		table.(*directTable).close()
	}
}

// close closes all tables. No read may be running. d may be nil.
func (d *directReader) close() {
	if d == nil {
		return
	}
	for number := range d.tables.Range {
		d.forget(number.(pebble.TableNum))
	}
}

// A table of the last level must leave 1/upperShare of the room to other tables. These are few, but
// without one of them, reads give up for all keys within its bounds.
const upperShare = 8

var errNoRoomForTable = errors.New("too many tables are open for direct reads")

// fits reports whether so many open tables with indexes of so many bytes are allowed, if the newest
// of them is in the last level or not.
func (d *directReader) fits(tables, bytes int64, last bool) bool {
	bytesMax, tablesMax := d.bytesMax, int64(openTablesMax)
	if last {
		bytesMax, tablesMax = bytesMax-bytesMax/upperShare, tablesMax-tablesMax/upperShare
	}
	return tables <= tablesMax && bytes <= bytesMax
}

// reserve takes room for the index of a table from the block cache, until release is called.
func (d *directReader) reserve(bytes int64, last bool) (release func(), err error) {
	uncount := func() {
		d.indexBytes.Add(-bytes)
		d.openTables.Add(-1)
	}
	if !d.fits(d.openTables.Add(1), d.indexBytes.Add(bytes), last) {
		uncount()
		return nil, errNoRoomForTable
	}
	giveBack := d.options.Cache.Reserve(int(bytes))
	return func() {
		giveBack()
		uncount()
	}, nil
}
