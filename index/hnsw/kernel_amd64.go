//go:build !race

package hnsw

import (
	"slices"
	"unsafe"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index/quant"
	"github.com/vectord/vectord/internal/simd"
)

// visitLinks marks the links of a row that are below limit as visited, by setting their bits in
// words. It writes to met the links that were not visited before, and returns their number. met
// must be as long as row. f describes how to prefetch the codes of these links. If a writer changes
// the row meanwhile, the row may contain a link twice; met gets it once.
func visitLinks(row []uint32, words []uint64, limit uint32, met []uint32, f fetcher) int {
	if simd.Chosen == simd.Go || f.lines == 0 || len(words) == 0 {
		return visitPortable(row, words, limit, met)
	}
	return visitAMD64(&row[0], len(row), &words[0], uint64(limit), &met[0], &f.codes[0], f.size, f.lines)
}

// visitVisible does the same as visitLinks for links whose bits in allow are set, and ignores all
// other links. allow must be at least as long as words.
func visitVisible(row []uint32, words, allow []uint64, limit uint32, met []uint32, f fetcher) int {
	if simd.Chosen == simd.Go || f.lines == 0 || len(words) == 0 {
		return visitVisiblePortable(row, words, allow, limit, met)
	}
	return visitVisibleAMD64(&row[0], len(row), &words[0], &allow[0], uint64(limit), &met[0], &f.codes[0], f.size, f.lines)
}

// prefetchLinks begins to load the first 32 links of a row.
func prefetchLinks(row []uint32) { prefetchLinksAMD64(&row[0]) }

// admit inserts the slots that are near enough into the candidate list. It also prefetches the
// links of these slots. The slice links holds all links of layer 0; if it is nil, admit prefetches
// nothing. It returns the lowest position at which it inserted a key, or a number beyond all
// positions if it inserted none.
func (c *candidateList) admit(slots []uint32, distances []int32, links []uint32, width int) int {
	if !simd.Chosen.Wide() || len(links) == 0 || len(slots) == 0 {
		return c.admitPortable(slots, distances)
	}
	n, lowest := admitAVX512(&c.memory[candidatesFront], len(c.keys), c.capacity, c.bound, &slots[0], &distances[0], len(slots),
		&links[0], 4*width)
	c.grown(n, lowest)
	return lowest
}

// hop is the argument of the kernels that run a whole step of a walk. All its fields have eight
// bytes. The kernels in index/asm/hnsw rely on the order of the fields.
type hop struct {
	links     *uint32 // links of layer 0
	linkBytes int     // bytes of a node's links
	width     int     // number of a node's links
	words     *uint64 // bits of visited
	limit     uint64
	codes     *byte
	rowSize   int
	lines     int
	query     *byte
	add       int64
	keys      *uint64
	capacity  int
	scores    *int32

	// These fields change with each hop.
	met     *uint32 // receives the slots met; has room for a node's links
	waiting int     // number of slots just before met that are not compared yet
	size    int     // number of keys; the kernel updates it
	next    int     // all keys before this position are expanded; the kernel may raise it
	bound   uint64  // see candidateList
	stop    uint64  // no key beyond it is expanded; see stopRule
	count   int     // number of slots met, or -1 if no key was expanded
	lowest  int     // position of the first key inserted, or a number beyond all positions
}

// hopSlack is how many extra scores the kernel may write after the valid ones.
const hopSlack = 3

// walkByHops does the same as walk on layer 0. It does nothing and reports false if there is no
// kernel for the codec that runs a whole step.
func (s *searcher) walkByHops() bool {
	scalar, ok := s.graph.codec.(*quant.Scalar)
	if !ok || !simd.Chosen.Wide() || scalar.Distance() == api.Manhattan {
		return false
	}
	h, c, v := &s.hop, &s.candidates, &s.visited
	width := s.arena.width(0)
	s.scores = slices.Grow(s.scores[:0], width+hopSlack)
	codes, add := scalar.Operands(&s.query)
	run := hopKernel(simd.Chosen, scalar.Distance())
	if s.sketching {
		codes, run = s.query.SketchOperand(), sketchHopAVX512
	}
	*h = hop{links: &s.arena.base[0], linkBytes: 4 * width, width: width, words: &v.words[0], limit: uint64(s.limit),
		codes: &s.fetch.codes[0], rowSize: s.fetch.size, lines: s.fetch.lines, query: &codes[0], add: int64(add),
		keys: &c.memory[candidatesFront], capacity: c.capacity, scores: unsafe.SliceData(s.scores)}
	for h.step(run, c, v, s.stop.limit) {
		s.work.Rows += h.waiting
		s.stop.follow(c, h.lowest)
	}
	return true
}

// step runs a hop kernel once, and updates the candidate list and the visited slots. It reports
// false if the walk has ended.
func (h *hop) step(run func(*byte), c *candidateList, v *visited, stop uint64) bool {
	n := len(v.met)
	v.met = slices.Grow(v.met, h.width)
	h.met, h.size, h.next, h.bound, h.stop = &v.met[:n+1][n], len(c.keys), c.next, c.bound, stop
	v.unlisted = true
	run((*byte)(unsafe.Pointer(h)))
	v.unlisted = false
	if h.count < 0 && h.waiting == 0 {
		return false
	}
	h.waiting = max(h.count, 0)
	v.met = v.met[:n+h.waiting]
	c.next = h.next
	c.grown(h.size, h.lowest)
	return true
}

// hopKernel returns the hop kernel for a level with AVX-512 and any distance except Manhattan.
func hopKernel(l simd.Level, d api.Distance) func(*byte) {
	switch {
	case l == simd.VNNI && d == api.Euclid:
		return euclidHopVNNI
	case l == simd.VNNI:
		return dotHopVNNI
	case d == api.Euclid:
		return euclidHopAVX512
	}
	return dotHopAVX512
}

// grown updates the candidate list after a kernel has inserted keys. The candidate list now has n
// keys. The keys before position lowest are unchanged.
func (c *candidateList) grown(n, lowest int) {
	c.keys = c.memory[candidatesFront : candidatesFront+n]
	c.next = min(c.next, lowest)
	if n == c.capacity {
		c.bound = min(c.bound, c.keys[n-1])
	}
}
