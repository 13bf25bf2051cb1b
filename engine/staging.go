package engine

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/storage"
)

// A cluster cannot import the rows of a snapshot, because they would bypass the log. The node that
// has the snapshot recovers it in these steps:
//
//  1. It imports the rows into a scratch store and verifies them. So a damaged snapshot never
//     reaches the log.
//  2. It creates a staged collection, which clients can neither see nor name, and writes the points
//     to it in commands of bounded size.
//  3. One command gives the staged collection its final name, and drops the collection that had it.
//
// After a failure the node deletes the staged collection. But the node may also crash or lose its
// network. So it renews the staged collection regularly, and the leader deletes it when the
// renewals end.

const (
	// renewInterval is the time between two renewals of a staged collection. The leader deletes the
	// collection if it sees none for abandonedAfter.
	renewInterval  = 10 * time.Second
	abandonedAfter = time.Minute
	// stalledAfter is how long a recovery repeats a write that is refused for overload or for lack
	// of a leader. stalledBackoff is the time between the attempts.
	stalledAfter   = 5 * time.Minute
	stalledBackoff = 100 * time.Millisecond
)

// stepStaged is the command that renews or publishes a staged collection.
type stepStaged struct {
	Name    string `json:"name"`
	Publish bool   `json:"publish,omitempty"`
}

// recoverThroughLog recovers the wanted collection in a cluster, and returns its number of points.
func (s *snapshotter) recoverThroughLog(ctx context.Context, c *checkedSnapshot) (points int64, err error) {
	// All nodes must be able to read the points and the settings.
	if err := requireVersion(s.db.Version(), c.head.Version); err != nil {
		return 0, err
	}
	dir, remove, err := s.dir.Scratch(c.bytes)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, remove()) }()
	store, err := s.openScratch(filepath.Join(dir, "rows"), false)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	sources, err := c.unpack(ctx, store)
	if err != nil {
		return 0, err
	}
	staged := &staging{db: s.db, catalog: s.catalog, fanout: s.fanout, name: catalog.StagedName(c.name, rand.Text())}
	if err := staged.run(ctx, c.config(s.catalog), &c.wanted[0], sources); err != nil {
		if err := staged.discard(s.gate.stop, err); err != nil {
			return 0, err
		}
	}
	return staged.points, nil
}

// unpack imports the rows of the wanted collection into an empty store, and verifies them.
func (c *checkedSnapshot) unpack(ctx context.Context, store *storage.Store) ([]reshard.Source, error) {
	if err := c.add(ctx, store, 0, 0); err != nil {
		return nil, err
	}
	col, err := collectionOf(schema.NewShapes(), c.wanted[0])
	if err != nil {
		return nil, damagedCollection(c.name, err)
	}
	sources := make([]reshard.Source, c.count)
	for i := range sources {
		sources[i] = reshard.Source{Reader: store.Reader, Schema: &col.Schema, Shard: uint32(i)}
		if err := shard.Verify(ctx, store, uint32(i), &col.Schema, c.wanted[0].Belongs(i)); err != nil {
			return nil, err
		}
	}
	return sources, nil
}

// config returns the configuration with which a cluster recovers the wanted collection. An existing
// collection keeps its distribution, because the snapshot may be older than a resharding, or come
// from another cluster.
func (c *checkedSnapshot) config(present *catalog.Catalog) api.CollectionConfig {
	config := c.wanted[0].Config
	p := &config.Params
	switch old, err := present.Resolve(c.name); {
	case err != nil:
		p.Distributed = slices.Contains(c.head.Distributed, c.original) || c.wanted[0].DistributesKeys
	default:
		of := &old.Config.Params
		p.Distributed, p.ShardNumber = old.Distributed, of.ShardNumber
		p.ReplicationFactor, p.WriteConsistencyFactor = of.ReplicationFactor, of.WriteConsistencyFactor
	}
	return config
}

// staging fills one staged collection.
type staging struct {
	db         mainDB
	catalog    *catalog.Catalog // of db
	fanout     *fanout
	name       string              // of the staged collection
	collection *catalog.Collection // nil until it is created; may be the view of a shard key
	batches    []logentry.Copied   // the last one that each distributed shard has got; Step counts them
	points     int64               // written so far
	publishing bool                // the command that publishes the collection may be in the log
}

// run creates the collection, writes the points of the sources to it, and publishes it.
func (s *staging) run(ctx context.Context, config api.CollectionConfig, m *catalog.Meta,
	sources []reshard.Source) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer cancel(nil)
	if err := s.create(ctx, config, m); err != nil {
		return err
	}
	renewing.Go(func() { cancel(service.Try(nil, func() error { return s.renew(ctx) })) })
	if err := s.fill(ctx, m.Keys, sources); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	s.publishing = true
	return proposeCatalog(ctx, s.db, commands.KindStepStaged, stepStaged{Name: s.name, Publish: true})
}

// create creates the collection with its payload indexes.
func (s *staging) create(ctx context.Context, config api.CollectionConfig, m *catalog.Meta) (err error) {
	if err := s.fanout.proposeCollection(ctx, s.name, config); err != nil {
		return err
	}
	for _, f := range m.Fields {
		c := newCreateField(s.name, f.Name, f.Schema)
		if err := proposeCatalog(ctx, s.db, commands.KindCreateField, c); err != nil {
			return err
		}
	}
	s.collection, err = s.catalog.Resolve(s.name)
	return err
}

// fill creates the shard keys, if there are any, and copies all sources.
func (s *staging) fill(ctx context.Context, keys []catalog.Key, sources []reshard.Source) error {
	if !s.collection.Keyed() {
		return s.copyAll(ctx, s.collection, sources)
	}

	for _, k := range keys { // first all of them, so that their groups start at the same time
		key := api.NewShardKey{Key: k.Value, Shards: k.Width(), ReplicationFactor: k.Copies}
		if err := s.fanout.proposeKey(ctx, s.collection, key); err != nil {
			return err
		}
	}
	col := s.catalog.Get(s.collection.ID)
	if col == nil {
		return errCollectionGone
	}

	for _, k := range keys {
		view, err := col.Select(&api.ShardSelector{Keys: []api.ShardKey{k.Value}})
		if err != nil {
			return err
		}
		if err := s.copyAll(ctx, view, sources[k.First:k.End]); err != nil {
			return err
		}
	}
	return nil
}

// copyAll writes the points of sources to the collection, or to the view of one of its shard keys.
func (s *staging) copyAll(ctx context.Context, to *catalog.Collection, sources []reshard.Source) error {
	s.collection, s.batches = to, make([]logentry.Copied, len(to.Placement))
	if err := s.persist(ctx, func() error { return s.fanout.settleShards(ctx, to) }); err != nil {
		return err
	}
	for i := range sources {
		if err := s.copy(ctx, &sources[i]); err != nil {
			return err
		}
	}
	return nil
}

// renew renews the collection until ctx ends, or the leader must have given it up.
func (s *staging) renew(ctx context.Context) error {
	for renewed := time.Now(); ; {
		if service.Sleep(ctx, renewInterval) != nil {
			return nil
		}
		attempt, cancel := context.WithTimeout(ctx, renewInterval)
		err := proposeCatalog(attempt, s.db, commands.KindStepStaged, stepStaged{Name: s.name})
		cancel()
		if err == nil {
			renewed = time.Now()
		} else if time.Since(renewed) > abandonedAfter {
			return api.Errorf(api.KindTimeout, "the recovery has lost contact with the cluster: %v", err)
		}
	}
}

// copy writes all points of a source to the collection.
func (s *staging) copy(ctx context.Context, source *reshard.Source) error {
	for at, more := []byte(nil), true; more; {
		content, next, err := source.Rows(at)
		if err == nil && len(content.Points) > 0 {
			err = s.write(ctx, content.Operations())
		}
		if err != nil {
			return err
		}
		s.points += int64(len(content.Points))
		at, more = next, content.Full()
	}
	return nil
}

// write stores points as they are. It skips the limits for clients, and does not normalize vectors
// again, which could change their last bits.
func (s *staging) write(ctx context.Context, ops []api.Operation) error {
	db, col := s.db, s.collection
	if !col.Distributed {
		return s.persist(ctx, func() error {
			if err := db.admitWrite(ctx, col, ops); err != nil {
				return err
			}
			_, err := s.fanout.writeTo(col, writeRequest{}).Commit(ctx, memories.Changes{Steps: [][]api.Operation{ops}})
			return err
		})
	}
	errs := make([]error, len(col.Placement))
	var sent service.WaitGroup
	for shardIndex, part := range col.Divided(ops) {
		if len(part) > 0 {
			sent.Go(func() { errs[shardIndex] = s.send(ctx, shardIndex, part) })
		}
	}
	sent.Wait()
	return cmp.Or(errs...)
}

// send writes to a distributed shard. It uses a migration batch, which has its effect once however
// often it arrives. So a late copy cannot overwrite what clients write after the recovery.
func (s *staging) send(ctx context.Context, shardIndex int, ops []api.Operation) error {
	to, err := s.fanout.reader.ShardClient(s.collection.Placement[shardIndex])
	if err != nil {
		return err
	}
	before := s.batches[shardIndex]
	p := logentry.MigrationBatch{After: before.Last, Copied: logentry.Copied{Last: reshard.NewID(), Step: before.Step + 1},
		Operations: ops}
	s.batches[shardIndex] = p.Copied
	return s.persist(ctx, func() error {
		for {
			got, err := to.Take(ctx, p)
			switch {
			case err != nil || got.Last == p.Copied.Last:
				return err
			case got.Step != p.Copied.Step:
				return api.Errorf(api.KindConflict, "shard %d has lost points during the recovery", shardIndex)
			}
			p.After = got.Last // an earlier attempt has stored a part of the migration batch
		}
	})
}

// persist calls fn until it succeeds, fails for a lasting reason, or has failed for stalledAfter.
func (s *staging) persist(ctx context.Context, fn func() error) error {
	for begun := time.Now(); ; {
		err := fn()
		kind := api.KindOf(err)
		passing := kind == api.KindOverloaded || kind == api.KindTimeout || kind == api.KindClosed
		if err == nil || !passing || time.Since(begun) > stalledAfter {
			return err
		}
		if service.Sleep(ctx, stalledBackoff) != nil {
			return context.Cause(ctx)
		}
	}
}

// discard deletes the staged collection after a failure, and returns the error for the client. That
// is nil if the collection was published in spite of the failure.
func (s *staging) discard(ctx context.Context, cause error) error {
	ctx, cancel := context.WithTimeout(ctx, renewInterval)
	defer cancel()
	// If this fails, the leader does it later.
	err := proposeCatalog(ctx, s.db, commands.KindDeleteCollection, deleteCollection{Name: s.name})
	switch {
	case s.publishing && err != nil:
		return cause // it says that the outcome is unknown
	case s.publishing && s.catalog.Get(s.collection.ID) != nil:
		return nil
	}
	return api.Refuse(api.KindOf(cause), api.CodeOf(cause),
		"the recovery has failed, and has changed nothing: %v", cause)
}

// stepStaged applies a stepStaged command.
func (a *Applier) stepStaged(c stepStaged) (refusal, err error) {
	cat := a.db.catalog
	staged := cat.Collections[c.Name]
	if staged == nil || !catalog.IsStaged(c.Name) {
		return api.Errorf(api.KindConflict, "the cluster has given up the recovery"), nil
	}
	a.db.janitor.renewed(c.Name)
	if !c.Publish {
		return nil, nil
	}
	col := *staged
	col.Name = catalog.FinalName(c.Name)
	if refusal := cat.CheckReplacement([]catalog.Meta{{Name: col.Name}}, nil); refusal != nil {
		return refusal, nil
	}
	a.retire(col.Name)
	if err := a.putCollection(&col); err != nil {
		return nil, err
	}
	for _, alias := range cat.Remove(staged) {
		a.batch.DeleteMeta(catalog.AliasKey(alias))
	}
	cat.Replace(&col)
	return nil, nil
}

// stagingJanitor deletes the staged collections that nobody renews.
type stagingJanitor struct {
	catalog *catalog.Catalog
	log     *proposer
	logger  *slog.Logger
	// unrenewed says since when the leader has seen no renewal of a staged collection: name ->
	// time.Time. It is not part of the replicated state.
	unrenewed sync.Map
}

// Run looks for abandoned collections until ctx ends. Only the leader runs it.
func (j *stagingJanitor) Run(ctx context.Context) {
	j.unrenewed.Clear() // without a leader, nobody could renew them
	for range service.Ticks(ctx, maintenanceInterval) {
		j.dropAbandoned(ctx, time.Now())
	}
}

func (j *stagingJanitor) renewed(name string) { j.unrenewed.Delete(name) }

func (j *stagingJanitor) dropAbandoned(ctx context.Context, now time.Time) {
	staged := j.catalog.Staged()
	if len(staged) == 0 {
		j.unrenewed.Clear()
	}
	for _, name := range staged {
		if since, _ := j.unrenewed.LoadOrStore(name, now); now.Sub(since.(time.Time)) < abandonedAfter {
			continue
		}
		j.unrenewed.Delete(name) // if the deletion fails, it is tried again after abandonedAfter
		err := proposeCatalog(ctx, j.log, commands.KindDeleteCollection, deleteCollection{Name: name})
		j.logger.Warn("deleting the points of a recovery that was cut short",
			"collection", catalog.FinalName(name), "error", err)
	}
}

// openScratch opens a store that the node can do without: its failures do not end the process.
func (s *snapshotter) openScratch(dir string, readOnly bool) (*storage.Store, error) {
	const bytes = 8 << 20 // of its cache, and of a memtable
	store, err := storage.Open(storage.Options{Dir: dir, ReadOnly: readOnly, CacheBytes: bytes, MemTableBytes: bytes,
		Logger: s.logger, Fatal: func(error) {}}) // the store's methods return the error too
	if err != nil {
		return nil, fmt.Errorf("temporary data of the recovery: %w", err)
	}
	return store, nil
}
