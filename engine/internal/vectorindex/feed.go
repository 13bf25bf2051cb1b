package vectorindex

import "sync"

// Feed tracks which part of a shard's change feed the indexes still need (see
// storage.Batch.AppendChange). An index with a graph needs all changes after its last checkpoint,
// or after the creation of the graph if there is no checkpoint yet. Other indexes do not need the
// feed.
type Feed struct {
	mu    sync.Mutex
	marks map[uint16]uint64 // log index by number of the vector name
}

func (f *Feed) set(number uint16, through uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.marks == nil {
		f.marks = map[uint16]uint64{}
	}
	f.marks[number] = through
}

func (f *Feed) drop(number uint16) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.marks, number)
}

// spare returns the log index up to which the change feed can be trimmed, because no vector index
// needs that part. The result is at most upTo.
func (f *Feed) spare(upTo uint64) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, mark := range f.marks {
		upTo = min(upTo, mark)
	}
	return upTo
}
