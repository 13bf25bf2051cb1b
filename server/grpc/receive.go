package grpcserver

import (
	"context"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/quota"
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
	return checkKnown(b, message.ProtoReflect().Descriptor(), 0)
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
// message only after it has arrived, so each call needs a permit for the largest message, and keeps
// it while it waits for the client. There may be as few as two permits. So a call waits for a
// permit instead of being refused, and one principal gets at most half of them.
type receivers struct {
	all        permits
	principals permits // calls of all principals except quota.Owner

	mu sync.Mutex // guards of, and the field calls of its values
	of map[quota.Principal]*principalPermits
}

// permits has an element for each permit that is taken.
type permits chan struct{}

type principalPermits struct {
	permits
	calls int // that have one of the permits or wait for one
}

func newReceivers(n int) *receivers {
	return &receivers{all: make(permits, max(1, n)), principals: make(permits, max(2, n*7/8)),
		of: map[quota.Principal]*principalPermits{}}
}

// run calls the function receive when there is a permit for a call of who.
func (r *receivers) run(ctx context.Context, who quota.Principal, receive func() error) error {
	needed := []permits{r.all}
	if who != quota.Owner {
		needed = []permits{r.join(who), r.principals, r.all}
		defer r.leave(who)
	}
	for _, p := range needed {
		select {
		case p <- struct{}{}:
			defer func() { <-p }()
		case <-ctx.Done():
			return api.Errorf(api.KindOverloaded, "no memory to receive more than %d messages at the same time", cap(p))
		}
	}
	return receive()
}

// join returns the permits of who. They exist until each join is followed by a leave.
func (r *receivers) join(who quota.Principal) permits {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.of[who] == nil {
		r.of[who] = &principalPermits{permits: make(permits, max(1, cap(r.all)/2))}
	}
	r.of[who].calls++
	return r.of[who].permits
}

func (r *receivers) leave(who quota.Principal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.of[who].calls--; r.of[who].calls == 0 {
		delete(r.of, who)
	}
}
