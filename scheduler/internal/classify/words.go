package classify

import (
	"math"
	"slices"
	"sync"

	"github.com/vectord/vectord/internal/text"
)

// wordsMax is how many words of a text count. The models do not read more, either.
const wordsMax = 256

// analyzer splits texts of all languages. The English stemmer leaves most other words as they are.
var analyzer = sync.OnceValue(func() *text.Analyzer {
	a, err := text.New(text.Params{Tokenizer: text.Multilingual, Stopwords: &text.Stopwords{},
		Stemmer: &text.Stemmer{Type: text.StemmerSnowball, Language: "english"}})
	if err != nil {
		panic(err) // cannot happen: the parameters are constant
	}
	return a
})

// termsOf returns the stems of a text and the pairs of neighbouring stems, each once.
func termsOf(s string) (terms []string) {
	last := ""
	for stem := range analyzer().Words(s) {
		terms = append(terms, stem)
		if last != "" {
			terms = append(terms, last+" "+stem)
		}
		last = stem
		if len(terms) >= 2*wordsMax {
			break
		}
	}
	slices.Sort(terms)
	return slices.Compact(terms)
}

// words compares texts with the examples by their terms. A term counts more the fewer examples have
// it (inverse document frequency).
type words struct {
	having  map[string][]int32 // by term: the examples that have it, ascending
	lengths []float32          // by example: the length of its vector of terms
}

func newWords(examples []Example) words {
	w := words{having: map[string][]int32{}, lengths: make([]float32, len(examples))}
	terms := make([][]string, len(examples))
	for i := range examples {
		terms[i] = termsOf(examples[i].Text)
		for _, term := range terms[i] {
			w.having[term] = append(w.having[term], int32(i))
		}
	}
	for i := range examples {
		w.lengths[i] = w.length(terms[i])
	}
	return w
}

func (w *words) empty() bool { return len(w.having) == 0 }

// weight returns the weight of a term that so many examples have.
func (w *words) weight(examples int) float32 {
	return 1 + float32(math.Log(float64(1+len(w.lengths))/float64(1+examples)))
}

func (w *words) length(terms []string) float32 {
	squares := float32(0)
	for _, term := range terms {
		weight := w.weight(len(w.having[term]))
		squares += weight * weight
	}
	return float32(math.Sqrt(float64(squares)))
}

// addCosines adds the cosines of a text with the first len(dst) examples to dst, times a factor.
func (w *words) addCosines(dst []float32, s string, factor float32) {
	terms := termsOf(s)
	length := w.length(terms)
	for _, term := range terms {
		examples := w.having[term]
		weight := w.weight(len(examples))
		for _, i := range examples {
			if int(i) >= len(dst) {
				break
			}
			dst[i] += factor * weight * weight / (length * w.lengths[i])
		}
	}
}
