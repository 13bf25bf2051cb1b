package cluster

import (
	"context"
	"maps"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

// The transport probes the links to the other members, and takes detours around broken ones. This
// file has what a node does beyond that: it asks other copies of a shard, and it gives up a
// leadership that its links do not allow.

// watchLinks tells the transport about the members, and keeps the contexts of contact.go up to
// date, until the node closes.
func (m *Member) watchLinks() {
	for range service.Ticks(m.stop, transport.ProbeInterval) {
		members, err := m.group.Members()
		if err != nil {
			continue // the group is closing
		}

		others := make(map[string]string, len(members))
		for _, member := range members {
			others[member.ID] = member.Address
		}
		delete(others, m.raftID)

		m.transport.Watch(others, m.ownNote)
		m.Connected()
		m.Steady()
	}
}

// note is what a node tells the others about the cluster's group with each probe.
type note struct {
	leader  uint64 // 0: it knows none
	applied uint64 // see raftgroup.Group.Index
}

func (m *Member) ownNote() []byte {
	leader, _ := m.group.Leader()
	return binary.AppendUvarint(binary.AppendUvarint(nil, nodeOf(leader)), m.group.Index())
}

// noteOf returns the note that came over a link, or the zero value if the link is broken.
func noteOf(l transport.Link) note {
	if l.Broken {
		return note{}
	}
	r := binary.Reader{Rest: l.Note}
	return note{leader: r.Uvarint(), applied: r.Uvarint()}
}

// hearsayLeader returns another node that the others take for the leader of the cluster, or 0.
func (m *Member) hearsayLeader() uint64 {
	links := m.transport.Links()
	for _, node := range slices.Sorted(maps.Keys(links)) {
		if leader := noteOf(links[node]).leader; leader != 0 && leader != m.id {
			return leader
		}
	}
	return 0
}

// nodeOf reverses the function id. It returns 0 for an empty ID.
func nodeOf(id string) uint64 {
	node, _ := strconv.ParseUint(id, 10, 64) // every node's ID is a number
	return node
}

func nodesOf(ids []string) (nodes []uint64) {
	for _, id := range ids {
		nodes = append(nodes, nodeOf(id))
	}
	return nodes
}

// reaches reports whether a way to a node is known to work.
func (m *Manager) reaches(node uint64) bool { return m.o.Transport.Reaches(id(node)).Err() == nil }

func errNoRoute(node uint64) error {
	return api.Refuse(api.KindClosed, api.CodeNotLeader, "node %d does not answer", node)
}

// readFrom sends a read to a node, and gives up when the way to the node breaks.
func (m *Manager) readFrom(ctx context.Context, node uint64, body []byte) ([]byte, error) {
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()

	defer context.AfterFunc(m.o.Transport.Reaches(id(node)), giveUp)()
	return m.callNode(ctx, node, body)
}

// connect returns a stream to another node. It is closed when its way breaks.
func (m *Manager) connect(streams transport.Streams, node uint64) (net.Conn, error) {
	address, err := m.address(node)
	if err != nil {
		return nil, err
	}
	working := m.o.Transport.Reaches(id(node))
	if working.Err() != nil {
		return nil, errNoRoute(node)
	}

	conn, err := streams.Connect(transport.At(id(node), address))
	if err != nil {
		return nil, err
	}
	return routedConn{conn, context.AfterFunc(working, func() { _ = conn.Close() })}, nil
}

// routedConn is a connection that ends with its way.
type routedConn struct {
	net.Conn
	release func() bool
}

func (c routedConn) Close() error {
	c.release()
	return c.Conn.Close()
}

// currentTimeout is how long a copy that does not lead may take to become current.
const currentTimeout = time.Second

// makeCurrent returns nil once this node's copy of a shard has everything that was acknowledged
// before the call. Any other result tells the caller to ask elsewhere.
func (rr *replicaRunner) makeCurrent(ctx context.Context, g *raftgroup.Group) error {
	ctx, cancel := context.WithTimeout(ctx, currentTimeout)
	defer cancel()
	if rr.halfOfPair(ctx, g) {
		return nil
	}
	if err := g.Current(ctx); err != nil {
		return api.Refuse(api.KindClosed, api.CodeNotLeader, "its copy may be outdated: %v", err)
	}
	return nil
}

// links returns the broken links of this node, and of the nodes that it reaches.
func (m *Manager) links() health.Links {
	all := health.Links{m.o.Node: nodesOf(m.o.Transport.CannotCall())}
	for node, link := range m.o.Transport.Links() {
		if !link.Broken {
			all[nodeOf(node)] = nodesOf(link.CannotCall)
		}
	}

	// Surveys take detours. But they know of a fault later than the probes.
	if h := m.LastHealth(); h != nil {
		for _, n := range h.Nodes {
			if _, probed := all[n.ID]; !probed && n.State.Answers() {
				all[n.ID] = n.CannotCall
			}
		}
	}
	return all
}

// votersOf returns the nodes that have a vote in a group.
func votersOf(g *raftgroup.Group) (nodes []uint64) {
	members, _ := g.Members() // a group that is closing has none
	for _, member := range members {
		if member.Voter {
			nodes = append(nodes, nodeOf(member.ID))
		}
	}
	return nodes
}

// stepDownIfIsolated hands over the leadership of all groups in which this node has too few working
// links, until the manager closes. Raft alone would not notice, because Raft's followers never call
// their leader.
func (m *Manager) stepDownIfIsolated() {
	for range service.Ticks(m.stop, transport.ProbeInterval) {
		links := m.links()
		if !links.AnyBrokenTo(m.o.Node) {
			continue
		}

		var transfers service.WaitGroup
		transfers.Go(func() { m.stepDown(m.cluster, links) })
		for _, runner := range m.allRunners() {
			if r := runner.replica(); r != nil {
				transfers.Go(func() { m.stepDown(r.Group, links) })
			}
		}
		transfers.Wait()
	}
}

// stepDown hands over the leadership of a group, if this node has it and another is better linked.
func (m *Manager) stepDown(g *raftgroup.Group, links health.Links) {
	if !g.Leading() {
		return
	}

	if successor := links.BetterLeader(m.o.Node, votersOf(g)); successor != 0 {
		err := g.Transfer(id(successor))
		m.o.Logger.Warn("too few links of this node work, so it hands over the leadership of a group", "to", successor, "err", err)
	}
}
