package affinity

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/classify"
)

// described returns the description of an agent with these vectors, which need not have length 1.
func described(texts []string, vectors ...[]float32) *Description {
	for i := range vectors {
		vectors[i], _ = Normalize(vectors[i])
	}
	return describe(texts, texts, vectors)
}

func agentsOf(descriptions ...*Description) *Agents[*testAgent] {
	of := &Agents[*testAgent]{}
	for i, d := range descriptions {
		of.Add(&testAgent{id: i, active: true}, d)
	}
	of.Finish(SizeOf(descriptions[0].exact), 0.05, false)
	return of
}

func TestAlike(t *testing.T) {
	type v = []float32
	// f compares the first two agents, for a task in the direction of the first axis.
	f := func(want bool, agents ...*Description) {
		t.Helper()
		if got := agentsOf(agents...).Tolerance.Alike(agents[0], agents[1], v{1, 0, 0, 0}); got != want {
			t.Errorf("alike: %t, want %t", got, want)
		}
	}
	own := func(vectors ...v) *Description { return described(nil, vectors...) }
	f(true, own(v{1, 0, 0, 0}), own(v{1, 0.4, 0, 0}), own(v{0, 0, 1, 0}))
	f(true, own(v{1, 0, 0, 0}), own(v{1, 0.4, 0, 0})) // nothing shows that they are different trades
	f(false, own(v{1, 0, 0, 0}), own(v{1, 0.6, 0, 0}), own(v{0, 0, 1, 0}))
	f(false, own(v{1, 0, 0, 0}), own(v{1, 0.4, 0, 0}), own(v{1, 0, 0.6, 0})) // to this model, all is similar
	f(true, own(v{1, 0, 0, 0}, v{0, 1, 0, 0}), own(v{1, 0, 0, 0}, v{0, 0, 1, 0}))
	f(false, own(v{1, 1, 0, 0}, v{0, 0, 0, 1}), own(v{1, 0, 1, 0}, v{0, 0, 0, 1}))
}

func TestTradeOutlivesItsAgents(t *testing.T) {
	x, y := []float32{1, 0}, []float32{0, 1}
	before := described([]string{"bills", "refunds"}, x)
	e := &api.RoutingExample{TradeID: before.Trade, Description: before.Summary}
	f := func(want int, agents ...*Description) {
		t.Helper()
		if got := agentsOf(agents...).Heir(e); want < 0 && got != 0 || want >= 0 && got != agents[want].Trade {
			t.Errorf("the example counts for trade %v, want that of agent %d", got, want)
		}
	}
	other, extended := described([]string{"bugs"}, y), described([]string{"bills", "refunds", "taxes"}, x)
	f(1, extended, described([]string{"refunds", "bills"}, y))
	f(1, other, extended)
	f(-1, other)
	f(-1, extended, described([]string{"bills"}, x))
	if want := "01f058e196346023"; before.Trade.String() != want { // stored examples depend on it
		t.Errorf("the id of the trade is %v, want %s", before.Trade, want)
	}
}

func TestModelJudgesOnlyTheExampleThatItSaw(t *testing.T) {
	bills, bugs := described(nil, []float32{1, 0}), described(nil, []float32{0, 1})
	handedBack := api.RoutingExample{Text: "a bug in a bill", NotFor: []api.TradeID{bills.Trade}}
	m, err := agentsOf(bills, bugs).Train(t.Context(), Training{Learned: []*Learned{{handedBack, []float32{1, 0}}}})
	if err != nil {
		t.Fatal(err)
	}

	if trade, ok := m.Heir(&handedBack); trade != 0 || !ok {
		t.Errorf("the task that was only handed back: trade %v, known: %t", trade, ok)
	}
	completed := handedBack
	completed.TradeID = bugs.Trade
	if trade, ok := m.Heir(&completed); ok {
		t.Errorf("the model gives trade %v to an example that is newer than it", trade)
	}
}

// TestTrainingIsBounded has more texts than a classifier takes. Each trade must get its share.
func TestTrainingIsBounded(t *testing.T) {
	lists := make([][]candidate, 3)
	for class, n := range []int{2 * classify.ExamplesMax, 1, 100} {
		for range n {
			lists[class] = append(lists[class], candidate{Example: classify.Example{Class: class}})
		}
	}
	var counts [3]int
	for _, c := range takeTurns(lists, classify.ExamplesMax) {
		counts[c.Class]++
	}
	if want := [3]int{classify.ExamplesMax - 101, 1, 100}; counts != want {
		t.Errorf("the classes have %v examples, want %v", counts, want)
	}
}

func TestTrainEmbedsEachTextOnce(t *testing.T) {
	of := agentsOf(described([]string{"a", "b, c, d, e"}, []float32{1, 0}), described([]string{"a", "f, g"}, []float32{0, 1}))
	var embedded []string
	embed := func(_ context.Context, texts []string, _ int, _ bool) (vectors [][]float32, err error) {
		for _, text := range texts {
			embedded, vectors = append(embedded, text), append(vectors, []float32{1, float32(len(embedded))})
		}
		return vectors, nil
	}
	first, err := of.Train(t.Context(), Training{Embed: embed})
	if err == nil {
		_, err = of.Train(t.Context(), Training{Embed: embed, Earlier: first})
	}
	if got, want := fmt.Sprintf("%q", embedded), `["a" "b, c, d, e" "f, g" "b" "c" "d" "e"]`; got != want || err != nil {
		t.Errorf("embedded %s (%v), want %s", got, err, want)
	}
}

// TestStoredIDsStay has the values on which stored examples depend.
func TestStoredIDsStay(t *testing.T) {
	const stored = "fba3cd199115ca50 2110000200000000000000000004000000000000000000080000000000004008"
	config := &api.AgentConfig{Functions: []api.Function{{Name: "pay", Description: "bills", Examples: []string{"refunds"}}}}
	d := DescribeAll("a", config, map[string][][]float32{"pay": {{1, 0}}})[0]
	if got, want := fmt.Sprintf("%v %x", d.Trade, NewCensus([]*Description{d})), stored; got != want {
		t.Errorf("the trade and its census are %s, want %s", got, want)
	}
}

// TestCorrectionsComeBeforePhrases has more phrases than a classifier takes.
func TestCorrectionsComeBeforePhrases(t *testing.T) {
	var all []*Description
	var lessons []*lesson
	classes := make([]int, 300)
	for i := range classes {
		text := ""
		for phrase := range 12 {
			text += fmt.Sprintf("work %d %d, ", i, phrase)
		}
		all, classes[i] = append(all, described([]string{text}, []float32{1, float32(i)})), i
	}
	for range api.MaxTradeExamples {
		lessons = append(lessons, &lesson{Learned: &Learned{}, vector: []float32{1, 0}})
	}

	chosen := agentsOf(all...).chooseExamples(lessons, classes, len(classes))
	learned := slices.DeleteFunc(slices.Clone(chosen), func(c candidate) bool { return !c.learned })
	if len(chosen) != classify.ExamplesMax || len(learned) != len(lessons) {
		t.Errorf("got %d examples with %d learned ones, want %d with %d", len(chosen), len(learned), classify.ExamplesMax, len(lessons))
	}
}

func TestFloorGrowsWithTheTeam(t *testing.T) {
	f := func(trades int, want string) {
		t.Helper()
		if got := fmt.Sprintf("%.2f", cosineOf(floorAmong(trades, (1+0.21)/2))); got != want {
			t.Errorf("among %d trades, the floor is a cosine of %s, want %s", trades, got, want)
		}
	}
	f(2, "0.21")
	f(10, "0.24")
	f(100, "0.35")
	f(100_000, "0.45")
}

// TestLearnedExampleLiftsAboveTheFloor has requests that are far from all descriptions.
func TestLearnedExampleLiftsAboveTheFloor(t *testing.T) {
	bills := described([]string{"bills"}, []float32{1, 0, 0, 0})
	of := agentsOf(bills, described([]string{"bugs"}, []float32{0, 1, 0, 0}))
	m := &Model{size: 4, classes: map[api.TradeID]int{bills.Trade: 0}, classCount: 1,
		examples: []candidate{{classify.Example{Vector: []float32{0, 0, 1, 0}}, true}}}

	f := func(cosine float32, wantUnfit bool) {
		t.Helper()
		v := []float32{0, 0, cosine, float32(math.Sqrt(float64(1 - cosine*cosine)))}
		c := of.Nearest(&Request[*testAgent]{Reading: Reading{Vector: v}, Text: "request", Floor: (1 + 0.3) / 2, Model: m})
		if c.Unfit != wantUnfit {
			t.Errorf("at a cosine of %v to the example, unfit is %t, want %t", cosine, c.Unfit, wantUnfit)
		}
	}
	f(0.9, false)
	f(0.4, true) // a description would be near enough
}
