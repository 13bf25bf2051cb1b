package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/bench/zoo"
)

// Zoo measures how well searches with default settings find the vectors of each kind in package
// zoo.
type Zoo struct {
	Open    func() (ZooEngine, io.Closer, error) // opens an empty node; may be called concurrently
	Kinds   *regexp.Regexp                       // names of the kinds to measure
	Metrics []api.Distance
	Points  []int // numbers of points; each is measured separately; kinds with long vectors get fewer
	Batch   int   // points per write
	Deletes bool  // delete every third point, and then insert a third of the deleted ones again
}

// ZooEngine contains the methods of a node that Zoo uses.
type ZooEngine interface {
	CreateCollection(ctx context.Context, name string, config api.CollectionConfig) error
	DeleteCollection(ctx context.Context, name string) (existed bool, err error)
	Write(ctx context.Context, name string, ops []api.Operation,
		o api.WriteOptions) ([]api.UpdateResult, error)
	CollectionInfo(name string) (api.CollectionInfo, error)
	zoo.Searcher
}

const (
	// zooComponentsMax limits the size of a data set, so that vectors with 4,096 dimensions do not
	// take hours.
	zooComponentsMax = 1 << 26
	zooQueries       = 1000 // number of queries with new vectors, and of queries with vectors from the collection
	zooThreshold     = 100  // size in KiB from which a graph is built; a full scan would always find everything
	zooSettle        = 5 * time.Minute
	zooPoll          = 100 * time.Millisecond
)

// ZooReport is the result of Zoo. The cells with the lowest recall come first.
type ZooReport struct {
	Cells []ZooCell `json:"cells"`
	Below int       `json:"below_target"` // cells below the target after the node has measured its recall
}

// ZooCell is the result for one kind of data and one distance.
type ZooCell struct {
	Kind   string `json:"kind"`
	Metric string `json:"metric"`
	Points int    `json:"points"`
	Dim    int    `json:"dim"`

	Indexed  zoo.Result `json:"indexed"`  // as soon as the collection was green
	Settled  zoo.Result `json:"settled"`  // after the node had measured its recall
	Reported float64    `json:"reported"` // recall that the node has measured itself
	Ef       int        `json:"ef"`
	Remedies []string   `json:"remedies,omitempty"`
	Error    string     `json:"error,omitempty"` // reason why results are missing
}

// Run runs the benchmark. It measures as many cells at the same time as there are processors. If
// ctx ends or a node fails, it returns the finished cells and the error.
func (z *Zoo) Run(ctx context.Context, progress func(step string)) (report ZooReport, err error) {
	if z.Batch < 1 || len(z.Points) == 0 || slices.Min(z.Points) < 1 || len(z.Metrics) == 0 {
		return report, errors.New("batch and points must be 1 or more, and a metric is needed")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	wanted := z.cells()
	next := make(chan *zooTask)
	var working sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		working.Go(func() {
			if err := z.work(ctx, next); err != nil {
				cancel(err)
			}
		})
	}
	for i := range wanted {
		t := &wanted[i]
		progress(fmt.Sprintf("%d of %d: %s, %s, %d points", i+1, len(wanted), t.cell.Kind, t.cell.Metric, t.cell.Points))
		select {
		case next <- t:
		case <-ctx.Done():
		}
	}
	close(next)
	working.Wait()
	for _, t := range wanted {
		if t.done {
			report.Cells = append(report.Cells, t.cell)
			if t.cell.Error != "" || !t.cell.Settled.OK() {
				report.Below++
			}
		}
	}
	slices.SortStableFunc(report.Cells, func(a, b ZooCell) int { return cmp.Compare(a.Settled.New, b.Settled.New) })
	return report, context.Cause(ctx)
}

// zooTask is a cell that is to be measured.
type zooTask struct {
	kind     zoo.Kind
	distance api.Distance
	cell     ZooCell
	done     bool
}

func (z *Zoo) cells() (tasks []zooTask) {
	for _, kind := range zoo.Kinds() {
		if !z.Kinds.MatchString(kind.Name) {
			continue
		}
		for _, points := range z.Points {
			for _, d := range z.Metrics {
				points := min(points, zooComponentsMax/kind.Dim)
				tasks = append(tasks,
					zooTask{kind: kind, distance: d,
						cell: ZooCell{Kind: kind.Name, Metric: d.String(), Points: points, Dim: kind.Dim}})
			}
		}
	}
	return tasks
}

// work measures cells on its own node until there are no more cells or ctx ends.
func (z *Zoo) work(ctx context.Context, next <-chan *zooTask) (err error) {
	engine, node, err := z.Open()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, node.Close()) }()
	for t := range next {
		err := z.measure(ctx, engine, t)
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			t.cell.Error = err.Error()
		}
		t.done = true
	}
	return nil
}

func (z *Zoo) measure(ctx context.Context, engine ZooEngine, t *zooTask) (err error) {
	const name = "zoo"
	kind, d, cell := &t.kind, t.distance, &t.cell
	points := cell.Points
	config := api.DefaultCollectionConfig(kind.Dim, d)
	config.Optimizer.IndexingThreshold = zooThreshold
	if err := engine.CreateCollection(ctx, name, config); err != nil {
		return err
	}
	defer func() {
		_, dropErr := engine.DeleteCollection(context.WithoutCancel(ctx), name)
		err = errors.Join(err, dropErr)
	}()
	base, asked := kind.Vectors(1, points, zooQueries)
	write := func(op api.Operation) error {
		_, err := engine.Write(ctx, name, []api.Operation{op}, api.WriteOptions{})
		return err
	}
	upsert := func(every int) error {
		op := api.Operation{Kind: api.OpUpsert}
		for i := 0; i < points; i += every {
			op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Unnamed(base.At(i))})
			if len(op.Points) == z.Batch || i+every >= points {
				if err := write(op); err != nil {
					return err
				}
				op.Points = nil
			}
		}
		return nil
	}
	if err := upsert(1); err != nil {
		return err
	}
	var deleted func(i int) bool
	if z.Deletes {
		deleted = func(i int) bool { return i%3 == 0 && i%9 != 0 }
		op := api.Operation{Kind: api.OpDelete}
		for i := 0; i < points; i += 3 {
			op.IDs = append(op.IDs, api.NumberID(uint64(i)))
		}
		if err := errors.Join(write(op), upsert(9)); err != nil {
			return err
		}
	}
	truth := zoo.NewTruth(d, base, asked, zooQueries, deleted)
	settled := func(measured bool) error {
		return z.wait(ctx, func() (bool, error) {
			info, err := engine.CollectionInfo(name)
			recall := info.Recall[""]
			cell.Ef, cell.Remedies = recall.Ef, recall.Remedies
			if recall.Ratio != nil {
				cell.Reported = *recall.Ratio
			}
			return info.Status == api.StatusGreen &&
				(!measured || recall.Ratio != nil || info.IndexedVectors < zooMeasuredMin), err
		})
	}
	if err := settled(false); err != nil {
		return err
	}
	if cell.Indexed, err = truth.Measure(ctx, engine, name, api.SearchParams{}); err != nil {
		return err
	}
	if err := settled(true); err != nil {
		return err
	}
	cell.Settled, err = truth.Measure(ctx, engine, name, api.SearchParams{})
	return err
}

// zooMeasuredMin is the number of vectors from which a node measures its recall.
const zooMeasuredMin = 1000

func (z *Zoo) wait(ctx context.Context, done func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, zooSettle)
	defer cancel()
	ticker := time.NewTicker(zooPoll)
	defer ticker.Stop()
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return fmt.Errorf("the node has not settled: %w", ctx.Err())
		}
	}
}

// WriteTable prints the report as a table.
func (r *ZooReport) WriteTable(w io.Writer) error {
	var rows [][]string
	for _, c := range r.Cells {
		rows = append(rows,
			[]string{c.Kind, c.Metric, fmt.Sprint(c.Points), fmt.Sprint(c.Dim), fmt.Sprintf("%.3f", c.Indexed.New),
				fmt.Sprintf("%.3f", c.Indexed.Self), fmt.Sprintf("%.3f", c.Settled.New), fmt.Sprintf("%.3f", c.Settled.Self), fmt.Sprintf("%.3f", c.Reported),
				fmt.Sprint(c.Ef), cmp.Or(c.Error, strings.Join(c.Remedies, ", "))})
	}
	if err := bench.Table(w, []string{"data", "metric", "points", "dim", "recall", "self",
		"settled recall", "self", "reported", "ef", "remedies"}, rows); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w,
		"\n%d of %d are below a recall@%d of %v or find fewer than %v of the points by their own vector\n", r.Below,
		len(r.Cells), zoo.Nearest, zoo.RecallMin, zoo.SelfMin)
	return err
}
