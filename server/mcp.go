package server

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/url"
	"slices"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/reqctx"
)

// MCPHandler answers requests to the endpoint of MCP's streamable HTTP transport. It is like
// http.Handler, but has two more parameters: the caller, and the scheduler of the team in the path.
// The scheduler is nil if the path names no team, or if the tool is for a collection. w does not
// support streaming. The context of r ends at the request's deadline.
type MCPHandler func(w http.ResponseWriter, r *http.Request, caller auth.Caller, team Scheduler)

// mcpPath is the path of MCP. It also exists below teamPath for each team. Each tool checks the
// permission that it needs, so the route admits every caller who has any permission.
const mcpPath = "/mcp"

// mcpResponseFactor is like responseFactor. A response of a tool contains its JSON twice, once as a
// text.
const mcpResponseFactor = 2 * responseFactor

// mcpAPI serves the endpoint of MCP.
type mcpAPI struct {
	handler    MCPHandler // nil: the route does not exist
	schedulers *schedulers
	cluster    mcpCluster // nil: standalone
}

type mcpCluster interface {
	Forwarder
	Current(ctx context.Context) error
}

func (a *mcpAPI) routes() []route {
	return []route{
		{"POST", mcpPath, permissionRead, scopeChecked, a.routeMCP},
	}
}

// routeMCP forwards the request to a leader. The tools for tasks need the leader of the team in the
// path. The tools for collections need the leader of the cluster, because only one node may decide
// about duplicates and count the uses of memories.
func (a *mcpAPI) routeMCP(r *request) error {
	if r.params.hasTeam() {
		body, err := r.body.readToDecode(quota.UntypedBytes)
		if err != nil {
			return err
		}
		if bytes.HasPrefix(bytes.TrimSpace(body), []byte("[")) { // its calls may need different nodes
			return api.Errorf(api.KindUnsupported, "the endpoint of a team takes no batches: send each call alone")
		}
		if !jsontext.Value(body).IsValid(lenientUTF8) { // the handler might read it in another way
			return api.Errorf(api.KindInvalid, "the message is not one JSON value, or has a key twice")
		}
		if !namesCollection(body) {
			return a.schedulers.byTeam(r, a.serveMCP, a.schedulers.passRequest)
		}
		if _, err := a.schedulers.team(r); err != nil {
			return err
		}
		r.caller.In("") // the handler has the cluster's tasks, for which rights in the team do not count
	}
	return byLeader(a.cluster, a.serveMCP)(r)
}

// lenientUTF8 accepts half of a surrogate pair, as the handler does. JavaScript sends one if it has
// cut a text in the middle of a character.
var lenientUTF8 = jsontext.AllowInvalidUTF8(true)

// toolsOfCollections are the tools of MCP whose argument "collection" has a default.
var toolsOfCollections = []string{"remember", "recall", "forget", "add_document", "search_documents", "read_document"}

// namesCollection reports whether a message of MCP calls one of these tools, or one with the
// argument "collection", which the tools for tasks refuse. Like the handler, it heeds the case of
// keys.
func namesCollection(message []byte) bool {
	var call struct {
		Method string `json:"method"`
		Params struct {
			Name      string `json:"name"`
			Arguments struct {
				Collection string `json:"collection"`
			} `json:"arguments"`
		} `json:"params"`
	}
	err := jsonv2.Unmarshal(message, &call, lenientUTF8)
	return err == nil && call.Method == "tools/call" &&
		(call.Params.Arguments.Collection != "" || slices.Contains(toolsOfCollections, call.Params.Name))
}

func (a *mcpAPI) serveMCP(r *request) error {
	if a.handler == nil {
		return notFound(r)
	}
	if c := a.cluster; c != nil && r.params.consistency != readStale {
		if err := r.await(c.Current); err != nil {
			return err
		}
	}
	body, err := r.body.readToDecode(quota.UntypedBytes)
	if err != nil {
		return err
	}
	h := make(http.Header, r.http.Request.Header.Len())
	for name, value := range r.http.Request.Header.All() {
		h.Add(string(name), string(value))
	}
	h.Del(fasthttp.HeaderContentEncoding) // already decoded
	in := &http.Request{Method: http.MethodPost, URL: &url.URL{Path: mcpPath, RawQuery: string(r.http.URI().QueryString())},
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: h,
		Host: string(r.http.Host()), Body: io.NopCloser(bytes.NewReader(body)), ContentLength: int64(len(body)), RemoteAddr: r.address()}
	w := &mcpResponse{header: http.Header{}, body: r.out[:0]}
	ctx, cancel, err := r.startWaiting(r.ctx) // many tools wait
	if err != nil {
		return err
	}
	defer cancel()
	defer context.AfterFunc(r.serving, cancel)() // ends all waits when the server shuts down
	ctx = reqctx.WithResponseBudget(ctx, func(bytes int) error { return r.reserved.takeResponse(mcpResponseFactor * bytes) })
	a.handler(w, in.WithContext(ctx), r.caller, r.scheduler)
	if w.status == 0 {
		if r.serving.Err() != nil {
			return api.Errorf(api.KindClosed, "the server is shutting down")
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

// mcpResponse is an http.ResponseWriter that stores the response.
type mcpResponse struct {
	header http.Header
	status int // 0: no response yet
	body   []byte
}

func (w *mcpResponse) Header() http.Header { return w.header }

func (w *mcpResponse) WriteHeader(status int) {
	if w.status == 0 {
		w.status = status
	}
}

func (w *mcpResponse) Write(b []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	w.body = append(w.body, b...)
	return len(b), nil
}

// Flush implements http.Flusher. It does nothing, because the response is sent as a whole.
func (w *mcpResponse) Flush() {}
