package worker_test

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/worker"
)

// BenchmarkSteps times a function with 1,000 steps, in its first run and in a replay. In a busy
// process, other goroutines keep half of the processors busy, so it never comes to rest.
func BenchmarkSteps(b *testing.B) {
	b.Run("sequential", func(b *testing.B) { benchmarkSteps(b, sequential) })
	b.Run("fan-out", func(b *testing.B) { benchmarkSteps(b, fanOut) })
	b.Run("fan-out in a busy process", func(b *testing.B) {
		for range max(runtime.GOMAXPROCS(0)/2, 1) {
			go func() {
				for b.Context().Err() == nil {
				}
			}()
		}
		benchmarkSteps(b, fanOut)
	})
}

const benchmarkedSteps = 1000

func sequential(ctx context.Context) error {
	for i := range benchmarkedSteps {
		if _, err := worker.Step(ctx, fmt.Sprint(i), constant(i), worker.StepOptions{Input: i}); err != nil {
			return err
		}
	}
	return nil
}

func fanOut(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for i := range benchmarkedSteps {
		group.Go(func() error {
			_, err := worker.Step(ctx, fmt.Sprint(i), constant(i), worker.StepOptions{Input: i})
			return err
		})
	}
	return group.Wait()
}

func benchmarkSteps(b *testing.B, steps func(context.Context) error) {
	db, err := vectord.Open(b.TempDir(), nil)
	testutil.Must(b, err)
	defer db.Close()

	var spent [2]time.Duration // in first runs and in replays
	w := worker.New(db, worker.Options{Queues: []string{"q"}, Logger: slog.New(slog.DiscardHandler)})
	worker.Register(w, api.Function{Name: "f"}, func(ctx context.Context, _ any) (any, error) {
		start := time.Now()
		if err := steps(ctx); err != nil {
			return nil, err
		}
		spent[worker.Task(ctx).Attempt-1] += time.Since(start)
		return nil, worker.Sleep(ctx, "replay", time.Millisecond)
	})
	ctx, stop := context.WithCancel(b.Context())
	var running sync.WaitGroup
	running.Go(func() { w.Run(ctx) })

	for b.Loop() {
		submitted, err := db.Tasks().Submit(ctx, "q", []api.NewTask{{Type: "f"}})
		testutil.Must(b, err)
		task, err := db.Tasks().Result(ctx, submitted[0].TaskID, time.Hour)
		if err != nil || task.Status != api.TaskCompleted {
			b.Fatalf("the task is %s: %v, %v", task.Status, task.Error, err)
		}
	}
	stop()
	running.Wait()
	b.ReportMetric(spent[0].Seconds()*1000/float64(b.N), "first-ms")
	b.ReportMetric(spent[1].Seconds()*1000/float64(b.N), "replay-ms")
}
