package grpcserver

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

// TestIdleConnectionsLockNobodyOut opens more idle connections than the server accepts. New clients
// must still be served.
func TestIdleConnectionsLockNobodyOut(t *testing.T) {
	conn := serveAndDial(t, oracle.New(), Options{Keys: auth.Keys{APIKey: "secret"}, MaxConnections: 20})
	for range 150 {
		c, err := net.Dial("tcp", conn.Target())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	for range 3 {
		next, err := grpc.NewClient(conn.Target(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer next.Close()
		if _, err := qdrant.NewQdrantClient(next).HealthCheck(t.Context(), &qdrant.HealthCheckRequest{}); err != nil {
			t.Errorf("health: %v", err)
		}
		if _, err := qdrant.NewCollectionsClient(next).List(withKey(t.Context(), "secret"), &qdrant.ListCollectionsRequest{}); err != nil {
			t.Errorf("collections: %v", err)
		}
	}
}

// TestAnswersAreBounded checks that a response is refused if it needs more memory than all
// responses together may use.
func TestAnswersAreBounded(t *testing.T) {
	conn := serveAndDial(t, reserving{oracle.New()}, Options{Memory: quota.NewMemory(1000)})
	points := qdrant.NewPointsClient(conn)
	for limit, want := range map[uint32]codes.Code{100: codes.OK, 1000: codes.ResourceExhausted} {
		for range 3 {
			if _, err := points.Scroll(t.Context(), &qdrant.ScrollPoints{CollectionName: "c", Limit: &limit}); status.Code(err) != want {
				t.Errorf("a page of %d: %v", limit, err)
			}
		}
	}
}

// reserving is a model whose pages reserve one byte per point.
type reserving struct{ *oracle.Model }

func (reserving) Scroll(ctx context.Context, _ string, r api.ScrollRequest) (api.ScrollPage, error) {
	return api.ScrollPage{}, reqctx.ReserveResponse(ctx, r.Limit)
}

// TestBrowsersHaveNoCalls checks that a web page cannot call this server, even if its domain name
// points to the server's address. Without TLS, browsers use HTTP/1.1, which gRPC does not support.
// With TLS, they require a certificate for the page's domain name.
func TestBrowsersHaveNoCalls(t *testing.T) {
	conn := serveAndDial(t, oracle.New(), Options{})
	resp, err := http.Post("http://"+conn.Target()+"/qdrant.Collections/List", "application/grpc",
		strings.NewReader("\x00\x00\x00\x00\x00"))
	if err != nil {
		return
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body)
	if resp.StatusCode == 200 {
		t.Errorf("a call over HTTP/1.1: %d %q", resp.StatusCode, b)
	}
}

// begin starts a call, and sends no message yet.
func begin(ctx context.Context, t *testing.T, conn *grpc.ClientConn, method string) grpc.ClientStream {
	t.Helper()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, method)
	if err != nil {
		t.Fatal(err)
	}
	return stream
}

// TestHealthChecksWaitForNothing checks that a call without a key needs no place for receiving.
func TestHealthChecksWaitForNothing(t *testing.T) {
	conn := serveAndDial(t, oracle.New(), Options{Keys: auth.Keys{APIKey: "secret"}})
	if err := begin(t.Context(), t, conn, "/qdrant.Qdrant/HealthCheck").RecvMsg(new(qdrant.HealthCheckReply)); err != nil {
		t.Error(err)
	}
}

// TestOneKeyHasAShare checks that the calls of one key leave places to the others.
func TestOneKeyHasAShare(t *testing.T) {
	conn := serveAndDial(t, oracle.New(), Options{Keys: auth.Keys{APIKey: "secret", ReadOnlyAPIKey: "look"},
		MaxConcurrentCalls: 8})
	ended := make(chan error, 7)
	for range cap(ended) {
		stream := begin(withKey(t.Context(), "look"), t, conn, "/qdrant.Points/Count")
		go func() { ended <- stream.RecvMsg(new(qdrant.CountResponse)) }()
	}
	err := testutil.Receive(t, "a call to be refused", ended)
	if !strings.Contains(status.Convert(err).Message(), "more than 6 calls at the same time with this key") {
		t.Errorf("a call beyond the share: %v", err)
	}
	if err := count(withKey(t.Context(), "secret"), conn, "c"); status.Code(err) != codes.NotFound || len(ended) > 0 {
		t.Errorf("another key, after %d calls have ended: %v", len(ended), err)
	}
}

// TestAnswersCountInTheShare requests a page that fits the budget, but not the share of one key.
func TestAnswersCountInTheShare(t *testing.T) {
	points := qdrant.NewPointsClient(serveAndDial(t, reserving{oracle.New()},
		Options{Keys: auth.Keys{APIKey: "secret", ReadOnlyAPIKey: "look"}, Memory: quota.NewMemory(1000)}))
	for key, want := range map[string]codes.Code{"secret": codes.OK, "look": codes.ResourceExhausted} {
		_, err := points.Scroll(withKey(t.Context(), key), &qdrant.ScrollPoints{CollectionName: "c", Limit: new(uint32(300))})
		if status.Code(err) != want {
			t.Errorf("with the key %s: %v", key, err)
		}
	}
}
