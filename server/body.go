package server

import (
	"bytes"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/quota"
)

// bodyLimits are the limits of all bodies of a server.
type bodyLimits struct {
	bytes         int             // see Options.MaxBodyBytes
	snapshotBytes int64           // see Options.MaxSnapshotBytes
	fileBytes     int             // of the file of a document
	timeout       time.Duration   // within which a body must arrive
	gate          *admission.Gate // admits large bodies to decoding; nil: all
}

// of returns the maximum size of a request's body.
func (l *bodyLimits) of(h *fasthttp.RequestHeader) int64 {
	if isUpload(h) {
		return l.snapshotBytes
	}
	if isDocumentFile(h) {
		return int64(l.fileBytes)
	}
	if isStateWrite(h) {
		return api.MaxStateBytes
	}
	return int64(l.bytes)
}

// timeFor returns the time that a request gets by default, for its body and its work. Each piece of
// a snapshot has a timeout of its own.
func (l *bodyLimits) timeFor(h *fasthttp.RequestHeader) time.Duration {
	if isUpload(h) {
		return l.timeout
	}
	return quota.TimeFor(h.ContentLength(), l.timeout)
}

// isUpload reports whether a request uploads a snapshot.
func isUpload(h *fasthttp.RequestHeader) bool {
	path, _, _ := bytes.Cut(h.RequestURI(), []byte("?"))
	return h.IsPost() && bytes.HasPrefix(path, []byte("/collections/")) &&
		bytes.HasSuffix(bytes.TrimRight(path, "/"), []byte(uploadPath))
}

// isStateWrite reports whether a request writes a state.
func isStateWrite(h *fasthttp.RequestHeader) bool {
	return h.IsPut() && bytes.HasPrefix(h.RequestURI(), []byte(statePathPrefix))
}

// requestBody reads the body of one request into memory, which it reserves first.
type requestBody struct {
	http     *fasthttp.RequestCtx
	limits   *bodyLimits
	reserved *reservation

	complete bool // the whole body was read
	buffer   []byte
}

// receiveFirst reads the body of a request that may change something, before its handler runs. Many
// handlers need no body, but must not act on half a request either. The handlers of snapshots,
// files and states check their parameters first, and then read their large bodies themselves.
func (b *requestBody) receiveFirst() error {
	h := &b.http.Request.Header
	if n := h.ContentLength(); n == 0 || n == noBody || isUpload(h) || isDocumentFile(h) || isStateWrite(h) {
		return nil
	}
	_, err := b.read()
	return err
}

// read reads the body and decompresses it. The bytes are valid until release is called.
func (b *requestBody) read() ([]byte, error) { return b.readUpTo(b.limits.bytes) }

// readToDecode is like read, but also reserves memory for the decoded form.
func (b *requestBody) readToDecode(estimate func(body []byte) int) (body []byte, err error) {
	if body, err = b.read(); err != nil {
		return nil, err
	}
	return body, b.reserved.takeDecoded(len(body), estimate(body))
}

// readUpTo does the same as read, but with a limit that the route chooses. It may be called twice:
// to forward the request to the leader, and again to handle the request here if this node has
// become the leader.
func (b *requestBody) readUpTo(limit int) ([]byte, error) {
	if b.complete {
		if len(b.buffer) > limit {
			return nil, b.limits.errTooLarge(int64(limit))
		}
		return b.buffer, nil
	}
	h := &b.http.Request.Header
	if n := h.ContentLength(); n > limit {
		return nil, b.limits.errTooLarge(int64(limit))
	}
	stream := bodyStream(b.http)
	if stream == nil {
		return nil, nil
	}
	encoding := string(h.ContentEncoding())
	compressed := encoding != "" && encoding != "identity"
	if compressed && !knownCoding(encoding) {
		return nil, api.Errorf(api.KindUnsupported,
			"Content-Encoding %s is not offered by this server, only gzip, zstd and deflate", api.Excerpt(encoding))
	}
	if encoding == "zstd" {
		if err := b.reserved.takeBody(zstdWindowBytes); err != nil {
			return nil, err
		}
	}
	size := firstBufferBytes
	if n := h.ContentLength(); n > size && !compressed {
		size = n + 1 // one byte more, so that fill reaches the end of the body without a larger buffer
	}
	// A small evaluation is served whatever memory is left. The number of connections limits these.
	if size > firstBufferBytes || !b.reserved.exempt {
		if err := b.reserved.takeBody(size); err != nil {
			return nil, err
		}
	}
	var err error
	if compressed {
		err = b.fillDecompressed(encoding, stream, size, limit)
	} else {
		b.buffer, err = b.fill(newBuffer(size), stream, limit)
	}
	if err != nil {
		return nil, readError(err, b.limits.timeout.String())
	}
	b.complete = true
	return b.buffer, nil
}

// fillDecompressed reads a compressed body into a new buffer of the given size.
func (b *requestBody) fillDecompressed(encoding string, stream io.Reader, size, limit int) error {
	// Limit the input too: an endless stream of empty blocks would never reach the output limit.
	input := &io.LimitedReader{R: stream, N: int64(limit) + 1}
	err := decompress(encoding, input, func(src io.Reader) (err error) {
		b.buffer, err = b.fill(newBuffer(size), src, limit)
		return err
	})
	if err == nil { // a decoder may stop before the body ends
		_, err = io.Copy(io.Discard, input)
	}
	if input.N == 0 {
		return b.limits.errTooLarge(int64(limit))
	}
	return err
}

// firstBufferBytes is the size of a new buffer.
const firstBufferBytes = 16 << 10

// fill appends all of src to dst. It fails if the result has more than limit bytes.
func (b *requestBody) fill(dst []byte, src io.Reader, limit int) ([]byte, error) {
	for {
		if len(dst) == cap(dst) {
			size := min(2*cap(dst), max(limit+1, cap(dst)+1))
			if err := b.reserved.takeBody(size - cap(dst)); err != nil {
				return dst, err
			}
			dst = append(make([]byte, 0, size), dst...)
		}
		n, err := src.Read(dst[len(dst):cap(dst)])
		dst = dst[:len(dst)+n]
		switch {
		case len(dst) > limit:
			return dst, b.limits.errTooLarge(int64(limit))
		case err == io.EOF:
			return dst, nil
		case err != nil:
			return dst, err
		}
	}
}

// keptBufferBytes is the largest buffer that is reused for another body.
const keptBufferBytes = 1 << 20

// buffers holds unused buffers for bodies, as *[]byte.
var buffers sync.Pool

func newBuffer(size int) []byte {
	if b, ok := buffers.Get().(*[]byte); ok && cap(*b) >= size {
		return (*b)[:0]
	}
	return make([]byte, 0, size)
}

// release lets another request use the buffer.
func (b *requestBody) release() {
	if buffer := b.buffer; buffer != nil && cap(buffer) <= keptBufferBytes {
		buffers.Put(&buffer)
	}
	b.buffer = nil
}

// errTooLarge returns the error for a body beyond one of the limits.
func (l *bodyLimits) errTooLarge(limit int64) error {
	if limit == int64(l.bytes) {
		return api.Errorf(api.KindTooLarge, "the body is larger than %d bytes, see --max-request-size", limit)
	}
	return api.Errorf(api.KindTooLarge, "the body is larger than %d bytes", limit)
}

// readError converts an error from reading a body into an error for the client.
func readError(err error, timeout string) error {
	var own *api.Error
	var network net.Error
	switch {
	case errors.As(err, &own):
		return err
	case errors.As(err, &network) && network.Timeout():
		return api.Errorf(api.KindTimeout, "the body did not arrive within %s", timeout)
	case malformedCoding(err) != "":
		return api.Errorf(api.KindInvalid, "the body is not valid %s: %v", malformedCoding(err), err)
	}
	return api.Errorf(api.KindInvalid, "the body could not be read: %v", err)
}

// fasthttp's content lengths for a chunked body and for no body.
const (
	chunkedBody = -1
	noBody      = -2
)

// drainable is how much of an unread body fasthttp reads and drops to keep a connection open.
const drainable = 64 << 10

// bodyLeftUnread reports whether a refused request leaves so much unread that its connection must
// be closed.
func bodyLeftUnread(ctx *fasthttp.RequestCtx) bool {
	n := ctx.Request.Header.ContentLength()
	return ctx.Request.Header.ConnectionClose() || n == chunkedBody || n > drainable
}
