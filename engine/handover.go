package engine

import (
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/shard"
)

// retiredFor is how long a replaced collection stays readable for requests that have already found
// it. It is longer than any request may last. Afterwards the rows are deleted.
const retiredFor = 45 * time.Second

// handover holds the shards that belong to no collection while a snapshot replaces one: the new
// shards before the command is applied, and the old ones afterwards. It also holds the old shards
// of a collection that was spread, and the shards of deleted keys. The zero value is ready to use.
type handover struct {
	mu       sync.Mutex              // guards the fields below
	imported map[uint32]*shard.Shard // by id
	retired  []retiredCollection     // the oldest first
}

type retiredCollection struct {
	*catalog.Collection
	since time.Time
}

// keep stores loaded shards until Apply gives them to their collection.
func (h *handover) keep(shards []*shard.Shard) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.imported == nil {
		h.imported = map[uint32]*shard.Shard{}
	}
	for _, s := range shards {
		h.imported[s.ID] = s
	}
}

// take removes a shard that keep has stored, and returns it. It returns nil if there is none.
func (h *handover) take(id uint32) *shard.Shard {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.imported[id]
	delete(h.imported, id)
	return s
}

// retire keeps a replaced collection for requests that have already found it.
func (h *handover) retire(c *catalog.Collection) {
	for _, s := range c.Shards {
		for _, x := range s.Indexes() {
			x.Stop() // stops the background work; searches continue
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.retired = append(h.retired, retiredCollection{c, time.Now()})
}

// takeDue removes the collections that have been retired long enough, and returns them.
func (h *handover) takeDue(now time.Time) (due []*catalog.Collection) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for len(h.retired) > 0 && now.Sub(h.retired[0].since) >= retiredFor {
		due = append(due, h.retired[0].Collection)
		h.retired = h.retired[1:]
	}
	return due
}

// eachRetired calls fn for each shard of the retired collections.
func (h *handover) eachRetired(fn func(*shard.Shard)) {
	h.mu.Lock()
	retired := slices.Clone(h.retired)
	h.mu.Unlock()
	for _, c := range retired {
		for _, s := range c.Shards {
			fn(s)
		}
	}
}

// releaseRetired drops the collections that have been retired long enough.
func (db *DB) releaseRetired(now time.Time) error {
	for _, c := range db.handover.takeDue(now) {
		for _, s := range c.Shards {
			if err := db.dropRows(s.ID, 1); err != nil {
				return err
			}
		}
		db.release(c)
	}
	return nil
}
