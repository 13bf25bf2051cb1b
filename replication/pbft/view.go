package pbft

import (
	"cmp"
	"slices"
	"time"
)

// A view change replaces the primary. This is the part on which safety depends; see choose.go for
// the rule, and DESIGN.md for the argument.

// timeoutDoublingsMax limits how often the timeout doubles while views fail one after the other.
const timeoutDoublingsMax = 10

// calm is how long a view must have lasted, in request timeouts, before a single replica can end
// it. This helps a replica that was slow for a moment and was the only one to leave the view. That
// replica cannot come back to the view, and without its votes there is no fast path. So the other
// replicas follow it into the next view. A liar can also end views in this way, but only rarely.
const calm = 20

// timeout returns how long a request may wait, or a new view may take to begin. It doubles with
// each view that fails, so that it exceeds the network's delays at some point.
func (r *Replica) timeout() time.Duration {
	return r.cfg.RequestTimeout << min(r.attempts, timeoutDoublingsMax)
}

// viewDeadline returns when this replica leaves the current view if nothing happens until then.
func (r *Replica) viewDeadline() time.Duration {
	if !r.active {
		// Until a quorum wants this view, there is no deadline: a single replica must not move on
		// to ever higher views.
		if r.quorumAt == 0 {
			return never
		}
		return r.quorumAt + r.timeout()
	}
	oldest := never
	for i := range r.pending {
		if p := &r.pending[i]; p.request != nil {
			oldest = min(oldest, p.since)
		}
	}
	if oldest == never {
		return never
	}
	return oldest + r.timeout()
}

func (r *Replica) leaveSlowView() {
	if r.now >= r.viewDeadline() {
		r.changeView(r.view + 1)
	}
}

// changeView leaves the current view for good and asks for a later one.
func (r *Replica) changeView(view uint64) {
	change := &ViewChange{View: view, Sender: uint16(r.id), Stable: r.stable}
	for _, s := range r.slots {
		if s.prepared != nil {
			change.Prepared = append(change.Prepared, s.prepared)
		}
		if n := len(s.votes); n > 0 {
			change.Voted = append(change.Voted, s.votes[n-1].Statement)
		}
	}
	change.Signature = r.notary.sign(change)
	r.leave(change)
	r.attempts++
	r.record(change)
	r.send(Everyone, change)
	r.followViews()
}

// leave applies the replica's own view change.
func (r *Replica) leave(change *ViewChange) {
	r.view, r.active, r.newView, r.quorumAt = change.View, false, nil, 0
	r.changes[r.id] = change
	r.clearView()
}

// clearView drops all votes of the previous view.
func (r *Replica) clearView() {
	for _, s := range r.slots {
		s.proposal, s.doubt, s.full, s.fast, s.ready, s.waitEnd = nil, false, false, false, 0, 0
		clear(s.prepares)
		clear(s.commits)
	}
	for i := range r.pending {
		r.pending[i].proposed, r.pending[i].since = false, r.now
	}
}

func (r *Replica) receiveViewChange(change *ViewChange) {
	if old := r.changes[change.Sender]; old == nil || old.View < change.View {
		r.changes[change.Sender] = change
		r.findContradictions(change)
		r.followViews()
	}
	if r.active && change.View == r.view+1 && r.now >= r.entered+calm*r.cfg.RequestTimeout {
		r.changeView(change.View)
	}
}

// findContradictions compares the votes of another replica with those of this one. They show
// whether a primary made two proposals with the same view and sequence number.
func (r *Replica) findContradictions(change *ViewChange) {
	for _, theirs := range change.Voted {
		s := r.slot(theirs.Seq)
		if s == nil {
			continue
		}
		for _, v := range s.votes {
			if v.Statement.contradicts(theirs) {
				r.convict(v.Statement, theirs)
			}
		}
	}
}

// followViews joins a later view if f+1 replicas want one, because at least one of them is honest.
// It also begins the current view if this replica is its primary and a quorum has asked for it.
func (r *Replica) followViews() {
	views := make([]uint64, 0, len(r.changes))
	for _, c := range r.changes {
		if c != nil {
			views = append(views, c.View)
		}
	}
	slices.SortFunc(views, func(a, b uint64) int { return cmp.Compare(b, a) })
	if f := r.cfg.faulty(); len(views) > f && views[f] > r.view {
		r.changeView(views[f])
		return
	}
	if quorum := r.cfg.quorum(); !r.active && len(views) >= quorum && views[quorum-1] >= r.view {
		if r.quorumAt == 0 {
			r.quorumAt = r.now
		}
		r.beginView()
	}
}

// beginView sends the new view if this replica is its primary.
func (r *Replica) beginView() {
	if r.cfg.Primary(r.view) != r.id {
		return
	}
	var changes []*ViewChange
	for _, c := range r.changes {
		if c != nil && c.View == r.view {
			changes = append(changes, c)
		}
	}
	if len(changes) < r.cfg.quorum() {
		return
	}
	changes = changes[:r.cfg.quorum()]
	stable, digests := plan(&r.cfg, changes)
	v := &NewView{View: r.view, Changes: changes}
	for i, d := range digests {
		v.Proposals = append(v.Proposals, r.state(PrePrepare, r.view, seqOf(stable)+1+uint64(i), d))
	}
	v.Signature = r.notary.sign(v)
	r.enter(v)
}

func (r *Replica) receiveNewView(v *NewView) {
	if v.View > r.view || v.View == r.view && !r.active {
		r.enter(v)
	}
}

// enter begins a new view, and adds the NewView message to the replica's records.
func (r *Replica) enter(v *NewView) {
	r.record(v)
	r.adopt(v)
	r.settle()
	if r.leads() {
		r.send(Everyone, v)
	}
	r.voteForKnown()
	r.forward()
	r.deliver()
}

// voteForKnown votes for all proposals whose batch this replica has, and asks for the missing
// batches.
func (r *Replica) voteForKnown() {
	for _, s := range r.slots {
		if s.proposal == nil {
			continue
		}
		if b, ok := s.batch(s.proposal.Digest); ok {
			r.vote(s, b)
		} else {
			r.sendVotes(s)
		}
	}
}

// adopt applies a NewView message. If the new view begins after a checkpoint that this replica has
// not reached, the replica votes on the batches after the checkpoint. But it delivers nothing until
// it has the state of the checkpoint.
func (r *Replica) adopt(v *NewView) {
	r.view, r.active, r.newView, r.entered = v.View, true, v, r.now
	r.clearView()
	stable := lastStable(v.Changes)
	if seqOf(stable) > seqOf(r.stable) {
		r.moveWindow(stable)
	}
	r.next = max(seqOf(stable)+uint64(len(v.Proposals)), seqOf(r.stable)) + 1
	for _, p := range v.Proposals {
		s := r.slot(p.Seq)
		if s == nil {
			continue
		}
		s.propose(p, r.now)
		if int(p.Signer) == r.id {
			s.remember(&Proposal{Statement: p})
		}
	}
}
