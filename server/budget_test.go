package server

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/testutil"
)

// TestAnswersAboutTasksAndStatesAreBounded fills the budget step by step, as slow readers do.
func TestAnswersAboutTasksAndStatesAreBounded(t *testing.T) {
	const size, budget = 300_000, 7 * 300_000
	h, f := startTasks(t, Options{Memory: quota.NewMemory(budget)})
	value := strings.Repeat("x", size)
	f.addAgent()
	done := f.addTask(api.NewTask{}).String()
	f.endAttempt(f.leaseTask(), api.TaskCall{Kind: api.CallComplete, Result: []byte(`"` + value + `"`)})
	queued := f.addTask(api.NewTask{Payload: []byte(`"` + value + `"`)}).String()
	for _, key := range []string{"a", "b"} {
		if _, err := f.States().Put(t.Context(), key, []byte(value), api.StateWrite{}); err != nil {
			t.Fatal(err)
		}
	}
	check := func(free int, method, path, body string, want int, part string) {
		t.Helper()
		h.srv.options.Memory.Overdraw(quota.Owner, budget-free)
		status, response, _ := h.send(method, path+"?timeout=1", strings.NewReader(body))
		if status != want || !strings.Contains(response, part) {
			t.Errorf("%s with %d bytes free: %d %.200s", path, free, status, response)
		}
		h.srv.options.Memory.Return(quota.Owner, budget-free)
		testutil.Eventually(t, "the memory to be given back", func() bool { return h.srv.options.Memory.Used() == 0 })
	}
	check(budget, "POST", "/states/read", `{"keys":["a","none","b"]}`, 200, `"next_after":"none"`)
	check(size, "POST", "/states/read", `{"keys":["a"]}`, 429, "")
	check(size-1, "GET", "/states/a", "", 429, "")
	check(size, "GET", "/states/a", "", 200, value)
	check(2*size, "GET", "/tasks/"+queued, "", 429, "")
	check(3*size, "GET", "/tasks/"+queued, "", 200, value)
	check(2*size, "GET", "/tasks/"+done+"/result", "", 429, "")
	check(3*size, "GET", "/tasks/"+done+"/result", "", 200, value)
	submission := `{"payload":"` + value + `"}`
	check(size, "POST", "/queues/q/tasks", submission, 429, "")
	check(2*size, "POST", "/queues/q/tasks", submission, 200, "")
}

// TestChangesAreNotRefusedAfterwards checks the routes whose responses may carry leases.
func TestChangesAreNotRefusedAfterwards(t *testing.T) {
	for _, rt := range routes {
		if (strings.HasSuffix(rt.path, "/lease") || strings.HasSuffix(rt.path, "/mcp")) && rt.refusable() {
			t.Errorf("%s %s", rt.method, rt.path)
		}
	}
}

func TestDecodedBodiesAreBounded(t *testing.T) {
	const budget = 1 << 20
	h := withPoints(t, Options{Memory: quota.NewMemory(budget)})
	f := func(ids, want int, part string) {
		t.Helper()
		body := `{"filter":{"must":[{"has_id":[` + strings.Repeat("1,", ids) + `1]}]}}`
		if status, response, _ := h.send("POST", countPath+"?timeout=1", strings.NewReader(body)); status != want || !strings.Contains(response, part) {
			t.Errorf("%d ids: %d %s", ids, status, response)
		}
	}
	f(20_000, 413, "when decoded, at most 2097152 are accepted")
	f(10_000, 200, "count")
	h.srv.options.Memory.Overdraw(quota.Owner, budget/2)
	f(10_000, 200, "count") // beside the budget

	other := h.srv.options.Memory.Hold(quota.Owner, false)
	testutil.Must(t, errors.Join(other.TryTake(1), other.Take(t.Context(), budget)))
	f(10_000, 429, "another such request is running")
	f(1000, 200, "count")
	other.Release()
	h.srv.options.Memory.Return(quota.Owner, budget/2)
	testutil.Eventually(t, "the memory to be given back", func() bool { return h.srv.options.Memory.Used() == 0 })
}

func TestSmallRequestsAreServedWhenMemoryIsFull(t *testing.T) {
	h := withPoints(t, Options{})
	h.srv.options.Memory.Overdraw(quota.Owner, quota.DefaultMemoryBytes)
	h.ok("POST", countPath, "{}", `{"count":3}`)
}

func TestDecodedMCPMessagesAreBounded(t *testing.T) {
	h := withPoints(t, Options{Memory: quota.NewMemory(1 << 20),
		MCP: func(w http.ResponseWriter, _ *http.Request, _ auth.Caller, _ Scheduler) { w.WriteHeader(202) }})
	for objects, want := range map[int]int{1000: 202, 10_000: 413} {
		body := `{"jsonrpc":"2.0","method":"a","params":{"a":[` + strings.Repeat("{},", objects) + "{}]}}"
		if status, response, _ := h.send("POST", mcpPath, strings.NewReader(body)); status != want {
			t.Errorf("%d objects: %d %s", objects, status, response)
		}
	}
}
