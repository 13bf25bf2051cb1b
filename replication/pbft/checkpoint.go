package pbft

// catchUp is how many committed batches a replica sends in response to one Status.
const catchUp = 16

// taken is a checkpoint that this replica has reached, and that is not stable yet.
type taken struct {
	history History
	state   Digest // of the application, from Checkpointed
	digest  Digest // of history and state; zero until Checkpointed is called
}

// Checkpointed tells the replica the digest of the application's state after the batch with the
// number seq. Call it after a Delivery whose field Checkpoint is true.
func (r *Replica) Checkpointed(seq uint64, state Digest) {
	for _, t := range r.taken {
		if t.history.Seq != seq {
			continue
		}
		t.state = state
		t.digest = (&Snapshot{History: t.history, State: state}).digest()
		if s := r.slot(seq); s != nil {
			s.own = r.state(Checkpoint, 0, seq, t.digest)
			r.send(Everyone, s.own)
			r.receiveCheckpoint(s.own)
		} else {
			r.settle()
		}
		return
	}
}

// receiveCheckpoint counts the replicas that agree about the state after a batch.
func (r *Replica) receiveCheckpoint(c *Statement) {
	if c.Seq <= seqOf(r.stable) {
		r.send(int(c.Signer), r.stable) // the sender has missed that it is stable
		return
	}
	s := r.slot(c.Seq)
	if s == nil {
		return
	}
	if s.checkpoints == nil {
		s.checkpoints = make([]*Statement, r.cfg.Replicas)
	}
	s.checkpoints[c.Signer] = c
	if same, _ := count(s.checkpoints, c.Digest); same >= r.cfg.quorum() {
		r.receiveStable(certificate(Checkpoint, s.checkpoints, c.Digest))
	}
}

// receiveStable handles the proof that a checkpoint is stable. A replica that has not reached the
// checkpoint ignores the proof and continues to deliver, because other replicas may still have the
// batches before the checkpoint.
func (r *Replica) receiveStable(c *Certificate) {
	if s := r.slot(c.Seq); s != nil && s.own != nil {
		r.moveWindow(c)
		r.settle()
		r.propose()
	}
}

// moveWindow makes c the last stable checkpoint. Everything up to there is dropped.
func (r *Replica) moveWindow(c *Certificate) {
	passed := min(c.Seq-seqOf(r.stable), uint64(len(r.slots)))
	r.slots = append(r.slots[:0], r.slots[passed:]...)
	r.stable = c
	r.next = max(r.next, c.Seq+1)
}

// settle compares this replica's state with the last stable checkpoint, as soon as the replica has
// reached that checkpoint. The replica must keep its older records until then: after a restart, it
// needs them to reach the checkpoint.
func (r *Replica) settle() {
	for i, t := range r.taken {
		switch {
		case t.history.Seq != seqOf(r.stable) || t.digest == Digest{}:
			continue
		case t.digest == r.stable.Digest:
			r.snapshot = &Snapshot{Certificate: r.stable, History: t.history, State: t.state}
			r.taken = append(r.taken[:0], r.taken[i+1:]...)
		default:
			r.distrustState()
		}
		r.compact()
		return
	}
}

// distrustState drops this replica's state because a quorum has a different one. The cause may be a
// damaged disk or memory, or a command whose result is not the same everywhere. Another replica
// will offer its state.
func (r *Replica) distrustState() {
	r.history = History{Executed: make([]uint64, r.cfg.Clients)}
	r.snapshot, r.taken = nil, nil
}

// receiveStatus helps a replica that is behind.
func (r *Replica) receiveStatus(s *Statement) {
	to := int(s.Signer)
	if r.newView != nil && s.View < r.view {
		r.send(to, r.newView)
	}
	low := seqOf(r.stable)
	if s.Seq < low {
		if r.snapshot != nil && r.snapshot.History.Seq > s.Seq {
			r.send(to, r.snapshot)
		}
		return
	}
	for i := s.Seq - low; i < uint64(len(r.slots)) && i < s.Seq-low+catchUp; i++ {
		if c := r.slots[i].committed; c != nil {
			r.send(to, c)
		}
	}
}

// receiveSnapshot starts an Install if another replica offers a newer state. While this replica
// still delivers batches, it ignores such offers: it does not need them, and a liar could delay it
// with a slow transfer.
func (r *Replica) receiveSnapshot(from int, s *Snapshot) {
	if r.now < r.advanced+r.cfg.ResendEvery {
		return
	}
	if r.install != nil || s.History.Seq <= r.history.Seq || s.History.Seq <= r.refused[from] {
		return
	}
	r.install = &Install{From: from, Snapshot: s}
	r.held = append(r.held, effect{after: r.recorded, install: r.install})
}

// Installed must be called when an Install has ended. ok says whether the application now has the
// state that the Install names, and whether that state is durable. If ok is false, the replica
// tries to get a state from another replica.
func (r *Replica) Installed(ok bool) {
	from, s := r.install.From, r.install.Snapshot
	r.install = nil
	if !ok {
		r.refused[from] = s.History.Seq
		r.retryRefused()
		r.deliver()
		return
	}
	r.history, r.snapshot, r.taken = s.History.clone(), s, nil
	for client := range r.pending {
		r.forget(client)
	}
	if s.History.Seq > seqOf(r.stable) {
		r.moveWindow(s.Certificate)
	}
	r.compact()
	r.deliver()
}

// retryRefused gives all replicas another chance after f+1 could not supply a state, because at
// least one of these f+1 is honest.
func (r *Replica) retryRefused() {
	refused := 0
	for _, seq := range r.refused {
		if seq > r.history.Seq {
			refused++
		}
	}
	if refused > r.cfg.faulty() {
		clear(r.refused)
	}
}
