package monitor

import (
	"cmp"
	"container/heap"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
)

const (
	// SlowSearchesMax is how many searches are remembered.
	SlowSearchesMax = 200

	// period is how long searches compete with each other for a place in the list. periods of them
	// are kept, and the current one, so that the list covers at least an hour.
	period  = 5 * time.Minute
	periods = 12
)

// SlowLog remembers the slowest searches. Its zero value is ready, and any goroutine may call its
// methods.
//
// Almost all searches are faster than those that are remembered. For these, Note only reads two
// numbers.
type SlowLog struct {
	least atomic.Int64 // searches that took less, in nanoseconds, are not remembered
	ends  atomic.Int64 // when the current period ends, in nanoseconds since the Unix epoch

	mu      sync.Mutex // guards the fields below
	current slowest
	past    [periods]slowest // the latest period first
}

// slowest is a heap of searches, the fastest of them first.
type slowest []api.SlowSearch

// Len implements heap.Interface, like the next four methods.
func (s slowest) Len() int { return len(s) }

// Less orders by duration.
func (s slowest) Less(i, j int) bool { return s[i].TookMS < s[j].TookMS }

// Swap swaps two searches.
func (s slowest) Swap(i, j int) { s[i], s[j] = s[j], s[i] }

// Push adds a search at the end.
func (s *slowest) Push(x any) { *s = append(*s, x.(api.SlowSearch)) }

// Pop removes the search at the end.
func (s *slowest) Pop() any {
	last := (*s)[len(*s)-1]
	*s = (*s)[:len(*s)-1]
	return last
}

// Note remembers a search if it is one of the slowest. Only then it calls the function describe.
func (l *SlowLog) Note(began, ended time.Time, describe func() api.SlowSearch) {
	took, now := ended.Sub(began), ended.UnixNano()
	if int64(took) < l.least.Load() && now < l.ends.Load() {
		return
	}
	s := describe()
	s.At, s.TookMS = api.Timestamp(ended.UnixMilli()), math.Round(took.Seconds()*1e6)/1e3
	l.mu.Lock()
	defer l.mu.Unlock()
	l.turn(now)
	heap.Push(&l.current, s)
	if len(l.current) > SlowSearchesMax {
		heap.Pop(&l.current)
	}
	if len(l.current) == SlowSearchesMax {
		l.least.Store(int64(l.current[0].TookMS * 1e6))
	}
}

// turn begins a new period if the current one has ended.
func (l *SlowLog) turn(now int64) {
	ends := l.ends.Load()
	if now < ends {
		return
	}
	passed := 1 + (now-ends)/int64(period)
	for range min(passed, periods+1) {
		copy(l.past[1:], l.past[:])
		l.past[0], l.current = l.current, nil
	}
	l.least.Store(0)
	l.ends.Store(ends + passed*int64(period))
}

// Clear forgets all searches.
func (l *SlowLog) Clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current, l.past = nil, [periods]slowest{}
	l.least.Store(0)
}

// Slowest returns the remembered searches, the slowest first.
func (l *SlowLog) Slowest(now time.Time) []api.SlowSearch {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.turn(now.UnixNano())
	all := slices.Concat(append([]slowest{l.current}, l.past[:]...)...)
	slices.SortFunc(all, func(a, b api.SlowSearch) int {
		return cmp.Or(cmp.Compare(b.TookMS, a.TookMS), cmp.Compare(b.At, a.At))
	})
	return all[:min(len(all), SlowSearchesMax)]
}

// DescribeSearch describes a query, without its duration and its hits.
func DescribeSearch(collection string, q *api.Query) api.SlowSearch {
	s := api.SlowSearch{Collection: collection, Limit: q.Limit, Using: q.Using, Prefetches: len(q.Prefetch),
		Fields: FilterFields(q)}
	if q.Explain != nil {
		s.Explanation = *q.Explain
	}
	return s
}

// FilterFields returns the payload paths in the filters of a query and of its prefetches, sorted.
func FilterFields(q *api.Query) []string {
	paths := appendQuery(nil, q)
	slices.Sort(paths)
	return slices.Compact(paths)
}

func appendQuery(paths []string, q *api.Query) []string {
	paths = appendFilter(paths, "", q.Filter)
	for i := range q.Prefetch {
		paths = appendQuery(paths, &q.Prefetch[i])
	}
	return paths
}

// appendFilter appends the paths in a filter. In a nested filter, within is the path of its array.
func appendFilter(paths []string, within string, f *api.Filter) []string {
	if f == nil {
		return paths
	}
	lists := [][]api.Condition{f.Must, f.Should, f.MustNot}
	if f.MinShould != nil {
		lists = append(lists, f.MinShould.Conditions)
	}
	for _, list := range lists {
		for _, c := range list {
			switch {
			case c.Filter != nil:
				paths = appendFilter(paths, within, c.Filter)
			case c.Nested != nil:
				paths = appendFilter(paths, within+strings.TrimSuffix(c.Nested.Key, "[]")+"[].", c.Nested.Filter)
			case c.Field != nil:
				paths = append(paths, within+c.Field.Key)
			case c.IsEmpty+c.IsNull != "":
				paths = append(paths, within+c.IsEmpty+c.IsNull)
			}
		}
	}
	return paths
}
