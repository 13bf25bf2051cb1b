package vectorindex

import (
	"context"
	"time"

	"github.com/vectord/vectord/internal/service"
)

// purgePollInterval is the time between two checks whether the background goroutine has purged the
// graph.
const purgePollInterval = 10 * time.Millisecond

func (b *builder) awaitPurge(ctx context.Context) error {
	wanted := b.purgesWanted.Add(1)
	for b.graph.Load() != nil && b.purgesDone.Load() < wanted && !b.stopped() {
		b.kick()
		if service.Sleep(ctx, purgePollInterval) != nil {
			return context.Cause(ctx)
		}
		if err := b.failed.Load(); err != nil {
			return *err
		}
	}
	return nil
}

func (b *builder) purgeDue() bool { return b.purgesDone.Load() < b.purgesWanted.Load() }

// purge unlinks all deleted nodes, whose codes a checkpoint would contain, and replaces the
// checkpoint. Only the background goroutine calls it.
func (b *builder) purge() error {
	wanted := b.purgesWanted.Load()
	if err := b.unlink(); err != nil {
		return err
	}
	var err error
	if next := b.next.Load(); next != nil && len(next.CodeFiles()) > 0 {
		err = next.SaveCodes(b.codes)
	}
	if err == nil {
		err = b.checkpoint()
	}
	if err != nil {
		b.shared.Log.Warn("a purge could not replace the graph's checkpoint, and removes it", "of", b.set, "error", err)
		b.unsaved.Add(1) // so that it is written later
		if err := b.removeCheckpoint(); err != nil {
			return err
		}
	}
	b.purgesDone.Store(wanted)
	return nil
}

// unlink removes the deleted nodes from the graph, and from the graph that will replace it.
func (b *builder) unlink() error {
	for _, g := range b.graphs() {
		if _, err := g.Unlink(b.stop); err != nil {
			return err
		}
	}
	b.unlinkedAt = time.Now()
	return nil
}
