package grpcserver

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/quota"
)

// RecvMsg tells the size of a message only after all of it is in memory. So this file reads the
// message from the transport itself: first its length, and its bytes when memory is reserved for
// them. Until then, HTTP/2's flow control holds the client back.

// transportStream has the methods of grpc's stream that read a message. Its type is internal to
// grpc, so every test of this package fails if a new version changes them.
type transportStream interface {
	ReadMessageHeader(header []byte) error
	Read(n int) (mem.BufferSlice, error)
	RecvCompress() string
}

// prefixBytes is the size of the flag for compression and the length that precede a message.
const prefixBytes = 5

// errLate is the cause of a call's end if its message does not arrive.
var errLate = api.Errorf(api.KindTimeout, "the message did not arrive in time")

type interruptKey struct{}

// interruptible returns the context of a new call. The transport's reads end with it, and it
// carries the function that ends it. It runs in the goroutine that reads the connection.
func interruptible(ctx context.Context, _ *tap.Info) (context.Context, error) {
	ctx, interrupt := context.WithCancelCause(ctx)
	return context.WithValue(ctx, interruptKey{}, interrupt), nil
}

// receive receives the message of a call. It waits for memory before it reads the message, and
// again before it decodes it.
func (c *call) receive(ctx context.Context, message proto.Message) error {
	b, err := c.readMessage(ctx)
	if errors.Is(context.Cause(ctx), errLate) {
		return errLate
	}
	if err != nil {
		return err
	}
	c.messageBytes = len(b)

	descriptor := message.ProtoReflect().Descriptor()
	err = c.server.options.Memory.TakeDecoded(len(b), decodedBytes(b, descriptor), func(n int) error {
		return c.reserveUpTo(ctx, len(b)+n)
	})
	if err != nil {
		return err
	}

	if err := proto.Unmarshal(b, message); err != nil { // grpc itself would answer with this code
		return status.Errorf(codes.Internal, "the message is malformed: %v", err)
	}
	return checkKnown(b, descriptor, 0)
}

// reserveUpTo waits until the call holds at least so many bytes.
func (c *call) reserveUpTo(ctx context.Context, bytes int) error {
	missing := bytes - c.memory.Own()
	if missing <= 0 {
		return nil
	}

	if _, limited := ctx.Deadline(); !limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, c.start.Add(quota.TimeFor(c.messageBytes, c.server.options.RequestTimeout)))
		defer cancel()
	}
	return c.memory.Take(ctx, missing)
}

// readMessage returns the encoded message of a call, after decompression.
func (c *call) readMessage(ctx context.Context) ([]byte, error) {
	stream := grpc.ServerTransportStreamFromContext(ctx).(transportStream)
	interrupt := ctx.Value(interruptKey{}).(context.CancelCauseFunc)
	usual := c.server.options.RequestTimeout
	late := time.AfterFunc(usual, func() { interrupt(errLate) })
	defer late.Stop()

	var prefix [prefixBytes]byte
	if err := stream.ReadMessageHeader(prefix[:]); err != nil {
		return nil, readError(err)
	}
	compressed, length := prefix[0] != 0, int(binary.BigEndian.Uint32(prefix[1:]))
	if length > c.server.options.MaxMessageBytes {
		return nil, c.errTooLarge()
	}

	deadline := c.start.Add(quota.TimeFor(length, usual))
	late.Reset(time.Until(deadline))
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	// A message of points needs about a third more for its decoded form. If it asked for that later,
	// other messages could have filled the budget.
	if err := c.reserveUpTo(ctx, min(length+length/3, max(length, c.server.options.Memory.RequestBytesMax()))); err != nil {
		return nil, err
	}
	data, err := stream.Read(length)
	if err != nil {
		return nil, readError(err)
	}
	defer data.Free()

	if err := expectEnd(stream); err != nil {
		return nil, err
	}
	if compressed {
		return c.decompress(ctx, stream.RecvCompress(), data)
	}
	return data.Materialize(), nil
}

// expectEnd waits until the client has said that it sends no further message.
func expectEnd(stream transportStream) error {
	switch err := stream.ReadMessageHeader(make([]byte, prefixBytes)); {
	case err == nil:
		return status.Error(codes.Internal, "the call has more than one message")
	case errors.Is(err, io.EOF):
		return nil
	default:
		return readError(err)
	}
}

// decompress returns the content of a compressed message. It reserves memory as the content grows.
func (c *call) decompress(ctx context.Context, name string, data mem.BufferSlice) ([]byte, error) {
	compressor := encoding.GetCompressor(name)
	if compressor == nil {
		return nil, status.Error(codes.Internal, "the message is compressed, but grpc-encoding names no compression")
	}

	input := data.Reader()
	defer input.Close() //nolint:errcheck // it only frees buffers
	content, err := compressor.Decompress(input)
	if err != nil {
		return nil, errNotDecompressed(err)
	}
	if closer, ok := content.(io.Closer); ok {
		defer closer.Close()
	}

	most := c.server.options.MaxMessageBytes
	var b []byte
	for size := 2 * data.Len(); len(b) <= most; size *= 2 {
		size = min(size, most+1)
		if err := c.reserveUpTo(ctx, size); err != nil {
			return nil, err
		}

		b = append(make([]byte, 0, size), b...)
		for len(b) < size {
			n, err := content.Read(b[len(b):size])
			b = b[:len(b)+n]
			if errors.Is(err, io.EOF) && len(b) <= most {
				return b, nil
			}
			if err != nil && !errors.Is(err, io.EOF) {
				return nil, errNotDecompressed(err)
			}
		}
	}
	return nil, c.errTooLarge()
}

func errNotDecompressed(err error) error {
	return status.Errorf(codes.Internal, "the message cannot be decompressed: %v", err)
}

func (c *call) errTooLarge() error {
	return api.Errorf(api.KindTooLarge, "the message is larger than %d bytes: send less at a time, "+
		"or start the server with a larger --max-request-size", c.server.options.MaxMessageBytes)
}

// readError converts an error of the transport into an error for the client.
func readError(err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return status.Error(codes.Internal, "the call has ended without a complete message")
	}
	return status.Errorf(codes.Unavailable, "the message could not be read: %v", err)
}
