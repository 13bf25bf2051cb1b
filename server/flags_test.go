package server

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/flags/flagstest"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/test/oracle"
)

func startWithFlags(t *testing.T, o Options) *harness {
	t.Helper()
	o.Flags, _ = flagstest.New()
	h := start(t, oracle.New(), o)
	h.key = o.APIKey
	return h
}

const onOff = `{"variants":{"off":null,"on":1.0},"default_variant":"off"}`

func TestFlagRoutes(t *testing.T) {
	h := startWithFlags(t, Options{APIKey: "secret"})
	const first = `{"name":"a/b","revision":1,"updated_at":"1970-01-01T00:00:01.000Z","flag":` + onOff + `,"step":0,"step_since":"1970-01-01T00:00:01.000Z"}`
	h.ok("PUT", "/flags/a%2Fb", onOff, first)
	h.ok("GET", "/flags/a%2Fb", "", first)
	h.ok("GET", "/flags", "", `{"flags":[`+first+`]}`)
	conditional := func(want int, header ...string) {
		t.Helper()
		if status, response, _ := h.send("PUT", "/flags/a%2Fb", strings.NewReader(onOff), header...); status != want {
			t.Errorf("PUT with %q: %d %s", header, status, response)
		}
	}
	conditional(409, "If-None-Match", "*")
	conditional(409, "If-Match", `"2"`)
	conditional(200, "If-Match", `"1"`)
	h.refused(422, "PUT", "/flags/a%2F..", onOff,
		`Validation error in path parameters: [flag: "a/.." has a part between slashes that is empty, . or ..]`)
	h.refused(422, "PUT", "/flags/f", `{"variants":{"on":1},"default_variant":"of"}`,
		`Validation error in JSON body: [default_variant: there is no variant "of"]`)
	h.ok("DELETE", "/flags/a%2Fb", "", "true")
	h.ok("DELETE", "/flags/a%2Fb", "", "false")
	h.refused(404, "GET", "/flags/a%2Fb", "", `Not found: there is no flag "a/b"`)
	h.ok("GET", "/flags/a%2Fb/history", "", `{"changes":[`+
		`{"revision":3,"at":"1970-01-01T00:00:01.000Z","by":"api-key","action":"deleted"},`+
		`{"revision":2,"at":"1970-01-01T00:00:01.000Z","by":"api-key","action":"put","flag":`+onOff+`},`+
		`{"revision":1,"at":"1970-01-01T00:00:01.000Z","by":"api-key","action":"put","flag":`+onOff+`}]}`)
}

// evaluate sends an evaluation, and compares the response without the addresses of events.
func (h *harness) evaluate(path, body string, wantStatus int, want string, header ...string) http.Header {
	h.t.Helper()
	status, response, got := h.send("POST", path, strings.NewReader(body), header...)
	response, _, _ = strings.Cut(strings.TrimSuffix(response, "\n"), `,"eventStreams"`)
	if status != wantStatus || response != want {
		h.t.Errorf("POST %s %s: %d %s\nwant %d %s", path, body, status, response, wantStatus, want)
	}
	return got
}

func TestEvaluations(t *testing.T) {
	h := startWithFlags(t, Options{})
	h.ok("PUT", "/flags/a%2Fb", `{"variants":{"off":null,"on":1.0},"default_variant":"off","rules":[
		{"filter":{"must":[{"key":"plan","match":{"value":"pro"}}]},"variant":"on"}]}`, "")
	h.ok("PUT", "/flags/gone", `{"variants":{"x":1},"default_variant":"x","disabled":true}`, "")
	const (
		path     = "/ofrep/v1/evaluate/flags"
		off      = `{"key":"a/b","reason":"STATIC","variant":"off","value":null}`
		on       = `{"key":"a/b","reason":"TARGETING_MATCH","variant":"on","value":1.0}`
		disabled = `{"key":"gone","reason":"DISABLED","variant":"x"}`
	)
	const pro = `{"context":{"targetingKey":"ann","plan":"pro"}}`
	h.evaluate(path+"/a%2Fb", pro, 200, on)
	h.evaluate(path+"/a/b", pro, 200, on)
	h.evaluate(path+"/a/b/", pro, 200, on)
	h.evaluate("/"+path+"/a/b", pro, 200, on)
	h.evaluate("//"+path+"?x=1", pro, 200, `{"flags":[`+on+`,`+disabled+`]`)
	for _, body := range []string{"", "{}", `{"context":null}`, `{"context":{}}`} {
		h.evaluate(path+"/a/b", body, 200, off)
	}
	h.evaluate(path+"/gone", pro, 200, disabled)
	h.evaluate(path+"/no", pro, 404, `{"key":"no","errorCode":"FLAG_NOT_FOUND","errorDetails":"there is no flag \"no\""}`)
	h.evaluate(path+"/gone", `{"context":[]}`, 400,
		`{"key":"gone","errorCode":"INVALID_CONTEXT","errorDetails":"context: expected an object, got array"}`)
	h.evaluate(path, `{"context":1}`, 400,
		`{"errorCode":"INVALID_CONTEXT","errorDetails":"context: expected an object, got number"}`)
}

// TestEvaluationTag checks that the ETag depends on the responses: another user with the same
// responses has the same tag, and one with other answers does not.
func TestEvaluationTag(t *testing.T) {
	h := startWithFlags(t, Options{})
	h.ok("PUT", "/flags/f", `{"variants":{"off":1,"on":2},"default_variant":"off","rules":[
		{"filter":{"must":[{"key":"plan","match":{"value":"pro"}}]},"variant":"on"}]}`, "")
	const path = "/ofrep/v1/evaluate/flags"
	f := func(plan, tag string, want int) string {
		t.Helper()
		status, response, got := h.send("POST", path, strings.NewReader(`{"context":{"plan":"`+plan+`"}}`), "If-None-Match", tag)
		if status != want || want == 304 && response != "" {
			t.Errorf("plan %s with tag %s: %d %s", plan, tag, status, response)
		}
		return got.Get("ETag")
	}
	free := f("free", `"x"`, 200)
	f("free", free, 304)
	f("free", `"x", W/`+free, 304)
	f("team", free, 304)
	pro := f("pro", free, 200)
	h.ok("PUT", "/flags/f", `{"variants":{"off":1,"on":2},"default_variant":"off"}`, "")
	f("pro", pro, 200)
	f("free", free, 304)
}

func TestEvaluationsHaveNoLimits(t *testing.T) {
	h := startWithFlags(t, Options{MaxConcurrentCalls: 1})
	h.ok("PUT", "/flags/f", onOff, "")
	h.srv.limiter.calls.Add(5)
	h.srv.options.Memory.Overdraw(quota.Owner, 1<<40)
	h.evaluate("/ofrep/v1/evaluate/flags/f", `{}`, 200, `{"key":"f","reason":"STATIC","variant":"off","value":null}`)
	if status, response, header := h.send("GET", "/flags", nil); status != 429 || header.Get("Retry-After") != "1" ||
		!strings.HasPrefix(response, "{") {
		t.Errorf("other requests have limits: %d %s, Retry-After %q", status, response, header.Get("Retry-After"))
	}
	h.srv.options.Memory.Return(quota.Owner, 1<<40)
	h.srv.limiter.calls.Add(-5)
}

func TestEvaluationKeys(t *testing.T) {
	h := startWithFlags(t, Options{APIKey: "secret", CORSOrigins: []string{"https://a.example"}})
	h.ok("PUT", "/flags/f", onOff, "")
	h.key = ""
	const path = "/ofrep/v1/evaluate/flags/f"
	const response = `{"key":"f","reason":"STATIC","variant":"off","value":null}`
	h.evaluate(path, `{}`, 200, response, "X-API-Key", "secret")
	h.evaluate(path, `{}`, 200, response, "Authorization", "Bearer secret")
	h.evaluate(path, `{}`, 401, "Invalid API key or token", "X-API-Key", "other")
	got := h.evaluate(path, `{}`, 200, response, "X-API-Key", "secret", "Origin", "https://a.example")
	if exposed := got.Get("Access-Control-Expose-Headers"); exposed != "Retry-After, ETag" {
		t.Errorf("pages may read %q", exposed)
	}
}

// openEvents opens the events at the address that an evaluation returns.
func (h *harness) openEvents() *bufio.Reader {
	h.t.Helper()
	_, response, _ := h.send("POST", "/ofrep/v1/evaluate/flags", nil)
	_, target, _ := strings.Cut(response, `"requestUri":"`)
	target, _, _ = strings.Cut(target, `"`)
	resp, err := http.Get("http://" + h.addr + target) // without a key, like a browser
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { resp.Body.Close() })
	if resp.StatusCode != 200 || resp.Header.Get("Content-Type") != "text/event-stream" {
		h.t.Fatalf("GET %s: %s", target, resp.Status)
	}
	return bufio.NewReader(resp.Body)
}

func TestFlagEvents(t *testing.T) {
	h := startWithFlags(t, Options{APIKey: "secret"})
	events := h.openEvents()
	next := func(version int) {
		t.Helper()
		want := fmt.Sprintf("data: {\"type\":\"refetchEvaluation\",\"etag\":\"%d\"}\n", version)
		for {
			line, err := events.ReadString('\n')
			if err != nil {
				t.Fatal(err)
			}
			if line == want {
				return
			}
			if line != "\n" {
				t.Fatalf("got %q, want %q", line, want)
			}
		}
	}
	next(0)
	for version := 1; version < 4; version++ {
		h.ok("PUT", "/flags/f", onOff, "")
		next(version)
	}

	// A page may ask a node that does not have the change yet. The node waits for it.
	responses := make(chan string)
	go func() {
		_, response, _ := h.send("POST", "/ofrep/v1/evaluate/flags?flagConfigEtag=4", nil)
		responses <- response
	}()
	h.ok("PUT", "/flags/f", `{"variants":{"new":4},"default_variant":"new"}`, "")
	if response := <-responses; !strings.Contains(response, `"variant":"new"`) {
		t.Errorf("a page that knows of the change gets %s", response)
	}
}

func TestFlagEventsRefuse(t *testing.T) {
	h := startWithFlags(t, Options{APIKey: "secret"})
	h.refused(403, "GET", "/ofrep/v1/events?key=secret", "", "Forbidden: key: is not the one in eventStreams of an evaluation")
	h = startWithFlags(t, Options{})
	h.srv.limiter.pages.open.Add(maxPages)
	h.refused(429, "GET", "/ofrep/v1/events", "", "Too many requests: more than 1024 pages wait for changes of flags")
	h.srv.limiter.pages.open.Add(-maxPages)
}

// leaderless is a cluster without a leader.
type leaderless struct{ *fakeCluster }

func (leaderless) Forward(context.Context, []byte) ([]byte, error) {
	return nil, api.Refuse(api.KindClosed, api.CodeNotLeader, "no leader")
}
func (leaderless) Fresh(context.Context, time.Duration) error { return context.DeadlineExceeded }

// TestEvaluationsInCluster checks who answers: this node, unless it lacks data and there is a
// leader.
func TestEvaluationsInCluster(t *testing.T) {
	const path, response = "/ofrep/v1/evaluate/flags", `{"flags":[{"key":"f","reason":"STATIC","variant":"off","value":null}]`
	cluster := newFakeCluster()
	f := func(c Cluster) *harness {
		h := startWithFlags(t, Options{Cluster: c})
		cluster.behind = false
		h.ok("PUT", "/flags/f", onOff, "")
		return h
	}
	h := f(cluster)
	tag := h.evaluate(path, "{}", 200, response).Get("ETag")
	h.evaluate(path, "{}", 304, "", "If-None-Match", tag)
	cluster.behind = true
	resp, err := http.Post("http://"+h.addr+path, "application/json", nil) // the leader's response is not checked
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if !slices.Contains(cluster.calls, "forward POST "+path) {
		t.Errorf("a node that lacks data has not asked the leader: %q", cluster.calls)
	}

	// Without a leader, nobody knows whether the flags have changed. So the page gets them again.
	h = f(leaderless{cluster})
	h.evaluate(path, "{}", 200, response, "If-None-Match", tag)
	cluster.behind = true
	h.evaluate(path, "{}", 200, response)
	if calls, waiting := h.srv.limiter.calls.Load(), h.srv.limiter.waiting.Load(); calls != 0 || waiting != 0 {
		t.Errorf("%d requests still count as being served, and %d as waiting", calls, waiting)
	}
}
