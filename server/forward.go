package server

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/wire"
)

// Forwarder passes requests to the leader of a cluster.
type Forwarder interface {
	// Leading reports whether this node is the leader, which assigns tasks to agents.
	Leading() bool
	// Forward sends a request to the leader and returns its response, both in HTTP/1.1 form. It
	// returns nil if this node has become the leader.
	Forward(ctx context.Context, request []byte) ([]byte, error)
	// Relay is like Forward, but sends the request to a node that hears the leader if this node does
	// not. It returns nil if there is no such node.
	Relay(ctx context.Context, request []byte) ([]byte, error)
}

// forwardedHeader marks a request that another node forwarded, and has the address of the client.
// Such a request is not forwarded again.
const forwardedHeader = "Vectord-Forwarded"

// byLeader returns a handler that forwards the request to the leader, because only the leader has
// the state that the request needs. On the leader, and if c is nil, it calls h.
func byLeader(c Forwarder, h handler) handler {
	if c == nil {
		return h
	}
	return func(r *request) error {
		if !c.Leading() {
			if answered, err := forward(r, c.Forward); answered || err != nil {
				return err
			}
		}
		return h(r)
	}
}

// encodeForwarded returns the request in HTTP/1.1 form, to be sent to another node. It refuses
// requests that were already forwarded.
func encodeForwarded(r *request) ([]byte, error) {
	if len(r.http.Request.Header.Peek(forwardedHeader)) > 0 {
		err := api.Refuse(api.KindClosed, api.CodeNotLeader, "this node is no longer the leader, send the request again")
		r.http.SetUserValue(misroutedKey{}, err)
		return nil, err
	}
	body, err := r.body.readUpTo(int(r.body.limits.of(&r.http.Request.Header)))
	if err != nil {
		return nil, err
	}
	sent := fasthttp.AcquireRequest()
	defer fasthttp.ReleaseRequest(sent)
	r.http.Request.Header.CopyTo(&sent.Header)
	sent.Header.Del(fasthttp.HeaderContentEncoding) // readUpTo has decompressed it
	sent.Header.Del(fasthttp.HeaderTransferEncoding)
	sent.Header.Del(fasthttp.HeaderExpect)
	sent.Header.Set(forwardedHeader, r.address())
	if r.attempt != nil {
		sent.Header.Set(wire.AbandonHeader, r.attempt.header())
	}
	sent.SetBodyRaw(body)
	var b bytes.Buffer
	if _, err := sent.WriteTo(&b); err != nil {
		return nil, fmt.Errorf("write request for the leader: %w", err)
	}
	return b.Bytes(), nil
}

// forward calls the function send to pass the request to the leader, and sends the leader's
// response to the client. It returns false if this node has become the leader.
func forward(r *request, send func(ctx context.Context, request []byte) ([]byte, error)) (answered bool, err error) {
	if err := reqctx.RunDeferredCheck(r.ctx); err != nil { // the request must not run again afterwards
		return false, err
	}

	request, err := encodeForwarded(r)
	if err != nil {
		return false, err
	}
	ctx, done, err := r.waitFor(api.MaxLeaseWaitMillis*time.Millisecond + max(r.timeout, r.allowed))
	if err != nil {
		return false, err
	}
	defer done()
	raw, err := send(ctx, request)
	if err != nil || raw == nil {
		return false, err
	}
	if !r.route.refusable() {
		effect.Note(ctx, nil)
	}
	if err := r.reserved.takeForwarded(len(raw), r.route.refusable()); err != nil {
		return false, err
	}
	response := &r.http.Response
	if err := response.Read(bufio.NewReader(bytes.NewReader(raw))); err != nil {
		return false, fmt.Errorf("read response of the leader: %w", err)
	}
	response.Header.Del(fasthttp.HeaderConnection) // concerns only the connection to the leader
	r.reserved.hold(r.http.Conn(), len(response.Body()))
	r.streamed = true
	return true, nil
}

// ServeConn answers the requests on a connection from another node's server, and then closes the
// connection.
func (s *Server) ServeConn(conn net.Conn) error { return s.http.ServeConn(conn) }

// forwardedKey is the key of the user value with the context of ServeForwarded.
type forwardedKey struct{}

// misroutedKey is the key of the user value with the error of a forwarded request that needs
// another node.
type misroutedKey struct{}

// ServeForwarded answers a request that another node forwarded. The request and the response are
// both in HTTP/1.1 form. The request carries the client's credential, which is checked again here.
// If the request reads points or waits for an event, it ends with the context ctx.
//
// If the request needs the leader and this node no longer leads, the result is an error with
// CodeNotLeader instead of a response. So the other node looks for the new leader.
func (s *Server) ServeForwarded(ctx context.Context, request []byte) ([]byte, error) {
	var own fasthttp.RequestCtx
	own.Init(&fasthttp.Request{}, &net.TCPAddr{}, slogPrinter{s.log})
	own.SetUserValue(forwardedKey{}, ctx)
	received := &own.Request
	// Handlers read the body as a stream, once they have reserved memory for it. So nothing copies it
	// here.
	body := bufio.NewReader(bytes.NewReader(request))
	if err := received.Header.Read(body); err != nil {
		return nil, api.Errorf(api.KindInvalid, "malformed request of another node: %v", err)
	}
	received.SetBodyStream(body, max(0, received.Header.ContentLength()))
	s.handle(&own)
	if err, ok := own.UserValue(misroutedKey{}).(error); ok {
		return nil, err
	}
	var b bytes.Buffer
	if _, err := own.Response.WriteTo(&b); err != nil {
		return nil, fmt.Errorf("write response for another node: %w", err)
	}
	return b.Bytes(), nil
}

// wasForwarded reports whether the request comes from another node. Unlike forwardedHeader, a
// client cannot fake that.
func (r *request) wasForwarded() bool {
	_, ok := r.http.UserValue(forwardedKey{}).(context.Context)
	return ok
}

// address returns the address of the client, also if another node has forwarded its request.
func (r *request) address() string {
	if r.wasForwarded() {
		return string(r.http.Request.Header.Peek(forwardedHeader))
	}
	return r.http.RemoteAddr().String()
}
