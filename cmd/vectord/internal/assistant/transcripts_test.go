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

// These transcripts have only the fields that matter. test/assistants reads the files of real hosts.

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

		".claude/projects/-shop/s.jsonl": `{"type":"user","sessionId":"s","cwd":"/shop","message":{"content":"Hi"}}
{"type":"user","isMeta":true,"message":{"content":[{"type":"text","text":"Template"}]}}
{"type":"user","message":{"content":[{"type":"tool_result","content":"Output"}]}}
{"type":"assistant","cwd":"/shop/src","message":{"content":[{"type":"text","text":"Done"}]}}
{"type":"user","promptSource":"system","message":{"content":"Report"}}
{"type":"assistant","message":{"content":[{"type":"text","text":"Thanks"}]}}
{"type":"user","parentUuid":"1","message":{"content":"Rewound"}}
{"type":"user","parentUuid":"1","message":{"content":"Bye"}}`,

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
	for host, want := range map[string]string{"codex": usual + "\nc in /shop:\ndamaged\n", "claude": usual + " a:Thanks u:Bye\n",
		"gemini": usual + "\n", "opencode": usual + "\n"} {
		if got := readAll(t, h, host); got != want {
			t.Errorf("%s has:\n%swant:\n%s", host, got, want)
		}
	}
}

func TestMissingMessages(t *testing.T) {
	var transcript Transcript
	for text := range strings.FieldsSeq("go a go b c long-long d") {
		transcript.Messages = append(transcript.Messages, api.Message{Role: api.RoleUser, Content: text})
	}

	var got []string
	for _, run := range transcript.Missing([]api.Memory{{Role: api.RoleUser, Text: "go"}, {Role: api.RoleUser, Text: "b"}}, 5) {
		got = append(got, "")
		for _, m := range run {
			got[len(got)-1] += m.Content
		}
	}
	if want := "[ago c long-long d]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
