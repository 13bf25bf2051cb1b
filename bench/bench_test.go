package bench

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/dataset/words"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/internal/testutil"
)

func randomVectors(seed uint64, n, dim int) *table.Vectors {
	random := rand.New(rand.NewPCG(seed, 0))
	v := &table.Vectors{Dim: dim, Data: make([]float32, n*dim)}
	for i := range v.Data {
		v.Data[i] = float32(random.NormFloat64())
	}
	return v
}

// TestTruth compares the truth with a sorted list of all distances.
func TestTruth(t *testing.T) {
	f := func(d api.Distance, n, queries, k int) {
		t.Helper()
		base, q := randomVectors(1, n, 5), randomVectors(2, queries, 5)
		got, err := Truth(t.Context(), d, base, q, k)
		if err != nil || len(got) != queries {
			t.Fatal(len(got), err)
		}
		distance := index.DistanceFunc(d)
		for i := range queries {
			all := make([]int32, n)
			for row := range all {
				all[row] = int32(row)
			}
			slices.SortFunc(all, func(a, b int32) int {
				return index.Compare(index.Neighbor{Slot: uint32(a), Distance: distance(q.At(i), base.At(int(a)))},
					index.Neighbor{Slot: uint32(b), Distance: distance(q.At(i), base.At(int(b)))})
			})
			if want := all[:min(k, n)]; !reflect.DeepEqual(got[i], want) {
				t.Errorf("%v, %d base vectors: query %d has %v, want %v", d, n, i, got[i], want)
			}
		}
	}
	f(api.Euclid, 200, 37, 10)
	f(api.Cosine, 50, truthQueries, 5)
	f(api.Dot, 7, 1, 10)
	f(api.Manhattan, 30, truthQueries+1, 1)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Truth(ctx, api.Dot, randomVectors(1, 5, 2), randomVectors(1, 5, 2), 1); !errors.Is(err, context.Canceled) {
		t.Errorf("a cancelled truth: %v", err)
	}
	if _, err := Truth(t.Context(), api.Dot, randomVectors(1, 5, 2), randomVectors(1, 5, 3), 1); err == nil {
		t.Error("different dimensions were compared")
	}
}

func TestANN(t *testing.T) {
	f := func(metric api.Distance, n int) {
		t.Helper()
		a := ANN{Base: randomVectors(3, n, 16), Queries: randomVectors(4, 20, 16), Metric: metric, K: 10, M: 8, EfConstruct: 60,
			Codec: api.CodecInt8, Ef: []int{10, n}, Threads: 2}
		steps := 0
		report, err := a.Run(t.Context(), func(string) { steps++ })
		if err != nil {
			t.Fatal(err)
		}
		if report.N != n || report.Dim != 16 || report.Metric != metric.String() || len(report.Rows) != 2 ||
			report.Memory <= 0 || steps != 4 {
			t.Errorf("%v: %+v after %d steps", metric, report, steps)
		}
		for _, row := range report.Rows {
			if !(row.QPS > 0 && row.P50 > 0 && row.P50 <= row.P95 && row.P95 <= row.P99 && row.Recall <= 1) {
				t.Errorf("%v: row %+v", metric, row)
			}
		}
		if last := report.Rows[1]; last.Recall < 0.999 {
			t.Errorf("%v: recall %v with as many candidates as there are vectors", metric, last.Recall)
		}
		var text strings.Builder
		if err := report.WriteTable(&text); err != nil || strings.Count(text.String(), "\n") != 6 {
			t.Errorf("table %q, %v", text.String(), err)
		}
	}
	f(api.Cosine, 300)
	f(api.Euclid, 300)
}

// TestANNOfProductCodes checks the recall of a graph with product codes on real word vectors, with
// rescoring at full precision.
func TestANNOfProductCodes(t *testing.T) {
	testANNOfProductCodes(t, map[string]float64{"product-x16": 0.9})
}

// TestLongANNOfProductCodes uses compressions that take longer to train.
func TestLongANNOfProductCodes(t *testing.T) {
	testutil.Long(t)
	testANNOfProductCodes(t, map[string]float64{"product-x4": 0.95, "product-x64": 0.9})
}

// testANNOfProductCodes checks the recall of each codec against its minimum.
func testANNOfProductCodes(t *testing.T, codecs map[string]float64) {
	sample, err := words.Sample()
	if err != nil {
		t.Fatal(err)
	}
	base, queries := &table.Vectors{Dim: words.Dimension}, &table.Vectors{Dim: words.Dimension}
	for i := 0; ; i++ {
		p, err := sample.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		into := base
		if i%50 == 0 {
			into = queries
		}
		into.Data = append(into.Data, p.Vectors.Unnamed()...)
	}
	for codec, least := range codecs {
		a := ANN{Base: base, Queries: queries, Metric: api.Cosine, K: 10, M: 16, EfConstruct: 100, Codec: codec,
			Ef: []int{50}, Threads: 2}
		report, err := a.Run(t.Context(), func(string) {})
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%s: recall %.3f", report.Codec, report.Rows[0].Recall)
		if report.Codec != codec || report.Rows[0].Recall < least {
			t.Errorf("%s: recall %.3f, want at least %.2f of %s", report.Codec, report.Rows[0].Recall, least, codec)
		}
	}
}

// TestANNRecall tests two extremes. Queries that are base vectors must all be found, while a graph
// with few links must show its misses.
func TestANNRecall(t *testing.T) {
	base := randomVectors(5, 1000, 32)
	a := ANN{Base: base, Queries: &table.Vectors{Dim: 32, Data: slices.Clone(base.Data[:32*10])}, Metric: api.Euclid, K: 1, M: 8,
		EfConstruct: 50, Codec: api.CodecInt8, Ef: []int{100}, Threads: 1}
	for i := range a.Queries.Len() {
		a.Truth = append(a.Truth, []int32{int32(i)}) // each vector is its own nearest neighbor
	}
	report, err := a.Run(t.Context(), func(string) {})
	if err != nil || report.Rows[0].Recall != 1 {
		t.Errorf("%+v, %v", report, err)
	}
	a.Truth = a.Truth[:9]
	if _, err = a.Run(t.Context(), func(string) {}); err == nil {
		t.Error("a truth of too few rows was taken")
	}
	a.Truth, a.Queries, a.K, a.M, a.EfConstruct, a.Ef = nil, randomVectors(6, 50, 32), 10, 2, 4, []int{10}
	if report, err = a.Run(t.Context(), func(string) {}); err != nil || !(report.Rows[0].Recall < 0.9) {
		t.Errorf("a poor graph: %+v, %v", report, err)
	}
}

func TestANNRefuses(t *testing.T) {
	f := func(want string, change func(a *ANN)) {
		t.Helper()
		a := ANN{Base: randomVectors(1, 20, 4), Queries: randomVectors(2, 3, 4), Metric: api.Dot, K: 5,
			Codec: api.CodecBinary, Ef: []int{10}, Threads: 1}
		change(&a)
		if _, err := a.Run(t.Context(), func(string) {}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q in it", err, want)
		}
	}
	f("metric", func(a *ANN) { a.Metric = 0 })
	f("the queries have 5 components, the base vectors 4", func(a *ANN) { a.Queries = randomVectors(2, 3, 5) })
	f("k: 21 invalid", func(a *ANN) { a.K = 21 })
	f("k: 0 invalid", func(a *ANN) { a.K = 0 })
	f("ef: none", func(a *ANN) { a.Ef = nil })
	f("ef: 4 invalid, must be from k = 5", func(a *ANN) { a.Ef = []int{4} })
	f(`codec: "int4"`, func(a *ANN) { a.Codec = "int4" })
	f("threads: 0", func(a *ANN) { a.Threads = 0 })
	f("M is 1", func(a *ANN) { a.M = 1 })
	f("names row 20 of 20", func(a *ANN) { a.Truth = [][]int32{{0, 1, 2, 3, 20}, {0, 1, 2, 3, 4}, {0, 1, 2, 3, 4}} })
	f("has 4 neighbors", func(a *ANN) { a.Truth = [][]int32{{0, 1, 2, 3}, {0, 1, 2, 3, 4}, {0, 1, 2, 3, 4}} })
}

func TestFiltered(t *testing.T) {
	const n = 400
	f := Filtered{ANN: ANN{Codec: api.CodecInt8, Base: randomVectors(7, n, 16), Queries: randomVectors(8, 20, 16), Metric: api.Cosine, K: 10, M: 8,
		EfConstruct: 60, Threads: 1}, Keep: []float64{20, 1}, RecallTarget: 0.9}
	report, err := f.Run(t.Context(), func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	if report.N != n || report.Ef < 10 || len(report.Filtered) != 5 {
		t.Fatalf("%+v", report)
	}
	kinds := []string{"none", "random", "random", "far", "far"}
	for i, row := range report.Filtered {
		if row.Kind != kinds[i] || row.Ef != report.Ef || row.Short != 0 || row.Recall < 0.89 || row.Recall > 1 || !(row.P50 > 0) ||
			!(row.RowsScored > 0) || row.Plans.String() == "" {
			t.Errorf("row %d: %+v", i, row)
		}
	}
	if last := report.Filtered[4]; last.Keep != 1 || last.RowsScored != n/100 || last.Recall != 1 {
		t.Errorf("4 of %d kept: %+v", n, last)
	}
	var text strings.Builder
	if err := report.WriteTable(&text); err != nil || strings.Count(text.String(), "\n") != 11 {
		t.Errorf("table %q, %v", text.String(), err)
	}
	if b, err := json.Marshal(report); err != nil ||
		!strings.Contains(string(b), `"kind":"far","keep":1,"plans":"scan"`) {
		t.Errorf("JSON %s, %v", b, err)
	}

	refuses := func(want string, change func(f *Filtered)) {
		t.Helper()
		g := f
		change(&g)
		if _, err := g.Run(t.Context(), func(string) {}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q in it", err, want)
		}
	}
	refuses("threads: 0", func(f *Filtered) { f.Threads = 0 })
	refuses("ef: 2 given", func(f *Filtered) { f.Ef = []int{10, 20} })
	refuses("ef: 4 invalid", func(f *Filtered) { f.Ef = []int{4} })
	refuses("recall target: 1 invalid", func(f *Filtered) { f.RecallTarget = 1 })
	refuses("keep: none", func(f *Filtered) { f.Keep = nil })
	refuses("keep: 101 invalid", func(f *Filtered) { f.Keep = []float64{5, 101} })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := f.Run(ctx, func(string) {}); !errors.Is(err, context.Canceled) {
		t.Errorf("a cancelled measurement: %v", err)
	}
}

func TestPlans(t *testing.T) {
	f := func(p Plans, want string) {
		t.Helper()
		if got := p.String(); got != want {
			t.Errorf("%v is written %q, want %q", [4]int(p), got, want)
		}
	}
	f(Plans{}, "")
	f(Plans{hnsw.PlanScan: 7}, "scan")
	f(Plans{hnsw.PlanWalk: 1, hnsw.PlanScan: 2}, "walk 33.3 %, scan 66.7 %")
}

func TestLatencyOf(t *testing.T) {
	f := func(n int, want Latency) {
		t.Helper()
		var d []time.Duration
		for i := n; i >= 1; i-- {
			d = append(d, time.Duration(i)*time.Microsecond)
		}
		if got := LatencyOf(d); got != want {
			t.Errorf("latencies of 1 to %d µs: %+v, want %+v", n, got, want)
		}
	}
	f(1, Latency{1, 1, 1, 1})
	f(2, Latency{1.5, 1, 2, 2})
	f(100, Latency{50.5, 50, 95, 99})
	f(1000, Latency{500.5, 500, 950, 990})
}

func ExampleANNReport_WriteTable() {
	report := ANNReport{N: 1000, Dim: 100, Metric: "Cosine", Codec: "int8", BuildSeconds: 0.5, Memory: 256_000,
		Rows: []ANNRow{{Ef: 10, Recall: 0.85, QPS: 40_000, Latency: Latency{Mean: 25, P50: 24, P95: 31, P99: 40}}}}
	report.WriteTable(os.Stdout)
	// Output:
	// 1000 × 100 Cosine · codec int8 · built in 0.50 s (2000/s) · 0.2 MiB (256 bytes a vector)
	//
	//   ef  recall  queries/s  mean µs  p50 µs  p95 µs  p99 µs
	//   --  ------  ---------  -------  ------  ------  ------
	//   10  0.8500      40000       25      24      31      40
}
