package pbft

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"time"
)

// clockSkew is how far a primary's clock may be ahead of a replica's. Replicas do not vote for
// batches from further in the future.
const clockSkew = 5 * time.Second

// slot is what a replica knows about one sequence number after the last stable checkpoint.
type slot struct {
	seq uint64
	// votes has the proposals that this replica has voted for. There is one for each digest, from
	// the highest view in which the replica voted for it. The latest vote is last. Earlier batches
	// are kept because a later primary may propose them again.
	votes     []*Proposal
	prepared  *Certificate // Prepare certificate of the highest view; nil: none
	committed *Committed   // nil: not yet

	own         *Statement   // this replica's Checkpoint
	checkpoints []*Statement // by signer

	// The fields below belong to the current view.

	proposal *Statement    // by the primary; its batch is in votes, or still missing
	since    time.Duration // when the proposal came
	prepares []*Statement  // by signer, with the primary's proposal as its vote
	commits  []*Statement  // by signer
	doubt    bool          // a replica voted for another batch
	full     bool          // all replicas voted for the proposal
	fast     bool          // this replica may commit as soon as all have voted; see Config.FastPath
	ready    time.Duration // when this replica had a Prepare certificate; 0: not yet
	waitEnd  time.Duration // when the replica stops waiting for the votes of all, and sends its Commit
}

// slot returns the slot of a sequence number; nil if it is outside the window.
func (r *Replica) slot(seq uint64) *slot {
	low := seqOf(r.stable)
	if seq <= low || seq > low+r.cfg.window() {
		return nil
	}
	for seq > low+uint64(len(r.slots)) {
		votes := make([]*Statement, 2*r.cfg.Replicas)
		r.slots = append(r.slots, &slot{
			seq:      low + 1 + uint64(len(r.slots)),
			prepares: votes[:r.cfg.Replicas:r.cfg.Replicas], commits: votes[r.cfg.Replicas:],
		})
	}
	return r.slots[seq-low-1]
}

// batch returns the batch with a digest. ok is false if the replica does not have it.
func (s *slot) batch(d Digest) (b *Batch, ok bool) {
	if d == (Digest{}) {
		return nil, true
	}
	for _, v := range s.votes {
		if v.Statement.Digest == d && v.Batch != nil {
			return v.Batch, true
		}
	}
	if s.committed != nil && s.committed.Certificate.Digest == d {
		return s.committed.Batch, true
	}
	return nil, false
}

// leads reports whether this replica is the primary of the current view.
func (r *Replica) leads() bool { return r.active && r.cfg.Primary(r.view) == r.id }

// propose sends waiting requests in new batches, as long as there is room in the window.
func (r *Replica) propose() {
	for r.leads() && r.next <= max(r.history.Seq, seqOf(r.stable))+r.cfg.InFlight {
		s := r.slot(r.next)
		if s == nil {
			return
		}
		b := r.nextBatch()
		if b == nil {
			return
		}
		r.next++
		var d Digest
		d, r.notary.buffer = b.digest(r.notary.buffer)
		s.propose(r.state(PrePrepare, r.view, s.seq, d), r.now)
		r.vote(s, b)
	}
}

// nextBatch returns a batch of the requests that have waited longest; nil if there are none.
func (r *Replica) nextBatch() *Batch {
	var waiting []*pending
	for i := range r.pending {
		if p := &r.pending[i]; p.request != nil && !p.proposed {
			waiting = append(waiting, p)
		}
	}
	if len(waiting) == 0 {
		return nil
	}
	slices.SortStableFunc(waiting, func(a, b *pending) int { return cmp.Compare(a.since, b.since) })
	b := &Batch{Time: max(r.now.Milliseconds(), r.history.Time)}
	size := 0
	for _, p := range waiting {
		if size += len(p.request.Command); size > r.cfg.BatchBytes || len(b.Requests) == r.cfg.BatchRequests {
			break
		}
		p.proposed = true
		b.Requests = append(b.Requests, p.request)
	}
	return b
}

// receiveProposal handles the primary's proposal. In a new view, the NewView message already
// contained the proposals for the first sequence numbers. For these, only the batch may be missing.
func (r *Replica) receiveProposal(p *Proposal) {
	if !r.active || p.Statement.View != r.view || r.leads() {
		return
	}
	s := r.slot(p.Statement.Seq)
	switch {
	case s == nil:
		return
	case s.proposal == nil:
		if p.Batch.Time > (r.now + clockSkew).Milliseconds() {
			return
		}
		s.propose(p.Statement, r.now)
	case s.proposal.Digest != p.Statement.Digest:
		r.convict(s.proposal, p.Statement)
		return
	}
	r.vote(s, p.Batch)
}

// vote votes for the primary's proposal, once in each view. The primary of a new view has already
// voted by its proposals, but may lack the batch.
func (r *Replica) vote(s *slot, b *Batch) {
	if _, ok := s.batch(s.proposal.Digest); ok && s.prepares[r.id] != nil {
		return
	}
	p := &Proposal{Statement: s.proposal, Batch: b}
	r.record(p)
	s.remember(p)
	if r.cfg.Primary(r.view) != r.id {
		s.prepares[r.id] = r.state(Prepare, r.view, s.seq, s.proposal.Digest)
	}
	r.sendVotes(s)
	r.progress(s)
}

// propose sets the primary's proposal in the current view. The proposal is also the primary's vote.
func (s *slot) propose(p *Statement, now time.Duration) {
	s.proposal, s.since = p, now
	s.prepares[p.Signer] = p
}

// remember adds a vote of this replica.
func (s *slot) remember(p *Proposal) {
	for i, v := range s.votes {
		if v.Statement.Digest == p.Statement.Digest {
			if p.Batch == nil {
				p.Batch = v.Batch
			}
			s.votes = append(s.votes[:i], s.votes[i+1:]...)
			break
		}
	}
	s.votes = append(s.votes, p)
}

// sendVotes sends this replica's votes for a slot in the current view. If the batch is missing, it
// also asks the other replicas for the batch.
func (r *Replica) sendVotes(s *slot) {
	if s.proposal == nil {
		return
	}
	b, ok := s.batch(s.proposal.Digest)
	switch {
	case !ok:
		r.send(Everyone, r.state(Fetch, r.view, s.seq, s.proposal.Digest))
	case !r.leads():
		r.send(Everyone, s.prepares[r.id])
	case b != nil:
		r.send(Everyone, &Proposal{Statement: s.proposal, Batch: b})
	}
	if s.commits[r.id] != nil {
		r.send(Everyone, s.commits[r.id])
	}
}

// receiveVote handles Prepare and Commit statements.
func (r *Replica) receiveVote(v *Statement) {
	if !r.active || v.View != r.view {
		return
	}
	s := r.slot(v.Seq)
	if s == nil {
		return
	}
	votes := s.prepares
	if v.Kind == Commit {
		votes = s.commits
	}
	if earlier := votes[v.Signer]; earlier != nil {
		if earlier.Digest != v.Digest {
			r.convict(earlier, v)
		}
		return
	}
	votes[v.Signer] = v
	r.progress(s)
}

// progress sends a Commit or commits the batch of a slot once there are enough votes. It counts
// votes only for the batch that this replica has voted for itself. If another batch is committed,
// the replica learns that from a Committed message.
func (r *Replica) progress(s *slot) {
	if s.proposal == nil || s.prepares[r.id] == nil {
		return
	}
	d, quorum := s.proposal.Digest, r.cfg.quorum()
	votes, others := count(s.prepares, d)
	s.doubt = s.doubt || others > 0
	if s.ready == 0 && votes >= quorum {
		s.ready = max(r.now, 1)
		s.waitEnd = s.ready
		if s.fast = r.cfg.FastPath == nil || r.cfg.FastPath(s.seq); s.fast {
			s.waitEnd += r.fast.wait(s.seq)
		}
		s.prepared = certificate(Prepare, s.prepares, d)
	}
	if votes == r.cfg.Replicas && !s.full {
		s.full = true
		r.fast.complete(r.now - s.ready)
		if s.fast {
			r.commit(s, s.prepares, Prepare)
		}
	}
	commits, _ := count(s.commits, d)
	if s.ready > 0 && s.commits[r.id] == nil && (commits > 0 || s.committed == nil && (s.doubt || r.now >= s.waitEnd)) {
		if s.committed == nil && s.ready < r.now && r.now < s.waitEnd {
			// The wait was in vain, although it ends early. If it did not count, this replica would
			// wait for the Commit of another one at every batch, which takes a fourth message delay.
			r.fast.fail(s.seq)
		}
		r.sendCommit(s)
		commits++
	}
	if commits >= quorum {
		r.commit(s, s.commits, Commit)
	}
}

// sendCommit records this replica's Prepare certificate and sends a Commit.
func (r *Replica) sendCommit(s *slot) {
	r.record(s.prepared)
	s.commits[r.id] = r.state(Commit, r.view, s.seq, s.prepared.Digest)
	r.send(Everyone, s.commits[r.id])
}

// count returns how many votes there are for a digest, and how many for other digests.
func count(votes []*Statement, d Digest) (same, others int) {
	for _, v := range votes {
		switch {
		case v == nil:
		case v.Digest == d:
			same++
		default:
			others++
		}
	}
	return same, others
}

// certificate puts the statements with a digest into a certificate.
func certificate(k Kind, statements []*Statement, d Digest) *Certificate {
	c := &Certificate{Kind: k, Digest: d, Signatures: make([]Signed, 0, len(statements))}
	for _, s := range statements {
		if s != nil && s.Digest == d {
			c.View, c.Seq = s.View, s.Seq
			c.Signatures = append(c.Signatures, Signed{Signer: s.Signer, Signature: s.Signature})
		}
	}
	return c
}

// commit notes that the slot's proposal is committed, and delivers the batches that are next in
// order.
func (r *Replica) commit(s *slot, votes []*Statement, k Kind) {
	b, ok := s.batch(s.proposal.Digest)
	if s.committed != nil || !ok {
		return
	}
	c := certificate(k, votes, s.proposal.Digest)
	s.committed = &Committed{Certificate: c, Batch: b}
	r.record(c)
	r.deliver()
}

// receiveCommitted handles the proof of a commit whose votes this replica has missed.
func (r *Replica) receiveCommitted(from int, c *Committed) {
	s := r.slot(c.Certificate.Seq)
	if s == nil || s.committed != nil {
		return
	}
	s.committed = c
	r.record(c)
	r.deliver()
	if r.history.Seq >= r.asked+catchUp {
		r.ask(from) // there may be more
	}
}

// deliver delivers committed batches in order.
func (r *Replica) deliver() {
	// If the last stable checkpoint is ahead of this replica, the replica first needs the state of
	// that checkpoint.
	for r.install == nil && r.history.Seq >= seqOf(r.stable) {
		next := r.history.Seq - seqOf(r.stable)
		if next >= uint64(len(r.slots)) || r.slots[next].committed == nil {
			break
		}
		c := r.slots[next].committed
		d := r.history.Add(c)
		if d.Checkpoint = d.Seq%r.cfg.CheckpointEvery == 0; d.Checkpoint {
			r.taken = append(r.taken, &taken{history: r.history.clone()})
		}
		r.held = append(r.held, effect{after: r.recorded, delivery: d})
		for _, q := range d.Requests {
			r.forget(int(q.Client))
		}
		r.attempts, r.advanced = 0, r.now
	}
	r.propose()
}

// Add appends the next batch to the history and returns its delivery.
func (h *History) Add(c *Committed) *Delivery {
	h.Seq++
	var link [2 * len(Digest{})]byte
	copy(link[copy(link[:], h.Chain[:]):], c.Certificate.Digest[:])
	h.Chain = sha256.Sum256(link[:])
	d := &Delivery{Seq: h.Seq, Certificate: c.Certificate, Batch: c.Batch}
	if c.Batch != nil {
		h.Time = max(h.Time, c.Batch.Time)
		for _, q := range c.Batch.Requests {
			if q.Number > h.Executed[q.Client] {
				h.Executed[q.Client] = q.Number
				d.Requests = append(d.Requests, q)
			}
		}
	}
	d.Time = h.Time
	return d
}

func (h *History) clone() History {
	c := *h
	c.Executed = append([]uint64(nil), h.Executed...)
	return c
}

// forget removes a client's request if it is executed.
func (r *Replica) forget(client int) {
	if p := &r.pending[client]; p.request != nil && p.request.Number <= r.history.Executed[client] {
		*p = pending{}
	}
}

// receiveBatch handles a batch that this replica was missing. The replica can now vote for the
// proposal of that batch.
func (r *Replica) receiveBatch(b *Batch) {
	var d Digest
	d, r.notary.buffer = b.digest(r.notary.buffer)
	for _, s := range r.slots {
		if s.proposal != nil && s.proposal.Digest == d && r.active {
			r.vote(s, b)
		}
	}
}

// receiveFetch sends a batch to a replica that lacks it.
func (r *Replica) receiveFetch(f *Statement) {
	if s := r.slot(f.Seq); s != nil {
		if b, ok := s.batch(f.Digest); ok && b != nil {
			r.send(int(f.Signer), b)
		}
	}
}
