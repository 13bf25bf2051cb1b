package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
)

// The completion of a task can write points and memories. A Coordinator prepares these effects
// before the completion is proposed. Those for the task's own log are applied in the same commit as
// the completion. The others go through the outbox (see outbox.go).

// PrepareWrites checks the points and memories that a completed task writes, and embeds their
// texts. If otherLog is true, the task is in another log than the main DB.
// That is so for all tasks of teams.
func (co *Coordinator) PrepareWrites(ctx context.Context, e *api.Effects, otherLog bool) (logentry.EffectWrites, error) {
	began := time.Now()
	w, err := retry(ctx, co.fanout, func() (logentry.EffectWrites, error) { return co.prepareWrites(ctx, e, otherLog) })
	w.OnCommit = func() { co.wrote(began, nil) }
	return w, err
}

func (co *Coordinator) prepareWrites(ctx context.Context, e *api.Effects, otherLog bool) (logentry.EffectWrites, error) {
	ctx = admission.KeepPlace(ctx)
	p := preparation{coordinator: co, otherLog: otherLog, others: elsewhere{}}
	err := p.addPoints(ctx, e.Points)
	if err == nil && e.Memories != nil {
		err = p.addMemories(ctx, e.Memories)
	}
	if err == nil {
		err = p.fillOutbox()
	}
	if err != nil {
		if p.writes.Release != nil {
			p.writes.Release()
		}
		return logentry.EffectWrites{}, err
	}
	return p.writes, nil
}

// preparation is the state of PrepareWrites.
type preparation struct {
	coordinator *Coordinator
	otherLog    bool
	writes      logentry.EffectWrites
	others      elsewhere // writes for other logs
}

func (p *preparation) addPoints(ctx context.Context, points map[string][]api.Point) error {
	for _, name := range slices.Sorted(maps.Keys(points)) {
		col, ops, err := p.coordinator.prepareWrite(ctx, name, points[name])
		if err == nil {
			err = p.add(col, ops, false)
		}
		if err != nil {
			return fmt.Errorf("%w (points.%s)", err, name)
		}
	}
	return nil
}

func (p *preparation) addMemories(ctx context.Context, m *api.MemoryEffects) error {
	corrects := slices.ContainsFunc(m.Memories, func(m api.Memory) bool { return m.Supersedes != nil })
	if p.otherLog && (m.Dedup != nil || corrects) {
		return api.Errorf(api.KindUnsupported,
			"memories: dedup and supersedes are not supported for the task of a team, because they are decided "+
				"in the log of the collection: write the memories before completing the task")
	}
	col, err := p.coordinator.catalog.View(m.Collection)
	if err != nil {
		return err
	}
	var ops []api.Operation
	ops, p.writes.Memories, p.writes.Release, err = p.coordinator.prepareMemories(ctx, col, m.Memories, m.Dedup)
	if err != nil {
		return fmt.Errorf("%w (memories)", err)
	}
	return p.add(col, ops, m.Dedup != nil || corrects)
}

// add adds operations on a collection. inOrder says that no shard may apply one of them before all
// shards have applied the upserts.
func (p *preparation) add(col *catalog.Collection, ops []api.Operation, inOrder bool) (err error) {
	if col.Sealed() {
		return catalog.ErrStale()
	}
	if ops, err = col.Bind(ops); err != nil {
		return err
	}
	if p.otherLog || col.Distributed { // the other log cannot refuse these points
		for _, op := range ops {
			for _, point := range op.Points {
				if err := col.Fields.CheckTerms(point.Payload); err != nil {
					return fmt.Errorf("point %s: %w", point.ID, err)
				}
			}
		}
	}
	if !col.Distributed {
		p.writes.Own, err = appendWrites(p.writes.Own, col, ops)
		return err
	}
	// On a standalone server, ShardClient returns an error. Such a server could never deliver the
	// writes.
	if _, err := p.coordinator.fanout.reader.ShardClient(col.Placement[0]); err != nil {
		return err
	}
	if inOrder {
		return p.others.addInOrder(col, ops)
	}
	return p.others.addDistributed(&col.ShardMap, col.Revision, len(col.Switches.Names), ops)
}

// fillOutbox turns the writes for other logs into outbox messages (see outbox.go).
func (p *preparation) fillOutbox() (err error) {
	if p.otherLog && len(p.writes.Own) > 0 {
		p.others[logentry.ClusterLog] = &outboxWrites{commands: p.writes.Own}
		p.writes.Own = nil
	}
	if len(p.others) == 0 {
		return nil
	}
	p.writes.Outbox, err = p.others.messages()
	return err
}

// prepareWrite returns the operations that write the points of a completed task to one collection.
func (co *Coordinator) prepareWrite(ctx context.Context, name string,
	points []api.Point) (*catalog.Collection, []api.Operation, error) {
	ops := []api.Operation{{Kind: api.OpUpsert, Points: points}}
	col, err := co.viewOfOneKey(name, "the points of a completion")
	if err != nil {
		return nil, nil, err
	}
	return col, ops, co.prepareUpsert(ctx, col, ops)
}

// appendWrites appends one command for each shard that the operations change.
func appendWrites(writes []byte, col *catalog.Collection, ops []api.Operation) ([]byte, error) {
	for i, parts := range col.Divided(ops) {
		if len(parts) == 0 {
			continue
		}
		w := commands.Write{Collection: col.ID, Shard: col.Shards[i].ID, Operations: parts, Switches: len(col.Switches.Names)}
		command, err := w.Append(nil)
		if err != nil {
			return nil, err
		}
		writes = binary.AppendBytes(writes, command)
	}
	return writes, nil
}

// effectFactor is how many times more than a command the points of a completed task may read and
// write. They cannot be applied in parts.
const effectFactor = 4

// Write applies the writes that PrepareWrites returned. It applies all of them, or refuses and
// applies none.
func (a *Applier) Write(b []byte) (refusal, err error) {
	parts, gone, err := a.located(b)
	if err != nil {
		return nil, err
	}
	if gone {
		return errCollectionGone, nil
	}
	if slices.ContainsFunc(parts, locatedWrite.moved) {
		return catalog.ErrStale(), nil
	}
	for _, p := range parts {
		if fits, err := a.adaptToModels(p.Write, p.Operations); err != nil {
			return nil, err
		} else if !fits {
			return errModelChanged, nil
		}
		for i := range p.Operations {
			for j := range p.Operations[i].Points {
				if refusal := p.collection.CheckVectors(p.Operations[i].Points[j].Vectors); refusal != nil {
					return refusal, nil
				}
			}
		}
	}
	limit := effectFactor * a.db.process.CommandBytes
	if a.effectBytes >= limit {
		return &api.Error{Kind: api.KindOverloaded, RetryAfter: time.Second,
			Text: "other completions in the same batch have written too many points: send this one again"}, nil
	}
	a.changes.StartCommand()
	refusal, err = a.writeWhole(parts, limit)
	a.effectBytes += a.changes.Spent().Bytes()
	return refusal, err
}

// writeWhole applies checked writes within a limit, or none of them.
func (a *Applier) writeWhole(parts []locatedWrite, limit int) (refusal, err error) {
	var writers []*shard.Writer
	for _, p := range parts {
		w := a.writer(p.collection, p.shard)
		w.Limit, writers = limit, append(writers, w)
		for i := range p.Operations {
			refusal, err := w.Apply(&p.Operations[i])
			if shard.CutOf(refusal) != nil {
				refusal = api.Errorf(api.KindTooLarge, "the points and memories of a completion may read and write %d bytes, "+
					"including the points that they replace and payload indexes: write some of them before completing the task", limit)
			} else if refusal != nil && !errors.Is(refusal, shard.ErrTooLarge) && !errors.Is(refusal, payloadindex.ErrTooManyTerms) {
				a.skipped(p, refusal)
				continue
			}
			if refusal != nil || err != nil {
				shard.Undo(writers...)
				return refusal, err
			}
		}
	}
	for _, p := range parts {
		a.setApplied(p.shard.Group) // all groups of this DB share one log
	}
	return nil, a.finish(writers...)
}

// skipped logs an operation that was refused after its check. That happens if the payload of a
// stored point, such as a superseded memory, has no room for new values. An error would stop every
// replica, again and again.
func (a *Applier) skipped(p locatedWrite, refusal error) {
	a.db.logger.Warn("skipped an operation that was refused after its check", "collection", p.collection.Name, "error", refusal)
}

// locatedWrite is a write command with the collection and the shard that it changes. Both are nil
// if the collection or the shard key was deleted, or the write was passed on. The shard is also nil
// if it has moved.
type locatedWrite struct {
	*commands.Write
	collection *catalog.Collection
	shard      *shard.Shard
}

// moved reports whether this DB cannot apply the write, because other DBs have or get the points.
func (w locatedWrite) moved() bool { return w.collection != nil && moved(w.collection) }

// located decodes write commands, each preceded by its length. It also reports whether the
// collection or the shard key of any of them was deleted.
func (a *Applier) located(b []byte) (parts []locatedWrite, gone bool, err error) {
	for r := (binary.Reader{Rest: b}); len(r.Rest) > 0; {
		w, err := decodeEffect(r.Bytes())
		if err != nil {
			return nil, false, err
		}
		p := locatedWrite{Write: w, collection: a.db.catalog.Get(w.Collection)}
		switch {
		case p.collection == nil:
			gone = true
		case w.Shard == passedOn:
			p.collection = nil
		case p.collection.Around(w.Shard) == nil:
			p.collection, gone = nil, true
		case !p.moved():
			if p.shard = p.collection.Shard(w.Shard); p.shard == nil {
				return nil, false, fmt.Errorf("shard %d is not one of collection %q", w.Shard, p.collection.Name)
			}
		}
		parts = append(parts, p)
	}
	return parts, gone, nil
}

// decodeEffect decodes a write command of a completed task.
func decodeEffect(command []byte) (*commands.Write, error) {
	kind, body, err := commands.Split(command)
	if err != nil {
		return nil, err
	}
	if kind != commands.KindWrite && kind != commands.KindSwitchedWrite {
		return nil, fmt.Errorf("command of kind %d among writes", kind)
	}
	return commands.DecodeWrite(kind, body)
}

// writeSome applies checked writes that cannot be refused, as far as they fit in the command. It
// skips the first done items, which earlier commands have applied (see commands.Items). It returns
// how many items are done afterwards, and whether another command must continue.
func (a *Applier) writeSome(parts []locatedWrite, done int) (_ int, more bool, err error) {
	first := 0 // the number of items before the part
	for _, p := range parts {
		_, ops := commands.Divide(p.Operations, done-first)
		first += commands.Items(p.Operations...)
		if p.collection == nil {
			done = max(done, first)
			continue
		}
		if fits, err := a.adaptToModels(p.Write, ops); err != nil {
			return 0, false, err
		} else if !fits {
			a.db.logger.Warn("stored points of a completed task without their vectors of a former model", "collection", p.collection.Name)
		}
		dropUnknownVectors(p.collection, ops)
		w := a.writer(p.collection, p.shard)
		w.TermsMax = math.MaxInt
		for i := range ops {
			refusal, err := w.Apply(&ops[i])
			if err != nil {
				return 0, false, err
			}
			if cut := shard.CutOf(refusal); cut != nil {
				done, more = done+cut.Done, true
				break
			}
			done += commands.Items(ops[i])
			if refusal != nil {
				a.skipped(p, refusal)
			}
		}
		a.setApplied(p.shard.Group) // all groups of this DB share one log
		if err := a.finish(w); err != nil || more {
			return done, more, err
		}
	}
	return done, false, nil
}
