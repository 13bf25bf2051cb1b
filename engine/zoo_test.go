package engine

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/zoo"
	"github.com/vectord/vectord/internal/testutil"
)

// zooBench returns a replica with a collection that holds one kind of data.
func zooBench(t *testing.T, kind *zoo.Kind, d api.Distance, n int) (*recallBench, *zoo.Truth) {
	b := &recallBench{replica: newReplica(t)}
	t.Cleanup(func() { b.close() })
	b.serve()
	config := api.DefaultCollectionConfig(kind.Dim, d)
	config.Optimizer.IndexingThreshold = 100
	if err := b.engine.CreateCollection(context.Background(), "c", config); err != nil {
		t.Fatal(err)
	}
	base, asked := kind.Vectors(1, n, 100)
	for first := 0; first < n; first += 500 {
		op := api.Operation{Kind: api.OpUpsert}
		for i := first; i < min(first+500, n); i++ {
			op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(i)),
				Vectors: api.Unnamed(base.At(i))})
		}
		b.write(op)
	}
	b.settle()
	return b, zoo.NewTruth(d, base, asked, 200, nil)
}

func (b *recallBench) measureZoo(truth *zoo.Truth) zoo.Result {
	b.t.Helper()
	r, err := truth.Measure(context.Background(), b.engine, "c", api.SearchParams{})
	if err != nil {
		b.t.Fatal(err)
	}
	return r
}

// TestZoo checks the recall on kinds of data where a plain HNSW index with int8 codes fails. It
// measures right after indexing and again after the recall was tuned. TestLongZoo covers all kinds,
// and "go run ./bench/lab zoo" also uses more points.
func TestZoo(t *testing.T) {
	testZoo(t, 2500, map[string]api.Distance{"tight-clusters": api.Euclid, "row-numbers": api.Manhattan, "one-long": api.Dot,
		"placeholders": api.Euclid, "one-hot": api.Cosine, "customers-since": api.Euclid})
}

func TestLongZoo(t *testing.T) {
	testutil.Long(t)
	all := map[string]api.Distance{}
	distances := []api.Distance{api.Euclid, api.Cosine, api.Dot, api.Manhattan}
	for i, kind := range zoo.Kinds() {
		all[kind.Name] = distances[i%len(distances)]
	}
	testZoo(t, 5000, all)
}

func testZoo(t *testing.T, n int, cells map[string]api.Distance) {
	for _, kind := range zoo.Kinds() {
		d, ok := cells[kind.Name]
		if !ok {
			continue
		}
		t.Run(kind.Name, func(t *testing.T) {
			t.Parallel()
			b, truth := zooBench(t, &kind, d, min(n, 4_000_000/kind.Dim))
			if r := b.measureZoo(truth); r.Recall < 0.9 || r.Self < 0.99 { // before the first measurement
				t.Errorf("%s when indexed: %s", d, r)
			}
			for range 4 { // applies one remedy after another
				b.measure(recallRestMin)
				b.settle()
			}
			// Allow for the error of a small sample.
			if r := b.measureZoo(truth); r.Recall < zoo.RecallMin-0.01 || r.Self < 0.99 {
				state := b.collection().RecallState(b.collection().Specs[0])
				t.Errorf("%s after %d measurements: %s with ef %d, %v", d, b.vectors().Recall.Last.Count, r,
					state.Ef, state.Remedies)
			}
		})
	}
}

// TestLongRecallAfterStoredQueries checks that the recall of new queries reaches the target
// although clients have only searched for stored vectors so far, which is much easier.
func TestLongRecallAfterStoredQueries(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	const n = 8000
	kinds := zoo.Kinds()
	kind := &kinds[slices.IndexFunc(kinds, func(k zoo.Kind) bool { return k.Name == "second-language" })]
	b, truth := zooBench(t, kind, api.Cosine, n)
	base, _ := kind.Vectors(1, n, 0)
	for i := range 300 {
		base.At(i)[0] *= 1.00001 // as if the text was embedded again
		b.search(api.Query{Nearest: api.Near(base.At(i)), Limit: zoo.Nearest})
	}
	b.measure(recallRestMin)
	if r := b.measureZoo(truth); r.New < zoo.RecallMin {
		t.Errorf("new queries have a recall of %.3f with ef %d", r.New, b.ef())
	}
}

// TestOutliersStayOutOfTheGraph checks that vectors which the quantizer cannot represent stay out
// of the graph and are found all the same, also after a restart.
func TestOutliersStayOutOfTheGraph(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	far := func(i int) []float32 {
		v := b.easy()
		v[0] = float32(1000 * (i + 1))
		return v
	}
	b.upsert(0, 1500, b.easy)
	next := 0
	b.upsert(10_000, 20, func() []float32 { next++; return far(next) })
	outliers := b.vectors().Dense.Status().Outliers
	check := func() {
		t.Helper()
		if x := b.vectors().Dense; outliers < 20 || x.Status().Outliers != outliers || x.Indexed() != 1520 ||
			x.Codec() != api.CodecInt8 {
			t.Errorf("%d vectors are apart, %d indexed, codes %s", x.Status().Outliers, x.Indexed(),
				x.Codec())
		}
		for id := range uint64(20) {
			q := api.Query{Nearest: api.Near(b.points[api.NumberID(10_000+id)]), Limit: 1}
			if hits := b.search(q); len(hits) != 1 || hits[0].ID != api.NumberID(10_000+id) {
				t.Errorf("the nearest of %d is %v", 10_000+id, hits)
			}
		}
	}
	check()
	b.restart()
	b.settle()
	check()
	b.delete(10_000, 20)
	if n := b.vectors().Dense.Status().Outliers; n != outliers-20 {
		t.Errorf("%d vectors are apart after they were deleted", n)
	}
}

// near returns a function that makes vectors so near to each other that int8 codes for the vectors
// of the method hard cannot tell them apart.
func (b *recallBench) near(spread float32) func() []float32 {
	return func() []float32 {
		v := b.hard()
		for i := range v {
			v[i] = 0.5 + spread*v[i]
		}
		return v
	}
}

// newCodedBench returns a recallBench with int8 codes that were trained on vectors of b.hard.
func newCodedBench(t *testing.T) *recallBench {
	b := newRecallBench(t)
	b.upsert(0, 500, b.hard)
	if codec := b.vectors().Dense.Codec(); codec != api.CodecInt8 {
		t.Fatalf("the graph has codes of %s", codec)
	}
	return b
}

// TestNearlyEqualPointsAreFound checks that a walk finds each of many points with the same code by
// its own vector. Such a group may be too small to make the next measurement due.
func TestNearlyEqualPointsAreFound(t *testing.T) {
	t.Parallel()
	b := newCodedBench(t)
	b.upsert(500, 1500, b.hard)
	b.upsert(2000, 200, b.near(1e-4))
	for id := uint64(2000); id < 2200; id += 5 {
		q := api.Query{Nearest: api.Near(b.points[api.NumberID(id)]), Limit: 1,
			Params: api.SearchParams{HNSWEf: 4}} // so small that a walk is always cheaper than a scan
		if hits := b.search(q); len(hits) != 1 || hits[0].ID != api.NumberID(id) {
			t.Fatalf("the nearest of %d is %v", id, hits)
		}
	}
}

// TestBlurredCodesBeforeMeasurement checks that a small graph, before its first
// measurement, finds the nearest points although its codes were trained on quite different ones.
func TestBlurredCodesBeforeMeasurement(t *testing.T) {
	t.Parallel()
	b := newCodedBench(t)
	b.upsert(500, 2000, b.near(1e-3))
	if got := b.ask(20, 0, b.near(1e-3)); got < 0.95 {
		t.Errorf("recall %.3f, want 0.95", got)
	}
}

// TestLongLateDenseGroup adds many nearly equal points after a measurement of recall. Until the
// next one, searches among them must not rely on the codes. Searches among true copies may.
func TestLongLateDenseGroup(t *testing.T) {
	testutil.Long(t)
	f := func(spread float32, wantExact bool) {
		t.Run(fmt.Sprint(spread), func(t *testing.T) {
			t.Parallel()
			b := newCodedBench(t)
			b.upsert(500, 1500, b.hard)
			b.measure(recallRestMin)
			b.upsert(2000, 1500, b.near(spread))
			for _, ef := range []int{0, 16} {
				if got := b.ask(20, ef, b.near(spread)); got < 0.95 {
					t.Errorf("recall %.3f with ef %d, want 0.95", got, ef)
				}
			}
			var explained api.Explanation
			b.search(api.Query{Nearest: api.Near(b.near(spread)()), Limit: recallK, Explain: &explained})
			if explained.Exact != wantExact {
				t.Errorf("the search was %+v", explained)
			}
		})
	}
	f(0.01, true)
	f(0.003, true)
	f(0.001, true)
	f(1e-5, true)
	f(0, false)
}

// TestLongBlurredSearchesGetFinerCodes checks that searches do not stay slow if the collection has
// a fixed ef, for which measurements choose no remedy.
func TestLongBlurredSearchesGetFinerCodes(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	b := emptyRecallBench(t, api.Euclid)
	config := recallConfig(api.Euclid, 1)
	config.HNSW.EfSearch = 64
	if err := b.engine.CreateCollection(t.Context(), "c", config); err != nil {
		t.Fatal(err)
	}
	b.upsert(0, 2000, b.hard)
	b.upsert(2000, 1000, b.near(1e-3))
	f := func(searches int, codec string) {
		t.Helper()
		for range searches {
			b.search(api.Query{Nearest: api.Near(b.near(1e-3)()), Limit: recallK})
		}
		b.measure(recallRestMin)
		b.settle()
		if b.vectors().Dense.Codec() != codec {
			t.Fatalf("the codes are %s after %d searches, want %s", b.vectors().Dense.Codec(), searches, codec)
		}
	}
	f(10, api.CodecInt8)
	f(400, api.CodecFloat32)
}
