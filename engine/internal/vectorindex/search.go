package vectorindex

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/index/quant"
	"github.com/vectord/vectord/internal/admission"
)

// Query describes what a search looks for.
type Query struct {
	Vector []float32
	Wanted int           // number of hits
	K      int           // number of candidates to choose them from
	Asked  bool          // the client has set the number of candidates
	Ef     int           // see hnsw.Params
	Tuned  bool          // Ef was chosen by measuring recall
	Filter *index.Filter // nil: every slot
	Ties   index.Ties    // orders equal distances outside the graph

	Exact   bool    // compare all vectors at full precision
	Proves  bool    // an exact search that begins with a short walk, see Within
	Indexed bool    // only vectors in the graph
	Scan    bool    // compare all codes in the graph instead of walking it
	Probe   bool    // the search measures recall; see hnsw.Params.Unaided
	Avoid   *uint32 // see hnsw.Params

	// Compare, if not nil, replaces the index's distance function when full vectors are compared.
	Compare func(query, stored []float32) float32
	// Work receives what the search of the graph did, unless it is nil.
	Work *hnsw.Work
}

// proofEf is the largest ef of the walk with which an exact search begins, unless more hits are
// wanted.
const proofEf = 32

// walk returns the parameters for searching a graph.
func (q *Query) walk() hnsw.Params {
	p := hnsw.Params{K: q.Wanted, Depth: q.K, Plausible: !q.Asked, Ef: q.Ef, Scan: q.Scan, Filter: q.Filter, Work: q.Work,
		Unaided: q.Probe && q.Avoid == nil, Avoid: q.Avoid}
	if q.Proves { // Within finds what a short walk misses
		p.Depth, p.Ef = p.K, min(p.Ef, proofEf)
		return p
	}
	p.WidenFar = q.Tuned
	p.WidenDense = !q.Probe // a measurement must notice that the graph needs finer codes
	return p
}

// Plan tells how Candidates found its slots.
type Plan uint8

// The plans.
const (
	PlanExact Plan = iota // compared every vector at full precision
	PlanList              // took all slots that match, as there are only a few
	PlanIndex             // compared the vectors outside the graph, and searched the graph if there is one
	Plans                 // the number of plans
)

// Unmeasured is the distance of a candidate that was not compared yet.
var Unmeasured = float32(math.NaN())

// Candidates appends the best slots of x.buffer, x.cold and the graph. Together they normally
// include the K nearest slots. They are in no particular order. If a slot occurs twice, its entry
// from the graph comes last. Distances from the graph's codes are only estimates. A distance is
// Unmeasured if the vector was not compared. The graph itself chooses between walking and scanning.
func (x *Index) Candidates(ctx context.Context, dst []index.Neighbor, q Query) ([]index.Neighbor, Plan, error) {
	if q.Exact {
		dst, err := x.Scan(ctx, dst, q, nil)
		return dst, PlanExact, err
	}
	if !q.Probe {
		x.builder.paging.use()
	}
	if q.Filter != nil && q.Filter.Count <= q.K && !q.Indexed {
		return appendUnmeasured(dst, q.Filter.AppendSlots(nil)), PlanList, nil
	}
	given := len(dst)
	// The graph comes last. In the other order, a search could miss a vector that moves into the
	// graph at the same time.
	if !q.Indexed {
		var err error
		if dst, err = x.outside(ctx, dst, q); err != nil {
			return nil, PlanIndex, err
		}
	}
	before, damaged := len(dst), false
	x.onGraph(func(g *hnsw.Graph) {
		dst = g.Search(dst[:before], q.Vector, q.walk())
		damaged = g.Err() != nil
	})
	if damaged { // the builder will drop the graph
		dst, err := x.Scan(ctx, dst[:given], q, nil)
		return dst, PlanExact, err
	}
	return dst, PlanIndex, nil
}

// outside appends the candidates that are not in the graph.
func (x *Index) outside(ctx context.Context, dst []index.Neighbor, q Query) ([]index.Neighbor, error) {
	if !q.Probe { // measuring limits its own time, so writers need not wait for it
		x.scans.add(1, time.Now())
	}
	// List x.cold before and after the scan of x.buffer, because a vector may move from one to the
	// other meanwhile: keepOutlier moves vectors to x.buffer, and a point whose vector changes may
	// leave x.buffer for x.cold.
	waiting := x.withCold(nil)
	if len(q.Vector) == x.dim { // not a multivector, which x.buffer never has
		dst = x.buffer.Search(dst, q.Vector, q.K, q.Filter.Allow(), q.Ties)
	}
	if waiting = x.withCold(waiting); waiting == nil {
		return dst, nil
	}
	cold := waiting.ToArray()
	if q.Filter != nil {
		cold = slices.DeleteFunc(cold, func(slot uint32) bool { return !q.Filter.Slots.Contains(slot) })
	}
	if x.spec.Load().Kind == api.MultiVector && len(cold) <= listedMultivectorsMax {
		return appendUnmeasured(dst, cold), nil
	}
	return x.Scan(ctx, dst, q, cold)
}

// Up to listedMultivectorsMax multivectors are all candidates. The caller compares them, and so
// finds them in the hot set or adds them to it. More of them are scanned in storage.
const listedMultivectorsMax = 1000

func appendUnmeasured(dst []index.Neighbor, slots []uint32) []index.Neighbor {
	for _, slot := range slots {
		dst = append(dst, index.Neighbor{Slot: slot, Distance: Unmeasured})
	}
	return dst
}

// withCold adds the slots in x.cold to the given ones. nil stands for no slots.
func (x *Index) withCold(slots *roaring.Bitmap) *roaring.Bitmap {
	if x.coldLen.Load() == 0 {
		return slots
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if slots == nil {
		return x.cold.Clone()
	}
	slots.Or(&x.cold)
	return slots
}

// onGraph calls the given function with the graph, if there is one. If another graph replaces this
// graph during the call, the old one may be closed too early. So onGraph then calls the function
// again with the new graph. The function must discard its earlier results.
func (x *Index) onGraph(search func(g *hnsw.Graph)) {
	for g := x.graph.Load(); g != nil; {
		search(g)
		now := x.graph.Load()
		if now == g {
			return
		}
		g = now
	}
}

// readShare limits how many vectors are read one by one. If more than 1/readShare of all vectors
// must be read, a search reads all of them in storage order, which is faster.
const readShare = 4

// Scan appends the K nearest of the given slots, or of all slots if slots is nil. It compares full
// vectors from storage. If only few slots match, it reads only those.
func (x *Index) Scan(ctx context.Context, dst []index.Neighbor, q Query, slots []uint32) ([]index.Neighbor, error) {
	if !q.Probe {
		x.builder.paging.use()
	}
	if slots == nil && q.Filter != nil && readShare*q.Filter.Count <= x.Indexed()+x.Waiting() {
		slots = q.Filter.AppendSlots([]uint32{})
	}
	allow, compare := q.Filter.Allow(), q.Compare
	if compare == nil {
		compare = x.compare
	}
	var top index.Top
	top.ResetTies(q.K, q.Ties)
	var read admission.Steps
	offer := func(slot uint32, v []float32) error {
		if err := read.Next(ctx); err != nil {
			return err
		}
		if allow == nil || allow(slot) {
			top.Offer(index.Neighbor{Slot: slot, Distance: compare(q.Vector, v)})
		}
		return nil
	}
	var err error
	if slots == nil {
		err = x.vectors.ScanVectors(x.set, offer)
	} else {
		err = x.vectors.Vectors(x.set, slots, offer)
	}
	if err != nil {
		return nil, fmt.Errorf("scan vectors: %w", err)
	}
	return top.AppendSorted(dst), nil
}

// Provable reports whether an exact search for the wanted number of hits may begin with a short
// walk. Otherwise Within would leave too many vectors to compare.
func (x *Index) Provable(wanted int) bool {
	all := x.Indexed() + x.Waiting()
	if readShare*wanted > all {
		return false
	}
	return readShare*int(x.coldLen.Load()) <= all
}

// Within returns the slots in the graph whose vectors may be within a distance of the query. The
// codes prove that all other vectors in the graph are further away. It returns false if the codes
// prove nothing, or if so many slots remain that it is faster to compare all vectors. It adds the
// number of compared codes to q.Work.
func (x *Index) Within(ctx context.Context, q *Query, distance float32) (near []uint32, proven bool) {
	x.onGraph(func(g *hnsw.Graph) {
		near, proven = g.Within(ctx, near[:0], q.Vector, distance, q.Filter, g.Len()/readShare)
		q.Work.Rows += g.Len()
	})
	return near, proven
}

// NewSieve returns a sieve for the vectors in the graph, or nil if their codes prove nothing.
func (x *Index) NewSieve() *hnsw.Sieve {
	if g := x.graph.Load(); g != nil {
		return g.NewSieve()
	}
	return nil
}

// HasFineCodes reports whether there is a graph whose codes give nearly exact distances.
func (x *Index) HasFineCodes() bool {
	name := x.Codec()
	return name == api.CodecInt8 || name == api.CodecFloat32
}

// Estimate appends the distances that the codes give for those of the slots that are in the graph.
// The slots must differ.
func (x *Index) Estimate(dst []index.Neighbor, vector []float32, slots []uint32) []index.Neighbor {
	if len(slots) == 0 {
		return dst
	}
	among := &index.Filter{Slots: index.Bitset{}.Grow(int(slices.Max(slots)) + 1), Count: len(slots)}
	for _, slot := range slots {
		among.Slots = among.Slots.Set(slot)
	}
	before := len(dst)
	x.onGraph(func(g *hnsw.Graph) {
		dst = g.Search(dst[:before], vector, hnsw.Params{K: len(slots), Scan: true, Filter: among})
	})
	return dst
}

// HasGraph reports whether there is a graph. Without one, searches compare all vectors.
func (x *Index) HasGraph() bool { return x.graph.Load() != nil }

// Codec returns the name of the graph's codec, or "" if there is no graph.
func (x *Index) Codec() string {
	if g := x.graph.Load(); g != nil {
		return g.Codec().Name()
	}
	return ""
}

// Depth returns how many candidates a search for the wanted number of hits must compare at full
// precision.
func (x *Index) Depth(wanted int) int {
	if g := x.graph.Load(); g != nil {
		return g.Codec().Depth(wanted)
	}
	return wanted // without a graph everything is compared at full precision
}

// Margin returns by how much an estimate of Candidates may be too large for a vector that is within
// the given distance from the query. It is infinite unless the graph has binary codes: the graph
// itself drops the candidates that finer codes rule out, and product codes have no such bound.
func (x *Index) Margin(query []float32, distance float32) float32 {
	if g := x.graph.Load(); g != nil {
		if codec, ok := g.Codec().(*quant.Binary); ok {
			return codec.Margin(query, distance)
		}
	}
	return float32(math.Inf(1))
}

// Cached returns the full vector of a slot from the hot set, if the set has it at this version. The
// caller must not change the vector, and must report hits to HotSet.Count.
func (x *Index) Cached(slot uint32, version uint64) ([]float32, bool) {
	return x.hot.get(hotKey{x.id, slot}, version)
}

// Cache offers a copy of a slot's full vector to the hot set. If the graph has more vectors than
// the set can hold, most of them would be evicted before their next use. So they enter only when
// they are offered again.
func (x *Index) Cache(slot uint32, version uint64, v []float32) {
	k := hotKey{x.id, slot}
	if int64(x.Indexed())*int64(4*x.dim) <= x.hot.capacityBytes.Load() || x.hot.offeredBefore(k) {
		x.hot.add(k, version, v)
	}
}

// EachBuffered calls fn for each of the slots with its full vector, or with nil if the vector does
// not wait for the graph in memory. fn must not call the index or keep the vector.
func (x *Index) EachBuffered(slots []uint32, fn func(i int, v []float32)) { x.buffer.Each(slots, fn) }

// Stored reads full vectors from storage. It calls fn for each of the slots that has a vector, in
// the given order. Ascending slots are fastest. v is only valid during the call.
func (x *Index) Stored(slots []uint32, fn func(slot uint32, v []float32) error) error {
	return x.vectors.Vectors(x.set, slots, fn)
}
