package client

import (
	"cmp"
	"context"
	crand "crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/replaying"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/wire"
)

// Defaults of TCPOptions, and fixed limits.
const (
	DefaultBatchSize  = 100
	DefaultBatchWait  = 10 * time.Millisecond
	DefaultMaxPending = 10_000

	tcpDialTimeout     = 4 * time.Second
	tcpPingEvery       = 30 * time.Second // less than the time after which servers close a silent connection
	tcpReadBufferBytes = 64 << 10
	// A buffer larger than this is not reused. This size is enough for all unanswered frames
	// together if each message has 1 KB.
	tcpKeptBufferBytes = 8 << 20
	tcpFramesMax       = 64      // frames without a response; fewer if the server grants fewer
	tcpBatchBytesMax   = 8 << 20 // bytes of the messages in one batch

	// A hello names so many agents at most, which is half of what a server allows for a connection.
	// With the key, they must fit into the 16 KiB of that frame.
	tcpAgentsMax      = 500
	tcpAgentsBytesMax = 15 << 10

	// A server that owes a response and has been silent for tcpQuietAfter gets a ping. If it stays
	// silent for as long again, the connection is closed. Large requests before the ping add up to
	// tcpWriteMax to that time.
	tcpQuietAfter = 2 * time.Second
	tcpWriteMax   = 30 * time.Second
	tcpWatchEvery = tcpQuietAfter / 4

	// tcpFirstDialsMin is how often DialTCP tries at least. Several nodes may share an address.
	tcpFirstDialsMin = 3
)

// TCPOptions tune a TCP client. The zero value works.
type TCPOptions struct {
	APIKey   string
	Team     string      // team whose tasks the client handles; empty: the tasks that belong to no team
	TLS      *tls.Config // nil: no TLS
	Compress bool        // compress batches and responses with S2
	// Servers are the addresses of other servers of the same cluster. The client connects to them
	// when the current server fails or reaches no leader.
	Servers []string
	// HTTP has the URL of each server's HTTP API, that of the dialed address first, as in
	// "http://127.0.0.1:7000". The client needs it only while the TCP protocol is switched off, and
	// only if the API has another port there than on the server's machine, as with containers. nil:
	// the server names the port.
	HTTP []string

	BatchSize  int           // messages per batch; 0: DefaultBatchSize
	BatchWait  time.Duration // how long a message waits for a full batch while another batch has no response yet; 0: DefaultBatchWait
	MaxPending int           // limits the messages without a response; beyond it, new messages wait. 0: DefaultMaxPending
	// Attempts limits how often the client sends a message that the server refuses temporarily. It
	// also limits how often in a row the client dials each server. 0 means DefaultClusterAttempts.
	// It means DefaultAttempts for timeouts, and with one address if the server is overloaded or
	// nothing listens.
	Attempts int
}

// DefaultClusterAttempts gives a cluster about a minute to elect a leader.
const DefaultClusterAttempts = 40

// TCP calls a server, or the servers of a cluster, over the TCP protocol. It is safe for concurrent
// use.
//
// The client sends the tasks and calls of all goroutines in batches. It keeps the order in which
// the goroutines have passed them to the client. A batch is sent when it is full, when its first
// message has waited for BatchWait, or at once if no other batch is on its way.
//
// If the server refuses a message temporarily, the client sends it again after the time that the
// server asks for. A task keeps its idempotency key. When the connection breaks or stays silent for
// a few seconds, the client connects again and repeats everything that has no response.
//
// Any node of a cluster serves the client, so one address in front of all nodes is enough.
//
// The server's operator can switch the protocol off by the flag api.FlagBinaryProtocol. The
// client then makes all requests over HTTP, until the protocol is on again; see transport.
type TCP struct {
	servers  []string
	current  int // servers[current] is the server to dial; owned by the caller of dial
	options  TCPOptions
	keys     string // prefix of this client's idempotency keys
	lastKey  atomic.Uint64
	room     chan struct{} // holds a value for each message without a response
	frames   chan struct{} // holds a value for each frame without a response, except polls for tasks
	closed   chan struct{}
	ended    chan struct{}
	tasks    *batcher[wire.NewTask, api.Submitted]
	calls    *batcher[wire.Call, api.CallOutcome]
	closeOne sync.Once

	mu        sync.Mutex             // guards the fields below, and the batchers; is taken before a transport's lock
	requests  map[uint64]*tcpRequest // by ids, which ascend in the order of sending
	lastID    uint64
	agents    []string  // that have asked for tasks, the latest last; each hello names them
	transport transport // nil while there is no connection
	failed    error     // why the client has failed for good
}

// tcpRequest is a request without a response. The caller that removes it from TCP.requests ends it.
type tcpRequest struct {
	start  func(transport) // sends it; called again for each new transport
	fail   func(error)     // ends it without a response; the caller must not hold TCP.mu
	starts int             // how often start was called
}

// ErrClosed is returned by the calls of a closed client.
var ErrClosed = errors.New("the client is closed")

// DialTCP connects to the server at an address such as "127.0.0.1:6335", or to another server of
// its cluster, and returns a client.
func DialTCP(ctx context.Context, address string, o TCPOptions) (*TCP, error) {
	if replaying.Active() {
		return nil, errors.New("TCP client: vectord replay has started this program, and can keep only HTTP from having effects")
	}
	if min(o.BatchSize, o.MaxPending, o.Attempts) < 0 || o.BatchWait < 0 || o.BatchSize > api.MaxTaskBatch {
		return nil, fmt.Errorf("TCP client: options must not be negative, and batches have at most %d messages",
			api.MaxTaskBatch)
	}
	if len(o.HTTP) != 0 && len(o.HTTP) != 1+len(o.Servers) {
		return nil, fmt.Errorf("TCP client: %d URLs in HTTP for %d servers", len(o.HTTP), 1+len(o.Servers))
	}
	o.BatchSize, o.BatchWait = cmp.Or(o.BatchSize, DefaultBatchSize), cmp.Or(o.BatchWait, DefaultBatchWait)
	o.MaxPending = cmp.Or(o.MaxPending, DefaultMaxPending)
	c := &TCP{
		servers:  append([]string{address}, o.Servers...),
		options:  o,
		keys:     crand.Text() + "-",
		room:     make(chan struct{}, o.MaxPending),
		closed:   make(chan struct{}),
		ended:    make(chan struct{}),
		requests: map[uint64]*tcpRequest{}}
	c.tasks, c.calls = newTaskBatcher(c), newCallBatcher(c)
	t, credits, err := c.dialFirst(ctx)
	if err != nil {
		return nil, withoutEffect(err)
	}
	c.frames = make(chan struct{}, max(1, min(credits-1, tcpFramesMax))) // a ping needs a credit too
	go c.run(t)
	return c, nil
}

// dialFirst is like dial, but tries each server.
func (c *TCP) dialFirst(ctx context.Context) (t transport, credits int, err error) {
	for tried := 1; ; tried++ {
		t, credits, err = c.dial(ctx)
		if err == nil || ctx.Err() != nil {
			return t, credits, err
		}

		triesAgain := tried < tcpFirstDialsMin && retryable(err)
		if tried >= len(c.servers) && !triesAgain {
			return nil, 0, err
		}
		c.next()
	}
}

// Close closes the connection. Calls without a response return ErrClosed.
func (c *TCP) Close() error {
	c.closeOne.Do(func() {
		close(c.closed)
		c.disconnect()
	})
	<-c.ended
	return nil
}

// next makes dial use the next server.
func (c *TCP) next() { c.current = (c.current + 1) % len(c.servers) }

// dial connects to the current server, over HTTP if the server has switched the TCP protocol off.
// credits is how many requests may be without a response.
func (c *TCP) dial(ctx context.Context) (_ transport, credits int, err error) {
	c.mu.Lock()
	agents := slices.Clone(c.agents)
	c.mu.Unlock()

	address := c.servers[c.current]
	frames, welcome, err := dialFrames(ctx, address, &c.options, agents)
	switch {
	case err == nil:
		return frames, welcome.Credits, nil
	case api.CodeOf(err) == api.CodeBinaryOff:
		t, err := c.dialHTTP(ctx, address, err)
		return t, tcpFramesMax, err
	}
	return nil, 0, err
}

// disconnect ends the current transport, if there is one.
func (c *TCP) disconnect() {
	c.mu.Lock()
	t := c.transport
	c.mu.Unlock()
	if t != nil {
		t.close()
	}
}

// leaveIfCutOff makes the client connect again if err says that its node reaches no leader. Even at
// the same address, the new connection may lead to another node.
func (c *TCP) leaveIfCutOff(err error) {
	if err == nil {
		return
	}
	if api.CodeOf(err) == api.CodeNotLeader || StatusOf(err) == http.StatusRequestTimeout {
		c.disconnect()
	}
}

// attempts returns how often the client tries while it gets an error like err.
func (c *TCP) attempts(err error) int {
	if c.options.Attempts > 0 {
		return c.options.Attempts
	}

	if StatusOf(err) == http.StatusRequestTimeout { // each such attempt has taken seconds
		return DefaultAttempts
	}

	// A proxy for TCP has no status. If it reaches no server, it closes the connection.
	mayBeCluster := len(c.servers) > 1 || absent(err) || StatusOf(err) == 0 && !isDialError(err)
	if mayBeCluster {
		return DefaultClusterAttempts
	}
	return DefaultAttempts
}

// run keeps the client connected until it is closed.
func (c *TCP) run(t transport) {
	defer close(c.ended)
	defer c.fail(ErrClosed)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		<-c.closed
		cancel()
	}()
	for attempt := 1; ; attempt++ {
		var err error
		if t == nil {
			t, _, err = c.dial(ctx)
		}
		if err == nil {
			begin := time.Now()
			c.serve(t)
			t = nil
			if time.Since(begin) > backoff.Max {
				attempt = 1
			}
		} else if attempt >= c.attempts(err)*len(c.servers) || StatusOf(err) != 0 && !retryable(err) {
			c.failRequests(err)
		}
		c.next()
		if service.Sleep(ctx, c.dialDelay(attempt, err)) != nil {
			return
		}
	}
}

// dialDelay returns how long to wait before the next server is dialed. The wait is short until all
// servers have failed.
func (c *TCP) dialDelay(attempt int, err error) time.Duration {
	if attempt%len(c.servers) != 0 {
		return rand.N(hopBackoff)
	}
	return retryDelay(attempt/len(c.servers), err)
}

// refused returns how long to wait before sending a message again that the server has refused
// temporarily.
func (c *TCP) refused(attempt int, err error) time.Duration {
	if api.CodeOf(err) == api.CodeNotLeader {
		return backoff.After(attempt)
	}
	return retryDelay(attempt, err)
}

// serve uses a transport until it ends. It first repeats all requests that have no response.
func (c *TCP) serve(t transport) {
	c.mu.Lock()
	select {
	case <-c.closed:
		c.mu.Unlock()
		t.close()
		return
	default:
	}
	c.transport = t
	for _, id := range slices.Sorted(maps.Keys(c.requests)) {
		c.requests[id].start(t)
	}
	c.mu.Unlock()
	stop := make(chan struct{})
	var helpers sync.WaitGroup
	helpers.Go(func() { c.pingIdle(stop) })
	helpers.Go(func() { c.watchSilence(t, stop) })
	t.run()
	c.mu.Lock()
	c.transport = nil
	c.mu.Unlock()
	close(stop)
	helpers.Wait()
}

// pingIdle sends pings, so that the server does not close an idle connection.
func (c *TCP) pingIdle(stop <-chan struct{}) {
	ticker := time.NewTicker(tcpPingEvery)
	defer ticker.Stop()
	for {
		select {
		case <-stop:
			return
		case <-ticker.C:
			c.sendPing()
		}
	}
}

func (c *TCP) sendPing() {
	_ = send(c, false, transport.ping, func(struct{}, bool, error) {}) // fails when the client is closed
}

// watchSilence closes a transport whose server owes a response but stays silent.
func (c *TCP) watchSilence(t transport, stop <-chan struct{}) {
	ticker := time.NewTicker(tcpWatchEvery)
	defer ticker.Stop()

	// This counts ticks and reads no clock, so a pause of this process is no silence of the server.
	var silence time.Duration
	for heard := t.lifeSigns(); ; {
		select {
		case <-stop:
			return
		case <-ticker.C:
		}

		if now := t.lifeSigns(); now != heard || !c.awaitsResponse() {
			heard, silence = now, 0
			continue
		}

		silence += tcpWatchEvery
		if silence == tcpQuietAfter {
			c.sendPing()
		} else if silence > tcpQuietAfter && silence >= tcpQuietAfter+t.pingTimeout() {
			t.close()
			return
		}
	}
}

func (c *TCP) awaitsResponse() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.requests) > 0
}

// send sends a request by calling start with the current transport, and with each later one until
// there is a response. Then it calls done once, without locks. If credit is true, the caller has
// put a value into c.frames, which is removed before done is called. lost is true if the request
// was sent on a transport that has delivered no response.
func send[R any](c *TCP, credit bool, start func(transport, func(R, error)), done func(_ R, lost bool, _ error)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failed != nil {
		return c.failed
	}
	sendLocked(c, credit, start, done)
	return nil
}

// sendLocked is like send, but the caller holds mu and has checked that the client has not failed.
func sendLocked[R any](c *TCP, credit bool, start func(transport, func(R, error)), done func(R, bool, error)) {
	c.lastID++
	id := c.lastID
	r := &tcpRequest{}
	finish := func(result R, lost bool, err error) {
		if credit {
			<-c.frames
			defer c.flush()
		}
		done(result, lost, err)
	}
	responded := func(result R, err error) {
		if c.remove(id) {
			c.leaveIfCutOff(err)
			finish(result, r.starts > 1, err)
		}
	}
	r.start = func(t transport) {
		r.starts++
		start(t, responded)
	}
	r.fail = func(err error) { finish(*new(R), r.starts > 0, err) }
	c.requests[id] = r
	if c.transport != nil {
		r.start(c.transport)
	}
}

// remove removes a request from c.requests, and reports whether it was there.
func (c *TCP) remove(id uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, found := c.requests[id]
	delete(c.requests, id)
	return found
}

// flush sends the batches that have waited for a credit.
func (c *TCP) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failed == nil {
		c.tasks.flush()
		c.calls.flush()
	}
}

// fail ends the client: all current and later calls return err.
func (c *TCP) fail(err error) {
	c.mu.Lock()
	c.failed = withoutEffect(err)
	c.mu.Unlock()
	c.failRequests(err)
}

// failRequests ends all requests, tasks and calls without a response with err.
func (c *TCP) failRequests(err error) {
	err = withoutEffect(err) // each request knows whether it was sent
	c.mu.Lock()
	requests := c.requests
	c.requests = map[uint64]*tcpRequest{}
	tasks, calls := c.tasks.takeAll(), c.calls.takeAll()
	c.mu.Unlock()
	for _, r := range requests {
		r.fail(err)
	}
	for i := range tasks {
		c.tasks.deliver(&tasks[i], api.Submitted{}, err)
	}
	for i := range calls {
		c.calls.deliver(&calls[i], api.CallOutcome{}, err)
	}
}

// roundTrip sends a request and waits for its result. It repeats the request after a temporary
// refusal. kind names the request in errors, and decides whether it needs a credit.
func roundTrip[R any](ctx context.Context, c *TCP, kind wire.FrameType, start func(transport, func(R, error))) (R, error) {
	credit := kind != wire.FrameLease && kind != wire.FramePing
	writes := kind == wire.FrameLease || kind == wire.FrameUpsert
	perhaps := false // whether an attempt may have taken effect
	for attempt := 1; ; attempt++ {
		result, err := roundTripOnce(ctx, c, credit, start)
		if err == nil {
			return result, nil
		}
		perhaps = perhaps || writes && mayHaveEffect(err)
		err = withEffect(err, unknownIf(perhaps))

		if StatusOf(err) == 0 || attempt >= c.attempts(err) || !retryable(err) || ctx.Err() != nil {
			return result, fmt.Errorf("%s: %w", kind, err)
		}
		if waitErr := service.Sleep(ctx, c.refused(attempt, err)); waitErr != nil {
			return result, fmt.Errorf("%s: %w (last answer: %w)", kind, waitErr, err)
		}
	}
}

// roundTripOnce makes one attempt. If ctx ends later, the request stays on its way.
func roundTripOnce[R any](ctx context.Context, c *TCP, credit bool, start func(transport, func(R, error))) (none R, err error) {
	if credit {
		select {
		case c.frames <- struct{}{}:
		case <-ctx.Done():
			return none, withoutEffect(ctx.Err())
		case <-c.closed:
			return none, withoutEffect(ErrClosed)
		}
	}
	type response struct {
		result R
		lost   bool
		err    error
	}
	responded := make(chan response, 1)
	done := func(result R, lost bool, err error) { responded <- response{result, lost, err} }
	if err := send(c, credit, start, done); err != nil {
		if credit {
			<-c.frames
		}
		return none, err
	}

	var r response
	select {
	case r = <-responded:
	case <-ctx.Done():
		if len(responded) == 0 {
			return none, ctx.Err()
		}
		r = <-responded // prefer the response, which may have leased tasks
	}
	if r.lost {
		return r.result, withEffect(r.err, api.EffectUnknown)
	}
	return r.result, r.err
}

// Ping returns when the server has answered.
func (c *TCP) Ping(ctx context.Context) error {
	_, err := roundTrip(ctx, c, wire.FramePing, transport.ping)
	return err
}

// Lease leases tasks for an agent. It returns no tasks if none became available within r.WaitMS.
// After the first Lease, the server considers the agent alive only while this client is connected.
// If the connection is gone for a while, the server ends the agent's leases.
func (c *TCP) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	c.noteAgent(r.AgentID)

	// Pings find a dead connection, so one request may wait for the whole time.
	const waitMax = api.MaxLeaseWaitMillis * time.Millisecond
	return leaseConfirmed(r, waitMax, func(r api.LeaseRequest) ([]api.Task, error) {
		return roundTrip(ctx, c, wire.FrameLease, func(t transport, done func([]api.Task, error)) { t.lease(r, done) })
	})
}

// noteAgent adds an agent to c.agents. To make room, it drops the least recent agents.
func (c *TCP) noteAgent(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.Index(c.agents, id); i >= 0 {
		c.agents = append(slices.Delete(c.agents, i, i+1), id)
		return
	}

	c.agents = append(c.agents, id)
	room := max(0, tcpAgentsBytesMax-len(c.options.APIKey))
	for len(c.agents) > tcpAgentsMax || namesBytes(c.agents) > room {
		c.agents = slices.Delete(c.agents, 0, 1)
	}
}

// namesBytes returns how many bytes the names need at most in a frame.
func namesBytes(names []string) (bytes int) {
	const prefixBytesMax = 3
	for _, name := range names {
		bytes += prefixBytesMax + len(name)
	}
	return bytes
}

// Upsert writes points and returns when they are durable.
func (c *TCP) Upsert(ctx context.Context, collection string, points []api.Point) (api.UpdateResult, error) {
	m := &wire.Upsert{Collection: collection, IdempotencyKey: c.newKey(), Points: make([]wire.Point, len(points))}
	for i := range points {
		m.Points[i] = wire.PointOf(&points[i])
	}
	return roundTrip(ctx, c, wire.FrameUpsert, func(t transport, done func(api.UpdateResult, error)) { t.upsert(m, done) })
}

// Search returns the points nearest to a vector. It supports only these fields of q: Nearest with a
// vector, Using, Filter, Limit, Offset, ScoreThreshold, HNSWEf and Exact of Params, and Payload and
// Vectors of Select.
func (c *TCP) Search(ctx context.Context, collection string, q api.Query) ([]api.Hit, error) {
	if q.Nearest == nil || q.Nearest.ID != nil {
		return nil, withoutEffect(errors.New("search: only the nearest points of a vector can be asked for over TCP"))
	}
	m := &wire.Search{
		Collection:     collection,
		Vector:         wire.Vectors{{Vector: q.Nearest.Vector}},
		Using:          q.Using,
		Limit:          q.Limit,
		Offset:         q.Offset,
		ScoreThreshold: q.ScoreThreshold,
		HNSWEf:         q.Params.HNSWEf,
		Exact:          q.Params.Exact,
		WithPayload:    q.Select.Payload,
		WithVector:     q.Select.Vectors}
	if !q.Filter.Empty() {
		filter, err := q.Filter.MarshalJSON()
		if err != nil {
			return nil, withoutEffect(fmt.Errorf("search: filter: %w", err))
		}
		m.Filter = filter
	}
	return roundTrip(ctx, c, wire.FrameSearch, func(t transport, done func([]api.Hit, error)) { t.search(m, done) })
}

// newKey returns a new idempotency key.
func (c *TCP) newKey() string { return c.keys + strconv.FormatUint(c.lastKey.Add(1), 36) }
