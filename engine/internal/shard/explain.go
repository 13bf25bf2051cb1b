package shard

import (
	"slices"
	"sync"

	"github.com/vectord/vectord/api"
)

// Explainer collects the explanation of a query from its parts, which run concurrently. Its methods
// do nothing if it is nil.
type Explainer struct {
	mu sync.Mutex
	To *api.Explanation // guarded by mu
}

// Add adds the work of one search in one shard.
func (x *Explainer) Add(part api.Explanation) {
	if x == nil {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.To.Plans = append(x.To.Plans, part.Plans...)
	slices.Sort(x.To.Plans)
	x.To.Matching += part.Matching
	x.To.Candidates += part.Candidates
	x.To.Visited += part.Visited
	x.To.Exact = x.To.Exact && part.Exact
}

// This method adds the result of a shard in which no point matches.
func (x *Explainer) nothing() { x.Add(api.Explanation{Plans: []string{"none"}, Exact: true}) }

// Compared counts n more candidates, for comparisons after the shards were searched.
func (x *Explainer) Compared(n int) {
	if x == nil {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.To.Candidates += n
}
