package cluster

import (
	"crypto/sha256"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/replication/gossip"
	"github.com/vectord/vectord/replication/raftgroup"
)

const (
	// gossipGroup is the number of the transport's group that carries streams of gossip.
	gossipGroup = 1<<32 - 1
	// publishInterval is how often a node publishes its state.
	publishInterval = 2 * time.Second
)

// openGossip starts to exchange the status of nodes with the other nodes: their addresses, which
// ones do not answer, and how busy they are. This information may be old or wrong. Everything that
// nodes must agree on is in the log.
func (m *Member) openGossip(registerer prometheus.Registerer) error {
	// The transport already requires the cluster's secret or certificates. This key only keeps
	// clusters apart.
	key := sha256.Sum256([]byte("vectord cluster " + m.config.Name))
	seeds, err := m.gossipSeeds()
	if err != nil {
		return err
	}

	m.gossip, err = gossip.Open(gossip.Options{
		ID:          m.raftID,
		Incarnation: uint64(time.Now().UnixMilli()),
		Cluster:     m.config.Name,
		Secret:      key[:],
		Seeds:       seeds,
		Logger:      m.logger,
		Registerer:  registerer,
		Transport:   m.carrier,
	})
	if err != nil {
		return err
	}
	m.keepRunning(m.publish)
	return nil
}

// gossipSeeds returns Config.Join and the addresses of the other members. Gossip stores nothing, so
// a cluster that restarts without Config.Join has no other way to gossip again.
func (m *Member) gossipSeeds() ([]string, error) {
	members, err := m.group.Members()
	if err != nil {
		return nil, err
	}

	seeds := slices.Clone(m.config.Join)
	for _, peer := range members {
		if peer.ID != m.raftID && !slices.Contains(seeds, peer.Address) && len(seeds) < gossip.SeedsMax {
			seeds = append(seeds, peer.Address)
		}
	}
	return seeds, nil
}

// publish publishes this node's state until the node closes. It also records whether the cluster
// has other voters than this node.
func (m *Member) publish() {
	tick := time.NewTicker(publishInterval)
	defer tick.Stop()
	for {
		if err := m.gossip.Publish(m.record()); err != nil {
			m.logger.Warn("this node's state could not be published to the others", "err", err)
		}
		if err := m.noteOthers(); err != nil {
			m.logger.Warn("could not record whether there are other voters", "err", err)
		}
		select {
		case <-tick.C:
		case <-m.stop.Done():
			return
		}
	}
}

// noteOthers records whether the cluster has other voters than this node. The group's option
// Promote records the same before another node becomes a voter.
func (m *Member) noteOthers() error {
	members, err := m.group.Members()
	if err != nil || len(members) == 0 {
		return err
	}
	return m.identity.note(slices.ContainsFunc(members, func(peer raftgroup.Member) bool {
		return peer.Voter && peer.ID != m.raftID
	}))
}

func (m *Member) record() gossip.Record {
	return gossip.Record{
		Addresses:   gossip.Addresses{Raft: m.transport.Addr().String()},
		Build:       api.Version,
		Commands:    gossip.Range{Min: logversion.OldestLog, Max: m.process.NewestVersion},
		MemoryBytes: uint64(m.process.Memory()),
	}
}

// seen returns the address at which gossip sees a node, or an empty text if the node is not alive.
func (m *Member) seen(id string) string {
	if peer, ok := m.gossip.Member(id); ok && peer.State == gossip.StateAlive {
		return peer.Addresses.Raft
	}
	return ""
}

// heard adds to p what gossip reports about the node.
func (m *Member) heard(p *api.Peer) {
	peer, ok := m.gossip.Member(strconv.FormatUint(p.ID, 10))
	if !ok {
		return
	}
	p.State, p.StateSince = peer.State.String(), api.Timestamp(peer.Since.UnixMilli())
	p.MemoryBytes = peer.MemoryBytes
	if p.Version == "" {
		p.Version = peer.Build
	}
}
