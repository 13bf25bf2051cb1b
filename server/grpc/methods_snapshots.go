package grpcserver

import (
	"context"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/vectord/vectord/api"
)

// snapshots implements qdrant.SnapshotsServer. For the engine, a snapshot of the whole node has an
// empty collection name.
type snapshots struct {
	qdrant.UnimplementedSnapshotsServer
	s *Server
}

func snapshotDescription(s *api.Snapshot) *qdrant.SnapshotDescription {
	out := &qdrant.SnapshotDescription{Name: s.Name, CreationTime: timestamppb.New(s.Created), Size: s.Size}
	if s.Checksum != "" {
		out.Checksum = &s.Checksum
	}
	return out
}

// run runs work and returns its error. If wait is false, run starts work in the background, and an
// error appears only in the log.
func (n snapshots) run(ctx context.Context, wait *bool, what string, work func(context.Context) error) error {
	if wait == nil || *wait {
		return work(ctx)
	}
	log := n.s.log.With("collection", callOf(ctx).collection)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), longTimeout)
		defer cancel()
		if err := work(ctx); err != nil {
			log.Error("could not "+what, "error", err)
		}
	}()
	return nil
}

func (n snapshots) create(ctx context.Context, wait *bool) (*qdrant.CreateSnapshotResponse, error) {
	collection := callOf(ctx).collection
	if collection != "" { // check this even if the client does not wait
		if _, err := n.s.engine.CollectionInfo(collection); err != nil {
			return nil, err
		}
	}
	var made api.Snapshot
	err := n.run(ctx, wait, "make a snapshot", func(ctx context.Context) (err error) {
		made, err = n.s.engine.CreateSnapshot(ctx, collection)
		return err
	})
	if wait != nil && !*wait {
		return &qdrant.CreateSnapshotResponse{}, err
	}
	return &qdrant.CreateSnapshotResponse{SnapshotDescription: snapshotDescription(&made)}, err
}

func (n snapshots) list(ctx context.Context) (*qdrant.ListSnapshotsResponse, error) {
	found, err := n.s.engine.Snapshots(callOf(ctx).collection)
	out := &qdrant.ListSnapshotsResponse{}
	for i := range found {
		out.SnapshotDescriptions = append(out.SnapshotDescriptions, snapshotDescription(&found[i]))
	}
	return out, err
}

func (n snapshots) remove(ctx context.Context, name string, wait *bool) (*qdrant.DeleteSnapshotResponse, error) {
	if err := api.CheckSnapshotName(name); err != nil {
		return nil, err
	}
	collection := callOf(ctx).collection
	return &qdrant.DeleteSnapshotResponse{}, n.run(ctx, wait, "delete a snapshot",
		func(context.Context) error { return n.s.engine.DeleteSnapshot(collection, name) })
}

func (n snapshots) Create(ctx context.Context, m *qdrant.CreateSnapshotRequest) (*qdrant.CreateSnapshotResponse, error) {
	more, err := newer[newerCreateSnapshotRequest](m)
	if err != nil {
		return nil, err
	}
	return n.create(ctx, more.Wait)
}

func (n snapshots) List(ctx context.Context, _ *qdrant.ListSnapshotsRequest) (*qdrant.ListSnapshotsResponse, error) {
	return n.list(ctx)
}

func (n snapshots) Delete(ctx context.Context, m *qdrant.DeleteSnapshotRequest) (*qdrant.DeleteSnapshotResponse, error) {
	more, err := newer[newerDeleteSnapshotRequest](m)
	if err != nil {
		return nil, err
	}
	return n.remove(ctx, m.GetSnapshotName(), more.Wait)
}

func (n snapshots) CreateFull(ctx context.Context, m *qdrant.CreateFullSnapshotRequest) (*qdrant.CreateSnapshotResponse, error) {
	more, err := newer[newerCreateFullSnapshotRequest](m)
	if err != nil {
		return nil, err
	}
	return n.create(ctx, more.Wait)
}

func (n snapshots) ListFull(ctx context.Context, _ *qdrant.ListFullSnapshotsRequest) (*qdrant.ListSnapshotsResponse, error) {
	return n.list(ctx)
}

func (n snapshots) DeleteFull(ctx context.Context, m *qdrant.DeleteFullSnapshotRequest) (*qdrant.DeleteSnapshotResponse, error) {
	more, err := newer[newerDeleteFullSnapshotRequest](m)
	if err != nil {
		return nil, err
	}
	return n.remove(ctx, m.GetSnapshotName(), more.Wait)
}
