package mcpserver

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"mime"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	sdk "github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/vectord/vectord/internal/redirect"
	"github.com/vectord/vectord/internal/service"
)

// MaxMessageBytes limits one message over stdin.
const MaxMessageBytes = 32 << 20

// recorder is an http.ResponseWriter that stores the response.
type recorder struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (r *recorder) Header() http.Header         { return r.header }
func (r *recorder) WriteHeader(status int)      { r.status = status }
func (r *recorder) Write(b []byte) (int, error) { return r.body.Write(b) }
func (r *recorder) Flush()                      {}

// Bridge passes the calls of tools from a client's stdin to a server, and the responses back.
//
// It answers the handshake and the lists itself, because Codex waits only a second for them, and
// hosts hide the failure of a server. If it cannot reach the server, the result of each tool says
// why.
type Bridge struct {
	URL    string // base URL of the server
	Key    string // API key; empty: none
	Client *http.Client
	Setup  Setup
	// ProjectOf, if not nil, returns the Setup.Project for a folder. The bridge asks the client for
	// its first root before the first call. Without an answer, Setup.Project stays.
	ProjectOf func(folder string) string
	// Broken, if not nil, says what is wrong with the configuration. All calls fail with it.
	Broken error
	Logger *slog.Logger
}

var errUnreachable = errors.New("vectord is not available")

// rootsWithin limits the wait for a client's roots.
const rootsWithin = 2 * time.Second

// maxInFlight limits the requests that a Bridge forwards at the same time.
const maxInFlight = 64

// Run forwards each line of the input until the input or ctx ends. It returns when all requests are
// answered.
func (b *Bridge) Run(ctx context.Context, in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := &bridging{Bridge: b, out: out, under: map[string]context.CancelFunc{}, places: make(chan struct{}, maxInFlight),
		front: newServer(nil, Options{Logger: b.Logger}, true), roots: make(chan []byte, 1)}
	lines, failed := make(chan []byte), make(chan error, 1)
	go func() { // may outlive Run, because reading stdin cannot be interrupted
		defer close(lines)
		scanner := bufio.NewScanner(in)
		scanner.Buffer(nil, MaxMessageBytes)
		for scanner.Scan() {
			select {
			case lines <- bytes.Clone(scanner.Bytes()):
			case <-ctx.Done():
				return
			}
		}
		failed <- scanner.Err()
	}()
	defer r.running.Wait()
	for {
		select {
		case line, ok := <-lines:
			if !ok {
				return <-failed
			}
			r.take(ctx, line)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// bridging is the state of a running Bridge.
type bridging struct {
	*Bridge
	running sync.WaitGroup
	places  chan struct{}
	front   *Server // answers without a server

	hasRoots atomic.Bool // the client has declared them
	roots    chan []byte // gets the client's response to roots/list
	asked    sync.Once
	project  string // the result of asking

	mu       sync.Mutex // guards the fields below
	out      io.Writer
	revision string                        // negotiated revision; empty for clients without sessions
	under    map[string]context.CancelFunc // cancels the running requests, by id
}

// message contains the parts of a JSON-RPC message that a Bridge needs.
type message struct {
	ID     json.RawMessage `json:"id"`
	Method string          `json:"method"`
	Params struct {
		Name         string                     `json:"name"`
		URI          string                     `json:"uri"`
		TaskID       string                     `json:"taskId"`
		RequestID    json.RawMessage            `json:"requestId"`
		Meta         map[string]json.RawMessage `json:"_meta"`
		Capabilities struct {
			Roots *struct{} `json:"roots"`
		} `json:"capabilities"`
	} `json:"params"`
}

// name returns the value of the header Mcp-Name.
func (m *message) name() string {
	switch m.Method {
	case "tools/call", "prompts/get":
		return m.Params.Name
	case "resources/read":
		return m.Params.URI
	case "tasks/get", "tasks/update", "tasks/cancel":
		return m.Params.TaskID
	}
	return ""
}

// needsServer reports whether the response depends on data.
func (m *message) needsServer() bool {
	return m.Method == "tools/call" || m.Method == "resources/read" || strings.HasPrefix(m.Method, "tasks/")
}

// take forwards one line. If the line is the first request of a session, the method waits for the
// response, because the following requests depend on it. For any other line, it does not wait for
// the response.
func (b *bridging) take(ctx context.Context, line []byte) {
	if len(bytes.TrimSpace(line)) == 0 {
		return
	}
	var m message
	if err := json.Unmarshal(line, &m); err != nil {
		b.fail(&message{ID: json.RawMessage("null")}, fmt.Errorf("the line is not a message: %w", err))
		return
	}
	if string(m.ID) == rootsID && m.Method == "" {
		select {
		case b.roots <- line:
		default: // a second response
		}
		return
	}
	if m.Method == "notifications/cancelled" {
		b.mu.Lock()
		if cancel := b.under[string(m.Params.RequestID)]; cancel != nil {
			cancel()
		}
		b.mu.Unlock()
		return
	}
	select {
	case b.places <- struct{}{}:
	case <-ctx.Done():
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	if m.ID != nil {
		b.mu.Lock()
		b.under[string(m.ID)] = cancel
		b.mu.Unlock()
	}
	pass := func() {
		err := service.Try(b.Logger, func() error { return b.answer(ctx, &m, line) })
		if err != nil && ctx.Err() == nil {
			b.fail(&m, err)
		}
		cancel()
		b.mu.Lock()
		delete(b.under, string(m.ID))
		b.mu.Unlock()
		<-b.places
	}
	if m.Method == "initialize" {
		b.hasRoots.Store(m.Params.Capabilities.Roots != nil)
		pass()
		return
	}
	b.running.Go(pass)
}

// answer writes the response to a message.
func (b *bridging) answer(ctx context.Context, m *message, line []byte) error {
	var unreachable error
	if m.needsServer() {
		if unreachable = b.Broken; unreachable == nil {
			setup := b.Setup
			setup.Project = b.askProject()
			endpoint := strings.TrimRight(b.URL, "/") + "/mcp?" + setup.query()
			unreachable = b.pass(ctx, m, line, endpoint, redirect.Guarded(b.Client).Do)
		}
		if unreachable == nil || ctx.Err() != nil {
			return nil
		}
		if errors.Is(unreachable, io.EOF) || errors.Is(unreachable, syscall.ECONNRESET) || errors.Is(unreachable, syscall.EPIPE) {
			unreachable = errors.New("the connection broke, so the call may or may not have taken effect")
		} else if failed, ok := errors.AsType[*url.Error](unreachable); ok {
			unreachable = failed.Err // without the URL and its query
		}
		unreachable = fmt.Errorf("%w: %w", errUnreachable, unreachable)
		if m.Method != "tools/call" {
			return unreachable
		}
	}
	lists := Setup{Tools: b.Setup.Tools}
	return b.pass(ctx, m, line, "http://localhost/mcp?"+lists.query(), func(r *http.Request) (*http.Response, error) {
		w := &recorder{header: http.Header{}, status: http.StatusOK}
		b.front.serve(w, r, &visit{unreachable: unreachable})
		return &http.Response{StatusCode: w.status, Status: http.StatusText(w.status), Header: w.header, Body: io.NopCloser(&w.body)}, nil
	})
}

const rootsID = `"vectord-roots"`

// askProject returns the Setup.Project.
func (b *bridging) askProject() string {
	if b.ProjectOf == nil || !b.hasRoots.Load() {
		return b.Setup.Project
	}
	b.asked.Do(func() {
		_ = b.write([]byte(`{"jsonrpc":"2.0","id":` + rootsID + `,"method":"roots/list"}`)) // then no response comes
		select {
		case line := <-b.roots:
			var response struct {
				Result struct{ Roots []struct{ URI string } }
			}
			if json.Unmarshal(line, &response) != nil || len(response.Result.Roots) == 0 {
				return
			}
			if root, err := url.Parse(response.Result.Roots[0].URI); err == nil && root.Scheme == "file" {
				b.project = b.ProjectOf(root.Path)
			}
		case <-time.After(rootsWithin):
		}
	})
	return cmp.Or(b.project, b.Setup.Project)
}

// pass sends a message to an endpoint and writes the response.
func (b *bridging) pass(ctx context.Context, m *message, line []byte, endpoint string, send func(*http.Request) (*http.Response, error)) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, endpoint, bytes.NewReader(line))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Accept", "application/json, text/event-stream")
	if b.Key != "" {
		req.Header.Set("Api-Key", b.Key)
	}
	b.mu.Lock()
	revision := b.revision
	b.mu.Unlock()
	if own, ok := m.Params.Meta[sdk.MetaKeyProtocolVersion]; ok && json.Unmarshal(own, &revision) != nil {
		return errors.New("the revision of the protocol is not a string")
	}
	if revision != "" {
		req.Header.Set("MCP-Protocol-Version", revision)
	}
	if m.Method != "" {
		req.Header.Set("Mcp-Method", m.Method)
	}
	if name := m.name(); name != "" {
		req.Header.Set("Mcp-Name", name)
	}
	resp, err := send(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if kind, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type")); kind == "text/event-stream" {
		return b.passEvents(resp.Body)
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	var response struct {
		JSONRPC string `json:"jsonrpc"`
		Result  struct {
			ProtocolVersion string `json:"protocolVersion"`
		} `json:"result"`
	}
	isResponse := json.Unmarshal(body, &response) == nil && response.JSONRPC != "" || bytes.HasPrefix(body, []byte("["))
	switch {
	case isResponse:
		if m.Method == "initialize" {
			b.mu.Lock()
			b.revision = response.Result.ProtocolVersion
			b.mu.Unlock()
		}
		return b.write(body)
	case resp.StatusCode/100 != 2:
		return fmt.Errorf("the server answers %s: %s", resp.Status, bytes.TrimSpace(body))
	case len(bytes.TrimSpace(body)) > 0:
		return fmt.Errorf("the server's response is not a message: %.200s", body)
	}
	return nil
}

// passEvents writes the messages of an event stream.
func (b *bridging) passEvents(body io.Reader) error {
	scanner := bufio.NewScanner(body)
	scanner.Buffer(nil, MaxMessageBytes)
	for scanner.Scan() {
		if data, ok := bytes.CutPrefix(scanner.Bytes(), []byte("data:")); ok {
			if err := b.write(data); err != nil {
				return err
			}
		}
	}
	return scanner.Err()
}

// write writes a message on one line.
func (b *bridging) write(text []byte) error {
	var line bytes.Buffer
	if err := json.Compact(&line, text); err != nil {
		return fmt.Errorf("the server's response is not a message: %w", err)
	}
	line.WriteByte('\n')
	b.mu.Lock()
	defer b.mu.Unlock()
	_, err := b.out.Write(line.Bytes())
	return err
}

// fail answers a request with an error. Errors of notifications are only logged.
func (b *bridging) fail(m *message, err error) {
	if m.ID == nil {
		b.Logger.Warn("a notification was not passed on", "method", m.Method, "error", err)
		return
	}
	type rpcError struct {
		Code    int    `json:"code"`
		Message string `json:"message"`
	}
	text, failed := json.Marshal(struct {
		JSONRPC string          `json:"jsonrpc"`
		ID      json.RawMessage `json:"id"`
		Error   rpcError        `json:"error"`
	}{"2.0", m.ID, rpcError{codeServerError, err.Error()}})
	if failed == nil {
		failed = b.write(text)
	}
	if failed != nil {
		b.Logger.Error("a response was not written", "error", failed)
	}
}
