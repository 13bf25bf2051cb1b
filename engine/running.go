package engine

import (
	"context"
	"crypto/rand"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/internal/reqctx"
)

// runningWrite is one attempt of a write to a collection, wherever its shards are.
//
// It numbers the items of the request (steps.go), and sends the shards their parts of one group of
// steps after the other (parts.go). Each shard notes in a receipt which items it has applied, and
// skips these from then on (receipts.go). Shards that replace others get their receipts.
//
// So it is always safe to send a group again. That is all that happens when a client repeats a
// write, when two attempts run at once, and when other shards take over halfway. In a cluster, a
// write without an idempotency key gets a temporary one for that last case.
//
// A shard answers a write by filter as soon as it has accepted it. The next steps follow at once,
// so that a crash leaves none of them out.
type runningWrite struct {
	fanout     *fanout
	collection *catalog.Collection // replaced when its shards are
	writeRequest

	steps []step
	// request is nil if the shards keep no receipts.
	request *commands.Request
	// ofClient says that the steps are operations of a client, and not memories.Changes.
	ofClient bool
	prepared bool // the vectors have the form that the collection stores
	counted  bool // see Part

	effects *effect.Record // of Commit; nil for other calls
	earlier earlierAttempts
	// checked is above the start of each step whose points are known to exist.
	checked commands.Number
	// announced says that a later request with the same key will find a receipt.
	announced bool
	begun     bool // this attempt may have sent a part

	index   uint64 // the highest of all parts so far
	deleted int    // points so far
	pending []pendingPart
}

// Run implements collectionWrite.
func (w *runningWrite) Run(ctx context.Context, ops []api.Operation) ([]api.UpdateResult, error) {
	w.begin(stepsOf(ops), true)
	if w.key != "" && !w.applyRecognizesRepetition() {
		results, done, err := w.recorded(ctx)
		if done || err != nil {
			return results, err
		}
	}

	if !w.collection.Distributed { // distributed shards embed their own texts
		if err := prepareVectors(ctx, w.fanout.reader, w.collection, ops); err != nil {
			return nil, err
		}
		w.prepared = true
	}

	sending := ctx
	if commands.Filtered(ops) && !w.fanout.db.isLedger() { // all shards must accept such a write
		var cancel context.CancelFunc
		sending, cancel = reqctx.Linger(ctx)
		defer cancel()
	}
	results, err := w.run(sending, ctx)
	if err != nil || w.key == "" {
		return results, err
	}

	if err := w.recordFormerEnd(sending); err != nil {
		return nil, err
	}
	return w.withLastID(results), nil
}

// Recorded implements collectionWrite.
func (w *runningWrite) Recorded(ctx context.Context, ops []api.Operation) (results []api.UpdateResult, done bool, err error) {
	if w.key == "" {
		return nil, false, nil
	}
	w.begin(stepsOf(ops), true)
	return w.recorded(ctx)
}

func (w *runningWrite) recorded(ctx context.Context) (results []api.UpdateResult, done bool, err error) {
	if _, ended, err := w.lookBack(ctx); ended || err != nil {
		return nil, ended, err
	}
	if !w.isDone(0, len(w.steps)) {
		return nil, false, nil
	}

	reqctx.NoteEntries(ctx, w.earlier.entries...)
	for position := range w.steps {
		results = append(results, w.skip(position))
	}
	return w.withLastID(results), true, nil
}

// withLastID gives the last result the one id that all attempts of a request can know.
func (w *runningWrite) withLastID(results []api.UpdateResult) []api.UpdateResult {
	if len(results) > 0 {
		results[len(results)-1].OperationID = w.index
	}
	return results
}

// RecordedResult implements memories.Writer.
func (w *runningWrite) RecordedResult(ctx context.Context) (result []byte, done bool, err error) {
	if w.key == "" {
		return nil, false, nil
	}
	w.begin(nil, false)
	if result, done, err = w.lookBack(ctx); done && err == nil {
		reqctx.NoteEntries(ctx, w.earlier.entries...)
	}
	return result, done, err
}

// commandGrowthMax is a generous estimate of how many bytes Apply reads and writes for one byte of
// a point. Most of them are the postings of payload indexes.
const commandGrowthMax = 64

// FitsOneCommand implements memories.Writer.
func (w *runningWrite) FitsOneCommand(bytes int) bool {
	return len(w.collection.Shards) == 1 && bytes <= w.fanout.db.commandBytes()/commandGrowthMax
}

// Commit implements memories.Writer.
func (w *runningWrite) Commit(ctx context.Context, c memories.Changes) (deleted int, err error) {
	number := commands.InOrder
	if w.key != "" { // another attempt makes its own operations
		number = commands.ByID
	}

	steps := make([]step, len(c.Steps), len(c.Steps)+1)
	for i, ops := range c.Steps {
		steps[i].Numbered = number(i, ops)
	}
	if w.key != "" {
		steps = append(steps, step{result: c.Result})
	}

	w.begin(steps, false)
	w.prepared = true
	ctx, w.effects = effect.Track(ctx)
	if w.hasFormerLayouts() {
		if _, ended, err := w.lookBack(ctx); ended || err != nil {
			return 0, err
		}
	}

	_, err = w.run(ctx, ctx)
	return w.deleted, err
}

// DeleteMatching implements memories.Writer.
func (w *runningWrite) DeleteMatching(ctx context.Context, f *api.Filter) (deleted int, err error) {
	sending, cancel := reqctx.Linger(ctx) // as in Run
	defer cancel()

	w.begin(stepsOf([]api.Operation{{Kind: api.OpDelete, Filter: f}}), true)
	w.counted = true
	_, err = w.run(sending, ctx)
	return w.deleted, err
}

// begin forgets all of an earlier call, and sets the steps.
func (w *runningWrite) begin(steps []step, ofClient bool) {
	*w = runningWrite{fanout: w.fanout, collection: w.collection, writeRequest: w.writeRequest,
		steps: steps, ofClient: ofClient, announced: w.key == "" || !ofClient}
	w.useReceipts()
}

// useReceipts sets w.request if the write needs receipts, and its log has them.
func (w *runningWrite) useReceipts() {
	switch {
	case w.request != nil, w.fanout.db.Version() < logversion.Second:
	case w.key != "":
		w.request = &commands.Request{Key: commands.ReceiptKeyOf(w.key), Fingerprint: w.fingerprint}
	case w.fanout.shards != nil: // other shards may take over
		w.request = &commands.Request{KeyKind: commands.KeyTemporary}
		rand.Read(w.request.Key[:]) // never fails
	}
}

// run applies all steps, and returns a result for each. A step waits for pending writes, or for
// room among them, only until waitCtx ends.
func (w *runningWrite) run(ctx, waitCtx context.Context) ([]api.UpdateResult, error) {
	results := make([]api.UpdateResult, 0, len(w.steps))
	for len(results) < len(w.steps) {
		end, result, err := w.runGroup(ctx, waitCtx, len(results))
		if err != nil {
			return nil, err
		}
		results = append(results, slices.Repeat([]api.UpdateResult{result}, end-len(results))...)
	}
	return results, nil
}

// runGroup applies the group that begins with the step at a position, and returns its end. If its
// shards refuse it because others replace them, it sends the group again.
func (w *runningWrite) runGroup(ctx, waitCtx context.Context, first int) (end int, result api.UpdateResult, err error) {
	var effects *effect.Record
	if w.request == nil && w.key == "" && w.fanout.shards != nil {
		ctx, effects = effect.Track(ctx)
	}

	sent := sentParts{}
	var before *catalog.Collection // as of the last try
	err = w.retry(ctx, func() (err error) {
		w.useReceipts() // the version may have risen

		wasReplaced := before != nil && !slices.Equal(before.IDs(), w.collection.IDs())
		if wasReplaced {
			if _, _, err := w.readOutcome(ctx, true); err != nil {
				return err
			}
		}
		before = w.collection

		end, result, err = w.tryGroup(ctx, waitCtx, first, sent)
		if catalog.IsStale(err) && effects.Happened() {
			return errNoReceipts
		}
		return err
	})
	return end, result, err
}

// errNoReceipts ends a write that cannot be sent again. Only a cluster with an earlier version of
// the log has such writes.
var errNoReceipts = api.Refuse(api.KindClosed, api.CodeShardUnavailable,
	"the model or the number of shards has changed during the write, and not all nodes are upgraded yet")

// tryGroup is one try of runGroup, with the present shards.
func (w *runningWrite) tryGroup(ctx, waitCtx context.Context, first int,
	sent sentParts) (end int, result api.UpdateResult, err error) {
	for {
		g := groupAt(w.steps, first, w.mayMerge(w.layout()))
		if w.isDone(first, g.end) {
			return g.end, w.skip(first), nil
		}

		result, refusal := w.sendGroup(ctx, waitCtx, &g, sent)
		if !w.mayBeOutdated(refusal) {
			return g.end, result, refusal
		}

		// The checks have seen the present state. Another attempt may have passed them, and then
		// filled the shard or deleted the points.
		checked := max(w.checked, commands.StartOf(first))
		if _, _, err := w.readOutcome(ctx, true); err != nil {
			return 0, result, err
		}
		pointsHaveExisted := api.KindOf(refusal) == api.KindNotFound && w.checked > checked
		if !pointsHaveExisted && !w.isDone(first, g.end) {
			return 0, result, refusal
		}
	}
}

// mayBeOutdated reports whether an error may only mean that another attempt has come further.
func (w *runningWrite) mayBeOutdated(err error) bool {
	if err == nil || w.key == "" || !w.ofClient || catalog.IsStale(err) {
		return false
	}
	kind := api.KindOf(err)
	isRefusal := kind != api.KindTimeout && kind != api.KindClosed
	return kind == api.KindNotFound || isRefusal && w.collection.Distributed
}

// isDone reports whether earlier attempts have applied the steps from first to end-1.
func (w *runningWrite) isDone(first, end int) bool {
	for position := first; position < end && w.earlier.found; position++ {
		if !w.steps[position].isDone(position, &w.earlier.Receipt) {
			return false
		}
	}
	return w.earlier.found
}

// skip returns the result of a step that an earlier attempt has applied.
func (w *runningWrite) skip(position int) api.UpdateResult {
	w.index = max(w.index, w.earlier.Index)
	if !w.steps[position].byFilter || w.fanout.db.isLedger() {
		return api.UpdateResult{}
	}

	// The write may still be pending. Only the id of the last step is known.
	var id uint64
	if position == len(w.steps)-1 && !w.collection.Distributed {
		id = w.earlier.Index
	}
	w.expectAll(id)
	return api.UpdateResult{Pending: !w.collection.Distributed}
}

// retry is fanout.retry for a function that uses w.collection. It replaces that by the present
// state if the shards are distributed, because they follow the catalog.
//
// A write of memories decides by what it reads, and the shards of the main DB stay readable after
// they were replaced. Only a command that they have accepted shows that its reads were current.
// Without one, retry returns catalog.ErrStale, and the request begins again.
func (w *runningWrite) retry(ctx context.Context, fn func() error) error {
	mustBeginAgain := false
	err := w.fanout.retry(ctx, func() error {
		now := w.fanout.catalog.Current(w.collection)
		if now == nil && w.collection.Distributed {
			return api.Errorf(api.KindNotFound, "the collection or its shard key was deleted while the write waited")
		}

		if now != nil && now.Distributed {
			mustBeginAgain = !w.collection.Distributed && !w.ofClient && !w.effects.Happened()
			if mustBeginAgain {
				return nil
			}
			w.collection = now
		}
		return fn()
	})

	if mustBeginAgain {
		return catalog.ErrStale()
	}
	return err
}
