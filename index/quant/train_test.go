package quant

import (
	"math/rand/v2"
	"testing"

	"github.com/vectord/vectord/api"
)

// TestSuitsDoesNotDependOnChance has vectors of which a share lies in small groups of near copies.
// Codes cannot rank these, but a search compares each group again.
func TestSuitsDoesNotDependOnChance(t *testing.T) {
	const dim, vectors, groupSize, samples = 32, 2400, 12, 12
	f := func(groups int, want bool) {
		t.Helper()
		for seed := range uint64(samples) {
			rng := rand.New(rand.NewPCG(seed, 0))
			sample := make([][]float32, vectors)
			for i := range sample {
				sample[i] = make([]float32, dim)
				for j := range dim {
					sample[i][j] = float32(rng.NormFloat64())
					if first := i - i%groupSize; first < i && i < groups*groupSize {
						sample[i][j] = sample[first][j] + sample[i][j]/1000
					}
				}
			}
			rng.Shuffle(vectors, func(i, j int) { sample[i], sample[j] = sample[j], sample[i] })

			s, err := Train(api.Euclid, dim, sample)
			if err != nil {
				t.Fatal(err)
			}
			if got := s.Suits(sample); got != want {
				t.Errorf("%d groups, seed %d: got %t, want %t", groups, seed, got, want)
			}
		}
	}
	f(3, true)   // about 1 % of the queries miss their nearest neighbor
	f(24, false) // about 8 %
}
