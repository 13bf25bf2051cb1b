package node

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// TestPagesByBytes reads all points in pages with a size limit and compares them with one large
// page. It also checks that each page reserves memory for what it reads.
func TestPagesByBytes(t *testing.T) {
	n, err := Open(Config{DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	for _, shards := range []int{1, 3} {
		name := fmt.Sprint("c", shards)
		config := api.DefaultCollectionConfig(2, api.Dot)
		config.Params.ShardNumber = shards
		if err := n.Engine().CreateCollection(t.Context(), name, config); err != nil {
			t.Fatal(err)
		}
		var points []api.Point
		for i := range 300 {
			payload := fmt.Sprintf(`{"text":%q}`, strings.Repeat("x", i*37%500))
			points = append(points, api.Point{ID: api.NumberID(uint64(i)),
				Vectors: api.Unnamed([]float32{1, 2}), Payload: []byte(payload)})
		}
		if _, err := n.Engine().Write(t.Context(), name, []api.Operation{{Kind: api.OpUpsert, Points: points}}, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
		for _, maxBytes := range []int{1, 3000, 1 << 20} {
			var got []api.PointID
			r := api.ScrollRequest{Limit: 250, MaxBytes: maxBytes, Select: api.Selection{Payload: true}}
			pages := 0
			var reserved atomic.Int64
			ctx := reqctx.WithResponseBudget(t.Context(), func(bytes int) error { reserved.Add(int64(bytes)); return nil })
			for r.Limit > 0 {
				page, err := n.Engine().Scroll(ctx, name, r)
				if err != nil || len(page.Points) == 0 {
					t.Fatal(len(got), err)
				}
				for i := range page.Points {
					got = append(got, page.Points[i].ID)
				}
				r.Offset, r.Limit = page.Next, r.Limit-len(page.Points)
				pages++
			}
			ascending := slices.IsSortedFunc(got, api.PointID.Compare)
			if !ascending || len(slices.Compact(got)) != 250 || r.Offset == nil ||
				r.Offset.Compare(api.NumberID(250)) != 0 ||
				pages == 1 != (maxBytes == 1<<20) || reserved.Load() < 250*250 {
				t.Errorf("%d shards, %d bytes: %d points in %d pages, %d bytes reserved, then %v", shards, maxBytes,
					len(got), pages, reserved.Load(), r.Offset)
			}
		}
	}
}
