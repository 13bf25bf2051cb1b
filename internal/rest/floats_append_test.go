package rest

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/go-json-experiment/json/jsontext"
)

// TestAppend compares the output with that of the JSON package, for random floats of all
// sizes, short decimals, and neighbors of both.
func TestAppend(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	rng := rand.New(rand.NewPCG(seed, 0))
	quick := 0
	for range 100_000 {
		x := float32(rng.NormFloat64() * math.Pow(10, -float64(rng.IntN(6))))
		if rng.IntN(3) == 0 {
			x = float32(rng.IntN(20_000)-10_000) / float32(math.Pow(10, float64(rng.IntN(8))))
		}
		if rng.IntN(4) == 0 {
			x = math.Nextafter32(x, float32(rng.NormFloat64()))
		}
		want := string(jsontext.AppendFloat(nil, float64(x), 32))
		if got := string(AppendFloat(nil, x)); got != want {
			t.Fatalf("seed %d: %b is written as %s, want %s", seed, x, got, want)
		}
		if _, ok := appendFraction(nil, x); ok {
			quick++
		}
	}
	if quick < 50_000 {
		t.Errorf("only %d of 100,000 numbers were written the quick way", quick)
	}
}

func BenchmarkAppend(b *testing.B) {
	rng := rand.New(rand.NewPCG(1, 0))
	v := make([]float32, 384)
	for i := range v {
		v[i] = float32(rng.NormFloat64() / 20)
	}
	var dst []byte
	for b.Loop() {
		dst = AppendFloats(dst[:0], v)
	}
	b.SetBytes(int64(len(dst)))
}
