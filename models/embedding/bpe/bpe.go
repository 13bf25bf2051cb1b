// Package bpe splits texts into the tokens of byte-level BPE, which ModernBERT uses.
//
// A pattern cuts the text into words. Each byte of a word begins as a token of its own. Then
// adjacent tokens are merged, in the order of a learned list (Sennrich et al., ACL 2016; for bytes,
// Radford et al., 2019). So no character is unknown, and white space has tokens too.
package bpe

import (
	"container/heap"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/vectord/vectord/models/embedding/added"
)

// Tokenizer splits texts into tokens. Any number of goroutines may use it.
type Tokenizer struct {
	// First and Last are the tokens that must be added before and after every text. Like all
	// tokens, they are given by their rows in the model's table of token vectors.
	First, Last []uint32

	added  *added.Splitter
	word   *regexp.Regexp    // see compile
	whole  map[string]uint32 // words that are one token whatever the merges say, as spell writes them
	bytes  [256]uint32       // the token of each byte, or none
	merges map[[2]uint32]merge
	rows   int
}

// merge says which token replaces two adjacent tokens. Merges with a lower rank go first.
type merge struct{ rank, row uint32 }

// none is a row that no token has.
const none = 1<<32 - 1

// wordBytesMax bounds the time and the memory that a word takes. Longer words are cut, so near
// the cut, Hugging Face's tokenizers may find other tokens.
const wordBytesMax = 64 << 10

// Rows returns the number of rows that a model needs for the tokens.
func (t *Tokenizer) Rows() int { return t.rows }

// Append appends the rows of the tokens of text to dst, without First and Last. It stops soon after
// the length of dst exceeds most.
func (t *Tokenizer) Append(dst []uint32, text string, most int) []uint32 {
	text = strings.ToValidUTF8(text, string(utf8.RuneError))
	m := merger{Tokenizer: t}
	return t.added.Append(dst, text, most, func(dst []uint32, part string, _ bool) []uint32 {
		for part != "" && len(dst) <= most {
			word := t.firstWord(part[:min(len(part), wordBytesMax)])
			if row, found := t.whole[spell(word)]; found {
				dst = append(dst, row)
			} else {
				dst = m.appendMerged(dst, word)
			}
			part = part[len(word):]
		}
		return dst
	})
}

// firstWord returns the first word of a text. Neither is empty.
func (t *Tokenizer) firstWord(text string) string {
	match := t.word.FindStringSubmatchIndex(text)
	word, isSpace := text[:match[1]], match[2] >= 0
	if _, last := utf8.DecodeLastRuneInString(word); isSpace && last < len(word) && len(word) < len(text) {
		return word[:len(word)-last] // the last space belongs to the next word
	}
	return word
}

// merger has the memory for merging the tokens of a word. A heap finds the next merge, because
// searching the whole word each time would take quadratic time.
type merger struct {
	*Tokenizer
	tokens []token
	queue  queue
}

// token is an element of a linked list. A merge changes the row of its left token, and unlinks the
// right one, whose row becomes none.
type token struct {
	row            uint32
	previous, next int // places in merger.tokens; outside of it at the ends of the word
}

// appendMerged appends the rows of the tokens of a word.
func (m *merger) appendMerged(dst []uint32, word string) []uint32 {
	m.tokens = m.tokens[:0]
	for _, b := range []byte(word) {
		if row := m.bytes[b]; row != none { // Hugging Face's tokenizers also drop bytes without a token
			at := len(m.tokens)
			m.tokens = append(m.tokens, token{row: row, previous: at - 1, next: at + 1})
		}
	}
	for at := range m.tokens {
		m.offer(at)
	}
	for len(m.queue) > 0 {
		c := heap.Pop(&m.queue).(candidate)
		if now, found := m.mergeAt(c.at); !found || now != c.merge {
			continue // an earlier merge has taken one of the two tokens
		}
		left := &m.tokens[c.at]
		right := &m.tokens[left.next]
		left.row, left.next, right.row = c.row, right.next, none
		if left.next < len(m.tokens) {
			m.tokens[left.next].previous = c.at
		}
		m.offer(left.previous)
		m.offer(c.at)
	}
	for at := 0; at < len(m.tokens); at = m.tokens[at].next {
		dst = append(dst, m.tokens[at].row)
	}
	return dst
}

// mergeAt returns the merge of a token with the next one.
func (m *merger) mergeAt(at int) (_ merge, found bool) {
	if at < 0 || m.tokens[at].next == len(m.tokens) {
		return merge{}, false
	}
	merge, found := m.merges[[2]uint32{m.tokens[at].row, m.tokens[m.tokens[at].next].row}]
	return merge, found
}

// offer queues the merge of a token with the next one, if there is such a merge.
func (m *merger) offer(at int) {
	if merge, found := m.mergeAt(at); found {
		heap.Push(&m.queue, candidate{merge, at})
	}
}

// candidate is a merge that was possible when it was queued.
type candidate struct {
	merge
	at int // the place of its left token
}

// queue implements heap.Interface. Equal merges go from left to right.
type queue []candidate

func (q queue) Len() int      { return len(q) }
func (q queue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *queue) Push(c any)   { *q = append(*q, c.(candidate)) }

func (q queue) Less(i, j int) bool {
	return q[i].rank < q[j].rank || q[i].rank == q[j].rank && q[i].at < q[j].at
}

func (q *queue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}
