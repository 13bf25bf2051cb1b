package scheduler

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// TestRerunProgresses has a budget that the checks of a rerun use up. Each round must still stop
// another task, although the tasks that it visits first are stopping already.
func TestRerunProgresses(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 10, "q")

	parent := h.start(api.NewTask{})
	h.record(parent, api.NewStep{Name: "child", Task: &api.NewTask{}})
	h.waitFor(parent, "child")

	child := h.next()
	h.record(child, api.NewStep{Name: "grandchild", Task: &api.NewTask{}})
	h.next()

	h.limit(1)
	rerun := commands.Rerun{TaskCommand: commands.TaskCommand{ID: parent.ID}, Rerun: api.Rerun{Step: "child"}}
	const roundsMax = 3 // one for each task
	for range roundsMax {
		result, err := h.Propose(background, commands.EncodeJSON(commands.CommandRerun, rerun))
		h.must(err)
		h.must(result.Err)

		if _, again := result.Value.(postponed); !again {
			return
		}
	}
	t.Errorf("the rerun is still postponed after %d rounds", roundsMax)
}
