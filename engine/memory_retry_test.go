package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/testutil"
)

// keyedWrite is a write of memories of one user, whose name is also the idempotency key.
type keyedWrite struct {
	user     string
	old, new []api.Memory // old are stored before the write
	dedup    *api.MemoryDedup
}

func (w *keyedWrite) memory(text string) api.Memory {
	return api.Memory{Text: text, Vector: new(api.Dense([]float32{1})), Scope: api.MemoryScope{UserID: w.user}}
}

// validDay is a day in the periods of validity. The clock of these tests stays at 0.
const validDay = api.Datetime(24 * time.Hour / time.Microsecond)

// randomWrite returns a write that repeats, restates and corrects the three memories of a user.
func randomWrite(rng *rand.Rand, user uint64) *keyedWrite {
	dedups := []*api.MemoryDedup{nil, skip, refreshes, supersede, link}
	w := &keyedWrite{user: fmt.Sprint(user), dedup: dedups[rng.IntN(len(dedups))]}
	draw := func() api.Memory {
		m := w.memory([]string{"tea", "tea too", "rain"}[rng.IntN(3)])
		m.Pinned = rng.IntN(6) == 0
		if !m.Pinned {
			m.TTL = 1e9 * rng.Int64N(3)
		}
		m.ValidTo = []api.Datetime{0, 0, validDay, 3 * validDay}[rng.IntN(4)]
		return m
	}

	for i := range uint64(3) {
		m := draw()
		m.ID = new(api.NumberID(10*user + i))
		w.old = append(w.old, m)
	}

	chosenInTwo := rng.IntN(3) // the client chooses no id, some, or all
	for i := range 1 + rng.Uint64N(5) {
		m := draw()
		if rng.IntN(2) < chosenInTwo {
			m.ID = new(api.NumberID(10*user + 3 + i))
		}
		w.new = append(w.new, m)
	}

	if rng.IntN(2) == 0 && w.dedup != supersede { // which might have superseded that memory already
		m := &w.new[rng.IntN(len(w.new))]
		m.Supersedes = w.old[rng.IntN(3)].ID
		m.ValidFrom = []api.Datetime{0, 1, 2 * validDay}[rng.IntN(3)]
		m.ValidTo = 0
	}
	if rng.IntN(4) == 0 { // it also stores an old memory again
		w.new = slices.Insert(w.new, rng.IntN(len(w.new)+1), w.old[rng.IntN(3)])
	}
	return w
}

func (w *keyedWrite) prepare(t *testing.T, co *Coordinator) {
	t.Helper()
	testutil.Must(t, testutil.ErrOf(co.StoreMemories(t.Context(), "c", w.old, nil, api.WriteOptions{})))
}

func (w *keyedWrite) send(t *testing.T, co *Coordinator) ([]api.MemoryResult, error) {
	return co.StoreMemories(t.Context(), "c", w.new, w.dedup, api.WriteOptions{IdempotencyKey: w.user})
}

// complete sends the write, and describes its results and all memories of its user.
func (w *keyedWrite) complete(t *testing.T, co *Coordinator) string {
	t.Helper()
	results, err := w.send(t, co)
	testutil.Must(t, err)
	encoded, err := json.Marshal(results)
	testutil.Must(t, err)

	return string(encoded) + "\n" + w.memories(t, co)
}

// memories describes all memories of the write's user.
func (w *keyedWrite) memories(t *testing.T, co *Coordinator) string {
	t.Helper()
	page, err := co.Scroll(t.Context(), "c", api.ScrollRequest{Limit: 100, Select: api.Selection{Payload: true},
		Filter: &api.Filter{Must: []api.Condition{api.Equals("scope.user_id", w.user)}}})
	testutil.Must(t, err)

	var lines []string
	for _, p := range page.Points {
		var fields map[string]any // prints with sorted keys
		testutil.Must(t, json.Unmarshal(p.Payload, &fields))
		lines = append(lines, fmt.Sprintln(p.ID, p.Expires, fields))
		if strings.Contains(string(p.Payload), `"_`) {
			t.Errorf("memory %s has an internal key: %s", p.ID, p.Payload)
		}
	}
	return strings.Join(lines, "")
}

// TestRepeatedMemoriesLikeSingleAttempt interrupts random writes before a spread, after it, and
// after a reshard. In the end, they must have the effects and results of a single attempt.
func TestRepeatedMemoriesLikeSingleAttempt(t *testing.T) {
	t.Parallel()
	for seed := range uint64(6) {
		rng := rand.New(rand.NewPCG(seed, 1))
		commandBytes := 0
		if seed >= 4 { // even the part of one shard needs several commands
			commandBytes = 600
		}
		_, calm := unspread(t, 1, 0)
		c, co := unspread(t, 1+int(seed%4), commandBytes)
		log := hook(c.base.db, never, nil)

		var writes []*keyedWrite
		for user := range uint64(30) {
			w := randomWrite(rng, user)
			w.prepare(t, calm)
			w.prepare(t, co)
			writes = append(writes, w)
		}

		for round := range 2 {
			for _, w := range writes {
				var left atomic.Int64
				left.Store(rng.Int64N(8))
				log.set(int(left.Load()), func() error { return errDead })
				useShards(co, failingShards{c, &left})
				if _, err := w.send(t, co); err != nil && api.KindOf(err) != api.KindOf(errDead) {
					t.Errorf("seed %d, user %s: %v", seed, w.user, err)
				}
			}
			log.set(never, nil)
			useShards(co, c)
			c.reshard(1+(int(seed)+round)%4, func() {})
		}

		for _, w := range writes {
			got := w.complete(t, co)
			want := w.complete(t, calm)
			if got != want {
				t.Errorf("seed %d, user %s, dedup %v:\n%swant\n%s", seed, w.user, w.dedup, got, want)
			}
		}
	}
}

// TestWriteSeesItsOwnMarks refuses each command of a write, or lets new shards take over before it.
// The next attempt sees the memories that the first one has superseded.
func TestWriteSeesItsOwnMarks(t *testing.T) {
	t.Parallel()
	f := func(what string, dedup *api.MemoryDedup, change func(w *keyedWrite)) {
		t.Helper()
		w := &keyedWrite{user: "ada", dedup: dedup}
		w.old, w.new = []api.Memory{w.memory("Paris")}, []api.Memory{w.memory("Paris"), w.memory("Berlin")}
		w.old[0].ID = new(api.NumberID(1))
		w.new[1].Supersedes, w.new[1].ValidFrom = w.old[0].ID, 1 // the time is 0, which means "not set"
		change(w)
		_, calm := unspread(t, 1, 0)
		w.prepare(t, calm)
		want := w.complete(t, calm)
		for before := range 7 {
			for _, spread := range []bool{false, true} {
				c, co := unspread(t, 3, 0)
				log := hook(c.base.db, never, nil)
				w.prepare(t, co)
				if spread {
					log.set(before, func() error { c.reshard(2, func() {}); return nil })
				} else {
					log.set(before, func() error { return errDead })
					_, _ = w.send(t, co) // it may have fewer commands, and succeed
				}
				if got := w.complete(t, co); got != want {
					t.Errorf("%s after %d commands, spread: %t:\n%swant\n%s", what, before, spread, got, want)
				}
			}
		}
	}
	f("a restatement", supersede, func(w *keyedWrite) { w.new = w.new[:1] })
	f("a correction", skip, func(*keyedWrite) {})
	f("the corrected memory ends before its successor begins", skip, func(w *keyedWrite) {
		w.old[0].ValidTo, w.new[0].ValidTo, w.new[1].ValidFrom = 2*validDay, validDay, 3*validDay
	})
	f("only another memory lasts long enough", skip, func(w *keyedWrite) {
		other := w.memory("Paris")
		other.ID, other.TTL = new(api.NumberID(2)), 1e9
		w.old = append(w.old, other)
		w.old[0].ValidTo, w.new[0].Pinned = validDay, true
	})
	f("the write corrects two memories with the text", skip, func(w *keyedWrite) {
		other, rome := w.memory("Paris"), w.memory("Rome")
		other.ID = new(api.NumberID(2))
		rome.Supersedes, rome.ValidFrom = other.ID, 1
		w.old, w.new = append(w.old, other), append(w.new, rome)
		w.old[0].ValidTo = validDay
	})
	f("only an earlier memory of the write lasts long enough", refreshes, func(w *keyedWrite) {
		w.old[0].ValidTo = validDay
		w.new = append([]api.Memory{w.memory("Paris")}, w.new...)
	})
}

// interrupted is a collection in which a write with the idempotency key "k" has failed.
type interrupted struct {
	*memoryBench
	memories []api.Memory
	dedup    *api.MemoryDedup
	planned  bool // the attempt has recorded its plan
}

func (b *interrupted) send() ([]api.MemoryResult, error) {
	return b.engine.StoreMemories(b.t.Context(), "c", b.memories, b.dedup, api.WriteOptions{IdempotencyKey: "k"})
}

func (b *interrupted) repeat() []api.MemoryResult {
	b.t.Helper()
	results, err := b.send()
	b.must(err)
	return results
}

// record returns the idempotency record of the write, or nil.
func (b *interrupted) record() []byte {
	col := b.collection()
	record, _, err := b.db.store.IdempotencyRecord(col.Shards[0].Group, commands.ReceiptKeyOf("k"))
	b.must(err)
	return record.Result
}

// eachInterruption stores the old memories in three shards, and lets a write fail at each of its
// commands in turn. A second later, it calls then.
//
// The shards get their commands concurrently. So it also lets each shard fail alone, which would
// otherwise be left to chance.
func eachInterruption(t *testing.T, old, memories []api.Memory, dedup *api.MemoryDedup, then func(b *interrupted)) {
	t.Helper()
	const shards = 3
	const allShards = -1

	for failing := allShards; failing < shards; failing++ {
		for applied := 0; ; applied++ {
			b := &interrupted{memoryBench: newMemoryBench(t, api.Cosine, shards), memories: memories, dedup: dedup}
			b.store(nil, old...)

			log := &cutLog{Log: b.log, left: applied}
			if failing != allShards {
				log.only = &b.collection().Shards[failing].Group
			}
			b.db.log.Log = log
			if _, err := b.send(); err == nil {
				break
			}

			b.db.log.Log = b.log
			b.log.now += 1000
			b.planned = b.record() != nil

			then(b)
			if t.Failed() {
				t.Fatalf("the first attempt had applied %d commands of shard %d (%d: all)", applied, failing, allShards)
			}
		}
	}
}

// eachPlanned is eachInterruption for the attempts that have recorded their plan.
func eachPlanned(t *testing.T, old, memories []api.Memory, dedup *api.MemoryDedup, then func(b *interrupted)) {
	t.Helper()
	calls := 0
	eachInterruption(t, old, memories, dedup, func(b *interrupted) {
		if b.planned {
			calls++
			then(b)
		}
	})
	if calls == 0 {
		t.Error("no interrupted attempt has recorded a plan")
	}
}

// saying returns a list of memories.
func saying(memories ...api.Memory) []api.Memory { return memories }

func TestPlanTakesTheKey(t *testing.T) {
	t.Parallel()
	eachPlanned(t, saying(said(1, "Paris", 0)), saying(said(2, "Berlin", 1)), nil, func(b *interrupted) {
		o := api.WriteOptions{IdempotencyKey: "k"}
		_, otherMemories := b.engine.StoreMemories(t.Context(), "c", saying(said(3, "Rome", 0)), nil, o)
		_, points := b.engine.Write(t.Context(), "c", []api.Operation{upsertOf(expiringPoint(4, 0))}, o)
		for _, err := range []error{otherMemories, points} {
			if api.KindOf(err) != api.KindUnprocessable {
				t.Errorf("another request with the key: got %v, want a refusal", err)
			}
		}

		b.repeat()
		b.finds(api.MemoryQuery{}, 2)
	})
}

func TestPlanHasNoPersonalData(t *testing.T) {
	t.Parallel()
	old := said(1, "secret", 0)
	old.Scope.UserID = "secret"
	old.Metadata = []byte(`{"secret":1}`)
	correction := said(2, "another secret", 1)
	correction.Scope = api.MemoryScope{}

	eachPlanned(t, saying(old), saying(correction), nil, func(b *interrupted) {
		if record := string(b.record()); strings.Contains(record, "secret") {
			t.Errorf("the record is %q", record)
		}
	})
}

// TestRepetitionKeepsItsDecisions changes the memories between two attempts, so that the second one
// would decide otherwise.
func TestRepetitionKeepsItsDecisions(t *testing.T) {
	t.Parallel()
	f := func(between func(b *interrupted), current ...uint64) {
		t.Helper()
		memories := saying(said(2, "Paris", 0), said(3, "tea", 0))
		eachPlanned(t, saying(said(1, "Paris", 0)), memories, refreshes, func(b *interrupted) {
			between(b)

			results := b.repeat()
			if results[0].ID != api.NumberID(1) || results[1].Outcome != api.MemoryCreated {
				t.Errorf("got %+v, want 1 refreshed and 3 created", results)
			}
			b.finds(api.MemoryQuery{}, current...)
		})
	}
	f(func(b *interrupted) { b.store(nil, said(4, "tea", 0)) }, 1, 3, 4)
	f(func(b *interrupted) { b.store(nil, said(4, "Berlin", 1)) }, 3, 4)
	f(func(b *interrupted) { b.forget(1, false) }, 3)
}

func TestRepetitionCountsOneUse(t *testing.T) {
	t.Parallel()
	eachInterruption(t, saying(said(1, "Paris", 0)), saying(said(0, "Paris", 0)), refreshes, func(b *interrupted) {
		b.must(testutil.ErrOf(b.engine.TouchMemories(t.Context(), "c", []api.PointID{api.NumberID(1)})))

		b.repeat()
		m := b.memory(api.NumberID(1))
		if m.Uses != 2 || m.LastUsed != api.Datetime(b.log.now*1000) {
			t.Errorf("got %d uses, the last at %s; want 2, the last now", m.Uses, m.LastUsed)
		}
	})
}

// TestLargeWriteCountsOneUse interrupts the marks of one shard, which need several commands.
func TestLargeWriteCountsOneUse(t *testing.T) {
	t.Parallel()
	for applied := range 7 {
		b := &interrupted{memoryBench: newMemoryBench(t, api.Cosine, 1), dedup: refreshes}
		for id := range uint64(6) {
			text := fmt.Sprint("text ", id)
			b.store(nil, said(1+id, text, 0))
			b.memories = append(b.memories, said(0, text, 0))
		}

		b.db.process.CommandBytes = 300
		b.db.log.Log = &cutLog{Log: b.log, left: applied}
		if _, err := b.send(); err == nil && applied < 3 {
			t.Fatalf("the write needs only %d commands", applied)
		}
		b.db.log.Log = b.log
		b.log.now += 1000

		for _, r := range b.repeat() {
			if uses := b.memory(r.ID).Uses; uses != 1 {
				t.Errorf("after %d commands: memory %s has %d uses, want 1", applied, r.ID, uses)
			}
		}
	}
}

// TestRepetitionLosesNoText repeats a write when the duplicate of its text would have expired.
func TestRepetitionLosesNoText(t *testing.T) {
	t.Parallel()
	brief := said(1, "Paris", 0)
	brief.TTL = 500

	eachInterruption(t, saying(brief), saying(said(2, "Paris", 0)), skip, func(b *interrupted) {
		b.finds(api.MemoryQuery{}, b.repeat()[0].ID.Number())
	})
}

// TestRepetitionYieldsToLaterCorrection corrects a memory that an interrupted write was about to
// supersede. If the write has superseded it already, the test corrects the last successor.
func TestRepetitionYieldsToLaterCorrection(t *testing.T) {
	t.Parallel()
	f := func(dedup *api.MemoryDedup, memories ...api.Memory) {
		t.Helper()
		eachPlanned(t, saying(said(1, "Paris", 0)), memories, dedup, func(b *interrupted) {
			if b.memory(api.NumberID(1)).SupersededBy == nil {
				b.store(nil, said(9, "Rome", 1))
			} else {
				b.store(nil, said(9, "Rome", memories[len(memories)-1].ID.Number()))
			}

			b.repeat()
			b.finds(api.MemoryQuery{}, 9)
		})
	}
	f(nil, said(2, "Berlin", 1))
	f(supersede, said(2, "Paris", 0))
	f(supersede, said(2, "Paris", 0), said(3, "Paris too", 0))
	f(supersede, said(2, "Paris", 0), said(3, "Paris too", 0), said(4, "Paris too", 0), said(5, "Paris too", 0))
}

// TestRepetitionAfterForgetting forgets the memory that an interrupted write supersedes, and gives
// its id to an unrelated one.
func TestRepetitionAfterForgetting(t *testing.T) {
	t.Parallel()
	f := func(dedup *api.MemoryDedup, m api.Memory) {
		t.Helper()
		eachPlanned(t, saying(said(1, "Paris", 0)), saying(m), dedup, func(b *interrupted) {
			history, err := b.engine.MemoryHistory(t.Context(), "c", *m.ID)
			b.must(err)
			cannotInherit := m.Supersedes != nil && len(history) == 0
			b.forget(1, false)
			b.store(nil, aMemory(1, "other", 1, 0))

			_, err = b.send()
			if cannotInherit {
				if api.KindOf(err) != api.KindUnprocessable {
					t.Errorf("got %v, want a refusal", err)
				}
				b.finds(api.MemoryQuery{}, 1)
				return
			}
			b.must(err)
			b.finds(api.MemoryQuery{}, 1, 2)
			b.finds(api.MemoryQuery{Scope: api.MemoryScope{UserID: "u"}}, 2)
		})
	}
	f(supersede, said(2, "Paris", 0))

	withoutScope := said(2, "Berlin", 1)
	withoutScope.Scope = api.MemoryScope{}
	f(nil, withoutScope)
}

// TestKeyOfExpiredPlan uses a key again while the records of its last steps still exist.
func TestKeyOfExpiredPlan(t *testing.T) {
	t.Parallel()
	lifetime := commands.RecordLifetime.Milliseconds()
	eachPlanned(t, saying(said(1, "Paris", 0)), saying(said(2, "Berlin", 1)), nil, func(b *interrupted) {
		b.log.now += lifetime / 2
		b.repeat()
		b.log.now += lifetime / 2
		for id := range uint64(8) { // a shard removes expired records when it is written
			b.store(nil, aMemory(10+id, "other", 1, 0))
		}

		b.memories = saying(said(3, "Rome", 2))
		b.repeat()
		b.finds(api.MemoryQuery{Scope: api.MemoryScope{UserID: "u"}}, 3)
	})
}

// overtakenLog calls a function before it passes a command on.
type overtakenLog struct {
	*clockLog
	overtake func()
}

func (l *overtakenLog) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	l.overtake()
	return l.clockLog.Propose(ctx, group, command)
}

// TestOverlappingAttempts lets a second attempt record its plan while the plan of the first one is
// on its way to the log. The first must then follow that plan, which has a later time.
func TestOverlappingAttempts(t *testing.T) {
	t.Parallel()
	b := &interrupted{memoryBench: newMemoryBench(t, api.Cosine, 3)}
	b.store(nil, aMemory(1, "other", 1, 0)) // creates the payload indexes
	b.memories = saying(said(0, "tea", 0))  // needs no lock

	b.db.log.Log = &overtakenLog{b.log, func() {
		b.log.now += 1000
		b.db.log.Log = &cutLog{Log: b.log, left: 1}
		if _, err := b.send(); err == nil {
			t.Error("the second attempt was not interrupted")
		}
		b.db.log.Log = b.log
	}}

	created := b.memory(b.repeat()[0].ID).Created
	if want := api.Datetime(b.log.now * 1000); created != want {
		t.Errorf("the memory was created at %s, want %s", created, want)
	}
}

func TestSmallWriteIsOneCommand(t *testing.T) {
	t.Parallel()
	b := &interrupted{memoryBench: newMemoryBench(t, api.Cosine, 1), dedup: refreshes}
	b.store(nil, said(1, "Paris", 0), said(2, "tea", 0))
	b.memories = saying(said(0, "tea", 0), said(0, "Berlin", 1))

	b.db.log.Log = &cutLog{Log: b.log, left: 1}
	b.repeat()
}

// TestRepetitionUndoesNoCorrection sends a request with chosen ids twice, without an idempotency
// key or with two different ones. Its text is corrected by the request itself, or by a later one.
func TestRepetitionUndoesNoCorrection(t *testing.T) {
	t.Parallel()
	f := func(dedup *api.MemoryDedup, correction func(first []api.MemoryResult) api.Memory, request ...api.Memory) {
		t.Helper()
		for _, l := range []layout{{shards: 1}, {shards: 3}, {shards: 2, distributed: true}} {
			for _, keys := range [][2]string{{"", ""}, {"a", "b"}} {
				co := l.cluster(t).base.engine
				store := func(key string, d *api.MemoryDedup, memories ...api.Memory) []api.MemoryResult {
					t.Helper()
					results, err := co.StoreMemories(t.Context(), "c", memories, d, api.WriteOptions{IdempotencyKey: key})
					testutil.Must(t, err)
					return results
				}
				current := func() (texts []string) {
					for _, m := range currentOf(t, co, request[0]) {
						texts = append(texts, m.Text)
					}
					slices.Sort(texts)
					return texts
				}

				store("", nil, said(1, "trains", 0))
				first := store(keys[0], dedup, request...)
				if correction != nil {
					store("", nil, correction(first))
				}
				want := current()

				store(keys[1], dedup, request...)
				if got := current(); !slices.Equal(got, want) {
					t.Errorf("%+v, keys %q, %+v: got %q, want %q", l, keys, dedup, got, want)
				}

				// Under a new id, the text is a new statement.
				if r := store("", skip, said(8, "trains", 0))[0]; r.Outcome != api.MemoryCreated && dedup != link {
					t.Errorf("%+v, keys %q, %+v: the text under a new id is %s", l, keys, dedup, r.Outcome)
				}
			}
		}
	}

	later := func(first []api.MemoryResult) api.Memory { return said(9, "planes", first[0].ID.Number()) }
	for _, dedup := range []*api.MemoryDedup{skip, refreshes, supersede, link} {
		f(dedup, later, said(2, "trains", 0))
	}
	f(skip, nil, said(2, "trains", 0), said(3, "planes", 1))
	f(refreshes, nil, said(0, "trains", 0), said(3, "planes", 1))
	f(skip, later, said(1, "trains", 0), said(2, "trains", 0))
	f(skip, later, said(3, "ships", 1), said(4, "ships", 0))
}

// TestRepetitionStoresForgottenText: without its key, a request is a repetition only as far as it
// would undo a correction.
func TestRepetitionStoresForgottenText(t *testing.T) {
	t.Parallel()
	b := newMemoryBench(t, api.Cosine, 1)
	b.store(nil, said(1, "trains", 0))
	b.store(skip, said(2, "trains", 0))
	b.forget(1, false)

	b.store(skip, said(2, "trains", 0))
	b.finds(api.MemoryQuery{}, 2)
}

// TestOtherRequestIsNoRepetition sends the text and the id of a skipped memory with more fields.
func TestOtherRequestIsNoRepetition(t *testing.T) {
	t.Parallel()
	b := newMemoryBench(t, api.Cosine, 1)
	b.store(nil, said(1, "trains", 0))
	b.store(skip, said(2, "trains", 0))
	b.store(nil, said(3, "planes", 1))

	pinned := said(2, "trains", 0)
	pinned.Pinned = true
	b.store(skip, pinned)
	b.finds(api.MemoryQuery{}, 2, 3)
}

// TestMemoryWithOriginalEnd reads a corrected memory that has the payload key _original_valid_to.
func TestMemoryWithOriginalEnd(t *testing.T) {
	t.Parallel()
	b := newMemoryBench(t, api.Cosine, 1)
	b.store(nil, said(1, "Paris", 0))
	b.store(nil, said(2, "Berlin", 1))
	set := api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{api.NumberID(1)},
		Payload: []byte(`{"_original_valid_to":"2999-01-01T00:00:00Z"}`)}
	b.must(testutil.ErrOf(b.engine.Write(t.Context(), "c", []api.Operation{set}, api.WriteOptions{})))

	history, err := b.engine.MemoryHistory(t.Context(), "c", api.NumberID(2))
	b.must(err)
	if old := string(history[1].Payload); strings.Contains(old, `"_`) {
		t.Errorf("a client sees an internal key: %s", old)
	}
	b.finds(api.MemoryQuery{}, 2)
}
