package server

import (
	"bytes"
	"math"
	"strconv"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/requests"
	"github.com/vectord/vectord/internal/rest"
)

// This file contains the handlers of states. The request's body is the state's value, of any type.
// The ETag is the state's version.

const (
	statePathPrefix         = "/states/"
	defaultStateLimit       = 100
	statesReadBytes         = 32 << 20 // size of values at which an answer with several states ends
	defaultStateContentType = "application/octet-stream"
	stateContentDisposition = "attachment" // makes browsers save a state instead of running its content
	maxStateVersion         = math.MaxInt64
)

// isStateWrite reports whether a request writes a state.
func isStateWrite(h *fasthttp.RequestHeader) bool {
	return h.IsPut() && bytes.HasPrefix(h.RequestURI(), []byte(statePathPrefix))
}

func (r *request) stateKey() (string, error) { return r.named("key", vectord.CheckStateKey) }

// parseETag parses the entity tag of a state: its version in quotation marks.
func parseETag(text string) (version uint64, ok bool) {
	text = strings.TrimPrefix(text, "W/") // a proxy that compresses makes the tag weak
	if len(text) < 3 || text[0] != '"' || text[len(text)-1] != '"' {
		return 0, false
	}
	version, err := strconv.ParseUint(text[1:len(text)-1], 10, 64)
	return version, err == nil && version > 0
}

func badHeader(name string, value []byte, expected string) error {
	return vectord.Errorf(vectord.KindInvalid, "%s: expected %s, got %q", name, expected, vectord.Excerpt(value))
}

// ifMatch returns the version in the header If-Match, or nil if the header is absent.
func (r *request) ifMatch() (*uint64, error) {
	v := r.http.Request.Header.Peek(fasthttp.HeaderIfMatch)
	if len(v) == 0 {
		return nil, nil
	}
	version, ok := parseETag(string(v))
	if !ok {
		return nil, badHeader(fasthttp.HeaderIfMatch, v, "one ETag, a version in quotation marks")
	}
	return &version, nil
}

// writeCondition returns the version that an object must have before the write. This is the version
// in the header If-Match. With the header If-None-Match it is 0, which means that the object must
// not exist. Without either header, writeCondition returns nil.
func (r *request) writeCondition() (*uint64, error) {
	version, err := r.ifMatch()
	v := r.http.Request.Header.Peek(fasthttp.HeaderIfNoneMatch)
	switch {
	case err != nil || len(v) == 0:
		return version, err
	case string(v) != "*":
		return nil, badHeader(fasthttp.HeaderIfNoneMatch, v, "* to write only what does not exist yet")
	case version != nil:
		return nil, vectord.Errorf(vectord.KindInvalid, "%s: cannot be given together with %s",
			fasthttp.HeaderIfNoneMatch, fasthttp.HeaderIfMatch)
	}
	return new(uint64), nil
}

func (s *Server) putState(r *request, key string) error {
	w := vectord.StateWrite{ContentType: string(r.http.Request.Header.ContentType())}
	ttl, err := r.intParameter("ttl_seconds", 0, vectord.MaxStateTTL, 0)
	if err != nil {
		return err
	}
	w.TTLSeconds = int(ttl)
	if w.IfVersion, err = r.writeCondition(); err != nil {
		return err
	}
	if err := w.Check(); err != nil {
		return err
	}
	body, err := r.bodyUpTo(vectord.MaxStateBytes)
	if err != nil {
		return err
	}
	state, err := r.tasks.PutState(r.ctx, key, bytes.Clone(body), w)
	return r.versioned(state.Version, state, err)
}

// versioned answers with v and its version as the ETag, unless err is set.
func (r *request) versioned(version uint64, v any, err error) error {
	if err == nil {
		r.setETag(version)
	}
	return r.reply(v, err)
}

func (r *request) setETag(version uint64) {
	r.http.Response.Header.Set(fasthttp.HeaderETag, `"`+strconv.FormatUint(version, 10)+`"`)
}

// getState sends a state. If the query has the parameter "since", getState waits up to wait_ms for
// a newer version. If the client already has the latest version, getState answers with 304.
func (s *Server) getState(r *request, key string) error {
	wait, err := r.waitMillis()
	if err != nil {
		return err
	}
	since, err := r.intParameter("since", 0, maxStateVersion, 0)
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
	ctx, done, err := r.waitFor(wait)
	if err != nil {
		return err
	}
	defer done()
	state, err := r.tasks.State(requests.WithAnswerBudget(ctx, r.takeForAnswer), key, uint64(since))
	if err != nil {
		return err
	}
	// Cover the value now. A later refusal would write its error into r.out, which may be the value.
	if err := r.cover(len(state.Value)); err != nil {
		return err
	}
	contentType := state.ContentType
	if contentType == "" {
		contentType = defaultStateContentType
	}
	r.text(contentType)
	r.setETag(state.Version)
	header := &r.http.Response.Header
	header.Set(fasthttp.HeaderLastModified, string(fasthttp.AppendHTTPDate(nil, state.UpdatedAt.Time())))
	header.Set(fasthttp.HeaderContentDisposition, stateContentDisposition)
	if state.Version == has || state.Version <= uint64(since) {
		r.http.SetStatusCode(fasthttp.StatusNotModified)
		return nil
	}
	if len(state.Value) > keptAnswerBytes {
		r.out = state.Value // writeAnswer neither changes nor reuses such a large buffer
	} else {
		r.out = append(r.out, state.Value...)
	}
	return nil
}

func (s *Server) deleteState(r *request, key string) error {
	version, err := r.ifMatch()
	if err != nil {
		return err
	}
	return r.reply(r.tasks.DeleteState(r.ctx, key, version))
}

// readStates answers with several states and their values. It leaves out states that do not exist.
// The answer ends early if there is no memory for the next state.
func (s *Server) readStates(r *request, body rest.StateKeys) error {
	answer := rest.StateValues{States: []rest.StateValue{}}
	size := 0
	for i, key := range *body.Keys {
		state, err := r.tasks.State(r.ctx, key, 0)
		if vectord.CodeOf(err) == vectord.CodeStateNotFound {
			continue
		}
		if vectord.KindOf(err) == vectord.KindOverloaded && len(answer.States) > 0 {
			answer.NextAfter = &(*body.Keys)[i-1]
			break
		}
		if err != nil {
			return err
		}
		answer.States = append(answer.States, rest.StateValue{State: state, Value: state.Value})
		if size += len(state.Value); size >= statesReadBytes && i < len(*body.Keys)-1 {
			answer.NextAfter = &key
			break
		}
	}
	return r.json(answer)
}

// writeStates writes and deletes several states together.
func (s *Server) writeStates(r *request, body rest.StateWrites) error {
	written, err := r.tasks.WriteStates(r.ctx, body.Changes())
	return r.reply(rest.WrittenStates{States: written}, err)
}

func (s *Server) listStates(r *request) error {
	args := r.http.QueryArgs()
	limit, err := r.intParameter("limit", 1, vectord.MaxTaskBatch, defaultStateLimit)
	if err != nil {
		return err
	}
	prefix, after := string(args.Peek("prefix")), string(args.Peek("after"))
	for name, value := range map[string]string{"prefix": prefix, "after": after} {
		if value == "" {
			continue
		}
		if err := vectord.CheckStateKey(name, value); err != nil {
			return rest.InQuery(err)
		}
	}
	descending := false
	switch order := string(args.Peek("order")); order {
	case "", "asc":
	case "desc":
		descending = true
	default:
		return vectord.Errorf(vectord.KindInvalid, "order: expected asc or desc, got %q", vectord.Excerpt(order))
	}
	states, err := r.tasks.States(vectord.StateList{Prefix: prefix, After: after, Limit: int(limit), Descending: descending})
	if err != nil {
		return err
	}
	page := rest.States{States: states}
	if len(states) > 0 && len(states) == int(limit) {
		page.NextAfter = &states[len(states)-1].Key
	}
	return r.json(page)
}
