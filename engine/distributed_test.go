package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/snapshot"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
)

// cluster is a DB with distributed collections and the DBs of their shards, all in one process.
type cluster struct {
	t    testing.TB
	base *fieldBench
	// commandBytes is the limit of the DBs that are created from now on; 0: the usual one.
	commandBytes int
	// version is the log version of the DBs that are created from now on; 0: the newest.
	version uint32
	// pendingTurns is how many writes by filter may propose at once in each DB; 0: one.
	pendingTurns int

	mu     sync.Mutex // guards the fields below
	shards map[uint32]*fieldBench
	down   map[uint32]bool
}

func newCluster(t testing.TB) *cluster {
	c := &cluster{t: t, shards: map[uint32]*fieldBench{}, down: map[uint32]bool{}}
	c.base = c.bench()
	c.base.join(c)
	return c
}

// bench starts a main DB.
func (c *cluster) bench() *fieldBench { return c.startDB(false) }

// startDB starts a main DB or the DB of a shard.
func (c *cluster) startDB(ofShard bool) *fieldBench {
	b := &fieldBench{replica: newLimitedReplica(c.t, c.commandBytes)}
	if c.version != 0 {
		b.storeVersion(c.version)
		b.must(b.db.version.set(c.version))
		b.db.version.migrate = func(a *Applier, _, _ uint32) error { return a.BeginReceipts() }
	}
	b.ofShard, b.db.catalog.OfShard, b.db.reader.RecordsModels = ofShard, ofShard, !ofShard
	// The log of the tests begins at time 0, and idempotency records of replaced shards are only read
	// for a day.
	b.db.now = func() int64 { return 0 }
	b.db.pending.turns = *admission.NewTurns[uint32](max(c.pendingTurns, 1))
	b.start()
	c.t.Cleanup(b.stop)
	return b
}

func (c *cluster) Place(_ string, shards, copies int) ([][]uint64, error) {
	nodes := make([][]uint64, shards)
	for i := range nodes {
		for n := range copies {
			nodes[i] = append(nodes[i], uint64(n+1))
		}
	}
	return nodes, nil
}

func (c *cluster) Condition([]api.ShardPlacement) (api.CollectionStatus, string) {
	return api.StatusGreen, ""
}

func (c *cluster) PlaceTeam(name string, copies int) ([]uint64, error) {
	nodes, err := c.Place(name, 1, copies)
	return nodes[0], err
}

func (c *cluster) ReadAll(ctx context.Context, shards []api.ShardPlacement,
	read func(context.Context, int, query.ShardClient) error) (errs []error) {
	for i, p := range shards {
		errs = append(errs, read(ctx, i, c.Shard(p)))
	}
	return errs
}

func (c *cluster) Shard(p api.ShardPlacement) query.ShardClient {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.down[p.Shard] {
		return deadShard{}
	}
	if c.shards[p.Shard] == nil {
		c.shards[p.Shard] = c.startDB(true)
	}
	return c.shards[p.Shard].db
}

// setDown makes a shard unreachable, or reachable again.
func (c *cluster) setDown(shard uint32, down bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.down[shard] = down
}

// partOf returns the part of a write without receipts that gives a shard one operation.
func partOf(op api.Operation) Part {
	return Part{Numbered: commands.InOrder(0, []api.Operation{op}), ByFilter: op.Filter != nil}
}

// deadShard is an unreachable shard.
type deadShard struct{}

var errDead = api.Errorf(api.KindClosed, "connection refused")

func (deadShard) Follow(context.Context, []byte) error { return errDead }
func (deadShard) AwaitField(context.Context, string, string, bool) (bool, error) {
	return false, errDead
}
func (deadShard) CollectionInfo(string) (api.CollectionInfo, error) {
	return api.CollectionInfo{}, errDead
}
func (deadShard) ModelSwitches(context.Context, string) (ModelSwitches, error) {
	return ModelSwitches{}, errDead
}
func (deadShard) Write(context.Context, string, Part) (Written, error) { return Written{}, errDead }
func (deadShard) Duplicates(context.Context, string, DuplicatesRequest) ([][]Duplicate, error) {
	return nil, errDead
}
func (deadShard) AwaitWrites(context.Context, string, uint64) error { return errDead }
func (deadShard) Retrieve(context.Context, string, []api.PointID, api.Selection) ([]api.Record, error) {
	return nil, errDead
}
func (deadShard) Scroll(context.Context, string, api.ScrollRequest) (api.ScrollPage, error) {
	return api.ScrollPage{}, errDead
}
func (deadShard) Usage(context.Context, string, *api.Filter) (api.TenantUsage, error) {
	return api.TenantUsage{}, errDead
}
func (deadShard) Count(context.Context, string, *api.Filter) (int, error) { return 0, errDead }
func (deadShard) Search(context.Context, string, api.Query) ([]api.Hit, error) {
	return nil, errDead
}
func (deadShard) SearchBatch(context.Context, string, []api.Query) ([][]api.Hit, error) {
	return nil, errDead
}
func (deadShard) SearchGroups(context.Context, string, api.Groups) ([]api.Group, error) {
	return nil, errDead
}
func (deadShard) Frequencies(context.Context, string, FrequenciesRequest) (Frequencies, error) {
	return Frequencies{}, errDead
}
func (deadShard) SearchMemories(context.Context, string, api.MemoryQuery) ([]backend.MemoryHit, error) {
	return nil, errDead
}
func (deadShard) Evidence(context.Context, string, EvidenceRequest) (Findings, error) {
	return Findings{}, errDead
}
func (deadShard) Receive(context.Context, logentry.Delivery) (logentry.Delivered, error) {
	return logentry.Delivered{}, errDead
}
func (deadShard) Take(context.Context, logentry.MigrationBatch) (logentry.Copied, error) {
	return logentry.Copied{}, errDead
}
func (deadShard) IdempotencyRecords(context.Context, string, [][16]byte) ([]logentry.IdempotencyRecord, error) {
	return nil, errDead
}
func (deadShard) Archive(context.Context) (io.ReadCloser, error) { return nil, errDead }
func (deadShard) Facet(context.Context, string, api.Facet) ([]api.FacetHit, error) {
	return nil, errDead
}

// cutShards are shards whose snapshots break off in the middle.
type cutShards struct{ *cluster }

func (c cutShards) Shard(p api.ShardPlacement) query.ShardClient { return cutShard{c.cluster.Shard(p)} }

type cutShard struct{ query.ShardClient }

func (s cutShard) Archive(ctx context.Context) (io.ReadCloser, error) {
	all, err := s.ShardClient.Archive(ctx)
	return struct {
		io.Reader
		io.Closer
	}{io.LimitReader(all, 1000), all}, err
}

// twins are two DBs with the same collections. The collection "c" is distributed in one and
// ordinary in the other. The test gives both the same requests and compares the results.
type twins struct {
	t                     testing.TB
	rng                   *rand.Rand
	seed                  uint64
	distributed, ordinary *Coordinator
	distance              api.Distance
}

// spreadConfig returns the configuration of a distributed collection with all kinds of vectors.
func spreadConfig(distance api.Distance, shards int) api.CollectionConfig {
	config := api.DefaultCollectionConfig(3, distance)
	config.Params.Vectors["multi"] = api.VectorParams{Size: 2, Distance: distance,
		Multi: &api.MultiParams{Comparator: api.MaxSim}}
	config.Params.SparseVectors = map[string]api.SparseParams{"sparse": {}, "rare": {Modifier: api.ModifierIDF}}
	config.Params.ShardNumber, config.Params.Distributed = shards, true
	return config
}

func newTwins(t testing.TB, seed uint64, shards int) (*twins, *cluster) {
	return newTwinsOf(t, seed, shards, true)
}

// newTwinsOf is like newTwins. Unless distributed is true, "c" begins as an ordinary collection.
func newTwinsOf(t testing.TB, seed uint64, shards int, distributed bool) (*twins, *cluster) {
	c := newCluster(t)
	rng := rand.New(rand.NewPCG(seed, uint64(shards)))
	w := &twins{t: t, rng: rng, seed: seed, distributed: c.base.engine, ordinary: c.bench().engine}
	w.distance = []api.Distance{api.Cosine, api.Euclid, api.Dot, api.Manhattan}[rng.IntN(4)]
	for co, n := range map[*Coordinator]int{w.distributed: shards, w.ordinary: 1} {
		for _, name := range []string{"c", "other"} {
			config := spreadConfig(w.distance, n)
			// With an odd seed, "other" is ordinary. Queries on "c" look up examples there, too.
			config.Params.Distributed = name == "c" && distributed || name != "c" && seed%2 == 0
			if err := co.CreateCollection(context.Background(), name, config); err != nil {
				t.Fatal(err)
			}
		}
		for field, kind := range map[string]api.FieldType{"n": api.FieldInteger, "k": api.FieldKeyword} {
			if _, err := co.CreateFieldIndex(context.Background(), "c", field, api.FieldSchema{Type: kind}, true); err != nil {
				t.Fatal(err)
			}
		}
	}
	return w, c
}

// same fails the test unless both sides returned the same result or the same kind of error.
func (w *twins) same(what any, got, want any, gotErr, wantErr error) {
	w.t.Helper()
	if (gotErr == nil) != (wantErr == nil) || api.KindOf(gotErr) != api.KindOf(wantErr) {
		w.t.Fatalf("seed %d: %+v\nplaced:   error %v\nordinary: error %v", w.seed, what, gotErr, wantErr)
	}
	if gotErr == nil && !reflect.DeepEqual(got, want) {
		w.t.Fatalf("seed %d: %s\nplaced:   %+v\nordinary: %+v", w.seed, asJSON(what), got, want)
	}
}

func (w *twins) id() api.PointID { return idAt(w.rng.IntN(twinPoints)) }

// twinPoints is the number of different points.
const twinPoints = 60

func idAt(n int) api.PointID {
	if n%5 == 0 {
		return api.UUIDID([16]byte{byte(n), 15: 1})
	}
	return api.NumberID(uint64(n))
}

func (w *twins) number() float32 { return float32(w.rng.NormFloat64()) }

func (w *twins) vector(name string) api.Vector {
	switch name {
	case "multi":
		v := api.Vector{Kind: api.MultiVector, Rows: 1 + w.rng.IntN(2)}
		for range 2 * v.Rows {
			v.Values = append(v.Values, w.number())
		}
		return v
	case "sparse", "rare":
		var v api.Vector
		v.Kind = api.SparseVector
		for i := range uint32(6) {
			if w.rng.IntN(2) == 0 {
				v.Indices, v.Values = append(v.Indices, i), append(v.Values, 0.5+w.rng.Float32())
			}
		}
		return v
	}
	return api.Dense([]float32{w.number(), w.number(), w.number()})
}

func (w *twins) text() (text string) {
	for range w.rng.IntN(6) {
		text += fmt.Sprint(" w", w.rng.IntN(6))
	}
	return text
}

func (w *twins) point() api.Point {
	p := api.Point{ID: w.id()}
	for _, name := range []string{"", "multi", "sparse", "rare"} {
		if w.rng.IntN(10) > 0 {
			p.Vectors = append(p.Vectors, api.NamedVector{Name: name, Vector: w.vector(name)})
		}
	}
	p.Payload = fmt.Appendf(nil, `{"n":%d,"k":["%c","%c"],"x":%v,"r":"%c","t":%q}`, w.rng.IntN(8), 'a'+w.rng.IntN(5),
		'a'+w.rng.IntN(5), w.number(), 'a'+w.rng.IntN(5), w.text())
	return p
}

func (w *twins) operation() api.Operation {
	op := api.Operation{Kind: api.OpUpsert}
	if w.rng.IntN(3) == 0 {
		op.Kind = api.OperationKind(1 + w.rng.IntN(8))
	}
	switch op.Kind {
	case api.OpUpsert, api.OpUpdateVectors:
		points := map[api.PointID]bool{}
		for range w.rng.IntN(12) {
			if p := w.point(); !points[p.ID] {
				points[p.ID] = true
				if op.Kind == api.OpUpdateVectors {
					p.Payload = nil
				}
				op.Points = append(op.Points, p)
			}
		}
		if w.rng.IntN(4) == 0 {
			op.UpdateFilter = w.filter()
		}
		return op
	case api.OpSetPayload, api.OpOverwritePayload:
		op.Payload = fmt.Appendf(nil, `{"n":%d,"y":1}`, w.rng.IntN(8))
	case api.OpDeletePayload:
		op.Keys = []string{"k", "y"}
	case api.OpDeleteVectors:
		op.Keys = []string{[]string{"", "multi", "sparse"}[w.rng.IntN(3)]}
	}
	if w.rng.IntN(3) == 0 {
		op.Filter = w.filter()
	}
	if op.Filter == nil {
		for range 1 + w.rng.IntN(3) {
			op.IDs = append(op.IDs, w.id())
		}
	}
	return op
}

func (w *twins) filter() *api.Filter {
	name := []string{"", "multi", "sparse"}[w.rng.IntN(3)]
	switch w.rng.IntN(6) {
	case 0:
		return &api.Filter{MustNot: []api.Condition{api.Equals("k", string(rune('a'+w.rng.IntN(5))))}}
	case 1:
		return &api.Filter{Should: []api.Condition{api.Equals("r", string(rune('a'+w.rng.IntN(5)))),
			memories.OnField("n", api.FieldCondition{Range: &api.Range{GTE: new(api.IntNumber(5))}})}}
	case 2:
		return &api.Filter{Must: []api.Condition{{HasVector: &name}}}
	case 3:
		return &api.Filter{Must: []api.Condition{{HasID: &[]api.PointID{w.id(), w.id(),
			w.id(), w.id(), w.id()}}}}
	}
	return nil
}

// write applies the same operations on both sides.
func (w *twins) write(name string, key string, ops ...api.Operation) {
	w.t.Helper()
	of := func(co *Coordinator) ([]api.UpdateResult, error) {
		mine := slices.Clone(ops)
		for i := range mine {
			mine[i].Points = slices.Clone(mine[i].Points)
			for j := range mine[i].Points {
				p := &mine[i].Points[j]
				p.Vectors = slices.Clone(p.Vectors)
				for k := range p.Vectors {
					p.Vectors[k].Vector = p.Vectors[k].Vector.Clone()
				}
			}
		}
		return co.Write(context.Background(), name, mine, api.WriteOptions{IdempotencyKey: key})
	}
	got, gotErr := of(w.distributed)
	want, wantErr := of(w.ordinary)
	w.same(ops, len(got), len(want), gotErr, wantErr)
}

func (w *twins) selection() api.Selection {
	return []api.Selection{{}, {Payload: true}, {Payload: true, Include: []string{"k[]"}}, {Vectors: true}, {Vectors: true, VectorNames: []string{"multi"}, Payload: true, Exclude: []string{"n"}}}[w.rng.IntN(5)]
}

// query returns a random query of any form. Its prefetches may have prefetches themselves.
func (w *twins) query(depth int) api.Query {
	q := api.Query{Limit: 1 + w.rng.IntN(20), Filter: w.filter(),
		Using: []string{"", "", "multi", "sparse", "rare"}[w.rng.IntN(5)]}
	q.Params.Exact = true
	if w.rng.IntN(3) == 0 {
		q.Offset = w.rng.IntN(8)
	}
	if depth == 0 {
		q.Select, q.PrefetchScores = w.selection(), w.rng.IntN(2) == 0
	}
	example := func() api.Example {
		if w.rng.IntN(6) == 0 {
			return api.Example{ID: new(w.id())}
		}
		return api.Example{Vector: w.vector(q.Using)}
	}
	examples := func(n int) (all []api.Example) {
		for range n {
			all = append(all, example())
		}
		return all
	}
	if w.rng.IntN(6) == 0 {
		q.Lookup = &api.Lookup{Collection: []string{"c", "other"}[w.rng.IntN(2)]}
	}
	if depth < 2 && w.rng.IntN(2) == 0 {
		for range 1 + w.rng.IntN(3) {
			q.Prefetch = append(q.Prefetch, w.query(depth+1))
		}
	}
	form := w.rng.IntN(10)
	if len(q.Prefetch) > 0 && w.rng.IntN(2) == 0 {
		form = 10 + w.rng.IntN(2)
	}
	switch form {
	case 0, 1:
		q.Nearest = new(example())
		if w.rng.IntN(3) == 0 {
			q.MMR = &api.MMR{Diversity: 0.5, Candidates: w.rng.IntN(30)}
		}
	case 2, 3:
		q.Recommend = &api.Recommend{Positive: examples(1 + w.rng.IntN(2)), Negative: examples(w.rng.IntN(2)),
			Strategy: api.RecommendStrategy(w.rng.IntN(3))}
	case 4:
		q.Discover = &api.Discover{Target: example(),
			Context: []api.ContextPair{{Positive: example(), Negative: example()}}}
	case 5:
		q.Context = &[]api.ContextPair{{Positive: example(), Negative: example()}}
	case 6:
		q.OrderBy = &api.OrderBy{Key: "n", Descending: w.rng.IntN(2) == 0}
	case 7:
		if len(q.Prefetch) > 0 {
			q.Nearest = new(example())
		}
	case 8:
		q.Feedback = &api.Feedback{Target: example(), A: w.number(), B: 1, C: w.number(),
			Examples: []api.RatedExample{{Example: example(), Rating: 1}, {Example: example(), Rating: w.number()}}}
	case 9:
		q.Text, q.Using = &api.TextQuery{Text: w.text(), B: new(w.rng.Float32())}, "t"
	case 10:
		q.Fusion, q.Using, q.Lookup = &api.Fusion{Method: api.FusionMethod(w.rng.IntN(2))}, "", nil
	case 11:
		name := "sparse"
		q.Formula = &api.Formula{Expression: api.Expression{Kind: api.ExprSum, Args: []api.Expression{{Kind: api.ExprScore}, {Kind: api.ExprValue, Key: "n"},
			{Kind: api.ExprCondition, Condition: &api.Condition{HasVector: &name}}}},
			Defaults: map[string]json.RawMessage{"n": json.RawMessage("3")}}
	}
	if (q.Using == "rare" || q.Text != nil) && w.rng.IntN(2) == 0 {
		q.Params.IDF = &api.IDFParams{Corpus: w.filter()}
	}
	if (q.Using == "rare" || q.Using == "sparse") && w.rng.IntN(2) == 0 {
		q.Params.Exact, q.Params.MaxSparseDims = false, 2
	}
	// With the Manhattan distance, all points between the two rows of an example have the same
	// total distance to them.
	between := w.distance == api.Manhattan && q.Using == "multi"
	if between {
		q.MMR = nil // MMR would start with an arbitrary one of these points
	}
	if between ||
		q.Recommend != nil && q.Recommend.Strategy != api.AverageVector || q.Discover != nil || q.Context != nil {
		q.Limit = 100 // many points have the same score, and their order is not defined
	}
	if q.Nearest != nil && w.rng.IntN(4) == 0 {
		q.ScoreThreshold = new(w.number())
	}
	return q
}

func versionless(hits []api.Hit) []api.Hit {
	hits = slices.Clone(hits)
	for i := range hits {
		hits[i].Version = 0
	}
	return hits
}

func (w *twins) search() {
	w.t.Helper()
	q, name := w.query(0), "c"
	if w.rng.IntN(5) == 0 {
		name = "other"
	}
	got, gotErr := w.distributed.Search(context.Background(), name, q)
	want, wantErr := w.ordinary.Search(context.Background(), name, q)
	w.same(q, versionless(got), versionless(want), gotErr, wantErr)
}

// read compares the requests that return points without ranking them.
func (w *twins) read() {
	w.t.Helper()
	ctx := context.Background()
	records := func(all []api.Record) []api.Record {
		all = append([]api.Record{}, all...)
		for i := range all {
			all[i].Version = 0
		}
		return all
	}
	f, s := w.filter(), w.selection()
	got, gotErr := w.distributed.Count(ctx, "c", api.CountRequest{Filter: f})
	want, wantErr := w.ordinary.Count(ctx, "c", api.CountRequest{Filter: f})
	w.same(f, got, want, gotErr, wantErr)
	ids := []api.PointID{w.id(), w.id(), w.id(), w.id()}
	found, gotErr := w.distributed.Retrieve(ctx, "c", api.RetrieveRequest{IDs: ids, Select: s})
	wanted, wantErr := w.ordinary.Retrieve(ctx, "c", api.RetrieveRequest{IDs: ids, Select: s})
	w.same(ids, records(found), records(wanted), gotErr, wantErr)
	r := api.ScrollRequest{Limit: 1 + w.rng.IntN(9), Filter: f, Select: s}
	if w.rng.IntN(3) == 0 {
		r.OrderBy = &api.OrderBy{Key: "n", Descending: w.rng.IntN(2) == 0, StartFrom: &api.OrderValue{Int: 4}}
	}
	for {
		page, gotErr := w.distributed.Scroll(ctx, "c", r)
		as, wantErr := w.ordinary.Scroll(ctx, "c", r)
		w.same(r, records(page.Points), records(as.Points), gotErr, wantErr)
		w.same(r, page.Next, as.Next, nil, nil)
		if page.Next == nil {
			break
		}
		r.Offset = page.Next
	}
}

// pointMap compares maps, which may have a sample of the points.
func (w *twins) pointMap() {
	w.t.Helper()
	m := api.MapRequest{Filter: w.filter(), GroupBy: []string{"", "r", "k[]"}[w.rng.IntN(3)], Limit: 2 + w.rng.IntN(twinPoints+20),
		Using: []string{"", "", "", "sparse"}[w.rng.IntN(4)]}
	got, gotErr := w.distributed.Map(context.Background(), "c", m)
	want, wantErr := w.ordinary.Map(context.Background(), "c", m)
	w.same(m, got, want, gotErr, wantErr)
}

// TestDistributedIsAsOne runs random writes on a distributed collection and on an ordinary one with
// a single shard, and compares all results.
func TestDistributedIsAsOne(t *testing.T) {
	t.Parallel()
	testDistributedIsAsOne(t, 1)
}

// TestLongDistributedIsAsOne is TestDistributedIsAsOne with many more random histories.
func TestLongDistributedIsAsOne(t *testing.T) {
	testutil.Long(t)
	testDistributedIsAsOne(t, 10)
}

func testDistributedIsAsOne(t *testing.T, histories int) {
	for _, shards := range []int{1, 3, 5} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			for range histories {
				w, _ := newTwins(t, rand.Uint64(), shards)
				w.fill("c")
				w.fill("other")
				for range 7 {
					w.write([]string{"c", "c", "c", "other"}[w.rng.IntN(4)], "", w.operation())
					for range 20 {
						w.search()
					}
					w.batch()
					w.read()
					w.facet()
					w.groups()
					w.matrix()
					w.sample()
					w.pointMap()
				}
			}
		})
	}
}

// fill writes all points to a collection.
func (w *twins) fill(name string) {
	w.t.Helper()
	all := api.Operation{Kind: api.OpUpsert}
	for i := range twinPoints {
		p := w.point()
		p.ID = idAt(i)
		all.Points = append(all.Points, p)
	}
	w.write(name, "", all)
}

// TestSnapshotOfDistributed recovers distributed collections on a single server without a cluster.
// One of the shards missed a payload index that was created and deleted while it was down.
// Therefore it gives a later index another number than the other shards.
func TestSnapshotOfDistributed(t *testing.T) {
	t.Parallel()
	w, c := newTwins(t, 2*rand.Uint64N(1<<62), 3)
	ctx := context.Background()
	w.distributed.dir = snapshot.Dir(t.TempDir())
	w.fill("c")
	w.fill("other")
	away := w.distributed.catalog.Collections["c"].Placement[1].Shard
	c.setDown(away, true)
	if _, err := w.distributed.CreateFieldIndex(ctx, "c", "y", api.FieldSchema{Type: api.FieldInteger}, true); err == nil {
		t.Error("a shard that is down has got an index")
	}
	if _, err := w.distributed.DeleteFieldIndex(ctx, "c", "y"); err == nil {
		t.Error("a shard that is down has lost an index")
	}
	if err := testutil.ErrOf(w.distributed.CreateSnapshot(ctx, "c")); api.KindOf(err) != api.KindClosed {
		t.Errorf("a snapshot without a shard: %v", err)
	}
	c.setDown(away, false)
	useShards(w.distributed, cutShards{c})
	if err := testutil.ErrOf(w.distributed.CreateSnapshot(ctx, "c")); api.CodeOf(err) != api.CodeShardUnavailable {
		t.Errorf("a snapshot of shards that break off: %v", err)
	}
	useShards(w.distributed, c)
	for _, co := range []*Coordinator{w.distributed, w.ordinary} {
		if _, err := co.DeleteFieldIndex(ctx, "c", "k"); err != nil {
			t.Fatal(err)
		}
		for _, field := range []string{"r", "k"} {
			if _, err := co.CreateFieldIndex(ctx, "c", field, api.FieldSchema{Type: api.FieldKeyword}, true); err != nil {
				t.Fatal(err)
			}
		}
	}
	for range 5 {
		w.write("c", "", w.operation())
	}
	s, err := w.distributed.CreateSnapshot(ctx, "")
	if err != nil {
		t.Fatal(err)
	}
	alone := c.bench().engine
	if err := alone.RestoreNode(ctx, filepath.Join(string(w.distributed.dir), s.Name)); err != nil {
		t.Fatal(err)
	}
	w.distributed = alone
	for range 5 {
		for range 20 {
			w.search()
		}
		w.read()
		w.facet()
		w.write("c", "", w.operation())
	}
}

// TestPlaceAlone restores a single node from a backup. The catalog in the backup is older than one
// of the shards, and another shard is missing.
func TestPlaceAlone(t *testing.T) {
	c := newCluster(t)
	ctx := context.Background()
	config := spreadConfig(api.Dot, 2)
	config.Params.ReplicationFactor = 3
	if err := c.base.engine.CreateCollection(ctx, "c", config); err != nil {
		t.Fatal(err)
	}
	before := c.base.db.catalog.Collections["c"]
	shard := c.shards[before.Placement[0].Shard].db
	later := definition{Name: "c", Revision: before.Revision + 3, Config: config, Numbers: maps.Clone(before.Numbers),
		NextNumber: before.NextNumber + 1}
	later.Config.Params.ShardNumber = 1
	later.Config.Params.SparseVectors = map[string]api.SparseParams{"sparse": {},
		"rare": {Modifier: api.ModifierIDF}, "later": {}}
	later.Numbers["later"] = before.NextNumber
	b, err := json.Marshal(later)
	if err != nil {
		t.Fatal(err)
	}
	if err := shard.Follow(ctx, b); err != nil || len(shard.catalog.Collections["c"].Numbers) != len(before.Numbers)+1 {
		t.Fatalf("the shard has vectors %v: %v", shard.catalog.Collections["c"].Numbers, err)
	}
	sparse := api.Vector{Kind: api.SparseVector, Indices: []uint32{1}, Values: []float32{1}}
	point := api.Point{ID: api.NumberID(1), Vectors: api.Vectors{{Name: "later", Vector: sparse}}}
	write := func(kind api.OperationKind) {
		t.Helper()
		if _, err := shard.Write(ctx, "c", partOf(api.Operation{Kind: kind, Points: []api.Point{point}})); err != nil {
			t.Fatal(err)
		}
	}
	write(api.OpUpsert)

	c.base.stop()
	c.base.open()
	if err := c.base.db.PlaceAlone(7, func(n uint32) bool { return n == before.Placement[0].Shard }); err != nil {
		t.Fatal(err)
	}
	c.base.start()
	distributed, _, err := c.base.db.DistributedCollections()
	want := []api.ShardPlacement{{Shard: before.Placement[0].Shard, Version: 1, Nodes: []uint64{7},
		Wanted: 3}, before.Placement[1]}
	if err != nil || len(distributed) != 1 || !reflect.DeepEqual(distributed[0].Shards, want) {
		t.Fatalf("%+v, want shards %+v: %v", distributed, want, err)
	}
	if err := shard.Follow(ctx, distributed[0].Definition(want[0].Shard)); err != nil {
		t.Fatal(err)
	}
	if numbers := shard.catalog.Collections["c"].Numbers; !maps.Equal(numbers, before.Numbers) {
		t.Errorf("the shard has vectors %v, the catalog %v", numbers, before.Numbers)
	}

	// The row of the point still lists the dropped vector, so no other name may get its number.
	c.base.join(c)
	if _, err := c.base.engine.CreateVectorName(ctx, "c", "new", api.NewVectors{Sparse: &api.SparseParams{}}); err != nil {
		t.Fatal(err)
	}
	if n := c.base.db.catalog.Collections["c"].Numbers["new"]; n <= before.NextNumber {
		t.Errorf("a new name has number %d, which the shard has used", n)
	}

	// If another name gets it all the same, writes to the point must still work.
	later.Revision += 2 * revisionsOfBackup
	delete(later.Numbers, "later")
	later.Numbers["reused"] = before.NextNumber
	later.Config.Params.SparseVectors = map[string]api.SparseParams{"sparse": {},
		"rare": {Modifier: api.ModifierIDF}, "reused": {}}
	if b, err = json.Marshal(later); err != nil {
		t.Fatal(err)
	}
	if err := shard.Follow(ctx, b); err != nil {
		t.Fatal(err)
	}
	point.Vectors[0].Name = "sparse"
	write(api.OpUpdateVectors)
	found, err := shard.Retrieve(ctx, "c", []api.PointID{point.ID}, api.Selection{Vectors: true})
	if err != nil || len(found) != 1 || len(found[0].Vectors) != 1 || found[0].Vectors[0].Name != "sparse" {
		t.Errorf("a point that lists a missing vector has %+v: %v", found, err)
	}
}

// batch compares several queries in one request.
func (w *twins) batch() {
	w.t.Helper()
	ctx := context.Background()
	queries, explained := make([]api.Query, 3), make([][2]api.Explanation, 3)
	for i := range queries {
		queries[i] = w.query(0)
	}
	of := func(co *Coordinator, side int) ([][]api.Hit, error) {
		queries := slices.Clone(queries)
		for i := range queries {
			queries[i].Explain = &explained[i][side]
		}
		results, err := co.SearchBatch(ctx, "c", queries)
		for i := range results {
			results[i] = versionless(results[i])
		}
		return results, err
	}
	got, gotErr := of(w.distributed, 0)
	want, wantErr := of(w.ordinary, 1)
	w.same(queries, got, want, gotErr, wantErr)
	for i, e := range explained {
		if gotErr == nil && (e[0].Matching != e[1].Matching || e[0].Exact != e[1].Exact) {
			w.t.Fatalf("seed %d: %s\nis explained by %+v, of an ordinary collection by %+v", w.seed,
				asJSON(queries[i]), e[0], e[1])
		}
	}
}

func (w *twins) facet() {
	w.t.Helper()
	f := api.Facet{Key: []string{"k", "n", "r"}[w.rng.IntN(3)], Limit: 1 + w.rng.IntN(8), Filter: w.filter()}
	got, gotErr := w.distributed.Facet(context.Background(), "c", f)
	want, wantErr := w.ordinary.Facet(context.Background(), "c", f)
	w.same(f, got, want, gotErr, wantErr)
}

func (w *twins) groups() {
	w.t.Helper()
	g := api.Groups{By: []string{"k", "n", "r"}[w.rng.IntN(3)], Size: 1 + w.rng.IntN(4),
		WithPoint: &api.GroupLookup{Collection: "other", Select: w.selection()}}
	g.Query = api.Query{Nearest: &api.Example{Vector: w.vector("")}, Limit: 1 + w.rng.IntN(6),
		Filter: w.filter(), Select: w.selection()}
	g.Params.Exact = true
	of := func(co *Coordinator) ([]api.Group, error) {
		groups, err := co.SearchGroups(context.Background(), "c", g)
		for i := range groups {
			groups[i].Hits = versionless(groups[i].Hits)
			if p := groups[i].Point; p != nil {
				p.Version = 0
			}
		}
		return groups, err
	}
	got, gotErr := of(w.distributed)
	want, wantErr := of(w.ordinary)
	w.same(g, got, want, gotErr, wantErr)
}

// matrix compares the distance matrices of all matching points.
func (w *twins) matrix() {
	w.t.Helper()
	m := api.Matrix{Sample: 100, Limit: 3, Filter: w.filter(),
		Using: []string{"", "multi", "sparse", "rare"}[w.rng.IntN(4)]}
	got, gotErr := w.distributed.Matrix(context.Background(), "c", m)
	want, wantErr := w.ordinary.Matrix(context.Background(), "c", m)
	w.same(m, got, want, gotErr, wantErr)
}

// sample checks that a random sample has the right size, and that its points are distinct and match
// the filter.
func (w *twins) sample() {
	w.t.Helper()
	ctx := context.Background()
	q := api.Query{Sample: true, Limit: 1 + w.rng.IntN(40), Filter: w.filter(), Select: w.selection()}
	hits, err := w.distributed.Search(ctx, "c", q)
	if err != nil {
		w.t.Fatalf("seed %d: %v", w.seed, err)
	}
	matching, err := w.ordinary.Count(ctx, "c", api.CountRequest{Filter: q.Filter})
	if err != nil || len(hits) != min(matching, q.Limit) {
		w.t.Fatalf("seed %d: %d points at random of %d with limit %d: %v", w.seed, len(hits), matching, q.Limit, err)
	}
	ids := query.IdsIn([][]api.Hit{hits})
	named := &api.Filter{Must: []api.Condition{{HasID: &ids}}}
	if n, err := w.ordinary.Count(ctx, "c", api.CountRequest{Filter: schema.Both(named, q.Filter)}); err != nil || n != len(hits) {
		w.t.Fatalf("seed %d: of %d points at random %d are there once and match: %v", w.seed, len(hits), n, err)
	}
}

func asJSON(v any) string {
	b, err := json.MarshalIndent(v, "", " ")
	if err != nil {
		return fmt.Sprintf("%+v", v)
	}
	return string(b)
}

// threeShards returns a distributed collection "c" with three shards and 30 points.
func threeShards(t *testing.T) (*cluster, *Coordinator) {
	c := newCluster(t)
	co := c.base.engine
	config := api.DefaultCollectionConfig(1, api.Dot)
	config.Params.ShardNumber, config.Params.Distributed = 3, true
	if err := co.CreateCollection(context.Background(), "c", config); err != nil {
		t.Fatal(err)
	}
	c.base.write(pointsTo(30))
	return c, co
}

func pointsTo(n uint64) api.Operation {
	op := api.Operation{Kind: api.OpUpsert}
	for i := range n {
		op.Points = append(op.Points, api.Point{ID: api.NumberID(i),
			Vectors: api.Unnamed([]float32{float32(i)}), Payload: fmt.Appendf(nil, `{"n":%d}`, i)})
	}
	return op
}

// TestMissingShard sends requests to a collection while one of its shards is down.
func TestMissingShard(t *testing.T) {
	c, co := threeShards(t)
	ctx := context.Background()
	col, err := co.catalog.Resolve("c")
	if err != nil {
		t.Fatal(err)
	}
	there := 0
	for i := range uint64(30) {
		if col.ShardIndex(api.NumberID(i)) != 1 {
			there++
		}
	}
	lost := col.Placement[1].Shard
	c.setDown(lost, true)
	near := api.Query{Nearest: api.Near([]float32{1}), Limit: 30}
	reads := map[string]func(context.Context) (int, error){
		"search": func(ctx context.Context) (int, error) {
			hits, err := co.Search(ctx, "c", near)
			return len(hits), err
		},
		"fusion": func(ctx context.Context) (int, error) {
			hits, err := co.Search(ctx, "c", api.Query{Fusion: &api.Fusion{},
				Prefetch: []api.Query{near}, Limit: 30})
			return len(hits), err
		},
		"batch": func(ctx context.Context) (int, error) {
			results, err := co.SearchBatch(ctx, "c", []api.Query{near})
			return len(slices.Concat(results...)), err
		},
		"scroll": func(ctx context.Context) (int, error) {
			page, err := co.Scroll(ctx, "c", api.ScrollRequest{Limit: 30})
			return len(page.Points), err
		},
		"count": func(ctx context.Context) (int, error) { return co.Count(ctx, "c", api.CountRequest{}) },
	}
	for name, request := range reads {
		if _, err := request(ctx); api.KindOf(err) != api.KindClosed ||
			api.CodeOf(err) != api.CodeShardUnavailable || !strings.Contains(err.Error(), "shard 1 ") {
			t.Errorf("%s: %v; want an error that names shard 1", name, err)
		}
		allowed, missing := reqctx.AllowMissingShards(ctx)
		if n, err := request(allowed); err != nil || n != there || !slices.Equal(missing(), []int{1}) {
			t.Errorf("%s without shard 1: %d points of %d, missing %v: %v", name, n, there, missing(), err)
		}
	}
	allowed, _ := reqctx.AllowMissingShards(ctx)
	if _, err := co.Write(allowed, "c", []api.Operation{pointsTo(9)}, api.WriteOptions{}); api.KindOf(err) != api.KindClosed {
		t.Errorf("a write to a shard that does not answer: %v", err)
	}
	if info, err := co.ReachableInfo("c"); err != nil || info.Points != there || info.ShardPoints[1] != 0 || len(info.Placement) != 3 {
		t.Errorf("info without shard 1: %+v, %v", info, err)
	}
	if placement, err := co.Placement("c"); err != nil || len(placement) != 3 {
		t.Errorf("placement %+v: %v", placement, err)
	}
	c.setDown(lost, false)
	if n, err := co.Count(ctx, "c", api.CountRequest{}); err != nil || n != 30 {
		t.Errorf("%d points when all answer: %v", n, err)
	}
}

// TestDistributedIdempotency repeats writes with the same idempotency key.
func TestDistributedIdempotency(t *testing.T) {
	c, co := threeShards(t)
	ctx := context.Background()
	write := func(key string, ops ...api.Operation) error {
		_, err := co.Write(ctx, "c", ops, api.WriteOptions{IdempotencyKey: key})
		return err
	}
	ids := make([]api.PointID, 30)
	for i := range ids {
		ids[i] = api.NumberID(uint64(i))
	}
	mark := func(value int) api.Operation {
		return api.Operation{Kind: api.OpSetPayload, IDs: ids, Payload: fmt.Appendf(nil, `{"mark":%d}`, value)}
	}
	marked := func(value, want int) {
		t.Helper()
		f := &api.Filter{Must: []api.Condition{memories.OnField("mark",
			api.FieldCondition{Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarInt, Int: int64(value)}}})}}
		if n, err := co.Count(ctx, "c", api.CountRequest{Filter: f}); err != nil || n != want {
			t.Errorf("%d points are marked with %d, want %d: %v", n, value, want, err)
		}
	}
	check := func(what string, err error, want api.Kind, fails bool) {
		t.Helper()
		if (err != nil) != fails || fails && api.KindOf(err) != want {
			t.Errorf("%s: %v", what, err)
		}
	}
	check("first", write("a", mark(1)), 0, false)
	check("another", write("b", mark(2)), 0, false)
	check("the first again", write("a", mark(1)), 0, false)
	marked(2, 30)
	check("another request under the key", write("a", mark(3)), api.KindUnprocessable, true)
	check("one of other points", write("a", api.Operation{Kind: api.OpDelete, IDs: ids[:1]}),
		api.KindUnprocessable, true)
	marked(2, 30)

	// If one shard has missed a write, repeating the write must apply it there, but not again on
	// the other shards.
	col, err := co.catalog.Resolve("c")
	if err != nil {
		t.Fatal(err)
	}
	lost := (homeShard("c", 3) + 1) % 3
	lacking := len(col.ByShard(ids)[lost])
	c.setDown(col.Placement[lost].Shard, true)
	upsert := pointsTo(30)
	check("a shard is down", write("c", upsert), api.KindClosed, true)
	c.setDown(col.Placement[lost].Shard, false)
	marked(2, lacking)
	check("between", write("", mark(4)), 0, false)
	check("repetition", write("c", upsert), 0, false)
	marked(4, 30-lacking)

	// Repeating a completed write must succeed even if some of its points were deleted since.
	check("delete", write("", api.Operation{Kind: api.OpDelete, IDs: ids[:5]}), 0, false)
	check("repetition", write("b", mark(2)), 0, false)
	check("points that are not there", write("d", mark(5)), api.KindNotFound, true)
	marked(5, 0)
}

// TestDefinitionReachesShards changes a distributed collection while one of its shards is down. The
// shard must apply the changes once it is back.
func TestDefinitionReachesShards(t *testing.T) {
	c, co := threeShards(t)
	ctx := context.Background()
	col, err := co.catalog.Resolve("c")
	if err != nil {
		t.Fatal(err)
	}
	id := api.NumberID(3)
	place := col.ShardIndex(id)
	one := func(x float32) api.Operation {
		return api.Operation{Kind: api.OpUpdateVectors,
			Points: []api.Point{{ID: id,
				Vectors: api.Vectors{{Name: "more", Vector: api.Dense([]float32{x})}}}}}
	}
	dense := api.NewVectors{Dense: &api.VectorParams{Size: 1, Distance: api.Dot}}
	if _, err := co.CreateVectorName(ctx, "c", "more", dense); err != nil {
		t.Fatal(err)
	}
	c.base.write(one(7))
	having := func() int {
		t.Helper()
		name := "more"
		n, err := co.Count(ctx, "c", api.CountRequest{Filter: &api.Filter{Must: []api.Condition{{HasVector: &name}}}})
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	if n := having(); n != 1 {
		t.Fatalf("%d points have the new vectors, want 1", n)
	}
	c.setDown(col.Placement[place].Shard, true)
	if _, err := co.DeleteVectorName(ctx, "c", "more"); err == nil {
		t.Error("a change that a shard does not know of was answered as done")
	}
	if _, err := co.CreateVectorName(ctx, "c", "more", dense); err == nil {
		t.Error("a change that a shard does not know of was answered as done")
	}
	if _, err := co.CreateFieldIndex(ctx, "c", "n", api.FieldSchema{Type: api.FieldInteger}, true); err == nil {
		t.Error("an index that a shard does not know of was answered as done")
	}
	c.setDown(col.Placement[place].Shard, false)
	distributed, _, err := co.main().DistributedCollections()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range distributed[0].Shards {
		if err := c.Shard(p).Follow(ctx, distributed[0].Definition(p.Shard)); err != nil {
			t.Fatal(err)
		}
	}
	if n := having(); n != 0 {
		t.Errorf("%d points have vectors of a name that was dropped and came again", n)
	}
	if hits, err := co.Facet(ctx, "c", api.Facet{Key: "n", Limit: 100}); err != nil || len(hits) != 30 {
		t.Errorf("%d values, want 30: %v", len(hits), err)
	}
	info, err := co.CollectionInfo("c")
	if err != nil || info.Points != 30 || len(info.ShardPoints) != 3 || info.Fields["n"].Points != 30 {
		t.Errorf("info %+v: %v", info, err)
	}
}

// TestDistributedLimits checks that limits apply to the whole collection, and that each request
// counts once.
func TestDistributedLimits(t *testing.T) {
	_, co := threeShards(t)
	ctx := context.Background()
	limit := func(strict string) {
		t.Helper()
		if err := co.UpdateCollection(ctx, "c", api.CollectionUpdate{StrictMode: []byte(strict)}); err != nil {
			t.Fatal(err)
		}
	}
	upsert := func(n uint64) error {
		_, err := co.Write(ctx, "c", []api.Operation{pointsTo(n)}, api.WriteOptions{})
		return err
	}
	limit(`{"enabled":true,"max_points_count":32,"max_query_limit":3,"read_rate_limit":4}`)
	if err := upsert(32); err != nil {
		t.Errorf("as many points as there may be: %v", err)
	}
	if err := upsert(33); api.KindOf(err) != api.KindLimited {
		t.Errorf("one point too many: %v", err)
	}
	q := api.Query{Nearest: api.NearPoint(api.NumberID(1)), Limit: 3}
	for range 2 {
		if hits, err := co.Search(ctx, "c", q); err != nil || len(hits) != 3 {
			t.Errorf("%d hits: %v", len(hits), err)
		}
	}
	if _, err := co.Search(ctx, "c", q); api.KindOf(err) != api.KindOverloaded {
		t.Errorf("the third request in a minute: %v", err)
	}
	limit(`{"max_points_count":99,"max_collection_payload_size_bytes":10}`)
	if err := upsert(1); api.KindOf(err) != api.KindLimited {
		t.Errorf("a write to a collection that is full: %v", err)
	}
}

// TestDistributedMemories compares the memories in a distributed collection with those in an
// ordinary one.
func TestDistributedMemories(t *testing.T) {
	t.Parallel()
	w, _ := newTwins(t, rand.Uint64(), 3)
	ctx := context.Background()
	var stored []api.Memory
	for i := range 40 {
		v := w.vector("")
		stored = append(stored, api.Memory{ID: new(api.NumberID(uint64(i))), Text: fmt.Sprint("memory ", i), Vector: &v, Importance: new(w.rng.Float64()),
			Scope:   api.MemoryScope{UserID: string(rune('a' + i%2))},
			Created: api.Datetime(1_700_000_000_000_000)})
	}
	both := func(what any, fn func(co *Coordinator) (any, error)) {
		t.Helper()
		got, gotErr := fn(w.distributed)
		want, wantErr := fn(w.ordinary)
		w.same(what, got, want, gotErr, wantErr)
	}
	for range 2 { // the second round repeats the write
		both("store", func(co *Coordinator) (any, error) {
			return co.StoreMemories(ctx, "c", stored, nil, api.WriteOptions{IdempotencyKey: "k"})
		})
	}
	both("another request under the key", func(co *Coordinator) (any, error) {
		return co.StoreMemories(ctx, "c", stored[1:], nil, api.WriteOptions{IdempotencyKey: "k"})
	})
	for range 20 {
		v := w.vector("")
		q := api.MemoryQuery{Vector: &v, Scope: api.MemoryScope{UserID: "a"},
			Weights: api.MemoryWeights{Similarity: 1, Importance: w.rng.Float64()}, Limit: 5, Touch: true}
		both(q, func(co *Coordinator) (any, error) {
			hits, err := co.SearchMemories(ctx, "c", q)
			ids := []string{}
			for i := range hits {
				ids = append(ids, fmt.Sprint(hits[i].ID, hits[i].Score))
			}
			return ids, err
		})
	}
	both("uses", func(co *Coordinator) (any, error) {
		return co.Count(ctx, "c", api.CountRequest{Filter: &api.Filter{Must: []api.Condition{memories.OnField("uses",
			api.FieldCondition{Range: &api.Range{GTE: new(api.IntNumber(3))}})}}})
	})
	both("touch", func(co *Coordinator) (any, error) {
		return co.TouchMemories(ctx, "c", []api.PointID{api.NumberID(1),
			api.NumberID(2), api.NumberID(99)})
	})
	both("forget", func(co *Coordinator) (any, error) {
		return co.ForgetMemories(ctx, "c", api.MemorySelector{Scope: api.MemoryScope{UserID: "b"}})
	})
	both("left", func(co *Coordinator) (any, error) { return co.Count(ctx, "c", api.CountRequest{}) })
}

// leavingShards calls leave before each write to a shard, and refuses it if its context has ended.
type leavingShards struct {
	*cluster
	leave func()
}

func (c leavingShards) Shard(p api.ShardPlacement) query.ShardClient {
	return leavingShard{c.cluster.Shard(p), c.leave}
}

type leavingShard struct {
	query.ShardClient
	leave func()
}

func (s leavingShard) Write(ctx context.Context, name string, part Part) (Written, error) {
	s.leave()
	if err := ctx.Err(); err != nil {
		return Written{}, err
	}
	return s.ShardClient.Write(ctx, name, part)
}

// TestForgetOutlivesItsCaller lets the caller leave when the first shard gets its part.
func TestForgetOutlivesItsCaller(t *testing.T) {
	t.Parallel()
	w, c := newTwins(t, 1, 3)
	var stored []api.Memory
	var s api.MemorySelector
	for i := range uint64(20) {
		s.IDs = append(s.IDs, api.NumberID(i))
		stored = append(stored, api.Memory{ID: &s.IDs[i], Text: "x", Vector: new(w.vector(""))})
	}
	if _, err := w.distributed.StoreMemories(t.Context(), "c", stored, nil, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	c.base.join(leavingShards{c, leave})
	_, _ = c.base.engine.ForgetMemories(ctx, "c", s) // nobody waits for the result
	if left, err := c.base.engine.Count(t.Context(), "c", api.CountRequest{}); left != 0 || err != nil {
		t.Errorf("%d memories are left: %v", left, err)
	}
}

// TestNotOfferedForDistributed checks that a single server cannot replace a distributed collection.
func TestNotOfferedForDistributed(t *testing.T) {
	_, co := threeShards(t)
	if err := co.recoverFile(t.Context(), "c", nil, 0, api.RecoverOptions{}); api.KindOf(err) != api.KindUnsupported ||
		!strings.Contains(err.Error(), "needs a collection that all nodes keep") {
		t.Error(err)
	}
}

// TestDistributedPagesByBytes reads a distributed collection in pages of limited size. Each shard
// may end its part of a page early.
func TestDistributedPagesByBytes(t *testing.T) {
	co := newCluster(t).base.engine
	if err := co.CreateCollection(t.Context(), "c", spreadConfig(api.Dot, 3)); err != nil {
		t.Fatal(err)
	}
	var points []api.Point
	for i := range 200 {
		points = append(points, api.Point{ID: api.NumberID(uint64(i)),
			Payload: fmt.Appendf(nil, `{"text":%q}`, strings.Repeat("x", i*37%500))})
	}
	if _, err := co.Write(t.Context(), "c", []api.Operation{{Kind: api.OpUpsert, Points: points}}, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	r := api.ScrollRequest{Limit: 150, MaxBytes: 3000, Select: api.Selection{Payload: true}}
	read, pages := 0, 0
	for ; r.Limit > 0; pages++ {
		page, err := co.Scroll(t.Context(), "c", r)
		if err != nil || len(page.Points) == 0 {
			t.Fatalf("after %d points: %v", read, err)
		}
		for _, p := range page.Points {
			if p.ID != api.NumberID(uint64(read)) {
				t.Fatalf("page %d has point %s, want %d", pages, p.ID, read)
			}
			read++
		}
		r.Offset, r.Limit = page.Next, r.Limit-len(page.Points)
	}
	if pages < 5 || r.Offset == nil || *r.Offset != api.NumberID(150) {
		t.Errorf("%d pages, then %v", pages, r.Offset)
	}
}

// TestUnreadablePlacement checks that callers of DistributedCollections still learn of the next
// change after an error.
func TestUnreadablePlacement(t *testing.T) {
	c := newCluster(t)
	ctx := context.Background()
	co := c.base.engine
	if err := co.CreateCollection(ctx, "c", spreadConfig(api.Dot, 1)); err != nil {
		t.Fatal(err)
	}
	co.catalog.Collections["c"].Config.Quantization = json.RawMessage("{")
	_, changed, err := co.main().DistributedCollections()
	if err == nil {
		t.Fatal("the definition can be encoded")
	}
	if _, err := co.DeleteCollection(ctx, "c"); err != nil {
		t.Fatal(err)
	}
	select {
	case <-changed:
	case <-time.After(10 * time.Second):
		t.Error("the change was not announced")
	}
}
