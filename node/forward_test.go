package node

import (
	"context"
	"net"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// waitingServer answers a forwarded request when its context ends.
type waitingServer struct{ waiting, ended chan struct{} }

// ServeForwarded implements cluster.ForwardServer.
func (a waitingServer) ServeForwarded(ctx context.Context, _ []byte) ([]byte, error) {
	close(a.waiting)
	<-ctx.Done()
	close(a.ended)
	return nil, ctx.Err()
}

// ServeConn implements cluster.ForwardServer.
func (waitingServer) ServeConn(conn net.Conn) error { return conn.Close() }

// TestForwardEnds gives up a request that was forwarded to the leader. The leader must notice.
func TestForwardEnds(t *testing.T) {
	t.Parallel()
	nodes := newTestCluster(t, 2)
	leader := leaderOf(t, nodes)
	a := waitingServer{make(chan struct{}), make(chan struct{})}
	leader.get().Membership().SetServer(a)
	follower := nodes[0]
	if follower == leader {
		follower = nodes[1]
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		<-a.waiting
		cancel()
	}()
	if _, err := follower.get().Membership().Forward(ctx, []byte("request")); err == nil {
		t.Error("the request was answered")
	}
	testutil.Receive(t, "the end of the request on the leader", a.ended)
}
