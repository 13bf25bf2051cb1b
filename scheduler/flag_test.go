package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
)

// typeFlag gives tags to tasks by their type.
type typeFlag map[string]string

func (f *typeFlag) Tag(_ api.TaskID, kind string) string { return (*f)[kind] }

func (f *typeFlag) Tags() []string { return slices.Sorted(maps.Values(*f)) }

// fakeFlags has the same flag under all names, and records the attempts.
type fakeFlags struct {
	flag     TagFlag
	attempts []string
}

func (f *fakeFlags) TagFlag(string) TagFlag { return f.flag }

func (f *fakeFlags) Attempted(flag string, capabilities []string, a api.TaskAttempt) {
	f.attempts = append(f.attempts, fmt.Sprint(flag, " ", capabilities, " ", a))
}

// TestTagFlag changes a flag while tasks wait. The tag of a version brings a task to an agent with
// this version, as long as there is one.
func TestTagFlag(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	flags := &fakeFlags{flag: &typeFlag{"a": "v1", "b": "v2"}}
	h.dispatcher.flags = flags
	register := func(version string) {
		h.must(h.s.Agents().Register(background, version, api.AgentConfig{Capacity: 9, Queues: []string{"q"},
			Capabilities: []string{version}, LeaseTTLSeconds: 10}))
	}
	register("v1")
	register("v2")
	h.queue("q", nil)
	f := func(agent string, want ...string) {
		t.Helper()
		h.pass(flagInterval.Milliseconds())
		h.dispatcher.dispatch(true)
		var got []string
		for _, task := range h.lease(agent, 9) {
			got = append(got, task.Type)
			h.must(h.call(api.TaskCall{Kind: api.CallRelease, ID: task.ID, LeaseID: task.LeaseID}).Err)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s may have tasks of the types %q, want %q", agent, got, want)
		}
	}
	for _, kind := range []string{"a", "b", "c"} {
		h.accepted("q", api.NewTask{Type: kind})
	}
	f("v1", "a", "b", "c")
	h.queue("q", func(c *api.QueueConfig) { c.TagFlag = "rollout" })
	f("v1", "a", "c")
	f("v2", "b", "c")
	flags.flag = &typeFlag{"a": "v2", "b": "v2"}
	f("v1", "c")
	f("v2", "a", "b", "c")
	h.now += 11_000
	_, err := h.s.Agents().Heartbeat(background, "v1", api.AgentHeartbeat{})
	h.must(err)
	f("v1", "a", "b", "c") // v2 is offline
	register("v2")
	f("v1", "c")
	flags.flag = nil
	f("v1", "a", "b", "c")
	h.queue("q", nil)
	f("v2", "a", "b", "c")

	h.queue("q", func(c *api.QueueConfig) { c.TagFlag = "rollout" })
	tasks := h.lease("v1", 1)
	h.now += 2_000
	h.must(h.call(api.TaskCall{Kind: api.CallFail, ID: tasks[0].ID, LeaseID: tasks[0].LeaseID, RetryAfterMS: 1,
		Error: api.TaskError{Code: "x"}}).Err)
	h.pass(3_000)
	tasks = h.lease("v2", 9)
	h.now += 4_000
	h.complete(tasks[0])
	want := []string{fmt.Sprint("rollout [v1] ", api.TaskAttempt{Failed: true, Duration: 2 * time.Second}),
		fmt.Sprint("rollout [v2] ", api.TaskAttempt{Duration: 4 * time.Second, Retries: 1})}
	if !slices.Equal(flags.attempts, want) {
		t.Errorf("attempts: %q, want %q", flags.attempts, want)
	}
}

// TestTagFlagWithinVersion: both variants run the same commit, so the version alone does not keep a
// run with its variant.
func TestTagFlagWithinVersion(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	flags := &fakeFlags{flag: &typeFlag{"": "old"}}
	h.dispatcher.flags = flags
	register := func(name, version string) {
		h.must(h.s.Agents().Register(background, name, api.AgentConfig{Queues: []string{"q"}, Capabilities: []string{name}, Version: version}))
	}
	f := func(idle, chosen string) {
		t.Helper()
		h.pass(flagInterval.Milliseconds())
		h.dispatcher.dispatch(true)
		wrong, right := h.lease(idle, 1), h.lease(chosen, 1)
		if len(wrong) != 0 || len(right) != 1 {
			t.Fatalf("%s got %d tasks, and %s got %d", idle, len(wrong), chosen, len(right))
		}
		h.record(right[0], returned("a", "1"))
		h.must(h.under(right[0], api.TaskCall{Kind: api.CallRelease}).Err)
	}
	register("old", "1")
	register("new", "1")
	h.queue("q", func(c *api.QueueConfig) { c.TagFlag = "rollout" })
	h.accepted("q", api.NewTask{})
	f("new", "old")
	f("new", "old")
	register("new", "2")
	flags.flag = &typeFlag{"": "new"}
	f("new", "old")
}
