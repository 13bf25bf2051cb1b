package raftgroup

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/tracing"
)

const (
	// proposalBytes is added to the size of each command when it is compared with a limit. Without it,
	// the limits in bytes would not hold back empty commands.
	proposalBytes = 128
	// retryBackoff is the time between attempts to reach a leader.
	retryBackoff = 10 * time.Millisecond
	// resendTimeout is how long to wait for the outcome of an operation that may not have arrived,
	// before sending it again.
	resendTimeout = 100 * time.Millisecond
	// retryAfter is how long a refused client should wait before it tries again.
	retryAfter = time.Second
)

func errNotLeader() error {
	return api.Refuse(api.KindClosed, api.CodeNotLeader, "this node does not lead")
}

// proposals holds the proposals of this process whose outcome is not known yet.
type proposals struct {
	mu      sync.Mutex
	last    uint64 // number of the last proposal
	open    map[uint64]*proposal
	term    uint64 // of the last entry that was applied here
	stopped bool
}

// proposal waits for the outcome of an operation.
type proposal struct {
	term    uint64
	outcome chan outcome // buffered, so that the method tell never blocks
	// decided is cancelled when the outcome is known. That also cancels a call to a leader that
	// does not answer. A leader that hangs keeps its connections open, so the call would not end by
	// itself, although another node may already lead.
	decided context.Context
	decide  context.CancelFunc
}

// tell delivers the outcome. It is called once.
func (p *proposal) tell(o outcome) {
	p.outcome <- o
	p.decide()
}

// outcome is the result of an operation. If the field again is set, the operation has had no effect
// and never will, so it can be proposed again.
type outcome struct {
	result             logentry.Result
	again              bool
	err                error
	committed, applied time.Time // when this node began and ended to apply the operation; for traces
}

func (p *proposals) init() { p.open = map[uint64]*proposal{} }

// add registers a proposal for the term and returns it with its number. The caller must call
// proposal.decide when it stops waiting.
func (p *proposals) add(ctx context.Context, term uint64) (uint64, *proposal) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last++
	made := &proposal{term: term, outcome: make(chan outcome, 1)}
	made.decided, made.decide = context.WithCancel(ctx)
	switch {
	case p.stopped:
		made.tell(outcome{err: api.Errorf(api.KindClosed, "the server is shutting down")})
	case term < p.term:
		made.tell(outcome{again: true})
	default:
		p.open[p.last] = made
	}
	return p.last, made
}

// remove forgets a proposal that no caller waits for any more.
func (p *proposals) remove(number uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.open, number)
}

// resolve delivers the results of the operations that were applied. Then it records the term that
// the log has reached. Open proposals of earlier terms are lost, so their callers propose them
// again. The last parameter is the time at which this node began to apply the operations.
func (p *proposals) resolve(applied []applied, term uint64, committed time.Time) {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range applied {
		if made := p.open[a.number]; made != nil {
			made.tell(outcome{result: a.result, committed: committed, applied: now})
			delete(p.open, a.number)
		}
	}
	if term == p.term {
		return
	}
	p.term = term
	for number, made := range p.open {
		if made.term < term {
			made.tell(outcome{again: true})
			delete(p.open, number)
		}
	}
}

// stop ends all open proposals. Their outcome is unknown, because they may be in the log.
func (p *proposals) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopped = true
	for number, made := range p.open {
		made.tell(outcome{err: effect.Unknown(api.KindClosed, "the server is shutting down")})
		delete(p.open, number)
	}
}

// Propose implements replication.Log. Without a leader, it waits for one, up to Options.LeaderWait.
func (g *Group) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	switch {
	case len(command) == 0:
		return logentry.Result{}, api.Errorf(api.KindInvalid, "an empty command")
	case len(command)+proposalBytes > g.o.QueueBytes:
		return logentry.Result{}, api.Errorf(api.KindTooLarge, "command of %d bytes, at most %d are accepted",
			len(command), g.o.QueueBytes-proposalBytes)
	}
	return g.proposeChecked(ctx, operation{origin: g.origin, group: group, command: command})
}

// Barrier implements replication.Log. It proposes an operation without a command.
func (g *Group) Barrier(ctx context.Context) (uint64, error) {
	result, err := g.proposeChecked(ctx, operation{origin: g.origin})
	return result.Index, err
}

// proposeChecked is propose for a request that may have a deferred check.
func (g *Group) proposeChecked(ctx context.Context, op operation) (result logentry.Result, err error) {
	check := DeferredCheckOf(ctx)
	if check == nil {
		return g.propose(ctx, op)
	}

	if check.group != g { // the leader of this group does not know the settings
		if err := check.Run(ctx); err != nil {
			return result, err
		}
		return g.propose(ctx, op)
	}

	err = check.Guard(ctx, func(asOf uint64) (_ Verdict, err error) {
		op.asOf = asOf
		result, err = g.propose(ctx, op)
		return verdictOf(err), err
	})
	return result, err
}

// verdictOf returns the verdict of a proposal with a condition.
func verdictOf(err error) Verdict {
	switch {
	case err == nil:
		return Held
	case IsOutdated(err), api.CodeOf(err) == api.CodeNotLeader:
		return Refused
	case api.KindOf(err) == api.KindOverloaded:
		return Untested
	}
	return Unknown
}

// propose sends an operation to one leader after another until its outcome is known.
func (g *Group) propose(ctx context.Context, op operation) (logentry.Result, error) {
	if err := ctx.Err(); err != nil {
		return logentry.Result{}, effect.NotAccepted(err)
	}
	began := time.Now()
	deadline := began.Add(g.o.LeaderWait)
	for {
		if err := g.failure(); err != nil {
			return logentry.Result{}, err
		}
		if reqctx.Abandoned(ctx) {
			return logentry.Result{}, errAbandoned
		}

		term := g.raft.CurrentTerm()
		number, p := g.proposals.add(ctx, term)
		op.number = number
		o, err := g.attempt(ctx, op, p)
		p.decide()
		switch {
		case err == nil && !o.again:
			tracing.Record(ctx, "replicate to the disks of a majority", began, o.committed)
			tracing.Record(ctx, "apply to the shard", o.committed, o.applied)
			return o.result, o.err
		case err == nil: // the term ended before the operation was in the log
		case op.asOf != 0: // its check waits for a leader
			g.proposals.remove(number)
			return logentry.Result{}, err
		case api.CodeOf(err) != api.CodeNotLeader || time.Now().After(deadline):
			g.proposals.remove(number)
			if api.CodeOf(err) == api.CodeNotLeader {
				err = effect.NotAccepted("no leader was found for " + g.o.LeaderWait.String())
			}
			return logentry.Result{}, err
		default:
			g.proposals.remove(number)
			if err := g.sleep(ctx, retryBackoff); err != nil {
				return logentry.Result{}, err
			}
		}
	}
}

// sleep waits before another attempt. It returns an error if ctx ends or the group closes.
func (g *Group) sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return effect.NotAccepted(ctx.Err())
	case <-g.closing:
		return api.Errorf(api.KindClosed, "the server is shutting down")
	}
}

// attempt sends an operation to the leader of the proposal's term and waits for the outcome. An
// error says whether the operation may have had an effect.
func (g *Group) attempt(ctx context.Context, op operation, p *proposal) (outcome, error) {
	resend := time.NewTimer(resendTimeout)
	defer resend.Stop()

	// A request with a deferred check does not know yet that its node hears the leader. Otherwise the
	// node would never learn the outcome.
	if op.asOf != 0 {
		var stop context.CancelFunc
		ctx, stop = g.whileLed(ctx)
		defer stop()
	}

	for again := false; ; again = true {
		err := errPerhaps // an abandoned request only waits for the outcome of its first copy
		if !again || !reqctx.Abandoned(ctx) {
			err = g.send(p.decided, op, p.term, again)
		}
		if IsOutdated(err) { // an earlier copy that is still on its way has the same condition
			return outcome{}, err
		}
		if err != nil && !again && !errors.Is(err, errPerhaps) {
			return outcome{}, err
		}
		// If the operation was sent before, a refusal now says nothing about the first attempt.
		var timer <-chan time.Time
		if err != nil {
			resend.Reset(resendTimeout)
			timer = resend.C
		}
		o, err := g.await(ctx, p, timer)
		if !errors.Is(err, errPerhaps) {
			return o, err
		}
	}
}

// whileLed returns a context that ends if this node knows no leader after half of
// Options.LeaderWait, or after a multiple of that.
func (g *Group) whileLed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	watch := time.AfterFunc(g.o.LeaderWait/2, func() {
		defer cancel()
		for g.knowsLeader() {
			if g.sleep(ctx, g.o.LeaderWait/2) != nil {
				return
			}
		}
	})
	return ctx, func() {
		watch.Stop()
		cancel()
	}
}

// errAbandoned refuses a proposal, see reqctx.Abandoned.
var errAbandoned = effect.NotAccepted("the node has lost its leader, or the client has given up")

// errPerhaps means that the leader may or may not have got the operation.
var errPerhaps = errors.New("the leader may have the operation or not")

// await waits for the outcome of a proposal that may be in the log. If the timer fires first, it
// returns errPerhaps.
func (g *Group) await(ctx context.Context, p *proposal, timer <-chan time.Time) (outcome, error) {
	select {
	case o := <-p.outcome:
		return o, nil
	case <-timer:
		return outcome{}, errPerhaps
	case <-ctx.Done():
		return outcome{}, effect.Unknown(api.KindTimeout, ctx.Err())
	}
}

// send sends an operation to the leader. nil means that the leader has accepted it. errPerhaps
// means that the leader may or may not have accepted it.
func (g *Group) send(ctx context.Context, op operation, term uint64, again bool) error {
	address, id := g.raft.LeaderWithID()
	switch {
	case id == "":
		return errNotLeader()
	case string(id) == g.o.ID:
		return g.leader.accept(op, term, g.o.QueueBytes)
	}
	_, err := g.o.Peers.Call(ctx, string(id), string(address), MethodPropose, appendPropose(nil, op, term, again))
	var refused *api.Error
	switch {
	case err == nil:
		return nil
	case g.o.Peers.Unreachable(err):
		return errNotLeader()
	case api.CodeOf(err) == api.CodeNotLeader:
		return err
	case errors.As(err, &refused) && refused.Kind != api.KindTimeout && refused.Kind != api.KindInternal &&
		refused.Kind != api.KindClosed:
		return err
	}
	return errPerhaps
}

// The body of MethodPropose:
//
//	version 1 byte · again 1 byte · term uvarint · asOf uvarint · the operation, as in an entry
const proposeVersion = 2

func appendPropose(dst []byte, op operation, term uint64, again bool) []byte {
	flag := byte(0)
	if again {
		flag = 1
	}
	dst = append(dst, proposeVersion, flag)
	dst = binary.AppendUvarint(dst, term)
	dst = binary.AppendUvarint(dst, op.asOf)
	return appendOperation(dst, &op)
}

func decodePropose(b []byte) (op operation, term uint64, again bool, err error) {
	if len(b) < 2 || b[0] != proposeVersion || b[1] > 1 {
		return op, 0, false, api.Errorf(api.KindInvalid, "malformed proposal of %d bytes", len(b))
	}
	r := binary.Reader{Rest: b[2:]}
	term, asOf := r.Uvarint(), r.Uvarint()
	op = readOperation(&r)
	op.asOf = asOf
	if r.End() != nil {
		return op, 0, false, api.Errorf(api.KindInvalid, "malformed proposal of %d bytes", len(b))
	}
	return op, term, b[1] == 1, nil
}
