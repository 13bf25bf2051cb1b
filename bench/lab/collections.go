package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
)

// Collections measures the cost of empty collections on a node inside this process: the time to
// create them, the time to start with them, and the memory they need. It also measures whether
// anything is left over after collections are created and deleted.
type Collections struct {
	Open    func() (CollectionsEngine, io.Closer, error) // opens the data directory of the node
	Count   int                                          // number of collections; missing ones are created
	Dim     int
	Cycles  int           // collections that are created, filled with a point and deleted, one after the other
	Clients int           // clients that create collections at the same time
	Idle    time.Duration // how long the idle node is observed
}

// CollectionsEngine contains the methods of a node that Collections uses.
type CollectionsEngine interface {
	Collections() []string
	CreateCollection(ctx context.Context, name string, config api.CollectionConfig) error
	DeleteCollection(ctx context.Context, name string) (existed bool, err error)
	Write(ctx context.Context, name string, ops []api.Operation,
		o api.WriteOptions) ([]api.UpdateResult, error)
}

// CollectionsReport is the result of Collections. Peak is the peak of the whole process. If the run
// creates no collections, it is the peak during the start.
type CollectionsReport struct {
	Collections   int     `json:"collections"`
	Created       int     `json:"created"`
	CreateSeconds float64 `json:"create_seconds"`
	BootSeconds   float64 `json:"boot_seconds"`
	ListSeconds   float64 `json:"list_seconds"`
	Resident      int64   `json:"resident_bytes"` // after the start and a garbage collection
	Peak          int64   `json:"peak_bytes"`
	Goroutines    int     `json:"goroutines"`
	IdleCPU       float64 `json:"idle_cpu_ratio"` // share of one core that the idle node uses

	Cycles        int     `json:"cycles"`
	CycleSeconds  float64 `json:"cycle_seconds"`
	Before, After struct {
		Goroutines int   `json:"goroutines"`
		Files      int   `json:"open_files"`
		Resident   int64 `json:"resident_bytes"`
	}
}

// Run runs the benchmark. progress is called with each step.
func (c *Collections) Run(ctx context.Context, progress func(step string)) (report CollectionsReport, err error) {
	if c.Count < 1 || c.Dim < 1 || c.Dim > api.MaxDimension ||
		c.Cycles < 0 || c.Clients < 1 || c.Clients > bench.ThreadsMax {
		return report, fmt.Errorf("%d collections of dimension %d, %d cycles, %d clients: collections must be 1 or more, the dimension from 1 to %d, cycles 0 or more, clients from 1 to %d",
			c.Count, c.Dim, c.Cycles, c.Clients, api.MaxDimension, bench.ThreadsMax)
	}
	progress("starting")
	begin := time.Now()
	db, node, err := c.Open()
	if err != nil {
		return report, err
	}
	defer func() { err = errors.Join(err, node.Close()) }()
	if len(db.Collections()) < c.Count {
		if err := c.create(ctx, db, &report, progress); err != nil {
			return report, err
		}
		if err := node.Close(); err != nil {
			return report, err
		}
		progress(fmt.Sprintf("starting with %d collections", c.Count))
		begin = time.Now()
		if db, node, err = c.Open(); err != nil {
			return report, err
		}
	}
	report.BootSeconds = time.Since(begin).Seconds()
	begin = time.Now()
	report.Collections = len(db.Collections())
	report.ListSeconds = time.Since(begin).Seconds()
	if report.Resident, err = bench.Resident(); err != nil {
		return report, err
	}
	if report.Peak, err = bench.StatusBytes("VmHWM"); err != nil {
		return report, err
	}
	report.Goroutines = runtime.NumGoroutine()
	if c.Idle > 0 {
		progress("watching the idle node")
		before := bench.CPUTime()
		select {
		case <-time.After(c.Idle):
		case <-ctx.Done():
			return report, ctx.Err()
		}
		report.IdleCPU = (bench.CPUTime() - before).Seconds() / c.Idle.Seconds()
	}
	return report, c.cycle(ctx, db, &report, progress)
}

// create creates the missing collections.
func (c *Collections) create(ctx context.Context, db CollectionsEngine,
	report *CollectionsReport, progress func(step string)) error {
	have := map[string]bool{}
	for _, name := range db.Collections() {
		have[name] = true
	}
	progress(fmt.Sprintf("creating %d collections", c.Count-len(have)))
	begin := time.Now()
	var created atomic.Int64
	err := bench.Each(ctx, c.Clients, c.Count, func(i int) error {
		name := fmt.Sprintf("empty-%06d", i)
		if have[name] {
			return nil
		}
		created.Add(1)
		return db.CreateCollection(ctx, name, api.DefaultCollectionConfig(c.Dim, api.Cosine))
	})
	report.Created, report.CreateSeconds = int(created.Load()), time.Since(begin).Seconds()
	return err
}

// cycle creates and deletes collections. It compares the node at the end with the node after a
// tenth of the cycles, when its pools and buffers are filled.
func (c *Collections) cycle(ctx context.Context, db CollectionsEngine,
	report *CollectionsReport, progress func(step string)) (err error) {
	if c.Cycles == 0 {
		return nil
	}
	measure := func() (goroutines, files int, bytes int64, err error) {
		time.Sleep(time.Second) // wait for what a deletion frees in the background
		entries, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			return 0, 0, 0, fmt.Errorf("count open files: %w", err)
		}
		bytes, err = bench.Resident()
		return runtime.NumGoroutine(), len(entries), bytes, err
	}
	progress(fmt.Sprintf("creating and dropping %d collections", c.Cycles))
	config := api.DefaultCollectionConfig(c.Dim, api.Cosine)
	vector := make([]float32, c.Dim)
	vector[0] = 1
	var begin time.Time
	for i := range c.Cycles + c.Cycles/10 {
		if i == c.Cycles/10 {
			if report.Before.Goroutines, report.Before.Files, report.Before.Resident, err = measure(); err != nil {
				return err
			}
			begin = time.Now()
		}
		name := fmt.Sprintf("cycle-%d", i)
		if err := db.CreateCollection(ctx, name, config); err != nil {
			return err
		}
		point := api.Point{ID: api.NumberID(1),
			Vectors: api.Vectors{{Vector: api.Dense(append([]float32(nil), vector...))}}}
		if _, err := db.Write(ctx, name, []api.Operation{{Kind: api.OpUpsert, Points: []api.Point{point}}},
			api.WriteOptions{}); err != nil {
			return err
		}
		if _, err := db.DeleteCollection(ctx, name); err != nil {
			return err
		}
	}
	report.Cycles, report.CycleSeconds = c.Cycles, time.Since(begin).Seconds()
	report.After.Goroutines, report.After.Files, report.After.Resident, err = measure()
	return err
}

// WriteTable prints the report as a table.
func (r *CollectionsReport) WriteTable(w io.Writer) error {
	if r.Created > 0 {
		fmt.Fprintf(w, "created %d collections in %.1f s (%.0f/s)\n\n", r.Created, r.CreateSeconds,
			float64(r.Created)/r.CreateSeconds)
	}
	megabytes := func(b int64) string { return fmt.Sprintf("%.1f", float64(b)/1e6) }
	err := bench.Table(w, []string{"collections", "boot s", "list ms", "MB resident", "MB peak", "goroutines", "idle CPU"},
		[][]string{{fmt.Sprint(r.Collections), fmt.Sprintf("%.2f", r.BootSeconds), fmt.Sprintf("%.1f", 1e3*r.ListSeconds),
			megabytes(r.Resident), megabytes(r.Peak), fmt.Sprint(r.Goroutines), fmt.Sprintf("%.1f %%", 100*r.IdleCPU)}})
	if err != nil || r.Cycles == 0 {
		return err
	}
	fmt.Fprintf(w, "\n%d collections created, written to and dropped in %.1f s (%.0f/s)\n\n", r.Cycles, r.CycleSeconds,
		float64(r.Cycles)/r.CycleSeconds)
	return bench.Table(w, []string{"", "goroutines", "open files", "MB resident"}, [][]string{
		{"before", fmt.Sprint(r.Before.Goroutines), fmt.Sprint(r.Before.Files), megabytes(r.Before.Resident)},
		{"after", fmt.Sprint(r.After.Goroutines), fmt.Sprint(r.After.Files), megabytes(r.After.Resident)}})
}
