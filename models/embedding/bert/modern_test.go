package bert

import (
	"math"
	"testing"
)

func TestSiLU(t *testing.T) {
	for x := -100.0; x < 100; x += 0.0013 {
		got := []float32{float32(x)}
		silu(got)
		if want := x / (1 + math.Exp(-x)); math.Abs(float64(got[0])-want) > 0.0005 {
			t.Fatalf("silu(%g) is %g, want %g", x, got[0], want)
		}
	}
}
