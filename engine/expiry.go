package engine

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/service"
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

// expirer proposes the commands that remove expired points.
type expirer struct {
	catalog   *catalog.Catalog
	log       *proposer
	logger    *slog.Logger
	expiredBy func() int64       // see Options.ExpiredBy
	removed   prometheus.Counter // of points
}

// Run removes the expired points of all collections until ctx ends. Only the leader runs it.
func (e *expirer) Run(ctx context.Context) {
	for service.Sleep(ctx, service.Aligned(sweepInterval)) == nil {
		for _, col := range e.catalog.Awake() {
			for _, s := range col.Shards {
				err := service.Try(e.logger, func() error { return e.sweepShard(ctx, col, s) })
				if err != nil && ctx.Err() == nil {
					e.logger.Error("removing expired points failed, reads leave them out",
						"collection", col.Name, "error", err)
				}
			}
		}
	}
}

// sweepShard removes the expired points of a shard.
func (e *expirer) sweepShard(ctx context.Context, col *catalog.Collection, s *shard.Shard) error {
	for ctx.Err() == nil {
		w := commands.Expire{Collection: col.ID, Shard: s.ID, IDs: s.ExpiredIDs(e.expiredBy(), sweptPerCommand)}
		if len(w.IDs) == 0 {
			return nil
		}
		r, err := e.log.Propose(ctx, s.Group, w.Append(nil))
		if err == nil {
			err = r.Err
		}
		if err != nil {
			return fmt.Errorf("remove %d expired points: %w", len(w.IDs), err)
		}
		done, _ := r.Value.(int)
		e.removed.Add(float64(done))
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
	if col == nil || moved(col) || col.Around(x.Shard) == nil {
		return 0, nil // the points were dropped with their collection or key, or have other shards now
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
