package relevance

import (
	"slices"
	"unicode"
	"unicode/utf8"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/internal/text"
)

// A Word is the hash of a word's stem. Words are never stored on disk, so the way in which they are
// made may change between versions.
type Word uint32

// questionWordsMax is how many different words of a question count. A WordSet has a bit for each.
const questionWordsMax = 64

// unspaced are the scripts without spaces between words, which the analyzer cuts into letters.
var unspaced = []*unicode.RangeTable{unicode.Han, unicode.Hiragana, unicode.Thai, unicode.Lao, unicode.Khmer, unicode.Myanmar}

// eachWord calls yield with the words of s, until yield returns false. In scripts without spaces,
// each pair of letters counts as a word, and so does each ideograph.
func eachWord(s string, yield func(Word) bool) {
	letter := "" // the token before, if it is a letter of such a script
	text.Prose().EachToken(s, func(token string) bool {
		first, _ := utf8.DecodeRuneInString(token)
		if first < utf8.RuneSelf || !unicode.In(first, unspaced...) {
			letter = ""
			return yield(Word(xxh3.HashString(token)))
		}
		if letter != "" && !yield(Word(xxh3.HashString(letter+token))) {
			return false
		}
		letter = token
		return !unicode.Is(unicode.Han, first) || yield(Word(xxh3.HashString(token)))
	})
}

// questionWords returns the first different words of s.
func questionWords(s string) (words []Word) {
	eachWord(s, func(w Word) bool {
		if !slices.Contains(words, w) {
			words = append(words, w)
		}
		return len(words) < questionWordsMax
	})
	return words
}

// wordsOf returns the different words of s in ascending order.
func wordsOf(s string) []Word {
	words := make([]Word, 0, 64)
	eachWord(s, func(w Word) bool {
		words = append(words, w)
		return true
	})
	return distinct(words)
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
