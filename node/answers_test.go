package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/storage/storagetest"
)

// counting returns a context that adds the memory of its answer to reserved.
func counting(reserved *int) context.Context {
	return reqctx.WithResponseBudget(background, func(bytes int) error { *reserved += bytes; return nil })
}

// TestPagesOfManyQueues checks that the memory of a page does not grow with the number of queues in
// a token. Otherwise such a page could never fit.
func TestPagesOfManyQueues(t *testing.T) {
	const queues, size = 10, 10_000
	n := open(t, storagetest.NewCrashFS(nil))
	defer n.Close()
	var claims token.Claims
	task := api.NewTask{Payload: []byte(`"` + strings.Repeat("x", size) + `"`)}
	for i := range queues {
		claims.Queues = append(claims.Queues, token.Queue{Name: fmt.Sprint("q", i), Access: token.QueueAll})
		if _, err := n.Scheduler().Tasks().Submit(background, fmt.Sprint("q", i), []api.NewTask{task}); err != nil {
			t.Fatal(err)
		}
	}
	caller, err := auth.New(auth.Keys{APIKey: signingKey, JWTRBAC: true}, n.Engine()).Authenticate(signed(t, claims))
	if err != nil {
		t.Fatal(err)
	}
	caller.In("")
	listed := 0
	for c := (api.TaskScroll{MaxBytes: 2 * size}); ; {
		reserved := 0
		tasks, next, err := caller.Scheduler(n.Scheduler()).Tasks().Scroll(counting(&reserved), c)
		if err != nil || len(tasks) > 2 || reserved < len(tasks)*size || reserved > 4*size {
			t.Fatalf("%d tasks reserved %d bytes, %v", len(tasks), reserved, err)
		}
		listed += len(tasks)
		if next == nil {
			break
		}
		c.After = *next
	}
	if listed != queues {
		t.Errorf("%d tasks on all pages", listed)
	}
}

func TestMatrixReservesItsPairs(t *testing.T) {
	const points = 50
	n := open(t, storagetest.NewCrashFS(nil))
	defer n.Close()
	op := api.Operation{Kind: api.OpUpsert}
	for i := range points {
		op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(i)),
			Vectors: api.Vectors{{Vector: api.Vector{Values: []float32{1, float32(i)}}}}})
	}
	if err := n.Engine().CreateCollection(background, "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Engine().Write(background, "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	reserved := 0
	_, err := n.Engine().Matrix(counting(&reserved), "c", api.Matrix{Sample: points, Limit: points})
	if err != nil || reserved < points*(points-1)*api.RecordBytes/2 {
		t.Errorf("%d bytes reserved, %v", reserved, err)
	}
}

// TestMapsAndFacetsReserveTheirWork checks requests that need far more memory than their answers.
func TestMapsAndFacetsReserveTheirWork(t *testing.T) {
	const points, dim, long = 200, 256, 10_000
	n := open(t, storagetest.NewCrashFS(nil))
	defer n.Close()
	db := n.Engine()
	op := api.Operation{Kind: api.OpUpsert}
	for i := range points {
		op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(i)),
			Vectors: api.Vectors{{Vector: api.Vector{Values: make([]float32, dim)}}},
			Payload: fmt.Appendf(nil, `{"short":"%d","long":"%0*d","same":"%0*d"}`, i, long, i, long, 0)})
	}
	for name, shards := range map[string]int{"one": 1, "two": 2} {
		config := api.DefaultCollectionConfig(dim, api.Euclid)
		config.Params.ShardNumber = shards
		keyword := api.FieldSchema{Type: api.FieldKeyword}
		created := db.CreateCollection(background, name, config)
		_, written := db.Write(background, name, []api.Operation{op}, api.WriteOptions{})
		_, first := db.CreateFieldIndex(background, name, "short", keyword, true)
		_, second := db.CreateFieldIndex(background, name, "long", keyword, true)
		if err := errors.Join(created, written, first, second); err != nil {
			t.Fatal(err)
		}
	}
	full := errors.New("full")
	// f runs a request with a budget in bytes of work.
	f := func(bytes int64, want error, request func(context.Context) error) {
		t.Helper()
		var reserved atomic.Int64
		err := request(reqctx.WithResponseBudget(background, func(more int) error {
			if reserved.Add(4*int64(more)) > bytes {
				return full
			}
			return nil
		}))
		if !errors.Is(err, want) {
			t.Errorf("error %v after %d bytes, want %v", err, reserved.Load(), want)
		}
	}
	facet := func(name, key string) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := db.Facet(ctx, name, api.Facet{Key: key, Limit: 2})
			return err
		}
	}
	mapBy := func(key string) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := db.Map(ctx, "one", api.MapRequest{GroupBy: key, Limit: points})
			return err
		}
	}
	f(points*10, nil, facet("one", "short")) // it keeps only the most frequent values
	f(points*10, full, facet("two", "short"))
	f(points*200, nil, facet("two", "short"))
	f(points*long, full, facet("one", "long"))
	f(points*dim*4, full, mapBy("short"))
	f(points*long, nil, mapBy("same"))
	f(points*long, full, mapBy("long"))
}
