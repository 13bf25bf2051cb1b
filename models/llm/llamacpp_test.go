package llm_test

import (
	"bytes"
	"errors"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/models/llm"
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

func TestLongLlamaRefusesLongText(t *testing.T) {
	testutil.Long(t)
	url := startLlama(t, "encoder", "--embeddings")
	err := embed(t, url, "dog", strings.Repeat("cat ", 600), "bird")
	wantError(t, err, api.KindUnprocessable, "602 tokens")
	if about, ok := errors.AsType[*embedding.TextError](err); !ok || about.Index != 1 {
		t.Errorf("%v does not name the second text", err)
	}
}

func TestLongLlamaChat(t *testing.T) {
	testutil.Long(t)
	url := startLlama(t, "chat", "--ctx-size", "512", "--parallel", "1")
	wantError(t, embed(t, url, "dog"), api.KindUnsupported, "--embeddings")

	finder, err := llm.NewFinder(llm.FinderOptions{URL: url + "/v1/chat/completions", Model: "m", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	_, err = finder.Facts(t.Context(), &llm.Excerpt{Zone: time.UTC, Messages: []api.Message{{Role: "user", Content: strings.Repeat("cat ", 600)}}})
	wantError(t, err, api.KindUnprocessable, "context size")

	// Without a schema, this small model repeats its input. With one, it either finds facts or goes on
	// until it is cut off.
	facts, err := finder.Facts(t.Context(), &llm.Excerpt{Zone: time.UTC, Messages: []api.Message{{Role: "user", Content: "I am allergic to peanuts."}}})
	t.Logf("%+v", facts)
	if err != nil {
		wantError(t, err, api.KindUnprocessable, "cut off")
	}
}
