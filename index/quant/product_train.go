package quant

import (
	"math"
	"math/rand/v2"
	"runtime"
	"sync/atomic"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

const (
	// productRounds limits the rounds of k-means. Most of the improvement comes in the first few.
	productRounds = 12

	// The method start looks only at a part of the points when it chooses the first centroids. The
	// part has at least productStarts points, or all if there are fewer.
	productStarts = 10 * productCentroids
)

// TrainProduct returns a Product for vectors of length dim compared by d, trained on a sample of at
// least one vector. Some ten thousand vectors are enough. If the sample is larger or the vectors
// are very long, TrainProduct uses only some of them, evenly spread over the sample. compression
// tells how many times smaller than float32 the codes are, and must be one of api.Compressions.
// The same sample always gives the same Product. Vectors for Cosine must be normalised.
// TrainProduct returns an error of kind KindInvalid if d, dim, compression or the sample is
// unusable.
//
// It finds the centroids of each piece by k-means with Euclid's distance, whatever d is. The first
// centroids are chosen by k-means++ (Arthur and Vassilvitskii, "k-means++: The Advantages of
// Careful Seeding", SODA 2007). Training uses all processors.
func TrainProduct(d api.Distance, dim int, sample [][]float32, compression int) (*Product, error) {
	if err := checkProduct(d, dim, compression); err != nil {
		return nil, api.Errorf(api.KindInvalid, "product quantizer: %v", err)
	}
	sample, err := checkSample(dim, sample)
	if err != nil {
		return nil, err
	}
	p := newProduct(d, dim, compression)
	copy(p.low, sample[0])
	copy(p.high, sample[0])
	for _, v := range sample {
		vek32.Minimum_Inplace(p.low, v)
		vek32.Maximum_Inplace(p.high, v)
	}
	var next atomic.Int64
	var workers service.WaitGroup
	for range min(runtime.GOMAXPROCS(0), p.pieces()) {
		workers.Go(func() {
			k := newKMeans(len(sample), p.width)
			for {
				piece := int(next.Add(1) - 1)
				if piece >= p.pieces() {
					return
				}
				for i, v := range sample {
					point := k.points[i*p.width:][:p.width]
					clear(point)
					for j, x := range v[p.starts[piece]:p.starts[piece+1]] {
						point[j] = clamp(x, productMax)
					}
				}
				p.setCentroids(piece, k.run(uint64(piece)))
			}
		})
	}
	workers.Wait()
	return p, nil
}

// kMeans finds centroids of points. A worker reuses it for one piece after the other.
type kMeans struct {
	width   int
	points  []float32 // width components each
	codes   []byte    // nearest centroid of each point
	squares []float32 // squared distance of each point to its nearest centroid so far
	sums    []float64 // sum of the points of each centroid
	counts  []int     // number of points of each centroid

	centroids, columns []float32 // see Product
}

func newKMeans(points, width int) *kMeans {
	return &kMeans{width, make([]float32, points*width), make([]byte, points), make([]float32, points),
		make([]float64, productCentroids*width), make([]int, productCentroids),
		make([]float32, productCentroids*width), make([]float32, productCentroids*width)}
}

// point returns point i.
func (k *kMeans) point(i int) []float32 { return k.points[i*k.width:][:k.width] }

// run returns the centroids. They are valid until the next call.
func (k *kMeans) run(seed uint64) []float32 {
	k.start(k.centroids, rand.New(rand.NewPCG(seed, productCentroids)))
	clear(k.codes)
	for range productRounds {
		transpose(k.columns, k.centroids, k.width)
		if !k.assign() {
			break
		}
		k.move(k.centroids)
	}
	return k.centroids
}

// start chooses points as the first centroids. The probability of each further point is
// proportional to the square of its distance from the nearest centroid chosen so far. If there are
// fewer different points than centroids, the remaining centroids equal the first.
func (k *kMeans) start(centroids []float32, random *rand.Rand) {
	step := max(len(k.squares)/productStarts, 1)
	for i := range k.squares {
		k.squares[i] = math.MaxFloat32
	}
	chosen := random.IntN(len(k.squares))
	for c := range productCentroids {
		centroid := centroids[c*k.width:][:k.width]
		copy(centroid, k.point(chosen))
		total := 0.0
		for i := 0; i < len(k.squares); i += step {
			square := float32(0)
			for j, x := range k.point(i) {
				d := x - centroid[j]
				square += float32(d * d)
			}
			k.squares[i] = min(k.squares[i], square)
			total += float64(k.squares[i])
		}
		if total == 0 {
			for c++; c < productCentroids; c++ {
				copy(centroids[c*k.width:], centroids[:k.width])
			}
			return
		}
		left := random.Float64() * total
		for i := 0; i < len(k.squares) && left >= 0; i += step {
			if k.squares[i] > 0 {
				chosen = i // if the variable left stays positive because of rounding, this is the last possible point
				left -= float64(k.squares[i])
			}
		}
	}
}

// assign assigns each point to its nearest centroid, and reports whether any assignment changed.
// All codes are 0 at first. If no code changes in the first round, all points are equal.
func (k *kMeans) assign() (changed bool) {
	for i, old := range k.codes {
		k.codes[i], k.squares[i] = nearest(k.point(i), k.columns)
		changed = changed || k.codes[i] != old
	}
	return changed
}

// move moves each centroid to the mean of its points. A centroid without points does not move.
func (k *kMeans) move(centroids []float32) {
	clear(k.sums)
	clear(k.counts)
	for i, code := range k.codes {
		k.counts[code]++
		sum := k.sums[int(code)*k.width:][:k.width]
		for j, x := range k.point(i) {
			sum[j] += float64(x)
		}
	}
	for c, count := range k.counts {
		for j := range k.width {
			if count > 0 {
				centroids[c*k.width+j] = float32(k.sums[c*k.width+j] / float64(count))
			}
		}
	}
}
