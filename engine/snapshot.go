package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"os"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/snapshot"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/storage"
)

const (
	// snapshotOperationsMax bounds how many snapshots are created, received and recovered at the same
	// time.
	snapshotOperationsMax = 4
	snapshotRetryAfter    = 5 * time.Second
)

// snapshotter is the part of a Coordinator that creates and recovers snapshots.
//
// A snapshot is created from a frozen state of storage, while writes go on.
//
// To recover a snapshot, it reads and checks the whole file. It adds the rows under the numbers
// of new shards, which belong to no collection, so no search sees them. Then it checks the rows
// again and loads the shards. Finally, a command in the log gives these shards to the collection.
//
// If the node crashes before that command, the old collection remains, and the next start removes
// the rows that belong to no collection. The replaced shards still serve requests that have already
// found them, and are dropped later. A cluster recovers in another way, see staging.go.
type snapshotter struct {
	db      mainDB
	catalog *catalog.Catalog // of db
	fanout  *fanout
	logger  *slog.Logger
	dir     snapshot.Dir
	fetch   func(ctx context.Context, location, apiKey string) (io.ReadCloser, error)
	backups Backups // nil: backups cannot be recovered
	gate    *snapshotGate
}

func newSnapshotter(f *fanout, logger *slog.Logger, o CoordinatorOptions) (*snapshotter, error) {
	dir := snapshot.Dir(o.SnapshotDir)
	if err := dir.Clean(); err != nil {
		return nil, err
	}
	return &snapshotter{db: f.db, catalog: f.catalog, fanout: f, logger: logger, dir: dir, fetch: o.FetchSnapshot,
		backups: o.Backups, gate: newSnapshotGate()}, nil
}

func (s *snapshotter) close() { s.gate.close() }

// snapshotOwner returns the collection that an alias points to. It returns any other name
// unchanged, even if there is no such collection, because the snapshots of a deleted collection
// remain. The empty name stands for the node.
func (s *snapshotter) snapshotOwner(name string) string {
	if c, err := s.catalog.Resolve(name); err == nil {
		return c.Name
	}
	return name
}

// CreateSnapshot writes a consistent snapshot of a collection to a file in the snapshot directory.
// If name is empty, the snapshot contains all collections and aliases of the node. Reads and writes
// go on in the meantime.
func (s *snapshotter) CreateSnapshot(ctx context.Context, name string) (api.Snapshot, error) {
	ctx, end, err := s.gate.enter(ctx)
	if err != nil {
		return api.Snapshot{}, err
	}
	defer end()
	if name != "" {
		c, err := s.catalog.Resolve(name)
		if err != nil {
			return api.Snapshot{}, err
		}
		name = c.Name
	}
	begin := time.Now()
	made, err := retry(ctx, s.fanout, func() (api.Snapshot, error) {
		return s.dir.Create(name, begin, func(w io.Writer) error { return writeArchive(ctx, s.fanout.reader, w, name) })
	})
	if err != nil {
		return api.Snapshot{}, err
	}
	s.logger.Info("snapshot made", "snapshot", made.Name, "bytes", made.Size, "took", time.Since(begin).String())
	return made, nil
}

// Snapshots returns the snapshots of a collection, or of the node if name is empty, ordered by
// name.
func (s *snapshotter) Snapshots(name string) ([]api.Snapshot, error) {
	if name != "" {
		if _, err := s.catalog.Resolve(name); err != nil {
			return nil, err
		}
	}
	return s.dir.List(s.snapshotOwner(name))
}

// OpenSnapshot opens a snapshot of a collection, or of the node if name is empty, and returns its
// size. The caller closes it. It stays readable even if the snapshot is deleted in the meantime.
func (s *snapshotter) OpenSnapshot(name, snapshot string) (io.ReadCloser, int64, error) {
	file, size, err := s.dir.Open(s.snapshotOwner(name), snapshot)
	if err != nil {
		return nil, 0, err // a nil *os.File would become an interface that is not nil
	}
	return file, size, nil
}

// DeleteSnapshot removes a snapshot of a collection, or of the node if name is empty.
func (s *snapshotter) DeleteSnapshot(name, snapshot string) error {
	return s.dir.Remove(s.snapshotOwner(name), snapshot)
}

// RecoverSnapshot replaces the collection called name by one from a snapshot or a backup, or
// creates it. Searches find the old points until all new ones are ready. If the file is damaged or
// does not match the checksum, nothing changes.
func (s *snapshotter) RecoverSnapshot(ctx context.Context, name string, source api.SnapshotSource) error {
	if err := errors.Join(api.CheckCollectionName(name), source.Check()); err != nil {
		return err
	}
	location, err := url.Parse(source.Location)
	if err != nil {
		return api.Errorf(api.KindInvalid, "location: %.200q is not a URL", source.Location)
	}
	switch location.Scheme {
	case "file":
		ctx, end, err := s.gate.enter(ctx)
		if err != nil {
			return err
		}
		defer end()
		file, size, err := s.dir.OpenLocation(location)
		if err != nil {
			return err
		}
		return errors.Join(s.recoverAny(ctx, name, file, size, source.RecoverOptions), file.Close())
	case "http", "https":
		if s.fetch == nil {
			return api.Errorf(api.KindUnsupported,
				"location: this server fetches no URLs unless its operator allows them by --snapshot-urls")
		}
		body, err := s.fetch(ctx, source.Location, source.APIKey)
		if err != nil {
			return err
		}
		recoverIt, err := s.ReceiveSnapshot(ctx, name, body, source.RecoverOptions)
		closeErr := body.Close() // it was read to the end or is not needed
		if err != nil {
			return errors.Join(err, closeErr)
		}
		return recoverIt(ctx)
	}
	return api.Errorf(api.KindInvalid, "location: %.200q has scheme %q, expected file, http or https",
		source.Location, location.Scheme)
}

// ReceiveSnapshot copies a snapshot from content to the snapshot directory. It returns a function
// that recovers the collection from this copy, like RecoverSnapshot, and then removes the copy. The
// caller must call this function exactly once.
func (s *snapshotter) ReceiveSnapshot(ctx context.Context, name string, content io.Reader,
	o api.RecoverOptions) (recoverIt func(context.Context) error, err error) {
	if err := errors.Join(api.CheckCollectionName(name), o.Check()); err != nil {
		return nil, err
	}
	ctx, end, err := s.gate.enter(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	r, err := s.dir.Receive(ctx, content)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (err error) {
		defer func() { err = errors.Join(err, r.Remove()) }()
		ctx, end, err := s.gate.enter(ctx)
		if err != nil {
			return err
		}
		defer end()
		file, size, err := r.Open()
		if err != nil {
			return err
		}
		return errors.Join(s.recoverAny(ctx, name, file, size, o), file.Close())
	}, nil
}

// RestoreNode restores all collections and aliases from a node's snapshot into an empty node, in
// one step.
func (s *snapshotter) RestoreNode(ctx context.Context, path string) (err error) {
	ctx, end, err := s.gate.enter(ctx)
	if err != nil {
		return err
	}
	defer end()
	if n := len(s.catalog.All()); n > 0 {
		return api.Errorf(api.KindExists,
			"the node has %d collections, a node's snapshot is restored into an empty one", n)
	}
	file, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("open snapshot: %w", err)
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	info, err := file.Stat()
	if err != nil {
		return fmt.Errorf("open snapshot: %w", err)
	}
	return s.recoverFile(ctx, "", file, info.Size(), api.RecoverOptions{})
}

// DamagedSnapshots reads all snapshots of collections in a folder, and describes the damage of
// each.
func DamagedSnapshots(ctx context.Context, dir string) ([]string, error) {
	return snapshot.Dir(dir).Damaged(ctx)
}

// DamagedIndexes reads the saved graphs and word indexes of a read-only store, and describes the
// damage of each.
func DamagedIndexes(ctx context.Context, store *storage.Store) ([]string, error) {
	graphs, err := vectorindex.DamagedCheckpoints(ctx, store)
	if err != nil {
		return nil, err
	}
	words, err := shard.DamagedWordFiles(ctx, store)
	return append(graphs, words...), err
}

// snapshotGate limits the running operations on snapshots, and ends them when it closes.
type snapshotGate struct {
	stop    context.Context // ends when the gate closes
	permits chan struct{}   // one element per running operation

	mu      sync.Mutex // held to cancel stop, and to add to running
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func newSnapshotGate() *snapshotGate {
	g := &snapshotGate{permits: make(chan struct{}, snapshotOperationsMax)}
	g.stop, g.cancel = context.WithCancel(context.Background())
	return g
}

// enter begins an operation, unless too many are running. It returns the operation's context and
// the function that ends the operation.
func (g *snapshotGate) enter(ctx context.Context) (context.Context, func(), error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	closed := api.Errorf(api.KindClosed, "the server is shutting down")
	if g.stop.Err() != nil {
		return nil, nil, closed
	}
	select {
	case g.permits <- struct{}{}:
	default:
		return nil, nil, &api.Error{Kind: api.KindOverloaded, RetryAfter: snapshotRetryAfter,
			Text: fmt.Sprintf("more than %d snapshots are being made or recovered", snapshotOperationsMax)}
	}
	g.running.Add(1)
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(g.stop, func() { cancel(closed) })
	return ctx, func() {
		stop()
		cancel(nil)
		<-g.permits
		g.running.Done()
	}, nil
}

// close cancels the running operations and waits for them.
func (g *snapshotGate) close() {
	g.mu.Lock()
	g.cancel()
	g.mu.Unlock()
	g.running.Wait()
}
