package engine

import (
	"context"
	"encoding/json"
	"strconv"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
)

// The catalog marks a new node until it has its share of the distributed shards. So the next leader
// continues to move copies to it, and no leader undoes the moves that an operator makes later.

// markJoining is the command that sets or clears the mark of a node.
type markJoining struct {
	Node    uint64 `json:"node"`
	Joining bool   `json:"joining"`
}

// MarkJoining sets or clears the mark of a new node.
func (db *DB) MarkJoining(ctx context.Context, node uint64, joining bool) error {
	return proposeCatalog(ctx, db.log, commands.KindMarkJoining, markJoining{node, joining})
}

// Joining returns the marked nodes in ascending order. The caller must not change the result.
func (db *DB) Joining() []uint64 { return db.catalog.Joining() }

func (db *DB) loadJoining(value []byte) error {
	var c markJoining
	err := json.Unmarshal(value, &c)
	db.catalog.SetJoining(c.Node, true)
	return err
}

func (a *Applier) markJoining(c markJoining) (refusal, err error) {
	key := catalog.MetaJoiningPrefix + strconv.FormatUint(c.Node, 10)
	if !c.Joining {
		a.batch.DeleteMeta(key)
	} else if err := a.putMeta(key, c); err != nil {
		return nil, err
	}
	a.db.catalog.SetJoining(c.Node, c.Joining)
	return nil, nil
}
