package projection

const (
	// turns is how often all points move. They move less and less, so that the random part of the
	// forces has little effect in the end.
	turns = 200
	// Each point is attracted by its neighbors and repelled by random points. Both forces are means
	// over these points. repulsion is the weight of the second force, as in UMAP, which takes five
	// random points for each neighbor.
	repulsion = 5
	sampled   = 16 // random points for each point and turn
	// forceMax bounds the repulsion of points that are very close.
	forceMax = 4
)

// spread moves the points until neighbors are together.
func (w *work) spread(y []point, l links) {
	next := make([]point, len(y))
	for turn := range turns {
		left := 1 - float32(turn)/turns
		w.each(len(y), func(_, from, to int) {
			for i := from; i < to; i++ {
				random := source(uint64(turn)<<32 | uint64(i))
				f := force(y, i, l.to[l.start[i]:l.start[i+1]], &random)
				next[i] = point{y[i].x + left*left*f.x, y[i].y + left*left*f.y}
			}
		})
		copy(y, next)
	}
}

// force returns the force on a point: the mean attraction by its neighbors, plus the weighted mean
// repulsion by random points. Because the attraction is a mean, a point with many neighbors does
// not move faster than others.
func force(y []point, i int, neighbors []int32, random *source) point {
	var pull, push point
	at := y[i]
	for _, j := range neighbors {
		dx, dy := y[j].x-at.x, y[j].y-at.y
		f := 2 / (1 + dx*dx + dy*dy)
		pull.x += f * dx
		pull.y += f * dy
	}
	for range sampled / 2 {
		two := random.next() // enough for two points
		for _, bits := range [2]uint64{two >> 32, two & (1<<32 - 1)} {
			j := bits * uint64(len(y)) >> 32
			dx, dy := at.x-y[j].x, at.y-y[j].y
			square := dx*dx + dy*dy
			f := 2 / ((0.001 + square) * (1 + square))
			push.x += min(max(f*dx, -forceMax), forceMax)
			push.y += min(max(f*dy, -forceMax), forceMax)
		}
	}
	if n := float32(len(neighbors)); n > 0 {
		pull.x, pull.y = pull.x/n, pull.y/n
	}
	const share = float32(repulsion) / sampled
	return point{pull.x + share*push.x, pull.y + share*push.y}
}
