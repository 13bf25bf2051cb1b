package engine

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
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

		b.store(nil, rome) // the rival may be repeated too
		b.hasHistory(2, "[9 2]")
		b.forgetsAllWith(9)
	})
}

// forgetsAllWith forgets a memory with its history, and checks that no point is left.
func (b *interrupted) forgetsAllWith(id uint64) {
	b.t.Helper()
	b.forget(id, true)

	page, err := b.engine.Scroll(b.t.Context(), "c", api.ScrollRequest{Limit: 100})
	b.must(err)
	if len(page.Points) > 0 {
		b.t.Errorf("memories %v have outlived the history of %d", idsOf(page.Points), id)
	}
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

		b.db.log.Log = &cutLog{Log: b.log, left: 3} // its plan, its memory and its mark
		if sendRival(b) == nil {
			t.Fatal("the rival was not interrupted")
		}
		b.db.log.Log = b.log

		b.repeat()
		b.must(sendRival(b))
		b.finds(api.MemoryQuery{}, 9)
		b.forgetsAllWith(9)
	})
}

// interrupt sends the write, and lets a random command of it fail.
func (b *interrupted) interrupt(rng *rand.Rand) {
	log := &cutLog{Log: b.log, left: rng.IntN(8)}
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

// TestInterruptedChainHasOneEnd interrupts a chain of restatements again and again. Once in
// between, another request corrects one of the current memories.
func TestInterruptedChainHasOneEnd(t *testing.T) {
	t.Parallel()
	const rival = 9

	for seed := range uint64(400) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 7))
			shards := 1 + rng.IntN(4)
			b := &interrupted{memoryBench: newMemoryBench(t, api.Cosine, shards), dedup: supersede}

			first := 10 * (1 + rng.Uint64N(1000)) // the ids decide about the shards
			b.store(nil, said(first, "Paris", 0))
			for i := range 1 + rng.Uint64N(5) {
				b.memories = append(b.memories, said(first+1+i, "Paris", 0))
			}
			if shards == 1 || rng.IntN(2) == 0 {
				b.db.process.CommandBytes = 500
			}

			newest := first + uint64(len(b.memories))
			for range 6 {
				b.interrupt(rng)
				current := b.find(api.MemoryQuery{})
				if len(current) == 0 {
					t.Fatal("no memory is current")
				}

				mayCorrect := b.record() != nil && newest != rival
				if mayCorrect && rng.IntN(2) == 0 {
					b.store(nil, said(rival, "Rome", current[rng.IntN(len(current))].ID.Number()))
					newest = rival
				}
			}

			b.repeat()
			b.finds(api.MemoryQuery{}, newest)
			b.store(supersede, b.memories...) // without the key
			b.finds(api.MemoryQuery{}, newest)
			b.forgetsAllWith(newest)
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
		b.db.log.Log = &cutLog{Log: b.log, left: applied}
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

// TestRefusedPartIsNotSkipped lets a shard refuse a new memory, because its vector name is gone.
// A repetition must not supersede the old memory by one that does not exist.
func TestRefusedPartIsNotSkipped(t *testing.T) {
	t.Parallel()
	b := &interrupted{memoryBench: newMemoryBench(t, api.Cosine, 3), memories: saying(said(2, "Berlin", 1))}
	b.memories[0].Using = "v"
	b.store(nil, said(1, "Paris", 0))
	createName := func() {
		params := api.NewVectors{Dense: &api.VectorParams{Size: 2, Distance: api.Cosine}}
		b.must(testutil.ErrOf(b.engine.CreateVectorName(t.Context(), "c", "v", params)))
	}

	createName()
	b.db.log.Log = &overtakenLog{b.log, func() {
		if b.record() != nil { // the plan is recorded, so this is the upsert
			b.db.log.Log = b.log
			b.must(testutil.ErrOf(b.engine.DeleteVectorName(t.Context(), "c", "v")))
		}
	}}
	_, refusal := b.send()

	createName()
	if _, err := b.send(); refusal == nil || err == nil {
		t.Errorf("got %v and %v, want two refusals", refusal, err)
	}
	b.finds(api.MemoryQuery{}, 1)
}
