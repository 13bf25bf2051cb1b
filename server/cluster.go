package server

import (
	"strconv"

	"github.com/vectord/vectord"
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
	self := uint64(alonePeerID)
	var peers []vectord.Peer
	if c := s.options.Cluster; c != nil {
		self = c.Self()
		if peers, err = c.Peers(r.ctx); err != nil {
			return err
		}
	}
	answer := rest.NewCollectionCluster(self, len(info.ShardPoints))
	for i, points := range info.ShardPoints {
		if info.Placement == nil {
			answer.AddShared(i, points, peers)
			continue
		}
		p := info.Placement[i]
		replicas, err := s.options.Cluster.Replicas(r.ctx, p)
		if replicas, err = orPlanned(replicas, err, p.Nodes); err != nil {
			return err
		}
		answer.AddPlaced(i, points, len(p.Nodes), replicas, peers)
	}
	if p := info.Resharding; p != nil {
		answer.Resharding = &rest.Resharding{Shards: p.Shards, Points: p.Points}
	}
	return r.json(answer)
}

// orPlanned returns replicas and err unchanged, with one exception: if err says that no replica of
// the shard or team answers, it returns a replica for each of the planned nodes, and no error.
func orPlanned(replicas []vectord.Replica, err error, nodes []uint64) ([]vectord.Replica, error) {
	if vectord.CodeOf(err) != vectord.CodeShardUnavailable {
		return replicas, err
	}
	for _, node := range nodes {
		replicas = append(replicas, vectord.Replica{Node: node})
	}
	return replicas, nil
}

// updateCollectionCluster moves, adds or drops a replica of a shard, or changes the number of
// shards.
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

func (s *Server) removePeer(r *request) error {
	if s.options.Cluster == nil {
		return s.errNoCluster()
	}
	text, err := r.segment("peer")
	if err != nil {
		return err
	}
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return vectord.Errorf(vectord.KindInvalid, "peer_id: expected a number, got %q", vectord.Excerpt(text))
	}
	return r.done(s.options.Cluster.RemovePeer(r.ctx, id))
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
