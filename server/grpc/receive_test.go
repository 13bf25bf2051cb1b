package grpcserver

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

// countOfSize returns a valid message of a little more than so many bytes.
func countOfSize(bytes int) *qdrant.CountPoints {
	filter := &qdrant.Filter{Must: []*qdrant.Condition{qdrant.NewMatchKeyword("a", strings.Repeat("x", bytes))}}
	return &qdrant.CountPoints{CollectionName: "c", Filter: filter}
}

// TestMessagesWaitForMemory sends more at once than the memory takes. All calls must succeed, and
// the server must never hold more than its budget.
func TestMessagesWaitForMemory(t *testing.T) {
	const budget, calls = 1 << 20, 12
	memory := quota.NewMemory(budget)
	entered, release := make(chan struct{}, calls), make(chan struct{})
	e := faulty{oracle.New(), func(context.Context) error {
		if used := memory.Used(); used > budget {
			t.Errorf("%d bytes are in use, want at most %d", used, budget)
		}
		entered <- struct{}{}
		<-release
		return nil
	}}
	points := qdrant.NewPointsClient(serveAndDial(t, e, Options{Memory: memory, RequestTimeout: testutil.Timeout}))

	var burst sync.WaitGroup
	for range calls {
		burst.Go(func() {
			if _, err := points.Count(t.Context(), countOfSize(budget/3)); err != nil {
				t.Error(err)
			}
		})
	}
	testutil.Receive(t, "the first call", entered)
	testutil.Receive(t, "the second call", entered)
	close(release)
	burst.Wait()
	testutil.Eventually(t, "the memory to be returned", func() bool { return memory.Used() == 0 })
}

// TestMessagesTakeWhatMemoryAllows checks the default limit, before and after decompression.
func TestMessagesTakeWhatMemoryAllows(t *testing.T) {
	const budget = 1 << 20
	e := faulty{oracle.New(), func(context.Context) error { return nil }}
	points := qdrant.NewPointsClient(serveAndDial(t, e, Options{Memory: quota.NewMemory(budget)}))

	for _, options := range [][]grpc.CallOption{nil, {grpc.UseCompressor(gzip.Name)}} {
		if _, err := points.Count(t.Context(), countOfSize(budget/2-100), options...); err != nil {
			t.Errorf("half of the budget: %v", err)
		}

		_, err := points.Count(t.Context(), countOfSize(budget/2), options...)
		if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "--max-request-size") {
			t.Errorf("more than half of the budget: %v", err)
		}
	}
}

// TestOneMessageForEachCall sends no message, and two.
func TestOneMessageForEachCall(t *testing.T) {
	conn := serveAndDial(t, oracle.New(), Options{})
	for _, messages := range []int{0, 2} {
		stream := begin(t.Context(), t, conn, "/qdrant.Points/Count")
		for range messages {
			_ = stream.SendMsg(countOfSize(1)) // RecvMsg reports the error
		}
		_ = stream.CloseSend()

		if err := stream.RecvMsg(new(qdrant.CountResponse)); status.Code(err) != codes.Internal {
			t.Errorf("%d messages: %v, want the code Internal", messages, err)
		}
	}
}

// TestClientsChooseTheirTime checks the deadline that the engine sees.
func TestClientsChooseTheirTime(t *testing.T) {
	left := make(chan time.Duration, 1)
	e := faulty{oracle.New(), func(ctx context.Context) error {
		deadline, _ := ctx.Deadline()
		left <- time.Until(deadline)
		return nil
	}}
	points := qdrant.NewPointsClient(serveAndDial(t, e, Options{RequestTimeout: 5 * time.Minute}))

	f := func(deadline time.Duration, timeout *uint64, want time.Duration) {
		t.Helper()
		ctx := t.Context()
		if deadline > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, deadline)
			defer cancel()
		}

		if _, err := points.Count(ctx, &qdrant.CountPoints{CollectionName: "c", Timeout: timeout}); err != nil {
			t.Fatal(err)
		}
		if got := <-left; got > want+time.Second || got < want-time.Minute {
			t.Errorf("the call has %v, want %v", got, want)
		}
	}
	f(0, nil, 5*time.Minute)
	f(0, new(uint64(600)), 10*time.Minute)
	f(0, new(uint64(1<<63)), api.MaxTimeout)
	f(20*time.Minute, nil, 20*time.Minute)
	f(20*time.Minute, new(uint64(120)), 2*time.Minute)
	f(24*time.Hour, nil, api.MaxTimeout)
}

// TestResponseWaitsForMemory lets a page run out of memory once.
func TestResponseWaitsForMemory(t *testing.T) {
	const budget = 1 << 20
	memory := quota.NewMemory(budget)
	memory.Overdraw(quota.Owner, budget)
	e := returning{reserving{oracle.New()}, sync.OnceFunc(func() { memory.Return(quota.Owner, budget) })}
	points := qdrant.NewPointsClient(serveAndDial(t, e, Options{Memory: memory}))

	if _, err := points.Scroll(t.Context(), &qdrant.ScrollPoints{CollectionName: "c", Limit: new(uint32(100_000))}); err != nil {
		t.Error(err)
	}
	testutil.Eventually(t, "the memory to be returned", func() bool { return memory.Used() == 0 })
}

// returning is a model that calls a function after each page.
type returning struct {
	reserving
	after func()
}

func (m returning) Scroll(ctx context.Context, name string, r api.ScrollRequest) (api.ScrollPage, error) {
	defer m.after()
	return m.reserving.Scroll(ctx, name, r)
}
