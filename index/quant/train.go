package quant

import (
	"math"
	"slices"

	"github.com/viterin/vek"
	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

// Limits of training.
const (
	trainRowsMax       = 10_000  // vectors used
	trainComponentsMax = 1 << 24 // components used; beyond 1,677 dimensions this limits the vectors
	judgeRowsMin       = 1_000   // with fewer vectors, no component is cut off
	judgeRowsMax       = 2_048   // vectors that the candidates are tested with
	judgeQueries       = 100     // queries among these
	judgeNearest       = 10      // neighbors per query
	suitComponentsMax  = 1 << 22 // components that Suits uses, but at least judgeRowsMin vectors
	suitQueries        = 300     // queries that Suits runs
	suitShare          = 0.99    // share of the nearest neighbors that Suits requires codes to keep
	suitDeviations     = 3       // standard deviations by which chance may raise the misses of its queries
	misfitShare        = 1000    // 1/misfitShare of the vectors in the sample need not fit
)

// quantiles are shares of the components. Train tries ranges of codes that cover these shares, and
// one that covers all components. Real vectors have a few components far outside the range of the
// others. Cutting off these outliers makes the steps between codes finer for all other components.
// But if one hundredth of the components is cut off, searches miss a tenth of the neighbors.
var quantiles = [...]float64{0.9999, 0.9995, 1 - CutMax}

// CutMax is the largest share of the components that Train cuts off by itself.
const CutMax = 0.001

// QuantileMin is the smallest share of the components that TrainWithin accepts.
const QuantileMin = 0.5

func validQuantile(q float32) bool { return q >= QuantileMin && q <= 1 }

// Train returns a Scalar for vectors of length dim compared by d, trained on a sample of at least
// one vector. Some ten thousand vectors are enough. If the sample is larger or the vectors are very
// long, Train uses only some of them, evenly spread over the sample. The same sample always gives
// the same Scalar. Vectors for Cosine must be normalised. Train returns an error of kind
// KindInvalid if d, dim or the sample is unusable.
//
// The range of the codes covers all components of the sample, or all but the outermost ones (see
// quantiles). Train chooses the range whose codes find the largest number of exact nearest
// neighbors. A small sample tells nothing about rare values, so its range is covered completely.
// For Euclid and Manhattan, Train first subtracts the mean of the sample, which leaves all
// distances unchanged and makes the range smaller. The Scalar has a Sketcher if sketches find the
// neighbors in the sample.
func Train(d api.Distance, dim int, sample [][]float32) (*Scalar, error) {
	return TrainWithin(d, dim, sample, 1)
}

// ScalarWithin returns a Scalar for vectors whose components are known to lie between -peak and
// peak, so it needs no sample. d must be Cosine or Dot. It returns an error of kind KindInvalid if
// d, dim or peak is unusable.
func ScalarWithin(d api.Distance, dim int, peak float32) (*Scalar, error) {
	if err := checkShape(d, dim); err != nil {
		return nil, api.Errorf(api.KindInvalid, "quantizer: %v", err)
	}
	if centered(d) || !(peak > 0) || !finite(peak) {
		return nil, api.Errorf(api.KindInvalid,
			"quantizer: components within %v of 0, compared by %v, need a sample", peak, d)
	}
	return fit(d, dim, peak, nil), nil
}

// TrainWithin does the same as Train, but limits the share of the sample's components that the
// range covers. quantile is that limit, from QuantileMin to 1.
func TrainWithin(d api.Distance, dim int, sample [][]float32, quantile float32) (*Scalar, error) {
	if err := checkShape(d, dim); err != nil {
		return nil, api.Errorf(api.KindInvalid, "quantizer: %v", err)
	}
	if !validQuantile(quantile) {
		return nil, api.Errorf(api.KindInvalid, "quantizer: quantile %v is not from %v to 1", quantile, QuantileMin)
	}
	sample, err := checkSample(dim, sample)
	if err != nil {
		return nil, err
	}
	var center []float32
	if centered(d) {
		center = mean(sample, dim)
	}
	sizes := measure(sample, center)
	if center != nil && sizes.peak == 0 {
		// All vectors of the sample are equal, so it does not show how large the range must be.
		// Guess the range from the vectors' distance to the origin.
		center = make([]float32, dim)
		sizes = measure(sample, center)
	}
	if sizes.peak == 0 {
		sizes.peak = 1
	}
	peak := sizes.peak
	if quantile < 1 {
		peak = sizes.quantile(float64(quantile))
	}
	s := fit(d, dim, peak, center)
	if len(sample) >= judgeRowsMin {
		s = judge(d, dim, sample, sizes, s)
	}
	s.quantile = quantile
	s.tolerance = max(s.tolerance, s.usualExcess(sample))
	s.sketcher = trainSketcher(s, sample)
	return s, nil
}

// usualExcess returns the largest excess in the sample. It ignores the worst 1/misfitShare of the
// vectors.
func (s *Scalar) usualExcess(sample [][]float32) float32 {
	all := make([]float32, len(sample))
	for i, v := range sample {
		all[i] = s.excess(v)
	}
	slices.Sort(all)
	return all[len(all)-1-len(all)/misfitShare]
}

// checkSample returns the vectors of the sample that training uses, or an error if the sample is
// unusable.
func checkSample(dim int, sample [][]float32) ([][]float32, error) {
	if len(sample) == 0 {
		return nil, api.Errorf(api.KindInvalid, "quantizer: the sample is empty")
	}
	sample = thin(sample, min(trainRowsMax, trainComponentsMax/dim))
	for _, v := range sample {
		if len(v) != dim {
			return nil, api.Errorf(api.KindInvalid, "quantizer: the sample has a vector of length %d, not %d",
				len(v), dim)
		}
		for _, x := range v {
			if !finite(x) {
				return nil, api.Errorf(api.KindInvalid, "quantizer: the sample has a component %v", x)
			}
		}
	}
	return sample, nil
}

// fit returns the Scalar whose largest code represents peak.
func fit(d api.Distance, dim int, peak float32, center []float32) *Scalar {
	scale, _ := stepOf(peak, codeRange(d, dim))
	return newScalar(d, dim, scale, center)
}

// judge compares the Scalar best with Scalars that have smaller ranges, and returns the one that
// finds the most true neighbors. If several find equally many, judge returns the one with the
// largest range. As the range shrinks, agreement first rises, because steps get finer, and then
// falls, because too much is cut off. So the search ends at the first fall.
func judge(d api.Distance, dim int, sample [][]float32, sizes *magnitudes, best *Scalar) *Scalar {
	sample = thin(sample, judgeRowsMax)
	queries := thin(sample, judgeQueries)
	flat := index.NewFlat(d, dim)
	for i, v := range sample {
		flat.Add(uint32(i), v)
	}
	truth := make([][]index.Neighbor, len(queries))
	for i, q := range queries {
		truth[i] = flat.Search(nil, q, judgeNearest, nil, nil)
	}

	bestFound := best.agreement(sample, queries, truth)
	for _, q := range quantiles {
		s := fit(d, dim, sizes.quantile(q), best.center)
		if s.scale >= best.scale {
			continue
		}
		found := s.agreement(sample, queries, truth)
		if found < bestFound {
			break
		}
		if found > bestFound {
			best, bestFound = s, found
		}
	}
	return best
}

// Suits reports whether the codes are fine enough for vectors like those in the sample. A search
// takes the vectors whose codes are nearest, and compares them again at full precision. Suits
// checks that the true nearest neighbors are among the vectors compared again. It ignores vectors
// that do not fit. If the sample is large, it uses only some of the vectors, evenly spread over the
// sample. The sample must be valid for Train.
func (s *Scalar) Suits(sample [][]float32) bool {
	sample = thin(sample, max(judgeRowsMin, suitComponentsMax/s.dim))
	sample = slices.DeleteFunc(slices.Clone(sample), func(v []float32) bool { return !s.Fits(v) })
	if len(sample) == 0 {
		return false
	}
	queries := thin(sample, suitQueries)
	flat := index.NewFlat(s.distance, s.dim)
	rows := make([]byte, len(sample)*s.rowSize)
	for i, v := range sample {
		flat.Add(uint32(i), v)
		s.EncodeRow(rows[i*s.rowSize:], v)
	}
	distance := index.DistanceFunc(s.distance)
	byCodes := make([]int32, len(sample))
	depth := s.Depth(judgeNearest)
	var q Query
	var top index.Top
	var nearest []index.Neighbor
	// Count the single nearest neighbor separately. In this sample it represents the nearest ten of
	// a collection ten times as large.
	var wanted, kept, wantedFirst, keptFirst int
	for i, v := range queries {
		own := uint32(i * len(sample) / len(queries)) // slot of the query itself
		nearest = slices.DeleteFunc(flat.Search(nearest[:0], v, judgeNearest+1, nil, nil),
			func(n index.Neighbor) bool { return n.Slot == own })
		nearest = nearest[:min(len(nearest), judgeNearest)]
		if len(nearest) == 0 {
			continue
		}
		wanted += len(nearest)
		wantedFirst++
		first, last := nearest[0].Distance, nearest[len(nearest)-1].Distance
		s.EncodeQuery(&q, v)
		s.Scan(byCodes, &q, rows)
		top.Reset(depth)
		for slot, d := range byCodes {
			if uint32(slot) != own {
				top.Offer(index.Neighbor{Slot: uint32(slot), Distance: float32(d)})
			}
		}
		found, foundFirst := 0, 0
		for rank, n := range top.AppendSorted(nearest[:0]) {
			d := distance(v, sample[n.Slot]) // among vectors at equal distance, any will do
			if d <= last {
				found++
			}
			if d <= first && rank < depth/judgeNearest {
				foundFirst = 1
			}
		}
		kept += min(found, judgeNearest)
		keptFirst += foundFirst
	}
	return float64(kept) >= suitShare*float64(wanted) && !missesTooOften(wantedFirst-keptFirst, wantedFirst)
}

// missesTooOften reports whether chance cannot explain why so many queries have missed their
// nearest neighbor. Texts have near copies, so good codes miss up to three of 300 on average. A
// fixed limit of three would reject these codes for every third sample.
func missesTooOften(missed, queries int) bool {
	expected := (1 - suitShare) * float64(queries)
	deviation := math.Sqrt(expected * suitShare) // of a binomial distribution
	return float64(missed) > expected+suitDeviations*deviation
}

// agreement returns how many of the queries' true neighbors are also among the nearest by the
// codes.
func (s *Scalar) agreement(sample, queries [][]float32, truth [][]index.Neighbor) int {
	rows := make([]byte, len(sample)*s.rowSize)
	for i, v := range sample {
		s.EncodeRow(rows[i*s.rowSize:], v)
	}
	distances := make([]int32, len(sample))
	var q Query
	var top index.Top
	var nearest []index.Neighbor
	found := 0
	for i, v := range queries {
		s.EncodeQuery(&q, v)
		s.Scan(distances, &q, rows)
		top.Reset(judgeNearest)
		for slot, d := range distances {
			top.Offer(index.Neighbor{Slot: uint32(slot), Distance: float32(d)})
		}
		nearest = top.AppendSorted(nearest[:0])
		for _, n := range nearest {
			for _, t := range truth[i] {
				if n.Slot == t.Slot {
					found++
				}
			}
		}
	}
	return found
}

// thin returns n vectors evenly spread over the sample, or all if there are no more than n.
func thin(sample [][]float32, n int) [][]float32 {
	if len(sample) <= n {
		return sample
	}
	few := make([][]float32, n)
	for i := range few {
		few[i] = sample[i*len(sample)/n]
	}
	return few
}

func mean(sample [][]float32, dim int) []float32 {
	sum, wide := make([]float64, dim), make([]float64, dim)
	for _, v := range sample {
		vek.Add_Inplace(sum, vek.FromFloat32_Into(wide, v))
	}
	center := make([]float32, dim)
	for i, x := range sum {
		center[i] = float32(x / float64(len(sample)))
	}
	return center
}

// magnitudes is a histogram of the absolute values of components. Its buckets are the upper 16 bits
// of the floats, so the values in a bucket differ by less than 1/128 of their size. It finds a
// quantile without sorting millions of numbers.
type magnitudes struct {
	count [1 << 15]int
	total int
	peak  float32 // largest absolute value
}

// measure returns the magnitudes of the sample, after subtracting the center if there is one.
func measure(sample [][]float32, center []float32) *magnitudes {
	m := new(magnitudes)
	sizes := make([]float32, len(sample[0]))
	for _, v := range sample {
		copy(sizes, v)
		if center != nil {
			vek32.Sub_Inplace(sizes, center)
		}
		vek32.Abs_Inplace(sizes)
		vek32.MinimumNumber_Inplace(sizes, math.MaxFloat32)
		m.peak = max(m.peak, vek32.Max(sizes))
		for _, x := range sizes {
			m.count[math.Float32bits(x)>>16]++
		}
		m.total += len(v)
	}
	return m
}

// quantile returns a limit such that at least the share q of the components is not above it. The
// limit is less than 1/128 larger than necessary.
func (m *magnitudes) quantile(q float64) float32 {
	beyond := int((1 - q) * float64(m.total))
	for i := len(m.count) - 1; i >= 0; i-- {
		if beyond -= m.count[i]; beyond < 0 {
			return min(math.Float32frombits(uint32(i)<<16|0xffff), m.peak)
		}
	}
	return m.peak
}

func finite(x float32) bool { return x-x == 0 }
