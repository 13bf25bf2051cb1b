package grpcserver

import (
	"context"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/share"
)

// receive receives the message of a call. It reserves the memory before it decodes the message.
func (s *Server) receive(stream grpc.ServerStream, message proto.Message, reserve func(bytes int) error) error {
	var encoded mem.Buffer
	err := stream.RecvMsg(&encoded)
	if encoded != nil {
		defer encoded.Free()
	}
	if err != nil {
		return err
	}
	b := encoded.ReadOnlyData()
	if err := reserve(len(b)); err != nil {
		return err
	}
	estimate := decodedBytes(b, message.ProtoReflect().Descriptor())
	if err := s.options.Memory.TakeDecoded(len(b), estimate, reserve); err != nil {
		return err
	}
	if err := proto.Unmarshal(b, message); err != nil { // grpc itself would answer with this code
		return status.Errorf(codes.Internal, "the message is malformed: %v", err)
	}
	return nil
}

// Unmarshal implements encoding.CodecV2. If v points to a buffer, it gets the encoded message.
func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	if encoded, ok := v.(*mem.Buffer); ok {
		if *encoded != nil { // grpc looks for a second message, and then refuses the call
			(*encoded).Free()
		}
		*encoded = data.MaterializeToBuffer(mem.DefaultBufferPool())
		return nil
	}
	return c.CodecV2.Unmarshal(data, v)
}

// receivers limits the calls that receive their messages at the same time. grpc tells the size of a
// message only after it has arrived, so each call needs a place for the largest message, and keeps
// it while it waits for the client. There may be as few as two places. So a call waits for a place
// instead of being refused, and one holder gets at most half of them.
type receivers struct {
	all     places
	holders places // calls of all holders except share.Owner

	mu sync.Mutex // guards of, and the field calls of its values
	of map[share.Holder]*holderPlaces
}

// places has an element for each place that is taken.
type places chan struct{}

type holderPlaces struct {
	places
	calls int // that have one of the places or wait for one
}

func newReceivers(n int) *receivers {
	return &receivers{all: make(places, max(1, n)), holders: make(places, max(2, n*7/8)),
		of: map[share.Holder]*holderPlaces{}}
}

// run calls the function receive when there is a place for a call of h.
func (r *receivers) run(ctx context.Context, h share.Holder, receive func() error) error {
	needed := []places{r.all}
	if h != share.Owner {
		needed = []places{r.join(h), r.holders, r.all}
		defer r.leave(h)
	}
	for _, p := range needed {
		select {
		case p <- struct{}{}:
			defer func() { <-p }()
		case <-ctx.Done():
			return vectord.Errorf(vectord.KindOverloaded, "no memory to receive more than %d messages at the same time", cap(p))
		}
	}
	return receive()
}

// join returns the places of h. They exist until each join is followed by a leave.
func (r *receivers) join(h share.Holder) places {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.of[h] == nil {
		r.of[h] = &holderPlaces{places: make(places, max(1, cap(r.all)/2))}
	}
	r.of[h].calls++
	return r.of[h].places
}

func (r *receivers) leave(h share.Holder) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.of[h].calls--; r.of[h].calls == 0 {
		delete(r.of, h)
	}
}
