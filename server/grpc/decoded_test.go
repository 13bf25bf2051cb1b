package grpcserver

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

func copies[T any](n int, element T) []T { return slices.Repeat([]T{element}, n) }

func TestDecodedBytesCoverTheHeap(t *testing.T) {
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	f := func(name string, m proto.Message) (growth float64) {
		t.Helper()
		b, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		before, out := heap(), m.ProtoReflect().New().Interface()
		if err := proto.Unmarshal(b, out); err != nil {
			t.Fatal(err)
		}
		kept := []any{b, m, out}
		keep := func(converted any, err error) {
			kept = append(kept, converted)
			if err != nil {
				t.Fatal(name, err)
			}
		}
		switch out := out.(type) {
		case *qdrant.UpsertPoints:
			keep(pointsOf(out.Points))
		case *qdrant.QueryBatchPoints:
			for _, q := range out.QueryPoints {
				keep(new(call).queryOf(q))
			}
		}
		used := heap() - before
		runtime.KeepAlive(kept)
		estimate := decodedBytes(b, m.ProtoReflect().Descriptor())
		if estimate < used || estimate > 12*used {
			t.Errorf("%s: estimated %d bytes, used %d", name, estimate, used)
		}
		return float64(estimate) / float64(len(b))
	}
	search := func(name string, q *qdrant.QueryPoints) {
		t.Helper()
		f(name, &qdrant.QueryBatchPoints{QueryPoints: copies(100, q)})
	}
	must := func(name string, n int, c *qdrant.Condition) {
		t.Helper()
		search(name, &qdrant.QueryPoints{Filter: &qdrant.Filter{Must: copies(n, c)}})
	}
	upsert := func(name string, n, dimension int, payload map[string]any) float64 {
		t.Helper()
		return f(name, &qdrant.UpsertPoints{Points: copies(n, &qdrant.PointStruct{Id: qdrant.NewIDNum(1),
			Vectors: qdrant.NewVectorsDense(make([]float32, dimension)), Payload: qdrant.NewValueMap(payload)})})
	}
	one := qdrant.NewIDNum(1)
	f("ids", &qdrant.GetPoints{Ids: copies(100_000, one)})
	search("prefetch", &qdrant.QueryPoints{Query: qdrant.NewQueryFusion(qdrant.Fusion_RRF),
		Prefetch: copies(33, &qdrant.PrefetchQuery{})})
	search("paths", &qdrant.QueryPoints{WithPayload: qdrant.NewWithPayloadInclude(copies(1000, "a")...)})
	search("examples", &qdrant.QueryPoints{Query: qdrant.NewQueryRecommend(
		&qdrant.RecommendInput{Positive: copies(600, qdrant.NewVectorInputID(one))})})
	must("has_id", 1, qdrant.NewHasID(copies(1000, one)...))
	must("any", 1, qdrant.NewMatchInts("a", copies(1000, int64(1))...))
	must("conditions", 500, qdrant.NewMatchInt("a", 1))
	upsert("tiny points", 10_000, 1, map[string]any{"a": 1})
	upsert("values", 100, 1, map[string]any{"a": copies(1000, any(1))})
	upsert("objects", 100, 1, map[string]any{"a": copies(300, any(map[string]any{"a": 1}))})
	wide := map[string]any{}
	for i := range 10 {
		wide[fmt.Sprint("key", i)] = "some value"
	}
	// The smallest budget of a server accepts 176 MiB, which must be enough for a message of 32 MiB.
	if growth := upsert("ordinary points", 5000, 128, wide); growth > 176.0/32 {
		t.Errorf("ordinary points are estimated at %.1f times their size", growth)
	}
}

func TestDecodedMessagesAreBounded(t *testing.T) {
	const budget = 1 << 20
	counted := quota.NewMemory(budget)
	points := qdrant.NewPointsClient(serveAndDial(t, oracle.New(), Options{Memory: counted, RequestTimeout: 2 * time.Second}))
	f := func(ids int, want codes.Code, text string, retry bool) {
		t.Helper()
		var trailer metadata.MD
		_, err := points.Get(t.Context(), &qdrant.GetPoints{CollectionName: "c", Ids: copies(ids, qdrant.NewIDNum(1))},
			grpc.Trailer(&trailer))
		if status.Code(err) != want || !strings.Contains(err.Error(), text) || len(trailer["retry-after"]) > 0 != retry {
			t.Errorf("%d ids: %v, trailer %v", ids, err, trailer)
		}
	}
	f(20_000, codes.ResourceExhausted, "when decoded, at most 2097152", false)
	f(10_000, codes.NotFound, "", false)
	other := counted.Hold(quota.Owner, false)
	testutil.Must(t, errors.Join(other.TryTake(1), other.Take(t.Context(), budget)))
	f(10_000, codes.ResourceExhausted, "another such request is running", true)
}
