package server

import (
	"bytes"
	"net/netip"
	"net/url"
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
//
// The request for an image, a script or a link has no Origin. The page cannot read the response,
// but the server would still do the work, such as a whole backup. Here too, Sec-Fetch-Site says who
// has caused the request. Browsers send it only over HTTPS and to the usual names of their own
// machine. Elsewhere there is only the header Referer, which a page can suppress.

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

// checkSite refuses a request without an Origin if a page of another site has caused it. Another
// port of the same host counts as another site.
func (g *guard) checkSite(h *fasthttp.RequestHeader) error {
	if len(h.Peek(fasthttp.HeaderOrigin)) > 0 { // checkOrigin decides
		return nil
	}
	page := refererOrigin(h)
	if g.mayCross(page) {
		return nil
	}

	var foreign bool
	switch string(h.Peek("Sec-Fetch-Site")) {
	case "same-origin":
	case "none": // the user has typed the address, unless the browser loads it in advance
		foreign = len(h.Peek("Sec-Purpose")) > 0
	case "":
		fromOtherPage := page != "" && !isOwnOrigin(page, string(h.Host()))
		foreign = !g.hasKey && (fromOtherPage || avoidsFetchSite(h))
	default:
		foreign = true
	}
	if !foreign {
		return nil
	}
	return &refusal{status: fasthttp.StatusForbidden, reason: reasonForbidden,
		text: "Forbidden: links and images on pages of other sites are not allowed; type the address yourself, " +
			"with localhost for this machine, or add the page's origin to the server's --cors"}
}

// refererOrigin returns the origin in the header Referer, or "" if there is none.
func refererOrigin(h *fasthttp.RequestHeader) string {
	referer := h.Peek(fasthttp.HeaderReferer)
	if len(referer) == 0 {
		return ""
	}
	u, err := url.Parse(string(referer))
	if err != nil {
		return ""
	}
	return u.Scheme + "://" + u.Host
}

// avoidsFetchSite reports whether a browser has used an address such as 0.0.0.0, which leads to its
// own machine, but gets no Sec-Fetch-Site.
func avoidsFetchSite(h *fasthttp.RequestHeader) bool {
	if !bytes.HasPrefix(h.UserAgent(), []byte("Mozilla/")) {
		return false
	}
	address, err := netip.ParseAddr(withoutPort(string(h.Host())))
	return err == nil && (address.IsUnspecified() || address.Is4In6())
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
