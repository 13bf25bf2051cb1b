package node

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// TestCorrections hands a task back in each way that the Go client has, and reassigns it.
func TestCorrections(t *testing.T) {
	n, err := Open(Config{DataDir: t.TempDir(), Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	byTCP, c := binaryClient(t, n, nil)
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	agents := []string{"a", "b", "c", "d"}
	for i, id := range agents {
		v := make([]float32, len(agents))
		v[i] = 1
		must(c.Agents().Register(ctx, id, api.AgentConfig{Queues: []string{"q"}, Vectors: [][]float32{v}, LeaseTTLSeconds: 3600}))
	}
	out, err := byTCP.Submit(ctx, "q", api.NewTask{Vector: []float32{8, 6, 4, 3}, MaxAttempts: 1})
	must(err)
	id := out[0].TaskID
	held := func(agent string) api.TaskCall {
		t.Helper()
		tasks, err := n.Scheduler().Tasks().Lease(ctx, api.LeaseRequest{AgentID: agent, WaitMS: api.MaxLeaseWaitMillis})
		must(err)
		if len(tasks) == 0 {
			t.Fatalf("agent %s gets no task", agent)
		}
		return api.TaskCall{Kind: api.CallRelease, ID: id, LeaseID: tasks[0].LeaseID, NotForMe: true}
	}
	must(testutil.ErrOf(c.Tasks().CallOne(ctx, held("a"))))
	_, err = byTCP.Call(ctx, held("b"))
	must(err)
	_, err = c.Tasks().Call(ctx, []api.TaskCall{held("c")})
	must(err)
	held("d")
	task, err := c.Router().Reassign(ctx, id, "b")
	must(err)
	if task.Status != api.TaskQueued || len(task.Attempts) != 4 || task.Attempts[3].Outcome != api.AttemptReassigned {
		t.Fatalf("the reassigned task: %+v", task)
	}
	trades, err := c.Router().Trades(ctx, "q")
	must(err)
	if trades[0].AgentIDs[0] != "b" || trades[0].Waiting != 1 || trades[0].Examples != 1 {
		t.Errorf("the trades: %+v", trades)
	}
	examples, err := c.Router().Examples(ctx, "q", trades[0].ID)
	must(err)
	if len(examples) != 1 || examples[0].Source != api.ExampleReassigned || len(examples[0].NotFor) != 2 {
		t.Errorf("the examples: %+v", examples)
	}
	if examples, err := c.Router().Examples(ctx, "q", trades[1].ID); len(examples) > 0 || err != nil {
		t.Errorf("the examples of another trade: %+v, %v", examples, err)
	}
	if _, err := c.Router().ForgetExamples(ctx, "q", api.ExampleSelector{}); api.KindOf(err) != api.KindInvalid {
		t.Errorf("an empty selector: %v", err)
	}
	if forgotten, err := c.Router().ForgetAllExamples(ctx, "q"); forgotten != 1 || err != nil {
		t.Errorf("forgotten: %d, %v", forgotten, err)
	}
}
