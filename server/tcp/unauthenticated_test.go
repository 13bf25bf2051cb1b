package tcpserver_test

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/wire"
	tcpserver "github.com/vectord/vectord/server/tcp"
)

// TestIdleConnectionsLockNobodyOut opens more idle connections than the server accepts. New clients
// must still be served.
func TestIdleConnectionsLockNobodyOut(t *testing.T) {
	address, _ := start(t, newFake(), tcpserver.Options{MaxConnections: 20})
	for range 60 {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	for range 3 {
		if _, err := dial(t, address, client.TCPOptions{}).Submit(t.Context(), "q", api.NewTask{Payload: []byte("1")}); err != nil {
			t.Error(err)
		}
	}
}

// TestBrowsersHaveNoFrames checks that a web page cannot use this server, even if its domain name
// points to the server's address. A browser starts with an HTTP request, which is not a valid
// handshake.
func TestBrowsersHaveNoFrames(t *testing.T) {
	address, _ := start(t, newFake(), tcpserver.Options{})
	resp, err := http.Post("http://"+address+"/", "text/plain", strings.NewReader("vctd\x00\x01\x00\x00"))
	if err == nil {
		b, _ := io.ReadAll(resp.Body)
		t.Errorf("HTTP was answered: %d %q", resp.StatusCode, b)
		resp.Body.Close()
	}
}

// TestLimitsOfHello checks the time and the memory that a client gets before it has shown a key.
func TestLimitsOfHello(t *testing.T) {
	within(t, tcpserver.Options{}, func(t *testing.T, p *pipes, _ *fake, _ *tcpserver.Server) {
		r, begun := p.stranger(t), time.Now()
		if _, _, ok := r.next(); ok || time.Since(begun) != 5*time.Second {
			t.Errorf("without hello, the connection ends after %v", time.Since(begun))
		}
		r = p.stranger(t)
		defer r.Close()
		r.send(wire.FrameHello, wire.FlagS2, 1, &wire.Hello{Client: strings.Repeat("x", 20_000)})
		r.refusal(1, 413)
	})
}

// stranger opens a connection and sends only the handshake.
func (p *pipes) stranger(t testing.TB) raw {
	ours, theirs := net.Pipe()
	p.conns <- theirs
	r := raw{t, ours}
	r.shake(wire.Version)
	return r
}

// TestFramesOfOneKeyHaveAShare checks that only a key that may manage the server can use all the
// memory for frames.
func TestFramesOfOneKeyHaveAShare(t *testing.T) {
	o := tcpserver.Options{Keys: auth.Keys{APIKey: "secret", ReadOnlyAPIKey: "look"}, Memory: quota.NewMemory(10_000)}
	within(t, o, func(t *testing.T, p *pipes, _ *fake, _ *tcpserver.Server) {
		f := func(key string, bytes int, want wire.FrameType) {
			t.Helper()
			r := p.stranger(t)
			defer r.Close()
			r.send(wire.FrameHello, 0, 1, &wire.Hello{APIKey: key})
			r.next()
			r.send(wire.FramePing, 0, 2, &wire.Hello{Client: strings.Repeat("x", bytes)})
			if h, _, _ := r.next(); h.Type != want {
				t.Errorf("%d bytes with %s: %+v", bytes, key, h)
			}
			synctest.Wait()
		}
		f("look", 7_000, wire.FrameResult)
		f("look", 7_000, wire.FrameResult)
		f("look", 8_000, wire.FrameError)
		f("secret", 8_000, wire.FrameResult)
	})
}
