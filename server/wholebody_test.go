package server

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/testutil"
)

// sendAndLeave sends the beginning of a request, closes the connection for sending, and returns the
// response.
func (h *harness) sendAndLeave(method, path, header, sent string) (status int, response string) {
	h.t.Helper()
	c, err := net.Dial("tcp", h.addr)
	testutil.Must(h.t, err)
	defer c.Close()
	_, err = fmt.Fprintf(c, "%s %s HTTP/1.1\r\nHost: localhost\r\n%s\r\n\r\n%s", method, path, header, sent)
	testutil.Must(h.t, err)
	testutil.Must(h.t, c.(*net.TCPConn).CloseWrite())

	got, err := http.ReadResponse(bufio.NewReader(c), nil)
	testutil.Must(h.t, err)
	defer got.Body.Close()
	body, err := io.ReadAll(got.Body)
	testutil.Must(h.t, err)
	return got.StatusCode, string(body)
}

func chunk(data string) string { return fmt.Sprintf("%x\r\n%s\r\n", len(data), data) }

// expectCut sends content as the beginning of a longer body, in each framing.
func (h *harness) expectCut(method, path, header, content string) {
	h.t.Helper()
	framings := map[string]string{
		"Transfer-Encoding: chunked":                   chunk(content),
		fmt.Sprint("Content-Length: ", len(content)+1): content,
	}
	for framing, sent := range framings {
		status, response := h.sendAndLeave(method, path, header+"\r\n"+framing, sent)
		if status != 400 || !strings.Contains(response, "Bad request: "+errBodyCut.Error()) {
			h.t.Errorf("%s %s, %q, %s: got %d %.200s, want 400 for a cut body", method, path, header, framing, status, response)
		}
	}
}

// TestCutBodyChangesNothing cuts the body of every route that may change something, on a leader and
// on a follower. The part that arrives is valid by itself.
func TestCutBodyChangesNothing(t *testing.T) {
	mcp := func(http.ResponseWriter, *http.Request, auth.Caller, Scheduler) { t.Error("MCP got half a message") }
	leader := withPoints(t, Options{Scheduler: newScheduler(t), MCP: mcp})
	cluster := newFakeCluster()
	follower := withPoints(t, Options{Scheduler: newScheduler(t), MCP: mcp, Cluster: followingCluster{cluster, leader.srv}})
	cluster.leads = false

	leader.ok("PUT", "/states/c", "old", "")
	everything := func() (all string) {
		for _, path := range []string{"/collections", "/collections/c", "/collections/c/snapshots", "/queues", "/states"} {
			_, response, _ := leader.send("GET", path, nil)
			all += result(t, response)
		}
		return all
	}
	before := everything()

	padding := strings.Repeat(" ", 10<<10)
	snapshot, formType := form(t, "snapshot", padding)
	parameter := regexp.MustCompile(`\{\w+\}`)
	for method, paths := range leader.srv.router.List() {
		for _, pattern := range paths {
			if onlyReads(method, pattern) {
				continue
			}
			path, header, content := parameter.ReplaceAllString(pattern, "c"), "Content-Type: application/json", "{}"+padding
			switch {
			case strings.HasPrefix(pattern, teamPath+"/states/"):
				continue // this server has no team, which the handler notices first
			case strings.HasSuffix(path, filePath):
				path += "?name=a.md"
			case strings.HasSuffix(path, uploadPath):
				header, content = "Content-Type: "+formType, snapshot.String()
			}
			leader.expectCut(method, path, header, content)
			follower.expectCut(method, path, header, content)
		}
	}

	// A decoder must not take the end of one frame for the end of the body.
	for _, coding := range []string{codingGzip, codingDeflate, codingZstd} {
		leader.expectCut("PUT", "/states/c", "Content-Encoding: "+coding, string(compressed(t, coding, []byte("new"))))
	}
	if after := everything(); after != before {
		t.Errorf("got %s\nwant %s", after, before)
	}
}

func onlyReads(method, path string) bool {
	for _, rt := range routes {
		if rt.method == method && (path == rt.path || path == teamPath+rt.path) {
			return rt.needs <= permissionRead && rt.path != mcpPath
		}
	}
	return false
}

func TestOnlyTheLastChunkEndsABody(t *testing.T) {
	h, _ := startTasks(t, Options{})
	body := chunk("ab") + chunk("cd") + "0\r\n"
	for n := range len(body) + 1 {
		status, response := h.sendAndLeave("PUT", "/states/k", "Transfer-Encoding: chunked", body[:n])
		if (status == 200) != (n == len(body)) {
			t.Errorf("%q: got %d %s", body[:n], status, response)
		}
	}
}

func TestCutForwardedBody(t *testing.T) {
	h, _ := startTasks(t, Options{})
	request := "PUT /states/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4\r\n\r\nab"
	response, err := h.srv.ServeForwarded(t.Context(), []byte(request))
	if err != nil || !strings.Contains(string(response), errBodyCut.Error()) {
		t.Errorf("got %s, %v, want a refusal", response, err)
	}
}
