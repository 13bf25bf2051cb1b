package engine

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/storage"
)

const (
	// selectedPerCommand bounds the points that one command of a filtered operation changes.
	selectedPerCommand = 4096
	// resolveTimeMax is how long a request looks for the points that match its filter. After that
	// it leaves the search to a pending write, which no timeout ends.
	resolveTimeMax = 500 * time.Millisecond
)

// testedPerCommand returns how many points one command may compare with a filter of so many tests.
func testedPerCommand(tests int) int {
	return min(max(api.MaxUpdateTests/max(tests, 1), 1), selectedPerCommand)
}

// mostTests returns the number of tests in the largest filter of some operations.
func mostTests(ops []api.Operation) (tests int) {
	for i := range ops {
		if f := ops[i].Filter; f != nil {
			tests = max(tests, payload.SizeOf(f).Tests)
		}
	}
	return tests
}

// proposal sends the operations of one Write to the log.
type proposal struct {
	db         *DB
	successors successors // nil: the collection cannot be spread
	collection *catalog.Collection
	writeRequest
	recordKey [16]byte // hash of the key; zero if there is none
	// These shards record the idempotency key. Each of them gets the last command of the write,
	// even if the command changes nothing there.
	noting []*shard.Shard
	// partKey, if not nil, returns the key under which a shard records its part of an earlier step.
	partKey func(part []api.Operation) string
	// result, if not nil, is recorded with the key. If the request is a repetition, repeatedResult
	// is the result that the first attempt recorded.
	result, repeatedResult []byte
	repeatedIndex          uint64 // of the last entry of the first attempt; 0: unknown
	deleted                int    // number of deleted points so far
	itemsMax               int    // points of one operation in a command; 0: api.MaxBatchPoints
	// begun says that commands were applied which a repetition of the request would apply again.
	// continued says that distributed shards get the rest of the request, see resume.
	begun, continued bool
}

// beginWrite implements mainDB.
func (db *DB) beginWrite(col *catalog.Collection, r writeRequest, next successors) collectionWrite {
	return &proposal{db: db, successors: next, collection: col, writeRequest: r}
}

// Run implements collectionWrite.
func (p *proposal) Run(ctx context.Context, ops []api.Operation) ([]api.UpdateResult, error) {
	if p.key != "" {
		// The filters are resolved below. A repeated request must not resolve them again, because
		// other points may match now than at the first attempt.
		if results, done, err := p.Recorded(ctx, ops); done || err != nil {
			return results, err
		}
		if p.successors != nil {
			ops = cloned(ops) // if the collection is spread meanwhile, its shards must get the originals
		}
	}
	if err := prepareVectors(ctx, p.db.reader, p.collection, ops); err != nil {
		return nil, err
	}
	if !commands.Filtered(ops) || p.db.untrusted {
		return p.inOrder(ctx, ctx, ops)
	}
	sending, cancel := reqctx.Linger(ctx)
	defer cancel()
	return p.inOrder(sending, ctx, ops)
}

// Recorded implements collectionWrite.
func (p *proposal) Recorded(ctx context.Context, ops []api.Operation) (results []api.UpdateResult, done bool, err error) {
	if p.key == "" {
		return nil, false, nil
	}
	if done, err = p.repeated(ctx, p.targets(ops)); !done || err != nil {
		return nil, done, err
	}
	results = firstResults(ops, p.repeatedIndex)
	for i := range ops { // the first attempt may still be pending
		results[i].Pending = !p.db.untrusted && ops[i].Filter != nil
	}
	return results, true, nil
}

// Finish implements collectionWrite.
func (p *proposal) Finish(ctx context.Context, results []api.UpdateResult, wait bool) error {
	if !wait {
		return nil
	}
	for i := range results {
		if r := &results[i]; r.Pending {
			err := p.await(ctx, r.OperationID)
			r.Pending = api.CodeOf(err) == api.CodeWritePending
			if err != nil {
				return err
			}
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

// repeated chooses the shards that record the idempotency key, and reports whether all of them have
// done so already. It returns an error if any shard has recorded the key for another request, which
// may have changed other shards than this one does.
func (p *proposal) repeated(ctx context.Context, noting []*shard.Shard) (done bool, err error) {
	p.recordKey, p.noting = commands.RecordKey(p.collection.ID, p.key), noting
	var records []storage.IdempotencyRecord // of the noting shards
	for _, s := range p.collection.Shards {
		record, ok, err := p.db.store.IdempotencyRecord(s.Group, p.recordKey)
		switch {
		case err != nil:
			return false, err
		case ok && record.Fingerprint != p.fingerprint:
			return true, commands.ErrKeyReused
		case ok && slices.Contains(noting, s):
			records = append(records, record)
		}
	}
	if len(records) < len(noting) {
		if p.spread() {
			return false, catalog.ErrStale() // only the new shards have the records
		}
		return false, nil
	}
	var entries []uint64
	for _, record := range records {
		if p.repeatedResult, err = commands.Outcome(record.Fingerprint, record.Result, p.fingerprint); err != nil {
			return true, err
		}
		if index, _ := commands.CutIndex(record.Result); index != 0 {
			entries, p.repeatedIndex = append(entries, index), max(p.repeatedIndex, index)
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
	for i, parts := range p.collection.Divided(ops) {
		if len(parts) > 0 {
			targets = append(targets, p.collection.Shards[i])
		}
	}
	if targets == nil { // some shard must record the key
		return p.collection.Shards[:1]
	}
	return targets
}

// inOrder proposes consecutive operations as one command where possible (see commands.Separate).
// If the collection has several shards, each operation needs a proposal of its own. Otherwise one
// shard could apply an operation although another shard has refused an earlier one.
//
// Operations follow a pending write at once, so that a crash leaves none of them out. An
// operation waits for the write only if its points must exist, and only until waitCtx ends.
func (p *proposal) inOrder(ctx, waitCtx context.Context, ops []api.Operation) ([]api.UpdateResult, error) {
	results := make([]api.UpdateResult, 0, len(ops))
	var pending []uint64
	for len(ops) > 0 {
		n := slices.IndexFunc(ops, commands.Separate)
		if n < 0 {
			n = len(ops)
		}
		if n == 0 || len(p.collection.Shards) > 1 {
			n = 1
		}
		for len(pending) > 0 && slices.ContainsFunc(ops[:n], needsPoints) {
			if err := p.await(waitCtx, pending[0]); err != nil && api.CodeOf(err) != api.CodeWritePending {
				return nil, err
			}
			pending = pending[1:]
		}
		r, err := p.proposeNext(ctx, ops[:n], n == len(ops))
		if err != nil {
			return nil, err
		}
		if r.Pending {
			pending = append(pending, r.OperationID)
		}
		for range n {
			results = append(results, r)
		}
		ops = ops[n:]
	}
	return results, nil
}

// needsPoints reports whether an operation is refused if one of its points is missing.
func needsPoints(op api.Operation) bool { return len(commands.MustExist(&op)) > 0 }

// proposeNext proposes operations that can share a command.
func (p *proposal) proposeNext(ctx context.Context, ops []api.Operation, last bool) (r api.UpdateResult, err error) {
	if !p.continued {
		if r, err = p.proposeHere(ctx, ops, last); !p.interrupted(err) || ops[0].Filter == nil {
			return r, err
		}
	}
	return api.UpdateResult{}, p.resume(ctx, remainder{ops: ops}, last)
}

// proposeHere is proposeNext for a request that has not gone to distributed shards yet.
func (p *proposal) proposeHere(ctx context.Context, ops []api.Operation, last bool) (r api.UpdateResult, err error) {
	if ops[0].Filter != nil {
		err = p.whenThereIsRoom(ctx, ops, func() (err error) {
			r, err = p.proposeFiltered(ctx, ops[0], last)
			return err
		})
		return r, err
	}
	if len(p.collection.Shards) > 1 {
		if err := checkExistence(ctx, p.db.reader.Of(p.collection), &ops[0]); err != nil {
			return r, err
		}
	}
	r.OperationID, err = p.propose(ctx, ops, last)
	return r, err
}

// sent is the outcome of the commands for one shard.
type sent struct {
	index   uint64 // of the last command
	deleted int
	err     error
	begun   bool            // commands before the last one were applied
	rest    []api.Operation // the operations that were left before the last command
}

// propose sends all shards their parts of the operations concurrently. With the last operations of
// a request, the shards also record its idempotency key.
func (p *proposal) propose(ctx context.Context, ops []api.Operation, last bool) (index uint64, err error) {
	if p.continued {
		return 0, p.resume(ctx, remainder{ops: ops, prepared: true}, last)
	}
	outcomes := make(chan sent, len(p.collection.Shards))
	shards := 0
	parts := p.collection.Divided(ops)
	if p.db.untrusted && len(slices.Concat(parts...)) == 0 {
		parts[0] = ops // in a ledger, even operations without points get an entry, and so a proof
	}
	for i, s := range p.collection.Shards {
		if len(parts[i]) == 0 && !(last && slices.Contains(p.noting, s)) {
			continue
		}
		shards++
		if len(p.collection.Shards) == 1 {
			outcomes <- p.send(ctx, s, parts[i], last)
		} else {
			go func() { outcomes <- p.send(ctx, s, parts[i], last) }()
		}
	}
	var rest []api.Operation
	var replaced error
	applied, cut := false, false // a shard has applied all of its part; one has applied only some
	for range shards {
		o := <-outcomes
		index, p.deleted = max(index, o.index), p.deleted+o.deleted
		if catalog.IsStale(o.err) {
			replaced, rest, cut = o.err, append(rest, o.rest...), cut || o.begun
		} else {
			err, applied = cmp.Or(err, o.err), true
		}
	}
	if recorded := applied && last && p.key != ""; recorded && !cut {
		p.begun = false // the idempotency records tell a repetition what is left
	} else {
		p.begun = p.begun || cut || applied && p.partKey == nil // a part with a key is not applied again
	}
	if err == nil && p.interrupted(replaced) {
		return index, p.resume(ctx, remainder{ops: rest, prepared: true}, last)
	}
	return index, cmp.Or(err, replaced)
}

// command returns the command for operations on a shard.
func (p *proposal) command(s *shard.Shard, ops []api.Operation, last bool) commands.Write {
	w := commands.Write{Collection: p.collection.ID, Shard: s.ID, Operations: ops, Switches: p.switches}
	if last {
		w.RecordKey, w.Fingerprint, w.Result = p.recordKey, p.fingerprint, p.result
	}
	return w
}

// send proposes operations for one shard, in as many commands as they need. Only Apply knows how
// large the stored points are. So it may cut a command short, and send continues from there.
func (p *proposal) send(ctx context.Context, s *shard.Shard, ops []api.Operation, last bool) (o sent) {
	usual := cmp.Or(p.itemsMax, api.MaxBatchPoints)
	itemsMax := usual
	checked := len(p.collection.Shards) > 1 // the points of ops[0] are known to exist
	for part, several, begun := ops, len(ops) > 1, false; ; {
		head, tail := commands.Divide(ops, commands.Fitting(ops, itemsMax, p.db.process.CommandBytes))
		if divided := len(head)+len(tail) > len(ops); divided && !checked {
			if o.err, checked = checkExistence(ctx, p.db.reader.Of(p.collection), &ops[0]), true; o.err != nil {
				return o
			}
		}
		if o.err = p.db.budget.awaitSpareDisk(ctx, head...); o.err != nil {
			return o
		}
		w := p.command(s, head, last && len(tail) == 0)
		if p.partKey != nil && !last && len(tail) == 0 {
			w.RecordKey, w.Fingerprint = commands.RecordKey(p.collection.ID, p.partKey(part)), p.fingerprint
		}
		index, result, err := p.write(ctx, s, w.Append)
		if several && begun && p.successors == nil && catalog.IsStale(err) {
			// The new shards would get all operations again, and the first could undo later ones.
			err = api.Refuse(api.KindClosed, api.CodeShardUnavailable,
				"the model or the number of shards has changed after only some of the operations were applied")
		}
		o = sent{index: index, deleted: o.deleted + result.deleted, err: err, begun: begun, rest: ops}
		if result.cut {
			_, tail = commands.Divide(ops, result.done)
		}
		if err != nil || len(tail) == 0 {
			return o
		}
		begun = begun || !result.cut || result.done > 0
		itemsMax = min(2*itemsMax, usual)
		if len(tail) < len(ops) {
			itemsMax, checked = usual, false
		}
		itemsMax, ops = cmp.Or(result.fits, itemsMax), tail
	}
}

// write proposes one command.
func (p *proposal) write(ctx context.Context, s *shard.Shard,
	encode func([]byte) ([]byte, error)) (index uint64, result written, err error) {
	command, err := encode(nil)
	if err != nil {
		return 0, result, err
	}
	err = p.whileOrdinary(ctx, func() error {
		r, err := p.db.log.Propose(ctx, s.Group, command)
		result, _ = r.Value.(written)
		index = cmp.Or(result.first, r.Index)
		return cmp.Or(err, r.Err)
	})
	return index, result, err
}

// proposeFiltered proposes an operation with a filter. The result may be pending.
func (p *proposal) proposeFiltered(ctx context.Context, op api.Operation, last bool) (r api.UpdateResult, err error) {
	m, err := p.collection.CompileFilter(op.Filter)
	if err != nil {
		return r, err
	}
	if p.db.untrusted {
		r.OperationID, err = p.proposeMatching(ctx, op, m, last)
		return r, err
	}
	var w commands.FilteredWrite
	if op.IDs, w.Resolved, err = p.resolve(ctx, &op, m); err != nil {
		return r, err
	}
	if w.Resolved && len(op.IDs) == 0 && (!last || p.key == "") {
		return r, nil
	}
	s := p.collection.Shards[0]
	w.Write = p.command(s, []api.Operation{op}, last)
	index, result, err := p.write(ctx, s, w.Append)
	p.deleted, p.begun = p.deleted+result.deleted, p.begun || err == nil
	if result.repeated {
		return api.UpdateResult{OperationID: result.first, Pending: true}, err // the first attempt may still be pending
	}
	return api.UpdateResult{OperationID: index, Pending: result.pending}, err
}

// resolve returns the ids of the points that match the filter of an operation. ok is false if they
// probably do not fit in one command, cannot be found quickly, or must wait for room.
func (p *proposal) resolve(ctx context.Context, op *api.Operation,
	m *schema.Filter) (ids []api.PointID, ok bool, err error) {
	if p.db.replicated { // this node must have the points of all earlier writes
		if _, err := p.db.log.Barrier(ctx); err != nil {
			return nil, false, err
		}
	}
	if p.spread() {
		return nil, false, catalog.ErrStale()
	}
	if slices.ContainsFunc(p.db.pending.of(p.collection.ID), changesMatches) || p.db.budget.noRoom(p.collection, op.Kind) != nil {
		return nil, false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeMax)
	defer cancel()
	bytesMax := p.db.process.CommandBytes / 2
	ids, bytes, err := p.db.reader.MatchingIDs(ctx, p.collection, op.Kind, m, selectedPerCommand, bytesMax)
	if kind := api.KindOf(err); err != nil && kind != api.KindTimeout && kind != api.KindOverloaded {
		return nil, false, err
	}
	if err != nil || len(ids) > selectedPerCommand || bytes+len(ids)*len(op.Payload) > bytesMax {
		return nil, false, nil
	}
	return ids, true, nil
}

// proposeMatching is proposeFiltered for a ledger, which has no leader that could be trusted with a
// pending write. It proposes the operation for the ids of the matching points. The commands also
// contain the filter, and Apply skips points that do not match it any more.
func (p *proposal) proposeMatching(ctx context.Context, op api.Operation, m *schema.Filter, last bool) (index uint64, err error) {
	ids, bytes, err := p.db.reader.MatchingIDs(ctx, p.collection, op.Kind, m, math.MaxInt, math.MaxInt)
	if err != nil {
		return 0, err
	}
	each := 1 + len(op.Payload) + bytes/max(len(ids), 1)
	op.IDs, p.itemsMax = ids, min(max(p.db.process.CommandBytes/each, 1), testedPerCommand(payload.SizeOf(op.Filter).Tests))
	defer func() { p.itemsMax = 0 }()
	return p.propose(ctx, []api.Operation{op}, last)
}

// AwaitField implements collectionWrite.
func (p *proposal) AwaitField(ctx context.Context, field string, _ api.FieldSchema, wait bool) (pending bool, err error) {
	return p.db.fields.await(ctx, p.collection.ID, field, wait)
}

// RecordedResult implements memories.Writer. The first shard records the key, because a repeated
// request cannot know to which shards the first attempt wrote.
func (p *proposal) RecordedResult(ctx context.Context) (result []byte, done bool, err error) {
	if p.key == "" {
		return nil, false, nil
	}
	done, err = p.repeated(ctx, p.collection.Shards[:1])
	return p.repeatedResult, done, err
}

// Commit implements memories.Writer. With an idempotency key, it must follow RecordedResult.
func (p *proposal) Commit(ctx context.Context, c memories.Changes) (deleted int, err error) {
	p.result = c.Result
	steps := append(slices.Clip(c.Steps), nil) // the last one only records the key
	if len(p.collection.Shards) == 1 {
		steps = [][]api.Operation{slices.Concat(c.Steps...)}
	} else {
		p.partKey = c.PartKeys(p.key)
	}
	for i, step := range steps {
		last := i == len(steps)-1
		if len(step) == 0 && (!last || p.key == "") {
			continue
		}
		if p.db.untrusted { // a ledger refuses a command that needs too many tests
			p.itemsMax = testedPerCommand(mostTests(step))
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
	r, err := p.proposeFiltered(sending, api.Operation{Kind: api.OpDelete, Filter: f}, true)
	if err == nil && r.Pending {
		return p.db.awaitPending(ctx, p.collection.ID, r.OperationID)
	}
	return p.deleted, err
}
