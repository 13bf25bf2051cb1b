package importer

import (
	"cmp"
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
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/terminal"
)

const (
	// A page of an export has about exportPageBytes, to judge from the page before it.
	exportPageBytes = 4 << 20
	exportPageFirst = 16
	exportPageMax   = 1000
)

// Export describes an export. vectord export --help explains the flags of the same names.
type Export struct {
	File       string
	Collection string
	Filter     *api.Filter // nil: all points
	Force      bool
	Client     func(attempts int) (*client.Client, error) // as in Options

	OwnKey *api.ShardKey // of the exported tenant; the file has it even without points
}

// Run writes the points of the collection to the file.
func (e *Export) Run(ctx context.Context, stdout, stderr io.Writer) error {
	s := newSession(ctx, stdout, stderr)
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
	access, err := accessOf(s.Ctx, server)
	if err != nil {
		return err
	}
	s.Ctx = access.unrestricted(s.Ctx)
	if _, _, ofTenant := api.SplitTenant(e.Collection); !ofTenant && access.Tenant != "" {
		e.Collection = api.OfTenant(e.Collection, access.Tenant)
	}
	info, err := transfer.AfterPendingWrites(s.Ctx, s.Stderr, func() (api.CollectionInfo, error) {
		return server.CollectionWithFingerprints(s.Ctx, e.Collection)
	})
	if err != nil {
		return err
	}
	beyondInt64, err := firstIDFrom(s.Ctx, server, e.Collection, e.Filter, math.MaxInt64+1)
	if err != nil {
		return err
	}
	layout := &table.Layout{TextIDs: beyondInt64 != nil,
		Settings: table.Settings{Config: info.Config, Models: info.Models, Indexes: transfer.IndexesOf(&info)}}
	if layout.Keys, err = e.keysOf(s.Ctx, server, &info); err != nil {
		return err
	}
	if e.Filter != nil {
		if info.Points, err = server.Points().Count(s.Ctx, e.Collection, api.CountRequest{Filter: e.Filter}); err != nil {
			return err
		}
	}
	begin, points := time.Now(), 0
	err = durable.ReplaceFile(durable.OS, e.File, e.File+transfer.PartialSuffix, func(out durable.File) (err error) {
		w := table.NewJSONLWriter(out, layout)
		if extension == ".parquet" {
			if w, err = table.NewParquetWriter(out, layout); err != nil {
				return err
			}
		}
		if points, err = e.copyPoints(s, server, &info, layout.Keys, w); err != nil {
			return err
		}
		if err := e.checkSameModels(s, server, info.Models); err != nil {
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
	if points != info.Points {
		fmt.Fprintf(s.Stderr, "warning: the collection had %d points when the export began; it has changed meanwhile\n", info.Points)
	}
	return nil
}

// checkSameModels returns an error if the collection has switched a model since the export began.
func (e *Export) checkSameModels(s *session, server *client.Client, before map[string]api.CollectionModel) error {
	now, err := server.CollectionWithFingerprints(s.Ctx, e.Collection)
	for name, m := range now.Models {
		if m.Label != before[name].Label {
			return fmt.Errorf("collection %q has changed its model, so the file would mix two models: export it again", e.Collection)
		}
	}
	return err
}

// keysOf returns the shard keys to export. With a filter, it leaves out those without a match,
// because their names are none of the reader's business.
func (e *Export) keysOf(ctx context.Context, server *client.Client, info *api.CollectionInfo) ([]table.Key, error) {
	params := &info.Config.Params
	if params.ShardingMethod != api.ShardingCustom {
		return nil, nil
	}
	if _, tenant, ok := api.SplitTenant(e.Collection); ok {
		key := *cmp.Or(e.OwnKey, &api.ShardKey{Name: tenant})
		first, err := server.Points().Scroll(ctx, e.Collection, api.ScrollRequest{Limit: 1}) // a tenant cannot list keys
		for _, p := range first.Points {
			if p.ShardKey != nil && slices.Contains(api.TenantKeys(tenant), *p.ShardKey) {
				key = *p.ShardKey
			}
		}
		return []table.Key{{Key: key, Shards: params.ShardNumber}}, err
	}
	keys, err := transfer.ShardKeys(ctx, server, e.Collection)
	if err != nil || e.Filter == nil {
		return keys, err
	}
	var matching []table.Key
	for _, k := range keys {
		n, err := server.Points().Count(ctx, e.Collection, api.CountRequest{Filter: e.Filter, ShardKeys: transfer.OnlyKey(k.Key)})
		if err != nil {
			return nil, err
		}
		if n > 0 || e.OwnKey != nil && *e.OwnKey == k.Key {
			matching = append(matching, k)
		}
	}
	return matching, nil
}

// copyPoints writes the points key by key and in the order of their ids, and returns their number.
func (e *Export) copyPoints(s *session, server *client.Client, info *api.CollectionInfo, keys []table.Key, w table.Writer) (int, error) {
	bar := terminal.NewProgress(s.Stderr)
	defer bar.Clear()
	pageMax := exportPageMax
	if strict := info.Config.StrictMode; strict != nil && strict.MaxQueryLimit != nil && !reqctx.Unrestricted(s.Ctx) {
		pageMax = min(pageMax, max(1, *strict.MaxQueryLimit))
	}
	scroll := api.ScrollRequest{Filter: e.Filter, Limit: min(exportPageFirst, pageMax), Select: api.Selection{Vectors: true, Payload: true}}
	keyed, points := info.Config.Params.ShardingMethod == api.ShardingCustom, 0
	for !keyed || len(keys) > 0 {
		if keyed {
			scroll.ShardKeys = transfer.OnlyKey(keys[0].Key)
		}
		page, err := server.Points().Scroll(s.Ctx, e.Collection, scroll)
		if err != nil {
			return points, err
		}
		bytes := 1
		for i := range page.Points {
			if keyed {
				page.Points[i].ShardKey = &keys[0].Key // a tenant's points may be in the shared key
			}
			if err := w.Write(&page.Points[i]); err != nil {
				return points, err
			}
			bytes += page.Points[i].Bytes()
		}
		points += len(page.Points)
		bar.Show(fmt.Sprintf("%s %d points", terminal.Bar(float64(points)/float64(max(info.Points, 1))), points))
		switch scroll.Offset = page.Next; {
		case page.Next != nil:
			scroll.Limit = min(max(1, len(page.Points)*exportPageBytes/bytes), pageMax)
		case !keyed:
			return points, nil
		default:
			keys, scroll.Limit = keys[1:], min(exportPageFirst, pageMax)
		}
	}
	return points, nil
}
