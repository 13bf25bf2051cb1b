package engine

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/service"
)

// pendingDriver finds the points of pending writes, and proposes the commands that change them.
type pendingDriver struct {
	writes *pendingWrites
	reader *query.Reader
	log    *proposer
	budget *budget
	logger *slog.Logger
	// turn has an element while a command that continues a write is in the log. So a client's write
	// waits for at most one such command.
	turn chan struct{}
}

// Run continues all pending writes until ctx ends, each in its own goroutine. Only the leader runs
// it.
func (d *pendingDriver) Run(ctx context.Context) {
	var driving sync.WaitGroup
	defer driving.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // after a panic too
	var started []pendingWrite
	for {
		changed := d.writes.changes.next()
		all := d.writes.committed()
		for _, w := range all {
			if positionOf(started, w.Index) < 0 {
				driving.Go(func() {
					service.Keep(ctx, d.logger, func(ctx context.Context) { d.drive(ctx, w.collection, w.Pending) })
				})
			}
		}
		started = all
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// drive continues a write until it has ended, or ctx ends.
//
// An earlier write may make further points match. So the write can only end with a pass that begins
// after such writes have ended. A write that frees space makes one pass before, because the earlier
// write may be waiting for that space.
func (d *pendingDriver) drive(ctx context.Context, collection uint32, w *shard.Pending) {
	passed := false
	var last service.LastError
	for ctx.Err() == nil {
		wake := d.writes.changes.next()
		all := d.writes.of(collection)
		position := slices.Index(all, w)
		if position < 0 {
			return
		}
		var backoff <-chan time.Time
		blocked := slices.ContainsFunc(all[:position], changesMatches)
		if !blocked || frees(w.Kind()) && !passed {
			err := d.pass(ctx, collection, w, !blocked)
			if err == nil {
				passed = true
				continue
			}
			if last.Changed(err) && ctx.Err() == nil {
				d.logger.Warn("a write by filter pauses and will continue", "operation_id", w.Index, "error", err)
			}
			wake, backoff = nil, time.After(pendingBackoff)
		}
		select {
		case <-wake:
		case <-backoff:
		case <-ctx.Done():
		}
	}
}

// pass finds the points that a write has yet to change, and proposes commands for all of them. If
// last is set, the last command ends the write.
func (d *pendingDriver) pass(ctx context.Context, collection uint32, w *shard.Pending, last bool) error {
	col := d.reader.Catalog.Get(collection)
	if col != nil && w.Shards != nil {
		col = col.Around(w.Shards[0])
	}
	if col == nil || col.Distributed { // another leader may have ended the write and spread the collection
		return errCollectionGone
	}
	if err := d.budget.noRoom(col, w.Kind()); err != nil {
		return err
	}
	selected, err := d.reader.Selected(ctx, col, w)
	if err != nil {
		return err
	}
	left := 0
	for _, slots := range selected {
		left += len(slots)
	}
	for i, s := range col.Shards {
		for slots := range slices.Chunk(selected[i], selectedPerCommand) {
			left -= len(slots)
			if err := d.proposePart(ctx, col, s, w, s.IDsIn(slots), left, last && left == 0); err != nil || left == 0 {
				return err
			}
		}
	}
	return d.proposePart(ctx, col, col.Shards[0], w, nil, 0, last)
}

// proposePart continues a write with some points of a shard. left is the number of points that come
// after these.
func (d *pendingDriver) proposePart(ctx context.Context, col *catalog.Collection, s *shard.Shard, w *shard.Pending, ids []api.PointID, left int, last bool) error {
	for {
		if err := d.budget.noRoom(col, w.Kind()); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		c := commands.ContinueWrite{Shard: s.ID, Write: w.Index, Left: left + len(ids), Last: last, IDs: ids}
		r, err := d.proposeInTurn(ctx, s.Group, c.Append(nil))
		if err = cmp.Or(err, r.Err); err != nil {
			return err
		}
		if ids = ids[r.Value.(int):]; len(ids) == 0 {
			return nil
		}
	}
}

func (d *pendingDriver) proposeInTurn(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	d.turn <- struct{}{}
	defer func() { <-d.turn }()
	return d.log.Propose(ctx, group, command)
}
