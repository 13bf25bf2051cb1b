package affinity

import (
	"context"
	"maps"
	"slices"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/classify"
)

const (
	// TradesMax is the most trades for which a Model has a classifier. That has room for one text of
	// each and for all learned examples. With more trades, the nearest learned example counts instead.
	TradesMax = classify.ExamplesMax - api.MaxExamplesPerTags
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

// Worth is higher for a correction than for a task that went to the right agent at once.
func Worth(e *api.RoutingExample) int {
	if e.Source == api.ExampleCompleted {
		return 0
	}
	return 1
}

// Model ranks the trades of a queue for a task. It has learned from the texts of the agents and
// from the queue's examples. It is immutable.
type Model struct {
	classifier *classify.Classifier // nil: there are more than TradesMax trades
	size       int
	classes    map[api.TradeID]int // trades that are alike share a class
	classCount int
	parted     pairs
	examples   []candidate
	centers    [][]float32           // the mean direction of each class that has learned examples
	heirs      map[claim]api.TradeID // of the learned examples; 0: it is set aside
	embedded   map[string][]float32  // the vectors of texts, for the next Model
}

// claim identifies a learned example. A task's example gets another trade when the task is handed
// back, completed or reassigned.
type claim struct {
	task  api.TaskID
	trade api.TradeID
}

func claimOf(e *api.RoutingExample) claim { return claim{e.TaskID, e.TradeID} }

// candidate is an example for the classifier, if there is room.
type candidate struct {
	classify.Example
	learned bool
}

// Teachable reports whether a Model would rank the agents better than their similarity and their
// words do. It would not if each trade has only one text, and the queue has not learned anything.
func (of *Agents[A]) Teachable(hasExamples bool) bool {
	n := len(of.trades)
	return n > 1 && n <= TradesMax && of.severalTexts || n > 0 && hasExamples
}

// Training has the inputs of Train.
type Training struct {
	Learned []*Learned // the oldest first
	Embed   Embed
	Floor   float64 // see the function Floor
	Earlier *Model  // saves embedding the same texts again; may be nil
}

// Train returns a Model. It may take seconds.
func (of *Agents[A]) Train(ctx context.Context, t Training) (*Model, error) {
	m := &Model{size: of.size, classes: map[api.TradeID]int{}, heirs: map[claim]api.TradeID{},
		embedded: map[string][]float32{}}

	lessons, err := of.lessons(ctx, m, &t)
	if err != nil {
		return nil, err
	}

	m.parted = of.partedBy(lessons)
	classes := of.classify(m, t.Floor)
	setAside := map[*lesson]bool{}
	for _, l := range lessons {
		if of.lostToNewcomer(l, classes) {
			setAside[l] = true
		}
	}
	counting := func() []*lesson {
		return slices.DeleteFunc(slices.Clone(lessons), func(l *lesson) bool { return setAside[l] })
	}
	if err := of.fit(ctx, m, &t, counting(), classes); err != nil {
		return nil, err
	}

	// A newcomer must not bring back a mistake that was corrected.
	before := len(setAside)
	maps.DeleteFunc(setAside, func(l *lesson, _ bool) bool { return of.relapses(l, m, classes) })
	if len(setAside) == before {
		return m, nil
	}
	return m, of.fit(ctx, m, &t, counting(), classes)
}

// fit makes a Model rank by the descriptions and some lessons.
func (of *Agents[A]) fit(ctx context.Context, m *Model, t *Training, lessons []*lesson, classes []int) (err error) {
	for _, l := range lessons {
		m.heirs[claimOf(&l.RoutingExample)] = of.trades[l.trade].Trade
	}

	m.examples = of.chooseExamples(lessons, classes, m.classCount)
	if err := m.embedExamples(ctx, t); err != nil {
		return err
	}
	m.findCenters()
	if len(of.trades) > TradesMax {
		return nil
	}

	examples := make([]classify.Example, len(m.examples))
	for i := range examples {
		examples[i] = m.examples[i].Example
	}
	m.classifier, err = classify.Train(ctx, examples, m.classCount)
	return err
}

// Heir returns the trade for which the Model uses an example, or 0 if it has set the example aside.
// ok is false if the example is newer than the Model.
func (m *Model) Heir(e *api.RoutingExample) (trade api.TradeID, ok bool) {
	trade, ok = m.heirs[claimOf(e)]
	return trade, ok
}

// Bytes returns about how much memory the Model takes.
func (m *Model) Bytes() int {
	const floatBytes, exampleBytes = 4, 1 << 10 // an example has its words, too
	bytes := len(m.embedded)*m.size*floatBytes + (len(m.examples)+len(m.classes))*exampleBytes
	if m.classifier != nil {
		bytes += len(m.examples) * m.classCount * floatBytes
	}
	return bytes
}

// lessons returns the learned examples that have a trade, the newest first. It skips tasks that
// were only handed back. They say where one text does not belong, and would push all texts like it
// away from that trade.
func (of *Agents[A]) lessons(ctx context.Context, m *Model, t *Training) ([]*lesson, error) {
	var usable []*Learned
	var texts []string
	for _, l := range slices.Backward(t.Learned) {
		m.heirs[claimOf(&l.RoutingExample)] = 0
		fits := len(l.Vector) == of.size || l.Vector == nil && l.Text != ""
		if !fits || !of.MayHaveHeir(&l.RoutingExample) {
			continue
		}

		usable = append(usable, l)
		if l.Vector == nil {
			texts = append(texts, l.Text)
		}
		if _, ok := of.certainHeir(&l.RoutingExample); !ok {
			texts = append(texts, l.Description)
		}
	}
	if err := m.embed(ctx, texts, t); err != nil {
		return nil, err
	}

	var lessons []*lesson
	for _, l := range usable {
		trade, ok := of.certainHeir(&l.RoutingExample)
		if !ok {
			trade, ok = of.heirByName(&l.RoutingExample, m.embedded[l.Description], t.Floor)
		}

		vector := l.Vector
		if vector == nil {
			vector = m.embedded[l.Text]
		}
		if ok && vector != nil {
			lessons = append(lessons, &lesson{l, vector, trade})
		}
	}
	return lessons, nil
}

// pairs is a set of unordered pairs of trades.
type pairs map[[2]api.TradeID]bool

func (p pairs) add(a, b api.TradeID)      { p[[2]api.TradeID{min(a, b), max(a, b)}] = true }
func (p pairs) has(a, b api.TradeID) bool { return p[[2]api.TradeID{min(a, b), max(a, b)}] }

// partedBy returns the trades that corrections have told apart, however alike they are: one has
// handed back a task of the other, or a person has taken one from it.
func (of *Agents[A]) partedBy(lessons []*lesson) pairs {
	parted := pairs{}
	for _, l := range lessons {
		right := of.trades[l.trade]
		for _, wrong := range l.NotFor {
			parted.add(right.Trade, wrong)
		}
		if l.Source != api.ExampleReassigned {
			continue
		}

		wasListed := func(trade int) bool { return Census(l.Census).has(uint64(of.trades[trade].Trade)) }
		if wrong := of.winnerAmong(l, nil, wasListed); wrong != l.trade {
			parted.add(right.Trade, of.trades[wrong].Trade)
		}
	}
	return parted
}

// classify puts the trades that do the same work into one class. It returns the class of each
// trade.
func (of *Agents[A]) classify(m *Model, floor float64) []int {
	sameWork := func(a, b *Description) bool {
		if a.OwnFunction() != "" && b.OwnFunction() != "" { // two versions of a function may run side by side
			return a.Function == b.Function && Similarity(a.center, [][]float32{b.center}) >= related(floor)
		}
		return of.Tolerance.alike(a, b)
	}

	classes := make([]int, len(of.trades))
	var members [][]*Description // by class
	for i, d := range of.trades {
		joins := func(class int) bool {
			isParted := func(other *Description) bool { return m.parted.has(d.Trade, other.Trade) }
			return sameWork(members[class][0], d) && !slices.ContainsFunc(members[class], isParted)
		}

		classes[i] = len(members)
		for _, earlier := range of.comparedWith(i) {
			if joins(classes[earlier]) {
				classes[i] = classes[earlier]
				break
			}
		}
		if classes[i] == len(members) {
			members = append(members, nil)
		}
		members[classes[i]] = append(members[classes[i]], d)
		m.classes[d.Trade] = classes[i]
	}

	m.classCount = len(members)
	return classes
}

// comparedWith returns the earlier trades whose class a trade may join. Among very many trades,
// these are only the first ones with its name.
func (of *Agents[A]) comparedWith(trade int) (earlier []int) {
	if len(of.trades) <= TradesMax {
		for i := range trade {
			earlier = append(earlier, i)
		}
		return earlier
	}

	for _, i := range of.byName[of.trades[trade].name] {
		if i >= trade || len(earlier) == spreadSamples {
			break
		}
		earlier = append(earlier, i)
	}
	return earlier
}

// The ranks of examples. If the classifier has no room for all, the lower ranks come first.
const (
	rankFirstText = iota
	rankCorrection
	rankText
	rankCompletion
	rankPhrase
	ranks
)

// chooseExamples returns the examples of a Model. Those from descriptions may have no vector yet.
func (of *Agents[A]) chooseExamples(lessons []*lesson, classes []int, classCount int) (chosen []candidate) {
	var lists [ranks][][]candidate // by rank and class
	for rank := range lists {
		lists[rank] = make([][]candidate, classCount)
	}
	add := func(rank int, c candidate) { lists[rank][c.Class] = append(lists[rank][c.Class], c) }

	for _, l := range lessons {
		rank := rankCorrection
		if Worth(&l.RoutingExample) == 0 {
			rank = rankCompletion
		}
		add(rank, candidate{classify.Example{Text: l.Text, Vector: l.vector, Class: classes[l.trade], Sample: true}, true})
	}

	type classText struct {
		class int
		text  string
	}
	seen := map[classText]bool{}
	for i := 0; i < len(of.trades) && len(of.trades) <= TradesMax; i++ {
		for rank, e := range of.trades[i].examples {
			e.Class = classes[i]
			if key := (classText{e.Class, e.Text}); e.Text == "" || !seen[key] {
				seen[key] = true
				add(rank, candidate{Example: e})
			}
		}
	}

	for _, ofRank := range lists {
		chosen = append(chosen, takeTurns(ofRank, classify.ExamplesMax-len(chosen))...)
	}
	return chosen
}

// examples yields the examples in a description, each with its rank.
func (d *Description) examples(yield func(rank int, e classify.Example) bool) {
	rankOf := func(i int) int {
		if i == 0 {
			return rankFirstText
		}
		return rankText
	}

	for i := 0; i < len(d.exact) && len(d.texts) == 0; i++ {
		if !yield(rankOf(i), classify.Example{Vector: d.exact[i]}) {
			return
		}
	}
	for i, text := range d.texts {
		if !yield(rankOf(i), classify.Example{Text: text, Sample: true}) {
			return
		}
	}
	for _, parts := range Phrases(d.texts) {
		for i := 1; i < len(parts) && len(parts) > listPhrasesMin; i++ {
			if !yield(rankPhrase, classify.Example{Text: parts[i]}) {
				return
			}
		}
	}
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

// embedExamples sets the missing vectors of the examples.
func (m *Model) embedExamples(ctx context.Context, t *Training) error {
	var texts []string
	for _, e := range m.examples {
		if e.Vector == nil {
			texts = append(texts, e.Text)
		}
	}
	if err := m.embed(ctx, texts, t); err != nil {
		return err
	}

	for i := range m.examples {
		e := &m.examples[i]
		if e.Vector == nil {
			e.Vector = m.embedded[e.Text]
		}
	}
	m.examples = slices.DeleteFunc(m.examples, func(e candidate) bool { return e.Vector == nil })
	return nil
}

// embed adds the vectors of texts to m.embedded, and nil for a text that the model refuses. It
// embeds them like tasks, not like descriptions: with models that tell the two apart, this routes 2
// per cent more tasks correctly.
func (m *Model) embed(ctx context.Context, texts []string, t *Training) error {
	var missing []string
	for _, text := range texts {
		if _, ok := m.embedded[text]; ok {
			continue
		}
		m.embedded[text] = nil
		if t.Earlier != nil && t.Earlier.size == m.size {
			m.embedded[text] = t.Earlier.embedded[text]
		}
		if m.embedded[text] == nil {
			missing = append(missing, text)
		}
	}

	for some := range slices.Chunk(missing, EmbedBatch) {
		if t.Embed == nil {
			return ErrNoModel
		}
		vectors, err := skipRefused(len(some), func(from, to int) ([][]float32, error) {
			return t.Embed(ctx, some[from:to], m.size, true)
		})
		if err != nil {
			return err
		}
		for i, text := range some {
			if len(vectors[i]) == m.size {
				m.embedded[text], _ = Normalize(vectors[i])
			}
		}
	}
	return nil
}

func (m *Model) findCenters() {
	sums := map[int][]float32{}
	for _, e := range m.examples {
		if !e.learned {
			continue
		}
		if sums[e.Class] == nil {
			sums[e.Class] = make([]float32, m.size)
		}
		vek32.Add_Inplace(sums[e.Class], e.Vector)
	}

	m.centers = nil
	for sum := range maps.Values(sums) {
		if center, ok := Normalize(sum); ok {
			m.centers = append(m.centers, center)
		}
	}
}

const (
	cosineWeight = 0.5
	// fitSpreadMin keeps the cosine from outweighing the classifier if all examples are close
	// together.
	fitSpreadMin = 0.2

	// Requests are nearer to each other than to any description, so the similarity of a learned
	// example is discounted. rankDiscount applies if it competes with descriptions without a
	// classifier, and floorDiscount if it lifts a request above the floor. The second is larger,
	// because an unfit request has many examples to be near to by chance.
	rankDiscount  = 0.035
	floorDiscount = 0.07
)

// judge corrects the scores that the descriptions of some trades give to a part.
//
// With a classifier, the fit is its score plus a share of the cosine, in units of the mean distance
// between examples. The cosine decides where the classifier has few examples.
func (m *Model) judge(p Part, trades []*Description, scores []score) {
	var result classify.Result
	if m.classifier != nil {
		result = m.classifier.Classify(p.Vector, p.Text)
	}

	nearest := make([]float64, m.classCount) // the similarity of the nearest learned example
	for i, e := range m.examples {
		switch {
		case !e.learned:
		case m.classifier != nil:
			nearest[e.Class] = max(nearest[e.Class], float64(1+result.Cosines[i])/2)
		default:
			nearest[e.Class] = max(nearest[e.Class], float64(1+vek32.Dot(p.Vector, e.Vector))/2)
		}
	}

	for i, d := range trades {
		s := &scores[i]
		if m.classifier != nil {
			s.fit *= cosineWeight / max(m.classifier.Spread(), fitSpreadMin)
		}
		class, ok := m.classes[d.Trade]
		if !ok {
			continue
		}

		s.learned = nearest[class]
		if m.classifier == nil {
			s.fit += 2 * max(0, s.learned-rankDiscount-s.similarity)
			continue
		}
		s.fit += float64(result.Scores[class])
		s.unfit = result.Unfit(class)
	}
}
