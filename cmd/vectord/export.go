package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/dataset"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/durable"
)

const (
	// A page of an export has about exportPageBytes, to judge from the page before it.
	exportPageBytes = 4 << 20
	exportPageFirst = 16
	exportPageMax   = 1000

	// exportPollInterval is how often an export asks whether the pending writes have ended.
	exportPollInterval = 200 * time.Millisecond

	// partialSuffix marks the file of an export until it is complete. A part of a file with JSON
	// lines would look complete.
	partialSuffix = ".partial"
)

type exportCmd struct {
	File        string `arg:"" help:"File to write: .parquet or .jsonl." placeholder:"FILE"`
	Collection  string `help:"Collection to export." required:""`
	Force       bool   `help:"Replace the file if it exists."`
	serverFlags `embed:""`
}

// Help is shown by export --help.
func (exportCmd) Help() string {
	return `Examples:

    vectord export papers.parquet --collection papers
    vectord import papers.parquet --collection copy --create

The file is a table that pyarrow, polars and DuckDB read. Its columns are id, vector (vector_NAME for named vectors), payload as
JSON text, and expires_at. Memories and documents are points too, so they are included. The collection's settings, model and payload
indexes go into the Parquet file, or beside the JSON lines into FILE.collection.json. import --create uses them.

An export is no snapshot: it may miss points that are written meanwhile. For that, use vectord backup.`
}

// Run writes all points of the collection to the file.
func (c *exportCmd) Run(s *session) error {
	extension := strings.ToLower(filepath.Ext(c.File))
	if extension != ".parquet" && extension != ".jsonl" && extension != ".ndjson" {
		return fmt.Errorf("%s: expected a name that ends in .parquet or .jsonl", c.File)
	}
	if _, err := os.Stat(c.File); err == nil && !c.Force {
		return fmt.Errorf("%s exists; --force replaces it", c.File)
	}
	server, err := c.Client(importAttempts)
	if err != nil {
		return err
	}
	info, err := afterPendingWrites(s.Ctx, s.Stderr, func() (api.CollectionInfo, error) {
		return server.Collections().Info(s.Ctx, c.Collection)
	})
	if err != nil {
		return err
	}
	models, err := server.CollectionModels(s.Ctx, c.Collection)
	if err != nil {
		return err
	}
	beyondInt64, err := firstIDFrom(s.Ctx, server, c.Collection, math.MaxInt64+1)
	if err != nil {
		return err
	}
	layout := &dataset.Layout{TextIDs: beyondInt64 != nil,
		Settings: dataset.Settings{Config: info.Config, Models: models, Indexes: map[string]api.FieldSchema{}}}
	for field, index := range info.Fields {
		layout.Indexes[field] = index.FieldSchema
	}
	begin, points := time.Now(), 0
	err = durable.ReplaceFile(durable.OS, c.File, c.File+partialSuffix, func(out durable.File) (err error) {
		w := dataset.NewJSONLWriter(out, layout)
		if extension == ".parquet" {
			if w, err = dataset.NewParquetWriter(out, layout); err != nil {
				return err
			}
		}
		if points, err = c.copyPoints(s, server, &info, w); err != nil {
			return err
		}
		if err := c.checkSameModels(s, server, models); err != nil {
			return err
		}
		if err := w.Close(); err != nil || extension == ".parquet" {
			return err
		}
		return saveJSON(c.File+dataset.SettingsSuffix, &layout.Settings)
	})
	if err != nil {
		return err
	}
	fmt.Fprintf(s.Stdout, "%s of collection %q written to %s in %.1f s\n", counted(points, "point"), c.Collection, c.File,
		time.Since(begin).Seconds())
	if info.Config.Params.ShardingMethod != "" {
		fmt.Fprintln(s.Stderr, "warning: the file lacks the shard keys of the points, and may have an id several times; a snapshot keeps them")
	}
	if points != info.Points {
		fmt.Fprintf(s.Stderr, "warning: the collection had %d points when the export began; it has changed meanwhile\n", info.Points)
	}
	return nil
}

// afterPendingWrites returns the info of a collection once the writes by filter that are pending
// now have ended. An earlier export would have only a part of them.
func afterPendingWrites(ctx context.Context, stderr io.Writer, read func() (api.CollectionInfo, error)) (api.CollectionInfo, error) {
	info, err := read()
	awaited := info.PendingWrites
	if len(awaited) > 0 {
		fmt.Fprintf(stderr, "waiting for %s by filter; pending_writes in the collection's info shows the progress\n",
			counted(len(awaited), "write"))
	}
	isAwaited := func(w api.PendingWrite) bool {
		return slices.ContainsFunc(awaited, func(a api.PendingWrite) bool {
			return a.OperationID == w.OperationID && a.AcceptedAt == w.AcceptedAt
		})
	}
	for err == nil && slices.ContainsFunc(info.PendingWrites, isAwaited) {
		select {
		case <-time.After(exportPollInterval):
		case <-ctx.Done():
			return info, ctx.Err()
		}
		info, err = read()
	}
	return info, err
}

// checkSameModels returns an error if the collection has switched a model since the export began.
func (c *exportCmd) checkSameModels(s *session, server *client.Client, before map[string]api.CollectionModel) error {
	now, err := server.CollectionModels(s.Ctx, c.Collection)
	for name, m := range now {
		if m.Label != before[name].Label {
			return fmt.Errorf("collection %q has changed its model, so the file would mix two models: export it again", c.Collection)
		}
	}
	return err
}

// copyPoints writes the points in the order of their ids, and returns their number.
func (c *exportCmd) copyPoints(s *session, server *client.Client, info *api.CollectionInfo, w dataset.Writer) (int, error) {
	bar := newProgress(s.Stderr)
	defer bar.clear()
	pageMax := exportPageMax
	if strict := info.Config.StrictMode; strict != nil && strict.MaxQueryLimit != nil {
		pageMax = min(pageMax, max(1, *strict.MaxQueryLimit))
	}
	scroll := api.ScrollRequest{Limit: min(exportPageFirst, pageMax), Select: api.Selection{Vectors: true, Payload: true}}
	for points := 0; ; {
		page, err := server.Points().Scroll(s.Ctx, c.Collection, scroll)
		if err != nil {
			return points, err
		}
		bytes := 1
		for i := range page.Points {
			if err := w.Write(&page.Points[i]); err != nil {
				return points, err
			}
			bytes += page.Points[i].Bytes()
		}
		if points += len(page.Points); page.Next == nil {
			return points, nil
		}
		scroll.Offset, scroll.Limit = page.Next, min(max(1, len(page.Points)*exportPageBytes/bytes), pageMax)
		bar.show(fmt.Sprintf("%s %d points", progressBar(float64(points)/float64(max(info.Points, 1))), points))
	}
}
