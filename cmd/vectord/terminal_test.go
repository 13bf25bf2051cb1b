package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/test/testserver"
)

// hostileText sets the title of a terminal and clears it, with control codes of 7 and of 8 bits.
const hostileText = "planted \x1b]0;title\a \u009b2J \x7f\b\r text"

// pipe runs a command line with an input, and returns its standard output and error.
func pipe(t *testing.T, input string, args ...string) (stdout, stderr string) {
	var out, errs strings.Builder
	run(&session{Ctx: t.Context(), Stdin: strings.NewReader(input), Stdout: &out, Stderr: &errs}, args, nil)
	return out.String(), errs.String()
}

// toolCall returns the input of vectord mcp that calls a tool without arguments.
func toolCall(name string) string {
	return `{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"` + name + `"}}` + "\n"
}

func hasControlCodes(text string) bool {
	isControlCode := func(r rune) bool { return unicode.IsControl(r) && r != '\n' && r != '\t' }
	return !utf8.ValidString(text) || strings.ContainsFunc(text, isControlCode)
}

// plantHostileTexts stores hostileText wherever the server accepts it. It returns the ids of a
// failed task, a waiting one and a memory.
func plantHostileTexts(t *importTest) (failed, waiting, memory string) {
	quoted, err := json.Marshal(hostileText)
	testutil.Must(t.T, err)
	call := func(method, path, body string) string {
		t.Helper()
		return t.call(method, path, strings.ReplaceAll(body, "$", string(quoted)))
	}

	call("POST", "/queues/q/tasks", `{"payload":$,"text":$,"metadata":{$:$},"fairness_key":"acme","idempotency_key":"failed"}`)
	path, held := t.lease("q")
	call("POST", path+"/heartbeat", held+`,"progress":$,"steps":[{"name":"s","result":$}],"output":[{"log":$},{"chunk":$}]}`)
	call("POST", path+"/fail", held+`,"retryable":false,"error":{"code":"broken","message":$,"traceback":$}}`)
	failed = strings.TrimPrefix(path, "/tasks/")

	call("POST", "/queues/q/tasks", `{}`)
	path, held = t.lease("q")
	call("POST", path+"/heartbeat", held+`,"steps":[{"name":"ask","question":$}]}`)
	call("POST", path+"/release", held+`,"wait_for":["ask"]}`)
	waiting = strings.TrimPrefix(path, "/tasks/")

	call("PUT", "/schedules/daily", `{"cron":"0 0 1 1 *","queue":"q","task":{"payload":$}}`)
	call("PATCH", "/collections/documents", `{"metadata":{$:$}}`)
	call("PUT", "/collections/documents/documents", `{"documents":[{"name":"a.md","text":$,"metadata":{$:$}}]}`)

	stored, err := testserver.Client(t.T, t.url).Memories().Store(t.Context(), "memories",
		[]api.Memory{{Text: hostileText, Pinned: true, Scope: api.MemoryScope{UserID: "ada"}}}, nil, api.WriteOptions{})
	testutil.Must(t.T, err)
	return failed, waiting, stored[0].ID.String()
}

func TestCommandsPrintNoControlCodes(test *testing.T) {
	d := testserver.Start(test, daemon.Config{})
	t := &importTest{test, d.URL(), test.TempDir()}
	for _, name := range []string{"memories", "documents"} {
		config := api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)
		testutil.Must(test, d.Node().Engine().CreateCollection(t.Context(), name, config))
	}
	failed, waiting, memory := plantHostileTexts(t)

	// f runs a command, and returns its standard output, which must show the planted text.
	f := func(input, command string) string {
		t.Helper()
		stdout, stderr := pipe(test, input, append(strings.Fields(command), "--url", t.url)...)
		if out := stdout + stderr; hasControlCodes(out) || !strings.Contains(out, "planted") {
			t.Errorf("vectord %s prints control codes, or not the text: %q", command, out)
		}
		return stdout
	}
	// exact checks that a command prints JSON with the unchanged text.
	exact := func(input, command string) {
		t.Helper()
		var values []any
		for line := range strings.Lines(f(input, command)) {
			var value any
			testutil.Must(test, json.Unmarshal([]byte(line), &value))
			values = append(values, value)
		}
		got, err := json.Marshal(values)
		testutil.Must(test, err)
		if !strings.Contains(string(got), "\\u001b]0;title\\u0007 \u009b2J \x7f") {
			t.Errorf("vectord %s has changed the text: %q", command, got)
		}
	}

	for _, command := range []string{"tasks list", "tasks show " + failed, "tasks show " + waiting, "tasks follow " + failed,
		"schedules show daily", "memories list", "memories search planted",
		"memories show " + memory, "search planted"} {
		f("", command)
		exact("", command+" --json")
	}
	f("", "read a.md")
	for _, command := range []string{"schedules list", "documents list", "collections show documents"} {
		exact("", command+" --json")
	}
	exact(toolCall("recall"), "mcp --user ada")
	exact(promptEvent, "mcp hook --user ada --timeout 1m")

	// The error of a server, or of a proxy, may have any bytes.
	hostile := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, hostileText+"\x9b", http.StatusBadRequest)
	}))
	defer hostile.Close()
	t.url = hostile.URL
	for _, command := range []string{"tasks submit q 1", "queues list", "collections list", "cluster status", "purge",
		"tenant erase acme", "export --collection c " + t.dir + "/c.jsonl", "backup " + t.dir + "/backup"} {
		f("", command)
	}
}
