package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file creates and deletes shard keys, and divides writes among them. The file keys.go of
// package catalog explains how requests use the shards of a key.

// createShardKey is the command that adds a key with new shards to a collection.
type createShardKey struct {
	Collection uint32       `json:"collection"`
	Key        api.ShardKey `json:"key"`
	Shards     int          `json:"shards"`
	Copies     int          `json:"copies,omitempty"` // as in catalog.Key
	Nodes      [][]uint64   `json:"nodes,omitempty"`  // of each shard, if the collection is distributed or being spread
}

// deleteShardKey is the command that deletes a key with its points.
type deleteShardKey struct {
	Collection uint32       `json:"collection"`
	Key        api.ShardKey `json:"key"`
}

var errShardKeyGone = api.Errorf(api.KindNotFound, "the shard key was deleted while the write waited")

// ShardKeys returns the shard keys of a collection, the oldest first.
func (co *Coordinator) ShardKeys(name string) ([]api.ShardKey, error) {
	col, err := co.catalog.Resolve(name)
	if err != nil || !col.Keyed() {
		return nil, err
	}
	keys := make([]api.ShardKey, len(col.Keys))
	for i := range keys {
		keys[i] = col.Keys[i].Value
	}
	return keys, nil
}

// CreateShardKey adds a key with empty shards to a collection.
func (co *Coordinator) CreateShardKey(ctx context.Context, name string, k api.NewShardKey) error {
	collection, err := retry(ctx, co.fanout, func() (uint32, error) {
		col, err := co.catalog.Resolve(name)
		if err != nil {
			return 0, err
		}
		if err := col.NeedsKeyed(); err != nil {
			return 0, err
		}
		if err := checkNewKey(col, k); err != nil {
			return 0, err
		}
		return col.ID, co.fanout.proposeKey(ctx, col, k)
	})
	if err != nil {
		return err
	}
	return co.fanout.settleKey(ctx, collection, k.Key)
}

// settleKey is settle for the shards of one key. It is no error if another request has deleted the
// key or its collection.
func (f *fanout) settleKey(ctx context.Context, collection uint32, key api.ShardKey) error {
	col := f.catalog.Get(collection)
	if col == nil {
		return nil
	}
	position := col.KeyIndex(key)
	if position < 0 {
		return nil
	}

	view := col.View(position)
	err := f.settleShards(ctx, view)
	if f.catalog.Current(view) == nil {
		return nil
	}
	return err
}

// checkNewKey returns an error if a collection cannot get a key with these settings.
func checkNewKey(col *catalog.Collection, k api.NewShardKey) error {
	if k.Key.Name != "" {
		plain, err := api.NamedShardKey(k.Key.Name)
		if err != nil {
			return err
		}
		if plain != k.Key {
			return api.Errorf(api.KindInvalid, "shard_key: has both a name and a number")
		}
	}
	if k.Shards < 0 || k.Shards > api.MaxShards {
		return api.Errorf(api.KindUnprocessable, "shards_number: value %d invalid, must be from 1 to %d", k.Shards, api.MaxShards)
	}
	config := col.Config
	p := &config.Params
	p.ReplicationFactor = cmp.Or(k.ReplicationFactor, p.ReplicationFactor)
	if err := config.Validate(); err != nil {
		return err
	}
	if !col.Distributed && !col.Spreading() && p.ReplicationFactor != col.Config.Params.ReplicationFactor {
		return api.Errorf(api.KindUnsupported, "replication_factor: every node keeps all of `%s`: "+
			"a shard key can have its own factor only in a distributed collection", col.Name)
	}
	return nil
}

// proposeKey creates a key. For a distributed collection, it chooses the nodes first.
func (f *fanout) proposeKey(ctx context.Context, col *catalog.Collection, k api.NewShardKey) error {
	c := createShardKey{Collection: col.ID, Key: k.Key, Shards: cmp.Or(k.Shards, col.NextShardNumber())}
	if col.Distributed || col.Spreading() {
		if f.shards == nil { // the data come from the backup of a cluster
			return api.Errorf(api.KindUnsupported, "`%s` is distributed, and this server is not in a cluster", col.Name)
		}
		var err error
		c.Copies = k.ReplicationFactor
		factor := col.NextFactor()
		if col.Distributed { // the key keeps its shards, also if a running change is aborted
			factor = max(factor, col.Config.Params.ReplicationFactor)
		}
		if c.Nodes, err = f.shards.Place(col.Name+"/"+k.Key.String(), c.Shards, cmp.Or(c.Copies, factor)); err != nil {
			return err
		}
	}
	return proposeCatalog(ctx, f.db, commands.KindCreateShardKey, c)
}

// DeleteShardKey deletes a key with all its points.
func (co *Coordinator) DeleteShardKey(ctx context.Context, name string, key api.ShardKey) error {
	col, err := co.catalog.Resolve(name)
	if err != nil {
		return err
	}
	if err := col.NeedsKeyed(); err != nil {
		return err
	}
	return co.fanout.retry(ctx, func() error {
		return proposeCatalog(ctx, co.db, commands.KindDeleteShardKey, deleteShardKey{col.ID, key})
	})
}

// createShardKey applies a createShardKey command.
func (a *Applier) createShardKey(c createShardKey) (refusal, err error) {
	col := a.db.catalog.Get(c.Collection)
	if col == nil {
		return errCollectionGone, nil
	}
	switch {
	case col.KeyIndex(c.Key) >= 0:
		refusal = api.Errorf(api.KindInvalid, "Sharding key %s already exists for collection %s", c.Key, col.Name)
	case c.Nodes == nil && (col.Distributed || col.Spreading()): // it was ordinary for the request
		refusal = catalog.ErrStale()
	default:
		refusal = cmp.Or(changeable(col, false), checkKeyedShards(col, c.Shards), a.refuseLeaving(nil, c.Nodes...))
	}
	if refusal != nil {
		return refusal, nil
	}
	changed := *col
	a.addShards(&changed, c.Shards, c.Nodes)
	key := catalog.Key{Value: c.Key, Copies: c.Copies}
	changed.Keys = catalog.AppendKey(col.Keys, key, c.Shards)
	if col.Spreading() {
		r := col.Resharding
		changed.Resharding = r.WithMap(catalog.ShardMap{Placement: slices.Concat(r.Shards, a.newPlacements(c.Nodes)),
			Keys: catalog.AppendKey(r.Keys, key, c.Shards)})
	}
	for _, s := range changed.Shards[len(col.Shards):] {
		s.Fields.Follow(changed.Fields)
		s.Fields.Release()
	}
	return nil, errors.Join(a.putChanged(&changed), a.putMeta(catalog.MetaCounters, a.db.catalog.Next))
}

// checkKeyedShards returns an error if the keys of a collection have too many shards with so many
// more, whether its running resharding ends or is aborted.
func checkKeyedShards(col *catalog.Collection, more int) error {
	const advice = "let small tenants share a key, and tell them apart by a tenant field"
	present, distributed := col.Width()+more, 0
	if col.Distributed {
		distributed = present
	}
	if col.Resharding != nil {
		distributed = max(distributed, col.NextWidth()+more)
	}
	switch {
	case distributed > api.MaxDistributedKeyedShards:
		return api.Errorf(api.KindInvalid, "the shard keys of `%s` would have %d distributed shards, at most %d are accepted, "+
			"because each is a Raft group with a database: %s", col.Name, distributed, api.MaxDistributedKeyedShards, advice)
	case present > api.MaxKeyedShards:
		return api.Errorf(api.KindInvalid, "the shard keys of `%s` would have %d shards, at most %d are accepted: %s",
			col.Name, present, api.MaxKeyedShards, advice)
	}
	return nil
}

// deleteShardKey applies a deleteShardKey command. The rows stay for retiredFor, because running
// reads of all keys may still use them.
func (a *Applier) deleteShardKey(c deleteShardKey) (refusal, err error) {
	col := a.db.catalog.Get(c.Collection)
	if col == nil {
		return errCollectionGone, nil
	}
	position := col.KeyIndex(c.Key)
	if position < 0 {
		return api.Errorf(api.KindInvalid, "Sharding key %s does not exist for collection %s", api.Excerpt(c.Key.String()), col.Name), nil
	}
	if refusal := changeable(col, false); refusal != nil {
		return refusal, nil
	}
	deleted := col.View(position)
	a.dropGroups(deleted)
	a.retired = append(a.retired, deleted)
	rest := *col
	rest.ShardMap = col.WithoutKey(c.Key)
	if deleted.OwnResharding() == nil {
		return nil, a.putChanged(&rest)
	}
	rest.Resharding = col.Resharding.WithMap(col.Resharding.Map().WithoutKey(c.Key))
	return nil, a.putResharding(&rest)
}

// keyedPart is a part of a write to a collection with shard keys: consecutive operations for one
// key. It does not keep the key's view, because the checks may record a model in the collection.
type keyedPart struct {
	key        api.ShardKey
	first, end int  // the operations from first to end-1
	shared     bool // other parts have the same operation
}

// byShardKey divides a write by its shard keys, and returns the view of all these keys. There are
// no parts if the collection has no shard keys.
func byShardKey(col *catalog.Collection, ops []api.Operation) (view *catalog.Collection, parts []keyedPart, err error) {
	var keys []api.ShardKey
	for i := range ops {
		selector := ops[i].ShardKeys
		if selector == nil && col.Keyed() && col.Tenant != "" {
			selector = &api.ShardSelector{Keys: []api.ShardKey{col.Keys[0].Value}}
		}
		if selector == nil {
			if col.Keyed() {
				return nil, nil, api.Errorf(api.KindInvalid, "Shard key not specified: every write to `%s` needs a shard_key", col.Name)
			}
			continue
		}
		if view, err = col.Select(selector); err != nil {
			return nil, nil, err
		}
		for _, k := range view.Keys {
			shared := len(view.Keys) > 1
			if last := len(parts) - 1; last >= 0 && parts[last].key == k.Value && !parts[last].shared && !shared {
				parts[last].end++
				continue
			}
			if parts = append(parts, keyedPart{k.Value, i, i + 1, shared}); len(parts) > api.MaxKeyedShards {
				return nil, nil, api.Errorf(api.KindUnprocessable,
					"shard_key: one request may change from key to key at most %d times", api.MaxKeyedShards)
			}
			keys = append(keys, k.Value)
		}
	}
	if len(parts) == 0 {
		return col, nil, nil
	}
	view, err = col.Select(&api.ShardSelector{Keys: keys})
	return view, parts, err
}

// forEachKey returns the operations of a write, each once for each of its keys.
func forEachKey(ops []api.Operation, parts []keyedPart) (all []api.Operation) {
	if len(parts) <= 1 {
		return ops
	}
	for _, part := range parts {
		all = append(all, ops[part.first:part.end]...)
	}
	return all
}

// writeParts applies the parts of a checked write one after the other. refusal is as for
// acceptWrite. A part follows a pending write at once. So a crash or a backup can separate two keys
// only for the time of one command, and not for as long as the write is pending.
func (co *Coordinator) writeParts(ctx context.Context, col *catalog.Collection, parts []keyedPart, ops []api.Operation,
	o api.WriteOptions, hash uint64, refusal error) ([]api.UpdateResult, error) {
	sending := ctx
	if len(parts) > 1 && commands.Filtered(ops) {
		var cancel context.CancelFunc
		sending, cancel = reqctx.Linger(ctx)
		defer cancel()
	}
	var accepted, running []acceptedPart
	for i, part := range parts {
		view, err := col.Select(&api.ShardSelector{Keys: []api.ShardKey{part.key}})
		if err != nil {
			return nil, err
		}
		own, refused := slices.Clone(ops[part.first:part.end]), refusal
		if slices.ContainsFunc(own, needsPoints) { // earlier parts may be deleting the points
			if running, err = awaitParts(ctx, running); err != nil {
				return nil, err
			}
		}
		if part.shared {
			if refused == nil && (i == 0 || parts[i-1].first != part.first) {
				refused = co.checkExistenceInKeys(sending, col, parts[i:], &own[0])
			}
			own = cloned(own) // a write changes vectors in place
		}
		for j := range own {
			own[j].ShardKeys = nil // the DB of a distributed shard knows no keys
		}
		r := writeRequest{key: o.IdempotencyKey, fingerprint: hash}
		if r.key != "" && i > 0 { // a shard may get several parts
			r.key = "part " + partKey(i, r.key)
		}
		var a acceptedPart
		accept := func(view *catalog.Collection) (err error) {
			a.write = co.fanout.writeTo(view, r)
			a.results, err = acceptWrite(sending, a.write, co.reader.Models, view, own, o, refused)
			return err
		}
		if i == 0 || catalog.IsStale(refused) {
			err = accept(view)
		} else { // if the whole request began again, the earlier keys would apply their parts twice
			err = co.fanout.retryInKey(sending, view, accept)
		}
		if err != nil {
			return nil, err
		}
		accepted, running = append(accepted, a), append(running, a)
	}
	results := make([]api.UpdateResult, len(ops))
	for i, a := range accepted {
		if err := a.write.Finish(ctx, a.results, !o.NoWait); err != nil {
			return nil, err
		}
		if first := parts[i].first; !results[first].Pending || a.results[0].Pending {
			copy(results[first:], a.results)
		}
	}
	return results, nil
}

// acceptedPart is a part of a write that may still be pending.
type acceptedPart struct {
	write   collectionWrite
	results []api.UpdateResult
}

// awaitParts waits for parts until ctx ends, and returns the pending ones.
func awaitParts(ctx context.Context, parts []acceptedPart) ([]acceptedPart, error) {
	for ; len(parts) > 0; parts = parts[1:] {
		if err := parts[0].write.Finish(ctx, parts[0].results, true); api.CodeOf(err) == api.CodeWritePending {
			break
		} else if err != nil {
			return nil, err
		}
	}
	return parts, nil
}

// checkExistenceInKeys calls checkExistence for all keys of the first part's operation, so that no
// key applies an operation that a later one refuses.
func (co *Coordinator) checkExistenceInKeys(ctx context.Context, col *catalog.Collection, parts []keyedPart, op *api.Operation) error {
	for i := 0; i < len(parts) && parts[i].first == parts[0].first; i++ {
		view, err := col.Select(&api.ShardSelector{Keys: []api.ShardKey{parts[i].key}})
		if err != nil {
			return err
		}
		err = co.fanout.retryInKey(ctx, view, func(view *catalog.Collection) error { return checkExistence(ctx, co.reader.Of(view), op) })
		if err != nil {
			return fmt.Errorf("%w (shard key %s)", err, parts[i].key)
		}
	}
	return nil
}

// retryInKey is retry for a step of a checked write. fn gets the present state of one key's view.
func (f *fanout) retryInKey(ctx context.Context, view *catalog.Collection, fn func(*catalog.Collection) error) error {
	return f.retry(ctx, func() error {
		now := f.catalog.Current(view)
		if now == nil {
			return errShardKeyGone
		}
		if len(now.Switches.Names) == len(view.Switches.Names) {
			return fn(now)
		}
		// Only the old view makes the shards refuse vectors of the former model.
		if err := fn(view); !catalog.IsStale(err) {
			return err
		}
		return errModelChanged
	})
}
