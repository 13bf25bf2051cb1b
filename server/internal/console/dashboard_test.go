package console

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/valyala/fasthttp"
)

func TestServe(t *testing.T) {
	files := fstest.MapFS{
		"index.html":      {Data: []byte("<title>console</title>")},
		"assets/app-1.js": {Data: []byte("console.log(1)")},
		"missing.html":    {Data: []byte("built without npm")},
	}
	h := NewHandler(files)
	request := func(method, path string) *fasthttp.Response {
		t.Helper()
		var r fasthttp.Request
		r.Header.SetMethod(method)
		r.Header.Set("Accept-Encoding", "gzip")
		r.SetRequestURI(path)
		ctx := &fasthttp.RequestCtx{}
		ctx.Init(&r, nil, nil)
		if !h.Serve(ctx) {
			return nil
		}
		return &ctx.Response
	}
	f := func(method, path string, status int, body, contentType, cache string) {
		t.Helper()
		response := request(method, path)
		text, err := response.BodyUncompressed()
		if err != nil {
			t.Fatal(err)
		}
		get := func(name string) string { return string(response.Header.Peek(name)) }
		if response.StatusCode() != status || string(text) != body || get("Content-Type") != contentType || get("Cache-Control") != cache ||
			!strings.Contains(get("Content-Security-Policy"), "script-src 'self'") {
			t.Errorf("%s %s: %q with the header\n%s", method, path, text, &response.Header)
		}
	}
	const kept, forgotten = "public, max-age=31536000, immutable", "no-store"
	const html, script = "text/html; charset=utf-8", "text/javascript; charset=utf-8"
	f("GET", "/dashboard/", 200, "<title>console</title>", html, forgotten)
	f("GET", "/dashboard/assets/app-1.js", 200, "console.log(1)", script, kept)
	f("GET", "/dashboard/assets/app-1.js", 200, "console.log(1)", script, kept) // now from memory
	f("GET", "/dashboard/assets/app-2.js", 404, "not found\n", textType, forgotten)
	f("GET", "/dashboard/assets", 404, "not found\n", textType, forgotten)
	f("GET", "/dashboard/../go.mod", 404, "not found\n", textType, forgotten)
	f("GET", "/dashboard/%2e%2e/go.mod", 404, "not found\n", textType, forgotten)
	f("POST", "/dashboard/", 405, "", textType, forgotten)
	f("GET", "/dashboard", 307, "", textType, forgotten)
	if to := string(request("GET", "/dashboard").Header.Peek("Location")); to != "dashboard/" {
		t.Errorf("the redirect leads to %q, want a relative address, for proxies", to)
	}
	for _, path := range []string{"/dashboards", "/", "/collections/dashboard"} {
		if request("GET", path) != nil {
			t.Errorf("GET %s belongs to the API", path)
		}
	}
	delete(files, "index.html")
	f("GET", "/dashboard/", 200, "built without npm", html, forgotten)
	h = NewHandler(nil)
	if request("GET", "/dashboard/") != nil {
		t.Error("a server without a console answers for it")
	}
}

// TestAnswersShareAssets checks that a response has no copy of its file, which a slow client would
// keep in memory.
func TestAnswersShareAssets(t *testing.T) {
	h := NewHandler(fstest.MapFS{"assets/app-1.js": {Data: []byte("console.log(1)")}})
	var first, second fasthttp.RequestCtx
	h.serve(&first, "/assets/app-1.js")
	h.serve(&second, "/assets/app-1.js")
	if &first.Response.Body()[0] != &second.Response.Body()[0] {
		t.Error("each answer has its own bytes")
	}
}
