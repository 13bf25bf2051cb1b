package engine

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
)

// The catalog marks the nodes that are leaving the cluster. So the next leader continues to move
// their copies away, and Apply refuses new copies on them, even if another node has chosen the
// places before it saw the mark. A mark outlasts the removal, and ends if the node joins again.

// markLeaving is the command that sets or clears the mark of a node.
type markLeaving struct {
	Node    uint64   `json:"node"`
	Leaving bool     `json:"leaving"`
	Losses  []uint32 `json:"losses,omitempty"` // numbers of shards and teams
}

// MarkLeaving marks a node as leaving. losses has the numbers of the shards and teams that may lose
// their copy on the node without a replacement.
func (db *DB) MarkLeaving(ctx context.Context, node uint64, losses []uint32) error {
	return proposeCatalog(ctx, db.log, commands.KindMarkLeaving, markLeaving{Node: node, Leaving: true, Losses: losses})
}

// UnmarkLeaving clears the mark of a node.
func (db *DB) UnmarkLeaving(ctx context.Context, node uint64) error {
	return proposeCatalog(ctx, db.log, commands.KindMarkLeaving, markLeaving{Node: node})
}

// Leaving returns the marked nodes, each with its accepted losses. The caller must not change the
// result.
func (db *DB) Leaving() map[uint64][]uint32 { return db.catalog.Leaving() }

func (db *DB) loadLeaving(value []byte) error {
	var c markLeaving
	err := json.Unmarshal(value, &c)
	db.catalog.SetLeaving(c.Node, true, c.Losses)
	return err
}

func (a *Applier) markLeaving(c markLeaving) (refusal, err error) {
	key := catalog.MetaLeavingPrefix + strconv.FormatUint(c.Node, 10)
	if !c.Leaving {
		a.batch.DeleteMeta(key)
	} else if err := a.putMeta(key, c); err != nil {
		return nil, err
	}
	a.db.catalog.SetLeaving(c.Node, c.Leaving, c.Losses)
	return nil, nil
}

// replaced returns a placement with other nodes. It keeps the wanted number of copies if some were
// missing before, or are lost with a leaving node. So the healer makes them again. Only an
// operator's drop, which adds no node, lowers that number.
func (a *Applier) replaced(p api.ShardPlacement, nodes []uint64) api.ShardPlacement {
	next, leaving, wanted := p.Replaced(nodes), a.db.Leaving(), 0
	lost := func(node uint64) bool {
		return slices.Contains(leaving[node], p.Shard) && !slices.Contains(nodes, node)
	}
	added := func(node uint64) bool { return !slices.Contains(p.Nodes, node) }
	if slices.ContainsFunc(p.Nodes, lost) {
		wanted = p.Copies()
	} else if slices.ContainsFunc(nodes, added) {
		wanted = p.Wanted
	}
	if len(nodes) < wanted {
		next.Wanted = wanted
	}
	return next
}

// refuseLeaving returns a refusal if a leaving node would get a copy that it did not have before.
func (a *Applier) refuseLeaving(before []uint64, placements ...[]uint64) error {
	leaving := a.db.Leaving()
	for _, node := range slices.Concat(placements...) {
		if _, ok := leaving[node]; ok && !slices.Contains(before, node) {
			return api.Errorf(api.KindConflict, "node %d is leaving the cluster, and gets no new copies", node)
		}
	}
	return nil
}
