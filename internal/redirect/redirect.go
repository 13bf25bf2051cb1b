// Package redirect keeps an HTTP client from sending its key to a server that its user has not
// named.
//
// By default, net/http follows a redirect to any host. It removes the header Authorization, but not
// others such as Api-Key, and it sends the body again.
package redirect

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// hopsMax limits the redirects of one request.
const hopsMax = 3

// ErrRefused is wrapped by the errors of Check.
var ErrRefused = errors.New("a redirect is refused")

// Check is a function for http.Client.CheckRedirect. It allows only redirects that repeat the same
// request at the same server.
func Check(next *http.Request, via []*http.Request) error {
	first := via[0]
	switch {
	case !SameServer(first.URL, next.URL):
		return fmt.Errorf("%w: to another host, %s://%s", ErrRefused, next.URL.Scheme, next.URL.Host)
	case next.Method != first.Method:
		return fmt.Errorf("%w: it turns %s into %s", ErrRefused, first.Method, next.Method)
	case len(via) > hopsMax:
		return fmt.Errorf("%w: more than %d in a row", ErrRefused, hopsMax)
	}
	return nil
}

// SameServer reports whether two URLs have the same scheme, host and port.
func SameServer(a, b *url.URL) bool {
	return a.Scheme == b.Scheme && strings.EqualFold(a.Host, b.Host)
}

// Guarded returns a copy of c that follows a redirect only if both Check and c allow it. The copy
// shares the connections of c.
func Guarded(c *http.Client) *http.Client {
	guarded := *c
	guarded.CheckRedirect = func(next *http.Request, via []*http.Request) error {
		if err := Check(next, via); err != nil {
			return err
		}
		if c.CheckRedirect == nil {
			return nil
		}
		return c.CheckRedirect(next, via)
	}
	return &guarded
}
