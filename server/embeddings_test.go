package server

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/test/oracle"
)

// lengthModel makes the vector (length, 0.5) of a text, and reads five letters.
type lengthModel struct {
	name   string
	before func(ctx context.Context, texts []string) error // nil: nothing
}

func (m lengthModel) Name() string             { return m.name }
func (lengthModel) Dim() int                   { return 2 }
func (lengthModel) TokensMax() int             { return 5 }
func (lengthModel) Truncates(text string) bool { return len(text) > 5 }

func (m lengthModel) CountTokens(text string) (int, bool) {
	return min(len(text), m.TokensMax()), m.Truncates(text)
}

func (m lengthModel) Embed(ctx context.Context, texts []string) (vectors [][]float32, err error) {
	if m.before != nil {
		if err := m.before(ctx, texts); err != nil {
			return nil, err
		}
	}
	for _, text := range texts {
		vectors = append(vectors, []float32{float32(len(text)), 0.5})
	}
	return vectors, nil
}

// withModels starts a server with the static model, "prefixed" and "plain". The last is the
// default, and calls before, which may be nil.
func withModels(t *testing.T, o Options, before func(context.Context, []string) error) *harness {
	plain := lengthModel{"plain", before}
	for _, p := range []embedding.Prefixed{
		{Embedder: embedding.StaticMiniLM()},
		{Embedder: lengthModel{name: "prefixed"}, Query: "q: ", Passage: "text: "},
		{Embedder: plain, Limit: plain, Queued: true},
	} {
		m, err := embedding.Identify(p, nil)
		testutil.Must(t, err)
		o.Models = append(o.Models, m)
	}
	return start(t, oracle.New(), o)
}

// embeds expects a response that contains want.
func (h *harness) embeds(body, want string, header ...string) {
	h.t.Helper()
	status, response, _ := h.send("POST", "/v1/embeddings", strings.NewReader(body), header...)
	if status != 200 || !strings.Contains(response, want) {
		h.t.Errorf("%.100s: got %d %.300s, want %s in it", body, status, response, want)
	}
}

// refusesAsOpenAI expects an error of OpenAI's form, whose type, code and message contain want.
func (h *harness) refusesAsOpenAI(wantStatus int, method, path, body, want string, header ...string) {
	h.t.Helper()
	status, response, got := h.send(method, path, strings.NewReader(body), header...)

	var parsed struct {
		Error struct{ Type, Code, Message string }
	}
	err := json.Unmarshal([]byte(response), &parsed)
	described := parsed.Error.Type + " " + parsed.Error.Code + " " + parsed.Error.Message
	if err != nil || status != wantStatus || !strings.Contains(described, want) {
		h.t.Errorf("%s %s %.100s: got %d %s, want %d with %q", method, path, body, status, response, wantStatus, want)
	}
	if retries := status == 429 || status == 503; retries && got.Get("Retry-After") == "" {
		h.t.Errorf("%d without Retry-After", status)
	}
}

// batchOf returns a body with n texts that begin with a word.
func batchOf(word string, n int) string {
	texts := make([]string, n)
	for i := range texts {
		texts[i] = fmt.Sprintf(`"%s %d is one of the passages of a long document"`, word, i)
	}
	return `{"input":[` + strings.Join(texts, ",") + `]}`
}

// begin sends a request for embeddings. The channel gets its status, or 0 if ctx has ended it.
func (h *harness) begin(ctx context.Context, body string) <-chan int {
	request, err := http.NewRequestWithContext(ctx, "POST", "http://"+h.addr+"/v1/embeddings", strings.NewReader(body))
	testutil.Must(h.t, err)
	request.Header.Set("Authorization", "Bearer "+h.key)

	status := make(chan int, 1)
	go func() {
		defer close(status)
		if response, err := h.http.Do(request); err == nil {
			_ = response.Body.Close()
			status <- response.StatusCode
		}
	}()
	return status
}

func TestEmbeddings(t *testing.T) {
	h := withModels(t, Options{}, nil)
	h.embeds(`{"model":"PLAIN","input":["a","abc"]}`, `{"object":"list","data":[`+
		`{"object":"embedding","index":0,"embedding":[1,0.5]},{"object":"embedding","index":1,"embedding":[3,0.5]}],`+
		`"model":"plain","usage":{"prompt_tokens":4,"total_tokens":4}}`)
	h.embeds(`{"input":"a","encoding_format":"base64"}`, `"embedding":"AACAPwAAAD8="`)
	h.embeds(`{"input":"a","encoding_format":"float","dimensions":2,"user":"ada"}`, `[1,0.5]`)
	h.embeds(`{"input":"a","encoding_format":null,"dimensions":null}`, `"model":"plain"`, "Authorization", "Bearer sk-unasked")
	h.embeds(`{"input":"half an emoji: \ud83d"}`, `[18,0.5]`)

	h.embeds(`{"model":"prefixed","input":["a","q: a","text: a"]}`, `[7,0.5]},{"object":"embedding","index":1,"embedding":[4,0.5]},`+
		`{"object":"embedding","index":2,"embedding":[7,0.5]`)
	h.embeds(`{"model":"prefixed","input":"a","input_type":"query"}`, `[4,0.5]`)
	h.embeds(`{"model":"prefixed","input":"q: a","input_type":"document"}`, `[10,0.5]`)

	large := strings.Repeat("word ", largeBodyBytes/4)
	h.embeds(`{"model":"`+embedding.StaticModel+`","input":[" ","`+large+`"]}`, `"total_tokens":20481`)

	_, response, header := h.send("POST", "/v1/embeddings", strings.NewReader(`{"input":["a","too long"]}`))
	if got := header.Get(truncatedHeader); got != "1" || !strings.Contains(response, `"total_tokens":6`) {
		t.Errorf("got %q truncated texts and %s, want 1 and 6 tokens", got, response)
	}

	const models = `{"object":"list","data":[{"id":"plain","object":"model","created":0,"owned_by":"vectord"},{"id":"prefixed"`
	if _, response, _ := h.send("GET", "/v1/models", nil); !strings.HasPrefix(response, models) {
		t.Errorf("got %s, want %s…", response, models)
	}
}

func TestWrongEmbeddingsAreRefused(t *testing.T) {
	h := withModels(t, Options{}, func(_ context.Context, texts []string) error {
		t.Errorf("the model got %.100q", texts)
		return nil
	})
	f := func(status int, body, want string) {
		t.Helper()
		h.refusesAsOpenAI(status, "POST", "/v1/embeddings", body, want)
	}

	f(400, `{"input":[1,2]}`, "check_embedding_ctx_length=False")
	f(400, `{"input":[[1,2],[3]]}`, "check_embedding_ctx_length=False")
	f(400, `{"model":"plain"}`, "missing field `input`")
	f(400, `{"input":[]}`, "the list is empty")
	f(400, `{"input":["a",""]}`, "text 1 is empty")
	f(400, `{"input":["a",null]}`, "null at index 1")
	f(400, `{"input":"a","dimensions":1536}`, "2 components, not 1536")
	f(400, `{"input":"a","dimensions":0}`, "dimensions")
	f(400, `{"input":"a","encoding_format":"int8"}`, "float or base64")
	f(400, `{"input":"a","input_type":"image"}`, "query or passage")
	f(400, `{"input":["a","`+strings.Repeat("b", api.MaxDocumentBytes+1)+`"]}`, "text 1 has")
	f(400, batchOf("many", api.MaxBatchPoints+1), "more than 10000")
	f(400, `{`, "invalid_request_error")
	f(404, `{"input":"a","model":"text-embedding-3-small"}`, `model_not_found Not found: the server has no model "text-embedding-3-small", expected one of plain, prefixed`)
}

func TestRefusalsOfThePipelineHaveOpenAIsForm(t *testing.T) {
	o := everyKey
	o.MaxBodyBytes, o.Memory = 1<<20, quota.NewMemory(1<<20)
	h := withModels(t, o, func(_ context.Context, texts []string) error {
		if texts[0] == "panic" {
			panic("in the model")
		}
		return nil
	})
	f := func(status int, key, body, want string, header ...string) {
		t.Helper()
		h.key = key
		h.refusesAsOpenAI(status, "POST", "/v1/embeddings", body, want, header...)
	}

	vectors := func(n int) string {
		return `{"model":"` + embedding.StaticModel + `","input":["a"` + strings.Repeat(`,"a"`, n-1) + `]}`
	}

	const body = `{"input":"a"}`
	f(401, "", body, "authentication_error invalid_api_key")
	f(401, "sk-wrong", body, "authentication_error invalid_api_key")
	f(403, "a.b.c", body, "permission_error")
	f(403, signed(t, "secret", token.Claims{Queues: []token.Queue{{Name: "q", Access: token.QueueAll}}}), body, "permission_error")
	f(403, "secret", body, "permission_error", "Origin", "https://example.com")
	f(413, "secret", body+strings.Repeat(" ", o.MaxBodyBytes), "the body is larger")
	f(413, "secret", vectors(200), "send fewer texts")
	f(500, "secret", `{"input":"panic"}`, "server_error")
	h.refusesAsOpenAI(404, "POST", "/v1/chat/completions", body, "no route")
	h.refusesAsOpenAI(405, "GET", "/v1/embeddings", "", "not allowed")

	// The body fits into the memory that is left, but the response does not.
	const taken = 800 << 10
	testutil.Must(t, o.Memory.Grow(quota.Owner, 0, taken))
	h.refusesAsOpenAI(429, "POST", "/v1/embeddings?timeout=1", vectors(100), "rate_limit_error rate_limit_exceeded")
	if misses := h.srv.options.Models[0].Cache.Stats().Misses; misses != 0 {
		t.Errorf("%d texts were embedded before the refusal, want none", misses)
	}

	o.Memory.Return(quota.Owner, taken)
	h.embeds(vectors(100), `"index":99`)
	testutil.Eventually(t, "all memory to be returned", func() bool { return o.Memory.Used() == 0 })
}

// TestBatchesWaitLong sends more batches than the server may serve at once, and holds them for
// longer than other requests may take.
func TestBatchesWaitLong(t *testing.T) {
	t.Parallel()
	const batches, usualTimeout = 10, time.Second
	arrived, release := make(chan struct{}), make(chan struct{})
	h := withModels(t, Options{RequestTimeout: usualTimeout, MaxConcurrentCalls: 2}, func(ctx context.Context, _ []string) error {
		arrived <- struct{}{}
		<-release
		return ctx.Err()
	})
	end := sync.OnceFunc(func() { close(release) })
	defer end()

	var statuses []<-chan int
	for i := range batches {
		statuses = append(statuses, h.begin(t.Context(), batchOf(fmt.Sprint(i), 60)))
		testutil.Receive(t, "the batch to reach the model", arrived)
	}
	h.ok("GET", "/collections", "", `{"collections":[]}`)

	time.AfterFunc(usualTimeout, end)
	for _, status := range statuses {
		if got := testutil.Receive(t, "a response", status); got != 200 {
			t.Errorf("got status %d, want 200", got)
		}
	}
}

// TestEndlessBatchHoldsUpNobody uses a real gate with one core.
func TestEndlessBatchHoldsUpNobody(t *testing.T) {
	gate := admission.New(1, nil)
	var speed admission.TextSpeed
	work := func(ctx context.Context, passes int, running func()) error {
		return gate.Embed(ctx, admission.TextJob{Speed: &speed, Tokens: slices.Repeat([]int{10}, passes), Run: func(_ int, step func()) bool {
			running()
			step()
			time.Sleep(time.Millisecond)
			return true
		}})
	}

	began, ended := make(chan struct{}), make(chan error, 1)
	h := withModels(t, everyKey, func(ctx context.Context, texts []string) error {
		if !strings.HasPrefix(texts[0], "endless") {
			return work(ctx, 1, func() {})
		}
		err := work(ctx, 1_000_000, sync.OnceFunc(func() { close(began) }))
		ended <- err
		return err
	})
	served := func(who, body string) {
		t.Helper()
		if status := testutil.Receive(t, "the response for "+who, h.begin(t.Context(), body)); status != 200 {
			t.Errorf("%s: got status %d, want 200", who, status)
		}
	}

	h.key = "secret"
	client, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	h.begin(client, batchOf("endless", 1000))
	testutil.Receive(t, "the batch to begin", began)

	served("a question", `{"input":"Where is the key?"}`)

	write, cancel := context.WithTimeout(t.Context(), testutil.Timeout)
	defer cancel()
	if err := work(write, 3, func() {}); err != nil {
		t.Errorf("a write of points: %v", err)
	}

	h.key = signed(t, "secret", token.Claims{Tenant: "quiet", Collections: []token.Collection{{Name: "c", Access: token.Read}}})
	served("another tenant", batchOf("other", 100))

	hangUp()
	if testutil.Receive(t, "the work to end with its client", ended) == nil {
		t.Error("the batch was finished")
	}
}

// TestFewShortRequestsGoFirst sends a document as Open WebUI does: each passage in its own request.
func TestFewShortRequestsGoFirst(t *testing.T) {
	first := make(chan bool)
	h := withModels(t, Options{}, func(ctx context.Context, _ []string) error {
		first <- admission.IsQuery(ctx)
		<-ctx.Done()
		return ctx.Err()
	})
	clients, hangUp := context.WithCancel(t.Context())
	defer hangUp()

	for i := range 2 * shortRequestsMax {
		h.begin(clients, batchOf(fmt.Sprint(i), 1))
		if got, want := testutil.Receive(t, "the text", first), i < shortRequestsMax; got != want {
			t.Errorf("request %d goes before the batches: got %t, want %t", i, got, want)
		}
	}
}

func TestWaitsForEmbeddingsEnd(t *testing.T) {
	t.Parallel()
	arrived := make(chan struct{}, 1)
	wait := func(ctx context.Context, _ []string) error {
		arrived <- struct{}{}
		<-ctx.Done()
		return ctx.Err()
	}

	t.Run("at their timeout", func(t *testing.T) {
		h := withModels(t, Options{}, func(ctx context.Context, _ []string) error {
			if deadline, _ := ctx.Deadline(); time.Until(deadline) > 7*time.Second {
				t.Errorf("the model may take until %v", deadline)
			}
			return context.DeadlineExceeded
		})
		h.refusesAsOpenAI(408, "POST", "/v1/embeddings?timeout=7", `{"input":"a"}`, "Timeout")
	})

	t.Run("with the server", func(t *testing.T) {
		h := withModels(t, Options{RequestTimeout: time.Second}, wait)
		go func() {
			<-arrived
			h.srv.drain()
		}()
		h.refusesAsOpenAI(503, "POST", "/v1/embeddings", `{"input":"a"}`, "server_error")
	})
}
