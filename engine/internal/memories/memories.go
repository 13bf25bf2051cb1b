// Package memories ranks memories, and decides how new memories change existing ones.
//
// Memories are points (api.Memory), so reading, filters, expiry and snapshots work on them as
// on all points. A Write makes its decisions before anything is written to the log. Locks prevent
// two writes from deciding about the same memories at the same time. The log contains only
// operations on points. So the code that applies the log does not handle memories specially, and a
// Writer hides where the shards are. DESIGN.md follows a write through its steps.
package memories

import (
	"context"
	"sync"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/admission"
)

// Memories reads and changes the memories that a Reader sees. Any goroutine may call its methods.
// In a cluster, only the leader may change memories, because the locks are in memory.
type Memories struct {
	// AwaitDelivered waits until a distributed collection has the memories of all completed tasks.
	// nil: there are no tasks. Set it before the first call.
	AwaitDelivered func(context.Context, *catalog.Collection) error

	reader  *query.Reader
	metrics *Metrics
	pending func(collection uint32) []*shard.Pending
	locks   admission.Locks[lockKey]
	scales  sync.Map // scaleKey → relevance.Scale
}

// New returns the Memories that r reads. The function pending returns the pending writes of a
// collection.
func New(r *query.Reader, metrics *Metrics, pending func(collection uint32) []*shard.Pending) *Memories {
	return &Memories{reader: r, pending: pending, metrics: metrics}
}
