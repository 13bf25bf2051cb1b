package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/wire"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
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

const progressSuffix = ".vectord-import"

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
	case r.Method == "GET":
		json.NewEncoder(w).Encode(map[string]any{"result": map[string]any{"points_count": len(k.points),
			"config": map[string]any{"params": map[string]any{"vectors": k.config}}}})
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
	}
}

// writeRows writes n two-dimensional vectors to an fvecs file.
func writeRows(t *testing.T, path string, n int) string {
	t.Helper()
	var b []byte
	for i := range n {
		b = table.AppendFVec(b, []float32{float32(i), 1})
	}
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// importTest runs commands against a real server, in a directory of its own.
type importTest struct {
	*testing.T
	url, dir string
}

func newImportTest(t *testing.T) *importTest {
	server := start(t, "serve", "--data-dir", t.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "")
	return &importTest{t, server.url(), t.TempDir()}
}

func (t *importTest) file(name, content string) string {
	t.Helper()
	path := filepath.Join(t.dir, name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// expect runs a command, and checks its exit code and a part of its output.
func (t *importTest) expect(code int, want string, args ...string) {
	t.Helper()
	got, stdout, stderr := invoke(t.T, nil, append(args, "--url", t.url)...)
	if got != code || !strings.Contains(stdout+stderr, want) {
		t.Errorf("%q: exit code %d, want %d and %q in:\n%s%s", args, got, code, want, stdout, stderr)
	}
}

// points returns all points of a collection as the API does, one on each line.
func (t *importTest) points(collection string) (lines string) {
	t.Helper()
	var page struct{ Points []json.RawMessage }
	response := ask(t.T, "POST", t.url+"/collections/"+collection+"/points/scroll", `{"limit":500,"with_payload":true,"with_vector":true}`)
	if err := json.Unmarshal([]byte(response), &page); err != nil {
		t.Fatal(err)
	}
	for _, p := range page.Points {
		lines += string(p) + "\n"
	}
	return lines
}

func TestImportWaitsForTheIndex(test *testing.T) {
	t := newImportTest(test)
	ask(test, "PUT", t.url+"/collections/c", `{"vectors":{"size":2,"distance":"Euclid"},"optimizers_config":{"indexing_threshold":1}}`)
	t.expect(exitOK, "1200 written", "import", writeRows(test, filepath.Join(t.dir, "rows.fvecs"), 1200), "--collection", "c", "--wait")
	t.expect(exitOK, " with ef ", "collections", "show", "c")
}

func TestImportNamesTheAssumedModel(test *testing.T) {
	t := newImportTest(test)
	rows := t.file("rows.fvecs", string(table.AppendFVec(nil, make([]float32, 256))))
	t.expect(exitOK, `searches by text will use "vectord/minilm-static-256"`, "import", rows, "--collection", "c", "--create")
	t.expect(exitOK, "change-model --keep-vectors --url http://", "import", rows, "--collection", "d", "--create")
}

func TestImport(test *testing.T) {
	t := newImportTest(test)
	ok := func(want string, args ...string) {
		t.Helper()
		t.expect(exitOK, want, append([]string{"import", "--collection", "c"}, args...)...)
	}
	refused := func(want string, args ...string) {
		t.Helper()
		before := t.points("c")
		t.expect(exitError, want, append([]string{"import", "--collection", "c"}, args...)...)
		if t.points("c") != before {
			t.Errorf("%q was refused, but has changed points", args)
		}
	}
	one, two := writeRows(test, filepath.Join(t.dir, "one.fvecs"), 10), writeRows(test, filepath.Join(t.dir, "two.fvecs"), 5)
	lines := t.file("lines.txt", strings.Repeat("a \"word\"\n", 14)+"last")
	ok(`the dense vector "": 2 components, Cosine`, one, "--dry-run", "--create")
	t.expect(exitError, "--create creates it", "import", one, "--collection", "c")
	ok("15 points in collection", one, two, "--create", "--distance", "euclid", "--batch", "4", "--first-id", "100",
		"--lines", lines, "--lines-field", "word")
	if got := t.points("c"); !regexp.MustCompile(`"id":114,.*"word":"last".*\[4,1\]`).MatchString(got) {
		t.Errorf("the last line is not at the last row:\n%s", got)
	}
	if _, err := os.Stat(one + progressSuffix); err == nil {
		t.Error("a complete import left its progress behind")
	}

	refused("--first-id 115 adds the rows", two)
	t.file("two.fvecs"+progressSuffix, "{}")
	refused("--first-id 115 adds the rows", two) // the progress is that of another import
	ok("18 points in collection \"c\"; 5 written", two, "--first-id", "113")
	ok("5 rows replaced a point", two, "--first-id", "113")
	refused("has 15 lines, but the data set has 10 rows", one, "--lines", lines, "--batch", "1", "--first-id", "0")
	refused("has 2 lines, but the data set has 10 rows", one, "--lines", t.file("short.txt", "a\nb\n"), "--batch", "1")
	refused("no such file", filepath.Join(t.dir, "absent.npy"))
	refused("the data set is empty", t.file("empty.fvecs", ""))
	refused("--distance is Cosine, collection \"c\" has Euclid", one, "--distance", "cosine")
	refused("batch: 0 invalid", one, "--batch", "0", "--first-id", "0")
	refused("was interrupted", two, "--resume")
	refused("forbidden character", one, "--collection", "a/b")

	table := t.file("table.csv", "id,v\n1,[1 2 3]\n2,[0 0]\n3,\n")
	bad := filepath.Join(t.dir, "bad.jsonl")
	refused(`table.csv: line 2, column "v": the vector has 3 components, those of the collection have 2; nothing was`, table)
	refused("this table has vectors", table, "--prune")
	refused("3 rows, 1 of them bad", table, "--dry-run")
	refused("the rows have ids", table, "--first-id", "5")
	refused("exists", table, "--skip-bad-rows", table, "--resume")
	ok("1 row without a vector: filters find such points, searches by vector do not\n"+
		"1 row with a vector of only zeros\n1 bad row skipped", table, "--skip-bad-rows", bad)
	if got, _ := os.ReadFile(bad); !strings.HasSuffix(string(got), `"row":{"id":1,"v":"[1 2 3]"}}`+"\n") {
		t.Errorf("the file of bad rows has %s", got)
	}
	ok("4 rows", t.file("more.csv", "v\n[1 2]\n[1 2]\n[1 2]\n[1 2]"), "--dry-run", "--first-id", "0")

	ok(`column "v" is the vector, of size 2`, t.file("more.csv", "id,v\n2,[1 2]"))
	ask(test, "PUT", t.url+"/collections/bytes", `{"vectors":{"size":2,"distance":"Dot","datatype":"uint8"}}`)
	t.expect(exitError, "component 1 is 0.5, but", "import", t.file("floats.csv", "v\n[255 0.5]"), "--collection", "bytes")
	for _, name := range []string{"none.parquet", "none.jsonl"} {
		t.expect(exitOK, "0 points", "export", filepath.Join(t.dir, name), "--collection", "bytes")
		t.expect(exitOK, "0 rows", "import", filepath.Join(t.dir, name), "--collection", name, "--dry-run")
		t.expect(exitOK, "0 points", "import", filepath.Join(t.dir, name), "--collection", name, "--create")
		t.expect(exitOK, "uint8", "collections", "show", name, "--json")
	}

	// The import stops in the middle, and its advice works.
	late := t.file("late.csv", "v\n"+strings.Repeat("[1 2]\n", 9)+"[1 x]\n[3 4]\n")
	args := []string{late, "--first-id", "200", "--batch", "1", "--concurrency", "1"}
	t.expect(exitError, "add --skip-bad-rows FILE --resume", append([]string{"import", "--collection", "c"}, args...)...)
	ok("30 points in collection", append(args, "--skip-bad-rows", bad, "--resume")...)
	for _, advice := range []string{"add --skip-bad-rows", "was interrupted: add --resume"} {
		t.expect(exitError, advice, "import", late, "--collection", "late", "--create", "--batch", "1", "--concurrency", "1")
	}
}

func TestImportOfTexts(test *testing.T) {
	minilmtest.Need(test)
	t := newImportTest(test)
	faq := t.file("faq.csv", "id,text,team\n7,We refund your money within a week.,billing\n8,Dogs are welcome.,office\n9,,none\n")
	t.expect(exitError, `line 4, column "text": there is no text`, "import", faq, "--collection", "faq")
	t.expect(exitOK, "2 documents", "import", faq, "--collection", "faq", "--skip-bad-rows", filepath.Join(t.dir, "1"))
	t.expect(exitOK, "2 unchanged", "import", faq, "--collection", "faq", "--skip-bad-rows", filepath.Join(t.dir, "2"))
	t.expect(exitOK, "faq.csv#8", "search", "-c", "faq", "may I bring a pet?", "--limit", "1")

	// Documents survive an export.
	file := filepath.Join(t.dir, "faq.parquet")
	t.expect(exitOK, "", "export", file, "--collection", "faq")
	t.expect(exitOK, "", "import", file, "--collection", "copy", "--create")
	t.expect(exitOK, `"source":"faq.csv#8"`, "search", "-c", "copy", "may I bring a pet?", "--limit", "1", "--json")
	t.expect(exitOK, `"team":"office"`, "search", "-c", "copy", "may I bring a pet?", "--limit", "1", "--json")

	// A row is gone, and another one is there twice.
	faq = t.file("faq.csv", "id,text\n8,Dogs are welcome.\n8,Cats are welcome.\n")
	again := func(code int, want string, args ...string) {
		t.Helper()
		t.expect(code, want, append([]string{"import", faq, "--collection", "faq"}, args...)...)
	}
	again(exitError, "--batch does not apply", "--batch", "256")
	again(exitUsage, "--text is given twice", "--text", "id", "--text", "text")
	again(exitOK, "nothing was written\nwould delete faq.csv#7\n", "--prune", "--dry-run")
	again(exitOK, "1 row replaced an earlier row with the same id\n"+
		"kept 1 document of deleted or skipped rows, such as faq.csv#7; --prune deletes them\n2 documents in")
	again(exitOK, "deleted faq.csv#7\n1 document in", "--prune")
	t.file("faq.csv", "id,text\n8,\n")
	again(exitError, "all rows are bad", "--text", "text", "--prune", "--skip-bad-rows", filepath.Join(t.dir, "3"))
	t.expect(exitOK, "faq.csv#8", "search", "-c", "faq", "cats")

	// Another table has the same file name.
	t.dir = t.TempDir()
	faq = t.file("faq.csv", "id,text\n8,Birds are welcome.\n")
	again(exitError, "from another folder", "--dry-run")
	again(exitError, "from another folder")
	again(exitOK, "1 new, 0 changed, 0 unchanged\n2 documents in", "--prefix", "new", "--prune")
	again(exitOK, "1 changed", "--prefix", ".")
	again(exitOK, "1 unchanged")
}

// TestImportKeepsTheModel imports exports into a server that has two models of their size.
func TestImportKeepsTheModel(test *testing.T) {
	endpoint := constantEndpoint(test, 1, 2)
	server := start(test, "serve", "--data-dir", test.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "",
		"--embed-url", endpoint.URL, "--embed-model", "new", "--embed-dim", "2",
		"--old-embed-url", endpoint.URL, "--old-embed-model", "old", "--old-embed-dim", "2")
	t := &importTest{test, server.url(), test.TempDir()}
	f := func(model, collection string, code int, want string, args ...string) {
		t.Helper()
		settings, _ := json.Marshal(table.Settings{Config: api.DefaultCollectionConfig(2, api.Cosine),
			Models: map[string]api.CollectionModel{"": {Name: model}}})
		t.file("a.jsonl"+table.SettingsSuffix, string(settings))
		file := t.file("a.jsonl", `{"id":1,"vector":[1,0],"payload":{"model":"`+model+`"}}`)
		t.expect(code, want, append([]string{"import", file, "--collection", collection, "--create"}, args...)...)
	}
	f("gone", "lacking", exitOK, "restart it with that model", "--dry-run")
	f("gone", "lacking", exitOK, "restart it with that model")
	t.expect(exitOK, `uses the model "gone"`, "change-model", "lacking")
	f("old", "c", exitOK, "1 point in")
	t.expect(exitOK, `c uses the model "old"`, "change-model", "c")
	f("new", "c", exitError, `collection "c" has "old"`, "--dry-run")
	f("new", "c", exitError, `collection "c" has "old"`)
	if got := t.points("c"); !strings.Contains(got, `"old"`) {
		t.Errorf("a refused import has written %s", got)
	}
	f("gone", "c", exitOK, "1 row replaced", "--ignore-model")

	// Once both collections have seen a text, fingerprints decide. The two names are the same model.
	file := filepath.Join(t.dir, "c.parquet")
	t.expect(exitOK, "", "import", t.file("a.txt", "Hello"), "--collection", "c")
	t.expect(exitOK, "", "export", file, "--collection", "c")
	f("new", "d", exitOK, "1 point in")
	t.expect(exitError, `collection "d" has "new"`, "import", file, "--collection", "d")
	t.expect(exitOK, "", "import", t.file("a.txt", "Hello"), "--collection", "d")
	t.expect(exitOK, "written", "import", file, "--collection", "d")
	f("new", "d", exitError, "only by its name") // its source may have normalized its vectors
	f("gone", "lacking", exitOK, "")
	t.expect(exitOK, `uses the model "new"`, "change-model", "lacking", "new", "--keep-vectors")

	t.expect(exitError, "has this model already", "change-model", "lacking", "new") // and a point lacks its text
	t.expect(exitError, "restart the server with --embed-model gone", "change-model", "c", "gone")
	t.expect(exitOK, "", "import", t.file("b.csv", "v\n[1 2 3]"), "--collection", "own", "--create")
	t.expect(exitError, "--text-field KEY", "change-model", "own", "new")
	t.expect(exitOK, "cancelled the change\nown has no model for texts\n", "change-model", "own", "--cancel")

	endpoint.Close()
	t.url = endpoint.URL
	t.expect(exitError, `Start one with "vectord serve"`, "change-model", "c")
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
	p.Cmd.Process.Signal(os.Interrupt)
	if code := p.wait(); code != exitInterrupted || !strings.Contains(p.output(), "--resume to continue") {
		t.Fatalf("exit code %d:\n%s", code, p.output())
	}
	if _, err := os.Stat(path + progressSuffix); err != nil {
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
	p.Cmd.Process.Kill()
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
	if _, err := os.Stat(path + progressSuffix); err == nil {
		t.Error("a complete import left its progress behind")
	}
}

// TestImportOfExport exports collections to both formats and as the console does, and imports the
// files into new collections. All points and settings must be equal.
func TestImportOfExport(test *testing.T) {
	t := newImportTest(test)
	put := func(path, body string) { t.Helper(); ask(test, "PUT", t.url+"/collections/"+path, body) }
	settings := func(name string) string {
		var info struct {
			Config json.RawMessage
			Schema map[string]api.FieldSchema `json:"payload_schema"`
		}
		testutil.Must(test, json.Unmarshal([]byte(ask(test, "GET", t.url+"/collections/"+name, "")), &info))
		if len(info.Config) == 0 || len(info.Schema) == 0 {
			t.Fatalf("%s has no config or no index: %+v", name, info)
		}
		text, err := json.Marshal(info)
		testutil.Must(test, err)
		return string(text)
	}
	f := func(name, config, route, items string) {
		t.Helper()
		put(name, config)
		put(name+"/"+route+"?wait=true", `{"`+route+`":[`+items+`]}`)
		put(name+"/index?wait=true", `{"field_name":"n","field_schema":{"type":"integer","range":false}}`)
		want := t.points(name)
		if strings.Count(want, "\n") != strings.Count(items, `"id"`) {
			t.Fatalf("%s has\n%s", name, want)
		}
		for _, copied := range []string{name + ".parquet", name + ".jsonl"} {
			file := filepath.Join(t.dir, copied)
			t.expect(exitOK, "written to", "export", file, "--collection", name)
			t.expect(exitError, "--force replaces it", "export", file, "--collection", name)
			t.expect(exitOK, "", "import", file, "--collection", copied, "--create")
			if got := t.points(copied) + settings(copied); got != want+settings(name) {
				t.Errorf("%s: imported\n%s, want\n%s", copied, got, want+settings(name))
			}
		}
		put(name+"-console", config)
		t.expect(exitOK, "", "import", t.file("console.jsonl", want), "--collection", name+"-console")
		if got := t.points(name + "-console"); got != want {
			t.Errorf("%s from the console: imported\n%s, want\n%s", name, got, want)
		}
	}
	f("plain", `{"vectors":{"size":2,"distance":"Dot"},"hnsw_config":{"m":8},"metadata":{"a":1}}`, "points", `
		{"id":1,"vector":{},"payload":{"n":1, "score":1.0,"version":null}},
		{"id":18446744073709551615,"vector":[0.1,-3e-7],"payload":{"n":18446744073709551615,"text":"a\n\"b\""}},
		{"id":"5c56c793-69f3-4fbf-87e6-c4bf54c28c26","vector":[1,2],"expires_at":"2100-01-02T03:04:05.678Z"}`)
	f("named", `{"vectors":{"text":{"size":3,"distance":"Euclid","datatype":"float16"},"":{"size":1,"distance":"Dot","datatype":"uint8"},
		"rows":{"size":2,"distance":"Dot","multivector_config":{"comparator":"max_sim"}}},"sparse_vectors":{"words":{"modifier":"idf"}}}`, "points", `
		{"id":1,"vector":{"":[255],"text":[1,2,0.1],"rows":[[1,2],[3,4]],"words":{"indices":[7,4000000000],"values":[0.5,2]}},"payload":{"n":1}},
		{"id":2,"vector":{"words":{"indices":[],"values":[]}},"payload":{"n":2}},
		{"id":3,"vector":{},"payload":{"n":3}}`)
	many := `{"id":0,"vector":[[1,2],[3,4],[5,6]]}`
	for id := range 32 { // more than the first page of an export
		many += fmt.Sprintf(`,{"id":%d,"vector":[[1,%[1]d]]}`, id+1)
	}
	f("multi", `{"vectors":{"size":2,"distance":"Dot","multivector_config":{"comparator":"max_sim"}}}`, "points", many)
	f("notes", `{"vectors":{"size":2,"distance":"Cosine"}}`, "memories", `
		{"id":1,"text":"Prefers trains.","vector":[1,0],"scope":{"user_id":"ada"},"pinned":true,"metadata":{"a":[1]}},
		{"id":2,"text":"Is in Oslo.","vector":[0,1],"scope":{"user_id":"ada"},"ttl_seconds":86400}`)
	t.expect(exitOK, "pinned", "memories", "list", "-c", "notes.parquet", "--user", "ada")
}

// constantEndpoint starts an embedding endpoint that returns the same vector for every text.
func constantEndpoint(t *testing.T, vector ...int) *httptest.Server {
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request struct{ Input []string }
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		var data []any
		for i := range request.Input {
			data = append(data, map[string]any{"index": i, "embedding": vector})
		}
		json.NewEncoder(w).Encode(map[string]any{"data": data})
	}))
	t.Cleanup(endpoint.Close)
	return endpoint
}
