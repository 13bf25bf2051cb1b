package engine

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/shard"
	"github.com/vectord/vectord/engine/snapshot"
	"github.com/vectord/vectord/storage"
)

const (
	// snapshotOperationsMax bounds how many snapshots are created, received and recovered at the same
	// time.
	snapshotOperationsMax = 4
	snapshotRetryAfter    = 5 * time.Second
	// retiredFor is how long a replaced collection stays readable for requests that have already found
	// it. It is longer than any request may last. Afterwards the rows are deleted.
	retiredFor = 45 * time.Second
)

// snapshots is the part of a DB that creates and recovers snapshots.
//
// A snapshot is created from a frozen state of storage, while writes go on.
//
// To recover a snapshot, the DB reads and checks the whole file. It adds the rows under the numbers
// of new shards, which belong to no collection, so no search sees them. Then it checks the rows
// again and loads the shards. Finally, a command in the log gives these shards to the collection.
//
// If the node crashes before that command, the old collection remains, and the next start removes
// the rows that belong to no collection. The replaced shards still serve requests that have already
// found them, and are dropped later. A cluster recovers in another way, see staging.go.
type snapshots struct {
	dir     snapshot.Dir
	fetch   func(ctx context.Context, location, apiKey string) (io.ReadCloser, error)
	backups Backups       // nil: backups cannot be recovered
	places  chan struct{} // one element per running operation
	// unrenewed says since when the leader has seen no renewal of a staged collection: name ->
	// time.Time. It is not part of the replicated state.
	unrenewed sync.Map

	mu       sync.Mutex // guards the fields below
	closed   bool
	running  sync.WaitGroup          // running operations; none is added after closed is set
	imported map[uint32]*shard.Shard // loaded shards that will be given to a collection
	retired  []retiredCollection
}

type retiredCollection struct {
	*catalog.Collection
	since time.Time
}

// beginSnapshot begins an operation on snapshots, unless too many are running. It returns the
// operation's context and the function that ends the operation.
func (db *DB) beginSnapshot(ctx context.Context) (context.Context, func(), error) {
	s := &db.snapshots
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, nil, vectord.Errorf(vectord.KindClosed, "the server is shutting down")
	}
	select {
	case s.places <- struct{}{}:
	default:
		return nil, nil, &vectord.Error{Kind: vectord.KindOverloaded, RetryAfter: snapshotRetryAfter,
			Text: fmt.Sprintf("more than %d snapshots are being made or recovered", snapshotOperationsMax)}
	}
	s.running.Add(1)
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(db.stop,
		func() { cancel(vectord.Errorf(vectord.KindClosed, "the server is shutting down")) })
	return ctx, func() {
		stop()
		cancel(nil)
		<-s.places
		s.running.Done()
	}, nil
}

// closeSnapshots waits for the operations, whose contexts must have ended, and frees the retired
// collections.
func (db *DB) closeSnapshots() {
	s := &db.snapshots
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.running.Wait()
	for _, r := range s.retired {
		for _, shard := range r.Shards {
			shard.Close()
		}
	}
}

// snapshotOwner returns the collection that an alias points to. It returns any other name
// unchanged, even if there is no such collection, because the snapshots of a deleted collection
// remain. The empty name stands for the node.
func (db *DB) snapshotOwner(name string) string {
	if c, err := db.catalog.Resolve(name); err == nil {
		return c.Name
	}
	return name
}

// CreateSnapshot writes a consistent snapshot of a collection to a file in the snapshot directory.
// If name is empty, the snapshot contains all collections and aliases of the node. Reads and writes
// go on in the meantime.
func (db *DB) CreateSnapshot(ctx context.Context, name string) (vectord.Snapshot, error) {
	ctx, end, err := db.beginSnapshot(ctx)
	if err != nil {
		return vectord.Snapshot{}, err
	}
	defer end()
	if name != "" {
		c, err := db.catalog.Resolve(name)
		if err != nil {
			return vectord.Snapshot{}, err
		}
		name = c.Name
	}
	begin := time.Now()
	if err := db.awaitBeforeSnapshot(ctx, name); err != nil {
		return vectord.Snapshot{}, err
	}
	s, err := steadily(ctx, db, func() (vectord.Snapshot, error) {
		return db.snapshots.dir.Create(name, begin, func(w io.Writer) error { return db.writeArchive(ctx, w, name) })
	})
	if err != nil {
		return vectord.Snapshot{}, err
	}
	db.logger.Info("snapshot made", "snapshot", s.Name, "bytes", s.Size, "took", time.Since(begin).String())
	return s, nil
}

// awaitBeforeSnapshot waits for the pending writes of a collection, or of all if name is empty. A
// snapshot has no pending writes, so they would stay half applied after a recovery.
func (db *DB) awaitBeforeSnapshot(ctx context.Context, name string) error {
	for _, col := range db.catalog.All() {
		if name != "" && col.Name != name || col.Placement == nil && len(db.pending.of(col.ID)) == 0 {
			continue
		}
		if err := db.writeTo(col, "", 0).Await(ctx, 0); vectord.CodeOf(err) == vectord.CodeWritePending && ctx.Err() != nil {
			return vectord.Errorf(vectord.KindTimeout, "the snapshot has waited for pending writes of `%s`: %v", col.Name, ctx.Err())
		}
	}
	return nil // other errors end the snapshot when it reads the collection
}

// Archive returns a snapshot of all collections as a stream. The caller closes it.
func (db *DB) Archive(ctx context.Context) (io.ReadCloser, error) {
	ctx, end, err := db.beginSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	r, w := io.Pipe()
	// CloseWithError never fails.
	giveUp := context.AfterFunc(ctx, func() { _ = w.CloseWithError(context.Cause(ctx)) })
	go func() {
		defer end()
		err := db.writeArchive(ctx, w, "")
		giveUp()
		_ = w.CloseWithError(err)
	}()
	return r, nil
}

// writeArchive writes a snapshot to w. The last parameter names the collection to include. If it is
// empty, the snapshot contains all collections and aliases.
func (db *DB) writeArchive(ctx context.Context, w io.Writer, only string) (err error) {
	state := db.store.NewSnapshot()
	defer func() { err = errors.Join(err, state.Close()) }()
	// The frozen state may not be durable yet. Sync it, because a snapshot must not contain
	// anything that a power cut could undo.
	if err := db.store.Sync(); err != nil {
		return err
	}
	return archiver{state.Reader, db.visitPlaced}.write(ctx, w, only)
}

// visitPlaced passes the collection and the rows of a placed shard to v.
func (db *DB) visitPlaced(ctx context.Context, p vectord.ShardPlacement, v snapshot.Visitor) error {
	shard, err := db.reader.PlacedShard(p)
	if err != nil {
		return err
	}
	rows, err := shard.Archive(ctx)
	if err != nil {
		return err
	}
	_, err = snapshot.Read(ctx, rows, v)
	// KindInvalid means that the client has sent a damaged snapshot. But here the client creates a
	// snapshot, so return another kind.
	if vectord.KindOf(err) == vectord.KindInvalid {
		err = vectord.Refuse(vectord.KindClosed, vectord.CodeShardUnavailable, "its rows ended early: %v", err)
	}
	return errors.Join(err, rows.Close())
}

// archiver writes snapshots of the data of a running DB, or of a backup.
type archiver struct {
	state storage.Reader
	// visitPlaced passes the collection and the rows of a placed shard to the visitor.
	visitPlaced func(context.Context, vectord.ShardPlacement, snapshot.Visitor) error
}

// write writes a snapshot of one collection to w, or of all if the name is empty.
func (r archiver) write(ctx context.Context, w io.Writer, only string) error {
	last, err := r.state.LastApplied()
	if err != nil {
		return err
	}
	head := snapshot.Head{Node: only == "", Index: last.Index, Time: last.Time, Placed: []string{}}
	var metas [][]byte
	err = r.state.ScanMeta(func(key string, value []byte) error {
		switch {
		case strings.HasPrefix(key, catalog.MetaCollectionPrefix):
			var m struct {
				Name      string          `json:"name"`
				Placement json.RawMessage `json:"placement"`
			}
			if err := json.Unmarshal(value, &m); err != nil {
				return fmt.Errorf("catalog entry %q: %w", key, err)
			}
			if only == "" && !catalog.IsStaged(m.Name) || m.Name == only {
				metas = append(metas, bytes.Clone(value))
				if m.Placement != nil {
					head.Placed = append(head.Placed, m.Name)
				}
			}
		case strings.HasPrefix(key, catalog.MetaAliasPrefix) && only == "":
			var m catalog.AliasMeta
			if err := json.Unmarshal(value, &m); err != nil {
				return fmt.Errorf("catalog entry %q: %w", key, err)
			}
			head.Aliases = append(head.Aliases, vectord.Alias{Name: strings.TrimPrefix(key, catalog.MetaAliasPrefix),
				Collection: m.Collection})
		case key == catalog.MetaVersion:
			return json.Unmarshal(value, &head.Version)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if only != "" && len(metas) == 0 {
		return catalog.NoCollection(only) // just deleted
	}
	head.Collections = len(metas)
	a, err := snapshot.NewWriter(w, head)
	if err != nil {
		return err
	}
	for _, meta := range metas {
		if err := r.writeCollection(ctx, a, meta); err != nil {
			return err
		}
	}
	return a.End()
}

func (r archiver) writeCollection(ctx context.Context, a *snapshot.Writer, meta []byte) error {
	var m catalog.Meta
	if err := json.Unmarshal(meta, &m); err != nil {
		return fmt.Errorf("catalog entry of a collection: %w", err)
	}
	if m.Placement != nil {
		return r.writePlaced(ctx, a, m)
	}
	if err := a.Collection(meta); err != nil {
		return err
	}
	for i, s := range m.Shards {
		err := r.state.ExportShard(ctx, s.ID, func(key, value []byte) error { return a.Row(uint32(i), key, value) })
		if err != nil {
			return err
		}
	}
	return nil
}

// writePlaced writes a placed collection in the form of an ordinary collection, whose shards are
// all on one node. Each shard is copied as of a different moment. The payload indexes are built
// again after a recovery, because each shard's DB numbers them differently.
func (r archiver) writePlaced(ctx context.Context, a *snapshot.Writer, m catalog.Meta) error {
	placement := m.Placement
	m.Placement, m.Resharding, m.Earlier = nil, nil, nil
	m.Revision, m.Shards = 0, make([]catalog.ShardMeta, len(placement))
	for i := range m.Fields {
		m.Fields[i].Ready = false
	}
	meta, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if err := a.Collection(meta); err != nil {
		return err
	}
	for i, p := range placement {
		if err := r.visitPlaced(ctx, p, placedRows(a, m, i)); err != nil {
			return fmt.Errorf("shard %d of collection `%s`: %w", i, m.Name, err)
		}
	}
	return nil
}

// placedRows returns a visitor that writes the rows of a placed shard as shard i of a collection.
func placedRows(a *snapshot.Writer, m catalog.Meta, i int) snapshot.Visitor {
	return visitor(func(of catalog.Meta) error {
		if !maps.Equal(of.Numbers, m.Numbers) {
			return vectord.Errorf(vectord.KindConflict, "the names of its vectors have changed since the snapshot was begun")
		}
		return nil
	}, func(_ int, key, value []byte) error {
		if _, ok := storage.PostingField(key); ok {
			return nil
		}
		return a.Row(uint32(i), key, value)
	})
}

// visitor returns a snapshot.Visitor that decodes the catalog entries of collections.
func visitor(collection func(catalog.Meta) error, row func(shard int, key, value []byte) error) snapshot.Visitor {
	read := 0
	return snapshot.Visitor{Row: row, Collection: func(meta []byte) (shards int, err error) {
		read++
		var m catalog.Meta
		if err := json.Unmarshal(meta, &m); err != nil {
			return 0, snapshot.Damaged("collection %d: %v", read, err)
		}
		return len(m.Shards), collection(m)
	}}
}

// Snapshots returns the snapshots of a collection, or of the node if name is empty, ordered by
// name.
func (db *DB) Snapshots(name string) ([]vectord.Snapshot, error) {
	if name != "" {
		if _, err := db.catalog.Resolve(name); err != nil {
			return nil, err
		}
	}
	return db.snapshots.dir.List(db.snapshotOwner(name))
}

// OpenSnapshot opens a snapshot of a collection, or of the node if name is empty, and returns its
// size. The caller closes it. It stays readable even if the snapshot is deleted in the meantime.
func (db *DB) OpenSnapshot(name, snapshot string) (io.ReadCloser, int64, error) {
	file, size, err := db.snapshots.dir.Open(db.snapshotOwner(name), snapshot)
	if err != nil {
		return nil, 0, err // a nil *os.File would become an interface that is not nil
	}
	return file, size, nil
}

// DeleteSnapshot removes a snapshot of a collection, or of the node if name is empty.
func (db *DB) DeleteSnapshot(name, snapshot string) error {
	return db.snapshots.dir.Remove(db.snapshotOwner(name), snapshot)
}

// RecoverSnapshot replaces the collection called name by one from a snapshot or a backup, or
// creates it. If the file contains all collections of a node, RecoverSnapshot takes the one with
// the same name. If it contains a single collection, that collection may have any name. Searches
// find the old points until all new ones are ready. If the file is damaged or does not match the
// checksum, nothing changes.
func (db *DB) RecoverSnapshot(ctx context.Context, name string, source vectord.SnapshotSource) error {
	if err := errors.Join(vectord.CheckCollectionName(name), vectord.CheckSnapshotChecksum(source.Checksum)); err != nil {
		return err
	}
	location, err := url.Parse(source.Location)
	if err != nil {
		return vectord.Errorf(vectord.KindInvalid, "location: %.200q is not a URL", source.Location)
	}
	switch location.Scheme {
	case "file":
		ctx, end, err := db.beginSnapshot(ctx)
		if err != nil {
			return err
		}
		defer end()
		file, size, err := db.snapshots.dir.OpenLocation(location)
		if err != nil {
			return err
		}
		return errors.Join(db.recoverAny(ctx, name, file, size, source.Checksum), file.Close())
	case "http", "https":
		if db.snapshots.fetch == nil {
			return vectord.Errorf(vectord.KindUnsupported,
				"location: this server fetches no URLs unless its operator allows them")
		}
		body, err := db.snapshots.fetch(ctx, source.Location, source.APIKey)
		if err != nil {
			return err
		}
		recoverIt, err := db.ReceiveSnapshot(ctx, name, body, source.Checksum)
		closeErr := body.Close() // it was read to the end or is not needed
		if err != nil {
			return errors.Join(err, closeErr)
		}
		return recoverIt(ctx)
	}
	return vectord.Errorf(vectord.KindInvalid, "location: %.200q has scheme %q, expected file, http or https",
		source.Location, location.Scheme)
}

// ReceiveSnapshot copies a snapshot from content to the snapshot directory. It returns a function
// that recovers the collection from this copy, like RecoverSnapshot, and then removes the copy. The
// caller must call this function exactly once.
func (db *DB) ReceiveSnapshot(ctx context.Context, name string, content io.Reader,
	checksum string) (recoverIt func(context.Context) error, err error) {
	if err := errors.Join(vectord.CheckCollectionName(name), vectord.CheckSnapshotChecksum(checksum)); err != nil {
		return nil, err
	}
	ctx, end, err := db.beginSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	r, err := db.snapshots.dir.Receive(ctx, content)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (err error) {
		defer func() { err = errors.Join(err, r.Remove()) }()
		ctx, end, err := db.beginSnapshot(ctx)
		if err != nil {
			return err
		}
		defer end()
		file, size, err := r.Open()
		if err != nil {
			return err
		}
		return errors.Join(db.recoverAny(ctx, name, file, size, checksum), file.Close())
	}, nil
}

// RestoreNode restores all collections and aliases from a node's snapshot into an empty node, in
// one step.
func (db *DB) RestoreNode(ctx context.Context, path string) (err error) {
	ctx, end, err := db.beginSnapshot(ctx)
	if err != nil {
		return err
	}
	defer end()
	if n := len(db.catalog.All()); n > 0 {
		return vectord.Errorf(vectord.KindExists,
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
	return db.recoverFile(ctx, "", file, info.Size(), "")
}

// keep stores loaded shards in s.imported until Apply gives them to their collection.
func (s *snapshots) keep(shards []*shard.Shard) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, shard := range shards {
		s.imported[shard.ID] = shard
	}
}

func (s *snapshots) forget(shards []*shard.Shard) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, shard := range shards {
		delete(s.imported, shard.ID)
	}
}

// take returns a shard from s.imported and removes it there. It returns nil if the shard is not
// there.
func (s *snapshots) take(id uint32) *shard.Shard {
	s.mu.Lock()
	defer s.mu.Unlock()
	shard := s.imported[id]
	delete(s.imported, id)
	return shard
}

// retire keeps a replaced collection for requests that have already found it.
func (db *DB) retire(c *catalog.Collection) {
	for _, s := range c.Shards {
		for _, x := range s.Indexes() {
			x.Stop() // stops the background work; searches continue
		}
	}
	db.snapshots.mu.Lock()
	defer db.snapshots.mu.Unlock()
	db.snapshots.retired = append(db.snapshots.retired, retiredCollection{c, time.Now()})
}

// releaseRetired drops the collections that have been retired long enough.
func (db *DB) releaseRetired(now time.Time) error {
	s := &db.snapshots
	s.mu.Lock()
	var due []*catalog.Collection
	for len(s.retired) > 0 && now.Sub(s.retired[0].since) >= retiredFor {
		due = append(due, s.retired[0].Collection)
		s.retired = s.retired[1:]
	}
	s.mu.Unlock()
	for _, c := range due {
		for _, shard := range c.Shards {
			if err := db.dropRows(shard.ID, 1); err != nil {
				return err
			}
		}
		db.release(c)
	}
	return nil
}

// eachRetired calls fn for each shard of the retired collections.
func (db *DB) eachRetired(fn func(*shard.Shard)) {
	db.snapshots.mu.Lock()
	retired := slices.Clone(db.snapshots.retired)
	db.snapshots.mu.Unlock()
	for _, c := range retired {
		for _, s := range c.Shards {
			fn(s)
		}
	}
}
