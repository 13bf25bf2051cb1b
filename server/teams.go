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

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/share"
)

// Teams manages teams. A team is a set of agents with their own queues, tasks and states. Some
// nodes of the cluster keep replicas of a team, and one of them leads it. The methods may be called
// concurrently.
type Teams interface {
	// Create creates a team with the given number of replicas. If the team exists with the same
	// number, that is no error.
	Create(ctx context.Context, name string, copies int) error
	// Delete deletes a team and all its data.
	Delete(ctx context.Context, name string) (existed bool, err error)
	// Move moves a team to the nodes that t names. It fails if the placement's version has changed
	// since t was read.
	Move(ctx context.Context, t vectord.Team) error
	All() []vectord.Team // sorted by name
	Get(ctx context.Context, name string) (vectord.Team, error)
	// Tasks returns the team's scheduler, or nil if another node leads the team. The caller may use
	// the scheduler until it calls done.
	Tasks(ctx context.Context, t vectord.Team) (tasks Scheduler, done func(), err error)
	// Forward sends a request to the team's leader and returns its answer, both in HTTP/1.1 form.
	// It waits until there is a leader.
	Forward(ctx context.Context, t vectord.Team, request []byte) ([]byte, error)
	// Connect returns a connection to the HTTP server of the team's leader. It waits until there is
	// a leader.
	Connect(ctx context.Context, t vectord.Team) (net.Conn, error)
}

// teamPath is the prefix of the routes for a team's tasks.
const teamPath = "/teams/{team}"

// defaultTeamCopies is the default replication_factor of a team. With three replicas one node may
// fail.
const defaultTeamCopies = 3

func errNoTeams() error {
	return vectord.Errorf(vectord.KindUnsupported,
		"teams need a cluster: start this server with --cluster-listen, which also works for a single node")
}

// ofTeams returns a handler that calls h, or fails if the server does not offer teams.
func ofTeams(h handler) handler {
	return func(s *Server, r *request) error {
		if s.options.Teams == nil {
			return errNoTeams()
		}
		return h(s, r)
	}
}

// ofTeam reports whether the path names a team.
func (r *request) ofTeam() bool { return r.http.UserValue("team") != nil }

func (r *request) teamName() (string, error) { return r.named("team", vectord.CheckName) }

// describeTeams describes teams with their copies.
func (s *Server) describeTeams(ctx context.Context, teams ...vectord.Team) ([]rest.Team, error) {
	h, err := s.options.Cluster.Health(ctx)
	if err != nil {
		return nil, err
	}
	answers := make([]rest.Team, len(teams))
	for i, t := range teams {
		answers[i] = rest.TeamOf(&t, h.Group(t.Shard))
	}
	return answers, nil
}

func (s *Server) listTeams(r *request) error {
	answers, err := s.describeTeams(r.ctx, s.options.Teams.All()...)
	return r.reply(rest.Teams{Teams: answers}, err)
}

func (s *Server) getTeam(r *request, name string) error {
	t, err := s.options.Teams.Get(r.ctx, name)
	if err != nil {
		return err
	}
	answers, err := s.describeTeams(r.ctx, t)
	if err != nil {
		return err
	}
	return r.json(answers[0])
}

func (s *Server) putTeam(r *request, name string, team rest.NewTeam) error {
	copies := defaultTeamCopies
	if team.Copies != nil {
		copies = *team.Copies
	}
	return r.done(s.options.Teams.Create(r.ctx, name, copies))
}

// moveTeam adds, removes or moves a replica of a team.
func (s *Server) moveTeam(r *request, name string, move rest.Move) error {
	t, err := s.options.Teams.Get(r.ctx, name)
	if err != nil {
		return err
	}
	if t.ShardPlacement, err = move.After(t.ShardPlacement, fmt.Sprintf("team %q", name)); err != nil {
		return err
	}
	return r.done(s.options.Teams.Move(r.ctx, t))
}

// recoverTeam makes a team that has lost its majority continue with its best copy.
func (s *Server) recoverTeam(r *request, name string, recovery rest.Recovery) error {
	t, err := s.options.Teams.Get(r.ctx, name)
	if err != nil {
		return err
	}
	return r.done(s.options.Cluster.RecoverShard(r.ctx, t.ShardPlacement, recovery.AcceptLoss))
}

func (s *Server) deleteTeam(r *request, name string) error {
	return r.reply(s.options.Teams.Delete(r.ctx, name))
}

// byTeam handles a request for the team in the path. If this node leads the team, it calls h.
// Otherwise it calls passOn, which forwards the request to the leader.
func (s *Server) byTeam(r *request, h handler, passOn func(s *Server, r *request, t vectord.Team) error) error {
	if s.options.Teams == nil {
		return errNoTeams()
	}
	name, err := r.teamName()
	if err != nil {
		return err
	}
	t, err := s.options.Teams.Get(r.ctx, name)
	if err != nil {
		return err
	}
	if r.tasks, r.tasksDone, err = s.options.Teams.Tasks(r.ctx, t); err != nil {
		return err
	}
	if r.tasks == nil {
		return passOn(s, r, t)
	}
	defer func() {
		if r.tasksDone != nil {
			r.tasksDone()
		}
	}()
	return h(s, r)
}

// passRequest forwards the request to the team's leader.
func (s *Server) passRequest(r *request, t vectord.Team) error {
	_, err := s.forward(r, func(ctx context.Context, request []byte) ([]byte, error) {
		return s.options.Teams.Forward(ctx, t, request)
	})
	return err
}

// passEvents gets events from the team's leader and streams them to the client.
func (s *Server) passEvents(r *request, t vectord.Team) error {
	raw, err := r.forwarded()
	if err != nil {
		return err
	}
	wait, done, err := r.waitFor(s.options.RequestTimeout)
	if err != nil {
		return err
	}
	defer done()
	holder := r.caller.Holder()
	if err := s.addStream(holder); err != nil {
		return err
	}
	conn, err := s.options.Teams.Connect(wait, t)
	if err != nil {
		s.removeStream(holder)
		return err
	}
	// When the server shuts down, closing the connection ends the stream.
	e := &passedEvents{server: s, http: r.http, holder: holder, conn: conn,
		stop: context.AfterFunc(s.serving, func() { _ = conn.Close() })}
	if err := e.begin(raw); err != nil {
		_ = e.Close() // the error of begin is more useful
		return vectord.Refuse(vectord.KindClosed, vectord.CodeNotLeader, "the node that leads team %q has not answered: %v",
			t.Name, err)
	}
	done()
	r.http.Response.SetStatusCode(e.answer.StatusCode)
	r.http.Response.Header.SetContentType(e.answer.Header.Get(fasthttp.HeaderContentType))
	r.sendEvents(e, func() { _ = conn.Close() })
	return nil
}

// passedEvents streams events from another node to a client. fasthttp reads and closes it.
type passedEvents struct {
	server *Server
	http   *fasthttp.RequestCtx
	holder share.Holder
	conn   net.Conn
	stop   func() bool // after this call, a shutdown of the server no longer closes conn
	answer *http.Response
}

// begin sends the request and reads the header of the answer.
func (e *passedEvents) begin(request []byte) (err error) {
	if err := e.conn.SetDeadline(time.Now().Add(e.server.options.RequestTimeout)); err != nil {
		return err
	}
	if _, err := e.conn.Write(request); err != nil {
		return fmt.Errorf("send the request: %w", err)
	}
	e.answer, err = http.ReadResponse(bufio.NewReader(e.conn), nil)
	return err
}

// Read implements io.Reader. The other node sends at least a comment every keepAlive.
func (e *passedEvents) Read(p []byte) (int, error) {
	if err := e.conn.SetReadDeadline(time.Now().Add(2 * keepAlive)); err != nil {
		return 0, err
	}
	n, err := e.answer.Body.Read(p)
	if err != nil {
		return n, io.EOF // after any error the client resumes after its last event
	}
	return n, e.http.SetWriteDeadline(time.Now().Add(e.server.options.RequestTimeout))
}

// Close implements io.Closer.
func (e *passedEvents) Close() error {
	e.stop()
	e.server.removeStream(e.holder)
	return e.conn.Close()
}
