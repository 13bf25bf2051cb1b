package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime/debug"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/access"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/requests"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/wire"
	"github.com/vectord/vectord/server/coding"
	"github.com/vectord/vectord/server/connection"
)

// request is one request that the server processes. It belongs to the goroutine that serves it.
type request struct {
	server *Server
	route  *route
	http   *fasthttp.RequestCtx
	start  time.Time
	ctx    context.Context // ends with the request's deadline
	cancel func()          // ends ctx

	caller         access.Caller // the zero value if the route is open
	permitted      bool          // the caller has the permission that the route needs
	collection     string        // {name} in the path; can be an alias only if the caller has the same permission for all collections
	team           string        // {team} in the path
	wait           bool
	idempotencyKey string
	timeoutSeconds int // requested by the client; 0: none
	consistency    consistency
	maxLag         time.Duration   // of a bounded read
	missingAllowed bool            // the answer may lack shards that do not respond
	missing        func() []int    // returns the shards that did not respond
	entries        func() []uint64 // returns the entries that the request has written to a ledger; nil: there is no ledger
	tasks          Scheduler       // scheduler of the cluster, or of the team in the path, within the caller's permissions; set on task routes
	tasksDone      func()          // releases the scheduler in tasks; nil if not needed

	out  []byte // the answer; handlers append the value of "result"
	bare bool   // the answer is sent without the envelope

	denied  error  // why the token has ended during a wait; may be read when the wait is done
	unwatch func() // stops the check that endWithClient has started; nil if there is none

	waiting  bool   // the request counts as waiting, not as being served
	shared   bool   // it counts in the caller's share of the requests being served
	counted  bool   // it also counts in the server's waiters
	waitsAs  uint64 // the client's key in the waiters; valid if counted is set
	streamed bool   // the handler has passed the answer to fasthttp itself

	writeShare int // bytes of the body in the caller's share of the bodies of writes

	bodyRead bool
	buffer   []byte       // holds the body
	reserved int          // bytes reserved for the body in the server's budget
	writing  int          // the part of reserved that counts toward the limit on writes
	answer   atomic.Int64 // bytes reserved for the answer in the server's budget
	splits   bool         // fail with errSplit if the answer exceeds wholeBytes
}

// handle is fasthttp's request handler. It serves the files of the console. For all other requests,
// it brings the path into the form of the routes, answers CORS requests and calls the router.
func (s *Server) handle(ctx *fasthttp.RequestCtx) {
	if client := conns.Of(ctx.Conn()); client != nil {
		client.Busy()
		defer client.Idle() // a stranger does not keep its place by reading the answer slowly
		if client.Spare() {
			ctx.SetConnectionClose()
		}
	}
	// The router refuses a foreign host, also for a path that is no route.
	if s.checkHost(&ctx.Request.Header) == nil && s.dashboard.Serve(ctx) {
		return
	}
	cleanPath(&ctx.Request)
	origin := string(ctx.Request.Header.Peek(fasthttp.HeaderOrigin))
	if origin != "" && s.mayCross(origin) {
		if isPreflight(ctx) {
			answerPreflight(ctx)
		} else {
			s.router.Handler(ctx)
		}
		allowOrigin(&ctx.Response, origin)
		return
	}
	s.router.Handler(ctx)
}

// cleanPath brings the path of a request into the form of the routes. It reduces several slashes at
// the start to one, and removes slashes at the end. In the name of a flag to evaluate, it encodes
// slashes, because most clients for feature flags do not.
func cleanPath(r *fasthttp.Request) {
	if target := r.Header.RequestURI(); bytes.HasPrefix(target, []byte("//")) { // otherwise the URI would begin with a host
		r.SetRequestURIBytes(append([]byte("/"), bytes.TrimLeft(target, "/")...))
	}
	uri := r.URI()
	path := uri.PathOriginal()
	target := append([]byte{}, path...)
	if len(target) > 1 {
		target = append([]byte("/"), bytes.Trim(target, "/")...)
	}
	if flag, ok := bytes.CutPrefix(target, []byte(evaluationPath+"/")); ok {
		target = append([]byte(evaluationPath+"/"), bytes.ReplaceAll(flag, []byte("/"), []byte("%2F"))...)
	}
	if bytes.Equal(target, path) {
		return
	}
	if query := uri.QueryString(); len(query) > 0 {
		target = append(append(target, '?'), query...)
	}
	r.SetRequestURIBytes(target)
}

// headerReceived adds refusedHeader to a request whose body it has cut off, so that the handler
// refuses the request. If a client itself sends this header, the handler refuses only that client's
// request, which does no harm.
const refusedHeader = "Vectord-Body-Refused"

// The values of refusedHeader: why the body was cut off.
const (
	refusedForSize       = "size"
	refusedForCredential = "credential"
)

// headerReceived runs before any of the body is read. If the request has no valid key or token, or
// if its body is too large, headerReceived makes fasthttp treat it as a request without a body. The
// handler then refuses the request and reports the reason.
//
// If both reasons apply, the handler reports the invalid key or token. The connection cannot be
// reused, because the body is still on the wire. A body that is admitted gets RequestTimeout
// instead of the shorter timeout of the header.
//
// The handler checks the permission of the route. Before this check, fasthttp reads at most 8 KiB
// of the body.
func (s *Server) headerReceived(h *fasthttp.RequestHeader) (config fasthttp.RequestConfig) {
	n := h.ContentLength()
	if n == 0 || n == noBody {
		return config
	}
	if int64(n) > s.bodyLimit(h) {
		h.Set(refusedHeader, refusedForSize)
	} else if _, err := s.authorizer.Authenticate(credential(h)); err != nil {
		h.Set(refusedHeader, refusedForCredential)
	} else {
		config.ReadTimeout = s.options.RequestTimeout
		return config
	}
	h.SetContentLength(0)
	h.SetConnectionClose()
	h.Del(fasthttp.HeaderExpect)
	return config
}

// fasthttp's content lengths for a chunked body and for no body.
const (
	chunkedBody = -1
	noBody      = -2
)

// drainable is how much of an unread body fasthttp reads and drops to keep a connection open.
const drainable = 64 << 10

// bodyLeftUnread reports whether a refused request leaves so much unread that its connection must
// be closed.
func bodyLeftUnread(ctx *fasthttp.RequestCtx) bool {
	n := ctx.Request.Header.ContentLength()
	return ctx.Request.Header.ConnectionClose() || n == chunkedBody || n > drainable
}

// serveRoute processes a request from admission to the answer, and records its metrics.
func (s *Server) serveRoute(rt *route, m *routeMetrics, ctx *fasthttp.RequestCtx) {
	start := time.Now()
	s.metrics.inFlight.Inc()
	defer s.metrics.inFlight.Dec()
	traced, end := s.traced(rt, &ctx.Request.Header)
	r := &request{server: s, route: rt, http: ctx, start: start, ctx: traced, out: ctx.Response.SwapBody(nil)[:0]}
	if err := s.admitAndRun(rt, r, start); err != nil {
		s.writeError(r, err, start)
	} else {
		s.writeAnswer(r)
	}
	r.audit()
	r.release()
	status, took := ctx.Response.StatusCode(), time.Since(start)
	m.answered(status, took)
	end(status)
	if s.log.Enabled(ctx, slog.LevelDebug) {
		s.log.Debug("request", "method", rt.method, "route", rt.path, "collection", r.collection, "status", status,
			"took", took, "credential", r.caller.Credential(), "subject", r.caller.Subject())
	}
}

// admitAndRun makes the checks that come before the body is read, in their fixed order, and then
// calls the handler. If the handler panics, the client gets a 500 answer and keeps its connection.
// Other requests are not affected.
func (s *Server) admitAndRun(rt *route, r *request, start time.Time) (err error) {
	defer func() {
		if p := recover(); p != nil {
			s.log.Error("panic in a handler", "method", rt.method, "route", rt.path, "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	if rt.needs != permissionOpen { // probes get an answer even if the server is full
		defer r.leave()
		if conns.Of(r.http.Conn()).Spare() && !rt.alwaysServed() {
			return vectord.Errorf(vectord.KindOverloaded, "more than %d connections at the same time", s.options.MaxConnections)
		}
		if err := r.enter(); err != nil {
			return err
		}
	}
	if err := r.admit(rt); err != nil {
		return err
	}
	if err := r.takeShare(); err != nil {
		return err
	}
	switch string(r.http.Request.Header.Peek(refusedHeader)) {
	case "":
	case refusedForCredential: // the token became valid after the header arrived, when the body was already cut off
		if rt.needs != permissionOpen {
			return vectord.Errorf(vectord.KindOverloaded, "the token has only just become valid, send the request again")
		}
	default:
		return bodyTooLarge(s.bodyLimit(&r.http.Request.Header))
	}
	timeout, err := r.parseQuery()
	if err != nil {
		return err
	}
	if rt.needs == permissionRead {
		r.ctx = admission.WithDelay(r.ctx, connection.Delay(r.http.Conn(), start))
	}
	ctx, cancel := context.WithDeadline(r.ctx, start.Add(timeout))
	r.cancel = cancel
	defer cancel()
	defer func() {
		if r.unwatch != nil {
			r.unwatch()
		}
		if r.denied != nil && !r.streamed { // a stream reports the end itself
			r.out, err = nil, r.denied // r.out may be the value of a state
		}
	}()
	if r.timeoutSeconds > 0 {
		ctx = requests.WithTimeout(ctx, r.timeoutSeconds)
	}
	if r.missingAllowed {
		ctx, r.missing = requests.AllowMissingShards(ctx)
	}
	if s.options.Ledger != nil {
		ctx, r.entries = requests.CollectEntries(ctx)
	}
	r.ctx = requests.WithAnswerBudget(ctx, r.reserveAnswer)
	r.out = append(r.out, `{"result":`...)
	if c := s.options.Cluster; c != nil && rt.needs != permissionOpen {
		if !rt.answersBehind() {
			if err := c.CaughtUp(); err != nil {
				return err
			}
		}
		if answered, err := r.keepUp(c); answered || err != nil {
			return err
		}
		if !r.permitted {
			if err := r.permit(); err != nil {
				return err
			}
		}
	}
	if err := rt.handle(s, r); err != nil || !rt.refusable() {
		return err
	}
	// Many handlers learn the size of their answer only by encoding it.
	if err = r.cover(len(r.out)); err != nil {
		r.out = nil // otherwise the error would keep the large buffer with the connection
	}
	return err
}

// credential returns the key or token of a request, or "" if there is none. A client sends it in
// the header api-key or x-api-key, or as a bearer token. Some clients for feature flags use
// x-api-key.
func credential(h *fasthttp.RequestHeader) string {
	for _, name := range [...]string{"Api-Key", "X-Api-Key"} {
		if key := h.Peek(name); len(key) > 0 {
			return string(key)
		}
	}
	const scheme = "Bearer "
	value := h.Peek(fasthttp.HeaderAuthorization)
	if len(value) > len(scheme) && bytes.EqualFold(value[:len(scheme)], []byte(scheme)) {
		return string(value[len(scheme):])
	}
	return ""
}

// admit authenticates and authorizes the request. It reads only the header and the path.
func (r *request) admit(rt *route) (err error) {
	if err := r.server.checkHost(&r.http.Request.Header); err != nil {
		return err
	}
	if err := r.checkOrigin(); err != nil {
		return err
	}
	if rt.needs == permissionOpen {
		return nil
	}
	a := r.server.authorizer
	if r.caller, err = a.Authenticate(credential(&r.http.Request.Header)); err != nil {
		return err
	}
	if err := r.parsePath(); err != nil {
		return err
	}
	r.caller.In(r.team)
	// The permission for a single collection depends on the aliases, so in a cluster it is checked
	// when this node has the latest ones.
	if r.server.options.Cluster != nil && r.collection != "" && !r.caller.MayEverywhere(rt.needs) {
		return nil
	}
	return r.permit()
}

// permit checks that the caller has the permission that the route needs.
func (r *request) permit() error {
	name, err := r.server.authorizer.Authorize(&r.caller, r.route.needs, r.route.scope, r.collection)
	if err != nil {
		return err
	}
	r.collection, r.permitted = name, true
	conns.Of(r.http.Conn()).Trust(r.caller.Holder())
	return nil
}

// authorize checks the caller's permission for a collection that the body names in addition to the
// collection in the path. It returns the name to use from then on (see
// access.Authorizer.Authorize).
func (r *request) authorize(collection string, needed permission) (name string, err error) {
	return r.server.authorizer.Authorize(&r.caller, needed, scopeCollection, collection)
}

// memories gives access to the memories of the collection in the path, within the caller's
// permissions.
func (r *request) memories() backend.Memories {
	return r.caller.Memories(r.server.engine, r.collection)
}

// call reads the body and decodes it.
func call[T any](r *request, decode func([]byte) (T, error)) (decoded T, err error) {
	body, err := r.bodyToDecode(wire.DecodedBytes)
	if err != nil {
		return decoded, err
	}
	if r.route.readsPoints() {
		r.endWithClient()
	}
	if len(body) >= largeBodyBytes {
		_, leave, err := r.server.options.Gate.Enter(r.ctx, admission.Upload)
		if err != nil {
			return decoded, err
		}
		defer leave()
	}
	return decode(body)
}

// takes returns the handler of a route with a body. The handler decodes the body with the function
// read and passes the result to h.
func takes[T any](read func(body []byte) (T, error), h func(*Server, *request, T) error) handler {
	return func(s *Server, r *request) error {
		body, err := call(r, read)
		if err != nil {
			return err
		}
		return h(s, r, body)
	}
}

// alsoTakes does the same as takes for a route whose path also names something, such as a queue. h
// gets the name and the body.
func alsoTakes[N, T any](read func(body []byte) (T, error), h func(*Server, *request, N, T) error) func(*Server, *request, N) error {
	return func(s *Server, r *request, named N) error {
		return takes(read, func(s *Server, r *request, body T) error { return h(s, r, named, body) })(s, r)
	}
}

// optional makes an absent body mean an empty object.
func optional[T any](read func(body []byte) (T, error)) func(body []byte) (T, error) {
	return func(body []byte) (T, error) {
		if len(body) == 0 {
			body = []byte("{}")
		}
		return read(body)
	}
}

// largeBodyBytes is the size from which a body must wait for Options.Gate before it is decoded.
// Decoding this much takes about a millisecond.
const largeBodyBytes = 64 << 10

// body reads the request's body and decompresses it. The bytes are valid until the request is
// answered.
func (r *request) body() ([]byte, error) { return r.bodyUpTo(r.server.options.MaxBodyBytes) }

// bodyToDecode is like body, but also reserves memory for the decoded form.
func (r *request) bodyToDecode(estimate func(body []byte) int) (body []byte, err error) {
	if body, err = r.body(); err != nil {
		return nil, err
	}
	return body, r.server.options.Memory.TakeDecoded(len(body), estimate(body), r.reserve)
}

// bodyUpTo does the same as body, but with a limit that the route chooses. It may be called twice:
// to forward the request to the leader, and again to handle the request here if this node has
// become the leader.
func (r *request) bodyUpTo(limit int) ([]byte, error) {
	if r.bodyRead {
		if len(r.buffer) > limit {
			return nil, bodyTooLarge(limit)
		}
		return r.buffer, nil
	}
	h := &r.http.Request.Header
	if n := h.ContentLength(); n > limit {
		return nil, bodyTooLarge(limit)
	}
	stream := r.http.RequestBodyStream()
	if stream == nil {
		return nil, nil
	}
	encoding := string(h.ContentEncoding())
	compressed := encoding != "" && encoding != "identity"
	if compressed && !coding.Known(encoding) {
		return nil, vectord.Errorf(vectord.KindUnsupported,
			"Content-Encoding %s is not offered by this server, only gzip, zstd and deflate", vectord.Excerpt(encoding))
	}
	if encoding == "zstd" {
		if err := r.reserve(coding.WindowBytes); err != nil {
			return nil, err
		}
	}
	size := firstBufferBytes
	if n := h.ContentLength(); n > size && !compressed {
		size = n + 1 // one byte more, so that fill reaches the end of the body without a larger buffer
	}
	// A small evaluation is served whatever memory is left. The number of connections limits these.
	if size > firstBufferBytes || !r.route.alwaysServed() {
		if err := r.reserve(size); err != nil {
			return nil, err
		}
	}
	var err error
	if compressed {
		// Limit the input too: an endless stream of empty blocks would never reach the output
		// limit.
		err = coding.Decompress(encoding, io.LimitReader(stream, int64(limit)), func(src io.Reader) (err error) {
			r.buffer, err = r.fill(r.newBuffer(size), src, limit)
			return err
		})
	} else {
		r.buffer, err = r.fill(r.newBuffer(size), stream, limit)
	}
	if err != nil {
		return nil, readError(err, r.server.options.RequestTimeout.String())
	}
	r.bodyRead = true
	return r.buffer, nil
}

// firstBufferBytes is the size of a new buffer.
const firstBufferBytes = 16 << 10

// fill appends all of src to dst. It fails if the result has more than limit bytes.
func (r *request) fill(dst []byte, src io.Reader, limit int) ([]byte, error) {
	for {
		if len(dst) == cap(dst) {
			size := min(2*cap(dst), max(limit+1, cap(dst)+1))
			if err := r.reserve(size - cap(dst)); err != nil {
				return dst, err
			}
			dst = append(make([]byte, 0, size), dst...)
		}
		n, err := src.Read(dst[len(dst):cap(dst)])
		dst = dst[:len(dst)+n]
		switch {
		case len(dst) > limit:
			return dst, bodyTooLarge(limit)
		case err == io.EOF:
			return dst, nil
		case err != nil:
			return dst, err
		}
	}
}

func bodyTooLarge[T int | int64](limit T) error {
	return vectord.Errorf(vectord.KindTooLarge, "the body is larger than %d bytes", limit)
}

// readError converts an error from reading a body into an error for the client.
func readError(err error, timeout string) error {
	var own *vectord.Error
	var network net.Error
	switch {
	case errors.As(err, &own):
		return err
	case errors.As(err, &network) && network.Timeout():
		return vectord.Errorf(vectord.KindTimeout, "the body did not arrive within %s", timeout)
	case coding.Malformed(err) != "":
		return vectord.Errorf(vectord.KindInvalid, "the body is not valid %s: %v", coding.Malformed(err), err)
	}
	return vectord.Errorf(vectord.KindInvalid, "the body could not be read: %v", err)
}

// json appends v to the answer as JSON.
func (r *request) json(v any) error {
	b, err := rest.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode the answer: %w", err)
	}
	r.out = append(r.out, b...)
	return nil
}

// reply answers with v, unless err is set.
func (r *request) reply(v any, err error) error {
	if err != nil {
		return err
	}
	return r.json(v)
}

// done answers with true, unless err is set.
func (r *request) done(err error) error { return r.reply(true, err) }

// text prepares an answer of the given content type, without the envelope.
func (r *request) text(contentType string) {
	r.bare = true
	r.out = r.out[:0]
	r.http.Response.Header.SetContentType(contentType)
}

const (
	jsonContentType = "application/json"
	textContentType = "text/plain; charset=utf-8"
)

// compressFrom is the size in bytes from which answers are compressed, if the client accepts that.
const compressFrom = 1 << 10

// keptAnswerBytes is the largest answer buffer that stays with its connection for the next answer.
const keptAnswerBytes = 256 << 10

// closeEnvelope appends the part of the envelope after the result.
func (r *request) closeEnvelope(dst []byte) []byte {
	if r.missingAllowed {
		missing := r.missing()
		dst = rest.AppendArray(append(dst, `,"missing_shards":`...), len(missing),
			func(dst []byte, i int) []byte { return strconv.AppendInt(dst, int64(missing[i]), 10) })
	}
	if r.entries != nil {
		dst = appendEntries(dst, r.entries())
	}
	dst = append(dst, `,"status":"ok","time":`...)
	return append(strconv.AppendFloat(dst, time.Since(r.start).Seconds(), 'f', 9, 64), '}')
}

// setSession sets the header with the session. It says how much of the log this node had applied
// when it answered, so that the client's next reads are at least as new.
func (r *request) setSession() {
	if c := r.server.options.Cluster; c != nil {
		r.http.Response.Header.Set(sessionHeader, wire.Session{Log: c.LogID(), Index: c.Index()}.String())
	}
}

// writeAnswer closes the envelope and passes the answer to fasthttp.
func (s *Server) writeAnswer(r *request) {
	response := &r.http.Response
	if !r.bare && !r.streamed {
		response.Header.SetContentType(jsonContentType)
		r.out = r.closeEnvelope(r.out)
	}
	setSafeHeaders(response)
	if r.streamed {
		return
	}
	r.setSession()
	body := r.out
	if len(body) >= compressFrom {
		response.Header.Set(fasthttp.HeaderVary, fasthttp.HeaderAcceptEncoding)
		encoding := coding.Accepted(&r.http.Request.Header)
		if encoding != "" && r.cover(2*len(body)) == nil { // the compressed copy needs memory too
			body = coding.Compress(encoding, body)
			response.Header.SetContentEncoding(encoding)
		}
	}
	r.hold(cap(body))
	if cap(body) > keptAnswerBytes {
		response.SetBodyRaw(body)
	} else {
		response.SwapBody(body)
	}
}

// setSafeHeaders tells browsers not to guess the content type, and caches not to store the answer.
func setSafeHeaders(response *fasthttp.Response) {
	response.Header.Set("X-Content-Type-Options", "nosniff")
	response.Header.Set(fasthttp.HeaderCacheControl, "no-store")
}
