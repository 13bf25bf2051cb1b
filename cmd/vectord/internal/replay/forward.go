package replay

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// readingPosts are the routes that only read, although their method is POST. A test compares them
// with the routes of the server.
var readingPosts = []string{
	"/collections/*/documents/list", "/collections/*/documents/read", "/collections/*/documents/search",
	"/collections/*/memories/history", "/collections/*/memories/list",
	"/collections/*/memories/recall", "/collections/*/memories/search",
	"/collections/*/facet", "/collections/*/map",
	"/collections/*/points", "/collections/*/points/count", "/collections/*/points/scroll",
	"/collections/*/points/discover", "/collections/*/points/discover/batch",
	"/collections/*/points/query", "/collections/*/points/query/batch", "/collections/*/points/query/groups",
	"/collections/*/points/recommend", "/collections/*/points/recommend/batch", "/collections/*/points/recommend/groups",
	"/collections/*/points/search", "/collections/*/points/search/batch", "/collections/*/points/search/groups",
	"/collections/*/points/search/matrix/offsets", "/collections/*/points/search/matrix/pairs",
	"/ofrep/v1/evaluate/flags", "/ofrep/v1/evaluate/flags/*", "/v1/embeddings",
	"/route", "/states/read", "/tasks/count", "/tasks/results", "/tasks/scroll",
}

// OnlyReads reports whether a request changes nothing. The path is decoded, as the server's is.
func OnlyReads(method, requested string) bool {
	if method == http.MethodGet || method == http.MethodHead {
		return true
	}
	if method != http.MethodPost || path.Clean(requested) != requested {
		return false
	}

	if ofTeam, ok := strings.CutPrefix(requested, "/teams/"); ok {
		_, route, _ := strings.Cut(ofTeam, "/")
		requested = "/" + route
	}
	return slices.ContainsFunc(readingPosts, func(pattern string) bool {
		matches, _ := path.Match(pattern, requested) // the patterns are valid
		return matches
	})
}

// forwarder passes reads on to the real server, with the command's key. It refuses all else.
type forwarder struct {
	proxy *httputil.ReverseProxy
	board *board
}

func newForwarder(server, key string, httpClient *http.Client, b *board) (*forwarder, error) {
	target, err := url.Parse(server)
	if err != nil {
		return nil, fmt.Errorf("server URL: %w", err)
	}

	proxy := &httputil.ReverseProxy{ErrorLog: log.New(io.Discard, "", 0)}
	if httpClient != nil {
		proxy.Transport = httpClient.Transport
	}
	proxy.Rewrite = func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.Out.Header.Del("Authorization")
		r.Out.Header.Del("api-key")
		if key != "" {
			r.Out.Header.Set("api-key", key)
		}
		if password, ok := target.User.Password(); ok {
			r.Out.SetBasicAuth(target.User.Username(), password)
		}
	}
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, err error) {
		refuse(w, http.StatusBadGateway, fmt.Errorf("vectord replay cannot reach the server: %w", err))
	}
	return &forwarder{proxy, b}, nil
}

// ServeHTTP implements http.Handler.
func (f *forwarder) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if OnlyReads(r.Method, r.URL.Path) {
		f.proxy.ServeHTTP(w, r)
		return
	}

	write := r.Method + " " + r.URL.Path
	f.board.noteWrite(write, true)
	refuse(w, http.StatusForbidden, api.Errorf(api.KindDenied, "vectord replay refuses the write %s: move it into a step", write))
}
