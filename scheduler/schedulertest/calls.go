package schedulertest

import (
	"encoding/json"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/scheduler"
)

// Submit submits one task, and fails the test if it is refused.
func Submit(t testing.TB, s *scheduler.Scheduler, queue string, n api.NewTask) api.Submitted {
	t.Helper()
	out, err := s.Tasks().Submit(t.Context(), queue, []api.NewTask{n})
	testutil.Must(t, err)
	testutil.Must(t, out[0].Err)
	return out[0]
}

// Register registers an agent. Unless c names queues, it serves the queue "q".
func Register(t testing.TB, s *scheduler.Scheduler, id string, c api.AgentConfig) {
	t.Helper()
	if c.Queues == nil {
		c.Queues = []string{"q"}
	}
	testutil.Must(t, s.Agents().Register(t.Context(), id, c))
}

// Lease leases up to n tasks, and waits for the first for so many milliseconds.
func Lease(t testing.TB, s *scheduler.Scheduler, agent string, n int, wait int64) []api.Task {
	t.Helper()
	tasks, err := s.Tasks().Lease(t.Context(), api.LeaseRequest{AgentID: agent, MaxTasks: n, WaitMS: wait})
	testutil.Must(t, err)
	return tasks
}

// Call makes one call about a leased task. A refusal is in the outcome.
func Call(t testing.TB, s *scheduler.Scheduler, c api.TaskCall) api.CallOutcome {
	t.Helper()
	out, err := s.Tasks().Call(t.Context(), []api.TaskCall{c})
	testutil.Must(t, err)
	return out[0]
}

// Complete completes a leased task with a result in JSON.
func Complete(t testing.TB, s *scheduler.Scheduler, task api.Task, result string) {
	t.Helper()
	testutil.Must(t, Call(t, s, api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID, Result: json.RawMessage(result)}).Err)
}
