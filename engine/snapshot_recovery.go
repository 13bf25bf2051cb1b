package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/snapshot"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/storage"
)

// checkedSnapshot is an archive that was read completely, with the collections to recover from it.
type checkedSnapshot struct {
	name     string // of the collection to replace; empty: restore the whole node
	original string // name of the wanted collection in the snapshot; empty: not known yet
	file     io.ReadSeeker
	head     snapshot.Head

	wanted []catalog.Meta
	count  int    // number of their shards
	bytes  uint64 // size of their rows
}

// recoverFile recovers an archive of size bytes.
func (s *snapshotter) recoverFile(ctx context.Context, name string, file io.ReadSeeker, size int64,
	o api.RecoverOptions) (err error) {
	begin := time.Now()
	name = s.catalog.ResolveAlias(name)
	if err := s.db.admitRecovery(name); err != nil {
		return err
	}
	c := &checkedSnapshot{name: name, original: o.From, file: file}
	if err := c.check(ctx, o.Checksum); err != nil {
		return err
	}
	write := s.db.recoverAlone
	if s.db.followsLeader() {
		write = s.recoverThroughLog
	}
	points, err := write(ctx, c)
	if err != nil {
		return snapshot.NoSpace(err)
	}
	s.logger.Info("snapshot recovered", "collection", name, "collections", len(c.wanted), "bytes", size,
		"points", points, "took", time.Since(begin).String())
	return nil
}

// CheckNodeSnapshot returns an error if a file is not an intact snapshot of a node, or is too old.
// It needs no DB, so a restore can refuse the file before it creates a data directory.
func CheckNodeSnapshot(ctx context.Context, path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()

	c := &checkedSnapshot{file: file}
	return c.check(ctx, "")
}

// wants reports whether to recover a collection of the archive. Unless one is named, the only
// collection of an archive is the wanted one.
func (c *checkedSnapshot) wants(m catalog.Meta) bool {
	return c.name == "" || m.Name == cmp.Or(c.original, c.name) || c.original == "" && !c.head.Node
}

// check reads the whole archive, compares its checksum, and notes the wanted collections.
func (c *checkedSnapshot) check(ctx context.Context, checksum string) error {
	var all []catalog.Meta
	var sizes []uint64
	head, err := snapshot.ReadChecked(ctx, c.file, checksum, visitor(func(m catalog.Meta) error {
		all = append(all, m)
		sizes = append(sizes, 0)
		if err := checkCollectionAge(m); err != nil {
			return err
		}
		return checkRecovered(m)
	}, func(_ int, key, value []byte) error {
		sizes[len(sizes)-1] += uint64(len(key) + len(value))
		return nil
	}))
	if err != nil {
		return err
	}
	c.head = head
	if err := checkVersionAge(head.Version); err != nil {
		return err
	}
	if c.name == "" && !head.Node {
		return api.Errorf(api.KindInvalid,
			"the snapshot contains a single collection, expected the snapshot of a node")
	}
	for i, m := range all {
		if !c.wants(m) {
			continue
		}
		if c.name != "" {
			c.original, m.Name = m.Name, c.name
		}
		c.wanted = append(c.wanted, m)
		c.bytes += sizes[i]
		c.count += len(m.Shards)
	}
	if c.name != "" && len(c.wanted) > 1 {
		return snapshot.Damaged("it has collection `%s` twice", c.name)
	}
	if c.name != "" && len(c.wanted) == 0 {
		return api.Errorf(api.KindNotFound, "the snapshot has no collection `%s`", cmp.Or(c.original, c.name))
	}
	return nil
}

// checkRecovered returns an error for a collection that could not have been created here.
func checkRecovered(m catalog.Meta) error {
	if err := errors.Join(api.CheckCollectionName(m.Name), m.Config.Validate(),
		payload.Check("metadata", m.Config.Metadata)); err != nil {
		return damagedCollection(m.Name, err)
	}
	if _, err := schema.NewShapes().Of(m.Config, m.Numbers); err != nil {
		return damagedCollection(m.Name, err)
	}
	resharded := func(k catalog.Key) bool { return k.Earlier != nil }
	if m.Placement != nil || m.Resharding != nil || slices.ContainsFunc(m.Keys, resharded) {
		return snapshot.Damaged("collection `%s` has its shards elsewhere", m.Name)
	}
	if err := m.CheckKeys(); err != nil {
		return damagedCollection(m.Name, err)
	}
	return nil
}

func damagedCollection(name string, cause error) error {
	return snapshot.Damaged("collection `%.300s`: %v", name, cause)
}

// add adds the rows of the wanted collections to a store. Their shards get the numbers from
// firstShard on, and no row gets a version above versionMax. Payload indexes that are not ready
// will be built from the beginning, so their postings are left out.
func (c *checkedSnapshot) add(ctx context.Context, store *storage.Store, firstShard uint32, versionMax uint64) (err error) {
	if _, err := c.file.Seek(0, io.SeekStart); err != nil {
		return fmt.Errorf("read snapshot: %w", err)
	}
	in := store.NewImport(versionMax)
	defer func() { err = errors.Join(err, in.Close()) }()
	first, next, wanted := 0, 0, false // the latest collection has the new shards from first to next-1
	ready := map[uint16]bool{}         // by number of the collection's payload index
	_, err = snapshot.Read(ctx, c.file, visitor(func(m catalog.Meta) error {
		if wanted = c.wants(m); !wanted {
			return nil
		}
		first, next = next, next+len(m.Shards)
		clear(ready)
		for _, d := range m.Fields {
			ready[d.Number] = d.Ready
		}
		return nil
	}, func(shard int, key, value []byte) error {
		if field, ok := storage.PostingField(key); !wanted || ok && !ready[field] {
			return nil
		}
		if first+shard >= c.count {
			return snapshot.Damaged("it changed while it was read")
		}
		return in.Add(firstShard+uint32(first+shard), key, value)
	}))
	if err != nil {
		return err
	}
	return in.Commit()
}

// admitRecovery implements mainDB. The empty name stands for all collections.
func (db *DB) admitRecovery(name string) error {
	switch c, err := db.catalog.Resolve(name); {
	case db.untrusted:
		return api.Errorf(api.KindUnsupported, "a ledger cannot recover a snapshot")
	case db.replicated && name == "":
		return api.Errorf(api.KindUnsupported, "a cluster recovers one collection at a time")
	case !db.replicated && err == nil:
		if err := c.Undivided("snapshot"); err != nil {
			return err
		}
	}
	return db.budget.Admit()
}

// recovery is the state of recoverAlone.
type recovery struct {
	db *DB
	*checkedSnapshot
	shards []*shard.Shard // loaded shards of the wanted collections
	first  uint32         // number of the first new shard
	// versionMax is the index of the entry that reserved the new shards. All later writes get higher
	// versions.
	versionMax uint64
}

// recoverAlone implements mainDB.
func (db *DB) recoverAlone(ctx context.Context, s *checkedSnapshot) (points int64, err error) {
	r := &recovery{db: db, checkedSnapshot: s}
	if free, ok := db.store.DiskAvailable(); ok && free < r.bytes+snapshot.DiskReserve {
		return 0, api.Errorf(api.KindNoSpace,
			"the snapshot takes up to %d bytes, and %d are left on the disk, of which %d are kept free",
			r.bytes, free, snapshot.DiskReserve)
	}
	if err := r.reserve(ctx); err != nil {
		return 0, err
	}
	if err = r.add(ctx, db.store, r.first, r.versionMax); err == nil {
		err = r.load(ctx)
	}
	if err != nil {
		return 0, errors.Join(err, r.discard())
	}
	for _, s := range r.shards {
		points += int64(s.Size())
	}
	return points, r.replace()
}

// reserve gets numbers for the new shards from the catalog, which never gives a number twice.
func (r *recovery) reserve(ctx context.Context) error {
	result, err := proposeJSON(ctx, r.db.log, catalog.MetaGroup, commands.KindReserveShards, reserveShards{Count: r.count})
	if err != nil {
		return err
	}
	first, ok := result.Value.(uint32)
	if !ok {
		return fmt.Errorf("reserve shards: the log answered with %v", result.Value)
	}
	r.first = first
	next := first
	for i := range r.wanted {
		m := &r.wanted[i]
		m.ID, m.DistributesKeys = 0, false
		for j := range m.Shards {
			m.Shards[j] = catalog.ShardMeta{ID: next, Group: next}
			next++
		}
	}
	r.versionMax = result.Index
	return nil
}

// load checks that the rows of the new shards are consistent and fit the configuration, and loads
// the shards.
func (r *recovery) load(ctx context.Context) error {
	for i := range r.wanted {
		m := &r.wanted[i]
		c, err := r.db.newCollection(*m)
		if err != nil {
			return damagedCollection(m.Name, err)
		}
		r.shards = append(r.shards, c.Shards...)
		for shardIndex, s := range c.Shards {
			if err := shard.Verify(ctx, r.db.store, s.ID, &c.Schema, m.Belongs(shardIndex)); err != nil {
				return err
			}
			if err := s.Load(&c.Schema, nil); err != nil {
				return fmt.Errorf("load a shard of collection %q: %w", m.Name, err)
			}
		}
	}
	return nil
}

// replace proposes the command that gives the collections their new shards. It waits for the
// outcome, however long that takes, because a proposal cannot be withdrawn.
func (r *recovery) replace() error {
	r.db.handover.keep(r.shards)
	body := replaceCollections{Collections: r.wanted}
	if r.name == "" {
		body.Aliases = r.head.Aliases
	}
	command, err := commands.Encode(commands.KindReplaceCollections, body)
	if err != nil {
		return errors.Join(err, r.discard())
	}
	result, err := r.db.log.Propose(context.Background(), catalog.MetaGroup, command)
	switch kind := api.KindOf(err); {
	case err == nil && result.Err == nil:
		return nil
	case err == nil:
		return errors.Join(result.Err, r.discard())
	case kind == api.KindOverloaded, kind == api.KindTooLarge, kind == api.KindClosed:
		return errors.Join(err, r.discard())
	}
	// The log has failed and the process ends. The next start will see whether the command was
	// applied.
	return err
}

// discard frees the new shards, which belong to no collection, and deletes their rows.
func (r *recovery) discard() error {
	for _, s := range r.shards {
		r.db.handover.take(s.ID)
		s.Close()
	}
	return r.db.dropRows(r.first, r.count)
}

// dropRows deletes all rows of shards that belong to no collection. These rows are not part of the
// replicated state, so each replica deletes them on its own, at its next start at the latest.
func (db *DB) dropRows(first uint32, count int) error {
	b := db.store.NewBatch()
	for i := range count {
		b.DropShard(first + uint32(i))
	}
	return b.CommitUnsynced()
}

// reserveShards reserves Count shard numbers and returns the first one.
func (a *Applier) reserveShards(c reserveShards) (value any, refusal, err error) {
	cat := a.db.catalog
	if c.Count < 0 || uint64(cat.Next.Shard)+uint64(c.Count) > math.MaxUint32 {
		return nil, api.Errorf(api.KindUnprocessable, "%d shards are more than there are numbers for", c.Count), nil
	}
	first := cat.Next.Shard
	cat.Next.Shard += uint32(c.Count)
	return first, nil, a.putMeta(catalog.MetaCounters, cat.Next)
}

// replaceCollections adds collections whose rows are already stored, replaces existing ones with
// the same names, and sets aliases. It does everything, or refuses and changes nothing.
func (a *Applier) replaceCollections(c replaceCollections) (value any, refusal, err error) {
	cat := a.db.catalog
	if refusal := cat.CheckReplacement(c.Collections, c.Aliases); refusal != nil {
		return nil, refusal, nil
	}
	for _, m := range c.Collections {
		m.ID = cat.Next.Collection
		cat.Next.Collection++
		col, err := collectionOf(a.db.shapes, m)
		if err != nil {
			return nil, nil, err
		}
		for _, sm := range m.Shards {
			s := a.db.handover.take(sm.ID)
			if s == nil { // this replica has not loaded the shard yet
				s = shard.New(a.db.resources, sm.ID, sm.Group, &col.Schema, 0)
				if err := s.Load(&col.Schema, nil); err != nil {
					return nil, nil, fmt.Errorf("load a shard of collection %q: %w", m.Name, err)
				}
			}
			col.Shards = append(col.Shards, s)
		}
		a.retire(m.Name)
		if err := a.putMeta(catalog.CollectionKey(m.ID), m); err != nil {
			return nil, nil, err
		}
		cat.Replace(col)
		a.changed = append(a.changed, col)
	}
	if err := a.putMeta(catalog.MetaCounters, cat.Next); err != nil {
		return nil, nil, err
	}
	if len(c.Aliases) == 0 {
		return nil, nil, nil
	}
	var set updateAliases
	for _, alias := range c.Aliases {
		set.Actions = append(set.Actions, api.AliasAction{Create: &alias})
	}
	_, refusal, err = a.updateAliases(set)
	if refusal != nil {
		err = fmt.Errorf("aliases that were checked are refused: %w", refusal)
	}
	return nil, nil, err
}

// retire removes the collection that a recovered one replaces from storage, if there is one. Its
// rows stay for retiredFor.
func (a *Applier) retire(name string) {
	old := a.db.catalog.Collections[name]
	if old == nil {
		return
	}
	a.batch.DeleteMeta(catalog.CollectionKey(old.ID))
	a.dropGroups(old)
	a.retired = append(a.retired, old)
}

type reserveShards struct {
	Count int `json:"count"`
}

// replaceCollections replaces collections by new ones from a snapshot. The new collections have no
// ids yet, because Apply assigns them. The rows of their shards are already in storage.
type replaceCollections struct {
	Collections []catalog.Meta `json:"collections"`
	Aliases     []api.Alias    `json:"aliases,omitempty"`
}
