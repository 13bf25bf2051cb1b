package states

import (
	"context"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
)

func errNoState(key string) error {
	return api.Refuse(api.KindNotFound, api.CodeStateNotFound, "there is no state %q", key)
}

// Get returns a state, or an error with CodeStateNotFound.
func (x *States) Get(ctx context.Context, key string) (api.State, error) {
	st, exists := x.peek(key)
	if !exists {
		return api.State{}, errNoState(key)
	}
	if st.inMemory() {
		if err := reqctx.ReserveResponse(ctx, st.size); err != nil {
			return api.State{}, err
		}
		return st.State, nil
	}

	found, _, err := x.read(ctx, []string{key}, 0)
	if err != nil {
		return api.State{}, err
	}
	if len(found) == 0 {
		return api.State{}, errNoState(key)
	}
	return found[0], nil
}

// peek returns a copy of a state, with its value if that is in memory.
func (x *States) peek(key string) (_ state, exists bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	st := x.get(key, x.now())
	if st == nil {
		return state{}, false
	}
	return state{State: x.public(st), size: st.size}, true
}

func (st *state) inMemory() bool { return st.Value != nil || st.size == 0 }

// read returns the existing states of some keys, as they were at one moment. It stops after the
// state with which the values reach bytesMax. done is the number of keys that it has read. After an
// error, found has the states of these keys.
//
// The states come from one snapshot of the rows, so no writer waits while the values are loaded.
func (x *States) read(ctx context.Context, keys []string, bytesMax int) (found []api.State, done int, err error) {
	if err := x.awaitCommit(ctx); err != nil {
		return nil, 0, err
	}
	view := x.store.NewSnapshot()
	defer view.Close()
	now := x.now()

	bytes := 0
	for i, key := range keys {
		st, exists, err := x.readOne(ctx, view.Reader, key, now)
		if err != nil {
			return found, i, err
		}
		if !exists {
			continue
		}

		found = append(found, st)
		bytes += len(st.Value)
		if bytes >= bytesMax {
			return found, i + 1, nil
		}
	}
	return found, len(keys), nil
}

// awaitCommit waits until the rows have all changes that were applied before the call. Another
// reader may have seen these in memory already, and no later read may show an older version. The
// wait does not include an fsync.
func (x *States) awaitCommit(ctx context.Context) error {
	x.mu.Lock()
	uncommitted := x.uncommitted
	x.mu.Unlock()
	if uncommitted == nil {
		return nil
	}

	select {
	case <-uncommitted:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-x.stop.Done():
		return api.Errorf(api.KindClosed, "the server is stopping")
	}
}

// readOne returns a state as the rows have it.
func (x *States) readOne(ctx context.Context, rows storage.Reader, key string, now int64) (_ api.State, exists bool, err error) {
	row, exists, err := rows.Row(commands.TableState, []byte(key))
	if err != nil || !exists {
		return api.State{}, false, err
	}
	var st state
	if st.State, st.size, st.chunks, err = commands.DecodeState(key, row); err != nil {
		return api.State{}, false, err
	}

	x.mu.Lock()
	expired := x.gone(&st, now)
	st.Refs, st.StateOwner = x.refs[key].all(), shown(st.StateOwner)
	if latest, ok := x.byKey.Get(key); ok && latest.Version == st.Version {
		st.Value = latest.Value
	}
	x.mu.Unlock()
	if expired {
		return api.State{}, false, nil
	}

	if err := reqctx.ReserveResponse(ctx, st.size); err != nil {
		return api.State{}, false, err
	}
	if !st.inMemory() {
		value, err := readValue(rows, &st)
		if err != nil {
			return api.State{}, false, err
		}
		st.Value = x.share(&st, value)
	}
	return st.State, true, nil
}

// readValue joins the pieces of a value.
func readValue(rows storage.Reader, st *state) ([]byte, error) {
	value := make([]byte, 0, st.size)
	for i := range st.chunks {
		chunk, ok, err := rows.Row(commands.TableValue, commands.ChunkKey(st.Key, i))
		if err != nil {
			return nil, err
		}
		if !ok {
			return nil, fmt.Errorf("piece %d of %s is not there", i, commands.DescribeState(st.Key))
		}
		value = append(value, chunk...)
	}
	return value, nil
}

// share keeps a value that was read in memory, unless its state has changed meanwhile. It returns
// the buffer that all readers of this version use.
func (x *States) share(read *state, value []byte) []byte {
	x.mu.Lock()
	defer x.mu.Unlock()
	latest, ok := x.byKey.Get(read.Key)
	if !ok || latest.Version != read.Version {
		return value
	}
	if latest.Value != nil { // another call was faster
		return latest.Value
	}

	x.keep(latest, value)
	return value
}

// awaitChange waits until a state has a later version than since, or until ctx ends. If since is 0,
// it does not wait. It returns the version of the state, or 0 if there is no such state.
func (x *States) awaitChange(ctx context.Context, key string, since uint64) (version uint64) {
	for {
		x.mu.Lock()
		version = 0
		if st := x.get(key, x.now()); st != nil {
			version = st.Version
		}
		if x.more == nil {
			x.more = make(chan struct{})
		}
		more := x.more
		x.mu.Unlock()

		interrupted := ctx.Err() != nil || x.stop.Err() != nil
		if since == 0 || version > since || interrupted {
			return version
		}
		select {
		case <-more:
		case <-ctx.Done():
		case <-x.stop.Done():
		}
	}
}
