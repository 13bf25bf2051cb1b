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
	submitted, err := tasks.Submit(t.Context(), "q", []api.NewTask{{Payload: value}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tasks.PutState(t.Context(), "k", value, api.StateWrite{}); err != nil {
		t.Fatal(err)
	}
	f := func(tool, arguments, want string) {
		t.Helper()
		if code := h.call(tool, arguments, new(any)); code != want {
			t.Errorf("%s: code %q, want %q", tool, code, want)
		}
	}
	f("list_tasks", `{}`, "overloaded")
	f("get_task", `{"task_id":"`+submitted[0].TaskID.String()+`"}`, "overloaded")
	f("get_state", `{"key":"k"}`, "overloaded")
	f("list_states", `{}`, "")
}
