package bench

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/vectord/vectord/internal/conns"
)

// callerBuffer is the size of a caller's read buffer in bytes.
const callerBuffer = 4 << 10

// A caller sends requests that were encoded in advance, one after the other over one connection.
// An http.Client needs as much processor time for a search as the server, so a benchmark with it
// would mostly measure itself. Only one goroutine may use a caller at a time.
type caller struct {
	server *url.URL
	timed  bool // note when responses arrive

	conn     net.Conn           // nil: not connected
	arrivals *conns.StampedConn // conn without TLS, if timed is set
	unwatch  func() bool        // keeps the end of the context from closing conn
	in       *bufio.Reader
}

// encodeRequest returns an HTTP request as it is sent.
func encodeRequest(method, to string, header http.Header, body []byte) ([]byte, error) {
	request, err := http.NewRequest(method, to, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header = header
	if user := request.URL.User; user != nil && header.Get("Authorization") == "" {
		password, _ := user.Password()
		request.SetBasicAuth(user.Username(), password)
	}
	var b bytes.Buffer
	err = request.Write(&b)
	return b.Bytes(), err
}

// encodePointRequest encodes a request to vectord. path is relative to the points of the
// collection.
func encodePointRequest(method, base, collection, path, apiKey string, body []byte) ([]byte, error) {
	header := http.Header{"Content-Type": {"application/json"}}
	if apiKey != "" {
		header.Set("Api-Key", apiKey)
	}
	to := strings.TrimRight(base, "/") + "/collections/" + url.PathEscape(collection) + "/points" + path
	return encodeRequest(method, to, header, body)
}

// call sends a request and copies the body of the response to w, up to responseBytesMax. If it
// returns an error, it has closed the connection, and the next call opens a new one. All calls must
// have the same ctx.
func (c *caller) call(ctx context.Context, deadline time.Time, request []byte, w io.Writer) (response *http.Response,
	err error) {
	defer func() {
		if err != nil || response.Close {
			c.close()
		}
	}()
	if c.conn == nil {
		if err := c.connect(ctx, deadline); err != nil {
			return nil, err
		}
	}
	if err := c.conn.SetDeadline(deadline); err != nil {
		return nil, err
	}
	if _, err := c.conn.Write(request); err != nil {
		return nil, err
	}
	if response, err = http.ReadResponse(c.in, nil); err != nil {
		return nil, err
	}
	if _, err := io.Copy(w, http.MaxBytesReader(nil, response.Body, responseBytesMax)); err != nil {
		return nil, err
	}
	return response, nil
}

// connect opens the connection.
func (c *caller) connect(ctx context.Context, deadline time.Time) error {
	dialer := &net.Dialer{Deadline: deadline}
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(c.server.Hostname(), cmp.Or(c.server.Port(), c.server.Scheme)))
	if err != nil {
		return err
	}
	c.conn, c.unwatch = conn, context.AfterFunc(ctx, func() { _ = conn.Close() }) // ends a call that waits
	if c.timed {
		c.arrivals = conns.Stamp(conn)
		c.conn = c.arrivals
	}
	if c.server.Scheme == "https" {
		c.conn = tls.Client(c.conn, &tls.Config{ServerName: c.server.Hostname()})
	}
	c.in = bufio.NewReaderSize(c.conn, callerBuffer)
	return nil
}

func (c *caller) close() {
	if c.conn != nil {
		c.unwatch()
		_ = c.conn.Close() // the connection is no longer needed
		c.conn = nil
	}
}
