package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/internal/testutil"
)

// TestDetour breaks the link from node 1 to node 2, and mends it again.
func TestDetour(t *testing.T) {
	security := files(t)
	var network faulty
	var blocked atomic.Pointer[string]
	one := listen(t, Options{Security: security, Node: "1", Dial: func(ctx context.Context, address string) (net.Conn, error) {
		if b := blocked.Load(); b != nil && *b == address {
			return nil, errors.New("blocked")
		}
		return network.dial(ctx, address)
	}})
	two, three := listen(t, Options{Security: security, Node: "2"}), listen(t, Options{Security: security, Node: "3"})
	two.Handle(methodEcho, func(_ context.Context, from string, _ []byte) ([]byte, error) { return []byte(from), nil })

	nodes := []*Transport{one, two, three}
	for _, n := range nodes {
		others := map[string]string{}
		for _, other := range nodes {
			if other != n {
				others[other.o.Node] = other.Addr().String()
			}
		}
		n.Start()
		n.Watch(others, func() []byte { return []byte("of " + n.o.Node) })
	}
	testutil.Eventually(t, "a note", func() bool { return string(one.Links()["3"].Note) == "of 3" })

	blocked.Store(new(two.Addr().String()))
	network.cut()
	testutil.Eventually(t, "node 3 learns of the broken link", func() bool {
		return slices.Equal(three.Links()["1"].CannotCall, []string{"2"})
	})

	target := At("2", two.Addr().String())
	testutil.Eventually(t, "a call on the detour, which shows its true caller", func() bool {
		caller, _ := one.Call(t.Context(), target, methodEcho, pattern(3*chunkBytes))
		return string(caller) == one.Addr().String()
	})

	from, to := mustGroup(t, one, 1), mustGroup(t, two, 1)
	var sent net.Conn
	testutil.Eventually(t, "a stream on the detour", func() bool {
		sent, _ = from.Connect(target)
		return sent != nil
	})
	_, err := sent.Write([]byte("data"))
	testutil.Must(t, errors.Join(err, sent.Close()))
	received, err := to.Accept()
	testutil.Must(t, err)
	if got, _ := io.ReadAll(received); string(got) != "data" {
		t.Errorf("got %q over the stream, want data", got)
	}

	blocked.Store(nil)
	testutil.Eventually(t, "the direct link", func() bool {
		return one.links.routeTo("2").via == "" && len(one.CannotCall()) == 0
	})
}

// TestTunnelLeadsOnlyToMembers checks that a node cannot be used to reach other hosts.
func TestTunnelLeadsOnlyToMembers(t *testing.T) {
	var network faulty
	security := files(t)
	caller, third := listen(t, Options{Security: security}), listen(t, Options{Security: security, Dial: network.dial})
	third.Start()

	tunnel := dialRaw(t, caller, third, hello{kind: kindTunnel})
	testutil.Must(t, writeShort(tunnel, []byte(caller.Addr().String())))
	mustEnd(t, tunnel)
	if network.count() != 0 {
		t.Error("the node has dialled an address from the tunnel")
	}
}

// TestRaftStreamTimesOutOnlyInSilence sends one message to receivers that take their time.
func TestRaftStreamTimesOutOnlyInSilence(t *testing.T) {
	message := pattern(100)
	f := func(name string, perByte, beforeResponse time.Duration, wantResponse bool) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				defer near.Close()
				receiver := newReceivingStream(slowReader{far, perByte})
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					defer far.Close()
					_, _ = io.ReadFull(receiver, make([]byte, len(message)))
					time.Sleep(beforeResponse)
					_, _ = receiver.Write([]byte("ok"))
				}()

				go near.Write(message) // a kernel would buffer it
				response, err := io.ReadAll(&sendingStream{stream: &stream{Conn: near}, traffic: logEntries})
				if got := bytes.Equal(response, []byte("ok")); got != wantResponse {
					t.Errorf("got %q, %v; want a response: %v", response, err, wantResponse)
				}
				near.Close()
				<-ended
			})
		})
	}
	f("a slow link", time.Second, 0, true)
	f("a dead link", 2*stallTimeout, 0, false)
	f("a slow disk", 0, 3*stallTimeout, true)
	f("a dead disk", 0, time.Minute, false)
}

// slowReader reads one byte at a time.
type slowReader struct {
	net.Conn
	perByte time.Duration
}

func (r slowReader) Read(p []byte) (int, error) {
	time.Sleep(r.perByte)
	return r.Conn.Read(p[:1])
}
