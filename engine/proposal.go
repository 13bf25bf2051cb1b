package engine

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/storage"
)

const (
	// selectedPerCommand bounds the points that one command of a filtered operation changes.
	selectedPerCommand = 4096
	// resolveTimeMax is how long a request looks for the points that match its filter. After that
	// it leaves the search to a pending write, which no timeout ends.
	resolveTimeMax = 500 * time.Millisecond
)

// proposal sends the operations of one Write to the log. The work narrows in four steps:
// proposeInOrder groups the operations, propose divides a group among the shards, send cuts a
// shard's part into commands, and write proposes one command.
//
// The parameter last always says that the operations are the last ones of the request. Their
// commands record its idempotency key. Earlier operations record a key of their own, because two
// attempts may run at the same time: a late filter would then delete what the other has stored. For
// the same reason, a shard records its progress within a part that needs several commands.
type proposal struct {
	db         *DB
	successors successors // nil: the collection cannot be spread
	collection *catalog.Collection
	writeRequest

	// recorders are the shards that record the idempotency key. Each of them gets the last command
	// of the write, even if the command changes nothing there.
	recorders []*shard.Shard
	// stepKey, if not empty, is the key under which a shard records its part of the present step: of
	// a group of operations, or of a step of Commit. The last step has the request's key instead.
	stepKey string
	// derived says that the operations depend on stored points. So two attempts may differ.
	derived bool
	// result, if not nil, is recorded with the key.
	result []byte

	// If the request is a repetition, these fields describe its first attempt.
	repeatedResult []byte // the result that it recorded
	repeatedIndex  uint64 // of its last entry; 0: unknown

	deleted  int // number of deleted points so far
	itemsMax int // points of one operation in a command; 0: api.MaxBatchPoints
	// begun says that commands were applied which a repetition of the request would apply again,
	// unless it has records of them.
	begun bool
	// continuation, if not nil, gets the rest of the request, because the collection was spread.
	continuation continuation
}

// beginWrite implements mainDB.
func (db *DB) beginWrite(col *catalog.Collection, r writeRequest, next successors) collectionWrite {
	return &proposal{db: db, successors: next, collection: col, writeRequest: r}
}

// Run implements collectionWrite.
func (p *proposal) Run(ctx context.Context, ops []api.Operation) ([]api.UpdateResult, error) {
	if p.key != "" {
		// On a single shard, Apply recognizes a repetition that this node's old data do not show.
		if len(p.collection.Shards) > 1 {
			if err := reqctx.CatchUp(ctx); err != nil {
				return nil, err
			}
		}

		// The filters are resolved below. A repeated request must not resolve them again, because
		// other points may match now than at the first attempt.
		results, done, err := p.Recorded(ctx, ops)
		if done || err != nil {
			return results, err
		}
	}
	if p.key == "" || p.successors == nil {
		return p.run(ctx, ops)
	}

	// If the collection is spread meanwhile, its new shards must get the original vectors.
	results, err := p.run(ctx, cloned(ops))
	if catalog.IsStale(err) && p.spread() {
		p.continuation = p.successors.takeOver(p.collection)
		return p.continuation.repeat(ctx, p.writeRequest, ops)
	}
	return results, err
}

// run is Run for a request that has not been completed before. It changes the vectors of ops.
func (p *proposal) run(ctx context.Context, ops []api.Operation) ([]api.UpdateResult, error) {
	if err := prepareVectors(ctx, p.db.reader, p.collection, ops); err != nil {
		return nil, err
	}

	mayBePending := commands.Filtered(ops) && !p.db.untrusted
	if !mayBePending {
		return p.proposeInOrder(ctx, ctx, ops)
	}

	sending, cancel := reqctx.Linger(ctx)
	defer cancel()
	return p.proposeInOrder(sending, ctx, ops)
}

// proposeInOrder proposes consecutive operations as one command where possible.
//
// Operations follow a pending write at once, so that a crash leaves none of them out. An
// operation waits for the write only if its points must exist, or if there is no room for another
// pending write. It waits only until waitCtx ends.
func (p *proposal) proposeInOrder(ctx, waitCtx context.Context, ops []api.Operation) ([]api.UpdateResult, error) {
	results := make([]api.UpdateResult, 0, len(ops))
	var pending []uint64 // the ids of the pending writes that no operation has waited for

	for len(ops) > 0 {
		group := nextGroup(ops, len(p.collection.Shards))
		ops = ops[len(group):]
		last := len(ops) == 0

		if p.key != "" {
			p.stepKey = groupKey(len(results), p.key)
		}

		if len(pending) > 0 && slices.ContainsFunc(group, needsPoints) {
			for _, id := range pending {
				err := p.await(waitCtx, id)
				if err != nil && api.CodeOf(err) != api.CodeWritePending {
					return nil, err
				}
			}
			pending = nil
		}

		result, err := p.proposeGroup(ctx, waitCtx, group, last)
		if err != nil {
			return nil, err
		}

		if result.Pending {
			pending = append(pending, result.OperationID)
		}
		for range group {
			results = append(results, result)
		}
	}
	return results, nil
}

// nextGroup returns the first operation and all following operations that can share its command.
func nextGroup(ops []api.Operation, shards int) []api.Operation {
	// With several shards, each operation needs a proposal of its own. Otherwise one shard could
	// apply an operation although another shard has refused an earlier one.
	if shards > 1 {
		return ops[:1]
	}

	separate := slices.IndexFunc(ops, commands.Separate)
	if separate < 0 {
		return ops
	}
	return ops[:max(separate, 1)]
}

// ownKeyPrefix begins the keys that the engine derives from a client's. No header can contain it.
const ownKeyPrefix = "\x00"

// groupKey returns the key of the group that begins with the operation i of a request.
func groupKey(i int, key string) string { return ownKeyPrefix + "group " + partKey(i, key) }

// progressKey returns the key under which a shard records its progress within a step.
func progressKey(stepKey string) string { return ownKeyPrefix + "progress " + stepKey }

// needsPoints reports whether an operation is refused if one of its points is missing.
func needsPoints(op api.Operation) bool { return len(commands.MustExist(&op)) > 0 }

// proposeGroup proposes operations that can share a command. If the collection was spread after the
// request had begun, it sends them to the distributed shards.
func (p *proposal) proposeGroup(ctx, waitCtx context.Context, ops []api.Operation, last bool) (api.UpdateResult, error) {
	if p.continuation == nil {
		result, err := p.proposeHere(ctx, waitCtx, ops, last)

		// For operations without a filter, propose has already resumed the request.
		mustResume := p.interrupted(err) && ops[0].Filter != nil
		if !mustResume {
			return result, err
		}
	}
	return api.UpdateResult{}, p.resume(ctx, remainder{ops: ops}, last)
}

// proposeHere is proposeGroup for a request that has not gone to distributed shards yet.
func (p *proposal) proposeHere(ctx, waitCtx context.Context, ops []api.Operation, last bool) (r api.UpdateResult, err error) {
	if ops[0].Filter != nil {
		return p.proposeFiltered(ctx, waitCtx, ops[0], last)
	}

	// No shard may apply its part if another one lacks a point.
	if len(p.collection.Shards) > 1 {
		if err := p.checkExistence(ctx, &ops[0], last); err != nil {
			return r, err
		}
	}

	r.OperationID, err = p.propose(ctx, ops, last)
	return r, err
}

// propose sends all shards their parts of the operations concurrently. It returns the highest index
// of their commands.
func (p *proposal) propose(ctx context.Context, ops []api.Operation, last bool) (index uint64, err error) {
	if p.continuation != nil {
		return 0, p.resume(ctx, remainder{ops: ops, prepared: true}, last)
	}

	outcomes := make(chan shardOutcome, len(p.collection.Shards))
	started := p.startSending(ctx, ops, last, outcomes)

	var (
		replaced error           // of a shard that was replaced before it had applied all of its part
		rest     []api.Operation // the operations that such shards have left
		cutShort bool            // such a shard has applied some of its part
		finished bool            // another shard has ended its part, perhaps with an error
	)
	for range started {
		outcome := <-outcomes
		index = max(index, outcome.index)
		p.deleted += outcome.deleted

		if catalog.IsStale(outcome.err) {
			replaced = outcome.err
			rest = append(rest, outcome.rest...)
			cutShort = cutShort || outcome.begun
			continue
		}
		finished = true
		if err == nil {
			err = outcome.err
		}
	}

	switch {
	case cutShort:
		p.begun = true
	case finished && last && p.key != "":
		p.begun = false // the idempotency records tell a repetition what is left
	case finished && p.stepKey == "": // a repetition would skip a part that has a key
		p.begun = true
	}

	if err != nil {
		return index, err
	}
	if p.interrupted(replaced) {
		return index, p.resume(ctx, remainder{ops: rest, prepared: true}, last)
	}
	return index, replaced
}

// startSending calls send for each shard that needs a command, and returns the number of these
// shards. outcomes must have room for the outcomes of all shards.
func (p *proposal) startSending(ctx context.Context, ops []api.Operation, last bool,
	outcomes chan<- shardOutcome) (started int) {
	parts := p.collection.Divided(ops)
	if p.db.untrusted && len(slices.Concat(parts...)) == 0 {
		parts[0] = ops // in a ledger, even operations without points get an entry, and so a proof
	}

	// Another attempt may find points for a filter in a shard where this one has found none.
	allRecord := p.db.untrusted && p.key != "" && commands.Filtered(ops)

	for i, s := range p.collection.Shards {
		recordsKey := allRecord || last && slices.Contains(p.recorders, s)
		if len(parts[i]) == 0 && !recordsKey {
			continue
		}

		started++
		if len(p.collection.Shards) == 1 {
			outcomes <- p.send(ctx, s, parts[i], last)
		} else {
			go func() {
				if err := service.Try(nil, func() error { outcomes <- p.send(ctx, s, parts[i], last); return nil }); err != nil {
					outcomes <- shardOutcome{err: err}
				}
			}()
		}
	}
	return started
}

// shardOutcome is the outcome of the commands for one shard.
type shardOutcome struct {
	index   uint64 // of the last command
	deleted int
	err     error
	begun   bool            // commands before the last one were applied
	rest    []api.Operation // the operations that were left before the last command
}

// send proposes one shard's part, in as many commands as it needs. Only Apply knows how large the
// stored points are. So it may cut a command short, and send continues from there.
func (p *proposal) send(ctx context.Context, s *shard.Shard, part []api.Operation, last bool) (outcome shardOutcome) {
	usualItemsMax := cmp.Or(p.itemsMax, api.MaxBatchPoints)
	itemsMax := usualItemsMax
	rest := part
	begun := false                          // an earlier command has applied something
	checked := len(p.collection.Shards) > 1 // the points of rest[0] are known to exist

	progress, err := p.keyOfProgress(part, last)
	if err != nil {
		return shardOutcome{err: err}
	}

	for {
		items := commands.Fitting(rest, itemsMax, p.db.process.CommandBytes)
		head, tail := commands.Divide(rest, items)

		// A missing point must refuse the whole operation, even if that needs several commands.
		dividesOperation := len(head)+len(tail) > len(rest)
		if dividesOperation && !checked {
			outcome.err = p.checkExistence(ctx, &rest[0], last)
			if api.KindOf(outcome.err) == api.KindNotFound {
				outcome.err = p.unlessOvertaken(ctx, s, progress, rest, outcome.err)
			}
			if outcome.err != nil {
				return outcome
			}
			checked = true
		}

		outcome.err = p.db.budget.awaitSpareDisk(ctx, head...)
		if outcome.err != nil {
			return outcome
		}

		command := p.command(s, head)
		if progress != ([16]byte{}) {
			command.ProgressKey = progress
			command.Following = commands.Items(tail...)
		}
		p.addKey(&command, last)
		index, result, err := p.write(ctx, s, command.Append)

		// Without successors, the new shards would get all operations again, and the first ones
		// could undo later ones.
		unsafeToRepeat := begun && len(part) > 1 && p.successors == nil && !p.repeatable()
		if unsafeToRepeat && catalog.IsStale(err) {
			err = api.Refuse(api.KindClosed, api.CodeShardUnavailable,
				"the model or the number of shards has changed after only some of the operations were applied")
		}

		deleted := outcome.deleted + result.deleted
		outcome = shardOutcome{index: index, deleted: deleted, err: err, begun: begun, rest: rest}
		if result.cut {
			_, tail = commands.Divide(rest, result.done)
		}
		if err != nil || len(tail) == 0 || result.repeated {
			return outcome
		}

		if !result.cut || result.done > 0 {
			begun = true
		}

		// After a cut, commands begin with the size that fits, and double. Each new operation
		// begins with the usual size.
		itemsMax = min(2*itemsMax, usualItemsMax)
		if len(tail) < len(rest) {
			itemsMax = usualItemsMax
			checked = false
		}
		if result.fits != 0 {
			itemsMax = result.fits
		}
		rest = tail
	}
}

// checkExistence returns an error if an operation needs a point that is missing. If a shard has
// ended the present step for another attempt, the points existed then, and a later step may have
// deleted them.
func (p *proposal) checkExistence(ctx context.Context, op *api.Operation, last bool) error {
	missing := checkExistence(ctx, p.db.reader.Of(p.collection), op)
	if api.KindOf(missing) != api.KindNotFound {
		return missing
	}

	for _, s := range p.collection.Shards {
		record, ok, err := p.currentRecord(ctx, s, p.keyOfStep(last))
		if err != nil {
			return err
		}
		if ok {
			_, refusal := commands.Outcome(record.Fingerprint, record.Result, p.fingerprint)
			return refusal
		}
	}
	return missing
}

// unlessOvertaken returns the refusal of the first operation of rest, or nil if another attempt has
// applied some of rest. That attempt has passed the same check.
func (p *proposal) unlessOvertaken(ctx context.Context, s *shard.Shard, progress [16]byte,
	rest []api.Operation, refusal error) error {
	record, _, err := p.currentRecord(ctx, s, progress)
	if err != nil {
		return err
	}
	if commands.ItemsDone(commands.Items(rest...), record.Result) > 0 {
		return nil
	}
	return refusal
}

// currentRecord returns an idempotency record of a shard, also if another node has just stored it.
// The key may be zero.
func (p *proposal) currentRecord(ctx context.Context, s *shard.Shard,
	key [16]byte) (record storage.IdempotencyRecord, ok bool, err error) {
	if key == ([16]byte{}) {
		return record, false, nil
	}
	if err := reqctx.CatchUp(ctx); err != nil {
		return record, false, err
	}
	return p.db.store.IdempotencyRecord(s.Group, key)
}

// repeatable reports whether records tell any repetition of the request how far it has come, also
// after other shards have taken over.
func (p *proposal) repeatable() bool { return p.key != "" && !p.derived }

// step returns the key of the present step, or "" if the step has none.
func (p *proposal) step(last bool) string {
	if last {
		return p.key
	}
	return p.stepKey
}

// keyOfStep returns the key under which a shard records its part of the present step, or zero.
func (p *proposal) keyOfStep(last bool) [16]byte {
	if p.step(last) == "" {
		return [16]byte{}
	}
	return commands.RecordKey(p.collection.ID, p.step(last))
}

// keyOfProgress returns the key under which a shard records how far it has come with its part of
// the present step. It is zero if the step has no key, or if the part cannot be divided.
func (p *proposal) keyOfProgress(part []api.Operation, last bool) ([16]byte, error) {
	if p.step(last) == "" || commands.Items(part...) < 2 {
		return [16]byte{}, nil
	}

	key := progressKey(p.step(last))
	if p.derived { // a position means nothing in other operations
		content, err := commands.Fingerprint(part)
		if err != nil {
			return [16]byte{}, err
		}
		key = fmt.Sprintf("%s %x", key, content)
	}
	return commands.RecordKey(p.collection.ID, key), nil
}

// command returns the command for operations on a shard.
func (p *proposal) command(s *shard.Shard, ops []api.Operation) commands.Write {
	return commands.Write{Collection: p.collection.ID, Shard: s.ID, Operations: ops, Switches: p.switches}
}

// addKey makes a command take effect only if its shard has not ended the present step. The command
// that ends the step records this.
func (p *proposal) addKey(w *commands.Write, last bool) {
	w.RecordKey = p.keyOfStep(last)
	if w.RecordKey != ([16]byte{}) {
		w.Fingerprint = p.fingerprint
	}
	if last && w.Following == 0 {
		w.Result = p.result
	}
}

// write proposes one command. For a repeated command, it returns the index of the first one.
func (p *proposal) write(ctx context.Context, s *shard.Shard,
	encode func([]byte) ([]byte, error)) (index uint64, result written, err error) {
	command, err := encode(nil)
	if err != nil {
		return 0, result, err
	}

	err = p.whileOrdinary(ctx, func() error {
		var applied logentry.Result
		err := admission.Await(ctx, func() (err error) { // a full log refuses a command without effect
			applied, err = p.db.log.Propose(ctx, s.Group, command)
			return err
		})

		result, _ = applied.Value.(written)
		index = cmp.Or(result.first, applied.Index)
		if err != nil {
			return err
		}
		return applied.Err
	})
	return index, result, err
}

// proposeFiltered proposes an operation with a filter. The result may be pending. If too many
// writes are pending, it waits for room until waitCtx ends.
func (p *proposal) proposeFiltered(ctx, waitCtx context.Context, op api.Operation, last bool) (api.UpdateResult, error) {
	filter, err := p.collection.CompileFilter(op.Filter)
	if err != nil {
		return api.UpdateResult{}, err
	}
	if p.db.untrusted {
		index, err := p.proposeMatching(ctx, op, filter, last)
		return api.UpdateResult{OperationID: index}, err
	}

	ids, resolved, err := p.resolve(ctx, &op, filter)
	if err != nil {
		return api.UpdateResult{}, err
	}
	matchesNothing := resolved && len(ids) == 0
	if matchesNothing && p.key == "" { // with a key, another attempt must not find more
		return api.UpdateResult{}, nil
	}

	if resolved {
		op.IDs = ids
		result, err := p.writeFiltered(ctx, op, true, last)
		if api.KindOf(err) != api.KindOverloaded {
			return result, err
		}
		op.IDs = nil // they do not fit in a command after all
	}

	var result api.UpdateResult
	err = p.db.whenThereIsRoom(waitCtx, p.collection.ID, func() (err error) {
		result, err = p.writeFiltered(ctx, op, false, last)
		return err
	})
	return result, err
}

// writeFiltered proposes the command for an operation with a filter. resolved says that op.IDs has
// all points that match.
func (p *proposal) writeFiltered(ctx context.Context, op api.Operation, resolved, last bool) (api.UpdateResult, error) {
	s := p.collection.Shards[0]
	command := commands.FilteredWrite{Write: p.command(s, []api.Operation{op}), Resolved: resolved}
	p.addKey(&command.Write, last)

	index, result, err := p.write(ctx, s, command.Append)
	p.deleted += result.deleted
	if err == nil {
		p.begun = true
	}

	if result.repeated { // the first attempt may still be pending
		return api.UpdateResult{OperationID: result.first, Pending: true}, err
	}
	return api.UpdateResult{OperationID: index, Pending: result.pending}, err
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
	if p.spread() {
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

// proposeMatching is proposeFiltered for a ledger, which has no leader that could be trusted with a
// pending write. It proposes the operation for the ids of the matching points. The commands also
// contain the filter, and Apply skips points that do not match it any more.
func (p *proposal) proposeMatching(ctx context.Context, op api.Operation, filter *schema.Filter,
	last bool) (index uint64, err error) {
	ids, storedBytes, err := p.db.reader.MatchingIDs(ctx, p.collection, op.Kind, filter, math.MaxInt, math.MaxInt)
	if err != nil {
		return 0, err
	}

	bytesPerPoint := 1 + len(op.Payload) + storedBytes/max(len(ids), 1)
	fitting := max(p.db.process.CommandBytes/bytesPerPoint, 1)
	p.itemsMax = min(fitting, selectedPerCommand)
	p.derived = true
	defer func() { p.itemsMax, p.derived = 0, false }()

	op.IDs = ids
	return p.propose(ctx, []api.Operation{op}, last)
}

// Recorded implements collectionWrite.
func (p *proposal) Recorded(ctx context.Context, ops []api.Operation) (results []api.UpdateResult, done bool, err error) {
	if p.key == "" {
		return nil, false, nil
	}
	done, err = p.repeated(ctx, p.targets(ops))
	if !done || err != nil {
		return nil, done, err
	}

	results = firstResults(ops, p.repeatedIndex)
	for i := range ops { // the first attempt may still be pending
		results[i].Pending = !p.db.untrusted && ops[i].Filter != nil
	}
	return results, true, nil
}

// repeated sets the shards that record the idempotency key, and reports whether all of them have
// done so already. It returns an error if any shard has recorded the key for another request, which
// may have changed other shards than this one does.
func (p *proposal) repeated(ctx context.Context, recorders []*shard.Shard) (done bool, err error) {
	p.recorders = recorders

	var records []storage.IdempotencyRecord // of the recorders
	for _, s := range p.collection.Shards {
		record, ok, err := p.db.store.IdempotencyRecord(s.Group, p.keyOfStep(true))
		switch {
		case err != nil:
			return false, err
		case ok && record.Fingerprint != p.fingerprint:
			return true, commands.ErrKeyReused
		case ok && slices.Contains(recorders, s):
			records = append(records, record)
		}
	}
	if len(records) < len(recorders) {
		if p.spread() {
			return false, catalog.ErrStale() // only the new shards have the records
		}
		return false, nil
	}

	var entries []uint64 // the indexes of the first attempt's commands
	for _, record := range records {
		p.repeatedResult, err = commands.Outcome(record.Fingerprint, record.Result, p.fingerprint)
		if err != nil {
			return true, err
		}
		if index, _ := commands.CutIndex(record.Result); index != 0 {
			entries = append(entries, index)
			p.repeatedIndex = max(p.repeatedIndex, index)
		}
	}
	reqctx.NoteEntries(ctx, entries...)
	return true, nil
}

// targets returns the shards that the operations change. If an operation has a filter, that means
// all shards.
func (p *proposal) targets(ops []api.Operation) []*shard.Shard {
	if len(p.collection.Shards) == 1 || commands.Filtered(ops) {
		return p.collection.Shards
	}

	var targets []*shard.Shard
	for i, part := range p.collection.Divided(ops) {
		if len(part) > 0 {
			targets = append(targets, p.collection.Shards[i])
		}
	}
	if targets == nil { // some shard must record the key
		return p.collection.Shards[:1]
	}
	return targets
}

// Finish implements collectionWrite.
func (p *proposal) Finish(ctx context.Context, results []api.UpdateResult, wait bool) error {
	if p.continuation != nil { // even without wait, because only shards have ids for its writes
		if err := p.continuation.await(ctx); err != nil {
			return err
		}
	}
	if !wait {
		return nil
	}

	for i := range results {
		result := &results[i]
		if !result.Pending {
			continue
		}
		err := p.await(ctx, result.OperationID)
		result.Pending = api.CodeOf(err) == api.CodeWritePending
		if err != nil {
			return err
		}
	}

	if !p.db.untrusted { // in a ledger, each id names the entry that proves its operation
		p.shareLastID(results)
	}
	return nil
}

// Await implements collectionWrite.
func (p *proposal) Await(ctx context.Context, id uint64) error {
	if p.db.untrusted { // a ledger has no pending writes
		return nil
	}
	if p.db.replicated { // another node may have proposed the write
		if _, err := p.db.log.Barrier(ctx); err != nil {
			return err
		}
	}
	return p.await(ctx, id)
}

// await is Await for a write that this DB has applied.
func (p *proposal) await(ctx context.Context, id uint64) error {
	_, err := p.db.awaitPending(ctx, p.collection.ID, id)
	return err
}

// AwaitField implements collectionWrite.
func (p *proposal) AwaitField(ctx context.Context, field string, wait bool) (pending bool, err error) {
	return p.db.fields.await(ctx, p.collection.ID, field, wait)
}

// RecordedResult implements memories.Writer. The first shard records the key, because a repeated
// request cannot know to which shards the first attempt wrote.
func (p *proposal) RecordedResult(ctx context.Context) (result []byte, done bool, err error) {
	if p.key == "" {
		return nil, false, nil
	}
	if err := reqctx.CatchUp(ctx); err != nil {
		return nil, false, err
	}

	done, err = p.repeated(ctx, p.collection.Shards[:1])
	return p.repeatedResult, done, err
}

// commandGrowthMax is a generous estimate of how many bytes Apply reads and writes for one byte of
// a point. Most of them are the postings of payload indexes.
const commandGrowthMax = 64

// FitsOneCommand implements memories.Writer.
func (p *proposal) FitsOneCommand(bytes int) bool {
	return len(p.collection.Shards) == 1 && bytes <= p.db.process.CommandBytes/commandGrowthMax
}

// Commit implements memories.Writer. With an idempotency key, it must follow RecordedResult.
func (p *proposal) Commit(ctx context.Context, c memories.Changes) (deleted int, err error) {
	p.result = c.Result
	p.derived = true
	steps := append(slices.Clip(c.Steps), nil) // the last one only records the key
	if len(p.collection.Shards) == 1 {
		steps = [][]api.Operation{slices.Concat(c.Steps...)}
	}

	for i, step := range steps {
		last := i == len(steps)-1
		if len(step) == 0 && (!last || p.key == "") {
			continue
		}

		if p.key != "" && len(p.collection.Shards) > 1 {
			p.stepKey = partKey(i, p.key)
		}
		if _, err := p.propose(ctx, step, last); err != nil {
			return p.deleted, err
		}
	}
	return p.deleted, nil
}

// DeleteMatching implements memories.Writer.
func (p *proposal) DeleteMatching(ctx context.Context, f *api.Filter) (deleted int, err error) {
	sending, cancel := reqctx.Linger(ctx) // the other shards of a distributed collection get the same request
	defer cancel()
	r, err := p.proposeFiltered(sending, ctx, api.Operation{Kind: api.OpDelete, Filter: f}, true)
	if err == nil && r.Pending {
		return p.db.awaitPending(ctx, p.collection.ID, r.OperationID)
	}
	return p.deleted, err
}
