package server

import (
	"context"
	"net"
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/rest"
)

// Cluster is the server's view of the cluster that its node belongs to. Its methods may be called
// concurrently.
type Cluster interface {
	ClusterAdmin
	ClusterStatus
	Forwarder
	Follower
	// ConnectLeader returns a connection that the leader passes to its Server.ServeConn.
	ConnectLeader() (net.Conn, error)
}

// ClusterAdmin describes and changes the members of a cluster and the placement of its shards.
type ClusterAdmin interface {
	// Self returns this node's id.
	Self() uint64
	// Peers returns all nodes, with the state of those that answer within a second.
	Peers(ctx context.Context) ([]api.Peer, error)
	// Health asks all nodes about their copies, and returns the health of the cluster.
	Health(ctx context.Context) (*health.Cluster, error)
	// RemovePeer moves a node's copies away, and then removes the node from the cluster. It refuses
	// if no majority of live nodes would remain. Unless acceptLoss is true, it also refuses if some
	// copies cannot move. The removal continues after ctx has ended.
	RemovePeer(ctx context.Context, id uint64, acceptLoss bool) error
	// AbortRemoval lets a node stay whose copies are moving away.
	AbortRemoval(ctx context.Context, id uint64) error
	// TransferLeadership makes a node the leader, or any suitable node if id is 0.
	TransferLeadership(ctx context.Context, id uint64) error
	// MoveShard moves a shard to the nodes that p names. It fails if the placement's version has
	// changed since p was read.
	MoveShard(ctx context.Context, collection string, p api.ShardPlacement) error
	// RecoverShard makes a shard or a team that has lost its majority continue with its best copy.
	// Unless acceptLoss is set, it fails if that copy may lack acknowledged writes.
	RecoverShard(ctx context.Context, p api.ShardPlacement, acceptLoss bool) error
	// Reshard begins to copy a collection to new, distributed shards.
	Reshard(ctx context.Context, collection string, r api.Reshard) error
	// AbortResharding ends such a change. The number of shards then stays as it is.
	AbortResharding(ctx context.Context, collection string) error
}

// ClusterStatus tells what this node knows about its own state without asking others.
type ClusterStatus interface {
	// Self returns this node's id.
	Self() uint64
	// LastHealth returns the health as of a few seconds ago, or nil right after the start.
	LastHealth() *health.Cluster
	// CaughtUp returns an error while this node is too far behind to answer requests: a new node
	// lacks most data, and a restarted one may briefly lack the latest.
	CaughtUp() error
	// Ready is like CaughtUp, but also returns an error until this node has its copies of shards and
	// teams.
	Ready() error
	// Connected returns a context that ends when this node has been out of touch with a leader for
	// some seconds. It has ended if that is so now.
	Connected() context.Context
	// Steady is like Connected, but ends as soon as the node loses its leader.
	Steady() context.Context
	// Differed reports whether a replica on this node has recently differed from another, and when.
	Differed() (ago time.Duration, recently bool)
}

// clusterAPI serves the routes for the nodes of a cluster and the shards on them.
type clusterAPI struct {
	cluster  ClusterAdmin // nil: standalone
	engine   placements
	inLedger bool // the server is a member of a ledger instead
}

// placements tells where the shards of collections are. See backend.Collections.
type placements interface {
	ReachableInfo(name string) (api.CollectionInfo, error)
	Placement(name string) ([]api.ShardPlacement, error)
	ResolveAlias(name string) string
	CreateShardKey(ctx context.Context, collection string, k api.NewShardKey) error
	DeleteShardKey(ctx context.Context, collection string, key api.ShardKey) error
}

func (a *clusterAPI) routes() []route {
	ofPeer := with(a.peerID)
	return []route{
		{"GET", "/cluster", permissionRead, scopeServer, a.getCluster},
		{"GET", "/cluster/peers", permissionRead, scopeServer, a.listPeers},
		{"GET", "/cluster/health", permissionRead, scopeServer, a.getClusterHealth},
		{"DELETE", "/cluster/peer/{peer}", permissionManage, scopeServer, ofPeer(a.removePeer)},
		{"DELETE", "/cluster/peer/{peer}/removal", permissionManage, scopeServer, ofPeer(a.abortRemoval)},
		{"POST", "/cluster/leader", permissionManage, scopeServer, a.transferLeadership},
		{"GET", "/collections/{name}/cluster", permissionRead, scopeCollection, a.getCollectionCluster},
		{"POST", "/collections/{name}/cluster", permissionManage, scopeCollection, a.updateCollectionCluster},
	}
}

// getCluster describes the cluster in the form of Qdrant's API.
func (a *clusterAPI) getCluster(r *request) error {
	c := a.cluster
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
func (a *clusterAPI) getCollectionCluster(r *request) error {
	info, err := a.engine.ReachableInfo(r.collection)
	if err != nil {
		return err
	}
	return r.reply(rest.CollectionClusterOf(r.ctx, &info, a.cluster))
}

// updateCollectionCluster moves, adds or drops a replica of a shard, recovers a shard, changes the
// number of shards, spreads a collection, or creates or deletes a shard key.
func (a *clusterAPI) updateCollectionCluster(r *request) error {
	placement, err := a.engine.Placement(r.collection)
	if err != nil {
		return err
	}
	change, err := decodeBody(r, rest.ReadShardsChange)
	switch {
	case a.inLedger:
		return a.errNoCluster()
	case err != nil:
		return err
	case change.CreateKey != nil:
		return r.done(a.engine.CreateShardKey(r.ctx, r.collection, *change.CreateKey))
	case change.DeleteKey != nil:
		return r.done(a.engine.DeleteShardKey(r.ctx, r.collection, *change.DeleteKey))
	case a.cluster == nil:
		return api.Errorf(api.KindUnsupported,
			"this server runs in standalone mode, there is no other node to move shards to")
	}
	name := a.engine.ResolveAlias(r.collection)
	switch {
	case change.Reshard != nil:
		return r.done(a.cluster.Reshard(r.ctx, name, *change.Reshard))
	case change.Abort != nil:
		return r.done(a.cluster.AbortResharding(r.ctx, name))
	case placement == nil:
		return api.Errorf(api.KindUnsupported, "every node of this cluster has every shard of the collection, there is nothing to move: "+
			"spread it first, by reshard with a replication_factor")
	case change.Recover != nil:
		p, err := rest.ShardOf(placement, *change.Recover.Shard)
		if err != nil {
			return err
		}
		return r.done(a.cluster.RecoverShard(r.ctx, p, change.Recover.AcceptLoss))
	}
	p, err := change.Move.Of(placement)
	if err != nil {
		return err
	}
	return r.done(a.cluster.MoveShard(r.ctx, name, p))
}

func (a *clusterAPI) errNoCluster() error {
	if a.inLedger {
		return api.Errorf(api.KindUnsupported, "this server is a member of a ledger, not of a cluster: see GET /ledger/members")
	}
	return api.Errorf(api.KindUnsupported, "this server runs in standalone mode, there is no cluster")
}

// listPeers returns the state that each node reports.
func (a *clusterAPI) listPeers(r *request) error {
	if a.cluster == nil {
		return a.errNoCluster()
	}
	return r.reply(a.cluster.Peers(r.ctx))
}

// getClusterHealth returns the current copies of every Raft group, and which nodes may stop.
func (a *clusterAPI) getClusterHealth(r *request) error {
	if a.cluster == nil {
		return a.errNoCluster()
	}
	return r.reply(a.cluster.Health(r.ctx))
}

// peerID returns the node that the path names, or an error if there is no cluster.
func (a *clusterAPI) peerID(r *request) (uint64, error) {
	if a.cluster == nil {
		return 0, &refusal{status: fasthttp.StatusMethodNotAllowed, text: "Bad request: " + a.errNoCluster().Error()}
	}
	text, err := r.params.segment("peer")
	if err != nil {
		return 0, err
	}
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, api.Errorf(api.KindInvalid, "peer_id: expected a number, got %q", api.Excerpt(text))
	}
	return id, nil
}

func (a *clusterAPI) removePeer(r *request, id uint64) error {
	acceptLoss, err := r.params.boolean("force")
	if err != nil {
		return err
	}
	return r.done(a.cluster.RemovePeer(r.ctx, id, acceptLoss))
}

func (a *clusterAPI) abortRemoval(r *request, id uint64) error {
	return r.done(a.cluster.AbortRemoval(r.ctx, id))
}

// transferLeadership makes the node in the body the leader, or any suitable node if the body names
// none.
func (a *clusterAPI) transferLeadership(r *request) error {
	if a.cluster == nil {
		return a.errNoCluster()
	}
	leader, err := decodeBody(r, optional(rest.ReadOwn[rest.NewLeader]))
	if err != nil {
		return err
	}
	return r.done(a.cluster.TransferLeadership(r.ctx, leader.Node))
}
