package server

import (
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/server/hosts"
)

// checkHost refuses a request if an attacker could own the host name that it was sent to. It
// accepts requests without a Host, because browsers always send one.
func (s *Server) checkHost(h *fasthttp.RequestHeader) error {
	host := string(h.Host())
	if s.hasKey || host == "" || hosts.Accepted(host, s.options.Hosts) {
		return nil
	}
	return &refusal{status: fasthttp.StatusForbidden, reason: reasonForbidden,
		text: "Forbidden: a server without a key does not accept the host " + vectord.Excerpt(host) +
			"; give the server a key, or add the host to its --hosts"}
}

// isOwnOrigin reports whether a request comes from a page of this server. It ignores the scheme,
// which differs if a proxy terminates TLS.
func isOwnOrigin(origin, host string) bool {
	name, ok := strings.CutPrefix(origin, "https://")
	if !ok {
		name, ok = strings.CutPrefix(origin, "http://")
	}
	return ok && host != "" && strings.EqualFold(name, host)
}
