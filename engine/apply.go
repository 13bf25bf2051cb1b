package engine

import (
	"encoding/json"
	"fmt"
	"math"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/storage"
)

const (
	// Each replication group removes its expired idempotency records once per second of log time,
	// at most recordsPerSweep of them.
	recordSweepMillis = 1000
	recordsPerSweep   = 10_000
)

// Applier turns entries of the log into one commit. For each entry, the caller first calls Next. It
// then calls Apply, or passes a command of the scheduler to the scheduler. Finally it calls Done.
// After the last entry, Commit makes the effects visible.
//
// The log calls all these methods from one goroutine. The effects depend only on the entries and on
// the state that earlier entries left. Apply uses no clock, no randomness and no configuration, so
// all replicas that apply the same log hold the same bytes.
type Applier struct {
	// KeepExpired says that the entry must not remove expired points and idempotency records,
	// because its time may be wrong.
	KeepExpired bool

	db      *DB
	batch   *storage.Batch
	entry   logentry.Entry // as of the last Next
	changes *shard.Changes

	// The following fields collect the work that must wait for the commit.
	dropped []*catalog.Collection // the deleted collections
	retired []*catalog.Collection // a snapshot or distributed shards have replaced their shards
	changed []*catalog.Collection // the collections with a new configuration
	release []func()              // these free the vectors of dropped vector names
	used    []uint32              // ids of collections whose points the batch writes
	// reindexed has the ids of collections whose payload indexes were created, dropped or made
	// ready.
	reindexed  []uint32
	progressed bool         // the pending writes have changed
	ended      []endedWrite // the pending writes that this commit ends

	// effectBytes is how much the entry has read and written for completed tasks.
	effectBytes int
}

// Begin returns an Applier for the next commit.
func (db *DB) Begin() *Applier {
	batch := db.store.NewBatch()
	return &Applier{db: db, batch: batch, changes: shard.NewChanges(batch)}
}

// Batch returns the batch that will be committed, so that the caller can add changes to it.
func (a *Applier) Batch() *storage.Batch { return a.batch }

// Next begins an entry. It returns false if the entry was already applied before a restart and the
// log only replays it.
func (a *Applier) Next(e logentry.Entry) bool {
	a.entry = e
	a.effectBytes = 0
	a.changes.StartCommand()
	return e.Index > a.db.applied[e.Group].Index
}

// Done ends an entry after its command was applied or refused.
func (a *Applier) Done(refusal error) error {
	e, db := a.entry, a.db
	if refusal == nil {
		db.metrics.applied.WithLabelValues("ok").Inc()
	} else {
		db.metrics.applied.WithLabelValues("refused").Inc()
	}

	previous := db.applied[e.Group]
	sweepDue := e.Time/recordSweepMillis != previous.Time/recordSweepMillis
	if sweepDue && !a.KeepExpired {
		before := e.Time - commands.RecordLifetime.Milliseconds()
		if _, err := a.batch.ExpireIdempotencyRecords(e.Group, before, recordsPerSweep); err != nil {
			return err
		}
	}

	groupExists := previous.Index > 0 || db.hasGroup(e.Group)
	if groupExists {
		a.setApplied(e.Group)
	} else if e.Index > db.applied[catalog.MetaGroup].Index {
		// The group was dropped before this entry. The state must remember the entry anyway,
		// because the log and its snapshots count it as applied.
		a.setApplied(catalog.MetaGroup)
	}
	return nil
}

// Full reports whether the entries so far have read and written so much that the caller must commit
// them before it applies another one. Where a commit ends has no influence on the state.
func (a *Applier) Full() bool { return a.batch.Size().Bytes() >= a.db.process.CommandBytes }

// setApplied notes that a group has applied the entry.
func (a *Applier) setApplied(group uint32) {
	at := storage.Applied{Index: a.entry.Index, Time: a.entry.Time}
	a.db.applied[group] = at
	a.batch.SetApplied(group, at)
}

// Close discards all changes. The state in memory already includes some of these changes, so the
// process must exit.
func (a *Applier) Close() error { return a.batch.Close() }

// Commit commits all changes atomically. Readers see the changes when Commit returns. The returned
// function waits until the changes survive a power cut. After an error, memory and storage may
// disagree.
func (a *Applier) Commit() (durable func() error, err error) {
	if a.entry.LogHash.Term != 0 {
		a.batch.SetLogHash(a.entry.Index, a.entry.LogHash)
	}
	a.followFields()

	a.changes.Begin()
	if a.db.replicated { // the entries are durable in the log
		durable = func() error { return nil }
		err = a.batch.CommitUnsynced()
	} else {
		durable, err = a.batch.Commit()
	}
	a.changes.Finish()

	for _, id := range a.used {
		a.db.catalog.Use(id)
	}
	if err != nil {
		return nil, err
	}

	a.afterCommit()
	return durable, nil
}

// afterCommit announces the changes to the other parts of the DB, and frees dropped data.
func (a *Applier) afterCommit() {
	db := a.db
	a.releaseFields()
	if a.progressed {
		db.pending.publish(a.ended)
	}

	for _, c := range a.changed {
		for _, s := range c.Shards {
			s.FollowConfig(&c.Schema)
		}
	}
	if len(a.changed) > 0 {
		db.backfiller.changes.send()
	}
	if len(a.changed) > 0 || a.changes.Unembedded() {
		db.backfiller.stored.send()
	}

	for _, c := range a.dropped {
		db.release(c)
	}
	for _, release := range a.release {
		db.inBackground(release)
	}
	for _, c := range a.retired {
		db.handover.retire(c)
	}

	if db.catalog.ShiftedSince() {
		db.placements.send()
	}
}

// MayChangeCatalog reports whether a command in a replication group may change the catalog.
func MayChangeCatalog(group uint32, command []byte) bool {
	deliversPoints := len(command) > 1 && commands.Kind(command[1]) == commands.KindDeliver
	return group == catalog.MetaGroup && !deliversPoints
}

// OtherGroup is the replication group of the commands that the scheduler applies. The group numbers
// of shards never get this high.
const OtherGroup = math.MaxUint32

// hasGroup reports whether the group exists. A group exists if it belongs to a shard, or if it is
// MetaGroup or OtherGroup.
func (db *DB) hasGroup(group uint32) bool {
	if group == catalog.MetaGroup || group == OtherGroup {
		return true
	}
	for _, col := range db.catalog.Collections {
		for _, s := range col.Shards {
			if s.Group == group {
				return true
			}
		}
	}
	return false
}

// Apply applies the command of the entry. The first error is a refusal, which the client gets. The
// second is an internal error after which the node cannot continue.
func (a *Applier) Apply() (value any, refusal, err error) {
	e := a.entry
	if a.db.untrusted {
		if refusal := a.check(); refusal != nil {
			return nil, refusal, nil
		}
	}

	kind, body, err := commands.Split(e.Command)
	if err != nil {
		return nil, nil, err
	}
	if needed := uint32(e.Command[0]); needed > a.db.Version() {
		return nil, nil, fmt.Errorf("command of version %d in a log of version %d", needed, a.db.Version())
	}

	switch kind {
	case commands.KindWrite, commands.KindWriteWithResult, commands.KindSwitchedWrite, commands.KindWriteWithProgress,
		commands.KindNumberedWrite:
		w, err := commands.DecodeWrite(kind, body)
		if err != nil {
			return nil, nil, err
		}
		return a.write(w)
	case commands.KindExpire:
		x, err := commands.DecodeExpire(body)
		if err != nil {
			return nil, nil, err
		}
		value, err = a.expirePoints(x)
		return value, nil, err
	case commands.KindFilteredWrite, commands.KindNumberedFilter:
		w, err := commands.DecodeFilteredWrite(kind, body)
		if err != nil {
			return nil, nil, err
		}
		return a.filteredWrite(w)
	case commands.KindContinueWrite:
		c, err := commands.DecodeContinueWrite(body)
		if err != nil {
			return nil, nil, err
		}
		value, err = a.continueWrite(c)
		return value, nil, err
	case commands.KindDeliver, commands.KindForward:
		d, err := commands.DecodeDelivery(kind, body)
		if err != nil {
			return nil, nil, err
		}
		if col := a.db.catalog.Get(soleNumber); col != nil && col.Sealed() && !col.Spreading() {
			return nil, catalog.ErrStale(), nil
		}
		value, err = a.deliver(e, d)
		return value, nil, err
	case commands.KindMigrationBatch:
		p, err := commands.DecodeMigrationBatch(body)
		if err != nil {
			return nil, nil, err
		}
		value, err = a.take(p)
		return value, nil, err
	case commands.KindCreateCollection:
		return decoded(body, a.createCollection)
	case commands.KindUpdateCollection:
		return decoded(body, a.updateCollection)
	case commands.KindDeleteCollection:
		return decoded(body, a.deleteCollection)
	case commands.KindUpdateAliases:
		return decoded(body, a.updateAliases)
	case commands.KindCreateField:
		return decoded(body, a.createField)
	case commands.KindDeleteField:
		return decoded(body, a.deleteField)
	case commands.KindFillField:
		return decoded(body, a.fillField)
	case commands.KindFieldReady:
		return decoded(body, refusing(a.fieldReady))
	case commands.KindReserveShards:
		return decoded(body, a.reserveShards)
	case commands.KindCreateVectorName:
		return decoded(body, a.createVectorName)
	case commands.KindDeleteVectorName:
		return decoded(body, a.deleteVectorName)
	case commands.KindRecordModel:
		return decoded(body, refusing(a.recordModel))
	case commands.KindBeginModelChange:
		return decoded(body, refusing(a.beginModelChange))
	case commands.KindStepModelChange:
		return decoded(body, refusing(a.stepModelChange))
	case commands.KindEmbedded:
		return decoded(body, a.storeEmbedded)
	case commands.KindCreateShardKey:
		return decoded(body, refusing(a.createShardKey))
	case commands.KindDeleteShardKey:
		return decoded(body, refusing(a.deleteShardKey))
	case commands.KindPlaceShard:
		return decoded(body, refusing(a.placeShard))
	case commands.KindRecoverGroup:
		return decoded(body, refusing(a.recoverGroup))
	case commands.KindFollow:
		return decoded(body, refusing(a.follow))
	case commands.KindPutTeam:
		return decoded(body, refusing(a.putTeam))
	case commands.KindDeleteTeam:
		return decoded(body, a.deleteTeam)
	case commands.KindMarkLeaving:
		return decoded(body, refusing(a.markLeaving))
	case commands.KindReshard:
		return decoded(body, refusing(a.reshard))
	case commands.KindSpread:
		return decoded(body, refusing(a.spread))
	case commands.KindMarkJoining:
		return decoded(body, refusing(a.markJoining))
	case commands.KindStepReshard:
		return decoded(body, refusing(a.stepResharding))
	case commands.KindReplaceCollections:
		return decoded(body, a.replaceCollections)
	case commands.KindStepStaged:
		return decoded(body, refusing(a.stepStaged))
	case commands.KindSetVersion:
		return decoded(body, func(c setVersion) (any, error, error) { return nil, nil, a.setVersion(c) })
	}
	return nil, nil, fmt.Errorf("command of unknown kind %d: a newer vectord wrote it", kind)
}

// decoded applies a command whose body is JSON.
func decoded[T any](body []byte, apply func(T) (value any, refusal, err error)) (value any, refusal, err error) {
	c, err := decodeInto[T](body)
	if err != nil {
		return nil, nil, err
	}
	return apply(c)
}

// refusing returns apply as a function whose first result is always nil.
func refusing[T any](apply func(T) (refusal, err error)) func(T) (value any, refusal, err error) {
	return func(c T) (value any, refusal, err error) {
		refusal, err = apply(c)
		return nil, refusal, err
	}
}

func (a *Applier) putMeta(key string, value any) error {
	b, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("encode %s: %w", key, err)
	}
	a.batch.PutMeta(key, b)
	return nil
}
