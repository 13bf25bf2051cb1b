package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
)

// The load 1 is that of the memory target in vectord bench all, together with changes of all kinds.
const (
	points    = 100_000
	dimension = 384
	agents    = 60
	waiting   = 11_000 // tasks that wait the whole time
	tasks     = 500.0  // per second
	searches  = 100.0  // per second
	changes   = 10.0   // batches of changed points per second
	memory    = 512    // MiB
)

const (
	// All restarts are in the first of restartParts parts of a run, and growth counts only in its
	// second half. In an hour, that leaves 20 minutes between them. A busy server needs 15 until its
	// hot set is full and it has touched all pages of its heap.
	restartsMax  = 3
	restartParts = 6
	lifeMin      = 3 * time.Minute // average time between two restarts
	// attempts is how often a request is sent at most. It is enough for any restart.
	attempts = 1_000
	// The growth is measured in this number of windows, or in fewer if they would be too short.
	windows   = 60
	windowMin = 10 * time.Second
	// growthMax is the growth after the warm-up that is accepted, as a share of the median.
	growthMax = 0.05
	// samplesPerWindow must be large enough for a window to have a sample soon after a collection.
	samplesPerWindow = 12
	// catchUpMax is how far a job may fall behind its rate without leaving out steps.
	catchUpMax = 5 * time.Second
	// stuckAfter is how long a job may take for one step.
	stuckAfter = 10 * time.Minute
)

type options struct {
	program string
	dir     string
	length  time.Duration
	load    float64
	seed    uint64
}

func (o *options) logFile() string { return filepath.Join(o.dir, "server.log") }

// restarts returns how often the server is restarted during the load.
func (o *options) restarts() int { return int(min(max(o.length/restartParts/lifeMin, 1), restartsMax)) }

func (o *options) window() time.Duration { return max(o.length/windows, windowMin) }

// scaled returns a part of the load, and at least the given minimum.
func (o *options) scaled(of float64, least int) int { return max(int(of*o.load), least) }

// points returns the number of points in the collection.
func (o *options) points() int { return o.scaled(points, 1_000) }

// run is the state of a soak.
type run struct {
	options
	client *client.Client
	server *server
	tasks  *ledger
	herds  []*herd
	fail   context.CancelCauseFunc

	over chan struct{} // closed when the load ends
	jobs []*job
	all  sync.WaitGroup // of all jobs

	changed atomic.Int64 // number of changes of single points
	// turnover is how long it took until there were as many changes as points; 0: there are fewer.
	// Until then the disk grows, because Pebble's levels fill with old versions of the points.
	turnover time.Duration
}

// job is a part of the load that is repeated.
type job struct {
	name  string
	steps atomic.Int64
	last  atomic.Int64 // when the last step ended, as Unix time
}

// random returns random numbers for a job. They depend only on the seed, the name and the number.
func (r *run) random(name string, number int) *rand.Rand {
	sum := r.seed
	for _, b := range []byte(name) {
		sum = sum*31 + uint64(b)
	}
	return rand.New(rand.NewPCG(sum, uint64(number)))
}

// every repeats a step at the given rate until the load ends. Steps do not overlap. After a slow
// step, the next ones catch up. If the server stays slower than the rate, there are fewer of them.
func (r *run) every(ctx context.Context, name string, perSecond float64, step func(context.Context) error) {
	i := slices.IndexFunc(r.jobs, func(j *job) bool { return j.name == name })
	if i < 0 {
		i = len(r.jobs)
		r.jobs = append(r.jobs, &job{name: name})
	}
	j := r.jobs[i]
	j.last.Store(time.Now().Unix())
	pause := time.Duration(float64(time.Second) / perSecond)
	r.all.Go(func() {
		for due := time.Now(); r.wait(ctx, due); {
			if err := step(ctx); err != nil {
				r.fail(fmt.Errorf("%s: %w", name, err)) // has no effect if the run has failed already
				return
			}
			j.steps.Add(1)
			j.last.Store(time.Now().Unix())
			if due = due.Add(pause); time.Since(due) > catchUpMax {
				due = time.Now().Add(-catchUpMax)
			}
		}
		j.last.Store(time.Now().Add(24 * 365 * time.Hour).Unix()) // it cannot get stuck any more
	})
}

// wait waits until the given time. It returns false if the load ends before.
func (r *run) wait(ctx context.Context, until time.Time) bool {
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()
	select {
	case <-r.over:
		return false
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// soak runs the load and returns a report in Markdown.
func soak(ctx context.Context, o options, progress io.Writer) (report fmt.Stringer, err error) {
	if !(o.load > 0) || o.length <= 0 {
		return nil, errors.New("the load and its duration must be positive")
	}
	if err := os.RemoveAll(o.dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(o.dir, 0o755); err != nil {
		return nil, err
	}
	log, err := os.Create(o.logFile())
	if err != nil {
		return nil, err
	}
	defer log.Close()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	r := &run{options: o, fail: fail, over: make(chan struct{}), tasks: newLedger()}
	r.server = &server{program: o.program, dir: o.dir, memory: o.scaled(memory, 256), log: log, died: fail}
	for _, address := range []*string{&r.server.http, &r.server.tcp} {
		var release func()
		if *address, release, err = testutil.ReserveAddress(); err != nil {
			return nil, err
		}
		defer release()
	}
	if r.client, err = client.New("http://"+r.server.http, client.Options{Attempts: attempts, HTTPClient: &http.Client{Transport: newRetryTransport()}}); err != nil {
		return nil, err
	}
	r.server.client = r.client
	w := &watcher{url: "http://" + r.server.http, dir: filepath.Join(o.dir, "data"), series: watched()}
	if err := r.server.start(ctx); err != nil {
		return nil, err
	}
	defer func() { r.server.stop(syscall.SIGKILL) }()
	fmt.Fprintf(progress, "%s: writing %d points and %d tasks\n", o.program, o.points(), o.scaled(waiting, 100))
	if err := r.prepare(ctx); err != nil {
		return nil, err
	}
	r.work(ctx, w, progress)
	if cause := context.Cause(ctx); cause != nil {
		return nil, cause
	}
	if err := r.verify(ctx); err != nil {
		return nil, err
	}
	result := &result{r, w.series}
	return result, result.err()
}

// work runs the load, restarts the server at random, and measures it.
func (r *run) work(ctx context.Context, w *watcher, progress io.Writer) {
	r.begin(ctx)
	w.up()
	var restarting, measuring sync.WaitGroup
	begin := time.Now()
	life := r.length / restartParts / time.Duration(r.restarts())
	random := r.random("restarts", 0)
	restarting.Go(func() {
		for i := range r.restarts() {
			if !r.wait(ctx, begin.Add(time.Duration((float64(i)+random.Float64())*float64(life)))) {
				return
			}
			w.down()
			if err := r.restart(ctx, random.IntN(2) == 0); err != nil {
				r.fail(err)
				return
			}
			w.up()
		}
	})
	measuring.Go(func() {
		for i := 1; r.wait(ctx, begin.Add(time.Duration(i)*r.window()/samplesPerWindow)); i++ {
			if err := w.measure(ctx, time.Since(begin)); err != nil {
				r.fail(fmt.Errorf("measure the server: %w", err))
				return
			}
			if r.turnover == 0 && r.changed.Load() >= int64(r.points()) {
				r.turnover = time.Since(begin)
			}
			if i%samplesPerWindow == 0 {
				fmt.Fprintf(progress, "%v: %s\n", time.Since(begin).Round(time.Second), w.last())
				r.checkStuck()
			}
		}
	})
	defer time.AfterFunc(r.length, func() { close(r.over) }).Stop()
	restarting.Wait()
	measuring.Wait()
	r.all.Wait()
}

// restart kills the server, or asks it to stop, and starts it again.
func (r *run) restart(ctx context.Context, kill bool) error {
	signal := syscall.SIGTERM
	if kill {
		signal = syscall.SIGKILL
	}
	r.server.stop(signal)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return r.server.start(ctx)
}

// checkStuck fails the run if a job does not get on.
func (r *run) checkStuck() {
	for _, j := range r.jobs {
		if time.Since(time.Unix(j.last.Load(), 0)) > stuckAfter {
			r.fail(fmt.Errorf("%s: no answer for %v", j.name, stuckAfter))
		}
	}
}

// verify kills the server once more, and compares everything that it has with what it acknowledged.
func (r *run) verify(ctx context.Context) error {
	if err := r.restart(ctx, true); err != nil {
		return err
	}
	for _, h := range r.herds {
		if err := h.compareAll(ctx); err != nil {
			return err
		}
	}
	if err := r.checkWaiting(ctx); err != nil {
		return err
	}
	r.server.stop(syscall.SIGTERM)
	log, err := os.ReadFile(r.logFile())
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(log)) {
		// A busy machine may need too long for an orderly end.
		failed := strings.Contains(line, "level=ERROR") && !strings.Contains(line, "shutting down took too long")
		if failed || strings.HasPrefix(line, "panic:") {
			return fmt.Errorf("the server logged: %s", strings.TrimSpace(line))
		}
	}
	return nil
}

// result is the report of a run.
type result struct {
	*run
	series []*series
}

// judge says whether a series grows after the warm-up.
func (r *result) judge(s *series) verdict {
	warmUp := r.length / 2
	if s.needsTurnover {
		warmUp = max(warmUp, cmp.Or(r.turnover, r.length))
	}
	return s.judge(warmUp, r.window(), growthMax)
}

// errTooShort means that a run has found no fault, but could not judge all series.
var errTooShort = errors.New("nothing was lost, but the run was too short to rule out a leak")

// err returns an error if a series grows, and otherwise errTooShort if one could not be judged.
func (r *result) err() error {
	var errs []error
	known := true
	for _, s := range r.series {
		v := r.judge(s)
		if v.grows {
			errs = append(errs, fmt.Errorf("%s: grows by %.2f per hour, and at least by %.2f", s.name, v.perHour/s.unit, v.atLeast/s.unit))
		}
		known = known && v.known
	}
	if len(errs) == 0 && !known {
		return errTooShort
	}
	return errors.Join(errs...)
}

// String returns the report in Markdown.
func (r *result) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n%v at load %g: %d points, %d agents that died %d times, %d restarts of the server.\n\n", r.length,
		r.load, r.points(), r.scaled(agents, 2), r.tasks.deaths.Load(), r.restarts())
	fmt.Fprint(&b, "| | Median | Growth per hour | At least | |\n|---|---|---|---|---|\n")
	for _, s := range r.series {
		v := r.judge(s)
		switch {
		case !v.known:
			fmt.Fprintf(&b, "| %s | | | | too short a time |\n", s.name)
		case v.grows:
			fmt.Fprintf(&b, "| %s | %.4g | %.2f | %.2f | **grows** |\n", s.name, v.median/s.unit, v.perHour/s.unit, v.atLeast/s.unit)
		default:
			fmt.Fprintf(&b, "| %s | %.4g | %.2f | %.2f | flat |\n", s.name, v.median/s.unit, v.perHour/s.unit, v.atLeast/s.unit)
		}
	}
	if r.turnover == 0 {
		fmt.Fprintf(&b, "\nThe disk counts only after %d changes of points, and there were %d. Run longer, or with less load.\n",
			r.points(), r.changed.Load())
	}
	fmt.Fprint(&b, "\n| Job | Steps | Per second |\n|---|---|---|\n")
	for _, j := range r.jobs {
		fmt.Fprintf(&b, "| %s | %d | %.1f |\n", j.name, j.steps.Load(), float64(j.steps.Load())/r.length.Seconds())
	}
	return b.String()
}
