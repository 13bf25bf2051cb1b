package bench

import (
	"encoding/json"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/test/standin"
)

func TestIngest(t *testing.T) {
	s, server := standin.New(t)
	g := Ingest{Client: standin.NewClient(t, server.URL), URL: server.URL, Collection: "c", Base: &standin.Rows{N: 50},
		Metric: api.Euclid, Batch: 8, Concurrency: 2}
	report, err := g.Run(t.Context())
	if err != nil || report.Points != 50 || report.Batches != 7 || len(s.Points) != 50 || s.Dim != 2 ||
		!(report.PointRate > 0) {
		t.Errorf("%+v, %v, %d points", report, err, len(s.Points))
	}
	if _, err := g.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "empty") {
		t.Errorf("an empty data set: %v", err)
	}
}

func TestServeClosedLoop(t *testing.T) {
	st, server := standin.New(t)
	l := importer.Load{Client: standin.NewClient(t, server.URL), Collection: "c", Batch: 100, Concurrency: 1}
	st.Dim = 2
	if _, err := l.Run(t.Context(), &standin.Rows{N: 100}); err != nil {
		t.Fatal(err)
	}
	s := Serve{URL: server.URL, Collection: "c", Queries: vectorsOf(10.25, 50.25), K: 4, Concurrency: []int{1, 3},
		Duration: 50 * time.Millisecond}
	f := func(name string, truth [][]int32, want float64) {
		t.Helper()
		s.Truth = truth
		report, err := s.Run(t.Context(), func(string) {})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if report.Recall != want || len(report.Rows) != 2 {
			t.Errorf("%s: recall %v, want %v", name, report.Recall, want)
		}
		for i, row := range report.Rows {
			if row.Concurrency != s.Concurrency[i] || row.Requests == 0 || row.Errors != 0 || !(row.QPS > 0) ||
				row.P50 > row.P99 || row.P99 > row.P999 || row.P999 > row.Max {
				t.Errorf("%s: row %+v", name, row)
			}
		}
	}
	// The fake server leaves out the nearest point, so three of four are found.
	f("exact search as truth", nil, 0.75)
	f("truth given", [][]int32{{10, 11, 9, 12}, {50, 51, 49, 52}}, 0.75)
	f("longer truth, no hit for the second", [][]int32{{10, 11, 9, 12, 8}, {1, 2, 3, 4, 5}}, 0.375)

	refused := func(want string, change func(s *Serve)) {
		t.Helper()
		changed := s
		changed.Truth = nil
		change(&changed)
		if _, err := changed.Run(t.Context(), func(string) {}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q in it", err, want)
		}
	}
	refused("k: 0", func(s *Serve) { s.K = 0 })
	refused("ef: -1", func(s *Serve) { s.Ef = -1 })
	refused("duration", func(s *Serve) { s.Duration = 0 })
	refused("rate", func(s *Serve) { s.Rate = -1 })
	refused("concurrency: none", func(s *Serve) { s.Concurrency = nil })
	refused("concurrency: 0", func(s *Serve) { s.Concurrency = []int{0} })
	refused("truth has 1 rows for 2", func(s *Serve) { s.Truth = [][]int32{{1, 2, 3, 4}} })
	refused("has 2 neighbors", func(s *Serve) { s.Truth = [][]int32{{1, 2}, {3, 4}} })
	refused("404", func(s *Serve) { s.Collection = "d" })
}

// TestServeOpenLoop makes the server hang once. In an open loop, requests that were due in this
// time include their waiting time. A closed loop would only see one slow request.
func TestServeOpenLoop(t *testing.T) {
	const stall = 200 * time.Millisecond
	st, server := standin.New(t)
	st.Dim = 2
	st.Points[api.NumberID(0)] = []float32{0, 1}
	st.Points[api.NumberID(1)] = []float32{1, 1}
	s := Serve{URL: server.URL, Collection: "c", Queries: vectorsOf(0), K: 1, Concurrency: []int{1},
		Duration: 400 * time.Millisecond, Rate: 200}
	if err := s.Validate(); err != nil {
		t.Fatal(err)
	}
	requests, err := s.prepare()
	if err != nil {
		t.Fatal(err)
	}
	var once sync.Once
	st.Block = func() { once.Do(func() { time.Sleep(stall) }) }
	row, err := requests.Measure(t.Context(), s.Duration, s.Rate, 1)
	if err != nil {
		t.Fatal(err)
	}
	// 80 requests are due. 40 of them are due while the server hangs, and wait half of that time on
	// average.
	if row.Requests != 80 || row.Mean < float64(stall.Microseconds())/8 || row.P50 > row.P95 {
		t.Errorf("open loop: %+v", row)
	}
	st.Block = func() { time.Sleep(time.Millisecond) }
	s.Rate = 0
	if row, err = requests.Measure(t.Context(), s.Duration, s.Rate, 1); err != nil || row.Requests > 400 {
		t.Errorf("closed loop: %+v, %v", row, err)
	}
}

func TestServeAllRefused(t *testing.T) {
	_, server := standin.New(t)
	s := Serve{URL: server.URL, Collection: "c", Queries: vectorsOf(0), K: 1, Concurrency: []int{2},
		Duration: 20 * time.Millisecond}
	requests, err := s.prepare()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := requests.Measure(t.Context(), s.Duration, s.Rate, 2); err == nil ||
		!strings.Contains(err.Error(), "doesn't exist") {
		t.Errorf("error %v", err)
	}
}

func TestReportsAsJSON(t *testing.T) {
	f := func(report any, want ...string) {
		t.Helper()
		b, err := json.Marshal(report)
		if err != nil {
			t.Fatal(err)
		}
		for _, key := range want {
			if !strings.Contains(string(b), `"`+key+`":`) {
				t.Errorf("%s lacks %s", b, key)
			}
		}
	}
	f(ANNReport{Rows: []ANNRow{{}}}, "n", "dim", "metric", "codec", "build_seconds", "bytes_in_memory", "rows", "ef",
		"recall", "qps", "mean_us", "p50_us", "p95_us", "p99_us")
	f(ServeReport{Rows: []ServeRow{{}}}, "recall", "rows", "concurrency", "requests", "errors", "qps", "mean_us",
		"p99_us", "p999_us", "max_us")
	f(IngestReport{}, "points", "points_per_second", "p50_us", "p99_us")
}

// vectorsOf returns the vectors of rows with the given numbers.
func vectorsOf(numbers ...float32) *table.Vectors {
	v := &table.Vectors{Dim: 2}
	for _, x := range numbers {
		v.Data = append(v.Data, x, 1)
	}
	return v
}
