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
	others  SnapshotFiles // of the other nodes; nil: the node is not in a cluster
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
		others: o.OtherSnapshots, backups: o.Backups, gate: newSnapshotGate()}, nil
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

// RecoverSnapshot replaces the collection called name by one from a snapshot or a backup, or
// creates it. Searches find the old points until all new ones are ready. If the file is damaged or
// does not match the checksum, nothing changes.
func (s *snapshotter) RecoverSnapshot(ctx context.Context, name string, source api.SnapshotSource) error {
	if err := errors.Join(api.CheckCollectionName(name), source.Check()); err != nil {
		return err
	}
	location, err := parseLocation(source.Location)
	if err != nil {
		return err
	}
	switch location.Scheme {
	case "file":
		return s.recoverLocation(ctx, name, location, source)
	case "http", "https":
		if s.fetch == nil {
			return api.Errorf(api.KindUnsupported,
				"location: this server fetches no URLs unless its operator allows them by --snapshot-urls")
		}
		body, err := s.fetch(ctx, source.Location, source.APIKey)
		if err != nil {
			return err
		}
		return s.recoverStream(ctx, name, body, source.RecoverOptions)
	}
	return api.Errorf(api.KindInvalid, "location: %.200q has scheme %q, expected file, http or https",
		source.Location, location.Scheme)
}

// recoverLocation recovers from a file in the snapshot directory of this node, or else of another.
func (s *snapshotter) recoverLocation(ctx context.Context, name string, location *url.URL, source api.SnapshotSource) error {
	file, size, err := s.dir.OpenLocation(location)

	// A location is invalid here if another node has its directory at another path.
	if kind := api.KindOf(err); kind == api.KindNotFound || kind == api.KindInvalid {
		content, _, err := s.openElsewhere(SnapshotFile{Location: source.Location}, err)
		if err != nil {
			return err
		}
		return s.recoverStream(ctx, name, content, source.RecoverOptions)
	}
	if err != nil {
		return err
	}

	ctx, end, err := s.gate.enter(ctx)
	if err != nil {
		return errors.Join(err, file.Close())
	}
	defer end()
	return errors.Join(s.recoverAny(ctx, name, file, size, source.RecoverOptions), file.Close())
}

// recoverStream recovers from a file that comes over the network, and closes content.
func (s *snapshotter) recoverStream(ctx context.Context, name string, content io.ReadCloser, o api.RecoverOptions) error {
	recoverIt, err := s.ReceiveSnapshot(ctx, name, content, o)
	closeErr := content.Close() // it was read to the end or is not needed
	if err != nil {
		return errors.Join(err, closeErr)
	}
	return recoverIt(ctx)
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
