package bert

import (
	"errors"
	"fmt"
	"math"

	"github.com/viterin/vek/vek32"
)

// Modern has the settings of ModernBERT (Warner et al., 2024), which differs from BERT in these
// ways:
//
//   - It has no table of positions. It turns queries and keys by their positions instead.
//   - In most layers, a token attends only to its neighbours.
//   - Each half of a layer reads normalized vectors, but adds its result to vectors that are never
//     normalized.
//   - The activations are multiplied by gates.
//   - It has no biases.
type Modern struct {
	GlobalEvery             int     // the layers 0, GlobalEvery, … see all tokens; the others are local
	Reach                   int     // the number of tokens to each side that a local layer sees
	GlobalTheta, LocalTheta float64 // see turn
	SiLU                    bool    // the activation is SiLU instead of GELU
	// Sample has the tokens of an ordinary text, with which Open measures the inputs of the layers.
	Sample []uint32
}

func (m *Modern) check() error {
	if m.GlobalEvery < 1 || m.Reach < 1 || m.GlobalTheta < 1 || m.LocalTheta < 1 {
		return errors.New("global_attn_every_n_layers, half of local_attention and each rope_theta must be at least 1")
	}
	if len(m.Sample) < 1 || len(m.Sample) > rowsMax {
		return fmt.Errorf("the sample text has %d tokens, expected 1 to %d", len(m.Sample), rowsMax)
	}
	return nil
}

const modernWords = "embeddings.tok_embeddings.weight"

// modern reads the parts of a ModernBERT. Its files put a normalization before each half of a
// layer, except the very first. Here each belongs to the half before it, as in BERT.
func (r *reader) modern(m *Model) {
	c := &m.config
	r.unbiased = true
	m.words, m.norm = r.table(modernWords, c.Tokens, c.Size, false), r.norm("embeddings.norm", c.Size)
	if r.err != nil {
		return
	}
	// The sample runs through the layers that are complete, and shows how large their inputs are.
	s, sample := &space{step: func() bool { return true }}, []Text{{Tokens: c.Modern.Sample}}
	m.begin(s, sample)
	for i := range m.layers {
		l, at, next := &m.layers[i], fmt.Sprintf("layers.%d.", i), fmt.Sprintf("layers.%d.attn_norm", i+1)
		if i == c.Layers-1 {
			next = "final_norm"
		}
		l.mixedNorm, l.norm = r.norm(at+"mlp_norm", c.Size), r.norm(next, c.Size)
		l.theta = c.Modern.GlobalTheta
		if i%c.Modern.GlobalEvery != 0 {
			l.theta, l.reach = c.Modern.LocalTheta, c.Modern.Reach
		}
		l.attention = r.matrix(c.Size, 3*c.Size, s.typical(s.x, c.Size, normalizedFloor), at+"attn.Wqkv")
		l.mixed = r.matrix(c.Size, c.Size, nil, at+"attn.Wo")
		if r.err != nil {
			return
		}
		l.attend(s, sample, c)
		l.grow = r.matrix(c.Size, 2*c.Inner, s.typical(s.x, c.Size, normalizedFloor), at+"mlp.Wi")
		if r.err != nil {
			return
		}
		s.multiply(&l.grow, s.inner, s.x, s.rows)
		c.Modern.gate(s.inner, s.rows, c.Inner)
		l.shrink = r.matrix(c.Inner, c.Size, s.typical(s.inner, c.Inner, innerFloor), at+"mlp.Wo")
		if r.err != nil {
			return
		}
		l.transform(s, c)
	}
}

// An input that is small in the sample may be large in other texts, above all an inner one. So
// typical raises each input's mean square by this share of their average.
const normalizedFloor, innerFloor = 0.05, 1

// typical returns the root mean square of each input in the rows of x, for balance. A rotation
// spreads the peaks anyway, so this gives smaller errors than the largest inputs do.
func (s *space) typical(x []float32, inputs int, floor float32) []float32 {
	squares := make([]float32, inputs)
	for i, v := range x[:s.rows*inputs] {
		squares[i%inputs] += v * v / float32(s.rows)
	}
	return vek32.Sqrt(vek32.AddNumber(squares, floor*vek32.Mean(squares)))
}

// turn applies rotary positions (Su et al., RoFormer, 2021) to the queries and keys of one text.
// Component j of a head and component j + head/2 form a pair, which turns by the token's position
// times theta^(-2j/head). start is the row of the first of the n tokens.
func (s *space) turn(c *Config, theta float64, start, n int) {
	half := c.Size / c.Heads / 2
	grow(&s.turns, 2*half)
	cosines, sines, slower := s.turns[:half], s.turns[half:][:half], math.Pow(theta, -1/float64(half))
	for at := range n {
		angle := float64(at)
		for j := range half {
			sin, cos := math.Sincos(angle)
			cosines[j], sines[j], angle = float32(cos), float32(sin), angle*slower
		}
		for head := range 2 * c.Heads {
			v := s.parts[(start+at)*3*c.Size+head*2*half:]
			xs, ys := v[:half], v[half:][:half]
			for j, x := range xs {
				xs[j], ys[j] = x*cosines[j]-ys[j]*sines[j], ys[j]*cosines[j]+x*sines[j]
			}
		}
	}
}

// gate activates the first half of each row of inner, and multiplies it by the second half. The
// results become rows of the given size at the beginning of inner.
func (m *Modern) gate(inner []float32, rows, size int) {
	for row := range rows {
		x, gates := inner[2*row*size:][:size], inner[(2*row+1)*size:][:size]
		if m.SiLU {
			silu(x)
		} else {
			gelu(x)
		}
		vek32.Mul_Inplace(x, gates)
		copy(inner[row*size:], x)
	}
}

// silu replaces each x by x/(1+e^-x). The table makes it fast on every processor without a kernel.
// Its absolute error is at most 0.0005, so it is about as exact as gelu.
func silu(x []float32) {
	for i, v := range x {
		at := int(v*sigmoidSteps + (sigmoidMax*sigmoidSteps + 0.5))
		x[i] = v * sigmoids[min(max(at, 0), len(sigmoids)-1)]
	}
}

// sigmoids has 1/(1+e^-x) from -sigmoidMax to sigmoidMax, with sigmoidSteps entries for each unit.
var sigmoids = func() (table [2*sigmoidMax*sigmoidSteps + 1]float32) {
	for i := range table {
		table[i] = float32(1 / (1 + math.Exp(sigmoidMax-float64(i)/sigmoidSteps)))
	}
	return table
}()

const sigmoidMax, sigmoidSteps = 16, 256
