package memories

import (
	"context"
	"encoding/json"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/internal/reqctx"
)

// Write is the state of one request that writes memories.
type Write struct {
	of          *Memories
	Collection  *catalog.Collection
	dedup       *api.MemoryDedup // with its defaults set
	keyed       bool             // the request has an idempotency key
	prepared    bool             // it is part of a completion
	among       *api.Filter      // in the DB of a shard: see query.DuplicatesRequest
	Fingerprint uint64           // hash of the request, if it has a key

	// Set by lock and decide:
	now     int64
	items   []memoryItem
	stored  map[api.PointID]*storedMemory // stored memories that the write may change
	Results []api.MemoryResult

	corrected []api.PointID // set by compare, see query.DuplicatesRequest
}

// memoryItem is one memory of a write.
type memoryItem struct {
	memory api.Memory
	point  api.Point // its payload is set later; its vector has the form that the collection stores

	passages  *relevance.Passages // nil unless the server has embedded a long text
	truncated bool                // see api.MemoryResult
	chosen    bool                // the client has chosen the id
	before    *api.Memory         // the stored memory with this id, which has the same text; nil: none

	// Only with dedup:
	near       *query.Search // compares other vectors with the vector of this memory
	duplicates []duplicate   // similar stored memories
	written    bool          // the memory will be written
}

// Store decides the outcomes of the memories, writes them, and sets w.Results. Their points must be
// set. The new memories come first, so none is marked as superseded before its successor exists.
//
// With an idempotency key, the ids of the memories depend only on the request. So if it was applied
// in part and is repeated, it writes the same memories.
func (w *Write) Store(ctx context.Context, to Writer) error {
	ctx = reqctx.Deciding(ctx)
	release, err := w.lock(ctx)
	if err != nil {
		return err
	}
	changes, done, err := w.changes(ctx, to)
	if done || err != nil {
		release()
		return err
	}
	err = reqctx.Hold(ctx, release, func(ctx context.Context) error {
		_, err := to.Commit(ctx, changes)
		return err
	})
	if err != nil {
		return err
	}
	for i := range w.Results {
		w.of.metrics.stored.WithLabelValues(string(w.Results[i].Outcome)).Inc()
	}
	return nil
}

// changes returns what Store must commit, unless an earlier attempt has done so.
func (w *Write) changes(ctx context.Context, to Writer) (c Changes, done bool, err error) {
	if done, err := w.Stored(ctx, to); done || err != nil {
		return c, done, err
	}
	ops, err := w.decide(ctx)
	if err != nil {
		return c, false, err
	}
	c = Changes{Steps: commands.UpsertsFirst(ops), Identify: w.decisions}
	if w.keyed {
		c.Result, err = json.Marshal(w.Results)
	}
	return c, false, err
}

// Stored reports whether an earlier attempt has completed the request, and sets w.Results if so. It
// changes nothing, and needs no points.
func (w *Write) Stored(ctx context.Context, to Writer) (done bool, err error) {
	result, done, err := to.RecordedResult(ctx)
	if done && err == nil && json.Unmarshal(result, &w.Results) != nil {
		err = commands.ErrKeyReused
	}
	return done, err
}

// Prepare is like Store for a caller that commits the operations together with something else. The
// scopes stay locked until it calls release, when it knows the outcome or gives up.
func (w *Write) Prepare(ctx context.Context) (ops []api.Operation, release func(), err error) {
	ctx, w.prepared = reqctx.Deciding(ctx), true
	if release, err = w.lock(ctx); err != nil {
		return nil, nil, err
	}
	if ops, err = w.decide(ctx); err != nil {
		release()
		return nil, nil, err
	}
	return ops, release, nil
}

// lock locks the ids that the client has chosen, and the scopes of the new memories whose outcome
// depends on stored memories. With dedup, these are all new memories. Without dedup, these are the
// memories that supersede a stored memory, or may exist under their chosen id.
func (w *Write) lock(ctx context.Context) (release func(), err error) {
	w.begin()
	if err := w.inherit(ctx); err != nil {
		return nil, err
	}
	var scopes []api.MemoryScope
	var ids []api.PointID
	for i := range w.items {
		item := &w.items[i]
		if w.dedup != nil || item.memory.Supersedes != nil || item.chosen {
			scopes = append(scopes, item.memory.Scope)
		}
		if item.chosen {
			ids = append(ids, item.point.ID)
		}
	}
	for _, old := range w.stored { // a correction may have a wider scope
		scopes = append(scopes, old.Scope)
	}
	return w.of.lock(ctx, w.Collection, scopes, ids...)
}

// begin clears the cache w.stored, so that stored memories are read again.
func (w *Write) begin() {
	w.now = w.of.reader.Now()
	w.stored = map[api.PointID]*storedMemory{}
}
