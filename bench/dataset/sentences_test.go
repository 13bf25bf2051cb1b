package dataset

import (
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/index"
)

// TestSentencesResembleEmbeddings checks the similarity of neighbors. Clusters that are far apart
// would fail it, and so would vectors without any structure.
func TestSentencesResembleEmbeddings(t *testing.T) {
	const dim, points, queries = 384, 10_000, 50
	s := NewSentences(dim)
	base := table.Vectors{Dim: dim, Data: make([]float32, points*dim)}
	for row := range points {
		s.Vector(base.At(row), uint64(row))
	}
	query, distances := make([]float32, dim), make([]float32, points)
	s.Vector(query, 7)
	if !slices.Equal(query, base.At(7)) {
		t.Error("the same number gives another vector")
	}
	similarity := map[int]float32{1: 0, 20: 0, 200: 0, points / 2: 0}
	for q := range queries {
		s.Vector(query, uint64(points+q))
		index.Scan(api.Cosine, distances, query, base.Data)
		slices.Sort(distances)
		for rank := range similarity {
			similarity[rank] -= distances[rank-1] / queries
		}
	}
	for rank, want := range map[int]float32{1: 0.6, 20: 0.41, 200: 0.28, points / 2: 0.06} {
		if got := similarity[rank]; got < want-0.08 || got > want+0.08 {
			t.Errorf("neighbor %d has the similarity %.2f, and about %.2f among real sentences", rank, got, want)
		}
	}
}
