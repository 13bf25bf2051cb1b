package mcpserver_test

import (
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/server"
)

// TestAnswersAreBounded checks that tools that read are refused if their answer does not fit into
// the memory for answers.
func TestAnswersAreBounded(t *testing.T) {
	s, m, tasks := newServer(t)
	h := remote(t, serve(t, m, s, server.Options{Memory: quota.NewMemory(100_000)}), "", sessionless, nil)
	value := []byte(`"` + strings.Repeat("x", 20_000) + `"`)
	submitted, err := tasks.Tasks().Submit(t.Context(), "q", []api.NewTask{{Payload: value}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tasks.States().Put(t.Context(), "k", value, api.StateWrite{}); err != nil {
		t.Fatal(err)
	}
	f := func(tool, arguments, want string) {
		t.Helper()
		if code := h.call(tool, arguments, new(any)); code != want {
			t.Errorf("%s: code %q, want %q", tool, code, want)
		}
	}
	f("list_tasks", `{}`, "payload_too_large")
	f("get_task", `{"task_id":"`+submitted[0].TaskID.String()+`"}`, "payload_too_large")
	f("get_state", `{"key":"k"}`, "payload_too_large")
	f("list_states", `{}`, "")
}

// TestSubmissionIsNotRefusedAfterwards checks that a full memory does not hide the id of a task
// that was submitted.
func TestSubmissionIsNotRefusedAfterwards(t *testing.T) {
	s, m, tasks := newServer(t)
	h := remote(t, serve(t, m, s, server.Options{Memory: quota.NewMemory(100_000)}), "", sessionless, nil)
	h.ok("register_agent", `{"agent_id":"a","queues":["q"]}`, nil)
	const submission = `{"queue":"q","idempotency_key":"k","wait":true,"wait_ms":1}`
	var out struct {
		TaskID string `json:"task_id"`
		Status string
	}
	h.ok("submit_task", submission, &out)
	h.ok("lease_tasks", `{"agent_id":"a"}`, nil)
	do(t, tasks, out.TaskID, api.TaskCall{Kind: api.CallComplete, Result: []byte(`"` + strings.Repeat("x", 20_000) + `"`)})

	h.ok("submit_task", submission, &out)
	if out.Status != "completed" {
		t.Errorf("got status %q, want completed", out.Status)
	}
}
