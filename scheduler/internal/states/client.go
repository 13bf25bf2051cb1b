package states

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// Client reads states, and changes them through the log. Package scheduler offers its methods to
// the servers.
type Client struct {
	states  *States
	propose func(ctx context.Context, command []byte) (value any, err error)
}

// NewClient returns a Client. propose sends a command to the log and returns the result of applying
// it.
func NewClient(x *States, propose func(context.Context, []byte) (any, error)) *Client {
	return &Client{x, propose}
}

// PutState implements backend.States.
func (c *Client) PutState(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	if err := api.CheckStateKey("key", key); err != nil {
		return api.State{}, err
	}
	return c.putState(ctx, key, value, w)
}

func (c *Client) putState(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	if len(value) > api.MaxStateBytes {
		return api.State{}, api.Errorf(api.KindTooLarge,
			"value: %d bytes, at most %d are accepted", len(value), api.MaxStateBytes)
	}
	if err := w.Check(); err != nil {
		return api.State{}, err
	}
	v, err := c.propose(ctx, (&commands.PutState{Key: key, ContentType: w.ContentType, TTLMillis: int64(w.TTLSeconds) * 1000,
		IfVersion: w.IfVersion, Value: value}).Append())
	if err != nil {
		return api.State{}, err
	}
	st := v.(api.State)
	st.Value = value
	return st, nil
}

// WriteStates implements backend.States.
func (c *Client) WriteStates(ctx context.Context, changes []api.StateChange) ([]api.State, error) {
	if err := api.CheckStateChanges(changes); err != nil {
		return nil, err
	}
	command := make([]commands.StateChange, len(changes))
	for i := range changes {
		s := &changes[i]
		command[i] = commands.StateChange{Delete: s.Delete, PutState: commands.PutState{Key: s.Key, ContentType: s.ContentType,
			TTLMillis: int64(s.TTLSeconds) * 1000, IfVersion: s.IfVersion, Value: s.Value}}
	}
	v, err := c.propose(ctx, commands.AppendWriteStates(command))
	written, _ := v.([]api.State)
	return written, err
}

// State implements backend.States.
func (c *Client) State(ctx context.Context, key string, since uint64) (api.State, error) {
	if err := api.CheckStateKey("key", key); err != nil {
		return api.State{}, err
	}
	return c.states.Get(ctx, key, since)
}

// DeleteState implements backend.States.
func (c *Client) DeleteState(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error) {
	if err := api.CheckStateKey("key", key); err != nil {
		return false, err
	}
	return c.DeleteReserved(ctx, key, ifVersion)
}

// DeleteReserved does the same as DeleteState for a reserved state; see Follower.
func (c *Client) DeleteReserved(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error) {
	v, err := c.propose(ctx, commands.EncodeJSON(commands.CommandDeleteState, commands.DeleteState{Key: key, IfVersion: ifVersion}))
	existed, _ = v.(bool)
	return existed, err
}

// States implements backend.States.
func (c *Client) States(l api.StateList) ([]api.State, error) {
	return c.states.List(l)
}

// PutReserved does the same as PutState for a reserved state; see Follower.
func (c *Client) PutReserved(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	return c.putState(ctx, key, value, w)
}

// Reserved returns a reserved state as this node has it, or an error with CodeStateNotFound.
func (c *Client) Reserved(key string) (api.State, error) {
	return c.states.Get(context.Background(), key, 0)
}

// ReservedKeys returns the keys of the reserved states that begin with a prefix. Some of these
// states may have expired.
func (c *Client) ReservedKeys(prefix string) []string { return c.states.keys(prefix) }
