package server

import (
	"context"
	"strings"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/requests"
	"github.com/vectord/vectord/internal/wire"
)

const sessionHeader = wire.SessionHeader

// consistency says how up to date a read must be. By default it sees every write that was
// acknowledged before it. Clients of Qdrant may also send "majority", "quorum" or "all", which tell
// Qdrant to read from several nodes. Here they mean the same as linearizable.
type consistency string

const (
	readStale        consistency = "stale"        // sees what the node has
	readSession      consistency = "session"      // at least as new as the client's last answer
	readBounded      consistency = "bounded"      // at most max_lag_ms old
	readLeader       consistency = "leader"       // answered by the leader
	readLinearizable consistency = "linearizable" // the leaders of shards and tasks also confirm that they lead
)

// defaultMaxLag is the maximum age of a bounded read without max_lag_ms.
const defaultMaxLag = time.Second

// answersBehind reports whether a node that has not caught up still answers the route. These routes
// describe the node itself, or evaluate feature flags.
func (rt *route) answersBehind() bool {
	return rt.needs == permissionOpen || rt.alwaysServed() || rt.path == "/metrics" || rt.path == "/telemetry" || rt.path == "/overview" ||
		strings.HasPrefix(rt.path, "/cluster")
}

// leaderCheck says whether a node makes sure that it has the latest writes before it handles a
// request. Writes need that too: they look up collections, aliases and the points of filters.
type leaderCheck uint8

const (
	checkRequired leaderCheck = iota // the request fails if no leader confirms the node's data
	checkTried                       // the request is answered in any case
	checkNone
)

// leaderCheck returns the check that a request needs by default.
func (r *request) leaderCheck() leaderCheck {
	rt := r.route
	switch first, _, _ := strings.Cut(strings.TrimPrefix(rt.path, "/"), "/"); first {
	case "metrics", "telemetry", "history", "searches", "issues", "models", "pools", "cluster", "ledger", "other":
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
		// A leader handles the request. But this node looks up the team, and streams the events.
		if r.ofTeam() && !r.wasForwarded() || strings.HasSuffix(rt.path, "/events") {
			return checkTried
		}
		return checkNone
	}
	return checkRequired
}

// keepUp waits until this node is up to date enough for the request. It returns true if another
// node has answered the request instead.
func (r *request) keepUp(c Cluster) (answered bool, err error) {
	session, err := r.session()
	if err != nil {
		return false, err
	}
	level := r.consistency
	if r.route.needs != permissionRead {
		level = ""
	}
	switch level {
	case readStale:
		r.ctx = requests.WithStale(r.ctx)
		return false, nil
	case readSession:
		if session.Log != c.LogID() || session.Index <= c.Index() { // indexes of different logs cannot be compared
			return false, nil
		}
		return false, r.await(func(ctx context.Context) error { return c.Applied(ctx, session.Index) })
	case readBounded:
		return false, r.await(func(ctx context.Context) error { return c.Fresh(ctx, r.maxLag) })
	case readLeader:
		if !c.Leading() && !r.ofTeam() { // requests for a team go to the team's leader anyway
			return r.server.forward(r, c.Forward)
		}
		return false, nil
	case readLinearizable, "majority", "quorum", "all":
		r.ctx = requests.WithLinearizable(r.ctx)
		return r.catchUp(c)
	}
	switch r.leaderCheck() {
	case checkRequired:
		return r.catchUp(c)
	case checkTried:
		c.Refresh(r.ctx)
	}
	return false, nil
}

// session returns the client's session, or the zero value if it has sent none.
func (r *request) session() (session wire.Session, err error) {
	if v := r.http.Request.Header.Peek(sessionHeader); len(v) > 0 {
		if session, err = wire.ParseSession(string(v)); err != nil {
			return session, badHeader(sessionHeader, v, "the value of this header in an earlier answer")
		}
	}
	return session, nil
}

// catchUp waits until this node has every acknowledged write. If only its link to the leader is
// broken, another node answers the request, and catchUp returns true.
func (r *request) catchUp(c Cluster) (answered bool, err error) {
	err = r.await(c.Current)
	if vectord.CodeOf(err) != vectord.CodeNotLeader {
		return false, err
	}
	// Snapshots are files of this node, and only whole answers can be relayed.
	if path := r.route.path; !r.wasForwarded() && !strings.Contains(path, "/snapshots") && !strings.HasSuffix(path, "/events") {
		if answered, err := r.server.forward(r, c.Relay); answered || err != nil {
			return answered, err
		}
	}
	if r.route.needs == permissionRead {
		err = vectord.Refuse(vectord.KindClosed, vectord.CodeNotLeader,
			"%v: ask another node, or accept old data with consistency=stale", err)
	}
	return false, err
}
