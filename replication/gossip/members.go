package gossip

import (
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
)

// State says whether a member is alive, as far as this node knows.
type State uint8

// The states of a member.
const (
	StateAlive   State = iota
	StateSuspect       // it does not answer probes, and may be dead
	StateDead          // it has not answered for some time
)

func (s State) String() string {
	switch s {
	case StateAlive:
		return "alive"
	case StateSuspect:
		return "suspect"
	case StateDead:
		return "dead"
	}
	return "unknown"
}

// Member is a node that joined the cluster, as this node sees it.
type Member struct {
	ID      string
	State   State
	Since   time.Time // when this node saw it enter the state
	Version Version   // of the record; zero if there is none yet
	Record            // what it published last; Addresses.Gossip is set even without a record
}

// member is what memberlist says about a node, and the state that follows from that and from the
// records.
type member struct {
	node  *memberlist.Node // a copy, never written to
	live  bool             // memberlist considers it alive or suspect
	state State
	since time.Time
}

// Members returns the members in the order of their IDs, including this node. Members that died
// stay listed for a day.
func (g *Gossip) Members() []Member {
	g.mu.Lock()
	defer g.mu.Unlock()
	members := make([]Member, 0, len(g.members))
	for _, id := range slices.Sorted(maps.Keys(g.members)) {
		members = append(members, g.member(id))
	}
	return members
}

// Member returns one member.
func (g *Gossip) Member(id string) (Member, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.members[id] == nil {
		return Member{}, false
	}
	return g.member(id), true
}

func (g *Gossip) member(id string) Member {
	m := g.members[id]
	out := Member{ID: id, State: m.state, Since: m.since}
	if it := g.store[id]; it != nil {
		out.Version, out.Record = it.version, it.record.Record
	}
	out.Addresses.Gossip = m.node.Address()
	return out
}

func (g *Gossip) forget(id string) {
	g.metrics.members.WithLabelValues(g.members[id].state.String()).Dec()
	delete(g.members, id)
	delete(g.accusers, id)
	delete(g.store, id)
}

// makeRoom makes room for another node if the limit is reached. It chooses among dead members and
// non-members, and drops the one that has been dead or a non-member for the longest time.
func (g *Gossip) makeRoom() {
	if len(g.store) < originsMax {
		return
	}
	oldest, since := "", time.Time{}
	consider := func(id string, t time.Time) {
		if oldest == "" || t.Before(since) {
			oldest, since = id, t
		}
	}
	for id, m := range g.members {
		if !m.live && id != g.id {
			consider(id, m.since)
		}
	}
	for id, t := range g.nonMembers {
		consider(id, t)
	}
	if g.members[oldest] != nil {
		g.forget(oldest)
	} else if oldest != "" {
		g.dropNonMember(oldest)
	}
}

func (g *Gossip) dropNonMember(id string) {
	delete(g.nonMembers, id)
	delete(g.accusers, id)
	delete(g.store, id)
}

// forgetOld drops members that are gone, and non-members, after they have been kept long enough.
func (g *Gossip) forgetOld(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, m := range g.members {
		if !m.live && id != g.id && now.Sub(m.since) >= forgetAfter {
			g.forget(id)
		}
	}
	for id, since := range g.nonMembers {
		if now.Sub(since) >= nonMemberLifetime {
			g.dropNonMember(id)
		}
	}
}

// setLive records what memberlist says about a node.
func (g *Gossip) setLive(node *memberlist.Node, live bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	m := g.members[node.Name]
	joined := m == nil
	if joined {
		m = &member{}
		g.members[node.Name] = m
		delete(g.nonMembers, node.Name)
	}
	if g.carrier != nil {
		g.carrier.names.learn(string(node.Meta))
	}
	copied := *node
	copied.Addr, copied.Meta = slices.Clone(node.Addr), nil
	m.node, m.live = &copied, live

	others := make([]*memberlist.Node, 0, len(g.members))
	for _, id := range slices.Sorted(maps.Keys(g.members)) {
		if m := g.members[id]; m.live && id != g.id {
			others = append(others, m.node)
		}
	}
	g.live, g.next = others, 0
	if i := slices.IndexFunc(others, func(n *memberlist.Node) bool { return n.Name > g.id }); i > 0 {
		g.next = i
	}
	if joined {
		m.state, m.since = g.derive(node.Name), time.Now()
		g.metrics.members.WithLabelValues(m.state.String()).Inc()
		g.changed(node.Name)
		return
	}
	g.refresh(node.Name)
	if it := g.store[node.Name]; it != nil { // its suspicions count only while it is live
		g.refreshSuspects(it.record.suspicions)
	}
}

// derive computes the state of a member.
func (g *Gossip) derive(id string) State {
	if !g.members[id].live {
		return StateDead
	}
	var v Version
	if it := g.store[id]; it != nil {
		v = it.version
	}
	for accuser := range g.accusers {
		if a := g.members[accuser]; a == nil || !a.live || accuser == id {
			continue
		}
		for _, s := range g.store[accuser].record.suspicions {
			if s.id == id && s.version.Compare(v) >= 0 {
				return StateSuspect
			}
		}
	}
	return StateAlive
}

// refresh updates the state of a member.
func (g *Gossip) refresh(id string) {
	m := g.members[id]
	if m == nil {
		return
	}
	if it := g.store[id]; !m.live || it != nil && it.version.Compare(g.suspected[id]) > 0 {
		delete(g.suspected, id) // the suspicion has no effect any more, and the next published record omits it
	}
	state := g.derive(id)
	if state == m.state {
		return
	}
	g.metrics.members.WithLabelValues(m.state.String()).Dec()
	g.metrics.members.WithLabelValues(state.String()).Inc()
	m.state, m.since = state, time.Now()
	g.changed(id)
}

func (g *Gossip) refreshSuspects(suspicions []suspicion) {
	for _, s := range suspicions {
		g.refresh(s.id)
	}
}

// recordChanged handles a new record in the store. old is the node's previous record.
func (g *Gossip) recordChanged(id string, old published) {
	now := g.store[id].record
	if len(now.suspicions) > 0 {
		g.accusers[id] = struct{}{}
	} else {
		delete(g.accusers, id)
	}
	if g.members[id] == nil {
		return
	}
	if old.Addresses != now.Addresses || old.Build != now.Build || old.Commands != now.Commands {
		g.changed(id)
	}
	g.refresh(id)
	g.refreshSuspects(old.suspicions)
	g.refreshSuspects(now.suspicions)
}

// suspect is called when another node did not answer this node's probes. It publishes the
// suspicion. If the other node is alive, it hears of the suspicion by gossip and publishes a newer
// record: see refute.
func (g *Gossip) suspect(id string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	m := g.members[id]
	if m == nil || !m.live || id == g.id || g.closed {
		return
	}
	it := g.store[id]
	if it == nil || g.suspected[id] == it.version { // a suspicion ends with a newer record, so there must be one
		return
	}
	g.suspected[id] = it.version
	g.publishLocked()
}

// refute publishes a newer record if a node suspects this one.
func (g *Gossip) refute(suspicions []suspicion) {
	for _, s := range suspicions {
		if s.id == g.id && s.version.Compare(g.version) >= 0 {
			g.publishLocked()
			return
		}
	}
}

// changed logs a change of a member.
func (g *Gossip) changed(id string) {
	m := g.members[id]
	address := m.node.Address()
	if g.carrier != nil {
		address = g.carrier.names.translate(address)
	}
	g.logger.Info("member", "id", id, "state", m.state.String(), "address", address)
}
