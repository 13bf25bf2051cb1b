package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/storage"
)

// purgePollInterval is the time between two checks whether the deletes before a purge have
// finished.
const purgePollInterval = 50 * time.Millisecond

// Purge waits for the deletes that continue in the background, and removes the deleted points from
// the checkpoints of graphs and from the word indexes. Afterwards, only the store's database may
// contain points that were deleted or had expired before the call.
func (db *DB) Purge(ctx context.Context) error {
	db.catalog.WakeAll() // the time may have jumped past the expiry of their points
	for _, c := range db.catalog.InUse() {
		if _, err := db.awaitPending(ctx, c.ID, 0); err != nil {
			return fmt.Errorf("wait for the writes to collection `%s`: %w", c.Name, err)
		}
	}
	for now := db.now(); db.hasExpired(now) || db.hasRetired(); {
		if err := service.Sleep(ctx, purgePollInterval); err != nil {
			return err
		}
	}
	var indexes []*vectorindex.Index
	db.eachIndex(func(x *vectorindex.Index) { indexes = append(indexes, x) })
	for _, x := range indexes {
		if err := x.Purge(ctx); err != nil {
			return err
		}
	}
	var shards []*shard.Shard
	db.eachShard(func(s *shard.Shard) { shards = append(shards, s) })
	for _, s := range shards {
		if err := s.PurgeTexts(ctx); err != nil {
			return err
		}
	}
	for { // the files of dropped vectors are removed in the background
		files, err := db.store.ListFiles()
		if err != nil || len(db.orphanFiles(files)) == 0 {
			return err
		}
		if err := service.Sleep(ctx, purgePollInterval); err != nil {
			return err
		}
	}
}

// hasExpired reports whether the leader has yet to remove points that had expired at the given
// time.
func (db *DB) hasExpired(now int64) bool {
	return slices.ContainsFunc(db.catalog.InUse(), func(c *catalog.Collection) bool {
		return !c.Sealed() && slices.ContainsFunc(c.Shards, func(s *shard.Shard) bool { return s.HasExpired(now) })
	})
}

// hasRetired reports whether the store still has collections that a snapshot has replaced.
func (db *DB) hasRetired() (found bool) {
	db.handover.eachRetired(func(*shard.Shard) { found = true })
	return found
}

// orphanFiles returns the derived files that belong to dropped vectors or shards.
func (db *DB) orphanFiles(files []string) []string {
	sets := map[storage.VectorSet]bool{}
	shards := map[uint32]bool{}
	for _, c := range db.catalog.All() {
		for _, s := range c.Shards {
			shards[s.ID] = true
			for _, spec := range c.Specs {
				sets[storage.VectorSet{Shard: s.ID, Number: spec.Number}] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(files), func(name string) bool {
		if id, ok := shard.OfWordFile(name); ok {
			return shards[id]
		}
		set, ok := vectorindex.SetOfFile(name)
		return !ok || sets[set]
	})
}
