package engine

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/logentry"
)

// The engine has two sides. The node's side is the Coordinator with its parts. The log's side is
// the DB with its parts. Neither names a type of the other (see TestWall). They call each other
// only through the two interfaces in this file, and through ShardClient. They also share the
// catalog and a query.Reader, which the node's side only reads.

// mainDB is what a Coordinator needs from the main DB of its node.
type mainDB interface {
	Log
	// Version returns the active version of the log's commands.
	Version() uint32
	// ready returns an error unless the DB has started and is not closing.
	ready() error
	// followsLeader reports whether other nodes apply the same log, and trust one leader.
	followsLeader() bool

	// describeCollection adds everything to info that is known without asking the shards.
	describeCollection(c *catalog.Collection, info *api.CollectionInfo)
	// placementsChanged returns a channel that is closed at the next change of a distributed
	// collection or a team.
	placementsChanged() <-chan struct{}

	// AdmitDisk returns an error if the disk is too full for new data.
	AdmitDisk() error
	// admitWrite returns an error if memory or disk have no room for the operations. It waits while
	// indexing is behind.
	admitWrite(ctx context.Context, col *catalog.Collection, ops []api.Operation) error
	// beginWrite begins a write to a collection that is not distributed. next is nil if it cannot
	// become distributed meanwhile.
	beginWrite(col *catalog.Collection, r writeRequest, next successors) collectionWrite
	// receive applies the messages of an outbox.
	receive(ctx context.Context, d logentry.Delivery) (received, error)

	// admitRecovery returns an error if a collection cannot be recovered from a snapshot now.
	admitRecovery(name string) error
	// recoverAlone recovers a snapshot if no other node applies the log, and returns its number of
	// points.
	recoverAlone(ctx context.Context, s *checkedSnapshot) (points int64, err error)
}

// successors are what a write in the main DB needs from the Coordinator, if distributed shards take
// over its collection halfway. See spreading.go.
type successors interface {
	// retry calls fn again while it returns catalog.ErrStale.
	retry(ctx context.Context, fn func() error) error
	// takeOver returns the continuation of a write in the distributed shards.
	takeOver(col *catalog.Collection) continuation
}

// continuation is the part of a write that distributed shards get after a spreading.
type continuation interface {
	// repeat sends them a whole write with an idempotency key, of which they apply the rest.
	repeat(ctx context.Context, r writeRequest, ops []api.Operation) ([]api.UpdateResult, error)
	// resume sends them the next part of any other write, and returns how many points it has deleted.
	resume(ctx context.Context, r remainder) (deleted int, err error)
	// await waits for the writes by filter that these calls have left pending.
	await(ctx context.Context) error
}
