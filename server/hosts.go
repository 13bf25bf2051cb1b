package server

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
)

// A server without a key obeys every request that reaches it. An attacker can use DNS rebinding to
// send such requests from a victim's browser: the attacker's domain first resolves to the
// attacker's page and then to the server's address. The browser treats both as one site and lets
// the page read every response. Only the header Host reveals the attack, because it contains the
// attacker's domain and the page cannot change it. So a server without a key accepts only host
// names that no attacker can own.

// checkHost refuses a request if an attacker could own the host name that it was sent to. It
// accepts requests without a Host, because browsers always send one.
func (g *guard) checkHost(h *fasthttp.RequestHeader) error {
	host := string(h.Host())
	if g.hasKey || host == "" || acceptedHost(host, g.hosts) {
		return nil
	}
	return &refusal{status: fasthttp.StatusForbidden, reason: reasonForbidden,
		text: "Forbidden: a server without a key does not accept the host " + api.Excerpt(host) +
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

// acceptedHost reports whether the value of a Host header is a name that no attacker can own, or
// one of the listed names, which are in lower case.
func acceptedHost(host string, listed []string) bool {
	name := withoutPort(host)
	return isPrivateHost(name) || slices.Contains(listed, strings.TrimSuffix(name, "."))
}

// privateDomains are domains that public DNS does not resolve.
var privateDomains = []string{
	"localhost", // RFC 6761
	"test",      // RFC 6761
	"local",     // RFC 6762; also cluster.local of Kubernetes
	"internal",  // reserved by ICANN for private use
	"home.arpa", // RFC 8375
	"lan",       // used by many routers; not in the root zone
	"svc",       // services of Kubernetes without the cluster's domain; not in the root zone
}

// isPrivateHost reports whether a host, without a port, is an IP address or a name that public DNS
// does not resolve.
func isPrivateHost(host string) bool {
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	name := strings.TrimSuffix(host, ".")
	top := name[strings.LastIndexByte(name, '.')+1:]
	if top == name {
		return true // a name without a dot belongs to this machine, a container or the local network
	}
	if strings.ContainsAny(top, "0123456789-_") && !strings.HasPrefix(top, "xn--") {
		return true // no top-level domain contains these; examples are 127.1, and vectord.team-a in Kubernetes
	}
	return slices.ContainsFunc(privateDomains, func(domain string) bool { return strings.HasSuffix(name, "."+domain) })
}

// withoutPort returns the host of a Host header in lower case, without the port and brackets.
func withoutPort(host string) string {
	host = strings.ToLower(host)
	if name, _, err := net.SplitHostPort(host); err == nil {
		return name
	}
	return strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
}
