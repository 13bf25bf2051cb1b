package server

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/test/oracle"
)

// signed returns a signed token.
func signed(t testing.TB, key string, c token.Claims) string {
	t.Helper()
	text, err := token.Sign(key, &c)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// opening returns a token that gives access to one collection.
func opening(t testing.TB, collection string, a token.Access) string {
	t.Helper()
	return signed(t, "secret", token.Claims{Collections: []token.Collection{{Name: collection, Access: a}}})
}

var everyKey = Options{APIKey: "secret", AltAPIKey: "other secret", ReadOnlyAPIKey: "look", JWTRBAC: true}

// TestEveryRouteDeclares checks that every row of the route table declares its permission and
// scope, and that they are consistent.
func TestEveryRouteDeclares(t *testing.T) {
	for _, rt := range append([]route{noSuchRoute, noSuchMethod}, routes...) {
		f := func(ok bool, what string) {
			t.Helper()
			if !ok {
				t.Errorf("%s %s (%v): %s", rt.method, rt.path, rt.needs, what)
			}
		}
		f(rt.needs >= permissionOpen && rt.needs <= permissionManage, "declares no permission")
		f(rt.scope >= scopeServer && rt.scope <= scopeListed, "declares no scope")
		named := strings.Contains(rt.path, "{name}")
		f(named == rt.scope.OfCollection(),
			"{name} and the scope of a collection belong together")
		f(rt.ofTasks() == slices.ContainsFunc(taskRoutes, func(o route) bool { return o.method == rt.method && o.path == rt.path }),
			"routes that exist for each team are open to tokens for a team")
		f(rt.scope != scopeListed || rt.needs == permissionRead, "lists are for reading")
		f(rt.needs != permissionOpen || rt.scope == scopeServer && rt.method == "GET",
			"what is open concerns no collection and changes nothing")
		if rt.path == "/collections/{name}" && rt.method != "GET" {
			f(rt.needs == permissionManage, "creates, changes or deletes a collection and must need manage")
		}
		if rt.method == "PUT" || rt.method == "PATCH" || rt.method == "DELETE" {
			f(rt.needs >= permissionWrite, "changes something and must not be for readers")
		}
		if strings.Contains(rt.path, "/index") || strings.Contains(rt.path, "/snapshots") && rt.method != "GET" {
			f(rt.needs >= permissionMaintain, "is about indexes or snapshots and must need maintain")
		}
	}
}

// TestPermissions sends every kind of credential to every route, and compares the outcome with what
// the route declares.
// quickPath returns the path of a route, with the parameters that keep its handler from waiting.
func quickPath(path string) string {
	if path == profilesPath+"profile" {
		return path + "?seconds=0" // refused, but only after the permission was checked
	}
	return path
}

func TestPermissions(t *testing.T) {
	h := start(t, oracle.New(), everyKey)
	exists := &token.Exists{Collection: "absent", Matches: []token.Match{{Key: "a", Value: []byte("1")}}}
	// none: no valid credential; bad: an invalid token; closed: it only opens what smaller lists
	const none, bad, closed permission = 0, 100, 101
	ada := api.MemoryScope{UserID: "ada"}
	smaller := map[string]func(rt *route) bool{
		"token of memories, r": func(rt *route) bool { return rt.scope == scopeMemories && rt.needs == permissionRead },
		"token of memories":    func(rt *route) bool { return rt.scope == scopeMemories },
		"token of a queue":     func(rt *route) bool { return rt.scope == scopeQueues || rt.scope == scopeRun },
		"token of a team":      func(*route) bool { return false }, // the paths name no team
	}
	credentials := []struct {
		name, text string
		everywhere permission
		onC        permission // permission on collection c, if higher
	}{
		{"none", "", none, none},
		{"wrong key", "no", none, none},
		{"full key and more", "secretly", none, none},
		{"key in the wrong case", "SECRET", none, none},
		{"full key", "secret", permissionManage, none},
		{"alternative key", "other secret", permissionManage, none},
		{"read-only key", "look", permissionRead, none},
		{"token without access", signed(t, "secret", token.Claims{Access: token.Manage}), permissionManage, none},
		{"token m", signed(t, "secret", token.Claims{Access: token.Manage, Subject: "x",
			Expires: time.Now().Add(time.Hour)}), permissionManage, none},
		{"token r", signed(t, "secret", token.Claims{Access: token.Read}), permissionRead, none},
		{"token c=r", opening(t, "c", token.Read), permissionOpen, permissionRead},
		{"token c=prw", opening(t, "c", token.WritePoints), permissionOpen, permissionWrite},
		{"token c=rw", opening(t, "c", token.Write), permissionOpen, permissionMaintain},
		{"token other=rw", opening(t, "other", token.Write), permissionOpen, none},
		{"token of nothing", signed(t, "secret", token.Claims{}), permissionOpen, none},
		{"token of memories, r", signed(t, "secret", token.Claims{Memories: []token.Memories{{Collection: "c", Scope: ada, Access: token.Read}}}), closed, none},
		{"token of memories", signed(t, "secret", token.Claims{Memories: []token.Memories{{Collection: "c", Scope: ada, Access: token.Write}}}), closed, none},
		{"token of a queue", signed(t, "secret", token.Claims{Queues: []token.Queue{{Name: "q", Access: token.QueueAll}}}), closed, none},
		{"token of a team", signed(t, "secret", token.Claims{Teams: []token.Team{{Name: "t", Access: token.Write}}}), closed, none},
		{"expired token", signed(t, "secret", token.Claims{Access: token.Manage,
			Expires: time.Now().Add(-time.Hour)}), bad, none},
		{"token by the alternative key", signed(t, "other secret", token.Claims{Access: token.Manage}), permissionManage, none},
		{"token by the read-only key", signed(t, "look", token.Claims{Access: token.Read}), bad, none},
		{"revoked token", signed(t, "secret", token.Claims{Access: token.Manage, Exists: exists}), bad, none},
		{"token-like", "a.b.c", bad, none},
	}
	opened := map[string]int{}
	for i, rt := range append([]route{{method: "GET", path: "/nothing", needs: noSuchRoute.needs, scope: noSuchRoute.scope},
		{method: "PATCH", path: "/collections", needs: noSuchMethod.needs, scope: noSuchMethod.scope}}, routes...) {
		path := strings.NewReplacer("{name}", "c", "{id}", "1", "{queue}", "q").Replace(quickPath(rt.path))
		for j, c := range credentials {
			want, plain := 0, false // 0: any status except 401 and 403
			switch {
			case rt.needs == permissionOpen:
			case c.everywhere == none:
				want, plain = 401, true
			case c.everywhere == bad:
				want, plain = 403, true
			case c.everywhere == closed:
				if rt.scope != scopeChecked && !smaller[c.name](&rt) {
					want = 403
				}
			case c.everywhere >= rt.needs:
			case rt.scope.OfCollection() && c.onC >= rt.needs:
			case rt.scope == scopeListed, rt.scope == scopeChecked:
			default:
				want = 403
			}
			plain = plain && !strings.HasPrefix(path, openAIPath)

			// Use a different header for each combination, so that every credential and every route
			// is tested with all of them.
			header := [][]string{{"api-key", c.text}, {"Authorization", "Bearer " + c.text}, {"Authorization", "bearer " + c.text}}[(i+j)%3]
			status, response, got := h.send(rt.method, path, strings.NewReader("{}"), header...)
			denied := 0
			if status == 401 || status == 403 {
				denied = status
			}
			if denied != want {
				t.Errorf("%s %s with %s in %s: %d %s, want %d", rt.method, rt.path, c.name,
					header[0], status, response, want)
			} else if denied != 0 && plain != strings.HasPrefix(got.Get("Content-Type"), "text/plain") {
				t.Errorf("%s %s with %s: %d as %s", rt.method, rt.path, c.name, status, got.Get("Content-Type"))
			}
			if want == 0 {
				opened[c.name]++
			}
		}
		if status, _, _ := h.send(rt.method, path, nil, "Authorization", "Basic secret"); (status == 401) != (rt.needs != permissionOpen) {
			t.Errorf("%s %s with another scheme: %d", rt.method, rt.path, status)
		}
	}
	if a, b, c, d := opened["none"], opened["token c=r"], opened["token c=prw"], opened["full key"]; !(0 < a &&
		a < b && b < c && c < d) {
		t.Errorf("routes opened: %v", opened)
	}
	if status, _, got := h.send("DELETE", "/collections/c/points", nil); status != 401 || got.Get("Allow") != "" {
		t.Errorf("another method without a key: %d, Allow %q", status, got.Get("Allow"))
	}
}

func TestTokensNeedToBeSwitchedOn(t *testing.T) {
	h := start(t, oracle.New(), Options{APIKey: "secret"})
	if status, response, _ := h.send("GET", "/collections", nil, "api-key", signed(t, "secret", token.Claims{Access: token.Manage})); status != 401 {
		t.Errorf("%d %s", status, response)
	}
	defer func() {
		if recover() == nil {
			t.Error("tokens were switched on without a key")
		}
	}()
	New(oracle.New(), Options{ReadOnlyAPIKey: "look", JWTRBAC: true})
}

// tenants returns a server with collections a and b, which have one point each, and an alias x for
// a.
func tenants(t *testing.T) *harness {
	t.Helper()
	h := start(t, oracle.New(), everyKey)
	h.key = "secret"
	for _, c := range []string{"a", "b"} {
		h.ok("PUT", "/collections/"+c, `{"vectors":{"size":1,"distance":"Dot"}}`, "true")
		h.ok("PUT", "/collections/"+c+"/points", `{"points":[{"id":1,"vector":[1],"payload":{"of":"`+c+`"}}]}`, "")
	}
	h.alias("x", "a")
	return h
}

func (h *harness) alias(name, collection string) {
	h.t.Helper()
	h.ok("POST", "/collections/aliases", fmt.Sprintf(`{"actions":[{"create_alias":{"alias_name":%q,"collection_name":%q}}]}`, name, collection), "true")
}

func TestOnlyManagersAreUnrestricted(t *testing.T) {
	h := tenants(t)
	f := func(key string, want int) {
		t.Helper()
		if status, response, _ := h.send("GET", "/collections/a", nil, "api-key", key, "Vectord-Unrestricted", "true"); status != want {
			t.Errorf("%d %s, want %d", status, response, want)
		}
	}
	f(opening(t, "a", token.Write), 403)
	f(everyKey.ReadOnlyAPIKey, 403)
	f(everyKey.APIKey, 200)
}

func TestTokenOfOneCollection(t *testing.T) {
	h := tenants(t)
	h.key = opening(t, "a", token.WritePoints)
	h.ok("GET", "/collections", "", `{"collections":[{"name":"a"}]}`)
	h.ok("GET", "/aliases", "", `{"aliases":[{"alias_name":"x","collection_name":"a"}]}`)
	h.ok("GET", "/collections/a/exists", "", `{"exists":true}`)
	h.ok("GET", "/collections/x/aliases", "", `{"aliases":[{"alias_name":"x","collection_name":"a"}]}`)
	h.ok("PUT", "/collections/x/points", `{"points":[{"id":2,"vector":[2]}]}`, "")
	h.ok("POST", "/collections/a/points/count", `{}`, `{"count":2}`)
	h.refused(403, "GET", "/collections/b", "", "Forbidden: the token does not permit to read collection `b`")
	h.refused(403, "GET", "/collections/none/exists", "",
		"Forbidden: the token does not permit to read collection `none`")
	h.refused(403, "PUT", "/collections/b/points", `{}`, "Forbidden: the token does not permit to write collection `b`")
	h.refused(403, "DELETE", "/collections/a", "", "Forbidden: the token does not permit to manage collection `a`")
	h.refused(403, "GET", "/metrics", "", "Forbidden: the token does not permit to read")
	h.refused(404, "GET", "/nothing", "", "Not found: no route GET /nothing")
	// Queries may look up examples in other collections, at any nesting depth.
	const query, lookup = "/collections/x/points/query", `"query":1,"lookup_from":{"collection":"%s"}`
	inB := fmt.Sprintf(lookup, "b")
	h.ok("POST", query, `{`+fmt.Sprintf(lookup, "x")+`}`, "")
	h.refused(403, "POST", query, `{`+inB+`}`, "Forbidden: the token does not permit to read collection `b`")
	h.refused(403, "POST", query, `{"query":[1],"prefetch":[{},{"query":[1],"prefetch":{`+inB+`}}]}`,
		"Forbidden: the token does not permit to read collection `b`")
	h.refused(403, "POST", query+"/batch", `{"searches":[{},{`+inB+`}]}`,
		"Forbidden: the token does not permit to read collection `b`")
	h.key = opening(t, "none", token.Read)
	h.ok("GET", "/collections", "", `{"collections":[]}`)
	h.ok("GET", "/collections/none/exists", "", `{"exists":false}`)
	h.refused(404, "GET", "/collections/none", "", "Not found: Collection `none` doesn't exist!")
	h.key = signed(t, "secret", token.Claims{Access: token.Read})
	h.ok("GET", "/collections", "", `{"collections":[{"name":"a"},{"name":"b"}]}`)
	h.refused(403, "PUT", "/collections/a/points", `{}`, "Forbidden: the token does not permit to write")
}

// TestTokenAndLookups checks that queries cannot look up data in collections that the token does
// not permit.
func TestTokenAndLookups(t *testing.T) {
	h := tenants(t)
	h.ok("POST", "/collections/aliases", `{"actions":[{"create_alias":{"alias_name":"y","collection_name":"b"}}]}`, "true")
	h.key = opening(t, "a", token.Read)
	const of, forbidden = "/collections/a/points", "Forbidden: the token does not permit to read collection `%s`"
	for _, name := range []string{"b", "y", "none"} {
		for path, body := range map[string]string{
			"/query/groups":     `{"query":[1],"group_by":"of","with_lookup":"%s"}`,
			"/search/groups":    `{"vector":[1],"limit":1,"group_by":"of","group_size":1,"with_lookup":{"collection":"%s"}}`,
			"/recommend/groups": `{"positive":[1],"limit":1,"group_by":"of","group_size":1,"lookup_from":{"collection":"%s"}}`,
			"/recommend":        `{"positive":[1],"limit":1,"lookup_from":{"collection":"%s"}}`,
			"/recommend/batch":  `{"searches":[{"positive":[1],"limit":1,"lookup_from":{"collection":"%s"}}]}`,
			"/discover":         `{"target":1,"limit":1,"lookup_from":{"collection":"%s"}}`,
			"/discover/batch":   `{"searches":[{"target":1,"limit":1,"lookup_from":{"collection":"%s"}}]}`,
		} {
			h.refused(403, "POST", of+path, fmt.Sprintf(body, name), fmt.Sprintf(forbidden, name))
		}
	}
	h.ok("POST", of+"/query/groups", `{"query":[1],"group_by":"of","with_lookup":"x"}`,
		`{"groups":[{"id":"a","hits":[{"id":1,"version":1,"score":1}]}]}`)
	h.ok("POST", of+"/recommend", `{"positive":[1],"limit":1,"lookup_from":{"collection":"x"}}`, "[]")
}

// TestAliasesAndTokens checks that a token follows an alias only if it names that alias.
func TestAliasesAndTokens(t *testing.T) {
	h := tenants(t)
	ofA, ofX := opening(t, "a", token.Read), opening(t, "x", token.Read)
	read := func(key, name string, want int) {
		t.Helper()
		if status, response, _ := h.send("GET", "/collections/"+name+"/points/1", nil, "api-key", key); status != want {
			t.Errorf("%s: %d %s, want %d", name, status, response, want)
		}
	}
	read(ofA, "a", 200)
	read(ofA, "x", 200)
	read(ofX, "x", 200)
	read(ofX, "a", 200)
	read(ofX, "b", 403)
	h.alias("x", "b")
	read(ofA, "a", 200)
	read(ofA, "x", 403)
	read(ofX, "x", 200)
	read(ofX, "a", 403)
	h.ok("PATCH", "/collections/x", `{"hnsw_config":{"m":20}}`, "true")
	h.ok("POST", "/collections/aliases", `{"actions":[{"delete_alias":{"alias_name":"x"}}]}`, "true")
	h.ok("PUT", "/collections/x", `{"vectors":{"size":1,"distance":"Dot"}}`, "true")
	read(ofX, "x", 404) // x is now the collection that the token names
}

// TestTokenThatBecomesValid: a request's body was cut off because its token was invalid, and the
// token has become valid before the handler runs. The handler must still refuse the request,
// because it lacks the body.
func TestTokenThatBecomesValid(t *testing.T) {
	h := tenants(t)
	f := func(path string, want int) {
		t.Helper()
		if status, response, _ := h.send("GET", path, nil, refusedHeader, refusedForCredential); status != want {
			t.Errorf("%s: %d %s, want %d", path, status, response, want)
		}
	}
	f("/collections/a", 429)
	f("/healthz", 200)
}

// TestAccessLog checks the log entries for requests, which must not contain any key.
func TestAccessLog(t *testing.T) {
	var logged bytes.Buffer
	var mu sync.Mutex
	o := everyKey
	o.Logger = slog.New(slog.NewTextHandler(&lockedWriter{w: &logged, mu: &mu},
		&slog.HandlerOptions{Level: slog.LevelDebug}))
	h := start(t, oracle.New(), o)
	text := signed(t, "secret", token.Claims{Subject: "ann\nbob",
		Collections: []token.Collection{{Name: "a", Access: token.Read}}})
	h.send("GET", "/collections/a", nil, "api-key", text)
	h.send("PUT", "/collections/a", nil, "api-key", text)
	h.send("GET", "/collections", nil, "api-key", "look")
	h.send("GET", "/collections", nil, "api-key", "other secret")
	h.send("GET", "/collections", nil, "Authorization", "Bearer wrong.to.ken")
	h.send("GET", "/healthz", nil, "api-key", "secret")
	mu.Lock()
	defer mu.Unlock()
	for _, want := range []string{
		`msg=request method=GET route=/collections/{name} collection=a status=404`,
		`credential=token subject="ann\nbob"`,
		`method=PUT route=/collections/{name} collection=a status=403`,
		`credential=read-only-api-key subject=""`,
		`credential=alt-api-key subject=""`,
		`route=/collections collection="" status=403`,
		`route=/healthz collection="" status=200`,
	} {
		if !strings.Contains(logged.String(), want) {
			t.Errorf("the log lacks %s", want)
		}
	}
	for _, secret := range []string{"secret", "look", "wrong.to.ken", text, text[len(text)-20:]} {
		if strings.Contains(logged.String(), secret) {
			t.Errorf("the log has %q", secret)
		}
	}
	if t.Failed() {
		t.Log(logged.String())
	}
}

func TestOnlyAReadOnlyKey(t *testing.T) {
	h := start(t, oracle.New(), Options{ReadOnlyAPIKey: "look"})
	if status, _, _ := h.send("DELETE", "/collections/c", nil); status != 401 {
		t.Errorf("without a key: %d", status)
	}
	if status, _, _ := h.send("DELETE", "/collections/c", nil, "api-key", "look"); status != 403 {
		t.Errorf("with the read-only key: %d", status)
	}
}
