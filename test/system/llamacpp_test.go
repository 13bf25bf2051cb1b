package system

import (
	"bytes"
	"errors"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/models/llm"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/test/testserver"
)

// startLlama starts llama.cpp's server with a model of tools/model-peers, and returns its URL.
func startLlama(t *testing.T, model string, flags ...string) string {
	t.Helper()
	peers := testutil.ModelPeers(t)
	port := strings.TrimPrefix(testutil.Address(t), "127.0.0.1:")
	var output bytes.Buffer
	server, err := testserver.Launch(&output, nil, append([]string{filepath.Join(peers, "bin", "llama-server"),
		"--model", filepath.Join(peers, model+".gguf"), "--port", port, "--threads", "1"}, flags...)...)
	testutil.Must(t, err)
	t.Cleanup(server.Kill)
	url := "http://127.0.0.1:" + port
	testutil.Eventually(t, "llama.cpp to load its model", func() bool {
		if !server.Running() {
			t.Fatalf("llama-server has ended: %v\n%s", server.Err, &output)
		}
		response, err := http.Get(url + "/health")
		if err != nil {
			return false
		}
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK
	})
	return url
}

func embed(t *testing.T, url string, texts ...string) error {
	t.Helper()
	h, err := embedding.NewHTTP(embedding.HTTPOptions{URL: url + "/v1/embeddings", Model: "m", Dim: 384})
	if err != nil {
		t.Fatal(err)
	}
	_, err = h.Embed(t.Context(), texts)
	return err
}

func wantError(t *testing.T, err error, kind api.Kind, reason string) {
	t.Helper()
	t.Log(err)
	if err == nil || api.KindOf(err) != kind || !strings.Contains(err.Error(), reason) {
		t.Errorf("got %v (kind %d), want %q (kind %d)", err, api.KindOf(err), reason, kind)
	}
}

func TestIntegrationLlamaRefusesLongText(t *testing.T) {
	testutil.Long(t)
	url := startLlama(t, "encoder", "--embeddings")
	err := embed(t, url, "dog", strings.Repeat("cat ", 600), "bird")
	wantError(t, err, api.KindUnprocessable, "602 tokens")
	if about, ok := errors.AsType[*embedding.TextError](err); !ok || about.Index != 1 {
		t.Errorf("%v does not name the second text", err)
	}
}

func TestIntegrationLlamaChat(t *testing.T) {
	testutil.Long(t)
	url := startLlama(t, "chat", "--ctx-size", "1280", "--parallel", "1")
	wantError(t, embed(t, url, "dog"), api.KindUnsupported, "--embeddings")

	finder, err := llm.NewFinder(llm.FinderOptions{URL: url + "/v1/chat/completions", Model: "m", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	_, err = finder.Facts(t.Context(), &llm.Excerpt{Zone: time.UTC, Messages: []api.Message{{Role: "user", Content: strings.Repeat("cat ", 2000)}}})
	wantError(t, err, api.KindUnprocessable, "context size")

	// Without a schema, this small model repeats its input. With one, it either finds facts or goes on
	// until it is cut off.
	facts, err := finder.Facts(t.Context(), &llm.Excerpt{Zone: time.UTC, Messages: []api.Message{{Role: "user", Content: "I am allergic to peanuts."}}})
	t.Logf("%+v", facts)
	if err != nil {
		wantError(t, err, api.KindUnprocessable, "cut off")
	}
}

// TestIntegrationLlamaConversations lets a server learn with a model that is far too small. The
// model's answers may change with the processor, so the test only checks that they do no harm.
func TestIntegrationLlamaConversations(t *testing.T) {
	testutil.Long(t)
	// The small context ends an endless answer after about 200 tokens.
	url := startLlama(t, "chat", "--ctx-size", "1280", "--parallel", "1")
	finder, err := llm.NewFinder(llm.FinderOptions{URL: url + "/v1/chat/completions", Model: "m", Logger: slog.New(slog.DiscardHandler)})
	testutil.Must(t, err)
	ctx := t.Context()
	c := testserver.Client(t, testserver.Start(t, daemon.Config{Node: node.Config{Finder: finder}}).URL())
	testutil.Must(t, c.Collections().Create(ctx, "c", api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)))
	list := func(scope api.MemoryScope, kind api.MemoryKind) []api.Memory {
		page, err := c.Memories().List(ctx, "c", api.MemoryList{Scope: scope, Kind: kind, Limit: api.MaxMemories, Select: api.Selection{Payload: true}})
		testutil.Must(t, err)
		return page.Memories
	}

	f := func(said, reply string) {
		t.Helper()
		scope := api.MemoryScope{UserID: said}
		kept := []api.Memory{{Text: "Ada is allergic to peanuts.", Scope: scope, Pinned: true}, {Text: "The printer needs toner.", Scope: scope}}
		stored, err := c.Memories().Store(ctx, "c", kept, nil, api.WriteOptions{})
		testutil.Must(t, err)
		r, err := c.Memories().Remember(ctx, "c", api.Conversation{Scope: scope,
			Messages: []api.Message{{Role: api.RoleUser, Content: said}, {Role: api.RoleAssistant, Content: reply}}})
		testutil.Must(t, err)
		var task api.Task
		testutil.Eventually(t, "the task to end", func() bool {
			task, err = c.Tasks().Result(ctx, r.Tasks[0], time.Second)
			return err == nil && task.Status >= api.TaskCompleted
		})
		t.Logf("%s: %v", said, task.Status)
		if task.Status != api.TaskCompleted && !strings.Contains(task.Error.Message, "cut off") {
			t.Errorf("%s: the task ends with %+v", said, task.Error)
		}
		if messages := list(scope, api.MemoryMessage); len(messages) != 2 {
			t.Errorf("%s: the messages are %+v", said, messages)
		}
		untouched := 0
		for _, m := range list(scope, "") {
			if slices.ContainsFunc(stored, func(s api.MemoryResult) bool { return s.ID == *m.ID }) {
				untouched++
				continue
			}
			t.Logf("  %s", m.Text)
			foreign := func(id api.PointID) bool { return !slices.Contains(r.Messages, id) }
			if !strings.ContainsFunc(m.Text, unicode.IsLetter) || len(m.Sources) == 0 || slices.ContainsFunc(m.Sources, foreign) {
				t.Errorf("%s: the fact %q has the sources %v", said, m.Text, m.Sources)
			}
		}
		if untouched != len(kept) {
			t.Errorf("%s: %d of %d memories are left", said, untouched, len(kept))
		}
	}
	f("I moved from Paris to Berlin last month.", "How exciting! How do you like Berlin?")
	f("Thanks, that is all for today!", "You are welcome.")
	f("Peanuts are fine for me now.", "That is good news.")
	f("Ich habe morgen einen Termin beim Zahnarzt.", "Viel Glück!")
}
