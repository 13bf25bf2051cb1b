package grpcserver

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/vectord/vectord/internal/quota"
)

// compressedBytesMax is the largest response that is compressed for clients that compress their
// messages. Package grpc does not tell when it has sent a compressed copy, so this copy cannot
// count in the budget.
const compressedBytesMax = 64 << 10

// send sends a response. SendMsg only queues it, so the response counts in the budget until the
// transport frees it or the connection closes. If the client does not read the response within
// RequestTimeout, send closes the connection: nothing else removes a queued response.
func (s *Server) send(stream grpc.ServerStream, h quota.Principal, response proto.Message) error {
	size := proto.Size(response)
	if mem.IsBelowBufferPoolingThreshold(size) { // the transport does not report the end of these
		return stream.SendMsg(response)
	}
	encoded, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(make([]byte, 0, size), response)
	if err != nil {
		return err
	}
	if size > compressedBytesMax {
		if err := grpc.SetSendCompressor(stream.Context(), encoding.Identity); err != nil {
			return err
		}
	}
	s.options.Memory.Overdraw(h, size)
	conn := clientOf(stream.Context())
	release := sync.OnceFunc(func() { s.options.Memory.Return(h, size) })
	late := time.AfterFunc(s.options.RequestTimeout, func() { _ = conn.Close() }) // fails only if it is closed
	stop := context.AfterFunc(conn.Open(), func() { late.Stop(); release() })
	gone := func() { late.Stop(); stop(); release() }
	err = stream.SendMsg(mem.NewBuffer(&encoded, onFree(gone)))
	// If the client has cancelled the call before the response was queued, the transport drops the
	// response without freeing it.
	if err != nil || stream.Context().Err() != nil {
		gone()
	}
	return err
}

// onFree is the pool of a single buffer. It is called when the buffer has no more users.
type onFree func()

// Get implements mem.BufferPool.
func (onFree) Get(length int) *[]byte { return new(make([]byte, length)) }

// Put implements mem.BufferPool.
func (f onFree) Put(*[]byte) { f() }

// codec is the usual codec, but it also passes messages on in their encoded form.
type codec struct{ encoding.CodecV2 }

func newCodec() codec { return codec{encoding.GetCodecV2(grpcproto.Name)} }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	if encoded, ok := v.(mem.Buffer); ok {
		return mem.BufferSlice{encoded}, nil
	}
	return c.CodecV2.Marshal(v)
}
