package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/dataset"
	"github.com/vectord/vectord/internal/wire"
)

// fakeCollection is a fake server that stores the points of one collection.
type fakeCollection struct {
	mu      sync.Mutex // guards the fields below
	config  *api.VectorParams
	points  map[api.PointID]string // payloads by id
	writes  int                    // number of received points, including repeated ones
	freeze  int                    // stops answering upserts after this number of points; 0: never
	release chan struct{}
}

func newFakeCollection(t *testing.T) (*fakeCollection, string) {
	k := &fakeCollection{points: make(map[api.PointID]string), release: make(chan struct{})}
	server := httptest.NewServer(k)
	t.Cleanup(server.Close)
	t.Cleanup(func() { close(k.release) })
	return k, server.URL
}

func (k *fakeCollection) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case r.Method == "GET" && k.config == nil:
		w.WriteHeader(404)
		io.WriteString(w, `{"status":{"error":"Not found: Collection doesn't exist!"}}`)
	case r.Method == "GET":
		json.NewEncoder(w).Encode(map[string]any{"result": map[string]any{"config": map[string]any{"params": map[string]any{"vectors": k.config}}}})
	case strings.HasSuffix(r.URL.Path, "/points"):
		var upsert wire.Upsert
		if _, err := upsert.UnmarshalMsg(body); err != nil || r.Header.Get("Content-Type") != wire.UpsertType {
			w.WriteHeader(400)
			return
		}
		if k.freeze > 0 && k.writes >= k.freeze {
			k.mu.Unlock()
			<-k.release
			k.mu.Lock()
			return
		}
		k.writes += len(upsert.Points)
		for _, p := range upsert.Points {
			k.points[p.ID.PointID] = string(p.Payload)
		}
		io.WriteString(w, `{"result":{"operation_id":1}}`)
	default:
		var create struct{ Vectors api.VectorParams }
		json.Unmarshal(body, &create)
		k.config = &create.Vectors
		io.WriteString(w, `{"result":true}`)
	}
}

// writeRows writes n two-dimensional vectors to an fvecs file.
func writeRows(t *testing.T, path string, n int) string {
	t.Helper()
	var b []byte
	for i := range n {
		b = dataset.AppendFVec(b, []float32{float32(i), 1})
	}
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestImport(t *testing.T) {
	dir := t.TempDir()
	k, url := newFakeCollection(t)
	one, two := writeRows(t, filepath.Join(dir, "one.fvecs"), 10), writeRows(t, filepath.Join(dir, "two.fvecs"), 5)
	lines := filepath.Join(dir, "lines.txt")
	if err := os.WriteFile(lines, []byte(strings.Repeat("a \"word\"\n", 15)), 0o600); err != nil {
		t.Fatal(err)
	}
	code, stdout, stderr := invoke(t, nil, "import", one, two, "--url", url, "--collection", "c", "--create", "--distance", "euclid", "--batch", "4",
		"--first-id", "100", "--lines", lines, "--lines-field", "word")
	if code != exitOK || !strings.Contains(stdout, "15 points in collection") {
		t.Fatalf("exit code %d: %s%s", code, stdout, stderr)
	}
	if k.config.Size != 2 || k.config.Distance != api.Euclid || len(k.points) != 15 {
		t.Errorf("created %+v with %d points", k.config, len(k.points))
	}
	for i := range uint64(15) {
		if payload, ok := k.points[api.NumberID(100+i)]; !ok || payload != `{"word":"a \"word\""}` {
			t.Errorf("point %d: %t, payload %s", 100+i, ok, payload)
		}
	}
	if _, err := os.Stat(one + importStateSuffix); err == nil {
		t.Error("a complete import left its progress behind")
	}

	short := filepath.Join(dir, "short.txt")
	long := filepath.Join(dir, "long.txt")
	os.WriteFile(short, []byte("a\nb\n"), 0o600)
	os.WriteFile(long, []byte(strings.Repeat("x\n", 11)), 0o600)
	points := filepath.Join(dir, "points.jsonl")
	os.WriteFile(points, []byte(`{"id":1,"vector":[1,2],"payload":{"a":1}}`), 0o600)
	wide := filepath.Join(dir, "wide.jsonl")
	os.WriteFile(wide, []byte(`{"id":1,"vector":[1,2,3]}`), 0o600)
	empty := writeRows(t, filepath.Join(dir, "empty.fvecs"), 0)
	f := func(want string, args ...string) {
		t.Helper()
		code, _, stderr := invoke(t, nil, append([]string{"import", "--url", url, "--collection", "c"}, args...)...)
		if code == exitOK || !strings.Contains(stderr, want) {
			t.Errorf("import %q: exit code %d, output lacks %q: %s", args, code, want, stderr)
		}
	}
	f("no such file", filepath.Join(dir, "absent.npy"))
	f(`unknown data format ".txt"`, lines)
	f("the data set is empty", empty)
	f("the vectors have 3 components, those of collection \"c\" have 2", wide)
	f("--distance is Cosine, collection \"c\" has Euclid", one, "--distance", "cosine")
	f("has no line for point 2", one, "--lines", short)
	f("has more lines than there are points", one, "--lines", long)
	f("has a payload of its own", points, "--lines", short)
	f("batch: 0 invalid", one, "--batch", "0")
	f("was interrupted", two, "--resume")
	f("forbidden character", one, "--collection", "a/b")
	k.config = nil
	f("--create creates it", one)
	named := filepath.Join(dir, "named.jsonl")
	os.WriteFile(named, []byte(`{"id":1,"vector":{"a":[1,2]}}`), 0o600)
	f(`create collection "c" first`, named, "--create")
}

// TestImportResumes kills a real import and resumes it. Every point must arrive, and only few of
// them twice.
func TestImportResumes(t *testing.T) {
	const n, batch, concurrency = 2000, 10, 4
	k, url := newFakeCollection(t)
	k.config = &api.VectorParams{Size: 2, Distance: api.Cosine}
	k.freeze = n / 2
	path := writeRows(t, filepath.Join(t.TempDir(), "rows.fvecs"), n)
	args := []string{"import", path, "--url", url, "--collection", "c", "--batch", fmt.Sprint(batch), "--concurrency",
		fmt.Sprint(concurrency)}

	// After an interrupt, the saved progress matches exactly what was acknowledged.
	p := start(t, args...)
	frozen := func() bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		return k.writes >= k.freeze
	}
	p.until("half of the import", frozen)
	p.cmd.Process.Signal(os.Interrupt)
	if code := p.wait(); code != exitInterrupted || !strings.Contains(p.output(), "--resume to continue") {
		t.Fatalf("exit code %d:\n%s", code, p.output())
	}
	if _, err := os.Stat(path + importStateSuffix); err != nil {
		t.Fatal(err)
	}

	// With different flags it counts as another import.
	if code, _, stderr := invoke(t, nil, append(args, "--resume", "--first-id", "7")...); code != exitError ||
		!strings.Contains(stderr, "with other flags") {
		t.Errorf("exit code %d: %s", code, stderr)
	}

	// After a kill, the saved progress can be up to a second old, so some points are sent again.
	k.mu.Lock()
	received := k.writes
	k.freeze = n * 3 / 4
	k.mu.Unlock()
	p = start(t, append(args, "--resume")...)
	p.until("three quarters of the import", frozen)
	p.cmd.Process.Kill()
	p.wait()
	k.mu.Lock()
	again := k.writes - received
	k.freeze = 0
	k.mu.Unlock()
	if again > n/4+concurrency*batch {
		t.Errorf("the resumed import sent %d points to get from %d to %d", again, received, n*3/4)
	}

	code, stdout, stderr := invoke(t, nil, append(args, "--resume")...)
	if code != exitOK || !strings.Contains(stdout, fmt.Sprintf("%d points", n)) ||
		!strings.Contains(stderr, "continuing after") {
		t.Fatalf("exit code %d: %s%s", code, stdout, stderr)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	// Batches that were sent ahead of the saved progress arrive twice. After the kill, this can be
	// everything from the last second, which here means everything since the interrupt.
	if len(k.points) != n || k.writes > n+n/4+2*2*concurrency*batch {
		t.Errorf("%d points arrived in %d writes, want all %d", len(k.points), k.writes, n)
	}
	if _, err := os.Stat(path + importStateSuffix); err == nil {
		t.Error("a complete import left its progress behind")
	}
}

// TestImportOfExport exports collections as the console does, and imports the files into new
// collections. All points must be equal.
func TestImportOfExport(t *testing.T) {
	url := start(t, "serve", "--data-dir", t.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "", "--memory-limit", "256MiB").url()
	export := func(name, order string) (lines string) {
		t.Helper()
		var page struct{ Points []json.RawMessage }
		response := ask(t, "POST", url+"/collections/"+name+"/points/scroll", `{"limit":500,"with_payload":true,"with_vector":true`+order+`}`)
		if err := json.Unmarshal([]byte(response), &page); err != nil {
			t.Fatal(err)
		}
		for _, p := range page.Points {
			lines += string(p) + "\n"
		}
		return lines
	}
	f := func(name, settings, points, order string) {
		t.Helper()
		ask(t, "PUT", url+"/collections/"+name, settings)
		ask(t, "PUT", url+"/collections/"+name+"/points?wait=true", `{"points":[`+points+`]}`)
		ask(t, "PUT", url+"/collections/"+name+"/index?wait=true", `{"field_name":"n","field_schema":"integer"}`)
		path := filepath.Join(t.TempDir(), name+".jsonl")
		if err := os.WriteFile(path, []byte(export(name, order)), 0o600); err != nil {
			t.Fatal(err)
		}
		ask(t, "PUT", url+"/collections/"+name+"-copy", settings)
		if code, stdout, stderr := invoke(t, nil, "import", path, "--url", url, "--collection", name+"-copy"); code != exitOK {
			t.Errorf("%s: exit code %d: %s%s", name, code, stdout, stderr)
		}
		if got, want := export(name+"-copy", ""), export(name, ""); got != want || strings.Count(got, "\n") != strings.Count(points, `"id"`) {
			t.Errorf("%s: imported\n%s, want\n%s", name, got, want)
		}
	}
	f("plain", `{"vectors":{"size":2,"distance":"Dot"}}`, `
		{"id":1,"vector":{},"payload":{"n":1}},
		{"id":2,"vector":[0.1,-3e-7],"payload":{"n":18446744073709551615,"text":"a\n\"b\""}},
		{"id":"5c56c793-69f3-4fbf-87e6-c4bf54c28c26","vector":[1,2],"expires_at":"2100-01-02T03:04:05.678Z"}`, "")
	f("named", `{"vectors":{"text":{"size":3,"distance":"Euclid"},"rows":{"size":2,"distance":"Dot","multivector_config":{"comparator":"max_sim"}}},
		"sparse_vectors":{"words":{}}}`, `
		{"id":1,"vector":{"text":[1,2,3],"rows":[[1,2],[3,4]],"words":{"indices":[7,4000000000],"values":[0.5,2]}},"payload":{"n":1}},
		{"id":2,"vector":{"words":{"indices":[1],"values":[1]}},"payload":{"n":2}},
		{"id":3,"vector":{},"payload":{"n":3}}`, `,"order_by":{"key":"n","direction":"desc"}`)
	f("multi", `{"vectors":{"size":2,"distance":"Dot","multivector_config":{"comparator":"max_sim"}}}`, `
		{"id":1,"vector":[[1,2],[3,4],[5,6]]},
		{"id":2,"vector":[[1,2]]}`, "")
}
