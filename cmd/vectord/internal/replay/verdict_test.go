package replay

import (
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/replaying"
)

// TestVerdicts has the runs that real workers cannot be made to have; see also test/workers.
//
// A stored step is "NAME KIND STATUS [OUTER]", and a step that begins is "NAME KIND [AFTER]".
// The code declares the step "new" as new.
func TestVerdicts(t *testing.T) {
	f := func(status api.TaskStatus, stored, reached, begun, failure string, want Verdict) {
		t.Helper()
		run := &trial{listed: listed{status: status}, trace: &replaying.Trace{Reached: strings.Fields(reached)}}
		for i, fields := range entries(stored, 4) {
			run.steps = append(run.steps, api.Step{Number: i + 1, Name: fields[0], Kind: api.StepKind(fields[1]),
				Status: api.StepStatus(fields[2]), Within: fields[3]})
		}
		for _, fields := range entries(begun, 3) {
			n := api.NewStep{Name: fields[0]}
			n.After = fields[2]
			switch api.StepKind(fields[1]) {
			case api.StepSleep:
				n.SleepMS = 1
			case api.StepTask:
				n.Task = &api.NewTask{}
			}
			run.begun, run.end.WaitFor = append(run.begun, n), append(run.end.WaitFor, n.Name)
		}
		run.end.Error.Code, run.trace.DeclaredNew = failure, []string{"new"}

		if got := judge(run); got.Verdict != want {
			t.Errorf("got %s (%s), want %s", got.Verdict, got.Reason, want)
		}
	}
	const queued, running, asks = api.TaskQueued, api.TaskRunning, api.TaskInputRequired

	// The server has not heard of c yet, or c is b under a new name.
	f(running, "a function completed, b function completed", "a b", "c function", "", GoesOn)
	f(running, "a function completed, b function completed", "a", "c function", "", Repeats)
	f(running, "a task waiting", "a", "b task", "", GoesOn)
	f(running, "a task waiting", "", "b task", "", Repeats)
	f(queued, "a function failed", "", "b function", "", Repeats)

	// The code has removed a, or has moved it behind b under another name.
	f(asks, "a function completed, b question waiting", "b", "", "", Unreached)
	f(asks, "a task waiting, b question waiting", "b", "", "", Unreached)
	f(queued, "a function completed, b question completed", "b", "c function b", "", Unreached)
	f(queued, "a function completed, b question completed", "b", "", "Denied", Unreached)

	// The replay cannot get past a step that is declared as new, has not ended, or waits.
	f(asks, "a function completed, b question waiting", "", "new function", "", Unreached)
	f(running, "a function completed, b function running", "b", "b function", "", Unreached)
	f(queued, "a function completed, b sleep waiting", "", "c sleep", "", Unreached)

	// The unreached step has paid nothing.
	f(asks, "a sleep completed, b question waiting", "b", "", "", GoesOn)
	f(asks, "a function completed, b question waiting", "a", "new function a", "", Partial)
	f(running, "a function running", "", "b function", "", Partial)
	f(asks, "a question waiting", "", "b function", "", Partial)
	f(queued, "a sleep cancelled", "", "b sleep", "", GoesOn)

	f(asks, "a function running, a/x function running a, a/x/y function completed a/x", "a", "a function", "", Partial)
	f(asks, "a function running, a/x function running a, a/x/y function completed a/x", "", "b function", "", Repeats)

	f(queued, "a sleep completed, b function completed", "", "c sleep", "", Repeats)

	f(queued, "a function completed, b question completed", "a", "", "KeyError", Fails)
	f(queued, "a function completed, b question completed", "a b", "", "Denied", FailsLater)
	f(asks, "a function completed, b question waiting", "a b", "", "KeyError", Fails)
	f(queued, "a function completed", "a", "", api.ErrorTimeout, Unchecked)
}

func TestUnreachedSteps(t *testing.T) {
	f := func(end api.TaskCall, otherInput []string, allowed []Verdict, want Verdict, wantReason string) {
		t.Helper()
		run := &trial{end: end, trace: &replaying.Trace{Reached: []string{"mail"}, OtherInput: otherInput}}
		for i, name := range []string{"charge", "mail", "fee"} {
			run.steps = append(run.steps, api.Step{Number: i + 1, Name: name, Kind: api.StepFunction, Status: api.StepCompleted})
		}
		if got := judge(run, allowed...); got.Verdict != want || !strings.Contains(got.Reason, wantReason) {
			t.Errorf("got %s (%s), want %s (%s)", got.Verdict, got.Reason, want, wantReason)
		}
	}
	waits := api.TaskCall{Kind: api.CallRelease, WaitFor: []string{"review"}}
	followUp := api.Effects{Tasks: map[string][]api.NewTask{"payments": {{}}}}

	f(waits, nil, nil, Unreached, `stops at "review" without the finished steps ["charge" "fee"]`)
	f(api.TaskCall{Kind: api.CallComplete}, nil, nil, GoesOn, "")
	f(api.TaskCall{Kind: api.CallComplete, Effects: followUp}, nil, nil, Unreached, "")

	// An allowed verdict hides no other.
	f(waits, []string{"mail"}, []Verdict{OtherInput}, Unreached, "")
	f(waits, []string{"mail"}, []Verdict{Unreached}, OtherInput, "")
}

func TestRedriveRetriesUnhandledSteps(t *testing.T) {
	f := func(kind api.StepKind, handledBy int, want api.StepStatus) {
		t.Helper()
		run := &trial{steps: []api.Step{{Number: 1, Kind: kind, Status: api.StepFailed, HandledBy: handledBy}}}
		run.redrive()

		var got api.StepStatus // empty: the step is forgotten
		if len(run.steps) > 0 {
			got = run.steps[0].Status
		}
		if got != want {
			t.Errorf("got the status %q, want %q", got, want)
		}
	}
	f(api.StepFunction, 0, api.StepWaiting)
	f(api.StepTask, 0, api.StepWaiting)
	f(api.StepQuestion, 0, "")
	f(api.StepFunction, 2, api.StepFailed)
	f(api.StepQuestion, 2, api.StepFailed)
}

func TestRedriveGoesOnUndoing(t *testing.T) {
	f := func(deadline, startedAt api.Timestamp, want bool) {
		t.Helper()
		run := &trial{steps: []api.Step{{StartedAt: startedAt}}}
		run.task.Deadline = deadline
		run.redrive()
		if run.task.Undoing != want || run.task.Deadline != 0 {
			t.Errorf("got undoing %t and the deadline %d, want %t and none", run.task.Undoing, run.task.Deadline, want)
		}
	}
	f(0, 5, false)
	f(9, 5, false)
	f(9, 10, true)
}

// entries splits a list at its commas, and each entry into the given number of fields.
func entries(list string, fields int) (all [][]string) {
	for entry := range strings.SplitSeq(list, ",") {
		if words := strings.Fields(entry); len(words) > 0 {
			all = append(all, slices.Concat(words, make([]string, fields-len(words))))
		}
	}
	return all
}

func TestPeerInFanOutRepeatsNothing(t *testing.T) {
	f := func(signature string, later []api.Step, want Verdict) {
		t.Helper()
		steps := []api.Step{{Number: 1, Name: "a"}, {Number: 2, Name: "b"}}
		steps[0].Signature, steps[1].Signature, steps[1].Beside = "pay.1", "pay.2", "a"
		for i := range steps {
			steps[i].Kind, steps[i].Status = api.StepFunction, api.StepCompleted
		}
		n := api.NewStep{Name: "c"}
		n.Signature = signature

		run := &trial{steps: append(steps, later...), begun: []api.NewStep{n}, trace: &replaying.Trace{Reached: []string{"a"}},
			end: api.TaskCall{WaitFor: []string{"c"}}}
		if got := judge(run); got.Verdict != want {
			t.Errorf("got %s (%s), want %s", got.Verdict, got.Reason, want)
		}
	}
	f("pay.3", nil, Partial)
	f("ship.3", nil, Repeats)
	f("pay.3", []api.Step{{Number: 3, Name: "approval", Kind: api.StepQuestion}}, Repeats)
}

func TestRunWithoutTraceIsUnchecked(t *testing.T) {
	if got := judge(&trial{end: api.TaskCall{Kind: api.CallComplete}}); got.Verdict != Unchecked {
		t.Errorf("got %s, want %s", got.Verdict, Unchecked)
	}
}
