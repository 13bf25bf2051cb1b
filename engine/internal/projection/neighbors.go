package projection

import (
	"math"
	"slices"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

const (
	// near is how many nearest neighbors of each vector attract it.
	near = 15
	// candidatesNear are compared completely to find these neighbors. They are the nearest ones by
	// their principal components, among at least candidatesMin vectors of the nearest cells.
	candidatesNear = 40
	candidatesMin  = 700
)

// links has the neighbors of each point: those of point i are to[start[i]:start[i+1]]. If two
// points are neighbors of each other, both lists have the other one twice.
type links struct {
	start []int32
	to    []int32
}

// neighbors returns the links between near vectors. z has r principal components of each vector.
//
// Comparing all pairs would take too long. So the vectors are divided into cells, and each vector
// is compared only with the vectors in the nearest cells.
func (w *work) neighbors(z []float32, r int) links {
	c := w.divide(z, r)
	found := make([]int32, w.n*near) // -1: none
	w.each(w.n, func(_, from, to int) {
		distances := make([]float32, w.n)
		toCells := make([]float32, c.count())
		var nearest index.Top
		var candidates []index.Neighbor
		slots := make([]uint32, 0, candidatesNear)
		for i := from; i < to; i++ {
			own := z[i*r : (i+1)*r]
			index.Scan(api.Euclid, toCells, own, c.centres)
			nearest.Reset(candidatesNear)
			for compared := 0; compared < candidatesMin && compared < w.n; {
				cell := vek32.ArgMin(toCells)
				toCells[cell] = math.MaxFloat32
				members := c.members[c.start[cell]:c.start[cell+1]]
				index.Distances(api.Euclid, distances, own, z, members)
				for k, j := range members {
					if int(j) != i {
						nearest.Offer(index.Neighbor{Slot: j, Distance: distances[k]})
					}
				}
				compared += len(members)
			}
			candidates, slots = nearest.AppendSorted(candidates[:0]), slots[:0]
			for _, one := range candidates {
				slots = append(slots, one.Slot)
			}
			index.Distances(api.Euclid, distances, w.row(i), w.x, slots)
			for k := range candidates {
				candidates[k].Distance = distances[k]
			}
			slices.SortFunc(candidates, index.Compare)
			for k := range near {
				found[i*near+k] = -1
				if k < len(candidates) {
					found[i*near+k] = int32(candidates[k].Slot)
				}
			}
		}
	})
	return link(found, w.n)
}

// cells divides vectors into groups around centres.
type cells struct {
	centres []float32
	r       int
	start   []int32 // the members of cell c are members[start[c]:start[c+1]]
	members []uint32
}

func (c *cells) count() int { return len(c.centres) / c.r }

// cellTurns is how often the centres move to the middle of their cells (Lloyd, 1982).
const cellTurns = 2

// divide divides the vectors into about as many cells as each cell has members.
func (w *work) divide(z []float32, r int) *cells {
	n := int(math.Ceil(math.Sqrt(float64(w.n))))
	c := &cells{r: r, centres: make([]float32, 0, n*r)}
	for i := range n {
		first := i * w.n / n * r
		c.centres = append(c.centres, z[first:first+r]...)
	}
	of := make([]int32, w.n)
	for turn := range cellTurns + 1 {
		w.each(w.n, func(_, from, to int) {
			distances := make([]float32, n)
			for i := from; i < to; i++ {
				index.Scan(api.Euclid, distances, z[i*r:(i+1)*r], c.centres)
				of[i] = int32(vek32.ArgMin(distances))
			}
		})
		if turn < cellTurns {
			c.move(z, of)
		}
	}
	c.start, c.members = group(of, n)
	return c
}

// move moves each centre to the mean of its members. A cell without members keeps its centre.
func (c *cells) move(z []float32, of []int32) {
	sums, counts := make([]float32, len(c.centres)), make([]int, c.count())
	for i, cell := range of {
		vek32.Add_Inplace(sums[int(cell)*c.r:(int(cell)+1)*c.r], z[i*c.r:(i+1)*c.r])
		counts[cell]++
	}
	for cell, n := range counts {
		if n > 0 {
			centre := c.centres[cell*c.r : (cell+1)*c.r]
			vek32.DivNumber_Into(centre, sums[cell*c.r:(cell+1)*c.r], float32(n))
		}
	}
}

// group returns the indexes of the elements by their value, which is below n: those with the value
// v are members[start[v]:start[v+1]], in ascending order.
func group(values []int32, n int) (start []int32, members []uint32) {
	start, members = make([]int32, n+1), make([]uint32, len(values))
	for _, v := range values {
		start[v+1]++
	}
	for v := range n {
		start[v+1] += start[v]
	}
	next := slices.Clone(start)
	for i, v := range values {
		members[next[v]] = uint32(i)
		next[v]++
	}
	return start, members
}

// link returns the links for the neighbors found, of which each of n points has the same number.
func link(found []int32, n int) links {
	l := links{start: make([]int32, n+1)}
	each := func(fn func(i, j int32)) {
		for k, j := range found {
			i := int32(k / near)
			if j >= 0 {
				fn(i, j)
				fn(j, i)
			}
		}
	}
	each(func(i, _ int32) { l.start[i+1]++ })
	for i := range n {
		l.start[i+1] += l.start[i]
	}
	next := slices.Clone(l.start)
	l.to = make([]int32, l.start[n])
	each(func(i, j int32) {
		l.to[next[i]] = j
		next[i]++
	})
	return l
}
