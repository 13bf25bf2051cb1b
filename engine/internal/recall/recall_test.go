package recall

import (
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/vectorindex"
)

func TestEfLadder(t *testing.T) {
	if efLadder[0] != vectorindex.EfMin || efLadder[len(efLadder)-1] != vectorindex.EfMax || !slices.IsSorted(efLadder) ||
		len(slices.Compact(slices.Clone(efLadder))) != len(efLadder) {
		t.Errorf("ladder %v", efLadder)
	}
}

// TestShares compares the shares with the frequencies in random divisions of the nearest points.
func TestShares(t *testing.T) {
	for _, shards := range []int{1, 2, 3, 12} {
		rng := rand.New(rand.NewPCG(1, uint64(shards)))
		var counts [recallK]int
		const rounds = 20_000
		for range rounds {
			here := 0
			for range recallK {
				if rng.IntN(shards) == 0 {
					counts[here]++
					here++
				}
			}
		}
		for rank, share := range sharesOf(shards, recallK) {
			if got := float64(counts[rank]) / rounds; math.Abs(got-share) > 0.02 {
				t.Errorf("%d shards: the point with rank %d has the share %.3f, but was there in %.3f of the cases",
					shards, rank, share, got)
			}
		}
	}
}

// tallyOf returns the tally of 1000 queries that all have this recall.
func tallyOf(recall float64) *tally {
	return &tally{asked: recallSum{n: 1000, sum: 1000 * recall, squares: 1000 * recall * recall}}
}

// TestSmallestEf checks which ef is chosen if the recall is a simple function of ef.
func TestSmallestEf(t *testing.T) {
	f := func(target float64, recall func(ef int) float64, want int) {
		t.Helper()
		p := pass{config: api.HNSWConfig{RecallTarget: target}, tallies: map[int]*tally{}}
		for range len(efLadder) {
			ef, missing := p.neededEf()
			if missing == 0 {
				if ef != want {
					t.Errorf("ef %d, want %d", ef, want)
				}
				return
			}
			p.tallies[missing] = tallyOf(recall(missing))
		}
		t.Error("no choice")
	}
	step := func(at int, below, above float64) func(int) float64 {
		return func(ef int) float64 {
			if ef < at {
				return below
			}
			return above
		}
	}
	f(0.95, step(0, 0, 1), vectorindex.EfMin)
	f(0.95, step(128, 0.9, 0.96), 128)
	f(0.95, step(100, 0.9, 0.96), 102)
	f(0.95, step(128, 0.954, 0.956), 128) // 0.954 is within the safety margin, so it is not enough
	f(0.999, step(256, 0.999, 0.9995), 256)
	f(0.95, step(vectorindex.EfMax+1, 0.5, 1), vectorindex.EfMin) // cannot be reached, and a higher ef does not help
	f(0.95, step(vectorindex.EfMax, 0.5, 0.9), vectorindex.EfMax) // cannot be reached, but a higher ef helps
	f(0.95, step(200, 0.93, 0.9305), vectorindex.EfMin)           // a higher ef helps too little
	f(0.999, step(200, 0.99, 0.9985), 203)
}

// TestChoose checks when the result of a measurement changes ef.
func TestChoose(t *testing.T) {
	f := func(what string, before int, recall float64, needed int, change func(p *pass), want int) {
		t.Helper()
		p := pass{config: api.HNSWConfig{RecallTarget: 0.95}, efBefore: before, tallies: map[int]*tally{}}
		for _, ef := range efLadder {
			mean := 0.5
			if ef >= needed {
				mean = 0.99
			}
			p.tallies[ef] = tallyOf(mean)
		}
		p.tallies[before] = tallyOf(recall)
		if change != nil {
			change(&p)
		}
		if got := p.choose(); got != want {
			t.Errorf("%s: ef %d, want %d", what, got, want)
		}
	}
	outdated := func(p *pass) { p.outdated = true }
	retarget := func(p *pass) { p.retarget = true }
	f("the first", 0, 0.9, 128, nil, 128)
	f("below the target", 102, 0.949, 128, nil, 128)
	f("hardly above it", 102, 0.951, 128, nil, 102)
	f("hardly above it, other points", 102, 0.951, 128, outdated, 128)
	f("above it, other points", 102, 0.9551, 128, outdated, 102)
	f("hardly above another target", 102, 0.951, 128, retarget, 128)
	f("somewhat too much", 102, 0.99, 72, nil, 102)
	f("far too much", 102, 0.99, 64, nil, 64)
	f("far too much, other points", 102, 0.99, 64, outdated, 102)
	f("somewhat too much for another target", 102, 0.99, 72, retarget, 72)
	f("fixed", 102, 0.5, 128, func(p *pass) { p.config.EfSearch = 33 }, 33)
}

// TestEfInForceIsMeasuredIfItMayStay uses data for which the least ef is enough.
func TestEfInForceIsMeasuredIfItMayStay(t *testing.T) {
	f := func(before int, outdated, want bool) {
		t.Helper()
		p := pass{config: api.HNSWConfig{RecallTarget: 0.95}, efBefore: before, outdated: outdated, tallies: map[int]*tally{}}
		for ef := p.efToMeasure(); ef != 0; ef = p.efToMeasure() {
			p.tallies[ef] = tallyOf(0.99)
		}
		if got := p.tallies[before] != nil; got != want || p.tallies[p.choose()] == nil {
			t.Errorf("ef %d, outdated %v: measured is %v, and ef %d is chosen", before, outdated, got, p.choose())
		}
	}
	f(vectorindex.EfMax, false, false)
	f(vectorindex.EfMax, true, true)
	f(20, false, true)
}

// TestTally checks that small samples, or samples with a high variance, must exceed the target by
// more.
func TestTally(t *testing.T) {
	f := func(n int, missing float64, want bool) {
		t.Helper()
		var sample recallSum
		for i := range n {
			ratio := 1.0
			if i%10 == 0 {
				ratio -= 10 * missing
			}
			sample.add(ratio)
		}
		if got := sample.reaches(0.95); got != want {
			t.Errorf("%d queries with recall %v: %v", n, sample.mean(), got)
		}
	}
	f(10_000, 0.046, false)
	f(10_000, 0.044, true)
	f(100, 0.044, false)
	f(100, 0.02, true)
}

// TestQuerySample offers queries from several goroutines. The sample must keep its size limits, and
// late queries must have the same chance as early ones.
func TestQuerySample(t *testing.T) {
	var s querySample
	var total atomic.Int64
	var wg sync.WaitGroup
	const each = 5000
	for g := range 4 {
		wg.Go(func() {
			for i := range each {
				v := []float32{float32(g), float32(i)}
				s.offer(v, &total)
				v[0] = -1 // the sample must have its own copy
			}
		})
	}
	wg.Wait()
	got := s.take(recallQueriesMin)
	if len(got) != recallSample || total.Load() != recallSample*8 {
		t.Errorf("%d queries, %d bytes", len(got), total.Load())
	}
	late := 0
	for _, v := range got {
		if v[0] < 0 {
			t.Fatal("the sample holds a caller's vector")
		}
		if v[1] >= each/2 {
			late++
		}
	}
	if late < recallSample/3 || late > recallSample*2/3 {
		t.Errorf("%d of %d queries are of the later half", late, recallSample)
	}
	for range 50 {
		s.offer([]float32{9, 9}, &total)
	}
	if s.fresh.Load() != 50 {
		t.Errorf("%d new queries", s.fresh.Load())
	}
	newer := 0
	for _, v := range s.take(recallQueriesMin) {
		if v[0] == 9 {
			newer++
		}
	}
	if newer != 50 {
		t.Errorf("%d of 50 new queries are in the sample", newer)
	}
	if s.take(recallSample+1) != nil {
		t.Error("a sample that is too small was taken")
	}
	full := samplesBytesMax - total.Load() - 4
	total.Add(full)
	var other querySample
	other.offer([]float32{1, 2}, &total)
	if other.take(1) != nil {
		t.Error("more bytes are kept than all samples may")
	}
	s.close(&total)
	if total.Load() != full {
		t.Errorf("%d bytes are left after the end", total.Load()-full)
	}
}

// BenchmarkOffer measures the work that each search does for the query sample.
func BenchmarkOffer(b *testing.B) {
	var s querySample
	var total atomic.Int64
	v := make([]float32, 100)
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			s.offer(v, &total)
		}
	})
}

func TestLargeGraphsMayLoseMore(t *testing.T) {
	f := func(nodes, lost int, want bool) {
		t.Helper()
		if got := (&tally{nodes: nodes, selves: 2000, lost: lost}).findsSelves(0.95); got != want {
			t.Errorf("%d of 2000 lost among %d nodes: enough %v, want %v", lost, nodes, got, want)
		}
	}
	f(1_000_000, 2, true)
	f(1_000_000, 3, false)
	f(10_000_000, 20, true)
	f(100_000_000, 21, false)
	if !(&tally{nodes: 100_000, selves: 682, lost: 2}).findsSelves(0.95) {
		t.Error("two points decide the ef of long vectors, whose sample is small")
	}
}
