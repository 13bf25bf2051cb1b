package simd

import (
	"fmt"
	"math"
	"strings"
	"testing"
)

func TestWrongLevelsAreSwitchedOff(t *testing.T) {
	type kernel func(x []float32) []float32
	type kernels map[Level]kernel // of one package; other levels return x
	f := func(chosen, want Level, faults string, packages ...kernels) {
		t.Helper()
		v := verifier{chosen: &chosen, levels: []Level{Go, AVX2, AVX512, VNNI}}
		for _, p := range packages {
			v.verify(func(t *Trial) {
				x := t.Floats(3)
				if k := p[chosen]; k != nil {
					x = k(x)
				}
				Record(t, "copy", 0.01, x...)
			})
		}
		if got := fmt.Sprint(v.faults); chosen != want || !strings.Contains(got, faults) {
			t.Errorf("%s is in use after %s, want %s after %q", chosen, got, want, faults)
		}
	}
	plus := func(e float64) kernel {
		return func(x []float32) []float32 { return append(x[:2], x[2]+float32(e)) }
	}
	wrong := plus(0.02)
	f(VNNI, VNNI, "[]", kernels{VNNI: plus(0.005)})
	f(VNNI, AVX512, "kernels for avx512vnni: copy: result 2 is", kernels{VNNI: wrong})
	f(VNNI, AVX512, "is NaN", kernels{VNNI: plus(math.NaN())})
	f(VNNI, AVX512, "2 results, but 3", kernels{VNNI: func(x []float32) []float32 { return x[:2] }})
	f(VNNI, AVX512, "copy: runtime error", kernels{VNNI: func(x []float32) []float32 { return x[:4] }})
	f(VNNI, Go, "kernels for avx2", kernels{VNNI: wrong, AVX512: wrong, AVX2: wrong})
	f(AVX2, AVX2, "[]", kernels{VNNI: wrong})
	// The second package leads to a level at which the first one is wrong.
	f(VNNI, AVX2, "kernels for avx512:", kernels{AVX512: wrong}, kernels{VNNI: wrong})
}
