package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/storage"
)

// This file copies a shard to the shards that will replace it. Package reshard explains how.

type (
	// CopyStatus says how far a shard has copied its points to the shards that replace it.
	CopyStatus = reshard.CopyStatus
	// CopyTarget is a shard that receives such points.
	CopyTarget = reshard.Target
)

// A copier that has caught up looks for further changes after a hundredth of the time since then,
// and within these bounds. Hundreds of small shard keys may wait for a large one.
const copyPollMin, copyPollMax = 5 * time.Millisecond, 100 * time.Millisecond

// CopyTo copies the points of the shard with the given number in the cluster, which this DB has, to
// the shards that will replace it. It also copies all changes until that has happened or was
// aborted. The parameter first is the number of the first new shard. If the DB does not know yet
// that these shards will replace it, or was meant to be replaced by others before, it has not
// recorded all changes. Then CopyTo does nothing. It reports its progress from time to time.
func (db *DB) CopyTo(ctx context.Context, number, first uint32, to []CopyTarget, report func(CopyStatus)) error {
	col, _ := db.copiedTo(number, first)
	if col == nil {
		return nil
	}
	s, sources := col.Shards[0], func(state storage.Reader) ([]logentry.MigrationSource, error) { return sourcesOf(state, number) }
	if col.Spreading() { // the main DB goes on counting its outbox messages, see passOn
		s, sources = col.Shard(number), func(storage.Reader) ([]logentry.MigrationSource, error) { return nil, nil }
	}
	barrier := func() error {
		_, err := db.log.Barrier(ctx)
		return err
	}
	c := reshard.NewCopier(number, to, sources)
	if err := c.Begin(ctx); err != nil {
		return err
	}
	if err := barrier(); err != nil {
		return err
	}
	sealed := uint32(0) // the last step for which all accepted writes were awaited
	for behind := time.Now(); ctx.Err() == nil; {
		col, now := db.copiedTo(number, first)
		if col == nil {
			return nil
		}
		if now.Sealed && sealed != now.Step {
			if err := barrier(); err != nil {
				return err
			}
			sealed = now.Step
		}
		// The new shards do not get pending writes. So the copies are complete only after these writes
		// have ended. A sealed shard continues them, and accepts no new ones.
		busy := len(db.pending.of(col.ID)) > 0
		if busy {
			now = &catalog.Resharding{Shards: now.Shards, Step: now.Step}
		}
		state := db.store.NewSnapshot()
		near, complete, err := c.Step(ctx, now, &reshard.Source{Reader: state.Reader, Schema: &col.Schema,
			Shard: s.ID, Group: s.Group, Journal: journalOf(col, s.ID)})
		if err := errors.Join(err, state.Close()); err != nil {
			return err
		}
		report(CopyStatus{Change: first, Step: now.Step, Near: near && !busy, Complete: complete})
		if !near {
			behind = time.Now()
		} else if complete || !now.Sealed {
			_ = service.Sleep(ctx, min(copyPollMin+time.Since(behind)/100, copyPollMax))
		}
	}
	return ctx.Err()
}

// copiedTo returns the collection or the key's view that has a shard in this DB, and the change
// that will replace the shard. It returns nil unless first is the number of the first new shard.
func (db *DB) copiedTo(shard, first uint32) (*catalog.Collection, *catalog.Resharding) {
	for _, col := range append(db.catalog.AllDistributed(), db.catalog.Get(soleNumber)) {
		if col == nil || !col.Tracked() {
			continue
		}
		if view := col.Around(shard); view != nil {
			if r := view.OwnResharding(); r.ID() == first {
				return view, r
			}
		}
	}
	return nil, nil
}

// Replaced reports whether other shards are replacing the shard in this DB, which refuses all
// requests therefore.
func (db *DB) Replaced() bool {
	col := db.catalog.Get(soleNumber)
	return col != nil && col.Unreadable()
}

// journalOf returns where the changes of a shard of a tracked collection are recorded.
func journalOf(col *catalog.Collection, shard uint32) reshard.Journal {
	if col.Spreading() {
		return reshard.JournalOf(shard)
	}
	return ""
}

// dropJournals removes the recorded changes of a collection, if it has any.
func (a *Applier) dropJournals(col *catalog.Collection) {
	if !col.Tracked() {
		return
	}
	for _, s := range col.Shards {
		journalOf(col, s.ID).Drop(a.batch)
	}
}

// sourcesOf returns the last outbox messages that a shard got, as the shards that replace it store
// them.
func sourcesOf(state storage.Reader, shard uint32) (all []logentry.MigrationSource, err error) {
	err = state.ScanMeta(func(key string, value []byte) error {
		log, ok := strings.CutPrefix(key, catalog.MetaSourcePrefix)
		if !ok {
			return nil
		}
		number, s, err := readSource(log, value)
		all = append(all, logentry.MigrationSource{Log: reshard.Forwarded(number, shard), Last: s.Last})
		return err
	})
	return all, err
}

// Take applies a migration batch if it follows the last batch from the same shard. It returns what
// this shard has got from that shard.
func (db *DB) Take(ctx context.Context, p logentry.MigrationBatch) (got logentry.Copied, err error) {
	col := db.catalog.Get(soleNumber)
	if col == nil {
		return got, api.Refuse(api.KindClosed, api.CodeShardUnavailable, "the shard does not have its collection yet")
	}
	if err := db.admitWrite(ctx, col, p.Operations); err != nil {
		return got, err
	}
	for {
		command, err := commands.AppendMigrationBatch(nil, &p)
		if err != nil {
			return got, err
		}
		r, err := db.log.Propose(ctx, catalog.MetaGroup, command)
		if err = cmp.Or(err, r.Err); err != nil {
			return got, err
		}
		part, more := r.Value.(partlyTaken)
		if !more {
			return r.Value.(logentry.Copied), nil
		}
		p.After = part.id
		_, p.Operations = commands.Divide(p.Operations, part.done)
	}
}

// partlyTaken is the result of a migration batch that was too large for one command. Its first done
// items count as a migration batch of their own, with this id and the positions of the previous
// batch.
type partlyTaken struct {
	id   logentry.BatchID
	done int
}

// take applies a migration batch.
func (a *Applier) take(p *logentry.MigrationBatch) (value any, err error) {
	got := a.db.copied[p.From]
	if p.After != got.Last || p.Copied.Step < got.Step || got.Complete && p.Copied.Step == got.Step {
		return got, nil
	}
	col := a.db.catalog.Get(soleNumber)
	if col == nil || len(col.Shards) != 1 {
		return got, fmt.Errorf("migration batch of shard %d for a DB that has no shard", p.From)
	}
	w := locatedWrite{Write: &commands.Write{Operations: p.Operations}, collection: col, shard: col.Shards[0]}
	done, more, err := a.writeSome([]locatedWrite{w}, 0)
	if err != nil {
		return got, err
	}
	if more {
		got.Last, got.Step, got.Complete = xxh3.Hash128Seed(p.Copied.Last[:], a.entry.Index).Bytes(), p.Copied.Step, false
		return partlyTaken{got.Last, done}, a.putCopied(p.From, got)
	}
	for _, r := range p.Records {
		if err := a.takeRecord(col, w.shard.Group, r); err != nil {
			return got, err
		}
	}
	for _, s := range p.Sources {
		if err := a.putSource(s.Log, source{Last: s.Last, Index: a.entry.Index}); err != nil {
			return got, err
		}
	}
	return p.Copied, a.putCopied(p.From, p.Copied)
}

func (a *Applier) putCopied(from uint32, c logentry.Copied) error {
	a.db.copied[from] = c
	return a.putMeta(catalog.MetaCopiedPrefix+strconv.FormatUint(uint64(from), 10), c)
}

func (db *DB) loadCopied(shard string, value []byte) error {
	number, err := strconv.ParseUint(shard, 10, 32)
	if err != nil {
		return err
	}
	var c logentry.Copied
	err = json.Unmarshal(value, &c)
	db.copied[uint32(number)] = c
	return err
}

// IdempotencyRecords returns the idempotency records with the given keys. Where there is none, the
// result has the zero value.
func (db *DB) IdempotencyRecords(_ context.Context, collection string, keys [][16]byte) ([]logentry.IdempotencyRecord, error) {
	col, err := db.catalog.Resolve(collection)
	if err != nil {
		return nil, err
	}

	found := make([]logentry.IdempotencyRecord, len(keys))
	for i, key := range keys {
		if found[i], err = db.idempotencyRecord(col, 0, key); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// idempotencyRecord implements mainDB.
func (db *DB) idempotencyRecord(col *catalog.Collection, shardIndex int, key [16]byte) (found logentry.IdempotencyRecord, err error) {
	r, ok, err := db.store.IdempotencyRecord(col.Shards[shardIndex].Group, key)
	switch {
	case err != nil:
		return found, err
	case ok:
		return logentry.IdempotencyRecord{Key: key, Time: r.Time, Fingerprint: r.Fingerprint, Result: r.Result}, nil
	case db.spread(col): // only the new shards have the records
		return found, catalog.ErrStale()
	}
	return found, nil
}
