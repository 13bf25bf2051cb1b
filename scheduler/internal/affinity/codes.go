package affinity

import (
	"math"
	"slices"
	"sync"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/quant"
)

// code is a vector of length 1, quantized to one byte a component.
type code struct {
	row   []byte
	reach float32 // the largest absolute component; the code represents it as codeLimit
	off   float32 // distance between the vector and the vector that the code represents
}

const codeLimit = 127

// codecOf returns the codec for vectors of the given size. Their largest absolute component must be
// 1.
func codecOf(size int) *quant.Scalar {
	codec, err := quant.ScalarWithin(api.Dot, size, 1)
	if err != nil {
		panic(err) // cannot happen: vectors of this size were accepted
	}
	return codec
}

// encode returns the codes of vectors of length 1.
func encode(vectors [][]float32) []code {
	codes := make([]code, len(vectors))
	for i, v := range vectors {
		c := &codes[i]
		c.reach, c.off = measure(v)
		scaled := make([]float32, len(v))
		for j, x := range v {
			scaled[j] = x / c.reach
		}
		codec := codecOf(len(v))
		c.row = make([]byte, codec.RowSize())
		codec.EncodeRow(c.row, scaled)
	}
	return codes
}

// measure returns the largest absolute component of a vector, and the distance between the vector
// and the vector that its code represents.
func measure(v []float32) (reach, off float32) {
	for _, x := range v {
		reach = max(reach, x, -x)
	}
	squares, steps := 0.0, codeLimit/float64(reach)
	for _, x := range v {
		rest := float64(x)*steps - math.Round(float64(x)*steps)
		squares += rest * rest
	}
	return reach, float32(math.Sqrt(squares) / steps)
}

// codes are the quantized vectors of a queue's agents. They give a bound for the similarity of each
// agent to a task in a tenth of the time that comparing the vectors takes. Only the few agents that
// may be among the nearest are then compared by their vectors.
type codes struct {
	codec *quant.Scalar
	rows  []byte // one row for each vector; a row of zeros for an agent without vectors of this size

	// By row.
	agents      []uint32  // index in Agents.List, ascending
	reach, offs []float32 // see code

	offMax float32
}

// newCodes returns the codes of agents for a queue whose vectors have the given size.
func newCodes(agents []*Description, size int) *codes {
	c := &codes{codec: codecOf(size)}
	rows := 0
	for i := range agents {
		rows += max(len(agents[i].exact), 1)
	}
	c.rows = make([]byte, 0, rows*c.codec.RowSize())
	none := []code{{row: make([]byte, c.codec.RowSize()), off: -1}} // its bound is the lowest cosine
	for i := range agents {
		own := agents[i].codes
		if SizeOf(agents[i].exact) != size {
			own = none
		}
		for _, code := range own {
			c.rows, c.agents = append(c.rows, code.row...), append(c.agents, uint32(i))
			c.reach, c.offs, c.offMax = append(c.reach, code.reach), append(c.offs, code.off), max(c.offMax, code.off)
		}
	}
	return c
}

// bounds has an upper bound for the cosine of each row of codes with a task.
type bounds struct {
	*codes
	atMost  []float32 // by row
	highest []float32 // the maximum of each block of rows

	query     quant.Query
	distances []int32
}

// blockRows is the number of rows in a block. Most blocks have no near agent, and are skipped as a
// whole.
const blockRows = 64

var unusedBounds = sync.Pool{New: func() any { return new(bounds) }}

// bounds compares the codes with a vector of length 1. The caller must release the result.
//
// Let a be the task's vector and b the agent's. Let a' and b' be the vectors that their codes
// represent. Then |a.b - a'.b'| = |(a-a').b + a'.(b-b')|, which is at most |a-a'| +
// (1+|a-a'|)*|b-b'|.
func (c *codes) bounds(vector []float32) *bounds {
	const slack = 1e-4 // covers the rounding of float32 sums and of the codes' distances
	b, n := unusedBounds.Get().(*bounds), len(c.agents)
	b.codes, b.distances, b.atMost = c, slices.Grow(b.distances[:0], n)[:n], slices.Grow(b.atMost[:0], n)[:n]
	c.codec.EncodeQuery(&b.query, vector)
	c.codec.Scan(b.distances, &b.query, c.rows)
	_, off := measure(vector)
	vek32.FromInt32_Into(b.atMost, b.distances)
	vek32.Mul_Inplace(b.atMost, c.reach)
	vek32.MulNumber_Inplace(b.atMost, -c.codec.Float(&b.query, 1))
	vek32.Add_Inplace(b.atMost, c.offs)
	vek32.AddNumber_Inplace(b.atMost, off*(1+c.offMax)+slack)
	b.highest = b.highest[:0]
	for block := range slices.Chunk(b.atMost, blockRows) {
		b.highest = append(b.highest, vek32.Max(block))
	}
	return b
}

func (b *bounds) release() {
	b.codes = nil
	unusedBounds.Put(b)
}

// visit calls fn once for each agent whose cosine may reach the value that fn has returned last. It
// begins with the agents that are probably the nearest, so that this value rises early. Each call
// of fn waits for memory several times, which costs as much as comparing a hundred codes.
func (b *bounds) visit(fn func(agent int) (enough float32)) {
	enough, seen := float32(-1), b.noAgents()
	once := func(row int) {
		if agent := b.agents[row]; !seen.Contains(agent) {
			seen, enough = seen.Set(agent), fn(int(agent))
		}
	}
	first := ranking{keep: similarsOfMany}
	for block, atMost := range b.highest {
		first.add(block, float64(atMost))
	}
	for _, block := range first.all() {
		once(block.index*blockRows + vek32.ArgMax(b.block(block.index)))
	}
	b.rowsReaching(&enough, once)
}

// reaching returns the agents whose cosine may reach the given one.
func (b *bounds) reaching(cosine float32) index.Bitset {
	agents := b.noAgents()
	b.rowsReaching(&cosine, func(row int) { agents = agents.Set(b.agents[row]) })
	return agents
}

// rowsReaching calls fn for each row whose bound reaches the cosine. fn may raise the cosine.
func (b *bounds) rowsReaching(cosine *float32, fn func(row int)) {
	for block, highest := range b.highest {
		if highest < *cosine {
			continue
		}
		for i, atMost := range b.block(block) {
			if atMost >= *cosine {
				fn(block*blockRows + i)
			}
		}
	}
}

func (b *bounds) block(i int) []float32 {
	return b.atMost[i*blockRows : min((i+1)*blockRows, len(b.atMost))]
}

// noAgents returns an empty set with room for all agents.
func (c *codes) noAgents() index.Bitset {
	return index.Bitset{}.Grow(int(c.agents[len(c.agents)-1]) + 1)
}
