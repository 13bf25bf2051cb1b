package server

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

// ticketScene is a run of the tenant acme. Its first task is in the queue q. It has called a child
// in the queue hidden-queue, and one of another tenant. Each of them has streamed, and has asked
// the staff and the customer. All that a ticket must never show contains the word "hidden".
type ticketScene struct {
	*harness
	tasks                 *hookedScheduler
	first, child, foreign api.TaskID
}

func newTicketScene(t *testing.T, o Options) *ticketScene {
	t.Helper()
	s := &ticketScene{tasks: newScheduler(t)}
	o.Scheduler = s.tasks
	o.Teams = &fakeTeams{teams: map[string]api.Team{"a": {Name: "a"}, "b": {Name: "b"}}, scheduler: s.tasks}
	s.harness = start(t, oracle.New(), o)

	hidden := json.RawMessage(`{"hidden":1}`)
	s.first = s.tasks.addTask(api.NewTask{FairnessKey: "acme", Payload: hidden, Metadata: hidden, IdempotencyKey: "hidden"})
	testutil.Must(t, s.tasks.Agents().Register(t.Context(), "a", api.AgentConfig{Queues: []string{"q", "hidden-queue"}, Capacity: 3}))

	work := func(words string, children ...api.NewStep) api.TaskID {
		held := s.tasks.leaseTask()
		steps := append(children,
			api.NewStep{Name: "hidden question", Question: hidden},
			api.NewStep{Name: "size", Question: []byte(`"Which size?"`), Audience: api.ForCustomer})
		output := []api.Output{{Step: "hidden step", Chunk: fmt.Appendf(nil, "%q", words)}, {Log: "hidden line"}}
		s.tasks.endAttempt(held, api.TaskCall{Kind: api.CallHeartbeat, Steps: steps, Output: output, Progress: hidden})
		return held.ID
	}
	work("first words", api.NewStep{Name: "hidden child", Task: &api.NewTask{OtherQueue: "hidden-queue", Payload: hidden}})
	s.child = work("child's words", api.NewStep{Name: "other", Task: &api.NewTask{OtherQueue: "q", FairnessKey: "globex"}})
	s.foreign = work("hidden words")
	return s
}

// expect sends a request about a task, and returns the response.
func (s *ticketScene) expect(want int, key, method string, id api.TaskID, route, body string) string {
	s.t.Helper()
	status, response, _ := s.send(method, "/tasks/"+id.String()+route, strings.NewReader(body), "api-key", key)
	if status != want {
		s.t.Errorf("%s %s %s: got %d %s, want %d", method, route, body, status, response, want)
	}
	return response
}

func (s *ticketScene) ticket(key, body string) (ticket api.Ticket) {
	s.t.Helper()
	response := s.expect(200, key, "POST", s.first, "/run/ticket", body)
	testutil.Must(s.t, json.Unmarshal([]byte(result(s.t, response)), &ticket))
	return ticket
}

// end cancels the run with a ticket, and lets its tasks stop, so that its stream ends.
func (s *ticketScene) end(ticket string) (response string) {
	s.t.Helper()
	response = s.expect(200, ticket, "POST", s.first, "/run/cancel", "")
	for _, id := range []api.TaskID{s.foreign, s.child, s.first} {
		task, err := s.tasks.Tasks().Get(s.t.Context(), id)
		testutil.Must(s.t, err)
		s.tasks.endAttempt(task, api.TaskCall{Kind: api.CallFail, Error: api.TaskError{Code: api.ErrorCancelled, Traceback: "hidden"}})
	}
	return response
}

const answerSize = `{"name":"size","response":"M"}`

func TestTicketOpensItsRunAsACustomer(t *testing.T) {
	f := func(o Options) {
		t.Helper()
		s := newTicketScene(t, o)
		ticket := s.ticket(o.APIKey, "").Ticket
		other := s.tasks.addTask(api.NewTask{FairnessKey: "acme"})

		seen := s.expect(200, ticket, "GET", s.first, "/run", "")
		if got := strings.Count(seen, "Which size?"); got != 2 {
			t.Errorf("got %d questions, want 2: %s", got, seen)
		}

		s.expect(404, ticket, "POST", s.child, "/input", `{"name":"hidden question","response":1}`)
		s.expect(404, ticket, "POST", s.child, "/input", `{"lease_id":"0000000000000001","request":1}`)
		seen += s.expect(200, ticket, "POST", s.child, "/input", answerSize)
		if steps := s.expect(200, o.APIKey, "GET", s.child, "/steps", ""); !strings.Contains(steps, `"answered_by":"ticket"`) {
			t.Errorf("the steps do not say that a ticket has answered: %s", steps)
		}

		for _, id := range []api.TaskID{other, s.foreign, {1}} {
			s.expect(404, ticket, "GET", id, "/run", "")
			s.expect(404, ticket, "GET", id, "/run/stream", "")
			s.expect(404, ticket, "POST", id, "/run/cancel", "")
			s.expect(404, ticket, "POST", id, "/input", answerSize)
		}

		seen += s.end(ticket)
		seen += s.expect(200, ticket, "GET", s.first, "/run/stream", "")
		if !strings.Contains(seen, "first words") || !strings.Contains(seen, "child's words") || strings.Contains(seen, "hidden") {
			t.Errorf("want the words of two tasks and nothing hidden, got %s", seen)
		}
	}
	f(Options{APIKey: "secret"})
	f(Options{})
}

func TestTicketOpensNoOtherRoute(t *testing.T) {
	opened := map[string]bool{"GET /tasks/{task}/run": true, "GET /tasks/{task}/run/stream": true,
		"POST /tasks/{task}/run/cancel": true, "POST /tasks/{task}/input": true}

	f := func(o Options, team string) {
		t.Helper()
		s := newTicketScene(t, o)
		_, response, _ := s.send("POST", team+"/tasks/"+s.first.String()+"/run/ticket", nil, "api-key", o.APIKey)
		var ticket api.Ticket
		testutil.Must(t, json.Unmarshal([]byte(result(t, response)), &ticket))
		s.key = ticket.Ticket

		names := strings.NewReplacer("{name}", "c", "{id}", "1", "{queue}", "q", "{task}", api.TaskID{1}.String())
		for _, rt := range routes {
			for _, below := range []string{"", "/teams/a", "/teams/b"} {
				if rt.needs == permissionOpen || below != "" && !rt.ofTasks() {
					continue
				}
				status, response, _ := s.send(rt.method, below+names.Replace(rt.path), strings.NewReader("{}"))
				want := opened[rt.method+" "+rt.path] && below == team
				if (status != 403) != want {
					t.Errorf("%s %s%s with a ticket of %q: %d %s", rt.method, below, rt.path, team, status, response)
				}
			}
		}
	}
	f(everyKey, "")
	f(everyKey, "/teams/a")
	f(Options{}, "")
}

func TestTicketHasNoMoreRightsThanItsMaker(t *testing.T) {
	s := newTicketScene(t, everyKey)
	of := func(tenant string, q, children token.QueueAccess) string {
		claims := token.Claims{Tenant: tenant, Queues: []token.Queue{{Name: "q", Access: q}}}
		if children != 0 {
			claims.Queues = append(claims.Queues, token.Queue{Name: "hidden-queue", Access: children})
		}
		return signed(t, "secret", claims)
	}

	s.expect(403, "look", "POST", s.first, "/run/ticket", "")
	s.expect(403, of("", token.QueueRead, 0), "POST", s.first, "/run/ticket", "")
	s.expect(403, of("", token.QueueWork, 0), "POST", s.first, "/run/ticket", "")
	s.expect(404, of("globex", token.QueueSubmit, 0), "POST", s.first, "/run/ticket", "")
	s.expect(422, of("globex", token.QueueSubmit, 0), "POST", s.foreign, "/run/ticket", "")
	s.expect(422, "secret", "POST", s.child, "/run/ticket", "")
	s.expect(422, "secret", "POST", s.first, "/run/ticket", `{"ttl_seconds":2592001}`)

	blind := s.ticket(of("acme", token.QueueSubmit, 0), "").Ticket
	s.expect(404, blind, "POST", s.child, "/input", answerSize)
	s.expect(403, s.ticket(of("acme", token.QueueSubmit, token.QueueRead), "").Ticket, "POST", s.child, "/input", answerSize)
	s.expect(200, s.ticket(of("", token.QueueSubmit, token.QueueSubmit), "").Ticket, "POST", s.child, "/input", answerSize)

	s.end(s.ticket("secret", "").Ticket)
	if seen := s.expect(200, blind, "GET", s.first, "/run/stream", ""); strings.Contains(seen, "child's words") {
		t.Errorf("the ticket shows a queue that its maker may not read: %s", seen)
	}
}

func TestTicketEndsWithItsMaker(t *testing.T) {
	s := newTicketScene(t, everyKey)
	ends := time.Now().Add(time.Minute).Truncate(time.Second)
	byKey := s.ticket("secret", `{"ttl_seconds":600}`)
	byToken := s.ticket(signed(t, "secret", token.Claims{Access: token.Manage, Expires: ends}), "")
	if got := int64(byToken.ExpiresAt); got != ends.UnixMilli() {
		t.Errorf("the ticket expires at %d, want %d as its token", got, ends.UnixMilli())
	}

	// f sends both tickets to another server with the same tasks.
	f := func(o Options, later time.Duration, wantByKey, wantByToken int) {
		t.Helper()
		o.Scheduler = s.tasks
		o.Now = func() time.Time { return time.Now().Add(later) }
		other := ticketScene{harness: start(t, oracle.New(), o)}
		other.expect(wantByKey, byKey.Ticket, "GET", s.first, "/run", "")
		other.expect(wantByToken, byToken.Ticket, "GET", s.first, "/run", "")
	}
	f(everyKey, 0, 200, 200)
	f(everyKey, 5*time.Minute, 200, 403)
	f(everyKey, time.Hour, 403, 403)
	f(Options{APIKey: "new", AltAPIKey: "secret", JWTRBAC: true}, 0, 200, 200)
	f(Options{APIKey: "new", ReadOnlyAPIKey: "secret", JWTRBAC: true}, 0, 403, 403)
	f(Options{APIKey: "secret"}, 0, 200, 403)
}

func TestTicketCannotBeForged(t *testing.T) {
	s := newTicketScene(t, everyKey)
	other := s.tasks.addTask(api.NewTask{FairnessKey: "acme"})
	ticket := s.ticket("secret", "").Ticket
	parts := strings.SplitN(ticket, ".", 4)
	run, terms, inner := parts[1], parts[2], parts[3]

	s.expect(403, strings.Replace(ticket, run, other.String(), 1), "GET", other, "/run", "")
	for _, forged := range []string{
		inner,
		strings.Replace(ticket, terms, base64.RawURLEncoding.EncodeToString([]byte("{}")), 1),
		strings.Replace(ticket, inner, signed(t, "secret", token.Claims{Access: token.Manage}), 1),
		strings.TrimSuffix(ticket, inner),
		"ticket.",
	} {
		s.expect(403, forged, "GET", s.first, "/run", "")
	}

	keyless := ticketScene{harness: start(t, oracle.New(), Options{Scheduler: s.tasks}), first: s.first}
	s.expect(403, keyless.ticket("", "").Ticket, "GET", s.first, "/run", "")

	for _, key := range []string{ticket, inner} {
		if status, response, _ := s.send("GET", flagEventsPath+"?key="+key, nil); status == 200 {
			t.Errorf("a ticket for a run opens the events of flags: %s", response)
		}
	}
}
