package server

import (
	"bytes"
	"log/slog"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/service"
)

// This file has the steps that every request passes. The package comment lists them.

// handle is fasthttp's request handler. It serves the files of the console. For all other requests,
// it brings the path into the form of the routes, answers CORS requests and calls the router.
func (s *Server) handle(ctx *fasthttp.RequestCtx) {
	if client := conns.Of(ctx.Conn()); client != nil {
		client.Busy()
		defer client.Idle() // an unauthenticated client does not keep its connection by reading the response slowly
		if client.Spare() {
			ctx.SetConnectionClose()
		}
	}
	// The router refuses a foreign host, also for a path that is no route.
	if s.guard.checkHost(&ctx.Request.Header) == nil && s.dashboard.Serve(ctx) {
		return
	}
	cleanPath(&ctx.Request)
	origin := string(ctx.Request.Header.Peek(fasthttp.HeaderOrigin))
	if origin != "" && s.guard.mayCross(origin) {
		if isPreflight(ctx) {
			allowPreflight(ctx)
		} else {
			s.router.Handler(ctx)
		}
		allowOrigin(&ctx.Response, origin)
		return
	}
	s.router.Handler(ctx)
}

// serveRoute processes a request from admission to the response, and records its metrics.
func (s *Server) serveRoute(m *routeMetrics, ctx *fasthttp.RequestCtx) {
	s.metrics.inFlight.Inc()
	defer s.metrics.inFlight.Dec()
	rt := m.route
	r := newRequest(s.serving, rt, ctx, s.limiter, s.bodies)
	r.cluster = s.options.Cluster
	r.position = s.position
	var end func(status int)
	r.ctx, end = traced(s.options.Tracer, rt, &ctx.Request.Header)
	if err := service.Try(s.log, func() error { return s.admitAndRun(r) }); err != nil {
		s.writeError(r, err)
	} else {
		r.finish()
	}
	audit(s.log, r)
	r.release()
	status, took := ctx.Response.StatusCode(), time.Since(r.start)
	m.observe(status, took)
	end(status)
	if s.log.Enabled(ctx, slog.LevelDebug) {
		s.log.Debug("request", "method", rt.method, "route", rt.path, "collection", r.collection, "status", status,
			"took", took, "credential", r.caller.Credential(), "subject", r.caller.Subject())
	}
}

// admitAndRun admits the request, gives it its context, and runs it.
func (s *Server) admitAndRun(r *request) (err error) {
	if err := s.admit(r); err != nil {
		return err
	}
	timeout, err := r.params.parse(r.route, r.body.limits.timeFor(&r.http.Request.Header))
	if err != nil {
		return err
	}
	if err := r.readAttempt(); err != nil {
		return err
	}
	r.begin(timeout, s.options.Ledger != nil)
	defer func() {
		if r.attempt != nil {
			r.attempt.succeeded.Store(err == nil)
		}
		r.end()
		if r.denied != nil && !r.streamed { // a stream reports the end itself
			r.out, err = nil, r.denied // r.out may be the value of a state
		}
	}()
	return s.run(r)
}

// admit makes the checks that come before the body is read, in their fixed order.
func (s *Server) admit(r *request) error {
	open := r.route.needs == permissionOpen
	if !open { // probes get a response even if the server is full
		if conns.Of(r.http.Conn()).Spare() && !r.route.alwaysServed() {
			return api.Errorf(api.KindOverloaded, "more than %d connections at the same time", s.options.MaxConnections)
		}
		if err := r.reserved.enter(); err != nil {
			return err
		}
	}
	if err := s.guard.admit(r); err != nil {
		return err
	}
	if err := r.reserved.takeShare(r.caller.Principal()); err != nil {
		return err
	}
	switch string(r.http.Request.Header.Peek(refusedHeader)) {
	case "":
	case refusedForCredential: // the token became valid after the header arrived, when the body was already cut off
		if !open {
			return api.Errorf(api.KindOverloaded, "the token has only just become valid, send the request again")
		}
	default:
		return s.bodies.errTooLarge(s.bodies.of(&r.http.Request.Header))
	}
	return nil
}

// run waits until this node is up to date enough for the request, and calls the handler.
func (s *Server) run(r *request) error {
	if s.barrier != nil && r.route.needs != permissionOpen {
		if answered, err := s.barrier.wait(r, s.runHandler); answered || err != nil {
			return err
		}
	}
	return s.runHandler(r)
}

// runHandler checks the permission if admit has left that, and calls the handler.
func (s *Server) runHandler(r *request) error {
	if !r.permitted && r.route.needs != permissionOpen {
		if err := s.guard.permit(r); err != nil {
			return err
		}
	}

	if r.route.needs > permissionRead {
		if err := r.body.receiveFirst(); err != nil {
			return err
		}
	}
	if !r.route.readsPoints() {
		return r.respond()
	}
	ctx := r.ctx
	return r.reserved.memory.Repeat(ctx, func() error {
		err := r.respond()
		if api.KindOf(err) == api.KindOverloaded {
			r.ctx, r.out = ctx, append([]byte(nil), resultPrefix...) // the buffer no longer counts
		}
		return err
	})
}

// respond calls the handler, and reserves memory for the response that it has encoded.
func (r *request) respond() error {
	if err := r.route.handle(r); err != nil || !r.route.refusable() {
		return err
	}
	// Many handlers learn the size of their response only by encoding it.
	err := r.reserved.cover(len(r.out))
	if err != nil {
		r.out = nil // otherwise the error would keep the large buffer with the connection
	}
	return err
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
	if int64(n) > s.bodies.of(h) {
		h.Set(refusedHeader, refusedForSize)
	} else if _, err := s.guard.authorizer.Authenticate(credential(h)); err != nil {
		h.Set(refusedHeader, refusedForCredential)
	} else {
		config.ReadTimeout = s.bodies.timeFor(h)
		if isDocumentFile(h) {
			config.ReadTimeout = max(config.ReadTimeout, api.DocumentFileTimeout)
		}
		return config
	}
	h.SetContentLength(0)
	h.SetConnectionClose()
	h.Del(fasthttp.HeaderExpect)
	return config
}
