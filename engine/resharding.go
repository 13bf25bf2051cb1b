package engine

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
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

const (
	// earlierMax is the number of earlier layouts that a collection remembers. All replicas must
	// forget the same ones, so changing this number needs a new kind of command.
	earlierMax = 64
)

// Resharding describes a running change of the number of a collection's shards.
type Resharding = catalog.Resharding

// reshardCollection is the command that begins to change the number of shards.
type reshardCollection struct {
	Collection string     `json:"collection"`
	Nodes      [][]uint64 `json:"nodes"`            // the nodes of each new shard
	Factor     int        `json:"factor,omitempty"` // see catalog.Resharding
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

// Reshard begins to change the number of shards of a distributed collection. Reads and writes
// continue.
func (co *Coordinator) Reshard(ctx context.Context, name string, shards int) error {
	col, err := co.resolveUnkeyed(name, "reshard")
	if err != nil {
		return err
	}
	if err := checkShardNumber(shards); err != nil {
		return err
	}
	return co.reshard(ctx, col, shards, col.Config.Params.ReplicationFactor)
}

// reshard begins to copy a collection to so many new shards, with so many copies each.
func (co *Coordinator) reshard(ctx context.Context, col *catalog.Collection, shards, copies int) error {
	c := reshardCollection{Collection: col.Name}
	if copies != col.Config.Params.ReplicationFactor {
		c.Factor = copies
	}
	switch {
	case !col.Distributed:
		return api.Errorf(api.KindUnsupported,
			"reshard: every node keeps all of `%s`: give a replication_factor to spread it over the nodes", col.Name)
	case len(col.Placement) == shards && c.Factor == 0 && col.Resharding == nil:
		return api.Errorf(api.KindInvalid, "reshard.shard_number: the collection has %d shards already", shards)
	case slices.ContainsFunc(col.Placement, func(p api.ShardPlacement) bool { return p.Wanted > 0 }):
		return api.Errorf(api.KindConflict,
			"some shards of the collection lack copies after a restore or the removal of a node: try again when they have them")
	}
	var err error
	if c.Nodes, err = co.fanout.shards.Place(col.Name, shards, copies); err != nil {
		return err
	}
	return proposeCatalog(ctx, co.db, commands.KindReshard, c)
}

func checkShardNumber(shards int) error {
	if shards < 1 || shards > api.MaxShards {
		return api.Errorf(api.KindUnprocessable, "reshard.shard_number: value %d invalid, must be from 1 to %d",
			shards, api.MaxShards)
	}
	return nil
}

// AbortResharding ends a change that Reshard or Spread has begun. The present shards stay.
func (co *Coordinator) AbortResharding(ctx context.Context, name string) error {
	return proposeCatalog(ctx, co.db, commands.KindStepReshard, stepResharding{Collection: co.catalog.ResolveAlias(name), Action: AbortCopies})
}

// StepResharding takes the next step of a resharding, unless it has changed since it was seen.
func (db *DB) StepResharding(ctx context.Context, name string, seen *catalog.Resharding, action ReshardingAction) error {
	return proposeCatalog(ctx, db.log, commands.KindStepReshard, stepResharding{name, seen.ID(), seen.Step, action})
}

// reshardingProgress returns how far the new shards of a collection are. Those that do not answer
// yet count as empty.
func (co *Coordinator) reshardingProgress(c *catalog.Collection) (*api.ReshardingProgress, error) {
	progress := &api.ReshardingProgress{Shards: len(c.Resharding.Shards)}
	points := make([]int, progress.Shards)
	var asked sync.WaitGroup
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
	if col == nil || !col.Distributed || col.Keyed() {
		return catalog.NoCollection(c.Collection), nil
	}
	return a.beginResharding(col, c.Nodes, catalog.Resharding{Factor: c.Factor})
}

// beginResharding adds new shards on the given nodes to a collection. r has the new replication
// factor, if there is one.
func (a *Applier) beginResharding(col *catalog.Collection, placement [][]uint64, r catalog.Resharding) (refusal, err error) {
	cat := a.db.catalog
	switch {
	case len(placement) == 0:
		return api.Errorf(api.KindUnprocessable, "reshard: a collection needs at least one shard"), nil
	case col.ChangingModel():
		return errChangingModel(col), nil
	case col.Resharding != nil:
		return api.Errorf(api.KindConflict,
			"`%s` is being copied to new shards (%d) already: wait, or abort this change", col.Name,
			len(col.Resharding.Shards)), nil
	}
	if refusal := a.refuseLeaving(nil, placement...); refusal != nil {
		return refusal, nil
	}
	changed := *col
	changed.Resharding, r.Step = &r, 1
	for _, nodes := range placement {
		changed.Resharding.Shards = append(changed.Resharding.Shards,
			api.ShardPlacement{Shard: cat.Next.Shard, Version: 1, Nodes: nodes})
		cat.Next.Shard++
	}
	if err := a.putMeta(catalog.MetaCounters, cat.Next); err != nil {
		return nil, err
	}
	if err := a.putCollection(&changed); err != nil {
		return nil, err
	}
	cat.Put(&changed)
	return nil, nil
}

// stepResharding applies a stepResharding command.
func (a *Applier) stepResharding(c stepResharding) (refusal, err error) {
	col := a.db.catalog.Collections[c.Collection]
	switch {
	case col == nil:
		return catalog.NoCollection(c.Collection), nil
	case col.Resharding == nil || c.Step != 0 && c.Step != col.Resharding.Step ||
		c.Change != 0 && c.Change != col.Resharding.ID() ||
		c.Action == ReplaceShards && !col.Resharding.Sealed:
		return api.Errorf(api.KindConflict, "the number of shards of `%s` does not change, or not in this way any more",
			col.Name), nil
	}
	changed, next := *col, *col.Resharding
	next.Step++
	next.Sealed = c.Action == SealShards
	changed.Resharding = &next
	config := col.Config
	switch c.Action {
	case SealShards, OpenShards:
	case AbortCopies:
		a.dropJournals(col)
		changed.Resharding = nil
	case ReplaceShards:
		before := catalog.Layout{Shards: col.IDs(), Until: a.entry.Time,
			Whole: len(col.Placement) == 1 && len(col.Earlier) == 0}
		config.Params.ReplicationFactor = col.NextFactor()
		if col.Spreading() {
			before.Ordinary = true
			a.dropGroups(col)
			a.retired = append(a.retired, col)
		}
		changed.Earlier = append(slices.Clone(col.Earlier[max(0, len(col.Earlier)+1-earlierMax):]), before)
		changed.ShardMap, changed.Resharding = catalog.ShardMap{Distributed: true, Placement: next.Shards}, nil
		config.Params.ShardNumber = len(next.Shards)
	default:
		return nil, fmt.Errorf("unknown step %q of a resharding: a newer vectord wrote it", c.Action)
	}
	if err := a.reshape(&changed, config, col.Numbers); err != nil {
		return nil, err
	}
	a.db.catalog.Put(&changed)
	return nil, nil
}

// changeable returns an error if the definition of a collection cannot change because its number of
// shards does. Vector names must stay the same during the whole change, because copied points refer
// to them. Other settings can change until the present shards are sealed.
func changeable(col *catalog.Collection, names bool) error {
	switch r := col.Resharding; {
	case r == nil || !col.Distributed && !col.Spreading(): // the DB of a shard follows the catalog
		return nil
	case names:
		return api.Errorf(api.KindConflict,
			"the vector names of `%s` cannot change while its number of shards does: wait, or abort that change", col.Name)
	case r.Sealed:
		return catalog.ErrStale()
	}
	return nil
}

// ErrShardReplaced returns the error for requests to a shard that other shards replace. The request
// has had no effect, and must be repeated with the latest placement of the collection.
func ErrShardReplaced() error { return catalog.ErrStale() }
