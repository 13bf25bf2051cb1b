package relevance

import (
	"encoding/json"
	"math"
	"math/bits"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/internal/text"
)

// Passages are the vectors of the first passages of a long text. Their JSON form is a storage
// format. They are in the payload, so they are replicated, moved and deleted with their text.
type Passages struct {
	Model string `json:"model"`
	// Text is the XXH3 hash of the text. If a client changes the text, the passages no longer count.
	Text uint64 `json:"text,string"`
	Ends []int  `json:"ends"` // the byte offset at which each passage ends
	// Codes has one signed byte for each component of each vector. A component is its byte times
	// the step of its passage. A passage without a vector has the step 0.
	Codes []byte    `json:"codes"`
	Steps []float32 `json:"steps"`
}

// NewPassages encodes the vectors of the passages of s, which have dim components or are nil.
func NewPassages(model, s string, ends []int, vectors [][]float32, dim int) *Passages {
	p := &Passages{Model: model, Text: xxh3.HashString(s), Ends: ends,
		Codes: make([]byte, dim*len(ends)), Steps: make([]float32, len(ends))}
	for i, v := range vectors {
		for _, x := range v {
			p.Steps[i] = max(p.Steps[i], max(x, -x)/math.MaxInt8)
		}
		for j := 0; j < len(v) && p.Steps[i] > 0; j++ {
			p.Codes[i*dim+j] = byte(int8(math.Round(float64(v[j] / p.Steps[i]))))
		}
	}
	return p
}

// describe reports whether p belongs to s and is consistent. Clients can write any payload.
func (p *Passages) describe(s string) bool {
	n := len(p.Ends)
	if n == 0 || len(p.Steps) != n || len(p.Codes)%n != 0 || p.Text != xxh3.HashString(s) {
		return false
	}
	start := 0
	for _, end := range p.Ends {
		if end <= start || end > len(s) {
			return false
		}
		start = end
	}
	return true
}

// longText has the passages of a text in memory.
type longText struct {
	passages []passage
	model    string // of the vectors
	dim      int
	// signs has the signs of the components of each passage that has a vector, see appendSigns.
	// Comparing them takes about a hundredth of the time that the vectors take.
	signs []uint64
}

type passage struct {
	end   int
	words []Word // ascending
	code  []byte // nil: the passage has no vector
	step  float32
}

// newLongText returns the passages of s, or nil if s is short. The payload may have their vectors.
// The rest of s is split without asking a model.
func newLongText(s string, payload []byte, embedded bool) *longText {
	l, start := &longText{}, 0
	var stored struct {
		Passages Passages `json:"_passages"`
	}
	if p := &stored.Passages; embedded && json.Unmarshal(payload, &stored) == nil && p.describe(s) {
		l.model, l.dim = p.Model, len(p.Codes)/len(p.Ends)
		for i, end := range p.Ends {
			part := passage{end: end, words: wordsOf(s[start:end])}
			if p.Steps[i] > 0 {
				part.code, part.step = p.Codes[i*l.dim:][:l.dim], p.Steps[i]
			}
			l.add(part)
			start = end
		}
	} else if len(s) <= text.PassageBytesMax {
		return nil
	}
	rest := start
	for _, end := range text.Split(s[rest:], nil) {
		l.add(passage{end: rest + end, words: wordsOf(s[start : rest+end])})
		start = rest + end
	}
	return l
}

// add appends a passage. Its code is nil, or has l.dim components.
func (l *longText) add(p passage) {
	l.passages = append(l.passages, p)
	if p.code != nil {
		l.signs = appendSigns(l.signs, l.dim, func(j int) bool { return int8(p.code[j]) < 0 })
	}
}

// words returns the different words of all passages in ascending order.
func (l *longText) words() (words []Word) {
	for i := range l.passages {
		words = append(words, l.passages[i].words...)
	}
	return distinct(words)
}

// appendSigns appends one bit for each of dim components, which is set if the component is
// negative. The more bits of two vectors differ, the larger is their angle (Charikar, STOC 2002).
func appendSigns(dst []uint64, dim int, negative func(int) bool) []uint64 {
	for j := range dim {
		if j%64 == 0 {
			dst = append(dst, 0)
		}
		if negative(j) {
			dst[len(dst)-1] |= 1 << (j % 64)
		}
	}
	return dst
}

// differingSigns returns the least number of bits in which a passage differs from the given signs.
func (l *longText) differingSigns(signs []uint64) int {
	least := math.MaxInt32
	for rest := l.signs; len(rest) > 0; rest = rest[len(signs):] {
		n := 0
		for i, word := range signs {
			n += bits.OnesCount64(word ^ rest[i])
		}
		least = min(least, n)
	}
	return least
}

func (l *longText) bytes() int { return l.passages[len(l.passages)-1].end }

func (l *longText) memoryBytes() int64 {
	const textBytes, passageBytes = 80, 64
	bytes := textBytes + 8*cap(l.signs)
	for i := range l.passages {
		bytes += passageBytes + 4*cap(l.passages[i].words) + len(l.passages[i].code)
	}
	return int64(bytes)
}
