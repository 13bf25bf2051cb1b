package examples

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
)

func example(n int, trade api.TradeID, source api.ExampleSource, notFor ...api.TradeID) *affinity.Learned {
	return &affinity.Learned{Vector: []float32{1}, RoutingExample: api.RoutingExample{TaskID: api.TaskID{byte(n >> 8), byte(n), 1},
		Text: fmt.Sprint("text ", n), Source: source, TradeID: trade, NotFor: notFor, LearnedAt: api.Timestamp(n / 10)}}
}

func learn(t *testing.T, s *Queue, e *affinity.Learned, wantAdded bool, wantRemoved ...int) {
	t.Helper()
	var want []api.TaskID
	for _, n := range wantRemoved {
		want = append(want, example(n, 0, "").TaskID)
	}
	if added, removed := s.Learn(e); added != wantAdded || !slices.Equal(removed, want) {
		t.Fatalf("%+v: added %t and removed %v, want %t and %v", e.RoutingExample, added, removed, wantAdded, want)
	}
}

func TestFullTrade(t *testing.T) {
	var s Queue
	learn(t, &s, example(0, 1, api.ExampleReassigned), true)
	for n := 1; n < api.MaxTradeExamples; n++ {
		learn(t, &s, example(n, 1, api.ExampleCompleted), true)
	}
	learn(t, &s, example(100, 1, api.ExampleCompleted), false)
	learn(t, &s, example(101, 1, api.ExampleHandedBack, 2), true, 1) // the older correction stays
	learn(t, &s, example(102, 2, api.ExampleCompleted), true)
}

func TestSameText(t *testing.T) {
	var s Queue
	again := func(n int, trade api.TradeID, source api.ExampleSource, notFor ...api.TradeID) *affinity.Learned {
		e := example(n, trade, source, notFor...)
		e.Text = "the same"
		return e
	}
	learn(t, &s, again(1, 1, api.ExampleReassigned), true)
	learn(t, &s, again(2, 2, api.ExampleCompleted), false)
	learn(t, &s, again(3, 0, api.ExampleHandedBack, 2), false)
	learn(t, &s, again(4, 0, api.ExampleHandedBack, 1), true, 1)
	if !s.Of("").HandsBack(1) || s.Of("").HandsBack(2) {
		t.Errorf("trade 1 hands back: %t, trade 2: %t", s.Of("").HandsBack(1), s.Of("").HandsBack(2))
	}
	s.Remove(example(4, 0, "").TaskID)
	if s.Of("").HandsBack(1) || s.Len() != 0 {
		t.Errorf("%d examples are left, and trade 1 hands back: %t", s.Len(), s.Of("").HandsBack(1))
	}
}

// TestBoundsAndRestarts fills a Queue beyond its limits. A copy that is restored again and again
// must decide the same.
func TestBoundsAndRestarts(t *testing.T) {
	for _, size := range []int{1, 32768} {
		var s, restored Queue
		rng, vector := rand.New(rand.NewPCG(1, 1)), make([]float32, size)
		for n := range 2 * api.MaxExamplesPerTags {
			source := []api.ExampleSource{api.ExampleCompleted, api.ExampleReassigned}[rng.IntN(2)]
			e := example(n, api.TradeID(1+rng.IntN(60+n/100)), source)
			e.Vector = vector
			s.Learn(e)
			restored.Learn(e)
			if n%500 == 0 {
				all := restored.All()
				restored = Queue{}
				for _, e := range slices.Backward(all) {
					restored.Restore(e)
				}
			}
		}
		if want := min(api.MaxExamplesPerTags, componentsMax/size); s.Len() != want {
			t.Errorf("%d examples with %d components, want %d", s.Len(), size, want)
		}
		if !slices.Equal(s.All(), restored.All()) {
			t.Errorf("with %d components, a restored set has other examples", size)
		}
		if s.Limit() == "" {
			t.Errorf("with %d components, the full queue names no limit", size)
		}
		if n := s.Of("").counts[61]; n == 0 {
			t.Errorf("with %d components, a trade that came late has no examples", size)
		}
	}
}

// TestLoudTenantsLeaveTheQuietOne fills a Queue with the examples of other tags.
func TestLoudTenantsLeaveTheQuietOne(t *testing.T) {
	var q Queue
	tagged := func(n int, tag string) *affinity.Learned {
		e := example(n, api.TradeID(1+n%100), api.ExampleReassigned)
		e.Tags, e.Text = []string{tag}, fmt.Sprint("text ", n%api.MaxExamplesPerTags)
		return e
	}
	for n := range 10 {
		learn(t, &q, tagged(n, "quiet"), true)
	}
	if limit := q.Limit(); limit != "" {
		t.Errorf("a small queue names the limit %q", limit)
	}

	for n := 10; n < 6*api.MaxExamplesPerTags; n++ {
		q.Learn(tagged(n, fmt.Sprint("loud", n/api.MaxExamplesPerTags)))
	}
	if q.Len() != api.MaxQueueExamples || q.Of("quiet").Len() != 10 {
		t.Errorf("got %d examples, %d of the quiet tenant, want %d and 10", q.Len(), q.Of("quiet").Len(), api.MaxQueueExamples)
	}
}
