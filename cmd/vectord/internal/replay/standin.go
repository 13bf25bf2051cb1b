package replay

import (
	"bytes"
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/replaying"
	"github.com/vectord/vectord/internal/rest"
)

const (
	bodyBytesMax  = 64 << 20
	stepPageBytes = 4 << 20
	headerTimeout = time.Minute

	// oldPrefix begins the paths that come through VECTORD_URL. A library that knows
	// replaying.Variable prefers that, so only an older library registers a worker here.
	oldPrefix = "/old"
)

// standIn is the server that the program sees.
type standIn struct {
	// secret begins all paths. It keeps the machine's other users from reading with the key.
	secret string
	url    string
	team   string // of the queue: empty or "/teams/NAME"

	board     *board
	forwarder *forwarder
	server    *http.Server
}

// listen starts a stand-in on a free port of the loopback interface.
func listen(o *Options, b *board) (*standIn, error) {
	server, team := replaying.CutTeam(o.URL)
	f, err := newForwarder(server, o.APIKey, o.HTTPClient, b)
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("start the stand-in for the server: %w", err)
	}

	s := &standIn{secret: rand.Text(), team: team, board: b, forwarder: f}
	s.url = "http://" + listener.Addr().String() + "/" + s.secret
	s.server = &http.Server{Handler: s.handler(), ReadHeaderTimeout: headerTimeout, ErrorLog: log.New(io.Discard, "", 0)}
	go s.server.Serve(listener) //nolint:errcheck // it ends with close
	return s, nil
}

func (s *standIn) close() { _ = s.server.Close() } // the program has ended

// environ returns the program's environment. A later entry overrides an earlier one.
func (s *standIn) environ(own []string) []string {
	environ := append(slices.Clone(own), replaying.Variable+"="+s.url, "VECTORD_URL="+s.url+oldPrefix+s.team)

	direct := "127.0.0.1" // a proxy on another host would not reach the stand-in
	for _, entry := range own {
		switch name, value, _ := strings.Cut(entry, "="); {
		case name == "VECTORD_API_KEY" && value != "": // so that the real server refuses a program that still reaches it
			environ = append(environ, name+"=replay")
		case strings.EqualFold(name, "NO_PROXY") && value != "":
			direct = value + "," + direct
		}
	}
	return append(environ, "NO_PROXY="+direct, "no_proxy="+direct)
}

func (s *standIn) handler() http.Handler {
	routes := http.NewServeMux()
	for _, team := range []string{"", "/teams/{team}"} {
		for pattern, handle := range s.routes() {
			method, path, _ := strings.Cut(pattern, " ")
			routes.HandleFunc(method+" "+team+path, handle)
		}
	}
	routes.Handle("/", s.forwarder)

	old := http.NewServeMux()
	old.HandleFunc("PUT /agents/{agent}", s.refuseOldWorker)
	old.HandleFunc("PUT /teams/{team}/agents/{agent}", s.refuseOldWorker)
	old.Handle("/", routes)
	routes.Handle(oldPrefix+"/", http.StripPrefix(oldPrefix, old))

	behindSecret := http.StripPrefix("/"+s.secret, routes)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		given, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		if subtle.ConstantTimeCompare([]byte(given), []byte(s.secret)) != 1 {
			http.NotFound(w, r)
			return
		}
		behindSecret.ServeHTTP(w, r)
	})
}

// routes returns the routes that the stand-in answers itself.
func (s *standIn) routes() map[string]http.HandlerFunc {
	return map[string]http.HandlerFunc{
		"PUT /agents/{agent}":            takes(rest.ReadAgent, s.register),
		"DELETE /agents/{agent}":         answers(true),
		"POST /agents/{agent}/heartbeat": answers(api.AgentNews{Status: api.AgentActive, CancelRequested: []api.TaskID{}}),

		"POST /tasks/lease":           takes(rest.ReadLease, s.lease),
		"POST /tasks/scroll":          s.scroll,
		"GET /tasks/{task}/steps":     s.steps,
		"POST " + replaying.TracePath: takes(rest.ReadOwn[replaying.Trace], s.trace),

		"POST /tasks/heartbeat":        takes(rest.ReadHeartbeats, s.callAll),
		"POST /tasks/complete":         takes(rest.ReadCalls[rest.Complete], s.callAll),
		"POST /tasks/release":          takes(rest.ReadCalls[rest.Release], s.callAll),
		"POST /tasks/{task}/heartbeat": s.callOne(rest.ReadCall[rest.Heartbeat]),
		"POST /tasks/{task}/complete":  s.callOne(rest.ReadCall[rest.Complete]),
		"POST /tasks/{task}/fail":      s.callOne(rest.ReadCall[rest.Fail]),
		"POST /tasks/{task}/release":   s.callOne(rest.ReadCall[rest.Release]),

		// Programs declare these before they start their workers, and would end after a refusal.
		"PUT /queues/{queue}":       s.skips(answers(true)),
		"PATCH /queues/{queue}":     s.skips(answers(true)),
		"PUT /collections/{name}":   s.skips(answers(true)),
		"PUT /schedules/{schedule}": s.skips(takes(rest.ReadOwn[api.Schedule], echoSchedule)),
	}
}

// teamOf returns "/teams/NAME" for a request about a team, or else "".
func teamOf(r *http.Request) string {
	if name := r.PathValue("team"); name != "" {
		return "/teams/" + name
	}
	return ""
}

func (s *standIn) register(r *http.Request, config api.AgentConfig) (any, error) {
	return rest.Tasks{Tasks: s.board.register(teamOf(r), r.PathValue("agent"), config)}, nil
}

func (s *standIn) refuseOldWorker(w http.ResponseWriter, _ *http.Request) {
	s.board.noteOldWorker()
	refuse(w, http.StatusForbidden, api.Errorf(api.KindDenied, "this library is too old for vectord replay"))
}

func (s *standIn) lease(r *http.Request, request api.LeaseRequest) (any, error) {
	return rest.Tasks{Tasks: s.board.lease(r.Context(), teamOf(r), request)}, nil
}

// scroll hides the tasks of a real worker from a worker with the same name, which asks for its own.
func (s *standIn) scroll(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyBytesMax))
	if err != nil {
		reply(w, nil, err)
		return
	}

	if selected, err := rest.ReadTaskScroll(body); err == nil && s.board.hasAgent(selected.Agent) {
		reply(w, rest.TaskPage{Tasks: rest.Tasks{Tasks: []api.Task{}}}, nil)
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	s.forwarder.ServeHTTP(w, r)
}

// steps answers with the steps by which a leased task will be judged, whatever the server has now.
func (s *standIn) steps(w http.ResponseWriter, r *http.Request) {
	id, _ := api.ParseTaskID(r.PathValue("task")) // the server explains an error
	steps := s.board.stepsOf(id)
	if steps == nil {
		s.forwarder.ServeHTTP(w, r)
		return
	}

	after, _ := strconv.Atoi(r.URL.Query().Get("after")) // 0 if it is absent
	page, size := rest.Steps{Steps: []api.Step{}}, 0
	for i := range steps {
		if size >= stepPageBytes {
			page.NextAfter = &steps[i-1].Number
			break
		}
		if steps[i].Number > after {
			page.Steps = append(page.Steps, steps[i])
			size += stepBytes(&steps[i])
		}
	}
	reply(w, page, nil)
}

func (s *standIn) trace(_ *http.Request, trace replaying.Trace) (any, error) {
	return true, s.board.noteTrace(&trace)
}

func (s *standIn) callAll(_ *http.Request, calls []api.TaskCall) (any, error) {
	outcomes := make([]rest.Outcome, len(calls))
	for i := range calls {
		outcome := s.board.call(&calls[i])
		outcomes[i] = rest.OutcomeOf(&calls[i], &outcome)
		if outcome.Err != nil {
			outcomes[i] = rest.Outcome{TaskID: calls[i].ID, Refusal: refusalOf(outcome.Err)}
			outcomes[i].HTTPStatus = http.StatusConflict
		}
	}
	return rest.Outcomes{Tasks: outcomes}, nil
}

func (s *standIn) callOne(read func(api.TaskID, []byte) (api.TaskCall, error)) http.HandlerFunc {
	whole := func(body []byte) ([]byte, error) { return body, nil }
	return takes(whole, func(r *http.Request, body []byte) (any, error) {
		id, err := api.ParseTaskID(r.PathValue("task"))
		if err != nil {
			return nil, err
		}
		call, err := read(id, body)
		if err != nil {
			return nil, err
		}

		outcome := s.board.call(&call)
		return rest.OutcomeOf(&call, &outcome), outcome.Err
	})
}

// skips returns a handler that notes a write, and lets answer claim that it has succeeded.
func (s *standIn) skips(answer http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		s.board.noteWrite(r.Method+" "+r.URL.Path, false)
		answer(w, r)
	}
}

func echoSchedule(r *http.Request, schedule api.Schedule) (any, error) {
	return api.ScheduleInfo{Name: r.PathValue("schedule"), Version: 1, Schedule: schedule}, nil
}

// takes returns a handler that reads a body, and answers with the result of handle.
func takes[B any](read func([]byte) (B, error), handle func(*http.Request, B) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyBytesMax))
		if err != nil {
			reply(w, nil, err)
			return
		}
		body, err := read(data)
		if err != nil {
			reply(w, nil, err)
			return
		}

		result, err := handle(r, body)
		reply(w, result, err)
	}
}

// answers returns a handler that always has the same result.
func answers(result any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { reply(w, result, nil) }
}

// reply answers with a result, unless err is set.
func reply(w http.ResponseWriter, result any, err error) {
	switch {
	case err == nil:
		respond(w, http.StatusOK, map[string]any{"result": result, "status": "ok"})
	case api.KindOf(err) == api.KindConflict:
		refuse(w, http.StatusConflict, err)
	default:
		refuse(w, http.StatusUnprocessableEntity, err)
	}
}

func refuse(w http.ResponseWriter, status int, err error) {
	respond(w, status, map[string]any{"status": refusalOf(err)})
}

func refusalOf(err error) *rest.Refusal {
	return &rest.Refusal{Error: err.Error(), Code: api.CodeOf(err), Effect: api.EffectNone.String()}
}

func respond(w http.ResponseWriter, status int, envelope map[string]any) {
	body, err := rest.Marshal(envelope)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}

	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // the worker notices a broken connection
}
