package hnsw

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index/quant"
)

// Insert adds a node with vector v to the graph. Searches that begin after it returns find the
// node; searches that run meanwhile may find it. Insert returns an error and changes nothing if v
// does not have the codec's dimension, if slot is not below MaxSlots or is occupied (see Occupied),
// if memory is short, or if the graph is closed. See also Err.
//
// Any number of inserts may run at once. Inserting the same vectors into the same slots one after
// the other always makes the same graph.
func (g *Graph) Insert(slot uint32, v []float32) error {
	s := acquire()
	defer s.release()
	return g.claim(s, slot, v, func() {
		s.insert(slot, g.level(slot), true)
		s.survey(slot)
		s.complete(slot)
	})
}

// claim occupies a slot with a node that has a code but no links. Then it calls next, while s may
// read and change the graph. It returns the errors of Insert.
func (g *Graph) claim(s *searcher, slot uint32, v []float32, next func()) error {
	if len(v) != g.codec.Dim() {
		return api.Errorf(api.KindInvalid, "hnsw: insert slot %d: vector of dimension %d, expected %d",
			slot, len(v), g.codec.Dim())
	}
	if slot >= g.cfg.MaxSlots {
		return api.Errorf(api.KindInvalid, "hnsw: insert slot %d: must be below %d", slot, g.cfg.MaxSlots)
	}
	a, err := g.lockWriter(slot)
	if err != nil {
		return err
	}
	defer g.writers.RUnlock()
	return g.guardChange(func() error {
		level := g.level(slot)
		if err := g.takeTower(a, slot, level); err != nil {
			return err
		}
		if !atomic.CompareAndSwapUint32(&a.states[slot], 0, occupied) {
			return api.Errorf(api.KindExists, "hnsw: insert slot %d: occupied", slot)
		}
		g.ranges.noteInsert(a, slot)
		g.codec.EncodeRow(a.code(slot), v)
		g.noteLoss(a, slot, v)
		for l := range level + 1 {
			clearLinks(a.links(slot, l))
		}
		g.raiseHigh(a, slot+1)

		s.begin(g)
		defer s.end()
		s.writeSketch(slot)
		a.sums[slot] = a.sum(slot)
		next()
		return nil
	})
}

// complete ends the insert of a node that has its links.
func (s *searcher) complete(slot uint32) {
	if old := atomic.OrUint32(&s.arena.states[slot], linked); old&dead == 0 {
		s.graph.live.Add(1)
	}
}

// raiseHigh raises high to at least the given value. It asks for huge pages as soon as the arena
// holds enough slots.
func (g *Graph) raiseHigh(a *arena, to uint32) {
	for {
		high := g.high.Load()
		if high >= to {
			return
		}
		if g.high.CompareAndSwap(high, to) {
			if enough := a.hugeSlots(); high < enough && enough <= to {
				a.adviseHuge(to, !a.paged.Load())
			}
			return
		}
	}
}

// lockWriter returns an arena that has room for slot, and leaves g.writers read-locked. If it
// returns an error, no lock is held.
func (g *Graph) lockWriter(slot uint32) (*arena, error) {
	for {
		g.writers.RLock()
		a := g.arena.Load()
		if a != nil && slot < a.slots {
			return a, nil
		}
		closed := g.closed.Load()
		g.writers.RUnlock()
		if closed {
			return nil, errClosed
		}
		if err := g.grow(slot); err != nil {
			return nil, err
		}
	}
}

var errClosed = api.Errorf(api.KindClosed, "hnsw: the graph is closed")

// linker is the part of a searcher that only writers use.
type linker struct {
	pivot   quant.Query // the node that candidates are compared with
	keys    []uint64    // candidates
	links   []uint32    // links of a row, or slots to choose a row's links from
	old     []uint32    // links of a row before relink replaces it
	kept    []uint32    // links to write into a row
	chosen  [layersMax][]uint64
	spare   []uint64 // candidates that choose dropped, because they are nearer to a chosen node than to the node itself
	distant []uint64 // candidates that are spread over the graph
}

// insert links a claimed node into the graph. If mayStand is true and the graph has enough nodes
// with the same code, the node becomes a duplicate instead. No link may lead to it yet in that
// case.
func (s *searcher) insert(slot uint32, level int, mayStand bool) {
	if !mayStand || !s.makeDuplicate(slot, level) {
		s.linkFrom(slot, 0, level)
	}
}

// linkFrom chooses a node's links from the lowest layer upwards, and publishes the node. s.chosen
// has its links on the layers below.
func (s *searcher) linkFrom(slot uint32, lowest, level int) {
	g := s.graph
	if level <= s.top() && s.plan(slot, lowest, level) {
		s.publish(slot, level)
		return
	}
	// This is the first node, or it reaches a higher layer than the entry point, or it finds no
	// live neighbor. It becomes the entry point, unless another insert has set a suitable one
	// meanwhile.
	g.entering.Lock()
	defer g.entering.Unlock()
	s.entry = g.entry.Load()
	s.limit = min(g.high.Load(), s.arena.slots)
	found := s.plan(slot, lowest, level)
	s.publish(slot, level)
	if !found || level > s.top() {
		g.entry.Store(uint64(level)<<32 | uint64(slot))
	}
}

// top returns the layer of the entry point, or -1 if there is none.
func (s *searcher) top() int {
	if s.entry == noEntry {
		return -1
	}
	return int(s.entry >> 32)
}

// An insert expands only one node for every candidatesPerExpansion candidates that it keeps. That
// is enough, because it finds the nearest candidates first, and these decide the links.
const candidatesPerExpansion = 3

// plan chooses the node's links on the layers from lowest to level. It reports whether the node has
// any on layer 0.
func (s *searcher) plan(slot uint32, lowest, level int) bool {
	ef := int(s.graph.efConstruction.Load())
	if lowest > 0 {
		ef = max(ef/upperShare, s.arena.m)
	}
	for l := lowest; l <= level; l++ {
		s.chosen[l] = s.chosen[l][:0]
	}
	highest := min(level, s.top())
	if highest < lowest {
		return len(s.chosen[0]) > 0
	}
	s.own = s.arena.code(slot)
	s.graph.codec.QueryFromRow(&s.query, s.own)
	var see visibility
	if s.graph.deleted.Load() != 0 {
		see.dead = s.arena.dead
	}
	walked := goal{k: min(s.arena.m, ef), depth: ef, ef: (ef + candidatesPerExpansion - 1) / candidatesPerExpansion}
	walked.ef = max(walked.ef, walked.k)
	if highest == 0 {
		walked = s.compareSketches(walked)
	}
	nearest := s.descend(highest)
	s.sampleDistant(slot, &see)
	for l := highest; l >= lowest; l-- {
		s.start(walked, nearest, l)
		s.walk(l)
		s.endSketches(walked)
		nearest = s.candidates.keys[0] &^ expandedBit
		if l == 0 {
			s.learnGrowth(s.candidates.keys[:min(walked.ef, len(s.candidates.keys))])
		}
		s.dropHidden(&see)
		if l == 0 && len(s.candidates.keys) < min(s.arena.m, s.graph.Len()) {
			s.scanVisible(ef, &see) // the node lies among deleted ones
		}
		s.chooseLinks(slot, l)
	}
	return len(s.chosen[0]) > 0
}

// chooseLinks chooses a node's links on a layer from the candidate list and from s.distant.
func (s *searcher) chooseLinks(slot uint32, layer int) {
	s.keys = s.keys[:0]
	for _, k := range s.candidates.keys {
		if other := keySlot(k); other != slot && !s.arena.isDuplicate(other) {
			s.keys = append(s.keys, k&^expandedBit)
		}
	}
	if n := len(s.keys); n > 0 {
		further, _ := slices.BinarySearch(s.distant, s.keys[n-1]+1)
		s.keys = append(s.keys, s.distant[further:]...)
	}
	s.chosen[layer] = append(s.chosen[layer][:0], s.choose(slot, s.keys, s.arena.m)...)
}

// distantMax is how many distant nodes an insert adds to the candidates on each layer. More of them
// would hardly improve the graph.
const distantMax = 16

// sampleDistant sets s.distant to some of the live nodes that the method descend has just met, the
// nearest first. They are spread over the graph.
//
// The nodes that a walk finds may all be in one cluster. The first nodes of a cluster have links to
// other clusters, because the graph was small when they were inserted. If later nodes had none, a
// cluster would lose its links to the others when its first nodes are replaced.
func (s *searcher) sampleDistant(slot uint32, see *visibility) {
	met := s.visited.met
	s.slots = s.slots[:0]
	for i := 0; i < len(met); i += 1 + len(met)/distantMax {
		if met[i] != slot && !see.hides(met[i]) {
			s.slots = append(s.slots, met[i])
		}
	}
	s.distant = s.ranked(s.distant, &s.query)
}

// ranked returns the keys of the nodes in s.slots, the nearest to q first. It overwrites keys.
func (s *searcher) ranked(keys []uint64, q *quant.Query) []uint64 {
	s.batch = s.slots
	s.scoreBy(q)
	keys = keys[:0]
	for i, d := range s.scores {
		keys = append(keys, key(d, s.batch[i]))
	}
	slices.Sort(keys)
	return keys
}

// The method choose uses at most 1/copiesShare of a node's row for links to copies of the node's
// own vector. It never drops a copy by its usual rule, because a copy is as near to the node as to
// other copies. Without the limit, many copies of one vector would only link to each other and be
// cut off from the rest of the graph.
const copiesShare = 2

// The method choose fills at least 1/leastShare of a row, if there are enough candidates. For this,
// it takes back the nearest candidates that it has dropped. Otherwise most nodes might have a
// single link, to a node near the middle of the data, because that node is nearer to them than they
// are to each other. Then hardly any link would lead to the other nodes.
const leastShare = 2

// choose selects a node's links from its candidates. width is the maximum number of links. keys
// must be sorted; choose overwrites them. It takes the nearest candidate, and then each one that is
// at least as near to the node as to every candidate already chosen. Such links lead in all
// directions instead of only into the nearest cluster.
//
// After each choice, one call compares the chosen node with all remaining candidates. In total,
// this takes hardly more comparisons than comparing each candidate with the nodes chosen before it.
func (s *searcher) choose(node uint32, keys []uint64, width int) []uint64 {
	s.graph.codec.QueryFromRow(&s.pivot, s.arena.code(node))
	s.slots = append(s.slots[:0], node)
	s.batch = s.slots
	s.scoreBy(&s.pivot)
	self := s.scores[0]
	first, _ := slices.BinarySearch(keys, key(self, 0))
	end, _ := slices.BinarySearch(keys, key(self, keySlots-1))
	shuffleTies(keys, node)
	if most := first + width/copiesShare; end > most {
		keys = slices.Delete(keys, most, end)
	}
	n := 0
	s.spare = slices.Grow(s.spare[:0], len(keys))
	for n < len(keys) && n < width {
		pivot := keySlot(keys[n])
		n++
		if n == len(keys) || n == width {
			break
		}
		s.graph.codec.QueryFromRow(&s.pivot, s.arena.code(pivot))
		s.scoreKeys(&s.pivot, keys[n:])
		// Each key is written to both lists, so that no unpredictable branch decides which one grows.
		kept, spared := n, len(s.spare)
		spare := s.spare[:spared+len(s.scores)]
		for i, d := range s.scores {
			k := keys[n+i]
			keys[kept], spare[spared] = k, k
			dropped := int(uint64(int64(d)-int64(keyDistance(k))) >> 63)
			kept += 1 - dropped
			if d != self { // another copy of the pivot would lead nowhere new
				spared += dropped
			}
		}
		keys, s.spare = keys[:kept], spare[:spared]
	}
	keys = keys[:n]
	if least := width / leastShare; n < least && len(s.spare) > 0 {
		slices.Sort(s.spare)
		keys = append(keys, s.spare[:min(least-n, len(s.spare))]...)
		slices.Sort(keys)
	}
	return keys
}

// shuffleTies puts candidates at equal distance into a pseudorandom order that differs from node to
// node. If they were ordered by slot, all nodes would link to the first few of many such
// candidates, and none to the others.
func shuffleTies(keys []uint64, node uint32) {
	for first := 0; first < len(keys); {
		end := first + 1
		for end < len(keys) && keyDistance(keys[end]) == keyDistance(keys[first]) {
			end++
		}
		if end > first+1 {
			slices.SortFunc(keys[first:end], func(a, b uint64) int {
				return cmp.Compare(splitmix64(uint64(node)<<32|uint64(keySlot(a))), splitmix64(uint64(node)<<32|uint64(keySlot(b))))
			})
		}
		first = end
	}
}

// publish writes the links that the method plan chose into the node's rows. Only then does it make
// the node reachable. So a walk that descends through the node always finds the node's links on the
// lower layers.
func (s *searcher) publish(slot uint32, level int) {
	for l := range level + 1 {
		s.addChosen(slot, l, false)
	}
	for l := range level + 1 {
		s.linkBack(slot, l)
	}
	s.graph.codes.add(s.arena, slot)
}

// addChosen adds the links that the method plan has chosen to a node's row. If not all fit, it
// chooses among all links, or only among the new ones if keep is true.
func (s *searcher) addChosen(slot uint32, layer int, keep bool) {
	a := s.arena
	a.lock(slot)
	defer a.unlock(slot)
	row := a.links(slot, layer)
	s.links = appendLinks(s.links[:0], row)
	old := len(s.links)
	for _, k := range s.chosen[layer] {
		if link := keySlot(k); !slices.Contains(s.links[:old], link) {
			s.links = append(s.links, link)
		}
	}
	switch {
	case len(s.links) <= len(row):
		setLinks(row[old:len(s.links)], s.links[old:])
	case keep:
		s.rewrite(slot, row, old)
	default:
		s.rewrite(slot, row, 0)
	}
}

// linkBack adds links on a layer from the neighbors that the method plan has chosen for a node back
// to the node.
func (s *searcher) linkBack(slot uint32, layer int) {
	for _, k := range s.chosen[layer] {
		prefetchLinks(s.arena.links(keySlot(k), layer))
	}
	for _, k := range s.chosen[layer] {
		s.link(keySlot(k), layer, slot)
	}
}

// link adds a link from node to slot. If the node's row is full, the method chooses all links of
// the row again.
func (s *searcher) link(node uint32, layer int, slot uint32) {
	a := s.arena
	a.lock(node)
	defer a.unlock(node)
	if a.isDead(node) {
		return
	}
	row := a.links(node, layer)
	if addLink(row, slot) {
		return
	}
	s.links = append(appendLinks(s.links[:0], row), slot)
	s.rewrite(node, row, 0)
}

// rank sets s.keys to the nodes in s.slots, the nearest to the given node first.
func (s *searcher) rank(node uint32) {
	s.graph.codec.QueryFromRow(&s.pivot, s.arena.code(node))
	s.keys = s.ranked(s.keys, &s.pivot)
}

// rewrite chooses the links of a node's row from s.links. It drops links to deleted nodes. The
// links in s.links[:kept] stay if they lead to live nodes, and come first in the row. The caller
// holds the node's lock.
func (s *searcher) rewrite(node uint32, row []uint32, kept int) {
	s.kept, s.slots = s.kept[:0], s.slots[:0]
	for i, slot := range s.links {
		if s.arena.isDead(slot) {
			continue
		}
		if i < kept {
			s.kept = append(s.kept, slot)
		}
		s.slots = append(s.slots, slot)
	}
	s.rank(node)
	for _, k := range s.choose(node, s.keys, len(row)) {
		if slot := keySlot(k); len(s.kept) < len(row) && !slices.Contains(s.kept, slot) {
			s.kept = append(s.kept, slot)
		}
	}
	setLinks(row, s.kept)
}
