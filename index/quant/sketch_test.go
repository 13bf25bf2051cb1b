package quant

import (
	"bytes"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
	"github.com/vectord/vectord/internal/testutil"
)

// ofRank returns n vectors of length dim. Only the first rank components vary much. The mean is far
// from the origin.
func ofRank(d api.Distance, n, dim, rank int) [][]float32 {
	r := rand.New(rand.NewPCG(uint64(dim), uint64(rank)))
	vectors := make([][]float32, n)
	for i := range vectors {
		v := gaussian(r, dim)
		for j := range v {
			if j >= rank {
				v[j] = 1 + v[j]/50
			}
		}
		if d == api.Cosine {
			api.Normalize(v)
		}
		vectors[i] = v
	}
	return vectors
}

func needSketches(tb testing.TB) {
	if !sketchesAreFast(simd.Chosen) {
		testutil.Inapplicable(tb, simd.Chosen.String()+" has no kernel for sketches")
	}
}

// sketched returns a Scalar that has sketches, and its sample.
func sketched(tb testing.TB, d api.Distance) (*Scalar, [][]float32) {
	needSketches(tb)
	sample := ofRank(d, sketchRowsMin, 200, 20)
	s := train(tb, d, sample)
	if s.sketcher == nil {
		tb.Fatalf("%v: no sketches", d)
	}
	return s, sample
}

func TestSketchSize(t *testing.T) {
	needSketches(t)
	f := func(d api.Distance, sample [][]float32, want int) {
		t.Helper()
		got := 0
		if k := train(t, d, sample).Sketcher(); k != nil {
			got = k.Size()
		}
		if got != want {
			t.Errorf("%v, %d × %d: sketches of %d bytes, want %d", d, len(sample), len(sample[0]), got, want)
		}
	}
	const n = sketchRowsMin
	f(api.Euclid, ofRank(api.Euclid, n, 380, 20), 64)
	f(api.Cosine, ofRank(api.Cosine, n, 384, 170), 128)
	f(api.Euclid, ofRank(api.Euclid, n, 380, 380), 0) // no direction can be left out
	f(api.Cosine, ofRank(api.Cosine, n, 128, 20), 0)  // rows are short already
	f(api.Euclid, ofRank(api.Euclid, n-1, 200, 20), 0)
	f(api.Dot, ofRank(api.Dot, n, 200, 20), 0)
	f(api.Euclid, slices.Repeat([][]float32{make([]float32, 200)}, n), 64) // no direction matters
}

// TestEstimates checks that estimates have the unit of the Scalar's distances, and are close to
// them.
func TestEstimates(t *testing.T) {
	for _, d := range []api.Distance{api.Cosine, api.Euclid} {
		s, sample := sketched(t, d)
		const n = 200
		k, rows := s.sketcher, encode(s, sample[:n])
		sketches := make([]byte, n*k.Size())
		var q Query
		for i := range n {
			s.QueryFromRow(&q, rows[i*s.rowSize:])
			k.Encode(sketches[i*k.Size():], &q)
		}
		for own, v := range sample[:n] {
			var distances, estimates [n]int32
			s.EncodeQuery(&q, v)
			k.Prepare(&q)
			s.Scan(distances[:], &q, rows)
			k.Estimates(estimates[:], &q, sketches, ascending[:n])
			spread := float64(slices.Max(distances[:]) - distances[own])
			for i := range distances {
				if off := math.Abs(float64(estimates[i] - distances[i])); off > spread/15 {
					t.Fatalf("%v: estimate %d for the distance %d from %d to %d", d, estimates[i], distances[i], own, i)
				}
			}
			s.QueryFromRow(&q, rows[own*s.rowSize:])
			ownEstimate, _ := k.Prepare(&q)
			k.Estimates(estimates[:], &q, sketches, ascending[:n])
			if off := math.Abs(float64(estimates[own] - ownEstimate)); off > spread/100 {
				t.Fatalf("%v: row %d has the estimate %d, but Prepare expects %d", d, own, estimates[own], ownEstimate)
			}
		}
	}
}

// TestSketchKernels compares the kernels of all levels. Random bytes include floats that are not
// numbers, and estimates that are out of range.
func TestSketchKernels(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	r := rand.New(random)
	available := levels(t)
	for size := rowAlign; size <= sketchBlocksMax*rowAlign; size += rowAlign {
		for round := range 200 {
			k, count := &Sketcher{size: size}, 1+round%11
			operand, sketches := make([]byte, 2*size+sketchTerms*float32Bytes), make([]byte, count*size)
			_, _ = random.Read(operand)
			_, _ = random.Read(sketches)
			slots := make([]uint32, count)
			for i, slot := range r.Perm(count) {
				slots[i] = uint32(slot)
				if round%2 == 0 {
					appendFloats(operand[:2*size], gaussian(r, sketchTerms))
					appendFloats(sketches[:(i+1)*size-sketchTail], gaussian(r, 3))
				}
			}
			want := make([]int32, count)
			k.estimatesPortable(want, operand, sketches, slots)
			for _, l := range available {
				got := make([]int32, count)
				k.estimatesAt(l, got, operand, sketches, slots)
				if !slices.Equal(got, want) {
					t.Fatalf("%s, %d bytes, round %d:\ngot  %d\nwant %d", l, size, round, got, want)
				}
				if got, want := squaresAt(l, sketches, operand[0]), squaresPortable(sketches, operand[0]); got != want {
					t.Fatalf("%s, %d bytes, round %d: squared length %d, want %d", l, size, round, got, want)
				}
			}
		}
	}
}

func TestSketcherForm(t *testing.T) {
	for _, d := range []api.Distance{api.Cosine, api.Euclid} {
		s, sample := sketched(t, d)
		form := s.AppendBinary(nil)
		decoded, err := Decode(form)
		if err != nil {
			t.Fatal(err)
		}
		sketch := func(s *Scalar) []byte {
			var q Query
			s.QueryFromRow(&q, encode(s, sample[:1]))
			b := make([]byte, s.sketcher.Size())
			s.sketcher.Encode(b, &q)
			return b
		}
		if !bytes.Equal(decoded.AppendBinary(nil), form) || !bytes.Equal(sketch(decoded.(*Scalar)), sketch(s)) {
			t.Errorf("%v: the decoded Scalar differs", d)
		}
		for end := range len(form) {
			if _, err := Decode(form[:end]); err == nil {
				t.Fatalf("%v: %d of %d bytes were accepted", d, end, len(form))
			}
		}
	}
}

// TestPanels compares the kernels of all levels with the products of the halved axes, also for the
// codes at which VPMADDUBSW comes nearest to saturating.
func TestPanels(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 0))
	for _, dim := range []int{1, 4, 131, 384, 2048} {
		s := newScalar(api.Cosine, dim, 1, nil)
		for _, values := range [][]byte{{255}, {0, 255}, {0, 1, 2, 3, 127, 128, 129, 254}} {
			rows := make([]byte, (2*panelAxes+1)*s.rowSize)
			for i := range rows {
				rows[i] = codeBias
				if i%s.rowSize < dim {
					rows[i] = values[r.IntN(len(values))]
				}
			}
			var q Query
			s.QueryFromRow(&q, rows)
			axes, want := rows[s.rowSize:], make([]int32, 2*panelAxes)
			for i, u := range axes {
				half := math.RoundToEven(float64(int(u)-codeBias) / 2)
				want[i/s.rowSize] += int32(half) * int32(int8(q.codes[i%s.rowSize]))
			}
			for _, l := range levels(t) {
				got := make([]int32, len(want))
				newPanels(s, axes).multiply(l, got, &q)
				if !slices.Equal(got, want) {
					t.Fatalf("%s, %d components of %d:\ngot  %d\nwant %d", l, dim, values, got, want)
				}
			}
		}
	}
}
