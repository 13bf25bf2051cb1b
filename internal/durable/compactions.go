package durable

import (
	"context"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// deferTime is how long one call of DeferCompactions lasts.
	deferTime = 3 * time.Second
	// DeferredFlushesMax is the number of sublevels of level 0 at which deferred compactions begin.
	// Each sublevel costs a read one more look into a Bloom filter.
	DeferredFlushesMax = 8
)

// DeferCompactions tells the database that many more writes are coming. Compactions then wait a
// few seconds, but only until DeferredFlushesMax flushes lie on top of each other.
//
// A flush of random keys overlaps the whole next level, so merging it rewrites that level. Merging
// eight flushes at once rewrites the level once instead of eight times. Pebble has an option for
// that, but with it the flushes would stay unmerged after the writes have ended, and slow down all
// reads.
func (db *DB) DeferCompactions() {
	c := db.compactions
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deferredUntil = time.Now().Add(deferTime)
}

// AwaitSublevels waits until level 0 has at most so many sublevels, or the timeout has passed. No
// compaction is deferred meanwhile.
func (db *DB) AwaitSublevels(most int, timeout time.Duration) {
	const backoff = 10 * time.Millisecond
	c := db.compactions
	c.count(&c.requested, 1)
	defer c.count(&c.requested, -1)
	for waited := time.Duration(0); waited < timeout && c.sublevels() > most; waited += backoff {
		time.Sleep(backoff)
	}
}

// Compact does the same as Pebble's method. No compaction is deferred while it runs.
func (db *DB) Compact(ctx context.Context, start, end []byte, parallelize bool) error {
	if c := db.compactions; c != nil {
		c.count(&c.requested, 1)
		defer c.count(&c.requested, -1)
	}
	return db.DB.Compact(ctx, start, end, parallelize)
}

// compactions decides when compactions begin. It allows as many at a time as Pebble asks for,
// unless they are deferred. It is also the handle of each running compaction.
//
// Pebble asks once with TrySchedule. After a refusal it waits until the goroutine in the method
// grant calls it back. Pebble holds its own locks when it calls TrySchedule, so that goroutine must
// not hold mu while it calls Pebble.
type compactions struct {
	db        pebble.DBForCompaction
	sublevels func() int    // of level 0
	changed   chan struct{} // has an element if grant should look again
	stop      context.CancelFunc
	granting  sync.WaitGroup

	mu            sync.Mutex // guards the fields below
	running       int
	requested     int // calls of DB.Compact that have not returned
	deferredUntil time.Time
	catchingUp    bool // level 0 has become too deep, and compactions are still due
}

func newCompactions(sublevels func() int) *compactions {
	return &compactions{sublevels: sublevels, changed: make(chan struct{}, 1), stop: func() {}}
}

// Register implements pebble.CompactionScheduler.
func (c *compactions) Register(_ int, db pebble.DBForCompaction) {
	ctx, stop := context.WithCancel(context.Background())
	c.db, c.stop = db, stop
	c.granting.Go(func() {
		var retry <-chan time.Time
		for {
			select {
			case <-c.changed:
			case <-retry:
			case <-ctx.Done():
				return
			}
			retry = nil
			if wait := c.grant(); wait > 0 {
				retry = time.After(wait)
			}
		}
	})
}

// Unregister implements pebble.CompactionScheduler. It may be called more than once.
func (c *compactions) Unregister() {
	c.stop()
	c.granting.Wait()
}

// TrySchedule implements pebble.CompactionScheduler.
func (c *compactions) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	if c.deferred() <= 0 && c.reserve() {
		return true, c
	}
	c.wake()
	return false, nil
}

// grant begins the compactions that are due and allowed. If they are deferred, it returns for how
// long.
func (c *compactions) grant() time.Duration {
	if wait := c.deferred(); wait > 0 {
		if c.sublevels() < DeferredFlushesMax {
			return wait
		}
		c.mu.Lock()
		c.catchingUp = true
		c.mu.Unlock()
	}
	for c.reserve() {
		if !c.db.Schedule(c) {
			c.mu.Lock()
			c.running--
			c.catchingUp = c.catchingUp && c.running > 0
			c.mu.Unlock()
			break
		}
	}
	return 0
}

// deferred returns how long compactions should still wait. The result may be negative.
func (c *compactions) deferred() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.catchingUp || c.requested > 0 {
		return 0
	}
	return time.Until(c.deferredUntil)
}

// reserve counts one more running compaction, if Pebble wants that many.
func (c *compactions) reserve() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running >= c.db.GetAllowedWithoutPermission() { // takes no lock
		return false
	}
	c.running++
	return true
}

// count changes one of the counters that mu guards.
func (c *compactions) count(counter *int, by int) {
	c.mu.Lock()
	*counter += by
	c.mu.Unlock()
	c.wake()
}

func (c *compactions) wake() {
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler. Pebble calls it after a
// flush.
func (c *compactions) UpdateGetAllowedWithoutPermission() { c.wake() }

// Done implements pebble.CompactionGrantHandle.
func (c *compactions) Done() { c.count(&c.running, -1) }

// Started implements pebble.CompactionGrantHandle.
func (*compactions) Started() {}

// MeasureCPU implements pebble.CompactionGrantHandle.
func (*compactions) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats implements pebble.CompactionGrantHandle.
func (*compactions) CumulativeStats(pebble.CompactionGrantHandleStats) {}
