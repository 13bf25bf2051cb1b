package catalog

import (
	"sync"
	"sync/atomic"
)

// This file keeps idle collections out of the loops that run each second. Some applications have a
// collection for each file, and use few of them at a time.
//
// A collection in use is awake or resting, and the loops skip the resting ones. A request,
// a write or a new configuration wakes a collection. It rests again once nobody uses it and no work
// is due. Work may also become due by time alone, so each resting collection wakes briefly every
// RestRoundsMax rounds.

const (
	// QuietRounds is how many rounds a collection stays awake after its last use.
	QuietRounds = 5
	// RestRoundsMax is how many rounds a collection rests at a time.
	RestRoundsMax = 60
)

// Size is what the totals of a DB need to know about collections. Memory is in bytes.
type Size struct{ Points, Heap, Outside int64 }

// Add adds other to s.
func (s *Size) Add(other Size) {
	s.Points += other.Points
	s.Heap += other.Heap
	s.Outside += other.Outside
}

// usage describes a collection that has had points.
type usage struct {
	id      uint32
	col     atomic.Pointer[Collection]
	touched atomic.Bool // it was used in this round; never true while it rests

	// activity.mu guards these.
	quiet int  // rounds since its last use
	size  Size // while it rests
}

// activity knows which collections rest. Its lock is taken after the Catalog's lock.
type activity struct {
	mu      sync.Mutex // guards the fields below
	awake   map[*usage]struct{}
	resting [RestRoundsMax]map[*usage]struct{} // by the round in which they wake
	size    Size                               // of the resting collections
	round   int                                // an index of resting
}

func newActivity() *activity {
	a := &activity{awake: map[*usage]struct{}{}}
	for i := range a.resting {
		a.resting[i] = map[*usage]struct{}{}
	}
	return a
}

// Awake returns the collections that may need work in the background, in random order.
func (c *Catalog) Awake() []*Collection {
	awake, _ := c.AwakeAndResting()
	return awake
}

// AwakeAndResting returns the result of Awake, and the size of all other collections.
func (c *Catalog) AwakeAndResting() (awake []*Collection, resting Size) {
	a := c.activity
	a.mu.Lock()
	defer a.mu.Unlock()

	for u := range a.awake {
		awake = append(awake, u.col.Load())
	}
	return awake, a.size
}

// WakeAll wakes all collections in use.
func (c *Catalog) WakeAll() {
	c.mu.RLock()
	defer c.mu.RUnlock()

	for _, u := range c.used {
		c.activity.touch(u)
	}
}

// EndRound lets the collections rest that nobody has used for QuietRounds, if idle reports that
// they have no work. idle also returns their size. Only one goroutine calls EndRound.
func (c *Catalog) EndRound(idle func(*Collection) (Size, bool)) {
	a := c.activity
	for _, u := range a.unused() {
		if size, ok := idle(u.col.Load()); ok {
			a.rest(u, size)
		}
	}
	a.beginRound()
}

// unused counts a round, and returns the awake collections that have been quiet for long enough.
func (a *activity) unused() (found []*usage) {
	a.mu.Lock()
	defer a.mu.Unlock()

	for u := range a.awake {
		u.quiet++
		if u.touched.Swap(false) {
			u.quiet = 0
		}
		if u.quiet >= QuietRounds {
			found = append(found, u)
		}
	}
	return found
}

// rest lets a collection rest, unless it was used or dropped since unused returned it.
func (a *activity) rest(u *usage, size Size) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if _, awake := a.awake[u]; !awake || u.touched.Load() {
		return
	}
	delete(a.awake, u)
	a.resting[u.id%RestRoundsMax][u] = struct{}{}
	u.size = size
	a.size.Add(size)
}

// beginRound wakes the resting collections whose turn it is. They may rest again after one round.
func (a *activity) beginRound() {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.round = (a.round + 1) % RestRoundsMax
	for u := range a.resting[a.round] {
		a.wake(u)
	}
}

// touch notes the use of a collection. It ignores nil.
func (a *activity) touch(u *usage) {
	if u == nil || u.touched.Load() {
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	u.touched.Store(true)
	a.wake(u)
}

// remove forgets a collection. It ignores nil.
func (a *activity) remove(u *usage) {
	if u == nil {
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.wake(u)
	delete(a.awake, u)
}

// wake needs the lock.
func (a *activity) wake(u *usage) {
	delete(a.resting[u.id%RestRoundsMax], u)
	a.awake[u] = struct{}{}

	a.size.Add(Size{-u.size.Points, -u.size.Heap, -u.size.Outside})
	u.size = Size{}
}
