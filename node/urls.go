package node

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// allowedURLs are the URLs to which the operator lets the node send requests on behalf of clients.
type allowedURLs []*url.URL

// parseAllowed parses allowed URLs. Errors begin with what, which names the purpose
// of the URLs.
func parseAllowed(what string, texts []string) (allowed allowedURLs, err error) {
	for _, text := range texts {
		u, err := url.Parse(text)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil ||
			u.RawQuery != "" || u.Fragment != "" || !plainPath(u.Path) {
			return nil, fmt.Errorf("%s URL %q: expected http:// or https://, a host and perhaps a path", what, text)
		}
		allowed = append(allowed, u)
	}
	return allowed, nil
}

// plainPath reports whether a path has no parts, like .., that lead elsewhere.
func plainPath(path string) bool {
	return !strings.ContainsAny(path, "\\%") && !slices.ContainsFunc(strings.Split(path, "/"), func(part string) bool {
		return part == "." || part == ".."
	})
}

// allow reports whether a URL begins with one of the allowed ones: it has the same scheme and host,
// and a path that is the allowed one or below it.
func (a allowedURLs) allow(u *url.URL) bool {
	return u.User == nil && plainPath(u.Path) && slices.ContainsFunc(a, func(to *url.URL) bool {
		below := strings.HasPrefix(u.Path, strings.TrimSuffix(to.Path, "/")+"/") || u.Path == to.Path
		return u.Scheme == to.Scheme && strings.EqualFold(u.Host, to.Host) && below
	})
}
