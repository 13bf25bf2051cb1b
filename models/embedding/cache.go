package embedding

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
)

// CacheOptions limit a cache.
type CacheOptions struct {
	Entries int           // maximum number of texts; 0: 20,000
	Bytes   int           // maximum size of texts, vectors and overhead; 0: 64 MiB
	TTL     time.Duration // how long a vector is valid; 0: no limit
}

// cacheEntryBytes is the overhead of an entry: an element of a map and one of a list.
const cacheEntryBytes = 200

// Cache keeps the vectors of the most recently used texts. If several callers need the same text at
// the same time, it is embedded only once. Its results are those of the Embedder behind it.
type Cache struct {
	behind  Embedder
	options CacheOptions

	mu      sync.Mutex // guards the fields below
	entries *simplelru.LRU[string, cacheEntry]
	flights map[flightKey]*flight // texts that are being embedded right now
	stats   CacheStats
}

type cacheEntry struct {
	vector []float32
	until  time.Time // zero: no limit
}

// flightKey keeps a query from waiting for a write with the same text, which may be far back in the
// encoder's queue.
type flightKey struct {
	text  string
	query bool
}

// flight is a text that is being embedded. vector and err are set before done is closed.
type flight struct {
	done   chan struct{}
	vector []float32
	err    error
}

// CacheStats count the texts that a cache has handled since it was created, and describe its
// contents.
type CacheStats struct {
	Hits, Misses uint64
	Joined       uint64 // neither a hit nor a miss: the text was already being embedded, or occurs twice in one call
	Evictions    uint64 // to stay within Entries and Bytes
	Entries      int
	Bytes        int
}

// NewCache returns a cache for an Embedder.
func NewCache(behind Embedder, options CacheOptions) (*Cache, error) {
	options.Entries = cmp.Or(options.Entries, 20_000)
	options.Bytes = cmp.Or(options.Bytes, 64<<20)
	if options.Entries < 0 || options.Bytes < 0 || options.TTL < 0 {
		return nil, api.Errorf(api.KindInvalid,
			"embedding cache: %d entries, %d bytes and %v to live must not be negative",
			options.Entries, options.Bytes, options.TTL)
	}
	c := &Cache{behind: behind, options: options, flights: make(map[flightKey]*flight)}
	var err error
	c.entries, err = simplelru.NewLRU(options.Entries,
		func(text string, e cacheEntry) { c.stats.Bytes -= entryBytes(text, e.vector) })
	return c, err
}

func entryBytes(text string, vector []float32) int {
	return len(text) + 4*len(vector) + cacheEntryBytes
}

// Name returns the name of the model behind the cache.
func (c *Cache) Name() string { return c.behind.Name() }

// Dim returns the number of components.
func (c *Cache) Dim() int { return c.behind.Dim() }

// Stats returns the current statistics.
func (c *Cache) Stats() CacheStats {
	c.mu.Lock()
	defer c.mu.Unlock()
	stats := c.stats
	stats.Entries = c.entries.Len()
	return stats
}

// Embed returns the vectors of texts. They are shared, so callers must not change them. If texts
// are neither in the cache nor being embedded, Embed sends them to the Embedder in one call,
// without duplicates. A call can fail for a reason that concerns only itself, such as an invalid
// text or the end of its context. Then other callers that wait for the vectors of this call do not
// fail, but try again. The cache keeps the vectors that a failed call has finished, so that a retry
// makes progress.
func (c *Cache) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	vectors := make([][]float32, len(texts))
	for {
		own, err := c.round(ctx, texts, vectors)
		if err == nil {
			return vectors, nil
		}
		if own || ctx.Err() != nil || !ofThatCallOnly(err) {
			return nil, err
		}
	}
}

// ofThatCallOnly reports whether an error concerns only the call that failed. Other errors concern
// the model, and would also fail the next call.
func ofThatCallOnly(err error) bool {
	switch api.KindOf(err) {
	case api.KindTimeout, api.KindUnprocessable, api.KindTooLarge:
		return true
	}
	return errors.As(err, new(notAdmitted))
}

// round fills in the missing vectors. If it returns an error, the result own says where the error
// comes from. If own is true, this round has called the Embedder, and this call failed. Otherwise
// the round was waiting for the call of another caller. If that call failed for a reason that
// concerns only itself, Embed starts another round.
func (c *Cache) round(ctx context.Context, texts []string, vectors [][]float32) (own bool, err error) {
	var (
		mine    []string
		indexes []int     // for each text in mine: its index in texts
		flown   []*flight // for each text in mine: its flight
		waiting = make(map[int]*flight)
	)
	c.mu.Lock()
	now, query := time.Now(), admission.IsQuery(ctx)
	for i, text := range texts {
		if vectors[i] != nil {
			continue
		}
		if v := c.get(text, now); v != nil {
			vectors[i] = v
			c.stats.Hits++
			continue
		}
		key := flightKey{text, query}
		f := c.flights[key]
		if f == nil {
			f = &flight{done: make(chan struct{})}
			c.flights[key] = f
			mine, indexes, flown = append(mine, text), append(indexes, i), append(flown, f)
			c.stats.Misses++
		} else {
			c.stats.Joined++
		}
		waiting[i] = f
	}
	c.mu.Unlock()
	if len(mine) > 0 {
		err := c.fly(ctx, mine, flown)
		var about *TextError
		if errors.As(err, &about) {
			err = &TextError{indexes[about.Index], about.Err}
		}
		if err != nil {
			return true, err
		}
	}
	for i, f := range waiting {
		select {
		case <-f.done:
		case <-ctx.Done():
			return false, ctx.Err()
		}
		if f.err != nil {
			return false, f.err
		}
		vectors[i] = f.vector
	}
	return false, nil
}

// get returns the vector of a text, or nil if the cache has no valid one. The caller holds c.mu.
func (c *Cache) get(text string, now time.Time) []float32 {
	e, ok := c.entries.Get(text)
	if !ok {
		return nil
	}
	if !e.until.IsZero() && !now.Before(e.until) {
		c.entries.Remove(text)
		return nil
	}
	return e.vector
}

// fly calls the Embedder and passes the result to all callers that wait for the texts. If the
// Embedder panics, these callers get an error.
func (c *Cache) fly(ctx context.Context, texts []string, flights []*flight) error {
	var vectors [][]float32
	err := api.Errorf(api.KindInternal, "model %q ended without an answer", c.behind.Name())
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		for i, text := range texts {
			delete(c.flights, flightKey{text, admission.IsQuery(ctx)})
			if len(vectors) == len(texts) && vectors[i] != nil {
				flights[i].vector = vectors[i]
				c.add(text, vectors[i])
			} else {
				flights[i].err = err
			}
			close(flights[i].done)
		}
	}()
	vectors, err = c.behind.Embed(ctx, texts)
	if err == nil && len(vectors) != len(texts) {
		err = api.Errorf(api.KindInternal, "model %q made %d vectors of %d texts",
			c.behind.Name(), len(vectors), len(texts))
	}
	return err
}

// add adds a vector. To make room, it evicts the least recently used vectors. The caller holds
// c.mu.
func (c *Cache) add(text string, vector []float32) {
	size := entryBytes(text, vector)
	if size > c.options.Bytes {
		return
	}
	e := cacheEntry{vector: vector}
	if c.options.TTL > 0 {
		e.until = time.Now().Add(c.options.TTL)
	}
	c.entries.Remove(text) // a query and a write may both have embedded it
	c.stats.Bytes += size
	if c.entries.Add(strings.Clone(text), e) { // text may share the memory of a request's body
		c.stats.Evictions++
	}
	for c.stats.Bytes > c.options.Bytes {
		c.entries.RemoveOldest()
		c.stats.Evictions++
	}
}
