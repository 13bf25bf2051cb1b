package tcpserver_test

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/wire"
	tcpserver "github.com/vectord/vectord/server/tcp"
	"github.com/vectord/vectord/test/oracle"
)

const hitBytes = 8 << 20 // more than the buffers of a socket hold

// large is an engine whose searches find one large point.
type large struct {
	*oracle.Model
	reserved chan error
}

func (l large) Search(ctx context.Context, _ string, _ api.Query) ([]api.Hit, error) {
	err := reqctx.ReserveResponse(ctx, hitBytes)
	l.reserved <- err
	if err != nil {
		return nil, err
	}
	return []api.Hit{{Record: api.Record{Payload: []byte(`{"a":"` + strings.Repeat("x", hitBytes) + `"}`)}}}, nil
}

// TestUnreadResponsesCount checks that a response that its client does not read leaves less memory
// for other responses with the same key.
func TestUnreadResponsesCount(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	counted, engine := quota.NewMemory(5*hitBytes), large{oracle.New(), make(chan error, 10)}
	server := tcpserver.New(newFake(), engine, tcpserver.Options{Memory: counted,
		Keys: auth.Keys{APIKey: "secret", ReadOnlyAPIKey: "look"}})
	go server.Serve(ln)
	defer server.Shutdown(t.Context())
	search := func(key string) (net.Conn, error) {
		request := append([]byte(wire.Magic), 0, wire.Version, 0, 0)
		request, _ = wire.AppendFrame(request, wire.FrameHello, 0, 1, &wire.Hello{APIKey: key})
		request, _ = wire.AppendFrame(request, wire.FrameSearch, 0, 2, &wire.Search{Collection: "c", Limit: 1,
			Vector: wire.Vectors{{Vector: api.Vector{Values: []float32{1}}}}})
		c, err := net.Dial("tcp", ln.Addr().String())
		if err == nil {
			_, err = c.Write(request)
		}
		if err != nil {
			t.Fatal(err)
		}
		return c, <-engine.reserved
	}
	first, err := search("look")
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	testutil.Eventually(t, "the answer to wait for its client", func() bool { return counted.Used()/hitBytes == 1 })
	second, err := search("look")
	if api.KindOf(err) != api.KindOverloaded {
		t.Errorf("the second search: %v", err)
	}
	third, err := search("secret")
	if err != nil {
		t.Errorf("a search with another key: %v", err)
	}
	first.Close()
	second.Close()
	third.Close()
	testutil.Eventually(t, "the memory to be given back", func() bool { return counted.Used() == 0 })
}

func TestDecodedFramesAreBounded(t *testing.T) {
	counted := quota.NewMemory(200_000)
	within(t, tcpserver.Options{Memory: counted}, func(t *testing.T, p *pipes, _ *fake, _ *tcpserver.Server) {
		r := p.stranger(t)
		defer r.Close()
		r.send(wire.FrameHello, 0, 1, &wire.Hello{})
		r.next()
		one := api.Vector{Values: []float32{1}}
		r.send(wire.FrameSearch, 0, 2, &wire.Search{Collection: "c", Limit: 1, Vector: wire.Vectors{{Vector: one}},
			Filter: wire.Raw(`{"must":[{"has_id":[` + strings.Repeat("1,", 5000) + `1]}]}`)})
		r.refusal(2, 413)
		var named wire.Vectors
		for i := range 100 {
			named = append(named, api.NamedVector{Name: strconv.Itoa(i), Vector: one})
		}
		r.send(wire.FrameUpsert, 0, 3, &wire.Upsert{Collection: "c", Points: slices.Repeat([]wire.Point{{Vector: named}}, 50)})
		r.refusal(3, 413)
		large := wire.Raw(`"` + strings.Repeat("x", 110_000) + `"`)
		r.send(wire.FrameSubmitBatch, 0, 4, &wire.Submit{Queue: "q", Tasks: []wire.NewTask{{Payload: large}}})
		r.refusal(4, 413)
		r.send(wire.FrameAckBatch, 0, 5, &wire.CallBatch{Calls: []wire.Call{{Call: "complete", Result: large}}})
		r.refusal(5, 413)
	})
}

// TestFramesWaitForMemory sends frames while another request has the memory that they need.
func TestFramesWaitForMemory(t *testing.T) {
	const budget = 5 * hitBytes
	f := func(kind wire.FrameType, m wire.Marshaler) {
		memory := quota.NewMemory(budget)
		engine := large{oracle.New(), make(chan error, 10)}
		testutil.Must(t, engine.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(1, api.Dot)))

		withinOf(t, engine, tcpserver.Options{Memory: memory}, func(t *testing.T, p *pipes, _ *fake, _ *tcpserver.Server) {
			r := p.connect(t)
			defer r.Close()
			synctest.Wait() // until the welcome has returned its memory
			other := memory.Hold(quota.Owner, false)
			testutil.Must(t, other.TryTake(budget))
			testutil.Must(t, other.Take(t.Context(), budget)) // beside the budget

			r.send(kind, 0, 2, m)
			r.send(kind, 0, 3, m)
			synctest.Wait()
			r.send(wire.FramePing, 0, 4, nil)
			if h, _, _ := r.next(); h.ID != 4 {
				t.Fatalf("%s: got %+v, want the response to the ping first", kind, h)
			}

			other.Release()
			for range 2 {
				if h, body, _ := r.next(); h.Type != wire.FrameResult {
					t.Errorf("%s: got %+v %q, want a result", kind, h, body)
				}
			}
		})
	}

	one := wire.Vectors{{Vector: api.Dense([]float32{1})}}
	text := wire.Raw(`{"a":"` + strings.Repeat("x", 100_000) + `"}`)
	f(wire.FrameSubmitBatch, &wire.Submit{Queue: "q", Tasks: []wire.NewTask{{Payload: text}}})
	f(wire.FrameUpsert, &wire.Upsert{Collection: "c", Points: slices.Repeat([]wire.Point{{Vector: one}}, 2000)})
	f(wire.FrameSearch, &wire.Search{Collection: "c", Limit: 1, Vector: one})
}

// TestCompressedFrameTakesNoTurn sends a frame whose body has room only while it is compressed.
func TestCompressedFrameTakesNoTurn(t *testing.T) {
	const budget, free = 1 << 20, 10_000
	memory := quota.NewMemory(budget)
	withinOf(t, oracle.New(), tcpserver.Options{Memory: memory}, func(t *testing.T, p *pipes, _ *fake, _ *tcpserver.Server) {
		r := p.connect(t)
		defer r.Close()
		synctest.Wait()
		memory.Overdraw(quota.Owner, budget-free)

		text := wire.Raw(`"` + strings.Repeat("x", 20*free) + `"`)
		r.send(wire.FrameSubmitBatch, wire.FlagS2, 2, &wire.Submit{Queue: "q", Tasks: []wire.NewTask{{Payload: text}}})
		r.refusal(2, 429)
	})
}
