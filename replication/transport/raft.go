package transport

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// hashicorp/raft gives each message a fixed time, however large it is and however slow the link.
// Here, a message times out only if nothing moves. The sender cannot see that by itself, because
// kernels and proxies buffer megabytes. So the receiver reports its progress.
//
// For that, the responses on a Raft stream are cut into pieces. Each piece begins with its length
// (4 bytes, big-endian). An empty piece says that more of a message has arrived, or that the
// receiver still works on it.

// raftTraffic is a kind of Raft's messages. Each kind has its own connections.
type raftTraffic string

const (
	heartbeatsAndVotes raftTraffic = "urgent"
	logEntries         raftTraffic = "entries"
	snapshotFiles      raftTraffic = "snapshot"
)

// raftTimeouts say how long the receiver of a message may be silent.
var raftTimeouts = map[raftTraffic]time.Duration{
	heartbeatsAndVotes: time.Second,
	logEntries:         stallTimeout,
	snapshotFiles:      2 * time.Minute, // it syncs and checks all files
}

const (
	// pipelinedMax is how many messages with entries may be on the way to one follower.
	pipelinedMax = 128

	// progressInterval is the time between two reports of progress.
	progressInterval = 500 * time.Millisecond
	// progressReportsMax limits the reports about one message. Its sender reads nothing until it has
	// written all of it, so the reports must fit in the kernel's buffers.
	progressReportsMax = 1024
	// busyReportsMax limits the reports in a row while the receiver reads nothing.
	busyReportsMax = 20

	pieceHeadBytes = 4

	// detourEndsAfter is how long a direct link must work again before Raft leaves its detour.
	detourEndsAfter = 10 * time.Second
)

// RaftTransport is Raft's own transport over the streams of a group. Messages to a member reach
// only that node, and not another one that has taken over its address.
type RaftTransport struct{ *raft.NetworkTransport }

// NewRaftTransport returns a RaftTransport with vectord's settings. Closing it closes the group.
func NewRaftTransport(group Streams, logger hclog.Logger) RaftTransport {
	return RaftTransport{raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:          raftStreams{group},
		MaxPool:         1, // each further idle connection could be dead, and cost a timeout
		MaxRPCsInFlight: pipelinedMax,
		Logger:          logger,
	})}
}

// to returns the address that raftStreams.Dial expects. Raft pools its connections by this address.
func (k raftTraffic) to(id raft.ServerID, address raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(string(k) + "/" + At(string(id), string(address)))
}

// IsHeartbeat reports whether a message only says that its sender leads.
func IsHeartbeat(r *raft.AppendEntriesRequest) bool {
	return len(r.Entries) == 0 && r.PrevLogEntry == 0 && r.LeaderCommitIndex == 0
}

// AppendEntriesPipeline implements raft.Transport.
func (t RaftTransport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	return t.NetworkTransport.AppendEntriesPipeline(id, logEntries.to(id, target))
}

// AppendEntries implements raft.Transport.
func (t RaftTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	traffic := logEntries
	if IsHeartbeat(args) {
		traffic = heartbeatsAndVotes
	}
	return t.NetworkTransport.AppendEntries(id, traffic.to(id, target), args, resp)
}

// RequestVote implements raft.Transport.
func (t RaftTransport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse) error {
	return twice(func() error { return t.NetworkTransport.RequestVote(id, heartbeatsAndVotes.to(id, target), args, resp) })
}

// RequestPreVote implements raft.WithPreVote.
func (t RaftTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse) error {
	return twice(func() error {
		return t.NetworkTransport.RequestPreVote(id, heartbeatsAndVotes.to(id, target), args, resp)
	})
}

// twice sends a message again after an error. The first attempt may have used a connection that had
// died while it was idle, and Raft would ask again only in the next election.
func twice(send func() error) error {
	if send() == nil {
		return nil
	}
	return send()
}

// InstallSnapshot implements raft.Transport.
func (t RaftTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	return t.NetworkTransport.InstallSnapshot(id, snapshotFiles.to(id, target), args, resp, data)
}

// TimeoutNow implements raft.Transport.
func (t RaftTransport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest,
	resp *raft.TimeoutNowResponse) error {
	return twice(func() error { return t.NetworkTransport.TimeoutNow(id, heartbeatsAndVotes.to(id, target), args, resp) })
}

// raftStreams adds timeouts and reports of progress to the streams of a group.
type raftStreams struct{ Streams }

// Dial implements raft.StreamLayer. The address is a result of raftTraffic.to.
func (s raftStreams) Dial(address raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	traffic, node, _ := strings.Cut(string(address), "/")
	conn, err := s.dial(node, dialTimeout)
	if err != nil {
		return nil, err
	}
	return &sendingStream{stream: conn, node: nodeAt(node), traffic: raftTraffic(traffic)}, nil
}

// Accept implements raft.StreamLayer.
func (s raftStreams) Accept() (net.Conn, error) {
	conn, err := s.Streams.Accept()
	if err != nil {
		return nil, err
	}
	return newReceivingStream(conn), nil
}

// sendingStream writes Raft's messages and reads the responses. One goroutine may write while
// another one reads.
type sendingStream struct {
	*stream
	node    string
	traffic raftTraffic
	left    int // unread bytes of the present piece
}

// Write fails if a chunk of p takes too long.
func (s *sendingStream) Write(p []byte) (written int, err error) {
	if err := s.checkRoute(); err != nil {
		return 0, err
	}

	for chunk := range slices.Chunk(p, chunkBytes) {
		if err := s.SetWriteDeadline(time.Now().Add(max(raftTimeouts[s.traffic], writeTimeout))); err != nil {
			return written, err
		}

		n, err := s.stream.Write(chunk)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// checkRoute returns an error if the connection must not be used any more.
//
// If only small packets pass, Raft's old connections may still work. A leader would then keep its
// followers, although nobody can call it. So a node stops sending what holds a leadership.
func (s *sendingStream) checkRoute() error {
	links := &s.group.t.links
	r := links.routeTo(s.node)
	directWorks := r.via == "" && r.working.Err() == nil && time.Since(r.since) > detourEndsAfter

	switch {
	case s.traffic == snapshotFiles: // it would have to begin again
		return nil
	case r.lost && (s.traffic == heartbeatsAndVotes || links.allReported()):
		return errLinkBroken
	case s.detoured && directWorks:
		return errors.New("the direct link works again")
	}
	return nil
}

// Read fails if the receiver neither responds nor reports progress in time.
func (s *sendingStream) Read(p []byte) (int, error) {
	r := timeoutReader{s.stream, raftTimeouts[s.traffic]}
	for s.left == 0 {
		var head [pieceHeadBytes]byte
		if _, err := io.ReadFull(r, head[:]); err != nil {
			return 0, err
		}
		s.left = int(binary.BigEndian.Uint32(head[:]))
	}

	n, err := r.Read(p[:min(len(p), s.left)])
	s.left -= n
	return n, err
}

// receivingStream reads Raft's messages and writes the responses.
type receivingStream struct {
	net.Conn
	busy *time.Timer // calls reportBusy, between two calls of Read

	mu          sync.Mutex // guards the fields below, and the order of writes
	written     time.Time  // when the last piece was written
	reports     int        // of progress, since the last response
	busyReports int        // that reportBusy may still write
	piece       []byte     // a buffer
}

func newReceivingStream(conn net.Conn) *receivingStream {
	s := &receivingStream{Conn: conn, written: time.Now()}
	s.busy = time.AfterFunc(time.Hour, s.reportBusy)
	s.busy.Stop()
	return s
}

// Read also reports progress.
func (s *receivingStream) Read(p []byte) (int, error) {
	s.allowBusyReports(0)
	n, err := s.Conn.Read(p)
	if err != nil {
		return n, err
	}
	s.allowBusyReports(busyReportsMax)

	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.written) < progressInterval {
		return n, nil
	}
	return n, s.report()
}

func (s *receivingStream) allowBusyReports(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.busyReports = n
	if n > 0 {
		s.busy.Reset(progressInterval)
	} else {
		s.busy.Stop()
	}
}

// reportBusy tells the sender that Raft still works on a message, for example waits for its disk.
func (s *receivingStream) reportBusy() {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.busyReports > 0 && s.report() == nil {
		s.busyReports--
		s.busy.Reset(progressInterval)
	}
}

// report writes an empty piece, unless there were too many. The caller holds mu.
func (s *receivingStream) report() error {
	if s.reports == progressReportsMax {
		return nil
	}
	s.reports++
	return s.writePiece(nil)
}

// Write writes p as one piece.
func (s *receivingStream) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.reports = 0
	if err := s.writePiece(p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// writePiece writes a piece with its head. The caller holds mu.
func (s *receivingStream) writePiece(p []byte) error {
	s.piece = binary.BigEndian.AppendUint32(s.piece[:0], uint32(len(p)))
	s.piece = append(s.piece, p...)
	s.written = time.Now()

	_, err := s.Conn.Write(s.piece)
	return err
}
