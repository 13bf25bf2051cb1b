package cluster

import (
	"net"

	"github.com/vectord/vectord/api"
)

// ConnectLeader returns a connection to the ForwardServer of the leader, if that is another node.
func (m *Member) ConnectLeader() (net.Conn, error) {
	leader, _ := m.leaderToCall()
	if leader == 0 {
		return nil, api.Refuse(api.KindClosed, api.CodeNotLeader, "the cluster has no leader at present")
	}
	return m.shards.connect(m.shards.events, leader)
}

// Leads reports whether this node leads a team.
func (m *Manager) Leads(t api.Team) bool {
	g := m.group(t.Shard)
	return g != nil && g.Leading()
}
