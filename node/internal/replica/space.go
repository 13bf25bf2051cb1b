package replica

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

const (
	// reclaimInterval is the time between two checks whether disk space should be freed. After an
	// error, the next check waits for reclaimBackoff.
	reclaimInterval = time.Second
	reclaimBackoff  = 10 * time.Second
)

// reclaim is the goroutine that frees the disk space of deleted data.
func (r *Replica) reclaim() {
	for wait := reclaimInterval; ; {
		if service.Sleep(r.stop, service.Aligned(wait)) != nil {
			return
		}
		wait = reclaimInterval
		if err := r.Store.Reclaim(r.stop, r.release()); err != nil && r.stop.Err() == nil {
			r.logger.Warn("the disk space of deleted data is not free yet", "err", err.Error())
			wait = reclaimBackoff
		}
	}
}

// release returns the function that removes deleted data from the Raft log and the Raft snapshots,
// or nil if the replica has none.
func (r *Replica) release() func(context.Context) error {
	if r.Group == nil {
		return nil
	}
	return r.Group.Trim
}

// Purge erases everything from the replica's files and events that was deleted or had expired
// before the call. Raft's entries are dropped, but the caller must still purge the store of Raft
// logs. request identifies the purge for Purged. Only one goroutine may call Purge.
func (r *Replica) Purge(ctx context.Context, request api.Timestamp) error {
	if r.Purged() >= request {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.stop, cancel)()
	var err error
	if r.Group != nil {
		err = r.Group.Synced(ctx)
	}
	if err == nil {
		err = r.DB.Purge(ctx)
	}
	if err == nil && r.Coordinator != nil {
		r.Coordinator.ForgetSlowSearches()
	}
	if err == nil && r.Scheduler != nil {
		err = r.Scheduler.Purge(ctx)
	}
	if err == nil {
		err = r.Store.Purge(ctx, r.release())
	}
	if err == nil {
		r.purged.Store(int64(request))
	}
	return err
}

// Purged returns the last request for which Purge has succeeded, or 0. A replica that was opened
// again has forgotten it, because it may have got old data from another node.
func (r *Replica) Purged() api.Timestamp { return api.Timestamp(r.purged.Load()) }
