package node

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/server"
	"github.com/vectord/vectord/test/apicheck"
)

// referenceDir has the pages with the examples, which mention documentedDataDir.
const (
	referenceDir      = "../docs/reference/"
	documentedDataDir = "/var/lib/vectord"
)

// ellipsis stands for any value in a documented answer. As a key it stands for any other members,
// and within a text for any characters.
const ellipsis = "…"

// volatileNumbers are members of answers whose numbers differ from run to run, such as durations,
// file sizes and log indexes. They are not compared.
var volatileNumbers = map[string]bool{"took_us": true, "size": true, "operation_id": true,
	"version": true, "recency": true}

// volatileStrings match names of snapshots, checksums, and ids of tasks and leases. The server may
// return any such value, but it must be the same wherever the page shows the same one, because
// later requests use it. volatileTimes match times, which are not compared.
var (
	volatileStrings = regexp.MustCompile(`^([^/]*\.snapshot|[0-9a-f]{64}|[0-9a-f]{16}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})$`)
	volatileTimes   = regexp.MustCompile(`^\d{4}-\d{2}-\d{2}T\d{2}:\d{2}:\d{2}(\.\d{3}Z)?$`)
)

// oldestEvent matches an error text and extracts the id of the event before the oldest one.
var oldestEvent = regexp.MustCompile(`only those after (\d+)$`)

// pageExample is a request on the page with its documented answer.
type pageExample struct {
	line         string // such as points.md:17
	method, path string
	header       http.Header
	body         string
	status       int
	kind         string // "json" or "text"
	answer       string
}

// forEachPage runs a subtest with the examples of each page that has any. It returns the examples
// of all pages, even if -run leaves out their subtests.
func forEachPage(t *testing.T, test func(*testing.T, []pageExample)) (all []pageExample) {
	t.Helper()
	pages, err := filepath.Glob(referenceDir + "*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("no pages in %s: %v", referenceDir, err)
	}
	for _, file := range pages {
		if examples := readExamples(t, file); len(examples) > 0 {
			t.Run(filepath.Base(file), func(t *testing.T) {
				if slices.ContainsFunc(examples, func(e pageExample) bool { return e.path == "/demo" || strings.HasSuffix(e.path, "/recall") }) {
					minilmtest.Need(t)
				}
				test(t, examples)
			})
			all = append(all, examples...)
		}
	}
	return all
}

var headerLine = regexp.MustCompile(`^[A-Z][A-Za-z-]*: `)

// readExamples returns the examples of a page. An http block has requests, separated by blank
// lines. The block directly below it has the response that each of them gets, and names the status
// after its language unless that is 200. Without such a block, the result is true.
func readExamples(t *testing.T, file string) (out []pageExample) {
	t.Helper()
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(string(page), "\n")
	block := func(i int) (content string, next int) {
		end := i + slices.Index(lines[i:], "```")
		return strings.Join(lines[i+1:end], "\n"), end + 1
	}
	for i, line := range lines {
		if line != "```http" {
			continue
		}
		requests, next := block(i)
		e := pageExample{status: 200, kind: "json", answer: `{"result": true}`}
		if info, ok := strings.CutPrefix(lines[next], "```"); ok {
			kind, status, _ := strings.Cut(info, " ")
			e.kind = kind
			e.answer, _ = block(next)
			if e.status, err = strconv.Atoi(cmp.Or(status, "200")); err != nil || kind != "json" && kind != "text" {
				t.Fatalf("%s:%d: a response in %q", file, next+1, info)
			}
		}
		number := i + 2
		for text := range strings.SplitSeq(requests, "\n\n") {
			request := strings.Split(text, "\n")
			e.line, e.header = fmt.Sprintf("%s:%d", filepath.Base(file), number), http.Header{}
			e.method, e.path, _ = strings.Cut(request[0], " ")
			rest := request[1:]
			for ; len(rest) > 0 && headerLine.MatchString(rest[0]); rest = rest[1:] {
				name, value, _ := strings.Cut(rest[0], ": ")
				e.header.Set(name, value)
			}
			e.body = strings.Join(rest, "\n")
			out = append(out, e)
			number += len(request) + 1
		}
	}
	return out
}

// documented returns a new node that has everything which docs/reference describes.
func documented(t *testing.T) (n *Node, dataDir string, o server.Options) {
	t.Helper()
	dataDir = t.TempDir()
	n, err := Open(Config{DataDir: dataDir, Logger: quiet, WebhookURLs: []string{"https://hooks.example.com/"},
		ManualClock: strings.HasSuffix(t.Name(), "/testing.md")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n, dataDir, HTTPOptions(n)
}

// servedDescription returns the OpenAPI description that a server serves.
func servedDescription(t *testing.T) *apicheck.Description {
	t.Helper()
	n, _, o := documented(t)
	r := &exampleRunner{t: t, url: "http://" + listen(t, server.New(n.Engine(), o))}
	status, described, _ := r.send(&pageExample{method: "GET", path: "/openapi.json"})
	if status != 200 {
		t.Fatalf("GET /openapi.json: %d", status)
	}
	description, err := apicheck.Parse(described, apicheck.Options{Name: "vectord's description", Closed: true})
	if err != nil {
		t.Fatal(err)
	}
	http.DefaultClient.CloseIdleConnections()
	return description
}

// TestAPIPage runs the examples of each page in docs/reference in order on a new node, and compares
// the responses. Every operation must have an example.
func TestAPIPage(t *testing.T) {
	t.Parallel()
	description := servedDescription(t)
	all := forEachPage(t, func(t *testing.T, examples []pageExample) {
		n, dataDir, o := documented(t)
		r := &exampleRunner{t: t, url: "http://" + listen(t, server.New(n.Engine(), o)), actual: map[string]string{documentedDataDir: dataDir}}
		for _, e := range examples {
			r.run(&e, description)
			if t.Failed() {
				t.FailNow() // later examples depend on this one
			}
		}
	})
	shown := map[string]bool{}
	for _, e := range all {
		path, _, _ := strings.Cut(e.path, "?")
		shown[description.Operation(e.method, path)] = true
	}
	for _, operation := range description.Operations() {
		if !shown[operation] {
			t.Errorf("%s has no example in %s", operation, referenceDir)
		}
	}
}

type exampleRunner struct {
	t      *testing.T
	url    string
	actual map[string]string // values of the server by the documented values that they replace
	file   []byte            // the file downloaded last
}

// real replaces documented values in an example by the server's actual ones.
func (r *exampleRunner) real(text string) string {
	for documented, actual := range r.actual {
		text = strings.ReplaceAll(text, documented, actual)
	}
	return text
}

func (r *exampleRunner) send(e *pageExample) (status int, answer []byte, contentType string) {
	r.t.Helper()
	var body io.Reader = strings.NewReader(r.real(e.body))
	header := e.header.Clone()
	if e.header.Get("Content-Type") == "multipart/form-data" {
		form := &bytes.Buffer{}
		w := multipart.NewWriter(form)
		name, _, _ := strings.Cut(e.body, "=@")
		part, err := w.CreateFormFile(name, "file")
		if err == nil {
			_, err = part.Write(r.file)
		}
		if err == nil {
			err = w.Close()
		}
		if err != nil {
			r.t.Fatal(err)
		}
		body = form
		header.Set("Content-Type", w.FormDataContentType())
	}
	request, err := http.NewRequest(e.method, r.url+r.real(e.path), body)
	if err != nil {
		r.t.Fatalf("%s: %v", e.line, err)
	}
	for name, values := range header {
		for i := range values {
			values[i] = r.real(values[i])
		}
		request.Header[name] = values
	}
	resp, err := http.DefaultClient.Do(request)
	if err != nil {
		r.t.Fatalf("%s: %v", e.line, err)
	}
	defer resp.Body.Close()
	if strings.HasPrefix(resp.Header.Get("Content-Type"), "text/event-stream") {
		answer, err = firstEvent(resp.Body)
	} else {
		answer, err = io.ReadAll(resp.Body)
	}
	if err != nil {
		r.t.Fatalf("%s: %v", e.line, err)
	}
	return resp.StatusCode, answer, resp.Header.Get("Content-Type")
}

// firstEvent reads a stream of events up to the end of the first event.
func firstEvent(stream io.Reader) (read []byte, err error) {
	lines := bufio.NewReader(stream)
	for !bytes.HasPrefix(read[bytes.LastIndexByte(bytes.TrimSuffix(read, []byte("\n")), '\n')+1:], []byte("data: ")) {
		line, err := lines.ReadBytes('\n')
		read = append(read, line...)
		if err != nil {
			return read, err
		}
	}
	return bytes.TrimSuffix(read, []byte("\n")), nil
}

func (r *exampleRunner) run(e *pageExample, d *apicheck.Description) {
	r.t.Helper()
	status, answer, contentType := r.send(e)
	if strings.HasPrefix(contentType, "application/octet-stream") {
		r.file = answer
	}
	fail := func(err error) {
		r.t.Errorf("%s: %s %s: %v\nanswered with %d %.4000s", e.line, e.method, e.path, err, status, answer)
	}
	if status != e.status || strings.HasPrefix(contentType, "application/json") != (e.kind == "json") {
		fail(fmt.Errorf("status %d and content type %s, want %d", status, contentType, e.status))
		return
	}
	path, _, _ := strings.Cut(r.real(e.path), "?")
	x := apicheck.Exchange{Method: e.method, Path: path, Request: []byte(r.real(e.body)), RequestType: e.header.Get("Content-Type"), Status: status,
		Response: answer, ResponseType: contentType}
	if err := d.Check(x); err != nil {
		fail(err)
	}
	if e.kind == "text" {
		if !matchesText(string(answer), r.real(e.answer)) {
			fail(fmt.Errorf("want %s", e.answer))
		}
		return
	}
	var got, want any
	for text, into := range map[string]*any{string(answer): &got, e.answer: &want} {
		decoder := json.NewDecoder(strings.NewReader(text))
		decoder.UseNumber()
		if err := decoder.Decode(into); err != nil {
			fail(fmt.Errorf("%w in %s", err, text))
			return
		}
	}
	if envelope, ok := got.(map[string]any); ok { // the pages leave out the parts that say nothing
		delete(envelope, "time")
		if envelope["status"] == "ok" {
			delete(envelope, "status")
		}
	}
	if err := r.compare(got, want, ""); err != nil {
		fail(err)
	}
}

// matchesText reports whether an answer matches the documented text, in which ellipses match
// anything.
func matchesText(got, want string) bool {
	pieces := strings.Split(want, ellipsis)
	for i, piece := range pieces {
		at := strings.Index(got, piece)
		if at < 0 || i == 0 && at > 0 {
			return false
		}
		got = got[at+len(piece):]
	}
	return got == "" || pieces[len(pieces)-1] == ""
}

// compare returns an error that names the first difference between an answer and the page.
func (r *exampleRunner) compare(got, want any, where string) error {
	different := fmt.Errorf("at %s: got %v, the page has %v", where, got, want)
	switch want := want.(type) {
	case string:
		s, ok := got.(string)
		switch {
		case want == ellipsis, ok && volatileTimes.MatchString(want) && volatileTimes.MatchString(s):
			return nil
		case ok && oldestEvent.MatchString(want) && oldestEvent.MatchString(s):
			r.actual[oldestEvent.FindStringSubmatch(want)[1]] = oldestEvent.FindStringSubmatch(s)[1]
			return nil
		case ok && volatileStrings.MatchString(want) && volatileStrings.MatchString(s):
			if _, known := r.actual[want]; !known {
				r.actual[want] = s
			}
			if s == r.actual[want] {
				return nil
			}
		}
	case json.Number:
		if _, ok := got.(json.Number); ok && volatileNumbers[where[strings.LastIndexByte(where, '.')+1:]] {
			return nil
		}
	case []any:
		list, ok := got.([]any)
		if !ok || len(list) != len(want) {
			return different
		}
		for i := range want {
			if err := r.compare(list[i], want[i], fmt.Sprintf("%s[%d]", where, i)); err != nil {
				return err
			}
		}
		return nil
	case map[string]any:
		object, ok := got.(map[string]any)
		_, open := want[ellipsis]
		if !ok || !open && len(object) != len(want) {
			return different
		}
		for key := range want {
			value, ok := object[key]
			if key != ellipsis && !ok {
				return fmt.Errorf("at %s: %q is missing", where, key)
			}
			if key == ellipsis {
				continue
			}
			if err := r.compare(value, want[key], where+"."+key); err != nil {
				return err
			}
		}
		return nil
	}
	if got != want {
		return different
	}
	return nil
}
