package grpcserver

import (
	"context"
	"slices"

	"github.com/qdrant/go-client/qdrant"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/apilevel"
	"github.com/vectord/vectord/internal/rest"
)

// health implements qdrant.QdrantServer.
type health struct {
	qdrant.UnimplementedQdrantServer
	s *Server
}

func (h health) HealthCheck(ctx context.Context, _ *qdrant.HealthCheckRequest) (*qdrant.HealthCheckReply, error) {
	reply := &qdrant.HealthCheckReply{Title: "vectord", Version: apilevel.For(first(ctx, "user-agent"))}
	if commit := h.s.options.Commit; commit != "" {
		reply.Commit = &commit
	}
	return reply, nil
}

// collections implements qdrant.CollectionsServer, except for changes of the cluster setup.
type collections struct {
	qdrant.UnimplementedCollectionsServer
	s *Server
}

func done(ok bool, err error) (*qdrant.CollectionOperationResponse, error) {
	return &qdrant.CollectionOperationResponse{Result: ok}, err
}

func (c collections) List(ctx context.Context, _ *qdrant.ListCollectionsRequest) (*qdrant.ListCollectionsResponse, error) {
	caller := &callOf(ctx).caller
	out := &qdrant.ListCollectionsResponse{}
	for _, name := range c.s.engine.Collections() {
		if caller.Sees(name) {
			out.Collections = append(out.Collections, &qdrant.CollectionDescription{Name: name})
		}
	}
	return out, nil
}

func (c collections) Get(ctx context.Context, _ *qdrant.GetCollectionInfoRequest) (*qdrant.GetCollectionInfoResponse, error) {
	info, err := c.s.engine.CollectionInfo(callOf(ctx).collection)
	if err != nil {
		return nil, err
	}
	result, err := collectionInfo(&info)
	return &qdrant.GetCollectionInfoResponse{Result: result}, err
}

func (c collections) CollectionExists(ctx context.Context, _ *qdrant.CollectionExistsRequest) (*qdrant.CollectionExistsResponse, error) {
	exists := c.s.engine.CollectionExists(callOf(ctx).collection)
	return &qdrant.CollectionExistsResponse{Result: &qdrant.CollectionExists{Exists: exists}}, nil
}

func (c collections) CollectionClusterInfo(ctx context.Context, _ *qdrant.CollectionClusterInfoRequest) (*qdrant.CollectionClusterInfoResponse, error) {
	info, err := c.s.engine.ReachableInfo(callOf(ctx).collection)
	if err != nil {
		return nil, err
	}
	all, err := rest.CollectionClusterOf(ctx, &info, c.s.options.Nodes)
	if err != nil {
		return nil, err
	}
	state := func(name string) qdrant.ReplicaState { return qdrant.ReplicaState(qdrant.ReplicaState_value[name]) }
	out := &qdrant.CollectionClusterInfoResponse{PeerId: all.Peer, ShardCount: uint64(all.Shards)}
	for _, s := range all.Local {
		out.LocalShards = append(out.LocalShards, &qdrant.LocalShardInfo{ShardId: uint32(s.ID), PointsCount: uint64(s.Points),
			State: state(s.State), ShardKey: shardKey(s.Key)})
	}
	for _, s := range all.Remote {
		out.RemoteShards = append(out.RemoteShards, &qdrant.RemoteShardInfo{ShardId: uint32(s.ID), PeerId: s.Peer,
			State: state(s.State), ShardKey: shardKey(s.Key)})
	}
	for _, t := range all.Transfers {
		out.ShardTransfers = append(out.ShardTransfers, &qdrant.ShardTransferInfo{ShardId: uint32(t.ID), From: t.From, To: t.To, Sync: t.Sync})
	}
	return out, nil
}

func (c collections) Create(ctx context.Context, m *qdrant.CreateCollection) (*qdrant.CollectionOperationResponse, error) {
	config, err := configOf(m)
	if err != nil {
		return nil, err
	}
	return done(true, c.s.engine.CreateCollection(ctx, callOf(ctx).collection, config))
}

func (c collections) Update(ctx context.Context, m *qdrant.UpdateCollection) (*qdrant.CollectionOperationResponse, error) {
	update, err := updateOf(m)
	if err != nil {
		return nil, err
	}
	return done(true, c.s.engine.UpdateCollection(ctx, callOf(ctx).collection, update))
}

func (c collections) Delete(ctx context.Context, _ *qdrant.DeleteCollection) (*qdrant.CollectionOperationResponse, error) {
	return done(c.s.engine.DeleteCollection(ctx, callOf(ctx).collection))
}

func (c collections) UpdateAliases(ctx context.Context, m *qdrant.ChangeAliases) (*qdrant.CollectionOperationResponse, error) {
	actions, err := aliasActionsOf(m.GetActions())
	if err != nil {
		return nil, err
	}
	return done(true, c.s.engine.UpdateAliases(ctx, actions))
}

func (c collections) ListAliases(ctx context.Context, _ *qdrant.ListAliasesRequest) (*qdrant.ListAliasesResponse, error) {
	caller := &callOf(ctx).caller
	readable := slices.DeleteFunc(c.s.engine.Aliases(),
		func(a api.Alias) bool { return !caller.Sees(a.Collection) })
	return &qdrant.ListAliasesResponse{Aliases: aliasDescriptions(readable)}, nil
}

func (c collections) ListCollectionAliases(ctx context.Context, _ *qdrant.ListCollectionAliasesRequest) (*qdrant.ListAliasesResponse, error) {
	name := callOf(ctx).collection
	if _, err := c.s.engine.CollectionInfo(name); err != nil {
		return nil, err
	}
	own := slices.DeleteFunc(c.s.engine.Aliases(), func(a api.Alias) bool { return a.Collection != name })
	return &qdrant.ListAliasesResponse{Aliases: aliasDescriptions(own)}, nil
}
