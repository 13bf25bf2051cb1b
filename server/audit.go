package server

import (
	"log/slog"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/internal/auth"
)

// audit logs who has called a route that deletes or reconfigures something. The permission in the
// route table decides which routes these are. A forwarded request is logged by both nodes.
func audit(log *slog.Logger, r *request) {
	if !r.permitted || !r.route.needs.Audited() {
		return
	}
	a := auth.Action{Protocol: "http", Operation: r.route.method + " " + string(r.http.RequestURI()),
		Collection: r.collection, Address: r.address(), Outcome: r.http.Response.StatusCode(),
		ForwardedFor: string(r.http.Request.Header.Peek(fasthttp.HeaderXForwardedFor))}
	// Only these bodies name the object of the change. Others may contain secrets.
	switch r.route.path[strings.LastIndexByte(r.route.path, '/')+1:] {
	case "aliases", "cluster", "leader", "move", "index":
		if r.body.complete {
			a.Details = string(r.body.buffer[:min(len(r.body.buffer), auth.AuditedBytesMax)])
		}
	}
	r.caller.Audit(log, a)
}
