package system

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/qdrant/go-client/qdrant"

	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/test/testserver"
)

// TestApplications replays the kinds of requests that applications send. test/applications runs the
// real programs.
//
// A script has steps with empty lines between them. A step has requests, of which the last may be
// followed by ---- and its status and response. In these, … stands for anything. All other requests
// must succeed. An indented line continues a request. <a text> stands for the text's vector from
// POST /v1/embeddings, and <> for a vector of zeros.
func TestApplications(t *testing.T) {
	url := testserver.Start(t, daemon.Config{}).URL()
	scripts, err := filepath.Glob("testdata/applications/*.txt")
	if err != nil || len(scripts) == 0 {
		t.Fatalf("got the scripts %q: %v", scripts, err)
	}

	for _, name := range scripts {
		t.Run(filepath.Base(name), func(t *testing.T) {
			script, err := os.ReadFile(name)
			testutil.Must(t, err)

			for step := range strings.SplitSeq(string(script), "\n\n") {
				application{t, url}.replay(step)
			}
		})
	}
}

// application sends requests to the server at url.
type application struct {
	t   testing.TB
	url string
}

var vectorOfText = regexp.MustCompile(`<[^<>]*>`)

func (a application) replay(step string) {
	a.t.Helper()
	text, last, hasResponse := strings.Cut(strings.TrimSpace(step), "\n----\n")
	lines := strings.Split(strings.ReplaceAll(text, "\n  ", ""), "\n")
	requests := slices.DeleteFunc(lines, func(line string) bool { return strings.HasPrefix(line, "#") })

	for i, request := range requests {
		want := "200 …"
		if hasResponse && i == len(requests)-1 {
			want = last
		}

		method, target, _ := strings.Cut(request, " ")
		path, body, _ := strings.Cut(target, " ")
		status, response := a.send(method, path, vectorOfText.ReplaceAllStringFunc(body, a.vectorJSON))

		got := fmt.Sprint(status, " ", strings.TrimSpace(response))
		pattern := "(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(want), "…", ".*") + "$"
		if !regexp.MustCompile(pattern).MatchString(got) {
			a.t.Fatalf("%s\ngot  %.1000s\nwant %s", request, got, want)
		}
	}
}

// vectorJSON returns the vector of a text in angle brackets.
func (a application) vectorJSON(bracketed string) string {
	vector := make([]float32, embedding.StaticDim)
	if text := strings.Trim(bracketed, "<>"); text != "" {
		vector, _ = a.embed(embedding.StaticModel, text)
	}

	encoded, err := json.Marshal(vector)
	testutil.Must(a.t, err)
	return string(encoded)
}

// embed returns the vector of a text, and the number of its tokens.
func (a application) embed(model, text string) (vector []float32, tokens int) {
	a.t.Helper()
	var parsed struct {
		Data  []struct{ Embedding []float32 }
		Usage struct {
			Tokens int `json:"prompt_tokens"`
		}
	}

	response := a.must("POST", "/v1/embeddings", fmt.Sprintf(`{"model":%q,"input":%q}`, model, text))
	testutil.Must(a.t, json.Unmarshal([]byte(response), &parsed))
	return parsed.Data[0].Embedding, parsed.Usage.Tokens
}

// must returns the response to a request that must succeed.
func (a application) must(method, path, body string) string {
	a.t.Helper()
	status, response := a.send(method, path, body)
	if status != http.StatusOK {
		a.t.Fatalf("%s %s: got %d %s, want 200", method, path, status, response)
	}
	return response
}

// send sends a request as from a container, with a key that the server has not asked for.
func (a application) send(method, path, body string) (status int, response string) {
	a.t.Helper()
	request, err := http.NewRequestWithContext(a.t.Context(), method, a.url+path, strings.NewReader(body))
	testutil.Must(a.t, err)
	request.Host = "host.docker.internal:6333"
	request.Header.Set("Authorization", "Bearer sk-none")
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Accept", "application/json, text/event-stream")

	answer, err := http.DefaultClient.Do(request)
	testutil.Must(a.t, err)
	defer answer.Body.Close()

	text, err := io.ReadAll(answer.Body)
	testutil.Must(a.t, err)
	return answer.StatusCode, string(text)
}

// TestApplicationOverGRPC does what Spring AI and LangChain4j do.
func TestApplicationOverGRPC(t *testing.T) {
	server := testserver.Start(t, daemon.Config{})
	app, ctx := application{t, server.URL()}, t.Context()

	host, port, err := net.SplitHostPort(server.Address("grpc"))
	testutil.Must(t, err)
	number, err := strconv.Atoi(port)
	testutil.Must(t, err)
	q, err := qdrant.NewClient(&qdrant.Config{Host: host, Port: number, SkipCompatibilityCheck: true})
	testutil.Must(t, err)
	defer q.Close()

	const name = "vector_store"
	config := qdrant.NewVectorsConfig(&qdrant.VectorParams{Size: embedding.StaticDim, Distance: qdrant.Distance_Cosine})
	testutil.Must(t, q.CreateCollection(ctx, &qdrant.CreateCollection{CollectionName: name, VectorsConfig: config}))

	add := &qdrant.UpsertPoints{CollectionName: name, Wait: new(true)}
	for i, text := range []string{"a red fox", "a grey fox", "a tax form"} {
		vector, _ := app.embed(embedding.StaticModel, text)
		add.Points = append(add.Points, &qdrant.PointStruct{Id: qdrant.NewIDNum(uint64(i)), Vectors: qdrant.NewVectors(vector...),
			Payload: qdrant.NewValueMap(map[string]any{"doc_content": text, "year": 2020 + i})})
	}
	testutil.Must(t, testutil.ErrOf(q.Upsert(ctx, add)))

	old := &qdrant.Filter{Must: []*qdrant.Condition{qdrant.NewMatchInt("year", 2020)}}
	testutil.Must(t, testutil.ErrOf(q.Delete(ctx, &qdrant.DeletePoints{CollectionName: name, Points: qdrant.NewPointsSelectorFilter(old)})))

	question, _ := app.embed(embedding.StaticModel, "a red fox")
	hits, err := q.Query(ctx, &qdrant.QueryPoints{CollectionName: name, Query: qdrant.NewQuery(question...), Filter: &qdrant.Filter{},
		ScoreThreshold: new(float32(0)), WithPayload: qdrant.NewWithPayload(true)})
	if err != nil || len(hits) == 0 || hits[0].GetPayload()["doc_content"].GetStringValue() != "a grey fox" {
		t.Errorf("got %v, want the grey fox first: %v", hits, err)
	}
}

// TestApplicationsGetTheServersVectors lets a point with a text meet the vector of that text.
func TestApplicationsGetTheServersVectors(t *testing.T) {
	minilmtest.Need(t)
	app := application{t, testserver.Start(t, daemon.Config{}).URL()}

	vector, tokens := app.embed("", "a red fox")
	if len(vector) != embedding.MiniLMDim || tokens != 5 {
		t.Fatalf("got %d components and %d tokens, want %d and 5", len(vector), tokens, embedding.MiniLMDim)
	}
	encoded, err := json.Marshal(vector)
	testutil.Must(t, err)

	app.replay(`PUT /collections/c {"vectors":{"size":384,"distance":"Euclid"}}
PUT /collections/c/points?wait=true {"points":[{"id":1,"vector":{"text":"a red fox"}}]}
POST /collections/c/points/query {"query":` + string(encoded) + `,"score_threshold":0.001}
----
200 {"result":{"points":[{"id":1,…`)
}
