package raftgroup

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// Transport sends and receives Raft's messages. The group does not close it.
type Transport interface {
	raft.Transport
	raft.WithPreVote
}

// receiver is the transport as Raft sees it. Its pipelines do not get stuck, and it does not give
// Raft a snapshot whose content this node already has.
//
// Such a snapshot arrives late, or a leader has sent it although entries of its log would have been
// enough. The node already has the snapshot's last entry, so it keeps its log and tells the leader
// that the snapshot was installed.
//
// If hashicorp/raft got the snapshot, it would return to the list of members in the snapshot,
// although the log has a newer list. A node whose first snapshot lists it as the only member would
// then elect itself, alone, and lose what it writes. hashicorp/raft would also apply the entries
// after the snapshot again.
type receiver struct {
	Transport
	calls    chan raft.RPC
	catchUps *catchUps
	commits  *commits
	mayAsk   func(id raft.ServerID, target raft.ServerAddress, own []byte, term, lastTerm, lastIndex uint64) bool
}

// Consumer implements raft.Transport.
func (r *receiver) Consumer() <-chan raft.RPC { return r.calls }

// AppendEntriesPipeline implements raft.Transport.
func (r *receiver) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := r.Transport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}

	p := newPipeline(inner)
	go p.read(func(accepted *raft.AppendEntriesRequest) { r.catchUps.advance(id, accepted) })
	go p.announceCommits(r.commits)
	return p, nil
}

var errHasSnapshot = errors.New("the log already contains the snapshot, and continues after it")

// receive is the goroutine that passes messages from other nodes to Raft.
func (g *Group) receive(r *receiver) {
	defer g.work.Done()
	for {
		select {
		case <-g.closing:
			return
		case rpc := <-r.Transport.Consumer():
			if g.interceptSnapshot(rpc) || g.interceptProbe(rpc) || g.interceptVote(r, rpc) {
				continue
			}
			select {
			case r.calls <- rpc:
			case <-g.closing:
				rpc.Respond(nil, raft.ErrRaftShutdown)
				return
			}
		}
	}
}

// interceptVote handles requests for this node's vote, and reports whether rpc is one. Raft gets
// the request only if this node may vote.
//
// A node that has lost its data may come back with a new ID at its old address. Nodes that know
// only the address still take it for the old member. Its vote could help to elect a candidate that
// lacks entries which the old member had acknowledged. So the node may follow the log, because it
// keeps what it gets from now on, but it must not vote.
func (g *Group) interceptVote(r *receiver, rpc raft.RPC) bool {
	var refusal any
	var mayVote func() bool
	switch c := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		refusal = &raft.RequestVoteResponse{Term: g.raft.CurrentTerm()}
		mayVote = func() bool { return g.mayVote(c.RPCHeader, c.Term, c.LastLogTerm, c.LastLogIndex) }
	case *raft.RequestPreVoteRequest:
		refusal = &raft.RequestPreVoteResponse{Term: g.raft.CurrentTerm()}
		mayVote = func() bool { return g.mayVote(c.RPCHeader, c.Term, c.LastLogTerm, c.LastLogIndex) }
	default:
		return false
	}
	g.work.Go(func() { // mayVote may have to greet the candidate first
		if !mayVote() {
			rpc.Respond(refusal, nil)
			return
		}
		select {
		case r.calls <- rpc:
		case <-g.closing:
			rpc.Respond(nil, raft.ErrRaftShutdown)
		}
	})
	return true
}

// interceptSnapshot answers some snapshots in place of Raft, and reports whether it has done so. It
// answers if this node already has the content of the snapshot. It also answers if the snapshot
// lists the node as the only voter, because the node must not install such a snapshot. Raft gets
// all other snapshots. The log may grow before Raft stores such a snapshot, so snapshotSink checks
// again whether this node already has the content.
func (g *Group) interceptSnapshot(rpc raft.RPC) bool {
	r, ok := rpc.Command.(*raft.InstallSnapshotRequest)
	if !ok || r.Term < g.raft.CurrentTerm() {
		return false
	}
	has, err := g.hasSnapshot(r.LastLogIndex, r.LastLogTerm)
	if err != nil || !has && !isAlone(g.o.ID, r.Configuration) {
		return false
	}
	g.work.Go(func() {
		if _, err := io.Copy(io.Discard, rpc.Reader); err != nil {
			rpc.Respond(nil, fmt.Errorf("read the snapshot: %w", err))
			return
		}
		if !has {
			rpc.Respond(nil, errOutdatedMembers)
			return
		}
		rpc.Respond(&raft.InstallSnapshotResponse{Term: g.raft.CurrentTerm(), Success: true}, nil)
	})
	return true
}

// interceptProbe makes a leader ask again later, if it asks about the log while this node waits to
// start from a snapshot. Raft does not know that snapshot yet, so it would deny having it.
func (g *Group) interceptProbe(rpc raft.RPC) bool {
	r, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok || len(r.Entries) > 0 || r.PrevLogEntry == 0 || !g.machine.asked.Load() {
		return false
	}
	rpc.Respond(nil, errReopen)
	return true
}

// errOutdatedMembers refuses a snapshot from the time when this node was the only voter. A node
// that has lost everything since then would elect itself with that snapshot. The leader will soon
// have a newer one: see outdatedMembers.
var errOutdatedMembers = errors.New("the snapshot wrongly lists this node as the only voter")

// outdatedMembers reports whether the newest snapshot is from a time with only one voter.
func (g *Group) outdatedMembers() bool {
	newest, ok, err := g.snapshots.newest()
	return err == nil && ok && len(voters(raft.DecodeConfiguration(newest.Configuration).Servers)) == 1
}

// hasSnapshot reports whether this node has the content of a snapshot. That is so if it has a later
// snapshot, or if its log continues after the snapshot's last entry.
func (g *Group) hasSnapshot(index, term uint64) (bool, error) {
	newest, _, err := g.snapshots.newest() // zeros for none
	if err != nil || index < newest.Index {
		return err == nil, err
	}
	last, err := g.o.Logs.LastIndex()
	if err != nil || last <= index {
		return false, err
	}
	var l raft.Log
	switch err := g.logs.GetLog(index, &l); {
	case errors.Is(err, raft.ErrLogNotFound):
		return false, nil
	case err != nil:
		return false, err
	}
	return l.Term == term, nil
}
