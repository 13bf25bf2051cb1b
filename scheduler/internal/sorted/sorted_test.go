package sorted

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidwall/btree"
)

func compare(a, b Key) int { return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(a.Seq, b.Seq)) }

// TestAgainstSlice compares random histories with a sorted slice. Each phase prefers one change, so
// that the list grows to many chunks, thins out, and becomes empty again.
func TestAgainstSlice(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	var l List[Key]
	var want []Key
	last := uint64(1)
	anywhere := func() Key { return Key{rng.Int64N(2), rng.Uint64N(last)} }
	set := func(k Key) {
		l.Set(k, k)
		if i, found := slices.BinarySearchFunc(want, k, compare); !found {
			want = slices.Insert(want, i, k)
		}
	}
	remove := func(k Key) {
		l.Delete(k)
		if i, found := slices.BinarySearchFunc(want, k, compare); found {
			want = slices.Delete(want, i, i+1)
		}
	}
	present := func(index func(n int) int) func() {
		return func() {
			if len(want) > 0 {
				remove(want[index(len(want))])
			}
		}
	}
	changes := []func(){
		func() { last++; set(Key{1, last}) },
		func() { last++; set(anywhere()) },
		func() { remove(anywhere()) },
		present(func(int) int { return 0 }),
		present(func(n int) int { return n - 1 }),
		present(rng.IntN),
	}
	for range 60 {
		preferred := changes[[]int{0, 0, 1, 1, 3, 4, 5, 5}[rng.IntN(8)]]
		for range rng.IntN(8 * chunkMax) {
			if rng.IntN(10) > 0 {
				preferred()
			} else {
				changes[rng.IntN(len(changes))]()
			}
			check(t, &l, want, anywhere())
		}
		if got := slices.Collect(l.Values()); !slices.Equal(got, want) {
			t.Fatalf("values %v, want %v", got, want)
		}
	}
}

func check(t *testing.T, l *List[Key], want []Key, from Key) {
	at := func(i int) Key {
		if i < 0 || i >= len(want) {
			return Key{}
		}
		return want[i]
	}
	i, _ := slices.BinarySearchFunc(want, from, compare)
	first, key := l.First()
	var last Key
	for last = range l.Backward() {
		break
	}
	if l.Len() != len(want) || first != at(0) || key != first || last != at(len(want)-1) || l.From(from) != at(i) {
		t.Fatalf("%d values from %v to %v, and %v from %v; want %v", l.Len(), first, last, l.From(from), from, want)
	}
	for i, c := range l.chunks {
		if len(c) == 0 || len(c) > chunkMax || i > 0 && len(l.chunks[i-1])+len(c) <= chunkMax/2 {
			t.Fatalf("chunk %d has %d entries, and the one before it %d", i, len(c), len(l.chunks[max(i-1, 0)]))
		}
	}
}

// TestDeletedValuesAreFreed checks that spare capacity keeps no value alive.
func TestDeletedValuesAreFreed(t *testing.T) {
	var l List[*int]
	for i := range uint64(8) {
		l.Set(Key{Seq: i}, new(int))
	}
	memory := l.chunks[0]
	for _, i := range []uint64{0, 2, 6, 7} {
		l.Delete(Key{Seq: i})
	}
	if kept := slices.DeleteFunc(slices.Clone(memory), func(e entry[*int]) bool { return e.value == nil }); len(kept) != l.Len() {
		t.Errorf("the memory has %d values, the list %d", len(kept), l.Len())
	}
}

// BenchmarkQueue adds a last key and deletes the first or a random key, with a million in the list.
func BenchmarkQueue(b *testing.B) {
	const size = 1_000_000
	run := func(name string, random bool, set, remove func(seq uint64)) {
		keys := make([]uint64, size)
		for i := range keys {
			keys[i] = uint64(i)
			set(keys[i])
		}
		b.Run(name, func(b *testing.B) {
			for next := uint64(size); b.Loop(); next++ {
				i := next % size
				if random {
					i = rand.Uint64N(size)
				}
				set(next)
				remove(keys[i])
				keys[i] = next
			}
		})
	}
	for i, order := range []string{"first", "random"} {
		var l List[*testing.B]
		run(order+"/list", i == 1, func(s uint64) { l.Set(Key{Seq: s}, b) }, func(s uint64) { l.Delete(Key{Seq: s}) })
		var tree btree.Map[uint64, *testing.B]
		run(order+"/btree", i == 1, func(s uint64) { tree.Load(s, b) }, func(s uint64) { tree.Delete(s) })
	}
}
