package worker

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// rankOfNew is the rank of the outcomes of this run, which follow all stored ones.
const rankOfNew = math.MaxInt

// history says in which order earlier runs have met the stored steps, and which of them this run
// has reached. The mutex of its task guards it.
type history struct {
	version string // of the worker
	steps   map[string]*pastStep
	ended   pastSteps             // by rank
	groups  map[string]*pastSteps // by the name of the first step; sorted by began
	alike   map[string]*alikeSteps
	own     pastSteps // finished steps of the worker's version

	hasStrayed  bool // the function has left out a step that came before another one
	hasUnsigned bool // a finished step has only a stand-in for its signature

	// peers is nil until a replay has missed a step of the worker's own version. From then on, the
	// function may have taken another way. It holds the functions of the missed steps, and of all
	// stored steps that were reached afterwards.
	peers map[string]bool
}

type pastStep struct {
	*api.Step
	rank    int // of its outcome, from 1; 0: it has not ended
	began   int // the rank of the outcome that the function had got last; 0: none
	reached bool
}

// pastSteps is a list that drops reached steps from its front.
type pastSteps []*pastStep

// firstUnreached returns nil if this run has reached all of the steps.
func (p *pastSteps) firstUnreached() *pastStep {
	for len(*p) > 0 && (*p)[0].reached {
		*p = (*p)[1:]
	}
	if len(*p) == 0 {
		return nil
	}
	return (*p)[0]
}

// alikeSteps are the finished steps with one signature.
type alikeSteps struct {
	suspects  pastSteps // may have been renamed
	shared    bool      // this run has reached one, so the function serves several steps
	displaced *pastStep // this run has reached it with another input
}

func newHistory(stored map[string]*api.Step, version string) history {
	h := history{version: version, steps: make(map[string]*pastStep, len(stored)),
		groups: map[string]*pastSteps{}, alike: map[string]*alikeSteps{}}
	all := make(pastSteps, 0, len(stored))
	for name, step := range stored {
		h.steps[name] = &pastStep{Step: step}
		if step.Within == "" { // another library has stored the others, and no Go function reaches them
			all = append(all, h.steps[name])
		}
	}
	slices.SortFunc(all, func(a, b *pastStep) int {
		return cmp.Or(cmp.Compare(a.Order, b.Order), cmp.Compare(a.EndedAt, b.EndedAt), a.Number-b.Number)
	})

	for _, step := range all {
		if step.Status.Ended() {
			h.ended = append(h.ended, step)
			step.rank = len(h.ended)
		}
		if isFinished(step.Step) {
			h.addFinished(step)
		}
		if step.Beside != "" && h.groups[step.Beside] == nil {
			h.groups[step.Beside] = new(pastSteps)
		}
	}

	for _, step := range all {
		h.addToGroup(step)
	}
	for _, group := range h.groups {
		slices.SortStableFunc(*group, func(a, b *pastStep) int { return a.began - b.began })
	}
	return h
}

// isFinished reports whether a step has had an effect that a new step could repeat.
func isFinished(step *api.Step) bool {
	return step.Kind == api.StepTask || step.Kind == api.StepFunction && step.Status.Ended()
}

func (h *history) addFinished(step *pastStep) {
	alike := h.alike[step.Signature]
	if alike == nil {
		alike = new(alikeSteps)
		h.alike[step.Signature] = alike
	}
	h.hasUnsigned = h.hasUnsigned || signature(step.Signature).isStandIn()
	if step.Version == h.version {
		h.own = append(h.own, step)
	}
	// Without an input, the steps of a loop look alike. Only new code can have renamed one.
	if step.Version != h.version || signature(step.Signature).input() != "" {
		alike.suspects = append(alike.suspects, step)
	}
}

// addToGroup makes the later outcomes of a step's group wait for that step.
func (h *history) addToGroup(step *pastStep) {
	group := h.groupOf(step)
	if group == nil || isUnnamedQuestion(step.Step) {
		return
	}
	if step.After != "" {
		after := h.steps[step.After]
		if after == nil || after.rank == 0 { // a rerun has forgotten that outcome
			return
		}
		step.began = after.rank
	}
	*group = append(*group, step)
}

// isUnnamedQuestion reports whether a later run may ask something else in the place of a step.
func isUnnamedQuestion(step *api.Step) bool {
	return step.Kind == api.StepQuestion && strings.HasPrefix(step.Name, askPrefix)
}

// groupOf returns nil for a step that has run alone.
func (h *history) groupOf(step *pastStep) *pastSteps {
	return h.groups[cmp.Or(step.Beside, step.Name)]
}

// reach notes that the function has come to a stored step.
func (h *history) reach(step *pastStep, c *claim) {
	step.reached = true
	if alike := h.alike[step.Signature]; alike != nil {
		alike.shared = true
		if hasOtherInput(step.Step, c) {
			alike.displaced = step
		}
	}
	if h.peers != nil {
		h.peers[signature(step.Signature).function()] = true
	}
}

// hasOtherInput reports whether a finished step is known to get another input now.
func hasOtherInput(step *api.Step, c *claim) bool {
	before, now := signature(step.Signature).input(), c.signature.input()
	return isFinished(step) && before != "" && now != "" && before != now
}

// missing returns an unreached step of a group that began before the outcome with a rank, or nil.
func (h *history) missing(group string, rank int) *pastStep {
	if h.groups[group] == nil {
		return nil
	}
	if step := h.groups[group].firstUnreached(); step != nil && step.began < rank {
		return step
	}
	return nil
}

// isEarly reports whether the function has come to a step before its predecessor in the same
// code. The two are then in different goroutines, although they have never been open together.
func (h *history) isEarly(step *pastStep) bool {
	if step == nil || step.Version != h.version || h.hasStrayed {
		return false
	}
	after := h.steps[step.After]
	return after != nil && !after.reached && after.rank != 0 && after.Version == h.version && !isUnnamedQuestion(after.Step)
}

// dissolve stops the waiting for the steps of a group.
func (h *history) dissolve(group string, rank int) {
	for _, step := range *h.groups[group] {
		if step.reached || step.began >= rank || step.Version != h.version {
			continue
		}
		if h.peers == nil {
			h.peers = map[string]bool{}
		}
		if after := h.steps[step.After]; after == nil || after.reached { // only a permit can be missing
			h.peers[signature(step.Signature).function()] = true
		}
	}
	*h.groups[group] = nil
}

// twin returns a step that a new one may repeat under another name, or nil. This run has not
// reached it, or has reached it with another input.
func (h *history) twin(c *claim) *pastStep {
	if c.isNew {
		return nil
	}
	if alike := h.alike[string(c.signature)]; alike != nil && (c.signature.input() != "" || !alike.shared) {
		if step := cmp.Or(alike.displaced, alike.suspects.firstUnreached()); step != nil {
			return step
		}
	}
	if !h.hasUnsigned {
		return nil
	}
	if alike := h.alike[string(standIn(c.kind, c.shown))]; alike != nil {
		return alike.suspects.firstUnreached()
	}
	return nil
}

// doubt returns an unreached step of the worker's version if the function may have taken another
// way than before. A peer of the missed steps may begin anyway, because it may hold the permit of a
// semaphore for which they wait.
func (h *history) doubt(c *claim) *pastStep {
	if h.peers == nil || h.peers[c.signature.function()] {
		return nil
	}
	return h.own.firstUnreached()
}

// ranAlone reports whether a step is known to have had no parallel branch. No slow branch can then
// be on its way to that step.
func (h *history) ranAlone(step *pastStep) bool {
	return !signature(step.Signature).isStandIn() && h.groupOf(step) == nil
}
