//go:build !race

package node

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/testutil"
)

// TestLongCodesMoveToDiskWhenMemoryIsShort writes more codes than the memory limit has room for,
// and starts again with them. The race detector's graphs are on the heap, and cannot be paged out.
func TestLongCodesMoveToDiskWhenMemoryIsShort(t *testing.T) {
	testutil.Long(t)
	const dim, points, batch, limit = 4096, 2400, 40, 96 << 20 // 38 MiB of codes, of about 30 that are free
	vector := func(id int) []float32 {
		rng, v := rand.New(rand.NewPCG(uint64(id), 0)), make([]float32, dim)
		for i := range v {
			v[i] = rng.Float32()
		}
		return v
	}
	dir := t.TempDir()
	virtual(t, func(t *testing.T) {
		start := func(limit int64) *Node {
			n, err := Open(Config{DataDir: dir, MemoryLimit: limit, Logger: quiet})
			testutil.Must(t, err)
			return n
		}
		f := func(n *Node, want string) {
			t.Helper()
			for id := 0; id < points; id += points / 10 {
				if got := exactIDs(t, n.Engine(), vector(id), false); got[0] != api.NumberID(uint64(id)) {
					t.Errorf("point %d does not find itself: %v", id, got)
				}
			}
			time.Sleep(3 * time.Second) // the node decides once a second
			info, err := n.Engine().CollectionInfo("c")
			testutil.Must(t, err)
			warned := slices.ContainsFunc(rest.Warnings(&info), func(w string) bool { return strings.Contains(w, "on disk") })
			if got := info.Recall[""].CodesOnDisk; got != want || warned != (want != "") || info.IndexedVectors != points {
				t.Errorf("%d vectors are indexed, with codes on disk for the reason %q, want %q; warnings: %q",
					info.IndexedVectors, got, want, rest.Warnings(&info))
			}
			testutil.Must(t, n.Close())
		}
		n := start(limit)
		config := api.DefaultCollectionConfig(dim, api.Euclid)
		config.Quantization, config.Optimizer.IndexingThreshold = []byte(api.QuantizationDisabled), 1
		config.HNSW.M, config.HNSW.EfConstruct, config.HNSW.EfSearch = 4, 8, 16
		testutil.Must(t, n.Engine().CreateCollection(t.Context(), "c", config))
		for first := 0; first < points; first += batch {
			op := api.Operation{Kind: api.OpUpsert}
			for id := first; id < first+batch; id++ {
				op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(id)), Vectors: api.Unnamed(vector(id))})
			}
			_, err := n.Engine().Write(t.Context(), "c", []api.Operation{op}, api.WriteOptions{})
			testutil.Must(t, err)
			time.Sleep(200 * time.Millisecond)
		}
		f(n, api.OnDiskForMemory)
		f(start(4*limit), "")
		f(start(limit), api.OnDiskForMemory)

		files, err := filepath.Glob(filepath.Join(dir, "index", "*.codes"))
		testutil.Must(t, err)
		testutil.Must(t, os.Truncate(files[0], 1<<20))
		report, err := Check(context.Background(), dir, quiet, nil)
		if err != nil || report.ProblemCount != 1 || !strings.Contains(report.Problems[0], "code file") {
			t.Errorf("the check of a damaged code file reports %q: %v", report.Problems, err)
		}
	})
}
