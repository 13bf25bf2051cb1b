package main

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/test/testserver"
)

// The tests in test/crash start the server in the background.

const promptEvent = `{"hook_event_name":"UserPromptSubmit","cwd":"/","prompt":"bees"}`

// TestHookNeverFails checks the exit code, after which hosts would drop the prompt.
func TestHookNeverFails(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	testutil.Must(t, err)
	defer silent.Close()
	endless, _ := io.Pipe()
	defer endless.Close()
	f := func(stdin io.Reader, want string, flags ...string) {
		t.Helper()
		var out, errs bytes.Buffer
		code := run(&session{Ctx: t.Context(), Stdin: stdin, Stdout: &out, Stderr: &errs},
			append([]string{"mcp", "hook", "--url", "http://" + silent.Addr().String()}, flags...), []string{"VECTORD_UNKNOWN=1"})
		if code != exitOK || out.Len() > 0 || !strings.Contains(errs.String(), want) {
			t.Errorf("%q: exit code %d, want %q\n%s%s", flags, code, want, &out, &errs)
		}
	}
	f(strings.NewReader(promptEvent), "unknown flag", "--wrong")
	f(strings.NewReader("nonsense"), "read the event")
	f(strings.NewReader(promptEvent), "--tokens", "--tokens", "1")
	f(strings.NewReader(promptEvent), "within 50ms", "--timeout", "50ms")
	f(endless, "within 50ms", "--timeout", "50ms")
}

func TestHookRecallsWhatItMay(t *testing.T) {
	const key = "0123456789abcdef0123456789abcdef"
	d := testserver.Start(t, daemon.Config{ServerOptions: daemon.ServerOptions{APIKey: key, JWTRBAC: true}})
	ada, e := api.MemoryScope{UserID: "ada"}, d.Node().Engine()
	testutil.Must(t, e.CreateCollection(t.Context(), "memories", api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)))
	_, err := e.StoreMemories(t.Context(), "memories", []api.Memory{{Text: "Ada keeps bees.", Scope: ada}}, nil, api.WriteOptions{})
	testutil.Must(t, err)
	signed, err := token.Sign(key, &token.Claims{Memories: []token.Memories{{Collection: "memories", Scope: ada, Access: token.Read}}})
	testutil.Must(t, err)
	f := func(key, wantErr string, flags ...string) {
		t.Helper()
		var out, errs bytes.Buffer
		run(&session{Ctx: t.Context(), Stdin: strings.NewReader(promptEvent), Stdout: &out, Stderr: &errs},
			append([]string{"mcp", "hook", "--url", d.URL(), "--timeout", "1m"}, flags...), []string{"VECTORD_API_KEY=" + key})
		if strings.Count(out.String(), "Ada keeps bees.") != 1 || !strings.Contains(errs.String(), wantErr) {
			t.Errorf("%q: got %s%s", flags, &out, &errs)
		}
	}
	f(signed, "")
	f(signed, "does not permit", "--documents", "secrets")
	f(key, "handbook", "--user", "ada", "--documents", "handbook")
}

func TestHookKnowsItsSession(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("XDG_CACHE_HOME", home)
	t.Setenv("CLAUDE_CONFIG_DIR", home)
	d := testserver.Start(t, daemon.Config{})
	e, flags := d.Node().Engine(), []string{"--url", d.URL(), "--user", "ada"}
	testutil.Must(t, e.CreateCollection(t.Context(), "memories", api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)))
	_, err := e.StoreMemories(t.Context(), "memories", []api.Memory{{Text: "Never push.", Scope: api.MemoryScope{UserID: "ada"}, Pinned: true}}, nil, api.WriteOptions{})
	testutil.Must(t, err)

	var transcript strings.Builder
	for i, text := range []string{"The staging database is heron.", "Add an export of invoices.", "The rounding is still missing."} {
		fmt.Fprintf(&transcript, `{"type":"user","sessionId":"old","cwd":"/shop","timestamp":"2026-01-01T10:0%d:00.5Z","message":{"content":%q}}`+"\n", i, text)
	}
	testutil.Must(t, os.MkdirAll(home+"/projects/shop", 0o700))
	testutil.Must(t, os.WriteFile(home+"/projects/shop/old.jsonl", []byte(transcript.String()), 0o600))
	testutil.Must(t, os.WriteFile(home+"/projects/shop/damaged.jsonl", []byte("nonsense"), 0o600))
	for _, want := range []string{"3 new messages from 1 session, 1 skipped", "0 new messages"} {
		if _, out, errs := invoke(t, nil, append([]string{"mcp", "import", "claude"}, flags...)...); !strings.Contains(out, want) ||
			!strings.Contains(errs, "damaged.jsonl") {
			t.Errorf("the import says %s%s, want %q", out, errs, want)
		}
	}

	// f checks which of three words the context for an event has.
	f := func(id, event, fields, want string) {
		t.Helper()
		var out, errs bytes.Buffer
		stdin := strings.NewReader(fmt.Sprintf(`{"session_id":%q,"cwd":"/shop","hook_event_name":%q%s}`, id, event, fields))
		run(&session{Ctx: t.Context(), Stdin: stdin, Stdout: &out, Stderr: &errs}, append([]string{"mcp", "hook", "--timeout", "1m"}, flags...), nil)
		got := slices.DeleteFunc([]string{"push", "heron", "rounding"}, func(word string) bool { return !strings.Contains(out.String(), word) })
		if strings.Join(got, " ") != want || errs.Len() > 0 {
			t.Errorf("%s%s: got %s%s, want %q", event, fields, &out, &errs, want)
		}
	}
	const question = `,"prompt":"Back up the staging database."`
	f("new", "SessionStart", `,"source":"startup"`, "push rounding")
	f("new", "UserPromptSubmit", `,"prompt":"ok"`, "")
	f("new", "UserPromptSubmit", question, "heron")
	f("new", "UserPromptSubmit", question, "")
	f("new", "SessionStart", `,"source":"resume"`, "")
	f("new", "SubagentStart", `,"agent_id":"1"`, "push")

	f("old", "UserPromptSubmit", question, "push")
	f("old", "SessionStart", `,"source":"compact"`, "push heron rounding")

	f("gemini", "SessionStart", `,"source":"startup","timestamp":"2026"`, "")
	f("gemini", "BeforeAgent", question, "push heron rounding")
}

func TestConfigOfHosts(t *testing.T) {
	f := func(want string, args ...string) {
		t.Helper()
		if _, stdout, stderr := invoke(t, nil, append([]string{"mcp", "config"}, args...)...); !strings.Contains(stdout+stderr, want) {
			t.Errorf("%q lacks %q:\n%s%s", args, want, stdout, stderr)
		}
	}
	f(`args = ["mcp","--data-dir","/it's mine","--tools","all"]`, "codex", "--data-dir", "/it's mine", "--tools", "all")
	f(`hook --data-dir '/it'\\''s mine' --remember || true`, "claude", "--data-dir", "/it's mine", "--remember")
	f(`hook --documents handbook --tokens 900 --timeout 5s || true`, "codex", "--documents", "handbook", "--tokens", "900", "--timeout", "5s")
	f("--tokens", "codex", "--tokens", "9000")
	f("--api-key-file", "gemini", "--url", "http://db:6333", "--api-key", "secret")
	f("expected memory, collections, tasks or all", "opencode", "--tools", "task")
	f("add its --url", "codex", "--documents", "typo")
	f(`cannot read "typo"`, "codex", "--documents", "typo", "--url", newImportTest(t).url)
	f("needs a scheme", "codex", "--url", "127.0.0.1:6333")

	home := t.TempDir()
	t.Setenv("HOME", home)
	f("opencode.json:", "opencode")
	testutil.Must(t, os.MkdirAll(home+"/.config/opencode", 0o700))
	testutil.Must(t, os.WriteFile(home+"/.config/opencode/opencode.jsonc", nil, 0o600))
	f("opencode.jsonc:", "opencode")
}

func TestForgettingAProject(t *testing.T) {
	d := testserver.Start(t, daemon.Config{})
	e := d.Node().Engine()
	f := func(want string, flags ...string) {
		t.Helper()
		_, stdout, stderr := invoke(t, nil, append([]string{"mcp", "forget", "--url", d.URL(), "--user", "ada", "--project"}, flags...)...)
		if !strings.Contains(stdout+stderr, want) {
			t.Errorf("%q: got %s%s", flags, stdout, stderr)
		}
	}
	f("shop: deleted 0 memories and 0 documents\nIf you mean a folder, write ./shop", "shop", "--yes")
	for _, name := range []string{"memories", "documents"} {
		testutil.Must(t, e.CreateCollection(t.Context(), name, api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)))
	}
	for _, project := range []string{"shop", "shop2", ""} {
		_, err := e.StoreMemories(t.Context(), "memories", []api.Memory{{Text: "Bees.", Pinned: true, Scope: api.MemoryScope{UserID: "ada", AgentID: project}}}, nil, api.WriteOptions{})
		testutil.Must(t, err)
		_, err = e.StoreDocuments(t.Context(), "documents", []api.NewDocument{{Name: api.ProjectPrefix(project) + "a.md", Text: "Bees."}}, api.DocumentOptions{})
		testutil.Must(t, err)
	}
	f("add --yes", "shop")
	f("no project", "/", "--yes")
	f("shop: deleted 1 memories and 1 documents", "shop", "--yes")
	f("shop2: deleted 1 memories and 1 documents", "shop2", "--yes")
}
