package server

import (
	"strconv"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/rest"
)

// alonePeerID is the peer id that a standalone node reports in Qdrant's API.
const alonePeerID = 1

// getCluster describes the cluster in the form of Qdrant's API.
func (s *Server) getCluster(r *request) error {
	c := s.options.Cluster
	if c == nil {
		r.out = append(r.out, `{"status":"disabled"}`...)
		return nil
	}
	peers, err := c.Peers(r.ctx)
	if err != nil {
		return err
	}
	return r.json(rest.ClusterOf(c.Self(), peers))
}

// getCollectionCluster lists the nodes that keep each shard of a collection.
func (s *Server) getCollectionCluster(r *request) error {
	info, err := s.engine.ReachableInfo(r.collection)
	if err != nil {
		return err
	}
	if info.Placement != nil && s.options.Cluster == nil { // the data come from the backup of a cluster
		return s.errNoCluster()
	}
	self, h := uint64(alonePeerID), &health.Cluster{}
	if c := s.options.Cluster; c != nil {
		self = c.Self()
		if h, err = c.Health(r.ctx); err != nil {
			return err
		}
	}
	answer := rest.NewCollectionCluster(self, len(info.ShardPoints))
	for i, points := range info.ShardPoints {
		if info.Placement == nil {
			answer.AddShared(i, points, h.Nodes)
		} else if g := h.Group(info.Placement[i].Shard); g != nil { // nil: it was just dropped or replaced
			answer.AddPlaced(i, points, g)
		}
	}
	if p := info.Resharding; p != nil {
		answer.Resharding = &rest.Resharding{Shards: p.Shards, Points: p.Points}
	}
	return r.json(answer)
}

// updateCollectionCluster moves, adds or drops a replica of a shard, recovers a shard, or changes
// the number of shards.
func (s *Server) updateCollectionCluster(r *request) error {
	placement, err := s.engine.Placement(r.collection)
	switch {
	case err != nil:
		return err
	case s.options.Ledger != nil:
		return s.errNoCluster()
	case s.options.Cluster == nil:
		return vectord.Errorf(vectord.KindUnsupported,
			"this server runs in standalone mode, there is no other node to move shards to")
	case placement == nil:
		return vectord.Errorf(vectord.KindUnsupported, "every node of this cluster has every shard of the collection, there is nothing to move: "+
			"shards are placed if the collection is created with a replication_factor")
	}
	change, err := call(r, rest.ReadShardsChange)
	if err != nil {
		return err
	}
	name := s.engine.ResolveAlias(r.collection)
	switch {
	case change.Reshard != nil:
		return r.done(s.options.Cluster.Reshard(r.ctx, name, *change.Reshard.Shards))
	case change.Recover != nil:
		p, err := rest.ShardOf(placement, *change.Recover.Shard)
		if err != nil {
			return err
		}
		return r.done(s.options.Cluster.RecoverShard(r.ctx, p, change.Recover.AcceptLoss))
	case change.Abort != nil:
		return r.done(s.options.Cluster.AbortResharding(r.ctx, name))
	}
	p, err := change.Move.Of(placement)
	if err != nil {
		return err
	}
	return r.done(s.options.Cluster.MoveShard(r.ctx, name, p))
}

func (s *Server) errNoCluster() error {
	if s.options.Ledger != nil {
		return vectord.Errorf(vectord.KindUnsupported, "this server is a member of a ledger, not of a cluster: see GET /ledger/members")
	}
	return vectord.Errorf(vectord.KindUnsupported, "this server runs in standalone mode, there is no cluster")
}

// listPeers returns the state that each node reports.
func (s *Server) listPeers(r *request) error {
	if s.options.Cluster == nil {
		return s.errNoCluster()
	}
	return r.reply(s.options.Cluster.Peers(r.ctx))
}

// getClusterHealth returns the current copies of every Raft group, and which nodes may stop.
func (s *Server) getClusterHealth(r *request) error {
	if s.options.Cluster == nil {
		return s.errNoCluster()
	}
	return r.reply(s.options.Cluster.Health(r.ctx))
}

// peerID returns the node that the path names, or an error if there is no cluster.
func (r *request) peerID() (uint64, error) {
	if r.server.options.Cluster == nil {
		return 0, r.server.errNoCluster()
	}
	text, err := r.segment("peer")
	if err != nil {
		return 0, err
	}
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, vectord.Errorf(vectord.KindInvalid, "peer_id: expected a number, got %q", vectord.Excerpt(text))
	}
	return id, nil
}

func (s *Server) removePeer(r *request, id uint64) error {
	acceptLoss, err := r.boolParameter("force")
	if err != nil {
		return err
	}
	return r.done(s.options.Cluster.RemovePeer(r.ctx, id, acceptLoss))
}

func (s *Server) abortRemoval(r *request, id uint64) error {
	return r.done(s.options.Cluster.AbortRemoval(r.ctx, id))
}

// transferLeadership makes the node in the body the leader, or any suitable node if the body names
// none.
func (s *Server) transferLeadership(r *request) error {
	if s.options.Cluster == nil {
		return s.errNoCluster()
	}
	leader, err := call(r, optional(rest.ReadOwn[rest.NewLeader]))
	if err != nil {
		return err
	}
	return r.done(s.options.Cluster.TransferLeadership(r.ctx, leader.Node))
}

// listIssues always returns an empty list: problems are in the log and the metrics.
func (s *Server) listIssues(r *request) error {
	r.out = append(r.out, `{"issues":[]}`...)
	return nil
}

func (s *Server) clearIssues(r *request) error {
	return r.done(nil)
}
