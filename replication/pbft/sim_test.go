package pbft

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"
)

// This file simulates a group of replicas in virtual time: their network, disks and clients. One
// seed decides everything, so a schedule that fails can be run again. attacks_test.go has the
// replicas that lie, and invariants_test.go checks every step.

// Times of a schedule.
const (
	simStart           = 1000 * time.Hour // so that clocks do not begin at zero
	simTimeout         = 100 * time.Millisecond
	simResend          = 60 * time.Millisecond
	simDelay           = 4 * time.Millisecond
	simPhase           = 150 * time.Millisecond // the network changes at least this often
	simLivenessTimeout = 60 * time.Second       // after the network is stable, requests take at most this long
)

// world is one schedule.
type world struct {
	cfg     Config
	rng     *rand.Rand
	keys    simKeys
	checker *Checker
	now     time.Duration
	events  events
	nodes   []*node
	clients []*client
	honest  int    // number of honest replicas
	cut     []bool // whether messages are lost, by sender and receiver; see link
	loss    float64
	delay   time.Duration
	steady  bool      // every message takes exactly simDelay, and clients reach all replicas at once
	stable  bool      // the network works and nobody crashes
	wire    bool      // messages and records are encoded and decoded
	phases  int       // that are still to come before the network is stable
	seen    []Message // sent by anyone, to be replayed by liars
	known   []known   // batches that were proposed
	truth   truth
	trace   func(format string, args ...any) // nil: none
}

type known struct {
	seq    uint64
	digest Digest
}

// node is a computer with a replica. A liar may have two, with the same number and key.
type node struct {
	index    int // in world.nodes
	id       int
	liar     *liar    // nil if the replica is honest
	r        *Replica // nil while it is down
	life     int      // counts restarts; events of earlier lives have no effect
	deadline time.Duration
	disk     []Message // durable records
	writes   []write   // not durable yet
	syncAt   time.Duration
	slowDisk bool
	slowPath bool // its flag says that it must not take the fast path
	app      app
	states   []app // at checkpoints
	seen     progressSeen
}

type write struct {
	records []Message
	replace bool
	last    uint64
}

// app is the state of the application: a hash of all that was executed.
type app struct {
	seq  uint64
	hash uint64
	last []uint64 // by client: number of the last executed request
}

func (a app) digest() (d Digest) {
	binary.LittleEndian.PutUint64(d[:], a.seq)
	binary.LittleEndian.PutUint64(d[8:], a.hash)
	return d
}

// client has one request open at a time, and repeats it until f+1 replicas report the same result.
type client struct {
	id       int
	number   uint64
	last     uint64     // it stops after this number
	request  []*Request // under the current number; a client that lies has several
	replies  []uint64   // by replica; 0: none
	retryAt  time.Duration
	executed *Request // an earlier one
}

type event struct {
	node    *node
	life    int
	from    int     // the sender's number
	message Message // nil: a write is durable
	install *Install
	action  func()
}

// events is a queue by time: a binary heap of small keys without pointers, which are cheap to move.
type events struct {
	heap  []eventKey
	items []event
	free  []int32 // unused items
	count int32
}

type eventKey struct {
	at          time.Duration
	order, item int32 // order of creation breaks ties
}

func (a eventKey) before(b eventKey) bool { return a.at < b.at || a.at == b.at && a.order < b.order }

func (e *events) add(at time.Duration, v event) {
	var item int32
	if n := len(e.free); n > 0 {
		item, e.free = e.free[n-1], e.free[:n-1]
		e.items[item] = v
	} else {
		item = int32(len(e.items))
		e.items = append(e.items, v)
	}
	e.count++
	k := eventKey{at, e.count, item}
	i := len(e.heap)
	e.heap = append(e.heap, k)
	for i > 0 && k.before(e.heap[(i-1)/2]) {
		e.heap[i] = e.heap[(i-1)/2]
		i = (i - 1) / 2
	}
	e.heap[i] = k
}

// next removes the earliest event.
func (e *events) next() (at time.Duration, v event) {
	top := e.heap[0]
	n := len(e.heap) - 1
	k := e.heap[n]
	e.heap = e.heap[:n]
	i := 0
	for child := 1; child < n; child = 2*i + 1 {
		if child+1 < n && e.heap[child+1].before(e.heap[child]) {
			child++
		}
		if !e.heap[child].before(k) {
			break
		}
		e.heap[i] = e.heap[child]
		i = child
	}
	if n > 0 {
		e.heap[i] = k
	}
	v, e.items[top.item] = e.items[top.item], event{}
	e.free = append(e.free, top.item)
	return top.at, v
}

// simKeys are keys for the simulator: signatures that nobody can guess by accident, and that cost
// some nanoseconds. With real keys, it uses ed25519.
type simKeys struct {
	signer int
	real   []Ed25519 // nil: cheap signatures
}

func (k simKeys) Sign(message []byte) (s Signature) {
	if k.real != nil {
		return k.real[k.signer].Sign(message)
	}
	binary.LittleEndian.PutUint64(s[:], mix(uint64(k.signer)+1, message))
	return s
}

func (k simKeys) Verify(signer int, message []byte, s *Signature) bool {
	if k.real != nil {
		return k.real[0].Verify(signer, message, s)
	}
	return binary.LittleEndian.Uint64(s[:]) == mix(uint64(signer)+1, message) && [56]byte(s[8:]) == [56]byte{}
}

// mix hashes b, eight bytes at a time.
func mix(seed uint64, b []byte) uint64 {
	h := seed*0x9e3779b97f4a7c15 + uint64(len(b))
	for ; len(b) >= 8; b = b[8:] {
		hi, lo := bits.Mul64(h^binary.LittleEndian.Uint64(b), 0xd6e8feb86659fd93)
		h = hi ^ lo + 0xa0761d6478bd642f
	}
	for _, c := range b {
		h = (h ^ uint64(c)) * 0xd6e8feb86659fd93
	}
	return h ^ h>>32
}

func (w *world) chance(p float64) bool { return w.rng.Float64() < p }

func (w *world) between(a, b time.Duration) time.Duration {
	return a + time.Duration(w.rng.Int64N(int64(b-a)+1))
}

// run plays the schedule. It panics with a violation if an invariant is broken.
func (w *world) run() {
	for _, n := range w.nodes {
		w.boot(n)
	}
	w.changeNetwork()
	for _, c := range w.clients {
		w.ask(c)
	}
	var deadline time.Duration
	for {
		next, due := w.nextWake()
		if len(w.events.heap) > 0 && w.events.heap[0].at <= due {
			at, e := w.events.next()
			w.now = max(w.now, at)
			w.happen(e)
		} else {
			w.now = max(w.now, due)
			next()
		}
		if w.stable {
			if deadline == 0 {
				deadline = w.now + simLivenessTimeout
			}
			if w.finished() {
				return
			}
			if w.now > deadline {
				w.fail("liveness: requests are still open %v after the network became stable", simLivenessTimeout)
			}
		}
	}
}

// nextWake returns the timer that is due first.
func (w *world) nextWake() (wake func(), due time.Duration) {
	due = never
	for _, n := range w.nodes {
		if n.r != nil && n.deadline < due {
			due = n.deadline
			wake = func() {
				n.r.Advance(w.now)
				w.settle(n)
			}
		}
	}
	for _, c := range w.clients {
		if c.number <= c.last && c.retryAt < due {
			due, wake = c.retryAt, func() { w.ask(c) }
		}
	}
	return wake, due
}

func (w *world) happen(e event) {
	switch n := e.node; {
	case e.action != nil:
		e.action()
	case n.r == nil || n.life != e.life:
	case e.install != nil:
		w.install(n, e.install)
	case e.message != nil:
		if q, ok := e.message.(*Request); ok && n.liar != nil && n.liar.deaf && q.Client == 0 {
			return
		}
		n.r.Advance(w.now)
		n.r.Receive(e.from, e.message)
		w.settle(n)
	default:
		w.sync(n, &n.writes[0])
		n.writes = n.writes[1:]
		w.settle(n)
	}
}

// finished reports whether all requests were answered, and all honest replicas have caught up.
func (w *world) finished() bool {
	for _, c := range w.clients {
		if c.number <= c.last {
			return false
		}
	}
	for _, n := range w.nodes {
		if n.liar == nil && (n.r == nil || n.app.seq < uint64(len(w.truth.log))) {
			return false
		}
	}
	return true
}

// boot starts a replica unless it runs already or never says anything.
func (w *world) boot(n *node) {
	if n.r == nil && (n.liar == nil || !n.liar.silent) {
		w.start(n)
	}
}

// start starts a replica with what its disk has.
func (w *world) start(n *node) {
	n.life++
	n.writes, n.syncAt = nil, 0
	n.app = app{last: make([]uint64, w.cfg.Clients)}
	for _, m := range n.disk {
		if s, ok := m.(*Snapshot); ok {
			n.app = n.state(s.History.Seq)
		}
	}
	cfg := w.cfg
	cfg.FastPath = func(uint64) bool { return !n.slowPath }
	if n.liar != nil && n.liar.choose != nil {
		cfg.choose = n.liar.choose
	}
	keys := w.keys
	keys.signer = n.id
	r, err := New(n.id, cfg, keys, slices.Clone(n.disk), w.now)
	if err != nil {
		panic(err)
	}
	n.r = r
	n.seen.view = max(n.seen.left, n.seen.kept) // it may forget a view that nobody has heard of
	w.settle(n)
}

// state returns the application's state at a checkpoint; the zero state if it is not there.
func (n *node) state(seq uint64) app {
	for _, a := range n.states {
		if a.seq == seq {
			a.last = slices.Clone(a.last)
			return a
		}
	}
	return app{}
}

// crash stops a replica. Some of what it was writing may be durable nevertheless.
func (w *world) crash(n *node) {
	if n.r == nil {
		return
	}
	if w.trace != nil {
		w.trace("%v crashes", n)
	}
	for i := range n.writes {
		if !w.chance(0.5) {
			break
		}
		if wr := &n.writes[i]; !wr.replace && w.chance(0.5) {
			wr.records = wr.records[:w.rng.IntN(len(wr.records)+1)]
			w.persist(n, wr)
			break
		}
		w.persist(n, &n.writes[i])
	}
	if n.liar != nil && n.liar.forgets {
		n.disk = n.disk[:w.rng.IntN(len(n.disk)+1)]
	}
	n.r = nil
}

func (w *world) sync(n *node, wr *write) {
	w.persist(n, wr)
	n.r.Advance(w.now)
	n.r.Synced(wr.last)
}

func (w *world) persist(n *node, wr *write) {
	if wr.replace {
		n.disk = n.disk[:0:0]
	}
	n.disk = append(n.disk, wr.records...)
	if n.liar == nil {
		w.truth.persisted(n, wr.records)
	}
}

// settle carries out what a replica wants, until it wants nothing more.
func (w *world) settle(n *node) {
	for again := true; again; {
		again = false
		out := n.r.Take()
		if len(out.Records) > 0 {
			wr := write{records: slices.Clone(out.Records), replace: out.Replace, last: out.Last}
			for i, m := range wr.records {
				wr.records[i] = w.encoded(m)
			}
			if n.slowDisk {
				n.syncAt = max(n.syncAt, w.now+w.between(0, simDelay))
				n.writes = append(n.writes, wr)
				w.events.add(n.syncAt, event{node: n, life: n.life})
			} else {
				w.sync(n, &wr)
				again = true
			}
		}
		for _, s := range out.Sends {
			w.send(n, s)
		}
		for _, d := range out.Deliveries {
			w.deliver(n, d)
			again = again || d.Checkpoint
		}
		if out.Install != nil {
			delay := w.between(0, 4*simDelay)
			if w.lies(out.Install.From) {
				delay = w.between(0, 4*simTimeout)
			}
			w.events.add(w.now+delay, event{node: n, life: n.life, install: out.Install})
		}
		for _, e := range out.Evidence {
			w.truth.convicted(w, e)
		}
	}
	n.deadline = n.r.Deadline()
	if n.liar == nil {
		w.truth.step(w, n)
	}
}

func (w *world) deliver(n *node, d Delivery) {
	n.app.seq++
	if n.liar == nil {
		w.truth.delivered(w, n, d)
	}
	for _, q := range d.Requests {
		n.app.hash = mix(n.app.hash^q.Number, q.Command)
		n.app.last[q.Client] = q.Number
		w.reply(n, q)
	}
	if d.Checkpoint {
		state := n.app
		state.last = slices.Clone(state.last)
		n.states = append(n.states, state)
		n.r.Checkpointed(d.Seq, state.digest())
	}
}

// install copies the state of another replica.
func (w *world) install(n *node, i *Install) {
	seq := i.Snapshot.History.Seq
	var state app
	for _, other := range w.nodes {
		if other.id == i.From && other.r != nil && !w.cut[w.link(other, n)] {
			state = other.state(seq)
			if other.liar != nil && w.chance(0.5) {
				state.hash++
			}
		}
	}
	ok := state.seq == seq && state.digest() == i.Snapshot.State
	if ok {
		n.app = state
		kept := state
		kept.last = slices.Clone(state.last)
		n.states = append(n.states, kept)
	}
	if w.trace != nil {
		w.trace("%v installs %d from %d: %v", n, seq, i.From, ok)
	}
	n.r.Advance(w.now)
	n.r.Installed(ok)
	w.settle(n)
}

func (w *world) link(from, to *node) int { return from.index*len(w.nodes) + to.index }

// send passes a message to the network, after the liars' changes.
func (w *world) send(n *node, s Send) {
	if n.liar == nil {
		w.truth.sent(w, n, s.Message)
		w.remember(s.Message)
		if w.trace != nil {
			w.trace("%v sends %s to %d", n, describe(s.Message), s.To)
		}
		if err := w.checker.Check(s.Message); err != nil {
			w.fail("%v sends %s: %v", n, describe(s.Message), err)
		}
	}
	for _, to := range w.nodes {
		if s.To != Everyone && s.To != to.id || to.id == n.id {
			continue
		}
		m := s.Message
		if n.liar != nil {
			if m = w.distort(n, to, m); m == nil {
				continue
			}
		}
		w.transmit(n, to, m)
	}
}

// encoded returns m, in some schedules after encoding and decoding it.
func (w *world) encoded(m Message) Message {
	if !w.wire {
		return m
	}
	decoded, err := Decode(Append(nil, m))
	if err != nil {
		w.fail("%s: %v", describe(m), err)
	}
	return decoded
}

// transmit delays, duplicates or loses a message.
func (w *world) transmit(from, to *node, m Message) {
	if w.cut[w.link(from, to)] || w.loss > 0 && w.chance(w.loss) {
		return
	}
	m = w.encoded(m)
	delay := w.delay
	if !w.steady {
		delay = w.between(w.delay/4, w.delay)
	}
	if from.liar != nil && w.chance(from.liar.late) {
		delay += w.between(0, simTimeout)
	}
	w.events.add(w.now+delay, event{node: to, life: to.life, from: from.id, message: m})
	if !w.stable && w.rng.IntN(32) == 0 {
		w.events.add(w.now+w.between(0, 8*w.delay), event{node: to, life: to.life, from: from.id, message: m})
	}
}

// ask sends a client's open request to some replicas. From the second time on, it goes to all.
func (w *world) ask(c *client) {
	if c.number > c.last {
		return
	}
	first := c.request == nil
	if first {
		c.replies = make([]uint64, w.cfg.Replicas)
		variants := 1
		if c.id == 0 && !w.stable && w.honest < w.cfg.Replicas && w.chance(0.2) {
			variants = 2 // a client that lies, too
		}
		for i := range variants {
			q := &Request{Client: uint16(c.id), Number: c.number, Command: []byte{byte(c.id), byte(c.number), byte(i)}}
			keys := w.keys
			keys.signer = w.cfg.Replicas + c.id
			SignRequest(w.cfg, keys, q)
			c.request = append(c.request, q)
		}
	}
	c.retryAt = w.now + w.between(simTimeout/2, simTimeout)
	for _, n := range w.nodes {
		if first && !w.steady && w.rng.IntN(2) == 0 {
			continue
		}
		q, delay := c.request[w.rng.IntN(len(c.request))], time.Duration(0)
		if !w.steady {
			delay = w.between(0, w.delay)
		}
		w.events.add(w.now+delay, event{node: n, life: n.life, from: n.id, message: q})
	}
}

// reply gives a client the result of its request.
func (w *world) reply(n *node, q *Request) {
	c := w.clients[q.Client]
	if q.Number != c.number {
		return
	}
	c.replies[n.id] = n.app.hash | 1
	if n.liar != nil {
		c.replies[n.id] = 2
	}
	same := 0
	for _, result := range c.replies {
		if result == c.replies[n.id] {
			same++
		}
	}
	if same > w.cfg.faulty() {
		if n.liar != nil {
			w.fail("client %d accepts a result that no honest replica produced", c.id)
		}
		c.number++
		c.request, c.executed = nil, q
		c.retryAt = w.now
	}
}

// changeNetwork begins a phase with other faults of the network. After the last phase, it is
// stable.
func (w *world) changeNetwork() {
	clear(w.cut)
	w.loss, w.delay = 0, simDelay
	if w.phases == 0 {
		w.stable = true
		for _, n := range w.nodes {
			w.boot(n)
		}
		return
	}
	w.phases--
	switch w.rng.IntN(8) {
	case 0: // nothing is wrong
	case 1:
		w.loss = w.rng.Float64() / 2
	case 2:
		w.delay = w.between(simDelay, simTimeout)
	case 3: // two halves
		side := w.rng.Uint32()
		w.cutLinks(func(from, to int) bool { return side>>from&1 != side>>to&1 })
	case 4: // one node hears everything, the others hear little
		lucky := w.rng.IntN(len(w.nodes))
		w.cutLinks(func(_, to int) bool { return to != lucky && w.chance(0.6) })
	case 5: // one node is cut off
		alone := w.rng.IntN(len(w.nodes))
		w.cutLinks(func(from, to int) bool { return from == alone || to == alone })
	default:
		p := w.rng.Float64() / 2
		w.cutLinks(func(int, int) bool { return w.chance(p) })
	}
	length := w.between(simDelay, simPhase)
	if w.chance(0.4) {
		w.planCrash(w.nodes[w.rng.IntN(len(w.nodes))], length)
	}
	if w.chance(0.4) {
		some, on := w.nodes[w.rng.IntN(len(w.nodes)):], w.chance(0.5)
		w.events.add(w.now+w.between(0, length), event{action: func() { w.switchFastPath(some, on) }})
	}
	w.events.add(w.now+length, event{action: w.changeNetwork})
}

// switchFastPath changes the flag of some nodes that allows them the fast path.
func (w *world) switchFastPath(nodes []*node, on bool) {
	for _, n := range nodes {
		n.slowPath = !on
		if w.trace != nil {
			w.trace("%v may take the fast path: %v", n, on)
		}
	}
}

func (w *world) cutLinks(cut func(from, to int) bool) {
	for _, from := range w.nodes {
		for _, to := range w.nodes {
			w.cut[w.link(from, to)] = cut(from.index, to.index)
		}
	}
}

func (w *world) planCrash(n *node, within time.Duration) {
	at := w.now + w.between(0, within)
	w.events.add(at, event{action: func() { w.crash(n) }})
	w.events.add(at+w.between(0, simTimeout), event{action: func() { w.boot(n) }})
}

func (n *node) String() string {
	name := fmt.Sprintf("replica %d", n.id)
	if n.liar != nil {
		name += fmt.Sprintf("' (liar %d)", n.index)
	}
	return name
}
