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

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/engine/placed"
	"github.com/vectord/vectord/engine/shard"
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
	// pendingMax and pendingBytesMax bound the pending writes of all collections of a DB, which
	// stay in memory.
	pendingMax      = 256
	pendingBytesMax = 64 << 20
	// endedMax is how many outcomes of ended writes are kept for the requests that wait for them.
	endedMax = 2 * pendingMax
	// pendingBackoff is the time between two attempts to continue a write after an error.
	pendingBackoff = time.Second
)

// pendingWrites are the pending writes of a DB, the oldest first.
type pendingWrites struct {
	applied []pendingWrite // as of the last entry; only Apply uses it
	changes broadcast      // sent when shown has changed, or the leader
	// turn has an element while a command that continues a write is in the log. So a client's write
	// waits for at most one such command.
	turn chan struct{}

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
	Collection catalog.Meta `json:"collection"` // as it was then, without metadata
	Command    []byte       `json:"command"`    // a FilteredWrite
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

// placeOf returns the position of the write with this log index, or -1.
func placeOf(all []pendingWrite, index uint64) int {
	return slices.IndexFunc(all, func(w pendingWrite) bool { return w.Index == index })
}

// changesMatches reports whether a write can make points match a filter that they do not match yet.
func changesMatches(p *shard.Pending) bool { return p.Kind() != vectord.OpDelete }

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
func (p *pendingWrites) describe(collection uint32) (all []vectord.PendingWrite) {
	for _, w := range p.committed() {
		if w.collection != collection {
			continue
		}
		d := vectord.PendingWrite{OperationID: w.Index, Operation: w.Kind().String(), AcceptedAt: vectord.Timestamp(w.Time), Done: w.Done}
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
func (db *DB) AwaitWrites(ctx context.Context, name string, id uint64) error {
	col, err := db.catalog.Resolve(name)
	if err != nil || !db.limited() {
		return err
	}
	if db.replicated && col.Placement == nil { // another node may have proposed the write
		if _, err := db.log.Barrier(ctx); err != nil {
			return err
		}
	}
	return db.writeTo(col, "", 0).Await(ctx, id)
}

// awaitPending is AwaitWrites for writes that this DB has applied. It also returns how many points
// the write with the id has changed.
func (db *DB) awaitPending(ctx context.Context, collection uint32, id uint64) (done int, err error) {
	p := &db.pending
	awaited := slices.DeleteFunc(p.of(collection), func(w *shard.Pending) bool { return id != 0 && w.Index != id })
	for _, w := range awaited {
		for changed := p.changes.next(); placeOf(p.committed(), w.Index) >= 0; changed = p.changes.next() {
			select {
			case <-changed:
			case <-ctx.Done():
				return 0, placed.ErrPending()
			case <-db.stop.Done():
				return 0, vectord.Refuse(vectord.KindClosed, vectord.CodeWritePending,
					"the server is shutting down: the write by filter was accepted and will continue")
			}
		}
	}
	if !db.replicated { // the last commit may not be durable yet
		if _, err := db.log.Barrier(ctx); err != nil {
			return 0, placed.ErrPending()
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.IndexFunc(p.ended, func(w endedWrite) bool { return w.index == id }); i >= 0 {
		return p.ended[i].done, p.ended[i].err
	}
	return 0, nil
}

// publishPending shows readers the pending writes after a commit, and starts to continue new ones.
func (db *DB) publishPending(ended []endedWrite) {
	p := &db.pending
	p.mu.Lock()
	before := p.shown
	p.shown, p.ended = slices.Clone(p.applied), append(p.ended, ended...)
	p.ended = p.ended[max(len(p.ended)-endedMax, 0):]
	p.mu.Unlock()
	p.changes.send()
	for _, w := range p.applied {
		if placeOf(before, w.Index) < 0 {
			db.background.Go(func() { db.drive(w.collection, w.Pending) })
		}
	}
}

// drive continues a write whenever this node leads, until the write has ended or the DB closes.
//
// An earlier write may make further points match. So the write can only end with a pass that begins
// after such writes have ended. A write that frees space makes one pass before, because the earlier
// write may be waiting for that space.
func (db *DB) drive(collection uint32, w *shard.Pending) {
	passed, said := false, ""
	for db.stop.Err() == nil {
		wake := db.pending.changes.next()
		all := db.pending.of(collection)
		place := slices.Index(all, w)
		if place < 0 {
			return
		}
		var backoff <-chan time.Time
		blocked := slices.ContainsFunc(all[:place], changesMatches)
		if db.leading.Load() && (!blocked || frees(w.Kind()) && !passed) {
			err := db.pass(collection, w, !blocked)
			if err == nil {
				passed = true
				continue
			}
			if err.Error() != said && db.stop.Err() == nil {
				said = err.Error()
				db.logger.Warn("a write by filter pauses and will continue", "operation_id", w.Index, "error", err)
			}
			wake, backoff = nil, time.After(pendingBackoff)
		}
		select {
		case <-wake:
		case <-backoff:
		case <-db.stop.Done():
		}
	}
}

// pass finds the points that a write has yet to change, and proposes commands for all of them. If
// last is set, the last command ends the write.
func (db *DB) pass(collection uint32, w *shard.Pending, last bool) error {
	col := db.catalog.Get(collection)
	if col == nil {
		return errCollectionGone
	}
	if err := db.noRoom(col, w.Kind()); err != nil {
		return err
	}
	selected, err := db.reader.Selected(db.stop, col, w)
	if err != nil {
		return err
	}
	left := 0
	for _, slots := range selected {
		left += len(slots)
	}
	for i, s := range col.Shards {
		for slots := range slices.Chunk(selected[i], selectedPerCommand) {
			left -= len(slots)
			if err := db.proposePart(col, s, w, s.IDsIn(slots), left, last && left == 0); err != nil || left == 0 {
				return err
			}
		}
	}
	return db.proposePart(col, col.Shards[0], w, nil, 0, last)
}

// proposePart continues a write with some points of a shard. The parameter left is the number of
// points that come after these.
func (db *DB) proposePart(col *catalog.Collection, s *shard.Shard, w *shard.Pending, ids []vectord.PointID, left int, last bool) error {
	for {
		if err := db.noRoom(col, w.Kind()); err != nil {
			return err
		}
		if !db.leading.Load() {
			return vectord.Refuse(vectord.KindClosed, vectord.CodeNotLeader, "another node leads now")
		}
		c := commands.ContinueWrite{Shard: s.ID, Write: w.Index, Left: left + len(ids), Last: last, IDs: ids}
		db.pending.turn <- struct{}{}
		r, err := db.log.Propose(db.stop, s.Group, c.Append(nil))
		<-db.pending.turn
		if err = cmp.Or(err, r.Err); err != nil {
			return err
		}
		if ids = ids[r.Value.(int):]; len(ids) == 0 {
			return nil
		}
	}
}

// filteredWrite applies a write by filter to all shards at once if it fits in the command.
// Otherwise the write becomes pending.
func (a *Applier) filteredWrite(w *commands.FilteredWrite) (value any, refusal, err error) {
	col, repeated, refusal, err := a.target(&w.Write)
	if repeated || refusal != nil || err != nil {
		return written{repeated: repeated}, refusal, err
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
		result.pending = true
	}
	for _, s := range col.Shards {
		a.record(col, s.Group, &w.Write, refusal)
		a.setApplied(s.Group) // all groups of this DB share one log
	}
	return result, refusal, nil
}

// writeResolved applies an operation in all shards, or in none.
func (a *Applier) writeResolved(col *catalog.Collection, ops []vectord.Operation) (deleted int, refusal, err error) {
	var writers []*shard.Writer
	for place, part := range col.Divided(ops) {
		w := a.writer(col, col.Shards[place])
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
	w.Operations, w.Resolved = []vectord.Operation{op}, false
	stored := storedWrite{Index: a.entry.Index, Time: a.entry.Time, Collection: col.Meta()}
	stored.Collection.Config.Metadata = nil
	if stored.Command, err = w.Append(nil); err != nil {
		return nil, err
	}
	all, bytes := a.db.pending.applied, len(stored.Command)
	for i := range all {
		bytes += all[i].bytes
	}
	if n := len(pendingOf(all, col.ID)); n >= vectord.MaxPendingWrites || len(all) >= pendingMax || len(all) > 0 && bytes > pendingBytesMax {
		return &vectord.Error{Kind: vectord.KindOverloaded, RetryAfter: pendingBackoff, Text: fmt.Sprintf(
			"too many writes by filter continue in the background: %d of this collection, and %d in all", n, len(all))}, nil
	}
	pending, refusal := shard.NewPending(&op, &col.Schema, stored.Index, stored.Time)
	if refusal != nil {
		return refusal, nil
	}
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
	then, err := db.collectionOf(stored.Collection)
	if err != nil {
		return err
	}
	_, body, err := commands.Split(stored.Command)
	if err != nil {
		return err
	}
	w, err := commands.DecodeFilteredWrite(body)
	if err != nil {
		return err
	}
	pending, err := shard.NewPending(&w.Operations[0], &then.Schema, stored.Index, stored.Time)
	db.pending.applied = append(all, pendingWrite{pending, progress{Left: -1}, then.ID, len(stored.Command)})
	return err
}

// continueWrite applies a part of a pending write. It returns how many of the ids need no further
// command. A sealed shard applies it too, see CopyTo.
func (a *Applier) continueWrite(c *commands.ContinueWrite) (done int, err error) {
	place := placeOf(a.db.pending.applied, c.Write)
	if place < 0 {
		return len(c.IDs), nil // another leader has ended it, or its collection is gone
	}
	pending := &a.db.pending.applied[place]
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
	if pending.Left = c.Left - done; !c.Last || done < len(c.IDs) {
		return done, a.putProgress(pending)
	}
	var refusal error
	if pending.Refusal != "" {
		refusal = vectord.Errorf(vectord.KindTooLarge, "the write has changed %d points and skipped others: %s", pending.Done, pending.Refusal)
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
	place := placeOf(p.applied, index)
	a.progressed, a.ended = true, append(a.ended, endedWrite{index, p.applied[place].Done, err})
	p.applied = slices.Delete(p.applied, place, place+1)
	a.batch.DeleteMeta(pendingKey(index))
	a.batch.DeleteMeta(pendingKey(index) + progressSuffix)
}
