package scale

import (
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/index"
)

const (
	// judgedMax is the number of queries whose true neighbors are known. With ten neighbors each,
	// they measure a recall near 0.95 to about ±0.01.
	judgedMax = 200

	// truthRows is the number of vectors that are compared with all queries at once. They fit into
	// the processor's first cache.
	truthRows = 8
)

// truth keeps the true neighbors of the first queries in each subset, while the points pass by. It
// compares each point with each query once. That costs a few percent of what a server needs to
// index the point, and the neighbors are known at every size of the collection.
type truth struct {
	queries table.Vectors
	nearest [len(subsets)][]index.Top // for each query
	rows    int                       // vectors that were compared
	waiting []float32                 // the vectors after them
}

func newTruth(c *corpus, queries int) *truth {
	t := &truth{queries: table.Vectors{Dim: c.dim}}
	for q := range queries {
		t.queries.Data = append(t.queries.Data, c.query(q)...)
	}
	for s := range t.nearest {
		t.nearest[s] = make([]index.Top, min(queries, subsets[s].judgedMax))
		for q := range t.nearest[s] {
			t.nearest[s][q].Reset(subsets[s].hitsMax)
		}
	}
	return t
}

// add takes the vector of the next row.
func (t *truth) add(vector []float32) {
	if t.waiting = append(t.waiting, vector...); len(t.waiting) == truthRows*t.queries.Dim {
		t.compare()
	}
}

// compare compares the waiting vectors with all queries.
func (t *truth) compare() {
	var buffer [truthRows]float32
	distances := buffer[:len(t.waiting)/t.queries.Dim]
	for q := range t.queries.Len() {
		index.Scan(api.Cosine, distances, t.queries.At(q), t.waiting)
		for s, tops := range t.nearest {
			if q >= len(tops) {
				continue
			}
			worst := tops[q].Worst().Distance
			for i, d := range distances {
				if d < worst && subsets[s].contains(q, t.rows+i) {
					tops[q].Offer(index.Neighbor{Slot: uint32(t.rows + i), Distance: d})
				}
			}
		}
	}
	t.rows += len(distances)
	t.waiting = t.waiting[:0]
}

// judge returns how many points a search of the given kind should find for the query q, and how
// many of them are among the hits.
func (t *truth) judge(k *kind, q int, hits []api.Hit) (found, wanted int) {
	if len(t.waiting) > 0 {
		t.compare()
	}
	nearest := t.nearest[k.subset][q].AppendSorted(nil)
	wanted = min(len(nearest), k.hits)
	for _, n := range nearest[:wanted] {
		id := idOf(int(n.Slot))
		if slices.ContainsFunc(hits, func(h api.Hit) bool { return h.ID == id }) {
			found++
		}
	}
	return found, wanted
}
