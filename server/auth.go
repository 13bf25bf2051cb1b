package server

import (
	"bytes"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/wire"
)

// guard decides who may send a request. It reads only the header and the path.
type guard struct {
	authorizer *auth.Authorizer
	hasKey     bool     // requests must bring a key
	hosts      []string // see Options.Hosts
	origins    []string // see Options.CORSOrigins
	inCluster  bool
}

// admit authenticates the request, and sets its caller, collection and team. It also calls permit,
// unless this node must first catch up with its cluster.
func (g *guard) admit(r *request) (err error) {
	header := &r.http.Request.Header
	if err := g.checkHost(header); err != nil {
		return err
	}
	if err := g.checkOrigin(header); err != nil {
		return err
	}
	if r.route.needs == permissionOpen {
		return nil
	}
	if err := g.checkSite(header); err != nil {
		return err
	}
	if r.caller, err = g.authorizer.Authenticate(credential(header)); err != nil {
		return err
	}
	if r.collection, r.team, err = r.params.collectionAndTeam(r.route.scope); err != nil {
		return err
	}
	r.caller.In(r.team)
	if r.unrestricted = string(header.Peek(wire.UnrestrictedHeader)) == "true"; r.unrestricted {
		if _, err := g.authorizer.Authorize(&r.caller, permissionManage, scopeServer, ""); err != nil {
			return err
		}
	}
	// The permission for a single collection depends on the aliases, so in a cluster it is checked
	// when this node has the latest ones.
	if g.inCluster && r.collection != "" && !r.caller.MayEverywhere(r.route.needs) {
		return nil
	}
	return g.permit(r)
}

// permit checks that the caller has the permission that the route needs.
func (g *guard) permit(r *request) error {
	name, err := g.authorizer.Authorize(&r.caller, r.route.needs, r.route.scope, r.collection)
	if err != nil {
		return err
	}
	r.collection, r.permitted = name, true
	conns.Of(r.http.Conn()).Trust(r.caller.Principal())
	return nil
}

// credential returns the key or token of a request, or "" if there is none. A client sends it in
// the header api-key or x-api-key, or as a bearer token. Some clients for feature flags use
// x-api-key.
func credential(h *fasthttp.RequestHeader) string {
	for _, name := range [...]string{"Api-Key", "X-Api-Key"} {
		if key := h.Peek(name); len(key) > 0 {
			return string(key)
		}
	}
	const scheme = "Bearer "
	value := h.Peek(fasthttp.HeaderAuthorization)
	if len(value) > len(scheme) && bytes.EqualFold(value[:len(scheme)], []byte(scheme)) {
		return string(value[len(scheme):])
	}
	return ""
}
