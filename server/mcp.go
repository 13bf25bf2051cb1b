package server

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/url"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/access"
	"github.com/vectord/vectord/internal/decoded"
	"github.com/vectord/vectord/internal/requests"
)

// MCPHandler answers requests to the endpoint of MCP's streamable HTTP transport. It is like
// http.Handler, but has two more parameters: the caller, and the scheduler of the team in the path.
// The scheduler is nil if the path names no team. w does not support streaming. The context of r
// ends at the request's deadline.
type MCPHandler func(w http.ResponseWriter, r *http.Request, caller access.Caller, team Scheduler)

// mcpPath is the path of MCP. It also exists below teamPath for each team. Each tool checks the
// permission that it needs, so the route admits every caller who has any permission.
const mcpPath = "/mcp"

// mcpAnswerFactor is like answerFactor. An answer of a tool contains its JSON twice, once as a
// text.
const mcpAnswerFactor = 2 * answerFactor

// routeMCP forwards the request to a leader, because MCP tools may access tasks. That is the leader
// of the team in the path, or of the cluster if the path names no team.
func routeMCP(s *Server, r *request) error {
	if r.ofTeam() {
		return s.byTeam(r, (*Server).serveMCP, (*Server).passRequest)
	}
	return byLeader((*Server).serveMCP)(s, r)
}

func (s *Server) serveMCP(r *request) error {
	if s.options.MCP == nil {
		return s.notFound(r)
	}
	if c := s.options.Cluster; c != nil && r.consistency != readStale {
		if err := r.await(c.Current); err != nil {
			return err
		}
	}
	body, err := r.bodyToDecode(decoded.Untyped)
	if err != nil {
		return err
	}
	h := make(http.Header, r.http.Request.Header.Len())
	for name, value := range r.http.Request.Header.All() {
		h.Add(string(name), string(value))
	}
	h.Del(fasthttp.HeaderContentEncoding) // already decoded
	in := &http.Request{Method: http.MethodPost, URL: &url.URL{Path: mcpPath}, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: h,
		Host: string(r.http.Host()), Body: io.NopCloser(bytes.NewReader(body)), ContentLength: int64(len(body)), RemoteAddr: r.address()}
	w := &mcpAnswer{header: http.Header{}, body: r.out[:0]}
	ctx, cancel, err := r.startWaiting(r.ctx) // many tools wait
	if err != nil {
		return err
	}
	defer cancel()
	defer context.AfterFunc(s.serving, cancel)() // ends all waits when the server shuts down
	ctx = requests.WithAnswerBudget(ctx, func(bytes int) error { return r.takeForAnswer(mcpAnswerFactor * bytes) })
	s.options.MCP(w, in.WithContext(ctx), r.caller, r.tasks)
	if w.status == 0 {
		if s.serving.Err() != nil {
			return vectord.Errorf(vectord.KindClosed, "the server is shutting down")
		}
		return context.DeadlineExceeded
	}

	r.bare, r.out = true, w.body
	response := &r.http.Response
	response.SetStatusCode(w.status)
	for name, values := range w.header {
		if name != "Connection" { // fasthttp sets it
			response.Header.Set(name, values[0])
		}
	}
	return nil
}

// mcpAnswer is an http.ResponseWriter that stores the answer.
type mcpAnswer struct {
	header http.Header
	status int // 0: no answer yet
	body   []byte
}

func (w *mcpAnswer) Header() http.Header { return w.header }

func (w *mcpAnswer) WriteHeader(status int) {
	if w.status == 0 {
		w.status = status
	}
}

func (w *mcpAnswer) Write(b []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	w.body = append(w.body, b...)
	return len(b), nil
}

// Flush implements http.Flusher. It does nothing, because the answer is sent as a whole.
func (w *mcpAnswer) Flush() {}
