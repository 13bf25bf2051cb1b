package testkit

import (
	"fmt"
	"slices"
	"sync"

	"github.com/vectord/vectord/api"
)

// crasher watches the calls about the tasks of one run, and crashes one attempt.
//
// A point is a moment at which a crash is possible: a step has got its outcome, a wait has begun,
// or a function has returned. Its name is the same in each run, so it does not matter in which
// order branches and children reach their points.
//
// A crash stores what the agent has reported, releases the task, and tells the agent that it has
// lost the lease. It waits until no other step of the task runs. Such a step would run again, which
// is no fault of the function.
type crasher struct {
	mu       sync.Mutex // guards the fields below, and is held during each call
	wanted   []string   // the points at which it may crash
	tasks    map[api.TaskID]*watched
	passed   []string // all points so far
	crash    string   // the point of the crash; empty: there was none yet
	covered  []string // the wanted points that the crash has followed
	problems []api.CrashProblem
}

// watched is a task of the run.
type watched struct {
	of      string // how the names of its points end; empty for the first task
	lease   api.LeaseID
	running map[string]bool // the steps that the agent may be running under that lease
	owed    []string        // wanted points that it has passed while other steps ran
	refused *api.TaskCall   // the completion that the crash has replaced
}

// call implements scheduler.Interceptor.
func (c *crasher) call(call api.TaskCall, apply func(api.TaskCall) api.CallOutcome) api.CallOutcome {
	c.mu.Lock()
	defer c.mu.Unlock()

	t := c.tasks[call.ID]
	switch {
	case t == nil:
		return apply(call)
	case call.Kind == api.CallHeartbeat:
		return c.heartbeat(t, call, apply)
	case call.Kind == api.CallComplete, call.Kind == api.CallFail && call.Final:
		return c.end(t, call, apply)
	}
	return apply(call)
}

func (c *crasher) heartbeat(t *watched, call api.TaskCall, apply func(api.TaskCall) api.CallOutcome) api.CallOutcome {
	out := apply(call)
	if out.Err != nil || len(call.Steps) == 0 {
		return out
	}
	if t.lease != call.LeaseID {
		t.lease, t.running = call.LeaseID, map[string]bool{}
	}

	var beginning []string // these begin only when the agent has the response
	children := out.Tasks
	for i := range call.Steps {
		step := &call.Steps[i]
		_, waits := out.RetryInMS[step.Name]
		delete(t.running, step.Within) // a function with inner steps must bear a replay

		if step.Task != nil {
			c.watch(children[0], fmt.Sprintf(" of the child %q%s", step.Name, t.of))
			children = children[1:]
		}
		switch {
		case step.Running && !waits:
			beginning = append(beginning, step.Name)
		case waits:
			delete(t.running, step.Name)
		default:
			delete(t.running, step.Name)
			c.pass(t, fmt.Sprintf("after the step %q%s", step.Name, t.of))
		}
	}

	if len(t.running) == 0 && !out.CancelRequested && c.crashes(t, call, apply) {
		return crashed(call)
	}
	for _, name := range beginning {
		t.running[name] = true
	}
	return out
}

// end handles the last call of a task. A crash replaces it, so the whole function runs again.
func (c *crasher) end(t *watched, call api.TaskCall, apply func(api.TaskCall) api.CallOutcome) api.CallOutcome {
	c.pass(t, "at the end"+t.of)
	if c.crashes(t, call, apply) {
		t.refused = &api.TaskCall{Kind: call.Kind, Result: slices.Clone(call.Result)}
		return crashed(call)
	}

	out := apply(call)
	if out.Err != nil || out.Repeated {
		return out
	}
	for i, id := range out.Tasks {
		c.watch(id, fmt.Sprintf(" of the follow-up task %d%s", i+1, t.of))
	}

	// Both results come from the same steps, so they must be equal even if the steps are random.
	if first := t.refused; first != nil && first.Kind == call.Kind {
		if d := differ(first.Result, first.Result, call.Result); d != "" {
			c.problems = append(c.problems, api.CrashProblem{Kind: api.CrashResultDiffers,
				Message: "the same steps give another result: " + d + ". Get random values and the time from a step, " +
					"and let a step return what it changes"})
		}
	}
	return out
}

func (c *crasher) watch(id api.TaskID, of string) {
	if c.tasks[id] == nil {
		c.tasks[id] = &watched{of: of}
	}
}

// pass notes that a task has reached a point.
func (c *crasher) pass(t *watched, point string) {
	if slices.Contains(c.passed, point) {
		return
	}

	c.passed = append(c.passed, point)
	if slices.Contains(c.wanted, point) {
		t.owed = append(t.owed, point)
	}
}

// crashes takes the task from its agent if a crash is due, and reports whether it has done so.
func (c *crasher) crashes(t *watched, call api.TaskCall, apply func(api.TaskCall) api.CallOutcome) bool {
	if c.crash != "" || len(t.owed) == 0 {
		return false
	}
	if out := apply(api.TaskCall{Kind: api.CallRelease, ID: call.ID, LeaseID: call.LeaseID}); out.Err != nil {
		return false
	}

	c.crash, c.covered = t.owed[len(t.owed)-1], t.owed
	return true
}

func crashed(call api.TaskCall) api.CallOutcome {
	return api.CallOutcome{Err: api.Refuse(api.KindConflict, api.CodeLeaseLost, "a crash test has taken task %s away", call.ID)}
}
