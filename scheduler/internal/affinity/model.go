package affinity

import (
	"cmp"
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/classify"
)

const (
	// TradesMax is the most trades for which a queue gets a Model. With more, a classifier would have
	// hardly two examples for each.
	TradesMax = 1_000
	// A text with at least listPhrasesMin phrases is a list of work, and each phrase is an example.
	// Requests have fewer, and their phrases are fragments such as "Hello".
	listPhrasesMin = 4
	// EmbedBatch is how many texts are embedded in one call, when no request waits for them.
	EmbedBatch = 64
)

// Learned is an example that a queue has learned, with the vector of its task.
type Learned struct {
	api.RoutingExample
	Vector []float32 // nil: Train embeds the text
}

// Model ranks the trades of a queue for a task. It has learned from the texts of the agents and
// from the queue's examples. It is immutable.
type Model struct {
	classifier *classify.Classifier
	size       int
	classes    map[api.TradeID]int  // trades that are alike share a class
	learned    []int                // by example: its class if the queue has learned it, or else -1
	embedded   map[string][]float32 // the vectors of the agents' texts, for the next Model
}

// Teachable reports whether a Model would rank the agents better than their similarity does. It
// would not if each trade has only one text, and the queue has not learned anything.
func (of *Agents[A]) Teachable(learned int) bool {
	n := len(of.trades)
	return n <= TradesMax && (n > 1 && of.severalTexts || n > 0 && learned > 0)
}

// Train returns a Model. It may take seconds. The examples are sorted by age, the oldest first. The
// parameter earlier saves embedding the same texts again, and may be nil.
func (of *Agents[A]) Train(ctx context.Context, learned []*Learned, embed Embed, earlier *Model) (*Model, error) {
	m := &Model{size: of.size, classes: map[api.TradeID]int{}, embedded: map[string][]float32{}}
	var firsts []*Description
	var byClass [][]candidate
	for _, d := range of.trades {
		class := slices.IndexFunc(firsts, func(first *Description) bool { return of.Tolerance.alike(first, d) })
		if class < 0 {
			class, firsts, byClass = len(firsts), append(firsts, d), append(byClass, nil)
		}
		m.classes[d.Trade] = class
		byClass[class] = d.appendExamples(byClass[class], class)
	}
	byClass = of.appendLearned(byClass, learned, m.classes)
	var examples []classify.Example
	for _, c := range takeTurns(byClass, classify.ExamplesMax) {
		examples, m.learned = append(examples, c.Example), append(m.learned, -1)
		if c.learned {
			m.learned[len(m.learned)-1] = c.Class
		}
	}
	err := m.embed(ctx, examples, embed, earlier)
	if err == nil {
		m.classifier, err = classify.Train(ctx, examples, len(firsts))
	}
	return m, err
}

// candidate is an example for the classifier, if there is room.
type candidate struct {
	classify.Example
	learned bool
}

// appendExamples appends the examples in a description, the most important first. Those with a text
// have no vector yet.
func (d *Description) appendExamples(dst []candidate, class int) []candidate {
	if len(d.texts) == 0 {
		for _, v := range d.exact {
			dst = append(dst, candidate{Example: classify.Example{Vector: v, Class: class}})
		}
		return dst
	}
	add := func(text string, sample bool) {
		if !slices.ContainsFunc(dst, func(c candidate) bool { return c.Text == text }) {
			dst = append(dst, candidate{Example: classify.Example{Text: text, Class: class, Sample: sample}})
		}
	}
	for _, text := range d.texts {
		add(text, true)
	}
	for _, parts := range Phrases(d.texts) {
		if len(parts) > listPhrasesMin {
			for _, phrase := range parts[1:] {
				add(phrase, false)
			}
		}
	}
	return dst
}

// appendLearned appends the learned examples to the lists of their classes: corrections before
// plain completions, and new ones before old ones. It skips tasks that were only handed back. They
// say where one text does not belong, and would push all texts like it away from that trade.
func (of *Agents[A]) appendLearned(byClass [][]candidate, learned []*Learned, classes map[api.TradeID]int) [][]candidate {
	learned = slices.Clone(learned)
	slices.Reverse(learned)
	slices.SortStableFunc(learned, func(a, b *Learned) int { return cmp.Compare(Worth(&b.RoutingExample), Worth(&a.RoutingExample)) })
	for _, l := range learned {
		if class, ok := classes[of.Heir(&l.RoutingExample)]; ok && (l.Vector == nil || len(l.Vector) == of.size) {
			byClass[class] = append(byClass[class], candidate{classify.Example{Text: l.Text, Vector: l.Vector, Class: class, Sample: true}, true})
		}
	}
	return byClass
}

// Worth is higher for a correction than for a task that went to the right agent at once.
func Worth(e *api.RoutingExample) int {
	if e.Source == api.ExampleCompleted {
		return 0
	}
	return 1
}

// Heir returns the trade for which an example counts now, or 0 if there is none. If the example's
// own trade has no agents, this is the only trade with the same first text. So agents keep their
// examples when they add texts.
func (of *Agents[A]) Heir(e *api.RoutingExample) api.TradeID {
	if _, ok := of.known[e.TradeID]; ok {
		return e.TradeID
	}
	return of.bySummary[e.Description]
}

// takeTurns returns at most limit elements. It takes the first of each list, then the second of
// each, and so on.
func takeTurns(lists [][]candidate, limit int) (taken []candidate) {
	for round, before := 0, -1; before < len(taken); round++ {
		before = len(taken)
		for _, list := range lists {
			if round < len(list) && len(taken) < limit {
				taken = append(taken, list[round])
			}
		}
	}
	return taken
}

// embed sets the missing vectors of examples. It embeds them like tasks, not like descriptions:
// with models that tell the two apart, this routes 2 per cent more tasks correctly.
func (m *Model) embed(ctx context.Context, examples []classify.Example, embed Embed, earlier *Model) error {
	var missing []string
	for _, e := range examples {
		if _, ok := m.embedded[e.Text]; ok || e.Vector != nil {
			continue
		}
		m.embedded[e.Text] = nil
		if earlier != nil && earlier.size == m.size {
			m.embedded[e.Text] = earlier.embedded[e.Text]
		}
		if m.embedded[e.Text] == nil {
			missing = append(missing, e.Text)
		}
	}
	for texts := range slices.Chunk(missing, EmbedBatch) {
		if embed == nil {
			return ErrNoModel
		}
		vectors, err := embed(ctx, texts, m.size, true)
		if err != nil {
			return err
		}
		for i, text := range texts {
			unit, ok := Normalize(vectors[i])
			if !ok || len(unit) != m.size {
				return api.Errorf(api.KindInvalid, "the model makes no vector of %d components of %.80q", m.size, text)
			}
			m.embedded[text] = unit
		}
	}
	for i := range examples {
		if examples[i].Vector == nil {
			examples[i].Vector = m.embedded[examples[i].Text]
		}
	}
	return nil
}

// verdict is what a Model says about one task.
type verdict struct {
	*Model
	classify.Result
	nearest []float64 // by class: the similarity of the nearest learned example
}

func (m *Model) judge(vector []float32, text string) *verdict {
	v := &verdict{Model: m, Result: m.classifier.Classify(vector, text)}
	v.nearest = make([]float64, len(v.Scores))
	for i, class := range m.learned {
		if class >= 0 {
			v.nearest[class] = max(v.nearest[class], float64(1+v.Cosines[i])/2)
		}
	}
	return v
}

// fit returns the score of a trade whose description has the given similarity to the task. It is
// the classifier's score plus a share of the cosine, in units of the mean distance between
// examples. The cosine decides where the classifier has few examples. learned is the
// similarity of the trade's nearest learned example.
func (v *verdict) fit(trade api.TradeID, similarity float64) (fit, learned float64) {
	fit = cosineWeight * (2*similarity - 1) / max(v.classifier.Spread(), fitSpreadMin)
	if class, ok := v.classes[trade]; ok {
		return fit + float64(v.Scores[class]), v.nearest[class]
	}
	return fit, 0
}

const (
	cosineWeight = 0.5
	// fitSpreadMin keeps the cosine from outweighing the classifier if all examples are close
	// together.
	fitSpreadMin = 0.2
)

func (v *verdict) unfit(trade api.TradeID) bool {
	class, ok := v.classes[trade]
	return ok && v.Unfit(class)
}
