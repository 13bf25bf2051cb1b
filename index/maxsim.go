package index

import (
	"fmt"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
)

// MaxSim compares a tile of stored rows with one row of the query after the other, so the tile is
// read from memory once. Meanwhile it prefetches the next tile.
const (
	tileBytes    = 24 << 10 // fits in the L1 cache
	tileRowsStep = 12       // the kernels compare three or four rows at a time
	tileRowsMax  = 16 * tileRowsStep
	queryRowsMax = 128 // rows of the query that share one pass over the stored rows
)

// MaxSim returns the distance between two multivectors, whose rows have dim components: the sum,
// over all rows of the query, of the distance to the nearest stored row (Khattab and Zaharia,
// "ColBERT", SIGIR 2020). It gives the same bits as two loops around FiniteDistanceFunc(d), except
// that a sum that overflows becomes the nearest finite float32. It panics if d is not valid, or
// unless both multivectors consist of one or more whole rows.
func MaxSim(d api.Distance, dim int, query, stored []float32) float32 {
	if dim <= 0 || len(query) == 0 || len(query)%dim != 0 || len(stored) == 0 || len(stored)%dim != 0 {
		panic(fmt.Sprintf("index: multivectors of %d and %d components in rows of %d", len(query), len(stored), dim))
	}
	tileRows := min(max(tileBytes/(4*dim)/tileRowsStep, 1)*tileRowsStep, tileRowsMax)
	var distances [tileRowsMax]float32
	var room [queryRowsMax]float32
	var sum float32
	for rows := range slices.Chunk(query, queryRowsMax*dim) {
		nearest := room[:len(rows)/dim]
		for i := range nearest {
			nearest[i] = math.MaxFloat32
		}
		for rest := stored; len(rest) > 0; {
			tile := rest[:min(len(rest), tileRows*dim)]
			rest = rest[len(tile):]
			ahead, share := rest[:min(len(rest), len(tile))], len(tile)/len(nearest)+1
			distances := distances[:len(tile)/dim]
			for i := range nearest {
				ahead = prefetchSome(ahead, share)
				row := rows[i*dim:][:dim]
				Scan(d, distances, row, tile)
				nearest[i] = least(d, nearest[i], distances, row, tile)
			}
		}
		for _, distance := range nearest {
			sum += distance
		}
	}
	return api.Finite(float64(sum))
}

// least returns the smallest of nearest and the distances from q to the rows. It computes a
// distance again if it has overflowed.
func least(d api.Distance, nearest float32, distances, q, rows []float32) float32 {
	for i, distance := range distances {
		if !(distance >= nearest && distance <= math.MaxFloat32) { // rarely true
			nearest = min(nearest, finite(d, distance, q, rows[i*len(q):][:len(q)]))
		}
	}
	return nearest
}
