package relevance

import (
	"iter"
	"math"
	"math/bits"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

// Probe is one shard's part of a Round. It is for one goroutine.
type Probe struct {
	Round
	Index    *Index
	Scope    *index.Filter                // the slots that the search may return
	Vector   []float32                    // of the question
	Distance func(a, b []float32) float32 // see index.DistanceFunc

	weights weights
	// For each word of the question, these have the ascending slots with this word in their texts,
	// and in their names. They only know the slots that the round may return.
	having, named [][]uint32
	decoded       []float32 // the vector of a passage
}

const (
	// longComparedMin is how many long texts have their passages compared exactly, among the best by
	// their signs and among the best by their words.
	longComparedMin = 64
	// meaningMax is more than any real vector reaches.
	meaningMax = 2
	// skippedMax is how many turns outside the scope, such as superseded ones, may lie between
	// neighbors.
	skippedMax = 16
)

// Candidates counts the question's words, and returns the slots that are best by their words or by
// the vectors of their passages. A slot may occur twice.
func (p *Probe) Candidates() (slots []uint32, counts Counts) {
	x := p.Index
	scope := roaring.FromDense(p.Scope.Slots, false)
	x.mu.RLock()
	defer x.mu.RUnlock()

	p.lookUpWords(p.Scope)
	counts = Counts{Texts: p.Scope.Count, Having: make([]int, len(p.Words))}
	for i := range p.Words {
		counts.Having[i] = len(p.having[i])
	}
	p.weights = roughWeights(counts)

	long := roaring.And(&x.long, scope)
	short, longByWords := p.byWords(slices.Clone(p.having), long)
	longCandidates := append(longByWords, p.bySigns(long)...)
	return append(short, p.bestLong(longCandidates)...), counts
}

// lookUpWords sets p.having and p.named for some slots. The caller holds the lock.
func (p *Probe) lookUpWords(among *index.Filter) {
	p.having = make([][]uint32, len(p.Words))
	p.named = make([][]uint32, len(p.Words))
	for i, w := range p.Words {
		p.having[i] = p.Index.postings[fieldText].slotsOf(w, among)
		p.named[i] = p.Index.postings[fieldName].slotsOf(w, among)
	}
}

// listsWith returns the words whose lists have a slot.
func listsWith(slot uint32, lists [][]uint32) (set WordSet) {
	for i, slots := range lists {
		if _, ok := slices.BinarySearch(slots, slot); ok {
			set |= 1 << i
		}
	}
	return set
}

// roughWeights are good enough to choose candidates and passages, before the best text is known.
func roughWeights(c Counts) weights { return newWeights(c, func(weights) float64 { return 0 }) }

// byWords returns the short and the long texts that are best by their words and dates. It gets the
// ascending slots that have each word, and consumes them. The caller holds the lock.
func (p *Probe) byWords(having [][]uint32, isLong *roaring.Bitmap) (short, long []uint32) {
	var bestShort, bestLong index.Top
	bestShort.Reset(p.Wanted)
	bestLong.Reset(max(p.Wanted, longComparedMin))
	anyLong := !isLong.IsEmpty()
	// The sums of one window of slots fit in the processor's cache. The last window comes first, so
	// that new texts win among equal ones.
	const window = 4096
	var sums [window]float32
	touched := make([]uint32, 0, window)
	for from := len(p.Index.entries) / window * window; from >= 0; from -= window {
		touched = touched[:0]
		for i, slots := range having {
			n, weight := len(slots), float32(p.weights[i])
			for ; n > 0 && int(slots[n-1]) >= from; n-- {
				sum := &sums[slots[n-1]%window]
				if *sum == 0 {
					touched = append(touched, slots[n-1])
				}
				*sum += weight
			}
			having[i] = slots[:n]
		}
		for _, slot := range touched {
			score, best := sums[slot%window], &bestShort
			sums[slot%window] = 0
			if anyLong && isLong.Contains(slot) {
				best = &bestLong
			}
			worst := -best.Worst().Distance
			if len(p.Periods) > 0 && score+dateWeight > worst {
				score += float32(p.dateOf(p.Index.at(slot)))
			}
			if score > worst {
				best.Offer(index.Neighbor{Slot: slot, Distance: -score})
			}
		}
	}
	return slotsOf(&bestShort), slotsOf(&bestLong)
}

// bySigns returns the long texts that probably have the nearest passages. The caller holds the
// lock.
func (p *Probe) bySigns(long *roaring.Bitmap) []uint32 {
	if long.IsEmpty() {
		return nil
	}
	signs := appendSigns(nil, len(p.Vector), func(j int) bool { return p.Vector[j] < 0 })
	var best index.Top
	best.Reset(max(p.Wanted, longComparedMin))
	long.Iterate(func(slot uint32) bool {
		if l := p.Index.entries[slot].long(); p.comparable(l) {
			best.Offer(index.Neighbor{Slot: slot, Distance: float32(l.differingSigns(signs))})
		}
		return true
	})
	return slotsOf(&best)
}

// comparable reports whether the passages have vectors of the question's model.
func (p *Probe) comparable(l *longText) bool {
	return l.model == p.Model && l.dim == len(p.Vector) && len(l.signs) > 0
}

// bestLong selects the long texts that have the best passages. The caller holds the lock.
func (p *Probe) bestLong(slots []uint32) []uint32 {
	slices.Sort(slots)
	var embedded, others index.Top // the scores of the others lack the meaning
	embedded.Reset(p.Wanted)
	others.Reset(p.Wanted)
	for _, slot := range slices.Compact(slots) {
		best, entry := &others, p.Index.at(slot)
		if p.comparable(entry.long()) {
			best = &embedded
		}
		e, score := p.bestPassage(entry.long(), p.Scale.Unrelated)
		score += p.dateOf(entry) + lengthScore(entry.long().bytes(), p.Scale.meaning(e.Distance))
		best.Offer(index.Neighbor{Slot: slot, Distance: -float32(score)})
	}
	return append(slotsOf(&embedded), slotsOf(&others)...)
}

// bestPassage returns the evidence of the passage that fits best, and its relevance. Passages
// without a vector get the given distance.
func (p *Probe) bestPassage(l *longText, distance float32) (best Evidence, score float64) {
	score = math.Inf(-1)
	start, embedded := 0, p.comparable(l)
	for i := range l.passages {
		part := &l.passages[i]
		e := Evidence{Distance: distance, Words: p.among(part.words), Start: start, End: part.end}
		if embedded && part.code != nil {
			p.decoded = slices.Grow(p.decoded[:0], l.dim)[:l.dim]
			for j, code := range part.code {
				p.decoded[j] = float32(int8(code)) * part.step
			}
			e.Distance = p.Distance(p.Vector, p.decoded)
			if p.Scale.meaning(e.Distance) > meaningMax { // a client has written the payload
				e.Distance = distance
			}
		}
		if s := p.Scale.meaning(e.Distance) + p.weights.of(e.Words); s > score || i == 0 {
			best, score = e, s
		}
		start = part.end
	}
	return best, score
}

func slotsOf(top *index.Top) (slots []uint32) {
	for _, n := range top.AppendSorted(nil) {
		slots = append(slots, n.Slot)
	}
	return slots
}

// Dated returns the slots of the texts that were created at or near the times that the question
// names, or that mention them. It returns nil if there are none.
func (p *Probe) Dated() *index.Filter {
	if len(p.Periods) == 0 {
		return nil
	}
	x, dated := p.Index, &index.Filter{Slots: make(index.Bitset, len(p.Scope.Slots))}
	var cache [1024]struct { // of the results for whole days, because computing one takes long
		day         api.Datetime
		known, near bool
	}
	x.mu.RLock()
	defer x.mu.RUnlock()
	for i, word := range p.Scope.Slots {
		for ; word != 0; word &= word - 1 {
			slot := 64*i + bits.TrailingZeros64(word)
			if slot >= len(x.created) || x.created[slot] == 0 {
				continue
			}
			created := p.Zone.local(x.created[slot]) / day
			c := &cache[uint64(created)%uint64(len(cache))]
			if !c.known || c.day != created {
				c.day, c.known, c.near = created, true, p.halvings(created*day+day/2) <= 1.5
			}
			if c.near {
				dated.Slots[i] |= word & -word
			}
		}
	}
	x.dated.Iterate(func(slot uint32) bool {
		if p.Scope.Slots.Contains(slot) && p.mentioned(&x.entries[slot]) >= 0.5 {
			dated.Slots[slot/64] |= 1 << (slot % 64)
		}
		return true
	})
	if dated.Count = dated.Slots.Count(); dated.Count == 0 {
		return nil
	}
	return dated
}

// Neighbors returns the slots of the texts around the turns of the second round, in ascending
// order.
func (p *Probe) Neighbors() (slots []uint32) {
	p.weights = roughWeights(p.Counts)
	x := p.Index
	x.mu.RLock()
	defer x.mu.RUnlock()

	for _, turn := range p.Around {
		session := x.sessions[turn.Session]
		at := x.placeIn(session, turn, 0)
		slots = p.appendNearest(slots, turn, slices.All(session[at:]))
		slots = p.appendNearest(slots, turn, slices.Backward(session[:at]))
	}
	if len(slots) == 0 {
		return nil
	}

	slices.Sort(slots)
	slots = slices.Compact(slots)
	p.lookUpWords(&index.Filter{Slots: p.Scope.Slots, List: slots})
	return slots
}

// appendNearest appends the neighbors of a turn on one side. It gets the slots on that side, the
// nearest first. The caller holds the lock.
func (p *Probe) appendNearest(dst []uint32, turn Turn, side iter.Seq2[int, uint32]) []uint32 {
	wanted := reach
	if turn.Passage {
		wanted = 1
	}

	skipped := 0
	for _, slot := range side {
		if p.Index.entries[slot].turn == turn || !p.Scope.Slots.Contains(slot) {
			skipped++
		} else {
			dst = append(dst, slot)
			wanted--
		}
		if wanted == 0 || skipped > skippedMax {
			break
		}
	}
	return dst
}

// Evidence returns what the index knows about the text in a slot, without its ID. It gets the
// distance of the point's own vector, or NaN. Call Candidates or Neighbors first.
func (p *Probe) Evidence(slot uint32, distance float32) Evidence {
	entry := p.Index.entry(slot)
	noVector := distance != distance
	if noVector {
		distance = p.Scale.Unrelated
	}
	e := Evidence{Distance: distance, Words: listsWith(slot, p.having)}
	if entry.long() != nil {
		e, _ = p.bestPassage(entry.long(), distance)
		e.Bytes = entry.long().bytes()
	}
	e.Name = listsWith(slot, p.named)
	e.Words |= e.Name
	e.Turn, e.Date, e.NoVector = entry.turn, p.dateOf(&entry), noVector
	return e
}
