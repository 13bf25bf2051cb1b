package engine

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

var quiet = slog.New(slog.NewTextHandler(io.Discard, nil))

// replica is an engine to which a test applies entries.
type replica struct {
	t       testing.TB
	disk    *storagetest.CrashFS
	store   *storage.Store
	db      *DB
	engine  *Coordinator
	ofShard bool // see Catalog.OfShard
	// commandBytes replaces api.MaxCommandBytes unless it is 0.
	commandBytes  int
	newestVersion uint32 // 0: the usual one
	untrusted     bool   // see Options.Untrusted
}

// newReplica returns a replica with the version of commands that servers run.
func newReplica(t testing.TB) *replica { return newLimitedReplica(t, 0) }

func newLimitedReplica(t testing.TB, commandBytes int) *replica {
	r := &replica{t: t, disk: storagetest.NewCrashFS(nil), commandBytes: commandBytes}
	r.open()
	r.storeVersion(logversion.Newest)
	r.db.version.stored.Store(logversion.Newest)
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
	process.NewestVersion = cmp.Or(r.newestVersion, process.NewestVersion)
	if r.db, err = Open(r.store, Options{Logger: quiet, Process: process, Untrusted: r.untrusted}); err != nil {
		r.t.Fatal(err)
	}
	r.db.catalog.OfShard = r.ofShard
	if r.engine, err = NewCoordinator(r.db, CoordinatorOptions{}); err != nil {
		r.t.Fatal(err)
	}
}

// join makes the Coordinator reach the given shards from now on.
func (r *replica) join(shards Shards) { useShards(r.engine, shards) }

func useShards(co *Coordinator, shards Shards) {
	co.fanout.shards, co.reader.Cluster = shards, shards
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
		if results[i].Value, results[i].Err, err = applyNext(a); err == nil {
			err = a.Done(results[i].Err)
		}
		if err != nil {
			return nil, nil, errors.Join(err, a.Close())
		}
	}
	durable, err = a.Commit()
	return results, durable, err
}

// applyNext applies the entry that a has begun. Like a node, it handles the command that sets the
// time itself.
func applyNext(a *Applier) (value any, refusal, err error) {
	if body, ok := TimeCommand(a.entry.Command); ok && !a.db.untrusted {
		return nil, nil, a.SetTime(a.entry.Time-1000, json.RawMessage(body))
	}
	return a.Apply()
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
	check(r.store.ScanApplied(func(group uint32, applied storage.Applied) error {
		fmt.Fprintf(&b, "applied %d %+v\n", group, applied)
		return r.store.ScanIdempotencyRecords(group, [16]byte{}, func(key [16]byte, record storage.IdempotencyRecord) (bool, error) {
			_, err := fmt.Fprintf(&b, "record %d %x %+v\n", group, key, record)
			return true, err
		})
	}))
	for _, col := range r.collections() { // each replica drops the rows of other shards when it likes
		for _, s := range col.Shards {
			check(r.store.ExportShard(context.Background(), s.ID, func(key, value []byte) error {
				_, err := fmt.Fprintf(&b, "row %d %q %q\n", s.ID, key, value)
				return err
			}))
		}
	}
	check(r.store.ScanRows(reshard.Table, nil, func(key, _ []byte) (bool, error) {
		_, err := fmt.Fprintf(&b, "changed %x\n", key)
		return true, err
	}))
	return b.String()
}

// collections returns all collections, the staged ones too, sorted by name.
func (r *replica) collections() []*catalog.Collection {
	return slices.SortedFunc(maps.Values(r.db.catalog.Collections), func(a, b *catalog.Collection) int {
		return cmp.Compare(a.Name, b.Name)
	})
}

// knownKinds returns the kinds of commands that a replica can apply.
func knownKinds(t *testing.T) (kinds []commands.Kind) {
	r := newReplica(t)
	defer r.close()
	for i := range math.MaxUint8 {
		kind := commands.Kind(i + 1)
		_, _, err := applyAll(r.db, []logentry.Entry{{Index: 1, Command: []byte{kind.Version(), byte(kind), '{'}}})
		if !strings.Contains(fmt.Sprint(err), "command of unknown kind") {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// TestApplyIsDeterministic applies random logs to two replicas each. It goes on until every kind of
// command has changed a replica, so a new kind needs a generator in randomlog_test.go.
func TestApplyIsDeterministic(t *testing.T) {
	t.Parallel()
	const logsMin, logsMax = 6, 60
	idle, generated := knownKinds(t), map[commands.Kind]bool{}
	for i := 0; i < logsMin || len(idle) > 0 && i < logsMax; i++ {
		generate := (*randomLog).ofMain
		if i%3 == 0 {
			generate = (*randomLog).ofShard
		}
		l := compareReplicas(t, rand.Uint64(), generate)
		for _, e := range l.entries {
			generated[commands.Kind(e.Command[1])] = true
		}
		idle = slices.DeleteFunc(idle, func(kind commands.Kind) bool { return l.effective[kind] })
	}
	for _, kind := range idle {
		if generated[kind] {
			t.Errorf("no command of kind %d has succeeded and changed something", kind)
		} else {
			t.Errorf("commands of kind %d have no generator, or it never finds a target", kind)
		}
	}
}

// compareReplicas generates a log, whose replica gets the entries one by one. Another replica gets
// them in batches of random sizes, restarts in between, and gets some entries again. Both must hold
// the same data and return the same results.
func compareReplicas(t *testing.T, seed uint64, generate func(*randomLog, int)) *randomLog {
	defer func() {
		if t.Failed() {
			t.Logf("seed %d", seed)
		}
	}()
	rng := rand.New(rand.NewPCG(seed, 1))
	commandBytes := []int{0, 1500}[rng.IntN(2)]
	l, other := newRandomLog(t, rng, commandBytes), newBlankReplica(t, false)
	other.commandBytes, other.db.process.CommandBytes = commandBytes, l.replica.db.process.CommandBytes
	generate(l, 400)
	for at := 0; at < len(l.entries); {
		for _, result := range other.apply(l.entries[at:min(at+1+rng.IntN(40), len(l.entries))]...) {
			if a, b := fmt.Sprint(l.results[at]), fmt.Sprint(result); a != b {
				t.Fatalf("entry %d, %q, is answered %s and %s", at+1, l.entries[at].Command, a, b)
			}
			at++
		}
		if rng.IntN(4) == 0 {
			other.close()
			other.open()
		}
		if rng.IntN(4) == 0 {
			other.apply(l.entries[at-min(at, rng.IntN(20)) : at]...) // the log may repeat entries that were applied
		}
	}
	if a, b := l.replica.dump(), other.dump(); a != b {
		t.Fatalf("two replicas of one log differ:\n%s\n\n%s", a, b)
	}
	l.replica.close()
	other.close()
	return l
}

// FuzzDamagedResharding damages commands that change the number of shards. Two replicas must do the
// same with each: apply it, refuse it, or stop. A node that has stopped starts again.
func FuzzDamagedResharding(f *testing.F) {
	for seed := range uint64(4) {
		f.Add(seed)
	}
	f.Fuzz(testDamagedResharding)
}

func TestLongDamagedResharding(t *testing.T) {
	testutil.Long(t)
	for seed := range uint64(20) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { testDamagedResharding(t, seed) })
	}
}

func testDamagedResharding(t *testing.T, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 0))
	generate := (*randomLog).ofMain
	if seed%2 == 0 {
		generate = (*randomLog).ofShard
	}
	entries := randomEntries(t, rng, generate, 100)
	replicas := []*replica{newReplica(t), newReplica(t)}
	for _, r := range replicas {
		r.apply(entries...)
	}
	last := entries[len(entries)-1]
	entries = slices.DeleteFunc(entries, func(e logentry.Entry) bool {
		return commands.Kind(e.Command[1]) < commands.KindDeliver || commands.Kind(e.Command[1]) > commands.KindForward
	})
	for i := 0; i < 50 && len(entries) > 0; i++ {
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
	for _, command := range [][]byte{{}, {1}, {2, byte(commands.KindWrite)}, {logversion.Newest, 99}, nextCommand, {1, byte(commands.KindWrite), 1}} {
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
	if got := version(); got != 4 {
		t.Errorf("the point has version %d a day later, want 4", got)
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
