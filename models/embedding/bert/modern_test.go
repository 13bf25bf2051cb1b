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

// TestWork uses the shape of granite-embedding-small-english-r2. A token of a text of 8,000 was
// measured to take 4.3 times as long as one of a passage.
func TestWork(t *testing.T) {
	m := Model{config: Config{Size: 384, Inner: 1536, Modern: &Modern{GlobalEvery: 3}}}
	f := func(tokens, least, most int) {
		t.Helper()
		if got := m.Work(Text{Tokens: make([]uint32, tokens)}); got < least || got > most {
			t.Errorf("%d tokens count as %d, want %d to %d", tokens, got, least, most)
		}
	}
	f(12, 12, 12)
	f(8000, 4*8000, 5*8000)
	m.config.Modern = nil
	f(512, 512, 512)
}
