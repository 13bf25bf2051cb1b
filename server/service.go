package server

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/apilevel"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/rest"
)

// serviceAPI serves the routes that clients and probes call before they do anything else: what the
// server is, whether it is ready, and what a key permits.
type serviceAPI struct {
	engine      interface{ Ready() error }
	cluster     ClusterStatus                        // nil: standalone
	ledger      interface{ Writable() error }        // nil: none
	pools       interface{ WarmingPools() []string } // nil: none
	process     process
	authorizer  *auth.Authorizer
	wrongKeys   prometheus.Counter
	description func() *constantResponse // the OpenAPI description
}

// process identifies the running server.
type process struct {
	id              string // random
	version, commit string
	jwtRBAC         bool
	started         time.Time
}

func (a *serviceAPI) routes() []route {
	return []route{
		{"GET", "/", permissionOpen, scopeServer, a.getRoot},
		{"GET", "/healthz", permissionOpen, scopeServer, a.getHealth},
		{"GET", "/livez", permissionOpen, scopeServer, a.getHealth},
		{"GET", "/readyz", permissionOpen, scopeServer, a.getReady},
		{"GET", "/servingz", permissionOpen, scopeServer, a.getServing},
		{"GET", "/openapi.json", permissionOpen, scopeServer, a.getDescription},
		{"GET", "/access", permissionOpen, scopeServer, a.getAccess},
		{"GET", "/issues", permissionRead, scopeServer, a.listIssues},
		{"DELETE", "/issues", permissionManage, scopeServer, a.clearIssues},
	}
}

func (a *serviceAPI) getRoot(r *request) error {
	r.text(jsonContentType)
	level := apilevel.For(string(r.http.UserAgent()))
	r.out = append(r.out, `{"title":"vectord","version":"`+level+`","vectord":`...)
	r.out = rest.AppendString(r.out, a.process.version)
	if a.process.commit != "" {
		r.out = append(r.out, `,"commit":`...)
		r.out = rest.AppendString(r.out, a.process.commit)
	}
	r.out = append(r.out, '}')
	return nil
}

// getDescription needs no key, so its large response must take nothing from the budget for
// responses.
func (a *serviceAPI) getDescription(r *request) error {
	response, encoding := &r.http.Response, acceptedCoding(&r.http.Request.Header)
	r.streamed = true
	r.setSession()
	response.Header.SetContentType(jsonContentType)
	response.Header.Set(fasthttp.HeaderVary, fasthttp.HeaderAcceptEncoding)
	if encoding != "" {
		response.Header.SetContentEncoding(encoding)
	}
	response.SetBodyRaw(a.description().encoded(encoding))
	return nil
}

func (a *serviceAPI) getHealth(r *request) error {
	r.text(textContentType)
	r.out = append(r.out, "healthz check passed"...)
	return nil
}

// getReady says whether this node has finished its start. It needs no majority, so nodes can start
// one after the other.
func (a *serviceAPI) getReady(r *request) error { return a.probe(r, false) }

// getServing says whether a load balancer should send requests to this node.
func (a *serviceAPI) getServing(r *request) error { return a.probe(r, true) }

func (a *serviceAPI) probe(r *request, needsLeader bool) error {
	r.text(textContentType)
	err := a.engine.Ready()
	if c := a.cluster; err == nil && c != nil {
		if err = c.Ready(); err == nil && needsLeader && c.Connected().Err() != nil {
			err = errors.New("this node reaches no leader: it is cut off, or the cluster has no majority")
		}
	}
	if r.serving.Err() != nil {
		err = api.Errorf(api.KindClosed, "shutting down")
	}
	if err != nil {
		r.http.SetStatusCode(fasthttp.StatusServiceUnavailable)
		r.out = append(r.out, "not ready: "+err.Error()+a.difference()...)
		return nil
	}
	r.out = append(r.out, "all shards are ready"+a.warming()+a.difference()...)
	if l := a.ledger; l != nil && l.Writable() != nil { // it stays ready, because it can answer reads
		r.out = append(r.out, "; writes wait, because too few members of the ledger answer"...)
	}
	return nil
}

// difference tells a readiness probe that replicas have differed. That alone does not make a node
// unready, because the nodes with the right data notice the difference too.
func (a *serviceAPI) difference() string {
	if c := a.cluster; c != nil {
		if ago, recently := c.Differed(); recently {
			return fmt.Sprintf("; this node's data differed from another node's %v ago", ago.Round(time.Second))
		}
	}
	return ""
}

// warming lists the pools that are not ready yet, for the response to a readiness probe.
func (a *serviceAPI) warming() string {
	if a.pools == nil {
		return ""
	}
	if names := a.pools.WarmingPools(); len(names) > 0 {
		return "; warming pools: " + strings.Join(names, ", ")
	}
	return ""
}

// getAccess says what the client's key or token permits. A wrong key is no error here, but counts
// as a refused one in the metrics.
func (a *serviceAPI) getAccess(r *request) error {
	sent := credential(&r.http.Request.Header)
	access, err := a.authorizer.Describe(sent)
	if err == nil && !access.Accepted && sent != "" {
		a.wrongKeys.Inc()
	}
	return r.reply(access, err)
}

// listIssues always returns an empty list: problems are in the log and the metrics.
func (a *serviceAPI) listIssues(r *request) error {
	r.out = append(r.out, `{"issues":[]}`...)
	return nil
}

func (a *serviceAPI) clearIssues(r *request) error {
	return r.done(nil)
}
