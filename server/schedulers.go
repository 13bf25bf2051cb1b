package server

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// schedulers finds the scheduler that a request is for: the team's if the path names a team,
// and otherwise the cluster's. Only its leader can use a scheduler, so other nodes forward the
// request.
type schedulers struct {
	own     Scheduler    // nil: the server has no tasks outside of teams
	teams   Teams        // nil: it has no teams
	cluster Cluster      // nil: standalone
	streams *streamLimit // counts the events that come from other nodes
}

// scheduled returns the handler of a task route. It sets request.scheduler, limited to what the
// caller may use, and calls h on the node that leads this scheduler.
//
// This node may stop leading just after it has chosen itself. That is common in a new team, whose
// first leader soon hands over to the preferred node. The request then had no effect, and is routed
// again.
func (s *schedulers) scheduled(h handler) handler {
	route := s.choose(byLeader(s.cluster, h), h, s.passRequest)
	return func(r *request) error {
		err := route(r)
		if api.CodeOf(err) == api.CodeNotLeader && time.Since(r.start) < rerouteWithin {
			return route(r)
		}
		return err
	}
}

// rerouteWithin is the age up to which a request is routed again. An older one has probably waited
// for a task, and its client would give up before a second wait has ended.
const rerouteWithin = 2 * time.Second

// streamed does the same as scheduled for an event stream. Every node has the events of the
// cluster's own tasks, but only those since its start. It gets older ones from the leader.
//
// A node that is cut off gets no events. It ends its streams, so that their readers move on.
func (s *schedulers) streamed(h handler) handler {
	current := func(r *request) error {
		// The task may have been submitted through another node a moment ago.
		if s.cluster != nil && !reqctx.Stale(r.ctx) {
			if err := r.await(s.cluster.Current); err != nil {
				return err
			}
		}

		err := h(r)
		if api.CodeOf(err) == api.CodeEventsCompacted && s.mayAskLeader(r) {
			return s.passEvents(r, "the cluster", func(context.Context) (net.Conn, error) { return s.cluster.ConnectLeader() })
		}
		return err
	}

	route := s.choose(current, h, s.passTeamEvents)
	return func(r *request) error {
		if r.connected().Err() != nil {
			return api.Refuse(api.KindClosed, api.CodeNotLeader, "this node reaches no leader, so it gets no events: ask another node")
		}
		return route(r)
	}
}

// mayAskLeader reports whether another node leads, and the request may still be forwarded to it.
func (s *schedulers) mayAskLeader(r *request) bool {
	return s.cluster != nil && !s.cluster.Leading() && len(r.http.Request.Header.Peek(forwardedHeader)) == 0
}

// choose returns a handler that calls ofTeam or passOn (see byTeam) if the path names a team, and
// own otherwise.
func (s *schedulers) choose(own, ofTeam handler, passOn func(*request, api.Team) error) handler {
	permitted := func(r *request) error {
		r.scheduler = r.caller.Scheduler(r.scheduler)
		return ofTeam(r)
	}
	return func(r *request) error {
		if r.params.hasTeam() {
			return s.byTeam(r, permitted, passOn)
		}
		if s.own == nil {
			return api.Errorf(api.KindUnsupported, "queues, tasks, agents and states are not offered by this server")
		}
		r.scheduler = r.caller.Scheduler(s.own)
		return own(r)
	}
}

// byTeam handles a request for the team in the path. If this node leads the team, it calls h.
// Otherwise it calls passOn, which forwards the request to the leader.
func (s *schedulers) byTeam(r *request, h handler, passOn func(*request, api.Team) error) error {
	t, err := s.team(r)
	if err != nil {
		return err
	}
	if r.led, r.schedulerDone, err = s.teams.Led(r.ctx, t); err != nil {
		return err
	}
	if r.led == nil {
		return passOn(r, t)
	}
	r.scheduler = r.led.Scheduler
	defer func() {
		if r.schedulerDone != nil {
			r.schedulerDone()
		}
	}()
	return h(r)
}

// team returns the team in the path.
func (s *schedulers) team(r *request) (api.Team, error) {
	if s.teams == nil {
		return api.Team{}, api.Errorf(api.KindUnsupported, noTeams)
	}
	return s.teams.Get(r.ctx, r.team)
}

// passRequest forwards the request to the team's leader.
func (s *schedulers) passRequest(r *request, t api.Team) error {
	_, err := forward(r, func(ctx context.Context, request []byte) ([]byte, error) {
		return s.teams.Forward(ctx, t, request)
	})
	return err
}

// passTeamEvents gets events from the team's leader and streams them to the client.
func (s *schedulers) passTeamEvents(r *request, t api.Team) error {
	return s.passEvents(r, fmt.Sprintf("team %q", t.Name), func(ctx context.Context) (net.Conn, error) {
		return s.teams.Connect(ctx, t)
	})
}

// passEvents gets events from the leader of a group and streams them to the client.
func (s *schedulers) passEvents(r *request, group string, connect func(context.Context) (net.Conn, error)) error {
	raw, err := encodeForwarded(r)
	if err != nil {
		return err
	}
	wait, done, err := r.waitFor(r.timeout)
	if err != nil {
		return err
	}
	defer done()
	release, err := s.streams.acquire(r.caller.Principal())
	if err != nil {
		return err
	}
	conn, err := connect(wait)
	if err != nil {
		release()
		return err
	}
	// Closing the connection ends the stream.
	e := &passedEvents{timeout: r.timeout, http: r.http, release: release, conn: conn,
		stop: r.atEndOfStreams(func() { _ = conn.Close() })}
	if err := e.begin(raw); err != nil {
		_ = e.Close() // the error of begin is more useful
		return api.Refuse(api.KindClosed, api.CodeNotLeader, "the node that leads %s has not answered: %v", group, err)
	}
	done()
	r.http.Response.SetStatusCode(e.response.StatusCode)
	r.http.Response.Header.SetContentType(e.response.Header.Get(fasthttp.HeaderContentType))
	sendEvents(r, e, func() { _ = conn.Close() })
	return nil
}

// passedEvents streams events from another node to a client. fasthttp reads and closes it.
type passedEvents struct {
	timeout  time.Duration // of each read and write
	http     *fasthttp.RequestCtx
	release  func() // stops counting the stream
	conn     net.Conn
	stop     func() // see request.atEndOfStreams
	response *http.Response
}

// begin sends the request and reads the header of the response.
func (e *passedEvents) begin(request []byte) (err error) {
	if err := e.conn.SetDeadline(time.Now().Add(e.timeout)); err != nil {
		return err
	}
	if _, err := e.conn.Write(request); err != nil {
		return fmt.Errorf("send the request: %w", err)
	}
	e.response, err = http.ReadResponse(bufio.NewReader(e.conn), nil)
	return err
}

// Read implements io.Reader. The other node sends at least a comment every keepAlive.
func (e *passedEvents) Read(p []byte) (int, error) {
	if err := e.conn.SetReadDeadline(time.Now().Add(2 * keepAlive)); err != nil {
		return 0, err
	}
	n, err := e.response.Body.Read(p)
	if err != nil {
		return n, io.EOF // after any error the client resumes after its last event
	}
	return n, e.http.SetWriteDeadline(time.Now().Add(e.timeout))
}

// Close implements io.Closer.
func (e *passedEvents) Close() error {
	e.stop()
	e.release()
	return e.conn.Close()
}
