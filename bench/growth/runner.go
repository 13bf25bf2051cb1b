package growth

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/bench/meter"
	"github.com/vectord/vectord/bench/nodes"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/models/embedding"
)

const (
	// loadAttempts is how often a request is sent. A server may shed a large load, and the first
	// search of an earlier version may time out.
	loadAttempts = 20

	readyPoll = 20 * time.Millisecond
	waitMax   = 30 * time.Minute // for a server to become ready or idle

	// A server is idle if it uses less than idleShare of one processor during a window. The window
	// is as long as the server has worked, within these bounds. So it includes the next round of the
	// loops that run once a second, unless there was hardly any work.
	idleShare = 0.03
	windowMin = 100 * time.Millisecond
	windowMax = 3 * time.Second

	metricsBytesMax = 16 << 20
)

// runner is the state of a running part.
type runner struct {
	*Benchmark
	part    string
	server  *nodes.Process
	client  *client.Client
	process int

	stored, size int    // the previous size, and the current one
	asked        int    // requests so far; each has another text
	folder       string // temporary, with the files to import; empty: none
}

func (r *runner) close() error { return errors.Join(r.server.Close(), os.RemoveAll(r.folder)) }

func (r *runner) report(name string, value float64, unit Unit) {
	r.Done(Figure{Part: r.part, Size: r.size, Name: name, Value: value, Unit: unit})
}

// start starts the server, and waits until it is ready.
func (r *runner) start(ctx context.Context) (err error) {
	if r.process, err = r.server.StartWithin(0); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, waitMax, fmt.Errorf("the server is not ready after %v", waitMax))
	defer cancel()

	once, err := client.New(r.server.URL, client.Options{Attempts: 1})
	if err != nil {
		return err
	}
	for once.Ready(ctx) != nil {
		if !bench.SleepUntil(ctx, time.Now().Add(readyPoll)) {
			return context.Cause(ctx)
		}
		if _, err := meter.UsageOf(r.process); err != nil {
			return err
		}
	}
	return nil
}

// create creates the collection of the part, with the static model.
func (r *runner) create(ctx context.Context) error {
	if r.stored > 0 {
		return nil
	}
	config := fmt.Appendf(nil, `{"vectors": {"size": %d, "distance": "Cosine"}}`, embedding.StaticDim)
	return r.client.Do(ctx, http.MethodPut, "/collections/"+r.part, config, nil)
}

// settle waits until the server has ended its work in the background.
func (r *runner) settle(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, waitMax, fmt.Errorf("the server is not idle after %v", waitMax))
	defer cancel()

	for {
		before, err := meter.UsageOf(r.process)
		if err != nil {
			return err
		}
		window := min(max(before.CPU, windowMin), windowMax)
		if !bench.SleepUntil(ctx, time.Now().Add(window)) {
			return context.Cause(ctx)
		}

		after, err := meter.UsageOf(r.process)
		if err != nil {
			return err
		}
		if (after.CPU - before.CPU).Seconds() < idleShare*window.Seconds() {
			return nil
		}
	}
}

// spend returns the processor time and the bytes that the server uses during some work.
func (r *runner) spend(work func() error) (meter.Usage, error) {
	before, err := meter.UsageOf(r.process)
	if err != nil {
		return meter.Usage{}, err
	}
	if err := work(); err != nil {
		return meter.Usage{}, err
	}

	after, err := meter.UsageOf(r.process)
	return meter.Usage{CPU: after.CPU - before.CPU, Written: after.Written - before.Written}, err
}

// grow calls store for each batch up to the current size, and waits until the server is idle. It
// returns what the server has used for all of that.
func (r *runner) grow(ctx context.Context, batch int, store func(first, end int) error) (meter.Usage, error) {
	return r.spend(func() error {
		for first := r.stored; first < r.size; first += batch {
			if err := store(first, min(first+batch, r.size)); err != nil {
				return err
			}
		}
		return r.settle(ctx)
	})
}

// A request is a kind of request. Each call of send gets another text.
type request struct {
	name string
	send func(ctx context.Context, text string) error
	once bool // it is sent once instead of Settings.Requests times
}

// measure reports the server's mean processor time for each kind of request.
func (r *runner) measure(ctx context.Context, requests ...request) error {
	for _, q := range requests {
		count := r.Requests
		if q.once {
			count = 1
		}

		used, err := r.spend(func() error {
			for range count {
				if err := q.send(ctx, r.question()); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("%s: %w", q.name, err)
		}
		r.report(q.name, used.CPU.Seconds()/float64(count), Seconds)
	}
	return nil
}

func (r *runner) question() string {
	r.asked++
	return r.Texts.question(r.asked)
}

// restart ends the server with a function, and starts it again. It reports the processor time from
// the start until the first request is answered.
func (r *runner) restart(ctx context.Context, name string, end func() error, first request) error {
	if err := end(); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if err := r.start(ctx); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if err := first.send(ctx, r.question()); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	used, err := meter.UsageOf(r.process)
	if err != nil {
		return err
	}
	r.report(name, used.CPU.Seconds(), Seconds)
	return r.settle(ctx)
}

// reportWords reports the memory of the word index, as the server counts it.
func (r *runner) reportWords(ctx context.Context) error {
	const metric = `vectord_memory_bytes{owner="words"} `
	get, err := http.NewRequestWithContext(ctx, http.MethodGet, r.server.URL+"/metrics", nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(get)
	if err != nil {
		return err
	}
	metrics, err := io.ReadAll(io.LimitReader(response.Body, metricsBytesMax))
	if err = errors.Join(err, response.Body.Close()); err != nil {
		return err
	}

	_, rest, _ := strings.Cut(string(metrics), "\n"+metric)
	value, _, _ := strings.Cut(rest, "\n")
	bytes, err := strconv.ParseFloat(value, 64)
	if err != nil {
		return fmt.Errorf("metric %s: %w", metric, err)
	}
	r.report("memory of the word index", bytes, Bytes)
	return nil
}
