package engine

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/schema"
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
	case commands.KindWrite, commands.KindWriteWithResult, commands.KindSwitchedWrite, commands.KindWriteWithProgress:
		w, err := commands.DecodeWrite(kind, body)
		if err != nil {
			return nil, nil, err
		}
		return a.write(e, w)
	case commands.KindExpire:
		x, err := commands.DecodeExpire(body)
		if err != nil {
			return nil, nil, err
		}
		value, err = a.expirePoints(x)
		return value, nil, err
	case commands.KindFilteredWrite:
		w, err := commands.DecodeFilteredWrite(body)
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

func (a *Applier) createCollection(c createCollection) (value any, refusal, err error) {
	cat := a.db.catalog
	if _, ok := cat.Collections[c.Name]; ok {
		return nil, api.Errorf(api.KindExists, "Collection `%s` already exists!", c.Name), nil
	}
	if _, ok := cat.Aliases[c.Name]; ok {
		return nil, api.Errorf(api.KindInvalid,
			"Can't create collection with name %s. Alias with the same name already exists", c.Name), nil
	}
	if refusal := a.refuseLeaving(nil, c.Nodes...); refusal != nil {
		return nil, refusal, nil
	}

	for name, v := range c.Config.Params.Vectors {
		v.Next = nil // a cluster recovers a snapshot without its unfinished change of the model
		c.Config.Params.Vectors[name] = v
	}
	numbers := numberNames(&c.Config)
	shape, err := a.db.shapes.Of(c.Config, numbers)
	if err != nil {
		return nil, nil, err
	}

	col := &catalog.Collection{
		Name:    c.Name,
		Created: api.Timestamp(a.entry.Time),
		Schema:  schema.Schema{Shape: shape, NextNumber: uint16(len(numbers))},
	}
	hasDistributedKeys := c.DistributesKeys && col.Keyed()
	col.Distributed = c.Nodes != nil || hasDistributedKeys
	return nil, nil, a.addCollection(col, c.Nodes)
}

// addCollection gives a new collection its id and its shards. For a distributed collection, nodes
// lists the nodes that keep each shard.
func (a *Applier) addCollection(col *catalog.Collection, nodes [][]uint64) error {
	cat := a.db.catalog
	col.ID = cat.Next.Collection
	cat.Next.Collection++
	if !col.Keyed() {
		a.addShards(col, col.Config.Params.ShardNumber, nodes)
	}

	if err := errors.Join(a.putCollection(col), a.putMeta(catalog.MetaCounters, cat.Next)); err != nil {
		return err
	}
	cat.Put(col)
	return nil
}

// addShards appends n new shards to a collection. nodes is as for addCollection. The caller must
// store the counters of the catalog.
func (a *Applier) addShards(col *catalog.Collection, n int, nodes [][]uint64) {
	if col.Distributed {
		col.Placement = slices.Concat(col.Placement, a.newPlacements(nodes[:n]))
		return
	}

	next := &a.db.catalog.Next
	col.Shards = slices.Clip(col.Shards)
	for range n {
		col.Shards = append(col.Shards, shard.New(a.db.resources, next.Shard, next.Shard, &col.Schema, a.entry.Index))
		next.Shard++
	}
}

// newPlacements gives ids to distributed shards with these nodes. The caller must store the
// counters of the catalog.
func (a *Applier) newPlacements(nodes [][]uint64) (shards []api.ShardPlacement) {
	next := &a.db.catalog.Next
	for _, of := range nodes {
		shards = append(shards, api.ShardPlacement{Shard: next.Shard, Version: 1, Nodes: of})
		next.Shard++
	}
	return shards
}

// putCollection writes the catalog entry of a new or changed collection.
func (a *Applier) putCollection(col *catalog.Collection) error {
	if col.Distributed || col.Spreading() {
		col.Revision++
	}
	return a.putMeta(catalog.CollectionKey(col.ID), col.Meta())
}

// updatedConfig returns the configuration that an update gives a collection, or why it is refused.
func updatedConfig(col *catalog.Collection, u api.CollectionUpdate) (config api.CollectionConfig, refusal error) {
	if refusal := changeable(col, false); refusal != nil {
		return config, refusal
	}
	config, refusal = api.UpdateConfig(col.Config, u)
	if refusal != nil {
		return config, refusal
	}

	size := len(config.Metadata)
	grows := size > len(col.Config.Metadata)
	if grows && size > api.MaxPayloadBytes {
		return config, api.Errorf(api.KindTooLarge, "metadata: %d bytes with the new values, at most %d are accepted",
			size, api.MaxPayloadBytes)
	}
	return config, nil
}

func (a *Applier) updateCollection(c updateCollection) (value any, refusal, err error) {
	col := a.db.catalog.Collections[c.Name]
	if col == nil {
		return nil, catalog.NoCollection(c.Name), nil
	}
	config, refusal := updatedConfig(col, c.Update)
	if refusal != nil {
		return nil, refusal, nil
	}

	changed := *col
	if err := a.reshape(&changed, config, col.Numbers); err != nil {
		return nil, nil, err
	}
	a.db.catalog.Put(&changed)
	a.changed = append(a.changed, &changed)
	return nil, nil, nil
}

// deleteCollection deletes a collection and reports whether it existed.
func (a *Applier) deleteCollection(c deleteCollection) (existed any, refusal, err error) {
	cat := a.db.catalog
	col := cat.Collections[c.Name]
	if col == nil {
		return false, nil, nil
	}

	for _, alias := range cat.Remove(col) {
		a.batch.DeleteMeta(catalog.AliasKey(alias))
	}
	a.batch.DeleteMeta(catalog.CollectionKey(col.ID))
	for _, s := range col.Shards {
		s.Drop(a.batch)
	}
	a.dropGroups(col)
	a.dropped = append(a.dropped, col)
	return true, nil, nil
}

// dropGroups drops the replication groups of a collection or a view, and with them its idempotency
// records, its pending writes and its recorded changes.
func (a *Applier) dropGroups(col *catalog.Collection) {
	a.dropJournals(col)
	for _, p := range pendingOf(a.db.pending.applied, col.ID) {
		if p.Shards == nil {
			a.endPending(p.Index, errCollectionGone)
		} else if col.Shard(p.Shards[0]) != nil {
			a.endPending(p.Index, errShardKeyGone)
		}
	}
	for _, s := range col.Shards {
		a.batch.DropGroup(s.Group)
		delete(a.db.applied, s.Group)
	}
}

func (a *Applier) updateAliases(c updateAliases) (value any, refusal, err error) {
	cat := a.db.catalog
	aliases, refusal := cat.ChangeAliases(c.Actions)
	if refusal != nil {
		return nil, refusal, nil
	}

	for name := range cat.Aliases {
		if _, ok := aliases[name]; !ok {
			a.batch.DeleteMeta(catalog.AliasKey(name))
		}
	}
	for name, target := range aliases {
		if cat.Aliases[name] != target {
			if err := a.putMeta(catalog.AliasKey(name), catalog.AliasMeta{Collection: target}); err != nil {
				return nil, nil, err
			}
		}
	}

	cat.SetAliases(aliases)
	return nil, nil, nil
}

var errCollectionGone = api.Errorf(api.KindNotFound, "the collection was deleted or replaced while the write waited")

// written is the result of a write.
type written struct {
	deleted int // points

	// cut says that the command was too large. Only the first done items were applied then (see
	// commands.Items), and the idempotency key was not recorded. fits is shard.Cut.Fits.
	cut        bool
	done, fits int

	pending  bool   // the write continues in the background
	repeated bool   // the idempotency key was used before
	first    uint64 // index of the entry that has recorded the key then; 0: unknown
}

// write applies the operations of one write in order. If an operation is refused, it has no effect.
// The operations before it stay applied, and those after it are skipped.
func (a *Applier) write(e logentry.Entry, w *commands.Write) (value any, refusal, err error) {
	col, earlier, refusal, err := a.target(w)
	if earlier.repeated || refusal != nil || err != nil {
		return earlier, refusal, err
	}

	skipped, refusal, err := a.itemsDone(w)
	if refusal != nil || err != nil {
		return written{}, refusal, err
	}
	ops := w.Operations
	if skipped > 0 {
		_, ops = commands.Divide(ops, skipped)
	}

	fits, err := a.adaptToModels(w, ops)
	if err != nil {
		return nil, nil, err
	}
	if !fits {
		return written{}, errModelChanged, nil // not recorded, so that the request can be repeated
	}

	writer := a.writer(col, col.Shard(w.Shard))
	done, refusal, err := applyOperations(writer, ops)
	if err != nil {
		return nil, nil, err
	}
	if err := a.finish(writer); err != nil {
		return nil, nil, err
	}

	result := written{deleted: writer.Deleted}
	if cut := shard.CutOf(refusal); cut != nil {
		result.cut, result.done, result.fits = true, skipped+done, cut.Fits
		refusal = nil
	}

	ended := refusal != nil || !result.cut && w.Following == 0
	if ended {
		a.record(col, e.Group, w, refusal)
	} else if done > 0 {
		a.recordProgress(col, w, skipped+done)
	}
	return result, refusal, nil
}

// itemsDone returns how many of the first items of a command another attempt has applied. The
// number may exceed the items of the command.
func (a *Applier) itemsDone(w *commands.Write) (done int, refusal, err error) {
	if w.ProgressKey == ([16]byte{}) {
		return 0, nil, nil
	}

	record, ok, err := a.liveRecord(w.ProgressKey)
	if err != nil || !ok {
		return 0, nil, err
	}
	if record.Fingerprint != w.Fingerprint {
		return 0, commands.ErrKeyReused, nil
	}
	return commands.ItemsDone(commands.Items(w.Operations...)+w.Following, record.Result), nil, nil
}

// recordProgress stores that the first items of a command are done, if it has a key for that.
func (a *Applier) recordProgress(col *catalog.Collection, w *commands.Write, done int) {
	if w.ProgressKey == ([16]byte{}) {
		return
	}

	left := commands.Items(w.Operations...) + w.Following - done
	record := storage.IdempotencyRecord{Time: a.entry.Time, Fingerprint: w.Fingerprint, Result: commands.EncodeProgress(left)}
	a.putRecord(col, a.entry.Group, w.ProgressKey, record)
}

// applyOperations applies operations until one is refused. It returns how many items it applied.
func applyOperations(w *shard.Writer, ops []api.Operation) (done int, refusal, err error) {
	for i := range ops {
		refusal, err := w.Apply(&ops[i])
		if refusal == nil && err == nil {
			done += commands.Items(ops[i])
			continue
		}

		if cut := shard.CutOf(refusal); cut != nil {
			done += cut.Done
		}
		return done, refusal, err
	}
	return done, nil, nil
}

// target returns the collection of a write, or the view of its shard key. If the write's
// idempotency key was used before, earlier is its result.
func (a *Applier) target(w *commands.Write) (col *catalog.Collection, earlier written, refusal, err error) {
	whole := a.db.catalog.Get(w.Collection)
	if whole == nil {
		return nil, written{}, errCollectionGone, nil
	}
	col = whole.Around(w.Shard)
	if col == nil {
		return nil, written{}, errShardKeyGone, nil
	}
	if moved(col) {
		return nil, written{}, catalog.ErrStale(), nil
	}
	if _, err := a.entryShard(col, w.Shard); err != nil {
		return nil, written{}, nil, err
	}

	if w.RecordKey != ([16]byte{}) {
		earlier, refusal, err = a.repeated(w)
	}
	return col, earlier, refusal, err
}

// moved reports whether the points of a collection are in other DBs, or are just getting there.
func moved(col *catalog.Collection) bool { return col.Distributed || col.Sealed() }

// entryShard returns a shard of a collection, or an error unless the shard is in the entry's group.
func (a *Applier) entryShard(col *catalog.Collection, id uint32) (*shard.Shard, error) {
	s := col.Shard(id)
	if s == nil || s.Group != a.entry.Group {
		return nil, fmt.Errorf("shard %d is not one of collection %q in group %d", id, col.Name, a.entry.Group)
	}
	return s, nil
}

// record stores the outcome of a write in a group, if the write has an idempotency key.
func (a *Applier) record(col *catalog.Collection, group uint32, w *commands.Write, refusal error) {
	if w.RecordKey == ([16]byte{}) {
		return
	}

	outcome := commands.WithIndex(a.entry.Index, commands.EncodeOutcome(refusal, w.Result))
	record := storage.IdempotencyRecord{Time: a.entry.Time, Fingerprint: w.Fingerprint, Result: outcome}
	a.putRecord(col, group, w.RecordKey, record)
}

func (a *Applier) putRecord(col *catalog.Collection, group uint32, key [16]byte, r storage.IdempotencyRecord) {
	a.batch.PutIdempotencyRecord(group, key, r)
	if col.Tracked() {
		journalOf(col, group).NoteRecord(a.batch, a.entry.Index, key) // a group has the number of its shard
	}
}

// repeated returns the result of a write whose idempotency key was used before, and otherwise the
// zero value. It also returns the refusal, if the first attempt was refused or was a different
// request.
func (a *Applier) repeated(w *commands.Write) (result written, refusal, err error) {
	record, ok, err := a.liveRecord(w.RecordKey)
	if err != nil || !ok {
		return written{}, nil, err
	}

	a.db.metrics.applied.WithLabelValues("repeated").Inc()
	_, refusal = commands.Outcome(record.Fingerprint, record.Result, w.Fingerprint)
	first, _ := commands.CutIndex(record.Result)
	return written{repeated: true, first: first}, refusal, nil
}

// liveRecord returns an idempotency record of the entry's group, unless it has expired.
func (a *Applier) liveRecord(key [16]byte) (record storage.IdempotencyRecord, ok bool, err error) {
	record, ok, err = a.batch.IdempotencyRecord(a.entry.Group, key)
	expired := record.Time < a.entry.Time-commands.RecordLifetime.Milliseconds()
	return record, ok && !expired, err
}

// writer returns a shard.Writer that changes points of a shard for the entry. The caller ends it
// with finish or shard.Undo.
func (a *Applier) writer(col *catalog.Collection, s *shard.Shard) *shard.Writer {
	if n := len(a.used); n == 0 || a.used[n-1] != col.ID {
		a.used = append(a.used, col.ID)
	}

	w := a.changes.Writer(s, &col.Schema, a.entry)
	w.Limit = a.db.process.CommandBytes
	w.Pending = pendingOf(a.db.pending.applied, col.ID)
	if col.Tracked() {
		journal := journalOf(col, s.ID)
		w.Changed = func(id api.PointID) { journal.NoteChange(a.batch, a.entry.Index, id) }
	}
	return w
}

// finish ends writers whose changes stay.
func (a *Applier) finish(writers ...*shard.Writer) error {
	for _, w := range writers {
		w.Finish()
		if err := a.noteEffects(w.Effects); err != nil {
			return err
		}
	}
	return nil
}
