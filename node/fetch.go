package node

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/redirect"
)

const (
	fetchRedirectsMax  = 5
	fetchHeaderTimeout = 30 * time.Second
)

// fetcher reads snapshots from the URLs that the operator has allowed. It refuses any other URL
// before it resolves the host name, even if the URL comes from a redirect.
type fetcher struct {
	allowed allowedURLs
	client  *http.Client
}

// newFetcher returns a fetcher for URLs that begin with one of the allowed ones.
func newFetcher(allowed []string) (*fetcher, error) {
	urls, err := parseAllowed("snapshot", allowed)
	if err != nil {
		return nil, err
	}
	f := &fetcher{allowed: urls}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.ResponseHeaderTimeout = fetchHeaderTimeout
	transport.DisableCompression = true
	f.client = &http.Client{Transport: transport, CheckRedirect: func(r *http.Request, via []*http.Request) error {
		if len(via) > fetchRedirectsMax {
			return errors.New("too many redirects")
		}
		if !redirect.SameServer(r.URL, via[0].URL) {
			r.Header.Del("Api-Key") // the key was meant for the first server
			r.Header.Del("Referer") // the query of a signed URL is a key, too
		}
		return f.check(r.URL)
	}}
	return f, nil
}

func (f *fetcher) check(u *url.URL) error {
	if f.allowed.allow(u) {
		return nil
	}
	return api.Errorf(api.KindUnsupported,
		"location: the operator of this server has not allowed snapshots from %.200q", u.Redacted())
}

// fetch starts to read a snapshot. The caller closes it.
func (f *fetcher) fetch(ctx context.Context, location, apiKey string) (io.ReadCloser, error) {
	u, err := url.Parse(location)
	if err != nil {
		return nil, api.Errorf(api.KindInvalid, "location: %.200q is not a URL", location)
	}
	if err := f.check(u); err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, api.Errorf(api.KindInvalid, "location: %v", err)
	}
	if apiKey != "" {
		request.Header.Set("Api-Key", apiKey)
	}
	response, err := f.client.Do(request)
	if err != nil {
		var own *api.Error
		if errors.As(err, &own) {
			return nil, own
		}
		return nil, api.Errorf(api.KindInvalid, "location: %v", err)
	}
	if response.StatusCode != http.StatusOK {
		err := api.Errorf(api.KindInvalid, "location: %s answered with %s", u.Redacted(), response.Status)
		return nil, errors.Join(err, response.Body.Close())
	}
	return response.Body, nil
}
