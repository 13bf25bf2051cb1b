// Package affinity finds the agents that fit a task best.
//
// The similarity of an agent compares its description with the task. A task with a text is compared
// by its best part, and its words count too (rank.go). If the agents of a queue have several texts
// each, or the queue has learned examples, a Model corrects the ranking.
package affinity

import (
	"math"
	"math/bits"
	"slices"

	"github.com/vectord/vectord/api"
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
	// The result suits is true if the agent has all the tags, and pin is the agent's
	// id or empty. active is true if such an agent is active now.
	Suits(tags []string, pin string, now int64) (suits, active bool)
}

// Agents are the agents of a queue, in the order in which they were added. After Finish, any
// goroutine may read the Agents.
type Agents[A Agent] struct {
	List         []A // has an agent once for each of its descriptions
	Tolerance    Tolerance
	Misfits      []A            // agents whose texts have vectors of another size than the queue
	descriptions []*Description // by index in List
	tradeOf      []int          // by index in List: an index of trades; -1: it has no vectors of this size
	codes        *codes         // nil: there are few agents
	size         int            // of the queue's vectors

	trades       []*Description      // one for each trade with vectors of this size
	byID         map[api.TradeID]int // indexes of trades
	bySummary    map[string]int      // likewise
	byName       map[string][]int    // likewise, ascending; see nameOf
	words        func() *wordIndex
	extraWords   func() *wordIndex // see Description.extra
	worded       bool              // whether any trade has a text
	severalTexts bool              // whether any trade has more than one
	signature    Signature
}

// Signature is equal for Agents for which Train returns the same Model. It does not depend on the
// names of agents, or on how many a trade has.
type Signature struct {
	trades api.TradeID // their sum
	size   int
	margin float64
}

// Signature returns the signature of the agents.
func (of *Agents[A]) Signature() Signature { return of.signature }

// Add adds an agent with one of its descriptions.
func (of *Agents[A]) Add(agent A, d *Description) {
	of.List, of.descriptions = append(of.List, agent), append(of.descriptions, d)
}

// Finish prepares comparisons for a queue with the given size of vectors and similarity margin. The
// parameter quantize makes Nearest faster. It is worthwhile with hundreds of agents.
func (of *Agents[A]) Finish(size int, margin float64, quantize bool) {
	of.size, of.signature = size, Signature{size: size, margin: margin}
	of.byID, of.bySummary, of.byName = map[api.TradeID]int{}, map[string]int{}, map[string][]int{}

	of.tradeOf = make([]int, len(of.List))
	for i, d := range of.descriptions {
		of.tradeOf[i] = of.addTrade(d)
		if d.Misfits(size) {
			of.Misfits = append(of.Misfits, of.List[i])
		}
	}

	of.words = of.lazyIndex(func(d *Description) termCounts { return d.terms() })
	of.extraWords = of.lazyIndex(func(d *Description) termCounts { return d.extra() })
	of.Tolerance = toleranceOf(of.trades, margin)
	if quantize && size > 0 {
		of.codes = newCodes(of.descriptions, size)
	}
}

// addTrade returns the index of a description's trade, or -1 if it cannot be compared with tasks.
func (of *Agents[A]) addTrade(d *Description) int {
	if d.Trade == 0 || len(d.exact) == 0 || SizeOf(d.exact) != of.size {
		return -1
	}

	trade, ok := of.byID[d.Trade]
	if !ok {
		trade, of.trades = len(of.trades), append(of.trades, d)
		of.byID[d.Trade] = trade
		if d.Summary != "" {
			addUnique(of.bySummary, d.Summary, trade)
		}
		of.worded = of.worded || len(d.texts) > 0
		of.severalTexts = of.severalTexts || len(d.texts) > 1
		of.signature.trades += d.Trade
	}

	if at, listed := slices.BinarySearch(of.byName[d.name], trade); !listed {
		of.byName[d.name] = slices.Insert(of.byName[d.name], at, trade)
	}
	return trade
}

// ambiguous replaces the index of a trade if several have the same key.
const ambiguous = -1

func addUnique[K comparable](indexes map[K]int, key K, trade int) {
	if _, ok := indexes[key]; ok {
		trade = ambiguous
	}
	indexes[key] = trade
}

// Request is a task for which Nearest looks for agents.
type Request[A Agent] struct {
	Reading
	Text string
	Tags []string
	Pin  string
	Need
	Skip          func(A, *Description) bool // reports whether an agent must be left out; nil: none
	MinSimilarity float64
	Floor         float64 // see the function Floor; 0: none
	Model         *Model  // nil: agents are ranked by their similarity and their words
	Trades        int     // of so many trades, Similars should have an agent; 0: any number
	Now           int64
	WithAbsent    bool // agents that are offline or draining count as active
}

// Similar is an agent with its similarity to a task, from 0 to 1.
type Similar[A Agent] struct {
	Agent       A
	Description *Description
	Similarity  float64
	Fit         float32 // ranks the agents, with their words and the Model; 0: their similarity does
}

// Below reports whether s ranks lower than another agent.
func (s Similar[A]) Below(other Similar[A]) bool {
	return s.Fit < other.Fit || s.Fit == other.Fit && s.Similarity < other.Similarity
}

// Comparison is the result of comparing a task with the agents of its queue.
type Comparison[A Agent] struct {
	// Similars are agents that may get the task, the best first. There are at most SimilarsKept,
	// unless Request.Trades needs more. Agents that do not reach the minimum similarity come last.
	Similars []Similar[A]
	// First is the best active agent, which may be missing in Similars. It is zero if there is none.
	First Similar[A]
	Rest  float64 // with More: no agent outside Similars has a higher similarity
	More  bool    // whether agents that are not in Similars may get the task, too
	// Reached says that the description of First, or an example that its trade has learned, has
	// the minimum similarity.
	Reached bool
	// Unfit says that the task is below the Floor, or less like the examples of any trade than nearly
	// all of these are like each other.
	Unfit     bool
	Tolerance Tolerance
	// Part is the part of a long text that fits First best. All similarities refer to it. It is nil
	// for a short text.
	Part *Part
	// Around contains all agents within the queue's similarity margin. It is nil if Similars
	// already contains them, in queues with few agents, and if agents have a Fit.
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
var dotDistance = index.DistanceFunc(api.Dot)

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

// Nearest finds the agents that fit a task best. In a queue with many agents that have no Fit,
// the result contains every agent that is less similar than c.First by at most the margin.
// These agents are either in c.Similars or in c.Around.
func (of *Agents[A]) Nearest(r *Request[A]) (c Comparison[A]) {
	c.Tolerance = of.Tolerance
	model := r.Model
	if model != nil && model.size != len(r.Vector) {
		model = nil
	}
	if model != nil {
		c.Tolerance.parted = model.parted
	}

	byText := r.Parts != "" || r.Text != "" && of.worded
	if (model != nil || byText) && len(r.Vector) == of.size {
		of.rank(&c, r, model)
		return c
	}

	nearest, first := ranking{keep: SimilarsKept}, -1
	consider := func(i int) {
		suits, active := r.suits(of.List[i], of.descriptions[i])
		if !suits {
			return
		}
		similarity := Similarity(r.Vector, of.descriptions[i].exact)
		if active && (first < 0 || similarity > c.First.Similarity || similarity == c.First.Similarity && i < first) {
			first, c.First = i, Similar[A]{Agent: of.List[i], Description: of.descriptions[i], Similarity: similarity}
		}
		c.More = c.More || nearest.full()
		nearest.add(i, similarity)
	}
	if of.codes == nil || of.codes.codec.Dim() != len(r.Vector) {
		for i := range of.List {
			consider(i)
		}
	} else {
		nearest.keep = similarsOfMany
		b := of.codes.bounds(r.Vector)
		defer b.release()
		// An agent only matters if it may become one of the nearest, or the nearest active one.
		b.visit(func(i int) (enough float32) {
			consider(i)
			if !nearest.full() {
				return -1
			}
			return cosineOf(min(c.First.Similarity, nearest.least()))
		})
		c.More = nearest.full()
		if from := c.First.Similarity - of.Tolerance.Margin; nearest.full() && nearest.least() >= from {
			c.Around = &Around[A]{agents: of.List, bits: b.reaching(cosineOf(from)), From: from}
		}
	}
	c.Unfit = first >= 0 && of.belowFloor(r, c.First.Description, c.First.Similarity)
	c.Reached = first >= 0 && c.First.Similarity >= r.MinSimilarity
	if c.More {
		c.Rest = nearest.least()
	}
	c.Similars = slices.Grow(c.Similars, nearest.count)
	for _, r := range nearest.all() {
		c.Similars = append(c.Similars, Similar[A]{Agent: of.List[r.index], Description: of.descriptions[r.index], Similarity: r.value})
	}
	return c
}

func (r *Request[A]) suits(a A, d *Description) (suits, active bool) {
	if !d.Takes(r.Need) || r.Skip != nil && r.Skip(a, d) {
		return false, false
	}

	suits, active = a.Suits(r.Tags, r.Pin, r.Now)
	return suits, active || suits && r.WithAbsent
}

// belowFloor reports whether a task with this similarity has nothing to do with a description. The
// floor says nothing about vectors that an agent has brought itself.
func (of *Agents[A]) belowFloor(r *Request[A], d *Description, similarity float64) bool {
	return d.Embedded() && similarity < floorAmong(len(of.trades), r.Floor)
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
