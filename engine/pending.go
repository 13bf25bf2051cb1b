package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/storage"
)

// A write by filter that does not fit in one command becomes a pending write: its command only
// stores the operation. From then on the write is part of the replicated state, so no timeout,
// restart or election can stop it. The leader finds the matching points and proposes commands that
// change them, a part at a time. A new leader simply looks for the points again.
//
// Later writes do not wait. Each of them first applies the pending writes to its own points, and a
// pending write skips points that were written after it (see shard.Pending). So the result is the
// same as if the write had changed all points at once. Only reads can see it half done.

const (
	// endedMax is how many outcomes of ended writes are kept for the requests that wait for them.
	endedMax = 2 * pendingMax
	// pendingBackoff is the time between two attempts to continue a write after an error.
	pendingBackoff = time.Second
)

// pendingWrites are the pending writes of a DB, the oldest first.
type pendingWrites struct {
	applied []pendingWrite // as of the last entry; only Apply uses it
	changes broadcast      // sent when shown has changed

	turns admission.Turns[uint32] // of the writes that wait for room, by collection

	mu    sync.Mutex     // guards the fields below
	shown []pendingWrite // as of the last commit; replaced, never changed
	ended []endedWrite
}

type pendingWrite struct {
	*shard.Pending
	progress
	collection uint32
	bytes      int // of the stored form
}

// progress is the part of a pending write that changes. It has its own entry in the catalog.
type progress struct {
	Done int `json:"done"`
	Left int `json:"left"` // -1: unknown
	// Refusal says why the write has skipped a point, for the first such point.
	Refusal string `json:"refusal,omitzero"`
}

// storedWrite is the entry of a pending write in the catalog.
type storedWrite struct {
	Index      uint64       `json:"index"`
	Time       int64        `json:"time"`
	Collection catalog.Meta `json:"collection"` // as it was then, without metadata and other shard keys
	Command    []byte       `json:"command"`    // a FilteredWrite
}

// shards returns the value of shard.Pending.Shards.
func (w *storedWrite) shards() (numbers []uint32) {
	if len(w.Collection.Keys) == 0 {
		return nil
	}
	for _, s := range w.Collection.Shards {
		numbers = append(numbers, s.ID)
	}
	return numbers
}

type endedWrite struct {
	index uint64
	done  int
	err   error
}

const progressSuffix = "/progress"

// pendingKey returns the key of a write in the catalog. The keys sort like the indexes.
func pendingKey(index uint64) string { return fmt.Sprintf("%s%020d", catalog.MetaPendingPrefix, index) }

// pendingOf returns the writes of one collection.
func pendingOf(all []pendingWrite, collection uint32) (of []*shard.Pending) {
	for i := range all {
		if all[i].collection == collection {
			of = append(of, all[i].Pending)
		}
	}
	return of
}

// positionOf returns the position of the write with this log index, or -1.
func positionOf(all []pendingWrite, index uint64) int {
	return slices.IndexFunc(all, func(w pendingWrite) bool { return w.Index == index })
}

// changesMatches reports whether a write can make points match a filter that they do not match yet.
func changesMatches(p *shard.Pending) bool { return p.Kind() != api.OpDelete }

// committed returns the pending writes as readers see them.
func (p *pendingWrites) committed() []pendingWrite {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.shown
}

// of returns the committed writes of a collection.
func (p *pendingWrites) of(collection uint32) []*shard.Pending {
	return pendingOf(p.committed(), collection)
}

// describe returns the committed writes of a collection for its info.
func (p *pendingWrites) describe(collection uint32) (all []api.PendingWrite) {
	for _, w := range p.committed() {
		if w.collection != collection {
			continue
		}
		d := api.PendingWrite{OperationID: w.Index, Operation: w.Kind().String(), AcceptedAt: api.Timestamp(w.Time), Done: w.Done}
		if w.Left >= 0 {
			d.Left = &w.Left
		}
		all = append(all, d)
	}
	return all
}

// AwaitWrites waits until a pending write by filter has ended. If id is 0, it waits for all writes
// that the collection has accepted so far, in all its shards. If ctx ends first, the error has
// CodeWritePending. Other replicas may apply the end of a write a moment later.
func (co *Coordinator) AwaitWrites(ctx context.Context, name string, id uint64) error {
	col, err := co.catalog.Resolve(name)
	if err != nil {
		return err
	}
	return co.fanout.writeTo(col, writeRequest{}).Await(ctx, id)
}

// errPending returns the error for a request that stops waiting for an accepted write.
func errPending() error {
	return api.Refuse(api.KindTimeout, api.CodeWritePending,
		"the write by filter was accepted and continues in the background: pending_writes in the collection's info shows its progress")
}

// awaitAccepted implements mainDB.
func (db *DB) awaitAccepted(ctx context.Context, collection uint32, id uint64) error {
	if db.untrusted { // a ledger has no pending writes
		return nil
	}
	if db.replicated { // another node may have proposed the write
		if _, err := db.log.Barrier(ctx); err != nil {
			return err
		}
	}

	_, err := db.awaitPending(ctx, collection, id)
	return err
}

// awaitPending is AwaitWrites for writes that this DB has applied. It also returns how many points
// the write with the id has changed.
func (db *DB) awaitPending(ctx context.Context, collection uint32, id uint64) (done int, err error) {
	p := &db.pending
	awaited := slices.DeleteFunc(p.of(collection), func(w *shard.Pending) bool { return id != 0 && w.Index != id })
	for _, w := range awaited {
		for changed := p.changes.next(); positionOf(p.committed(), w.Index) >= 0; changed = p.changes.next() {
			select {
			case <-changed:
			case <-ctx.Done():
				return 0, errPending()
			case <-db.stop.Done():
				return 0, api.Refuse(api.KindClosed, api.CodeWritePending,
					"the server is shutting down: the write by filter was accepted and will continue")
			}
		}
	}
	if !db.replicated { // the last commit may not be durable yet
		if _, err := db.log.Barrier(ctx); err != nil {
			return 0, errPending()
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.IndexFunc(p.ended, func(w endedWrite) bool { return w.index == id }); i >= 0 {
		return p.ended[i].done, p.ended[i].err
	}
	return 0, nil
}

// publish shows readers and the driver the pending writes after a commit.
func (p *pendingWrites) publish(ended []endedWrite) {
	p.mu.Lock()
	p.shown, p.ended = slices.Clone(p.applied), append(p.ended, ended...)
	p.ended = p.ended[max(len(p.ended)-endedMax, 0):]
	p.mu.Unlock()
	p.changes.send()
}

// filteredWrite applies a write by filter to all shards at once if it fits in the command.
// Otherwise the write becomes pending.
func (a *Applier) filteredWrite(w *commands.FilteredWrite) (value any, refusal, err error) {
	col, refusal, err := a.target(&w.Write)
	if refusal != nil || err != nil {
		return written{}, refusal, err
	}
	earlier, refusal, err := a.earlier(&w.Write)
	if refusal != nil || err != nil {
		return earlier.result(), refusal, err
	}

	q := w.Request
	if earlier.ended || q != nil && (earlier.receipt.Next(q.Slice) >= q.Next || earlier.receipt.Ended(q.Next.Step()-1)) {
		// The other attempt may still be pending. Its id is known only if no later step has followed.
		result := earlier.result()
		result.pending = []uint64{result.index, 0}
		return result, nil, nil
	}
	if q != nil { // replaced shards may have applied it to their points
		op := &w.Operations[0]
		op.Filter = schema.Both(op.Filter, earlier.receipt.LeftFilter(q.Next.Step()-1))
	}

	var result written
	if w.Resolved {
		if result.deleted, refusal, err = a.writeResolved(col, w.Operations); err != nil {
			return nil, nil, err
		}
	}
	if !w.Resolved || shard.CutOf(refusal) != nil {
		// A repeated request must be able to try again, so this refusal is not recorded.
		if refusal, err = a.beginPending(col, *w); refusal != nil || err != nil {
			return nil, refusal, err
		}
		result.pending = []uint64{a.entry.Index}
	}

	result.changed = refusal == nil
	for _, s := range col.Shards {
		a.recordFormer(col, s.Group, &w.Write, refusal)
		a.setApplied(s.Group) // all groups of this DB share one log
	}
	a.recordReceipt(col, &w.Write, earlier, &result, refusal)
	return result, refusal, nil
}

// writeResolved applies an operation in all shards, or in none.
func (a *Applier) writeResolved(col *catalog.Collection, ops []api.Operation) (deleted int, refusal, err error) {
	var writers []*shard.Writer
	for shardIndex, part := range col.Divided(ops) {
		w := a.writer(col, col.Shards[shardIndex])
		writers = append(writers, w)
		if _, refusal, err = applyOperations(w, part); refusal != nil || err != nil {
			shard.Undo(writers...)
			return 0, refusal, err
		}
		deleted += w.Deleted
	}
	return deleted, nil, a.finish(writers...)
}

// beginPending stores a pending write.
func (a *Applier) beginPending(col *catalog.Collection, w commands.FilteredWrite) (refusal, err error) {
	op := w.Operations[0]
	op.IDs = nil
	w.Operations, w.Resolved, w.Request = []api.Operation{op}, false, nil
	stored := storedWrite{Index: a.entry.Index, Time: a.entry.Time, Collection: col.Meta()}
	stored.Collection.Config.Metadata = nil
	if stored.Command, err = w.Append(nil); err != nil {
		return nil, err
	}
	all := a.db.pending.applied
	if !hasRoom(all, col.ID, len(stored.Command)) {
		return errNoRoom(), nil
	}
	pending, refusal := shard.NewPending(&op, &col.Schema, stored.Index, stored.Time)
	if refusal != nil {
		return refusal, nil
	}
	pending.Shards = stored.shards()
	a.db.pending.applied = append(all, pendingWrite{pending, progress{Left: -1}, col.ID, len(stored.Command)})
	a.progressed = true
	return nil, a.putMeta(pendingKey(stored.Index), stored)
}

// loadPending loads an entry of a pending write. The collections must be loaded before.
func (db *DB) loadPending(key string, value []byte) error {
	all := db.pending.applied
	if of, ok := strings.CutSuffix(key, progressSuffix); ok {
		if len(all) == 0 || pendingKey(all[len(all)-1].Index) != of {
			return nil // a salvage has lost the write
		}
		return json.Unmarshal(value, &all[len(all)-1].progress)
	}
	stored, err := decodeInto[storedWrite](value)
	if err != nil || db.catalog.Get(stored.Collection.ID) == nil {
		return err
	}
	pending, err := stored.compile(db.shapes)
	if err != nil {
		return err
	}
	db.pending.applied = append(all, pendingWrite{pending, progress{Left: -1}, stored.Collection.ID, len(stored.Command)})
	return nil
}

// compile returns the write as beginPending has compiled it.
func (w *storedWrite) compile(shapes *schema.Shapes) (*shard.Pending, error) {
	then, err := schemaOf(shapes, &w.Collection)
	if err != nil {
		return nil, err
	}
	kind, body, err := commands.Split(w.Command)
	if err != nil {
		return nil, err
	}
	command, err := commands.DecodeFilteredWrite(kind, body)
	if err != nil {
		return nil, err
	}
	pending, err := shard.NewPending(&command.Operations[0], then, w.Index, w.Time)
	if err != nil {
		return nil, err
	}
	pending.Shards = w.shards()
	return pending, nil
}

// schemaOf returns the schema of the collection that a catalog entry describes.
func schemaOf(shapes *schema.Shapes, m *catalog.Meta) (*schema.Schema, error) {
	shape, err := shapes.Of(m.Config, m.Numbers)
	if err != nil {
		return nil, err
	}
	col, err := m.Collection(shape)
	if err != nil {
		return nil, err
	}
	return &col.Schema, nil
}

// readPending returns the pending writes in a stored state by collection, the oldest first.
func readPending(state storage.Reader) (map[uint32][]*shard.Pending, error) {
	all, shapes := map[uint32][]*shard.Pending{}, schema.NewShapes()
	return all, state.ScanMeta(func(key string, value []byte) error {
		if !strings.HasPrefix(key, catalog.MetaPendingPrefix) || strings.HasSuffix(key, progressSuffix) {
			return nil
		}
		stored, err := decodeInto[storedWrite](value)
		if err != nil {
			return fmt.Errorf("catalog entry %q: %w", key, err)
		}
		pending, err := stored.compile(shapes)
		if err != nil {
			return fmt.Errorf("catalog entry %q: %w", key, err)
		}
		all[stored.Collection.ID] = append(all[stored.Collection.ID], pending)
		return nil
	})
}

// continueWrite applies a part of a pending write. It returns how many of the ids need no further
// command. A sealed shard applies it too, see CopyTo.
func (a *Applier) continueWrite(c *commands.ContinueWrite) (done int, err error) {
	position := positionOf(a.db.pending.applied, c.Write)
	if position < 0 {
		return len(c.IDs), nil // another leader has ended it, or its collection is gone
	}
	pending := &a.db.pending.applied[position]
	col := a.db.catalog.Get(pending.collection)
	s, err := a.entryShard(col, c.Shard)
	if err != nil {
		return 0, err
	}
	w := a.writer(col, s)
	if done, err = w.CatchUp(c.IDs); err == nil {
		err = a.finish(w)
	}
	if err != nil {
		return 0, err
	}
	pending.Left = c.Left - done
	if !c.Last || done < len(c.IDs) {
		return done, a.putProgress(pending)
	}
	var refusal error
	if pending.Refusal != "" {
		refusal = api.Errorf(api.KindTooLarge, "the write has changed %d points and skipped others: %s", pending.Done, pending.Refusal)
		a.db.logger.Warn("a write by filter has skipped points", "collection", col.Name, "operation_id", c.Write, "error", refusal)
	}
	a.endPending(c.Write, refusal)
	return done, nil
}

// noteEffects adds the points that a writer has caught up to the progress of the pending writes.
func (a *Applier) noteEffects(effects []shard.Effect) error {
	if len(effects) == 0 {
		return nil
	}
	for i := range a.db.pending.applied {
		w := &a.db.pending.applied[i]
		before := w.progress
		for _, e := range effects {
			switch {
			case e.Write != w.Index:
			case e.Refusal == nil:
				w.Done++
			default:
				w.Refusal = cmp.Or(w.Refusal, e.Refusal.Error())
			}
		}
		if w.progress == before {
			continue
		}
		if err := a.putProgress(w); err != nil {
			return err
		}
	}
	return nil
}

func (a *Applier) putProgress(w *pendingWrite) error {
	a.progressed = true
	return a.putMeta(pendingKey(w.Index)+progressSuffix, w.progress)
}

// endPending removes a pending write. The requests that wait for it get the given error.
func (a *Applier) endPending(index uint64, err error) {
	p := &a.db.pending
	position := positionOf(p.applied, index)
	a.progressed, a.ended = true, append(a.ended, endedWrite{index, p.applied[position].Done, err})
	p.applied = slices.Delete(p.applied, position, position+1)
	a.batch.DeleteMeta(pendingKey(index))
	a.batch.DeleteMeta(pendingKey(index) + progressSuffix)
}
