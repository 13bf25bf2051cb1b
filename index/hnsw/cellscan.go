package hnsw

import (
	"math"
	"runtime"
	"slices"

	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/quant"
)

// A walk compares one or two thousand rows, and waits for memory for each of them. A scan of cells
// compares several times as many, but is faster: a worker takes new nodes that are near each other,
// and compares each cell with all of them that probe it, while the cell is in the processor's cache
// (see quant.Blocks). PiPNN (arXiv 2602.21247) builds whole graphs from such dense blocks.

// The length of a scan, in rows for each of EfConstruction.
const (
	// planSample nodes compare sampleRows rows, to show how many the others need. Half as many rows
	// take as long as a walk.
	planSample = 64
	sampleRows = 200

	// A scan may miss missedPerEf/EfConstruction of a node's M nearest nodes, which is a tenth by
	// default. It continues until it misses a third as many, but only up to cheapRows.
	missedPerEf = 20
	cheapRows   = 25
)

const (
	// scanBytes is the memory for the nodes that a worker scans for at once. They share the work of
	// packing blocks, so there are at least scanNodesMin of them.
	scanBytes    = 16 << 20
	scanNodesMin = 256

	// A node looks at one more group of cells for every probesPerGroup cells that it probes.
	probesPerGroup = 3

	// All nodes scan their firstProbes nearest cells first. Then few rows of the other cells are near
	// enough to enter a shortlist.
	firstProbes = 2

	// Sketches suit a batch if less than 1/unusualShare of its nodes are unusual.
	unusualShare = 4

	// A scan is followed by the links of its expandedPerScan nearest candidates, see expandNearest.
	expandedPerScan = 6

	// distantPerScan distant nodes are added to the candidates, see sampleDistant.
	distantPerScan = 8

	// Every growthStride-th slot counts in growth, so that its samples span a whole batch.
	growthStride = 2 * togetherMax / growthNodesMax

	// The walks of a scanned node on the upper layers use 1/upperShare of EfConstruction.
	upperShare = 4
)

// scanner is the part of a worker that scans cells.
type scanner struct {
	// For each node that the worker scans for:
	operands   []byte
	shortlists []shortlist
	probes     [][]uint32 // cells, the nearest first

	probers               [][]uint16 // for each cell, the indexes of the nodes that probe it
	nearGroups, nearCells shortlist
	block                 []byte
	blockScores           [quant.BlockRows]int32
}

// shortlistSize returns how many candidates a scan keeps. A walk keeps EfConstruction of them, but
// the worse half of these are not the nearest.
func (g *Graph) shortlistSize() int {
	return max(int(g.efConstruction.Load())*2/5, checkedDepth*checkedMin, g.cfg.M)
}

// scanNodeBytes returns the memory of a node while a worker scans for it, at most.
func (g *Graph) scanNodeBytes() int {
	return 8*(2*g.shortlistSize()+quant.BlockRows) + g.codec.RowSize()
}

// scanNodes returns for how many nodes a worker scans at once, at most.
func (g *Graph) scanNodes() int { return max(scanBytes/g.scanNodeBytes(), scanNodesMin) }

// chooseRows decides whether the batch compares sketches or codes.
func (w *worker) chooseRows(nodes []uint32) {
	b, unusual := w.of, len(nodes)
	if k := w.graph.sketcher; k != nil {
		for _, slot := range nodes {
			if k.Usual(slot, w.arena.sketches) {
				unusual--
			}
		}
	}
	b.sketches = unusual*unusualShare < len(nodes)
	b.blocks = w.graph.codec.(*quant.Scalar).Blocks(b.sketches)
}

// rows returns the sketches or the codes, whichever the batch compares.
func (w *worker) rows() []byte {
	if w.of.sketches {
		return w.arena.sketches
	}
	return w.arena.codes
}

// planScan returns how many rows the new nodes must compare to find most of their neighbors, or 0
// if walks would be faster. For this, a sample of them scans far more cells than necessary.
func (b *inserter) planScan(nodes []uint32) (rows int, err error) {
	ef, sample := int(b.graph.efConstruction.Load()), pick(nodes, planSample)
	longest, failed := sampleRows*ef, 0
	var needed []int
	err = b.once(func(w *worker) {
		w.scanCells(sample, longest)
		for i, slot := range sample {
			if !w.endScan(i, slot) {
				failed++
			}
			needed = w.appendNeeded(needed, w.probes[i], longest)
		}
	})
	if err != nil {
		return 0, err
	}
	slices.Sort(needed)
	missing := func(perEf int) int { return needed[max(len(needed)-1-len(needed)*perEf/ef, 0)] }
	rows = max(missing(missedPerEf), min(missing(missedPerEf/3), cheapRows*ef), 3*cellNodesMax)
	if rows > longest/2 || failed > len(sample)/2 {
		return 0, nil
	}
	return rows, nil
}

// appendNeeded appends, for each of the M nearest candidates, how many rows a scan of the given
// cells compares until it meets the candidate. If there are too few, the others get longest.
func (w *worker) appendNeeded(needed []int, probes []uint32, longest int) []int {
	nearest := w.candidates.keys[:min(w.arena.m, len(w.candidates.keys))]
	w.visited.reset(w.limit)
	for _, k := range nearest {
		w.visited.add(keySlot(k))
	}
	rows := 1
	for _, cell := range probes {
		members := w.graph.cells.members[cell]
		for _, member := range members {
			if index.Bitset(w.visited.words).Contains(member) {
				needed = append(needed, rows)
			}
		}
		rows += len(members)
	}
	for range w.arena.m - len(nearest) {
		needed = append(needed, longest)
	}
	return needed
}

// scanAll links nodes, each of which compares the given number of rows.
func (b *inserter) scanAll(nodes []uint32, rows int) error {
	var waiting index.Bitset
	for _, slot := range nodes {
		waiting = waiting.Set(slot)
	}
	var ordered []uint32 // near nodes follow each other
	err := b.once(func(w *worker) {
		for _, group := range b.graph.cells.groups.members {
			w.step()
			for _, cell := range group {
				for _, slot := range b.graph.cells.members[cell] {
					if waiting.Contains(slot) {
						ordered = append(ordered, slot)
					}
				}
			}
		}
	})
	if err != nil {
		return err
	}
	size := min(max(len(ordered)/(2*runtime.GOMAXPROCS(0)), scanNodesMin), b.graph.scanNodes())
	return b.each(len(ordered), size, func(w *worker, from, to int) {
		w.scanCells(ordered[from:to], rows)
		for i := 0; from+i < to && b.ctx.Err() == nil; i++ {
			w.linkScanned(i, ordered[from+i])
			w.report(ordered[from+i])
		}
	})
}

// scanCells fills a shortlist for each of the nodes. It gives up if the context ends.
func (w *worker) scanCells(nodes []uint32, rows int) {
	more := max(len(nodes)-len(w.shortlists), 0)
	w.shortlists, w.probes = append(w.shortlists, make([]shortlist, more)...), append(w.probes, make([][]uint32, more)...)
	w.probers = append(w.probers, make([][]uint16, len(w.graph.cells.members)-len(w.probers))...)
	w.operands = w.operands[:0]
	for i, slot := range nodes {
		w.step()
		w.operands = w.of.blocks.AppendOperand(w.operands, w.rows(), slot)
		w.shortlists[i].reset(1 + w.graph.shortlistSize()) // the node finds itself too
		w.probes[i] = w.appendProbes(w.probes[i][:0], w.operands[i*w.of.blocks.OperandSize():], rows)
	}
	w.probe(len(nodes), 0, firstProbes)
	w.probe(len(nodes), firstProbes, math.MaxInt)
}

// probe compares the first n nodes of scanCells with a range of their probes, cell by cell.
func (w *worker) probe(n, from, to int) {
	for i, cells := range w.probes[:n] {
		for _, cell := range cells[min(from, len(cells)):min(to, len(cells))] {
			w.probers[cell] = append(w.probers[cell], uint16(i))
		}
	}
	size := w.of.blocks.OperandSize()
	for cell, probers := range w.probers {
		w.probers[cell] = probers[:0]
		if len(probers) == 0 || w.of.ctx.Err() != nil {
			continue
		}
		for some := range slices.Chunk(w.graph.cells.members[cell], quant.BlockRows) {
			w.step()
			w.block = w.of.blocks.AppendBlock(w.block[:0], w.rows(), some)
			for _, i := range probers {
				w.shortlists[i].compare(w, w.block, w.operands[int(i)*size:], some)
			}
		}
	}
	for i := range n {
		w.step()
		w.shortlists[i].best()
	}
}

// appendProbes appends the cells that are nearest to an operand, until they have the given number
// of members.
func (w *worker) appendProbes(probes []uint32, operand []byte, rows int) []uint32 {
	c := &w.graph.cells
	n := 1 + rows*len(c.members)/c.nodes
	near := w.nearestCells(operand, n+n/4, homeGroups+n/probesPerGroup)
	sortKeys(near)
	left := rows
	for _, k := range near {
		members := len(c.members[keySlot(k)])
		if left <= 0 || members > rows { // nearly equal nodes may crowd a cell although it was split
			break
		}
		probes, left = append(probes, keySlot(k)), left-members
	}
	return probes
}

// endScan makes the i-th node of scanCells the query, and ranks its shortlist by codes to get the
// candidate list. It reports false if the scan may have missed the nearest nodes, for the same
// reasons as checkEstimates, or because most nodes around are deleted.
func (w *worker) endScan(i int, slot uint32) bool {
	list := w.shortlists[i].keys
	half := len(list) / 2
	selectKey(list, half)
	foundItself, better := false, 0 // better is the number of candidates from the better half
	w.slots = w.slots[:0]
	for j, k := range list {
		if keySlot(k) == slot {
			foundItself = j < half
		} else if !w.arena.isDead(keySlot(k)) {
			w.slots = append(w.slots, keySlot(k))
		}
		if j < half {
			better = len(w.slots)
		}
	}
	w.graph.codec.QueryFromRow(&w.query, w.arena.code(slot))
	w.batch = w.slots
	w.scoreBy(&w.query)
	w.candidates.reset(len(list) + 1)
	keys := w.candidates.keys
	for j, d := range w.scores {
		keys = append(keys, key(d, w.batch[j]))
	}
	sortKeys(keys)
	w.candidates.keys = keys
	if !foundItself || len(keys) < w.shortlists[i].wanted/2 {
		return false
	}
	late := 0
	for j := better; j < len(keys); j++ {
		if key(w.scores[j], w.batch[j]) <= keys[checkedMin-1] {
			late++
		}
	}
	return late <= checkedMin/lateShare && !(w.of.sketches && w.graph.sketcher.Novel(slot, w.arena.sketches, w.batch))
}

// linkScanned inserts the i-th node of scanCells. Other nodes of the batch may link to it already.
func (w *worker) linkScanned(i int, slot uint32) {
	lowest, level, surveyed := 0, w.graph.level(slot), false
	if w.endScan(i, slot) {
		w.expandNearest(slot)
		// Near nodes follow each other here. If all counted, the mean would only describe the last
		// region.
		if slot%growthStride == 0 {
			keys := w.candidates.keys
			w.learnGrowth(keys[:min(len(keys), int(w.graph.efConstruction.Load())/candidatesPerExpansion)])
		}
		w.sampleCells(slot, w.probes[i])
		w.chooseLinks(slot, 0)
		lowest, surveyed = 1, level == 0 && w.nearSurveyed()
	}
	w.entry = w.graph.entry.Load()
	w.linkFrom(slot, lowest, level)
	if !surveyed {
		w.survey(slot)
	}
	w.complete(slot)
}

// expandNearest adds the near links of a node's best candidates to the candidate list.
//
// A few nodes are in a cell that their later neighbors do not probe. If scans were all, hardly any
// of these neighbors would link to such a node, and walks would not find it. But once one of them
// does, the others meet it here.
func (w *worker) expandNearest(slot uint32) {
	w.visited.reset(w.limit)
	w.visited.add(slot)
	for _, k := range w.candidates.keys {
		w.visited.add(keySlot(k))
	}
	nearest := w.candidates.keys[:min(expandedPerScan, len(w.candidates.keys))]
	for _, k := range nearest {
		prefetchLinks(w.arena.links(keySlot(k), 0))
	}
	w.slots = w.slots[:0]
	for _, k := range nearest {
		w.slots = append(w.slots, w.visited.addLinks(w.arena.links(keySlot(k), 0), w.limit, fetcher{})...)
	}
	w.batch = slices.DeleteFunc(w.slots, w.arena.isDead)
	w.scoreBy(&w.query)
	for i, d := range w.scores {
		w.candidates.insert(key(d, w.batch[i]))
	}
}

// nearSurveyed reports whether the query is nearer to a complete node than landmarks are to each
// other. It would then hardly become a landmark.
func (w *worker) nearSurveyed() bool {
	i := slices.IndexFunc(w.candidates.keys, func(k uint64) bool { return w.arena.isLive(keySlot(k)) })
	return i >= 0 && 2*w.length(w.candidates.keys[i]) < w.of.apart
}

// sampleCells does the same as sampleDistant for a node that has probed the given cells. It takes
// half of the nodes from these, for links of middle length.
func (w *worker) sampleCells(slot uint32, probed []uint32) {
	all := w.graph.cells.members
	w.slots = w.slots[:0]
	for i := range distantPerScan {
		random := splitmix64(uint64(slot)<<8 | uint64(i))
		members := all[random>>32%uint64(len(all))]
		if i%2 == 1 {
			members = all[probed[i*len(probed)/distantPerScan]]
		}
		if len(members) == 0 {
			continue
		}
		if other := members[int(uint32(random))%len(members)]; other != slot && !w.arena.isDead(other) && !slices.Contains(w.slots, other) {
			w.slots = append(w.slots, other)
		}
	}
	w.distant = w.ranked(w.distant, &w.query)
}
