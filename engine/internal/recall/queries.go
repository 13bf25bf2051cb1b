package recall

import (
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/yield"
)

// This file chooses the queries of a pass.

const (
	// A query counts as a stored vector if their squared distance is at most resemblance times its
	// squared length. If 1/storedShare of the clients' queries are stored vectors, they say too little
	// about new ones.
	resemblance = 1e-3
	storedShare = 10

	// sampleTries bounds how many random slots are tried for each vector of a sample.
	sampleTries = 20
)

// passQuery is a query with the points nearest to it.
type passQuery struct {
	vector  []float32
	top     index.Top   // the nearest slots so far
	nearest []truePoint // the nearest first; set when the scan ends

	// id names the point to which the vector belongs. This point does not count as one of the nearest
	// points. id is nil for the query of a client.
	id   *api.PointID
	slot uint32 // of that point

	// For the query of a client:
	squaredLength float32
	stored        bool // it resembles the vector of a point
}

// fromClient reports whether a client has sent the query. Otherwise it is the vector of a point.
func (q *passQuery) fromClient() bool { return q.id == nil }

// belongsTo reports whether the query is the vector of the given point.
func (q *passQuery) belongsTo(id api.PointID) bool { return q.id != nil && *q.id == id }

// resembles reports whether v is the query's vector, or nearly. If a text is embedded twice, the
// last digits often differ.
func (q *passQuery) resembles(v []float32) bool {
	allowance := resemblance * q.squaredLength
	for i, x := range q.vector {
		allowance -= (x - v[i]) * (x - v[i])
		if allowance < 0 {
			return false
		}
	}
	return true
}

// addOwnQueries adds queries that are vectors of the shard itself, and sets p.ranked.
func (p *pass) addOwnQueries(seed uint64) error {
	ownRanked := sampleSize(p.Spec.Dim)
	if p.clientQueries > 0 {
		ownRanked = min(ownRanked, recallQueriesMin)
	}
	selves := min(selfSample, sampleBytesMax/(4*p.Spec.Dim))

	rng := rand.New(rand.NewPCG(uint64(p.Shard.ID()), seed))
	points := p.samplePoints(rng, max(ownRanked, selves))
	slots := slices.Sorted(maps.Keys(points))

	var pace yield.Pace
	err := p.Index.Stored(slots, func(slot uint32, v []float32) error {
		pace.Next()
		if now, ok := p.Shard.Point(slot); ok && now == points[slot] {
			p.queries = append(p.queries, passQuery{vector: slices.Clone(v), slot: slot, id: &now.ID})
		}
		return nil
	})
	if err != nil {
		return err
	}

	own := p.queries[p.clientQueries:]
	if len(own) == 0 {
		return errFewQueries
	}

	// Shuffle, because the vectors were read in the order of their slots.
	rng.Shuffle(len(own), func(i, j int) { own[i], own[j] = own[j], own[i] })
	p.ranked = min(p.clientQueries+ownRanked, len(p.queries))
	return nil
}

// samplePoints returns up to size random points, by their slots.
func (p *pass) samplePoints(rng *rand.Rand, size int) map[uint32]Point {
	slotsEnd := p.Shard.SlotsEnd()
	if slotsEnd == 0 {
		return nil
	}

	points := map[uint32]Point{}
	for range size * sampleTries {
		slot := rng.Uint32N(slotsEnd)
		if point, ok := p.Shard.Point(slot); ok {
			points[slot] = point
		}
		if len(points) == size {
			break
		}
	}
	return points
}
