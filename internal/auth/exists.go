package auth

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
)

const (
	// A token may depend on the existence of a point. existsFor is how long the server remembers
	// whether the point exists. So after the point was deleted to revoke the token, the token may
	// still work for that time.
	existsFor = 5 * time.Second

	// existsWithin is the timeout of the search for such a point.
	existsWithin = time.Second

	// existsRest limits the work for fresh results: a result counts as fresh for so many times as
	// long as its search has taken.
	existsRest = 4

	// existsKept is the maximum number of results that the server remembers. Only somebody who can
	// sign tokens can cause new results.
	existsKept = 1024
)

// existsChecks checks whether the points on which tokens depend exist. It reuses each result until
// existsFor has passed.
type existsChecks struct {
	engine Engine

	mu      sync.Mutex // guards results
	results *simplelru.LRU[string, *existsResult]
}

// existsResult is a result of the engine.
type existsResult struct {
	turn   chan struct{} // guards the fields below; has capacity 1, and is full while a caller uses them
	at     time.Time     // zero until there is a result
	took   time.Duration
	exists bool
	err    error
}

func newExistsChecks(e Engine) *existsChecks {
	results, err := simplelru.NewLRU[string, *existsResult](existsKept, nil)
	if err != nil {
		panic(fmt.Sprintf("a cache of %d results: %v", existsKept, err))
	}
	return &existsChecks{engine: e, results: results}
}

// check reports whether the point that e requires exists. It asks the engine only if there is no
// result yet, or if existsFor has passed since the last result. It reuses errors in the same way,
// so that requests that wait for a slow check do not all repeat it. If fresh is set, it reuses a
// result only for a moment. It also returns the age of the result.
func (c *existsChecks) check(e *token.Exists, fresh bool) (exists bool, age time.Duration, err error) {
	question, err := json.Marshal(e)
	if err != nil {
		return false, 0, fmt.Errorf("value_exists of the token: %w", err)
	}
	a := c.result(string(question))
	a.turn <- struct{}{}
	defer func() { <-a.turn }()
	if age := time.Since(a.at); age >= existsFor || fresh && age >= existsRest*a.took {
		began := time.Now()
		a.exists, a.err = c.ask(e)
		a.at, a.took = time.Now(), time.Since(began)
	}
	return a.exists, time.Since(a.at), a.err
}

func (c *existsChecks) result(question string) *existsResult {
	c.mu.Lock()
	defer c.mu.Unlock()
	a, ok := c.results.Get(question)
	if !ok {
		a = &existsResult{turn: make(chan struct{}, 1)}
		c.results.Add(question, a)
	}
	return a
}

// ask asks the engine whether the point exists. If the token names an alias instead of a
// collection, the result is no.
func (c *existsChecks) ask(e *token.Exists) (bool, error) {
	filter, err := e.Filter()
	if err != nil {
		return false, err
	}
	if c.engine.ResolveAlias(e.Collection) != e.Collection {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), existsWithin)
	defer cancel()
	exists, err := c.engine.HasMatch(ctx, e.Collection, filter)
	switch api.KindOf(err) {
	case api.KindNotFound:
		return false, nil
	case api.KindTimeout:
		return false, api.Errorf(api.KindOverloaded,
			"value_exists of the token could not be checked within %v", existsWithin)
	}
	if err != nil {
		return false, fmt.Errorf("value_exists of the token: %w", err)
	}
	return exists, nil
}
