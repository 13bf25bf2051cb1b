package tcpserver_test

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/wire"
	tcpserver "github.com/vectord/vectord/server/tcp"
	"github.com/vectord/vectord/test/oracle"
)

// TestOrder checks that the tasks of one producer arrive in order and in batches.
func TestOrder(t *testing.T) {
	scheduler := newFake()
	address, _ := start(t, scheduler, tcpserver.Options{})
	c := dial(t, address, client.TCPOptions{})
	const n = 5_000
	var all sync.WaitGroup
	for i := range n {
		all.Add(1)
		err := c.SubmitFunc(t.Context(), "q", &api.NewTask{Payload: strconv.AppendInt(nil, int64(i), 10)},
			func(s api.Submitted, err error) {
				if err != nil || s.Position != i+1 || s.Status != api.TaskQueued || !s.Durable {
					t.Errorf("task %d: %+v, %v", i, s, err)
				}
				all.Done()
			})
		if err != nil {
			t.Fatal(err)
		}
	}
	all.Wait()
	if len(scheduler.batches) > n/20 {
		t.Errorf("%d tasks came in %d batches", n, len(scheduler.batches))
	}
	for i := 0; i < n; {
		tasks, err := c.Lease(t.Context(), api.LeaseRequest{AgentID: "a", MaxTasks: 700})
		if err != nil || len(tasks) == 0 {
			t.Fatalf("%d tasks, %v", len(tasks), err)
		}
		for _, task := range tasks {
			if string(task.Payload) != strconv.Itoa(i) || task.Queue != "q" ||
				task.LeaseExpiresAt != 1_700_000_000_123 {
				t.Fatalf("task %d is %+v", i, task)
			}
			i++
		}
	}
}

// TestItemErrors checks that an invalid task or call does not affect the others in its batch.
func TestItemErrors(t *testing.T) {
	scheduler := newFake()
	address, _ := start(t, scheduler, tcpserver.Options{})
	c := dial(t, address, client.TCPOptions{})
	results, err := c.Submit(t.Context(), "q", api.NewTask{Payload: []byte("1")},
		api.NewTask{Payload: []byte("{bad")}, api.NewTask{Payload: []byte("3")})
	if err != nil || len(results) != 3 || results[0].Err != nil ||
		client.StatusOf(results[1].Err) != 400 || results[2].Err != nil {
		t.Fatalf("%+v, %v", results, err)
	}
	tasks, err := c.Lease(t.Context(), api.LeaseRequest{AgentID: "a", MaxTasks: 10})
	if err != nil || len(tasks) != 2 || string(tasks[1].Payload) != "3" {
		t.Fatalf("%+v, %v", tasks, err)
	}
	outcomes, err := c.Call(t.Context(),
		api.TaskCall{Kind: api.CallHeartbeat, ID: tasks[0].ID, LeaseID: tasks[0].LeaseID,
			Progress: []byte(`0.5`)},
		api.TaskCall{Kind: api.CallComplete, ID: tasks[0].ID, LeaseID: tasks[0].LeaseID, Result: []byte(`"done"`),
			Effects: api.Effects{Tasks: map[string][]api.NewTask{"next": {{}, {}}}}},
		api.TaskCall{Kind: api.CallComplete, ID: tasks[1].ID},
		api.TaskCall{Kind: api.CallFail, ID: tasks[1].ID, LeaseID: tasks[1].LeaseID,
			Error: api.TaskError{Code: "c", Message: "m"}, Final: true, RetryAfterMS: 7},
		api.TaskCall{Kind: api.CallRelease, ID: tasks[1].ID, LeaseID: tasks[1].LeaseID},
		api.TaskCall{Kind: api.CallRequestInput, ID: tasks[1].ID, LeaseID: tasks[1].LeaseID,
			Request: []byte(`"?"`)})
	if err != nil {
		t.Fatal(err)
	}
	var refused *client.Error
	if o := outcomes[0]; o.Err != nil || !o.CancelRequested || o.LeaseExpiresAt != 1_700_000_000_456 ||
		o.Status != api.TaskRunning {
		t.Errorf("heartbeat: %+v", o)
	}
	if o := outcomes[1]; o.Err != nil || o.Status != api.TaskCompleted || len(o.Tasks) != 2 {
		t.Errorf("complete: %+v", o)
	}
	if !errors.As(outcomes[2].Err, &refused) || refused.Status != 409 || refused.Code != api.CodeLeaseLost {
		t.Errorf("without a lease: %+v", outcomes[2])
	}
	i := slices.IndexFunc(scheduler.calls, func(c api.TaskCall) bool { return c.Kind == api.CallFail })
	if c := scheduler.calls[i]; c.Error.Message != "m" || !c.Final || c.RetryAfterMS != 7 {
		t.Errorf("fail came as %+v", c)
	}
	_, err = c.Lease(t.Context(), api.LeaseRequest{AgentID: "unknown"})
	if !errors.As(err, &refused) || refused.Status != 404 || refused.Code != api.CodeAgentNotFound {
		t.Errorf("lease of an unknown agent: %v", err)
	}
}

// TestRefusedForTheMoment checks that the client resends tasks that were refused temporarily, with
// their idempotency keys, and no other tasks.
func TestRefusedForTheMoment(t *testing.T) {
	scheduler := newFake()
	seen := map[string]int{} // only one batch is handled at a time
	scheduler.submit = func(_ string, tasks []api.NewTask) ([]api.Submitted, error) {
		out := make([]api.Submitted, len(tasks))
		for i, task := range tasks {
			seen[task.IdempotencyKey]++
			switch {
			case string(task.Payload) == "2":
				out[i].Err = api.Refuse(api.KindConflict, api.CodeKeyReused, "no")
			case seen[task.IdempotencyKey] < 3 && string(task.Payload) != "0":
				out[i].Err = &api.Error{Kind: api.KindOverloaded, Code: api.CodeQueueFull,
					RetryAfter: time.Millisecond}
			default:
				out[i] = api.Submitted{Status: api.TaskQueued,
					Admission: api.AdmissionBackpressure, RetryAfterMS: 5}
			}
		}
		return out, nil
	}
	address, _ := start(t, scheduler, tcpserver.Options{})
	c := dial(t, address, client.TCPOptions{})
	results, err := c.Submit(t.Context(), "q", api.NewTask{Payload: []byte("0")},
		api.NewTask{Payload: []byte("1")}, api.NewTask{Payload: []byte("2")})
	if err != nil || results[0].Err != nil || results[1].Err != nil ||
		results[1].Admission != api.AdmissionBackpressure || client.StatusOf(results[2].Err) != 409 {
		t.Fatalf("%+v, %v", results, err)
	}
	if got := slices.Sorted(func(yield func(int) bool) {
		for _, n := range seen {
			yield(n)
		}
	}); !slices.Equal(got, []int{1, 1, 3}) {
		t.Errorf("tasks came %v times", got)
	}
}

// TestClientReconnects checks that the client resends unanswered tasks after a connection broke,
// with the same keys and in order.
func TestClientReconnects(t *testing.T) {
	blocked, broken := newFake(), make(chan struct{})
	var once sync.Once
	var keys []string
	blocked.submit = func(_ string, tasks []api.NewTask) ([]api.Submitted, error) {
		for _, task := range tasks {
			keys = append(keys, task.IdempotencyKey)
		}
		once.Do(func() { close(broken) })
		<-t.Context().Done()
		return nil, t.Context().Err()
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	first := tcpserver.New(blocked, oracle.New(), tcpserver.Options{})
	go first.Serve(ln)
	c := dial(t, ln.Addr().String(), client.TCPOptions{BatchSize: 2})
	type response struct {
		s   api.Submitted
		err error
	}
	responses := make(chan response, 10)
	for i := range 10 {
		if err := c.SubmitFunc(t.Context(), "q", &api.NewTask{Payload: strconv.AppendInt(nil, int64(i), 10)}, func(s api.Submitted, err error) { responses <- response{s, err} }); err != nil {
			t.Fatal(err)
		}
	}
	<-broken
	now, cancel := context.WithCancel(context.Background())
	cancel()
	_ = first.Shutdown(now)
	again, err := net.Listen("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	second := newFake()
	startOn(t, again, second, tcpserver.Options{})
	for range 10 {
		if a := <-responses; a.err != nil || a.s.Status != api.TaskQueued {
			t.Errorf("%+v", a)
		}
	}
	for i, task := range second.tasks {
		if string(task.Payload) != strconv.Itoa(i) || i < len(keys) && task.IdempotencyKey != keys[i] {
			t.Errorf("task %d came again as %s, key %s, before %q", i, task.Payload, task.IdempotencyKey, keys)
		}
	}
	c.Close()
	if _, err := c.Submit(t.Context(), "q", api.NewTask{}); !errors.Is(err, client.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}

// TestClientFailsOver gives a client several servers. It must leave servers that are down, hang or
// do not lead. Its tasks must arrive at the leader once and in order.
func TestClientFailsOver(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	down := ln.Addr().String()
	_ = ln.Close() // now nothing listens at this address

	var leads atomic.Bool // whether the first server leads
	leads.Store(true)
	first, second := newFake(), newFake()
	notLeader := api.Refuse(api.KindClosed, api.CodeNotLeader, "no")
	followed := make(chan struct{}, 1_000)
	first.submit = func(_ string, tasks []api.NewTask) ([]api.Submitted, error) {
		out := make([]api.Submitted, len(tasks))
		for i := range out {
			out[i] = api.Submitted{Status: api.TaskQueued, Admission: api.AdmissionOK}
			if !leads.Load() {
				out[i] = api.Submitted{Err: notLeader}
				followed <- struct{}{}
			}
		}
		return out, nil
	}
	first.lease = func() ([]api.Task, error) { return nil, notLeader }
	a, _ := start(t, first, tcpserver.Options{})
	b, _ := start(t, second, tcpserver.Options{})

	c, err := client.DialTCP(t.Context(), down, client.TCPOptions{Servers: []string{a, hangingServer(t), b}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	submit := func(payload string) {
		t.Helper()
		out, err := c.Submit(t.Context(), "q", api.NewTask{Payload: []byte(payload)})
		if err != nil || out[0].Err != nil {
			t.Fatalf("%+v, %v", out, err)
		}
	}
	submit("0")
	if len(second.tasks) > 0 {
		t.Error("a server that was not the first to answer got a task")
	}
	leads.Store(false)
	submit("1") // the first server refuses it, and the hanging one does not answer
	submit("2")
	if len(followed) == 0 {
		t.Error("the server that does not lead any more was not asked")
	}
	if len(second.tasks) != 2 || string(second.tasks[0].Payload) != "1" || string(second.tasks[1].Payload) != "2" {
		t.Errorf("the leader got %v", second.tasks)
	}

	// Here the server refuses a whole frame instead of single tasks.
	c2, err := client.DialTCP(t.Context(), a, client.TCPOptions{Servers: []string{b}})
	if err != nil {
		t.Fatal(err)
	}
	defer c2.Close()
	if tasks, err := c2.Lease(t.Context(), api.LeaseRequest{AgentID: "agent", MaxTasks: 10}); err != nil || len(tasks) != 2 {
		t.Errorf("leased %v, %v", tasks, err)
	}

	if _, err := client.DialTCP(t.Context(), down, client.TCPOptions{Servers: []string{down}}); !errors.As(err, new(*net.OpError)) {
		t.Errorf("dialled where nobody answers: %v", err)
	}
}

// hangingServer returns the address of a server that accepts clients but never answers their
// requests.
func hangingServer(t *testing.T) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() }) // no goroutine waits for the listener
	go func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			t.Cleanup(func() { _ = nc.Close() }) // the client has closed it already
			welcome, err := wire.AppendFrame(nil, wire.FrameResult, wire.FlagLast, 0, &wire.Welcome{Credits: 4})
			if err == nil {
				_, err = nc.Write(welcome)
			}
			if err != nil {
				t.Error(err)
			}
		}
	}()
	return ln.Addr().String()
}

func TestPoints(t *testing.T) {
	address, _ := start(t, newFake(), tcpserver.Options{Keys: auth.Keys{APIKey: "secret", ReadOnlyAPIKey: "look"}})
	if _, err := client.DialTCP(t.Context(), address, client.TCPOptions{APIKey: "wrong"}); client.StatusOf(err) != 401 {
		t.Fatalf("a wrong key: %v", err)
	}
	c, reader := dial(t, address, client.TCPOptions{APIKey: "secret", Compress: true}), dial(t, address,
		client.TCPOptions{APIKey: "look"})
	points := []api.Point{{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1, 0}), Payload: []byte(`{"a":"` + strings.Repeat("x", 5000) + `"}`)},
		{ID: api.UUIDID([16]byte{7}), Vectors: api.Unnamed([]float32{0, 1})}}
	if _, err := c.Upsert(t.Context(), "c", points); client.StatusOf(err) != 404 {
		t.Fatalf("without the collection: %v", err)
	}
	if err := engineOf(t).CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if _, err := engineOf(t).DeleteCollection(t.Context(), "c"); err != nil { // other tests use the same engine
			t.Error(err)
		}
	}()
	if _, err := c.Upsert(t.Context(), "c", points); err != nil {
		t.Fatal(err)
	}
	bad := []api.Point{{ID: api.NumberID(2), Vectors: api.Unnamed([]float32{1, 0}), Payload: []byte(`{`)}}
	if _, err := c.Upsert(t.Context(), "c", bad); client.StatusOf(err) != 400 {
		t.Errorf("a bad payload: %v", err)
	}
	q := api.Query{Nearest: api.Near([]float32{1, 0.5}), Limit: 5,
		Select: api.Selection{Payload: true, Vectors: true}}
	for _, c := range []*client.TCP{c, reader} {
		hits, err := c.Search(t.Context(), "c", q)
		if err != nil || len(hits) != 2 || hits[0].ID != points[0].ID || hits[1].Score != 0.5 ||
			!reflect.DeepEqual(hits[1].Vectors, points[1].Vectors) || len(hits[0].Payload) < 5000 {
			t.Errorf("%+v, %v", hits, err)
		}
	}
	if _, err := reader.Upsert(t.Context(), "c", points); client.StatusOf(err) != 403 {
		t.Errorf("a key that only reads writes: %v", err)
	}
	if results, err := reader.Submit(t.Context(), "q", api.NewTask{}); err != nil ||
		client.StatusOf(results[0].Err) != 403 {
		t.Errorf("a key that only reads submits: %+v, %v", results, err)
	}
	q.Filter, _ = api.ParseFilter([]byte(`{"must":[{"has_id":[1]}]}`))
	if hits, err := c.Search(t.Context(), "c", q); err != nil || len(hits) != 1 {
		t.Errorf("filtered: %+v, %v", hits, err)
	}
	q.Limit = 0
	if _, err := c.Search(t.Context(), "c", q); client.StatusOf(err) != 422 {
		t.Errorf("limit 0: %v", err)
	}
}

// raw is a client that can send any frames.
type raw struct {
	t testing.TB
	net.Conn
}

func (r raw) send(kind wire.FrameType, flags uint8, id uint32, m wire.Marshaler) {
	r.t.Helper()
	b, err := wire.AppendFrame(nil, kind, flags, id, m)
	if err == nil {
		_, err = r.Write(b)
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// next returns the next frame. ok is false if the connection has ended.
func (r raw) next() (h wire.Header, body []byte, ok bool) {
	r.t.Helper()
	var b [wire.HeaderBytes]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return h, nil, false
	}
	h, err := wire.ParseHeader(&b)
	if err != nil {
		r.t.Fatal(err)
	}
	body = make([]byte, h.BodyBytes)
	if _, err := io.ReadFull(r, body); err != nil {
		r.t.Fatal(err)
	}
	return h, body, true
}

// refusal reads the next frame, which must be an error with the given status.
func (r raw) refusal(id uint32, status int) {
	r.t.Helper()
	h, body, ok := r.next()
	var e wire.Error
	if ok {
		_, err := e.UnmarshalMsg(body)
		ok = err == nil
	}
	if !ok || h.Type != wire.FrameError || h.ID != id || e.Status != status {
		r.t.Errorf("got %+v %+v, want status %d for frame %d", h, e, status, id)
	}
}

func (r raw) shake(version uint16) {
	b := binary.BigEndian.AppendUint16([]byte(wire.Magic), version)
	if _, err := r.Write(append(b, 0, 0)); err != nil {
		r.t.Fatal(err)
	}
}

// pipes is a listener for connections within the process, which work in virtual time.
type pipes struct {
	conns chan net.Conn
	once  sync.Once
	done  chan struct{}
}

func newPipes() *pipes { return &pipes{conns: make(chan net.Conn), done: make(chan struct{})} }

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.done:
		return nil, net.ErrClosed
	}
}
func (p *pipes) Close() error   { p.once.Do(func() { close(p.done) }); return nil }
func (p *pipes) Addr() net.Addr { return &net.TCPAddr{} }

// connect returns a connection after the handshake and hello.
func (p *pipes) connect(t testing.TB) raw {
	t.Helper()
	r := p.stranger(t)
	r.send(wire.FrameHello, 0, 1, &wire.Hello{})
	if h, _, ok := r.next(); !ok || h.Type != wire.FrameResult || h.ID != 1 {
		t.Fatalf("hello is answered by %+v", h)
	}
	return r
}

// within tests a server that listens on pipes, in virtual time.
func within(t *testing.T, o tcpserver.Options, test func(t *testing.T, p *pipes, scheduler *fake, server *tcpserver.Server)) {
	withinOf(t, oracle.New(), o, test)
}

func withinOf(t *testing.T, engine tcpserver.Engine, o tcpserver.Options, test func(t *testing.T, p *pipes, scheduler *fake, server *tcpserver.Server)) {
	synctest.Test(t, func(t *testing.T) {
		p, scheduler := newPipes(), newFake()
		server := tcpserver.New(scheduler, engine, o)
		served := make(chan error)
		go func() { served <- server.Serve(p) }()
		test(t, p, scheduler, server)
		if err := server.Shutdown(t.Context()); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
}

// TestMalformed checks which malformed input ends the connection, and which only gets an error.
func TestMalformed(t *testing.T) {
	within(t, tcpserver.Options{}, func(t *testing.T, p *pipes, _ *fake, _ *tcpserver.Server) {
		r := p.connect(t)
		r.send(99, 0, 2, nil)
		r.refusal(2, 400)
		r.send(wire.FrameHello, 0, 3, &wire.Hello{})
		r.refusal(3, 400)
		// Has only unknown fields, which means no tasks.
		r.send(wire.FrameSubmitBatch, 0, 4, &wire.Lease{AgentID: "a"})
		if h, _, _ := r.next(); h.ID != 4 || h.Type != wire.FrameResult {
			t.Errorf("%+v", h)
		}
		r.send(wire.FrameSubmitBatch, 0, 5, wire.Raw("x"))
		r.refusal(5, 400)
		r.send(wire.FrameLease, 0, 6, &wire.Lease{})
		r.refusal(6, 422)
		r.send(wire.FrameLease, 0, 7, &wire.Lease{AgentID: "a", WaitMS: api.MaxLeaseWaitMillis + 1})
		r.refusal(7, 422)
		r.send(wire.FrameSearch, 0, 8, &wire.Search{Collection: "c",
			Vector: wire.Vectors{{Vector: api.Dense([]float32{1})}}, Limit: 1})
		r.refusal(8, 404)
		frame, _ := wire.AppendFrame(nil, wire.FrameSubmitBatch, 0, 9, wire.Raw("not S2"))
		frame[5] = wire.FlagS2
		r.Write(frame)
		r.refusal(9, 400)
		r.send(wire.FrameHeartbeatBatch, 0, 10, &wire.CallBatch{Calls: []wire.Call{{Call: "complete", LeaseID: 1},
			{Call: "heartbeat", LeaseID: 1}}})
		h, body, _ := r.next()
		var outcomes wire.OutcomeBatch
		if _, err := outcomes.UnmarshalMsg(body); err != nil || h.ID != 10 || outcomes.Results[0].Refusal() == nil ||
			outcomes.Results[1].Code != wire.CodeOK {
			t.Errorf("%+v, %v", outcomes, err)
		}
		r.send(wire.FramePing, 0, 11, nil)
		if h, _, ok := r.next(); !ok || h.ID != 11 || h.Type != wire.FrameResult {
			t.Errorf("the connection does not go on: %+v", h)
		}
		r.send(wire.FrameSubmitBatch, wire.FlagNoReply, 12, &wire.Submit{Queue: "q", Tasks: []wire.NewTask{{}}})
		r.send(wire.FrameSubmitBatch, 0, 13, &wire.Submit{Queue: "q", Tasks: []wire.NewTask{{}}})
		if h, _, ok := r.next(); !ok || h.ID != 13 {
			t.Errorf("no answer was wanted, but came: %+v", h)
		}
		r.Write([]byte{0xff, 0xff, 0xff, 0xff, 1, 0, 0, 0, 0, 0, 0, 14})
		r.refusal(14, 413)
		if _, _, ok := r.next(); ok {
			t.Error("the connection goes on after a malformed length")
		}

		ours, theirs := net.Pipe()
		p.conns <- theirs
		r = raw{t, ours}
		r.shake(9)
		r.refusal(0, 400)
		ours, theirs = net.Pipe()
		p.conns <- theirs
		r = raw{t, ours}
		r.shake(wire.Version)
		r.send(wire.FramePing, 0, 1, nil)
		r.refusal(1, 400)
		ours, theirs = net.Pipe()
		p.conns <- theirs
		ours.Write([]byte("GET / HT"))
		if n, err := ours.Read(make([]byte, 1)); n != 0 || err != io.EOF {
			t.Errorf("HTTP is answered: %d, %v", n, err)
		}
	})
}

func TestCutFrameChangesNothing(t *testing.T) {
	within(t, tcpserver.Options{}, func(t *testing.T, p *pipes, scheduler *fake, _ *tcpserver.Server) {
		scheduler.counts = true
		frame, _ := wire.AppendFrame(nil, wire.FrameSubmitBatch, 0, 2, &wire.Submit{Queue: "q", Tasks: []wire.NewTask{{}, {}}})
		for n := 1; n <= len(frame); n++ {
			r := p.connect(t)
			r.Write(frame[:n])
			synctest.Wait()
			r.Close()
			synctest.Wait()
			if submitted := scheduler.submitted.Load(); (submitted > 0) != (n == len(frame)) {
				t.Errorf("%d of %d bytes have submitted %d tasks", n, len(frame), submitted)
			}
		}
	})
}

// TestCredits checks that the server stops reading from a connection with too many unanswered
// frames, and continues after answering them.
func TestCredits(t *testing.T) {
	within(t, tcpserver.Options{}, func(t *testing.T, p *pipes, scheduler *fake, _ *tcpserver.Server) {
		release := make(chan struct{})
		var sizes []int
		scheduler.submit = func(_ string, tasks []api.NewTask) ([]api.Submitted, error) {
			<-release
			sizes = append(sizes, len(tasks))
			out := make([]api.Submitted, len(tasks))
			for i := range out {
				out[i] = api.Submitted{Status: api.TaskQueued, Admission: api.AdmissionOK}
			}
			return out, nil
		}
		r := p.connect(t)
		for id := range uint32(64) {
			r.send(wire.FrameSubmitBatch, 0, id, &wire.Submit{Queue: "q", Tasks: []wire.NewTask{{}}})
		}
		r.send(wire.FramePing, 0, 99, nil) // reaches the server's buffer but is not processed yet
		var ids []uint32
		go func() {
			for range 65 {
				h, _, _ := r.next()
				ids = append(ids, h.ID)
			}
		}()
		synctest.Wait()
		if len(ids) > 0 {
			t.Errorf("frames %d are answered", ids)
		}
		close(release)
		synctest.Wait()
		total := 0
		for _, n := range sizes {
			total += n
		}
		// All tasks that arrive during the first call are passed on together.
		if len(ids) != 65 || !slices.Contains(ids, 99) || len(sizes) > 2 || total != 64 {
			t.Errorf("frames %d are answered, which were handed on as %d", ids, sizes)
		}
		r.Close()
	})
}

// TestAgentDies checks that an agent's leases end some time after its last connection, unless the
// agent returns before that.
func TestAgentDies(t *testing.T) {
	within(t, tcpserver.Options{}, func(t *testing.T, p *pipes, scheduler *fake, _ *tcpserver.Server) {
		lease := func(r raw, agent string) {
			t.Helper()
			r.send(wire.FrameLease, 0, 5, &wire.Lease{AgentID: agent})
			if h, _, _ := r.next(); h.Type != wire.FrameLeased || h.ID != 5 {
				t.Fatalf("%+v", h)
			}
		}
		ended := func(want ...string) {
			t.Helper()
			synctest.Wait()
			scheduler.mu.Lock()
			defer scheduler.mu.Unlock()
			if !slices.Equal(scheduler.ended, want) {
				t.Errorf("ended are the leases of %q, want %q", scheduler.ended, want)
			}
		}
		one, two := p.connect(t), p.connect(t)
		lease(one, "a")
		lease(one, "b")
		lease(two, "b")
		one.Close()
		time.Sleep(tcpserver.DefaultReconnectGrace - 1)
		ended()
		time.Sleep(time.Nanosecond)
		ended("a agent_died") // b still has another connection
		two.Close()
		time.Sleep(tcpserver.DefaultReconnectGrace - 1)
		two = p.connect(t)
		lease(two, "b")
		time.Sleep(time.Hour / 60)
		ended("a agent_died") // b has returned
		two.Close()
		time.Sleep(tcpserver.DefaultReconnectGrace)
		ended("a agent_died", "b agent_died")
	})
}

// TestTeam uses two agents with the same name, one of them in a team. Each must get its own tasks,
// and the end of one must not affect the other's leases.
func TestTeam(t *testing.T) {
	all, team := newFake(), newFake()
	address, _ := start(t, all, tcpserver.Options{ReconnectGrace: time.Millisecond,
		Team: func(_ context.Context, name string) (backend.TaskBroker, error) {
			if name != "a" {
				return nil, api.Refuse(api.KindNotFound, api.CodeTeamNotFound, "there is no team %q", name)
			}
			return team, nil
		}})
	lease := func(of string, payload string) *client.TCP {
		t.Helper()
		c := dial(t, address, client.TCPOptions{Team: of})
		if out, err := c.Submit(t.Context(), "q", api.NewTask{Payload: []byte(payload)}); err != nil || out[0].Err != nil {
			t.Fatalf("%+v, %v", out, err)
		}
		tasks, err := c.Lease(t.Context(), api.LeaseRequest{AgentID: "agent", MaxTasks: 10})
		if err != nil || len(tasks) != 1 || string(tasks[0].Payload) != payload {
			t.Errorf("team %q: leased %v, %v", of, tasks, err)
		}
		return c
	}
	lease("", "1")
	lease("a", "2").Close()
	testutil.Eventually(t, "the end of the leases", func() bool {
		team.mu.Lock()
		defer team.mu.Unlock()
		return len(team.ended) > 0
	})
	all.mu.Lock()
	defer all.mu.Unlock()
	if len(all.ended) > 0 {
		t.Errorf("the leases of %v ended with those of another agent of that name", all.ended)
	}
	if _, err := client.DialTCP(t.Context(), address, client.TCPOptions{Team: "b"}); api.CodeOf(err) != api.CodeTeamNotFound {
		t.Errorf("a team that is not there: %v", err)
	}
	alone, _ := start(t, newFake(), tcpserver.Options{})
	if _, err := client.DialTCP(t.Context(), alone, client.TCPOptions{Team: "a"}); client.StatusOf(err) != 400 {
		t.Errorf("a team of a server without: %v", err)
	}
}

// TestNotCaughtUp checks that a client leaves a node that has not caught up.
func TestNotCaughtUp(t *testing.T) {
	behind, fresh := newFake(), newFake()
	a, _ := start(t, behind, tcpserver.Options{CaughtUp: func() error { return api.Refuse(api.KindClosed, api.CodeNotLeader, "behind") }})
	b, _ := start(t, fresh, tcpserver.Options{})
	if _, err := client.DialTCP(t.Context(), a, client.TCPOptions{}); api.CodeOf(err) != api.CodeNotLeader {
		t.Errorf("a client of the node alone: %v", err)
	}
	c := dial(t, a, client.TCPOptions{Servers: []string{b}})
	if out, err := c.Submit(t.Context(), "q", api.NewTask{}); err != nil ||
		out[0].Err != nil || len(fresh.tasks) != 1 {
		t.Errorf("%+v, %v", out, err)
	}
}

// TestPollDies: tasks that are leased for a connection that no longer exists must be released at
// once.
func TestPollDies(t *testing.T) {
	within(t, tcpserver.Options{}, func(t *testing.T, p *pipes, scheduler *fake, _ *tcpserver.Server) {
		r := p.connect(t)
		release := make(chan struct{})
		scheduler.lease = func() ([]api.Task, error) {
			<-release
			return []api.Task{{ID: api.TaskID{1}, LeaseID: 7}}, nil
		}
		r.send(wire.FrameLease, 0, 5, &wire.Lease{AgentID: "a", WaitMS: 30_000})
		synctest.Wait()
		r.Close()
		synctest.Wait()
		close(release)
		synctest.Wait()
		if len(scheduler.calls) != 1 || scheduler.calls[0].Kind != api.CallRelease ||
			scheduler.calls[0].LeaseID != 7 {
			t.Errorf("calls: %+v", scheduler.calls)
		}
	})
}

// slowEngine is an engine whose searches take a second.
type slowEngine struct {
	*oracle.Model
	ended chan error // gets nil if the search ended normally, or the reason why it was cancelled
}

func (e *slowEngine) Search(ctx context.Context, _ string, _ api.Query) ([]api.Hit, error) {
	select {
	case <-time.After(time.Second):
	case <-ctx.Done():
	}
	e.ended <- ctx.Err()
	return nil, ctx.Err()
}

// TestSearchDies checks that a search is cancelled when its connection ends, but not when the
// server shuts down.
func TestSearchDies(t *testing.T) {
	engine := &slowEngine{Model: oracle.New()}
	f := func(end func(r raw, s *tcpserver.Server), want error) {
		t.Helper()
		withinOf(t, engine, tcpserver.Options{}, func(t *testing.T, p *pipes, _ *fake, server *tcpserver.Server) {
			engine.ended = make(chan error, 1)
			r := p.connect(t)
			r.send(wire.FrameSearch, 0, 5, &wire.Search{Collection: "c",
				Vector: wire.Vectors{{Vector: api.Dense([]float32{1})}}, Limit: 1})
			synctest.Wait()
			end(r, server)
			if err := <-engine.ended; !errors.Is(err, want) {
				t.Errorf("the search ended with %v, want %v", err, want)
			}
			r.Close()
		})
	}
	f(func(r raw, _ *tcpserver.Server) { r.Close() }, context.Canceled)
	f(func(r raw, s *tcpserver.Server) {
		go s.Shutdown(context.Background())
		go io.Copy(io.Discard, r)
	}, nil)
}

// TestLargeLease checks that tasks that do not fit into one response are released.
func TestLargeLease(t *testing.T) {
	scheduler := newFake()
	address, _ := start(t, scheduler, tcpserver.Options{})
	c := dial(t, address, client.TCPOptions{})
	large := api.NewTask{Payload: []byte(`"` + strings.Repeat("x", api.MaxTaskBytes-2) + `"`)}
	if results, err := c.Submit(t.Context(), "q", slices.Repeat([]api.NewTask{large}, 20)...); err != nil ||
		results[19].Err != nil {
		t.Fatal(err, results[19].Err)
	}
	tasks, err := c.Lease(t.Context(), api.LeaseRequest{AgentID: "a", MaxTasks: 20})
	if err != nil || len(tasks) != 14 {
		t.Fatalf("%d tasks, %v", len(tasks), err)
	}
	if err := c.Ping(t.Context()); err != nil { // only makes sure that the connection still works
		t.Fatal(err)
	}
	for released := 0; released != 6; {
		scheduler.mu.Lock()
		released = len(scheduler.calls)
		scheduler.mu.Unlock()
	}
}

// TestShutdown checks that running requests are answered, that clients are told to leave, and that
// leases stay valid. A poll that waits gets no response, because the client would believe that
// there are no tasks.
func TestShutdown(t *testing.T) {
	within(t, tcpserver.Options{}, func(t *testing.T, p *pipes, scheduler *fake, server *tcpserver.Server) {
		release := make(chan struct{})
		scheduler.submit = func(string, []api.NewTask) ([]api.Submitted, error) {
			<-release
			return []api.Submitted{{Status: api.TaskQueued, Admission: api.AdmissionOK}}, nil
		}
		r := p.connect(t)
		r.send(wire.FrameLease, 0, 2, &wire.Lease{AgentID: "a", WaitMS: 30_000})
		r.send(wire.FrameSubmitBatch, 0, 3, &wire.Submit{Queue: "q", Tasks: []wire.NewTask{{}}})
		synctest.Wait()
		var got []string
		read := make(chan struct{})
		go func() {
			defer close(read)
			for {
				h, _, ok := r.next()
				if !ok {
					return
				}
				got = append(got, fmt.Sprintf("%s %d", h.Type, h.ID))
			}
		}()
		down := make(chan error)
		go func() { down <- server.Shutdown(t.Context()) }()
		synctest.Wait()
		close(release)
		if err := <-down; err != nil {
			t.Error(err)
		}
		<-read
		if want := []string{"goaway 0", "result 3"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		time.Sleep(time.Minute)
		if len(scheduler.ended) > 0 {
			t.Errorf("the leases of %q ended with the server", scheduler.ended)
		}
	})
}

// TestIdle checks that an idle connection is closed, unless it waits for a response.
func TestIdle(t *testing.T) {
	within(t, tcpserver.Options{IdleTimeout: 10 * time.Second},
		func(t *testing.T, p *pipes, _ *fake, _ *tcpserver.Server) {
			r := p.connect(t)
			begin := time.Now()
			r.send(wire.FrameLease, 0, 2, &wire.Lease{AgentID: "a", WaitMS: 25_000})
			if h, _, ok := r.next(); !ok || h.Type != wire.FrameLeased {
				t.Errorf("%+v", h)
			}
			if _, _, ok := r.next(); ok || time.Since(begin) != 30*time.Second {
				t.Errorf("ended after %v", time.Since(begin))
			}
		})
}

// TestFramesAreBounded checks that a frame is refused if there is no memory for it, and that the
// connection stays open. Other connections may use up the memory as well.
func TestFramesAreBounded(t *testing.T) {
	memory := quota.NewMemory(10_000)
	within(t, tcpserver.Options{Memory: memory},
		func(t *testing.T, p *pipes, _ *fake, _ *tcpserver.Server) {
			r := p.connect(t)
			large := &wire.Submit{Queue: "q", Tasks: []wire.NewTask{{Payload: wire.Raw(`"` + strings.Repeat("x", 20_000) + `"`)}}}
			go r.send(wire.FrameSubmitBatch, 0, 2, large)
			r.refusal(2, 413)
			small := &wire.Submit{Queue: "q", Tasks: []wire.NewTask{{Payload: wire.Raw(`"x"`)}}}
			const full = 10_000 + 10_000/16 // with the headroom for small frames
			memory.Overdraw(quota.Owner, full)
			r.send(wire.FrameSubmitBatch, 0, 4, small)
			r.refusal(4, 429)
			memory.Return(quota.Owner, full)
			r.send(wire.FrameSubmitBatch, 0, 5, small)
			if h, _, ok := r.next(); !ok || h.ID != 5 || h.Type == wire.FrameError {
				t.Errorf("%+v", h)
			}
			r.Close()
		})
}

// FuzzConnection sends random data to a server after the hello.
func FuzzConnection(f *testing.F) {
	seed := func(flags uint8) (b []byte) {
		b, _ = wire.AppendFrame(b, wire.FrameSubmitBatch, flags, 1,
			&wire.Submit{Queue: "q", Tasks: []wire.NewTask{{Payload: wire.Raw(`"` + strings.Repeat("x", 2000) + `"`)}}})
		b, _ = wire.AppendFrame(b, wire.FrameLease, 0, 2, &wire.Lease{AgentID: "a", WaitMS: 1})
		b, _ = wire.AppendFrame(b, wire.FrameAckBatch, 0, 3,
			&wire.CallBatch{Calls: []wire.Call{{Call: "complete", LeaseID: 1, Tasks: wire.Nested{0x80}}}})
		b, _ = wire.AppendFrame(b, wire.FrameUpsert, 0, 4,
			&wire.Upsert{Collection: "c", Points: []wire.Point{{Vector: wire.Vectors{{Vector: api.Dense([]float32{1})}}}}})
		b, _ = wire.AppendFrame(b, wire.FrameSearch, 0, 5,
			&wire.Search{Collection: "c", Vector: wire.Vectors{{Vector: api.Dense([]float32{1})}}, Limit: 1})
		b, _ = wire.AppendFrame(b, wire.FramePing, 0, 6, nil)
		return b
	}
	f.Add(seed(0))
	f.Add(seed(wire.FlagS2))
	f.Add(seed(wire.FlagZstd))
	p := newPipes()
	server := tcpserver.New(newFake(), oracle.New(), tcpserver.Options{ReconnectGrace: time.Nanosecond})
	go server.Serve(p)
	f.Fuzz(func(t *testing.T, b []byte) {
		r := p.connect(t)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			io.Copy(io.Discard, r.Conn)
		}()
		r.Write(b) // fails if the server has closed the connection
		r.Close()
		<-ended
	})
}

// TestTokensOfParts checks that tokens for a queue, a team and memories open nothing here
// except submissions to that queue and team.
func TestTokensOfParts(t *testing.T) {
	keys := auth.Keys{APIKey: "secret", JWTRBAC: true}
	address, _ := start(t, newFake(), tcpserver.Options{Keys: keys})
	text, err := token.Sign(keys.APIKey, &token.Claims{Queues: []token.Queue{{Name: "q", Access: token.QueueAll}},
		Teams:    []token.Team{{Name: "t", Access: token.Write}},
		Memories: []token.Memories{{Collection: "c", Scope: api.MemoryScope{UserID: "u"}, Access: token.Write}}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.DialTCP(t.Context(), address, client.TCPOptions{APIKey: text, Team: "other"}); client.StatusOf(err) != 403 {
		t.Errorf("hello for a team: %v", err)
	}
	c := dial(t, address, client.TCPOptions{APIKey: text})
	f := func(what string, err error) {
		t.Helper()
		if client.StatusOf(err) != 403 {
			t.Errorf("%s: %v", what, err)
		}
	}
	submitted, err := c.Submit(t.Context(), "other", api.NewTask{})
	f("submit", cmp.Or(err, submitted[0].Err))
	_, err = c.Lease(t.Context(), api.LeaseRequest{Queue: "q", AgentID: "a"})
	f("lease", err)
	called, err := c.Call(t.Context(), api.TaskCall{Kind: api.CallRelease, ID: api.TaskID{1}, LeaseID: 1})
	f("call", cmp.Or(err, called[0].Err))
	_, err = c.Upsert(t.Context(), "c", []api.Point{{ID: api.NumberID(1)}})
	f("upsert", err)
	_, err = c.Search(t.Context(), "c", api.Query{Nearest: api.Near([]float32{1}), Limit: 1})
	f("search", err)
}

// failingCheck is the backend.Consistency of a node that cannot catch up.
type failingCheck struct{ err error }

func (f failingCheck) Current(context.Context) error { return f.err }

func (failingCheck) Try(context.Context, func(context.Context) error) (bool, error) {
	return false, nil
}

// TestCurrent checks that searches and upserts wait for the latest writes of the cluster.
func TestCurrent(t *testing.T) {
	behind := api.Errorf(api.KindTimeout, "behind")
	address, _ := start(t, newFake(), tcpserver.Options{Consistency: failingCheck{behind}})
	c := dial(t, address, client.TCPOptions{Attempts: 1})
	_, search := c.Search(t.Context(), "c", api.Query{Nearest: api.Near([]float32{1}), Limit: 1})
	_, upsert := c.Upsert(t.Context(), "c", []api.Point{{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1})}})
	for _, err := range []error{search, upsert} {
		if err == nil || !strings.Contains(err.Error(), "behind") {
			t.Errorf("got %v, want the error of the check", err)
		}
	}
}
