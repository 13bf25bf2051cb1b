package gossip

import (
	"time"

	"github.com/hashicorp/memberlist"
)

// delegate receives memberlist's calls. Its methods do not block.
type delegate struct{ g *Gossip }

// NodeMeta returns the address that this node advertises, see names.go. Everything else is in its
// record.
func (d delegate) NodeMeta(int) []byte {
	if d.g.carrier == nil {
		return nil
	}
	return []byte(d.g.carrier.t.Addr().String())
}

func (d delegate) NotifyMsg(b []byte) { d.g.receive(b) }

// GetBroadcasts returns messages that memberlist adds to the packets of its own gossip.
func (d delegate) GetBroadcasts(overhead, limit int) [][]byte {
	messages := d.g.repairs.take(overhead, limit, d.g.nodes())
	d.g.metrics.sent.WithLabelValues(wayRepair).Add(float64(len(messages)))
	return messages
}

// LocalState returns a message with the records of all members.
func (d delegate) LocalState(bool) []byte {
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	state := appendHeader(nil, g.id, flagBulk)
	for id := range g.members {
		state = g.store.appendItem(state, id)
	}
	return state
}

func (d delegate) MergeRemoteState(b []byte, _ bool) { d.g.receive(b) }

func (d delegate) NotifyJoin(n *memberlist.Node)   { d.g.setLive(n, true) }
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.g.setLive(n, true) }
func (d delegate) NotifyLeave(n *memberlist.Node)  { d.g.setLive(n, false) }

// receive handles a message.
func (g *Gossip) receive(b []byte) {
	m, err := decodeMessage(b)
	if err != nil {
		g.metrics.lost.WithLabelValues(lostInvalid).Inc()
		g.logger.Debug("message refused", "error", err)
		return
	}
	var reply []byte
	var to *memberlist.Node
	g.mu.Lock()
	if g.closed {
		g.mu.Unlock()
		return
	}
	var repairs []outgoing
	for _, it := range m.records {
		if g.acceptRecord(it) {
			g.spread(&repairs, it.origin, m)
		}
	}
	if from := g.members[m.from]; from != nil && m.from != g.id && (m.asks || len(m.wants) > 0) {
		to, reply = from.node, g.respond(m)
	}
	g.mu.Unlock()
	for _, out := range repairs {
		g.repair(out)
	}
	if reply != nil {
		g.metrics.sent.WithLabelValues(wayResponse).Inc()
		g.stream(streamJob{to: to, message: reply})
	}
}

// spread passes on a record that was new to this node. Most nodes already have the records of a
// bulk message. So spread only puts such a record in the list repairs, to save the budget for real
// news. If the record is too large for a repair, spread pushes it like any other.
func (g *Gossip) spread(repairs *[]outgoing, origin string, m message) {
	if m.bulk {
		body := g.store.appendItem(nil, origin)
		if len(body)+len(g.id)+8 <= g.payloadMax-repairOverhead {
			*repairs = append(*repairs, outgoing{origin: origin, body: body})
			return
		}
	}
	g.push(origin, m.from)
}

// acceptRecord merges a record and returns whether it was news.
func (g *Gossip) acceptRecord(it recordItem) bool {
	if it.origin == g.id {
		g.checkSelf(it.version)
		return false
	}
	var old published
	if known := g.store[it.origin]; known != nil {
		old = known.record
	} else if !g.meet(it.origin) {
		return false
	}
	switch g.store.merge(it) {
	case outcomeKnown:
		g.metrics.known.Inc()
		return false
	case outcomeFull:
		g.metrics.lost.WithLabelValues(lostFull).Inc()
		return false
	}
	if g.observe != nil {
		g.observe(it.origin, it.version, it.hops)
	}
	g.recordChanged(it.origin, old)
	g.refute(it.record.suspicions)
	return true
}

// meet prepares for the first record of a node, and reports whether there is room for it. A
// non-member never replaces another node. Otherwise, two nodes with full stores would keep sending
// each other the records that the other has dropped.
func (g *Gossip) meet(id string) bool {
	if g.members[id] != nil {
		g.makeRoom()
		return true
	}
	if len(g.nonMembers) >= nonMembersMax || len(g.store) >= originsMax {
		g.metrics.lost.WithLabelValues(lostFull).Inc()
		return false
	}
	g.nonMembers[id] = time.Now()
	return true
}

// checkSelf is called when another node sends a record with this node's ID. v is the version of
// that record. If v is higher than this node's own version, this node started with an incarnation
// that was too low, or another node has the same ID. This node then takes a higher incarnation.
// After that, it ignores such records for raiseDelay, because reconciliation brings them again.
func (g *Gossip) checkSelf(v Version) {
	if v.Compare(g.version) <= 0 || v.Incarnation >= versionMax || time.Since(g.raised) < raiseDelay {
		return
	}
	g.raised = time.Now()
	g.logger.Warn("this node published a higher version before its start, or another node has the same ID", "id", g.id,
		"incarnation", g.version.Incarnation, "seen", v.Incarnation)
	g.version = Version{Incarnation: v.Incarnation + 1}
	g.publishLocked()
}
