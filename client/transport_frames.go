package client

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/wire"
)

// frameTransport is a transport over one connection of the TCP protocol.
type frameTransport struct {
	conn     net.Conn
	compress bool
	closed   atomic.Bool

	heard atomic.Uint64 // counts the bytes from the server
	owed  atomic.Int64  // bytes of the frames without a response

	// Only the caller of next uses these three.
	in    *bufio.Reader
	body  []byte // body of the last frame
	plain []byte // the last body, decompressed

	mu      sync.Mutex // guards the fields below
	changed sync.Cond  // signals changes of unsent and closed
	unsent  []byte
	lastID  uint32
	awaited map[uint32]func(body []byte, err error) // by frame id; body is reused after the call
}

// dialFrames connects to a server and exchanges the first frames. For agents, see wire.Hello.
func dialFrames(ctx context.Context, address string, o *TCPOptions, agents []string) (*frameTransport, *wire.Welcome, error) {
	ctx, cancel := context.WithTimeout(ctx, tcpDialTimeout)
	defer cancel()
	dialer := net.Dialer{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: tcpPingEvery,
		Interval: tcpPingEvery / 6, Count: 3}}
	nc, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, nil, err
	}
	if o.TLS != nil {
		nc = tls.Client(nc, o.TLS)
	}
	stop := context.AfterFunc(ctx, func() { _ = nc.SetDeadline(time.Now()) }) // fails if the connection is gone
	t := newFrameTransport(nc, o.Compress)
	welcome, err := t.hello(o, agents)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		_ = nc.Close() // an error does not matter any more
		return nil, nil, fmt.Errorf("connect to %s: %w", address, err)
	}
	return t, welcome, nil
}

func newFrameTransport(conn net.Conn, compress bool) *frameTransport {
	t := &frameTransport{conn: conn, compress: compress, awaited: map[uint32]func([]byte, error){}}
	t.in = bufio.NewReaderSize(t, tcpReadBufferBytes)
	t.changed.L = &t.mu
	return t
}

func (t *frameTransport) hello(o *TCPOptions, agents []string) (*wire.Welcome, error) {
	var flags uint16
	if o.Compress {
		flags = wire.FlagS2
	}
	b := binary.BigEndian.AppendUint16([]byte(wire.Magic), wire.Version)
	b = binary.BigEndian.AppendUint16(b, flags)
	b, err := wire.AppendFrame(b, wire.FrameHello, 0, 0,
		&wire.Hello{APIKey: o.APIKey, Client: "vectord-go " + api.Version, Team: o.Team, Agents: agents})
	if err != nil {
		return nil, err
	}
	if _, err := t.conn.Write(b); err != nil {
		return nil, err
	}
	h, body, err := t.next()
	if err != nil {
		return nil, err
	}
	switch h.Type {
	case wire.FrameResult:
		welcome := new(wire.Welcome)
		_, err := welcome.UnmarshalMsg(body)
		return welcome, err
	case wire.FrameError, wire.FrameGoaway:
		return nil, refusalIn(body)
	}
	return nil, fmt.Errorf("%w: frame %s", errResponse, h.Type)
}

func (t *frameTransport) submit(queue string, tasks []wire.NewTask, done func([]api.Submitted, error)) {
	sendFrame(t, wire.FrameSubmitBatch, &wire.Submit{Queue: queue, Tasks: tasks}, done,
		func(body []byte) (results []api.Submitted, err error) {
			var b wire.SubmittedBatch
			if _, err := b.UnmarshalMsg(body); err != nil {
				return nil, err
			}
			if len(b.Results) != len(tasks) {
				return nil, fmt.Errorf("%d results for %d tasks", len(b.Results), len(tasks))
			}
			results = make([]api.Submitted, len(tasks))
			for i := range results {
				if e := b.Results[i].Refusal(); e != nil {
					results[i].Err = refusalOf(e)
				} else if results[i], err = b.Results[i].Submitted(); err != nil {
					return nil, err
				}
			}
			return results, nil
		})
}

func (t *frameTransport) call(heartbeats bool, calls []wire.Call, done func([]api.CallOutcome, error)) {
	kind := wire.FrameAckBatch
	if heartbeats {
		kind = wire.FrameHeartbeatBatch
	}
	sendFrame(t, kind, &wire.CallBatch{Calls: calls}, done, func(body []byte) (outcomes []api.CallOutcome, err error) {
		var b wire.OutcomeBatch
		if _, err := b.UnmarshalMsg(body); err != nil {
			return nil, err
		}
		if len(b.Results) != len(calls) {
			return nil, fmt.Errorf("%d results for %d calls", len(b.Results), len(calls))
		}
		outcomes = make([]api.CallOutcome, len(calls))
		for i := range outcomes {
			if e := b.Results[i].Refusal(); e != nil {
				outcomes[i].Err = refusalOf(e)
			} else if outcomes[i], err = b.Results[i].Outcome(); err != nil {
				return nil, err
			}
		}
		return outcomes, nil
	})
}

func (t *frameTransport) lease(r api.LeaseRequest, done func([]api.Task, error)) {
	m := &wire.Lease{Queue: r.Queue, AgentID: r.AgentID, MaxTasks: r.MaxTasks, WaitMS: r.WaitMS,
		LeaseSeconds: r.LeaseSeconds, Confirm: r.Confirm}
	sendFrame(t, wire.FrameLease, m, done, func(body []byte) ([]api.Task, error) {
		var leased wire.LeasedBatch
		if _, err := leased.UnmarshalMsg(body); err != nil {
			return nil, err
		}
		tasks := make([]api.Task, len(leased.Tasks))
		for i := range tasks {
			tasks[i] = leased.Tasks[i].Task()
		}
		return tasks, nil
	})
}

func (t *frameTransport) upsert(m *wire.Upsert, done func(api.UpdateResult, error)) {
	sendFrame(t, wire.FrameUpsert, m, done, func(body []byte) (api.UpdateResult, error) {
		var upserted wire.Upserted
		_, err := upserted.UnmarshalMsg(body)
		return api.UpdateResult{OperationID: upserted.OperationID}, err
	})
}

func (t *frameTransport) search(m *wire.Search, done func([]api.Hit, error)) {
	sendFrame(t, wire.FrameSearch, m, done, func(body []byte) ([]api.Hit, error) {
		var found wire.Hits
		if _, err := found.UnmarshalMsg(body); err != nil {
			return nil, err
		}
		return found.Hits(), nil
	})
}

func (t *frameTransport) ping(done func(struct{}, error)) {
	sendFrame(t, wire.FramePing, nil, done, func([]byte) (struct{}, error) { return struct{}{}, nil })
}

// sendFrame queues a frame for the writer. When the response arrives, it passes the decoded body to
// done. The result of decode must not share memory with the body.
func sendFrame[R any](t *frameTransport, kind wire.FrameType, m wire.Marshaler, done func(R, error),
	decode func(body []byte) (R, error)) {
	var flags uint8
	if t.compress && kind != wire.FrameUpsert && kind != wire.FrameSearch { // vectors hardly shrink
		flags = wire.FlagS2
	}
	var bytes int64 // of the frame
	received := func(body []byte, err error) {
		t.owed.Add(-bytes)
		var result R
		if err == nil {
			if result, err = decode(body); err != nil {
				err = fmt.Errorf("%w: %w", errResponse, err)
			}
		}
		done(result, err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.lastID++; t.awaited[t.lastID] != nil || t.lastID == 0; t.lastID++ { // ids wrap around
	}
	var err error
	before := len(t.unsent)
	if t.unsent, err = wire.AppendFrame(t.unsent, kind, flags, t.lastID, m); err != nil {
		go received(nil, withoutEffect(err)) // the caller holds the client's lock
		return
	}
	bytes = int64(len(t.unsent) - before)
	t.owed.Add(bytes)
	t.awaited[t.lastID] = received
	t.changed.Signal()
}

func (t *frameTransport) run() {
	var writer sync.WaitGroup
	writer.Go(t.write)
	defer writer.Wait()
	defer t.close()
	for !t.closed.Load() {
		h, body, err := t.next()
		if err != nil {
			return
		}
		if h.Type == wire.FrameGoaway {
			continue // the server still responds to the frames that it has read
		}
		t.mu.Lock()
		received := t.awaited[h.ID]
		delete(t.awaited, h.ID)
		t.mu.Unlock()
		switch {
		case received == nil:
		case h.Type == wire.FrameError:
			received(nil, refusalIn(body))
		default:
			received(body, nil)
		}
	}
}

// write sends the queued frames until the transport is closed or a write fails.
func (t *frameTransport) write() {
	var sending []byte
	for {
		t.mu.Lock()
		for len(t.unsent) == 0 && !t.closed.Load() {
			t.changed.Wait()
		}
		if cap(sending) > tcpKeptBufferBytes {
			sending = nil
		}
		sending, t.unsent = t.unsent, sending[:0]
		t.mu.Unlock()
		if t.closed.Load() {
			return
		}
		if _, err := t.conn.Write(sending); err != nil {
			_ = t.conn.Close() // run returns after the responses that it has already received
			return
		}
	}
}

func (t *frameTransport) close() {
	t.mu.Lock()
	t.closed.Store(true)
	t.changed.Signal()
	t.mu.Unlock()
	_ = t.conn.Close() // an error does not matter any more
}

func (t *frameTransport) lifeSigns() uint64 { return t.heard.Load() }

// pingTimeout allows for the frames that are on their way before the ping.
func (t *frameTransport) pingTimeout() time.Duration {
	if conns.Dead(t.conn) {
		return 0
	}
	return tcpQuietAfter + min(transferTime(t.owed.Load(), linkBytesPerSecond), tcpWriteMax)
}

// Read implements io.Reader.
func (t *frameTransport) Read(p []byte) (int, error) {
	n, err := t.conn.Read(p)
	t.heard.Add(uint64(n))
	return n, err
}

// next reads a frame. The body is valid until the next call.
func (t *frameTransport) next() (h wire.Header, body []byte, err error) {
	var header [wire.HeaderBytes]byte
	if _, err := io.ReadFull(t.in, header[:]); err != nil {
		return h, nil, err
	}
	if h, err = wire.ParseHeader(&header); err != nil {
		return h, nil, err
	}
	if cap(t.body) < h.BodyBytes || cap(t.body) > tcpKeptBufferBytes {
		t.body = make([]byte, h.BodyBytes)
	}
	t.body = t.body[:h.BodyBytes]
	if _, err := io.ReadFull(t.in, t.body); err != nil {
		return h, nil, err
	}
	if h.Flags&(wire.FlagS2|wire.FlagZstd) == 0 {
		return h, t.body, nil
	}
	if cap(t.plain) > tcpKeptBufferBytes {
		t.plain = nil
	}
	t.plain, err = wire.Decompress(t.plain[:0], h.Flags, t.body)
	return h, t.plain, err
}

// refusalIn decodes the body of an error frame.
func refusalIn(body []byte) error {
	var e wire.Error
	if _, err := e.UnmarshalMsg(body); err != nil {
		return fmt.Errorf("%w: %w", errResponse, err)
	}
	return refusalOf(&e)
}

func refusalOf(e *wire.Error) *Error {
	return &Error{Status: e.Status, Code: api.Code(e.Code), Text: e.Text, RetryAfter: e.RetryAfter(),
		Effect: effectIn(e.Effect, e.Status), httpPort: e.HTTPPort}
}
