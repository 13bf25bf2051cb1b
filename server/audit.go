package server

import (
	"context"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/internal/access"
)

// audit logs who has called a route that deletes or reconfigures something. The permission in the
// route table decides which routes these are. A forwarded request is logged by both nodes.
func (r *request) audit() {
	if !r.permitted || !r.route.needs.Audited() {
		return
	}
	a := access.Action{Protocol: "http", Operation: r.route.method + " " + string(r.http.RequestURI()),
		Collection: r.collection, Address: r.address(), Outcome: r.http.Response.StatusCode(),
		ForwardedFor: string(r.http.Request.Header.Peek(fasthttp.HeaderXForwardedFor))}
	// Only these bodies name the object of the change. Others may contain secrets.
	switch r.route.path[strings.LastIndexByte(r.route.path, '/')+1:] {
	case "aliases", "cluster", "leader", "move", "index":
		if r.bodyRead {
			a.Details = string(r.buffer[:min(len(r.buffer), access.AuditedBytesMax)])
		}
	}
	r.caller.Audit(r.server.log, a)
}

// wasForwarded reports whether the request comes from another node. Unlike forwardedHeader, a
// client cannot fake that.
func (r *request) wasForwarded() bool {
	_, ok := r.http.UserValue(forwarder{}).(context.Context)
	return ok
}

// address returns the address of the client, also if another node has forwarded its request.
func (r *request) address() string {
	if r.wasForwarded() {
		return string(r.http.Request.Header.Peek(forwardedHeader))
	}
	return r.http.RemoteAddr().String()
}
