package node

import (
	"bufio"
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/server"
)

const signingKey = "the key that signs the tokens of tests"

func signed(t *testing.T, c token.Claims) string {
	t.Helper()
	text, err := token.Sign(signingKey, &c)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// TestTokensOpenNothingElse sends every request of docs/reference with tokens that open a
// queue, the memories of one user, or a team, and none of which owns what the request is about. No
// answer may contain any data. Then the request is sent without keys and must have exactly the
// documented answer, so the tokens have not changed anything either.
//
// TestAPIPage demands an example of every route, so no route can be forgotten here.
func TestTokensOpenNothingElse(t *testing.T) {
	t.Parallel()
	description := servedDescription(t)
	scope := api.MemoryScope{UserID: "nobody"}
	tokens := map[string]string{
		"a queue": signed(t, token.Claims{Queues: []token.Queue{{Name: "other", Access: token.QueueAll}}}),
		"memories": signed(t, token.Claims{Memories: []token.Memories{
			{Collection: "notes", Scope: scope, Access: token.Write}, {Collection: "docs", Scope: scope, Access: token.Write}}}),
		"a team": signed(t, token.Claims{Teams: []token.Team{{Name: "other", Access: token.Write}}}),
	}
	forEachPage(t, func(t *testing.T, examples []pageExample) {
		n, dataDir, o := documented(t)
		r := &exampleRunner{t: t, url: "http://" + listen(t, server.New(n.Engine(), o)), actual: map[string]string{documentedDataDir: dataDir}}
		o.APIKey, o.JWTRBAC = signingKey, true
		stranger := &exampleRunner{t: t, url: "http://" + listen(t, server.New(n.Engine(), o)), actual: r.actual}
		for _, e := range examples {
			if status, _ := stranger.try(&e, ""); status == http.StatusUnauthorized { // otherwise the route is open to all
				for of, key := range tokens {
					if status, data := stranger.try(&e, key); data != "" {
						t.Errorf("%s: %s %s with a token of %s: %d %s", e.line, e.method, e.path, of, status, data)
					}
				}
			}
			r.run(&e, description)
			if t.Failed() {
				t.FailNow() // later examples depend on this one
			}
		}
	})
}

// protocolOnly matches MCP requests whose answers are the same for everybody.
var protocolOnly = regexp.MustCompile(`"method": *"(initialize|ping|server/discover|notifications/\w+|(tools|resources|resources/templates)/list)"`)

// try sends an example with a key. The string data is the answer if the answer contains anything
// that belongs to somebody, and otherwise empty.
func (r *exampleRunner) try(e *pageExample, key string) (status int, data string) {
	r.t.Helper()
	request, err := http.NewRequest(e.method, r.url+r.real(e.path), strings.NewReader(r.real(e.body)))
	if err != nil {
		r.t.Fatalf("%s: %v", e.line, err)
	}
	for name, values := range e.header {
		request.Header.Set(name, r.real(values[0]))
	}
	if key != "" {
		request.Header.Set("Api-Key", key)
	}
	resp, err := http.DefaultClient.Do(request)
	if err != nil {
		r.t.Fatalf("%s: %v", e.line, err)
	}
	defer resp.Body.Close()
	if strings.HasPrefix(resp.Header.Get("Content-Type"), "text/event-stream") {
		line, err := bufio.NewReader(resp.Body).ReadString('\n')
		if err != nil || !strings.HasPrefix(line, ": ") {
			return resp.StatusCode, line
		}
		return resp.StatusCode, "" // the stream has begun with a comment, not with an event
	}
	answer, err := io.ReadAll(resp.Body)
	if err != nil {
		r.t.Fatalf("%s: %v", e.line, err)
	}
	if resp.StatusCode >= 400 || protocolOnly.MatchString(e.body) {
		return resp.StatusCode, ""
	}
	var value any
	if err := json.Unmarshal(answer, &value); err != nil || hasData(value) {
		return resp.StatusCode, string(answer)
	}
	return resp.StatusCode, ""
}

// hasData reports whether an answer contains more than empty lists, zeros and errors.
func hasData(value any) bool {
	switch v := value.(type) {
	case map[string]any:
		if v["isError"] == true || v["error"] != nil { // of MCP
			return false
		}
		for name, member := range v {
			if name != "time" && name != "status" && name != "jsonrpc" && name != "id" && hasData(member) {
				return true
			}
		}
		return false
	case []any:
		return slices.ContainsFunc(v, hasData) // a batch has an error for each element
	case nil:
		return false
	}
	return value != 0.0 && value != "" && value != false
}
