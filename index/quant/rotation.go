package quant

import (
	"math"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/internal/simd"
)

// rotation multiplies vectors by a fixed, random-looking orthogonal matrix, so that no direction of
// the data is special to the bits of a Binary.
//
// Multiplying by a matrix drawn at random would take size² operations. This rotation instead
// consists of a few rounds. Each round shuffles the components, gives them random signs, and mixes
// them by Walsh-Hadamard transforms. A transform takes a power of two of components. If size is not
// a power of two, a round has two overlapping transforms. The first one mixes the first components.
// The second one mixes the last components, which get new random signs before it. After a few
// rounds, each component is a sum of all original components with random signs.
//
// The same size always gives the same matrix. It also gives the same floats on every machine,
// because no multiplication is followed by an addition that the compiler could fuse with it.
type rotation struct {
	size   int // a multiple of rotationAlign
	block  int // components of a transform: the largest power of two up to size
	rounds []rotationRound
}

// rotationRound describes one round: how to shuffle the components, and the factors to multiply
// them with before each transform. A factor is a random sign times the scale that preserves
// lengths.
type rotationRound struct {
	from  []uint16  // component i comes from component from[i]
	first []float32 // factors for all components; 1 or -1 for components outside the first transform
	last  []float32 // factors for the second transform, of the last components; nil if there is none
}

const (
	rotationAlign      = 64
	rotationSeed       = 0x76656374 // part of a Binary's format, though not stored in it
	rotationRounds     = 3          // if each round has one transform
	rotationRoundsPair = 2          // if each round has two transforms
)

// newRotation returns the rotation for vectors of length dim. The caller pads them to the
// rotation's size.
func newRotation(dim int) rotation {
	r := rotation{size: (dim + rotationAlign - 1) / rotationAlign * rotationAlign, block: rotationAlign}
	for 2*r.block <= r.size {
		r.block *= 2
	}
	scale := float32(1 / math.Sqrt(float64(r.block)))
	rounds := rotationRounds
	if r.isPair() {
		rounds = rotationRoundsPair
	}
	state := uint64(rotationSeed)
	random := func() uint64 { // splitmix64 by Vigna
		state += 0x9e3779b97f4a7c15
		x := state
		x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
		x = (x ^ x>>27) * 0x94d049bb133111eb
		return x ^ x>>31
	}
	signed := func(x float32) float32 {
		if random()>>63 != 0 {
			return -x
		}
		return x
	}
	for range rounds {
		next := rotationRound{from: make([]uint16, r.size), first: make([]float32, r.size)}
		for i := range next.from {
			j := random() % uint64(i+1)
			next.from[i] = next.from[j]
			next.from[j] = uint16(i)
		}
		for i := range next.first {
			if i < r.block {
				next.first[i] = signed(scale)
			} else {
				next.first[i] = signed(1)
			}
		}
		if r.isPair() {
			next.last = make([]float32, r.block)
			for i := range next.last {
				next.last[i] = signed(scale)
			}
		}
		r.rounds = append(r.rounds, next)
	}
	return r
}

// isPair reports whether each round has two transforms.
func (r *rotation) isPair() bool { return r.block != r.size }

// apply rotates the vector in v. Both v and spare must have the length size. It returns the slice
// that holds the result, and then the other one.
func (r *rotation) apply(v, spare []float32) (turned, other []float32) {
	for i := range r.rounds {
		round := &r.rounds[i]
		from := round.from[:len(spare)]
		for j := range spare {
			spare[j] = v[from[j]]
		}
		vek32.Mul_Inplace(spare, round.first)
		v, spare = spare, v
		hadamard(v[:r.block])
		if !r.isPair() {
			continue
		}
		last := v[r.size-r.block:]
		vek32.Mul_Inplace(last, round.last)
		hadamard(last)
	}
	return v, spare
}

// hadamard is the fast Walsh-Hadamard transform, without scaling. The length of v must be a power
// of two and at least 8. The kernels of all levels add the same pairs in the same order.
func hadamard(v []float32) { hadamardAt(simd.Chosen, v) }

func hadamardPortable(v []float32) {
	for b := v; len(b) >= 8; b = b[8:] {
		a0, a1, a2, a3 := b[0]+b[1], b[0]-b[1], b[2]+b[3], b[2]-b[3]
		a4, a5, a6, a7 := b[4]+b[5], b[4]-b[5], b[6]+b[7], b[6]-b[7]
		c0, c1, c2, c3 := a0+a2, a1+a3, a0-a2, a1-a3
		c4, c5, c6, c7 := a4+a6, a5+a7, a4-a6, a5-a7
		b[0], b[1], b[2], b[3] = c0+c4, c1+c5, c2+c6, c3+c7
		b[4], b[5], b[6], b[7] = c0-c4, c1-c5, c2-c6, c3-c7
	}
	half := 8
	for ; 4*half <= len(v); half *= 4 { // two steps in one pass
		for b := v; len(b) > 0; b = b[4*half:] {
			p, q, r, s := b[:half], b[half:2*half], b[2*half:3*half], b[3*half:4*half]
			q, r, s = q[:len(p)], r[:len(p)], s[:len(p)]
			for i := range p {
				a0, a1, a2, a3 := p[i]+q[i], p[i]-q[i], r[i]+s[i], r[i]-s[i]
				p[i], q[i], r[i], s[i] = a0+a2, a1+a3, a0-a2, a1-a3
			}
		}
	}
	if half < len(v) {
		a, b := v[:half], v[half:]
		b = b[:len(a)]
		for i := range a {
			a[i], b[i] = a[i]+b[i], a[i]-b[i]
		}
	}
}
