package server

import (
	"context"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/wire"
)

// Follower tells how much of the cluster's log this node has applied, and waits for more.
type Follower interface {
	// CaughtUp returns an error while this node is too far behind to answer requests: a new node
	// lacks most data, and a restarted one may briefly lack the latest.
	CaughtUp() error
	backend.Consistency
	// Refresh does the same as Current if that is possible at once, and nothing otherwise.
	Refresh(ctx context.Context)
	// Fresh returns when this node has applied every write that was acknowledged more than `within`
	// ago.
	Fresh(ctx context.Context, within time.Duration) error
	// Applied returns when this node has applied the log entry with this index.
	Applied(ctx context.Context, index uint64) error
	// Index returns the index of the last applied log entry.
	Index() uint64
	// LogID identifies the log that indexes refer to. A cluster that is restored from a backup
	// begins a new log.
	LogID() uint32
}

const sessionHeader = wire.SessionHeader

// consistency says how up to date a read must be. By default it sees every write that was
// acknowledged before it. Clients of Qdrant may also send "majority", "quorum" or "all", which tell
// Qdrant to read from several nodes. Here they mean the same as linearizable.
type consistency string

const (
	readStale        consistency = "stale"        // sees what the node has
	readSession      consistency = "session"      // at least as new as the client's last response
	readBounded      consistency = "bounded"      // at most max_lag_ms old
	readLeader       consistency = "leader"       // answered by the leader
	readLinearizable consistency = "linearizable" // the leaders of shards and tasks also confirm that they lead
)

// defaultMaxLag is the maximum age of a bounded read without max_lag_ms.
const defaultMaxLag = time.Second

// leaderCheck says whether a node makes sure that it has the latest writes before it handles a
// request. Writes need that too: they look up collections, aliases and the points of filters.
type leaderCheck uint8

const (
	checkRequired leaderCheck = iota // the request fails if no leader confirms the node's data
	checkTried                       // the request is answered in any case
	checkNone
)

// leaderCheckOf returns the check that a request needs by default.
func leaderCheckOf(r *request) leaderCheck {
	rt := r.route
	switch first, _, _ := strings.Cut(strings.TrimPrefix(rt.path, "/"), "/"); first {
	case "metrics", "telemetry", "history", "searches", "issues", "models", "v1", "pools", "cluster", "ledger", "other":
		return checkNone // about the node itself
	case "backup", "mcp":
		return checkNone // the handlers check
	case "overview", "snapshots", "ofrep":
		return checkTried
	case "teams":
		if rt.needs == permissionRead {
			return checkTried
		}
	case "collections":
		diagnoses := rt.needs == permissionRead && strings.HasSuffix(rt.path, "/cluster")
		if diagnoses || rt.needs != permissionManage && strings.Contains(rt.path, "/snapshots") {
			return checkTried
		}
	default:
		if !rt.ofTasks() {
			break
		}
		// A leader handles the request. But this node looks up the team. For streams, see
		// schedulers.streamed.
		if r.params.hasTeam() && !r.wasForwarded() {
			return checkTried
		}
		return checkNone
	}
	return checkRequired
}

// readBarrier holds requests back until this node has the data that they must see.
type readBarrier struct {
	cluster interface {
		Follower
		Forwarder
	}
	engine     placements
	authorizer *auth.Authorizer
}

// wait waits until this node is up to date enough for the request. It returns true if the request
// has its answer instead: from another node, or from the handler run with a deferred check.
func (b *readBarrier) wait(r *request, run handler) (answered bool, err error) {
	c := b.cluster
	if !r.route.servedBehind() {
		if err := c.CaughtUp(); err != nil {
			return false, err
		}
	}
	session, err := r.params.session()
	if err != nil {
		return false, err
	}
	level := r.params.consistency
	if r.route.needs != permissionRead {
		level = ""
	}
	switch level {
	case readStale:
		r.ctx = reqctx.WithStale(r.ctx)
		return false, nil
	case readSession:
		if session.Log != c.LogID() || session.Index <= c.Index() { // indexes of different logs cannot be compared
			return false, nil
		}
		return false, r.await(func(ctx context.Context) error { return c.Applied(ctx, session.Index) })
	case readBounded:
		return false, r.await(func(ctx context.Context) error { return c.Fresh(ctx, r.params.maxLag) })
	case readLeader:
		if !c.Leading() && !r.params.hasTeam() { // requests for a team go to a leader anyway
			return forward(r, c.Forward)
		}
		return false, nil
	case readLinearizable, "majority", "quorum", "all":
		r.ctx = reqctx.WithLinearizable(r.ctx)
		return b.catchUp(r)
	}
	switch leaderCheckOf(r) {
	case checkRequired:
		if done, err := b.try(r, run); done {
			return true, err
		}
		return b.catchUp(r)
	case checkTried:
		c.Refresh(r.ctx)
	}
	return false, nil
}

// catchUp waits until this node has every acknowledged write. If only its link to the leader is
// broken, another node answers the request, and catchUp returns true.
func (b *readBarrier) catchUp(r *request) (answered bool, err error) {
	c := b.cluster
	err = r.await(c.Current)
	if api.CodeOf(err) != api.CodeNotLeader {
		return false, err
	}
	// Snapshots are files of this node, and only whole responses can be relayed.
	if path := r.route.path; !r.wasForwarded() && !strings.Contains(path, "/snapshots") && !strings.HasSuffix(path, "/events") {
		if answered, err := forward(r, c.Relay); answered || err != nil {
			return answered, err
		}
	}
	if r.route.needs == permissionRead {
		err = api.Refuse(api.KindClosed, api.CodeNotLeader,
			"%v: ask another node, or accept old data with consistency=stale", err)
	}
	return false, err
}
