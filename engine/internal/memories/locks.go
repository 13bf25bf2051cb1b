package memories

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
)

// lockKey names a scope, or the memory with an id. Its lock serializes the decisions about them,
// and is held until the outcome of the resulting command is known.
type lockKey struct {
	collection uint32
	scope      api.MemoryScope
	id         string // empty for a scope
}

// lock locks some scopes and ids of a collection, and waits until their stored memories are
// complete. A completion frees its locks when its decisions are in the outbox, so the next holder
// must wait until the shards have them. The caller may call release more than once.
func (m *Memories) lock(ctx context.Context, col *catalog.Collection, scopes []api.MemoryScope,
	ids ...api.PointID) (release func(), err error) {
	keys := make([]lockKey, 0, len(scopes)+len(ids))
	for _, scope := range scopes {
		keys = append(keys, lockKey{collection: col.ID, scope: scope})
	}
	for _, id := range ids {
		keys = append(keys, lockKey{collection: col.ID, id: id.String()})
	}

	release, err = m.locks.Lock(ctx, keys...)
	if err != nil {
		return nil, err
	}
	if !col.Distributed || m.AwaitDelivered == nil {
		return release, nil
	}

	if err := m.AwaitDelivered(ctx, col); err != nil {
		release()
		return nil, err
	}
	return release, nil
}
