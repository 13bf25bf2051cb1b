// Package zoo generates many kinds of vectors that people store, and measures how well a database
// finds them. An index that was tuned with word vectors and images may work badly for a table of
// customers, for placeholders of zeros, or for counts. This package finds such weaknesses.
package zoo

import (
	"errors"
	"io"
	"math"
	"math/rand/v2"

	"github.com/vectord/vectord/bench/dataset/words"
	"github.com/vectord/vectord/importer/table"
)

// Kind is a kind of data.
type Kind struct {
	Name string
	Dim  int

	// prepare generates what all vectors of a data set have in common. It returns a function that
	// writes the vector with the index i, out of n vectors, to v. The caller sets v to zeros before
	// the call. The vectors are inserted in the order of i.
	prepare func(r *rand.Rand, dim int) vectorFunc
}

type vectorFunc func(i, n int, v []float32)

// Vectors returns n vectors of this kind, and other vectors with the same distribution for the
// queries. The same seed always results in the same vectors.
func (k *Kind) Vectors(seed uint64, n, queries int) (base, asked *table.Vectors) {
	r := rand.New(rand.NewPCG(seed, uint64(k.Dim)))
	vector := k.prepare(r, k.Dim)
	base = &table.Vectors{Dim: k.Dim, Data: make([]float32, n*k.Dim)}
	for i := range n {
		vector(i, n, base.At(i))
	}
	asked = &table.Vectors{Dim: k.Dim, Data: make([]float32, queries*k.Dim)}
	for i := range queries {
		vector(r.IntN(n), n, asked.At(i))
	}
	return base, asked
}

// Kinds returns all kinds, always in the same order.
func Kinds() []Kind {
	return []Kind{
		// Embeddings and similar data.
		{"clusters", 96, clusters(50, 1)},
		{"tight-clusters", 32, clusters(200, 0.001)},
		{"gaussian", 48, each(normal)},
		{"low-rank", 512, lowRank(8)},
		{"large-components", 384, largeComponents(3, 20)},
		{"words", words.Dimension, realWords(1, 1)},
		{"texts", words.Dimension, realWords(3, 12)},
		{"topics-in-order", 96, topicsInOrder(20)},
		{"drift", 96, drift},
		{"second-language", 384, secondLanguage},
		{"long", 4096, clusters(20, 1)},

		// Tables, in which each column has its own unit.
		{"customers", 6, customers(false)},
		{"customers-since", 7, customers(true)},
		{"columns", 40, columns},
		{"timestamps", 2, timestamps},
		{"places", 2, places},
		{"colours", 3, each(func(r *rand.Rand) float64 { return float64(r.IntN(256)) })},
		{"few-values", 16, each(func(r *rand.Rand) float64 { return float64(r.IntN(4)) })},
		{"row-numbers", 20, rowNumbers},
		{"flags", 64, each(func(r *rand.Rand) float64 { return float64(r.IntN(2)) })},
		{"one-hot", 100, oneHot},
		{"counts", 200, counts},
		{"fingerprints", 256, fingerprints},
		{"shares", 64, shares},
		{"images", 196, images},
		{"series", 128, series},

		// Very large and very small numbers.
		{"positive", 64, each(func(r *rand.Rand) float64 { return r.Float64() })},
		{"far-from-zero", 64, each(func(r *rand.Rand) float64 { return 1000 + r.NormFloat64() })},
		{"tiny", 32, each(func(r *rand.Rand) float64 { return 1e-12 * r.NormFloat64() })},
		{"huge", 32, each(func(r *rand.Rand) float64 { return 1e12 * r.NormFloat64() })},
		{"heavy-tails", 32, each(heavyTail)},
		{"lengths", 64, lengths},
		{"one-long", 48, oneLong},
		{"ratings", 50, ratings},

		// Vectors that occur many times.
		{"placeholders", 48, copies(0.015, 0)},
		{"half-equal", 48, copies(0.5, 0)},
		{"nearly-all-equal", 48, copies(0.99, 0)},
		{"nearly-equal", 48, copies(0.015, 0.001)},
		{"words-and-placeholders", words.Dimension, withPlaceholders(0.01, realWords(1, 1))},
		{"every-one-twice", 64, twice},

		{"old-topic", 20, oldTopic},
	}
}

func normal(r *rand.Rand) float64 { return r.NormFloat64() }

// heavyTail returns a random number from Student's t-distribution with two degrees of freedom,
// which has no finite variance.
func heavyTail(r *rand.Rand) float64 { return r.NormFloat64() / math.Sqrt(r.ExpFloat64()) }

// each generates vectors whose components are independent of each other.
func each(component func(r *rand.Rand) float64) func(*rand.Rand, int) vectorFunc {
	return func(r *rand.Rand, _ int) vectorFunc {
		return func(_, _ int, v []float32) {
			for i := range v {
				v[i] = float32(component(r))
			}
		}
	}
}

func fill(r *rand.Rand, v []float32, deviation float64) {
	for i := range v {
		v[i] += float32(deviation * r.NormFloat64())
	}
}

func points(r *rand.Rand, n, dim int) [][]float32 {
	p := make([][]float32, n)
	for i := range p {
		p[i] = make([]float32, dim)
		fill(r, p[i], 1)
	}
	return p
}

func clusters(n int, width float64) func(*rand.Rand, int) vectorFunc {
	return func(r *rand.Rand, dim int) vectorFunc {
		centers := points(r, n, dim)
		return func(_, _ int, v []float32) {
			copy(v, centers[r.IntN(n)])
			fill(r, v, width)
		}
	}
}

// lowRank generates points of a low-dimensional space within a space of many dimensions.
func lowRank(rank int) func(*rand.Rand, int) vectorFunc {
	return func(r *rand.Rand, dim int) vectorFunc {
		axes := points(r, rank, dim)
		return func(_, _ int, v []float32) {
			for _, axis := range axes {
				x := float32(r.NormFloat64())
				for i := range v {
					v[i] += x * axis[i]
				}
			}
			fill(r, v, 0.01)
		}
	}
}

// secondLanguage generates vectors like those of a multilingual model. The last tenth of the texts
// is about the same topics as the others, but in another language. This moves all of their vectors
// in the same direction, in which the earlier ones hardly vary.
func secondLanguage(r *rand.Rand, dim int) vectorFunc {
	vector, language := lowRank(24)(r, dim), points(r, 1, dim)[0]
	return func(i, n int, v []float32) {
		vector(i, n, v)
		fill(r, v, 0.5)
		if i >= n-n/10 {
			for j := range v {
				v[j] += 3 * language[j]
			}
		}
	}
}

// largeComponents generates vectors in which a few components are much larger than the others, like
// those of some language models.
func largeComponents(large int, factor float32) func(*rand.Rand, int) vectorFunc {
	return func(r *rand.Rand, dim int) vectorFunc {
		vector := clusters(50, 1)(r, dim)
		return func(i, n int, v []float32) {
			vector(i, n, v)
			for j := range large {
				v[j*dim/large] *= factor
			}
		}
	}
}

// realWords generates means of vectors of real words. The number of words per mean is between least
// and most.
func realWords(least, most int) func(*rand.Rand, int) vectorFunc {
	return func(r *rand.Rand, _ int) vectorFunc {
		sample, err := words.Sample()
		if err != nil {
			panic(err) // the sample is embedded in this program
		}
		var vectors [][]float32
		for {
			p, err := sample.Next()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				panic(err)
			}
			vectors = append(vectors, append([]float32(nil), p.Vectors.Unnamed()...))
		}
		return func(i, _ int, v []float32) {
			if most == 1 {
				copy(v, vectors[i%len(vectors)])
				// There are no more words. Generate vectors that are about as close to a word as a
				// synonym.
				if i >= len(vectors) {
					fill(r, v, 0.05)
				}
				return
			}
			n := least + r.IntN(most-least+1)
			for range n {
				for j, x := range vectors[r.IntN(len(vectors))] {
					v[j] += x / float32(n)
				}
			}
		}
	}
}

func topicsInOrder(topics int) func(*rand.Rand, int) vectorFunc {
	return func(r *rand.Rand, dim int) vectorFunc {
		centers := points(r, topics, dim)
		return func(i, n int, v []float32) {
			for j, x := range centers[i*topics/n] {
				v[j] = 5 * x
			}
			fill(r, v, 1)
		}
	}
}

// oldTopic generates vectors in two places: the first twentieth of them is far away from all
// others.
func oldTopic(r *rand.Rand, _ int) vectorFunc {
	return func(i, n int, v []float32) {
		if i >= n/20 {
			for j := range v {
				v[j] = 20
			}
		}
		fill(r, v, 1)
	}
}

func drift(r *rand.Rand, dim int) vectorFunc {
	way := points(r, 1, dim)[0]
	return func(i, n int, v []float32) {
		for j, x := range way {
			v[j] = 10 * x * float32(i) / float32(n)
		}
		fill(r, v, 1)
	}
}

// customers generates the age, income, latitude, longitude, rating and membership of customers. If
// since is set, it adds the start of the membership as a Unix time.
func customers(since bool) func(*rand.Rand, int) vectorFunc {
	return func(r *rand.Rand, _ int) vectorFunc {
		return func(_, _ int, v []float32) {
			v[0] = float32(18 + r.IntN(73))
			v[1] = float32(math.Exp(10.5 + 0.6*r.NormFloat64()))
			v[2] = float32(40 + 20*r.Float64())
			v[3] = float32(30*r.Float64() - 10)
			v[4] = float32(5 * r.Float64())
			v[5] = float32(r.IntN(2))
			if since {
				v[6] = float32(1.6e9 + 1e8*r.Float64())
			}
		}
	}
}

// columns has a different unit and distribution for each component.
func columns(r *rand.Rand, dim int) vectorFunc {
	type column struct{ mean, deviation float64 }
	of := make([]column, dim)
	for i := range of {
		of[i].deviation = math.Pow(10, 6*r.Float64()-2)
		of[i].mean = of[i].deviation * 3 * r.NormFloat64()
	}
	return func(_, _ int, v []float32) {
		for i, c := range of {
			v[i] = float32(c.mean + c.deviation*r.NormFloat64())
		}
	}
}

func timestamps(r *rand.Rand, _ int) vectorFunc {
	return func(i, _ int, v []float32) {
		v[0] = float32(60 * i)
		v[1] = float32(20 + 5*r.NormFloat64())
	}
}

func places(r *rand.Rand, _ int) vectorFunc {
	towns := points(r, 100, 2)
	return func(_, _ int, v []float32) {
		town := towns[r.IntN(len(towns))]
		v[0], v[1] = 48+3*town[0], 10+5*town[1]
		fill(r, v, 0.05)
	}
}

func rowNumbers(r *rand.Rand, _ int) vectorFunc {
	return func(i, _ int, v []float32) {
		fill(r, v, 1)
		v[0] = float32(i)
	}
}

func oneHot(r *rand.Rand, dim int) vectorFunc {
	return func(_, _ int, v []float32) { v[r.IntN(dim)] = 1 }
}

// counts generates word counts of texts. Most words do not occur in a text.
func counts(r *rand.Rand, dim int) vectorFunc {
	return func(_, _ int, v []float32) {
		for range 10 + r.IntN(40) {
			v[int(float64(dim)*math.Pow(r.Float64(), 3))]++
		}
	}
}

// fingerprints generates bits, of which some groups are set together, like in the fingerprints of
// molecules.
func fingerprints(r *rand.Rand, dim int) vectorFunc {
	groups := make([][]int, 60)
	for i := range groups {
		for range 8 {
			groups[i] = append(groups[i], r.IntN(dim))
		}
	}
	return func(_, _ int, v []float32) {
		for range 2 + r.IntN(8) {
			for _, bit := range groups[r.IntN(len(groups))] {
				v[bit] = 1
			}
		}
	}
}

func shares(r *rand.Rand, _ int) vectorFunc {
	return func(_, _ int, v []float32) {
		sum := float32(0)
		for i := range v {
			v[i] = float32(math.Pow(r.ExpFloat64(), 3))
			sum += v[i]
		}
		for i := range v {
			v[i] /= sum
		}
	}
}

// images generates images of 14 by 14 grey pixels, with a few bright spots on a black background.
func images(r *rand.Rand, dim int) vectorFunc {
	side := int(math.Sqrt(float64(dim)))
	return func(_, _ int, v []float32) {
		for range 1 + r.IntN(3) {
			x, y, size := float64(side)*r.Float64(), float64(side)*r.Float64(), 1+2*r.Float64()
			for i := range v {
				dx, dy := float64(i%side)-x, float64(i/side)-y
				v[i] = min(v[i]+float32(math.Floor(200*math.Exp(-(dx*dx+dy*dy)/(2*size*size)))), 255)
			}
		}
	}
}

func series(r *rand.Rand, _ int) vectorFunc {
	return func(_, _ int, v []float32) {
		x := 100.0
		for i := range v {
			x += r.NormFloat64()
			v[i] = float32(x)
		}
	}
}

func lengths(r *rand.Rand, dim int) vectorFunc {
	vector := clusters(50, 1)(r, dim)
	return func(i, n int, v []float32) {
		vector(i, n, v)
		length := float32(math.Exp(1.5 * r.NormFloat64()))
		for j := range v {
			v[j] *= length
		}
	}
}

// oneLong generates vectors of which a single one is a thousand times as long as the others.
func oneLong(r *rand.Rand, _ int) vectorFunc {
	return func(i, n int, v []float32) {
		deviation := 1.0
		if i == n/3 {
			deviation = 1000
		}
		fill(r, v, deviation)
	}
}

// ratings generates vectors of products. The vectors of popular products are longer, and their
// direction is closer to the taste of most people.
func ratings(r *rand.Rand, dim int) vectorFunc {
	taste := points(r, 1, dim)[0]
	return func(_, _ int, v []float32) {
		popular := math.Exp(r.NormFloat64())
		for j, x := range taste {
			v[j] = float32(popular * (0.3*float64(x) + 0.5*r.NormFloat64()))
		}
	}
}

// copies generates vectors, of which some are the zero vector or close to it. share
// is the share of these vectors, and width is their standard deviation.
func copies(share, width float64) func(*rand.Rand, int) vectorFunc {
	return func(r *rand.Rand, _ int) vectorFunc {
		return func(_, _ int, v []float32) {
			if r.Float64() < share {
				fill(r, v, width)
			} else {
				fill(r, v, 1)
			}
		}
	}
}

func withPlaceholders(share float64, prepare func(*rand.Rand, int) vectorFunc) func(*rand.Rand, int) vectorFunc {
	return func(r *rand.Rand, dim int) vectorFunc {
		vector := prepare(r, dim)
		return func(i, n int, v []float32) {
			if r.Float64() >= share {
				vector(i, n, v)
			}
		}
	}
}

// twice generates each vector two times. The second half of the data set repeats the first.
func twice(r *rand.Rand, dim int) vectorFunc {
	seed := r.Uint64()
	return func(i, n int, v []float32) {
		fill(rand.New(rand.NewPCG(seed, uint64(i%max(n/2, 1)))), v, 1)
	}
}
