package projection

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/bench/dataset/words"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/index"
)

// clustered returns n vectors around random centres, and the cluster of each. The centres are so
// near to each other that the vectors of a cluster overlap with others in most directions.
func clustered(seed uint64, n, dim, clusters int) (vectors []float32, of []int) {
	random := rand.New(rand.NewPCG(seed, 0))
	centres := make([]float32, clusters*dim)
	for i := range centres {
		centres[i] = float32(random.NormFloat64())
	}
	for range n {
		c := random.IntN(clusters)
		of = append(of, c)
		for d := range dim {
			vectors = append(vectors, centres[c*dim+d]+float32(random.NormFloat64()))
		}
	}
	return vectors, of
}

// nearestIn returns for some of the points their k nearest ones.
func nearestIn(n, k int, distance func(i, j int) float32) map[int][]int32 {
	out := map[int][]int32{}
	for i := 0; i < n; i += max(n/500, 1) {
		var near index.Top
		near.Reset(k)
		for j := range n {
			if j != i {
				near.Offer(index.Neighbor{Slot: uint32(j), Distance: distance(i, j)})
			}
		}
		for _, one := range near.AppendSorted(nil) {
			out[i] = append(out[i], int32(one.Slot))
		}
	}
	return out
}

func inPlane(p []Position) func(i, j int) float32 {
	return func(i, j int) float32 {
		dx, dy := p[i].X-p[j].X, p[i].Y-p[j].Y
		return dx*dx + dy*dy
	}
}

// kept returns the share of each point's 10 nearest vectors that are among its 30 nearest points in
// the plane.
func kept(vectors []float32, dim int, p []Position) float64 {
	before := nearestIn(len(p), 10, func(i, j int) float32 {
		return vek32.Distance(vectors[i*dim:(i+1)*dim], vectors[j*dim:(j+1)*dim])
	})
	after := nearestIn(len(p), 30, inPlane(p))
	same, all := 0, 0
	for i, near := range before {
		for _, j := range near {
			all++
			if slices.Contains(after[i], j) {
				same++
			}
		}
	}
	return float64(same) / float64(all)
}

// alike returns the share of each point's 10 nearest points in the plane that have the same label.
func alike(of []int, p []Position) float64 {
	same, all := 0, 0
	for i, near := range nearestIn(len(p), 10, inPlane(p)) {
		for _, j := range near {
			all++
			if of[i] == of[j] {
				same++
			}
		}
	}
	return float64(same) / float64(all)
}

// byComponents returns the first positions, which are the two principal components.
func byComponents(vectors []float32, dim int) []Position {
	w := &work{ctx: context.Background(), n: len(vectors) / dim, dim: dim, x: slices.Clone(vectors)}
	w.centre()
	return fit(start(w.reduce(), w.n, min(dim, components)))
}

func layoutOf(t testing.TB, vectors []float32, dim int) []Position {
	t.Helper()
	p, err := Of(t.Context(), slices.Clone(vectors), dim)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// TestClusters checks that clusters are visible that principal components do not show.
func TestClusters(t *testing.T) {
	const dim = 50
	vectors, of := clustered(1, 3000, dim, 20)
	plain, got := alike(of, byComponents(vectors, dim)), alike(of, layoutOf(t, vectors, dim))
	t.Logf("neighbors of the same cluster: %.3f, by principal components %.3f", got, plain)
	if got < 0.95 || plain > 0.7 {
		t.Errorf("neighbors of the same cluster: %.3f, by principal components %.3f", got, plain)
	}
}

// sampleWords returns the word vectors of the demo.
func sampleWords(t testing.TB) (vectors []float32, dim int) {
	t.Helper()
	sample, err := words.Sample()
	if err != nil {
		t.Fatal(err)
	}
	all, err := table.ReadVectors(sample, words.SampleWords)
	if err != nil {
		t.Fatal(err)
	}
	all.Normalize()
	return all.Data, all.Dim
}

// TestWords checks that words with similar meanings stay together.
func TestWords(t *testing.T) {
	vectors, dim := sampleWords(t)
	plain, got := kept(vectors, dim, byComponents(vectors, dim)), kept(vectors, dim, layoutOf(t, vectors, dim))
	t.Logf("neighbors that stay together: %.3f, by principal components %.3f", got, plain)
	if got < 0.35 || got < 3*plain {
		t.Errorf("neighbors that stay together: %.3f, by principal components %.3f", got, plain)
	}
}

// TestSame checks that the positions do not depend on the number of processors.
func TestSame(t *testing.T) {
	vectors, _ := clustered(2, 2000, 20, 5)
	want := layoutOf(t, vectors, 20)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, processors := range []int{1, 3, 8} {
		runtime.GOMAXPROCS(processors)
		if got := layoutOf(t, vectors, 20); !slices.Equal(got, want) {
			t.Errorf("other positions with %d processors", processors)
		}
	}
}

// TestUnusual checks vectors that are few, equal, empty or very different in length.
func TestUnusual(t *testing.T) {
	f := func(name string, n, dim int, component func(i, d int) float32) {
		t.Helper()
		vectors := make([]float32, 0, n*dim)
		for i := range n {
			for d := range dim {
				vectors = append(vectors, component(i, d))
			}
		}
		p := layoutOf(t, vectors, dim)
		if len(p) != n {
			t.Errorf("%s: %d positions for %d vectors", name, len(p), n)
		}
		for _, p := range p {
			if !(p.X >= 0 && p.X <= 1 && p.Y >= 0 && p.Y <= 1) {
				t.Fatalf("%s: position %v", name, p)
			}
		}
	}
	random := rand.New(rand.NewPCG(3, 0))
	anywhere := func(int, int) float32 { return random.Float32() }
	f("none", 0, 3, anywhere)
	f("one", 1, 3, anywhere)
	f("two", 2, 3, anywhere)
	f("one component", 300, 1, anywhere)
	f("equal", 600, 4, func(int, int) float32 { return 1 })
	f("zero", 20, 4, func(int, int) float32 { return 0 })
	f("two different ones", 600, 4, func(i, _ int) float32 { return float32(i % 2) })
	f("outlier", 600, 4, func(i, _ int) float32 { return random.Float32() + 1e15*float32(i/599) })
	f("large", 600, 4, func(int, int) float32 { return (random.Float32() - 0.5) * math.MaxFloat32 })
}

func TestCancelled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Of(ctx, make([]float32, 5000), 5); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

// TestNeighbors compares the neighbors with the exact ones.
func TestNeighbors(t *testing.T) {
	vectors, dim := sampleWords(t)
	w := &work{ctx: t.Context(), n: len(vectors) / dim, dim: dim, x: vectors}
	w.centre()
	l := w.neighbors(w.reduce(), components)
	found, all := 0, 0
	for i, exact := range nearestIn(w.n, near, func(i, j int) float32 { return vek32.Distance(w.row(i), w.row(j)) }) {
		for _, j := range exact {
			all++
			if slices.Contains(l.to[l.start[i]:l.start[i+1]], j) {
				found++
			}
		}
	}
	t.Logf("%.3f of the nearest neighbors were found", float64(found)/float64(all))
	if float64(found) < 0.75*float64(all) {
		t.Errorf("%d of %d nearest neighbors were found", found, all)
	}
}

func BenchmarkLayout(b *testing.B) {
	vectors, _ := clustered(4, 20_000, 384, 50)
	for i := 0; i < len(vectors); i += 384 {
		vek32.DivNumber_Inplace(vectors[i:i+384], vek32.Norm(vectors[i:i+384]))
	}
	for b.Loop() {
		layoutOf(b, vectors, 384)
	}
}
