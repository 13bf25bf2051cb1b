// Package unigram splits texts into the tokens of multilingual encoders such as XLM-RoBERTa.
//
// Such a tokenizer has a probability for each token, and splits a text into the most probable
// sequence of tokens (Kudo, Subword Regularization, ACL 2018). It works in three steps, all
// described by Hugging Face's tokenizer.json: a normalizer replaces characters, the text is cut at
// spaces, and the most probable tokens are found for each part.
package unigram

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/vectord/vectord/models/embedding/added"
)

// Tokenizer splits texts into tokens. Any number of goroutines may use it.
type Tokenizer struct {
	// First and Last are the tokens that must be added before and after every text. Like all
	// tokens, they are given by their rows in the model's table of token vectors.
	First, Last []uint32

	pieces       map[string]piece
	longest      int // length in bytes of the longest piece
	rows         int
	unknown      uint32  // the row of characters that are in no piece
	unknownScore float64 // their logarithmic probability

	added  *added.Splitter
	spaces spaces
}

// piece is a token of the vocabulary.
type piece struct {
	score float64 // logarithm of its probability
	row   uint32
}

// spaces says how a text is cut into parts. A part begins with a mark instead of a space.
type spaces struct {
	words  bool   // cut at white space first, and drop it
	mark   string // replaces spaces
	prefix string // which parts get a mark if they have none: "always", "first" or "never"
	split  bool   // cut before each mark
}

// Rows returns the number of rows that a model needs for the tokens.
func (t *Tokenizer) Rows() int { return t.rows }

// Append appends the rows of the tokens of text to dst, without First and Last. It stops soon after
// the length of dst exceeds most.
func (t *Tokenizer) Append(dst []uint32, text string, most int) []uint32 {
	text = strings.ToValidUTF8(text, string(utf8.RuneError))
	return t.added.Append(dst, text, most, func(dst []uint32, part string, first bool) []uint32 {
		return t.appendPart(dst, part, first, most)
	})
}

// appendPart appends the rows of text, which is normalized and contains no added tokens. The
// parameter first must be true if text is the beginning of the whole text.
func (t *Tokenizer) appendPart(dst []uint32, text string, first bool, most int) []uint32 {
	if !t.spaces.words {
		return t.appendMarked(dst, text, first, most)
	}
	for at := 0; at < len(text) && len(dst) <= most; {
		word := strings.TrimLeftFunc(text[at:], unicode.IsSpace)
		start := len(text) - len(word)
		if end := strings.IndexFunc(word, unicode.IsSpace); end >= 0 {
			word = word[:end]
		}
		if word != "" {
			dst = t.appendMarked(dst, word, first && start == 0, most)
		}
		at = start + len(word)
	}
	return dst
}

// appendMarked replaces the spaces of a text by marks and appends the rows of its parts.
func (t *Tokenizer) appendMarked(dst []uint32, text string, first bool, most int) []uint32 {
	mark := t.spaces.mark
	text = strings.ReplaceAll(text, " ", mark)
	if (t.spaces.prefix == "always" || t.spaces.prefix == "first" && first) && text != "" && !strings.HasPrefix(text, mark) {
		text = mark + text
	}
	for text != "" && len(dst) <= most {
		end := len(text)
		if t.spaces.split {
			_, size := utf8.DecodeRuneInString(text)
			if next := strings.Index(text[size:], mark); next >= 0 {
				end = size + next
			}
		}
		dst = t.cover(dst, text[:end], most)
		text = text[end:]
	}
	return dst
}

// way describes the most probable sequence of pieces up to one position in the text.
type way struct {
	score float64
	start int // where the last piece of the sequence begins; -1: no sequence was found yet
	row   uint32
}

// cover appends the rows of the most probable pieces of text, by the algorithm of Viterbi.
//
// If no piece crosses a position, the best sequence up to this position is the beginning of the
// best sequence for the whole text. So the pieces up to this position are appended to dst at once.
// If this makes dst long enough, the function returns. It need not read the rest of the text, which
// can be long if it has no spaces.
func (t *Tokenizer) cover(dst []uint32, text string, most int) []uint32 {
	var room [64]way
	ways := room[:1] // ways[i] ends at the position base+i
	base, unknown := 0, false
	reach := func(end int, w way) {
		for len(ways) <= end-base {
			ways = append(ways, way{start: -1})
		}
		if old := &ways[end-base]; old.start < 0 || w.score > old.score {
			*old = w
		}
	}
	for at := 0; ; {
		if at > base && at-base == len(ways)-1 {
			n := len(dst)
			for end := at; end > base; end = ways[end-base].start {
				dst = append(dst, ways[end-base].row)
			}
			slices.Reverse(dst[n:])
			dst, unknown = t.joinUnknown(dst, n, unknown)
			if at == len(text) || len(dst) > most {
				return dst
			}
			ways[0] = way{score: ways[at-base].score}
			base, ways = at, ways[:1]
		}
		score := ways[at-base].score
		_, size := utf8.DecodeRuneInString(text[at:])
		single := false
		for end := at + size; end-at <= t.longest; {
			if p, ok := t.pieces[text[at:end]]; ok {
				reach(end, way{score: score + p.score, start: at, row: p.row})
				single = single || end == at+size
			}
			if end == len(text) {
				break
			}
			_, next := utf8.DecodeRuneInString(text[end:])
			end += next
		}
		if !single {
			reach(at+size, way{score: score + t.unknownScore, start: at, row: t.unknown})
		}
		at += size
	}
}

// joinUnknown replaces adjacent unknown characters in dst[from:] by a single token. The parameter
// before says whether the character before dst[from] is unknown. The result after says whether the
// last character is unknown.
func (t *Tokenizer) joinUnknown(dst []uint32, from int, before bool) (joined []uint32, after bool) {
	joined = dst[:from]
	for _, row := range dst[from:] {
		if row != t.unknown || !before {
			joined = append(joined, row)
		}
		before = row == t.unknown
	}
	return joined, before
}
