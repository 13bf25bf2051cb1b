package transport

import (
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"time"
)

const (
	// batchBytes is how many bytes of small messages go into one write. A chunk of a large message
	// may follow in the same write.
	batchBytes = 128 << 10
	// unsentBytesMax is how many bytes of replies may wait on one connection. Beyond it, handlers
	// wait before they queue further replies. A waiting handler still counts as a running call of
	// its method, so new calls are limited too.
	unsentBytesMax = 16 << 20
	// unsentMessagesMax is how many messages may be queued when a refusal is added,
	// because that does not wait for room. If more are queued, the peer makes calls and does not
	// read the responses, so it is disconnected.
	unsentMessagesMax = 16 << 10
	// stallTimeout is how long the other side may be silent before a connection counts as broken.
	stallTimeout = 3 * time.Second
	// pingPeriod is how often each side sends something. The answering side does not wait for a ping,
	// because that may be behind megabytes of requests.
	pingPeriod = stallTimeout / 4
	// writeTimeout is how long a single write may take. It is long, because the kernel wakes a writer
	// only when much of its buffer is free.
	writeTimeout = 15 * time.Second
)

// errPeerDoesNotRead is the reason for disconnecting a peer that makes calls and does not read the
// responses.
var errPeerDoesNotRead = errors.New("the other side does not read")

// message is something to write: one frame or, if its body is longer than a chunk, several.
type message struct {
	kind     byte
	id       uint64
	method   byte      // of a request
	deadline time.Time // of a request; zero: none
	body     []byte    // of a request or reply, or an encoded error

	// Guarded by the sender's mu:
	sent    int  // of body
	started bool // a part of it is, or may be, written
	dropped bool // nothing more of it may be written
}

func (m *message) large() bool { return len(m.body) > chunkBytes }

// appendFrame appends the next frame of the message and reports whether it was the last.
func (m *message) appendFrame(dst []byte) ([]byte, bool) {
	n := min(len(m.body)-m.sent, chunkBytes)
	last := m.sent+n == len(m.body)
	flags := byte(flagMore)
	if last {
		flags = 0
	}
	switch {
	case m.started:
		dst = appendHead(dst, n, frameChunk, flags, m.id)
	case m.kind == frameRequest:
		dst = appendHead(dst, requestHeadBytes+n, m.kind, flags, m.id)
		dst = append(dst, m.method)
		var micros int64
		if !m.deadline.IsZero() {
			micros = max(time.Until(m.deadline).Microseconds(), 1) // 0 means no deadline
		}
		dst = binary.BigEndian.AppendUint64(dst, uint64(micros))
		dst = binary.BigEndian.AppendUint32(dst, uint32(len(m.body)))
	case m.kind == frameReply:
		dst = appendHead(dst, replyHeadBytes+n, m.kind, flags, m.id)
		dst = binary.BigEndian.AppendUint32(dst, uint32(len(m.body)))
	default:
		dst = appendHead(dst, n, m.kind, flags, m.id)
	}
	m.started = true
	dst = append(dst, m.body[m.sent:m.sent+n]...)
	m.sent += n
	return dst, last
}

// sender writes messages to a connection. The goroutine in the method run takes the queued messages
// and writes them together.
type sender struct {
	conn   net.Conn
	wake   chan struct{} // has room for one signal: something is queued, or the connection must end
	broken chan struct{} // closed when the connection is broken

	mu        sync.Mutex // guards the fields below
	room      sync.Cond  // of mu; the queue has become shorter, or the connection is broken
	small     []*message // first come, first written
	large     []*message // those longer than a chunk, which take turns
	bytes     int        // unsent bytes of queued bodies
	finishing bool       // the connection ends once the queue is empty
	err       error      // why the connection is broken; nil: it is not
}

func (s *sender) init(conn net.Conn) {
	s.conn = conn
	s.wake = make(chan struct{}, 1)
	s.broken = make(chan struct{})
	s.room.L = &s.mu
}

// queued returns how many messages wait. The caller holds mu.
func (s *sender) queued() int { return len(s.small) + len(s.large) }

// push queues a message. The caller holds mu.
func (s *sender) push(m *message) {
	if m.large() {
		s.large = append(s.large, m)
	} else {
		s.small = append(s.small, m)
	}
	s.bytes += len(m.body)
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// drop makes sure that nothing more of a message is written. It reports whether a part may already
// have been written. After drop, the sender does not read the message's body. The caller holds mu.
func (s *sender) drop(m *message) (started bool) {
	if !m.dropped {
		m.dropped = true
		s.bytes -= len(m.body) - m.sent
		m.body = nil
	}
	return m.started
}

// post queues a message without waiting for room. It returns an error if too many are queued.
func (s *sender) post(m *message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queued() >= unsentMessagesMax {
		return errPeerDoesNotRead
	}
	s.push(m)
	return nil
}

// postWhenRoom waits for room and queues a message. If the connection breaks first, it drops the
// message.
func (s *sender) postWhenRoom(m *message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.bytes > unsentBytesMax && s.err == nil {
		s.room.Wait()
	}
	if s.err == nil {
		s.push(m)
	}
}

// take appends the next messages to buf. It also reports whether all messages are written and the
// connection must end.
func (s *sender) take(buf []byte) (next []byte, finished bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.bytes
	for len(buf) < batchBytes && len(s.small) > 0 {
		m := s.small[0]
		s.small[0] = nil
		s.small = s.small[1:]
		if !m.dropped {
			s.bytes -= len(m.body)
			buf, _ = m.appendFrame(buf)
		}
	}
	for len(s.large) > 0 {
		m := s.large[0]
		s.large[0] = nil
		s.large = s.large[1:]
		if m.dropped {
			continue
		}
		sent := m.sent
		var last bool
		buf, last = m.appendFrame(buf)
		s.bytes -= m.sent - sent
		if !last {
			s.large = append(s.large, m)
		}
		break
	}
	if s.bytes < before {
		s.room.Broadcast()
	}
	return buf, s.finishing && len(buf) == 0
}

// run writes queued messages until the connection breaks, or until the method finish was called and
// everything is written. It calls onTick once in each pingPeriod.
func (s *sender) run(onTick func()) error {
	ticker := time.NewTicker(pingPeriod)
	defer ticker.Stop()

	var buf []byte
	for {
		var finished bool
		buf, finished = s.take(buf[:0])
		switch {
		case len(buf) > 0:
			if err := s.conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
				return err
			}
			if _, err := s.conn.Write(buf); err != nil {
				return err
			}
			select {
			case <-ticker.C: // handle ticks even if the queue never becomes empty
				onTick()
			default:
			}
		case finished:
			return closeWrite(s.conn)
		default:
			select {
			case <-s.wake:
			case <-ticker.C:
				onTick()
			case <-s.broken:
				return nil
			}
		}
	}
}

// finish ends the connection once everything in the queue is written.
func (s *sender) finish() {
	s.mu.Lock()
	s.finishing = true
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// fail marks the connection as broken and closes it. Only the first call has an effect, and returns
// true. The caller must not hold mu.
func (s *sender) fail(err error) bool {
	s.mu.Lock()
	if s.err != nil {
		s.mu.Unlock()
		return false
	}
	s.err = err
	s.room.Broadcast()
	s.mu.Unlock()
	close(s.broken)
	_ = s.conn.Close() // it is not needed any more
	return true
}

// closeWrite tells the other side that nothing more comes, if the connection supports that.
func closeWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// timeoutReader reads from a connection, and fails if nothing comes for some time.
type timeoutReader struct {
	conn    net.Conn
	timeout time.Duration
}

func (r timeoutReader) Read(p []byte) (int, error) {
	if err := r.conn.SetReadDeadline(time.Now().Add(r.timeout)); err != nil {
		return 0, err
	}
	return r.conn.Read(p)
}
