package engine

import (
	"context"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/testutil"
)

// searchInRounds returns the hits of a search, and how often it has ranked. It calls between after
// the first round.
func (b *documentBench) searchInRounds(q api.DocumentQuery, between func()) (hits []api.DocumentHit, rounds int) {
	b.t.Helper()
	rank := func(ctx context.Context, q api.MemoryQuery) ([]backend.MemoryHit, *memories.Outcome, error) {
		rounds++
		if rounds == 1 {
			defer between()
		}
		return b.engine.memories.SearchTexts(ctx, "c", q)
	}
	found, err := b.documents().Search(b.t.Context(), rank, q)
	testutil.Must(b.t, err)
	return found.Passages, rounds
}

func TestSearchRanksOnce(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		f := func(between func(), wantWord string, wantRounds int) {
			t.Helper()
			q := allOfEdition
			q.Prefix = "a"
			hits, rounds := b.searchInRounds(q, between)
			if word, ok := editionOf(hits); !ok || word != wantWord || rounds != wantRounds {
				t.Errorf("got %d hits of %q in %d rounds, want all of %q in %d", len(hits), word, rounds, wantWord, wantRounds)
			}
		}
		store := func(name, word string) func() {
			return func() {
				b.add(edition(name, word))
				b.awaitEmbedded()
			}
		}

		// The round finds only a part of a revision, which is current when the search reads its head.
		b.storeUntil(2, edition("a", "old"))
		f(store("a", "old"), "old", 2)

		f(func() {}, "old", 1)
		f(store("other", "old"), "old", 1)
		f(store("a", "new"), "new", 2)
	})
}
