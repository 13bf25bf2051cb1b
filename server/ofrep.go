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

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/rest"
)

// This file evaluates feature flags for the clients of OpenFeature, by their Remote Evaluation
// Protocol (https://github.com/open-feature/protocol). docs/FLAGS.md lists the points in which
// these clients are stricter than the protocol, and TestOpenFeatureClients tests them.
//
// A browser page requests an evaluation once, when it opens. If the request fails, the page does
// not retry. So the server does not limit the rate of evaluations, and it can evaluate flags
// without other nodes.

const (
	evaluationPath = "/ofrep/v1/evaluate/flags"

	// maxEvaluationBytes limits the body of an evaluation, which has the attributes of a subject.
	maxEvaluationBytes = 64 << 10

	// behindPatience is how long an evaluation waits for changes that this node does not have yet.
	behindPatience = 2 * time.Second

	// A node tells a client that the flags have not changed only if the node has applied all
	// changes older than maxFlagLag. If it cannot verify this within lagPatience, it sends the
	// flags again.
	maxFlagLag  = time.Second
	lagPatience = 250 * time.Millisecond
)

// alwaysServed reports whether the route has no limits on its rate.
func (rt *route) alwaysServed() bool {
	return rt.path == evaluationPath || rt.path == evaluationPath+"/{flag}"
}

// evaluationFailure is the answer to an evaluation that fails.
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

func (r *request) refuseEvaluation(status int, f evaluationFailure) error {
	r.http.SetStatusCode(status)
	r.text(jsonContentType)
	return r.json(f)
}

// attributes returns the attributes of the subject in the body. They may be absent.
func (r *request) attributes() ([]byte, error) {
	body, err := r.bodyUpTo(maxEvaluationBytes)
	if err != nil || len(body) == 0 {
		return nil, err
	}
	var request struct{ Context json.RawMessage }
	if err := json.Unmarshal(body, &request); err != nil {
		return nil, vectord.Errorf(vectord.KindInvalid, "the body is not a JSON object: %v", err)
	}
	if string(request.Context) == "null" {
		return nil, nil
	}
	return request.Context, nil
}

func (s *Server) evaluateFlag(r *request) error {
	if s.answeredWhileBehind(r) {
		return nil
	}
	name, err := r.flagName()
	if err != nil {
		return r.refuseEvaluation(fasthttp.StatusNotFound, evaluationFailure{name, flagNotFound, err.Error()})
	}
	attributes, err := r.attributes()
	if err != nil {
		return r.refuseContext(name, err)
	}
	answer, err := s.options.Flags.Evaluate(name, attributes)
	if vectord.CodeOf(err) == vectord.CodeFlagNotFound {
		return r.refuseEvaluation(fasthttp.StatusNotFound, evaluationFailure{name, flagNotFound, err.Error()})
	}
	if err != nil {
		return r.refuseContext(name, err)
	}
	r.text(jsonContentType)
	r.out = appendFlagAnswer(r.out, &answer)
	return nil
}

// refuseContext answers a request whose attributes are not valid. It returns all other errors.
func (r *request) refuseContext(name string, err error) error {
	if kind := vectord.KindOf(err); kind != vectord.KindInvalid && kind != vectord.KindUnprocessable {
		return err
	}
	return r.refuseEvaluation(fasthttp.StatusBadRequest, evaluationFailure{name, invalidContext, err.Error()})
}

// appendFlagAnswer appends an answer in the form of the protocol. Some clients require the member
// variant, even if it is empty. A disabled flag has no value in the answer, because some clients
// would use it.
func appendFlagAnswer(dst []byte, a *vectord.FlagAnswer) []byte {
	dst = rest.AppendString(append(dst, `{"key":`...), a.Name)
	dst = append(append(append(dst, `,"reason":"`...), a.Reason...), `","variant":`...)
	dst = rest.AppendString(dst, a.Variant)
	if a.Value != nil {
		dst = append(append(dst, `,"value":`...), a.Value...)
	}
	return append(dst, '}')
}

// evaluateFlags evaluates all flags for a page, which caches the answers. The ETag is a hash of the
// answers, not a version of the flags: when another user logs in, a page still sends the ETag for
// the previous user.
func (s *Server) evaluateFlags(r *request) error {
	if s.answeredWhileBehind(r) {
		return nil
	}
	attributes, err := r.attributes()
	if err != nil {
		return r.refuseContext("", err)
	}
	has := r.http.Request.Header.Peek(fasthttp.HeaderIfNoneMatch)
	current := s.awaitFlags(r, len(has) > 0)
	answers, err := s.options.Flags.EvaluateAll(attributes)
	if err != nil {
		return r.refuseContext("", err)
	}
	r.text(jsonContentType)
	r.out = append(r.out, `{"flags":`...)
	r.out = rest.AppendArray(r.out, len(answers), func(dst []byte, i int) []byte { return appendFlagAnswer(dst, &answers[i]) })
	target, err := r.flagEventsTarget()
	if err != nil {
		return err
	}
	r.out = append(r.out, `,"eventStreams":[{"type":"sse","endpoint":{"requestUri":`...)
	r.out = rest.AppendString(r.out, target) // part of the tag, because a new token needs a new address
	r.out = append(r.out, `}}]}`...)
	tag := fmt.Sprintf(`"%x"`, xxh3.Hash128(r.out).Bytes())
	r.http.Response.Header.Set(fasthttp.HeaderETag, tag)
	if current && bytes.Contains(has, []byte(tag)) { // the header may contain several tags, and weak ones
		r.http.SetStatusCode(fasthttp.StatusNotModified)
		r.out = r.out[:0]
	}
	return nil
}

// awaitFlags waits until this node has the version of the flags that the request names. Then it
// reports whether the node's flags are recent enough for the answer "not modified". Only a request
// with an ETag can get this answer. For other requests, the parameter "asks" is false, and
// awaitFlags does not check how recent the flags are.
func (s *Server) awaitFlags(r *request, asks bool) (current bool) {
	// Ignore a value that is not a version. It comes from a server of another kind.
	if version, err := strconv.ParseUint(string(r.http.QueryArgs().Peek("flagConfigEtag")), 10, 64); err == nil {
		ctx, cancel := context.WithTimeout(r.ctx, behindPatience)
		defer cancel()
		if s.options.Flags.Wait(ctx, version) != nil {
			return false
		}
	}
	if s.options.Cluster == nil || !asks {
		return true
	}
	ctx, cancel := context.WithTimeout(r.ctx, lagPatience)
	defer cancel()
	return s.options.Cluster.Fresh(ctx, maxFlagLag) == nil
}

// answeredWhileBehind forwards the request to the leader while this node has not caught up with the
// cluster. If there is no leader, it returns false, and this node answers with the flags that it
// has.
func (s *Server) answeredWhileBehind(r *request) bool {
	c := s.options.Cluster
	if c == nil || c.CaughtUp() == nil {
		return false
	}
	answered, err := s.forward(r, func(ctx context.Context, request []byte) ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, behindPatience)
		defer cancel()
		return c.Forward(ctx, request)
	})
	return answered && err == nil
}
