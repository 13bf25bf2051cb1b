package recall

import (
	"math"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/internal/yield"
)

// This file has the first two phases of a pass, which find the nearest points of its queries.

const (
	// A step of the scan does recallChunkWork multiplications, which take about a millisecond, but
	// compares at least recallRowsMin rows. It looks at no more than recallSlotsMax slots.
	recallChunkWork = 24 << 20
	recallRowsMin   = 16
	recallSlotsMax  = 1 << 16
	// Each query is compared with blockRows vectors at once. They stay in the processor's first
	// cache, which the queries do not fit into.
	blockRows = 8
)

// walk searches the graph for the next query, and compares all queries with the vectors that it
// finds. After the last walk, it makes the sieve.
func (p *pass) walk() error {
	k := 1 + nearestWanted(p.walked) // a query's own point does not count
	found, _, err := p.Index.Candidates(p.measurer.Stop, nil, vectorindex.Query{
		Vector:  p.queries[p.walked].vector,
		Wanted:  k,
		K:       k,
		Asked:   true,
		Ef:      max(k, api.UncalibratedEf),
		Indexed: true,
		Probe:   true,
	})
	if err != nil {
		return err
	}

	p.slots = p.slots[:0]
	for _, n := range found {
		if !p.compared.Contains(n.Slot) {
			p.compared = p.compared.Set(n.Slot)
			p.slots = append(p.slots, n.Slot)
		}
	}
	if err := p.compare(p.slots); err != nil {
		return err
	}

	p.walked++
	if p.walked == p.ranked {
		p.sieve = p.newSieve()
	}
	return nil
}

// nearestWanted returns how many nearest points of the i-th query are determined.
func nearestWanted(i int) int {
	if i%manyShare == 0 {
		return recallMany
	}
	return recallK
}

// newSieve returns a sieve that keeps the vectors that may be nearer to a query than those found so
// far, or nil.
func (p *pass) newSieve() *hnsw.Sieve {
	if p.Spec.Distance == api.Dot && p.clientQueries > 0 {
		return nil // a stored vector that resembles a query need not be near it
	}
	sieve := p.Index.NewSieve()
	if sieve == nil {
		return nil
	}

	for i := range p.ranked {
		q := &p.queries[i]
		worst := q.top.Worst().Distance
		finite := math.Abs(float64(worst)) < math.MaxFloat32 // false for NaN too
		if !finite {
			return nil
		}
		sieve.Add(q.vector, worst)
	}
	return sieve
}

// scan compares the queries with the next vectors. After the last ones, it ranks the results.
func (p *pass) scan() error {
	rowsMax := max(recallRowsMin, recallChunkWork/(p.ranked*p.Spec.Dim))
	slotsEnd := p.Shard.SlotsEnd()
	stepEnd := min(slotsEnd, p.nextSlot+recallSlotsMax)

	p.slots = p.slots[:0]
	for p.nextSlot < stepEnd {
		slot := p.nextSlot
		p.nextSlot++
		if _, ok := p.Shard.Point(slot); ok && !p.compared.Contains(slot) {
			p.slots = append(p.slots, slot)
		}
		if len(p.slots) == rowsMax {
			break
		}
	}
	if p.sieve != nil {
		p.slots = p.sieve.Keep(p.slots)
	}
	if err := p.compare(p.slots); err != nil {
		return err
	}

	if p.nextSlot < slotsEnd {
		return nil
	}
	p.scanned = true
	return p.rank()
}

// compare compares the queries with the full vectors in the given slots.
func (p *pass) compare(slots []uint32) error {
	var pace yield.Pace
	err := p.Index.Stored(slots, func(slot uint32, v []float32) error {
		pace.Next()
		point, ok := p.Shard.Point(slot)
		if !ok {
			return nil
		}

		p.block = append(p.block, truePoint{slot: slot, id: point.ID})
		p.blockVectors = append(p.blockVectors, v...)
		if len(p.block) == blockRows {
			p.compareBlock()
		}
		return nil
	})
	p.compareBlock()
	return err
}

// compareBlock compares the queries with the points in p.block, and empties it.
func (p *pass) compareBlock() {
	dim := p.Spec.Dim
	var distances [blockRows]float32
	for i := range p.queries[:p.ranked] {
		q := &p.queries[i]
		index.Scan(p.Spec.Distance, distances[:], q.vector, p.blockVectors)
		worst := q.top.Worst().Distance

		for row := range p.block {
			point := &p.block[row]
			v := p.blockVectors[row*dim:][:dim]
			if q.fromClient() && !q.stored && q.resembles(v) {
				q.stored = true
				p.storedQueries++
			}

			// Scan may round differently than a search does, or overflow. So it only preselects.
			far := distances[row] > worst && distances[row] < math.MaxFloat32
			if !far && !q.belongsTo(point.id) {
				q.top.Offer(index.Neighbor{Slot: point.slot, Distance: p.distance(q.vector, v)})
			}
		}
	}

	p.block = p.block[:0]
	p.blockVectors = p.blockVectors[:0]
}

// rank stores the nearest points of each query.
func (p *pass) rank() error {
	var sorted []index.Neighbor
	var pace yield.Pace
	for i := range p.queries[:p.ranked] {
		pace.Next()
		q := &p.queries[i]
		sorted = q.top.AppendSorted(sorted[:0])

		for _, n := range sorted {
			point, ok, err := p.comparedPoint(q, n)
			if err != nil {
				return err
			}
			if ok {
				q.nearest = append(q.nearest, truePoint{slot: n.Slot, id: point.ID, score: p.score(n.Distance)})
			}
		}
	}
	return nil
}

// score returns the score that a search gives to a hit at a distance.
func (p *pass) score(distance float32) float32 {
	return api.Finite(float64(index.Score(p.Spec.Distance, distance)))
}

// comparedPoint returns the point of a neighbor, if its slot still has the vector that was
// compared.
func (p *pass) comparedPoint(q *passQuery, n index.Neighbor) (point Point, ok bool, err error) {
	point, ok = p.Shard.Point(n.Slot)
	if !ok || point.Version <= p.through {
		return point, ok, nil
	}

	// The point has a newer version, but perhaps only its payload has changed.
	sameVector := false
	err = p.Index.Stored([]uint32{n.Slot}, func(_ uint32, v []float32) error {
		sameVector = p.distance(q.vector, v) == n.Distance
		return nil
	})
	return point, sameVector, err
}

// truePoint is a point that was compared with the queries at full precision.
type truePoint struct {
	slot  uint32
	id    api.PointID
	score float32
}
