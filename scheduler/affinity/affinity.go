// Package affinity finds the agents whose vectors are nearest to that of a task.
package affinity

import (
	"math"
	"math/bits"
	"slices"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/index"
)

const (
	// SimilarsKept is the number of nearest agents that are kept with a task. In queues with many
	// agents, it is only similarsOfMany. There, all similarities are first estimated with quantized
	// vectors (codes), and each agent that is kept costs exact comparisons.
	SimilarsKept   = 64
	similarsOfMany = 16
)

// Agent is an agent of the scheduler.
type Agent interface {
	comparable
	// The result suits is true if the agent has all the tags, and the parameter pin is the agent's
	// id or empty. The result active is true if such an agent is active now.
	Suits(tags []string, pin string, now int64) (suits, active bool)
}

// Agents are the agents of a queue, in the order in which they were added. Once all agents are
// added, any goroutine may read the Agents.
type Agents[A Agent] struct {
	List    []A
	vectors []Vectors // by index in List
	codes   *codes    // nil without Quantize
}

// Add adds an agent.
func (of *Agents[A]) Add(agent A, v Vectors) {
	of.List, of.vectors = append(of.List, agent), append(of.vectors, v)
}

// Quantize makes Nearest faster for vectors of the given size. It is worthwhile with hundreds of
// agents.
func (of *Agents[A]) Quantize(size int) { of.codes = newCodes(of.vectors, size) }

// Similar is an agent with its similarity to a task, from 0 to 1.
type Similar[A Agent] struct {
	Agent      A
	Similarity float64
}

// Comparison is the result of comparing a task with the agents of its queue.
type Comparison[A Agent] struct {
	Similars []Similar[A] // agents that may get the task, the nearest first, at most SimilarsKept
	More     bool         // whether agents that are not in Similars may get the task, too
	Best     float64      // similarity of the nearest active agent
	// Around contains all agents within the queue's similarity margin. It is nil if Similars
	// already contains them, and in queues with few agents.
	Around *Around[A]
}

// Incomparable reports whether no agent has a vector to compare with the task's. Then similarity
// says nothing, and any agent may get the task.
func (c *Comparison[A]) Incomparable() bool {
	return len(c.Similars) > 0 && c.Similars[0].Similarity == 0
}

// Around is a set of agents near a task. It contains every agent with a similarity of at least the
// field From, and maybe some others. It is a bitmap, because thousands of agents may be equally
// near to each of many waiting tasks.
type Around[A Agent] struct {
	agents []A
	bits   index.Bitset // by index in agents
	From   float64      // least similarity for which the set is complete
}

// All yields the agents of the set.
func (r *Around[A]) All(yield func(A) bool) {
	for i, word := range r.bits {
		for ; word != 0; word &= word - 1 {
			if !yield(r.agents[64*i+bits.TrailingZeros64(word)]) {
				return
			}
		}
	}
}

// dotDistance is minus the dot product. For vectors of length 1, this is minus their cosine.
var dotDistance = index.DistanceFunc(vectord.Dot)

// opposite is the similarity of vectors with opposite directions. It is greater than 0, because 0
// says that the agent cannot be compared with the task.
const opposite = 1e-9

// Similarity returns (1 + cosine) / 2 for a task's vector and the nearest of an agent's vectors.
// The result is 0 if the agent has no vector of the task's size.
func Similarity(vector []float32, vectors [][]float32) float64 {
	best := math.Inf(1)
	for _, v := range vectors {
		if len(v) == len(vector) {
			best = min(best, float64(dotDistance(vector, v)))
		}
	}
	if math.IsInf(best, 1) {
		return 0
	}
	return min(max((1-best)/2, opposite), 1)
}

// Nearest finds the agents that are nearest to a task. In a queue with many agents, the result
// contains every agent whose similarity is lower than that of the nearest active agent by at most
// the parameter margin. These agents are either in c.Similars or in c.Around.
func (of *Agents[A]) Nearest(vector []float32, tags []string, pin string, margin float64, now int64) (c Comparison[A]) {
	nearest := ranking{keep: SimilarsKept}
	consider := func(i int) {
		suits, active := of.List[i].Suits(tags, pin, now)
		if !suits {
			return
		}
		similarity := Similarity(vector, of.vectors[i].exact)
		if active {
			c.Best = max(c.Best, similarity)
		}
		c.More = c.More || nearest.full()
		nearest.add(i, similarity)
	}
	if of.codes == nil || of.codes.codec.Dim() != len(vector) {
		for i := range of.List {
			consider(i)
		}
	} else {
		nearest.keep, c.More = similarsOfMany, true
		b := of.codes.bounds(vector)
		defer b.release()
		// An agent only matters if it may become one of the nearest, or the nearest active one.
		b.visit(func(i int) (enough float32) {
			if consider(i); !nearest.full() {
				return -1
			}
			return cosineOf(min(c.Best, nearest.least()))
		})
		if from := c.Best - margin; nearest.full() && nearest.least() >= from {
			c.Around = &Around[A]{agents: of.List, bits: b.reaching(cosineOf(from)), From: from}
		}
	}
	c.Similars = slices.Grow(c.Similars, nearest.count)
	for _, r := range nearest.all() {
		c.Similars = append(c.Similars, Similar[A]{of.List[r.index], r.value})
	}
	return c
}

func cosineOf(similarity float64) float32 { return float32(2*similarity - 1) }

// ranking keeps the indexes with the highest values, the highest first. If values are equal, the
// lower index comes first.
type ranking struct {
	keep, count int
	list        [SimilarsKept + 1]ranked
}

type ranked struct {
	index int
	value float64
}

func (r *ranking) add(index int, value float64) {
	at := r.count
	for ; at > 0; at-- {
		before := r.list[at-1]
		if before.value > value || before.value == value && before.index < index {
			break
		}
		r.list[at] = before
	}
	r.list[at], r.count = ranked{index, value}, min(r.count+1, r.keep)
}

func (r *ranking) all() []ranked  { return r.list[:r.count] }
func (r *ranking) full() bool     { return r.count == r.keep }
func (r *ranking) least() float64 { return r.list[r.count-1].value }

// SizeOf returns the number of components of an agent's vectors, or 0 if the agent has no vectors.
// All vectors of an agent have the same size.
func SizeOf(vectors [][]float32) int {
	if len(vectors) == 0 {
		return 0
	}
	return len(vectors[0])
}

// Normalize returns v scaled to length 1, or false if v has no direction.
func Normalize(v []float32) ([]float32, bool) {
	sum := 0.0
	for _, x := range v {
		sum += float64(x) * float64(x)
	}
	if sum == 0 || math.IsNaN(sum) || math.IsInf(sum, 0) {
		return nil, false
	}
	out := make([]float32, len(v))
	scale := 1 / math.Sqrt(sum)
	for i, x := range v {
		out[i] = float32(float64(x) * scale)
	}
	return out, true
}
