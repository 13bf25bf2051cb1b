package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/engine/memory"
	"github.com/vectord/vectord/engine/schema"
	"github.com/vectord/vectord/internal/requests"
	"github.com/vectord/vectord/internal/slow"
)

// SearchMemories returns the memories that match a query, best first. Equal scores are ordered by
// id.
//
// If only similarity counts, this is an ordinary search for points. If recency or importance count
// too, all matching memories are scored. If more than vectord.MaxMemoryCandidates memories match,
// only that many are scored. An ordinary search chooses the most similar ones for this.
func (db *DB) SearchMemories(ctx context.Context, name string, q vectord.MemoryQuery) ([]vectord.MemoryHit, error) {
	began := time.Now()
	hits, err := steadily(ctx, db, func() ([]vectord.MemoryHit, error) { return db.memories.Search(ctx, name, q) })
	db.searched(began, err, func() slow.Search {
		return db.describe(name, slow.SearchedMemories, &vectord.Query{Filter: q.Filter, Limit: q.Limit, Using: q.Using}, len(hits))
	})
	if err == nil && q.Touch && len(hits) > 0 {
		ids := make([]vectord.PointID, len(hits))
		for i := range hits {
			ids[i] = hits[i].ID
		}
		_, err = db.TouchMemories(ctx, name, ids)
	}
	return hits, err
}

// ListMemories returns a page of the matching memories, the newest first.
func (db *DB) ListMemories(ctx context.Context, name string, l vectord.MemoryList) (vectord.MemoryPage, error) {
	return steadily(ctx, db, func() (vectord.MemoryPage, error) { return db.memories.List(ctx, name, l) })
}

// MemoryHistory returns a memory, the memories that it has replaced, and the memories that have
// replaced it. The newest comes first. If the memory does not exist, the result is empty. The
// history does not continue beyond a deleted memory.
func (db *DB) MemoryHistory(ctx context.Context, name string, id vectord.PointID) ([]vectord.Record, error) {
	return steadily(ctx, db, func() ([]vectord.Record, error) { return db.memories.History(ctx, name, id) })
}

// TouchMemories records one use of each memory and returns how many of them exist.
func (db *DB) TouchMemories(ctx context.Context, name string, ids []vectord.PointID) (int, error) {
	return db.changeMemories(ctx, name, ids, anyWrite.Touch)
}

// PinMemories pins memories, or unpins them, and returns how many of them exist. A pinned memory no
// longer expires, even after it was unpinned.
func (db *DB) PinMemories(ctx context.Context, name string, ids []vectord.PointID, pinned bool) (int, error) {
	return db.changeMemories(ctx, name, ids, func(w anyWrite, ctx context.Context, ids []vectord.PointID) (int, error) {
		return w.Pin(ctx, ids, pinned)
	})
}

func (db *DB) changeMemories(ctx context.Context, name string, ids []vectord.PointID,
	change func(w anyWrite, ctx context.Context, ids []vectord.PointID) (int, error)) (int, error) {
	return steadily(ctx, db, func() (int, error) { return db.changeMemoriesOnce(ctx, name, ids, change) })
}

func (db *DB) changeMemoriesOnce(ctx context.Context, name string, ids []vectord.PointID,
	change func(w anyWrite, ctx context.Context, ids []vectord.PointID) (int, error)) (int, error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return 0, err
	}
	if len(ids) == 0 || len(ids) > vectord.MaxBatchPoints {
		return 0, vectord.Errorf(vectord.KindUnprocessable, "ids: %d ids, expected from 1 to %d",
			len(ids), vectord.MaxBatchPoints)
	}
	if err := db.checkStrictWrite(ctx, col, []vectord.Operation{{Kind: vectord.OpSetPayload}}); err != nil {
		return 0, err
	}
	ids = slices.Clone(ids)
	slices.SortFunc(ids, vectord.PointID.Compare)
	ids = slices.Compact(ids)
	return change(db.writeTo(col, "", 0), ctx, ids)
}

// ForgetMemories deletes the selected memories and returns how many there were.
func (db *DB) ForgetMemories(ctx context.Context, name string, s vectord.MemorySelector) (int, error) {
	return steadily(ctx, db, func() (int, error) { return db.forgetMemories(ctx, name, s) })
}

func (db *DB) forgetMemories(ctx context.Context, name string, s vectord.MemorySelector) (int, error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return 0, err
	}
	if err := s.Check(); err != nil {
		return 0, err
	}
	if s.History {
		if s.IDs, err = db.memories.WithHistory(ctx, name, s.IDs); err != nil {
			return 0, err
		}
		s.History = false // the shards of a placed collection need not look up the history again
	}
	f := memory.SelectedMemories(s.Scope, s.Kind, s.AllUsers || s.IDs != nil)
	if s.IDs == nil && !s.IncludePinned {
		f.MustNot = append(f.MustNot, memory.OnField("pinned", vectord.FieldCondition{
			Match: &vectord.Match{Value: &vectord.Scalar{Kind: vectord.ScalarBool, Bool: true}}}))
	}
	f = schema.Both(f, s.Filter)
	if _, err := col.CompileFilter(f); err != nil {
		return 0, err
	}
	if err := db.checkStrictWrite(ctx, col, []vectord.Operation{{Kind: vectord.OpDelete, Filter: f}}); err != nil {
		return 0, err
	}
	return db.writeTo(col, "", 0).Forget(ctx, s, f)
}

// memoryCommitMax bounds how long a lock is held for a command whose client has gone.
const memoryCommitMax = time.Minute

// holding runs a commit while the caller holds locks, and frees these locks afterwards. If ctx ends
// during the commit, holding returns at once, but the commands may still take effect. The locks
// then stay held until the commit has ended, because no other write may decide based on memories
// that are about to change.
func holding(ctx context.Context, release func(), commit func(ctx context.Context) error) error {
	outcome := make(chan error, 1)
	go func() {
		defer release()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), memoryCommitMax)
		defer cancel()
		outcome <- commit(ctx)
	}()
	select {
	case err := <-outcome:
		return err
	case <-ctx.Done():
		return vectord.Errorf(vectord.KindTimeout, "the outcome is unknown, the write may still take effect: %v", ctx.Err())
	}
}

// StoreMemories writes memories. If dedup is not nil, each memory is first compared with the other
// memories of its scope, and dedup says what happens if one of them is similar. If dedup is nil,
// all memories are written. The results are in the order of the memories.
//
// If the collection has one shard, everything is one command unless it is too large. Otherwise each
// shard first gets the changes that do not depend on other shards. When these are durable, further
// commands mark the memories that were superseded by a memory of another shard. So no memory is
// ever marked before its successor exists.
func (db *DB) StoreMemories(ctx context.Context, name string, memories []vectord.Memory,
	dedup *vectord.MemoryDedup, o vectord.WriteOptions) ([]vectord.MemoryResult, error) {
	return steadily(ctx, db, func() ([]vectord.MemoryResult, error) {
		w, err := db.newMemoryWrite(ctx, name, memories, dedup, o.IdempotencyKey)
		if err != nil {
			return nil, err
		}
		return db.writeTo(w.Collection, o.IdempotencyKey, w.Fingerprint).Store(ctx, w)
	})
}

// prepareMemories does everything that StoreMemories does before it proposes a command. It is for
// callers that commit the memories together with something else. It returns the operations that
// store the memories, and the results to return after the commit. If dedup is given, the scopes of
// the memories stay locked until the caller calls release. The caller does so when it knows the
// outcome of its commit, or when it gives up.
//
// The operations are meant for a command, not for Write: texts are already embedded, and operations
// that mark another memory carry ids and a filter. Apply does not refuse these operations, unless
// the vector names of the collection have changed. An operation that marks a memory as superseded
// comes after the one that writes its successor.
func (db *DB) prepareMemories(ctx context.Context, name string, memories []vectord.Memory,
	dedup *vectord.MemoryDedup) (ops []vectord.Operation, results []vectord.MemoryResult, release func(), err error) {
	w, err := db.newMemoryWrite(ctx, name, memories, dedup, "")
	if err != nil {
		return nil, nil, nil, err
	}
	if release, err = w.Lock(ctx); err != nil {
		return nil, nil, nil, err
	}
	if ops, err = w.Decide(ctx); err != nil {
		release()
		return nil, nil, nil, err
	}
	return ops, w.Results, release, nil
}

// newMemoryWrite checks the memories and embeds their texts. It changes no memories.
func (db *DB) newMemoryWrite(ctx context.Context, name string, memories []vectord.Memory,
	dedup *vectord.MemoryDedup, key string) (*memory.Write, error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return nil, err
	}
	w, upsert, err := db.memories.NewWrite(col, memories, dedup, key)
	if err != nil {
		return nil, err
	}
	ops := []vectord.Operation{upsert}
	if err := db.prepareUpsert(ctx, col, ops); err != nil {
		return nil, err
	}
	if err := db.indexMemories(ctx, col); err != nil {
		return nil, err
	}
	w.SetPoints(ops[0].Points)
	return w, nil
}

// indexMemories creates the payload indexes that memories need, before the collection's first
// memory is written. With indexes on the fields of scopes, a search for the memories of a scope
// does not scan all points. The index on the creation time is used to list memories. If one of the
// scope fields already has an index, indexMemories does not index the other scope fields. If the
// collection has strict limits, indexMemories creates no index at all.
func (db *DB) indexMemories(ctx context.Context, col *catalog.Collection) error {
	if col.Strict().Mode() != nil {
		return nil
	}
	missing := []string{}
	scopes := vectord.MemoryScope{}.Keys()
	for _, key := range scopes {
		if col.Fields.ByName(key.Path) == nil {
			missing = append(missing, key.Path)
		}
	}
	if len(missing) < len(scopes) {
		missing = nil
	}
	if col.Fields.ByName(memory.CreatedPath) == nil {
		missing = append(missing, memory.CreatedPath)
	}
	if len(col.Fields)+len(missing) > vectord.MaxFieldIndexes {
		return nil
	}
	for _, path := range missing {
		schema := vectord.FieldSchema{Type: vectord.FieldKeyword}
		if path == memory.CreatedPath {
			schema.Type = vectord.FieldDatetime
		}
		if _, err := db.CreateFieldIndex(ctx, col.Name, path, schema, false); err != nil {
			return fmt.Errorf("payload index on %s: %w", path, err)
		}
	}
	return nil
}

// Store implements anyWrite. The scopes are locked until the outcome is known.
func (p *proposal) Store(ctx context.Context, w *memory.Write) ([]vectord.MemoryResult, error) {
	release, err := w.Lock(ctx)
	if err != nil {
		return nil, err
	}
	var ops []vectord.Operation
	done, err := p.repeatedStore(ctx, w)
	if err == nil && !done {
		ops, err = w.Decide(ctx)
	}
	if err == nil && !done && p.key != "" {
		p.answer, err = json.Marshal(w.Results)
	}
	if err != nil || done {
		release()
		return w.Results, err
	}
	if err := holding(ctx, release, func(ctx context.Context) error { return p.commit(ctx, w, ops) }); err != nil {
		return nil, err
	}
	w.Count()
	return w.Results, nil
}

// repeatedStore reports whether the request was already completed under its idempotency key. If so,
// it sets w.Results to the results of the first attempt.
func (p *proposal) repeatedStore(ctx context.Context, w *memory.Write) (done bool, err error) {
	if p.key == "" {
		return false, nil
	}
	p.receipt = commands.ReceiptKey(p.collection.ID, p.key)
	// Always record the key in the first shard, because a repeated request cannot know to which
	// shards the first attempt wrote.
	p.noting = p.collection.Shards[:1]
	if done, err = p.repeated(ctx); err != nil || !done {
		return done, err
	}
	if err = json.Unmarshal(p.repeatedAnswer, &w.Results); err != nil {
		err = vectord.Errorf(vectord.KindUnprocessable, "this idempotency key was used for another request before")
	}
	return true, err
}

// commit proposes the operations that w.Decide returned.
func (p *proposal) commit(ctx context.Context, w *memory.Write, ops []vectord.Operation) error {
	steps := [][]vectord.Operation{ops}
	if len(w.Collection.Shards) > 1 {
		// First apply the changes that do not depend on another shard, then the changes that do.
		// The idempotency key is recorded last, when everything else is durable.
		steps = [][]vectord.Operation{nil, nil, nil}
		for _, op := range ops {
			step := 0
			if op.Kind != vectord.OpUpsert && w.FollowsAnother(op.IDs[0]) {
				step = 1
			}
			steps[step] = append(steps[step], op)
		}
	}
	for i, step := range steps {
		last := i == len(steps)-1
		if len(step) == 0 && (!last || len(p.noting) == 0) {
			continue
		}
		if _, err := p.propose(ctx, step, last); err != nil {
			return err
		}
	}
	return nil
}

// Touch implements anyWrite.
func (p *proposal) Touch(ctx context.Context, ids []vectord.PointID) (int, error) {
	return p.change(ctx, ids, func(found []vectord.Memory) ([]vectord.Operation, error) {
		return memory.Touches(found, vectord.Datetime(p.db.now()*1000))
	})
}

// Pin implements anyWrite.
func (p *proposal) Pin(ctx context.Context, ids []vectord.PointID, pinned bool) (int, error) {
	return p.change(ctx, ids, func(found []vectord.Memory) ([]vectord.Operation, error) {
		return memory.Pins(found, pinned), nil
	})
}

// change proposes operations on existing memories, and returns how many memories exist.
func (p *proposal) change(ctx context.Context, ids []vectord.PointID,
	operations func(found []vectord.Memory) ([]vectord.Operation, error)) (int, error) {
	// A write with dedup can change the same fields while it holds the locks of the scopes. So take
	// these locks here too. The first read only finds out the scopes. The memories are read again
	// when the locks are held.
	found, err := p.db.memories.Read(ctx, p.collection, ids)
	if err != nil || len(found) == 0 {
		return 0, err
	}
	scopes := make([]vectord.MemoryScope, len(found))
	for i := range found {
		scopes[i] = found[i].Scope
	}
	release, err := p.db.memories.Locks.Lock(ctx, p.collection.ID, scopes)
	if err != nil {
		return 0, err
	}
	changed := 0
	err = holding(ctx, release, func(ctx context.Context) error {
		found, err := p.db.memories.Read(ctx, p.collection, ids)
		if err != nil || len(found) == 0 {
			return err
		}
		ops, err := operations(found)
		if err != nil {
			return err
		}
		changed = len(found)
		_, err = p.propose(ctx, ops, true)
		return err
	})
	if err != nil {
		return 0, err
	}
	return changed, nil
}

// Forget implements anyWrite.
func (p *proposal) Forget(ctx context.Context, s vectord.MemorySelector, f *vectord.Filter) (int, error) {
	op := vectord.Operation{Kind: vectord.OpDelete, Filter: f}
	var err error
	if s.IDs != nil {
		op.IDs = s.IDs
		_, err = p.propose(ctx, []vectord.Operation{op}, true)
	} else {
		sending, cancel := requests.Linger(ctx) // the other shards of a placed collection get the same request
		defer cancel()
		var r vectord.UpdateResult
		if r, err = p.proposeFiltered(sending, op, true); err == nil && r.Pending {
			p.deleted, err = p.db.awaitPending(ctx, p.collection.ID, r.OperationID)
		}
	}
	p.db.metrics.memories.Forgotten.Add(float64(p.deleted))
	return p.deleted, err
}
