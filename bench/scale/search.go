package scale

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/bench/meter"
	"github.com/vectord/vectord/internal/rest"
)

// A subset is a family of filters. The filter with the number i matches the rows for which contains
// returns true.
type subset struct {
	condition func(i int) string // as JSON; nil: no filter
	contains  func(i, row int) bool
	judgedMax int // queries whose true neighbors are known
	hitsMax   int // true neighbors of each
}

// Indexes of subsets.
const (
	allPoints = iota
	oneTenant
	fiveYears
	nearlyAll
)

var subsets = [...]subset{
	allPoints: {judgedMax: judgedMax, hitsMax: 100, contains: func(int, int) bool { return true }},
	oneTenant: {judgedMax: judgedMax, hitsMax: 10,
		condition: func(i int) string { return fmt.Sprintf(`{"key":"tenant","match":{"value":"t%d"}}`, i%tenants) },
		contains:  func(i, row int) bool { return tenantOf(row) == i%tenants }},
	fiveYears: {judgedMax: judgedMax, hitsMax: 10,
		condition: func(i int) string {
			return fmt.Sprintf(`{"key":"year","range":{"gte":%d,"lt":%d}}`, since(i), since(i)+5)
		},
		contains: func(i, row int) bool { return yearOf(row) >= since(i) && yearOf(row) < since(i)+5 }},
	// Few queries, because a server may read all payloads for each.
	nearlyAll: {judgedMax: 5, hitsMax: 10,
		condition: func(i int) string { return fmt.Sprintf(`{"key":"n","range":{"gt":%d}}`, i) },
		contains:  func(i, row int) bool { return row > i }},
}

// since returns the first year of a filter of fiveYears.
func since(i int) int { return firstYear + i%(years-5) }

// A kind is a kind of search.
type kind struct {
	name    string
	subset  int
	hits    int
	idsOnly bool
	byCodes bool // without rescoring
	rarity  int  // a step has Benchmark.Searches / rarity searches
	cold    bool // the files are evicted from the page cache first
}

// The names of searches to which the report refers.
const (
	searchStep = "search with payloads"
	coldStep   = "cold search"
)

// warmKinds are the searches that are measured at every size.
var warmKinds = []kind{
	{name: searchStep, hits: 10, rarity: 1},
	{name: "search, ids only", hits: 10, idsOnly: true, rarity: 1},
	{name: "ids without rescoring", hits: 10, idsOnly: true, byCodes: true, rarity: 1},
	{name: "100 hits with payloads", hits: 100, rarity: 10},
	{name: "one tenant", subset: oneTenant, hits: 10, rarity: 3},
	{name: "a fifth of the points", subset: fiveYears, hits: 10, rarity: 10},
	{name: "a new filter without an index", subset: nearlyAll, hits: 10, rarity: 600},
}

// query returns a query of this kind, with the filter that has the number i.
func (k *kind) query(vector []float32, i int) (q api.Query, err error) {
	q = api.Query{Nearest: &api.Example{Vector: api.Dense(vector)}, Limit: k.hits}
	q.Select.Payload, q.Params.Quantization.ByCodes = !k.idsOnly, k.byCodes
	if condition := subsets[k.subset].condition; condition != nil {
		q.Filter, err = api.ParseFilter([]byte(`{"must":[` + condition(i) + `]}`))
	}
	return q, err
}

// search measures searches of one kind. The queries for the recall also warm the server up, so for
// cold searches they come last.
func (r *runner) search(ctx context.Context, k kind) {
	prepare := meter.Preload
	if k.cold {
		prepare = meter.Evict
	}
	err := prepare(r.Dir) // before the step, whose time is only for the searches
	r.step(ctx, k.name, func(step *Step) error {
		s := &Searches{Count: max(1, r.Searches/k.rarity)}
		if err == nil && !k.cold {
			s.Recall, err = r.recall(ctx, &k)
		}
		if err == nil {
			err = r.clock(ctx, &k, s)
		}
		if err == nil && k.cold {
			s.Recall, err = r.recall(ctx, &k)
		}
		if err == nil {
			step.Searches = s
		}
		return err
	})
}

// recall returns the share of the true neighbors that searches find.
func (r *runner) recall(ctx context.Context, k *kind) (float64, error) {
	found, wanted := 0, 0
	for i := range r.truth.nearest[k.subset] {
		q, err := k.query(r.truth.queries.At(i), i)
		if err != nil {
			return 0, err
		}
		hits, err := r.client.Points().Search(ctx, collection, q)
		if err != nil {
			return 0, err
		}
		f, w := r.truth.judge(k, i, hits)
		found, wanted = found+f, wanted+w
	}
	if wanted == 0 {
		return 1, nil
	}
	return float64(found) / float64(wanted), nil
}

// clock sends s.Count searches one after the other, and fills in what they cost. The server has
// seen none of the vectors before.
func (r *runner) clock(ctx context.Context, k *kind, s *Searches) error {
	before, err := meter.UsageOf(r.process)
	if err != nil {
		return err
	}
	took := make([]time.Duration, s.Count)
	for i := range took {
		r.asked++
		r.filters[k.subset]++
		q, err := k.query(r.corpus.query(judgedMax+r.asked), subsets[k.subset].judgedMax+r.filters[k.subset])
		if err != nil {
			return err
		}
		body, err := rest.MarshalQuery(&q)
		if err != nil {
			return err
		}
		begin := time.Now()
		if err := r.client.Do(ctx, http.MethodPost, collectionPath+"/points/query", body, nil); err != nil {
			return err
		}
		took[i] = time.Since(begin)
	}
	after, err := meter.UsageOf(r.process)
	s.Latency = bench.LatencyOf(took)
	s.CPU = float64((after.CPU - before.CPU).Microseconds()) / float64(s.Count)
	s.Read = (after.Read - before.Read) / int64(s.Count)
	return err
}
