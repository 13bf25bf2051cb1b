package engine

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/snapshot"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/storage"
)

// Archive returns a snapshot of all collections as a stream. The caller closes it.
func (db *DB) Archive(ctx context.Context) (io.ReadCloser, error) {
	ctx, end, err := db.archives.enter(ctx)
	if err != nil {
		return nil, err
	}
	r, w := io.Pipe()
	// CloseWithError never fails.
	giveUp := context.AfterFunc(ctx, func() { _ = w.CloseWithError(context.Cause(ctx)) })
	go func() {
		defer end()
		err := service.Try(db.logger, func() error { return writeArchive(ctx, db.reader, w, "") })
		giveUp()
		_ = w.CloseWithError(err)
	}()
	return r, nil
}

// writeArchive writes a snapshot of the collection called only to w. If that name is empty, the
// snapshot contains all collections and aliases.
func writeArchive(ctx context.Context, r *query.Reader, w io.Writer, only string) (err error) {
	state := r.Store.NewSnapshot()
	defer func() { err = errors.Join(err, state.Close()) }()
	// The frozen state may not be durable yet. Sync it, because a snapshot must not contain
	// anything that a power cut could undo.
	if err := r.Store.Sync(); err != nil {
		return err
	}
	return archiver{state.Reader, func(ctx context.Context, p api.ShardPlacement, v snapshot.Visitor) error {
		client, err := r.ShardClient(p)
		if err != nil {
			return err
		}
		if err = visitShard(ctx, client, v); errors.Is(err, errOtherVectors) {
			return catalog.ErrStale()
		}
		return err
	}}.write(ctx, w, only)
}

// visitShard passes the collection and the rows of a distributed shard to v.
func visitShard(ctx context.Context, client ShardClient, v snapshot.Visitor) error {
	rows, err := client.Archive(ctx)
	if err != nil {
		return err
	}
	_, err = snapshot.Read(ctx, rows, v)
	// KindInvalid means that the client has sent a damaged snapshot. But here the client creates a
	// snapshot, so return another kind.
	if api.KindOf(err) == api.KindInvalid {
		err = api.Refuse(api.KindClosed, api.CodeShardUnavailable, "its rows ended early: %v", err)
	}
	return errors.Join(err, rows.Close())
}

// archiver writes snapshots of the data of a running DB, or of a backup. A snapshot has no pending
// writes: it has the points as they will be when these writes have ended.
type archiver struct {
	state storage.Reader
	// visitDistributed passes the collection and the rows of a distributed shard to the visitor.
	visitDistributed func(context.Context, api.ShardPlacement, snapshot.Visitor) error
}

// write writes a snapshot of one collection to w, or of all if the name is empty.
func (r archiver) write(ctx context.Context, w io.Writer, only string) error {
	last, err := r.state.LastApplied()
	if err != nil {
		return err
	}
	head := snapshot.Head{Node: only == "", Index: last.Index, Time: last.Time}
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
					head.Distributed = append(head.Distributed, m.Name)
				}
			}
		case strings.HasPrefix(key, catalog.MetaAliasPrefix) && only == "":
			var m catalog.AliasMeta
			if err := json.Unmarshal(value, &m); err != nil {
				return fmt.Errorf("catalog entry %q: %w", key, err)
			}
			head.Aliases = append(head.Aliases, api.Alias{Name: strings.TrimPrefix(key, catalog.MetaAliasPrefix),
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
	pending, err := readPending(r.state)
	if err != nil {
		return err
	}
	head.Collections = len(metas)
	a, err := snapshot.NewWriter(w, head)
	if err != nil {
		return err
	}
	for _, meta := range metas {
		if err := r.writeCollection(ctx, a, meta, pending); err != nil {
			return err
		}
	}
	return a.End()
}

func (r archiver) writeCollection(ctx context.Context, a *snapshot.Writer, meta []byte,
	pending map[uint32][]*shard.Pending) error {
	var m catalog.Meta
	if err := json.Unmarshal(meta, &m); err != nil {
		return fmt.Errorf("catalog entry of a collection: %w", err)
	}
	if m.Placement != nil {
		return r.writeDistributed(ctx, a, m)
	}
	if m.Resharding != nil && m.Resharding.Copies > 0 { // the snapshot has nothing of the new shards
		m.Resharding, m.Revision = nil, 0
	}
	if len(pending[m.ID]) > 0 { // exportRows leaves out the postings
		for i := range m.Fields {
			m.Fields[i].Ready = false
		}
	}
	meta, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if err := a.Collection(meta); err != nil {
		return err
	}
	return exportRows(ctx, r.state, &m, pending[m.ID], func(shardIndex int, key, value []byte) error {
		return a.Row(uint32(shardIndex), key, value)
	})
}

// exportRows calls row for the rows of a collection's local shards. If there are pending writes, it
// applies them to the rows, and leaves out the postings.
func exportRows(ctx context.Context, state storage.Reader, m *catalog.Meta, pending []*shard.Pending,
	row func(shardIndex int, key, value []byte) error) error {
	of, err := schemaOf(schema.NewShapes(), m)
	for i := 0; i < len(m.Shards) && err == nil; i++ {
		id, fn := m.Shards[i].ID, func(key, value []byte) error { return row(i, key, value) }
		if len(pending) == 0 {
			err = state.ExportShard(ctx, id, fn)
		} else {
			err = state.ExportEdited(ctx, id, shard.Finished(pending, of, id), fn)
		}
	}
	return err
}

// writeDistributed writes a distributed collection in the form of an ordinary collection, whose
// shards are all on one node. Each shard is copied as of a different moment. The payload indexes
// are built again after a recovery, because each shard's DB numbers them differently.
func (r archiver) writeDistributed(ctx context.Context, a *snapshot.Writer, m catalog.Meta) error {
	placement := m.Placement
	m.Placement, m.Resharding, m.Earlier, m.Switches.Sealed = nil, nil, nil, false
	m.Switches.OfKey = false
	m.Revision, m.Shards = 0, make([]catalog.ShardMeta, len(placement))
	for i := range m.Keys {
		m.Keys[i].Earlier = nil
	}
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
		if err := r.visitDistributed(ctx, p, distributedRows(a, m, i)); err != nil {
			return fmt.Errorf("shard %d of collection `%s`: %w", i, m.Name, err)
		}
	}
	return nil
}

var errOtherVectors = api.Errorf(api.KindConflict, "the names or models of its vectors have changed during the copy")

// distributedRows returns a visitor that writes the rows of a distributed shard as shard i of a
// collection.
func distributedRows(a *snapshot.Writer, m catalog.Meta, i int) snapshot.Visitor {
	return visitor(func(of catalog.Meta) error {
		sameNext := func(a, b api.VectorParams) bool { return reflect.DeepEqual(a.Next, b.Next) }
		if !maps.Equal(of.Numbers, m.Numbers) || !maps.EqualFunc(of.Config.Params.Vectors, m.Config.Params.Vectors, sameNext) {
			return errOtherVectors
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
