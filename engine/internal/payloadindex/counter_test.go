package payloadindex

import (
	"math/rand/v2"
	"testing"

	"github.com/RoaringBitmap/roaring/v2"
)

func TestCounter(t *testing.T) {
	seed := rand.Uint64()
	random := rand.New(rand.NewPCG(seed, 0))
	const slots, counted = 100, 90
	among := roaring.New()
	among.AddRange(0, counted)
	for n := 1; n <= 20; n++ {
		c, counts := newCounter(n, among), [slots]int{}
		for range 2 * n {
			set := roaring.New()
			for slot := range slots {
				if random.IntN(2) == 0 {
					set.AddInt(slot)
					counts[slot]++
				}
			}
			c.clone().add(among) // must not change c
			c.add(set)
		}
		for slot, count := range counts {
			if want := count >= n && slot < counted; c.reached.ContainsInt(slot) != want {
				t.Fatalf("seed %d: slot %d is in %d sets, and %d are needed: want %t", seed, slot, count, n, want)
			}
		}
	}
}
