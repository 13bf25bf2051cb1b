package engine

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/engine/reshard"
)

// The number of shards of a placed collection changes in these steps:
//
//  1. The catalog gets new shards, which are still empty. The present shards stay in use, and begin
//     to record which points change.
//  2. The leader of each present shard copies its points to the new ones, and then the changes
//     (copying.go). This takes nearly all the time.
//  3. When only the latest changes are missing, the present shards are sealed: they refuse all
//     requests with catalog.ErrReplaced, and copy the rest. The nodes that have sent the requests
//     wait.
//  4. The catalog replaces the present shards by the new ones, and the requests are sent to these.
//
// Each step is one command in the cluster's log. If step 3 takes too long, the shards are opened
// again, and step 3 begins anew later. Package internal/shards decides when to take the steps.

const (
	// earlierMax is the number of earlier layouts that a collection remembers. All replicas must
	// forget the same ones, so changing this number needs a new kind of command.
	earlierMax = 64
	// replacedWaitMax is how long requests wait for the shards that replace sealed ones, and
	// replacedPause is how often they look without a change in the catalog.
	replacedWaitMax = 30 * time.Second
	replacedPause   = 10 * time.Millisecond
)

// reshardCollection is the command that begins to change the number of shards.
type reshardCollection struct {
	Collection string     `json:"collection"`
	Nodes      [][]uint64 `json:"nodes"` // the nodes of each new shard
}

// stepResharding is the command for the next step of a resharding.
type stepResharding struct {
	Collection string           `json:"collection"`
	Change     uint32           `json:"change,omitempty"` // reshard.Change.ID; 0: any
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

// Reshard begins to change the number of shards of a placed collection. Reads and writes continue.
func (db *DB) Reshard(ctx context.Context, name string, shards int) error {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return err
	}
	switch {
	case shards < 1 || shards > vectord.MaxShards:
		return vectord.Errorf(vectord.KindUnprocessable, "reshard.shard_number: value %d invalid, must be from 1 to %d",
			shards, vectord.MaxShards)
	case col.Placement == nil:
		return vectord.Errorf(vectord.KindUnsupported, "reshard: every node has every shard of `%s`, so their number cannot change: "+
			"shards are placed if the collection is created with a replication_factor", col.Name)
	case len(col.Placement) == shards && col.Resharding == nil:
		return vectord.Errorf(vectord.KindInvalid, "reshard.shard_number: the collection has %d shards already", shards)
	case slices.ContainsFunc(col.Placement, func(p vectord.ShardPlacement) bool { return p.Wanted > 0 }):
		return vectord.Errorf(vectord.KindConflict,
			"some shards of the collection lack copies after a restore or the removal of a node: try again when they have them")
	}
	if err := db.requireVersion(uint32(commands.KindReshard.Version())); err != nil {
		return err
	}
	nodes, err := db.shards.Place(col.Name, shards, col.Config.Params.ReplicationFactor)
	if err != nil {
		return err
	}
	return db.proposeCatalog(ctx, commands.KindReshard, reshardCollection{Collection: col.Name, Nodes: nodes})
}

// AbortResharding ends a change of the number of shards. The present shards stay.
func (db *DB) AbortResharding(ctx context.Context, name string) error {
	return db.proposeCatalog(ctx, commands.KindStepReshard, stepResharding{Collection: db.catalog.ResolveAlias(name), Action: AbortCopies})
}

// StepResharding takes the next step of a resharding, unless it has changed since it was seen.
func (db *DB) StepResharding(ctx context.Context, name string, seen *reshard.Change, action ReshardingAction) error {
	return db.proposeCatalog(ctx, commands.KindStepReshard, stepResharding{name, seen.ID(), seen.Step, action})
}

// reshardingProgress returns how far the new shards of a collection are. Those that do not answer
// yet count as empty.
func (db *DB) reshardingProgress(c *catalog.Collection) (*vectord.ReshardingProgress, error) {
	progress := &vectord.ReshardingProgress{Shards: len(c.Resharding.Shards)}
	points := make([]int, progress.Shards)
	var asked sync.WaitGroup
	for i, p := range c.Resharding.Shards {
		shard, err := db.reader.PlacedShard(p)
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
	cat := a.db.catalog
	col := cat.Collections[c.Collection]
	switch {
	case col == nil || col.Placement == nil:
		return catalog.NoCollection(c.Collection), nil
	case len(c.Nodes) == 0:
		return vectord.Errorf(vectord.KindUnprocessable, "reshard: a collection needs at least one shard"), nil
	case col.Resharding != nil:
		return vectord.Errorf(vectord.KindConflict,
			"the number of shards of `%s` is changing to %d already: wait, or abort this change", col.Name,
			len(col.Resharding.Shards)), nil
	}
	if refusal := a.refuseLeaving(nil, c.Nodes...); refusal != nil {
		return refusal, nil
	}
	changed := *col
	changed.Resharding = &reshard.Change{Step: 1}
	for _, nodes := range c.Nodes {
		changed.Resharding.Shards = append(changed.Resharding.Shards,
			vectord.ShardPlacement{Shard: cat.Next.Shard, Version: 1, Nodes: nodes})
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
		c.Change != 0 && c.Change != col.Resharding.ID() && a.db.Version() >= reshardVersion ||
		c.Action == ReplaceShards && !col.Resharding.Sealed:
		return vectord.Errorf(vectord.KindConflict, "the number of shards of `%s` does not change, or not in this way any more",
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
		changed.Resharding = nil
	case ReplaceShards:
		before := reshard.Layout{Shards: reshard.Numbers(col.Placement), Until: a.entry.Time,
			Whole: len(col.Placement) == 1 && len(col.Earlier) == 0}
		changed.Earlier = append(slices.Clone(col.Earlier[max(0, len(col.Earlier)+1-earlierMax):]), before)
		changed.Placement, changed.Resharding = next.Shards, nil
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
	case r == nil || col.Placement == nil:
		return nil
	case names:
		return vectord.Errorf(vectord.KindConflict,
			"the vector names of `%s` cannot change while its number of shards does: wait, or abort that change", col.Name)
	case r.Sealed:
		return catalog.ErrReplaced()
	}
	return nil
}

// steady calls a function that sends requests to placed shards. If these shards are being replaced,
// it waits for their successors and calls the function again. An error with CodeShardReplaced must
// mean that the call has changed nothing, or that the next call continues where this one ended.
func (db *DB) steady(ctx context.Context, fn func() error) error {
	err := fn()
	// The DB of a shard does not know the successors, and returns the error to the node that does.
	if err == nil || db.shards == nil {
		return err
	}
	for begun := time.Now(); vectord.CodeOf(err) == vectord.CodeShardReplaced; err = fn() {
		if time.Since(begun) > replacedWaitMax {
			return vectord.Refuse(vectord.KindClosed, vectord.CodeShardUnavailable,
				"the number of shards is changing, and the new shards have not taken over for %s", replacedWaitMax)
		}
		select {
		case <-db.placements.next():
		case <-time.After(replacedPause): // the catalog may have changed before
		case <-ctx.Done():
			return vectord.Errorf(vectord.KindTimeout,
				"the number of shards is changing, and the request has ended before the new shards took over: %v", ctx.Err())
		}
	}
	return err
}

// steadily is steady for functions with a result.
func steadily[T any](ctx context.Context, db *DB, fn func() (T, error)) (result T, err error) {
	err = db.steady(ctx, func() (err error) {
		result, err = fn()
		return err
	})
	return result, err
}
