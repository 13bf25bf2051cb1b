package grpcserver

import (
	"context"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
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
func (s snapshots) run(ctx context.Context, wait *bool, what string, work func(context.Context) error) error {
	if wait == nil || *wait {
		return work(ctx)
	}
	log := s.s.log.With("collection", callOf(ctx).collection)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), longTimeout)
		defer cancel()
		if err := service.Try(log, func() error { return work(ctx) }); err != nil {
			log.Error("could not "+what, "error", err)
		}
	}()
	return nil
}

func (s snapshots) create(ctx context.Context, wait *bool) (*qdrant.CreateSnapshotResponse, error) {
	collection := callOf(ctx).collection
	if collection != "" { // check this even if the client does not wait
		if _, err := s.s.engine.CollectionInfo(collection); err != nil {
			return nil, err
		}
	}
	var made api.Snapshot
	err := s.run(ctx, wait, "make a snapshot", func(ctx context.Context) (err error) {
		made, err = s.s.engine.CreateSnapshot(ctx, collection)
		return err
	})
	if wait != nil && !*wait {
		return &qdrant.CreateSnapshotResponse{}, err
	}
	return &qdrant.CreateSnapshotResponse{SnapshotDescription: snapshotDescription(&made)}, err
}

func (s snapshots) list(ctx context.Context) (*qdrant.ListSnapshotsResponse, error) {
	found, err := s.s.engine.Snapshots(callOf(ctx).collection)
	out := &qdrant.ListSnapshotsResponse{}
	for i := range found {
		out.SnapshotDescriptions = append(out.SnapshotDescriptions, snapshotDescription(&found[i]))
	}
	return out, err
}

func (s snapshots) remove(ctx context.Context, name string, wait *bool) (*qdrant.DeleteSnapshotResponse, error) {
	if err := api.CheckSnapshotName(name); err != nil {
		return nil, err
	}
	collection := callOf(ctx).collection
	return &qdrant.DeleteSnapshotResponse{}, s.run(ctx, wait, "delete a snapshot",
		func(context.Context) error { return s.s.engine.DeleteSnapshot(collection, name) })
}

func (s snapshots) Create(ctx context.Context, m *qdrant.CreateSnapshotRequest) (*qdrant.CreateSnapshotResponse, error) {
	more, err := newer[newerCreateSnapshotRequest](m)
	if err != nil {
		return nil, err
	}
	return s.create(ctx, more.Wait)
}

func (s snapshots) List(ctx context.Context, _ *qdrant.ListSnapshotsRequest) (*qdrant.ListSnapshotsResponse, error) {
	return s.list(ctx)
}

func (s snapshots) Delete(ctx context.Context, m *qdrant.DeleteSnapshotRequest) (*qdrant.DeleteSnapshotResponse, error) {
	more, err := newer[newerDeleteSnapshotRequest](m)
	if err != nil {
		return nil, err
	}
	return s.remove(ctx, m.GetSnapshotName(), more.Wait)
}

func (s snapshots) CreateFull(ctx context.Context, m *qdrant.CreateFullSnapshotRequest) (*qdrant.CreateSnapshotResponse, error) {
	more, err := newer[newerCreateFullSnapshotRequest](m)
	if err != nil {
		return nil, err
	}
	return s.create(ctx, more.Wait)
}

func (s snapshots) ListFull(ctx context.Context, _ *qdrant.ListFullSnapshotsRequest) (*qdrant.ListSnapshotsResponse, error) {
	return s.list(ctx)
}

func (s snapshots) DeleteFull(ctx context.Context, m *qdrant.DeleteFullSnapshotRequest) (*qdrant.DeleteSnapshotResponse, error) {
	more, err := newer[newerDeleteFullSnapshotRequest](m)
	if err != nil {
		return nil, err
	}
	return s.remove(ctx, m.GetSnapshotName(), more.Wait)
}
