package cluster

import (
	"context"
	"encoding/json"
	"strconv"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

// Peers returns all nodes, with the status of the nodes that answer within a second.
func (m *Member) Peers(ctx context.Context) ([]api.Peer, error) {
	members, err := m.group.Members()
	if err != nil {
		return nil, err
	}
	all := make([]api.Peer, len(members))
	var asked service.WaitGroup
	for i, peer := range members {
		asked.Go(func() {
			if peer.ID == m.raftID {
				all[i] = m.self()
			} else if p, err := m.Ask(ctx, peer); err == nil {
				all[i] = p
			}
			all[i].ID, _ = strconv.ParseUint(peer.ID, 10, 64) // every node's id is a number
			m.heard(&all[i])
			all[i].Address, all[i].Voter, all[i].Leader = peer.Address, peer.Voter, peer.Leader
		})
	}
	asked.Wait()
	return all, nil
}

// Ask asks a member for its status.
func (m *Member) Ask(ctx context.Context, peer raftgroup.Member) (p api.Peer, err error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	b, err := m.transport.Call(ctx, transport.At(peer.ID, peer.Address), methodInfo, nil)
	if err == nil {
		err = json.Unmarshal(b, &p)
	}
	return p, err
}

// handleInfo answers with this node's status.
func (m *Member) handleInfo(context.Context, string, []byte) ([]byte, error) {
	return json.Marshal(m.self())
}

func (m *Member) self() api.Peer {
	s := m.group.Status()
	return api.Peer{ID: m.id, Address: m.transport.Addr().String(), Version: api.Version, Leader: s.Leading,
		Alive: true, Applied: s.Applied, Term: s.Term}
}

// Health asks all nodes about their copies, and returns the health of the cluster. It takes up to
// three seconds, and needs no leader.
func (m *Member) Health(ctx context.Context) (*health.Cluster, error) {
	return m.shards.Health(ctx)
}

// LastHealth returns the health of the cluster as of a few seconds ago, without waiting. It returns
// nil right after the node's start.
func (m *Member) LastHealth() *health.Cluster { return m.shards.LastHealth() }

// Leading reports whether this node is the leader of the cluster.
func (m *Member) Leading() bool { return m.group.Leading() }

func (m *Member) mustLead() error {
	if !m.group.Leading() {
		return api.Refuse(api.KindClosed, api.CodeNotLeader, "this node does not lead")
	}
	return nil
}

// TransferLeadership makes a node the leader. If id is 0, it chooses any node that can lead.
func (m *Member) TransferLeadership(ctx context.Context, id uint64) error {
	r := transferRequest{}
	if id != 0 {
		r.ID = strconv.FormatUint(id, 10)
	}
	return m.transferTo(ctx, r)
}

// transferRequest is the body of methodTransfer.
type transferRequest struct {
	ID        string `json:"id"`
	Forwarded bool   `json:"forwarded"`
}

// handled returns a handler of requests in JSON that have no response.
func handled[T any](do func(context.Context, T) error) transport.Handler {
	return func(ctx context.Context, _ string, body []byte) ([]byte, error) {
		var r T
		if err := json.Unmarshal(body, &r); err != nil {
			return nil, api.Errorf(api.KindInvalid, "malformed call: %v", err)
		}
		return nil, do(ctx, r)
	}
}

// transferTo hands leadership over if this node leads. Otherwise it passes the request to the
// leader, unless another node has already done so.
func (m *Member) transferTo(ctx context.Context, r transferRequest) error {
	err := m.mustLead()
	if err == nil {
		err = m.group.Transfer(r.ID)
	}
	if api.CodeOf(err) == api.CodeNotLeader && !r.Forwarded {
		r.Forwarded = true
		err = m.callLeader(ctx, methodTransfer, r)
	}
	return err
}

// DifferenceRecent is for how long operators are told that replicas had different data.
const DifferenceRecent = time.Hour

// Differed reports whether one of this node's replicas has recently had other data than a replica
// on another node, and how long ago that was.
func (m *Member) Differed() (ago time.Duration, recently bool) {
	ago = min(time.Since(m.group.Differed()), time.Since(m.shards.Differed()))
	return ago, ago < DifferenceRecent
}
