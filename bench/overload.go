package bench

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/dataset"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/internal/redirect"
)

const (
	// OverloadPointsMin is the number of points that the requests of Overload need.
	OverloadPointsMin = overloadBodies * overloadUpload
	// OverloadPointsMax limits the size of the collection.
	OverloadPointsMax = 10_000_000

	// overloadScroll is the number of points in a large page, and overloadUpload the number in an
	// upload.
	overloadScroll = 2000
	overloadUpload = 100

	// overloadBodies is the number of different bodies for each kind of request.
	overloadBodies = 200

	// overloadClientsMax limits the number of clients while the benchmark searches for the peak.
	overloadClientsMax = 32

	// overloadNear says which load counts as the peak: the first one that reaches this share of the
	// highest goodput.
	overloadNear = 0.9

	// The clients start one after the other during the first part of a load, which is
	// 1/overloadStart of its duration. If all clients sent their first request at the same time,
	// the highest latencies would only describe that moment.
	overloadStart = 5
)

// Overload measures how a server behaves when it gets more requests than it can handle. The clients
// send cheap searches, exact searches, large pages and uploads, in the order of overloadMix. Each
// client sends its next request when the previous one has ended. A request is good if it succeeds
// before the deadline. At the deadline, the client closes the connection.
//
// Goodput is the processor time that an idle server needs for the same good responses, divided by
// the processor time that the server has used. So other programs on the machine have little
// influence on it, and a server gains nothing by preferring one kind of request.
type Overload struct {
	Client     *client.Client
	URL        string
	APIKey     string
	Collection string
	Points     int // size of the collection, which is created if it is missing
	Dim        int
	Duration   time.Duration // of each load
	Deadline   time.Duration // of each request
	Rounds     int           // how often the overloads are compared with the peak and the idle server
	// PeakClients is the number of clients that the overloads multiply. 0: the benchmark looks for
	// the peak. The result of that depends on noise, because goodput hardly changes near the peak.
	PeakClients int
	// Impatient clients send the next request immediately after a refusal. Other clients wait for
	// as long as the refusal says.
	Impatient bool
	// Texts replaces the mix by overloadTextMix. The texts go to a second collection, whose name ends
	// with "-texts".
	Texts bool
}

// The kinds of requests.
const (
	overloadSearch = iota
	overloadExact
	overloadPage
	overloadWrite
	overloadTextSearch
	overloadTextWrite
	overloadKinds
)

var overloadNames = [overloadKinds]string{"search", "exact search", "page", "upload", "text search", "text upload"}

// overloadMix is the order of the requests. It is repeated.
var overloadMix = []int{
	overloadSearch, overloadSearch, overloadExact, overloadSearch, overloadSearch,
	overloadPage, overloadSearch, overloadSearch, overloadWrite, overloadSearch,
}

// overloadTextMix is the order of the requests that overload the encoder.
var overloadTextMix = []int{overloadSearch, overloadTextSearch, overloadTextWrite}

// mix returns the order of the requests.
func (o *Overload) mix() []int {
	if o.Texts {
		return overloadTextMix
	}
	return overloadMix
}

// distinct returns the kinds of a mix in ascending order.
func distinct(mix []int) []int { return slices.Compact(slices.Sorted(slices.Values(mix))) }

// overloadTimes says how many times the clients of the peak an overload has.
var overloadTimes = [...]int{4, 100}

// OverloadReport is the result of Overload.
type OverloadReport struct {
	URL        string          `json:"url"`
	Collection string          `json:"collection"`
	Points     int             `json:"points"`
	Dim        int             `json:"dim"`
	Deadline   float64         `json:"deadline_seconds"`
	Impatient  bool            `json:"impatient"`
	Idle       []OverloadKind  `json:"idle"`  // each kind alone, one request after the other
	Loads      []OverloadRow   `json:"loads"` // more and more clients, to find the peak
	Peak       int             `json:"peak"`  // index of the load with the highest goodput
	Rounds     []OverloadRound `json:"rounds"`
	Tenants    []TenantsRound  `json:"tenants"`
}

// OverloadRound contains loads that were measured one after the other. Only these can be compared,
// because uploads change the store, and the speed of a machine changes too.
type OverloadRound struct {
	Idle      OverloadKind                    `json:"idle"` // searches alone
	Peak      OverloadRow                     `json:"peak"`
	Overloads [len(overloadTimes)]OverloadRow `json:"overloads"`
}

// OverloadRow is the result for one number of clients.
type OverloadRow struct {
	Clients int            `json:"clients"`
	Goodput float64        `json:"goodput"`
	CPU     float64        `json:"cpu"`   // number of processors that the server has used, on average
	Kinds   []OverloadKind `json:"kinds"` // those that were sent; searches come first
}

// OverloadKind contains the results for one kind of request.
type OverloadKind struct {
	Name    string  `json:"name"`
	Good    int64   `json:"good"`    // successful before the deadline
	Refused int64   `json:"refused"` // answered with 429 or 503
	Late    int64   `json:"late"`    // given up at the deadline
	Failed  int64   `json:"failed"`
	Rate    float64 `json:"good_per_second"`
	Cost    float64 `json:"cpu_ms,omitempty"` // processor time per request on an idle server
	Latency         // latency of the good requests
	// Arrival is the latency until the responses have reached the client's machine. Unlike Latency, it
	// does not include how long the responses wait there until the client has a processor.
	Arrival Latency `json:"arrival"`
}

func (o *Overload) validate() error {
	switch {
	case o.Points < OverloadPointsMin || o.Points > OverloadPointsMax:
		return fmt.Errorf("points: %d invalid, must be from %d to %d", o.Points, OverloadPointsMin, OverloadPointsMax)
	case o.Dim < 1 || o.Dim > api.MaxDimension:
		return fmt.Errorf("dim: %d invalid, must be from 1 to %d", o.Dim, api.MaxDimension)
	case o.Duration <= 0:
		return fmt.Errorf("duration: %v invalid, must be positive", o.Duration)
	case o.Deadline < time.Second:
		return fmt.Errorf("deadline: %v invalid, must be a second or more", o.Deadline)
	case o.PeakClients < 0 || o.PeakClients > overloadClientsMax:
		return fmt.Errorf("peak clients: %d invalid, must be from 0 to %d", o.PeakClients, overloadClientsMax)
	case o.Rounds < 1:
		return fmt.Errorf("rounds: %d invalid, must be positive", o.Rounds)
	}
	return nil
}

// Run runs the benchmark. progress is called with each step.
func (o *Overload) Run(ctx context.Context, progress func(step string)) (OverloadReport, error) {
	report := OverloadReport{URL: o.URL, Collection: o.Collection, Points: o.Points, Dim: o.Dim,
		Deadline: o.Deadline.Seconds(), Impatient: o.Impatient}
	if err := o.validate(); err != nil {
		return report, err
	}
	if err := o.fill(ctx, progress); err != nil {
		return report, err
	}
	load, err := o.load(ctx)
	if err != nil {
		return report, err
	}
	for _, kind := range distinct(o.mix()) {
		progress("idle server: " + overloadNames[kind])
		alone, err := load.measure(ctx, 1, []int{kind})
		if err != nil {
			return report, err
		}
		k := alone.Kinds[0]
		if k.Good == 0 {
			return report, fmt.Errorf("no %s succeeded on an idle server: %w", overloadNames[kind], load.failure())
		}
		load.cost[kind] = alone.CPU * load.seconds / float64(k.Good)
		k.Cost = 1000 * load.cost[kind]
		report.Idle = append(report.Idle, k)
	}
	for clients := max(1, o.PeakClients); clients <= cmp.Or(o.PeakClients, overloadClientsMax); clients *= 2 {
		progress(fmt.Sprintf("%d clients for %v", clients, o.Duration))
		row, err := load.measure(ctx, clients, o.mix())
		if err != nil {
			return report, err
		}
		report.Loads = append(report.Loads, row)
	}
	report.Peak = peakOf(report.Loads)
	for i := range o.Rounds {
		progress(fmt.Sprintf("overload, round %d of %d", i+1, o.Rounds))
		round, err := load.round(ctx, report.Loads[report.Peak].Clients)
		if err != nil {
			return report, err
		}
		report.Rounds = append(report.Rounds, round)
	}

	loudClients := overloadTimes[len(overloadTimes)-1] * report.Loads[report.Peak].Clients
	report.Tenants, err = o.tenants(ctx, loudClients, progress)
	return report, err
}

// load encodes the requests of the mix.
func (o *Overload) load(ctx context.Context) (*overloadRun, error) {
	load, err := o.prepare()
	if err == nil && o.Texts {
		err = load.prepareTexts(ctx)
	}
	return load, err
}

// round measures the idle server, the peak with the given number of clients, and the overloads.
func (r *overloadRun) round(ctx context.Context, peak int) (round OverloadRound, err error) {
	idle, err := r.measure(ctx, 1, []int{overloadSearch})
	if err != nil {
		return round, err
	}
	round.Idle = idle.Kinds[overloadSearch]
	if round.Peak, err = r.measure(ctx, peak, r.mix()); err != nil {
		return round, err
	}
	for i, times := range overloadTimes {
		if round.Overloads[i], err = r.measure(ctx, times*peak, r.mix()); err != nil {
			return round, err
		}
	}
	return round, nil
}

// peakOf returns the first load whose goodput is near the highest one.
func peakOf(loads []OverloadRow) int {
	highest := slices.MaxFunc(loads, func(a, b OverloadRow) int { return cmp.Compare(a.Goodput, b.Goodput) }).Goodput
	return slices.IndexFunc(loads, func(r OverloadRow) bool { return r.Goodput >= overloadNear*highest })
}

// fill creates the collection if it is missing. It waits until everything is indexed and the server
// has measured its recall. Before that, searches are slower, so overload would seem harmless.
func (o *Overload) fill(ctx context.Context, progress func(step string)) error {
	info, err := o.Client.Collections().Info(ctx, o.Collection)
	switch {
	case err == nil && info.Points != o.Points:
		return fmt.Errorf("collection %q has %d points, expected %d: name another collection or delete this one",
			o.Collection, info.Points, o.Points)
	case err == nil:
	case client.StatusOf(err) != http.StatusNotFound:
		return err
	default:
		if err := o.create(ctx, o.Collection, o.Dim); err != nil {
			return err
		}
		progress(fmt.Sprintf("writing %d points", o.Points))
		load := importer.Load{Client: o.Client, Collection: o.Collection, Batch: fillBatch, Concurrency: fillConcurrency}
		if _, err := load.Run(ctx, dataset.NewClustered(1, o.Points, o.Dim)); err != nil {
			return err
		}
	}
	progress("waiting for the index")
	return AwaitRecall(ctx, o.Client, o.Collection)
}

// overloadRun sends requests that were encoded in advance. So it takes little processor time from a
// server on the same machine.
type overloadRun struct {
	*Overload
	server   *url.URL
	requests [overloadKinds][][]byte
	cost     [overloadKinds]float64 // processor time per request in seconds
	seconds  float64                // duration of the last run

	mu     sync.Mutex
	failed error // first failure; guarded by mu
}

func (o *Overload) prepare() (*overloadRun, error) {
	u, err := url.Parse(o.URL)
	if err != nil {
		return nil, err
	}
	r := &overloadRun{Overload: o, server: u}
	points := dataset.NewClustered(1, o.Points, o.Dim)
	for i := range overloadBodies {
		upload := []byte(`{"points":[`)
		var last api.Point
		for j := range overloadUpload {
			if j > 0 {
				upload = append(upload, ',')
			}
			if last, err = points.Next(); err != nil {
				return nil, err
			}
			last.ID = api.NumberID(uint64(i*overloadUpload + j))
			upload = client.AppendPoint(upload, last)
		}
		near := api.Query{Nearest: api.Near(last.Vectors.Unnamed()), Limit: 10}
		search, err := client.AppendQuery(nil, near)
		if err != nil {
			return nil, err
		}
		near.Params.Exact = true
		exact, err := client.AppendQuery(nil, near)
		if err != nil {
			return nil, err
		}
		scroll := fmt.Appendf(nil, `{"limit":%d,"offset":%d,"with_vector":true}`, overloadScroll,
			rand.IntN(o.Points-overloadScroll))
		err = errors.Join(r.add(overloadSearch, http.MethodPost, o.Collection, "/query?", search),
			r.add(overloadExact, http.MethodPost, o.Collection, "/query?", exact),
			r.add(overloadPage, http.MethodPost, o.Collection, "/scroll?", scroll),
			r.add(overloadWrite, http.MethodPut, o.Collection, "?wait=true&", append(upload, `]}`...)))
		if err != nil {
			return nil, err
		}
	}
	return r, nil
}

// add encodes a request for the points of a collection. It appends the timeout to the path.
func (r *overloadRun) add(kind int, method, collection, path string, body []byte) error {
	path += "timeout=" + strconv.Itoa(int(r.Deadline.Seconds()))
	request, err := encodePointRequest(method, r.URL, collection, path, r.APIKey, body)
	r.requests[kind] = append(r.requests[kind], request)
	return err
}

// request returns a random request of a kind.
func (r *overloadRun) request(kind int) []byte {
	request := r.requests[kind][rand.IntN(overloadBodies)]
	if kind == overloadTextSearch || kind == overloadTextWrite {
		return withNewTexts(request)
	}
	return request
}

// overloadTally contains the counts for one kind of request. All clients share it, because hundreds
// of histograms would take so much memory that the clients slow each other down.
type overloadTally struct {
	mu                    sync.Mutex              // guards the fields below
	histogram             *hdrhistogram.Histogram // latencies of the good requests
	arrivals              *hdrhistogram.Histogram // the same until the responses arrived
	refused, late, failed int64
}

// measure calls the method run, and also measures the processor time that the server uses for the
// requests and for the work that follows from them.
func (r *overloadRun) measure(ctx context.Context, clients int, kinds []int) (OverloadRow, error) {
	before, _, err := r.cpu(ctx)
	if err != nil {
		return OverloadRow{}, err
	}
	row, err := r.run(ctx, clients, kinds)
	if err != nil {
		return row, err
	}
	_, measuring, err := r.cpu(ctx)
	if err == nil {
		err = Settle(ctx, r.Client, r.Collection)
	}
	if err != nil {
		return row, err
	}
	after, measured, err := r.cpu(ctx)
	if err != nil {
		return row, err
	}
	// Once the uploads of several loads have replaced half of the points, Settle also waits for a
	// measurement of the recall. That is not the cost of the last load.
	after -= measured - measuring
	row.CPU = (after - before) / r.seconds
	for i, kind := range distinct(kinds) {
		row.Goodput += float64(row.Kinds[i].Good) * r.cost[kind] / (after - before)
	}
	return row, nil
}

// cpu returns the processor time that the server has used, and how long it has worked on
// measurements of its recall, in seconds.
func (r *overloadRun) cpu(ctx context.Context) (all, recall float64, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimRight(r.URL, "/")+"/metrics", nil)
	if err != nil {
		return 0, 0, err
	}
	if r.APIKey != "" {
		request.Header.Set("Api-Key", r.APIKey)
	}
	response, err := redirect.Guarded(http.DefaultClient).Do(request)
	if err != nil {
		return 0, 0, err
	}
	defer response.Body.Close()
	lines := bufio.NewScanner(io.LimitReader(response.Body, responseBytesMax))
	values := map[string]string{}
	for lines.Scan() {
		name, value, _ := strings.Cut(lines.Text(), " ")
		values[name] = value
	}
	if all, err = strconv.ParseFloat(values["process_cpu_seconds_total"], 64); err != nil {
		return 0, 0, cmp.Or(lines.Err(),
			fmt.Errorf("the metrics of %s have no process_cpu_seconds_total: status %d", r.URL, response.StatusCode))
	}
	recall, err = strconv.ParseFloat(cmp.Or(values["vectord_recall_work_seconds_total"], "0"), 64)
	return all, recall, err
}

// run sends requests from the given number of clients at the same time. Each client cycles through
// the list kinds, which contains the kind of each request.
func (r *overloadRun) run(ctx context.Context, clients int, kinds []int) (OverloadRow, error) {
	var all [overloadKinds]overloadTally
	for kind := range all {
		all[kind].histogram, all[kind].arrivals = newHistogram(), newHistogram()
	}
	var working sync.WaitGroup
	begin := time.Now()
	end := begin.Add(r.Duration)
	for i := range clients {
		working.Go(func() {
			c := overloadClient{caller: caller{server: r.server, timed: true}, run: r, end: end}
			defer c.close()
			SleepUntil(ctx, begin.Add(r.Duration*time.Duration(i)/time.Duration(overloadStart*clients)))
			for n := i; n == i || time.Now().Before(end) && ctx.Err() == nil; n++ { // at least once
				kind := kinds[n%len(kinds)]
				c.send(ctx, &all[kind], r.request(kind))
			}
		})
	}
	working.Wait()
	if ctx.Err() != nil {
		return OverloadRow{}, ctx.Err()
	}
	r.seconds = time.Since(begin).Seconds()
	row := OverloadRow{Clients: clients}
	for _, kind := range distinct(kinds) {
		t := &all[kind]
		n := t.histogram.TotalCount()
		row.Kinds = append(row.Kinds,
			OverloadKind{Name: overloadNames[kind], Good: n, Refused: t.refused, Late: t.late, Failed: t.failed,
				Rate: float64(n) / r.seconds, Latency: latencyOfHistogram(t.histogram),
				Arrival: latencyOfHistogram(t.arrivals)})
	}
	return row, nil
}

// failure returns the first failure of a request.
func (r *overloadRun) failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return cmp.Or(r.failed, errors.New("all were refused or late"))
}

func (r *overloadRun) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed = cmp.Or(r.failed, err)
}

// overloadClient is a client with its connection.
type overloadClient struct {
	caller
	run *overloadRun
	end time.Time // end of the load
}

// send sends a request and counts its result. After a refusal, a patient client waits.
func (c *overloadClient) send(ctx context.Context, t *overloadTally, request []byte) {
	start := time.Now()
	status, wait, arrived, err := c.exchange(ctx, start.Add(c.run.Deadline), request)
	took := time.Since(start)
	refused := false
	var network net.Error
	t.mu.Lock()
	switch {
	case took >= c.run.Deadline, errors.As(err, &network) && network.Timeout(), status == http.StatusRequestTimeout:
		t.late++
	case err != nil:
		t.failed++
		c.run.fail(err)
	case status == http.StatusOK:
		record(t.histogram, took)
		record(t.arrivals, arrived.Sub(start))
	case status == http.StatusTooManyRequests, status == http.StatusServiceUnavailable:
		t.refused++
		refused = true
	default:
		t.failed++
		c.run.fail(fmt.Errorf("the server answered %d", status))
	}
	t.mu.Unlock()
	if refused && !c.run.Impatient {
		// Add a random time, so that the clients do not all come back at the same moment.
		again := time.Now().Add(wait + rand.N(wait+1))
		if again.After(c.end) {
			again = c.end
		}
		SleepUntil(ctx, again)
	}
}

// exchange sends a request. It returns the status of the response, how long a refusal asks to wait,
// and when the response has arrived.
func (c *overloadClient) exchange(ctx context.Context, deadline time.Time, request []byte) (status int,
	wait time.Duration, arrived time.Time, err error) {
	response, err := c.call(ctx, deadline, request, io.Discard)
	if err != nil {
		return 0, 0, arrived, err
	}
	seconds, err := strconv.Atoi(cmp.Or(response.Header.Get("Retry-After"), "0"))
	return response.StatusCode, time.Duration(seconds) * time.Second, c.arrivals.Last(), err
}

// WriteTable prints the report as a table.
func (r *OverloadReport) WriteTable(w io.Writer) error {
	clients := "wait after refusals"
	if r.Impatient {
		clients = "retry immediately after refusals"
	}
	fmt.Fprintf(w, "%s · collection %s · %d points of %d dimensions · deadline %g s · clients %s\n\n", r.URL,
		r.Collection, r.Points, r.Dim, r.Deadline, clients)
	var rows [][]string
	add := func(clients, cpu, goodput string, k *OverloadKind) {
		cost := ""
		if k.Cost > 0 {
			cost = fmt.Sprintf("%.2f", k.Cost)
		}
		rows = append(rows,
			[]string{clients, cpu, goodput, cost, k.Name, fmt.Sprintf("%.1f", k.Rate), fmt.Sprintf("%.1f", k.P50/1000),
				fmt.Sprintf("%.1f", k.P99/1000), fmt.Sprintf("%.1f", k.Arrival.P99/1000), strconv.FormatInt(k.Refused, 10), strconv.FormatInt(k.Late, 10),
				strconv.FormatInt(k.Failed, 10)})
	}
	for i := range r.Idle {
		add("idle", "", "", &r.Idle[i])
	}
	addLoad := func(load *OverloadRow) {
		for j := range load.Kinds {
			if j == 0 {
				add(strconv.Itoa(load.Clients), fmt.Sprintf("%.2f", load.CPU), fmt.Sprintf("%.2f", load.Goodput), &load.Kinds[j])
			} else {
				add("", "", "", &load.Kinds[j])
			}
		}
	}
	for i := range r.Loads {
		addLoad(&r.Loads[i])
	}
	for i := range r.Rounds {
		round := &r.Rounds[i]
		add("idle", "", "", &round.Idle)
		addLoad(&round.Peak)
		for j := range round.Overloads {
			addLoad(&round.Overloads[j])
		}
	}
	if err := Table(w, []string{"clients", "busy cores", "goodput", "cpu ms", "requests", "good/s",
		"p50 ms", "p99 ms", "arrival p99", "refused", "late", "failed"}, rows); err != nil {
		return err
	}
	// After uploads, a server measures its recall and is not idle. That must not flatter the ratios.
	idle, idleArrival := r.Idle[overloadSearch].P99, r.Idle[overloadSearch].Arrival.P99
	for i := range r.Rounds {
		idle, idleArrival = min(idle, r.Rounds[i].Idle.P99), min(idleArrival, r.Rounds[i].Idle.Arrival.P99)
	}
	fmt.Fprintf(w, "\nMedians of %d rounds, compared with the lowest p99 of the idle server:\n", len(r.Rounds))
	for i, times := range overloadTimes {
		goodput := median(r.Rounds, func(r *OverloadRound) float64 { return r.Overloads[i].Goodput / r.Peak.Goodput })
		p99 := median(r.Rounds, func(r *OverloadRound) float64 { return r.Overloads[i].Kinds[overloadSearch].P99 / idle })
		arrival := median(r.Rounds, func(r *OverloadRound) float64 {
			return r.Overloads[i].Kinds[overloadSearch].Arrival.P99 / idleArrival
		})
		_, err := fmt.Fprintf(w,
			"%d × the clients of the peak: %.0f %% of its goodput, p99 of searches × %.1f, arrival × %.1f\n",
			times, 100*goodput, p99, arrival)
		if err != nil {
			return err
		}
	}
	return r.writeTenants(w)
}
