package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

// Forward sends a request to the leader and returns the leader's response. If there is no leader,
// the method waits for one. If this node has become the leader, the response is nil.
func (m *Member) Forward(ctx context.Context, request []byte) ([]byte, error) {
	for deadline := time.Now().Add(m.config.LeaderWait); ; {
		if m.Leading() {
			return nil, nil
		}
		err := api.Refuse(api.KindClosed, api.CodeNotLeader, "the cluster has no leader at present")
		if leader, address := m.leaderToCall(); leader != 0 {
			var response []byte
			response, err = raftgroup.WhileLeading(ctx, func() bool {
				now, _ := m.group.Leader()
				return now != "" && now != id(leader)
			}, func(ctx context.Context) ([]byte, error) {
				return m.transport.Call(ctx, transport.At(id(leader), address), methodHTTP, request)
			})
			if err == nil {
				return response, nil
			}
		}
		if api.CodeOf(err) != api.CodeNotLeader && !errors.Is(err, transport.ErrUnreachable) ||
			time.Now().After(deadline) {
			return nil, err
		}
		if service.Sleep(ctx, forwardBackoff) != nil {
			return nil, err
		}
	}
}

// leaderToCall returns another node that leads the cluster and can be called, or 0. If this node
// hears no leader, it believes the others.
func (m *Member) leaderToCall() (node uint64, address string) {
	known, address := m.group.Leader()
	node = nodeOf(known)
	if node == 0 {
		node = m.hearsayLeader()
		address, _ = m.shards.address(node) // empty if it is no member
	}

	if !m.shards.reaches(node) || node == m.id || address == "" {
		return 0, ""
	}
	return node, address
}

// forwardBackoff is the time between attempts to find the leader.
const forwardBackoff = 20 * time.Millisecond

// Relay sends a request to a node that hears the leader, if this node does not. Otherwise the
// answer is nil.
func (m *Member) Relay(ctx context.Context, request []byte) ([]byte, error) {
	id, address, ok := m.group.Detour()
	if !ok {
		return nil, nil
	}
	return m.transport.Call(ctx, transport.At(id, address), methodRelay, request)
}

// ForwardServer is the part of the HTTP server that answers requests from other nodes.
type ForwardServer interface {
	// ServeForwarded answers a request. Request and response have the format of HTTP/1.1. If the
	// request waits for an event, it stops waiting when ctx ends.
	ServeForwarded(ctx context.Context, request []byte) ([]byte, error)
	// ServeConn answers the requests on a connection until the connection ends, and then closes it.
	ServeConn(conn net.Conn) error
}

// SetServer sets the server that answers requests from other nodes.
func (m *Member) SetServer(a ForwardServer) { m.server.Store(&a) }

// handleHTTP answers a request that another node has forwarded to the leader. If this node does not
// lead any more, the request has no effect.
func (m *Member) handleHTTP(ctx context.Context, _ string, body []byte) ([]byte, error) {
	if err := m.mustLead(); err != nil {
		return nil, err
	}
	return m.forwarded(ctx, body)
}

// forwarded answers a request that another node has forwarded.
func (m *Member) forwarded(ctx context.Context, request []byte) ([]byte, error) {
	if a := m.server.Load(); a != nil {
		return (*a).ServeForwarded(ctx, request)
	}
	return nil, errStarting()
}

// serveConn answers the requests on a connection from another node.
func (m *Member) serveConn(conn net.Conn) error {
	if a := m.server.Load(); a != nil {
		return (*a).ServeConn(conn)
	}
	return errors.Join(errStarting(), conn.Close())
}

func (m *Member) callLeader(ctx context.Context, method byte, request any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	return m.sendLeader(ctx, method, body)
}

func (m *Member) sendLeader(ctx context.Context, method byte, body []byte) error {
	id, address := m.group.Leader()
	if address == "" {
		return api.Refuse(api.KindClosed, api.CodeNotLeader, "no leader is known")
	}
	_, err := m.transport.Call(ctx, transport.At(id, address), method, body)
	return err
}

// SendFlagMetrics sends the metrics of this node to the leader, which uses them to check the guards
// of feature flags.
func (m *Member) SendFlagMetrics(ctx context.Context, metrics []byte) error {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return m.sendLeader(ctx, methodFlags, metrics)
}
