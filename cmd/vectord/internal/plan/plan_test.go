package plan

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/dataset"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
)

// errorMax is how far a plan may be from the measured size, as a share of it.
const errorMax = 0.15

// TestAgainstServers compares plans with what servers use.
func TestAgainstServers(t *testing.T) {
	compare(t, []Workload{
		{Points: 2_000, Dim: 200, Codec: api.CodecInt8, PayloadBytes: 300},
		{Points: 2_000, Dim: 600, Codec: api.CodecBinary},
	})
}

// TestLongAgainstServers does the same with more kinds of data. PLAN_SCALE multiplies the number of
// points. With -v it prints a table, and PLAN_SCALE=10 gives it ten times the points.
func TestLongAgainstServers(t *testing.T) {
	testutil.Long(t)
	scale, err := strconv.ParseInt(cmp.Or(os.Getenv("PLAN_SCALE"), "1"), 10, 64)
	if err != nil {
		t.Fatalf("PLAN_SCALE: %v", err)
	}
	compare(t, []Workload{
		{Points: 10_000 * scale, Dim: 100, Codec: api.CodecInt8},
		{Points: 5_000 * scale, Dim: 100, Codec: api.CodecInt8, PayloadBytes: 2_000},
		{Points: 3_000 * scale, Dim: 384, Codec: api.CodecInt8, PayloadBytes: 500},
		{Points: 2_000 * scale, Dim: 768, Codec: api.CodecInt8},
		{Points: 2_000 * scale, Dim: 768, Codec: api.CodecBinary, PayloadBytes: 200},
		{Points: 3_000 * scale, Dim: 256, Codec: api.CodecFloat32},
		{Points: 3_000 * scale, Dim: 200, Codec: api.CodecProduct, Compression: 8},
	})
}

func compare(t *testing.T, workloads []Workload) {
	var table strings.Builder
	for _, w := range workloads {
		w.Replicas = 1
		n, err := Compute(w)
		if err != nil {
			t.Fatal(err)
		}
		memory, disk := measure(t, w, n.MemoryLimit)
		fmt.Fprintf(&table, "| %d × %d | %s | %d B | %s | %s |\n", w.Points, w.Dim, w.Codec, w.PayloadBytes,
			deviation(t, w, "index", n.Index, memory), deviation(t, w, "disk", n.Data+n.SavedGraph, disk))
	}
	t.Logf("\n| Points | Codec | Payload | Index in memory | Data on disk |\n|---|---|---|---|---|\n%s", &table)
}

// deviation compares a planned size with the measured one.
func deviation(t *testing.T, w Workload, what string, planned, measured int64) string {
	t.Helper()
	by := float64(planned)/float64(measured) - 1
	if math.Abs(by) > errorMax {
		t.Errorf("%+v: %s: planned %d bytes, measured %d", w, what, planned, measured)
	}
	return fmt.Sprintf("%.1f MB, planned %.1f (%+.0f %%)", float64(measured)/1e6, float64(planned)/1e6, 100*by)
}

// measure loads a workload into a node with the given memory limit, and waits until everything is
// indexed. It returns the memory of the index, and the size of the data without logs.
func measure(t *testing.T, w Workload, limit int64) (memory, disk int64) {
	t.Helper()
	dir, metrics := t.TempDir(), prometheus.NewRegistry()
	n := open(t, dir, limit, metrics)
	config := api.DefaultCollectionConfig(w.Dim, api.Cosine)
	config.Optimizer.IndexingThreshold = 1
	switch w.Codec {
	case api.CodecFloat32:
		config.Quantization = []byte(api.QuantizationDisabled)
	case api.CodecBinary:
		config.Quantization = []byte(`{"binary": {}}`)
	case api.CodecProduct:
		config.Quantization = fmt.Appendf(nil, `{"product": {"compression": "x%d"}}`, w.Compression)
	}
	if err := n.Engine().CreateCollection(t.Context(), "c", config); err != nil {
		t.Fatal(err)
	}
	load(t, n, w)
	testutil.Eventually(t, "the index", func() bool {
		info, err := n.Engine().CollectionInfo("c")
		return err == nil && info.IndexedVectors == int(w.Points)
	})
	memory = owned(t, metrics, "graph", "slots")
	if err := n.Close(); err != nil { // saves the graph
		t.Fatal(err)
	}
	if err := open(t, dir, limit, nil).Close(); err != nil { // moves what is in logs into tables
		t.Fatal(err)
	}
	return memory, size(t, dir)
}

func open(t *testing.T, dir string, limit int64, metrics *prometheus.Registry) *node.Node {
	t.Helper()
	n, err := node.Open(node.Config{DataDir: dir, MemoryLimit: limit, Logger: slog.New(slog.DiscardHandler), Metrics: metrics})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func load(t *testing.T, n *node.Node, w Workload) {
	t.Helper()
	text := sample(t)
	vectors := dataset.NewClustered(1, int(w.Points), w.Dim)
	var points []api.Point
	for done := false; !done; {
		p, err := vectors.Next()
		if done = errors.Is(err, io.EOF); !done {
			p.Vectors = api.Unnamed(append([]float32(nil), p.Vectors.Unnamed()...))
			p.Payload = payload(text, p.ID.Number(), w.PayloadBytes)
			points = append(points, p)
		}
		if len(points) == 1_000 || done && len(points) > 0 {
			upsert := []api.Operation{{Kind: api.OpUpsert, Points: points}}
			if _, err := n.Engine().Write(t.Context(), "c", upsert, api.WriteOptions{}); err != nil {
				t.Fatal(err)
			}
			points = nil
		}
	}
}

// sample returns text for payloads. It is real text, because the server compresses it.
func sample(t *testing.T) string {
	t.Helper()
	pages, err := filepath.Glob("../../../../docs/reference/*.md")
	if err != nil {
		t.Fatal(err)
	}
	var text []byte
	for _, name := range pages {
		page, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		text = append(text, page...)
	}
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' || r == '"' || r == '\\' { // these would be escaped in JSON
			return -1
		}
		return r
	}, string(text))
}

// payload returns an object of the given size with a piece of the text, or nil if size is 0.
func payload(text string, number uint64, size int) []byte {
	if size == 0 {
		return nil
	}
	const frame = `{"text":""}`
	begin := int(number*7919) % (len(text) - size)
	return []byte(`{"text":"` + text[begin:begin+size-len(frame)] + `"}`)
}

// owned returns the memory of the given owners.
func owned(t *testing.T, metrics *prometheus.Registry, owners ...string) (sum int64) {
	t.Helper()
	families, err := metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			for _, owner := range owners {
				if f.GetName() == "vectord_memory_bytes" && m.GetLabel()[0].GetValue() == owner {
					sum += int64(m.GetGauge().GetValue())
				}
			}
		}
	}
	return sum
}

// size returns the size of the files in a directory, without logs.
func size(t *testing.T, dir string) (sum int64) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || filepath.Ext(path) == ".log" {
			return err
		}
		info, err := entry.Info()
		if err == nil {
			sum += info.Size()
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sum
}
