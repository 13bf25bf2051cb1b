// Package pbft orders requests among replicas that do not trust each other. There are 3f+1
// replicas, and up to f of them may lie, forget or collude. The others still agree on one order.
//
// This package is not stable: its API may change in any release.
//
// Replica is a pure state machine: it has no clock, goroutine, network or disk. Its caller
// passes in messages and the time, and carries out the Output. DESIGN.md explains the
// protocol, and why it is safe.
package pbft

import (
	"math"
	"time"
)

// Everyone is the receiver of messages that go to all other replicas.
const Everyone = -1

// Output is what the caller of a Replica must do. The slices are valid until the next call of any
// method.
type Output struct {
	// Records must be written to the disk in this order. Call Synced(Last) once they are durable.
	// If Replace is set, they replace all earlier records, in one atomic step.
	Records []Message
	Replace bool
	Last    uint64

	Sends      []Send
	Deliveries []Delivery
	Install    *Install    // comes after the deliveries; nil: none
	Evidence   []*Evidence // new evidence against other replicas, to be kept for the operators
}

// Send is a message to another replica, or to Everyone.
type Send struct {
	To      int
	Message Message
}

// Delivery is a committed batch. Batches are delivered in the order of their sequence numbers,
// without gaps. After a restart, they are delivered again from the last stable checkpoint on.
type Delivery struct {
	Seq         uint64
	Time        int64        // in milliseconds since the Unix epoch; never goes back
	Requests    []*Request   // to be executed; requests that were executed before are left out
	Certificate *Certificate // proves that Batch is committed
	Batch       *Batch       // nil if the batch is empty
	// If Checkpoint is true, the caller must call Checkpointed with the digest of the state after
	// this batch. The caller must keep that state until a later checkpoint is stable, because other
	// replicas may need it.
	Checkpoint bool
}

// Install asks the caller to copy the state of another replica. Afterwards, call Installed, and say
// whether the copy is complete and has the digest in Snapshot.State. Nothing is delivered in the
// meantime.
type Install struct {
	From     int
	Snapshot *Snapshot
}

// Replica takes part in ordering requests. One goroutine calls its methods, and then Take, which
// returns the actions that the caller must carry out.
//
// No message is sent before everything that was recorded earlier is durable. So after a crash, a
// replica never contradicts what it said before.
type Replica struct {
	cfg    Config
	id     int
	notary notary
	now    time.Duration // since the Unix epoch

	view     uint64        // Invariant: never decreases
	active   bool          // it votes in the current view; false from its view change until the new view begins
	newView  *NewView      // began the current view; nil in view 0 and while not active
	attempts int           // views that were left since the last delivery
	quorumAt time.Duration // when a quorum wanted this view or a later one; 0: not yet
	entered  time.Duration // when the current view began
	changes  []*ViewChange // the newest of each replica

	stable   *Certificate  // the last stable checkpoint; nil: the empty state
	slots    []*slot       // of the sequence numbers after that checkpoint
	next     uint64        // the primary proposes this sequence number next
	history  History       // after the last delivered batch
	advanced time.Duration // when the last batch was delivered
	snapshot *Snapshot     // the last stable checkpoint whose state this replica has; nil: the empty state
	taken    []*taken      // the checkpoints after that one
	install  *Install      // in progress; nil: none
	refused  []uint64      // by replica: the last checkpoint that it could not supply

	pending  []pending // by client
	fast     fastPath
	evidence []*Evidence // by replica; one against each is enough
	resendAt time.Duration
	asked    uint64 // history.Seq when this replica last asked others for more batches

	out      Output
	recorded uint64 // number of the last record
	synced   uint64 // records up to this number are durable
	held     []effect
}

// pending is a client's newest request that is not delivered yet.
type pending struct {
	request  *Request // nil: none
	since    time.Duration
	proposed bool // in the current view, by this replica
}

// effect is a part of the output that waits until the records before it are durable.
type effect struct {
	after    uint64
	send     Send // if the other fields are nil
	delivery *Delivery
	install  *Install
}

// New returns a replica that continues after the records that it wrote before a restart. The
// parameter now is the time since the Unix epoch. The application must have at least the state of
// the last Snapshot among the records. If there is no Snapshot, the application's state may be
// empty.
func New(id int, cfg Config, keys Keys, records []Message, now time.Duration) (*Replica, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	r := &Replica{
		cfg: cfg, id: id, notary: newNotary(&cfg, keys), now: now, active: true,
		changes: make([]*ViewChange, cfg.Replicas), history: History{Executed: make([]uint64, cfg.Clients)},
		refused: make([]uint64, cfg.Replicas), pending: make([]pending, cfg.Clients),
		evidence: make([]*Evidence, cfg.Replicas), next: 1, entered: now, resendAt: now + cfg.ResendEvery,
	}
	r.restore(records)
	return r, nil
}

// View returns the current view, and whether the replica votes in it.
func (r *Replica) View() (view uint64, active bool) { return r.view, r.active }

// Executed returns the number of a client's last executed request.
func (r *Replica) Executed(client int) uint64 { return r.history.Executed[client] }

// Take returns the output since the last call.
func (r *Replica) Take() Output {
	out := r.out
	out.Last = r.recorded
	released := 0
	for ; released < len(r.held) && r.held[released].after <= r.synced; released++ {
		switch e := &r.held[released]; {
		case e.delivery != nil:
			out.Deliveries = append(out.Deliveries, *e.delivery)
		case e.install != nil:
			out.Install = e.install
		default:
			out.Sends = append(out.Sends, e.send)
		}
	}
	r.held = r.held[:copy(r.held, r.held[released:])]
	r.out = Output{
		Records: out.Records[:0], Sends: out.Sends[:0], Deliveries: out.Deliveries[:0], Evidence: out.Evidence[:0],
	}
	return out
}

// Synced tells the replica that all records up to the given number are durable.
func (r *Replica) Synced(last uint64) { r.synced = max(r.synced, last) }

// record adds a message to the records. All later output waits until the message is durable.
func (r *Replica) record(m Message) {
	r.recorded++
	r.out.Records = append(r.out.Records, m)
}

func (r *Replica) send(to int, m Message) {
	if to != r.id {
		r.held = append(r.held, effect{after: r.recorded, send: Send{To: to, Message: m}})
	}
}

// state returns a statement that this replica has signed.
func (r *Replica) state(k Kind, view, seq uint64, d Digest) *Statement {
	s := &Statement{Kind: k, Signer: uint16(r.id), View: view, Seq: seq, Digest: d}
	s.Signature = r.notary.sign(s)
	return s
}

// Receive handles a message that a Checker has accepted. The first parameter is the replica that
// sent it.
func (r *Replica) Receive(from int, m Message) {
	switch m := m.(type) {
	case *Request:
		r.Submit(m)
	case *Proposal:
		r.receiveProposal(m)
	case *Statement:
		switch m.Kind {
		case Prepare, Commit:
			r.receiveVote(m)
		case Checkpoint:
			r.receiveCheckpoint(m)
		case Status:
			r.receiveStatus(m)
		case Fetch:
			r.receiveFetch(m)
		}
	case *Batch:
		r.receiveBatch(m)
	case *Committed:
		r.receiveCommitted(from, m)
	case *ViewChange:
		r.receiveViewChange(m)
	case *NewView:
		r.receiveNewView(m)
	case *Certificate:
		r.receiveStable(m)
	case *Snapshot:
		r.receiveSnapshot(from, m)
	case *Evidence:
		r.convict(m.First, m.Second)
	}
}

// Submit asks for a request to be executed. The signature must be valid.
func (r *Replica) Submit(q *Request) {
	p := &r.pending[q.Client]
	if q.Number <= r.history.Executed[q.Client] || p.request != nil && q.Number <= p.request.Number {
		return
	}
	*p = pending{request: q, since: r.now}
	if !r.leads() {
		r.send(r.cfg.Primary(r.view), q)
	}
	r.propose()
}

// Advance sets the replica's clock to a time since the Unix epoch. Call Advance no later than at
// the time that Deadline returns, and before other calls if time has passed.
func (r *Replica) Advance(now time.Duration) {
	r.now = max(r.now, now)
	r.leaveSlowView()
	r.endFastWaits()
	if r.now >= r.resendAt {
		r.resendAt = r.now + r.cfg.ResendEvery
		r.resend()
	}
}

// Deadline returns when Advance must be called next.
func (r *Replica) Deadline() time.Duration {
	return min(r.resendAt, r.viewDeadline(), r.fastDeadline())
}

const never = time.Duration(math.MaxInt64)

// resend sends messages again that may have been lost.
func (r *Replica) resend() {
	if !r.active {
		r.send(Everyone, r.changes[r.id])
	}
	r.ask(Everyone)
	for _, s := range r.slots {
		if s.own != nil {
			r.send(Everyone, s.own)
		}
		if r.active && s.committed == nil && r.now >= s.since+r.cfg.ResendEvery {
			r.sendVotes(s)
		}
	}
	if !r.leads() {
		r.forward()
	}
}

// ask tells other replicas what this one has, so that they send what it lacks.
func (r *Replica) ask(to int) {
	view := r.view
	if !r.active {
		view-- // it lacks the NewView message that begins the current view
	}
	r.asked = r.history.Seq
	r.send(to, r.state(Status, view, r.history.Seq, Digest{}))
}

// forward sends the waiting requests to the primary.
func (r *Replica) forward() {
	for i := range r.pending {
		if q := r.pending[i].request; q != nil {
			r.send(r.cfg.Primary(r.view), q)
		}
	}
}

// convict keeps evidence against a replica, sends it to the others, and leaves the current view if
// the convicted replica is the primary of that view.
func (r *Replica) convict(first, second *Statement) {
	if r.evidence[first.Signer] != nil {
		return
	}
	e := &Evidence{First: first, Second: second}
	r.evidence[first.Signer] = e
	r.out.Evidence = append(r.out.Evidence, e)
	r.send(Everyone, e)
	r.fast.distrust = true
	if r.active && int(first.Signer) == r.cfg.Primary(r.view) {
		r.changeView(r.view + 1)
	}
}
