package quant

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
	"github.com/vectord/vectord/internal/testutil"
)

func TestBlockKernels(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	bytes := func(n, low, high int) []byte {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte([]int{low, high, low + r.IntN(high-low)}[r.IntN(3)])
		}
		return b
	}
	for _, steps := range []int{2, 4, 26, 58, 1000} {
		block, operand := triedBlock(bytes, func(n int) []float32 { return normalRows(1, n, r) }, steps)
		var got, want [BlockRows]int32
		compareBlockPortable(&want, block, operand, 0)
		for _, limit := range []int32{math.MinInt32, want[5], want[63], math.MaxInt32} {
			wantNear := compareBlockPortable(&want, block, operand, limit)
			for _, l := range levels(t) {
				if near := compareBlockAt(l, &got, block, operand, limit); got != want || near != wantNear {
					t.Fatalf("%s, %d steps: got %x %v, want %x %v", l, steps, near, got, wantNear, want)
				}
			}
		}
	}
}

// TestBlocksRankLikeRows checks that the scores of rows differ about as their distances do.
func TestBlocksRankLikeRows(t *testing.T) {
	if simd.Chosen == simd.Go {
		testutil.Inapplicable(t, "this machine has no kernel for blocks")
	}
	f := func(s *Scalar, vectors [][]float32, sketches bool, errorMax float64) {
		t.Helper()
		b, codes, slots := s.Blocks(sketches), encode(s, vectors[:BlockRows+1]), ascending[1:BlockRows]
		rows := codes
		var q Query
		if sketches {
			rows = make([]byte, (BlockRows+1)*s.sketcher.size)
			for i := range BlockRows + 1 {
				s.QueryFromRow(&q, codes[i*s.rowSize:])
				s.sketcher.Encode(rows[i*s.sketcher.size:], &q)
			}
		}
		var scores, distances [BlockRows]int32
		block, operand := b.AppendBlock(make([]byte, 64), rows, slots)[64:], b.AppendOperand([]byte{1}, rows, 0)[1:]
		b.Compare(&scores, block, operand, 0)
		s.QueryFromRow(&q, codes)
		s.Distances(distances[:], &q, codes, slots)
		var errors []int32
		for i := range slots {
			if s.distance == api.Euclid {
				distances[i] /= 2
			}
			errors = append(errors, scores[i]-distances[i])
		}
		spread := func(x []int32) float64 { return float64(slices.Max(x) - slices.Min(x)) }
		if share := spread(errors) / spread(distances[:len(slots)]); share > errorMax {
			t.Errorf("%v, %d components, sketches %v: errors are %.3f of the distances", s.distance, s.dim, sketches, share)
		}
	}
	r := rand.New(rand.NewPCG(1, 2))
	for _, d := range []api.Distance{api.Cosine, api.Dot, api.Euclid} {
		for _, dim := range []int{13, 60, 64, 100, 768} {
			vectors := clusters(r, d, 500, dim)
			f(train(t, d, vectors), vectors, false, 0.05)
		}
	}
	needSketches(t)
	for _, d := range []api.Distance{api.Cosine, api.Euclid} {
		s, vectors := sketched(t, d)
		f(s, vectors, true, 0.1)
	}
}

func TestMean(t *testing.T) {
	f := func(d api.Distance, copies int, want []float32, vectors ...[]float32) {
		t.Helper()
		s := newScalar(d, len(want), 1, nil)
		slots := slices.Concat(slices.Repeat([]uint32{0}, copies), slices.Repeat([]uint32{1}, copies))
		if got := s.AppendMean([]byte{7}, encode(s, vectors), slots); !slices.Equal(got[1:], encode(s, [][]float32{want})) {
			t.Errorf("%v: got %v, want the row of %v", d, got[1:], want)
		}
	}
	f(api.Euclid, 1, []float32{20, -5, 127}, []float32{10, -10, 127}, []float32{30, 0, 127})
	f(api.Euclid, 1000, []float32{20, -5, 127}, []float32{10, -10, 127}, []float32{30, 0, 127})
	f(api.Cosine, 1, []float32{71, -71}, []float32{100, 0}, []float32{0, -100})
	f(api.Cosine, 1, []float32{0, 0}, []float32{100, 0}, []float32{-100, 0})
}

func BenchmarkBlocks(b *testing.B) {
	s, vectors := sketched(b, api.Cosine)
	blocks, rows := s.Blocks(false), encode(s, vectors[:BlockRows])
	block, operand := blocks.AppendBlock(nil, rows, ascending[:BlockRows]), blocks.AppendOperand(nil, rows, 0)
	var scores [BlockRows]int32
	for b.Loop() {
		blocks.Compare(&scores, block, operand, 0)
	}
}
