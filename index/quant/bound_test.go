package quant

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

// TestReachHolds checks the bound with vectors of many sizes, including some beyond the range of
// the codes.
func TestReachHolds(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	rng := rand.New(rand.NewPCG(seed, 0))
	for round := range 200 {
		d := distances[round%len(distances)]
		dim := 1 + rng.IntN(150)
		size, shift := float32(rng.ExpFloat64()), float32(rng.IntN(2))*float32(rng.NormFloat64())
		draw := func() []float32 {
			v := make([]float32, dim)
			for i := range v {
				v[i] = size*float32(rng.NormFloat64()*rng.ExpFloat64()) + shift
			}
			if d == api.Cosine {
				api.Normalize(v)
			}
			return v
		}
		vectors := make([][]float32, 100)
		for i := range vectors {
			vectors[i] = draw()
		}
		scalar, err := TrainWithin(d, dim, vectors[:50], 0.5+rng.Float32()/2)
		if err != nil {
			t.Fatal(err)
		}
		exact, err := NewFloat32(d, dim)
		if err != nil {
			t.Fatal(err)
		}
		distance := index.DistanceFunc(d)
		for _, c := range []Bounded{scalar, exact} {
			rows := make([]byte, alignRow(c.RowSize()))
			var q Query
			for range 10 {
				v := draw()
				c.EncodeQuery(&q, v)
				for _, x := range vectors {
					c.EncodeRow(rows, x)
					var by [1]int32
					c.Distances(by[:], &q, rows, []uint32{0})
					reach := c.Reach(&q, v, distance(v, x))
					loss := c.Loss(rows, x)
					if !reach.Covers(by[0], loss) || by[0] > reach.Most(loss) {
						t.Fatalf("seed %d, %s of %d components: a %s row at %d with loss %v is not covered by %+v",
							seed, d, dim, c.Name(), by[0], loss, reach)
					}
				}
			}
		}
	}
}

// TestReachIsTight checks that the bound cannot be smaller, with a query and a vector that need all
// of it.
func TestReachIsTight(t *testing.T) {
	const dim, off = 64, 0.49
	for _, d := range distances {
		s := newScalar(d, dim, 1, nil)
		q, x := make([]float32, dim), make([]float32, dim)
		for i := range x {
			q[i], x[i] = float32(1-i%2*2), off*float32(1-i%2*2)
		}
		row := make([]byte, s.RowSize())
		s.EncodeRow(row, x) // all zeros
		var query Query
		s.EncodeQuery(&query, q)
		var by [1]int32
		s.Distances(by[:], &query, row, []uint32{0})
		reach := s.Reach(&query, q, index.DistanceFunc(d)(q, x))
		if loss := s.Loss(row, x); !reach.Covers(by[0], loss) || reach.Covers(by[0], 0.99*loss) {
			t.Errorf("%s: a row at %d with loss %v needs all of %+v", d, by[0], loss, reach)
		}
	}
}
