package server

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/wire"
)

// refusal is the response to a request that the server does not admit.
type refusal struct {
	status int
	text   string
	plain  bool // text/plain instead of the envelope
	reason string
}

func (e *refusal) Error() string { return e.text }

// defaultRetryAfter is sent if the error does not say when to retry.
const defaultRetryAfter = time.Second

// statusOf returns the HTTP status of an error and its text for the client. The text begins with a
// prefix that Qdrant's clients know. The text of an internal error appears only in the log.
func statusOf(err error) (status int, text string) {
	var form *rest.FormError
	place := ""
	if errors.As(err, &form) {
		place = form.Place
	}
	text = strings.ToValidUTF8(err.Error(), "\uFFFD")
	switch api.CodeOf(err) { // codes with their own status
	case api.CodeKeyReused, api.CodeNoEligibleAgent:
		return fasthttp.StatusUnprocessableEntity, text
	case api.CodeEventsCompacted:
		return fasthttp.StatusGone, text
	case api.CodeQueueFull:
		return fasthttp.StatusTooManyRequests, rest.PrefixTooMany + text
	case api.CodeRateLimited, api.CodeLargerThanRate:
		return fasthttp.StatusTooManyRequests, "Rate limiting exceeded: " + text
	}
	switch api.KindOf(err) {
	case api.KindInvalid:
		if errors.Is(err, errBodyCut) {
			return fasthttp.StatusBadRequest, rest.PrefixBadRequest + text
		}
		if place != "" {
			return fasthttp.StatusBadRequest, rest.PrefixFormat + place + ": " + text
		}
		return fasthttp.StatusBadRequest, rest.PrefixWrongInput + text
	case api.KindUnprocessable:
		if place == "" {
			place = "JSON body"
		}
		return fasthttp.StatusUnprocessableEntity, rest.PrefixValidation + place + ": [" + text + "]"
	case api.KindUnsupported, api.KindLimited:
		return fasthttp.StatusBadRequest, rest.PrefixBadRequest + text
	case api.KindDenied:
		return fasthttp.StatusForbidden, rest.PrefixForbidden + text
	case api.KindNotFound:
		return fasthttp.StatusNotFound, rest.PrefixNotFound + text
	case api.KindExists, api.KindConflict:
		return fasthttp.StatusConflict, rest.PrefixWrongInput + text
	case api.KindTooLarge:
		return fasthttp.StatusRequestEntityTooLarge, rest.PrefixBadRequest + text
	case api.KindOverloaded:
		return fasthttp.StatusTooManyRequests, rest.PrefixTooMany + text
	case api.KindNoMemory:
		return fasthttp.StatusInsufficientStorage, rest.PrefixNoMemory + text
	case api.KindNoSpace:
		return fasthttp.StatusInsufficientStorage, rest.PrefixNoSpace + text
	case api.KindTimeout:
		return fasthttp.StatusRequestTimeout, rest.PrefixTimeout + text
	case api.KindClosed:
		return fasthttp.StatusServiceUnavailable, rest.PrefixUnavailable + text
	}
	return fasthttp.StatusInternalServerError, rest.PrefixInternalError + "the server's log has the details"
}

// retryAfter returns the seconds for the Retry-After header of a 429 or 503 response, at least 1.
func retryAfter(err error) string {
	wait := retryAfterOf(err)
	if wait == 0 {
		wait = defaultRetryAfter
	}
	return strconv.FormatInt(int64((wait+time.Second-1)/time.Second), 10)
}

// retryAfterOf returns how long to wait before a retry, or 0 if the error does not say.
func retryAfterOf(err error) time.Duration {
	var e *api.Error
	if errors.As(err, &e) && e.RetryAfter > 0 {
		return e.RetryAfter
	}
	return 0
}

// refusalOf returns the HTTP response to a denial.
func refusalOf(d *auth.Denial) *refusal {
	switch d.Kind {
	case auth.NoKey:
		return &refusal{status: fasthttp.StatusUnauthorized, text: d.Text, plain: true, reason: reasonUnauthenticated}
	case auth.BadToken:
		return &refusal{status: fasthttp.StatusForbidden, text: d.Text, plain: true, reason: reasonUnauthenticated}
	default:
		return &refusal{status: fasthttp.StatusForbidden, text: rest.PrefixForbidden + d.Text, reason: reasonForbidden}
	}
}

// writeError answers with an error. If much of the body is unread, it closes the connection.
func (s *Server) writeError(r *request, err error) {
	err = r.effects.Judge(err)
	response := &r.http.Response
	setSafeHeaders(response)
	if !r.body.complete && bodyLeftUnread(r.http) {
		response.SetConnectionClose()
		lingerOnClose(r.http.Conn())
	}
	var refused *refusal
	if denied := (*auth.Denial)(nil); errors.As(err, &denied) {
		refused = refusalOf(denied)
	}
	if refused != nil || errors.As(err, &refused) {
		if refused.reason != "" {
			s.metrics.rejected.WithLabelValues(refused.reason).Inc()
		}
		if refused.plain {
			response.Header.Del(fasthttp.HeaderAllow) // set by the router; unauthenticated clients should not learn which routes exist
		}
		if refused.plain && !isForOpenAI(r.http) {
			response.SetStatusCode(refused.status)
			response.Header.SetContentType(textContentType)
			response.SetBody(r.endLine([]byte(refused.text)))
			return
		}
		r.writeRefusal(refused.status, rest.Refusal{Error: refused.text, Effect: r.effects.EffectOf(err, true).String()})
		return
	}
	status, text := statusOf(err)
	response.Header.Set(wire.KindHeader, wire.KindName(api.KindOf(err)))
	switch status {
	case fasthttp.StatusInternalServerError:
		s.log.Error("request failed", "method", string(r.http.Method()), "path", string(r.http.Path()), "error", err)
	case fasthttp.StatusTooManyRequests:
		s.metrics.rejected.WithLabelValues(reasonOverloaded).Inc()
		if api.CodeOf(err) != api.CodeLargerThanRate { // clients repeat a request if it has this header
			response.Header.Set(fasthttp.HeaderRetryAfter, retryAfter(err))
		}
	case fasthttp.StatusServiceUnavailable:
		response.Header.Set(fasthttp.HeaderRetryAfter, retryAfter(err))
	case fasthttp.StatusRequestEntityTooLarge:
		s.metrics.rejected.WithLabelValues(reasonTooLarge).Inc()
	}
	r.writeRefusal(status, rest.Refusal{Error: text, Code: api.CodeOf(err),
		Effect:       r.effects.EffectOf(err, r.route.refusable()).String(),
		RetryAfterMS: retryAfterMillis(err)})
}

// writeRefusal writes an error in the form that the client expects.
func (w *responseWriter) writeRefusal(status int, e rest.Refusal) {
	if isForOpenAI(w.http) {
		writeOpenAIError(&w.http.Response, w.out, status, e)
		return
	}
	writeErrorText(&w.http.Response, w.out, status, e, w.start)
}

// writeErrorText writes the envelope of an error. It reuses the memory of buffer.
func writeErrorText(response *fasthttp.Response, buffer []byte, status int, e rest.Refusal, start time.Time) {
	out := append(buffer[:0], `{"status":{"error":`...)
	out = rest.AppendString(out, e.Error)
	if e.Code != "" {
		out = append(out, `,"code":`...)
		out = rest.AppendString(out, string(e.Code))
	}
	out = append(out, `,"effect":`...)
	out = rest.AppendString(out, e.Effect)
	if e.RetryAfterMS > 0 {
		out = append(out, `,"retry_after_ms":`...)
		out = strconv.AppendInt(out, e.RetryAfterMS, 10)
	}
	out = append(out, `},"time":`...)
	out = append(strconv.AppendFloat(out, time.Since(start).Seconds(), 'f', 9, 64), "}\n"...)
	response.SetStatusCode(status)
	response.Header.SetContentType(jsonContentType)
	response.SwapBody(out)
}

// handleMalformed answers requests that are not valid HTTP or did not arrive in time. fasthttp then
// closes the connection.
func (s *Server) handleMalformed(ctx *fasthttp.RequestCtx, err error) {
	status, text := fasthttp.StatusBadRequest, "Bad request: malformed HTTP"
	var small *fasthttp.ErrSmallBuffer
	var network net.Error
	switch {
	case errors.As(err, &small):
		status, text = fasthttp.StatusRequestHeaderFieldsTooLarge,
			fmt.Sprintf("Bad request: the header is larger than %d bytes", maxHeaderBytes)
	case err == io.ErrUnexpectedEOF: //nolint:errorlint // fasthttp reads a body's first bytes itself, and wraps only errors of headers
		status, text = statusOf(errBodyCut)
	case errors.As(err, &network) && network.Timeout():
		status, text = fasthttp.StatusRequestTimeout, "Timeout: the request did not arrive in time"
	}
	s.metrics.rejected.WithLabelValues(reasonMalformed).Inc()
	lingerOnClose(ctx.Conn())
	setSafeHeaders(&ctx.Response)
	writeErrorText(&ctx.Response, nil, status, rest.Refusal{Error: text, Effect: api.EffectNone.String()}, time.Now())
}

// describeError describes an error in a response, or returns nil for nil. The text of an internal
// error appears only in the log.
func describeError(log *slog.Logger, err error) *rest.Refusal {
	if err == nil {
		return nil
	}
	if denied := (*auth.Denial)(nil); errors.As(err, &denied) {
		refused := refusalOf(denied)
		return &rest.Refusal{Error: refused.text, Effect: api.EffectNone.String(), HTTPStatus: refused.status}
	}
	status, text := statusOf(err)
	if status == fasthttp.StatusInternalServerError {
		log.Error("part of a request failed", "error", err)
	}
	return &rest.Refusal{Error: text, Code: api.CodeOf(err), Effect: api.EffectOf(err).String(),
		RetryAfterMS: retryAfterMillis(err), HTTPStatus: status}
}

// retryAfterMillis returns how many milliseconds to wait before a retry, or 0 if the error does not
// say.
func retryAfterMillis(err error) int64 {
	return int64(math.Ceil(float64(retryAfterOf(err)) / float64(time.Millisecond)))
}

// poolOfTeam matches the paths that the pools of a team would have.
var poolOfTeam = regexp.MustCompile(`^/teams/[^/]+/pools(/|$)`)

func notFound(r *request) error {
	if poolOfTeam.Match(r.http.Path()) {
		return api.Errorf(api.KindUnsupported, "a team has no pools, because a pool belongs to one node, and a team moves between nodes: "+
			"start its workers with a process manager, and give them the URL of the team")
	}
	return &refusal{status: fasthttp.StatusNotFound,
		text: fmt.Sprintf("Not found: no route %s %s", api.Excerpt(r.http.Method()), api.Excerpt(r.http.URI().PathOriginal()))}
}

func methodNotAllowed(r *request) error {
	return &refusal{status: fasthttp.StatusMethodNotAllowed,
		text: fmt.Sprintf("Bad request: method %s is not allowed here", api.Excerpt(r.http.Method()))}
}
