package monitor

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
)

var start = time.Date(2026, 8, 4, 12, 0, 0, 0, time.UTC)

// note records a search that ended after the given time and took that many microseconds.
func note(l *SlowLog, after time.Duration, micros int) (kept bool) {
	ended := start.Add(after)
	l.Note(ended.Add(-time.Duration(micros)*time.Microsecond), ended, func() api.SlowSearch {
		kept = true
		return api.SlowSearch{Collection: "c"}
	})
	return kept
}

func took(searches []api.SlowSearch) (micros []int) {
	for _, s := range searches {
		micros = append(micros, int(s.TookMS*1000+0.5))
	}
	return micros
}

// TestSlowLogKeepsSlowest compares the list with all searches of a random hour.
func TestSlowLogKeepsSlowest(t *testing.T) {
	var l SlowLog
	random := rand.New(rand.NewPCG(1, 2))
	var all []int
	described := 0
	for i := range 50_000 {
		micros := 1 + random.IntN(1_000_000)
		all = append(all, micros)
		if note(&l, time.Duration(i)*time.Hour/50_000, micros) {
			described++
		}
	}
	slices.SortFunc(all, func(a, b int) int { return b - a })
	if got := took(l.Slowest(start.Add(time.Hour))); !slices.Equal(got, all[:SlowSearchesMax]) {
		t.Errorf("got %v, want %v", got, all[:SlowSearchesMax])
	}
	if described > 20_000 {
		t.Errorf("%d of %d searches were described", described, len(all))
	}
}

// TestSlowLogForgets checks that searches are forgotten after an hour, also if there are no new
// ones.
func TestSlowLogForgets(t *testing.T) {
	var l SlowLog
	note(&l, 0, 500)
	note(&l, 30*time.Minute, 300)
	f := func(after time.Duration, want ...int) {
		t.Helper()
		if got := took(l.Slowest(start.Add(after))); !slices.Equal(got, want) {
			t.Errorf("after %v: %v, want %v", after, got, want)
		}
	}
	f(time.Hour, 500, 300)
	f(time.Hour+2*period, 300)
	note(&l, 100*time.Hour, 7)
	f(100*time.Hour, 7)
	f(200 * time.Hour)
}

func TestSlowLogIsConcurrent(t *testing.T) {
	var l SlowLog
	var noting sync.WaitGroup
	for g := range 4 {
		noting.Go(func() {
			for i := range 1000 {
				note(&l, time.Duration(i)*time.Second, g*1000+i+1)
			}
		})
	}
	noting.Wait()
	if got := l.Slowest(start.Add(1000 * time.Second)); len(got) != SlowSearchesMax || got[0].TookMS != 4 {
		t.Errorf("%d searches, the slowest took %v ms", len(got), got[0].TookMS)
	}
}

// TestSlowLogNamesFilterFields checks that a search is described by the paths in its filters,
// without their values.
func TestSlowLogNamesFilterFields(t *testing.T) {
	parse := func(text string) *api.Filter {
		t.Helper()
		f, err := api.ParseFilter([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	q := api.Query{Filter: parse(`{"must": [{"key": "city", "match": {"value": "secret"}}, {"is_null": {"key": "gone"}},
			{"nested": {"key": "items", "filter": {"must": [{"key": "price", "range": {"lt": 77}}]}}},
			{"nested": {"key": "items[]", "filter": {"must": [{"key": "size", "range": {"lt": 77}}]}}}],
		"must_not": [{"should": [{"is_empty": {"key": "tags"}}, {"key": "city", "match": {"value": "secret"}}]}, {"has_id": [77]}],
		"min_should": {"conditions": [{"key": "deep", "match": {"value": "secret"}}], "min_count": 1}}`),
		Prefetch: []api.Query{{Filter: parse(`{"must": {"key": "other", "match": {"value": "secret"}}}`)}}}
	got := DescribeSearch("c", &q)
	if want := []string{"city", "deep", "gone", "items[].price", "items[].size", "other", "tags"}; !slices.Equal(got.Fields, want) {
		t.Errorf("fields %q, want %q", got.Fields, want)
	}
	if text := fmt.Sprintf("%+v", got); strings.Contains(text, "secret") || strings.Contains(text, "77") {
		t.Errorf("the description has values: %s", text)
	}
}

// BenchmarkFast measures what the log costs searches that are not slow.
func BenchmarkFast(b *testing.B) {
	var l SlowLog
	now := time.Now()
	for i := range SlowSearchesMax {
		l.Note(now.Add(-time.Hour), now.Add(time.Duration(i)), func() api.SlowSearch { return api.SlowSearch{} })
	}
	for b.Loop() {
		l.Note(now, now, func() api.SlowSearch { panic("not slow") })
	}
}
