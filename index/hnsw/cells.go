package hnsw

import (
	"slices"

	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/quant"
)

// cells divide the nodes of a graph into sets of near ones. Only batches use them: a new node is
// compared with the members of its nearest cells (see cellscan.go).
//
// A new node joins the cell with the nearest centroid. A cell that grows too large is split by
// k-means, and its members join their nearest cells again, as in SPFresh (Xu et al., 2023). So the
// cells follow the data, whether these come in random order or topic by topic, and no batch has to
// cluster the whole graph again.
//
// Checkpoints do not contain the cells, and Insert does not update them. Each batch first houses
// the nodes that have no cell. Duplicates never have one.
type cells struct {
	partition              // its members are slots
	groups    partition    // its members are the numbers of cells; they spare a node most centroids
	housed    index.Bitset // all members
	nodes     int          // their number
}

// partition divides rows into parts.
type partition struct {
	members [][]uint32
	// The centroid of each part, as a code and as a sketch if the graph has sketches.
	codes, sketches []byte
}

// add appends part i of another partition, with the given members.
func (p *partition) add(from *partition, i int, members []uint32) {
	code, sketch := len(from.codes)/len(from.members), len(from.sketches)/len(from.members)
	p.members = append(p.members, members)
	p.codes, p.sketches = append(p.codes, from.codes[i*code:][:code]...), append(p.sketches, from.sketches[i*sketch:][:sketch]...)
}

const (
	// A cell is split when it has more than cellNodesMax members, into parts of about half that size.
	cellNodesMax = 320

	// A node looks for its own cell in its homeGroups nearest groups.
	homeGroups = 4

	// One run of k-means makes at most splitWays parts. It does splitRounds rounds on a sample with
	// splitSample rows for each part.
	splitWays   = 16
	splitRounds = 3
	splitSample = 32
)

// drop removes the nodes that Unlink frees. Their cells may be empty until the next batch.
func (c *cells) drop(victims index.Bitset) {
	for i, members := range c.members {
		c.members[i] = slices.DeleteFunc(members, victims.Contains)
		c.nodes -= len(members) - len(c.members[i])
	}
	for i := range min(len(c.housed), len(victims)) {
		c.housed[i] &^= victims[i]
	}
}

// house gives a cell to each of the claimed nodes, and to all live nodes that have none. After an
// error, the cells are not valid.
func (b *inserter) house(claimed []uint32) error {
	c, nodes := &b.graph.cells, slices.Clone(claimed)
	err := b.once(func(w *worker) {
		for slot := range pacedSlots(w.limit) {
			if !c.housed.Contains(slot) && w.arena.isLive(slot) && !w.arena.isDuplicate(slot) {
				nodes = append(nodes, slot)
			}
		}
		for _, slot := range nodes {
			c.housed = c.housed.Set(slot)
		}
		c.nodes += len(nodes)
	})
	if err != nil {
		return err
	}
	if len(c.members) == 0 { // as after a load from a checkpoint: all workers split the first parts
		var parts [][]uint32
		if err := b.once(func(w *worker) { parts = w.divide(w.arena.codes, nodes, cellNodesMax) }); err != nil {
			return err
		}
		return b.splitCrowded(parts)
	}
	if err := b.assign(nodes); err != nil {
		return err
	}
	var kept partition
	var crowded [][]uint32
	for i, members := range c.members {
		if len(members) > cellNodesMax {
			crowded = append(crowded, members)
		} else if len(members) > 0 {
			kept.add(&c.partition, i, members)
		}
	}
	if len(kept.members) == len(c.members) {
		return nil
	}
	c.partition = kept
	return b.splitCrowded(crowded)
}

// assign adds each node to its nearest cell.
func (b *inserter) assign(nodes []uint32) error {
	b.packCentroids()
	c, homes := &b.graph.cells, make([]uint32, len(nodes))
	err := b.each(len(nodes), readChunk, func(w *worker, from, to int) {
		for i := from; i < to; i++ {
			w.step()
			w.operands = b.blocks.AppendOperand(w.operands[:0], w.rows(), nodes[i])
			homes[i] = keySlot(w.nearestCells(w.operands, 1, homeGroups)[0])
		}
	})
	if err != nil {
		return err
	}
	for i, slot := range nodes {
		c.members[homes[i]] = append(c.members[homes[i]], slot)
	}
	return nil
}

// splitCrowded makes new cells for some sets of nodes, and assigns these nodes.
func (b *inserter) splitCrowded(crowded [][]uint32) error {
	c, parts := &b.graph.cells, make([]partition, len(crowded))
	err := b.each(len(crowded), 1, func(w *worker, i, _ int) { w.split(&parts[i], w.arena.codes, crowded[i], cellNodesMax) })
	if err != nil {
		return err
	}
	for _, p := range parts {
		for i := range p.members {
			c.add(&p, i, nil)
		}
	}
	c.groups = partition{}
	if err := b.once(func(w *worker) { w.split(&c.groups, c.codes, numbers(len(c.members)), quant.BlockRows) }); err != nil {
		return err
	}
	return b.assign(slices.Concat(crowded...))
}

// numbers returns the numbers below n.
func numbers(n int) []uint32 {
	all := make([]uint32, n)
	for i := range all {
		all[i] = uint32(i)
	}
	return all
}

// split divides the given rows into parts of at most the given size, and appends these to a
// partition. It gives up if the context ends.
func (w *worker) split(into *partition, rows []byte, ids []uint32, most int) {
	codec := w.graph.codec.(*quant.Scalar)
	w.step()
	if w.of.ctx.Err() != nil {
		return
	}
	if len(ids) <= most {
		into.members, into.codes = append(into.members, ids), codec.AppendMean(into.codes, rows, ids)
		if k := w.graph.sketcher; k != nil {
			codec.QueryFromRow(&w.pivot, into.codes[len(into.codes)-codec.RowSize():])
			into.sketches = append(into.sketches, make([]byte, k.Size())...)
			k.Encode(into.sketches[len(into.sketches)-k.Size():], &w.pivot)
		}
		return
	}
	for _, part := range w.divide(rows, ids, most) {
		w.split(into, rows, part, most)
	}
}

// divide is one step of split: it divides more than the given number of rows by one run of k-means.
func (w *worker) divide(rows []byte, ids []uint32, most int) [][]uint32 {
	ways := min(2*len(ids)/most, splitWays)
	sample, parts := pick(ids, ways*splitSample), [][]uint32(nil)
	for _, seed := range pick(sample, ways) {
		parts = append(parts, []uint32{seed})
	}
	for range splitRounds {
		parts = w.reassign(rows, parts, sample)
	}
	parts = w.reassign(rows, parts, ids)
	// Rows that are nearly equal may all prefer one centroid. Halving them bounds the recursion.
	if slices.ContainsFunc(parts, func(part []uint32) bool { return len(part) > len(ids)-len(ids)/splitWays }) {
		return [][]uint32{ids[:len(ids)/2], ids[len(ids)/2:]}
	}
	return parts
}

// pick returns up to n of the ids, one from each n-th of them. There must be at least one.
func pick(ids []uint32, n int) []uint32 {
	n = min(n, len(ids))
	picked, stride := make([]uint32, n), len(ids)/n
	for i := range picked {
		picked[i] = ids[i*len(ids)/n+int(splitmix64(uint64(ids[i]))%uint64(stride))]
	}
	return picked
}

// reassign is a round of k-means. It divides the ids by the nearest mean of the given parts, and
// returns the new parts that are not empty.
func (w *worker) reassign(rows []byte, parts [][]uint32, ids []uint32) [][]uint32 {
	codec := w.graph.codec.(*quant.Scalar)
	var means []byte
	for _, part := range parts {
		means = codec.AppendMean(means, rows, part)
	}
	next, distances := make([][]uint32, len(parts)), make([]int32, len(parts))
	for _, id := range ids {
		w.step()
		codec.QueryFromRow(&w.pivot, rows[int(id)*codec.RowSize():])
		codec.Scan(distances, &w.pivot, means)
		nearest := slices.Index(distances, slices.Min(distances))
		next[nearest] = append(next[nearest], id)
	}
	return slices.DeleteFunc(next, func(part []uint32) bool { return len(part) == 0 })
}

// centroids are the centroids of the cells and their groups, packed for nearestCells.
type centroids struct {
	groupNumbers []uint32
	groupBlocks  []byte
	cellBlocks   []byte // a block for each group
}

func (b *inserter) packCentroids() {
	c := &b.graph.cells
	cells, groups := c.codes, c.groups.codes
	if b.sketches {
		cells, groups = c.sketches, c.groups.sketches
	}
	b.centroids = centroids{numbers(len(c.groups.members)), b.groupBlocks[:0], b.cellBlocks[:0]}
	for some := range slices.Chunk(b.groupNumbers, quant.BlockRows) {
		b.groupBlocks = b.blocks.AppendBlock(b.groupBlocks, groups, some)
	}
	for _, members := range c.groups.members {
		b.cellBlocks = b.blocks.AppendBlock(b.cellBlocks, cells, members)
	}
}

// nearestCells returns the keys of the n cells that are nearest to an operand, within its
// nearest groups. They are in any order, and valid until the next call.
func (w *worker) nearestCells(operand []byte, n, groups int) []uint64 {
	b, size := w.of, w.of.blocks.BlockSize()
	w.nearGroups.reset(groups)
	for first := 0; first < len(b.groupNumbers); first += quant.BlockRows {
		some := b.groupNumbers[first:min(first+quant.BlockRows, len(b.groupNumbers))]
		w.nearGroups.compare(w, b.groupBlocks[first/quant.BlockRows*size:], operand, some)
	}
	w.nearCells.reset(n)
	sortKeys(w.nearGroups.best())
	for _, k := range w.nearGroups.keys {
		w.nearCells.compare(w, b.cellBlocks[int(keySlot(k))*size:], operand, b.graph.cells.groups.members[keySlot(k)])
	}
	return w.nearCells.best()
}
