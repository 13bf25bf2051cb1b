package raftgroup

import (
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/replication/transport"
)

// retryTransport is a transport that delays some errors. If it cannot reach a follower, it returns
// the error to Raft only after a heartbeat has reached the follower again. The reason is that
// hashicorp/raft backs off after each error before it sends the follower more of the log. The
// backoff doubles each time, up to ten seconds. So without the delay, a restarted node would get
// nothing for about as long as it was away. Heartbeats continue meanwhile, at least twice a second.
//
// It also splits large messages, measures round trips, learns whether a follower has installed a
// snapshot, and notices when the snapshot may be damaged.
type retryTransport struct {
	Transport
	follows      func(id raft.ServerID, term uint64) bool // whether this node leads in the term and id is a member
	pollInterval time.Duration                            // time between two calls of the function follows
	closing      <-chan struct{}
	heard        sync.Map // raft.ServerID of a follower -> its last contact
	catchUps     *catchUps

	// doubted is set when a follower needs the same snapshot again, because it may have found it
	// damaged. Each follower counts alone. Otherwise two slow followers would make the leader replace
	// the snapshot after each attempt, and neither would catch up.
	doubted *atomic.Bool
	sent    sync.Map // raft.ServerID of a follower -> index of the last snapshot that was sent to it
}

// contact says when and where a follower has answered a heartbeat.
type contact struct {
	time    time.Time
	address raft.ServerAddress
	// roundTrip is the time that heartbeats take. It falls at once and rises slowly, because a busy
	// processor only adds time.
	roundTrip time.Duration
}

// AppendEntries implements raft.Transport.
func (t *retryTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	if transport.IsHeartbeat(args) {
		return t.heartbeat(id, target, args, resp)
	}

	for _, part := range split(args) {
		if err := t.Transport.AppendEntries(id, target, part, resp); err != nil {
			t.wait(id, args.Term)
			return err
		}
		if !resp.Success {
			break
		}
		t.catchUps.advance(id, part)
	}
	return nil
}

func (t *retryTransport) heartbeat(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	sent := time.Now()
	if err := t.Transport.AppendEntries(id, target, args, resp); err != nil {
		return err
	}

	roundTrip := time.Since(sent)
	if before := t.lastContact(id).roundTrip; before > 0 {
		roundTrip = min(roundTrip, before+before/4)
	}
	t.heard.Store(id, contact{time.Now(), target, roundTrip})
	return nil
}

// longestRoundTrip returns the round trip to the most distant follower that has answered lately.
func (t *retryTransport) longestRoundTrip(within time.Duration) (longest time.Duration) {
	for _, value := range t.heard.Range {
		if c := value.(contact); time.Since(c.time) < within {
			longest = max(longest, c.roundTrip)
		}
	}
	return longest
}

// InstallSnapshot implements raft.Transport. A follower answers even a good snapshot with an error,
// because it has to open its group again. Raft would then send all data a second time. So after an
// error, an AppendEntries without entries asks whether the follower has the snapshot's last entry.
func (t *retryTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, data io.Reader) error {
	t.catchUps.begin(id, args)
	if before, _ := t.sent.Swap(id, args.LastLogIndex); before == args.LastLogIndex {
		t.doubted.Store(true)
	}
	err := t.Transport.InstallSnapshot(id, target, args, resp, data)
	for err != nil && t.wait(id, args.Term) {
		probe := raft.AppendEntriesRequest{RPCHeader: args.RPCHeader, Term: args.Term,
			PrevLogEntry: args.LastLogIndex, PrevLogTerm: args.LastLogTerm}
		var answer raft.AppendEntriesResponse
		if t.Transport.AppendEntries(id, t.lastContact(id).address, &probe, &answer) != nil {
			continue // it has not opened its group yet
		}
		if !answer.Success {
			break
		}
		*resp = raft.InstallSnapshotResponse{RPCHeader: answer.RPCHeader, Term: answer.Term, Success: true}
		return nil
	}
	return err
}

// wait blocks until a follower answers a heartbeat, or until it no longer follows this node.
func (t *retryTransport) wait(id raft.ServerID, term uint64) (answered bool) {
	begun := time.Now()
	poll := time.NewTicker(t.pollInterval)
	defer poll.Stop()
	for t.follows(id, term) {
		if t.lastContact(id).time.After(begun) {
			return true
		}
		select {
		case <-poll.C:
		case <-t.closing:
			return false
		}
	}
	return false
}

func (t *retryTransport) lastContact(id raft.ServerID) contact {
	value, _ := t.heard.Load(id)
	last, _ := value.(contact) // zero if there was none
	return last
}

// follows reports whether this node leads in a term and id is a member.
func (g *Group) follows(id raft.ServerID, term uint64) bool {
	return g.leader.leading() == term && g.isFollower(id)
}

// isFollower reports whether this node leads and id is a member. It does not wait for Raft.
func (g *Group) isFollower(id raft.ServerID) bool {
	if g.raft.State() != raft.Leader {
		return false
	}
	servers, err := g.servers()
	return err == nil && slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id })
}
