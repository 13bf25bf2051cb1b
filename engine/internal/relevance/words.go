package relevance

import (
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/internal/text"
)

// A Word is the hash of one of text.Terms. Only the file of an Index stores words.
type Word uint32

// questionWordsMax is how many different words of a question count. A WordSet has a bit for each.
const questionWordsMax = 64

// questionWords returns the first different words of s.
func questionWords(s string) (words []Word) {
	for term := range text.Terms(s) {
		if w := Word(xxh3.HashString(term)); !slices.Contains(words, w) {
			if words = append(words, w); len(words) == questionWordsMax {
				break
			}
		}
	}
	return words
}

// wordsOf returns the different words of s in ascending order.
func wordsOf(s string) []Word {
	return distinct(appendWords(make([]Word, 0, 128), s))
}

// distinct sorts words, and returns a copy without duplicates.
func distinct(words []Word) []Word {
	slices.Sort(words)
	return slices.Clone(slices.Compact(words))
}

// among returns the set of the question's words that are in a sorted list.
func (q *Question) among(sorted []Word) (set WordSet) {
	for i, w := range q.Words {
		if _, ok := slices.BinarySearch(sorted, w); ok {
			set |= 1 << i
		}
	}
	return set
}
