package raftgroup

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// reads holds the state of the checks that make reads current.
type reads struct {
	confirmations rounds // the leader makes sure that it still leads, see confirm
	questions     rounds // another node gets the read index from the leader, see askAround
	// synced is the time at which the latest successful call of Synced or Current began, in
	// nanoseconds after the time in the field opened.
	synced atomic.Int64
	opened time.Time
	detour atomic.Pointer[raft.Server] // relayed the response to the latest question; nil: nobody did
}

func (r *reads) init() {
	r.confirmations.begin, r.questions.begin = make(chan struct{}, 1), make(chan struct{}, 1)
	r.opened = time.Now()
}

// rounds lets concurrent reads share one check. A read never uses the round that is under way,
// because its result may lack a write that was acknowledged before the read arrived.
type rounds struct {
	begin chan struct{} // has a value while the next round waits to begin

	mu   sync.Mutex // guards next
	next *round     // nil: no read waits
}

// round is one check. Its result is a Raft index that covers everything that was acknowledged
// before the round began.
type round struct {
	done  chan struct{} // closed when the fields below are set
	index uint64
	err   error
}

// join returns the result of the next round.
func (g *Group) join(ctx context.Context, r *rounds) (uint64, error) {
	r.mu.Lock()
	if r.next == nil {
		r.next = &round{done: make(chan struct{})}
		r.begin <- struct{}{}
	}
	next := r.next
	r.mu.Unlock()
	select {
	case <-next.done:
		return next.index, next.err
	case <-ctx.Done():
		return 0, api.Errorf(api.KindTimeout, "the read was not confirmed: %v", ctx.Err())
	case <-g.closing:
		return 0, api.Errorf(api.KindClosed, "the server is shutting down")
	}
}

// runRounds runs one round after the other, until the group closes.
func (g *Group) runRounds(r *rounds, check func() (uint64, error)) {
	for {
		select {
		case <-g.closing:
			return
		case <-r.begin:
		}
		r.mu.Lock()
		next := r.next
		r.next = nil
		r.mu.Unlock()
		next.index, next.err = check()
		close(next.done)
	}
}

// note stores that this replica has everything that was acknowledged up to a certain time. asOf is
// how long after r.opened that time is.
func (r *reads) note(asOf time.Duration) {
	for {
		known := r.synced.Load()
		if int64(asOf) <= known || r.synced.CompareAndSwap(known, int64(asOf)) {
			return
		}
	}
}

// Synced returns once this replica has everything that was acknowledged before the call, so that a
// read after it is linearizable. It works on any node.
//
// It uses the read index of Ongaro's dissertation (Consensus: Bridging Theory and Practice, 2014,
// section 6.4), but the leader makes sure in another way that it still leads. hashicorp/raft counts
// the response to any heartbeat as a confirmation, even if the heartbeat was sent before the read.
// So our leader asks the voters for their terms after the read has arrived.
//
// That is enough: a leader of a later term has the votes of a majority, and a voter raises its term
// before it votes. Two majorities share a voter. So if a majority is still in the leader's term, no
// node led in a later term before these responses.
func (g *Group) Synced(ctx context.Context) error {
	deadline := time.Now().Add(g.o.LeaderWait)
	for {
		asOf := time.Since(g.reads.opened)
		index, err := g.readIndex(ctx)
		if err == nil {
			if err = g.machine.wait(ctx, func(_, last uint64) bool { return last >= index }); err == nil {
				g.reads.note(asOf)
			}
			return err
		}
		if ctx.Err() != nil || time.Now().After(deadline) {
			return api.Errorf(api.KindTimeout, "no leader could confirm the read: %v", err)
		}
		if err := g.sleep(ctx, retryBackoff); err != nil {
			return err
		}
	}
}

// Current does the same as Synced for the request of a client, who may do better at another node.
// It fails with CodeNotLeader soon if this node has had no leader for Options.LeaderWait, or if it
// lacks entries and only other nodes hear the leader.
func (g *Group) Current(ctx context.Context) error {
	asOf := time.Since(g.reads.opened)
	timeout := g.o.LeaderWait
	if !g.knowsLeader() {
		timeout = max(timeout-min(time.Since(g.raft.LastContact()), asOf), g.o.Heartbeat)
	}
	asking, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		index, err := g.readIndex(asking)
		if err == nil && g.catchUp(ctx, index) {
			g.reads.note(asOf)
			return nil
		}
		_, _, cutOff := g.Detour()
		switch {
		case err == nil && cutOff:
			return api.Refuse(api.KindClosed, api.CodeNotLeader,
				"this node does not hear the leader, and lacks its latest writes")
		case g.sleep(asking, retryBackoff) == nil:
		case ctx.Err() != nil && g.knowsLeader():
			return api.Errorf(api.KindTimeout, "this node has not caught up with the leader in time")
		default:
			return api.Refuse(api.KindClosed, api.CodeNotLeader,
				"no leader with a majority confirms that this node has the latest writes")
		}
	}
}

// catchUp waits until this replica has applied the entry with a Raft index, and reports whether it
// has. It gives up if there is no leader that could send the entry.
func (g *Group) catchUp(ctx context.Context, index uint64) bool {
	applied := func(_, last uint64) bool { return last >= index }
	if _, last, _ := g.machine.positions(); last >= index {
		return true
	}
	for {
		look, cancel := context.WithTimeout(ctx, g.o.Heartbeat/10)
		err := g.machine.wait(look, applied)
		cancel()
		if err == nil || ctx.Err() != nil || g.closed.Load() || !g.knowsLeader() {
			return err == nil
		}
	}
}

func (g *Group) knowsLeader() bool {
	_, id := g.raft.LeaderWithID()
	return id != ""
}

// Detour returns a voter that has just reached the leader, if this node knows no leader itself.
func (g *Group) Detour() (id, address string, ok bool) {
	via := g.reads.detour.Load()
	if via == nil || g.knowsLeader() {
		return "", "", false
	}
	return string(via.ID), string(via.Address), true
}

// Fresh does the same as Current, but this replica may lack writes that were acknowledged in a
// short period before the call. The last parameter is the length of that period. Fresh asks the
// leader only if no successful check has begun within the period.
func (g *Group) Fresh(ctx context.Context, within time.Duration) error {
	if synced := g.reads.synced.Load(); synced > 0 && time.Since(g.reads.opened)-time.Duration(synced) <= within {
		return nil
	}
	return g.Current(ctx)
}

// Applied returns once this replica has applied the entry at index. This makes reads consistent
// within a session: the client sends the index that it got with its last write or read.
func (g *Group) Applied(ctx context.Context, index uint64) error {
	return g.machine.wait(ctx, func(_, last uint64) bool { return last >= index>>operationBits })
}

// Settled returns once this replica has applied everything that it knew to be committed when
// Settled was called. On the leader, that is everything that was acknowledged before the call. The
// exception is a leader that has been replaced and has not noticed it yet.
func (g *Group) Settled(ctx context.Context) error {
	committed := g.raft.CommitIndex()
	return g.machine.wait(ctx, func(_, last uint64) bool { return last >= committed })
}

// Index returns the index of the last entry that this replica has applied.
func (g *Group) Index() uint64 {
	index, _, _ := g.machine.positions()
	return index
}

// readIndex returns a Raft index that covers everything acknowledged before the call.
func (g *Group) readIndex(ctx context.Context) (uint64, error) {
	if _, id := g.raft.LeaderWithID(); string(id) == g.o.ID {
		return g.join(ctx, &g.reads.confirmations)
	}
	return g.join(ctx, &g.reads.questions)
}

// The body of MethodReadIndex may be empty, which stands for askDirect without a term. Otherwise it
// is one of
//
//	askDirect · the caller's term uvarint, or 0 if the caller has forgotten something · its ID
//	askRelay
const (
	askDirect byte = iota
	askRelay       // the receiver asks the leader for the caller
)

// askAround gets the read index from the leader. If the leader does not answer at once, only the
// link to it may be broken, or another node may have taken over. So it then also asks through the
// other voters, and takes the first response.
func (g *Group) askAround() (uint64, error) {
	// A working leader answers within two rounds of confirm, which each take at most one Heartbeat.
	ctx, cancel := context.WithTimeout(context.Background(), 3*g.o.Heartbeat)
	defer cancel()
	type response struct {
		index uint64
		via   *raft.Server
	}
	responses := make(chan response)
	insist := func(via *raft.Server, backoff time.Duration, ask func(context.Context) (uint64, error)) {
		index, err := ask(ctx)
		for ; err != nil; index, err = ask(ctx) {
			if g.sleep(ctx, backoff) != nil {
				return
			}
		}
		select {
		case responses <- response{index, via}:
		case <-ctx.Done():
		}
	}
	g.work.Go(func() { insist(nil, retryBackoff, g.askLeader) })
	detour := time.NewTimer(g.o.Heartbeat / 5)
	defer detour.Stop()
	if !g.knowsLeader() {
		detour.Reset(0)
	}
	for {
		select {
		case a := <-responses:
			g.reads.detour.Store(a.via)
			return a.index, nil
		case <-detour.C:
			servers, _ := g.servers() // after an error there is nobody to ask
			for _, s := range servers {
				if s.Suffrage == raft.Voter && string(s.ID) != g.o.ID {
					ask := func(ctx context.Context) (uint64, error) { return g.askIndex(ctx, s.ID, s.Address, []byte{askRelay}) }
					g.work.Go(func() { insist(&s, resendTimeout, ask) })
				}
			}
		case <-ctx.Done():
			g.reads.detour.Store(nil)
			return 0, errNotLeader()
		case <-g.closing:
			return 0, errNotLeader()
		}
	}
}

// askLeader gets the read index from the leader that this node knows.
func (g *Group) askLeader(ctx context.Context) (uint64, error) {
	address, id := g.raft.LeaderWithID()
	switch {
	case id == "":
		return 0, errNotLeader()
	case string(id) == g.o.ID:
		return g.join(ctx, &g.reads.confirmations)
	}
	term := g.raft.CurrentTerm()
	if g.forgotten.Load() {
		term = 0
	}
	return g.askIndex(ctx, id, address, append(appendNumber([]byte{askDirect}, term), g.o.ID...))
}

func (g *Group) askIndex(ctx context.Context, id raft.ServerID, address raft.ServerAddress, body []byte) (uint64, error) {
	b, err := g.o.Peers.Call(ctx, string(id), string(address), MethodReadIndex, body)
	if err != nil {
		return 0, err
	}
	return decodeNumber(b)
}

// handleReadIndex answers MethodReadIndex.
func (g *Group) handleReadIndex(ctx context.Context, body []byte) (uint64, error) {
	r := binary.Reader{Rest: body}
	if r.Byte() == askRelay {
		return g.askLeader(ctx)
	}
	if term := r.Uvarint(); r.Err == nil && g.leadsWith(raft.ServerID(r.Rest), term) {
		return g.raft.CommitIndex(), nil
	}
	return g.join(ctx, &g.reads.confirmations)
}

// leadsWith reports whether this node leads in a term, and is a majority together with a voter that
// says that it is in the same term. That voter has looked at its term after the read arrived, so in
// a group of three the leader need not ask anybody.
func (g *Group) leadsWith(voter raft.ServerID, term uint64) bool {
	if term == 0 || g.leader.leading() != term || g.raft.CurrentTerm() != term || g.forgotten.Load() {
		return false
	}
	servers, err := g.servers()
	voters := slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
	return err == nil && len(voters) <= 3 && g.votesAmong(servers) &&
		slices.ContainsFunc(voters, func(s raft.Server) bool { return s.ID == voter })
}

// confirm returns a Raft index that covers everything acknowledged before the call.
func (g *Group) confirm() (uint64, error) {
	term := g.leader.leading()
	if term == 0 {
		return 0, errNotLeader()
	}
	// The leader has committed an entry of its own term, so its commit index covers everything that
	// was committed in earlier terms.
	index := g.raft.CommitIndex()
	servers, err := g.servers()
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), g.o.Heartbeat)
	defer cancel()
	responses := make(chan termResponse, len(servers))
	voters := 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		g.work.Go(func() { responses <- g.termOf(ctx, s) })
	}
	// A voter that has forgotten something may have voted in a later term and not know it. So its
	// response counts only if every voter answers with the leader's term.
	yes, forgotten, no := 0, 0, 0
	for no < (voters+1)/2 && yes+forgotten+no < voters {
		switch a := <-responses; {
		case a.term != term:
			no++
		case a.forgotten:
			forgotten++
		default:
			yes++
		}
		if yes > voters/2 || yes+forgotten == voters {
			return index, nil
		}
	}
	return 0, fmt.Errorf("%w: %d of %d voters are known to be in term %d", errNotLeader(), yes, voters, term)
}

// termResponse is a voter's response to MethodTerm. It is zero if the voter did not answer.
type termResponse struct {
	term      uint64
	forgotten bool // it has forgotten something
}

func (g *Group) termOf(ctx context.Context, s raft.Server) termResponse {
	if string(s.ID) == g.o.ID {
		return termResponse{g.raft.CurrentTerm(), g.forgotten.Load()}
	}
	b, err := g.o.Peers.Call(ctx, string(s.ID), string(s.Address), MethodTerm, nil)
	r := binary.Reader{Rest: b}
	term := r.Uvarint()
	if err != nil || r.Err != nil {
		return termResponse{}
	}
	return termResponse{term, len(r.Rest) > 0}
}

func appendNumber(dst []byte, n uint64) []byte { return binary.AppendUvarint(dst, n) }

func decodeNumber(b []byte) (uint64, error) {
	r := binary.Reader{Rest: b}
	n := r.Uvarint()
	if r.End() != nil {
		return 0, fmt.Errorf("malformed number of %d bytes", len(b))
	}
	return n, nil
}

// HandleCall answers a call from the same group on another node. It may be called as soon as Open
// has returned.
func (g *Group) HandleCall(ctx context.Context, method byte, body []byte) ([]byte, error) {
	if g.closed.Load() {
		return nil, api.Errorf(api.KindClosed, "the server is shutting down")
	}
	switch method {
	case MethodPropose:
		op, term, again, err := decodePropose(body)
		if err != nil {
			return nil, err
		}
		return nil, g.leader.acceptFrom(op, term, again, g.o.QueueBytes)
	case MethodTerm:
		b := appendNumber(nil, g.raft.CurrentTerm())
		if g.forgotten.Load() {
			b = append(b, 1) // see termResponse
		}
		return b, nil
	case MethodReadIndex:
		index, err := g.handleReadIndex(ctx, body)
		return appendNumber(nil, index), err
	case MethodApplied:
		if !g.isMember() {
			return appendNumber(nil, 0), nil
		}
		_, last, _ := g.machine.positions()
		return appendNumber(nil, last), nil
	case MethodMeet:
		return g.handleMeet(body)
	case MethodRoll:
		r, err := g.ownRoll()
		return r.encode(), err
	case MethodLogHash:
		index, err := decodeNumber(body)
		return g.handleLogHash(index), err
	}
	return nil, api.Errorf(api.KindUnsupported, "call of method %d", method)
}
