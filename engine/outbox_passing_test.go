package engine

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/logentry"
)

// dedupMessage returns the outbox message of a completion that stores memories with dedup.
func (c *cluster) dedupMessage(t *testing.T, collection string) logentry.OutboxMessage {
	t.Helper()
	effects := api.Effects{Memories: &api.MemoryEffects{Collection: collection, Memories: sixUsers(0), Dedup: supersede}}
	w, err := c.base.engine.PrepareWrites(t.Context(), &effects, false)
	if err != nil || len(w.Outbox) != 1 {
		t.Fatalf("%+v, %v", w, err)
	}
	w.Release()
	return w.Outbox[0]
}

// TestStuckMemoriesBlockOneCollection leaves the memories of a completion in the outbox, as a dead
// shard does. Only writes to their own collection may wait for them.
func TestStuckMemoriesBlockOneCollection(t *testing.T) {
	t.Parallel()
	c, co := threeShards(t)
	config := c.base.collection().Config
	config.Params.Distributed = true
	if err := co.CreateCollection(t.Context(), "d", config); err != nil {
		t.Fatal(err)
	}
	stuck := c.dedupMessage(t, "c")
	co.memories.AwaitDelivered = func(_ context.Context, col *catalog.Collection) error {
		log := memoryLog(col)
		if log == stuck.To {
			return errDead
		}
		return nil
	}
	for name, want := range map[string]error{"c": errDead, "d": nil} {
		if _, err := co.StoreMemories(t.Context(), name, sixUsers(1), supersede, api.WriteOptions{}); !errors.Is(err, want) {
			t.Errorf("a write to %s: %v, want %v", name, err, want)
		}
	}
	if other := c.dedupMessage(t, "d"); other.To == stuck.To {
		t.Errorf("the messages of both collections wait in the backlog of log %d", stuck.To)
	}
}

// TestPassedOnOnceAfterRestore delivers messages again, as after the restore of a backup whose
// shards were copied later than its main DB.
func TestPassedOnOnceAfterRestore(t *testing.T) {
	t.Parallel()
	c, co := unspread(t, 1, 0)
	var all []logentry.OutboxMessage
	for i := range uint64(4) {
		w, err := co.PrepareWrites(t.Context(), effectsOn("c", `{}`, i), true)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, w.Outbox...)
	}
	c.reshard(1, func() {})
	deliver := func(d logentry.Delivery) []uint64 {
		t.Helper()
		if r, err := co.Deliver(t.Context(), logentry.ClusterLog, d); err != nil || r.Last != d.Messages[len(d.Messages)-1].ID {
			t.Fatalf("%+v, %v", r, err)
		}
		return c.takeAll(t)
	}
	before := deliver(logentry.Delivery{From: 7, Messages: all[:3]})
	delete(c.base.db.sources, 7) // the copy of the main DB has got no message
	first := deliver(logentry.Delivery{From: 7, Messages: all[:1], Later: func(id logentry.MessageID) bool {
		return id == all[1].ID || id == all[2].ID || id == all[3].ID
	}})
	eachOnce(t, 4, before, first, deliver(logentry.Delivery{From: 7, After: all[0].ID, Messages: all[1:]}))
}

// TestOverlappingLogs completes tasks while the shards of their collection change. Each message
// must wait for all earlier ones, but not for the other shards of its own layout.
func TestOverlappingLogs(t *testing.T) {
	t.Parallel()
	c, _ := unspread(t, 1, 0)
	overlappingLogs(t, c, "c")
	overlappingLogs(t, unspreadKeys(t, 0), "c:b")
}

func overlappingLogs(t *testing.T, c *cluster, name string) {
	co := c.base.engine
	var earlier []uint32
	f := func(messages ...logentry.OutboxMessage) {
		t.Helper()
		for _, m := range messages {
			got, err := co.Overlapping(t.Context(), m.To)
			if err != nil || slices.ContainsFunc(earlier, func(log uint32) bool { return !slices.Contains(got, log) }) ||
				slices.ContainsFunc(messages, func(other logentry.OutboxMessage) bool { return slices.Contains(got, other.To) }) {
				t.Errorf("log %d waits for %v, and earlier messages are for %v: %v", m.To, got, earlier, err)
			}
		}
		for _, m := range messages {
			earlier = append(earlier, m.To)
		}
	}
	points := func() []logentry.OutboxMessage {
		w, err := co.PrepareWrites(t.Context(), effectsOn(name, `{}`, 1, 2, 3, 4, 5, 6), true)
		if err != nil {
			t.Fatal(err)
		}
		return w.Outbox
	}
	f(points()...)
	c.reshard(2, func() {})
	f(points()...)
	c.reshard(3, func() {})
	f(c.dedupMessage(t, name))
	f(points()...)
}
