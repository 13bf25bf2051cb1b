package engine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
)

// eachOvertaken interrupts a write that supersedes memory 1, lets a rival correct that memory, and
// repeats the write. Then it calls then.
func eachOvertaken(t *testing.T, dedup *api.MemoryDedup, own, rival api.Memory, then func(b *interrupted)) {
	t.Helper()
	eachPlanned(t, saying(said(1, "Paris", 0)), saying(own), dedup, func(b *interrupted) {
		if b.memory(api.NumberID(1)).SupersededBy != nil {
			return
		}

		b.store(nil, rival)
		b.repeat()
		then(b)
	})
}

// TestOvertakenMemoryIsInTheHistory treats an overtaken memory like any other superseded one.
func TestOvertakenMemoryIsInTheHistory(t *testing.T) {
	t.Parallel()
	rome := said(9, "Rome", 1)

	eachOvertaken(t, supersede, said(2, "Paris", 0), rome, func(b *interrupted) {
		b.store(supersede, b.memories...) // without the key
		b.finds(api.MemoryQuery{}, 9)

		_, err := b.engine.StoreMemories(t.Context(), "c", saying(said(10, "Oslo", 2)), nil, api.WriteOptions{})
		if api.KindOf(err) != api.KindConflict {
			t.Errorf("a second correction: got %v, want a conflict", err)
		}

		b.forget(9, true)
		b.hasHistory(1, "[]")
		b.hasHistory(2, "[]")
	})
}

func TestOvertakenMemoryLastsUntilItsRivalBegins(t *testing.T) {
	t.Parallel()
	tomorrow := said(9, "Rome", 1)
	tomorrow.ValidFrom = api.Datetime(newMemoryBench(t, api.Cosine, 1).log.now*1000) + validDay

	eachOvertaken(t, nil, said(2, "Berlin", 1), tomorrow, func(b *interrupted) {
		b.finds(api.MemoryQuery{}, 2)
	})
}

// TestRivalIsRepeatedToo completes two interrupted writes that supersede the same memory.
func TestRivalIsRepeatedToo(t *testing.T) {
	t.Parallel()
	sendRival := func(b *interrupted) error {
		o := api.WriteOptions{IdempotencyKey: "rival"}
		_, err := b.engine.StoreMemories(t.Context(), "c", saying(said(9, "Paris", 0)), supersede, o)
		return err
	}

	eachPlanned(t, saying(said(1, "Paris", 0)), saying(said(2, "Berlin", 1)), nil, func(b *interrupted) {
		if b.memory(api.NumberID(1)).SupersededBy != nil {
			return
		}

		b.db.log.Log = &cutLog{clockLog: b.log, left: 3} // its plan, its memory and its mark
		if sendRival(b) == nil {
			t.Fatal("the rival was not interrupted")
		}
		b.db.log.Log = b.log

		b.repeat()
		b.must(sendRival(b))
		b.hasHistory(1, "[9 2 1]")
	})
}

// interrupt sends the write, and lets a random command of it fail.
func (b *interrupted) interrupt(rng *rand.Rand) {
	log := &cutLog{clockLog: b.log, left: rng.IntN(8)}
	if rng.IntN(3) > 0 {
		shards := b.collection().Shards
		log.only = &shards[rng.IntN(len(shards))].Group
		log.left = rng.IntN(4)
	}

	b.db.log.Log = log
	_, _ = b.send() // it may have fewer commands, and succeed
	b.db.log.Log = b.log
	b.log.now += 1000
}

// TestInterruptedChainStaysOneChain interrupts a chain of restatements again and again. Once in
// between, another request corrects one of the current memories.
func TestInterruptedChainStaysOneChain(t *testing.T) {
	t.Parallel()
	const rival = 9

	for seed := range uint64(400) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 7))
			shards := 1 + rng.IntN(4)
			b := &interrupted{memoryBench: newMemoryBench(t, api.Cosine, shards), dedup: supersede}

			first := 10 * (1 + rng.Uint64N(1000)) // the ids decide about the shards
			b.store(nil, said(first, "Paris", 0))
			want := []uint64{first}
			for i := range 1 + rng.Uint64N(5) {
				b.memories = append(b.memories, said(first+1+i, "Paris", 0))
				want = append(want, first+1+i)
			}
			if shards == 1 || rng.IntN(2) == 0 {
				b.db.process.CommandBytes = 500
			}

			for range 6 {
				b.interrupt(rng)
				current := b.find(api.MemoryQuery{})
				if len(current) == 0 {
					t.Fatal("no memory is current")
				}

				mayCorrect := b.record() != nil && !slices.Contains(want, rival)
				if mayCorrect && rng.IntN(2) == 0 {
					b.store(nil, said(rival, "Rome", current[rng.IntN(len(current))].ID.Number()))
					want = append(want, rival)
				}
			}

			b.repeat()
			slices.Reverse(want)
			b.finds(api.MemoryQuery{}, want[0])
			b.hasHistory(first, fmt.Sprint(want))
		})
	}
}

// TestLargePartIsNotAppliedAgain repeats a write whose shards have needed several commands for
// their new memories. These have changed since.
func TestLargePartIsNotAppliedAgain(t *testing.T) {
	t.Parallel()
	const count = 8

	for applied := 1; ; applied++ {
		b := &interrupted{memoryBench: newMemoryBench(t, api.Cosine, 2)}
		b.store(nil, said(1, "Paris", 0))
		for id := range uint64(count) {
			b.memories = append(b.memories, said(10+id, fmt.Sprint("text ", id), 0))
		}

		b.db.process.CommandBytes = 500
		b.db.log.Log = &cutLog{clockLog: b.log, left: applied}
		if _, err := b.send(); err == nil {
			return
		}
		b.db.log.Log = b.log
		if len(b.find(api.MemoryQuery{})) < 1+count {
			continue
		}

		for id := range uint64(count) {
			b.forget(10+id, false)
		}
		b.repeat()
		b.finds(api.MemoryQuery{}, 1)
	}
}
