package server

import (
	"context"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/wire"
)

// request is one request that the server processes. It belongs to the goroutine that serves it.
// Handlers read params and body, and write the response with the methods of responseWriter.
type request struct {
	route    *route
	http     *fasthttp.RequestCtx
	params   params
	body     requestBody
	reserved reservation
	responseWriter

	ctx     context.Context // ends with the request's deadline
	cancel  func()          // ends ctx
	serving context.Context // ends when the server begins to shut down
	cluster Cluster         // nil: the server is in no cluster
	timeout time.Duration   // Options.RequestTimeout, whatever the client asks for
	allowed time.Duration   // the timeout of this request
	denied  error           // why the token has ended during a wait; may be read when the wait is done
	unwatch func()          // stops the check that endWithClient has started; nil if there is none

	attempt *attempt       // nil: the client has not said that it may give up
	effects *effect.Record // nil until the request has begun

	// The guard sets these fields, unless the route is open.
	caller       auth.Caller
	permitted    bool   // the caller has the permission that the route needs
	collection   string // {name} in the path; can be an alias only if the caller has the same permission for all collections
	team         string // {team} in the path
	unrestricted bool   // see reqctx.Unrestricting

	// The type schedulers sets these fields on task routes.
	scheduler     Scheduler     // of the cluster or of the team, within the caller's permissions
	led           *backend.Team // nil: the request is for no team
	schedulerDone func()        // releases the scheduler; nil if not needed
}

// newRequest returns a request that has reserved nothing yet. The caller must call its release.
func newRequest(serving context.Context, rt *route, ctx *fasthttp.RequestCtx, l *limiter, bodies *bodyLimits) *request {
	r := &request{route: rt, http: ctx, params: params{http: ctx}, reserved: l.reserve(rt),
		ctx: context.Background(), serving: serving, timeout: bodies.timeout}
	r.body = requestBody{http: ctx, limits: bodies, reserved: &r.reserved}
	r.responseWriter = responseWriter{http: ctx, start: time.Now(), reserved: &r.reserved,
		out: ctx.Response.SwapBody(nil)[:0]}
	return r
}

// resultPrefix opens the envelope of a response.
const resultPrefix = `{"result":`

// begin puts the deadline and the parameters into the request's context, and opens the envelope of
// the response. The caller must call end when the handler has returned.
func (r *request) begin(timeout time.Duration, inLedger bool) {
	ctx := reqctx.WithTenant(r.ctx, r.caller.Tenant(r.collection))
	if r.route.needs == permissionRead {
		ctx = admission.WithDelay(ctx, arrivalDelay(r.http.Conn(), r.start))
	}
	r.allowed = timeout
	ctx, r.cancel = r.attempt.limit(ctx, r.start.Add(timeout))
	r.reserved.ctx = ctx
	if r.params.timeoutSeconds > 0 {
		ctx = reqctx.WithTimeout(ctx, r.params.timeoutSeconds)
	}
	if r.params.missingAllowed {
		ctx, r.missing = reqctx.AllowMissingShards(ctx)
	}
	if r.unrestricted {
		ctx = reqctx.Unrestricting(ctx)
	}
	if inLedger {
		ctx, r.entries = reqctx.CollectEntries(ctx)
	}
	ctx, r.effects = effect.Track(ctx)
	r.ctx = r.reserved.budgetIn(ctx)
	r.out = append(r.out, resultPrefix...)
}

// end ends the request's context.
func (r *request) end() {
	if r.unwatch != nil {
		r.unwatch()
	}
	r.cancel()
}

// release frees the body and the reservation, after fasthttp has got the response.
func (r *request) release() {
	r.reserved.Release()
	r.body.release()
}

// taskCopies is how often payloads and results are copied between their decoding and their commit:
// into a command, into the log and into rows.
const taskCopies = 3

// readToDecode reads the body, and reserves memory for all that is made of it.
func (r *request) readToDecode() ([]byte, error) {
	if r.scheduler == nil || r.route.needs != permissionWrite {
		return r.body.readToDecode(wire.DecodedBytes)
	}
	return r.body.readToDecode(func(body []byte) int { return wire.DecodedBytes(body) + taskCopies*len(body) })
}

// decodeBody reads the body and decodes it.
func decodeBody[T any](r *request, decode func([]byte) (T, error)) (decoded T, err error) {
	body, err := r.readToDecode()
	if err != nil {
		return decoded, err
	}
	if r.route.readsPoints() {
		r.endWithClient()
	}
	if len(body) >= largeBodyBytes {
		_, leave, err := r.body.limits.gate.Enter(r.ctx, admission.Upload)
		if err != nil {
			return decoded, err
		}
		defer leave()
	}
	return decode(body)
}

// takes returns the handler of a route with a body. The handler decodes the body with read and
// passes the result to h.
func takes[T any](read func(body []byte) (T, error), h func(*request, T) error) handler {
	return func(r *request) error {
		body, err := decodeBody(r, read)
		if err != nil {
			return err
		}
		return h(r, body)
	}
}

// alsoTakes does the same as takes for a route whose path also names something, such as a queue. h
// gets the name and the body.
func alsoTakes[N, T any](read func(body []byte) (T, error), h func(*request, N, T) error) func(*request, N) error {
	return func(r *request, named N) error {
		body, err := decodeBody(r, read)
		if err != nil {
			return err
		}
		return h(r, named, body)
	}
}

// optional makes an absent body mean an empty object.
func optional[T any](read func(body []byte) (T, error)) func(body []byte) (T, error) {
	return func(body []byte) (T, error) {
		if len(body) == 0 {
			body = []byte("{}")
		}
		return read(body)
	}
}

// largeBodyBytes is the size from which a body must wait for Options.Gate before it is decoded.
// Decoding this much takes about a millisecond.
const largeBodyBytes = 64 << 10
