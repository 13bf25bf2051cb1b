package engine

import (
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/shard"
)

// This file applies the commands that change points.

var errCollectionGone = api.Errorf(api.KindNotFound, "the collection was deleted or replaced while the write waited")

// written is the result of a command that changes points.
type written struct {
	// index is the highest log index of the request in this shard; 0: the command's index.
	index   uint64
	changed bool // this attempt of the request, or another one, has had an effect
	deleted int  // points

	// cut says that the command was too large. Only its first done items are applied then. fits is
	// shard.Cut.Fits.
	cut        bool
	done, fits int
	// next is the number from which the shard's items continue; 0: unknown.
	next commands.Number

	repeated bool     // another attempt has ended the shard's part
	pending  []uint64 // see Written
}

// write applies the operations of one command in order, without the items that another attempt has
// applied. If an operation is refused, it has no effect. The operations before it stay applied, and
// those after it are skipped.
func (a *Applier) write(w *commands.Write) (value any, refusal, err error) {
	col, refusal, err := a.target(w)
	if refusal != nil || err != nil {
		return written{}, refusal, err
	}
	earlier, refusal, err := a.earlier(w)
	if earlier.ended || refusal != nil || err != nil {
		return earlier.result(), refusal, err
	}

	ops, positionOf := earlier.left(w)
	earlier.hasAll = len(earlier.receipt.Done) > 0 && len(w.Numbers) > 0 && len(ops) == 0 && len(w.Result) == 0
	fits, err := a.adaptToModels(w, ops)
	if err != nil {
		return nil, nil, err
	}
	if !fits {
		return written{}, errModelChanged, nil // not recorded, so that the request can be repeated
	}

	writer := a.writer(col, col.Shard(w.Shard))
	applied, refusal, err := applyOperations(writer, ops)
	if err != nil {
		return nil, nil, err
	}
	if err := a.finish(writer); err != nil {
		return nil, nil, err
	}

	result := written{deleted: writer.Deleted, done: positionOf(applied)}
	if cut := shard.CutOf(refusal); cut != nil {
		result.cut, result.fits = true, cut.Fits
		refusal = nil
	}
	result.changed = result.done > 0 || len(w.Result) > 0 && refusal == nil && !result.cut

	ended := refusal != nil || !result.cut && w.Following == 0
	if ended {
		a.recordFormer(col, a.entry.Group, w, refusal)
	} else if applied > 0 {
		a.recordFormerProgress(col, w, result.done)
	}
	a.recordReceipt(col, w, earlier, &result, refusal)
	return result, refusal, nil
}

// applyOperations applies operations until one is refused. It returns how many items it applied.
func applyOperations(w *shard.Writer, ops []api.Operation) (done int, refusal, err error) {
	for i := range ops {
		refusal, err := w.Apply(&ops[i])
		if refusal == nil && err == nil {
			done += commands.Items(ops[i])
			continue
		}

		if cut := shard.CutOf(refusal); cut != nil {
			done += cut.Done
		}
		return done, refusal, err
	}
	return done, nil, nil
}

// target returns the collection of a write, or the view of its shard key.
func (a *Applier) target(w *commands.Write) (col *catalog.Collection, refusal, err error) {
	whole := a.db.catalog.Get(w.Collection)
	if whole == nil {
		return nil, errCollectionGone, nil
	}
	col = whole.Around(w.Shard)
	if col == nil {
		return nil, errShardKeyGone, nil
	}
	if moved(col) {
		return nil, catalog.ErrStale(), nil
	}

	_, err = a.entryShard(col, w.Shard)
	return col, nil, err
}

// moved reports whether the points of a collection are in other DBs, or are just getting there.
func moved(col *catalog.Collection) bool { return col.Distributed || col.Sealed() }

// entryShard returns a shard of a collection, or an error unless the shard is in the entry's group.
func (a *Applier) entryShard(col *catalog.Collection, id uint32) (*shard.Shard, error) {
	s := col.Shard(id)
	if s == nil || s.Group != a.entry.Group {
		return nil, fmt.Errorf("shard %d is not one of collection %q in group %d", id, col.Name, a.entry.Group)
	}
	return s, nil
}

// writer returns a shard.Writer that changes points of a shard for the entry. The caller ends it
// with finish or shard.Undo.
func (a *Applier) writer(col *catalog.Collection, s *shard.Shard) *shard.Writer {
	if n := len(a.used); n == 0 || a.used[n-1] != col.ID {
		a.used = append(a.used, col.ID)
	}

	w := a.changes.Writer(s, &col.Schema, a.entry)
	w.Limit = a.db.process.CommandBytes
	w.Pending = pendingOf(a.db.pending.applied, col.ID)
	if col.Tracked() {
		journal := journalOf(col, s.ID)
		w.Changed = func(id api.PointID) { journal.NoteChange(a.batch, a.entry.Index, id) }
	}
	return w
}

// finish ends writers whose changes stay.
func (a *Applier) finish(writers ...*shard.Writer) error {
	for _, w := range writers {
		w.Finish()
		if err := a.noteEffects(w.Effects); err != nil {
			return err
		}
	}
	return nil
}
