package memories

import (
	"context"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/binary"
)

// lockStripes is the number of locks that the scopes and ids of all collections share.
const lockStripes = 256

// locks serialize decisions about the memories of a scope, and about the memory with an id. A lock
// is held until the outcome of the resulting command is known. To avoid deadlocks, the method lock
// takes several locks in ascending order.
type locks [lockStripes]chan struct{}

func newLocks() *locks {
	var l locks
	for i := range l {
		l[i] = make(chan struct{}, 1)
	}
	return &l
}

// lock locks some scopes and ids of a collection. It returns a function that unlocks them. That
// function may be called more than once.
func (l *locks) lock(ctx context.Context, collection uint32,
	scopes []api.MemoryScope, ids ...api.PointID) (release func(), err error) {
	var stripes []int
	for _, scope := range scopes {
		stripes = append(stripes, stripeOfScope(collection, scope))
	}
	for _, id := range ids {
		stripes = append(stripes, stripeOfID(collection, id))
	}
	slices.Sort(stripes)
	stripes = slices.Compact(stripes)

	taken := 0
	release = sync.OnceFunc(func() {
		for _, i := range stripes[:taken] {
			<-l[i]
		}
	})

	for _, i := range stripes {
		select {
		case l[i] <- struct{}{}:
			taken++
		case <-ctx.Done():
			release()
			return nil, ctx.Err()
		}
	}
	return release, nil
}

func stripeOfID(collection uint32, id api.PointID) int {
	return int(xxh3.HashStringSeed(id.String(), uint64(collection)) % lockStripes)
}

func stripeOfScope(collection uint32, scope api.MemoryScope) int {
	b := binary.AppendFixed32(nil, collection)
	for _, key := range scope.Keys() {
		b = binary.AppendBytes(b, key.Value)
	}
	return int(xxh3.Hash(b) % lockStripes)
}

// lock locks some scopes and ids of a collection, and waits until their stored memories are
// complete. A completion frees its locks when its decisions are in the outbox, so the next holder
// must wait until the shards have them.
func (m *Memories) lock(ctx context.Context, col *catalog.Collection, scopes []api.MemoryScope,
	ids ...api.PointID) (release func(), err error) {
	release, err = m.locks.lock(ctx, col.ID, scopes, ids...)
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
