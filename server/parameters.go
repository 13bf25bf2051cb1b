package server

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/suggest"
	"github.com/vectord/vectord/internal/wire"
	"github.com/vectord/vectord/server/internal/apidoc"
)

// params reads the parameters of a request: those in its path, its query and its header.
type params struct {
	http *fasthttp.RequestCtx

	// The method parse sets these fields, which every route accepts.
	wait           bool
	idempotencyKey string
	timeoutSeconds int // requested by the client; 0: none
	consistency    consistency
	maxLag         time.Duration // of a bounded read
	missingAllowed bool          // the response may lack shards that do not respond
}

// collectionAndTeam decodes the names in the path, which are empty if it has none. Neither may
// contain a slash.
func (p *params) collectionAndTeam(s scope) (collection, team string, err error) {
	if p.http.UserValue("name") != nil {
		collection, err = p.pathName("name", "collection_name", s.CheckName)
	}
	if p.hasTeam() && err == nil {
		team, err = p.name("team", api.CheckName)
	}
	return collection, team, err
}

// hasTeam reports whether the path names a team.
func (p *params) hasTeam() bool { return p.http.UserValue("team") != nil }

// name is like pathName, but errors use the parameter's own name.
func (p *params) name(parameter string, check func(what, name string) error) (string, error) {
	return p.pathName(parameter, parameter, func(name string) error { return check(parameter, name) })
}

// pathName decodes a name in the path, which may be percent-encoded. Errors use label as the name
// of the parameter.
func (p *params) pathName(parameter, label string, check func(name string) error) (string, error) {
	raw, _ := p.http.UserValue(parameter).(string)
	name, err := url.PathUnescape(strings.Clone(raw))
	if err != nil {
		err = api.Errorf(api.KindInvalid, "%s: %v", label, err)
	} else {
		err = check(name)
	}
	if err != nil {
		return "", rest.InPath(err)
	}
	return name, nil
}

// segment decodes a path parameter.
func (p *params) segment(name string) (string, error) {
	raw, _ := p.http.UserValue(name).(string)
	text, err := url.PathUnescape(strings.Clone(raw))
	if err != nil {
		return "", api.Errorf(api.KindInvalid, "%s: %v", name, err)
	}
	return text, nil
}

// checkParameters returns an error if the query has a parameter twice, or one that the route does
// not have. A misspelled parameter would otherwise have no effect, and the request would select too
// much. Routes of Qdrant's API accept all parameters, as Qdrant does.
func (p *params) checkParameters(rt *route) error {
	args := p.http.QueryArgs()
	if args.Len() == 0 {
		return nil
	}
	known := apidoc.QueryParameters(rt.method, rt.path)
	if known == nil {
		return nil
	}
	seen := make([]string, 0, args.Len())
	for key := range args.All() {
		name := string(key)
		if !slices.Contains(known, name) {
			return rest.InQuery(api.Refuse(api.KindInvalid, api.CodeUnknownField, "%s: unknown parameter%s",
				api.Excerpt(key), suggest.Nearest(name, known)))
		}
		if slices.Contains(seen, name) {
			return rest.InQuery(api.Errorf(api.KindInvalid, "%s: is given twice", name))
		}
		seen = append(seen, name)
	}
	return nil
}

// parse checks the query parameters and the idempotency key. It returns the timeout that the
// client asks for, or else the given one.
func (p *params) parse(rt *route, timeout time.Duration) (_ time.Duration, err error) {
	if err := p.checkParameters(rt); err != nil {
		return 0, err
	}
	args := p.http.QueryArgs()
	if p.wait, err = p.boolean("wait"); err != nil {
		return 0, err
	}
	if v := args.Peek("ordering"); v != nil {
		switch string(v) {
		case "weak", "medium", "strong": // no difference: vectord has a single order of writes
		default:
			return 0, badParameter("ordering", v, "weak, medium or strong")
		}
	}
	if v := args.Peek("consistency"); v != nil {
		switch p.consistency = consistency(v); p.consistency {
		case "majority", "quorum", "all", readLinearizable, readBounded, readLeader, readSession, readStale:
		default:
			n, err := strconv.ParseUint(string(v), 10, 32)
			if err != nil {
				return 0, badParameter("consistency", v,
					"an integer, majority, quorum, all, linearizable, bounded, leader, session or stale")
			}
			if n < 1 {
				return 0, rest.InQuery(rest.OutOfRange("consistency", n, "1 or larger"))
			}
		}
	}
	p.maxLag = defaultMaxLag
	if v := args.Peek("max_lag_ms"); v != nil {
		n, err := strconv.ParseUint(string(v), 10, 31)
		if err != nil || n < 1 {
			return 0, badParameter("max_lag_ms", v, "a number of milliseconds from 1")
		}
		p.maxLag = time.Duration(n) * time.Millisecond
	}
	if p.missingAllowed, err = p.boolean("allow_missing_shards"); err != nil {
		return 0, err
	}
	if v := args.Peek("timeout"); v != nil {
		n, err := strconv.ParseUint(string(v), 10, 32)
		if err != nil {
			return 0, badParameter("timeout", v, "a number of seconds")
		}
		if n < 1 {
			return 0, rest.InQuery(rest.OutOfRange("timeout", n, "1 or larger"))
		}
		timeout = min(api.MaxTimeout, time.Duration(n)*time.Second)
		p.timeoutSeconds = int(n)
	}
	if key := p.http.Request.Header.Peek("Idempotency-Key"); len(key) > 0 {
		if len(key) > maxIdempotencyKeyBytes {
			return 0, api.Errorf(api.KindInvalid, "Idempotency-Key: %d bytes, at most %d are accepted",
				len(key), maxIdempotencyKeyBytes)
		}
		p.idempotencyKey = string(key)
	}
	return timeout, nil
}

// boolean reads a boolean query parameter. It returns false if the parameter is absent.
func (p *params) boolean(name string) (bool, error) {
	switch v := p.http.QueryArgs().Peek(name); string(v) {
	case "true":
		return true, nil
	case "false", "":
		return false, nil
	default:
		return false, badParameter(name, v, "true or false")
	}
}

func badParameter(name string, value []byte, expected string) error {
	return rest.InQuery(api.Errorf(api.KindInvalid, "%s: expected %s, got %q", name, expected, api.Excerpt(value)))
}

func (p *params) taskID() (api.TaskID, error) {
	text, err := p.segment("task")
	if err != nil {
		return api.TaskID{}, rest.InPath(err)
	}
	id, err := api.ParseTaskID(text)
	if err != nil {
		return id, rest.InPath(err)
	}
	return id, nil
}

// integer reads an integer query parameter and checks that it is between low and high. If the
// parameter is absent, it returns otherwise.
func (p *params) integer(name string, low, high, otherwise int64) (int64, error) {
	v := p.http.QueryArgs().Peek(name)
	if v == nil {
		return otherwise, nil
	}
	n, err := strconv.ParseInt(string(v), 10, 64)
	if err != nil {
		return 0, badParameter(name, v, "an integer")
	}
	if n < low || n > high {
		return 0, rest.InQuery(rest.OutOfRange(name, n, fmt.Sprintf("from %d to %d", low, high)))
	}
	return n, nil
}

// waitMillis reads the query parameter wait_ms.
func (p *params) waitMillis() (time.Duration, error) {
	ms, err := p.integer("wait_ms", 0, api.MaxLeaseWaitMillis, 0)
	return time.Duration(ms) * time.Millisecond, err
}

// session returns the client's session, or the zero value if it has sent none.
func (p *params) session() (session wire.Session, err error) {
	if v := p.http.Request.Header.Peek(sessionHeader); len(v) > 0 {
		if session, err = wire.ParseSession(string(v)); err != nil {
			return session, badHeader(sessionHeader, v, "the value of this header in an earlier answer")
		}
	}
	return session, nil
}

// ifMatch returns the version in the header If-Match, or nil if the header is absent.
func (p *params) ifMatch() (*uint64, error) {
	v := p.http.Request.Header.Peek(fasthttp.HeaderIfMatch)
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
func (p *params) writeCondition() (*uint64, error) {
	version, err := p.ifMatch()
	v := p.http.Request.Header.Peek(fasthttp.HeaderIfNoneMatch)
	switch {
	case err != nil || len(v) == 0:
		return version, err
	case string(v) != "*":
		return nil, badHeader(fasthttp.HeaderIfNoneMatch, v, "* to write only what does not exist yet")
	case version != nil:
		return nil, api.Errorf(api.KindInvalid, "%s: cannot be given together with %s",
			fasthttp.HeaderIfNoneMatch, fasthttp.HeaderIfMatch)
	}
	return new(uint64), nil
}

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
	return api.Errorf(api.KindInvalid, "%s: expected %s, got %q", name, expected, api.Excerpt(value))
}
