package llm

import (
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// TestFacts plays back responses of a chat endpoint.
func TestFacts(t *testing.T) {
	conversation := []api.Message{{Role: "user", Content: "Call me Ada."}}
	f := func(content string, want ...api.Fact) {
		t.Helper()
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, err := io.ReadAll(r.Body)
			for _, part := range []string{`"model":"m"`, "Call me Ada.", "likes tea", "is tired"} {
				if err != nil || !strings.Contains(string(body), part) {
					t.Errorf("the request %s (%v) has no %s", body, err, part)
				}
			}
			if key := r.Header.Get("Authorization"); key != "Bearer secret" {
				t.Errorf("Authorization: %q", key)
			}
			message := map[string]any{"choices": []any{map[string]any{"message": api.Message{Role: "assistant", Content: content}}}}
			if err := json.NewEncoder(w).Encode(message); err != nil {
				t.Error(err)
			}
		}))
		defer server.Close()
		finder, err := NewFinder(FinderOptions{URL: server.URL, Model: "m", Key: "secret", Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		got, err := finder.Facts(t.Context(), conversation, []string{"likes tea", "is tired"})
		if (err != nil) != (want == nil) || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v (%v), want %+v", content, got, err, want)
		}
	}
	f(`{"facts": [{"text": " Is called Ada. ", "kind": "semantic"}, {"text": ""}, {"text": "Slept well.", "kind": "dream", "replaces": 2}]}`,
		api.Fact{Text: "Is called Ada.", Kind: api.MemorySemantic, Replaces: -1}, api.Fact{Text: "Slept well.", Replaces: 1})
	f("```json\n{\"facts\": [{\"text\": \"x\", \"replaces\": 3}]}\n```", api.Fact{Text: "x", Replaces: -1})
	f("I found nothing.")
	f(`{"facts": "none"}`)
}
