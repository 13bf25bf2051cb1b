//go:build !race

package hnsw

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index/quant"
	"github.com/vectord/vectord/internal/simd"
)

func init() { simd.Verify(tryKernels) }

// The sizes of the random graph on which the kernels are tried.
const (
	trialNodes = 40
	trialWidth = 7  // links of a node
	trialKeys  = 19 // capacity of the candidate list
	trialDim   = 70
	// A walk expands each node at most once, and needs at most one more step to compare its links.
	trialSteps = 2*trialNodes + 1
)

// trialGraph has what the kernels need of a graph and a query. It does without Graph, whose inserts
// would take longer and need correct kernels to end.
type trialGraph struct {
	links []uint32
	fetch fetcher
	score func(dst []int32, slots []uint32)
	query []byte
	add   int32
}

// tryKernels walks a graph by codes and by sketches.
func tryKernels(t *simd.Trial) {
	var g trialGraph
	for _, link := range t.Bytes(trialNodes*trialWidth, 0, trialNodes) { // one slot is beyond the limit
		g.links = append(g.links, uint32(link))
	}
	g.links[2*trialWidth-1] = none

	vectors := slices.Collect(slices.Chunk(t.Floats((trialNodes+1)*trialDim), trialDim))
	for _, d := range []api.Distance{api.Dot, api.Euclid} {
		codec, err := quant.Train(d, trialDim, vectors[:8])
		if err != nil {
			panic(err)
		}
		size := codec.RowSize()
		g.fetch = fetcher{codes: make([]byte, trialNodes*size), size: size, lines: 1}
		for slot := range trialNodes {
			codec.EncodeRow(g.fetch.codes[slot*size:], vectors[slot])
		}
		var q quant.Query
		codec.EncodeQuery(&q, vectors[trialNodes])
		g.query, g.add = codec.Operands(&q)
		g.score = func(dst []int32, slots []uint32) { codec.Distances(dst, &q, g.fetch.codes, slots) }
		g.walk(t, "walk", nil)
		g.walk(t, "hops by codes", hopKernel(simd.Chosen, d))
	}

	// A sketch ends with three floats, and the operand with four.
	const size = 64
	withFloats := func(b []byte, n int) []byte {
		for _, x := range t.Floats(n) {
			b = binary.LittleEndian.AppendUint32(b, math.Float32bits(x))
		}
		return b
	}
	g.fetch = fetcher{size: size, lines: 1}
	for range trialNodes {
		g.fetch.codes = withFloats(append(g.fetch.codes, t.Bytes(size-3*4, 0, 255)...), 3)
	}
	g.query, g.add = withFloats(t.Bytes(2*size, -127, 127), 4), 0
	g.score = func(dst []int32, slots []uint32) { quant.EstimateSketches(dst, g.query, g.fetch.codes, slots) }
	g.walk(t, "hops by sketches", sketchHopAVX512)

	var v visited
	v.reset(trialNodes)
	for row := range slices.Chunk(g.links[:4*trialWidth], trialWidth) {
		simd.Record(t, "visible links", 0, v.addVisible(nil, row, []uint64{0xb6db6db6db}, trialNodes, g.fetch)...)
	}
}

// walk walks from slot 0 as searcher.walk does, and records what it has met and found. It uses the
// hop kernel run, unless that is nil or the level has no such kernels.
func (g *trialGraph) walk(t *simd.Trial, name string, run func(*byte)) {
	var c candidateList
	var v visited
	c.reset(trialKeys)
	v.reset(trialNodes)
	v.add(0)
	c.insert(key(math.MaxInt32, 0))
	scores := make([]int32, trialWidth+hopSlack)
	if run != nil && simd.Chosen.Wide() {
		h := &hop{links: &g.links[0], linkBytes: 4 * trialWidth, width: trialWidth, words: &v.words[0], limit: trialNodes,
			codes: &g.fetch.codes[0], rowSize: g.fetch.size, lines: g.fetch.lines, query: &g.query[0], add: int64(g.add),
			keys: &c.memory[candidatesFront], capacity: c.capacity, scores: &scores[0]}
		for range trialSteps {
			h.step(run, &c, &v, math.MaxUint64)
		}
	} else {
		var waiting []uint32
		for range trialSteps {
			var met []uint32
			if k, ok := c.peek(); ok {
				c.expand()
				met = v.addLinks(g.links[keySlot(k)*trialWidth:][:trialWidth], trialNodes, g.fetch)
			}
			g.score(scores, waiting)
			c.admit(waiting, scores[:len(waiting)], g.links, trialWidth)
			waiting = met
		}
	}
	found := slices.Clone(v.met)
	for _, k := range c.keys {
		found = append(found, uint32(k>>32), uint32(k))
	}
	simd.Record(t, name, 0, found...)
}
