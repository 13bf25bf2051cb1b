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

// series is something that must not grow, with its values in each life of the server.
type series struct {
	name   string
	metric string  // of the server; "": the size of the data directory
	unit   float64 // the report divides values by it
	// tolerance is the growth during the whole measurement that is accepted, as a share of the median.
	tolerance float64
	lasts     bool // a restart does not reset it, so all lives of the server count as one
	hasHotSet bool // the metric includes the hot set, which the series leaves out
	lives     [][]sample
}

// judgedMin is the least time for which a series is judged. Files of a small load wait for minutes
// until they are compacted.
const judgedMin = 15 * time.Minute

const mega = 1 << 20

// watched returns an empty series for everything that must not grow.
func watched() []*series {
	return []*series{
		// The live heap is what the last garbage collection has left.
		{name: "live heap without the hot set, MiB", metric: "go_gc_heap_live_bytes",
			unit: mega, tolerance: 0.05, hasHotSet: true},
		{name: "resident memory without the hot set, MiB", metric: "process_resident_memory_bytes",
			unit: mega, tolerance: 0.05, hasHotSet: true},
		{name: "descriptors", metric: "process_open_fds", unit: 1, tolerance: 0.05},
		{name: "goroutines", metric: "go_goroutines", unit: 1, tolerance: 0.05},
		{name: "disk, MiB", unit: mega, tolerance: 0.05, lasts: true},
	}
}

// verdict says whether a series grows.
type verdict struct {
	median           float64
	perHour, atLeast float64 // the growth and its lower limit
	known            bool    // false: the series is too short
	grows            bool
}

// judge looks at the lowest value of each window. It ignores the warm-up after each start.
func (s *series) judge(warmUp, window time.Duration) (v verdict) {
	var lives [][]sample
	var values []float64
	var measured time.Duration
	for _, life := range s.lives {
		life = valleys(life, warmUp, window)
		if len(life) < 2 {
			continue
		}
		lives = append(lives, life)
		measured += life[len(life)-1].at - life[0].at
		for _, sample := range life {
			values = append(values, sample.value)
		}
	}
	v.median = median(values)
	v.perHour, v.atLeast, v.known = growth(lives)
	v.known = v.known && measured >= judgedMin
	v.grows = v.known && v.atLeast*measured.Hours() > s.tolerance*v.median
	return v
}

// watcher measures the server at regular intervals.
type watcher struct {
	url, dir string
	http     http.Client

	mu      sync.Mutex // guards the fields below
	series  []*series
	first   time.Time // when the first life began
	started time.Time // when the present life began; zero while the server is down
}

// up begins a new life of the server.
func (w *watcher) up() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.started = time.Now()
	if w.first.IsZero() {
		w.first = w.started
	}
	for _, s := range w.series {
		if len(s.lives) == 0 || !s.lasts {
			s.lives = append(s.lives, nil)
		}
	}
}

// down ends the life of the server.
func (w *watcher) down() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.started = time.Time{}
}

// measure adds a sample to each series, unless the server is down.
func (w *watcher) measure(ctx context.Context) error {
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
		since := started
		if s.lasts {
			since = w.first
		}
		life := &s.lives[len(s.lives)-1]
		*life = append(*life, sample{time.Since(since), values[i]})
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
		if life := s.lives[len(s.lives)-1]; len(life) > 0 {
			parts = append(parts, fmt.Sprintf("%s %.0f", s.name, life[len(life)-1].value/s.unit))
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
