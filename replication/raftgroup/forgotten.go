package raftgroup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/replication/logstore"
)

// Raft relies on a majority of voters that remembers every acknowledged entry and every vote. A
// node has forgotten some of them if its log was damaged, or if it was started from an old copy of
// its directory. Its vote could then elect a leader that lacks acknowledged entries, or a second
// leader in the same term.
//
// So a node that knows that it has forgotten something takes part without a vote. It grants no
// votes, does not stand for election, and does not count when a leader confirms that it still
// leads. It still follows the log. Once it has caught up with a leader that a majority of the other
// voters confirmed, it has everything that it could have acknowledged, and its vote counts again.
//
// If the voters that have forgotten nothing are no majority, a leader can only be elected when all
// voters answer. Among all voters, at least one still remembers each acknowledged entry; see
// unanimous.
//
// A node cannot notice by itself that its directory is an old copy, but other nodes can. Each start
// of a node draws a random number. The node stores the numbers of its last starts and sends them to
// each member before the two exchange votes. The member remembers the newest number. If a later
// list lacks that number, the node has forgotten at least that start.

// ErrForgotten means that a node has lost entries that it may have acknowledged, and cannot get
// them back from other nodes by itself.
var ErrForgotten = errors.New("this node has lost a part of its replicated log")

var (
	keyForgotten = []byte("vectord-forgotten") // 1: the node has no vote
	keyStarts    = []byte("vectord-starts")    // the numbers of the last starts, oldest first, 8 bytes each
	keyMet       = "vectord-met-"              // + a member's ID: the number of that member's newest start
)

const (
	// Each start of a node draws a random number, and the node stores the last startsKept of these
	// numbers. If the node's list is full, a member accepts the list even if it lacks the number
	// that the member remembers, because the node may have dropped that number as too old.
	startsKept = 64
	// recallBackoff is the time between two attempts to get back what a node has forgotten.
	recallBackoff = time.Second
)

// Forget takes away the vote of a node that has lost all or part of its log, until the node has got
// everything back from other nodes. Forget takes effect when the group is opened the next time.
func Forget(logs LogStore) error { return logs.SetUint64(keyForgotten, 1) }

// StartOver notes that the node must drop its state, log and snapshots, and get new ones from other
// nodes. Pending acts on the note before the group is opened again.
func StartOver(logs LogStore) error {
	if err := Forget(logs); err != nil {
		return err
	}
	return logs.SetUint64(keyReplace, replaceAll)
}

// MayForget returns an error if, as far as this node knows, no other node has the part of the log
// that this node has lost.
func MayForget(o Options) error {
	o = o.withDefaults()
	s, err := openSnapshots(o.FS, o.SnapshotDir)
	if err != nil {
		return err
	}
	return mayForget(o, s)
}

// noteStart records this start of the node and reads whether the node has a vote.
func (g *Group) noteStart() error {
	forgotten, err := g.o.Logs.GetUint64(keyForgotten)
	if err != nil {
		return err
	}
	g.forgotten.Store(forgotten != 0)
	starts, err := g.o.Logs.Get(keyStarts)
	if err != nil && !errors.Is(err, logstore.ErrNotFound) {
		return err
	}
	return g.setStarts(binary.AppendFixed64(slices.Clone(starts), rand.Uint64()|1))
}

func (g *Group) setStarts(starts []byte) error {
	starts = starts[max(0, len(starts)-8*startsKept):]
	if err := g.o.Logs.Set(keyStarts, starts); err != nil {
		return err
	}
	g.starts.Store(&starts)
	return nil
}

// greet sends a member the numbers of this node's starts. It returns the number of a start that
// this node has forgotten, or 0 if there is none. ok is false if the member did not answer.
func (g *Group) greet(id, address string) (forgotten uint64, ok bool) {
	ctx, cancel := context.WithTimeout(context.Background(), g.o.Heartbeat)
	defer cancel()
	body := binary.AppendBytes(nil, g.o.ID)
	response, err := g.o.Peers.Call(ctx, id, address, MethodMeet, append(body, *g.starts.Load()...))
	if err == nil {
		forgotten, err = decodeNumber(response)
	}
	return forgotten, err == nil
}

// meet greets a member unless an earlier greeting has succeeded. It reports whether the two nodes
// may vote for each other.
func (g *Group) meet(id, address string) bool {
	if g.forgotten.Load() {
		return false
	}
	if g.hasMet(id) {
		return true
	}
	forgotten, ok := g.greet(id, address)
	switch {
	case !ok:
		return false
	case forgotten != 0 && g.recalled.Load():
		return false // until learnStart has added that start
	case forgotten != 0:
		g.forget(id)
		return false
	}
	g.met.Store(id, true)
	return true
}

// hasMet reports whether a member has confirmed that this node has forgotten none of its starts.
func (g *Group) hasMet(id string) bool {
	_, ok := g.met.Load(id)
	return ok
}

// handleMeet answers a greeting. The response is the number of a start that this node remembers and
// the sender has forgotten, or 0.
func (g *Group) handleMeet(body []byte) ([]byte, error) {
	r := binary.Reader{Rest: body}
	key := []byte(keyMet + r.String())
	var starts []uint64
	for len(r.Rest) > 0 {
		starts = append(starts, r.Fixed64())
	}
	if r.Err != nil || len(starts) == 0 {
		return nil, api.Errorf(api.KindInvalid, "malformed greeting of %d bytes", len(body))
	}
	known, err := g.o.Logs.GetUint64(key)
	if err != nil {
		return nil, err
	}
	if known != 0 && !slices.Contains(starts, known) && len(starts) < startsKept {
		return appendNumber(nil, known), nil
	}
	if newest := starts[len(starts)-1]; newest != known {
		err = g.o.Logs.SetUint64(key, newest)
	}
	return appendNumber(nil, 0), err
}

// forget takes away this node's vote after a member has reported a start that the node does not
// remember.
func (g *Group) forget(member string) {
	if g.forgotten.Swap(true) {
		return
	}
	g.o.Logger.Error(
		"this node has an old copy of its data, or lost some: it has no vote until it has caught up with the others",
		"told by", member)
	if err := Forget(g.o.Logs); err != nil {
		g.fail(fmt.Errorf("write to it: %w", err))
		return
	}
	g.work.Go(g.recall)
}

// recall waits until this node has caught up with a leader. The node then has everything again that
// it had forgotten, and may vote.
func (g *Group) recall() {
	for begun := time.Now(); ; {
		var known []byte
		for _, s := range g.others() {
			if forgotten, ok := g.greet(string(s.ID), string(s.Address)); ok && forgotten != 0 {
				known = binary.AppendFixed64(known, forgotten)
			}
		}
		ctx, cancel := context.WithTimeout(context.Background(), g.o.LeaderWait)
		err := g.Synced(ctx)
		cancel()
		if err == nil {
			starts := *g.starts.Load()
			if err = g.setStarts(append(known, starts...)); err == nil {
				err = g.o.Logs.SetUint64(keyForgotten, 0)
			}
			if err != nil {
				g.fail(fmt.Errorf("write to it: %w", err))
				return
			}
			g.recalled.Store(true)
			g.forgotten.Store(false)
			g.o.Logger.Info("this node has everything that the others have, and its vote counts again")
			return
		}
		if _, leader := g.raft.LeaderWithID(); leader == "" && g.o.RecallTimeout > 0 &&
			time.Since(begun) > g.o.RecallTimeout {
			g.fail(fmt.Errorf(
				"%w, and there is no leader to get it from: restart this node when a majority of the others is running",
				ErrForgotten))
			return
		}
		if g.sleep(context.Background(), recallBackoff) != nil {
			return
		}
	}
}

// greetAll is the goroutine that greets the members in advance. So votes need not wait for
// greetings, and a node that has forgotten something learns this early. The goroutine also compares
// this node's state with that of the other voters.
func (g *Group) greetAll() {
	defer g.work.Done()
	if g.forgotten.Load() {
		g.recall()
	}
	for looks := 1; g.sleep(context.Background(), watchInterval) == nil; looks++ {
		if looks%compareEvery == 0 {
			g.compare()
		}
		for _, s := range g.others() {
			if !g.meet(string(s.ID), string(s.Address)) && g.recalled.Load() {
				g.learnStart(s)
			}
		}
	}
}

// learnStart asks a member whether it remembers a start of this node that is missing in the node's
// own list. If so, it adds the random number of that start to the list. This is safe because the
// node has already got back everything that it had forgotten.
func (g *Group) learnStart(s raft.Server) {
	forgotten, ok := g.greet(string(s.ID), string(s.Address))
	if !ok || forgotten == 0 {
		return
	}
	if err := g.setStarts(append(binary.AppendFixed64(nil, forgotten), *g.starts.Load()...)); err != nil {
		g.fail(fmt.Errorf("write to it: %w", err))
	}
}

// others returns the other members, or none if the configuration cannot be read.
func (g *Group) others() []raft.Server {
	servers, err := g.servers()
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return s.ID == raft.ServerID(g.o.ID) })
}

// A roll is what a voter reports about its log and its last vote. A node that has forgotten
// something asks every other voter for its roll before it takes part in an election.
type roll struct {
	term      uint64 // current term
	lastTerm  uint64 // of the last entry of its log
	lastIndex uint64
	votedTerm uint64 // in which it last voted
	votedFor  []byte // the candidate it voted for, as Raft's transport encodes it
}

func (g *Group) ownRoll() (r roll, err error) {
	newest, _, err := g.snapshots.newest()
	if err != nil {
		return r, err
	}
	r.term = g.raft.CurrentTerm()
	r.lastTerm, r.lastIndex, err = lastEntry(g.o.Logs, newest)
	if err == nil {
		r.votedTerm, err = g.o.Logs.GetUint64([]byte("LastVoteTerm")) // names of hashicorp/raft
	}
	if err == nil && r.votedTerm != 0 {
		r.votedFor, err = g.o.Logs.Get([]byte("LastVoteCand"))
	}
	return r, err
}

func (r roll) encode() (b []byte) {
	for _, n := range []uint64{r.term, r.lastTerm, r.lastIndex, r.votedTerm} {
		b = binary.AppendUvarint(b, n)
	}
	return append(b, r.votedFor...)
}

func decodeRoll(b []byte) (r roll, ok bool) {
	d := binary.Reader{Rest: b}
	r = roll{term: d.Uvarint(), lastTerm: d.Uvarint(), lastIndex: d.Uvarint(), votedTerm: d.Uvarint()}
	r.votedFor = d.Rest
	return r, d.Err == nil
}

// unanimous reports whether this node may help to elect a candidate although it has forgotten
// something. A majority is not enough: this node may be the only voter that belongs both to the
// majority that acknowledged an entry and to the majority that elects the candidate. So every other
// voter must answer. None of them may be in a later term than the candidate, have more of the log
// than the candidate, or have voted for another candidate in the candidate's term.
func (g *Group) unanimous(id raft.ServerID, address []byte, term, lastTerm, lastIndex uint64) bool {
	ctx, cancel := context.WithTimeout(context.Background(), g.o.Heartbeat)
	defer cancel()
	for _, s := range g.others() {
		if s.Suffrage != raft.Voter || s.ID == id {
			continue
		}
		b, err := g.o.Peers.Call(ctx, string(s.ID), string(s.Address), MethodRoll, nil)
		r, ok := decodeRoll(b)
		if err != nil || !ok || r.term > term || r.votedTerm == term && !bytes.Equal(r.votedFor, address) ||
			r.lastTerm > lastTerm || r.lastTerm == lastTerm && r.lastIndex > lastIndex {
			return false
		}
	}
	return true
}

// mayAsk reports whether this node may ask a member for its vote.
func (g *Group) mayAsk(id raft.ServerID, target raft.ServerAddress, own []byte, term, lastTerm, lastIndex uint64) bool {
	return g.meet(string(id), string(target)) ||
		g.forgotten.Load() && g.unanimous(raft.ServerID(g.o.ID), own, term, lastTerm, lastIndex)
}

// mayVote reports whether Raft may answer a candidate's request for a vote.
func (g *Group) mayVote(c raft.RPCHeader, term, lastTerm, lastIndex uint64) bool {
	return g.isMember() && (g.meet(string(c.ID), string(c.Addr)) ||
		g.forgotten.Load() && g.unanimous(raft.ServerID(c.ID), c.Addr, term, lastTerm, lastIndex))
}

// RequestVote implements raft.Transport.
func (r *receiver) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse) error {
	if !r.mayAsk(id, target, args.Addr, args.Term, args.LastLogTerm, args.LastLogIndex) {
		return errNotMet
	}
	return r.Transport.RequestVote(id, target, args, resp)
}

// RequestPreVote implements raft.WithPreVote.
func (r *receiver) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse) error {
	if !r.mayAsk(id, target, args.Addr, args.Term, args.LastLogTerm, args.LastLogIndex) {
		return errNotMet
	}
	return r.Transport.RequestPreVote(id, target, args, resp)
}

var errNotMet = errors.New("this node has no vote, or the member has not confirmed it yet")
