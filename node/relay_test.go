package node

import (
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/wire"
)

// TestRelayTakesTheDetour submits a task over TCP at a node that cannot call the leader.
func TestRelayTakesTheDetour(t *testing.T) {
	virtual(t, func(t *testing.T) {
		hosts := newHosts(t, 3)
		hosts[0].net.impair(hosts[1].station(), hosts[0].station(), fault{silent: true})
		time.Sleep(5 * time.Second)

		conn := connectInMemory(t, hosts[1].get())
		exchangeFrames(t, conn, wire.FrameHello, &wire.Hello{})
		exchangeFrames(t, conn, wire.FrameSubmitBatch, &wire.Submit{Queue: "q", Tasks: make([]wire.NewTask, 1)})
		hosts[0].must("GET", "/queues/q", "")
	})
}

// connectInMemory returns a connection to the TCP server of a node, after the handshake.
func connectInMemory(t *testing.T, n *Node) net.Conn {
	const address = "127.0.0.1:6335"
	direct := newMemoryNetwork(rand.New(rand.NewPCG(0, 0)))
	ln, err := direct.station().listen(address)
	testutil.Must(t, err)

	_, s := NewServers(n, "", 0)
	go s.Serve(ln)
	conn, err := direct.station().dial(t.Context(), address)
	testutil.Must(t, err)
	t.Cleanup(func() {
		testutil.Must(t, conn.Close())
		testutil.Must(t, s.Shutdown(context.Background()))
	})

	handshake := binary.BigEndian.AppendUint16([]byte(wire.Magic), wire.Version)
	testutil.Must(t, testutil.ErrOf(conn.Write(append(handshake, 0, 0))))
	return conn
}

// exchangeFrames sends a request, which must succeed.
func exchangeFrames(t *testing.T, conn net.Conn, kind wire.FrameType, m wire.Marshaler) {
	t.Helper()
	frame, err := wire.AppendFrame(nil, kind, 0, 1, m)
	testutil.Must(t, err)
	testutil.Must(t, testutil.ErrOf(conn.Write(frame)))

	var header [wire.HeaderBytes]byte
	testutil.Must(t, testutil.ErrOf(io.ReadFull(conn, header[:])))
	h, err := wire.ParseHeader(&header)
	testutil.Must(t, err)

	body := make([]byte, h.BodyBytes)
	testutil.Must(t, testutil.ErrOf(io.ReadFull(conn, body)))
	if h.Type != wire.FrameResult {
		t.Fatalf("%s: got %s with %q, want a result", kind, h.Type, body)
	}
}
