package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/rest"
)

// States implements api.Database. If a write names a version and its connection fails, the client
// does not repeat it, because the first attempt may have changed the version. The error is then
// ErrOutcomeUnknown.
func (c *Client) States() api.States { return states{c} }

type states struct{ *Client }

func statePath(key, rest string) string { return "/states/" + url.PathEscape(key) + rest }

func etag(version uint64) string { return `"` + strconv.FormatUint(version, 10) + `"` }

// require makes the request fail unless its object has the given version. 0 means that the object
// must not exist. nil allows every version.
func (r *request) require(version *uint64) {
	r.header, r.once = http.Header{}, version != nil
	switch {
	case version == nil:
	case *version == 0:
		r.header.Set("If-None-Match", "*")
	default:
		r.header.Set("If-Match", etag(*version))
	}
}

// deletion returns a request that deletes an object if it has the given version. nil matches every
// version.
func deletion(path string, ifVersion *uint64) request {
	r := request{method: http.MethodDelete, path: path, mutating: true}
	if ifVersion != nil {
		r.header, r.once = http.Header{"If-Match": {etag(*ifVersion)}}, true
	}
	return r
}

func (c states) Put(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	if err := arguments.Accept(&w); err != nil {
		return api.State{}, err
	}

	w = reqctx.OwnedWrite(ctx, w)
	query := url.Values{"ttl_seconds": {strconv.Itoa(w.TTLSeconds)}}
	if w.Tenant != "" {
		query.Set("tenant", w.Tenant)
	}
	if w.AsTenant != "" {
		query.Set("as_tenant", w.AsTenant)
	}
	if w.TaskID != (api.TaskID{}) {
		query.Set("task_id", w.TaskID.String())
	}

	r := request{method: http.MethodPut, path: statePath(key, "?"+query.Encode()), body: value, mutating: true}
	r.require(w.IfVersion)
	r.header.Set("Content-Type", w.ContentType)
	state := api.State{Value: slices.Clone(value)}
	err := c.call(ctx, r, &state)
	return state, err
}

func (c states) Get(ctx context.Context, key string) (api.State, error) {
	found, err := c.Read(ctx, []string{key})
	if err != nil {
		return api.State{}, err
	}
	if len(found) == 0 {
		return api.State{}, api.Refuse(api.KindNotFound, api.CodeStateNotFound, "there is no state %q", key)
	}
	return found[0], nil
}

func (c states) Wait(ctx context.Context, key string, since uint64, wait time.Duration) (api.State, bool, error) {
	if err := api.CheckStateKey("key", key); err != nil {
		return api.State{}, false, err
	}
	var value []byte
	var header http.Header
	changed, err := pollFor(wait, func(wait time.Duration) (_ bool, err error) {
		path := statePath(key, "?since="+strconv.FormatUint(since, 10)+"&wait_ms="+millis(wait))
		value, header, err = c.exchange(ctx, request{method: http.MethodGet, path: path, wait: wait})
		if StatusOf(err) == http.StatusNotModified {
			return false, nil
		}
		return true, err
	})
	if err != nil {
		return api.State{}, false, err
	}
	if !changed {
		return api.State{Key: key, Version: since}, false, nil
	}
	version, err := strconv.ParseUint(strings.Trim(header.Get("ETag"), `W/"`), 10, 64)
	if err != nil {
		return api.State{}, false, withoutEffect(fmt.Errorf("%w: ETag %q", errResponse, header.Get("ETag")))
	}
	state := api.State{Key: key, Version: version, Value: value, ContentType: header.Get("Content-Type")}
	if at, err := http.ParseTime(header.Get("Last-Modified")); err == nil {
		state.UpdatedAt = api.Timestamp(at.UnixMilli())
	}
	return state, true, nil
}

func (c states) Delete(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error) {
	if err := arguments.DeleteState(ifVersion); err != nil {
		return false, err
	}
	err = c.call(ctx, deletion(statePath(key, ""), ifVersion), &existed)
	return existed, err
}

func (c states) List(ctx context.Context, l api.StateList) (states []api.State, err error) {
	if err := arguments.Accept(&l); err != nil {
		return nil, err
	}
	query := url.Values{"prefix": {l.Prefix}, "after": {l.After}, "limit": {strconv.Itoa(l.Limit)}}
	if l.Descending {
		query.Set("order", "desc")
	}
	if l.Tenant != "" {
		query.Set("tenant", l.Tenant)
	}
	var result rest.States
	err = c.get(ctx, "/states?"+query.Encode(), &result)
	return result.States, err
}

func (c states) Read(ctx context.Context, keys []string) (states []api.State, err error) {
	if err := arguments.ReadStates(keys); err != nil {
		return nil, err
	}
	for left := keys; ; {
		var page rest.StateValues
		if err := c.ask(ctx, "/states/read", rest.StateKeys{Keys: &left}, &page); err != nil {
			return nil, err
		}
		for _, s := range page.States {
			s.State.Value = s.Value
			states = append(states, s.State)
		}
		if page.NextAfter == nil {
			return states, nil
		}
		left = left[slices.Index(left, *page.NextAfter)+1:] // the others did not fit into the response
	}
}

func (c states) Write(ctx context.Context, changes []api.StateChange) ([]api.State, error) {
	if err := arguments.Accept(&changes); err != nil {
		return nil, err
	}
	for i := range changes {
		changes[i].StateWrite = reqctx.OwnedWrite(ctx, changes[i].StateWrite)
	}

	send := c.change
	if slices.ContainsFunc(changes, func(s api.StateChange) bool { return s.IfVersion != nil }) {
		send = c.changeOnce
	}
	var result rest.WrittenStates
	err := send(ctx, http.MethodPost, "/states/write", rest.StateWritesOf(changes), &result)
	return result.States, err
}
