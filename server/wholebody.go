package server

import (
	"io"
	"reflect"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
)

var errBodyCut = api.Errorf(api.KindInvalid, "the connection ended before the whole body had arrived")

// wholeBody is the body of a request as it arrives. It returns io.EOF only after the whole body.
// fasthttp's stream also returns io.EOF if the client closes the connection before the announced
// length, or between two chunks.
type wholeBody struct {
	stream io.Reader
	left   int   // bytes that Content-Length still promises, or chunkedBody
	err    error // every later Read repeats it, in case a decoder has taken it for the end
}

// bodyStream returns the body of a request, or nil if it has none. No other code may call
// RequestBodyStream.
func bodyStream(ctx *fasthttp.RequestCtx) io.Reader {
	stream := ctx.RequestBodyStream()
	if stream == nil {
		return nil
	}
	return &wholeBody{stream: stream, left: ctx.Request.Header.ContentLength()}
}

// Read implements io.Reader.
func (b *wholeBody) Read(p []byte) (n int, err error) {
	if b.err != nil {
		return 0, b.err
	}

	n, b.err = b.stream.Read(p)
	if b.left > 0 {
		b.left -= n
	}
	if b.err == io.ErrUnexpectedEOF || b.err == io.EOF && !b.arrived() { //nolint:errorlint // readers do not wrap these
		b.err = errBodyCut
	}
	return n, b.err
}

// arrived reports whether a stream that has ended has delivered the whole body.
//
// fasthttp records the last chunk only in a private field. The connection cannot tell instead:
// under TLS, a client ends its data without closing the socket. If a new version renames the field,
// every test with a chunked body fails.
func (b *wholeBody) arrived() bool {
	if b.left == chunkedBody {
		return reflect.ValueOf(b.stream).Elem().FieldByName("eof").Bool()
	}
	return b.left == 0
}
