package engine

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/storage"
)

// load reads the catalog and loads every shard.
func (db *DB) load() error {
	stored, err := db.scanShards()
	if err != nil {
		return err
	}
	aliases := map[string]string{}
	err = db.store.ScanMeta(func(key string, value []byte) error {
		var err error
		switch {
		case key == catalog.MetaCounters:
			err = json.Unmarshal(value, &db.catalog.Next)
		case key == catalog.MetaVersion:
			return db.loadVersion(value)
		case key == catalog.MetaReceiptsSince:
			var since int64
			err = json.Unmarshal(value, &since)
			db.version.receiptsSince.Store(since)
		case key == catalog.MetaTime: // for the owner of the DB
		case key == catalog.MetaLog:
			err = json.Unmarshal(value, &db.logID)
		case strings.HasPrefix(key, catalog.MetaCollectionPrefix):
			err = db.loadCollection(value, stored)
		case strings.HasPrefix(key, catalog.MetaAliasPrefix):
			var m catalog.AliasMeta
			err = json.Unmarshal(value, &m)
			aliases[strings.TrimPrefix(key, catalog.MetaAliasPrefix)] = m.Collection
		case strings.HasPrefix(key, catalog.MetaTeamPrefix):
			err = db.loadTeam(strings.TrimPrefix(key, catalog.MetaTeamPrefix), value)
		case strings.HasPrefix(key, catalog.MetaJoiningPrefix):
			err = db.loadJoining(value)
		case strings.HasPrefix(key, catalog.MetaLeavingPrefix):
			err = db.loadLeaving(value)
		case strings.HasPrefix(key, catalog.MetaSourcePrefix):
			var log uint64
			var s source
			log, s, err = readSource(strings.TrimPrefix(key, catalog.MetaSourcePrefix), value)
			db.sources[log] = s
		case strings.HasPrefix(key, catalog.MetaCopiedPrefix):
			err = db.loadCopied(strings.TrimPrefix(key, catalog.MetaCopiedPrefix), value)
		case strings.HasPrefix(key, catalog.MetaPendingPrefix):
			err = db.loadPending(key, value)
		default:
			err = errors.New("unknown key: a newer vectord wrote it")
		}
		if err != nil {
			return fmt.Errorf("catalog entry %q: %w", key, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	db.catalog.SetAliases(aliases)
	db.pending.publish(nil)
	return db.removeOrphans(stored)
}

// stored lists which shards have data on disk. A node may have very many collections, most of them
// empty. Probing storage for each of them would make the start slow.
type stored struct {
	files   []string            // names of derived files
	filesOf map[uint32][]string // these names by shard
	rows    map[uint32]bool     // shards that have a row
}

// scanShards returns which shards have data on disk. It also sets db.applied.
func (db *DB) scanShards() (*stored, error) {
	s := &stored{rows: map[uint32]bool{}, filesOf: map[uint32][]string{}}
	err := db.store.ScanApplied(func(group uint32, a storage.Applied) error {
		db.applied[group] = a
		return nil
	})
	if err != nil {
		return nil, err
	}
	err = db.store.ShardsWithRows(func(shard uint32) error {
		s.rows[shard] = true
		return nil
	})
	if err != nil {
		return nil, err
	}
	if s.files, err = db.store.ListFiles(); err != nil {
		return nil, err
	}
	for _, name := range s.files {
		if set, ok := vectorindex.SetOfFile(name); ok {
			s.filesOf[set.Shard] = append(s.filesOf[set.Shard], name)
		}
		if id, ok := shard.OfWordFile(name); ok {
			s.filesOf[id] = append(s.filesOf[id], name)
		}
	}
	return s, nil
}

// loadCollection loads a collection from its catalog entry.
func (db *DB) loadCollection(value []byte, stored *stored) error {
	var m struct {
		catalog.Meta
		// These two fields make up most of the entry, and many collections have the same values in
		// them. So db.shapes caches the decoded values.
		Config  json.RawMessage `json:"config"`
		Numbers json.RawMessage `json:"vector_numbers"`
	}
	if err := json.Unmarshal(value, &m); err != nil {
		return err
	}
	shape, err := db.shapes.Decode(m.Config, m.Numbers)
	if err != nil {
		return fmt.Errorf("collection %q: %w", m.Name, err)
	}
	c, err := m.Collection(shape)
	if err != nil {
		return fmt.Errorf("collection %q: %w", m.Name, err)
	}
	for _, sm := range m.Shards {
		c.Shards = append(c.Shards, shard.New(db.resources, sm.ID, sm.Group, &c.Schema, db.applied[sm.Group].Index))
	}
	db.catalog.Put(c)
	for _, s := range c.Shards {
		if !stored.rows[s.ID] && stored.filesOf[s.ID] == nil {
			s.Fields.Follow(c.Fields)
			s.Fields.Release()
			continue
		}
		if err := s.Load(&c.Schema, stored.filesOf[s.ID]); err != nil {
			return fmt.Errorf("load a shard of collection %q: %w", c.Name, err)
		}
		db.catalog.Use(c.ID)
	}
	return nil
}

// collectionOf returns the collection that a catalog entry describes, without its shards.
func collectionOf(shapes *schema.Shapes, m catalog.Meta) (*catalog.Collection, error) {
	shape, err := shapes.Of(m.Config, m.Numbers)
	if err != nil {
		return nil, err
	}
	return m.Collection(shape)
}

// newCollection returns a collection with new shards, which are not loaded yet.
func (db *DB) newCollection(m catalog.Meta) (*catalog.Collection, error) {
	c, err := collectionOf(db.shapes, m)
	if err != nil {
		return nil, err
	}
	for _, sm := range m.Shards {
		c.Shards = append(c.Shards, shard.New(db.resources, sm.ID, sm.Group, &c.Schema, 0))
	}
	return c, nil
}

// removeOrphans removes derived files of dropped shards. It also removes rows of shards that belong
// to no collection. An interrupted snapshot recovery leaves such rows.
func (db *DB) removeOrphans(stored *stored) error {
	for _, name := range db.orphanFiles(stored.files) {
		if err := db.store.RemoveFile(name); err != nil {
			return err
		}
	}
	shards := map[uint32]bool{}
	for _, c := range db.catalog.All() {
		for _, s := range c.Shards {
			shards[s.ID] = true
		}
	}
	for shard := range stored.rows {
		if !shards[shard] {
			if err := db.dropRows(shard, 1); err != nil {
				return err
			}
		}
	}
	return nil
}
