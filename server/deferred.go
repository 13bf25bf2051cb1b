package server

import (
	"context"
	"strings"

	"github.com/vectord/vectord/api"
)

// The most frequent requests do not wait for the leader before they begin. They defer that check,
// and save a round trip; see reqctx.DeferredCheck.

// deferral says how a route defers the check.
type deferral uint8

const (
	deferNever    deferral = iota
	deferWrite             // the first proposal is the check
	deferToLeader          // the same on the leader, and other nodes forward the request unchecked
	deferSearch            // in a distributed collection, the check runs while the shards search
)

// deferralOf returns how a route defers the check.
func deferralOf(rt *route) deferral {
	switch rest, ofCollection := strings.CutPrefix(rt.path, "/collections/{name}/"); {
	case !ofCollection:
		return deferNever
	case rt.needs == permissionWrite && strings.HasPrefix(rest, "points"):
		return deferWrite
	case rt.needs == permissionWrite && rest == "memories":
		return deferToLeader
	case rest == "points/query", rest == "points/query/batch", rest == "points/search", rest == "points/search/batch":
		return deferSearch
	}
	return deferNever
}

// try runs a request with a deferred check, if its route allows that. If done is false, the request
// is as it was before the call.
func (b *readBarrier) try(r *request, run handler) (done bool, err error) {
	switch deferralOf(r.route) {
	case deferNever:
		return false, nil
	case deferToLeader:
		if !b.cluster.Leading() && !r.wasForwarded() && b.mayForward(r) {
			done, err = forward(r, b.cluster.Forward)
			return done || err != nil, err
		}
		if !b.cluster.Leading() {
			return false, nil
		}
	case deferSearch:
		// Other searches save nothing, and must not count as running while they wait.
		if r.params.missingAllowed || !b.isDistributed(r.collection) {
			return false, nil
		}
	}

	before, begun := r.progress(), false
	done, err = b.cluster.Try(r.ctx, func(ctx context.Context) error {
		r.ctx, begun = ctx, true
		return run(r)
	})
	if begun && !done {
		r.reset(before)
	}
	return done, err
}

// mayForward reports whether the caller has the permission by this node's aliases. The leader
// checks it again.
func (b *readBarrier) mayForward(r *request) bool {
	_, err := b.authorizer.Authorize(&r.caller, r.route.needs, r.route.scope, r.collection)
	return err == nil
}

func (b *readBarrier) isDistributed(collection string) bool {
	whole, _, _ := api.SplitTenant(collection)
	shards, _ := b.engine.Placement(whole) // the handler reports the error
	return len(shards) > 0
}

// progress has the fields of a request that a handler without effects may change.
type progress struct {
	ctx        context.Context
	collection string
	permitted  bool
	outBytes   int
}

func (r *request) progress() progress { return progress{r.ctx, r.collection, r.permitted, len(r.out)} }

// reset lets a request begin again.
func (r *request) reset(to progress) {
	if r.unwatch != nil {
		r.unwatch()
		r.unwatch = nil
	}
	r.ctx, r.collection, r.permitted, r.out = to.ctx, to.collection, to.permitted, r.out[:to.outBytes]
}
