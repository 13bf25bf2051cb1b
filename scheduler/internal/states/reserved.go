package states

import (
	"context"
	"strings"

	"github.com/vectord/vectord/api"
)

// Reserved states belong to the server itself, such as its feature flags. They are replicated and
// stored, and they expire, like all other states. Clients cannot reach them: their keys begin with
// a zero byte, which api.CheckStateKey refuses. docs/internals/decisions/scheduler.md has
// the reasons.

const (
	reservedPrefix = "\x00"
	afterReserved  = "\x01" // follows all reserved keys
)

// ReservedClient reads and changes reserved states.
type ReservedClient struct{ client *Client }

// ReservedClient returns the client for the reserved states.
func (c *Client) ReservedClient() ReservedClient { return ReservedClient{c} }

// PutReserved does the same as Client.Put for a reserved state.
func (r ReservedClient) PutReserved(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	return r.client.put(ctx, key, value, w)
}

// DeleteReserved does the same as Client.Delete for a reserved state.
func (r ReservedClient) DeleteReserved(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error) {
	return r.client.delete(ctx, key, ifVersion)
}

// Reserved returns a reserved state as this node has it, or an error with CodeStateNotFound.
func (r ReservedClient) Reserved(key string) (api.State, error) {
	return r.client.states.Get(context.Background(), key)
}

// ReservedKeys returns the keys of the reserved states that begin with a prefix. Some of these
// states may have expired.
func (r ReservedClient) ReservedKeys(prefix string) []string { return r.client.states.keys(prefix) }

// Follower is called once for each reserved state when States.Follow starts, and then for each
// change of a reserved state. value is nil if the state was removed. The function
// must not keep the value, and must not call a method of States. It must return soon, because the
// log waits for it.
type Follower func(key string, version uint64, value []byte)

// Follow calls f for all reserved states. Later, f is also called for each change of one. No
// command may be applied before Follow has returned.
func (x *States) Follow(f Follower) error {
	keys := x.keys(reservedPrefix)
	for _, key := range keys {
		st, err := x.Get(context.Background(), key)
		if api.CodeOf(err) == api.CodeStateNotFound { // it has expired, but is not removed yet
			continue
		}
		if err != nil {
			return err
		}
		f(key, st.Version, st.Value)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, key := range keys {
		if st, ok := x.byKey.Get(key); ok {
			x.drop(st) // the follower has it now
		}
	}
	x.follow = f
	return nil
}

// keys returns the keys that begin with a prefix. It does not skip expired states.
func (x *States) keys(prefix string) (keys []string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.byKey.Ascend(prefix, func(key string, _ *state) bool {
		if !strings.HasPrefix(key, prefix) {
			return false
		}
		keys = append(keys, key)
		return true
	})
	return keys
}

// tell tells the follower about a change, if the state is reserved.
func (x *States) tell(key string, version uint64, value []byte) {
	if x.follow != nil && strings.HasPrefix(key, reservedPrefix) {
		x.follow(key, version, value)
	}
}
