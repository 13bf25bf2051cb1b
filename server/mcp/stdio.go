package mcpserver

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"mime"
	"net/http"
	"strings"
	"sync"

	sdk "github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/vectord/vectord/internal/auth"
)

// MaxMessageBytes limits one message over stdin.
const MaxMessageBytes = 32 << 20

// RunStdio reads requests from a stream, one per line, and answers them until the stream or ctx
// ends. The caller has all permissions.
func (s *Server) RunStdio(ctx context.Context, in io.Reader, out io.Writer) error {
	caller, err := s.authorizer.Authenticate("") // without keys, everyone is admitted
	if err != nil {
		return err
	}
	b := &Bridge{URL: "http://localhost", Client: &http.Client{Transport: within{s, caller}}, Logger: s.log}
	return b.Run(ctx, in, out)
}

// within is an http.RoundTripper that passes requests to a server in this process.
type within struct {
	server *Server
	caller auth.Caller
}

// RoundTrip implements http.RoundTripper.
func (w within) RoundTrip(r *http.Request) (*http.Response, error) {
	response := &recorder{header: http.Header{}, status: http.StatusOK}
	w.server.HandleHTTP(response, r, w.caller, nil)
	return &http.Response{StatusCode: response.status, Status: http.StatusText(response.status), Header: response.header,
		Body: io.NopCloser(&response.body), Request: r}, nil
}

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

// Bridge forwards messages from a client's stdin to the endpoint of a running server, and the
// responses back. Its only state is the protocol revision that a client with sessions has
// negotiated.
type Bridge struct {
	URL    string // base URL of the server
	Key    string // API key; empty: none
	Client *http.Client
	Logger *slog.Logger
}

// maxInFlight limits the requests that a Bridge forwards at the same time.
const maxInFlight = 64

// Run forwards each line of the input until the input or ctx ends. It returns when all requests are
// answered.
func (b *Bridge) Run(ctx context.Context, in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := &bridging{Bridge: b, out: out, under: map[string]context.CancelFunc{}, places: make(chan struct{}, maxInFlight)}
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
		Name      string                     `json:"name"`
		URI       string                     `json:"uri"`
		TaskID    string                     `json:"taskId"`
		RequestID json.RawMessage            `json:"requestId"`
		Meta      map[string]json.RawMessage `json:"_meta"`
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
		if err := b.pass(ctx, &m, line); err != nil && ctx.Err() == nil {
			b.fail(&m, err)
		}
		cancel()
		b.mu.Lock()
		delete(b.under, string(m.ID))
		b.mu.Unlock()
		<-b.places
	}
	if m.Method == "initialize" {
		pass()
		return
	}
	b.running.Go(pass)
}

// pass sends a message to the server and writes the response.
func (b *bridging) pass(ctx context.Context, m *message, line []byte) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, strings.TrimRight(b.URL, "/")+"/mcp",
		bytes.NewReader(line))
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
	resp, err := b.Client.Do(req)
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
