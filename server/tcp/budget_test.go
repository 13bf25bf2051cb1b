package tcpserver_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/eventually"
	"github.com/vectord/vectord/internal/model"
	"github.com/vectord/vectord/internal/requests"
	"github.com/vectord/vectord/internal/wire"
	tcpserver "github.com/vectord/vectord/server/tcp"
)

const hitBytes = 8 << 20 // more than the buffers of a socket hold

// large is an engine whose searches find one large point.
type large struct {
	*model.Model
	reserved chan error
}

func (l large) Search(ctx context.Context, _ string, _ vectord.Query) ([]vectord.Hit, error) {
	err := requests.ReserveAnswer(ctx, hitBytes)
	if l.reserved <- err; err != nil {
		return nil, err
	}
	return []vectord.Hit{{Record: vectord.Record{Payload: []byte(`{"a":"` + strings.Repeat("x", hitBytes) + `"}`)}}}, nil
}

// TestUnreadAnswersCount checks that an answer that its client does not read leaves less memory for
// other answers.
func TestUnreadAnswersCount(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	counted, engine := new(atomic.Int64), large{model.New(), make(chan error, 1)}
	server := tcpserver.New(newFake(), engine, tcpserver.Options{InMemory: counted, MaxFramesBytes: 4 * hitBytes})
	go server.Serve(ln)
	defer server.Shutdown(t.Context())
	search := func() (net.Conn, error) {
		request := append([]byte(wire.Magic), 0, wire.Version, 0, 0)
		request, _ = wire.AppendFrame(request, wire.FrameHello, 0, 1, &wire.Hello{})
		request, _ = wire.AppendFrame(request, wire.FrameSearch, 0, 2, &wire.Search{Collection: "c", Limit: 1,
			Vector: wire.Vectors{{Vector: vectord.Vector{Values: []float32{1}}}}})
		c, err := net.Dial("tcp", ln.Addr().String())
		if err == nil {
			_, err = c.Write(request)
		}
		if err != nil {
			t.Fatal(err)
		}
		return c, <-engine.reserved
	}
	first, err := search()
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	eventually.True(t, "the answer to wait for its client", func() bool { return counted.Load()/hitBytes == 1 })
	second, err := search()
	if vectord.KindOf(err) != vectord.KindOverloaded {
		t.Errorf("the second search: %v", err)
	}
	first.Close()
	second.Close()
	eventually.True(t, "the memory to be given back", func() bool { return counted.Load() == 0 })
}
