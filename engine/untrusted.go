package engine

import (
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/payload"
)

// Usually, every command in the log comes from a DB that has checked it. If such a command cannot
// be applied, the node must stop. With Options.Untrusted, members of the log may be malicious. One
// of them could then stop all others with an invalid command. So Apply itself checks every command
// and refuses invalid ones. All members refuse the same commands, because the checks depend only on
// the command and on the state.
//
// A ledger lacks everything that only a trusted leader can continue: pending writes, payload
// indexes that are built in the background, and the models of collections.

// CollectionsByID returns the names of the collections, by the ids that writes in the log have.
func (db *DB) CollectionsByID() map[uint32]string {
	names := map[uint32]string{}
	for _, col := range db.catalog.All() {
		names[col.ID] = col.Name
	}
	return names
}

// DescribeCommand says in a few words what a command of a ledger does.
func DescribeCommand(command []byte) (string, error) { return commands.Describe(command) }

// check returns an error if the command of the entry must be refused.
func (a *Applier) check() error {
	kind, body, err := commands.Split(a.entry.Command)
	if err == nil {
		// A member with a newer program must refuse a later kind too, whatever version a liar gives
		// it.
		err = requireVersion(a.db.Version(), uint32(max(a.entry.Command[0], kind.Version())))
	}
	if err == nil {
		err = a.checkKind(kind, body)
	}
	if err != nil && api.KindOf(err) == api.KindInternal {
		err = api.Errorf(api.KindInvalid, "no honest member sends this: %v", err)
	}
	return err
}

func (a *Applier) checkKind(kind commands.Kind, body []byte) error {
	switch kind {
	case commands.KindWrite, commands.KindWriteWithResult, commands.KindWriteWithProgress, commands.KindNumberedWrite:
		w, err := commands.DecodeWrite(kind, body)
		if err != nil {
			return err
		}
		if w.Switches != 0 {
			return errLedgerModels
		}
		return a.checkWrite(w)
	case commands.KindExpire:
		x, err := commands.DecodeExpire(body)
		if err != nil {
			return err
		}
		return a.checkShard(x.Collection, x.Shard, x.IDs)
	}
	if a.entry.Group != catalog.MetaGroup {
		return fmt.Errorf("a command of kind %d in group %d", kind, a.entry.Group)
	}
	switch kind {
	case commands.KindCreateCollection:
		return checkBody(body, func(c createCollection) error {
			if c.Nodes != nil || c.Config.Params.ShardingMethod == api.ShardingCustom {
				return api.Errorf(api.KindUnsupported, "a ledger has neither distributed collections nor shard keys")
			}
			for _, v := range c.Config.Params.Vectors {
				if hasRecordedModel(&v) {
					return errLedgerModels
				}
			}
			return checkCollection(c.Name, &c.Config)
		})
	case commands.KindUpdateCollection:
		return checkBody(body, func(c updateCollection) error { return payload.Check("metadata", c.Update.Metadata) })
	case commands.KindDeleteCollection:
		return checkBody(body, func(deleteCollection) error { return nil })
	case commands.KindUpdateAliases:
		return checkBody(body, func(c updateAliases) error { return checkAliases(c.Actions) })
	case commands.KindCreateField:
		return checkBody(body, func(c createField) error { return checkField(c.Name, c.Schema) })
	case commands.KindDeleteField:
		return checkBody(body, func(deleteField) error { return nil })
	case commands.KindCreateVectorName:
		return checkBody(body, func(c createVectorName) error {
			if c.Vectors.Dense != nil && hasRecordedModel(c.Vectors.Dense) {
				return errLedgerModels
			}
			return api.CheckVectorName(c.Name)
		})
	case commands.KindDeleteVectorName:
		return checkBody(body, func(deleteVectorName) error { return nil })
	case commands.KindRecordModel, commands.KindBeginModelChange:
		return errLedgerModels
	}
	return api.Errorf(api.KindUnsupported, "commands of kind %d are not for a log whose members may lie", kind)
}

var errLedgerModels = api.Errorf(api.KindUnsupported,
	"a ledger cannot record or change the model of a collection, because each member embeds texts with its own")

func hasRecordedModel(v *api.VectorParams) bool {
	return v.Fingerprint != nil || v.Label != "" || v.Next != nil
}

func checkBody[T any](body []byte, check func(T) error) error {
	c, err := decodeInto[T](body)
	if err != nil {
		return err
	}
	return check(c)
}

// checkShard returns an error if the shard does not belong to the entry's group, or if one of the
// points does not belong to the shard.
func (a *Applier) checkShard(collection, shard uint32, ids []api.PointID) error {
	col := a.db.catalog.Get(collection)
	if col == nil {
		return nil // Apply handles commands for deleted collections
	}
	s, err := a.entryShard(col, shard)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(ids, func(id api.PointID) bool { return col.ShardOf(id) != s }); i >= 0 {
		return fmt.Errorf("point %s is not one of shard %d", ids[i], shard)
	}
	return nil
}

func (a *Applier) checkWrite(w *commands.Write) error {
	col := a.db.catalog.Get(w.Collection)
	for i := range w.Operations {
		op := &w.Operations[i]
		ids := op.IDs
		for _, p := range op.Points {
			ids = append(ids, p.ID)
		}
		if err := a.checkShard(w.Collection, w.Shard, ids); err != nil {
			return err
		}
		if col == nil {
			continue
		}
		if op.Filter != nil { // the proposer has added ids, which checkOperation does not accept with a filter
			filtered := *op
			filtered.IDs = nil
			op = &filtered
		}
		if err := checkOperation(a.db.models, col, op); err != nil {
			return err
		}
	}
	if err := a.checkShard(w.Collection, w.Shard, nil); err != nil {
		return err
	}

	// With other slices, a receipt could grow without a bound.
	hasProgress := col != nil && w.Request != nil && w.Request.Next > 0
	if hasProgress && w.Request.Slice != commands.SliceOf(col.Index(w.Shard), col.Width()) {
		return fmt.Errorf("slice %v is not that of shard %d", w.Request.Slice, w.Shard)
	}
	return nil
}
