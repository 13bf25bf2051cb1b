package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

const (
	taskA = "01900000-0000-7000-8000-00000000000a"
	taskB = "01900000-0000-7000-8000-00000000000b"
)

func taskID(t testing.TB, text string) api.TaskID {
	t.Helper()
	id, err := api.ParseTaskID(text)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// refusedAs makes a request that must fail with the given status and code, and returns the
// response's header.
func (h *harness) refusedAs(status int, code api.Code, method, path, body string, header ...string) http.Header {
	h.t.Helper()
	got, response, gotHeader := h.send(method, path, strings.NewReader(body), header...)
	var e struct {
		Status struct {
			Error string
			Code  api.Code
		}
	}
	if err := json.Unmarshal([]byte(response), &e); err != nil || got != status ||
		e.Status.Code != code || e.Status.Error == "" {
		h.t.Errorf("%s %s %.200s: %d %s (%v), want %d and code %q", method, path, body, got, response, err, status, code)
	}
	return gotHeader
}

func TestWithoutScheduler(t *testing.T) {
	h := start(t, oracle.New(), Options{})
	h.refused(400, "GET", "/queues", "", "Bad request: queues, tasks, agents and states are not offered by this server")
	h.refused(400, "PUT", "/states/a", "x", "Bad request: queues, tasks, agents and states are not offered by this server")
}

func TestRoutesOfQueues(t *testing.T) {
	h, s := startTasks(t, Options{})
	configured := func(how string, want api.QueueConfig) {
		t.Helper()
		got, err := s.Queues().Get(t.Context(), "q")
		if err != nil || !reflect.DeepEqual(got.Config, want) {
			t.Errorf("%s: got %+v (%v), want %+v", how, got.Config, err, want)
		}
	}

	h.refusedAs(404, api.CodeQueueNotFound, "GET", "/queues/q", "")
	h.refusedAs(404, api.CodeQueueNotFound, "PATCH", "/queues/q", "{}")
	h.ok("PUT", "/queues/q", "", "true")
	configured("the defaults", api.DefaultQueueConfig())

	h.ok("PATCH", "/queues/q", `{"max_depth":7,"backoff":{"factor":3,"jitter":null},"routing":null}`, "true")
	h.refusedAs(400, api.CodeUnknownField, "PATCH", "/queues/q", `{"max_depth":8,"backoff":{"factors":3}}`)
	want := api.DefaultQueueConfig()
	want.MaxDepth = 7
	want.Backoff.Factor = 3
	configured("after PATCH", want)

	h.ok("PUT", "/queues/q", `{"max_in_flight":1,"routing":{"policy":"weighted"}}`, "true")
	want = api.DefaultQueueConfig()
	want.MaxInFlight = 1
	want.Routing.Policy = api.Weighted
	configured("after PUT", want)

	for _, method := range []string{"PUT", "PATCH"} {
		h.refused(422, method, "/queues/q", `{"lease_seconds":0}`,
			"Validation error in JSON body: [lease_seconds: value 0 invalid, must be from 1 to 86400]")
		h.refused(400, method, "/queues/q", `{"max_depth":"7"}`,
			`Format error in JSON body: max_depth: expected an integer, got a string`)
		h.refused(409, method, "/queues/q", `{"durability":"memory"}`,
			`Wrong input: durability: queue "q" is "replicated", which cannot be changed`)
	}
	h.refused(422, "PUT", "/queues/a%2Fb", ``, `Validation error in path parameters: [queue: "a/b" contains a slash]`)
	configured("after the refusals", want)

	s.addTasks(2)
	s.addAgent()
	config, err := json.Marshal(want)
	testutil.Must(t, err)
	info := `{"name":"q","config":` + string(config) + `,"counts":{"blocked":0,"cancelled":0,"completed":0,` +
		`"failed":0,"input_required":0,"queued":2,"running":0,"scheduled":0},"agents":1,"oldest_ms":0}`
	h.ok("GET", "/queues/q", "", info)
	h.ok("GET", "/queues", "", `{"queues":[`+info+`]}`)

	h.refusedAs(409, api.CodeQueueNotEmpty, "DELETE", "/queues/q", "")
	h.refused(400, "DELETE", "/queues/q?force=1", "",
		`Format error in query parameters: force: expected true or false, got "1"`)
	h.ok("DELETE", "/queues/q?force=true", "", "true")
	h.ok("GET", "/queues", "", `{"queues":[]}`)
}

// shownTask returns the result of GET /tasks/{task}.
func (h *harness) shownTask(id string) string {
	h.t.Helper()
	_, response, _ := h.send("GET", "/tasks/"+id, nil)
	return result(h.t, response)
}

func TestDeadLetters(t *testing.T) {
	h, s := startTasks(t, Options{})
	s.addAgent()
	ids := s.addTasks(3)
	for range ids {
		s.endAttempt(s.leaseTask(), api.TaskCall{Kind: api.CallFail, Final: true, Error: api.TaskError{Code: "boom"}})
	}
	s.addTask(api.NewTask{})

	h.ok("GET", "/queues/q/dead_letters?limit=1", "", `{"next_after":"`+ids[0]+`","tasks":[`+h.shownTask(ids[0])+`]}`)
	h.ok("GET", "/queues/q/dead_letters?after="+ids[1], "", `{"next_after":null,"tasks":[`+h.shownTask(ids[2])+`]}`)
	h.ok("GET", "/queues/q/dead_letters?after="+ids[2], "", `{"next_after":null,"tasks":[]}`)
	h.refusedAs(404, api.CodeQueueNotFound, "GET", "/queues/none/dead_letters", "")
	h.refused(422, "GET", "/queues/q/dead_letters?limit=0", "",
		"Validation error in query parameters: [limit: value 0 invalid, must be from 1 to 1000]")

	const redrive = "/queues/q/dead_letters/redrive"
	h.refused(422, "POST", redrive, `{"task_ids":null}`,
		"Validation error in JSON body: [task_ids: is null, which selects nothing; perhaps a variable was not set]")
	h.ok("POST", redrive, `{"task_ids":[]}`, `{"redriven":0}`)
	h.ok("POST", redrive, `{"task_ids":["`+ids[1]+`"]}`, `{"redriven":1}`)
	h.ok("POST", redrive, "", `{"redriven":2}`)
}

func TestChangeTasks(t *testing.T) {
	h, s := startTasks(t, Options{})
	ids := s.addTasks(3)
	h.ok("POST", "/tasks/change", `{"select":{"queue":"q","status":"queued","after":"`+ids[0]+`"},"action":"cancel"}`,
		`{"changed":2,"next_after":null}`)

	h.refused(422, "POST", "/tasks/change", `{"select":{"filter":{}},"action":"cancel"}`,
		"Validation error in JSON body: [select.filter: is empty, which selects all; leave this out]")
	for _, part := range []string{`"queue":null`, `"queue":""`, `"type":null`, `"agent_id":null`, `"filter":null`, `"filter":{}`, `"tags":null`, `"status":null`} {
		body := `{"select":{` + part + `,"after":"` + taskA + `"},"action":"cancel"}`
		if !strings.Contains(part, "queue") {
			body = strings.Replace(body, `{"select":{`, `{"select":{"queue":"q",`, 1)
		}
		if status, response, _ := h.send("POST", "/tasks/change", strings.NewReader(body)); status != 422 && status != 400 {
			t.Errorf("%s: %d %s", body, status, response)
		}
	}
	for _, path := range []string{"/tasks/scroll", "/tasks/count"} {
		h.refused(422, "POST", path, `{"queue":null}`,
			"Validation error in JSON body: [queue: is null, which selects nothing; perhaps a variable was not set]")
	}
	h.ok("POST", "/tasks/count", `{"status":"queued"}`, `{"count":1}`)
}

// TestSubmitToFullQueue checks that a request fails if the queue accepts none of its tasks.
func TestSubmitToFullQueue(t *testing.T) {
	h, _ := startTasks(t, Options{})
	const two = `{"tasks":[{"payload":1},{"payload":2}]}`
	h.ok("PUT", "/queues/q", `{"max_depth":1,"max_overflow":0}`, "true")
	h.ok("POST", "/queues/q/tasks", two, "")

	for _, body := range []string{two, `{}`} {
		header := h.refusedAs(429, api.CodeQueueFull, "POST", "/queues/q/tasks", body)
		if header.Get("Retry-After") == "" {
			t.Errorf("%s: the response has no Retry-After", body)
		}
	}
	h.refused(422, "POST", "/queues/q/tasks", `{"tasks":[]}`,
		"Validation error in JSON body: [tasks: 0 of them, must be from 1 to 1000]")
}

func TestSubmit(t *testing.T) {
	h, f := startTasks(t, Options{})
	var got []api.NewTask
	var responses []api.Submitted
	f.submit = func(queue string, tasks []api.NewTask) ([]api.Submitted, error) {
		if queue != "q" {
			t.Errorf("submitted to %q", queue)
		}
		got = tasks
		return responses, nil
	}
	id := taskID(t, taskA)
	responses = []api.Submitted{{TaskID: id, Status: api.TaskQueued, Admission: api.AdmissionBackpressure,
		RetryAfterMS: 9, Position: 3, Durable: true}}
	full := `{"payload":{"a":[1,"<"]},"type":"t","vector":[1,0.5],"tags":["x"],"agent_id":"a","priority":"high","fairness_key":"k",` +
		`"fairness_weight":2,"run_at":"2026-01-31T12:00:00Z","deadline":1800000000000,"timeout_seconds":5,"max_attempts":2,"idempotency_key":"i",` +
		`"depends_on":["` + taskB + `"],"on_dependency_failure":"run","state_refs":["s/1"],"metadata":{"m":1},"traceparent":"00-1"}`
	status, response, _ := h.send("POST", "/queues/q/tasks", strings.NewReader(full), "Idempotency-Key",
		"other", "traceparent", "00-2")
	wantAnswer := `{"task_id":"` + taskA + `","status":"queued","admission":"backpressure","retry_after_ms":9,"deduplicated":false,"position":3,"durable":true}`
	if status != 200 || result(t, response) != wantAnswer {
		t.Errorf("%d %s", status, response)
	}
	seven := 7
	want := api.NewTask{Payload: json.RawMessage(`{"a":[1,"<"]}`), Type: "t", Vector: []float32{1, 0.5}, Tags: []string{"x"}, AgentID: "a", Priority: &seven,
		FairnessKey: "k", FairnessWeight: 2,
		RunAt:          api.Timestamp(time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC).UnixMilli()),
		Deadline:       1800000000000,
		TimeoutSeconds: 5, MaxAttempts: 2, IdempotencyKey: "i", DependsOn: []api.TaskID{taskID(t, taskB)},
		RunOnDependencyFailure: true,
		StateRefs:              []string{"s/1"}, Metadata: json.RawMessage(`{"m":1}`), TraceParent: "00-1"}
	if len(got) != 1 || !reflect.DeepEqual(got[0], want) {
		t.Errorf("submitted %+v\nwant %+v", got, want)
	}
	h.send("POST", "/queues/q/tasks", strings.NewReader(`{"priority":3}`), "Idempotency-Key",
		"other", "traceparent", "00-2")
	if len(got) != 1 || got[0].IdempotencyKey != "other" || got[0].TraceParent != "00-2" || *got[0].Priority != 3 {
		t.Errorf("submitted %+v", got)
	}

	// In a batch, each task has its own response.
	fullQueue := &api.Error{Kind: api.KindOverloaded, Code: api.CodeQueueFull, Text: "the queue is full",
		RetryAfter: 1500 * time.Millisecond}
	responses = append(responses, api.Submitted{Err: fullQueue})
	two := `{"tasks":[{"payload":1},{"payload":2}]}`
	status, response, _ = h.send("POST", "/queues/q/tasks", strings.NewReader(two), "Idempotency-Key",
		"other", "traceparent", "00-2")
	if status != 200 || result(t, response) != `{"tasks":[`+wantAnswer+`,{"error":"Too many requests: the queue is full","code":"queue_full","effect":"none","retry_after_ms":1500,"http_status":429}]}` {
		t.Errorf("%d %s", status, response)
	}
	if len(got) != 2 || got[0].IdempotencyKey != "other/0" || got[1].IdempotencyKey != "other/1" ||
		got[1].TraceParent != "00-2" {
		t.Errorf("submitted %+v", got)
	}
	h.send("POST", "/queues/q/tasks", strings.NewReader(`{"tasks":[{"ref":"a"},{"depends_on":["a","`+taskB+`"]}]}`))
	if len(got) != 2 || got[0].Ref != "a" || !slices.Equal(got[1].DependsOnRefs, []string{"a"}) ||
		!slices.Equal(got[1].DependsOn, []api.TaskID{taskID(t, taskB)}) {
		t.Errorf("submitted %+v", got)
	}
	responses = []api.Submitted{{Err: fullQueue}}
	if header := h.refusedAs(429, api.CodeQueueFull, "POST", "/queues/q/tasks", `{}`); header.Get("Retry-After") != "2" {
		t.Errorf("Retry-After %q", header.Get("Retry-After"))
	}
	responses = []api.Submitted{{Err: api.Refuse(api.KindUnprocessable, api.CodeKeyReused,
		"another task has the key")}}
	h.refusedAs(422, api.CodeKeyReused, "POST", "/queues/q/tasks", `{}`)
	responses = []api.Submitted{{Err: errors.New("out of luck")}}
	h.refused(500, "POST", "/queues/q/tasks", `{}`, "Service internal error: the server's log has the details")

	// Requests refused here must not reach the scheduler.
	got = nil
	r := func(status int, body, want string) {
		t.Helper()
		h.refused(status, "POST", "/queues/q/tasks", body, want)
	}
	r(400, ``, "Format error in JSON body: the body is empty")
	r(422, `{"priority":10}`, "Validation error in JSON body: [priority: value 10 invalid, must be from 0 to 9]")
	r(400, `{"priority":"urgent"}`, `Format error in JSON body: priority: expected an integer from 0 to 9, low, normal or high, got "urgent"`)
	r(422, `{"tasks":[{},{"delay_ms":-1}]}`,
		"Validation error in JSON body: [tasks[1].delay_ms: value -1 invalid, must be from 0 to 315360000000]")
	r(422, `{"tasks":[`+strings.Repeat("{},", 1000)+`{}]}`,
		"Validation error in JSON body: [tasks: 1001 of them, at most 1000 are accepted]")
	r(422, `{"tasks":[{}],"priority":9}`,
		"Validation error in JSON body: [tasks: cannot be given together with fields of a task]")
	r(400, `{"depends_on":["x"]}`, `Format error in JSON body: depends_on[0]: "x" is not the id of a task, which is a UUID`)
	r(422, `{"tasks":[{"ref":"a"},{"depends_on":["b"]}]}`,
		`Validation error in JSON body: [tasks[1].depends_on: "b" is neither the id of a task nor the ref of one in this request]`)
	r(422, `{"tasks":[{"ref":"`+taskA+`"}]}`,
		`Validation error in JSON body: [tasks[0].ref: "`+taskA+`" is the id of a task, and must be a name]`)
	r(400, `{"depends_on":[7]}`, `Format error in JSON body: depends_on[0]: expected a string, got a number`)
	r(400, `{"tasks":[{"on_dependency_failure":"skip"}]}`,
		`Format error in JSON body: tasks[0].on_dependency_failure: expected fail or run, got skip`)
	r(400, `{"run_at":"soon"}`, `Format error in JSON body: run_at: expected milliseconds since 1970 or a time like 2026-01-31T12:00:00Z, got "soon"`)
	r(400, `{"metadata":[]}`, `Format error in JSON body: metadata: expected an object or null, got []`)
	r(413, `{"payload":"`+strings.Repeat("x", api.MaxTaskBytes)+`"}`,
		"Bad request: payload: 1048578 bytes, at most 1048576 are accepted")
	if got != nil {
		t.Errorf("submitted %+v", got)
	}
}

func TestCalls(t *testing.T) {
	h, f := startTasks(t, Options{})
	a, b := taskID(t, taskA), taskID(t, taskB)
	var got []api.TaskCall
	var outcomes []api.CallOutcome
	f.call = func(calls []api.TaskCall) []api.CallOutcome {
		got = calls
		return outcomes
	}
	c := func(path, body string, want api.TaskCall, outcome api.CallOutcome, response string) {
		t.Helper()
		outcomes = []api.CallOutcome{outcome}
		want.ID, want.LeaseID = a, 0x1f
		h.ok("POST", "/tasks/"+taskA+path, body, response)
		if !reflect.DeepEqual(got, []api.TaskCall{want}) {
			t.Errorf("%s: called %+v\nwant %+v", path, got, want)
		}
	}
	const l = `{"lease_id":"000000000000001f"`
	c("/heartbeat", l+`,"extend_seconds":9,"progress":{"done":0.5}}`, api.TaskCall{Kind: api.CallHeartbeat, Extend: 9, Progress: json.RawMessage(`{"done":0.5}`)},
		api.CallOutcome{Status: api.TaskRunning, LeaseExpiresAt: 1000},
		`{"task_id":"`+taskA+`","status":"running","lease_expires_at":"1970-01-01T00:00:01.000Z","cancel_requested":false}`)
	c("/complete", l+`,"result":[1],"points":{"c":[{"id":1,"vector":[1,0]}]},"tasks":{"q":[{"payload":1}]}}`,
		api.TaskCall{Kind: api.CallComplete, Result: json.RawMessage(`[1]`), Effects: api.Effects{
			Points: map[string][]api.Point{"c": {{ID: api.NumberID(1),
				Vectors: api.Unnamed([]float32{1, 0})}}},
			Tasks: map[string][]api.NewTask{"q": {{Payload: json.RawMessage("1")}}}}},
		api.CallOutcome{Status: api.TaskCompleted, Tasks: []api.TaskID{b}},
		`{"task_id":"`+taskA+`","status":"completed","tasks":["`+taskB+`"]}`)
	c("/fail", l+`,"error":{"code":"boom","message":"it broke"},"retryable":false,"retry_after_ms":5}`,
		api.TaskCall{Kind: api.CallFail, Error: api.TaskError{Code: "boom", Message: "it broke"},
			Final: true, RetryAfterMS: 5},
		api.CallOutcome{Status: api.TaskFailed}, `{"task_id":"`+taskA+`","status":"failed"}`)
	c("/release", l+`}`, api.TaskCall{Kind: api.CallRelease}, api.CallOutcome{Status: api.TaskQueued},
		`{"task_id":"`+taskA+`","status":"queued"}`)
	c("/input", l+`,"request":"which?"}`, api.TaskCall{Kind: api.CallRequestInput, Request: json.RawMessage(`"which?"`)},
		api.CallOutcome{Status: api.TaskInputRequired}, `{"task_id":"`+taskA+`","status":"input_required"}`)

	outcomes = []api.CallOutcome{{Err: api.Refuse(api.KindConflict,
		api.CodeLeaseLost, "another has it")}}
	h.refusedAs(409, api.CodeLeaseLost, "POST", "/tasks/"+taskA+"/release", l+`}`)
	outcomes = append(outcomes, api.CallOutcome{Status: api.TaskRunning,
		CancelRequested: true, LeaseExpiresAt: 1})
	h.ok("POST", "/tasks/heartbeat", `{"tasks":[{"task_id":"`+taskA+`","lease_id":"0000000000000001"},{"task_id":"`+taskB+`","lease_id":"0000000000000002"}]}`,
		`{"tasks":[{"task_id":"`+taskA+`","error":"Wrong input: another has it","code":"lease_lost","effect":"none","http_status":409},`+
			`{"task_id":"`+taskB+`","status":"running","lease_expires_at":"1970-01-01T00:00:00.001Z","cancel_requested":true}]}`)
	outcomes[1] = api.CallOutcome{Status: api.TaskCompleted}
	h.ok("POST", "/tasks/complete", `{"tasks":[{"task_id":"`+taskA+`","lease_id":"0000000000000001"},`+
		`{"task_id":"`+taskB+`","lease_id":"0000000000000002","result":7,"tasks":{"q":[{"payload":1}]}}]}`,
		`{"tasks":[{"task_id":"`+taskA+`","error":"Wrong input: another has it","code":"lease_lost","effect":"none","http_status":409},`+
			`{"task_id":"`+taskB+`","status":"completed"}]}`)
	if want := []api.TaskCall{{Kind: api.CallComplete, ID: a, LeaseID: 1},
		{Kind: api.CallComplete, ID: b, LeaseID: 2, Result: json.RawMessage("7"),
			Effects: api.Effects{Tasks: map[string][]api.NewTask{"q": {{Payload: json.RawMessage("1")}}}}}}; !reflect.DeepEqual(got, want) {
		t.Errorf("called %+v\nwant %+v", got, want)
	}
	h.ok("POST", "/tasks/release", `{"tasks":[{"task_id":"`+taskA+`","lease_id":"0000000000000001"},{"task_id":"`+taskB+`","lease_id":"0000000000000002"}]}`,
		`{"tasks":[{"task_id":"`+taskA+`","error":"Wrong input: another has it","code":"lease_lost","effect":"none","http_status":409},`+
			`{"task_id":"`+taskB+`","status":"completed"}]}`)
	if want := []api.TaskCall{{Kind: api.CallRelease, ID: a, LeaseID: 1}, {Kind: api.CallRelease, ID: b, LeaseID: 2}}; !reflect.DeepEqual(got, want) {
		t.Errorf("called %+v\nwant %+v", got, want)
	}

	got = nil
	r := func(status int, path, body, want string) {
		t.Helper()
		h.refused(status, "POST", "/tasks/"+path, body, want)
	}
	r(400, "x/release", l+`}`, `Format error in path parameters: "x" is not the id of a task, which is a UUID`)
	r(400, taskA+"/release", `{}`, "Format error in JSON body: missing field `lease_id`")
	r(400, taskA+"/release", `{"lease_id":5}`, "Format error in JSON body: lease_id: expected a string, got a number")
	r(400, taskA+"/fail", l+`}`, "Format error in JSON body: missing field `error`")
	r(422, taskA+"/fail", l+`,"error":{}}`, "Validation error in JSON body: [error.code: is empty]")
	r(400, taskA+"/input", l+`}`, "Format error in JSON body: exactly one of request, with lease_id, and response must be given, and not null")
	r(400, taskA+"/complete", l+`,"memories":[{}]}`,
		"Format error in JSON body: memories: expected an object, got an array")
	r(422, taskA+"/complete", l+`,"memories":{"memories":[{"text":"a"}]}}`,
		"Validation error in JSON body: [memories.collection: collection_name: length 0 invalid, must be from 1 to 255]")
	r(400, taskA+"/complete", l+`,"memories":{"collection":"c","memories":[{}]}}`,
		"Format error in JSON body: missing field `memories[0].text`")
	r(400, taskA+"/complete", l+`,"points":{"c":[{"id":1}]}}`,
		"Format error in JSON body: missing field `points.c[0].vector`")
	r(400, "heartbeat", `{"tasks":[{"task_id":"`+taskA+`"}]}`,
		"Format error in JSON body: tasks[0].lease_id: is missing")
	r(400, "complete", `{}`, "Format error in JSON body: missing field `tasks`")
	r(400, "complete", `{"tasks":[{"lease_id":"0000000000000001"}]}`, "Format error in JSON body: tasks[0].task_id: is missing")
	r(400, "complete", `{"tasks":[{"task_id":"`+taskA+`",`+l[1:]+`,"memories":{"collection":"c","memories":[{}]}}]}`,
		"Format error in JSON body: tasks[0]: missing field `memories[0].text`")
	many := `{"task_id":"` + taskA + `",` + l[1:] + `,"tasks":{"q":[{}` + strings.Repeat(",{}", 500) + `]}}`
	r(422, "complete", `{"tasks":[`+many+`,`+many+`]}`,
		"Validation error in JSON body: [tasks: together they add more than 1000 tasks, 10000 points or 1000 memories]")
	if got != nil {
		t.Errorf("called %+v", got)
	}
}

// tookMicros matches the time that a routing decision took.
var tookMicros = regexp.MustCompile(`"took_us":\d+`)

// decided is like ok for a response with routing decisions, which all seem to take no time.
func (h *harness) decided(method, path, body, want string) {
	h.t.Helper()
	status, response, _ := h.send(method, path, strings.NewReader(body))
	got := tookMicros.ReplaceAllString(result(h.t, response), `"took_us":0`)
	if status != 200 || got != want {
		h.t.Errorf("%s %s %s: status %d\n got %s\nwant %s", method, path, body, status, got, want)
	}
}

func TestRoutesOfTasks(t *testing.T) {
	h, s := startTasks(t, Options{})
	s.addAgent()
	id := s.addTask(api.NewTask{AgentID: "a", Vector: []float32{1, 0}, Priority: new(4), Payload: json.RawMessage(`"<&>"`)})
	held := s.leaseTask()
	path := "/tasks/" + id.String()
	has := func(method, path, body, want string) {
		t.Helper()
		status, response, _ := h.send(method, path, strings.NewReader(body))
		if status != 200 || !strings.Contains(response, want) {
			t.Errorf("%s %s: %d %s, want %s in it", method, path, status, response, want)
		}
	}

	const times = `"created_at":` + nowJSON + `,"updated_at":` + nowJSON
	running := `{"task_id":"` + id.String() + `","queue":"q","status":"running","payload":"<&>","priority":4,` + times +
		`,"attempt":1,"lease_id":"` + held.LeaseID.String() + `","lease_expires_at":"2027-01-15T08:01:00.000Z","durable":true,` +
		`"attempts":[{"attempt":1,"agent_id":"a","started_at":` + nowJSON + `,"outcome":"running"}],` +
		`"agent_id":"a","pinned_agent_id":"a"}`
	h.ok("GET", path, "", running)
	h.ok("GET", path+"?with_vector=true", "", strings.Replace(running, `"priority"`, `"vector":[1,0],"priority"`, 1))
	h.refusedAs(404, api.CodeTaskNotFound, "GET", "/tasks/"+taskB, "")
	h.decided("GET", path+"/route", "", `{"decisions":[{"agent_id":"a","policy":"nearest_then_least_loaded","took_us":0,`+
		`"threshold":0.55,"attempt":1,"at":`+nowJSON+`,"candidates":[{"agent_id":"a","similarity":0,`+
		`"load":{"score":0,"task_ratio":0,"latency_ratio":0,"latency_ms":0},"eligible":true}]}]}`)

	h.ok("POST", "/tasks/count", `{"queue":"q"}`, `{"count":1}`)
	h.ok("POST", "/tasks/scroll", `{"status":"running","limit":1}`, `{"next_after":"`+id.String()+`","tasks":[`+running+`]}`)
	h.ok("POST", "/tasks/scroll", ``, `{"next_after":null,"tasks":[`+running+`]}`)

	s.endAttempt(held, api.TaskCall{Kind: api.CallRequestInput, Request: json.RawMessage(`"sure?"`)})
	has("POST", path+"/input", `{"response":{"yes":true}}`, `"input_response":{"yes":true},`)
	s.leaseTask()
	has("POST", path+"/cancel", "", `"cancel_requested":true,`)

	dependent := s.addTask(api.NewTask{DependsOn: []api.TaskID{id}}).String()
	h.ok("GET", "/tasks/"+dependent, "", `{"task_id":"`+dependent+`","queue":"q","status":"blocked",`+
		`"depends_on":["`+id.String()+`"],`+times+`,"attempt":0,"durable":true,"on_dependency_failure":"fail"}`)
}

func TestSelectionsOfTasks(t *testing.T) {
	h, s := startTasks(t, Options{})
	var got api.TaskScroll
	s.scroll = func(scroll api.TaskScroll) ([]api.Task, *api.TaskID, error) {
		got = scroll
		return nil, nil, nil
	}
	h.ok("POST", "/tasks/scroll", `{"queue":"q","agent_id":"a","status":["running","queued"],"type":"t","tags":["x"],"after":"`+taskB+`","limit":7}`,
		`{"next_after":null,"tasks":[]}`)
	want := api.TaskScroll{Queue: "q", Agent: "a", Status: []api.TaskStatus{api.TaskRunning, api.TaskQueued}, Type: "t",
		Tags: []string{"x"}, After: taskID(t, taskB), Limit: 7, MaxBytes: taskPageBytes}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}

	h.refused(400, "POST", "/tasks/scroll", `{"status":["waiting"]}`,
		`Format error in JSON body: status[0]: "waiting" is not a status, expected one of scheduled, blocked, queued, running, input_required, completed, failed, cancelled`)
	h.refused(422, "GET", "/events?queue=", "", "Validation error in query parameters: [queue: is empty]")
	for _, field := range []string{"queue", "agent_id", "type"} { // a variable that was not set must not select everything
		nobody := field + ": is empty, which selects nothing; leave this out to select all"
		selection := `{"status":"queued","` + field + `":""}`
		h.refused(422, "POST", "/tasks/scroll", selection, "Validation error in JSON body: ["+nobody+"]")
		h.refused(422, "POST", "/tasks/count", selection, "Validation error in JSON body: ["+nobody+"]")
		h.refused(422, "POST", "/tasks/change", `{"select":`+selection+`,"action":"cancel"}`,
			"Validation error in JSON body: [select."+nobody+"]")
	}
	h.refused(422, "POST", "/tasks/scroll", `{"limit":0}`,
		"Validation error in JSON body: [limit: value 0 invalid, must be 1 or larger]")
}

func TestResults(t *testing.T) {
	h, s := startTasks(t, Options{})
	s.addAgent()
	id := s.addTask(api.NewTask{Payload: json.RawMessage(`1`)}).String()
	held := s.leaseTask()
	path := "/tasks/" + id + "/result"

	running := `{"task_id":"` + id + `","status":"running","attempt":1}`
	h.ok("GET", path, "", running)
	h.ok("GET", path+"?wait_ms=1", "", running)
	h.ok("POST", "/tasks/results", `{"task_ids":["`+id+`"],"until":"any"}`, `{"tasks":[`+running+`]}`)
	h.ok("POST", "/tasks/results", `{"task_ids":["`+id+`"],"wait_ms":1}`, `{"tasks":[`+running+`]}`)

	h.refused(422, "POST", "/tasks/results", `{}`,
		"Validation error in JSON body: [task_ids: value 0 invalid, must be from 1 to 1000 tasks]")
	h.refusedAs(404, api.CodeTaskNotFound, "POST", "/tasks/results", `{"task_ids":["`+taskA+`"]}`)
	h.refusedAs(404, api.CodeTaskNotFound, "GET", "/tasks/"+taskA+"/result", "")
	h.refused(422, "GET", path+"?wait_ms=30001", "",
		"Validation error in query parameters: [wait_ms: value 30001 invalid, must be from 0 to 30000]")

	var wg sync.WaitGroup
	wg.Go(func() {
		h.ok("GET", path+"?wait_ms=30000", "", `{"task_id":"`+id+`","status":"completed","attempt":1,"result":{"n":1}}`)
	})
	s.endAttempt(held, api.TaskCall{Kind: api.CallComplete, Result: json.RawMessage(`{"n":1}`)})
	wg.Wait()
}

func TestLeases(t *testing.T) {
	h, f := startTasks(t, Options{})
	f.lease = func(_ context.Context, r api.LeaseRequest) ([]api.Task, error) {
		if r.AgentID == "b" {
			return nil, nil
		}
		return []api.Task{{ID: taskID(t, taskA), Queue: r.Queue, Status: api.TaskRunning, LeaseID: 1,
			LeaseExpiresAt: 1}}, nil
	}
	const leased = `","status":"running","created_at":"1970-01-01T00:00:00.000Z","updated_at":"1970-01-01T00:00:00.000Z",` +
		`"attempt":0,"lease_id":"0000000000000001","lease_expires_at":"1970-01-01T00:00:00.001Z","durable":false}]}`
	h.ok("POST", "/queues/q/tasks/lease", `{"agent_id":"a","queue":"other"}`,
		`{"tasks":[{"task_id":"`+taskA+`","queue":"q`+leased)
	h.ok("POST", "/tasks/lease", `{"agent_id":"a"}`, `{"tasks":[{"task_id":"`+taskA+`","queue":"`+leased)
	h.ok("POST", "/tasks/lease", `{"agent_id":"b"}`, `{"tasks":[]}`)
	h.refused(422, "POST", "/queues/q/tasks/lease", `{}`, "Validation error in JSON body: [agent_id: is empty]")
	for _, queue := range []string{`""`, `null`} { // not the tasks of all queues
		h.refused(422, "POST", "/tasks/lease", `{"agent_id":"a","queue":`+queue+`}`,
			"Validation error in JSON body: [queue: is empty, which selects nothing; leave this out to select all]")
	}
	h.refused(422, "POST", "/queues/q/tasks/lease", `{"agent_id":"a","wait_ms":60000}`,
		"Validation error in JSON body: [wait_ms: value 60000 invalid, must be from 0 to 30000]")
}

func TestRoutesOfAgents(t *testing.T) {
	h, _ := startTasks(t, Options{})
	h.ok("PUT", "/agents/a%201", `{"queues":["q"],"vectors":[[1,0]],"capabilities":["gpu"],"capacity":2,"labels":{"zone":"x"}}`, `{"tasks":[]}`)
	const agent = `{"agent_id":"a 1","queues":["q"],%s"capabilities":["gpu"],"capacity":2,"lease_ttl_seconds":30,"transport":"pull","labels":{"zone":"x"},` +
		`"status":"active","in_flight":0,"load":{"score":0,"task_ratio":0,"latency_ratio":0,"latency_ms":0},"completed":0,"failed":0,"last_seen":` + nowJSON + `}`
	h.ok("GET", "/agents/a%201", "", fmt.Sprintf(agent, ""))
	h.ok("GET", "/agents?with_vector=true", "", `{"agents":[`+fmt.Sprintf(agent, `"vectors":[[1,0]],`)+`]}`)

	h.ok("POST", "/agents/a%201/drain", "", "true")
	h.ok("POST", "/agents/a%201/heartbeat", "", `{"status":"draining","cancel_requested":[]}`)
	h.ok("POST", "/agents/a%201/resume", "", "true")
	h.ok("POST", "/agents/a%201/heartbeat", `{"latency_ms":1.5}`, `{"status":"active","cancel_requested":[]}`)
	if _, response, _ := h.send("GET", "/agents/a%201", nil); !strings.Contains(response, `"latency_ms":1.5}`) {
		t.Errorf("the agent lacks the latency of its heartbeat: %s", response)
	}

	h.refusedAs(404, api.CodeAgentNotFound, "POST", "/agents/none/heartbeat", "")
	h.refused(422, "POST", "/agents/a/heartbeat", `{"latency_ms":-1}`,
		"Validation error in JSON body: [latency_ms: value -1 invalid, must be from 0 to 86400000]")
	h.refused(422, "PUT", "/agents/a", `{}`,
		"Validation error in JSON body: [queues: 0 of them, must be from 1 to 256]")
	h.refused(400, "PUT", "/agents/a", `{"queues":["q"],"vectors":[["x"]]}`,
		`Format error in JSON body: vectors[0]: expected a number at index 0, got "x"`)
	h.ok("DELETE", "/agents/a%201", "", "true")
	h.ok("GET", "/agents", "", `{"agents":[]}`)
}

// TestRegisterAgain checks that an agent learns which tasks it holds.
func TestRegisterAgain(t *testing.T) {
	h, s := startTasks(t, Options{})
	s.addAgent()
	id := s.addTask(api.NewTask{})
	s.leaseTask()
	s.addTask(api.NewTask{})

	h.ok("PUT", "/agents/a", `{"queues":["q"]}`, `{"tasks":[`+h.shownTask(id.String())+`]}`)
}

func TestRoute(t *testing.T) {
	h, _ := startTasks(t, Options{})
	h.ok("PUT", "/queues/q", "", "true")
	h.ok("PUT", "/agents/a", `{"queues":["q"],"vectors":[[1,0]]}`, "")
	h.decided("POST", "/route", `{"queue":"q","vector":[1,0]}`, `{"agent_id":"a","policy":"nearest_then_least_loaded",`+
		`"took_us":0,"threshold":0.95,"attempt":1,"candidates":[{"agent_id":"a","similarity":1,`+
		`"load":{"score":0,"task_ratio":0,"latency_ratio":0,"latency_ms":0},"eligible":true}]}`)

	h.ok("PUT", "/queues/strict", `{"routing":{"fallback":"reject"}}`, "true")
	h.refusedAs(422, api.CodeNoEligibleAgent, "POST", "/queues/strict/tasks", `{"vector":[1,0]}`)
	h.refusedAs(404, api.CodeQueueNotFound, "POST", "/route", `{"queue":"none"}`)
	h.refused(422, "POST", "/route", `{"queue":"q","vector":[0]}`,
		"Validation error in JSON body: [vector: no component differs from 0, so it has no direction]")
}

func TestStates(t *testing.T) {
	h, _ := startTasks(t, Options{MaxBodyBytes: 1 << 10})
	const s = "/states/a%2Fb"
	put := func(body string, wantStatus int, header ...string) (etag string) {
		t.Helper()
		status, response, got := h.send("PUT", s, strings.NewReader(body), header...)
		etag = got.Get("ETag")
		if status != wantStatus || (etag != "") != (status == 200) {
			t.Errorf("PUT %v: %d, ETag %s, %s", header, status, etag, response)
		}
		return etag
	}
	version := func(etag string) string { return strings.Trim(etag, `"`) }
	get := func(path string, wantStatus int, wantBody, wantType string, header ...string) {
		t.Helper()
		status, response, got := h.send("GET", path, nil, header...)
		if status != wantStatus || response != wantBody || wantType != "" && got.Get("Content-Type") != wantType {
			t.Errorf("GET %s %v: %d %.100s as %s", path, header, status, response, got.Get("Content-Type"))
		}
	}

	h.refusedAs(404, api.CodeStateNotFound, "GET", s, "")
	h.refusedAs(404, api.CodeStateNotFound, "GET", s+"?since=1&wait_ms=1", "")
	first := put("one", 200, "Content-Type", "text/x-notes", "If-None-Match", "*")
	put("two", 409, "If-None-Match", "*")
	get(s, 200, "one", "text/x-notes")
	second := put("two", 200, "If-Match", first, "Content-Type", "")
	put("three", 409, "If-Match", first)
	put("three", 400, "If-Match", `*`)
	put("three", 400, "If-None-Match", first)
	put("three", 400, "If-None-Match", `*`, "If-Match", first)

	sinceSecond := s + "?since=" + version(second)
	get(s, 200, "two", "application/octet-stream")
	get(s, 200, "two", "", "If-None-Match", first)
	get(s, 304, "", "", "If-None-Match", second)
	get(s, 304, "", "", "If-None-Match", "W/"+second)
	get(s, 304, "", "", "If-None-Match", second, "Accept-Encoding", "gzip")
	get(s+"?since="+version(first), 200, "two", "")
	get(sinceSecond, 304, "", "")
	get(sinceSecond+"&wait_ms=1", 304, "", "")
	h.refused(400, "GET", s+"?since=x", "", `Format error in query parameters: since: expected an integer, got "x"`)

	// The headers describe the present state, even if it is older than the client thinks.
	for _, path := range []string{s, sinceSecond, s + "?since=999999999999"} {
		_, _, header := h.send("GET", path, nil)
		if header.Get("ETag") != second || header.Get("Last-Modified") != "Fri, 15 Jan 2027 08:00:00 GMT" {
			t.Errorf("GET %s: got the headers %v, want the ETag %s and the time of the write", path, header, second)
		}
	}

	var wg sync.WaitGroup
	wg.Go(func() { get(sinceSecond+"&wait_ms=30000", 200, "three", "") })
	put("three", 200, "Content-Type", "text/plain")
	wg.Wait()

	// The limit for states is higher than the one for other bodies.
	large := strings.Repeat("x", 1<<20)
	put(large, 200)
	get(s, 200, large, "")
	h.refused(413, "PUT", "/queues/q", large, "Bad request: the body is larger than 1024 bytes, see --max-request-size")
	last := put("", 200)
	get(s, 200, "", "")

	status, response, header := h.send("PUT", "/states/c?ttl_seconds=60", strings.NewReader("{}"),
		"Content-Type", "application/json")
	want := `{"key":"c","content_type":"application/json","version":` + version(header.Get("ETag")) +
		`,"updated_at":` + nowJSON + `,"expires_at":"2027-01-15T08:01:00.000Z","refs":0}`
	if status != 200 || result(t, response) != want {
		t.Errorf("%d %s, want %s", status, response, want)
	}
	h.refused(422, "PUT", "/states/c?ttl_seconds=-1", "",
		"Validation error in query parameters: [ttl_seconds: value -1 invalid, must be from 0 to 315360000]")
	h.refused(422, "PUT", "/states/"+strings.Repeat("x", api.MaxStateKeyBytes+1), "",
		"Validation error in path parameters: [key: 4097 bytes, at most 4096 are accepted]")

	listed := `[{"key":"a/b","content_type":"application/octet-stream","version":` + version(last) + `,"updated_at":` + nowJSON + `,"refs":0}]`
	h.ok("GET", "/states?prefix=a%2F", "", `{"next_after":null,"states":`+listed+`}`)
	h.ok("GET", "/states?limit=1", "", `{"next_after":"a/b","states":`+listed+`}`)
	h.ok("GET", "/states?after=c", "", `{"next_after":null,"states":[]}`)
	h.refusedAs(409, api.CodeVersionConflict, "DELETE", s, "", "If-Match", second)
	h.ok("DELETE", s, "", "true")
	h.ok("DELETE", s, "", "false")
}

func TestSeveralStates(t *testing.T) {
	h, s := startTasks(t, Options{})
	version := func(key string) uint64 {
		t.Helper()
		state, err := s.States().Get(t.Context(), key)
		testutil.Must(t, err)
		return state.Version
	}
	fields := func(key string) string {
		t.Helper()
		return fmt.Sprintf(`"version":%d,"updated_at":%s,"refs":0`, version(key), nowJSON)
	}

	status, response, _ := h.send("POST", "/states/write",
		strings.NewReader(`{"states":[{"key":"a/b","value":"b25l","content_type":"text/plain"},{"key":"c","value":"","if_version":0}]}`))
	want := `{"states":[{"key":"a/b","content_type":"text/plain",` + fields("a/b") + `},{"key":"c",` + fields("c") + `}]}`
	if status != 200 || result(t, response) != want {
		t.Errorf("%d %s, want %s", status, response, want)
	}
	h.ok("POST", "/states/read", `{"keys":["c","absent","a/b"]}`, `{"states":[{"key":"c",`+fields("c")+`,"value":""},`+
		`{"key":"a/b","content_type":"text/plain",`+fields("a/b")+`,"value":"b25l"}],"next_after":null}`)

	const deletion = `{"states":[{"key":"c","delete":true,"if_version":%d}]}`
	h.refusedAs(409, api.CodeVersionConflict, "POST", "/states/write", fmt.Sprintf(deletion, version("c")+1))
	h.ok("POST", "/states/write", fmt.Sprintf(deletion, version("c")), `{"states":[]}`)
	h.ok("POST", "/states/read", `{"keys":["c"]}`, `{"states":[],"next_after":null}`)

	h.ok("POST", "/states/write", `{"states":[{"key":"t","text":"done"},{"key":"j","text":"[1]","content_type":"application/json"},{"key":"b","value":"done","content_type":"image/png"}]}`, "")
	h.ok("POST", "/states/read", `{"keys":["t","j","b"]}`, `{"states":[`+
		`{"key":"t","content_type":"text/plain; charset=utf-8",`+fields("t")+`,"value":"ZG9uZQ=="},`+
		`{"key":"j","content_type":"application/json",`+fields("j")+`,"value":"WzFd"},`+
		`{"key":"b","content_type":"image/png",`+fields("b")+`,"value":"done"}],"next_after":null}`)

	for _, text := range []string{"done", "DATA", "test1234", "hello world"} { // not all are valid Base64
		body := `{"states":[{"key":"a","value":"` + text + `"}]}`
		if status, response, _ := h.send("POST", "/states/write", strings.NewReader(body)); status/100 != 4 || !strings.Contains(response, "give plain text as text") {
			t.Errorf("%s: %d %s", body, status, response)
		}
	}
	for _, body := range []string{`{"states":[{"key":"a"}]}`, `{"states":[{"key":"a","value":"","delete":true}]}`, `{"states":[{"key":"a","value":"","text":""}]}`, `{}`} {
		if status, response, _ := h.send("POST", "/states/write", strings.NewReader(body)); status != 400 && status != 422 {
			t.Errorf("%s: %d %s", body, status, response)
		}
	}
	h.refused(422, "POST", "/states/read", `{"keys":[]}`, "Validation error in JSON body: [keys: 0 of them, must be from 1 to 1000]")

	// A response ends when its values have 32 MiB.
	large := strings.Repeat("x", 16<<20)
	for _, key := range []string{"1", "2", "3"} {
		if status, response, _ := h.send("PUT", "/states/"+key, strings.NewReader(large)); status != 200 {
			t.Fatalf("%d %s", status, response)
		}
	}
	for body, end := range map[string]string{`{"keys":["1","2","3"]}`: `"next_after":"2"}`, `{"keys":["3","1"]}`: `"next_after":null}`} {
		if _, response, _ := h.send("POST", "/states/read", strings.NewReader(body)); !strings.Contains(response, end) {
			t.Errorf("%s: the answer has no %s", body, end)
		}
	}
}

// TestWaitingTakesNoPlace checks that waiting requests do not take the places of other requests,
// even if only one request may be served at a time. Waiting requests and streams must end when the
// server shuts down.
func TestWaitingTakesNoPlace(t *testing.T) {
	h, s := startTasks(t, Options{MaxConcurrentCalls: 1})
	s.addAgent()
	id := s.addTask(api.NewTask{}).String()
	s.leaseTask()
	state, err := s.States().Put(t.Context(), "k", []byte("v"), api.StateWrite{})
	testutil.Must(t, err)

	var wg sync.WaitGroup
	polls := int64(0)
	poll := func(method, path, body string, wantStatus int, wantPart string) {
		wg.Go(func() {
			status, response, _ := h.send(method, path, strings.NewReader(body))
			if status != wantStatus || !strings.Contains(response, wantPart) {
				t.Errorf("%s %s: got %d %s, want %d with %s", method, path, status, response, wantStatus, wantPart)
			}
		})
		polls++
		testutil.Eventually(t, path+" to wait", func() bool {
			return h.srv.limiter.waiting.Load() == polls && h.srv.limiter.calls.Load() == 0
		})
	}
	const running = `"status":"running"`
	for range 3 {
		poll("POST", "/tasks/lease", `{"agent_id":"a","wait_ms":30000}`, 200, `{"tasks":[]}`)
	}
	poll("GET", "/tasks/"+id+"/result?wait_ms=30000", "", 200, running)
	poll("GET", "/tasks/"+id+"/run?wait_ms=30000", "", 200, running)
	poll("POST", "/tasks/results", `{"task_ids":["`+id+`"],"wait_ms":30000}`, 200, running)
	poll("GET", fmt.Sprintf("/states/k?since=%d&wait_ms=30000", state.Version), "", 304, "")

	for _, path := range []string{"/tasks/" + id + "/events", "/tasks/" + id + "/stream", "/tasks/" + id + "/run/stream", "/events"} {
		events := h.follow(path, "")
		wg.Go(func() {
			if got, err := io.ReadAll(events); err != nil || string(got) != beginOfEvents {
				t.Errorf("GET %s: got %q (%v), want no events", path, got, err)
			}
		})
	}
	testutil.Eventually(t, "the streams to give up their places", func() bool { return h.srv.limiter.calls.Load() == 0 })
	h.ok("GET", "/tasks/"+id+"/result", "", "")

	ctx, cancel := context.WithTimeout(t.Context(), testutil.Timeout)
	defer cancel()
	if err := h.srv.Shutdown(ctx); err != nil {
		t.Error(err)
	}
	wg.Wait()
	if n, m, c := h.srv.limiter.waiting.Load(), h.srv.limiter.streams.open.Load(), h.srv.limiter.calls.Load(); n != 0 || m != 0 || c != 0 {
		t.Errorf("%d requests wait, %d streams are sent, %d are served", n, m, c)
	}
}

// TestKeepAlive checks that a stream without events sends keep-alive messages, and that the stream
// of a task ends when the task does.
func TestKeepAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScheduler(t)
		id := s.addTask(api.NewTask{})
		e := new(eventsAPI).newEventStream(&request{serving: t.Context()}, eventsOf(s.Tasks(), "", id), 0, func() {})
		defer e.stop()

		begun := time.Now()
		for i := range 2 {
			e.await()
			took := time.Since(begun)
			if took != time.Duration(i+1)*keepAlive || string(e.pending) != ": nothing new\n\n" || e.over {
				t.Errorf("after %v: %q, over %v", took, e.pending, e.over)
			}
		}

		testutil.Must(t, testutil.ErrOf(s.Tasks().Cancel(t.Context(), id)))
		e.await()
		if !strings.Contains(string(e.pending), "event: cancelled\n") {
			t.Errorf("got %q, want the task's last event", e.pending)
		}
		e.await()
		if !e.over || len(e.pending) > 0 {
			t.Errorf("got %q, want the end of the stream", e.pending)
		}
	})
}

func TestWaitingIsBounded(t *testing.T) {
	h, _ := startTasks(t, Options{})
	h.srv.limiter.waiting.Add(maxWaiting)
	h.refused(429, "POST", "/tasks/lease", `{"agent_id":"a","wait_ms":1}`,
		"Too many requests: more than 16384 requests wait")
	h.srv.limiter.waiting.Add(-maxWaiting)
	h.srv.limiter.streams.open.Add(maxEventStreams)
	h.refused(429, "GET", "/events", "", "Too many requests: more than 1024 streams of events are being sent")
	h.srv.limiter.streams.open.Add(-maxEventStreams)
	if n := h.srv.limiter.calls.Load(); n != 0 {
		t.Errorf("%d requests are served", n)
	}
}

// beginOfEvents is the comment with which each stream of events begins.
const beginOfEvents = ": these are the events\n\n"

// follow requests the events after an id, and returns the body as soon as the server has sent the
// header. The client leaves when the test ends.
func (h *harness) follow(path, after string) io.Reader {
	h.t.Helper()
	request, err := http.NewRequestWithContext(h.t.Context(), "GET", "http://"+h.addr+path, nil)
	testutil.Must(h.t, err)
	request.Header.Set("Last-Event-ID", after)

	response, err := h.http.Do(request)
	testutil.Must(h.t, err)
	h.t.Cleanup(func() { response.Body.Close() })
	if response.StatusCode != 200 {
		h.t.Fatalf("GET %s: got status %d, want 200", path, response.StatusCode)
	}
	return response.Body
}

// eventID matches the line with the id of an event.
var eventID = regexp.MustCompile(`(?m)^id: (\d+)$`)

func TestEvents(t *testing.T) {
	h, s := startTasks(t, Options{})
	s.addAgent()
	id := s.addTask(api.NewTask{})
	path := "/tasks/" + id.String() + "/events"

	// The stream of a task ends with the task.
	live := h.follow(path, "")
	s.endAttempt(s.leaseTask(), api.TaskCall{Kind: api.CallComplete})
	got, err := io.ReadAll(live)
	testutil.Must(t, err)
	ids := eventID.FindAllStringSubmatch(string(got), -1)
	if len(ids) != 2 {
		t.Fatalf("got %q, want 2 events", got)
	}
	event := func(number, kind, status string) string {
		return "id: " + number + "\nevent: " + kind + "\n" + `data: {"id":` + number + `,"type":"` + kind + `","time":` + nowJSON +
			`,"task_id":"` + id.String() + `","queue":"q","status":"` + status + `","attempt":1,"agent_id":"a"}` + "\n\n"
	}
	leasedID := ids[0][1]
	completedID := ids[1][1]
	leased := event(leasedID, "leased", "running")
	completed := event(completedID, "completed", "completed")
	if want := beginOfEvents + leased + completed; string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}

	whole := func(path, after, want string) {
		t.Helper()
		status, response, header := h.send("GET", path, nil, "Last-Event-ID", after)
		if status != 200 || response != beginOfEvents+want {
			t.Errorf("GET %s after %s: %d %q, want %q", path, after, status, response, want)
		}
		if header.Get("Content-Type") != "text/event-stream" || header.Get("Cache-Control") != "no-store" {
			t.Errorf("GET %s after %s: the headers are %v", path, after, header)
		}
	}
	whole(path, leasedID, completed)
	whole(path, completedID, "") // the stream of a finished task ends at once
	whole(path, "", "")

	h.refusedAs(410, api.CodeEventsCompacted, "GET", path, "", "Last-Event-ID", "1")
	h.refusedAs(404, api.CodeTaskNotFound, "GET", "/tasks/"+taskB+"/events", "")
	h.refusedAs(404, api.CodeQueueNotFound, "GET", "/events?queue=none", "")
	h.refusedAs(400, "", "GET", "/events", "", "Last-Event-ID", "x")

	// The stream of all tasks goes on until the client leaves.
	all := h.follow("/events", leasedID)
	s.addTask(api.NewTask{})
	want := beginOfEvents + completed + "id: "
	if got, err := io.ReadAll(io.LimitReader(all, int64(len(want)))); err != nil || string(got) != want {
		t.Errorf("got %q (%v), want %q", got, err, want)
	}
}

// TestErrorAfterEvents checks that a stream reports an error that comes too late for a status.
func TestErrorAfterEvents(t *testing.T) {
	h, s := startTasks(t, Options{})
	s.events = func(_ context.Context, source api.EventSource, fn func(api.TaskEvent) error) error {
		event := api.TaskEvent{ID: source.After + 1, Type: "started", TaskID: taskID(t, taskA), Queue: source.Queue,
			Status: api.TaskRunning, Attempt: 1}
		if err := fn(event); err != nil {
			return err
		}
		return errors.New("out of luck")
	}
	h.ok("PUT", "/queues/q", "", "true")

	const want = beginOfEvents + "id: 5\nevent: started\n" +
		`data: {"id":5,"type":"started","time":"1970-01-01T00:00:00.000Z","task_id":"` + taskA +
		`","queue":"q","status":"running","attempt":1}` + "\n\nevent: error\n" +
		`data: {"error":"Service internal error: the server's log has the details","http_status":500}` + "\n\n"
	status, got, _ := h.send("GET", "/events?queue=q", nil, "Last-Event-ID", "4")
	if status != 200 || got != want {
		t.Errorf("got %d %q, want %q", status, got, want)
	}
}

func TestParseETag(t *testing.T) {
	f := func(text string, want uint64) {
		t.Helper()
		if got, ok := parseETag(text); ok != (want > 0) || ok && got != want {
			t.Errorf("%s is %d, %v", text, got, ok)
		}
	}
	f(`"1"`, 1)
	f(`W/"18446744073709551615"`, 18446744073709551615)
	for _, bad := range []string{``, `"`, `""`, `1`, `"0"`, `"a"`, `"1", "2"`, `*`, `"-1"`, `"18446744073709551616"`} {
		f(bad, 0)
	}
}
