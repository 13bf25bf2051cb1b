// Package reqctx stores the options and the memory budget of a client's request in its context. The
// servers set them, and the code that reads data uses them.
package reqctx

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/service"
)

type timeoutKey struct{}

// WithTimeout returns a context that carries the timeout, in seconds, which the client has set for
// its request. A collection may limit this timeout. The context itself does not end after this
// time.
func WithTimeout(ctx context.Context, seconds int) context.Context {
	return context.WithValue(ctx, timeoutKey{}, seconds)
}

// Timeout returns the timeout that WithTimeout has stored. ok is false if the client did not set
// one.
func Timeout(ctx context.Context) (seconds int, ok bool) {
	seconds, ok = ctx.Value(timeoutKey{}).(int)
	return seconds, ok
}

type abandonedKey struct{}

// WithAbandoned returns the context of a request that its client may give up and send again. The
// function abandoned must not block.
func WithAbandoned(ctx context.Context, abandoned func() bool) context.Context {
	return context.WithValue(ctx, abandonedKey{}, abandoned)
}

// Abandoned reports whether a request must not send anything more to a leader, because its client
// may have gone on to later requests. That also holds in the contexts of Linger and Hold.
func Abandoned(ctx context.Context) bool {
	abandoned, ok := ctx.Value(abandonedKey{}).(func() bool)
	return ok && abandoned()
}

// lingerTime is how much longer than its request a context from Linger lasts.
const lingerTime = 5 * time.Second

// Linger returns a context that ends a few seconds after ctx, unless ctx has ended already. It is
// for short steps that belong together, so that a timeout does not leave some of them undone.
func Linger(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Err() != nil {
		return ctx, func() {}
	}
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-time.After(lingerTime):
			cancel()
		case <-longer.Done():
		}
	})
	limited, release := longer, func() {}
	if deadline, ok := ctx.Deadline(); ok { // calls to other nodes carry the deadline
		limited, release = context.WithDeadline(longer, deadline.Add(lingerTime))
	}
	return limited, func() {
		stop()
		release()
		cancel()
	}
}

type tenantKey struct{}

// WithTenant returns a context for work on behalf of a tenant, which takes turns with that of
// others. It permits and hides nothing. For the tenant "", it returns ctx.
func WithTenant(ctx context.Context, tenant string) context.Context {
	if tenant == "" {
		return ctx
	}
	return context.WithValue(ctx, tenantKey{}, tenant)
}

// Tenant returns the tenant that WithTenant has stored, or "".
func Tenant(ctx context.Context) string {
	tenant, _ := ctx.Value(tenantKey{}).(string)
	return tenant
}

type linearizableKey struct{}

// WithLinearizable returns a context for a linearizable read: the response includes every write
// that was acknowledged before the read began. The shards of distributed collections ensure this
// themselves. For all other data, the server ensures it by waiting before it handles the request.
func WithLinearizable(ctx context.Context) context.Context {
	return context.WithValue(ctx, linearizableKey{}, true)
}

// Linearizable reports whether ctx comes from WithLinearizable.
func Linearizable(ctx context.Context) bool { return ctx.Value(linearizableKey{}) != nil }

type staleKey struct{}

// WithStale returns a context for a read that accepts outdated data, so that it needs no leader.
func WithStale(ctx context.Context) context.Context { return context.WithValue(ctx, staleKey{}, true) }

// Stale reports whether ctx comes from WithStale.
func Stale(ctx context.Context) bool { return ctx.Value(staleKey{}) != nil }

type recheckKey struct{}

// WithRecheck returns a context for a request whose credential can end while the request waits.
// The function recheck returns an error if it has ended.
func WithRecheck(ctx context.Context, recheck func() error) context.Context {
	return context.WithValue(ctx, recheckKey{}, recheck)
}

// Recheck returns an error if the request's credential has ended. Code that has waited calls it
// before it gives the client something that nobody else can then get.
func Recheck(ctx context.Context) error {
	if recheck, ok := ctx.Value(recheckKey{}).(func() error); ok {
		return recheck()
	}
	return nil
}

type missingKey struct{}

// missingShards collects the shards that did not answer.
type missingShards struct {
	mu     sync.Mutex // guards shards
	shards []int
}

// AllowMissingShards lets a read request succeed without the shards of a distributed collection
// that do not answer. When the request has ended, the function missing returns the numbers of these
// shards within the collection, in ascending order.
func AllowMissingShards(ctx context.Context) (_ context.Context, missing func() []int) {
	m := &missingShards{}
	return context.WithValue(ctx, missingKey{}, m), func() []int {
		m.mu.Lock()
		defer m.mu.Unlock()
		return slices.Clone(m.shards)
	}
}

// RequireShards revokes AllowMissingShards for a part of a request that needs all shards.
func RequireShards(ctx context.Context) context.Context {
	return context.WithValue(ctx, missingKey{}, nil)
}

// AllowsMissingShards reports whether the request may succeed without some of its data.
func AllowsMissingShards(ctx context.Context) bool { return ctx.Value(missingKey{}) != nil }

// NoteMissingShard records a shard that did not answer. It reports whether the request may go on
// without the shard.
func NoteMissingShard(ctx context.Context, shard int) (allowed bool) {
	m, ok := ctx.Value(missingKey{}).(*missingShards)
	if !ok {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if at, found := slices.BinarySearch(m.shards, shard); !found {
		m.shards = slices.Insert(m.shards, at, shard)
	}
	return true
}

type entriesKey struct{}

// entries collects the indexes of log entries.
type entries struct {
	mu      sync.Mutex // guards indexes
	indexes []uint64
}

// CollectEntries returns a context for a request to a member of a ledger. When the request has
// ended, the function noted returns the indexes of the entries that it has written, in ascending
// order.
func CollectEntries(ctx context.Context) (_ context.Context, noted func() []uint64) {
	e := &entries{}
	return context.WithValue(ctx, entriesKey{}, e), func() []uint64 {
		e.mu.Lock()
		defer e.mu.Unlock()
		return slices.Compact(slices.Sorted(slices.Values(e.indexes)))
	}
}

// NoteEntries records entries that belong to the request, if ctx comes from CollectEntries.
func NoteEntries(ctx context.Context, indexes ...uint64) {
	if e, ok := ctx.Value(entriesKey{}).(*entries); ok {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.indexes = append(e.indexes, indexes...)
	}
}

// holdMax bounds how long Hold keeps locks for a request that has ended.
const holdMax = time.Minute

// Hold runs a commit while the caller holds locks, and calls release afterwards. If ctx ends during
// the commit, Hold returns at once, but the commit may still take effect. The locks then stay held
// until it has ended, because no other write may decide based on data that are about to change.
func Hold(ctx context.Context, release func(), commit func(ctx context.Context) error) error {
	outcome := make(chan error, 1)
	go func() {
		defer release()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), holdMax)
		defer cancel()
		outcome <- service.Try(nil, func() error { return commit(ctx) })
	}()
	select {
	case err := <-outcome:
		return err
	case <-ctx.Done():
		return effect.Unknown(api.KindTimeout, ctx.Err())
	}
}

// Deciding returns the context for reads on which a write depends. They see all shards, and all
// that was acknowledged before.
func Deciding(ctx context.Context) context.Context { return WithLinearizable(RequireShards(ctx)) }

type composedKey struct{}

// Composing returns the context for calls whose filter and limit the server has composed. Strict
// mode does not judge these, because the client could not change them.
func Composing(ctx context.Context) context.Context {
	return context.WithValue(ctx, composedKey{}, true)
}

// Composed reports whether ctx comes from Composing.
func Composed(ctx context.Context) bool { return ctx.Value(composedKey{}) != nil }

type unrestrictedKey struct{}

// Unrestricting returns the context for the requests of an operator who moves data, as in an export
// or an import. Strict mode does not apply to their points and payload indexes, and a tenant's new
// points may have any id that is not taken. A client tells its server, which needs the permission
// to manage the whole server.
func Unrestricting(ctx context.Context) context.Context {
	return context.WithValue(ctx, unrestrictedKey{}, true)
}

// Unrestricted reports whether ctx comes from Unrestricting.
func Unrestricted(ctx context.Context) bool { return ctx.Value(unrestrictedKey{}) != nil }

type optionalIndexKey struct{}

// WithOptionalIndex marks the creation of a payload index that no client has asked for. It then
// yields to an index that a client has created for the same purpose.
func WithOptionalIndex(ctx context.Context) context.Context {
	return context.WithValue(ctx, optionalIndexKey{}, true)
}

// OptionalIndex reports whether ctx comes from WithOptionalIndex.
func OptionalIndex(ctx context.Context) bool { return ctx.Value(optionalIndexKey{}) != nil }
