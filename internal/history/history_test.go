package history

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// TestFrameworks reads histories that the real libraries have written.
func TestFrameworks(t *testing.T) {
	data, err := os.ReadFile("testdata/histories.json")
	testutil.Must(t, err)
	var all map[string]struct {
		Messages []json.RawMessage
		Said     [][2]string
	}
	testutil.Must(t, json.Unmarshal(data, &all))
	for name, h := range all {
		messages, err := Read(h.Messages, "")
		var said [][2]string
		last := ""
		for _, m := range messages {
			if m.Role == api.RoleUser {
				last = m.Content
			}
		}
		whole, _ := json.Marshal(h.Messages)
		if question, err := ReadQuestion(whole); question.Text != last || err != nil {
			t.Errorf("%s: the question is %q, want %q: %v", name, question, last, err)
		}
		for _, m := range messages {
			for text := range strings.SplitSeq(m.Content, "\n") {
				said = append(said, [2]string{m.Role, text})
			}
			if timed := strings.HasPrefix(name, "ADK") || strings.HasPrefix(name, "Pydantic"); timed != strings.HasPrefix(m.Created.String(), "2026-12-") {
				t.Errorf("%s: the time is %s", name, m.Created)
			}
		}
		if err != nil || !slices.Equal(said, h.Said) {
			t.Errorf("%s: got %q, %v, want %q", name, said, err, h.Said)
		}
	}
}

func TestForms(t *testing.T) {
	f := func(item, want string) {
		t.Helper()
		messages, err := Read([]json.RawMessage{[]byte(item)}, "Asia/Tokyo")
		got := ""
		for _, m := range messages {
			got += fmt.Sprint(m.Role, " ", m.Name, " ", m.Content, " ", m.Created)
		}
		if err != nil {
			got = api.KindOf(err).String()
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", item, got, want)
		}
	}
	f(`"Hi"`, "user  Hi 1970-01-01T00:00:00Z")
	f(`{"role":"user","name":"Ada","content":"Hi","createdAt":1700000000000}`, "user Ada Hi 2023-11-14T22:13:20Z")
	f(`{"role":"user","content":"Hi","created_at":"2026-03-02 10:00:00.5"}`, "user  Hi 2026-03-02T01:00:00.5Z")
	f(`{"role":"user","content":"Hi","created_at":"2026-3-2 10:00"}`, "user  Hi 2026-03-02T01:00:00Z")
	f(`{"role":"user","content":"Hi","created_at":"2026-03-02T10:00:00Z"}`, "user  Hi 2026-03-02T10:00:00Z")
	f(`{"role":"assistant","content":[{"type":"reasoning_text","text":"Hm"},{"type":"hologram"}]}`, "")
	f(`{"role":"user","content":[{"type":"input_audio","transcript":"Hi"}]}`, "user  Hi 1970-01-01T00:00:00Z")
	f(`{"role":"assistant","content":"<think>Hm.\n</think>\nHi"}`, "assistant  Hi 1970-01-01T00:00:00Z")
	f(`{"role":"assistant","tool_calls":[]}`, "")
	f(`["human","Hi"]`, "user  Hi 1970-01-01T00:00:00Z")
	f(`{"type":"web_search_call"}`, "")
	for _, unknown := range []string{`null`, `7`, `{}`, `{"content":"Hi"}`, `{"role":"usr","content":"Hi"}`, `{"role":"user","text":"Hi"}`,
		`{"role":"user","content":{"text":"Hi"}}`, `{"role":"user","parts":[{"type":"text","content":"Hi"}]}`,
		`{"role":"user","content":[{"type":"text","text":{"value":"Hi"}}]}`, `{"role":"user","content":[{"content":"Hi"}]}`,
		`{"role":"user","content":[{"type":"txt","text":"Hi"}]}`, `{"role":"user","content":"","text":"Hi"}`,
		`{"role":"user","content":[{"type":"note","content":"Hi"}]}`, `{"role":"user","content":[["Hi"]]}`,
		`{"role":"user","content":7}`, `{"role":"user","content":{"type":"text","text":"Hi"}}`, `{"role":"user","content":"Hi","created_at":"noon"}`} {
		f(unknown, "unprocessable")
	}
}

func TestItems(t *testing.T) {
	f := func(a, b string, same bool) {
		t.Helper()
		m, err := Read([]json.RawMessage{[]byte(a), []byte(b)}, "")
		if err != nil || (m[0] == m[1]) != same {
			t.Errorf("%s and %s: %+v, %v", a, b, m, err)
		}
	}
	f(`"go"`, `{"role":"user","content":"go"}`, true)
	f(`{"id":"1","role":"user","content":"go"}`, `{"content": "go", "role": "user", "id": "1"}`, true)
	f(`{"id":"1","role":"user","content":"go"}`, `{"id":"2","role":"user","content":"go"}`, false)
}

func FuzzRead(f *testing.F) {
	f.Add(`{"kind":"request","timestamp":1.5,"parts":[{"part_kind":"user-prompt","content":["a",{}]}]}`)
	f.Fuzz(func(t *testing.T, item string) {
		messages, _ := Read([]json.RawMessage{[]byte(item)}, "")
		for _, m := range messages {
			if _, err := json.Marshal(m); err != nil || m.Role == "" || m.Content == "" {
				t.Fatalf("got %+v, %v", m, err)
			}
		}
	})
}

func TestQuestion(t *testing.T) {
	f := func(raw, want string) {
		t.Helper()
		question, err := ReadQuestion([]byte(raw))
		got := question.Text
		if err != nil {
			got = "refused"
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", raw, got, want)
		}
	}
	f(`"a"`, "a")
	f(`null`, "")
	f(`[]`, "")
	f(`["a",{"type":"image_url","image_url":{}},{"type":"text","text":"b"}]`, "a\nb")
	f(`[{"type":"image_url","image_url":{}}]`, "")
	f(`[{"role":"system","content":"a"}]`, "")
	f(`[["human","a"],["human","b"],["ai","c"]]`, "b")
	f(`[["human","a"],{"role":"user","contnet":"b"}]`, "refused")
	f(`7`, "refused")

	// The clients wrap any value in a list, and send null for an object that JSON cannot hold.
	f(`[7]`, "refused")
	f(`[null]`, "refused")
	f(`[{"query":"a"}]`, "refused")
	f(`["a",null]`, "a")
	f(`[""]`, "")
	f(`[{"inlineData":{}}]`, "")
}
