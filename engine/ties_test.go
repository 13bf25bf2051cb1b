package engine

import (
	"context"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/vectord/vectord/api"
)

// TestPagesOfEqualScores reads all points page by page from tables in which most scores are equal.
// The pages must contain each point once, ordered by score and then by id. All points were written
// several times and in random order, so their slots are in no order.
func TestPagesOfEqualScores(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	r := rand.New(rand.NewPCG(seed, 0))
	words := func(weight float32) api.Vector {
		return api.Vector{Kind: api.SparseVector, Indices: []uint32{7}, Values: []float32{weight}}
	}
	for name, threshold := range map[string]int{"no-graph": 10_000, "graph": 100} {
		t.Run(name, func(t *testing.T) {
			b := &recallBench{replica: newReplica(t)}
			defer b.close()
			b.serve()
			config := api.DefaultCollectionConfig(2, api.Euclid)
			config.Params.SparseVectors = map[string]api.SparseParams{"words": {}}
			config.Optimizer.IndexingThreshold = threshold
			if err := b.engine.CreateCollection(context.Background(), "c", config); err != nil {
				t.Fatal(err)
			}
			const n = 600
			for range 3 {
				op := api.Operation{Kind: api.OpUpsert}
				for _, id := range r.Perm(n) {
					op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(id)), Vectors: api.Vectors{
						{Vector: api.Vector{Values: []float32{float32(id % 3), 1}}},
						{Name: "words", Vector: words(float32(id%3 + 1))},
					}})
				}
				b.write(op)
				b.settle()
			}
			for _, q := range []api.Query{
				{Nearest: api.Near([]float32{0, 1}), Params: api.SearchParams{Exact: threshold == 100}},
				{Nearest: &api.Example{Vector: words(-1)}, Using: "words"},
			} {
				q.Limit = 1 + r.IntN(50)
				var ids, want []api.PointID
				for ; q.Offset < n; q.Offset += q.Limit {
					for _, hit := range b.search(q) {
						ids = append(ids, hit.ID)
					}
				}
				for value := range 3 {
					for id := value; id < n; id += 3 {
						want = append(want, api.NumberID(uint64(id)))
					}
				}
				if !reflect.DeepEqual(ids, want) {
					t.Errorf("%q, exact %v, pages of %d, seed %d:\n%v, want\n%v", q.Using, q.Params.Exact, q.Limit, seed, ids, want)
				}
			}
		})
	}
}
