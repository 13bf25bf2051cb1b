package vectorindex

import (
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

func TestHotSetForgetsOldVersions(t *testing.T) {
	h := NewHotSet(1 << 20)
	v := make([]float32, 16)
	v[0] = 7
	h.add(hotKey{1, 2}, 5, v)
	v[0] = -1
	if got, ok := h.get(hotKey{1, 2}, 5); !ok || got[0] != 7 {
		t.Errorf("got %v, %v; the set must keep a copy", got, ok)
	}
	if _, ok := h.get(hotKey{1, 2}, 6); ok {
		t.Error("a vector of version 5 answered for version 6")
	}
	if _, ok := h.get(hotKey{2, 2}, 5); ok {
		t.Error("a vector of shard 1 answered for shard 2")
	}
	h.add(hotKey{1, 2}, 4, v)
	if _, ok := h.get(hotKey{1, 2}, 5); !ok {
		t.Error("an older version took the place of a newer one")
	}
	h.add(hotKey{1, 2}, 6, v)
	if got, ok := h.get(hotKey{1, 2}, 6); !ok || got[0] != -1 {
		t.Errorf("got %v, %v; a newer version must take the place of the older one", got, ok)
	}
	if n := h.vectors(); n != 1 {
		t.Errorf("%d vectors are counted, there is 1", n)
	}
	h.SetCapacity(0)
	if got, n := h.MemoryBytes(), h.vectors(); got != 0 || n != 0 {
		t.Errorf("%d bytes of %d vectors are left after the capacity became 0", got, n)
	}
	h.add(hotKey{1, 2}, 6, v)
	if h.vectors() != 0 {
		t.Error("a set of 0 bytes keeps a vector")
	}
}

// TestLargeGraphCachesOnSecondRead checks that vectors which are read once cost no copies, unless
// the hot set has room for all.
func TestLargeGraphCachesOnSecondRead(t *testing.T) {
	const vectors, dim = 1000, 512
	b := newBench(t, dim, api.Euclid)
	vector := near(rand.New(rand.NewPCG(1, 1)), dim, 0)
	b.put(upTo(0, vectors), vector)
	b.Settle()
	f := func(capacity int64, slot uint32, want bool) {
		t.Helper()
		b.hot.SetCapacity(capacity)
		b.Cache(slot, 1, vector(slot))
		if _, ok := b.Cached(slot, 1); ok != want {
			t.Errorf("slot %d in a set of %d bytes: cached %v, want %v", slot, capacity, ok, want)
		}
	}
	f(4*dim*vectors, 1, true)
	f(2*dim*vectors, 2, false)
	f(2*dim*vectors, 3, false)
	f(2*dim*vectors, 2, true)
}

// checkHotSet recomputes all counters of the set and checks each row with want.
func checkHotSet(t *testing.T, h *HotSet, want func(k hotKey, version uint64, vector []float32) bool) {
	t.Helper()
	for i := range h.stripes {
		s := &h.stripes[i]
		s.mu.Lock()
		v := s.view.Load()
		bytes, live, rows, slabs := hotViewSize(len(v.words), len(v.slabs)), int64(0), 0, 0
		if 4*len(s.ghosts) != 2*len(v.words) {
			t.Errorf("stripe %d: %d ghosts beside %d words", i, len(s.ghosts), len(v.words))
		}
		for _, q := range s.queues {
			queued := int64(0)
			for _, slab := range q.slabs {
				if v.slabs[slab.id].Load() != slab {
					t.Errorf("stripe %d: slab %d is not in the view", i, slab.id)
				}
				queued += hotSlabSize(slab.dim)
				rows += len(slab.heads)
				slabs++
			}
			if bytes += queued; queued != q.bytes {
				t.Errorf("stripe %d: a queue of %d bytes is counted as %d", i, queued, q.bytes)
			}
		}
		for at := range v.words {
			w := v.words[at].Load()
			if w == 0 {
				continue
			}
			live++
			slab, row := v.slabs[uint32(w)>>hotRowBits].Load(), uint32(w)&(1<<hotRowBits-1)
			head := &slab.heads[row]
			if !want(head.key, head.version, slab.vector(row)) {
				t.Errorf("stripe %d: %v at version %d has the vector %v", i, head.key, head.version, slab.vector(row))
			}
			if found, _ := s.find(uint32(w>>32), head.key); found != at {
				t.Errorf("stripe %d: %v is at %d and found at %d", i, head.key, at, found)
			}
		}
		if bytes != s.bytes.Load() || bytes > s.capacity || live != s.live.Load() || rows != s.rows ||
			int(s.lastID) != slabs+len(s.freeIDs) {
			t.Errorf("stripe %d: %d bytes (counted %d, capacity %d), %d live (%d), %d rows (%d), %d slabs (%d ids, %d free)", i,
				bytes, s.bytes.Load(), s.capacity, live, s.live.Load(), rows, s.rows, slabs, s.lastID, len(s.freeIDs))
		}
		s.mu.Unlock()
	}
}

// hotVector appends the vector that belongs to a key and version. Its length depends on the index.
func hotVector(dst []float32, k hotKey, version uint64) []float32 {
	for i := range 3 + 50*int(k.index) {
		dst = append(dst, float32(int(k.slot)*1000+int(version)*10+i%10))
	}
	return dst
}

func isHotVector(k hotKey, version uint64, v []float32) bool {
	if len(v) != 3+50*int(k.index) {
		return false
	}
	for i := range v {
		if v[i] != float32(int(k.slot)*1000+int(version)*10+i%10) {
			return false
		}
	}
	return true
}

// TestHotSetUnderConcurrentUse reads and adds vectors from several goroutines while the capacity
// changes. The vectors have different dimensions and versions. The set must never exceed its
// maximum size or return a wrong vector.
func TestHotSetUnderConcurrentUse(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	const capacityMax = 4 << 20
	h := NewHotSet(capacityMax)
	var workers sync.WaitGroup
	for g := range uint64(4) {
		workers.Go(func() {
			rng := rand.New(rand.NewPCG(seed, g))
			var v []float32
			for range 10_000 {
				k := hotKey{index: rng.Uint32N(6), slot: uint32(math.Pow(2000, rng.Float64()))}
				version := 1 + rng.Uint64N(3)
				if found, ok := h.get(k, version); !ok {
					v = hotVector(v[:0], k, version)
					h.add(k, version, v)
				} else if !isHotVector(k, version, found) {
					t.Errorf("seed %d: %v at version %d has the vector %v", seed, k, version, found)
					return
				}
				if rng.IntN(200) == 0 {
					h.SetCapacity(rng.Int64N(capacityMax + 1))
				}
				if n := h.MemoryBytes(); n > capacityMax {
					t.Errorf("seed %d: %d bytes are used of %d", seed, n, capacityMax)
					return
				}
			}
		})
	}
	workers.Wait()
	checkHotSet(t, h, isHotVector)
	h.SetCapacity(capacityMax)
	for slot := range uint32(100_000) {
		h.add(hotKey{0, slot}, 1, hotVector(nil, hotKey{0, slot}, 1))
	}
	checkHotSet(t, h, isHotVector)
	if n := h.MemoryBytes(); n < capacityMax*3/4 {
		t.Errorf("%d bytes are used, though there are %d and as many vectors as fit", n, capacityMax)
	}
	h.SetCapacity(0)
	checkHotSet(t, h, isHotVector)
}

// lruSet is a plain LRU cache to compare the hot set with. Its capacity counts the full size of the
// entries.
type lruSet struct {
	entries  *simplelru.LRU[hotKey, lruEntry]
	capacity int64
}

type lruEntry struct {
	version uint64
	vector  []float32
}

// lruEntryOverhead is the size of an entry without its vector: 96 bytes for the list entry, about
// 30 bytes for the map at its usual load, and the rounding of the allocator.
const lruEntryOverhead = 144

func newLRUSet(capacity int64) *lruSet {
	l, err := simplelru.NewLRU[hotKey, lruEntry](math.MaxInt, nil)
	if err != nil {
		panic(err)
	}
	return &lruSet{entries: l, capacity: capacity}
}

func (l *lruSet) get(k hotKey, version uint64) ([]float32, bool) {
	e, ok := l.entries.Get(k)
	return e.vector, ok && e.version == version
}

func (l *lruSet) add(k hotKey, version uint64, v []float32) {
	l.entries.Add(k, lruEntry{version, append([]float32(nil), v...)})
	for int64(l.entries.Len())*int64(4*len(v)+lruEntryOverhead) > l.capacity {
		l.entries.RemoveOldest()
	}
}

// zipf draws ranks from 0 to n-1. The probability of rank r is proportional to 1/(r+1).
type zipf []float64

func newZipf(n int) zipf {
	z, sum := make(zipf, n), 0.0
	for i := range z {
		sum += 1 / float64(i+1)
		z[i] = sum
	}
	return z
}

func (z zipf) draw(rng *rand.Rand) uint32 {
	x := rng.Float64() * z[len(z)-1]
	low, high := 0, len(z)-1
	for low < high {
		if mid := (low + high) / 2; z[mid] < x {
			low = mid + 1
		} else {
			high = mid
		}
	}
	return uint32(low)
}

// hitShare looks up vectors by Zipf's law and returns the hit rate of the second half of the
// lookups. If scanned is not 0, every scanned-th lookup is followed by a scan, which reads scanned
// other vectors once.
func hitShare(set interface {
	get(hotKey, uint64) ([]float32, bool)
	add(hotKey, uint64, []float32)
}, z zipf, scanned int, rng *rand.Rand) float64 {
	const dim = 100
	candidates := 10 * len(z)
	v := make([]float32, dim)
	use := func(k hotKey) bool {
		_, ok := set.get(k, 1)
		if !ok {
			set.add(k, 1, v)
		}
		return ok
	}
	hits, next := 0, uint32(0)
	for i := range candidates {
		if i >= candidates/2 && use(hotKey{1, z.draw(rng)}) {
			hits++
		} else if i < candidates/2 {
			use(hotKey{1, z.draw(rng)}) // warms up the set
		}
		if scanned > 0 && i%scanned == 0 {
			for range scanned {
				use(hotKey{2, next})
				next++
			}
		}
	}
	return float64(hits) / float64(candidates/2)
}

// TestHotSetAgainstLRU checks that the hot set has a better hit rate than a plain LRU cache of the
// same size.
func TestHotSetAgainstLRU(t *testing.T) { testHotSetAgainstLRU(t, 6_000, 5) }

// TestLongHotSetAgainstLRU measures the numbers in docs/internals/decisions/index.md.
func TestLongHotSetAgainstLRU(t *testing.T) {
	testutil.Long(t)
	testHotSetAgainstLRU(t, 30_000, 20, 5, 2)
}

// testHotSetAgainstLRU compares both caches at several sizes. A share of n means that the cache
// holds 1/n of the vectors' bytes.
func testHotSetAgainstLRU(t *testing.T, vectors int, shares ...int) {
	const seed = 1
	z := newZipf(vectors)
	for _, share := range shares {
		capacity := int64(vectors * 400 / share)
		for _, scanned := range []int{0, vectors / 5} {
			t.Run(fmt.Sprintf("capacity=1:%d/scanned=%d", share, scanned), func(t *testing.T) {
				own := hitShare(NewHotSet(capacity), z, scanned, rand.New(rand.NewPCG(seed, 0)))
				lru := hitShare(newLRUSet(capacity), z, scanned, rand.New(rand.NewPCG(seed, 0)))
				t.Logf("hits: %.3f, plain LRU %.3f", own, lru)
				if own < lru+0.02 {
					t.Errorf("the hot set finds %.3f, a plain LRU of the same bytes %.3f", own, lru)
				}
			})
		}
	}
}

// BenchmarkHotSetGet measures a hit among 20,000 vectors with 100 dimensions. For comparison, it
// does the same with plain LRU caches behind 16 locks.
func BenchmarkHotSetGet(b *testing.B) {
	const vectors, dim = 20_000, 100
	own := NewHotSet(1 << 30)
	var lru [16]struct {
		sync.Mutex
		*lruSet
	}
	for i := range lru {
		lru[i].lruSet = newLRUSet(1 << 30)
	}
	stripe := func(slot uint32) int { return int(uint64(slot) * 0x9e3779b97f4a7c15 >> 60) }
	v := make([]float32, dim)
	for slot := range uint32(vectors) {
		own.add(hotKey{1, slot}, 1, v)
		lru[stripe(slot)].add(hotKey{1, slot}, 1, v)
	}
	get := map[string]func(slot uint32) bool{
		"own": func(slot uint32) bool { _, ok := own.get(hotKey{1, slot}, 1); return ok },
		"lru": func(slot uint32) bool {
			s := &lru[stripe(slot)]
			s.Lock()
			defer s.Unlock()
			_, ok := s.get(hotKey{1, slot}, 1)
			return ok
		},
	}
	for _, set := range []string{"own", "lru"} {
		for _, goroutines := range []int{1, 2} {
			b.Run(fmt.Sprintf("set=%s/goroutines=%d", set, goroutines), func(b *testing.B) {
				var wg sync.WaitGroup
				for g := range goroutines {
					wg.Go(func() {
						slot := uint32(g)
						for range b.N / goroutines {
							slot = slot*1664525 + 1013904223
							if !get[set](slot >> 8 % vectors) {
								b.Error("a miss")
								return
							}
						}
					})
				}
				wg.Wait()
			})
		}
	}
}
