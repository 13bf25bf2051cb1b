package quant

import (
	"math"

	"github.com/vectord/vectord/api"
)

// Bounded is a Codec whose distances have a proven error bound. So a search can prove from the rows
// alone that some vectors are not among the nearest. The method Doubt, in contrast, only tells how
// large errors usually are.
//
// The proof uses the triangle inequality. A row represents a point. The row's loss is the distance
// between this point and the vector that was encoded. So the query's distance from the point
// differs from its distance from the vector by at most the loss. For Cosine and Dot, whose
// distances are products, the difference is at most the loss times the length of the query
// (Cauchy-Schwarz). Reach also covers the errors from rounding the query and from adding float32
// values.
type Bounded interface {
	Codec
	// Loss returns the loss of the row that EncodeRow made from v. It is not negative and may be
	// infinite.
	Loss(row []byte, v []float32) float32
	// Reach returns a bound that tells which rows may represent vectors within a given distance
	// from v, as index.DistanceFunc measures it. The distance must be finite, and q must have been
	// encoded from v.
	Reach(q *Query, v []float32, distance float32) Reach
}

// Reach tells which rows may represent vectors within a distance from a query, see Bounded. It has
// the largest distance from the query that such a row can have, as a function of the row's loss.
type Reach struct {
	base, perLoss float64
	squared       bool // distances of rows are squares of the quantity that base and perLoss describe
	floats        bool // distances of rows are floats converted by orderOf
}

// Most computes an upper bound for the distance of rows that have at most the given loss and
// represent a vector within reach.
func (r *Reach) Most(loss float32) int32 {
	if r.floats {
		return math.MaxInt32
	}
	most := r.most(loss)
	if !(most < math.MaxInt32) {
		return math.MaxInt32
	}
	return int32(max(math.Floor(most), math.MinInt32))
}

func (r *Reach) most(loss float32) float64 {
	most := r.base + r.perLoss*float64(loss)
	if r.squared {
		most *= most // most is positive, so squaring keeps the order
	}
	return most
}

// Covers reports whether a row may represent a vector within reach. d is the row's distance from
// the query, and loss is the row's loss (see Bounded).
func (r *Reach) Covers(d int32, loss float32) bool {
	most := r.most(loss)
	if r.floats {
		f := float64(floatOf(d))
		return !(f > most) || f-f != 0 // a sum that overflowed proves nothing
	}
	return !(float64(d) > most)
}

// Rounding errors of float32 and float64.
const (
	unitRoundoff = 0x1p-24 // the largest relative error of one float32 operation
	underflow    = 0x1p-148
	slack        = 1e-9  // more than the relative error of a sum of up to 65,536 float64
	unitLength   = 1.001 // more than the length of any normalised vector, after any rounding
)

// sumError returns the largest error of index.DistanceFunc, relative to the sum of the absolute
// values of its terms. The result holds for any order of additions (Higham, Accuracy and Stability
// of Numerical Algorithms, 2002, section 3.1). Each term takes part in up to dim+2 operations.
func sumError(dim int) float64 {
	e := float64(dim+2) * unitRoundoff
	return e / (1 - e)
}

// Loss returns the distance between v and the point that its row represents: the L1 distance for
// Manhattan, else L2.
func (s *Scalar) Loss(row []byte, v []float32) float32 {
	var sum, size float64
	for i, x := range v {
		at := float64(x)
		if s.center != nil {
			at -= float64(s.center[i])
		}
		off := at - float64(s.scale)*float64(int(row[i])-codeBias)
		if s.distance == api.Manhattan {
			sum += math.Abs(off)
			size += math.Abs(at)
			continue
		}
		sum += off * off
		size += at * at
	}
	if s.distance != api.Manhattan {
		sum, size = math.Sqrt(sum), math.Sqrt(size)
	}
	return roundUp(sum + slack*size)
}

// roundUp returns a float32 that is not less than x.
func roundUp(x float64) float32 {
	f := float32(x)
	if float64(f) < x {
		return math.Nextafter32(f, float32(math.Inf(1)))
	}
	return f
}

// Reach implements Bounded.
func (s *Scalar) Reach(q *Query, v []float32, distance float32) Reach {
	off, length := s.queryLoss(q, v)
	exact, step := float64(distance), float64(s.scale)
	sums := sumError(s.dim)
	switch s.distance {
	case api.Euclid:
		far := math.Sqrt((exact + underflow*float64(s.dim)) / (1 - sums))
		return Reach{base: (far + off) * (1 + slack) / step, perLoss: (1 + slack) / step, squared: true}
	case api.Manhattan:
		return Reach{base: (exact/(1-sums) + off) * (1 + slack) / step, perLoss: (1 + slack) / step}
	}
	// Let y be the point of a row, x its vector, and c the point of the query's codes. Then -v.x =
	// -c.y - (v-c).y - v.(x-y). The float32 sum for -v.x has an error of at most sums*|v|*|x|.
	most := unitLength // limit of |x|; |y| differs from |x| by at most the loss
	if s.distance == api.Dot {
		most = step * float64(s.limit) * math.Sqrt(float64(s.dim)) // limit of |y|
	}
	margin := (off+sums*length)*most + underflow*float64(s.dim)
	return Reach{
		base:    (exact + margin + slack*(math.Abs(exact)+margin)) / q.unit,
		perLoss: (length + off + sums*length) * (1 + slack) / q.unit,
	}
}

// queryLoss returns the distance between v and the point that its codes represent, measured like
// Loss, and the length of v.
func (s *Scalar) queryLoss(q *Query, v []float32) (off, length float64) {
	if s.distance == api.Manhattan { // a query for Manhattan is a row
		return float64(s.Loss(q.codes, v)), 0
	}
	step := float64(s.scale)
	if s.distance != api.Euclid {
		step = q.unit / step
	}
	for i, x := range v {
		at := float64(x)
		if s.center != nil {
			at -= float64(s.center[i])
		}
		d := at - step*float64(int8(q.codes[i]))
		off += d * d
		length += at * at
	}
	off, length = math.Sqrt(off), math.Sqrt(length)
	return off + slack*length, length * (1 + slack)
}

// Loss returns the largest possible difference between a row's distance and that of
// index.DistanceFunc, for a query of length 1. The two add up the same terms, but in different
// orders. For Euclid and Manhattan the loss is 0, because there the distance itself limits the
// terms and with them the error.
func (f *Float32) Loss(_ []byte, v []float32) float32 {
	if f.distance == api.Euclid || f.distance == api.Manhattan {
		return 0
	}
	var sum float64
	for _, x := range v {
		sum += float64(x) * float64(x)
	}
	return roundUp(2 * sumError(f.rowSize/float32Bytes) * math.Sqrt(sum) * (1 + slack))
}

// Reach implements Bounded.
func (f *Float32) Reach(_ *Query, v []float32, distance float32) Reach {
	sums := sumError(f.rowSize / float32Bytes)
	tiny := underflow * float64(len(v))
	if f.distance == api.Euclid || f.distance == api.Manhattan {
		return Reach{base: (float64(distance)+tiny)*(1+sums)/(1-sums) + tiny, floats: true}
	}
	var sum float64
	for _, x := range v {
		sum += float64(x) * float64(x)
	}
	return Reach{base: float64(distance) + 2*tiny, perLoss: math.Sqrt(sum) * (1 + slack), floats: true}
}
