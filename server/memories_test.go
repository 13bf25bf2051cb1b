package server

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/test/oracle"
)

const memoriesOfC = "/collections/c/memories"

func withMemories(t *testing.T, o Options) *harness {
	m := oracle.New()
	m.Clock = func() int64 { return 1_767_225_600_000 } // 2026-01-01
	h := start(t, m, o)
	h.key = o.APIKey
	h.ok("PUT", "/collections/c", `{"vectors":{"size":2,"distance":"Cosine"}}`, "true")
	h.ok("PUT", memoriesOfC, `{"memories":[
		{"id":1,"text":"likes tea","vector":[1,0],"scope":{"user_id":"u","agent_id":"a"},"importance":0.25,"metadata":{"n":1.0}},
		{"id":2,"text":"was in Oslo","vector":[0,1],"scope":{"user_id":"u"},"kind":"episodic","created_at":"2025-12-31T00:00:00Z","ttl_seconds":60,
		 "source_task_id":"t","valid_from":"1960-01-01","valid_to":1000}]}`,
		`{"memories":[{"id":1,"status":"created"},{"id":2,"status":"created"}]}`)
	return h
}

func TestMemories(t *testing.T) {
	h := withMemories(t, Options{})
	h.ok("POST", memoriesOfC+"/search", `{"vector":[1,0],"scope":{"agent_id":"a"},"all_users":true,"with_payload":["text"]}`,
		`{"memories":[{"id":1,"version":1,"score":1,"parts":{"similarity":1,"recency":1,"importance":0.25},"payload":{"text":"likes tea"}}]}`)
	h.ok("POST", memoriesOfC+"/search", `{"vector":[0,2],"all_users":true,"kind":"episodic","include_superseded":true,"weights":{"similarity":0.5,"recency":1},"recency":{"half_life_seconds":86400},"with_payload":false}`,
		`{"memories":[{"id":2,"version":1,"score":1,"parts":{"similarity":1,"recency":0.5,"importance":0.5},"expires_at":"2026-01-01T00:01:00Z"}]}`)
	h.ok("POST", memoriesOfC+"/search", `{"vector":[0,2],"all_users":true,"kind":"episodic"}`, `{"memories":[]}`) // no longer valid
	h.ok("POST", memoriesOfC+"/search", `{"vector":[1,0],"all_users":true,"as_of":"1965-06-01","with_payload":false}`,
		`{"memories":[{"id":2,"version":1,"score":0,"parts":{"similarity":0,"recency":0.9057237,"importance":0.5},"expires_at":"2026-01-01T00:01:00Z"}]}`)
	h.ok("POST", memoriesOfC+"/search", `{"vector":[1,0],"min_score":0.5,"limit":1,"as_of":"1970-01-01T00:00:01Z","filter":{"must":{"has_id":[2]}}}`, `{"memories":[]}`)
	h.ok("POST", memoriesOfC+"/touch", `{"ids":[1,7]}`, `{"touched":1}`)
	h.ok("PUT", memoriesOfC, `{"id":3,"text":"likes green tea","vector":[2,0],"scope":{"user_id":"u","agent_id":"a"},"dedup":{"threshold":0.9,"action":"supersede"}}`,
		`{"memories":[{"id":3,"status":"superseded","superseded":1,"similarity":1}]}`)
	h.ok("PUT", memoriesOfC, `{"text":"likes green tea","vector":[2,0],"scope":{"user_id":"u","agent_id":"a"},"dedup":{}}`, `{"memories":[{"id":3,"status":"skipped","similarity":1}]}`)
	h.ok("POST", memoriesOfC+"/search", `{"vector":[1,0],"scope":{"agent_id":"a"},"all_users":true,"with_payload":["text"],"touch":true}`, "")
	h.ok("POST", "/collections/c/points", `{"ids":[3],"with_payload":["uses","last_used_at","valid_from"]}`,
		`[{"id":3,"payload":{"last_used_at":"2026-01-01T00:00:00Z","uses":1,"valid_from":"2026-01-01T00:00:00Z"}}]`)
	h.ok("POST", memoriesOfC+"/search", `{"vector":[1,0],"include_superseded":true,"kind":"semantic","with_payload":["superseded_by"]}`, "")

	h.refused(400, "PUT", memoriesOfC, `{"dedup":{}}`, "Format error in JSON body: missing field `text`")
	h.refused(400, "PUT", memoriesOfC, `{"memories":[{}]}`,
		"Format error in JSON body: missing field `memories[0].text`")
	for _, field := range []string{`"text":"x"`, `"scope":{"user_id":"u"}`, `"ttl_seconds":5`} {
		h.refused(422, "PUT", memoriesOfC, `{`+field+`,"memories":[]}`,
			"Validation error in JSON body: [memories: cannot be given together with fields of a memory]")
	}
	h.refused(422, "PUT", memoriesOfC, `{"text":null,"kind":null,"memories":[]}`, // null is the same as absent
		"Validation error in JSON body: [0 memories]")
	h.refused(422, "PUT", memoriesOfC, `{"text":"x","vector":[1,2],"ttl_seconds":0}`,
		"Validation error in JSON body: [ttl_seconds: value 0 invalid, must be from 1 to 6307200000]")
	h.refused(422, "PUT", memoriesOfC, `{"text":"x","vector":[1,2],"dedup":{"threshold":0}}`,
		"Validation error in JSON body: [dedup.threshold: value 0 invalid, must be larger than 0]")
	h.refused(422, "PUT", memoriesOfC, `{"text":"x","vector":[1,2],"dedup":{"action":"merge"}}`,
		"Validation error in JSON body: [dedup.action: expected skip, refresh, supersede or link, got merge]")
	h.refused(400, "PUT", memoriesOfC, `{"text":"x","vector":[1,2],"valid_from":"yesterday"}`,
		`Format error in JSON body: valid_from: expected milliseconds since 1970 or a time like 2026-01-31T12:00:00Z, got "yesterday"`)
	h.refused(422, "PUT", memoriesOfC, `{"text":"x","vector":[1,2],"valid_from":1700000000000000}`,
		`Validation error in JSON body: [valid_from: value 1700000000000000 invalid, must be from 0 to 253402300799999 milliseconds since 1970]`)
	h.refused(422, "PUT", memoriesOfC, `{"text":"x","vector":[1,2],"valid_from":1700000000}`,
		`Validation error in JSON body: [valid_from: value 1700000000 invalid, must be in milliseconds since 1970, not in seconds]`)
	h.refused(422, "POST", memoriesOfC+"/search", `{}`,
		"Validation error in JSON body: [text: either text or vector must be given]")
	h.refused(422, "POST", memoriesOfC+"/search", `{"vector":[1,0],"weights":{"similarity":0}}`,
		"Validation error in JSON body: [weights: one of them must be larger than 0]")
	h.refused(422, "POST", memoriesOfC+"/search", `{"vector":[1,0],"limit":1001}`,
		"Validation error in JSON body: [limit: value 1001 invalid, must be from 1 to 1000]")
	h.refused(400, "POST", memoriesOfC+"/touch", `{}`, "Format error in JSON body: missing field `ids`")
	h.refused(422, "POST", memoriesOfC+"/delete", `{"filter":{}}`,
		"Validation error in JSON body: [filter: is empty, which selects all; leave this out]")
	h.refused(400, "PUT", memoriesOfC, `{"text":"x","ttl_second":5}`,
		"Format error in JSON body: ttl_second: unknown field")
	for _, r := range []struct{ method, route, body string }{
		{"PUT", "", `{"text":"x","vector":[1]}`},
		{"POST", "/search", `{"text":"x","vector":[1]}`},
		{"POST", "/touch", `{"ids":[1]}`},
		{"POST", "/delete", `{"ids":[1]}`},
	} {
		h.refused(404, r.method, "/collections/d/memories"+r.route, r.body, "Not found: Collection `d` doesn't exist!")
	}
}

// TestListMemories reads a list page by page.
func TestListMemories(t *testing.T) {
	h := withMemories(t, Options{})
	h.ok("POST", memoriesOfC+"/list", `{"all_users":true,"with_payload":["text"],"include_superseded":true,"limit":1}`,
		`{"memories":[{"id":1,"version":1,"payload":{"text":"likes tea"}}],"next_after":"1"}`)
	h.ok("POST", memoriesOfC+"/list", `{"all_users":true,"with_payload":false,"include_superseded":true,"after":"1","limit":1}`,
		`{"memories":[{"id":2,"version":1,"expires_at":"2026-01-01T00:01:00Z"}],"next_after":null}`)
	h.ok("POST", memoriesOfC+"/list", `{"scope":{"user_id":"nobody"}}`, `{"memories":[],"next_after":null}`)
	h.refused(422, "POST", memoriesOfC+"/list", `{"limit":0}`,
		"Validation error in JSON body: [limit: value 0 invalid, must be from 1 to 1000]")
}

// TestMemoryHistory corrects a memory, reads both texts, pins the new one and deletes both.
func TestMemoryHistory(t *testing.T) {
	o := everyKey
	h := withMemories(t, o)
	h.key = signed(t, "secret", token.Claims{Access: token.Manage, Subject: "alice"})
	h.ok("PUT", memoriesOfC, `{"id":3,"text":"likes coffee","vector":[1,0],"supersedes":1}`,
		`{"memories":[{"id":3,"status":"superseded","superseded":1}]}`)
	h.ok("POST", memoriesOfC+"/list", `{"scope":{"agent_id":"a"},"all_users":true,"with_payload":["text","author","supersedes"]}`,
		`{"memories":[{"id":3,"version":2,"payload":{"author":"alice","supersedes":1,"text":"likes coffee"}}],"next_after":null}`)
	h.ok("POST", memoriesOfC+"/pin", `{"ids":[3,7]}`, `{"changed":1}`)
	if _, body, _ := h.send("POST", memoriesOfC+"/history", strings.NewReader(`{"id":1}`)); !strings.Contains(body, "likes coffee") || !strings.Contains(body, "likes tea") {
		t.Errorf("history: %s", body)
	}
	h.ok("POST", memoriesOfC+"/delete", `{"ids":[3],"with_history":true}`, `{"deleted":2}`)
	h.ok("POST", memoriesOfC+"/history", `{"id":1}`, `{"memories":[]}`)
	h.refused(422, "POST", memoriesOfC+"/delete", `{"kind":"semantic","with_history":true}`,
		"Validation error in JSON body: [with_history: needs ids; the other conditions select replaced memories anyway]")
}

// TestForgettingIsLogged checks the log entry for forgotten memories, and who may forget and touch
// them.
func TestForgettingIsLogged(t *testing.T) {
	var log bytes.Buffer
	o := everyKey
	o.Logger = slog.New(slog.NewTextHandler(&log, nil))
	h := withMemories(t, o)
	h.key = opening(t, "c", token.Read)
	h.ok("POST", memoriesOfC+"/search", `{"vector":[1,0]}`, "")
	h.refused(403, "POST", memoriesOfC+"/search", `{"vector":[1,0],"touch":true}`,
		"Forbidden: the token does not permit to write collection `c`")
	h.refused(403, "POST", memoriesOfC+"/delete", `{"ids":[1]}`,
		"Forbidden: the token does not permit to write collection `c`")
	h.key = signed(t, "secret", token.Claims{Access: token.Manage, Subject: "alice"})
	h.ok("POST", memoriesOfC+"/delete", `{"scope":{"user_id":"u","agent_id":"a"}}`, `{"deleted":1}`)
	h.ok("POST", memoriesOfC+"/delete", `{"ids":[1,2]}`, `{"deleted":1}`)
	for _, want := range []string{`msg="memories forgotten" collection=c credential=token subject=alice user=u agent=a session="" run="" kind="" ids=0 filtered=false pinned_too=false history_too=false deleted=1`,
		`ids=2 filtered=false pinned_too=false history_too=false deleted=1`} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log has no %s:\n%s", want, log.String())
		}
	}
}

// TestScopeOfNobody checks that a variable which was not set selects nobody's memories, and not
// those of everybody. Nor does it store a memory that everybody can find.
func TestScopeOfNobody(t *testing.T) {
	h := withMemories(t, Options{})
	scopes := []string{`null`, `{}`}
	for _, part := range []string{"user_id", "agent_id", "session_id", "run_id"} {
		scopes = append(scopes, `{"`+part+`":""}`, `{"`+part+`":null}`)
	}
	for _, scope := range scopes {
		for route, more := range map[string]string{"search": `"vector":[1,2],`, "list": ``, "delete": `"kind":"semantic",`} {
			status, body, _ := h.send("POST", memoriesOfC+"/"+route, strings.NewReader(`{`+more+`"scope":`+scope+`}`))
			if status != 422 && status != 400 || !strings.Contains(body, "which selects no") {
				t.Errorf("%s with the scope %s: %d %s", route, scope, status, body)
			}
		}
		status, body, _ := h.send("PUT", memoriesOfC, strings.NewReader(`{"text":"a secret","vector":[1,2],"scope":`+scope+`}`))
		if status != 422 && status != 400 || !strings.Contains(body, "selects nobody") {
			t.Errorf("store with the scope %s: %d %s", scope, status, body)
		}
	}
	h.ok("POST", memoriesOfC+"/list", `{}`, `{"memories":[],"next_after":null}`) // both memories belong to u
	h.refused(422, "POST", memoriesOfC+"/list", `{"scope":{"user_id":"u"},"all_users":true}`,
		"Validation error in JSON body: [all_users: cannot be given together with scope.user_id]")
}
