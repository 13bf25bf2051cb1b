package cluster

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/internal/service"
)

// A question asks another node where its logs of some shards end. It consists of the number of the
// asking node (8 bytes), the count of shards (4) and their numbers (4 each). The response has 8
// bytes for each shard, see raftgroup.Group.LogEnd. All numbers are big-endian.
//
// Questions have connections of their own, on which the goroutines of the reads write and read. A
// call of the transport passes six goroutines, and waking them is expensive.

const (
	// questionsGroup is the number of the transport's group that carries questions.
	questionsGroup = math.MaxUint32 - 3

	questionHeadBytes = 8 + 4
	// questionShardsMax is far more than the number of shards that a node can keep.
	questionShardsMax = 1 << 16

	// quorumReadTimeout is how long a node may take to answer a question.
	quorumReadTimeout = 500 * time.Millisecond
	// quorumDialBackoff is the time between attempts to connect to a quorum-read peer.
	quorumDialBackoff = time.Second
)

// quorumPeer is another node, to which this node sends questions. While one question is under way,
// new reads gather for the next. They cannot use the present one, because its response may lack a
// write that was acknowledged before they began.
type quorumPeer struct {
	asker   uint64 // this node's number
	connect func() (net.Conn, error)
	// turn has a value while a goroutine receives a response. It is no mutex, because the other
	// goroutines wait for the response and their contexts too.
	turn chan struct{}

	mu         sync.Mutex // guards the fields below
	conn       net.Conn   // nil: not connected, and there are no questions
	connecting bool
	failed     time.Time // when the last connection or attempt to connect failed
	sent       *question // nil: no question is under way
	next       *question // nil: no read waits for the next question. Invariant: nil if sent is nil
}

// question is a question to a quorum-read peer, which several reads may share.
type question struct {
	to       *quorumPeer
	shards   []uint32      // grows until the question is sent
	done     chan struct{} // closed when the next field is set
	response []byte        // nil: the quorum-read peer has not answered
}

// quorumPeer returns the node that has the given ID in groups.
func (m *Manager) quorumPeer(member string) *quorumPeer {
	w, ok := m.quorumPeers.Load(member)
	if !ok {
		w, _ = m.quorumPeers.LoadOrStore(member, newQuorumPeer(m.o.Node, func() (net.Conn, error) {
			return m.connect(m.questions, nodeOf(member))
		}))
	}
	return w.(*quorumPeer)
}

func newQuorumPeer(asker uint64, connect func() (net.Conn, error)) *quorumPeer {
	return &quorumPeer{asker: asker, connect: connect, turn: make(chan struct{}, 1)}
}

// connected reports whether the quorum-read peer can be asked. If not, it connects in the
// background, so that reads never wait for a node that is known to be down.
func (p *quorumPeer) connected() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn == nil && !p.connecting && time.Since(p.failed) >= quorumDialBackoff {
		p.connecting = true
		go func() {
			var conn net.Conn
			err := service.Try(nil, func() (err error) {
				conn, err = p.connect()
				return err
			})

			p.mu.Lock()
			defer p.mu.Unlock()
			p.connecting = false
			if err != nil {
				p.failed = time.Now()
				return
			}
			p.conn = conn
		}()
	}
	return p.conn != nil
}

// ask returns a question about the given shards, which is sent during this call or later.
func (p *quorumPeer) ask(shards []uint32) *question {
	p.mu.Lock()
	if p.next == nil {
		p.next = &question{to: p, done: make(chan struct{})}
	}
	q := p.next
	for _, shard := range shards {
		if !slices.Contains(q.shards, shard) {
			q.shards = append(q.shards, shard)
		}
	}
	p.sendAndUnlock()
	return q
}

// sendAndUnlock sends the next question, unless there is none or another one is under way. The
// caller holds p.mu, and this method unlocks it.
func (p *quorumPeer) sendAndUnlock() {
	q, conn := p.next, p.conn
	if q == nil || p.sent != nil {
		p.mu.Unlock()
		return
	}
	p.next = nil
	if conn == nil {
		p.mu.Unlock()
		close(q.done)
		return
	}
	p.sent = q
	p.mu.Unlock()
	b := binary.BigEndian.AppendUint64(make([]byte, 0, questionHeadBytes+4*len(q.shards)), p.asker)
	b = binary.BigEndian.AppendUint32(b, uint32(len(q.shards)))
	for _, shard := range q.shards {
		b = binary.BigEndian.AppendUint32(b, shard)
	}
	// If the question cannot be sent, no response comes, and the method receive handles that.
	_ = conn.SetWriteDeadline(time.Now().Add(quorumReadTimeout))
	_, _ = conn.Write(b)
}

// logEnd waits for the response, and returns where the quorum-read peer's log of a shard ends. It
// returns 0 if the quorum-read peer does not say so, or if ctx ends. It may notice the end of ctx
// quorumReadTimeout late.
func (q *question) logEnd(ctx context.Context, shard uint32) uint64 {
	for !q.ended() {
		if ctx.Err() != nil {
			return 0
		}
		select {
		case <-q.done:
		case <-ctx.Done():
		case q.to.turn <- struct{}{}:
			if !q.ended() {
				q.to.receive()
			}
			<-q.to.turn
		}
	}
	if q.response == nil {
		return 0
	}
	return binary.BigEndian.Uint64(q.response[8*slices.Index(q.shards, shard):])
}

func (q *question) ended() bool {
	select {
	case <-q.done:
		return true
	default:
		return false
	}
}

// receive ends the question that is under way, if any, and sends the next one. The caller has the
// turn.
func (p *quorumPeer) receive() {
	p.mu.Lock()
	q, conn := p.sent, p.conn
	p.mu.Unlock()
	if q == nil {
		return
	}
	response := make([]byte, 8*len(q.shards))
	err := conn.SetReadDeadline(time.Now().Add(quorumReadTimeout))
	if err == nil {
		_, err = io.ReadFull(conn, response)
	}
	p.mu.Lock()
	if err == nil {
		q.response = response
	} else {
		// A late answer must not count for a later question. Closing may take seconds.
		go func() { _ = conn.Close() }()
		p.conn, p.failed = nil, time.Now()
	}
	close(q.done)
	p.sent = nil
	p.sendAndUnlock()
}

// serveQuestions answers the questions of other nodes.
func (m *Manager) serveQuestions() {
	for {
		conn, err := m.questions.Accept()
		if err != nil {
			if !errors.Is(err, net.ErrClosed) {
				m.o.Logger.Error("questions of other nodes are not answered any more", "err", err)
			}
			return
		}
		m.work.Go(func() {
			answer := func() error { return answerQuestions(conn, m.logEnd) }
			err := errors.Join(service.Try(m.o.Logger, answer), conn.Close())
			m.o.Logger.Debug("a connection for questions has ended", "err", err)
		})
	}
}

// logEnd returns what this node tells another one about its log of a shard.
func (m *Manager) logEnd(asker uint64, shard uint32) uint64 {
	if g := m.group(shard); g != nil {
		return g.LogEnd(id(asker))
	}
	return 0
}

// answerQuestions answers questions until the connection ends, and returns the reason.
func answerQuestions(conn io.ReadWriter, logEnd func(asker uint64, shard uint32) uint64) error {
	r := bufio.NewReader(conn)
	var head [questionHeadBytes]byte
	var shards, response []byte
	for {
		if _, err := io.ReadFull(r, head[:]); err != nil {
			return err
		}
		asker, count := binary.BigEndian.Uint64(head[:]), binary.BigEndian.Uint32(head[8:])
		if count > questionShardsMax {
			return fmt.Errorf("a question about %d shards, at most %d are allowed", count, questionShardsMax)
		}
		shards = slices.Grow(shards[:0], 4*int(count))[:4*count]
		if _, err := io.ReadFull(r, shards); err != nil {
			return err
		}
		response = response[:0]
		for shard := range slices.Chunk(shards, 4) {
			response = binary.BigEndian.AppendUint64(response, logEnd(asker, binary.BigEndian.Uint32(shard)))
		}
		if _, err := conn.Write(response); err != nil {
			return err
		}
	}
}
