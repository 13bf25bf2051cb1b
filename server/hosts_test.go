package server

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

func TestHostsOfAServerWithoutAKey(t *testing.T) {
	h := withPoints(t, Options{Hosts: []string{"db.example.org"}, Dashboard: fstest.MapFS{"index.html": {}}})
	keyed := start(t, oracle.New(), Options{APIKey: "secret"})
	ask := func(h *harness, method, path, host string, header ...string) (int, string) {
		t.Helper()
		request := method + " " + path + " HTTP/1.1\r\nHost: " + host + "\r\nConnection: close\r\n"
		for i := 0; i < len(header); i += 2 {
			request += header[i] + ": " + header[i+1] + "\r\n"
		}
		resp := h.rawRequest(request + "\r\n")
		return resp.StatusCode, readAll(t, resp.Body)
	}
	for _, host := range []string{"attacker.example", "attacker.example:6333", "ATTACKER.com", "attacker.com.", "127.0.0.1.attacker.com", "localhost.attacker.com",
		"xn--e1afmkfd.xn--p1ai", "example.org", "www.db.example.org", "x.notlocal"} {
		for _, path := range []string{"/", "/collections", "/collections/c/points/1", "/backup", "/readyz", "/nothing",
			"/dashboard/"} {
			if status, response := ask(h, "GET", path, host); status != 403 || !strings.Contains(response, "--hosts") {
				t.Errorf("GET %s at %s: %d %s", path, host, status, response)
			}
		}
		if status, response := ask(h, "POST", "/mcp", host); status != 403 {
			t.Errorf("POST /mcp at %s: %d %s", host, status, response)
		}
		if status, response := ask(keyed, "GET", "/collections", host, "api-key", "secret"); status != 200 {
			t.Errorf("GET /collections at %s with a key: %d %s", host, status, response)
		}
	}
	for _, host := range []string{"127.0.0.1", "127.0.0.1:6333", "127.1:6333", "10.1.2.3", "[::1]:6333", "[::1]", "localhost", "LOCALHOST:6333",
		"localhost.", "app.localhost", "vectord", "my_vectord:6333", "nas.local", "host.docker.internal",
		"vectord.internal:80", "vectord.default.svc",
		"vectord.default.svc.cluster.local:6333", "vectord.team-a", "vectord-0.vectord", "box.home.arpa", "box.lan", "db.example.org", "DB.example.org.:443"} {
		want := 200
		if host == "vectord-0.vectord" { // "vectord" could become a top-level domain
			want = 403
		}
		if status, response := ask(h, "GET", "/collections", host); status != want {
			t.Errorf("GET /collections at %s: %d %s", host, status, response)
		}
	}
	// Browsers always send a host.
	if resp := h.rawRequest("GET /collections HTTP/1.0\r\n\r\n"); resp.StatusCode != 200 {
		t.Errorf("a request without a host: %d", resp.StatusCode)
	}
}

func TestPagesOfTheServerItself(t *testing.T) {
	h := withPoints(t, Options{})
	for origin, want := range map[string]int{"http://" + h.addr: 200, "https://" + h.addr: 200, "http://127.0.0.1:1": 403, "http://localhost": 403,
		"ftp://" + h.addr: 403, "http://" + h.addr + ".attacker.com": 403, "null": 403} {
		for _, path := range []string{"/collections/c/points/count", "/collections/c/points/delete"} {
			body := `{"filter":{}}`
			if status, response, header := h.send("POST", path, strings.NewReader(body), "Origin", origin); status != want || header.Get("Access-Control-Allow-Origin") != "" {
				t.Errorf("POST %s from %s: %d %s", path, origin, status, response)
			}
		}
	}
	// A proxy has changed the host. The browser says where the page comes from.
	for site, want := range map[string]int{"same-origin": 200, "same-site": 403, "cross-site": 403} {
		if status, response, _ := h.send("POST", "/collections/c/points/count", strings.NewReader("{}"), "Origin", "https://proxy.example", "Sec-Fetch-Site", site); status != want {
			t.Errorf("a page behind a proxy, %s: %d %s", site, status, response)
		}
	}
}

// TestForeignPagesCauseNoWork sends the requests of images and links, which have no Origin.
func TestForeignPagesCauseNoWork(t *testing.T) {
	h := withPoints(t, Options{CORSOrigins: []string{"https://app.example"}})
	f := func(want int, path string, header ...string) {
		t.Helper()
		if status, response, _ := h.send("GET", path, nil, header...); status != want {
			t.Errorf("GET %s with %q: got %d %s, want %d", path, header, status, response, want)
		}
	}
	const site = "Sec-Fetch-Site"
	f(403, "/backup", site, "cross-site", "Sec-Fetch-Dest", "image")
	f(403, "/backup", site, "cross-site", "Sec-Fetch-Mode", "navigate", "Sec-Fetch-User", "?1")
	f(403, "/collections", site, "same-site")
	f(403, "/collections", site, "cross-site", "Referer", "https://app.example.attacker.com/")
	f(403, "/collections", site, "none", "Sec-Purpose", "prefetch")
	f(403, "/collections", "Referer", "https://attacker.com/")
	f(200, "/collections", "Referer", "http://"+h.addr+"/")
	f(200, "/collections", site, "none")
	f(200, "/collections", site, "same-origin")
	f(200, "/collections", site, "cross-site", "Origin", "https://app.example")
	f(200, "/collections", site, "cross-site", "Referer", "https://app.example/page")
	f(200, "/", site, "cross-site")

	at := func(want int, host, agent string) {
		t.Helper()
		response := h.rawRequest("GET /collections HTTP/1.1\r\nHost: " + host + "\r\nUser-Agent: " + agent + "\r\n\r\n")
		if response.StatusCode != want {
			t.Errorf("%s at %s: got %d, want %d", agent, host, response.StatusCode, want)
		}
	}
	at(403, "0.0.0.0:6333", "Mozilla/5.0")
	at(403, "[::ffff:7f00:1]:6333", "Mozilla/5.0")
	at(200, "0.0.0.0:6333", "curl/8")
	at(200, "10.1.2.3:6333", "Mozilla/5.0")
}

// idle opens a connection that sends nothing.
func (h *harness) idle() net.Conn {
	h.t.Helper()
	c, err := net.Dial("tcp", h.addr)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { c.Close() })
	return c
}

// TestIdleConnectionsLockNobodyOut opens more idle connections than the server accepts. It must
// still answer requests.
func TestIdleConnectionsLockNobodyOut(t *testing.T) {
	h := start(t, oracle.New(), Options{MaxConnections: 20, HeaderTimeout: time.Hour,
		RequestTimeout: time.Hour, APIKey: "secret"})
	for range 150 {
		h.idle()
	}
	for range 3 {
		h.http.CloseIdleConnections()
		if status, response, _ := h.send("GET", "/livez", nil); status != 200 {
			t.Errorf("/livez: %d %s", status, response)
		}
		if status, response, _ := h.send("GET", "/collections", nil, "api-key", "secret"); status != 200 {
			t.Errorf("/collections: %d %s", status, response)
		}
	}
}

// TestProbesOfAFullServer checks that health probes succeed even if clients with valid credentials
// use all connections.
func TestProbesOfAFullServer(t *testing.T) {
	h := start(t, oracle.New(), Options{MaxConnections: 5, APIKey: "secret"})
	for range 5 {
		c := h.idle()
		if _, err := io.WriteString(c, "GET /collections HTTP/1.1\r\nHost: x\r\napi-key: secret\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil || resp.StatusCode != 200 {
			t.Fatal(resp, err)
		}
	}
	for path, want := range map[string]int{"/livez": 200, "/readyz": 200, "/collections": 429} {
		if status, response, _ := h.send("GET", path, nil, "api-key", "secret"); status != want {
			t.Errorf("GET %s: %d %s", path, status, response)
		}
	}
}

// TestHeadersHaveLessTimeThanBodies checks that a connection without complete headers is closed
// long before the time limit for a whole request.
func TestHeadersHaveLessTimeThanBodies(t *testing.T) {
	h := start(t, oracle.New(), Options{HeaderTimeout: 50 * time.Millisecond, RequestTimeout: time.Hour})
	for _, text := range []string{"", "GET / HTTP/1.1\r\nHo"} {
		c := h.idle()
		if _, err := io.WriteString(c, text); err != nil {
			t.Fatal(err)
		}
		closed := make(chan int, 1)
		go func() {
			resp, err := http.ReadResponse(bufio.NewReader(c), nil)
			if err != nil {
				t.Error(err)
				closed <- 0
				return
			}
			closed <- resp.StatusCode
		}()
		if status := testutil.Receive(t, "the end of the connection", closed); status != 408 {
			t.Errorf("after %q: status %d", text, status)
		}
	}
	for _, length := range []int{1, chunkedBody} {
		var header fasthttp.RequestHeader
		header.SetContentLength(length)
		if got := h.srv.headerReceived(&header).ReadTimeout; got != time.Hour {
			t.Errorf("a body of length %d has %v", length, got)
		}
	}
}
