package sparse

import "sort"

// postingsMax is the number of postings in a full block, and blocksMax the number of blocks in a
// full page. A change copies one block and one page, so both should be small. But blocks lie apart
// in memory, and a search waits for the first postings of each block that it adds up.
const (
	postingsMax = 512
	blocksMax   = 8
)

// Neighboring blocks or pages are merged if they have at most this many elements together, so that
// a list that shrinks also frees memory.
const (
	postingsMerged = postingsMax * 3 / 4
	blocksMerged   = blocksMax * 3 / 4
)

// posting is the weight of one vector in the list's dimension.
type posting struct {
	slot   uint32
	weight float32
}

// block is a run of postings, sorted by slot, with the range of their weights.
type block struct {
	postings []posting
	last     uint32 // slot of the last posting
	min, max float32
}

func newBlock(postings []posting) block {
	b := block{postings: postings, last: postings[len(postings)-1].slot, min: postings[0].weight, max: postings[0].weight}
	for _, p := range postings[1:] {
		if p.weight < b.min { // much faster than the built-in min, which handles NaN
			b.min = p.weight
		} else if p.weight > b.max {
			b.max = p.weight
		}
	}
	return b
}

// page is a run of blocks.
type page struct {
	blocks []block
	last   uint32 // slot of the last posting
}

func newPage(blocks []block) page { return page{blocks, blocks[len(blocks)-1].last} }

// list holds the postings of one dimension, sorted by slot: first those of the pages, then those of
// the tail. It is a tree of three levels whose nodes never change. So copying the small struct list
// takes a snapshot of all postings. A change creates new nodes on the path from the posting to the
// root. That copies some kilobytes, however long the list is.
//
// There is one exception, which makes loading fast. A slot above all others is appended to the tail
// in place, after the postings that existing copies contain. Therefore an array may be copied, or
// appended to in place, but never truncated in place. Otherwise the next append would overwrite
// postings that a copy of the list still reads.
type list struct {
	pages []page
	tail  block // postings is nil if the tail is empty
	n     int   // number of postings
}

// insert adds a posting. The list must not have one for the slot yet.
func (l *list) insert(p posting) {
	l.n++
	switch {
	case len(l.tail.postings) > 0 && p.slot > l.tail.last:
		if len(l.tail.postings) == postingsMax {
			l.appendBlock(l.tail)
			l.tail = newBlock([]posting{p})
			return
		}
		l.tail.postings = append(l.tail.postings, p)
		l.tail.last = p.slot
		l.tail.min, l.tail.max = min(l.tail.min, p.weight), max(l.tail.max, p.weight)
	case len(l.pages) == 0 || p.slot > l.pages[len(l.pages)-1].last:
		blocks := inserted(l.tail.postings, p)
		if len(blocks) == 2 {
			l.appendBlock(blocks[0])
		}
		l.tail = blocks[len(blocks)-1]
	default:
		i, j := l.find(p.slot)
		blocks := l.pages[i].blocks
		l.replacePage(i, spliced(blocks, j, j+1, inserted(blocks[j].postings, p)...))
	}
}

// remove removes the posting of slot, which must be in the list.
func (l *list) remove(slot uint32) {
	l.n--
	if len(l.pages) == 0 || slot > l.pages[len(l.pages)-1].last {
		rest := removed(l.tail.postings, slot)
		if len(rest) == 0 {
			l.tail = block{}
		} else {
			l.tail = newBlock(rest)
		}
		return
	}
	i, j := l.find(slot)
	blocks := l.pages[i].blocks
	rest := removed(blocks[j].postings, slot)
	from, to := j, j+1
	switch {
	case len(rest) == 0:
		l.replacePage(i, spliced(blocks, from, to))
		return
	case to < len(blocks) && len(rest)+len(blocks[to].postings) <= postingsMerged:
		rest = append(rest, blocks[to].postings...)
		to++
	case from > 0 && len(rest)+len(blocks[from-1].postings) <= postingsMerged:
		rest = spliced(rest, 0, 0, blocks[from-1].postings...)
		from--
	}
	l.replacePage(i, spliced(blocks, from, to, newBlock(rest)))
}

// find returns the page i and its block j that contain slot, or would contain it. There must be
// pages, and slot must not be above the last slot of the last page.
func (l *list) find(slot uint32) (i, j int) {
	i = sort.Search(len(l.pages), func(i int) bool { return l.pages[i].last >= slot })
	blocks := l.pages[i].blocks
	return i, sort.Search(len(blocks), func(j int) bool { return blocks[j].last >= slot })
}

// countIn returns how many of some slots have a posting. The function among reports whether a slot
// is one of them.
func (l *list) countIn(slots []uint32, among func(slot uint32) bool) (n int) {
	if len(slots)*seekPostings < l.n {
		for _, slot := range slots {
			if l.has(slot) {
				n++
			}
		}
		return n
	}
	count := func(b *block) {
		for _, p := range b.postings {
			if among(p.slot) {
				n++
			}
		}
	}
	for _, page := range l.pages {
		for i := range page.blocks {
			count(&page.blocks[i])
		}
	}
	count(&l.tail)
	return n
}

// has reports whether a slot has a posting.
func (l *list) has(slot uint32) bool {
	postings := l.tail.postings
	if len(l.pages) > 0 && slot <= l.pages[len(l.pages)-1].last {
		i, j := l.find(slot)
		postings = l.pages[i].blocks[j].postings
	}
	at := sort.Search(len(postings), func(i int) bool { return postings[i].slot >= slot })
	return at < len(postings) && postings[at].slot == slot
}

// appendBlock adds a block after the last one of the pages.
func (l *list) appendBlock(b block) {
	if last := len(l.pages) - 1; last >= 0 {
		l.replacePage(last, spliced(l.pages[last].blocks, len(l.pages[last].blocks), len(l.pages[last].blocks), b))
		return
	}
	l.pages = []page{newPage([]block{b})}
}

// replacePage replaces the blocks of page i. The new blocks form no page, one page or two pages. If
// few blocks remain, it merges the page with a neighbor.
func (l *list) replacePage(i int, blocks []block) {
	switch n := len(blocks); {
	case n == 0:
		l.pages = spliced(l.pages, i, i+1)
	case n > blocksMax && i == len(l.pages)-1: // a list that grows at its end leaves full pages behind
		l.pages = spliced(l.pages, i, i+1, newPage(blocks[:blocksMax:blocksMax]), newPage(blocks[blocksMax:]))
	case n > blocksMax:
		first, second := blocks[:n/2:n/2], blocks[n/2:]
		l.pages = spliced(l.pages, i, i+1, newPage(first), newPage(second))
		l.replacePage(i+1, second) // the halves may fit into the pages next to them
		l.replacePage(i, first)
	case i+1 < len(l.pages) && n+len(l.pages[i+1].blocks) <= blocksMerged:
		l.pages = spliced(l.pages, i, i+2, newPage(spliced(blocks, n, n, l.pages[i+1].blocks...)))
	case i > 0 && n+len(l.pages[i-1].blocks) <= blocksMerged:
		l.pages = spliced(l.pages, i-1, i+1, newPage(spliced(blocks, 0, 0, l.pages[i-1].blocks...)))
	default:
		l.pages = spliced(l.pages, i, i+1, newPage(blocks))
	}
}

// spliced returns a new array, in which the given elements replace s[i:j].
func spliced[T any](s []T, i, j int, with ...T) []T {
	r := make([]T, 0, len(s)-(j-i)+len(with))
	return append(append(append(r, s[:i]...), with...), s[j:]...)
}

// inserted returns a block of the postings and p, or two blocks if one would be too long.
func inserted(postings []posting, p posting) []block {
	at := sort.Search(len(postings), func(i int) bool { return postings[i].slot > p.slot })
	all := spliced(postings, at, at, p)
	if n := len(all); n > postingsMax {
		return []block{newBlock(all[: n/2 : n/2]), newBlock(all[n/2:])}
	}
	return []block{newBlock(all)}
}

// removed returns a new array of the postings, without the one of slot.
func removed(postings []posting, slot uint32) []posting {
	at := sort.Search(len(postings), func(i int) bool { return postings[i].slot >= slot })
	return spliced(postings, at, at+1)
}
