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

// Write applies operations to a collection in order. It returns when all of them are durable and
// visible to every later read. An operation that fits in one command is atomic within a shard. If
// an operation is refused, the earlier ones stay applied and the later ones are not tried.
// Everything that can be checked without reading points is checked for all operations before
// anything changes.
//
// An operation with a filter changes the points that match when it is accepted. If ctx ends after
// that, the error has CodeWritePending, and the operation continues (see pending.go).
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
	results, err = steadily(ctx, db, func() ([]vectord.UpdateResult, error) { return db.write(ctx, name, ops, o, hash) })
	if err == nil {
		db.latencies.writes.Note(time.Since(began))
	}
	return results, err
}

func (db *DB) write(ctx context.Context, name string, ops []vectord.Operation, o vectord.WriteOptions,
	hash uint64) ([]vectord.UpdateResult, error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return nil, err
	}
	adds, grows := false, false // points or terms in memory; bytes on disk
	for i := range ops {
		if err := db.checkOperation(col, &ops[i]); err != nil {
			return nil, err
		}
		adds = adds || ops[i].Kind == vectord.OpUpsert || addsTerms(col, ops[i].Kind)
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
	}
	if slices.ContainsFunc(ops, func(op vectord.Operation) bool { return op.Kind == vectord.OpUpsert }) {
		if err := db.waitForIndex(ctx, col, ops); err != nil {
			return nil, err
		}
	}
	truncated := make([]int, len(ops)) // counted first, because Run replaces the texts by vectors
	for i := range ops {
		truncated[i] = db.models.Truncated(ops[i].Points, col.Spec)
	}
	w := db.writeTo(col, o.IdempotencyKey, hash)
	results, err := w.Run(ctx, ops)
	for i := 0; i < len(results) && err == nil; i++ {
		r := &results[i]
		if r.Truncated = truncated[i]; r.Pending && !o.NoWait {
			r.Pending, err = false, w.Await(ctx, r.OperationID)
		}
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
	if p.apart || col.Placement != nil { // the other log cannot refuse these points
		for _, op := range ops {
			for _, point := range op.Points {
				if err := col.Fields.CheckTerms(point.Payload); err != nil {
					return fmt.Errorf("point %s: %w", point.ID, err)
				}
			}
		}
	}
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
	// Run applies checked operations in order. Results may be pending.
	Run(ctx context.Context, ops []vectord.Operation) ([]vectord.UpdateResult, error)
	// Await waits until the pending write with this id has ended; 0: all that are pending now.
	Await(ctx context.Context, id uint64) error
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
	missing := commands.MustExist(op)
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

// embeddedBytesMax bounds the vectors that one write makes from texts. A text of a few bytes may
// become a vector of several kilobytes, so the limit on the request is not enough.
const embeddedBytesMax = 64 << 20

// embedPoints replaces the texts in checked operations by vectors.
func (db *DB) embedPoints(ctx context.Context, col *catalog.Collection, ops []vectord.Operation) error {
	var batch texts.Batch
	bytes := 0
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
				bytes += 4 * spec.Dim
				// Clone the vector, because it will be normalized in place and other points may
				// share it.
				batch.Add(e, v.Text.Text, func(made []float32) { v.Vector = vectord.Dense(slices.Clone(made)) })
			}
		}
	}
	if bytes == 0 {
		return nil
	}
	if bytes > embeddedBytesMax {
		return vectord.Errorf(vectord.KindTooLarge,
			"the vectors of the texts would take %d bytes, at most %d are accepted: send fewer texts at a time", bytes, embeddedBytesMax)
	}
	if err := requests.ReserveWork(ctx, bytes); err != nil {
		return err
	}
	return batch.Embed(ctx)
}
