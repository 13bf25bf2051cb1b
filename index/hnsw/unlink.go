package hnsw

import (
	"context"
	"iter"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/yield"
)

// Unlink processes unlinkChunk slots at a time, which usually takes less than 100 µs.
// After each chunk it checks its context and yields to other goroutines, and the arena can grow. A
// flood yields after every floodChunk nodes, and pacedSlots after every pacedChunk slots.
const (
	unlinkChunk = 8
	floodChunk  = 128
	pacedChunk  = 2048
)

// Unlink removes the deleted nodes from the graph, and returns the number of slots that it has
// freed for Insert. It visits every row of links once. If a node links to deleted nodes, it gets
// links to their live neighbors instead. If no walk would reach a node any more, its neighbors get
// links to it. Finally, Unlink waits for the searches that may still follow the old links.
//
// Searches, inserts and deletes can run at the same time as Unlink. Nodes deleted meanwhile remain
// for the next call. If ctx ends before Unlink is done, Unlink returns the context's error. In this
// case it has freed no slot, and the graph is as good as before. Only one Unlink runs at a time;
// other calls wait.
func (g *Graph) Unlink(ctx context.Context) (freed int, err error) {
	g.unlinking.Lock()
	defer g.unlinking.Unlock()
	victims := g.survey()
	if victims == nil {
		return 0, nil
	}
	// An insert that is still running may have chosen a neighbor that was alive then and is a
	// victim now. Inserts that begin from now on see that all victims are deleted.
	if err := g.epochs.synchronize(ctx); err != nil {
		return 0, err
	}
	if g.duplicates.Load() != 0 {
		if err := g.eachChunk(ctx, len(victims), func(s *searcher, slot uint32) { s.repairDuplicates(slot, victims) }); err != nil {
			return 0, err
		}
	}
	if err := g.eachChunk(ctx, len(victims), func(s *searcher, slot uint32) { s.bypass(slot, victims) }); err != nil {
		return 0, err
	}
	g.moveEntry(victims)
	g.codes.drop(victims)
	s := acquire()
	err = g.write(s, func() { s.replaceLandmarks(victims) })
	s.release()
	if err != nil {
		return 0, err
	}
	var reached flood
	if err := g.eachChunk(ctx, len(victims), func(s *searcher, slot uint32) { s.adoptUnreached(slot, &reached) }); err != nil {
		return 0, err
	}
	if err := g.epochs.synchronize(ctx); err != nil {
		return 0, err
	}
	return g.free(victims)
}

// survey returns the victims, which are the deleted nodes that Unlink should remove. It returns nil
// if there are none.
func (g *Graph) survey() index.Bitset {
	defer g.epochs.enter(0).exit()
	a := g.arena.Load()
	if a == nil || g.deleted.Load() == 0 {
		return nil
	}
	high := min(g.high.Load(), a.slots)
	found := false
	victims := index.Bitset{}.Grow(int(high))
	for slot := range pacedSlots(high) {
		// Check isDead, not the flag dead in states: Delete sets that flag a moment before isDead
		// becomes true. Inserts use isDead too, so no later insert links to a victim.
		if atomic.LoadUint32(&a.states[slot])&linked != 0 && a.isDead(slot) {
			victims = victims.Set(slot)
			found = true
		}
	}
	if !found {
		return nil
	}
	return victims
}

// pacedSlots returns the slots below limit, and yields to requests in between.
func pacedSlots(limit uint32) iter.Seq[uint32] {
	return func(use func(uint32) bool) {
		pace := yield.Pace{Priority: yield.Urgent}
		for slot := range limit {
			pace.NextEvery(pacedChunk)
			if !use(slot) {
				return
			}
		}
	}
}

// flood finds the nodes that can be reached by links on layer 0.
type flood struct {
	slots index.Bitset // nodes reached; nil before the first spread
	stack []uint32
}

// spread marks a node as reached, together with all nodes that its links lead to, directly or
// indirectly. It ignores slots that are not below limit.
func (f *flood) spread(a *arena, slot, limit uint32) {
	f.slots = f.slots.Grow(int(limit)).Set(slot)
	f.stack = append(f.stack[:0], slot)
	pace := yield.Pace{Priority: yield.Urgent}
	for len(f.stack) > 0 {
		pace.NextEvery(floodChunk)
		last := len(f.stack) - 1
		row := a.links(f.stack[last], 0)
		f.stack = f.stack[:last]
		for i := range row {
			link := atomic.LoadUint32(&row[i])
			if link == none {
				break
			}
			if link < limit && !f.slots.Contains(link) {
				f.slots.Set(link)
				f.stack = append(f.stack, link)
			}
		}
	}
}

// eachChunk calls f for each of the first 64*words slots, with a searcher that may change the
// graph.
func (g *Graph) eachChunk(ctx context.Context, words int, f func(*searcher, uint32)) error {
	s := acquire()
	defer s.release()
	pace := yield.Pace{Priority: yield.Urgent}
	for first := 0; first < 64*words; first += unlinkChunk {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := g.write(s, func() {
			for slot := uint32(first); slot < min(uint32(first)+unlinkChunk, s.limit); slot++ {
				f(s, slot)
			}
		}); err != nil {
			return err
		}
		pace.Next()
	}
	return nil
}

// write runs f while s may read and change the graph.
func (g *Graph) write(s *searcher, f func()) error {
	g.writers.RLock()
	defer g.writers.RUnlock()
	if g.closed.Load() {
		return errClosed
	}
	s.begin(g)
	defer s.end()
	return g.guardChange(func() error {
		f()
		return nil
	})
}

// bypass replaces a node's links to victims, on all its layers.
func (s *searcher) bypass(slot uint32, victims index.Bitset) {
	a := s.arena
	// Skip nodes that are still being inserted. Their inserts began after the victims were deleted,
	// so these nodes do not link to victims.
	if atomic.LoadUint32(&a.states[slot])&(linked|duplicate) != linked || victims.Contains(slot) {
		return
	}
	for l := range s.graph.level(slot) + 1 {
		row := a.links(slot, l)
		s.links = appendLinks(s.links[:0], row)
		for _, link := range s.links {
			if victims.Contains(link) {
				if neighbor := s.relink(slot, l); neighbor != none {
					s.answer(neighbor, l, slot)
				}
				break
			}
		}
	}
}

// answer adds a link from a neighbor back to a node, if the neighbor's row has room.
func (s *searcher) answer(neighbor uint32, layer int, node uint32) {
	a := s.arena
	a.lock(neighbor)
	defer a.unlock(neighbor)
	if !a.isDead(neighbor) {
		addLink(a.links(neighbor, layer), node)
	}
}

// relink replaces a node's links to deleted nodes on a layer by links to the live neighbors of
// those nodes. It keeps all links to live nodes. If relink also chose again among the links to live
// nodes, it would drop many of them, because some links are only there to fill the row. That would
// cost some percent of recall with each round of deletes.
//
// It returns the nearest of the new neighbors, or none. That neighbor should link back: the deleted
// nodes probably had links to this node. Without new ones, nodes that stay while their neighbors
// are replaced would slowly become hard to find.
func (s *searcher) relink(slot uint32, layer int) uint32 {
	a := s.arena
	a.lock(slot)
	defer a.unlock(slot)
	row := a.links(slot, layer)
	// Raise the limit, because the row may already link to nodes that were inserted a moment ago.
	s.limit = min(s.graph.high.Load(), a.slots)
	s.visited.reset(s.limit)
	s.visited.add(slot)
	s.old = append(s.old[:0], s.visited.addLinks(row, s.limit, fetcher{})...)
	s.kept, s.slots = s.kept[:0], s.slots[:0]
	for _, neighbor := range s.old {
		if !a.isDead(neighbor) {
			s.kept = append(s.kept, neighbor)
			continue
		}
		for _, next := range s.visited.addLinks(a.links(neighbor, layer), s.limit, fetcher{}) {
			if !a.isDead(next) {
				s.slots = append(s.slots, next)
			}
		}
	}
	first := len(s.kept)
	s.bridge(slot, min(relinked*(len(s.old)-first), len(row)-first))
	setLinks(row, s.kept)
	if first == len(s.kept) {
		return none
	}
	return s.kept[first]
}

const (
	// relinked is how many new links relink adds for each link to a deleted node. The new links are
	// shorter than those that an insert chooses. Two new links for each lost one keep the recall as
	// it was.
	relinked = 2
	// relinkChoice is how many candidates relink considers for each new link.
	relinkChoice = 2
)

// bridge adds candidates from s.slots to the links in s.kept. It adds at most room links. The new
// links should lead in different directions. So bridge first skips candidates that are nearer to a
// newly linked node than to the node itself. It adds them only if there are too few other
// candidates.
//
// It does not compare candidates with the older links, because that would take half as long again
// and hardly improve the result.
func (s *searcher) bridge(node uint32, room int) {
	s.rank(node)
	s.spare = s.spare[:0]
	first, most := len(s.kept), len(s.kept)+room
	for _, k := range s.keys[:min(len(s.keys), relinkChoice*room)] {
		if len(s.kept) == most {
			return
		}
		s.batch = s.kept[first:]
		s.graph.codec.QueryFromRow(&s.pivot, s.arena.code(keySlot(k)))
		s.scoreBy(&s.pivot)
		if slices.ContainsFunc(s.scores, func(d int32) bool { return d < keyDistance(k) }) {
			s.spare = append(s.spare, k)
		} else {
			s.kept = append(s.kept, keySlot(k))
		}
	}
	for _, k := range s.spare[:min(len(s.spare), most-len(s.kept))] {
		s.kept = append(s.kept, keySlot(k))
	}
}

// adoptUnreached adopts a slot's node if it is live and no walk reaches it. The first call for a
// flood spreads it from the entry point.
func (s *searcher) adoptUnreached(slot uint32, reached *flood) {
	if reached.slots == nil && s.entry != noEntry {
		reached.spread(s.arena, uint32(s.entry), s.limit)
	}
	if s.arena.isLive(slot) && !s.arena.isDuplicate(slot) && !reached.slots.Contains(slot) {
		s.adopt(slot, reached.slots)
		reached.spread(s.arena, slot, s.limit)
	}
}

// adopt connects a live node that no walk reaches, as if it were inserted again on layer 0. In
// addition, it forces the nearest neighbor that a walk can reach to link to the node. Forcing the
// nearest neighbor of all would not suffice: it may be unreachable as well, and then the two would
// only link to each other.
func (s *searcher) adopt(slot uint32, reached index.Bitset) {
	a := s.arena
	if !a.isLive(slot) || !s.plan(slot, 0, 0) {
		return
	}
	s.addChosen(slot, 0, true)
	s.linkBack(slot, 0)
	parent := uint32(s.entry)
	if i := slices.IndexFunc(s.chosen[0], func(k uint64) bool { return reached.Contains(keySlot(k)) }); i >= 0 {
		parent = keySlot(s.chosen[0][i])
	}
	s.insist(parent, slot)
}

// insist makes a node link to slot on layer 0. If the row is full, the link replaces the last one.
func (s *searcher) insist(node, slot uint32) {
	a := s.arena
	a.lock(node)
	defer a.unlock(node)
	row := a.links(node, 0)
	s.links = appendLinks(s.links[:0], row)
	if a.isDead(node) || slices.Contains(s.links, slot) {
		return
	}
	at := min(len(s.links), len(row)-1)
	atomic.StoreUint32(&row[at], slot)
}

// moveEntry checks whether the entry point is a victim. If so, it replaces the entry point by a
// node on the highest remaining layer.
func (g *Graph) moveEntry(victims index.Bitset) {
	g.entering.Lock()
	defer g.entering.Unlock()
	entry := g.entry.Load()
	if entry == noEntry || !victims.Contains(uint32(entry)) {
		return
	}
	defer g.epochs.enter(0).exit()
	a := g.arena.Load()
	if a == nil {
		return
	}
	best, bestRank := uint64(noEntry), -1
	for slot := range pacedSlots(min(g.high.Load(), a.slots)) {
		state := atomic.LoadUint32(&a.states[slot])
		if state&(linked|duplicate) != linked || victims.Contains(slot) {
			continue
		}
		level := g.level(slot)
		rank := level
		if state&dead == 0 {
			rank += layersMax // prefer any live node to one that was deleted after the victims were listed
		}
		if rank > bestRank {
			best, bestRank = uint64(level)<<32|uint64(slot), rank
		}
	}
	g.entry.Store(best)
}

// free makes the victims' slots available to Insert.
func (g *Graph) free(victims index.Bitset) (int, error) {
	g.writers.RLock()
	defer g.writers.RUnlock()
	a := g.arena.Load()
	if a == nil {
		return 0, errClosed
	}
	g.cells.drop(victims)
	freed := 0
	for i, w := range victims {
		for ; w != 0; w &= w - 1 {
			slot := uint32(64*i + bits.TrailingZeros64(w))
			atomic.AndUint64(&a.dead[i], ^(w & -w))
			if a.isDuplicate(slot) {
				atomic.AndUint64(&a.duplicates[i], ^(w & -w))
				g.duplicates.Add(-1)
			}
			atomic.StoreUint32(&a.nextDuplicate[slot], 0)
			atomic.StoreUint32(&a.states[slot], 0)
			g.ranges.noteFree(slot)
			freed++
		}
	}
	g.deleted.Add(int64(-freed))
	return freed, nil
}
