package server

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/valyala/fasthttp"
	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/rest"
)

// This file evaluates feature flags for the clients of OpenFeature, by their Remote Evaluation
// Protocol (https://github.com/open-feature/protocol). docs/guides/feature-flags.md lists the
// points in which these clients are stricter than the protocol, and TestOpenFeature tests
// them.
//
// A browser page requests an evaluation once, when it opens. If the request fails, the page does
// not retry. So the server does not limit the rate of evaluations, and it can evaluate flags
// without other nodes.

const (
	evaluationPath = "/ofrep/v1/evaluate/flags"

	// maxEvaluationBytes limits the body of an evaluation, which has the attributes of a subject.
	maxEvaluationBytes = 64 << 10

	// behindTimeout is how long an evaluation waits for changes that this node does not have yet.
	behindTimeout = 2 * time.Second

	// A node tells a client that the flags have not changed only if the node has applied all
	// changes older than maxFlagLag. If it cannot verify this within lagTimeout, it sends the
	// flags again.
	maxFlagLag = time.Second
	lagTimeout = 250 * time.Millisecond
)

// evaluationAPI serves the routes for the clients of OpenFeature.
type evaluationAPI struct {
	flags      FlagEvaluator     // nil: the routes refuse
	cluster    evaluationCluster // nil: standalone
	keys       []string          // of the server; empty: it has none
	authorizer *auth.Authorizer  // redeems the tickets of pages
	pages      *streamLimit
}

// evaluationCluster tells whether this node's flags are recent, and reaches the leader if not.
type evaluationCluster interface {
	Forwarder
	Follower
}

func (a *evaluationAPI) routes() []route {
	return []route{
		{"POST", evaluationPath, permissionRead, scopeListed, a.offered(a.evaluateFlags)},
		{"POST", evaluationPath + "/{flag}", permissionRead, scopeListed, a.offered(a.evaluateFlag)},
		{"GET", flagEventsPath, permissionOpen, scopeServer, a.offered(a.flagEvents)},
	}
}

// offered returns h if the server has flags, and otherwise a handler that refuses.
func (a *evaluationAPI) offered(h handler) handler {
	return offeredIf(a.flags != nil, noFlags, h)
}

// evaluationFailure is the response to an evaluation that fails.
type evaluationFailure struct {
	Key     string `json:"key,omitempty"`
	Code    string `json:"errorCode"`
	Details string `json:"errorDetails"`
}

// The codes of failures, which OpenFeature defines.
const (
	flagNotFound   = "FLAG_NOT_FOUND"
	invalidContext = "INVALID_CONTEXT"
)

func refuseEvaluation(r *request, status int, f evaluationFailure) error {
	r.http.SetStatusCode(status)
	r.text(jsonContentType)
	return r.json(f)
}

// readAttributes returns the attributes of the subject in the body. They may be absent.
func readAttributes(r *request) ([]byte, error) {
	body, err := r.body.readUpTo(maxEvaluationBytes)
	if err != nil || len(body) == 0 {
		return nil, err
	}
	var request struct{ Context json.RawMessage }
	if err := json.Unmarshal(body, &request); err != nil {
		return nil, api.Errorf(api.KindInvalid, "the body is not a JSON object: %v", err)
	}
	if string(request.Context) == "null" {
		return nil, nil
	}
	return request.Context, nil
}

func (a *evaluationAPI) evaluateFlag(r *request) error {
	if a.forwardedWhileBehind(r) {
		return nil
	}
	name, err := r.params.name("flag", api.CheckFlagName)
	if err != nil {
		return refuseEvaluation(r, fasthttp.StatusNotFound, evaluationFailure{name, flagNotFound, err.Error()})
	}
	attributes, err := readAttributes(r)
	if err != nil {
		return refuseContext(r, name, err)
	}
	result, err := a.flags.Evaluate(name, attributes)
	if api.CodeOf(err) == api.CodeFlagNotFound {
		return refuseEvaluation(r, fasthttp.StatusNotFound, evaluationFailure{name, flagNotFound, err.Error()})
	}
	if err != nil {
		return refuseContext(r, name, err)
	}
	r.text(jsonContentType)
	r.out = appendEvaluation(r.out, &result)
	return nil
}

// refuseContext answers a request whose attributes are not valid. It returns all other errors.
func refuseContext(r *request, name string, err error) error {
	if kind := api.KindOf(err); kind != api.KindInvalid && kind != api.KindUnprocessable {
		return err
	}
	return refuseEvaluation(r, fasthttp.StatusBadRequest, evaluationFailure{name, invalidContext, err.Error()})
}

// appendEvaluation appends a response in the form of the protocol. Some clients require the member
// variant, even if it is empty. A disabled flag has no value in the response, because some clients
// would use it.
func appendEvaluation(dst []byte, a *api.FlagResult) []byte {
	dst = rest.AppendString(append(dst, `{"key":`...), a.Name)
	dst = append(append(append(dst, `,"reason":"`...), a.Reason...), `","variant":`...)
	dst = rest.AppendString(dst, a.Variant)
	if a.Value != nil {
		dst = append(append(dst, `,"value":`...), a.Value...)
	}
	return append(dst, '}')
}

// evaluateFlags evaluates all flags for a page, which caches the responses. The ETag is a hash of
// the responses, not a version of the flags: when another user logs in, a page still sends the ETag
// for the previous user.
func (a *evaluationAPI) evaluateFlags(r *request) error {
	if a.forwardedWhileBehind(r) {
		return nil
	}
	attributes, err := readAttributes(r)
	if err != nil {
		return refuseContext(r, "", err)
	}
	has := r.http.Request.Header.Peek(fasthttp.HeaderIfNoneMatch)
	current := a.awaitFlags(r, len(has) > 0)
	results, err := a.flags.EvaluateAll(attributes)
	if err != nil {
		return refuseContext(r, "", err)
	}
	r.text(jsonContentType)
	r.out = append(r.out, `{"flags":`...)
	r.out = rest.AppendArray(r.out, len(results), func(dst []byte, i int) []byte { return appendEvaluation(dst, &results[i]) })
	target, err := a.flagEventsTarget(r)
	if err != nil {
		return err
	}
	r.out = append(r.out, `,"eventStreams":[{"type":"sse","endpoint":{"requestUri":`...)
	r.out = rest.AppendString(r.out, target) // part of the tag, because a new token needs a new address
	r.out = append(r.out, "}}]}"...)
	tag := fmt.Sprintf(`"%x"`, xxh3.Hash128(r.out).Bytes())
	r.http.Response.Header.Set(fasthttp.HeaderETag, tag)
	if current && bytes.Contains(has, []byte(tag)) { // the header may contain several tags, and weak ones
		r.http.SetStatusCode(fasthttp.StatusNotModified)
		r.out = r.out[:0]
	}
	return nil
}

// awaitFlags waits until this node has the version of the flags that the request names. Then it
// reports whether the node's flags are recent enough for the response "not modified". Only a
// request with an ETag can get this response. For other requests, asks is false, and awaitFlags
// does not check how recent the flags are.
func (a *evaluationAPI) awaitFlags(r *request, asks bool) (current bool) {
	// Ignore a value that is not a version. It comes from a server of another kind.
	if version, err := strconv.ParseUint(string(r.http.QueryArgs().Peek("flagConfigEtag")), 10, 64); err == nil {
		ctx, cancel := context.WithTimeout(r.ctx, behindTimeout)
		defer cancel()
		if a.flags.Wait(ctx, version) != nil {
			return false
		}
	}
	if a.cluster == nil || !asks {
		return true
	}
	ctx, cancel := context.WithTimeout(r.ctx, lagTimeout)
	defer cancel()
	return a.cluster.Fresh(ctx, maxFlagLag) == nil
}

// forwardedWhileBehind forwards the request to the leader while this node has not caught up with
// the cluster. If there is no leader, it returns false, and this node answers with the flags that
// it has.
func (a *evaluationAPI) forwardedWhileBehind(r *request) bool {
	c := a.cluster
	if c == nil || c.CaughtUp() == nil {
		return false
	}
	answered, err := forward(r, func(ctx context.Context, request []byte) ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, behindTimeout)
		defer cancel()
		return c.Forward(ctx, request)
	})
	return answered && err == nil
}
