package memories

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/reqctx"
)

// Writer applies one request's changes to the points of a collection, wherever its shards are.
type Writer interface {
	// RecordedResult returns the Result of an earlier attempt with the same idempotency key. done is
	// false if there is none.
	RecordedResult(ctx context.Context) (result []byte, done bool, err error)
	// Commit applies the changes, and returns how many points they have deleted. If the caller may
	// have read shards that were replaced, it changes nothing and returns catalog.ErrStale.
	Commit(ctx context.Context, c Changes) (deleted int, err error)
	// FitsOneCommand reports whether Commit applies changes to so many bytes of points atomically,
	// together with their Result.
	FitsOneCommand(bytes int) bool
	// DeleteMatching deletes the points that match a checked filter, and returns their number.
	DeleteMatching(ctx context.Context, f *api.Filter) (deleted int, err error)
}

// Changes are operations in the form of a command: they name all their points, and their vectors
// are as the collection stores them.
type Changes struct {
	// Steps are applied in order. No shard begins a step before the previous one is durable in all
	// shards, unless both are in one command. With an idempotency key, a shard skips the points
	// that it has changed in the step at this position before.
	Steps [][]api.Operation
	// Result is recorded with the idempotency key, after all steps. With a key, it must not be empty.
	Result []byte
}

// Touch records one use of each memory, and returns how many of them exist.
func (m *Memories) Touch(ctx context.Context, col *catalog.Collection, to Writer, ids []api.PointID) (int, error) {
	return m.change(ctx, col, to, ids, func(found []api.Memory) ([]api.Operation, error) {
		return touches(found, api.Datetime(m.reader.Now()*1000))
	})
}

// Pin pins memories, or unpins them, and returns how many of them exist.
func (m *Memories) Pin(ctx context.Context, col *catalog.Collection, to Writer, ids []api.PointID, pinned bool) (int, error) {
	return m.change(ctx, col, to, ids, func(found []api.Memory) ([]api.Operation, error) {
		return pins(found, pinned), nil
	})
}

// change commits operations on existing memories, and returns how many of them exist. It locks
// their scopes, because a write with dedup can change the same fields.
func (m *Memories) change(ctx context.Context, col *catalog.Collection, to Writer, ids []api.PointID,
	operations func(found []api.Memory) ([]api.Operation, error)) (int, error) {
	ctx = reqctx.Deciding(ctx)
	before, err := m.existing(ctx, col, ids)
	if err != nil || len(before) == 0 {
		return 0, err
	}

	scopes := make([]api.MemoryScope, len(before))
	for i := range before {
		scopes[i] = before[i].Scope
	}
	release, err := m.lock(ctx, col, scopes)
	if err != nil {
		return 0, err
	}

	changed := 0
	err = reqctx.Hold(ctx, release, func(ctx context.Context) error {
		found, err := m.existing(ctx, col, ids) // they may have changed before they were locked
		if err != nil || len(found) == 0 {
			return err
		}
		ops, err := operations(found)
		if err != nil {
			return err
		}

		changed = len(found)
		_, err = to.Commit(ctx, Changes{Steps: [][]api.Operation{ops}})
		return err
	})
	if err != nil {
		return 0, err
	}
	return changed, nil
}

// ForgetOperation checks a selector, and returns the operation that deletes its memories. The
// operation has a filter, and also ids if the selector does.
func (m *Memories) ForgetOperation(ctx context.Context, col *catalog.Collection, s api.MemorySelector) (op api.Operation, err error) {
	if err := s.Check(); err != nil {
		return op, err
	}

	if s.History {
		if s.IDs, err = m.withHistory(ctx, col, s.IDs); err != nil {
			return op, err
		}
	}

	f := SelectedMemories(s.Scope, s.Kind, s.AllUsers || s.IDs != nil)
	if s.IDs == nil && !s.IncludePinned {
		f.MustNot = append(f.MustNot, api.IsTrue("pinned"))
	}
	f = schema.Both(f, m.withoutTenants(col, s.Filter))

	op = api.Operation{Kind: api.OpDelete, Filter: schema.Both(f, s.Filter), IDs: s.IDs}
	_, err = col.CompileFilter(op.Filter)
	return op, err
}

// Forget applies the result of ForgetOperation, and returns how many memories it has deleted.
func (m *Memories) Forget(ctx context.Context, to Writer, op api.Operation) (deleted int, err error) {
	if op.IDs == nil {
		deleted, err = to.DeleteMatching(ctx, op.Filter)
	} else {
		sending, cancel := reqctx.Linger(ctx) // so that a caller who leaves does not stop it between two shards
		defer cancel()
		deleted, err = to.Commit(sending, Changes{Steps: [][]api.Operation{{op}}})
	}

	m.metrics.forgotten.Add(float64(deleted))
	return deleted, err
}

// memoryUse contains the payload fields that change when a memory is used.
type memoryUse struct {
	Uses     uint64       `json:"uses"`
	LastUsed api.Datetime `json:"last_used_at"`
}

// touches returns operations that count one more use of each memory. Memories with the same number
// of uses share an operation.
func touches(memories []api.Memory, now api.Datetime) (ops []api.Operation, err error) {
	slices.SortStableFunc(memories, func(a, b api.Memory) int { return cmp.Compare(a.Uses, b.Uses) })
	for i := range memories {
		needsOwnOperation := i == 0 || memories[i].Uses != memories[i-1].Uses
		if needsOwnOperation {
			object, err := json.Marshal(memoryUse{Uses: memories[i].Uses + 1, LastUsed: now})
			if err != nil {
				return nil, err
			}
			ops = append(ops, api.Operation{Kind: api.OpSetPayload, Filter: AnyMemory(), Payload: object})
		}

		op := &ops[len(ops)-1]
		op.IDs = append(op.IDs, *memories[i].ID)
	}
	return ops, nil
}

// pins returns operations that pin memories or unpin them.
func pins(memories []api.Memory, pinned bool) []api.Operation {
	ids := make([]api.PointID, len(memories))
	for i := range memories {
		ids[i] = *memories[i].ID
	}

	ops := []api.Operation{{Kind: api.OpSetPayload, IDs: ids, Payload: fmt.Appendf(nil, `{"pinned":%t}`, pinned)}}
	if pinned {
		ops = append(ops, api.Operation{Kind: api.OpSetExpiry, IDs: ids})
	}
	return ops
}

// existing reads the points with these ids and returns the memories among them.
func (m *Memories) existing(ctx context.Context, col *catalog.Collection,
	ids []api.PointID) (found []api.Memory, err error) {
	filter, err := col.CompileFilter(m.ownMemories(col))
	if err != nil {
		return nil, err
	}

	shards := m.reader.Of(col)
	err = shards.Each(ctx, shards.Request(filter), ids, api.Selection{Payload: true}, func(p shard.Point) error {
		memory := memoryOf(p.Payload)
		memory.ID = new(p.ID)
		found = append(found, memory)
		return nil
	})
	return found, err
}
