package scheduler

import (
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
)

// This file gives tasks only to agents that have their functions. It adds no mechanism of its own:
//
//   - A task that names its function needs one more tag, which the agents with that function have.
//   - Each function of an agent has its own description. So functions are ranked like trades, and
//     the best one for a text is chosen together with the agent.

// functionTag begins the tag of a function. Clients cannot use it, because their tags have no
// control characters. Without a name, it stands for the only function of an agent.
const functionTag = "\x00"

// tagsOf returns the capabilities of an agent, and the tags of its version and its functions.
func tagsOf(c *api.AgentConfig) []string {
	tags := slices.Clip(c.Capabilities)
	if c.Version != "" {
		tags = append(tags, versionTag+c.Version)
	}
	for i := range c.Functions {
		tags = append(tags, functionTag+c.Functions[i].Name)
	}
	if len(c.Functions) == 1 {
		tags = append(tags, functionTag)
	}
	return tags
}

// describeMissing says what it means that an agent lacks a tag.
func describeMissing(tag string) string {
	if version, ok := strings.CutPrefix(tag, versionTag); ok {
		return describeVersion(version)
	}
	switch name, ok := strings.CutPrefix(tag, functionTag); {
	case !ok:
		return "missing tag " + tag
	case name == "":
		return "it has several functions, and the task has neither a type nor a text"
	default:
		return "missing function " + name
	}
}

// function returns the name of the function that must do the task, or "" if that is still open.
// Once a task has steps, it stays with the function that has stored them.
func (t *task) function() string {
	if w := t.Work; t.new.Type == "" && w != nil && w.Steps > 0 && !w.Unbound {
		return w.Function
	}
	return t.new.Type
}

func (t *task) need() affinity.Need {
	function := t.function()
	return affinity.Need{Function: function, Bound: function != t.new.Type, Except: t.barredFunctions()}
}

// bind notes which function of its agent a lease has chosen for a task without a type.
func (x *tx) bind(t *task, function string) {
	if function == "" && t.Work == nil {
		return
	}
	w := t.NeedWork()
	if function != w.Function && w.Unbound && w.Steps > 0 { // their names may mean something else now
		x.journal(t).ForgetSteps(w)
	}
	w.Function, w.Unbound = function, false
}

// unbind lets the next lease of a task choose another function.
func (t *task) unbind() {
	if t.Work != nil {
		t.Work.Unbound = true
	}
}

// offer returns the description by which an agent competes for a task. The result has no
// Description if the agent has no function for the task.
func (t *task) offer(a *agent) (best similar) {
	need := t.need()
	for _, d := range a.descriptions() {
		if !d.Takes(need) || declines(t.Declined, a, d, t.byVector()) {
			continue
		}
		s := similar{Agent: a, Description: d, Similarity: 1}
		if len(t.new.Vector) > 0 {
			s.Similarity = d.Similarity(t.vector())
		}
		if first := t.First.Description; first != nil && first.Function == d.Function {
			return s
		}
		if best.Description == nil || s.Similarity > best.Similarity {
			best = s
		}
	}
	return best
}

// chosenFunction returns the function with which an agent will do a task without a type.
func (t *task) chosenFunction(a *agent) string {
	if t.new.Type != "" || len(a.config.Functions) == 0 {
		return ""
	}
	if d := t.offer(a).Description; d != nil {
		return d.Function
	}
	return ""
}

// descriptionFor returns the description of the agent's function that does or did a task. Unlike
// offer, it is the same on every replica. It has no trade if the function is not known.
func (a *agent) descriptionFor(t *task) *affinity.Description {
	all := a.descriptions()
	for _, d := range all {
		if len(all) == 1 || d.Function == t.new.Type || t.new.Type == "" && d.Function == t.Worked().Function {
			return d
		}
	}
	return &affinity.Description{}
}

// offersFunctions reports whether any agent of a queue lists its functions.
func (s *state) offersFunctions(q *queue) bool {
	for _, a := range s.agents {
		if len(a.config.Functions) > 0 && slices.Contains(a.config.Queues, q.name) {
			return true
		}
	}
	return false
}

// lacksFunction returns why a ready task waits if no agent that is present has a function for it.
func (d *dispatcher) lacksFunction(t *task, now int64) string {
	need := t.need()
	function := need.Function
	offers := func(a *agent) bool {
		switch {
		case !a.present(now):
			return false
		case function == "" && len(t.new.Vector) == 0:
			return len(a.config.Functions) <= 1
		}
		return slices.ContainsFunc(a.descriptions(), func(d *affinity.Description) bool { return d.Takes(need) })
	}
	if !t.queue.byFunction && !need.Bound || slices.ContainsFunc(d.registered().of(t.queue.name).List, offers) {
		return ""
	}
	switch {
	case function != "":
		return fmt.Sprintf("no agent has the function %q", function)
	case len(t.new.Vector) > 0:
		return "it has no type, and no agent has a function with a description or examples"
	}
	return "it has neither a type nor a text, and no agent has exactly one function"
}
