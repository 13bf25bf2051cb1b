package sparse

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"

	"github.com/vectord/vectord/index"
)

const (
	corpusTerms      = 60
	corpusVocabulary = 50_000
	corpusQueries    = 200
)

// corpus has documents and queries.
type corpus struct{ documents, queries []Vector }

// newCorpus returns documents whose terms follow Zipf's law and have BM25 weights. Each term of a
// query comes from a random document, and has its IDF as its weight.
func newCorpus(documents int) (c corpus) {
	r := rand.New(rand.NewPCG(1, 2))
	zipf := rand.NewZipf(r, 1.05, 10, corpusVocabulary-1)
	df := map[uint32]int{}
	for range documents {
		length := corpusTerms/2 + r.IntN(corpusTerms)
		counts := map[uint32]int{}
		for range length * 5 / 4 { // drawn more often, because some terms repeat
			counts[uint32(zipf.Uint64())*2654435761>>1]++
		}
		v := Vector{Indices: slices.Sorted(maps.Keys(counts))}
		for _, dim := range v.Indices {
			df[dim]++
			tf := float64(counts[dim])
			v.Values = append(v.Values, float32(tf*2.2/(tf+1.2*(0.25+0.75*float64(length)/corpusTerms))))
		}
		c.documents = append(c.documents, v)
	}
	for range corpusQueries {
		dims := map[uint32]bool{}
		for len(dims) < 6 {
			d := c.documents[r.IntN(len(c.documents))]
			dims[d.Indices[r.IntN(len(d.Indices))]] = true
		}
		q := Vector{Indices: slices.Sorted(maps.Keys(dims))}
		for _, dim := range q.Indices {
			q.Values = append(q.Values, IDF(documents, df[dim]))
		}
		c.queries = append(c.queries, q)
	}
	return c
}

// newLearnedCorpus returns vectors as SPLADE makes them: documents have about 120 terms and queries
// 30 to 45. The terms follow Zipf's law, and their weights do not depend on their frequency.
func newLearnedCorpus(documents int) (c corpus) {
	r := rand.New(rand.NewPCG(7, 8))
	zipf := rand.NewZipf(r, 1.01, 5, 30_521)
	vector := func(terms int) (v Vector) {
		dims := make(map[uint32]bool, terms)
		for len(dims) < terms {
			dims[uint32(zipf.Uint64())*2654435761>>1] = true
		}
		v.Indices = slices.Sorted(maps.Keys(dims))
		for range terms {
			v.Values = append(v.Values, float32(math.Exp(0.6*r.NormFloat64())))
		}
		return v
	}
	for range documents {
		c.documents = append(c.documents, vector(90+r.IntN(61)))
	}
	for range corpusQueries {
		c.queries = append(c.queries, vector(30+r.IntN(16)))
	}
	return c
}

// index returns an index of the documents.
func (c corpus) index() *Index {
	x := New()
	for slot, v := range c.documents {
		x.Add(uint32(slot), v)
	}
	return x
}

// large is the corpus of the benchmarks.
var large = sync.OnceValue(func() corpus { return newCorpus(100_000) })

// exhaustive is a search without pruning. It adds up the query's posting lists in an array with an
// entry for each slot.
func exhaustive(x *Index, top *index.Top, sums []float32, seen []bool, q Vector, k int) []index.Neighbor {
	clear(sums)
	clear(seen)
	for i, dim := range q.Indices {
		l := x.lists[dim]
		if l == nil {
			continue
		}
		weight := q.Values[i]
		for c := (cursor{list: l}); c.current() != nil; c.next() {
			for _, p := range c.current().postings {
				sums[p.slot] += float32(weight * p.weight)
				seen[p.slot] = true
			}
		}
	}
	top.Reset(k)
	for slot, s := range seen {
		if s {
			top.Offer(index.Neighbor{Slot: uint32(slot), Distance: 0 - sums[slot]})
		}
	}
	return top.AppendSorted(nil)
}

// TestCorpus compares pruned with exhaustive searches on posting lists that are long enough to be
// pruned. The documents are spread over three windows.
func TestCorpus(t *testing.T) {
	f := func(name string, c corpus) {
		t.Helper()
		x, step := New(), 3*windowSlots/len(c.documents)
		for i, v := range c.documents {
			x.Add(uint32(i*step), v)
		}
		checkLists(t, x)
		var top index.Top
		sums, seen := make([]float32, 3*windowSlots), make([]bool, 3*windowSlots)
		for i, q := range c.queries {
			for _, k := range []int{1 + i%10, 1 + i*i%1000} {
				if got, want := x.Search(nil, q, Params{K: k}), exhaustive(x, &top, sums, seen, q, k); !slices.Equal(got, want) {
					t.Fatalf("%s, query %d, k %d: got %v, want %v", name, i, k, got, want)
				}
			}
		}
	}
	f("BM25", newCorpus(8000))
	f("learned", newLearnedCorpus(2000))
}

func BenchmarkSearch(b *testing.B) { benchmarkSearch(b, large()) }

// BenchmarkSearchRare searches for terms that few documents have, such as names.
func BenchmarkSearchRare(b *testing.B) {
	documents, x := large().documents, large().index()
	var queries []Vector
	for _, d := range documents[:corpusQueries] {
		rare := slices.MinFunc(d.Indices, func(a, b uint32) int { return x.DF(a) - x.DF(b) })
		queries = append(queries, Vector{[]uint32{rare}, []float32{1}})
	}
	var found []index.Neighbor
	for i := 0; b.Loop(); i++ {
		found = x.Search(found[:0], queries[i%len(queries)], Params{K: 10})
	}
}

func BenchmarkSearchLearned(b *testing.B) { benchmarkSearch(b, newLearnedCorpus(50_000)) }

func benchmarkSearch(b *testing.B, c corpus) {
	queries, documents, x := c.queries, len(c.documents), c.index()
	for _, k := range []int{10, 100, 1000} {
		b.Run(fmt.Sprintf("pruned/k=%d", k), func(b *testing.B) {
			var found []index.Neighbor
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				found = x.Search(found[:0], queries[i%len(queries)], Params{K: k})
			}
		})
		b.Run(fmt.Sprintf("exhaustive/k=%d", k), func(b *testing.B) {
			var top index.Top
			sums, seen := make([]float32, documents), make([]bool, documents)
			for i := 0; b.Loop(); i++ {
				exhaustive(x, &top, sums, seen, queries[i%len(queries)], k)
			}
		})
	}
	for _, every := range []int{2, 100, 1000, 10_000} {
		b.Run(fmt.Sprintf("filtered/1of%d", every), func(b *testing.B) {
			f := &index.Filter{}
			for slot := 0; slot < documents; slot += every {
				f.Slots = f.Slots.Set(uint32(slot))
			}
			f.Count = f.Slots.Count()
			var found []index.Neighbor
			for i := 0; b.Loop(); i++ {
				found = x.Search(found[:0], queries[i%len(queries)], Params{K: 10, Filter: f})
			}
		})
	}
}

func BenchmarkAdd(b *testing.B) {
	documents := large().documents
	x := New()
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		x.Add(uint32(i), documents[i%len(documents)])
	}
	b.ReportMetric(float64(x.MemoryBytes())/float64(x.Len()), "bytes/vector")
}

// BenchmarkReplace replaces random vectors, which changes posting lists in the middle.
func BenchmarkReplace(b *testing.B) {
	documents, x := large().documents, large().index()
	r := rand.New(rand.NewPCG(3, 4))
	b.ReportAllocs()
	for b.Loop() {
		x.Add(uint32(r.IntN(len(documents))), documents[r.IntN(len(documents))])
	}
}

// TestMemoryBytes compares the reported size of the index with the growth of the heap, after
// loading and after many changes.
func TestMemoryBytes(t *testing.T) {
	documents := newCorpus(3000).documents
	heap := func() int64 {
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	x := New()
	check := func(when string) {
		t.Helper()
		said, grown := x.MemoryBytes(), heap()-before
		t.Logf("%s: %d MiB, says %d MiB, %.1f bytes a posting", when, grown>>20, said>>20,
			float64(grown)/float64(x.postings))
		if ratio := float64(said) / float64(grown); math.Abs(ratio-1) > 0.25 {
			t.Errorf("%s: says %d bytes, the heap grew by %d", when, said, grown)
		}
	}
	for slot, v := range documents {
		x.Add(uint32(slot), v)
	}
	check("loaded")
	r := rand.New(rand.NewPCG(5, 6))
	for range len(documents) / 2 {
		x.Add(uint32(r.IntN(len(documents))), documents[r.IntN(len(documents))])
	}
	check("changed")
	runtime.KeepAlive(x)
	runtime.KeepAlive(documents)
}
