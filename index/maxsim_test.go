package index

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
)

func normalRows(r *rand.Rand, rows, dim int) []float32 {
	v := make([]float32, rows*dim)
	for i := range v {
		v[i] = float32(r.NormFloat64())
	}
	return v
}

func maxSimByPairs(d api.Distance, dim int, query, stored []float32) (sum float32) {
	distance := FiniteDistanceFunc(d)
	for q := range slices.Chunk(query, dim) {
		nearest := distance(q, stored[:dim])
		for row := range slices.Chunk(stored, dim) {
			nearest = min(nearest, distance(q, row))
		}
		sum += nearest
	}
	return api.Finite(float64(sum))
}

func TestMaxSimHasTheBitsOfPairs(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	same := func(dim int, query, stored []float32) {
		t.Helper()
		for _, d := range []api.Distance{api.Dot, api.Euclid, api.Manhattan} {
			got, want := MaxSim(d, dim, query, stored), maxSimByPairs(d, dim, query, stored)
			if math.Float32bits(got) != math.Float32bits(want) {
				t.Errorf("%s, %d and %d rows of %d: got %v, want %v", d, len(query)/dim, len(stored)/dim, dim, got, want)
			}
		}
	}
	f := func(dim, queryRows, storedRows int) {
		t.Helper()
		same(dim, normalRows(r, queryRows, dim), normalRows(r, storedRows, dim))
	}
	f(1, 1, 1)
	f(3, 2*queryRowsMax+1, 2*tileRowsMax+1)
	f(128, 20, 1030)
	f(45, 7, 5)
	f(5000, 2, 26)

	// The products overflow to each infinity and to NaN, but the true distances are small.
	const big = 3e38
	for _, row := range [][]float32{{big, big, -big, -big, 1}, {-big, -big, big, big, 1}, {big, -big, big, -big, 1}} {
		same(5, []float32{1, 1, 1, 1, 1}, append(make([]float32, 5), row...))
		same(5, []float32{2, 2, 2, 2, 1}, append(make([]float32, 5), row...))
		same(5, slices.Repeat(row, 2), row) // so does the sum
	}
}

// BenchmarkMaxSim compares a query with a passage as in ColBERT, and with a page as in ColPali.
func BenchmarkMaxSim(b *testing.B) {
	const dim = 128
	r := rand.New(rand.NewPCG(1, 2))
	for _, rows := range [][2]int{{32, 80}, {20, 1030}} {
		query, stored := normalRows(r, rows[0], dim), normalRows(r, rows[1], dim)
		b.Run(fmt.Sprintf("%dx%d", rows[0], rows[1]), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				MaxSim(api.Dot, dim, query, stored)
			}
		})
	}
}
