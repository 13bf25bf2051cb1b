package shard

import (
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
)

// TestExpiryIndex compares the expiry index with a plain map.
func TestExpiryIndex(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	rng := rand.New(rand.NewPCG(seed, 0))
	e, times := &expiry{}, map[uint32]int64{}
	for step := range 5000 {
		slot := rng.Uint32N(50)
		if rng.IntN(3) == 0 {
			e.remove(slot)
			delete(times, slot)
		} else {
			at := rng.Int64N(100)
			e.set(slot, at)
			times[slot] = at
			if at == 0 {
				delete(times, slot)
			}
		}
		now := rng.Int64N(100)
		var want []uint32
		for slot, at := range times {
			if at <= now {
				want = append(want, slot)
			}
		}
		got := e.expired(now, math.MaxInt)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d, step %d: expired at %d are %v, want %v", seed, step, now, got, want)
		}
		if limited := e.expired(now, 3); len(limited) != min(3, len(want)) {
			t.Fatalf("seed %d: %d of %d, limited to 3", seed, len(limited), len(want))
		}
	}
}

// TestHasExpiredDuringWrite asks while one of two expired points is being deleted. A purge that
// missed the other one would leave it in the graph's checkpoint.
func TestHasExpiredDuringWrite(t *testing.T) {
	b := newLine(t, 2)
	ids := []api.PointID{api.NumberID(0), api.NumberID(1)}
	b.write(api.Operation{Kind: api.OpSetExpiry, IDs: ids, Expires: 5})
	for i, want := range []bool{true, false} {
		got := make(chan bool, 1)
		b.writeDuring(func() {
			go func() { got <- b.shard.HasExpired(5) }()
			for range 100 {
				runtime.Gosched()
			}
			if len(got) > 0 {
				t.Error("HasExpired has returned while the indexes still had the deleted point")
			}
		}, api.Operation{Kind: api.OpDelete, IDs: ids[i : i+1]})
		if has := <-got; has != want {
			t.Errorf("after %d deletes, HasExpired is %t", i+1, has)
		}
	}
}
