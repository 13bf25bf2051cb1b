package affinity

import (
	"cmp"
	"math"
	"slices"
)

// This file ranks agents by more than one vector: by the parts and the words of a text, and by what
// the queue has learned.

const (
	// finalistsMax is how many parts of a request are compared with all vectors and examples.
	finalistsMax = 6

	// ownWeight is how much more the agent of a reassignment counts than others; see PartFor.
	ownWeight = 2

	// unreached is added to the rank of an agent that does not reach the minimum similarity. It is
	// lower than any fit.
	unreached = -1e6
)

// score says how well a trade fits one part of a request.
type score struct {
	similarity float64 // of its description
	learned    float64 // the similarity of its nearest learned example
	fit        float64
	unfit      bool // see classify.Result.Unfit
}

// judge returns the score of each trade for a part. m may be nil.
func (of *Agents[A]) judge(p Part, m *Model) []score {
	scores := make([]score, len(of.trades))
	for i, d := range of.trades {
		scores[i].similarity = d.Similarity(p.Vector)
		scores[i].fit = 2*scores[i].similarity - 1
	}

	if p.Text != "" && of.worded {
		words, factor := of.words, 1.0
		if m != nil && m.classifier != nil {
			words, factor = of.extraWords, extraFactor
		}
		for i, boost := range words().boosts(p.Text) {
			scores[i].fit += factor * float64(boost)
		}
	}
	if m != nil {
		m.judge(p, of.trades, scores)
	}
	return scores
}

// rated is a trade with the part of a request that it fits best.
type rated struct {
	score
	part    int
	reached bool
	rank    float64
}

// rank is Nearest for a text, or with a Model.
func (of *Agents[A]) rank(c *Comparison[A], r *Request[A], m *Model) {
	suited, active := make([]bool, len(of.List)), make([]bool, len(of.List))
	open := make([]bool, len(of.trades))
	for i, a := range of.List {
		suited[i], active[i] = r.suits(a, of.descriptions[i])
		if trade := of.tradeOf[i]; suited[i] && trade >= 0 {
			open[trade] = true
		}
	}

	// Each trade competes with its best part.
	parts := of.finalists(r.decode(r.Text), open, m)
	scores, best := make([][]score, len(parts)), make([]rated, len(of.trades))
	for part := range parts {
		scores[part] = of.judge(parts[part], m)
		for trade, s := range scores[part] {
			if now := rate(s, part, r.MinSimilarity); part == 0 || now.rank > best[trade].rank {
				best[trade] = now
			}
		}
	}
	ratingOf := func(agent int) rated {
		if trade := of.tradeOf[agent]; trade >= 0 {
			return best[trade]
		}
		return rated{rank: unreached, reached: r.MinSimilarity == 0}
	}

	// The best agent decides by which part the task is routed.
	top, first := ranking{keep: SimilarsKept}, -1
	for i := range of.List {
		if !suited[i] {
			continue
		}
		rank := ratingOf(i).rank
		top.add(i, rank)
		if active[i] && (first < 0 || rank > ratingOf(first).rank) {
			first = i
		}
	}
	if top.count == 0 {
		return
	}

	part := ratingOf(top.list[0].index).part
	if first >= 0 {
		part = ratingOf(first).part
	}
	if r.Parts != "" {
		c.Part = new(parts[part]) // a copy, so that the others are freed
	}
	similar := func(agent int) Similar[A] {
		s := Similar[A]{Agent: of.List[agent], Description: of.descriptions[agent]}
		if trade := of.tradeOf[agent]; trade >= 0 {
			s.Similarity, s.Fit = scores[part][trade].similarity, float32(best[trade].fit)
			if of.trades[trade].hash != s.Description.hash { // it has vectors of its own besides the texts
				s.Similarity = s.Description.Similarity(parts[part].Vector)
			}
		}
		return s
	}

	if first >= 0 {
		c.First = similar(first)
		rating := ratingOf(first)
		c.Reached = rating.reached
		nearest := max(rating.similarity, rating.learned-floorDiscount)
		c.Unfit = rating.unfit || of.belowFloor(r, c.First.Description, nearest)
	}

	listed := of.withNextTrades(top.all(), suited, r.Trades, func(agent int) float64 { return ratingOf(agent).rank })
	c.Similars = make([]Similar[A], len(listed))
	for at, agent := range listed {
		c.Similars[at], suited[agent] = similar(agent), false
	}
	for agent, left := range suited {
		if left {
			c.More, c.Rest = true, max(c.Rest, similar(agent).Similarity)
		}
	}
}

func rate(s score, part int, minSimilarity float64) rated {
	r := rated{score: s, part: part, reached: max(s.similarity, s.learned) >= minSimilarity, rank: s.fit}
	if !r.reached {
		r.rank = unreached + s.similarity
	}
	return r
}

// withNextTrades returns the indexes of the top agents. If these belong to fewer trades than
// wanted, it adds one agent of each of the next best trades.
func (of *Agents[A]) withNextTrades(top []ranked, suited []bool, wanted int, rankOf func(agent int) float64) []int {
	agents := make([]int, len(top))
	for i, r := range top {
		agents[i] = r.index
	}
	if wanted == 0 || len(top) < SimilarsKept {
		return agents
	}

	seen := map[int]bool{}
	for _, agent := range agents {
		seen[of.tradeOf[agent]] = true
	}
	missing := wanted - len(seen)
	if missing <= 0 {
		return agents
	}

	var next []int
	for agent, trade := range of.tradeOf {
		if suited[agent] && !seen[trade] {
			seen[trade], next = true, append(next, agent)
		}
	}
	slices.SortStableFunc(next, func(a, b int) int { return cmp.Compare(rankOf(b), rankOf(a)) })
	return append(agents, next[:min(len(next), missing)]...)
}

// finalists returns the finalistsMax parts that are nearest to one of the open trades. It compares
// only the centers of descriptions and of learned examples.
func (of *Agents[A]) finalists(parts []Part, open []bool, m *Model) []Part {
	if len(parts) <= finalistsMax {
		return parts
	}

	best := ranking{keep: finalistsMax}
	for i, p := range parts {
		promise := math.Inf(-1)
		for trade, boost := range of.words().boosts(p.Text) {
			if open[trade] {
				promise = max(promise, 1-distance(p.Vector, of.trades[trade].center)+float64(boost))
			}
		}
		if m != nil {
			promise = max(promise, 2*Similarity(p.Vector, m.centers)-1)
		}
		best.add(i, promise)
	}

	var chosen []Part
	for _, r := range best.all() {
		chosen = append(chosen, parts[r.index])
	}
	return chosen
}

// PartFor returns the part of a long request that a person means who gives it to an agent with
// these descriptions. The person knows better than the descriptions, so a part also counts if it
// fits any other trade.
func (of *Agents[A]) PartFor(text string, r Reading, own []*Description) string {
	best, highest := "", math.Inf(-1)
	for _, p := range r.decode(text) {
		var ofOwn, ofAny float64
		for _, d := range own {
			ofOwn = max(ofOwn, d.Similarity(p.Vector))
		}
		for _, s := range of.judge(p, nil) {
			ofAny = max(ofAny, (1+s.fit)/2)
		}

		if promise := ownWeight*ofOwn + ofAny; promise > highest {
			best, highest = p.Text, promise
		}
	}
	return best
}
