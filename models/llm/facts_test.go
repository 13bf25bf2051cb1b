package llm

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
)

// TestFacts plays back responses of a chat endpoint.
func TestFacts(t *testing.T) {
	conversation := []api.Message{{Role: "user", Content: "Call me Ada."}}
	f := func(content string, want ...Fact) {
		t.Helper()
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, err := io.ReadAll(r.Body)
			for _, part := range []string{`"model":"m"`, "Call me Ada.", "Wednesday, 1969-12-31", "Only names."} {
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
		got, err := finder.Facts(t.Context(), &Excerpt{Messages: conversation, Zone: time.FixedZone("-05:00", -5*3600), Instructions: "Only names."})
		if (err != nil) != (want == nil) || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v (%v), want %+v", content, got, err, want)
		}
	}
	f(`{"facts": [{"text": " Is called Ada. ", "kind": "semantic", "sources": [0, 1, 1, 2]}, {"text": ""}, {"text": "Slept well.", "kind": "dream"}]}`,
		Fact{Text: "Is called Ada.", Kind: api.MemorySemantic, Sources: []int{0}}, Fact{Text: "Slept well."})
	f("```json\n{\"facts\": [{\"text\": \"x\"}, {\"text\": \"The user is afraid of heights.\"}]}\n```", Fact{Text: "x"})
	f("I found nothing.")
	f(`{"facts": "none"}`)
}

// ask returns the facts that an endpoint finds, which answers each request's body with reply.
func ask(t *testing.T, reply func(request string) (status int, body string)) ([]Fact, error) {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request, _ := io.ReadAll(r.Body)
		status, body := reply(string(request))
		w.WriteHeader(status)
		io.WriteString(w, body)
	}))
	defer server.Close()
	finder, err := NewFinder(FinderOptions{URL: server.URL, Model: "m", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return finder.Facts(t.Context(), &Excerpt{Messages: []api.Message{{Role: "user", Content: "Hello."}}, Zone: time.UTC})
}

const noFacts = `{"message": {"content": "{\"facts\": []}"}, "finish_reason": "stop"}`

func TestOnlyAnEmptyListMeansNoFacts(t *testing.T) {
	f := func(choice, want string) {
		t.Helper()
		_, err := ask(t, func(string) (int, string) { return 200, `{"choices": [` + choice + `]}` })
		if (err == nil) != (want == "") || err != nil && (api.KindOf(err) != api.KindUnprocessable || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, want %q", choice, err, want)
		}
	}
	f(noFacts, "")
	f(strings.Replace(noFacts, "stop", "length", 1), "cut off")
	f(strings.Replace(noFacts, "stop", "content_filter", 1), "content_filter")
	f(strings.Replace(noFacts, "facts", "known", 1), `no list of "facts"`)
	f(strings.Replace(noFacts, "[]", "null", 1), `no list of "facts"`)
	f(strings.Replace(noFacts, "[]", `[{\"fact\": \"x\"}]`, 1), `has a "text"`)
	f(`{"message": {"content": null, "refusal": "I cannot."}}`, "I cannot.")
	for _, notOfAModel := range []string{`{"choices": []}`, "<html>Please wait</html>"} {
		if _, err := ask(t, func(string) (int, string) { return 200, notOfAModel }); api.KindOf(err) != api.KindOverloaded {
			t.Errorf("%s would not be retried: %v", notOfAModel, err)
		}
	}
}

// TestAnswersThatGoAstray plays back the ways in which small models fail.
func TestAnswersThatGoAstray(t *testing.T) {
	f := func(finish, content, want string) {
		t.Helper()
		quoted, _ := json.Marshal(content)
		facts, err := ask(t, func(string) (int, string) {
			return 200, `{"choices": [{"message": {"content": ` + string(quoted) + `}, "finish_reason": "` + finish + `"}]}`
		})
		got := ""
		for _, fact := range facts {
			got += fact.Text
		}
		if err != nil {
			got = "error"
		}
		if got != want {
			t.Errorf("%s: got %q (%v), want %q", content, got, err, want)
		}
	}
	f("length", `{"facts": [{"text": "a"}, {"text": "b"}, {"text": "c}", "kind": "sem`, "ab")
	f("length", "```json\n{\n \"facts\": [{\"text\": \"a\"},", "a")
	f("length", `{"facts": [{"text": "a"}]}   `, "a")
	f("length", `{"facts": [{"text": "a a a a`, "error")
	f("length", `<think>Perhaps {"facts": [{"text": "a"}]}, but`, "error")
	f("stop", `{"facts": [{"text": "`+strings.Repeat("ä ", factRunesMax/2)+`"}, {"text": "b"}]}`, "b")
	f("stop", `<think>Perhaps {"facts": []}?</think>{"facts": [{"text": "a"}]}`, "a")
	f("stop", `{"facts": [{"text": ""}, {"text": ""}]}`, "")
}

func TestRefusedOptionsAreReplaced(t *testing.T) {
	f := func(option string, status int, refusal string, wantRequests int32, succeeds bool) {
		t.Helper()
		var requests atomic.Int32
		_, err := ask(t, func(request string) (int, string) {
			requests.Add(1)
			if strings.Contains(request, option) {
				return status, refusal
			}
			return 200, `{"choices": [` + noFacts + `]}`
		})
		if (err == nil) != succeeds || requests.Load() != wantRequests {
			t.Errorf("%s, %s: got %v after %d requests, want %d", option, refusal, err, requests.Load(), wantRequests)
		}
	}
	naming := func(param string) string { return `{"error": {"message": "no", "param": "` + param + `"}}` }

	f(`"maxLength":500`, 400, naming("response_format"), 2, true)
	f(`"json_schema"`, 400, naming("response_format"), 3, true)
	f(`"response_format"`, 400, naming("response_format"), 3, false)
	f(`"max_tokens":4096`, 400, naming("max_tokens"), 2, true)
	f(`"temperature":0`, 400, naming("temperature"), 2, true)
	f(`"messages"`, 400, `{"error": {"message": "the word temperature is forbidden", "param": "messages"}}`, 1, false)

	f(`"maxItems":50`, 400, "no", 2, true)
	f(`"json_schema"`, 422, `{"error": {"message": "no", "param": null}}`, 4, true)
	f(`"temperature":0`, 400, "no", 3, true)
	f(`"max_tokens":4096`, 400, "no", 5, true)
	f(`"messages"`, 400, "no", 5, false)
	f(`"messages"`, 413, "no", 1, false)
}

func finderOf(t *testing.T, timeout time.Duration, handler http.HandlerFunc) *Finder {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	finder, err := NewFinder(FinderOptions{URL: server.URL, Model: "m", Timeout: timeout, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return finder
}

func TestReplaced(t *testing.T) {
	finder := finderOf(t, 0, func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); !strings.Contains(string(body), `{\"number\":2,\"text\":\"y\"}`) {
			t.Errorf("the request lacks the known memories: %s", body)
		}
		answer, _ := json.Marshal(`{"facts": [{"text": "c", "replaces": 2}, {"text": "a", "replaces": 3}]}`)
		io.WriteString(w, `{"choices": [{"message": {"content": `+string(answer)+`}}]}`)
	})

	got, err := finder.Replaced(t.Context(), &Excerpt{Zone: time.UTC}, []string{"a", "b", "c"}, []string{"x", "y"})
	if want := []int{-1, -1, 1}; !reflect.DeepEqual(got, want) || err != nil {
		t.Errorf("got %v and the error %v, want %v", got, err, want)
	}
}

func TestTimeoutIsNamed(t *testing.T) {
	finder := finderOf(t, time.Millisecond, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	})
	if _, err := finder.Facts(t.Context(), &Excerpt{Zone: time.UTC}); err == nil || !strings.Contains(err.Error(), "timeout of 1ms") {
		t.Errorf("got the error %v, want the timeout", err)
	}
}

func TestFirstRefusalIsReported(t *testing.T) {
	var requests atomic.Int32
	_, err := ask(t, func(string) (int, string) { return 400, fmt.Sprint("refusal ", requests.Add(1)) })
	if !strings.HasSuffix(fmt.Sprint(err), "refusal 1") {
		t.Errorf("got %v, want the refusal of the unchanged request", err)
	}
}
