package engine

import (
	"context"
	"fmt"
	"time"

	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/engine/shard"
)

// A point may have an expiry time. After this time, reads leave the point out. Each node decides
// this by Options.Now. Soon afterwards, the leader proposes a command that removes the point.
// Apply removes the point only if its expiry time is not later than the time of the log entry.

const (
	// sweepInterval is the time between two searches for expired points. One command removes at
	// most sweptPerCommand points.
	sweepInterval   = time.Second
	sweptPerCommand = 4096
)

// sweep removes expired points of all collections until the DB closes. Only the leader does this.
func (db *DB) sweep() {
	defer db.background.Done()
	tick := time.NewTicker(sweepInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-db.stop.Done():
			return
		}
		if !db.leading.Load() {
			continue
		}
		for _, col := range db.catalog.InUse() {
			for _, s := range col.Shards {
				if err := db.sweepShard(db.stop, col, s); err != nil && db.stop.Err() == nil {
					db.logger.Error("removing expired points failed, reads leave them out",
						"collection", col.Name, "error", err)
				}
			}
		}
	}
}

// sweepShard removes the expired points of a shard.
func (db *DB) sweepShard(ctx context.Context, col *catalog.Collection, s *shard.Shard) error {
	for ctx.Err() == nil {
		w := commands.Expire{Collection: col.ID, Shard: s.ID, IDs: s.ExpiredIDs(db.expiredBy(), sweptPerCommand)}
		if len(w.IDs) == 0 {
			return nil
		}
		r, err := db.log.Propose(ctx, s.Group, w.Append(nil))
		if err == nil {
			err = r.Err
		}
		if err != nil {
			return fmt.Errorf("remove %d expired points: %w", len(w.IDs), err)
		}
		done, _ := r.Value.(int)
		db.metrics.expired.Add(float64(done))
		if done == 0 || done == len(w.IDs) && done < sweptPerCommand {
			return nil
		}
	}
	return ctx.Err()
}

// expirePoints applies an expire command. It returns how many of the ids fit in the command.
func (a *Applier) expirePoints(x *commands.Expire) (done int, err error) {
	if a.KeepExpired {
		return len(x.IDs), nil
	}
	col := a.db.catalog.Get(x.Collection)
	if col == nil || col.Sealed() {
		return 0, nil // the points were dropped with the collection, or have other shards now
	}
	s, err := a.entryShard(col, x.Shard)
	if err != nil {
		return 0, err
	}
	w := a.writer(col, s)
	if done, err = w.Expire(x.IDs); err != nil {
		return 0, err
	}
	return done, a.finish(w)
}
