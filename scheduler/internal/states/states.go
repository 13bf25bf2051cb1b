// Package states keeps the values that agents share.
package states

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/tidwall/btree"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
)

const (
	// chunkBytes is the size of the pieces in which values are stored.
	chunkBytes = 1 << 20
	// The values in memory take at most memoryMax bytes, and 1/memoryShare of the memory limit.
	memoryMax   = 256 << 20
	memoryShare = 16
)

// States are the values that agents share. Any goroutine may call the methods, except those with a
// batch: they belong to commands, which the log applies one after the other.
//
// A value stays in memory after a read. It also stays there after a write, if a task refers to its
// state. All readers get the same buffer, which nobody changes. The buffer is dropped when the last
// task that refers to the state ends, or when another value needs the room and no task refers to
// the state.
type States struct {
	store *storage.Store
	now   func() int64    // milliseconds since the Unix epoch
	stop  context.Context // ends waiting calls
	room  int             // bytes for values in memory

	mu       sync.Mutex // guards the fields below
	byKey    btree.Map[string, *state]
	ofTenant groups[string]
	ofTask   groups[api.TaskID]
	refs     map[string]references // by key; the state may be deleted and created again meanwhile
	retained map[string]int        // by key, the dead letters that refer to it
	cached   int                   // bytes of values in memory
	more     chan struct{}         // closed when a state has changed; nil: nobody waits
	follow   Follower              // nil: nobody follows the reserved states
	// uncommitted is not nil while byKey has changes that the rows do not show yet. Committed closes
	// it.
	uncommitted chan struct{}
}

// references counts the tasks that refer to a key.
type references struct {
	durable  int
	inMemory int // only the leader knows these tasks
}

func (r references) all() int { return r.durable + r.inMemory }

type state struct {
	api.State // Value is nil while it is not in memory
	size      int
	chunks    int
}

// Open loads the states of a store. Waiting calls end when the context stop is done. The memory
// limit of the process is in bytes; 0: none.
func Open(stop context.Context, store *storage.Store, now func() int64, memoryLimit int64) (*States, error) {
	x := &States{store: store, now: now, stop: stop, room: memoryMax, refs: map[string]references{}, retained: map[string]int{}}
	if memoryLimit > 0 {
		x.room = int(min(memoryLimit/memoryShare, memoryMax))
	}
	return x, store.ScanRows(commands.TableState, nil, func(key, row []byte) (bool, error) {
		st := &state{}
		var err error
		if st.State, st.size, st.chunks, err = commands.DecodeState(string(key), row); err != nil {
			return false, err
		}
		x.add(st)
		return true, nil
	})
}

// Size returns the number of states, and the bytes of the values in memory.
func (x *States) Size() (states, cachedBytes int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.byKey.Len(), x.cached
}

// gone reports whether a state has expired. A state does not expire while it is needed.
func (x *States) gone(st *state, now int64) bool {
	return st.ExpiresAt != 0 && int64(st.ExpiresAt) <= now && !x.needed(st.Key)
}

// needed reports whether an unfinished task or a dead letter refers to a state. Tasks that are only
// in memory do not count, because all replicas must agree on the expired states.
func (x *States) needed(key string) bool { return x.refs[key].durable > 0 || x.retained[key] > 0 }

// Retain changes the number of dead letters that refer to some states. They keep the states from
// expiring, but not their values in memory.
func (x *States) Retain(keys []string, change int) {
	x.mu.Lock()
	defer x.mu.Unlock()

	for _, key := range keys {
		x.retained[key] += change
		if x.retained[key] == 0 {
			delete(x.retained, key)
		}
	}
}

func (x *States) get(key string, now int64) *state {
	st, ok := x.byKey.Get(key)
	if !ok || x.gone(st, now) {
		return nil
	}
	return st
}

// Check refuses references to states that do not exist.
func (x *States) Check(refs []string, now int64) error {
	if len(refs) == 0 {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for i, key := range refs {
		if x.get(key, now) == nil {
			return api.Refuse(api.KindNotFound, api.CodeStateNotFound,
				"state_refs[%d]: there is no state %q", i, key)
		}
	}
	return nil
}

// Refer counts the references of a task, until they are released. durable says
// whether the task is durable.
func (x *States) Refer(keys []string, durable bool) {
	if len(keys) == 0 {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.count(keys, durable, 1)
}

func (x *States) count(keys []string, durable bool, n int) {
	for _, key := range keys {
		refs := x.refs[key]
		if durable {
			refs.durable += n
		} else {
			refs.inMemory += n
		}
		x.refs[key] = refs
	}
}

// Release ends the references of a task.
func (x *States) Release(keys []string, durable bool) {
	if len(keys) == 0 {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.count(keys, durable, -1)
	for _, key := range keys {
		if x.refs[key].all() > 0 {
			continue
		}
		delete(x.refs, key)
		if st, ok := x.byKey.Get(key); ok {
			x.drop(st) // calls that have returned the value keep the buffer
		}
	}
}

// drop removes a value from memory.
func (x *States) drop(st *state) {
	x.cached -= len(st.Value)
	st.Value = nil
}

// keep keeps a value in memory if there is room for it. Otherwise it drops all values to which no
// task refers, because looking for a few of them would take as long, and for each new value again.
func (x *States) keep(st *state, value []byte) {
	x.drop(st)
	if x.cached+len(value) > x.room {
		x.byKey.Scan(func(_ string, other *state) bool {
			if x.refs[other.Key].all() == 0 {
				x.drop(other)
			}
			return true
		})
	}
	if x.cached+len(value) <= x.room {
		st.Value = value
		x.cached += len(value)
	}
}

// changed notes that a command has changed a state.
func (x *States) changed() {
	if x.uncommitted == nil {
		x.uncommitted = make(chan struct{})
	}
	if x.more != nil {
		close(x.more)
		x.more = nil
	}
}

// Committed must be called when readers can see the rows of all commands that were applied.
func (x *States) Committed() {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.uncommitted != nil {
		close(x.uncommitted)
		x.uncommitted = nil
	}
}

// Put applies a command that writes a state. version is greater than all earlier
// versions.
func (x *States) Put(b *storage.Batch, c *commands.PutState, version uint64, now int64) (st api.State, refusal error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if refusal := cmp.Or(x.match(c.Key, c.IfVersion, now), x.matchTenant(c, now)); refusal != nil {
		return api.State{}, refusal
	}
	return x.put(b, c, version, now), nil
}

func (x *States) put(b *storage.Batch, c *commands.PutState, version uint64, now int64) api.State {
	own := &state{size: len(c.Value), State: api.State{Key: c.Key, ContentType: c.ContentType, Version: version,
		UpdatedAt: api.Timestamp(now)}}
	x.setLifetime(&own.State, c, now)

	if old, ok := x.byKey.Get(c.Key); ok {
		x.drop(old)
		x.disown(old)
		deleteChunks(b, old, (len(c.Value)+chunkBytes-1)/chunkBytes)
	}
	for chunk := range slices.Chunk(c.Value, chunkBytes) {
		b.PutRow(commands.TableValue, commands.ChunkKey(c.Key, own.chunks), chunk)
		own.chunks++
	}
	b.PutRow(commands.TableState, []byte(c.Key), commands.AppendState(nil, &own.State, own.size, own.chunks))
	x.add(own)
	if x.refs[c.Key].all() > 0 {
		x.keep(own, bytes.Clone(c.Value))
	}
	x.changed()
	x.tell(c.Key, version, c.Value)
	return x.public(own)
}

// Write applies a command that changes several states, all of them or none. The function version
// returns the next version. Write returns the written states in the order of the changes.
func (x *States) Write(b *storage.Batch, changes []commands.StateChange, version func() uint64, now int64) ([]api.State, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for i := range changes {
		c := &changes[i].PutState
		if refusal := cmp.Or(x.match(c.Key, c.IfVersion, now), x.matchTenant(c, now)); refusal != nil {
			return nil, refusal
		}
	}
	written := []api.State{}
	for i := range changes {
		if c := &changes[i]; !c.Delete {
			written = append(written, x.put(b, &c.PutState, version(), now))
		} else if st, ok := x.byKey.Get(c.Key); ok {
			x.remove(b, st)
		}
	}
	return written, nil
}

// match refuses a change if the state does not have the wanted version; 0 means that the state must
// not exist.
func (x *States) match(key string, want *uint64, now int64) error {
	if want == nil {
		return nil
	}
	have := uint64(0)
	if st := x.get(key, now); st != nil {
		have = st.Version
	}
	if have != *want {
		return api.Refuse(api.KindConflict, api.CodeVersionConflict,
			"%s has version %d, not %d", commands.DescribeState(key), have, *want)
	}
	return nil
}

// Delete applies a command that deletes a state.
func (x *States) Delete(b *storage.Batch, c *commands.DeleteState, now int64) (existed bool, refusal error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if refusal := x.match(c.Key, c.IfVersion, now); refusal != nil {
		return false, refusal
	}
	st, ok := x.byKey.Get(c.Key)
	if !ok {
		return false, nil
	}
	existed = !x.gone(st, now)
	x.remove(b, st)
	return existed, nil
}

func (x *States) remove(b *storage.Batch, st *state) {
	b.DeleteRow(commands.TableState, []byte(st.Key))
	deleteChunks(b, st, 0)
	x.drop(st)
	x.disown(st)
	x.byKey.Delete(st.Key)
	x.changed()
	x.tell(st.Key, st.Version, nil)
}

// deleteChunks deletes the pieces of a value from the given one on. If these are many, it deletes
// all pieces as one range, so that it never writes much more than the command is long.
func deleteChunks(b *storage.Batch, st *state, from int) {
	const singlyMax = 4
	if st.chunks-from > singlyMax {
		b.DropRows(commands.TableValue, append([]byte(st.Key), 0))
		b.DiscardRows(commands.TableValue, st.size)
		return
	}
	for i := from; i < st.chunks; i++ {
		b.DeleteRow(commands.TableValue, commands.ChunkKey(st.Key, i))
	}
}

// Expire removes a state if it has expired.
func (x *States) Expire(b *storage.Batch, key string, now int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if st, ok := x.byKey.Get(key); ok && x.gone(st, now) {
		x.remove(b, st)
	}
}

// Mend lets the lifetime of states begin again that were written at a time after now, because the
// log's time has gone back. It changes at most limit states, and reports whether more may be left.
func (x *States) Mend(b *storage.Batch, now int64, limit int) (more bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.byKey.Scan(func(key string, st *state) bool {
		if early := st.UpdatedAt - api.Timestamp(now); early > 0 {
			st.UpdatedAt -= early
			if st.ExpiresAt != 0 {
				st.ExpiresAt -= early
			}
			b.PutRow(commands.TableState, []byte(key), commands.AppendState(nil, &st.State, st.size, st.chunks))
			limit--
		}
		return limit > 0
	})
	return limit == 0
}

// Expired returns the keys of expired states, at most limit.
func (x *States) Expired(now int64, limit int) (keys []string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.byKey.Scan(func(key string, st *state) bool {
		if x.gone(st, now) {
			keys = append(keys, key)
		}
		return len(keys) < limit
	})
	return keys
}

func (x *States) public(st *state) api.State {
	p := st.State
	p.Refs = x.refs[st.Key].all()
	p.StateOwner = shown(p.StateOwner)
	return p
}

// List returns states without their values. It returns the states whose keys begin with prefix and
// are greater than after.
func (x *States) List(l api.StateList) ([]api.State, error) {
	if l.Limit < 1 || l.Limit > api.MaxTaskBatch {
		return nil, api.Errorf(api.KindUnprocessable,
			"limit: value %d invalid, must be from 1 to %d", l.Limit, api.MaxTaskBatch)
	}
	if l.Tenant != "" {
		if err := api.CheckTenant(l.Tenant); err != nil {
			return nil, err
		}
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	now := x.now()
	list := []api.State{}
	// last follows all keys with the prefix: no key has a byte of 0xff, because keys are UTF-8.
	last := l.Prefix + "\xff"
	if l.After != "" {
		last = min(last, l.After)
	}
	add := func(key string, st *state) bool {
		switch {
		case key == l.After:
			return true
		case !strings.HasPrefix(key, l.Prefix) || key < afterReserved:
			return false
		}
		if !x.gone(st, now) {
			p := x.public(st)
			p.Value = nil
			list = append(list, p)
		}
		return len(list) < l.Limit
	}

	among := &x.byKey
	if l.Tenant != "" {
		among = x.ofTenant.get(l.Tenant)
	}
	if l.Descending {
		among.Descend(last, add)
	} else {
		among.Ascend(max(l.Prefix, l.After, afterReserved), add)
	}
	return list, nil
}
