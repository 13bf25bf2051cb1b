package rest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/health"
)

// Cluster is the response to GET /cluster, in the form of Qdrant's API.
type Cluster struct {
	Status string              `json:"status"`
	Self   uint64              `json:"peer_id"`
	Peers  map[string]peerJSON `json:"peers"`
	Raft   raftJSON            `json:"raft_info"`
	Thread struct {
		Status     string `json:"consensus_thread_status"`
		LastUpdate string `json:"last_update"`
	} `json:"consensus_thread_status"`
	Failures map[string]any `json:"message_send_failures"`
}

type peerJSON struct {
	URI string `json:"uri"`
}

type raftJSON struct {
	Term    uint64  `json:"term"`
	Commit  uint64  `json:"commit"`
	Pending int     `json:"pending_operations"`
	Leader  *uint64 `json:"leader"`
	Role    string  `json:"role"`
	Voter   bool    `json:"is_voter"`
}

// ClusterOf describes a cluster, as the node self sees it.
func ClusterOf(self uint64, peers []api.Peer) *Cluster {
	c := &Cluster{Status: "enabled", Self: self, Peers: map[string]peerJSON{}, Raft: raftJSON{Role: "Follower"}}
	c.Thread.Status, c.Thread.LastUpdate = "working", time.Now().UTC().Format(time.RFC3339Nano)
	for _, p := range peers {
		c.Peers[strconv.FormatUint(p.ID, 10)] = peerJSON{"http://" + p.Address}
		if p.Leader {
			c.Raft.Leader = &p.ID
		}
		if p.ID == self {
			c.Raft.Term, c.Raft.Commit, c.Raft.Voter = p.Term, p.Applied, p.Voter
			if p.Leader {
				c.Raft.Role = "Leader"
			}
		}
	}
	return c
}

// CollectionCluster is the response to GET /collections/{name}/cluster.
type CollectionCluster struct {
	Peer      uint64          `json:"peer_id"`
	Shards    int             `json:"shard_count"`
	Local     []localShard    `json:"local_shards"`
	Remote    []remoteShard   `json:"remote_shards"`
	Transfers []shardTransfer `json:"shard_transfers"`
	// Distributed is false if every node keeps all shards.
	Distributed bool `json:"distributed,omitempty"`
	// Resharding is set while the number of shards changes.
	Resharding *Resharding `json:"resharding,omitempty"`

	keys []api.ShardKey // of each shard; nil: there are none
}

// Resharding says how far a change of the number of shards is.
type Resharding struct {
	Shards int `json:"shard_number"` // the new number
	Points int `json:"points_count"` // number of points that the new shards have
}

type localShard struct {
	ID     int           `json:"shard_id"`
	Points int           `json:"points_count"`
	State  string        `json:"state"`
	Key    *api.ShardKey `json:"shard_key,omitempty"`
}

type remoteShard struct {
	ID    int           `json:"shard_id"`
	Peer  uint64        `json:"peer_id"`
	State string        `json:"state"`
	Key   *api.ShardKey `json:"shard_key,omitempty"`
}

// shardTransfer is a replica that is being copied to a node.
type shardTransfer struct {
	ID   int    `json:"shard_id"`
	From uint64 `json:"from"`
	To   uint64 `json:"to"`
	Sync bool   `json:"sync"` // an additional replica, not a move
}

// AlonePeerID is the id of a standalone server.
const AlonePeerID = 1

// Nodes tells the state of a cluster, as one of its nodes sees it.
type Nodes interface {
	Self() uint64
	Health(ctx context.Context) (*health.Cluster, error)
}

// CollectionClusterOf lists the nodes that keep each shard of a collection. nodes is nil for a
// standalone server.
func CollectionClusterOf(ctx context.Context, info *api.CollectionInfo, nodes Nodes) (a *CollectionCluster, err error) {
	a = &CollectionCluster{Peer: AlonePeerID, Shards: len(info.ShardPoints), Local: []localShard{}, Remote: []remoteShard{},
		Transfers: []shardTransfer{}, Distributed: info.Placement != nil, keys: info.ShardKeys}
	h := &health.Cluster{}
	switch {
	case nodes != nil:
		a.Peer = nodes.Self()
		if h, err = nodes.Health(ctx); err != nil {
			return nil, err
		}
	case info.Placement != nil: // the data come from the backup of a cluster
		return nil, api.Errorf(api.KindUnsupported, "this server runs in standalone mode, there is no cluster")
	}
	for i, points := range info.ShardPoints {
		if info.Placement == nil {
			a.addShared(i, points, h.Nodes)
		} else if g := h.Group(info.Placement[i].Shard); g != nil { // nil: it was just dropped or replaced
			a.addDistributed(i, points, g)
		}
	}
	if p := info.Resharding; p != nil {
		a.Resharding = &Resharding{Shards: p.Shards, Points: p.Points}
	}
	return a, nil
}

func (a *CollectionCluster) keyOf(shard int) *api.ShardKey {
	if a.keys == nil {
		return nil
	}
	return &a.keys[shard]
}

// addShared adds a shard that every node keeps.
func (a *CollectionCluster) addShared(shard, points int, nodes []health.Node) {
	a.Local = append(a.Local, localShard{shard, points, "Active", a.keyOf(shard)})
	for _, n := range nodes {
		if n.ID != a.Peer {
			a.Remote = append(a.Remote, remoteShard{shard, n.ID, replicaState(n.State), a.keyOf(shard)})
		}
	}
}

// addDistributed adds a shard that only some nodes keep.
func (a *CollectionCluster) addDistributed(shard, points int, g *health.Group) {
	moves := slices.ContainsFunc(g.Copies, func(c health.Copy) bool { return !c.Planned })
	for _, c := range g.Copies {
		if c.Node == a.Peer {
			a.Local = append(a.Local, localShard{shard, points, replicaState(c.State), a.keyOf(shard)})
		} else {
			a.Remote = append(a.Remote, remoteShard{shard, c.Node, replicaState(c.State), a.keyOf(shard)})
		}
		if !c.Voter && g.Leader != 0 {
			a.Transfers = append(a.Transfers, shardTransfer{shard, g.Leader, c.Node, !moves})
		}
	}
}

// replicaState returns Qdrant's name for the state of a copy.
func replicaState(s health.State) string {
	switch {
	case s == health.Current:
		return "Active"
	case s.Answers():
		return "Recovery"
	}
	return "Dead"
}

// Move adds a replica if only To is set, and removes one if only From is set. If both are set, it
// moves a replica.
type Move struct {
	From *uint64 `json:"from_peer_id,omitempty"`
	To   *uint64 `json:"to_peer_id,omitempty"`
}

// Check returns an error if there is nothing to move.
func (m *Move) Check() error {
	if m.From == nil && m.To == nil {
		return api.Errorf(api.KindInvalid, "expected from_peer_id, to_peer_id or both")
	}
	return nil
}

// ShardMove is a Move for one shard.
type ShardMove struct {
	Move
	Shard *uint32 `json:"shard_id"`
	Peer  *uint64 `json:"peer_id"` // used by drop_replica
}

// ShardsChange is the body of POST /collections/{name}/cluster. If its pointers are nil, it is a
// Move.
type ShardsChange struct {
	Move      ShardMove
	Recover   *ShardRecovery
	Reshard   *api.Reshard
	Abort     *struct{} // ends a change of the number of shards
	CreateKey *api.NewShardKey
	DeleteKey *api.ShardKey
}

// Recovery makes a shard or a team that has lost its majority continue with its best copy.
type Recovery struct {
	AcceptLoss bool `json:"accept_loss"`
}

// ShardRecovery is a Recovery of one shard.
type ShardRecovery struct {
	Recovery
	Shard *uint32 `json:"shard_id"`
}

// reshardJSON is an api.Reshard in which 0 differs from an absent number.
type reshardJSON struct {
	Shards *uint64       `json:"shard_number"`
	Copies *uint64       `json:"replication_factor"`
	Key    *api.ShardKey `json:"shard_key"`
}

func (b *reshardJSON) reshard() (r api.Reshard, err error) {
	if b.Shards == nil && b.Copies == nil {
		return r, missing("reshard.shard_number")
	}
	r.Key = b.Key
	if r.Shards, err = limitOf(b.Shards, 0, "reshard.shard_number"); err == nil {
		r.Copies, err = limitOf(b.Copies, 0, "reshard.replication_factor")
	}
	return r, err
}

// ReadShardsChange reads the body of POST /collections/{name}/cluster.
func ReadShardsChange(body []byte) (c ShardsChange, err error) {
	var b struct {
		Move      *ShardMove       `json:"move_shard"`
		Replicate *ShardMove       `json:"replicate_shard"`
		Drop      *ShardMove       `json:"drop_replica"`
		Recover   *ShardRecovery   `json:"recover_shard"`
		Reshard   *reshardJSON     `json:"reshard"`
		Abort     *struct{}        `json:"abort_resharding"`
		CreateKey *newShardKeyJSON `json:"create_sharding_key"`
		DeleteKey *shardKeyJSON    `json:"drop_sharding_key"`
	}
	if err := decode(body, &b); err != nil {
		return c, err
	}
	needed := func(prefix string, m ShardMove, peers ...*uint64) error {
		if m.Shard == nil {
			return missing(prefix + ".shard_id")
		}
		if slices.Contains(peers, nil) {
			return api.Errorf(api.KindInvalid, "%s: the number of a peer is missing", prefix)
		}
		return nil
	}
	switch {
	case b.Move != nil:
		c.Move = *b.Move
		return c, needed("move_shard", c.Move, c.Move.From, c.Move.To)
	case b.Replicate != nil:
		c.Move = *b.Replicate
		err := needed("replicate_shard", c.Move, c.Move.To)
		c.Move.From = nil // the shard's Raft group chooses the source
		return c, err
	case b.Drop != nil:
		c.Move = ShardMove{Shard: b.Drop.Shard, Move: Move{From: b.Drop.Peer}}
		return c, needed("drop_replica", c.Move, c.Move.From)
	case b.Recover != nil:
		if c.Recover = b.Recover; c.Recover.Shard == nil {
			return c, missing("recover_shard.shard_id")
		}
		return c, nil
	case b.Reshard != nil:
		r, err := b.Reshard.reshard()
		c.Reshard = &r
		return c, err
	case b.CreateKey != nil:
		key, err := b.CreateKey.newKey()
		c.CreateKey = &key
		return c, err
	case b.DeleteKey != nil:
		key, err := b.DeleteKey.key()
		c.DeleteKey = &key
		return c, err
	case b.Abort != nil:
		c.Abort = b.Abort
		return c, nil
	}
	return c, unknownShardsChange(body)
}

// unknownShardsChange returns the error for a body without an operation that this server offers.
func unknownShardsChange(body []byte) error {
	var members map[string]struct{}
	what := "the operation"
	if decode(body, &members) == nil && len(members) > 0 {
		what = api.Excerpt(slices.Min(slices.Collect(maps.Keys(members))))
	}
	return api.Errorf(api.KindUnsupported, "%s: expected one of move_shard, replicate_shard, drop_replica, recover_shard, "+
		"reshard, abort_resharding, create_sharding_key and drop_sharding_key: this server offers no other operation", what)
}

// Of returns the placement of the shard after the move. placement has the current
// placement of each shard of the collection.
func (m ShardMove) Of(placement []api.ShardPlacement) (api.ShardPlacement, error) {
	p, err := ShardOf(placement, *m.Shard)
	if err != nil {
		return p, err
	}
	return m.After(p, fmt.Sprintf("shard %d", *m.Shard))
}

// ShardOf returns the placement of the shard that a request names in its field shard_id.
func ShardOf(placement []api.ShardPlacement, shard uint32) (api.ShardPlacement, error) {
	if int64(shard) >= int64(len(placement)) {
		return api.ShardPlacement{},
			api.Errorf(api.KindNotFound, "shard_id: the collection has %d shards and no shard %d",
				len(placement), shard)
	}
	return placement[shard], nil
}

// After returns the placement that results from applying the move to p. something names the shard
// or team in errors.
func (m Move) After(p api.ShardPlacement, something string) (api.ShardPlacement, error) {
	p.Nodes = slices.Clone(p.Nodes)
	if m.From == nil {
		p.Nodes = append(p.Nodes, *m.To)
		return p, nil
	}
	at := slices.Index(p.Nodes, *m.From)
	switch {
	case at < 0 && m.To == nil && p.Wanted > 0: // drops the copies that are missing
	case at < 0:
		return p, api.Errorf(api.KindNotFound, "peer %d has no copy of %s", *m.From, something)
	case m.To == nil:
		p.Nodes = slices.Delete(p.Nodes, at, at+1)
	default:
		p.Nodes[at] = *m.To
	}
	return p, nil
}

// Teams is the response to GET /teams.
type Teams struct {
	Teams []Team `json:"teams"`
}

// Team describes a team in a response.
type Team struct {
	Name   string     `json:"name"`
	Copies int        `json:"replication_factor"`
	Nodes  []TeamNode `json:"peers"`
}

// TeamNode is a node that keeps a replica of a team.
type TeamNode struct {
	Node   uint64 `json:"peer_id"`
	Voter  bool   `json:"voter"`
	Leader bool   `json:"leader"`
}

// TeamOf describes a team. Its group is nil if the team was just deleted.
func TeamOf(t *api.Team, g *health.Group) Team {
	out := Team{Name: t.Name, Copies: t.Copies()}
	if g != nil {
		for _, c := range g.Copies {
			out.Nodes = append(out.Nodes, TeamNode{Node: c.Node, Voter: c.State == health.Current || c.State == health.Behind,
				Leader: c.Node == g.Leader})
		}
	}
	return out
}

// NewTeam is the body of PUT /teams/{team}.
type NewTeam struct {
	Copies *int `json:"replication_factor"` // nil: the default
}

// Check returns an error unless the number of copies is valid.
func (t *NewTeam) Check() error {
	if t.Copies != nil && *t.Copies < 1 {
		return InBody(OutOfRange("replication_factor", *t.Copies, "1 or larger"))
	}
	return nil
}

// NewLeader is the body of POST /cluster/leader.
type NewLeader struct {
	Node uint64 `json:"peer_id"` // 0: any suitable node
}

// PoolSize is the body of POST /pools/{pool}/scale. 0 leaves a size unchanged.
type PoolSize struct {
	Min int `json:"min_size"`
	Max int `json:"max_size"`
}
