// Package client calls a vectord server, or the servers of a cluster, over HTTP and over vectord's
// TCP protocol. A Client is an api.Database, which describes most of its methods.
//
// A Client is safe for concurrent use. Every call takes a context and returns when the context
// ends. The Client retries temporary failures (408, 429, 502, 503, 504, a broken connection) with a
// growing, random backoff. It retries a write under the same Idempotency-Key, so that the write
// takes effect only once. Some requests have no such key and would do harm if they took effect
// twice. The Client retries these only if the failed attempt surely had no effect.
//
// api.EffectOf tells whether a failed call may have changed something. Its error then matches
// ErrOutcomeUnknown. A call that may store only some of its items fails with a [*Partial].
//
// One address may stand for a whole cluster, as with a proxy. If the server is absent, or a
// response is a few seconds late, the Client repeats the request on a new connection.
//
// A Client follows no redirect to another scheme, host or port, not even with Options.HTTPClient,
// because that server would get the key. It returns an *Error with the status of the redirect.
//
// A Client with several servers uses one server until this server fails, and then the next one.
// Each response contains the position in the cluster's log that the server has reached. The Client
// sends the latest position with each request. So its reads see its own writes and never go back in
// time, whichever server answers.
package client

import (
	"bytes"
	"cmp"
	"context"
	crand "crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/redirect"
	"github.com/vectord/vectord/internal/replaying"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/wire"
)

const (
	// DefaultAttempts is how often a request is sent at most if there is only one server, unless
	// DefaultOutage applies.
	DefaultAttempts = 6

	// DefaultOutage is how long a client with one address repeats a request that gets the
	// status 408, 502, 503 or 504. A cluster behind the address recovers much sooner.
	DefaultOutage = 30 * time.Second

	// ResponseBytesMax is the largest response that is accepted. A response with 10,000 points of
	// 4,096 components is smaller.
	ResponseBytesMax = 1 << 30

	connectionsPerHostMax = 256
	idleTimeout           = 20 * time.Second // below the 30 s after which servers may close a connection
	retryAfterMax         = 30 * time.Second // a longer Retry-After is cut to this
	errorTextMax          = 1024             // bytes of an unexpected response that an error quotes
)

var backoff = service.Backoff{First: 50 * time.Millisecond, Max: 2 * time.Second}

// Options tune a Client. The zero value works.
type Options struct {
	APIKey string // sent with every request; empty sends none
	// Servers are the URLs of other servers of the same cluster. The Client switches to them when
	// its current server fails.
	Servers []string
	// Attempts is how often a request is sent at most. 1 means no retries. 0 means DefaultAttempts and
	// DefaultOutage for one server, and no limit except the context for several.
	Attempts   int
	HTTPClient *http.Client // nil: a client that keeps a connection for each concurrent caller
}

// Client calls one server, or the servers of one cluster.
type Client struct {
	servers  servers
	apiKey   string
	attempts int // see Options.Attempts
	// outlastsSilence means that attempts which end with errSilent do not count.
	outlastsSilence bool
	lateness        atomic.Int64 // of the last response, as a time.Duration; see Client.patience
	http            *http.Client
	// asking sends the requests that check whether a server is alive. It has its own connections,
	// because all connections of the field http may be in use.
	asking  *http.Client
	session atomic.Pointer[wire.Session] // latest log position in a response; nil: no response had one yet
}

var _ api.Database = (*Client)(nil)

const sessionHeader = wire.SessionHeader

// New returns a client for the server at baseURL, such as "http://127.0.0.1:6333". It does not
// connect yet. In a program that vectord replay has started, the client calls that command instead.
func New(baseURL string, o Options) (*Client, error) {
	if replaying.Active() {
		baseURL, o.Servers, o.HTTPClient = replaying.Redirect(baseURL), nil, nil
	}
	if o.Attempts < 0 {
		return nil, fmt.Errorf("client attempts: %d invalid, must not be negative", o.Attempts)
	}
	c := &Client{apiKey: o.APIKey, attempts: o.Attempts, http: o.HTTPClient}
	for _, address := range append([]string{baseURL}, o.Servers...) {
		base, err := parseBase(address)
		if err != nil {
			return nil, err
		}
		c.servers.list = append(c.servers.list, &node{base: base})
	}
	c.asking = c.http
	if c.http == nil {
		transport := newHTTPTransport()
		c.asking = &http.Client{Transport: transport.Clone()}
		transport.MaxIdleConns = 0 // MaxIdleConnsPerHost bounds them
		transport.MaxIdleConnsPerHost = connectionsPerHostMax
		transport.MaxConnsPerHost = connectionsPerHostMax
		transport.IdleConnTimeout = idleTimeout
		transport.DisableCompression = true // vectors hardly shrink, and the server is usually near
		c.http = &http.Client{Transport: transport}
	}
	c.http, c.asking = redirect.Guarded(c.http), redirect.Guarded(c.asking)
	return c, nil
}

// parseBase returns the scheme, host and path prefix of a server's URL, without a trailing slash.
func parseBase(address string) (string, error) {
	u, err := url.Parse(address)
	switch {
	case address != "" && !strings.Contains(address, "/"):
		return "", fmt.Errorf("server URL %q: it needs a scheme, as in http://%[1]s", address)
	case err != nil:
		return "", fmt.Errorf("server URL: %w", err)
	case u.Scheme != "http" && u.Scheme != "https" || u.Host == "":
		return "", fmt.Errorf("server URL %q: expected http://host:port or https://host:port", address)
	case u.RawQuery != "" || u.Fragment != "":
		return "", fmt.Errorf("server URL %q: a query or fragment has no meaning here", address)
	}
	return strings.TrimRight(u.String(), "/"), nil
}

// request is a request that may be sent several times.
type request struct {
	method   string
	path     string // with a leading slash, escaped
	body     []byte // nil: none
	mutating bool   // the request changes something on the server
	key      string // Idempotency-Key of a write that may be repeated
	once     bool   // must not be sent again if it may have taken effect
	patient  bool   // may take long, so a timeout does not show that the server is absent
	header   http.Header
	stream   io.Reader     // a body that can be sent only once; nil: see body
	wait     time.Duration // how long the server may wait for an event before it responds
	lost     *bool         // if not nil, a success sets whether an earlier attempt may have taken effect

	abandonAfter time.Duration // when the client gives up on the present attempt; 0: never
}

// mayWrite reports whether r may change something. For Client.Do, any POST may.
func (r *request) mayWrite() bool { return r.mutating || r.patient }

// failed returns the error of r, after an attempt that has failed with err, or before the first.
func (r *request) failed(err error, effect api.Effect) error {
	if effect == api.EffectUnknown {
		err = fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
	}
	return &RequestError{r.method, r.path, withEffect(err, effect)}
}

// checkPath refuses a path with an empty name, which would lead to another route, or with a name
// that no collection, queue or agent can have. A DB returns the same kind of error for that name.
func (r *request) checkPath() error {
	path, _, _ := strings.Cut(r.path, "?")
	if path == "/" {
		return nil
	}
	end := 0 // of the parts that have been checked
	for part := range strings.SplitSeq(strings.TrimPrefix(path, "/"), "/") {
		subject := path[:end]
		end += len("/") + len(part)
		code, err := checkName(subject, part)
		if err == nil {
			continue
		}
		if end == len(path) && (r.method == http.MethodPut || subject == "/states" || strings.HasSuffix(subject, "/index")) {
			return fmt.Errorf("%s %s: %w", r.method, path, err)
		}
		return api.Refuse(api.KindNotFound, code, "%s %s: %v", r.method, path, err)
	}
	return nil
}

// checkName checks the part of a path that follows subject. It also returns the code with which
// such a thing is not found.
func checkName(subject, escaped string) (api.Code, error) {
	name, _ := url.PathUnescape(escaped) // "" if it is malformed
	switch {
	case subject == "/collections":
		return "", api.CheckCollectionOrPart(name)
	case subject == "/queues":
		return api.CodeQueueNotFound, api.CheckName("queue", name)
	case subject == "/agents":
		return api.CodeAgentNotFound, api.CheckName("agent", name)
	case escaped == "":
		return "", api.Errorf(api.KindUnprocessable, "the name is empty")
	}
	return "", nil
}

// unencodable returns the error for an argument that has no JSON form, such as a vector with a NaN.
func unencodable(err error) error {
	if _, typed := errors.AsType[*api.Error](err); typed {
		return err
	}
	return api.Errorf(api.KindInvalid, "%v", err)
}

// write returns a request that changes something. The request gets a new idempotency key unless o
// contains one.
func write(method, path string, body []byte, o api.WriteOptions) request {
	if o.IdempotencyKey == "" {
		o.IdempotencyKey = newIdempotencyKey()
	}
	return request{method: method, path: path, body: body, mutating: true, key: o.IdempotencyKey}
}

func newIdempotencyKey() string {
	var b [16]byte
	crand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

// writeOnce is like write. It is for routes that ignore the idempotency key, where a repeated
// request would change something again. The request has no key, because net/http itself repeats a
// request with that header if its connection breaks.
func writeOnce(method, path string, body []byte) request {
	return request{method: method, path: path, body: body, mutating: true, once: true}
}

// call sends r until it succeeds or fails for good, and decodes the result in the response into
// result, which may be nil.
func (c *Client) call(ctx context.Context, r request, result any) error {
	body, _, err := c.exchange(ctx, r)
	if err != nil {
		return err
	}
	return withEffect(decodeResult(body, result), unknownIf(r.mayWrite()))
}

// OnRetry returns a context whose requests call report with the error of each attempt that they are
// about to repeat. It runs in the goroutine of the request.
func OnRetry(ctx context.Context, report func(error)) context.Context {
	return reqctx.OnRetry(ctx, report)
}

// exchange sends r until it succeeds or fails for good, and returns the response.
func (c *Client) exchange(ctx context.Context, r request) ([]byte, http.Header, error) {
	if err := r.checkPath(); err != nil {
		return nil, nil, err
	}
	if err := ctx.Err(); err != nil { // nothing was sent, so the outcome is known
		return nil, nil, r.failed(err, api.EffectNone)
	}
	perhaps := false // whether an attempt may have taken effect
	began, silences := time.Now(), 0
	for attempt := 1; ; attempt++ {
		at := c.servers.at()
		body, header, err := c.send(ctx, c.servers.list[at], r, c.patience(&r, attempt, silences))
		if err == nil {
			if r.lost != nil {
				*r.lost = perhaps
			}
			return body, header, nil
		}
		if errors.Is(err, errSilent) {
			silences++
		}
		perhaps = perhaps || mayHaveEffect(err)
		failed := func(err error) ([]byte, http.Header, error) { return nil, nil, r.failed(err, unknownIf(perhaps)) }
		if !retryable(err) || ctx.Err() != nil {
			return failed(err)
		}
		delay := c.moveOn(at, attempt, err) // even after the last attempt, for other requests
		tookTooLong := r.patient && len(c.servers.list) == 1 && api.KindOf(err) == api.KindTimeout && absent(err)
		if c.givesUp(attempt, began, err) || r.once && perhaps || tookTooLong {
			return failed(err)
		}
		reqctx.ReportRetry(ctx, fmt.Errorf("%s %s: %w", r.method, r.path, err))
		if waitErr := service.Sleep(ctx, delay); waitErr != nil {
			ended := api.Refuse(api.KindTimeout, api.CodeOf(err), "no time for another attempt")
			return failed(fmt.Errorf("%w: %w (last answer: %w)", ended, waitErr, err))
		}
	}
}

// givesUp reports whether a request ends after an attempt that has failed with a retryable error.
func (c *Client) givesUp(attempt int, began time.Time, err error) bool {
	switch {
	case errors.Is(err, errSilent): // the client itself has ended the attempt; see Client.patience
		return false
	case c.attempts > 0:
		return attempt >= c.attempts
	case len(c.servers.list) > 1:
		return false
	case absent(err):
		return attempt > 1 && time.Since(began) >= DefaultOutage
	}
	return attempt >= DefaultAttempts
}

// moveOn chooses the way for the next attempt, and returns the backoff before it; see servers.next.
func (c *Client) moveOn(at uint32, attempt int, err error) time.Duration {
	if StatusOf(err) == 0 || absent(err) {
		// The idle connections may be dead too, or lead to the same node behind a shared address.
		c.http.CloseIdleConnections()
	}
	return c.servers.next(at, attempt, err)
}

// change sends v to a route that tolerates repetition, and decodes the result.
func (c *Client) change(ctx context.Context, method, path string, v, result any) error {
	return c.tell(ctx, request{method: method, path: path, mutating: true}, v, result)
}

// changeOnce sends v to a route that does not tolerate repetition, and decodes the result.
func (c *Client) changeOnce(ctx context.Context, method, path string, v, result any) error {
	return c.tell(ctx, request{method: method, path: path, mutating: true, once: true}, v, result)
}

// ask sends v to a route that changes nothing, and decodes the result.
func (c *Client) ask(ctx context.Context, path string, v, result any) error {
	return c.tell(ctx, request{method: http.MethodPost, path: path}, v, result)
}

func (c *Client) tell(ctx context.Context, r request, v, result any) (err error) {
	if v != nil {
		if r.body, err = rest.Marshal(v); err != nil {
			return r.failed(unencodable(err), api.EffectNone)
		}
	}
	return c.call(ctx, r, result)
}

func (c *Client) get(ctx context.Context, path string, result any) error {
	return c.call(ctx, request{method: http.MethodGet, path: path}, result)
}

// read sends a body to a route that only reads points, and decodes the result. err is
// the error from encoding the body. If it is set, the method returns it.
func (c *Client) read(ctx context.Context, collection, route string, body []byte, err error, result any) error {
	if err != nil {
		return unencodable(err)
	}
	return c.call(ctx, request{method: http.MethodPost, path: collectionPath(collection, route), body: body}, result)
}

// await is like get for a route at which the server waits for an event.
func (c *Client) await(ctx context.Context, path string, wait time.Duration, result any) error {
	return c.call(ctx, request{method: http.MethodGet, path: path + "?wait_ms=" + millis(wait), wait: wait}, result)
}

// pollFor calls ask until it reports that it is done, or wait has passed. ask may wait for the time
// that it gets, which is at most pollMax.
func pollFor(wait time.Duration, ask func(wait time.Duration) (done bool, err error)) (done bool, err error) {
	for end := time.Now().Add(wait); ; {
		done, err = ask(min(max(wait, 0), pollMax))
		wait = time.Until(end)
		if done || err != nil || wait < time.Millisecond {
			return done, err
		}
	}
}

// Do makes any request of the API, for routes that have no method here. The path begins with a
// slash and is escaped. The body is JSON or nil. Do decodes the response's result into the last
// parameter, which may be nil.
//
// PUT, PATCH and DELETE requests get an idempotency key. POST requests get none, because most of
// them only read. So a POST request that changes something must tolerate a repetition.
// Requests other than GET may take long. So Do does not repeat them when their response is late,
// and with one address not after the status 408 or 504 either.
func (c *Client) Do(ctx context.Context, method, path string, body []byte, result any) error {
	r := request{method: method, path: path, body: body}
	if method != http.MethodGet && method != http.MethodPost {
		r = write(method, path, body, api.WriteOptions{})
	}
	r.patient = method != http.MethodGet
	return c.call(ctx, r, result)
}

// retryable reports whether the same request may succeed later at the same server. An error without
// a status means that the connection failed. For such an error, the function returns true, and the
// caller must decide whether a repeated request could do harm.
func retryable(err error) bool {
	switch StatusOf(err) {
	case 0:
		return !errors.Is(err, errResponse)
	case http.StatusTooManyRequests:
		return api.CodeOf(err) != api.CodeLargerThanRate
	}
	return absent(err)
}

// absent reports whether a node or a proxy has said that no server can do the request now. A node
// that is cut off from its cluster answers with a timeout.
func absent(err error) bool {
	switch StatusOf(err) {
	case http.StatusRequestTimeout, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	}
	return false
}

// retryDelay returns how long to wait before the next attempt. attempt is the number of
// attempts so far. If the server's error says how long to wait, the function returns that time.
// Otherwise it returns a random part of a limit that doubles with each attempt, so that refused
// callers do not all try again at once.
func retryDelay(attempt int, err error) time.Duration {
	var e *Error
	if errors.As(err, &e) && e.RetryAfter > 0 {
		return min(e.RetryAfter, retryAfterMax)
	}
	return backoff.After(attempt)
}

// errResponse marks a response that cannot be understood. Sending the request again would not help.
var errResponse = errors.New("unexpected answer")

// send makes one attempt at one server and returns the response if it succeeds. It fails with
// errSilent if the response is late by more than patience, unless that is 0.
func (c *Client) send(ctx context.Context, to *node, r request,
	patience time.Duration) (response []byte, header http.Header, err error) {

	err = c.whileAlive(ctx, to, &r, func(ctx context.Context, silence *watchdog) error {
		due := time.Now().Add(r.expected())
		if patience > 0 {
			r.abandonAfter = r.expected() + patience
			silence.start(r.abandonAfter)
		}
		resp, err := c.open(ctx, to, r)
		silence.stop()
		if patience > 0 && StatusOf(err) == http.StatusRequestTimeout && time.Since(due) >= patience*9/10 {
			return errSilent // the server has given up a moment before the client
		}
		if answered := err == nil || StatusOf(err) != 0 && !absent(err); answered && patience > 0 {
			c.lateness.Store(int64(time.Since(due)))
		}
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		if patience > 0 {
			resp.Body = silence.reader(resp.Body, patience)
		}
		header = resp.Header
		response, err = readResponse(resp)
		return err
	})
	return response, header, err
}

// Team returns a client for the tasks, queues, agents and states of a team. It shares the
// connections of c. Its methods for anything else fail.
func (c *Client) Team(name string) *Client {
	team := &Client{apiKey: c.apiKey, attempts: c.attempts, outlastsSilence: c.outlastsSilence,
		http: c.http, asking: c.asking}
	for _, server := range c.servers.list {
		team.servers.list = append(team.servers.list, &node{base: server.base + "/teams/" + url.PathEscape(name)})
	}
	return team
}

// open sends r to one server. If the request succeeds, the caller must read and close the
// response's body.
func (c *Client) open(ctx context.Context, to *node, r request) (*http.Response, error) {
	body := r.stream
	if r.body != nil {
		body = bytes.NewReader(r.body)
	}
	req, err := http.NewRequestWithContext(ctx, r.method, to.base+r.path, body)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errResponse, err)
	}
	if r.header != nil {
		req.Header = r.header.Clone()
	} else if r.body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	if c.apiKey != "" {
		req.Header.Set("api-key", c.apiKey)
	}
	if r.key != "" {
		req.Header.Set("Idempotency-Key", r.key)
	}
	if c.mayOvertake(&r) {
		req.Header.Set(wire.AbandonHeader, millis(cmp.Or(r.abandonAfter, wire.AbandonAfterMax)))
	}
	if reqctx.Unrestricted(ctx) {
		req.Header.Set(wire.UnrestrictedHeader, "true")
	}
	if known := c.session.Load(); known != nil {
		req.Header.Set(sessionHeader, known.String())
	}
	resp, err := c.http.Do(req)
	if errors.Is(err, redirect.ErrRefused) && resp != nil { // resp is the redirect, with a closed body
		return nil, &Error{Status: resp.StatusCode, Text: errors.Unwrap(err).Error()}
	}
	if err != nil {
		return nil, err
	}
	c.learn(resp.Header)
	if resp.StatusCode/100 == 2 {
		return resp, nil
	}
	defer resp.Body.Close()
	response, err := readResponse(resp)
	if err != nil {
		return nil, err
	}
	return nil, refusal(resp, response)
}

func readResponse(resp *http.Response) ([]byte, error) {
	response, err := io.ReadAll(io.LimitReader(resp.Body, ResponseBytesMax+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the response: %w", err)
	case len(response) > ResponseBytesMax:
		return nil, fmt.Errorf("%w: longer than %d bytes", errResponse, ResponseBytesMax)
	}
	return response, nil
}

// learn updates c.session if the log position in the header of a response is later.
func (c *Client) learn(h http.Header) {
	next, err := wire.ParseSession(h.Get(sessionHeader))
	if err != nil {
		return // a standalone server sends no position
	}
	for known := c.session.Load(); ; known = c.session.Load() {
		later := next
		if known != nil {
			later = known.Later(next)
		}
		if known != nil && later == *known || c.session.CompareAndSwap(known, &later) {
			return
		}
	}
}

func decodeResult(response []byte, result any) error {
	if result == nil {
		return nil
	}
	envelope := struct {
		Result any `json:"result"`
	}{result}
	if err := rest.Unmarshal(response, &envelope); err != nil {
		return fmt.Errorf("%w: %w", errResponse, err)
	}
	return nil
}

// Ready returns nil if at least one of the servers is ready for searches and writes.
func (c *Client) Ready(ctx context.Context) (err error) {
	for range c.servers.list {
		at := c.servers.at()
		if _, _, err = c.send(ctx, c.servers.list[at], request{method: http.MethodGet, path: "/readyz"}, 0); err == nil {
			return nil
		}
		c.servers.leave(at)
	}
	return err
}

func collectionPath(name, rest string) string { return "/collections/" + url.PathEscape(name) + rest }
