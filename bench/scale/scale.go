// Package scale measures what a large collection costs a server, as an application uses it.
//
// The points have UUIDs, 600 bytes of text and one of 5,000 tenants. They are generated while they
// are sent, so the benchmark's own memory does not depend on their number. One collection grows
// through all sizes, and is searched at each. At the last size it is also searched with a cold page
// cache, updated and restarted.
//
// The server runs in a process of its own. Its processor time, memory, reads and writes come from
// the operating system, so the figures of different versions can be compared.
package scale

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/bench/meter"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer"
)

// Server is a server in a process of its own. It keeps its data and address from start to start.
type Server interface {
	// StartWithin starts the server with a memory limit in bytes, or with its default for 0. It
	// returns the id of the process before the server is ready.
	StartWithin(memoryLimit int64) (process int, err error)
	// Stop shuts the server down and waits for its end.
	Stop() error
}

// Settings say what a Benchmark measures.
type Settings struct {
	Sizes    []int // numbers of points, ascending
	Dim      int
	Config   string        // JSON object with more settings of the collection; empty: none
	Searches int           // of the cheap kinds, at each size; expensive kinds get fewer
	Trickle  time.Duration // how long single points are updated; 0: not at all
}

// Benchmark measures one server under one memory limit.
type Benchmark struct {
	Settings
	Server       Server // not started, and without data
	URL          string
	Dir          string // the server's data directory
	MemoryLimit  int64  // in bytes; 0: the server's default
	SmallerLimit int64  // for a last start with the same data; 0: there is none

	Progress func(text string) // called now and then during long steps
	Done     func(Step)        // called after each step
}

// Limits of Settings.
const (
	PointsMax   = 1 << 30
	SearchesMax = 1 << 20
)

const (
	collection     = "scale"
	collectionPath = "/collections/" + collection

	loadBatch       = 250
	loadConcurrency = 2
	loadPatience    = 3 * time.Minute // for a server that refuses writes

	trickleEvery  = 100 * time.Millisecond
	progressEvery = 30 * time.Second
	sampleEvery   = 50 * time.Millisecond // for the peak of the memory
	startPoll     = 10 * time.Millisecond
	startMax      = time.Hour

	// A server has settled if it uses less than idleShare of one processor during a window. The
	// window grows with the collection. The wait ends after settleMin and settlePerPoint for each
	// point.
	idleShare      = 0.05
	windowPerPoint = 50 * time.Microsecond
	windowMin      = 100 * time.Millisecond
	windowMax      = 5 * time.Second
	settleMin      = 10 * time.Minute
	settlePerPoint = time.Millisecond
)

// Validate returns an error if the settings are unusable.
func (s *Settings) Validate() error {
	switch {
	case len(s.Sizes) == 0:
		return errors.New("points: none given")
	case s.Dim < 1 || s.Dim > api.MaxDimension:
		return fmt.Errorf("dimension: %d invalid, must be from 1 to %d", s.Dim, api.MaxDimension)
	case s.Searches < 1 || s.Searches > SearchesMax:
		return fmt.Errorf("searches: %d invalid, must be from 1 to %d", s.Searches, SearchesMax)
	case s.Trickle < 0:
		return fmt.Errorf("trickle: %v invalid, must not be negative", s.Trickle)
	}
	previous := 0
	for _, size := range s.Sizes {
		if size <= previous || size > PointsMax {
			return fmt.Errorf("points: %v invalid, must ascend from 1 to at most %d", s.Sizes, PointsMax)
		}
		previous = size
	}
	_, err := s.collectionJSON()
	return err
}

// collectionJSON returns the body that creates the collection.
func (s *Settings) collectionJSON() ([]byte, error) {
	config := map[string]any{"vectors": map[string]any{"size": s.Dim, "distance": "Cosine"}}
	if s.Config != "" {
		if err := json.Unmarshal([]byte(s.Config), &config); err != nil || config == nil {
			return nil, fmt.Errorf("settings of the collection: %q is not a JSON object", s.Config)
		}
	}
	return json.Marshal(config)
}

// runner is the state of a running Benchmark.
type runner struct {
	*Benchmark
	client *client.Client
	corpus *corpus
	truth  *truth

	process int
	points  int               // acknowledged so far
	loaded  Step              // the sum of all loads so far
	asked   int               // vectors of timed searches so far
	filters [len(subsets)]int // their filters, by subset
	failed  []error
}

// Run runs the benchmark, and leaves the server running. A step that fails is reported like the
// others. The benchmark then goes on if it can, because a large load takes hours. Run returns the
// errors of all steps.
func (b *Benchmark) Run(ctx context.Context) error {
	if err := b.Validate(); err != nil {
		return err
	}
	c, err := client.New(b.URL, client.Options{Attempts: 1})
	if err != nil {
		return err
	}
	r := &runner{Benchmark: b, client: c, corpus: newCorpus(b.Dim)}
	r.truth = newTruth(r.corpus, min(judgedMax, b.Searches))
	if err := r.start(ctx, b.MemoryLimit); err != nil {
		return err
	}
	if err := r.create(ctx); err != nil {
		return err
	}
	r.run(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return errors.Join(r.failed...)
}

func (r *runner) run(ctx context.Context) {
	for _, size := range r.Sizes {
		if !r.step(ctx, loadStep, func(s *Step) error { return r.load(ctx, s, size) }) {
			return
		}
		for _, k := range warmKinds {
			r.search(ctx, k)
		}
	}
	r.search(ctx, kind{name: coldStep, hits: 10, rarity: 10, cold: true})
	if r.Trickle > 0 {
		r.step(ctx, trickleStep, func(s *Step) error { return r.trickle(ctx, s) })
	}
	if !r.restart(ctx, "restart", r.MemoryLimit) {
		return
	}
	// Now the server's own caches are cold too, and so are the files that it maps.
	r.search(ctx, kind{name: "cold search after the restart", hits: 10, rarity: 10, cold: true})
	if r.SmallerLimit == 0 {
		return
	}
	within := " within " + meter.FormatBytes(r.SmallerLimit)
	if r.restart(ctx, "start"+within, r.SmallerLimit) {
		r.step(ctx, "settling"+within, func(s *Step) error { return r.settle(ctx, s) })
		r.search(ctx, kind{name: "search" + within, hits: 10, rarity: 1})
	}
}

// step measures the function do, and reports the result. It returns whether do has succeeded.
func (r *runner) step(ctx context.Context, name string, do func(*Step) error) bool {
	before, _ := meter.UsageOf(r.process) // if the server has ended, measure reports it
	return r.measure(ctx, name, before, do)
}

// measure is like step, for a server that has already used what before says.
func (r *runner) measure(ctx context.Context, name string, before meter.Usage, do func(*Step) error) bool {
	if ctx.Err() != nil {
		return false
	}
	s, begin, peak := Step{Name: name}, time.Now(), watchMemory(r.process)
	err := do(&s)
	s.Points, s.PeakAnonymous = r.points, peak()
	s.Seconds += time.Since(begin).Seconds()
	after, usageErr := meter.UsageOf(r.process)
	if usageErr == nil {
		s.CPUSeconds, s.Written = (after.CPU - before.CPU).Seconds(), after.Written-before.Written
		s.Anonymous, s.Resident, s.PeakAnonymous = after.Anonymous, after.Resident, max(s.PeakAnonymous, after.Anonymous)
		s.Disk, usageErr = meter.DiskBytes(r.Dir)
	}
	if usageErr != nil {
		err = usageErr // the cause, if a request has failed too
	}
	if err != nil {
		s.Error, r.failed = err.Error(), append(r.failed, fmt.Errorf("%s: %w", name, err))
	}
	if name == loadStep {
		s.add(&r.loaded)
		r.loaded = s
	}
	r.Done(s)
	return err == nil
}

// watchMemory samples the anonymous memory of a process until the returned function is called,
// which returns the peak.
func watchMemory(process int) (stop func() int64) {
	var peak int64
	var watching sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	watching.Go(func() {
		for bench.SleepUntil(ctx, time.Now().Add(sampleEvery)) {
			u, _ := meter.UsageOf(process) // the step notices if the server has ended
			peak = max(peak, u.Anonymous)
		}
	})
	return func() int64 {
		cancel()
		watching.Wait()
		return peak
	}
}

// start starts the server and waits until it is ready.
func (r *runner) start(ctx context.Context, memoryLimit int64) (err error) {
	if r.process, err = r.Server.StartWithin(memoryLimit); err != nil {
		return err
	}
	return r.awaitReady(ctx)
}

func (r *runner) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, startMax, fmt.Errorf("the server is not ready after %v", startMax))
	defer cancel()
	for r.client.Ready(ctx) != nil {
		if !bench.SleepUntil(ctx, time.Now().Add(startPoll)) {
			return context.Cause(ctx)
		}
		if _, err := meter.UsageOf(r.process); err != nil {
			return err
		}
	}
	return nil
}

// create creates the collection, with indexes on the tenant and the year.
func (r *runner) create(ctx context.Context) error {
	config, err := r.collectionJSON()
	if err != nil {
		return err
	}
	if err := r.client.Do(ctx, http.MethodPut, collectionPath, config, nil); err != nil {
		return err
	}
	for _, index := range []string{
		`{"field_name":"tenant","field_schema":{"type":"keyword","is_tenant":true}}`,
		`{"field_name":"year","field_schema":"integer"}`,
	} {
		if err := r.client.Do(ctx, http.MethodPut, collectionPath+"/index?wait=true", []byte(index), nil); err != nil {
			return err
		}
	}
	return nil
}

// load writes points until the collection has the given size, and waits until they are indexed.
func (r *runner) load(ctx context.Context, s *Step, size int) error {
	first, shown, shownAt := r.points, r.points, time.Now()
	load := importer.Load{Client: r.client, Collection: collection, Batch: loadBatch, Concurrency: loadConcurrency,
		Patience: loadPatience, Acknowledged: func(points uint64) {
			r.points = first + int(points)
			if since := time.Since(shownAt); since >= progressEvery {
				r.show(fmt.Sprintf("%d of %d points, %.0f a second", r.points, size, float64(r.points-shown)/since.Seconds()))
				shown, shownAt = r.points, time.Now()
			}
		}}
	report, err := load.Run(ctx,
		&stream{corpus: r.corpus, truth: r.truth, row: first, end: size, vector: make([]float32, r.Dim)})
	s.Refused = report.Refused
	if err != nil {
		return err
	}
	return r.settle(ctx, s)
}

// show reports progress, together with what the server has used.
func (r *runner) show(text string) {
	u, err := meter.UsageOf(r.process)
	disk, diskErr := meter.DiskBytes(r.Dir)
	if err == nil && diskErr == nil { // otherwise the step fails
		text += fmt.Sprintf("; %s of processor time, %s written, %s on disk, %s of memory", meter.FormatSeconds(u.CPU.Seconds()),
			meter.FormatBytes(u.Written), meter.FormatBytes(disk), meter.FormatBytes(u.Anonymous))
	}
	r.Progress(text)
}

// settle waits until the server has indexed all points and is idle. So a step includes the
// compactions and checkpoints that it causes. The idle time does not count as the step's.
func (r *runner) settle(ctx context.Context, s *Step) error {
	points := time.Duration(r.points)
	window, limit := min(max(points*windowPerPoint, windowMin), windowMax), settleMin+points*settlePerPoint
	for begin, shownAt := time.Now(), time.Now(); ; {
		before, err := meter.UsageOf(r.process)
		if err != nil {
			return err
		}
		if !bench.SleepUntil(ctx, time.Now().Add(window)) {
			return ctx.Err()
		}
		after, err := meter.UsageOf(r.process)
		if err != nil {
			return err
		}
		info, err := r.client.Collections().Info(ctx, collection)
		if err != nil {
			return err
		}
		recall := info.Recall[""]
		s.State = strings.Join(append([]string{string(info.Status), fmt.Sprint("ef ", recall.Ef)}, recall.Remedies...), ", ")
		idle := (after.CPU - before.CPU).Seconds() < idleShare*window.Seconds()
		switch {
		case info.Points != r.points:
			return fmt.Errorf("the collection has %d points instead of %d", info.Points, r.points)
		case idle && info.Status != api.StatusYellow:
			s.Seconds -= window.Seconds()
			return nil
		case time.Since(begin) > limit:
			s.State += ", still busy"
			return nil
		case time.Since(shownAt) >= progressEvery:
			r.show(fmt.Sprintf("%d of %d points are indexed, %s", info.IndexedVectors, r.points, s.State))
			shownAt = time.Now()
		}
	}
}

// trickle updates single points at a fixed rate. It moves each vector by a hundredth of its length,
// so that the server has to index it again, but the true neighbors of the queries hardly change.
func (r *runner) trickle(ctx context.Context, s *Step) error {
	begin, vector := time.Now(), make([]float32, r.Dim)
	updates := max(1, int(r.Trickle/trickleEvery))
	r.Progress(fmt.Sprintf("%d updates in %v", updates, r.Trickle))
	for i := range updates {
		if !bench.SleepUntil(ctx, begin.Add(time.Duration(i)*trickleEvery)) {
			return ctx.Err()
		}
		p := r.corpus.point(i*r.points/updates, vector)
		for j, x := range r.corpus.query(-1 - i) {
			vector[j] += x / 100
		}
		if _, err := r.client.Points().Write(ctx, collection, api.Upsert(p), api.WriteOptions{}); err != nil {
			return err
		}
	}
	s.State = fmt.Sprintf("%d updates", updates)
	return nil
}

// restart stops the server, empties the page cache, and measures the time from a new start until
// the first search is answered. It returns whether the server runs.
func (r *runner) restart(ctx context.Context, name string, memoryLimit int64) bool {
	if ctx.Err() != nil {
		return false
	}
	begin := time.Now()
	err := r.Server.Stop()
	stopped := time.Since(begin)
	if err = errors.Join(err, meter.Evict(r.Dir)); err != nil {
		r.failed = append(r.failed, fmt.Errorf("stop before the %s: %w", name, err))
	}
	if r.process, err = r.Server.StartWithin(memoryLimit); err != nil {
		r.failed = append(r.failed, fmt.Errorf("%s: %w", name, err))
		return false
	}
	return r.measure(ctx, name, meter.Usage{}, func(s *Step) error {
		s.State = "the stop took " + meter.FormatSeconds(stopped.Seconds())
		if err := r.awaitReady(ctx); err != nil {
			return err
		}
		_, err := r.client.Points().Search(ctx, collection, api.Query{Nearest: &api.Example{Vector: api.Dense(r.corpus.query(0))}, Limit: 10})
		return err
	})
}
