package server

import (
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/nearest"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/server/apidoc"
)

// parsePath decodes the names of the collection and of the team in the path. CheckCollectionName
// and CheckName refuse slashes.
func (r *request) parsePath() (err error) {
	if r.http.UserValue("name") != nil {
		r.collection, err = r.pathName("name", "collection_name", vectord.CheckCollectionName)
	}
	if r.ofTeam() && err == nil {
		r.team, err = r.teamName()
	}
	return err
}

// pathName decodes a name in the path, which may be percent-encoded. Errors use label as the name
// of the parameter.
func (r *request) pathName(parameter, label string, check func(name string) error) (string, error) {
	raw, _ := r.http.UserValue(parameter).(string)
	name, err := url.PathUnescape(strings.Clone(raw))
	if err != nil {
		err = vectord.Errorf(vectord.KindInvalid, "%s: %v", label, err)
	} else {
		err = check(name)
	}
	if err != nil {
		return "", rest.InPath(err)
	}
	return name, nil
}

// segment decodes a path parameter.
func (r *request) segment(name string) (string, error) {
	raw, _ := r.http.UserValue(name).(string)
	text, err := url.PathUnescape(strings.Clone(raw))
	if err != nil {
		return "", vectord.Errorf(vectord.KindInvalid, "%s: %v", name, err)
	}
	return text, nil
}

// checkParameters returns an error if the query has a parameter twice, or one that the route does
// not have. A misspelled parameter would otherwise have no effect, and the request would select too
// much. Routes of Qdrant's API accept all parameters, as Qdrant does.
func (r *request) checkParameters() error {
	args := r.http.QueryArgs()
	if args.Len() == 0 {
		return nil
	}
	known := apidoc.QueryParameters(r.route.method, r.route.path)
	if known == nil {
		return nil
	}
	seen := make([]string, 0, args.Len())
	for key := range args.All() {
		name := string(key)
		if !slices.Contains(known, name) {
			return rest.InQuery(vectord.Refuse(vectord.KindInvalid, vectord.CodeUnknownField, "%s: unknown parameter%s",
				vectord.Excerpt(key), nearest.Suggest(name, known)))
		}
		if slices.Contains(seen, name) {
			return rest.InQuery(vectord.Errorf(vectord.KindInvalid, "%s: is given twice", name))
		}
		seen = append(seen, name)
	}
	return nil
}

// parseQuery checks the query parameters and the idempotency key. It returns the request's timeout:
// the one that the client asks for, but at most the server's own.
func (r *request) parseQuery() (_ time.Duration, err error) {
	if err := r.checkParameters(); err != nil {
		return 0, err
	}
	timeout := r.server.options.RequestTimeout
	args := r.http.QueryArgs()
	if r.wait, err = r.boolParameter("wait"); err != nil {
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
		switch r.consistency = consistency(v); r.consistency {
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
	r.maxLag = defaultMaxLag
	if v := args.Peek("max_lag_ms"); v != nil {
		n, err := strconv.ParseUint(string(v), 10, 31)
		if err != nil || n < 1 {
			return 0, badParameter("max_lag_ms", v, "a number of milliseconds from 1")
		}
		r.maxLag = time.Duration(n) * time.Millisecond
	}
	if r.missingAllowed, err = r.boolParameter("allow_missing_shards"); err != nil {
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
		timeout = min(timeout, time.Duration(n)*time.Second)
		r.timeoutSeconds = int(n)
	}
	if key := r.http.Request.Header.Peek("Idempotency-Key"); len(key) > 0 {
		if len(key) > maxIdempotencyKeyBytes {
			return 0, vectord.Errorf(vectord.KindInvalid, "Idempotency-Key: %d bytes, at most %d are accepted",
				len(key), maxIdempotencyKeyBytes)
		}
		r.idempotencyKey = string(key)
	}
	return timeout, nil
}

// boolParameter reads a boolean query parameter. It returns false if the parameter is absent.
func (r *request) boolParameter(name string) (bool, error) {
	switch v := r.http.QueryArgs().Peek(name); string(v) {
	case "true":
		return true, nil
	case "false", "":
		return false, nil
	default:
		return false, badParameter(name, v, "true or false")
	}
}

func badParameter(name string, value []byte, expected string) error {
	return rest.InQuery(vectord.Errorf(vectord.KindInvalid, "%s: expected %s, got %q", name, expected, vectord.Excerpt(value)))
}
