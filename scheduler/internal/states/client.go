package states

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// pageBytes is the size of the values at which ReadPage stops.
const pageBytes = 32 << 20

// Client implements backend.States. It reads states, and changes them through the log.
type Client struct {
	states  *States
	propose func(ctx context.Context, command []byte) (value any, err error)
	writer  func(api.TaskID) (Writer, error)
}

// Writer is what a state takes from the task that writes it.
type Writer struct {
	Tenant string
	// KeptSeconds is how long the task is kept after its end, if it is only in memory. Replicas do not
	// know such a task, so its states get a time to live instead.
	KeptSeconds int
}

// NewClient returns a Client. propose sends a command to the log and returns the result of applying
// it. writer describes a task, and returns zero if there is none.
func NewClient(x *States, propose func(context.Context, []byte) (any, error), writer func(api.TaskID) (Writer, error)) *Client {
	return &Client{x, propose, writer}
}

// command returns the command for a checked write. The task that it names need not exist, because a
// restore adds states before the tasks that use them.
func (c *Client) command(key string, value []byte, w api.StateWrite) (commands.PutState, error) {
	put := commands.PutState{Key: key, ContentType: w.ContentType, TTLMillis: int64(w.TTLSeconds) * 1000, IfVersion: w.IfVersion,
		Owner: w.StateOwner, Value: value}
	if w.AsTenant != "" {
		put.Owner = api.StateOwner{Tenant: w.AsTenant, TaskID: noTask}
	}
	if w.TaskID == (api.TaskID{}) {
		return put, nil
	}

	task, err := c.writer(w.TaskID)
	put.Owner.Tenant = cmp.Or(task.Tenant, w.Tenant)
	put.KeptMillis = int64(task.KeptSeconds) * 1000
	return put, err
}

// Put implements api.States.
func (c *Client) Put(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	if err := api.CheckStateKey("key", key); err != nil {
		return api.State{}, err
	}
	return c.put(ctx, key, value, reqctx.OwnedWrite(ctx, w))
}

func (c *Client) put(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	if len(value) > api.MaxStateBytes {
		return api.State{}, api.Errorf(api.KindTooLarge,
			"value: %d bytes, at most %d are accepted", len(value), api.MaxStateBytes)
	}
	if err := w.Check(); err != nil {
		return api.State{}, err
	}
	command, err := c.command(key, value, w)
	if err != nil {
		return api.State{}, err
	}
	v, err := c.propose(ctx, command.Append())
	if err != nil {
		return api.State{}, err
	}
	st := v.(api.State)
	st.Value = value
	return st, nil
}

// Write implements api.States.
func (c *Client) Write(ctx context.Context, changes []api.StateChange) ([]api.State, error) {
	if err := api.CheckStateChanges(changes); err != nil {
		return nil, err
	}
	command := make([]commands.StateChange, len(changes))
	for i := range changes {
		s := &changes[i]
		put, err := c.command(s.Key, s.Value, reqctx.OwnedWrite(ctx, s.StateWrite))
		if err != nil {
			return nil, err
		}
		command[i] = commands.StateChange{Delete: s.Delete, PutState: put}
	}
	v, err := c.propose(ctx, commands.AppendWriteStates(command))
	written, _ := v.([]api.State)
	return written, err
}

// Get implements api.States.
func (c *Client) Get(ctx context.Context, key string) (api.State, error) {
	if err := api.CheckStateKey("key", key); err != nil {
		return api.State{}, err
	}
	return c.states.Get(ctx, key)
}

// Wait implements api.States.
func (c *Client) Wait(ctx context.Context, key string, since uint64, wait time.Duration) (_ api.State, changed bool, err error) {
	if err := api.CheckStateKey("key", key); err != nil {
		return api.State{}, false, err
	}

	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	version := c.states.awaitChange(waiting, key, since)
	if version == 0 {
		return api.State{}, false, errNoState(key)
	}
	if version <= since {
		return api.State{Key: key, Version: since}, false, ctx.Err()
	}

	st, err := c.states.Get(ctx, key)
	if err != nil {
		return api.State{}, false, err
	}
	wholeSeconds := st.UpdatedAt / 1000 * 1000
	return api.State{Key: key, Version: st.Version, Value: st.Value, ContentType: st.ContentType, UpdatedAt: wholeSeconds}, true, nil
}

// Read implements api.States.
func (c *Client) Read(ctx context.Context, keys []string) ([]api.State, error) {
	if err := checkKeys(keys); err != nil {
		return nil, err
	}

	found, _, err := c.states.read(ctx, keys, math.MaxInt)
	if err != nil {
		return nil, err
	}
	return found, nil
}

// ReadPage implements backend.States.
func (c *Client) ReadPage(ctx context.Context, keys []string) (found []api.State, nextAfter *string, err error) {
	if err := checkKeys(keys); err != nil {
		return nil, nil, err
	}

	found, done, err := c.states.read(ctx, keys, pageBytes)
	kind := api.KindOf(err)
	outOfMemory := (kind == api.KindOverloaded || kind == api.KindTooLarge) && len(found) > 0
	if err != nil && !outOfMemory {
		return nil, nil, err
	}

	if done < len(keys) {
		nextAfter = &keys[done-1]
	}
	return found, nextAfter, nil
}

// checkKeys refuses invalid keys. The keys of reserved states are invalid too.
func checkKeys(keys []string) error {
	for _, key := range keys {
		if err := api.CheckStateKey("key", key); err != nil {
			return err
		}
	}
	return nil
}

// Delete implements api.States.
func (c *Client) Delete(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error) {
	if err := api.CheckStateKey("key", key); err != nil {
		return false, err
	}
	return c.delete(ctx, key, ifVersion)
}

func (c *Client) delete(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error) {
	v, err := c.propose(ctx, commands.EncodeJSON(commands.CommandDeleteState, commands.DeleteState{Key: key, IfVersion: ifVersion}))
	existed, _ = v.(bool)
	return existed, err
}

// List implements api.States.
func (c *Client) List(_ context.Context, l api.StateList) ([]api.State, error) {
	return c.states.List(l)
}
