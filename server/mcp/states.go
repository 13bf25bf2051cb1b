package mcpserver

import (
	"context"
	"encoding/json"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/reqctx"
)

func (s *Server) addStateTools() {
	addTool(s, toolSpec{name: "get_state", needs: auth.Read, scope: auth.ScopeTeam, effect: readOnly, required: []string{"key"},
		description: "Read a value that agents share."}, s.getState)
	addTool(s, toolSpec{name: "put_state", needs: auth.Write, scope: auth.ScopeTeam, effect: mutating, required: []string{"key", "value"},
		description: "Write a value that agents share."}, s.putState)
	addTool(s, toolSpec{name: "list_states", needs: auth.Read, scope: auth.ScopeTeam, effect: readOnly,
		description: "List the keys of shared states."}, s.listStates)
	addTool(s, toolSpec{name: "delete_state", needs: auth.Write, scope: auth.ScopeTeam, effect: mutatingIdempotent, required: []string{"key"},
		description: "Delete a shared state."}, s.deleteState)
}

// maxStateInResponse bounds the values that models read. Larger ones are available over HTTP.
const maxStateInResponse = 1 << 20

type getStateIn struct {
	Key string `json:"key" jsonschema:"of the state"`
}

type getStateOut struct {
	api.State
	Value json.RawMessage `json:"value"` // JSON as it was written, or a text
}

func (s *Server) getState(ctx context.Context, in getStateIn) (out getStateOut, err error) {
	if err := api.CheckStateKey("key", in.Key); err != nil {
		return out, err
	}
	unfit := func() error {
		return api.Errorf(api.KindUnsupported,
			"the state is no text of up to %d bytes: read it over HTTP, with GET /states/%s", maxStateInResponse, in.Key)
	}
	limited := reqctx.WithResponseBudget(ctx, func(bytes int) error { // runs before the value is loaded
		if bytes > maxStateInResponse {
			return unfit()
		}
		return reqctx.ReserveResponse(ctx, bytes)
	})
	if out.State, err = s.schedulerOf(ctx).States().Get(limited, in.Key); err != nil {
		return out, err
	}
	value := out.State.Value
	switch {
	case !utf8.Valid(value):
		return out, unfit()
	case out.ContentType == jsonType && json.Valid(value):
		out.Value = value
	default:
		out.Value, err = json.Marshal(string(value))
	}
	return out, err
}

type putStateIn struct {
	Key        string          `json:"key" jsonschema:"a name that you choose"`
	Value      json.RawMessage `json:"value" jsonschema:"any JSON"`
	IfVersion  *uint64         `json:"if_version,omitempty" jsonschema:"write only if get_state still returns this version; 0: only if there is none"`
	TTLSeconds int             `json:"ttl_seconds,omitempty" jsonschema:"delete it after this time"`
	TaskID     api.TaskID      `json:"task_id,omitzero" jsonschema:"of the task that you work on; the state is deleted with it"`
}

func (s *Server) putState(ctx context.Context, in putStateIn) (api.State, error) {
	w := api.StateWrite{ContentType: jsonType, TTLSeconds: in.TTLSeconds, IfVersion: in.IfVersion}
	w.TaskID = in.TaskID
	if err := api.CheckStateKey("key", in.Key); err != nil {
		return api.State{}, err
	}
	if err := w.Check(); err != nil {
		return api.State{}, err
	}
	return s.schedulerOf(ctx).States().Put(ctx, in.Key, in.Value, w)
}

type listStatesIn struct {
	Prefix string `json:"prefix,omitempty" jsonschema:"of the keys"`
	After  string `json:"after,omitempty" jsonschema:"the last key of the page before"`
	Limit  int    `json:"limit,omitempty" jsonschema:"default 100"`
}

type listStatesOut struct {
	States []api.State `json:"states"` // without values
}

func (s *Server) listStates(ctx context.Context, in listStatesIn) (out listStatesOut, err error) {
	limit, err := numberWithin("limit", in.Limit, defaultStates, maxStates)
	if err != nil {
		return out, err
	}
	out.States, err = s.schedulerOf(ctx).States().List(ctx, api.StateList{Prefix: in.Prefix, After: in.After, Limit: limit})
	return out, err
}

const (
	defaultStates = 100
	maxStates     = 1_000
)

type deleteStateIn struct {
	Key       string  `json:"key" jsonschema:"of the state"`
	IfVersion *uint64 `json:"if_version,omitempty" jsonschema:"delete only this version"`
}

type deleteStateOut struct {
	Deleted bool `json:"deleted"`
}

func (s *Server) deleteState(ctx context.Context, in deleteStateIn) (out deleteStateOut, err error) {
	if err := api.CheckStateKey("key", in.Key); err != nil {
		return out, err
	}
	out.Deleted, err = s.schedulerOf(ctx).States().Delete(ctx, in.Key, in.IfVersion)
	return out, err
}
