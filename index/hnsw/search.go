package hnsw

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/quant"
)

// Params describes what a search looks for, and how thoroughly.
type Params struct {
	// K is the number of nearest nodes that the caller wants in the end.
	K int

	// Depth is the number of nodes to return. The caller compares their full vectors to find the K
	// nearest. Values below K count as K.
	Depth int

	// Plausible adapts the number of returned nodes to the accuracy of the codes (see
	// quant.Codec.Doubt). The search always returns the K nearest nodes. It drops other nodes if
	// their full vectors are almost certainly further away than the K-th. If codes are nearly
	// exact, this saves most comparisons of full vectors. Where vectors are so dense that codes
	// hardly tell them apart, the search returns up to plausibleMax times Depth nodes.
	Plausible bool

	// Ef is roughly how many nodes the search expands; values below K count as K. A larger Ef finds
	// more of the true nearest neighbors and takes more time. The number is an average: the search
	// ends earlier if the query's neighbors are much nearer than all other nodes, and later if many
	// nodes are at similar distances (see stopRule).
	Ef int

	// WidenFar repeats the walk with a larger Ef if the query turns out to be far from all visible
	// nodes. Set it if Ef was chosen for typical queries, not for this one.
	WidenFar bool

	// WidenDense repeats the walk with a larger Ef if codes hardly tell the nearest nodes apart. It
	// has no effect without Plausible.
	WidenDense bool

	// Scan makes the search compare all matching codes instead of walking the graph.
	Scan bool

	// Unaided makes the search walk without starting from the nodes that have the query's own code
	// (see codeTable). So a search for a stored vector shows whether the graph leads to it.
	Unaided bool

	// Avoid is a slot whose node the walk does not visit; nil: none. So a search for a stored vector
	// shows how well the graph answers a new query.
	Avoid *uint32

	// Filter restricts the nodes to return; nil means all.
	Filter *index.Filter

	// Work receives statistics of the search unless it is nil.
	Work *Work
}

// Work holds the statistics of a search.
type Work struct {
	Plan Plan // the plan that led to the answer
	Rows int  // codes and sketches compared, including those by abandoned plans
	// Widened means that the search was repeated with a larger Ef.
	Widened bool
	// Blurred means that too many nodes seem as near as the K-th best, within the error of the codes.
	// The search could not return them all, so it may have left out the nearest.
	Blurred bool
}

// Plan is a way to search.
type Plan uint8

// The plans. A node is visible if it is not deleted and matches the filter.
const (
	PlanNone     Plan = iota // nothing to search
	PlanWalk                 // walk along all nodes, visible or not
	PlanFiltered             // walk along the visible nodes
	PlanScan                 // compare all visible nodes; exact except for quantization
)

// String returns the plan's name for the metrics.
func (p Plan) String() string { return [...]string{"none", "walk", "filtered", "scan"}[p] }

// Search appends up to Depth nodes to dst, nearest to q first. It skips nodes that are deleted or
// that the filter excludes. Distances are computed from codes, so they only approximate those of
// index.DistanceFunc. Nodes at equal distance are ordered by slot.
//
// Search finds Depth nodes if that many are visible: if a walk might miss some, it compares all
// matching nodes. It may or may not find a node that is being inserted. It panics unless q has the
// codec's dimension. It finds nothing in a damaged graph, see Err.
func (g *Graph) Search(dst []index.Neighbor, q []float32, p Params) []index.Neighbor {
	if p.Work != nil {
		*p.Work = Work{}
	}
	if p.K <= 0 || g.arena.Load() == nil {
		return dst
	}
	s := acquire()
	defer s.release()
	if !s.prepare(g, q, p) {
		return dst
	}
	given := len(dst)
	err := g.guard(func() error {
		dst = s.find(dst, q, p)
		for _, n := range dst[given:] {
			s.verifyCode(n.Slot)
		}
		return nil
	})
	if err != nil {
		return dst[:given]
	}
	return dst
}

// find appends the results of a prepared search.
func (s *searcher) find(dst []index.Neighbor, q []float32, p Params) []index.Neighbor {
	s.search(q)
	dense := p.WidenDense && s.dense()
	if dense {
		s.doubtShare = wideDoubtShare
	}
	if (dense || p.WidenFar && s.far) && s.work.Plan != PlanScan {
		s.goal.ef, s.work.Widened = max(wideEfMin, wideFactor*s.goal.ef), true
		s.search(q)
	}
	dst = s.appendResults(dst, s.goal.depth)
	if p.Work != nil {
		*p.Work = s.work
	}
	return dst
}

// search fills the candidate list with the visible nodes that are nearest to q.
func (s *searcher) search(q []float32) {
	if s.startPlain(q) {
		s.walk(0)
	}
	s.finish()
}

// prepare sets the searcher up to search for q. It reports whether there is anything to search.
func (s *searcher) prepare(g *Graph, q []float32, p Params) bool {
	g.codec.EncodeQuery(&s.query, q)
	if !s.begin(g) {
		return false
	}
	if g.codec.Distance() == api.Dot { // the query may be longer or shorter than the nodes
		s.origin = -math.Sqrt(-s.origin) * float64(vek32.Norm(q))
	}
	s.see, s.work = visibility{}, Work{}
	s.matches = g.Len()
	deleted := g.Deleted()
	if deleted != 0 {
		s.see.dead = s.arena.dead
	}
	nodes := s.matches + deleted
	if p.Filter != nil {
		s.see.allow, s.see.list, s.see.filtered = p.Filter.Slots, p.Filter.List, true
		s.matches = min(p.Filter.Count, s.matches)
	}
	s.share = float64(s.matches) / float64(max(nodes, 1))
	s.goal = goal{k: min(p.K, int(s.limit))}
	s.goal.depth = max(s.goal.k, min(p.Depth, int(s.limit)))
	s.goal.ef = max(p.Ef, s.goal.k)
	s.scan, s.unaided, s.avoid = p.Scan, p.Unaided, p.Avoid
	if p.Plausible {
		s.certain, s.doubtShare = s.goal.k, doubtShare
	}
	return true
}

// searcher is the state of one search or insert. Searchers are pooled and reused.
type searcher struct {
	hint uint32 // spreads the searchers over the cells of epochs

	// Set by begin and cleared by end.
	graph  *Graph
	cell   *cell
	arena  *arena
	entry  uint64 // noEntry if the graph is empty
	limit  uint32 // the searcher ignores this slot and higher ones; arena and visited have room for all lower ones
	fetch  fetcher
	origin float64 // the distance from the query that means a length of 0, see Graph.origin
	own    []byte  // the query's own code, see codeTable; nil: unknown

	sketching   bool  // the walk compares sketches instead of codes
	ownEstimate int32 // while sketching: the estimate for a node with the query's own code

	query      quant.Query // the vector searched for
	candidates candidateList
	stop       stopRule
	visited    visited
	batch      []uint32 // slots to score; often part of visited.met
	slots      []uint32 // memory for batches that are not part of visited.met
	shown      []uint64 // memory for shownWords
	row        []byte   // memory for own
	scores     []int32  // distances of batch
	hop        hop

	// Set by prepare, for searches only.
	goal       goal
	scan       bool // the caller asked for a scan
	unaided    bool // see Params
	avoid      *uint32
	certain    int     // return at least this many nodes, and more only if they are plausible; 0: return depth nodes
	doubtShare float64 // see indistinct; 0 if certain is 0
	work       Work
	see        visibility
	matches    int     // number of visible nodes
	share      float64 // share of visible nodes among all

	full, far bool // about the last walk, see reviewWalk

	linker // for writers
}

// goal is what a walk should find. The fields are those of Params.
type goal struct{ k, depth, ef int }

// scale returns the goal of a walk along all nodes if only the given share of them is visible.
func (g goal) scale(share float64) goal {
	more := func(n int) int { return int(math.Ceil(float64(n) / share)) }
	return goal{more(g.k), more(g.depth), more(g.ef)}
}

var (
	searchers     = sync.Pool{New: func() any { return &searcher{hint: searcherCount.Add(1)} }}
	searcherCount atomic.Uint32
)

func acquire() *searcher { return searchers.Get().(*searcher) }

// release ends the reader, if begin started one, and returns the searcher to searchers.
func (s *searcher) release() {
	s.end()
	searchers.Put(s)
}

// begin registers the searcher as a reader of the graph. It reports whether the graph has nodes.
func (s *searcher) begin(g *Graph) bool {
	s.graph = g
	s.cell = g.epochs.enter(s.hint)
	s.entry = g.entry.Load()
	s.arena = g.arena.Load()
	if s.arena == nil {
		return false
	}
	s.limit = min(g.high.Load(), s.arena.slots)
	s.origin = g.origin()
	s.compareCodes()
	return s.entry != noEntry
}

func (s *searcher) end() {
	if s.cell != nil {
		s.cell.exit()
	}
	s.graph, s.cell, s.arena, s.see, s.fetch, s.own, s.avoid = nil, nil, nil, visibility{}, fetcher{}, nil, nil
	s.certain, s.doubtShare = 0, 0
}

// descend walks greedily from the entry point down to the given layer. It returns the key of the
// nearest node that it met above that layer.
func (s *searcher) descend(layer int) uint64 {
	s.slots = append(s.slots[:0], uint32(s.entry))
	s.batch = s.slots
	best := s.scoreNearest()
	// The walk compares each node only once: a node that it has met on a higher layer is no nearer
	// than best.
	s.beginVisits()
	for l := int(s.entry >> 32); l > layer; l-- {
		for from := uint64(math.MaxUint64); best < from; {
			from = best
			s.batch = s.visited.addLinks(s.arena.links(keySlot(from), l), s.limit, s.fetch)
			best = min(best, s.scoreNearest())
		}
	}
	return best
}

// score computes the distances between the query and the batch.
func (s *searcher) score() {
	if s.sketching {
		s.graph.sketcher.Estimates(s.batchScores(), &s.query, s.arena.sketches, s.batch)
	} else {
		s.scoreBy(&s.query)
	}
}

// scoreNearest calls score, and returns the least key of the batch, or math.MaxUint64 if the batch
// is empty.
func (s *searcher) scoreNearest() uint64 {
	s.score()
	nearest := uint64(math.MaxUint64)
	for i, slot := range s.batch[:len(s.scores)] {
		nearest = min(nearest, key(s.scores[i], slot))
	}
	return nearest
}

// scoreBy computes the distances between q and the codes of the batch.
func (s *searcher) scoreBy(q *quant.Query) {
	s.graph.codec.Distances(s.batchScores(), q, s.arena.codes, s.batch)
}

// scoreKeys makes the nodes of the keys the batch, and calls scoreBy.
func (s *searcher) scoreKeys(q *quant.Query, keys []uint64) {
	slots := slices.Grow(s.slots[:0], len(keys))[:len(keys)]
	for i, k := range keys {
		slots[i] = keySlot(k)
	}
	s.slots, s.batch = slots, slots
	s.scoreBy(q)
}

// batchScores makes room for the scores of the batch, and counts them as work.
func (s *searcher) batchScores() []int32 {
	if n := len(s.batch); n > cap(s.scores) {
		s.scores = make([]int32, n, 2*n)
	}
	s.scores = s.scores[:len(s.batch)]
	s.work.Rows += len(s.batch)
	return s.scores
}

// start begins a walk on a layer at the nearest node known so far.
func (s *searcher) start(g goal, nearest uint64, layer int) {
	s.startEmpty(g)
	if layer == 0 {
		s.startAtCopies()
		s.startAtLandmark()
	}
	if s.visited.add(keySlot(nearest)) || len(s.candidates.keys) == 0 {
		s.candidates.insert(nearest)
	}
}

// startEmpty begins a walk without starting points. The caller adds them to the candidate list.
func (s *searcher) startEmpty(g goal) {
	s.aim(g)
	s.candidates.reset(s.stop.capacity)
	s.beginVisits()
}

// beginVisits forgets which nodes the searcher has visited.
func (s *searcher) beginVisits() {
	s.visited.reset(s.limit)
	if s.avoid != nil && *s.avoid < s.limit {
		s.visited.add(*s.avoid)
	}
}

// walk expands the nodes of the candidate list, nearest first, until the stop rule ends the walk.
//
// Loading codes from memory takes as long as comparing them. So each turn of the loop prefetches
// the neighbors of one node, and meanwhile compares the neighbors of the node before. The walk must
// thus choose a node before it has seen the previous node's neighbors. That costs a few percent
// more comparisons, and raises the recall a little.
func (s *searcher) walk(layer int) {
	if layer == 0 && s.walkByHops() {
		return
	}
	for waiting := []uint32(nil); ; {
		s.batch = nil
		if !s.expand(layer) && len(waiting) == 0 {
			return
		}
		s.batch, waiting = waiting, s.batch
		s.admit(layer)
	}
}

// expand expands the nearest unexpanded node: it sets the batch to the node's unvisited links. It
// reports false if the stop rule allows no such node.
func (s *searcher) expand(layer int) bool {
	k, ok := s.candidates.peek()
	if !ok || k > s.stop.limit {
		return false
	}
	s.candidates.expand()
	if next, ok := s.candidates.peek(); ok && layer == 0 {
		prefetchLinks(s.arena.links(keySlot(next), 0)) // most often, the next step expands this node
	}
	s.batch = s.visited.addLinks(s.arena.links(keySlot(k), layer), s.limit, s.fetch)
	return true
}

// admit scores the batch and inserts the near nodes into the candidate list.
func (s *searcher) admit(layer int) {
	s.score()
	var links []uint32
	if layer == 0 {
		links = s.arena.base
	}
	lowest := s.candidates.admit(s.batch, s.scores, links, 2*s.arena.m)
	s.stop.follow(&s.candidates, lowest)
}

// plausibleMax limits how many nodes a search returns in a dense region, in units of Params.Depth.
const plausibleMax = 32

// appendResults appends the first n nodes of the candidate list. With Plausible, it leaves out
// nodes that are almost certainly too far away, and adds nodes that codes cannot distinguish from
// the K-th best.
func (s *searcher) appendResults(dst []index.Neighbor, n int) []index.Neighbor {
	keys := s.candidates.keys[:min(n, len(s.candidates.keys))]
	if s.certain > 0 && s.certain < len(keys) {
		last := keyDistance(keys[s.certain-1])
		// By dot product, the nearest vectors are often so long that their codes were clipped. Then
		// they may be much nearer than their codes say.
		if s.graph.codec.Distance() != api.Dot {
			far := int64(last) + int64(s.graph.codec.Doubt(&s.query, last))
			for int64(keyDistance(keys[len(keys)-1])) > far {
				keys = keys[:len(keys)-1]
			}
		}
		if len(keys) == n {
			same := indistinct(s.graph.codec, &s.query, last, s.doubtShare)
			for n < min(len(s.candidates.keys), plausibleMax*s.goal.depth) && keyDistance(s.candidates.keys[n]) <= same {
				n++
			}
			keys = s.candidates.keys[:n]
			noRoom := n == plausibleMax*s.goal.depth || s.full && n == len(s.candidates.keys)
			s.work.Blurred = noRoom && same > last && keyDistance(keys[n-1]) <= same
		}
	}
	for _, k := range keys {
		dst = append(dst, index.Neighbor{Slot: keySlot(k), Distance: s.graph.codec.Float(&s.query, keyDistance(k))})
	}
	return dst
}
