package hnsw

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// costs predicts whether a search is faster as a scan of all codes or as a walk along links. It
// needs one number: how many rows a scan compares in the time of one step of a walk. That depends
// on the size of the rows, the processor, and how much of the graph is in its caches. So this
// number is measured on the graph itself: when a search needs it for the first time, and again
// whenever the graph has doubled.
//
// Graphs with fewer than costNodesMin nodes are not measured, so that small graphs always give the
// same answers.
type costs struct {
	// If fixed is not nil, it replaces the measured number. Tests set it.
	fixed *float64

	measuring sync.Mutex
	stepRows  atomic.Pointer[stepRows]
}

// stepRows is a measurement.
type stepRows struct {
	rows  float64 // rows that a scan compares in the time of one step of a walk
	nodes int     // live nodes when it was measured
}

const (
	costNodesMin = 10_000

	// A step of a walk follows 2M links and compares most of the rows that they lead to. It has to
	// wait until memory delivers these rows. Without a measurement, a scan is assumed to compare
	// stepWait*2M rows in the time of such a step. Measured numbers are clamped, so that they
	// differ from this assumption by at most the factor stepWaitSpread.
	stepWait       = 2
	stepWaitSpread = 4

	// emptyRows is how many rows a scan compares in the time that it takes to read one word of the
	// filter's bits.
	emptyRows = 0.25

	// A measurement runs costRounds rounds, each with a walk of costSteps steps and a scan of
	// costRows rows. All rounds together take about half a millisecond. The result is the median,
	// which other load on the machine hardly changes.
	costRounds = 9
	costSteps  = 64
	costRows   = 4096
	costKeys   = 10 // results that the measured scan keeps

	// costStride is the distance between the slots that the measured scan compares. The value is
	// typical for nodes that match a filter.
	costStride = 10
)

// scanPays reports whether comparing all visible nodes takes no longer than the given number of
// steps of a walk.
func (c *costs) scanPays(s *searcher, steps float64) bool {
	rows := float64(s.matches) + emptyRows*float64(s.limit/64)
	if c.fixed != nil {
		return rows <= steps**c.fixed
	}
	usual := stepWait * float64(s.arena.width(0))
	switch least, most := steps*usual/stepWaitSpread, steps*usual*stepWaitSpread; {
	case rows <= least:
		return true
	case rows > most:
		return false
	}
	return rows <= steps*c.get(s.graph, usual)
}

// get returns how many rows a scan compares in the time of one step. If there is no measurement, it
// returns the given number instead.
func (c *costs) get(g *Graph, usual float64) float64 {
	nodes := g.Len()
	known := c.stepRows.Load()
	if nodes >= costNodesMin && (known == nil || nodes >= 2*known.nodes) && c.measuring.TryLock() {
		known = &stepRows{rows: min(max(g.measureStep(), usual/stepWaitSpread), usual*stepWaitSpread), nodes: nodes}
		c.stepRows.Store(known)
		c.measuring.Unlock()
	}
	if known == nil {
		return usual
	}
	return known.rows
}

// measureStep returns how many times longer one step of a walk takes than scanning one row.
func (g *Graph) measureStep() float64 {
	s := acquire()
	defer s.release()
	if !s.begin(g) {
		return 0
	}
	var steps, rows [costRounds]float64
	for round := range costRounds {
		g.codec.QueryFromRow(&s.query, s.arena.code(uint32(splitmix64(uint64(round))%uint64(s.limit))))
		begin, n := time.Now(), 0
		s.start(goal{k: costSteps, depth: costSteps, ef: 4 * costSteps}, s.descend(0), 0)
		for n < costSteps && s.expand(0) {
			s.admit(0)
			n++
		}
		steps[round] = float64(time.Since(begin)) / float64(max(n, 1))

		first := splitmix64(uint64(round+costRounds)) % uint64(s.limit)
		s.candidates.reset(costKeys)
		s.slots = s.slots[:0]
		begin = time.Now()
		for i := range uint64(costRows) {
			s.slots = append(s.slots, uint32((first+i*costStride)%uint64(s.limit)))
			if len(s.slots) == scanBatch {
				s.scanFlush()
			}
		}
		s.scanEnd()
		rows[round] = float64(time.Since(begin)) / costRows
	}
	median := func(x []float64) float64 {
		slices.Sort(x)
		return x[len(x)/2]
	}
	return median(steps[:]) / max(median(rows[:]), 1e-3)
}
