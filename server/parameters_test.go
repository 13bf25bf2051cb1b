package server

import (
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/server/internal/apidoc"
	"github.com/vectord/vectord/test/oracle"
)

// TestUnknownParameters checks that a misspelled parameter is an error on vectord's own routes, and
// that Qdrant's routes ignore it.
func TestUnknownParameters(t *testing.T) {
	h := start(t, oracle.New(), Options{})
	h.ok("PUT", "/collections/c", `{"vectors":{"size":2,"distance":"Cosine"}}`, "true")
	f := func(method, path, body, want string) {
		t.Helper()
		h.refusedAs(400, api.CodeUnknownField, method, path, body)
		if _, text, _ := h.send(method, path, strings.NewReader(body)); !strings.Contains(text, want) {
			t.Errorf("%s %s: %s, want %s", method, path, text, want)
		}
	}
	f("POST", memoriesOfC+"/list?wiat=true", `{}`, "wiat: unknown parameter, did you mean wait?")
	f("POST", memoriesOfC+"/delete?scope=u", `{"all_users":true,"kind":"semantic"}`, "scope: unknown parameter")
	f("GET", "/searches/slow?limt=1", "", "did you mean limit?")
	f("POST", "/collections/c/map?%0A=1", `{}`, "unknown parameter")
	h.refused(400, "GET", "/searches/slow?limit=1&limit=2", "", "Format error in query parameters: limit: is given twice")
	h.ok("POST", memoriesOfC+"/list?timeout=5&consistency=1&max_lag_ms=5", `{}`, "")
	h.ok("GET", "/collections/c?prefx=x", "", "")
	h.ok("POST", "/collections/c/points/count?future=1", `{}`, "")

	for _, rt := range routes {
		for _, name := range apidoc.QueryParameters(rt.method, rt.path) {
			if name == "" {
				t.Errorf("%s %s has a parameter without a name", rt.method, rt.path)
			}
		}
	}
	if names := apidoc.QueryParameters("GET", "/states"); !strings.Contains(strings.Join(names, " "), "prefix") {
		t.Errorf("GET /states has the parameters %q", names)
	}
}
