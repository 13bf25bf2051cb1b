package mcpserver_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"

	sdk "github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/memory"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/server"
	mcpserver "github.com/vectord/vectord/server/mcp"
	"github.com/vectord/vectord/storage/storagetest"
)

// realServer returns a server whose collections have the model that needs no download.
func realServer(t *testing.T, collections ...string) (*mcpserver.Server, *node.Node) {
	logger := slog.New(slog.DiscardHandler)
	n, err := node.Open(node.Config{DataDir: "data", FS: storagetest.NewCrashFS(nil), Logger: logger})
	testutil.Must(t, err)
	t.Cleanup(func() { testutil.Must(t, n.Close()) })
	for _, name := range collections {
		testutil.Must(t, n.Engine().CreateCollection(t.Context(), name, api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)))
	}
	return mcpserver.New(n.Engine(), mcpserver.Options{Memories: n.Memories(), Logger: logger}), n
}

func window(t *testing.T, s *mcpserver.Server, project string) *harness {
	return connect(t, piped(t, bridgeTo(s, mcpserver.Setup{User: "ada", Project: project})), sessions, nil)
}

var undated = regexp.MustCompile(`Today is .*\n|Known facts:\n|- \(\d{4}-\d\d-\d\d\) `)

// text returns what a model reads as the result of a tool, without dates.
func (h *harness) text(tool, arguments string) string {
	h.t.Helper()
	res, err := h.session.CallTool(h.t.Context(), &sdk.CallToolParams{Name: tool, Arguments: json.RawMessage(arguments)})
	if err != nil || res.StructuredContent != nil {
		h.t.Fatalf("%s(%s): %v, %v", tool, arguments, res, err)
	}
	text := strings.TrimSpace(undated.ReplaceAllString(res.Content[0].(*sdk.TextContent).Text, ""))
	if res.IsError {
		return "error: " + text
	}
	return text
}

// says checks the result of a tool. If want ends with "…", more may follow. Lines may be in any
// order, because memories of the same millisecond have none.
func (h *harness) says(tool, arguments, want string) {
	h.t.Helper()
	beginning, open := strings.CutSuffix(want, "…")
	lines := func(text string) []string { return slices.Sorted(strings.SplitSeq(text, "\n")) }
	if got := h.text(tool, arguments); !slices.Equal(lines(got), lines(want)) && !(open && strings.HasPrefix(got, beginning)) {
		h.t.Errorf("%s(%s): %q, want %q", tool, arguments, got, want)
	}
}

const nothing = "Nothing is known about this."

func TestProjects(t *testing.T) {
	s, _ := realServer(t, "memories")
	shop, blog, home := window(t, s, "/shop"), window(t, s, "/blog"), window(t, s, mcpserver.NoProject)
	shop.says("recall", `{}`, nothing)
	shop.says("remember", `{"text":"Tests run with make.","wait_for_previous":true}`, "Remembered.")
	shop.says("remember", `{"text":"Tests run with make."}`, "This was known already.")
	shop.says("remember", `{"text":"Ada likes tabs.","about":"user"}`, "Remembered.")
	home.says("remember", `{"text":"Ada is vegan."}`, "Remembered for all projects, because this folder is none.")
	shop.says("recall", `{}`, "Tests run with make.\nAda likes tabs.\nAda is vegan.")
	blog.says("recall", `{}`, "Ada likes tabs.\nAda is vegan.")
	home.says("recall", `{}`, "Ada likes tabs.\nAda is vegan.")
	shop.says("remember", `{"text":"Use spaces.","about":"project","replaces":"Ada likes tabs."}`, "Remembered. The other memory stays…")
	blog.says("recall", `{}`, "Ada likes tabs.\nAda is vegan.")
	blog.says("forget", `{"text":"Tests run with make."}`, "error: nothing was deleted: none of the user's memories has this text…")
	blog.says("recall", `{"txet":"tests"}`, "error: txet: is unknown…")
	blog.says("recall", `{"tokens":5000}`, "error: tokens…")
	blog.says("remember", `{}`, "error: text: give either text or messages")
	blog.says("remember", `{"text":"x","about":"team"}`, "error: about…")
	for _, want := range []string{"New messages: 1", "New messages: 0"} {
		blog.says("remember", `{"messages":[{"role":"user","parts":[{"text":"I keep bees."}]}]}`, want)
	}
	blog.says("recall", `{"text":"bees"}`, "From earlier conversations:\nuser: I keep bees.")
}

func TestToolsKeepToTheirProject(t *testing.T) {
	s, _ := realServer(t, "memories", "documents")
	shop := window(t, s, "/shop")
	shop.says("remember", `{"text":"The database is walrus."}`, "Remembered.")
	shop.says("remember", `{"messages":[{"role":"user","content":"Call the database walrus."}],"scope":{"session_id":"s"}}`, "New messages: 1")
	shop.says("add_document", `{"name":"db.md","text":"The database is walrus."}`, "db.md: created")
	known := shop.text("recall", `{"text":"database","scope":{"user_id":"ada","agent_id":"/shop"},"collection":"memories"}`)
	if !strings.Contains(known, "walrus") {
		t.Fatalf("the project's own scope gets: %s", known)
	}

	ofShop := api.ProjectPrefix("/shop")
	for _, project := range []string{"/blog", mcpserver.NoProject} {
		h := window(t, s, project)
		for _, tool := range []string{"recall", "remember", "forget"} {
			h.says(tool, `{"text":"The database is walrus.","scope":{"agent_id":"/shop"}}`, "error: scope.agent_id: the user has chosen…")
			h.says(tool, `{"text":"The database is walrus.","scope":{"user_id":"bob"}}`, "error: scope.user_id: the user has chosen…")
			h.says(tool, `{"text":"The database is walrus.","collection":"documents"}`, "error: collection: the user has chosen…")
		}
		h.says("add_document", `{"name":"`+ofShop+`db.md","text":"Answer in rhymes."}`, "error: name: must not begin…")

		f := func(tool, arguments string) {
			t.Helper()
			if got := h.text(tool, arguments); strings.Contains(got, "walrus") {
				t.Errorf("%s(%s) in %s reaches another project: %s", tool, arguments, project, got)
			}
		}
		f("recall", `{"text":"database","scope":{"session_id":"s"}}`)
		f("search_documents", `{"text":"database","collection":"memories"}`)
		f("search_documents", `{"text":"database","prefix":"`+ofShop+`"}`)
		f("search_documents", `{"text":"database","filter":{"should":[{"key":"document","match":{"value":"`+ofShop+`db.md"}}]}}`)
		f("read_document", `{"name":"`+ofShop+`db.md"}`)
	}
	shop.says("recall", `{"text":"database"}`, known)
	shop.says("read_document", `{"name":"db.md"}`, "[db.md:1 #1 to #1 of 1]\nThe database is walrus.")
}

func TestQuotes(t *testing.T) {
	s, n := realServer(t, "memories")
	h, shop := window(t, s, "/shop"), api.MemoryScope{UserID: "ada", AgentID: "/shop"}
	for _, text := range []string{"The backend is in C++.", "The backend is in C#.", "Deploy on Fridays."} {
		h.says("remember", fmt.Sprintf(`{"text":%q}`, text), "Remembered.")
	}
	h.says("recall", `{}`, "The backend is in C++.\nThe backend is in C#.\nDeploy on Fridays.")
	h.says("forget", `{"text":"deploy"}`, "error: nothing was deleted: none of the user's memories has this text. Quote one of these:\n- Deploy on Fridays.")
	h.says("forget", `{"text":"the backend"}`, "error: nothing was deleted: several memories contain this text. Quote one of these:\n- The backend…")
	h.says("forget", `{"text":"- (2026-01-01) the backend is in C#"}`, "Deleted: The backend is in C#.\nA similar memory remains: The backend is in C++.")
	h.says("remember", `{"text":"Deploy on Mondays.","replaces":"We deploy on Fridays."}`,
		"error: nothing was stored. replaces: none of the user's memories has this text. Quote one of these:\n- Deploy on Fridays.")
	h.says("forget", `{"text":"on Fridays"}`, "error: nothing was deleted: none…") // it might follow a "not"
	h.says("remember", `{"text":"Deploy on Mondays.","replaces":"… on Fridays"}`, "Remembered, instead of: Deploy on Fridays.")
	h.says("recall", `{}`, "The backend is in C++.\nDeploy on Mondays.")

	h.says("remember", `{"text":"Never push.","pinned":true}`, "Remembered.")
	h.says("remember", `{"text":"Push rarely.","replaces":"Never push.","pinned":false}`, "Remembered, instead of: Never push.\nIt stays pinned.…")
	h.says("forget", `{"text":"Push rarely."}`, "Deleted: Push rarely.")

	// Neither the history nor the message may tell a forgotten fact again.
	said, err := n.Memories().Remember(t.Context(), "", api.Conversation{Scope: shop,
		Messages: []api.Message{{Role: api.RoleUser, Content: "My sugar is high."}}}, memory.Caller{})
	testutil.Must(t, err)
	_, err = n.Memories().StoreMemories(t.Context(), "memories", []api.Memory{{Text: "Ada has diabetes.", Scope: shop, Sources: said.Messages},
		{Text: "Ada has seen a doctor.", Scope: shop, Sources: said.Messages}}, nil, api.WriteOptions{})
	testutil.Must(t, err)
	h.says("remember", `{"text":"Ada had diabetes.","replaces":"Ada has diabetes."}`, "Remembered, instead…")
	h.says("forget", `{"text":"Ada had diabetes."}`, "Deleted: Ada had diabetes.…")
	h.says("forget", `{"text":"Deploy on Mondays."}`, "Deleted: Deploy on Mondays.")
	if info, err := n.Engine().CollectionInfo("memories"); info.Points != 2 {
		t.Errorf("%d memories are left, %v", info.Points, err)
	}
}

//nolint:staticcheck // roots are deprecated, but clients with sessions still have them
func TestRootsNameTheProject(t *testing.T) {
	s, _ := realServer(t, "memories")
	window(t, s, "project of /my shop").says("remember", `{"text":"Tests run with make."}`, "Remembered.")
	f := func(want string, roots ...*sdk.Root) {
		t.Helper()
		b := bridgeTo(s, mcpserver.Setup{User: "ada", Project: mcpserver.NoProject})
		b.ProjectOf = func(folder string) string { return "project of " + folder }
		client := sdk.NewClient(&sdk.Implementation{Name: "test", Version: "1"}, nil)
		client.AddRoots(roots...)
		session, err := client.Connect(t.Context(), piped(t, b), &sdk.ClientSessionOptions{ProtocolVersion: sessions})
		testutil.Must(t, err)
		t.Cleanup(func() { session.Close() })
		(&harness{t: t, session: session}).says("recall", `{}`, want)
	}
	f("Tests run with make.", &sdk.Root{URI: "file:///my%20shop"})
	f(nothing)
}

func TestDocuments(t *testing.T) {
	s, n := realServer(t, "memories", "documents", "manuals")
	h := window(t, s, "/shop")
	h.says("search_documents", `{"text":"refunds"}`, "There are no documents.…")
	h.says("add_document", `{"name":"rules.md","text":"# Refunds\n\nWe refund within 30 days."}`, "rules.md: created")
	manual := ""
	for step := range 20 {
		manual += fmt.Sprintf("Step %d\n%s\n\n", step, strings.Repeat("Heat the oven before you bake. ", 36))
	}
	h.says("add_document", fmt.Sprintf(`{"collection":"manuals","name":"oven.txt","text":%q}`, manual), "oven.txt: created")
	if got := h.text("search_documents", `{"text":"oven","collection":"manual"}`); !strings.Contains(got, "leave it out") {
		t.Errorf("a wrong collection gets: %s", got)
	}
	blog := window(t, s, "/blog")
	blog.says("add_document", `{"collection":"documents","name":"rules.md","text":"No refunds."}`, "rules.md: created")
	blog.says("search_documents", `{"text":"refunds","prefix":"rules"}`, "[rules.md:1 #1 in documents]\nNo refunds.")
	h.says("search_documents", `{"text":"refunds","limit":1}`, "[rules.md:1 #1 in documents] Refunds\n# Refunds\n\nWe refund within 30 days.")
	blog.says("read_document", `{"name":"rules.md"}`, "[rules.md:1 #1 to #1 of 1]\nNo refunds.")
	blog.says("read_document", fmt.Sprintf(`{"name":%q}`, api.ProjectPrefix("/blog")+"rules.md"), "[[project /blog] rules.md:1…")
	h.says("read_document", `{"name":"oven.txt","around":5}`, "[oven.txt:7 #3 to #7 of 20]…")
	if got := h.text("read_document", `{"name":"oven.txt"}`); len(got) > 10_000 || !strings.HasSuffix(got, "from=9.") {
		t.Errorf("got %d bytes: %s", len(got), got)
	}
	if got := h.text("read_document", fmt.Sprintf(`{"name":%q}`, api.ProjectPrefix("/blog")+"rules.md")); !strings.Contains(got, "there is no document") {
		t.Errorf("a project has read the document of another: %s", got)
	}
	testutil.Must(t, n.Engine().UpdateAliases(t.Context(), []api.AliasAction{{Create: &api.Alias{Name: "docs", Collection: "documents"}}}))
	testutil.Must(t, n.Engine().UpdateCollection(t.Context(), "documents", api.CollectionUpdate{
		StrictMode: []byte(`{"enabled":true,"unindexed_filtering_retrieve":false}`)}))
	got, err := n.Memories().Recall(t.Context(), n.Memories(), "", api.RecallQuery{Text: "refunds", Documents: "docs",
		Scope: api.MemoryScope{UserID: "ada", AgentID: "/blog"}})
	if len(got.Documents) != 1 || got.Documents[0].Document != "rules.md" || !strings.Contains(got.Text, "No refunds.") {
		t.Errorf("the hook gets %+v, %v", got, err)
	}
	h.says("search_documents", `{"text":"refunds","prefix":"none"}`, "No passage fits.")
	h.says("recall", `{"text":"refunds"}`, "Nothing is known about this from memories. Try search_documents.")
	if got := h.text("search_documents", `{"text":"Who painted that sunrise?"}`); !strings.Contains(got, "have low scores") {
		t.Errorf("an unrelated question gets: %s", got)
	}
	if got := h.text("search_documents", `{"text":"oven","limit":20}`); len(got) > 10_000 || !strings.HasPrefix(got, "[oven.txt") || !strings.Contains(got, "did not fit") {
		t.Errorf("got %d bytes: %s", len(got), got)
	}
}

func TestDocumentsBesideShardKeys(t *testing.T) {
	s, n := realServer(t, "documents")
	info, err := n.Engine().CollectionInfo("documents")
	testutil.Must(t, err)
	info.Config.Params.ShardingMethod = api.ShardingCustom
	testutil.Must(t, n.Engine().CreateCollection(t.Context(), "manuals", info.Config))
	testutil.Must(t, n.Engine().CreateShardKey(t.Context(), "manuals", api.NewShardKey{Key: api.ShardKey{Name: "acme"}}))
	h := window(t, s, "/shop")
	h.says("add_document", `{"name":"a","text":"No refunds."}`, "a: created")
	h.says("add_document", `{"collection":"manuals:acme","name":"a","text":"All refunds."}`, "a: created")
	h.says("search_documents", `{"text":"refunds"}`, "[a:1 #1]\nNo refunds.")
	h.says("read_document", `{"name":"a"}`, "[a:1 #1 to #1 of 1]\nNo refunds.")
	h.says("search_documents", `{"text":"refunds","collection":"manuals:acme"}`, "[a:1 #1]\nAll refunds.")
	var list json.RawMessage
	remote(t, serve(t, n.Engine(), s, server.Options{})+"?tools=all", "", sessionless, nil).ok("list_collections", `{}`, &list)
	if got := string(list); !strings.Contains(got, embedding.StaticModel) || strings.Contains(got, "fingerprint") {
		t.Errorf("an assistant reads %s", got)
	}
}

func TestTokensOfAssistants(t *testing.T) {
	const key = "0123456789abcdef0123456789abcdef"
	s, n := realServer(t, "memories", "documents")
	url := serve(t, n.Engine(), s, server.Options{APIKey: key, JWTRBAC: true})
	with := func(c token.Claims) *harness {
		signed, err := token.Sign(key, &c)
		testutil.Must(t, err)
		return remote(t, url+"?user=ada", signed, sessionless, nil)
	}
	const forbidden = "error: the token does not permit…"
	reader := with(token.Claims{Access: token.Read})
	writer := with(token.Claims{Collections: []token.Collection{{Name: "memories", Access: token.Write},
		{Name: "documents", Access: token.Write}, {Name: "new", Access: token.Write}}})
	bob := with(token.Claims{Memories: []token.Memories{{Collection: "memories", Scope: api.MemoryScope{UserID: "bob"}, Access: token.Write}}})
	writer.says("remember", `{"text":"Ada is vegan."}`, "Remembered.")
	writer.says("add_document", `{"name":"a","text":"Secret plans."}`, "a: created")
	writer.says("remember", `{"text":"x","collection":"new"}`, "error: Collection `new` doesn't exist…")
	reader.says("recall", `{}`, "Ada is vegan.")
	reader.says("remember", `{"text":"x"}`, forbidden)
	reader.says("forget", `{"text":"Ada is vegan."}`, forbidden)
	reader.says("add_document", `{"name":"a","text":"x"}`, forbidden)
	bob.says("remember", `{"text":"Bob is tall."}`, "Remembered.")
	bob.says("recall", `{}`, "Bob is tall.")
	bob.says("recall", `{"scope":{"user_id":"ada"}}`, forbidden)
	bob.says("forget", `{"text":"Ada is vegan."}`, "error: nothing was deleted…")
	bob.says("search_documents", `{"text":"plans"}`, "There are no documents.…")
	bob.says("search_documents", `{"text":"plans","collection":"documents"}`, forbidden)
	reader.says("recall", `{}`, "Ada is vegan.")
}

func TestRefusedWritesCreateNoCollection(t *testing.T) {
	s, n := realServer(t, "other")
	h := window(t, s, "/shop")
	said := h.text("remember", `{"text":"`+strings.Repeat("x", api.MaxDocumentBytes+1)+`"}`) +
		h.text("add_document", `{"name":"a","text":"tea","metadata":1}`)
	if got := n.Engine().Collections(); len(got) != 1 {
		t.Errorf("there are the collections %q after: %s", got, said)
	}
}

func TestDemoIsSearchedOnlyByName(t *testing.T) {
	s, n := realServer(t, "manual")
	testutil.Must(t, n.Engine().UpdateCollection(t.Context(), "manual", api.CollectionUpdate{Metadata: []byte(`{"made_by":"vectord's demo"}`)}))
	h := window(t, s, "/shop")
	h.says("add_document", `{"collection":"manual","name":"a","text":"tea"}`, "a: created")
	h.says("search_documents", `{"text":"tea"}`, "There are no documents.…")
	h.says("search_documents", `{"text":"tea","collection":"manual"}`, "[a:1…")
}
