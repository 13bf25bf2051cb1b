package sparse

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
	"sort"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

// Params describes a search.
type Params struct {
	// K is the number of vectors to return.
	K int

	// Filter restricts the vectors to return; nil means all.
	Filter *index.Filter

	// Ties orders vectors with equal products.
	Ties index.Ties
}

// Search finds the K vectors with the largest dot products with q, or fewer if there are not
// enough, and appends them to dst. It considers only vectors that share a dimension with q and
// match the filter. The largest product comes first. A Distance is the negated dot product.
//
// Products are float32, and are added as float32 in the order of dimensions, so scores equal those
// of a simple loop. If such a sum overflows, the score is the finite float32 nearest to the dot
// product. Search panics unless the indices of q ascend strictly and there is a value for each.
func (x *Index) Search(dst []index.Neighbor, q Vector, p Params) []index.Neighbor {
	q.check()
	if p.K <= 0 {
		return dst
	}
	s := x.searchers.Get().(*searcher)
	defer x.searchers.Put(s)
	defer s.release()
	s.begin(x, q, p)
	if f := p.Filter; f != nil && f.Count*len(s.cursors)*seekPostings < s.postings {
		s.seekAll(f.Slots)
	} else {
		s.scan(f)
	}
	return s.top.AppendSorted(dst)
}

// IDF returns the inverse document frequency of a dimension that df of n vectors have:
// ln((n-df+0.5)/(df+0.5) + 1). If a query's weights are multiplied by it, rare dimensions count
// more.
func IDF(n, df int) float32 {
	return float32(math.Log((float64(n-df)+0.5)/(float64(df)+0.5) + 1))
}

const (
	// windowSlots is the number of slots that a search processes together. The scores of a window
	// fit in the L2 cache. In a smaller window, the search would change lists too often to prefetch
	// them well.
	windowSlots = 16384

	// The search has no threshold at first, so it must offer every vector. Therefore it begins with
	// only firstSlots slots of the first window.
	firstSlots = 512

	// With fewer than markedPostings postings in a window, it is faster to mark their slots than to
	// look at all sums.
	markedPostings = windowSlots / 16

	// seekPostings is roughly how many postings can be added up in the time that it takes to find
	// one posting by its slot.
	seekPostings = 64

	// pruningPostings is roughly how many postings can be added up in the time that pruning needs
	// for each posting of the lists that are not set aside.
	pruningPostings = 128
)

// searcher runs one search. It uses MaxScore (Turtle and Flood, "Query evaluation: strategies and
// optimizations", 1995) with the maxima of blocks (Ding and Suel, "Faster top-k document retrieval
// using block-max indexes", 2011). It applies them to windows of slots, as in "Interval-based
// pruning for top-k processing over compressed lists" (Chakrabarti, Chaudhuri and Ganti, 2011).
//
// The threshold is the lowest of the k best scores so far. In each window, the maxima of a list's
// blocks limit how much the list can add to a score. The search sets aside long lists that can add
// little, as long as these lists cannot reach the threshold together. So a vector that is only in
// these lists is not among the best. Then the search adds up the other lists, one after the other.
//
// For some vectors, the lists set aside could still raise the sum to the threshold. The search adds
// these lists for such vectors only. After each list, fewer vectors remain.
//
// Pruning only pays if nearly all postings are set aside. But a long query, as in SPLADE, has many
// lists that can all add about as much. Then the search adds up all lists of the window, and picks
// the sums that reach the threshold.
//
// The sum of float32 depends on the order of additions. So the bounds have a margin for rounding
// errors. If a sum includes lists that were set aside, the score is computed again in the order of
// dimensions before it is offered.
type searcher struct {
	lists    []list   // lists of the query's dimensions, as they were when the search began
	cursors  []cursor // one cursor for each list
	postings int      // number of postings in all lists
	top      index.Top

	order []int // indexes of the cursors; those set aside in the window come first
	seen  marks // slots of the window that may be among the best

	// These fields are zero between windows.
	sums     sums
	marked   marks // slots whose sums may have changed
	unmarked bool  // other sums may have changed too
}

// cursor is a position in the list of one of the query's dimensions.
type cursor struct {
	list   *list
	weight float32 // the query's weight in this dimension

	position

	// These fields describe the list in the present window.
	most      float64  // the most that the list can add to a score, at least 0
	magnitude float64  // largest absolute value that the list can add to a score
	postings  int      // estimated number of postings
	price     float64  // most divided by postings; lists with a low price are set aside first
	end       position // of the first posting after the window, or of an earlier one
}

// position is the place of a posting in a list. The tail counts as one more page, with one block.
// The end of the list is after the tail.
type position struct{ page, block, at int }

// begin takes a snapshot of the lists that the search reads.
func (s *searcher) begin(x *Index, q Vector, p Params) {
	s.lists, s.cursors, s.postings = s.lists[:0], s.cursors[:0], 0
	x.mu.RLock()
	defer x.mu.RUnlock()
	for i, dim := range q.Indices {
		l := x.lists[dim]
		if l == nil {
			continue
		}
		s.lists = append(s.lists, *l)
		s.cursors = append(s.cursors, cursor{weight: q.Values[i]})
		s.postings += l.n
	}
	for i := range s.cursors {
		s.cursors[i].list = &s.lists[i]
	}
	s.top.ResetTies(min(p.K, x.n), p.Ties)
}

// release drops the references to the lists, so that the pool does not keep them alive.
func (s *searcher) release() { clear(s.lists) }

// seekAll scores the given slots, one by one.
func (s *searcher) seekAll(slots index.Bitset) {
	for w, word := range slots {
		for ; word != 0; word &= word - 1 {
			s.score(uint32(w*64 + bits.TrailingZeros64(word)))
		}
	}
}

// score computes the score of slot from all lists, and offers it to s.top. It offers nothing if no
// list contains the slot. Slots must ascend from call to call.
func (s *searcher) score(slot uint32) {
	sum, overlaps := float32(0), false
	for i := range s.cursors {
		c := &s.cursors[i]
		if b := c.seek(slot); b != nil && b.postings[c.at].slot == slot {
			sum += float32(c.weight * b.postings[c.at].weight)
			overlaps = true
		}
	}
	if overlaps {
		s.offer(slot, sum)
	}
}

func (s *searcher) offer(slot uint32, score float32) {
	if score-score != 0 {
		score = s.wideScore(slot)
	}
	s.top.Offer(index.Neighbor{Slot: slot, Distance: 0 - score})
}

// wideScore returns the score of a slot whose float32 sum has overflowed. No cursor may be beyond
// the slot.
func (s *searcher) wideScore(slot uint32) float32 {
	sum := 0.0
	for _, c := range s.cursors { // c is a copy, so the cursors do not move
		if b := c.seek(slot); b != nil && b.postings[c.at].slot == slot {
			sum += float64(c.weight) * float64(b.postings[c.at].weight)
		}
	}
	return api.Finite(sum)
}

// worst returns the score that a vector must reach to be among the best so far.
func (s *searcher) worst() float64 { return -float64(s.top.Worst().Distance) }

// scan searches all windows that have postings.
func (s *searcher) scan(f *index.Filter) {
	for from := uint64(0); from <= math.MaxUint32; {
		next := uint64(math.MaxUint64)
		for i := range s.cursors {
			c := &s.cursors[i]
			if b := c.seek(uint32(from)); b != nil {
				next = min(next, uint64(b.postings[c.at].slot))
			}
		}
		if next == math.MaxUint64 {
			return
		}
		start := next / windowSlots * windowSlots
		end := start + windowSlots
		if from == 0 {
			end = min(end, next+firstSlots)
		}
		from = end
		var allowed []uint64 // nil means all slots
		if f != nil {
			if allowed = allowedWindow(f, start); len(allowed) == 0 {
				continue
			}
		}
		s.window(uint32(start), uint32(end-1), allowed)
		for i := range s.cursors {
			s.cursors[i].position = s.cursors[i].end
		}
	}
}

// allowedWindow returns the filter's words for the window that begins at start, without the zero
// words at the end.
func allowedWindow(f *index.Filter, start uint64) []uint64 {
	first := min(start/64, uint64(len(f.Slots)))
	words := f.Slots[first:min(first+windowSlots/64, uint64(len(f.Slots)))]
	for len(words) > 0 && words[len(words)-1] == 0 {
		words = words[:len(words)-1]
	}
	return words
}

// window offers the vectors that may be among the best, from the cursors up to slot last. They are
// all in the window that begins at start.
func (s *searcher) window(start, last uint32, allowed []uint64) {
	aside, margin, positive := s.plan(last)
	if aside == len(s.cursors) {
		return
	}
	// If only positive sums count, the sums show which slots are in no list, so they need no marks.
	mark := aside > 0 || !positive || s.postingsOf(s.order) < markedPostings
	s.add(s.order[aside:], last, mark)
	if mark {
		s.seen = s.marked
	} else {
		s.sums.reaching(&s.seen, float32(s.worst()))
	}
	if allowed != nil {
		n := len(allowed)
		for w := range s.seen[:n] {
			s.seen[w] &= allowed[w]
		}
		clear(s.seen[n:])
	}
	if aside == 0 || s.narrow(start, last, s.order[:aside], margin) {
		s.offerSums(start)
	} else {
		s.scoreSeen(start, margin)
	}
	s.clearSums()
}

// clearSums sets all sums to zero, and removes the marks.
func (s *searcher) clearSums() {
	if s.unmarked {
		clear(s.sums[:])
	} else {
		for w, word := range &s.marked {
			if word != 0 {
				clear(s.sums[w*64:][:64])
			}
		}
	}
	s.marked, s.unmarked = marks{}, false
}

// plan decides which lists to set aside in the window that ends with slot last. It moves them to
// the front of s.order, and returns their number. If that is 0, s.order is the order of dimensions,
// so the sums are the scores. margin is the largest difference between a score and its bound that
// rounding can cause. If positive is true, no sum overflows, and only positive ones can be among
// the best.
func (s *searcher) plan(last uint32) (aside int, margin float64, positive bool) {
	s.order = s.order[:0]
	magnitude := 0.0
	for i := range s.cursors {
		s.cursors[i].bound(last)
		magnitude += s.cursors[i].magnitude
		s.order = append(s.order, i)
	}
	if !(magnitude <= math.MaxFloat32/2) {
		return 0, 0, false // sums may overflow, which the bounds do not cover
	}
	// Rounding changes each product and each sum by at most half a unit in the last place, or by a
	// tiny number if it underflows. The partial sum and the final score are computed separately, so
	// the margin covers the errors of both.
	margin = float64(len(s.cursors)+1) * (magnitude*0x1p-22 + math.SmallestNonzeroFloat32)
	worst := s.worst()
	if worst <= 0 {
		return 0, margin, false
	}
	slices.SortFunc(s.order, func(i, j int) int { return cmp.Compare(s.cursors[i].price, s.cursors[j].price) })
	most := margin
	for at, i := range s.order {
		if more := most + s.cursors[i].most; more < worst {
			s.order[aside], s.order[at] = i, s.order[aside]
			most = more
			aside++
		}
	}
	if pruningPostings*s.postingsOf(s.order[aside:]) > s.postingsOf(s.order) {
		aside = 0
	}
	if aside == 0 {
		slices.Sort(s.order)
	}
	return aside, margin, true
}

// most returns the most that the given lists can add to a score in the window.
func (s *searcher) most(lists []int) (most float64) {
	for _, i := range lists {
		most += s.cursors[i].most
	}
	return most
}

// postingsOf estimates how many postings the given lists have in the window.
func (s *searcher) postingsOf(lists []int) (postings int) {
	for _, i := range lists {
		postings += s.cursors[i].postings
	}
	return postings
}

// narrow adds the lists that were set aside to the sums of the slots that may still be among the
// best. It starts with the last of these lists, which adds most for each posting. If many slots
// remain, it computes their sums again in the order of dimensions. Then the sums equal the scores,
// and the method returns true.
func (s *searcher) narrow(start, last uint32, aside []int, margin float64) (scores bool) {
	for ; len(aside) > 0; aside = aside[:len(aside)-1] {
		c := &s.cursors[aside[len(aside)-1]]
		if c.magnitude == 0 {
			continue
		}
		left := s.drop(s.worst() - margin - s.most(aside))
		if left == 0 {
			return true
		}
		if left*seekPostings < c.postings {
			s.addSeeking(*c, start) // with a copy, because scoreSeen needs the cursor where it is
		} else {
			s.add(aside[len(aside)-1:], last, false)
		}
	}
	if s.drop(s.worst()-margin)*len(s.cursors)*seekPostings < s.postingsOf(s.order) {
		return false
	}
	s.clearSums()
	slices.Sort(s.order)
	s.add(s.order, last, false)
	return true
}

// offerSums offers the sums of the window as scores. They must have been added in the order of
// dimensions.
func (s *searcher) offerSums(start uint32) {
	worst := float32(s.worst())
	for w, word := range &s.seen {
		for ; word != 0; word &= word - 1 {
			i := w*64 + bits.TrailingZeros64(word)
			if sum := s.sums[i]; !(sum < worst) || sum < -math.MaxFloat32 { // or has overflowed
				s.offer(start+uint32(i), sum)
				worst = float32(s.worst())
			}
		}
	}
}

// scoreSeen computes and offers the scores of the seen slots whose sums may be among the best.
func (s *searcher) scoreSeen(start uint32, margin float64) {
	for w, word := range &s.seen {
		for ; word != 0; word &= word - 1 {
			i := w*64 + bits.TrailingZeros64(word)
			if !(float64(s.sums[i])+margin < s.worst()) { // also true for NaN
				s.score(start + uint32(i))
			}
		}
	}
}

// drop removes from s.seen the slots whose sums are below the given bound. It returns how many
// slots are left.
func (s *searcher) drop(bound float64) (left int) {
	for w, word := range &s.seen {
		for rest := word; rest != 0; rest &= rest - 1 {
			i := bits.TrailingZeros64(rest)
			var below uint64 // so that the compiler needs no branch, which would be hard to predict
			if float64(s.sums[w*64+i]) < bound {
				below = 1
			}
			word &^= below << i
		}
		s.seen[w] = word
		left += bits.OnesCount64(word)
	}
	return left
}

// add adds the postings of the given lists up to slot last to the sums. If mark is true, it also
// adds their slots to s.marked. It leaves the cursors where they are.
func (s *searcher) add(lists []int, last uint32, mark bool) {
	s.unmarked = s.unmarked || !mark
	for n, i := range lists {
		c := &s.cursors[i]
		var nextList []posting
		if n+1 < len(lists) {
			nextList = s.cursors[lists[n+1]].rest()
		}
		walk := *c
		for b := walk.current(); b != nil; b = walk.current() {
			postings, ahead := b.postings[walk.at:], nextList
			c.end = walk.position
			if walk.next() != nil && b.last < last {
				ahead = walk.rest()
			}
			added := s.sums.add(postings, c.weight, last, ahead)
			if mark {
				s.marked.add(postings[:added])
			}
			if b.last > last {
				c.end.at += added
				break
			}
			c.end = walk.position
		}
	}
}

// addSeeking adds a list to the sums of only the slots in s.seen. It is faster if they are few.
func (s *searcher) addSeeking(c cursor, start uint32) {
	for w, word := range &s.seen {
		for ; word != 0; word &= word - 1 {
			i := w*64 + bits.TrailingZeros64(word)
			b := c.seek(start + uint32(i))
			if b == nil {
				return
			}
			if p := b.postings[c.at]; p.slot == start+uint32(i) {
				s.sums[i] += float32(c.weight * p.weight)
			}
		}
	}
}

// bound sets the fields that describe the list in the window, from the cursor up to slot last.
func (c *cursor) bound(last uint32) {
	c.most, c.magnitude, c.postings = 0, 0, 0
	begin := c.position
	b := c.current()
	first := uint64(math.MaxUint64) // no posting from the cursor on has a lower slot
	if b != nil {
		first = uint64(b.postings[c.at].slot)
	}
	for ; b != nil && first <= uint64(last); first, b = uint64(b.last)+1, c.next() {
		low, high := float64(c.weight)*float64(b.min), float64(c.weight)*float64(b.max)
		if low > high {
			low, high = high, low
		}
		if high > c.most {
			c.most = high
		}
		if -low > c.magnitude {
			c.magnitude = -low
		}
		n := len(b.postings) - c.at
		if b.last > last { // assume that the slots are spread evenly
			c.postings += int(uint64(n) * (uint64(last) - first) / (uint64(b.last) - first))
			break
		}
		c.postings += n
	}
	c.magnitude, c.price = max(c.magnitude, c.most), c.most/float64(c.postings+1)
	c.position, c.end = begin, c.position
}

// current returns the block of the cursor, or nil at the end.
func (c *cursor) current() *block {
	switch {
	case c.page < len(c.list.pages):
		return &c.list.pages[c.page].blocks[c.block]
	case c.page == len(c.list.pages) && len(c.list.tail.postings) > 0:
		return &c.list.tail
	}
	return nil
}

// rest returns the postings from the cursor to the end of its block, or nil at the end of the list.
func (c *cursor) rest() []posting {
	if b := c.current(); b != nil {
		return b.postings[c.at:]
	}
	return nil
}

// next moves the cursor to the beginning of the next block, and returns that block.
func (c *cursor) next() *block {
	c.block++
	c.at = 0
	if c.page >= len(c.list.pages) || c.block == len(c.list.pages[c.page].blocks) {
		c.page, c.block = c.page+1, 0
	}
	return c.current()
}

// seek moves the cursor forward to the first posting whose slot is at least slot, and returns the
// posting's block. If there is no such posting, it returns nil.
func (c *cursor) seek(slot uint32) *block {
	b := c.current()
	if b == nil {
		return nil
	}
	if b.last < slot {
		pages := c.list.pages
		if c.page < len(pages) {
			if pages[c.page].last < slot {
				rest := pages[c.page+1:]
				c.page += 1 + sort.Search(len(rest), func(i int) bool { return rest[i].last >= slot })
				c.block = 0
			}
			if c.page < len(pages) {
				rest := pages[c.page].blocks[c.block:]
				c.block += sort.Search(len(rest), func(i int) bool { return rest[i].last >= slot })
			}
		} else {
			c.page++
		}
		c.at = 0
		if b = c.current(); b == nil {
			return nil
		}
		if b.last < slot {
			c.page++ // after the tail
			return nil
		}
	}
	if b.postings[c.at].slot < slot {
		c.at = b.find(slot, c.at)
	}
	return b
}

// find returns the position of the first posting whose slot is at least slot. There must be one,
// and it must come after the given position. The search begins where the slot would be if the slots
// were spread evenly, so it usually reads only one or two cache lines.
func (b *block) find(slot uint32, after int) int {
	first := b.postings[after].slot
	at := after + int(uint64(len(b.postings)-1-after)*uint64(slot-first)/uint64(b.last-first))
	for b.postings[at].slot < slot {
		at++
	}
	for b.postings[at-1].slot >= slot {
		at--
	}
	return at
}
