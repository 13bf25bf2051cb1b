package memories

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/internal/reqctx"
)

// Write is one attempt of a request that writes memories. DESIGN.md explains its steps.
//
// The caller makes it with NewWrite, gives it the vectors with SetPoints, and then calls Store or
// Prepare once.
type Write struct {
	Collection *catalog.Collection
	Results    []api.MemoryResult // one for each memory, after the write has succeeded

	of          *Memories
	items       []memoryItem
	positions   map[api.PointID]int // of the items, by their ids
	dedup       *api.MemoryDedup    // with its defaults set; nil: none
	key         string              // the idempotency key; may be empty
	fingerprint uint64              // hash of the request, if it has a key
	skipsKey    string              // see skips.go; empty if the request needs no such record
	part        *api.Filter         // selects the stored memories that count; nil: all, see tenants.go
	inTask      bool                // the write is part of a task's completion

	// Set while the locks are held:
	now          int64                         // the time of this attempt, in milliseconds
	stored       map[api.PointID]*storedMemory // see stored.go
	plan         plan                          // made by this attempt, or by an earlier one
	earlierSkips []api.MemoryResult            // the record under skipsKey, or nil
}

// memoryItem is one memory of a write.
type memoryItem struct {
	memory api.Memory
	point  api.Point // its payload is set last; its vector has the form that the collection stores

	passages   *relevance.Passages // nil unless the server has embedded a long text
	tenant     string              // that its metadata names in a request without a tenant
	truncated  bool                // see api.MemoryResult
	chosenID   bool                // the client has chosen the id
	correction bool                // the client has named the memory that this one supersedes

	hasDefaultExpiry bool // the expiry is the collection's, and yields to an inherited pin

	existing      *api.Memory // the same memory, if it is stored under this id already
	existingBytes int         // the size of its payload
	written       bool        // the write stores this memory

	// rival is the memory with which another request has superseded one of this memory's
	// predecessors since the decision. Only a repetition finds one.
	rival *api.PointID

	// Only with dedup:
	search     *query.Search // compares other vectors with the vector of this memory
	duplicates []duplicate   // among the stored memories, the most similar first
}

// Writers returns a Writer for the collection of a write. The Writer records what it commits under
// an idempotency key, unless the key is empty. The fingerprint identifies the request.
type Writers func(key string, fingerprint uint64) Writer

// Store writes the memories, or completes an earlier attempt with the same idempotency key. It sets
// w.Results.
func (w *Write) Store(ctx context.Context, writers Writers) error {
	ctx = reqctx.Deciding(ctx)
	release, err := w.lock(ctx)
	if err != nil {
		return err
	}

	earlier, err := w.readProgress(ctx, writers)
	if err != nil || earlier.done {
		release()
		w.Results = earlier.results
		return err
	}

	ops, err := w.remainingOperations(ctx, writers, earlier.plan)
	if err != nil {
		release()
		return err
	}

	err = reqctx.Hold(ctx, release, func(ctx context.Context) error {
		if earlier.plan != nil {
			return earlier.complete(ctx, ops)
		}
		return w.commit(ctx, writers, earlier.request, ops)
	})
	if err != nil {
		return err
	}

	w.Results = w.plan.results()
	for _, result := range w.Results {
		w.of.metrics.stored.WithLabelValues(string(result.Outcome)).Inc()
	}
	return nil
}

// remainingOperations follows the plan of an earlier attempt, or decides if there is none.
func (w *Write) remainingOperations(ctx context.Context, writers Writers, recorded *plan) (operations, error) {
	if recorded != nil {
		return w.follow(ctx, recorded)
	}
	if err := w.readSkips(ctx, writers); err != nil {
		return operations{}, err
	}
	return w.decide(ctx)
}

// commit applies the operations of an attempt that has decided. request is the Writer for the
// request's own key.
func (w *Write) commit(ctx context.Context, writers Writers, request Writer, ops operations) error {
	if err := w.recordSkips(ctx, writers); err != nil {
		return err
	}

	needsPlan := w.key != "" && !ops.empty() && !request.FitsOneCommand(ops.bytes)
	if needsPlan {
		return w.commitWithPlan(ctx, writers, request, ops)
	}

	changes := Changes{Steps: [][]api.Operation{ops.upserts, slices.Concat(ops.extensions, ops.marks)}}
	if w.key != "" {
		var err error
		if changes.Result, err = json.Marshal(w.plan.results()); err != nil {
			return err
		}
	}
	_, err := request.Commit(ctx, changes)
	return err
}

// Progress reports whether an earlier attempt has recorded a plan, and whether one has completed
// the request. In that case it sets w.Results. It changes nothing, and needs no points.
func (w *Write) Progress(ctx context.Context, writers Writers) (planned, done bool, err error) {
	earlier, err := w.readProgress(ctx, writers)
	w.Results = earlier.results
	return earlier.plan != nil, earlier.done, err
}

// Prepare is like Store for a task's completion, which commits the operations itself. The scopes
// stay locked until the caller knows the outcome or gives up, and calls release.
func (w *Write) Prepare(ctx context.Context) (_ []api.Operation, release func(), err error) {
	ctx = reqctx.Deciding(ctx)
	w.inTask = true
	release, err = w.lock(ctx)
	if err != nil {
		return nil, nil, err
	}

	ops, err := w.decide(ctx)
	if err != nil {
		release()
		return nil, nil, err
	}

	w.Results = w.plan.results()
	return slices.Concat(ops.upserts, ops.extensions, ops.marks), release, nil
}

// lock locks the ids that the client has chosen, and the scopes of all memories whose outcome
// depends on stored ones. A correction may leave its scope out, so lock first lets it inherit.
func (w *Write) lock(ctx context.Context) (release func(), err error) {
	w.resetStored()
	if err := w.inherit(ctx); err != nil {
		return nil, err
	}

	var scopes []api.MemoryScope
	var ids []api.PointID
	for i := range w.items {
		item := &w.items[i]
		if w.dedup != nil || item.correction || item.chosenID {
			scopes = append(scopes, item.memory.Scope)
		}
		if item.chosenID {
			ids = append(ids, item.point.ID)
		}
	}
	for _, corrected := range w.stored { // its scope may be narrower than that of its correction
		if corrected != nil {
			scopes = append(scopes, corrected.Scope)
		}
	}

	release, err = w.of.lock(ctx, w.Collection, scopes, ids...)
	w.resetStored() // the memories may have changed before they were locked
	return release, err
}
