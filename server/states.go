package server

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/rest"
)

const (
	statePathPrefix         = "/states/"
	stateContentDisposition = "attachment" // makes browsers save a state instead of running its content
	maxStateVersion         = math.MaxInt64
)

// statesAPI serves the routes for the values that agents share. The body of a request is the
// state's value, of any type. The ETag is the state's version.
type statesAPI struct {
	schedulers *schedulers
}

func (a *statesAPI) routes() []route {
	scheduled := a.schedulers.scheduled
	return []route{
		{"GET", "/states", permissionRead, scopeTeam, scheduled(a.listStates)},
		{"POST", "/states/read", permissionRead, scopeTeam, scheduled(takes(rest.ReadOwn[rest.StateKeys], a.readStates))},
		{"POST", "/states/write", permissionWrite, scopeTeam, scheduled(takes(rest.ReadOwn[rest.StateWrites], a.writeStates))},
		{"GET", "/states/{key}", permissionRead, scopeTeam, scheduled(ofState(a.getState))},
		{"PUT", "/states/{key}", permissionWrite, scopeTeam, scheduled(ofState(a.putState))},
		{"DELETE", "/states/{key}", permissionWrite, scopeTeam, scheduled(ofState(a.deleteState))},
	}
}

// of returns the part of the request's scheduler that these routes use.
func (*statesAPI) of(r *request) backend.States { return r.scheduler.States() }

func (a *statesAPI) putState(r *request, key string) error {
	w := api.StateWrite{ContentType: string(r.http.Request.Header.ContentType())}
	ttl, err := r.params.integer("ttl_seconds", 0, api.MaxStateTTL, 0)
	if err != nil {
		return err
	}
	w.TTLSeconds = int(ttl)
	if w.Tenant, err = tenantInQuery(r, "tenant"); err != nil {
		return err
	}
	if w.AsTenant, err = tenantInQuery(r, "as_tenant"); err != nil {
		return err
	}
	if args := r.http.QueryArgs(); args.Has("task_id") {
		if w.TaskID, err = api.ParseTaskID(string(args.Peek("task_id"))); err != nil {
			return fmt.Errorf("task_id: %w", err)
		}
	}
	if w.IfVersion, err = r.params.writeCondition(); err != nil {
		return err
	}
	w.SetDefaults()
	if err := w.Check(); err != nil {
		return err
	}
	body, err := r.body.readUpTo(api.MaxStateBytes)
	if err != nil {
		return err
	}
	if cap(body) <= keptBufferBytes { // a larger buffer is not reused
		body = bytes.Clone(body)
	}
	state, err := a.of(r).Put(r.ctx, key, body, w)
	return r.versioned(state.Version, state, err)
}

// tenantInQuery returns the tenant in a parameter, or "" if there is none. An empty one is an
// error, so that it never means all tenants.
func tenantInQuery(r *request, name string) (string, error) {
	args := r.http.QueryArgs()
	if !args.Has(name) {
		return "", nil
	}

	tenant := string(args.Peek(name))
	if err := api.CheckTenant(tenant); err != nil {
		return "", rest.InQuery(err)
	}
	return tenant, nil
}

// getState sends a state. If the query has since, getState waits up to wait_ms for
// a newer version. If the client already has the latest version, getState answers with 304.
func (a *statesAPI) getState(r *request, key string) error {
	wait, err := r.params.waitMillis()
	if err != nil {
		return err
	}
	since, err := r.params.integer("since", 0, maxStateVersion, 0)
	if err != nil {
		return err
	}
	var has uint64
	if v := r.http.Request.Header.Peek(fasthttp.HeaderIfNoneMatch); len(v) > 0 {
		var ok bool
		if has, ok = parseETag(string(v)); !ok {
			return badHeader(fasthttp.HeaderIfNoneMatch, v, "one ETag, a version in quotation marks")
		}
	}

	state, err := a.awaitState(r, key, uint64(since), wait)
	if err != nil {
		return err
	}
	// Cover the value now. A later refusal would write its error into r.out, which may be the value.
	if err := r.reserved.cover(len(state.Value)); err != nil {
		return err
	}

	contentType := state.ContentType
	if contentType == "" {
		contentType = api.DefaultContentType
	}
	r.text(contentType)
	r.verbatim = true
	r.setETag(state.Version)
	header := &r.http.Response.Header
	header.Set(fasthttp.HeaderLastModified, string(fasthttp.AppendHTTPDate(nil, state.UpdatedAt.Time())))
	header.Set(fasthttp.HeaderContentDisposition, stateContentDisposition)

	if state.Version == has || state.Version <= uint64(since) {
		r.http.SetStatusCode(fasthttp.StatusNotModified)
		return nil
	}
	if len(state.Value) > keptResponseBytes {
		r.out = state.Value // finish neither changes nor reuses such a large buffer
	} else {
		r.out = append(r.out, state.Value...)
	}
	return nil
}

// awaitState returns the first state with a later version than since. If none comes in time, it
// returns the present one, whose headers the response still needs.
func (a *statesAPI) awaitState(r *request, key string, since uint64, wait time.Duration) (api.State, error) {
	ctx, done, err := r.waitFor(wait)
	if err != nil {
		return api.State{}, err
	}
	defer done()

	state, changed, err := a.of(r).Wait(reqctx.WithResponseBudget(ctx, r.reserved.takeResponse), key, since, wait)
	if err := backend.IgnoreInterruption(ctx, err); err != nil || changed {
		return state, err
	}

	// The wait may have outlasted the request's own context.
	afterWait, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.timeout)
	defer cancel()
	return a.of(r).Get(reqctx.WithResponseBudget(afterWait, r.reserved.takeResponse), key)
}

func (a *statesAPI) deleteState(r *request, key string) error {
	version, err := r.params.ifMatch()
	if err != nil {
		return err
	}
	return r.reply(a.of(r).Delete(r.ctx, key, version))
}

// readStates answers with a page of states and their values.
func (a *statesAPI) readStates(r *request, body rest.StateKeys) error {
	states, nextAfter, err := a.of(r).ReadPage(r.ctx, *body.Keys)
	if err != nil {
		return err
	}

	page := rest.StateValues{States: make([]rest.StateValue, len(states)), NextAfter: nextAfter}
	for i, state := range states {
		page.States[i] = rest.StateValue{State: state, Value: state.Value}
	}
	return r.json(page)
}

// writeStates writes and deletes several states together.
func (a *statesAPI) writeStates(r *request, body rest.StateWrites) error {
	written, err := a.of(r).Write(r.ctx, body.Changes())
	return r.reply(rest.WrittenStates{States: written}, err)
}

func (a *statesAPI) listStates(r *request) error {
	args := r.http.QueryArgs()
	limit, err := r.params.integer("limit", 1, api.MaxTaskBatch, api.DefaultStateLimit)
	if err != nil {
		return err
	}
	prefix, after := string(args.Peek("prefix")), string(args.Peek("after"))
	for name, value := range map[string]string{"prefix": prefix, "after": after} {
		if value == "" {
			continue
		}
		if err := api.CheckStateKey(name, value); err != nil {
			return rest.InQuery(err)
		}
	}
	descending := false
	switch order := string(args.Peek("order")); order {
	case "", "asc":
	case "desc":
		descending = true
	default:
		return api.Errorf(api.KindInvalid, "order: expected asc or desc, got %q", api.Excerpt(order))
	}
	tenant, err := tenantInQuery(r, "tenant")
	if err != nil {
		return err
	}

	states, err := a.of(r).List(r.ctx, api.StateList{Prefix: prefix, Tenant: tenant, After: after, Limit: int(limit), Descending: descending})
	if err != nil {
		return err
	}
	page := rest.States{States: states}
	if len(states) > 0 && len(states) == int(limit) {
		page.NextAfter = &states[len(states)-1].Key
	}
	return r.json(page)
}
