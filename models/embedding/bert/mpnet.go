package bert

import (
	"math"
	"math/bits"
)

// MPNet (Song et al., NeurIPS 2020) adds a learned bias to the attention score of two tokens. The
// bias depends on the head and on the distance between the tokens. Similar distances share a
// bucket.
const (
	distanceBiases = "encoder.relative_attention_bias.weight"
	buckets        = 32 // the first half is for keys before the query, the second for keys after it
	exactBuckets   = 8  // smaller distances have a bucket each
)

// bucketOf returns the bucket for the position of a key minus the position of a query. Beyond
// exactBuckets, a new bucket begins whenever the square of the distance doubles.
func bucketOf(distance int) int {
	half := 0
	if distance > 0 {
		half = buckets / 2
	}
	n := max(distance, -distance)
	if n < exactBuckets {
		return half + n
	}
	return half + min(exactBuckets+bits.Len(uint(n*n/(exactBuckets*exactBuckets)))-1, buckets/2-1)
}

// biases has a row for each head, with the bias of each distance from 1-Longest to Longest-1. The
// biases are multiplied by the number by which softmax divides the scores.
type biases [][]float32

// of returns the biases of a query for the keys at the positions 0 to keys-1.
func (b biases) of(head, query, keys int) []float32 {
	return b[head][len(b[head])/2-query:][:keys]
}

func (r *reader) biases(c *Config) biases {
	table := r.floats(distanceBiases, buckets, c.Heads)
	if r.err != nil {
		return nil
	}
	b, scale := make(biases, c.Heads), float32(math.Sqrt(float64(c.Size/c.Heads)))
	for head := range b {
		for distance := 1 - c.Longest(); distance < c.Longest(); distance++ {
			b[head] = append(b[head], scale*table[bucketOf(distance)*c.Heads+head])
		}
	}
	return b
}
