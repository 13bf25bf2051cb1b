// Package llm calls HTTP endpoints of models, such as those with OpenAI's API. A Finder uses
// one to extract facts from conversations, so that they can be stored as memories.
package llm

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/redirect"
	"github.com/vectord/vectord/internal/service"
)

// EndpointOptions configure an endpoint. Only the operator sets them: no request can choose where
// texts are sent. The usual environment variables select a proxy.
type EndpointOptions struct {
	What     string        // the kind of endpoint in messages, such as "embedding endpoint"
	URL      string        // full URL
	Model    string        // the model's name in messages
	Key      string        // sent as a bearer token; empty: none
	Timeout  time.Duration // for one attempt; 0: 30 s
	Attempts int           // maximum number of attempts per request, including the first; 0: 4
	Logger   *slog.Logger  // gets the reasons of failures, with host names; nil: slog.Default()
}

// Limits of calls to an endpoint.
const (
	attemptsMax      = 10        // for one request
	timeoutMax       = time.Hour // for one attempt
	firstBackoff     = 250 * time.Millisecond
	waitMax          = 30 * time.Second // between attempts; if the endpoint asks for a longer wait, the request fails
	errorBytes       = 4 << 10          // for the body of an error response
	errorShown       = 300              // characters of an error message to show
	idleConnsPerHost = 16
)

// Endpoint sends requests to one URL. Its methods may be called concurrently.
type Endpoint struct {
	options EndpointOptions
	Client  *http.Client // sends the requests
}

// NewEndpoint checks the options. It does not call the endpoint.
func NewEndpoint(o EndpointOptions) (*Endpoint, error) {
	o.Timeout, o.Attempts = cmp.Or(o.Timeout, 30*time.Second), cmp.Or(o.Attempts, 4)
	o.Logger = cmp.Or(o.Logger, slog.Default())
	invalid := func(format string, args ...any) (*Endpoint, error) {
		return nil, api.Errorf(api.KindInvalid, o.What+": "+format, args...)
	}
	switch u, err := url.Parse(o.URL); {
	case err != nil:
		return invalid("%v", err)
	case u.Scheme != "http" && u.Scheme != "https" || u.Host == "":
		return invalid("%q is no http or https URL", u.Redacted())
	case u.User != nil:
		return invalid("%q: a key belongs in its own setting", u.Redacted())
	case o.Model == "":
		return invalid("no model is named")
	case o.Timeout < 0 || o.Timeout > timeoutMax:
		return invalid("a timeout of %v is not between 0 and %v", o.Timeout, timeoutMax)
	case o.Attempts < 1 || o.Attempts > attemptsMax:
		return invalid("%d attempts are not between 1 and %d", o.Attempts, attemptsMax)
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConnsPerHost = idleConnsPerHost
	return &Endpoint{o, &http.Client{Transport: transport, CheckRedirect: redirect.Check, Timeout: o.Timeout}}, nil
}

// Post sends a JSON body and returns the response, which may have up to responseBytesMax bytes. It
// retries only failures that may pass, such as overload and lost connections. An error contains the
// endpoint's reason, and has one of these kinds:
//
//   - KindOverloaded: all attempts failed; the error says when to try again.
//   - KindUnprocessable: the endpoint refuses this body, for example because a text is too long.
//   - KindUnsupported: the endpoint lacks the model or a feature, or wants payment.
//   - KindInternal: the key, the certificate or a redirect is wrong. Only the log has the reason.
func (e *Endpoint) Post(ctx context.Context, body []byte, responseBytesMax int) ([]byte, error) {
	for attempt := 1; ; attempt++ {
		content, err := e.attempt(ctx, body, responseBytesMax)
		var failed *attemptError
		if !errors.As(err, &failed) {
			return content, err
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		e.options.Logger.Warn("a request to the "+e.options.What+" failed", "model", e.options.Model, "attempt", attempt,
			"error", failed.cause)
		wait := max(failed.retryAfter, service.Backoff{First: firstBackoff, Max: waitMax}.After(attempt))
		deadline, bounded := ctx.Deadline()
		if attempt == e.options.Attempts || wait > waitMax || bounded && time.Until(deadline) < wait {
			return nil, &api.Error{Kind: api.KindOverloaded, RetryAfter: wait,
				Text: fmt.Sprintf("model %q: %s, after attempt %d", e.options.Model, failed.shown, attempt)}
		}
		if service.Sleep(ctx, wait) != nil {
			return nil, ctx.Err()
		}
	}
}

// Errorf returns an error that names the model.
func (e *Endpoint) Errorf(kind api.Kind, format string, args ...any) error {
	return api.Errorf(kind, "model %q: the %s"+format, append([]any{e.options.Model, e.options.What}, args...)...)
}

// attemptError is a temporary failure. The request may be retried.
type attemptError struct {
	shown      string // message for clients
	cause      error  // details for the operator
	retryAfter time.Duration
}

func (e *attemptError) Error() string { return e.shown }

// attempt sends a request once.
func (e *Endpoint) attempt(ctx context.Context, body []byte, responseBytesMax int) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, e.options.URL, bytes.NewReader(body))
	if err != nil {
		return nil, e.Errorf(api.KindInternal, ": %v", err)
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Accept", "application/json")
	if e.options.Key != "" {
		request.Header.Set("Authorization", "Bearer "+e.options.Key)
	}
	began := time.Now()
	failure := func(what string, cause error) error {
		if time.Since(began) >= e.options.Timeout {
			what = fmt.Sprintf("has not answered within its timeout of %v", e.options.Timeout)
		}
		return &attemptError{shown: "the " + e.options.What + " " + what, cause: cause}
	}

	response, err := e.Client.Do(request)
	switch {
	case errors.Is(err, redirect.ErrRefused), errors.As(err, new(*tls.CertificateVerificationError)), errors.Is(err, http.ErrSchemeMismatch):
		return nil, e.Errorf(api.KindInternal, ": %v", errors.Unwrap(err))
	case err != nil:
		return nil, failure("cannot be reached", err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, e.refusal(response)
	}
	content, err := io.ReadAll(io.LimitReader(response.Body, int64(responseBytesMax)+1))
	switch {
	case err != nil:
		return nil, failure("broke off its answer", err)
	case len(content) > responseBytesMax:
		return nil, e.Errorf(api.KindInternal, "'s answer is longer than %d bytes", responseBytesMax)
	}
	return content, nil
}

// retryAfter parses a Retry-After header, which has seconds or a date. It returns 0 if the header
// is missing or invalid.
func retryAfter(header string) time.Duration {
	if seconds, err := strconv.ParseUint(header, 10, 31); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(header); err == nil {
		return max(0, time.Until(at))
	}
	return 0
}
