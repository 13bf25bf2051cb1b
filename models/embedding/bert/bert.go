// Package bert runs sentence encoders of the BERT family (Devlin et al., NAACL 2019) with int8
// weights, on one core and without any library.
//
// Its input consists of token ids. Package embedding has the tokenizers that split texts into
// tokens.
package bert

import (
	"cmp"
	"math"
	"sync"

	"github.com/viterin/vek/vek32"
)

// Config describes an encoder. The tags are the names of the fields in Hugging Face's config.json.
type Config struct {
	Tokens    int     `json:"vocab_size"`
	Positions int     `json:"max_position_embeddings"`
	Size      int     `json:"hidden_size"` // components of a vector
	Layers    int     `json:"num_hidden_layers"`
	Heads     int     `json:"num_attention_heads"`
	Inner     int     `json:"intermediate_size"`
	Epsilon   float32 `json:"layer_norm_eps"`
	// If First is true, the vector of a text is the vector of its first token. Otherwise it is the
	// mean of the vectors of all tokens.
	First bool `json:"-"`
	// FirstPosition is the row of a text's first token in the table of positions. Models of the
	// types xlm-roberta and mpnet do not use the rows before it.
	FirstPosition int `json:"-"`
	// MPNet is true for models of that type. Their attention depends on the distance between tokens,
	// and their tensors have other names.
	MPNet bool `json:"-"`
	// Modern is nil unless the model is a ModernBERT.
	Modern *Modern `json:"-"`
}

// Longest returns the maximum number of tokens of a text.
func (c *Config) Longest() int { return c.Positions - c.FirstPosition }

// Text is the input of an encoder.
type Text struct {
	Tokens []uint32 // at least one and at most Config.Longest; each is below Config.Tokens
	// Prompt is the number of leading tokens that the encoder reads, but leaves out when it combines
	// the vectors of the tokens. It is less than len(Tokens).
	Prompt int
}

// Model is an encoder. Any number of goroutines may use it.
type Model struct {
	config    Config
	words     table
	positions table
	norm      norm
	layers    []layer
	spaces    sync.Pool // of *space
}

// A layer first combines the vectors of all tokens of a text (attention), and then transforms the
// vector of each token separately.
type layer struct {
	attention matrix  // computes queries, keys and values
	biases    biases  // the same for all layers; nil unless Config.MPNet
	theta     float64 // see turn; 0 unless Config.Modern
	reach     int     // a token attends to so many tokens on each side; 0: to all
	mixed     matrix
	mixedNorm norm
	grow      matrix
	shrink    matrix
	norm      norm
}

// norm scales and shifts normalized vectors.
type norm struct{ factors, shifts []float32 }

// rowsMax is the maximum number of tokens that are encoded at the same time, unless a single text
// has more. With more tokens, the weights would be loaded less often, but the vectors of the tokens
// would no longer fit into the processor's cache.
const rowsMax = 256

// Passes divides texts into groups that are best encoded at the same time.
func Passes(texts []Text) (passes [][]Text) {
	for len(texts) > 0 {
		n, rows := 1, len(texts[0].Tokens)
		for ; n < len(texts) && rows+len(texts[n].Tokens) <= rowsMax; n++ {
			rows += len(texts[n].Tokens)
		}
		passes, texts = append(passes, texts[:n]), texts[n:]
	}
	return passes
}

// Work returns how many tokens of short texts take as long as a text. Attention takes quadratic
// time, which matters only for the long texts that ModernBERT reads.
func (m *Model) Work(text Text) int {
	c, n := &m.config, len(text.Tokens)
	if c.Modern == nil {
		return n
	}
	// The multiply-adds of a token in an average layer. In attention, each takes four times as long.
	matrices, attention := c.Size*(4*c.Size+3*c.Inner), 2*c.Size*n/c.Modern.GlobalEvery
	return n + 4*n*attention/matrices
}

// Embed encodes texts at the same time on one core, so they should be one of the groups of Passes.
// It returns their vectors, which are not normalized. It needs memory in proportion to the number
// of tokens.
//
// Embed calls step before each part of its work; a part takes a few milliseconds however long the
// texts are. If step returns false, Embed gives up and returns nil.
func (m *Model) Embed(texts []Text, step func() (goOn bool)) [][]float32 {
	s, _ := m.spaces.Get().(*space)
	if s == nil {
		s = &space{}
	}
	defer func() {
		s.step = nil
		m.spaces.Put(s)
	}()
	s.step = step
	m.begin(s, texts)
	for i := range m.layers {
		if !m.layers[i].attend(s, texts, &m.config) || !m.layers[i].transform(s, &m.config) {
			return nil
		}
	}
	return m.pool(s, texts)
}

// begin writes the first layer's input for all tokens of the texts to s.x.
func (m *Model) begin(s *space, texts []Text) {
	rows := 0
	for _, text := range texts {
		rows += len(text.Tokens)
	}
	s.reset(&m.config, rows)
	row, position := 0, s.row(s.sum, 0)
	clear(position)
	for _, text := range texts {
		for at, token := range text.Tokens {
			x := s.row(s.x, row)
			m.words.read(x, int(token))
			if m.config.Modern == nil {
				m.positions.read(position, m.config.FirstPosition+at)
			}
			m.norm.apply(x, position, m.config.Epsilon)
			row++
		}
	}
	if m.config.Modern != nil {
		copy(s.residual, s.x[:rows*s.size])
	}
}

// attend is the first half of a layer. Like the other parts of a pass, it returns false if s.step
// has stopped it.
func (l *layer) attend(s *space, texts []Text, c *Config) bool {
	for first, rows := range s.blocks {
		if !s.multiply(&l.attention, s.parts[first*3*c.Size:], s.x[first*c.Size:], rows) {
			return false
		}
	}
	start := 0
	for _, text := range texts {
		if c.Modern != nil {
			s.turn(c, l.theta, start, len(text.Tokens))
		}
		if !s.attend(c, l, start, len(text.Tokens)) {
			return false
		}
		start += len(text.Tokens)
	}
	for first, rows := range s.blocks {
		if !s.multiply(&l.mixed, s.sum, s.mixed[first*c.Size:], rows) {
			return false
		}
		s.addSum(c, &l.mixedNorm, first, rows)
	}
	return true
}

// transform is the second half of a layer.
func (l *layer) transform(s *space, c *Config) bool {
	for first, rows := range s.blocks {
		if !s.multiply(&l.grow, s.inner, s.x[first*c.Size:], rows) {
			return false
		}
		if c.Modern != nil {
			c.Modern.gate(s.inner, rows, c.Inner)
		} else {
			gelu(s.inner[:rows*c.Inner])
		}
		if !s.multiply(&l.shrink, s.sum, s.inner, rows) {
			return false
		}
		s.addSum(c, &l.norm, first, rows)
	}
	return true
}

// blocks yields the first row and the number of rows of each block. A block has up to rowsMax rows.
func (s *space) blocks(yield func(first, rows int) bool) {
	for first := 0; first < s.rows; first += rowsMax {
		if !yield(first, min(rowsMax, s.rows-first)) {
			return
		}
	}
}

// multiply writes the product of m and a block of x to dst, as one step.
func (s *space) multiply(m *matrix, dst, x []float32, rows int) bool {
	if !s.step() {
		return false
	}
	m.multiply(dst, x, rows, &s.codes)
	return true
}

// addSum ends a half of a layer for one block. It adds s.sum to the vectors of the tokens, and
// normalizes them.
func (s *space) addSum(c *Config, n *norm, first, rows int) {
	for i := range rows {
		x, sum := s.row(s.x, first+i), s.row(s.sum, i)
		if c.Modern != nil {
			residual := s.row(s.residual, first+i)
			copy(x, residual)
			vek32.Add_Inplace(residual, sum)
		}
		n.apply(x, sum, c.Epsilon)
	}
}

// apply adds the vector called add to x, and then normalizes x.
func (n *norm) apply(x, add []float32, epsilon float32) {
	normalize(x, add, n.factors, n.shifts, epsilon)
}

// pool returns the vector of each text, which it computes from the vectors of its tokens.
func (m *Model) pool(s *space, texts []Text) [][]float32 {
	vectors, row := make([][]float32, len(texts)), 0
	for i, text := range texts {
		v := append([]float32(nil), s.row(s.x, row+text.Prompt)...)
		if !m.config.First {
			for i := text.Prompt + 1; i < len(text.Tokens); i++ {
				vek32.Add_Inplace(v, s.row(s.x, row+i))
			}
			vek32.DivNumber_Inplace(v, float32(len(text.Tokens)-text.Prompt))
		}
		vectors[i] = v
		row += len(text.Tokens)
	}
	return vectors
}

// space is the memory for the tokens that are encoded at the same time. Each slice has room for
// more rows than are in use, because the kernels process groups of rows.
type space struct {
	step  func() (goOn bool)
	rows  int // tokens
	size  int // components of a token's vector
	x     []float32
	parts []float32 // queries, keys and values
	mixed []float32
	// The next two fields are for ModernBERT.
	residual []float32 // x before its normalization
	turns    []float32 // the cosines and sines of one position
	// The next two fields have the rows of only one block.
	sum   []float32
	inner []float32
	// The next three fields are for one head and one text. The keys and values are copied from the
	// field parts, because the rows there are so far apart that they would evict each other from
	// the processor's cache.
	keys   []float32 // a row for each component
	values []float32 // a row for each token
	scores []float32 // a row for each of up to queriesMax queries
	codes  codes
}

func (s *space) reset(c *Config, rows int) {
	s.rows, s.size = rows, c.Size
	room := roundUp(rows, group) + group
	grow(&s.x, room*c.Size)
	grow(&s.mixed, room*c.Size)
	grow(&s.parts, room*3*c.Size)
	inner := c.Inner
	if c.Modern != nil {
		grow(&s.residual, room*c.Size)
		inner *= 2 // with the gates
	}
	room = min(room, rowsMax+group)
	grow(&s.sum, room*c.Size)
	grow(&s.inner, room*inner)
	grow(&s.codes.numbers, room*max(c.Size, c.Inner))
	grow(&s.codes.ranges, room*2)
}

func grow[T any](s *[]T, n int) {
	if n > len(*s) {
		*s = make([]T, n)
	}
}

func roundUp(n, multiple int) int { return (n + multiple - 1) / multiple * multiple }

func (s *space) row(of []float32, i int) []float32 { return of[i*s.size:][:s.size] }

const (
	// queriesMax is the number of queries whose scores attention keeps at the same time. The scores of
	// all pairs of 8,192 tokens would take 256 MiB.
	queriesMax = 16
	// stepScores is the number of scores that attention computes in one step.
	stepScores = 1 << 19
)

// attend computes the attention between the n tokens of one text, head by head. start is the row of
// the text's first token.
func (s *space) attend(c *Config, l *layer, start, n int) bool {
	head, stride := c.Size/c.Heads, 3*s.size
	width, reach := roundUp(n, tileColumns), cmp.Or(l.reach, n)
	grow(&s.keys, head*width)
	grow(&s.values, n*head)
	grow(&s.scores, queriesMax*width)
	factor := float32(math.Log2E / math.Sqrt(float64(head)))
	computed := 0 // scores since the last step
	for h := range c.Heads {
		queries := s.parts[start*stride+h*head:]
		keys, values := queries[s.size:], queries[2*s.size:]
		for i := range n {
			for j, x := range keys[i*stride:][:head] {
				s.keys[j*width+i] = x
			}
			copy(s.values[i*head:][:head], values[i*stride:])
		}
		for first := 0; first < n; first += queriesMax {
			rows := min(queriesMax, n-first)
			from, to := max(first-reach, 0)/tileColumns*tileColumns, min(first+rows+reach, n) // the keys of these rows
			columns := roundUp(to-from, tileColumns)
			if computed += rows * columns; computed > stepScores {
				computed = 0
				if !s.step() {
					return false
				}
			}
			product{dst: s.scores, dstStride: columns, a: queries[first*stride:], aStride: stride, b: s.keys[from:], bStride: width,
				rows: rows, inputs: head, columns: columns}.compute()
			for i := range rows {
				scores := s.scores[i*columns:][:columns]
				if l.biases != nil {
					vek32.Add_Inplace(scores[:n], l.biases.of(h, first+i, n))
				}
				softmaxBetween(scores, max(first+i-reach, 0)-from, min(first+i+reach+1, n)-from, factor)
			}
			product{dst: s.mixed[(start+first)*s.size+h*head:], dstStride: s.size, a: s.scores, aStride: columns,
				b: s.values[from*head:], bStride: head, rows: rows, inputs: to - from, columns: head}.compute()
		}
	}
	return true
}

// softmaxBetween applies softmax to scores[from:to], and sets the other scores to 0.
func softmaxBetween(scores []float32, from, to int, factor float32) {
	for i := range from {
		scores[i] = ignored
	}
	for i := to; i < len(scores); i++ {
		scores[i] = ignored
	}
	softmax(scores, factor)
	// They may be subnormal now, which slows the products of some processors.
	clear(scores[:from])
	clear(scores[to:])
}

// ignored is a score so low that softmax makes it 0, or almost.
const ignored = -1e30
