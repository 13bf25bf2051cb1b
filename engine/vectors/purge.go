package vectors

import (
	"context"
	"time"

	"github.com/vectord/vectord/index/hnsw"
)

// purgePause is the time between two checks whether the background goroutine has purged the graph.
const purgePause = 10 * time.Millisecond

// Purge returns when the graph's checkpoint has no code of a vector that was removed before the
// call. It also returns if the index is closed or dropped.
func (x *Index) Purge(ctx context.Context) error {
	wanted := x.purgesWanted.Add(1)
	for x.graph.Load() != nil && x.purgesDone.Load() < wanted && !x.Stopped() {
		x.Kick()
		select {
		case <-time.After(purgePause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if err := x.failed.Load(); err != nil {
			return *err
		}
	}
	return nil
}

func (x *Index) purgeDue() bool { return x.purgesDone.Load() < x.purgesWanted.Load() }

// purge unlinks all deleted nodes, whose codes a checkpoint would contain, and replaces the
// checkpoint. Only the background goroutine calls it.
func (x *Index) purge() error {
	wanted := x.purgesWanted.Load()
	if err := x.unlink(); err != nil {
		return err
	}
	if err := x.checkpoint(); err != nil {
		x.shared.Log.Warn("a purge could not replace the graph's checkpoint, and removes it", "of", x.set, "error", err)
		x.unsaved.Add(1) // so that it is written later
		if err := x.files.RemoveFile(checkpointName(x.set)); err != nil {
			return err
		}
	}
	x.purgesDone.Store(wanted)
	return nil
}

// unlink removes the deleted nodes from the graph, and from the graph that will replace it.
func (x *Index) unlink() error {
	for _, g := range []*hnsw.Graph{x.graph.Load(), x.next.Load()} {
		if g == nil {
			continue
		}
		if _, err := g.Unlink(x.stop); err != nil {
			return err
		}
	}
	x.unlinkedAt = time.Now()
	return nil
}
