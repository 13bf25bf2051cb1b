package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

// Nodes serve each other the snapshots of collections. No log records where a snapshot is, because
// operators add and remove these files by hand too. So a node asks all others with a snapshotCall.
//
// The content of a file has a stream of its own. The request is the length of an
// engine.SnapshotFile in JSON (4 bytes), and this JSON. The response is the size of the file
// (8 bytes) and its content. A node that cannot send the file closes the stream.

const (
	// snapshotsGroup is the number of the transport's group that carries these streams.
	snapshotsGroup = math.MaxUint32 - 4
	// snapshotSendsMax is how many files a node sends at the same time. Further streams wait.
	snapshotSendsMax = 512
	// snapshotRequestBytesMax limits the request of a stream.
	snapshotRequestBytesMax = 64 << 10
	// snapshotStallTimeout is how long a node waits to send the next piece of a file. It is long,
	// because the other node reads only as fast as its client.
	snapshotStallTimeout = 5 * time.Minute
)

// snapshotAction says what a snapshotCall does. The values are sent to other nodes, so they must
// not change.
type snapshotAction string

const (
	listSnapshots  snapshotAction = "list"
	findSnapshot   snapshotAction = "find"
	deleteSnapshot snapshotAction = "delete"
)

type (
	snapshotCall struct {
		Action snapshotAction
		File   engine.SnapshotFile // for a list, only its collection counts
	}
	snapshotResponse struct {
		Found bool // the node has the file, or has deleted it
		List  []api.Snapshot
	}
)

// Snapshots returns the snapshots of all other nodes. The result may be used after Start.
func (m *Member) Snapshots() engine.SnapshotFiles { return otherSnapshots{m} }

// otherSnapshots implements engine.SnapshotFiles by calls to the other nodes.
type otherSnapshots struct{ member *Member }

// List skips nodes that do not answer, so that the remaining snapshots can be used during a fault.
func (o otherSnapshots) List(collection string) (list []api.Snapshot, err error) {
	call := snapshotCall{listSnapshots, engine.SnapshotFile{Collection: collection}}
	err = o.askAll(call, func(a snapshotAnswer) bool {
		if a.err != nil {
			o.member.logger.Warn("the snapshots of a node are missing from a list", "node", a.node.ID, "err", a.err)
		}
		list = append(list, a.List...)
		return true
	})
	return list, err
}

// Open reads from the first node that reports the file.
func (o otherSnapshots) Open(f engine.SnapshotFile) (io.ReadCloser, int64, error) {
	node, err := o.find(snapshotCall{findSnapshot, f})
	if err != nil {
		return nil, 0, err
	}

	content, size, err := o.fetch(node, f)
	if err != nil {
		return nil, 0, api.Errorf(api.KindClosed, "node %s has the snapshot, but does not send it: %v", node.ID, err)
	}
	return content, size, nil
}

// Delete succeeds if any node has deleted the file.
func (o otherSnapshots) Delete(f engine.SnapshotFile) error {
	_, err := o.find(snapshotCall{deleteSnapshot, f})
	return err
}

// find sends a call about a file to all other nodes, and returns a node that has found the file.
// It reports the file as missing only if all nodes have answered.
func (o otherSnapshots) find(call snapshotCall) (keeper raftgroup.Member, err error) {
	var found bool
	var unanswered error
	err = o.askAll(call, func(a snapshotAnswer) bool {
		if a.err != nil {
			unanswered = api.Errorf(api.KindClosed, "the snapshot was not found, but node %s may have it: %v", a.node.ID, a.err)
		}
		if a.Found {
			keeper, found = a.node, true
		}
		return !found || call.Action == deleteSnapshot // a deletion must reach every node
	})

	switch {
	case err != nil || found:
		return keeper, err
	case unanswered != nil:
		return keeper, unanswered
	}
	return keeper, api.Errorf(api.KindNotFound, "no other node has the snapshot")
}

// snapshotAnswer is the outcome of a call to one node.
type snapshotAnswer struct {
	snapshotResponse
	node raftgroup.Member
	err  error
}

// askAll sends a call to all other nodes at the same time. It passes each outcome to the function
// more, until that returns false.
func (o otherSnapshots) askAll(call snapshotCall, more func(snapshotAnswer) bool) error {
	m := o.member
	body, err := encode(nil, call)
	if err != nil {
		return api.Errorf(api.KindInvalid, "name of a snapshot: %v", err)
	}
	members, err := m.group.Members()
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(m.stop, callTimeout)
	defer cancel()
	others := slices.DeleteFunc(members, func(node raftgroup.Member) bool { return node.ID == m.raftID })
	answers := make(chan snapshotAnswer, len(others))
	for _, node := range others {
		go func() {
			var response snapshotResponse
			err := service.Try(m.logger, func() error {
				reply, err := m.transport.Call(ctx, transport.At(node.ID, node.Address), methodSnapshots, body)
				if err != nil {
					return err
				}
				return decode(reply, &response)
			})
			answers <- snapshotAnswer{response, node, err}
		}()
	}

	for range others {
		if !more(<-answers) {
			break
		}
	}
	return nil
}

// fetch opens the stream of a file on a node.
func (o otherSnapshots) fetch(node raftgroup.Member, f engine.SnapshotFile) (io.ReadCloser, int64, error) {
	name, err := encode(nil, f)
	if err != nil {
		return nil, 0, err
	}
	conn, err := o.member.snapshots.Connect(transport.At(node.ID, node.Address))
	if err != nil {
		return nil, 0, err
	}

	request := append(binary.BigEndian.AppendUint32(nil, uint32(len(name))), name...)
	if _, err := (stalling{conn}).Write(request); err != nil {
		return nil, 0, errors.Join(err, conn.Close())
	}
	var size int64
	if err := binary.Read(pieces{conn}, binary.BigEndian, &size); err != nil {
		return nil, 0, errors.Join(err, conn.Close())
	}
	return &remoteSnapshot{conn: pieces{conn}, node: node.ID, left: size}, size, nil
}

// remoteSnapshot is the content of a file on another node. If the stream ends early, Read fails.
type remoteSnapshot struct {
	conn pieces
	node string
	left int64 // bytes
}

// Read implements io.Reader.
func (r *remoteSnapshot) Read(b []byte) (int, error) {
	if r.left <= 0 {
		return 0, io.EOF
	}

	n, err := r.conn.Read(b[:min(int64(len(b)), r.left)])
	r.left -= int64(n)
	if err != nil && r.left > 0 {
		return n, api.Errorf(api.KindClosed, "node %s has not sent the last %d bytes of the snapshot: %v", r.node, r.left, err)
	}
	return n, nil
}

// Close implements io.Closer.
func (r *remoteSnapshot) Close() error {
	_ = r.conn.Close() // this may fail if the other node has closed first, which does no harm
	return nil
}

// ServeSnapshots lets other nodes use the snapshots of this node. Call it before Start.
func (m *Member) ServeSnapshots(own engine.SnapshotFiles) (err error) {
	if m.snapshots, err = m.transport.Group(snapshotsGroup); err != nil {
		return err
	}
	m.transport.Handle(methodSnapshots, func(_ context.Context, _ string, body []byte) ([]byte, error) {
		return answerSnapshotCall(own, body)
	})

	m.work.Go(func() { m.sendSnapshots(own) })
	m.work.Go(func() {
		<-m.stop.Done()
		_ = m.snapshots.Close() // ends all streams, and always returns nil
	})
	return nil
}

func answerSnapshotCall(own engine.SnapshotFiles, body []byte) (reply []byte, err error) {
	var call snapshotCall
	if err := decode(body, &call); err != nil {
		return nil, api.Errorf(api.KindInvalid, "malformed call about snapshots: %v", err)
	}

	var response snapshotResponse
	switch call.Action {
	case listSnapshots:
		response.List, err = own.List(call.File.Collection)
	case findSnapshot:
		var content io.Closer
		if content, _, err = own.Open(call.File); err == nil {
			err = content.Close()
		}
	case deleteSnapshot:
		err = own.Delete(call.File)
	default:
		return nil, api.Errorf(api.KindUnsupported, "action %.40q on snapshots", call.Action)
	}

	// A location is invalid here if it is in another directory, such as the one of another node.
	absent := api.KindOf(err) == api.KindNotFound || api.KindOf(err) == api.KindInvalid
	if err != nil && !absent {
		return nil, err
	}
	response.Found = err == nil
	return encode(nil, response)
}

// sendSnapshots serves the streams of other nodes until the member closes.
func (m *Member) sendSnapshots(own engine.SnapshotFiles) {
	permits := make(chan struct{}, snapshotSendsMax)
	for {
		conn, err := m.snapshots.Accept()
		if err != nil {
			return
		}

		permits <- struct{}{}
		m.work.Go(func() {
			defer func() { <-permits }()
			defer func() { _ = conn.Close() }() // the other node notices missing bytes
			err := service.Try(m.logger, func() error { return sendSnapshot(own, conn) })
			if err != nil && m.stop.Err() == nil {
				m.logger.Warn("a snapshot was not sent completely to another node", "err", err)
			}
		})
	}
}

// sendSnapshot answers the request of one stream.
func sendSnapshot(own engine.SnapshotFiles, conn net.Conn) error {
	f, err := readSnapshotRequest(pieces{conn})
	if err != nil {
		return fmt.Errorf("read request: %w", err)
	}
	content, size, err := own.Open(f)
	if err != nil {
		return err
	}

	err = binary.Write(stalling{conn}, binary.BigEndian, size)
	if err == nil {
		_, err = io.CopyN(stalling{conn}, content, size)
	}
	return errors.Join(err, content.Close())
}

func readSnapshotRequest(r io.Reader) (f engine.SnapshotFile, err error) {
	var length uint32
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return f, err
	}
	if length > snapshotRequestBytesMax {
		return f, fmt.Errorf("it has %d bytes, at most %d are accepted", length, snapshotRequestBytesMax)
	}

	name := make([]byte, length)
	if _, err := io.ReadFull(r, name); err != nil {
		return f, err
	}
	err = decode(name, &f)
	return f, err
}

// stalling is a connection on which each write has snapshotStallTimeout.
type stalling struct{ net.Conn }

// Write implements io.Writer.
func (s stalling) Write(b []byte) (int, error) {
	if err := s.SetWriteDeadline(time.Now().Add(snapshotStallTimeout)); err != nil {
		return 0, err
	}
	return s.Conn.Write(b)
}
