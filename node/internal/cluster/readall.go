package cluster

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
)

// serialTime is how long the goroutine of a request may read shards one after the other, before
// the remaining shards get goroutines of their own. For small shards, waking another thread and
// growing a new stack take about as long as the search.
const serialTime = 500 * time.Microsecond

// ReadAll implements engine.Shards. It asks the quorum-read peers first, reads this node's copies,
// and only then waits for the responses, which have usually arrived meanwhile.
func (m *Manager) ReadAll(ctx context.Context, shards []api.ShardPlacement,
	read func(ctx context.Context, place int, db engine.ShardClient) error) []error {
	checks := m.check(ctx, shards)
	reads := make([]shardRead, len(shards))
	var others service.WaitGroup
	var serial []*shardRead
	var expected time.Duration
	for i, p := range shards {
		r := &reads[i]
		*r = shardRead{client: shardClient{m, p}, place: i, read: read, check: checks[i], runner: m.runner(p.Shard)}
		if expected >= serialTime || !r.local(ctx) {
			others.Go(func() { r.run(ctx) })
			continue
		}
		serial = append(serial, r)
		expected += time.Duration(r.runner.readTook.Load())
	}
	var took time.Duration
	for i, r := range serial {
		if took >= serialTime { // this read is slower than the last one
			for _, r := range serial[i:] {
				others.Go(func() { r.run(ctx) })
			}
			serial = serial[:i]
			break
		}
		took += r.try(ctx)
	}
	for _, r := range serial {
		if !r.counts(ctx) {
			others.Go(func() { r.repeat(ctx) })
		}
	}
	others.Wait()
	errs := make([]error, len(reads))
	for i := range reads {
		errs[i] = reads[i].err
	}
	return errs
}

// shardRead is the read of one shard in ReadAll.
type shardRead struct {
	client shardClient
	place  int
	read   func(ctx context.Context, place int, db engine.ShardClient) error
	check  *check         // nil: the leader answers, which may be this node
	runner *replicaRunner // nil: this node has no copy

	copyRead bool // the copy has answered
	err      error
}

// local reports whether the method try will probably wait for no other node.
func (r *shardRead) local(ctx context.Context) bool {
	if r.runner == nil {
		return false
	}
	if r.check != nil || reqctx.Stale(ctx) {
		return true
	}
	opened := r.runner.opened.Load()
	return opened != nil && opened.Group.Leading() && !reqctx.Linearizable(ctx)
}

// run does the whole read.
func (r *shardRead) run(ctx context.Context) {
	r.try(ctx)
	if !r.counts(ctx) {
		r.repeat(ctx)
	}
}

// try reads the shard without waiting for quorum-read peers, and returns how long that took.
func (r *shardRead) try(ctx context.Context) time.Duration {
	local, began := r.local(ctx), time.Now()
	if r.check == nil {
		r.err = r.read(ctx, r.place, r.client)
	} else {
		r.copyRead, r.err = r.client.manager.readCopy(ctx, r.check, func(db engine.ShardClient) error {
			return r.read(admission.OneRequest(ctx), r.place, db)
		})
	}
	took := time.Since(began)
	if local {
		r.runner.readTook.Store(int64(took))
	}
	return took
}

// counts waits for the quorum-read peers, and reports whether the result of the method try is
// valid.
func (r *shardRead) counts(ctx context.Context) bool {
	return r.check == nil || r.copyRead && r.client.manager.confirmed(ctx, r.check)
}

// repeat replaces an invalid result.
func (r *shardRead) repeat(ctx context.Context) { r.err = r.read(ctx, r.place, r.client) }
