package relevance

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/index"
)

// TestPostingsLikeMap uses lists of many blocks, and changes slots while a merge runs.
func TestPostingsLikeMap(t *testing.T) {
	const slots, words = 2000, 12

	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var p postings
		model := map[uint32][]Word{}
		change := func() {
			for range rng.IntN(slots / 2) {
				slot := rng.Uint32N(slots) * 37 // so that gaps need two bytes
				model[slot] = nil
				for w := range Word(words) {
					if rng.IntN(1<<w) == 0 {
						model[slot] = append(model[slot], w)
					}
				}
				p.set(slot, model[slot])
			}
		}

		for range 8 {
			change()
			frozen := p.freeze()
			change()
			if rng.IntN(3) > 0 { // otherwise the merge was canceled
				merged, _ := frozen.merge(proceed)
				p.replaceFrozen(merged)
			}

			among := new(index.Filter)
			share := 1 << rng.IntN(10)
			for _, slot := range slices.Sorted(maps.Keys(model)) {
				if rng.IntN(share) == 0 {
					among.Slots = among.Slots.Set(slot)
				}
			}
			if rng.IntN(2) == 0 {
				among.List = among.Slots.AppendSlots(nil)
			}

			for w := range Word(words) {
				lacks := func(slot uint32) bool { return !slices.Contains(model[slot], w) }
				want := slices.DeleteFunc(among.Slots.AppendSlots(nil), lacks)
				if got := p.slotsOf(w, among); !slices.Equal(got, want) {
					t.Fatalf("seed %d, word %d: got %v, want %v", seed, w, got, want)
				}
			}
		}
	}
}

// FuzzRuns compares the words of a text with and without the cache of runs.
func FuzzRuns(f *testing.F) {
	for _, s := range []string{
		"", " ", "Who painted Ada's doors?", "time.perf_counter() is\r\nfast, e.g. 3.14\t1,5 _ x_ :a",
		"北 - 京 a 北 the 京", "a \u0301b \u200d c", "naïve  café ’s x\n\u0301", "\xff a\xe4 \xb8\x80", "ｆｕｌｌ\u00a0width 4\u202f000",
		"aB_cD_eF_gH_iJ_kL aB_cD_eF_gH_iJ_kL", "שלום \"x\" א\"ב '",
	} {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, s string) {
		want := appendTerms(nil, s)
		for range 2 {
			if got := appendWords(nil, s); !slices.Equal(got, want) {
				t.Fatalf("%q: got %v, want %v", s, got, want)
			}
		}
	})
}

func BenchmarkUpdate(b *testing.B) {
	var x Index
	text := strings.Repeat("The scheduler retries failed tasks after a growing backoff. ", 12)
	for slot := uint32(0); b.Loop(); slot++ {
		put(&x, slot, map[string]any{"kind": "semantic", "text": text})
		if x.MergeDue() {
			_ = x.Merge(proceed)
		}
	}
}
