package replay

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// namedStepsMax is how many unreached steps a finding names.
const namedStepsMax = 10

// Verdict says what the program would do with a task.
type Verdict string

// The verdicts, the most serious first.
const (
	Repeats    Verdict = "repeats"     // a new step may repeat a finished one
	Parked     Verdict = "parked"      // the worker would park the task
	OtherInput Verdict = "other-input" // a finished step would return its result for another input
	Fails      Verdict = "fails"       // the function fails before it gets to where the task is
	NoFunction Verdict = "no-function" // no worker of the program can do the task
	Unreached  Verdict = "unreached"   // a finished step was not reached, so later code may repeat it
	Unchecked  Verdict = "unchecked"   // the replay has shown nothing

	FailsLater Verdict = "fails-later" // the function fails beyond its stored steps, as the old code may
	Partial    Verdict = "partial"     // inner steps, waits or the rest of a fan-out were not replayed
	GoesOn     Verdict = "goes-on"
)

// Verdicts has all verdicts, in the order above.
var Verdicts = []Verdict{Repeats, Parked, OtherInput, Fails, NoFunction, Unreached, Unchecked, FailsLater, Partial, GoesOn}

// Blocks reports whether the verdict speaks against a deployment.
func (v Verdict) Blocks() bool { return v != FailsLater && v != Partial && v != GoesOn }

// Finding is the verdict about one task.
type Finding struct {
	TaskID   api.TaskID     `json:"task_id"`
	Function string         `json:"function,omitempty"`
	Status   api.TaskStatus `json:"status"`
	Verdict  Verdict        `json:"verdict"`
	Step     string         `json:"step,omitempty"` // that the verdict is about
	Reason   string         `json:"reason,omitempty"`
}

func newFinding(task listed, v Verdict, step, format string, args ...any) Finding {
	return Finding{TaskID: task.id, Function: task.function, Status: task.status, Verdict: v, Step: step,
		Reason: fmt.Sprintf(format, args...)}
}

func noFunction(task listed) Finding {
	wanted := fmt.Sprintf("has the function %q", task.function)
	if task.function == "" {
		wanted = "takes tasks without a type"
	}
	if len(task.tags) > 0 {
		wanted += fmt.Sprintf(" and has the tags %q", task.tags)
	}
	return newFinding(task, NoFunction, "", "no worker of the program %s", wanted)
}

// judge returns the finding for a run that has ended. It prefers a verdict that blocks and is not
// allowed, so that allowing one verdict does not hide another.
func judge(t *trial, allowed ...Verdict) Finding {
	switch end := &t.end; {
	case end.Park:
		return newFinding(t.listed, Parked, end.Error.Step, "%s", end.Error.Message)
	case end.NotForMe:
		return newFinding(t.listed, NoFunction, "", "the function hands the task back")
	case end.Error.Code == api.ErrorTimeout:
		return newFinding(t.listed, Unchecked, "", "%s", describe(&end.Error))
	case t.trace == nil:
		reason := "the worker has not said which steps it has reached"
		if end.Error.Code != "" {
			reason = describe(&end.Error)
		}
		return newFinding(t.listed, Unchecked, "", "%s", reason)
	}

	r := newRun(t)
	var findings []Finding
	for _, check := range []func() (Finding, bool){r.repetition, r.otherInput, r.failure, r.leftBehind, r.rest} {
		if finding, found := check(); found {
			findings = append(findings, finding)
		}
	}

	for _, finding := range findings {
		if finding.Verdict.Blocks() && !slices.Contains(allowed, finding.Verdict) {
			return finding
		}
	}
	if len(findings) > 0 {
		return findings[0]
	}
	return newFinding(t.listed, GoesOn, "", "")
}

func describe(e *api.TaskError) string { return e.Code + ": " + e.Message }

// run compares a run of a function with the stored steps. No step's function has run, so the run
// can have reached only steps that are within no other.
type run struct {
	*trial
	stored    map[string]*api.Step
	unreached []*api.Step    // by number
	furthest  int            // the highest number of a step that was reached
	lastGroup string         // of parallel steps, to which the last step belongs; empty: none
	inner     map[string]int // how many steps are done within each step
}

func newRun(t *trial) *run {
	reached := make(map[string]bool, len(t.trace.Reached))
	for _, name := range t.trace.Reached {
		reached[name] = true
	}

	r := &run{trial: t, stored: make(map[string]*api.Step, len(t.steps)), inner: map[string]int{}}
	for i := range t.steps {
		step := &t.steps[i]
		r.stored[step.Name] = step
		if step.Within != "" {
			r.countInner(step)
			continue
		}

		r.lastGroup = step.Beside
		if reached[step.Name] {
			r.furthest = step.Number
		} else if step.Status != api.StepCancelled {
			r.unreached = append(r.unreached, step)
		}
	}
	return r
}

// countInner counts an inner step that is done for the outermost step around it.
func (r *run) countInner(step *api.Step) {
	if !isDone(step) {
		return
	}
	outer := step
	for range r.steps { // a bound, because the names come from workers
		next := r.stored[outer.Within]
		if next == nil {
			break
		}
		outer = next
	}
	r.inner[outer.Name]++
}

// isDone reports whether a step has ended, or has submitted a child.
func isDone(step *api.Step) bool { return step.Status.Ended() || step.Kind == api.StepTask }

// hasPaid reports whether a step has had effects that a new step could repeat.
func (r *run) hasPaid(step *api.Step) bool {
	return !isWait(step.Kind) && (isDone(step) || r.inner[step.Name] > 0)
}

func isWait(kind api.StepKind) bool { return kind != api.StepFunction && kind != api.StepTask }

// unreachedAfter returns the unreached steps with higher numbers than the given one.
func (r *run) unreachedAfter(number int) []*api.Step {
	first, _ := slices.BinarySearchFunc(r.unreached, number+1, func(s *api.Step, n int) int { return cmp.Compare(s.Number, n) })
	return r.unreached[first:]
}

// placeOf returns the number of the last step whose outcome the function had before it began a
// step. The code has gone on without the unreached steps up to there; leftBehind reports those.
func (r *run) placeOf(n *api.NewStep) int {
	if after := r.stored[n.After]; after != nil {
		return after.Number
	}
	return 0
}

// repetition finds a new step that may be a stored one under another name. Nobody can tell that
// from a step that was added before the stored one, except for the code's author.
func (r *run) repetition() (Finding, bool) {
	for i := range r.begun {
		n := &r.begun[i]
		ahead := r.unreachedAfter(r.placeOf(n))
		if r.stored[n.Name] != nil || len(ahead) == 0 || slices.Contains(r.trace.DeclaredNew, n.Name) {
			continue
		}

		if isWait(n.Kind()) { // it costs nothing, unless it starts the same wait again
			if ahead[0].Kind == n.Kind() {
				return newFinding(r.listed, Repeats, n.Name, "the %s %q would begin anew in the place of %q",
					n.Kind(), n.Name, ahead[0].Name), true
			}
			continue
		}
		mayBeSame := func(step *api.Step) bool { return r.hasPaid(step) && !r.isPeer(n, step) }
		if paid := slices.IndexFunc(ahead, mayBeSame); paid >= 0 {
			return newFinding(r.listed, Repeats, n.Name,
				"%q would begin, but the stored %q is not reached: declare it as renamed, "+
					"or as new and check the later steps yourself",
				n.Name, ahead[paid].Name), true
		}
	}
	return Finding{}, false
}

// isPeer reports whether a new step is further work of a fan-out that the task has not left yet.
// Threads take the permits of a pool in any order, so it may come before the stored steps.
// The worker itself parks the task if both steps also have the same input.
func (r *run) isPeer(n *api.NewStep, step *api.Step) bool {
	function, _, _ := strings.Cut(n.Signature, ".")
	inFanOut := r.lastGroup != "" && cmp.Or(step.Beside, step.Name) == r.lastGroup
	return inFanOut && function != "" && strings.HasPrefix(step.Signature, function+".")
}

func (r *run) otherInput() (Finding, bool) {
	if len(r.trace.OtherInput) == 0 {
		return Finding{}, false
	}
	name := r.trace.OtherInput[0]
	return newFinding(r.listed, OtherInput, name, "%q gets another input, but would return the result for its old one", name), true
}

// failure judges an error of the function. Only a failure that comes before the place where the
// task is now can be blamed on the code: the old code may fail later, too.
func (r *run) failure() (Finding, bool) {
	failure := &r.end.Error
	if failure.Code == "" || r.task.Undoing && failure.Code == api.ErrorCancelled {
		return Finding{}, false
	}

	isEarly := len(r.unreachedAfter(r.furthest)) > 0 || r.waits()
	verdict, reason := FailsLater, describe(failure)
	switch {
	case r.refused != "" && isEarly:
		verdict, reason = Unchecked, fmt.Sprintf("it fails after the write %s was refused: %s", r.refused, reason)
	case r.refused != "":
		verdict, reason = Partial, fmt.Sprintf("it fails beyond its steps, after the write %s was refused: %s", r.refused, reason)
	case isEarly:
		verdict = Fails
	}
	return newFinding(r.listed, verdict, failure.Step, "%s", reason), true
}

// waits reports whether the last real run has ended with a wait that is still open.
func (r *run) waits() bool {
	isOpen := func(step api.Step) bool { return step.Status == api.StepWaiting }
	switch r.status {
	case api.TaskBlocked, api.TaskInputRequired:
		return slices.ContainsFunc(r.steps, isOpen)
	case api.TaskScheduled: // or else it waits for a retry of the task
		return r.task.Error == nil && slices.ContainsFunc(r.steps, isOpen)
	}
	return false
}

// leftBehind finds finished steps that the run has not reached. The code may have removed them. It
// may also repeat them under other names beyond the place where the replay stops.
func (r *run) leftBehind() (Finding, bool) {
	if r.endsTask() {
		return Finding{}, false
	}

	var names []string
	for _, step := range r.unreached {
		if r.hasPaid(step) && !r.waitsForPermit(step) {
			names = append(names, step.Name)
		}
	}
	if len(names) == 0 {
		return Finding{}, false
	}

	named := fmt.Sprintf("%q", names[:min(len(names), namedStepsMax)])
	if more := len(names) - namedStepsMax; more > 0 {
		named += fmt.Sprintf(" and %d more", more)
	}
	return newFinding(r.listed, Unreached, names[0], "the replay stops%s without the finished steps %s: "+
		"check that no later step repeats them under another name", r.stop(), named), true
}

// endsTask reports whether the task would complete without a further step or a follow-up task.
func (r *run) endsTask() bool {
	return r.end.Kind == api.CallComplete && len(r.begun) == 0 && len(r.end.Effects.Tasks) == 0
}

// waitsForPermit reports whether a peer may have kept the run from a stored step; see isPeer.
func (r *run) waitsForPermit(step *api.Step) bool {
	for i := range r.begun {
		if n := &r.begun[i]; r.isPeer(n, step) && !slices.Contains(r.trace.DeclaredNew, n.Name) {
			return true
		}
	}
	return false
}

// stop returns the words for the step at which the run has stopped, or "" if there is none.
func (r *run) stop() string {
	if len(r.end.WaitFor) == 0 {
		return ""
	}
	return fmt.Sprintf(" at %q", slices.Min(r.end.WaitFor))
}

// rest finds stored steps that the run could not reach without beginning a step.
func (r *run) rest() (Finding, bool) {
	for i := range r.begun {
		n := &r.begun[i]
		if r.inner[n.Name] > 0 {
			return newFinding(r.listed, Partial, n.Name, "the steps within %q were not replayed, because its function would run", n.Name), true
		}
		if ahead := r.unreachedAfter(r.placeOf(n)); len(ahead) > 0 && len(r.end.WaitFor) > 0 {
			return newFinding(r.listed, Partial, n.Name, "%q was not replayed, because %q comes first", ahead[0].Name, n.Name), true
		}
	}
	return Finding{}, false
}
