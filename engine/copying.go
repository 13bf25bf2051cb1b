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

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/engine/reshard"
	"github.com/vectord/vectord/internal/crosslog"
	"github.com/vectord/vectord/storage"
)

// This file copies a shard to the shards that will replace it. Package reshard explains how.

// copyPause is how long a copier waits for further changes.
const copyPause = 5 * time.Millisecond

// CopyTo copies the points of this DB, which has the shard with the given number, to the shards
// that will replace it. It also copies all changes until that has happened or was aborted. The
// parameter first is the number of the first new shard. If the DB does not know yet that these
// shards will replace it, or was meant to be replaced by others before, it has not recorded all
// changes. Then CopyTo does nothing. It reports its progress from time to time.
func (db *DB) CopyTo(ctx context.Context, number, first uint32, to []reshard.Target, report func(reshard.CopyStatus)) error {
	now := db.resharding()
	replacedBy := func(r *reshard.Change) bool { return r != nil && r.ID() == first }
	if !replacedBy(now) {
		return nil
	}
	barrier := func() error {
		_, err := db.log.Barrier(ctx)
		return err
	}
	c := reshard.NewCopier(number, to, func(state storage.Reader) ([]crosslog.ParcelSource, error) { return sourcesOf(state, number) })
	if err := cmp.Or(c.Begin(ctx), barrier()); err != nil {
		return err
	}
	sealed := uint32(0) // the last step for which all accepted writes were awaited
	for ctx.Err() == nil {
		if now = db.resharding(); !replacedBy(now) {
			return nil
		}
		if now.Sealed && sealed != now.Step {
			if err := barrier(); err != nil {
				return err
			}
			sealed = now.Step
		}
		col := db.catalog.Get(soleNumber)
		if col == nil {
			return nil
		}
		// The new shards do not get pending writes. So the copies are complete only after these writes
		// have ended. A sealed shard continues them, and accepts no new ones.
		busy := len(db.pending.of(col.ID)) > 0
		if busy {
			now = &reshard.Change{Shards: now.Shards, Step: now.Step}
		}
		state := db.store.NewSnapshot()
		near, complete, err := c.Step(ctx, now, &reshard.Source{Reader: state.Reader, Schema: &col.Schema,
			Shard: col.Shards[0].ID, Group: col.Shards[0].Group})
		if err := errors.Join(err, state.Close()); err != nil {
			return err
		}
		report(reshard.CopyStatus{Change: first, Step: now.Step, Near: near && !busy, Complete: complete})
		if near && (complete || !now.Sealed) {
			select {
			case <-time.After(copyPause):
			case <-ctx.Done():
			}
		}
	}
	return ctx.Err()
}

// resharding returns how the shard in this DB is being replaced, or nil if it is not.
func (db *DB) resharding() *reshard.Change {
	if col := db.catalog.Get(soleNumber); col != nil && col.Tracked() {
		return col.Resharding
	}
	return nil
}

// Replaced reports whether other shards are replacing the shard in this DB, which refuses all
// requests therefore.
func (db *DB) Replaced() bool {
	r := db.resharding()
	return r != nil && r.Sealed
}

// sourcesOf returns the last intents that a shard got, as the shards that replace it store them.
func sourcesOf(state storage.Reader, shard uint32) (all []crosslog.ParcelSource, err error) {
	err = state.ScanMeta(func(key string, value []byte) error {
		log, ok := strings.CutPrefix(key, catalog.MetaSourcePrefix)
		if !ok {
			return nil
		}
		number, s, err := readSource(log, value)
		all = append(all, crosslog.ParcelSource{Log: reshard.Forwarded(number, shard), Last: s.Last})
		return err
	})
	return all, err
}

// Take applies a parcel if it follows the last parcel from the same shard. It returns what this
// shard has got from that shard.
func (db *DB) Take(ctx context.Context, p crosslog.Parcel) (got crosslog.Copied, err error) {
	col := db.catalog.Get(soleNumber)
	if col == nil {
		return got, vectord.Refuse(vectord.KindClosed, vectord.CodeShardUnavailable, "the shard does not have its collection yet")
	}
	if len(p.Operations) > 0 {
		for _, ready := range []func() error{db.budget.AdmitDisk, db.budget.Admit,
			func() error { return db.waitForIndex(ctx, col, p.Operations) }} {
			if err := ready(); err != nil {
				return got, err
			}
		}
	}
	for {
		command, err := commands.AppendParcel(nil, &p)
		if err != nil {
			return got, err
		}
		r, err := db.log.Propose(ctx, catalog.MetaGroup, command)
		if err = cmp.Or(err, r.Err); err != nil {
			return got, err
		}
		part, more := r.Value.(partlyTaken)
		if !more {
			return r.Value.(crosslog.Copied), nil
		}
		p.After = part.id
		_, p.Operations = commands.Divide(p.Operations, part.done)
	}
}

// partlyTaken is the result of a parcel that was too large for one command. Its first done items
// count as a parcel of their own, with this id and the positions of the previous parcel.
type partlyTaken struct {
	id   crosslog.ParcelID
	done int
}

// take applies a parcel.
func (a *Applier) take(p *crosslog.Parcel) (value any, err error) {
	got := a.db.copied[p.From]
	if p.After != got.Last || p.Copied.Step < got.Step || got.Complete && p.Copied.Step == got.Step {
		return got, nil
	}
	col := a.db.catalog.Get(soleNumber)
	if col == nil || len(col.Shards) != 1 {
		return got, fmt.Errorf("parcel of shard %d for a DB that has no shard", p.From)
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
	for _, r := range p.Receipts {
		a.putReceipt(col, w.shard.Group, r.Key, storage.Receipt{Time: r.Time, Fingerprint: r.Fingerprint, Result: r.Result})
	}
	for _, s := range p.Sources {
		if err := a.putSource(s.Log, source{Last: s.Last, Index: a.entry.Index}); err != nil {
			return got, err
		}
	}
	return p.Copied, a.putCopied(p.From, p.Copied)
}

func (a *Applier) putCopied(from uint32, c crosslog.Copied) error {
	a.db.copied[from] = c
	return a.putMeta(catalog.MetaCopiedPrefix+strconv.FormatUint(uint64(from), 10), c)
}

func (db *DB) loadCopied(shard string, value []byte) error {
	number, err := strconv.ParseUint(shard, 10, 32)
	if err != nil {
		return err
	}
	var c crosslog.Copied
	err = json.Unmarshal(value, &c)
	db.copied[uint32(number)] = c
	return err
}

// Receipts returns the receipts with the given keys. Where there is none, the result has the zero
// value, whose time is 0.
func (db *DB) Receipts(_ context.Context, collection string, keys [][16]byte) ([]crosslog.ParcelReceipt, error) {
	col, err := db.catalog.Resolve(collection)
	if err != nil {
		return nil, err
	}
	found := make([]crosslog.ParcelReceipt, len(keys))
	for i, key := range keys {
		r, ok, err := db.store.Receipt(col.Shards[0].Group, key)
		if err != nil {
			return nil, err
		}
		if ok {
			found[i] = crosslog.ParcelReceipt{Key: key, Time: r.Time, Fingerprint: r.Fingerprint, Result: r.Result}
		}
	}
	return found, nil
}
