package affinity

import (
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/vectord/vectord/internal/text"
)

// This file compares the words of requests and trades. A small model blurs names and
// identifiers, and never sees the parameters of a function.

const (
	// termsMax is how many terms of a description or a request count.
	termsMax = 512

	// The usual parameters of BM25 (Robertson and Zaragoza, The Probabilistic Relevance Framework,
	// 2009).
	bm25K1, bm25B = 1.2, 0.75

	// Words add at most wordsWeight to a cosine. They add half of that if the request has
	// wordsForHalf words that only one trade has.
	wordsWeight  = 0.25
	wordsForHalf = 3
	// A classifier knows the words of the texts already, so only the others are added. They count
	// extraFactor times, because its own scores lie further apart than cosines.
	extraFactor = 2
)

// termCounts says how often a description has each term.
type termCounts struct {
	counts map[string]int
	total  int
}

func countTerms(texts ...string) termCounts {
	c := termCounts{counts: map[string]int{}}
	for _, s := range texts {
		for term := range text.Terms(s) {
			if c.total == termsMax {
				return c
			}
			c.add(term)
		}
	}
	return c
}

func (c *termCounts) add(term string) {
	c.counts[term]++
	c.total++
}

// wordIndex is an inverted index of the trades.
type wordIndex struct {
	trades   int
	postings map[string][]posting
}

type posting struct {
	trade  int32
	weight float32 // by BM25; about 1 for a word that only this trade has
}

func newWordIndex(trades []*Description, termsOf func(*Description) termCounts) *wordIndex {
	x := &wordIndex{trades: len(trades), postings: map[string][]posting{}}
	meanLength := 0.0
	for _, d := range trades {
		meanLength += float64(termsOf(d).total) / float64(len(trades))
	}

	for i, d := range trades {
		terms := termsOf(d)
		length := 1 - bm25B + bm25B*float64(terms.total)/meanLength
		for term, n := range terms.counts {
			weight := float64(n) * (bm25K1 + 1) / (float64(n) + bm25K1*length)
			x.postings[term] = append(x.postings[term], posting{int32(i), float32(weight)})
		}
	}

	for _, list := range x.postings {
		rarity := float32(x.idf(len(list)) / x.idf(1))
		for i := range list {
			list[i].weight *= rarity
		}
	}
	return x
}

// lazyIndex builds an index when it is first used, because most tasks have no text.
func (of *Agents[A]) lazyIndex(termsOf func(*Description) termCounts) func() *wordIndex {
	return sync.OnceValue(func() *wordIndex { return newWordIndex(of.trades, termsOf) })
}

// idf returns the inverse document frequency of a term that so many trades have.
func (x *wordIndex) idf(having int) float64 {
	return math.Log(1 + (float64(x.trades-having)+0.5)/(float64(having)+0.5))
}

// boosts returns, for each trade, what the words of a text add to its cosine.
func (x *wordIndex) boosts(s string) []float32 {
	scores, best := make([]float32, x.trades), float32(0)
	if len(x.postings) == 0 {
		return scores
	}

	for _, term := range slices.Sorted(maps.Keys(countTerms(s).counts)) { // so that sums round alike
		for _, p := range x.postings[term] {
			scores[p.trade] += p.weight
			best = max(best, scores[p.trade])
		}
	}

	for i := range scores {
		scores[i] *= wordsWeight / (best + wordsForHalf)
	}
	return scores
}

// Vocabulary implements the type of that name for the agents.
func (of *Agents[A]) Vocabulary(s string) float32 {
	if len(of.trades) == 0 {
		return 0
	}
	return slices.Max(of.words().boosts(s))
}
