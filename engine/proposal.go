package engine

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
)

const (
	// selectedPerCommand bounds the points that one command of a filtered operation changes.
	selectedPerCommand = 4096
	// resolveTimeMax is how long a request looks for the points that match its filter. After that
	// it leaves the search to a pending write, which no timeout ends.
	resolveTimeMax = 500 * time.Millisecond
)

type (
	// Part is what one shard gets of a write at a time.
	Part = query.Part
	// Written is the result of a Part.
	Written = query.Written
)

// proposal sends one part of a write to the log of its shard, in as many commands as it needs. It
// knows nothing of other attempts: Apply skips the items that the shard's receipt has.
type proposal struct {
	db         *DB
	collection *catalog.Collection
	shard      *shard.Shard
	Part
}

// writePart implements mainDB.
func (db *DB) writePart(ctx, waitCtx context.Context, col *catalog.Collection, shardIndex int, part Part) (Written, error) {
	if now := db.catalog.Get(col.ID); now != nil && moved(now) {
		return Written{}, catalog.ErrStale()
	}
	if db.Version() < logversion.Second { // a shard follows the cluster's version a moment later
		part.Request = nil
	}

	p := &proposal{db: db, collection: col, shard: col.Shards[shardIndex], Part: part}
	if part.ByFilter {
		return p.sendFiltered(ctx, waitCtx)
	}
	return p.send(ctx)
}

// send proposes operations that name their points. Only Apply knows how large the stored points
// are. So it may cut a command short, and send continues from there.
func (p *proposal) send(ctx context.Context) (total Written, err error) {
	progressKey, err := p.Former.ProgressKey(p.collection.ID, p.Operations)
	if err != nil {
		return total, err
	}

	usualItemsMax := cmp.Or(p.ItemsMax, api.MaxBatchPoints)
	itemsMax := usualItemsMax
	for rest := p.Numbered; ; {
		head, tail := rest.Divide(commands.Fitting(rest.Operations, itemsMax, p.db.process.CommandBytes))
		if err := p.checkDivided(ctx, rest, head, tail); err != nil {
			return total, err
		}
		if err := p.db.budget.awaitSpareDisk(ctx, head.Operations...); err != nil {
			return total, err
		}

		command := p.command(head, tail.Numbers)
		if progressKey != ([16]byte{}) {
			command.ProgressKey, command.Following = progressKey, len(tail.Numbers)
		}
		result, err := p.propose(ctx, command.Append)
		total.Index = result.index
		total.Deleted += result.deleted

		ended := result.repeated || !result.cut && len(tail.Numbers) == 0
		if ended || err != nil {
			return total, err
		}

		done := len(head.Numbers)
		if result.cut {
			done = result.done
		}
		doneByOthers, _ := slices.BinarySearch(rest.Numbers, result.next)
		_, tail = rest.Divide(max(done, doneByOthers))

		// After a cut, commands begin with the size that fits, and double. Each new operation
		// begins with the usual size.
		itemsMax = min(2*itemsMax, usualItemsMax)
		if len(tail.Operations) < len(rest.Operations) {
			itemsMax = usualItemsMax
		}
		itemsMax = cmp.Or(result.fits, itemsMax)
		rest = tail
	}
}

// checkDivided checks that the points of an operation exist, if head and tail each have some of
// them. A missing point must refuse the whole operation, but Apply sees only one command.
func (p *proposal) checkDivided(ctx context.Context, all, head, tail commands.Numbered) error {
	isDivided := len(head.Operations)+len(tail.Operations) > len(all.Operations)
	if !isDivided {
		return nil
	}
	start := commands.StartOf(tail.Numbers[0].Step())
	if start < p.Checked {
		return nil
	}

	p.Checked = start + 1
	return checkExistence(ctx, p.db.reader.Of(p.collection), &all.Operations[len(head.Operations)-1])
}

// command returns the command for some items of the part. following has the numbers of the items
// after them.
func (p *proposal) command(items commands.Numbered, following []commands.Number) commands.Write {
	w := commands.Write{Collection: p.collection.ID, Shard: p.shard.ID, Operations: items.Operations, Switches: p.Switches}
	if p.Former.Key != "" {
		w.RecordKey, w.Fingerprint = commands.RecordKey(p.collection.ID, p.Former.Key), p.Former.Fingerprint
	}
	if len(following) == 0 {
		w.Result = p.Result
	}
	if p.Request == nil {
		return w
	}

	request := *p.Request
	if p.Request.KeyKind == commands.KeyUnused {
		p.Request.KeyKind = commands.KeyTemporary
	}
	if len(following) > 0 {
		request.Next, request.Final = following[0], false
	}
	w.Request, w.Numbers = &request, items.Numbers
	return w
}

// propose proposes one command, and notes its effect.
func (p *proposal) propose(ctx context.Context, encode func([]byte) ([]byte, error)) (result written, err error) {
	command, err := encode(nil)
	if err != nil {
		return result, err
	}

	var applied logentry.Result
	err = admission.Await(ctx, func() (err error) { // a full log refuses a command without effect
		applied, err = p.db.log.send(ctx, p.shard.Group, command)
		return err
	})
	if err != nil {
		effect.Note(ctx, err)
		return result, err
	}

	result, _ = applied.Value.(written)
	result.index = cmp.Or(result.index, applied.Index)
	if result.changed {
		effect.Note(ctx, nil)
	}
	return result, applied.Err
}

// sendFiltered proposes an operation with a filter, for all shards of the collection in this DB. It
// waits for room, and for the end of a counted write, until waitCtx ends.
func (p *proposal) sendFiltered(ctx, waitCtx context.Context) (Written, error) {
	result, err := p.acceptFiltered(ctx, waitCtx)
	if err != nil || !p.Counted || len(result.Pending) == 0 {
		return result, err
	}

	deleted, err := p.db.awaitPending(waitCtx, p.collection.ID, result.Pending[0])
	return Written{Index: result.Index, Deleted: deleted}, err
}

func (p *proposal) acceptFiltered(ctx, waitCtx context.Context) (result Written, err error) {
	op := p.Operations[0]
	filter, err := p.collection.CompileFilter(op.Filter)
	if err != nil {
		return result, err
	}
	ids, resolved, err := p.resolve(ctx, &op, filter)
	if err != nil {
		return result, err
	}

	// If the client may repeat the write, the shard must record that there was nothing to do.
	isRepeatable := p.Former.Key != "" || p.Request != nil && !p.Request.IsTemporary()
	if resolved && len(ids) == 0 && !isRepeatable {
		return result, nil
	}

	if resolved {
		withIDs := op
		withIDs.IDs = ids
		result, err = p.proposeFiltered(ctx, withIDs, true)
		if api.KindOf(err) != api.KindOverloaded { // otherwise they do not fit in a command after all
			return result, err
		}
	}

	err = p.db.whenThereIsRoom(waitCtx, p.collection.ID, func() (err error) {
		result, err = p.proposeFiltered(ctx, op, false)
		return err
	})
	return result, err
}

// proposeFiltered proposes the command for an operation with a filter. resolved says that op.IDs
// has all points that match.
func (p *proposal) proposeFiltered(ctx context.Context, op api.Operation, resolved bool) (Written, error) {
	write := p.command(commands.Numbered{Operations: []api.Operation{op}}, nil)
	command := commands.FilteredWrite{Write: write, Resolved: resolved}

	result, err := p.propose(ctx, command.Append)
	return Written{Index: result.index, Deleted: result.deleted, Pending: result.pending}, err
}

// resolve returns the ids of the points that match the filter of an operation. ok is false if they
// probably do not fit in one command, cannot be found quickly, or must wait for room.
func (p *proposal) resolve(ctx context.Context, op *api.Operation,
	filter *schema.Filter) (ids []api.PointID, ok bool, err error) {
	if p.db.replicated { // this node must have the points of all earlier writes
		if _, err := p.db.log.Barrier(ctx); err != nil {
			return nil, false, err
		}
	}
	if p.db.spread(p.collection) {
		return nil, false, catalog.ErrStale()
	}

	matchesMayChange := slices.ContainsFunc(p.db.pending.of(p.collection.ID), changesMatches)
	if matchesMayChange {
		return nil, false, nil
	}
	if p.db.budget.noRoom(p.collection, op.Kind) != nil {
		return nil, false, nil
	}

	// With a deadline, the gate would take a long queue for overload.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(resolveTimeMax, cancel).Stop()

	bytesMax := p.db.process.CommandBytes / 2
	ids, storedBytes, err := p.db.reader.MatchingIDs(ctx, p.collection, op.Kind, filter, selectedPerCommand, bytesMax)
	if err != nil {
		if kind := api.KindOf(err); ctx.Err() != nil || kind == api.KindTimeout || kind == api.KindOverloaded {
			return nil, false, nil
		}
		return nil, false, err
	}

	addedBytes := len(ids) * len(op.Payload)
	if len(ids) > selectedPerCommand || storedBytes+addedBytes > bytesMax {
		return nil, false, nil
	}
	return ids, true, nil
}
