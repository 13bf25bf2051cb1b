package system

import (
	"bufio"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/testutil"
)

// staffWord is in everything that a customer must not see.
const staffWord = "internal"

// customerScene is a task of a tenant that has a question for each audience.
type customerScene struct {
	*tenantServer
	customer, staff string // tokens
	task            api.Task
	path            string
}

func newCustomerScene(t *testing.T) *customerScene {
	s := &customerScene{tenantServer: newTenantServer(t, false)}
	s.staff = s.tokens[0]
	var err error
	s.customer, err = token.Sign(operatorKey, &token.Claims{Tenant: "zoe", Queues: []token.Queue{{Name: tenantQueue, Access: token.QueueSubmit}}})
	testutil.Must(t, err)

	s.must("PATCH", "/queues/"+tenantQueue, `{"backoff": {"initial_ms": 0, "max_ms": 0}}`)
	s.expect(s.customer, "POST", "/queues/"+tenantQueue+"/tasks", "{}", "200 ")
	s.lease()
	s.report("fail", `"error": {"code": "busy", "message": "Try later. 'internal' is busy.", "step": "internal", "traceback": "internal"}`)
	s.lease()
	s.report("heartbeat", `"output": [{"log": "internal"}, {"chunk": "Hello", "step": "internal plan"}], "steps": [{"name": "plan", "result": "internal"}, `+
		`{"name": "internal approval", "question": "internal"}, {"name": "size", "question": "Which size?", "audience": "customer"}]`)
	s.report("release", `"wait_for": ["internal approval", "size"]`)
	return s
}

func (s *customerScene) lease() {
	var leased struct{ Result struct{ Tasks []api.Task } }
	answer := s.must("POST", "/tasks/lease", `{"agent_id": "for-zoe", "wait_ms": 20000}`)
	testutil.Must(s.t, json.Unmarshal([]byte(answer[len("200 "):]), &leased))
	s.task = leased.Result.Tasks[0]
	s.path = "/tasks/" + s.task.ID.String()
}

func (s *customerScene) report(verb, fields string) {
	s.t.Helper()
	s.must("POST", s.path+"/"+verb, fmt.Sprintf(`{"lease_id": "%s", %s}`, s.task.LeaseID, fields))
}

// expect sends a request whose response must contain a text. A customer's must not have staffWord.
func (s *customerScene) expect(key, kind, target, body, want string) {
	s.t.Helper()
	got, _ := s.send(key, kind, target, body)
	leaks := key == s.customer && strings.Contains(got, staffWord) && !strings.Contains(body, staffWord)
	if !strings.Contains(got, want) || leaks {
		s.t.Errorf("%s %s: got %s, want %q and nothing of the staff", kind, target, got, want)
	}
}

// streamUntil returns the lines of a stream up to the first one with a text.
func (s *customerScene) streamUntil(key, path, last string) (all string) {
	response := s.open(key, "GET", path, "")
	defer response.Body.Close()
	for lines := bufio.NewScanner(response.Body); !strings.Contains(all, last) && lines.Scan(); {
		all += lines.Text()
	}
	return all
}

func TestCustomerSeesNothingOfTheStaff(t *testing.T) {
	t.Parallel()
	s := newCustomerScene(t)
	id := `"` + s.task.ID.String() + `"`

	for _, suffix := range []string{"", "/result?wait_ms=0", "/run"} {
		s.expect(s.customer, "GET", s.path+suffix, "", "Try later.")
	}
	s.expect(s.customer, "GET", s.path, "", `"input_request":{"name":"size"`)
	s.expect(s.customer, "GET", s.path+"/result?wait_ms=0", "", `"input_request":{"name":"size"`)
	s.expect(s.customer, "POST", "/tasks/scroll", "{}", "Try later.")
	s.expect(s.customer, "POST", "/tasks/results", `{"task_ids": [`+id+`], "wait_ms": 0}`, "200 ")
	s.expect(s.customer, "POST", s.path+"/messages", `{"message": 1}`, "200 ")
	s.expect(s.customer, "TOOL", "get_task", `{"task_id": `+id+`}`, "Which size?")
	s.expect(s.customer, "TOOL", "list_tasks", `{}`, "Try later.")
	s.expect(s.customer, "GET", "/events", "", "attempt_failed")
	for _, stream := range []string{"/stream", "/run/stream"} {
		if got := s.streamUntil(s.customer, s.path+stream, `"size"`); strings.Contains(got, staffWord) || !strings.Contains(got, "Hello") {
			t.Errorf("%s has %s", stream, got)
		}
	}

	guess := `{"filter": {"must": [{"key": "error.traceback", "match": {"value": "internal"}}]}}`
	for _, r := range [][3]string{{"GET", s.path + "/steps"}, {"GET", s.path + "/logs"}, {"POST", "/tasks/scroll", guess}} {
		s.expect(s.customer, r[0], r[1], r[2], "needs the claim staff")
		s.expect(s.staff, r[0], r[1], r[2], staffWord)
	}
	s.expect(s.customer, "POST", s.path+"/rerun", `{"step": "plan"}`, "needs the claim staff")
	s.expect(s.customer, "POST", s.path+"/cancel", "", "200 ")
}

func TestCustomerAnswersOnlyItsOwnQuestions(t *testing.T) {
	t.Parallel()
	s := newCustomerScene(t)

	s.expect(s.customer, "POST", s.path+"/input", `{"name": "internal approval", "response": "yes"}`, "404 ")
	s.expect(s.customer, "POST", s.path+"/input", `{"response": "large", "by": "the boss"}`, "200 ")
	s.expect(s.staff, "GET", s.path+"/steps?after=2", "", `"audience":"customer","answered_by":"token of zoe","claimed_by":"the boss"`)

	s.lease()
	s.report("release", `"wait_for": ["internal approval"]`)
	s.expect(s.customer, "GET", s.path, "", "input_required")
	s.expect(s.customer, "POST", s.path+"/input", `{"response": "yes"}`, "403 ")
	s.expect(s.customer, "TOOL", "answer_task", `{"task_id": "`+s.task.ID.String()+`", "response": "yes"}`, "forbidden")
	s.expect(s.customer, "POST", s.path+"/messages", `{"message": 1, "sender": "the boss"}`, "422 ")
	s.expect(operatorKey, "POST", s.path+"/input", `{"response": "yes", "by": "Ada"}`, "200 ")
	s.expect(s.staff, "GET", s.path+"/steps", "", `"answered_by":"api-key","claimed_by":"Ada"`)

	s.must("PATCH", "/queues/"+tenantQueue, `{"audience": "customer"}`)
	s.lease()
	s.report("input", `"request": {"colour": null}`)
	s.expect(s.customer, "GET", s.path, "", `"input_request":{"colour":null}`)
	s.expect(s.customer, "POST", s.path+"/input", `{"response": "red"}`, "200 ")
}

// TestCustomerLeavesWorkAlone lets a customer reach for a task that has begun, and for its child.
func TestCustomerLeavesWorkAlone(t *testing.T) {
	t.Parallel()
	s := newCustomerScene(t)
	s.must("POST", s.path+"/input", `{"name": "internal approval", "response": "yes"}`)
	s.must("POST", s.path+"/input", `{"name": "size", "response": "large"}`)
	s.lease()
	parent := s.path
	s.report("heartbeat", `"steps": [{"name": "pay", "task": {"payload": {"amount": 5, "note": "internal"}}}]`)
	s.report("release", `"wait_for": ["pay"]`)

	update := `{"select": {"queue": "` + tenantQueue + `"}, "action": "update", "max_attempts": 50}`
	s.expect(s.customer, "POST", "/tasks/change", update, `"changed":0`)
	s.expect(s.customer, "POST", "/tasks/change", strings.Replace(update, "max_attempts", "payload", 1), "needs the claim staff")

	s.lease()
	s.report("complete", `"result": "internal"`)
	s.expect(s.customer, "POST", "/tasks/change", `{"select": {"queue": "`+tenantQueue+`"}, "action": "delete"}`, `"changed":0`)
	guess := `{"filter": {"must": [{"key": "payload.amount", "match": {"value": 5}}]}}`
	s.expect(s.customer, "POST", "/tasks/count", guess, `"count":0`)
	s.expect(s.staff, "POST", "/tasks/count", guess, `"count":1`)
	s.expect(s.customer, "GET", parent+"/run", "", `"completed"`)
	for _, path := range []string{s.path, s.path + "/result"} {
		s.expect(s.customer, "GET", path, "", `"completed"`)
		s.expect(s.staff, "GET", path, "", `"result":"internal"`)
	}

	s.expect(s.customer, "POST", "/queues/"+tenantQueue+"/tasks", "{}", "200 ")
	s.expect(s.customer, "POST", "/tasks/change", update, `"changed":1`)
}
