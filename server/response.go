package server

import (
	"bytes"
	"fmt"
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/wire"
)

// responseWriter builds the response to one request. Usually that is an envelope, to which the
// handler appends the value of "result".
type responseWriter struct {
	http     *fasthttp.RequestCtx
	start    time.Time // of the request
	reserved *reservation
	position logPosition // nil: standalone

	out      []byte // the response so far
	bare     bool   // the response is sent without the envelope
	verbatim bool   // the response is a stored value, so it gets no final newline
	streamed bool   // the handler has passed the response to fasthttp itself

	uncompressed bool // the response is not compressed, whatever the client accepts

	missing func() []int    // returns the shards that did not respond; nil: all must respond
	entries func() []uint64 // returns the entries that the request has written to a ledger; nil: there is no ledger
}

// logPosition tells how much of the cluster's log this node has applied. See Follower.
type logPosition interface {
	LogID() uint32
	Index() uint64
}

// json appends v to the response as JSON.
func (w *responseWriter) json(v any) error {
	b, err := rest.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	w.out = append(w.out, b...)
	return nil
}

// reply answers with v, unless err is set.
func (w *responseWriter) reply(v any, err error) error {
	if err != nil {
		return err
	}
	return w.json(v)
}

// done answers with true, unless err is set.
func (w *responseWriter) done(err error) error { return w.reply(true, err) }

// versioned answers with v and its version as the ETag, unless err is set.
func (w *responseWriter) versioned(version uint64, v any, err error) error {
	if err == nil {
		w.setETag(version)
	}
	return w.reply(v, err)
}

func (w *responseWriter) setETag(version uint64) {
	w.http.Response.Header.Set(fasthttp.HeaderETag, `"`+strconv.FormatUint(version, 10)+`"`)
}

// text prepares a response of the given content type, without the envelope.
func (w *responseWriter) text(contentType string) {
	w.bare = true
	w.out = w.out[:0]
	w.http.Response.Header.SetContentType(contentType)
}

// endLine appends a newline to a body in JSON or plain text that lacks one. Programs may compare
// the plain texts with Qdrant's, so those get it only for curl.
func (w *responseWriter) endLine(body []byte) []byte {
	contentType := w.http.Response.Header.ContentType()
	wanted := string(contentType) == jsonContentType ||
		string(contentType) == textContentType && bytes.HasPrefix(w.http.UserAgent(), []byte("curl/"))
	if wanted && len(body) > 0 && body[len(body)-1] != '\n' {
		return append(body, '\n')
	}
	return body
}

const (
	jsonContentType = "application/json"
	textContentType = "text/plain; charset=utf-8"
)

// compressFrom is the size in bytes from which answers are compressed, if the client accepts that.
const compressFrom = 1 << 10

// keptResponseBytes is the largest response buffer that stays with its connection for the next
// response.
const keptResponseBytes = 256 << 10

// closeEnvelope appends the part of the envelope after the result.
func (w *responseWriter) closeEnvelope(dst []byte) []byte {
	if w.missing != nil {
		missing := w.missing()
		dst = rest.AppendArray(append(dst, `,"missing_shards":`...), len(missing),
			func(dst []byte, i int) []byte { return strconv.AppendInt(dst, int64(missing[i]), 10) })
	}
	if w.entries != nil {
		dst = appendEntries(dst, w.entries())
	}
	dst = append(dst, `,"status":"ok","time":`...)
	return append(strconv.AppendFloat(dst, time.Since(w.start).Seconds(), 'f', 9, 64), "}\n"...)
}

// appendEntries appends the part of an envelope that lists the entries of a request, if it has any.
func appendEntries(dst []byte, entries []uint64) []byte {
	if len(entries) == 0 {
		return dst
	}
	return rest.AppendArray(append(dst, `,"ledger_entries":`...), len(entries),
		func(dst []byte, i int) []byte { return strconv.AppendUint(dst, entries[i], 10) })
}

// setSession sets the header with the session. It says how much of the log this node had applied
// when it answered, so that the client's next reads are at least as new.
func (w *responseWriter) setSession() {
	if c := w.position; c != nil {
		w.http.Response.Header.Set(sessionHeader, wire.Session{Log: c.LogID(), Index: c.Index()}.String())
	}
}

// finish closes the envelope and passes the response to fasthttp.
func (w *responseWriter) finish() {
	response := &w.http.Response
	if !w.bare && !w.streamed {
		response.Header.SetContentType(jsonContentType)
		w.out = w.closeEnvelope(w.out)
	}
	setSafeHeaders(response)
	if w.streamed {
		return
	}
	w.setSession()
	body := w.out
	if w.bare && !w.verbatim {
		body = w.endLine(body)
	}
	if len(body) >= compressFrom && !w.uncompressed {
		response.Header.Set(fasthttp.HeaderVary, fasthttp.HeaderAcceptEncoding)
		encoding := acceptedCoding(&w.http.Request.Header)
		if encoding != "" && w.reserved.cover(2*len(body)) == nil { // the compressed copy needs memory too
			body = compress(encoding, body)
			response.Header.SetContentEncoding(encoding)
		}
	}
	w.reserved.hold(w.http.Conn(), cap(body))
	if cap(body) > keptResponseBytes {
		response.SetBodyRaw(body)
	} else {
		response.SwapBody(body)
	}
}

// setSafeHeaders tells browsers not to guess the content type, and caches not to store the
// response.
func setSafeHeaders(response *fasthttp.Response) {
	response.Header.Set("X-Content-Type-Options", "nosniff")
	response.Header.Set(fasthttp.HeaderCacheControl, "no-store")
}
