package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
)

// TestWritesLikeSingleAttempt cuts random writes of points and memories at each of their commands.
// Further attempts run afterwards or meanwhile, other shards take over, and the version of the log
// rises. Each write must equal a single attempt, and no error may deny an effect that it has had.
func TestWritesLikeSingleAttempt(t *testing.T) {
	t.Parallel()
	writesLikeSingleAttempt(t, 0, 16)
}

func TestLongWritesLikeSingleAttempt(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	writesLikeSingleAttempt(t, 16, 300)
}

func writesLikeSingleAttempt(t *testing.T, from, to uint64) {
	for seed := from; seed < to; seed++ {
		for cut, reached := 0, true; reached && !t.Failed(); cut++ {
			reached = false
			t.Run(fmt.Sprintf("seed %d, command %d", seed, cut), func(t *testing.T) {
				reached = newHistory(t, seed, cut).run(cut)
			})
		}
	}
}

// TestTakeoverRepeatsNoItem lets other shards take over when one of two has applied its part of an
// operation. Few random histories have that.
func TestTakeoverRepeatsNoItem(t *testing.T) {
	t.Parallel()
	for seed := range uint64(24) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			h := &history{T: t, rng: rng, cluster: newCluster(t)}
			h.createCollection(2, seed%3 > 0)
			h.write = newModelledPoints(h, rng, 1)
			h.run(1)
		})
	}
}

// modelledWrite is a write whose effects a test can judge.
type modelledWrite interface {
	send(ctx context.Context, co *Coordinator) error
	// observe fails the test unless each item has had its effect at most once, and in order. It
	// describes the data.
	observe() string
	// overwrite lets another client change the data, so that a repeated item shows.
	overwrite()
	// complete fails the test unless a last attempt leaves what a single attempt would.
	complete()
}

// history is one write with its faults.
type history struct {
	*testing.T
	*cluster
	rng   *rand.Rand
	write modelledWrite
	keyed bool
}

// newHistory returns the same write for the same seed. The faults also depend on cut.
func newHistory(t *testing.T, seed uint64, cut int) *history {
	rng := rand.New(rand.NewPCG(seed, 0))
	h := &history{T: t, rng: rand.New(rand.NewPCG(seed, uint64(1+cut))), keyed: seed%8 != 1}
	h.cluster = &cluster{t: t, shards: map[uint32]*fieldBench{}, down: map[uint32]bool{},
		commandBytes: []int{0, 700, 1500, 3000}[rng.IntN(4)], pendingTurns: 2}
	if h.keyed && rng.IntN(4) == 0 {
		h.version = logversion.First
	}
	h.base = h.bench()
	h.base.join(h.cluster)
	h.createCollection(1+rng.IntN(3), rng.IntN(2) == 0)

	if seed%4 == 3 {
		h.write = newModelledMemories(h, rng)
	} else {
		h.write = newModelledPoints(h, rng, 5)
	}
	return h
}

func (h *history) createCollection(shards int, distributed bool) {
	config := api.DefaultCollectionConfig(1, api.Dot)
	config.Params.ShardNumber, config.Params.Distributed = shards, distributed
	h.base.must(h.base.engine.CreateCollection(h.Context(), "c", config))
	h.Logf("%d shards, distributed %t, commands of %d bytes, version %d", shards, distributed, h.commandBytes, h.base.db.Version())
}

// run reports whether the first attempt has had the command at which it was to be cut.
func (h *history) run(cut int) (reached bool) {
	reached = h.attempt(h.base.engine, cut, true)
	for i := 0; h.keyed && i < 2; i++ {
		h.write.overwrite()
		h.maybeChange()
		h.attempt(h.base.engine, h.rng.IntN(6), true)
	}
	h.write.complete()
	return reached
}

// attempt sends the write, and lets something happen at one of its commands.
func (h *history) attempt(co *Coordinator, cut int, mayPause bool) (reached bool) {
	before := h.write.observe()
	pauses := !h.keyed || mayPause && h.rng.IntN(2) == 0
	losesResponse, refusesRest := h.rng.IntN(2) == 0, h.rng.IntN(2) == 0

	// The attempts must not wait for each other's turns, because one runs while the other pauses.
	ctx := reqctx.WithTenant(h.Context(), fmt.Sprint("outer: ", mayPause))
	ctx = intercepting(ctx, func(earlier int, _ []byte, propose proposeFunc) (logentry.Result, error) {
		isCut := earlier == cut
		reached = reached || isCut
		switch {
		case pauses && isCut:
			h.meanwhile()
		case pauses:
		case isCut && losesResponse:
			_, _ = propose()
			return logentry.Result{}, effect.Unknown(api.KindTimeout, "the test drops the response")
		case isCut, earlier > cut && refusesRest:
			return logentry.Result{}, errNotAccepted
		}
		return propose()
	})

	err := h.write.send(ctx, co)
	after := h.write.observe()
	h.Logf("attempt with a cut at %d, pause %t: %v", cut, pauses, err)
	switch {
	case err == nil:
	case pauses || !reached || api.KindOf(err) != api.KindTimeout:
		h.Errorf("the attempt has failed: %v", err)
	case api.EffectOf(err) == api.EffectNone && after != before:
		h.Errorf("%q denies an effect. Before:\n%s\nafter:\n%s", err, before, after)
	}
	return reached
}

// meanwhile runs while an attempt waits before a command.
func (h *history) meanwhile() {
	h.write.overwrite()
	h.maybeChange()
	if !h.keyed {
		return
	}

	// A former leader has locks of its own.
	other, err := NewCoordinator(h.base.db, CoordinatorOptions{Shards: h.cluster})
	h.base.must(err)
	defer other.Close()

	h.attempt(other, h.rng.IntN(12), false)
	h.write.overwrite()
	h.maybeChange()
}

// maybeChange may raise the version of the logs, and may let other shards take over.
func (h *history) maybeChange() {
	if h.rng.IntN(3) == 0 && h.version != 0 {
		h.Log("the version rises")
		h.base.must(h.base.db.RaiseVersion(h.Context(), logversion.Newest))
		h.version = 0
		if h.base.collection().Distributed {
			h.follow()
		}
	}

	col, shards := h.base.collection(), 1+h.rng.IntN(4)
	isOther := !col.Distributed || shards != col.Width()
	if isOther && (h.rng.IntN(3) == 0 || !h.keyed) {
		h.Logf("%d other shards take over", shards)
		h.reshard(shards, func() {})
	}
}

// pointState is all that a modelledPoints changes. The zero value is a missing point.
type pointState struct {
	By string `json:"by"` // the last writer
	N  int    `json:"n"`
}

// modelledPoints is a batch of operations. For each point, it knows after how many of them the
// point may be. Other clients change a point at any time, and then no earlier operation may touch
// it again.
type modelledPoints struct {
	*history
	ops     []api.Operation
	effects []func(id uint64, s pointState) pointState // one for each operation

	states   [modelledIDs]pointState // as last observed
	possible [modelledIDs][]int      // numbers of applied operations
	results  []api.UpdateResult      // of the first attempt that has succeeded
	rivals   int
}

// Filters delete only points with ids from doomedFrom on, so the others surely exist when they
// must.
const modelledIDs, doomedFrom = 36, 28

func newModelledPoints(h *history, rng *rand.Rand, operationsMax int) *modelledPoints {
	m := &modelledPoints{history: h}
	var exists [modelledIDs]bool
	for id := range uint64(modelledIDs) {
		m.possible[id] = []int{0}
		if exists[id] = rng.IntN(3) > 0; exists[id] {
			m.states[id] = pointState{"base", int(id % 3)}
			h.base.write(api.Upsert(modelledPoint(id, m.states[id]))...)
		}
	}

	for range 1 + rng.IntN(operationsMax) {
		m.addOperation(rng, &exists)
	}
	return m
}

func modelledPoint(id uint64, s pointState) api.Point {
	return api.Point{ID: api.NumberID(id), Vectors: api.Unnamed([]float32{1}),
		Payload: fmt.Appendf(nil, `{"by":%q,"n":%d,"doomed":%t}`, s.By, s.N, id >= doomedFrom)}
}

func (m *modelledPoints) addOperation(rng *rand.Rand, exists *[modelledIDs]bool) {
	wanted := pointState{fmt.Sprint("operation ", len(m.ops)), rng.IntN(3)}
	set := api.Operation{Kind: api.OpSetPayload, Payload: fmt.Appendf(nil, `{"by":%q,"n":%d}`, wanted.By, wanted.N)}
	matched := rng.IntN(3)

	var ids []uint64
	for _, id := range rng.Perm(modelledIDs)[:rng.IntN(16)] {
		ids = append(ids, uint64(id))
	}
	applies := func(id uint64, _ pointState) bool { return slices.Contains(ids, id) }

	var op api.Operation
	switch rng.IntN(6) {
	case 0:
		op, wanted = api.Operation{Kind: api.OpDelete, IDs: []api.PointID{}}, pointState{}
		for _, id := range ids {
			op.IDs, exists[id] = append(op.IDs, api.NumberID(id)), false
		}
	case 1:
		op = set
		op.IDs = []api.PointID{}
		ids = slices.DeleteFunc(ids, func(id uint64) bool { return !exists[id] || id >= doomedFrom })
		for _, id := range ids {
			op.IDs = append(op.IDs, api.NumberID(id))
		}
	case 2:
		op = set
		op.Filter = valued("n", int64(matched))
		applies = func(_ uint64, s pointState) bool { return s.By != "" && s.N == matched }
	case 3:
		op, wanted = api.Operation{Kind: api.OpDelete, Filter: valued("n", int64(matched))}, pointState{}
		op.Filter.Must = append(op.Filter.Must, api.IsTrue("doomed"))
		applies = func(id uint64, s pointState) bool { return id >= doomedFrom && s.N == matched }
	default:
		op.Kind = api.OpUpsert
		for _, id := range ids {
			op.Points, exists[id] = append(op.Points, modelledPoint(id, wanted)), true
		}
	}

	m.Logf("operation %d: %s, filter %t, ids %v", len(m.ops), op.Kind, op.Filter != nil, ids)
	m.ops = append(m.ops, op)
	m.effects = append(m.effects, func(id uint64, s pointState) pointState {
		if applies(id, s) {
			return wanted
		}
		return s
	})
}

func (m *modelledPoints) send(ctx context.Context, co *Coordinator) error {
	var o api.WriteOptions
	if m.keyed {
		o.IdempotencyKey = "key"
	}

	results, err := co.Write(ctx, "c", cloned(m.ops), o)
	if err == nil {
		m.results = results
		m.observe()
		m.ended()
	}
	return err
}

// ended fails the test unless all points may be after all operations, and from then on expects
// that.
func (m *modelledPoints) ended() {
	for id := range m.possible {
		if !slices.Contains(m.possible[id], len(m.ops)) {
			m.Errorf("the write has succeeded, but point %d has only %v of %d operations", id, m.possible[id], len(m.ops))
		}
		m.possible[id] = []int{len(m.ops)}
	}
}

func (m *modelledPoints) read() (states [modelledIDs]pointState) {
	m.base.must(m.base.engine.AwaitWrites(m.Context(), "c", 0))
	page, err := m.base.engine.Scroll(m.Context(), "c", api.ScrollRequest{Limit: modelledIDs, Select: api.Selection{Payload: true}})
	m.base.must(err)

	for _, p := range page.Points {
		m.base.must(json.Unmarshal(p.Payload, &states[p.ID.Number()]))
	}
	return states
}

func (m *modelledPoints) observe() string {
	for id, got := range m.read() {
		var possible []int
		for _, applied := range m.possible[id] {
			for s := m.states[id]; ; applied++ {
				if s == got && !slices.Contains(possible, applied) {
					possible = append(possible, applied)
				}
				if applied == len(m.ops) {
					break
				}
				s = m.effects[applied](uint64(id), s)
			}
		}

		if possible == nil {
			m.Errorf("point %d was %+v after %v operations, and no further ones make it %+v", id, m.states[id], m.possible[id], got)
		}
		m.states[id], m.possible[id] = got, possible
	}
	return fmt.Sprint(m.states)
}

// overwrite keeps the filters matching the same points, because a paused attempt may have found
// them.
func (m *modelledPoints) overwrite() {
	m.observe()
	m.rivals++

	op := api.Operation{Kind: api.OpUpsert}
	for id := range m.states {
		s := &m.states[id]
		if s.By == "" && (id+m.rivals)%2 == 0 {
			continue
		}
		if s.By == "" {
			s.N = -1
		}
		s.By = fmt.Sprint("rival ", m.rivals)
		op.Points = append(op.Points, modelledPoint(uint64(id), *s))
	}
	m.base.write(op)
}

func (m *modelledPoints) complete() {
	if !m.keyed {
		return // its only attempt has succeeded
	}

	m.base.must(m.send(m.Context(), m.base.engine))
	want := m.results
	m.overwrite()
	m.base.must(m.send(m.Context(), m.base.engine))
	if !slices.Equal(m.results, want) {
		m.Errorf("a repetition gets %v, want %v", m.results, want)
	}
}

// modelledMemories is a write of memories, which is compared with a single attempt in another DB.
type modelledMemories struct {
	*history
	memories *keyedWrite
	want     string
}

func newModelledMemories(h *history, rng *rand.Rand) *modelledMemories {
	m := &modelledMemories{history: h, memories: randomWrite(rng, 1)}
	_, calm := unspread(h.T, 1, 0)
	m.memories.prepare(h.T, calm)
	m.want = m.memories.complete(h.T, calm)

	m.memories.prepare(h.T, h.base.engine)
	return m
}

func (m *modelledMemories) send(ctx context.Context, co *Coordinator) error {
	o := api.WriteOptions{IdempotencyKey: m.memories.user}
	return testutil.ErrOf(co.StoreMemories(ctx, "c", m.memories.new, m.memories.dedup, o))
}

func (m *modelledMemories) observe() string { return m.memories.memories(m.T, m.base.engine) }

func (m *modelledMemories) overwrite() {} // a repeated item shows in the number of uses

func (m *modelledMemories) complete() {
	if got := m.memories.complete(m.T, m.base.engine); got != m.want {
		m.Errorf("dedup %v: got\n%swant\n%s", m.memories.dedup, got, m.want)
	}
}

// TestRepetitionDoesNotRenewItsKey repeats a write that goes to its distributed shard without
// asking.
func TestRepetitionDoesNotRenewItsKey(t *testing.T) {
	t.Parallel()
	_, co, shard := oneShard(t)
	var times []int64
	for range 2 {
		writeKeyed(t.Context(), t, co, []api.Operation{pointsTo(3)})
		records, err := shard.IdempotencyRecords(t.Context(), "c", [][16]byte{commands.ReceiptKeyOf("key")})
		testutil.Must(t, err)
		times = append(times, records[0].Time)
	}

	if times[0] == 0 || times[1] != times[0] {
		t.Errorf("the receipt has the times %v, want that of the first attempt twice", times)
	}
}

// TestRepetitionAfterMergeHasTheFirstID repeats a write that two shards have applied, when one has
// replaced them.
func TestRepetitionAfterMergeHasTheFirstID(t *testing.T) {
	t.Parallel()
	for _, op := range []api.Operation{pointsTo(10), {Kind: api.OpSetPayload, Filter: valued("n", 1), Payload: []byte(`{"a":1}`)}} {
		c, co, _ := oneShard(t)
		var ids []uint64
		for _, shards := range []int{2, 1} {
			c.reshard(shards, func() {})
			results, err := co.Write(t.Context(), "c", cloned([]api.Operation{op}), api.WriteOptions{IdempotencyKey: "key"})
			testutil.Must(t, err)
			ids = append(ids, results[0].OperationID)
		}

		if ids[1] != ids[0] {
			t.Errorf("%v: got the ids %v, want the first one twice", op.Kind, ids)
		}
	}
}

// BenchmarkReshardWithReceipts measures what the receipts of keyed writes add to a resharding.
func BenchmarkReshardWithReceipts(b *testing.B) {
	const writes = 5000
	for _, c := range []struct {
		keyed    bool
		from, to int
	}{{false, 3, 4}, {true, 3, 4}, {true, 3, 6}, {false, 8, 9}, {true, 8, 9}} {
		b.Run(fmt.Sprintf("keyed=%t/shards=%d-%d", c.keyed, c.from, c.to), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				cluster := newCluster(b)
				config := api.DefaultCollectionConfig(1, api.Dot)
				config.Params.ShardNumber, config.Params.Distributed = c.from, true
				cluster.base.must(cluster.base.engine.CreateCollection(b.Context(), "c", config))

				for i, point := range pointsTo(writes).Points {
					var o api.WriteOptions
					if c.keyed {
						o.IdempotencyKey = fmt.Sprint(i)
					}
					cluster.base.must(testutil.ErrOf(cluster.base.engine.Write(b.Context(), "c", api.Upsert(point), o)))
				}

				b.StartTimer()
				cluster.reshard(c.to, func() {})
			}
			b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*writes), "µs/write")
		})
	}
}
