package dataset

import (
	"math"
	"math/rand/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/table"
)

// The language from which Sentences draws.
const (
	sentenceFields     = 32      // groups of related topics
	sentenceTopics     = 512     // each belongs to two fields
	sentenceVocabulary = 1 << 14 // words
	topicWords         = 256     // words that are typical of one topic
	typicalWords       = 5       // of these, the words in one sentence
)

// Sentences generates vectors that are about as hard to search as the embeddings of sentences.
// Clustered is much easier, because its clusters are far apart.
//
// A vector is a weighted sum of two topics, some words that are typical of the first topic, and any
// other word. Some topics and words are much more frequent than others. So neighborhoods overlap
// and differ in density, and neighbors come closer as a data set grows. As in real embeddings, all
// vectors share a direction, and few directions have most of the variance.
//
// The weights were fitted to 50,000 definitions from WordNet, embedded by all-MiniLM-L6-v2.
// docs/operations/performance.md compares the two. Sentences is safe for concurrent use.
type Sentences struct {
	topics, words table.Vectors
	typical       [sentenceTopics][topicWords]uint16 // rows of words, the most frequent first
}

// NewSentences returns a generator of vectors with dim components. It takes 66 KiB per component.
func NewSentences(dim int) *Sentences {
	rng := rand.New(rand.NewPCG(1, uint64(dim)))
	draw := newEllipsoid(rng, dim).draw
	s := &Sentences{topics: draw(sentenceTopics), words: draw(sentenceVocabulary)}
	fields, shared := draw(sentenceFields), draw(1)
	for t := range sentenceTopics {
		topic := s.topics.At(t)
		addScaled(topic, 0.7, fields.At(rng.IntN(sentenceFields)))
		addScaled(topic, 0.4, fields.At(rng.IntN(sentenceFields)))
		api.Normalize(topic)
		addScaled(topic, 0.25, shared.Data)
		for rank := range topicWords {
			s.typical[t][rank] = uint16(rng.IntN(sentenceVocabulary))
		}
	}
	return s
}

// Vector sets dst to the vector with the number n, which has length 1. The same number always gives
// the same vector.
func (s *Sentences) Vector(dst []float32, n uint64) {
	rng := rand.New(rand.NewPCG(n, n*0x9e3779b97f4a7c15))
	topic := func() int { u := rng.Float64(); return int(u * u * sentenceTopics) }
	weight := func() float32 { return 0.2 + 0.5*rng.Float32() }
	clear(dst)
	first := topic()
	addScaled(dst, 0.4+weight(), s.topics.At(first))
	addScaled(dst, weight(), s.topics.At(topic()))
	for range typicalWords {
		rank := int(math.Pow(topicWords, rng.Float64())) - 1 // by Zipf's law
		addScaled(dst, weight(), s.words.At(int(s.typical[first][rank])))
	}
	addScaled(dst, weight(), s.words.At(rng.IntN(sentenceVocabulary)))
	api.Normalize(dst)
}

func addScaled(dst []float32, factor float32, v []float32) {
	for i, x := range v[:len(dst)] {
		dst[i] += factor * x
	}
}

// An ellipsoid is a normal distribution whose axes get shorter by a power law. The axes are
// rotated, so that no component of a vector is more important than another.
type ellipsoid struct {
	rng   *rand.Rand
	axes  []float32 // lengths
	turns []turn    // together, a random rotation
}

// A turn is a rotation in the plane of two components.
type turn struct {
	i, j     int
	sin, cos float32
}

// turnsPerComponent is enough to spread an axis over most components.
const turnsPerComponent = 8

func newEllipsoid(rng *rand.Rand, dim int) *ellipsoid {
	e := &ellipsoid{rng: rng, axes: make([]float32, dim)}
	for i := range e.axes {
		e.axes[i] = float32(math.Pow(float64(50+i), -0.85))
	}
	for range turnsPerComponent * dim {
		if i, j := rng.IntN(dim), rng.IntN(dim); i != j {
			sin, cos := math.Sincos(2 * math.Pi * rng.Float64())
			e.turns = append(e.turns, turn{i, j, float32(sin), float32(cos)})
		}
	}
	return e
}

// draw returns n random vectors of length 1.
func (e *ellipsoid) draw(n int) table.Vectors {
	drawn := table.Vectors{Dim: len(e.axes), Data: make([]float32, n*len(e.axes))}
	for row := range n {
		v := drawn.At(row)
		for i, length := range e.axes {
			v[i] = length * float32(e.rng.NormFloat64())
		}
		for _, t := range e.turns {
			v[t.i], v[t.j] = t.cos*v[t.i]-t.sin*v[t.j], t.sin*v[t.i]+t.cos*v[t.j]
		}
	}
	drawn.Normalize()
	return drawn
}
