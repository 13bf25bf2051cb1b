package mcpserver_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/modelcontextprotocol/go-sdk/jsonrpc"
	sdk "github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/scheduler/schedulertest"
	"github.com/vectord/vectord/server"
	mcpserver "github.com/vectord/vectord/server/mcp"
	"github.com/vectord/vectord/test/oracle"
)

const (
	sessions    = "2025-11-25" // the last protocol revision with sessions
	sessionless = "2026-07-28"
)

// harness is a client with a connection to a server.
type harness struct {
	t       *testing.T
	session *sdk.ClientSession
	tools   map[string]*sdk.Tool
}

func newServer(t *testing.T) (*mcpserver.Server, *oracle.Model, mcpserver.Scheduler) {
	t.Helper()
	m := oracle.New()
	s := schedulertest.Start(t, scheduler.Options{Points: createdMemories{}})
	return mcpserver.New(m, mcpserver.Options{Scheduler: s, Logger: slog.New(slog.DiscardHandler)}), m, s
}

// createdMemories reports each memory of a completion as created, and stores nothing.
type createdMemories struct {
	scheduler.Points // nil: there are no other logs
}

func (createdMemories) PrepareWrites(_ context.Context, e *api.Effects) (w logentry.EffectWrites, err error) {
	for i := range e.Memories.Memories {
		w.Memories = append(w.Memories, api.MemoryResult{ID: api.NumberID(uint64(i)), Outcome: api.MemoryCreated})
	}
	return w, nil
}

func connect(t *testing.T, transport sdk.Transport, revision string, o *sdk.ClientOptions) *harness {
	t.Helper()
	client := sdk.NewClient(&sdk.Implementation{Name: "test", Version: "1"}, o)
	for _, err := range []error{
		sdk.AddSendingCustomMethod[*taskParams, *taskState](client, "tasks/get"),
		sdk.AddSendingCustomMethod[*taskParams, *taskState](client, "tasks/update"),
		sdk.AddSendingCustomMethod[*taskParams, *taskState](client, "tasks/cancel"),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	session, err := client.Connect(t.Context(), transport, &sdk.ClientSessionOptions{ProtocolVersion: revision})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { session.Close() })
	h := &harness{t: t, session: session, tools: map[string]*sdk.Tool{}}
	for tool, err := range session.Tools(t.Context(), nil) {
		if err != nil {
			t.Fatal(err)
		}
		h.tools[tool.Name] = tool
	}
	return h
}

// local connects a client with all tools, over pipes that replace stdin and stdout.
func local(t *testing.T, s *mcpserver.Server, revision string, o *sdk.ClientOptions) *harness {
	t.Helper()
	return connect(t, piped(t, bridgeTo(s, mcpserver.Setup{Tools: mcpserver.ToolsAll})), revision, o)
}

// bridgeTo returns a bridge to a server in this process.
func bridgeTo(s *mcpserver.Server, setup mcpserver.Setup) *mcpserver.Bridge {
	return &mcpserver.Bridge{URL: "http://localhost", Client: &http.Client{Transport: direct{s}}, Setup: setup, Logger: slog.New(slog.DiscardHandler)}
}

type direct struct{ *mcpserver.Server }

func (d direct) RoundTrip(r *http.Request) (*http.Response, error) {
	caller, err := auth.New(auth.Keys{}, nil).Authenticate("") // without keys, everyone is admitted
	w := httptest.NewRecorder()
	d.HandleHTTP(w, r, caller, nil)
	return w.Result(), err
}

func piped(t *testing.T, b *mcpserver.Bridge) sdk.Transport {
	theirIn, ourOut := io.Pipe()
	ourIn, theirOut := io.Pipe()
	ended := make(chan error, 1)
	go func() { ended <- b.Run(context.WithoutCancel(t.Context()), ourIn, ourOut) }()
	t.Cleanup(func() { // ends after the client has closed its side
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return &sdk.IOTransport{Reader: theirIn, Writer: theirOut}
}

// serve starts an HTTP server and returns the URL for MCP.
func serve(t *testing.T, m server.Engine, s *mcpserver.Server, o server.Options) string {
	t.Helper()
	o.Logger = slog.New(slog.DiscardHandler)
	o.MCP = func(w http.ResponseWriter, r *http.Request, caller auth.Caller, team server.Scheduler) {
		s.HandleHTTP(w, r, caller, team)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := server.New(m, o)
	served := make(chan error, 1)
	go func() { served <- srv.Serve(ln) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testutil.Timeout)
		defer cancel()
		if err := srv.Shutdown(ctx); err != nil {
			t.Error(err)
		}
		<-served
	})
	return "http://" + ln.Addr().String() + "/mcp"
}

type withKey struct{ key string }

func (k withKey) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("api-key", k.key)
	return http.DefaultTransport.RoundTrip(r)
}

func remote(t *testing.T, url, key, revision string, o *sdk.ClientOptions) *harness {
	t.Helper()
	return connect(t, &sdk.StreamableClientTransport{Endpoint: url,
		HTTPClient: &http.Client{Transport: withKey{key}}}, revision, o)
}

// call calls a tool and decodes its answer into out. It returns the error code, if any.
func (h *harness) call(name, arguments string, out any) (code string) {
	h.t.Helper()
	res, err := h.session.CallTool(h.t.Context(), &sdk.CallToolParams{Name: name,
		Arguments: json.RawMessage(arguments)})
	if err != nil {
		h.t.Fatalf("%s(%s): %v", name, arguments, err)
	}
	return h.check(name, res, out)
}

func (h *harness) check(name string, res *sdk.CallToolResult, out any) (code string) {
	h.t.Helper()
	if res.StructuredContent == nil {
		h.t.Fatalf("%s answers without structured content", name)
	}
	// Has the same content; the client would convert numbers to floats.
	text := []byte(res.Content[0].(*sdk.TextContent).Text)
	var failed struct {
		Error struct{ Code, Message string }
	}
	if res.IsError {
		if err := json.Unmarshal(text, &failed); err != nil || failed.Error.Code == "" || failed.Error.Message == "" {
			h.t.Errorf("%s: error %s: %v", name, text, err)
		}
		return failed.Error.Code
	}
	if out != nil {
		if err := json.Unmarshal(text, out); err != nil {
			h.t.Fatalf("%s: %s: %v", name, text, err)
		}
	}
	return ""
}

func (h *harness) ok(name, arguments string, out any) {
	h.t.Helper()
	if code := h.call(name, arguments, out); code != "" {
		h.t.Errorf("%s(%s): %s", name, arguments, code)
	}
}

// TestTools checks what a model learns about the tools. Every conversation contains it, so it must
// be short.
func TestTools(t *testing.T) {
	s, m, _ := newServer(t)
	url := serve(t, m, s, server.Options{})
	f := func(sets string, bytesMax int, want string) {
		t.Helper()
		for _, h := range []*harness{connect(t, piped(t, bridgeTo(s, mcpserver.Setup{Tools: sets})), sessions, nil),
			remote(t, strings.TrimSuffix(url+"?tools="+sets, "?tools="), "", sessionless, nil)} {
			if got := slices.Sorted(maps.Keys(h.tools)); !slices.Equal(got, strings.Fields(want)) {
				t.Errorf("%q has the tools %v", sets, got)
			}
			list, err := json.Marshal(slices.Collect(maps.Values(h.tools)))
			instructions := h.session.InitializeResult().Instructions
			if size := len(list) + len(instructions); err != nil || size > bytesMax {
				t.Errorf("%q takes %d bytes (%v), want at most %d", sets, size, err, bytesMax)
			}
			if sets == "" && (len(instructions) > 250 || !strings.Contains(instructions, "recall")) { // Codex shows no more
				t.Errorf("the instructions are %q", instructions)
			}
			for name, tool := range h.tools {
				if tool.Annotations == nil || !tool.Annotations.ReadOnlyHint && tool.Annotations.DestructiveHint == nil || tool.Description == "" {
					t.Errorf("%s lacks annotations or a description", name)
				}
				input := tool.InputSchema.(map[string]any)
				properties := input["properties"].(map[string]any)
				required, _ := input["required"].([]any)
				for _, argument := range required {
					if properties[argument.(string)] == nil {
						t.Errorf("%s requires %s, but does not show it", name, argument)
					}
				}
				for argument, schema := range properties {
					schema := schema.(map[string]any)
					if items, _ := schema["items"].(map[string]any); schema["type"] == "array" && items["type"] == nil {
						t.Errorf("hosts take the items of %s in %s for strings", argument, name)
					}
				}
			}
		}
	}
	f("", 3_300, "add_document forget read_document recall remember search_documents") // about 700 tokens
	f("collections", 6_000, "create_collection delete_memories list_collections memory_history search_memories search_points store_memory upsert_points")
	f("tasks,memory", 15_000, "add_document answer_task ask_question cancel_task complete_task delete_state explain_route fail_task forget get_state "+
		"get_task heartbeat_task lease_tasks list_agents list_states list_tasks put_state read_document reassign_task recall register_agent release_task "+
		"remember search_documents submit_task")
}

// TestAdvice checks that errors say how to fix the call.
func TestAdvice(t *testing.T) {
	s, _, _ := newServer(t)
	h := local(t, s, sessionless, nil)
	f := func(tool, arguments, want string) {
		t.Helper()
		res, err := h.session.CallTool(t.Context(), &sdk.CallToolParams{Name: tool, Arguments: json.RawMessage(arguments)})
		if err != nil {
			t.Fatal(err)
		}
		if text := res.Content[0].(*sdk.TextContent).Text; !res.IsError || !strings.Contains(text, want) {
			t.Errorf("%s(%s): %s, want %s", tool, arguments, text, want)
		}
	}
	f("lease_tasks", `{"agent":"a"}`, "lease_tasks takes agent_id (required), lease_seconds, max_tasks, queue, wait_ms")
	f("lease_tasks", `{"agent_id":"a"}`, "Call register_agent first")
	f("store_memory", `{"collection":"none","text":"x"}`, "create_collection")
	f("search_memories", `{"collection":"none","scope":{}}`, "selects nobody")
	f("get_state", `{"key":"none"}`, "put_state")
	f("store_memory", `{"collection":"none","text":"x"}`, "doesn't exist. Call")
	const held = `{"task_id":"00000000-0000-7000-8000-000000000099","lease_id":"7",`
	f("complete_task", held+`"memories":[{"text":"x"}]}`, "memories: expected object ({collection, memories: [{text,")
	f("complete_task", held+`"memories":{"memories":[{"text":"x"}]}}`, "memories.collection: is missing, expected string")
	f("complete_task", held+`"memories":{"collection":"c","memories":["x"]}}`,
		"memories.memories[0]: expected object with text (required), author,")
	f("complete_task", held+`"tasks":{"q":[{"prio":1}]}}`, "tasks.q[0].prio: is unknown, tasks.q[0] has")
	f("search_memories", `{"collection":"c","scope":{"user_id":null}}`, "scope.user_id: expected string, got null")
	f("search_memories", `{"collection":"c","limit":1.5}`, "limit: expected integer (default 10), got 1.5")
	f("create_collection", `{"collection":"c","size":2,"distance":"Taxi"}`, "distance: expected one of")
}

// TestEveryWay calls tools with both protocol revisions, over pipes and over HTTP.
func TestEveryWay(t *testing.T) {
	for _, revision := range []string{sessions, sessionless} {
		s, m, _ := newServer(t)
		url := serve(t, m, s, server.Options{})
		for i, h := range []*harness{local(t, s, revision, nil), remote(t, url, "", revision, nil)} {
			collection := fmt.Sprintf("c%d", i)
			h.ok("create_collection", `{"collection":"`+collection+`","size":2,"distance":"Dot"}`, nil)
			if got := h.session.InitializeResult().ProtocolVersion; got != revision {
				t.Errorf("the client speaks %s, want %s", got, revision)
			}
			var written struct{ IDs []api.PointID }
			h.ok("upsert_points", `{"collection":"`+collection+
				`","points":[{"id":1,"vector":[1,0],"payload":{"n":9007199254740993}},{"vector":[0,1]}]}`, &written)
			if len(written.IDs) != 2 || written.IDs[0] != api.NumberID(1) || !written.IDs[1].IsUUID() {
				t.Errorf("ids %v", written.IDs)
			}
			var found struct {
				Points []struct {
					ID      api.PointID
					Score   float64
					Payload json.RawMessage
				}
			}
			h.ok("search_points", `{"collection":"`+collection+
				`","vector":[2,1],"limit":1}`, &found)
			if len(found.Points) != 1 || found.Points[0].ID != api.NumberID(1) || found.Points[0].Score != 2 {
				t.Errorf("found %+v", found)
			}
			h.ok("search_points", `{"collection":"`+collection+
				`","vector":[0,1],"filter":{"must":[{"key":"n","range":{"gt":1}}]}}`, &found)
			if len(found.Points) != 1 || found.Points[0].ID != api.NumberID(1) {
				t.Errorf("found with a filter: %+v", found)
			}
			var list struct{ Collections []struct{ Name string } }
			h.ok("list_collections", `{"limit":1,"after":"c"}`, &list)
			if len(list.Collections) != 1 || list.Collections[0].Name != "c0" {
				t.Errorf("collections %+v", list)
			}
			read, err := h.session.ReadResource(t.Context(),
				&sdk.ReadResourceParams{URI: "vectord://collections/" + collection})
			if err != nil || !strings.Contains(read.Contents[0].Text, `"points":2`) {
				t.Errorf("resource: %+v, %v", read, err)
			}
		}
	}
}

func TestRefusals(t *testing.T) {
	s, _, _ := newServer(t)
	h := local(t, s, sessionless, nil)
	h.ok("create_collection", `{"collection":"c","size":2}`, nil)
	f := func(tool, arguments, want string) {
		t.Helper()
		if code := h.call(tool, arguments, nil); code != want {
			t.Errorf("%s(%s): code %q, want %q", tool, arguments, code, want)
		}
	}
	const nobody = `"00000000-0000-7000-8000-000000000099"`
	f("list_tasks", `{"collection":"c"}`, "bad_request") // the endpoint of a team relies on this
	f("create_collection", `{"collection":"c","size":2}`, "already_exists")
	f("create_collection", `{"collection":"d"}`, "bad_request")
	f("create_collection", `{"collection":"d","size":2,"distance":"Taxi"}`, "bad_request")
	f("create_collection", `{"collection":"a/b","size":2}`, "bad_request")
	f("search_points", `{"collection":"no","vector":[1,2]}`, "collection_not_found")
	f("search_points", `{"collection":"c","vector":[1,2],"text":"x"}`, "bad_request")
	f("search_points", `{"collection":"c","vector":[1,2,3]}`, "bad_request")
	f("search_points", `{"collection":"c","vector":[1,2],"limit":100000}`, "bad_request")
	f("search_points", `{"collection":"c","vector":[1,2],"sort":"up"}`, "bad_request")
	f("upsert_points", `{"collection":"c","points":[{"vector":[1,2],"payload":[1]}]}`, "bad_request")
	f("upsert_points", `{"collection":"c","points":[{"vector":[1,2],"payload":`+strings.Repeat(`{"a":`, 200)+"1"+
		strings.Repeat("}", 200)+`}]}`, "bad_request")
	f("get_task", `{"task_id":"7"}`, "bad_request")
	f("get_task", `{"task_id":`+nobody+`}`, "task_not_found")
	f("get_task", `{"task_id":`+nobody+`,"wait_ms":60000}`, "bad_request")
	f("lease_tasks", `{"agent_id":"nobody"}`, "agent_not_found")
	f("complete_task", `{"task_id":`+nobody+`,"lease_id":"7"}`, "bad_request")
	f("submit_task", `{"queue":"q","on_dependency_failure":"cry"}`, "bad_request")
	f("explain_route", `{}`, "bad_request")
	for _, uri := range []string{"vectord://collections/no", "vectord://tasks/7", "vectord://tasks/" + strings.Trim(nobody, `"`)} {
		if _, err := h.session.ReadResource(t.Context(), &sdk.ReadResourceParams{URI: uri}); codeOf(err) != jsonrpc.CodeInvalidParams {
			t.Errorf("%s: %v", uri, err)
		}
	}
}

func codeOf(err error) int64 {
	var e *jsonrpc.Error
	if errors.As(err, &e) {
		return e.Code
	}
	return 0
}

// TestRights checks that each tool requires exactly its declared permission.
func TestRights(t *testing.T) {
	s, m, _ := newServer(t)
	const key = "0123456789abcdef0123456789abcdef"
	url := serve(t, m, s, server.Options{APIKey: key, ReadOnlyAPIKey: "look", JWTRBAC: true})
	for _, name := range []string{"mine", "theirs"} {
		if err := m.CreateCollection(t.Context(), name, api.DefaultCollectionConfig(1, api.Dot)); err != nil {
			t.Fatal(err)
		}
	}
	if err := m.UpdateAliases(t.Context(), []api.AliasAction{{Create: &api.Alias{Name: "alias", Collection: "theirs"}}}); err != nil {
		t.Fatal(err)
	}
	own, err := token.Sign(key, &token.Claims{Collections: []token.Collection{{Name: "mine",
		Access: token.WritePoints}}})
	if err != nil {
		t.Fatal(err)
	}
	all, look, mine := remote(t, url, key, sessionless, nil), remote(t, url, "look", sessions, nil), remote(t,
		url, own, sessionless, nil)
	f := func(tool, arguments string, mayAll, mayLook, mayMine bool) {
		t.Helper()
		for _, c := range []struct {
			h   *harness
			may bool
		}{{all, mayAll}, {look, mayLook}, {mine, mayMine}} {
			if code := c.h.call(tool, arguments, nil); (code == "") != c.may || code != "" && code != "forbidden" {
				t.Errorf("%s(%s): %q, permitted: %v", tool, arguments, code, c.may)
			}
		}
	}
	const point = `"points":[{"id":1,"vector":[1]}]}`
	f("list_collections", `{}`, true, true, true)
	f("store_memory", `{"collection":"mine","text":"x","vector":[1]}`, true, false, true)
	f("store_memory", `{"collection":"theirs","text":"x","vector":[1]}`, true, false, false)
	f("search_memories", `{"collection":"mine","vector":[1]}`, true, true, true)
	f("search_memories", `{"collection":"mine","vector":[1],"touch":true}`, true, false, true)
	f("search_memories", `{"collection":"theirs","vector":[1]}`, true, true, false)
	f("search_points", `{"collection":"mine","vector":[1]}`, true, true, true)
	f("search_points", `{"collection":"theirs","vector":[1]}`, true, true, false)
	f("search_points", `{"collection":"alias","vector":[1]}`, true, true, false)
	f("upsert_points", `{"collection":"mine",`+point, true, false, true)
	f("upsert_points", `{"collection":"theirs",`+point, true, false, false)
	f("create_collection", `{"collection":"new","size":1}`, true, false, false)
	f("register_agent", `{"agent_id":"a","queues":["q"]}`, true, false, false)
	f("list_agents", `{}`, true, true, false)
	f("submit_task", `{"queue":"q"}`, true, false, false)
	f("lease_tasks", `{"agent_id":"a"}`, true, false, false)
	f("explain_route", `{"queue":"q"}`, true, true, false)
	f("list_tasks", `{}`, true, true, false)
	f("list_states", `{}`, true, true, false)
	f("put_state", `{"key":"k","value":1}`, true, false, false)
	f("memory_history", `{"collection":"theirs","id":1}`, true, true, false)
	f("delete_memories", `{"collection":"mine","ids":[1]}`, true, false, true)
	f("delete_memories", `{"collection":"theirs","ids":[1]}`, true, false, false)

	var list struct{ Collections []struct{ Name string } }
	mine.ok("list_collections", `{}`, &list)
	if len(list.Collections) != 1 || list.Collections[0].Name != "mine" {
		t.Errorf("the token shows %+v", list)
	}
	if _, err := mine.session.ReadResource(t.Context(), &sdk.ReadResourceParams{URI: "vectord://agents"}); err == nil ||
		!strings.Contains(err.Error(), "permit") {
		t.Errorf("agents by the token: %v", err)
	}
	client := sdk.NewClient(&sdk.Implementation{Name: "stranger", Version: "1"}, nil)
	if _, err := client.Connect(t.Context(), &sdk.StreamableClientTransport{Endpoint: url}, nil); err == nil {
		t.Error("a stranger was let in")
	}
}

// TestLife takes a task from submission to completion, using only tools.
func TestLife(t *testing.T) {
	s, _, _ := newServer(t)
	for _, revision := range []string{sessions, sessionless} {
		h := local(t, s, revision, nil)
		queue := `"q` + revision + `"`
		h.ok("register_agent", `{"agent_id":"a","queues":[`+queue+`],"vectors":[[1,0]],"capabilities":["go"]}`, nil)
		var submitted struct {
			TaskID   string `json:"task_id"`
			Status   string
			Position int
			Durable  bool
		}
		h.ok("submit_task", `{"queue":`+queue+
			`,"type":"add","payload":{"n":9007199254740993},"idempotency_key":"k"}`, &submitted)
		if submitted.Status != "queued" || submitted.Position != 1 || !submitted.Durable {
			t.Errorf("submitted: %+v", submitted)
		}
		var again struct {
			TaskID       string `json:"task_id"`
			Deduplicated bool
		}
		h.ok("submit_task", `{"queue":`+queue+
			`,"type":"add","payload":{"n":9007199254740993},"idempotency_key":"k"}`, &again)
		if again.TaskID != submitted.TaskID || !again.Deduplicated {
			t.Errorf("submitted again: %+v", again)
		}
		var leased struct {
			Tasks []struct {
				TaskID  string `json:"task_id"`
				LeaseID string `json:"lease_id"`
				Payload json.RawMessage
				AgentID string `json:"agent_id"`
			}
		}
		lease := func() string {
			t.Helper()
			h.ok("lease_tasks", `{"agent_id":"a","queue":`+queue+`,"wait_ms":30000}`, &leased)
			if len(leased.Tasks) != 1 || leased.Tasks[0].AgentID != "a" {
				t.Fatalf("leased: %+v", leased)
			}
			return `"task_id":"` + leased.Tasks[0].TaskID + `","lease_id":"` + leased.Tasks[0].LeaseID + `"`
		}
		first := lease()
		if string(leased.Tasks[0].Payload) != `{"n":9007199254740993}` {
			t.Errorf("payload %s", leased.Tasks[0].Payload)
		}
		h.ok("fail_task", `{`+first+`,"message":"not today","retry_after_ms":1}`, nil)
		if code := h.call("complete_task", `{`+first+`}`, nil); code != "lease_lost" {
			t.Errorf("completed by a lease that is over: %q", code)
		}
		var done struct {
			Status string
			Tasks  []string
		}
		h.ok("complete_task", `{`+lease()+`,"result":{"sum":3},"tasks":{`+queue+`:[{"type":"next"}]}}`, &done)
		if done.Status != "completed" || len(done.Tasks) != 1 {
			t.Errorf("completed: %+v", done)
		}
		var got struct {
			Task struct {
				Status string
				Result json.RawMessage
			}
		}
		h.ok("get_task", `{"task_id":"`+submitted.TaskID+`","wait_ms":30000}`, &got)
		if got.Task.Status != "completed" || string(got.Task.Result) != `{"sum":3}` {
			t.Errorf("task: %+v", got)
		}
		if code := h.call("cancel_task", `{"task_id":"`+submitted.TaskID+`"}`, nil); code != "task_terminal" {
			t.Errorf("cancelled after its end: %q", code)
		}
		h.ok("cancel_task", `{"task_id":"`+done.Tasks[0]+`"}`, nil)
		var why struct {
			Decisions []struct {
				AgentID string `json:"agent_id"`
			}
		}
		for _, arguments := range []string{`{"task_id":"` + submitted.TaskID + `"}`, `{"queue":` + queue + `,"vector":[1,0]}`} {
			h.ok("explain_route", arguments, &why)
			if len(why.Decisions) != 1 || why.Decisions[0].AgentID != "a" {
				t.Errorf("explain_route(%s): %+v", arguments, why)
			}
		}
		read, err := h.session.ReadResource(t.Context(),
			&sdk.ReadResourceParams{URI: "vectord://tasks/" + submitted.TaskID})
		if err != nil || !strings.Contains(read.Contents[0].Text, `"completed"`) {
			t.Errorf("resource of a task: %+v, %v", read, err)
		}
		var agents struct{ Agents []api.Agent }
		h.ok("list_agents", `{}`, &agents)
		if len(agents.Agents) != 1 || agents.Agents[0].ID != "a" {
			t.Errorf("agents: %+v", agents)
		}
	}
}

// TestLongJob works on a task like a model that needs time, has a question and leaves more work.
func TestLongJob(t *testing.T) {
	testutil.Long(t)
	s, _, _ := newServer(t)
	h := local(t, s, sessionless, nil)
	h.ok("create_collection", `{"collection":"m","size":2}`, nil)
	h.ok("register_agent", `{"agent_id":"a","queues":["q"]}`, nil)
	var task struct {
		TaskID string `json:"task_id"`
	}
	h.ok("submit_task", `{"queue":"q","payload":"paint the house"}`, &task)
	lease := func(want string) string {
		t.Helper()
		var leased struct {
			Tasks []struct {
				LeaseID string          `json:"lease_id"`
				Input   json.RawMessage `json:"input_response"`
			}
		}
		h.ok("lease_tasks", `{"agent_id":"a"}`, &leased)
		if len(leased.Tasks) != 1 || string(leased.Tasks[0].Input) != want {
			t.Fatalf("leased %+v, want the answer %s", leased, want)
		}
		return `{"task_id":"` + task.TaskID + `","lease_id":"` + leased.Tasks[0].LeaseID + `"`
	}
	held := lease("")
	var out struct {
		Status         string
		LeaseExpiresAt string `json:"lease_expires_at"`
		Tasks          []string
		Memories       []api.MemoryResult
	}
	h.ok("heartbeat_task", held+`,"extend_seconds":600,"progress":"half of it"}`, &out)
	if out.Status != "running" || out.LeaseExpiresAt == "" {
		t.Errorf("heartbeat: %+v", out)
	}
	h.ok("release_task", held+`}`, nil)
	h.ok("release_task", lease("")+`,"not_for_me":true}`, nil)
	var reassigned struct {
		Task struct {
			Pinned   string `json:"pinned_agent_id"`
			Attempts []struct{ Outcome string }
		}
	}
	h.ok("reassign_task", `{"task_id":"`+task.TaskID+`","agent_id":"a"}`, &reassigned)
	if got := reassigned.Task; got.Pinned != "a" || len(got.Attempts) != 2 || got.Attempts[1].Outcome != "handed_back" {
		t.Errorf("handed back and reassigned: %+v", got)
	}
	h.ok("ask_question", lease("")+`,"question":"Which colour?"}`, nil)
	var list struct {
		Tasks []struct {
			TaskID    string `json:"task_id"`
			Request   string `json:"input_request"`
			Questions []struct{ Name string }
		}
	}
	h.ok("list_tasks", `{"queue":"q","status":["input_required"]}`, &list)
	if len(list.Tasks) != 1 || list.Tasks[0].Request != "Which colour?" || len(list.Tasks[0].Questions) != 1 {
		t.Fatalf("tasks with a question: %+v", list)
	}
	question := list.Tasks[0].Questions[0].Name
	h.ok("answer_task", `{"task_id":"`+task.TaskID+`","response":"blue","name":"`+question+`"}`, nil)
	h.ok("complete_task", lease(`"blue"`)+`,"result":true,"tasks":{"q":[{"payload":"clean up"}]},`+
		`"memories":{"collection":"m","memories":[{"text":"The house is blue.","scope":{"user_id":"u"}}]}}`, &out)
	if out.Status != "completed" || len(out.Tasks) != 1 || len(out.Memories) != 1 {
		t.Errorf("completed: %+v", out)
	}
}

// TestStates shares values between agents.
func TestStates(t *testing.T) {
	s, _, tasks := newServer(t)
	h := local(t, s, sessionless, nil)
	var state struct {
		Value   json.RawMessage
		Version uint64
	}
	h.ok("put_state", `{"key":"plan/a","value":{"step":1}}`, &state)
	if code := h.call("put_state", `{"key":"plan/a","value":2,"if_version":0}`, nil); code != "version_conflict" {
		t.Errorf("overwritten: %q", code)
	}
	for tool, arguments := range map[string]string{
		"put_state":      `{"key":"plan/a","value":2,"if_version":null}`,
		"delete_state":   `{"key":"plan/a","if_version":null}`,
		"submit_task":    `{"queue":"q","agent_id":""}`,
		"register_agent": `{"agent_id":"a","queues":["q"],"capacity":0}`,
	} {
		if code := h.call(tool, arguments, nil); code != "bad_request" {
			t.Errorf("%s with an empty restriction: %q", tool, code)
		}
	}
	h.ok("put_state", fmt.Sprintf(`{"key":"plan/a","value":{"step":2},"if_version":%d}`, state.Version), nil)
	h.ok("get_state", `{"key":"plan/a"}`, &state)
	if string(state.Value) != `{"step":2}` {
		t.Errorf("state: %s", state.Value)
	}
	for value, want := range map[string]string{"a text": `"a text"`, "\xff": ""} {
		if _, err := tasks.States().Put(t.Context(), "plan/b", []byte(value), api.StateWrite{}); err != nil {
			t.Fatal(err)
		}
		state.Value = nil
		if code := h.call("get_state", `{"key":"plan/b"}`, &state); (code == "") != (want != "") || string(state.Value) != want {
			t.Errorf("%q: %s %q, want %s", value, state.Value, code, want)
		}
	}
	var list struct{ States []struct{ Key string } }
	h.ok("list_states", `{"prefix":"plan/","after":"plan/a"}`, &list)
	if len(list.States) != 1 || list.States[0].Key != "plan/b" {
		t.Errorf("states: %+v", list)
	}
	h.ok("delete_state", `{"key":"plan/b"}`, nil)
	if code := h.call("get_state", `{"key":"plan/b"}`, nil); code != "state_not_found" {
		t.Errorf("deleted: %q", code)
	}
}

// TestWait makes submit_task wait for a task that another client completes.
func TestWait(t *testing.T) {
	s, m, _ := newServer(t)
	url := serve(t, m, s, server.Options{})
	caller, agent := remote(t, url, "", sessions, nil), remote(t, url, "", sessionless, nil)
	agent.ok("register_agent", `{"agent_id":"a","queues":["q"]}`, nil)
	worked := make(chan struct{})
	go func() {
		defer close(worked)
		var leased struct{ Tasks []api.Task }
		agent.ok("lease_tasks", `{"agent_id":"a","wait_ms":30000}`, &leased)
		if len(leased.Tasks) == 1 {
			agent.ok("complete_task", fmt.Sprintf(`{"task_id":%q,"lease_id":%q,"result":7}`, leased.Tasks[0].ID, leased.Tasks[0].LeaseID), nil)
		}
	}()
	var done struct {
		Status string
		Task   struct{ Result int }
	}
	caller.ok("submit_task", `{"queue":"q","wait":true}`, &done)
	if done.Status != "completed" || done.Task.Result != 7 {
		t.Errorf("waited for: %+v", done)
	}
	<-worked
	caller.ok("submit_task", `{"queue":"q","wait":true,"wait_ms":1}`, &done)
	if done.Status != "queued" {
		t.Errorf("not waited long enough: %+v", done)
	}
}

// TestWaitEndsWithRequest checks that a waiting tool answers before its request times out.
func TestWaitEndsWithRequest(t *testing.T) {
	s, m, _ := newServer(t)
	remote(t, serve(t, m, s, server.Options{}), "", sessionless, nil).ok("register_agent",
		`{"agent_id":"a","queues":["q"]}`, nil)
	h := remote(t, serve(t, m, s, server.Options{RequestTimeout: time.Second}), "", sessionless, nil)
	var leased struct{ Tasks []api.Task }
	h.ok("lease_tasks", `{"agent_id":"a","wait_ms":30000}`, &leased)
	if len(leased.Tasks) != 0 {
		t.Errorf("leased: %+v", leased)
	}
}

// TestNoParams sends every method without params, although some require them. The server must not
// crash.
func TestNoParams(t *testing.T) {
	s, m, _ := newServer(t)
	url := serve(t, m, s, server.Options{})
	for _, revision := range []string{sessions, sessionless} {
		for _, method := range strings.Fields("initialize ping server/discover tools/list tools/call resources/list resources/read resources/templates/list " +
			"prompts/list prompts/get completion/complete logging/setLevel subscriptions/listen tasks/get tasks/update tasks/cancel notifications/initialized notifications/cancelled") {
			for _, params := range []string{``, `,"params":null`, `,"params":{}`, `,"params":{"_meta":{"io.modelcontextprotocol/protocolVersion":"` + revision +
				`","io.modelcontextprotocol/clientCapabilities":{"extensions":{"io.modelcontextprotocol/tasks":{}}}}}`} {
				id := `,"id":1`
				if strings.HasPrefix(method, "notifications/") {
					id = ""
				}
				req, err := http.NewRequest("POST", url,
					strings.NewReader(`{"jsonrpc":"2.0"`+id+`,"method":"`+method+`"`+params+`}`))
				if err != nil {
					t.Fatal(err)
				}
				for name, value := range map[string]string{"Content-Type": "application/json", "Accept": "application/json, text/event-stream",
					"MCP-Protocol-Version": revision, "Mcp-Method": method} {
					req.Header.Set(name, value)
				}
				resp, err := http.DefaultClient.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				body, err := io.ReadAll(resp.Body)
				resp.Body.Close()
				if resp.Header.Get("Content-Type") == "application/json" && !strings.HasSuffix(string(body), "}\n") {
					t.Errorf("%s: %q lacks the final newline", method, body)
				}
				if err != nil || resp.StatusCode >= 500 || strings.Contains(string(body), "the server's log") {
					t.Errorf("%s%s in %s: %d %s, %v", method, params, revision, resp.StatusCode, body, err)
				}
			}
		}
	}
}

func TestMemories(t *testing.T) {
	s, m, _ := newServer(t)
	now := int64(1_790_000_000_000)
	m.Clock = func() int64 { now++; return now } // so that no two memories have the same time
	h := local(t, s, sessionless, nil)
	h.ok("create_collection", `{"collection":"m","size":2}`, nil)
	store := func(arguments, want string) (id api.PointID) {
		t.Helper()
		var out api.MemoryResult
		h.ok("store_memory", `{"collection":"m",`+arguments+`}`, &out)
		if string(out.Outcome) != want {
			t.Errorf("store_memory(%s): %+v, want %s", arguments, out, want)
		}
		return out.ID
	}
	const alice, bob = `"scope":{"user_id":"alice"}`, `"scope":{"user_id":"bob"}`
	tea := store(`"text":"likes tea","vector":[1,0],"importance":0.1,`+alice, "created")
	if again := store(`"text":" likes tea","vector":[1,0.01],`+alice, "skipped"); again != tea {
		t.Errorf("%v was skipped for %v", again, tea)
	}
	store(`"text":"likes tea","vector":[1,0],`+bob, "created")
	store(`"text":"likes no tea","vector":[1,0],`+bob, "created")
	store(`"text":"likes tea","vector":[1,0.01],"dedup":"off",`+bob, "created")
	rain := store(`"text":"it rains","vector":[0.9,0.5],"importance":1,"valid_from":"2026-01-01","valid_to":"2100-02-01",`+alice, "created")
	store(`"text":"likes no tea any more","vector":[1,0],"dedup":"supersede",`+bob, "superseded")
	f := func(arguments string, want ...api.PointID) {
		t.Helper()
		var out struct {
			Memories []struct {
				ID    api.PointID
				Text  string
				Scope api.MemoryScope
			}
		}
		h.ok("search_memories", `{"collection":"m",`+alice+`,`+arguments+`}`, &out)
		var got []api.PointID
		for _, m := range out.Memories {
			got = append(got, m.ID)
			if m.Scope.UserID != "alice" || m.Text == "" {
				t.Errorf("search_memories(%s): %+v", arguments, m)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("search_memories(%s): %v, want %v", arguments, got, want)
		}
	}
	f(`"vector":[1,0]`, tea, rain)
	f(`"vector":[1,0],"limit":1`, tea)
	f(`"vector":[1,0],"importance_weight":2`, rain, tea)
	f(`"vector":[1,0],"as_of":"2100-03-01"`, tea)
	f(`"vector":[1,0],"kind":"episodic"`)
	f(`"vector":[1,0],"kind":null,"as_of":null,"limit":1,"filter":null,"importance_weight":null`, tea) // models send all arguments
	coffee := store(fmt.Sprintf(`"text":"likes coffee","vector":[1,0],"supersedes":%q`, tea), "superseded")
	f(`"limit":1`, coffee) // without a topic, the newest
	f(`"include_superseded":true,"filter":{"must_not":[{"has_id":["`+rain.String()+`"]}]}`, coffee, tea)
	var history struct {
		Memories []struct{ ID api.PointID }
	}
	h.ok("memory_history", `{"collection":"m","id":"`+coffee.String()+`"}`, &history)
	if len(history.Memories) != 2 {
		t.Errorf("history: %+v", history)
	}
	var gone struct{ Deleted int }
	h.ok("delete_memories", `{"collection":"m","ids":["`+coffee.String()+`"],"with_history":true}`, &gone)
	if gone.Deleted != 2 {
		t.Errorf("deleted: %+v", gone)
	}
	for _, arguments := range []string{`"text":""`, `"text":"x","vector":[1,0],"kind":"odd"`, `"text":"x","vector":[1,0],"ttl_seconds":-1`, `"text":"x","vector":[1,0],"dedup":"maybe"`} {
		if code := h.call("store_memory", `{"collection":"m",`+arguments+`}`, nil); code != "bad_request" {
			t.Errorf("store_memory(%s): %q", arguments, code)
		}
	}
}
