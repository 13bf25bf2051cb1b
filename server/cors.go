package server

import (
	"slices"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
)

// A browser names the origin of the page that sends a cross-site request in the header Origin. Some
// of these requests, such as a POST of text, are sent without a preflight. A server without a key
// would execute them, so any page on the web could write to a server that its visitor runs locally.
// Therefore a request with an Origin is refused unless the origin is allowed or is the server's
// own.
//
// A proxy may change the header Host, so that the server cannot recognize its own origin. Then it
// trusts the header Sec-Fetch-Site, in which the browser compares the two. No page can set it.

// anyOrigin stands for every origin in Options.CORSOrigins.
const anyOrigin = "*"

// preflightSeconds is how long a browser may cache the response to a preflight request.
const preflightSeconds = "600"

// exposedHeaders are the headers of a response that pages of other origins may read.
const exposedHeaders = fasthttp.HeaderRetryAfter + ", " + fasthttp.HeaderETag

func (g *guard) mayCross(origin string) bool {
	return slices.Contains(g.origins, anyOrigin) || slices.Contains(g.origins, origin)
}

// checkOrigin refuses requests that come from pages of other sites.
func (g *guard) checkOrigin(h *fasthttp.RequestHeader) error {
	origin := h.Peek(fasthttp.HeaderOrigin)
	if len(origin) == 0 || g.mayCross(string(origin)) || isOwnOrigin(string(origin), string(h.Host())) ||
		string(h.Peek("Sec-Fetch-Site")) == "same-origin" {
		return nil
	}
	return &refusal{status: fasthttp.StatusForbidden, reason: reasonForbidden,
		text: "Forbidden: requests by pages of " + api.Excerpt(origin) +
			" are not allowed; the server's --cors lists the allowed origins"}
}

// isPreflight reports whether this is a CORS preflight request.
func isPreflight(ctx *fasthttp.RequestCtx) bool {
	return ctx.IsOptions() && len(ctx.Request.Header.Peek(fasthttp.HeaderAccessControlRequestMethod)) > 0
}

// allowPreflight allows every method and header: the key decides what a request may do.
func allowPreflight(ctx *fasthttp.RequestCtx) {
	h := &ctx.Response.Header
	h.SetBytesV(fasthttp.HeaderAccessControlAllowMethods,
		ctx.Request.Header.Peek(fasthttp.HeaderAccessControlRequestMethod))
	h.SetBytesV(fasthttp.HeaderAccessControlAllowHeaders,
		ctx.Request.Header.Peek(fasthttp.HeaderAccessControlRequestHeaders))
	h.Set(fasthttp.HeaderAccessControlMaxAge, preflightSeconds)
	ctx.SetStatusCode(fasthttp.StatusNoContent)
}

// allowOrigin lets the page that sent the request read the response.
func allowOrigin(response *fasthttp.Response, origin string) {
	response.Header.Set(fasthttp.HeaderAccessControlAllowOrigin, origin)
	response.Header.Set(fasthttp.HeaderAccessControlExposeHeaders, exposedHeaders)
	response.Header.Add(fasthttp.HeaderVary, fasthttp.HeaderOrigin)
}
