package storage

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/vectord/vectord/internal/durable"
)

// Left alone, Pebble rewrites each row of a large load four times or more. This file has the two
// things that the store does about it.
//
// New vectors get ascending slots, so a table that has nothing else overlaps no older table. Pebble
// moves such a table from level to level without rewriting it. So tables end at the borders of each
// stream that gets many writes. Other streams share their tables, because thousands of small
// collections must not turn each flush into thousands of files.
//
// Tables also end before and after the keys of all shards. Each commit writes an applied index,
// which sorts before these keys, and tasks sort after them. A table with both would overlap all
// points, so a start or a few tasks would make Pebble rewrite a level of them.
//
// Pebble must merge points with random ids. While writes keep coming, the store defers compactions,
// so that one of them merges several flushes.

const (
	// A stream gets its own tables if it has 1/streamsMax of the latest bytes.
	streamsMax = 32
	// The store chooses borders several times while it fills a memtable. So even the first flush has
	// them. One table across all streams would make Pebble rewrite the vectors of later flushes.
	bordersPerMemTable = 2
	// The store defers compactions each time that it has committed deferBytes. The disk must have
	// deferRoom times the space that the waiting flushes may take.
	deferBytes = 2 << 20
	deferRoom  = 4

	// After a row of more than largeRowBytes, the next batch waits up to mergeWaitMax until level 0
	// has few sublevels, but it always accepts largeRowSublevelsMin. See awaitMerges.
	largeRowBytes        = 2 << 20
	largeRowSublevelsMin = 2
	mergeWaitMax         = 3 * time.Second
)

// shardBorders enclose the keys of all shards.
var shardBorders = [][]byte{{kindShard}, {kindShard + 1}}

// stream names the points of a shard, or the vectors of a set.
type stream struct {
	set    VectorSet // for points, the number is 0
	points bool
}

func (s stream) prefix() []byte {
	if s.points {
		return shardPrefix(s.set.Shard, subPoint)
	}
	return s.set.prefix()
}

// load watches what the latest commits have written.
type load struct {
	memTableBytes int
	borders       atomic.Pointer[[][]byte] // the keys before which tables end, ascending; nil: shardBorders
	largeRow      atomic.Int64             // size of a large row for which no batch has waited yet; 0: none

	mu         sync.Mutex     // guards the fields below
	streams    map[stream]int // bytes that each stream has got since the borders were chosen
	total      int            // bytes committed since then
	sinceDefer int            // bytes committed since add last returned true
}

// countStream notes that the batch writes so many bytes to a stream.
func (b *Batch) countStream(s stream, size int) {
	if b.streams == nil {
		b.streams = map[stream]int{}
	}
	b.streams[s] += size
}

// noteCommit adapts the store to a batch of the given size that is about to be committed.
func (s *Store) noteCommit(streams map[stream]int, size int) {
	if !s.load.add(streams, size) {
		return
	}
	if free, ok := s.DiskAvailable(); !ok || free >= uint64(s.load.memTableBytes)*durable.DeferredFlushesMax*deferRoom+tightBytes {
		s.db.DeferCompactions()
	}
}

// awaitMerges slows down the writers of large rows until compactions have caught up. Each scan and
// each compaction holds one block of every sublevel in memory, and a block is at least as large as
// its row. With twenty sublevels, rows of 16 MiB would make each of them take 320 MiB. So these
// blocks may only take as much as two memtables.
func (s *Store) awaitMerges() {
	row := int(s.load.largeRow.Swap(0))
	if row == 0 || s.users.enter() != nil {
		return
	}
	defer s.users.leave()
	s.db.AwaitSublevels(max(2*s.load.memTableBytes/row, largeRowSublevelsMin), mergeWaitMax)
}

// add counts a batch of the given size. It returns true after every deferBytes.
func (l *load) add(streams map[stream]int, size int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.streams == nil {
		l.streams = map[stream]int{}
	}
	for s, n := range streams {
		l.streams[s] += n
	}
	if l.total += size; l.total >= l.memTableBytes/bordersPerMemTable {
		l.chooseBorders()
	}
	if l.sinceDefer += size; l.sinceDefer < deferBytes {
		return false
	}
	l.sinceDefer = 0
	return true
}

// chooseBorders publishes the borders of the largest streams, and begins to count anew. The caller
// holds mu.
func (l *load) chooseBorders() {
	borders := slices.Clone(shardBorders)
	for s, n := range l.streams {
		if n >= l.total/streamsMax {
			prefix := s.prefix()
			borders = append(borders, prefix, prefixEnd(prefix))
		}
	}
	slices.SortFunc(borders, bytes.Compare)
	l.borders.Store(&borders)
	l.streams, l.total = nil, 0
}

// tableEnd implements pebble.SpanPolicyFunc. It returns the first border after a table's first key.
func (l *load) tableEnd(first []byte) (_ pebble.SpanPolicy, end []byte, _ error) {
	borders := shardBorders
	if chosen := l.borders.Load(); chosen != nil {
		borders = *chosen
	}

	if i := slices.IndexFunc(borders, func(b []byte) bool { return bytes.Compare(b, first) > 0 }); i >= 0 {
		end = borders[i]
	}
	return pebble.SpanPolicy{}, end, nil
}
