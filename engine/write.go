package engine

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/engine/memory"
	"github.com/vectord/vectord/engine/payload"
	"github.com/vectord/vectord/engine/placed"
	"github.com/vectord/vectord/engine/shard"
	"github.com/vectord/vectord/engine/texts"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/crosslog"
	"github.com/vectord/vectord/internal/requests"
)

// selectedPerCommand bounds the points that one command of a filtered operation changes.
const selectedPerCommand = 4096

// Write applies operations to a collection in order. It returns when all of them are durable and
// visible to every later read. Each operation is atomic within a shard. If an operation is refused,
// the earlier ones stay applied and the later ones are not tried. Everything that can be checked
// without reading points is checked for all operations before anything changes.
//
// An operation with a filter changes the points that match when it is proposed and still match when
// it is applied.
func (db *DB) Write(ctx context.Context, name string, ops []vectord.Operation,
	o vectord.WriteOptions) (results []vectord.UpdateResult, err error) {
	began := time.Now()
	// Hash the request before its texts are embedded, because a model may return slightly different
	// vectors each time.
	hash := uint64(0)
	if o.IdempotencyKey != "" {
		if hash, err = commands.Fingerprint(ops); err != nil {
			return nil, err
		}
	}
	// If the shards of the collection are being replaced, steadily writes to the new ones.
	results, err = steadily(ctx, db, func() ([]vectord.UpdateResult, error) { return db.write(ctx, name, ops, o.IdempotencyKey, hash) })
	if err == nil {
		db.latencies.writes.Note(time.Since(began))
	}
	return results, err
}

func (db *DB) write(ctx context.Context, name string, ops []vectord.Operation, key string,
	hash uint64) ([]vectord.UpdateResult, error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return nil, err
	}
	adds, grows := false, false
	for i := range ops {
		if err := db.checkOperation(col, &ops[i]); err != nil {
			return nil, err
		}
		adds = adds || ops[i].Kind == vectord.OpUpsert
		grows = grows || !frees(ops[i].Kind)
	}
	if err := db.checkStrictWrite(ctx, col, ops); err != nil {
		return nil, err
	}
	if grows {
		if err := db.budget.AdmitDisk(); err != nil {
			return nil, err
		}
	}
	if adds {
		if err := db.budget.Admit(); err != nil {
			return nil, err
		}
		if err := db.waitForIndex(ctx, col, ops); err != nil {
			return nil, err
		}
	}
	truncated := make([]int, len(ops)) // counted first, because Run replaces the texts by vectors
	for i := range ops {
		truncated[i] = db.models.Truncated(ops[i].Points, col.Spec)
	}
	results, err := db.writeTo(col, key, hash).Run(ctx, ops)
	for i := range results {
		results[i].Truncated = truncated[i]
	}
	return results, err
}

// prepareUpsert prepares an operation that adds points for a completed task or for a write of
// memories. It does the same checks as Write, and then turns texts into vectors.
func (db *DB) prepareUpsert(ctx context.Context, col *catalog.Collection, ops []vectord.Operation) error {
	for _, step := range []func() error{
		func() error { return db.checkOperation(col, &ops[0]) },
		func() error { return db.checkStrictWrite(ctx, col, ops) },
		db.budget.Admit,
		func() error { return db.waitForIndex(ctx, col, ops) },
		func() error { return db.embedPoints(ctx, col, ops) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	col.Prepare(ops)
	return nil
}

// PrepareWrites checks the points and memories that a completed task writes, and embeds their
// texts. The last parameter says whether the task is in another log than this DB's collections.
// That is so for all tasks of teams.
func (db *DB) PrepareWrites(ctx context.Context, e *vectord.Effects, apart bool) (crosslog.EffectWrites, error) {
	return steadily(ctx, db, func() (crosslog.EffectWrites, error) { return db.prepareWrites(ctx, e, apart) })
}

func (db *DB) prepareWrites(ctx context.Context, e *vectord.Effects, apart bool) (crosslog.EffectWrites, error) {
	p := preparation{db: db, apart: apart, others: elsewhere{}}
	err := p.addPoints(ctx, e.Points)
	if err == nil && e.Memories != nil {
		err = p.addMemories(ctx, e.Memories)
	}
	if err == nil {
		err = p.intend()
	}
	if err != nil {
		if p.writes.Release != nil {
			p.writes.Release()
		}
		return crosslog.EffectWrites{}, err
	}
	return p.writes, nil
}

// preparation is the state of PrepareWrites.
type preparation struct {
	db     *DB
	apart  bool
	writes crosslog.EffectWrites
	others elsewhere // writes for other logs
}

func (p *preparation) addPoints(ctx context.Context, points map[string][]vectord.Point) error {
	for _, name := range slices.Sorted(maps.Keys(points)) {
		col, ops, err := p.db.prepareWrite(ctx, name, points[name])
		if err == nil {
			err = p.add(col, ops)
		}
		if err != nil {
			return fmt.Errorf("%w (points.%s)", err, name)
		}
	}
	return nil
}

func (p *preparation) addMemories(ctx context.Context, m *vectord.MemoryEffects) error {
	corrects := slices.ContainsFunc(m.Memories, func(m vectord.Memory) bool { return m.Supersedes != nil })
	if p.apart && (m.Dedup != nil || corrects) {
		return vectord.Errorf(vectord.KindUnsupported,
			"memories: dedup and supersedes are not supported for the task of a team, because they are decided "+
				"in the log of the collection: write the memories before completing the task")
	}
	col, err := p.db.catalog.Resolve(m.Collection)
	if err != nil {
		return err
	}
	var ops []vectord.Operation
	ops, p.writes.Memories, p.writes.Release, err = p.db.prepareMemories(ctx, m.Collection, m.Memories, m.Dedup)
	if err != nil {
		return fmt.Errorf("%w (memories)", err)
	}
	return p.add(col, ops)
}

func (p *preparation) add(col *catalog.Collection, ops []vectord.Operation) (err error) {
	if col.Placement == nil {
		p.writes.Own, err = appendWrites(p.writes.Own, col, ops)
		return err
	}
	// On a standalone server, PlacedShard returns an error. Such a server could never deliver the
	// writes.
	if _, err := p.db.reader.PlacedShard(col.Placement[0]); err != nil {
		return err
	}
	return p.others.addPlaced(col, ops)
}

// intend turns the writes for other logs into intents (see intents.go).
func (p *preparation) intend() (err error) {
	if p.apart && len(p.writes.Own) > 0 {
		p.others[crosslog.ClusterLog] = &intentWrites{commands: p.writes.Own}
		p.writes.Own = nil
	}
	if len(p.others) == 0 {
		return nil
	}
	if err := p.db.requireVersion(uint32(commands.KindDeliver.Version())); err != nil {
		return err
	}
	p.writes.Intents, err = p.others.intents()
	return err
}

// prepareWrite returns the operations that write the points of a completed task to one collection.
func (db *DB) prepareWrite(ctx context.Context, name string,
	points []vectord.Point) (*catalog.Collection, []vectord.Operation, error) {
	ops := []vectord.Operation{{Kind: vectord.OpUpsert, Points: points}}
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return nil, nil, err
	}
	return col, ops, db.prepareUpsert(ctx, col, ops)
}

// appendWrites appends one command for each shard that the operations change.
func appendWrites(writes []byte, col *catalog.Collection, ops []vectord.Operation) ([]byte, error) {
	for i, parts := range col.Divided(ops) {
		if len(parts) == 0 {
			continue
		}
		w := commands.Write{Collection: col.ID, Shard: col.Shards[i].ID, Operations: parts}
		command, err := w.Append(nil)
		if err != nil {
			return nil, err
		}
		writes = binary.AppendBytes(writes, command)
	}
	return writes, nil
}

// anyWrite is a running write to a collection. There are two implementations. A proposal writes to
// the log of this DB. A placed.Write writes to the DBs of a placed collection's shards.
type anyWrite interface {
	// Run applies checked operations in order.
	Run(ctx context.Context, ops []vectord.Operation) ([]vectord.UpdateResult, error)
	// AwaitField reports whether a new payload index is still being built. If wait is set, it first
	// waits until the index is ready or ctx ends.
	AwaitField(ctx context.Context, field string, schema vectord.FieldSchema, wait bool) (pending bool, err error)
	// Store writes memories and returns the outcome for each of them.
	Store(ctx context.Context, w *memory.Write) ([]vectord.MemoryResult, error)
	// Touch records one use of each memory and returns how many of them exist.
	Touch(ctx context.Context, ids []vectord.PointID) (int, error)
	// Pin pins memories, or unpins them, and returns how many of them exist.
	Pin(ctx context.Context, ids []vectord.PointID, pinned bool) (int, error)
	// Forget deletes the selected memories and returns how many there were. The filter f has the
	// same conditions as s, but without the ids.
	Forget(ctx context.Context, s vectord.MemorySelector, f *vectord.Filter) (int, error)
}

// writeTo begins a write. The key is the idempotency key of the request, which may be empty. The
// hash is the fingerprint of a request with a key.
func (db *DB) writeTo(c *catalog.Collection, key string, hash uint64) anyWrite {
	if c.Placement != nil {
		return &placed.Write{DB: &db.placed, Collection: c, Key: key, Fingerprint: hash}
	}
	return &proposal{db: db, collection: c, key: key, fingerprint: hash}
}

// waitForIndex holds writers back while too many vectors wait for the graph, because every search
// scans them.
func (db *DB) waitForIndex(ctx context.Context, col *catalog.Collection, ops []vectord.Operation) error {
	points := 0
	for i := range ops {
		points += len(ops[i].Points)
	}
	began := time.Now()
	for _, s := range col.Shards {
		for _, x := range s.Indexes() {
			if err := x.AwaitRoom(ctx, began, 1+points/len(col.Shards)); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkExistence returns an error if a point that the operation names does not exist. It is for
// operations that are split into several commands, since some of these could be refused and others
// applied. For a single command, Apply does this check itself, and also notices points that are
// deleted just before the command.
func (db *DB) checkExistence(ctx context.Context, c *catalog.Collection, op *vectord.Operation) error {
	missing := mustExist(op)
	if len(missing) == 0 {
		return nil
	}
	of := db.reader.Of(c)
	err := of.Each(requests.RequireShards(ctx), of.Request(nil), missing, vectord.Selection{}, func(p shard.Point) error {
		if p.ID != missing[0] {
			return shard.NoPoint(missing[0])
		}
		missing = missing[1:]
		return nil
	})
	if err == nil && len(missing) > 0 {
		err = shard.NoPoint(missing[0])
	}
	return err
}

// mustExist returns the ids of the points that must exist. If one is missing, the operation is
// refused.
func mustExist(op *vectord.Operation) []vectord.PointID {
	if op.Kind == vectord.OpUpsert || op.Kind == vectord.OpDelete {
		return nil
	}
	ids := slices.Clip(op.IDs) // append must not write into the operation's list
	for i := range op.Points {
		ids = append(ids, op.Points[i].ID)
	}
	return ids
}

// checkOperation checks everything about an operation that can be checked before it reaches the
// log. It also converts texts to sparse vectors.
func (db *DB) checkOperation(c *catalog.Collection, op *vectord.Operation) error {
	switch op.Kind {
	case vectord.OpUpsert, vectord.OpUpdateVectors:
		if op.UpdateMode > vectord.WriteExists {
			return vectord.Errorf(vectord.KindInvalid, "update_mode: unknown mode %d", op.UpdateMode)
		}
		if _, err := c.CompileFilter(op.UpdateFilter); err != nil {
			return err
		}
		return db.checkPoints(c, op)
	case vectord.OpDelete, vectord.OpSetPayload, vectord.OpOverwritePayload, vectord.OpDeletePayload,
		vectord.OpClearPayload, vectord.OpDeleteVectors, vectord.OpSetExpiry:
	default:
		return vectord.Errorf(vectord.KindInvalid, "unknown operation %d", op.Kind)
	}
	if len(op.IDs) > 0 && op.Filter != nil {
		return vectord.Errorf(vectord.KindInvalid, "points and filter are both given, expected one of them")
	}
	if _, err := c.CompileFilter(op.Filter); err != nil {
		return err
	}
	switch op.Kind {
	case vectord.OpSetPayload, vectord.OpOverwritePayload:
		if err := payload.Check("payload", op.Payload); err != nil {
			return err
		}
		if op.Key != "" {
			path, err := payload.ParsePath(op.Key)
			if err != nil {
				return err
			}
			if depth := len(path) + vectord.JSONDepth(op.Payload); depth > vectord.MaxPayloadDepth {
				return vectord.Errorf(vectord.KindUnprocessable, "payload: nested %d deep below its key, at most %d are accepted",
					depth, vectord.MaxPayloadDepth)
			}
		}
	case vectord.OpDeletePayload:
		if _, err := payload.ParsePaths(op.Keys); err != nil {
			return err
		}
	case vectord.OpDeleteVectors:
		if len(op.Keys) == 0 {
			return vectord.Errorf(vectord.KindUnprocessable, "vector: at least one name must be given")
		}
		if _, err := c.NumbersOf(op.Keys); err != nil {
			return err
		}
	}
	return nil
}

// checkPoints checks the points of an operation. If an upsert contains a point several times, only
// the last one is kept. An update of vectors may contain several parts for the same point.
func (db *DB) checkPoints(c *catalog.Collection, op *vectord.Operation) error {
	places := make(map[vectord.PointID]int, len(op.Points)) // position of the last point with this id
	for i, p := range op.Points {
		if op.Kind == vectord.OpUpdateVectors && len(p.Vectors) == 0 {
			return vectord.Errorf(vectord.KindUnprocessable,
				"points[%d].vector: must specify vectors to update for point %s", i, p.ID)
		}
		places[p.ID] = i
		if err := db.takeTexts(c, p.Vectors); err != nil {
			return fmt.Errorf("%w (points[%d], id %s)", err, i, p.ID)
		}
		if err := c.CheckVectors(p.Vectors); err != nil {
			return fmt.Errorf("%w (points[%d], id %s)", err, i, p.ID)
		}
		if err := payload.Check("payload of point "+p.ID.String(), p.Payload); err != nil {
			return err
		}
	}
	if op.Kind == vectord.OpUpsert && len(places) < len(op.Points) {
		last := make([]vectord.Point, 0, len(places))
		for i, p := range op.Points {
			if places[p.ID] == i {
				last = append(last, p)
			}
		}
		op.Points = last
	}
	return nil
}

// takeTexts converts the texts of a point to sparse vectors. For dense vectors it checks that there
// is a model.
func (db *DB) takeTexts(c *catalog.Collection, vectors vectord.Vectors) error {
	for i := range vectors {
		if i > 0 && slices.ContainsFunc(vectors[:i], func(v vectord.NamedVector) bool { return v.Name == vectors[i].Name }) {
			return vectord.Errorf(vectord.KindInvalid, "vector name %q is given twice", vectors[i].Name)
		}
		v := &vectors[i].Vector
		if v.Kind != vectord.TextVector {
			continue
		}
		spec, err := c.Spec(vectors[i].Name)
		if err != nil {
			return err
		}
		switch spec.Kind {
		case vectord.SparseVector:
			*v, err = texts.Sparse(v.Text, false)
		case vectord.DenseVector:
			_, err = db.models.For(v.Text, spec)
		default:
			err = vectord.Errorf(vectord.KindUnsupported, "vector name %q: no model makes a %s of a text", spec.Name, spec.Kind)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// frees reports whether operations of a kind free disk space.
func frees(kind vectord.OperationKind) bool {
	switch kind {
	case vectord.OpDelete, vectord.OpDeletePayload, vectord.OpClearPayload, vectord.OpDeleteVectors:
		return true
	}
	return false
}

// embedPoints replaces the texts in checked operations by vectors.
func (db *DB) embedPoints(ctx context.Context, col *catalog.Collection, ops []vectord.Operation) error {
	var batch texts.Batch
	for _, op := range ops {
		for _, p := range op.Points {
			for i := range p.Vectors {
				v := &p.Vectors[i]
				if v.Kind != vectord.TextVector {
					continue
				}
				spec, err := col.Spec(v.Name)
				if err != nil {
					return err
				}
				e, err := db.models.For(v.Text, spec)
				if err != nil {
					return err
				}
				// Clone the vector, because it will be normalized in place and other points may
				// share it.
				batch.Add(e, v.Text.Text, func(made []float32) { v.Vector = vectord.Dense(slices.Clone(made)) })
			}
		}
	}
	return batch.Embed(ctx)
}

// proposal sends the operations of one Write to the log.
type proposal struct {
	db          *DB
	collection  *catalog.Collection
	key         string   // idempotency key; may be empty
	receipt     [16]byte // hash of the key; zero if there is none
	fingerprint uint64   // hash of the request, if it has a key
	// These shards record the idempotency key. Each of them gets the last command of the write,
	// even if the command changes nothing there.
	noting []*shard.Shard
	// answer, if not nil, is recorded with the key. If the request is a repetition, repeatedAnswer
	// is the answer that the first attempt recorded.
	answer, repeatedAnswer []byte
	repeatedIndex          uint64 // of the last entry of the first attempt; only ledgers record it
	deleted                int    // number of deleted points so far
}

// Run implements anyWrite.
func (p *proposal) Run(ctx context.Context, ops []vectord.Operation) ([]vectord.UpdateResult, error) {
	if p.key != "" {
		p.receipt = commands.ReceiptKey(p.collection.ID, p.key)
		p.noting = p.targets(ops)
		// The filters are resolved below. A repeated request must not resolve them again, because
		// other points may match now than at the first attempt.
		if done, err := p.repeated(ctx); done || err != nil {
			results := make([]vectord.UpdateResult, len(ops))
			if len(ops) > 0 {
				results[len(ops)-1].OperationID = p.repeatedIndex
			}
			return results, err
		}
	}
	if err := p.db.embedPoints(ctx, p.collection, ops); err != nil {
		return nil, err
	}
	p.collection.Prepare(ops)
	return p.inOrder(ctx, ops)
}

// repeated reports whether all shards in p.noting have already recorded the idempotency key. It
// returns an error if the key was used for another request.
func (p *proposal) repeated(ctx context.Context) (done bool, err error) {
	var entries []uint64
	for _, s := range p.noting {
		receipt, ok, err := p.db.store.Receipt(s.Group, p.receipt)
		if err != nil || !ok {
			return false, err
		}
		if p.repeatedAnswer, err = commands.Outcome(receipt.Fingerprint, receipt.Result, p.fingerprint); err != nil {
			return true, err
		}
		if index, _ := commands.CutIndex(receipt.Result); index != 0 {
			entries, p.repeatedIndex = append(entries, index), max(p.repeatedIndex, index)
		}
	}
	requests.NoteEntries(ctx, entries...)
	return true, nil
}

// targets returns the shards that the operations change. If an operation has a filter, that means
// all shards.
func (p *proposal) targets(ops []vectord.Operation) []*shard.Shard {
	if len(p.collection.Shards) == 1 ||
		slices.ContainsFunc(ops, func(op vectord.Operation) bool { return op.Filter != nil }) {
		return p.collection.Shards
	}
	var targets []*shard.Shard
	for i, parts := range p.collection.Divided(ops) {
		if len(parts) > 0 {
			targets = append(targets, p.collection.Shards[i])
		}
	}
	return targets
}

// inOrder proposes consecutive operations as one command where possible (see commands.Separate).
// If the collection has several shards, each operation needs a proposal of its own. Otherwise one
// shard could apply an operation although another shard has refused an earlier one.
func (p *proposal) inOrder(ctx context.Context, ops []vectord.Operation) ([]vectord.UpdateResult, error) {
	results := make([]vectord.UpdateResult, 0, len(ops))
	for len(ops) > 0 {
		n := slices.IndexFunc(ops, commands.Separate)
		if n < 0 {
			n = len(ops)
		}
		if len(p.collection.Shards) > 1 {
			n = min(n, 1)
		}
		var index uint64
		var err error
		switch {
		case n == 0 && ops[0].Filter != nil:
			n = 1
			index, err = p.proposeFiltered(ctx, ops[0], len(ops) == 1)
		case n == 0:
			n = 1
			index, err = p.proposeLong(ctx, ops[0], len(ops) == 1)
		default:
			if len(p.collection.Shards) > 1 {
				err = p.db.checkExistence(ctx, p.collection, &ops[0])
			}
			if err == nil {
				index, err = p.propose(ctx, ops[:n], n == len(ops))
			}
		}
		if err != nil {
			return nil, err
		}
		for range n {
			results = append(results, vectord.UpdateResult{OperationID: index})
		}
		ops = ops[n:]
	}
	return results, nil
}

// proposeLong splits an operation into several commands.
func (p *proposal) proposeLong(ctx context.Context, op vectord.Operation, last bool) (index uint64, err error) {
	if err := p.db.checkExistence(ctx, p.collection, &op); err != nil {
		return 0, err
	}
	points, ids := op.Points, op.IDs
	for err == nil && len(points)+len(ids) > 0 {
		n, m := min(len(points), vectord.MaxBatchPoints), min(len(ids), vectord.MaxBatchPoints)
		op.Points, op.IDs = points[:n], ids[:m]
		points, ids = points[n:], ids[m:]
		index, err = p.propose(ctx, []vectord.Operation{op}, last && len(points)+len(ids) == 0)
	}
	return index, err
}

// propose sends all shards their parts of the operations concurrently. With the last operations of
// a request, the shards also record its idempotency key.
func (p *proposal) propose(ctx context.Context, ops []vectord.Operation, last bool) (index uint64, err error) {
	type outcome struct {
		result vectord.Result
		err    error
	}
	outcomes := make(chan outcome, len(p.collection.Shards))
	sent := 0
	parts := p.collection.Divided(ops)
	if p.db.untrusted && len(slices.Concat(parts...)) == 0 {
		parts[0] = ops // in a ledger, even operations without points get an entry, and so a proof
	}
	for i, s := range p.collection.Shards {
		w := commands.Write{Collection: p.collection.ID, Shard: s.ID, Operations: parts[i]}
		if last {
			w.Receipt, w.Fingerprint, w.Answer = p.receipt, p.fingerprint, p.answer
		}
		if len(w.Operations) == 0 && !(last && slices.Contains(p.noting, s)) {
			continue
		}
		command, err := w.Append(nil)
		if err != nil {
			return 0, err
		}
		sent++
		propose := func() {
			r, err := p.db.log.Propose(ctx, s.Group, command)
			outcomes <- outcome{r, err}
		}
		if len(p.collection.Shards) == 1 {
			propose()
		} else {
			go propose()
		}
	}
	for range sent {
		o := <-outcomes
		index = max(index, o.result.Index)
		if o.err == nil {
			o.err = o.result.Err
		}
		deleted, _ := o.result.Value.(int)
		p.deleted += deleted
		if err == nil {
			err = o.err
		}
	}
	return index, err
}

// proposeFiltered resolves the filter of an operation to ids, and proposes the operation for the
// points with these ids.
func (p *proposal) proposeFiltered(ctx context.Context, op vectord.Operation, last bool) (index uint64, err error) {
	m, err := p.collection.CompileFilter(op.Filter)
	if err != nil {
		return 0, err
	}
	ids, err := p.db.reader.MatchingIDs(ctx, p.collection, m)
	if err != nil {
		return 0, err
	}
	return p.proposeFor(ctx, ids, op, last)
}

// proposeFor proposes an operation on the given points, in commands of bounded size. The commands
// also contain the operation's filter, and Apply skips points that do not match it any more.
func (p *proposal) proposeFor(ctx context.Context, ids []vectord.PointID, op vectord.Operation,
	last bool) (index uint64, err error) {
	for {
		n := min(len(ids), selectedPerCommand)
		op.IDs = ids[:n]
		ids = ids[n:]
		index, err = p.propose(ctx, []vectord.Operation{op}, last && len(ids) == 0)
		if err != nil || len(ids) == 0 {
			return index, err
		}
	}
}

// AwaitField implements anyWrite.
func (p *proposal) AwaitField(ctx context.Context, field string, _ vectord.FieldSchema, wait bool) (pending bool, err error) {
	return p.db.awaitField(ctx, p.collection.ID, field, wait)
}
