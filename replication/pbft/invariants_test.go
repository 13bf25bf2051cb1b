package pbft

import (
	"fmt"
	"slices"
)

// violation is the panic of a schedule that breaks an invariant.
type violation string

func (w *world) fail(format string, args ...any) {
	panic(violation(fmt.Sprintf(format, args...)))
}

// truth is what an observer knows who sees all honest replicas at once. It checks the invariants in
// DESIGN.md, whose numbers the comments have.
type truth struct {
	log       []Digest   // delivered batches, in order
	states    []uint64   // the application's state after each of them
	positions []position // by sequence number
	views     []*NewView // accepted by an honest replica
}

// position is what honest replicas did at a sequence number.
type position struct {
	views     []ballot // by view
	committed bool     // a certificate of the commit exists, or liars can make one
	digest    Digest   // of the committed batch
	view      uint64   // in which it was committed first
}

// ballot has the votes of honest replicas in one view, by replica.
type ballot struct{ votes, commits []*Digest }

// progressSeen has the earlier steps of one honest replica.
type progressSeen struct {
	view    uint64          // the highest
	left    uint64          // it has left all views before this one
	newView *NewView        // accepted last
	durable map[vote]Digest // votes and certificates on its disk
	kept    uint64          // the highest view on its disk
}

type vote struct {
	kind      Kind
	view, seq uint64
}

const simViewsMax = 1 << 12 // honest replicas get nowhere near

func (t *truth) ballot(w *world, view, seq uint64) (*position, *ballot) {
	if view > simViewsMax || seq > simViewsMax {
		w.fail("an honest replica votes in view %d on %d", view, seq)
	}
	for uint64(len(t.positions)) <= seq {
		t.positions = append(t.positions, position{})
	}
	p := &t.positions[seq]
	for uint64(len(p.views)) <= view {
		votes := make([]*Digest, 2*w.cfg.Replicas)
		p.views = append(p.views, ballot{votes[:w.cfg.Replicas], votes[w.cfg.Replicas:]})
	}
	return p, &p.views[view]
}

// persisted notes what an honest replica has written to its disk.
func (t *truth) persisted(n *node, records []Message) {
	if n.seen.durable == nil {
		n.seen.durable = map[vote]Digest{}
	}
	for _, m := range records {
		switch m := m.(type) {
		case *Proposal:
			n.seen.durable[vote{Prepare, m.Statement.View, m.Statement.Seq}] = m.Statement.Digest
		case *Certificate:
			n.seen.durable[vote{Commit, m.View, m.Seq}] = m.Digest
		case *ViewChange:
			n.seen.kept = max(n.seen.kept, m.View)
		case *NewView:
			n.seen.kept = max(n.seen.kept, m.View)
			for _, p := range m.Proposals {
				if int(p.Signer) == n.id {
					n.seen.durable[vote{Prepare, p.View, p.Seq}] = p.Digest
				}
			}
		}
	}
}

// sent checks a message that leaves an honest replica.
func (t *truth) sent(w *world, n *node, m Message) {
	switch m := m.(type) {
	case *Proposal:
		t.voted(w, n, m.Statement)
	case *Statement:
		if m.Kind == Prepare || m.Kind == Commit {
			t.voted(w, n, m)
		}
	case *ViewChange:
		if m.View > n.seen.kept {
			w.fail("I8: %v sends a view change to %d that is not on its disk", n, m.View)
		}
		n.seen.left = max(n.seen.left, m.View)
	case *NewView:
		for _, p := range m.Proposals {
			if int(p.Signer) == n.id {
				t.voted(w, n, p)
			}
		}
	}
}

// voted checks a vote or Commit of an honest replica.
func (t *truth) voted(w *world, n *node, s *Statement) {
	kind := s.Kind
	if kind == PrePrepare {
		kind = Prepare
	}
	if s.View < n.seen.left {
		w.fail("I5: %v votes in view %d after it has left it", n, s.View)
	}
	if d, ok := n.seen.durable[vote{kind, s.View, s.Seq}]; !ok || d != s.Digest {
		w.fail("I8: %v sends %s, which is not on its disk", n, describe(s))
	}
	p, b := t.ballot(w, s.View, s.Seq)
	list := b.votes
	if kind == Commit {
		list = b.commits
		for _, d := range list {
			if d != nil && *d != s.Digest {
				w.fail("I6: two certificates in view %d at %d", s.View, s.Seq)
			}
		}
	}
	if old := list[n.id]; old != nil {
		if *old != s.Digest {
			w.fail("I5: %v votes twice in view %d at %d", n, s.View, s.Seq)
		}
		return
	}
	list[n.id] = &s.Digest
	same := 0
	for _, d := range list {
		if d != nil && *d == s.Digest {
			same++
		}
	}
	enough := w.honest // the fast path needs all
	if kind == Commit {
		enough = w.cfg.quorum() - (w.cfg.Replicas - w.honest)
	}
	if same >= enough {
		t.commit(w, p, s)
	}
}

// commit notes that liars can complete a certificate. From now on, this batch is the only one.
func (t *truth) commit(w *world, p *position, s *Statement) {
	if p.committed {
		if p.digest != s.Digest {
			w.fail("I1: two batches can be committed at %d, in views %d and %d", s.Seq, p.view, s.View)
		}
		p.view = min(p.view, s.View)
	} else {
		p.committed, p.digest, p.view = true, s.Digest, s.View
	}
	for _, v := range t.views {
		t.keeps(w, v, s.Seq)
	}
}

// keeps checks that a new view contains the batch that was committed earlier.
func (t *truth) keeps(w *world, v *NewView, seq uint64) {
	p := &t.positions[seq]
	stable := lastStable(v.Changes)
	if !p.committed || v.View <= p.view || seq <= seqOf(stable) {
		return
	}
	i := seq - seqOf(stable) - 1
	if i >= uint64(len(v.Proposals)) || v.Proposals[i].Digest != p.digest {
		w.fail("I7: view %d does not contain the batch that was committed at %d in view %d", v.View, seq, p.view)
	}
}

// delivered checks a batch that an honest replica delivers.
func (t *truth) delivered(w *world, n *node, d Delivery) {
	var digest Digest
	if d.Batch != nil {
		digest, _ = d.Batch.digest(nil)
	}
	if d.Seq != n.app.seq {
		w.fail("I2: %v delivers %d instead of %d", n, d.Seq, n.app.seq)
	}
	if digest != d.Certificate.Digest || w.checker.Check(&Committed{Certificate: d.Certificate, Batch: d.Batch}) != nil {
		w.fail("I3: %v delivers %d without a valid certificate", n, d.Seq)
	}
	if d.Seq > uint64(len(t.log)) {
		t.log = append(t.log, digest)
	} else if t.log[d.Seq-1] != digest {
		w.fail("I1: %v delivers another batch at %d", n, d.Seq)
	}
	for _, q := range d.Requests {
		if q.Number <= n.app.last[q.Client] {
			w.fail("I4: %v executes request %d of client %d again", n, q.Number, q.Client)
		}
		if c := w.clients[q.Client]; q.Number > c.number || !slices.Equal(q.Command[:2], []byte{byte(c.id), byte(q.Number)}) {
			w.fail("I3: %v executes a request that client %d never sent", n, q.Client)
		}
	}
}

// step checks an honest replica after each step.
func (t *truth) step(w *world, n *node) {
	r := n.r
	if view, _ := r.View(); view < n.seen.view {
		w.fail("I9: %v goes back from view %d to %d", n, n.seen.view, view)
	} else {
		n.seen.view = view
	}
	if r.newView != nil && r.newView != n.seen.newView {
		n.seen.newView = r.newView
		if !slices.ContainsFunc(t.views, func(v *NewView) bool { return v.Signature == r.newView.Signature }) {
			t.views = append(t.views, r.newView)
			for seq := range t.positions {
				t.keeps(w, r.newView, uint64(seq))
			}
		}
	}
	t.sameState(w, n)
	if uint64(len(r.slots)) > w.cfg.window() || len(r.taken) > checkpointsInWindow+1 {
		w.fail("I13: %v keeps %d sequence numbers and %d checkpoints", n, len(r.slots), len(r.taken))
	}
}

// sameState compares the application's states of honest replicas.
func (t *truth) sameState(w *world, n *node) {
	seq := n.app.seq
	for uint64(len(t.states)) <= seq {
		t.states = append(t.states, 0)
	}
	if seq == 0 {
		return
	}
	if known := t.states[seq]; known == 0 {
		t.states[seq] = n.app.hash + 1
	} else if known != n.app.hash+1 {
		w.fail("I10: %v has another state after %d", n, seq)
	}
}

// convicted checks that only liars are convicted.
func (t *truth) convicted(w *world, e *Evidence) {
	if w.checker.Check(e) != nil || !w.lies(int(e.First.Signer)) {
		w.fail("there is evidence against honest replica %d", e.First.Signer)
	}
}

// describe returns a short text for a message.
func describe(m Message) string {
	name := func(k Kind) string {
		return [...]string{"?", "PRE-PREPARE", "PREPARE", "COMMIT", "CHECKPOINT", "STATUS", "FETCH"}[k]
	}
	switch m := m.(type) {
	case *Statement:
		return fmt.Sprintf("%s(view %d, %d, %x) of %d", name(m.Kind), m.View, m.Seq, m.Digest[:2], m.Signer)
	case *Proposal:
		return describe(m.Statement)
	case *Certificate:
		return fmt.Sprintf("certificate of %s(view %d, %d, %x)", name(m.Kind), m.View, m.Seq, m.Digest[:2])
	case *Committed:
		return "proof with " + describe(m.Certificate)
	case *ViewChange:
		text := fmt.Sprintf("VIEW-CHANGE(%d) of %d after %d:", m.View, m.Sender, seqOf(m.Stable))
		for _, p := range m.Prepared {
			text += " has " + describe(p)
		}
		for _, v := range m.Voted {
			text += " voted " + describe(v)
		}
		return text
	case *NewView:
		text := fmt.Sprintf("NEW-VIEW(%d) from", m.View)
		for _, c := range m.Changes {
			text += fmt.Sprint(" ", c.Sender)
		}
		for _, p := range m.Proposals {
			text += " " + describe(p)
		}
		return text
	}
	return fmt.Sprintf("%T", m)
}
