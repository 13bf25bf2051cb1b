package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/table"
)

const (
	// ServeConcurrencyMax limits the connections of a benchmark.
	ServeConcurrencyMax = 4096

	// rateMax limits the requests per second of an open loop. With more, the result would only show
	// how fast the benchmark itself is.
	rateMax = 1_000_000

	// requestTimeout is the timeout of a request. A request without a response counts as an error.
	requestTimeout = 30 * time.Second

	responseBytesMax = 16 << 20

	// exactQueries limits the number of queries for the recall if the server has to find the true
	// neighbors itself. The server compares each of these queries with every point.
	exactQueries = 100
)

// Serve measures the searches of a running server over HTTP.
type Serve struct {
	URL         string
	APIKey      string
	Collection  string
	Queries     *table.Vectors
	Truth       [][]int32 // IDs of the nearest neighbors of each query; if nil, the server computes some of them
	K           int
	Ef          int   // 0: that of the collection
	Concurrency []int // numbers of connections; each is measured separately
	Duration    time.Duration

	// Rate, if not 0, makes the loop an open one: it starts this many requests per second, even if
	// earlier ones are not answered yet. The latency of a request counts from its planned start. If
	// a server stalls, the latencies therefore include the time for which requests had to wait. If
	// Rate is 0, each connection sends its next request when the previous one is answered.
	Rate float64
}

// ServeReport is the result of Serve.
type ServeReport struct {
	URL        string     `json:"url"`
	Collection string     `json:"collection"`
	K          int        `json:"k"`
	Ef         int        `json:"ef"`
	Recall     float64    `json:"recall"`
	Rate       float64    `json:"rate"` // planned requests per second; 0: closed loop
	Rows       []ServeRow `json:"rows"`
}

// ServeRow is the result for one number of connections. The latencies are measured by the client.
type ServeRow struct {
	Concurrency int     `json:"concurrency"`
	Requests    int64   `json:"requests"` // successful requests
	Errors      int64   `json:"errors"`
	QPS         float64 `json:"qps"`
	Latency
	P999 float64 `json:"p999_us"`
	Max  float64 `json:"max_us"`
}

// Validate returns an error if a setting is out of its range.
func (s *Serve) Validate() error {
	switch {
	case s.K < 1 || s.K > api.MaxLimit:
		return fmt.Errorf("k: %d invalid, must be from 1 to %d", s.K, api.MaxLimit)
	case s.Ef < 0 || s.Ef > api.MaxEf:
		return fmt.Errorf("ef: %d invalid, must be from 0 to %d", s.Ef, api.MaxEf)
	case s.Duration <= 0:
		return fmt.Errorf("duration: %v invalid, must be positive", s.Duration)
	case !(s.Rate >= 0 && s.Rate <= rateMax):
		return fmt.Errorf("rate: %v invalid, must be from 0 to %d", s.Rate, rateMax)
	case len(s.Concurrency) == 0:
		return errors.New("concurrency: none given")
	}
	for _, n := range s.Concurrency {
		if n < 1 || n > ServeConcurrencyMax {
			return fmt.Errorf("concurrency: %d invalid, must be from 1 to %d", n, ServeConcurrencyMax)
		}
	}
	return nil
}

// Run runs the benchmark. It first measures the recall and then the speed. For the recall it sends
// each query once; if Truth is nil, it sends at most a hundred of them. progress is called with
// each step. If ctx ends, Run returns its error.
func (s *Serve) Run(ctx context.Context, progress func(step string)) (ServeReport, error) {
	if err := s.Validate(); err != nil {
		return ServeReport{}, err
	}
	c, err := client.New(s.URL, client.Options{APIKey: s.APIKey})
	if err != nil {
		return ServeReport{}, err
	}
	report := ServeReport{URL: s.URL, Collection: s.Collection, K: s.K, Ef: s.Ef, Rate: s.Rate}
	progress("measuring the recall")
	if report.Recall, err = s.recall(ctx, c); err != nil {
		return report, err
	}
	requests, err := s.prepare()
	if err != nil {
		return report, err
	}
	for _, n := range s.Concurrency {
		progress(fmt.Sprintf("%d connections for %v", n, s.Duration))
		row, err := requests.Measure(ctx, s.Duration, s.Rate, n)
		if err != nil {
			return report, err
		}
		report.Rows = append(report.Rows, row)
	}
	return report, nil
}

// recall sends queries once and compares the responses with the true neighbors.
func (s *Serve) recall(ctx context.Context, c *client.Client) (float64, error) {
	info, err := c.Collections().Info(ctx, s.Collection)
	if err != nil {
		return 0, err
	}
	if s.Truth != nil && len(s.Truth) < s.Queries.Len() {
		return 0, fmt.Errorf("the truth has %d rows for %d queries", len(s.Truth), s.Queries.Len())
	}
	distance := info.Config.Params.Vectors[""].Distance
	right, wanted := 0, 0
	stride := 1
	// Choose queries from the whole file, because the first ones may be easier than the last ones.
	if s.Truth == nil {
		stride = (s.Queries.Len() + exactQueries - 1) / exactQueries
	}
	for i := 0; i < s.Queries.Len(); i += stride {
		q := api.Query{Nearest: api.Near(s.Queries.At(i)), Limit: s.K, Params: api.SearchParams{HNSWEf: s.Ef}}
		hits, err := c.Points().Search(ctx, s.Collection, q)
		if err != nil {
			return 0, err
		}
		if s.Truth != nil {
			if len(s.Truth[i]) < s.K {
				return 0, fmt.Errorf("the truth of query %d has %d neighbors, recall@%d needs %d", i, len(s.Truth[i]), s.K, s.K)
			}
			right += countIDs(hits, s.Truth[i][:s.K])
			wanted += s.K
			continue
		}
		q.Params = api.SearchParams{Exact: true}
		exact, err := c.Points().Search(ctx, s.Collection, q)
		if err != nil {
			return 0, err
		}
		if len(exact) == 0 {
			return 0, fmt.Errorf("collection %q is empty", s.Collection)
		}
		last := exact[len(exact)-1].Score
		for _, h := range hits {
			if !distance.Nearer(last, h.Score) {
				right++
			}
		}
		wanted += len(exact)
	}
	return float64(right) / float64(wanted), nil
}

// countIDs returns the number of hits that have one of the IDs.
func countIDs(hits []api.Hit, ids []int32) (n int) {
	set := make(map[api.PointID]bool, len(ids))
	for _, id := range ids {
		set[api.NumberID(uint64(id))] = true
	}
	for _, h := range hits {
		if set[h.ID] {
			n++
		}
	}
	return n
}

// Requests contains encoded requests, so that nothing has to be encoded during the measurement.
type Requests struct {
	server  *url.URL
	encoded [][]byte
	check   func(response []byte) error // checks a response with status 200; nil: all are valid
}

// NewRequests encodes a POST request to an endpoint for each body. check returns an error if a
// response with status 200 is a failure.
func NewRequests(endpoint string, header http.Header, bodies [][]byte, check func(response []byte) error) (*Requests, error) {
	server, err := url.Parse(endpoint)
	if err != nil {
		return nil, err
	}

	r := &Requests{server: server, check: check}
	for _, body := range bodies {
		request, err := encodeRequest(http.MethodPost, endpoint, header, body)
		if err != nil {
			return nil, err
		}
		r.encoded = append(r.encoded, request)
	}
	return r, nil
}

func (s *Serve) prepare() (*Requests, error) {
	server, err := url.Parse(s.URL)
	if err != nil {
		return nil, err
	}
	r := &Requests{server: server}
	for i := range s.Queries.Len() {
		body, err := client.AppendQuery(nil,
			api.Query{Nearest: api.Near(s.Queries.At(i)), Limit: s.K, Params: api.SearchParams{HNSWEf: s.Ef}})
		if err != nil {
			return nil, err
		}
		request, err := encodePointRequest(http.MethodPost, s.URL, s.Collection, "/query", s.APIKey, body)
		if err != nil {
			return nil, err
		}
		r.encoded = append(r.encoded, request)
	}
	return r, nil
}

// Measure sends requests over the given number of connections for the given duration. The parameter
// rate has the same meaning as Serve.Rate.
func (r *Requests) Measure(ctx context.Context, duration time.Duration, rate float64,
	connections int) (ServeRow, error) {
	got, err := loop{connections: connections, duration: duration, rate: rate}.run(ctx, r)
	if err == nil {
		err = got.usable()
	}
	if err != nil {
		return ServeRow{}, err
	}
	return got.row(connections), nil
}

// loop says how requests are sent. After the last one, it starts again with the first. The field
// rate has the same meaning as Serve.Rate.
type loop struct {
	connections int
	duration    time.Duration
	rate        float64
}

// outcome is the result of a loop.
type outcome struct {
	histogram *hdrhistogram.Histogram // latencies of the successful requests
	errors    int64
	first     error // nil if all requests succeeded
	seconds   float64
}

// run sends the requests. It returns an error if ctx ends, but not if requests fail.
func (l loop) run(ctx context.Context, r *Requests) (outcome, error) {
	var next, failed atomic.Int64
	var firstError atomic.Pointer[error]
	histograms := make([]*hdrhistogram.Histogram, l.connections)
	var callers sync.WaitGroup
	begin := time.Now()
	end := begin.Add(l.duration)
	for i := range histograms {
		h := newHistogram()
		histograms[i] = h
		callers.Go(func() {
			c := caller{server: r.server}
			defer c.close()
			var response bytes.Buffer
			for ctx.Err() == nil {
				n := next.Add(1) - 1
				start := time.Now()
				// Each request has a planned time. If this time has already passed, the request is
				// late.
				if l.rate > 0 {
					start = begin.Add(time.Duration(float64(n) / l.rate * float64(time.Second)))
				}
				if n > 0 && !start.Before(end) { // at least one request
					return
				}
				if !SleepUntil(ctx, start) {
					return
				}
				if err := r.send(ctx, &c, r.encoded[n%int64(len(r.encoded))], &response); err != nil {
					if ctx.Err() == nil {
						failed.Add(1)
						firstError.CompareAndSwap(nil, &err)
					}
					continue
				}
				record(h, time.Since(start))
			}
		})
	}
	callers.Wait()
	if ctx.Err() != nil {
		return outcome{}, ctx.Err()
	}
	all := outcome{histogram: newHistogram(), errors: failed.Load(), seconds: time.Since(begin).Seconds()}
	for _, h := range histograms {
		all.histogram.Merge(h)
	}
	if err := firstError.Load(); err != nil {
		all.first = *err
	}
	return all, nil
}

// usable returns an error if all requests failed.
func (o *outcome) usable() error {
	if o.histogram.TotalCount() == 0 && o.first != nil {
		return fmt.Errorf("no request succeeded, the first failed with: %w", o.first)
	}
	return nil
}

func (o *outcome) row(connections int) ServeRow {
	n := o.histogram.TotalCount()
	return ServeRow{Concurrency: connections, Requests: n, Errors: o.errors, QPS: float64(n) / o.seconds,
		Latency: latencyOfHistogram(o.histogram), P999: float64(o.histogram.ValueAtPercentile(99.9)),
		Max: float64(o.histogram.Max())}
}

// SleepUntil waits until t, or returns immediately if t has passed. It returns false if ctx has
// ended.
func SleepUntil(ctx context.Context, t time.Time) bool {
	d := time.Until(t)
	if d <= 0 {
		return ctx.Err() == nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// send sends one request, and replaces the contents of response by the body that it gets.
func (r *Requests) send(ctx context.Context, c *caller, request []byte, response *bytes.Buffer) error {
	response.Reset()
	resp, err := c.call(ctx, time.Now().Add(requestTimeout), request, response)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("server answered %d: %.200s", resp.StatusCode, response.Bytes())
	}
	if r.check != nil {
		return r.check(response.Bytes())
	}
	return nil
}

// WriteTable prints the report as a table.
func (r *ServeReport) WriteTable(w io.Writer) error {
	loop := "closed loop"
	if r.Rate > 0 {
		loop = fmt.Sprintf("open loop at %g requests/s", r.Rate)
	}
	ef := "default"
	if r.Ef > 0 {
		ef = strconv.Itoa(r.Ef)
	}
	fmt.Fprintf(w, "%s · collection %s · k %d · ef %s · recall %.4f · %s\n\n", r.URL, r.Collection, r.K, ef, r.Recall,
		loop)
	rows := make([][]string, len(r.Rows))
	for i, row := range r.Rows {
		rows[i] = append([]string{strconv.Itoa(row.Concurrency)}, row.cells()...)
	}
	return Table(w, append([]string{"connections", "queries/s"}, serveHeader...), rows)
}

// serveHeader contains the headings for the results of cells, without the first one.
var serveHeader = append(slices.Clone(latencyHeader), "p99.9 µs", "max µs", "requests", "errors")

func (r *ServeRow) cells() []string {
	cells := append([]string{fmt.Sprintf("%.0f", r.QPS)}, r.Latency.cells()...)
	return append(cells, fmt.Sprintf("%.0f", r.P999), fmt.Sprintf("%.0f", r.Max), strconv.FormatInt(r.Requests, 10),
		strconv.FormatInt(r.Errors, 10))
}
