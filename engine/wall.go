package engine

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/logentry"
)

// The engine has two sides. The node's side is the Coordinator with its parts. The log's side is
// the DB with its parts. Neither names a type of the other (see TestWall). The node's side calls
// the other only through mainDB and ShardClient. They also share the catalog and a query.Reader,
// which the node's side only reads.

// mainDB is what a Coordinator needs from the main DB of its node.
type mainDB interface {
	Log
	// Version returns the active version of the log's commands.
	Version() uint32
	// ready returns an error unless the DB has started and is not closing.
	ready() error
	// followsLeader reports whether other nodes apply the same log, and trust one leader.
	followsLeader() bool
	// isLedger reports whether other members of the log may lie.
	isLedger() bool
	// receiptsSince returns when the log has left version 13: math.MaxInt64 if it has not yet, and
	// 0 if it never had that version.
	receiptsSince() int64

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
	// commandBytes returns how much one command may read and write.
	commandBytes() int
	// writePart applies a prepared part to the shard at an index of a collection that is not
	// distributed. It waits for pending writes only until waitCtx ends.
	writePart(ctx, waitCtx context.Context, col *catalog.Collection, shardIndex int, part Part) (Written, error)
	// idempotencyRecord returns a record of such a shard, or the zero value.
	idempotencyRecord(col *catalog.Collection, shardIndex int, key [16]byte) (logentry.IdempotencyRecord, error)
	// awaitPending waits for a pending write that this DB has applied. For awaitAccepted, it is
	// enough that the log has the write. The id 0 means all pending writes of the collection.
	awaitPending(ctx context.Context, collection uint32, id uint64) (done int, err error)
	awaitAccepted(ctx context.Context, collection uint32, id uint64) error
	// awaitField is collectionWrite.AwaitField.
	awaitField(ctx context.Context, collection uint32, field string, wait bool) (pending bool, err error)
	// receive applies the messages of an outbox.
	receive(ctx context.Context, d logentry.Delivery) (received, error)

	// admitRecovery returns an error if a collection cannot be recovered from a snapshot now.
	admitRecovery(name string) error
	// recoverAlone recovers a snapshot if no other node applies the log, and returns its number of
	// points.
	recoverAlone(ctx context.Context, s *checkedSnapshot) (points int64, err error)
}
