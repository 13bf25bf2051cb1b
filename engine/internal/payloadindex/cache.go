package payloadindex

import (
	"sort"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// Cache caches the matches of the most recently used filters. Get also returns the slots that
// changed after the matches were computed. So a search during steady writes tests only these slots
// again, not every payload.
//
// Matches that the indexes have decided alone are kept apart. Otherwise the filters of many tenants
// would evict the few whose evaluation has read all payloads.
type Cache struct {
	mu            sync.Mutex                       // guards the fields below
	cheap, costly *simplelru.LRU[string, *Matches] // nil before the first Put
	spent         *simplelru.LRU[string, int]      // see Spend; nil before its first call
	recent        []recentChange                   // the latest changes, in log order
	from          uint64                           // the field recent contains every change after this log index
}

type recentChange struct {
	index uint64
	slot  uint32
}

const (
	filtersCached    = 32   // filters of each kind per shard
	recentChangesMax = 8192 // latest changes kept per shard; a filter that was cached before these changes is evaluated again
)

// Begin prepares an empty cache. The parameter is the index of the last log entry that the shard
// has applied.
func (c *Cache) Begin(through uint64) { c.from = through }

// Changed records the slots that a batch changed. Only Apply calls it.
func (c *Cache) Changed(through uint64, slots []uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cheap == nil || c.cheap.Len()+c.costly.Len() == 0 {
		c.recent, c.from = c.recent[:0], through // no cached filter needs the changes
		return
	}
	if len(slots) > recentChangesMax {
		c.recent, c.from = c.recent[:0], through
		return
	}
	for _, slot := range slots {
		c.recent = append(c.recent, recentChange{through, slot})
	}
	if over := len(c.recent) - recentChangesMax; over > 0 {
		c.from = c.recent[over-1].index
		for over < len(c.recent) && c.recent[over].index == c.from {
			over++
		}
		c.recent = append(c.recent[:0], c.recent[over:]...)
	}
}

// Get returns the cached matches for a key, and the slots that changed after the matches were
// computed. ok is false if the filter must be evaluated anew.
func (c *Cache) Get(key string) (m *Matches, changed []uint32, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cheap == nil {
		return nil, nil, false
	}
	if m, ok = c.costly.Get(key); !ok {
		m, ok = c.cheap.Get(key)
	}
	if !ok || m.AsOf < c.from {
		return nil, nil, false
	}
	first := sort.Search(len(c.recent), func(i int) bool { return c.recent[i].index > m.AsOf })
	for _, change := range c.recent[first:] {
		changed = append(changed, change.slot)
	}
	return m, changed, true
}

// Put caches the matches of a filter. costly says that payloads were read to evaluate the filter.
// If this was true for the key before, it stays true.
func (c *Cache) Put(key string, m *Matches, costly bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cheap == nil {
		c.cheap, c.costly = newLRU[*Matches](filtersCached), newLRU[*Matches](filtersCached)
	}
	switch {
	case m.AsOf < c.from:
	case costly || c.costly.Contains(key):
		c.cheap.Remove(key)
		c.costly.Add(key, m)
	default:
		c.cheap.Add(key, m)
	}
}

// Spend notes the cost of a search that does without the matches of its filter. It returns true
// when such searches have together cost as much as the given price of the matches, and then counts
// from zero again. So only one of several concurrent searches evaluates the filter.
func (c *Cache) Spend(key string, cost, price int) (worthIt bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.spent == nil {
		c.spent = newLRU[int](filtersCached)
	}
	spent, _ := c.spent.Get(key)
	if spent += cost; spent >= price {
		c.spent.Remove(key)
		return true
	}
	c.spent.Add(key, spent)
	return false
}

func newLRU[T any](size int) *simplelru.LRU[string, T] {
	lru, err := simplelru.NewLRU[string, T](size, nil)
	if err != nil {
		panic(err) // NewLRU fails only for a size that is not positive
	}
	return lru
}
