package classify

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/viterin/vek/vek32"
)

const size = 48

// world makes vectors around a center for each class. All of them share a direction with the weight
// common, as with models to which all texts are similar.
type world struct {
	rng     *rand.Rand
	centers [][]float32
	common  float32
}

func newWorld(classes int, common float32) *world {
	w := &world{rng: rand.New(rand.NewPCG(1, 2)), common: common}
	for range classes {
		w.centers = append(w.centers, w.random())
	}
	return w
}

func (w *world) random() []float32 {
	v := make([]float32, size)
	for i := 1; i < size; i++ {
		v[i] = float32(w.rng.NormFloat64())
	}
	return vek32.DivNumber(v, vek32.Norm(v))
}

func (w *world) near(center []float32, noise float32) []float32 {
	v := vek32.Add(center, vek32.MulNumber(w.random(), noise))
	v = vek32.DivNumber(v, vek32.Norm(v))
	v[0] = w.common
	return vek32.DivNumber(v, vek32.Norm(v))
}

// train returns a classifier with the given number of examples for each class.
func (w *world) train(t testing.TB, noise float32, counts ...int) *Classifier {
	var examples []Example
	for class, n := range counts {
		for range n {
			examples = append(examples, Example{Vector: w.near(w.centers[class], noise), Class: class, Sample: true})
		}
	}
	return train(t, len(counts), examples...)
}

func train(t testing.TB, classes int, examples ...Example) *Classifier {
	t.Helper()
	c, err := Train(t.Context(), examples, classes)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestInvert(t *testing.T) {
	for _, n := range []int{1, 2, blockRows, 2*blockRows + 5} {
		w := newWorld(n, 0)
		m, inverse := make([][]float32, n), make([][]float32, n)
		for i, a := range w.centers {
			for _, b := range w.centers {
				m[i] = append(m[i], vek32.Dot(a, b))
			}
			m[i][i] += ridge
			inverse[i] = slices.Clone(m[i])
			clear(inverse[i][i+1:])
		}
		if err := invert(t.Context(), inverse); err != nil {
			t.Fatal(err)
		}
		for i := range n {
			for j := range n {
				product := vek32.Dot(m[i], inverse[j])
				if i == j {
					product--
				}
				if !(math.Abs(float64(product)) < 1e-3) {
					t.Fatalf("size %d: element %d, %d of the product is off by %v", n, i, j, product)
				}
			}
		}
	}
}

// TestModelDoesNotMatter checks that the scores hardly change if all vectors move close together.
func TestModelDoesNotMatter(t *testing.T) {
	scores := func(common float32) []float32 {
		w := newWorld(3, common)
		return w.train(t, 1, 8, 8, 8).Classify(w.near(w.centers[1], 1), "").Scores
	}
	wide, narrow := scores(0), scores(3)
	if vek32.ArgMax(wide) != 1 || vek32.Distance(wide, narrow) > 0.01 {
		t.Errorf("the scores are %v, and %v with similar vectors", wide, narrow)
	}
}

// TestWordsDecide has examples that the vectors cannot tell apart.
func TestWordsDecide(t *testing.T) {
	v := newWorld(1, 0).centers[0]
	c := train(t, 2, Example{Text: "restarting falcon fails", Vector: v}, Example{Text: "restarting osprey fails", Vector: v, Class: 1},
		Example{Text: "from euro to dollar", Vector: v}, Example{Text: "from dollar to euro", Vector: v, Class: 1})
	f := func(text string, want int) {
		t.Helper()
		if scores := c.Classify(v, text).Scores; scores[want] < scores[1-want]+0.05 {
			t.Errorf("%q has the scores %v, want class %d", text, scores, want)
		}
	}
	f("Falcons are down", 0)
	f("is Osprey down?", 1)
	f("euro to dollar", 0)
	f("dollar to euro", 1)
}

// TestSmallClassKeepsItsTexts checks that a class with many examples does not take the texts of one
// with few.
func TestSmallClassKeepsItsTexts(t *testing.T) {
	w := newWorld(2, 0)
	c, right := w.train(t, 2, 1, 16), 0
	for range 200 {
		if vek32.ArgMax(c.Classify(w.near(w.centers[0], 2), "").Scores) == 0 {
			right++
		}
	}
	if right < 60 {
		t.Errorf("the small class gets %d of its 200 texts", right)
	}
}

func TestUnfit(t *testing.T) {
	f := func(common float32, perClass, unrelatedMin, unrelatedMax int) {
		t.Helper()
		w := newWorld(20, common)
		c, proper, unrelated := w.train(t, 0.9, slices.Repeat([]int{perClass}, 20)...), 0, 0
		count := func(n *int, center []float32) {
			if r := c.Classify(w.near(center, 0.9), ""); r.Unfit(vek32.ArgMax(r.Scores)) {
				*n++
			}
		}
		for i := range 200 {
			count(&proper, w.centers[i%20])
			count(&unrelated, w.random())
		}
		if proper > 20 || unrelated < unrelatedMin || unrelated > unrelatedMax {
			t.Errorf("common %v, %d examples a class: of 200 each, %d proper texts and %d others are unfit", common, perClass, proper, unrelated)
		}
	}
	f(0, 8, 150, 200)
	f(3, 8, 150, 200)
	f(0, samplesOfClassMin-1, 0, 0)
}

func TestTrainStops(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Train(ctx, []Example{{Vector: []float32{1}}}, 1); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func BenchmarkTrain(b *testing.B) {
	for b.Loop() {
		newWorld(100, 0).train(b, 1, slices.Repeat([]int{ExamplesMax / 100}, 100)...)
	}
}
