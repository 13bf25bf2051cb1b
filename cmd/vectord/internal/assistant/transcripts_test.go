package assistant

import (
	"database/sql"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// These transcripts have only the fields that matter. test/assistants has real ones.

// readAll returns a line for each transcript of a host.
func readAll(t *testing.T, h Home, host string) string {
	sources, err := h.Transcripts(t.Context(), host)
	testutil.Must(t, err)

	var b strings.Builder
	for _, source := range sources {
		transcript, err := source.Read(t.Context())
		if err != nil {
			b.WriteString("damaged\n")
			continue
		}
		fmt.Fprintf(&b, "%s in %s:", transcript.Session, transcript.Folder)
		for _, m := range transcript.Messages {
			fmt.Fprintf(&b, " %.1s:%s", m.Role, m.Content)
		}
		b.WriteString("\n")
	}
	return b.String()
}

func TestTranscripts(t *testing.T) {
	const thread = "01a2e659-f339-7a71-a05f-93604ff106d4"
	h := homeWith(t, map[string]string{
		".codex/sessions/2027/01/05/rollout-1.jsonl": `{"type":"session_meta","payload":{"id":"s","cwd":"/shop","source":"cli"}}
{"type":"response_item","payload":{"type":"message","role":"user","content":[{"text":"rules"}]}}
{"type":"event_msg","payload":{"type":"item_completed","item":{"type":"UserMessage","content":[{"text":"Hi"}]}}}
{"type":"event_msg","payload":{"type":"item_completed","item":{"type":"AgentMessage","content":[{"text":"Looking"}]}}}
{"type":"event_msg","payload":{"type":"agent_message","message":"Done"}}
{"type":"event_msg","payl`,
		".codex/sessions/2027/01/05/rollout-2.jsonl": `{"type":"session_meta","payload":{"id":"c","cwd":"/shop","source":{"subagent":{}}}}
{"type":"event_msg","payload":{"type":"user_message","message":"Task"}}`,
		".codex/sessions/2027/01/05/rollout-3.jsonl": "{}\n\x00\x00\n{}\n",
		".codex/sessions/2027/01/06/rollout-2027-01-06T10-00-00-" + thread + ".jsonl": `{"type":"session_meta","payload":{"id":"r","cwd":"/shop"}}
{"ordinal":1,"type":"event_msg","payload":{"type":"user_message","message":"Hi\n\n<stdin>\npassword\n</stdin>"}}
{"ordinal":2,"type":"event_msg","payload":{"type":"user_message","message":"Rewound"}}`,
		".codex/sessions/2027/01/07/rollout-2027-01-07T10-00-00-" + thread + "_2.jsonl": `{"type":"session_meta","payload":{"id":"r","history_base":{"end_ordinal_exclusive":2}}}
{"ordinal":3,"type":"event_msg","payload":{"type":"user_message","message":"Bye"}}`,

		".claude/projects/-shop/s.jsonl": `{"type":"user","sessionId":"s","cwd":"/shop","message":{"content":"Hi"}}
{"type":"user","isMeta":true,"message":{"content":[{"type":"text","text":"Template"}]}}
{"type":"user","message":{"content":[{"type":"tool_result","content":"Output"}]}}
{"type":"assistant","cwd":"/shop/src","message":{"content":[{"type":"text","text":"Done"}]}}
{"type":"user","promptSource":"system","message":{"content":"Report"}}
{"type":"assistant","uuid":"1","message":{"content":[{"type":"text","text":"Thanks"}]}}
{"type":"system","uuid":"2","parentUuid":"1"}
{"type":"user","uuid":"3","parentUuid":"2","message":{"content":"More"}}
{"type":"user","parentUuid":"1","message":{"content":"Rewound"}}
{"type":"user","parentUuid":"3","message":{"content":"Bye"}}`,

		".gemini/tmp/shop/.project_root": "/shop",
		".gemini/tmp/shop/chats/session-1.jsonl": `{"sessionId":"s","kind":"main"}
{"id":"0","type":"user","content":[{"text":"<session_context>\nfiles\n</session_context>"}]}
{"id":"1","type":"user","content":[{"text":"Hi"},{"text":"\n--- Content from referenced files ---"},{"text":"password"}]}
{"id":"2","type":"gemini","content":"Do"}
{"id":"2","type":"gemini","content":"Done"}`,
		".local/share/opencode/opencode.db": "",
	})

	db, err := sql.Open("sqlite", filepath.Join(h.Folder, ".local/share/opencode/opencode.db"))
	testutil.Must(t, err)
	defer db.Close()
	_, err = db.Exec(`CREATE TABLE session (id, parent_id, directory, time_created);
		CREATE TABLE message (id, session_id, time_created, data);
		CREATE TABLE part (id, message_id, data);
		INSERT INTO session VALUES ('s', NULL, '/shop', 1), ('child', 's', '/shop', 2);
		INSERT INTO message VALUES ('1', 's', 1, '{"role":"user","summary":{}}'), ('2', 's', 2, '{"role":"assistant"}'),
			('3', 's', 3, '{"role":"assistant","summary":true}');
		INSERT INTO part VALUES ('a', '1', '{"type":"text","text":"Hi"}'), ('b', '1', '{"type":"text","text":"File","synthetic":true}'),
			('c', '2', '{"type":"text","text":"Done"}'), ('d', '3', '{"type":"text","text":"Summary"}')`)
	testutil.Must(t, err)

	const usual = "s in /shop: u:Hi a:Done"
	for host, want := range map[string]string{"codex": usual + "\nc in /shop:\ndamaged\nr in /shop: u:Hi u:Bye\n", "claude": usual + " a:Thanks u:More u:Bye\n",
		"gemini": usual + "\n", "opencode": usual + "\n"} {
		if got := readAll(t, h, host); got != want {
			t.Errorf("%s has:\n%swant:\n%s", host, got, want)
		}
	}
}

func TestMissingMessages(t *testing.T) {
	transcript := func(texts string) *Transcript {
		one := &Transcript{}
		for i, text := range strings.Fields(texts) {
			one.Messages = append(one.Messages, api.Message{Content: text, Created: api.Datetime(i)})
		}
		return one
	}
	const original = "go a go b c long-long d"
	f := func(imported, want string, stored ...api.Memory) {
		t.Helper()
		settled := Settled{}
		settled.Add(transcript(original), stored)

		var got []string
		for _, run := range settled.Missing(transcript(imported), 5) {
			got = append(got, "")
			for _, m := range run {
				got[len(got)-1] += m.Content
			}
		}
		if fmt.Sprint(got) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}

	f(original, "[ago c long-long d]", api.Memory{Text: "go"}, api.Memory{Text: "b"})
	f("go a fork", "[fork]", api.Memory{Text: "go"}, api.Memory{Text: "a"})
	f(original, "[]", api.Memory{Text: "go", Metadata: []byte(`{"deleted": [1]}`)})
	f("go a go", "[ago]", api.Memory{Text: "a", Metadata: []byte(`{"deleted": [1], "message_key": "k"}`)})
}
