package node

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/server"
	mcpserver "github.com/vectord/vectord/server/mcp"
	tcpserver "github.com/vectord/vectord/server/tcp"
)

// TestRevokedWaiter deletes the point of a token while an agent waits with it. The agent must not
// get the next task, although the server still remembers that the point has existed.
func TestRevokedWaiter(t *testing.T) {
	virtual(t, func(t *testing.T) {
		s := newTimed(t)
		write := func(op api.Operation) {
			_, err := s.Engine().Write(t.Context(), "users", []api.Operation{op}, api.WriteOptions{})
			s.must(err)
		}
		s.must(s.Engine().CreateCollection(t.Context(), "users", api.DefaultCollectionConfig(1, api.Dot)))
		write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{
			{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1}), Payload: []byte(`{"n":1}`)}}})
		exists := &token.Exists{Collection: "users", Matches: []token.Match{{Key: "n", Value: json.RawMessage("1")}}}
		authorizer := auth.New(auth.Keys{APIKey: signingKey, JWTRBAC: true}, s.Engine())
		caller, err := authorizer.Authenticate(signed(t, token.Claims{Access: token.Manage, Exists: exists}))
		s.must(err)
		ended := make(chan error, 1)
		defer caller.Watch(func(err error) { ended <- err })()

		s.must(s.Scheduler().Agents().Register(t.Context(), "w", api.AgentConfig{Queues: []string{"q"}}))
		leased := make(chan error, 1)
		go func() {
			ctx := reqctx.WithRecheck(t.Context(), caller.Recheck)
			_, err := s.Scheduler().Tasks().Lease(ctx, api.LeaseRequest{AgentID: "w", WaitMS: 30_000})
			leased <- err
		}()
		time.Sleep(11 * time.Second)
		if len(ended) > 0 {
			t.Fatal("the token has ended too early: ", <-ended)
		}
		write(api.Operation{Kind: api.OpDelete, IDs: []api.PointID{api.NumberID(1)}})
		id := submitTo(t, s.Scheduler(), "q", api.NewTask{})
		if denial := (*auth.Denial)(nil); !errors.As(<-leased, &denial) {
			t.Error("the lease was not refused")
		}
		if got, err := s.Scheduler().Tasks().Lease(t.Context(), api.LeaseRequest{AgentID: "w"}); len(got) != 1 || got[0].ID != id || got[0].Attempt != 1 {
			t.Errorf("the next lease gets %v, %v", got, err)
		}
		time.Sleep(5 * time.Second)
		synctest.Wait()
		if len(ended) == 0 {
			t.Error("the watch has not ended")
		}
	})
}

// endlessWaits is a scheduler whose waits only end with their context.
type endlessWaits struct {
	*scheduler.Scheduler
	t     *testing.T
	began chan struct{}
}

func (s endlessWaits) wait(ctx context.Context) {
	s.began <- struct{}{}
	<-ctx.Done()
	if reqctx.Recheck(ctx) == nil {
		s.t.Errorf("a wait has ended, but not by its token: %v", context.Cause(ctx))
	}
}

func (s endlessWaits) Tasks() backend.Tasks   { return endlessLeases{s.Scheduler.Tasks(), s.wait} }
func (s endlessWaits) States() backend.States { return endlessStates{s.Scheduler.States(), s.wait} }

func (s endlessWaits) Use(_ context.Context, fn func(backend.Scheduler) error) error { return fn(s) }

type endlessLeases struct {
	backend.Tasks
	wait func(context.Context)
}

func (s endlessLeases) Lease(ctx context.Context, _ api.LeaseRequest) ([]api.Task, error) {
	s.wait(ctx)
	return nil, ctx.Err()
}

type endlessStates struct {
	backend.States
	wait func(context.Context)
}

func (s endlessStates) Wait(ctx context.Context, _ string, _ uint64, _ time.Duration) (api.State, bool, error) {
	s.wait(ctx)
	return api.State{Value: []byte("secret"), Version: 9}, true, nil
}

// TestTokenEndsStreamsAndWaits lets a token expire while it is in use on every protocol that can
// wait. The token is signed with the alternative key, as during a change of the key.
func TestTokenEndsStreamsAndWaits(t *testing.T) {
	t.Parallel()
	n, _, o := documented(t)
	expires := time.Now().Truncate(time.Second)
	var over machineClock
	now := func() time.Time { // stands still just before the end, so that the watches look often
		return expires.Add(token.Leeway - 20*time.Millisecond + time.Duration(over.ahead.Load()))
	}
	tasks := endlessWaits{n.Scheduler(), t, make(chan struct{}, 10)}
	o.APIKey, o.AltAPIKey, o.JWTRBAC, o.Now, o.Scheduler = "another key", signingKey, true, now, tasks
	o.MCP = mcpserver.New(n.Engine(), mcpserver.Options{Scheduler: tasks}).HandleHTTP
	s := server.New(n.Engine(), o)
	url := "http://" + listen(t, s)
	key := signed(t, token.Claims{Access: token.Manage, Expires: expires})
	send := func(method, path, body string) (*http.Response, error) {
		request, _ := http.NewRequestWithContext(t.Context(), method, url+path, strings.NewReader(body))
		request.Header = http.Header{"Api-Key": {key}, "Content-Type": {"application/json"},
			"Accept": {"application/json, text/event-stream"}}
		return http.DefaultClient.Do(request)
	}
	text := func(answer *http.Response, err error) string {
		if err != nil {
			return err.Error()
		}
		defer answer.Body.Close()
		body, _ := io.ReadAll(answer.Body)
		return answer.Status + " " + string(body)
	}

	type use struct {
		name, want string
		got        chan string
	}
	var uses []use
	begin := func(name, want string, finish func() string) {
		u := use{name, want, make(chan string, 1)}
		uses = append(uses, u)
		go func() { u.got <- finish() }()
	}
	stream := func(path, want string) {
		answer, err := send("GET", path, "")
		begin(path, want, func() string { return text(answer, err) })
	}
	wait := func(name, want string, finish func() string) {
		begin(name, want, finish)
		testutil.Receive(t, name, tasks.began)
	}
	const refused = "403 Forbidden the token has expired"
	const lease = `{"agent_id": "w", "wait_ms": 30000}`
	stream("/events", "event: error\ndata: {\"error\":\"the token has expired\"")
	flagEvents := regexp.MustCompile(`/ofrep/v1/events[^"]+`).FindString(text(send("POST", "/ofrep/v1/evaluate/flags", `{"context": {}}`)))
	stream(flagEvents, "refetchEvaluation")
	wait("lease", refused, func() string { return text(send("POST", "/tasks/lease", lease)) })
	wait("state", refused, func() string { return text(send("GET", "/states/s?since=1&wait_ms=30000", "")) })
	wait("MCP", refused, func() string {
		return text(send("POST", "/mcp",
			`{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "lease_tasks", "arguments": `+lease+`}}`))
	})
	wait("forwarded", "403 Forbidden", func() string {
		answer, _ := s.ServeForwarded(t.Context(), []byte("GET /states/s?since=1&wait_ms=30000 HTTP/1.1\r\nHost: n\r\nApi-Key: "+key+"\r\n\r\n"))
		return string(answer)
	})
	keys := auth.Keys{APIKey: signingKey, JWTRBAC: true, Now: now}
	overTCP, err := client.DialTCP(t.Context(), listen(t, tcpserver.New(tasks, n.Engine(), tcpserver.Options{Keys: keys, Logger: quiet})),
		client.TCPOptions{APIKey: key, Attempts: 2})
	if err != nil {
		t.Fatal(err)
	}
	defer overTCP.Close()
	wait("TCP", "the token has expired", func() string {
		_, err := overTCP.Lease(t.Context(), api.LeaseRequest{AgentID: "w", WaitMS: 30_000})
		return text(nil, errors.Join(err, errors.New("ended")))
	})
	if _, ticket, _ := strings.Cut(flagEvents, "key="); ticket == "" {
		t.Error("no key in the address of the events")
	} else if _, err := auth.New(keys, n.Engine()).Authenticate(ticket); err == nil {
		t.Error("the key in the address of the events works as a token")
	}

	over.set(time.Second)
	for _, u := range uses {
		if got := testutil.Receive(t, "the end of "+u.name, u.got); !strings.Contains(got, u.want) {
			t.Errorf("%s ends with %q, want %q", u.name, got, u.want)
		}
	}
	if got := text(send("GET", flagEvents, "")); !strings.Contains(got, refused) {
		t.Errorf("the events of flags can be opened again: %q", got)
	}
}
