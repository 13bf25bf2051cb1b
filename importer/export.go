package importer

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
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/internal/transfer"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/terminal"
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

// Export describes an export. vectord export --help explains the flags of the same names.
type Export struct {
	File       string
	Collection string
	Force      bool
	Client     func(attempts int) (*client.Client, error) // as in Options
}

// Run writes all points of the collection to the file.
func (e *Export) Run(ctx context.Context, stdout, stderr io.Writer) error {
	s := &session{Ctx: ctx, Stdout: stdout, Stderr: stderr}
	extension := strings.ToLower(filepath.Ext(e.File))
	if extension != ".parquet" && extension != ".jsonl" && extension != ".ndjson" {
		return fmt.Errorf("%s: expected a name that ends in .parquet or .jsonl", e.File)
	}
	if _, err := os.Stat(e.File); err == nil && !e.Force {
		return fmt.Errorf("%s exists; --force replaces it", e.File)
	}
	server, err := e.Client(transfer.Attempts)
	if err != nil {
		return err
	}
	info, err := afterPendingWrites(s.Ctx, s.Stderr, func() (api.CollectionInfo, error) {
		return server.Collections().Info(s.Ctx, e.Collection)
	})
	if err != nil {
		return err
	}
	models, err := server.CollectionModels(s.Ctx, e.Collection)
	if err != nil {
		return err
	}
	beyondInt64, err := firstIDFrom(s.Ctx, server, e.Collection, math.MaxInt64+1)
	if err != nil {
		return err
	}
	layout := &table.Layout{TextIDs: beyondInt64 != nil,
		Settings: table.Settings{Config: info.Config, Models: models, Indexes: map[string]api.FieldSchema{}}}
	for field, index := range info.Fields {
		layout.Indexes[field] = index.FieldSchema
	}
	begin, points := time.Now(), 0
	err = durable.ReplaceFile(durable.OS, e.File, e.File+partialSuffix, func(out durable.File) (err error) {
		w := table.NewJSONLWriter(out, layout)
		if extension == ".parquet" {
			if w, err = table.NewParquetWriter(out, layout); err != nil {
				return err
			}
		}
		if points, err = e.copyPoints(s, server, &info, w); err != nil {
			return err
		}
		if err := e.checkSameModels(s, server, models); err != nil {
			return err
		}
		if err := w.Close(); err != nil || extension == ".parquet" {
			return err
		}
		return transfer.SaveJSON(e.File+table.SettingsSuffix, &layout.Settings)
	})
	if err != nil {
		return err
	}
	fmt.Fprintf(s.Stdout, "%s of collection %q written to %s in %.1f s\n", terminal.Counted(points, "point"), e.Collection, e.File,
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
			terminal.Counted(len(awaited), "write"))
	}
	isAwaited := func(w api.PendingWrite) bool {
		return slices.ContainsFunc(awaited, func(a api.PendingWrite) bool {
			return a.OperationID == w.OperationID && a.AcceptedAt == w.AcceptedAt
		})
	}
	for err == nil && slices.ContainsFunc(info.PendingWrites, isAwaited) {
		if service.Sleep(ctx, exportPollInterval) != nil {
			return info, ctx.Err()
		}
		info, err = read()
	}
	return info, err
}

// checkSameModels returns an error if the collection has switched a model since the export began.
func (e *Export) checkSameModels(s *session, server *client.Client, before map[string]api.CollectionModel) error {
	now, err := server.CollectionModels(s.Ctx, e.Collection)
	for name, m := range now {
		if m.Label != before[name].Label {
			return fmt.Errorf("collection %q has changed its model, so the file would mix two models: export it again", e.Collection)
		}
	}
	return err
}

// copyPoints writes the points in the order of their ids, and returns their number.
func (e *Export) copyPoints(s *session, server *client.Client, info *api.CollectionInfo, w table.Writer) (int, error) {
	bar := terminal.NewProgress(s.Stderr)
	defer bar.Clear()
	pageMax := exportPageMax
	if strict := info.Config.StrictMode; strict != nil && strict.MaxQueryLimit != nil {
		pageMax = min(pageMax, max(1, *strict.MaxQueryLimit))
	}
	scroll := api.ScrollRequest{Limit: min(exportPageFirst, pageMax), Select: api.Selection{Vectors: true, Payload: true}}
	for points := 0; ; {
		page, err := server.Points().Scroll(s.Ctx, e.Collection, scroll)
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
		points += len(page.Points)
		if page.Next == nil {
			return points, nil
		}
		scroll.Offset, scroll.Limit = page.Next, min(max(1, len(page.Points)*exportPageBytes/bytes), pageMax)
		bar.Show(fmt.Sprintf("%s %d points", terminal.Bar(float64(points)/float64(max(info.Points, 1))), points))
	}
}
