package engine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

var quiet = slog.New(slog.NewTextHandler(io.Discard, nil))

// replica is an engine to which a test applies entries.
type replica struct {
	t      testing.TB
	disk   *storagetest.CrashFS
	store  *storage.Store
	db     *DB
	engine *Coordinator
	// commandBytes replaces api.MaxCommandBytes unless it is 0.
	commandBytes int
	untrusted    bool // see Options.Untrusted
}

func newReplica(t testing.TB) *replica { return newLimitedReplica(t, 0) }

func newLimitedReplica(t testing.TB, commandBytes int) *replica {
	r := &replica{t: t, disk: storagetest.NewCrashFS(nil), commandBytes: commandBytes}
	r.open()
	r.storeVersion(oldestVersion)
	r.db.version.stored.Store(oldestVersion)
	return r
}

// newBlankReplica returns a replica that has not stored a version.
func newBlankReplica(t testing.TB, untrusted bool) *replica {
	r := &replica{t: t, disk: storagetest.NewCrashFS(nil), untrusted: untrusted}
	r.open()
	return r
}

// storeVersion writes a version to the store, without an entry in the log.
func (r *replica) storeVersion(version uint32) {
	r.t.Helper()
	b := r.store.NewBatch()
	b.PutMeta(catalog.MetaVersion, fmt.Append(nil, version))
	durable, err := b.Commit()
	if err == nil {
		err = durable()
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *replica) open() {
	r.t.Helper()
	var err error
	if r.store, err = storage.Open(storage.Options{Dir: "data", FS: r.disk, Logger: quiet, Fatal: func(err error) { panic(err) }}); err != nil {
		r.t.Fatal(err)
	}
	process := NewProcess(0, nil)
	process.CommandBytes = cmp.Or(r.commandBytes, process.CommandBytes)
	if r.db, err = Open(r.store, Options{Logger: quiet, Process: process, Untrusted: r.untrusted}); err != nil {
		r.t.Fatal(err)
	}
	if r.engine, err = NewCoordinator(r.db, CoordinatorOptions{}); err != nil {
		r.t.Fatal(err)
	}
}

// join makes the Coordinator reach the given shards from now on.
func (r *replica) join(shards Shards) { useShards(r.engine, shards) }

func useShards(co *Coordinator, shards Shards) {
	co.fanout.shards, co.fanout.reader.Cluster = shards, shards
}

func (r *replica) close() {
	r.t.Helper()
	r.engine.Close()
	if err := r.db.Close(); err != nil {
		r.t.Fatal(err)
	}
	if err := r.store.Close(); err != nil {
		r.t.Fatal(err)
	}
}

func (r *replica) apply(entries ...logentry.Entry) []logentry.Result {
	r.t.Helper()
	results, durable, err := applyAll(r.db, entries)
	if err == nil {
		err = durable()
	}
	if err != nil {
		r.t.Fatal(err)
	}
	return results
}

// applyAll applies entries in one commit.
func applyAll(db *DB, entries []logentry.Entry) (results []logentry.Result, durable func() error, err error) {
	a := db.Begin()
	results = make([]logentry.Result, len(entries))
	for i, e := range entries {
		results[i].Index = e.Index
		if !a.Next(e) {
			continue
		}
		if results[i].Value, results[i].Err, err = a.Apply(); err == nil {
			err = a.Done(results[i].Err)
		}
		if err != nil {
			return nil, nil, errors.Join(err, a.Close())
		}
	}
	durable, err = a.Commit()
	return results, durable, err
}

// dump writes out all replicated data in the store.
func (r *replica) dump() string {
	r.t.Helper()
	var b bytes.Buffer
	check := func(err error) {
		if err != nil {
			r.t.Fatal(err)
		}
	}
	check(r.store.ScanMeta(func(key string, value []byte) error {
		_, err := fmt.Fprintf(&b, "meta %s %s\n", key, value)
		return err
	}))
	for id := range uint32(20) {
		applied, err := r.store.Applied(id)
		check(err)
		fmt.Fprintf(&b, "applied %d %+v\n", id, applied)
		check(r.store.ScanPoints(id, nil, func(p api.PointID, row storage.PointRow) (bool, error) {
			_, err := fmt.Fprintf(&b, "point %d %s %d %s\n", id, p, row.Slot, row.Payload)
			return true, err
		}))
		check(r.store.ScanSlots(id, func(slot uint32, row storage.SlotRow) error {
			_, err := fmt.Fprintf(&b, "slot %d %d %+v\n", id, slot, row)
			return err
		}))
		check(r.store.ScanVectors(storage.VectorSet{Shard: id}, func(slot uint32, v []float32) error {
			_, err := fmt.Fprintf(&b, "vector %d %d %v\n", id, slot, v)
			return err
		}))
		for number := range uint16(8) {
			check(r.store.ScanPostings(id, number, func(term []byte, slot uint32) error {
				_, err := fmt.Fprintf(&b, "posting %d %d %q %d\n", id, number, term, slot)
				return err
			}))
		}
		for key := range recordKeys {
			record, ok, err := r.store.IdempotencyRecord(id, commands.RecordKey(1, fmt.Sprint(key)))
			check(err)
			fmt.Fprintf(&b, "receipt %d %d %v %+v\n", id, key, ok, record)
		}
	}
	check(r.store.ScanRows(reshard.Table, nil, func(key, _ []byte) (bool, error) {
		_, err := fmt.Fprintf(&b, "changed %x\n", key)
		return true, err
	}))
	return b.String()
}

// recordKeys is the number of different idempotency keys in random logs.
const recordKeys = 6

// randomLog is a log in the making.
type randomLog struct {
	t       *testing.T
	rng     *rand.Rand
	entries []logentry.Entry
}

func (l *randomLog) add(group uint32, command []byte, err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
	index := uint64(len(l.entries) + 1)
	l.entries = append(l.entries, logentry.Entry{Group: group, Index: index, Time: int64(index) * 700, Command: command})
}

func (l *randomLog) addCatalog(kind commands.Kind, body any) {
	l.t.Helper()
	command, err := commands.Encode(kind, body)
	l.add(catalog.MetaGroup, command, err)
}

// points returns up to 3 points with 3 dimensions.
func (l *randomLog) points() (points []api.Point) {
	for range l.rng.IntN(4) {
		points = append(points, api.Point{ID: api.NumberID(l.rng.Uint64N(30)),
			Vectors: api.Unnamed([]float32{l.rng.Float32(), l.rng.Float32(), l.rng.Float32()}),
			Payload: fmt.Appendf(nil, `{"b":%d,"a":{"z":%d,"c":[1,2]}}`, l.rng.IntN(3), l.rng.IntN(3))})
	}
	return points
}

// write adds a write to a shard. Its group has the number of the shard.
func (l *randomLog) write(collection, shard uint32, latest int64) {
	l.t.Helper()
	w := commands.Write{Collection: collection, Shard: shard}
	if l.rng.IntN(4) == 0 {
		w.RecordKey, w.Fingerprint = commands.RecordKey(1, fmt.Sprint(l.rng.IntN(recordKeys))), l.rng.Uint64N(2)
	}
	for range 1 + l.rng.IntN(3) {
		op := api.Operation{Kind: api.OperationKind(1 + l.rng.IntN(9))}
		if op.Kind == api.OpUpsert || op.Kind == api.OpUpdateVectors {
			op.Points = l.points()
		} else {
			op.IDs = l.ids()
		}
		switch op.Kind {
		case api.OpSetPayload, api.OpOverwritePayload:
			op.Payload = []byte(`{"k":1,"j":2,"a":{"y":3}}`)
		case api.OpDeletePayload:
			op.Keys = []string{"a.c", "b"}
		case api.OpDeleteVectors:
			op.Keys = []string{""}
		case api.OpSetExpiry:
			op.Expires = l.rng.Int64N(latest)
		}
		w.Operations = append(w.Operations, op)
	}
	command, err := w.Append(nil)
	l.add(shard, command, err)
}

func (l *randomLog) ids() (ids []api.PointID) {
	for range l.rng.IntN(4) {
		ids = append(ids, api.NumberID(l.rng.Uint64N(30)))
	}
	return ids
}

// randomEntries returns a log with commands as a proposer would write them. Apply must refuse some
// of them.
func randomEntries(t *testing.T, rng *rand.Rand, n int) []logentry.Entry {
	t.Helper()
	l := &randomLog{t: t, rng: rng}
	for i := range uint32(3) {
		config := api.DefaultCollectionConfig(3, api.Euclid)
		config.Params.ShardNumber = 1 + int(i)
		config.Optimizer.IndexingThreshold = 1
		l.addCatalog(commands.KindCreateCollection, createCollection{Name: fmt.Sprint("c", i), Config: config})
	}
	distributed := createCollection{Name: "placed", Config: api.DefaultCollectionConfig(3, api.Dot), Nodes: [][]uint64{{1}, {2}}}
	distributed.Config.Params.ShardNumber, distributed.Config.Params.Distributed = 2, true
	l.addCatalog(commands.KindCreateCollection, distributed)
	of := func() string { return []string{"c0", "c1", "c2", "c3", "placed"}[rng.IntN(5)] }
	field := func() string { return []string{"b", "a.z", "a.c", "k"}[rng.IntN(4)] }
	for len(l.entries) < n {
		switch rng.IntN(50) {
		case 0:
			l.addCatalog(commands.KindDeleteCollection, deleteCollection{Name: of()})
		case 1:
			l.addCatalog(commands.KindCreateCollection, createCollection{Name: fmt.Sprint("c", rng.IntN(4)),
				Config: api.DefaultCollectionConfig(3, api.Dot)})
		case 2:
			l.addCatalog(commands.KindUpdateAliases, updateAliases{Actions: []api.AliasAction{
				{Create: &api.Alias{Name: fmt.Sprint("a", rng.IntN(3)), Collection: of()}}}})
		case 3:
			types := []api.FieldType{api.FieldInteger, api.FieldKeyword, api.FieldFloat}
			l.addCatalog(commands.KindCreateField,
				createField{Collection: of(), Name: field(), Schema: api.FieldSchema{Type: types[rng.IntN(len(types))]}})
		case 4:
			l.addCatalog(commands.KindDeleteField, deleteField{Collection: of(), Name: field()})
		case 5:
			collection := 1 + rng.Uint32N(3)
			shard := collection * (collection + 1) / 2 // the last shard of the collection
			command, err := commands.Encode(commands.KindFillField,
				fillField{collection, shard, uint16(rng.IntN(4)), rng.Uint32N(10)})
			l.add(shard, command, err)
		case 6:
			l.addCatalog(commands.KindFieldReady, fieldReady{1 + rng.Uint32N(3), uint16(rng.IntN(4))})
		case 7:
			l.addCatalog(commands.KindCreateCollection, distributed)
		case 8, 9:
			nodes := make([][]uint64, rng.IntN(4))
			for i := range nodes {
				nodes[i] = []uint64{rng.Uint64N(5)}
			}
			l.addCatalog(commands.KindReshard, reshardCollection{of(), nodes})
		case 10, 11, 12, 13, 14, 15:
			actions := []ReshardingAction{SealShards, SealShards, OpenShards, ReplaceShards, ReplaceShards, AbortCopies}
			l.addCatalog(commands.KindStepReshard, stepResharding{"placed", 0, rng.Uint32N(4), actions[rng.IntN(len(actions))]})
		case 16:
			l.addCatalog(commands.KindCreateVectorName, createVectorName{Collection: of(), Name: "s", Vectors: api.NewVectors{Sparse: &api.SparseParams{}}})
		case 17:
			l.addCatalog(commands.KindDeleteVectorName, deleteVectorName{Collection: of(), Name: "s"})
		default:
			// Each pair is a collection created above and one of its shards.
			shards := [][2]uint32{{1, 1}, {2, 2}, {2, 3}, {3, 4}, {3, 5}, {3, 6}}
			to := shards[rng.IntN(len(shards))]
			l.write(to[0], to[1], int64(n)*700)
		}
	}
	return l.entries
}

// randomShardEntries returns the log of the DB of a distributed shard. The shard replaces two
// others, and is itself replaced again and again.
func randomShardEntries(t *testing.T, rng *rand.Rand, n int) []logentry.Entry {
	t.Helper()
	l := &randomLog{t: t, rng: rng}
	d := definition{Name: "c", Config: api.DefaultCollectionConfig(3, api.Euclid), Numbers: map[string]uint16{"": 0}, NextNumber: 1}
	follow := func() {
		d.Revision++
		l.addCatalog(commands.KindFollow, d)
	}
	follow()
	id := func() (id [16]byte) {
		for i := range id {
			id[i] = byte(rng.IntN(256))
		}
		return id
	}
	copied := map[uint32]logentry.BatchID{}      // the last migration batches
	delivered := map[uint64]logentry.MessageID{} // the last outbox messages
	sealed := func() bool { return d.Resharding != nil && d.Resharding.Sealed }
	logs := []uint64{100, reshard.Forwarded(100, 20), reshard.Forwarded(100, 21)}
	for len(l.entries) < n {
		switch rng.IntN(10) {
		case 0:
			d.Resharding = nil
			if rng.IntN(4) > 0 {
				d.Resharding = &catalog.Resharding{Shards: []api.ShardPlacement{{Shard: 50}}, Step: uint32(d.Revision),
					Sealed: rng.IntN(3) == 0}
			}
			follow()
		case 1, 2, 3:
			from := 20 + rng.Uint32N(2)
			p := logentry.MigrationBatch{From: from, After: copied[from], Copied: logentry.Copied{Last: id(), Step: uint32(len(l.entries)),
				Complete: rng.IntN(4) == 0, Rows: []byte("z")}}
			if points := l.points(); len(points) > 0 {
				p.Operations = append(p.Operations, api.Operation{Kind: api.OpUpsert, Points: points})
			}
			if ids := l.ids(); len(ids) > 0 {
				p.Operations = append(p.Operations, api.Operation{Kind: api.OpDelete, IDs: ids})
			}
			if rng.IntN(3) == 0 {
				p.Records = []logentry.IdempotencyRecord{{Key: commands.RecordKey(1, fmt.Sprint(rng.IntN(recordKeys))),
					Time: int64(len(l.entries)) * 700, Fingerprint: rng.Uint64N(2)}}
			}
			if rng.IntN(5) == 0 {
				p.After = id() // from a node that has lost the lead
			} else {
				copied[from] = p.Copied.Last
				if rng.IntN(4) == 0 {
					p.Sources = []logentry.MigrationSource{{Log: logs[rng.IntN(len(logs))], Last: id()}}
					delivered[p.Sources[0].Log] = p.Sources[0].Last
				}
			}
			command, err := commands.AppendMigrationBatch(nil, &p)
			l.add(catalog.MetaGroup, command, err)
		case 4, 5:
			w := commands.Write{Collection: soleNumber, Shard: soleNumber,
				Operations: []api.Operation{{Kind: api.OpUpsert, Points: l.points()}}}
			command, err := w.Append(nil)
			if err != nil {
				t.Fatal(err)
			}
			from := logs[rng.IntN(len(logs))]
			delivery := logentry.Delivery{From: from, After: delivered[from],
				Messages: []logentry.OutboxMessage{{ID: id(), Writes: binary.AppendBytes(binary.AppendUvarint(nil, 0), command)}}}
			if rng.IntN(5) == 0 {
				delivery.After = id()
			} else if !sealed() {
				delivered[from] = delivery.Messages[0].ID
			}
			l.add(catalog.MetaGroup, commands.AppendDelivery(nil, &delivery), nil)
		default:
			l.write(soleNumber, soleNumber, int64(n)*700)
		}
	}
	return l.entries
}

// TestApplyIsDeterministic applies one log to two replicas. One replica gets the entries one by
// one. The other gets them in batches of random sizes, restarts in between, and gets some entries
// again. Both must hold the same data and return the same results.
func TestApplyIsDeterministic(t *testing.T) {
	t.Parallel()
	for i := range 10 {
		seed := rand.Uint64()
		rng := rand.New(rand.NewPCG(seed, 1))
		random := randomEntries
		if i%2 == 0 {
			random = randomShardEntries
		}
		entries := random(t, rng, 250)
		one, other := newReplica(t), newReplica(t)
		var results, otherAnswers []logentry.Result
		for _, e := range entries {
			results = append(results, one.apply(e)...)
		}
		for at := 0; at < len(entries); {
			n := min(1+rng.IntN(40), len(entries)-at)
			otherAnswers = append(otherAnswers, other.apply(entries[at:at+n]...)...)
			at += n
			if rng.IntN(4) == 0 {
				other.close()
				other.open()
			}
			if rng.IntN(4) == 0 {
				other.apply(entries[at-min(at, rng.IntN(20)) : at]...) // the log may repeat entries that were applied
			}
		}
		if a, b := one.dump(), other.dump(); a != b {
			t.Fatalf("seed %d: two replicas of one log differ:\n%s\n\n%s", seed, a, b)
		}
		for i := range results {
			if a, b := fmt.Sprint(results[i]), fmt.Sprint(otherAnswers[i]); a != b {
				t.Fatalf("seed %d: entry %d is answered %s and %s", seed, i, a, b)
			}
		}
		one.close()
		other.close()
	}
}

// FuzzDamagedResharding damages commands that change the number of shards. Two replicas must do the
// same with each: apply it, refuse it, or stop. A node that has stopped starts again.
func FuzzDamagedResharding(f *testing.F) {
	for seed := range uint64(20) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 0))
		random := randomEntries
		if seed%2 == 0 {
			random = randomShardEntries
		}
		entries := random(t, rng, 100)
		replicas := []*replica{newReplica(t), newReplica(t)}
		for _, r := range replicas {
			r.apply(entries...)
		}
		last := entries[len(entries)-1]
		entries = slices.DeleteFunc(entries, func(e logentry.Entry) bool { return commands.Kind(e.Command[1]) < commands.KindDeliver })
		for range 50 {
			e := entries[rng.IntN(len(entries))]
			last.Index++
			e.Index, e.Time, e.Command = last.Index, last.Time, damaged(rng, e.Command, 2)
			var outcomes [2]string
			for i, r := range replicas {
				results, durable, err := applyAll(r.db, []logentry.Entry{e})
				if err == nil {
					err = durable()
				}
				outcomes[i] = fmt.Sprint(results, err)
				if err != nil {
					r.close()
					r.open()
				}
			}
			if outcomes[0] != outcomes[1] {
				t.Fatalf("command %q: %s and %s", e.Command, outcomes[0], outcomes[1])
			}
		}
		if a, b := replicas[0].dump(), replicas[1].dump(); a != b {
			t.Fatalf("two replicas of one log differ:\n%s\n\n%s", a, b)
		}
		for _, r := range replicas {
			r.close()
		}
	})
}

// damaged returns a command with a few changed bytes after the first ones. Digits mostly become
// other digits, so that many commands can still be decoded.
func damaged(rng *rand.Rand, command []byte, first int) []byte {
	b := bytes.Clone(command)
	for range 1 + rng.IntN(3) {
		at := first + rng.IntN(len(b)-first)
		if b[at] >= '0' && b[at] <= '9' && rng.IntN(4) > 0 {
			b[at] = '0' + byte(rng.IntN(10))
		} else {
			b[at] = byte(rng.IntN(256))
		}
	}
	if rng.IntN(4) == 0 {
		b = b[:first+rng.IntN(len(b)-first)]
	}
	return b
}

// TestApplyStopsAtWhatItDoesNotKnow checks that Apply fails at a command of a newer version instead
// of skipping it.
func TestApplyStopsAtWhatItDoesNotKnow(t *testing.T) {
	for _, command := range [][]byte{{}, {1}, {2, byte(commands.KindWrite)}, {CommandVersion, 99}, {CommandVersion + 1, 99}, {1, byte(commands.KindWrite), 1}} {
		r := newReplica(t)
		if _, _, err := applyAll(r.db, []logentry.Entry{{Index: 1, Command: command}}); err == nil {
			t.Errorf("command % x was applied", command)
		}
		r.close()
	}
}

// logOf is a log that applies each proposal at once, as an idle log does.
type logOf struct {
	r *replica

	mu   sync.Mutex // held during a proposal, because the shards of a write propose at the same time
	last uint64
}

func (l *logOf) Propose(_ context.Context, group uint32, command []byte) (logentry.Result, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last++
	return l.r.apply(logentry.Entry{Group: group, Index: l.last, Time: int64(l.last), Command: command})[0], nil
}

func (l *logOf) Barrier(context.Context) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last, nil
}

// TestIdempotencyRecordsExpire checks that an idempotency key is forgotten once the log's time has
// advanced by a day, and not earlier.
func TestIdempotencyRecordsExpire(t *testing.T) {
	r := newReplica(t)
	defer r.close()
	config := api.DefaultCollectionConfig(1, api.Dot)
	create, err := commands.Encode(commands.KindCreateCollection, createCollection{Name: "c", Config: config})
	if err != nil {
		t.Fatal(err)
	}
	r.apply(logentry.Entry{Index: 1, Time: 1000, Command: create})
	w := commands.Write{Collection: 1, Shard: 1, RecordKey: commands.RecordKey(1, "key"), Fingerprint: 5,
		Operations: []api.Operation{{Kind: api.OpUpsert,
			Points: []api.Point{{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1})}}}}}
	command, err := w.Append(nil)
	if err != nil {
		t.Fatal(err)
	}
	version := func() uint64 {
		row, ok, err := r.store.Slot(1, 0)
		if err != nil || !ok {
			t.Fatalf("the point is not in slot 0 (%v)", err)
		}
		return row.Version
	}
	day := commands.RecordLifetime.Milliseconds()
	r.apply(logentry.Entry{Group: 1, Index: 2, Time: 2000, Command: command})
	r.apply(logentry.Entry{Group: 1, Index: 3, Time: 2000 + day, Command: command})
	if got := version(); got != 2 {
		t.Errorf("the point has version %d after a repetition within a day, want 2", got)
	}
	r.apply(logentry.Entry{Group: 1, Index: 4, Time: 2000 + day + 1, Command: command})
	if p, ok, err := r.store.Slot(1, 1); err != nil || !ok || p.Version != 4 {
		t.Errorf("a day later slot 1 holds %v, %v; want version 4", p, ok)
	}
}

// TestWriteAfterDeletion: a write may reach the log just after its collection was deleted. The
// state must remember that it has applied this entry.
func TestWriteAfterDeletion(t *testing.T) {
	r := newReplica(t)
	defer r.close()
	for i, c := range []struct {
		group uint32
		kind  commands.Kind
		body  any
	}{
		{catalog.MetaGroup, commands.KindCreateCollection, createCollection{Name: "c", Config: api.DefaultCollectionConfig(1, api.Dot)}},
		{catalog.MetaGroup, commands.KindDeleteCollection, deleteCollection{Name: "c"}},
		{1, commands.KindWrite, nil},
	} {
		command, err := commands.Encode(c.kind, c.body)
		if c.kind == commands.KindWrite {
			w := commands.Write{Collection: 1, Shard: 1, Operations: []api.Operation{{Kind: api.OpDelete, IDs: []api.PointID{api.NumberID(1)}}}}
			command, err = w.Append(nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		index := uint64(i + 1)
		r.apply(logentry.Entry{Group: c.group, Index: index, Time: 1000, Command: command})
		if last, err := r.store.LastApplied(); err != nil || last.Index != index {
			t.Errorf("after entry %d, the state ends at %d: %v", index, last.Index, err)
		}
	}
}

// TestIdempotencyKeyOfAnotherRequest checks that a key cannot be reused for a different request.
func TestIdempotencyKeyOfAnotherRequest(t *testing.T) {
	r := newReplica(t)
	defer r.close()
	r.db.Start(&logOf{r: r})
	ctx := context.Background()
	if err := r.engine.CreateCollection(ctx, "c", api.DefaultCollectionConfig(1, api.Dot)); err != nil {
		t.Fatal(err)
	}
	write := func(x float32) error {
		op := api.Operation{Kind: api.OpUpsert,
			Points: []api.Point{{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{x})}}}
		_, err := r.engine.Write(ctx, "c", []api.Operation{op}, api.WriteOptions{IdempotencyKey: "k"})
		return err
	}
	if err := write(1); err != nil {
		t.Fatal(err)
	}
	if err := write(1); err != nil {
		t.Errorf("the same request again: %v", err)
	}
	if err := write(2); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("another request under the same key: %v", err)
	}
}

// TestMustExist checks the list of the points that must exist. Building it must not copy it for
// each point, because an operation may have a million of them.
func TestMustExist(t *testing.T) {
	op := api.Operation{Kind: api.OpUpdateVectors, Points: make([]api.Point, 1000)}
	for i := range op.Points {
		op.Points[i].ID = api.NumberID(uint64(i))
	}
	if ids := commands.MustExist(&op); len(ids) != len(op.Points) || ids[999] != api.NumberID(999) {
		t.Errorf("%d ids, the last is %s", len(ids), ids[len(ids)-1])
	}
	if n := testing.AllocsPerRun(1, func() { commands.MustExist(&op) }); n > 50 {
		t.Errorf("%v allocations for %d points", n, len(op.Points))
	}
}
