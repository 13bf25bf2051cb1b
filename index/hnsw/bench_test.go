package hnsw

import (
	"fmt"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

const (
	benchNodes   = 100_000
	benchQueries = 1000
	benchDim     = 100
)

var benchVectors = sync.OnceValue(func() [][]float32 { return clustered(1, benchNodes+benchQueries, benchDim) })

// benchWorld is shared by all benchmarks, because building it takes seconds.
var benchWorld *world

func benchGraph(b *testing.B) *world {
	if benchWorld == nil {
		w := newWorld(b, api.Cosine, benchVectors(), 1, Config{})
		benchWorld = &world{graph: mustNew(b, w.graph), vectors: w.vectors}
		for slot := range uint32(benchNodes) {
			if err := benchWorld.graph.Insert(slot, w.vectors[slot]); err != nil {
				b.Fatal(err)
			}
		}
	}
	return benchWorld
}

func mustNew(b *testing.B, like *Graph) *Graph {
	g, err := New(like.codec, like.cfg)
	if err != nil {
		b.Fatal(err)
	}
	return g
}

func BenchmarkInsert(b *testing.B) {
	vectors := benchVectors()
	var g *Graph
	for i := 0; b.Loop(); i++ {
		slot := i % benchNodes
		if slot == 0 {
			g = newWorld(b, api.Cosine, vectors, 1, Config{}).graph
			continue
		}
		if err := g.Insert(uint32(slot), vectors[slot]); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkInsertBatch(b *testing.B) {
	for b.Loop() {
		w := newWorld(b, api.Cosine, benchVectors(), 0, Config{})
		batch := w.batch(0, benchNodes)
		batch.Inserted = nil
		if err := w.graph.InsertBatch(b.Context(), batch); err != nil {
			b.Fatal(err)
		}
		w.graph.Close()
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*benchNodes), "ns/node")
}

func BenchmarkSearch(b *testing.B) {
	for _, ef := range []int{50, 100, 200} {
		b.Run(fmt.Sprintf("ef=%d", ef), func(b *testing.B) {
			w := benchGraph(b)
			b.ReportAllocs()
			var dst []index.Neighbor
			for i := 0; b.Loop(); i++ {
				dst = w.graph.Search(dst[:0], w.vectors[benchNodes+i%benchQueries], Params{K: 10, Ef: ef})
			}
		})
	}
}

// BenchmarkUnlink deletes and unlinks a fiftieth of the nodes, as the engine does.
func BenchmarkUnlink(b *testing.B) {
	w := benchGraph(b)
	const deleted = benchNodes / 50
	for first := uint32(0); b.Loop(); first = (first + deleted) % benchNodes {
		for slot := first; slot < first+deleted; slot++ {
			w.graph.Delete(slot)
		}
		if _, err := w.graph.Unlink(b.Context()); err != nil {
			b.Fatal(err)
		}
		b.StopTimer()
		for slot := first; slot < first+deleted; slot++ {
			if err := w.graph.Insert(slot, w.vectors[slot]); err != nil {
				b.Fatal(err)
			}
		}
		b.StartTimer()
	}
	b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*deleted), "µs/node")
}
