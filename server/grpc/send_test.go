package grpcserver

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

const largeBytes = 1 << 20

// large is a model whose pages have one large point.
type large struct{ *oracle.Model }

func (large) Scroll(context.Context, string, api.ScrollRequest) (api.ScrollPage, error) {
	return api.ScrollPage{Points: []api.Record{{Payload: fmt.Appendf(nil, `{"a":%q}`, strings.Repeat("x", largeBytes))}}}, nil
}

// TestUnreadResponsesCount checks that a response counts in the budget until it has left the
// server's memory, in each way that it can.
func TestUnreadResponsesCount(t *testing.T) {
	// ask requests a page. The client's small window stops the response until the client reads it.
	ask := func(ctx context.Context, o Options, options ...grpc.CallOption) (*grpc.ClientConn, grpc.ClientStream) {
		t.Helper()
		conn := serveAndDial(t, large{oracle.New()}, o)
		own, err := grpc.NewClient(conn.Target(), grpc.WithStaticStreamWindowSize(64<<10),
			grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { own.Close() })
		stream, err := own.NewStream(ctx, &grpc.StreamDesc{}, "/qdrant.Points/Scroll", options...)
		if err == nil {
			err = stream.SendMsg(&qdrant.ScrollPoints{CollectionName: "c"})
		}
		if err != nil {
			t.Fatal(err)
		}
		return own, stream
	}
	f := func(end func(*grpc.ClientConn, grpc.ClientStream, context.CancelFunc) error, options ...grpc.CallOption) {
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		counted := quota.NewMemory(quota.DefaultMemoryBytes)
		conn, stream := ask(ctx, Options{Memory: counted, RequestTimeout: time.Hour}, options...)
		testutil.Eventually(t, "the answer to count", func() bool { return counted.Used() > largeBytes })
		if err := end(conn, stream, cancel); err != nil {
			t.Error(err)
		}
		testutil.Eventually(t, "the memory to be given back", func() bool { return counted.Used() == 0 })
	}
	read := func(_ *grpc.ClientConn, s grpc.ClientStream, _ context.CancelFunc) error {
		return s.RecvMsg(&qdrant.ScrollResponse{})
	}
	f(read)
	f(read, grpc.UseCompressor("gzip"))
	f(func(c *grpc.ClientConn, _ grpc.ClientStream, _ context.CancelFunc) error { return c.Close() })
	f(func(_ *grpc.ClientConn, _ grpc.ClientStream, cancel context.CancelFunc) error { cancel(); return nil })

	counted := quota.NewMemory(quota.DefaultMemoryBytes)
	_, stream := ask(t.Context(), Options{Memory: counted, RequestTimeout: 100 * time.Millisecond})
	_, _ = stream.Header() // the response has begun; the server gives up on a client that never reads it
	testutil.Eventually(t, "the memory to be given back", func() bool { return counted.Used() == 0 })
}
