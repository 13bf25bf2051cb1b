package server

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/flags/flagstest"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

// beginBody sends a request with only the beginning of a body of the given size.
func (h *harness) beginBody(path, key string, size int) net.Conn {
	h.t.Helper()
	c := h.idle()
	if _, err := fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: x\r\napi-key: %s\r\nContent-Length: %d\r\n\r\n%9000s", path, key, size, ""); err != nil {
		h.t.Fatal(err)
	}
	return c
}

// get sends a request on a new connection, and reads only the header of the response.
func (h *harness) get(path, key string) (status int, c net.Conn) {
	h.t.Helper()
	c = h.idle()
	if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\napi-key: %s\r\n\r\n", path, key); err != nil {
		h.t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		h.t.Fatal(err)
	}
	return resp.StatusCode, c
}

func (h *harness) principal(key string) quota.Principal {
	h.t.Helper()
	caller, err := h.srv.guard.authorizer.Authenticate(key)
	if err != nil {
		h.t.Fatal(err)
	}
	return caller.Principal()
}

// TestSharesOfRequests fills a share of one key with requests whose bodies are incomplete. Only
// this key is then refused, until these requests end.
func TestSharesOfRequests(t *testing.T) {
	f := func(o Options, key, path string, requests, size int, want string) {
		t.Helper()
		o.APIKey, o.ReadOnlyAPIKey, o.JWTRBAC = "secret", "look", true
		h := start(t, oracle.New(), o)
		var clients []net.Conn
		for range requests {
			clients = append(clients, h.beginBody(path, key, size))
		}
		testutil.Eventually(t, "the bodies to be awaited", func() bool { return h.srv.options.Memory.Used() == requests*(size+1) })
		h.key = key
		h.refused(429, "POST", path+"?timeout=1", `{"filter":{}}`, "Too many requests: more than "+want+" with this key")
		h.key = "secret"
		h.refused(404, "POST", path, `{"filter":{}}`, "Not found: Collection `c` doesn't exist!")
		for _, c := range clients {
			c.Close()
		}
		testutil.Eventually(t, "the shares to be returned", func() bool {
			principal, s := h.principal(key), h.srv.limiter.shares
			for _, l := range []*quota.Limit{s.calls, s.writes} {
				if l.Take(principal, l.Each()) != nil {
					return false
				}
				l.Return(principal, l.Each())
			}
			return h.srv.options.Memory.Used() == 0
		})
	}
	const deletePath = "/collections/c/points/delete"
	writer := opening(t, "c", token.WritePoints)
	f(Options{MaxConcurrentCalls: 4}, "look", countPath, 3, 20_000, "3 requests at the same time")
	f(Options{MaxConcurrentCalls: 8}, writer, deletePath, 3, 20_000, "3 writes at the same time")
	f(Options{Memory: quota.NewMemory(400_000)}, "look", countPath, 2, 145_000, "300000 bytes of requests and answers in memory")
	f(Options{Memory: quota.NewMemory(400_000)}, writer, deletePath, 2, 110_000, "225000 bytes of writes in memory")
	f(Options{Memory: quota.NewMemory(400_000)}, writer, deletePath, 1, 250_000, "225000 bytes of writes in memory")
}

// TestEvaluationsTakeNoPlaces checks that evaluations, which are never refused for their number,
// leave the places and the memory to other requests.
func TestEvaluationsTakeNoPlaces(t *testing.T) {
	h := startWithFlags(t, Options{APIKey: "secret", ReadOnlyAPIKey: "look", MaxConcurrentCalls: 1, Memory: quota.NewMemory(50_000)})
	for range 3 {
		h.beginBody(evaluationPath, "look", 10_000)
	}
	h.beginBody(evaluationPath, "look", 20_000)
	testutil.Eventually(t, "only the large body to be counted", func() bool { return h.srv.options.Memory.Used() == 20_001 })
	h.refused(404, "POST", countPath, "{}", "Not found: Collection `c` doesn't exist!")
}

// TestSharesOfConnections opens more connections with one key than the server accepts.
func TestSharesOfConnections(t *testing.T) {
	h := start(t, oracle.New(), Options{APIKey: "secret", ReadOnlyAPIKey: "look", MaxConnections: 8})
	for range 12 {
		h.get("/collections", "look")
	}
	if status, _ := h.get("/collections", "secret"); status != 200 {
		t.Errorf("another key: %d", status)
	}
}

// TestSharesOfStreams checks that a key or address gets only its share of each kind of stream.
func TestSharesOfStreams(t *testing.T) {
	f := newScheduler(t)
	f.events = func(ctx context.Context, _ api.EventSource, send func(api.TaskEvent) error) error {
		_ = send(api.TaskEvent{}) // fails only if ctx has ended
		<-ctx.Done()
		return ctx.Err()
	}
	h := startWithFlags(t, Options{APIKey: "secret", ReadOnlyAPIKey: "look", Scheduler: f})
	want := func(want int, path, key string) {
		t.Helper()
		if status, _ := h.get(path, key); status != want {
			t.Errorf("GET %s with %q: %d, want %d", path, key, status, want)
		}
	}
	s, reader := h.srv.limiter, h.principal("look")
	if s.streams.shares.Take(reader, s.streams.shares.Each()-1) != nil || s.downloads.shares.Take(reader, s.downloads.shares.Each()) != nil ||
		s.pages.shares.Take(reader, s.pages.shares.Each()) != nil {
		t.Fatal("the shares are not free")
	}
	for i := range quota.Principal(maxPages/8 - 1) { // leaves one page
		if err := s.pages.shares.Take(reader+2+2*i, 1); err != nil {
			t.Fatal(err)
		}
	}
	want(200, "/events", "look")
	want(429, "/events", "look")
	want(200, "/events", "secret")
	want(429, "/collections/c/snapshots/s.snapshot", "look")
	want(404, "/collections/c/snapshots/s.snapshot", "secret")
	want(200, flagEventsPath+"?key="+flagEventsKey(h.srv.options.APIKey), "")
	want(429, flagEventsPath+"?key="+flagEventsKey(h.srv.options.APIKey), "")
}

// pipeListener accepts connections that have no buffers, and work in a synctest bubble.
type pipeListener struct {
	net.Listener
	conns  chan net.Conn
	closed context.Context
	close  context.CancelFunc
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }
func (l *pipeListener) Close() error   { l.close(); return nil }

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

// overPipes runs a test in a synctest bubble. Its function get sends a request on a new connection,
// and returns when the server can do no more.
func overPipes(t *testing.T, o func(*testing.T) Options, test func(t *testing.T, s *Server, get func(path string) net.Conn)) {
	_ = new(fasthttp.ResponseHeader).Header() // starts the clock of fasthttp, which never stops, outside the bubble
	synctest.Test(t, func(t *testing.T) {
		s, ln := New(oracle.New(), o(t)), &pipeListener{conns: make(chan net.Conn)}
		ln.closed, ln.close = context.WithCancel(t.Context())
		go s.Serve(ln)
		var clients []net.Conn
		test(t, s, func(path string) net.Conn {
			client, server := net.Pipe()
			clients = append(clients, client)
			ln.conns <- server
			if _, err := fmt.Fprintf(client, "GET %s HTTP/1.1\r\nHost: x\r\n\r\n", path); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			return client
		})
		for _, c := range clients {
			c.Close()
		}
		if err := s.Shutdown(t.Context()); err != nil {
			t.Error(err)
		}
		time.Sleep(time.Minute) // fasthttp's workers end after a pause
	})
}

// TestStreamsEndWithTheirClients checks that a stream frees its permit before the next keep-alive.
func TestStreamsEndWithTheirClients(t *testing.T) {
	overPipes(t, func(t *testing.T) Options {
		flags, _ := flagstest.New()
		return Options{Scheduler: newScheduler(t), Flags: flags}
	}, func(t *testing.T, s *Server, get func(string) net.Conn) {
		for _, path := range []string{"/events", flagEventsPath} {
			c := get(path)
			go io.Copy(io.Discard, c)
			time.Sleep(time.Second)
			open := s.limiter.streams.open.Load() + s.limiter.pages.open.Load()
			c.Close()
			synctest.Wait()
			if open != 1 || s.limiter.streams.open.Load()+s.limiter.pages.open.Load() != 0 {
				t.Errorf("%s: %d were open, %d are left", path, open, s.limiter.streams.open.Load()+s.limiter.pages.open.Load())
			}
		}
	})
}

// TestUnreadResponsesOfUnauthenticatedClients checks that clients without a key keep neither memory
// nor their connections while their responses are unread.
func TestUnreadResponsesOfUnauthenticatedClients(t *testing.T) {
	overPipes(t, func(*testing.T) Options { return Options{APIKey: "secret", MaxConnections: 8} },
		func(t *testing.T, s *Server, get func(string) net.Conn) {
			first := get("/openapi.json")
			if n := s.options.Memory.Used(); n != 0 {
				t.Errorf("%d bytes are reserved", n)
			}
			for range s.options.MaxConnections / 2 {
				get("/openapi.json")
			}
			if _, err := first.Read(make([]byte, 1)); err != io.EOF {
				t.Errorf("the oldest connection beyond the limit of its address: %v", err)
			}
		})
}

// TestSlowReadersFillOnlyTheirShare requests large pages with one key and reads none of them.
func TestSlowReadersFillOnlyTheirShare(t *testing.T) {
	const path, page = "/collections/c/points/scroll", `{"limit":100}`
	h := start(t, shortPages{Model: largePoints(t, 100<<10)},
		Options{APIKey: "secret", ReadOnlyAPIKey: "look", Memory: quota.NewMemory(5 * pageReserve)})
	var readers []net.Conn
	for status := 200; status == 200; {
		c := h.idle()
		readers = append(readers, c)
		if err := c.(*net.TCPConn).SetReadBuffer(4 << 10); err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(c, "POST %s?timeout=4 HTTP/1.1\r\nHost: x\r\napi-key: look\r\nContent-Length: %d\r\n\r\n%s", path, len(page), page)
		if _, err := fmt.Fscanf(c, "HTTP/1.1 %d", &status); err != nil || status != 200 && status != 429 {
			t.Fatal(status, err)
		}
	}
	if len(readers) != 4 {
		t.Errorf("reader %d was refused, want the fourth", len(readers))
	}
	h.key = "secret"
	if status, response, _ := h.send("POST", path, strings.NewReader(page)); status != 200 {
		t.Errorf("another key: %d %.300s", status, response)
	}
	for _, c := range readers {
		c.Close()
	}
	testutil.Eventually(t, "the share to be returned", func() bool {
		return h.srv.options.Memory.Grow(h.principal("look"), 0, h.srv.options.Memory.Bytes()/4*3) == nil
	})
}
