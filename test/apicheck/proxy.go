package apicheck

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
)

// capturedBytesMax is the largest body that is checked. Longer ones pass unchecked, and so
// do streams of events.
const capturedBytesMax = 8 << 20

// Proxy returns a handler that forwards requests to a server and checks the responses. If a
// response contradicts a description, the client gets status 500 with the reason instead. The
// function report is also called with the reason, possibly by several goroutines at the same time.
func Proxy(target *url.URL, report func(error), descriptions ...*Description) http.Handler {
	return &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(target)
			p.Out.Host = p.In.Host
			p.Out.Header.Del("Accept-Encoding") // compressed responses could not be checked
			if p.Out.Body != nil {
				kept := &capture{ReadCloser: p.Out.Body}
				p.Out.Body = kept
				p.Out = p.Out.WithContext(context.WithValue(p.Out.Context(), captureKey{}, kept))
			}
		},
		ModifyResponse: func(response *http.Response) error {
			if strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream") {
				return nil // it may never end
			}
			body, err := io.ReadAll(io.LimitReader(response.Body, capturedBytesMax))
			if err != nil {
				return err
			}
			response.Body = struct {
				io.Reader
				io.Closer
			}{io.MultiReader(bytes.NewReader(body), response.Body), response.Body}
			request := response.Request
			x := Exchange{Method: request.Method, Path: request.URL.EscapedPath(), Status: response.StatusCode,
				ResponseType: response.Header.Get("Content-Type")}
			if len(body) < capturedBytesMax {
				x.Response = body
			}
			if kept, ok := request.Context().Value(captureKey{}).(*capture); ok && request.Header.Get("Content-Encoding") == "" {
				x.RequestType, x.Request = request.Header.Get("Content-Type"), kept.whole()
			}
			for _, d := range descriptions {
				if err := d.Check(x); err != nil {
					report(err)
					return err
				}
			}
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			if !errors.Is(err, http.ErrAbortHandler) {
				http.Error(w, fmt.Sprintf("the checking proxy: %v", err), http.StatusInternalServerError)
			}
		},
	}
}

// capture keeps what is read from a request's body. The request's context contains the capture
// under captureKey.
type capture struct {
	io.ReadCloser

	mu   sync.Mutex // guards the fields below: the response may come while the body is still being read
	kept []byte
	long bool
}

type captureKey struct{}

// Read implements io.Reader.
func (c *capture) Read(p []byte) (int, error) {
	n, err := c.ReadCloser.Read(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.long = c.long || len(c.kept)+n > capturedBytesMax; !c.long {
		c.kept = append(c.kept, p[:n]...)
	}
	return n, err
}

// whole returns the body that was read, or nil if it was too long to be kept.
func (c *capture) whole() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.long {
		return nil
	}
	return bytes.Clone(c.kept)
}
