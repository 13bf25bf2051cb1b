package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
)

// series is something that must not grow, with its values.
type series struct {
	name          string
	metric        string  // of the server; "": the size of the data directory
	unit          float64 // the report divides values by it
	needsTurnover bool    // it grows until the points have turned over, see run.turnover
	hasHotSet     bool    // the metric includes the hot set, which the series leaves out
	samples       []sample
}

// judgedMin is the least time for which a series is judged. Files of a small load wait for minutes
// until they are compacted.
const judgedMin = 15 * time.Minute

const mega = 1 << 20

// watched returns an empty series for everything that must not grow.
func watched() []*series {
	return []*series{
		// The live heap is what the last garbage collection has left.
		{name: "live heap without the hot set, MiB", metric: "go_gc_heap_live_bytes", unit: mega, hasHotSet: true},
		{name: "resident memory without the hot set, MiB", metric: "process_resident_memory_bytes", unit: mega,
			hasHotSet: true},
		{name: "descriptors", metric: "process_open_fds", unit: 1},
		{name: "goroutines", metric: "go_goroutines", unit: 1},
		{name: "disk, MiB", unit: mega, needsTurnover: true},
	}
}

// verdict says whether a series grows.
type verdict struct {
	median           float64
	perHour, atLeast float64 // the growth and its lower limit
	known            bool    // false: the series is too short
	grows            bool
}

// judge looks at the lowest value of each window after the warm-up. The tolerance is the growth
// during that time that is accepted, as a share of the median.
func (s *series) judge(warmUp, window time.Duration, tolerance float64) (v verdict) {
	lowest := valleys(s.samples, warmUp, window)
	if len(lowest) == 0 {
		return v
	}
	var values []float64
	for _, sample := range lowest {
		values = append(values, sample.value)
	}
	measured := lowest[len(lowest)-1].at - lowest[0].at
	v.median = median(values)
	v.perHour, v.atLeast, v.known = growth(lowest)
	v.known = v.known && measured >= judgedMin
	v.grows = v.known && v.atLeast*measured.Hours() > tolerance*v.median
	return v
}

// watcher measures the server at regular intervals.
type watcher struct {
	url, dir string
	http     http.Client

	mu      sync.Mutex // guards the fields below
	series  []*series
	started time.Time // when the present life began; zero while the server is down
}

// up begins a new life of the server.
func (w *watcher) up() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.started = time.Now()
}

// down ends the life of the server.
func (w *watcher) down() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.started = time.Time{}
}

// measure adds a sample with the given time to each series, unless the server is down.
func (w *watcher) measure(ctx context.Context, at time.Duration) error {
	w.mu.Lock()
	started := w.started
	w.mu.Unlock()
	if started.IsZero() {
		return nil
	}
	values, err := w.read(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.started != started {
		return nil // the server was stopped in the meantime
	}
	if err != nil {
		return err
	}
	for i, s := range w.series {
		s.samples = append(s.samples, sample{at, values[i]})
	}
	return nil
}

// read returns the present value of each series.
func (w *watcher) read(ctx context.Context) ([]float64, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, w.url+"/metrics", http.NoBody)
	if err != nil {
		return nil, err
	}
	answer, err := w.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		return nil, err
	}
	metrics := map[string]string{}
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		metrics[name] = value
	}
	hotSet, err := hotSetBytes(metrics)
	if err != nil {
		return nil, fmt.Errorf("hot set: %w", err)
	}
	values := make([]float64, len(w.series))
	for i, s := range w.series {
		if s.metric == "" {
			values[i], err = diskBytes(w.dir)
		} else {
			values[i], err = strconv.ParseFloat(metrics[s.metric], 64)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.name, err)
		}
		if s.hasHotSet {
			values[i] -= hotSet
		}
	}
	return values, nil
}

// hotSetBytes returns the size of the hot set, but at most its capacity, because more is a leak.
func hotSetBytes(metrics map[string]string) (float64, error) {
	size, sizeErr := strconv.ParseFloat(metrics[`vectord_memory_bytes{owner="hot_set"}`], 64)
	capacity, capacityErr := strconv.ParseFloat(metrics["vectord_hot_set_capacity_bytes"], 64)
	return min(size, capacity), errors.Join(sizeErr, capacityErr)
}

// last returns the latest values as a text.
func (w *watcher) last() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var parts []string
	for _, s := range w.series {
		if n := len(s.samples); n > 0 {
			parts = append(parts, fmt.Sprintf("%s %.0f", s.name, s.samples[n-1].value/s.unit))
		}
	}
	return strings.Join(parts, "; ")
}

// diskBytes returns the size of all files in a directory. Files may disappear in the meantime.
func diskBytes(dir string) (sum float64, err error) {
	err = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var info fs.FileInfo
			if info, err = entry.Info(); err == nil {
				sum += float64(info.Size())
			}
		}
		if errors.Is(err, os.ErrNotExist) {
			return nil
		}
		return err
	})
	return sum, err
}
