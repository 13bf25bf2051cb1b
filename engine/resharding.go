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
	"github.com/vectord/vectord/internal/service"
)

// The number of shards of a distributed collection changes in these steps:
//
//  1. The catalog gets new shards, which are still empty. The present shards stay in use, and begin
//     to record which points change.
//  2. The leader of each present shard copies its points to the new ones, and then the changes
//     (copying.go). This takes nearly all the time.
//  3. When only the latest changes are missing, the present shards are sealed: they refuse all
//     requests with catalog.ErrStale, and copy the rest. The nodes that have sent the requests
//     wait.
//  4. The catalog replaces the present shards by the new ones, and the requests are sent to these.
//
// Each step is one command in the cluster's log. If step 3 takes too long, the shards are opened
// again, and step 3 begins anew later. Package node/internal/cluster decides when to take the
// steps. An ordinary collection is spread over the cluster in the same steps (see spreading.go).

// Resharding describes a running change of the number of a collection's shards.
type Resharding = catalog.Resharding

// reshardCollection is the command that begins a resharding, or the spreading of a collection.
type reshardCollection struct {
	Collection string     `json:"collection"`
	Nodes      [][]uint64 `json:"nodes"` // the nodes of each new shard
	// catalog.Resharding explains the other fields.
	Factor      int           `json:"factor,omitempty"`
	Keys        []catalog.Key `json:"shard_keys,omitempty"`
	ShardNumber int           `json:"shard_number,omitempty"`
}

// stepResharding is the command for the next step of a resharding.
type stepResharding struct {
	Collection string           `json:"collection"`
	Change     uint32           `json:"change,omitempty"` // catalog.Resharding.ID; 0: any
	Step       uint32           `json:"step"`             // the step that must be the present one; 0: any
	Action     ReshardingAction `json:"action"`
}

// ReshardingAction is what a step of a resharding does.
type ReshardingAction string

// The actions. Their values are part of the log's format.
const (
	SealShards    ReshardingAction = "seal"    // the present shards refuse requests
	OpenShards    ReshardingAction = "open"    // the present shards accept requests again
	ReplaceShards ReshardingAction = "replace" // the new shards replace the sealed ones
	AbortCopies   ReshardingAction = "abort"   // the new shards are removed
)

// Reshard begins to copy a collection to new shards, which then replace the present ones. An
// ordinary collection becomes a distributed one. Reads and writes continue. Reshard does nothing if
// the collection has the wanted shards or is getting them, so clients may repeat it.
func (co *Coordinator) Reshard(ctx context.Context, name string, r api.Reshard) error {
	return co.fanout.retry(ctx, func() error {
		col, err := co.catalog.Resolve(name)
		if err != nil {
			return err
		}

		wanted := col.Config
		wanted.Params.ShardNumber = cmp.Or(r.Shards, wanted.Params.ShardNumber)
		wanted.Params.ReplicationFactor = cmp.Or(r.Copies, wanted.Params.ReplicationFactor)
		if err := wanted.Validate(); err != nil {
			return err
		}
		if willHaveShards(col, r) {
			return nil
		}
		if err := co.fanout.checkReshard(col, r); err != nil {
			return err
		}

		command, copies := planResharding(col, &col.Config.Params, r)
		command.Nodes, err = co.fanout.place(col, command.Keys, copies)
		if err != nil {
			return err
		}

		kind := commands.KindSpread
		if col.Distributed {
			kind = commands.KindReshard
		}
		err = proposeCatalog(ctx, co.db, kind, command)
		if err != nil && api.KindOf(err) == api.KindConflict && co.catalog.Get(col.ID) != col {
			return catalog.ErrStale() // another request was faster, and may have asked for the same
		}
		return err
	})
}

// willHaveShards reports whether a collection has the shards that a request asks for, once a
// running change has ended. The numbers of the request must be valid.
func willHaveShards(col *catalog.Collection, r api.Reshard) bool {
	next := col
	params := col.Config.Params // a copy, because next shares its settings with the catalog
	if col.Resharding != nil {
		next = col.Resharded(0)
		params.ShardNumber = col.NextShardNumber()
		params.ReplicationFactor = col.NextFactor()
	}

	if !next.Distributed {
		return false
	}
	if r.Key != nil && next.KeyIndex(*r.Key) < 0 {
		return false
	}

	command, copies := planResharding(next, &params, r)
	return len(copies) == 0 && !command.changesSettings()
}

// checkReshard returns an error if a collection cannot get the shards that a request asks for.
func (f *fanout) checkReshard(col *catalog.Collection, r api.Reshard) error {
	if err := refuseSecondChange(col); err != nil {
		return err
	}

	lacksCopies := func(p api.ShardPlacement) bool { return p.Wanted > 0 }
	switch {
	case f.shards == nil:
		return api.Errorf(api.KindUnsupported,
			"replication_factor: this server is not in a cluster, there is no other node to spread `%s` to", col.Name)
	case r.Key != nil && col.KeyIndex(*r.Key) < 0:
		if err := col.NeedsKeyed(); err != nil {
			return err
		}
		return catalog.NoKey(*r.Key)
	case !col.Distributed && r.Key != nil:
		return api.Errorf(api.KindUnsupported,
			"reshard.shard_key: every node keeps all of `%s`: spread all its keys first, with a replication_factor", col.Name)
	case !col.Distributed && r.Copies == 0:
		return api.Errorf(api.KindUnsupported,
			"reshard: every node keeps all of `%s`: give a replication_factor to spread it over the nodes", col.Name)
	case slices.ContainsFunc(col.Placement, lacksCopies):
		return api.Errorf(api.KindConflict,
			"some shards of the collection lack copies after a restore or the removal of a node: try again when they have them")
	}
	return nil
}

// planResharding returns the command for a checked request, without its nodes, and the number of
// copies of each new shard. Keys that have the wanted shards already stay as they are.
func planResharding(col *catalog.Collection, params *api.CollectionParams,
	r api.Reshard) (command reshardCollection, copies []int) {
	command.Collection = col.Name
	if r.Key == nil { // a request for one key leaves the settings of the collection as they are
		if r.Copies != params.ReplicationFactor || !col.Distributed {
			command.Factor = r.Copies
		}
		if r.Shards != params.ShardNumber {
			command.ShardNumber = r.Shards
		}
	}

	factor := cmp.Or(command.Factor, params.ReplicationFactor)
	if !col.Keyed() && command.changesSettings() {
		shards := cmp.Or(r.Shards, col.Width())
		return command, slices.Repeat([]int{factor}, shards)
	}

	for _, key := range col.Keys {
		next := catalog.Key{Value: key.Value, Copies: key.Copies}
		if r.Key != nil {
			if *r.Key != key.Value {
				continue
			}
			next.Copies = cmp.Or(r.Copies, key.Copies)
		}

		shards := cmp.Or(r.Shards, key.Width())
		copiesPerShard := cmp.Or(next.Copies, factor)
		unchanged := col.Distributed && shards == key.Width() && copiesPerShard == col.Placement[key.First].Copies()
		if unchanged {
			continue
		}

		command.Keys = catalog.AppendKey(command.Keys, next, shards)
		copies = append(copies, slices.Repeat([]int{copiesPerShard}, shards)...)
	}
	return command, copies
}

// changesSettings reports whether the command gives the collection another replication factor or
// another number of shards.
func (c *reshardCollection) changesSettings() bool { return c.Factor != 0 || c.ShardNumber != 0 }

// place chooses the nodes for new shards with so many copies each. It places the shards of all
// keys together, so that the nodes get equal shares.
func (f *fanout) place(col *catalog.Collection, keys []catalog.Key, copies []int) ([][]uint64, error) {
	name := col.Name
	if len(keys) > 0 { // otherwise, keys that change one at a time would all get the same nodes
		name += "/" + keys[0].Value.String()
	}

	shardsWith := map[int]int{} // the number of shards, by their number of copies
	for _, n := range copies {
		shardsWith[n]++
	}

	unassigned := map[int][][]uint64{} // placements that no shard has yet, by their number of copies
	nodes := make([][]uint64, len(copies))
	for i, n := range copies {
		if unassigned[n] == nil {
			placements, err := f.shards.Place(name, shardsWith[n], n)
			if err != nil {
				return nil, err
			}
			unassigned[n] = placements
		}
		nodes[i] = unassigned[n][0]
		unassigned[n] = unassigned[n][1:]
	}
	return nodes, nil
}

// AbortResharding ends a change that Reshard has begun. The present shards stay.
func (co *Coordinator) AbortResharding(ctx context.Context, name string) error {
	command := stepResharding{Collection: co.catalog.ResolveAlias(name), Action: AbortCopies}
	return proposeCatalog(ctx, co.db, commands.KindStepReshard, command)
}

// StepResharding takes the next step of a resharding, unless it has changed since it was seen.
func (db *DB) StepResharding(ctx context.Context, name string, seen *catalog.Resharding, action ReshardingAction) error {
	command := stepResharding{Collection: name, Change: seen.ID(), Step: seen.Step, Action: action}
	return proposeCatalog(ctx, db.log, commands.KindStepReshard, command)
}

// reshardingProgress returns how far the new shards of a collection are. Those that do not answer
// yet count as empty.
func (co *Coordinator) reshardingProgress(c *catalog.Collection) (*api.ReshardingProgress, error) {
	progress := &api.ReshardingProgress{Shards: len(c.Resharding.Shards)}
	points := make([]int, progress.Shards)

	var asked service.WaitGroup
	for i, p := range c.Resharding.Shards {
		shard, err := co.reader.ShardClient(p)
		if err != nil {
			return nil, err
		}
		asked.Go(func() {
			if info, err := shard.CollectionInfo(c.Name); err == nil {
				points[i] = info.Points
			}
		})
	}
	asked.Wait()

	for _, n := range points {
		progress.Points += n
	}
	return progress, nil
}

// reshard applies a reshardCollection command.
func (a *Applier) reshard(c reshardCollection) (refusal, err error) {
	col := a.db.catalog.Collections[c.Collection]
	if col == nil || !col.Distributed {
		return catalog.NoCollection(c.Collection), nil
	}
	return a.beginResharding(col, c, catalog.Resharding{Factor: c.Factor})
}

// beginResharding adds the new shards of a command to a collection. r has the new replication
// factor, if there is one.
func (a *Applier) beginResharding(col *catalog.Collection, c reshardCollection, r catalog.Resharding) (refusal, err error) {
	if refusal := c.checkKeys(col); refusal != nil {
		return refusal, nil
	}
	if refusal := refuseSecondChange(col); refusal != nil {
		return refusal, nil
	}
	if refusal := a.refuseLeaving(nil, c.Nodes...); refusal != nil {
		return refusal, nil
	}

	r.Step = 1
	r.Keys = c.Keys
	r.ShardNumber = c.ShardNumber
	changed := *col
	changed.Resharding = &r
	if refusal := checkKeyedShards(&changed, 0); refusal != nil {
		return refusal, nil
	}

	r.Shards = a.newPlacements(c.Nodes)
	return nil, errors.Join(a.putMeta(catalog.MetaCounters, a.db.catalog.Next), a.putResharding(&changed))
}

// checkKeys returns an error unless the command was made for the shard keys that a collection has
// now.
func (c *reshardCollection) checkKeys(col *catalog.Collection) error {
	if !col.Keyed() && len(c.Nodes) == 0 {
		return api.Errorf(api.KindUnprocessable, "reshard: a collection needs at least one shard")
	}

	hasDeletedKey := slices.ContainsFunc(c.Keys, func(k catalog.Key) bool { return col.KeyIndex(k.Value) < 0 })
	missesKey := !col.Distributed && len(c.Keys) < len(col.Keys) // all keys take part in a spreading
	hasShardsWithoutKey := col.Keyed() && len(c.Keys) == 0 && len(c.Nodes) > 0
	if hasDeletedKey || missesKey || hasShardsWithoutKey {
		return catalog.ErrStale()
	}
	return nil
}

// refuseSecondChange returns an error while the shards or the model of a collection change.
func refuseSecondChange(col *catalog.Collection) error {
	switch {
	case col.ChangingModel():
		return errChangingModel(col)
	case col.Resharding != nil:
		return api.Errorf(api.KindConflict,
			"`%s` is being copied to new shards (%d) already: wait, or abort this change", col.Name,
			len(col.Resharding.Shards))
	}
	return nil
}

// putResharding stores a collection whose resharding has got other new shards. If there are none,
// no key has anything to copy, and the change ends at once.
func (a *Applier) putResharding(col *catalog.Collection) error {
	if len(col.Resharding.Shards) == 0 {
		return a.replaceShards(col)
	}
	return a.putChanged(col)
}

// stepResharding applies a stepResharding command.
func (a *Applier) stepResharding(c stepResharding) (refusal, err error) {
	col := a.db.catalog.Collections[c.Collection]
	if col == nil {
		return catalog.NoCollection(c.Collection), nil
	}
	if !c.follows(col.Resharding) {
		return api.Errorf(api.KindConflict, "the number of shards of `%s` does not change, or not in this way any more",
			col.Name), nil
	}

	changed := *col
	switch c.Action {
	case SealShards, OpenShards:
		next := *col.Resharding
		next.Step++
		next.Sealed = c.Action == SealShards
		changed.Resharding = &next
	case AbortCopies:
		a.dropJournals(col)
		changed.Resharding = nil
	case ReplaceShards:
		return nil, a.replaceShards(col)
	default:
		return nil, fmt.Errorf("unknown step %q of a resharding: a newer vectord wrote it", c.Action)
	}
	return nil, a.putChanged(&changed)
}

// follows reports whether the command can be the next step of a resharding, which may be nil.
func (c *stepResharding) follows(r *catalog.Resharding) bool {
	if r == nil {
		return false
	}

	otherStep := c.Step != 0 && c.Step != r.Step
	otherChange := c.Change != 0 && c.Change != r.ID()
	tooEarly := c.Action == ReplaceShards && !r.Sealed
	return !otherStep && !otherChange && !tooEarly
}

// replaceShards lets the new shards of a collection take over.
func (a *Applier) replaceShards(col *catalog.Collection) error {
	if col.Spreading() {
		a.dropGroups(col)
		a.retired = append(a.retired, col)
	}

	changed := col.Resharded(a.entry.Time)
	config := col.Config
	config.Params.ShardNumber = col.NextShardNumber()
	config.Params.ReplicationFactor = col.NextFactor()
	if err := a.reshape(changed, config, col.Numbers); err != nil {
		return err
	}

	a.db.catalog.Put(changed)
	return nil
}

// changeable returns an error if the definition of a collection cannot change because its number of
// shards does. Vector names must stay the same during the whole change, because copied points refer
// to them. Other settings can change until the present shards are sealed.
func changeable(col *catalog.Collection, changesNames bool) error {
	if col.Resharding == nil {
		return nil
	}
	if !col.Distributed && !col.Spreading() { // the DB of a shard follows the catalog
		return nil
	}

	if changesNames {
		return api.Errorf(api.KindConflict,
			"the vector names of `%s` cannot change while its number of shards does: wait, or abort that change", col.Name)
	}
	if col.Resharding.Sealed {
		return catalog.ErrStale()
	}
	return nil
}

// ErrShardReplaced returns the error for requests to a shard that other shards replace. The request
// has had no effect, and must be repeated with the latest placement of the collection.
func ErrShardReplaced() error { return catalog.ErrStale() }
