package server

import (
	"bytes"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/test/apicheck"
	"github.com/vectord/vectord/test/oracle"
)

// descriptions returns the server's own OpenAPI description and, if available, Qdrant's.
var descriptions = sync.OnceValues(func() ([]*apicheck.Description, error) {
	own, err := apicheck.Parse(describeAPI(routes), apicheck.Options{Name: "vectord's description", Closed: true})
	if err != nil {
		return nil, err
	}
	qdrant, err := apicheck.Qdrant()
	if err != nil || qdrant == nil {
		return []*apicheck.Description{own}, err
	}
	return []*apicheck.Description{own, qdrant}, nil
})

// ownRoutes matches routes that Qdrant does not have, or that differ from Qdrant's on purpose.
var ownRoutes = regexp.MustCompile(`^/(openapi\.json|cluster/peers|cluster/leader|clock|ledger|queues|tasks|events|agents|route|states|teams|pools|flags|ofrep|schedules|access|overview|models|v1|history|searches|demo)\b|/(memories|documents)\b|/map$`)

// checkExchange checks a request and its response against the descriptions.
func checkExchange(t *testing.T, x apicheck.Exchange) {
	t.Helper()
	if x.Method == "OPTIONS" { // a browser's preflight request, not a route
		return
	}
	all, err := descriptions()
	if err != nil {
		t.Fatal(err)
	}
	var sent fasthttp.Request
	sent.SetRequestURI(x.Path)
	cleanPath(&sent) // clients may add slashes
	x.Path = string(sent.URI().PathOriginal())
	for i, d := range all {
		if i > 0 && ownRoutes.MatchString(x.Path) {
			continue
		}
		if err := d.Check(x); err != nil {
			t.Error(err)
		}
	}
}

// TestDescription checks that the description covers exactly the existing routes, and that all its
// references are valid.
func TestDescription(t *testing.T) {
	var doc struct {
		Components map[string]map[string]json.RawMessage
		Paths      map[string]map[string]struct {
			OperationID string
			Tags        []string
			Summary     string
		}
	}
	if err := json.Unmarshal(describeAPI(routes), &doc); err != nil {
		t.Fatal(err)
	}
	var described, served []string
	for path, methods := range doc.Paths {
		for method := range methods {
			described = append(described, strings.ToUpper(method)+" "+path)
		}
	}
	for _, rt := range routes {
		served = append(served, rt.method+" "+rt.path)
	}
	for _, name := range served {
		if !slices.Contains(described, name) {
			t.Errorf("%s is served and not described: add it to operations in package apidoc", name)
		}
	}
	for _, name := range described {
		if !slices.Contains(served, name) {
			t.Errorf("%s is described and not served", name)
		}
	}
	used := map[string]bool{}
	for _, match := range regexp.MustCompile(`"\$ref":"#/components/([^"]*)"`).FindAllSubmatch(describeAPI(routes), -1) {
		used[string(match[1])] = true
	}
	had := map[string]bool{}
	for _, kind := range []string{"schemas", "parameters"} {
		for name := range doc.Components[kind] {
			had[kind+"/"+name] = true
		}
	}
	if !maps.Equal(used, had) {
		for _, name := range slices.Sorted(maps.Keys(had)) {
			if !used[name] {
				t.Errorf("%s is never referred to", name)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(used)) {
			if !had[name] {
				t.Errorf("%s is referred to and not there", name)
			}
		}
	}
	ids := map[string]bool{}
	for path, methods := range doc.Paths {
		for method, o := range methods {
			if o.OperationID == "" || ids[o.OperationID] || len(o.Tags) != 1 || o.Summary == "" {
				t.Errorf("%s %s: %+v", method, path, o)
			}
			ids[o.OperationID] = true
		}
	}
	h := start(t, oracle.New(), Options{APIKey: "secret"})
	if status, response, got := h.send("GET", "/openapi.json", nil); status != 200 || response != string(describeAPI(routes))+"\n" ||
		got.Get("Content-Type") != "application/json" {
		t.Errorf("GET /openapi.json: %d, %d bytes as %s", status, len(response), got.Get("Content-Type"))
	}
}

// bodyOf returns the content of a request body without consuming it, or nil for types that do not
// allow this.
func bodyOf(body any) []byte {
	switch b := body.(type) {
	case *strings.Reader:
		rest := make([]byte, b.Len())
		_, _ = b.ReadAt(rest, b.Size()-int64(b.Len()))
		return rest
	case *bytes.Buffer:
		return bytes.Clone(b.Bytes())
	}
	return nil
}
