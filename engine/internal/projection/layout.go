// Package projection places vectors in a plane, so that near vectors are near each other there.
//
// It works in three steps. The first places the vectors by their two principal components, which
// shows how large groups relate to each other. The second finds the nearest neighbors of each
// vector. The third lets neighbors attract each other while random pairs repel each other, so that
// groups become visible. This is the idea of UMAP (McInnes, Healy and Melville, 2018). As in
// Damrich et al., "From t-SNE to UMAP with contrastive learning" (2023), all neighbors attract with
// equal force.
//
// UMAP moves one pair after the other. Here all points move at the same time, each by the sum of
// its forces at the old positions. So the result does not depend on how the work is divided among
// processors. The same vectors in the same order always get the same positions on one kind of
// processor.
package projection

import (
	"context"
	"math"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/service"
)

// Position is a place in the plane. Both coordinates are from 0 to 1, and have the same scale.
type Position struct{ X, Y float32 }

// Of returns the position of each vector. The vectors follow each other in the slice, and each has
// dim components. Of changes the slice. The Euclidean distance decides which vectors are near, so
// vectors that are compared by their cosine must have length 1.
//
// It uses all processors, and calls admission.Step to share them with requests. Its error is that
// of admission.Step.
func Of(ctx context.Context, vectors []float32, dim int) ([]Position, error) {
	w := &work{ctx: ctx, n: len(vectors) / dim, dim: dim, x: vectors}
	if w.n == 0 {
		return nil, nil
	}
	w.centre()
	z := w.reduce()
	y := start(z, w.n, min(dim, components))
	w.spread(y, w.neighbors(z, min(dim, components)))
	return fit(y), w.err()
}

// work is one layout.
type work struct {
	ctx    context.Context
	n, dim int
	x      []float32 // the vectors; after centre their mean is 0

	stepped atomic.Int64 // when admission.Step was last called, in nanoseconds since the Unix epoch
	failed  atomic.Pointer[error]
}

func (w *work) err() error {
	if err := w.failed.Load(); err != nil {
		return *err
	}
	return nil
}

func (w *work) row(i int) []float32 { return w.x[i*w.dim : (i+1)*w.dim] }

// chunk is how many points a goroutine processes at a time.
const chunk = 256

// stepEvery is the time between two calls of admission.Step. Each call takes some microseconds, and
// longer on a busy machine.
const stepEvery = time.Millisecond

// step calls admission.Step if that is due.
func (w *work) step() error {
	now, last := time.Now().UnixNano(), w.stepped.Load()
	if now-last < int64(stepEvery) || !w.stepped.CompareAndSwap(last, now) {
		return nil
	}
	return admission.Step(w.ctx)
}

// each calls fn for all parts of the range from 0 to n, concurrently. The parts are always the
// same. The function must write only to memory of its own part. After an error, each skips the
// rest, so the caller must check w.err at the end.
func (w *work) each(n int, fn func(part, from, to int)) {
	parts := (n + chunk - 1) / chunk
	var taken atomic.Int64
	work := func() {
		for w.failed.Load() == nil {
			part := int(taken.Add(1)) - 1
			if part >= parts {
				return
			}
			fn(part, part*chunk, min((part+1)*chunk, n))
			if err := w.step(); err != nil {
				w.failed.Store(&err)
			}
		}
	}
	var workers service.WaitGroup
	for range min(runtime.GOMAXPROCS(0), parts) - 1 {
		workers.Go(work)
	}
	workers.Do(work)
	workers.Wait()
}

// sum adds up what fn adds to the vector that it gets, which has the given size. It adds the parts
// in their order, because the order changes the last digits of a sum.
func (w *work) sum(n, size int, fn func(sum []float32, from, to int)) []float32 {
	sums := make([][]float32, (n+chunk-1)/chunk)
	w.each(n, func(part, from, to int) {
		sums[part] = make([]float32, size)
		fn(sums[part], from, to)
	})
	total := make([]float32, size)
	for _, s := range sums {
		if s != nil {
			vek32.Add_Inplace(total, s)
		}
	}
	return total
}

// centre moves all vectors so that their mean is 0. Before, it makes large components smaller,
// whose squares could be infinite.
func (w *work) centre() {
	largest := make([]float32, (w.n+chunk-1)/chunk)
	w.each(w.n, func(part, from, to int) {
		x := w.x[from*w.dim : to*w.dim]
		largest[part] = max(vek32.Max(x), -vek32.Min(x))
	})
	if most := vek32.Max(largest); most > 0 {
		w.each(w.n, func(_, from, to int) { vek32.DivNumber_Inplace(w.x[from*w.dim:to*w.dim], most) })
	}
	mean := w.sum(w.n, w.dim, func(sum []float32, from, to int) {
		for i := from; i < to; i++ {
			vek32.Add_Inplace(sum, w.row(i))
		}
	})
	vek32.DivNumber_Inplace(mean, float32(w.n))
	w.each(w.n, func(_, from, to int) {
		for i := from; i < to; i++ {
			vek32.Sub_Inplace(w.row(i), mean)
		}
	})
}

const (
	// components is the number of principal components that are used to find candidates for the
	// nearest neighbors.
	components = 32
	// Principal components are computed from a part of the vectors, by orthogonal iteration.
	componentRows  = 4096
	componentTurns = 8
)

// reduce returns the principal components of each vector, the most important first.
func (w *work) reduce() []float32 {
	r, rows := min(w.dim, components), min(w.n, componentRows)
	axes := make([]float32, r*w.dim)
	random := source(0)
	for i := range axes {
		axes[i] = random.float() - 0.5
	}
	orthonormalize(axes, w.dim)
	for range componentTurns {
		axes = w.sum(rows, len(axes), func(sum []float32, from, to int) {
			scaled := make([]float32, w.dim)
			for i := from; i < to; i++ {
				x := w.row(i * w.n / rows)
				for a := 0; a < len(axes); a += w.dim {
					vek32.MulNumber_Into(scaled, x, vek32.Dot(x, axes[a:a+w.dim]))
					vek32.Add_Inplace(sum[a:a+w.dim], scaled)
				}
			}
		})
		orthonormalize(axes, w.dim)
	}
	z := make([]float32, w.n*r)
	w.each(w.n, func(_, from, to int) {
		for i := from; i < to; i++ {
			for a := range r {
				z[i*r+a] = vek32.Dot(w.row(i), axes[a*w.dim:(a+1)*w.dim])
			}
		}
	})
	return z
}

// orthonormalize makes the axes orthogonal to each other, and gives them length 1. An axis that
// depends on the ones before it becomes 0.
func orthonormalize(axes []float32, dim int) {
	scaled := make([]float32, dim)
	for a := 0; a < len(axes); a += dim {
		axis := axes[a : a+dim]
		before := vek32.Norm(axis)
		for b := 0; b < a; b += dim {
			other := axes[b : b+dim]
			vek32.Sub_Inplace(axis, vek32.MulNumber_Into(scaled, other, vek32.Dot(axis, other)))
		}
		if norm := vek32.Norm(axis); norm > before*1e-5 {
			vek32.DivNumber_Inplace(axis, norm)
		} else {
			clear(axis)
		}
	}
}

// point is a position while the layout is computed.
type point struct{ x, y float32 }

// startSpread is the standard deviation of the first positions along the first component. Distances
// around 1 are those at which attraction and repulsion change most.
const startSpread = 10

// start returns the first positions: the two main components of the vectors in z, which have r
// components. Equal vectors get slightly different positions, so that they can repel each other.
func start(z []float32, n, r int) []point {
	y := make([]point, n)
	variance := 0.0
	for i := range y {
		y[i].x = z[i*r]
		if r > 1 {
			y[i].y = z[i*r+1]
		}
		variance += float64(y[i].x) * float64(y[i].x)
	}
	scale := float32(0)
	if variance > 0 {
		scale = float32(startSpread / math.Sqrt(variance/float64(n)))
	}
	for i := range y {
		random := source(uint64(i))
		y[i].x = y[i].x*scale + (random.float()-0.5)*1e-2
		y[i].y = y[i].y*scale + (random.float()-0.5)*1e-2
	}
	return y
}

// fit scales the positions so that they fill the range from 0 to 1 in one direction, and are in its
// middle in the other one.
func fit(y []point) []Position {
	low, high := y[0], y[0]
	for _, p := range y {
		low.x, low.y = min(low.x, p.x), min(low.y, p.y)
		high.x, high.y = max(high.x, p.x), max(high.y, p.y)
	}
	size := max(high.x-low.x, high.y-low.y)
	if size == 0 {
		size = 1
	}
	positions := make([]Position, len(y))
	place := func(v, low, high float32) float32 { return min(max(0.5+(v-(low+high)/2)/size, 0), 1) }
	for i, p := range y {
		positions[i] = Position{place(p.x, low.x, high.x), place(p.y, low.y, high.y)}
	}
	return positions
}

// source is a sequence of random numbers: SplitMix64 (Steele, Lea and Flood, 2014).
type source uint64

func (s *source) next() uint64 {
	*s += 0x9e3779b97f4a7c15
	z := uint64(*s)
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// float returns a number from 0 to 1, without 1.
func (s *source) float() float32 { return float32(s.next()>>40) / (1 << 24) }
