package transport

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// TestCall uses bodies of many lengths, especially around the sizes where frames and connections
// change.
func TestCall(t *testing.T) {
	p := newPair(t, Options{})
	for _, n := range []int{0, 1, 200, chunkBytes - 1, chunkBytes, chunkBytes + 1, 3 * chunkBytes, growBytes + 1, 5<<20 + 17} {
		body := pattern(n)
		got, err := p.call(t.Context(), methodEcho, body)
		if err != nil || !bytes.Equal(got, body) {
			t.Errorf("echo of %d bytes: %d, %v", n, len(got), err)
		}
	}
}

// TestErrorsCross checks which error the caller gets for each error of a handler.
func TestErrorsCross(t *testing.T) {
	security := files(t)
	var response error
	server, caller := listen(t, Options{Security: security}), listen(t, Options{Security: security})
	server.Handle(1, func(_ context.Context, from string, _ []byte) ([]byte, error) {
		if from != caller.Addr().String() {
			return nil, fmt.Errorf("from %s", from)
		}
		return nil, response
	})
	server.Start()
	long := strings.Repeat("ü", errorTextBytes)
	f := func(err error, want api.Error) {
		t.Helper()
		response = err
		_, got := caller.Call(t.Context(), server.Addr().String(), 1, nil)
		var e *api.Error
		if !errors.As(got, &e) || *e != want || errors.Is(got, ErrUnreachable) || errors.Is(got, ErrUnknown) {
			t.Errorf("%.200v crossed as %#.200v, want %#.200v", err, got, want)
		}
	}
	f(&api.Error{Kind: api.KindOverloaded, Text: "später", RetryAfter: 1500 * time.Millisecond, Code: api.CodeQueueFull},
		api.Error{Kind: api.KindOverloaded, Text: "später", RetryAfter: 1500 * time.Millisecond,
			Code: api.CodeQueueFull})
	f(api.Errorf(api.KindNotFound, "collection %q", "x"),
		api.Error{Kind: api.KindNotFound, Text: `collection "x"`})
	f(fmt.Errorf("write: %w", api.Refuse(api.KindConflict, api.CodeLeaseLost, "gone")),
		api.Error{Kind: api.KindConflict, Text: "write: gone", Code: api.CodeLeaseLost})
	for _, kind := range []api.Kind{api.KindTimeout, api.KindNotFound} {
		for _, effect := range []api.Effect{api.EffectNone, api.EffectUnknown} {
			f(&api.Error{Kind: kind, Effect: effect}, api.Error{Kind: kind, Effect: effect})
		}
	}

	const open = api.EffectUnknown
	f(errors.New("disk"), api.Error{Kind: api.KindInternal, Text: "disk", Effect: open})
	// The handler's own timeout, not the call's.
	f(context.DeadlineExceeded, api.Error{Kind: api.KindTimeout, Text: "context deadline exceeded", Effect: open})
	f(errors.New(long), api.Error{Kind: api.KindInternal, Text: long[:errorTextBytes], Effect: open})
	f(errors.New("x"+long), api.Error{Kind: api.KindInternal, Text: "x" + long[:errorTextBytes-2], Effect: open})
}

// TestKindsKeepTheirNumbers fails if the kinds are reordered, because nodes of different versions
// exchange their numbers.
func TestKindsKeepTheirNumbers(t *testing.T) {
	names := []string{"internal", "invalid", "unprocessable", "not found", "exists", "too large", "overloaded",
		"no memory", "timeout", "closed", "unsupported", "no space", "limited", "conflict"}
	for i, name := range names {
		if got := api.Kind(i).String(); got != name {
			t.Errorf("kind %d is %q, want %q", i, got, name)
		}
	}
}

// check checks the outcome and the kind of a call's error.
func check(t testing.TB, what string, err, outcome error, kind api.Kind) {
	t.Helper()
	var e *api.Error
	if !errors.Is(err, outcome) || !errors.As(err, &e) || api.KindOf(err) != kind {
		t.Errorf("%s: %v (%s), want %v (%s)", what, err, api.KindOf(err), outcome, kind)
	}
	if errors.Is(err, ErrUnreachable) && errors.Is(err, ErrUnknown) {
		t.Errorf("%s: %v is both", what, err)
	}
}

func TestRefusals(t *testing.T) {
	p := newPair(t, Options{BodyBytes: 1 << 20})
	_, err := p.call(t.Context(), 77, nil)
	check(t, "a method that is not there", err, ErrUnreachable, api.KindUnsupported)
	_, err = p.call(t.Context(), 77, pattern(5*chunkBytes))
	check(t, "a method that is not there, in chunks", err, ErrUnreachable, api.KindUnsupported)
	_, err = p.call(t.Context(), methodEcho, make([]byte, 1<<20+1))
	check(t, "a body that is too long here", err, ErrUnreachable, api.KindTooLarge)
	p.caller.o.BodyBytes = 2 << 20
	_, err = p.call(t.Context(), methodEcho, make([]byte, 1<<20+1))
	check(t, "a body that is too long there", err, ErrUnreachable, api.KindTooLarge)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = p.call(ended, methodEcho, nil)
	check(t, "a context that has ended", err, ErrUnreachable, api.KindTimeout)
	if got, err := p.call(t.Context(), methodEcho, pattern(1<<20)); err != nil || len(got) != 1<<20 {
		t.Errorf("after refusals: %d bytes, %v", len(got), err)
	}
}

// TestReplyTooLarge: the handler has already run when its reply turns out to be too large, so the
// outcome is unknown.
func TestReplyTooLarge(t *testing.T) {
	security := files(t)
	server, caller := listen(t, Options{Security: security, BodyBytes: 1 << 20}), listen(t,
		Options{Security: security, BodyBytes: 1 << 19})
	server.Handle(1, func(_ context.Context, _ string, body []byte) ([]byte, error) {
		return make([]byte, binary.BigEndian.Uint32(body)), nil
	})
	server.Start()
	call := func(n uint32) ([]byte, error) {
		return caller.Call(t.Context(), server.Addr().String(), 1, binary.BigEndian.AppendUint32(nil, n))
	}
	_, err := call(1<<20 + 1)
	check(t, "a reply that is too long to be sent", err, ErrUnknown, api.KindTimeout)
	_, err = call(1<<19 + 1)
	check(t, "a reply that is too long to be received", err, ErrUnknown, api.KindTimeout)
	if got, err := call(1 << 19); err != nil || len(got) != 1<<19 {
		t.Errorf("after such replies: %d bytes, %v", len(got), err)
	}
}

// TestManyCalls checks that each of many concurrent calls gets its own response, and that two
// connections are enough for all.
func TestManyCalls(t *testing.T) {
	network := &faulty{}
	p := newPair(t, Options{Dial: network.dial, Handlers: 100})
	var calls sync.WaitGroup
	for i := range 1000 {
		calls.Go(func() {
			body := append(binary.BigEndian.AppendUint32(nil, uint32(i)), pattern(i*100)...)
			if got, err := p.call(t.Context(), methodEcho, body); err != nil || !bytes.Equal(got, body) {
				t.Errorf("call %d: %d bytes, %v", i, len(got), err)
			}
		})
	}
	calls.Wait()
	if n := network.count(); n != 2 {
		t.Errorf("%d connections, want 2", n)
	}
}

// TestHandlersAreBounded: calls beyond the limits of their method are refused, while other methods
// still accept calls.
func TestHandlersAreBounded(t *testing.T) {
	p := newPair(t, Options{Handlers: 2, Queue: 3})
	var results []<-chan error
	for range 2 {
		results = append(results, p.start(t.Context(), methodBlock, nil))
		testutil.Receive(t, "handler", p.entered)
	}
	for range 3 {
		results = append(results, p.start(t.Context(), methodBlock, nil))
	}
	block := p.server.methods[methodBlock]
	testutil.Eventually(t, "all are there", func() bool { return block.admitted.Load() == 5 })
	_, err := p.call(t.Context(), methodBlock, nil)
	check(t, "one too many", err, ErrUnreachable, api.KindOverloaded)
	var e *api.Error
	errors.As(err, &e)
	if e.RetryAfter != overloadRetry {
		t.Errorf("retry after %s", e.RetryAfter)
	}
	if _, err := p.call(t.Context(), methodEcho, nil); err != nil {
		t.Errorf("another method: %v", err)
	}
	select {
	case <-p.entered:
		t.Error("a third handler runs")
	default:
	}
	close(p.release)
	for _, r := range results {
		if err := testutil.Receive(t, "call", r); err != nil {
			t.Errorf("a call within the bounds: %v", err)
		}
	}
	waitZero(t, p.server)
}

// TestWaitingHandlers makes a call wait for another call of the same method. The second one arrives
// when all ordinary permits are taken.
func TestWaitingHandlers(t *testing.T) {
	const methodMeet = 3
	security := files(t)
	server := listen(t, Options{Handlers: 1, Queue: 1, Security: security})
	meet := make(chan struct{})
	server.HandleWaiting(methodMeet, func(ctx context.Context, _ string, body []byte) ([]byte, error) {
		select { // the first call waits for the second
		case meet <- struct{}{}:
		case <-meet:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		return body, nil
	})
	server.Start()
	caller := listen(t, Options{Security: security})
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Timeout)
	defer cancel()
	results := make(chan error, 2)
	for range 2 {
		go func() {
			_, err := caller.Call(ctx, server.Addr().String(), methodMeet, nil)
			results <- err
		}()
	}
	for range 2 {
		if err := testutil.Receive(t, "call", results); err != nil {
			t.Error(err)
		}
	}
}

// waitZero waits until calls that have ended hold no permits and no budget. These are released
// shortly after the response.
func waitZero(t testing.TB, n *Transport) {
	t.Helper()
	held := func() (sum int64) {
		for _, m := range n.methods {
			if m != nil {
				sum += m.admitted.Load() + int64(len(m.permits))
			}
		}
		return sum + n.budgets[0].used.Load() + n.budgets[1].used.Load()
	}
	testutil.Eventually(t, "calls that have ended hold nothing", func() bool { return held() == 0 })
}

// TestBudget: bodies beyond the budget are refused, and refused bodies do not count against it.
func TestBudget(t *testing.T) {
	p := newPair(t, Options{})
	p.server.budgets[1].max = 1 << 20
	first := p.start(t.Context(), methodBlock, pattern(600<<10))
	ctx := testutil.Receive(t, "handler", p.entered)
	_, err := p.call(t.Context(), methodBlock, pattern(600<<10))
	check(t, "a body beyond the budget", err, ErrUnreachable, api.KindOverloaded)
	if _, err := p.call(t.Context(), methodEcho, pattern(chunkBytes)); err != nil {
		t.Errorf("a small body meanwhile: %v", err)
	}
	close(p.release)
	if err := testutil.Receive(t, "call", first); err != nil {
		t.Error(err)
	}
	waitZero(t, p.server)
	if ctx.Err() == nil {
		t.Error("the context of a handler that has returned goes on")
	}
	if _, err := p.call(t.Context(), methodBlock, pattern(600<<10)); err != nil {
		t.Errorf("with the budget free again: %v", err)
	}
}

// TestCancel: if the caller cancels, the handler's context ends, and the outcome is unknown to the
// caller.
func TestCancel(t *testing.T) {
	p := newPair(t, Options{})
	for _, n := range []int{10, 3 * chunkBytes} {
		ctx, cancel := context.WithCancel(t.Context())
		result := p.start(ctx, methodBlock, pattern(n))
		testutil.Receive(t, "handler", p.entered)
		cancel()
		check(t, "a cancelled call", testutil.Receive(t, "call", result), ErrUnknown, api.KindTimeout)
		if err := testutil.Receive(t, "end of the handler's context", p.ended); !errors.Is(err, context.Canceled) {
			t.Errorf("the handler's context: %v", err)
		}
	}
	waitZero(t, p.server)
	if _, err := p.call(t.Context(), methodEcho, pattern(10)); err != nil {
		t.Errorf("afterwards: %v", err)
	}
}

// TestDeadlineCrosses: the handler's context has the same deadline as the caller's.
func TestDeadlineCrosses(t *testing.T) {
	p := newPair(t, Options{})
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	p.start(ctx, methodBlock, nil)
	deadline, ok := testutil.Receive(t, "handler", p.entered).Deadline()
	if left := time.Until(deadline); !ok || left > time.Hour || left < 50*time.Minute {
		t.Errorf("of an hour, %s are left (%t)", left, ok)
	}
	p.start(t.Context(), methodBlock, nil)
	if deadline, ok := testutil.Receive(t, "handler", p.entered).Deadline(); ok {
		t.Errorf("of no deadline, %s has come", deadline)
	}
	// A slow machine may not start the handler within the first limits.
	for limit := 20 * time.Millisecond; len(p.entered) == 0; limit *= 2 {
		short, cancel := context.WithTimeout(t.Context(), limit)
		if _, err := p.call(short, methodBlock, nil); err == nil {
			t.Error("a call went on beyond its deadline")
		}
		cancel()
	}
	if err := testutil.Receive(t, "end of the handler's context", p.ended); err == nil {
		t.Error("the handler's context has not ended")
	}
	close(p.release)
}

// TestCancelledInQueue: a call that is cancelled while it is queued does not run.
func TestCancelledInQueue(t *testing.T) {
	p := newPair(t, Options{Handlers: 1, Queue: 1})
	first := p.start(t.Context(), methodBlock, nil)
	testutil.Receive(t, "handler", p.entered)
	ctx, cancel := context.WithCancel(t.Context())
	second := p.start(ctx, methodBlock, nil)
	block := p.server.methods[methodBlock]
	testutil.Eventually(t, "it is there", func() bool { return block.admitted.Load() == 2 })
	cancel()
	check(t, "a call in the queue", testutil.Receive(t, "call", second), ErrUnknown, api.KindTimeout)
	testutil.Eventually(t, "it is gone", func() bool { return block.admitted.Load() == 1 })
	close(p.release)
	if err := testutil.Receive(t, "call", first); err != nil {
		t.Error(err)
	}
	select {
	case <-p.entered:
		t.Error("the cancelled call ran")
	default:
	}
}

// TestCutMidCall cuts the connection. Calls that were written, even in part, have an unknown
// outcome; the others had no effect. The next call reaches the node again.
func TestCutMidCall(t *testing.T) {
	network := &faulty{}
	p := newPair(t, Options{Dial: network.dial})
	running := p.start(t.Context(), methodBlock, nil)
	testutil.Receive(t, "handler", p.entered)
	conn := network.last()
	unblock := conn.block()
	written := p.start(t.Context(), methodEcho, []byte("written in part"))
	testutil.Receive(t, "write", conn.held)
	queued := p.start(t.Context(), methodEcho, []byte("not written"))
	ctx, cancel := context.WithCancel(t.Context())
	given := p.start(ctx, methodEcho, []byte("not written, and given up"))
	small := p.caller.peers[way{address: p.address()}].small.conn
	testutil.Eventually(t, "all are queued", func() bool {
		small.mu.Lock()
		defer small.mu.Unlock()
		return len(small.calls) == 4
	})
	cancel()
	check(t, "given up before it was written", testutil.Receive(t, "call", given),
		ErrUnreachable, api.KindTimeout)
	network.cut()
	unblock()
	check(t, "written", testutil.Receive(t, "call", written), ErrUnknown, api.KindTimeout)
	check(t, "running", testutil.Receive(t, "call", running), ErrUnknown, api.KindTimeout)
	check(t, "queued", testutil.Receive(t, "call", queued), ErrUnreachable, api.KindOverloaded)
	if err := testutil.Receive(t, "end of the handler's context", p.ended); err == nil {
		t.Error("the handler goes on")
	}
	if _, err := p.call(t.Context(), methodEcho, nil); err != nil {
		t.Errorf("after the cut: %v", err)
	}
}

// TestPeerComesBack: calls to a node that is down fail at once, and succeed soon after it is back.
func TestPeerComesBack(t *testing.T) {
	security := files(t)
	caller := listen(t, Options{Security: security})
	first := listen(t, Options{Security: security})
	address := first.Addr().String()
	first.Start()
	_, err := caller.Call(t.Context(), address, methodEcho, nil)
	check(t, "a node without methods", err, ErrUnreachable, api.KindUnsupported)
	first.Close()
	for range 12 {
		start := time.Now()
		_, err := caller.Call(t.Context(), address, methodEcho, nil)
		check(t, "a node that is gone", err, ErrUnreachable, api.KindOverloaded)
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("that took %s", took)
		}
	}
	again, err := Listen(address, Options{Cluster: "test", Security: security, Logger: testLog(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	again.Handle(methodEcho, func(_ context.Context, _ string, body []byte) ([]byte, error) { return body, nil })
	again.Start()
	start := time.Now()
	if _, err := caller.Call(t.Context(), address, methodEcho, nil); err != nil {
		t.Errorf("a node that is back: %v", err)
	}
	took := time.Since(start)
	t.Logf("reached after %s", took)
	if took > redialMax+2*time.Second { // extra time for a busy machine
		t.Errorf("reached after %s", took)
	}
}

// TestPanic: if a handler panics, the outcome of its call is unknown, and other calls are not
// affected.
func TestPanic(t *testing.T) {
	security := files(t)
	server, caller := listen(t, Options{Security: security, Handlers: 1}), listen(t, Options{Security: security})
	server.Handle(1, func(_ context.Context, _ string, body []byte) ([]byte, error) {
		if len(body) > 0 {
			panic("of a test")
		}
		return nil, nil
	})
	server.Start()
	for range 3 {
		_, err := caller.Call(t.Context(), server.Addr().String(), 1, []byte{1})
		check(t, "a panic", err, ErrUnknown, api.KindTimeout)
		if _, err := caller.Call(t.Context(), server.Addr().String(), 1, nil); err != nil {
			t.Errorf("after a panic: %v", err)
		}
	}
}

// TestClose: closing the answering node cancels its handlers and still sends their responses.
// Closing the calling node fails its calls at once.
func TestClose(t *testing.T) {
	p := newPair(t, Options{})
	result := p.start(t.Context(), methodBlock, nil)
	testutil.Receive(t, "handler", p.entered)
	p.server.Close()
	if err := testutil.Receive(t, "end of the handler's context", p.ended); err == nil {
		t.Error("the handler's context goes on")
	}
	check(t, "a call of a node that closes", testutil.Receive(t, "call", result), ErrUnknown, api.KindTimeout)
	_, err := p.call(t.Context(), methodEcho, nil)
	check(t, "a call of a node that is closed", err, ErrUnreachable, api.KindOverloaded)

	p = newPair(t, Options{})
	result = p.start(t.Context(), methodBlock, nil)
	testutil.Receive(t, "handler", p.entered)
	p.caller.Close()
	check(t, "a call from a node that closes", testutil.Receive(t, "call", result), ErrUnknown, api.KindTimeout)
	_, err = p.call(t.Context(), methodEcho, nil)
	check(t, "a call from a node that is closed", err, ErrUnreachable, api.KindClosed)
	if _, err := p.caller.Group(1); api.KindOf(err) != api.KindClosed {
		t.Errorf("a group of a node that is closed: %v", err)
	}
	if err := p.caller.Close(); err != nil {
		t.Errorf("a second Close: %v", err)
	}
}

// TestOutcomes makes calls of all sizes while connections break, callers give up and the answering
// node restarts. Then it compares the outcomes that callers saw with the calls that actually ran.
func TestOutcomes(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	security := files(t)
	network := &faulty{}
	caller := listen(t, Options{Security: security, Dial: network.dial})

	var mu sync.Mutex // guards the variables below
	ran, told := map[uint64]int{}, map[uint64]error{}
	serve := func(address string) *Transport {
		n, err := Listen(address, Options{Cluster: "test", Security: security, Handlers: 8,
			Queue: 40, Logger: testLog(t)})
		if err != nil {
			t.Fatal(err)
		}
		n.Handle(1, func(_ context.Context, _ string, body []byte) ([]byte, error) {
			mu.Lock()
			defer mu.Unlock()
			ran[binary.BigEndian.Uint64(body)]++
			return body, nil
		})
		n.Start()
		return n
	}
	address := testutil.Address(t)
	server := serve(address)

	const callers, faults = 40, 40
	var next, answered atomic.Int64
	stop := make(chan struct{})
	var calls sync.WaitGroup
	for range callers {
		own := rand.New(rand.NewPCG(rng.Uint64(), 1))
		calls.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				id := uint64(next.Add(1))
				body := pattern(8 + own.IntN(chunkBytes<<own.IntN(3)))
				binary.BigEndian.PutUint64(body, id)
				ctx, cancel := context.WithTimeout(t.Context(), testutil.Timeout)
				if own.IntN(4) == 0 {
					ctx, cancel = context.WithTimeout(t.Context(), time.Duration(own.IntN(5_000))*time.Microsecond)
				}
				reply, err := caller.Call(ctx, address, 1, body)
				cancel()
				if err == nil {
					answered.Add(1)
					if !bytes.Equal(reply, body) {
						t.Errorf("call %d: another reply than its own", id)
					}
				}
				mu.Lock()
				told[id] = err
				mu.Unlock()
			}
		})
	}
	for range faults {
		enough := answered.Load() + 1 + rng.Int64N(40)
		testutil.Eventually(t, "calls are answered", func() bool { return answered.Load() >= enough })
		if rng.IntN(6) == 0 {
			server.Close()
			server = serve(address)
		} else {
			network.cut()
		}
	}
	close(stop)
	calls.Wait()
	server.Close()
	var unreached, unclear int
	for id, err := range told {
		n := ran[id]
		switch {
		case n > 1:
			t.Errorf("call %d ran %d times", id, n)
		case err == nil:
			if n == 0 {
				t.Errorf("call %d did not run, and was answered", id)
			}
		case errors.Is(err, ErrUnreachable):
			unreached++
			if n != 0 {
				t.Errorf("call %d ran, and its caller was told that it was not delivered: %v", id, err)
			}
		case errors.Is(err, ErrUnknown):
			unclear++
		default:
			t.Errorf("call %d: %v", id, err)
		}
	}
	t.Logf("%d answered, %d not delivered, %d unknown", answered.Load(), unreached, unclear)
}

// TestLargeTakesTurns: small messages and other large ones wait for one chunk of a large message,
// not for all of it.
func TestLargeTakesTurns(t *testing.T) {
	var s sender
	here, there := net.Pipe()
	defer here.Close()
	defer there.Close()
	s.init(here)
	s.push(&message{kind: frameReply, id: 1, body: pattern(10 * chunkBytes)})
	s.push(&message{kind: frameReply, id: 2, body: pattern(10 * chunkBytes)})
	var order []uint64
	take := func() {
		buf, _ := s.take(nil)
		frames := newFrames(bytes.NewReader(buf))
		for {
			f, err := frames.next()
			if err != nil {
				return
			}
			order = append(order, f.id)
		}
	}
	take()
	take()
	s.push(&message{kind: frameReply, id: 3, body: []byte("small")})
	take()
	take()
	if got := fmt.Sprint(order); got != "[1 2 3 1 2]" {
		t.Errorf("written in the order %s", got)
	}
}
