package affinity

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

const testMargin = 0.02

type testAgent struct {
	id     int
	tags   []string
	active bool
}

// Suits implements Agent.
func (a *testAgent) Suits(tags []string, _ string, _ int64) (suits, active bool) {
	suits = len(tags) == 0 || slices.Equal(tags, a.tags)
	return suits, suits && a.active
}

// manyAgents returns the agents of a queue. Most have one vector of the given size. Some have none,
// several, or one of another size. Some vectors are close to an axis, where quantized codes are
// least accurate.
func manyAgents(n, size int, seed uint64) (Agents[*testAgent], *rand.Rand) {
	rng := rand.New(rand.NewPCG(seed, 1))
	of := Agents[*testAgent]{}
	for i := range n {
		vectors := [][]float32{}
		for range []int{1, 1, 1, 1, 0, 3}[i%6] {
			vectors = append(vectors, randomVector(rng, size))
		}
		if i%7 == 0 {
			axis := make([]float32, size)
			axis[rng.IntN(size)], axis[rng.IntN(size)] = 1, 0.1
			axis, _ = Normalize(axis)
			vectors = append(vectors, axis)
		}
		if i%11 == 0 { // registered before the queue's vector size was known
			vectors = [][]float32{randomVector(rng, size+1)}
		}
		// Few agents are active in the first half of each thousand, and all in the second half.
		a := &testAgent{id: i, active: i%40 == 0 || i%1000 > 500}
		if i%5 == 0 {
			a.tags = []string{"gpu"}
		}
		of.Add(a, describe(nil, nil, vectors))
	}
	of.Finish(size, testMargin, true)
	return of, rng
}

func randomVector(rng *rand.Rand, size int) []float32 {
	v := make([]float32, size)
	for i := range v {
		v[i] = float32(rng.NormFloat64())
	}
	v, _ = Normalize(v)
	return v
}

// TestCodesMissNobody checks that a search by quantized codes finds the same agents as an exact
// search.
func TestCodesMissNobody(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	for _, size := range []int{1, 2, 3, 16, 100, 1024} {
		of, rng := manyAgents(2_000, size, seed)
		exact := Agents[*testAgent]{List: of.List, descriptions: of.descriptions}
		for i := range 40 {
			v := randomVector(rng, size)
			if i%2 == 0 { // close to some agent
				if near := of.descriptions[rng.IntN(len(of.List))].exact; len(near) > 0 && len(near[0]) == size {
					v = near[0]
				}
			}
			tags := []string{"gpu"}[:i%4/3]
			r := &Request[*testAgent]{Reading: Reading{Vector: v}, Tags: tags}
			got, want := of.Nearest(r), exact.Nearest(r)
			if !reflect.DeepEqual(got.Similars, want.Similars[:min(len(want.Similars), similarsOfMany)]) || got.First != want.First {
				t.Fatalf("size %d, tags %v: the nearest are %v at %v, want %v at %v", size, tags, got.Similars,
					got.First, want.Similars, want.First)
			}
			near := map[*testAgent]bool{}
			for _, s := range got.Similars {
				near[s.Agent] = true
			}
			if got.Around != nil {
				for a := range got.Around.All {
					near[a] = true
				}
			}
			for i, a := range of.List {
				if suits, _ := a.Suits(tags, "", 0); suits &&
					Similarity(v, of.descriptions[i].exact) >= got.First.Similarity-testMargin && !near[a] {
					t.Fatalf("size %d, tags %v: agent %d is missing, which is near enough", size, tags, a.id)
				}
			}
		}
	}
}

func BenchmarkNearest(b *testing.B) {
	of, rng := manyAgents(10_000, 256, 1)
	tasks := make([][]float32, 100)
	for i := range tasks {
		tasks[i] = randomVector(rng, 256)
	}
	exact := Agents[*testAgent]{List: of.List, descriptions: of.descriptions}
	few := Agents[*testAgent]{List: of.List[:60], descriptions: of.descriptions[:60]}
	for name, of := range map[string]*Agents[*testAgent]{"codes": &of, "exact": &exact, "few": &few} {
		b.Run(name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				of.Nearest(&Request[*testAgent]{Reading: Reading{Vector: tasks[i%len(tasks)]}})
			}
		})
	}
	b.Run("make", func(b *testing.B) {
		for b.Loop() {
			newCodes(of.descriptions, 256)
		}
	})
	b.Run("register", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			describe(nil, nil, tasks[:1])
		}
	})
}
