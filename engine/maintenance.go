package engine

import (
	"time"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/service"
)

// restMax is how long a collection rests at a time.
const restMax = catalog.RestRoundsMax * maintenanceInterval

// maintain runs the periodic work until the DB closes.
func (db *DB) maintain() {
	for now := range service.Ticks(db.stop, maintenanceInterval) {
		db.maintainOnce(now)
	}
}

// maintainOnce measures memory, starts index work that is due, lets idle collections rest, and
// drops the collections that recoveries have replaced.
func (db *DB) maintainOnce(now time.Time) {
	db.budget.Refresh(now)
	if pressure := db.budget.Pressure(); pressure != db.pressure {
		db.pressure = pressure
		db.catalog.WakeAll() // their vectors may have to leave memory, or may come back
	}
	if db.budget.IndexingPaused() {
		db.process.columns.Clear()
	}

	for _, col := range db.catalog.Awake() {
		for _, s := range col.Shards {
			for _, x := range s.Indexes() {
				x.Balance(now, db.budget.Pressure(), db.budget.Claim)
				x.Kick()
			}
		}
	}
	db.catalog.EndRound(func(col *catalog.Collection) (catalog.Size, bool) { return db.idle(col, now) })

	if err := db.releaseRetired(now); err != nil {
		db.logger.Error("drop collections that a snapshot replaced", "error", err)
	}
}

// idle returns the size of a collection, or false if a periodic loop has work for it.
func (db *DB) idle(col *catalog.Collection, now time.Time) (size catalog.Size, ok bool) {
	nextWake := db.now() + restMax.Milliseconds()
	for _, s := range col.Shards {
		expires := len(s.ExpiredIDs(nextWake, 1)) > 0
		_, unmeasured := s.MostUrgent(col.Name, &col.Schema, now)
		wordsWait := needsWords(col, s) && s.TextsWait()
		if expires || unmeasured || wordsWait || db.backfiller.mayEmbed(col, s) {
			return size, false
		}

		for _, x := range s.Indexes() {
			if !x.Idle() {
				return size, false
			}
		}
		size.Add(sizeOf(s))
	}
	return size, true
}

// size returns the sum over all collections.
func (db *DB) size() catalog.Size {
	awake, size := db.catalog.AwakeAndResting()
	for _, col := range awake {
		for _, s := range col.Shards {
			size.Add(sizeOf(s))
		}
	}
	return size
}

func sizeOf(s *shard.Shard) catalog.Size {
	m := s.Memory()
	return catalog.Size{Points: s.Points.Load(), Heap: m.Heap(), Outside: m.Graphs}
}

// memoryBytes returns how many bytes the shards use on the Go heap and outside of it.
func (db *DB) memoryBytes() (heap, outside int64) {
	size := db.size()
	db.handover.eachRetired(func(s *shard.Shard) { size.Add(sizeOf(s)) })
	return size.Heap + db.resources.Sampled.Load(), size.Outside
}
