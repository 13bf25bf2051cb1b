package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/importer/table"
)

// Ingest measures how fast a running server accepts points over HTTP. A batch counts as accepted
// when it is durable and searches can find its points.
type Ingest struct {
	Client      *client.Client
	URL         string // only for the report
	Collection  string // created if missing; not deleted afterwards
	Base        table.Reader
	Metric      api.Distance // distance of the collection if it is created
	Batch       int
	Concurrency int
}

// IngestReport is the result of Ingest.
type IngestReport struct {
	URL         string  `json:"url"`
	Collection  string  `json:"collection"`
	Batch       int     `json:"batch"`
	Concurrency int     `json:"concurrency"`
	Points      uint64  `json:"points"`
	Batches     int     `json:"batches"`
	Seconds     float64 `json:"seconds"`
	PointRate   float64 `json:"points_per_second"`
	Latency             // latency of a batch
}

// Run runs the benchmark.
func (g *Ingest) Run(ctx context.Context) (IngestReport, error) {
	first, err := g.Base.Next()
	if errors.Is(err, io.EOF) {
		return IngestReport{}, fmt.Errorf("the data set is empty")
	}
	if err != nil {
		return IngestReport{}, err
	}
	if _, err := g.Client.Collections().Info(ctx, g.Collection); client.StatusOf(err) == http.StatusNotFound {
		err = g.Client.Collections().Create(ctx, g.Collection,
			api.DefaultCollectionConfig(len(first.Vectors.Unnamed()), g.Metric))
		if err != nil {
			return IngestReport{}, err
		}
	} else if err != nil {
		return IngestReport{}, err
	}
	latencies := newHistogram()
	load := importer.Load{Client: g.Client, Collection: g.Collection, Batch: g.Batch, Concurrency: g.Concurrency,
		Written: func(took time.Duration) { record(latencies, took) }}
	report, err := load.Run(ctx, &unread{Reader: g.Base, first: &first})
	return IngestReport{URL: g.URL, Collection: g.Collection, Batch: g.Batch, Concurrency: g.Concurrency,
		Points: report.Points, Batches: report.Batches, Seconds: report.Seconds,
		PointRate: float64(report.Points) / report.Seconds, Latency: latencyOfHistogram(latencies)}, err
}

// unread is a reader that first returns a point that was already read, and then the remaining
// points.
type unread struct {
	table.Reader
	first *api.Point // nil once it was read again
}

// Next implements table.Reader.
func (u *unread) Next() (api.Point, error) {
	if p := u.first; p != nil {
		u.first = nil
		return *p, nil
	}
	return u.Reader.Next()
}

// WriteTable prints the report as a table.
func (r *IngestReport) WriteTable(w io.Writer) error {
	fmt.Fprintf(w, "%s · collection %s · %d points in %.2f s · batches of %d on %d connections\n\n",
		r.URL, r.Collection, r.Points, r.Seconds, r.Batch, r.Concurrency)
	return Table(w, append([]string{"points/s", "batches"}, latencyHeader...),
		[][]string{append([]string{fmt.Sprintf("%.0f", r.PointRate), fmt.Sprint(r.Batches)}, r.cells()...)})
}
