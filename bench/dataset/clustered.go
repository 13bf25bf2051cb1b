// Package dataset generates vectors for benchmarks. Package importer/table reads real ones.
package dataset

import (
	"io"
	"math/rand/v2"

	"github.com/vectord/vectord/api"
)

// clusterPoints is the approximate number of vectors per center.
const clusterPoints = 500

// Clustered generates vectors that form clusters, like embeddings do. It replaces real data if no
// data set has the right number of vectors and the right dimension. The same arguments always
// result in the same vectors.
type Clustered struct {
	rng     *rand.Rand
	centers [][]float32
	left    int
	row     uint64
	vector  []float32
}

// NewClustered returns a reader of n vectors with dim components.
func NewClustered(seed uint64, n, dim int) *Clustered {
	c := &Clustered{rng: rand.New(rand.NewPCG(seed, uint64(dim))), left: n, vector: make([]float32, dim)}
	c.centers = make([][]float32, 1+n/clusterPoints)
	for i := range c.centers {
		c.centers[i] = make([]float32, dim)
		for j := range c.centers[i] {
			c.centers[i][j] = float32(c.rng.NormFloat64())
		}
	}
	return c
}

// Next implements table.Reader.
func (c *Clustered) Next() (api.Point, error) {
	if c.left == 0 {
		return api.Point{}, io.EOF
	}
	c.left--
	center := c.centers[c.rng.IntN(len(c.centers))]
	for i := range c.vector {
		c.vector[i] = center[i] + float32(c.rng.NormFloat64())
	}
	c.row++
	return api.Point{ID: api.NumberID(c.row - 1), Vectors: api.Unnamed(c.vector)}, nil
}
